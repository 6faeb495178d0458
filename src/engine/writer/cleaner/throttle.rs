//! The write throttle: slows down appends while reclaiming lags behind.

use crate::engine::cleaner::pace::UNLIMITED;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

/// The maximum credit of the write throttle: the bytes that appends may write before they must wait.
const CREDIT_MAX: i64 = 16 << 20;
/// How far appends may overdraw the write throttle's credit.
const CREDIT_MIN: i64 = -(4 << 20);
/// The share of reclaimed space that throttled appends may use. The rest lets the cleaner catch up.
pub(super) const APPEND_SHARE: (u64, u64) = (7, 8);
/// The longest time for which the write throttle delays one append.
pub const CREDIT_WAIT: Duration = Duration::from_millis(100);

/// Throttles appends. While reclaiming lags behind, appends may write only as many bytes as the cleaner reclaims. At
/// other times they may write until the log reaches its allowed size. That keeps the log from growing without limit
/// while the cleaner waits for a disk.
pub struct WriteThrottle {
    behind: AtomicBool,
    credit: AtomicI64,
}

impl Default for WriteThrottle {
    fn default() -> WriteThrottle {
        WriteThrottle { behind: AtomicBool::new(false), credit: AtomicI64::new(UNLIMITED) }
    }
}

impl WriteThrottle {
    /// Whether the write throttle is making appends wait.
    pub fn is_on(&self) -> bool {
        self.credit.load(Ordering::Relaxed) < 0
    }

    /// Subtracts an append of `bytes` from the write throttle's credit, the bytes that appends may still write.
    pub fn appended(&self, bytes: u64) {
        let less = |c: i64| Some((c - bytes as i64).max(CREDIT_MIN));
        let _ = self.credit.try_update(Ordering::Relaxed, Ordering::Relaxed, less);
    }

    /// While reclaiming lags behind, lets appends write `bytes` more, because the cleaner has reclaimed that much.
    pub(super) fn credit(&self, bytes: u64) {
        if self.behind.load(Ordering::Relaxed) {
            let more = |c: i64| Some((c + bytes as i64).min(CREDIT_MAX));
            let _ = self.credit.try_update(Ordering::Relaxed, Ordering::Relaxed, more);
        }
    }

    /// Sets how many more bytes may be appended before the write throttle starts. 0 means that reclaiming lags behind
    /// already.
    pub(super) fn set(&self, left: i64) {
        let was = self.behind.swap(left == 0, Ordering::Relaxed);
        if left > 0 {
            self.credit.store(left, Ordering::Relaxed);
        } else if !was {
            self.credit.fetch_min(0, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appends_may_use_what_is_left_and_then_what_is_reclaimed() {
        let throttle = WriteThrottle::default();
        throttle.appended(u64::MAX >> 3);
        assert!(!throttle.is_on(), "nothing is under way");
        throttle.set(1000);
        throttle.credit(1 << 20);
        throttle.appended(1000);
        assert!(!throttle.is_on());
        // The limit holds without another call of `set`.
        throttle.appended(1);
        assert!(throttle.is_on(), "space gained before reclaiming lags is part of what is left");
        throttle.set(0);
        throttle.credit(1);
        assert!(!throttle.is_on());
        throttle.appended(200);
        throttle.set(0);
        throttle.credit(199);
        assert!(throttle.is_on(), "another look changes nothing");
        // An append that was far ahead does not pay for all of it.
        throttle.appended(1 << 40);
        throttle.credit(4 << 20);
        assert!(!throttle.is_on());
        throttle.set(UNLIMITED);
        throttle.appended(1 << 40);
        assert!(!throttle.is_on());
    }
}
