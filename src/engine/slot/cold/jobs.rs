//! The jobs that erasure code or repair a stripe on one slot. The slot's worker runs them, so a hung disk blocks
//! nothing else.

use crate::base::bugs::seeded_bug;
use crate::base::cold::Cold;
use crate::base::locks::Mutex;
use crate::base::lsn::{Lsn, Slot, SlotSet, format};
use crate::engine::disk::buffers::with_buffer;
use crate::engine::disk::file::epoch_lock::EpochLock;
use crate::engine::disk::limits::is_out_of_space;
use crate::engine::disk::{self, Fleet, SlotDir};
use crate::engine::format::erasure_code::CELL;
use crate::engine::format::file_name::FileName;
use crate::engine::format::stripe::{FRAGMENT_MAX, STRIPE};
use crate::engine::format::superblock::Superblock;
use crate::engine::repair::coding::StripePlace;
use crate::engine::repair::copies::{RepairPiece, SlotCopy};
use crate::engine::repair::scheduler::part_at;
use crate::engine::slot::cold::assembly::{CodedStripe, SolvedStripe, StripeAssembly, StripeSpec, WrongCells};
use crate::engine::slot::cold::stripe_forms;
use crate::engine::slot::punch::{PUNCH, punch};
use crate::engine::slot::read_around::read_or_empty;
use crate::engine::slot::reserve::{self, SpaceNeed};
use crate::engine::slot::{frames, superblock_io};
use bytes::Bytes;
use std::io;
use std::sync::Arc;

const FRAME: usize = format::FRAME as usize;

/// Collects the parts of one stripe that the slots' workers read in parallel. No worker holds the lock during a call to
/// its disk.
pub type SharedAssembly = Arc<Mutex<StripeAssembly>>;

#[derive(Clone)]
pub enum StripeJob {
    /// Reports whether the slot has a full copy, a fragment or both, for each of some consecutive stripes in one
    /// protection group.
    Survey { from: Lsn, stripes: usize, pg_size: u64 },
    /// Reads the slot's fragment, to help reconstruct the stripe. With `before_coding`, also checks whether the slot
    /// may replace its full copy by a fragment.
    ReadFragment { spec: StripeSpec, into: SharedAssembly, before_coding: bool },
    /// Reads the groups of the slot's full copy, to help reconstruct the stripe.
    ReadCopy { spec: StripeSpec, into: SharedAssembly },
    /// Reconstructs the stripe from what the slots have supplied, and from the groups in `fetched`, which come from a
    /// bucket.
    Solve { of: SharedAssembly, fetched: SlotCopy, may_encode: bool },
    /// Ensures that the slot holds the stripe intact in one form: as a full copy, or as a fragment. The other form is
    /// not touched. With `flush`, the job also makes the stripe durable if it was already intact.
    Repair { stripe: Arc<SolvedStripe>, flush: bool },
    /// Replaces the slot's full copy of the stripe by its fragment.
    ToFragment(Arc<SolvedStripe>),
    /// Replaces the slot's fragment of the stripe by a full copy.
    ToCopy(Arc<SolvedStripe>),
}

#[derive(Debug)]
pub enum StripeAnswer {
    Places(Vec<StripePlace>),
    Fragment {
        has_header: bool,
        may_swap: bool,
    },
    Solved(Arc<SolvedStripe>),
    /// The slot was repaired. `has_copy` says that it holds a full copy of the stripe, which has yet to be replaced by
    /// a fragment.
    Repaired {
        bytes: u64,
        has_copy: bool,
    },
    /// The slot has valid bytes that differ from the expected ones. Nothing was changed (I32).
    Differs,
    Done,
}

impl StripeJob {
    pub fn writes(&self) -> bool {
        matches!(self, StripeJob::Repair { .. } | StripeJob::ToFragment(_) | StripeJob::ToCopy(_))
    }

    pub fn run(self, slot: Slot, dir: &dyn SlotDir) -> io::Result<StripeAnswer> {
        match self {
            StripeJob::Survey { from, stripes, pg_size } => {
                stripe_forms::places(dir, from, stripes, pg_size).map(StripeAnswer::Places)
            }
            StripeJob::ReadFragment { spec, into, before_coding } => {
                let may_swap = before_coding && may_have_fragment(dir, slot, &spec)?;
                if may_swap && !dir.has_holes()? {
                    return Err(io::Error::new(
                        io::ErrorKind::Unsupported,
                        "its file system does not support sparse files",
                    ));
                }
                let fragment = read_fragment(dir, &spec)?;
                Ok(StripeAnswer::Fragment { has_header: into.lock().add_fragment(slot, fragment), may_swap })
            }
            StripeJob::ReadCopy { spec, into } => {
                read_copy(dir, slot, &spec, &into)?;
                Ok(StripeAnswer::Done)
            }
            StripeJob::Solve { of, fetched, may_encode } => {
                let mut assembly = of.lock();
                for group in fetched {
                    let bytes = group.bytes.unwrap_or_default();
                    assembly.add_copy(SlotSet::NONE, group.at, bytes.get(group.range).unwrap_or_default())?;
                }
                Ok(StripeAnswer::Solved(Arc::new(assembly.solve(may_encode)?)))
            }
            StripeJob::Repair { stripe, flush } => repair(dir, slot, &stripe, flush),
            StripeJob::ToFragment(stripe) => swap_to_fragment(dir, slot, &stripe),
            StripeJob::ToCopy(stripe) => swap_to_copy(dir, slot, &stripe),
        }
    }
}

/// Reads the slot's superblock of the current epoch. Fails if the slot's directory has been replaced by another.
fn own_superblock(dir: &dyn SlotDir, slot: Slot, spec: &StripeSpec) -> io::Result<Superblock> {
    let own = Superblock::newest_of(superblock_io::read_super(dir, FileName::Epoch(spec.epoch))?).ok();
    let own = own.filter(|own| own.geometry == spec.geometry && own.slot == slot);
    own.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "the slot has lost its superblock"))
}

/// Whether the slot's own superblock records the erasure code, and a redo point at or above the stripe's end (K5).
fn may_have_fragment(dir: &dyn SlotDir, slot: Slot, spec: &StripeSpec) -> io::Result<bool> {
    let own = own_superblock(dir, slot, spec)?;
    Ok(own.cold.present.code() == spec.code && own.redo >= spec.end())
}

/// Reads the slot's fragment of the stripe, tolerating bad sectors. The result is empty if the slot has no fragment.
pub fn read_fragment(dir: &dyn SlotDir, spec: &StripeSpec) -> io::Result<Bytes> {
    let len = stripe_forms::fragment_end(dir, spec.at, spec.geometry.pg_size)?.min(FRAGMENT_MAX as u64);
    if len == 0 {
        return Ok(Bytes::new());
    }
    let len = len.next_multiple_of(spec.geometry.block()) as usize;
    let (name, offset) = FileName::fragment_of(spec.at, spec.geometry.pg_size);
    match dir.read_owned(name, offset, len) {
        Ok(bytes) => Ok(bytes),
        Err(_) => read_or_empty(dir, name, offset, len).map(disk::owned),
    }
}

/// Passes bytes from the disk, and not from a cache, to `f`. It reads around bad sectors, and a missing file is empty.
fn scan<T>(dir: &dyn SlotDir, (name, offset): (FileName, u64), len: usize, mut f: impl FnMut(&[u8]) -> T) -> T {
    let mut result = None;
    let scanned = dir.scan(name, offset, len, &mut |bytes| result = Some(f(bytes)));
    // No error is reported here: if the device is dead, the next write fails.
    match (scanned, result) {
        (Ok(()), Some(result)) => result,
        _ => f(&read_or_empty(dir, name, offset, len).unwrap_or_default()),
    }
}

/// Erasure coding needs a file system that can punch holes. Returns the first of `slots` whose file system cannot.
/// `None` if `wanted` is off.
pub fn slot_without_holes(workers: &impl Fleet, slots: SlotSet, wanted: Cold) -> Option<Slot> {
    if wanted == Cold::Off {
        return None;
    }
    let answers = workers.each(slots, |_, dir| dir.has_holes());
    slots.iter().find(|slot| matches!(answers[slot.index()], Some(Ok(false))))
}

fn read_copy(dir: &dyn SlotDir, slot: Slot, spec: &StripeSpec, into: &SharedAssembly) -> io::Result<()> {
    let mut frame = Vec::new();
    let mut from = spec.at;
    while let Some(part) = part_at(spec.entries(), from, spec.end(), 1) {
        let base = part.from.floor(format::FRAME);
        let add = |bytes: &[u8]| into.lock().add_copy(SlotSet::NONE.with(slot), base, bytes);
        let place = FileName::segment_of(base, spec.geometry.pg_size);
        if spec.call_bytes == FRAME {
            scan(dir, place, FRAME, add)?;
        } else {
            read_frame(dir, place, spec.call_bytes, &mut frame);
            add(&frame)?;
        }
        from = part.to;
    }
    Ok(())
}

/// Reads a frame in several calls. Holes are filled with zeros, because a hole may stand for zeros within a group.
fn read_frame(dir: &dyn SlotDir, (name, base): (FileName, u64), call_bytes: usize, frame: &mut Vec<u8>) {
    frame.clear();
    for offset in (0..FRAME).step_by(call_bytes) {
        scan(dir, (name, base + offset as u64), call_bytes, |bytes| frame.extend_from_slice(bytes));
        frame.resize(offset + call_bytes, 0);
    }
}

fn wrong_cells(dir: &dyn SlotDir, slot: Slot, spec: &StripeSpec, coded: &CodedStripe) -> WrongCells {
    let (name, offset) = FileName::fragment_of(spec.at, spec.geometry.pg_size);
    let mut wrong = WrongCells::default();
    let cells = 1 + coded.header.columns;
    for first in (0..cells).step_by(spec.call_bytes / CELL) {
        let numbers = first..cells.min(first + spec.call_bytes / CELL);
        let compare = |read: &[u8]| coded.compare(slot, numbers.clone(), read, &mut wrong);
        scan(dir, (name, offset + (first * CELL) as u64), numbers.len() * CELL, compare);
    }
    wrong
}

fn has_complete_copy(dir: &dyn SlotDir, spec: &StripeSpec, pieces: &[RepairPiece]) -> bool {
    pieces.iter().all(|piece| {
        let expected = &piece.bytes[piece.range.clone()];
        scan(dir, FileName::segment_of(piece.at, spec.geometry.pg_size), expected.len(), |read| read == expected)
    })
}

/// Durably writes the blocks that hold the `bad` cells. Returns the number of bytes written.
fn write_cells(
    dir: &dyn SlotDir,
    slot: Slot,
    (spec, coded): (&StripeSpec, &CodedStripe),
    bad: &[usize],
    need: SpaceNeed,
) -> io::Result<u64> {
    let (name, offset) = FileName::fragment_of(spec.at, spec.geometry.pg_size);
    let per_block = (spec.geometry.block() as usize).div_ceil(CELL);
    let cells_of = |block: usize| block * per_block..((block + 1) * per_block).min(1 + coded.header.columns);
    let mut blocks: Vec<usize> = bad.iter().map(|number| number / per_block).collect();
    blocks.dedup();
    // Do not overwrite a block if the column of any of its cells cannot be rebuilt. This slot may have the last good
    // cell of that column.
    blocks.retain(|block| cells_of(*block).all(|number| coded.can_make(number)));
    let runs = || blocks.chunk_by(|a, b| a + 1 == *b);
    let block_len = per_block * CELL;
    for run in runs() {
        reserve::allocate_for(need, dir, name, offset + (run[0] * block_len) as u64, (run.len() * block_len) as u64)?;
    }
    punch_after_fragment(dir, spec, coded)?;
    for piece in runs().flat_map(|run| run.chunks(spec.call_bytes / block_len)) {
        with_buffer(piece.len() * block_len, |buffer| {
            for (number, cell) in (piece[0] * per_block..).zip(buffer.as_chunks_mut().0) {
                if coded.can_make(number) {
                    coded.header.encode_cell(slot, number, &coded.dense, cell)
                } else {
                    cell.fill(0)
                }
            }
            let at = offset + (piece[0] * block_len) as u64;
            seeded_bug!(FragmentInPlace: dir.write_unflushed(FileName::segment_of(spec.at, spec.geometry.pg_size).0, at, buffer)?);
            dir.write_unflushed(name, at, buffer)
        })?;
    }
    if !blocks.is_empty() {
        dir.flush(name)?;
    }
    Ok((blocks.len() * block_len) as u64)
}

/// Punches any data after the end of the fragment: the rest of a fragment in another code, a stray write, or zeros in a
/// file that was copied without holes.
fn punch_after_fragment(dir: &dyn SlotDir, spec: &StripeSpec, coded: &CodedStripe) -> io::Result<()> {
    let (name, offset) = FileName::fragment_of(spec.at, spec.geometry.pg_size);
    let end = (coded.header.fragment_len() as u64).next_multiple_of(spec.geometry.block());
    let has_more = stripe_forms::fragment_end(dir, spec.at, spec.geometry.pg_size)? > end;
    if has_more { dir.punch(name, offset + end, STRIPE - end) } else { Ok(()) }
}

/// Repairs a stripe on one slot (K10). An intact copy or fragment is kept. Otherwise the slot gets its fragment if that
/// can be built, or else the stripe's groups.
fn repair(dir: &dyn SlotDir, slot: Slot, stripe: &SolvedStripe, flush: bool) -> io::Result<StripeAnswer> {
    let spec = &stripe.spec;
    let pg_size = spec.geometry.pg_size;
    let _lock = EpochLock::take(dir, spec.epoch)?;
    let may_have_fragment = may_have_fragment(dir, slot, spec)?;
    let StripePlace { has_copy, fragment_bytes } = stripe_forms::places(dir, spec.at, 1, pg_size)?[0];
    let pieces = stripe.pieces();
    if may_have_fragment && let Some(coded) = &stripe.coded {
        let wrong = wrong_cells(dir, slot, spec, coded);
        if !wrong.differing.is_empty() {
            return Ok(StripeAnswer::Differs);
        }
        if wrong.bad.is_empty() {
            // Punch any stray data that follows the fragment in its file. Otherwise every open would report the stripe
            // as a gap.
            punch_after_fragment(dir, spec, coded)?;
            if flush {
                dir.flush(FileName::fragment_of(spec.at, pg_size).0)?;
            }
            return Ok(StripeAnswer::Repaired { bytes: 0, has_copy });
        }
        if !has_copy || !has_complete_copy(dir, spec, &pieces) {
            let bytes = write_cells(dir, slot, (spec, coded), &wrong.bad, SpaceNeed::Upkeep)?;
            return Ok(StripeAnswer::Repaired { bytes, has_copy });
        }
    } else if fragment_bytes > 0 && !stripe.is_complete() {
        return Ok(StripeAnswer::Repaired { bytes: 0, has_copy });
    }
    let bytes = frames::write(dir, &pieces, &spec.geometry, spec.epoch, true)?;
    Ok(StripeAnswer::Repaired { bytes, has_copy: true })
}

/// Replaces the slot's full copy of a stripe by its fragment. Writes the fragment unless an intact one exists, flushes
/// it, and reads it back. Only then punches the full copy (K3).
fn swap_to_fragment(dir: &dyn SlotDir, slot: Slot, stripe: &SolvedStripe) -> io::Result<StripeAnswer> {
    let spec = &stripe.spec;
    let pg_size = spec.geometry.pg_size;
    let _lock = EpochLock::take(dir, spec.epoch)?;
    let may_swap = may_have_fragment(dir, slot, spec)?;
    let Some(coded) = stripe.coded.as_ref().filter(|coded| may_swap && coded.lost.is_empty()) else {
        return Err(io::Error::new(io::ErrorKind::NotFound, "the slot has an older superblock"));
    };
    let (name, offset) = FileName::fragment_of(spec.at, pg_size);
    unless_missing(dir.drain(name))?;
    let end_before = stripe_forms::fragment_end(dir, spec.at, pg_size)?;
    seeded_bug!(PunchBeforeFragment: punch_copy(dir, spec)?;);
    seeded_bug!(FragmentTrusted: if end_before > 0 { return punch_copy(dir, spec) });
    let wrong = wrong_cells(dir, slot, spec, coded);
    if !wrong.differing.is_empty() {
        return Ok(StripeAnswer::Differs);
    }
    if wrong.bad.is_empty() {
        seeded_bug!(SwapUnflushed: return punch_copy(dir, spec));
        punch_after_fragment(dir, spec, coded)?;
        // Flush the existing fragment, because a killed process may have left it in the device's cache.
        dir.flush(name)?;
    } else if let Err(e) = write_cells(dir, slot, (spec, coded), &wrong.bad, SpaceNeed::Swap) {
        if end_before == 0 && is_out_of_space(&e) {
            check_no_successor(dir, spec)?;
            unless_missing(dir.punch(name, offset, STRIPE))?;
        }
        return Err(e);
    }
    if wrong_cells(dir, slot, spec, coded) != WrongCells::default() {
        return Err(io::Error::other("a fragment does not read back as it was written"));
    }
    punch_copy(dir, spec)
}

fn punch_copy(dir: &dyn SlotDir, spec: &StripeSpec) -> io::Result<StripeAnswer> {
    let (name, offset) = FileName::segment_of(spec.at, spec.geometry.pg_size);
    check_no_successor(dir, spec)?;
    unless_missing(punch(dir, name, offset, offset + STRIPE, PUNCH))?;
    reserve::refill_after_swap(dir, spec.log_bytes)?;
    Ok(StripeAnswer::Done)
}

/// Writes the copy, reads it back, and only then punches the fragment (K13).
fn swap_to_copy(dir: &dyn SlotDir, slot: Slot, stripe: &SolvedStripe) -> io::Result<StripeAnswer> {
    let spec = &stripe.spec;
    let pg_size = spec.geometry.pg_size;
    let _lock = EpochLock::take(dir, spec.epoch)?;
    own_superblock(dir, slot, spec)?;
    if stripe_forms::fragment_end(dir, spec.at, pg_size)? == 0 {
        return Ok(StripeAnswer::Done);
    }
    let pieces = stripe.pieces();
    unless_missing(dir.drain(FileName::segment_of(spec.at, pg_size).0))?;
    let written = frames::write(dir, &pieces, &spec.geometry, spec.epoch, false)?;
    if !has_complete_copy(dir, spec, &pieces) {
        if written == 0 {
            return Ok(StripeAnswer::Differs);
        }
        return Err(io::Error::other("a copy does not read back as it was written"));
    }
    check_no_successor(dir, spec)?;
    let (name, offset) = FileName::fragment_of(spec.at, pg_size);
    dir.punch(name, offset, STRIPE)?;
    dir.flush(name)?;
    Ok(StripeAnswer::Done)
}

/// Fails if a newer writer has claimed the slot. The caller holds the [`EpochLock`], so any later claim waits until the
/// caller has finished its work on the stripe.
fn check_no_successor(dir: &dyn SlotDir, spec: &StripeSpec) -> io::Result<()> {
    if superblock_io::highest_claim(dir)? > spec.epoch {
        Err(io::Error::new(io::ErrorKind::Unsupported, "another process has claimed it"))
    } else {
        Ok(())
    }
}

fn unless_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::disk::file::FileDir;

    #[test]
    fn holes_at_both_ends_of_a_frame_are_read_as_zeros() {
        const CALL: usize = 64 << 10;
        let path = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let dir = FileDir::new(path.path().into(), 4096, true, Default::default());
        let name = FileName::Segment(0);
        for offset in [FRAME + CALL, 2 * FRAME] {
            dir.write_at(name, offset as u64, &[7; 4096]).unwrap();
        }
        let mut frame = vec![1; FRAME];
        read_frame(&dir, (name, format::FRAME), CALL, &mut frame);
        let mut expected = vec![0; FRAME];
        expected[CALL..][..4096].fill(7);
        assert!(frame == expected);
    }
}
