//! The ring: the newest 16 MiB of the log in memory, as a table of reference-counted frames.
//!
//! A frame that a hung write or a reader still holds is replaced by a spare, and is reused only once it is released. So
//! a slow slot neither stops the volume nor gets newer bytes at an old offset. [`Ring::open`] fails when too many
//! frames are held.
#![allow(unsafe_code)]

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, format};
use crate::base::sync::{Arc, Mutex};
use std::ops::Range;

/// The number of frames in the ring's table, which covers twice the LAL.
pub const FRAMES: usize = if cfg!(quorate_loom) { 2 } else { 16 };
/// The maximum number of frames that have left the ring but are still held by readers or by writes in flight.
const SPARES: usize = if cfg!(quorate_loom) { 1 } else { 12 };
/// The number of log bytes that the ring's table of frames covers.
pub const SPAN: u64 = FRAMES as u64 * format::FRAME;

/// The frames of the newest part of the log.
pub struct Ring {
    table: Mutex<FrameTable>,
}

struct FrameTable {
    frames: Vec<Option<Arc<Frame>>>,
    /// Frames that were replaced in the table. Each is reused once nothing else holds it.
    held: Vec<Arc<Frame>>,
    /// The number of frames allocated so far. Frames are freed only with the ring.
    allocated: usize,
}

impl Ring {
    pub fn new() -> Ring {
        Ring { table: Mutex::new(FrameTable { frames: vec![None; FRAMES], held: Vec::new(), allocated: 0 }) }
    }

    /// Puts a frame for the addresses from `base` on into the ring. The new frame replaces the frame that is one ring
    /// size earlier in the log. That older frame must not be needed in memory any more.
    pub fn open(&self, base: Lsn) -> Result<Arc<Frame>, NoFrame> {
        assert!(base.0.is_multiple_of(format::FRAME));
        let mut table = self.table.lock();
        let index = Self::index(base);
        if let Some(old) = table.frames[index].take() {
            table.held.push(old);
        }
        let frame = match table.reuse(base) {
            Some(frame) => frame,
            None if table.allocated < FRAMES + SPARES => {
                let memory = memory::Memory::new().map_err(|_| NoFrame)?;
                table.allocated += 1;
                Arc::new(Frame { base, memory })
            }
            None => return Err(NoFrame),
        };
        table.frames[index] = Some(frame.clone());
        Ok(frame)
    }

    /// The frame that holds `lsn`, if it is still in the ring.
    pub fn get(&self, lsn: Lsn) -> Option<Arc<Frame>> {
        let base = lsn.floor(format::FRAME);
        let table = self.table.lock();
        table.frames[Self::index(base)].as_ref().filter(|f| f.base == base).cloned()
    }

    /// The memory that the frames use, in bytes.
    pub fn bytes(&self) -> u64 {
        self.table.lock().allocated as u64 * format::FRAME
    }

    fn index(base: Lsn) -> usize {
        (base.0 / format::FRAME) as usize % FRAMES
    }
}

impl FrameTable {
    /// Reuses a frame that has left the ring and that nothing else holds, for the addresses from `base` on.
    fn reuse(&mut self, base: Lsn) -> Option<Arc<Frame>> {
        seeded_bug!(ReuseHungFrame: if let Some(frame) = self.reuse_held(base) { return Some(frame) });
        // `get_mut` succeeds only if nothing else holds the frame. It also orders all earlier reads of it before our
        // writes.
        let free = (0..self.held.len()).find(|&i| Arc::get_mut(&mut self.held[i]).is_some())?;
        let mut frame = self.held.swap_remove(free);
        Arc::get_mut(&mut frame)?.base = base;
        Some(frame)
    }
}

/// No frame is available: writes in flight and readers hold too many, or the allocation failed.
#[derive(Debug, PartialEq, Eq)]
pub struct NoFrame;

/// One mebibyte of the log. Each range is written once, by the thread that reserved it, and read after it was
/// published.
pub struct Frame {
    base: Lsn,
    memory: memory::Memory,
}

impl Frame {
    /// The address of the frame's first byte.
    pub fn base(&self) -> Lsn {
        self.base
    }

    fn range(&self, from: Lsn, len: usize) -> Range<usize> {
        let at = (from - self.base) as usize;
        assert!(at + len <= format::FRAME as usize, "the range lies in one frame");
        at..at + len
    }

    /// Calls `f` to write `len` bytes of the frame, starting at `from`.
    ///
    /// # Safety
    /// The caller holds the only reservation of the range, and it is not yet published.
    pub unsafe fn fill<R>(&self, from: Lsn, len: usize, f: impl FnOnce(&mut [u8]) -> R) -> R {
        // SAFETY: the caller guarantees exclusive access to the range, which is what `write` requires.
        unsafe { self.memory.write(self.range(from, len), f) }
    }

    /// Calls `f` with `len` bytes of the frame, starting at `from`.
    ///
    /// # Safety
    /// The range was published, and the caller has seen that, through the append lock or [`LogBuffer::published`].
    ///
    /// [`LogBuffer::published`]: crate::engine::log::buffer::LogBuffer::published
    pub unsafe fn read<R>(&self, from: Lsn, len: usize, f: impl FnOnce(&[u8]) -> R) -> R {
        // SAFETY: the caller guarantees that the range is published, so nothing writes it, which is what `read`
        // requires.
        unsafe { self.memory.read(self.range(from, len), f) }
    }

    /// A pointer to the byte at `from`, for the kernel. It is valid as long as the frame is held.
    #[cfg(not(quorate_loom))]
    pub fn pointer(&self, from: Lsn) -> *const u8 {
        let at = self.range(from, 0).start;
        self.memory.pointer(at)
    }
}

#[cfg(not(quorate_loom))]
mod memory {
    use super::*;
    use memmap2::MmapRaw;
    use std::mem::ManuallyDrop;

    /// An anonymous map. It is page-aligned, as `O_DIRECT` requires, and never moves.
    pub struct Memory(ManuallyDrop<MmapRaw>);

    impl Drop for Memory {
        fn drop(&mut self) {
            // SAFETY: this runs once, and nothing uses the map afterwards.
            kept::keep(unsafe { ManuallyDrop::take(&mut self.0) });
        }
    }

    // SAFETY: all access goes through `read` and `write`, whose callers promise that no range is written while it is
    // read or written elsewhere.
    unsafe impl Sync for Memory {}

    impl Memory {
        pub fn new() -> std::io::Result<Memory> {
            let map = match kept::reuse() {
                Some(map) => map,
                None => memmap2::MmapMut::map_anon(format::FRAME as usize)?.into(),
            };
            Ok(Memory(ManuallyDrop::new(map)))
        }

        pub fn pointer(&self, at: usize) -> *const u8 {
            self.0.as_ptr().wrapping_add(at)
        }

        pub unsafe fn write<R>(&self, range: Range<usize>, f: impl FnOnce(&mut [u8]) -> R) -> R {
            // SAFETY: the range lies in the map (checked by Frame), and only the caller uses it.
            f(unsafe { std::slice::from_raw_parts_mut(self.0.as_mut_ptr().add(range.start), range.len()) })
        }

        pub unsafe fn read<R>(&self, range: Range<usize>, f: impl FnOnce(&[u8]) -> R) -> R {
            // SAFETY: the range lies in the map (checked by Frame), and nothing writes it.
            f(unsafe { std::slice::from_raw_parts(self.0.as_ptr().add(range.start), range.len()) })
        }
    }
}

/// In the simulator, keeps the memory maps of a simulated process for reuse by the next one, because new memory costs a
/// page fault per page.
#[cfg(all(feature = "sim", not(quorate_loom)))]
pub mod kept {
    use memmap2::MmapRaw;
    use std::cell::RefCell;

    const MAPS_MAX: usize = 32;

    thread_local! {
        static KEPT: RefCell<Option<Vec<MmapRaw>>> = const { RefCell::new(None) };
    }

    /// Makes this thread keep released memory maps for reuse.
    pub fn begin() {
        let _ = KEPT.try_with(|kept| _ = kept.borrow_mut().get_or_insert_default());
    }

    pub(super) fn keep(map: MmapRaw) {
        // `try_with` fails while the thread is exiting. The memory map is then freed instead of being kept for reuse.
        let _ = KEPT.try_with(|kept| {
            if let Some(kept) = kept.borrow_mut().as_mut()
                && kept.len() < MAPS_MAX
            {
                kept.push(map);
            }
        });
    }

    pub(super) fn reuse() -> Option<MmapRaw> {
        KEPT.try_with(|kept| kept.borrow_mut().as_mut()?.pop()).ok()?
    }
}

#[cfg(not(any(feature = "sim", quorate_loom)))]
mod kept {
    pub fn keep<T>(_: T) {}

    pub fn reuse() -> Option<memmap2::MmapRaw> {
        None
    }
}

/// loom's memory: one checked cell for every 8 bytes, because the headers, records and fillers of one block are written
/// at different times, and all begin at a multiple of 8. A model fails if two uses of a cell are not ordered.
#[cfg(quorate_loom)]
mod memory {
    use super::*;
    use loom::cell::UnsafeCell;

    const CELL: usize = 8;

    pub struct Memory(Vec<UnsafeCell<[u8; CELL]>>);

    // SAFETY: loom's cells check each access.
    unsafe impl Sync for Memory {}
    // SAFETY: loom's cells check each access, from whichever thread.
    unsafe impl Send for Memory {}

    impl Memory {
        pub fn new() -> std::io::Result<Memory> {
            Ok(Memory((0..format::FRAME as usize / CELL).map(|_| UnsafeCell::new([0; CELL])).collect()))
        }

        pub unsafe fn write<R>(&self, range: Range<usize>, f: impl FnOnce(&mut [u8]) -> R) -> R {
            let mut bytes = vec![0; range.len()];
            let result = f(&mut bytes);
            for (cell, part) in self.cells(range).iter().zip(bytes.chunks_exact(CELL)) {
                // SAFETY: loom checks that nothing else uses the cell now.
                cell.with_mut(|c| unsafe { (*c).copy_from_slice(part) });
            }
            result
        }

        pub unsafe fn read<R>(&self, range: Range<usize>, f: impl FnOnce(&[u8]) -> R) -> R {
            let mut bytes = Vec::with_capacity(range.len());
            for cell in self.cells(range) {
                // SAFETY: loom checks that nothing writes the cell now.
                cell.with(|c| bytes.extend_from_slice(unsafe { &*c }));
            }
            f(&bytes)
        }

        fn cells(&self, range: Range<usize>) -> &[UnsafeCell<[u8; CELL]>] {
            assert!(range.start.is_multiple_of(CELL) && range.end.is_multiple_of(CELL), "a range of whole cells");
            &self.0[range.start / CELL..range.end / CELL]
        }
    }
}

#[cfg(quorate_bugs)]
impl FrameTable {
    /// A bug that tests inject on purpose: reuses a frame that has left the ring's table, even if a write or a reader
    /// still holds it.
    fn reuse_held(&mut self, base: Lsn) -> Option<Arc<Frame>> {
        if self.held.is_empty() {
            return None;
        }
        let frame = self.held.swap_remove(0);
        // SAFETY: none. This bug is injected on purpose for a test: the frame changes while another thread holds it.
        unsafe { (*Arc::as_ptr(&frame).cast_mut()).base = base };
        Some(frame)
    }
}

#[cfg(all(test, not(quorate_loom)))]
mod tests {
    use super::*;

    #[test]
    fn a_held_frame_is_never_reused() {
        let ring = Ring::new();
        let held = ring.open(Lsn(0)).unwrap();
        for turn in 1..200u64 {
            let frame = ring.open(Lsn(turn * format::FRAME)).unwrap();
            assert!(!Arc::ptr_eq(&frame, &held));
        }
        assert_eq!(held.base(), Lsn(0));
        assert!(ring.get(Lsn(5)).is_none());
        assert!(ring.bytes() <= (FRAMES as u64 + 1) * format::FRAME);
    }

    #[test]
    fn opening_a_frame_fails_when_too_many_are_held() {
        let ring = Ring::new();
        let mut held = Vec::new();
        let mut refused = |i: &u64| match ring.open(Lsn(i * format::FRAME)) {
            Ok(frame) => {
                held.push(frame);
                false
            }
            Err(NoFrame) => true,
        };
        let out = (0..100u64).find(&mut refused);
        assert_eq!(out, Some((FRAMES + SPARES) as u64));
        held.clear();
        assert!(ring.open(Lsn(100 * format::FRAME)).is_ok());
    }
}
