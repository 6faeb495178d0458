//! Pure rules for which entries go to a sorted run, and which runs are merged.
//!
//! An entry is written once per level of runs, and the tree is rewritten only when it can grow by a fixed share. So n
//! inserts cost O(n log n).

use crate::store::catalog::runs::{RUN_LEVEL_MAX, RUNS_MAX, SortedRun, SortedRunId};
use std::ops::RangeInclusive;

/// A table's sorted runs are merged into its tree once the table has received no new run from this many journal merges
/// in a row.
const JOURNALS_WITHOUT_RUN: u64 = 2;

/// Bounds on the fraction of removals among a table's journal entries. Below the minimum, the removals go straight to
/// the tree, which costs little. Above the maximum, all entries bypass the sorted runs, because the table is shrinking
/// and its space should be returned soon.
const REMOVALS_MIN: f64 = 1.0 / 32.0;
const REMOVALS_MAX: f64 = 0.75;

#[derive(Clone, Copy)]
pub(crate) struct RunRules {
    /// If set, journal entries go to a sorted run even if their table is small. Every fourth journal is exempt.
    is_eager: bool,
    /// The number of runs of one level that are merged into one run of the next.
    fan_in: usize,
    /// A merge of sorted runs deletes the keys that it has already copied from its input runs. It does so after this
    /// many steps.
    pub steps_to_trim: u32,
}

/// Facts about the entries that one journal has for one table.
#[derive(Clone, Copy)]
pub(super) struct JournalShare {
    pub journal: u64,
    /// The approximate number of pages that the journal's entries for this table would fill.
    pub pages: usize,
    /// The approximate share of the entries that remove keys.
    pub removals: f64,
    /// The volume is larger than its cache.
    pub is_large: bool,
    /// True if the journal is being merged because commits paused, or because a caller asked for the merge. False if
    /// continuing commits triggered the merge.
    pub is_last: bool,
    /// Whether the volume is so full that the merge can use only the space reserved for it, which is little more than
    /// the size of the entries to merge.
    pub needs_reserve: bool,
}

/// The facts that the merge rules need about a table that has sorted runs.
#[derive(Clone, Copy)]
pub(super) struct TableRuns<'r> {
    /// The table's sorted runs, oldest first. Runs whose source journal still exists are left out.
    pub runs: &'r [SortedRun],
    /// The highest id of a sorted run that a merge in progress reads or writes, and whether such a merge writes to the
    /// table's tree.
    pub busy: Option<SortedRunId>,
    pub is_tree_busy: bool,
    pub tree_entries: u64,
    /// The extra lookups that the table's sorted runs have cost readers: see
    /// [`RunWaste`](crate::store::buffer::runs::RunWaste). A lookup costs about as much as rewriting an entry.
    pub waste: u64,
    /// The number of the store's oldest journal. If this is None, all of the table's sorted runs should be merged into
    /// its tree.
    pub oldest_journal: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct RunPlan {
    pub sources: RangeInclusive<SortedRunId>,
    /// The sorted run that the merge writes, or None if it writes to the table's tree.
    pub target: Option<SortedRunId>,
}

impl RunRules {
    pub const USUAL: RunRules = RunRules { is_eager: false, fan_in: 8, steps_to_trim: 32 };
    /// Rules under which even a table of a few entries gets sorted runs.
    pub const EAGER: RunRules = RunRules { is_eager: true, fan_in: 2, steps_to_trim: 2 };

    /// Returns a threshold in tree leaves. If a journal's entries for a table would touch at least that many leaves,
    /// they go to a sorted run. None means that they always go to the table's tree.
    pub(super) fn leaves_for_run(self, share: JournalShare, runs: &[SortedRun]) -> Option<usize> {
        // Add no sorted run if the table has too many. Add none either if it already has a run from this journal, as it
        // may if an earlier writer began to merge the journal.
        if runs.len() >= RUNS_MAX || runs.last().is_some_and(|run| run.id.journal >= share.journal) {
            return None;
        }
        if share.needs_reserve {
            // When only the reserve is left, prefer a sorted run to the table's tree. Each leaf of the tree that gets
            // an entry may split, which takes a page of the reserve.
            return Some(share.pages / 8 + 2);
        }
        if self.is_eager {
            return (!share.journal.is_multiple_of(4)).then_some(0);
        }
        let is_worth = share.is_large && share.pages >= 2 && share.removals < REMOVALS_MAX;
        (is_worth && !(share.is_last && runs.is_empty())).then_some(4 * share.pages)
    }

    /// Returns a threshold in tree leaves. If a journal's removals for a table would touch at least that many leaves,
    /// they go to the sorted run together with the inserts. None means that the removals always go to the table's tree.
    pub(super) fn leaves_for_removals(self, share: JournalShare) -> Option<usize> {
        if share.needs_reserve {
            return None;
        }
        if self.is_eager {
            return (!share.journal.is_multiple_of(3)).then_some(0);
        }
        (share.removals >= REMOVALS_MIN).then_some((4.0 * share.removals * share.pages as f64) as usize + 2)
    }

    /// Chooses the next merge to start. A merge into the tree replaces all of the table's merges in progress.
    pub(super) fn next_merge(self, table: TableRuns<'_>) -> Option<RunPlan> {
        let newest = table.runs.last()?.id;
        let entries = table.runs.iter().map(|run| run.entries).fold(0, u64::saturating_add);
        let is_large = if self.is_eager { newest.level > 1 } else { entries.max(table.waste) >= table.tree_entries };
        let has_paused =
            table.oldest_journal.is_none_or(|oldest| oldest.saturating_sub(newest.journal) > JOURNALS_WITHOUT_RUN);
        if !table.is_tree_busy && (is_large || has_paused) {
            return Some(RunPlan { sources: table.runs[0].id..=newest, target: None });
        }
        let free = &table.runs[table.runs.partition_point(|run| Some(run.id) <= table.busy)..];
        (0..RUN_LEVEL_MAX).rev().find_map(|level| {
            let sources = free.rsplit(|run| run.id.level > level).next()?;
            let is_due = sources.iter().filter(|run| run.id.level == level).count() >= self.fan_in;
            let target = Some(SortedRunId { level: level + 1, ..newest });
            is_due.then(|| RunPlan { sources: sources[0].id..=newest, target })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::lsn::PageId;
    use crate::store::tree::Tree;

    /// Runs of these levels with ten entries each, from journal 1 on.
    fn runs(levels: &[u8]) -> Vec<SortedRun> {
        let tree = Tree { root: PageId(1) };
        let ids = levels.iter().zip(1..).map(|(&level, journal)| SortedRunId { journal, level });
        ids.map(|id| SortedRun { table: 1, id, tree, removed: None, filters: tree, entries: 10, bytes: 100 }).collect()
    }

    #[test]
    fn only_many_changes_in_a_large_volume_go_to_a_run() {
        let usual = JournalShare {
            journal: 100,
            pages: 10,
            removals: 0.2,
            is_large: true,
            is_last: false,
            needs_reserve: false,
        };
        let rows = [
            (usual, 0, Some(40)),
            (usual, RUNS_MAX - 1, Some(40)),
            (usual, RUNS_MAX, None),
            (JournalShare { journal: 3, ..usual }, 3, None),
            (JournalShare { pages: 1, ..usual }, 0, None),
            (JournalShare { removals: 0.5, ..usual }, 0, Some(40)),
            (JournalShare { removals: 0.8, ..usual }, 0, None),
            (JournalShare { is_large: false, ..usual }, 0, None),
            (JournalShare { is_last: true, ..usual }, 0, None),
            (JournalShare { is_last: true, ..usual }, 1, Some(40)),
            (JournalShare { needs_reserve: true, is_large: false, is_last: true, ..usual }, 0, Some(3)),
            (JournalShare { needs_reserve: true, journal: 3, ..usual }, 3, None),
        ];
        for (row, (share, count, leaves)) in rows.into_iter().enumerate() {
            assert_eq!(RunRules::USUAL.leaves_for_run(share, &runs(&vec![0; count])), leaves, "{row}");
        }
        for (removals, needs_reserve, leaves) in [(0.01, false, None), (0.5, false, Some(22)), (0.5, true, None)] {
            assert_eq!(RunRules::USUAL.leaves_for_removals(JournalShare { removals, needs_reserve, ..usual }), leaves);
        }
    }

    #[test]
    fn runs_are_merged_by_their_number_their_size_and_their_readers() {
        let [few, many, higher] = [[0, 1, 0, 0], [1, 0, 0, 0], [1, 1, 1, 0]].map(|levels| runs(&levels));
        let usual = TableRuns {
            runs: &few,
            busy: None,
            is_tree_busy: false,
            tree_entries: 41,
            waste: 40,
            oldest_journal: Some(6),
        };
        // The journal of the first source, and the level of the target.
        let rows = [
            (usual, None),
            (TableRuns { runs: &[], oldest_journal: None, ..usual }, None),
            (TableRuns { tree_entries: 40, waste: 0, ..usual }, Some((1, None))),
            (TableRuns { waste: 41, ..usual }, Some((1, None))),
            (TableRuns { oldest_journal: Some(7), ..usual }, Some((1, None))),
            (TableRuns { oldest_journal: None, ..usual }, Some((1, None))),
            (TableRuns { oldest_journal: None, is_tree_busy: true, ..usual }, None),
            (TableRuns { runs: &many, ..usual }, Some((2, Some(1)))),
            (TableRuns { runs: &many, busy: Some(many[1].id), ..usual }, None),
            (TableRuns { runs: &higher, ..usual }, Some((1, Some(2)))),
        ];
        for (row, (table, expected)) in rows.into_iter().enumerate() {
            let plan = RunRules { fan_in: 3, ..RunRules::USUAL }.next_merge(table);
            let found = plan.map(|plan| (plan.sources.start().journal, plan.target.map(|id| id.level)));
            assert_eq!(found, expected, "{row}");
        }
    }
}
