//! Stops this process just before a chosen system call. A seccomp filter sends each call that changes a file to a thread
//! that decides whether it may run.
#![allow(unsafe_code, reason = "the standard library has no seccomp")]

use crate::common::say;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Signal, getpid, kill_process};
use std::ffi::{CStr, OsStr};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// The step of its work that the process is in. It is the first word of a call's description.
pub static STEP: Mutex<&str> = Mutex::new("open");

/// After the first chosen call, the process runs this long, so that other slots reach the same call.
const GATHER: Duration = Duration::from_millis(100);

/// Where a system call has the file that it changes.
#[derive(Clone, Copy)]
enum Target {
    Descriptor,
    /// In this argument.
    Path(usize),
    /// The directory is in this argument, and the name in the next.
    Relative(usize),
}

const CALLS: &[(libc::c_long, &str, Target)] = &[
    (libc::SYS_pwrite64, "write", Target::Descriptor),
    (libc::SYS_pwritev, "write", Target::Descriptor),
    (libc::SYS_pwritev2, "write", Target::Descriptor),
    (libc::SYS_fallocate, "allocate", Target::Descriptor),
    (libc::SYS_ftruncate, "truncate", Target::Descriptor),
    (libc::SYS_openat, "create", Target::Relative(0)),
    (libc::SYS_mkdirat, "create", Target::Relative(0)),
    (libc::SYS_symlinkat, "create", Target::Relative(1)),
    (libc::SYS_unlinkat, "unlink", Target::Relative(0)),
    (libc::SYS_renameat2, "rename", Target::Relative(0)),
    (RENAMEAT, "rename", Target::Relative(0)),
];

/// The `libc` crate has this number only for some processors.
const RENAMEAT: libc::c_long = if cfg!(target_arch = "x86_64") { 264 } else { 38 };

#[cfg(target_arch = "x86_64")]
const OLDER_CALLS: &[(libc::c_long, &str, Target)] = &[
    (libc::SYS_open, "create", Target::Path(0)),
    (libc::SYS_mkdir, "create", Target::Path(0)),
    (libc::SYS_symlink, "create", Target::Path(1)),
    (libc::SYS_unlink, "unlink", Target::Path(0)),
    (libc::SYS_rmdir, "unlink", Target::Path(0)),
    (libc::SYS_rename, "rename", Target::Path(0)),
];
#[cfg(not(target_arch = "x86_64"))]
const OLDER_CALLS: &[(libc::c_long, &str, Target)] = &[];

pub struct Pause {
    /// Calls on other files are not examined.
    pub volume: PathBuf,
    /// The description of the chosen call, such as `reclaim punch segment`.
    pub before: String,
    /// So many chosen calls run before the pause.
    pub skip: usize,
    /// If false, `fallocate` fails as on a file system that lacks it.
    pub has_fallocate: bool,
}

impl Pause {
    /// Applies to this thread and to those that it starts. Prints `call` and the description of each call, and `paused` before
    /// the process stops itself. After SIGCONT the calls run.
    pub fn install(self) {
        let (send, listener) = std::sync::mpsc::channel();
        std::thread::spawn(move || self.supervise(&listener.recv().unwrap()));
        send.send(install_filter()).unwrap();
    }

    fn supervise(mut self, listener: &OwnedFd) {
        let mut held = Vec::new();
        let mut stop_at = None;
        let mut has_paused = false;
        loop {
            if stop_at.take_if(|at| Instant::now() >= *at).is_some() {
                say("paused");
                kill_process(getpid(), Signal::STOP).unwrap();
                has_paused = true;
                held.drain(..).for_each(|id| answer(listener, id, None));
            }
            let Some(call) = receive(listener) else { continue };
            if !self.has_fallocate && libc::c_long::from(call.data.nr) == libc::SYS_fallocate {
                answer(listener, call.id, Some(libc::EOPNOTSUPP));
                continue;
            }
            let description = describe(&call.data, &self.volume);
            description.iter().for_each(|description| say(format!("call {description}")));
            if has_paused || description.as_ref() != Some(&self.before) {
                answer(listener, call.id, None);
            } else if self.skip > 0 {
                self.skip -= 1;
                answer(listener, call.id, None);
            } else {
                held.push(call.id);
                stop_at.get_or_insert_with(|| Instant::now() + GATHER);
            }
        }
    }
}

/// The argument that has the flags, if the call opens a file.
fn open_flags_at(number: libc::c_long) -> Option<usize> {
    match number {
        libc::SYS_openat => Some(2),
        #[cfg(target_arch = "x86_64")]
        libc::SYS_open => Some(1),
        _ => None,
    }
}

/// An open that neither creates nor truncates runs at once. The allocator reads a file in /proc while it holds a lock, and
/// the deciding thread may be waiting for that lock.
fn install_filter() -> OwnedFd {
    let instruction =
        |code: u32, skip_if_false, k| libc::sock_filter { code: code as u16, jt: 0, jf: skip_if_false, k };
    let load = |offset: usize| instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, offset as u32);
    let notify = instruction(libc::BPF_RET, 0, libc::SECCOMP_RET_USER_NOTIF);
    let allow = instruction(libc::BPF_RET, 0, libc::SECCOMP_RET_ALLOW);
    let changes = instruction(libc::BPF_JMP | libc::BPF_JSET | libc::BPF_K, 1, (libc::O_CREAT | libc::O_TRUNC) as u32);
    let low_half = std::mem::offset_of!(libc::seccomp_data, args) + if cfg!(target_endian = "big") { 4 } else { 0 };
    let mut program = vec![load(0)];
    for (number, ..) in CALLS.iter().chain(OLDER_CALLS) {
        let decision = match open_flags_at(*number) {
            Some(argument) => vec![load(low_half + 8 * argument), changes, notify, allow],
            None => vec![notify],
        };
        program.push(instruction(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, decision.len() as u8, *number as u32));
        program.extend(decision);
    }
    program.push(allow);
    let program = libc::sock_fprog { len: program.len() as u16, filter: program.as_mut_ptr() };
    // SAFETY: the kernel reads the program during the call, and returns a new descriptor that nothing else owns.
    unsafe {
        assert_eq!(libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1u64, 0u64, 0u64, 0u64), 0);
        let flags = libc::SECCOMP_FILTER_FLAG_NEW_LISTENER;
        let listener = libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &raw const program);
        assert!(listener >= 0, "seccomp: {}", std::io::Error::last_os_error());
        OwnedFd::from_raw_fd(listener as i32)
    }
}

/// The next call, if one comes within 10 ms.
fn receive(listener: &OwnedFd) -> Option<libc::seccomp_notif> {
    let mut ready = [PollFd::new(listener, PollFlags::IN)];
    poll(&mut ready, Some(&Timespec { tv_sec: 0, tv_nsec: 10_000_000 })).ok().filter(|count| *count > 0)?;
    // SAFETY: the structure has only integers, and the kernel fills it during the call.
    unsafe {
        let mut call: libc::seccomp_notif = std::mem::zeroed();
        (libc::ioctl(listener.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_RECV, &raw mut call) == 0).then_some(call)
    }
}

/// Lets a call run, or fail with `error`. The stop interrupts held calls: their answers fail, and the kernel repeats them.
fn answer(listener: &OwnedFd, id: u64, error: Option<i32>) {
    let flags = if error.is_none() { libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32 } else { 0 };
    let mut answer = libc::seccomp_notif_resp { id, val: 0, error: -error.unwrap_or(0), flags };
    // SAFETY: the kernel reads the structure during the call.
    unsafe { libc::ioctl(listener.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_SEND, &raw mut answer) };
}

/// The step, the kind of call and the kind of file. None for a call that changes nothing in the volume.
fn describe(call: &libc::seccomp_data, volume: &Path) -> Option<String> {
    let number = libc::c_long::from(call.nr);
    let (_, mut kind, target) = *CALLS.iter().chain(OLDER_CALLS).find(|known| known.0 == number)?;
    if open_flags_at(number).is_some_and(|argument| call.args[argument] as i32 & libc::O_TRUNC != 0) {
        kind = "truncate";
    }
    let of_descriptor = |argument: usize| std::fs::read_link(format!("/proc/self/fd/{}", call.args[argument] as i32));
    // SAFETY: the argument is a string in this process, and its thread waits in the call.
    let text = |argument: usize| OsStr::from_bytes(unsafe { CStr::from_ptr(call.args[argument] as _) }.to_bytes());
    let path = match target {
        Target::Descriptor => of_descriptor(0).ok()?,
        Target::Path(argument) => text(argument).into(),
        Target::Relative(argument) => of_descriptor(argument).unwrap_or_default().join(text(argument + 1)),
    };
    let file = kind_of_file(path.strip_prefix(volume).ok()?)?;
    if kind == "allocate" && call.args[1] as i32 & libc::FALLOC_FL_PUNCH_HOLE != 0 {
        kind = "punch";
    } else if number == libc::SYS_pwritev2 && file == "segment" && writes_zeros(call) {
        kind = "zero";
    }
    Some(format!("{} {kind} {file}", STEP.lock().unwrap()))
}

/// A group never begins with zeros.
fn writes_zeros(call: &libc::seccomp_data) -> bool {
    // SAFETY: the argument points to at least one slice in this process, and its thread waits in the call.
    let first = unsafe {
        let slice = *(call.args[1] as *const libc::iovec);
        std::slice::from_raw_parts(slice.iov_base.cast::<u8>(), slice.iov_len)
    };
    first.iter().take(64).all(|byte| *byte == 0)
}

fn kind_of_file(path: &Path) -> Option<&str> {
    if path.iter().any(|part| part == "forks") {
        return Some("fork");
    }
    match path.file_name()?.to_str()?.split(['-', '.', ' ']).next()? {
        "seg" => Some("segment"),
        "epoch" => Some("superblock"),
        "cold" => Some("fragments"),
        other => Some(other),
    }
}
