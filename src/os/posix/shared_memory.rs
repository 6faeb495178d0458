//! Memory that one process writes and others read, by `shm_open`. There are no futexes, so a sleeper polls its word.

use crate::os::posix::{process, unique_name};
use memmap2::{MmapOptions, MmapRaw};
use rustix::fs::Mode;
use rustix::shm::{self, OFlags};
use std::io;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The parts of a liveness word. While it is running, the bits below these hold the number of its process.
const RUNNING: u64 = 1 << 31;
const STOPPED: u64 = 1 << 30;
/// The time between two loads of a word.
const POLL: Duration = Duration::from_millis(4);
/// The longest sleep. A wake that does not change the word is noticed only by its end.
const SLEEP_MAX: Duration = Duration::from_millis(20);

/// The length is not sealed, but only the descriptor of its maker could change it, and that one is closed.
pub struct SharedMemory(MmapRaw);

impl SharedMemory {
    pub fn create(len: usize) -> io::Result<(SharedMemory, OwnedFd)> {
        let name = format!("/{}", unique_name()?);
        let own = shm::open(&name, OFlags::CREATE | OFlags::EXCL | OFlags::RDWR, Mode::RUSR)?;
        let for_others = shm::open(&name, OFlags::RDONLY, Mode::empty());
        shm::unlink(&name)?;
        rustix::fs::ftruncate(&own, len as u64)?;
        Ok((SharedMemory(MmapOptions::new().len(len).map_raw(&own)?), for_others?))
    }

    pub fn open(file: &OwnedFd, len: usize) -> io::Result<SharedMemory> {
        // A Mac rounds the length up to whole pages.
        let lengths = [len, len.next_multiple_of(rustix::param::page_size())];
        if !lengths.contains(&(rustix::fs::fstat(file)?.st_size as usize)) {
            return Err(io::ErrorKind::InvalidData.into());
        }
        Ok(SharedMemory(MmapOptions::new().len(len).map_raw_read_only(file)?))
    }
}

impl AsRef<[AtomicU64]> for SharedMemory {
    fn as_ref(&self) -> &[AtomicU64] {
        // SAFETY: the map is aligned, lives as long as `self`, and does not shrink. All processes use it atomically.
        unsafe { std::slice::from_raw_parts(self.0.as_ptr().cast(), self.0.len() / 8) }
    }
}

pub fn sleep_on(word: &AtomicU64, seen: u64, timeout: Duration) {
    let end = Instant::now() + timeout.min(SLEEP_MAX);
    while word.load(Ordering::Relaxed) == seen && Instant::now() < end {
        std::thread::sleep(POLL.min(timeout));
    }
}

pub fn wake_all(_: &AtomicU64) {}

/// The word does not change when its process dies, so this asks whether that exists.
pub fn has_stopped(liveness: u64) -> bool {
    liveness & STOPPED != 0 || liveness & RUNNING != 0 && !process::exists((liveness % STOPPED) as u32)
}

pub fn was_killed(liveness: u64) -> bool {
    liveness & RUNNING != 0 && has_stopped(liveness)
}

pub fn mark_stopped(liveness: &AtomicU64) {
    liveness.store(STOPPED, Ordering::Release);
}

pub fn while_alive(liveness: &AtomicU64, work: impl FnOnce()) {
    struct Stop<'a>(&'a AtomicU64);
    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            mark_stopped(self.0);
        }
    }
    liveness.store(RUNNING | u64::from(std::process::id()), Ordering::Release);
    let _stop = Stop(liveness);
    work();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_descriptor_for_others_can_only_read() {
        let (own, file) = SharedMemory::create(4096).unwrap();
        let other = SharedMemory::open(&file, 4096).unwrap();
        while_alive(&own.as_ref()[1], || ());
        assert!(has_stopped(other.as_ref()[1].load(Ordering::Relaxed)));
        assert!(rustix::fs::ftruncate(&file, 0).is_err() && MmapRaw::map_raw(&file).is_err());
        assert!(SharedMemory::open(&file, 1 << 20).is_err());
    }

    #[test]
    fn the_word_of_a_process_that_has_ended_shows_a_kill() {
        let word = AtomicU64::new(0);
        while_alive(&word, || assert!(!has_stopped(word.load(Ordering::Relaxed))));
        assert!(!was_killed(word.load(Ordering::Relaxed)));
        let mut child = std::process::Command::new("true").spawn().unwrap();
        child.wait().unwrap();
        assert!(was_killed(RUNNING | u64::from(child.id())));
    }
}
