//! A thread pool for blocking work, which an async task must not do itself.

use crate::base::locks::{Condvar, Mutex};
use crate::engine::disk::limits::start_thread;
use crate::engine::disk::owning_process::OwningProcess;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// A thread ends after this time without work.
const IDLE_MAX: Duration = Duration::from_secs(2);
/// The stack size of a pool thread. It equals the standard library's default, because jobs may run the user's code.
const STACK: usize = 2 << 20;

/// The most threads that a pool has for abandoned jobs, beside its own.
const ABANDONED_MAX: usize = 1024;

/// Work for a [`BlockingPool`]. It must not panic.
pub(crate) type PoolJob = Box<dyn FnOnce() + Send>;

/// Runs jobs in the order of their arrival. It has threads only while it has work.
///
/// A job that is abandoned while it runs keeps its thread, but gives up its place among those that may run at a time.
pub(crate) struct BlockingPool {
    name: &'static str,
    running_max: usize,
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
    /// The jobs that have begun, and are not abandoned.
    running: BTreeSet<u64>,
    abandoned: usize,
}

impl BlockingPool {
    pub fn new(name: &'static str, running_max: usize) -> Arc<BlockingPool> {
        Arc::new(BlockingPool {
            name,
            running_max,
            owning_process: OwningProcess::new(),
            state: Mutex::default(),
            arrived: Condvar::new(),
        })
    }

    /// False in a forked child process, which has none of the pool's threads and must not use the pool.
    pub fn is_here(&self) -> bool {
        self.owning_process.is_here()
    }

    /// Queues a job, and returns its number. Fails if only abandoned jobs have threads, and no other can be started.
    pub fn submit(self: &Arc<BlockingPool>, job: PoolJob) -> io::Result<u64> {
        let mut state = self.state.lock();
        let wanted = state.running.len() + state.queue.len() + 1;
        // Without a new thread, one of the existing ones will run the job.
        if let Err(e) = self.grow(&mut state, wanted)
            && state.threads == state.abandoned
        {
            return Err(e);
        }
        let number = state.next;
        state.next += 1;
        state.queue.insert(number, job);
        self.arrived.notify_one();
        Ok(number)
    }

    /// Gives up the job with this number. Returns it unless it has begun.
    pub fn abandon(self: &Arc<BlockingPool>, number: u64) -> Option<PoolJob> {
        let mut state = self.state.lock();
        if state.running.remove(&number) {
            state.abandoned += 1;
            let wanted = state.running.len() + state.queue.len();
            // Without a new thread, the queued jobs wait for one that ends its job.
            drop(self.grow(&mut state, wanted));
            self.arrived.notify_one();
        }
        state.queue.remove(&number)
    }

    /// Starts a thread if there are too few for `wanted` jobs that are not abandoned.
    fn grow(self: &Arc<BlockingPool>, state: &mut BlockingPoolState, wanted: usize) -> io::Result<()> {
        if state.threads - state.abandoned >= wanted.min(self.running_max) {
            return Ok(());
        }
        if state.threads >= self.running_max + ABANDONED_MAX {
            return Err(io::Error::other(format!("{} closures of dropped futures still run", state.abandoned)));
        }
        let pool = self.clone();
        start_thread(self.name, STACK, Duration::ZERO, move || pool.serve())?;
        state.threads += 1;
        Ok(())
    }

    /// Whether a job waits for a thread.
    pub fn has_queue(&self) -> bool {
        !self.state.lock().queue.is_empty()
    }

    fn serve(&self) {
        let mut state = self.state.lock();
        let mut is_idle = false;
        loop {
            if state.running.len() < self.running_max
                && let Some((number, job)) = state.queue.pop_first()
            {
                state.running.insert(number);
                crate::base::locks::MutexGuard::unlocked(&mut state, job);
                if !state.running.remove(&number) {
                    state.abandoned -= 1;
                }
                is_idle = false;
            } else if is_idle {
                state.threads -= 1;
                return;
            } else {
                is_idle = self.arrived.wait_for(&mut state, IDLE_MAX).timed_out();
            }
        }
    }
}
