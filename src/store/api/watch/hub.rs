//! The one thread that finds the changes for all watches of a store. It also moves on the watches that nobody waits for,
//! so that they hold no old state.

use crate::base::lsn::Lsn;
use crate::base::time::NEVER;
use crate::engine::disk::limits::{PATIENCE, start_thread};
use crate::engine::writer::tickets::Parked;
use crate::health::panics;
use crate::store::api::read::ReadTxn;
use crate::store::api::watch::position::{WatchPosition, WatchRound, Watched};
use crate::store::api::watch::unread::{EncodedBatch, Unread};
use crate::store::error::StoreError;
use crate::volume::feed::Feed;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Weak};
use std::task::{Poll, Wake, Waker};
use std::time::{Duration, Instant};

/// The pause before the next round, if a newer state was durable and could not be read yet, as during a rewind.
const AGAIN: Duration = Duration::from_millis(5);
/// After a round the thread rests as long as the round took, and at most this long. So commits keep their processors.
const REST_MAX: Duration = Duration::from_millis(20);

/// Lets a thread sleep until a waker wakes it.
pub(super) struct Sleeper(pub Parked);

impl Wake for Sleeper {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// The watches of one store or member.
pub(crate) struct WatchHub {
    pub(super) feed: Feed,
    state: Mutex<HubState>,
    sleeper: Arc<Sleeper>,
}

#[derive(Default)]
struct HubState {
    watches: BTreeMap<u64, Weak<Subscription>>,
    next: u64,
    has_thread: bool,
}

/// The part of a watch that its user and the thread share. The thread ends when the last one is dropped.
pub(super) struct Subscription {
    pub hub: Arc<WatchHub>,
    number: u64,
    /// Held while disks are read, so never taken by a future.
    position: Mutex<WatchPosition>,
    inbox: Mutex<Inbox>,
}

struct Inbox {
    unread: Unread,
    /// It follows the unread changes.
    error: Option<StoreError>,
    /// There was an error. The thread tries again only when the user waits again.
    is_paused: bool,
    waker: Option<Waker>,
}

impl WatchHub {
    pub fn new(feed: Feed) -> Arc<WatchHub> {
        Arc::new(WatchHub { feed, state: Mutex::default(), sleeper: Arc::new(Sleeper(Parked::new())) })
    }

    /// Begins to find the changes after a state.
    pub(super) fn subscribe(
        self: &Arc<Self>,
        watched: Watched,
        base: ReadTxn,
    ) -> Result<Arc<Subscription>, StoreError> {
        let inbox = Inbox { unread: Unread::new(base.lsn()), error: None, is_paused: false, waker: None };
        let position = WatchPosition::new(watched, Arc::new(base));
        let mut state = self.state.lock();
        if !state.has_thread {
            let hub = self.clone();
            let started = start_thread("quorate-changes", 2 << 20, PATIENCE, move || hub.run());
            started.map_err(|none| StoreError::NoThread(none.into()))?;
            state.has_thread = true;
        }
        let number = state.next;
        state.next += 1;
        let new = Arc::new(Subscription { hub: self.clone(), number, position: position.into(), inbox: inbox.into() });
        state.watches.insert(number, Arc::downgrade(&new));
        self.wake();
        Ok(new)
    }

    pub(super) fn wake(&self) {
        self.sleeper.0.unpark();
    }

    /// Finds the changes that are durable now, before a close makes them unreadable.
    pub fn catch_up(&self) {
        if self.feed.check_here().is_err() {
            return;
        }
        let watches: Vec<_> = self.state.lock().watches.values().cloned().collect();
        if !watches.is_empty() {
            self.round(&watches);
        }
    }

    /// All watches. If there are none, the thread must end.
    fn watches(&self) -> Option<Vec<Weak<Subscription>>> {
        let mut state = self.state.lock();
        state.has_thread = !state.watches.is_empty();
        state.has_thread.then(|| state.watches.values().cloned().collect())
    }

    fn run(&self) {
        let waker = Waker::from(self.sleeper.clone());
        // A round gives the watches a new view, before the old one is revoked for its age.
        let sleep_max = (self.feed.view_time() / 4).clamp(AGAIN, NEVER);
        let mut last = None;
        let mut has_slept = true;
        while let Some(watches) = self.watches() {
            let begun = Instant::now();
            let seen = self.round(&watches);
            let is_held_up = !has_slept && seen.is_some() && seen == last;
            last = seen;
            std::thread::sleep(if is_held_up { AGAIN } else { begun.elapsed().min(REST_MAX) });
            has_slept = match seen {
                Some(seen) => self.feed.sleep(seen, &waker, || self.sleeper.0.park(sleep_max)),
                None => {
                    self.sleeper.0.park(NEVER);
                    true
                }
            };
        }
    }

    /// Moves each watch on. Returns an address that they have reached; none if all of them wait for their users.
    fn round(&self, watches: &[Weak<Subscription>]) -> Option<Lsn> {
        let seen = self.feed.newest().lsn();
        let mut round = WatchRound::new(&self.feed);
        let mut any_goes_on = false;
        for watch in watches.iter().filter_map(Weak::upgrade) {
            match panics::caught(|| watch.advance(&mut round)) {
                Ok(goes_on) => any_goes_on |= goes_on,
                Err(why) => watch.deliver(|inbox| inbox.fail(StoreError::Other(why.into()))),
            }
        }
        any_goes_on.then_some(seen)
    }
}

impl Inbox {
    fn fail(&mut self, e: StoreError) {
        self.error = Some(e);
        self.is_paused = true;
    }
}

impl Subscription {
    /// Finds the changes up to the round's state, as far as there is space for them. It reads disks. Returns false if the watch
    /// cannot go on before its user has taken changes or an error.
    pub fn advance(&self, round: &mut WatchRound<'_>) -> bool {
        let mut position = self.position.lock();
        loop {
            let inbox = self.inbox.lock();
            let free_space = inbox.unread.free_space();
            if inbox.is_paused || free_space == 0 && position.is_within_step() {
                return false;
            }
            drop(inbox);
            let was_within_step = position.is_within_step();
            let step = position.step(round, free_space);
            let is_level = !was_within_step && !position.is_within_step();
            // The last changes of a store that has ended come before its error.
            let end = round.feed_end().filter(|_| is_level);
            self.deliver(|inbox| match step {
                Ok(step) => {
                    inbox.unread.add(step.changes, step.reached);
                    end.into_iter().for_each(|e| inbox.fail(e));
                }
                Err(e) => inbox.fail(end.unwrap_or(e)),
            });
            if is_level {
                return !self.inbox.lock().is_paused;
            }
        }
    }

    /// Changes the inbox, and wakes the user if it has something.
    fn deliver(&self, change: impl FnOnce(&mut Inbox)) {
        let mut inbox = self.inbox.lock();
        change(&mut inbox);
        let is_ready = inbox.unread.has_batch() || inbox.error.is_some();
        let waker = inbox.waker.take_if(|_| is_ready);
        drop(inbox);
        // The waker is an executor's code. Its panic must not end the thread.
        drop(catch_unwind(AssertUnwindSafe(|| waker.map(Waker::wake))));
    }

    /// Lets a watch whose error was returned try again. Returns whether it is one.
    pub fn resume(&self) -> bool {
        let mut inbox = self.inbox.lock();
        inbox.error.is_none() && std::mem::take(&mut inbox.is_paused)
    }

    /// Takes the unread changes, or else the error. It never blocks.
    pub fn poll(&self, waker: &Waker) -> Poll<Result<EncodedBatch, StoreError>> {
        let is_resumed = self.resume();
        let mut inbox = self.inbox.lock();
        let was_full = inbox.unread.free_space() == 0;
        let taken = inbox.unread.take().map(Ok).or_else(|| inbox.error.take().map(Err));
        let earlier = std::mem::replace(&mut inbox.waker, taken.is_none().then(|| waker.clone()));
        drop(inbox);
        drop(earlier);
        if is_resumed || was_full {
            self.hub.wake();
        }
        taken.map_or(Poll::Pending, Poll::Ready)
    }

    pub fn forget_waker(&self) {
        let waker = self.inbox.lock().waker.take();
        drop(waker);
    }

    pub fn taken(&self) -> Lsn {
        self.inbox.lock().unread.taken()
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        if self.hub.feed.check_here().is_err() {
            return;
        }
        let mut state = self.hub.state.lock();
        state.watches.remove(&self.number);
        if state.watches.is_empty() {
            self.hub.wake();
        }
    }
}
