//! The queue of one slot's blocking calls, and the threads that run them.
//!
//! A queue runs one task at a time, in order. Its threads belong to a pool, which the volumes of the process share if the slot
//! has the same number and its AZ is on the same file system. So an idle volume needs no threads of its own.
//!
//! A pool always has one thread, and starts another whenever a queue would have to wait. If the process may have no more
//! threads, the queues take turns. A task that hangs then holds up one slot of each volume on that file system, and no more.

use crate::base::lsn::Slot;
use crate::engine::disk::limits::{ProcessLimits, RESOURCE_TIMEOUT};
use crate::engine::disk::owning_process::OwningProcess;
use crate::engine::disk::process_wide::ProcessWide;
use crate::engine::disk::thread_pool::{AdmittedJob, JobTag, ThreadPool};
use crate::health::Limit;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The maximum number of tasks that wait in one slot's queue. Further tasks are refused, because such a backlog means
/// that the slot hangs.
const TASKS_MAX: usize = 16;

/// The process's thread pools, keyed by the file system's device number and the slot.
static POOLS: ProcessWide<(u64, Slot), PoolHandle> = ProcessWide::new();

/// One slot's queue of tasks. Dropping the queue does not wait for its tasks, which still run.
pub(super) struct TaskQueue {
    handle: Arc<PoolHandle>,
    tag: Arc<QueueTag>,
}

/// A handle on a pool. Dropping it ends the pool's threads, once they have run all tasks.
struct PoolHandle {
    pool: Arc<ThreadPool<Arc<QueueTag>>>,
    owning_process: OwningProcess,
}

/// The tasks of one queue share this.
struct QueueTag {
    limits: Arc<ProcessLimits>,
    /// A task waits because no thread could be started. That is reported until the task begins.
    lacks_thread: AtomicBool,
}

impl QueueTag {
    fn has_thread(&self) {
        if self.lacks_thread.swap(false, Ordering::SeqCst) {
            self.limits.over(Limit::Threads);
        }
    }
}

impl JobTag for Arc<QueueTag> {
    const KEEPS_SPARE: bool = true;

    fn may_run_beside(&self, admitted: &[AdmittedJob<Self>]) -> bool {
        !admitted.iter().any(|other| Arc::ptr_eq(&other.tag, self))
    }
}

impl TaskQueue {
    /// Creates a slot's queue. Without a `file_system`, the queue gets a pool of its own.
    pub fn new(slot: Slot, file_system: Option<u64>, limits: Arc<ProcessLimits>) -> io::Result<TaskQueue> {
        let handle = POOLS.get_or_make(file_system.map(|number| (number, slot)), || {
            let pool = Arc::new(ThreadPool::new(format!("quorate-{slot}")));
            pool.add_thread(&mut pool.lock(), RESOURCE_TIMEOUT)?;
            Ok(PoolHandle { pool, owning_process: OwningProcess::new() })
        })?;
        Ok(TaskQueue { handle, tag: Arc::new(QueueTag { limits, lacks_thread: false.into() }) })
    }

    /// Adds a task. False if the queue is full.
    pub fn push(&self, task: impl FnOnce() + Send + 'static) -> bool {
        let pool = &self.handle.pool;
        let mut state = pool.lock();
        if state.waiting.values().filter(|(tag, _)| Arc::ptr_eq(tag, &self.tag)).count() >= TASKS_MAX {
            return false;
        }
        let tag = self.tag.clone();
        let job = move || {
            tag.has_thread();
            task();
        };
        let number = state.add(self.tag.clone(), Box::new(job));
        if pool.provide_threads(&mut state).is_err() && state.is_ready(number) {
            drop(state);
            self.tag.limits.met(Limit::Threads);
            self.tag.lacks_thread.store(true, Ordering::SeqCst);
            let has_begun = !pool.lock().is_ready(number);
            if has_begun {
                self.tag.has_thread();
            }
        }
        true
    }

    /// Whether the calling thread is running one of this queue's tasks.
    pub fn is_own(&self) -> bool {
        let here = Some(std::thread::current().id());
        self.handle.pool.lock().admitted.iter().any(|job| Arc::ptr_eq(&job.tag, &self.tag) && job.thread == here)
    }

    /// Whether no task is waiting or running.
    pub fn is_empty(&self) -> bool {
        self.tag.may_run_beside(&self.handle.pool.lock().admitted)
    }
}

impl Drop for PoolHandle {
    fn drop(&mut self) {
        // Skip this in a forked child, where the lock may be held forever because a thread of the parent process held
        // it at the fork.
        if self.owning_process.is_here() {
            self.pool.lock().close();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::channel;
    use std::time::Duration;

    const LONG: Duration = Duration::from_secs(120);

    /// No file system has such a number.
    fn queue(file_system: u64) -> TaskQueue {
        TaskQueue::new(Slot(0), Some(u64::MAX - file_system), Arc::default()).unwrap()
    }

    #[test]
    fn idle_queues_share_a_thread_and_one_that_hangs_holds_up_no_other() {
        let [hung, other] = [queue(1), queue(1)];
        let threads = || hung.handle.pool.lock().threads;
        assert!(Arc::ptr_eq(&hung.handle, &other.handle) && !Arc::ptr_eq(&hung.handle, &queue(2).handle));
        assert_eq!(threads(), 1);
        let (release, released) = channel::<()>();
        let (send, done) = channel();
        let report = |number: usize| {
            let send = send.clone();
            Box::new(move || send.send(number).unwrap())
        };
        let began = report(0);
        assert!(hung.push(Box::new(move || {
            began();
            released.recv().unwrap_err();
        })));
        assert_eq!(done.recv_timeout(LONG), Ok(0));
        assert!((1..=TASKS_MAX).all(|number| hung.push(report(number))) && !hung.push(report(98)));
        assert!(other.push(report(99)));
        assert_eq!(done.recv_timeout(LONG), Ok(99));
        assert_eq!(threads(), 2);
        drop(release);
        crate::waits::until(|| hung.is_empty());
        assert_eq!(Vec::from_iter(done.try_iter()), Vec::from_iter(1..=TASKS_MAX));
    }

    #[test]
    fn tasks_run_after_their_queue_is_dropped_and_then_the_thread_ends() {
        let queue = queue(3);
        let pool = Arc::downgrade(&queue.handle.pool);
        let (release, released) = channel::<()>();
        let (send, done) = channel();
        queue.push(Box::new(move || _ = released.recv()));
        queue.push(Box::new(move || send.send(()).unwrap()));
        drop(queue);
        drop(release);
        done.recv_timeout(LONG).unwrap();
        crate::waits::until(|| pool.strong_count() == 0);
    }
}
