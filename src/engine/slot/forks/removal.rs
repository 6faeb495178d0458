//! Deletes the files of a named fork: its directories, and its slots that were moved elsewhere.
//!
//! If an AZ is unavailable, the other AZs get a `.removed-` file. When the AZ returns, that file identifies the fork's
//! directory there as a leftover, even without an encryption key, and the next scrub deletes it.

use crate::config::placement::FORKS;
use crate::engine::format::file_name::{FileName, is_metadata};
use crate::engine::format::superblock::Geometry;
use crate::engine::slot::forks::directories::{ForkTree, REMOVED};
use crate::engine::slot::forks::files::{ForkFiles, slots_in, unless_missing};
use crate::engine::slot::forks::identity;
use crate::engine::slot::forks::places::{DirectoryLocks, is_busy};
use crate::engine::slot::forks::swap::ForkSwap;
use crate::engine::slot::placement::{Azs, io_at};
use crate::error::OpenError;
use std::io;
use std::path::{Path, PathBuf};
use uuid::Uuid;

/// Deletes the leftovers of forks that were removed while an AZ was away. Does not wait for other processes.
pub(crate) fn finish(parent: &Azs) -> Result<(), OpenError> {
    let tree = ForkTree::of(parent);
    if tree.partly_removed()?.is_empty() && tree.made_without_an_az()?.is_empty() {
        return Ok(());
    }
    let _lock = DirectoryLocks::of_change_at_once(parent)?;
    tree.finish_removals()
}

/// Sets aside the forks of a history that a copy of their parent has overwritten. While a fork is being opened or changed,
/// this is left to the next creation of such a name.
pub(crate) fn set_later_aside(parent: &Azs, pinned: &[(Uuid, String)]) -> Result<(), OpenError> {
    match DirectoryLocks::of_change_at_once(parent) {
        Ok(_locks) => ForkTree::of(parent).set_unpinned_aside(pinned),
        Err(e) if is_busy(&e) => Ok(()),
        Err(e) => Err(e),
    }
}

impl ForkTree<'_> {
    /// Deletes the files of the fork `name`, unless they belong to one of the forks in `others`. Returns whether the
    /// fork had a directory. The caller must hold [`DirectoryLocks::of_change`].
    pub fn delete(self, name: &str, others: &[Uuid]) -> Result<bool, OpenError> {
        let files = self.files;
        self.check_owner(name, others)?;
        let swap = ForkSwap { tree: self, name };
        if swap.has_begun()? {
            swap.finish()?;
        }
        swap.delete_new()?;
        swap.delete_old()?;
        let directories = self.existing(name)?;
        delete_directories(files, &directories)?;
        let was_there = !directories.is_empty();
        let has_all = self.az_away().is_none();
        if has_all {
            self.unmark(name)?;
        }
        let mark = format!("{REMOVED}{name}");
        for az in self.in_reach() {
            let forks = az.join(FORKS);
            if !has_all && was_there && files.is_dir(&forks) && !files.exists(&forks.join(&mark)) {
                files.make_file(&forks, &mark).map_err(io_at(&forks.join(&mark)))?;
            }
            // Removing the directory `forks` fails harmlessly while it has other entries.
            let changed = if files.remove_dir(&forks).is_ok() || !files.exists(&forks) { az } else { &forks };
            files.sync_dir(changed).map_err(io_at(changed))?;
        }
        Ok(was_there)
    }

    /// Renames the directories of all forks that are not `pinned` to `.apart-<n>-<name>`, if a copy of the parent has
    /// overwritten a later history. They may be forks of that history, rather than the leftovers of a crash (I102). The
    /// caller must hold [`DirectoryLocks::of_change`].
    pub fn set_unpinned_aside(self, pinned: &[(Uuid, String)]) -> Result<(), OpenError> {
        let mut unpinned = self.names()?;
        unpinned.retain(|name| pinned.iter().all(|(_, own)| own != name));
        let has_files_aside = |slot: PathBuf| {
            self.files.names(&slot).is_ok_and(|names| names.iter().any(|name| name.contains(".apart-")))
        };
        if unpinned.is_empty() || !self.in_reach().flat_map(|az| slots_in(az)).any(has_files_aside) {
            return Ok(());
        }
        let others = Vec::from_iter(pinned.iter().map(|(id, _)| *id));
        for name in unpinned.iter().filter(|name| self.check_owner(name, &others).is_ok()) {
            for own in self.existing(name)? {
                let mut places = (0..u32::MAX).map(|n| own.with_file_name(format!(".apart-{n}-{name}")));
                let aside = places.find(|place| !self.files.exists(place)).unwrap_or_default();
                self.files.rename(&own, &aside).map_err(io_at(&own))?;
                sync_above(self.files, &own)?;
            }
        }
        Ok(())
    }

    /// Writes the file that marks a fork as removed in each reachable AZ.
    pub fn mark_removed(self, name: &str) -> Result<(), OpenError> {
        let mark = format!("{REMOVED}{name}");
        for az in self.in_reach() {
            let forks = az.join(FORKS);
            if !self.files.is_dir(&forks) {
                self.files.make_dir(&forks, az).map_err(io_at(&forks))?;
                self.files.sync_dir(az).map_err(io_at(&forks))?;
            }
            if !self.files.exists(&forks.join(&mark)) {
                self.files.make_file(&forks, &mark).map_err(io_at(&forks))?;
                self.files.sync_dir(&forks).map_err(io_at(&forks))?;
            }
        }
        Ok(())
    }

    /// Deletes the files that mark an earlier fork of this name as removed.
    pub fn unmark(self, name: &str) -> Result<(), OpenError> {
        for mark in self.existing(&format!("{REMOVED}{name}"))? {
            self.files.remove_file(&mark).map_err(io_at(&mark))?;
            sync_above(self.files, &mark)?;
        }
        Ok(())
    }

    /// Deletes the leftover directory of a removed fork, which [`superseded_by`](Self::superseded_by) has found.
    pub fn delete_superseded(self, name: &str, directory: &Path) -> Result<(), OpenError> {
        self.check_owner(name, &[])?;
        delete_directories(self.files, &[directory.into()])?;
        sync_above(self.files, directory)?;
        // Delete the files that mark the fork as removed only if all AZs are present. Otherwise they would remain in
        // only some AZs.
        if self.az_away().is_none() { self.unmark(name) } else { Ok(()) }
    }

    /// Deletes the leftovers of removed forks, for [`finish`]. Does nothing unless all AZs are available, because the
    /// missing AZ might show that a `.removed-` file, which marks a fork as removed, is out of date.
    pub fn finish_removals(self) -> Result<(), OpenError> {
        if self.az_away().is_some() {
            return Ok(());
        }
        for (name, id) in self.made_without_an_az()? {
            match self.superseded_by(&name, id)? {
                Some(directory) => self.delete_superseded(&name, &directory)?,
                None => self.unmark(&name)?,
            }
        }
        for name in &self.partly_removed()? {
            self.delete(name, &[])?;
        }
        Ok(())
    }
}

pub(super) fn sync_above(files: &dyn ForkFiles, path: &Path) -> Result<(), OpenError> {
    let Some(above) = path.parent() else { return Ok(()) };
    files.sync_dir(above).map_err(io_at(above))
}

/// Deletes the AZ directories of one fork. Its slots on other disks are deleted first, while the remaining slots still
/// show which fork this is.
pub(super) fn delete_directories(files: &dyn ForkFiles, directories: &[PathBuf]) -> Result<(), OpenError> {
    let fork = identity::of_fork(files, directories)?.filter(|found| found.is_fork);
    for own in directories {
        delete_moved_slots(files, own, fork)?;
    }
    for own in directories {
        unless_missing(files.remove_tree(own)).map(drop).map_err(io_at(own))?;
    }
    Ok(())
}

/// Deletes a fork's slots that were moved elsewhere, by following the symbolic links in one of the fork's directories.
/// Skips a link whose target now belongs to another volume.
fn delete_moved_slots(files: &dyn ForkFiles, own: &Path, fork: Option<Geometry>) -> Result<(), OpenError> {
    let names = unless_missing(files.names(own)).map_err(io_at(own))?.unwrap_or_default();
    for link in names.iter().filter(|name| name.starts_with("slot-")).map(|name| own.join(name)) {
        // Skip a symbolic link whose target does not exist, because its disk is lost or not mounted.
        let Some(target) = files.link_target(&link) else { continue };
        let is_own = match identity::of_slot(files, &target) {
            Ok(Some(found)) => Some(found) == fork,
            // A directory without a superblock may be a blank slot, so delete it if a slot's current link points to it.
            // Keep it if the link is an old one (`slot-<s>.replaced-<n>`), which may point to anything.
            Ok(None) => link.extension().is_none(),
            Err(_) if link.extension().is_some() => false,
            Err(e) => return Err(e),
        };
        if is_own {
            delete_slot(files, &target).map_err(io_at(&target))?;
        }
    }
    Ok(())
}

/// Deletes a slot's own files, and no others. Superblocks go last, so that a retry knows which volume the files belong
/// to.
pub(super) fn delete_slot(files: &dyn ForkFiles, slot: &Path) -> io::Result<()> {
    let mut names = files.names(slot)?;
    names.retain(|name| FileName::parse(name).is_some() || is_metadata(name));
    names.sort_by_key(|name| matches!(FileName::parse(name), Some(FileName::Epoch(_))));
    for name in &names {
        files.remove_file(&slot.join(name))?;
    }
    files.sync_dir(slot)?;
    // Ignore errors: the slot's directory and `forks` stay if they have other files, or if this account may not delete
    // them.
    let _ = files.remove_dir(slot);
    if let Some(forks) = slot.parent()
        && forks.ends_with(FORKS)
    {
        let _ = files.remove_dir(forks);
    }
    Ok(())
}
