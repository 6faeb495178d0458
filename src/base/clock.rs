//! The only place above `os` where the library reads a monotonic clock or sleeps. Clippy forbids these calls elsewhere.
//!
//! Code that decides takes the time as an argument. The loops around it call these functions.
#![allow(clippy::disallowed_methods, reason = "this is their place")]

use std::time::{Duration, Instant};

#[inline]
pub fn now() -> Instant {
    Instant::now()
}

#[inline]
pub fn since(earlier: Instant) -> Duration {
    earlier.elapsed()
}

pub fn sleep(time: Duration) {
    std::thread::sleep(time);
}

/// The clock of a primary's lease. Unlike [`now`], it keeps running while the machine is suspended.
pub fn lease_time() -> Duration {
    // The simulation of sites replaces only the C library's clocks.
    if cfg!(test) {
        static START: std::sync::LazyLock<Instant> = std::sync::LazyLock::new(now);
        return since(*START);
    }
    crate::os::process::boot_time()
}
