//! Replaces a slot's directory by one in another place: the slot's name in the AZ becomes a link to it.
//!
//! 1. The link is made as `slot-<s>.new`.
//! 2. The old directory becomes `slot-<s>.replaced-<n>`. The user may delete it.
//! 3. The link gets the slot's name, and the AZ's directory is synced.
//!
//! An AZ's directory is replaced in the same way, by a directory that already holds its slots.
//!
//! After a crash between two steps either the old slot is there, or the slot is missing and its error says to replace
//! it again. Bringing the data to the new directory is left to the writer, which treats it as a blank slot.

use crate::base::lsn::Slot;
use crate::engine::disk::file::sync_dir;
use crate::engine::disk::mount;
use crate::engine::disk::owner::{self, Owner};
use crate::engine::format::file_name::{FileName, is_system_entry};
use crate::engine::format::superblock::{self, Superblock};
use crate::engine::slot::fork_places;
use crate::engine::slot::placement::{Azs, in_time, probe};
use crate::engine::slot::set_aside::move_to;
use crate::error::{OpenError, ReplaceError};
use rustix::fs::CWD;
use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use uuid::Uuid;

/// How often the files of an old directory are moved away before new ones in it fail the replacement.
const MOVE_ROUNDS_MAX: u32 = 100;

fn io_at(path: &Path) -> impl Fn(io::Error) -> ReplaceError + '_ {
    move |source| ReplaceError::Io { path: path.to_path_buf(), source }
}

/// Examines a directory of the volume. None if its disk hangs, which may be the reason for the replacement.
fn ask<T: Send + 'static>(directory: &Path, call: impl FnOnce(&Path) -> Option<T> + Send + 'static) -> Option<T> {
    in_time(directory, |directory| Ok(call(directory))).ok()?
}

/// A replacement of a slot's or an AZ's directory that was checked and can be carried out.
#[derive(Debug)]
pub(crate) struct Replacement {
    owner: Owner,
    /// The path that is replaced: that of a slot in its AZ, or that of the AZ itself.
    place: PathBuf,
    /// The new directory, absolute and without links.
    target: PathBuf,
}

impl Azs {
    /// Checks whether `directory` can take the place of the slot's directory. Changes nothing.
    pub fn replacement(&self, slot: Slot, directory: &Path, volume: Uuid) -> Result<Replacement, ReplaceError> {
        if !Slot::ALL.contains(&slot) {
            return Err(ReplaceError::NoSuchSlot(slot));
        }
        let place = self.slot(slot);
        let az = &self.paths[self.paths.az_of(slot)];
        if ask(az, |az| az.is_dir().then_some(())).is_none() {
            return Err(ReplaceError::NoAz { slot, az: az.clone() });
        }
        let real = |path: &Path| ask(path, |path| fs::canonicalize(path).ok());
        let target = absolute(directory)?;
        if real(&place).is_some_and(|old| old == target) {
            return Err(ReplaceError::Same { slot, path: target });
        }
        let own = self.paths.iter().cloned().chain(self.slots());
        for own in own.filter_map(|path| real(&path)) {
            if target.starts_with(&own) {
                return Err(ReplaceError::Inside { path: target, own });
            }
        }
        // If another volume's disk is mounted as this AZ, it must not be changed.
        let slots = self.paths.slots_in(self.paths.az_of(slot)).iter();
        if let Some(other) = slots.filter_map(|s| ask(&self.slot(s), volume_in)).find(|id| *id != volume) {
            return Err(ReplaceError::Foreign { az: az.clone(), volume: other });
        }
        if target.is_dir() {
            must_be_empty(&target)?;
        } else if target.exists() {
            return Err(ReplaceError::NotADirectory(target));
        }
        let above = target.parent().unwrap_or(&target);
        self.check_disk(if target.is_dir() { &target } else { above })?;
        // If the new location is a mount point, put the slot in a subdirectory. While its disk is not mounted, the
        // mount point itself would look like a blank slot.
        let is_mount_point = fs::File::open(&target).is_ok_and(mount::is_mount_point);
        let target = match place.file_name() {
            Some(name) if is_mount_point => target.join(name),
            _ => target,
        };
        self.check_owner_can_reach(&target, az)?;
        Ok(Replacement { target, place, owner: self.owner_at(az) })
    }

    /// Checks whether `directory` can take the place of an AZ's directory: all of its slots must lie there. Changes
    /// nothing. None if it is the AZ's directory already.
    pub fn az_replacement(
        &self,
        az: usize,
        directory: &Path,
        volume: Uuid,
    ) -> Result<Option<Replacement>, ReplaceError> {
        let slots = self.paths.slots_in(az);
        let place = self.paths[az].clone();
        let target = absolute(directory)?;
        if fs::canonicalize(&place).is_ok_and(|old| old != target) && !fork_places::are_moved(&place, &target, slots) {
            return Err(ReplaceError::HasForks(place));
        }
        for slot in slots.iter() {
            let path = target.join(format!("slot-{slot}"));
            match volume_in(&path) {
                Some(found) if found == volume => (),
                Some(volume) => return Err(ReplaceError::Foreign { az: target, volume }),
                None => return Err(ReplaceError::NotThere { slot, path }),
            }
        }
        let is_there = fs::canonicalize(&place).is_ok_and(|old| old == target);
        let owner = self.owner_at(&place);
        Ok((!is_there).then_some(Replacement { place, target, owner }))
    }

    /// The volume's owner. Prefers the account that owns the directory `az` now, unless that is root, because ownership
    /// can have changed since the volume was opened.
    fn owner_at(&self, az: &Path) -> Owner {
        Owner::at(az).ok().filter(|owner| !owner.is_root()).unwrap_or(self.owner)
    }

    /// Fails if the volume's owner cannot enter one of the directories above the new location `target`. Directories
    /// that also lie above the AZ are not checked.
    fn check_owner_can_reach(&self, target: &Path, az: &Path) -> Result<(), ReplaceError> {
        let owner = self.owner_at(az);
        let az = fs::canonicalize(az).map_err(io_at(az))?;
        for above in target.ancestors().skip(1).filter(|above| !az.starts_with(above)) {
            if rustix::fs::stat(above).is_ok_and(|stat| owner.is_shut_out_of(&stat)) {
                let why = format!("the volume's owner, user {}, cannot enter it: use `chmod` or `chown`", owner.user());
                return Err(io_at(above)(io::Error::new(io::ErrorKind::PermissionDenied, why)));
            }
        }
        Ok(())
    }

    /// Checks that the directory's file system is allowed for an AZ, and supports the direct I/O that the volume uses.
    fn check_disk(&self, directory: &Path) -> Result<(), ReplaceError> {
        let found = probe(directory, self.allow_volatile, self.allow_remote).map_err(|e| match e {
            OpenError::FileSystem { path, kind, why } => ReplaceError::FileSystem { path, kind, why },
            OpenError::Io { path, source } => ReplaceError::Io { path, source },
            other => ReplaceError::Io { path: directory.to_path_buf(), source: io::Error::other(other.to_string()) },
        })?;
        if found.direct.is_none() && !self.buffered() {
            let kind = found.file_system;
            let why = "the volume uses direct I/O, which is not supported there";
            return Err(ReplaceError::FileSystem { path: directory.to_path_buf(), kind, why });
        }
        let needs = found.direct.unwrap_or(0);
        let block = self.block();
        if needs > block {
            return Err(ReplaceError::Alignment { path: directory.to_path_buf(), needs, block });
        }
        Ok(())
    }
}

impl Replacement {
    /// Makes the new directory if it is missing, and puts it in the slot's place. Returns the new path of the old
    /// directory, if there was one.
    pub fn carry_out(&self) -> Result<Option<PathBuf>, ReplaceError> {
        let place = &self.place;
        let link = with_suffix(&self.place, "new");
        let az = place.parent().unwrap_or(place);
        if self.target.is_dir() {
            self.owner.take_directory(&self.target).map_err(io_at(&self.target))?;
        } else {
            self.owner.make_dir(&self.target).map_err(io_at(&self.target))?;
            let above = self.target.parent().unwrap_or(&self.target);
            sync_dir(above).map_err(io_at(above))?;
        }
        if link.is_symlink() {
            // Remove the symbolic link that an interrupted replacement of this directory has left behind.
            fs::remove_file(&link).map_err(io_at(&link))?;
        }
        self.owner.make_link(&self.target, &link).map_err(io_at(&link))?;
        let put = self.move_aside().and_then(|old| {
            move_to(CWD, &link, place).map_err(io_at(place))?;
            Ok(old)
        });
        if put.is_err() && place.symlink_metadata().is_ok() {
            // The replacement failed and the old directory is still in place, so remove the new link.
            let _ = fs::remove_file(&link);
        }
        sync_dir(az).map_err(io_at(az))?;
        put
    }

    /// Renames the old directory to the first name `<old>.replaced-<n>` that is free.
    fn move_aside(&self) -> Result<Option<PathBuf>, ReplaceError> {
        let name = |n: u32| with_suffix(&self.place, &format!("replaced-{n}"));
        for old in (0..).map(name) {
            match move_directory(&self.place, &old) {
                Ok(()) => return Ok(Some(old)),
                Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
                Err(e) if e.kind() == io::ErrorKind::AlreadyExists => (),
                Err(e) => return Err(io_at(&self.place)(e)),
            }
        }
        Ok(None)
    }
}

/// Appends a dot and `end` to the path's name.
fn with_suffix(path: &Path, end: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".");
    name.push(end);
    name.into()
}

/// Renames a slot's directory, but never over an existing one. In a container, overlayfs cannot rename a directory that
/// comes from the container's image, so the files are then moved one by one.
///
/// The superblocks are moved first. If the move is interrupted, their absence shows that the old directory is
/// incomplete.
fn move_directory(from: &Path, to: &Path) -> io::Result<()> {
    match move_to(CWD, from, to) {
        Err(e) if e.kind() == io::ErrorKind::CrossesDevices && !from.is_symlink() => (),
        other => return other,
    }
    owner::make_dir(to, from)?;
    empty_and_remove(from, to, || sync_dir(to))
}

/// Moves all files into the directory `to`, calls `sync`, and removes `from`. Jobs that the slot began before its
/// replacement can still create and delete files, so this repeats until the directory is empty.
fn empty_and_remove(from: &Path, to: &Path, sync: impl Fn() -> io::Result<()>) -> io::Result<()> {
    let is_superblock = |name: &OsString| matches!(name.to_str().and_then(FileName::parse), Some(FileName::Epoch(_)));
    let mut round = 1;
    loop {
        let mut files = fs::read_dir(from)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
        files.sort_by_key(|name| !is_superblock(name));
        for name in &files {
            let mut target = to.join(name);
            if target.symlink_metadata().is_ok() {
                // The file was created again, and must not overwrite the original.
                target = with_suffix(&target, &round.to_string());
            }
            match fs::rename(from.join(name), target) {
                Err(e) if e.kind() == io::ErrorKind::NotFound => (),
                moved => moved?,
            }
        }
        sync()?;
        match fs::remove_dir(from) {
            Err(e) if e.kind() == io::ErrorKind::DirectoryNotEmpty && round < MOVE_ROUNDS_MAX => round += 1,
            removed => return removed,
        }
    }
}

/// The path without links and dots. Its last component need not exist yet.
fn absolute(directory: &Path) -> Result<PathBuf, ReplaceError> {
    match fs::canonicalize(directory) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => (),
        other => return other.map_err(io_at(directory)),
    }
    let missing = || ReplaceError::Missing(directory.to_path_buf());
    let name = directory.file_name().ok_or_else(missing)?;
    if directory.is_symlink() {
        // A link whose target is missing points to a disk that is not mounted.
        return Err(missing());
    }
    let above = directory.parent().filter(|p| !p.as_os_str().is_empty()).unwrap_or(Path::new("."));
    Ok(fs::canonicalize(above).map_err(|_| missing())?.join(name))
}

fn must_be_empty(path: &Path) -> Result<(), ReplaceError> {
    for entry in fs::read_dir(path).map_err(io_at(path))? {
        if !is_system_entry(entry.map_err(io_at(path))?.file_name()) {
            return Err(ReplaceError::NotEmpty(path.to_path_buf()));
        }
    }
    Ok(())
}

/// The id of the volume that owns the files in a slot's directory, read from any valid superblock there.
pub(super) fn volume_in(slot: &Path) -> Option<Uuid> {
    let epochs = fs::read_dir(slot).ok()?.flatten().filter(|e| {
        let name = e.file_name();
        matches!(name.to_str().and_then(FileName::parse), Some(FileName::Epoch(_)))
    });
    epochs.into_iter().find_map(|e| {
        let file = fs::File::open(e.path()).ok()?;
        let mut place = vec![0; superblock::PLACE];
        [0, superblock::PLACE as u64].into_iter().find_map(|offset| {
            file.read_exact_at(&mut place, offset).ok()?;
            Some(Superblock::decode(&place).ok()?.geometry.volume)
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[test]
    fn files_that_appear_during_a_move_are_moved_too_and_overwrite_nothing() {
        for (late_writes, is_removed) in [(2, true), (MOVE_ROUNDS_MAX, false)] {
            let temp = tempfile::tempdir().unwrap();
            let from = temp.path().join("from");
            let to = temp.path().join("to");
            fs::create_dir(&from).unwrap();
            fs::create_dir(&to).unwrap();
            fs::write(from.join("file"), "original").unwrap();
            let left = Cell::new(late_writes);
            let write_late = || match left.replace(left.get().saturating_sub(1)) {
                0 => Ok(()),
                _ => fs::write(from.join("file"), "late"),
            };
            assert_eq!(empty_and_remove(&from, &to, write_late).is_ok(), is_removed);
            assert_eq!(from.exists(), !is_removed);
            assert_eq!(fs::read_to_string(to.join("file")).unwrap(), "original");
            assert_eq!(fs::read_to_string(to.join("file.3")).unwrap(), "late");
        }
    }
}
