//! Merges sorted runs into a longer run or into their table's tree, in key order and in small steps.
//!
//! A step copies the newest values of some keys and changes nothing that a reader sees, so a merge can be abandoned at
//! any time. The copied keys are periodically trimmed from the source runs. That frees their pages, and lets the next
//! writer continue from there.

use crate::base::lsn::Lsn;
use crate::engine::writer::append::content::ReserveUse;
use crate::engine::writer::pacer::Pace;
use crate::store::background::free::Freeing;
use crate::store::background::run_rules::{RunPlan, RunRules, TableRuns};
use crate::store::background::shrink_leaves::Shrinker;
use crate::store::buffer::pace;
use crate::store::buffer::registry::BufferRegistry;
use crate::store::buffer::runs::{self, LONG_VALUE};
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::catalog::Catalog;
use crate::store::catalog::runs::SortedRun;
use crate::store::collections::ranges::{RangeEnd, key_after};
use crate::store::error::StoreError;
use crate::store::locks::StoreLocks;
use crate::store::tree::Stored;
use crate::store::tree::edit::{Edit, of_commit};
use crate::store::tree::merge::{KeyChange, TreeEffects};
use crate::store::tree::node::OUT_OF_ORDER;
use crate::store::tree::pages::ReadPages;
use crate::store::tree::union::{TreeUnion, UnionChange};
use crate::volume::Volume;
use crate::volume::commit::PageCommit;
use crate::volume::mtr::Mtr;
use std::ops::Bound;
use std::sync::Arc;

/// The maximum bytes of leaves that a step changes in the table's tree. These leaves are read in parallel.
const STEP_LEAF_BYTES: usize = 256 << 10;

/// A merge of sorted runs, in progress.
struct RunMerge {
    catalog: Catalog,
    table: u32,
    plan: RunPlan,
    /// The merge has copied all keys below this one.
    from: Vec<u8>,
    /// A merge periodically deletes the keys that it has copied from its source runs. This counts the merge steps since
    /// the last such deletion. A small step counts as a fraction.
    steps: f64,
    /// Whether a caller is waiting for the merge to finish.
    is_awaited: bool,
}

impl RunMerge {
    /// Returns the merge's source runs that still exist. There are none if the table was removed, or replaced by a bulk
    /// load.
    fn sources(&self, pages: &impl ReadPages) -> Result<Vec<SortedRun>, StoreError> {
        let mut runs = self.catalog.runs(pages, self.table)?;
        runs.retain(|run| self.plan.sources.contains(&run.id));
        Ok(runs)
    }

    fn entries(&self, pages: &impl ReadPages, to: Option<Vec<u8>>) -> Result<TreeUnion, StoreError> {
        Ok(runs::union(None, &self.sources(pages)?, &(self.from.clone(), to)))
    }

    /// Prefetches up to `bytes` of the next leaves that will receive entries. Returns the lowest key after those
    /// leaves.
    fn read_ahead(&self, pages: &TxnSnapshot, bytes: usize) -> Result<Option<Vec<u8>>, StoreError> {
        let Some(table) = self.catalog.tree_entry(pages, self.table)? else { return Ok(None) };
        if self.plan.target.is_some() {
            return Ok(None);
        }
        let mut entries = self.entries(pages, None)?;
        let mut leaves = Vec::new();
        let mut end = None;
        while leaves.len() * pages.page_size() < bytes
            && let Some((key, _)) = entries.next_change(pages)?
        {
            let path = table.tree.path_to(pages, &key)?;
            leaves.push(path.leaf);
            end = path.end;
            let Some(end) = &end else { break };
            entries.cut(RangeEnd::Front, end)?;
        }
        pages.prefetch(&leaves);
        Ok(end)
    }

    /// Writes the first of `entries`, as many as fit in one step, to the sorted run or tree that the merge produces.
    /// Returns how many it wrote.
    fn write(&self, edit: &mut Edit, entries: &[UnionChange]) -> Result<usize, StoreError> {
        let root = self.catalog.tree().root;
        let changes = entries.iter().map(|(key, value)| match value {
            Some(Stored::Inline(value)) => Ok((&key[..], Some(&value[..]))),
            None => Ok((&key[..], None)),
            Some(_) => Err(LONG_VALUE.at(root)),
        });
        let changes: Vec<KeyChange<'_>> = changes.collect::<Result<_, _>>()?;
        if !changes.is_sorted_by(|a, b| a.0 < b.0) || changes.first().is_some_and(|(key, _)| **key < *self.from) {
            return Err(OUT_OF_ORDER.at(root));
        }
        if let Some(id) = self.plan.target {
            runs::append(&self.catalog, edit, (self.table, id), &changes)?;
            return Ok(changes.len());
        }
        let Some(table) = self.catalog.tree_entry(edit, self.table)? else { return Ok(changes.len()) };
        let mut effects = TreeEffects::default();
        let mut done = 0;
        // Stop once too many bytes have changed. The keys fell into few leaves when `read_ahead` chose them, but a
        // later commit may have spread them over many more leaves.
        while done < changes.len() && edit.changed_bytes() < 4 * STEP_LEAF_BYTES {
            done += table.tree.change_leaf(edit, &changes[done..], &mut effects)?;
        }
        self.catalog.note_effects(edit, self.table, table, &effects)?;
        Ok(done)
    }
}

/// The merges of sorted runs that are planned or in progress. A rewind resets it.
#[derive(Default)]
struct RunSchedule {
    timeline: u64,
    /// The merges of sorted runs that are in progress. The last in the list is worked on first, so that short merges of
    /// new runs do not wait for a long merge.
    merges: Vec<RunMerge>,
    /// The number that the oldest journal had when the merges of sorted runs were last planned.
    planned_at: Option<u64>,
    /// A caller is waiting for certain sorted runs to be merged: all runs that came from journals created before this
    /// LSN.
    awaited_below: Lsn,
    /// The highest level of any run when the merges were last planned.
    level: u8,
    /// How many entries the merges of sorted runs must copy before the merging of journals may continue.
    owed: usize,
    /// The commit of the previous merge step. The next step is prepared while this commit is written to the disks.
    in_flight: Option<PageCommit>,
}

/// Performs the steps of run merges, on whichever thread holds the merge step lock.
pub(super) struct RunMerger {
    volume: Volume,
    locks: Arc<StoreLocks>,
    freeing: Arc<Freeing>,
    shrinker: Arc<Shrinker>,
    pub rules: RunRules,
    pub pace: Pace,
    schedule: RunSchedule,
}

impl RunMerger {
    pub fn new(volume: Volume, locks: Arc<StoreLocks>, freeing: Arc<Freeing>, shrinker: Arc<Shrinker>) -> RunMerger {
        RunMerger {
            volume,
            locks,
            freeing,
            shrinker,
            rules: RunRules::USUAL,
            pace: Pace::FullSpeed,
            schedule: RunSchedule::default(),
        }
    }

    /// Records that `keys` keys have been merged out of a journal. To keep up, the merges of sorted runs must then copy
    /// more entries: each key may be copied once per level of runs, and once to the tree.
    pub fn owe(&mut self, keys: usize) {
        self.schedule.owed += keys * (usize::from(self.schedule.level) + 2);
    }

    pub fn is_behind(&self) -> bool {
        self.schedule.owed > 0
    }

    /// Makes one step of merging sorted runs into their tables' trees. Only runs that came from journals older than
    /// `before` are merged, and those journals must be merged already. If `before` is `Lsn::NONE`, makes a step of any
    /// merge that is due. Returns whether there was work.
    pub fn step(&mut self, before: Lsn) -> Result<bool, StoreError> {
        let mtr = self.volume.begin();
        if self.schedule.timeline != mtr.timeline() {
            self.schedule = RunSchedule { timeline: mtr.timeline(), ..RunSchedule::default() };
        }
        let step = match self.plan(&mtr, before) {
            Ok(()) => self.step_of_next(&mtr, before),
            Err(e) => Err(e),
        };
        if !matches!(step, Ok(true)) {
            self.schedule.owed = 0;
        }
        // Ignore the result after a rewind: the next step plans the merges of sorted runs again.
        if mtr.check_timeline().is_err() { Ok(true) } else { step }
    }

    /// Begins the merges of sorted runs that are due. They are planned once after each journal has been merged.
    fn plan(&mut self, mtr: &Mtr, before: Lsn) -> Result<(), StoreError> {
        let schedule = &mut self.schedule;
        let mut state = self.locks.lock_commits(mtr)?;
        let Some(catalog) = state.catalog(&self.volume)? else { return Ok(()) };
        let journals = state.journals(&self.volume)?;
        journals.has_runs = journals.has_runs && Catalog::has_runs(&TxnSnapshot::new(self.volume.newest()))?;
        if !journals.has_runs {
            schedule.merges.clear();
            return Ok(());
        }
        let oldest = journals.layers().0.first().map(|layer| layer.buffer.journal.number);
        drop(state);
        let is_awaited = before > schedule.awaited_below;
        let is_idle = oldest.is_none() && schedule.merges.is_empty();
        if oldest == schedule.planned_at && !is_awaited && !is_idle {
            return Ok(());
        }
        let pages = TxnSnapshot::new(self.volume.newest());
        self.freeing.reserve.resize_for_runs(&pages);
        let mut all = catalog.all_runs(&pages)?;
        // Skip a sorted run whose source journal still exists, because the run may get more entries.
        all.retain(|run| oldest.is_none_or(|oldest| run.id.journal < oldest));
        let registry = BufferRegistry::of(&pages.view);
        for runs in all.chunk_by(|a, b| a.table == b.table) {
            let table = runs[0].table;
            let plans = || schedule.merges.iter().filter(|merge| merge.table == table).map(|merge| &merge.plan);
            let plan = self.rules.next_merge(TableRuns {
                runs,
                busy: plans().map(|plan| plan.target.unwrap_or(*plan.sources.end())).max(),
                is_tree_busy: !is_awaited && plans().any(|plan| plan.target.is_none()),
                tree_entries: catalog.tree_entry(&pages, table)?.and_then(|entry| entry.entries()).unwrap_or(0),
                waste: registry.run_waste.of(table),
                oldest_journal: if is_awaited { None } else { oldest },
            });
            let Some(plan) = plan else { continue };
            if let Some(same) = schedule.merges.iter_mut().find(|merge| merge.table == table && merge.plan == plan) {
                same.is_awaited |= is_awaited;
                continue;
            }
            if plan.target.is_none() {
                schedule.merges.retain(|merge| merge.table != table);
            }
            schedule.merges.push(RunMerge { catalog, table, plan, from: Vec::new(), steps: 0.0, is_awaited });
        }
        schedule.planned_at = oldest;
        schedule.awaited_below = schedule.awaited_below.max(before);
        schedule.level = all.iter().map(|run| run.id.level).max().unwrap_or(0);
        Ok(())
    }

    /// Makes one step of the next merge of sorted runs. A merge that fails goes to the back of the queue, and later
    /// retries the failed step.
    fn step_of_next(&mut self, mtr: &Mtr, before: Lsn) -> Result<bool, StoreError> {
        let next = self.schedule.merges.iter().rposition(|merge| before.is_none() || merge.is_awaited);
        let Some(at) = next else { return Ok(false) };
        let mut merge = self.schedule.merges.remove(at);
        let should_continue = self.step_of(&mut merge, mtr);
        match should_continue {
            Ok(true) => self.schedule.merges.insert(at, merge),
            Ok(false) if merge.plan.target.is_none() => {
                BufferRegistry::of(&self.volume.newest()).run_waste.reset(merge.table)
            }
            Ok(false) => (),
            Err(_) => self.schedule.merges.insert(0, merge),
        }
        should_continue.map(|_| true)
    }

    /// Stops all merges of sorted runs. Each merge first deletes the keys that it has copied from its source runs, so
    /// that the next writer continues where the merge stopped.
    pub fn save_progress(&mut self) -> Result<(), StoreError> {
        let mtr = self.volume.begin();
        let schedule = std::mem::take(&mut self.schedule);
        for mut merge in schedule.merges {
            if merge.steps > 0.0 && schedule.timeline == mtr.timeline() {
                self.trim(&mut merge, &mtr, false)?;
            }
        }
        Ok(())
    }

    /// Makes one step of `merge`, and returns whether more remain.
    fn step_of(&mut self, merge: &mut RunMerge, mtr: &Mtr) -> Result<bool, StoreError> {
        let freed = self.freeing.steps();
        let is_short = !self.volume.has_space_for(pace::SPACE_AFTER_SHRINKING);
        // Free pages first if space is short. Errors can be ignored here, because the code that frees pages reports
        // them.
        if is_short && matches!(self.freeing.free_some(), Ok(true)) {
            return Ok(true);
        }
        let must_trim = if is_short { merge.steps > 0.0 } else { merge.steps >= self.rules.steps_to_trim.into() };
        let should_continue =
            if must_trim { self.trim(merge, mtr, false).map(|()| true) } else { self.copy(merge, mtr) };
        match should_continue {
            Err(e) if e.is_full() && (self.freeing.try_free_space(freed) || self.shrinker.gain_space()?) => Ok(true),
            should_continue => should_continue,
        }
    }

    /// Copies the next entries from the sorted runs being merged. If none is left, removes those runs and returns
    /// false.
    fn copy(&mut self, merge: &mut RunMerge, mtr: &Mtr) -> Result<bool, StoreError> {
        let leaf_bytes = self.pace.limit(STEP_LEAF_BYTES);
        let end = merge.read_ahead(&TxnSnapshot::new(self.volume.newest()), leaf_bytes)?;
        // Hold the tree lock, so that no commit deletes keys from the sorted runs while this step copies them.
        let trees = self.locks.lock_trees()?;
        let mut edit = Edit::of_merge(&self.volume, mtr.again());
        // Only a merge into the table's tree may use the reserve, which has space to write each entry just once. A
        // merge into another sorted run would have to write its entries again later.
        if merge.plan.target.is_none() {
            edit.mtr().uses_reserve(ReserveUse::Merge);
        }
        let mut left = merge.entries(&edit, end.clone())?;
        let mut entries = Vec::new();
        let mut bytes = 0;
        let usual = pace::run_step_bytes(pace::limits(self.volume.write_buffer_bytes()));
        // A merge step that writes to the table's tree is already limited to the leaves that were prefetched for it. So
        // the rate limit for background work is not applied to it as well.
        let bytes_max = if end.is_some() { usual } else { self.pace.limit(usual) };
        while bytes < bytes_max
            && let Some((key, value)) = left.next_change(&edit)?
        {
            bytes += key.len() + value.as_ref().map_or(0, |value| value.as_value().size());
            entries.push((key, value));
        }
        let done = merge.write(&mut edit, &entries)?;
        let Some(next) = entries[..done].last().map(|(key, _)| key_after(key)).or(end) else {
            drop((edit, trees));
            self.trim(merge, mtr, true)?;
            return Ok(false);
        };
        let (new, mut changed) = edit.new_and_changed();
        let commit = self.append(edit)?;
        let view = if merge.plan.target.is_none() { Some(self.volume.newest()) } else { None };
        drop(trees);
        if let Some(view) = view {
            changed.extend(new);
            let memory = self.volume.write_buffer_bytes() / 2;
            BufferRegistry::of(&view).filters.add(&view, merge.table, &changed, None, memory);
        }
        merge.from = next;
        merge.steps += leaf_bytes as f64 / STEP_LEAF_BYTES as f64;
        self.schedule.owed = self.schedule.owed.saturating_sub(done);
        commit.follow(&mut self.schedule.in_flight, self.pace)?;
        Ok(true)
    }

    /// Deletes the keys that a merge has copied from the sorted runs that it reads. If `is_end` is set, removes those
    /// runs entirely.
    fn trim(&mut self, merge: &mut RunMerge, mtr: &Mtr, is_end: bool) -> Result<(), StoreError> {
        let trees = self.locks.lock_trees()?;
        let mut edit = Edit::new(&self.volume, mtr.again());
        let sources = merge.sources(&edit)?;
        if is_end {
            merge.catalog.remove_runs(&mut edit, &sources)?;
        } else {
            runs::remove_range(&merge.catalog, &mut edit, &sources, (Bound::Unbounded, Bound::Excluded(&merge.from)))?;
        }
        let commit = self.append(edit)?;
        drop(trees);
        merge.steps = 0.0;
        self.schedule.in_flight = None;
        if is_end {
            self.freeing.reserve.resize_for_runs(&TxnSnapshot::new(self.volume.newest()));
        }
        Ok(commit.wait()?)
    }

    fn append(&self, mut edit: Edit) -> Result<PageCommit, StoreError> {
        let must_free = edit.must_free;
        if must_free {
            edit.mtr().detaches();
        }
        let commit = edit.finish().append().map_err(of_commit)?;
        if must_free {
            self.freeing.free_soon();
        }
        Ok(commit)
    }
}
