//! The single thread that finds the changes for all watches of a store. It also advances the watches that nobody is
//! waiting on, so that they hold no old state.
//!
//! Up-to-date watches share one state, and advance together as a [group](WatchGroup). When a commit affects a watch,
//! the watch leaves the group and gets its own position. It rejoins once it has reached the group's state again. In
//! each round of the thread, only the watches with their own position cause work.
//!
//! Lock order: the group, a position, an inbox, and then the group's state or the hub's state.

use crate::base::clock;
use crate::base::locks::{Mutex, MutexGuard};
use crate::base::lsn::Lsn;
use crate::base::tagged_lsn::TaggedLsn;
use crate::base::time::NEVER;
use crate::engine::disk::limits::{RESOURCE_TIMEOUT, start_thread};
use crate::engine::writer::tickets::Parked;
use crate::health::panics;
use crate::store::api::read::ReadTxn;
use crate::store::api::watch::position::{WatchPosition, WatchRound, Watched, tagged_lsn};
use crate::store::api::watch::unread::{EncodedBatch, Unread};
use crate::store::api::watch::watch_group::WatchGroup;
use crate::store::error::StoreError;
use crate::volume::feed::Feed;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Weak};
use std::task::{Poll, Wake, Waker};
use std::time::Duration;

/// How long the watch thread waits before it tries again, if a newer state was durable but could not be read yet, as
/// during a rewind.
const RETRY_DELAY: Duration = Duration::from_millis(5);
/// After each round of advancing the watches, the watch thread sleeps as long as the round took, up to this limit, to
/// leave the CPU to commits.
const PAUSE_MAX: Duration = Duration::from_millis(20);
/// If the last commits affected no watch, the watch thread sleeps for this many times as long as it took to check those
/// commits.
const IDLE_PAUSE_FACTOR: u32 = 16;

/// Lets a thread sleep until a waker wakes it.
pub(super) struct ThreadWaker(pub Parked);

impl Wake for ThreadWaker {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// The watches of one store or member.
pub(crate) struct WatchHub {
    pub(super) feed: Feed,
    /// The watches that have caught up and advance together. The watch thread holds this lock for a whole round of
    /// advancing the watches, so the methods of a watch never take it.
    group: Mutex<WatchGroup<Weak<SharedWatch>>>,
    /// The state that all up-to-date watches share, as one group. `None` if the group is empty. Before this state
    /// advances, every watch that the newer state affects leaves the group.
    group_state: Mutex<Option<Arc<ReadTxn>>>,
    /// The starting state of the newest watch created since the watch thread's last round. Further new watches can
    /// share this state.
    last_base: Mutex<Weak<ReadTxn>>,
    state: Mutex<HubState>,
    sleeper: Arc<ThreadWaker>,
    /// For tests: how many times the watch thread has advanced a watch individually.
    #[cfg(test)]
    steps: Mutex<usize>,
}

#[derive(Default)]
struct HubState {
    /// The number of watches.
    count: usize,
    /// The watches that are advanced individually, rather than together with the group of up-to-date watches.
    single: BTreeMap<u64, Weak<SharedWatch>>,
    /// The watches that were dropped since the watch thread's last round. The thread may still have to remove them from
    /// the group of watches that advance together.
    dropped: Vec<u64>,
    next: u64,
    has_thread: bool,
}

/// The result of one round of the watch thread, in which it advances the watches to the newest state.
struct RoundEnd {
    /// An LSN that the watches have reached. `None` if every watch is waiting for its user to take changes or an error.
    seen: Option<Lsn>,
    /// Whether all watches advanced together in this round of the watch thread, so that none needed work of its own.
    was_idle: bool,
}

/// The part of a watch that its user and the watch thread share. The thread ends when the last watch is dropped.
pub(super) struct SharedWatch {
    pub hub: Arc<WatchHub>,
    number: u64,
    watched: Watched,
    /// How far the watch has advanced on its own. `None` while it advances together with the other up-to-date watches.
    /// This lock is held during disk reads, so a future never takes it.
    position: Mutex<Option<WatchPosition>>,
    inbox: Mutex<Inbox>,
}

struct Inbox {
    unread: Unread,
    /// An error to return after the unread changes.
    error: Option<StoreError>,
    /// Whether the watch has hit an error. The watch thread then retries it only when its user waits again.
    is_paused: bool,
    /// Whether the watch is in the group of up-to-date watches, which advance together. If so, the watch has no
    /// position of its own, and `unread` has all its undelivered changes up to the group's state.
    follows_group: bool,
    waker: Option<Waker>,
}

impl WatchHub {
    pub fn new(feed: Feed) -> Arc<WatchHub> {
        Arc::new(WatchHub {
            feed,
            group: Mutex::new(WatchGroup::new()),
            group_state: Mutex::default(),
            last_base: Mutex::default(),
            state: Mutex::default(),
            sleeper: Arc::new(ThreadWaker(Parked::new())),
            #[cfg(test)]
            steps: Mutex::default(),
        })
    }

    /// The newest state. Watches that start together share one view, because each open view makes it slower to open
    /// another view.
    pub(super) fn newest(&self) -> Result<Arc<ReadTxn>, StoreError> {
        let view = self.feed.newest();
        let last = self.last_base.lock().upgrade();
        if let Some(same) = last.filter(|last| last.lsn() == view.lsn() && last.snapshot().view.state().check().is_ok())
        {
            return Ok(same);
        }
        let new = Arc::new(ReadTxn::of(view)?);
        *self.last_base.lock() = Arc::downgrade(&new);
        Ok(new)
    }

    /// Registers a watch for the changes after the state `base`, and starts the watch thread if needed.
    pub(super) fn subscribe(
        self: &Arc<Self>,
        watched: Watched,
        base: Arc<ReadTxn>,
    ) -> Result<Arc<SharedWatch>, StoreError> {
        let inbox = Inbox {
            unread: Unread::new(tagged_lsn(&base)),
            error: None,
            is_paused: false,
            follows_group: false,
            waker: None,
        };
        let position = Mutex::new(Some(WatchPosition::new(watched.clone(), base)));
        let mut state = self.state.lock();
        if !state.has_thread {
            let hub = self.clone();
            let started = start_thread("quorate-changes", 2 << 20, RESOURCE_TIMEOUT, move || hub.run());
            started.map_err(StoreError::NoThread)?;
            state.has_thread = true;
        }
        let number = state.next;
        state.next += 1;
        let new = Arc::new(SharedWatch { hub: self.clone(), number, watched, position, inbox: inbox.into() });
        state.count += 1;
        state.single.insert(number, Arc::downgrade(&new));
        self.wake();
        Ok(new)
    }

    pub(super) fn wake(&self) {
        self.sleeper.0.unpark();
    }

    /// Finds the changes that are durable now, before a close makes them unreadable.
    pub fn catch_up(&self) {
        if self.feed.check_here().is_ok() && self.state.lock().count > 0 {
            self.round();
        }
    }

    /// Whether any watch is left. If not, the watch thread must end.
    fn keeps_thread(&self) -> bool {
        let mut group = self.group.lock();
        let mut state = self.state.lock();
        state.has_thread = state.count > 0;
        if state.has_thread {
            return true;
        }
        state.dropped.clear();
        drop(state);
        *group = WatchGroup::new();
        self.set_group_state(None);
        false
    }

    fn set_group_state(&self, state: Option<Arc<ReadTxn>>) {
        let earlier = std::mem::replace(&mut *self.group_state.lock(), state);
        drop(earlier);
    }

    fn run(&self) {
        let waker = Waker::from(self.sleeper.clone());
        // The volume revokes a view that stays open too long. So the watch thread must wake up in time to give the
        // watches a new view.
        let sleep_max = (self.feed.view_time() / 4).clamp(RETRY_DELAY, NEVER);
        let mut last = None;
        let mut has_slept = true;
        while self.keeps_thread() {
            let begun = clock::now();
            let RoundEnd { seen, was_idle } = self.round();
            let is_stalled = !has_slept && seen.is_some() && seen == last;
            last = seen;
            let pause = clock::since(begun) * if was_idle { IDLE_PAUSE_FACTOR } else { 1 };
            clock::sleep(if is_stalled { RETRY_DELAY } else { pause.min(PAUSE_MAX) });
            has_slept = match seen {
                Some(seen) => self.feed.sleep(seen, &waker, || self.sleeper.0.park(sleep_max)),
                None => {
                    self.sleeper.0.park(NEVER);
                    true
                }
            };
        }
    }

    /// Runs one round of the watch thread. First advances the up-to-date watches to the newest state, as one group.
    /// Then advances each other watch individually.
    fn round(&self) -> RoundEnd {
        let mut group = self.group.lock();
        *self.last_base.lock() = Weak::new();
        let seen = self.feed.newest().lsn();
        let mut round = WatchRound::new(&self.feed);
        let dropped = std::mem::take(&mut self.state.lock().dropped);
        for number in dropped {
            drop(group.remove(number));
        }
        self.move_group(&mut group, &mut round);
        let single: Vec<_> = self.state.lock().single.values().cloned().collect();
        let mut any_can_advance = !group.is_empty();
        for watch in single.iter().filter_map(Weak::upgrade) {
            #[cfg(test)]
            {
                *self.steps.lock() += 1;
            }
            let step = || {
                let mut position = watch.position.lock();
                let should_continue = watch.advance(&mut position, &mut round);
                if should_continue {
                    watch.join(&mut position, &mut group);
                }
                should_continue
            };
            match panics::caught(step) {
                Ok(should_continue) => any_can_advance |= should_continue,
                Err(why) => watch.deliver(|inbox| inbox.fail(StoreError::Other(why.into()))),
            }
        }
        RoundEnd { seen: any_can_advance.then_some(seen), was_idle: single.is_empty() }
    }

    /// Advances the group of up-to-date watches, which share one state, to the newest state. A watch whose keys may
    /// have changed leaves the group, and is then advanced individually.
    fn move_group(&self, group: &mut WatchGroup<Weak<SharedWatch>>, round: &mut WatchRound<'_>) {
        let Some(old) = self.group_state.lock().clone() else { return };
        let mut affected = Vec::new();
        let compare = || {
            if let Some(e) = round.feed_end() {
                return Err(e);
            }
            let new = round.newest()?;
            if new.lsn() > old.lsn() && !group.is_empty() {
                group.take_affected(round.comparison(&old, &new), &mut affected)?;
            }
            // Switch to the new view even if nothing has changed, because the volume revokes a view that stays open too
            // long.
            Ok::<_, StoreError>(if new.lsn() < old.lsn() { old.clone() } else { new })
        };
        let new = panics::caught(compare).ok().and_then(Result::ok);
        if new.is_none() {
            // Comparing the states has failed, so take all watches out of the group that advances together. Each watch
            // then hits the error by itself, and recovers from it or reports it.
            group.take_all(&mut affected);
        }
        for watch in affected.iter().filter_map(Weak::upgrade) {
            watch.leave_group(&mut watch.position.lock());
        }
        self.set_group_state(if group.is_empty() { None } else { new });
    }

    /// For tests: how often a watch was advanced individually, and how many lookups were made for the group of watches
    /// that advance together. None until all watches are in that group and the group has reached `lsn`.
    #[cfg(test)]
    pub(super) fn work_at(&self, lsn: Lsn) -> Option<(usize, usize)> {
        let group = self.group.lock();
        let is_there = self.group_state.lock().as_ref().is_some_and(|state| state.lsn() >= lsn);
        (is_there && self.state.lock().single.is_empty()).then(|| (*self.steps.lock(), group.lookups))
    }
}

impl Inbox {
    fn fail(&mut self, e: StoreError) {
        self.error = Some(e);
        self.is_paused = true;
    }
}

impl SharedWatch {
    /// Locks the watch's queue of unread changes. If the watch is in the group of watches that advance together, first
    /// records how far that group has advanced.
    fn inbox(&self) -> MutexGuard<'_, Inbox> {
        let mut inbox = self.inbox.lock();
        self.note_group_state(&mut inbox);
        inbox
    }

    /// If the watch is in the group of watches that advance together, records in `inbox` how far that group has
    /// advanced, and returns the group's state.
    fn note_group_state(&self, inbox: &mut Inbox) -> Option<Arc<ReadTxn>> {
        if !inbox.follows_group {
            return None;
        }
        let state = self.hub.group_state.lock().clone()?;
        inbox.unread.add(Vec::new(), Some(tagged_lsn(&state)));
        Some(state)
    }

    /// Takes the watch out of the group of watches that advance together, if it is a member. The watch continues on its
    /// own from the state that the group has reached.
    fn leave_group(self: &Arc<Self>, position: &mut Option<WatchPosition>) {
        let mut inbox = self.inbox.lock();
        let Some(state) = self.note_group_state(&mut inbox) else { return };
        inbox.follows_group = false;
        *position = Some(WatchPosition::new(self.watched.clone(), state));
        self.hub.state.lock().single.insert(self.number, Arc::downgrade(self));
    }

    /// Adds the watch to the group of watches that advance together, if the watch has reached the group's state or the
    /// group is empty.
    fn join(self: &Arc<Self>, position: &mut Option<WatchPosition>, group: &mut WatchGroup<Weak<SharedWatch>>) {
        let Some(own) = position.as_ref().and_then(WatchPosition::reached) else { return };
        let state = self.hub.group_state.lock().clone().unwrap_or_else(|| own.clone());
        if state.lsn() != own.lsn() || self.inbox.lock().is_paused {
            return;
        }
        // If adding the watch to the group of up-to-date watches fails, the watch stays on its own. It reports the
        // error when it is next advanced.
        if group.add(self.number, &self.watched, Arc::downgrade(self), &state).is_ok() {
            self.hub.set_group_state(Some(state));
            self.inbox.lock().follows_group = true;
            self.hub.state.lock().single.remove(&self.number);
            *position = None;
        }
    }

    /// Collects the watch's changes up to the newest durable state, on the caller's thread rather than the watch
    /// thread.
    pub fn catch_up(self: &Arc<Self>) {
        let feed = &self.hub.feed;
        let mut round = WatchRound::new(feed);
        let newest = feed.newest().lsn();
        let followed = self.note_group_state(&mut self.inbox.lock()).map(|state| state.lsn());
        if followed.is_some_and(|lsn| lsn >= newest) && round.feed_end().is_none() {
            return;
        }
        let mut position = self.position.lock();
        self.leave_group(&mut position);
        self.advance(&mut position, &mut round);
    }

    /// Advances the watch to the newest state that the watch thread knows, collecting changes while there is space to
    /// queue them for the user. May read from disk. Returns false if the watch cannot continue until its user has taken
    /// changes or an error.
    fn advance(&self, position: &mut Option<WatchPosition>, round: &mut WatchRound<'_>) -> bool {
        let Some(position) = position else { return true };
        loop {
            let inbox = self.inbox.lock();
            let free_space = inbox.unread.free_space();
            if inbox.is_paused || free_space == 0 && position.is_within_step() {
                return false;
            }
            drop(inbox);
            let was_within_step = position.is_within_step();
            let step = position.step(round, free_space);
            let is_caught_up = !was_within_step && !position.is_within_step();
            // If the store has stopped providing new states, give the watch its remaining changes first, and the error
            // only after them.
            let end = round.feed_end().filter(|_| is_caught_up);
            self.deliver(|inbox| match step {
                Ok(step) => {
                    inbox.unread.add(step.changes, step.reached);
                    if let Some(e) = end {
                        inbox.fail(e);
                    }
                }
                Err(e) => inbox.fail(end.unwrap_or(e)),
            });
            if is_caught_up {
                return !self.inbox.lock().is_paused;
            }
        }
    }

    /// Applies `change` to the watch's queue of unread changes, and wakes the watch's user if a batch or an error is
    /// ready.
    fn deliver(&self, change: impl FnOnce(&mut Inbox)) {
        let mut inbox = self.inbox.lock();
        change(&mut inbox);
        let is_ready = inbox.unread.has_batch() || inbox.error.is_some();
        let waker = if is_ready { inbox.waker.take() } else { None };
        drop(inbox);
        if let Some(waker) = waker {
            // The waker is code of the user's async executor. If it panics, the watch thread must not end.
            drop(catch_unwind(AssertUnwindSafe(|| waker.wake())));
        }
    }

    /// Unpauses a watch whose error has been returned to its user. Returns whether the watch was unpaused.
    pub fn resume(&self) -> bool {
        let mut inbox = self.inbox.lock();
        inbox.error.is_none() && std::mem::take(&mut inbox.is_paused)
    }

    /// Takes the unread changes, or else the error. It never blocks.
    pub fn poll(&self, waker: &Waker) -> Poll<Result<EncodedBatch, StoreError>> {
        let is_resumed = self.resume();
        let mut inbox = self.inbox();
        let was_full = inbox.unread.free_space() == 0;
        let taken = match inbox.unread.take() {
            Some(batch) => Some(Ok(batch)),
            None => inbox.error.take().map(Err),
        };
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

    pub fn taken(&self) -> TaggedLsn {
        self.inbox().unread.taken()
    }
}

impl Drop for SharedWatch {
    fn drop(&mut self) {
        if self.hub.feed.check_here().is_err() {
            return;
        }
        let mut state = self.hub.state.lock();
        state.count -= 1;
        state.single.remove(&self.number);
        state.dropped.push(self.number);
        if state.count == 0 {
            self.hub.wake();
        }
    }
}
