//! Waits with a timeout for another thread's work to end. A join has no timeout, and the thread may hang with its disk.

use crate::base::clock;
use crate::base::locks::{Condvar, Mutex};
use std::sync::Arc;
use std::thread::ThreadId;
use std::time::{Duration, Instant};

/// How long a close waits until other threads have closed their files.
pub const FILES_CLOSED_MAX: Duration = Duration::from_secs(1);

#[derive(Default)]
struct WorkState {
    status: Mutex<WorkStatus>,
    changed: Condvar,
}

#[derive(Default)]
struct WorkStatus {
    /// The threads whose work is being waited for, as far as it has begun.
    threads: Vec<ThreadId>,
    has_ended: bool,
}

/// The guard that the working thread holds. Dropping it signals that the work has ended, or will never begin.
pub struct WorkGuard(Arc<WorkState>);

/// A handle for waiting, with a timeout, until another thread has finished its work.
#[derive(Clone)]
pub struct WorkEnd(Arc<WorkState>);

impl WorkGuard {
    /// Runs `work`, and drops everything that it owns before signaling its end.
    pub fn run(self, work: impl FnOnce()) {
        Arc::new(self).run_shared(work)
    }

    /// Like `run`, for one of several threads. The work has ended when all of them have.
    pub fn run_shared(self: Arc<Self>, work: impl FnOnce()) {
        self.0.status.lock().threads.push(std::thread::current().id());
        work();
    }
}

impl Drop for WorkGuard {
    fn drop(&mut self) {
        self.0.status.lock().has_ended = true;
        self.0.changed.notify_all();
    }
}

impl WorkEnd {
    pub fn new() -> (WorkGuard, WorkEnd) {
        let state = Arc::<WorkState>::default();
        (WorkGuard(state.clone()), WorkEnd(state))
    }

    /// Waits until the other thread's work has ended, or until `deadline`, and returns whether it has ended. Returns at
    /// once if called by the working thread itself.
    pub fn wait(&self, deadline: Instant) -> bool {
        let own = std::thread::current().id();
        let mut status = self.0.status.lock();
        let timeout = deadline.saturating_duration_since(clock::now());
        self.0.changed.wait_while_for(
            &mut status,
            |status| !status.has_ended && !status.threads.contains(&own),
            timeout,
        );
        status.has_ended
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_ends_with_the_work_or_at_its_deadline() {
        let late = Instant::now() + Duration::from_secs(120);
        let ((guard, end), owned) = (WorkEnd::new(), Arc::new(()));
        assert!(!end.wait(Instant::now()));
        let (own_end, held) = (end.clone(), owned.clone());
        let thread = std::thread::spawn(move || {
            guard.run(move || assert!(!own_end.wait(late) && Arc::strong_count(&held) == 2));
        });
        assert!(end.wait(late) && Arc::strong_count(&owned) == 1 && Instant::now() < late);
        thread.join().unwrap();
    }
}
