//! The locks that order the changes to a store, and the state that they guard.
//!
//! The *tree lock* is held by everything that changes pages in place: direct commits, merge steps and freeing. The
//! *commit lock* puts all commits in one order, and is taken second. A commit that goes to a journal takes only the
//! commit lock, so it never waits for a leaf. A long direct commit releases the commit lock while it changes the trees.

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

pub(crate) struct StoreLocks {
    volume: Volume,
    trees: Mutex<()>,
    commits: Mutex<CommitState>,
    pub turns: Arc<Turns>,
}

impl StoreLocks {
    pub fn new(volume: Volume) -> StoreLocks {
        StoreLocks { volume, trees: Mutex::default(), commits: Mutex::default(), turns: Arc::default() }
    }

    /// Fails in a forked child, where a lock may be held forever.
    pub fn check_here(&self) -> Result<(), StoreError> {
        if self.volume.is_here() { Ok(()) } else { Err(WriteError::Forked.into()) }
    }

    pub fn lock_trees(&self) -> Result<MutexGuard<'_, ()>, StoreError> {
        self.check_here()?;
        Ok(self.trees.lock())
    }

    /// Takes the commit lock. Fails if the volume was rewound since the MTR began.
    pub fn lock_commits(&self, mtr: &Mtr) -> Result<MutexGuard<'_, CommitState>, StoreError> {
        self.check_here()?;
        let mut state = self.commits.lock();
        mtr.check_timeline()?;
        state.follow(mtr.timeline());
        Ok(state)
    }

    /// Takes the commit lock for the newest state, even after a rewind.
    pub fn lock_newest(&self) -> MutexGuard<'_, CommitState> {
        let mut state = self.commits.lock();
        state.follow(self.volume.begin().timeline());
        state
    }

    /// Joins the queue of table reservations, and waits until no earlier transaction has these tables reserved. `kind`
    /// determines which later transactions must then wait for the caller.
    pub fn take_turn(&self, tables: TableScope, kind: TurnKind) -> Result<HeldTurn, StoreError> {
        self.check_here()?;
        let turn = self.turns.wait(tables.clone(), kind, self.volume.stall_max())?;
        // Wait for commits that started before the tables were reserved. Such a commit holds the commit lock. A long
        // commit may hold only the tree lock.
        let state = self.commits.lock();
        if state.is_busy(|| tables) {
            self.wait_for_long_commit(state);
        }
        Ok(turn)
    }

    /// Releases the commit lock, and waits until the tree lock is free.
    pub fn wait_for_long_commit(&self, state: MutexGuard<'_, CommitState>) {
        drop(state);
        drop(self.trees.lock());
    }
}
