//! Memory that one thread fills while others read it without a lock. The OS provides each page on first use, and gets
//! all of them back on drop.

use crate::base::locks::Mutex;
use crate::os;
use memmap2::{MmapMut, MmapRaw};
use std::io;
use std::ops::Deref;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};

/// The buffer's memory uses the OS's huge pages only from this offset on, so that a few entries take little memory.
const HUGE_PAGE: usize = 2 << 20;

fn zeros(len: usize) -> io::Result<MmapRaw> {
    Ok(MmapMut::map_anon(len.max(1))?.into())
}

/// Bytes that never move or change once they were appended.
pub(super) struct ByteArena {
    map: MmapRaw,
    len: AtomicUsize,
    appending: Mutex<()>,
}

impl ByteArena {
    pub fn new(capacity: usize) -> io::Result<ByteArena> {
        let map = zeros(capacity)?;
        // Prefer huge memory pages, because entries are read at random and each small page costs a lookup in the CPU's
        // page table.
        os::memory::prefer_huge_pages_from(&map, HUGE_PAGE);
        Ok(ByteArena { map, len: AtomicUsize::new(0), appending: Mutex::new(()) })
    }

    /// The bytes appended so far.
    #[inline]
    #[allow(unsafe_code)]
    pub fn bytes(&self) -> &[u8] {
        // SAFETY: the bytes below `len` lie in the mapping. They were written before `len` was stored, and never again.
        unsafe { std::slice::from_raw_parts(self.map.as_ptr(), self.len.load(Ordering::Acquire)) }
    }

    /// Appends two parts. Returns false, and appends nothing, if they do not fit.
    #[must_use]
    #[allow(unsafe_code)]
    pub fn append(&self, first: &[u8], second: &[u8]) -> bool {
        let _guard = self.appending.lock();
        let len = self.len.load(Ordering::Relaxed);
        let more = first.len() + second.len();
        if more > self.map.len() - len {
            return false;
        }
        // SAFETY: the range lies in the mapping. No reader has bytes from `len` on, and the lock keeps other writers out.
        let free = unsafe { std::slice::from_raw_parts_mut(self.map.as_mut_ptr().add(len), more) };
        free[..first.len()].copy_from_slice(first);
        free[first.len()..].copy_from_slice(second);
        self.len.store(len + more, Ordering::Release);
        true
    }
}

/// An array of atomic words that are initially zero.
pub(super) struct AtomicWords(MmapRaw);

impl AtomicWords {
    pub fn new(count: usize) -> io::Result<AtomicWords> {
        zeros(count * size_of::<AtomicU32>()).map(AtomicWords)
    }
}

impl Deref for AtomicWords {
    type Target = [AtomicU32];

    #[inline]
    #[allow(unsafe_code)]
    fn deref(&self) -> &[AtomicU32] {
        // SAFETY: a mapping is aligned to a page, any bytes are valid atomics, and nothing else uses this mapping.
        unsafe { std::slice::from_raw_parts(self.0.as_ptr().cast(), self.0.len() / size_of::<AtomicU32>()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_arena_takes_what_fits_and_keeps_it_in_place() {
        let arena = ByteArena::new(5).unwrap();
        assert!(arena.append(b"a", b"bc"));
        let before = arena.bytes();
        assert!(!arena.append(b"de", b"f"));
        assert!(arena.append(b"de", b""));
        assert_eq!((before, arena.bytes()), (&b"abc"[..], &b"abcde"[..]));
    }
}
