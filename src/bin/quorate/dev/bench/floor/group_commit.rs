//! A minimal group commit over the floor's log: the counterpart of concurrent commits to a volume. `benches/peers` includes
//! this file.

use super::log::FloorLog;
use parking_lot::{Condvar, Mutex};
use std::borrow::BorrowMut;
use std::io;

/// The progress in bytes of payload.
#[derive(Default)]
struct PayloadProgress {
    submitted: u64,
    durable: u64,
    has_leader: bool,
    failed: bool,
}

/// Lets several threads share an empty [`FloorLog`], which it owns or borrows.
pub struct GroupCommit<L> {
    progress: Mutex<PayloadProgress>,
    changed: Condvar,
    /// The leader holds it while it writes.
    pub log: Mutex<L>,
}

impl<L: BorrowMut<FloorLog>> GroupCommit<L> {
    pub fn new(log: L) -> GroupCommit<L> {
        GroupCommit { progress: Mutex::default(), changed: Condvar::new(), log: Mutex::new(log) }
    }

    /// Submits payload, and returns its end.
    pub fn submit(&self, bytes: u64) -> u64 {
        let mut progress = self.progress.lock();
        progress.submitted += bytes;
        progress.submitted
    }

    /// Waits until four files have the payload up to `end`. If no other thread writes, this one becomes the leader and
    /// writes for all. Otherwise it sleeps until it is woken.
    pub fn wait(&self, end: u64) -> io::Result<()> {
        let mut progress = self.progress.lock();
        loop {
            if progress.failed {
                return Err(io::Error::other("another thread of the benchmark failed"));
            }
            if progress.durable >= end {
                return Ok(());
            }
            if progress.has_leader {
                self.changed.wait(&mut progress);
                continue;
            }
            progress.has_leader = true;
            let durable = progress.durable;
            drop(progress);
            let result = self.lead(durable, end);
            progress = self.progress.lock();
            progress.has_leader = false;
            progress.failed |= result.is_err();
            self.changed.notify_all();
            result?;
        }
    }

    /// Writes for all threads until the payload up to `end` is durable.
    fn lead(&self, mut known_durable: u64, end: u64) -> io::Result<()> {
        let mut log = self.log.lock();
        while known_durable < end {
            let submitted = self.progress.lock().submitted;
            let durable = L::borrow_mut(&mut log).advance(submitted)?;
            if durable > known_durable {
                known_durable = durable;
                self.progress.lock().durable = durable;
                self.changed.notify_all();
            }
        }
        Ok(())
    }
}
