//! Page-aligned memory for direct I/O: a buffer that each thread keeps, and memory in huge pages.

use crate::os;
use std::io;

/// Most bytes that one write call moves, and one read call of [`SlotDir::read`](crate::engine::disk::SlotDir::read).
pub const CHUNK: usize = 1 << 20;
/// The size of a huge page on most machines. Where it is another, the memory is in small pages.
const HUGE_PAGE: usize = 2 << 20;

/// Calls `f` with the first `len` bytes of this thread's buffer, which grows if it is too small.
pub fn with_buffer<R>(len: usize, f: impl FnOnce(&mut [u8]) -> io::Result<R>) -> io::Result<R> {
    thread_local!(static BUFFER: std::cell::Cell<Option<memmap2::MmapMut>> = const { std::cell::Cell::new(None) });
    let size = len.next_power_of_two();
    // It is taken out, so a call within `f` gets another one.
    let mut map = match BUFFER.take().filter(|map| map.len() >= len) {
        Some(map) => map,
        None if size < CHUNK => memmap2::MmapMut::map_anon(size)?,
        None => in_huge_pages(size)?,
    };
    let result = f(&mut map[..len]);
    BUFFER.set(Some(map));
    result
}

/// Maps memory that lies in as few pieces as possible. A device takes a limited number of them in a request: a virtio
/// disk 254, while a frame in pages of 4 KiB has 256.
pub fn in_huge_pages(len: usize) -> io::Result<memmap2::MmapMut> {
    let map = memmap2::MmapMut::map_anon(len.next_multiple_of(HUGE_PAGE))?;
    os::memory::prefer_huge_pages(&map);
    Ok(map)
}
