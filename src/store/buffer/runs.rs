//! Sorted runs: small trees between the journals and the tree of a large table.
//!
//! - If the journals do not determine a key's value, the newest run that inserts or removes the key does, or else the
//!   table's tree.
//! - A change that goes directly to the table's tree deletes its key from all runs.
//! - A run is written once, in key order. Afterwards it only loses entries, so its filters stay valid.

use crate::store::catalog::runs::{SortedRun, SortedRunId};
use crate::store::catalog::{Catalog, Part};
use crate::store::collections::bloom::{BYTES_PER_KEY, BloomKey};
use crate::store::collections::ranges::ByteRange;
use crate::store::error::StoreError;
use crate::store::tree::Stored;
use crate::store::tree::Tree;
use crate::store::tree::merge::{KeyChange, TreeEffects};
use crate::store::tree::node::{self, CellValue, Damage};
use crate::store::tree::pages::{PagesMut, ReadPages};
use crate::store::tree::range::TreeCursor;
use crate::store::tree::union::{TreeUnion, UnionTree};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The maximum number of keys that one Bloom filter of a sorted run covers.
const FILTER_KEYS: usize = 256;
pub(crate) const LONG_VALUE: Damage = Damage("a sorted run has a long value");

fn may_have(pages: &impl ReadPages, run: &SortedRun, key: &[u8]) -> Result<bool, StoreError> {
    match run.filters.first_from(pages, key) {
        Ok(Some(Stored::Inline(filter))) => Ok(BloomKey::of(key).may_be_in(&filter)),
        Ok(filter) => Ok(filter.is_some()),
        // If the filter is damaged, search the run itself.
        Err(e) if e.is_damage() => Ok(true),
        Err(e) => Err(e),
    }
}

/// A key's entry in a run: None if absent, `Some(None)` for a removal, or else the value.
pub(crate) type RunEntry = Option<Option<Stored>>;

/// Reads a key in one run, without asking its filters.
pub(crate) fn get_in(pages: &impl ReadPages, run: &SortedRun, key: &[u8]) -> Result<RunEntry, StoreError> {
    if let Some(value) = run.tree.get(pages, key)? {
        return Ok(Some(Some(value)));
    }
    let Some(removed) = run.removed else { return Ok(None) };
    Ok(removed.get(pages, key)?.map(|_| None))
}

/// The entry of the newest run that has the key.
pub(crate) fn get(pages: &impl ReadPages, runs: &[SortedRun], key: &[u8]) -> Result<RunEntry, StoreError> {
    for run in runs.iter().rev() {
        if may_have(pages, run, key)?
            && let Some(entry) = get_in(pages, run, key)?
        {
            return Ok(Some(entry));
        }
    }
    Ok(None)
}

/// A cursor over the changes that `runs` have in a range, on top of the table's `tree` if one is given.
pub(crate) fn union(tree: Option<Tree>, runs: &[SortedRun], keys: &ByteRange) -> TreeUnion {
    let trees_of =
        |run: &SortedRun| [UnionTree::Entries(run.tree)].into_iter().chain(run.removed.map(UnionTree::Removals));
    TreeUnion::new(tree.map(UnionTree::Entries).into_iter().chain(runs.iter().flat_map(trees_of)), keys)
}

/// Deletes a key from the runs, so that the table's tree determines its value.
pub(crate) fn remove(pages: &mut impl PagesMut, runs: &[SortedRun], key: &[u8]) -> Result<(), StoreError> {
    for run in runs {
        if may_have(pages, run, key)? {
            for tree in run.key_trees() {
                tree.remove(pages, key)?;
            }
        }
    }
    Ok(())
}

pub(crate) fn remove_range(
    catalog: &Catalog,
    pages: &mut impl PagesMut,
    runs: &[SortedRun],
    (from, to): (Bound<&[u8]>, Bound<&[u8]>),
) -> Result<(), StoreError> {
    for tree in runs.iter().flat_map(SortedRun::key_trees) {
        let detached = tree.detach(pages, from, to)?;
        for root in detached.pages {
            catalog.detach(pages, Part::Tree(root))?;
        }
    }
    Ok(())
}

/// Appends changes to a run, creating it if necessary. The keys must ascend, and be above every key that the run ever
/// had.
pub(crate) fn append(
    catalog: &Catalog,
    pages: &mut impl PagesMut,
    (table, id): (u32, SortedRunId),
    changes: &[KeyChange<'_>],
) -> Result<(), StoreError> {
    if changes.is_empty() {
        return Ok(());
    }
    let mut run = catalog.run_or_new(pages, table, id)?;
    append_to(pages, &mut run, changes)?;
    catalog.set_run(pages, &run)
}

/// Like [`append`], but leaves the catalog unchanged.
pub(crate) fn append_to(
    pages: &mut impl PagesMut,
    run: &mut SortedRun,
    changes: &[KeyChange<'_>],
) -> Result<(), StoreError> {
    let Some((first, _)) = changes.first() else { return Ok(()) };
    if run.filters.first_from(pages, first)?.is_some() {
        return Err(node::OUT_OF_ORDER.at(run.filters.root));
    }
    let (inserts, mut removals): (Vec<KeyChange<'_>>, Vec<_>) = changes.iter().partition(|(_, value)| value.is_some());
    insert_all(pages, run.tree, &inserts)?;
    if !removals.is_empty() {
        let removed = match run.removed {
            Some(removed) => removed,
            None => {
                let root = pages.alloc()?;
                Tree::format(pages, root, run.table)?
            }
        };
        run.removed = Some(removed);
        for (_, value) in &mut removals {
            *value = Some(&[]);
        }
        insert_all(pages, removed, &removals)?;
    }
    for chunk in changes.chunks(FILTER_KEYS) {
        let (last, _) = chunk[chunk.len() - 1];
        let mut filter = vec![0; node::inline_max(pages.page_size(), last.len()).min(chunk.len() * BYTES_PER_KEY)];
        for (key, _) in chunk {
            BloomKey::of(key).add_to(&mut filter);
        }
        run.filters.insert(pages, last, CellValue::Inline(&filter))?;
    }
    let bytes: usize = changes.iter().map(|(key, value)| key.len() + value.map_or(0, <[u8]>::len)).sum();
    run.entries = run.entries.saturating_add(changes.len() as u64);
    run.bytes = run.bytes.saturating_add(bytes as u64);
    Ok(())
}

fn insert_all(pages: &mut impl PagesMut, tree: Tree, inserts: &[KeyChange<'_>]) -> Result<(), StoreError> {
    let mut done = 0;
    while done < inserts.len() {
        done += tree.change_leaf(pages, &inserts[done..], &mut TreeEffects::default())?;
    }
    Ok(())
}

/// Checks that all values are inline, that the filters have all keys, and that no key is both inserted and removed.
pub(crate) fn check(pages: &impl ReadPages, run: &SortedRun) -> Result<(), StoreError> {
    for tree in run.key_trees() {
        TreeCursor::new(tree, Bound::Unbounded, Bound::Unbounded).visit(pages, |key, value| {
            if matches!(value, CellValue::Overflow { .. }) {
                return Err(LONG_VALUE.at(tree.root));
            }
            if !may_have(pages, run, key)? {
                return Err(Damage("the filters of its sorted run are missing a key").at(run.filters.root));
            }
            if tree != run.tree && run.tree.get(pages, key)?.is_some() {
                return Err(Damage("its sorted run both inserts and removes a key").at(tree.root));
            }
            Ok(true)
        })?;
    }
    Ok(())
}

/// The extra work that unmerged sorted runs have cost this process's readers, per table, measured in Bloom filter
/// lookups. Several tables may share a counter.
#[derive(Default)]
pub(crate) struct RunWaste([Arc<AtomicU64>; 32]);

impl RunWaste {
    /// The cost that each sorted run adds to a range scan, measured in Bloom filter lookups. The scan reads one leaf
    /// of the run, which may not be cached.
    pub const OF_RANGE: u64 = 64;

    pub fn counter(&self, table: u32) -> &Arc<AtomicU64> {
        &self.0[table as usize % self.0.len()]
    }

    pub fn add(&self, table: u32, lookups: u64) {
        self.counter(table).fetch_add(lookups, Ordering::Relaxed);
    }

    pub fn of(&self, table: u32) -> u64 {
        self.counter(table).load(Ordering::Relaxed)
    }

    pub fn reset(&self, table: u32) {
        self.counter(table).store(0, Ordering::Relaxed);
    }
}
