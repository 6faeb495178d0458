//! A copy of a table that a node keeps by a watch alone. It is saved, and goes on from its LSN after a kill.

use super::{NodeStore, lists};
use crate::context::note;
use quorate::{Held, HistoryError, ReadTxn, StoreError, TaggedLsn, Watch};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The time between two comparisons with the table, and between two attempts after an error.
const PAUSE: Duration = Duration::from_millis(200);

/// The checksum of each value.
type Checksums = BTreeMap<u64, u32>;

struct WatchedCopy {
    watch: Watch<u64, &'static [u8]>,
    values: Checksums,
}

enum CopyFault {
    Store(StoreError),
    /// The watch has reported something wrong.
    Wrong(String),
}

impl From<StoreError> for CopyFault {
    fn from(e: StoreError) -> CopyFault {
        CopyFault::Store(e)
    }
}

fn checksum(value: &Held<&'static [u8]>) -> u32 {
    crc32fast::hash(value.value())
}

fn checksums(txn: &ReadTxn) -> Result<Checksums, StoreError> {
    txn.table(lists::BALLAST)?.iter().map(|entry| entry.map(|(key, value)| (key.value(), checksum(&value)))).collect()
}

/// Keeps the copy until `stop` is set. Fails if it is not the table's.
pub fn run(store: &NodeStore, file: &Path, stop: &AtomicBool) -> Result<(), String> {
    let mut copy = None;
    while !stop.load(Ordering::Relaxed) {
        let result = match &mut copy {
            None => WatchedCopy::begin(store, file).map(|begun| copy = Some(begun)).map_err(CopyFault::from),
            Some(copy) => copy.follow(store, file),
        };
        match result {
            Ok(()) => (),
            Err(CopyFault::Wrong(why)) => return Err(why),
            Err(CopyFault::Store(e)) => {
                note(format_args!("the watch has failed: {e}"));
                copy = copy.filter(|_| !matches!(e, StoreError::ChangesGone { .. }));
                std::thread::sleep(PAUSE);
            }
        }
    }
    Ok(())
}

impl WatchedCopy {
    /// Goes on from the saved copy, or else reads the table.
    fn begin(store: &NodeStore, file: &Path) -> Result<WatchedCopy, StoreError> {
        let watch = || match store {
            NodeStore::Opened(store) => store.watch(lists::BALLAST),
            NodeStore::Joined(member, _) => member.watch(lists::BALLAST),
        };
        let saved = std::fs::read(file).ok().and_then(|bytes| serde_json::from_slice::<(u64, Checksums)>(&bytes).ok());
        if let Some((lsn, values)) = saved {
            match watch()?.since(TaggedLsn(lsn)) {
                Err(StoreError::ChangesGone { .. } | StoreError::History(HistoryError::NotYet { .. })) => (),
                resumed => {
                    note(format_args!("the watch goes on from LSN {}", TaggedLsn(lsn).lsn()));
                    return Ok(WatchedCopy { watch: resumed?, values });
                }
            }
        }
        let txn = store.read()?;
        Ok(WatchedCopy { values: checksums(&txn)?, watch: watch()?.since(&txn)? })
    }

    /// Applies the batches of a moment. Then compares the copy with the table, and saves it.
    fn follow(&mut self, store: &NodeStore, file: &Path) -> Result<(), CopyFault> {
        let begun = Instant::now();
        while let Some(left) = PAUSE.checked_sub(begun.elapsed()) {
            self.apply(left)?;
        }
        let txn = store.read()?;
        self.apply(Duration::ZERO)?;
        let lsn = self.watch.lsn();
        if lsn == txn.lsn() && checksums(&txn)? != self.values {
            return Err(CopyFault::Wrong(format!("the copy that a watch keeps is not the table at LSN {}", lsn.lsn())));
        }
        let next = file.with_extension(std::process::id().to_string());
        let saved = std::fs::write(&next, serde_json::json!([lsn.0, self.values]).to_string());
        if let Err(e) = saved.and_then(|()| std::fs::rename(&next, file)) {
            note(format_args!("the copy was not saved: {e}"));
        }
        Ok(())
    }

    /// Applies a batch, if one comes in time. The table is too small for partial ones.
    fn apply(&mut self, timeout: Duration) -> Result<(), CopyFault> {
        for change in self.watch.wait_for(timeout)?.into_iter().flatten() {
            let key = change.key.value();
            let old = match &change.new {
                Some(new) => self.values.insert(key, checksum(new)),
                None => self.values.remove(&key),
            };
            if old != change.old.as_ref().map(checksum) {
                return Err(CopyFault::Wrong(format!("a watch has missed a change of key {key}")));
            }
        }
        Ok(())
    }
}
