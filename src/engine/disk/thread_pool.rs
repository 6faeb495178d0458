//! The library's one kind of thread pool. Slots, other calls on a disk, and async tasks each have their own pools.
//!
//! Each job has a tag. The tags decide which jobs may run side by side, and the others wait in the order of their arrival.
//! A job that is *admitted* gets an idle thread or a new one. So a job that hangs holds up only those that its tag
//! excludes. Only if the process may have no more threads does an admitted job wait for a busy one.

use crate::base::locks::{Mutex, MutexGuard};
use crate::engine::disk::limits::start_thread;
use crate::health::panics;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::thread::{self, Thread, ThreadId};
use std::time::Duration;

pub(crate) type PoolJob = Box<dyn FnOnce() + Send>;

/// The tag of a job, by which a pool schedules it. The constants apply to the pool's threads.
pub(crate) trait JobTag: Sized + Send + 'static {
    const STACK: usize = 256 << 10;
    /// A thread ends after this time without a job.
    const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
    /// One idle thread stays, because the busy ones may hang when no other can be started.
    const KEEPS_SPARE: bool = false;

    fn may_run_beside(&self, admitted: &[AdmittedJob<Self>]) -> bool;
}

pub(crate) struct AdmittedJob<T> {
    pub number: u64,
    pub tag: T,
    /// None until the job has begun.
    pub thread: Option<ThreadId>,
}

pub(crate) struct ThreadPool<T> {
    thread_name: String,
    state: Mutex<PoolState<T>>,
}

pub(crate) struct PoolState<T> {
    pub admitted: Vec<AdmittedJob<T>>,
    pub waiting: BTreeMap<u64, (T, PoolJob)>,
    /// The admitted jobs that have not begun.
    ready: VecDeque<(u64, PoolJob)>,
    last_number: u64,
    pub threads: usize,
    /// The parked threads. The one that was used last is used first, so that the others end. They do not wait on a
    /// crossbeam channel, which yields before it sleeps: each yield costs milliseconds when another process is busy.
    idle: Vec<Thread>,
    is_closed: bool,
}

impl<T: JobTag> PoolState<T> {
    /// Adds a job, and returns its number. Call [`ThreadPool::provide_threads`] next.
    pub fn add(&mut self, tag: T, job: PoolJob) -> u64 {
        self.last_number += 1;
        if tag.may_run_beside(&self.admitted) {
            self.admit(self.last_number, tag, job);
        } else {
            self.waiting.insert(self.last_number, (tag, job));
        }
        self.last_number
    }

    fn admit(&mut self, number: u64, tag: T, job: PoolJob) {
        self.admitted.push(AdmittedJob { number, tag, thread: None });
        self.ready.push_back((number, job));
    }

    /// Admits the first waiting job that may run now, and returns its number.
    pub fn admit_next(&mut self) -> Option<u64> {
        let (&number, _) = self.waiting.iter().find(|(_, (tag, _))| tag.may_run_beside(&self.admitted))?;
        let (tag, job) = self.waiting.remove(&number)?;
        self.admit(number, tag, job);
        Some(number)
    }

    /// Whether the job is admitted and has not begun.
    pub fn is_ready(&self, number: u64) -> bool {
        self.ready.iter().any(|ready| ready.0 == number)
    }

    fn take_ready(&mut self, number: u64) -> Option<PoolJob> {
        let at = self.ready.iter().position(|ready| ready.0 == number)?;
        Some(self.ready.remove(at)?.1)
    }

    /// Takes a job back, unless it has begun.
    pub fn withdraw(&mut self, number: u64) -> Option<PoolJob> {
        let Some(job) = self.take_ready(number) else { return Some(self.waiting.remove(&number)?.1) };
        self.admitted.retain(|other| other.number != number);
        self.admit_next();
        Some(job)
    }

    /// Runs an admitted job without the lock. Returns the job that is admitted in its place.
    fn run(state: &mut MutexGuard<'_, Self>, number: u64, job: PoolJob) -> Option<u64> {
        if let Some(own) = state.admitted.iter_mut().find(|own| own.number == number) {
            own.thread = Some(thread::current().id());
        }
        // A panic is reported as a condition, and the thread goes on serving the other volumes.
        MutexGuard::unlocked(state, || drop(panics::caught(job)));
        state.admitted.retain(|other| other.number != number);
        state.admit_next()
    }

    /// Runs a job in the calling thread if it is ready, and then those that have waited for it.
    pub fn run_here(state: &mut MutexGuard<'_, Self>, number: u64) {
        state.threads += 1;
        let mut next = Some(number);
        while let Some(number) = next {
            next = state.take_ready(number).and_then(|job| Self::run(state, number, job));
        }
        state.threads -= 1;
    }

    /// Lets the threads end as soon as all jobs have run.
    pub fn close(&mut self) {
        self.is_closed = true;
        self.idle.iter().for_each(Thread::unpark);
    }
}

impl<T: JobTag> ThreadPool<T> {
    /// A pool without threads.
    pub fn new(thread_name: impl Into<String>) -> ThreadPool<T> {
        let (admitted, waiting, ready, idle) = Default::default();
        let state = PoolState { admitted, waiting, ready, last_number: 0, threads: 0, idle, is_closed: false };
        ThreadPool { thread_name: thread_name.into(), state: Mutex::new(state) }
    }

    pub fn lock(&self) -> MutexGuard<'_, PoolState<T>> {
        self.state.lock()
    }

    /// Wakes or starts a thread for each admitted job. If none can be started, the job stays ready for one that ends
    /// its own.
    pub fn provide_threads(self: &Arc<Self>, state: &mut MutexGuard<'_, PoolState<T>>) -> io::Result<()> {
        while state.admitted.len() + state.idle.len() > state.threads {
            match state.idle.pop() {
                Some(idle) => MutexGuard::unlocked(state, || idle.unpark()),
                None => self.add_thread(state, Duration::ZERO)?,
            }
        }
        Ok(())
    }

    /// If the process may have no more threads, this tries for at most `timeout`.
    pub fn add_thread(self: &Arc<Self>, state: &mut PoolState<T>, timeout: Duration) -> io::Result<()> {
        let pool = self.clone();
        start_thread(&self.thread_name, T::STACK, timeout, move || pool.serve())?;
        state.threads += 1;
        Ok(())
    }

    fn serve(&self) {
        let own = thread::current();
        let mut state = self.lock();
        let mut has_timed_out = false;
        loop {
            let is_spare = T::KEEPS_SPARE && state.idle.is_empty();
            if let Some((number, job)) = state.ready.pop_front() {
                PoolState::run(&mut state, number, job);
                has_timed_out = false;
            } else if state.is_closed || has_timed_out && !is_spare {
                state.threads -= 1;
                return;
            } else {
                state.idle.push(own.clone());
                MutexGuard::unlocked(&mut state, || {
                    if is_spare { thread::park() } else { thread::park_timeout(T::IDLE_TIMEOUT) }
                });
                // A thread that is woken for a job has been taken from the list.
                has_timed_out = state.idle.extract_if(.., |idle| idle.id() == own.id()).next().is_some();
            }
        }
    }
}
