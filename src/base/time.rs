//! The wall clock, and times as numbers and as text.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// A time that never passes. Durations are capped here, so that sums cannot overflow.
pub(crate) const NEVER: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

pub(crate) fn time_of(wall_us: u64) -> SystemTime {
    UNIX_EPOCH.checked_add(Duration::from_micros(wall_us)).unwrap_or(UNIX_EPOCH)
}

/// Seconds that are added to the wall clock of this process.
static CLOCK_SHIFT: AtomicI64 = AtomicI64::new(0);

/// Shifts the wall clock that volumes and backups of this process read. The torture test lets clocks jump with it.
#[cfg(feature = "cli")]
pub fn shift_wall_clock(seconds: i64) {
    CLOCK_SHIFT.store(seconds, Ordering::Relaxed);
}

/// The wall clock. It may jump.
pub(crate) fn wall_now() -> SystemTime {
    let now = SystemTime::now();
    let shift = CLOCK_SHIFT.load(Ordering::Relaxed);
    let by = Duration::from_secs(shift.unsigned_abs());
    if shift < 0 { now.checked_sub(by) } else { now.checked_add(by) }.unwrap_or(now)
}

pub(crate) fn micros_of(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |d| u64::try_from(d.as_micros()).unwrap_or(u64::MAX))
}

/// The last microsecond of the year 9999. RFC 3339 has no later one.
const LATEST_US: u64 = 253_402_300_799_999_999;

/// A time as in RFC 3339, in UTC and whole seconds.
pub(crate) fn utc(wall_us: u64) -> String {
    humantime::format_rfc3339_seconds(time_of(wall_us.min(LATEST_US))).to_string()
}

/// Like [`utc`], with microseconds.
#[cfg(any(test, feature = "backup"))]
pub(crate) fn utc_exact(wall_us: u64) -> String {
    humantime::format_rfc3339_micros(time_of(wall_us.min(LATEST_US))).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_dates_in_utc() {
        for (seconds, text) in [
            (0, "1970-01-01T00:00:00Z"),
            (951_782_400, "2000-02-29T00:00:00Z"),
            (951_868_799, "2000-02-29T23:59:59Z"),
            (951_868_800, "2000-03-01T00:00:00Z"),
            (1_795_564_799, "2026-11-24T23:59:59Z"),
            (4_107_542_400, "2100-03-01T00:00:00Z"),
        ] {
            assert_eq!(utc(seconds * 1_000_000 + 999_999), text);
        }
        assert_eq!(utc_exact(61_000_250), "1970-01-01T00:01:01.000250Z");
        assert_eq!(utc(u64::MAX), "9999-12-31T23:59:59Z");
    }
}
