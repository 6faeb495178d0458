//! Makes an unavailable slot ready to rejoin: formats it if it is blank, gives it the newest claim and superblock, and
//! reads back the end of its log.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, format};
use crate::engine::disk::SlotDir;
use crate::engine::format::file_name::FileName;
use crate::engine::format::superblock::{Geometry, Superblock};
use crate::engine::format::{group, tail_file};
use crate::engine::quorum::cursors::RejoinRead;
use crate::engine::quorum::epochs::{EpochEntry, EpochHistory};
use crate::engine::quorum::mounts::SlotMount;
use crate::engine::quorum::vote::Join;
use crate::engine::slot::blank::{check_site, refused};
use crate::engine::slot::cold::stripe_forms::coded_ranges;
use crate::engine::slot::read_around::read_or_empty;
use crate::engine::slot::superblock_io::{read_super, write_super};
use crate::engine::slot::{evidence, missing, possible_gaps};
use crate::error::{SlotFault, SuperFault};
use crate::health::Gap;
use std::io;
use std::sync::Arc;

/// A slot that is ready to rejoin.
#[derive(Debug)]
pub struct Rejoined {
    /// The end of the groups that were verified and flushed.
    pub verified: Lsn,
    pub join: Join,
    /// The gaps derived from the slot's own superblock and files. Log missed while the slot was unavailable is not
    /// included.
    pub lacks: Vec<Gap>,
    /// The part of those gaps that is known to be missing from the slot's files.
    pub missing: Vec<Gap>,
    /// The segment for the next write is missing, so its space must be allocated again.
    pub no_space: bool,
    /// The mount on which the slot lies.
    pub mount: Option<SlotMount>,
    /// The slot was formatted on a disk that is mounted over the slot's former directory, and hides that directory.
    pub covers: bool,
    /// The slot had no superblock, and was formatted.
    pub is_new: bool,
}

/// What may have happened to a slot while it was unavailable.
#[derive(Clone, Copy, Default)]
pub struct RejoinDoubts {
    /// It may hold an older state than it once had.
    pub is_stale: bool,
    /// Another program has copied files into it, perhaps between two writes of this writer.
    pub is_overwritten: bool,
    /// No other slot is known to have the entire log. If this one lacks some, nothing is written to it, and the job
    /// fails with [`MissingLog`]. The slot may hold a copy of the volume that the user has put there.
    pub has_no_source: bool,
    /// No slot is live at its path. If this one lacks the writer's claim, the whole volume may have been replaced by a
    /// copy. It is then left alone, as if it had none of the log.
    pub is_alone: bool,
}

/// The log that is missing from a slot's files.
#[derive(Debug, thiserror::Error)]
#[error("its files lack log, and no other slot is known to have it")]
pub(crate) struct MissingLog(pub Vec<Gap>);

/// The maximum number of frames that are read to find out whether a slot without a superblock belongs to this volume.
/// If none of those frames holds a group of this volume, the slot is refused unless it is blank.
pub const PROBES: usize = 256;

/// A slot without a superblock does not count as blank if it has more segments than this. A recently created slot has
/// only a few.
const BLANK_SEGMENTS_MAX: usize = 4;

/// Prepares the slot to rejoin. `superblock` is the newest one, with the join point that a blank slot would get.
/// `kept` lists the log that is not freed.
///
/// The claim is created before the superblock is written (I12, see the protocol page).
pub fn rejoin(
    dir: &dyn SlotDir,
    read: RejoinRead,
    mut superblock: Superblock,
    doubts: RejoinDoubts,
    kept: &[EpochEntry],
) -> io::Result<Rejoined> {
    let geometry = superblock.geometry;
    let number = superblock.number;
    let stale = doubts.is_stale;
    dir.reopen();
    let names = dir.list()?;
    if doubts.is_alone && !names.contains(&FileName::Claim(number)) {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            MissingLog(vec![Gap { from: Lsn::NONE, to: read.end }]),
        ));
    }
    let own = own_superblock(dir, &names, &superblock)?;
    // Without a superblock, format the slot only if it is blank or holds a group of this volume. Other files may belong
    // to somebody else.
    if own.is_none() && !may_be_formatted(dir, &names, &superblock, read.to) {
        return Err(refused(SlotFault::NoSuperblock));
    }
    // Check for divergence before writing anything, because the slot may hold the only copy of some commits.
    if let Some(fault) = own.as_ref().and_then(|own| evidence::divergence(dir, own, &superblock.history)) {
        return Err(refused(fault));
    }
    let (mount, covers) = check_site(dir, superblock.slot, own.is_none(), &superblock.mounts)?;
    superblock.mounts[superblock.slot.index()] = mount;
    let mut lacks = possible_gaps::of_slot(own.as_ref(), superblock.slot, &superblock.history, read.from, stale);
    // Look for missing log in the slot's files, because files could have vanished while this writer was not writing to
    // the slot.
    let mut missing = Vec::new();
    if stale || own.as_ref().is_some_and(|own| own.number < number) {
        let coded = own.as_ref().filter(|own| superblock.cold.trusts(own.cold)).map(|own| own.slot);
        missing = missing::missing(dir, kept, read.from, &geometry, coded)?;
    }
    if let Some(own) = own.as_ref().filter(|_| doubts.is_overwritten) {
        // Log below the newest redo point may have become fragments.
        let redo = if superblock.cold.is_on() { superblock.redo } else { own.redo };
        missing.extend(overwritten_log(dir, kept, Gap { from: redo, to: read.from }, &geometry));
    }
    if doubts.has_no_source && !missing.is_empty() {
        return Err(io::Error::new(io::ErrorKind::InvalidData, MissingLog(missing)));
    }
    lacks.extend(&missing);
    let is_new = own.is_none();
    match own {
        Some(own) => {
            superblock.incarnation = own.incarnation;
            // Keep the slot's existing join point if the epoch in which it was set is part of the epoch history.
            if !own.join.needs_one(&superblock.history) {
                superblock.join = own.join;
            }
        }
        None => superblock.incarnation += 1,
    }
    // The end of the log may still have to be written to the slot. List it as a gap too, because if the volume is being
    // closed, nothing else would tell the next opener that the slot lacks it (C64).
    let log_end = Gap { from: read.from, to: read.end };
    seeded_bug!(RejoinUnlisted: log_end = Gap::NONE);
    let gaps = lacks.iter().copied().chain([log_end]).filter(|gap| !gap.is_empty());
    superblock.gaps.extend(gaps.map(|gap| (superblock.slot, gap)));
    if !names.contains(&FileName::Claim(number)) {
        dir.create_new(FileName::Claim(number))?;
    }
    write_super(dir, &superblock)?;
    let verified = verify_groups(dir, read, &geometry, number)?;
    let no_space = !names.contains(&FileName::segment_of(verified, geometry.pg_size).0);
    Ok(Rejoined { verified, join: superblock.join, lacks, missing, no_space, mount, covers, is_new })
}

/// Reads the last extent's worth of `recent` log back, and returns what follows the first invalid group. An older copy
/// of a segment leaves zeros and no hole where the writer had zeroed space, and the writer's last groups may follow
/// them.
fn overwritten_log(dir: &dyn SlotDir, kept: &[EpochEntry], recent: Gap, geometry: &Geometry) -> Option<Gap> {
    let from = recent.from.max(Lsn(recent.to.0.saturating_sub(format::EXTENT)).floor(format::FRAME));
    kept.iter().find_map(|entry| {
        let to = entry.end.min(recent.to);
        let end = missing::verified_end(dir, entry.begin.max(from), to, geometry, entry.epoch);
        (end < to).then_some(Gap { from: end, to })
    })
}

/// The slot's newest superblock that verifies. An error if the files belong to another volume or slot, or have a newer
/// format.
fn own_superblock(dir: &dyn SlotDir, names: &[FileName], expected: &Superblock) -> io::Result<Option<Superblock>> {
    let mut own: Option<Superblock> = None;
    for name in names.iter().filter(|n| matches!(n, FileName::Epoch(_))) {
        match Superblock::newest_of(read_super(dir, *name)?) {
            Ok(found) if found.geometry.volume != expected.geometry.volume => {
                return Err(refused(SlotFault::Foreign(found.geometry.volume)));
            }
            Ok(found) if found.slot != expected.slot => return Err(refused(SlotFault::Swapped(found.slot))),
            Ok(found) => own = own.filter(|o| o.number > found.number).or(Some(found)),
            Err(SuperFault::Damaged) => (),
            Err(other) => return Err(refused(SlotFault::Superblock(other))),
        }
    }
    Ok(own)
}

/// Whether a slot without a superblock that verifies may be formatted: its files belong to this volume, or its log is
/// empty.
///
/// The files belong to this volume if the header of a group verifies at its own address, because checksums are seeded
/// from the volume's identity; or if there is a tail file of this volume.
fn may_be_formatted(dir: &dyn SlotDir, names: &[FileName], superblock: &Superblock, end: Lsn) -> bool {
    let geometry = &superblock.geometry;
    let block = |at: Lsn| {
        let (name, offset) = FileName::segment_of(at, geometry.pg_size);
        read_or_empty(dir, name, offset, geometry.block() as usize).ok()
    };
    let tails = || names.iter().filter(|n| matches!(n, FileName::Tail(_)));
    // Look at tail files too, because an opener that died before it wrote its superblock may have left only such a file
    // (C80).
    let is_ours = |name: &FileName| {
        let file = read_or_empty(dir, *name, 0, tail_file::BYTES_MAX).unwrap_or_default();
        tail_file::decode(&file, geometry.volume).is_some()
    };
    let has_own_tail = tails().any(is_ours);
    seeded_bug!(TailIsNobodys: has_own_tail = false);
    if has_own_tail {
        return true;
    }
    // A valid fragment proves that the files belong to this volume and slot, because the checksum of its header covers
    // both.
    if names.iter().any(|name| matches!(name, FileName::Cold(_)))
        && coded_ranges(dir, superblock.slot, end, geometry).is_ok_and(|coded| !coded.ranges().is_empty())
    {
        return true;
    }
    // Ignore groups of epochs that the history has dropped, because they are obsolete.
    let oldest = superblock.history.entries()[0].epoch;
    let is_dead = |at: Lsn, bytes: Option<Arc<Vec<u8>>>| {
        let header = group::decode_header(bytes.as_deref().map_or(&[], Vec::as_slice), at, geometry.seed());
        is_zero(bytes) || header.is_ok_and(|h| h.epoch < oldest)
    };
    let mut is_empty = !names.iter().any(|name| matches!(name, FileName::Tail(_) | FileName::Cold(_)));
    for (at, epoch) in frames_back(&superblock.history, end).take(PROBES) {
        let bytes = block(at);
        if group::decode_header(bytes.as_deref().map_or(&[], Vec::as_slice), at, geometry.seed())
            .is_ok_and(|h| h.epoch == epoch)
        {
            return true;
        }
        is_empty &= is_dead(at, bytes);
    }
    let begin = |name: &FileName| match name {
        FileName::Segment(pg) => FileName::begin_of(*pg, geometry.pg_size),
        _ => None,
    };
    // Look at the start of every frame, because after reclaiming the remaining log may begin at any frame. Also look at
    // the second block, where the first segment's log begins.
    let frames = |at: Lsn| (0..geometry.pg_size).step_by(format::FRAME as usize).map(move |frame| at + frame);
    let begins = || names.iter().filter_map(begin);
    let mut places = begins().flat_map(|at| frames(at).chain([at + geometry.block()]));
    is_empty && begins().count() <= BLANK_SEGMENTS_MAX && places.all(|at| is_dead(at, block(at)))
}

/// Whether a block was read successfully and holds nothing but zeros. A block beyond the file's end counts as zeros.
fn is_zero(block: Option<Arc<Vec<u8>>>) -> bool {
    block.is_some_and(|bytes| bytes.iter().all(|b| *b == 0))
}

/// The addresses at which a group is certain to begin, each with its epoch, from `end` backward. These are the starts
/// of epochs and of frames.
pub fn frames_back(history: &EpochHistory, end: Lsn) -> impl Iterator<Item = (Lsn, u64)> {
    history.entries().iter().rev().flat_map(move |e| {
        let first = e.begin.0 / format::FRAME;
        let after = e.end.min(end).0.div_ceil(format::FRAME);
        (first..after).rev().map(|frame| (Lsn(frame * format::FRAME).max(e.begin), e.epoch))
    })
}

/// Reads the slot's groups from `read.from` on, flushes the contiguous valid ones, and returns their end.
fn verify_groups(dir: &dyn SlotDir, read: RejoinRead, geometry: &Geometry, epoch: u64) -> io::Result<Lsn> {
    let at = missing::verified_end(dir, read.from, read.to, geometry, epoch);
    if at > read.from {
        // Flush each segment that was read, because its groups may so far be only in the device's cache.
        for pg in read.from.0 / geometry.pg_size..at.0.div_ceil(geometry.pg_size) {
            dir.flush(FileName::Segment(pg))?;
        }
    }
    Ok(at)
}

/// The join point of a slot that a running writer formats: the current VDL, under the writer's own epoch.
pub fn join_now(vdl: Lsn, epoch: u64) -> Join {
    Join::At { at: vdl, by: epoch }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::disk::file::FileDir;
    use crate::engine::quorum::epochs::EpochEntry;
    use crate::{Options, Volume};

    /// The slot has lost its superblocks, and all its groups are of epoch 1.
    #[test]
    fn groups_of_forgotten_epochs_hinder_no_formatting() {
        let temp = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        Volume::create(temp.path(), &Options::default()).unwrap().close().unwrap();
        let dir = FileDir::new(temp.path().join("az-0/slot-0"), 4096, false, Default::default());
        let newest = Superblock::newest_of(read_super(&dir, FileName::Epoch(1)).unwrap()).unwrap();
        let (names, begin) = (dir.list().unwrap(), Lsn(2 * format::EXTENT));
        for (oldest, may) in [(1, false), (2, true)] {
            let entry = EpochEntry { epoch: oldest, begin, end: Lsn::MAX };
            let history = EpochHistory::from_entries(vec![entry]).unwrap();
            let superblock = Superblock { history, ..newest.clone() };
            assert_eq!(may_be_formatted(&dir, &names, &superblock, begin + 4096), may, "{oldest}");
        }
    }
}
