//! Locks that last as long as anything refers to an open file: record locks of open file descriptions (`F_OFD_SETLK`).
//!
//! The kernel releases such a lock when the last reference to the open file is gone. An io_uring in which the file is
//! registered is one until its last request has ended, also if its process was killed before that. Such a lock and one by
//! `flock` on the same file do not see each other.
//!
//! Where the kernel lacks these locks, as older versions of gVisor do, shared locks are taken as on other systems.

use crate::os::linux::is_lacking;
use crate::os::posix;
use crate::os::record_lock::{RangeLock, call};
use libc::{F_OFD_GETLK, F_OFD_SETLK};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsFd;
use std::path::Path;

fn or_else<T>(tried: io::Result<T>, fall_back: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    if tried.as_ref().err().and_then(Errno::from_io_error).is_some_and(is_lacking) { fall_back() } else { tried }
}

/// Locks the file. False if another open file of it has the lock, or if the file system has no such locks.
pub fn lock(file: &File) -> bool {
    call(file, F_OFD_SETLK, RangeLock::Sole, 0, 0).is_ok()
}

/// Unlocks the file for all that refer to this open file.
pub fn unlock(file: impl AsFd) {
    // An open file without the lock has nothing to lose.
    let _ = call(file, F_OFD_SETLK, RangeLock::Free, 0, 0);
}

/// Whether no other open file of it has the lock.
pub fn is_free(file: &File) -> io::Result<bool> {
    Ok(call(file, F_OFD_GETLK, RangeLock::Sole, 0, 0)?.is_none())
}

/// Takes a lock that other open files may have as well. It begins at the number of this process, and so reports it.
#[cfg_attr(not(feature = "backup"), allow(dead_code, reason = "only a backup shares a lock"))]
pub fn share(file: &File) -> io::Result<()> {
    let locked = call(file, F_OFD_SETLK, RangeLock::Shared, std::process::id().into(), 0);
    or_else(locked.map(drop), || posix::lock::share(file))
}

/// One process that shares the lock, by its number in its own namespace, or 0. This open file must not share it.
pub fn sharer(file: &File) -> io::Result<Option<u32>> {
    let found = call(file, F_OFD_GETLK, RangeLock::Sole, 0, 0);
    or_else(found.map(|found| found.map(|range| range.start as u32)), || posix::lock::sharer(file))
}

/// Whether no other open file shares the lock with this one.
#[cfg_attr(not(feature = "backup"), allow(dead_code, reason = "only a backup shares a lock"))]
pub fn is_only_sharer(file: &File) -> io::Result<bool> {
    or_else(is_free(file), || posix::lock::is_only_sharer(file))
}

/// Takes a shared lock on a number in an open directory, until [`unlock`]. A file system without such locks gets none.
pub fn share_number(directory: impl AsFd, number: u64) {
    // Shared locks do not conflict, so only a lack of support can fail the call.
    let _ = call(directory, F_OFD_SETLK, RangeLock::Shared, number as i64, 1);
}

/// Whether another open file of the directory has a lock on a number below `limit`.
pub fn is_number_shared_below(directory: impl AsFd, limit: u64) -> bool {
    limit > 0 && matches!(call(directory, F_OFD_GETLK, RangeLock::Sole, 0, limit as i64), Ok(Some(_)))
}

/// Takes a shared lock on a range of bytes in an open directory. A file system without such locks gets none.
pub fn share_range(directory: impl AsFd, range: Range<i64>) {
    let _ = call(directory, F_OFD_SETLK, RangeLock::Shared, range.start, range.end - range.start);
}

/// One lock of another open file of the directory that overlaps `range`.
pub fn shared_range_in(directory: impl AsFd, range: Range<i64>) -> Option<Range<i64>> {
    call(directory, F_OFD_GETLK, RangeLock::Sole, range.start, range.end - range.start).ok()?
}

/// A shared lock on a number in a directory. It ends with its process. Here it is a lock on that byte of the directory.
pub struct NumberLock(HeldNumber);

enum HeldNumber {
    Byte(File),
    File(posix::lock::NumberLock),
}

impl NumberLock {
    pub fn take(directory: &Path, number: i64) -> io::Result<NumberLock> {
        let opened = File::open(directory)?;
        let byte = call(&opened, F_OFD_SETLK, RangeLock::Shared, number, 1).map(|_| HeldNumber::Byte(opened));
        or_else(byte, || posix::lock::NumberLock::take(directory, number).map(HeldNumber::File)).map(NumberLock)
    }

    /// Ends the lock for forked children, too. Dropping it does not.
    pub fn release(&self) {
        match &self.0 {
            HeldNumber::Byte(directory) => unlock(directory),
            HeldNumber::File(lock) => lock.release(),
        }
    }

    /// For each number, whether nobody has a lock on it.
    pub fn are_free(directory: &Path, numbers: impl Iterator<Item = i64>) -> io::Result<Vec<bool>> {
        let opened = File::open(directory)?;
        let is_free = |number| {
            let found = call(&opened, F_OFD_GETLK, RangeLock::Sole, number, 1);
            or_else(found.map(|found| found.is_none()), || {
                Ok(posix::lock::NumberLock::are_free(directory, [number].into_iter())? == [true])
            })
        };
        numbers.map(is_free).collect()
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
        let ring = crate::os::linux::uring::Uring::new(2).expect("this test needs io_uring");
        assert!(lock(&file));
        ring.register_files(&[std::os::fd::AsRawFd::as_raw_fd(&file)]).unwrap();
        drop(file);
        assert!(!is_free(&asks).unwrap());
        drop(ring);
        // The kernel ends a ring in the background.
        crate::waits::until(|| is_free(&asks).unwrap());
    }
}
