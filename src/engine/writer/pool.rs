//! A thread pool for blocking work, which an async task must not do itself.

use crate::engine::disk::owning_process::OwningProcess;
use crate::engine::disk::thread_pool::{AdmittedJob, JobTag, PoolJob, ThreadPool};
use std::io;
use std::sync::Arc;

/// The most threads that a pool has for abandoned jobs, beside its own.
const ABANDONED_MAX: usize = 1024;

/// Runs jobs in the order of their arrival. It has threads only while it has work.
///
/// A job that is abandoned while it runs keeps its thread, but gives up its place among those that may run at a time.
pub(crate) struct BlockingPool {
    pool: Arc<ThreadPool<BlockingTag>>,
    running_max: usize,
    owning_process: OwningProcess,
}

struct BlockingTag {
    running_max: usize,
    is_abandoned: bool,
}

impl JobTag for BlockingTag {
    /// The standard library's default, because jobs may run the user's code.
    const STACK: usize = 2 << 20;

    fn may_run_beside(&self, admitted: &[AdmittedJob<Self>]) -> bool {
        admitted.len() < self.running_max + abandoned(admitted).min(ABANDONED_MAX)
    }
}

fn abandoned(admitted: &[AdmittedJob<BlockingTag>]) -> usize {
    admitted.iter().filter(|job| job.tag.is_abandoned).count()
}

impl BlockingPool {
    pub fn new(name: &'static str, running_max: usize) -> Arc<BlockingPool> {
        let pool = Arc::new(ThreadPool::new(name));
        Arc::new(BlockingPool { pool, running_max, owning_process: OwningProcess::new() })
    }

    /// False in a forked child process, which has none of the pool's threads and must not use the pool.
    pub fn is_here(&self) -> bool {
        self.owning_process.is_here()
    }

    /// Queues a job, and returns its number. Fails if only abandoned jobs have threads, and no other can be started.
    pub fn submit(&self, job: PoolJob) -> io::Result<u64> {
        let mut state = self.pool.lock();
        let count = abandoned(&state.admitted);
        if count >= self.running_max + ABANDONED_MAX {
            return Err(io::Error::other(format!("{count} closures of dropped futures still run")));
        }
        let number = state.add(BlockingTag { running_max: self.running_max, is_abandoned: false }, job);
        match self.pool.provide_threads(&mut state) {
            Err(e) if state.threads == abandoned(&state.admitted) => {
                let job = state.withdraw(number);
                // Dropping the job may run the user's code.
                drop((state, job));
                Err(e)
            }
            // Without a new thread, one of the existing ones will run the job.
            _ => Ok(number),
        }
    }

    /// Gives up the job with this number. Returns it unless it has begun.
    pub fn abandon(&self, number: u64) -> Option<PoolJob> {
        let mut state = self.pool.lock();
        let job = state.withdraw(number);
        if let Some(running) = state.admitted.iter_mut().find(|job| job.number == number) {
            running.tag.is_abandoned = true;
            state.admit_next();
        }
        // Without a new thread, the queued jobs wait for one that ends its job.
        drop(self.pool.provide_threads(&mut state));
        job
    }

    /// Whether a job has not begun yet.
    pub fn has_queue(&self) -> bool {
        let state = self.pool.lock();
        !state.waiting.is_empty() || state.admitted.iter().any(|job| job.thread.is_none())
    }
}
