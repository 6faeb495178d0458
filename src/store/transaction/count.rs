//! Counts the entries of a table without reading it whole.

use crate::base::lsn::PageId;
use crate::store::buffer::carried;
use crate::store::buffer::filters::LeafFilter;
use crate::store::buffer::journal::JournalKind;
use crate::store::buffer::registry::BufferRegistry;
use crate::store::buffer::runs;
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::buffer::stored_table::StoredTable;
use crate::store::catalog::count::without_unfreed;
use crate::store::collections::ranges::{self, ALL_KEYS, ByteRange, RangeEnd};
use crate::store::collections::small_bytes::SmallBytes;
use crate::store::error::StoreError;
use crate::store::transaction::changes::TableChanges;
use crate::store::tree::Tree;
use crate::store::tree::merge::{LeafPath, count_in_leaf};
use crate::store::tree::pages::ReadPages;
use crate::store::tree::range::TreeCursor;

/// A lookup in a tree takes about as long as skipping this many buffered entries.
const LOOKUP_COST: u64 = 8;
/// The maximum number of leaves that are read in parallel, and of keys that wait for those reads.
const WAITING_LEAVES: usize = 32;
const WAITING_KEYS: usize = 2048;

/// Counts the entries of a table's tree. The catalog's count still includes removed ranges that are not freed yet. If
/// there are any, this reads either them or the tree, whichever is smaller.
fn of_tree(pages: &TxnSnapshot, table: StoredTable) -> Result<u64, StoreError> {
    let Some(catalog) = pages.catalog()? else { return Ok(0) };
    let entry = catalog.tree_entry(pages, table.number)?;
    let Some((entries, series)) = entry.and_then(|entry| Some((entry.entries()?, entry.series))) else {
        return of_leaves(pages, table.tree, &ALL_KEYS);
    };
    // A lost page in a removed range must not fail the count, so fall back to reading the table's leaves.
    match without_unfreed(pages, catalog, table.number, table.tree, series, entries) {
        Err(e) if e.is_damage() => of_leaves(pages, table.tree, &ALL_KEYS),
        counted => counted,
    }
}

fn of_leaves(pages: &TxnSnapshot, tree: Tree, keys: &ByteRange) -> Result<u64, StoreError> {
    let (from, to) = ranges::bounds(keys);
    TreeCursor::new(tree, from, to).count(pages)
}

/// The net number of entries that the write buffer and the sorted runs add to a key range of the table's tree. Returns
/// None if `is_late` returns true before the count is finished.
pub(crate) fn buffered_growth(
    pages: &TxnSnapshot,
    table: StoredTable,
    keys: &ByteRange,
    is_late: impl Fn() -> bool,
) -> Result<Option<i64>, StoreError> {
    let runs = table.runs(pages)?;
    let mut cursor = table.buffer_cursor(pages, keys)?;
    if cursor.is_none() && runs.is_empty() {
        return Ok(Some(0));
    }
    let mut of_runs = runs::union(None, &runs, keys);
    let layers = table.layers(pages)?.unwrap_or_default();
    // Fail in a forked child process: a thread of the parent may have held the lock on the registry of write buffers,
    // and would never release it there.
    pages.view.state().reads().check_here()?;
    let registry = BufferRegistry::of(&pages.view);
    let mut growth = 0;
    let mut leaf: Option<(LeafPath, Option<LeafFilter>)> = None;
    let mut unknown = UnknownKeys::default();
    let mut count = |key: &[u8], is_insert: bool, is_buffered: bool| {
        leaf.take_if(|(path, _)| !path.covers(key));
        let (path, filter) = match &mut leaf {
            Some(leaf) => leaf,
            none => {
                let path = table.tree.path_to(pages, key)?;
                let filter = registry.filters.get(&pages.view, path.leaf);
                none.insert((path, filter))
            }
        };
        let is_in_tree = match filter {
            Some(filter) if is_buffered => filter.has(&layers, table.number, key, is_insert),
            Some(filter) => (!filter.may_have(key)).then_some(false),
            None => None,
        };
        growth += i64::from(is_insert);
        growth -= match is_in_tree {
            Some(is_in_tree) => i64::from(is_in_tree),
            None => unknown.add(pages, path.leaf, key)?,
        };
        Ok::<_, StoreError>(())
    };
    let mut next_of_runs = of_runs.next_change(pages)?;
    let mut read_of_runs = 0;
    let is_in_time = loop {
        let mut is_run_next = true;
        if let Some(cursor) = &mut cursor
            && let Some(entry) = cursor.peek(RangeEnd::Front)
            && next_of_runs.as_ref().is_none_or(|(key, _)| *entry.key <= **key)
        {
            is_run_next = next_of_runs.as_ref().is_some_and(|(key, _)| *entry.key == **key);
            count(entry.key, entry.kind != JournalKind::Remove, true)?;
            cursor.pass(RangeEnd::Front);
            cursor.skipped += LOOKUP_COST;
        } else if let Some((key, value)) = &next_of_runs {
            count(key, value.is_some(), false)?;
        } else {
            break true;
        }
        if is_late() {
            break false;
        }
        if is_run_next {
            next_of_runs = of_runs.next_change(pages)?;
            read_of_runs += 1;
        }
    };
    table.note_waste(pages, read_of_runs * LOOKUP_COST);
    if !is_in_time {
        return Ok(None);
    }
    Ok(Some(growth - unknown.look_up(pages)?))
}

/// A batch of keys to look up in a tree. They are collected so that their leaves can be read in parallel.
#[derive(Default)]
struct UnknownKeys {
    keys: Vec<SmallBytes>,
    leaves: Vec<PageId>,
    /// For each leaf, the index of its first key in `keys`.
    firsts: Vec<usize>,
}

impl UnknownKeys {
    /// Adds a key. If the batch is full, first [looks it up](Self::look_up) and returns that result.
    fn add(&mut self, pages: &TxnSnapshot, leaf: PageId, key: &[u8]) -> Result<i64, StoreError> {
        let is_full = self.leaves.len() == WAITING_LEAVES || self.keys.len() == WAITING_KEYS;
        let found = if is_full { self.look_up(pages)? } else { 0 };
        if self.leaves.last() != Some(&leaf) {
            self.leaves.push(leaf);
            self.firsts.push(self.keys.len());
        }
        self.keys.push(SmallBytes::copy(key));
        Ok(found)
    }

    /// Looks up the collected keys in their leaves, and forgets them. Returns how many of them exist.
    fn look_up(&mut self, pages: &TxnSnapshot) -> Result<i64, StoreError> {
        pages.prefetch(&self.leaves);
        let mut found = 0;
        while let Some((leaf, first)) = self.leaves.pop().zip(self.firsts.pop()) {
            found += count_in_leaf(pages, leaf, &self.keys[first..])?;
            self.keys.truncate(first);
        }
        Ok(found)
    }
}

/// Counts the stored entries in a range.
fn of_stored(pages: &TxnSnapshot, table: StoredTable, keys: &ByteRange) -> Result<u64, StoreError> {
    let with_buffer =
        |in_tree: u64| Ok(in_tree.saturating_add_signed(buffered_growth(pages, table, keys, || false)?.unwrap_or(0)));
    if *keys == ALL_KEYS {
        pages.len_of(table.number, || carried::len(pages, table, || with_buffer(of_tree(pages, table)?)))
    } else {
        with_buffer(of_leaves(pages, table.tree, keys)?)
    }
}

/// Counts the entries of a table, including a transaction's changes.
pub(crate) fn len(
    pages: &TxnSnapshot,
    table: Option<StoredTable>,
    changes: Option<&TableChanges>,
) -> Result<u64, StoreError> {
    let stored = |keys: &ByteRange| match table {
        Some(table) => of_stored(pages, table, keys),
        None => Ok(0),
    };
    let Some(changes) = changes else { return stored(&ALL_KEYS) };
    if let Some(len) = changes.known_len() {
        return Ok(len);
    }
    let mut len = stored(&ALL_KEYS)?;
    for (from, to) in changes.removed().iter() {
        len = len.saturating_sub(stored(&(from.clone(), to.clone()))?);
    }
    let len = len.saturating_add_signed(written_growth(pages, table, changes, &ALL_KEYS)?);
    changes.note_len(len);
    Ok(len)
}

/// The net number of entries that a transaction adds to a key range by writing single keys. The transaction's range
/// removals are applied first.
fn written_growth(
    pages: &TxnSnapshot,
    table: Option<StoredTable>,
    changes: &TableChanges,
    keys: &ByteRange,
) -> Result<i64, StoreError> {
    let mut growth = 0;
    changes.visit(keys, |key, value| {
        let was_there = match table {
            Some(table) if changes.removed().containing(key).is_none() => table.get(pages, key)?.is_some(),
            _ => false,
        };
        growth += i64::from(value.is_some()) - i64::from(was_there);
        Ok(true)
    })?;
    Ok(growth)
}

/// Counts the entries in a range, including a transaction's changes. Reads the leaves that the transaction has not
/// removed.
pub(crate) fn within(
    pages: &TxnSnapshot,
    table: Option<StoredTable>,
    changes: &TableChanges,
    keys: &ByteRange,
) -> Result<u64, StoreError> {
    let parts = changes.removed().uncovered_parts(keys);
    let stored = parts.iter().filter_map(|part| Some(of_stored(pages, table?, part)));
    Ok(stored.sum::<Result<u64, _>>()?.saturating_add_signed(written_growth(pages, table, changes, keys)?))
}
