//! Finds out whether a bucket still has every object that a restore needs. A running backup does this regularly,
//! because a lifecycle rule or a person may delete objects at any time.
//!
//! A listing shows where each log object begins, but only its header shows where it ends, and so whether the next one
//! is missing. To read each header only once, a pass divides the listing into batches, and remembers a hash of each
//! batch that it has checked. Batches end at names that are chosen by their hash, so a new, pruned or lost object
//! changes only the batch around it.
//!
//! A listing also shows objects that cannot be read, for example in an archival storage class. So each pass reads
//! one byte of the oldest needed object, which a lifecycle rule moves first, and of each object in one random batch.

use crate::base::locks::Mutex;
use crate::base::lsn::Lsn;
use crate::engine::remote::calls::{Calls, PAGE};
use crate::engine::remote::fork_list::ForkState;
use crate::engine::remote::log::{self, RemoteLog};
use crate::engine::remote::objects::LogObjectName;
use crate::engine::remote::prune::NeededLog;
use crate::engine::remote::{RemoteResult, ownership, terms};
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::forks::DEPTH_MAX;
use crate::engine::shipping::stored_states::StoredState;
use crate::engine::shipping::{BackupResult, wall_seconds};
use crate::error::RemoteError;
use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};
use uuid::Uuid;

/// The average and the maximum number of log objects in a batch. Each batch takes about 20 bytes of memory.
const BATCH_MEAN: u64 = 64;
const BATCH_MAX: usize = 1024;
/// About this many listings are needed to open the log of a volume or a fork, and to check its claims.
const LISTINGS_PER_LOG: u64 = 6;

/// The log that a shipper knows to be in its bucket.
#[derive(Clone, Copy)]
pub struct ShippedLog {
    pub id: Uuid,
    pub term: u64,
    pub end: Lsn,
}

/// The result of a pass.
#[derive(PartialEq, Eq, Debug)]
pub enum PassOutcome {
    Complete,
    /// A restore would fail for this reason.
    Incomplete(String),
    /// The bucket answers, but has repeatedly refused this request, which a restore would also make.
    Unreadable(String),
    /// The bucket was unavailable or kept changing, or the pass was cancelled.
    Unknown(String),
}

/// The state that a pass shares with the shipper and with later passes.
pub struct BucketInventory {
    /// The hashes of the batches whose headers were read.
    checked: Mutex<BTreeSet<u64>>,
    is_cancelled: AtomicBool,
}

/// A log object in a listing. The next listed object of its term begins at `next`.
#[derive(Hash)]
struct ListingEntry {
    name: LogObjectName,
    len: u64,
    next: Lsn,
}

struct InventoryPass<'a> {
    inventory: &'a BucketInventory,
    /// The hash of the checked batch whose objects this pass tries to read.
    sample: Option<u64>,
    /// The hashes of the batches that this pass has listed.
    listed: BTreeSet<u64>,
    listings: u64,
}

/// Another compiler version may hash differently. The stored hashes then match no batch, and the headers are read again.
fn hash_of(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}

impl BucketInventory {
    pub fn new(checked: BTreeSet<u64>) -> BucketInventory {
        BucketInventory { checked: Mutex::new(checked), is_cancelled: AtomicBool::new(false) }
    }

    pub fn checked(&self) -> BTreeSet<u64> {
        self.checked.lock().clone()
    }

    /// Makes the running pass end soon.
    pub fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
    }

    fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Ordering::Relaxed)
    }

    /// Checks the backup of a volume and of its forks. Also returns about how many listings that took.
    pub fn check(&self, calls: &Calls, shipped: ShippedLog) -> (PassOutcome, u64) {
        let (first, listings) = self.pass(calls, shipped);
        match first {
            PassOutcome::Complete | PassOutcome::Unknown(_) => return (first, listings),
            // The shipper makes the same request, and reports a bucket that fails it.
            PassOutcome::Unreadable(why) if log::is_newest(calls, shipped.term).is_err() => {
                return (PassOutcome::Unknown(why), listings);
            }
            PassOutcome::Incomplete(_) | PassOutcome::Unreadable(_) => (),
        }
        // The object may have expired and been pruned during the pass, or the bucket may have been away for a moment.
        let (second, more) = self.pass(calls, shipped);
        let outcome = match (first, second) {
            (PassOutcome::Unreadable(_), second @ PassOutcome::Unreadable(_)) => second,
            (first, second) if first == second => second,
            (_, PassOutcome::Incomplete(why) | PassOutcome::Unreadable(why)) => PassOutcome::Unknown(why),
            (_, second) => second,
        };
        (outcome, listings + more)
    }

    fn pass(&self, calls: &Calls, shipped: ShippedLog) -> (PassOutcome, u64) {
        let sample = {
            let checked = self.checked.lock();
            checked.range(hash_of(wall_seconds())..).next().or(checked.first()).copied()
        };
        let mut pass = InventoryPass { inventory: self, sample, listed: BTreeSet::new(), listings: 0 };
        let outcome = match pass.check_volume(calls, shipped) {
            Ok(ControlFlow::Continue(())) => {
                *self.checked.lock() = pass.listed;
                PassOutcome::Complete
            }
            Ok(ControlFlow::Break(())) => PassOutcome::Unknown("the backup has ended".into()),
            Err(e @ BackupError::Remote(RemoteError::Unavailable { .. })) => PassOutcome::Unreadable(e.to_string()),
            Err(e) => PassOutcome::Incomplete(e.to_string()),
        };
        (outcome, pass.listings)
    }
}

impl InventoryPass<'_> {
    /// Returns `Break` if the pass was cancelled.
    fn check_volume(&mut self, calls: &Calls, shipped: ShippedLog) -> BackupResult<ControlFlow<()>> {
        let log = self.open(calls, shipped.id)?;
        // The owner of a later term may have truncated the log on purpose.
        if log.unfinished.is_none() && log.lineage.term <= shipped.term && log.end() < shipped.end {
            return Err(calls.lost(&format!("with LSN {}", log.end())).into());
        }
        self.check_with_forks(&log, 0)
    }

    fn open(&mut self, calls: &Calls, id: Uuid) -> RemoteResult<RemoteLog> {
        self.listings += LISTINGS_PER_LOG;
        let log = RemoteLog::open(calls)?;
        if log.lineage.geometry.log != id {
            return Err(RemoteError::OtherVolume { bucket: calls.name(), volume: log.lineage.geometry.volume });
        }
        Ok(log)
    }

    fn check_with_forks(&mut self, log: &RemoteLog, depth: usize) -> BackupResult<ControlFlow<()>> {
        if self.check_log_objects(log)?.is_break() {
            return Ok(ControlFlow::Break(()));
        }
        ownership::check_claims(&log.calls, log.lineage.term)?;
        for fork in log.lineage.forks.iter().filter(|fork| fork.state == ForkState::Stored) {
            if depth >= DEPTH_MAX {
                return Err(BackupError::too_deep());
            }
            let checked = match self.open(&Calls(log.calls.0.of_fork(fork.id)), fork.id) {
                Ok(log) => self.check_with_forks(&log, depth + 1),
                Err(e) => Err(e.into()),
            };
            match checked {
                Ok(ControlFlow::Continue(())) => (),
                Ok(ControlFlow::Break(())) | Err(BackupError::Remote(RemoteError::Unavailable { .. })) => {
                    return checked;
                }
                Err(e) => return Err(e.into_loss().of_fork(&fork.name)),
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    fn check_log_objects(&mut self, log: &RemoteLog) -> BackupResult<ControlFlow<()>> {
        let needed = NeededLog::at(log, StoredState::oldest(log)?.1)?;
        // The start of the oldest log object that was listed so far in each term. Listings begin with the newest.
        let mut oldest = HashMap::new();
        let mut batch = Vec::new();
        let mut oldest_needed = None;
        let mut names = 0;
        let listings = terms::list(&log.calls, &terms::in_use(&log.calls, log.lineage.term)?, "", |text, len| {
            names += 1;
            if let Some((name, false)) = LogObjectName::parse(text)
                && let Some(span) = log.span_of(name)
            {
                let next = oldest.insert(name.term, name.from).unwrap_or(span.to);
                if needed.touches(name.from, next) {
                    batch.push(ListingEntry { name, len, next });
                    oldest_needed = Some(name);
                }
                if hash_of(name).is_multiple_of(BATCH_MEAN) || batch.len() >= BATCH_MAX {
                    self.check_batch(log, &needed, &std::mem::take(&mut batch))?;
                }
            }
            Ok(!self.inventory.is_cancelled())
        })?;
        self.listings += listings + names / PAGE as u64;
        if self.inventory.is_cancelled() {
            return Ok(ControlFlow::Break(()));
        }
        self.check_batch(log, &needed, &batch)?;
        for span in &log.spans {
            if needed.touches(span.from, oldest.get(&span.term).copied().unwrap_or(span.to)) {
                return Err(log.calls.lost(&LogObjectName { term: span.term, from: span.from }.to_string()).into());
            }
        }
        if let Some(name) = oldest_needed {
            log.calls.read_required(&name.to_string(), 0..1)?;
        }
        Ok(ControlFlow::Continue(()))
    }

    fn check_batch(&mut self, log: &RemoteLog, needed: &NeededLog, batch: &[ListingEntry]) -> RemoteResult<()> {
        let hash = hash_of((log.calls.name(), log.lineage.geometry.log, batch));
        let checked = &self.inventory.checked;
        if !checked.lock().contains(&hash) {
            for entry in batch {
                let header = log.header(entry.name)?;
                log.check_length(&header, entry.len)?;
                let end = header.position.end;
                if needed.touches(end, entry.next) {
                    return Err(log.calls.lost(&LogObjectName { from: end, ..entry.name }.to_string()));
                }
            }
            checked.lock().insert(hash);
        } else if self.sample == Some(hash) {
            for entry in batch {
                if let Err(e) = log.calls.read_required(&entry.name.to_string(), 0..1) {
                    // Each later pass must find this too, whichever batch it samples.
                    checked.lock().remove(&hash);
                    return Err(e);
                }
            }
        }
        self.listed.insert(hash);
        Ok(())
    }
}
