//! Decides the size of the page cache. By default it grows into the machine's free memory, as the kernel's cache would:
//! the slots are read directly, so that the kernel keeps no copy and a hung disk can block no caller.

use crate::base::memory;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicI64, Ordering};

/// The size is checked whenever this many bytes have entered the cache.
const STEP: u64 = 16 << 20;
/// After a check that hardly changed a full cache's limit, the next one waits this many steps, because it reads files in `/proc`.
const STEPS_WHILE_FULL: u64 = 16;
/// The cache leaves one of this many parts of the memory limit available.
const PARTS_LEFT: u64 = 4;

/// The bounds of a cache's memory limit, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CacheSize {
    pub min: u64,
    pub max: u64,
}

impl From<u64> for CacheSize {
    fn from(bytes: u64) -> CacheSize {
        CacheSize { min: bytes, max: bytes }
    }
}

impl From<RangeInclusive<u64>> for CacheSize {
    fn from(bytes: RangeInclusive<u64>) -> CacheSize {
        CacheSize { min: *bytes.start(), max: *bytes.end() }
    }
}

impl CacheSize {
    /// The next limit of a cache that holds `used` bytes, if the process may use `memory` and `available` of it is free.
    fn next_limit(self, used: u64, available: u64, memory: u64) -> u64 {
        let affordable = used.saturating_add(available).saturating_sub(memory / PARTS_LEFT);
        // The check may run within a commit, which must not wait while gigabytes are evicted.
        let lowest = self.min.max(used.saturating_sub(2 * STEP));
        (used + used / 4 + 3 * STEP).min(affordable).min(self.max).max(lowest)
    }
}

/// Adapts the limit of one cache.
pub(super) struct CacheGrowth {
    pub size: CacheSize,
    /// The bytes that may enter the cache before the next check.
    left: AtomicI64,
}

impl CacheGrowth {
    pub fn new(size: CacheSize) -> CacheGrowth {
        CacheGrowth { size, left: AtomicI64::new(STEP as i64) }
    }

    /// Counts bytes that enter the cache. If it returns true, the caller must [`check`](Self::check).
    #[inline]
    pub fn is_due(&self, bytes: usize) -> bool {
        self.size.min < self.size.max
            && (1..=bytes as i64).contains(&self.left.fetch_sub(bytes as i64, Ordering::Relaxed))
    }

    /// The new limit of a cache that holds `used` bytes.
    pub fn check(&self, used: u64, limit: u64) -> u64 {
        // The cache's shards fill unevenly, so it grows before it is full.
        let has_room = used + used / 8 + 2 * STEP <= limit;
        let next = if has_room { limit } else { self.size.next_limit(used, memory::available(), memory::limit()) };
        let steps = if !has_room && next.abs_diff(limit) < STEP { STEPS_WHILE_FULL } else { 1 };
        self.left.store((steps * STEP) as i64, Ordering::Relaxed);
        next
    }

    /// Ends the checks.
    pub fn stop(&self) {
        self.left.store(i64::MAX, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cache_grows_within_its_bounds_and_leaves_a_quarter_of_the_memory() {
        let size = CacheSize { min: 64 << 20, max: 1000 << 20 };
        let table = [(40, 7000, 98), (400, 7000, 548), (900, 7000, 1000), (400, 2010, 410), (400, 0, 368), (70, 0, 64)];
        for (used, available, limit) in table {
            assert_eq!(size.next_limit(used << 20, available << 20, 8000 << 20) >> 20, limit, "{used} {available}");
        }
    }

    #[test]
    fn one_caller_checks_after_each_step_unless_the_size_is_fixed() {
        for (size, checks) in [(CacheSize { min: 64 << 20, max: 1 << 30 }, 4), (CacheSize::from(64 << 20), 0)] {
            let growth = CacheGrowth::new(size);
            let due = (0..(4 * STEP) >> 14).filter(|_| growth.is_due(1 << 14));
            let check = |_| assert!(!growth.is_due(1) && growth.check(0, size.min) == size.min);
            assert_eq!(due.map(check).count(), checks);
        }
    }
}
