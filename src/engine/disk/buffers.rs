//! Page-aligned memory for direct I/O: a buffer that each thread keeps, and memory in huge pages.

use crate::os;
use std::io;
use std::sync::OnceLock;

/// The maximum size of one write call, and of one read call of [`SlotDir::read`](crate::engine::disk::SlotDir::read).
pub const CHUNK: usize = 1 << 20;
/// The size of a huge page on most machines. On machines with another size, the memory stays in small pages.
const HUGE_PAGE: usize = 2 << 20;

/// Calls `f` with the first `len` bytes of this thread's buffer, which grows if it is too small.
pub fn with_buffer<R>(len: usize, f: impl FnOnce(&mut [u8]) -> io::Result<R>) -> io::Result<R> {
    thread_local!(static BUFFER: std::cell::Cell<Option<memmap2::MmapMut>> = const { std::cell::Cell::new(None) });
    let size = len.next_power_of_two();
    // The buffer is taken out of the thread-local, so a nested call within `f` gets its own.
    let mut map = match BUFFER.try_with(std::cell::Cell::take).ok().flatten().filter(|map| map.len() >= len) {
        Some(map) => map,
        None if size < CHUNK => memmap2::MmapMut::map_anon(size)?,
        None => in_huge_pages(size)?,
    };
    let result = f(&mut map[..len]);
    // A thread that is exiting keeps no buffer.
    let _ = BUFFER.try_with(|buffer| buffer.set(Some(map)));
    result
}

/// Zeros for all volumes of the process. They are never written, so Linux maps its shared page of zeros and uses no memory.
///
/// A new mapping for each write would cost page faults, and a concurrent commit would wait for the processor.
pub fn zeros() -> io::Result<&'static [u8]> {
    static ZEROS: OnceLock<memmap2::MmapMut> = OnceLock::new();
    if let Some(zeros) = ZEROS.get() {
        return Ok(zeros);
    }
    let zeros = in_huge_pages(HUGE_PAGE)?;
    Ok(ZEROS.get_or_init(|| zeros))
}

/// Maps memory in as few physical segments as possible. A device accepts a limited number per request: a virtio disk
/// takes 254, while a frame has 256 pages of 4 KiB.
pub fn in_huge_pages(len: usize) -> io::Result<memmap2::MmapMut> {
    let map = memmap2::MmapMut::map_anon(len.next_multiple_of(HUGE_PAGE))?;
    os::memory::prefer_huge_pages(&map);
    Ok(map)
}
