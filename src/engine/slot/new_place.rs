//! Decides whether a volume may be created where none could be opened, and makes a missing directory for it.

use crate::base::clock;
use crate::base::lsn::SlotSet;
use crate::config::placement::Placement;
use crate::engine::disk::file::sync_dir;
use crate::engine::disk::limits::PAUSE;
use crate::engine::disk::mount::is_mount_point;
use crate::engine::disk::mount_table::{self, MountPoint};
use crate::engine::disk::owner::Owner;
use crate::engine::format::file_name::FileName;
use crate::engine::slot::left_over::{self, LeftOver};
use crate::engine::slot::lock_files::lock_files;
use crate::engine::slot::lock_holder::LockText;
use crate::engine::slot::placement::{az_paths, each_az, in_time, io_at};
use crate::error::OpenError;
use crate::os;
use std::fs::{self, File, TryLockError};
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The contents of the directories of all slots.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SlotContents {
    /// The slots' directories hold no files, or only those of an interrupted creation.
    Nothing,
    /// The directories hold no volume, but a lock file or a reserve shows that they once did.
    Emptied,
    /// The slots' directories hold something else: a volume or a part of one, a clone or restore, a link, or files that
    /// cannot be read.
    Something,
}

/// Whether a volume may be created at a location where none could be opened.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum PlaceVerdict {
    /// The caller may try to create a volume here. The creation still fails if directories are missing or hold other
    /// files.
    Create,
    /// The location is not empty, so a volume may only be opened there, and not created.
    Open,
    Emptied,
    NotMounted(MountPoint),
}

/// Decides whether a volume may be created. `unmounted` is a disk that should hold a slot, but is not mounted.
fn decide(contents: SlotContents, unmounted: Option<MountPoint>) -> PlaceVerdict {
    match (contents, unmounted) {
        (SlotContents::Something, _) => PlaceVerdict::Open,
        (_, Some(point)) => PlaceVerdict::NotMounted(point),
        (SlotContents::Emptied, None) => PlaceVerdict::Emptied,
        (SlotContents::Nothing, None) => PlaceVerdict::Create,
    }
}

/// Examines a location to decide whether a volume may be created there. Changes nothing.
pub(crate) fn judge(at: &Placement) -> Result<PlaceVerdict, OpenError> {
    let azs = az_paths(at)?;
    let slots = azs.slots();
    let is_of_writer = |(_, lock): (u64, PathBuf)| {
        let text = File::open(lock).and_then(|lock| io::read_to_string(lock.take(4096)));
        text.ok().and_then(|text| LockText::decode(&text)).is_some_and(|text| text.quiet)
    };
    let has_reserve = |slot: &PathBuf| slot.join(FileName::Reserve.to_string()).exists();
    let contents = if left_over::examine(&slots) != Some(LeftOver::Formatting) {
        SlotContents::Something
    } else if azs.iter().flat_map(|az| lock_files(az)).any(is_of_writer) || slots.iter().any(has_reserve) {
        SlotContents::Emptied
    } else {
        SlotContents::Nothing
    };
    Ok(decide(contents, unmounted(&slots)))
}

/// A disk that should hold one of these paths, and is not mounted.
fn unmounted(paths: &[PathBuf]) -> Option<MountPoint> {
    let mut named = mount_table::named(Path::new("/"));
    let written = named.clone();
    let resolve = |point: &MountPoint| MountPoint { path: mount_table::resolved(&point.path), ..point.clone() };
    // Resolve the mount points with a timeout, because one of their disks may hang. After a timeout, the unresolved
    // paths are used.
    let resolved = in_time(Path::new("/etc/fstab"), move |_| Ok(written.iter().map(resolve).collect::<Vec<_>>()));
    named.extend(resolved.into_iter().flatten());
    paths.iter().find_map(|path| mount_table::unmounted(path, &named)).cloned()
}

impl From<MountPoint> for OpenError {
    fn from(MountPoint { path, named_in }: MountPoint) -> OpenError {
        OpenError::NotMounted { path, named_in }
    }
}

/// Whether the directories of all AZs respond before a timeout. An error counts as a response.
pub(crate) fn answers(at: &Placement) -> Result<bool, OpenError> {
    let (_, silent) = each_az(az_paths(at)?.all(), |az| drop(fs::read_dir(az).map(Iterator::count)));
    Ok(silent == SlotSet::NONE)
}

/// See [`Volume::in_new_directory`](crate::Volume::in_new_directory).
pub(crate) fn in_new_directory<R, E: From<OpenError>>(
    at: &Placement,
    make: impl FnOnce() -> Result<R, E>,
) -> Result<R, E> {
    let [directory] = at.paths() else { return make() };
    if !fs::symlink_metadata(directory).is_err_and(|e| e.kind() == io::ErrorKind::NotFound) {
        return make();
    }
    if let Some(point) = unmounted(&[std::path::absolute(directory).map_err(io_at(directory))?]) {
        return Err(OpenError::from(point).into());
    }
    let above = directory.parent().filter(|above| !above.as_os_str().is_empty()).unwrap_or(Path::new("."));
    match Owner::of_new_volume(&[above]).and_then(|owner| owner.without_mode().make_dir(directory)) {
        Ok(()) => (),
        Err(e) if e.kind() == io::ErrorKind::AlreadyExists => return make(),
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Err(OpenError::Missing(above.into()).into()),
        Err(e) => return Err(io_at(directory)(e).into()),
    }
    let result = match sync_name(directory) {
        Ok(()) => make(),
        Err(e) => Err(io_at(directory)(e).into()),
    };
    if result.is_err() {
        // Clean up the directory that was just created. This removes it only if it is empty.
        let _ = fs::remove_dir(directory);
    }
    result
}

fn open_directory(path: &Path) -> io::Result<File> {
    File::options().read(true).custom_flags(libc::O_DIRECTORY).open(path)
}

/// Makes a directory's own name durable.
pub(crate) fn sync_name(directory: &Path) -> io::Result<()> {
    let opened = open_directory(directory)?;
    if is_mount_point(&opened) {
        return Ok(());
    }
    match sync_dir(&directory.join("..")) {
        // If this process has no permission to open the parent directory, sync the whole file system instead.
        Err(e) if e.kind() == io::ErrorKind::PermissionDenied => os::file::sync_name(opened),
        synced => synced,
    }
}

/// A lock on a location's first directory, held while examining the location and creating a volume there. It only
/// spares concurrent callers the errors of a race: the writer's locks and claims protect the data.
pub(crate) struct CreationTurn(Option<File>);

impl CreationTurn {
    /// Waits at most `timeout` for the lock on the directory where a volume is to be created. Proceeds without the lock
    /// after that, or if locking is not possible.
    pub fn take(at: &Placement, timeout: Duration) -> CreationTurn {
        let directory = at.paths().first().and_then(|first| open_directory(first).ok());
        let begun = clock::now();
        let is_taken = |directory: &File| matches!(directory.try_lock(), Err(TryLockError::WouldBlock));
        while directory.as_ref().is_some_and(is_taken) && clock::since(begun) < timeout {
            clock::sleep(PAUSE);
        }
        CreationTurn(directory)
    }
}

impl Drop for CreationTurn {
    fn drop(&mut self) {
        // Unlock explicitly, because a child between fork and exec has a copy of the descriptor.
        if let Some(directory) = &self.0 {
            let _ = directory.unlock();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_is_created_only_where_nothing_was_and_no_disk_is_missing() {
        let point = MountPoint { path: "/disk".into(), named_in: "/etc/fstab".into() };
        let not_mounted = PlaceVerdict::NotMounted(point.clone());
        // The verdicts with all disks mounted, and with one that is not.
        let table = [
            (SlotContents::Nothing, PlaceVerdict::Create, not_mounted.clone()),
            (SlotContents::Emptied, PlaceVerdict::Emptied, not_mounted),
            (SlotContents::Something, PlaceVerdict::Open, PlaceVerdict::Open),
        ];
        for (contents, with_disks, without) in table {
            assert_eq!((decide(contents, None), decide(contents, Some(point.clone()))), (with_disks, without));
        }
    }
}
