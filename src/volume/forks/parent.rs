//! Creates and removes named forks, with a parent that this process or another one writes.
//!
//! The parent's pin decides whether a fork exists. It comes after the fork's directories, and goes before them.
//! Directories without a pin are refused by every open, and deleted by the next creation or removal of that name.

use crate::ErrorKind;
use crate::base::lsn::Lsn;
use crate::base::states::Fork;
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::checkpoint::fork_pin::{self, ForkPin};
use crate::engine::recovery::choose::branches;
use crate::engine::seal::key_store::KeyStore;
use crate::engine::slot::fork_places::{self, DirectoryLocks};
use crate::engine::slot::fork_removal;
use crate::engine::slot::placement::Azs;
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::error::older_releases::is_former_keys;
use crate::error::refusal::RefusalCause;
use crate::error::{AskError, ForkError, HistoryError, KeyError, OpenError, RemoteError};
use crate::health::event::{Action, Event};
use crate::volume::Volume;
use crate::volume::history::Point;
use crate::volume::reader::Reader;
use crate::volume::requests::running_writer::RunningWriter;
use std::time::{Duration, Instant};
use uuid::Uuid;

/// How long a request is repeated while writers come and go.
const CHANGES_MAX: Duration = Duration::from_secs(30);
const AGAIN: Duration = Duration::from_millis(20);

#[derive(Clone, Copy)]
pub(super) enum Parent<'a> {
    Here(&'a Volume),
    Elsewhere(&'a Reader, &'a Options),
}

/// Keeps other processes from changing or opening the parent's forks.
pub(super) struct ForkChange {
    locks: Option<DirectoryLocks>,
    /// The writer of a synchronous parent that had none. Its close ships the forks, and needs the locks for that.
    writer: Option<Volume>,
}

impl Drop for ForkChange {
    fn drop(&mut self) {
        self.locks = None;
        // A checkpoint is durable without a clean close.
        let _ = self.writer.take().map(Volume::close);
    }
}

impl<'a> Parent<'a> {
    pub fn begin_change(self) -> Result<ForkChange, ForkError> {
        let azs = self.azs()?;
        let mut change = ForkChange { locks: None, writer: None };
        if let Parent::Elsewhere(reader, options) = self
            && !options.rescue
            && reader.inner.health().synchronous.is_some()
            && reader.running_writer().is_none()
        {
            match Volume::open(Placement::from(azs.paths.clone()), &options_of_writer(options, true))
                .map_err(ForkError::from)
            {
                // `with_writer` deals with these.
                Err(ForkError::Open(OpenError::Locked { .. } | OpenError::Outbid { .. })) => (),
                Err(e) if is_given_up(&e) => (),
                opened => change.writer = Some(opened?),
            }
        }
        change.locks = Some(DirectoryLocks::of_change(azs)?);
        Ok(change)
    }

    pub fn create(self, name: &str, at: Option<Point>, no_backup: bool) -> Result<Fork, ForkError> {
        let azs = self.azs()?;
        let place = Placement::from(azs.paths.clone()).fork(name)?;
        let data_key = self.key_store().newest_number();
        let options = self.options_of_fork(azs)?;
        let _alone = self.begin_change()?;
        // Directories without a pin may be those of a fork that another branch holds.
        let has_branches = || branches(&Placement::from(azs.paths.clone()), &options).map(|all| all.len() > 1);
        if self.find(name)?.is_some() || fork_places::names(azs)?.contains(name) && has_branches()? {
            return Err(ForkError::Exists(name.into()));
        }
        fork_removal::delete(azs, name)?;
        let made = fork_places::make(azs, &place).map_err(ForkError::from).and_then(|()| {
            fork_removal::unmark(&place, name)?;
            let fork = self.check_keys(OpenVolume::create_fork(&place, &options, no_backup || self.is_left_out()))?;
            fork.close(options.stall_max)?;
            let id = fork.writer.geometry.volume;
            let _at_work = DirectoryLocks::of_fork(azs.present(), id)?;
            self.hold(ForkPin { id, name: Some(name.into()) }, at, Some(data_key))
        });
        if made.as_ref().is_err_and(|e| e.kind() != ErrorKind::OutcomeUnknown) && matches!(self.find(name), Ok(None)) {
            // The first error is the one to tell.
            let _ = fork_removal::delete(azs, name);
        }
        made?;
        Ok(self.find(name)?.ok_or_else(|| ForkError::Missing(name.into()))?.1)
    }

    /// A new fork takes its key from the root's disks, which have other keys than this handle around a change.
    pub fn check_keys(self, created: Result<OpenVolume, OpenError>) -> Result<OpenVolume, ForkError> {
        let is_former = |number| self.key_store().list().is_some_and(|list| list.older.iter().any(|it| it.0 == number));
        match created {
            Err(OpenError::Key(KeyError::Wrong { .. } | KeyError::NotSealed)) => Err(ForkError::KeysChanged),
            Ok(fork) if is_former(fork.writer.key_store().newest_number()) => Err(ForkError::KeysChanged),
            other => Ok(other?),
        }
    }

    pub fn remove(self, name: &str) -> Result<(), ForkError> {
        let azs = self.azs()?;
        let place = Placement::from(azs.paths.clone()).fork(name)?;
        let _alone = self.begin_change()?;
        let pinned = self.find(name)?.map(|(id, _)| id);
        Volume::end_lingering(&place, self.options());
        if fork_places::has_writer(azs, &place)? {
            return Err(ForkError::InUse(name.into()));
        }
        if let Some(id) = pinned {
            if fork_places::unused(azs, vec![id]).is_empty() {
                return Err(ForkError::InUse(name.into()));
            }
            if !fork_places::names(&fork_places::of_fork(azs, &place)?)?.is_empty() {
                return Err(ForkError::HasForks(name.into()));
            }
            match (self.release(id), self) {
                (Err(e), Parent::Elsewhere(_, options)) if is_given_up(&e) => {
                    return remove_files(azs, name, options)?.then_some(()).ok_or(e);
                }
                (released, _) => released?,
            }
        }
        let was_there = fork_removal::delete(azs, name)?;
        if was_there || pinned.is_some() { Ok(()) } else { Err(ForkError::Missing(name.into())) }
    }

    pub fn hold(self, fork: ForkPin, at: Option<Point>, data_key: Option<u32>) -> Result<(), ForkError> {
        let held = self.with_writer(
            |volume| volume.hold_fork(fork.clone(), at.clone(), data_key),
            |writer| writer.hold_fork(&fork, at.clone(), data_key),
        );
        held.map_err(|e| match e {
            ForkError::History(HistoryError::Key(e)) if is_former_keys(&e) => ForkError::KeysChanged,
            ForkError::Ask(e) if e.cause_of_refusal() == Some(RefusalCause::FormerKeys) => ForkError::KeysChanged,
            other => other,
        })
    }

    pub fn release(self, id: Uuid) -> Result<(), ForkError> {
        self.with_writer(|volume| volume.handle.release_fork(id), |writer| writer.release_fork(id))
    }

    pub fn azs(self) -> Result<&'a Azs, ForkError> {
        let azs = match self {
            Parent::Here(volume) => {
                volume.handle.writer.check_open().map(|()| volume.handle.azs()).map_err(HistoryError::from)?
            }
            Parent::Elsewhere(reader, _) => reader.inner.azs(),
        };
        azs.ok_or(ForkError::NoDirectories)
    }

    /// Backups leave out the parent, and so its forks.
    fn is_left_out(self) -> bool {
        fork_pin::is_left_out(match self {
            Parent::Here(volume) => volume.handle.writer.geometry.log,
            Parent::Elsewhere(reader, _) => reader.inner.geometry().log,
        })
    }

    fn options(self) -> &'a Options {
        match self {
            Parent::Here(volume) => &volume.handle.writer.options,
            Parent::Elsewhere(_, options) => options,
        }
    }

    pub fn key_store(self) -> &'a KeyStore {
        match self {
            Parent::Here(volume) => volume.handle.writer.key_store(),
            Parent::Elsewhere(reader, _) => reader.inner.key_store(),
        }
    }

    pub fn options_of_fork(self, azs: &Azs) -> Result<Options, HistoryError> {
        let geometry = match self {
            Parent::Here(volume) => volume.handle.writer.geometry,
            Parent::Elsewhere(reader, _) => reader.inner.geometry(),
        };
        let cold = match self {
            Parent::Here(volume) => volume.handle.writer.replicator().cold().wanted,
            Parent::Elsewhere(reader, _) => reader.inner.view().reads().pages.reader.cold,
        };
        Ok(Options {
            cold: Some(cold),
            page_size: geometry.page_size,
            small_blocks: geometry.has_small_blocks(),
            pg_size: geometry.pg_size,
            keys: self.key_store().fitting_keys()?,
            file_mode: if azs.file_mode & 0o004 == 0 { azs.file_mode } else { 0o644 },
            window: None,
            on_event: None,
            door: false,
            ..self.options().of_fork()
        })
    }

    /// The fork of this name, as the parent has it now. Directories are deleted if it finds none, so a handle that may
    /// not see all pins is refused.
    pub fn find(self, name: &str) -> Result<Option<(Uuid, Fork)>, ForkError> {
        let azs = self.azs()?;
        let past = match self {
            Parent::Here(volume) => {
                volume.handle.writer.key_store().check_key().map_err(HistoryError::from)?;
                // It fails if another process has taken over.
                volume.sync().wait().map_err(HistoryError::from)?;
                volume.handle.writer.timeline.retention().clone()
            }
            Parent::Elsewhere(_, options) => {
                check_may_write(options)?;
                let options = options.clone().caretaker(false);
                Volume::open_read_only(Placement::from(azs.paths.clone()), &options)?.inner.past().clone()
            }
        };
        let mut all = past.forks().map(|(fork, _)| fork.id).zip(super::list(&past, Some(azs), &[]));
        Ok(all.find(|(_, fork)| fork.name.as_deref() == Some(name)))
    }

    /// Has the parent's writer make a change that may be repeated.
    pub fn with_writer(
        self,
        here: impl Fn(&Volume) -> Result<(), HistoryError>,
        there: impl Fn(&RunningWriter) -> Result<(), AskError>,
    ) -> Result<(), ForkError> {
        let (reader, options) = match self {
            Parent::Here(volume) => return Ok(here(volume)?),
            Parent::Elsewhere(reader, options) => (reader, options),
        };
        check_may_write(options)?;
        let at = Placement::from(self.azs()?.paths.clone());
        let options = options_of_writer(options, reader.inner.health().synchronous.is_some());
        let begun = Instant::now();
        let mut refused_by = None;
        if reader.is_fork() {
            Volume::end_lingering(&at, &options);
        }
        loop {
            let (failure, may_pass) = match reader.running_writer() {
                Some(writer) => match there(&writer) {
                    Ok(()) => return Ok(()),
                    Err(e) => {
                        // A writer that gives up its lock during the check seems to refuse, too, but only once.
                        let refuses = writer.refuses_requests().then_some(writer.holder().epoch);
                        let is_lasting = refuses.is_some() && refuses == refused_by;
                        refused_by = refuses;
                        let may_pass = is_of_change(&e) && !is_lasting;
                        (e.into(), may_pass)
                    }
                },
                None => match Volume::open(at.clone(), &options) {
                    Ok(volume) => {
                        let done = here(&volume);
                        // A checkpoint is durable without a clean close.
                        let _ = volume.close();
                        return Ok(done?);
                    }
                    Err(e @ (OpenError::Locked { .. } | OpenError::Outbid { .. })) => (e.into(), true),
                    Err(e) => (e.into(), false),
                },
            };
            if !may_pass || begun.elapsed() >= CHANGES_MAX {
                return Err(failure);
            }
            std::thread::sleep(AGAIN);
        }
    }
}

/// The options of a writer that is opened for one change.
fn options_of_writer(options: &Options, is_synchronous: bool) -> Options {
    let of_caller = options.clone();
    let backup = options.backup.clone().filter(|_| is_synchronous);
    let options = Options { window: None, backup, caretaker: false, door: true, ..options.clone() };
    options.on_event(move |event| {
        if matches!(event, Event::Audited { .. }) {
            of_caller.deliver(*event);
        }
    })
}

/// Whether the parent takes no writer, because a standby has replaced it.
pub(super) fn is_given_up(e: &ForkError) -> bool {
    use RemoteError::{Fenced, Switching};
    matches!(e, ForkError::Open(OpenError::Standby(_) | OpenError::Backup(Fenced { .. } | Switching { .. })))
}

/// Removes a fork whose pin must stay. Returns whether it had files.
fn remove_files(azs: &Azs, name: &str, options: &Options) -> Result<bool, OpenError> {
    let was_there = fork_removal::delete(azs, name)?;
    if was_there {
        options.record(Action::ForkRemoved, (0, Lsn::NONE), name, None, |event| options.deliver(event));
    }
    Ok(was_there)
}

fn check_may_write(options: &Options) -> Result<(), OpenError> {
    if options.rescue { Err(OpenError::Options("a rescue or a branch can only be read".into())) } else { Ok(()) }
}

/// Whether a writer that opens or closes the volume fails in this way.
fn is_of_change(e: &AskError) -> bool {
    match e {
        AskError::Io { source, .. } => source.kind() != std::io::ErrorKind::PermissionDenied,
        _ => e.is_between_writers() || e.cause_of_refusal() == Some(RefusalCause::WriterChanges),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "slow: .ci/tests runs it"]
    fn a_pin_is_refused_to_a_creation_that_has_ended_or_has_former_keys() {
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let options = Options::default();
        let volume = Volume::create(dir.path(), &options).unwrap();
        volume.create_fork("trial", None).unwrap();
        let reader = Volume::open_read_only(dir.path(), &options).unwrap();
        let late = ForkPin { id: Uuid::from_u128(9), name: Some("trial".into()) };
        for parent in [Parent::Here(&volume), Parent::Elsewhere(&reader, &options)] {
            let data_key = parent.key_store().newest_number();
            let ended = parent.hold(late.clone(), None, Some(data_key)).unwrap_err();
            assert!(ended.to_string().contains("has exited"), "{ended}");
            let _at_work = DirectoryLocks::of_fork(parent.azs().unwrap().present(), late.id).unwrap();
            assert!(matches!(parent.hold(late.clone(), None, Some(data_key + 1)), Err(ForkError::KeysChanged)));
        }
        Volume::open(Placement::from(dir.path()).fork("trial").unwrap(), &options).unwrap().close().unwrap();

        let parent = Parent::Here(&volume);
        let _at_work = DirectoryLocks::of_fork(parent.azs().unwrap().present(), late.id).unwrap();
        parent.hold(late.clone(), None, Some(parent.key_store().newest_number())).unwrap();
        assert_eq!((volume.forks().len(), parent.find("trial").unwrap().unwrap().0), (1, late.id));
    }
}
