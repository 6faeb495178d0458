//! Reads superblocks to find out which volume a directory holds.

use crate::base::bugs::seeded_bug;
use crate::config::placement::FORKS;
use crate::engine::format::file_name::{FileName, is_beside_slots, is_system_entry};
use crate::engine::format::superblock::{Geometry, Superblock};
use crate::engine::slot::forks::directories::ForkTree;
use crate::engine::slot::forks::files::{ForkFiles, slots_in};
use crate::engine::slot::placement::io_at;
use crate::error::OpenError;
use std::io;
use std::path::{Path, PathBuf};
use uuid::Uuid;

/// Returns the first value among the results of reading some files. If there is no value, returns the first error, if
/// any, because an unreadable file could belong to any volume.
fn first_found<T, E>(results: impl Iterator<Item = Result<Option<T>, E>>) -> Result<Option<T>, E> {
    let mut failure = None;
    for result in results {
        match result {
            Ok(Some(found)) => return Ok(Some(found)),
            Ok(None) => (),
            Err(e) => failure = failure.or(Some(e)),
        }
    }
    match failure {
        Some(e) => Err(e),
        None => Ok(None),
    }
}

fn is_absent(e: &io::Error) -> bool {
    matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

/// The geometry of the volume to which a slot belongs, taken from any valid superblock.
pub(crate) fn of_slot(files: &dyn ForkFiles, slot: &Path) -> Result<Option<Geometry>, OpenError> {
    let names = match files.names(slot) {
        Err(e) if is_absent(&e) => return Ok(None),
        listed => listed.map_err(io_at(slot))?,
    };
    let read = |name: &String| match files.read_superblock(&slot.join(name)) {
        Ok(bytes) => Ok(Superblock::newest(&bytes).ok().map(|superblock| superblock.geometry)),
        Err(e) if is_absent(&e) => Ok(None),
        Err(e) => Err(io_at(&slot.join(name))(e)),
    };
    first_found(names.iter().filter(|name| matches!(FileName::parse(name), Some(FileName::Epoch(_)))).map(read))
}

/// Reads a fork's geometry (its identity and fixed layout) from a slot in the fork's AZ directories. Slots that are
/// links to other disks are tried last.
pub(super) fn of_fork(files: &dyn ForkFiles, directories: &[PathBuf]) -> Result<Option<Geometry>, OpenError> {
    let slots = directories.iter().flat_map(|own| slots_in(own));
    let (moved, inside): (Vec<PathBuf>, Vec<PathBuf>) = slots.partition(|slot| files.is_link(slot));
    first_found(inside.iter().chain(&moved).map(|slot| of_slot(files, slot)))
}

/// Whether the AZ holds only slots of forks other than `id`. Slots without a superblock are ignored, and at least one
/// slot must remain.
pub(super) fn has_only_other_forks(files: &dyn ForkFiles, az: &Path, id: Uuid) -> Result<bool, OpenError> {
    let mut found = Vec::new();
    for slot in slots_in(az) {
        found.extend(of_slot(files, &slot)?);
    }
    Ok(!found.is_empty() && found.iter().all(|other| other.is_fork && other.log != id))
}

/// Whether this name is expected in a fork's AZ directory. All hidden files are accepted, because desktop environments
/// create them anywhere.
fn may_be_in_az(name: &str) -> bool {
    name.starts_with("slot-")
        || name.starts_with('.')
        || name == FORKS
        || is_beside_slots(name)
        || is_system_entry(name)
}

impl ForkTree<'_> {
    /// Checks that the directories of the fork `name` are safe to delete. They must hold a fork or the remains of a
    /// fork, and that fork's ID must not be in `others`.
    pub(super) fn check_owner(self, name: &str, others: &[Uuid]) -> Result<(), OpenError> {
        seeded_bug!(OwnerUnchecked: return Ok(()));
        let refuse = |path: &Path, what: &str| {
            let path = path.display();
            Err(OpenError::Placement(format!("{path}: {what}, so nothing was deleted; move it away, and try again")))
        };
        let directories = self.existing(name)?;
        for own in &directories {
            let names = self.files.names(own).map_err(io_at(own))?;
            if let Some(unexpected) = names.iter().find(|name| !may_be_in_az(name)) {
                return refuse(&own.join(unexpected), "is not a file of a fork");
            }
        }
        for slot in directories.iter().flat_map(|own| slots_in(own)) {
            // Assume that an unreadable slot belongs to the same fork as the other slots.
            let Ok(Some(found)) = of_slot(self.files, &slot) else { continue };
            if others.contains(&found.log) {
                return refuse(&slot, "belongs to a fork with another name");
            }
            // Refuse to delete a slot of a volume that is not a fork. A symbolic link to such a slot is harmless,
            // because only the link will be deleted.
            if !found.is_fork && !self.files.is_link(&slot) {
                return refuse(&slot, "belongs to a volume that is not a fork");
            }
        }
        Ok(())
    }
}
