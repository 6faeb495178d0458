//! Keeps the volume's reserve for removals in proportion to the keys of its tables.
//!
//! On a full disk, removed keys wait in a journal until there are enough to make rewriting their leaves worthwhile. The
//! reserve has space for that journal, for merging the inserts buffered before it, and for merging the sorted runs.

use crate::store::buffer::journal::ENTRY_HEADER;
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::error::StoreError;
use crate::store::tree::Tree;
use crate::store::tree::range::TreeCursor;
use crate::volume::Volume;
use std::cmp::Reverse;
use std::ops::Bound;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Resize the reserve once the pages allocated or freed since the last resize amount to `1 / RESIZE_DIVISOR` of the
/// volume's pages.
const RESIZE_DIVISOR: u64 = 32;
/// The minimum number of pages that must be allocated or freed between two resizes of the reserve.
const RESIZE_INTERVAL_PAGES_MIN: u64 = 256;
/// To estimate the length of keys, this many of the largest trees are sampled. The result for the smallest sampled tree
/// is used for all other trees.
const SAMPLED_TABLES: usize = 16;
/// The number of keys that are sampled at each end of a tree to estimate the length of its keys.
const SAMPLED_KEYS: usize = 16;
/// A table with fewer entries than this does not enlarge the reserve, whose fixed part is enough to remove all its
/// keys.
const ENTRIES_MIN: u64 = 1000;

pub(crate) struct RemovalReserve {
    volume: Volume,
    /// The total of allocated and freed pages at which the reserve is next resized.
    due_at: AtomicU64,
    /// Whether a resize has finished since the store was opened.
    is_sized: AtomicBool,
}

impl RemovalReserve {
    pub fn new(volume: Volume) -> RemovalReserve {
        RemovalReserve { volume, due_at: AtomicU64::default(), is_sized: AtomicBool::default() }
    }

    /// Resizes the reserve, unless that has been done since the store was opened. Call this before a write that relies
    /// on the reserve: a new writer cannot use the parts for removals and merges until it knows their sizes.
    pub fn ensure_sized(&self) {
        if !self.is_sized.load(Ordering::Acquire) {
            self.resize();
        }
    }

    /// Resizes the reserve on the first call, and whenever enough pages were allocated or freed.
    pub fn resize_if_due(&self) {
        self.ensure_sized();
        if self.volume.pages_turned_over() >= self.due_at.load(Ordering::Relaxed) {
            self.resize();
        }
    }

    /// Resizes the reserve. A simulated or in-memory volume shares no disk, and has no such reserve.
    pub fn resize(&self) {
        if self.volume.is_driven() || self.volume.is_in_memory() {
            return;
        }
        let interval = (self.volume.cleaner().pages_at_most() / RESIZE_DIVISOR).max(RESIZE_INTERVAL_PAGES_MIN);
        self.due_at.store(self.volume.pages_turned_over() + interval, Ordering::Relaxed);
        let pages = TxnSnapshot::new(self.volume.newest());
        // If a journal or table cannot be read, the reserve keeps its size. Readers of that data get the error.
        if let Ok(layers) = pages.layers() {
            self.volume.reserve_for_merges(layers.map_or(0, |layers| layers.inserts_to_reserve_for()));
        }
        self.resize_for_runs(&pages);
        if let Ok(bytes) = bytes_to_remove_all(&pages) {
            self.volume.reserve_for_removals(bytes);
        }
        self.is_sized.store(true, Ordering::Release);
    }

    /// Resizes only the part of the reserve that is for merging sorted runs.
    pub fn resize_for_runs(&self, pages: &TxnSnapshot) {
        if let Ok(bytes) = bytes_in_runs(pages) {
            self.volume.reserve_for_runs(bytes);
        }
    }
}

fn bytes_in_runs(pages: &TxnSnapshot) -> Result<u64, StoreError> {
    let Some(catalog) = pages.catalog_of_runs()? else { return Ok(0) };
    Ok(catalog.all_runs(pages)?.iter().map(|run| run.bytes).fold(0, u64::saturating_add))
}

/// The approximate bytes of a journal that removes every key of the trees and the sorted runs.
fn bytes_to_remove_all(pages: &TxnSnapshot) -> Result<u64, StoreError> {
    let Some(catalog) = pages.catalog()? else { return Ok(0) };
    let in_trees = catalog.tree_entries(pages)?.into_iter().map(|entry| (entry.tree, entry.entries().unwrap_or(0)));
    let in_runs = catalog.all_runs(pages)?.into_iter().map(|run| (run.tree, run.entries));
    let mut trees: Vec<_> = in_trees.chain(in_runs).filter(|(_, entries)| *entries >= ENTRIES_MIN).collect();
    trees.sort_by_key(|(_, entries)| Reverse(*entries));
    let mut key_len = 0;
    let mut bytes = 0u64;
    for (rank, (tree, entries)) in trees.into_iter().enumerate() {
        if rank < SAMPLED_TABLES {
            key_len = usual_key_len(pages, tree)?;
        }
        bytes = bytes.saturating_add(entries.saturating_mul((ENTRY_HEADER + key_len) as u64));
    }
    Ok(bytes)
}

fn usual_key_len(pages: &TxnSnapshot, tree: Tree) -> Result<usize, StoreError> {
    let mut entries = TreeCursor::new(tree, Bound::Unbounded, Bound::Unbounded);
    let mut lens = Vec::new();
    for _ in 0..SAMPLED_KEYS {
        lens.extend(entries.next(pages)?.map(|(key, _)| key.len()));
        lens.extend(entries.next_back(pages)?.map(|(key, _)| key.len()));
    }
    Ok(lens.iter().sum::<usize>().checked_div(lens.len()).unwrap_or(0))
}
