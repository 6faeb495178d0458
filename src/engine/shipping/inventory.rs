//! Finds out whether a bucket still has every object that a restore needs. A running backup does this regularly,
//! because a lifecycle rule or a person may delete objects at any time.
//!
//! A listing shows where each log object begins, but only its header shows where it ends, and so whether the next one
//! is missing. To read each header only once, a pass divides the listing into batches, and remembers a hash of each
//! batch that it has checked. Batches end at names that are chosen by their hash, so a new, pruned or lost object
//! changes only the batch around it.

use crate::base::lsn::Lsn;
use crate::engine::remote::calls::{Calls, PAGE};
use crate::engine::remote::fork_list::ForkState;
use crate::engine::remote::log::RemoteLog;
use crate::engine::remote::objects::{LOG_OBJECTS, LogObjectName};
use crate::engine::remote::prune::NeededLog;
use crate::engine::remote::{RemoteResult, ownership};
use crate::engine::shipping::BackupResult;
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::forks::DEPTH_MAX;
use crate::engine::shipping::stored_states::StoredState;
use crate::error::RemoteError;
use std::collections::{HashMap, HashSet};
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
    /// The bucket was unavailable or kept changing, or the pass was cancelled.
    Unknown,
}

/// The hashes of the batches whose headers were read.
#[derive(Default)]
pub struct BucketInventory {
    checked: HashSet<u64>,
}

/// A log object in a listing. The next listed object of its term begins at `next`.
#[derive(Hash)]
struct ListingEntry {
    name: LogObjectName,
    len: u64,
    next: Lsn,
}

struct InventoryPass<'a> {
    checked: &'a mut HashSet<u64>,
    /// The hashes of the batches that this pass has listed.
    listed: HashSet<u64>,
    listings: u64,
    is_cancelled: &'a AtomicBool,
}

fn hash_of(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}

impl BucketInventory {
    /// Checks the backup of a volume and of its forks. Also returns about how many listings that took.
    pub fn check(&mut self, calls: &Calls, shipped: ShippedLog, is_cancelled: &AtomicBool) -> (PassOutcome, u64) {
        let (first, listings) = self.pass(calls, shipped, is_cancelled);
        if !matches!(first, PassOutcome::Incomplete(_)) {
            return (first, listings);
        }
        // The object may have expired and been pruned during the pass. The next pass then reads a lineage that does not
        // need it.
        let (second, more) = self.pass(calls, shipped, is_cancelled);
        let is_certain = second == first || second == PassOutcome::Complete;
        (if is_certain { second } else { PassOutcome::Unknown }, listings + more)
    }

    fn pass(&mut self, calls: &Calls, shipped: ShippedLog, is_cancelled: &AtomicBool) -> (PassOutcome, u64) {
        let mut pass = InventoryPass { checked: &mut self.checked, listed: HashSet::new(), listings: 0, is_cancelled };
        let result = pass.check_volume(calls, shipped);
        let InventoryPass { listed, listings, .. } = pass;
        let outcome = match result {
            Ok(ControlFlow::Continue(())) => {
                self.checked = listed;
                PassOutcome::Complete
            }
            Ok(ControlFlow::Break(())) | Err(BackupError::Remote(RemoteError::Unavailable { .. })) => {
                PassOutcome::Unknown
            }
            Err(e) => PassOutcome::Incomplete(e.to_string()),
        };
        (outcome, listings)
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
        let mut names = 0;
        log.calls.list_each(LOG_OBJECTS, "", |text, len| {
            names += 1;
            if let Some((name, false)) = LogObjectName::parse(text)
                && let Some(span) = log.span_of(name)
            {
                let next = oldest.insert(name.term, name.from).unwrap_or(span.to);
                if needed.touches(name.from, next) {
                    batch.push(ListingEntry { name, len, next });
                }
                if hash_of(name).is_multiple_of(BATCH_MEAN) || batch.len() >= BATCH_MAX {
                    self.check_batch(log, &needed, &std::mem::take(&mut batch))?;
                }
            }
            Ok(!self.is_cancelled.load(Ordering::Relaxed))
        })?;
        self.listings += names / PAGE as u64;
        if self.is_cancelled.load(Ordering::Relaxed) {
            return Ok(ControlFlow::Break(()));
        }
        self.check_batch(log, &needed, &batch)?;
        for span in &log.spans {
            if needed.touches(span.from, oldest.get(&span.term).copied().unwrap_or(span.to)) {
                return Err(log.calls.lost(&LogObjectName { term: span.term, from: span.from }.to_string()).into());
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    fn check_batch(&mut self, log: &RemoteLog, needed: &NeededLog, batch: &[ListingEntry]) -> RemoteResult<()> {
        let hash = hash_of((log.lineage.geometry.log, batch));
        if !self.checked.contains(&hash) {
            for entry in batch {
                let header = log.header(entry.name)?;
                log.check_length(&header, entry.len)?;
                let end = header.position.end;
                if needed.touches(end, entry.next) {
                    return Err(log.calls.lost(&LogObjectName { from: end, ..entry.name }.to_string()));
                }
            }
            self.checked.insert(hash);
        }
        self.listed.insert(hash);
        Ok(())
    }
}
