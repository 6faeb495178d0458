//! The step of an open that completes the tail: each group between the VDL floor and the log's end must be complete and
//! durable on four slots before the decision (I22 to I24: see the protocol page).

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{SLOTS, SlotSet};
use crate::engine::disk::{ALLOCATION_STEP_MIN, Fleet, SlotDir};
use crate::engine::format::file_name::FileName;
use crate::engine::format::superblock::Geometry;
use crate::engine::format::tail_file;
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::quorum::log_end::{self, LogEnd};
use crate::engine::recovery::answers::{each_with_reserve, succeeded, too_few};
use crate::engine::recovery::recover::Recovered;
use crate::engine::slot::reserve;
use crate::error::OpenError;
use std::io;
use std::sync::Arc;

/// Completes the log's tail, the groups above the highest proven VDL, on the slots. Writes the groups that a slot lacks
/// to its tail file for epoch `number`, and flushes all files that hold groups of the tail.
pub fn complete_tail<F: Fleet>(
    fleet: &F,
    recovered: &Recovered,
    took_part: SlotSet,
    number: u64,
) -> Result<(), OpenError> {
    let log_end = &recovered.log_end;
    if log_end.tail.is_empty() {
        return Ok(());
    }
    let geometry = recovered.survey.geometry;
    let mut files: Vec<Option<Vec<u8>>> = vec![None; SLOTS];
    for slot in took_part.iter() {
        let lacking = log_end::lacking(log_end, &recovered.seen, slot);
        let mut groups = Vec::with_capacity(lacking.len());
        for (begin, _) in lacking {
            // Use the bytes that were read when the log's end was decided. Reading them again could fail, because the
            // slot that had them may have failed since.
            let Some(bytes) = recovered.groups.get(&begin).cloned() else {
                return Err(recovered.survey.quorum_error(format!("the group at LSN {begin} could not be read")));
            };
            seeded_bug!(Reseal: bytes = fill_after_end(bytes, begin, recovered));
            groups.push((begin, bytes));
        }
        if !groups.is_empty() {
            let file = tail_file::encode(geometry.volume, &groups);
            files[slot.index()] = Some(file.map_err(OpenError::Undecodable)?);
        }
    }
    let segments = tail_segments(log_end, &geometry);
    let files = Arc::new(files);
    let answers = each_with_reserve(fleet, took_part, move |slot, dir| {
        if let Some(bytes) = &files[slot.index()] {
            seeded_bug!(TailInPlace: return write_in_place(dir, bytes, &geometry));
            write_tail(dir, FileName::Tail(number), bytes)?;
        }
        seeded_bug!(OpenerCountsUnflushed: return Ok(()));
        flush_copies(dir, &segments)
    });
    // Each slot that succeeded now has all of the log's last groups, in its segments or in its tail files.
    if succeeded(&answers).len() < WRITE_QUORUM {
        let what = "the log's tail could not be completed on four slots";
        return Err(too_few(what, answers, Some(&recovered.survey)));
    }
    Ok(())
}

/// Writes a tail file. Its space is allocated first, and if the disk is full, the file is removed again. Removing it is
/// safe, because it has no header yet, so no opener can be relying on it.
fn write_tail(dir: &dyn SlotDir, name: FileName, bytes: &[u8]) -> io::Result<()> {
    let len = bytes.len() as u64;
    // Allocate the tail file's space a little at a time, because a nearly full disk refuses large allocations.
    let allocate = || {
        for at in (0..len).step_by(ALLOCATION_STEP_MIN as usize) {
            dir.allocate(name, at, ALLOCATION_STEP_MIN.min(len - at))?;
        }
        Ok(())
    };
    if let Err(e) = reserve::with_reserve_of_tails(dir, allocate) {
        dir.remove(name)?;
        return Err(e);
    }
    reserve::with_reserve_of_tails(dir, || dir.write_at(name, 0, bytes))
}

/// Flushes the files that hold the log's tail and the chosen decision. Returns the slots on which the flush succeeded:
/// what recovery has read from them is durable.
pub fn flush_what_was_read<F: Fleet>(fleet: &F, recovered: &Recovered) -> SlotSet {
    seeded_bug!(ReaderCountsUnflushed: return SlotSet::ALL);
    let mut files = tail_segments(&recovered.log_end, &recovered.survey.geometry);
    files.push(FileName::Epoch(recovered.choice.decision.number));
    succeeded(&fleet.each(recovered.survey.ours(), move |_, dir| flush_copies(dir, &files)))
}

/// The segment files that hold the log's tail, the groups above the highest proven VDL.
fn tail_segments(log_end: &LogEnd, geometry: &Geometry) -> Vec<FileName> {
    let mut segments: Vec<FileName> =
        log_end.tail.iter().map(|(at, _)| FileName::segment_of(*at, geometry.pg_size).0).collect();
    segments.dedup();
    segments
}

/// Flushes `files` and all tail files of a slot. Data that was read from them may lie in the device's cache only, if
/// its writer died before its own flush.
fn flush_copies(dir: &dyn SlotDir, files: &[FileName]) -> io::Result<()> {
    let mut tails = dir.list()?;
    tails.retain(|name| matches!(name, FileName::Tail(_)));
    seeded_bug!(TailFileUnflushed: tails = Vec::new());
    for name in files.iter().copied().chain(tails) {
        match dir.flush(name) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => {
                seeded_bug!(OpenerTrustsCache: return Err(e));
                // After a failed flush, the kernel's page cache may hold data that never reached the disk, so later
                // reads must not trust it.
                dir.read_anew();
                return Err(e);
            }
            _ => (),
        }
    }
    Ok(())
}

/// Used only by a bug that tests inject on purpose: overwrites the part of a group beyond the log's end with padding.
#[cfg(quorate_bugs)]
fn fill_after_end(group: bytes::Bytes, at: crate::base::lsn::Lsn, recovered: &Recovered) -> bytes::Bytes {
    use crate::engine::format::record;
    let end = recovered.log_end.end;
    let epoch = recovered.history.last().epoch;
    let mut group: Vec<u8> = group.into();
    let from = end.max(at).0.saturating_sub(at.0) as usize;
    if from + record::HEADER <= group.len() && end > at {
        let seed = recovered.survey.geometry.seed();
        record::encode(&mut group[from..], seed, end, epoch, &record::RecordFields::filler(), None, &[]);
    }
    group.into()
}

/// Writes the groups of a tail file into the segments.
#[cfg(quorate_bugs)]
fn write_in_place(dir: &dyn SlotDir, file: &[u8], geometry: &Geometry) -> io::Result<()> {
    for (at, group) in tail_file::decode(file, geometry.volume).unwrap_or_default() {
        let (segment, offset) = FileName::segment_of(at, geometry.pg_size);
        dir.write_at(segment, offset, group)?;
    }
    Ok(())
}
