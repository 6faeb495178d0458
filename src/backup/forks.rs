//! The named forks in a backup.

use crate::backup::archive::Archive;
use crate::base::states::Relation;
use crate::config::placement::Placement;
use crate::engine::checkpoint::fork_pin::is_left_out;
use crate::engine::reader::open_without_parent;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::fork_list::{ForkState, ListedFork};
use crate::engine::remote::log;
use crate::engine::remote::objects::Lineage;
use crate::engine::shipping::BackupResult;
use crate::engine::shipping::error::{BackupError, FIRST_UPLOAD};
use crate::engine::shipping::forks::place::VolumeDirs;
use crate::engine::shipping::forks::{DEPTH_MAX, identity_of_copy};
use crate::engine::shipping::stored_states::StoredStates;
use crate::error::{KeyError, RemoteError};
use crate::volume::Volume;
use crate::volume::reader::Reader;
use uuid::Uuid;

impl Archive {
    /// The names of the forks that the backup has, parents first. The fork of a fork is `PARENT/NAME`. It needs no key.
    ///
    /// # Errors
    /// The errors of the bucket.
    pub fn forks(&self) -> Result<Vec<String>, BackupError> {
        let mut names = Vec::new();
        self.each_fork(|listed, fork| {
            names.push(listed.name.clone());
            names.extend(fork.forks()?.iter().map(|inner| format!("{}/{inner}", listed.name)));
            Ok(())
        })?;
        Ok(names)
    }

    /// The names of the forks that the volume had at the newest state, but that are not in the backup: they were created
    /// without a backup, or their first upload has not finished. An encrypted backup of release 0.3.0 shows them only if a
    /// key is provided.
    ///
    /// # Errors
    /// The errors of the bucket, and of keys.
    #[doc(hidden)]
    pub fn forks_left_out(&self) -> Result<Vec<String>, BackupError> {
        Ok(self.absent_forks()?.into_iter().map(|(_, name)| name).collect())
    }

    /// Fails if the backup lacks a fork of its newest state, or of `volume`, that was created with a backup. Returns the
    /// names of the forks that were created without one.
    #[doc(hidden)]
    pub fn check_forks(&self, volume: Option<&Placement>) -> Result<Vec<String>, BackupError> {
        let of_state = self.absent_forks()?;
        let of_volume = volume.map(|at| self.absent_forks_of(at)).transpose()?;
        match of_state.iter().chain(of_volume.iter().flatten()).find(|(id, _)| !is_left_out(*id)) {
            Some((_, name)) => Err(BackupError::ForkMissing { name: name.clone(), why: FIRST_UPLOAD.into() }),
            None => Ok(of_volume.unwrap_or(of_state).into_iter().map(|(_, name)| name).collect()),
        }
    }

    fn absent_forks_of(&self, volume: &Placement) -> BackupResult<Vec<(Uuid, String)>> {
        let (stored, keyless) = (self.forks()?, self.options.clone().keys(None).caretaker(true));
        let mut absent = Vec::new();
        for relative in Volume::family(volume.clone(), &self.options) {
            relative.forks_unknown.map_or(Ok(()), Err)?;
            if let Relation::Fork(name) = relative.relation
                && !stored.contains(&name)
            {
                absent.push((open_without_parent(&relative.placement, &keyless)?.geometry().log, name));
            }
        }
        Ok(absent)
    }

    fn absent_forks(&self) -> BackupResult<Vec<(Uuid, String)>> {
        let list = &self.states.log.lineage.forks;
        let mut held: Vec<(Uuid, String)> = match self.states.open(&self.states.newest) {
            Err(BackupError::Key(KeyError::Missing { .. })) => {
                list.iter().filter(|fork| fork.exists()).map(|fork| (fork.id, fork.name.clone())).collect()
            }
            newest => newest?.past.named_forks().collect(),
        };
        self.each_fork(|listed, fork| {
            held.retain(|(id, _)| *id != listed.id);
            held.extend(fork.absent_forks()?.iter().map(|(id, inner)| (*id, format!("{}/{inner}", listed.name))));
            Ok(())
        })?;
        Ok(held)
    }

    /// The backup of one of the [`forks`](Archive::forks), to read or to check it. It is restored with its parent.
    ///
    /// # Errors
    /// [`BackupError::NotKept`] if the backup has no such fork, and the errors of the bucket.
    pub fn fork(&self, name: &str) -> Result<Archive, BackupError> {
        let (own, inner) = name.split_once('/').map_or((name, None), |(own, inner)| (own, Some(inner)));
        let Some(listed) = self.stored_forks().find(|fork| fork.name == own) else {
            return Err(BackupError::NotKept(format!(
                "{} has no fork {own:?}: `quorate backup status` lists its forks, and `quorate restore --at` recovers \
                 one that was removed",
                self.states.log.calls.name()
            )));
        };
        let fork = self.open_fork(listed.id, true).map_err(|e| e.into_loss().of_fork(own))?;
        match inner {
            Some(inner) => fork.fork(inner).map_err(|e| e.of_fork(own)),
            None => Ok(fork),
        }
    }

    /// The forks whose first upload has finished, even if the lineage does not say so yet. Any other error of such a fork
    /// recurs when the caller opens it.
    fn stored_forks(&self) -> impl Iterator<Item = &ListedFork> {
        self.states.log.lineage.forks.iter().filter(|fork| match fork.state {
            ForkState::Pending => !self.open_fork(fork.id, false).is_err_and(|e| e.is_without_state()),
            state => state == ForkState::Stored,
        })
    }

    /// Calls `work` with the backup of each of the volume's own forks, which shows only that fork's own pages.
    pub(super) fn each_fork(&self, mut work: impl FnMut(&ListedFork, Archive) -> BackupResult<()>) -> BackupResult<()> {
        for listed in self.stored_forks() {
            let done = self.open_fork(listed.id, false).and_then(|fork| work(listed, fork));
            done.map_err(|e| e.into_loss().of_fork(&listed.name))?;
        }
        Ok(())
    }

    /// Opens the backup of the fork `id`. With `inherits`, its views also show the pages that it shares with its
    /// parent.
    pub(super) fn open_fork(&self, id: Uuid, inherits: bool) -> BackupResult<Archive> {
        if self.depth >= DEPTH_MAX {
            return Err(BackupError::too_deep());
        }
        let calls = Calls(self.states.log.calls.0.of_fork(id));
        let newest = log::newest_lineage(&calls)?.ok_or(RemoteError::NoBackup { bucket: calls.name() })?;
        if newest.geometry.log != id || !newest.geometry.is_fork {
            return Err(RemoteError::OtherVolume { bucket: calls.name(), volume: newest.geometry.volume }.into());
        }
        let lineage = if self.is_branch { self.matching_branch(&calls, newest)? } else { newest };
        let (log, damage) = Archive::read_log(&calls, lineage, self.is_rescue)?;
        let mut states = StoredStates::new(log, &self.options, Some(&self.root_keys))?;
        states.parent = inherits.then(|| self.states.clone());
        Ok(Archive {
            states: states.into(),
            options: self.options.clone(),
            root_keys: self.root_keys.clone(),
            damage,
            depth: self.depth + 1,
            ..*self
        })
    }

    /// The newest of a fork's lineages that belongs to the same instance of the volume as this branch.
    fn matching_branch(&self, calls: &Calls, newest: Lineage) -> BackupResult<Lineage> {
        let id = newest.geometry.log;
        let mut lineages = vec![newest.clone()];
        for (term, _) in newest.branches.iter().rev() {
            lineages.push(log::lineage_with_term(calls, *term)?);
        }
        let owners = [identity_of_copy(id, self.states.log.lineage.geometry.volume), id];
        let found = owners.iter().find_map(|owner| lineages.iter().find(|lineage| lineage.geometry.volume == *owner));
        Ok(found.cloned().unwrap_or(newest))
    }

    /// Does for the forks of `volume` what [`Archive::check_volume`] does.
    pub(super) fn check_forks_of(&self, volume: &Reader) -> BackupResult<()> {
        let Some(azs) = volume.inner.azs() else { return Ok(()) };
        let options = self.options.clone().keys(None).caretaker(true).allow_volatile(azs.allow_volatile);
        for listed in self.stored_forks() {
            let place = VolumeDirs::root(azs).fork(&listed.name);
            // The volume's own check reports a fork that cannot be opened. Its backup may still be intact.
            let opened = open_without_parent(&place.placement(), &options);
            if let Some(inner) = opened.ok().filter(|fork| fork.geometry().log == listed.id) {
                let fork = || self.open_fork(listed.id, false).map_err(BackupError::into_loss);
                place.named(|| fork()?.check_volume(&Reader { inner }))?;
            }
        }
        Ok(())
    }
}
