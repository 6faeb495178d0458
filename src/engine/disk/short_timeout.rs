//! How long a thread waits for the answers of disks. With the short timeout it does not wait long for the last ones.

use crate::engine::disk::ANSWER_MAX;
use std::cell::Cell;
use std::time::{Duration, Instant};

/// Once enough disks have answered, the others get as long again, and at least this time.
const GRACE: Duration = Duration::from_millis(50);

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
}

impl AnswerDeadline {
    pub fn new(enough: usize) -> AnswerDeadline {
        let asked = Instant::now();
        AnswerDeadline { at: asked + ANSWER_MAX, asked, missing: enough }
    }

    pub fn left(&self) -> Duration {
        self.at.saturating_duration_since(Instant::now())
    }

    /// Counts a good answer.
    pub fn answered(&mut self) {
        self.missing = self.missing.saturating_sub(1);
        if self.missing == 0 && is_on() {
            self.at = self.at.min(Instant::now() + self.asked.elapsed().max(GRACE));
        }
    }
}
