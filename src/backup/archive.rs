//! A backup as a reader sees it: its states, and views of them.

use crate::base::lsn::Lsn;
use crate::base::states::{Moment, PastCheckpoint, Snapshot};
use crate::base::time::{micros_of, utc_exact};
use crate::bucket::Bucket;
use crate::config::options::Options;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::log::{self, RemoteLog};
use crate::engine::remote::objects::{KEEP, Lineage};
use crate::engine::remote::prune::NeededLog;
use crate::engine::seal::key_store::KeyStore;
use crate::engine::shipping::BackupResult;
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::stored_states::{OpenState, StoredState, StoredStates};
use crate::engine::snapshots::find::FoundState;
use crate::engine::snapshots::report;
use crate::error::{HistoryError, RemoteError};
use crate::health::Sealing;
use crate::volume::history::{Point, find_state};
use crate::volume::view::View;
use std::sync::Arc;
use std::time::Duration;

/// The backup in a bucket, as of the time it was opened. Pass `None` to its methods to select the newest state.
///
/// ```
/// # use quorate::backup::{Archive, Backup, Bucket};
/// # use quorate::{Options, Store, Table};
/// # let [a, b, c] = [(); 3].map(|()| tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap());
/// # let (disks, other_disks, bucket) = (a.path(), b.path(), Bucket::directory(c.path())?);
/// # const USERS: Table<u64, &str> = Table::new("users");
/// let store = Store::create(disks, &Options::default().backup(Backup::to(bucket.clone())))?;
/// store.insert(USERS, 7, "Ada")?.wait()?;
/// store.close()?; // waits for the upload
///
/// let archive = Archive::open(bucket, &Options::default())?;
/// let restored = Store::over(archive.restore(None, other_disks)?)?;
/// assert_eq!(restored.get(USERS, 7)?.unwrap().value(), "Ada");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Archive {
    pub(super) states: Arc<StoredStates>,
    pub(super) options: Options,
    pub(super) damage: Option<RemoteError>,
    /// The keys of the family's root, which also open its forks.
    pub(super) root_keys: Arc<KeyStore>,
    /// The number of parents above this volume: 0 for a root.
    pub(super) depth: usize,
    pub(super) is_rescue: bool,
    pub(super) is_branch: bool,
    pub(super) starts_early: bool,
}

/// Where an archive has found a requested state.
pub(super) enum StateSource {
    /// The bucket has the log up to the state. `None` stands for the newest state.
    Direct(Option<StoredState>),
    /// The state is older than the bucket's unbroken log. The newest state keeps it as a snapshot or in its history
    /// window.
    Kept(OpenState, FoundState),
}

impl Archive {
    /// Opens the current backup in a bucket. `options` supplies the keys and applies to restored volumes.
    ///
    /// With [`Options::rescue`], a backup opens even if its newest log objects are lost or damaged. It then ends before them:
    /// see [`Archive::damage`].
    ///
    /// # Errors
    /// [`RemoteError::NoBackup`], and the other errors of a bucket.
    pub fn open(bucket: Bucket, options: &Options) -> Result<Archive, BackupError> {
        let calls = Calls(bucket);
        let lineage = log::newest_lineage(&calls)?.ok_or(RemoteError::NoBackup { bucket: calls.name() })?;
        Archive::of(&calls, lineage, options)
    }

    /// Opens a branch that another instance of the volume has cut off: see [`ArchiveStatus::branches`](super::ArchiveStatus).
    /// The backup's newest term selects the current history. A time or an LSN then refers to that one history.
    ///
    /// # Errors
    /// [`BackupError::NotKept`] if the bucket has no such branch.
    pub fn open_branch(bucket: Bucket, term: u64, options: &Options) -> Result<Archive, BackupError> {
        let calls = Calls(bucket);
        if !has_branch(&calls, term)? {
            return Err(BackupError::NotKept(format!(
                "there is no branch of term {term}: `quorate backup status` lists them"
            )));
        }
        Ok(Archive { is_branch: true, ..Archive::of(&calls, log::lineage_with_term(&calls, term)?, options)? })
    }

    fn of(calls: &Calls, lineage: Lineage, options: &Options) -> BackupResult<Archive> {
        options.check_limit()?;
        let is_rescue = options.rescue;
        let (log, damage) = Archive::read_log(calls, lineage, is_rescue)?;
        log.check_is_root()?;
        let options = options.clone().rescue(false);
        let states = Arc::new(StoredStates::new(log, &options, None)?);
        Ok(Archive {
            root_keys: states.key_store.clone(),
            states,
            options,
            damage,
            depth: 0,
            is_rescue,
            is_branch: false,
            starts_early: false,
        })
    }

    /// Opens the log in effect (I80). A rescue ends the log before any damage, and returns that damage too.
    pub(super) fn read_log(
        calls: &Calls,
        lineage: Lineage,
        is_rescue: bool,
    ) -> BackupResult<(RemoteLog, Option<RemoteError>)> {
        let mut damage = None;
        let mut read = |lineage| {
            let (log, found) =
                if is_rescue { RemoteLog::rescue(calls, lineage)? } else { (RemoteLog::of(calls, lineage)?, None) };
            damage = damage.take().or(found);
            Ok::<_, RemoteError>(log)
        };
        let log = read(lineage)?.or_stand_in(read)?;
        if let Some(damage) = &damage
            && log.head.is_none()
        {
            return Err(damage.clone().into());
        }
        Ok((log, damage))
    }

    /// The damaged object at which a rescued backup ends. States shipped later are missing.
    pub fn damage(&self) -> Option<&RemoteError> {
        self.damage.as_ref()
    }

    /// The term of a new upload that has not caught up, after [`anew`](super::Backup::anew) or
    /// [`adopt`](super::Backup::adopt). Until it has, an archive shows the backup as it was before.
    pub fn unfinished(&self) -> Option<u64> {
        self.states.log.unfinished
    }

    /// How long the backup keeps each state: see [`Backup::keep`](super::Backup::keep).
    pub fn keep(&self) -> Duration {
        Duration::from_secs(self.states.log.lineage.keep.unwrap_or(KEEP))
    }

    /// The snapshots of the newest state.
    ///
    /// # Errors
    /// The errors of the bucket, and of keys.
    pub fn snapshots(&self) -> Result<Vec<Snapshot>, BackupError> {
        Ok(report::snapshots(&self.states.open(&self.states.newest)?.past))
    }

    /// The checkpoints that the volume kept at the newest state, oldest first. The bucket may have older states, too:
    /// see [`Archive::status`].
    ///
    /// # Errors
    /// The errors of the bucket, and of keys.
    pub fn history(&self) -> Result<Vec<PastCheckpoint>, BackupError> {
        Ok(report::checkpoints(&self.states.open(&self.states.newest)?.past))
    }

    /// The epochs up to the newest state, each with its first address.
    #[doc(hidden)]
    pub fn epochs(&self) -> Vec<(u64, Lsn)> {
        self.states.newest.history.entries().iter().map(|entry| (entry.epoch, entry.begin)).collect()
    }

    /// The keys that open the newest state, or none if it is not encrypted. No key is needed or tried.
    ///
    /// # Errors
    /// The errors of the bucket.
    pub fn sealing(&self) -> Result<Option<Sealing>, BackupError> {
        let log = &self.states.log;
        let newest = &self.states.newest;
        let Some((outline, keyring)) = newest.outline.as_ref().zip(newest.keyring()) else { return Ok(None) };
        let key_store = KeyStore::default();
        key_store.unlock(log.lineage.geometry.log, keyring)?;
        let kept = NeededLog::at(log, newest.base)?;
        Ok(report::sealing(&key_store, kept.ranges(), &outline.manifest.past, newest.lsn))
    }

    /// Finds a state. It needs the key of an encrypted volume.
    ///
    /// # Errors
    /// [`BackupError::NotKept`] reports which states there are. A point with several meanings is
    /// [`HistoryError::AmbiguousTime`] or [`HistoryError::SeveralHistories`].
    pub fn find(&self, at: Option<Point>) -> Result<Moment, BackupError> {
        self.moment_of(&self.locate_state(at)?)
    }

    pub(super) fn moment_of(&self, source: &StateSource) -> BackupResult<Moment> {
        match source {
            StateSource::Direct(state) => self.states.moment(state.as_ref().unwrap_or(&self.states.newest)),
            StateSource::Kept(_, found) => Ok(found.moment),
        }
    }

    /// A view whose pages are read straight from the bucket. Creating it reads the log since the state's checkpoint.
    /// [`ReadTxn::of`](crate::ReadTxn::of) opens its tables and files.
    ///
    /// # Errors
    /// The errors of [`Archive::find`].
    pub fn view(&self, at: Option<Point>) -> Result<View, BackupError> {
        let view = match self.locate_state(at)? {
            StateSource::Direct(state) => self.states.open(state.as_ref().unwrap_or(&self.states.newest))?.view(),
            StateSource::Kept(newest, found) => newest.view_of(&found),
        };
        self.states.log.clear_object_cache();
        view.map(View::new)
    }

    pub(super) fn locate_state(&self, at: Option<Point>) -> BackupResult<StateSource> {
        let Some(point) = at else { return Ok(StateSource::Direct(None)) };
        let point = if let Point::View(view) = &point { Point::Lsn(view.lsn()) } else { point };
        self.unless_in_branch(&point, self.locate_in_history(&point))
    }

    fn locate_in_history(&self, point: &Point) -> BackupResult<StateSource> {
        let states = &self.states;
        let log = &*self.states.log;
        let (state, what) = match point {
            Point::Time(time) => {
                (states.at_time(micros_of(*time))?, format!("the state of {}", utc_exact(micros_of(*time))))
            }
            Point::Snapshot(name) => {
                let pin = states.open(&states.newest)?.past.snapshot(name).map(|pin| pin.lsn);
                let lsn = pin.ok_or_else(|| HistoryError::NoSuchSnapshot(name.clone()))?;
                (StoredState::at(log, lsn)?, format!("the snapshot {name:?}"))
            }
            Point::Lsn(lsn) => (StoredState::at(log, *lsn)?, format!("LSN {lsn}")),
            Point::View(_) => unreachable!("it was replaced by its address"),
        };
        if state.is_some() {
            return Ok(StateSource::Direct(state));
        }
        let newest = states.open(&states.newest)?;
        // `find_state` returns the newest state for any later time, which the bucket may not cover.
        let is_later =
            matches!(point, Point::Time(time) if micros_of(*time) / 1_000_000 >= states.newest.object.position.stamp);
        match find_state(&newest.finder(), point) {
            Ok(found) if !is_later || states.newest.lsn > found.moment.lsn => Ok(StateSource::Kept(newest, found)),
            Ok(_) | Err(HistoryError::NotKept { .. } | HistoryError::NotYet { .. }) => Err(self.not_kept(&what)?),
            Err(e) => Err(e.into()),
        }
    }

    fn not_kept(&self, what: &str) -> BackupResult<BackupError> {
        let oldest = self.oldest()?;
        let newest = self.newest();
        let [from, to] =
            [oldest, newest].map(|state| format!("LSN {} ({})", state.lsn, utc_exact(micros_of(state.time))));
        let gaps = if self.states.log.head.as_ref().is_some_and(|head| head.position.floor > oldest.lsn) {
            ", except for gaps where the backup fell too far behind"
        } else {
            ""
        };
        let bucket = self.states.log.calls.name();
        Ok(BackupError::NotKept(format!(
            "{bucket} does not contain {what}: it covers the states from {from} to {to}{gaps}"
        )))
    }
}

fn has_branch(calls: &Calls, term: u64) -> BackupResult<bool> {
    let newest = log::newest_lineage(calls)?;
    Ok(newest.is_some_and(|lineage| lineage.term == term || lineage.branches.iter().any(|(kept, _)| *kept == term)))
}

impl std::fmt::Debug for Archive {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Archive")
            .field("bucket", &self.states.log.calls.0)
            .field("newest", &self.states.newest.lsn)
            .finish()
    }
}
