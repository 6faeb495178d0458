//! Puts the slots of a new fork on the disks to which `replace` has moved those of its parent, or of the fork before a reset.
//!
//! The slot of the former fork stays until the reset is decided. So the new one begins in `.new` inside of it, and moves up then.

use crate::base::lsn::Slot;
use crate::config::placement::FORKS;
use crate::engine::disk::file::sync_dir;
use crate::engine::disk::owner;
use crate::engine::format::file_name::FileName;
use crate::engine::slot::fork_places::make_in;
use crate::engine::slot::fork_removal::{delete_slot, unless_missing};
use crate::engine::slot::placement::{Azs, io_at, slot_path};
use crate::engine::slot::replace::volume_in;
use crate::error::OpenError;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

const INNER: &str = ".new";
/// The most names that are tried where forks that were removed without this disk have left their files.
const NAMES_MAX: usize = 100;

/// Makes the links in the empty AZs `own`, for the fork `name`. Each comes before its directory, so that a removal finds all.
pub(crate) fn make(parent: &Azs, name: &str, own: &[PathBuf; 3]) -> Result<(), OpenError> {
    let former = parent.paths.each_ref().map(|az| az.join(FORKS).join(name));
    let moved_to = |slot: PathBuf| fs::canonicalize(&slot).ok().filter(|_| slot.is_symlink());
    for slot in Slot::ALL {
        let link = slot_path(own, slot);
        let link_to = |target: &Path| owner::make_link(target, &link, &own[slot.az()]).map_err(io_at(&link));
        if let Some(outer) = moved_to(slot_path(&former, slot)) {
            let target = outer.join(INNER);
            link_to(&target)?;
            unless_missing(delete_slot(&target)).map_err(io_at(&target))?;
            owner::make_dir(&target, &outer).and_then(|()| sync_dir(&outer)).map_err(io_at(&target))?;
        } else if let Some(of_parent) = moved_to(parent.slot(slot)) {
            let target = free_place(&of_parent.join(FORKS), name)?;
            link_to(&target)?;
            make_in(&of_parent, &target)?;
        }
    }
    Ok(())
}

fn free_place(forks: &Path, name: &str) -> Result<PathBuf, OpenError> {
    let names = [name.to_string()].into_iter().chain((1..NAMES_MAX).map(|number| format!(".{name}-{number}")));
    let is_free = |path: &PathBuf| fs::read_dir(path).map_or(true, |mut entries| entries.next().is_none());
    names.map(|name| forks.join(name)).find(is_free).ok_or_else(|| OpenError::NotEmpty(forks.join(name)))
}

/// Lets the slots of a fork's AZ that lie inside of former ones take their places. It may be repeated after a kill.
pub(super) fn move_up(az: &Path) -> Result<(), OpenError> {
    for link in Slot::ALL.map(|slot| az.join(format!("slot-{slot}"))) {
        // If its disk is away, the link stays good as it is.
        let Some(inner) = link.read_link().ok().filter(|to| to.ends_with(INNER) && to.is_dir()) else { continue };
        let Some(outer) = inner.parent() else { continue };
        move_files(&inner, outer).map_err(io_at(outer))?;
        let next = link.with_extension("new");
        unless_missing(fs::remove_file(&next)).map_err(io_at(&next))?;
        owner::make_link(outer, &next, az).map_err(io_at(&next))?;
        fs::rename(&next, &link).and_then(|()| sync_dir(az)).map_err(io_at(&link))?;
        fs::remove_dir(&inner).map_err(io_at(&inner))?;
    }
    Ok(())
}

/// Superblocks move first, so that a second try knows whose files `outer` has.
fn move_files(inner: &Path, outer: &Path) -> io::Result<()> {
    if volume_in(inner).is_some_and(|new| volume_in(outer) != Some(new)) {
        delete_slot(outer)?;
    }
    let mut names = fs::read_dir(inner)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
    names.sort_by_key(|name| !matches!(name.to_str().and_then(FileName::parse), Some(FileName::Epoch(_))));
    for name in names {
        fs::rename(inner.join(&name), outer.join(&name))?;
        sync_dir(outer)?;
    }
    sync_dir(inner)
}
