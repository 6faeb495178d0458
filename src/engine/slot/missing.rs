//! Finds the log that a slot's directory lacks, from its files' names, lengths and holes. Hardly any log is read, so
//! that an open can afford this check whatever the volume's size.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, Slot, format};
use crate::engine::disk::SlotDir;
use crate::engine::format::file_name::FileName;
use crate::engine::format::group;
use crate::engine::format::superblock::Geometry;
use crate::engine::quorum::epochs::EpochEntry;
use crate::engine::quorum::gaps::Gaps;
use crate::engine::slot::cold::stripe_forms::coded_ranges;
use crate::engine::slot::read_around::read_or_empty;
use crate::health::Gap;
use std::io;

/// The maximum number of holes that are examined on a slot. A directory that was copied by a tool that skips zeros may
/// have millions.
const HOLES_MAX: usize = 4 << 10;
/// The maximum number of frames that are read to find out whether a file hole in them is missing log, or only zeros
/// that were not stored.
const FRAMES_MAX: usize = 8;
/// The maximum number of frames before a gap that are checked for zeros in place of log. A writer's zeroing stays less
/// than one extent plus the LAL ahead of its log.
const ZEROED_MAX: u64 = 2 * (format::EXTENT + format::LAL) / format::FRAME;
/// The number of newest segments whose first group is read, to check that they belong to this volume. Each keeps a
/// descriptor open.
const SEGMENTS_MAX: usize = 16;
/// Bytes that are read at a time while groups are verified. A longer group is read again, as a whole.
const READ_BYTES: u64 = 64 << 10;
/// The maximum number of attempts to examine a slot's files while a running writer keeps converting stripes between
/// full copies and fragments.
const TRIES: usize = 8;

/// Returns the slot's gaps that lie below `end` and within `kept`. `kept` is the log that is not freed. Log outside the
/// gaps may still be damaged, and the scrub finds such damage. `coded` is the slot's number if its fragments can be
/// trusted (K9).
pub fn missing(
    dir: &dyn SlotDir,
    kept: &[EpochEntry],
    end: Lsn,
    geometry: &Geometry,
    coded: Option<Slot>,
) -> io::Result<Vec<Gap>> {
    let Some(slot) = coded else { return missing_copies(dir, kept, end, geometry) };
    let mut coded = coded_ranges(dir, slot, end, geometry)?;
    let mut tries = 1..TRIES;
    loop {
        let gaps = missing_copies(dir, &coded.outside(kept), end, geometry)?;
        if gaps.is_empty() || tries.next().is_none() {
            return Ok(gaps);
        }
        let before = std::mem::replace(&mut coded, coded_ranges(dir, slot, end, geometry)?);
        if before == coded {
            return Ok(gaps);
        }
    }
}

fn missing_copies(dir: &dyn SlotDir, kept: &[EpochEntry], end: Lsn, geometry: &Geometry) -> io::Result<Vec<Gap>> {
    let parts = entries_by_segment(kept, end, geometry.pg_size);
    let mut names = dir.list()?;
    names.sort_unstable();
    let mut lacks = Gaps::default();
    let mut holes_left = HOLES_MAX;
    let mut frames_left = FRAMES_MAX;
    for part in &parts {
        let (name, offset) = FileName::segment_of(part.begin, geometry.pg_size);
        let range = offset..offset + (part.end - part.begin);
        let holes = match names.binary_search(&name) {
            Ok(_) => or_one_hole(dir.holes(name, range.clone(), holes_left), &range)?,
            Err(_) => vec![range],
        };
        holes_left -= holes.len().min(holes_left);
        for hole in holes {
            let hole = Gap { from: part.begin + (hole.start - offset), to: part.begin + (hole.end - offset) };
            if lies_over_a_group(hole, part.begin) {
                lacks.add(widened(hole, part));
            } else if frames_left > 0 {
                frames_left -= 1;
                lacks.add(unverified(dir, hole, part, geometry));
            }
        }
    }
    // Also read some group headers, because looking for holes would not reveal a segment that belongs to another
    // volume.
    let is_same_segment = |a: &EpochEntry, b: &EpochEntry| segment(a, geometry) == segment(b, geometry);
    for parts in parts.chunk_by(is_same_segment).rev().take(SEGMENTS_MAX) {
        for gap in foreign(dir, parts, geometry) {
            lacks.add(gap);
        }
    }
    // Verify the last frame of the log. An outdated copy of the newest segment can have zeros there, which a writer
    // wrote ahead of its log.
    if let Some(last) = parts.last() {
        lacks.add(unverified(dir, Gap { from: Lsn(last.end.0 - 1), to: last.end }, last, geometry));
    }
    let zeroed = zeroed_before(dir, lacks.as_slice(), &parts, geometry);
    seeded_bug!(ZerosUnseen: zeroed = Vec::new());
    for gap in zeroed {
        lacks.add(gap);
    }
    seeded_bug!(LossUnseen: lacks = Gaps::default());
    Ok(lacks.as_slice().to_vec())
}

/// Finds frames with invalid groups just before the gaps. A writer zeroes space ahead of its log, so an outdated
/// segment file has zeros, and no hole, where the missing log begins. A search for holes misses those frames.
fn zeroed_before(dir: &dyn SlotDir, gaps: &[Gap], parts: &[EpochEntry], geometry: &Geometry) -> Vec<Gap> {
    let mut probes = 0..ZEROED_MAX;
    let mut found = Vec::new();
    for gap in gaps.iter().rev() {
        let mut at = gap.from;
        while probes.next().is_some()
            && let Some(own) = parts.get(parts.partition_point(|part| part.end <= at))
            && let Some(part) = parts[..parts.partition_point(|part| part.begin < at)].last()
        {
            let to = at.min(part.end);
            let from = Lsn(to.0 - 1).floor(format::FRAME).max(part.begin);
            let (name, offset) = FileName::segment_of(from, geometry.pg_size);
            let all = offset..offset + (to - from);
            let is_hole = or_one_hole(dir.holes(name, all.clone(), 1), &all).is_ok_and(|holes| holes.contains(&all));
            if is_hole
                || has_group(dir, at, own.epoch, geometry)
                || verified_end(dir, from, to, geometry, part.epoch) >= to
            {
                break;
            }
            found.push(Gap { from, to });
            at = from;
        }
    }
    found
}

/// The epoch entries below `end`, split at segment boundaries.
fn entries_by_segment(kept: &[EpochEntry], end: Lsn, pg_size: u64) -> Vec<EpochEntry> {
    let mut parts = Vec::new();
    for entry in kept {
        let mut at = entry.begin;
        let to = entry.end.min(end);
        while at < to {
            let part = EpochEntry { begin: at, end: to.min(at.floor(pg_size) + pg_size), ..*entry };
            at = part.end;
            parts.push(part);
        }
    }
    parts
}

fn segment(part: &EpochEntry, geometry: &Geometry) -> FileName {
    FileName::segment_of(part.begin, geometry.pg_size).0
}

/// Treats a file that was removed since the directory was listed as one hole.
fn or_one_hole(
    holes: io::Result<Vec<std::ops::Range<u64>>>,
    all: &std::ops::Range<u64>,
) -> io::Result<Vec<std::ops::Range<u64>>> {
    match holes {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(vec![all.clone()]),
        other => other,
    }
}

/// Whether a hole in a segment file covers a place where a group header must be: the start of a frame, or the start
/// `begin` of the log range. Any other hole may just be zeros that were not stored.
fn lies_over_a_group(hole: Gap, begin: Lsn) -> bool {
    hole.from == begin || hole.from.ceil(format::FRAME) < hole.to
}

/// Extends a hole back to the start of the preceding frame. A writer fills space ahead of its log with zeros, so in an
/// outdated file the data just before a hole may be such zeros.
fn widened(hole: Gap, part: &EpochEntry) -> Gap {
    let from = Lsn(hole.from.floor(format::FRAME).0.saturating_sub(format::FRAME));
    Gap { from: from.max(part.begin), to: hole.to }
}

/// `parts` are the log ranges in one segment. Checks that their first and their last frame each start with a group of
/// this volume. If one frame fails the check, returns that frame as a gap. If both fail, returns all the ranges.
fn foreign(dir: &dyn SlotDir, parts: &[EpochEntry], geometry: &Geometry) -> Vec<Gap> {
    let ([first, ..], [.., last]) = (parts, parts) else { return Vec::new() };
    let last_frame = Lsn(last.end.0 - 1).floor(format::FRAME).max(last.begin);
    let places = [(first.begin, first), (last_frame, last)];
    let empty: Vec<_> = places.into_iter().filter(|(at, part)| !has_group(dir, *at, part.epoch, geometry)).collect();
    match empty[..] {
        [(at, part)] => vec![Gap { from: at, to: part.end.min(at.floor(format::FRAME) + format::FRAME) }],
        [] => Vec::new(),
        _ => parts.iter().map(|part| Gap { from: part.begin, to: part.end }).collect(),
    }
}

/// Whether a group of `epoch` has a valid header at `at`.
fn has_group(dir: &dyn SlotDir, at: Lsn, epoch: u64, geometry: &Geometry) -> bool {
    let (name, offset) = FileName::segment_of(at, geometry.pg_size);
    let block = read_or_empty(dir, name, offset, geometry.block() as usize).unwrap_or_default();
    group::decode_header(&block, at, geometry.seed()).is_ok_and(|header| header.epoch == epoch)
}

/// Verifies the groups of the log range `part` in the frame that holds `within`. Returns the range that the slot may
/// lack, which is empty if they all verify.
fn unverified(dir: &dyn SlotDir, within: Gap, part: &EpochEntry, geometry: &Geometry) -> Gap {
    let base = within.from.floor(format::FRAME);
    let from = base.max(part.begin);
    let to = part.end.min(base + format::FRAME);
    if verified_end(dir, from, to, geometry, part.epoch) >= to { Gap::NONE } else { widened(Gap { from, to }, part) }
}

/// Verifies the slot's consecutive groups of `epoch`, starting at `from`, and returns the end of the last valid one.
/// Stops at the first invalid group, or after the group that holds `to`.
pub fn verified_end(dir: &dyn SlotDir, from: Lsn, to: Lsn, geometry: &Geometry, epoch: u64) -> Lsn {
    let mut at = from;
    let mut len = READ_BYTES;
    while at < to {
        let (name, offset) = FileName::segment_of(at, geometry.pg_size);
        let frame_rest = format::FRAME - at.0 % format::FRAME;
        // Treat unreadable groups like groups that do not verify.
        let bytes = read_or_empty(dir, name, offset, len.min(frame_rest) as usize).unwrap_or_default();
        let mut pos = 0;
        while let Ok(sum) = group::verify(&bytes[pos..], at, geometry.seed(), |_| ())
            && sum.header.epoch == epoch
        {
            at = at + sum.header.len;
            pos += sum.header.len as usize;
        }
        if pos > 0 {
            len = READ_BYTES;
            continue;
        }
        match group::decode_header(&bytes, at, geometry.seed()) {
            Ok(header) if (len + 1..=frame_rest).contains(&header.len) && header.epoch == epoch => len = header.len,
            _ => break,
        }
    }
    at
}
