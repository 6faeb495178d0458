//! The checks before a volume starts to use a bucket.
//!
//! An empty volume is refused if the bucket holds a backup. Otherwise, after a program's disks were replaced, the
//! program would serve no data, and would acknowledge commits that the bucket refuses.

use crate::base::lsn::PageId;
use crate::base::printable::PrintablePath;
use crate::bucket::Bucket;
use crate::config::backup::Backup;
use crate::engine::disk::mount_table;
use crate::engine::format::backup_note::BackupNote;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::log;
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::error::{ErrorKind, OpenError, RemoteError};
use std::path::Path;
use uuid::Uuid;

/// Fails unless the bucket is known to hold no backup, or only that of `own_log`.
pub(crate) fn check_none(backup: Option<&Backup>, own_log: Option<Uuid>) -> Result<(), OpenError> {
    let Some(Backup { bucket, start_empty: false, .. }) = backup else { return Ok(()) };
    let newest = check_reachable(bucket).and_then(|()| log::newest_lineage(&Calls(bucket.clone())));
    match newest {
        Ok(Some(lineage)) if Some(lineage.geometry.log) != own_log => {
            Err(OpenError::BackupExists { bucket: bucket.name().into(), volume: lineage.geometry.volume })
        }
        Ok(_) => Ok(()),
        Err(error) if error.kind() == ErrorKind::Damaged => {
            Err(OpenError::failed("no empty volume was started, because its bucket holds a damaged backup", error))
        }
        Err(error) => Err(OpenError::failed(
            "no empty volume was started, because its bucket may hold a backup (`Backup::start_empty` skips this check)",
            error,
        )),
    }
}

/// Fails if the volume's bucket has no URL and is not the `given` one. No process could open it to tell its standbys that the
/// volume has left, so one of them could be promoted beside it.
pub(crate) fn check_may_leave(last: &BackupNote, given: &Backup) -> Result<(), OpenError> {
    let has_url = Bucket::is_url(&last.bucket) && !last.is_own_store;
    if has_url || given.bucket.name() == last.bucket || last.term == 0 || last.is_fenced {
        return Ok(());
    }
    let why = format!(
        "the volume's backup is \"{}\", which has no URL, and its standbys have not been told that the volume leaves it: first \
         call `backup::stop` with that backup in the options, or `backup::force_stop` if its store is gone",
        last.bucket
    );
    Err(OpenError::of_kind(ErrorKind::Invalid, why))
}

/// Fails if the bucket is a directory on a missing disk. Such a bucket lists no objects, and so would look empty.
fn check_reachable(bucket: &Bucket) -> Result<(), RemoteError> {
    let Some(directory) = bucket.local_path() else { return Ok(()) };
    let named = mount_table::named(Path::new("/"));
    let is_missing = |path: &Path| matches!(path.try_exists(), Ok(false));
    let why = match (mount_table::unmounted(&directory, &named), directory.parent()) {
        (Some(point), _) => format!("{} is not mounted; mount it", point.path.printable()),
        (None, Some(above)) if is_missing(above) => {
            format!("{} does not exist; create it, or mount its disk", above.printable())
        }
        (None, _) if directory.is_symlink() && is_missing(&directory) => {
            "it is a link to a directory that does not exist; create that, or mount its disk".into()
        }
        (None, _) => return Ok(()),
    };
    Err(RemoteError::Unavailable { bucket: bucket.name().into(), call: "list its objects".into(), why: why.into() })
}

impl OpenVolume {
    /// Fails if the volume cannot leave its bucket for the one in its options. Also fails if it is empty, has never had
    /// a backup, and that bucket may hold another log's backup. Such a volume is usually created by the `quorate`
    /// command before a program first opens it.
    pub(crate) fn check_first_use(&self) -> Result<(), OpenError> {
        let writer = &self.writer;
        let Some(backup) = &writer.options.backup else { return Ok(()) };
        if let Some(last) = self.azs().and_then(|azs| azs.backup.note.as_deref()) {
            return check_may_leave(last, backup);
        }
        // Treat an unreadable page 0 as empty, because the read error does not prove that the volume has data.
        let has_root = || writer.read_newest(PageId::ROOT).is_ok_and(|root| root.iter().any(|byte| *byte != 0));
        let is_empty = writer.appender.next_page() <= 1 && !has_root();
        if is_empty { check_none(Some(backup), Some(writer.geometry.log)) } else { Ok(()) }
    }
}
