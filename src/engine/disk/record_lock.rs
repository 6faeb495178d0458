//! Locks that last as long as anything refers to an open file: record locks of open file descriptions (`F_OFD_SETLK`).
//!
//! The kernel releases such a lock when the last reference to the open file is gone. An io_uring in which the file is
//! registered is one until its last request has ended, also if its process was killed before that. Such a lock and one by
//! `flock` on the same file do not see each other.
#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

/// Locks the file. False if another open file of it has the lock, or if the file system has no such locks.
pub(crate) fn lock(file: &File) -> bool {
    call(file, libc::F_OFD_SETLK, libc::F_WRLCK).is_ok()
}

/// Takes a lock that other open files may have as well. It begins at the number of this process, and so tells it.
pub(crate) fn share(file: &File) -> io::Result<()> {
    call_from(file, libc::F_OFD_SETLK, libc::F_RDLCK, std::process::id() as libc::off_t).map(drop)
}

/// One process that shares the lock, by its number in its own namespace.
pub(crate) fn sharer(file: &File) -> io::Result<Option<u32>> {
    let found = call_from(file, libc::F_OFD_GETLK, libc::F_WRLCK, 0)?;
    Ok((libc::c_int::from(found.l_type) != libc::F_UNLCK).then_some(found.l_start as u32))
}

/// Unlocks the file for all that refer to this open file.
pub(crate) fn unlock(file: &File) {
    // An open file without the lock has nothing to lose.
    let _ = call(file, libc::F_OFD_SETLK, libc::F_UNLCK);
}

/// Whether no other open file of it has the lock.
pub(crate) fn is_free(file: &File) -> io::Result<bool> {
    call(file, libc::F_OFD_GETLK, libc::F_WRLCK).map(|kind| kind == libc::F_UNLCK)
}

/// Takes a lock on one byte that other open files may have as well. The file may be a directory.
pub(crate) fn share_byte(file: &File, byte: i64) -> io::Result<()> {
    call_on(file, libc::F_OFD_SETLK, libc::F_RDLCK, byte, 1).map(drop)
}

/// Whether no other open file of it has a lock on the byte.
pub(crate) fn is_byte_free(file: &File, byte: i64) -> io::Result<bool> {
    call_on(file, libc::F_OFD_GETLK, libc::F_WRLCK, byte, 1)
        .map(|found| libc::c_int::from(found.l_type) == libc::F_UNLCK)
}

/// The kinds of a lock on a range of a file.
#[cfg(feature = "sqlite")]
#[derive(Clone, Copy)]
pub(crate) enum RangeLock {
    Free,
    Shared,
    Sole,
}

/// Sets a lock of this process, which no child inherits. It ends when the process closes any descriptor of the file. False
/// if another process is in the way. A file system without such locks refuses nobody.
#[cfg(feature = "sqlite")]
pub(crate) fn set_for_process(file: &File, kind: RangeLock, range: std::ops::Range<i64>) -> bool {
    let kind = match kind {
        RangeLock::Free => libc::F_UNLCK,
        RangeLock::Shared => libc::F_RDLCK,
        RangeLock::Sole => libc::F_WRLCK,
    };
    let set = call_on(file, libc::F_SETLK, kind, range.start, range.end - range.start);
    !set.is_err_and(|e| matches!(e.raw_os_error(), Some(libc::EAGAIN | libc::EACCES)))
}

/// One lock that another process has within the range.
#[cfg(feature = "sqlite")]
pub(crate) fn lock_in(file: &File, range: std::ops::Range<i64>) -> Option<std::ops::Range<i64>> {
    let found = call_on(file, libc::F_GETLK, libc::F_WRLCK, range.start, range.end - range.start).ok()?;
    (libc::c_int::from(found.l_type) != libc::F_UNLCK).then(|| found.l_start..found.l_start.saturating_add(found.l_len))
}

/// Returns the kind of lock that the kernel has entered.
fn call(file: &File, command: libc::c_int, kind: libc::c_int) -> io::Result<libc::c_int> {
    call_from(file, command, kind, 0).map(|range| libc::c_int::from(range.l_type))
}

fn call_from(file: &File, command: libc::c_int, kind: libc::c_int, start: libc::off_t) -> io::Result<libc::flock> {
    // A length of 0 stands for all from `start` on.
    call_on(file, command, kind, start, 0)
}

fn call_on(
    file: &File,
    command: libc::c_int,
    kind: libc::c_int,
    start: libc::off_t,
    len: libc::off_t,
) -> io::Result<libc::flock> {
    // The process id must be 0.
    let mut range = libc::flock {
        l_type: kind as libc::c_short,
        l_whence: libc::SEEK_SET as libc::c_short,
        l_start: start,
        l_len: len,
        l_pid: 0,
    };
    // SAFETY: for these commands the kernel reads and writes one `flock`, which lives until the call returns.
    match unsafe { libc::fcntl(file.as_raw_fd(), command, &mut range) } {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(range),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(path: &std::path::Path) -> File {
        File::options().read(true).write(true).create(true).truncate(false).open(path).unwrap()
    }

    #[test]
    fn a_lock_lasts_as_long_as_its_open_file() {
        let temp = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let path = temp.path().join("file");
        let (first, second) = (open(&path), open(&path));
        // A lock by `flock` is another one.
        second.try_lock().unwrap();
        assert!(is_free(&second).unwrap() && lock(&first) && !lock(&second));
        let copy = first.try_clone().unwrap();
        drop(first);
        assert!(!is_free(&second).unwrap());
        unlock(&copy);
        assert!(lock(&second) && !is_free(&copy).unwrap());
        drop(second);
        assert!(is_free(&copy).unwrap());
    }

    #[cfg(feature = "io-uring")]
    #[test]
    #[ignore = "needs io_uring: containers often forbid it"]
    fn an_io_uring_keeps_the_lock_of_a_registered_file() {
        let temp = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let path = temp.path().join("file");
        let (file, asks) = (open(&path), open(&path));
        let ring = crate::engine::disk::own_ring::OwnRing::new(2).expect("this test needs io_uring");
        assert!(lock(&file));
        ring.submitter().register_files(&[file.as_raw_fd()]).unwrap();
        drop(file);
        assert!(!is_free(&asks).unwrap());
        drop(ring);
        // The kernel ends a ring in the background.
        crate::waits::until(|| is_free(&asks).unwrap());
    }
}
