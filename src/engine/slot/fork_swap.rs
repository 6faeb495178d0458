//! The directories of a fork during a reset. The new fork is built in `forks/.new-NAME`. Once the parent holds its state, each
//! AZ renames `NAME` to `.old-NAME`, and `.new-NAME` to `NAME`. Then the old one is deleted.
//!
//! The caller of a change has [`DirectoryLocks::of_change`](super::fork_places::DirectoryLocks::of_change).

use crate::base::lsn::Slot;
use crate::config::placement::{FORKS, Placement, is_fork_name};
use crate::engine::disk::file::sync_dir;
use crate::engine::format::file_name::{PASSWORD, TLS_KEYS, TOKEN_KEY};
use crate::engine::format::settings::SettingsRecord;
use crate::engine::slot::fork_links;
use crate::engine::slot::fork_places::{has_slots, parent_of};
use crate::engine::slot::fork_removal::{delete_directories, identity, unless_missing};
use crate::engine::slot::placement::{Azs, az_paths, each_az, io_at, slot_path};
use crate::engine::slot::replace::volume_in;
use crate::engine::slot::side::dir::DiskDir;
use crate::engine::slot::side::dirs::SideDirs;
use crate::engine::slot::side::secret_files::SecretFile;
use crate::engine::slot::side::settings_file::SettingsFile;
use crate::engine::slot::side::{SideCopy, SideFile};
use crate::error::{ForkError, OpenError};
use std::fs;
use std::path::{Path, PathBuf};
use uuid::Uuid;

const NEW: &str = ".new-";
const CURRENT: &str = "";
const OLD: &str = ".old-";

fn directory(az: &Path, prefix: &str, name: &str) -> PathBuf {
    az.join(FORKS).join(format!("{prefix}{name}"))
}

/// The name that the fork in this directory has, or will have.
pub(super) fn name_of(directory: &Path) -> String {
    directory.file_name().unwrap_or_default().to_string_lossy().trim_start_matches(NEW).into()
}

/// The parent and the name of the fork at `at`, if a reset of it is under way or was interrupted.
pub(crate) fn pending(at: &Placement) -> Option<(Placement, String)> {
    let own = az_paths(at).ok()?;
    let parent = parent_of(&own)?;
    let name = own[0].file_name()?.to_str().filter(|name| is_fork_name(name))?;
    let asked = name.to_string();
    let has_one = move |az: &Path| [NEW, OLD].iter().any(|prefix| directory(az, prefix, &asked).exists());
    each_az(parent.each_ref().map(Some), has_one).0.contains(&Some(true)).then(|| (parent.into(), name.into()))
}

#[derive(Clone, Copy)]
pub(crate) struct ForkSwap<'a> {
    pub parent: &'a Azs,
    pub name: &'a str,
}

impl ForkSwap<'_> {
    fn all(self, prefix: &str) -> [PathBuf; 3] {
        self.parent.paths.each_ref().map(|az| directory(az, prefix, self.name))
    }

    fn existing(self, prefix: &str) -> Vec<PathBuf> {
        let in_reach = self.parent.present().into_iter().flatten();
        in_reach.map(|az| directory(az, prefix, self.name)).filter(|path| path.exists()).collect()
    }

    /// Where the new fork is built.
    pub fn new_place(self) -> Placement {
        self.all(NEW).into()
    }

    /// Where the new fork lies now, while some of its directories may have their final names.
    pub fn place_of_new(self) -> Placement {
        let waiting = self.existing(NEW);
        let both = self.all(NEW).into_iter().zip(self.all(CURRENT));
        Placement::new(both.map(|(new, current)| if waiting.contains(&new) { new } else { current }))
    }

    /// The identity of the new fork, while it has a directory to rename.
    pub fn new_identity(self) -> Option<Uuid> {
        identity(&self.existing(NEW))
    }

    pub fn has_new(self) -> bool {
        !self.existing(NEW).is_empty()
    }

    /// Whether a directory under the fork's name has this identity.
    pub fn is_current(self, id: Uuid) -> bool {
        self.existing(CURRENT).into_iter().any(|az| identity(&[az]) == Some(id))
    }

    /// Whether the renames have begun, which shows without a key that the new fork counts.
    pub fn has_begun(self) -> bool {
        !self.existing(OLD).is_empty() || self.new_identity().is_some_and(|id| self.is_current(id))
    }

    /// Refuses a reset while a disk is away, because that disk would keep the old fork.
    pub fn check_disks(self) -> Result<(), ForkError> {
        let id = identity(&self.existing(CURRENT));
        let azs = self.parent.paths.iter().zip(self.parent.present());
        let lacking = azs.filter(|(_, found)| !found.is_some_and(|az| has_slots(az))).map(|(az, _)| az.clone());
        let slots = Slot::ALL.map(|slot| slot_path(&self.all(CURRENT), slot));
        let moved = slots.iter().filter_map(|slot| Some(slot.parent()?.join(slot.read_link().ok()?)));
        let away = moved.filter(|slot| !slot.is_dir() || volume_in(slot).is_some_and(|found| Some(found) != id));
        lacking.chain(away).next().map_or(Ok(()), |path| Err(ForkError::DiskAway { name: self.name.into(), path }))
    }

    /// Gives the new fork the settings and the secrets of the old one.
    pub fn copy_side_files(self, new: Uuid) -> Result<(), OpenError> {
        let old = identity(&self.existing(CURRENT));
        let slots = |prefix| SideDirs::of_slots(Slot::ALL.map(|slot| slot_path(&self.all(prefix), slot))).in_turn();
        let file = SettingsFile { volume: None };
        let copies = file.copies(&slots(CURRENT));
        // A reset also mends a fork that has lost most of its slots, so one copy is enough.
        let own = copies.iter().filter_map(SideCopy::good).filter(|record| old.is_none_or(|old| old == record.volume));
        if let Some(record) = own.max_by_key(|record| record.version) {
            file.write(&slots(NEW), SettingsRecord { volume: new, ..record.clone() })?;
        }
        for (from, to) in self.all(CURRENT).iter().zip(self.all(NEW)).filter(|(from, _)| from.exists()) {
            for name in [PASSWORD, TLS_KEYS, TOKEN_KEY] {
                let found = DiskDir::open(from).and_then(|from| SecretFile(name).try_load(&from));
                let Some(secret) = found.map_err(io_at(&from.join(name)))? else { continue };
                DiskDir::open(&to).and_then(|to| SecretFile(name).store(&to, &secret)).map_err(io_at(&to))?;
            }
        }
        Ok(())
    }

    /// Puts the new fork in the place of the old one, in the AZs that are in reach. It may be repeated after a kill.
    pub fn finish(self) -> Result<(), OpenError> {
        for az in self.parent.present().into_iter().flatten() {
            let [new, current, old] = [NEW, CURRENT, OLD].map(|prefix| directory(az, prefix, self.name));
            if !new.exists() {
                continue;
            }
            // A writer that did not reach this AZ at its open may have made it again.
            if old.exists() {
                unless_missing(fs::remove_dir_all(&current)).map_err(io_at(&current))?;
            }
            unless_missing(fs::rename(&current, &old)).map_err(io_at(&current))?;
            fs::rename(&new, &current).and_then(|()| sync_dir(&az.join(FORKS))).map_err(io_at(&new))?;
        }
        self.delete_old()
    }

    /// Deletes what is left of the old fork after the renames.
    pub fn delete_old(self) -> Result<(), OpenError> {
        self.existing(CURRENT).iter().try_for_each(|az| fork_links::move_up(az))?;
        // These lead to the new fork's slots now.
        for az in self.existing(OLD) {
            let links = Slot::ALL.map(|slot| az.join(format!("slot-{slot}")));
            links.iter().filter(|slot| slot.is_symlink()).try_for_each(fs::remove_file).map_err(io_at(&az))?;
        }
        self.delete(OLD)
    }

    /// Deletes a new fork whose state the parent does not hold.
    pub fn delete_new(self) -> Result<(), OpenError> {
        self.delete(NEW)
    }

    fn delete(self, prefix: &str) -> Result<(), OpenError> {
        let directories = self.existing(prefix);
        delete_directories(&directories)?;
        directories.iter().filter_map(|own| own.parent()).try_for_each(|forks| sync_dir(forks).map_err(io_at(forks)))
    }
}
