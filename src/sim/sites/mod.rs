//! Machines that share one synchronous volume. They run the real code, with real threads and files, and each reaches the
//! simulated store through a network of its own. `scheduler` runs the threads one at a time on a virtual clock, so a seed
//! replays a run exactly.
//!
//! `checker` judges all that their clients see. `schedules` has an order of requests for each rule, `bad_days` has the
//! mistakes of operators, and `random_runs` draws faults from a seed.

mod bad_days;
mod checker;
mod child_process;
mod machine;
mod network;
mod random_runs;
mod roles;
#[path = "../../../tests/common/scheduler.rs"]
mod scheduler;
mod schedules;

use crate::health::panics;
use crate::waits::until;
use std::thread::JoinHandle;

/// A call that goes on while its requests are held.
struct BackgroundCall<T>(JoinHandle<T>);

impl<T: Send + 'static> BackgroundCall<T> {
    fn start(call: impl FnOnce() -> T + Send + 'static) -> BackgroundCall<T> {
        BackgroundCall(panics::spawn("simulated-client", None, call).unwrap())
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

/// Makes two tests of each schedule: the checker finds nothing, and with each bug it has the finding that is named.
macro_rules! test_schedules {
    ($($schedule:ident: $($bug:ident)|+ => $finding:ident,)*) => {$(
        mod $schedule {
            use crate::sim::sites::child_process::{seeds, simulate};

            #[test]
            #[ignore = "needs seccomp: .ci/tests runs it"]
            fn no_promise_breaks() {
                for seed in seeds(crate::sim::runs(4)) {
                    simulate(seed, 0, |_, _| super::play(super::$schedule)).unwrap();
                }
            }

            #[cfg(quorate_bugs)]
            #[test]
            #[ignore = "needs seccomp: .ci/tests runs it"]
            fn seeded_bugs_are_found() {
                use crate::base::bugs::{Bug, with_in_new_threads};
                const BUGS: &[Bug] = &[$(Bug::$bug),+];
                let play = |_, variant: usize| with_in_new_threads(BUGS[variant], || super::play(super::$schedule));
                for (variant, bug) in BUGS.iter().enumerate() {
                    assert_eq!(simulate(1, variant, play), Err(stringify!($finding).into()), "{bug:?}");
                }
            }
        }
    )*};
}

use test_schedules;
