//! How long a thread waits for the answers of disks. With the short timeout it does not wait long for the last ones.

use crate::base::clock;
use crate::engine::disk::ANSWER_MAX;
use std::cell::Cell;
use std::time::{Duration, Instant};

/// Once enough disks have answered, the others get as long again, and at least this time.
const GRACE: Duration = Duration::from_millis(50);

/// A long wait for the disks that are needed, and after them for the others.
const LONG_MAX: Duration = Duration::from_secs(30);
const LONG_GRACE: Duration = Duration::from_secs(1);

thread_local! {
    static IS_ON: Cell<bool> = const { Cell::new(false) };
}

/// Runs `work` with the short timeout.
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

/// The end of the wait for one question to several disks.
pub struct AnswerDeadline {
    at: Instant,
    asked: Instant,
    missing: usize,
    /// The time that the others get after enough answers, without the short timeout.
    grace: Duration,
}

impl AnswerDeadline {
    pub fn new(enough: usize) -> AnswerDeadline {
        let asked = clock::now();
        AnswerDeadline { at: asked + ANSWER_MAX, asked, missing: enough, grace: ANSWER_MAX }
    }

    /// For flushes on disks that may be busy.
    pub fn long(enough: usize) -> AnswerDeadline {
        let usual = AnswerDeadline::new(enough);
        let most = if enough == 0 {
            LONG_GRACE
        } else if is_on() {
            ANSWER_MAX
        } else {
            LONG_MAX
        };
        AnswerDeadline { at: usual.asked + most, grace: LONG_GRACE, ..usual }
    }

    pub fn left(&self) -> Duration {
        self.at.saturating_duration_since(clock::now())
    }

    /// Counts a good answer.
    pub fn answered(&mut self) {
        self.missing = self.missing.saturating_sub(1);
        if self.missing == 0 {
            let grace = if is_on() { clock::since(self.asked).max(GRACE) } else { self.grace };
            self.at = self.at.min(clock::now() + grace);
        }
    }
}
