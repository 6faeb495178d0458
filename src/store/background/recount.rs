//! Computes the entry counts of format 2 tables, which were written without them.
//!
//! The catalog's count of such a table starts at an arbitrary number, and then changes like any other. Its error is
//! therefore the same in all later states, and one commit can correct it. No lock is held while the leaves are read.

use crate::base::locks::Mutex;
use crate::engine::disk::limits::start_thread;
use crate::store::background::lifetime::Lifetime;
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::catalog::count::true_count;
use crate::store::catalog::{Catalog, TreeEntry, is_user_table};
use crate::store::error::StoreError;
use crate::store::locks::StoreLocks;
use crate::store::tree::edit::{Edit, of_commit};
use crate::volume::Volume;
use crate::volume::mtr::Mtr;
use crossbeam_channel::{Receiver, TryRecvError};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Counts the entries of tables that have no entry count, one table at a time.
pub(crate) struct Recounter {
    volume: Volume,
    locks: Arc<StoreLocks>,
    lifetime: Arc<Lifetime>,
    /// The numbers of the tables whose entries are being counted, or have been. If counting a table fails, it is
    /// retried only after the store is reopened.
    begun: Mutex<BTreeSet<u32>>,
    /// A channel that is disconnected when the counting thread ends.
    ended: Mutex<Option<Receiver<()>>>,
}

impl Recounter {
    pub fn new(volume: Volume, locks: Arc<StoreLocks>, lifetime: Arc<Lifetime>) -> Recounter {
        Recounter { volume, locks, lifetime, begun: Mutex::default(), ended: Mutex::default() }
    }

    /// Takes the channel that is disconnected when the counting thread ends.
    pub fn take_ended(&self) -> Option<Receiver<()>> {
        self.ended.lock().take()
    }

    /// Counts the entries of each table that has no entry count yet.
    pub fn count_all(&self, catalog: Catalog) -> Result<(), StoreError> {
        let tables = catalog.tables(&TxnSnapshot::new(self.volume.newest()))?;
        for (name, table) in tables.into_iter().filter(|(name, _)| is_user_table(name)) {
            self.change_count(catalog, self.volume.begin(), |edit| {
                let is_same = catalog.table(edit, &name)?.is_some_and(|now| now == table);
                let has_none = is_same && catalog.tree_entry(edit, table.number)?.is_none();
                Ok(has_none.then(|| (table.number, TreeEntry::uncounted(table.tree()))))
            })?;
            self.count_table(catalog, table.number)?;
        }
        Ok(())
    }

    /// Counts a table in the background, unless another one is being counted.
    pub fn count_soon(self: &Arc<Self>, catalog: Catalog, table: u32) {
        let mut last = self.ended.lock();
        let is_running = last.as_ref().is_some_and(|ended| ended.try_recv() == Err(TryRecvError::Empty));
        if is_running || self.volume.is_driven() || !self.begun.lock().insert(table) {
            return;
        }
        let weak = self.lifetime.unpinned(self);
        let (running, ended) = crossbeam_channel::bounded::<()>(0);
        let count = move || {
            // Dropping this signals that the thread has ended. It is dropped last, when the thread no longer keeps the
            // volume open.
            let _running = running;
            // Ignore errors: if the table stays without an entry count, `len` reads the table and reports the same
            // error.
            if let Some(recounter) = weak.pin() {
                drop(recounter.count_table(catalog, table));
            }
        };
        if start_thread("quorate-count", 512 << 10, Duration::ZERO, count).is_ok() {
            *last = Some(ended);
        }
    }

    /// Reads all leaves of a table that has no count, and commits the count. It gives up when the store is dropped.
    fn count_table(&self, catalog: Catalog, table: u32) -> Result<(), StoreError> {
        let mtr = self.volume.begin();
        let pages = TxnSnapshot::new(self.volume.newest());
        let Some(then) = catalog.tree_entry(&pages, table)?.filter(|entry| entry.entries().is_none()) else {
            return Ok(());
        };
        let Some(count) = true_count(&pages, catalog, table, then, || self.lifetime.is_over())? else {
            return Ok(());
        };
        drop(pages);
        self.change_count(catalog, mtr, |edit| {
            Ok(catalog.tree_entry(edit, table)?.and_then(|now| now.corrected(then, count)).map(|now| (table, now)))
        })
    }

    /// Calls `change` on the newest state. If it returns a new catalog entry for a table's tree and entry count,
    /// commits that entry.
    fn change_count(
        &self,
        catalog: Catalog,
        mtr: Mtr,
        change: impl FnOnce(&Edit) -> Result<Option<(u32, TreeEntry)>, StoreError>,
    ) -> Result<(), StoreError> {
        let trees = self.locks.lock_trees()?;
        let mut edit = Edit::new(&self.volume, mtr);
        let Some((table, entry)) = change(&edit)? else { return Ok(()) };
        catalog.set_tree_entry(&mut edit, table, entry)?;
        let commit = edit.finish().commit().map_err(of_commit)?;
        drop(trees);
        Ok(commit.wait()?)
    }
}
