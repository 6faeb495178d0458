//! Recognises the files of a creation or a clone that was cut short, and removes them, so that the same directories can
//! be used again.

use crate::base::lsn::SLOTS;
use crate::config::placement::FORKS;
use crate::engine::disk::file::sync_dir;
use crate::engine::format::file_name::{FileName, is_record_file, is_system_entry};
use crate::engine::format::superblock::{self, Superblock};
use crate::engine::quorum::READ_QUORUM;
use crate::error::SuperFault;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// The files that an interrupted creation or clone may have left in the slots' directories.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LeftOver {
    /// The directories hold nothing, or only claims and too few superblocks for an open. So no volume was ever there.
    Formatting,
    /// A clone that is marked as unfinished.
    Clone,
}

/// Whether everything in the slots' directories may be deleted to make room for a new volume. `clone` is true if the
/// new volume is a clone.
pub(crate) fn may_be_cleared(slots: &[PathBuf; SLOTS], clone: bool) -> bool {
    examine(slots).is_some_and(|found| clone || found == LeftOver::Formatting)
}

/// Examines the slots' directories. None if they hold anything else, such as a volume or other files.
pub(crate) fn examine(slots: &[PathBuf; SLOTS]) -> Option<LeftOver> {
    let mut found = LeftOver::Formatting;
    let mut has_log = false;
    let mut first_superblocks = 0;
    for slot in slots {
        // A link means that the slot was moved to another disk, so the volume has been in use. The exception is a fork,
        // whose slots may be links from its creation on.
        let is_of_fork = slot.ancestors().nth(2).is_some_and(|forks| forks.ends_with(FORKS));
        if slot.is_symlink() && !(is_of_fork && slot.is_dir()) {
            return None;
        }
        let entries = match fs::read_dir(slot) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => continue,
            other => other.ok()?,
        };
        for entry in entries {
            let entry = entry.ok()?;
            if is_system_entry(entry.file_name()) || is_record(&entry) {
                continue;
            }
            match entry.file_name().to_str().and_then(FileName::parse)? {
                FileName::Claim(_) | FileName::Reserve | FileName::LastSegment => (),
                FileName::Segment(_) | FileName::Cold(_) | FileName::Tail(_) => has_log = true,
                FileName::Epoch(_) => match Superblock::newest(&read_superblock(&entry.path()).ok()?) {
                    Ok(superblock) if superblock.unfinished => found = LeftOver::Clone,
                    Ok(superblock) if is_first(&superblock) => first_superblocks += 1,
                    Err(SuperFault::Damaged) => (),
                    _ => return None,
                },
            }
        }
    }
    // Creating a volume makes all six slot directories first. So if one is missing, these files may belong to a real
    // volume whose other slots are on an unavailable disk.
    let is_interrupted = found == LeftOver::Formatting && slots.iter().all(|slot| slot.is_dir());
    if first_superblocks >= if is_interrupted { READ_QUORUM } else { 1 } {
        return None;
    }
    // Log files without a superblock could be a damaged volume, so they count as leftovers only in an unfinished clone.
    (found == LeftOver::Clone || !has_log).then_some(found)
}

fn is_record(entry: &fs::DirEntry) -> bool {
    entry.file_name().to_str().is_some_and(is_record_file)
}

/// Whether this is the first superblock of a new volume, which is written before there is any log.
fn is_first(superblock: &Superblock) -> bool {
    (superblock.number, superblock.version) == (1, 1) && superblock.upstream.is_none()
}

pub(crate) fn read_superblock(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(2 * superblock::PLACE as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Removes all files of the slots. Superblocks go last, so that if the removal is interrupted, the next attempt still
/// recognizes the files as left over.
pub(crate) fn clear(slots: &[PathBuf; SLOTS]) -> Result<(), (PathBuf, io::Error)> {
    for superblocks in [false, true] {
        for slot in slots {
            clear_slot(slot, superblocks).map_err(|e| (slot.clone(), e))?;
        }
    }
    Ok(())
}

fn clear_slot(slot: &Path, superblocks: bool) -> io::Result<()> {
    let entries = match fs::read_dir(slot) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
        other => other?,
    };
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name().to_str().and_then(FileName::parse);
        if name.is_some_and(|name| matches!(name, FileName::Epoch(_)) == superblocks) || is_record(&entry) {
            fs::remove_file(entry.path())?;
        }
    }
    sync_dir(slot)
}
