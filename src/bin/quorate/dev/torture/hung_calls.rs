//! Makes system calls hang as a sick disk would. A seccomp filter sends each call on a file to a thread that decides whether
//! it may run. This needs no privileges, but does not reach writes through io_uring. The integration tests use this file, too.
#![allow(unsafe_code, reason = "the standard library has no seccomp")]

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::ffi::OsStr;
use std::io::{self, Write};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::{Duration, Instant};

/// The calls that hang are decided again this often.
const RECHECK: Duration = Duration::from_millis(10);
/// Further calls run, whatever is decided.
const HELD_MAX: usize = 1024;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FileCallKind {
    Open,
    Stat,
    List,
    Read,
    Write,
    Flush,
    /// Allocating, punching and truncating.
    Resize,
    /// Making a directory or a link, renaming and removing.
    Name,
    Close,
}

/// The arguments that name a call's file.
#[derive(Clone, Copy)]
enum FileArguments {
    Descriptor,
    Path(usize),
    /// The directory is in this argument, and the path in the next.
    Relative(usize),
}

use FileArguments::{Descriptor, Path as Named, Relative};
use FileCallKind::*;

const CALLS: &[(libc::c_long, FileCallKind, FileArguments)] = &[
    (libc::SYS_openat, Open, Relative(0)),
    (libc::SYS_inotify_add_watch, Open, Named(1)),
    (libc::SYS_statx, Stat, Relative(0)),
    (libc::SYS_newfstatat, Stat, Relative(0)),
    (libc::SYS_faccessat, Stat, Relative(0)),
    (libc::SYS_readlinkat, Stat, Relative(0)),
    (libc::SYS_fstat, Stat, Descriptor),
    (libc::SYS_statfs, Stat, Named(0)),
    (libc::SYS_fstatfs, Stat, Descriptor),
    (libc::SYS_lseek, Stat, Descriptor),
    (libc::SYS_getdents64, List, Descriptor),
    (libc::SYS_pread64, Read, Descriptor),
    (libc::SYS_preadv2, Read, Descriptor),
    (libc::SYS_pwrite64, Write, Descriptor),
    (libc::SYS_pwritev, Write, Descriptor),
    (libc::SYS_pwritev2, Write, Descriptor),
    (libc::SYS_fsync, Flush, Descriptor),
    (libc::SYS_fdatasync, Flush, Descriptor),
    (libc::SYS_fallocate, Resize, Descriptor),
    (libc::SYS_ftruncate, Resize, Descriptor),
    (libc::SYS_mkdirat, Name, Relative(0)),
    (libc::SYS_symlinkat, Name, Relative(1)),
    (libc::SYS_unlinkat, Name, Relative(0)),
    (libc::SYS_renameat2, Name, Relative(0)),
    (libc::SYS_close, Close, Descriptor),
];

#[cfg(target_arch = "x86_64")]
const OLDER_CALLS: &[(libc::c_long, FileCallKind, FileArguments)] = &[
    (libc::SYS_open, Open, Named(0)),
    (libc::SYS_stat, Stat, Named(0)),
    (libc::SYS_lstat, Stat, Named(0)),
    (libc::SYS_access, Stat, Named(0)),
    (libc::SYS_readlink, Stat, Named(0)),
    (libc::SYS_mkdir, Name, Named(0)),
    (libc::SYS_symlink, Name, Named(1)),
    (libc::SYS_unlink, Name, Named(0)),
    (libc::SYS_rmdir, Name, Named(0)),
    (libc::SYS_rename, Name, Named(0)),
    (libc::SYS_renameat, Name, Relative(0)),
];
#[cfg(not(target_arch = "x86_64"))]
const OLDER_CALLS: &[(libc::c_long, FileCallKind, FileArguments)] = &[];

/// A system call that waits for a decision.
pub struct FileCall {
    pub kind: FileCallKind,
    pub thread: u32,
    id: u64,
    path: [u8; 1024],
    len: usize,
}

impl FileCall {
    /// The call's file, as far as it fits. A path that is relative to the working directory stays so.
    pub fn path(&self) -> &Path {
        OsStr::from_bytes(&self.path[..self.len]).as_ref()
    }

    fn of(call: &libc::seccomp_notif) -> Option<FileCall> {
        let (_, kind, file) =
            *CALLS.iter().chain(OLDER_CALLS).find(|known| known.0 == libc::c_long::from(call.data.nr))?;
        let mut own = FileCall { kind, thread: call.pid, id: call.id, path: [0; 1024], len: 0 };
        let arguments = &call.data.args;
        // Asking for the cached attributes of an open file does not reach its disk.
        let cached = (libc::AT_EMPTY_PATH | libc::AT_STATX_DONT_SYNC) as u64;
        if libc::c_long::from(call.data.nr) == libc::SYS_statx && arguments[2] == cached {
            return None;
        }
        match file {
            Descriptor => own.add_descriptor(arguments[0]),
            Named(at) => own.add_text(arguments[at]),
            Relative(at) => {
                own.add_descriptor(arguments[at]);
                own.add_text(arguments[at + 1]);
            }
        }
        Some(own)
    }

    fn add_descriptor(&mut self, number: u64) {
        let mut link = [0; 64];
        if write!(&mut link[..], "/proc/{}/fd/{}", self.thread, number as i32).is_ok() {
            // SAFETY: the link's name ends in a zero, and the kernel writes at most the given length.
            let len = unsafe { libc::readlink(link.as_ptr().cast(), self.path.as_mut_ptr().cast(), self.path.len()) };
            self.len = len.max(0) as usize;
        }
    }

    /// Joins the path with a string of the calling thread, which may have gone on meanwhile if a signal came.
    fn add_text(&mut self, address: u64) {
        let mut text = [0; 1024];
        let to = libc::iovec { iov_base: text.as_mut_ptr().cast(), iov_len: text.len() };
        let from = libc::iovec { iov_base: address as _, ..to };
        // SAFETY: the kernel checks the address, and writes at most the length of `text`.
        unsafe { libc::process_vm_readv(self.thread as _, &to, 1, &from, 1, 0) };
        let text = text.split(|byte| *byte == 0).next().unwrap_or_default();
        self.len = if text.starts_with(b"/") { 0 } else { self.len };
        for byte in b"/"[..self.len.min(1)].iter().chain(text).take(self.path.len() - self.len) {
            self.path[self.len] = *byte;
            self.len += 1;
        }
    }
}

/// From now on, a call of this thread or of those that it starts hangs for as long as `hangs` says so.
///
/// `hangs` must not allocate: the allocator reads a file in /proc while it holds a lock.
pub fn install(hangs: impl FnMut(&FileCall) -> bool + Send + 'static) -> io::Result<()> {
    let (send, listener) = std::sync::mpsc::sync_channel(0);
    let held = Vec::with_capacity(HELD_MAX);
    std::thread::Builder::new().spawn(move || listener.recv().map(|listener| decide(&listener, held, hangs)))?;
    send.send(install_filter()?).map_err(io::Error::other)
}

fn decide(listener: &OwnedFd, mut held: Vec<FileCall>, mut hangs: impl FnMut(&FileCall) -> bool) {
    let mut checked = Instant::now();
    loop {
        let mut ready = [PollFd::new(listener, PollFlags::IN)];
        let timeout = Timespec { tv_sec: 0, tv_nsec: RECHECK.subsec_nanos().into() };
        if poll(&mut ready, (!held.is_empty()).then_some(&timeout)).is_ok_and(|count| count > 0) {
            if ready[0].revents().contains(PollFlags::HUP) {
                return;
            }
            // SAFETY: the structure has only integers.
            let mut call: libc::seccomp_notif = unsafe { std::mem::zeroed() };
            // SAFETY: the kernel fills the structure during the call.
            if unsafe { libc::ioctl(listener.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_RECV, &raw mut call) } == 0 {
                match FileCall::of(&call).filter(|call| hangs(call) && held.len() < HELD_MAX) {
                    Some(call) => held.push(call),
                    None => let_run(listener, call.id),
                }
            }
        }
        if checked.elapsed() >= RECHECK {
            checked = Instant::now();
            held.extract_if(.., |call| !hangs(call)).for_each(|call| let_run(listener, call.id));
        }
    }
}

/// A signal interrupts a call that hangs. Its answer then fails, and the kernel repeats the call.
fn let_run(listener: &OwnedFd, id: u64) {
    let flags = libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32;
    let mut answer = libc::seccomp_notif_resp { id, val: 0, error: 0, flags };
    // SAFETY: the kernel reads the structure during the call.
    unsafe { libc::ioctl(listener.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_SEND, &raw mut answer) };
}

fn install_filter() -> io::Result<OwnedFd> {
    let instruction =
        |code: u32, skip_if_false, k| libc::sock_filter { code: code as u16, jt: 0, jf: skip_if_false, k };
    let mut program = vec![instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0)];
    for (number, ..) in CALLS.iter().chain(OLDER_CALLS) {
        program.push(instruction(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, 1, *number as u32));
        program.push(instruction(libc::BPF_RET, 0, libc::SECCOMP_RET_USER_NOTIF));
    }
    program.push(instruction(libc::BPF_RET, 0, libc::SECCOMP_RET_ALLOW));
    let program = libc::sock_fprog { len: program.len() as u16, filter: program.as_mut_ptr() };
    let flags = libc::SECCOMP_FILTER_FLAG_NEW_LISTENER;
    // SAFETY: the kernel reads the program during the call, and returns a new descriptor that nothing else owns.
    unsafe {
        libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1u64, 0u64, 0u64, 0u64);
        match libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &raw const program) {
            ..0 => Err(io::Error::last_os_error()),
            listener => Ok(OwnedFd::from_raw_fd(listener as i32)),
        }
    }
}
