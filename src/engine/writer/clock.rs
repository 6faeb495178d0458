//! Time as the volume sees it: the system's, or a simulated world's.

use crate::base::clock;
use std::time::Duration;

/// A source of time.
pub(crate) trait VolumeClock: Send + Sync {
    /// The monotonic time since an arbitrary moment in this process.
    fn now(&self) -> Duration;
    /// The wall clock in microseconds since 1970. It may jump.
    fn wall_us(&self) -> u64;
}

/// The operating system's clocks.
pub(crate) struct SystemClock(std::time::Instant);

impl SystemClock {
    pub fn new() -> SystemClock {
        SystemClock(clock::now())
    }
}

impl VolumeClock for SystemClock {
    fn now(&self) -> Duration {
        clock::since(self.0)
    }

    fn wall_us(&self) -> u64 {
        let since = crate::base::time::wall_now().duration_since(std::time::UNIX_EPOCH);
        since.map_or(0, |d| u64::try_from(d.as_micros()).unwrap_or(u64::MAX))
    }
}

/// Replaces threads in a simulated volume: a call that would wait for another thread advances the simulation instead.
#[cfg(feature = "sim")]
pub(crate) trait Driver: Send + Sync {
    /// Advances the simulation by one step.
    fn step(&self);
}
