//! The replicator's interface to the rest of the writer, by topic. Each request goes to the part that owns the state.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, Slot, SlotSet};
use crate::engine::checkpoint::freed::{FreedRanges, LogRange};
use crate::engine::format::superblock::Superblock;
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::quorum::cursors::QuorumState;
use crate::engine::quorum::epochs::{EpochEntry, EpochHistory};
use crate::engine::quorum::vote::Join;
use crate::engine::repair::damage::KnownDamage;
use crate::engine::slot::job::JobKind;
use crate::engine::slot::reflink;
use crate::engine::slot::reserve::SpaceNeed;
use crate::engine::writer::replicator::Replicator;
use crate::health::event::Event;
use crate::health::{Away, RepairHealth};
use std::collections::VecDeque;
use std::time::Duration;
use uuid::Uuid;

/// Slots.
impl Replicator {
    /// Cursors, VCL and VDL.
    pub fn quorum(&self) -> &QuorumState {
        &self.replicas.quorum
    }

    #[cfg(test)]
    pub fn quorum_mut(&mut self) -> &mut QuorumState {
        &mut self.replicas.quorum
    }

    /// Why a slot is unavailable.
    pub fn away(&self, slot: Slot) -> Option<Away> {
        let why = self.replicas.quorum.away(slot);
        why.map(|why| if self.replicas[slot].not_mounted { Away::NotMounted } else { why })
    }

    /// The last error of an unavailable slot.
    pub fn fault(&self, slot: Slot) -> Option<String> {
        self.replicas.quorum.away(slot).and_then(|_| self.replicas[slot].fault.clone())
    }

    /// Slots that are read only when no other has a good copy, because they are unavailable or have gaps.
    pub fn read_last(&self) -> SlotSet {
        let quorum = &self.replicas.quorum;
        let is_last = |slot: &Slot| quorum.away(*slot).is_some() || !quorum.past_gaps(*slot).is_empty();
        Slot::ALL.into_iter().filter(is_last).collect()
    }

    /// The lowest cursor of the slots that have log left to write, or `Lsn::MAX` if none has. Full slots are ignored.
    pub fn lowest_cursor(&self) -> Lsn {
        let (quorum, replicas) = (&self.replicas.quorum, &self.replicas);
        let cursors = Slot::ALL.into_iter().filter(|slot| !replicas[*slot].full).filter_map(|slot| quorum.cursor(slot));
        cursors.filter(|cursor| *cursor < quorum.closed_end()).min().unwrap_or(Lsn::MAX)
    }

    /// Whether a log write is in flight.
    pub fn is_busy(&self) -> bool {
        Slot::ALL.iter().any(|slot| self.replicas.quorum.busy(*slot).is_some())
    }

    /// A slot's worker has a job that could free space.
    pub fn has_jobs(&self) -> bool {
        self.replicas.which(|replica| replica.has_job_beside_repair()).len() > 0
    }

    /// No write of an earlier process can land on a live slot any more.
    pub fn is_quiet(&self) -> bool {
        self.replicas.is_quiet()
    }

    /// Sets `drained`, which means that the open found nothing to merge and no write of an earlier process can land.
    pub fn set_drained(&mut self, drained: bool) {
        self.replicas.drained = drained;
    }

    /// Whether there are new events since the last call of [`Replicator::take_events`].
    pub fn has_events(&self) -> bool {
        self.replicas.events.any()
    }

    pub fn take_events(&mut self) -> VecDeque<Event> {
        self.replicas.events.take()
    }
}

/// The methods that allocate disk space ahead of the log.
impl Replicator {
    /// Requests space up to `end` for an append. `urgent` means that the append frees space or belongs to a checkpoint.
    /// Returns false if fewer than four slots can allocate it.
    pub fn want_space(&mut self, end: Lsn, urgent: bool, now: Duration) -> bool {
        self.space.want(end, if urgent { SpaceNeed::Upkeep } else { SpaceNeed::Commit }, &mut self.replicas, now)
    }

    /// Like `want_space`, for relocated pages and checkpoints. An erasure-coded volume keeps part of its reserve for
    /// them.
    pub fn want_space_to_reclaim(&mut self, end: Lsn, urgent: bool, now: Duration) -> bool {
        match urgent && self.cold().is_on() {
            true => self.space.want(end, SpaceNeed::Reclaim, &mut self.replicas, now),
            false => self.want_space(end, urgent, now),
        }
    }

    /// Requests space up to `end` for an append that has its own part of the reserve, as selected by `need`.
    pub fn want_space_for(&mut self, need: SpaceNeed, end: Lsn, now: Duration) -> bool {
        self.space.want(end, need, &mut self.replicas, now)
    }

    /// Records that a commit waits for space. If lost slots are the cause, the wait counts as a stall.
    pub fn commit_waits_for_space(&mut self) {
        self.stall.has_unappended = self.lacks_slots();
    }

    /// Fewer than four slots are live, and freeing space would not help.
    pub(super) fn lacks_slots(&self) -> bool {
        self.replicas.quorum.live().len() < WRITE_QUORUM && !self.has_full_disk()
    }

    /// Suggests allocating space up to `end`, although nothing waits for it.
    #[cfg(feature = "mount")]
    pub fn offer_space(&mut self, end: Lsn, now: Duration) {
        self.space.offer(end, &mut self.replicas, now);
        self.replicas.disk.submit();
    }

    /// Whether fewer than four live slots can allocate more space.
    pub fn is_short_of_space(&self) -> bool {
        self.replicas.quorum.live().minus(self.full()).len() < WRITE_QUORUM
    }

    /// A slot has run out of space, whether it is still live or not.
    pub fn has_full_disk(&self) -> bool {
        Slot::ALL.into_iter().any(|slot| self.full().contains(slot) || self.away(slot) == Some(Away::Full))
    }

    pub fn full(&self) -> SlotSet {
        self.replicas.full()
    }

    /// The full slots, for the health and the conditions.
    pub fn seen_full(&self) -> SlotSet {
        let for_new_log = self.space.seen_full(&self.replicas);
        Slot::ALL
            .into_iter()
            .filter(|slot| for_new_log.contains(*slot) || self.repair.is_full(*slot, &self.replicas))
            .collect()
    }
}

/// Superblocks.
impl Replicator {
    /// Whether a superblock round can succeed, because four live slots are not busy writing an older version.
    pub fn can_begin_round(&self) -> bool {
        let writing = self.replicas.which(|replica| replica.has_job(JobKind::WriteSuperblock));
        self.replicas.quorum.live().minus(writing).len() >= WRITE_QUORUM
    }

    /// Starts a *round*, which writes a new superblock version to every live slot. `manifest` has the address and the
    /// redo point of a checkpoint's manifest. `clean` is the end of the log at a clean close.
    pub fn begin_round(&mut self, manifest: Option<(Lsn, Lsn)>, clean: Option<Lsn>) {
        self.superblocks.begin_round(&mut self.replicas, manifest, clean, self.repair.scrub_mark());
    }

    /// Stops deferring writes of the log that was appended so far. The next poll starts the deferred writes.
    pub fn hurry(&mut self) {
        self.stagger.iter_mut().for_each(|stagger| stagger.hurry(self.replicas.log.tail()));
    }

    /// True once four slots have the round's superblock, false if that is impossible, and `None` until it is decided.
    pub fn round(&self) -> Option<bool> {
        self.superblocks.round()
    }

    /// Marks a clone as complete: from the next round on, its superblocks do not have the unfinished mark.
    pub fn finish_clone(&mut self) {
        self.replicas.slots.iter_mut().for_each(|replica| replica.superblock.unfinished = false);
    }

    /// A superblock is being written on a live slot.
    pub fn writes_superblocks(&self) -> bool {
        self.replicas.writes_superblocks()
    }

    /// The address and the redo point of the newest manifest.
    pub fn manifest(&self) -> (Lsn, Lsn) {
        let superblock = &self.replicas.slots[0].superblock;
        (superblock.manifest, superblock.redo)
    }

    /// Removes claims and superblocks of epochs below `below`, which a newer decision has made obsolete.
    pub fn remove_old_epochs(&mut self, below: u64) {
        self.superblocks.remove_old_epochs(below, &mut self.replicas);
    }

    /// The starting point of a reflink clone with the id `volume`. Returns `vdl`, and the clone's first superblock for
    /// each slot that has all log below `vdl`.
    pub fn clone_base(&self, volume: Uuid, vdl: Lsn) -> (Lsn, Vec<Superblock>) {
        let (replicas, quorum) = (&self.replicas, &self.replicas.quorum);
        let has_all = |slot: &Slot| {
            let is_full_copy = replicas[*slot].superblock.join == Join::Full && quorum.past_gaps(*slot).is_empty();
            let is_written = quorum.cursor(*slot).is_some_and(|cursor| cursor >= vdl);
            let is_merged = replicas.drained || replicas[*slot].merged;
            is_full_copy && is_written && is_merged && replicas.unchecked.is_empty()
        };
        let scrub = self.repair.scrub_mark();
        let superblock = |slot| reflink::first_superblock(&replicas.superblock(slot, scrub), volume, vdl);
        (vdl, Slot::ALL.into_iter().filter(has_all).map(superblock).collect())
    }
}

/// The methods for freed ranges of the log, and for punching them.
impl Replicator {
    pub fn history(&self) -> &EpochHistory {
        &self.replicas.history
    }

    /// The ranges that the newest referenced manifest has freed.
    pub fn freed(&self) -> &FreedRanges {
        &self.replicas.freed
    }

    /// The history without the freed ranges.
    pub fn kept(&self) -> &[EpochEntry] {
        &self.replicas.kept
    }

    /// Freed ranges that no view reads.
    #[cfg(feature = "sim")]
    pub fn punchable(&self) -> &FreedRanges {
        self.punching.punchable()
    }

    /// Sets the ranges that are freed by a manifest that four superblocks reference. Repair ignores them from then on.
    pub fn set_freed(&mut self, freed: FreedRanges) {
        self.replicas.kept = freed.kept(&self.replicas.history);
        self.replicas.freed = freed;
        self.repair.try_all_again();
    }

    /// Queues freed ranges for punching. No view may be able to read them any more.
    pub fn punch_later(&mut self, ranges: &[LogRange]) {
        if !ranges.is_empty() {
            self.punching.add(ranges, &self.replicas.history);
            self.fence.check_punch_again();
        }
    }

    /// A live slot has ranges to punch, or is punching.
    pub fn has_ranges_to_punch(&self) -> bool {
        self.punching.is_busy(&self.replicas)
    }

    /// A live slot has ranges to punch that this process's manifests freed.
    pub fn has_new_ranges_to_punch(&self) -> bool {
        self.punching.has_new_ranges(&self.replicas)
    }

    /// Makes the slot punch all freed ranges again.
    #[cfg(test)]
    pub fn punch_all_again(&mut self, slot: Slot) {
        self.punching.may_have_missed(slot);
    }

    /// A slot can punch now.
    pub fn can_punch(&self, now: Duration) -> bool {
        Slot::ALL.into_iter().any(|slot| self.punching.can_punch(slot, &self.replicas, now))
    }

    /// Requests a fence check, after which the slots punch what they can.
    pub fn punch(&mut self, now: Duration) {
        if self.can_punch(now) {
            seeded_bug!(PunchUnfenced: return self.punch_now());
            self.fence.waiting.punch = true;
            self.poll(now);
        }
    }

    /// Why slots have ranges left to punch.
    #[cfg(feature = "sim")]
    pub fn punch_report(&self) -> String {
        self.punching.report(&self.replicas)
    }
}

/// Repair.
impl Replicator {
    /// Schedules the repair of a bad copy that a reader has found.
    pub fn report_bad_copy(&mut self, lsn: Lsn) {
        self.repair.report_bad_copy(lsn, &mut self.replicas);
    }

    /// Begins a scrub of the whole log, at full speed.
    pub fn scrub_now(&mut self, wall_us: u64) {
        self.repair.scrub_now(&self.replicas, &mut self.superblocks, wall_us);
    }

    /// Advances the scrub if it is behind its schedule of one pass per `period`. Returns the time until the next call.
    pub fn pace_scrub(&mut self, wall_us: u64, period: Duration) -> Option<Duration> {
        self.repair.pace_scrub(&self.replicas, &mut self.superblocks, wall_us, period)
    }

    /// Pauses or resumes repair. During a pause, only the bad copies that readers find are repaired.
    pub fn pause_repair(&mut self, paused: bool) {
        self.repair.pause(paused);
    }

    pub fn damage(&self) -> KnownDamage {
        self.repair.damage(&self.replicas)
    }

    pub fn repair_health(&self) -> RepairHealth {
        self.repair.health(&self.replicas)
    }

    /// True once all reachable slots are repaired, and false if the remaining gaps have no reachable good copy. None
    /// while repair continues, or while a slot that became unavailable has not been retried yet.
    pub fn repair_outcome(&self) -> Option<bool> {
        self.repair.outcome(&self.replicas, &self.superblocks)
    }

    /// Whether this writer's slots are idle, but the next writer will have tail files to merge or log to compare or
    /// repair.
    pub fn leaves_work(&self) -> bool {
        let replicas = &self.replicas;
        let has_gaps = Slot::ALL.iter().any(|slot| !replicas.quorum.gaps(*slot).is_empty());
        let is_idle = replicas.which(|replica| replica.has_any_job()) == SlotSet::NONE;
        is_idle && (has_gaps || !replicas.drained || !replicas.unchecked.is_empty())
    }

    /// Why there is something left to be repaired.
    #[cfg(feature = "sim")]
    pub fn repair_report(&self) -> String {
        self.repair.report(&self.replicas, &self.superblocks)
    }
}

/// Closing.
impl Replicator {
    /// The volume is closing: no more space is allocated ahead, and nothing is begun that the close would wait for.
    pub fn close(&mut self) {
        self.replicas.closing = true;
    }

    /// Has the live slots release their preallocated space. Appends must have stopped, and the log must be durable.
    pub fn give_back_space(&mut self) {
        self.replicas.give_back_space();
    }

    /// Whether a slot is still releasing preallocated space.
    pub fn gives_back_space(&self) -> bool {
        self.replicas.which(|replica| replica.has_job(JobKind::GiveBack)).len() > 0
    }

    /// Sets whether repair continues during the close.
    pub fn fill_gaps(&mut self, fill: bool) {
        self.replicas.filling = fill;
    }

    /// The bytes of gaps that can be filled soon: those of live slots, and of slots that only fell behind for a while.
    pub fn bytes_to_fill(&self) -> u64 {
        let (replicas, quorum) = (&self.replicas, &self.replicas.quorum);
        if self.repair.is_paused() {
            return 0;
        }
        let comes_back = |slot: &Slot| quorum.away(*slot) == Some(Away::Behind) && quorum.busy(*slot).is_none();
        let able = Slot::ALL.into_iter().filter(|slot| quorum.away(*slot).is_none() || comes_back(slot));
        able.map(|slot| replicas.bytes_lacking(slot)).sum()
    }

    /// Whether every live slot has the entire log, including records that are reserved but not encoded yet, and no slot
    /// has a write or a swap outstanding.
    pub fn is_clean(&self) -> bool {
        let (quorum, log) = (&self.replicas.quorum, &self.replicas.log);
        quorum.is_clean() && !log.has_open_group() && log.tail() == quorum.closed_end() && !self.has_coding_task()
    }
}
