//! The backup's entries in the metadata record. The *note* tells a writer which log is not shipped yet. The *fence* prevents
//! opening the volume for writing once a standby has taken its role.
//!
//! A backup that is stopped before all standbys were told leaves a *final note*, which has no bucket.

use super::record::{MetadataCopies, MetadataSlots};
use crate::base::lsn::Slot;
use crate::config::placement::AzPaths;
use crate::engine::format::backup_note::BackupNote;
use crate::engine::format::metadata::{BACKUP, FENCE};
use crate::engine::slot::placement::Azs;
use crate::error::{ErrorKind, OpenError, SettingsError};
use std::sync::Arc;
#[cfg(feature = "backup")]
use {
    super::record::Assurance, super::stored_conditions, crate::engine::format::backup_note::FormerBucket,
    crate::engine::format::metadata::INVENTORY,
};

#[derive(Clone, Debug, Default)]
pub(crate) struct StoredBackup {
    pub note: Option<Arc<BackupNote>>,
    pub fence: Option<Arc<BackupNote>>,
    /// The final note, if the backup was stopped and has left one.
    #[cfg_attr(not(feature = "backup"), expect(dead_code, reason = "only the next backup reads it"))]
    pub ended: Option<Arc<BackupNote>>,
    /// The record could not be read whole, so the volume may have a fence or a newer note.
    pub is_unknown: bool,
}

impl StoredBackup {
    pub fn of(copies: &MetadataCopies) -> StoredBackup {
        let record = &copies.current;
        let [note, fence] = [BACKUP, FENCE].map(|name| BackupNote::of_entry(record.get(name)?).map(Arc::new));
        let is_final = |note: &Arc<BackupNote>| note.bucket.is_empty() && note.term == u64::MAX;
        let (ended, note) = (note.clone().filter(is_final), note.filter(|note| !is_final(note)));
        StoredBackup { ended, note, fence, is_unknown: copies.check_whole().is_err() }
    }

    /// Reads the entries for a writer, which must not guess: it could be a primary that a standby has replaced.
    pub fn read_whole(azs: &Azs) -> Result<StoredBackup, OpenError> {
        let copies = MetadataSlots::of(azs).read_briefly();
        copies.check_whole().map_err(|error| {
            let kind =
                if matches!(error, SettingsError::Damaged) { ErrorKind::Damaged } else { ErrorKind::Unavailable };
            OpenError::of_kind(kind, error.to_string())
        })?;
        Ok(StoredBackup::of(&copies))
    }

    pub fn check_not_fenced(&self) -> Result<(), OpenError> {
        self.fence.as_ref().map_or(Ok(()), |fence| Err(fence.fenced().into()))
    }
}

/// Reads the current backup note.
pub(crate) fn read_note(azs: &AzPaths) -> Option<Arc<BackupNote>> {
    let slots = MetadataSlots::at(azs, Slot::ALL.into_iter().collect(), 0o600);
    StoredBackup::of(&slots.read_briefly()).note
}

/// Writes the backup note, or the fence if the note says that the volume is fenced. A note is flushed only if it names another
/// bucket. If a power cut brings back an older note of the same bucket, that merely retains more log.
#[cfg(feature = "backup")]
pub(crate) fn write(azs: &Azs, note: &BackupNote) -> Result<(), OpenError> {
    let entry = note.to_entry().map_err(OpenError::Undecodable)?;
    let slots = MetadataSlots::of(azs);
    if note.is_fenced {
        return Ok(slots.for_any_writer().read_briefly().write([(FENCE, entry)], Assurance::Quorum)?);
    }
    let copies = slots.read_briefly();
    let is_progress = StoredBackup::of(&copies).note.is_some_and(|last| last.bucket == note.bucket);
    Ok(copies.write([(BACKUP, entry)], if is_progress { Assurance::Progress } else { Assurance::Report })?)
}

/// Ends the backup, with its conditions and its inventory. The next one inherits the `untold` buckets.
#[cfg(feature = "backup")]
pub(crate) fn end(azs: &Azs, untold: Vec<FormerBucket>) -> Result<(), OpenError> {
    let last = BackupNote { term: u64::MAX, untold, ..BackupNote::default() };
    let note = if last.untold.is_empty() { Vec::new() } else { last.to_entry().map_err(OpenError::Undecodable)? };
    let conditions = stored_conditions::KEPT.map(|kind| (stored_conditions::name_of(kind), Vec::new()));
    let changes = [(BACKUP.into(), note), (INVENTORY.into(), Vec::new())].into_iter().chain(conditions);
    Ok(MetadataSlots::of(azs).read_briefly().write(changes, Assurance::Quorum)?)
}

#[cfg(feature = "backup")]
pub(crate) fn remove_fence(azs: &Azs) -> Result<(), OpenError> {
    Ok(MetadataSlots::of(azs).read_briefly().write([(FENCE, Vec::new())], Assurance::Quorum)?)
}
