//! Locks by `flock`, which belong to an open file. Those by `fcntl` belong to the process: two opens in one process would
//! not see each other, and closing any descriptor of the file would end them.
//!
//! Such a lock covers a whole file, and the only way to ask for one is to take the exclusive lock for a moment.

use crate::os::posix::lacks;
use std::fs::{self, File, TryLockError};
use std::io;
use std::ops::Range;
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Attempts to take an exclusive lock, a millisecond apart. Another process that only asks has it for less time.
const TRIES: usize = 5;

/// A file has no second lock beside that by `flock`. Nobody relies on the missing one, because [`is_free`] never answers.
pub fn lock(_: &File) -> bool {
    true
}

pub fn unlock(_: impl AsFd) {}

pub fn is_free(_: &File) -> io::Result<bool> {
    Err(lacks("locks that last until a process's last write has completed", "assume that writes are in flight"))
}

pub fn share(file: &File) -> io::Result<()> {
    loop {
        match file.lock_shared() {
            Err(e) if e.kind() == io::ErrorKind::Interrupted => (),
            locked => return locked,
        }
    }
}

/// The number of the process is always 0.
pub fn sharer(file: &File) -> io::Result<Option<u32>> {
    if lock_alone(file)? { file.unlock().map(|()| None) } else { Ok(Some(0)) }
}

#[cfg_attr(not(feature = "backup"), allow(dead_code, reason = "only a backup shares a lock"))]
pub fn is_only_sharer(file: &File) -> io::Result<bool> {
    let is_alone = lock_alone(file)?;
    // A failed attempt may end the shared lock, too.
    share(file)?;
    Ok(is_alone)
}

/// No such lock is taken. The jobs that need it write zeros and fragments, and neither is done here.
pub fn share_number(_directory: impl AsFd, _number: u64) {}

pub fn is_number_shared_below(_directory: impl AsFd, _limit: u64) -> bool {
    false
}

/// No such lock is taken, because `flock` has no ranges. Readers therefore keep no log from being punched.
pub fn share_range(_directory: impl AsFd, _range: Range<i64>) {}

pub fn shared_range_in(_directory: impl AsFd, _range: Range<i64>) -> Option<Range<i64>> {
    None
}

/// Takes the exclusive lock. False if another open file keeps a lock.
fn lock_alone(file: &File) -> io::Result<bool> {
    for _ in 0..TRIES {
        match file.try_lock() {
            Ok(()) => return Ok(true),
            Err(TryLockError::WouldBlock) => std::thread::sleep(Duration::from_millis(1)),
            Err(TryLockError::Error(e)) => return Err(e),
        }
    }
    Ok(false)
}

/// Each number has a file in the directory while it is locked. Only the holder of its exclusive lock removes it.
pub struct NumberLock {
    file: File,
    path: PathBuf,
}

impl NumberLock {
    pub fn take(directory: &Path, number: i64) -> io::Result<NumberLock> {
        let path = path_of(directory, number);
        loop {
            let file = open(&path, libc::O_CREAT).map_err(explain)?;
            share(&file)?;
            // It may have been removed between the two calls.
            if is_in_place(&file, &path)? {
                return Ok(NumberLock { file, path });
            }
        }
    }

    pub fn release(&self) {
        // After an error the file stays until somebody asks for its number.
        let _ = self.file.unlock().and_then(|()| remove_if_free(&self.path));
    }

    pub fn are_free(directory: &Path, numbers: impl Iterator<Item = i64>) -> io::Result<Vec<bool>> {
        // A missing directory must not look like one without locks.
        fs::metadata(directory)?;
        numbers.map(|number| remove_if_free(&path_of(directory, number))).collect()
    }
}

fn path_of(directory: &Path, number: i64) -> PathBuf {
    directory.join(format!("lock-use-{number:x}"))
}

fn open(path: &Path, flags: i32) -> io::Result<File> {
    File::options().read(true).mode(0o644).custom_flags(flags | libc::O_NOFOLLOW).open(path)
}

fn explain(e: io::Error) -> io::Error {
    match e.kind() {
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
            lacks("locks that need no file", "allow writing in the directory, so that a fork can be marked as in use")
        }
        _ => e,
    }
}

fn is_in_place(file: &File, path: &Path) -> io::Result<bool> {
    let own = file.metadata()?;
    match fs::symlink_metadata(path) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(false),
        named => named.map(|named| (named.dev(), named.ino()) == (own.dev(), own.ino())),
    }
}

/// Returns whether nobody has a lock on the file.
fn remove_if_free(path: &Path) -> io::Result<bool> {
    loop {
        let file = match open(path, 0) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(true),
            opened => opened?,
        };
        if !lock_alone(&file)? {
            return Ok(false);
        }
        let is_current = is_in_place(&file, path);
        if matches!(is_current, Ok(true)) {
            // A process that may only read leaves the file, which does no harm.
            let _ = fs::remove_file(path);
        }
        // Closing is not enough, because a child that is being started may have a copy of the descriptor.
        file.unlock()?;
        if is_current? {
            return Ok(true);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_locked_until_its_last_holder_in_this_process_has_gone() {
        let temp = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let free = || NumberLock::are_free(temp.path(), [1, 2].into_iter()).unwrap();
        let [first, second, killed] = [1, 1, 2].map(|number| NumberLock::take(temp.path(), number).unwrap());
        first.release();
        assert_eq!(free(), [false, false]);
        second.release();
        drop(killed);
        crate::waits::until(|| free() == [true, true]);
        assert_eq!(fs::read_dir(temp.path()).unwrap().count(), 0);
        assert!(NumberLock::are_free(&temp.path().join("missing"), [1].into_iter()).is_err());
    }

    #[test]
    fn sharers_in_one_process_see_each_other() {
        let temp = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let [first, second, asks] = [(); 3].map(|()| open(&temp.path().join("file"), libc::O_CREAT).unwrap());
        assert_eq!(sharer(&asks).unwrap(), None);
        share(&first).unwrap();
        assert!(is_only_sharer(&first).unwrap());
        share(&second).unwrap();
        assert!(!is_only_sharer(&first).unwrap());
        drop(second);
        assert_eq!(sharer(&asks).unwrap(), Some(0));
    }

    #[test]
    fn a_fork_in_a_directory_that_cannot_be_written_is_refused_with_the_remedy() {
        let e = explain(io::ErrorKind::ReadOnlyFilesystem.into());
        assert!(e.kind() == io::ErrorKind::Unsupported && e.to_string().contains("allow writing"), "{e}");
    }
}
