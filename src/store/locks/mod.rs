//! The locks that put the changes of a store in order, and the state that they guard.
//!
//! There are two locks. That of the *trees* is held by all that changes pages in place: direct commits, steps of a merge, and
//! the freeing of pages. That of *commits* puts all commits in one order, and is taken second. A commit that goes to a journal
//! takes only this one, so it never waits for a leaf. A long direct commit gives it back while it changes the trees.

pub(crate) mod journals;
pub(crate) mod state;
pub(crate) mod turns;

use crate::base::locks::{Mutex, MutexGuard};
use crate::error::WriteError;
use crate::store::error::StoreError;
use crate::store::locks::state::CommitState;
use crate::store::locks::turns::{HeldTurn, TableScope, TurnKind, Turns};
use crate::volume::Volume;
use crate::volume::mtr::Mtr;
use std::sync::Arc;

pub(crate) struct Locks {
    volume: Volume,
    trees: Mutex<()>,
    commits: Mutex<CommitState>,
    pub turns: Arc<Turns>,
}

impl Locks {
    pub fn new(volume: Volume) -> Locks {
        Locks { volume, trees: Mutex::default(), commits: Mutex::default(), turns: Arc::default() }
    }

    /// Fails in a forked child, where a lock may be held for ever.
    pub fn check_here(&self) -> Result<(), StoreError> {
        if self.volume.is_here() { Ok(()) } else { Err(WriteError::Forked.into()) }
    }

    pub fn lock_trees(&self) -> Result<MutexGuard<'_, ()>, StoreError> {
        self.check_here().map(|()| self.trees.lock())
    }

    /// Takes the lock of commits. Fails if the volume was rewound since the MTR began.
    pub fn lock_commits(&self, mtr: &Mtr) -> Result<MutexGuard<'_, CommitState>, StoreError> {
        self.check_here()?;
        let mut state = self.commits.lock();
        mtr.check_timeline()?;
        state.follow(mtr.timeline());
        Ok(state)
    }

    /// The same for whichever state is the newest one.
    pub fn lock_newest(&self) -> MutexGuard<'_, CommitState> {
        let mut state = self.commits.lock();
        state.follow(self.volume.begin().timeline());
        state
    }

    /// Waits until no earlier transaction keeps these tables. Afterwards later ones are kept from them, as `kind` says.
    pub fn take_turn(&self, tables: TableScope, kind: TurnKind) -> Result<HeldTurn, StoreError> {
        self.check_here()?;
        let turn = self.turns.wait(tables.clone(), kind, self.volume.stall_max())?;
        // A commit that has not seen the turn ends before these locks are free.
        let state = self.commits.lock();
        if state.is_busy(|| tables) {
            self.wait_for_long_commit(state);
        }
        Ok(turn)
    }

    /// Releases the lock of commits, and waits until that of the trees is free.
    pub fn wait_for_long_commit(&self, state: MutexGuard<'_, CommitState>) {
        drop(state);
        drop(self.trees.lock());
    }
}
