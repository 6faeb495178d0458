//! The blocking work that a writer gives a slot's worker: one [`Job`] for each kind, and [`run`], which does it.
//!
//! Log writes (see `writer_disk`) and page reads are not jobs.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, Slot};
use crate::engine::checkpoint::freed::{FreedRanges, LogRange};
use crate::engine::disk::SlotDir;
use crate::engine::disk::file::epoch_lock::EpochLock;
use crate::engine::format::file_name::FileName;
use crate::engine::format::superblock::{Geometry, Superblock};
use crate::engine::quorum::cursors::RejoinRead;
use crate::engine::quorum::epochs::{EpochEntry, EpochHistory};
use crate::engine::repair::copies::{LogPart, RepairPiece, SlotCopy};
use crate::engine::slot::cold::jobs::{StripeAnswer, StripeJob};
use crate::engine::slot::frames;
use crate::engine::slot::punch::{free, free_unless_held};
use crate::engine::slot::rejoin::{RejoinDoubts, Rejoined, rejoin};
use crate::engine::slot::reserve::{self, ReserveParts, SpaceNeed};
use crate::engine::slot::superblock_io::{check_superblock, claim_of, next_version, remove_old_epochs};
use crate::engine::slot::tail_merge::merge_tail_files;
use crate::health::Gap;
use crate::os::WriteMode;
use std::io;
use uuid::Uuid;

/// A task for a slot's worker.
pub enum Job {
    /// Allocates space for the log from `from` to `to`, and creates missing segments. On a full disk, log that will
    /// free space may use the slot's reserve.
    Allocate { from: Lsn, to: Lsn, need: SpaceNeed, parts: ReserveParts, pg_size: u64, epoch: u64 },
    /// Releases the preallocated space at these addresses, which lie beyond the end of a log that accepts no more
    /// appends.
    GiveBack { from: Lsn, to: Lsn, pg_size: u64, epoch: u64 },
    /// Releases the reserve of an empty volume that is closing, except the part for opening it.
    ShrinkReserve,
    /// Writes zeros over allocated space. With `flushes`, these and all earlier zeros in the segment become durable.
    Zero { from: Lsn, to: Lsn, pg_size: u64, epoch: u64, flushes: bool },
    /// Writes the next version of this epoch's superblock. `is_complete` says that the slot has the entire log, which clears
    /// its join point.
    WriteSuperblock { superblock: Box<Superblock>, is_complete: bool },
    /// Reads the slot's highest claim for this volume, for a fence check by the writer with this history.
    ReadClaims(Uuid, EpochHistory),
    /// Gives the slot the newest claim and decision, and reads back the log that was sent to it. `kept` lists the
    /// log that is not freed.
    Rejoin { read: RejoinRead, superblock: Box<Superblock>, doubts: RejoinDoubts, kept: Vec<EpochEntry> },
    /// Copies tail files into the segments, and punches the `unused` addresses between the previous epoch's end and
    /// this epoch's start. First waits for earlier processes' writes to those segments, and to the segments of
    /// `possible_gaps`.
    Merge { geometry: Geometry, history: EpochHistory, unused: (Lsn, Lsn), possible_gaps: Vec<Gap> },
    /// Allocates the slot's reserve. Without `for_store`, allocates the part that lets the volume be opened on a full
    /// disk. With `for_store`, resizes the parts that a store uses to remove keys and to merge.
    Reserve { for_store: Option<u64> },
    /// Removes claims and superblocks of epochs below `below`, which a newer decision made obsolete.
    RemoveOldEpochs { below: u64 },
    /// Reports which groups of a log range are valid. With `keep` their bytes are returned too. With `flush` they are
    /// made durable.
    ReadPart { part: LogPart, geometry: Geometry, keep: bool, flush: bool },
    /// Repairs the slot: writes each of these groups unless the slot already has a valid copy.
    Repair { pieces: Vec<RepairPiece>, geometry: Geometry, epoch: u64, is_coded_later: bool },
    /// One slot's share of the work of repairing a stripe that has fragments.
    Stripe(Slot, StripeJob),
    /// One slot's share of the work of converting cold log between full copies and fragments.
    Coding(Slot, StripeJob),
    /// Punches the newly freed ranges of log, `runs`. Also removes each segment file that is entirely freed. `all`
    /// lists every range that has been freed so far. With `spares_readers`, log that readers hold is left.
    Punch { runs: Vec<LogRange>, all: Vec<LogRange>, geometry: Geometry, epoch: u64, spares_readers: bool },
    /// Checks both copies of this epoch's superblock, and the claim, and repairs them.
    CheckSuperblock(Box<Superblock>),
}

/// The kind of a job for a slot's worker. A slot has at most one job of each kind outstanding.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JobKind {
    Allocate,
    GiveBack,
    Zero,
    WriteSuperblock,
    ReadClaims,
    Rejoin,
    Merge,
    Reserve,
    RemoveOldEpochs,
    ReadPart,
    Repair,
    CheckSuperblock,
    Punch,
    Coding,
}

impl JobKind {
    pub const COUNT: usize = 14;
}

impl Job {
    pub fn kind(&self) -> JobKind {
        match self {
            Job::Allocate { .. } => JobKind::Allocate,
            Job::GiveBack { .. } | Job::ShrinkReserve => JobKind::GiveBack,
            Job::Zero { .. } => JobKind::Zero,
            Job::WriteSuperblock { .. } => JobKind::WriteSuperblock,
            Job::ReadClaims(..) => JobKind::ReadClaims,
            Job::Rejoin { .. } => JobKind::Rejoin,
            Job::Merge { .. } => JobKind::Merge,
            Job::Reserve { .. } => JobKind::Reserve,
            Job::RemoveOldEpochs { .. } => JobKind::RemoveOldEpochs,
            Job::ReadPart { .. } => JobKind::ReadPart,
            Job::Repair { .. } => JobKind::Repair,
            Job::Stripe(_, job) if job.writes() => JobKind::Repair,
            Job::Stripe(..) => JobKind::ReadPart,
            Job::Coding(..) => JobKind::Coding,
            Job::CheckSuperblock(_) => JobKind::CheckSuperblock,
            Job::Punch { .. } => JobKind::Punch,
        }
    }
}

/// The result of a job of a slot's worker.
#[derive(Debug)]
pub enum JobOutput {
    /// The address up to which space is allocated.
    Allocated(Lsn),
    GivenBack,
    Zeroed,
    SuperblockWritten,
    /// The highest epoch that has been claimed on the slot.
    Claims(u64),
    Rejoined(Box<Rejoined>),
    Merged,
    Reserved,
    OldEpochsRemoved,
    /// The start of the log range that was read, and the valid groups in it.
    PartRead(Lsn, SlotCopy),
    /// The number of bytes that a repair has written.
    Repaired(u64),
    /// Whether the superblock or the claim had to be repaired.
    SuperblockChecked(bool),
    /// The ranges that were left, because readers hold them.
    Punched(FreedRanges),
    Stripe(StripeAnswer),
    Coding(StripeAnswer),
}

/// The next protection group's file is created when allocation comes this close to it, because creating a file takes
/// longer than allocating in one.
const CREATE_AHEAD: u64 = 16 << 20;

/// Does a job. After an error the slot's files are reread from the disk, because after a failed flush the page cache
/// may show data that never reached it (I36, see the protocol page).
pub fn run(dir: &dyn SlotDir, job: Job) -> io::Result<JobOutput> {
    run_by(dir, job, None)
}

/// Does a job as [`run`] does. `find` takes the place of [`frames::verified_group`]: the simulator remembers groups that it has
/// checked.
pub fn run_by(dir: &dyn SlotDir, job: Job, find: Option<frames::Find<'_>>) -> io::Result<JobOutput> {
    let output = carry_out(dir, job, find);
    if output.is_err() {
        seeded_bug!(CacheTrusted: return output);
        dir.read_anew();
    }
    output
}

fn carry_out(dir: &dyn SlotDir, job: Job, find: Option<frames::Find<'_>>) -> io::Result<JobOutput> {
    Ok(match job {
        Job::Allocate { from, to, need, parts, pg_size, epoch } => {
            allocate(dir, (from, to), need, parts, pg_size, epoch)?;
            JobOutput::Allocated(to)
        }
        Job::GiveBack { from, to, pg_size, epoch } => {
            give_back(dir, (from, to), pg_size, epoch)?;
            JobOutput::GivenBack
        }
        Job::ShrinkReserve => {
            reserve::shrink_to_first(dir)?;
            JobOutput::GivenBack
        }
        Job::Zero { from, to, pg_size, epoch, flushes } => {
            zero(dir, from, to, pg_size, epoch, if flushes { WriteMode::Durable } else { WriteMode::Unflushed })?;
            JobOutput::Zeroed
        }
        Job::WriteSuperblock { superblock, is_complete } => {
            next_version(dir, *superblock, is_complete)?;
            JobOutput::SuperblockWritten
        }
        Job::ReadClaims(volume, history) => JobOutput::Claims(claim_of(dir, volume, &history)?),
        Job::Rejoin { read, superblock, doubts, kept } => {
            JobOutput::Rejoined(Box::new(rejoin(dir, read, *superblock, doubts, &kept)?))
        }
        Job::Merge { geometry, history, unused, possible_gaps } => {
            merge_tail_files(dir, &geometry, &history, unused, &possible_gaps)?;
            JobOutput::Merged
        }
        Job::Reserve { for_store } => {
            match for_store {
                Some(size) => reserve::resize_for_store(dir, size)?,
                None => reserve::refill_first(dir)?,
            }
            JobOutput::Reserved
        }
        Job::RemoveOldEpochs { below } => {
            remove_old_epochs(dir, below)?;
            JobOutput::OldEpochsRemoved
        }
        Job::ReadPart { part, geometry, keep, flush } => {
            let copy = match find {
                Some(find) => frames::read_by(dir, &part, &geometry, keep, flush, find)?,
                None => frames::read(dir, &part, &geometry, keep, flush)?,
            };
            JobOutput::PartRead(part.from, copy)
        }
        Job::Repair { pieces, geometry, epoch, is_coded_later } => {
            JobOutput::Repaired(frames::write(dir, &pieces, &geometry, epoch, is_coded_later)?)
        }
        Job::Stripe(slot, job) => JobOutput::Stripe(job.run(slot, dir)?),
        Job::Coding(slot, job) => JobOutput::Coding(job.run(slot, dir)?),
        Job::CheckSuperblock(superblock) => JobOutput::SuperblockChecked(check_superblock(dir, *superblock)?),
        Job::Punch { runs, all, geometry, epoch, spares_readers: true } => {
            JobOutput::Punched(free_unless_held(dir, &runs, &all, &geometry, epoch)?)
        }
        Job::Punch { runs, all, geometry, epoch, spares_readers: false } => {
            free(dir, &runs, &all, &geometry, epoch)?;
            JobOutput::Punched(FreedRanges::default())
        }
    })
}

fn allocate(
    dir: &dyn SlotDir,
    (from, to): (Lsn, Lsn),
    need: SpaceNeed,
    reserved: ReserveParts,
    pg_size: u64,
    epoch: u64,
) -> io::Result<()> {
    let names = dir.list()?;
    // A blank directory in the slot's place must be formatted by a rejoin before it gets a segment.
    if !names.contains(&FileName::Epoch(epoch)) {
        return Err(io::Error::new(io::ErrorKind::NotFound, "the slot has lost its superblock"));
    }
    let parts = in_segments(from, to, pg_size);
    let frees_space = need > SpaceNeed::Merge;
    // Allocating log space for a commit refills the reserve first. Check the disk quota before that, because the refill
    // could use up the rest of the quota.
    if need == SpaceNeed::Commit {
        dir.check_quota(to - from, frees_space)?;
    }
    let call = || {
        dir.check_quota(to - from, frees_space)?;
        for (name, offset, len) in parts.clone() {
            dir.allocate(name, offset, len)?;
        }
        Ok(())
    };
    let call = || reserve::allocate_log_with_removals(dir, need, reserved.removals, call);
    let call = || match reserved.fragments {
        0 => reserve::allocate_log(dir, reserved.written, frees_space, call),
        size => reserve::allocate_log_with_fragments(dir, reserved.written, need, size, call),
    };
    if need == SpaceNeed::Merge { reserve::with_part_for_merges(dir, reserved, call) } else { call() }?;
    let next = FileName::segment_of(to + CREATE_AHEAD, pg_size).0;
    if next > FileName::segment_of(Lsn(to.0 - 1), pg_size).0 && !names.contains(&next) {
        match dir.create_new(next) {
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists => (),
            made => made?,
        }
    }
    Ok(())
}

/// Splits the addresses `from..to` by segment, into file name, offset and length.
fn in_segments(from: Lsn, to: Lsn, pg_size: u64) -> impl Iterator<Item = (FileName, u64, u64)> + Clone {
    let mut at = from;
    std::iter::from_fn(move || {
        let (name, offset) = FileName::segment_of(at, pg_size);
        let len = to.0.saturating_sub(at.0).min(pg_size - offset);
        at = at + len;
        (len > 0).then_some((name, offset, len))
    })
}

fn give_back(dir: &dyn SlotDir, (from, to): (Lsn, Lsn), pg_size: u64, epoch: u64) -> io::Result<()> {
    let names = dir.list()?;
    // Check that the slot still has this epoch's superblock. If its directory was replaced, it holds no space that this
    // epoch allocated.
    if !names.contains(&FileName::Epoch(epoch)) {
        return Err(io::Error::new(io::ErrorKind::NotFound, "the slot has lost its superblock"));
    }
    for (name, offset, len) in in_segments(from, to, pg_size) {
        if names.contains(&name) {
            dir.punch(name, offset, len)?;
        }
    }
    Ok(())
}

fn zero(dir: &dyn SlotDir, from: Lsn, to: Lsn, pg_size: u64, epoch: u64, mode: WriteMode) -> io::Result<()> {
    let _lock = EpochLock::take(dir, epoch)?;
    let (name, offset) = FileName::segment_of(from, pg_size);
    let names = dir.list()?;
    // Fail if the slot's directory was replaced, because the new directory lacks the log space that this writer has
    // allocated.
    if !names.contains(&FileName::Epoch(epoch)) || !names.contains(&name) {
        return Err(io::Error::new(io::ErrorKind::NotFound, "the slot has lost its segment or superblock"));
    }
    // Check for a newer writer's claim. That writer claims the slot before it writes there, and these zeros must not
    // overwrite its records (C35).
    let is_claimed = names.iter().any(|n| matches!(n, FileName::Claim(claim) if *claim > epoch));
    seeded_bug!(ZeroUnderClaim: is_claimed = false);
    if is_claimed {
        return Err(io::ErrorKind::Unsupported.into());
    }
    dir.zero(name, offset, (to - from) as usize, mode)
}
