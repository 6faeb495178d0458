//! A thread pool for blocking work, which an async task must not do itself.

use crate::base::locks::{Condvar, Mutex};
use crate::engine::disk::limits::start_thread;
use crate::engine::disk::owning_process::OwningProcess;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// A thread ends after this time without work.
const IDLE_MAX: Duration = Duration::from_secs(2);
/// The stack size of a pool thread. It equals the standard library's default, because jobs may run the user's code.
const STACK: usize = 2 << 20;

/// Work for a [`BlockingPool`]. It must not panic.
pub(crate) type PoolJob = Box<dyn FnOnce() + Send>;

/// Runs jobs in the order of their arrival. It has threads only while it has work.
pub(crate) struct BlockingPool {
    name: &'static str,
    threads_max: usize,
    owning_process: OwningProcess,
    state: Mutex<BlockingPoolState>,
    arrived: Condvar,
}

#[derive(Default)]
struct BlockingPoolState {
    /// The queued work that no thread of the pool has started, by sequence number.
    queue: BTreeMap<u64, PoolJob>,
    next: u64,
    threads: usize,
    /// The number of the pool's threads that are busy.
    busy: usize,
}

impl BlockingPool {
    pub fn new(name: &'static str, threads_max: usize) -> Arc<BlockingPool> {
        Arc::new(BlockingPool {
            name,
            threads_max,
            owning_process: OwningProcess::new(),
            state: Mutex::default(),
            arrived: Condvar::new(),
        })
    }

    /// False in a forked child process, which has none of the pool's threads and must not use the pool.
    pub fn is_here(&self) -> bool {
        self.owning_process.is_here()
    }

    /// Queues a job, and returns its number. Fails if the pool has no thread and can start none.
    pub fn submit(self: &Arc<BlockingPool>, job: PoolJob) -> io::Result<u64> {
        let mut state = self.state.lock();
        let is_short = state.queue.len() + state.busy >= state.threads;
        if is_short && state.threads < self.threads_max {
            let pool = self.clone();
            match start_thread(self.name, STACK, Duration::ZERO, move || pool.serve()) {
                Ok(_) => state.threads += 1,
                Err(none) if state.threads == 0 => return Err(none.into()),
                // The pool could not start a new thread, but one of its existing threads will run the queued work.
                Err(_) => (),
            }
        }
        let number = state.next;
        state.next += 1;
        state.queue.insert(number, job);
        self.arrived.notify_one();
        Ok(number)
    }

    /// Removes the work with this number from the pool's queue, unless a thread has started it.
    pub fn withdraw(&self, number: u64) -> Option<PoolJob> {
        self.state.lock().queue.remove(&number)
    }

    /// Whether a job waits for a thread.
    pub fn has_queue(&self) -> bool {
        !self.state.lock().queue.is_empty()
    }

    fn serve(&self) {
        let mut state = self.state.lock();
        loop {
            if let Some((_, job)) = state.queue.pop_first() {
                state.busy += 1;
                crate::base::locks::MutexGuard::unlocked(&mut state, job);
                state.busy -= 1;
            } else if self.arrived.wait_for(&mut state, IDLE_MAX).timed_out() && state.queue.is_empty() {
                state.threads -= 1;
                return;
            }
        }
    }
}
