//! On a full volume, finds the long values that newer entries in sorted runs have made obsolete. It removes those
//! values from their trees, so that they can be freed.
//!
//! Merging the runs would remove the values too, but a merge goes in key order and needs space before it reaches them.

use crate::base::locks::Mutex;
use crate::store::background::free::Freeing;
use crate::store::buffer::runs;
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::catalog::Catalog;
use crate::store::catalog::runs::SortedRun;
use crate::store::collections::ranges::key_after;
use crate::store::error::StoreError;
use crate::store::locks::StoreLocks;
use crate::store::tree::Stored;
use crate::store::tree::edit::{Edit, of_commit};
use crate::store::tree::merge::TreeEffects;
use crate::volume::Volume;
use crate::volume::mtr::Mtr;
use std::sync::Arc;

/// The maximum number of keys that one call looks up, and of replaced long values that it hands over for freeing. The
/// next call continues from there.
const KEYS_MAX: usize = 32 << 10;
const VALUES_MAX: usize = 64;

/// The number of a table, and one of its keys.
type TableKey = (u32, Vec<u8>);

/// One search through all sorted runs for entries that replace long values.
#[derive(Default)]
struct RunSearch {
    timeline: u64,
    /// The sorted runs that existed when the search for replaced long values began. The search is repeated only if the
    /// runs change. The same runs cannot replace a long value that is written later, because writing that value deletes
    /// its key from all runs.
    runs: Vec<SortedRun>,
    /// The key at which the search for replaced long values continues. None once it is finished.
    next: Option<TableKey>,
}

pub(super) struct ReplacedValues {
    volume: Volume,
    locks: Arc<StoreLocks>,
    freeing: Arc<Freeing>,
    /// The progress of the search for long values that entries in sorted runs have made obsolete. This lock is held for
    /// a whole call, and is taken before the tree lock.
    search: Mutex<RunSearch>,
}

impl ReplacedValues {
    pub fn new(volume: Volume, locks: Arc<StoreLocks>, freeing: Arc<Freeing>) -> ReplacedValues {
        ReplacedValues { volume, locks, freeing, search: Mutex::default() }
    }

    /// Finds some long values that newer entries in sorted runs have made obsolete, and hands the values over for
    /// freeing. Returns whether it found any. The caller holds no lock.
    pub fn detach_some(&self) -> Result<bool, StoreError> {
        let mut search = self.search.lock();
        let mtr = self.volume.begin();
        let pages = TxnSnapshot::new(self.volume.newest());
        let Some(catalog) = pages.catalog_of_runs()? else { return Ok(false) };
        let runs = catalog.all_runs(&pages)?;
        if search.timeline != mtr.timeline() || search.next.is_none() && search.runs != runs {
            *search = RunSearch { timeline: mtr.timeline(), runs: runs.clone(), next: Some(TableKey::default()) };
        }
        let Some(from) = &search.next else { return Ok(false) };
        let (found, next) = find(&pages, catalog, &runs, from)?;
        // Drop the view, because it would keep the replaced long values from being reclaimed.
        drop(pages);
        for (done, key) in found.iter().enumerate() {
            match self.detach(catalog, &mtr, key) {
                // The volume is full, so stop here. Freeing the long values that were already removed from their trees
                // may make enough space to remove the others.
                Err(e) if e.is_full() => return Ok(done > 0),
                detached => detached?,
            }
        }
        search.next = next;
        Ok(!found.is_empty())
    }

    /// If the table's tree has a long value for a key, applies the key's entry from the sorted runs to the tree. The
    /// entry stays in its run.
    fn detach(&self, catalog: Catalog, mtr: &Mtr, (table, key): &TableKey) -> Result<(), StoreError> {
        // Hold the tree lock, so that no commit deletes this key from the sorted runs while its entry is applied to the
        // tree.
        let _trees = self.locks.lock_trees()?;
        let mut edit = Edit::new(&self.volume, mtr.again());
        let newest = runs::get(&edit, &catalog.runs(&edit, *table)?, key)?;
        let Some((newest, entry)) = newest.zip(catalog.tree_entry(&edit, *table)?) else { return Ok(()) };
        let value = match &newest {
            Some(Stored::Inline(value)) => Some(&value[..]),
            None => None,
            // A sorted run never holds a long value unless it is damaged. Skip the key: merging the run reports the
            // damage.
            Some(_) => return Ok(()),
        };
        let mut effects = TreeEffects::default();
        entry.tree.change_leaf(&mut edit, &[(key, value)], &mut effects)?;
        catalog.note_effects(&mut edit, *table, entry, &effects)?;
        if edit.must_free {
            edit.mtr().detaches();
            // No need to wait until this is durable: the step that frees the replaced value comes later in the log.
            drop(edit.finish().append().map_err(of_commit)?);
            self.freeing.free_soon();
        }
        Ok(())
    }
}

/// Returns the next keys that are in a sorted run and also have a long value in their table's tree. Also returns the
/// key at which the search continues. Skips unreadable pages, which the merge reports.
fn find(
    pages: &TxnSnapshot,
    catalog: Catalog,
    runs: &[SortedRun],
    from: &TableKey,
) -> Result<(Vec<TableKey>, Option<TableKey>), StoreError> {
    let mut found = Vec::new();
    let mut looked_up = 0;
    for runs in runs.chunk_by(|a, b| a.table == b.table).filter(|runs| runs[0].table >= from.0) {
        let table = runs[0].table;
        let Some(entry) = catalog.tree_entry(pages, table)? else { continue };
        let first = if table == from.0 { from.1.clone() } else { Vec::new() };
        let mut entries = runs::union(None, runs, &(first, None));
        while let Some((key, _)) = unless_damaged(entries.next_change(pages))? {
            if let Some(Stored::Overflow { .. }) = unless_damaged(entry.tree.get(pages, &key))? {
                found.push((table, key.to_vec()));
            }
            looked_up += 1;
            if looked_up == KEYS_MAX || found.len() == VALUES_MAX {
                return Ok((found, Some((table, key_after(&key)))));
            }
        }
    }
    Ok((found, None))
}

/// Turns a damage error into None, so that the caller skips the damaged page. Ordinary reads and the merge still report
/// the damage.
pub(super) fn unless_damaged<T>(result: Result<Option<T>, StoreError>) -> Result<Option<T>, StoreError> {
    match result {
        Err(e) if e.is_damage() => Ok(None),
        result => result,
    }
}
