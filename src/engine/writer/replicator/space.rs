//! Allocates space on every slot ahead of the log's tail, in steps that grow with the write rate.

use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet, format};
use crate::engine::checkpoint::freed::bytes_in;
use crate::engine::disk::ALLOCATION_STEP_MIN;
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::quorum::epochs::reach;
use crate::engine::slot::job::{Job, JobKind};
use crate::engine::slot::reserve::{self, ReserveParts, SpaceNeed};
use crate::engine::writer::headroom::reserved_space;
use crate::engine::writer::replicator::copy_set::CopySet;
use crate::engine::writer::replicator::stall::StallWatch;
use std::time::Duration;

/// The least space that a slot is asked to allocate at once. A new writer starts with this amount.
const ALLOCATION_MIN: u64 = ALLOCATION_STEP_MIN;
/// The bytes that a full slot tries to allocate at once. This is small, because the other slot on its disk may need the
/// remaining space.
const FULL_SLOT_STEP: u64 = format::BLOCK_MAX;
/// A close leaves this much space allocated ahead of the log, so that the next writer's first commits need not wait for
/// an allocation.
const FIRST_COMMITS_BYTES: u64 = 64 << 10;
/// The most space that a slot is asked to allocate at once.
const ALLOCATION_MAX: u64 = format::EXTENT;
/// A writer allocates at most as many bytes at once as it has written so far. But it may always allocate this many.
const NEW_WRITER_STEP: u64 = 4 << 20;
/// Space that is not strictly needed is not allocated on a disk with fewer free bytes than this.
#[cfg(feature = "mount")]
const OFFER_FREE_MIN: u64 = 64 << 20;
/// The amount of space allocated at once is doubled if the last allocation is used up within this time.
const STEP_TIME_MIN: Duration = Duration::from_secs(1);

pub struct SpaceAhead {
    /// The address up to which every slot should have space.
    target: Lsn,
    step: u64,
    step_max: u64,
    /// When `target`, the address up to which the slots should allocate space, was last raised.
    moved_at: Duration,
    /// Some appends serve to free space. They need space allocated up to this address, and on a full disk they take it
    /// from the reserve.
    urgent: Lsn,
    /// The appends that may use the largest part of the reserve need space up to this address: see
    /// [`SpaceNeed::Reclaim`].
    reclaiming: Lsn,
    /// The address up to which removals of keys need space. They may use only part of the reserve: see
    /// [`SpaceNeed::Removal`].
    removing: Lsn,
    /// The address up to which a store's merges need space: see [`SpaceNeed::Merge`].
    merging: Lsn,
    /// The intended size of the part of the reserve that is kept for removing keys. None until a store has set it.
    for_removals: Option<u64>,
    /// The intended size of the part of the reserve that is kept for merges. That part is allocated only once
    /// `for_removals` is set.
    for_merges: u64,
    /// The bytes of inserts in the largest journal, and the bytes of all sorted runs. They determine `for_merges`, the
    /// part of the reserve that is kept for merges.
    inserted: u64,
    in_runs: u64,
    /// The slots whose reserve still has to be resized.
    to_resize: SlotSet,
    /// The maximum bytes that one job allocates on each slot. It shrinks as the disk fills up, so that the last free
    /// space is used too.
    job_bytes_max: [u64; SLOTS],
    /// The priority with which each slot was last asked to allocate space.
    asked: [SpaceNeed; SLOTS],
    /// For each full slot, the highest priority at which a request for space has failed. A request with a higher
    /// priority may use more of the reserve, and so may still succeed.
    exhausted: [SpaceNeed; SLOTS],
}

impl SpaceAhead {
    pub fn new(begin: Lsn) -> SpaceAhead {
        SpaceAhead {
            target: begin,
            step: ALLOCATION_MIN,
            step_max: ALLOCATION_MAX,
            moved_at: Duration::ZERO,
            urgent: begin,
            reclaiming: begin,
            removing: begin,
            merging: begin,
            for_removals: None,
            for_merges: 0,
            inserted: 0,
            in_runs: 0,
            to_resize: SlotSet::NONE,
            job_bytes_max: [ALLOCATION_MAX; SLOTS],
            asked: [SpaceNeed::Commit; SLOTS],
            exhausted: [SpaceNeed::Commit; SLOTS],
        }
    }

    /// Keeps space allocated ahead of the log. When the end of the log nears `target`, the address up to which the
    /// slots should have space, this raises `target` and asks the slots to allocate up to it.
    pub fn extend(&mut self, copies: &mut CopySet, now: Duration) {
        if copies.tickets.is_over() {
            return;
        }
        // Ordinary commits must leave some space unused for appends that free space, so allocate that much extra beyond
        // the end of the log.
        let tail = copies.log.tail() + reserved_space(&copies.log, copies.log.tail());
        // The next writer's epoch could begin at `limit`. Allocate only below that address, because a clean close
        // releases no space above it.
        let limit = reach(copies.log.tail());
        if copies.log.tail() <= copies.quorum.begin() {
            // Nothing is appended yet. Ask only for as much space as the last close left allocated, so that a writer
            // that only reads neither allocates nor releases any.
            self.target = self.target.max((tail + FIRST_COMMITS_BYTES).ceil(ALLOCATION_MIN).min(limit));
        } else if !copies.closing && tail + self.step / 2 >= self.target && self.target < limit {
            if self.target > copies.quorum.begin() && now < self.moved_at + STEP_TIME_MIN {
                self.step = (self.step * 2).min(self.step_max);
            }
            self.moved_at = now;
            // Allocate at most as many bytes ahead of the log as this writer has written so far, so that a killed
            // process leaves little space unused.
            let written = copies.log.tail() - copies.quorum.begin();
            self.step = self.step.min(written.max(NEW_WRITER_STEP));
            self.target = (tail + self.step).ceil(ALLOCATION_MIN).min(limit);
        }
        if self.to_resize != SlotSet::NONE {
            self.resize_reserves(copies);
        }
        let pg_size = copies.geometry.pg_size;
        let epoch = copies.epoch;
        for slot in copies.quorum.live().iter() {
            let from = copies.quorum.allocated_to(slot);
            let copy = &copies[slot];
            let (need, until) = if copy.full { self.highest_need(from) } else { (SpaceNeed::Commit, self.target) };
            if !copy.full {
                self.exhausted[slot.index()] = SpaceNeed::Commit;
            }
            let waits = copy.full && need <= self.exhausted[slot.index()] && now < copy.retry_at;
            if from < until && !waits && !copy.has_job(JobKind::Allocate) {
                let to = until.min(from + self.job_bytes_max[slot.index()]);
                self.asked[slot.index()] = need;
                let log_bytes = if copies.cold().is_on() { bytes_in(&copies.kept, Lsn::NONE, to) } else { 0 };
                let parts = ReserveParts {
                    written: copies.log.written_below(from),
                    fragments: reserve::cold_size(log_bytes),
                    removals: self.for_removals.unwrap_or(0),
                    merges: self.for_merges,
                };
                copies.give(slot, Job::Allocate { from, to, need, parts, pg_size, epoch });
            }
        }
    }

    /// Several kinds of append may be waiting for space above `from`. Returns the kind with the highest priority for
    /// using the reserve. Also returns the address up to which a full slot should allocate for that kind.
    fn highest_need(&self, from: Lsn) -> (SpaceNeed, Lsn) {
        let needs = [
            (SpaceNeed::Reclaim, self.reclaiming),
            (SpaceNeed::Upkeep, self.urgent),
            (SpaceNeed::Removal, self.removing),
            (SpaceNeed::Merge, self.merging),
        ];
        match needs.into_iter().find(|(_, end)| from < *end) {
            Some((need, end)) => (need, end.ceil(FULL_SLOT_STEP)),
            None => (SpaceNeed::Commit, self.target),
        }
    }

    fn resize_reserves(&mut self, copies: &mut CopySet) {
        for slot in self.to_resize.and(copies.quorum.live()).iter() {
            if !copies[slot].has_job(JobKind::Reserve) {
                self.to_resize = self.to_resize.without(slot);
                copies.give(slot, Job::Reserve { for_store: self.for_removals.map(|size| size + self.for_merges) });
            }
        }
    }

    /// Requests space up to `end` for an append. Returns false if fewer than four slots can allocate it.
    fn want(&mut self, end: Lsn, need: SpaceNeed, copies: &mut CopySet, now: Duration) -> bool {
        match need {
            SpaceNeed::Commit => (),
            SpaceNeed::Merge => self.merging = self.merging.max(end),
            SpaceNeed::Removal => self.removing = self.removing.max(end),
            SpaceNeed::Upkeep => self.urgent = self.urgent.max(end),
            SpaceNeed::Reclaim | SpaceNeed::Swap => self.reclaiming = self.reclaiming.max(end),
        }
        if end > self.target {
            // Allocation was too slow, so allocate twice as much at a time to spare the next appends a wait. Do not if
            // a disk is filling up, because its slots share the remaining space.
            if self.job_bytes_max == [ALLOCATION_MAX; SLOTS] {
                self.step = (self.step * 2).min(self.step_max);
            }
            self.moved_at = now;
            self.target = (end + self.step / 2).ceil(ALLOCATION_MIN).min(reach(end));
        }
        self.extend(copies, now);
        copies.disk.submit();
        let live = copies.quorum.live();
        let has_reserve = |slot: &Slot| need > self.exhausted[slot.index()];
        let can_have =
            |slot: &Slot| !copies[*slot].full || has_reserve(slot) || copies.quorum.allocated_to(*slot) >= end;
        live.iter().filter(can_have).count() >= WRITE_QUORUM || live.len() < WRITE_QUORUM
    }

    /// Allocates space up to `end`, although no append needs the space yet. Does nothing if any disk is short of space,
    /// because the next writer could not use the allocated space if this writer were killed. Allocates little at a
    /// time, so that no slot takes the rest of a shared quota.
    #[cfg(feature = "mount")]
    fn offer(&mut self, end: Lsn, copies: &mut CopySet, now: Duration) {
        let tail = copies.log.tail();
        let limit = (tail + ALLOCATION_MAX).min(copies.quorum.space() + NEW_WRITER_STEP);
        let end = end.min(limit).ceil(ALLOCATION_MIN).min(reach(tail));
        let has_space = |slot: Slot| {
            self.job_bytes_max[slot.index()] == ALLOCATION_MAX
                && copies.disk.free_bytes(slot).is_none_or(|free| free >= OFFER_FREE_MIN)
        };
        if end > self.target && Slot::ALL.into_iter().all(has_space) {
            self.target = end;
            self.extend(copies, now);
        }
    }

    /// The slots that are reported as full. A slot that is being retried stays in the set until it has got space.
    pub fn reported_full(&self, copies: &CopySet) -> SlotSet {
        let is_asked_again = |slot: Slot| copies[slot].may_be_full && copies.quorum.allocated_to(slot) < self.target;
        Slot::ALL.into_iter().filter(|slot| copies[*slot].full || is_asked_again(*slot)).collect()
    }

    /// Records that the slot has allocated space up to `to`.
    pub fn allocated(&mut self, slot: Slot, to: Lsn, copies: &mut CopySet) {
        copies[slot].full = false;
        copies[slot].may_be_full = false;
        self.job_bytes_max[slot.index()] = (self.job_bytes_max[slot.index()] * 2).min(ALLOCATION_MAX);
        copies.quorum.allocated(slot, to);
        copies.publish_space();
    }

    /// After a slot's disk has refused an allocation, halves the amount that the slot allocates at once, and makes all
    /// slots allocate less far ahead to match. Returns false if the amount is already minimal, which means that the
    /// slot is full.
    pub fn ask_for_less(&mut self, slot: Slot, copies: &mut CopySet) -> bool {
        let allocation = &mut self.job_bytes_max[slot.index()];
        if *allocation <= ALLOCATION_MIN {
            self.exhausted[slot.index()] = self.exhausted[slot.index()].max(self.asked[slot.index()]);
            return false;
        }
        *allocation = (*allocation / 2).max(ALLOCATION_MIN);
        self.step = self.step.min(*allocation);
        self.target = self.target.min((copies.log.tail() + self.step).ceil(ALLOCATION_MIN));
        true
    }
}

/// Requests space for appends, and sizes the slots' reserve.
pub struct SpaceHandle<'a> {
    pub(super) space: &'a mut SpaceAhead,
    pub(super) copies: &'a mut CopySet,
    pub(super) stall: &'a mut StallWatch,
}

impl SpaceHandle<'_> {
    /// Requests space up to `end` for an append. `need` selects the part of the reserve that the append may use.
    /// Returns false if fewer than four slots can allocate the space.
    pub fn want(&mut self, end: Lsn, need: SpaceNeed, now: Duration) -> bool {
        self.space.want(end, need, self.copies, now)
    }

    /// Like `want`, but requests space for relocated pages or a checkpoint. These may use the reserve only if
    /// `is_urgent` is set. An erasure-coded volume keeps part of its reserve for them.
    pub fn want_to_reclaim(&mut self, end: Lsn, is_urgent: bool, now: Duration) -> bool {
        let need = if !is_urgent {
            SpaceNeed::Commit
        } else if self.copies.cold().is_on() {
            SpaceNeed::Reclaim
        } else {
            SpaceNeed::Upkeep
        };
        self.want(end, need, now)
    }

    /// Records that a commit waits for space. If lost slots are the cause, the wait counts as a stall.
    pub fn commit_waits(&mut self) {
        self.stall.commit_waits_for_space(self.copies);
    }

    /// Suggests allocating space up to `end`, although nothing waits for it.
    #[cfg(feature = "mount")]
    pub fn offer(&mut self, end: Lsn, now: Duration) {
        self.space.offer(end, self.copies, now);
        self.copies.disk.submit();
    }

    /// Sizes the reserve for a store that would need `bytes` of log to remove all its keys.
    pub fn reserve_for_removals(&mut self, bytes: u64, now: Duration) {
        let log_bytes = bytes_in(&self.copies.kept, Lsn::NONE, self.copies.log.tail());
        let size = Some(reserve::removals_size(bytes, log_bytes));
        if size != self.space.for_removals {
            self.space.for_removals = size;
            self.space.to_resize = SlotSet::ALL;
        }
        self.space.extend(self.copies, now);
        self.copies.disk.submit();
    }

    /// Sizes the reserve for a store whose largest journal has `inserted` bytes of inserts.
    pub fn reserve_for_merges(&mut self, inserted: u64, now: Duration) {
        self.space.inserted = inserted;
        self.resize_part_for_merges(now);
    }

    /// Sizes the reserve for a store whose sorted runs have `bytes` in total.
    pub fn reserve_for_runs(&mut self, bytes: u64, now: Duration) {
        self.space.in_runs = bytes;
        self.resize_part_for_merges(now);
    }

    fn resize_part_for_merges(&mut self, now: Duration) {
        let size = reserve::merges_size(self.space.inserted, self.space.in_runs);
        if std::mem::replace(&mut self.space.for_merges, size) != size && self.space.for_removals.is_some() {
            self.space.to_resize = SlotSet::ALL;
            self.space.extend(self.copies, now);
            self.copies.disk.submit();
        }
    }

    /// Whether part of the reserve is kept for removing keys from a store's tables.
    pub fn reserves_for_removals(&self) -> bool {
        self.space.for_removals.is_some_and(|size| size > 0)
    }

    /// Keeps allocations small, so that no slot takes space that the other slot on its disk is about to need.
    pub fn allocate_sparingly(&mut self, is_sparing: bool) {
        self.space.step_max = if is_sparing { format::FRAME } else { ALLOCATION_MAX };
        self.space.step = self.space.step.min(self.space.step_max);
    }
}

/// Asks the live slots to release their preallocated space. They keep enough for the next writer to reclaim log on a
/// full disk. Appends must have stopped, and the log must be durable. A writer that takes over starts above the
/// released range. An empty volume has nothing to free, so it shrinks its reserve.
pub fn give_back(copies: &mut CopySet, next_page: u64) {
    let end = copies.log.tail();
    let is_empty = reserve::is_empty_volume(next_page, copies.log.written_below(end));
    let from = (end + reserved_space(&copies.log, end) + FIRST_COMMITS_BYTES).ceil(ALLOCATION_MIN);
    for slot in copies.quorum.live().iter() {
        let to = copies.quorum.allocated_to(slot).min(reach(copies.quorum.vcl()));
        if from < to {
            copies.give(slot, Job::GiveBack { from, to, pg_size: copies.geometry.pg_size, epoch: copies.epoch });
        } else if is_empty {
            copies.give(slot, Job::ShrinkReserve);
        }
    }
    copies.disk.submit();
}
