//! Keeps a wait for a writer that does not answer within the busy timeout.
//!
//! SQLite's busy handler counts only its pauses. So the time of a refused attempt is taken from the pauses that follow it, and no
//! attempt is made until they have made up for it.

use std::cell::Cell;
use std::time::Duration;

thread_local! {
    /// The time that the handler has not counted yet, and whether it has paused since the last attempt.
    static OVERRUN: Cell<(Duration, bool)> = const { Cell::new((Duration::ZERO, false)) };
}

/// An attempt has taken this long, and was refused.
pub(super) fn add(time: Duration) {
    OVERRUN.set((time, false));
}

/// The part of a pause that is left to sleep.
pub(super) fn shorten(pause: Duration) -> Duration {
    let (overrun, _) = OVERRUN.get();
    OVERRUN.set((overrun.saturating_sub(pause), true));
    pause.saturating_sub(overrun)
}

/// Whether an attempt is left out. One that follows no pause begins a new wait.
pub(super) fn skips_attempt() -> bool {
    let (overrun, has_paused) = OVERRUN.get();
    let left = if has_paused { overrun } else { Duration::ZERO };
    OVERRUN.set((left, false));
    !left.is_zero()
}
