//! Sorted runs: small trees between the journals and the tree of a large table.
//!
//! - A key that no journal tells has its value in the newest run that has the key, or else in the table's tree.
//! - A run has only inserts. A change that goes to the table's tree takes its key out of all runs.
//! - A run is written once, in order of its keys. Afterwards it only loses entries, so its filters stay right.

use crate::store::catalogue::runs::{SortedRun, SortedRunId};
use crate::store::catalogue::{Catalogue, Part};
use crate::store::collections::bloom::{BYTES_A_KEY, BloomKey};
use crate::store::error::StoreError;
use crate::store::tree::Stored;
use crate::store::tree::merge::{KeyChange, TreeEffects};
use crate::store::tree::node::{self, CellValue, Damage};
use crate::store::tree::pages::{PagesMut, ReadPages};
use crate::store::tree::range::Entries;
use std::ops::Bound;
use std::sync::atomic::{AtomicU64, Ordering};

/// The most keys of one filter.
const FILTER_KEYS: usize = 256;
pub(crate) const LONG_VALUE: Damage = Damage("a sorted run has a long value");

fn may_have(pages: &impl ReadPages, run: &SortedRun, key: &[u8]) -> Result<bool, StoreError> {
    match run.filters.first_from(pages, key) {
        Ok(Some(Stored::Inline(filter))) => Ok(BloomKey::of(key).may_be_in(&filter)),
        Ok(filter) => Ok(filter.is_some()),
        // A lost filter loses no entry.
        Err(e) if e.is_damage() => Ok(true),
        Err(e) => Err(e),
    }
}

/// The value of a key in the newest run that has it.
pub(crate) fn get(pages: &impl ReadPages, runs: &[SortedRun], key: &[u8]) -> Result<Option<Stored>, StoreError> {
    for run in runs.iter().rev() {
        if may_have(pages, run, key)?
            && let Some(value) = run.tree.get(pages, key)?
        {
            return Ok(Some(value));
        }
    }
    Ok(None)
}

pub(crate) fn remove(pages: &mut impl PagesMut, runs: &[SortedRun], key: &[u8]) -> Result<(), StoreError> {
    for run in runs {
        if may_have(pages, run, key)? {
            run.tree.remove(pages, key)?;
        }
    }
    Ok(())
}

pub(crate) fn remove_range(
    catalogue: &Catalogue,
    pages: &mut impl PagesMut,
    runs: &[SortedRun],
    (from, to): (Bound<&[u8]>, Bound<&[u8]>),
) -> Result<(), StoreError> {
    for run in runs {
        let detached = run.tree.detach(pages, from, to)?;
        detached.pages.into_iter().try_for_each(|root| catalogue.detach(pages, Part::Tree(root)))?;
    }
    Ok(())
}

/// Adds inserts to a run, which the first ones make. Their keys ascend, and are above all that it ever had.
pub(crate) fn append(
    catalogue: &Catalogue,
    pages: &mut impl PagesMut,
    (table, id): (u32, SortedRunId),
    inserts: &[KeyChange<'_>],
) -> Result<(), StoreError> {
    let Some((first, _)) = inserts.first() else { return Ok(()) };
    let mut run = catalogue.run_or_new(pages, table, id)?;
    if run.filters.first_from(pages, first)?.is_some() {
        return Err(node::OUT_OF_ORDER.at(run.filters.root));
    }
    let mut done = 0;
    while done < inserts.len() {
        done += run.tree.change_leaf(pages, &inserts[done..], &mut TreeEffects::default())?;
    }
    for some in inserts.chunks(FILTER_KEYS) {
        let (last, _) = some[some.len() - 1];
        let mut filter = vec![0; node::inline_max(pages.page_size(), last.len()).min(some.len() * BYTES_A_KEY)];
        some.iter().for_each(|(key, _)| BloomKey::of(key).add_to(&mut filter));
        run.filters.insert(pages, last, CellValue::Inline(&filter))?;
    }
    let bytes: usize = inserts.iter().map(|(key, value)| key.len() + value.map_or(0, <[u8]>::len)).sum();
    run.entries = run.entries.saturating_add(inserts.len() as u64);
    run.bytes = run.bytes.saturating_add(bytes as u64);
    catalogue.set_run(pages, &run)
}

/// Checks that all values are inline, and that the filters have all keys.
pub(crate) fn check(pages: &impl ReadPages, run: &SortedRun) -> Result<(), StoreError> {
    Entries::new(run.tree, Bound::Unbounded, Bound::Unbounded).visit(pages, |key, value| match value {
        CellValue::Overflow { .. } => Err(LONG_VALUE.at(run.tree.root)),
        CellValue::Inline(_) if may_have(pages, run, key)? => Ok(true),
        CellValue::Inline(_) => Err(Damage("the filters of its sorted run are missing a key").at(run.filters.root)),
    })
}

/// The work that runs have cost the readers of this process, in lookups of a filter. Several tables may share a counter.
#[derive(Default)]
pub(crate) struct RunWaste([AtomicU64; 32]);

impl RunWaste {
    /// A range reads a leaf of each run, which may not be cached.
    pub const OF_RANGE: u64 = 64;

    fn counter(&self, table: u32) -> &AtomicU64 {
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
