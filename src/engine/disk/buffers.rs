//! Page-aligned memory for direct I/O: buffers that are used again, and memory in huge pages.

use crate::base::locks::Mutex;
use crate::os;
use memmap2::MmapMut;
use std::io;
use std::sync::OnceLock;

/// The maximum size of one write call, and of one read call of [`SlotDir::read`](crate::engine::disk::SlotDir::read).
pub const CHUNK: usize = 1 << 20;
/// The size of a huge page on most machines. On machines with another size, the memory stays in small pages.
const HUGE_PAGE: usize = 2 << 20;

/// Calls `f` with a buffer of `len` bytes. Each thread keeps a small one, and all threads share a few large ones.
pub fn with_buffer<R>(len: usize, f: impl FnOnce(&mut [u8]) -> io::Result<R>) -> io::Result<R> {
    static LARGE: [Mutex<Option<MmapMut>>; 6] = [const { Mutex::new(None) }; 6];
    thread_local!(static SMALL: std::cell::Cell<Option<MmapMut>> = const { std::cell::Cell::new(None) });
    let size = len.next_power_of_two();
    let call = |kept: &mut Option<MmapMut>| {
        let map = match kept.take().filter(|map| map.len() >= len) {
            Some(map) => map,
            None if size < CHUNK => MmapMut::map_anon(size)?,
            None => in_huge_pages(size)?,
        };
        f(&mut kept.insert(map)[..len])
    };
    if size >= CHUNK {
        // Nobody waits for a buffer, because its user may wait for a hung disk.
        let mut free = LARGE.iter().find_map(Mutex::try_lock);
        return call(free.as_deref_mut().unwrap_or(&mut None));
    }
    // The buffer is taken out of the thread-local, so a nested call within `f` gets its own.
    let mut own = SMALL.try_with(std::cell::Cell::take).ok().flatten();
    let result = call(&mut own);
    // A thread that is exiting keeps no buffer.
    let _ = SMALL.try_with(|small| small.set(own));
    result
}

/// Zeros for all volumes of the process. They are never written, so Linux maps its shared page of zeros and uses no memory.
///
/// A new mapping for each write would cost page faults, and a concurrent commit would wait for the processor.
pub fn zeros() -> io::Result<&'static [u8]> {
    static ZEROS: OnceLock<MmapMut> = OnceLock::new();
    if let Some(zeros) = ZEROS.get() {
        return Ok(zeros);
    }
    let zeros = in_huge_pages(HUGE_PAGE)?;
    Ok(ZEROS.get_or_init(|| zeros))
}

/// Maps memory in as few physical segments as possible. A device accepts a limited number per request: a virtio disk
/// takes 254, while a frame has 256 pages of 4 KiB.
pub fn in_huge_pages(len: usize) -> io::Result<MmapMut> {
    let map = MmapMut::map_anon(len.next_multiple_of(HUGE_PAGE))?;
    os::memory::prefer_huge_pages(&map);
    Ok(map)
}
