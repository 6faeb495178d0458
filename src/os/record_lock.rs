//! Locks on ranges of a file by `fcntl`. Those of a process work in the same way on all systems.

#[cfg(feature = "sqlite")]
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd};

/// The kinds of a lock on a range of a file.
#[derive(Clone, Copy)]
pub(crate) enum RangeLock {
    Free,
    Shared,
    Sole,
}

/// Sets a lock of this process, which no child inherits. It ends when the process closes any descriptor of the file. False
/// if another process is in the way. A file system without such locks refuses nobody.
#[cfg(feature = "sqlite")]
pub(crate) fn set_for_process(file: &File, kind: RangeLock, range: Range<i64>) -> bool {
    let set = call(file, libc::F_SETLK, kind, range.start, range.end - range.start);
    !set.is_err_and(|e| matches!(e.raw_os_error(), Some(libc::EAGAIN | libc::EACCES)))
}

/// One lock that another process has within the range.
#[cfg(feature = "sqlite")]
pub(crate) fn lock_in(file: &File, range: Range<i64>) -> Option<Range<i64>> {
    call(file, libc::F_GETLK, RangeLock::Sole, range.start, range.end - range.start).ok()?
}

/// Sets a lock, or asks for one that is in its way, which is returned. A length of 0 stands for all from `start` on.
pub(super) fn call(
    file: impl AsFd,
    command: i32,
    kind: RangeLock,
    start: i64,
    len: i64,
) -> io::Result<Option<Range<i64>>> {
    // SAFETY: a `flock` has only integers. Its process id must be 0.
    let mut lock: libc::flock = unsafe { std::mem::zeroed() };
    lock.l_type = match kind {
        RangeLock::Free => libc::F_UNLCK,
        RangeLock::Shared => libc::F_RDLCK,
        RangeLock::Sole => libc::F_WRLCK,
    } as libc::c_short;
    lock.l_whence = libc::SEEK_SET as libc::c_short;
    lock.l_start = start;
    lock.l_len = len;
    // SAFETY: for the commands of locks the kernel reads and writes one `flock`, which lives until the call returns.
    if unsafe { libc::fcntl(file.as_fd().as_raw_fd(), command, &mut lock) } == -1 {
        return Err(io::Error::last_os_error());
    }
    let is_locked = lock.l_type != libc::F_UNLCK as libc::c_short;
    Ok(is_locked.then(|| lock.l_start..lock.l_start.saturating_add(lock.l_len)))
}
