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

/// If the parent has a backup that does not include this fork yet, gives the fork a backup note that says that none of
/// its log is uploaded. The fork's writer then retains its log, and the backup's lag is reported.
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

/// Whether a process holds the writer's lock of one of a fork's ancestors. A standby's process follows all forks of its
/// volume, but takes the locks of only some.
pub(crate) fn is_parent_held(azs: &Azs) -> bool {
    let mut parents = std::iter::successors(parent_of(&azs.paths), parent_of);
    parents.any(|paths| lock_files::holder(&Azs { paths, ..azs.clone() }).0.is_some())
}
