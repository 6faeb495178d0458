//! Commits: each is checked for conflicts, and goes to a journal or directly to the trees.
//!
//! There are two locks. That of the *trees* is held by all that changes pages in place: direct commits, steps of a merge, and
//! the freeing of pages. That of *commits* puts all commits in one order, and is taken second. A commit that goes to a journal
//! takes only this one, so it never waits for a leaf. A long direct commit gives it back while it changes the trees.

mod buffered;
pub(crate) mod conflicts;
pub(crate) mod direct;
pub(crate) mod journals;
pub(crate) mod reads;
mod recent;
pub(crate) mod retries;
pub(crate) mod state;
pub(crate) mod turns;
pub(crate) mod write_set;

use crate::error::WriteError;
use crate::store::Inner;
use crate::store::commit::conflicts::Conflicts;
use crate::store::commit::state::CommitState;
use crate::store::commit::turns::{HeldTurn, TableScope, TurnKind, Turns};
use crate::store::commit::write_set::{WriteSet, reads_of};
use crate::store::error::StoreError;
use crate::store::snapshot::TxnSnapshot;
use crate::volume::commit::Commit;
use crate::volume::mtr::Mtr;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::sync::Arc;
use std::time::Duration;

/// Steps of freeing before a commit is tried again on a full volume.
const FREED: usize = 8;
/// The most bytes of entries with which a direct commit hides buffered keys. With more it waits for their merge.
const HIDING_MAX: u32 = if cfg!(test) { 16 << 10 } else { 1 << 20 };
/// It waits for so many merges, and keeps other commits from its tables for this time each.
const MERGES_MAX: (usize, Duration) = (4, Duration::from_secs(60));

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
    /// The number of times that each [`Admission`](journals::Admission) was decided.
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
}
