//! The files `backup` and `fenced` of the AZs. The first tells a writer which log is not shipped yet. The second keeps
//! the volume from being opened for writing after it was given up for a standby.

use super::dir::{Access, DiskDir, SideDir, WriteMode};
use super::dirs::SideDirs;
use super::{SideCopy, SideFile, in_half};
use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::format::backup_note::{BackupNote, FILE_BYTES};
use crate::engine::format::file_name::{FENCE, NOTE};
use crate::engine::slot::placement::Azs;
use crate::error::OpenError;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[derive(Clone, Copy)]
pub(crate) struct NoteFile {
    pub is_fence: bool,
    pub mode: u32,
}

impl NoteFile {
    fn name(self) -> &'static str {
        if self.is_fence { FENCE } else { NOTE }
    }

    /// The note, and the fence.
    pub fn both(mode: u32) -> [NoteFile; 2] {
        [false, true].map(|is_fence| NoteFile { is_fence, mode })
    }
}

impl SideFile for NoteFile {
    type Value = Arc<BackupNote>;

    fn load(&self, dir: &dyn SideDir) -> SideCopy<Arc<BackupNote>> {
        SideCopy::of(dir, self.name(), FILE_BYTES, |file| BackupNote::of_file(&file.bytes.ok()?).map(Arc::new))
    }

    /// Only a fence and the first note are flushed. An older note that a power cut brings back only holds more log.
    fn store(&self, dir: &dyn SideDir, note: &Arc<BackupNote>) -> io::Result<()> {
        let mode = if self.is_fence { WriteMode::InPlace } else { WriteMode::Unflushed };
        dir.write(self.name(), &note.to_file().map_err(io::Error::other)?, Access::Mode(self.mode), mode)
    }

    fn choose(&self, copies: &[SideCopy<Arc<BackupNote>>]) -> Option<Arc<BackupNote>> {
        let newest = copies.iter().filter_map(SideCopy::good).max_by_key(|note| note.told_us);
        if self.is_fence { in_half(copies) } else { newest }.cloned()
    }
}

/// The notes that count.
#[derive(Clone, Debug, Default)]
pub(crate) struct BackupFiles {
    pub note: Option<Arc<BackupNote>>,
    pub fence: Option<Arc<BackupNote>>,
    /// An AZ that has answered has no note.
    lacks_note: bool,
}

/// The note and the fence of one AZ.
type NoteCopies = [SideCopy<Arc<BackupNote>>; 2];

impl BackupFiles {
    /// An open reads them together with all else that it must know of an AZ.
    pub fn load(az: &Path) -> NoteCopies {
        let dir = DiskDir::open(az);
        NoteFile::both(0).map(|file| dir.as_ref().map_or(SideCopy::Away, |dir| file.load(dir)))
    }

    pub fn of_all(all: Vec<NoteCopies>) -> BackupFiles {
        let (notes, fences): (Vec<_>, Vec<_>) = all.into_iter().map(|[note, fence]| (note, fence)).unzip();
        let [note, fence] = NoteFile::both(0);
        let lacks_note = notes.iter().any(|copy| copy.good().is_none());
        BackupFiles { note: note.choose(&notes), fence: fence.choose(&fences), lacks_note }
    }
}

/// Writes a note, or a fence.
pub(crate) fn write(azs: &Azs, note: &BackupNote) -> Result<(), OpenError> {
    note.to_file().map_err(OpenError::Undecodable)?;
    Ok(NoteFile { is_fence: note.is_fenced, mode: azs.file_mode }.write(&azs.side_dirs(), Arc::new(note.clone()))?)
}

/// Gives the note to the AZs that have none, because their disks are new. Otherwise the volume would forget its backup
/// once all three were replaced between two runs.
pub(crate) fn spread(azs: &Azs) -> Result<(), OpenError> {
    if azs.backup.note.is_some() && azs.backup.lacks_note {
        NoteFile { is_fence: false, mode: azs.file_mode }.fill(&azs.side_dirs(), &azs.side_dirs())?;
    }
    Ok(())
}

/// The same for one AZ that has come back to a running writer. `all` has the directories of the others.
pub(crate) fn renew(az: &Path, all: &[PathBuf], mode: u32) -> Result<(), OpenError> {
    if !az.join(NOTE).exists() {
        let from = SideDirs::of_azs([0, 1, 2].map(|i| all.get(i)));
        let to = SideDirs::of_any(&[az.into()]).in_turn();
        with_short_timeout(|| NoteFile { is_fence: false, mode }.fill(&from, &to))?;
    }
    Ok(())
}

pub(crate) fn remove_note(azs: &Azs) -> Result<(), OpenError> {
    Ok(azs.side_dirs().change(|dir| dir.remove(NOTE)).map(drop)?)
}

pub(crate) fn remove_fence(azs: &Azs) -> Result<(), OpenError> {
    Ok(azs.side_dirs().change(|dir| dir.remove(FENCE)).map(drop)?)
}
