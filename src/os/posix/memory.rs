//! The size of the memory. POSIX has no advice about huge pages, core dumps or forks.

use memmap2::{MmapMut, MmapRaw};

pub fn limit() -> u64 {
    // SAFETY: the call only returns a number.
    let pages = unsafe { libc::sysconf(libc::_SC_PHYS_PAGES) };
    u64::try_from(pages).map_or(u64::MAX, |pages| pages.saturating_mul(rustix::param::page_size() as u64))
}

/// POSIX does not tell how much of the kernel's cache could be reclaimed.
pub fn available() -> u64 {
    0
}

pub fn bound_arenas() {}

pub fn prefer_huge_pages(_: &MmapMut) {}

pub fn prefer_huge_pages_from(_: &MmapRaw, _offset: usize) {}

pub fn exclude_from_core_dumps(_: &MmapMut) {}

pub fn wipe_in_forked_children(_: &mut MmapMut) -> bool {
    false
}

/// POSIX does not tell the size of a running thread's stack.
pub fn stack_size() -> Option<usize> {
    None
}
