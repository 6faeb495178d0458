//! Commits: each is checked for conflicts, and goes to a journal or directly to the trees.
//!
//! There are two locks. That of the *trees* is held by all that changes pages in place: direct commits, steps of a merge, and
//! the freeing of pages. That of *commits* puts all commits in one order, and is taken second. A commit that goes to a journal
//! takes only this one, so it never waits for a leaf. A long direct commit gives it back while it changes the trees.

pub(crate) mod conflicts;
pub(crate) mod direct;
pub(crate) mod journals;
pub(crate) mod reads;
mod recent;
pub(crate) mod retries;
pub(crate) mod state;
pub(crate) mod turns;
pub(crate) mod write_set;

use crate::bugs::seeded_bug;
use crate::error::WriteError;
use crate::lsn::{Lsn, PageId};
use crate::store::Inner;
use crate::store::buffer::journal::{JournalBatch, JournalEntry, JournalSize};
use crate::store::buffer::{pace, room};
use crate::store::catalogue::Catalogue;
use crate::store::commit::conflicts::{Conflicts, OpenTxn, WrittenKeys};
use crate::store::commit::direct::ChangedTrees;
use crate::store::commit::journals::Admission;
use crate::store::commit::state::{CommitState, LongCommit};
use crate::store::commit::turns::{HeldTurn, TableScope, TurnKind, Turns};
use crate::store::commit::write_set::{WriteSet, reads_of};
use crate::store::edit::{Edit, of_commit};
use crate::store::error::StoreError;
use crate::store::file::CONTENTS;
use crate::store::ranges::ALL_KEYS;
use crate::store::read::is_users;
use crate::store::snapshot::TxnSnapshot;
use crate::store::types::{Key, Table, Value};
use crate::volume::commit::Commit;
use crate::volume::mtr::Mtr;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Steps of freeing before a commit is tried again on a full volume.
const FREED: usize = 8;
/// The most bytes of entries with which a direct commit hides buffered keys. With more it waits for their merge.
const HIDING_MAX: u32 = if cfg!(test) { 16 << 10 } else { 1 << 20 };
/// It waits for so many merges, and keeps other commits from its tables for this time each.
const MERGES_MAX: (usize, Duration) = (4, Duration::from_secs(60));
/// A direct commit reads the leaves of so many keys before it takes the locks. With more it is a [`LongCommit`].
const READ_AHEAD: usize = 8;
/// With so many keys it first opens a journal for the commits to other tables, if none is open.
const VERY_LONG: usize = 10_000;

pub(crate) fn is_full(e: &StoreError) -> bool {
    matches!(e, StoreError::Write(WriteError::VolumeFull { .. } | WriteError::OutOfSpace { .. }))
}

#[derive(Default)]
pub(crate) struct Committer {
    trees: Mutex<()>,
    commits: Mutex<CommitState>,
    /// Tells commits that the merge has moved, or is stuck.
    pub merge_moved: Condvar,
    pub conflicts: Arc<Conflicts>,
    turns: Arc<Turns>,
    /// The number of times that each [`Admission`] was decided.
    #[cfg(test)]
    pub admitted: Mutex<[u64; 4]>,
}

/// The result of one try to commit.
enum CommitStep {
    Done(Commit),
    /// It has waited, so all must be checked again.
    Again,
    /// Another transaction has reserved a table.
    NeedsTurn,
    /// It cannot go to a journal.
    NeedsTrees,
    /// Too many of its keys are buffered.
    NeedsMerge,
}

/// The entries of a commit, and what else it depends on.
struct JournalCommit<'c> {
    batch: &'c JournalBatch,
    mtr: &'c Mtr,
    seen: &'c BTreeMap<PageId, Lsn>,
    txn: Option<&'c OpenTxn>,
}

impl Inner {
    pub fn lock_trees(&self) -> Result<MutexGuard<'_, ()>, StoreError> {
        self.check_here().map(|()| self.committer.trees.lock())
    }

    /// Takes the lock of commits. Fails if the volume was rewound since the MTR began.
    pub fn lock_commits(&self, mtr: &Mtr) -> Result<MutexGuard<'_, CommitState>, StoreError> {
        self.check_here()?;
        let mut state = self.committer.commits.lock();
        mtr.check_timeline()?;
        state.follow(mtr.timeline());
        Ok(state)
    }

    /// The same for whichever state is the newest one.
    pub fn lock_newest(&self) -> MutexGuard<'_, CommitState> {
        let mut state = self.committer.commits.lock();
        state.follow(self.volume.begin().timeline());
        state
    }

    /// Waits until no earlier transaction keeps these tables. Afterwards later ones are kept from them, as `kind` says.
    pub fn take_turn(&self, tables: TableScope, kind: TurnKind) -> Result<HeldTurn, StoreError> {
        self.check_here()?;
        let turn = self.committer.turns.wait(tables.clone(), kind, self.volume.stall_max())?;
        // A commit that has not seen the turn ends before these locks are free.
        let state = self.committer.commits.lock();
        if state.is_busy(|| tables) {
            self.wait_for_long_commit(state);
        }
        Ok(turn)
    }

    fn wait_for_long_commit(&self, state: MutexGuard<'_, CommitState>) {
        drop(state);
        drop(self.committer.trees.lock());
    }

    /// Commits one entry, if it can go to a journal at once. Otherwise it needs a transaction.
    pub fn commit_entry<K: Key, V: Value>(
        self: &Arc<Inner>,
        table: Table<'_, K, V>,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Option<Commit>, StoreError> {
        if !JournalEntry::change(0, key, value).fits(self.volume.page_size()) {
            return Ok(None);
        }
        let mtr = self.volume.begin();
        loop {
            let mut state = self.lock_commits(&mtr)?;
            let Some(known) = state.table(&self.volume, table.name())? else { return Ok(None) };
            table.check_types(&known.entry.types)?;
            let number = known.entry.number;
            let written = || TableScope::of([table.name()]);
            if !known.can_be_buffered || state.is_busy(written) || !self.committer.turns.lets(None, written) {
                return Ok(None);
            }
            let batch = &mut JournalBatch::default();
            batch.push(JournalEntry::change(number, key, value));
            match self.append_entries(state, JournalCommit { batch, mtr: &mtr, seen: &BTreeMap::new(), txn: None })? {
                CommitStep::Done(commit) => return Ok(Some(self.sent(commit))),
                CommitStep::Again => (),
                _ => return Ok(None),
            }
        }
    }

    /// Commits a transaction. `turn` is the one with which it has begun.
    pub fn commit(self: &Arc<Inner>, set: &mut WriteSet, mut turn: Option<HeldTurn>) -> Result<Commit, StoreError> {
        // No code of the user runs any more, so the commit waits for nobody who waits for it.
        turn.iter().for_each(|turn| turn.prolong(MERGES_MAX.1));
        let mut entries = set.as_entries(self.volume.page_size(), self.commit_max());
        let mut merges = 0;
        let mut reserved = None;
        loop {
            let steps = self.freeing.steps();
            let own = reserved.as_ref().or(turn.as_ref());
            let step = match &entries {
                Some(batch) => self.try_journal(set, batch, own),
                None => self.try_trees(set, own),
            };
            match step {
                Ok(CommitStep::Done(commit)) => {
                    drop((turn, reserved));
                    return Ok(self.sent(commit));
                }
                Ok(CommitStep::Again) => (),
                Ok(CommitStep::NeedsTrees) => entries = None,
                Ok(CommitStep::NeedsTurn) => {
                    drop((turn.take(), reserved.take()));
                    turn = Some(self.take_turn(set.written_tables(), TurnKind::Commit)?);
                }
                Ok(CommitStep::NeedsMerge) if merges == MERGES_MAX.0 => {
                    return Err(StoreError::TooLarge { most: HIDING_MAX.into() });
                }
                Ok(CommitStep::NeedsMerge) => {
                    // Others have written its keys again during the first merge.
                    if let Some(own) = own.filter(|own| own.keeps(&set.written_tables())) {
                        own.prolong(MERGES_MAX.1);
                    } else if merges > 0 {
                        drop((turn.take(), reserved.take()));
                        reserved = Some(self.take_turn(set.written_tables(), TurnKind::Reserved(MERGES_MAX.1))?);
                    }
                    merges += 1;
                    self.merge_all()?;
                }
                Err(e) if is_full(&e) && self.has_made_room_or_merged(steps) => (),
                Err(e) => return Err(e),
            }
        }
    }

    /// Appends the changes that `change` makes to the contents of files, if the pages in `seen` still have these versions.
    /// `change` may be called several times. The write to the disks begins with [`Commit::send`], with a later commit, with a
    /// wait, or after 20 ms.
    pub fn change_files(
        self: &Arc<Inner>,
        base: (Catalogue, &Mtr),
        seen: &BTreeMap<PageId, Lsn>,
        mut change: impl FnMut(&mut Edit) -> Result<(), StoreError>,
    ) -> Result<Commit, StoreError> {
        self.free_before_growing();
        let files = || TableScope::of([CONTENTS.name()]);
        let mut turn = None;
        loop {
            let steps = self.freeing.steps();
            let locks = (self.lock_trees()?, self.lock_commits(base.1)?);
            if !self.committer.turns.lets(turn.as_ref(), files) {
                drop(locks);
                turn = Some(self.take_turn(files(), TurnKind::Commit)?);
                continue;
            }
            match self.commit_direct(base, seen, |edit| change(edit).map(|()| ChangedTrees::new()), Mtr::append) {
                Ok((commit, written)) => {
                    self.committer.conflicts.record(commit.lsn(), None, || written);
                    return Ok(commit);
                }
                Err(e) => {
                    drop(locks);
                    if !is_full(&e) || !self.has_made_room_or_merged(steps) {
                        return Err(e);
                    }
                }
            }
        }
    }

    /// Begins the write to the disks. The caller has no lock.
    pub fn sent(self: &Arc<Inner>, commit: Commit) -> Commit {
        commit.send();
        self.merge_if_simulated();
        self.free_if_simulated();
        commit
    }

    /// Frees detached pages for a commit that has found the volume full. The thread may have freed some since `steps`.
    pub fn has_made_room(&self, steps: u64) -> bool {
        (0..FREED).take_while(|_| matches!(self.free_some(), Ok(true))).count() > 0 || self.freeing.steps() != steps
    }

    /// Fails if another commit has changed what the transaction has read. Otherwise it is made ready for the newest state.
    fn check(&self, state: &mut CommitState, set: &mut WriteSet) -> Result<(), StoreError> {
        for (name, table) in &mut set.tables {
            if !table.rebase(state.table(&self.volume, name)?.map(|known| &known.entry)) {
                return Err(StoreError::Conflict);
            }
        }
        if self.committer.conflicts.any_since(set.began, reads_of(&set.tables)) {
            return Err(StoreError::Conflict);
        }
        let newest = || TxnSnapshot::new(self.volume.newest());
        if let Some(listed) = &set.listed {
            let now = set.catalogue.tables(&newest())?;
            if !now
                .iter()
                .map(|(name, entry)| (name, &entry.types))
                .eq(listed.iter().map(|(name, entry)| (name, &entry.types)))
            {
                return Err(StoreError::Conflict);
            }
        }
        if set.has_sums() {
            set.add_again(&newest(), &state.journals(&self.volume)?.layers())?;
        }
        Ok(())
    }

    fn commit_max(&self) -> JournalSize {
        pace::commit_max(pace::limits(self.volume.write_buffer_bytes()))
    }

    fn try_journal(
        self: &Arc<Inner>,
        set: &mut WriteSet,
        batch: &JournalBatch,
        turn: Option<&HeldTurn>,
    ) -> Result<CommitStep, StoreError> {
        let mut state = self.lock_commits(&set.mtr)?;
        if !self.committer.turns.lets(turn, || set.written_tables()) {
            return Ok(CommitStep::NeedsTurn);
        }
        if state.is_busy(|| set.written_tables()) {
            self.wait_for_long_commit(state);
            return Ok(CommitStep::Again);
        }
        self.check(&mut state, set)?;
        if !set.changed_tables().all(|(name, ..)| state.can_be_buffered(name)) {
            return Ok(CommitStep::NeedsTrees);
        }
        let summed = set.has_sums().then(|| set.as_entries(self.volume.page_size(), self.commit_max()));
        let Some(batch) = summed.as_ref().map_or(Some(batch), Option::as_ref) else {
            return Ok(CommitStep::NeedsTrees);
        };
        self.append_entries(state, JournalCommit { batch, mtr: &set.mtr, seen: &set.seen, txn: Some(&set.open) })
    }

    fn append_entries(
        self: &Arc<Inner>,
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
            Some(needed) => journals.admit_beside(&self.volume, batch.size(), needed),
        };
        #[cfg(test)]
        {
            self.committer.admitted.lock()[admission as usize] += 1;
        }
        let appended = match admission {
            Admission::Append => {
                let mut mtr = mtr.again();
                mtr.never_folds();
                seen.iter().for_each(|(page, lsn)| mtr.expect_version(*page, *lsn));
                journals.append(mtr, self.volume.page_size(), batch).map_err(of_commit).map(|commit| {
                    self.committer.conflicts.record(commit.lsn(), txn, || {
                        let mut written = WrittenKeys::default();
                        seeded_bug!(BufferedWriteUnseen: return written);
                        batch.iter().for_each(|(entry, _)| written.add_key(entry.table, entry.key));
                        written
                    });
                    CommitStep::Done(commit)
                })
            }
            Admission::Open if needed.is_some() => {
                self.wait_for_long_commit(state);
                Ok(CommitStep::Again)
            }
            Admission::Open => {
                drop(state);
                self.open_journal(mtr, batch).map(|()| CommitStep::Again)
            }
            Admission::Wait => {
                self.wait_for_merge(state);
                Ok(CommitStep::Again)
            }
            Admission::Direct => {
                self.merge_soon(&mut state);
                Ok(CommitStep::NeedsTrees)
            }
        };
        match appended {
            // A removal may make room there.
            Err(e) if is_full(&e) => Ok(CommitStep::NeedsTrees),
            step => step,
        }
    }

    fn open_journal(self: &Arc<Inner>, mtr: &Mtr, batch: &JournalBatch) -> Result<(), StoreError> {
        let _trees = self.lock_trees()?;
        let mut state = self.lock_commits(mtr)?;
        let catalogue = state.catalogue(&self.volume)?.ok_or(StoreError::Conflict)?;
        let journals = state.journals(&self.volume)?;
        // Another commit may have been first.
        let opened = match journals.open {
            Some(_) => Ok(()),
            None => journals.make_room(&self.volume, (catalogue, mtr), batch.size(), false),
        };
        self.merge_soon(&mut state);
        opened
    }

    fn try_trees(self: &Arc<Inner>, set: &mut WriteSet, turn: Option<&HeldTurn>) -> Result<CommitStep, StoreError> {
        self.free_before_growing();
        self.read_leaves(set);
        let _trees = self.lock_trees()?;
        let mut state = self.lock_commits(&set.mtr)?;
        if !self.committer.turns.lets(turn, || set.written_tables()) {
            return Ok(CommitStep::NeedsTurn);
        }
        self.check(&mut state, set)?;
        let Some(hiding) = self.prepare_journal(&mut state, set)? else { return Ok(CommitStep::NeedsMerge) };
        let tables = || set.used_tables().with(set.written_tables());
        let long = (set.len() > READ_AHEAD).then(|| Arc::new(LongCommit { tables: tables(), hiding: hiding.size() }));
        state.long_commit = long.as_ref().map_or(Weak::new(), Arc::downgrade);
        let mut locked = Some(state).filter(|_| long.is_none());
        let mut made = BTreeMap::new();
        let append = |mtr: Mtr| {
            let state = locked.get_or_insert_with(|| self.lock_newest());
            let appended = mtr.check_timeline().and_then(|()| match &mut state.journals {
                Some(journals) => journals.append(mtr, self.volume.page_size(), &hiding),
                None => mtr.append(),
            });
            locked.take_if(|_| appended.is_err() && long.is_some());
            appended
        };
        let base = (set.catalogue, &set.mtr);
        let (commit, mut written) = self.commit_direct(base, &set.seen, |edit| set.apply(edit, &mut made), append)?;
        let Some(mut state) = locked else { unreachable!("the append has kept the lock") };
        drop(long);
        if set.makes_room && !hiding.is_empty() || set.tables.values().any(|table| table.changes_its_entry()) {
            self.merger.note_removal();
        }
        for (name, table) in &set.tables {
            if table.changes_its_entry() || is_users(name) && !state.can_be_buffered(name) {
                state.forget_table(name);
            }
        }
        self.committer.conflicts.record(commit.lsn(), Some(&set.open), || {
            set.add_written(&mut written, &made);
            written
        });
        Ok(CommitStep::Done(commit))
    }

    /// Returns the entries that hide the buffered keys of a direct commit, and makes room for them. None if they are too many.
    fn prepare_journal(
        self: &Arc<Inner>,
        state: &mut CommitState,
        set: &mut WriteSet,
    ) -> Result<Option<JournalBatch>, StoreError> {
        // With a lost journal a new table could not be read either.
        if set.changed_tables().next().is_none() && !set.makes_users_table() {
            return Ok(Some(JournalBatch::default()));
        }
        if state.journals(&self.volume)?.close_if_due(&self.volume) {
            self.merge_soon(state);
        }
        let journals = state.journals(&self.volume)?;
        let layers = Arc::new(journals.layers());
        let Some(hiding) = set.hiding(&layers, HIDING_MAX) else { return Ok(None) };
        set.makes_room |= room::spares_the_merge(set, &layers, self.volume.page_size());
        let is_for_others = set.len() >= VERY_LONG
            && journals.closed.len() <= 1
            && self.volume.write_buffer_bytes() > 0
            && journals.has_room_for_merge(&self.volume, hiding.size())
            && Catalogue::has_counts(&TxnSnapshot::new(self.volume.newest()))?;
        if !hiding.is_empty() || is_for_others {
            journals.make_room(&self.volume, (set.catalogue, &set.mtr), hiding.size(), true)?;
            self.merge_soon(state);
        }
        Ok(Some(hiding))
    }

    /// Under the locks all writers would wait for a leaf that is not cached. Pages may change during this read, so its result
    /// means nothing: the commit meets a real error again.
    fn read_leaves(&self, set: &WriteSet) {
        let newest = Edit::new(&self.volume, set.mtr.again());
        let keys = set
            .changed_tables()
            .flat_map(|(_, entry, changes)| changes.written(&ALL_KEYS).map(move |(key, _)| (entry, key)));
        keys.take(READ_AHEAD).for_each(|(entry, key)| drop(entry.tree().get(&newest, key)));
    }
}
