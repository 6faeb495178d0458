//! Commits that remove keys from a full volume. They go to a journal, where a key takes the fewest bytes, and may use
//! the reserve. The [`Shrinker`](crate::store::background::shrink_leaves::Shrinker) then turns the removed keys into
//! free space.

use crate::engine::writer::append::content::ReserveUse;
use crate::engine::writer::cleaner::rewrite::LogHolder;
use crate::store::buffer::journal::{JournalBatch, JournalEntry};
use crate::store::buffer::pace::COMMIT_MAX;
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::buffer::stored_table::StoredTable;
use crate::store::catalog::TreeEntry;
use crate::store::collections::written_keys::WrittenKeys;
use crate::store::commit::direct::check_versions;
use crate::store::commit::write_set::WriteSet;
use crate::store::commit::{CommitStep, StoreCommitter};
use crate::store::error::StoreError;
use crate::store::locks::state::CommitState;
use crate::store::locks::turns::HeldTurn;
use crate::store::tree::edit::{Edit, of_commit};
use crate::volume::Volume;
use crate::volume::mtr::Mtr;
use std::collections::BTreeMap;

impl StoreCommitter {
    /// Retries a [removal](WriteSet::is_removal) with the reserve, after it was refused with the error `full`. Returns
    /// that error if no journal can hold the removal.
    pub(super) fn try_reserve(
        &self,
        set: &mut WriteSet,
        turn: Option<&HeldTurn>,
        full: StoreError,
    ) -> Result<CommitStep, StoreError> {
        self.freeing.reserve.resize_if_due();
        self.merge_reserved(&set.mtr)?;
        let _trees = self.locks.lock_trees()?;
        let mut state = self.locks.lock_commits(&set.mtr)?;
        if !self.locks.turns.allows(turn, || set.written_tables()) {
            return Ok(CommitStep::NeedsTurn);
        }
        self.check(&mut state, set)?;
        // Check that the file pages that the transaction read are unchanged. They cannot change after this check,
        // because files change only under the tree lock, which is held here.
        check_versions(&set.mtr, &set.seen)?;
        let Some(batch) = key_by_key(&self.volume, set)? else { return Err(full) };
        let mut mtr = set.mtr.again();
        mtr.uses_reserve(ReserveUse::Removal);
        add_tree_entries(&self.volume, &mut state, set, &mtr)?;
        let journals = state.journals(&self.volume)?;
        let commit = journals.append_removal(&self.volume, (set.catalog, &mtr), &batch)?.ok_or(full)?;
        self.merger.merge_soon(&mut state);
        self.conflicts.record(commit.lsn(), Some(&set.open), || {
            let mut written = WrittenKeys::default();
            set.add_written(&mut written, &BTreeMap::new());
            written
        });
        self.merger.note_removed_keys(batch.size().entries);
        Ok(CommitStep::Done(commit))
    }

    /// Merges the journals of inserts, if the reserve has space set aside for merging them. Journals are freed oldest
    /// first, so these journals would keep a later journal of removals from being freed.
    fn merge_reserved(&self, mtr: &Mtr) -> Result<(), StoreError> {
        let trees = self.locks.lock_trees()?;
        let has_reserved = self.locks.lock_commits(mtr)?.journals(&self.volume)?.close_reserved();
        drop(trees);
        if has_reserved {
            // Allow as many merge steps as the volume has pages. That is enough, since each step changes at least one
            // page. A merge error becomes the `MergeStuck` condition, and the commit still tries to remove its keys.
            drop(self.merger.pay(self.volume.cleaner().pages_at_most(), 0));
        }
        Ok(())
    }
}

/// Converts the commit to journal entries. A removed key range becomes one entry for each key that the newest state has
/// in that range. Returns None if there are too many entries.
fn key_by_key(volume: &Volume, set: &WriteSet) -> Result<Option<JournalBatch>, StoreError> {
    let pages = TxnSnapshot::new(volume.newest());
    let mut batch = JournalBatch::default();
    let fits = |batch: &JournalBatch| batch.size().bytes <= COMMIT_MAX;
    for (name, table, changes) in set.changed_tables() {
        for (from, to) in changes.removed().iter() {
            StoredTable::of(name, table).cursor(&pages, &(from.clone(), to.clone()))?.visit(&pages, |key, _| {
                batch.push(JournalEntry::change(table.number, key, None));
                Ok(fits(&batch))
            })?;
        }
    }
    Ok(set.with_written(batch, volume.page_size(), fits).filter(fits))
}

/// Adds a catalog entry for the tree of each changed table that lacks one, so that a merge can find the tree. This
/// concerns tables stored in format 2.
fn add_tree_entries(volume: &Volume, state: &mut CommitState, set: &WriteSet, mtr: &Mtr) -> Result<(), StoreError> {
    for (name, table, _) in set.changed_tables() {
        let mut edit = Edit::new(volume, mtr.again());
        if !state.can_be_buffered(name) && set.catalog.tree_entry(&edit, table.number)?.is_none() {
            set.catalog.set_tree_entry(&mut edit, table.number, TreeEntry::uncounted(table.tree()))?;
            // No need to wait until this catalog change is durable: the commit that removes the keys comes later in the
            // log.
            drop(edit.finish().append().map_err(of_commit)?);
            state.forget_table(name);
        }
    }
    Ok(())
}

/// Builds the error for a commit that removes keys from a full volume, when no space can be freed for it.
pub(super) fn refuse_removal(volume: &Volume) -> StoreError {
    let why = match volume.cleaner().holder() {
        Some(LogHolder::Fork) => "a fork keeps the removed data: remove the fork with `quorate fork --remove`",
        Some(LogHolder::Snapshot) => "a snapshot keeps the removed data: delete it with `quorate forget`",
        Some(LogHolder::Rewind) => {
            "the state before a rewind keeps the removed data: delete it with `quorate forget --rewinds`"
        }
        Some(LogHolder::Window) => "the history window keeps the removed data: turn it off with `quorate window`",
        Some(LogHolder::View) => "an open transaction or view keeps the removed data: drop it",
        None if volume.has_parent() => {
            "a fork gains no space from keys that its parent has: remove the fork's own data in smaller transactions, or \
             remove the fork"
        }
        None => {
            "its reserve cannot hold these keys: remove fewer in a transaction, or remove a long range, a table or a file, \
             or free up space on its disks"
        }
    };
    StoreError::NoSpaceToRemove { why }
}
