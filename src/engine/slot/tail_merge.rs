//! Merges a slot's tail files into its segments, once no write of an earlier process can still land there.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, format};
use crate::engine::disk::SlotDir;
use crate::engine::disk::limits::is_out_of_space;
use crate::engine::format::file_name::FileName;
use crate::engine::format::superblock::Geometry;
use crate::engine::format::{group, tail_file};
use crate::engine::quorum::epochs::{EpochEntry, EpochHistory};
use crate::engine::slot::punch::{PUNCH, punch};
use crate::engine::slot::read_around::{read_or_empty, read_whole};
use crate::engine::slot::reserve::with_reserve_of_tails;
use crate::health::Gap;
use std::io;

/// Each epoch is preceded by a range of unused addresses. These ranges are punched only for this many of the newest
/// epochs.
const OLDER_MAX: usize = 512;
/// The number of bytes per call when punching the unused addresses between older epochs. Most of that range is already
/// a hole.
const PUNCH_OLDER: u64 = 8 * PUNCH;

/// Copies the slot's tail files into its segments. Also punches the `unused` addresses between the previous epoch's end
/// and this epoch's start, and the unused addresses between older epochs.
///
/// The caller makes sure that no earlier process is running. Such a process may still have writes in flight. This
/// function waits for those writes in each segment that it changes. It also waits for them in the segments of
/// `possible_gaps`, because repair will write there.
pub fn merge_tail_files(
    dir: &dyn SlotDir,
    geometry: &Geometry,
    history: &EpochHistory,
    unused: (Lsn, Lsn),
    possible_gaps: &[Gap],
) -> io::Result<()> {
    let names = dir.list()?;
    let mut drained = Vec::new();
    let mut drain = |name: FileName| -> io::Result<()> {
        if names.contains(&name) && !drained.contains(&name) {
            drained.push(name);
            seeded_bug!(MergeUndrained: return Ok(()));
            dir.drain(name)?;
        }
        Ok(())
    };
    // Punch the unused addresses first, because a full disk needs that space to copy the tail files into the segments.
    // A punch may itself fail for lack of space. The next attempt can then use the space of the tail files, which are
    // removed by then.
    let mut punched = Ok(());
    let older = unused_before(history, unused.0);
    seeded_bug!(OlderSpaceStays: older = Vec::new());
    for (from, to, piece) in
        older.into_iter().map(|(from, to)| (from, to, PUNCH_OLDER)).chain([(unused.0, unused.1, PUNCH)])
    {
        let mut at = from;
        while at < to {
            let (segment, offset) = FileName::segment_of(at, geometry.pg_size);
            let len = (to - at).min(geometry.pg_size - offset);
            if names.contains(&segment) {
                drain(segment)?;
                match punch(dir, segment, offset, offset + len, piece) {
                    Err(e) if is_out_of_space(&e) => punched = Err(e),
                    other => other?,
                }
            }
            at = at + len;
        }
    }
    // Skip the tail files of later epochs, because their openers may rely on them (C28).
    let own_epoch = history.last().epoch;
    seeded_bug!(MergeSuccessors: own_epoch = u64::MAX);
    for tail in names.iter().copied().filter(|name| matches!(name, FileName::Tail(n) if *n <= own_epoch)) {
        // A tail file that cannot be read is a lost copy: repair brings its groups from other slots.
        let file = read_whole(dir, tail, tail_file::BYTES_MAX).unwrap_or_default();
        for (at, bytes) in tail_file::decode(&file, geometry.volume).unwrap_or_default() {
            let is_valid = |bytes: &[u8]| {
                group::verify(bytes, at, geometry.seed(), |_| ()).is_ok_and(|s| history.holds(s.header.epoch, at))
            };
            // Skip a group that is not part of the log: a later opener may have decided that the log ends before it.
            if !is_valid(bytes) {
                continue;
            }
            let (segment, offset) = FileName::segment_of(at, geometry.pg_size);
            drain(segment)?;
            // If the segment already has a valid copy of the group, do not write it again (I4).
            let existing = read_or_empty(dir, segment, offset, bytes.len()).unwrap_or_default();
            let is_present = is_valid(&existing);
            seeded_bug!(MergeRewrites: is_present = false);
            if !is_present {
                with_reserve_of_tails(dir, || dir.write_at(segment, offset, bytes))?;
            }
            dir.flush(segment)?;
        }
        dir.remove(tail)?;
    }
    let has_possible_gap = |name: &FileName| match name {
        FileName::Segment(pg) | FileName::Cold(pg) => {
            let begin = FileName::begin_of(*pg, geometry.pg_size);
            begin.is_some_and(|at| possible_gaps.iter().any(|gap| gap.from < at + geometry.pg_size && at < gap.to))
        }
        _ => false,
    };
    for name in names.iter().copied().filter(has_possible_gap) {
        drain(name)?;
    }
    punched
}

/// The unused addresses below `to` between consecutive epochs. They may still hold preallocated space, because a
/// process that is killed soon after its open has not punched them.
fn unused_before(history: &EpochHistory, to: Lsn) -> Vec<(Lsn, Lsn)> {
    let entries = history.entries();
    let newest = &entries[entries.len().saturating_sub(OLDER_MAX)..];
    // The last group of an epoch may extend beyond the epoch's end, but not into the next frame.
    let gap = |pair: &[EpochEntry]| (pair[0].end.ceil(format::FRAME), pair[1].begin.min(to));
    newest.windows(2).map(gap).filter(|(from, to)| from < to).collect()
}
