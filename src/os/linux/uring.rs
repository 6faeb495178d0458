//! io_uring: a queue of calls that the kernel makes while their thread does something else.

use crate::os::RingCall;
use io_uring::squeue::Flags;
use io_uring::types::{Fd, FsyncFlags, SubmitArgs, Timespec};
use io_uring::{IoUring, opcode};
use rustix::io::Errno;
use std::io;
use std::os::fd::{OwnedFd, RawFd};
use std::time::Duration;

/// A ring. A forked child does not get its memory.
pub struct Uring(IoUring);

impl Uring {
    /// An error if the kernel has no io_uring, denies it, or cannot wait for a limited time.
    pub fn new(entries: u32) -> io::Result<Uring> {
        let ring = IoUring::builder().dontfork().build(entries)?;
        if ring.params().is_feature_ext_arg() { Ok(Uring(ring)) } else { Err(io::ErrorKind::Unsupported.into()) }
    }

    /// Keeps the files open until the ring's last call has ended, also after the process was killed.
    pub fn register_files(&self, files: &[RawFd]) -> io::Result<()> {
        self.0.submitter().register_files(files)
    }

    pub fn unregister_file(&self, index: u32) -> io::Result<()> {
        self.0.submitter().register_files_update(index, &[-1]).map(drop)
    }

    pub fn unregister_files(&self) -> io::Result<()> {
        self.0.submitter().unregister_files()
    }

    /// Sets the number of the kernel's threads for this thread's writes.
    pub fn set_workers(&self, workers_max: u32) -> io::Result<()> {
        self.0.submitter().register_iowq_max_workers(&mut [workers_max, 0])
    }

    /// Queues a call. Each write and flush gets a thread of the kernel (`ASYNC`). False if the queue is full.
    ///
    /// # Safety
    ///
    /// The call's memory and descriptor must stay valid until its completion was taken. Nothing else may use the memory
    /// of a read, or change that of a write, until then.
    #[inline]
    pub unsafe fn push(&mut self, tag: u64, call: RingCall) -> bool {
        let entry = match call {
            RingCall::Read { fd, to, len } => opcode::Read::new(Fd(fd), to, len).build(),
            RingCall::Write { fd, offset, from, len, is_durable } => {
                let flags = if is_durable { libc::RWF_DSYNC } else { 0 };
                opcode::Write::new(Fd(fd), from, len).offset(offset).rw_flags(flags).build().flags(Flags::ASYNC)
            }
            RingCall::Flush { fd } => {
                opcode::Fsync::new(Fd(fd)).flags(FsyncFlags::DATASYNC).build().flags(Flags::ASYNC)
            }
        };
        // SAFETY: the caller keeps the memory and the descriptor valid.
        unsafe { self.0.submission().push(&entry.user_data(tag)) }.is_ok()
    }

    /// Submits the queue, and waits for so many completions. A signal or the end of the time is not an error.
    pub fn submit_and_wait(&self, completions: usize, timeout: Option<Duration>) -> io::Result<()> {
        let timeout = timeout.map(Timespec::from);
        let args = timeout.as_ref().map_or(SubmitArgs::new(), |timeout| SubmitArgs::new().timespec(timeout));
        match self.0.submitter().submit_with_args(completions, &args) {
            Err(e) if !matches!(Errno::from_io_error(&e), Some(Errno::INTR | Errno::TIME)) => Err(e),
            _ => Ok(()),
        }
    }

    /// The number of calls in the queue that the kernel has not taken.
    pub fn unsubmitted(&mut self) -> usize {
        self.0.submission().len()
    }

    /// Takes the calls that have ended: the tag, and the number of bytes or the negative error.
    #[inline]
    pub fn completions(&mut self) -> impl Iterator<Item = (u64, i32)> {
        self.0.completion().map(|ended| (ended.user_data(), ended.result()))
    }
}

/// A counter of eight bytes, whose read waits for a write. A ring that reads it can be woken by other threads.
pub fn new_counter() -> io::Result<OwnedFd> {
    Ok(rustix::event::eventfd(0, rustix::event::EventfdFlags::CLOEXEC)?)
}

/// The kernel refuses io_uring to this thread, for example by a seccomp filter.
pub fn is_refused(e: &io::Error) -> bool {
    matches!(Errno::from_io_error(e), Some(Errno::PERM | Errno::ACCESS | Errno::NOSYS | Errno::BADFD))
}

/// Whether writes to the slots can hang without holding up each other. Elsewhere the kernel does writes one after the
/// other if a short hash of their inodes is the same, whatever their files are.
pub fn writes_side_by_side(file_system: &str) -> bool {
    let system = rustix::system::uname();
    let mut release = system.release().to_str().unwrap_or_default().split(|c: char| !c.is_ascii_digit());
    let mut number = || release.next().and_then(|n| n.parse::<u32>().ok()).unwrap_or(0);
    // Since Linux 6.4 this is not so for direct writes to these file systems.
    (number(), number()) >= (6, 4) && matches!(file_system, "ext4" | "xfs")
}
