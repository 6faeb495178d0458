//! Two ways to wait for other threads: [`BackgroundWaker`] lets the background thread sleep, and [`Progress`] lets
//! callers wait for any change. Both are cheap while nobody sleeps, and never lose a wake-up.

use crate::base::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use crate::base::sync::{Condvar, Mutex};
use std::time::Duration;

/// The longest time for which new work may wait for a background thread that is in a timed sleep.
pub(crate) const SOON: Duration = Duration::from_millis(20);

pub(crate) struct BackgroundWaker {
    state: Mutex<WakeState>,
    condition: Condvar,
    /// Counts calls of [`BackgroundWaker::wake`], so that a call is not missed while the background thread is busy.
    begun: AtomicU64,
    /// The background thread is sleeping for longer than [`SOON`], so new work must wake it.
    sleeps_long: AtomicBool,
}

struct WakeState {
    work: bool,
    stop: bool,
}

impl BackgroundWaker {
    pub fn new() -> BackgroundWaker {
        let state = Mutex::new(WakeState { work: false, stop: false });
        let condition = Condvar::new();
        BackgroundWaker { state, condition, begun: AtomicU64::new(0), sleeps_long: AtomicBool::new(false) }
    }

    /// Announces new work, which the background thread will see within [`SOON`].
    pub fn wake(&self) {
        self.begun.fetch_add(1, Ordering::SeqCst);
        if self.sleeps_long.load(Ordering::SeqCst) {
            self.wake_now();
        }
    }

    /// Wakes the background thread immediately.
    pub fn wake_now(&self) {
        self.state.lock().work = true;
        self.condition.notify_one();
    }

    /// Tells the background thread to end once it has finished its current pass through its work.
    pub fn stop(&self) {
        let mut state = self.state.lock();
        state.stop = true;
        state.work = true;
        self.condition.notify_one();
    }

    /// The wake-up counter. The background thread reads it before each pass through its work, and gives it to
    /// [`BackgroundWaker::sleep`] afterward.
    pub fn begun(&self) -> u64 {
        self.begun.load(Ordering::SeqCst)
    }

    /// Sleeps until woken, for at most `timeout`, or for at most [`SOON`] if new work arrived while the background
    /// thread was busy. Returns false if that thread must end.
    pub fn sleep(&self, timeout: Option<Duration>, begun: u64) -> bool {
        let mut state = self.state.lock();
        self.sleeps_long.store(timeout.is_none_or(|timeout| timeout > SOON), Ordering::SeqCst);
        // Access the wake-up counter with a write, as `wake` does, to order the two calls: either `sleep` sees the new
        // work, or `wake` sees that the thread sleeps.
        let missed = self.begun.fetch_add(0, Ordering::SeqCst) != begun;
        let timeout = if missed { Some(timeout.map_or(SOON, |timeout| timeout.min(SOON))) } else { timeout };
        if !state.work {
            match timeout {
                // loom has no clock, so a short sleep ends immediately.
                Some(timeout) if cfg!(quorate_loom) && timeout <= SOON => (),
                Some(timeout) => {
                    self.condition.wait_for(&mut state, timeout);
                }
                None => self.condition.wait(&mut state),
            }
        }
        self.sleeps_long.store(false, Ordering::SeqCst);
        state.work = false;
        !state.stop
    }
}

/// Tells waiting callers about progress, such as new space or the end of a job or checkpoint.
pub(crate) struct Progress {
    /// Counts calls of `moved` even if no caller waits, so that progress just before a wait is not missed.
    turn: AtomicU64,
    waiting: AtomicU64,
    lock: Mutex<()>,
    condition: Condvar,
}

impl Progress {
    pub fn new() -> Progress {
        let lock = Mutex::new(());
        let condition = Condvar::new();
        Progress { turn: AtomicU64::new(0), waiting: AtomicU64::new(0), lock, condition }
    }

    /// The progress counter. A caller reads it before checking whether it has to wait.
    pub fn turn(&self) -> u64 {
        self.turn.load(Ordering::SeqCst)
    }

    /// Waits until the progress counter differs from `turn`, for at most `timeout`.
    pub fn wait(&self, turn: u64, timeout: Duration) {
        let mut guard = self.lock.lock();
        self.waiting.fetch_add(1, Ordering::SeqCst);
        // Access the progress counter with a write, to order this call against `moved`: either `wait` sees the
        // progress, or `moved` sees the waiter.
        if self.turn.fetch_add(0, Ordering::SeqCst) == turn {
            self.condition.wait_for(&mut guard, timeout);
        }
        self.waiting.fetch_sub(1, Ordering::SeqCst);
    }

    pub fn moved(&self) {
        self.turn.fetch_add(1, Ordering::SeqCst);
        if self.waiting.load(Ordering::SeqCst) > 0 {
            // A waiter holds the lock until it sleeps, so taking the lock ensures that it gets the notification.
            drop(self.lock.lock());
            self.condition.notify_all();
        }
    }
}

#[cfg(all(test, not(quorate_loom)))]
mod tests {
    use super::*;

    #[test]
    fn a_move_before_the_wait_is_not_missed() {
        let progress = Progress::new();
        let turn = progress.turn();
        progress.moved();
        let begun = std::time::Instant::now();
        progress.wait(turn, Duration::from_secs(120));
        assert!(begun.elapsed() < Duration::from_secs(60));
        progress.wait(progress.turn(), Duration::from_millis(1));
    }
}
