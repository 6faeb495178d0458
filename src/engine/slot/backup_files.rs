//! The files `backup` and `fenced` of the AZs. The first tells a writer which log is not shipped yet. The second keeps
//! the volume from being opened for writing after it was given up for a standby.

use crate::engine::disk::file::sync_dir;
use crate::engine::disk::owner;
use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::format::backup_note::{BackupNote, FILE_BYTES};
use crate::engine::format::file_name::{FENCE, NOTE};
use crate::engine::slot::placement::{Azs, each_az};
use crate::error::OpenError;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The notes of one AZ, or of all together.
#[derive(Clone, Debug, Default)]
pub(crate) struct BackupFiles {
    pub note: Option<Arc<BackupNote>>,
    pub fence: Option<Arc<BackupNote>>,
    /// An AZ that has answered has no note.
    lacks_note: bool,
}

impl BackupFiles {
    pub fn read(az: &Path) -> BackupFiles {
        let read = |name| {
            let mut bytes = Vec::new();
            File::open(az.join(name)).ok()?.take(FILE_BYTES as u64).read_to_end(&mut bytes).ok()?;
            BackupNote::of_file(&bytes).map(Arc::new)
        };
        let note = read(NOTE);
        BackupFiles { lacks_note: note.is_none(), note, fence: read(FENCE) }
    }

    /// The newest note, and a fence that at least half of the AZs have. One that was away may have an old fence.
    pub fn of_all(all: Vec<BackupFiles>) -> BackupFiles {
        let fences: Vec<_> = all.iter().filter_map(|files| files.fence.clone()).collect();
        let fence = fences.first().filter(|_| 2 * fences.len() >= all.len()).cloned();
        let lacks_note = all.iter().any(|files| files.lacks_note);
        let note = all.into_iter().filter_map(|files| files.note).max_by_key(|note| note.told_us);
        BackupFiles { note, fence, lacks_note }
    }
}

/// Writes a note, durably if it is a fence or the first one. An older note that a power cut brings back only holds more log.
pub(crate) fn write(azs: &Azs, note: &BackupNote) -> Result<(), OpenError> {
    let bytes = note.to_file().map_err(OpenError::Undecodable)?;
    let (is_fence, mode) = (note.is_fenced, azs.file_mode);
    in_two_azs(azs, move |az| write_in(az, if is_fence { FENCE } else { NOTE }, &bytes, mode, is_fence)).map(drop)
}

fn write_in(az: &Path, name: &str, bytes: &[u8], mode: u32, is_durable: bool) -> io::Result<()> {
    let path = az.join(name);
    let open = |new| File::options().write(true).create_new(new).mode(mode).custom_flags(libc::O_NOFOLLOW).open(&path);
    let (mut file, is_new) = match open(true) {
        Err(e) if e.kind() == io::ErrorKind::AlreadyExists => (open(false)?, false),
        new => new.and_then(|new| owner::inherit(&new, File::open(az)?).map(|()| (new, true)))?,
    };
    file.write_all(bytes)?;
    if is_durable || is_new { file.sync_all().and_then(|()| sync_dir(az)) } else { Ok(()) }
}

/// Gives the note to the AZs that have none, because their disks are new. Otherwise the volume would forget its backup
/// once all three were replaced between two runs.
pub(crate) fn spread(azs: &Azs) -> Result<(), OpenError> {
    let Some(note) = azs.backup.note.clone().filter(|_| azs.backup.lacks_note) else { return Ok(()) };
    let mode = azs.file_mode;
    in_two_azs(azs, move |az| add_note(az, &note, mode)).map(drop)
}

/// The same for one AZ that has come back to a running writer. `all` has the directories of the others.
pub(crate) fn renew(az: &Path, all: &[PathBuf], mode: u32) -> io::Result<()> {
    if az.join(NOTE).exists() {
        return Ok(());
    }
    let (found, _) = with_short_timeout(|| each_az([0, 1, 2].map(|i| all.get(i)), BackupFiles::read));
    BackupFiles::of_all(found.into_iter().flatten().collect()).note.map_or(Ok(()), |note| add_note(az, &note, mode))
}

/// A note that is there stays, because the backup may just have written it.
fn add_note(az: &Path, note: &BackupNote, mode: u32) -> io::Result<()> {
    if az.join(NOTE).exists() {
        Ok(())
    } else {
        write_in(az, NOTE, &note.to_file().map_err(io::Error::other)?, mode, true)
    }
}

/// Copies the notes of a directory to the one that takes its place.
pub(crate) fn carry_over(old: &Path, new: &Path) -> io::Result<()> {
    let files = BackupFiles::read(old);
    for (name, note) in [(NOTE, files.note), (FENCE, files.fence)] {
        let Some(note) = note else { continue };
        write_in(
            new,
            name,
            &note.to_file().map_err(io::Error::other)?,
            fs::metadata(old.join(name))?.mode() & 0o777,
            true,
        )?;
    }
    Ok(())
}

pub(crate) fn remove_note(azs: &Azs) -> Result<(), OpenError> {
    remove(azs, NOTE)
}

pub(crate) fn remove_fence(azs: &Azs) -> Result<(), OpenError> {
    remove(azs, FENCE)
}

fn remove(azs: &Azs, name: &'static str) -> Result<(), OpenError> {
    let removed = in_two_azs(azs, move |az| match fs::remove_file(az.join(name)) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| sync_dir(az)),
    });
    removed.map(drop)
}

/// Calls `change` in each AZ that has a slot, and fails unless it succeeds in two. An AZ without a slot may be a mount
/// point without its disk.
pub(super) fn in_two_azs<T: Send + 'static>(
    azs: &Azs,
    change: impl Fn(&Path) -> io::Result<T> + Send + Sync + 'static,
) -> Result<Vec<T>, OpenError> {
    let slots = azs.slots();
    let (answers, _) = each_az(azs.present(), move |az| {
        let has_slot = slots.iter().any(|slot| slot.parent() == Some(az) && slot.exists());
        let changed = if has_slot { change(az) } else { Err(io::ErrorKind::NotFound.into()) };
        changed.map_err(|source| OpenError::Io { path: az.into(), source })
    });
    if answers.iter().flatten().flatten().count() >= 2 {
        return Ok(answers.into_iter().flatten().flatten().collect());
    }
    let silent = OpenError::Io { path: azs.paths[0].clone(), source: io::ErrorKind::TimedOut.into() };
    Err(answers.into_iter().flatten().find_map(Result::err).unwrap_or(silent))
}
