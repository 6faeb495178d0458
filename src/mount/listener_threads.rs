//! Lets only two of the mount's threads wait for the kernel. The others stay parked until both are busy.
//!
//! The kernel gives a request to the thread that has waited longest. So with all threads waiting, each request would meet
//! a stack, a buffer and a heap that have left the processor's cache.

use crate::base::locks::Mutex;
use std::cell::OnceCell;
use std::sync::Arc;
use std::thread::Thread;

/// The number of threads that wait for the kernel: one for the next request, and one in case that request takes long.
const LISTENERS: usize = 2;

thread_local! {
    /// Set when the thread takes its first request. A thread serves one mount.
    static ENDS: OnceCell<EndsWithThread> = const { OnceCell::new() };
}

/// Threads end when the kernel tells them that the mount is gone. Parked threads are woken then, so that they learn it
/// too.
struct EndsWithThread(Arc<Listeners>);

impl Drop for EndsWithThread {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.has_ended = true;
        for thread in state.parked.drain(..) {
            thread.unpark();
        }
    }
}

/// The threads of one mount.
#[derive(Default)]
pub(super) struct Listeners {
    state: Mutex<ListenerState>,
}

#[derive(Default)]
struct ListenerState {
    /// Threads that wait for the kernel, or are about to. One counts from its first answer on.
    listening: usize,
    /// The parked threads. The one that worked most recently is last, and is woken first.
    parked: Vec<Thread>,
    has_ended: bool,
}

impl Listeners {
    /// Runs the work of a request. Another thread listens meanwhile, unless all have work. Returns whether the caller is to
    /// [park](Listeners::park) after its answer.
    pub fn work<R>(self: &Arc<Listeners>, work: impl FnOnce() -> R) -> (R, bool) {
        self.stop_listening();
        let result = work();
        // Count this thread before it answers, because the next request may come before the thread runs again.
        let mut state = self.state.lock();
        let should_park = state.listening >= LISTENERS && !state.has_ended;
        if should_park {
            state.parked.push(std::thread::current());
        } else {
            state.listening += 1;
        }
        (result, should_park)
    }

    /// Like `work`, for one part of a request, after which the thread must not park.
    pub fn work_without_parking(self: &Arc<Listeners>, work: impl FnOnce()) {
        self.stop_listening();
        work();
        self.state.lock().listening += 1;
    }

    fn stop_listening(self: &Arc<Listeners>) {
        let was_counted = ENDS.with(|ends| ends.get().is_some());
        ENDS.with(|ends| _ = ends.get_or_init(|| EndsWithThread(self.clone())));
        let mut state = self.state.lock();
        state.listening -= usize::from(was_counted);
        if state.listening == 0
            && let Some(successor) = state.parked.pop()
        {
            state.listening = 1;
            drop(state);
            successor.unpark();
        }
    }

    /// Parks this thread until it is needed to wait for the kernel again.
    pub fn park(&self) {
        let me = std::thread::current().id();
        while self.state.lock().parked.iter().any(|thread| thread.id() == me) {
            std::thread::park();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crossbeam_channel::{Sender, bounded, unbounded};
    use std::time::{Duration, Instant};

    type TestRequest = Box<dyn FnOnce() + Send>;
    const THREADS: usize = 8;
    const LIMIT: Duration = Duration::from_secs(60);

    /// Has all threads work at the same time, and lets them go on.
    fn occupy_all(requests: &Sender<TestRequest>) {
        let (begins, begun) = unbounded();
        let (should_continue, waits) = bounded::<()>(0);
        for _ in 0..THREADS {
            let begins = begins.clone();
            let waits = waits.clone();
            requests.send(Box::new(move || begins.send(()).map(|()| _ = waits.recv()).unwrap())).unwrap();
        }
        (0..THREADS).for_each(|_| begun.recv_timeout(LIMIT).expect("a request waits behind a slow one"));
        drop(should_continue);
    }

    #[test]
    fn two_threads_listen_and_all_work_when_needed_and_end_together() {
        let listeners = Arc::new(Listeners::default());
        let (requests, kernel) = unbounded::<TestRequest>();
        let (ends, ended) = unbounded();
        for _ in 0..THREADS {
            let listeners = listeners.clone();
            let kernel = kernel.clone();
            let ends = ends.clone();
            std::thread::spawn(move || {
                for request in kernel {
                    if listeners.work(request).1 {
                        listeners.park();
                    }
                }
                ends.send(()).unwrap();
            });
        }
        for _ in 0..20 {
            occupy_all(&requests);
            let end = Instant::now() + LIMIT;
            while listeners.state.lock().parked.len() != THREADS - LISTENERS {
                assert!(Instant::now() < end, "more than two threads listen");
                std::thread::yield_now();
            }
        }
        drop(requests);
        (0..THREADS).for_each(|_| ended.recv_timeout(LIMIT).expect("a thread still rests"));
    }
}
