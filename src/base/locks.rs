//! The library's locks. They have the interface of `parking_lot`, but each keeps its own queue of sleeping threads.
//!
//! `parking_lot` keeps all sleepers of a process in one table, which points into their stacks. A forked child inherits the
//! table and reuses the stacks, so even a new lock can crash there. The standard mutex has no such table, but it has no timeout
//! either, and a thread that locks it in a loop can starve the others. That doubles the p99 of 16 threads that insert without
//! waiting.

use crate::base::clock;
use crate::os::latch::Latch;
use parking_lot::lock_api::{self, GuardNoSend};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{self, Arc, OnceLock, PoisonError};
use std::time::{Duration, Instant};

pub type Mutex<T> = lock_api::Mutex<RawMutex, T>;
pub type MutexGuard<'a, T> = lock_api::MutexGuard<'a, RawMutex, T>;
pub type ReentrantMutex<T> = lock_api::ReentrantMutex<RawMutex, parking_lot::RawThreadId, T>;

const LOCKED: u32 = 1;
/// Threads may be in the queue. This bit changes only under the queue's lock.
const QUEUED: u32 = 2;
/// A thread that finds the mutex locked spins, and then yields, this many times before it sleeps.
const SPINS: u32 = 3;
const YIELDS: u32 = 7;
/// A contended mutex is passed to the first sleeper this often. In between, a running thread may take it first, which is faster.
const FAIR_EVERY: Duration = Duration::from_micros(500);

/// No code that can panic runs under the lock of a queue.
fn lock<T>(queue: &sync::Mutex<T>) -> sync::MutexGuard<'_, T> {
    queue.lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum WakeReason {
    Notified,
    /// The woken thread holds the mutex already.
    WithLock,
}

#[derive(Default, Debug)]
struct ParkedThread {
    /// Set under the queue's lock, when the sleeper is taken from the queue.
    wake: OnceLock<WakeReason>,
    woken: Latch,
}

#[derive(Default, Debug)]
struct WaitQueue {
    sleepers: VecDeque<Arc<ParkedThread>>,
    last_fair_unlock: Option<Instant>,
}

impl WaitQueue {
    fn push(&mut self) -> Arc<ParkedThread> {
        let sleeper = Arc::<ParkedThread>::default();
        self.sleepers.push_back(sleeper.clone());
        sleeper
    }

    /// The caller opens the sleeper's latch after it has unlocked the queue.
    fn pop(&mut self, wake: WakeReason) -> Option<Arc<ParkedThread>> {
        let sleeper = self.sleepers.pop_front()?;
        sleeper.wake.get_or_init(|| wake);
        Some(sleeper)
    }
}

impl ParkedThread {
    /// Returns none if the deadline comes first. The sleeper has left the queue in either case.
    fn sleep(&self, queue: &sync::Mutex<WaitQueue>, deadline: Option<Instant>) -> Option<WakeReason> {
        while self.wake.get().is_none() {
            let left = deadline.map(|deadline| deadline.saturating_duration_since(clock::now()));
            if left == Some(Duration::ZERO) {
                lock(queue).sleepers.retain(|other| !std::ptr::eq(&**other, self));
                break;
            }
            self.woken.wait(left);
        }
        self.wake.get().copied()
    }
}

pub struct RawMutex {
    state: AtomicU32,
    /// Allocated at the first contention, so that the guarded value shares a cache line with `state`.
    queue: OnceLock<Box<sync::Mutex<WaitQueue>>>,
}

impl RawMutex {
    fn queue(&self) -> &sync::Mutex<WaitQueue> {
        self.queue.get_or_init(Box::default)
    }

    #[inline]
    fn acquire(&self) -> bool {
        self.state.fetch_or(LOCKED, Ordering::Acquire) & LOCKED == 0
    }

    #[cold]
    fn lock_contended(&self, deadline: Option<Instant>) -> bool {
        let mut tries = 0;
        loop {
            let state = self.state.load(Ordering::Relaxed);
            if state & LOCKED == 0 && self.acquire() {
                return true;
            }
            tries += 1;
            if state & QUEUED == 0 && tries <= SPINS {
                (0..1 << tries).for_each(|_| std::hint::spin_loop());
            } else if state & QUEUED == 0 && tries <= SPINS + YIELDS {
                std::thread::yield_now();
            } else {
                tries = 0;
                let mut queue = lock(self.queue());
                // If the mutex is still locked, its holder sees the bit, and waits for the queue's lock.
                if self.state.fetch_or(QUEUED, Ordering::Relaxed) & LOCKED != 0 {
                    let sleeper = queue.push();
                    drop(queue);
                    match sleeper.sleep(self.queue(), deadline) {
                        Some(WakeReason::Notified) => (),
                        Some(WakeReason::WithLock) => return true,
                        None => return false,
                    }
                }
            }
        }
    }

    #[inline]
    fn release(&self, is_fair: bool) {
        if self.state.compare_exchange(LOCKED, 0, Ordering::Release, Ordering::Relaxed).is_err() {
            self.release_contended(is_fair);
        }
    }

    #[cold]
    fn release_contended(&self, is_fair: bool) {
        let now = clock::now();
        let mut queue = lock(self.queue());
        let is_due = is_fair || queue.last_fair_unlock.is_none_or(|at| now >= at + FAIR_EVERY);
        let mut state = if queue.sleepers.len() > 1 { QUEUED } else { 0 };
        if is_due && !queue.sleepers.is_empty() {
            queue.last_fair_unlock = Some(now);
            state |= LOCKED;
        }
        // This comes first, because the sleeper may run as soon as it has left the queue.
        self.state.store(state, Ordering::Release);
        let next = queue.pop(if is_due { WakeReason::WithLock } else { WakeReason::Notified });
        drop(queue);
        if let Some(next) = next {
            next.woken.open();
        }
    }
}

#[allow(unsafe_code, reason = "the trait's promise is mutual exclusion")]
// SAFETY: a thread gets the mutex either by setting `LOCKED`, with `Acquire`, or from the holder, which then leaves the bit set
// and tells one sleeper through its `OnceLock`. Only the holder clears the bit, with `Release`.
unsafe impl lock_api::RawMutex for RawMutex {
    const INIT: RawMutex = RawMutex { state: AtomicU32::new(0), queue: OnceLock::new() };
    type Guard = GuardNoSend;

    #[inline]
    fn lock(&self) -> GuardNoSend {
        if !self.acquire() {
            self.lock_contended(None);
        }
        GuardNoSend::new()
    }

    #[inline]
    fn try_lock(&self) -> Option<GuardNoSend> {
        self.acquire().then(GuardNoSend::new)
    }

    #[inline]
    unsafe fn unlock(&self, _: GuardNoSend) {
        self.release(false);
    }

    fn is_locked(&self) -> bool {
        self.state.load(Ordering::Relaxed) & LOCKED != 0
    }
}

#[allow(unsafe_code, reason = "the trait's promise is mutual exclusion")]
// SAFETY: it releases the mutex as `unlock` does.
unsafe impl lock_api::RawMutexFair for RawMutex {
    unsafe fn unlock_fair(&self, _: GuardNoSend) {
        self.release(true);
    }
}

#[allow(unsafe_code, reason = "the trait's promise is mutual exclusion")]
// SAFETY: both calls take the mutex as `lock` does. A sleeper whose time is up leaves the queue under its lock, so it cannot be
// given the mutex afterwards.
unsafe impl lock_api::RawMutexTimed for RawMutex {
    type Duration = Duration;
    type Instant = Instant;

    fn try_lock_for(&self, timeout: Duration) -> Option<GuardNoSend> {
        (self.acquire() || self.lock_contended(clock::now().checked_add(timeout))).then(GuardNoSend::new)
    }

    fn try_lock_until(&self, deadline: Instant) -> Option<GuardNoSend> {
        (self.acquire() || self.lock_contended(Some(deadline))).then(GuardNoSend::new)
    }
}

/// A condition variable without spurious wake-ups. Notifying costs one load while no thread waits.
#[derive(Default, Debug)]
pub struct Condvar {
    may_have_sleepers: AtomicBool,
    queue: sync::Mutex<WaitQueue>,
}

pub struct WaitTimeoutResult(bool);

impl WaitTimeoutResult {
    pub fn timed_out(&self) -> bool {
        self.0
    }
}

impl Condvar {
    pub fn new() -> Condvar {
        Condvar::default()
    }

    #[inline]
    pub fn notify_one(&self) {
        if self.may_have_sleepers.load(Ordering::Relaxed) {
            self.notify(1);
        }
    }

    #[inline]
    pub fn notify_all(&self) {
        if self.may_have_sleepers.load(Ordering::Relaxed) {
            self.notify(usize::MAX);
        }
    }

    fn notify(&self, count: usize) {
        let mut queue = lock(&self.queue);
        let first = queue.pop(WakeReason::Notified);
        let others = Vec::from_iter((1..count).map_while(|_| queue.pop(WakeReason::Notified)));
        self.may_have_sleepers.store(!queue.sleepers.is_empty(), Ordering::Relaxed);
        drop(queue);
        first.iter().chain(&others).for_each(|sleeper| sleeper.woken.open());
    }

    fn sleep<T>(&self, guard: &mut MutexGuard<'_, T>, deadline: Option<Instant>) -> WaitTimeoutResult {
        // The thread joins the queue before it unlocks the mutex, so the mutex's next holder finds it there.
        let mut queue = lock(&self.queue);
        let sleeper = queue.push();
        self.may_have_sleepers.store(true, Ordering::Relaxed);
        drop(queue);
        WaitTimeoutResult(MutexGuard::unlocked(guard, || sleeper.sleep(&self.queue, deadline)).is_none())
    }

    pub fn wait<T>(&self, guard: &mut MutexGuard<'_, T>) {
        self.sleep(guard, None);
    }

    pub fn wait_for<T>(&self, guard: &mut MutexGuard<'_, T>, timeout: Duration) -> WaitTimeoutResult {
        self.sleep(guard, clock::now().checked_add(timeout))
    }

    pub fn wait_while_for<T>(
        &self,
        guard: &mut MutexGuard<'_, T>,
        mut must_wait: impl FnMut(&mut T) -> bool,
        timeout: Duration,
    ) -> WaitTimeoutResult {
        let deadline = clock::now().checked_add(timeout);
        while must_wait(guard) {
            if self.sleep(guard, deadline).timed_out() {
                return WaitTimeoutResult(true);
            }
        }
        WaitTimeoutResult(false)
    }
}

/// The standard lock without poisoning. After a panic the volume refuses writes by a flag of its own.
#[derive(Default, Debug)]
pub struct RwLock<T>(sync::RwLock<T>);

impl<T> RwLock<T> {
    pub fn new(value: T) -> RwLock<T> {
        RwLock(sync::RwLock::new(value))
    }

    #[inline]
    pub fn read(&self) -> sync::RwLockReadGuard<'_, T> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    #[inline]
    pub fn write(&self) -> sync::RwLockWriteGuard<'_, T> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::waits::{PATIENCE, let_time_pass};
    use std::thread;

    #[test]
    fn no_update_is_lost_among_plain_timed_and_fair_holders() {
        let counter = Mutex::new(0);
        let add = |round: u64| {
            let timeout = if round.is_multiple_of(2) { Duration::MAX } else { Duration::from_micros(round % 200) };
            let Some(mut guard) = counter.try_lock_for(timeout) else { return 0 };
            let before = *guard;
            if round.is_multiple_of(7) {
                let_time_pass(Duration::from_micros(20));
            }
            *guard = before + 1;
            if round.is_multiple_of(3) {
                MutexGuard::unlock_fair(guard);
            }
            1
        };
        let added: u64 = thread::scope(|scope| {
            let threads = [(); 6].map(|()| scope.spawn(|| (0..500).map(add).sum::<u64>()));
            threads.into_iter().map(|thread| thread.join().unwrap()).sum()
        });
        assert_eq!(*counter.try_lock().unwrap(), added);
    }

    #[test]
    fn a_thread_that_locks_in_a_loop_lets_a_sleeper_in() {
        let has_entered = Mutex::new(false);
        let mut guard = has_entered.lock();
        assert!(has_entered.try_lock_for(Duration::from_millis(1)).is_none());
        thread::scope(|scope| {
            scope.spawn(|| *has_entered.lock() = true);
            let begun = Instant::now();
            while !*guard && begun.elapsed() < PATIENCE {
                let_time_pass(2 * FAIR_EVERY);
                MutexGuard::unlocked(&mut guard, || ());
            }
            assert!(*{ guard });
        });
    }

    #[test]
    fn no_notification_is_lost_and_a_sleeper_that_timed_out_takes_none() {
        for (threads, notify) in [(2, Condvar::notify_one as fn(&Condvar)), (5, Condvar::notify_all)] {
            let turn = &Mutex::new(0);
            let moved = &Condvar::new();
            assert!(moved.wait_for(&mut turn.lock(), Duration::ZERO).timed_out());
            let take_turn = |own| {
                let mut turn = turn.lock();
                assert!(!moved.wait_while_for(&mut turn, |turn| *turn % threads != own, PATIENCE).timed_out());
                *turn += 1;
                drop(turn);
                notify(moved);
            };
            thread::scope(|scope| {
                for own in 0..threads {
                    scope.spawn(move || (0..200).for_each(|_| take_turn(own)));
                }
            });
            assert_eq!(*turn.lock(), 200 * threads);
        }
    }
}
