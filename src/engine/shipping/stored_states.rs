//! Finds a state in a bucket by its address or its time, and reads its pages from the bucket.

use crate::base::lsn::{Lsn, PageId};
use crate::base::states::{Clock, Moment};
use crate::base::time::time_of;
use crate::config::options::Options;
use crate::engine::checkpoint::manifest::Manifest;
use crate::engine::checkpoint::retention::{RestoreBase, Retention};
use crate::engine::format::record::{Record, RecordKind};
use crate::engine::format::sealed;
use crate::engine::page::cache::{PageIndex, Pages};
use crate::engine::page::fork_base::ForkBase;
use crate::engine::page::log_reader::LogReader;
use crate::engine::page::views::{ReadPoint, Reads};
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::recovery::recover::decode_manifest;
use crate::engine::remote::fallback::BucketFallback;
use crate::engine::remote::log::{ManifestOutline, RemoteLog};
use crate::engine::remote::log_object::{LogObject, LogObjectHeader, Position};
use crate::engine::seal::key_store::KeyStore;
use crate::engine::shipping::BackupResult;
use crate::engine::shipping::error::BackupError;
use crate::engine::snapshots::find::{FoundState, StateFinder};
use crate::error::KeyError;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// A complete state in a bucket, with the facts about it that can be read without a key.
pub struct StoredState {
    pub lsn: Lsn,
    /// The address of the last manifest below the state, and the parts of that manifest that can be read without a key.
    pub base: Lsn,
    pub outline: Option<ManifestOutline>,
    /// The epoch history up to this state.
    pub history: EpochHistory,
    /// The log object that has the state's last record.
    pub object: Arc<LogObjectHeader>,
}

impl StoredState {
    pub fn of(log: &RemoteLog, object: Arc<LogObjectHeader>, lsn: Lsn, base: Lsn) -> BackupResult<StoredState> {
        let outline = log.outline(base)?;
        let mut history = object.history.up_to(lsn);
        history.extend_back(outline.as_ref().map_or(&[], |outline| &outline.manifest.history));
        Ok(StoredState { lsn, base, outline, history, object })
    }

    pub fn newest(log: &RemoteLog) -> BackupResult<StoredState> {
        let object = log.newest_complete()?;
        StoredState::of(log, object.clone(), object.position.state, object.position.base)
    }

    /// The newest state at or below `at`. `None` if that state is incomplete, or lies below the horizon.
    pub fn at(log: &RemoteLog, mut at: Lsn) -> BackupResult<Option<StoredState>> {
        while at > log.lineage.horizon && at <= log.end() {
            let header = log.header_below(at)?;
            let mut lsn = header.position.state;
            let mut base = header.position.base;
            if at < lsn {
                lsn = Lsn::NONE;
                base = header.base_before;
                each_commit(log, &*log.object_at(header.name.from, Lsn::NONE)?, |record| {
                    if record.end() <= at {
                        let is_manifest = sealed::without_key(&record).fields.kind == RecordKind::Manifest;
                        lsn = record.end();
                        if is_manifest {
                            base = record.lsn;
                        }
                    }
                })?;
            }
            if base < header.position.floor.max(log.lineage.horizon) {
                break;
            } else if lsn > header.name.from {
                return StoredState::of(log, header, lsn, base).map(Some);
            }
            at = header.name.from;
        }
        Ok(None)
    }

    /// Finds the oldest state that can be restored. Returns the log object that holds it, and the address of its
    /// manifest.
    pub fn oldest(log: &RemoteLog) -> BackupResult<(Arc<LogObjectHeader>, Lsn)> {
        let horizon = log.lineage.horizon;
        // Try the first log object before searching: it is usually the answer, and each step of a search may cost a
        // listing.
        match log.header_at(horizon) {
            Ok(lowest) if lowest.position.complete > horizon => {
                let base = lowest.position.floor.max(horizon);
                return Ok((lowest, base));
            }
            Err(e) if !e.is_damage() => return Err(e.into()),
            _ => (),
        }
        let first = match log.search(horizon, |object| object.position.complete > horizon)? {
            Some(first) => first,
            None => log.newest_complete()?,
        };
        // A new lineage marks no state as complete until the bucket has enough of its log for a restore (I80). Log
        // objects that were uploaded before then contain states too, so search those objects as well.
        let floor = first.position.floor;
        let has_states = |p: &Position| p.floor >= floor && p.base >= floor && p.state > horizon;
        let earlier = log.search(horizon, |object| object.name >= first.name || has_states(&object.position))?;
        Ok((earlier.unwrap_or(first), floor.max(horizon)))
    }

    /// The state's redo point, from which its log is replayed.
    pub fn redo(&self) -> Lsn {
        self.outline.as_ref().map_or(self.history.entries()[0].begin, |outline| outline.manifest.redo)
    }

    pub fn keyring(&self) -> Option<&[u8]> {
        self.outline.as_ref()?.keyring.as_deref()
    }
}

/// Calls `each` with every record in a log object that ends an MTR within its epoch.
pub fn each_commit(log: &RemoteLog, object: &LogObject, mut each: impl FnMut(Record<'_>)) -> BackupResult<()> {
    for group in &object.header.groups {
        let bytes = object.group(group);
        let end = object.header.history.at(group.at).map_or(Lsn::NONE, |e| e.end);
        log.verify(&object.header, group.at, &bytes, |record| {
            if record.cpl.is_some() && record.end() <= end {
                each(record);
            }
        })?;
    }
    Ok(())
}

/// The states in a bucket, with the keys to read them.
pub struct StoredStates {
    pub log: Arc<RemoteLog>,
    pub newest: Arc<StoredState>,
    /// The keys of the newest manifest. They also open older states, even if the user keys have changed since.
    pub key_store: Arc<KeyStore>,
    /// The parent's states in the bucket, if this is the backup of a fork. Without them only the pages that the fork
    /// itself has written can be read.
    pub parent: Option<Arc<StoredStates>>,
    options: Options,
}

impl StoredStates {
    /// Opens the states of `log`. `known` has the data keys that the process already holds.
    pub fn new(log: RemoteLog, options: &Options, known: Option<&KeyStore>) -> BackupResult<StoredStates> {
        let newest = Arc::new(StoredState::newest(&log)?);
        let key_store = KeyStore::new(options);
        if let Some(known) = known {
            key_store.copy_keys(known);
        }
        match newest.keyring() {
            // Ignore a failure to unlock the newest state's keyring, because the user's keys may still open an older
            // state. The keys are checked again when a state is opened.
            Some(keyring) => drop(key_store.unlock(log.lineage.geometry.log, keyring)),
            None if key_store.requires_encryption && known.is_none() => return Err(KeyError::NotSealed.into()),
            None => (),
        }
        Ok(StoredStates { log: log.into(), newest, key_store, parent: None, options: options.clone() })
    }

    /// Unlocks the data keys in a manifest's keyring.
    pub fn key_store(&self, keyring: Option<&[u8]>) -> BackupResult<Arc<KeyStore>> {
        let key_store = KeyStore::new(&self.options);
        key_store.copy_keys(&self.key_store);
        match keyring {
            Some(keyring) => key_store.unlock(self.log.lineage.geometry.log, keyring)?,
            None => key_store.set_ring(None),
        }
        key_store.check_key()?;
        Ok(key_store)
    }

    /// The end and the time of each MTR in a log object.
    pub fn commits(&self, header: &LogObjectHeader) -> BackupResult<Vec<(Lsn, u64)>> {
        let object = self.log.object_at(header.name.from, Lsn::NONE)?;
        let mut commits = Vec::new();
        // Skip a manifest if it lies below the horizon or below `floor`, the oldest restorable address according to the
        // log object. The bucket may no longer have such a manifest, and no caller asks for its states.
        let oldest = header.position.floor.max(self.log.lineage.horizon);
        let mut base = header.base_before;
        let mut key_store = None;
        let mut failed = None;
        each_commit(&self.log, &object, |record| {
            if sealed::without_key(&record).fields.kind == RecordKind::Manifest {
                base = record.lsn;
                key_store = None;
            }
            if base < oldest || failed.is_some() {
                return;
            }
            let mut read_stamp = || -> BackupResult<u64> {
                let keys = match key_store.take() {
                    Some(keys) => keys,
                    None => self.key_store(self.log.outline(base)?.and_then(|outline| outline.keyring).as_deref())?,
                };
                let stamp = key_store.insert(keys).open(&record, |plain| plain.cpl.map_or(0, |cpl| cpl.wall_us));
                Ok(stamp.map_err(|fault| self.log.calls.damaged(&header.name.to_string(), fault))?)
            };
            match read_stamp() {
                Ok(stamp) => commits.push((record.end(), stamp)),
                Err(e) => failed = Some(e),
            }
        })?;
        match failed {
            Some(e) => Err(e),
            None => Ok(commits),
        }
    }

    /// Returns the LSN and commit time of `state`, and whether the wall clock went back before that commit.
    pub fn moment(&self, state: &StoredState) -> BackupResult<Moment> {
        let commits = self.commits(&state.object)?;
        let stamp = commits.iter().find(|(end, _)| *end == state.lsn).map_or(0, |(_, stamp)| *stamp);
        let highest = commits.iter().filter(|(end, _)| *end < state.lsn).map(|(_, stamp)| *stamp).max().unwrap_or(0);
        // Ignore backward jumps of less than a second, because concurrent commits get their timestamps slightly before
        // their log addresses.
        let by = Duration::from_micros(highest.saturating_sub(stamp));
        let clock = if by.as_secs() > 0 { Clock::WentBack { by, at: state.lsn } } else { Clock::Steady };
        Ok(Moment { lsn: state.lsn, time: time_of(stamp), clock })
    }

    /// The state in the bucket that has the same pages as a volume's view. `None` if the bucket does not keep that
    /// state.
    ///
    /// Rewinds need special handling. A view of the first state after a rewind has a lower LSN than the rewind's
    /// manifest. In the bucket, that LSN still refers to the state before the rewind.
    pub fn of_view(&self, own: &ReadPoint) -> BackupResult<Option<StoredState>> {
        let state = StoredState::at(&self.log, own.lsn().min(self.log.end()))?;
        let redo = own.map()?.redo;
        if state.as_ref().is_some_and(|state| state.redo() >= redo) {
            return Ok(state);
        }
        let bases = self.open(&self.newest)?.past.bases;
        let rewind = bases.iter().find(|base| !base.rewound.is_none() && base.redo == redo && own.lsn() <= base.lsn);
        if let Some(rewind) = rewind
            && let Some(manifest) = self.log.outline(rewind.lsn)?
        {
            return StoredState::at(&self.log, manifest.end);
        }
        Ok(state)
    }

    /// Opens a state for reading.
    pub fn open(&self, state: &StoredState) -> BackupResult<OpenState> {
        let reader = LogReader::new(self.log.lineage.geometry, Default::default(), state.history.clone());
        let reader =
            reader.with_keys(&self.key_store(state.keyring())?).with_fallback(Some(BucketFallback::of(&self.log)));
        let mut manifest = Manifest::first(state.redo());
        let empty = crate::engine::recovery::redo::index_of(&manifest, &[], Lsn::MAX);
        let reads = Arc::new(Reads::new(Pages::new(reader, None, self.options.cache_size(), empty)));
        if !state.base.is_none() {
            manifest = decode_manifest(state.base, &reads.pages.record(PageId::ROOT, state.base, 16 << 10)?)?;
        }
        if let Some(parent) = &self.parent {
            reads.base.store(Some(parent.open(&parent.newest)?.held_base(self.log.lineage.geometry.log)?.into()));
        }
        let past = manifest.past_at(state.base);
        let next_page = manifest.next_page;
        Ok(OpenState { reads, history: state.history.clone(), past, lsn: state.lsn, next_page })
    }
}

/// A state whose manifest has been read. It gives access to the past states that its volume retained.
pub struct OpenState {
    reads: Arc<Reads>,
    history: EpochHistory,
    pub past: Retention,
    lsn: Lsn,
    /// When the manifest was written, all page IDs were below this one.
    pub next_page: u64,
}

impl OpenState {
    pub fn finder(&self) -> StateFinder<'_> {
        StateFinder {
            reader: &self.reads.pages.reader,
            history: &self.history,
            past: &self.past,
            durable: self.lsn,
            unsettled: None,
        }
    }

    /// The past state that the volume retains for the fork `id`.
    fn held_base(&self, id: Uuid) -> BackupResult<ForkBase> {
        let removed = || BackupError::NotKept("the fork was removed: `quorate restore --at` recovers it".into());
        let (_, pin) = self.past.forks().find(|(fork, _)| fork.id == id).ok_or_else(removed)?;
        let finder = self.finder();
        Ok(finder.fork_base(&finder.below(self.past.base_of(pin), pin.lsn)?, &self.reads, ())?)
    }

    /// A view of the opened state itself, as opposed to one of the earlier states that its manifest retains.
    pub fn view(&self) -> BackupResult<ReadPoint> {
        let base: RestoreBase = self.past.bases.last().copied().unwrap_or_default();
        self.view_of(&FoundState { moment: Moment { lsn: self.lsn, time: time_of(0), clock: Clock::Steady }, base })
    }

    pub fn view_of(&self, found: &FoundState) -> BackupResult<ReadPoint> {
        let map: PageIndex = self.finder().map(found, 0)?;
        Ok(self.reads.view_of(Arc::new(map), found.moment.lsn, Duration::ZERO))
    }
}
