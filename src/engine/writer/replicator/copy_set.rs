//! The six slots as the writer sees them. All parts of the replicator read and change this state, and the rest of the
//! writer may read it. It makes no decisions.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet};
use crate::base::sync::Arc;
use crate::engine::checkpoint::freed::{self, FreedRanges};
use crate::engine::format::file_name::FileName;
use crate::engine::format::superblock::{ColdSetting, CommitSetting, Geometry, ScrubMark, Superblock};
use crate::engine::log::buffer::LogBuffer;
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::quorum::cursors::QuorumState;
use crate::engine::quorum::epochs::{EpochEntry, EpochHistory};
use crate::engine::quorum::mounts::SlotMounts;
use crate::engine::slot::job::{Job, JobKind};
use crate::engine::slot::writer_disk::WriterDisk;
use crate::engine::writer::replicator::fault_counter::FaultCounter;
use crate::engine::writer::replicator::job_bounds::assert_in_bounds;
use crate::engine::writer::tickets::CommitTickets;
use crate::health::event::Events;
use crate::health::{Away, Gap, Upstream};
use std::ops::{Index, IndexMut};
use std::time::Duration;

/// One slot. Its cursor, its gaps, and why it is unavailable are in [`QuorumState`].
pub struct CopyState {
    /// The slot-specific part of the slot's next superblock: see [`CopySet::superblock`].
    pub superblock: Superblock,
    /// The erasure coding setting in the last superblock that was sent to the slot's worker.
    pub cold_sent: ColdSetting,
    pub commit_sent: CommitSetting,
    /// Kinds of jobs that the slot's worker has not finished.
    jobs: [bool; JobKind::COUNT],
    /// The last allocation found no space.
    pub full: bool,
    /// The slot was full and has punched holes since, but no allocation has shown yet whether that has helped.
    pub may_be_full: bool,
    /// The slot's tail files are merged into the segments.
    pub merged: bool,
    /// The slot has failed or was lost, and may rejoin with an older state.
    pub may_be_stale: bool,
    /// An attempt to rejoin has failed since the slot became unavailable.
    pub rejoin_failed: bool,
    /// The slot is blank because its disk is not mounted.
    pub not_mounted: bool,
    /// When the slot may try to rejoin, or to allocate space if it is full.
    pub retry_at: Duration,
}

impl CopyState {
    pub fn new(superblock: Superblock) -> CopyState {
        CopyState {
            cold_sent: superblock.cold,
            commit_sent: superblock.commit,
            superblock,
            jobs: [false; JobKind::COUNT],
            full: false,
            may_be_full: false,
            merged: false,
            may_be_stale: false,
            rejoin_failed: false,
            not_mounted: false,
            retry_at: Duration::ZERO,
        }
    }

    /// The slot's worker has not finished a job of this kind.
    pub fn has_job(&self, kind: JobKind) -> bool {
        self.jobs[kind as usize]
    }

    pub fn has_any_job(&self) -> bool {
        self.jobs.contains(&true)
    }

    pub fn job_ended(&mut self, kind: JobKind) {
        self.jobs[kind as usize] = false;
    }

    /// Whether the slot has an outstanding job other than repair. Such a job may free space.
    pub fn has_job_other_than_repair(&self) -> bool {
        let mut jobs = self.jobs;
        jobs[JobKind::ReadPart as usize] = false;
        jobs[JobKind::Repair as usize] = false;
        jobs.contains(&true)
    }
}

/// All six slots, and the state that they share.
pub struct CopySet {
    pub(super) slots: [CopyState; SLOTS],
    pub(super) quorum: QuorumState,
    pub(super) log: Arc<LogBuffer>,
    pub(super) tickets: Arc<CommitTickets>,
    pub(super) disk: Box<dyn WriterDisk>,
    pub(super) events: Events,
    pub(super) faults: FaultCounter,
    pub(super) geometry: Geometry,
    /// This writer's epoch.
    pub(super) epoch: u64,
    pub(super) history: EpochHistory,
    /// The ranges of the log that are freed, according to the newest manifest that the superblocks reference.
    pub(super) freed: Arc<FreedRanges>,
    /// The address ranges of all epochs, minus the freed ranges.
    pub(super) kept: Arc<[EpochEntry]>,
    /// The range in which the slots have not been compared since a writer crashed.
    pub(super) unchecked: Gap,
    /// The location of each slot. For an unavailable slot it is the last known location.
    pub(super) mounts: SlotMounts,
    /// No write of an earlier process can land any more, and the tail files are merged on every slot.
    pub(super) drained: bool,
    /// True while the volume is closing. No work is started that would delay the close.
    pub(super) closing: bool,
    /// True if closing the volume waits until the slots' gaps are filled. Repair then continues during the close.
    pub(super) repairs_in_close: bool,
    /// When the replicator last ran.
    pub(super) now: Duration,
}

impl CopySet {
    /// Slots for which `condition` holds.
    pub(super) fn which(&self, condition: impl Fn(&CopyState) -> bool) -> SlotSet {
        Slot::ALL.into_iter().filter(|slot| condition(&self[*slot])).collect()
    }

    /// Hands a job to the slot's worker, unless that worker has an unfinished job of the same kind.
    pub(super) fn give(&mut self, slot: Slot, job: Job) {
        if !std::mem::replace(&mut self[slot].jobs[job.kind() as usize], true) {
            assert_in_bounds(&job, slot, &self.quorum, &self.history);
            self.disk.job(slot, job);
        }
    }

    /// The slot's next superblock: its own fields, and the gaps of all slots. `scrub` is the scrub's position.
    pub(super) fn superblock(&self, slot: Slot, scrub: ScrubMark) -> Superblock {
        let own = &self[slot].superblock;
        let gaps_of = |s: Slot| self.quorum.gaps_below(s, own.redo).into_iter().map(move |gap| (s, gap));
        let gaps = Slot::ALL.into_iter().flat_map(gaps_of).collect();
        seeded_bug!(GapForgotten: gaps = Vec::new());
        let upstream = if own.upstream.is_some() && self.needs_upstream() { own.upstream.clone() } else { None };
        let (history, disks) = (self.history.clone(), self.faults.record());
        Superblock {
            gaps,
            unchecked: self.unchecked,
            scrub,
            history,
            mounts: self.mounts,
            upstream,
            disks,
            ..own.clone()
        }
    }

    /// Starts writing the slot's next superblock. With `ends_join`, that superblock has no join point.
    pub(super) fn write_superblock(&mut self, slot: Slot, scrub: ScrubMark, ends_join: bool) {
        let superblock = Box::new(self.superblock(slot, scrub));
        self[slot].cold_sent = superblock.cold;
        self[slot].commit_sent = superblock.commit;
        self.give(slot, Job::WriteSuperblock { superblock, is_complete: ends_join });
    }

    /// The redo point of the manifest that the superblocks reference, or are about to reference.
    pub(super) fn redo(&self) -> Lsn {
        self.slots[0].superblock.redo
    }

    /// Whether fewer than four slots are free of gaps, so that a restore still needs its bucket.
    pub(super) fn needs_upstream(&self) -> bool {
        Slot::ALL.into_iter().filter(|slot| self.quorum.past_gaps(*slot).is_empty()).count() < WRITE_QUORUM
    }

    /// Whether repair may start a job.
    pub(super) fn may_repair(&self) -> bool {
        !self.closing || self.repairs_in_close
    }

    /// A superblock is being written on a live slot.
    pub(super) fn writes_superblocks(&self) -> bool {
        self.quorum.live().iter().any(|slot| self[slot].has_job(JobKind::WriteSuperblock))
    }

    /// No write of an earlier process can land on a live slot.
    pub(super) fn is_quiet(&self) -> bool {
        seeded_bug!(WholeUndrained: return true);
        self.drained || self.quorum.live().iter().all(|slot| self[slot].merged)
    }

    /// Bytes of log that the slot lacks or may lack.
    pub(super) fn bytes_lacking(&self, slot: Slot) -> u64 {
        self.quorum.gaps(slot).iter().map(|gap| freed::bytes_in(&self.kept, gap.from, gap.to)).sum()
    }

    /// The slots that have lost their directory, or have lost a file that holds log that is still needed.
    pub(super) fn lost(&mut self) -> SlotSet {
        let kept = &self.kept;
        let pg_size = self.geometry.pg_size;
        let cold = self.cold();
        let is_needed = |name: FileName| {
            if !cold.is_on() && !matches!(name, FileName::Segment(_)) {
                return false;
            }
            let begin = name.pg().and_then(|pg| FileName::begin_of(pg, pg_size));
            begin.is_some_and(|begin| freed::bytes_in(kept, begin, begin + pg_size) > 0)
        };
        self.disk.lost(&is_needed)
    }

    /// Tells the log buffer how far appends may go: as far as four live slots have space.
    pub(super) fn publish_space(&self) {
        self.log.set_space(self.quorum.space());
    }

    /// Records that the slot has freed space, so that both slots of its AZ retry allocating at once.
    pub(super) fn gave_space_back(&mut self, slot: Slot) {
        for sibling in self.quorum.live().iter().filter(|other| other.az() == slot.az()) {
            let copy = &mut self[sibling];
            copy.may_be_full |= std::mem::take(&mut copy.full);
        }
    }

    /// Lets the disk layer process its pending notifications. Then queues an event for each system limit that the
    /// process has run into.
    pub(super) fn read_disk_events(&mut self) {
        self.disk.read_events();
        if let Some(limits) = self.disk.limits() {
            for event in limits.take_events() {
                self.events.push(event);
            }
        }
    }
}

/// The accessors that code outside the replicator may use.
impl CopySet {
    pub fn history(&self) -> &EpochHistory {
        &self.history
    }

    /// The ranges of the log that are freed, according to the newest manifest that the superblocks reference.
    pub fn freed(&self) -> &FreedRanges {
        &self.freed
    }

    /// The address ranges of all epochs, minus the freed ranges.
    pub fn kept(&self) -> &[EpochEntry] {
        &self.kept
    }

    /// The address and the redo point of the newest manifest.
    pub fn manifest(&self) -> (Lsn, Lsn) {
        (self.slots[0].superblock.manifest, self.redo())
    }

    /// Whether cold log is to be erasure coded.
    pub fn cold(&self) -> ColdSetting {
        self.slots[0].superblock.cold
    }

    /// The commit mode: synchronous or local.
    pub fn commit_setting(&self) -> CommitSetting {
        self.slots[0].superblock.commit
    }

    /// The bucket from which a restore still has to fetch log.
    pub fn upstream(&self) -> Option<&Upstream> {
        let upstream = self.slots[0].superblock.upstream.as_ref()?;
        self.needs_upstream().then_some(upstream)
    }

    /// Why a slot is unavailable.
    pub fn away(&self, slot: Slot) -> Option<Away> {
        let why = self.quorum.away(slot)?;
        Some(if self[slot].not_mounted { Away::NotMounted } else { why })
    }

    /// The slots whose last allocation found no space.
    pub fn full(&self) -> SlotSet {
        self.which(|copy| copy.full)
    }

    /// Whether any slot has run out of space, including a slot that is unavailable for that reason.
    pub fn has_full_disk(&self) -> bool {
        Slot::ALL.into_iter().any(|slot| self[slot].full || self.away(slot) == Some(Away::Full))
    }

    /// Slots that are read only when no other has a good copy, because they are unavailable or have gaps.
    pub fn read_last(&self) -> SlotSet {
        let is_last = |slot: &Slot| self.quorum.away(*slot).is_some() || !self.quorum.past_gaps(*slot).is_empty();
        Slot::ALL.into_iter().filter(is_last).collect()
    }

    /// The lowest cursor of the slots that have log left to write, or `Lsn::MAX` if none has. Full slots are ignored.
    pub fn lowest_cursor(&self) -> Lsn {
        let cursors =
            Slot::ALL.into_iter().filter(|slot| !self[*slot].full).filter_map(|slot| self.quorum.cursor(slot));
        cursors.filter(|cursor| *cursor < self.quorum.closed_end()).min().unwrap_or(Lsn::MAX)
    }

    /// Whether a log write is in flight.
    pub fn is_busy(&self) -> bool {
        Slot::ALL.iter().any(|slot| self.quorum.busy(*slot).is_some())
    }

    /// Whether events wait to be delivered.
    pub fn has_events(&self) -> bool {
        self.events.any()
    }
}

impl Index<Slot> for CopySet {
    type Output = CopyState;
    fn index(&self, slot: Slot) -> &CopyState {
        &self.slots[slot.index()]
    }
}

impl IndexMut<Slot> for CopySet {
    fn index_mut(&mut self, slot: Slot) -> &mut CopyState {
        &mut self.slots[slot.index()]
    }
}
