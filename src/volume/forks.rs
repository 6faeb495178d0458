//! Forks: writable volumes that read every page they have not written from a state of their parent.

mod builder;
pub(super) mod keys;
mod parent;
pub(super) mod repair;
mod reset;

use crate::base::states::Fork;
use crate::base::time::time_of;
use crate::bucket::forks::name_of_fork;
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::checkpoint::fork_pin::{self, ForkPin};
use crate::engine::checkpoint::retention::Retention;
use crate::engine::page::fork_base::ForkBase;
use crate::engine::slot::fork_places::{self, DirectoryLocks};
use crate::engine::slot::placement::Azs;
use crate::engine::snapshots::find::FoundState;
use crate::engine::writer::lifecycle::open::{OpenVolume, new_id};
use crate::error::{ForkError, HistoryError};
use crate::volume::Volume;
use crate::volume::forks::parent::ParentHandle;
use crate::volume::history::{Point, find_state};
use crate::volume::reader::Reader;
use uuid::Uuid;

impl Volume {
    /// Opens a scratch fork of a kept state, or of the newest one: a writable volume that copies nothing, and is gone once it
    /// is closed or its process exits. It costs a checkpoint of this volume, regardless of the size of the data.
    ///
    /// The fork's writes go to six unnamed files in this volume's directories. If this volume is encrypted, they are
    /// encrypted with a key that only this process knows. The fork reads everything else through this handle, which
    /// must stay open.
    ///
    /// ```
    /// # use quorate::{Options, PageId, Volume};
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let volume = Volume::temporary()?;
    /// let fork = volume.scratch_fork(None, &Options::default())?;
    /// let mut mtr = fork.begin();
    /// mtr.patch(PageId::ROOT, 0, b"only here");
    /// mtr.commit()?.wait()?;
    /// assert_eq!((fork.read(PageId::ROOT)?[0], volume.read(PageId::ROOT)?[0]), (b'o', 0));
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The errors of [`Volume::find`] and [`Volume::snapshot`]; no file can be created in the volume's directories.
    pub fn scratch_fork(&self, at: Option<Point>, options: &Options) -> Result<Volume, ForkError> {
        let id = new_id()?;
        let base = self.handle.scratch_base(id, self.found(at)?)?;
        open_scratch(id, base, self.handle.scratch_directories(), options)
    }

    /// Creates a named fork of a kept state, or of the newest one. It lasts until it is [removed](Volume::remove_fork), and
    /// this volume retains that state until then. Open it like any volume, at [`Placement::fork`], with the same keys.
    ///
    /// ```
    /// # use quorate::{Options, Placement, Volume};
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR"))?;
    /// let (at, options) = (Placement::from(dir.path()), Options::default());
    /// let volume = Volume::create(at.clone(), &options)?;
    /// volume.create_fork("trial", None)?;
    /// let trial = Volume::open(at.fork("trial")?, &options)?;
    /// trial.close()?;
    /// volume.remove_fork("trial")?;
    /// # volume.close()?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`ForkError::Name`], [`ForkError::Exists`], and the errors of [`Volume::create`], [`Volume::find`] and
    /// [`Volume::snapshot`].
    pub fn create_fork(&self, name: &str, at: Option<Point>) -> Result<Fork, ForkError> {
        ParentHandle::Writer(self).create(name, at, false)
    }

    /// Like [`create_fork`](Self::create_fork), but excludes the fork and its own forks from backups, restores and standbys.
    ///
    /// # Errors
    /// The errors of [`Volume::create_fork`].
    pub fn create_fork_without_backup(&self, name: &str, at: Option<Point>) -> Result<Fork, ForkError> {
        ParentHandle::Writer(self).create(name, at, true)
    }

    /// Opens a named fork of this volume for writing. If `options` has no keys, those of this handle are used.
    /// `options` may name this volume's backup, which includes its forks, but no other backup. A fork's commits never
    /// wait for the bucket, even if this volume's commits are synchronous. The fork does not need this handle.
    ///
    /// # Errors
    /// [`ForkError::Missing`], and the errors of [`Volume::open`].
    pub fn open_fork(&self, name: &str, options: &Options) -> Result<Volume, ForkError> {
        let writer = &self.handle.writer;
        writer.reads.check_here().map_err(HistoryError::from)?;
        let azs = self.handle.azs().ok_or(ForkError::NoDirectories)?;
        let at = Placement::from(azs.paths.clone()).fork(name)?;
        let keys = match &options.keys {
            Some(keys) => Some(keys.clone()),
            None => writer.key_store().matching_keys().map_err(HistoryError::from)?,
        };
        if !writer.timeline.retention().named_forks().any(|(_, held)| held == name) {
            return Err(ForkError::Missing(name.into()));
        }
        self.settle_reset_of(&at)?;
        let backup = options.backup.clone().filter(|backup| !self.is_backed_up_to(backup.bucket.name()));
        Ok(Volume::open(at, &Options { keys, backup, ..options.clone() })?)
    }

    /// Whether `bucket` holds the backup of this volume, or of its root.
    fn is_backed_up_to(&self, bucket: &str) -> bool {
        let writer = &self.handle.writer;
        let given = writer.options.backup.as_ref().map(|backup| backup.bucket.name());
        let own = if self.is_fork() { name_of_fork(bucket, false, writer.geometry.log) } else { bucket.into() };
        given == Some(bucket) || writer.backup.note().is_some_and(|note| note.bucket == own)
    }

    /// Removes a named fork with everything that it has written, and releases its state. If the fork has lost four of its
    /// copies, its own forks cannot be read either, and are removed with it.
    ///
    /// # Errors
    /// [`ForkError::Missing`], [`ForkError::InUse`], [`ForkError::HasForks`], and the errors of [`Volume::delete_snapshot`].
    pub fn remove_fork(&self, name: &str) -> Result<(), ForkError> {
        ParentHandle::Writer(self).remove(name)
    }

    /// The named forks, and the scratch forks that are in use, oldest first.
    pub fn forks(&self) -> Vec<Fork> {
        let w = &*self.handle.writer;
        if !w.reads.is_here() {
            return Vec::new();
        }
        let past = w.timeline.retention().clone();
        list(&past, self.handle.azs(), &w.forks.ended(self.handle.azs()))
    }

    /// Whether this volume is a fork of another one.
    #[doc(hidden)]
    pub fn is_fork(&self) -> bool {
        self.handle.writer.geometry.is_fork
    }

    /// Why the parent does not retain the state of this scratch fork: see [`Reader::scratch_fork`]. `None` if it does.
    pub fn why_unheld(&self) -> Option<String> {
        self.handle.writer.reads.base()?.unheld.clone()
    }

    fn found(&self, at: Option<Point>) -> Result<Option<FoundState>, HistoryError> {
        at.map(|point| self.handle.writer.views.find(|finder| find_state(finder, &point))).transpose()
    }

    pub(crate) fn release_fork(&self, id: Uuid) -> Result<(), HistoryError> {
        self.handle.release_fork(id)
    }

    pub(crate) fn hold_fork(
        &self,
        fork: &ForkPin,
        at: Option<Point>,
        data_key: Option<u32>,
    ) -> Result<(), HistoryError> {
        self.handle.hold_fork(fork.clone(), self.found(at)?, data_key)
    }
}

impl Reader {
    /// Like [`Volume::scratch_fork`], alongside a writer or without one. `options` need the keys of the volume. The fork does
    /// not need this reader.
    ///
    /// The writer is asked to retain the state. If there is no writer, the volume is briefly opened for writing. Where
    /// neither works, as on a standby, the fork is opened anyway, and [`Volume::why_unheld`] reports the cause. The state is
    /// then kept only like that of a reader. Reads fail with [`ReadError::ParentGone`](crate::ReadError::ParentGone) if a
    /// writer frees what they need.
    ///
    /// # Errors
    /// The errors of [`Reader::find`]; no file can be created in the volume's directories.
    pub fn scratch_fork(&self, at: Option<Point>, options: &Options) -> Result<Volume, ForkError> {
        let azs = self.inner.azs().ok_or(ForkError::NoDirectories)?;
        self.check_point(at.as_ref())?;
        let id = new_id()?;
        let base = match self.held_base(azs, id, at.clone(), options) {
            Ok(base) => base,
            Err(why) => {
                let newest = self.inner.view();
                let point = match at {
                    Some(point) => point,
                    None => newest.check().map(|()| Point::Lsn(newest.lsn())).map_err(HistoryError::from)?,
                };
                let mut base = self.inner.base_at(|finder| find_state(finder, &point), ())?;
                base.unheld = Some(why.to_string());
                base
            }
        };
        open_scratch(id, base, azs.present().into_iter().flatten().cloned().collect(), options)
    }

    /// Fails if `at` names a state that the volume does not keep.
    fn check_point(&self, at: Option<&Point>) -> Result<(), HistoryError> {
        if let Some(point) = at {
            self.find(point.clone())?;
        }
        Ok(())
    }

    fn held_base(&self, azs: &Azs, id: Uuid, at: Option<Point>, options: &Options) -> Result<ForkBase, ForkError> {
        let locks = DirectoryLocks::of_fork(azs.present(), id)?;
        ParentHandle::Reader(self, options).hold(ForkPin { id, name: None }, at, None)?;
        let newer = crate::engine::reader::open(&Placement::from(azs.paths.clone()), options)?;
        let lost = || HistoryError::Late("the reachable slots do not confirm that the state is retained".into());
        Ok(newer.held_base(id, locks).ok_or_else(lost)??)
    }

    /// Like [`Volume::create_fork`]. The request goes to the writer; if there is none, the volume is briefly opened for
    /// writing, with `options`.
    ///
    /// # Errors
    /// The errors of `Volume::create_fork`; the writer cannot be reached.
    pub fn create_fork(&self, name: &str, at: Option<Point>, options: &Options) -> Result<Fork, ForkError> {
        self.check_point(at.as_ref())?;
        ParentHandle::Reader(self, options).with_present_keys(|parent| parent.create(name, at, false))
    }

    /// Like [`Volume::create_fork_without_backup`], through the writer.
    ///
    /// # Errors
    /// The errors of [`Reader::create_fork`].
    pub fn create_fork_without_backup(
        &self,
        name: &str,
        at: Option<Point>,
        options: &Options,
    ) -> Result<Fork, ForkError> {
        self.check_point(at.as_ref())?;
        ParentHandle::Reader(self, options).with_present_keys(|parent| parent.create(name, at, true))
    }

    /// Like [`Volume::remove_fork`], through the writer. A volume that was demoted in favor of a standby cannot release the
    /// state, so there only the fork's files are deleted.
    ///
    /// # Errors
    /// The errors of `Volume::remove_fork`; the writer cannot be reached.
    pub fn remove_fork(&self, name: &str, options: &Options) -> Result<(), ForkError> {
        ParentHandle::Reader(self, options).remove(name)
    }

    /// The named forks, and the scratch forks that are in use, oldest first. Without an encrypted volume's key, the
    /// list is empty.
    pub fn forks(&self) -> Vec<Fork> {
        let past = self.inner.past();
        let azs = self.inner.azs();
        let scratch = past.forks().filter(|(fork, _)| fork.name.is_none()).map(|(fork, _)| fork.id).collect();
        list(past, azs, &azs.map(|azs| fork_places::unused(azs, scratch)).unwrap_or_default())
    }

    /// Whether this volume is a fork of another one.
    #[doc(hidden)]
    pub fn is_fork(&self) -> bool {
        self.inner.geometry().is_fork
    }
}

fn list(past: &Retention, azs: Option<&Azs>, ended: &[Uuid]) -> Vec<Fork> {
    let all = past.forks().filter(|(fork, _)| !ended.contains(&fork.id)).map(|(fork, pin)| Fork {
        device_bytes: fork.name.as_ref().zip(azs).map(|(name, azs)| fork_places::bytes_of(azs, name)),
        no_backup: fork.name.is_none() || fork_pin::is_left_out(fork.id),
        name: fork.name,
        lsn: pin.lsn,
        time: time_of(pin.wall_us),
        held: past.bytes_retained_by(pin),
    });
    all.collect()
}

fn open_scratch(
    id: Uuid,
    base: ForkBase,
    directories: Vec<std::path::PathBuf>,
    options: &Options,
) -> Result<Volume, ForkError> {
    let reader = &base.state().reads().pages.reader;
    let is_encrypted = reader.key_store.list().is_some();
    let keys = if is_encrypted { Some(reader.key_store.random_keys().map_err(HistoryError::from)?) } else { None };
    let options = Options { page_size: reader.page_size(), keys, ..options.of_fork() };
    Ok(OpenVolume::scratch_fork(id, base, &directories, &options)?.into())
}
