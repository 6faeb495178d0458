//! Conditions that outlive the process that found them. Each is a file `condition-<name>` in each AZ, with the cause as
//! its text.
//!
//! A condition can also report that a process has stopped running. That process writes the files in advance, and locks
//! them. The condition takes effect when the process ends and so loses the locks, or while it is suspended.

#[cfg(feature = "backup")]
use super::dir::DiskDir;
use super::dir::{SideAccess, SideDir, SideWriteMode};
use super::dirs::{SideDirs, SideError};
use super::{SideCopy, SideFile, in_half};
use crate::base::time::wall_now;
#[cfg(feature = "backup")]
use crate::engine::disk::disk_threads::clean_up;
use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::format::file_name::CONDITION;
use crate::engine::slot::forks::places::parent_of;
use crate::engine::slot::placement::Azs;
use crate::error::OpenError;
use crate::health::condition::{Condition, ConditionKind, TEXT_CHARS_MAX};
use crate::health::stored_cause::StoredCause;
#[cfg(feature = "backup")]
use crate::os;
use crate::os::process::{has_open, is_stopped};
#[cfg(feature = "backup")]
use std::fs::{self, File};
use std::io;
#[cfg(feature = "backup")]
use std::{os::unix::fs::MetadataExt, path::PathBuf, time::Duration};

/// The conditions of a backup that are kept in files. They are cleared when the backup ends.
pub(crate) const KEPT: [ConditionKind; 4] = [
    ConditionKind::BackupStopped,
    ConditionKind::DrillFailed,
    ConditionKind::VerifyFailed,
    ConditionKind::SiteNotReady,
];

/// The conditions of the log that are kept in files. Only the writer records and ends them.
pub(crate) const OF_DAMAGE: [ConditionKind; 2] = [ConditionKind::NoGoodCopy, ConditionKind::CopiesDiffer];

/// The conditions that `quorate verify` and the start of a server record.
pub(crate) const FINDINGS: [ConditionKind; 3] =
    [ConditionKind::CopiesDamaged, ConditionKind::TablesDamaged, ConditionKind::IndexesOutdated];

#[derive(Clone, Copy)]
pub(crate) struct ConditionFile {
    pub kind: ConditionKind,
    pub mode: u32,
}

#[derive(Clone)]
pub(crate) struct Recorded {
    condition: Condition,
    /// True if a running process has the condition's file locked.
    is_locked: bool,
    /// True if a suspended process has the condition's file locked.
    is_of_process: bool,
}

impl ConditionFile {
    pub fn all(mode: u32) -> Vec<ConditionFile> {
        KEPT.into_iter().chain(OF_DAMAGE).chain(FINDINGS).map(|kind| ConditionFile { kind, mode }).collect()
    }

    fn name(self) -> String {
        format!("{CONDITION}{}", self.kind.name())
    }

    /// Writes a condition's file before the condition occurs, and returns the file locked. The condition takes effect
    /// when this process loses the lock.
    #[cfg(feature = "backup")]
    fn arm(self, dir: &dyn SideDir, cause: &str) -> io::Result<ArmedFile> {
        let az = dir.path().to_path_buf();
        let dir = DiskDir::open(dir.path())?;
        let (file, _) = dir.open_to_write(&self.name(), SideAccess::Mode(self.mode), SideWriteMode::InPlace)?;
        os::lock::share(&file)?;
        write_cause(cause, |bytes| dir.overwrite(&file, bytes, true))?;
        Ok(ArmedFile { az, id: id_of(file.metadata()?), file })
    }
}

/// Writes a condition's cause. On a full disk the file stays empty, and its name alone reports the condition.
fn write_cause(cause: &str, write: impl Fn(&[u8]) -> io::Result<()>) -> io::Result<()> {
    match write(cause.chars().take(TEXT_CHARS_MAX).collect::<String>().as_bytes()) {
        Err(e) if e.kind() == io::ErrorKind::StorageFull => write(&[]),
        written => written,
    }
}

impl SideFile for ConditionFile {
    type Value = Recorded;

    /// Reads the condition from one directory. Even an empty or torn file reports it.
    fn load(&self, dir: &dyn SideDir) -> SideCopy<Recorded> {
        let kind = self.kind;
        SideCopy::of(dir, &self.name(), 4 * TEXT_CHARS_MAX, |file| {
            // Check that the process has the file open, because the PID may belong to another namespace.
            if let Some((pid, metadata)) = &file.locker
                && is_stopped(*pid)
                && has_open(*pid, &self.name(), metadata) != Some(false)
            {
                let condition = Condition::new(kind, format!("process {pid} runs the backup, but is stopped"));
                return Some(Recorded { condition, is_locked: false, is_of_process: true });
            }
            let text = file.bytes.ok().filter(|text| !text.is_empty());
            let cause = text.as_deref().map_or(kind.meaning().into(), String::from_utf8_lossy);
            // Use the current time for a stopped backup. The condition's file was written in advance, so its timestamp
            // does not show when the backup's process died.
            let since = if kind == ConditionKind::BackupStopped { wall_now() } else { file.modified };
            Some(Recorded {
                condition: Condition::of_stored(kind, since, StoredCause::decode(&cause)),
                is_locked: file.locker.is_some(),
                is_of_process: false,
            })
        })
    }

    fn store(&self, dir: &dyn SideDir, recorded: &Recorded) -> io::Result<()> {
        let write = |bytes: &[u8]| dir.write(&self.name(), bytes, SideAccess::Mode(self.mode), SideWriteMode::InPlace);
        write_cause(&recorded.condition.stored_cause().encode(), write)
    }

    fn choose(&self, copies: &[SideCopy<Recorded>]) -> Option<Recorded> {
        let is_locked = copies.iter().filter_map(SideCopy::good).any(|copy| copy.is_locked);
        if is_locked { None } else { in_half(copies).cloned() }
    }
}

/// The conditions of a backup that are in effect. A fork is verified and restored with its root volume, so it shares
/// that volume's failed verification.
pub(crate) fn read(azs: &Azs) -> Vec<Condition> {
    let kind = ConditionKind::VerifyFailed;
    let mut conditions = read_of(azs, KEPT);
    if let Some(paths) = std::iter::successors(parent_of(&azs.paths), parent_of).last()
        && conditions.iter().all(|condition| condition.kind() != Some(kind))
    {
        for of_root in read_of(&Azs { paths, ..azs.clone() }, [kind]) {
            conditions.push(Condition::at(kind, of_root.since, format!("in the root volume, {}", of_root.cause)));
        }
    }
    conditions
}

/// A fenced volume runs no backup, so it reports only a failed verification: a standby may still need the lost objects,
/// and only this volume can upload them again.
pub(crate) fn read_when_fenced(azs: &Azs) -> Vec<Condition> {
    read_of(azs, [ConditionKind::VerifyFailed])
}

/// Whether another process ships the log.
pub(crate) fn is_backup_running(azs: &Azs) -> bool {
    let file = ConditionFile { kind: ConditionKind::BackupStopped, mode: azs.file_mode };
    let copies = with_short_timeout(|| copies_of(&azs.side_dirs(), &[file]));
    copies.iter().flatten().filter_map(SideCopy::good).any(|copy| copy.is_locked || copy.is_of_process)
}

/// Reads each of the condition `files` in every AZ, with one call per AZ. Returns the copies of each file.
fn copies_of(dirs: &SideDirs, files: &[ConditionFile]) -> Vec<Vec<SideCopy<Recorded>>> {
    let asked = files.to_vec();
    let answers = dirs.each(move |dir| Ok(Vec::from_iter(asked.iter().map(|file| file.load(&**dir)))));
    let copies = |i: usize| {
        answers
            .iter()
            .map(|of_az| of_az.as_ref().map_or(SideCopy::Away, |copies_in_az| copies_in_az[i].clone()))
            .collect()
    };
    (0..files.len()).map(copies).collect()
}

/// The conditions among `kinds` that are in effect.
pub(crate) fn read_of<const N: usize>(azs: &Azs, kinds: [ConditionKind; N]) -> Vec<Condition> {
    let files = kinds.map(|kind| ConditionFile { kind, mode: azs.file_mode });
    let copies = with_short_timeout(|| copies_of(&azs.side_dirs(), &files));
    files.iter().zip(copies).filter_map(|(file, copies)| Some(file.choose(&copies)?.condition)).collect()
}

/// Copies each condition that is in effect in the directories `from` to the directories `to`. An AZ gets the condition
/// only if it lacked the file when `from` was read. In any other AZ, the condition may have been cleared meanwhile.
pub(super) fn fill(from: &SideDirs, to: &SideDirs, mode: u32) -> Result<(), SideError> {
    let files = ConditionFile::all(mode);
    for (file, copies) in files.iter().zip(copies_of(from, &files)) {
        let lacking = to.only(|az| matches!(copies[az], SideCopy::Absent));
        // Do not copy a condition's file that a suspended process has locked, because only that process may write it.
        if let Some(recorded) = file.choose(&copies)
            && !recorded.is_of_process
            && lacking.count() > 0
        {
            file.write(&lacking, recorded)?;
        }
    }
    Ok(())
}

/// Records the condition durably, or ends it if there is no `cause`.
pub(crate) fn set(azs: &Azs, kind: ConditionKind, cause: Option<StoredCause>) -> Result<(), OpenError> {
    let file = ConditionFile { kind, mode: azs.file_mode };
    Ok(match cause {
        Some(cause) => {
            let condition = Condition::of_stored(kind, wall_now(), cause);
            file.write(&azs.side_dirs(), Recorded { condition, is_locked: false, is_of_process: false })
        }
        None => azs.side_dirs().change(move |dir| dir.remove(&file.name())).map(drop),
    }?)
}

/// Ends all conditions of a backup.
#[cfg(feature = "backup")]
pub(crate) fn clear(azs: &Azs) -> Result<(), OpenError> {
    let names = KEPT.map(|kind| ConditionFile { kind, mode: azs.file_mode }.name());
    azs.side_dirs().change(move |dir| {
        for name in &names {
            dir.remove(name)?;
        }
        Ok(())
    })?;
    Ok(())
}

/// A condition whose files are written before it occurs. It takes effect when this value is dropped or this process
/// dies, unless another process has meanwhile prepared the same kind of condition.
#[cfg(feature = "backup")]
pub(crate) struct Armed {
    kind: ConditionKind,
    cause: String,
    files: Vec<ArmedFile>,
}

#[cfg(feature = "backup")]
struct ArmedFile {
    az: PathBuf,
    id: (u64, u64),
    file: File,
}

#[cfg(feature = "backup")]
fn id_of(file: fs::Metadata) -> (u64, u64) {
    (file.dev(), file.ino())
}

#[cfg(feature = "backup")]
fn close(files: impl Iterator<Item = ArmedFile>) {
    clean_up(files.map(|armed| (armed.az, || drop(armed.file))), Duration::from_secs(1));
}

#[cfg(feature = "backup")]
impl Drop for Armed {
    fn drop(&mut self) {
        close(self.files.drain(..));
    }
}

#[cfg(feature = "backup")]
impl Armed {
    pub fn new(azs: &Azs, kind: ConditionKind, cause: String) -> Result<Armed, OpenError> {
        let file = ConditionFile { kind, mode: azs.file_mode };
        let text = cause.clone();
        let files = azs.side_dirs().change(move |dir| file.arm(&**dir, &text))?;
        Ok(Armed { kind, cause, files: files.into_iter().flatten().collect() })
    }

    /// Writes and locks the condition's file in each new or moved AZ: one that has a slot, but not this process's file.
    /// Closes the file in an AZ whose disk has failed.
    pub fn renew(&mut self, azs: &Azs) -> Result<(), OpenError> {
        let file = ConditionFile { kind: self.kind, mode: azs.file_mode };
        let own = Vec::from_iter(self.files.iter().map(|armed| armed.id));
        let own_id = move |dir: &dyn SideDir| {
            fs::symlink_metadata(dir.path().join(file.name())).map(id_of).ok().filter(|id| own.contains(id))
        };
        let is_own = own_id.clone();
        let seen = with_short_timeout(|| azs.side_dirs().each(move |dir| Ok((is_own(&**dir), dir.has_slots()))));
        let seen = Vec::from_iter(seen.into_iter().flatten());
        let is_in_place = |armed: &mut ArmedFile| seen.iter().any(|(id, _)| *id == Some(armed.id));
        if seen.iter().filter(|(id, _)| id.is_some()).count() >= 2 {
            close(self.files.extract_if(.., |armed| !is_in_place(armed)));
        }
        if !seen.iter().any(|(id, has_slots)| id.is_none() && *has_slots) {
            return Ok(());
        }
        // Do not reopen a condition's file that this process has locked, because closing either descriptor would unlock
        // it.
        let text = self.cause.clone();
        let found = azs.side_dirs().change(move |dir| match own_id(&**dir) {
            Some(id) => Ok((Some(id), None)),
            None => file.arm(&**dir, &text).map(|file| (None, Some(file))),
        })?;
        let is_kept = |file| found.iter().flatten().any(|(kept, _)| *kept == Some(file));
        close(self.files.extract_if(.., |armed| !is_kept(armed.id)));
        self.files.extend(found.into_iter().flatten().filter_map(|(_, new)| new));
        Ok(())
    }

    /// Clears the condition after an orderly end, or records `failure` as its cause. Changes nothing while another
    /// process has the files locked.
    pub fn end(self, azs: &Azs, failure: Option<String>) -> Result<(), OpenError> {
        let is_alone = self.files.iter().all(|armed| os::lock::is_only_sharer(&armed.file).unwrap_or(true));
        if is_alone { set(azs, self.kind, failure.map(Into::into)) } else { Ok(()) }
    }
}
