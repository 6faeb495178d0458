//! How long a thread waits for disks to answer. With the *short timeout*, it waits only briefly for the remaining disks
//! once enough have answered.

use crate::base::clock;
use crate::engine::disk::ANSWER_MAX;
use std::cell::Cell;
use std::time::{Duration, Instant};

/// The minimum time that slow disks get under the short timeout. Once enough disks have answered, the total wait is
/// doubled, but extended by at least this time.
const GRACE: Duration = Duration::from_millis(50);

/// How long `AnswerDeadline::long` waits for the required number of disks. The remaining disks then get `LONG_GRACE`.
const LONG_TIMEOUT: Duration = Duration::from_secs(30);
const LONG_GRACE: Duration = Duration::from_secs(1);

thread_local! {
    static IS_ON: Cell<bool> = const { Cell::new(false) };
}

/// Runs `work` with the short timeout: once enough disks have answered a call, the others are waited for only briefly.
pub fn with_short_timeout<R>(work: impl FnOnce() -> R) -> R {
    struct Restore(bool);
    impl Drop for Restore {
        fn drop(&mut self) {
            IS_ON.set(self.0);
        }
    }
    let _restore = Restore(IS_ON.replace(true));
    work()
}

pub fn is_on() -> bool {
    IS_ON.get()
}

/// The deadline for the answers to one call on several disks.
pub struct AnswerDeadline {
    at: Instant,
    asked: Instant,
    missing: usize,
    /// How long the remaining disks may take once enough disks have answered. It does not apply within
    /// `with_short_timeout`.
    grace: Duration,
}

impl AnswerDeadline {
    pub fn new(enough: usize) -> AnswerDeadline {
        let asked = clock::now();
        AnswerDeadline { at: asked + ANSWER_MAX, asked, missing: enough, grace: ANSWER_MAX }
    }

    /// A deadline that is the same however many disks have answered.
    pub fn within(timeout: Duration) -> AnswerDeadline {
        let usual = AnswerDeadline::new(usize::MAX);
        AnswerDeadline { at: usual.asked + timeout, ..usual }
    }

    /// A longer deadline than `new` gives, for flushes on disks that may be busy.
    pub fn long(enough: usize) -> AnswerDeadline {
        let usual = AnswerDeadline::new(enough);
        let timeout = if enough == 0 {
            LONG_GRACE
        } else if is_on() {
            ANSWER_MAX
        } else {
            LONG_TIMEOUT
        };
        AnswerDeadline { at: usual.asked + timeout, grace: LONG_GRACE, ..usual }
    }

    /// The whole time from the call to the deadline.
    pub fn timeout(&self) -> Duration {
        self.at - self.asked
    }

    pub fn left(&self) -> Duration {
        self.at.saturating_duration_since(clock::now())
    }

    /// Counts one disk's successful answer. Once enough disks have answered, shortens the deadline for the others.
    pub fn answered(&mut self) {
        self.missing = self.missing.saturating_sub(1);
        if self.missing == 0 {
            let grace = if is_on() { clock::since(self.asked).max(GRACE) } else { self.grace };
            self.at = self.at.min(clock::now() + grace);
        }
    }
}
