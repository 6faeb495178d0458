//! Commits that change trees and files in place, as one mini-transaction (MTR) if they fit.

use crate::base::lsn::{Lsn, PageId};
use crate::engine::writer::append::content::ReserveUse;
use crate::error::WriteError;
use crate::store::background::free::free_in_commit;
use crate::store::buffer::journal::JournalBatch;
use crate::store::catalog::files::CONTENTS;
use crate::store::catalog::runs::SortedRunId;
use crate::store::catalog::{Catalog, is_user_table};
use crate::store::collections::written_keys::WrittenKeys;
use crate::store::commit::large_edit::LargeEdit;
use crate::store::commit::write_set::WriteSet;
use crate::store::commit::{CommitStep, HIDING_MAX, StoreCommitter};
use crate::store::error::StoreError;
use crate::store::locks::state::{CommitState, LongCommit};
use crate::store::locks::turns::{HeldTurn, TableScope, TurnKind};
use crate::store::tree::edit::{Edit, of_commit, unless_outdated};
use crate::volume::commit::PageCommit;
use crate::volume::mtr::Mtr;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

/// A direct commit with more keys than this is a [`LongCommit`].
const SHORT_COMMIT_KEYS_MAX: usize = 8;
/// A direct commit of at least this many keys first opens a journal, if none is open. Commits to other tables can then
/// go to that journal while the direct commit runs.
const VERY_LONG_COMMIT_KEYS: usize = 10_000;
/// A commit stages its pages early only if the volume has space for this many times as many.
const SPACE_PER_EDIT: u64 = 4;
/// Otherwise it tries to keep up to this many times as many in memory.
const EDITS_IF_FULL: usize = 16;

/// Fails if a page in `seen` has changed, or the volume was rewound.
pub(crate) fn check_versions(mtr: &Mtr, seen: &BTreeMap<PageId, Lsn>) -> Result<(), StoreError> {
    let mut mtr = mtr.again();
    for (page, lsn) in seen {
        mtr.expect_version(*page, *lsn);
    }
    mtr.commit().map(drop).map_err(of_commit)
}

impl StoreCommitter {
    /// Appends the changes that `change` makes to the contents of files, if the pages in `seen` still have these versions.
    /// `change` may be called several times. The write to the disks begins with [`PageCommit::send`], with a later commit, with a
    /// wait, or after 20 ms.
    pub fn change_files(
        &self,
        base: (Catalog, &Mtr),
        seen: &BTreeMap<PageId, Lsn>,
        change: &mut dyn FnMut(&mut Edit, &mut LargeEdit) -> Result<(), StoreError>,
    ) -> Result<PageCommit, StoreError> {
        self.freeing.free_before_growing();
        let files = || TableScope::of([CONTENTS.name()]);
        let mut turn = None;
        loop {
            let steps = self.freeing.steps();
            let locks = (self.locks.lock_trees()?, self.locks.lock_commits(base.1)?);
            if !self.locks.turns.allows(turn.as_ref(), files) {
                drop(locks);
                turn = Some(self.locks.take_turn(files(), TurnKind::Commit)?);
                continue;
            }
            let mut apply =
                |edit: &mut Edit, large: &mut LargeEdit| large.begin_files(edit).and_then(|()| change(edit, large));
            match self.commit_direct(base, seen, &mut apply, &mut Mtr::append) {
                Ok((commit, written)) => {
                    self.conflicts.record(commit.lsn(), None, || written);
                    drop((locks, turn));
                    self.payer.pay_if_due();
                    return Ok(commit);
                }
                Err(e) => {
                    drop(locks);
                    if !e.is_full() || !self.merger.try_gain_space(steps) {
                        return Err(unless_outdated(e, base.1));
                    }
                }
            }
        }
    }

    pub(super) fn try_trees(&self, set: &mut WriteSet, turn: Option<&HeldTurn>) -> Result<CommitStep, StoreError> {
        self.freeing.free_before_growing();
        self.stage_large(set)?;
        let trees = self.locks.lock_trees()?;
        let mut state = self.locks.lock_commits(&set.mtr)?;
        if !self.locks.turns.allows(turn, || set.written_tables()) {
            return Ok(CommitStep::NeedsTurn);
        }
        self.check(&mut state, set)?;
        if !self.keep_fitting(set)? {
            return Ok(CommitStep::Retry);
        }
        let run_id = self.new_run_id(&mut state, set)?;
        let Some(hiding) = self.prepare_journal(&mut state, set, run_id.is_some())? else {
            return Ok(CommitStep::NeedsMerge);
        };
        // `prepare_journal` has read the journals if the commit changes a table.
        let registry = state.journals.as_ref().map(|journals| journals.registry.clone());
        let note_changes = |at| {
            if let Some(registry) = &registry {
                registry.direct_commits.note(set.changed_tables().map(|(_, entry, _)| entry.number), at);
            }
        };
        let tables = || set.used_tables().with(set.written_tables());
        let long = (set.len() > SHORT_COMMIT_KEYS_MAX)
            .then(|| Arc::new(LongCommit { tables: tables(), hiding: hiding.size() }));
        state.long_commit = long.as_ref().map_or(Weak::new(), Arc::downgrade);
        let mut locked = Some(state);
        if long.is_some() {
            locked = None;
        }
        let mut made = BTreeMap::new();
        let mut append = |mut mtr: Mtr| {
            if set.is_removal() {
                // Let this direct commit use the reserve only if it frees much space. A small removal should go to a
                // journal instead, where it takes less of the reserve.
                mtr.uses_reserve(ReserveUse::IfFreeingMuch);
            }
            let state = locked.get_or_insert_with(|| self.locks.lock_newest());
            let appended = match (mtr.check_timeline(), &mut state.journals) {
                (Err(e), _) => {
                    drop(mtr);
                    Err(e)
                }
                (Ok(()), Some(journals)) => journals.append(mtr, self.volume.page_size(), &hiding),
                (Ok(()), None) => mtr.append(),
            };
            if appended.is_err() && long.is_some() {
                locked = None;
            }
            appended
        };
        let base = (set.catalog, &set.mtr);
        let mut has_staged = false;
        let mut apply = |edit: &mut Edit, large: &mut LargeEdit| {
            has_staged = large.can_stage();
            set.apply((edit, large), &mut made, run_id)
        };
        note_changes(Lsn::MAX);
        let committed = self.commit_direct(base, &set.seen, &mut apply, &mut append);
        note_changes(self.volume.appended());
        let (commit, mut written) = committed?;
        let Some(mut state) = locked else { unreachable!("the append has kept the lock") };
        drop(long);
        if set.frees_space && !hiding.is_empty() || set.tables.values().any(|table| table.changes_its_entry()) {
            self.merger.note_removal();
        }
        for (name, table) in &set.tables {
            if has_staged || table.changes_its_entry() || is_user_table(name) && !state.can_be_buffered(name) {
                state.forget_table(name);
            }
        }
        if let Some(journals) = state.journals.as_mut().filter(|_| run_id.is_some()) {
            journals.has_runs = true;
            self.merger.merge_soon(&mut state);
        }
        self.conflicts.record(commit.lsn(), Some(&set.open), || {
            set.add_written(&mut written, &made);
            written
        });
        drop((state, trees));
        if !set.staged_changes.is_empty() {
            // Resize the space that is reserved for removing keys, because its size depends on the number of keys in
            // the store. Staged keys are counted only now, not when their pages were allocated.
            self.freeing.reserve.resize();
        }
        Ok(CommitStep::Done(commit))
    }

    /// Allocates the id of the commit's sorted runs, if it has any. A journal that is older than a run of its table cannot
    /// become a run itself, so the open one is closed.
    fn new_run_id(&self, state: &mut CommitState, set: &WriteSet) -> Result<Option<SortedRunId>, StoreError> {
        if set.staged_changes.values().all(|staged| staged.run.is_none()) {
            return Ok(None);
        }
        let mut edit = Edit::new(&self.volume, set.mtr.again());
        let id = set.catalog.new_run_id(&mut edit)?;
        // No need to wait: the commit comes later in the log.
        drop(edit.finish().append().map_err(of_commit)?);
        let journals = state.journals(&self.volume)?;
        if journals.closed.is_empty() {
            journals.close();
        }
        Ok(Some(id))
    }

    /// Returns the journal entries that a direct commit needs: they invalidate the older values of its keys in the
    /// write buffer. Also makes space for these entries in the open journal. Returns None if there are too many.
    fn prepare_journal(
        &self,
        state: &mut CommitState,
        set: &mut WriteSet,
        adds_runs: bool,
    ) -> Result<Option<JournalBatch>, StoreError> {
        // A commit that creates a user table must also read the journals, so that the commit fails if a journal is
        // lost. The new table would be unreadable in that case.
        if set.changed_tables().next().is_none() && !set.creates_user_table() {
            return Ok(Some(JournalBatch::default()));
        }
        if state.journals(&self.volume)?.close_if_due(&self.volume) {
            self.merger.merge_soon(state);
        }
        let journals = state.journals(&self.volume)?;
        let layers = Arc::new(journals.layers());
        let Some(hiding) = set.hiding(&layers, HIDING_MAX)? else { return Ok(None) };
        set.frees_space |= set.reduces_merge(&layers, self.volume.page_size());
        // While a journal is open, commits have not paused, and new runs are merged with each other before the tree.
        let is_for_others = (adds_runs || set.len() >= VERY_LONG_COMMIT_KEYS)
            && journals.closed.len() <= 1
            && self.volume.write_buffer_bytes() > 0
            && journals.has_space_for_merge(&self.volume, hiding.size());
        if !hiding.is_empty() || is_for_others {
            let opened = journals.ensure_capacity(&self.volume, (set.catalog, &set.mtr), hiding.size(), true);
            // If only other commits need the journal, they try again to open it, and get the error.
            opened.or_else(|e| if hiding.is_empty() { Ok(()) } else { Err(e) })?;
            self.merger.merge_soon(state);
        }
        Ok(Some(hiding))
    }

    /// Commits the changes that `apply` makes, if the pages in `seen` still have the listed versions. `apply` is called
    /// again if the changes are too large for one MTR, or if the volume is too full for them. `append` is called with
    /// each MTR that is tried. The caller holds the tree lock.
    ///
    /// Also returns the keys of the file entries that changed.
    fn commit_direct(
        &self,
        (catalog, mtr): (Catalog, &Mtr),
        seen: &BTreeMap<PageId, Lsn>,
        apply: &mut dyn FnMut(&mut Edit, &mut LargeEdit) -> Result<(), StoreError>,
        append: &mut dyn FnMut(Mtr) -> Result<PageCommit, WriteError>,
    ) -> Result<(PageCommit, WrittenKeys), StoreError> {
        let mut finish = |mut edit: Edit| {
            let must_free = edit.must_free;
            let written = std::mem::take(&mut edit.written);
            let mut mtr = edit.finish();
            if must_free {
                mtr.detaches();
            }
            for (page, lsn) in seen {
                mtr.expect_version(*page, *lsn);
            }
            let commit = append(mtr)?;
            if must_free {
                self.freeing.free_soon();
            }
            Ok((commit, written))
        };
        let mut applied = |mut edit: Edit, large: &mut LargeEdit| match apply(&mut edit, large) {
            Ok(()) => Ok(edit),
            // If a page that the transaction read has changed, report that conflict instead of the error that it caused.
            Err(e) => check_versions(mtr, seen).and(Err(e)),
        };
        let limit = self.stager.budget().edit;
        // Staged pages take space before the commit frees any, so on a full volume as much as possible stays in one MTR.
        let is_short = || !self.volume.has_space_for(SPACE_PER_EDIT * limit as u64);
        let mut in_memory =
            |limit| applied(Edit::new(&self.volume, mtr.again()), &mut LargeEdit::new(catalog, limit, None));
        let edit = match in_memory(limit) {
            Err(StoreError::TooLarge { .. }) if is_short() => in_memory(EDITS_IF_FULL * limit),
            edit => edit,
        };
        match edit.map(|edit| (edit.must_free, finish(edit))) {
            Err(StoreError::TooLarge { .. }) | Ok((_, Err(WriteError::MtrTooLarge { .. }))) => (),
            Ok((true, Err(WriteError::OutOfSpace { .. } | WriteError::VolumeFull { .. }))) => {
                let mut edit = in_memory(usize::MAX)?;
                free_in_commit(&catalog, &mut edit)?;
                let (commit, written) = finish(edit).map_err(of_commit)?;
                self.freeing.note_freed_in_commit(commit.lsn());
                return Ok((commit, written));
            }
            result => return result?.1.map_err(of_commit),
        }
        let mut large = LargeEdit::new(catalog, limit, Some(self.stager.begin_locked(catalog, mtr.again())?));
        let mut edit = applied(Edit::staging(&self.volume, mtr.again()), &mut large)?;
        large.finish(&mut edit)?;
        finish(edit).map_err(of_commit)
    }
}
