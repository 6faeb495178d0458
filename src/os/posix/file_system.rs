//! The facts about a file system. POSIX reports few: not its identity, and not the disks below it.

use crate::os::posix::system;
use crate::os::{BlockDevice, DirectIo, DirectoryPlace, Locality};
use rustix::fs::AtFlags;
use std::collections::BTreeSet;
use std::io;
use std::num::NonZeroU64;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

pub const MOUNT_UNITS: &[&str] = &[];

pub fn name(at: impl AsFd) -> rustix::io::Result<&'static str> {
    system::name(at)
}

pub fn locality(kind: &str) -> Locality {
    system::locality(kind)
}

pub fn direct_io(_: impl AsFd) -> DirectIo {
    DirectIo::Cached
}

pub fn has_lost_direct_io(_: impl AsFd) -> bool {
    true
}

pub fn direct_io_in(_: &Path) -> io::Result<DirectIo> {
    Ok(DirectIo::Cached)
}

pub fn identity(_: impl AsFd) -> u64 {
    0
}

pub fn place(directory: impl AsFd, path: &str) -> rustix::io::Result<DirectoryPlace> {
    let stat = rustix::fs::statat(directory, path, AtFlags::empty())?;
    Ok(DirectoryPlace { device: stat.st_dev as _, inode: stat.st_ino as _, is_mount_root: None })
}

/// A file system counts as a disk of its own.
pub fn disks(at: impl AsFd) -> rustix::io::Result<BTreeSet<PathBuf>> {
    Ok([format!("device {}", rustix::fs::fstat(at)?.st_dev).into()].into())
}

pub fn disks_of_image(_: &Path) -> BTreeSet<PathBuf> {
    BTreeSet::new()
}

pub fn btrfs_quota_left(_: impl AsFd, _enough: u64) -> rustix::io::Result<Option<u64>> {
    Ok(None)
}

pub fn gains_from_zeroing(_: impl AsFd) -> rustix::io::Result<bool> {
    Ok(false)
}

pub fn devices(_: impl AsFd) -> Vec<BlockDevice> {
    Vec::new()
}

pub fn flush_device(_: impl AsFd) -> rustix::io::Result<Option<NonZeroU64>> {
    Ok(None)
}
