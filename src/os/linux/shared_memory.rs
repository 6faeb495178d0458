//! Memory that one process writes and others read, and futexes in it. A futex is the lower half of a word.

use memmap2::{MmapOptions, MmapRaw};
use rustix::fs::{FallocateFlags, MemfdFlags, SealFlags};
use std::io;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The parts of a robust futex.
const WAITERS: u64 = 1 << 31;
const OWNER_DIED: u64 = 1 << 30;

/// A mapped memfd, whose length is sealed.
pub struct SharedMemory(MmapRaw);

impl SharedMemory {
    /// Zeroed memory, and a descriptor through which nobody can change it.
    pub fn create(len: usize) -> io::Result<(SharedMemory, OwnedFd)> {
        let file = rustix::fs::memfd_create("quorate-board", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?;
        // A lack of memory is an error here, and would be a signal at the first store.
        rustix::io::retry_on_intr(|| rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, len as u64))?;
        let map = MmapOptions::new().populate().map_raw(&file)?;
        let seals = SealFlags::SHRINK | SealFlags::GROW | SealFlags::FUTURE_WRITE | SealFlags::SEAL;
        rustix::fs::fcntl_add_seals(&file, seals)?;
        Ok((SharedMemory(map), file))
    }

    /// Maps another process's memory of `len` bytes. Its words may only be loaded.
    pub fn open(file: &OwnedFd, len: usize) -> io::Result<SharedMemory> {
        let is_sealed = rustix::fs::fcntl_get_seals(file)?.contains(SealFlags::SHRINK);
        let map = MmapOptions::new().populate().map_raw_read_only(file)?;
        if is_sealed && map.len() == len { Ok(SharedMemory(map)) } else { Err(io::ErrorKind::InvalidData.into()) }
    }
}

impl AsRef<[AtomicU64]> for SharedMemory {
    fn as_ref(&self) -> &[AtomicU64] {
        // SAFETY: the map is aligned, lives as long as `self`, and cannot shrink. All processes use it atomically.
        unsafe { std::slice::from_raw_parts(self.0.as_ptr().cast(), self.0.len() / 8) }
    }
}

fn futex(word: &AtomicU64) -> *const u32 {
    word.as_ptr().cast::<u32>().wrapping_add(usize::from(cfg!(target_endian = "big")))
}

/// Sleeps while the word is `seen`, until a wake or for at most `timeout`. It may return early.
pub fn sleep_on(word: &AtomicU64, seen: u64, timeout: Duration) {
    let timeout = libc::timespec { tv_sec: timeout.as_secs().min(60) as _, tv_nsec: timeout.subsec_nanos() as _ };
    // SAFETY: the kernel only reads through both pointers, during the call.
    unsafe { libc::syscall(libc::SYS_futex, futex(word), libc::FUTEX_WAIT, seen as u32, &raw const timeout) };
}

/// Wakes the threads of all processes that sleep on the word.
pub fn wake_all(word: &AtomicU64) {
    // SAFETY: the kernel uses the address as a key.
    unsafe { libc::syscall(libc::SYS_futex, futex(word), libc::FUTEX_WAKE, i32::MAX) };
}

/// Whether a liveness word with this value has stopped.
pub fn has_stopped(liveness: u64) -> bool {
    liveness & OWNER_DIED != 0
}

/// Whether the kernel has stopped it, because its process has died. Only the kernel leaves the bit for waiters set.
pub fn was_killed(liveness: u64) -> bool {
    has_stopped(liveness) && liveness & WAITERS != 0
}

pub fn mark_stopped(liveness: &AtomicU64) {
    liveness.store(OWNER_DIED, Ordering::Release);
    wake_all(liveness);
}

/// Runs `work`, and then stops the liveness word. If the process dies meanwhile, the kernel stops it and wakes one sleeper. It
/// does so before it frees the process's memory, sockets and locks, which may take a second.
pub fn while_alive(liveness: &AtomicU64, work: impl FnOnce()) {
    /// The kernel's `robust_list_head`, and the one entry of its list.
    #[repr(C)]
    struct RobustList {
        first: usize,
        futex_offset: usize,
        pending: usize,
        entry: usize,
    }
    const HEAD: usize = std::mem::offset_of!(RobustList, entry);

    /// Puts the C library's list back.
    struct Registered<'a>(usize, &'a AtomicU64);
    impl Drop for Registered<'_> {
        fn drop(&mut self) {
            mark_stopped(self.1);
            // SAFETY: this is the list that the thread had before, or none.
            unsafe { libc::syscall(libc::SYS_set_robust_list, self.0, HEAD) };
        }
    }

    let mut list = RobustList { first: 0, futex_offset: 0, pending: 0, entry: 0 };
    let head = &raw mut list;
    let (entry, mut before, mut len) = (head.expose_provenance() + HEAD, 0usize, 0usize);
    // SAFETY: `list` stays in its place until `Registered` has taken it back, and `liveness` outlives this call. Where the
    // kernel refuses the list, members notice a death by the socket.
    let _registered = unsafe {
        let futex_offset = futex(liveness).expose_provenance().wrapping_sub(entry);
        head.write(RobustList { first: entry, futex_offset, pending: 0, entry: head.addr() });
        liveness.fetch_or(libc::syscall(libc::SYS_gettid) as u64 | WAITERS, Ordering::Release);
        libc::syscall(libc::SYS_get_robust_list, 0, &raw mut before, &raw mut len);
        libc::syscall(libc::SYS_set_robust_list, head, HEAD);
        Registered(before, liveness)
    };
    work();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_descriptor_shows_the_memory_and_cannot_change_it() {
        let (own, file) = SharedMemory::create(4096).unwrap();
        let other = SharedMemory::open(&file, 4096).unwrap();
        let is_stopped = || has_stopped(other.as_ref()[1].load(Ordering::Relaxed));
        while_alive(&own.as_ref()[1], || assert!(!is_stopped()));
        assert!(is_stopped() && !was_killed(other.as_ref()[1].load(Ordering::Relaxed)));
        assert!(rustix::io::write(&file, b"x").is_err() && rustix::fs::ftruncate(&file, 0).is_err());
        assert!(MmapRaw::map_raw(&file).is_err() && SharedMemory::open(&file, 8192).is_err());
    }

    #[test]
    fn a_word_that_the_kernel_has_stopped_shows_a_kill() {
        static WORD: AtomicU64 = AtomicU64::new(0);
        // SAFETY: the thread holds no lock, and nothing joins it or borrows from it.
        std::thread::spawn(|| while_alive(&WORD, || _ = unsafe { libc::syscall(libc::SYS_exit, 0) }));
        crate::waits::until(|| has_stopped(WORD.load(Ordering::Acquire)));
        assert!(was_killed(WORD.load(Ordering::Acquire)));
    }
}
