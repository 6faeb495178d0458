//! Keeps one thread awake for a moment after it has answered, while requests follow each other closely.
//!
//! A program that reads or writes a file page by page waits for each answer. To wake a thread on a processor that has
//! gone to sleep takes longer than such a request itself.

use crate::base::clock;
use crate::base::locks::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::os::fd::OwnedFd;
use std::sync::OnceLock;
use std::time::Duration;

/// The longest time that a thread stays awake for the next request.
const POLL_TIMEOUT: Duration = Duration::from_micros(100);
/// After this many waits in a row that were in vain, a thread waits only after one answer in [`ANSWERS_PER_RETRY`].
const MISSES_MAX: u32 = 4;
const ANSWERS_PER_RETRY: u32 = 32;

/// Lets threads wait for the next request without going to sleep.
#[derive(Default)]
pub(super) struct BusyPoll {
    /// The kernel's queue of requests. It is known once the file system is mounted.
    pub device: OnceLock<OwnedFd>,
    /// The thread that waits holds the lock.
    misses: Mutex<Misses>,
}

/// The answers since a request last came in time.
#[derive(Default)]
struct Misses(u32);

impl Misses {
    /// Counts an answer, and calls `wait` if that is worth it. `wait` returns whether a request came.
    fn after_answer(&mut self, wait: impl FnOnce() -> bool) {
        let should_poll = self.0 < MISSES_MAX || self.0.is_multiple_of(ANSWERS_PER_RETRY);
        self.0 = if should_poll && wait() { 0 } else { self.0.wrapping_add(1) };
    }
}

impl BusyPoll {
    /// Returns when there is a request, or after [`POLL_TIMEOUT`]. Returns at once if another thread waits.
    pub fn after_answer(&self) {
        let (Some(device), Some(mut misses)) = (self.device.get(), self.misses.try_lock()) else { return };
        misses.after_answer(|| {
            let end = clock::now() + POLL_TIMEOUT;
            // An error shows again when the request is read.
            while poll(&mut [PollFd::new(device, PollFlags::IN)], Some(&Timespec::default())) == Ok(0) {
                if clock::now() >= end {
                    return false;
                }
                std::thread::yield_now();
            }
            true
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_rarely_wait_for_requests_that_come_late_and_begin_again_when_those_come_soon() {
        let mut misses = Misses::default();
        let mut waits_in = |answers: u32, comes: bool| {
            let mut waits = 0;
            for _ in 0..answers {
                misses.after_answer(|| {
                    waits += 1;
                    comes
                });
            }
            waits
        };
        assert_eq!(waits_in(100, true), 100);
        assert_eq!(waits_in(10 * ANSWERS_PER_RETRY, false), MISSES_MAX + 9);
        assert_eq!(waits_in(100, true), 100);
    }
}
