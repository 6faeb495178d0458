//! Punches freed ranges of the log on the slots, and removes segments of which nothing is left.
//!
//! A slot punches a range only after four superblocks reference the manifest that freed the range, and after a later
//! fence check (I41). An opener that claims after that check reads the same manifest. An opener that claimed earlier
//! may still need what an older manifest points to, but the check detects such an opener. Addresses are never reused,
//! so a slot may punch late, twice, or in a later process (I43).
//!
//! A slot leaves the ranges that readers hold (`reader_holds`), and is asked about them again until they are released.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, SLOTS, Slot};
use crate::engine::checkpoint::freed::{FreedRanges, LogRange, bytes_in};
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::slot::job::{Job, JobKind};
use crate::engine::writer::replicator::copy_set::CopySet;
use crate::engine::writer::replicator::fence::FenceChecks;
use std::time::Duration;

/// The pause before a slot tries again after punching has failed, or readers have held a range.
const RETRY_DELAY: Duration = Duration::from_secs(1);

pub struct Punching {
    /// Freed ranges that no view can read.
    punchable: FreedRanges,
    /// The ranges that earlier writers have freed.
    inherited: FreedRanges,
    slots: [SlotPunching; SLOTS],
}

#[derive(Default)]
struct SlotPunching {
    /// Ranges that this process's manifests freed, and that the slot has not punched yet.
    pending: Vec<LogRange>,
    /// Whether the slot may have missed punching some freed ranges, because a process died while punching or the slot
    /// was unavailable. If so, the slot punches all freed ranges again.
    may_have_missed: bool,
    /// The ranges that the slot's worker is punching.
    in_work: Vec<LogRange>,
    retry_at: Duration,
    /// Ranges that the slot has left because readers hold them.
    held: FreedRanges,
    /// One address in `held`, and since when it has been there. This measures how long readers keep log.
    held_since: Option<(Lsn, Duration)>,
    /// When the slot last reported on the `held` ranges.
    asked_at: Duration,
    /// Whether the next job punches the ranges that readers hold.
    overrules_readers: bool,
}

impl SlotPunching {
    /// The bytes of log that readers hold. Ranges of earlier writers do not count: most were punched long ago, and a
    /// reader that is opening the volume holds them all for a moment.
    fn bytes_held(&self, inherited: &FreedRanges, history: &EpochHistory) -> u64 {
        let own = self.held.ranges().iter().flat_map(|range| inherited.lacks(*range));
        own.map(|range| bytes_in(history.entries(), range.from, range.to)).sum()
    }

    /// Queues the ranges that readers held, unless they are queued already.
    fn queue_held(&mut self) {
        if self.pending.is_empty() && self.in_work.is_empty() {
            self.pending.extend(self.held.ranges());
        }
    }
}

impl Punching {
    pub fn new(freed: FreedRanges) -> Punching {
        let slot = |_| SlotPunching { may_have_missed: true, ..SlotPunching::default() };
        Punching { inherited: freed.clone(), punchable: freed, slots: Slot::ALL.map(slot) }
    }

    pub fn punchable(&self) -> &FreedRanges {
        &self.punchable
    }

    /// The end of the last punchable range.
    pub fn end(&self) -> Lsn {
        self.punchable.ranges().last().map_or(Lsn::NONE, |range| range.to)
    }

    /// Adds freed ranges that no view can read any more. Adjacent unused addresses between epochs are punched with
    /// them.
    fn add(&mut self, ranges: &[LogRange], history: &EpochHistory) {
        let before = self.punchable.clone();
        for range in ranges {
            self.punchable.add(*range);
        }
        self.punchable.absorb(history);
        // Queue only the newly freed ranges for punching, because the earlier ones may cover most of the address space.
        let new: Vec<LogRange> = self.punchable.ranges().iter().flat_map(|range| before.lacks(*range)).collect();
        for slot in &mut self.slots {
            slot.pending.extend(&new);
        }
    }

    /// Makes the slot punch all freed ranges again, because it may have missed some.
    pub fn may_have_missed(&mut self, slot: Slot) {
        self.slots[slot.index()].may_have_missed = true;
    }

    fn has_work(&self, slot: Slot) -> bool {
        let slot = &self.slots[slot.index()];
        let missed = slot.may_have_missed && !self.punchable.ranges().is_empty();
        seeded_bug!(PunchForgotten: missed = false);
        missed || !slot.pending.is_empty()
    }

    /// A live slot has ranges to punch, or is punching.
    pub fn is_busy(&self, copies: &CopySet) -> bool {
        copies.quorum.live().iter().any(|slot| self.has_work(slot) || copies[slot].has_job(JobKind::Punch))
    }

    /// Whether a live slot has yet to punch log that this process's checkpoints have freed.
    pub fn has_new_ranges(&self, copies: &CopySet) -> bool {
        copies.quorum.live().iter().any(|slot| !self.slots[slot.index()].pending.is_empty())
    }

    /// The slot has ranges to punch, and can do it now.
    fn can_punch(&self, slot: Slot, copies: &CopySet, now: Duration) -> bool {
        // The slot must first write its log up to the end of the freed ranges. A write after the punch would allocate
        // the space again.
        let end = self.end();
        seeded_bug!(PunchAhead: end = Lsn::NONE);
        let is_written = copies.quorum.cursor(slot).is_some_and(|cursor| end <= cursor);
        // Do not punch while late writes of an earlier process can land, or before the slot's tail files are merged.
        // Either would allocate the punched space again.
        let is_quiet = copies.drained || copies[slot].merged;
        let is_idle = !copies[slot].has_job(JobKind::Punch) && now >= self.slots[slot.index()].retry_at;
        is_written && is_quiet && is_idle && self.has_work(slot)
    }

    /// Starts a punch job on each slot that can punch. Call this only after a clear fence check.
    pub fn begin(&mut self, copies: &mut CopySet) {
        for slot in Slot::ALL {
            if !self.can_punch(slot, copies, copies.now) {
                continue;
            }
            let all = self.punchable.ranges().to_vec();
            let work = &mut self.slots[slot.index()];
            // Each job covers the ranges that readers held, so that its result replaces them.
            let mut pending = std::mem::take(&mut work.pending);
            if !work.held.ranges().is_empty() {
                let mut joined = work.held.clone();
                for range in pending {
                    joined.add(range);
                }
                pending = joined.ranges().to_vec();
            }
            let runs = if std::mem::take(&mut work.may_have_missed) { all.clone() } else { pending };
            work.in_work.clone_from(&runs);
            let spares_readers = !std::mem::take(&mut work.overrules_readers) && !copies[slot].full;
            copies.give(slot, Job::Punch { runs, all, geometry: copies.geometry, epoch: copies.epoch, spares_readers });
        }
        copies.disk.submit();
    }

    /// Handles the end of a punch job. `held` has the ranges that it has left to readers. It is `None` after a
    /// failure, and the job's ranges are then retried later.
    pub fn ended(&mut self, slot: Slot, held: Option<FreedRanges>, copies: &mut CopySet) {
        let work = &mut self.slots[slot.index()];
        let ranges = std::mem::take(&mut work.in_work);
        if let Some(held) = held {
            let has_punched = held.ranges() != ranges;
            let lowest = held.ranges().first().map(|range| (range.from, copies.now));
            work.held_since = work.held_since.filter(|(lsn, _)| held.holds(*lsn)).or(lowest);
            work.overrules_readers &= lowest.is_some();
            work.held = held;
            work.asked_at = copies.now;
            if work.overrules_readers || copies[slot].full {
                work.queue_held();
            }
            if has_punched && copies.quorum.away(slot).is_none() {
                copies.gave_space_back(slot);
            }
        } else {
            work.pending.extend(ranges);
            work.retry_at = copies.now + RETRY_DELAY;
        }
        copies.publish_space();
    }
}

/// The interface through which the cleaner passes freed ranges to the slots for punching.
pub struct PunchingHandle<'a> {
    pub(super) punching: &'a mut Punching,
    pub(super) copies: &'a CopySet,
    pub(super) fence: &'a mut FenceChecks,
}

impl PunchingHandle<'_> {
    /// Queues freed ranges for punching. No view may be able to read them any more.
    pub fn add(&mut self, ranges: &[LogRange]) {
        if !ranges.is_empty() {
            self.punching.add(ranges, &self.copies.history);
            self.fence.check_punch_again();
        }
    }

    /// Has the slots try again to punch the ranges that readers held, if that is due or `is_urgent`. Returns the time
    /// until the next try, or `None` if readers hold nothing.
    pub fn retry_held(&mut self, now: Duration, is_urgent: bool) -> Option<Duration> {
        let mut next = None;
        for slot in self.copies.quorum.live().iter() {
            let work = &mut self.punching.slots[slot.index()];
            if work.held_since.is_some() {
                if is_urgent || now >= work.asked_at + RETRY_DELAY {
                    work.queue_held();
                }
                next = Some(RETRY_DELAY);
            }
        }
        next
    }

    /// Ends the holds of readers on each slot where they keep more than `bytes_max` of log, or have kept log for
    /// `time_max`. Returns the end of the log that is taken from them, if any.
    pub fn overrule_readers(&mut self, now: Duration, time_max: Duration, bytes_max: u64) -> Option<Lsn> {
        let Punching { slots, inherited, .. } = &mut *self.punching;
        let mut end = None;
        for work in slots.iter_mut().filter(|work| !work.overrules_readers) {
            let Some((_, since)) = work.held_since else { continue };
            if now.saturating_sub(since) >= time_max || work.bytes_held(inherited, &self.copies.history) > bytes_max {
                work.overrules_readers = true;
                work.held_since = None;
                work.queue_held();
                end = end.max(work.held.ranges().last().map(|range| range.to));
            }
        }
        end
    }

    /// The bytes of freed log that readers keep, on the slot where they keep the most.
    pub fn bytes_held(&self) -> u64 {
        let Punching { slots, inherited, .. } = &*self.punching;
        let held = |slot: Slot| slots[slot.index()].bytes_held(inherited, &self.copies.history);
        self.copies.quorum.live().iter().map(held).max().unwrap_or(0)
    }

    /// Whether a live slot has ranges to punch, or is punching.
    pub fn is_busy(&self) -> bool {
        self.punching.is_busy(self.copies)
    }

    /// Whether a slot can punch now.
    pub fn is_ready(&self, now: Duration) -> bool {
        Slot::ALL.into_iter().any(|slot| self.punching.can_punch(slot, self.copies, now))
    }

    /// Freed ranges that no view reads.
    #[cfg(feature = "sim")]
    pub fn punchable(&self) -> &FreedRanges {
        self.punching.punchable()
    }

    /// Makes the slot punch all freed ranges again.
    #[cfg(test)]
    pub fn punch_all_again(&mut self, slot: Slot) {
        self.punching.may_have_missed(slot);
    }

    /// Describes the slots that still have freed ranges to punch, for the simulator's diagnostics.
    #[cfg(feature = "sim")]
    pub fn report(&self) -> String {
        let describe = |slot: Slot| {
            format!("{slot}: cursor {:?}, merged {}", self.copies.quorum.cursor(slot), self.copies[slot].merged)
        };
        let all: Vec<String> =
            Slot::ALL.into_iter().filter(|slot| self.punching.has_work(*slot)).map(describe).collect();
        format!("{all:?}, drained {}, last {:?}", self.copies.drained, self.punchable().ranges().last())
    }
}
