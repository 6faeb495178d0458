//! The reserve: a file in each slot's directory that holds space back for work that frees space on a full disk.
//!
//! | part | for |
//! |---|---|
//! | the first 128 KiB | an open's claim and decision |
//! | the next 128 KiB | also tail files and their merge, which get the whole reserve if the open would fail otherwise |
//! | the rest, up to 2 MiB | also log that frees pages, relocates them, or is a checkpoint |
//!
//! A volume with fragments has up to 25 MiB more, because it must write copies before it can free fragments:
//!
//! | part | for |
//! |---|---|
//! | 5 MiB | the fragment of a swap |
//! | 12 MiB | also checkpoints, and the live pages of a stripe beside a stripe that is not full yet |
//! | 8 MiB | also log that frees pages, and the copies of a stripe that repair writes |
//!
//! A store with many keys has a part for removals, which grows with them:
//!
//! | part | for |
//! |---|---|
//! | a quarter | log that frees pages, rewrites or relocates them, or is a checkpoint |
//! | the rest | also log that lists removed keys |
//!
//! A part for merges follows, while the write buffer holds many inserts or there are sorted runs.
//!
//! A single part that all such work shares is not enough. A merge that cannot finish would use it up, and commits would
//! then not resume after a removal has made room. And the part for merges follows the write buffer, which can exceed any share of the log.
//!
//! Two slots share a disk, and each can take the space that the other gives up. So the reserve is given up in small
//! steps, and it is allocated again before the log or a repair gets space.

use crate::engine::disk::limits::is_out_of_space;
use crate::engine::disk::{ALLOCATION_STEP_MIN, SlotDir};
use crate::engine::format::file_name::FileName;
use crate::engine::format::stripe::STRIPE;
use std::io;
use std::ops::Range;

/// The size of the reserve's first part, which is kept for opening the volume and never used for log.
const FIRST: u64 = 256 << 10;
/// The maximum size of the reserve's second part, which is kept for log writes whose purpose is to free space.
const REST_MAX: u64 = 2 << 20;
/// The minimum size of the reserve's second part. After a crash, it must hold the first commit of a new epoch and the
/// space that this commit leaves for a checkpoint.
const REST_MIN: u64 = 320 << 10;
/// The most log that an empty volume has written.
const EMPTY_LOG_MAX: u64 = 64 << 10;
/// The number of bytes of the reserve that are released at a time.
const STEP: u64 = 64 << 10;

/// The offset in the reserve file of the parts that are kept for erasure coding.
const COLD_AT: u64 = FIRST + REST_MAX;
/// The size of the reserve's part for replacing a full copy by a fragment. The fragment must be written before the copy
/// is freed.
const FOR_SWAPS: u64 = 5 << 20;
/// The size of the reserve's part for checkpoints and relocated pages.
const FOR_RECLAIMING: u64 = 12 << 20;
/// The maximum total size of the reserve's parts for erasure coding.
pub const COLD_MAX: u64 = FOR_SWAPS + FOR_RECLAIMING + (8 << 20);
const COLD_STEP: u64 = 1 << 20;

/// The offset in the reserve file of the part for key removals.
const REMOVALS_AT: u64 = 32 << 20;
/// The maximum size of the reserve's part for key removals.
const REMOVALS_MAX: u64 = 512 << 20;
/// The number of bytes by which the reserve's part for key removals grows at a time.
const REMOVALS_STEP: u64 = 2 << 20;
/// How much disk space must be free before a slot can allocate the reserve's part for key removals. Every commit
/// requires that part to be allocated. A slot allocates at most an eighth of the free space at once, which leaves
/// another slot the space that it needs to reclaim a frame.
pub const REMOVALS_FREE_SPACE_MIN: u64 = 8 * REMOVALS_STEP;

/// The maximum size of the reserve's part for merges.
const MERGES_MAX: u64 = 512 << 20;
/// How many bytes of log a merge of sorted runs writes before it can reuse the space that it has freed so far.
const RUN_STEPS_SPACE: u64 = 16 << 20;

/// The target sizes of the reserve's parts for erasure coding, for key removals and for merges.
#[derive(Clone, Copy)]
pub struct ReserveParts {
    /// The bytes of log that the volume has ever written. They determine the size of the reserve, apart from its parts
    /// for erasure coding, key removals and merges.
    pub written: u64,
    pub fragments: u64,
    pub removals: u64,
    pub merges: u64,
}

/// The purpose for which disk space is needed. The later a variant is listed, the more of the reserve it may use.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum SpaceNeed {
    Commit,
    /// Space for the log that is written when buffered inserts or sorted runs are merged. Nothing else may use the
    /// reserve's part for merges.
    Merge,
    /// Space for log records that list removed keys.
    Removal,
    /// Space for log records that free pages, or for a repair.
    Upkeep,
    /// Space for relocated pages and for checkpoints.
    Reclaim,
    Swap,
}

/// The size of the reserve's parts for erasure coding, in a volume with `log_bytes` of log.
pub fn cold_size(log_bytes: u64) -> u64 {
    if log_bytes < STRIPE / 2 { 0 } else { (FOR_SWAPS + log_bytes / 2).min(COLD_MAX) / COLD_STEP * COLD_STEP }
}

/// Runs `call`. While the disk is full, releases another step of the erasure coding reserve that `need` may use, and
/// retries.
fn with_cold_parts(dir: &dyn SlotDir, need: SpaceNeed, call: impl Fn() -> io::Result<()>) -> io::Result<()> {
    give_up_in_steps(dir, COLD_AT + kept_from(need)..COLD_AT + COLD_MAX, COLD_STEP, call)
}

/// How many bytes of the reserve's parts for erasure coding may not be used for the purpose `need`.
fn kept_from(need: SpaceNeed) -> u64 {
    match need {
        SpaceNeed::Commit | SpaceNeed::Merge => COLD_MAX,
        SpaceNeed::Removal | SpaceNeed::Upkeep => FOR_SWAPS + FOR_RECLAIMING,
        SpaceNeed::Reclaim => FOR_SWAPS,
        SpaceNeed::Swap => 0,
    }
}

/// Allocates a range of a file. On a full disk it may use the reserve's parts for erasure coding, as far as `need`
/// allows.
pub fn allocate_for(need: SpaceNeed, dir: &dyn SlotDir, name: FileName, offset: u64, len: u64) -> io::Result<()> {
    with_cold_parts(dir, need, || allocate_in_steps(dir, name, offset..offset + len))
}

/// Allocates the reserve's parts for erasure coding, in a volume with `log_bytes` of log. If the disk is too full for
/// that, allocates only the part that is used to replace a stripe's copy by its fragment. The remaining space is left
/// to the disk's other slot, which needs such a part too.
pub fn refill_after_swap(dir: &dyn SlotDir, log_bytes: u64) -> io::Result<()> {
    if dir.allocate(FileName::Reserve, COLD_AT, cold_size(log_bytes).max(FOR_SWAPS)).is_ok() {
        return Ok(());
    }
    refill_for_swaps(dir)
}

/// Allocates, as far as the disk allows, the reserve space that is needed to replace a stripe's full copy by a
/// fragment.
pub fn refill_for_swaps(dir: &dyn SlotDir) -> io::Result<()> {
    unless_full(allocate_in_steps(dir, FileName::Reserve, COLD_AT..COLD_AT + FOR_SWAPS))
}

/// Releases the reserve's parts for erasure coding, once the volume has no fragments left.
pub fn give_up_cold_parts(dir: &dyn SlotDir) -> io::Result<()> {
    match dir.punch(FileName::Reserve, COLD_AT, COLD_MAX) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        other => unless_full(other),
    }
}

/// The size of the reserve's part for key removals. The volume has `log_bytes` of log, and logging the removal of all
/// keys would take `all_keys` bytes. This part and the reserve's basic part together are large enough to remove an
/// eighth of the keys. Their sum is limited to a tenth of the log.
pub fn removals_size(all_keys: u64, log_bytes: u64) -> u64 {
    let wanted = (all_keys / 8).min(log_bytes / 10).saturating_sub(REST_MAX);
    wanted.min(REMOVALS_MAX) / REMOVALS_STEP * REMOVALS_STEP
}

/// The size of the reserve's part for merges. `inserted` is the bytes of inserts in the largest journal, and `in_runs`
/// the bytes of entries in sorted runs. Entries take 1.5 times as much space once they are in a tree. A merge frees a
/// journal only when it ends, but frees a sorted run gradually.
pub fn merges_size(inserted: u64, in_runs: u64) -> u64 {
    let for_runs = (in_runs / 2 + in_runs.min(RUN_STEPS_SPACE)).min(MERGES_MAX);
    (inserted + inserted / 2 + for_runs).next_multiple_of(REMOVALS_STEP).min(MERGES_MAX)
}

/// Resizes the reserve's parts for key removals and for merges to `size` bytes in total, as far as the disk allows.
pub fn resize_for_store(dir: &dyn SlotDir, size: u64) -> io::Result<()> {
    let is_longer = match dir.read(FileName::Reserve, REMOVALS_AT + size, 1) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => false,
        beyond => !beyond?.is_empty(),
    };
    if is_longer {
        unless_full(dir.punch(FileName::Reserve, REMOVALS_AT + size, REMOVALS_MAX + MERGES_MAX))?;
    }
    unless_full(refill_for_removals(dir, size))
}

fn refill_for_removals(dir: &dyn SlotDir, size: u64) -> io::Result<()> {
    if size == 0 || dir.allocate(FileName::Reserve, REMOVALS_AT, size).is_ok() {
        return Ok(());
    }
    for at in (REMOVALS_AT..REMOVALS_AT + size).step_by(REMOVALS_STEP as usize) {
        dir.allocate(FileName::Reserve, at, REMOVALS_STEP)?;
    }
    Ok(())
}

/// Allocates space for the log with `call`, in a volume whose reserve has `size` bytes for key removals. A commit gets
/// space only if those bytes are fully allocated.
pub fn allocate_log_with_removals(
    dir: &dyn SlotDir,
    need: SpaceNeed,
    size: u64,
    call: impl Fn() -> io::Result<()>,
) -> io::Result<()> {
    let kept = match need {
        SpaceNeed::Commit => {
            refill_for_removals(dir, size)?;
            return call();
        }
        SpaceNeed::Merge => size,
        SpaceNeed::Removal => size / 4,
        SpaceNeed::Upkeep | SpaceNeed::Reclaim | SpaceNeed::Swap => 0,
    };
    give_up_in_steps(dir, REMOVALS_AT + kept..REMOVALS_AT + size, size / 64, call)
}

/// Allocates space for a merge with `call`. While the disk is full, releases another step of the reserve's part for
/// merges, and retries.
pub fn with_part_for_merges(
    dir: &dyn SlotDir,
    parts: ReserveParts,
    call: impl Fn() -> io::Result<()>,
) -> io::Result<()> {
    let from = REMOVALS_AT + parts.removals;
    give_up_in_steps(dir, from..from + parts.merges, parts.merges / 64, call)
}

/// The size of the reserve of a volume that has written `written` bytes of log. A young volume has little to relocate,
/// and needs less.
pub fn full_size(written: u64) -> u64 {
    FIRST + (written / 8 / ALLOCATION_STEP_MIN * ALLOCATION_STEP_MIN).clamp(REST_MIN, REST_MAX)
}

/// Runs `call`, which writes a claim or a decision. On a full disk it may use the whole reserve.
pub fn with_reserve<T>(dir: &dyn SlotDir, call: impl Fn() -> io::Result<T>) -> io::Result<T> {
    match with_all_above(dir, 0, &call) {
        // The file system may be unable to punch holes, so that releasing the reserve in steps freed nothing. Release
        // it as a whole, and retry.
        Err(e) if is_out_of_space(&e) => {
            give_up(dir)?;
            call()
        }
        other => other,
    }
}

/// Runs `call`, which writes a tail file or copies one into the segments. On a full disk it may use the whole reserve,
/// except the space that is kept for claims and decisions.
pub fn with_reserve_of_tails<T>(dir: &dyn SlotDir, call: impl Fn() -> io::Result<T>) -> io::Result<T> {
    with_all_above(dir, FIRST / 2, call)
}

/// Runs `call`. While the disk is full, releases one more step of the reserve, down to `kept` bytes, and retries.
fn with_all_above<T>(dir: &dyn SlotDir, kept: u64, call: impl Fn() -> io::Result<T>) -> io::Result<T> {
    give_up_in_steps(dir, kept..FIRST + REST_MAX, STEP, call)
}

fn give_up_in_steps<T>(
    dir: &dyn SlotDir,
    part: Range<u64>,
    step: u64,
    call: impl Fn() -> io::Result<T>,
) -> io::Result<T> {
    let mut result = call();
    let mut end = part.end;
    while end > part.start && result.as_ref().is_err_and(is_out_of_space) {
        end -= step;
        match dir.punch(FileName::Reserve, end, step) {
            Ok(()) => result = call(),
            Err(e) if e.kind() == io::ErrorKind::NotFound => break,
            // Some file systems need free space to punch a hole. Go on and try to punch the next piece of the reserve.
            Err(e) if is_out_of_space(&e) => (),
            Err(e) => return Err(e),
        }
    }
    result
}

/// Gives up the whole reserve, so that the other slot of the disk can have its space.
pub fn give_up(dir: &dyn SlotDir) -> io::Result<()> {
    dir.remove(FileName::Reserve)
}

/// Allocates space for the log with `call`. `urgent` means that the purpose of the log write is to free space. On a
/// full disk, an urgent write may use all of the reserve except the part that is kept for opening the volume. Any other
/// write gets space only once the reserve is fully allocated.
pub fn allocate_log(
    dir: &dyn SlotDir,
    written: u64,
    urgent: bool,
    call: impl Fn() -> io::Result<()>,
) -> io::Result<()> {
    if urgent {
        // Try to allocate the log's space even if the reserve cannot be refilled. The previous writer may already have
        // allocated this range, and then no new space is needed.
        return with_all_above(dir, FIRST, || {
            unless_full(refill_first(dir))?;
            call()
        });
    }
    refill(dir, written)?;
    call()
}

/// Like `allocate_log`, for a volume whose reserve should have `cold_size` bytes for erasure coding. A write with the
/// purpose `need` may not use some parts of the reserve. Those parts are refilled first, so that they get any freed
/// space before the log does.
pub fn allocate_log_with_fragments(
    dir: &dyn SlotDir,
    written: u64,
    need: SpaceNeed,
    cold_size: u64,
    call: impl Fn() -> io::Result<()>,
) -> io::Result<()> {
    let after_refill = || {
        allocate_in_steps(dir, FileName::Reserve, COLD_AT..COLD_AT + cold_size.min(kept_from(need)))?;
        call()
    };
    if need <= SpaceNeed::Merge {
        return allocate_log(dir, written, false, after_refill);
    }
    let result = with_cold_parts(dir, need, || {
        unless_full(refill_first(dir))?;
        after_refill()
    });
    match result {
        Err(e) if is_out_of_space(&e) => allocate_log(dir, written, true, call),
        other => other,
    }
}

/// Allocates the reserve, as far as the disk allows, at the size for a volume that has written `written` bytes of log.
pub fn refill_if_possible(dir: &dyn SlotDir, written: u64) -> io::Result<()> {
    unless_full(refill(dir, written))
}

fn refill(dir: &dyn SlotDir, written: u64) -> io::Result<()> {
    allocate_in_steps(dir, FileName::Reserve, 0..full_size(written))
}

fn allocate_in_steps(dir: &dyn SlotDir, name: FileName, range: Range<u64>) -> io::Result<()> {
    if dir.allocate(name, range.start, range.end - range.start).is_ok() {
        return Ok(());
    }
    // A nearly full disk refuses large allocations, so retry in small ones.
    for at in range.clone().step_by(ALLOCATION_STEP_MIN as usize) {
        dir.allocate(name, at, ALLOCATION_STEP_MIN.min(range.end - at))?;
    }
    Ok(())
}

/// Allocates the first part of the reserve. The file's existence proves nothing, because a full disk may have left it
/// short.
pub fn refill_first(dir: &dyn SlotDir) -> io::Result<()> {
    dir.allocate(FileName::Reserve, 0, FIRST)
}

/// Whether a volume has nothing to free, and so needs only the reserve's first part while it is closed. A new store has
/// two pages: its header and its catalog.
pub fn is_empty_volume(next_page: u64, written: u64) -> bool {
    next_page <= 2 && written < EMPTY_LOG_MAX
}

/// Releases the reserve's second part. The next writer allocates it again.
pub fn shrink_to_first(dir: &dyn SlotDir) -> io::Result<()> {
    dir.punch(FileName::Reserve, FIRST, REST_MAX)
}

/// Ignores an error that is caused by a full disk.
fn unless_full(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(e) if is_out_of_space(&e) => Ok(()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::locks::Mutex;
    use std::collections::BTreeSet;

    const BLOCK: u64 = 4096;
    const OLD: u64 = 1 << 30;
    const LOG: FileName = FileName::Segment(0);

    /// Free blocks, and those that files have. As on ext4, an allocation that fails keeps the blocks that it got.
    struct Disk(Mutex<(u64, BTreeSet<(FileName, u64)>)>);

    impl Disk {
        /// A disk with a whole reserve, and nothing free.
        fn full() -> Disk {
            let disk = Disk(Mutex::new((full_size(OLD) / BLOCK, BTreeSet::new())));
            refill(&disk, OLD).unwrap();
            disk
        }

        fn reserve(&self) -> u64 {
            self.0.lock().1.iter().filter(|(name, _)| *name == FileName::Reserve).count() as u64 * BLOCK
        }

        fn log(&self, at: u64, urgent: bool) -> io::Result<()> {
            allocate_log(self, OLD, urgent, || self.allocate(LOG, at, ALLOCATION_STEP_MIN))
        }
    }

    impl SlotDir for Disk {
        fn allocate(&self, name: FileName, offset: u64, len: u64) -> io::Result<()> {
            let (free, taken) = &mut *self.0.lock();
            for block in offset / BLOCK..(offset + len) / BLOCK {
                if !taken.contains(&(name, block)) {
                    *free = free.checked_sub(1).ok_or(io::ErrorKind::StorageFull)?;
                    taken.insert((name, block));
                }
            }
            Ok(())
        }

        fn punch(&self, name: FileName, offset: u64, len: u64) -> io::Result<()> {
            let (free, taken) = &mut *self.0.lock();
            *free += (offset / BLOCK..(offset + len) / BLOCK).filter(|b| taken.remove(&(name, *b))).count() as u64;
            Ok(())
        }

        fn remove(&self, name: FileName) -> io::Result<()> {
            self.punch(name, 0, FIRST + REST_MAX)
        }

        fn list(&self) -> io::Result<Vec<FileName>> {
            unreachable!()
        }

        fn create_new(&self, _: FileName) -> io::Result<()> {
            unreachable!()
        }

        fn read(&self, _: FileName, _: u64, _: usize) -> io::Result<Vec<u8>> {
            unreachable!()
        }

        fn write_at(&self, _: FileName, _: u64, _: &[u8]) -> io::Result<()> {
            unreachable!()
        }

        fn flush(&self, _: FileName) -> io::Result<()> {
            unreachable!()
        }

        fn drain(&self, _: FileName) -> io::Result<()> {
            unreachable!()
        }
    }

    #[test]
    fn only_a_volume_with_two_pages_and_little_log_is_empty() {
        for (next_page, log_kib, is_empty) in [(2, 12, true), (3, 12, false), (2, 64, false)] {
            assert_eq!(is_empty_volume(next_page, log_kib << 10), is_empty);
        }
    }

    #[test]
    fn the_reserve_grows_with_the_log() {
        for (log_kib, kib) in [(0, 576), (4095, 576), (4096, 768), (1 << 20, 2304)] {
            assert_eq!(full_size(log_kib << 10), kib << 10, "{log_kib}");
        }
    }

    #[test]
    fn the_part_for_removals_follows_the_keys_and_the_log() {
        const MIB: u64 = 1 << 20;
        let rows = [(31, 1000, 0), (32, 1000, 2), (800, 1000, 98), (800, 200, 18), (1 << 30, 1 << 30, 512)];
        for (keys, log, size) in rows {
            assert_eq!(removals_size(keys * MIB, log * MIB), size * MIB, "{keys} {log}");
        }
    }

    #[test]
    fn removals_leave_a_quarter_of_their_part_and_commits_get_none_of_it() {
        const SIZE: u64 = 4 << 20;
        let disk = Disk(Mutex::new((SIZE / BLOCK, BTreeSet::new())));
        refill_for_removals(&disk, SIZE).unwrap();
        let mut end = 0;
        for (need, reached) in [(SpaceNeed::Commit, 0), (SpaceNeed::Removal, 3 << 20), (SpaceNeed::Upkeep, SIZE)] {
            while allocate_log_with_removals(&disk, need, SIZE, || disk.allocate(LOG, end, ALLOCATION_STEP_MIN)).is_ok()
            {
                end += ALLOCATION_STEP_MIN;
            }
            assert_eq!(end, reached, "{need:?}");
        }
        disk.punch(LOG, 0, 1 << 20).unwrap();
        assert!(allocate_log_with_removals(&disk, SpaceNeed::Commit, SIZE, || Ok(())).is_err());
        assert_eq!(disk.reserve(), 1 << 20);
    }

    #[test]
    fn a_call_gets_no_more_of_the_reserve_than_it_needs() {
        let disk = Disk::full();
        assert!(disk.log(0, false).is_err());
        disk.log(0, true).unwrap();
        with_reserve(&disk, || disk.allocate(FileName::Epoch(1), 0, 32 << 10)).unwrap();
        assert_eq!(disk.reserve(), full_size(OLD) - ALLOCATION_STEP_MIN - STEP);
    }

    #[test]
    fn the_log_leaves_space_to_tail_files_and_they_leave_space_to_decisions() {
        let disk = Disk::full();
        assert_eq!(
            (0..).take_while(|i| disk.log(i * ALLOCATION_STEP_MIN, true).is_ok()).count() as u64,
            REST_MAX / ALLOCATION_STEP_MIN
        );
        assert_eq!(disk.reserve(), FIRST);
        assert!(with_reserve_of_tails(&disk, || disk.allocate(FileName::Tail(1), 0, FIRST)).is_err());
        assert_eq!(disk.reserve(), FIRST / 2);
        with_reserve(&disk, || disk.allocate(FileName::Epoch(1), 0, FIRST / 2)).unwrap();
    }

    #[test]
    fn a_short_reserve_is_filled_before_the_log_gets_space() {
        let disk = Disk::full();
        disk.log(0, true).unwrap();
        disk.punch(FileName::Reserve, STEP, FIRST + REST_MAX).unwrap();
        disk.0.lock().0 = STEP / BLOCK;
        assert!(disk.log(ALLOCATION_STEP_MIN, true).is_err());
        assert_eq!(disk.reserve(), 2 * STEP);
        // This space is allocated already.
        disk.log(0, true).unwrap();
    }
}
