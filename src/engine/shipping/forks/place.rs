//! The directories of a root volume or one of its forks, and what can be read from them without an open or a key.

use crate::base::lsn::Slot;
use crate::config::options::Options;
use crate::config::placement::{AzPaths, Placement};
use crate::engine::checkpoint::fork_pin::is_left_out;
use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::format::file_name::FileName;
use crate::engine::format::superblock::Superblock;
use crate::engine::shipping::BackupResult;
use crate::engine::shipping::error::BackupError;
use crate::engine::slot::fork_places::{self, DirectoryLocks};
use crate::engine::slot::fork_swap::{self, ForkSwap};
use crate::engine::slot::forks::directories::ForkTree;
use crate::engine::slot::left_over;
use crate::engine::slot::placement::{Azs, each_az};
use crate::error::OpenError;
use std::fs;
use std::path::{Path, PathBuf};
use uuid::Uuid;

#[derive(Clone)]
pub struct VolumeDirs {
    /// `NAME` or `PARENT/NAME`. Empty for the volume from which the forks were listed.
    pub name: String,
    paths: AzPaths,
}

/// The files in an AZ's slots. Slots that cannot be listed are skipped.
fn files_in(az: &Path) -> impl Iterator<Item = (FileName, PathBuf)> {
    let entries = Slot::ALL.into_iter().flat_map(|slot| fs::read_dir(az.join(format!("slot-{slot}")))).flatten();
    entries.flatten().filter_map(|entry| Some((FileName::parse(entry.file_name().to_str()?)?, entry.path())))
}

fn superblocks_in(az: &Path) -> impl Iterator<Item = Superblock> {
    let files = files_in(az).filter(|(name, _)| matches!(name, FileName::Epoch(_)));
    files.filter_map(|(_, path)| Superblock::newest(&left_over::read_superblock(&path).ok()?).ok())
}

impl VolumeDirs {
    pub fn root(azs: &Azs) -> VolumeDirs {
        VolumeDirs::at(azs.paths.clone())
    }

    pub fn at(paths: AzPaths) -> VolumeDirs {
        VolumeDirs { name: String::new(), paths }
    }

    pub fn fork(&self, name: &str) -> VolumeDirs {
        VolumeDirs {
            name: if self.name.is_empty() { name.into() } else { format!("{}/{name}", self.name) },
            paths: self.paths.of_fork(name),
        }
    }

    /// The fork's name without the names of its ancestors.
    pub fn own_name(&self) -> &str {
        self.name.rsplit_once('/').map_or(&self.name, |(_, own)| own)
    }

    pub fn placement(&self) -> Placement {
        Placement::from(self.paths.clone())
    }

    pub fn azs(&self, options: &Options) -> Result<Azs, OpenError> {
        Azs::open(&self.placement(), options.allow_volatile, options.allow_remote)
    }

    /// The directories of this fork's parent, with an empty `name`. `None` if this volume is not a fork.
    pub fn parent(&self) -> Option<VolumeDirs> {
        self.is_fork().then(|| VolumeDirs::at(self.parent_paths()))
    }

    fn parent_paths(&self) -> AzPaths {
        fork_places::parent_of(&self.paths).unwrap_or_else(|| self.paths.clone())
    }

    pub fn parent_azs(&self, options: &Options) -> Result<Azs, OpenError> {
        Azs::open(&Placement::from(self.parent_paths()), options.allow_volatile, options.allow_remote)
    }

    /// Runs `work`, and adds the fork's name to its error.
    pub fn named<T>(&self, work: impl FnOnce() -> BackupResult<T>) -> BackupResult<T> {
        work().map_err(|e| e.of_fork(&self.name))
    }

    fn ask<T: Send + 'static>(&self, call: fn(&Path) -> Option<T>) -> Vec<T> {
        let (answers, _) = with_short_timeout(|| each_az(self.paths.all(), call));
        answers.into_iter().flatten().flatten().collect()
    }

    /// The newest superblock in these directories. If the AZs hold different volumes, the volume that most AZs hold
    /// counts, because a disk that was unavailable may still hold an earlier fork with the same name.
    pub fn superblock(&self) -> Option<Superblock> {
        let found = self.ask(|az| superblocks_in(az).max_by_key(|own| (own.number, own.commit.changes, own.version)));
        let votes = |id: Uuid| found.iter().filter(|other| other.geometry.log == id).count();
        found
            .iter()
            .max_by_key(|own| (votes(own.geometry.log), own.geometry.log, own.number, own.commit.changes, own.version))
            .cloned()
    }

    pub fn is_fork(&self) -> bool {
        fork_places::parent_of(&self.paths).is_some() && self.superblock().is_some_and(|own| own.geometry.is_fork)
    }

    /// The highest epoch claimed on the slots. It rises with each open for writing.
    pub fn highest_claim(&self) -> Option<u64> {
        let found = self.ask(|az| {
            files_in(az)
                .filter_map(|(name, _)| if let FileName::Claim(epoch) = name { Some(epoch) } else { None })
                .max()
        });
        found.into_iter().max()
    }

    /// Prevents the removal or reset of the fork `id` until the result is dropped. `None` if the fork is not in these
    /// directories.
    pub fn hold(&self, id: Uuid) -> Result<Option<DirectoryLocks>, OpenError> {
        let parent = self.parent_paths();
        let (readable, _) = with_short_timeout(|| each_az(parent.all(), |az| fs::read_dir(az).is_ok()));
        let turn = DirectoryLocks::of_opening([0, 1, 2].map(|az| (readable[az] == Some(true)).then(|| &parent[az])))?;
        let is_here = match self.superblock() {
            Some(own) if own.geometry.log == id => true,
            // A copy of the fork may have been put over a later fork of its name, whose superblocks are still there.
            Some(_) => {
                let logs = self.ask(|az| Some(Vec::from_iter(superblocks_in(az).map(|own| own.geometry.log))));
                logs.iter().filter(|logs| logs.contains(&id)).count() >= 2
            }
            // The fork cannot be read: it is damaged, or access is denied. Opening it later reports which.
            None => fork_places::names_at(&parent)?.contains(self.own_name()),
        };
        Ok(is_here.then_some(turn))
    }

    /// Finishes an interrupted reset of this fork. A reset replaces the fork by a new fork, `id`. It is finished only
    /// if the parent already retains a state for that new fork.
    pub fn finish_reset(&self, id: Uuid, options: &Options) -> Result<(), OpenError> {
        let Some((_, name)) = with_short_timeout(|| fork_swap::pending(&self.placement())) else { return Ok(()) };
        let parent = &self.parent_azs(options)?;
        let _locks = DirectoryLocks::of_change(parent)?;
        let swap = ForkSwap { tree: ForkTree::of(parent), name: &name };
        if swap.new_identity()? == Some(id) && !fork_places::has_writer(parent, &name) {
            swap.finish()?;
        }
        Ok(())
    }

    /// Whether the fork has directories. A leftover directory of a fork that was removed does not count.
    pub fn exists(&self) -> Result<bool, OpenError> {
        Ok(fork_places::names_at(&self.parent_paths())?.contains(self.own_name()))
    }

    /// Creates a directory in each writable AZ for this volume's copy of the fork `id`. Replaces the directory of an
    /// earlier fork if necessary.
    pub fn make_missing(&self, id: Uuid, options: &Options) -> Result<(), OpenError> {
        let parent = self.parent_azs(options)?.without_unwritable();
        let tree = ForkTree::of(&parent);
        if let Some(directory) = tree.superseded_by(self.own_name(), id)? {
            let _locks = DirectoryLocks::of_change_at_once(&parent)?;
            tree.delete_superseded(self.own_name(), &directory)?;
        }
        tree.make_missing(self.own_name())
    }

    /// The forks of this volume that have a directory.
    pub fn forks(&self) -> Result<Vec<VolumeDirs>, OpenError> {
        Ok(fork_places::names_at(&self.paths)?.iter().map(|name| self.fork(name)).collect())
    }

    /// Lists the forks that backups include, and also forks of forks. Parents come first.
    pub fn forks_in_backup(&self) -> Result<Vec<(Uuid, VolumeDirs)>, OpenError> {
        let mut all: Vec<(Uuid, VolumeDirs)> = Vec::new();
        let mut waiting = self.forks()?;
        while let Some(fork) = waiting.pop() {
            let Some(own) = fork.superblock() else { continue };
            let id = own.geometry.log;
            if own.geometry.is_fork && !is_left_out(id) && all.iter().all(|(other, _)| *other != id) {
                waiting.extend(fork.forks()?);
                all.push((id, fork));
            }
        }
        Ok(all)
    }

    /// Deletes a fork's files. Returns false if the fork is in use.
    pub fn delete(&self, options: &Options) -> Result<bool, OpenError> {
        let parent = self.parent_azs(options)?.without_unwritable();
        let _locks = DirectoryLocks::of_change(&parent)?;
        if self.superblock().is_some_and(|own| fork_places::unused(&parent, vec![own.geometry.log]).is_empty()) {
            return Ok(false);
        }
        let tree = ForkTree::of(&parent);
        tree.delete(self.own_name(), &[])?;
        if self.exists()? {
            // The fork's remaining files cannot be deleted. They are on a read-only disk, inside the directory of an
            // earlier parent fork. Mark the fork as removed instead.
            tree.mark_removed(self.own_name())?;
        }
        Ok(true)
    }

    /// Fails if the file system confuses the fork's name with another fork's, for example by ignoring case.
    pub fn check_name(&self, options: &Options) -> Result<(), OpenError> {
        ForkTree::of(&self.parent_azs(options)?).check_name(self.own_name())
    }

    /// Makes empty directories for the copy of a fork.
    pub fn make(&self, options: &Options) -> BackupResult<()> {
        if self.name.split('/').count() > super::DEPTH_MAX {
            return Err(BackupError::too_deep());
        }
        let parent = self.parent_azs(options)?.without_unwritable();
        let tree = ForkTree::of(&parent);
        let name = self.own_name();
        tree.check_name(name)?;
        let is_blank = left_over::may_be_cleared(&self.paths.slots(), true);
        if self.exists()? && (!is_blank || !self.forks()?.is_empty()) {
            let why = "its directories contain files that cannot be read; check their permissions, or delete them \
                with `quorate fork --remove`";
            return Err(OpenError::Placement(why.into()).into());
        }
        tree.delete(name, &[])?;
        Ok(tree.mounted()?.make(name, name)?)
    }
}
