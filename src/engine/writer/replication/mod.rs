//! Runs the replicator. Committing threads, threads that report completions and the background thread all do: whichever
//! holds its lock.

pub(crate) mod cold;
pub(crate) mod fetcher;
pub(crate) mod notices;

use crate::base::backoff::Backoff;
use crate::base::lsn::{Lsn, Slot, format};
use crate::engine::checkpoint::freed::FreedRanges;
use crate::engine::quorum::epochs::{EpochEntry, extent_count, log_limit};
use crate::engine::writer::append::slow_slots::SlowSlots;
use crate::engine::writer::replicator::Replicator;
use crate::engine::writer::replicator::stagger::LATE;
use crate::engine::writer::tickets::{Awaited, Parked, Waiter};
use crate::engine::writer::{Writer, WriterCore};
use crate::error::WriteError;
use parking_lot::{Mutex, RwLock};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// How often a waiting thread runs the replicator: nothing reports that time has passed.
pub(crate) const AGAIN: Duration = Duration::from_millis(100);

/// The replicator behind its lock, and requests to run it.
pub(crate) struct Replication {
    replicator: Mutex<Replicator>,
    /// A thread has something for the replicator and did not wait for its lock.
    requested: AtomicBool,
    /// Four slots had nothing to write when the replicator ran last: an append can be sent off at once.
    pub idle: AtomicBool,
    /// Before this time, in microseconds, an append is not sent off although the slots are idle.
    pub gathers_until_us: AtomicU64,
    pub slow: SlowSlots,
    /// The volume has ended, and versions above VDL are hidden.
    hidden: AtomicBool,
    /// Events wait to be delivered.
    events_pending: AtomicBool,
    /// Held by the one thread that delivers events.
    delivering: Mutex<()>,
    /// The epoch history without freed ranges.
    kept: RwLock<Vec<EpochEntry>>,
}

/// The replicator, locked. A request that came meanwhile is served when this is dropped.
pub(crate) struct ReplicatorGuard<'a> {
    writer: &'a Writer,
    replicator: Option<parking_lot::MutexGuard<'a, Replicator>>,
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
        if self.writer.replication.requested.swap(false, Ordering::SeqCst) {
            self.writer.replication.poll(self.writer);
        }
    }
}

impl Replication {
    pub fn new(replicator: Replicator) -> Replication {
        let kept = replicator.kept().to_vec();
        Replication {
            replicator: Mutex::new(replicator),
            requested: AtomicBool::new(false),
            idle: AtomicBool::new(true),
            gathers_until_us: AtomicU64::new(0),
            slow: SlowSlots::new(),
            hidden: AtomicBool::new(false),
            events_pending: AtomicBool::new(false),
            delivering: Mutex::default(),
            kept: RwLock::new(kept),
        }
    }

    /// Locks the replicator.
    pub fn lock<'a>(&'a self, w: &'a Writer) -> ReplicatorGuard<'a> {
        ReplicatorGuard { writer: w, replicator: Some(self.replicator.lock()) }
    }

    /// Runs the replicator.
    pub fn poll(&self, w: &Writer) {
        loop {
            self.run(w, &mut self.replicator.lock());
            // A thread found the replicator locked meanwhile, and left its request.
            if !self.requested.swap(false, Ordering::SeqCst) {
                return self.notify(w);
            }
        }
    }

    /// Runs the replicator, or lets the thread that has the lock do it. If committing threads waited for the lock, each
    /// would find its commit acknowledged and the other threads' next commits not begun: no commits would share a
    /// group.
    pub fn poll_soon(&self, w: &Writer) {
        self.requested.store(true, Ordering::SeqCst);
        while self.requested.load(Ordering::SeqCst) {
            let Some(mut replicator) = self.replicator.try_lock() else { return };
            self.requested.store(false, Ordering::SeqCst);
            self.run(w, &mut replicator);
        }
        self.notify(w);
    }

    fn run(&self, w: &Writer, replicator: &mut Replicator) {
        self.hand_over_bad_copies(w, replicator);
        let idle = replicator.poll(w.clock.now());
        w.reads.pages.reader.source.set_read_last(replicator.read_last());
        self.gathers_until_us.store(replicator.gathers_until().as_micros() as u64, Ordering::Relaxed);
        self.idle.store(idle, Ordering::SeqCst);
        for slot in Slot::ALL {
            w.reads.pages.reader.source.set_cursor(slot, replicator.quorum().cursor(slot));
        }
        self.slow.set(replicator.lowest_cursor());
        if replicator.has_events() {
            self.events_pending.store(true, Ordering::SeqCst);
        }
    }

    /// Reports bad copies that reads met, so that they are repaired.
    pub fn hand_over_bad_copies(&self, w: &WriterCore, replicator: &mut Replicator) {
        w.reads.pages.reader.source.take_bad_copies().into_iter().for_each(|lsn| replicator.report_bad_copy(lsn));
    }

    /// Tells waiting threads that something may have changed. Once the volume has ended, hides versions that a later
    /// recovery may drop.
    pub fn notify(&self, w: &Writer) {
        if self.events_pending.swap(false, Ordering::SeqCst) {
            w.background.wake_now();
        }
        if w.tickets.is_over() && !self.hidden.swap(true, Ordering::SeqCst) {
            self.hide_above_vdl(w);
            w.members.announce_end();
        }
        w.members.announce();
        w.notices.announce(&w.tickets);
        w.commit_timer.acknowledged(w);
        w.progress.moved();
    }

    /// The volume turned read-only at VDL: a later recovery may drop newer versions, so no read may see them.
    fn hide_above_vdl(&self, w: &WriterCore) {
        let _append = w.log_buffer.lock();
        let map = w.reads.pages.map();
        let vdl = w.tickets.vdl();
        // A view of a newer state loses versions: its reads fail from now on.
        let views = w.reads.views.lock().oldest();
        views.iter().filter(|view| view.lsn() > vdl).for_each(|view| w.reads.revoke(view));
        map.current.hide_from(vdl);
        if let Some(frozen) = &map.frozen {
            frozen.hide_from(vdl);
        }
    }

    /// Delivers events to the user's callback. No lock is held, because the callback may call the volume, and may even
    /// wait for a commit: so a thread that reports completions must not do this. False if another thread is delivering.
    pub fn deliver_events(&self, w: &Writer) -> bool {
        let Some(_one) = self.delivering.try_lock() else { return false };
        loop {
            let events = self.lock(w).take_events();
            if events.is_empty() {
                return true;
            }
            events.into_iter().for_each(|event| w.options.deliver(event));
        }
    }

    /// Waits until nothing is left to repair, for at most `most`. Returns whether every reachable slot has everything.
    pub fn wait_repaired(&self, w: &Writer, most: Duration) -> bool {
        let deadline = w.clock.now().saturating_add(most);
        self.lock(w).hurry();
        // The directories may have been changed immediately before this call.
        self.lock(w).tick(w.clock.now());
        loop {
            let turn = w.progress.turn();
            let healed = self.lock(w).repair_outcome();
            // The caller's events are delivered before this returns.
            if let Some(whole) = healed.filter(|_| self.deliver_events(w)) {
                return whole;
            }
            let now = w.clock.now();
            if now >= deadline || w.tickets.ended().is_some() {
                return false;
            }
            w.background.wake();
            w.wait_for_progress(turn, (deadline - now).min(Duration::from_millis(20)));
        }
    }

    /// Waits for a fence check that begins after this call, for at most `most`. Returns whether it was clear. Unlike
    /// the wait of a commit it does not count as a stall.
    pub fn is_still_writer(&self, w: &Writer, most: Duration) -> bool {
        let check = w.tickets.next_check();
        // Without inotify the slots' workers answer, and that takes a moment.
        let deadline = w.clock.now().saturating_add(most.max(AGAIN));
        while !w.tickets.is_over() && w.clock.now() < deadline {
            w.check_fence();
            let turn = w.progress.turn();
            if w.tickets.is_clear(check) {
                break;
            }
            w.wait_for_progress(turn, Duration::from_millis(5));
        }
        w.tickets.is_clear(check)
    }

    /// Waits until a commit is acknowledged or the volume ends, for at most `most`.
    pub fn wait_decided(&self, w: &Writer, awaited: impl Into<Awaited>, most: Duration) {
        let awaited = awaited.into();
        let deadline = w.clock.now().saturating_add(most);
        let parked = Arc::new(Parked::new());
        let mut ticked = w.clock.now();
        // Nothing else notices in time that one of the first four slots is late.
        let mut backoff = Backoff::new(if w.options.stagger { LATE } else { AGAIN }, AGAIN);
        loop {
            if w.tickets.ask_for_check(awaited) {
                self.poll_soon(w);
            }
            let now = w.clock.now();
            if w.tickets.has_reached(awaited) || w.tickets.is_over() || now >= deadline {
                return;
            }
            if now >= ticked + AGAIN {
                // The background thread may be in the user's callback, which may be what waits here. Slots must still
                // rejoin, and stalls end.
                ticked = now;
                if let Some(mut replicator) = self.replicator.try_lock() {
                    replicator.tick(now);
                }
            }
            if w.drive() {
                continue;
            }
            let Some(key) = w.tickets.register(awaited, Waiter::Thread(parked.clone())) else { return };
            // The replicator may have gone idle just before the append was published.
            self.poll_soon(w);
            if !w.tickets.has_reached(awaited) {
                parked.park((deadline - now).min(backoff.advance()));
            }
            w.tickets.forget(key);
        }
    }

    /// The freed ranges, according to the newest manifest.
    pub fn freed(&self, w: &Writer) -> FreedRanges {
        self.lock(w).freed().clone()
    }

    /// A named manifest frees these ranges.
    pub fn apply_freed(&self, w: &Writer, freed: &FreedRanges) {
        let mut replicator = self.lock(w);
        replicator.set_freed(freed.clone());
        let kept = replicator.kept().to_vec();
        drop(replicator);
        w.log_buffer.set_limit(log_limit(&kept, w.options.extents_max()));
        *self.kept.write() = kept;
        w.cleaner.exhausted.store(false, Ordering::Relaxed);
    }

    /// No log is kept below this address.
    pub fn kept_from(&self) -> Lsn {
        self.kept.read().iter().find(|entry| entry.begin < entry.end).map_or(Lsn::NONE, |entry| entry.begin)
    }

    /// The bytes of all extents that hold log, and the limit.
    pub fn log_bytes(&self, w: &WriterCore, tail: Lsn) -> (u64, u64) {
        let held = extent_count(&self.kept.read(), tail);
        (held * format::EXTENT, w.options.extents_max() * format::EXTENT)
    }

    /// The error for an MTR that is refused because the log has reached its limit.
    pub fn volume_full(&self, w: &WriterCore, tail: Lsn) -> WriteError {
        let (holds, most) = self.log_bytes(w, tail);
        WriteError::VolumeFull { holds, most }
    }
}
