//! The queue of one slot's blocking calls, and the threads that run them.
//!
//! A queue runs one task at a time, in order. Its threads belong to a pool, which the volumes of the process share if the slot
//! has the same number and its AZ is on the same file system. So an idle volume needs no threads of its own.
//!
//! A pool always has one thread, and starts another whenever a queue would have to wait. If the process may have no more
//! threads, the queues take turns. A task that hangs then holds up one slot of each volume on that file system, and no more.

use crate::base::locks::{Condvar, Mutex, MutexGuard};
use crate::base::lsn::Slot;
use crate::engine::disk::limits::{ProcessLimits, RESOURCE_TIMEOUT, start_thread};
use crate::engine::disk::owning_process::OwningProcess;
use crate::engine::disk::process_wide::ProcessWide;
use crate::health::{Limit, panics};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::thread::ThreadId;
use std::time::Duration;

/// The maximum number of tasks that wait in one slot's queue. Further tasks are refused, because such a backlog means
/// that the slot hangs.
const TASKS_MAX: usize = 16;
/// A thread ends after this time without work, unless it is the last one of its pool.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
const STACK: usize = 256 << 10;

pub(super) type QueuedTask = Box<dyn FnOnce() + Send>;

/// The process's thread pools, keyed by the file system's device number and the slot.
static POOLS: ProcessWide<(u64, Slot), PoolHandle> = ProcessWide::new();

/// One slot's queue of tasks. Dropping the queue does not wait for its tasks, which still run.
pub(super) struct TaskQueue {
    handle: Arc<PoolHandle>,
    number: u64,
    limits: Arc<ProcessLimits>,
}

/// A handle on a pool. Dropping it ends the pool's threads, once they have run all tasks.
struct PoolHandle(Arc<SlotPool>);

struct SlotPool {
    slot: Slot,
    owning_process: OwningProcess,
    state: Mutex<SlotPoolState>,
    /// Wakes idle threads. This is not a crossbeam channel, because that would yield before sleeping, and each yield
    /// costs milliseconds when another process is busy.
    has_work: Condvar,
}

#[derive(Default)]
struct SlotPoolState {
    /// The queues that have a waiting or a running task, by their numbers.
    queues: BTreeMap<u64, TaskQueueState>,
    /// The numbers of the task queues that wait for a thread, in order.
    ready: VecDeque<u64>,
    last_number: u64,
    threads: usize,
    /// The threads that are running a task.
    busy: usize,
    is_closed: bool,
}

#[derive(Default)]
struct TaskQueueState {
    tasks: VecDeque<QueuedTask>,
    running_in: Option<ThreadId>,
    /// Set if the queue had to wait because no thread could be started.
    short_of_threads: Option<Arc<ProcessLimits>>,
}

impl TaskQueue {
    /// Creates a slot's queue. Without a `file_system`, the queue gets a pool of its own.
    pub fn new(slot: Slot, file_system: Option<u64>, limits: Arc<ProcessLimits>) -> io::Result<TaskQueue> {
        let handle = POOLS.get_or_make(file_system.map(|number| (number, slot)), || PoolHandle::start(slot))?;
        let mut state = handle.0.state.lock();
        state.last_number += 1;
        let number = state.last_number;
        drop(state);
        Ok(TaskQueue { handle, number, limits })
    }

    /// Adds a task. False if the queue is full.
    pub fn push(&self, task: QueuedTask) -> bool {
        let pool = &self.handle.0;
        let mut state = pool.state.lock();
        if !state.queues.contains_key(&self.number) {
            state.ready.push_back(self.number);
        }
        let queue = state.queues.entry(self.number).or_default();
        if queue.tasks.len() >= TASKS_MAX {
            return false;
        }
        queue.tasks.push_back(task);
        let needs_thread = queue.running_in.is_none();
        if state.ready.len() + state.busy > state.threads {
            if pool.add_thread(Duration::ZERO).is_ok() {
                state.threads += 1;
            } else if needs_thread {
                drop(state);
                self.report_shortage();
                return true;
            }
        }
        drop(state);
        if needs_thread {
            pool.has_work.notify_one();
        }
        true
    }

    /// Reports that the process has reached its thread limit. The report stays until this queue's next task begins.
    fn report_shortage(&self) {
        self.limits.met(Limit::Threads);
        let pool = &self.handle.0;
        let mut state = pool.state.lock();
        let waiting = state.queues.get_mut(&self.number).filter(|queue| queue.running_in.is_none());
        let is_waiting = waiting.is_some();
        if let Some(queue) = waiting {
            queue.short_of_threads = Some(self.limits.clone());
        }
        drop(state);
        if !is_waiting {
            self.limits.over(Limit::Threads);
        }
        pool.has_work.notify_one();
    }

    /// Whether the calling thread is running one of this queue's tasks.
    pub fn is_own(&self) -> bool {
        let state = self.handle.0.state.lock();
        state.queues.get(&self.number).is_some_and(|queue| queue.running_in == Some(std::thread::current().id()))
    }

    /// Whether no task is waiting or running.
    pub fn is_empty(&self) -> bool {
        !self.handle.0.state.lock().queues.contains_key(&self.number)
    }
}

impl PoolHandle {
    fn start(slot: Slot) -> io::Result<PoolHandle> {
        let pool = Arc::new(SlotPool {
            slot,
            owning_process: OwningProcess::new(),
            state: Mutex::new(SlotPoolState { threads: 1, ..SlotPoolState::default() }),
            has_work: Condvar::new(),
        });
        pool.add_thread(RESOURCE_TIMEOUT)?;
        Ok(PoolHandle(pool))
    }
}

impl Drop for PoolHandle {
    fn drop(&mut self) {
        // Skip this in a forked child, where the lock may be held forever because a thread of the parent process held
        // it at the fork.
        if self.0.owning_process.is_here() {
            self.0.state.lock().is_closed = true;
            self.0.has_work.notify_all();
        }
    }
}

impl SlotPool {
    fn add_thread(self: &Arc<SlotPool>, timeout: Duration) -> io::Result<()> {
        let pool = self.clone();
        start_thread(&format!("quorate-{}", self.slot), STACK, timeout, move || pool.serve())?;
        Ok(())
    }

    fn serve(&self) {
        let mut state = self.state.lock();
        loop {
            if let Some(number) = state.ready.pop_front() {
                self.run_next(&mut state, number);
            } else if state.is_closed {
                break;
            } else if state.threads == 1 {
                self.has_work.wait(&mut state);
            } else {
                let is_idle = self.has_work.wait_for(&mut state, IDLE_TIMEOUT).timed_out() && state.ready.is_empty();
                // End this idle thread only if the pool keeps another idle one, because the busy threads may hang.
                if is_idle && state.threads > state.busy + 1 {
                    break;
                }
                if is_idle {
                    self.has_work.wait(&mut state);
                }
            }
        }
        state.threads -= 1;
    }

    fn run_next(&self, state: &mut MutexGuard<'_, SlotPoolState>, number: u64) {
        state.busy += 1;
        let queue = state.queues.entry(number).or_default();
        queue.running_in = Some(std::thread::current().id());
        let task = queue.tasks.pop_front();
        let short_of_threads = queue.short_of_threads.take();
        MutexGuard::unlocked(state, || {
            if let Some(limits) = short_of_threads {
                limits.over(Limit::Threads);
            }
            // Catch a panic and report it as a condition, so that this thread goes on serving the other volumes.
            if let Some(task) = task {
                let _ = panics::caught(task);
            }
        });
        state.busy -= 1;
        let queue = state.queues.entry(number).or_default();
        queue.running_in = None;
        if queue.tasks.is_empty() {
            state.queues.remove(&number);
        } else {
            state.ready.push_back(number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::channel;

    const LONG: Duration = Duration::from_secs(120);

    /// No file system has such a number.
    fn queue(file_system: u64) -> TaskQueue {
        TaskQueue::new(Slot(0), Some(u64::MAX - file_system), Arc::default()).unwrap()
    }

    #[test]
    fn idle_queues_share_a_thread_and_one_that_hangs_holds_up_no_other() {
        let [hung, other] = [queue(1), queue(1)];
        let threads = || hung.handle.0.state.lock().threads;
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
        let pool = Arc::downgrade(&queue.handle.0);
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
