//! Pure rules for how much debt a store may have, and for the work that commits must do when it has more.
//!
//! Within the bound, the background threads do all the work. Beyond it, commits free twice as many pages as they
//! allocate, so debt cannot make a store grow even if those threads never run.

use crate::store::catalog::runs::SortedRun;

/// The debt that is always allowed: this many bytes of unfreed pages per store, and this many bytes of sorted runs per
/// table.
const ALLOWANCE: u64 = 8 << 20;
/// Limits the pages that may wait to be freed: the limit is the fixed `ALLOWANCE`, plus the volume's other pages
/// divided by this number.
const UNFREED_SHARE: u64 = 8;
/// The usual number of journals: one takes commits while the other is merged.
const JOURNALS_USUAL: usize = 2;
/// If the store has more journals than this, a commit merges journals until only this many remain.
const JOURNALS_MAX: usize = 5;
/// A table's sorted runs may hold this many times as many entries as its tree. They start to be merged into the tree at
/// half of that limit.
const RUN_ENTRIES_PER_TREE_ENTRY: u64 = 2;
/// While the debt is beyond its bound, commits free this many pages for each page that is allocated.
const FREED_PER_ALLOCATED: u64 = 2;
/// While too much is waiting to be merged, commits make one merge step each time this many pages have been allocated.
const ALLOCATED_PER_MERGE_STEP: u64 = 32;
/// If the debt is beyond its bound, a process's first commit does at least this much freeing and merging, because the
/// process may never commit again.
const FIRST_PAYMENT: Payment = Payment { pages: 2048, merge_steps: 8 };

/// The debt of the newest state.
#[derive(Clone, Copy, Default)]
pub(super) struct DebtFacts {
    pub page_size: u64,
    /// The number of pages in the volume, and how many of them wait to be freed.
    pub pages: u64,
    pub unfreed: u64,
    pub journals: usize,
    /// The runs of some table [are beyond their bound](runs_exceed_bound).
    pub has_excess_runs: bool,
}

/// The numbers of pages allocated and freed since a commit last checked the debt.
#[derive(Clone, Copy, Default)]
pub(super) struct PageTurnover {
    pub allocated: u64,
    pub freed: u64,
    /// Whether this is the process's first check of the debt.
    pub is_first: bool,
}

/// The share of the store's debt that a commit must work off before it returns.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Payment {
    /// The pages to free.
    pub pages: u64,
    pub merge_steps: u64,
}

impl DebtFacts {
    /// A commit that merges journals to reduce the debt stops early once only this many journals remain.
    pub fn journals_after_payment(self) -> usize {
        if self.journals > JOURNALS_MAX {
            JOURNALS_MAX
        } else if self.has_excess_runs {
            // Sorted runs are merged only after all closed journals have been merged.
            0
        } else {
            JOURNALS_USUAL
        }
    }
}

impl PageTurnover {
    /// The maximum number of pages that a commit must free to reduce the debt. This is 0 if the background thread frees
    /// pages fast enough for the rate of allocation, even if the debt is large.
    pub fn pages_owed(self) -> u64 {
        let owed = (self.allocated * FREED_PER_ALLOCATED).saturating_sub(self.freed);
        if self.is_first { owed.max(FIRST_PAYMENT.pages) } else { owed }
    }
}

pub(super) fn payment(debt: DebtFacts, turnover: PageTurnover) -> Payment {
    let bound = ALLOWANCE / debt.page_size + debt.pages.saturating_sub(debt.unfreed) / UNFREED_SHARE;
    let steps_min = if turnover.is_first { FIRST_PAYMENT.merge_steps } else { 1 };
    let merge_steps = if debt.journals > JOURNALS_MAX {
        u64::MAX
    } else if debt.journals > JOURNALS_USUAL || debt.has_excess_runs {
        (turnover.allocated / ALLOCATED_PER_MERGE_STEP).max(steps_min)
    } else {
        0
    };
    Payment { pages: debt.unfreed.saturating_sub(bound).min(turnover.pages_owed()), merge_steps }
}

/// Whether a table's runs are so large that no further run may be added.
pub(super) fn runs_exceed_bound(runs: &[SortedRun], tree_entries: u64) -> bool {
    let sum = |of: fn(&SortedRun) -> u64| runs.iter().map(of).fold(0, u64::saturating_add);
    sum(|run| run.bytes) > ALLOWANCE && sum(|run| run.entries) / RUN_ENTRIES_PER_TREE_ENTRY >= tree_entries
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::lsn::PageId;
    use crate::store::catalog::runs::SortedRunId;
    use crate::store::tree::Tree;

    #[test]
    fn commits_pay_only_beyond_the_bound_and_in_proportion() {
        // 512 pages are allowed, and 1,000 more for the 8,000 that are in use.
        let unfreed =
            |unfreed| DebtFacts { page_size: 16 << 10, pages: 8000 + unfreed, unfreed, ..DebtFacts::default() };
        let journals = |journals| DebtFacts { journals, ..unfreed(0) };
        let usual = PageTurnover { allocated: 320, freed: 0, is_first: false };
        let first = PageTurnover { allocated: 0, freed: 0, is_first: true };
        let rows = [
            (unfreed(0), first, 0, 0),
            (unfreed(1512), usual, 0, 0),
            (unfreed(1513), usual, 1, 0),
            (unfreed(1 << 30), usual, 640, 0),
            (unfreed(1 << 30), PageTurnover { freed: 600, ..usual }, 40, 0),
            (unfreed(1 << 30), PageTurnover { freed: 700, ..usual }, 0, 0),
            (unfreed(1 << 30), first, 2048, 0),
            (unfreed(1 << 30), PageTurnover { allocated: 5000, ..first }, 10_000, 0),
            (DebtFacts { pages: 0, ..unfreed(600) }, usual, 88, 0),
            (journals(2), first, 0, 0),
            (journals(3), first, 0, 8),
            (journals(5), usual, 0, 10),
            (journals(6), usual, 0, u64::MAX),
            (DebtFacts { has_excess_runs: true, ..unfreed(0) }, usual, 0, 10),
        ];
        for (row, (debt, turnover, pages, merge_steps)) in rows.into_iter().enumerate() {
            assert_eq!(payment(debt, turnover), Payment { pages, merge_steps }, "{row}");
        }
        let debts = [journals(5), journals(6), DebtFacts { has_excess_runs: true, ..journals(5) }];
        assert_eq!(debts.map(DebtFacts::journals_after_payment), [2, 5, 0]);
    }

    #[test]
    fn runs_may_have_twice_the_entries_of_their_tree() {
        let tree = Tree { root: PageId(1) };
        let id = SortedRunId { journal: 1, level: 0 };
        for (bytes, tree_entries, exceeds) in [(5 << 20, 100, true), (5 << 20, 101, false), (4 << 20, 0, false)] {
            let run = SortedRun { table: 1, id, tree, removed: None, filters: tree, entries: 100, bytes };
            assert_eq!(runs_exceed_bound(&[run, run], tree_entries), exceeds, "{bytes} {tree_entries}");
        }
    }
}
