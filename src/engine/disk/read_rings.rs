//! Page reads through io_uring. A reader takes a ring for its exclusive use, submits one or more parallel reads, and
//! waits for them with a timeout.
//!
//! Reads that time out keep their ring and buffer until they complete, because the kernel may still write to the
//! buffer.
//!
//! A thread cannot exit while a kernel worker performs I/O for it (`io_wq_put_and_exit`), but an application's thread
//! must be able to exit while a disk hangs. So reads are marked `RWF_NOWAIT`: a read that needs a kernel worker fails,
//! and one of the volume's own threads performs it instead.
#![allow(unsafe_code)]

use crate::base::clock;
use crate::base::locks::Mutex;
use crate::engine::disk::limits::{ProcessLimits, is_out_of_files};
use crate::engine::disk::own_ring::OwnRing;
use crate::engine::disk::timed_reads::FileRead;
use crate::engine::format::chain_steps::ChainSteps;
use crate::health::Limit;
use crate::os::RingCall;
use crate::os::uring::is_refused;
use memmap2::MmapMut;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// The idle io_uring instances, shared by a volume's slots. The most recently used is taken first, because its buffer
/// is in the CPU caches, and the kernel remembers a thread's last ring.
pub struct IdleRings(Mutex<Vec<ReadRing>>);

/// The page reads of one slot.
pub struct ReadRings {
    idle: Arc<IdleRings>,
    limits: Arc<ProcessLimits>,
    /// The io_uring instances whose reads timed out, with the buffers that the kernel may still write to.
    stuck: Mutex<Vec<ReadRing>>,
    /// The number of io_uring instances in `stuck`, readable without locking that list.
    stuck_count: AtomicUsize,
    /// Whether a read may block in the kernel. True only in a test that simulates a hung disk with an empty pipe.
    may_wait: bool,
}

/// An io_uring with the buffer that its reads go to.
struct ReadRing {
    /// The io_uring instance. It is dropped before the buffer, which is registered with it.
    ring: OwnRing,
    buffer: MmapMut,
    /// True if the buffer is registered, so that the kernel need not pin its pages for each read. That saves a sixth of
    /// a read from RAM.
    registered: bool,
    /// The files of reads that timed out, kept open until the reads complete.
    files: Vec<Arc<OwnedFd>>,
    /// The number of reads that were submitted and have not completed.
    in_flight: usize,
}

/// The maximum number of io_uring instances per slot that may have hung reads. At the limit, each read of the slot
/// fails at once with `TimedOut`, until the reads of one of those instances complete.
const STUCK_MAX: usize = 8;

/// The maximum number of concurrent reads per io_uring: enough for the longest chain that a record lists.
const READS_MAX: usize = ChainSteps::MAX + 1;
/// The minimum size of an io_uring's read buffer: enough for the chain of a 16 KiB page.
const BUFFER: usize = 128 << 10;

/// The maximum number of idle io_uring instances per volume. Further instances are freed after their read.
const IDLE_MAX: usize = 32;

impl IdleRings {
    /// Returns `None` if the kernel has no io_uring, or denies it.
    pub fn new(limits: &ProcessLimits) -> Option<IdleRings> {
        let first = ReadRing::new(BUFFER);
        if let Err(limit @ (Limit::LockedMemory | Limit::Files)) = first.as_ref().map_err(limit_of) {
            limits.met(limit);
        }
        Some(IdleRings(Mutex::new(vec![first.ok()?])))
    }
}

impl ReadRings {
    pub fn new(idle: Arc<IdleRings>, limits: Arc<ProcessLimits>) -> ReadRings {
        ReadRings { idle, limits, stuck: Mutex::default(), stuck_count: AtomicUsize::new(0), may_wait: false }
    }

    /// See [`TimedReads::read`](crate::engine::disk::timed_reads::TimedReads::read). Returns the reads that another
    /// thread has to do instead. `f` has not been called for those reads.
    pub fn read(
        &self,
        reads: &[FileRead],
        timeout: Duration,
        f: &mut dyn FnMut(usize, io::Result<&[u8]>),
    ) -> Vec<FileRead> {
        let timed_out = || io::Error::from(io::ErrorKind::TimedOut);
        if self.hangs() {
            for read in reads {
                f(read.part, Err(timed_out()));
            }
            return Vec::new();
        }
        let len: usize = reads.iter().map(|read| read.len).sum();
        let taken = self.idle.0.lock().pop();
        let mut ring = match taken {
            Some(ring) if ring.buffer.len() >= len => ring,
            _ => match ReadRing::new(len.next_power_of_two().max(BUFFER)) {
                Ok(ring) => {
                    self.limits.over(Limit::LockedMemory);
                    ring
                }
                Err(e) => {
                    self.limits.met(limit_of(&e));
                    return reads.to_vec();
                }
            },
        };
        let mut results = [0; READS_MAX];
        match ring.read(reads, timeout, self.may_wait, &mut results) {
            ReadsEnd::Ended => (),
            // Drop the io_uring instance, because its queue may hold entries that were never submitted.
            ReadsEnd::Refused(e) => {
                if is_refused(&e) {
                    self.limits.met(Limit::IoUring);
                }
                return reads.to_vec();
            }
            ReadsEnd::Stuck => {
                ring.files = reads.iter().map(|read| read.fd.clone()).collect();
                let mut stuck = self.stuck.lock();
                stuck.push(ring);
                self.stuck_count.store(stuck.len(), Ordering::Relaxed);
                drop(stuck);
                for read in reads {
                    f(read.part, Err(timed_out()));
                }
                return Vec::new();
            }
        }
        let mut at = 0;
        let mut left = Vec::new();
        for (read, result) in reads.iter().zip(results) {
            match usize::try_from(result) {
                Ok(got) if got == read.len => f(read.part, Ok(&ring.buffer[at..at + got])),
                // A short read: the file ends here, or reading the rest would block.
                Ok(_) => left.push(read.clone()),
                Err(_) if [-libc::EAGAIN, -libc::EOPNOTSUPP].contains(&result) => left.push(read.clone()),
                Err(_) => match io::Error::from_raw_os_error(-result) {
                    e if is_refused(&e) => {
                        self.limits.met(Limit::IoUring);
                        left.push(read.clone());
                    }
                    e => f(read.part, Err(e)),
                },
            }
            at += read.len;
        }
        let mut idle = self.idle.0.lock();
        if idle.len() < IDLE_MAX {
            idle.push(ring);
        }
        left
    }

    /// Whether [`STUCK_MAX`] io_uring instances have reads that hang. First frees the instances whose reads have
    /// completed.
    fn hangs(&self) -> bool {
        if self.stuck_count.load(Ordering::Relaxed) == 0 {
            return false;
        }
        let mut stuck = self.stuck.lock();
        stuck.retain_mut(|r| !r.has_ended());
        self.stuck_count.store(stuck.len(), Ordering::Relaxed);
        stuck.len() >= STUCK_MAX
    }
}

impl Drop for ReadRings {
    fn drop(&mut self) {
        // Leak the buffers of reads that still hang, because the kernel could write to them at any time.
        for mut ring in self.stuck.get_mut().drain(..) {
            if !ring.has_ended() {
                std::mem::forget(ring);
            }
        }
    }
}

impl ReadRing {
    fn new(len: usize) -> io::Result<ReadRing> {
        let ring = OwnRing::new(READS_MAX as u32)?;
        let mut buffer = MmapMut::map_anon(len)?;
        // Registering may be refused (`RLIMIT_MEMLOCK`). Reads then use the buffer as ordinary memory.
        //
        // SAFETY: the buffer stays mapped for as long as the ring exists,
        // because `ReadRing` drops the ring first. The kernel writes to the buffer only during a read: then
        // `ReadRing::read` has it borrowed, or the ring is among the stuck ones, whose buffers are not used.
        let registered = unsafe { ring.register_buffer(&mut buffer) }.is_ok();
        Ok(ReadRing { ring, buffer, registered, files: Vec::new(), in_flight: 0 })
    }

    /// Performs the reads into the buffer, back to back, and puts each read's byte count or negative error code into
    /// `results`. If reads hang, the caller must keep this io_uring and the file descriptors until
    /// [`ReadRing::has_ended`].
    fn read(
        &mut self,
        reads: &[FileRead],
        timeout: Duration,
        may_wait: bool,
        results: &mut [i32; READS_MAX],
    ) -> ReadsEnd {
        let mut at = 0;
        for (i, read) in reads.iter().enumerate() {
            let call = RingCall::Read {
                fd: read.fd.as_raw_fd(),
                offset: read.offset,
                to: self.buffer[at..at + read.len].as_mut_ptr(),
                len: read.len as u32,
                is_registered: self.registered,
                may_wait,
            };
            at += read.len;
            // SAFETY: each read has its own part of the buffer, which stays mapped until the read's completion is seen:
            // `ReadRings` keeps a ring whose reads did not end, together with the descriptors, and leaks it if one is
            // still stuck in the end.
            if !unsafe { self.ring.push(i as u64, call) } {
                return ReadsEnd::Refused(io::ErrorKind::ResourceBusy.into());
            }
        }
        let begun = clock::now();
        let mut missing = reads.len();
        // Submit the reads without waiting. Reads from RAM are complete when this call returns, so only slower disks
        // need a second system call that waits.
        let mut failed = self.ring.submit().err().filter(|e| e.kind() != io::ErrorKind::Interrupted);
        loop {
            for (i, result) in self.ring.completions() {
                results[i as usize] = result;
                missing -= 1;
            }
            if missing == 0 {
                return ReadsEnd::Ended;
            }
            let left = timeout.saturating_sub(clock::since(begun));
            if failed.is_some() || left.is_zero() {
                // Entries that are still in the queue were never submitted, so the kernel does not use their memory.
                self.in_flight = missing - self.ring.unsubmitted();
                return match self.in_flight {
                    0 => ReadsEnd::Refused(failed.unwrap_or_else(|| io::ErrorKind::TimedOut.into())),
                    _ => ReadsEnd::Stuck,
                };
            }
            failed = self.ring.submit_and_wait(missing, Some(left)).err();
        }
    }

    /// Whether all reads that timed out have completed since.
    fn has_ended(&mut self) -> bool {
        if !self.ring.is_here() {
            return false;
        }
        self.in_flight -= self.ring.completions().count();
        self.in_flight == 0
    }
}

/// The outcome of a batch of reads on an io_uring.
enum ReadsEnd {
    Ended,
    /// The kernel did not accept some reads, and none is in flight.
    Refused(io::Error),
    /// Some reads are still in flight, so the kernel may still write to the buffer.
    Stuck,
}

/// The resource limit that prevented the creation of an io_uring.
fn limit_of(e: &io::Error) -> Limit {
    match e.kind() {
        io::ErrorKind::OutOfMemory => Limit::LockedMemory,
        _ if is_out_of_files(e) => Limit::Files,
        _ => Limit::IoUring,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;
    use std::time::Instant;

    fn read(fd: &Arc<OwnedFd>, part: usize, offset: u64, len: usize) -> FileRead {
        FileRead { part, fd: fd.clone(), offset, len }
    }

    /// An empty pipe stands for a disk that hangs.
    #[test]
    #[ignore = "needs io_uring: containers often forbid it"]
    fn a_read_that_hangs_is_given_up_and_other_slots_are_read() {
        let idle = Arc::new(IdleRings::new(&ProcessLimits::default()).expect("this test needs io_uring"));
        let rings = || {
            let mut rings = ReadRings::new(idle.clone(), Arc::default());
            rings.may_wait = true;
            rings
        };
        let (hung, healthy) = (rings(), rings());
        let (from, mut to) = io::pipe().unwrap();
        let hangs = Arc::new(OwnedFd::from(from));
        let file =
            Arc::new(OwnedFd::from(std::fs::File::open(concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml")).unwrap()));
        let timeout = Duration::from_millis(20);
        let mut got = Vec::new();
        let begun = Instant::now();
        for _ in 0..3 * STUCK_MAX {
            // A read that could end goes with those that cannot.
            let reads = [read(&file, 0, 0, 9), read(&hangs, 1, 0, 4096), read(&hangs, 2, 0, 4096)];
            let mut failed = Vec::new();
            let left = hung.read(&reads, timeout, &mut |part, bytes| failed.push((part, bytes.unwrap_err().kind())));
            assert_eq!(failed, [0, 1, 2].map(|part| (part, io::ErrorKind::TimedOut)));
            let file = [read(&file, 0, 0, 9)];
            let more = healthy.read(&file, Duration::from_secs(60), &mut |_, bytes| got = bytes.unwrap().to_vec());
            assert!(left.is_empty() && more.is_empty());
            assert_eq!(got, b"[package]");
        }
        assert_eq!(hung.stuck.lock().len(), STUCK_MAX, "no more reads are started");
        assert!(begun.elapsed() >= timeout * STUCK_MAX as u32);
        to.write_all(&[7; 4096]).unwrap();
        drop(to);
        // The stuck reads end, and the slot is read again. Its pipe is closed, so it has no bytes.
        while hung.read(&[read(&hangs, 0, 0, 4096)], timeout, &mut |_, bytes| assert!(bytes.is_err())).is_empty() {
            assert!(begun.elapsed() < Duration::from_secs(120));
        }
        assert_eq!(hung.stuck.lock().len(), 0);
    }

    #[test]
    #[ignore = "needs io_uring: containers often forbid it"]
    fn a_reader_gets_no_thread_of_the_kernel_that_would_keep_it_from_ending() {
        let idle = Arc::new(IdleRings::new(&ProcessLimits::default()).expect("this test needs io_uring"));
        // This file system always makes the kernel take another thread.
        let file = Arc::new(OwnedFd::from(std::fs::File::open("/proc/self/status").unwrap()));
        let rings = ReadRings::new(idle, Arc::default());
        let reads = [read(&file, 0, 0, 4096), read(&file, 1, 0, 4096)];
        let left = rings.read(&reads, Duration::from_secs(9), &mut |_, _| panic!("nothing was read"));
        assert_eq!(left.len(), 2);
        let own = std::fs::read_link("/proc/thread-self").unwrap();
        let own = format!("iou-wrk-{}", own.file_name().unwrap().to_str().unwrap());
        let threads = std::fs::read_dir("/proc/self/task").unwrap().flatten();
        let mut names = threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("comm")).ok());
        assert!(!names.any(|name| name.trim() == own), "a thread of the kernel works for this one");
    }

    #[test]
    #[ignore = "needs io_uring: containers often forbid it"]
    fn reads_work_with_and_without_a_registered_buffer() {
        let mut ring = ReadRing::new(64 << 10).expect("this test needs io_uring");
        let file =
            Arc::new(OwnedFd::from(std::fs::File::open(concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml")).unwrap()));
        for registered in [ring.registered, false] {
            ring.registered = registered;
            ring.buffer[..17].fill(0);
            let (reads, mut results) = ([read(&file, 0, 0, 9), read(&file, 1, 1, 8)], [0; READS_MAX]);
            let end = ring.read(&reads, Duration::from_secs(60), false, &mut results);
            assert!(matches!(end, ReadsEnd::Ended));
            assert_eq!((&ring.buffer[..17], &results[..3]), (&b"[package]package]"[..], &[9, 8, 0][..]));
        }
    }
}
