//! Deletes the files of a named fork: its directories, and its slots that were moved elsewhere.
//!
//! If an AZ is away, the others get a mark. So the directory that comes back is known to be a remainder, also without a
//! key, and the next scrub deletes it.

use crate::base::lsn::Slot;
use crate::config::placement::{FORKS, Placement};
use crate::engine::disk::file::sync_dir;
use crate::engine::disk::owner;
use crate::engine::format::file_name::{FileName, SETTINGS};
use crate::engine::slot::fork_places::{self, DirectoryLocks, REMOVED, has_slots};
use crate::engine::slot::fork_swap::ForkSwap;
use crate::engine::slot::placement::{Azs, io_at};
use crate::engine::slot::replace::volume_in;
use crate::error::OpenError;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use uuid::Uuid;

/// Deletes the files of a fork. Returns whether it had a directory. The caller has [`DirectoryLocks::of_change`].
pub(crate) fn delete(parent: &Azs, name: &str) -> Result<bool, OpenError> {
    let azs: Vec<&PathBuf> = parent.present().into_iter().flatten().collect();
    let directories: Vec<PathBuf> = azs.iter().map(|az| az.join(FORKS).join(name)).collect();
    let swap = ForkSwap { parent, name };
    if swap.has_begun() { swap.finish() } else { swap.delete_new().and_then(|()| swap.delete_old()) }?;
    let was_there = delete_directories(&directories)?;
    let has_all = azs.iter().filter(|az| has_slots(az)).count() == parent.paths.len();
    for az in azs {
        let forks = az.join(FORKS);
        let mark = forks.join(format!("{REMOVED}{name}"));
        if has_all {
            unless_missing(fs::remove_file(&mark)).map_err(io_at(&mark))?;
        } else if was_there && forks.is_dir() && !mark.exists() {
            owner::create_file(&mark, 0o666).and_then(|file| file.sync_all()).map_err(io_at(&mark))?;
        }
        // It stays while it has other entries.
        let changed = if fs::remove_dir(&forks).is_ok() || !forks.exists() { az } else { &forks };
        sync_dir(changed).map_err(io_at(changed))?;
    }
    Ok(was_there)
}

/// Deletes the AZs of one fork, with its moved slots. Returns whether there was one.
pub(super) fn delete_directories(directories: &[PathBuf]) -> Result<bool, OpenError> {
    let id = identity(directories);
    let mut was_there = false;
    for own in directories {
        delete_moved_slots(own, id)?;
        was_there |= unless_missing(fs::remove_dir_all(own)).map_err(io_at(own))?.is_some();
    }
    Ok(was_there)
}

/// Deletes the marks of an earlier fork of this name, once the new one has its directories.
pub(crate) fn unmark(fork: &Placement, name: &str) -> Result<(), OpenError> {
    for forks in fork.paths().iter().filter_map(|own| own.parent()) {
        let mark = forks.join(format!("{REMOVED}{name}"));
        if unless_missing(fs::remove_file(&mark)).map_err(io_at(&mark))?.is_some() {
            sync_dir(forks).map_err(io_at(forks))?;
        }
    }
    Ok(())
}

/// Deletes the remainders of forks that were removed while an AZ was away. It waits for no other process.
pub(crate) fn finish(parent: &Azs) -> Result<(), OpenError> {
    if fork_places::partly_removed(parent)?.is_empty() {
        return Ok(());
    }
    let _alone = DirectoryLocks::of_change_at_once(parent)?;
    fork_places::partly_removed(parent)?.iter().try_for_each(|name| delete(parent, name).map(drop))
}

/// The fork's identity by its slots, and if possible by one that was not moved.
pub(super) fn identity(directories: &[PathBuf]) -> Option<Uuid> {
    let slots = directories.iter().flat_map(|own| Slot::ALL.map(|slot| own.join(format!("slot-{slot}"))));
    let (moved, inside): (Vec<PathBuf>, Vec<PathBuf>) = slots.partition(|slot| slot.is_symlink());
    inside.iter().chain(&moved).find_map(|slot| volume_in(slot))
}

/// Deletes the slots to which the links in a fork's AZ lead, unless another volume lies there now.
fn delete_moved_slots(own: &Path, id: Option<Uuid>) -> Result<(), OpenError> {
    for entry in unless_missing(fs::read_dir(own)).map_err(io_at(own))?.into_iter().flatten() {
        let link = entry.map_err(io_at(own))?.path();
        let is_slot = link.file_name().is_some_and(|name| name.to_string_lossy().starts_with("slot-"));
        // A link without a target leads to a disk that is lost, or not mounted.
        let Some(target) = fs::canonicalize(&link).ok().filter(|_| is_slot && link.is_symlink()) else { continue };
        // A slot may be blank, but the link `slot-<s>.replaced-<n>` may lead to anything by now.
        if volume_in(&target).map_or(link.extension().is_none(), |found| Some(found) == id) {
            delete_slot(&target).map_err(io_at(&target))?;
        }
    }
    Ok(())
}

/// Deletes only the files that a slot has. Superblocks go last, so that a second try knows whose they are.
pub(super) fn delete_slot(slot: &Path) -> io::Result<()> {
    let mut names = Vec::new();
    for entry in fs::read_dir(slot)? {
        names.extend(entry?.file_name().into_string().ok());
    }
    names.retain(|name| FileName::parse(name).is_some() || name.trim_end_matches(".new") == SETTINGS);
    names.sort_by_key(|name| matches!(FileName::parse(name), Some(FileName::Epoch(_))));
    names.iter().try_for_each(|name| fs::remove_file(slot.join(name)))?;
    sync_dir(slot)?;
    // These stay if they have other files, or if this account may not delete them.
    let forks = slot.parent().filter(|above| above.ends_with(FORKS));
    [slot].into_iter().chain(forks).for_each(|directory| drop(fs::remove_dir(directory)));
    Ok(())
}

pub(super) fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}
