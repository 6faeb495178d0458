//! The requests that the repair code receives. They come from readers, from users, and from the thread that fetches log
//! from the bucket.

#[cfg(feature = "sim")]
use crate::base::lsn::Slot;
use crate::base::lsn::{Lsn, SlotSet};
use crate::engine::quorum::vote::Join;
use crate::engine::repair::copies::{LogPart, SlotCopy};
use crate::engine::writer::replicator::copy_set::CopySet;
use crate::engine::writer::replicator::repair::{Fetching, Repair};
use crate::engine::writer::replicator::superblocks::Superblocks;
use crate::health::RepairHealth;
use crate::health::event::Event;
use std::time::Duration;

/// Lets the rest of the writer start repairs and scrubs, and ask for their outcome.
pub struct RepairHandle<'a> {
    pub(in super::super) repair: &'a mut Repair,
    pub(in super::super) copies: &'a mut CopySet,
    pub(in super::super) superblocks: &'a mut Superblocks,
}

impl RepairHandle<'_> {
    pub fn health(&self) -> RepairHealth {
        self.repair.health(self.copies)
    }

    /// Schedules the repair of a bad copy that a reader has found.
    pub fn report_bad_copy(&mut self, lsn: Lsn) {
        self.repair.scheduler.report_bad_copy(lsn);
        self.copies.events.push(Event::BadCopy { lsn });
    }

    /// Pauses or resumes repair. During a pause, only the bad copies that readers find are repaired.
    pub fn pause(&mut self, paused: bool) {
        self.repair.scheduler.paused = paused;
    }

    /// Begins a scrub of the whole log, at full speed.
    pub fn scrub_now(&mut self, wall_us: u64) {
        self.repair.wall_clock = (wall_us, self.copies.now);
        self.repair.scheduler.scrub_now(self.copies.quorum.vdl_group(), wall_us);
        self.repair.damage.scrub_begins();
        self.superblocks.check_all();
    }

    /// Advances the scrub if it is behind its schedule of one pass per `period`. Returns the time until the next call.
    pub fn pace_scrub(&mut self, wall_us: u64, period: Duration) -> Option<Duration> {
        self.repair.wall_clock = (wall_us, self.copies.now);
        let scheduler = &mut self.repair.scheduler;
        if self.copies.closing || self.copies.tickets.is_over() || scheduler.paused {
            return None;
        }
        let is_at_start = scheduler.mark.at.is_none();
        let wait = scheduler.pace(&self.copies.kept, self.copies.quorum.vdl_group(), wall_us, period);
        if wait.is_zero() && is_at_start {
            self.superblocks.check_all();
        }
        Some(wait)
    }

    /// Sets the channel on which repair requests groups from the bucket when no slot has them.
    pub fn set_fetcher(&mut self, fetcher: crossbeam_channel::Sender<LogPart>) {
        self.repair.fetcher = Some(fetcher);
    }

    /// Records the groups that were fetched from the bucket for the range being repaired, if that range starts at
    /// `from`.
    pub fn fetched(&mut self, from: Lsn, copy: SlotCopy) {
        if let Some(running) = &mut self.repair.reading
            && matches!(running.fetching, Fetching::Asked(at) if at == from)
        {
            running.fetching = Fetching::Answered(copy);
        }
    }

    /// Retries the ranges of the log for which repair found no good copy.
    pub fn try_all_again(&mut self) {
        self.repair.try_all_again();
    }

    /// Changes the URL of the bucket that is being restored, and retries the repairs that have failed.
    #[cfg(feature = "backup")]
    pub fn upstream_moved(&mut self, url: &str) {
        for upstream in self.copies.slots.iter_mut().filter_map(|copy| copy.superblock.upstream.as_mut()) {
            upstream.url = url.into();
        }
        self.superblocks.mark_outdated();
        self.try_all_again();
    }

    /// True once all reachable slots are repaired, and false if the remaining gaps have no reachable good copy. None
    /// while repair continues, or while a slot that became unavailable has not been retried yet.
    pub fn outcome(&self) -> Option<bool> {
        let RepairHandle { repair, copies, superblocks } = self;
        let live = copies.quorum.live();
        let scheduler = &repair.scheduler;
        let untried = SlotSet::ALL.minus(live).minus(copies.which(|copy| copy.rejoin_failed));
        let continues = repair.is_running() || scheduler.has_bad_copies() || scheduler.is_urgent();
        if continues || !superblocks.are_settled(copies) || untried.len() > 0 {
            return None;
        }
        let is_complete = |slot| copies.quorum.past_gaps(slot).is_empty() && copies[slot].superblock.join == Join::Full;
        let is_checked = copies.unchecked.is_empty();
        if is_checked && live.iter().all(is_complete) {
            return Some(true);
        }
        let is_stuck = repair.stuck && scheduler.unrepairable() > 0 && !scheduler.paused && is_checked;
        is_stuck.then_some(false)
    }

    /// Describes the repair work that is left, for the simulator's diagnostics.
    #[cfg(feature = "sim")]
    pub fn report(&self) -> String {
        let RepairHandle { repair, copies, superblocks } = self;
        let scheduler = &repair.scheduler;
        let describe = |slot: Slot| {
            let cursor = copies.quorum.cursor(slot);
            let gaps = copies.quorum.gaps(slot);
            format!("{slot}: cursor {cursor:?}, {:?}, gaps {gaps:?}", copies[slot].superblock.join)
        };
        format!(
            "to {}, slots {:?}, unchecked {:?}, drained {}, jobs {}, bad copies {}, \
             scrub {}, superblocks settled {}, unrepairable {}",
            copies.quorum.vdl_group(),
            Slot::ALL.map(describe),
            copies.unchecked,
            copies.drained,
            repair.running().count(),
            scheduler.has_bad_copies(),
            scheduler.is_urgent(),
            superblocks.are_settled(copies),
            scheduler.unrepairable()
        )
    }
}
