//! The parent of named forks on real disks, whether this process or another one is its writer.
//!
//! `ParentHandle` takes the locks, and provides what the steps in `engine::slot::forks::procedures` need from a parent.

use crate::base::clock;
use crate::base::lsn::Lsn;
use crate::base::states::Fork;
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::checkpoint::fork_pin::{self, ForkPin};
use crate::engine::checkpoint::retention::Retention;
use crate::engine::control::request::Request;
use crate::engine::disk::disk_threads::hangs;
use crate::engine::recovery::choose::branches;
use crate::engine::seal::key_store::KeyStore;
use crate::engine::slot::fork_places::{self, DirectoryLocks};
use crate::engine::slot::forks::directories::ForkTree;
use crate::engine::slot::forks::procedures::{ForkChange, ForkParent, Removed, is_unwritable};
use crate::engine::slot::placement::Azs;
use crate::error::reason::RefusalCause;
use crate::error::{AskError, ForkError, HistoryError, KeyError, OpenError};
use crate::health::event::{Action, Event};
use crate::volume::Volume;
use crate::volume::any_writer::AnyWriter;
use crate::volume::forks::builder::ForkBuilder;
use crate::volume::history::Point;
use crate::volume::reader::Reader;
use std::io;
use std::time::Duration;
use uuid::Uuid;

/// How long a request is retried while the parent's writer keeps changing.
const CHANGES_MAX: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// The handle through which the caller has the parent open.
#[derive(Clone, Copy)]
pub(super) enum ParentHandle<'a> {
    Writer(&'a Volume),
    Reader(&'a Reader, &'a Options),
}

/// Keeps other processes from changing or opening the parent's forks.
pub(super) struct ChangeLocks {
    locks: Option<DirectoryLocks>,
    /// The parent's writer, if it was opened just to create, reset or remove a fork. That happens if the parent uses
    /// synchronous commit and had no writer. Closing this writer uploads the forks to the bucket. The upload needs the
    /// locks in `locks`, so they are released first.
    writer: Option<Volume>,
}

impl Drop for ChangeLocks {
    fn drop(&mut self) {
        self.locks = None;
        // A failed close can be ignored: the change to the forks is in a checkpoint, which is durable without a clean
        // close.
        if let Some(writer) = self.writer.take() {
            let _ = writer.close();
        }
    }
}

impl<'a> ParentHandle<'a> {
    pub fn begin_change(self) -> Result<ChangeLocks, ForkError> {
        let azs = self.azs()?;
        let mut change = ChangeLocks { locks: None, writer: None };
        if let ParentHandle::Reader(reader, options) = self
            && !options.rescue
            && reader.inner.health().synchronous.is_some()
            && reader.running_writer().is_none()
        {
            match Volume::open(Placement::from(azs.paths.clone()), &options_of_writer(options, true))
                .map_err(ForkError::from)
            {
                // Another process has the parent open or is opening it. `with_writer` handles that case.
                Err(ForkError::Open(OpenError::Locked { .. } | OpenError::Outbid { .. })) => (),
                Err(e) if is_unwritable(&e) => (),
                opened => change.writer = Some(opened?),
            }
        }
        change.locks = Some(DirectoryLocks::of_change(azs)?);
        Ok(change)
    }

    /// Runs steps that create, reset or remove the fork `name`. If they fail because one disk hangs or has failed, runs
    /// them again without that disk, and with `true`.
    pub fn change<T>(
        &self,
        name: &str,
        mut steps: impl FnMut(ForkChange<'_>, bool) -> Result<T, ForkError>,
    ) -> Result<T, ForkError> {
        let azs = self.azs()?;
        let tree = ForkTree::of(azs);
        let result = steps(ForkChange { parent: self, tree, name }, false);
        let Err(error) = &result else { return result };
        let shares_disk = |az: usize| azs.shared_devices().iter().any(|(one, other)| [*one, *other].contains(&az));
        let has_failed = |az: usize| match error {
            ForkError::Open(OpenError::Io { source, .. }) if source.kind() == io::ErrorKind::PermissionDenied => false,
            ForkError::Open(OpenError::Io { path, .. }) if path.starts_with(&azs.paths[az]) => true,
            ForkError::Open(OpenError::OutOfSpace(path)) => path.starts_with(&azs.paths[az]) && !shares_disk(az),
            ForkError::Open(_) | ForkError::ResetUnfinished { .. } => hangs(&azs.paths[az]),
            _ => false,
        };
        let present = [0, 1, 2].map(|az| tree.present[az] && !has_failed(az));
        if present == tree.present || present.iter().filter(|is_present| **is_present).count() < 2 {
            return result;
        }
        steps(ForkChange { parent: self, tree: ForkTree { present, ..tree }, name }, true)
    }

    /// The directories of the fork `name`.
    pub fn place_of(self, name: &str) -> Result<Placement, ForkError> {
        Placement::from(self.azs()?.paths.clone()).fork(name)
    }

    pub fn create(self, name: &str, at: Option<Point>, no_backup: bool) -> Result<Fork, ForkError> {
        let mut new = ForkBuilder::new(self, name, at, no_backup || self.is_left_out())?;
        let _locks = self.begin_change()?;
        self.change(name, |change, _| change.create(&mut new))?;
        self.find(name)
    }

    pub fn remove(self, name: &str) -> Result<(), ForkError> {
        let place = self.place_of(name)?;
        let options = self.options();
        let _locks = self.begin_change()?;
        Volume::end_lingering(&place, options);
        let removed = self.change(name, |change, is_repeated| match change.remove() {
            // The first attempt has left only the files on the disk that failed.
            Err(ForkError::Missing(_)) if is_repeated => Ok(change.tree.mark_removed(name).map(|()| Removed::All)?),
            removed => removed,
        })?;
        // If the removal only deleted the fork's files, record it in the audit trail here. Otherwise the parent's
        // writer records the removal when it releases the fork's state.
        if removed == Removed::Files {
            options.record(Action::ForkRemoved, (0, Lsn::NONE), name, None, |event| options.deliver(event));
        }
        Ok(())
    }

    pub fn hold(self, fork: ForkPin, at: Option<Point>, data_key: Option<u32>) -> Result<(), ForkError> {
        let held = self.with_writer(|writer| match writer {
            AnyWriter::Here(volume) => Ok(volume.hold_fork(&fork, at.clone(), data_key)?),
            AnyWriter::Elsewhere { writer, .. } => Ok(writer.hold_fork(&fork, at.clone(), data_key)?),
        });
        held.map_err(|e| match e {
            ForkError::History(HistoryError::Key(KeyError::Changed)) => ForkError::KeysChanged,
            ForkError::Ask(e) if e.cause_of_refusal() == Some(RefusalCause::FormerKeys) => ForkError::KeysChanged,
            other => other,
        })
    }

    pub fn azs(self) -> Result<&'a Azs, ForkError> {
        let azs = match self {
            ParentHandle::Writer(volume) => {
                volume.handle.writer.check_open().map_err(HistoryError::from)?;
                volume.handle.azs()
            }
            ParentHandle::Reader(reader, _) => reader.inner.azs(),
        };
        azs.ok_or(ForkError::NoDirectories)
    }

    /// Whether the parent is excluded from backups, which also excludes its forks.
    fn is_left_out(self) -> bool {
        fork_pin::is_left_out(match self {
            ParentHandle::Writer(volume) => volume.handle.writer.geometry.log,
            ParentHandle::Reader(reader, _) => reader.inner.geometry().log,
        })
    }

    fn options(self) -> &'a Options {
        match self {
            ParentHandle::Writer(volume) => &volume.handle.writer.options,
            ParentHandle::Reader(_, options) => options,
        }
    }

    pub fn key_store(self) -> &'a KeyStore {
        match self {
            ParentHandle::Writer(volume) => volume.handle.writer.key_store(),
            ParentHandle::Reader(reader, _) => reader.inner.key_store(),
        }
    }

    pub fn options_of_fork(self, azs: &Azs) -> Result<Options, HistoryError> {
        let geometry = match self {
            ParentHandle::Writer(volume) => volume.handle.writer.geometry,
            ParentHandle::Reader(reader, _) => reader.inner.geometry(),
        };
        let cold = match self {
            ParentHandle::Writer(volume) => volume.handle.writer.replicator().copies().cold().wanted,
            ParentHandle::Reader(reader, _) => reader.inner.view().reads().pages.reader.cold,
        };
        Ok(Options {
            cold: Some(cold),
            page_size: geometry.page_size,
            small_blocks: geometry.has_small_blocks(),
            pg_size: geometry.pg_size,
            keys: self.key_store().matching_keys()?,
            file_mode: if azs.file_mode & 0o004 == 0 { azs.file_mode } else { 0o644 },
            window: None,
            on_event: None,
            door: false,
            ..self.options().of_fork()
        })
    }

    /// Looks up a fork by name among those for which the parent currently retains a state.
    pub fn find(self, name: &str) -> Result<Fork, ForkError> {
        let mut all = super::list(&self.retention()?, Some(self.azs()?), &[]).into_iter();
        all.find(|fork| fork.name.as_deref() == Some(name)).ok_or_else(|| ForkError::Missing(name.into()))
    }

    /// The past states that the parent currently retains, including those for its forks. Fails if this handle might not
    /// know all of them, because callers delete the directories of any fork for which no state is retained.
    fn retention(self) -> Result<Retention, ForkError> {
        let azs = self.azs()?;
        let past = match self {
            ParentHandle::Writer(volume) => {
                volume.handle.writer.key_store().check_key().map_err(HistoryError::from)?;
                // Call `sync` first, because it fails if another process has taken over the parent.
                volume.sync().wait().map_err(HistoryError::from)?;
                volume.handle.writer.timeline.retention().clone()
            }
            ParentHandle::Reader(_, options) => {
                check_may_write(options)?;
                let options = options.clone().caretaker(false);
                Volume::open_read_only(Placement::from(azs.paths.clone()), &options)?.inner.past().clone()
            }
        };
        Ok(past)
    }

    /// Runs `change` on the parent's writer, opening one if there is none. `change` may be retried.
    pub fn with_writer(
        self,
        change: impl Fn(&AnyWriter<'_, ForkError>) -> Result<(), ForkError>,
    ) -> Result<(), ForkError> {
        let (reader, options) = match self {
            ParentHandle::Writer(volume) => return change(&AnyWriter::Here(volume)),
            ParentHandle::Reader(reader, options) => (reader, options),
        };
        check_may_write(options)?;
        let at = Placement::from(self.azs()?.paths.clone());
        let options = options_of_writer(options, reader.inner.health().synchronous.is_some());
        let open_reader = || Ok(Volume::open_read_only(at.clone(), &options)?);
        let begun = clock::now();
        let mut refused_by = None;
        if reader.is_fork() {
            Volume::end_lingering(&at, &options);
        }
        loop {
            let (failure, is_transient) = match reader.running_writer() {
                Some(writer) => {
                    match change(&AnyWriter::Elsewhere { writer: writer.clone(), open_reader: Box::new(open_reader) }) {
                        Err(ForkError::Ask(e)) => {
                            // If a writer releases its lock during the call of `refuses_requests`, it wrongly seems to
                            // refuse requests. So believe a refusal only if the writer of the same epoch has refused
                            // twice.
                            let refuses = writer.refuses_requests().then_some(writer.holder().epoch);
                            let is_lasting = refuses.is_some() && refuses == refused_by;
                            refused_by = refuses;
                            let is_transient = is_writer_changing(&e) && !is_lasting;
                            (e.into(), is_transient)
                        }
                        done => return done,
                    }
                }
                None => match Volume::open(at.clone(), &options) {
                    Ok(volume) => {
                        let done = change(&AnyWriter::Here(&volume));
                        // A checkpoint is durable without a clean close.
                        let _ = volume.close();
                        return done;
                    }
                    Err(e @ (OpenError::Locked { .. } | OpenError::Outbid { .. })) => (e.into(), true),
                    Err(e) => (e.into(), false),
                },
            };
            if !is_transient || clock::since(begun) >= CHANGES_MAX {
                return Err(failure);
            }
            clock::sleep(RETRY_DELAY);
        }
    }
}

impl ForkParent for ParentHandle<'_> {
    fn pins(&self) -> Result<Vec<(Uuid, String)>, ForkError> {
        Ok(self.retention()?.named_forks().collect())
    }

    fn release(&self, id: Uuid) -> Result<(), ForkError> {
        self.with_writer(|writer| match writer {
            AnyWriter::Here(volume) => Ok(volume.release_fork(id)?),
            AnyWriter::Elsewhere { writer, .. } => Ok(writer.ask(Request::ReleaseFork { id })?),
        })
    }

    fn has_writer(&self, name: &str) -> Result<bool, ForkError> {
        Ok(fork_places::has_writer(self.azs()?, name))
    }

    fn is_used(&self, id: Uuid) -> Result<bool, ForkError> {
        Ok(fork_places::unused(self.azs()?, vec![id]).is_empty())
    }

    fn has_branches(&self) -> Result<bool, ForkError> {
        let azs = self.azs()?;
        Ok(branches(&Placement::from(azs.paths.clone()), &self.options_of_fork(azs)?)?.len() > 1)
    }
}

/// The options with which a parent is briefly opened for writing, to make one change.
fn options_of_writer(options: &Options, is_synchronous: bool) -> Options {
    let of_caller = options.clone();
    let backup = if is_synchronous { options.backup.clone() } else { None };
    let options = Options { window: None, backup, caretaker: false, door: true, ..options.clone() };
    options.on_event(move |event| {
        if matches!(event, Event::Audited { .. }) {
            of_caller.deliver(*event);
        }
    })
}

fn check_may_write(options: &Options) -> Result<(), OpenError> {
    if options.rescue { Err(OpenError::Options("a rescue or a branch can only be read".into())) } else { Ok(()) }
}

/// Whether an error is one that a writer causes while it opens or closes the volume.
fn is_writer_changing(e: &AskError) -> bool {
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
        for parent in [ParentHandle::Writer(&volume), ParentHandle::Reader(&reader, &options)] {
            let data_key = parent.key_store().newest_number();
            let ended = parent.hold(late.clone(), None, Some(data_key)).unwrap_err();
            assert!(ended.to_string().contains("has exited"), "{ended}");
            let _locks = DirectoryLocks::of_fork(parent.azs().unwrap().present(), late.id).unwrap();
            assert!(matches!(parent.hold(late.clone(), None, Some(data_key + 1)), Err(ForkError::KeysChanged)));
        }
        Volume::open(Placement::from(dir.path()).fork("trial").unwrap(), &options).unwrap().close().unwrap();

        let parent = ParentHandle::Writer(&volume);
        let _locks = DirectoryLocks::of_fork(parent.azs().unwrap().present(), late.id).unwrap();
        parent.hold(late.clone(), None, Some(parent.key_store().newest_number())).unwrap();
        assert_eq!(parent.pins().unwrap(), [(late.id, "trial".into())]);
    }
}
