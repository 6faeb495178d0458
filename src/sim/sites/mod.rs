//! Machines that share one synchronous volume. They run the real code, with real threads and files, and each reaches the
//! simulated store through a network of its own.
//!
//! `checker` judges all that their clients see. `schedules` has an order of requests for each rule, and `random_runs` draws
//! faults from a seed.

mod checker;
mod machine;
mod network;
mod random_runs;
mod schedules;

use crate::health::panics;
use crate::waits::until;
use std::thread::JoinHandle;

/// A call that goes on while its requests are held.
struct Task<T>(JoinHandle<T>);

impl<T: Send + 'static> Task<T> {
    fn start(call: impl FnOnce() -> T + Send + 'static) -> Task<T> {
        Task(panics::spawn("simulated-client", None, call).unwrap())
    }

    fn is_finished(&self) -> bool {
        self.0.is_finished()
    }

    #[track_caller]
    fn finish(self) -> T {
        until(|| self.is_finished());
        self.0.join().unwrap()
    }
}
