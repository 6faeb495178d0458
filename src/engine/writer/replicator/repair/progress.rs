//! Reports how far repair has come, and lets erasure coding take turns with it.

use crate::base::lsn::{Lsn, Slot};
use crate::engine::checkpoint::freed;
use crate::engine::format::superblock::ScrubMark;
use crate::engine::repair::damage::KnownDamage;
use crate::engine::writer::replicator::copy_set::CopySet;
use crate::engine::writer::replicator::repair::Repair;
use crate::health::{Gap, RepairHealth};
use std::time::Duration;

impl Repair {
    pub fn is_paused(&self) -> bool {
        self.scheduler.paused
    }

    pub fn scrub_mark(&self) -> ScrubMark {
        self.scheduler.mark
    }

    /// Tells repair whether erasure coding is running. While it is, no repair job may start.
    pub fn set_waits_for_coding(&mut self, waits: bool) {
        self.waits_for_coding = waits;
    }

    /// Repair may leave a stripe in the wrong form: as a full copy instead of a fragment, or the reverse. Removes the
    /// lowest such stripe from the list, and returns it.
    pub fn take_unswapped(&mut self) -> Option<Lsn> {
        self.unswapped.take()
    }

    /// Something is to be repaired, checked or scrubbed now.
    pub(super) fn has_work(&self, copies: &CopySet) -> bool {
        let has_gaps = copies.quorum.live().iter().any(|slot| !copies.quorum.past_gaps(slot).is_empty());
        let can_check = !copies.unchecked.is_empty() && copies.is_quiet();
        let is_scrubbing = self.scheduler.is_scrubbing();
        self.scheduler.has_bad_copies() || !self.scheduler.paused && (has_gaps || can_check || is_scrubbing)
    }

    /// Whether a slot has recently had no space to fill its gaps.
    pub fn lacks_space(&self, now: Duration) -> bool {
        self.slots.iter().any(|slot| now < slot.no_space_until)
    }

    /// Whether the slot has a gap and no space to fill it.
    pub fn is_full(&self, slot: Slot, copies: &CopySet) -> bool {
        self.slots[slot.index()].is_full && !copies.quorum.past_gaps(slot).is_empty()
    }

    /// Resumes the repair of full slots after erasure coding has freed space.
    pub fn has_space_again(&mut self) {
        for slot in &mut self.slots {
            slot.no_space_until = Duration::ZERO;
        }
    }

    /// Whether the gaps of live slots can be filled, as far as is known.
    pub fn can_fill_gaps(&self, now: Duration) -> bool {
        !self.scheduler.paused && !self.lacks_space(now) && self.scheduler.unrepairable() == 0
    }

    /// Bad or missing copies are being repaired.
    pub fn is_filling_gaps(&self, copies: &CopySet) -> bool {
        let has_gaps = copies.quorum.live().iter().any(|slot| !copies.quorum.past_gaps(slot).is_empty());
        copies.may_repair() && (self.scheduler.has_bad_copies() || has_gaps && self.can_fill_gaps(copies.now))
    }

    /// See [`RepairScheduler::pause_after`](crate::engine::repair::scheduler::RepairScheduler::pause_after).
    pub fn pause_after(&self, took: Duration, now: Duration) -> Duration {
        self.scheduler.pause_after(took, now)
    }

    /// When repair is due next, or `None` if no timer is pending.
    pub fn due(&self, copies: &CopySet) -> Option<Duration> {
        let answers = self.running().map(|running| running.until).min();
        if !self.has_work(copies) {
            return answers;
        }
        let next_job = if copies.may_repair() { self.scheduler.due(copies.now) } else { None };
        let pauses = self.slots.iter().flat_map(|slot| [slot.unreadable_until, slot.no_space_until]);
        let pause = pauses.filter(|until| *until > copies.now).min();
        [answers, next_job, pause].into_iter().flatten().min()
    }

    /// The bytes of log that repair and the scrub still have to compare, summed over the live slots.
    pub(super) fn bytes_left(&self, copies: &CopySet) -> u64 {
        let live = copies.quorum.live();
        let gaps: u64 = live.iter().map(|slot| copies.bytes_lacking(slot)).sum();
        let bytes_in = |gap: Gap| freed::bytes_in(&copies.kept, gap.from, gap.to);
        let scrub: u64 = self.scheduler.scrub_left().into_iter().map(bytes_in).sum();
        gaps + live.len() as u64 * (bytes_in(copies.unchecked) + scrub)
    }

    pub fn damage(&self, copies: &CopySet) -> KnownDamage {
        self.damage.within(&copies.kept)
    }

    pub fn health(&self, copies: &CopySet) -> RepairHealth {
        let scheduler = &self.scheduler;
        let counts = &copies.events.counts;
        let left = self.bytes_left(copies);
        let done = self.bytes_at_begin.saturating_sub(left);
        let took = self.begun_at.map_or(Duration::ZERO, |begun_at| copies.now.saturating_sub(begun_at));
        let per_second = if took.is_zero() { 0 } else { (done as f64 / took.as_secs_f64()) as u64 };
        RepairHealth {
            busy: self.has_work(copies) || self.running().next().is_some(),
            paused: scheduler.paused,
            bytes_left: left,
            bytes_done: done,
            bytes_per_second: per_second,
            left: (per_second > 0).then(|| Duration::from_secs(left / per_second)),
            unchecked: copies.unchecked,
            mends: counts.mends,
            mended_bytes: counts.mended_bytes,
            superblocks_mended: counts.superblocks,
            differences: counts.differs,
            unmendable: scheduler.unrepairable(),
            scrub_at: scheduler.mark.at,
            scrubbed: copies.faults.record().scrubbed(),
            scrubs: scheduler.rounds,
            events_untold: counts.untold,
        }
    }
}
