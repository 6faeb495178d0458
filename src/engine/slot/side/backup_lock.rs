//! Shows whether a process ships the log. That process locks a file in each AZ, and records `backup_stopped` in advance. The
//! condition takes effect when the process ends and so loses the locks, or while it is suspended.

use super::dir::SideDir;
use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::format::file_name::BACKUP_LOCK;
use crate::engine::slot::placement::Azs;
use crate::os::process::{has_open, is_stopped};
#[cfg(feature = "backup")]
use {
    super::dir::DiskDir,
    super::record::MetadataSlots,
    super::stored_conditions::{self, name_of},
    crate::engine::disk::disk_threads::clean_up,
    crate::error::OpenError,
    crate::health::condition::ConditionKind::BackupStopped,
    crate::os,
    std::fs::{self, File},
    std::{io, os::unix::fs::MetadataExt, path::PathBuf, time::Duration},
};

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum BackupProcess {
    Suspended(u32),
    Running,
}

/// Another process that ships the log.
pub(super) fn process(azs: &Azs) -> Option<BackupProcess> {
    let holder = |dir: &dyn SideDir| {
        let locker = dir.read(BACKUP_LOCK, 0)?.and_then(|file| file.locker);
        // Check that the process has the file open, because the PID may belong to another namespace.
        Ok(locker.map(|(pid, metadata)| {
            let is_suspended = is_stopped(pid) && has_open(pid, BACKUP_LOCK, &metadata) != Some(false);
            if is_suspended { BackupProcess::Suspended(pid) } else { BackupProcess::Running }
        }))
    };
    with_short_timeout(|| azs.side_dirs().each(move |dir| holder(&**dir))).into_iter().flatten().flatten().max()
}

/// Whether another process ships the log.
pub(crate) fn is_backup_running(azs: &Azs) -> bool {
    process(azs).is_some()
}

/// The locks of the process that ships the log. `backup_stopped` takes effect when this value is dropped or the process dies,
/// unless another process has the locks too.
#[cfg(feature = "backup")]
pub(crate) struct BackupLocks {
    cause: String,
    files: Vec<BackupLock>,
}

#[cfg(feature = "backup")]
struct BackupLock {
    az: PathBuf,
    id: (u64, u64),
    file: File,
}

#[cfg(feature = "backup")]
impl BackupLock {
    fn take(az: &dyn SideDir, mode: u32) -> io::Result<BackupLock> {
        let file = DiskDir::open(az.path())?.open_or_create(BACKUP_LOCK, mode)?;
        os::lock::share(&file)?;
        Ok(BackupLock { az: az.path().into(), id: id_of(file.metadata()?), file })
    }
}

#[cfg(feature = "backup")]
fn id_of(file: fs::Metadata) -> (u64, u64) {
    (file.dev(), file.ino())
}

#[cfg(feature = "backup")]
fn close(files: impl Iterator<Item = BackupLock>) {
    clean_up(files.map(|lock| (lock.az, || drop(lock.file))), Duration::from_secs(1));
}

#[cfg(feature = "backup")]
impl Drop for BackupLocks {
    fn drop(&mut self) {
        close(self.files.drain(..));
    }
}

#[cfg(feature = "backup")]
impl BackupLocks {
    pub fn take(azs: &Azs, cause: String) -> Result<BackupLocks, OpenError> {
        let mode = azs.file_mode;
        let files = azs.side_dirs().change(move |dir| BackupLock::take(&**dir, mode))?;
        // The locks count even if this fails, and `renew` tries again.
        drop(stored_conditions::set(azs, BackupStopped, Some(cause.clone().into())));
        Ok(BackupLocks { cause, files: files.into_iter().flatten().collect() })
    }

    /// Renews the locks, and records the condition again if another process has ended it.
    pub fn renew(&mut self, azs: &Azs) -> Result<(), OpenError> {
        self.renew_files(azs)?;
        if MetadataSlots::of(azs).read_briefly().current.get(&name_of(BackupStopped)).is_some() {
            return Ok(());
        }
        stored_conditions::set(azs, BackupStopped, Some(self.cause.clone().into()))
    }

    /// Locks the file in each new or moved AZ: one that has a slot, but not this process's file. Closes the file in an AZ
    /// whose disk has failed.
    fn renew_files(&mut self, azs: &Azs) -> Result<(), OpenError> {
        let own = Vec::from_iter(self.files.iter().map(|lock| lock.id));
        let own_id = move |dir: &dyn SideDir| {
            fs::symlink_metadata(dir.path().join(BACKUP_LOCK)).map(id_of).ok().filter(|id| own.contains(id))
        };
        let is_own = own_id.clone();
        let seen = with_short_timeout(|| azs.side_dirs().each(move |dir| Ok((is_own(&**dir), dir.has_slots()))));
        let seen = Vec::from_iter(seen.into_iter().flatten());
        let is_in_place = |lock: &mut BackupLock| seen.iter().any(|(id, _)| *id == Some(lock.id));
        if seen.iter().filter(|(id, _)| id.is_some()).count() >= 2 {
            close(self.files.extract_if(.., |lock| !is_in_place(lock)));
        }
        if !seen.iter().any(|(id, has_slots)| id.is_none() && *has_slots) {
            return Ok(());
        }
        // Do not reopen a file that this process has locked, because closing either descriptor would unlock it.
        let mode = azs.file_mode;
        let found = azs.side_dirs().change(move |dir| match own_id(&**dir) {
            Some(id) => Ok((Some(id), None)),
            None => BackupLock::take(&**dir, mode).map(|lock| (None, Some(lock))),
        })?;
        let is_kept = |file| found.iter().flatten().any(|(kept, _)| *kept == Some(file));
        close(self.files.extract_if(.., |lock| !is_kept(lock.id)));
        self.files.extend(found.into_iter().flatten().filter_map(|(_, new)| new));
        Ok(())
    }

    /// Clears the condition after an orderly end, or records `failure` as its cause. Changes nothing while another
    /// process has the files locked.
    pub fn end(self, azs: &Azs, failure: Option<String>) -> Result<(), OpenError> {
        let is_alone = self.files.iter().all(|lock| os::lock::is_only_sharer(&lock.file).unwrap_or(true));
        if is_alone { stored_conditions::set(azs, BackupStopped, failure.map(Into::into)) } else { Ok(()) }
    }
}
