//! The state of backups and standbys that a named fork inherits from its ancestors.

use crate::bucket::forks::name_of_fork;
use crate::config::placement::Placement;
use crate::engine::checkpoint::fork_pin::{created_us, is_left_out};
use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::format::backup_note::BackupNote;
use crate::engine::format::superblock::Geometry;
use crate::engine::slot::forks::places::parent_of;
use crate::engine::slot::lock_files;
use crate::engine::slot::placement::Azs;
use std::sync::Arc;

/// If the parent's backup does not include this fork yet, gives the fork a backup note. The note says that none of the
/// fork's log is uploaded. The fork's writer then retains its log, and the backup's lag is reported.
pub(crate) fn inherit_note(azs: &mut Azs, geometry: &Geometry) {
    let id = geometry.log;
    if !geometry.is_fork || is_left_out(id) {
        return;
    }
    let Some(paths) = parent_of(&azs.paths) else { return };
    // Ignore errors here, because the open of the parent reports them.
    let open = || Azs::open(&Placement::from(paths), azs.allow_volatile, azs.allow_remote);
    let Ok(parent) = with_short_timeout(open) else { return };
    if parent.backup.fence.is_some() {
        return;
    }
    let Some(note) = parent.backup.note else { return };
    let bucket = name_of_fork(&note.bucket, parent_of(&parent.paths).is_some(), id);
    if azs.backup.note.as_ref().is_none_or(|own| own.bucket != bucket) {
        let written_us = created_us(id);
        let BackupNote { rpo, hold, late, .. } = *note;
        azs.backup.note = Some(Arc::new(BackupNote { bucket, rpo, hold, late, written_us, ..BackupNote::default() }));
    }
}

/// Whether a process holds the writer's lock of any ancestor of this fork. The process that runs a standby also updates
/// all of the standby's forks, but does not lock each of them.
pub(crate) fn is_parent_held(azs: &Azs) -> bool {
    let mut parents = std::iter::successors(parent_of(&azs.paths), parent_of);
    parents.any(|paths| lock_files::holder(&Azs { paths, ..azs.clone() }).0.is_some())
}
