//! Gives the space of freed log back to the file system. Punches holes into segment files and fragment files, and
//! removes a file once all its log is freed.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::format;
use crate::engine::checkpoint::freed::{FreedRanges, LogRange};
use crate::engine::disk::SlotDir;
use crate::engine::disk::file::reader_holds::{has_space_for_holds, held_by_readers};
use crate::engine::format::file_name::FileName;
use crate::engine::format::stripe::STRIPE;
use crate::engine::format::superblock::{Geometry, Superblock};
use crate::engine::slot::superblock_io::read_super;
use std::io;

/// The smallest step in which a range is punched. Log writes to the file wait during a punch, and a whole extent would
/// take 20 to 30 ms on ext4.
pub const PUNCH: u64 = 2 << 20;

/// One system call punches 1/32 of the bytes that are waiting to be punched, if that is more than [`PUNCH`]. A call
/// spends most of its time waiting for the file, so a slot with a backlog finishes sooner with fewer, larger calls.
const PUNCH_PART: u64 = 32;

/// Like [`free`], but leaves the log that readers hold, unless the disk is nearly full. Returns the parts of `runs`
/// that it has left.
pub fn free_unless_held(
    dir: &dyn SlotDir,
    runs: &[LogRange],
    all: &[LogRange],
    geometry: &Geometry,
    epoch: u64,
) -> io::Result<FreedRanges> {
    let without = |ranges: &[LogRange], held: &FreedRanges| -> Vec<LogRange> {
        ranges.iter().flat_map(|range| held.lacks(*range)).collect()
    };
    let left = held_by_readers(dir, runs);
    if !left.ranges().is_empty() && !has_space_for_holds(dir) {
        return free(dir, runs, all, geometry, epoch).map(|()| FreedRanges::default());
    }
    let unheld = without(runs, &left);
    if !unheld.is_empty() {
        free(dir, &unheld, &without(all, &held_by_readers(dir, all)), geometry, epoch)?;
    }
    Ok(left)
}

/// Punches the newly freed ranges `runs` out of the segments that exist. Removes the segments that lie entirely within
/// `all`, the ranges freed so far.
pub fn free(dir: &dyn SlotDir, runs: &[LogRange], all: &[LogRange], geometry: &Geometry, epoch: u64) -> io::Result<()> {
    let names = dir.list()?;
    // Check that the slot's directory still belongs to this volume. Another volume's directory could have replaced it,
    // and that volume's files must not be punched.
    let own = Superblock::newest_of(read_super(dir, FileName::Epoch(epoch))?);
    if !own.is_ok_and(|own| own.geometry.volume == geometry.volume) {
        return Err(io::Error::new(io::ErrorKind::NotFound, "the slot has lost its superblock"));
    }
    let due = runs.iter().map(|r| r.to - r.from).sum::<u64>();
    let piece = (due / PUNCH_PART).clamp(PUNCH, format::EXTENT).next_multiple_of(PUNCH);
    for name in names {
        let Some(pg) = name.pg() else { continue };
        let Some(begin) = FileName::begin_of(pg, geometry.pg_size) else { continue };
        let end = begin + geometry.pg_size;
        let mut within = runs.iter().filter(|r| r.from < end && begin < r.to).peekable();
        let is_entirely_freed = within.peek().is_some() && all.iter().any(|r| r.from <= begin && end <= r.to);
        for run in within {
            let run = if let FileName::Cold(_) = name { whole_stripes(*run, all) } else { *run };
            let [from, to] = [run.from, run.to].map(|at| at.clamp(begin, end));
            // Punch the segment even if it is about to be removed. Otherwise its space would stay allocated as long as
            // a reader has it open.
            punch(dir, name, from - begin, to - begin, piece)?;
        }
        if is_entirely_freed {
            dir.remove(name)?;
        }
    }
    Ok(())
}

/// The stripes that overlap the newly freed range `run` and lie entirely within one of the freed ranges `all`. Only
/// these stripes have their fragments punched (K11).
fn whole_stripes(run: LogRange, all: &[LogRange]) -> LogRange {
    let around = all.iter().find(|around| around.from <= run.from && run.to <= around.to).unwrap_or(&run);
    seeded_bug!(PartOfStripePunched: return LogRange { from: run.from.floor(STRIPE), to: run.to.ceil(STRIPE) });
    LogRange {
        from: run.from.floor(STRIPE).max(around.from.ceil(STRIPE)),
        to: run.to.ceil(STRIPE).min(around.to.floor(STRIPE)),
    }
}

/// Punches the bytes `from` to `to` of a file, at most `piece` bytes in a call.
pub fn punch(dir: &dyn SlotDir, name: FileName, from: u64, to: u64, piece: u64) -> io::Result<()> {
    for at in (from..to).step_by(piece as usize) {
        dir.punch(name, at, piece.min(to - at))?;
    }
    Ok(())
}
