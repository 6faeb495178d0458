//! Places a slot of a new fork on another disk if `replace` has moved the parent's corresponding slot there. When a
//! fork is reset, the new slots follow the old fork's slots instead.
//!
//! The old fork's slot must stay until the reset has taken effect. So the new slot starts in a subdirectory `.new` of
//! the old slot, and its files move up afterward.

use crate::base::lsn::Slot;
use crate::config::placement::{AzPaths, FORKS};
use crate::engine::format::file_name::FileName;
use crate::engine::slot::forks::directories::{ForkTree, make_in};
use crate::engine::slot::forks::files::{ForkFiles, slots_in, unless_missing};
use crate::engine::slot::forks::identity;
use crate::engine::slot::forks::removal::delete_slot;
use crate::engine::slot::placement::io_at;
use crate::error::OpenError;
use std::path::{Path, PathBuf};

const INNER: &str = ".new";
/// The maximum number of names that are tried when a fork's slot directory is created on another disk. A name may be
/// taken by leftover files, if an earlier fork was removed while that disk was missing.
const NAMES_MAX: usize = 100;

/// In the empty AZ directories `own` of the fork `name`, creates symbolic links for the slots that belong on other
/// disks. Each link is created before its target, so that removing the fork finds all its files.
pub(super) fn make(tree: ForkTree<'_>, name: &str, own: &AzPaths) -> Result<(), OpenError> {
    let files = tree.files;
    let former = tree.paths(name);
    let moved_to = |slot: PathBuf| files.link_target(&slot);
    for slot in Slot::ALL.into_iter().filter(|slot| tree.present[own.az_of(*slot)]) {
        let link = own.slot(slot);
        let link_to = |target: &Path| files.make_link(target, &link, &own[own.az_of(slot)]).map_err(io_at(&link));
        if let Some(outer) = moved_to(former.slot(slot)) {
            let target = outer.join(INNER);
            link_to(&target)?;
            unless_missing(delete_slot(files, &target)).map_err(io_at(&target))?;
            files.make_dir(&target, &outer).map_err(io_at(&target))?;
            files.sync_dir(&outer).map_err(io_at(&target))?;
        } else if let Some(of_parent) = moved_to(tree.azs.slot(slot)) {
            let target = free_place(files, &of_parent.join(FORKS), name)?;
            link_to(&target)?;
            make_in(files, &of_parent, &target)?;
        }
    }
    Ok(())
}

fn free_place(files: &dyn ForkFiles, forks: &Path, name: &str) -> Result<PathBuf, OpenError> {
    let mut names = [name.to_string()].into_iter().chain((1..NAMES_MAX).map(|number| format!(".{name}-{number}")));
    // Reuse an empty directory only if it has exactly this name. On a file system that ignores case, it may otherwise
    // be the blank slot of another fork.
    let is_free = |name: &String| {
        let path = forks.join(name);
        let is_empty = files.names(&path).is_ok_and(|names| names.is_empty());
        !files.exists(&path) || is_empty && files.lists(forks, name).is_ok_and(|is_listed| is_listed)
    };
    names.find(is_free).map(|free| forks.join(free)).ok_or_else(|| OpenError::NotEmpty(forks.join(name)))
}

/// Finishes a fork's reset for this AZ's slots that lie on other disks. Moves each such slot's files from the `.new`
/// subdirectory up into the old slot's directory. It may be repeated after a crash.
pub(super) fn move_up(files: &dyn ForkFiles, az: &Path) -> Result<(), OpenError> {
    for link in slots_in(az) {
        // Skip a slot whose disk is unavailable. The symbolic link to that slot remains valid.
        let Some(inner) = files.read_link(&link).ok().filter(|to| to.ends_with(INNER) && files.is_dir(to)) else {
            continue;
        };
        let Some(outer) = inner.parent() else { continue };
        move_files(files, &inner, outer)?;
        let next = link.with_extension("new");
        unless_missing(files.remove_file(&next)).map_err(io_at(&next))?;
        files.make_link(outer, &next, az).map_err(io_at(&next))?;
        files.rename(&next, &link).map_err(io_at(&link))?;
        files.sync_dir(az).map_err(io_at(&link))?;
        files.remove_dir(&inner).map_err(io_at(&inner))?;
    }
    Ok(())
}

/// Moves a slot's files from the subdirectory `inner` to `outer`. Superblocks move first, so that a retry can tell
/// which fork the files in `outer` belong to.
fn move_files(files: &dyn ForkFiles, inner: &Path, outer: &Path) -> Result<(), OpenError> {
    let new = identity::of_slot(files, inner)?;
    if new.is_some() && identity::of_slot(files, outer)? != new {
        delete_slot(files, outer).map_err(io_at(outer))?;
    }
    let mut names = files.names(inner).map_err(io_at(inner))?;
    names.sort_by_key(|name| !matches!(FileName::parse(name), Some(FileName::Epoch(_))));
    for name in names {
        files.rename(&inner.join(&name), &outer.join(&name)).map_err(io_at(outer))?;
        files.sync_dir(outer).map_err(io_at(outer))?;
    }
    files.sync_dir(inner).map_err(io_at(inner))
}
