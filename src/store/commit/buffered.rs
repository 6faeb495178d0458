//! Commits that go to a journal.

use crate::base::bugs::seeded_bug;
use crate::base::locks::MutexGuard;
use crate::base::lsn::{Lsn, PageId};
use crate::store::buffer::journal::{JournalBatch, JournalEntry, JournalKind};
use crate::store::buffer::pace;
use crate::store::catalog::TableTypes;
use crate::store::catalog::journals::JournalSize;
use crate::store::collections::written_keys::WrittenKeys;
use crate::store::commit::conflicts::OpenTxn;
use crate::store::commit::write_set::WriteSet;
use crate::store::commit::{CommitStep, StoreCommitter};
use crate::store::error::StoreError;
use crate::store::locks::journals::Admission;
use crate::store::locks::state::CommitState;
use crate::store::locks::turns::{HeldTurn, TableScope};
use crate::store::tree::edit::{of_commit, unless_outdated};
use crate::volume::commit::PageCommit;
use crate::volume::mtr::Mtr;
use std::collections::BTreeMap;

type TypesCheck<'c> = &'c dyn Fn(&TableTypes) -> Result<bool, StoreError>;

/// The parts of a commit to a journal: its entries, the versions of the pages that it read, and its transaction.
struct JournalCommit<'c> {
    batch: &'c JournalBatch,
    mtr: &'c Mtr,
    seen: &'c BTreeMap<PageId, Lsn>,
    txn: Option<&'c OpenTxn>,
}

impl StoreCommitter {
    /// Commits one entry directly to a journal. Returns None if that is not possible, and the caller must use a
    /// transaction. `is_ready` checks the table's types, and tells whether they need no change for this entry.
    pub fn commit_entry(
        &self,
        (table, is_ready): (&str, TypesCheck<'_>),
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Option<PageCommit>, StoreError> {
        if !JournalEntry::change(0, key, value).fits(self.volume.page_size()) {
            return Ok(None);
        }
        let mtr = self.volume.begin();
        loop {
            let mut state = self.locks.lock_commits(&mtr)?;
            let known = state.table(&self.volume, table).map_err(|e| unless_outdated(e, &mtr))?;
            let Some(known) = known else { return Ok(None) };
            if !is_ready(&known.entry.types)? {
                return Ok(None);
            }
            let number = known.entry.number;
            let written = || TableScope::of([table]);
            if !known.can_be_buffered || state.is_busy(written) || !self.locks.turns.allows(None, written) {
                return Ok(None);
            }
            let batch = &mut JournalBatch::default();
            batch.push(JournalEntry::change(number, key, value));
            let commit = JournalCommit { batch, mtr: &mtr, seen: &BTreeMap::new(), txn: None };
            match self.append_entries(state, commit).map_err(|e| unless_outdated(e, &mtr))? {
                CommitStep::Done(commit) => return Ok(Some(self.send(commit))),
                CommitStep::Retry => (),
                _ => return Ok(None),
            }
        }
    }

    pub(super) fn commit_max(&self) -> JournalSize {
        pace::commit_max(pace::limits(self.volume.write_buffer_bytes()))
    }

    pub(super) fn try_journal(
        &self,
        set: &mut WriteSet,
        batch: &JournalBatch,
        turn: Option<&HeldTurn>,
    ) -> Result<CommitStep, StoreError> {
        let mut state = self.locks.lock_commits(&set.mtr)?;
        if !self.locks.turns.allows(turn, || set.written_tables()) {
            return Ok(CommitStep::NeedsTurn);
        }
        if state.is_busy(|| set.written_tables()) {
            self.locks.wait_for_long_commit(state);
            return Ok(CommitStep::Retry);
        }
        self.check(&mut state, set)?;
        if !set.changed_tables().all(|(name, ..)| state.can_be_buffered(name)) {
            return Ok(CommitStep::NeedsTrees);
        }
        // The conflict check has recomputed the counters that the commit adds to, so the journal entries must be
        // encoded again.
        let summed;
        let batch = if set.has_sums() {
            summed = set.as_entries(self.volume.page_size(), self.commit_max());
            let Some(summed) = &summed else { return Ok(CommitStep::NeedsTrees) };
            summed
        } else {
            batch
        };
        self.append_entries(state, JournalCommit { batch, mtr: &set.mtr, seen: &set.seen, txn: Some(&set.open) })
    }

    fn append_entries(
        &self,
        mut state: MutexGuard<'_, CommitState>,
        JournalCommit { batch, mtr, seen, txn }: JournalCommit<'_>,
    ) -> Result<CommitStep, StoreError> {
        let limits = pace::limits(self.volume.write_buffer_bytes());
        if !batch.size().fits(pace::commit_max(limits)) {
            return Ok(CommitStep::NeedsTrees);
        }
        let needed = state.long_commit.upgrade().map(|long| long.hiding);
        let journals = state.journals(&self.volume)?;
        let admission = match needed {
            None => journals.admit(&self.volume, batch.size(), limits),
            Some(needed) => journals.admit_during_long_commit(&self.volume, batch.size(), needed),
        };
        // On a full volume, a commit that only removes keys does not wait for the merge, which might have to rewrite a
        // whole table. Such a commit can use the reserve instead.
        let admission = match admission {
            Admission::Wait
                if batch.iter().all(|(entry, _)| entry.kind == JournalKind::Remove)
                    && !journals.has_space_for_merge(&self.volume, batch.size()) =>
            {
                Admission::Direct
            }
            other => other,
        };
        #[cfg(test)]
        {
            self.admitted.lock()[admission as usize] += 1;
        }
        let appended = match admission {
            Admission::Append => {
                let mut mtr = mtr.again();
                mtr.never_folds();
                for (page, lsn) in seen {
                    mtr.expect_version(*page, *lsn);
                }
                match journals.append(mtr, self.volume.page_size(), batch) {
                    Ok(commit) => {
                        self.conflicts.record(commit.lsn(), txn, || {
                            let mut written = WrittenKeys::default();
                            seeded_bug!(BufferedWriteUnseen: return written);
                            for (entry, _) in batch.iter() {
                                written.add_key(entry.table, entry.key);
                            }
                            written
                        });
                        Ok(CommitStep::Done(commit))
                    }
                    Err(e) => Err(of_commit(e)),
                }
            }
            Admission::Open if needed.is_some() => {
                self.locks.wait_for_long_commit(state);
                Ok(CommitStep::Retry)
            }
            Admission::Open => {
                drop(state);
                self.open_journal(mtr, batch).map(|()| CommitStep::Retry)
            }
            Admission::Wait => {
                self.merger.wait_for_merge(state);
                Ok(CommitStep::Retry)
            }
            Admission::Direct => {
                self.merger.merge_soon(&mut state);
                Ok(CommitStep::NeedsTrees)
            }
        };
        match appended {
            // The volume is too full for a journal, so try a direct commit to the trees, where removing keys may free
            // space.
            Err(e) if e.is_full() => Ok(CommitStep::NeedsTrees),
            step => step,
        }
    }

    fn open_journal(&self, mtr: &Mtr, batch: &JournalBatch) -> Result<(), StoreError> {
        let _trees = self.locks.lock_trees()?;
        let mut state = self.locks.lock_commits(mtr)?;
        let catalog = state.catalog(&self.volume)?.ok_or(StoreError::Conflict)?;
        let journals = state.journals(&self.volume)?;
        // Another commit may have opened a journal first.
        let opened = match journals.open {
            Some(_) => Ok(()),
            None => journals.ensure_capacity(&self.volume, (catalog, mtr), batch.size(), false),
        };
        self.merger.merge_soon(&mut state);
        opened
    }
}
