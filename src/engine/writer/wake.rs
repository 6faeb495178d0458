//! Two ways to wait for something that other threads do: [`BackgroundWaker`] lets the background thread sleep, and
//! [`Progress`] lets callers wait until something moves. Both cost next to nothing while nobody sleeps, and miss
//! nothing.

use crate::base::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use crate::base::sync::{Condvar, Mutex};
use std::time::Duration;

/// The longest time for which new work may wait for a background thread that is in a timed sleep.
pub(crate) const SOON: Duration = Duration::from_millis(20);

pub(crate) struct BackgroundWaker {
    state: Mutex<WakeState>,
    condition: Condvar,
    /// Counts calls of [`BackgroundWaker::wake`], so that one during a turn of the thread is not missed.
    begun: AtomicU64,
    /// The thread sleeps for longer than [`SOON`], and new work must wake it.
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

    /// There is work from now on, and the thread is to see it within [`SOON`].
    pub fn wake(&self) {
        self.begun.fetch_add(1, Ordering::SeqCst);
        if self.sleeps_long.load(Ordering::SeqCst) {
            self.wake_now();
        }
    }

    /// There is work that the thread is to do now.
    pub fn wake_now(&self) {
        self.state.lock().work = true;
        self.condition.notify_one();
    }

    /// Ends the thread after its present turn.
    pub fn stop(&self) {
        let mut state = self.state.lock();
        (state.stop, state.work) = (true, true);
        self.condition.notify_one();
    }

    /// The thread reads this before a turn, and hands it to [`BackgroundWaker::sleep`] after the turn.
    pub fn begun(&self) -> u64 {
        self.begun.load(Ordering::SeqCst)
    }

    /// Sleeps until woken, for `most` at most, and for [`SOON`] at most if work began during the turn. False: the
    /// thread is to end.
    pub fn sleep(&self, most: Option<Duration>, begun: u64) -> bool {
        let mut state = self.state.lock();
        self.sleeps_long.store(most.is_none_or(|most| most > SOON), Ordering::SeqCst);
        // This writes the counter, as `wake` does, so that one of the two comes first: either the new work is seen
        // here, or `wake` sees that the thread sleeps.
        let missed = self.begun.fetch_add(0, Ordering::SeqCst) != begun;
        let most = if missed { Some(most.map_or(SOON, |most| most.min(SOON))) } else { most };
        if !state.work {
            match most {
                // loom knows no time: a short sleep is over at once.
                Some(most) if cfg!(quorate_loom) && most <= SOON => (),
                Some(most) => {
                    self.condition.wait_for(&mut state, most);
                }
                None => self.condition.wait(&mut state),
            }
        }
        self.sleeps_long.store(false, Ordering::SeqCst);
        state.work = false;
        !state.stop
    }
}

/// Tells waiting callers that something moved: space, a job, a checkpoint.
pub(crate) struct Progress {
    /// Counts moves, whether a caller waits or not, so that a move just before a wait is seen.
    turn: AtomicU64,
    waiting: AtomicU64,
    lock: Mutex<()>,
    condition: Condvar,
}

impl Progress {
    pub fn new() -> Progress {
        let (lock, condition) = (Mutex::new(()), Condvar::new());
        Progress { turn: AtomicU64::new(0), waiting: AtomicU64::new(0), lock, condition }
    }

    /// A caller reads this before it checks whether it has to wait.
    pub fn turn(&self) -> u64 {
        self.turn.load(Ordering::SeqCst)
    }

    /// Waits until something has moved since `turn` was read, and for `most` at most.
    pub fn wait(&self, turn: u64, most: Duration) {
        let mut guard = self.lock.lock();
        self.waiting.fetch_add(1, Ordering::SeqCst);
        // This writes the counter, so that one of the two comes first: either the move is seen here, or `moved` sees
        // that a caller waits.
        if self.turn.fetch_add(0, Ordering::SeqCst) == turn {
            self.condition.wait_for(&mut guard, most);
        }
        self.waiting.fetch_sub(1, Ordering::SeqCst);
    }

    pub fn moved(&self) {
        self.turn.fetch_add(1, Ordering::SeqCst);
        if self.waiting.load(Ordering::SeqCst) > 0 {
            // Once this has the lock, the caller that counted itself is asleep.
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
