//! The only two ways in which a test waits: for a condition, or to let time pass. The unit tests use this file, too.

use std::fmt::Display;
use std::time::{Duration, Instant};

/// How long a test waits for what must happen. A busy machine takes long, and only a test that fails waits to the end.
pub const PATIENCE: Duration = Duration::from_secs(120);

/// The bounds of the pause between two checks of a condition. It grows with the wait.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(20);

/// Waits for a condition. Fails with the caller's line after [`PATIENCE`].
#[track_caller]
pub fn until(holds: impl FnMut() -> bool) {
    until_or(holds, || "the condition does not hold");
}

/// The same, and a failure shows what `explain` returns.
#[track_caller]
pub fn until_or<T: Display>(holds: impl FnMut() -> bool, explain: impl FnOnce() -> T) {
    assert!(holds_within(PATIENCE, holds), "after {PATIENCE:?}: {}", explain());
}

/// Waits for a condition, and returns whether it came in time. It is for callers with a limit of their own.
#[must_use]
pub fn holds_within(most: Duration, mut holds: impl FnMut() -> bool) -> bool {
    let begun = Instant::now();
    while !holds() {
        if begun.elapsed() >= most {
            return false;
        }
        std::thread::sleep((begun.elapsed() / 50).clamp(PAUSE_MIN, PAUSE_MAX));
    }
    true
}

/// A pause that is itself the stimulus: it chooses the moment of a kill, paces a workload, or gives something that must not
/// happen the time to show. The test must hold however long the pause really is, and however little other threads get done
/// in it. To wait for something, use [`until`].
pub fn let_time_pass(time: Duration) {
    std::thread::sleep(time);
}
