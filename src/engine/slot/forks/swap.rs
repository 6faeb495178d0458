//! The directories of a fork during a reset. The new fork is built in `forks/.new-NAME`. Once the parent has pinned its
//! state, each AZ renames `NAME` to `.old-NAME`, and `.new-NAME` to `NAME`. Then the old fork is deleted.
//!
//! An empty `.new-NAME` announces a removal. Any `.new-NAME` means that the parent's pin is in doubt, and must be
//! decided before the fork is written.
//!
//! The caller of a change has [`DirectoryLocks::of_change`](super::places::DirectoryLocks::of_change).

use crate::base::bugs::seeded_bug;
use crate::base::lsn::Slot;
use crate::config::placement::{AzPaths, FORKS, Placement, is_fork_name};
use crate::engine::format::file_name::{FileName, SECRETS};
use crate::engine::format::metadata::SETTINGS;
use crate::engine::format::settings;
use crate::engine::format::superblock::Geometry;
use crate::engine::seal::secret_text;
use crate::engine::slot::forks::directories::{ForkTree, NEW, OLD};
use crate::engine::slot::forks::files::{ForkFiles, slots_in, unless_missing};
use crate::engine::slot::forks::places::parent_of;
use crate::engine::slot::forks::removal::{delete_directories, sync_above};
use crate::engine::slot::forks::{identity, links};
use crate::engine::slot::placement::{az_paths, each_az, in_time, io_at};
use crate::engine::slot::side::dir::{DiskDir, SideDir};
use crate::engine::slot::side::record::{Assurance, MetadataSlots};
use crate::engine::slot::side::secret_files::SecretFile;
use crate::error::{ForkError, OpenError, SettingsError};
use std::io;
use std::path::{Path, PathBuf};
use uuid::Uuid;

const CURRENT: &str = "";

/// The name that the fork in this directory has, or will have.
pub(crate) fn name_of(directory: &Path) -> String {
    directory.file_name().unwrap_or_default().to_string_lossy().trim_start_matches(NEW).into()
}

/// The parent and the name of the fork at `at`, if a reset of it may be under way or interrupted.
pub(crate) fn pending(at: &Placement) -> Option<(Placement, String)> {
    let own = az_paths(at).ok()?;
    let parent = parent_of(&own)?;
    let name = own[0].file_name()?.to_str().filter(|name| is_fork_name(name))?;
    let entries = [NEW, OLD].map(|prefix| format!("{prefix}{name}"));
    let has_one = move |az: &Path| entries.iter().any(|entry| az.join(FORKS).join(entry).exists());
    let (answers, _) = each_az(parent.all(), has_one);
    answers.contains(&Some(true)).then(|| (parent.into(), name.into()))
}

/// Gains a little space on a full disk, by emptying the reserves in one AZ. They hold no data.
fn give_up_reserves(files: &dyn ForkFiles, az: &Path) -> Result<(), OpenError> {
    for slot in slots_in(az).into_iter().filter(|slot| files.is_dir(slot) && !files.is_link(slot)) {
        let reserve = slot.join(FileName::Reserve.to_string());
        unless_missing(files.empty_file(&reserve)).map_err(io_at(&reserve))?;
    }
    Ok(())
}

#[derive(Clone, Copy)]
pub(crate) struct ForkSwap<'a> {
    pub tree: ForkTree<'a>,
    pub name: &'a str,
}

impl ForkSwap<'_> {
    fn entry(self, prefix: &str) -> String {
        format!("{prefix}{}", self.name)
    }

    fn all(self, prefix: &str) -> AzPaths {
        self.tree.paths(&self.entry(prefix))
    }

    fn existing(self, prefix: &str) -> Result<Vec<PathBuf>, OpenError> {
        self.tree.existing(&self.entry(prefix))
    }

    fn volume_in(self, prefix: &str) -> Result<Option<Geometry>, OpenError> {
        identity::of_fork(self.tree.files, &self.existing(prefix)?)
    }

    /// Makes the directories in which a reset builds the new fork.
    pub(super) fn make_new(self) -> Result<AzPaths, OpenError> {
        self.tree.make(&self.entry(NEW), self.name)?;
        Ok(self.all(NEW))
    }

    /// Makes the fork's next writer wait until it knows whether the fork's removal took effect. Otherwise that writer
    /// could commit to the fork, and the parent's recovery could then show that the fork was removed.
    pub(super) fn announce_removal(self) -> Result<(), OpenError> {
        seeded_bug!(RemovalUnannounced: return Ok(()));
        let files = self.tree.files;
        for own in self.existing(CURRENT)? {
            let new = own.with_file_name(self.entry(NEW));
            let make = || files.make_dir(&new, &own).map_err(io_at(&new));
            let mut made = make();
            // On a full disk, make space by emptying the reserves of the fork's slots, and then those of its parent.
            // The parent's AZ directory is two levels up.
            for az in own.ancestors().step_by(2).take(2) {
                if matches!(made, Err(OpenError::OutOfSpace(_))) {
                    made = give_up_reserves(files, az);
                    if made.is_ok() {
                        made = make();
                    }
                }
            }
            match made {
                Err(OpenError::Io { source, .. }) if source.kind() == io::ErrorKind::AlreadyExists => (),
                Err(e) => return Err(e),
                Ok(()) => sync_above(files, &new)?,
            }
        }
        Ok(())
    }

    /// The directories that a reset has built for the new fork, and has yet to rename into place.
    fn waiting(self) -> Result<Vec<PathBuf>, OpenError> {
        let mut all = self.existing(NEW)?;
        all.retain(|new| !self.tree.files.names(new).is_ok_and(|names| names.is_empty()));
        Ok(all)
    }

    /// The directories in which a reader finds the fork. Once a reset of the fork has taken effect, these are the new
    /// fork's directories, even if only some have been renamed. `is_held` tells whether the parent keeps a state for
    /// the fork with a given ID.
    pub fn place_to_read(self, is_held: impl FnOnce(Uuid) -> bool) -> Result<AzPaths, OpenError> {
        let is_reset = self.has_begun()? || self.new_identity()?.is_some_and(is_held);
        let waiting = if is_reset { self.waiting()? } else { Vec::new() };
        let place = |(current, new): (&PathBuf, &PathBuf)| if waiting.contains(new) { new } else { current }.clone();
        Ok(self.all(CURRENT).iter().zip(self.all(NEW).iter()).map(place).collect())
    }

    /// The ID of the new fork that a reset has built. `None` once all of the new fork's directories have been renamed
    /// into place.
    pub fn new_identity(self) -> Result<Option<Uuid>, OpenError> {
        Ok(self.volume_in(NEW)?.map(|new| new.log))
    }

    pub fn has_new(self) -> Result<bool, OpenError> {
        Ok(!self.existing(NEW)?.is_empty())
    }

    /// Whether a directory under the fork's name holds the fork `id`. Unreadable directories are ignored.
    pub(super) fn is_current(self, id: Uuid) -> Result<bool, OpenError> {
        let has_id = |az| matches!(identity::of_fork(self.tree.files, &[az]), Ok(Some(found)) if found.log == id);
        Ok(self.existing(CURRENT)?.into_iter().any(has_id))
    }

    /// Whether a reset has begun to rename the fork's directories. If so, the reset has taken effect, and there is no
    /// need to read the parent's encrypted manifest to find that out.
    pub fn has_begun(self) -> Result<bool, OpenError> {
        if !self.existing(OLD)?.is_empty() {
            return Ok(true);
        }
        let Some(id) = self.new_identity()? else { return Ok(false) };
        self.is_current(id)
    }

    /// Refuses to reset a fork while the disk of a slot that was moved is missing, because it would keep the old fork.
    pub(super) fn check_disks(self) -> Result<(), ForkError> {
        let files = self.tree.files;
        let old = self.volume_in(CURRENT)?;
        let own = self.all(CURRENT);
        let in_reach =
            Slot::ALL.into_iter().filter(|slot| self.tree.present[own.az_of(*slot)]).map(|slot| own.slot(slot));
        let moved = in_reach.filter_map(|slot| Some(slot.parent()?.join(files.read_link(&slot).ok()?)));
        let is_own = |slot: &Path| identity::of_slot(files, slot).is_ok_and(|found| found.is_none() || found == old);
        let mut away = moved.filter(|slot| !files.is_dir(slot) || !is_own(slot));
        match away.next() {
            Some(path) => Err(ForkError::DiskAway { name: self.name.into(), path }),
            None => Ok(()),
        }
    }

    /// During a reset, copies the settings and the secrets of the old fork to the new one. Works only on real disks,
    /// not on simulated ones.
    /// `rekey` turns a secret's name and stored text into the text that the new fork stores.
    pub fn copy_side_files(
        self,
        new: Uuid,
        mode: u32,
        rekey: impl Fn(&str, String) -> String + Clone + Send + Sync + 'static,
    ) -> Result<(), OpenError> {
        let old = self.volume_in(CURRENT)?.map(|old| old.volume);
        let read = |prefix, volume| MetadataSlots::of_slots(self.all(prefix).slots(), mode).of_volume(volume).read();
        // Accept even a single copy of the settings, because a reset must also work for a fork that has lost most of
        // its slots.
        if let Some(mut values) = read(CURRENT, old).current.text(SETTINGS).and_then(settings::decode) {
            secret_text::convert_settings(&mut values, &rekey);
            let too_long = || io_at(&self.all(NEW)[0])(io::Error::other(SettingsError::Undecodable));
            let text = settings::encode(&values).ok_or_else(too_long)?;
            read(NEW, Some(new)).write([(SETTINGS, text.into())], Assurance::Quorum)?;
        }
        for from in self.existing(CURRENT)? {
            let to = from.with_file_name(self.entry(NEW));
            let rekey = rekey.clone();
            in_time(&from, move |from| {
                for name in SECRETS {
                    let found = DiskDir::open(from).and_then(|from| SecretFile(name).load(&from));
                    let Some(secret) = found.map_err(io_at(&from.join(name)))? else { continue };
                    let secret = rekey(name, secret);
                    DiskDir::open(&to).and_then(|to| to.write_secret(name, &secret)).map_err(io_at(&to))?;
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Puts the new fork in the place of the old one, in the AZs that are in reach. It may be repeated after a crash.
    pub fn finish(self) -> Result<(), OpenError> {
        let waiting = self.waiting()?;
        for (az, _) in self.tree.azs.iter().zip(self.all(NEW).iter()).filter(|(_, new)| waiting.contains(new)) {
            self.rename_in(az)?;
        }
        self.delete_old()
    }

    fn rename_in(self, az: &Path) -> Result<(), OpenError> {
        let files = self.tree.files;
        let [new, current, old] = [NEW, CURRENT, OLD].map(|prefix| az.join(FORKS).join(self.entry(prefix)));
        let volume_in = |own: &PathBuf| identity::of_fork(files, std::slice::from_ref(own));
        let has_old = self.tree.has(az, &self.entry(OLD))?;
        // The fork's usual directory may already hold the new fork that the reset has built. That happens if this AZ
        // was unreachable when a writer opened the fork, and the writer later recreated the directory and committed to
        // it.
        let found = volume_in(&current)?;
        let is_rebuilt = found.is_some() && (has_old || found == volume_in(&new)?);
        seeded_bug!(RebuiltReplaced: is_rebuilt = false);
        if is_rebuilt {
            unless_missing(files.remove_tree(&old)).map_err(io_at(&old))?;
            files.rename(&new, &old).map_err(io_at(&new))?;
        } else {
            if has_old {
                unless_missing(files.remove_tree(&current)).map_err(io_at(&current))?;
            }
            unless_missing(files.rename(&current, &old)).map_err(io_at(&current))?;
            files.rename(&new, &current).map_err(io_at(&new))?;
        }
        sync_above(files, &current)
    }

    /// Deletes what is left of the old fork after a reset has renamed the directories.
    pub(super) fn delete_old(self) -> Result<(), OpenError> {
        let files = self.tree.files;
        for az in &self.existing(CURRENT)? {
            links::move_up(files, az)?;
        }
        // Remove the old fork's symbolic links to slots first, because after `move_up` they lead to the new fork's
        // slots.
        for link in self.existing(OLD)?.iter().flat_map(|az| slots_in(az)).filter(|slot| files.is_link(slot)) {
            files.remove_file(&link).map_err(io_at(&link))?;
            sync_above(files, &link)?;
        }
        self.delete(OLD)
    }

    /// Deletes the new fork that a reset has built, if the reset has not taken effect.
    pub(super) fn delete_new(self) -> Result<(), OpenError> {
        self.delete(NEW)
    }

    fn delete(self, prefix: &str) -> Result<(), OpenError> {
        let directories = self.existing(prefix)?;
        delete_directories(self.tree.files, &directories)?;
        for own in &directories {
            sync_above(self.tree.files, own)?;
        }
        Ok(())
    }
}
