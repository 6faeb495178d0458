//! Settings of glibc's allocator that keep the process within its memory limit.

/// Larger blocks get a mapping of their own. By default this bound rises with each block that is freed. The 16 MiB buffer
/// of each FUSE thread may then come from a used heap, where it is filled with zeros and so takes memory.
const MMAP_THRESHOLD: i32 = 8 << 20;

/// Each arena can grow to the size of the cache, which takes up to a quarter of a small limit.
const ARENAS_WITH_SMALL_LIMIT: i32 = 2;
const SMALL_LIMIT: u64 = 4 << 30;

/// Call this before any thread starts.
pub fn configure() {
    set(libc::M_MMAP_THRESHOLD, MMAP_THRESHOLD);
    // The ratio that glibc keeps while it chooses both.
    set(libc::M_TRIM_THRESHOLD, 2 * MMAP_THRESHOLD);
    if quorate::memory::limit() < SMALL_LIMIT && std::env::var_os("MALLOC_ARENA_MAX").is_none() {
        set(libc::M_ARENA_MAX, ARENAS_WITH_SMALL_LIMIT);
    }
}

/// A preloaded allocator may ignore the call.
#[allow(unsafe_code, reason = "the standard library has no settings for the allocator")]
fn set(parameter: i32, value: i32) {
    // SAFETY: the call takes no pointer, and no other thread allocates yet.
    unsafe { libc::mallopt(parameter, value) };
}
