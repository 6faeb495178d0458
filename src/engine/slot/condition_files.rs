//! Conditions that outlive the process that found them: a file `condition-<name>` in each AZ, with the cause as its text.
//!
//! A process that should keep running writes its condition ahead, and locks the files. It counts once the locks are
//! gone, or while the process is stopped.

use crate::engine::disk::file::sync_dir;
use crate::engine::disk::owner;
use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::format::file_name::CONDITION;
use crate::engine::slot::backup_files::in_two_azs;
use crate::engine::slot::placement::{Azs, each_az};
use crate::error::OpenError;
use crate::health::condition::{Condition, ConditionKind, TEXT_CHARS_MAX};
use crate::os;
use crate::os::process::{has_open, is_stopped};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// The conditions of a backup that are kept in files. They end with it.
pub(crate) const KEPT: [ConditionKind; 3] =
    [ConditionKind::BackupStopped, ConditionKind::DrillFailed, ConditionKind::VerifyFailed];

/// The conditions of the log that are kept in files. Only the writer records and ends them.
pub(crate) const OF_DAMAGE: [ConditionKind; 2] = [ConditionKind::NoGoodCopy, ConditionKind::CopiesDiffer];

/// The conditions that `quorate verify` records.
pub(crate) const OF_VERIFY: [ConditionKind; 2] = [ConditionKind::CopiesDamaged, ConditionKind::TablesDamaged];

fn name(kind: ConditionKind) -> String {
    format!("{CONDITION}{}", kind.name())
}

fn path(az: &Path, kind: ConditionKind) -> PathBuf {
    az.join(name(kind))
}

/// The conditions of a backup that hold.
pub(crate) fn read(azs: &Azs) -> Vec<Condition> {
    read_of(azs, KEPT)
}

/// The conditions that at least half of the AZs have. One that was away may have a file that the others have lost.
pub(crate) fn read_of<const N: usize>(azs: &Azs, kinds: [ConditionKind; N]) -> Vec<Condition> {
    let read_all = move |az: &Path| az.is_dir().then(|| kinds.map(|kind| read_one(az, kind)));
    let (answers, _) = with_short_timeout(|| each_az(azs.present(), read_all));
    let answers: Vec<_> = answers.into_iter().flatten().flatten().collect();
    let agreed = |i: usize| {
        let found: Vec<_> = answers.iter().filter_map(|of_az| of_az[i].as_ref()).collect();
        let holds = 2 * found.len() >= answers.len() && found.iter().all(|(_, is_locked)| !is_locked);
        found.first().filter(|_| holds).map(|(condition, _)| condition.clone())
    };
    (0..N).filter_map(agreed).collect()
}

/// The condition, and whether a process that runs has its file locked. A file that is empty or torn counts as well.
fn read_one(az: &Path, kind: ConditionKind) -> Option<(Condition, bool)> {
    let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK;
    let file = File::options().read(true).custom_flags(flags).open(path(az, kind)).ok()?;
    let sharer = os::lock::sharer(&file).unwrap_or_default();
    // A process removes its file before it unlocks it.
    let metadata = fs::symlink_metadata(path(az, kind)).ok()?;
    let written = metadata.modified().ok()?;
    // The number may be one of another namespace.
    if let Some(pid) = sharer.filter(|pid| is_stopped(*pid) && has_open(*pid, &name(kind), &metadata) != Some(false)) {
        return Some((Condition::new(kind, format!("process {pid} ships the log, and is stopped")), false));
    }
    let mut text = Vec::new();
    let has_text = file.take(4 * TEXT_CHARS_MAX as u64).read_to_end(&mut text).is_ok_and(|len| len > 0);
    let cause = if has_text { String::from_utf8_lossy(&text) } else { kind.meaning().into() };
    // The time of a death is not known.
    let since = if kind == ConditionKind::BackupStopped { crate::base::time::wall_now() } else { written };
    Some((Condition::at(kind, since, cause), sharer.is_some()))
}

/// Records the condition durably, or ends it if there is no `cause`.
pub(crate) fn set(azs: &Azs, kind: ConditionKind, cause: Option<String>) -> Result<(), OpenError> {
    let mode = azs.file_mode;
    let changed = in_two_azs(azs, move |az| match &cause {
        Some(cause) => write(&open(az, kind, mode)?, az, cause),
        None => remove(az, kind),
    });
    changed.map(drop)
}

/// Copies the conditions of a directory to the one that takes its place. A lock cannot go along: see [`Armed::renew`].
pub(crate) fn carry_over(old: &Path, new: &Path) -> io::Result<()> {
    for kind in KEPT.into_iter().chain(OF_DAMAGE).chain(OF_VERIFY) {
        if let Some((condition, _)) = read_one(old, kind) {
            let mode = fs::metadata(path(old, kind))?.mode() & 0o777;
            write(&open(new, kind, mode)?, new, &condition.cause)?;
        }
    }
    Ok(())
}

/// Ends all conditions of a backup.
pub(crate) fn clear(azs: &Azs) -> Result<(), OpenError> {
    in_two_azs(azs, |az| KEPT.into_iter().try_for_each(|kind| remove(az, kind))).map(drop)
}

/// A condition that begins when this is dropped or its process dies, unless another process has one of the same kind.
pub(crate) struct Armed {
    kind: ConditionKind,
    cause: String,
    files: Vec<File>,
}

impl Armed {
    pub fn new(azs: &Azs, kind: ConditionKind, cause: String) -> Result<Armed, OpenError> {
        let mode = azs.file_mode;
        let text = cause.clone();
        let files = in_two_azs(azs, move |az| arm(az, kind, mode, &text))?;
        Ok(Armed { kind, cause, files })
    }

    /// Writes and locks the file in each AZ that has a slot and not this process's file, because it was moved or is new.
    pub fn renew(&mut self, azs: &Azs) -> Result<(), OpenError> {
        let (kind, mode, text, slots) = (self.kind, azs.file_mode, self.cause.clone(), azs.slots());
        let id = |file: fs::Metadata| (file.dev(), file.ino());
        let own: Vec<_> = self.files.iter().flat_map(File::metadata).map(id).collect();
        let own_id = move |az: &Path| fs::symlink_metadata(path(az, kind)).map(id).ok().filter(|id| own.contains(id));
        let is_own = own_id.clone();
        let lacks = move |az: &Path| is_own(az).is_none() && slots.iter().any(|s| s.parent() == Some(az) && s.exists());
        if !with_short_timeout(|| each_az(azs.present(), lacks)).0.contains(&Some(true)) {
            return Ok(());
        }
        // A file that is locked is not opened again, because closing either descriptor would unlock it.
        let found = in_two_azs(azs, move |az| match own_id(az) {
            Some(id) => Ok((Some(id), None)),
            None => arm(az, kind, mode, &text).map(|file| (None, Some(file))),
        })?;
        self.files
            .retain(|file| file.metadata().is_ok_and(|file| found.iter().any(|kept| kept.0 == Some(id(file.clone())))));
        self.files.extend(found.into_iter().filter_map(|(_, new)| new));
        Ok(())
    }

    /// The process ends: in order, or with the `failure` that becomes the cause. Nothing changes while another process has
    /// the files locked.
    pub fn end(self, azs: &Azs, failure: Option<String>) -> Result<(), OpenError> {
        let is_alone = self.files.iter().all(|file| os::lock::is_only_sharer(file).unwrap_or(true));
        if is_alone { set(azs, self.kind, failure) } else { Ok(()) }
    }
}

fn arm(az: &Path, kind: ConditionKind, mode: u32, cause: &str) -> io::Result<File> {
    let file = open(az, kind, mode)?;
    os::lock::share(&file)?;
    write(&file, az, cause)?;
    Ok(file)
}

fn open(az: &Path, kind: ConditionKind, mode: u32) -> io::Result<File> {
    let mut options = File::options();
    options.read(true).write(true).mode(mode).custom_flags(libc::O_NOFOLLOW);
    match options.clone().create_new(true).open(path(az, kind)) {
        Err(e) if e.kind() == io::ErrorKind::AlreadyExists => options.open(path(az, kind)),
        new => new.and_then(|new| owner::inherit(&new, File::open(az)?).map(|()| new)),
    }
}

fn write(mut file: &File, az: &Path, cause: &str) -> io::Result<()> {
    file.set_len(0)?;
    match file.write_all(cause.chars().take(TEXT_CHARS_MAX).collect::<String>().as_bytes()) {
        // The name alone tells the condition.
        Err(e) if e.kind() == io::ErrorKind::StorageFull => sync_dir(az),
        written => written.and_then(|()| file.sync_all()).and_then(|()| sync_dir(az)),
    }
}

fn remove(az: &Path, kind: ConditionKind) -> io::Result<()> {
    // On a read-only file system the removal of a missing file fails, too.
    match fs::symlink_metadata(path(az, kind)).and_then(|_| fs::remove_file(path(az, kind))) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| sync_dir(az)),
    }
}
