//! The locks that show which forks are in use, and the locations of a volume's forks on real disks.
//!
//! A process that uses a fork locks the fork's number in each of the parent's AZ directories. These locks end with the
//! process.

use crate::base::clock;
use crate::base::locks::Mutex;
use crate::base::lsn::{Slot, SlotSet};
use crate::config::placement::{AzPaths, FORKS, Placement};
use crate::engine::disk::disk_threads::{clean_up, no_answer};
use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::disk::work_end::FILES_CLOSED_MAX;
use crate::engine::slot::disk_usage::SlotUsage;
use crate::engine::slot::forks::directories::{self, ForkTree, REMOVED, forks_among};
use crate::engine::slot::forks::files::{ForkFiles, names_in, slots_in};
use crate::engine::slot::forks::removal;
use crate::engine::slot::lock_files;
use crate::engine::slot::placement::{Azs, az_paths, each_az, in_time, io_at};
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
/// With the locks of two AZs, the third is waited for this long. A call that hangs on its disk may be holding it.
const LAST_LOCK_TIMEOUT: Duration = Duration::from_secs(1);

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

/// Locks on a volume's AZ directories. Two of them are enough to exclude another process.
pub(crate) struct DirectoryLocks {
    azs: Vec<PathBuf>,
    directories: [Option<File>; 3],
    /// The number of the fork that is in use, and its locks.
    uses: (i64, Mutex<[Option<NumberLock>; 3]>),
    process: u32,
}

impl DirectoryLocks {
    fn none(parent: &[Option<&PathBuf>], number: i64) -> DirectoryLocks {
        let azs = parent.iter().map(|az| az.cloned().unwrap_or_default()).collect();
        DirectoryLocks {
            azs,
            directories: Default::default(),
            uses: (number, Mutex::default()),
            process: std::process::id(),
        }
    }

    /// Takes locks in the parent's AZs that show other processes that the fork `id` is in use.
    pub fn of_fork<'a>(parent: impl AsRef<[Option<&'a PathBuf>]>, id: Uuid) -> Result<DirectoryLocks, OpenError> {
        let parent = parent.as_ref();
        let lock = move |az: &Path| NumberLock::take(az, number_of(id)).map_err(io_at(az));
        let mut locks = DirectoryLocks::none(parent, number_of(id));
        let mut failure = None;
        *locks.uses.1.get_mut() = each_az(parent, lock).0.map(|answer| answer?.map_err(|e| failure = Some(e)).ok());
        // Accept a lock in just one AZ, because a rescue must work with a single AZ. With only one AZ available, no
        // writer can run.
        if locks.uses.1.get_mut().iter().all(Option::is_none) {
            let first = parent.iter().find_map(|az| az.cloned()).unwrap_or_default();
            return Err(failure.unwrap_or(OpenError::Missing(first)));
        }
        Ok(locks)
    }

    /// Gives up the fork's lock in an AZ whose disk has failed if the other two are held, or takes it again. Only a
    /// worker of that disk may call this.
    pub fn set_failed(&self, az: usize, has_failed: bool) {
        let (number, uses) = &self.uses;
        let new = if has_failed { None } else { NumberLock::take(&self.azs[az], *number).ok() };
        let mut uses = uses.lock();
        let may_go = new.is_some() || has_failed && uses.iter().all(Option::is_some);
        let old = if may_go { std::mem::replace(&mut uses[az], new) } else { None };
        drop(uses);
        old.iter().for_each(NumberLock::release);
    }

    /// Takes the exclusive lock for changing the volume's named forks. Waits until no other process changes or opens
    /// one.
    pub fn of_change(parent: &Azs) -> Result<DirectoryLocks, OpenError> {
        DirectoryLocks::lock_each(&parent.present(), File::try_lock, LOCK_TIMEOUT)
    }

    /// Takes the exclusive lock for changing the volume's named forks, and fails at once if another process holds a
    /// conflicting lock.
    pub fn of_change_at_once(parent: &Azs) -> Result<DirectoryLocks, OpenError> {
        DirectoryLocks::lock_each(&parent.present(), File::try_lock, Duration::ZERO)
    }

    /// Takes the shared lock for opening a fork. Waits until no process creates, resets or removes a fork of the
    /// volume.
    pub fn of_opening<'a>(parent: impl AsRef<[Option<&'a PathBuf>]>) -> Result<DirectoryLocks, OpenError> {
        DirectoryLocks::lock_each(parent.as_ref(), File::try_lock_shared, LOCK_TIMEOUT)
    }

    fn lock_each(
        parent: &[Option<&PathBuf>],
        try_lock: fn(&File) -> Result<(), TryLockError>,
        timeout: Duration,
    ) -> Result<DirectoryLocks, OpenError> {
        let mut locks = DirectoryLocks::none(parent, 0);
        let needed = parent.iter().flatten().count().min(AZS_NEEDED);
        let lock = move |az: &Path| {
            let directory = File::open(az).map_err(io_at(az))?;
            match try_lock(&directory) {
                Ok(()) => Ok(directory),
                Err(TryLockError::WouldBlock) => Err(io_at(az)(io::Error::new(io::ErrorKind::TimedOut, ForksBusy))),
                Err(TryLockError::Error(e)) => Err(io_at(az)(e)),
            }
        };
        let begun = clock::now();
        let mut deadline = begun + timeout;
        loop {
            let lacking = [0, 1, 2].map(|az| parent.get(az)?.filter(|_| locks.directories[az].is_none()));
            let mut failures = Vec::new();
            for (az, answer) in each_az(lacking, lock).0.into_iter().enumerate() {
                match answer.or_else(|| Some(Err(io_at(lacking[az]?)(no_answer())))) {
                    Some(Ok(directory)) => locks.directories[az] = Some(directory),
                    Some(Err(e)) => failures.push(e),
                    None => (),
                }
            }
            let has_enough = locks.directories.iter().flatten().count() >= needed;
            let Some(failure) = failures.into_iter().max_by_key(is_busy) else { return Ok(locks) };
            if !is_busy(&failure) || clock::now() >= deadline {
                return if has_enough { Ok(locks) } else { Err(failure) };
            }
            if has_enough {
                deadline = deadline.min(clock::now() + LAST_LOCK_TIMEOUT);
            } else {
                locks = DirectoryLocks::none(parent, 0);
            }
            // The pause varies, so that two processes with one lock each do not meet again.
            clock::sleep(Duration::from_millis(5 + u64::from(clock::since(begun).subsec_nanos() % 11)));
        }
    }
}

impl Drop for DirectoryLocks {
    /// Unlocks explicitly, because a child process that is being started may have copies of the descriptors.
    fn drop(&mut self) {
        if self.process != std::process::id() {
            return;
        }
        let mut closing = Vec::new();
        for (az, path) in self.azs.iter().enumerate() {
            let (directory, used) = (self.directories[az].take(), self.uses.1.get_mut()[az].take());
            used.iter().for_each(NumberLock::release);
            if directory.is_some() || used.is_some() {
                // The lock of a change lasts until its last call in that AZ has ended. An error is ignored, because
                // closing the directory also unlocks it.
                closing.push((path.clone(), move || drop((directory.map(|directory| directory.unlock()), used))));
            }
        }
        clean_up(closing, FILES_CLOSED_MAX);
    }
}

/// Waits until no process is changing the forks of the volume in these AZs, and fails after `timeout`. No fork can be
/// opened during a change.
pub(crate) fn wait_for_change(parent: &AzPaths, timeout: Duration) -> Result<(), OpenError> {
    match with_short_timeout(|| DirectoryLocks::lock_each(&parent.all(), File::try_lock_shared, timeout)) {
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
    let answers = with_short_timeout(|| each_az(parent.paths.all(), check)).0;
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
pub(crate) fn parent_of(fork: &AzPaths) -> Option<AzPaths> {
    let above = |az: &PathBuf| Some(az.parent().filter(|forks| forks.ends_with(FORKS))?.parent()?.to_path_buf());
    fork.iter().map(above).collect()
}

/// Durably creates a fork's directory in one AZ of its parent.
pub(crate) fn make_in(parent: &Path, own: &Path) -> Result<(), OpenError> {
    directories::make_in(&AzPaths::from_iter([parent.into()]), parent, own)
}

/// Creates the directory that a fork lacks in one AZ of its parent, because that disk was replaced or was away when the
/// fork was made. An earlier fork's directory is deleted there first.
pub(crate) fn make_missing(fork: &Placement, allow_volatile: bool, allow_remote: bool) {
    let Ok(own) = az_paths(fork) else { return };
    let Some(parent) = parent_of(&own) else { return };
    let is_marked =
        |own: &Path| own.with_file_name(format!("{REMOVED}{}", own.file_name().unwrap_or_default().display())).exists();
    // Failures are ignored here. The fork then reports the AZ's slots as missing.
    if each_az(own.all(), is_marked).0.contains(&Some(true)) {
        let _ = Azs::open(&parent.clone().into(), allow_volatile, allow_remote).and_then(|azs| removal::finish(&azs));
    }
    let (exists, _) = each_az(own.all(), Path::is_dir);
    let Some(az) = exists.iter().position(|exists| *exists == Some(false)) else { return };
    // Create the fork's directory only in an AZ that has a slot of the parent. Any other AZ could be a mount point
    // whose disk is not mounted.
    let files: &dyn ForkFiles = &parent;
    let has_slots = parent.slots_in(az).iter().any(|slot| files.is_dir(&parent.slot(slot)));
    if has_slots && exists.iter().filter(|exists| **exists == Some(true)).count() == own.len() - 1 {
        let _ = make_in(&parent[az], &own[az]);
    }
}

/// Refuses to place a new volume inside another volume's directory of forks, where it would be deleted as an unfinished
/// fork.
pub(crate) fn check_outside(at: &Placement) -> Result<(), OpenError> {
    let has_slots = |az: &Path| slots_in(az).iter().any(|slot| slot.symlink_metadata().is_ok());
    let is_inside = move |real: PathBuf| {
        real.ancestors().any(|forks| forks.ends_with(FORKS) && forks.parent().is_some_and(has_slots))
    };
    for path in at.paths() {
        // A missing directory is skipped here, and reported when the volume is created.
        if in_time(path, move |path| Ok(fs::canonicalize(path).is_ok_and(is_inside)))? {
            return Err(OpenError::Placement(format!(
                "{}: is inside a volume's forks directory; specify a directory outside that volume",
                path.display()
            )));
        }
    }
    Ok(())
}

/// The names in an AZ's directory of forks. This blocks for as long as the disk does.
fn entries(az: &Path) -> io::Result<BTreeSet<String>> {
    directories::or_no_entries(names_in(&az.join(FORKS)))
}

/// Checks that the forks are still reachable if the AZ directory `new` replaces `old`. For each fork, including forks
/// of forks, the same relative paths below `new` must lead to the fork's `slots`.
pub(crate) fn are_moved(old: &Path, new: &Path, slots: SlotSet) -> bool {
    // Ignore errors, so that a failed disk can be replaced. If the old disk cannot list a fork, that fork's copies on
    // it are already lost.
    forks_among(&[entries(old).unwrap_or_default()]).iter().all(|name| {
        let [old, new] = [old, new].map(|above| above.join(FORKS).join(name));
        let is_moved = |slot: Slot| {
            let [old, new] = [&old, &new].map(|own| fs::canonicalize(own.join(format!("slot-{slot}"))).ok());
            old.is_some() && old == new
        };
        slots.iter().all(is_moved) && are_moved(&old, &new, slots)
    })
}

/// The names of the forks that have a directory in a reachable AZ.
pub(crate) fn names(parent: &Azs) -> Result<BTreeSet<String>, OpenError> {
    ForkTree::of(parent).names()
}

/// Lists the named forks as `names` does, for a volume that is not open. One failing or hung disk is tolerated.
pub(crate) fn names_at(parent: &AzPaths) -> Result<BTreeSet<String>, OpenError> {
    let answers = with_short_timeout(|| each_az(parent.all(), entries)).0;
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
    let name = name.to_string();
    let in_az = move |az: &Path| {
        let own = az.join(FORKS).join(&name);
        let is_listed = own.exists() && entries(az).is_ok_and(|entries| entries.contains(&name));
        slots_in(&own)
            .iter()
            .filter(|_| is_listed)
            .flat_map(|slot| SlotUsage::measure(slot))
            .map(|slot| slot.all)
            .sum::<u64>()
    };
    each_az(parent.present(), in_az).0.into_iter().flatten().sum()
}
