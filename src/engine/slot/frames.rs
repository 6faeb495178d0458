//! Reads a part of one slot's log for repair, and writes groups that are missing or bad there.
//!
//! Which copy is right is decided in `repair`; this file checks each group and moves bytes.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, format};
use crate::engine::disk::{self, SlotDir};
use crate::engine::format::file_name::FileName;
use crate::engine::format::superblock::Geometry;
use crate::engine::format::{group, tail_file};
use crate::engine::repair::copies::{GroupCopy, LogPart, RepairPiece, SlotCopy};
use crate::engine::slot::read_around;
use crate::engine::slot::reserve::{self, SpaceNeed};
use bytes::Bytes;
use std::hash::{BuildHasher, Hasher};
use std::io;
use std::ops::Range;

/// Finds the slot's valid groups in the log range `part`. With `keep`, their bytes are returned too. With `flush`, they
/// are made durable, because a killed process may have written them without a flush.
///
/// A group that cannot be read counts as missing.
pub fn read(dir: &dyn SlotDir, part: &LogPart, geometry: &Geometry, keep: bool, flush: bool) -> io::Result<SlotCopy> {
    read_by(dir, part, geometry, keep, flush, &|bytes, offset, at, epoch| {
        verified_group(bytes, offset, at, epoch, geometry.seed())
    })
}

/// A function that finds a group in a frame, like [`verified_group`]. Its arguments are the frame's bytes, and the
/// group's offset, address and epoch.
pub type Find<'a> = &'a dyn Fn(&[u8], usize, Lsn, u64) -> Option<GroupCopy>;

/// Reads as [`read`] does, and finds groups by `find`.
pub fn read_by(
    dir: &dyn SlotDir,
    part: &LogPart,
    geometry: &Geometry,
    keep: bool,
    flush: bool,
    find: Find<'_>,
) -> io::Result<SlotCopy> {
    let mut copy = SlotCopy::new();
    let mut complete = true;
    let mut to_flush = Vec::new();
    let mut base = part.from.floor(format::FRAME);
    let mut ahead = if keep { read_ahead(dir, part, geometry) } else { Vec::new() }.into_iter();
    while base < part.to {
        let before = copy.len();
        let (name, offset) = FileName::segment_of(base, geometry.pg_size);
        if keep {
            let bytes = ahead.next().unwrap_or_else(|| read_frame(dir, base, geometry));
            complete &= find_in_frame(&bytes, base, part, geometry, find, Some(&bytes), &mut copy);
        } else {
            let mut search =
                |bytes: &[u8]| complete &= find_in_frame(bytes, base, part, geometry, find, None, &mut copy);
            // If the frame has a bad sector, the rest of it is read block by block.
            if dir.scan(name, offset, format::FRAME as usize, &mut search).is_err() {
                search(&read_frame(dir, base, geometry));
            }
        }
        if flush && copy.len() > before && to_flush.last() != Some(&name) {
            to_flush.push(name);
        }
        base = base + format::FRAME;
    }
    for name in to_flush {
        dir.flush(name)?;
    }
    if !complete {
        find_in_tail_files(dir, part, geometry, keep, &mut copy)?;
    }
    Ok(copy)
}

/// Reads the frames of the log range `part` in one call, up to the end of their segment. Returns nothing if there is
/// only one frame, or if one of them cannot be read.
fn read_ahead(dir: &dyn SlotDir, part: &LogPart, geometry: &Geometry) -> Vec<Bytes> {
    let base = part.from.floor(format::FRAME);
    let (name, offset) = FileName::segment_of(base, geometry.pg_size);
    let frames = (part.to - base).div_ceil(format::FRAME).min((geometry.pg_size - offset) / format::FRAME);
    if frames > 1 { dir.read_frames(name, offset, frames as usize).unwrap_or_default() } else { Vec::new() }
}

/// Reads a frame, around bad sectors if it has any; empty if nothing can be read.
fn read_frame(dir: &dyn SlotDir, base: Lsn, geometry: &Geometry) -> Bytes {
    let (name, offset) = FileName::segment_of(base, geometry.pg_size);
    let len = format::FRAME as usize;
    dir.read_owned(name, offset, len).unwrap_or_else(|_| {
        // Ignore a read error here. If the device is dead, the repair's write will fail and report it.
        read_around::read_or_empty(dir, name, offset, len).map(disk::owned).unwrap_or_default()
    })
}

/// Adds to `copy` the groups of the log range `part` that lie in the frame at `base`. If `keep` is set, each group
/// refers to its bytes there. Returns false if a group is missing or bad.
fn find_in_frame(
    bytes: &[u8],
    base: Lsn,
    part: &LogPart,
    geometry: &Geometry,
    find: Find<'_>,
    keep: Option<&Bytes>,
    copy: &mut SlotCopy,
) -> bool {
    let mut complete = true;
    for entry in part.entries.iter() {
        let from = part.from.max(entry.begin).max(base);
        let to = part.to.min(entry.end).min(base + format::FRAME);
        let mut at = from;
        while at < to {
            match find(bytes, (at - base) as usize, at, entry.epoch) {
                Some(group) => {
                    at = at + group.len;
                    copy.push(GroupCopy { bytes: keep.cloned(), ..group });
                }
                None => {
                    complete = false;
                    at = at + geometry.group_alignment();
                }
            }
        }
    }
    complete
}

/// Finds the groups of the log range `part` in a frame that was read from a bucket. They are marked as not being in any
/// segment.
pub fn from_bucket(frame: Vec<u8>, part: &LogPart, geometry: &Geometry) -> SlotCopy {
    let bytes = Bytes::from(frame);
    let mut copy = SlotCopy::new();
    let find: Find<'_> = &|bytes, offset, at, epoch| {
        verified_group(bytes, offset, at, epoch, geometry.seed()).map(|group| GroupCopy { in_tail: true, ..group })
    };
    find_in_frame(&bytes, part.from.floor(format::FRAME), part, geometry, find, Some(&bytes), &mut copy);
    copy
}

/// The group at `offset` of `bytes`, if it verifies as the one at address `at` in `epoch`.
pub fn verified_group(bytes: &[u8], offset: usize, at: Lsn, epoch: u64, seed: u32) -> Option<GroupCopy> {
    let header = verified_header(bytes.get(offset..)?, at, seed)?;
    if header.epoch != epoch {
        return None;
    }
    let range = offset..offset + header.len as usize;
    let mut hasher = foldhash::fast::FixedState::with_seed(0).build_hasher();
    hasher.write(&bytes[range.clone()]);
    Some(GroupCopy { at, len: header.len, hash: hasher.finish(), bytes: None, range, in_tail: false })
}

fn verified_header(bytes: &[u8], at: Lsn, seed: u32) -> Option<group::GroupHeader> {
    seeded_bug!(WorseCopyAsSource: return unverified_header(bytes, at, seed));
    seeded_bug!(FillUnverified: return unverified_header(bytes, at, seed));
    seeded_bug!(RepairMisdirected: at = group::claimed_lsn(bytes)?);
    Some(group::verify(bytes, at, seed, |_| ()).ok()?.header)
}

/// Adds those groups of the log range that an opener copied into tail files, and that are not in the segment yet.
fn find_in_tail_files(
    dir: &dyn SlotDir,
    part: &LogPart,
    geometry: &Geometry,
    keep: bool,
    copy: &mut SlotCopy,
) -> io::Result<()> {
    for name in dir.list()?.into_iter().filter(|n| matches!(n, FileName::Tail(_))) {
        let file = read_around::read_whole(dir, name, tail_file::BYTES_MAX).unwrap_or_default();
        for (at, group) in tail_file::decode(&file, geometry.volume).unwrap_or_default() {
            let entry = part.entries.iter().find(|e| e.begin <= at && at < e.end);
            let known = copy.iter().any(|f| f.at == at);
            let Some(entry) = entry else { continue };
            if known || !(part.from..part.to).contains(&at) {
                continue;
            }
            let found = verified_group(group, 0, at, entry.epoch, geometry.seed());
            // Copy the group's bytes, because a reference to them would keep the whole tail file in memory.
            let bytes = || keep.then(|| Bytes::copy_from_slice(group));
            copy.extend(found.map(|f| GroupCopy { in_tail: true, bytes: bytes(), ..f }));
        }
    }
    copy.sort_by_key(|f| f.at);
    Ok(())
}

/// Durably writes each group in `pieces` unless the slot already has a valid copy of it. Returns the number of bytes
/// written.
///
/// The directory must have the superblock of `epoch`, because a blank directory must first be formatted by a rejoin
/// (C59, see the protocol page). If `is_coded_later` is set and the disk is full, the write borrows space from the
/// slot's reserve.
pub fn write(
    dir: &dyn SlotDir,
    pieces: &[RepairPiece],
    geometry: &Geometry,
    epoch: u64,
    is_coded_later: bool,
) -> io::Result<u64> {
    let has_superblock = dir.list()?.contains(&FileName::Epoch(epoch));
    seeded_bug!(RepairBlank: has_superblock = true);
    if !has_superblock {
        return Err(io::Error::new(io::ErrorKind::NotFound, "the slot has lost its superblock"));
    }
    let mut runs: Vec<(FileName, u64, &[u8])> = Vec::new();
    // Segments in which some of the groups verify already.
    let mut to_flush: Vec<FileName> = Vec::new();
    for piece in pieces {
        let bytes = &piece.bytes[piece.range.clone()];
        let (name, offset) = FileName::segment_of(piece.at, geometry.pg_size);
        let compare = |existing: &[u8]| bad_runs(existing, bytes, piece.at, geometry.seed());
        let mut bad = None;
        // If the existing log cannot be read in one call, read it block by block. Unreadable blocks are then rewritten,
        // which repairs a bad sector.
        if dir.scan(name, offset, bytes.len(), &mut |existing| bad = Some(compare(existing))).is_err() {
            bad = Some(compare(&read_around::read_or_empty(dir, name, offset, bytes.len()).unwrap_or_default()));
        }
        let bad = bad.unwrap_or_default();
        if bad.iter().map(Range::len).sum::<usize>() < bytes.len() && to_flush.last() != Some(&name) {
            to_flush.push(name);
        }
        for run in bad {
            runs.push((name, offset + run.start as u64, &bytes[run]));
        }
    }
    // Allocate before writing, so that a repair on a nearly full disk fails early and leaves the last space to new log.
    if let Some(last) = pieces.last()
        && !runs.is_empty()
    {
        reserve::refill_if_possible(dir, last.at.0)?;
        if is_coded_later {
            reserve::refill_for_swaps(dir)?;
        }
    }
    for (name, offset, bytes) in &runs {
        if is_coded_later {
            reserve::allocate_for(SpaceNeed::Upkeep, dir, *name, *offset, bytes.len() as u64)?
        } else {
            dir.allocate(*name, *offset, bytes.len() as u64)?
        }
    }
    for file in runs.chunk_by(|a, b| a.0 == b.0) {
        let writes: Vec<(u64, &[u8])> = file.iter().map(|(_, offset, bytes)| (*offset, *bytes)).collect();
        dir.write_many(file[0].0, &writes)?;
    }
    // Also flush the groups that were already valid on the slot. A late write of an earlier process may have left them
    // only in the device's cache (C72). Segments that were just written are already flushed.
    to_flush.retain(|name| runs.iter().all(|run| run.0 != *name));
    seeded_bug!(RepairUnflushed: to_flush.clear());
    for name in to_flush {
        dir.flush(name)?;
    }
    Ok(runs.iter().map(|(_, _, bytes)| bytes.len() as u64).sum())
}

/// Finds the ranges that repair must write. `bytes` holds good groups for the address `at`, and `existing` is what the
/// slot has there. Returns the ranges whose groups do not verify in `existing`. Groups that verify must not be
/// rewritten (I4).
fn bad_runs(existing: &[u8], bytes: &[u8], at: Lsn, seed: u32) -> Vec<Range<usize>> {
    let mut runs: Vec<Range<usize>> = Vec::new();
    let mut pos = 0;
    loop {
        let source = bytes.get(pos..).unwrap_or_default();
        let lsn = at + pos as u64;
        let header = group::decode_header(source, lsn, seed);
        seeded_bug!(RepairMisdirected: header = misdirected_header(source, lsn, seed));
        let Ok(group) = header else { break };
        let end = pos + group.len as usize;
        let verifies = group::verify(existing.get(pos..).unwrap_or_default(), lsn, seed, |_| ())
            .is_ok_and(|s| s.header.epoch == group.epoch);
        seeded_bug!(RepairGood: verifies = false);
        seeded_bug!(DifferingRepaired: verifies = verifies && existing.get(pos..end) == bytes.get(pos..end));
        seeded_bug!(WorseCopyAsSource: verifies = verifies && existing.get(pos..end) == bytes.get(pos..end));
        if !verifies {
            match runs.last_mut().filter(|run| run.end == pos) {
                Some(run) => run.end = end,
                None => runs.push(pos..end),
            }
        }
        pos = end;
    }
    runs
}

/// For bugs that tests inject: reads a group's header without verifying the group.
#[cfg(quorate_bugs)]
fn unverified_header(bytes: &[u8], at: Lsn, seed: u32) -> Option<group::GroupHeader> {
    group::decode_header(bytes, at, seed).ok().filter(|h| h.len as usize <= bytes.len())
}

/// For a bug that tests inject: decodes a group's header using the address stored in it, instead of the address where
/// it was found.
#[cfg(quorate_bugs)]
fn misdirected_header(
    bytes: &[u8],
    at: Lsn,
    seed: u32,
) -> Result<group::GroupHeader, crate::engine::format::record::RecordFault> {
    group::decode_header(bytes, group::claimed_lsn(bytes).unwrap_or(at), seed)
}
