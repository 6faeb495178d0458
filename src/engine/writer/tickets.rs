//! Commits wait here until VDL reaches them. A thread sleeps, and an async task leaves a waker. Each waiter is woken
//! once, in LSN order. An empty commit does not advance VDL, so it also waits for a later fence check (I79).
//!
//! With synchronous commit, the VDL in this module never passes the end of the log in the bucket. A fence check of the
//! local slots then counts only after the shipper has confirmed, by a later request to the bucket, that this is still
//! the primary.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{EpochNumber, Lsn};
use crate::base::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use crate::base::sync::{Arc, Condvar, Mutex};
use std::collections::BTreeMap;
use std::task::Waker;

/// The commits of one open volume that wait for VDL.
pub struct CommitTickets {
    vdl: AtomicU64,
    /// Whether `TicketState::ended` is set. This copy is read often, and needs no lock.
    over: AtomicBool,
    state: Mutex<TicketState>,
    /// The number of the last fence check that has begun. Checks are numbered from 1, and only one runs at a time.
    check_begun: AtomicU64,
    /// The number of the last fence check that was clear.
    check_clear: AtomicU64,
    /// The highest fence check number that a commit has waited for.
    check_wanted: AtomicU64,
    /// With synchronous commit, the bucket must confirm after a fence check that this volume is still the primary. This
    /// is the number of the last check that needs no further confirmation. The next field is the number of the last
    /// check whose confirmation a commit waits for.
    confirmed: AtomicU64,
    confirmation_wanted: AtomicU64,
    thread_waits: AtomicU64,
    task_waits: AtomicU64,
}

/// How often the program's threads and tasks have begun to wait for a commit.
#[derive(Clone, Copy, Default)]
pub struct WaitCounts {
    pub threads: u64,
    pub tasks: u64,
}

/// The condition that must hold before a commit is acknowledged.
#[derive(Clone, Copy, Debug)]
pub struct Awaited {
    /// The address that VDL must reach before the commit is acknowledged.
    pub end: Lsn,
    /// The commit needs a clear fence check with at least this number. 0 if the commit needs only the usual check,
    /// which precedes every advance of VDL.
    pub check: u64,
    /// Whether the bucket must also confirm, after the fence check `check`, that this volume is still the primary.
    pub is_confirmed: bool,
}

impl From<Lsn> for Awaited {
    fn from(end: Lsn) -> Awaited {
        Awaited { end, check: 0, is_confirmed: false }
    }
}

struct TicketState {
    waiters: BTreeMap<(Lsn, u64), Waiter>,
    next: u64,
    ended: Option<EndReason>,
}

impl CommitTickets {
    pub fn new(vdl: Lsn) -> CommitTickets {
        let state = TicketState { waiters: BTreeMap::new(), next: 0, ended: None };
        CommitTickets {
            vdl: AtomicU64::new(vdl.0),
            over: AtomicBool::new(false),
            state: Mutex::new(state),
            check_begun: AtomicU64::new(0),
            check_clear: AtomicU64::new(0),
            check_wanted: AtomicU64::new(0),
            confirmed: AtomicU64::new(u64::MAX),
            confirmation_wanted: AtomicU64::new(0),
            thread_waits: AtomicU64::new(0),
            task_waits: AtomicU64::new(0),
        }
    }

    /// The VDL up to which commits have been acknowledged.
    pub fn vdl(&self) -> Lsn {
        Lsn(self.vdl.load(Ordering::Acquire))
    }

    /// Why no more commits are acknowledged; none while they are.
    pub fn ended(&self) -> Option<EndReason> {
        if self.is_over() { self.state.lock().ended.clone() } else { None }
    }

    /// No more commits are acknowledged.
    pub fn is_over(&self) -> bool {
        self.over.load(Ordering::SeqCst)
    }

    /// The number of the first fence check that begins after this call.
    pub fn next_check(&self) -> u64 {
        let begun = self.check_begun.load(Ordering::SeqCst);
        seeded_bug!(EmptyUnfenced: return 0);
        seeded_bug!(EmptyByOldFence: return begun);
        begun + 1
    }

    /// Whether a fence check with at least this number has found no other writer.
    pub fn is_clear(&self, check: u64) -> bool {
        check == 0 || self.check_clear.load(Ordering::SeqCst) >= check
    }

    fn is_checked(&self, awaited: Awaited) -> bool {
        self.is_clear(awaited.check)
            && (!awaited.is_confirmed || self.confirmed.load(Ordering::SeqCst) >= awaited.check)
    }

    /// Whether a commit is acknowledged.
    pub fn has_reached(&self, awaited: Awaited) -> bool {
        self.vdl() >= awaited.end && self.is_checked(awaited)
    }

    /// Requests a fence check if the commit still needs one, and returns whether it does. Nothing is requested until
    /// VDL has reached the commit, because the check that is made to advance VDL usually suffices.
    pub fn ask_for_check(&self, awaited: Awaited) -> bool {
        if self.is_checked(awaited) || self.vdl() < awaited.end {
            return false;
        }
        self.check_wanted.fetch_max(awaited.check, Ordering::SeqCst);
        if awaited.is_confirmed {
            self.confirmation_wanted.fetch_max(awaited.check, Ordering::SeqCst);
        }
        // Check again after requesting the fence check, to avoid a race with one that is just ending: either this
        // thread sees its result, or `check_is_clear` sees the request.
        !self.is_checked(awaited)
    }

    /// The number of the last clear fence check, if a commit has asked for a later one.
    pub fn wants_check_after(&self) -> Option<u64> {
        let clear = self.check_clear.load(Ordering::SeqCst);
        (self.check_wanted.load(Ordering::SeqCst) > clear && !self.is_over()).then_some(clear)
    }

    /// Numbers a new fence check. Call this before the check reads any claim.
    pub fn check_begins(&self) {
        self.check_begun.fetch_add(1, Ordering::SeqCst);
    }

    /// Records that the latest fence check was clear, and wakes all waiters that need a check.
    pub fn check_is_clear(&self) {
        let before = self.check_clear.swap(self.check_begun.load(Ordering::SeqCst), Ordering::SeqCst);
        if self.check_wanted.load(Ordering::SeqCst) > before {
            self.wake_after_check();
        }
    }

    fn wake_after_check(&self) {
        let woken: Vec<_> = self.state.lock().waiters.extract_if(..=(Lsn::NONE, u64::MAX), |_, _| true).collect();
        for (_, waiter) in woken {
            waiter.wake();
        }
    }

    /// The number of the last fence check that has begun.
    pub fn last_check(&self) -> u64 {
        self.check_begun.load(Ordering::SeqCst)
    }

    /// Records that, after the fence check with this number, the bucket confirmed that this volume is still the
    /// primary. Commits that wait for a later check need another confirmation.
    pub fn confirm(&self, check: u64) {
        self.confirmed.store(check, Ordering::SeqCst);
        self.wake_after_check();
    }

    /// Returns `Some` if a commit waits for the bucket to confirm that this volume is still the primary, and the
    /// commit's fence check has begun. The value is the number of the last fence check that the bucket has confirmed.
    pub fn wants_confirmation_after(&self) -> Option<u64> {
        let confirmed = self.confirmed.load(Ordering::SeqCst);
        (self.confirmation_wanted.load(Ordering::SeqCst).min(self.last_check()) > confirmed).then_some(confirmed)
    }

    /// The status of a commit.
    pub fn status(&self, awaited: impl Into<Awaited>) -> CommitStatus {
        let awaited = awaited.into();
        if self.has_reached(awaited) {
            return CommitStatus::Durable;
        }
        let state = self.state.lock();
        // VDL is read again under the lock, because it may have passed the commit just before the volume ended.
        match &state.ended {
            _ if self.has_reached(awaited) => CommitStatus::Durable,
            Some(ended) => CommitStatus::Ended(ended.clone()),
            None => CommitStatus::Waiting,
        }
    }

    /// Wakes `waiter` when VDL reaches the commit or the volume ends. If only a fence check is missing, this requests
    /// one, and the next clear check wakes the waiter. Returns the key for [`CommitTickets::forget`], or `None` if the
    /// commit's outcome is already known.
    pub fn register(&self, awaited: impl Into<Awaited>, waiter: Waiter) -> Option<(Lsn, u64)> {
        let awaited = awaited.into();
        let mut state = self.state.lock();
        let is_durable = self.vdl() >= awaited.end;
        if state.ended.is_some() || is_durable && !self.ask_for_check(awaited) {
            return None;
        }
        let key = (if is_durable { Lsn::NONE } else { awaited.end }, state.next);
        state.next += 1;
        if matches!(waiter, Waiter::Task(_)) {
            self.task_waits.fetch_add(1, Ordering::SeqCst);
        }
        state.waiters.insert(key, waiter);
        Some(key)
    }

    /// Counts one wait for a commit by an application thread.
    pub fn count_thread_wait(&self) {
        self.thread_waits.fetch_add(1, Ordering::SeqCst);
    }

    #[inline]
    pub fn wait_counts(&self) -> WaitCounts {
        WaitCounts { threads: self.thread_waits.load(Ordering::SeqCst), tasks: self.task_waits.load(Ordering::SeqCst) }
    }

    /// Wakes the thread that waits for the newest commit, without acknowledging the commit.
    pub fn wake_newest_thread(&self) {
        if let Some(Waiter::Thread(parked)) = self.state.lock().waiters.values().next_back() {
            parked.unpark();
        }
    }

    /// Unregisters a waiter.
    pub fn forget(&self, key: (Lsn, u64)) {
        self.state.lock().waiters.remove(&key);
    }

    /// Advances VDL, and wakes the waiters that it has reached in LSN order.
    pub fn advance(&self, vdl: Lsn) {
        let mut woken = Vec::new();
        {
            let mut state = self.state.lock();
            self.vdl.store(vdl.0, Ordering::Release);
            while let Some(entry) = state.waiters.first_entry() {
                if entry.key().0 > vdl {
                    break;
                }
                woken.push(entry.remove());
            }
        }
        for waiter in woken {
            waiter.wake();
        }
    }

    /// Stops acknowledging commits, and wakes all waiters. If called again, it keeps the first reason.
    pub fn end(&self, why: EndReason) {
        let woken = {
            let mut state = self.state.lock();
            state.ended.get_or_insert(why);
            self.over.store(true, Ordering::SeqCst);
            std::mem::take(&mut state.waiters)
        };
        for waiter in woken.into_values() {
            waiter.wake();
        }
    }

    /// Whether any thread or task waits for a commit.
    pub fn any(&self) -> bool {
        self.waiting() > 0
    }

    /// The number of threads and tasks that wait.
    pub fn waiting(&self) -> usize {
        self.state.lock().waiters.len()
    }
}

/// The status of a commit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CommitStatus {
    Durable,
    Waiting,
    /// This handle will never acknowledge the commit.
    Ended(EndReason),
}

/// Why no more commits are acknowledged.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum EndReason {
    /// The quorum of four slots was unavailable for too long, or the writer has hit a bug.
    Stalled(String),
    /// Another process has a higher epoch.
    Fenced(u64),
    /// The volume was demoted in favor of a standby.
    Demoted(String),
    /// The volume was closed, or its last handle was dropped.
    Closed,
}

impl std::fmt::Display for EndReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            EndReason::Stalled(why) | EndReason::Demoted(why) => f.write_str(why),
            EndReason::Fenced(epoch) => write!(f, "another process has taken over (epoch {})", EpochNumber(*epoch)),
            EndReason::Closed => f.write_str("the volume was closed"),
        }
    }
}

/// A thread or an async task that waits.
pub enum Waiter {
    Thread(Arc<Parked>),
    Task(Waker),
}

impl Waiter {
    fn wake(self) {
        match self {
            Waiter::Thread(parked) => parked.unpark(),
            // The waker is the executor's code. Its panic must not end the thread that processes completions.
            Waiter::Task(waker) => {
                let _ = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| waker.wake()));
            }
        }
    }
}

/// Lets one thread sleep. A wake-up before the sleep is not lost.
pub struct Parked {
    woken: Mutex<bool>,
    condition: Condvar,
}

impl Parked {
    pub fn new() -> Parked {
        Parked { woken: Mutex::new(false), condition: Condvar::new() }
    }

    pub fn unpark(&self) {
        *self.woken.lock() = true;
        self.condition.notify_one();
    }

    /// Sleeps until woken, for at most `timeout`.
    pub fn park(&self, timeout: std::time::Duration) {
        let mut woken = self.woken.lock();
        if !*woken {
            self.condition.wait_for(&mut woken, timeout);
        }
        *woken = false;
    }
}

#[cfg(all(test, not(quorate_loom)))]
mod tests {
    use super::*;
    use std::sync::atomic::AtomicUsize;
    use std::task::Wake;
    use std::time::Duration;

    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: std::sync::Arc<Self>) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    #[test]
    fn each_waiter_is_woken_once_when_its_lsn_is_durable_or_the_volume_ends() {
        let tickets = CommitTickets::new(Lsn(100));
        let count = std::sync::Arc::new(Count(AtomicUsize::new(0)));
        let waker = || Waiter::Task(Waker::from(count.clone()));
        assert!(tickets.register(Lsn(100), waker()).is_none());
        assert!(tickets.register(Lsn(200), waker()).is_some());
        let gone = tickets.register(Lsn(200), waker()).unwrap();
        assert!(tickets.register(Lsn(300), waker()).is_some());
        tickets.forget(gone);
        tickets.advance(Lsn(250));
        assert_eq!((count.0.load(Ordering::SeqCst), tickets.status(Lsn(200))), (1, CommitStatus::Durable));
        assert_eq!(tickets.status(Lsn(300)), CommitStatus::Waiting);
        tickets.end(EndReason::Fenced(4));
        tickets.end(EndReason::Closed);
        assert_eq!(
            (count.0.load(Ordering::SeqCst), tickets.status(Lsn(300))),
            (2, CommitStatus::Ended(EndReason::Fenced(4)))
        );
        assert_eq!(tickets.status(Lsn(250)), CommitStatus::Durable);
        assert!(!tickets.any());
    }

    #[test]
    fn a_commit_without_changes_waits_for_a_fence_check_that_begins_after_it() {
        let tickets = CommitTickets::new(Lsn(100));
        let count = std::sync::Arc::new(Count(AtomicUsize::new(0)));
        let waker = || Waiter::Task(Waker::from(count.clone()));
        tickets.check_begins();
        let empty = Awaited { end: Lsn(100), check: tickets.next_check(), is_confirmed: true };
        assert_eq!(tickets.wants_check_after(), None, "nobody waits");
        assert!(tickets.register(empty, waker()).is_some());
        tickets.check_is_clear();
        assert_eq!((tickets.status(empty), tickets.wants_check_after()), (CommitStatus::Waiting, Some(1)));
        assert!(tickets.register(empty, waker()).is_some());
        tickets.check_begins();
        tickets.check_is_clear();
        assert_eq!((tickets.status(empty), tickets.wants_check_after()), (CommitStatus::Durable, None));
        assert_eq!((count.0.load(Ordering::SeqCst), tickets.any()), (2, false));
        let late = Awaited { end: Lsn(100), check: tickets.next_check(), is_confirmed: true };
        tickets.end(EndReason::Fenced(4));
        assert_eq!(tickets.status(late), CommitStatus::Ended(EndReason::Fenced(4)));
        assert_eq!(tickets.status(empty), CommitStatus::Durable);
    }

    #[test]
    fn a_wake_up_before_the_sleep_is_not_lost() {
        let parked = Parked::new();
        parked.unpark();
        parked.park(Duration::from_secs(60));
    }
}
