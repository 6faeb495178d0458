//! Finds out on which mount a slot's directory lies.

use crate::engine::disk::file_system;
use crate::engine::format::file_name::is_system_entry;
use crate::engine::quorum::mounts::SlotMount;
use crate::os;
use rustix::fs::Dir;
use rustix::io::Errno;
use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;

/// The maximum number of ancestor directories of a slot that are examined.
const DEPTH_MAX: u8 = 100;

/// The mount on which `dir` lies, or `None` if it is unknown. `dir` is `depth` levels above a slot's directory, so a
/// `depth` of 0 means the slot's directory itself.
///
/// The search goes up from the open directory and not from its path, because the path may lead to a different directory
/// at any time.
pub(crate) fn mount_of(dir: impl AsFd, depth: u8) -> io::Result<Option<SlotMount>> {
    let dir = dir.as_fd();
    let mut path = String::from(".");
    let mut here = os::file_system::place(dir, &path)?;
    for depth in depth..DEPTH_MAX {
        path += "/..";
        let above = match os::file_system::place(dir, &path) {
            // Report the mount as unknown if this process has no permission to enter an ancestor directory.
            Err(Errno::ACCESS) => return Ok(None),
            above => above?,
        };
        let is_top = (above.device, above.inode) == (here.device, here.inode);
        let is_mount = here.is_mount_root.unwrap_or(above.device != here.device);
        if is_top || is_mount {
            return Ok(Some(SlotMount { own: !is_top, depth, file_system: os::file_system::identity(dir) }));
        }
        here = above;
    }
    Ok(None)
}

/// Whether an open directory is the root of a file system that was mounted there.
pub(crate) fn is_mount_point(dir: impl AsFd) -> bool {
    matches!(mount_of(dir, 0), Ok(Some(SlotMount { own: true, depth: 0, .. })))
}

/// Whether an open directory is the root of a mounted file system that is empty and survives a restart.
pub(crate) fn is_new_disk(dir: &OwnedFd) -> bool {
    let is_persistent = || os::file_system::name(dir).is_ok_and(|kind| !file_system::is_volatile(kind));
    let is_expected = |name: &[u8]| matches!(name, b"." | b"..") || is_system_entry(OsStr::from_bytes(name));
    let is_empty = |entries: Dir| {
        entries.into_iter().all(|entry| entry.is_ok_and(|entry| is_expected(entry.file_name().to_bytes())))
    };
    is_mount_point(dir) && is_persistent() && Dir::read_from(dir).is_ok_and(is_empty)
}
