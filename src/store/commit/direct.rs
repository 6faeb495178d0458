//! Commits that change trees and files in place, as one mini-transaction (MTR) if they fit.

use crate::base::lsn::{Lsn, PageId};
use crate::engine::writer::append::content::ReserveUse;
use crate::error::WriteError;
use crate::store::background::free::free_in_commit;
use crate::store::buffer::journal::JournalBatch;
use crate::store::catalog::files::CONTENTS;
use crate::store::catalog::{Catalog, is_user_table};
use crate::store::collections::ranges::ALL_KEYS;
use crate::store::collections::written_keys::WrittenKeys;
use crate::store::commit::write_set::WriteSet;
use crate::store::commit::{CommitStep, HIDING_MAX, StoreCommitter};
use crate::store::error::StoreError;
use crate::store::locks::state::{CommitState, LongCommit};
use crate::store::locks::turns::{HeldTurn, TableScope, TurnKind};
use crate::store::tree::Tree;
use crate::store::tree::edit::{Edit, of_commit, unless_rewound};
use crate::store::tree::node::Node;
use crate::store::tree::pages::ReadPages;
use crate::volume::commit::Commit;
use crate::volume::mtr::Mtr;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

/// Before a direct commit takes its locks, it prefetches the leaves of at most this many keys. A direct commit with
/// more keys is a [`LongCommit`].
const READ_AHEAD_KEYS_MAX: usize = 8;
/// A direct commit of at least this many keys first opens a journal, if none is open. Commits to other tables can then
/// go to that journal while the direct commit runs.
const VERY_LONG_COMMIT_KEYS: usize = 10_000;

/// The trees that a commit has changed, by their tables' numbers.
pub(crate) type ChangedTrees = BTreeMap<u32, Tree>;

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
    /// `change` may be called several times. The write to the disks begins with [`Commit::send`], with a later commit, with a
    /// wait, or after 20 ms.
    pub fn change_files(
        &self,
        base: (Catalog, &Mtr),
        seen: &BTreeMap<PageId, Lsn>,
        mut change: impl FnMut(&mut Edit) -> Result<(), StoreError>,
    ) -> Result<Commit, StoreError> {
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
            match self.commit_direct(base, seen, |edit| change(edit).map(|()| ChangedTrees::new()), Mtr::append) {
                Ok((commit, written)) => {
                    self.conflicts.record(commit.lsn(), None, || written);
                    drop((locks, turn));
                    self.payer.pay_if_due();
                    return Ok(commit);
                }
                Err(e) => {
                    drop(locks);
                    if !e.is_full() || !self.merger.try_gain_space(steps) {
                        return Err(unless_rewound(e, base.1));
                    }
                }
            }
        }
    }

    pub(super) fn try_trees(&self, set: &mut WriteSet, turn: Option<&HeldTurn>) -> Result<CommitStep, StoreError> {
        self.freeing.free_before_growing();
        self.read_leaves(set);
        let trees = self.locks.lock_trees()?;
        let mut state = self.locks.lock_commits(&set.mtr)?;
        if !self.locks.turns.allows(turn, || set.written_tables()) {
            return Ok(CommitStep::NeedsTurn);
        }
        self.check(&mut state, set)?;
        let Some(hiding) = self.prepare_journal(&mut state, set)? else { return Ok(CommitStep::NeedsMerge) };
        let tables = || set.used_tables().with(set.written_tables());
        let long =
            (set.len() > READ_AHEAD_KEYS_MAX).then(|| Arc::new(LongCommit { tables: tables(), hiding: hiding.size() }));
        state.long_commit = long.as_ref().map_or(Weak::new(), Arc::downgrade);
        let mut locked = Some(state);
        if long.is_some() {
            locked = None;
        }
        let mut made = BTreeMap::new();
        let append = |mut mtr: Mtr| {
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
        let (commit, mut written) = self.commit_direct(base, &set.seen, |edit| set.apply(edit, &mut made), append)?;
        let Some(mut state) = locked else { unreachable!("the append has kept the lock") };
        drop(long);
        if set.frees_space && !hiding.is_empty() || set.tables.values().any(|table| table.changes_its_entry()) {
            self.merger.note_removal();
        }
        for (name, table) in &set.tables {
            if table.changes_its_entry() || is_user_table(name) && !state.can_be_buffered(name) {
                state.forget_table(name);
            }
        }
        self.conflicts.record(commit.lsn(), Some(&set.open), || {
            set.add_written(&mut written, &made);
            written
        });
        drop((state, trees));
        if !set.staged.is_empty() {
            // Resize the space that is reserved for removing keys, because its size depends on the number of keys in
            // the store. A bulk load's keys are counted only now, not when its pages were allocated.
            self.freeing.reserve.resize();
        }
        Ok(CommitStep::Done(commit))
    }

    /// Returns the journal entries that a direct commit needs: they invalidate the older values of its keys in the
    /// write buffer. Also makes space for these entries in the open journal. Returns None if there are too many.
    fn prepare_journal(&self, state: &mut CommitState, set: &mut WriteSet) -> Result<Option<JournalBatch>, StoreError> {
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
        let Some(hiding) = set.hiding(&layers, HIDING_MAX) else { return Ok(None) };
        set.frees_space |= set.reduces_merge(&layers, self.volume.page_size());
        let is_for_others = set.len() >= VERY_LONG_COMMIT_KEYS
            && journals.closed.len() <= 1
            && self.volume.write_buffer_bytes() > 0
            && journals.has_space_for_merge(&self.volume, hiding.size());
        if !hiding.is_empty() || is_for_others {
            journals.ensure_capacity(&self.volume, (set.catalog, &set.mtr), hiding.size(), true)?;
            self.merger.merge_soon(state);
        }
        Ok(Some(hiding))
    }

    /// Warms the cache before the locks are taken, so that other writers do not wait for uncached leaves. Pages may
    /// change during these reads, so the results are ignored: the commit encounters any real error again.
    fn read_leaves(&self, set: &WriteSet) {
        let newest = Edit::new(&self.volume, set.mtr.again());
        let keys = set
            .changed_tables()
            .flat_map(|(_, entry, changes)| changes.written(&ALL_KEYS).map(move |(key, _)| (entry, key)));
        for (entry, key) in keys.take(READ_AHEAD_KEYS_MAX) {
            drop(entry.tree().get(&newest, key));
        }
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
        mut apply: impl FnMut(&mut Edit) -> Result<ChangedTrees, StoreError>,
        mut append: impl FnMut(Mtr) -> Result<Commit, WriteError>,
    ) -> Result<(Commit, WrittenKeys), StoreError> {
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
        let mut edit = Edit::new(&self.volume, mtr.again());
        if let Err(e) = apply(&mut edit) {
            // If a page that the transaction read has changed, report that conflict instead of the error that it
            // caused.
            check_versions(mtr, seen)?;
            return Err(e);
        }
        let must_free = edit.must_free;
        match finish(edit) {
            Err(WriteError::MtrTooLarge { .. }) => (),
            Err(WriteError::OutOfSpace { .. } | WriteError::VolumeFull { .. }) if must_free => {
                let mut edit = Edit::new(&self.volume, mtr.again());
                apply(&mut edit)?;
                free_in_commit(&catalog, &mut edit)?;
                let (commit, written) = finish(edit).map_err(of_commit)?;
                self.freeing.note_freed_in_commit(commit.lsn());
                return Ok((commit, written));
            }
            result => return result.map_err(of_commit),
        }
        let mut staged = self.stager.begin_locked(catalog, mtr.again())?;
        let mut edit = Edit::staging(&self.volume, mtr.again());
        let trees = apply(&mut edit)?;
        let (new, old) = edit.new_and_changed();
        let mut changed = BTreeMap::<u32, Vec<PageId>>::new();
        for page in old {
            if let Ok(node) = Node::open(&edit.read(page)?) {
                changed.entry(node.place().table).or_default().push(page);
            }
        }
        for (number, tree) in trees {
            let Some(changed) = changed.remove(&number) else { continue };
            for run in catalog.runs(&edit, number)? {
                run.tree.relocate(&mut edit, &changed, new.clone())?;
            }
            tree.relocate(&mut edit, &changed, new.clone())?;
        }
        staged.end(&mut edit)?;
        staged.write(&mut edit)?;
        finish(edit).map_err(of_commit)
    }
}
