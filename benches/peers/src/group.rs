//! The bench's own group commit, for engines without one. One thread becomes the leader and commits everything that the
//! threads have queued as one durable batch. The other threads sleep until the leader wakes them, as in any group
//! commit.

use crate::peer::Peer;
use anyhow::{Result, bail};
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// The queue of commits that the threads of one workload share.
pub struct Group<'a> {
    peer: &'a dyn Peer,
    state: Mutex<State<'a>>,
    bell: Condvar,
    gathers: bool,
}

#[derive(Default)]
struct State<'a> {
    queue: Vec<(u64, &'a [u8])>,
    queued: u64,
    durable: u64,
    leading: bool,
    failed: bool,
    /// The number of threads that waited when the last batch ended, and the time that the batch took.
    writers: usize,
    took: Duration,
}

impl<'a> Group<'a> {
    /// Makes an empty queue in front of `peer`.
    pub fn new(peer: &'a dyn Peer) -> Group<'a> {
        Group { peer, state: Mutex::default(), bell: Condvar::new(), gathers: false }
    }

    /// The same, but a leader first waits for the threads of the last batch, for at most half as long as that batch
    /// took. quorate has such a wait too. Without it the threads form two groups that take turns.
    pub fn gathering(peer: &'a dyn Peer) -> Group<'a> {
        Group { gathers: true, ..Group::new(peer) }
    }

    /// Writes one value, and returns when it is durable.
    pub fn commit(&self, key: u64, value: &'a [u8]) -> Result<()> {
        let mut state = self.state.lock();
        state.queue.push((key, value));
        state.queued += 1;
        let mine = state.queued;
        loop {
            if state.failed {
                bail!("another thread's commit failed");
            }
            if state.durable >= mine {
                return Ok(());
            }
            if state.leading {
                self.bell.wait(&mut state);
                continue;
            }
            state.leading = true;
            let until = Instant::now() + state.took / 2;
            while self.gathers && state.queue.len() < state.writers && Instant::now() < until {
                MutexGuard::unlocked(&mut state, std::thread::yield_now);
            }
            let (batch, upto) = (std::mem::take(&mut state.queue), state.queued);
            drop(state);
            let begun = Instant::now();
            let written = self.peer.commit_batch(&batch);
            state = self.state.lock();
            state.took = begun.elapsed();
            state.writers = batch.len() + state.queue.len();
            state.leading = false;
            state.failed |= written.is_err();
            if written.is_ok() {
                state.durable = upto;
            }
            self.bell.notify_all();
            written?;
        }
    }
}
