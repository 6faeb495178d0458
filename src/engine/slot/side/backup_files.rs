//! The files `backup` and `fenced` in the AZs. The first is the *note*, which tells a writer which log is not shipped
//! yet. The second is the *fence*, which prevents opening the volume for writing once a standby has taken its role.
//!
//! A backup that is stopped while an AZ is away leaves a *final note* without a bucket, which outranks the note in the
//! returning AZ. So does one whose standbys could not be told. The final note is the file `backup-ended`.

use super::dir::{DiskDir, SideAccess, SideDir, SideWriteMode};
use super::dirs::SideDirs;
use super::successor::SuccessorCheck;
use super::{SideCopy, SideFile, in_half};
#[cfg(feature = "backup")]
use crate::base::time::{micros_of, wall_now};
use crate::config::placement::AzPaths;
use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::format::backup_note::{BackupNote, FILE_BYTES};
use crate::engine::format::file_name::{FENCE, NOTE, NOTE_ENDED};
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

    /// Returns both backup side files: the backup note, and the fence file, which keeps writers from opening the
    /// volume.
    pub fn both(mode: u32) -> [NoteFile; 2] {
        [false, true].map(|is_fence| NoteFile { is_fence, mode })
    }
}

fn is_end(note: &BackupNote) -> bool {
    note.bucket.is_empty() && note.term == u64::MAX
}

/// Turns a note into the form that `dir` stores, or back. The stored token is mixed with the directory's identity. So it
/// survives when quorate carries the note to a new directory, but not when another program copies the file.
fn tied_to(dir: &dyn SideDir, note: BackupNote) -> io::Result<BackupNote> {
    Ok(if note.token == 0 { note } else { BackupNote { token: note.token ^ dir.identity()?, ..note } })
}

impl SideFile for NoteFile {
    type Value = Arc<BackupNote>;

    fn load(&self, dir: &dyn SideDir) -> SideCopy<Arc<BackupNote>> {
        let read = |name| match SideCopy::of(dir, name, FILE_BYTES, |file| file.bytes.ok()) {
            // Treat an empty backup note as absent, because a replaced writer can still create the file, but cannot
            // write to it.
            SideCopy::Good(bytes) if bytes.is_empty() && name == NOTE => SideCopy::Absent,
            SideCopy::Good(bytes) => match BackupNote::of_file(&bytes).map(|note| tied_to(dir, note)) {
                Some(Ok(note)) => SideCopy::Good(Arc::new(note)),
                Some(Err(_)) => SideCopy::Away,
                None => SideCopy::Damaged,
            },
            SideCopy::Absent => SideCopy::Absent,
            SideCopy::Damaged => SideCopy::Damaged,
            SideCopy::Away => SideCopy::Away,
        };
        match read(self.name()) {
            SideCopy::Absent if !self.is_fence => read(NOTE_ENDED),
            copy => copy,
        }
    }

    /// Writes the backup note or the fence file. Only a fence file, the first note and a stopped backup's final note
    /// are flushed. If a power cut brings back an older note, that merely retains more log.
    fn store(&self, dir: &dyn SideDir, note: &Arc<BackupNote>) -> io::Result<()> {
        let name = if is_end(note) { NOTE_ENDED } else { self.name() };
        let mode = if name != NOTE { SideWriteMode::InPlace } else { SideWriteMode::Unflushed };
        let bytes = tied_to(dir, BackupNote::clone(note))?.to_file().map_err(io::Error::other)?;
        dir.write(name, &bytes, SideAccess::Mode(self.mode), mode)
    }

    fn choose(&self, copies: &[SideCopy<Arc<BackupNote>>]) -> Option<Arc<BackupNote>> {
        let good = || copies.iter().filter_map(SideCopy::good);
        // Stopping a backup replaces its note with a final note, so at most one AZ then still has an ordinary note. If
        // two AZs have an ordinary note, a later backup wrote them. They then outrank the final note, whatever their
        // timestamps say.
        let runs = good().filter(|note| !is_end(note)).count() >= 2;
        let newest = good().filter(|note| !(runs && is_end(note))).max_by_key(|note| (note.written_us, is_end(note)));
        if self.is_fence { in_half(copies) } else { newest }.cloned()
    }

    fn is_lacking(&self, copy: &SideCopy<Arc<BackupNote>>, chosen: &Arc<BackupNote>) -> bool {
        *copy == SideCopy::Absent || copy.good().is_some_and(|own| is_end(own) && !is_end(chosen))
    }
}

/// The backup note and the fence file that are in effect.
#[derive(Clone, Debug, Default)]
pub(crate) struct BackupFiles {
    pub note: Option<Arc<BackupNote>>,
    pub fence: Option<Arc<BackupNote>>,
    /// The final note, if the backup was stopped and has left one.
    #[cfg_attr(not(feature = "backup"), expect(dead_code, reason = "only the next backup reads it"))]
    pub ended: Option<Arc<BackupNote>>,
    /// True if an AZ has answered but lacks the backup's current note. For a stopped backup, that is its final note.
    lacks_note: bool,
}

/// The backup note and the fence file of one AZ.
type NoteCopies = [SideCopy<Arc<BackupNote>>; 2];

impl BackupFiles {
    /// Reads the backup note and the fence file of one AZ. An open does this in the same call that probes the AZ.
    pub fn load(az: &Path) -> NoteCopies {
        let dir = DiskDir::open(az);
        NoteFile::both(0).map(|file| dir.as_ref().map_or(SideCopy::Away, |dir| file.load(dir)))
    }

    pub fn of_all(all: Vec<NoteCopies>) -> BackupFiles {
        let (notes, fences): (Vec<_>, Vec<_>) = all.into_iter().map(|[note, fence]| (note, fence)).unzip();
        let [note, fence] = NoteFile::both(0);
        let chosen = note.choose(&notes);
        let lacks_note = chosen.as_ref().is_some_and(|chosen| notes.iter().any(|copy| note.is_lacking(copy, chosen)));
        let ended = chosen.clone().filter(|note| is_end(note));
        BackupFiles { note: chosen.filter(|note| !is_end(note)), ended, fence: fence.choose(&fences), lacks_note }
    }
}

/// Reads the current backup note from the AZs.
pub(crate) fn read_note(azs: &AzPaths) -> Option<Arc<BackupNote>> {
    let dirs = SideDirs::of_azs(azs.all());
    with_short_timeout(|| NoteFile { is_fence: false, mode: 0 }.read(&dirs)).filter(|note| !is_end(note))
}

/// Writes the backup note, or the fence file if the note says that the volume is fenced.
#[cfg(feature = "backup")]
pub(crate) fn write(azs: &Azs, note: &BackupNote) -> Result<(), OpenError> {
    note.to_file().map_err(OpenError::Undecodable)?;
    Ok(NoteFile { is_fence: note.is_fenced, mode: azs.file_mode }.write(&azs.side_dirs(), Arc::new(note.clone()))?)
}

/// Copies the backup note to the AZs that have none, because their disks are new. Otherwise the volume would forget its
/// backup once all disks were replaced between two backup runs.
pub(crate) fn spread(azs: &Azs) -> Result<(), OpenError> {
    if azs.backup.lacks_note {
        NoteFile { is_fence: false, mode: azs.file_mode }.fill(&azs.side_dirs(), &azs.side_dirs())?;
    }
    Ok(())
}

/// Copies the backup note to an AZ that has become available again while a writer is running. `all` lists the AZs to
/// read the note from.
pub(crate) fn renew(
    az: &Path,
    all: &[PathBuf],
    mode: u32,
    writer: Option<Arc<SuccessorCheck>>,
) -> Result<(), OpenError> {
    if !az.join(NOTE).exists() {
        let from = SideDirs::of_azs([0, 1, 2].map(|i| all.get(i)));
        let to = SideDirs::of_any(&[az.into()]).of_writer(writer);
        with_short_timeout(|| NoteFile { is_fence: false, mode }.fill(&from, &to))?;
    }
    Ok(())
}

/// Ends the backup. The next one inherits the `untold` buckets.
#[cfg(feature = "backup")]
pub(crate) fn remove_note(
    azs: &Azs,
    untold: Vec<crate::engine::format::backup_note::FormerBucket>,
) -> Result<(), OpenError> {
    let file = NoteFile { is_fence: false, mode: azs.file_mode };
    let dirs = azs.side_dirs();
    let last = with_short_timeout(|| file.read(&dirs));
    // Remove the backup note first. On full disks that frees the space for the final note, which records that the
    // backup was stopped.
    if dirs.change(|dir| dir.remove_with_staged(NOTE))?.iter().all(Option::is_some) && untold.is_empty() {
        dirs.change(|dir| dir.remove(NOTE_ENDED))?;
    } else if let Some(last) = last.filter(|last| !is_end(last)) {
        let written_us = last.written_us.max(micros_of(wall_now()));
        file.write(&dirs, Arc::new(BackupNote { term: u64::MAX, written_us, untold, ..BackupNote::default() }))?;
    }
    Ok(())
}

#[cfg(feature = "backup")]
pub(crate) fn remove_fence(azs: &Azs) -> Result<(), OpenError> {
    Ok(azs.side_dirs().change(|dir| dir.remove(FENCE)).map(drop)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_end_of_a_backup_is_read() {
        let dir = tempfile::tempdir().unwrap();
        let text = "cccaae24\n18446744073709551615 0 0 0 0 5 0 0 0 0 0\n\n\n";
        std::fs::write(dir.path().join("backup-ended"), format!("{text:4096}")).unwrap();
        assert!(BackupFiles::load(dir.path())[0].good().is_some_and(|note| is_end(note) && note.written_us == 5));
    }

    #[test]
    fn the_end_of_a_backup_outranks_the_note_of_a_disk_that_was_away() {
        // A positive number is the time of a note, and a negative one the time of a stop. With 0 there is no file.
        let table =
            [([-5, -5, 4], false), ([-5, 0, 5], false), ([-5, 0, 6], true), ([-5, 3, 3], true), ([0, 0, 4], true)];
        for (times, runs) in table {
            let copy = |time: i64| {
                let term = if time < 0 { u64::MAX } else { 1 };
                let note = BackupNote { term, written_us: time.unsigned_abs(), ..BackupNote::default() };
                [if time == 0 { SideCopy::Absent } else { SideCopy::Good(Arc::new(note)) }, SideCopy::Absent]
            };
            assert_eq!(BackupFiles::of_all(times.map(copy).into()).note.is_some(), runs, "{times:?}");
        }
    }
}
