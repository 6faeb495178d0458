//! All that differs between operating systems. It imports nothing else of this crate.
//!
//! `linux` and `posix` have the same modules with the same names in them, and the compiler chooses one. `linux` is for
//! production. `posix` serves other Unix systems for development, and `--cfg quorate_posix` chooses it under Linux, for
//! tests. Where it lacks a call it returns the answer of a Linux that lacks it, for which the engine has a fallback.
#![allow(unsafe_code)]
#![allow(clippy::disallowed_methods, reason = "`base::clock` lies above this module")]

#[cfg(target_os = "linux")]
#[cfg_attr(quorate_posix, allow(dead_code, reason = "`posix` takes only a few calls from it"))]
mod linux;
// Linux falls back to a part of it for calls that a sandbox lacks. Only tests compile the rest there.
#[cfg_attr(all(target_os = "linux", not(quorate_posix)), allow(dead_code))]
mod posix;

pub(crate) mod interrupted;
#[cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "only Linux has the table"))]
pub mod mounts;
#[cfg(any(target_os = "linux", feature = "sqlite"))]
pub(crate) mod record_lock;
pub(crate) mod stack;
pub(crate) mod standard_streams;

#[cfg(all(target_os = "linux", not(quorate_posix), feature = "io-uring"))]
pub(crate) use linux::uring;
#[cfg(all(target_os = "linux", not(quorate_posix)))]
pub(crate) use linux::{file, file_system, latch, lock, memory, process, shared_memory, socket, wake, watch};
#[cfg(not(all(target_os = "linux", not(quorate_posix), feature = "io-uring")))]
pub(crate) use posix::uring;
#[cfg(not(all(target_os = "linux", not(quorate_posix))))]
pub(crate) use posix::{file, file_system, latch, lock, memory, process, shared_memory, socket, wake, watch};

use rustix::fs::Mode;
use std::os::fd::RawFd;

/// The permissions of a file. Systems differ in the width of this number.
pub(crate) fn mode(bits: u32) -> Mode {
    Mode::from_raw_mode(bits as _)
}

/// Which machines write to a kind of file system, and whether it keeps its files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Locality {
    /// Only this machine writes to it, so a watcher sees every change.
    Local,
    /// As `Local`, and nothing survives a restart.
    Volatile,
    /// Other machines may write to it.
    Remote,
    /// As `Remote`, or it may lie over such a one. Volumes that are there are opened without an option.
    Unsure,
}

/// How direct I/O works on a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(any(quorate_posix, not(target_os = "linux")), allow(dead_code, reason = "`posix` has no direct I/O"))]
pub(crate) enum DirectIo {
    /// Offsets and lengths must be multiples of this.
    Aligned(u32),
    /// Data goes through the page cache all the same, as on ext4 with `data=journal`.
    Cached,
    /// The kernel does not report it.
    Unknown,
}

/// One of the block devices below a file system. A size that the system does not report is 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct BlockDevice {
    pub kind: DeviceKind,
    pub physical_sector: u32,
    /// The smallest write for which the device does not have to rewrite other data.
    pub minimum_io: u32,
    /// It begins at a boundary of the physical sectors below it.
    pub is_aligned: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "`posix` reports no devices"))]
pub(crate) enum DeviceKind {
    /// An NVMe, SCSI, SATA, virtio or Xen disk that is not zoned.
    Disk,
    Partition,
    /// A device that is made of others, as by the device mapper, md or bcache.
    Layer,
    /// A loop device whose file is in memory.
    LoopInMemory,
    /// Any other loop device.
    Loop,
    Other,
}

/// When a write reaches the disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum WriteMode {
    /// Before the call returns.
    Durable,
    /// With the next flush.
    Unflushed,
}

/// The place of a directory among the mounts.
pub(crate) struct DirectoryPlace {
    pub device: u64,
    pub inode: u64,
    /// None if the kernel does not report it.
    pub is_mount_root: Option<bool>,
}

/// The process at the other end of a socket.
pub(crate) struct Peer {
    /// 0 in another namespace.
    pub pid: u32,
    pub uid: u32,
}

/// The changes of a directory that a watcher reports.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Interest {
    /// The directory is moved or disappears.
    Itself,
    /// Names disappear, or the directory does.
    Removals,
    /// The same, and names appear, files are closed after writing, or their attributes are set.
    Names,
    /// Names are made or deleted.
    Entries,
    /// The same, and files that were written are closed.
    EntriesAndWrites,
}

/// A change of a watched directory. The number is that of its watch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum DirectoryChange<'a> {
    Added(i32, &'a str),
    Removed(i32, &'a str),
    /// A file was renamed to this name, and may have replaced another.
    #[cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "`posix` reports a removal and an addition"))]
    RenamedTo(i32, &'a str),
    /// A file that was open for writing was closed.
    #[cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "`posix` sees only names"))]
    Closed(i32, &'a str),
    /// A file's times, mode or owner were set.
    #[cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "`posix` sees only names"))]
    AttributesSet(i32, &'a str),
    /// The directory was removed, moved or unmounted.
    Gone(i32),
    /// Changes were lost.
    #[cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "`posix` loses none"))]
    Overflow,
}

/// A call that a ring makes. A durable write includes its flush. A read that may not wait fails instead of taking a thread.
#[derive(Clone, Copy)]
#[cfg_attr(not(all(target_os = "linux", feature = "io-uring")), allow(dead_code, reason = "there is no ring"))]
pub(crate) enum RingCall {
    Read { fd: RawFd, to: *mut u8, len: u32 },
    Write { fd: RawFd, offset: u64, from: *const u8, len: u32, is_durable: bool },
    Flush { fd: RawFd },
}
