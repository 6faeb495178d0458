//! The group of watches that have reached the newest state that the watch thread has seen. These watches advance
//! together. Each changed key is looked up in an index of their key ranges, so unaffected watches cost nothing.

use crate::store::api::read::ReadTxn;
use crate::store::api::since::Comparison;
use crate::store::api::watch::position::Watched;
use crate::store::buffer::stored_table::StoredTable;
use crate::store::collections::range_index::RangeIndex;
use crate::store::error::StoreError;
use crate::store::tree::diff::KeySpan;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

/// If a table has more than this many changed keys per watch on it, it is cheaper for each watch to compare its own key
/// range than to look up the watches for every key.
const KEYS_PER_WATCH: usize = 64;

/// The watches on one table name.
struct WatchedTable {
    /// The number of the table that has this name, in the state that this group of watches has reached.
    number: Option<u32>,
    ranges: RangeIndex,
    watches: BTreeSet<u64>,
}

/// Watches by their numbers, each with a handle `H`.
pub(super) struct WatchGroup<H> {
    members: BTreeMap<u64, (Watched, H)>,
    tables: BTreeMap<String, WatchedTable>,
    names: BTreeMap<u32, String>,
    /// For tests: how many changed tables and keys were looked up to find the watches that they affect.
    #[cfg(test)]
    pub lookups: usize,
}

impl<H> WatchGroup<H> {
    pub fn new() -> WatchGroup<H> {
        WatchGroup {
            members: BTreeMap::new(),
            tables: BTreeMap::new(),
            names: BTreeMap::new(),
            #[cfg(test)]
            lookups: 0,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Adds a watch to this group, whose watches advance together. Does nothing if the watch is already in the group.
    /// The watch must have reached the same state as the group.
    pub fn add(&mut self, number: u64, watched: &Watched, handle: H, state: &ReadTxn) -> Result<(), StoreError> {
        if self.members.contains_key(&number) {
            return Ok(());
        }
        let stored = watched.find(state)?.map(|table| table.number);
        let new = || WatchedTable { number: stored, ranges: RangeIndex::default(), watches: BTreeSet::new() };
        let table = self.tables.entry(watched.table.clone()).or_insert_with(new);
        table.ranges.insert((watched.keys.from.clone(), watched.keys.to.clone()), number);
        table.watches.insert(number);
        self.names.extend(stored.map(|stored| (stored, watched.table.clone())));
        self.members.insert(number, (watched.clone(), handle));
        Ok(())
    }

    pub fn remove(&mut self, number: u64) -> Option<H> {
        let (watched, handle) = self.members.remove(&number)?;
        if let Some(table) = self.tables.get_mut(&watched.table) {
            table.ranges.remove(&watched.keys.from, number);
            table.watches.remove(&number);
            if table.watches.is_empty() {
                if let Some(stored) = table.number {
                    self.names.remove(&stored);
                }
                self.tables.remove(&watched.table);
            }
        }
        Some(handle)
    }

    pub fn take_all(&mut self, taken: &mut Vec<H>) {
        self.tables.clear();
        self.names.clear();
        taken.extend(std::mem::take(&mut self.members).into_values().map(|(_, handle)| handle));
    }

    /// Moves the watches that may be affected by a newer state into `taken`. After an error, any watch may be affected.
    pub fn take_affected(&mut self, comparison: &mut Comparison, taken: &mut Vec<H>) -> Result<(), StoreError> {
        let names: BTreeSet<String> = match comparison.changed_tables(self.tables.len())? {
            Some((numbers, names)) => {
                numbers.iter().filter_map(|number| self.names.get(number).cloned()).chain(names).collect()
            }
            None => self.tables.keys().cloned().collect(),
        };
        for name in names {
            // Ignore an error here. If the error affects a watch's key range, that watch will get the same error
            // itself, and report it.
            if !matches!(self.take_by_keys(comparison, &name, taken), Ok(ControlFlow::Continue(()))) {
                let all = self.tables.get(&name).map(|table| table.watches.clone()).unwrap_or_default();
                taken.extend(all.into_iter().filter_map(|number| self.remove(number)));
            }
        }
        Ok(())
    }

    /// Finds the watches on a table whose key ranges contain a changed key, and moves them into `taken`. Returns
    /// `Break` if the search gave up early. The table's remaining watches may then be affected too.
    fn take_by_keys(
        &mut self,
        comparison: &mut Comparison,
        name: &str,
        taken: &mut Vec<H>,
    ) -> Result<ControlFlow<()>, StoreError> {
        let Some(table) = self.tables.get_mut(name) else { return Ok(ControlFlow::Continue(())) };
        let Some((from, to)) = table.ranges.covering_range() else { return Ok(ControlFlow::Continue(())) };
        let mut keys_left = KEYS_PER_WATCH * table.watches.len();
        #[cfg(test)]
        {
            self.lookups += 1;
        }
        let [old, new] = comparison.table_entries(name)?;
        // If the name now refers to a different table, that table may have different types, so treat all watches on the
        // name as affected.
        if old.as_ref().map(|entry| entry.number) != new.as_ref().map(|entry| entry.number) {
            return Ok(ControlFlow::Break(()));
        }
        let [old, new] = [old, new].map(|entry| entry.map(|entry| StoredTable::of(name, &entry)));
        let mut found = Vec::new();
        let flow = comparison.visit_keys((old, new), &KeySpan { from, to }, |key| {
            #[cfg(test)]
            {
                self.lookups += 1;
            }
            while let Some((number, (watched, _))) = table.ranges.find(key).and_then(|n| self.members.get_key_value(&n))
            {
                table.ranges.remove(&watched.keys.from, *number);
                found.push(*number);
            }
            keys_left -= 1;
            if keys_left > 0 && found.len() < table.watches.len() {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        });
        taken.extend(found.into_iter().filter_map(|number| self.remove(number)));
        flow
    }
}
