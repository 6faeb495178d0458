//! The locks that show which forks are in use, and the locations of a volume's forks on real disks.
//!
//! A process that uses a fork locks the fork's number in each of the parent's AZ directories. These locks end with the
//! process.

use crate::base::clock;
use crate::base::lsn::Slot;
use crate::config::placement::{FORKS, Placement};
use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::slot::forks::directories::{self, ForkTree, forks_among};
use crate::engine::slot::forks::files::DiskFiles;
use crate::engine::slot::lock_files;
use crate::engine::slot::placement::{Azs, az_paths, device_bytes, each_az, io_at, slot_path};
use crate::error::OpenError;
use crate::os::lock::NumberLock;
use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use uuid::Uuid;

/// The number of AZs that must answer when checking whether a fork is in use. A process that uses a fork takes its lock
/// in at least as many AZs, so the two sets overlap.
const AZS_NEEDED: usize = 2;
/// How long an open, creation, reset or removal of a fork waits for another process's conflicting lock.
const LOCK_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
#[error(
    "another process is creating, resetting or removing a fork; try again, and if that process is stopped or hung, resume or \
     end it (`lslocks` shows it)"
)]
struct ForksBusy;

/// The byte offset that a process locks in the parent's AZ directories to show that it uses a fork. It is made from
/// random bits of the fork's identity.
fn number_of(id: Uuid) -> i64 {
    (id.as_u64_pair().1 & ((1 << 62) - 1)) as i64
}

/// Locks on a volume's AZ directories.
pub(crate) struct DirectoryLocks {
    directories: Vec<File>,
    uses: Vec<NumberLock>,
    process: u32,
}

impl DirectoryLocks {
    fn none() -> DirectoryLocks {
        DirectoryLocks { directories: Vec::new(), uses: Vec::new(), process: std::process::id() }
    }

    /// Takes locks in the parent's AZs that show other processes that the fork `id` is in use.
    pub fn of_fork(parent: [Option<&PathBuf>; 3], id: Uuid) -> Result<DirectoryLocks, OpenError> {
        let lock = move |az: &Path| NumberLock::take(az, number_of(id)).map_err(io_at(az));
        let mut locks = DirectoryLocks::none();
        let mut failure = None;
        for answer in each_az(parent, lock).0.into_iter().flatten() {
            match answer {
                Ok(lock) => locks.uses.push(lock),
                Err(e) => failure = Some(e),
            }
        }
        // Accept a lock in just one AZ, because a rescue must work with a single AZ. With only one AZ available, no
        // writer can run.
        if locks.uses.is_empty() {
            let first = parent.into_iter().flatten().next().cloned().unwrap_or_default();
            return Err(failure.unwrap_or(OpenError::Missing(first)));
        }
        Ok(locks)
    }

    /// Takes the exclusive lock for changing the volume's named forks. Waits until no other process changes or opens
    /// one.
    pub fn of_change(parent: &Azs) -> Result<DirectoryLocks, OpenError> {
        DirectoryLocks::lock_each(parent.present(), File::try_lock, LOCK_TIMEOUT)
    }

    /// Takes the exclusive lock for changing the volume's named forks, and fails at once if another process holds a
    /// conflicting lock.
    pub fn of_change_at_once(parent: &Azs) -> Result<DirectoryLocks, OpenError> {
        DirectoryLocks::lock_each(parent.present(), File::try_lock, Duration::ZERO)
    }

    /// Takes the shared lock for opening a fork. Waits until no process creates, resets or removes a fork of the
    /// volume.
    pub fn of_opening(parent: [Option<&PathBuf>; 3]) -> Result<DirectoryLocks, OpenError> {
        DirectoryLocks::lock_each(parent, File::try_lock_shared, LOCK_TIMEOUT)
    }

    fn lock_each(
        parent: [Option<&PathBuf>; 3],
        try_lock: fn(&File) -> Result<(), TryLockError>,
        timeout: Duration,
    ) -> Result<DirectoryLocks, OpenError> {
        let mut locks = DirectoryLocks::none();
        let begun = clock::now();
        for az in parent.into_iter().flatten() {
            let directory = File::open(az).map_err(io_at(az))?;
            while let Err(e) = try_lock(&directory) {
                match e {
                    TryLockError::WouldBlock if clock::since(begun) < timeout => {
                        clock::sleep(Duration::from_millis(10))
                    }
                    TryLockError::WouldBlock => {
                        return Err(io_at(az)(io::Error::new(io::ErrorKind::TimedOut, ForksBusy)));
                    }
                    TryLockError::Error(e) => return Err(io_at(az)(e)),
                }
            }
            locks.directories.push(directory);
        }
        Ok(locks)
    }
}

impl Drop for DirectoryLocks {
    /// Unlocks explicitly, because a child process that is being started may have copies of the descriptors.
    fn drop(&mut self) {
        if self.process != std::process::id() {
            return;
        }
        for lock in self.uses.drain(..) {
            lock.release();
        }
        for directory in &self.directories {
            // An error is ignored, because closing the directory also unlocks it.
            let _ = directory.unlock();
        }
    }
}

/// Waits until no process is changing the forks of the volume in these AZs, and fails after `timeout`. No fork can be
/// opened during a change.
pub(crate) fn wait_for_change(parent: &[PathBuf; 3], timeout: Duration) -> Result<(), OpenError> {
    let (readable, _) = with_short_timeout(|| each_az(parent.each_ref().map(Some), |az| fs::read_dir(az).is_ok()));
    let azs = [0, 1, 2].map(|az| (readable[az] == Some(true)).then(|| &parent[az]));
    match DirectoryLocks::lock_each(azs, File::try_lock_shared, timeout) {
        Err(e) if is_busy(&e) => Err(e),
        // A failing disk is ignored here, and reported by the open that follows.
        _ => Ok(()),
    }
}

/// Whether the error is a timeout while waiting for another process to change a fork.
pub(crate) fn is_busy(error: &OpenError) -> bool {
    matches!(error, OpenError::Io { source, .. } if source.get_ref().is_some_and(|cause| cause.is::<ForksBusy>()))
}

/// The forks among `ids` that no process uses. The result is empty if too few AZs answer.
pub(crate) fn unused(parent: &Azs, ids: Vec<Uuid>) -> Vec<Uuid> {
    if ids.is_empty() {
        return ids;
    }
    let asked = ids.clone();
    let check = move |az: &Path| NumberLock::are_free(az, asked.iter().copied().map(number_of));
    let answers = with_short_timeout(|| each_az(parent.paths.each_ref().map(Some), check)).0;
    let answers: Vec<Vec<bool>> = answers.into_iter().flatten().flatten().collect();
    let is_free = |i: usize| answers.len() >= AZS_NEEDED && answers.iter().all(|free| free[i]);
    ids.into_iter().enumerate().filter(|(i, _)| is_free(*i)).map(|(_, id)| id).collect()
}

/// Whether a process has the fork open for writing. This checks the fork's own lock files, because the writer recreates
/// them when a disk is replaced. The writer does not recreate its locks on the parent's AZs.
pub(crate) fn has_writer(parent: &Azs, name: &str) -> bool {
    lock_files::holder(&Azs { paths: ForkTree::of(parent).paths(name), ..parent.clone() }).0.is_some()
}

/// The parent's AZs, derived from the paths of a fork's AZs. `None` if those are not inside a directory of forks.
pub(crate) fn parent_of(fork: &[PathBuf; 3]) -> Option<[PathBuf; 3]> {
    let above = |az: &PathBuf| Some(az.parent().filter(|forks| forks.ends_with(FORKS))?.parent()?.to_path_buf());
    Some([above(&fork[0])?, above(&fork[1])?, above(&fork[2])?])
}

/// Durably creates a fork's directory in one AZ of its parent.
pub(crate) fn make_in(parent: &Path, own: &Path) -> Result<(), OpenError> {
    directories::make_in(&DiskFiles, parent, own)
}

/// Creates the directory that a fork lacks in one AZ of its parent, because that disk was replaced.
pub(crate) fn make_missing(fork: &Placement) {
    let Ok(own) = az_paths(fork) else { return };
    let Some(parent) = parent_of(&own) else { return };
    let (exists, _) = each_az(own.each_ref().map(Some), Path::is_dir);
    let Some(az) = exists.iter().position(|exists| *exists == Some(false)) else { return };
    // Create the fork's directory only in an AZ that has a slot of the parent. Any other AZ could be a mount point
    // whose disk is not mounted.
    let has_slots = Slot::ALL.iter().any(|slot| slot.az() == az && slot_path(&parent, *slot).is_dir());
    if has_slots && exists.iter().filter(|exists| **exists == Some(true)).count() == AZS_NEEDED {
        // Ignore a failure to create the fork's directory in this AZ. The fork then reports the AZ's two slots as
        // missing.
        let _ = make_in(&parent[az], &own[az]);
    }
}

/// Refuses to place a new volume inside another volume's directory of forks, where it would be deleted as an unfinished
/// fork.
pub(crate) fn check_outside(at: &Placement) -> Result<(), OpenError> {
    let has_slots = |az: &Path| directories::has_slots(&DiskFiles, az);
    for path in at.paths() {
        // A missing directory is skipped here, and reported when the volume is created.
        let Ok(real) = fs::canonicalize(path) else { continue };
        if real.ancestors().any(|forks| forks.ends_with(FORKS) && forks.parent().is_some_and(has_slots)) {
            return Err(OpenError::Placement(format!(
                "{}: is inside a volume's forks directory; specify a directory outside that volume",
                path.display()
            )));
        }
    }
    Ok(())
}

fn entries(az: &Path) -> io::Result<BTreeSet<String>> {
    directories::entries(&DiskFiles, az)
}

/// Checks that the forks are still reachable if the AZ directory `new` replaces `old`. For each fork, including forks
/// of forks, the same relative paths below `new` must lead to the fork's two slots.
pub(crate) fn are_moved(old: &Path, new: &Path, az: usize) -> bool {
    // Ignore errors, so that a failed disk can be replaced. If the old disk cannot list a fork, that fork's copies on
    // it are already lost.
    forks_among(&[entries(old).unwrap_or_default()]).iter().all(|name| {
        let [old, new] = [old, new].map(|above| above.join(FORKS).join(name));
        let is_moved = |slot: Slot| {
            let [old, new] = [&old, &new].map(|own| fs::canonicalize(own.join(format!("slot-{slot}"))).ok());
            old.is_some() && old == new
        };
        Slot::ALL.into_iter().filter(|slot| slot.az() == az).all(is_moved) && are_moved(&old, &new, az)
    })
}

/// The names of the forks that have a directory in a reachable AZ.
pub(crate) fn names(parent: &Azs) -> Result<BTreeSet<String>, OpenError> {
    ForkTree::of(parent).names()
}

/// Lists the named forks as `names` does, for a volume that is not open. One failing or hung disk is tolerated.
pub(crate) fn names_at(parent: &[PathBuf; 3]) -> Result<BTreeSet<String>, OpenError> {
    let answers = with_short_timeout(|| each_az(parent.each_ref().map(Some), entries)).0;
    let mut listings = Vec::new();
    let mut has_failed = false;
    for (az, answer) in parent.iter().zip(answers) {
        match answer.unwrap_or_else(|| Err(io::ErrorKind::TimedOut.into())) {
            Ok(listed) => listings.push(listed),
            Err(e) if has_failed => {
                let why = format!("the forks cannot be listed: {e}; check its disk and its permissions");
                return Err(OpenError::Io { path: az.join(FORKS), source: io::Error::new(e.kind(), why) });
            }
            Err(_) => has_failed = true,
        }
    }
    Ok(forks_among(&listings))
}

/// The disk space that all copies of a fork use, in bytes.
pub(crate) fn bytes_of(parent: &Azs, name: &str) -> u64 {
    let existing = ForkTree::of(parent).existing(name).unwrap_or_default();
    existing.iter().flat_map(|own| directories::slots_in(own)).map(|slot| device_bytes(&slot)).sum()
}
