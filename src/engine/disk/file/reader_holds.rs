//! How a reader in any process keeps the log of its state from being punched (I70).
//!
//! The reader takes shared locks on a descriptor of each slot's directory, where one byte stands for one frame of the
//! log. A slot's worker looks for such locks before it punches. This needs no file, no permission to write and no
//! running writer, and the kernel ends the locks when the reader is dropped or killed.

use crate::base::lsn::{Lsn, SLOTS, SlotSet, format};
use crate::engine::checkpoint::freed::{FreedRanges, LogRange};
use crate::engine::disk::{Fleet, SlotDir};
use crate::os;
use rustix::fs::{Mode, OFlags};
use std::io;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::sync::Arc;

/// All addresses of the log.
const WHOLE_LOG: LogRange = LogRange { from: Lsn::NONE, to: Lsn(format::NUMBER_LIMIT) };
/// The byte that stands for the first frame. The bytes below it stand for epochs: see `epoch_lock`.
const FIRST_BYTE: i64 = i64::MAX - (format::NUMBER_LIMIT / format::FRAME) as i64 - 1;
/// A hold has at most this many locks in a slot, because each slows down all others. The last one covers the rest.
const RANGES_MAX: usize = 2048;
/// Readers keep no log on a disk with fewer free bytes than this.
const FREE_BYTES_MIN: u64 = format::EXTENT;

/// Keeps ranges of the log from being punched, until it is dropped. It covers the slots that answered in time.
pub(crate) struct LogHold {
    _directories: [Option<OwnedFd>; SLOTS],
}

impl LogHold {
    /// Holds all log. A reader does so from before it reads the superblocks until it knows which log they refer to.
    pub fn of_everything(fleet: &impl Fleet) -> LogHold {
        LogHold::of_state(fleet, &FreedRanges::default(), WHOLE_LOG.to)
    }

    /// Holds the log below `end` that is not `freed`.
    pub fn of_state(fleet: &impl Fleet, freed: &FreedRanges, end: Lsn) -> LogHold {
        let mut ranges = freed.lacks(LogRange { from: Lsn::NONE, to: end.ceil(format::FRAME) });
        if ranges.len() > RANGES_MAX {
            let rest = ranges.split_off(RANGES_MAX);
            ranges[RANGES_MAX - 1].to = rest[rest.len() - 1].to;
        }
        let locked = fleet.each(SlotSet::ALL, move |_, dir| {
            let shared = directory_of(dir).ok_or(io::ErrorKind::NotFound)?;
            let own = rustix::fs::openat(&*shared, ".", OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
            for range in &ranges {
                os::lock::share_range(&own, bytes_of(*range));
            }
            Ok(own)
        });
        LogHold { _directories: locked.map(|own| own?.ok()) }
    }
}

/// The parts of `ranges` that readers hold in this slot.
pub(crate) fn held_by_readers(dir: &dyn SlotDir, ranges: &[LogRange]) -> FreedRanges {
    let mut held = FreedRanges::default();
    let Some(directory) = directory_of(dir) else { return held };
    if os::lock::shared_range_in(&*directory, bytes_of(WHOLE_LOG)).is_none() {
        return held;
    }
    // The kernel names only one lock at a time, so ask again on both sides of it.
    let mut unasked: Vec<Range<i64>> = ranges.iter().copied().map(bytes_of).collect();
    while let Some(asked) = unasked.pop() {
        let Some(lock) = os::lock::shared_range_in(&*directory, asked.clone()) else { continue };
        let locked = lock.start.max(asked.start)..lock.end.min(asked.end);
        // A lock without an end has no length, and is not a reader's.
        if !locked.is_empty() {
            let lsn = |byte: i64| Lsn((byte - FIRST_BYTE) as u64 * format::FRAME);
            held.add(LogRange { from: lsn(locked.start), to: lsn(locked.end) });
            unasked.extend([asked.start..locked.start, locked.end..asked.end].into_iter().filter(|r| !r.is_empty()));
        }
    }
    held
}

/// Whether the slot's disk can spare the space that readers hold.
pub(crate) fn has_space_for_holds(dir: &dyn SlotDir) -> bool {
    let disk = directory_of(dir).and_then(|directory| rustix::fs::fstatvfs(&*directory).ok());
    disk.is_some_and(|disk| disk.f_blocks == 0 || disk.f_bavail.saturating_mul(disk.f_frsize) >= FREE_BYTES_MIN)
}

/// `None` if the slot is in memory or cannot be opened.
fn directory_of(dir: &dyn SlotDir) -> Option<Arc<OwnedFd>> {
    dir.on_files()?.directory().ok()
}

fn bytes_of(range: LogRange) -> Range<i64> {
    let byte = |lsn: Lsn| FIRST_BYTE + (lsn.0.min(format::NUMBER_LIMIT) / format::FRAME) as i64;
    byte(range.from)..byte(range.to)
}
