//! Runs the replicator, which has no thread of its own. Whichever thread holds its lock runs it: a committing thread, a
//! thread that reports completions, or the background thread.

pub(crate) mod coding;
pub(crate) mod fetcher;
pub(crate) mod notices;
pub(crate) mod slow_slots;

use crate::base::backoff::Backoff;
use crate::base::bugs::seeded_bug;
use crate::base::locks::{Mutex, RwLock};
use crate::base::lsn::{Lsn, Slot, SlotSet, format};
use crate::engine::checkpoint::freed::FreedRanges;
use crate::engine::log::board::Board;
use crate::engine::quorum::epochs::{EpochEntry, extent_count, log_limit};
use crate::engine::writer::commit_timer::CommitTimer;
use crate::engine::writer::member_holds::Members;
use crate::engine::writer::pool::BlockingPool;
use crate::engine::writer::replication::notices::Notices;
use crate::engine::writer::replication::slow_slots::SlowSlots;
use crate::engine::writer::replicator::Replicator;
use crate::engine::writer::replicator::facts::{HealthFacts, SpaceFacts};
use crate::engine::writer::replicator::stagger::LATE;
use crate::engine::writer::shared::WriterCore;
use crate::engine::writer::tickets::{Awaited, EndReason, Parked, Waiter};
use crate::error::WriteError;
use crate::health::condition::Condition;
use crate::health::event::Event;
use crate::health::panics;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// How often a waiting thread runs the replicator, because nothing else drives its timers.
pub(crate) const TICK_INTERVAL: Duration = Duration::from_millis(100);

/// The minimum sleep of the thread that waits to send a delayed group. A minimum is needed because another thread may
/// hold the replicator's lock when the delay ends.
const HOLD_SLEEP_MIN: Duration = Duration::from_micros(100);

/// Repairs and scrubs the named forks of a volume, which the engine cannot open itself.
pub(crate) trait ForkUpkeep: Send + Sync {
    /// Schedules a search for forks that are missing some of their six copies, or are due for a scrub.
    fn check(self: Arc<Self>);

    /// Starts a scrub of all forks.
    fn scrub(self: Arc<Self>);

    /// Waits for the scrub of the forks, for at most `timeout`. True if it has left all forks complete, or none was
    /// started.
    fn wait_scrubbed(&self, timeout: Duration) -> bool;

    /// Why a scrub that is due or was requested cannot be done.
    fn failure(&self) -> Option<String>;

    /// Stops repairing and scrubbing the named forks for good, and closes the fork that was opened for that work.
    fn stop(&self);
}

/// The replicator behind its lock, and requests to run it.
pub(crate) struct Replication {
    core: Arc<WriterCore>,
    members: Arc<Members>,
    notices: Arc<Notices>,
    commit_timer: Arc<CommitTimer>,
    replicator: Mutex<Replicator>,
    /// A thread has asked for the replicator to be run, without waiting for the replicator's lock.
    requested: AtomicBool,
    /// Four slots had nothing to write when the replicator ran last: an append can be sent off at once.
    idle: AtomicBool,
    /// Until this time, in microseconds, appended log waits for more commits before it is written, even if the slots
    /// are idle.
    gathers_until_us: AtomicU64,
    /// Until this time, in microseconds, the open group waits for more commits from threads that were just
    /// acknowledged. 0 if it does not wait.
    holds_until_us: AtomicU64,
    /// The open group may be delayed until `holds_until_us`. This is the deadline for which a waiting thread has
    /// already set a timer, so that other threads need not set one.
    timed_hold_us: AtomicU64,
    slow: SlowSlots,
    /// Whether the page versions above VDL have been hidden from reads. That happens when the volume stops accepting
    /// commits for good.
    hidden: AtomicBool,
    /// Whether there are events to deliver to the user's callback.
    events_pending: AtomicBool,
    /// Held by the one thread that delivers events.
    delivering: Mutex<()>,
    /// The writer's conditions when they last changed, which have the causes of their events.
    conditions: Mutex<Vec<Condition>>,
    fork_upkeep: OnceLock<Arc<dyn ForkUpkeep>>,
    /// The address ranges of all epochs, minus the freed ranges.
    kept: RwLock<Vec<EpochEntry>>,
    /// The thread pool that runs the replicator on behalf of async tasks.
    poller: Arc<BlockingPool>,
    /// The error of the last fetch from the bucket for repair, if it failed.
    fetch_error: Mutex<Option<String>>,
}

/// The locked replicator. Dropping the guard runs any poll that was requested meanwhile.
pub(crate) struct ReplicatorGuard<'a> {
    replication: &'a Replication,
    replicator: Option<crate::base::locks::MutexGuard<'a, Replicator>>,
}

impl std::ops::Deref for ReplicatorGuard<'_> {
    type Target = Replicator;
    fn deref(&self) -> &Replicator {
        match &self.replicator {
            Some(replicator) => replicator,
            None => unreachable!("only the drop takes it"),
        }
    }
}

impl std::ops::DerefMut for ReplicatorGuard<'_> {
    fn deref_mut(&mut self) -> &mut Replicator {
        match &mut self.replicator {
            Some(replicator) => replicator,
            None => unreachable!("only the drop takes it"),
        }
    }
}

impl Drop for ReplicatorGuard<'_> {
    fn drop(&mut self) {
        self.replicator = None;
        if self.replication.requested.swap(false, Ordering::SeqCst) {
            self.replication.poll();
        }
    }
}

impl Replication {
    pub fn new(
        replicator: Replicator,
        core: Arc<WriterCore>,
        members: Arc<Members>,
        notices: Arc<Notices>,
        commit_timer: Arc<CommitTimer>,
    ) -> Replication {
        let kept = replicator.copies().kept().to_vec();
        Replication {
            core,
            members,
            notices,
            commit_timer,
            replicator: Mutex::new(replicator),
            requested: AtomicBool::new(false),
            idle: AtomicBool::new(true),
            gathers_until_us: AtomicU64::new(0),
            holds_until_us: AtomicU64::new(0),
            timed_hold_us: AtomicU64::new(0),
            slow: SlowSlots::new(),
            hidden: AtomicBool::new(false),
            events_pending: AtomicBool::new(false),
            delivering: Mutex::default(),
            conditions: Mutex::default(),
            fork_upkeep: OnceLock::new(),
            kept: RwLock::new(kept),
            poller: BlockingPool::new("quorate-pump", 1),
            fetch_error: Mutex::default(),
        }
    }

    /// Locks the replicator.
    pub fn lock(&self) -> ReplicatorGuard<'_> {
        ReplicatorGuard { replication: self, replicator: Some(self.replicator.lock()) }
    }

    /// Runs the replicator.
    pub fn poll(&self) {
        loop {
            self.run(&mut self.replicator.lock());
            // Run the replicator again if another thread asked for that while it was locked.
            if !self.requested.swap(false, Ordering::SeqCst) {
                return self.notify();
            }
        }
    }

    /// Runs the replicator. If another thread holds the replicator's lock, leaves the run to that thread.
    ///
    /// Committing threads must not wait for the lock. Each would get it only after its own commit was acknowledged, and
    /// before the other threads began their next commits. No commits would then share a group.
    pub fn poll_soon(&self) {
        self.requested.store(true, Ordering::SeqCst);
        while self.requested.load(Ordering::SeqCst) {
            let Some(mut replicator) = self.replicator.try_lock() else { return };
            self.requested.store(false, Ordering::SeqCst);
            self.run(&mut replicator);
        }
        self.notify();
    }

    fn run(&self, replicator: &mut Replicator) {
        self.hand_over_bad_copies(replicator);
        let idle = replicator.poll(self.core.clock.now());
        self.core.reads.pages.reader.source.set_read_last(replicator.copies().read_last());
        self.gathers_until_us.store(replicator.log_writer().gathers_until().as_micros() as u64, Ordering::Relaxed);
        self.idle.store(idle, Ordering::SeqCst);
        let held = replicator.log_writer().holds_until().map_or(0, |until| until.as_micros() as u64);
        if self.holds_until_us.load(Ordering::Relaxed) != held {
            self.holds_until_us.store(held, Ordering::SeqCst);
            if held != 0 {
                // The open group is being delayed for more commits. Wake a waiting thread, so that it sets a timer to
                // send the group.
                self.core.tickets.wake_newest_thread();
            }
        }
        for slot in Slot::ALL {
            self.core.reads.pages.reader.source.set_cursor(slot, replicator.quorum().cursor(slot));
        }
        self.slow.set(replicator.copies().lowest_cursor());
        if replicator.copies().has_events() {
            self.events_pending.store(true, Ordering::SeqCst);
        }
    }

    /// Reports bad copies that reads met, so that they are repaired.
    pub fn hand_over_bad_copies(&self, replicator: &mut Replicator) {
        for lsn in self.core.reads.pages.reader.source.take_bad_copies() {
            replicator.repair().report_bad_copy(lsn);
        }
    }

    /// Tells waiting threads that something may have changed. If the volume has stopped accepting commits for good,
    /// this also drops the page versions above VDL from memory, because a later recovery may discard them.
    pub fn notify(&self) {
        if self.events_pending.swap(false, Ordering::SeqCst) {
            self.core.background.wake_now();
        }
        if self.core.tickets.is_over() && !self.hidden.swap(true, Ordering::SeqCst) {
            self.hide_above_vdl();
            self.members.announce_end();
        }
        self.members.announce();
        self.notices.announce(&self.core.tickets);
        self.commit_timer.acknowledged(&self.core);
        self.core.progress.moved();
    }

    /// Drops all page versions above VDL from the overlay after the volume has become read-only, so that no read sees
    /// what a later recovery may discard.
    pub fn hide_above_vdl(&self) {
        let _append = self.core.log_buffer.lock();
        let map = self.core.reads.pages.map();
        let vdl = self.core.tickets.vdl();
        // Revoke the views of states above VDL, because page versions that they need are about to be dropped.
        let views = self.core.reads.views.lock().oldest();
        for view in views.iter().filter(|view| view.lsn() > vdl) {
            self.core.reads.revoke(view);
        }
        map.current.hide_from(vdl);
        if let Some(frozen) = &map.frozen {
            frozen.hide_from(vdl);
        }
    }

    /// Delivers events to the user's callback. Returns false if another thread is delivering. The callback may call the
    /// volume and even wait for a commit, so the replicator is not locked, and a thread that reports completions must
    /// not call this.
    pub fn deliver_events(&self) -> bool {
        let Some(_one) = self.delivering.try_lock() else { return false };
        loop {
            let events = self.lock().take_events();
            if events.is_empty() {
                return true;
            }
            let concerns_forks =
                |event: &Event| matches!(event, Event::SlotReturned { .. } | Event::SlotWhole { .. } | Event::Scrubbed);
            if events.iter().any(concerns_forks)
                && let Some(forks) = self.fork_upkeep()
            {
                forks.check();
            }
            let conditions = self.conditions.lock().clone();
            for event in events {
                self.core.options.deliver_among(event, &conditions);
            }
        }
    }

    /// Sets the object that repairs and scrubs the named forks. Only the first call has an effect.
    pub fn set_fork_upkeep(&self, upkeep: Arc<dyn ForkUpkeep>) {
        self.fork_upkeep.get_or_init(|| upkeep);
    }

    /// The object that repairs and scrubs the named forks. None if the volume can have no named forks, or is itself a
    /// fork that is open only as part of its parent's repair.
    pub fn fork_upkeep(&self) -> Option<Arc<dyn ForkUpkeep>> {
        self.fork_upkeep.get().cloned()
    }

    /// Waits until nothing is left to repair, for at most `timeout`. Returns whether every reachable slot has
    /// everything.
    pub fn wait_repaired(&self, timeout: Duration) -> bool {
        let deadline = self.core.clock.now().saturating_add(timeout);
        self.hurry();
        // Run the replicator's timers first, because the slots' directories may have been changed just before this
        // call.
        self.lock().tick(self.core.clock.now());
        loop {
            let turn = self.core.progress.turn();
            let outcome = self.lock().repair().outcome();
            // Before returning, deliver the repair's events to the user's callback.
            if let Some(is_complete) = outcome
                && self.deliver_events()
            {
                return is_complete;
            }
            let now = self.core.clock.now();
            if now >= deadline || self.core.tickets.ended().is_some() {
                return false;
            }
            self.core.background.wake();
            self.core.wait_for_progress(turn, (deadline - now).min(Duration::from_millis(20)));
        }
    }

    /// Waits for a fence check that begins after this call, for at most `timeout`. Returns whether it was clear. Unlike
    /// the wait of a commit it does not count as a stall.
    pub fn is_still_writer(&self, timeout: Duration) -> bool {
        let check = self.core.tickets.next_check();
        // Wait briefly even if `timeout` is zero. Without inotify, a fence check needs the slots' worker threads to
        // read the claims, which takes a moment.
        let deadline = self.core.clock.now().saturating_add(timeout.max(TICK_INTERVAL));
        while !self.core.tickets.is_over() && self.core.clock.now() < deadline {
            self.check_fence();
            let turn = self.core.progress.turn();
            if self.core.tickets.is_clear(check) {
                break;
            }
            self.core.wait_for_progress(turn, Duration::from_millis(5));
        }
        self.core.tickets.is_clear(check)
    }

    /// Waits at most `timeout` until a commit is acknowledged, or the volume stops accepting commits for good.
    pub fn wait_decided(&self, awaited: impl Into<Awaited>, timeout: Duration) {
        let awaited = awaited.into();
        let deadline = self.core.clock.now().saturating_add(timeout);
        let parked = Arc::new(Parked::new());
        let mut ticked = self.core.clock.now();
        // With `stagger`, wake up early: nothing else notices in time that one of the first four slots is late.
        let mut backoff = Backoff::new(if self.core.options.stagger { LATE } else { TICK_INTERVAL }, TICK_INTERVAL);
        let mut timed_hold_us = 0;
        loop {
            if self.core.tickets.ask_for_check(awaited) {
                self.poll_soon();
            }
            let now = self.core.clock.now();
            if self.core.tickets.has_reached(awaited) || self.core.tickets.is_over() || now >= deadline {
                if timed_hold_us != 0 && self.holds_until_us.load(Ordering::SeqCst) == timed_hold_us {
                    // This thread was the one that would send the delayed group when its delay ends. Wake another
                    // waiting thread to take over that duty.
                    self.timed_hold_us.store(0, Ordering::SeqCst);
                    self.core.tickets.wake_newest_thread();
                }
                return;
            }
            if now >= ticked + TICK_INTERVAL {
                // Run the replicator's timers here too, because the background thread may be stuck in a user's
                // callback, or even in this wait. Slots must still rejoin, and stalls must still time out.
                ticked = now;
                if let Some(mut replicator) = self.replicator.try_lock() {
                    replicator.tick(now);
                }
            }
            if self.core.drive() {
                continue;
            }
            let Some(key) = self.core.tickets.register(awaited, Waiter::Thread(parked.clone())) else { return };
            // Request a run of the replicator, which may have gone idle just before this commit's records reached the
            // log buffer.
            self.poll_soon();
            if !self.core.tickets.has_reached(awaited) {
                let mut sleep = (deadline - now).min(backoff.advance());
                let held = self.holds_until_us.load(Ordering::SeqCst);
                if held != 0 && (held == timed_hold_us || self.timed_hold_us.swap(held, Ordering::SeqCst) != held) {
                    timed_hold_us = held;
                    sleep = sleep.min(Duration::from_micros(held + 1).saturating_sub(now).max(HOLD_SLEEP_MIN));
                }
                parked.park(sleep);
            }
            self.core.tickets.forget(key);
        }
    }

    /// The freed ranges, according to the newest manifest.
    pub fn freed(&self) -> FreedRanges {
        self.lock().copies().freed().clone()
    }

    pub fn space_facts(&self) -> SpaceFacts {
        self.lock().space_facts()
    }

    pub fn health_facts(&self) -> HealthFacts {
        self.lock().health_facts()
    }

    pub fn live_slots(&self) -> SlotSet {
        self.lock().quorum().live()
    }

    /// See [`Replicator::hurry`].
    pub fn hurry(&self) {
        self.lock().hurry();
    }

    /// Applies the freed ranges of a manifest that four superblocks reference.
    pub fn apply_freed(&self, freed: &FreedRanges) {
        let mut replicator = self.lock();
        replicator.set_freed(freed.clone());
        let kept = replicator.copies().kept().to_vec();
        drop(replicator);
        self.core.log_buffer.set_limit(log_limit(&kept, self.core.options.extents_max()));
        *self.kept.write() = kept;
    }

    /// The lowest address at which log still exists.
    pub fn kept_from(&self) -> Lsn {
        self.kept.read().iter().find(|entry| entry.begin < entry.end).map_or(Lsn::NONE, |entry| entry.begin)
    }

    /// The total bytes of all extents that hold log, and the volume's size limit.
    pub fn log_bytes(&self, tail: Lsn) -> (u64, u64) {
        let held = extent_count(&self.kept.read(), tail);
        (held * format::EXTENT, self.core.options.extents_max() * format::EXTENT)
    }

    /// The error for an MTR that is refused because the log has reached its limit.
    pub fn volume_full(&self, tail: Lsn) -> WriteError {
        let (holds, limit) = self.log_bytes(tail);
        WriteError::VolumeFull { holds, most: limit }
    }

    /// Queues an event, and wakes the background thread to deliver it.
    pub fn report(&self, event: Event) {
        self.lock().report(event);
        self.core.background.wake_now();
    }

    /// Reports the events that have led to these conditions.
    pub fn report_conditions(&self, events: Vec<Event>, conditions: Vec<Condition>) {
        *self.conditions.lock() = conditions;
        events.into_iter().for_each(|event| self.report(event));
    }

    /// Records an action in the audit trail, if there is one.
    pub fn record(&self, action: crate::health::event::Action, subject: &str, failure: Option<String>) {
        if self.core.reads.is_here() {
            self.core.options.record(action, (self.core.epoch, self.core.tickets.vdl()), subject, failure, |event| {
                self.report(event)
            });
        }
    }

    /// Starts a fence check. If another process has claimed the volume, this writer soon stops accepting commits.
    pub fn check_fence(&self) {
        self.lock().want_fence_check();
        self.poll();
    }

    /// Calls `work`, and returns true only if `work` succeeds and no other writer has taken over (I79). This runs its
    /// own fence check, because `work` might write nothing, and then nothing else would start a fence check.
    pub fn done_as_writer(&self, timeout: Duration, work: impl FnOnce() -> bool) -> bool {
        let deadline = self.core.clock.now().saturating_add(timeout);
        self.core.reads.is_here() && work() && self.is_still_writer(deadline.saturating_sub(self.core.clock.now()))
    }

    /// Asks another thread to run the replicator, which checks the fence and starts writes. An async task must not wait
    /// for the replicator, nor for the background thread, which may be reading a disk.
    pub fn poll_elsewhere(self: &Arc<Self>) {
        if self.core.is_driven() {
            return self.poll_soon();
        }
        if self.poller.has_queue() {
            return;
        }
        let weak = Arc::downgrade(self);
        let poll = move || {
            or_end(&weak, || {
                if let Some(replication) = weak.upgrade() {
                    replication.poll_soon();
                }
            })
        };
        if self.poller.submit(Box::new(poll)).is_err() {
            self.core.background.wake_now();
        }
    }

    /// Whether a commit that was appended at this time, in microseconds, is sent off at once.
    ///
    /// While a log write is under way further commits join the next group, which is sent when that write ends.
    /// Otherwise a fast disk would get a write for each small commit.
    #[inline]
    pub fn sends_at_once(&self, appended_us: u64) -> bool {
        let gathers = appended_us < self.gathers_until_us.load(Ordering::Relaxed);
        self.idle.load(Ordering::SeqCst) && !gathers
    }

    pub fn slow_slots(&self) -> &SlowSlots {
        &self.slow
    }

    /// The shared log tail, from which members read. The first call creates it.
    pub fn board(&self, make: impl FnOnce() -> Arc<Board>) -> Arc<Board> {
        let mut replicator = self.lock();
        self.members.board(|| {
            let board = make();
            replicator.post_to(board.clone());
            seeded_bug!(PublishedShown: board.set_vdl(self.core.log_buffer.published()));
            board
        })
    }

    /// The error of the last fetch from the bucket for repair, if it failed.
    pub fn fetch_error(&self) -> Option<String> {
        self.fetch_error.lock().clone()
    }

    pub fn set_fetch_error(&self, why: Option<String>) {
        *self.fetch_error.lock() = why;
    }
}

/// Runs the work of a thread that the volume needs. If the work panics (a bug), the volume stops accepting commits. No
/// caller is then left waiting for work that will never be done.
pub(super) fn or_end(weak: &Weak<Replication>, work: impl FnOnce()) {
    if let Err(why) = panics::caught(work)
        && let Some(replication) = weak.upgrade()
    {
        replication
            .core
            .tickets
            .end(EndReason::Stalled(format!("{why}; open it again, and please report the error output")));
        replication.notify();
        replication.core.background.wake_now();
    }
}
