//! Merges the oldest journal into the trees, in key order and in small steps, and then removes the journal.
//!
//! Inserts that would give each leaf of a large table only a few entries go to a new sorted run instead. Entries whose
//! leaves are damaged, or that do not fit a full volume, are *carried over* to a newer journal. The `buffer` module
//! explains why a merge is safe.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, PageId};
use crate::engine::writer::append::content::ReserveUse;
use crate::engine::writer::pacer::Pace;
use crate::store::background::debt_rules::runs_exceed_bound;
use crate::store::background::free::Freeing;
use crate::store::background::recount::Recounter;
use crate::store::background::run_rules::{JournalShare, RunRules};
use crate::store::background::shrink_leaves::Shrinker;
use crate::store::buffer::damaged_journal::ListedPages;
use crate::store::buffer::filters::MergedKeys;
use crate::store::buffer::journal::{JournalBatch, JournalEntry, JournalKind};
use crate::store::buffer::layers::{BufferLayer, BufferLayers};
use crate::store::buffer::pace::{self, SPACE_AFTER_SHRINKING};
use crate::store::buffer::registry::BufferRegistry;
use crate::store::buffer::runs;
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::buffer::sorted::{KeyRun, SortedKey, head_of};
use crate::store::catalog::runs::SortedRunId;
use crate::store::catalog::{Catalog, is_user_table};
use crate::store::error::StoreError;
use crate::store::locks::StoreLocks;
use crate::store::locks::journals::Journals;
use crate::store::tree::edit::{Edit, of_commit};
use crate::store::tree::merge::{KeyChange, TreeEffects};
use crate::store::tree::pages::ReadPages;
use crate::store::tree::{Stored, Tree};
use crate::volume::Volume;
use crate::volume::commit::PageCommit;
use crate::volume::mtr::Mtr;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A merge step ends after about this many bytes of log, or an eighth of the journal's size limit if that is less.
const STEP_BYTES: usize = 128 << 10;
/// The maximum number of leaves that one merge step changes. They are read in parallel.
const STEP_LEAVES: usize = 64;
/// A merge into this many uncached leaves counts as slow: it takes a few tenths of a second.
const MANY_LEAVES: usize = if cfg!(test) { 128 } else { 2048 };
/// The maximum number of keys that one merge step takes from the journal.
const STEP_KEYS: usize = 2048;
/// The number of entries prefetched into the CPU cache at once.
const PREFETCHED: usize = 64;
/// The maximum bytes of entries that are carried over to a newer journal because their leaves cannot be read.
const CARRY_OVER_BYTES_MAX: usize = 256 << 10;
/// When the volume is too full to merge a journal's remaining entries, at most this many bytes of them are moved to a
/// newer journal. The move happens only if the old journal exceeds the moved entries by at least this many bytes.
const CARRY_OVER_BYTES_IF_FULL: usize = 64 << 10;
/// Below this much free space, free pages before merging. A merge step that waited for space would block the freeing.
const SPACE_FOR_STEP: u64 = 1 << 20;
/// The number of entries sampled per table to estimate their typical length and the share of removals.
const SAMPLED_ENTRIES: usize = 256;
/// A merge step stops deleting keys from sorted runs once it has changed this many bytes of pages.
const STEP_RUN_BYTES: usize = 1 << 20;

/// The merge of one journal, in progress.
pub(crate) struct JournalMerge {
    /// An MTR from the start of the merge. Each step derives its own MTR from it, so that steps fail after a rewind.
    mtr: Mtr,
    catalog: Catalog,
    layer: BufferLayer,
    /// The LSN at which the journal was created.
    pub made_at: Lsn,
    keys: KeyRun,
    /// How many of `keys`, from the start, have been merged or are marked to move to a newer journal.
    pub done: usize,
    rules: RunRules,
    /// How much log this merge step may write, and how many bytes per leaf the previous step wrote.
    pace: Pace,
    logged_per_leaf: usize,
    /// True if this merge started because commits paused or a caller asked. False if commits were still running.
    is_last: bool,
    /// `has_reserve`: the reserve holds space for this merge. `needs_reserve`: only the reserve had space left when the
    /// most recent merge step was planned.
    has_reserve: bool,
    needs_reserve: bool,
    /// The table that the last merge step worked on. If that table's inserts go to a sorted run, `run_step_keys` is the
    /// approximate number of keys per step.
    table: Option<u32>,
    run_step_keys: Option<usize>,
    /// Whether the table's removals go to the sorted run too.
    run_has_removals: bool,
    /// The keys that must move to a newer journal, their entries' size in bytes, and the latest reason for a move.
    carried_over: Vec<SortedKey>,
    carried_over_bytes: usize,
    carry_over_reason: Option<String>,
    /// The journal entries that the search for replaced long values has already checked. It runs on a full volume.
    checked: BufferLayers,
    /// The commit of the previous merge step. The next step is prepared while this commit is written to the disks.
    in_flight: Option<PageCommit>,
}

/// The result of a merge step.
pub(crate) enum MergeStep {
    /// There is no journal to merge.
    Idle,
    Progressed,
    /// A journal was removed. If entries were carried over to a newer journal, the string gives the reason.
    Ended(Option<String>),
}

impl JournalMerge {
    /// The journal's unmerged keys that belong to the next table to be merged.
    fn of_table(&self) -> &[SortedKey] {
        let rest = &self.keys[self.done..];
        &rest[..rest.partition_point(|key| key.table() == rest[0].table())]
    }

    /// Chooses the tree or a sorted run for a table's inserts. Done once per table, and again if the volume fills up.
    fn choose_target(&mut self, volume: &Volume, pages: &TxnSnapshot) -> Result<(), StoreError> {
        let table = self.keys[self.done].table();
        let needs_reserve = self.has_reserve && !volume.has_space_for(SPACE_FOR_STEP);
        let has_become_full = needs_reserve && !self.needs_reserve;
        self.needs_reserve = needs_reserve;
        if self.table.replace(table) == Some(table) && (!has_become_full || self.run_step_keys.is_some()) {
            return Ok(());
        }
        self.run_step_keys = None;
        let counted = self.catalog.tree_entry(pages, table)?.filter(|entry| entry.entries().is_some());
        let Some(entry) = counted else { return Ok(()) };
        let keys = self.of_table();
        let sample = keys.iter().step_by(keys.len() / SAMPLED_ENTRIES + 1);
        let sample: Vec<_> = sample.filter_map(|key| self.layer.entry_in_cell(key.cell)).collect();
        let Some(usual_len) = sample.iter().map(JournalEntry::len).sum::<usize>().checked_div(sample.len()) else {
            return Ok(());
        };
        let journal = self.layer.buffer.journal;
        let share = JournalShare {
            journal: journal.number,
            pages: keys.len() * usual_len / pages.page_size(),
            removals: sample.iter().filter(|entry| entry.written().is_none()).count() as f64 / sample.len() as f64,
            is_large: volume.outgrows_cache(),
            is_last: self.is_last,
            needs_reserve,
        };
        let own_runs = pages.runs(table)?;
        let is_within_bound = needs_reserve || !runs_exceed_bound(&own_runs, entry.entries().unwrap_or(0));
        if !is_within_bound {
            return Ok(());
        }
        let Some(leaves_min) = self.rules.leaves_for_run(share, &own_runs) else { return Ok(()) };
        let runs = self.catalog.all_runs(pages)?;
        let unmerged = runs.iter().map(|run| run.bytes).fold(self.layer.size().bytes.into(), u64::saturating_add);
        // A sorted run requires spare space, because merging it later takes space before it frees any.
        if (needs_reserve || volume.has_space_for(4 * unmerged.min(1 << 56)))
            && self.leaves_of(pages, entry.tree, keys, leaves_min)?.1.len() >= leaves_min
        {
            self.run_has_removals = match self.rules.leaves_for_removals(share) {
                Some(leaves_min) => {
                    self.leaves_of(pages, entry.tree, &self.removals(keys).1, leaves_min)?.1.len() >= leaves_min
                }
                None => false,
            };
            self.run_step_keys = Some(pace::run_step_bytes(journal.limits) / usual_len + 1);
        }
        Ok(())
    }

    /// Returns the positions in `keys` of the keys that the journal removes, and those keys.
    fn removals(&self, keys: &[SortedKey]) -> (Vec<usize>, Vec<SortedKey>) {
        let fetched =
            keys.chunks(PREFETCHED).inspect(|keys| self.layer.buffer.prefetch_cells(keys.iter().map(|key| key.cell)));
        let removes =
            |key: &SortedKey| self.layer.entry_in_cell(key.cell).is_some_and(|entry| entry.kind == JournalKind::Remove);
        fetched.flatten().copied().enumerate().filter(|(_, key)| removes(key)).unzip()
    }

    /// Plans a step within one table that changes at most `leaves_max` leaves. Returns the number of keys, and the leaves.
    fn plan(&self, pages: &TxnSnapshot, leaves_max: usize) -> Result<(usize, Vec<PageId>), StoreError> {
        let of_table = self.of_table();
        let Some(entry) = self.catalog.tree_entry(pages, of_table[0].table())? else {
            return Ok((of_table.len(), Vec::new()));
        };
        let usual = pace::run_step_bytes(self.layer.buffer.journal.limits);
        let keys_max = self.run_step_keys.map_or(STEP_KEYS, |keys| (keys * self.pace.limit(usual)).div_ceil(usual));
        let keys = &of_table[..of_table.len().min(keys_max)];
        if self.run_step_keys.is_none() {
            return self.leaves_of(pages, entry.tree, keys, leaves_max);
        }
        if self.run_has_removals {
            return Ok((keys.len(), Vec::new()));
        }
        let (places, removals) = self.removals(keys);
        let (count, leaves) = self.leaves_of(pages, entry.tree, &removals, leaves_max)?;
        Ok((places.get(count).copied().unwrap_or(keys.len()), leaves))
    }

    /// Returns how many leading `keys` fall into at most `leaves_max` leaves, and those leaves.
    fn leaves_of(
        &self,
        pages: &TxnSnapshot,
        tree: Tree,
        keys: &[SortedKey],
        leaves_max: usize,
    ) -> Result<(usize, Vec<PageId>), StoreError> {
        let buffer = &self.layer.buffer;
        let mut count = 0;
        let mut leaves = Vec::new();
        while count < keys.len() && leaves.len() < leaves_max {
            let path = tree.path_to(pages, keys[count].bytes(buffer))?;
            let is_below = |key: &SortedKey, end: &[u8]| key.order(buffer, head_of(key.table(), end), || end).is_lt();
            count += keys[count..].partition_point(|key| path.end.as_deref().is_none_or(|end| is_below(key, end)));
            leaves.push(path.leaf);
        }
        Ok((count, leaves))
    }

    /// The oldest journal's entry for a key. None if a newer journal has the key, or a later write to the tree has
    /// superseded the entry.
    fn entry<'l>(&self, layers: &'l BufferLayers, key: &SortedKey) -> Option<JournalEntry<'l>> {
        let found = layers.entry_of_oldest(key);
        seeded_bug!(HiddenKeyMerged: found = found.or_else(|| layers.0[0].entry_in_cell(key.cell)));
        found
    }

    /// Merges up to `count` of the journal's next keys, and returns how many it has merged.
    fn apply(&self, edit: &mut Edit, layers: &BufferLayers, count: usize) -> Result<usize, StoreError> {
        let keys = &self.keys[self.done..][..count];
        let table = keys[0].table();
        // If the catalog lists no tree for the table, the table was removed, so skip its keys.
        let Some(entry) = self.catalog.tree_entry(edit, table)? else { return Ok(count) };
        let journal = self.layer.buffer.journal;
        let step_bytes = match self.run_step_keys {
            Some(_) => pace::run_step_bytes(journal.limits),
            None => STEP_BYTES.min(journal.limits.bytes as usize / 8).max(1),
        };
        let runs = self.catalog.runs(edit, table)?;
        let mut for_run: Vec<KeyChange<'_>> = Vec::new();
        let mut bytes = 0;
        let mut places = Vec::new();
        let mut changes: Vec<KeyChange<'_>> = Vec::new();
        let mut end = count;
        for (place, key) in keys.iter().enumerate() {
            if bytes >= step_bytes || !runs.is_empty() && edit.changed_bytes() >= STEP_RUN_BYTES {
                end = place;
                break;
            }
            if place % PREFETCHED == 0 {
                layers.prefetch_oldest(&keys[place..count.min(place + PREFETCHED)]);
            }
            let Some(entry) = self.entry(layers, key) else { continue };
            bytes += entry.len();
            if self.run_step_keys.is_some() && (self.run_has_removals || entry.kind == JournalKind::Insert) {
                for_run.push((entry.key, entry.written()));
                continue;
            }
            // Deleting the key from the sorted runs is safe even if this merge step ends before it writes the key to
            // the tree, because readers still get the key's value from the journal.
            runs::remove(edit, &runs, entry.key)?;
            places.push(place);
            changes.push((entry.key, entry.written()));
        }
        let mut effects = TreeEffects::default();
        let mut done = 0;
        while done < changes.len() && effects.logged < step_bytes {
            done += entry.tree.change_leaf(edit, &changes[done..], &mut effects)?;
        }
        self.catalog.note_effects(edit, table, entry, &effects)?;
        let taken = for_run.partition_point(|(key, _)| changes.get(done).is_none_or(|(unmerged, _)| key < unmerged));
        let id = SortedRunId { journal: journal.number, level: 0 };
        runs::append(&self.catalog, edit, (table, id), &for_run[..taken])?;
        Ok(places.get(done).copied().unwrap_or(end))
    }

    /// Marks the next `count` keys to move to a newer journal. Fails with `reason` if all marked entries together
    /// would exceed `CARRY_OVER_BYTES_MAX`.
    fn carry_over(&mut self, count: usize, reason: StoreError) -> Result<(), StoreError> {
        let keys = &self.keys[self.done..][..count];
        let entries = keys.iter().filter_map(|key| self.layer.entry_in_cell(key.cell));
        let bytes = self.carried_over_bytes + entries.map(|entry| entry.len()).sum::<usize>();
        if bytes > CARRY_OVER_BYTES_MAX {
            return Err(reason);
        }
        self.carried_over.extend_from_slice(keys);
        self.carried_over_bytes = bytes;
        self.carry_over_reason = Some(reason.to_string());
        self.done += count;
        Ok(())
    }

    /// Marks all unmerged keys to be moved to a newer journal, so that a full volume can free this journal. Fails if
    /// that gains no space.
    fn carry_over_rest(
        &mut self,
        pages: &TxnSnapshot,
        layers: &BufferLayers,
        reason: StoreError,
    ) -> Result<(), StoreError> {
        let mut bytes = self.carried_over_bytes;
        let mut rest = Vec::new();
        let mut kept = Vec::new();
        for keys in self.keys[self.done..].chunk_by(|a, b| a.table() == b.table()) {
            // If the catalog lists no tree for the table, the table was removed, so skip its keys.
            let table = self.catalog.tree_entry(pages, keys[0].table())?;
            kept.extend(table.map(|table| keys.iter().map(move |key| (table.tree, key))));
        }
        for (tree, key) in kept.into_iter().flatten() {
            let Some(entry) = self.entry(layers, key) else { continue };
            if entry.kind == JournalKind::Remove && is_gone(pages, tree, entry) {
                continue;
            }
            bytes += entry.len();
            if bytes > CARRY_OVER_BYTES_IF_FULL || bytes + CARRY_OVER_BYTES_IF_FULL > self.layer.size().bytes as usize {
                return Err(reason);
            }
            rest.push(*key);
        }
        if self.done == self.keys.len() {
            return Err(reason);
        }
        self.carried_over.extend(rest);
        self.carried_over_bytes = bytes;
        self.carry_over_reason = Some(reason.to_string());
        self.done = self.keys.len();
        Ok(())
    }
}

/// Whether a journal entry's key is in neither a sorted run nor the tree. A rewrite of its leaf may have dropped it.
fn is_gone(pages: &TxnSnapshot, tree: Tree, JournalEntry { table, key, .. }: JournalEntry<'_>) -> bool {
    // If a lookup fails, assume that the key exists. Merging its journal entry then reports the error.
    match pages.get_from_runs(table, key) {
        Ok(None) => matches!(tree.get(pages, key), Ok(None)),
        Ok(Some(value)) => value.is_none(),
        Err(_) => false,
    }
}

/// Performs the steps of journal merges, on whichever thread calls it.
pub(crate) struct MergeWorker {
    volume: Volume,
    locks: Arc<StoreLocks>,
    freeing: Arc<Freeing>,
    recounter: Arc<Recounter>,
    pub(super) shrinker: Arc<Shrinker>,
}

impl MergeWorker {
    pub fn new(
        volume: Volume,
        locks: Arc<StoreLocks>,
        freeing: Arc<Freeing>,
        recounter: Arc<Recounter>,
        shrinker: Arc<Shrinker>,
    ) -> MergeWorker {
        MergeWorker { volume, locks, freeing, recounter, shrinker }
    }

    /// Runs one merge step. If no journal is closed yet, first closes the open journal if it is older than `before`.
    pub(super) fn step(
        &self,
        work: &mut Option<JournalMerge>,
        before: Lsn,
        rules: RunRules,
        pace: Pace,
    ) -> Result<MergeStep, StoreError> {
        work.take_if(|merge| merge.mtr.check_timeline().is_err());
        let merge = match work {
            Some(merge) => merge,
            None => match self.begin_merge(before, rules)? {
                Some(merge) => work.insert(merge),
                None => return Ok(MergeStep::Idle),
            },
        };
        merge.pace = pace;
        // Free pages first if space is short. Errors can be ignored here, because the code that frees pages reports
        // them.
        if !self.volume.has_space_for(SPACE_FOR_STEP) && matches!(self.freeing.free_some(), Ok(true)) {
            return Ok(MergeStep::Progressed);
        }
        let steps = self.freeing.steps();
        let is_merged = merge.done >= merge.keys.len();
        seeded_bug!(JournalFreedEarly: is_merged = is_merged || merge.done > 0);
        let step = match self.shrinker.continue_pass_below(SPACE_AFTER_SHRINKING) {
            Ok(false) if is_merged => self.end_merge(merge),
            Ok(false) => self.merge_keys(merge),
            shrunk => shrunk.map(|_| None),
        };
        match step {
            Ok(Some(last)) => {
                let ended = work.take();
                // Keep the buffer until the journal's removal is durable, or readers of durable states would have to
                // reread it.
                last.wait()?;
                if let Some(journals) = &self.locks.lock_newest().journals {
                    journals.release_merged(&self.volume);
                }
                Ok(MergeStep::Ended(ended.and_then(|merge| merge.carry_over_reason)))
            }
            Ok(None) => Ok(MergeStep::Progressed),
            // The volume was rewound, so abandon this merge. The next step starts a new one.
            Err(_) if merge.mtr.check_timeline().is_err() => Ok(MergeStep::Progressed),
            Err(e) if e.is_full() => {
                self.free_space_for(merge, steps, e)?;
                Ok(MergeStep::Progressed)
            }
            Err(e) => Err(e),
        }
    }

    /// Whether a close should leave the journals to the next writer, because merging them would read many leaves and
    /// free little. False if any journal comes from an earlier writer, so that short-lived processes cannot pile
    /// journals up.
    pub(super) fn is_worth_leaving(&self) -> bool {
        if !self.volume.outgrows_cache() {
            return false;
        }
        let own = self.locks.lock_newest().journals.as_ref().filter(|all| all.are_all_own()).map(Journals::layers);
        // If the entries cannot be examined, merge the journals now: the merge hits the same error and reports it.
        own.is_some_and(|layers| matches!(self.are_scattered_inserts(&layers), Ok(true)))
    }

    /// Whether the buffered entries remove no key, and would go to many different leaves. Reads only branch pages.
    fn are_scattered_inserts(&self, layers: &BufferLayers) -> Result<bool, StoreError> {
        let pages = TxnSnapshot::new(self.volume.newest());
        let none = BufferLayers::default();
        let entries = || layers.entries_beyond(&none, true);
        let Some(catalog) = pages.catalog()? else { return Ok(false) };
        if entries().any(|entry| entry.kind == JournalKind::Remove) {
            return Ok(false);
        }
        let mut leaves = BTreeSet::new();
        for entry in entries().step_by(entries().count() / (4 * MANY_LEAVES) + 1) {
            // If the catalog lists no tree for the table, the table was removed.
            let Some(table) = catalog.tree_entry(&pages, entry.table)? else { return Ok(false) };
            leaves.insert(table.tree.path_to(&pages, entry.key)?.leaf);
        }
        Ok(leaves.len() >= MANY_LEAVES)
    }

    /// Frees space after a merge step found the volume full. Fails with the error `full` if nothing helps.
    fn free_space_for(&self, merge: &mut JournalMerge, steps: u64, full: StoreError) -> Result<(), StoreError> {
        let detached = self.detach_replaced_values((merge.catalog, &merge.mtr), &mut merge.checked);
        if self.freeing.try_free_space(steps) || self.shrinker.gain_space()? {
            return Ok(());
        }
        detached?;
        let layers = self.locks.lock_commits(&merge.mtr)?.journals(&self.volume)?.layers();
        let pages = TxnSnapshot::new(self.volume.newest());
        merge.carry_over_rest(&pages, &layers, full)
    }

    /// Merges, out of key order, the journal entries that remove or replace long values, so that those values can be
    /// freed. Skips the entries in `checked`, and adds the others to it. A merge takes space before it frees any, so a
    /// full volume cannot wait for key order.
    fn detach_replaced_values(
        &self,
        (catalog, mtr): (Catalog, &Mtr),
        checked: &mut BufferLayers,
    ) -> Result<(), StoreError> {
        let layers = self.locks.lock_commits(mtr)?.journals(&self.volume)?.layers();
        let mut pages = TxnSnapshot::new(self.volume.newest());
        for entry in layers.entries_beyond(checked, false).filter(|entry| entry.kind != JournalKind::Hide) {
            let Some(table) = catalog.tree_entry(&pages, entry.table)? else { continue };
            match table.tree.get(&pages, entry.key) {
                Ok(Some(Stored::Overflow { .. })) => {
                    // Drop the view, because it would keep the replaced values from being reclaimed.
                    drop(pages);
                    self.detach_replaced((catalog, mtr), entry)?;
                    pages = TxnSnapshot::new(self.volume.newest());
                }
                // Skip a damaged leaf. The merge in key order reports it when it reaches that leaf.
                Err(e) if !e.is_damage() => return Err(e),
                _ => (),
            }
        }
        *checked = layers;
        Ok(())
    }

    /// If the table's tree holds a long value for the key, applies the key's newest journal entry to the tree, so that
    /// the value can be freed. The entry stays in its journal.
    fn detach_replaced(
        &self,
        (catalog, mtr): (Catalog, &Mtr),
        JournalEntry { table, key, .. }: JournalEntry<'_>,
    ) -> Result<(), StoreError> {
        // Hold the tree lock, so that no commit writes a newer value to the tree before this older entry is applied.
        let _trees = self.locks.lock_trees()?;
        let layers = self.locks.lock_commits(mtr)?.journals(&self.volume)?.layers();
        let mut edit = Edit::new(&self.volume, mtr.again());
        let Some((newest, entry)) = layers.find(table, key).zip(catalog.tree_entry(&edit, table)?) else {
            return Ok(());
        };
        let mut effects = TreeEffects::default();
        entry.tree.change_leaf(&mut edit, &[(key, newest.written())], &mut effects)?;
        for (len, root) in &effects.overflow {
            catalog.detach_overflow(&mut edit, *len, *root)?;
        }
        if edit.must_free {
            catalog.set_tree_entry(&mut edit, table, entry.grown(effects.growth))?;
            edit.mtr().detaches();
            drop(edit.finish().commit().map_err(of_commit)?);
            self.freeing.free_soon();
        }
        Ok(())
    }

    /// Removes all journals, because they cannot be read. Fails with `reason` as long as any user table exists.
    fn remove_lost_journals(&self, reason: StoreError) -> Result<(), StoreError> {
        let mut edit = Edit::new(&self.volume, self.volume.begin());
        let _trees = self.locks.lock_trees()?;
        let mut state = self.locks.lock_commits(edit.mtr())?;
        let Some(catalog) = state.catalog(&self.volume)? else { return Ok(()) };
        // Keep the journals if another call has meanwhile succeeded in reading them.
        if state.journals.is_some() {
            return Ok(());
        }
        if catalog.tables(&edit)?.iter().any(|(name, _)| is_user_table(name)) {
            return Err(reason);
        }
        let mut broken = Vec::new();
        for journal in catalog.journals(&edit)? {
            broken.extend(ListedPages::of(&edit, &journal)?.broken);
            catalog.remove_journal(&mut edit, &journal)?;
        }
        let mut mtr = edit.finish();
        for (list, _) in broken {
            // Overwrite the unreadable page of the journal's page list with zeros, which ends the list there so that it
            // can be freed. The journal pages that it listed cannot be found, and stay allocated.
            mtr.put(list, vec![0; self.volume.page_size()]);
        }
        mtr.detaches();
        drop(mtr.commit().map_err(of_commit)?);
        self.freeing.free_soon();
        Ok(())
    }

    fn begin_merge(&self, before: Lsn, rules: RunRules) -> Result<Option<JournalMerge>, StoreError> {
        if self.locks.lock_newest().journals.is_none() {
            // Read an earlier writer's journals without the commit lock, which commits to files need too.
            let read = TxnSnapshot::new(self.volume.newest()).layers().map(drop);
            match read {
                Err(e @ StoreError::JournalLost(_)) => self.remove_lost_journals(e)?,
                read => read?,
            }
        }
        // The open journal must not be closed during a long direct commit. Taking the tree lock waits for one to end.
        let trees = self.locks.lock_trees()?;
        let mut state = self.locks.lock_newest();
        let mtr = self.volume.begin();
        state.follow(mtr.timeline());
        let Some(catalog) = state.catalog(&self.volume)? else { return Ok(None) };
        let journals = state.journals(&self.volume)?;
        if journals.closed.is_empty() && journals.open.as_ref().is_some_and(|open| open.buffer.journal.made_at < before)
        {
            journals.close();
        }
        let Some(layer) = journals.closed.first().cloned() else { return Ok(None) };
        let made_at = journals.made_at(&layer.buffer.journal);
        if !before.is_none() && made_at >= before {
            return Ok(None);
        }
        drop((state, trees));
        let keys = layer.buffer.one_run(layer.end);
        Ok(Some(JournalMerge {
            mtr,
            catalog,
            has_reserve: layer.inserts_to_reserve_for() > 0,
            needs_reserve: false,
            layer,
            made_at,
            keys,
            done: 0,
            rules,
            pace: Pace::FullSpeed,
            logged_per_leaf: self.volume.page_size(),
            is_last: !before.is_none(),
            table: None,
            run_step_keys: None,
            run_has_removals: false,
            carried_over: Vec::new(),
            carried_over_bytes: 0,
            carry_over_reason: None,
            checked: BufferLayers::default(),
            in_flight: None,
        }))
    }

    /// Merges the journal's next keys. If a page is damaged, retries with a single leaf. If that fails too, marks that
    /// leaf's keys to be moved to a newer journal.
    fn merge_keys(&self, merge: &mut JournalMerge) -> Result<Option<PageCommit>, StoreError> {
        let mut count = 1;
        let mut merge_leaves = |merge: &mut JournalMerge, leaves_max| {
            let pages = TxnSnapshot::new(self.volume.newest());
            count = 1;
            merge.choose_target(&self.volume, &pages)?;
            let (planned, leaves) = merge.plan(&pages, leaves_max)?;
            count = planned;
            pages.prefetch(&leaves);
            // Drop the view, because it would keep a full volume from freeing space for this merge step.
            drop(pages);
            self.append_step(merge, planned, leaves.len())
        };
        // To make a merge step smaller, take fewer leaves, not fewer keys per leaf: a step may log each leaf whole.
        let leaves = (merge.pace.limit(usize::MAX) / merge.logged_per_leaf).clamp(1, STEP_LEAVES);
        let merged = match merge_leaves(merge, leaves) {
            Err(e) if e.is_damage() => {
                merge.run_step_keys = None;
                merge_leaves(merge, 1)
            }
            merged => merged,
        };
        match merged {
            Err(e) if e.is_damage() => merge.carry_over(count, e)?,
            Err(e) => return Err(e),
            Ok(commit) => commit.follow(&mut merge.in_flight, merge.pace)?,
        }
        self.locks.lock_commits(&merge.mtr)?.journals(&self.volume)?.merged =
            merge.done as f64 / merge.keys.len() as f64;
        Ok(None)
    }

    fn append_step(&self, merge: &mut JournalMerge, count: usize, leaves: usize) -> Result<PageCommit, StoreError> {
        // Hold the tree lock, so that no commit writes newer values to the trees before these older entries are
        // applied.
        let trees = self.locks.lock_trees()?;
        let layers = self.locks.lock_commits(&merge.mtr)?.journals(&self.volume)?.layers();
        let mut edit = Edit::of_merge(&self.volume, merge.mtr.again());
        if merge.has_reserve {
            edit.mtr().uses_reserve(ReserveUse::Merge);
        }
        let done = merge.apply(&mut edit, &layers, count)?;
        let table = merge.keys[merge.done].table();
        if merge.catalog.tree_entry(&edit, table)?.is_some_and(|entry| entry.entries().is_none()) {
            self.recounter.count_soon(merge.catalog, table);
        }
        let must_free = edit.must_free;
        let filtered = self.worth_filters(&edit).filter(|_| merge.run_step_keys.is_none());
        let after = self.volume.appended();
        let mut mtr = edit.finish();
        if must_free {
            mtr.detaches();
        }
        let commit = mtr.append().map_err(of_commit)?;
        if let Some(logged) = (commit.lsn().0.saturating_sub(after.0) as usize).checked_div(leaves) {
            merge.logged_per_leaf = logged + 1;
        }
        let filtered = filtered.map(|pages| (pages, self.volume.newest()));
        drop(trees);
        let keys = &merge.keys[merge.done..][..done];
        if let Some((pages, view)) = filtered
            && merge.mtr.check_timeline().is_ok()
            && let Some((first, last)) = keys.first().zip(keys.last())
        {
            let buffer = &merge.layer.buffer;
            let keys = first.bytes(buffer).to_vec()..=last.bytes(buffer).to_vec();
            let merged = Some(MergedKeys { journal: buffer.journal, after, keys });
            BufferRegistry::of(&view).filters.add(&view, table, &pages, merged, self.volume.write_buffer_bytes() / 2);
        }
        merge.done += done;
        if must_free {
            self.freeing.free_soon();
        }
        Ok(commit)
    }

    /// Returns the pages of a merge step that should get Bloom filters. None unless the merged keys are scattered and
    /// the volume is larger than its cache.
    fn worth_filters(&self, edit: &Edit) -> Option<Vec<PageId>> {
        if !self.volume.outgrows_cache() {
            return None;
        }
        let (new, mut changed) = edit.new_and_changed();
        let is_scattered = changed.len() > new.len();
        changed.extend(new);
        is_scattered.then_some(changed)
    }

    /// Removes the journal. Entries that could not be merged are carried over to the open journal.
    fn end_merge(&self, merge: &mut JournalMerge) -> Result<Option<PageCommit>, StoreError> {
        let _trees = self.locks.lock_trees()?;
        let mut state = self.locks.lock_commits(&merge.mtr)?;
        let journals = state.journals(&self.volume)?;
        let layers = journals.layers();
        let mut carried_over = JournalBatch::default();
        for entry in merge.carried_over.iter().filter_map(|key| merge.entry(&layers, key)) {
            carried_over.push(entry);
        }
        if carried_over.is_empty() {
            merge.carry_over_reason = None;
        } else {
            journals.ensure_capacity(&self.volume, (merge.catalog, &merge.mtr), carried_over.size(), true)?;
        }
        let mut edit = Edit::new(&self.volume, merge.mtr.again());
        journals.has_runs = Catalog::has_runs(&edit)?;
        merge.catalog.remove_journal(&mut edit, &merge.layer.buffer.journal)?;
        edit.mtr().detaches();
        let commit = journals.append(edit.finish(), self.volume.page_size(), &carried_over).map_err(of_commit)?;
        journals.remove_oldest();
        self.freeing.free_soon();
        Ok(Some(commit))
    }
}
