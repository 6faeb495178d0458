//! The six slots as the writer sees them. All parts of the replicator read and change this state; it makes no
//! decisions.

use crate::base::backoff::Backoff;
use crate::base::bugs::seeded_bug;
use crate::base::lsn::{SLOTS, Slot, SlotSet};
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
use crate::engine::writer::replicator::job_bounds::assert_in_bounds;
use crate::engine::writer::replicator::rejoin::BACKOFF;
use crate::engine::writer::replicator::space::ALLOCATION_MAX;
use crate::engine::writer::tickets::CommitTickets;
use crate::health::Gap;
use crate::health::event::Events;
use std::ops::{Index, IndexMut};
use std::time::Duration;

/// One slot. Its cursor, its gaps, and why it is unavailable are in [`QuorumState`].
pub struct Replica {
    /// The slot-specific part of the slot's next superblock: see [`ReplicaSet::superblock`].
    pub superblock: Superblock,
    /// The erasure coding setting in the last superblock that was sent to the slot's worker.
    pub cold_sent: ColdSetting,
    pub commit_sent: CommitSetting,
    /// Kinds of jobs that the slot's worker has not finished.
    jobs: [bool; JobKind::COUNT],
    /// The last disk error since the slot rejoined.
    pub fault: Option<String>,
    /// The last allocation found no space.
    pub full: bool,
    /// The slot was full and has punched holes since, but no allocation has shown yet whether that has helped.
    pub may_be_full: bool,
    /// The maximum bytes that one job allocates. It shrinks as the disk fills up, so that the last free space is used
    /// too.
    pub allocation: u64,
    /// The slot's tail files are merged into the segments.
    pub merged: bool,
    /// Obsolete claims and superblocks could not be removed. They are removed after the next superblock is written.
    pub has_old_epochs: bool,
    /// The slot has failed or was lost, and may rejoin with an older state.
    pub may_be_stale: bool,
    /// The slot's directory is being replaced, so the slot must not rejoin.
    pub in_replacement: bool,
    /// The slot's directory was replaced during a rejoin job, so that job's result is ignored.
    pub rejoin_outdated: bool,
    /// An attempt to rejoin has failed since the slot became unavailable.
    pub rejoin_failed: bool,
    /// The slot is blank because its disk is not mounted.
    pub not_mounted: bool,
    /// The superblock that is being written removes the slot's join point.
    pub join_ends: bool,
    pub retry_at: Duration,
    /// The retry delays after failures.
    pub backoff: Backoff,
    pub rejoined_at: Option<Duration>,
}

impl Replica {
    pub fn new(superblock: Superblock) -> Replica {
        Replica {
            cold_sent: superblock.cold,
            commit_sent: superblock.commit,
            superblock,
            jobs: [false; JobKind::COUNT],
            fault: None,
            full: false,
            may_be_full: false,
            allocation: ALLOCATION_MAX,
            merged: false,
            has_old_epochs: false,
            may_be_stale: false,
            in_replacement: false,
            rejoin_outdated: false,
            rejoin_failed: false,
            not_mounted: false,
            join_ends: false,
            retry_at: Duration::ZERO,
            backoff: BACKOFF,
            rejoined_at: None,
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
    pub fn has_job_beside_repair(&self) -> bool {
        let mut jobs = self.jobs;
        (jobs[JobKind::ReadPart as usize], jobs[JobKind::Repair as usize]) = (false, false);
        jobs.contains(&true)
    }
}

/// All six slots, and the state that they share.
pub struct ReplicaSet {
    pub slots: [Replica; SLOTS],
    pub quorum: QuorumState,
    pub log: Arc<LogBuffer>,
    pub tickets: Arc<CommitTickets>,
    pub disk: Box<dyn WriterDisk>,
    pub events: Events,
    pub geometry: Geometry,
    /// This writer's epoch.
    pub epoch: u64,
    pub history: EpochHistory,
    /// The ranges of the log that the newest referenced manifest has freed.
    pub freed: FreedRanges,
    /// The address ranges of all epochs, minus the freed ranges.
    pub kept: Vec<EpochEntry>,
    /// The range in which the slots have not been compared since a writer crashed.
    pub unchecked: Gap,
    /// The location of each slot. For an unavailable slot it is the last known location.
    pub mounts: SlotMounts,
    /// No write of an earlier process can land any more, and the tail files are merged on every slot.
    pub drained: bool,
    /// The volume is closing: nothing is begun that a close would have to wait for.
    pub closing: bool,
    /// The close waits for slots with gaps, so repair goes on.
    pub filling: bool,
    /// The time of the last poll.
    pub now: Duration,
}

impl ReplicaSet {
    /// Slots for which `condition` holds.
    pub fn which(&self, condition: impl Fn(&Replica) -> bool) -> SlotSet {
        Slot::ALL.into_iter().filter(|slot| condition(&self[*slot])).collect()
    }

    pub fn full(&self) -> SlotSet {
        self.which(|replica| replica.full)
    }

    /// Hands a job to the slot's worker, unless one of its kind is outstanding there.
    pub fn give(&mut self, slot: Slot, job: Job) {
        if !std::mem::replace(&mut self[slot].jobs[job.kind() as usize], true) {
            assert_in_bounds(&job, slot, &self.quorum, &self.history);
            self.disk.job(slot, job);
        }
    }

    /// The slot's next superblock: its own fields, and the gaps of all slots. `scrub` is the scrub's position.
    pub fn superblock(&self, slot: Slot, scrub: ScrubMark) -> Superblock {
        let own = &self[slot].superblock;
        let gaps_of = |s: Slot| self.quorum.gaps_below(s, own.redo).into_iter().map(move |gap| (s, gap));
        let gaps = Slot::ALL.into_iter().flat_map(gaps_of).collect();
        seeded_bug!(GapForgotten: gaps = Vec::new());
        let (unchecked, history, mounts) = (self.unchecked, self.history.clone(), self.mounts);
        let upstream = own.upstream.clone().filter(|_| self.needs_upstream());
        Superblock { gaps, unchecked, scrub, history, mounts, upstream, ..own.clone() }
    }

    /// Whether fewer than four slots are free of gaps, so that a restore still needs its bucket.
    pub fn needs_upstream(&self) -> bool {
        Slot::ALL.into_iter().filter(|slot| self.quorum.past_gaps(*slot).is_empty()).count() < WRITE_QUORUM
    }

    /// Whether repair may start a job.
    pub fn may_repair(&self) -> bool {
        !self.closing || self.filling
    }

    /// A superblock is being written on a live slot.
    pub fn writes_superblocks(&self) -> bool {
        self.quorum.live().iter().any(|slot| self[slot].has_job(JobKind::WriteSuperblock))
    }

    /// No write of an earlier process can land on a live slot.
    pub fn is_quiet(&self) -> bool {
        seeded_bug!(WholeUndrained: return true);
        self.drained || self.quorum.live().iter().all(|slot| self[slot].merged)
    }

    /// Bytes of log that the slot lacks or may lack.
    pub fn bytes_lacking(&self, slot: Slot) -> u64 {
        self.quorum.gaps(slot).iter().map(|gap| freed::bytes_in(&self.kept, gap.from, gap.to)).sum()
    }

    /// The slots that have lost their directory, or a file with log that is still needed.
    pub fn lost(&mut self) -> SlotSet {
        let (kept, pg_size) = (&self.kept, self.geometry.pg_size);
        let cold = self.cold();
        let is_needed = |name: FileName| {
            let pg = name.pg().filter(|_| cold.is_on() || matches!(name, FileName::Segment(_)));
            let begin = pg.and_then(|pg| FileName::begin_of(pg, pg_size));
            begin.is_some_and(|begin| freed::bytes_in(kept, begin, begin + pg_size) > 0)
        };
        self.disk.lost(&is_needed)
    }

    /// Tells the log buffer how far appends may go: as far as four live slots have space.
    pub fn publish_space(&self) {
        self.log.set_space(self.quorum.space());
    }
}

impl Index<Slot> for ReplicaSet {
    type Output = Replica;
    fn index(&self, slot: Slot) -> &Replica {
        &self.slots[slot.index()]
    }
}

impl IndexMut<Slot> for ReplicaSet {
    fn index_mut(&mut self, slot: Slot) -> &mut Replica {
        &mut self.slots[slot.index()]
    }
}
