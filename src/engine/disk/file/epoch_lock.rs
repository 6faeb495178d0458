//! A lock on a slot's directory. It tells a new writer that an earlier writer still has an I/O job running there.
//!
//! Some jobs check that no new writer exists, and then zero, punch or remove something that a new writer may use. The
//! process can be paused between those two steps. So the job takes this lock before its check, and a new writer looks
//! for the lock after its claim. Either the job sees the claim, or the new writer sees the lock (I86). Unlike a lock
//! file, this lock needs no space, and cannot be deleted.

use crate::engine::disk::SlotDir;
use crate::os;
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;

/// The lock that a slot's worker holds during one job. A slot's jobs run one at a time, so they can share the
/// descriptor.
pub(crate) struct EpochLock(Option<Arc<OwnedFd>>);

impl EpochLock {
    /// Locks the slot for a job of the writer of `epoch`. A slot in memory needs no lock.
    pub fn take(dir: &dyn SlotDir, epoch: u64) -> io::Result<EpochLock> {
        let Some(files) = dir.on_files() else { return Ok(EpochLock(None)) };
        let directory = files.directory()?;
        os::lock::share_number(&*directory, epoch);
        Ok(EpochLock(Some(directory)))
    }

    /// Whether a writer before `epoch` has a job running in the slot's directory.
    pub fn is_held_below(slot: &Path, epoch: u64) -> bool {
        File::open(slot).is_ok_and(|directory| os::lock::is_number_shared_below(&directory, epoch))
    }
}

impl Drop for EpochLock {
    fn drop(&mut self) {
        if let Some(directory) = &self.0 {
            os::lock::unlock(&**directory);
        }
    }
}
