//! The changes that a transaction makes to a table, before they are stored.
//!
//! A key's value comes from the first of these that affects it: the written keys in memory, the spilled runs, the removed
//! ranges, the stored table.

use crate::base::locks::Mutex;
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::collections::ranges::{self, ByteRange, RangeEnd, RangeSet};
use crate::store::collections::shared_map::{MapEntries, SharedMap};
use crate::store::error::StoreError;
use crate::store::transaction::addition::Addition;
use crate::store::transaction::load::Loaded;
use crate::store::transaction::reads::TableReads;
use crate::store::transaction::spilled::{SpilledRuns, Spiller};
use crate::store::transaction::staged::Stager;
use crate::store::tree::Stored;
use crate::store::tree::staged_value::{StagedPagesView, StagedValue};
use bytes::Bytes;
use std::sync::{Arc, Weak};

/// The memory of an entry in addition to its key and value, in bytes.
const OVERHEAD: usize = 160;
/// A table that spills keeps at most this many additions. If it has more, the range of their keys counts as read.
const ADDITIONS_MAX: usize = if cfg!(test) { 8 } else { 4096 };
/// The maximum number of ranges that are remembered to be empty.
const GAPS_MAX: usize = 4096;

/// Keys that were written, and ranges that were removed whole. A clone copies no entry.
#[derive(Clone, Default)]
pub(crate) struct TableChanges {
    /// The key ranges that the transaction has removed. Keys in them may have been written again since.
    removed: RangeSet,
    /// The value of each key that was written since the last spill. None: the key was removed.
    written: SharedMap<Option<Stored>>,
    /// The keys that were written earlier. Never empty.
    spilled: Option<Box<SpilledRuns>>,
    /// The keys to whose stored value the transaction adds an amount without reading it. The commit recomputes their
    /// values from the newest state.
    pub added: SharedMap<Addition>,
    /// The approximate memory that the changes take.
    bytes: usize,
    /// If the changes may refer to staged pages: the store's `Stager`, and the number of rewinds before the transaction.
    pub staged_by: Option<(Weak<Stager>, u64)>,
    /// The state from which staged values are read, if that is not the newest one.
    pinned: Option<Box<StagedPagesView>>,
    /// Records the keys that are read from the table. None if no other transaction can change it.
    pub reads: Option<Arc<TableReads>>,
    facts: CachedFacts,
}

/// A cache of facts about the changed table that are expensive to compute.
#[derive(Default)]
struct CachedFacts(Mutex<TableFacts>);

#[derive(Clone, Default)]
struct TableFacts {
    len: Option<u64>,
    /// Key ranges that are known to have no entries once the transaction's changes are applied.
    gaps: RangeSet,
}

impl Clone for CachedFacts {
    fn clone(&self) -> CachedFacts {
        CachedFacts(Mutex::new(self.0.lock().clone()))
    }
}

/// The approximate memory that an entry or a range takes.
fn size(key: &[u8], other: Option<&[u8]>) -> usize {
    OVERHEAD + key.len() + other.map_or(0, <[u8]>::len)
}

/// The bytes of a value that are in memory.
fn in_memory(value: Option<&Stored>) -> Option<&[u8]> {
    value?.inline()
}

impl TableChanges {
    /// An empty set of changes for a table whose reads are recorded in `reads`.
    pub fn noting(reads: &Arc<TableReads>) -> TableChanges {
        TableChanges { reads: Some(reads.clone()), ..TableChanges::default() }
    }

    /// The number of written keys and removed ranges. A spilled key may count several times.
    pub fn len(&self) -> usize {
        self.written.len() + self.removed.len() + self.spilled().map_or(0, |spilled| spilled.entries() as usize)
    }

    pub fn is_empty(&self) -> bool {
        self.removed.is_empty() && self.written.is_empty() && self.spilled.is_none()
    }

    /// Whether all stored entries are removed.
    pub fn is_cleared(&self) -> bool {
        self.removed.iter().next().is_some_and(|(from, to)| from.is_empty() && to.is_none())
    }

    /// The approximate memory that the changes take.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The approximate length of all written keys and values, except staged values.
    pub fn all_bytes(&self) -> u64 {
        let in_memory = self.bytes.saturating_sub((self.written.len() + self.removed.len()) * OVERHEAD);
        in_memory as u64 + self.spilled().map_or(0, SpilledRuns::bytes)
    }

    pub fn spilled(&self) -> Option<&SpilledRuns> {
        self.spilled.as_deref()
    }

    /// Returns changes that can still be read after their transaction has ended. The newest state may then lack their
    /// staged pages.
    pub fn pinned(self: Arc<Self>) -> Arc<TableChanges> {
        let view = self.staged_by.as_ref().and_then(|(stager, timeline)| Some(stager.upgrade()?.view(*timeline)));
        let Some(view) = view else { return self };
        let mut pinned = TableChanges { staged_by: None, ..Arc::unwrap_or_clone(self) };
        if let Some(spilled) = &mut pinned.spilled {
            spilled.pinned = Some(TxnSnapshot::of_staged(view.clone()));
        }
        pinned.pinned = Some(Box::new(view));
        Arc::new(pinned)
    }

    /// A copy of one of the [written](Self::written) values, for a reader.
    pub fn readable(&self, value: &Option<Stored>) -> Option<Stored> {
        match (value, &self.pinned) {
            (Some(Stored::Staged(staged)), Some(view)) => {
                let pinned = Some((**view).clone());
                Some(Stored::Staged(Arc::new(StagedValue {
                    owner: staged.owner.clone(),
                    blocks: staged.blocks,
                    pinned,
                })))
            }
            _ => value.clone(),
        }
    }

    /// A key's value after the changes. None if the changes do not affect the key, so that the stored table determines
    /// it.
    pub fn get(&self, key: &[u8]) -> Result<Option<Option<Stored>>, StoreError> {
        let written = match (self.written.get(key), &self.spilled) {
            (Some(value), _) => Some(self.readable(value)),
            (None, Some(spilled)) => spilled.get(key)?,
            (None, None) => None,
        };
        Ok(written.or_else(|| self.removed.containing(key).map(|_| None)))
    }

    /// Writes a value, or removes the key.
    pub fn set(&mut self, key: Vec<u8>, value: Option<Stored>) {
        let facts = self.facts.0.get_mut();
        facts.len = None;
        if value.is_some() {
            facts.gaps.remove(&key);
        }
        self.added.remove(&key);
        let without_value = size(&key, None);
        self.bytes += size(&key, in_memory(value.as_ref()));
        if let Some(old) = self.written.insert(key, value) {
            self.bytes = self.bytes.saturating_sub(without_value + in_memory(old.as_ref()).map_or(0, <[u8]>::len));
        }
    }

    /// Removes a key from the written keys in memory.
    fn forget(&mut self, key: &[u8]) {
        let bytes = self.written.get(key).map_or(0, |old| size(key, in_memory(old.as_ref())));
        self.bytes = self.bytes.saturating_sub(bytes);
        self.written.remove(key);
        self.added.remove(key);
    }

    /// Whether a written key must stay in memory, because the commit has work to do for it: the commit takes over the
    /// pages of a staged value, and recomputes a sum.
    pub fn stays_in_memory(&self, key: &[u8], value: Option<&Stored>) -> bool {
        matches!(value, Some(Stored::Staged(_))) || self.added.get(key).is_some()
    }

    /// Moves the written keys from memory to a run. The table reads the same afterwards, even after an error.
    pub fn spill(&mut self, spiller: &Arc<Spiller>) -> Result<(), StoreError> {
        if self.added.len() > ADDITIONS_MAX {
            let added = std::mem::take(&mut self.added);
            if let Some((reads, ((first, _), (last, _)))) =
                self.reads.as_ref().zip(added.iter().next().zip(added.iter().next_back()))
            {
                reads.note_range(&(first.clone(), Some(ranges::key_after(last))));
            }
        }
        let spilled = || self.written.iter().filter(|(key, value)| !self.stays_in_memory(key, value.as_ref()));
        if spilled().next().is_none() {
            return Ok(());
        }
        let mut kept = SharedMap::default();
        let mut bytes = 0;
        let run = spiller.write_run(self.written.len() as u64, |run| {
            bytes = 0;
            for (key, value) in self.written.iter() {
                if self.stays_in_memory(key, value.as_ref()) {
                    kept.insert(key.clone(), value.clone());
                } else {
                    bytes += size(key, in_memory(value.as_ref()));
                    run.push(key, in_memory(value.as_ref()))?;
                }
            }
            Ok(())
        })?;
        self.written = kept;
        self.bytes = self.bytes.saturating_sub(bytes);
        self.with_spilled(spiller, |spilled| {
            spilled.push(run);
            spilled.merge_if_due(&mut None)
        })
    }

    /// Calls `add`, which adds at least one run.
    fn with_spilled<R>(&mut self, spiller: &Arc<Spiller>, add: impl FnOnce(&mut SpilledRuns) -> R) -> R {
        let spilled = self.spilled.get_or_insert_with(|| Box::new(SpilledRuns::new(spiller.clone())));
        let result = add(spilled);
        if spilled.has_staged_pages() {
            self.staged_by = Some(spiller.stager.weak());
        }
        result
    }

    /// Writes all entries of a load, or after an error none.
    pub fn load(&mut self, spiller: &Arc<Spiller>, Loaded { batch, runs, .. }: Loaded) -> Result<(), StoreError> {
        if !runs.is_empty() {
            self.spill(spiller)?;
            if let Some(spilled) = &mut self.spilled {
                spilled.merge_if_due(&mut None)?;
            }
            let mut replaced = Vec::new();
            for (key, _) in self.written.iter() {
                replaced.extend(runs.get(key)?.map(|_| key.clone()));
            }
            replaced.iter().for_each(|key| self.forget(key));
            self.facts = CachedFacts::default();
            self.with_spilled(spiller, |spilled| spilled.extend(runs));
        }
        for (key, value) in batch.iter() {
            self.set(key.to_vec(), value.inline().map(|bytes| Stored::Inline(Bytes::copy_from_slice(bytes))));
        }
        Ok(())
    }

    /// Recomputes, with `sum`, the value of each key to which the transaction adds an amount.
    pub fn recompute_sums<E>(&mut self, mut sum: impl FnMut(&[u8], Addition) -> Result<Stored, E>) -> Result<(), E> {
        for (key, addition) in self.added.iter() {
            self.written.insert(key.clone(), Some(sum(key, *addition)?));
        }
        Ok(())
    }

    /// Removes all entries of a range.
    pub fn remove_range(&mut self, range: &ByteRange) {
        if ranges::is_empty(range) {
            return;
        }
        let (old, joined) = self.removed.joined(range);
        let old: usize = old.iter().map(|(from, to)| size(from, to.as_deref())).sum();
        self.bytes = (self.bytes + size(&joined.0, joined.1.as_deref())).saturating_sub(old);
        self.removed.insert(range);
        self.facts.0.get_mut().len = None;
        let keys: Vec<Vec<u8>> = self.written(range).map(|(key, _)| key.clone()).collect();
        keys.iter().for_each(|key| self.forget(key));
        self.spilled.take_if(|spilled| {
            spilled.remove_range(range);
            spilled.is_empty()
        });
    }

    /// The ranges that were removed whole. Keys in them may have been written since.
    pub fn removed(&self) -> &RangeSet {
        &self.removed
    }

    /// The written keys of a range that are in memory, with their values, in order.
    pub fn written(&self, range: &ByteRange) -> MapEntries<'_, Option<Stored>> {
        self.written.range(ranges::bounds(range))
    }

    /// Calls `each` with all written keys of a range and their values, in order, until it returns false. A spilled key
    /// whose range was removed later may be among them, without a value.
    pub fn visit(
        &self,
        range: &ByteRange,
        mut each: impl FnMut(&[u8], Option<&Stored>) -> Result<bool, StoreError>,
    ) -> Result<(), StoreError> {
        let mut written = self.written(range).peekable();
        let mut spilled = self.spilled().map(|runs| (runs, runs.cursor(range)));
        loop {
            let next = match &mut spilled {
                Some((runs, cursor)) => runs.next(cursor, RangeEnd::Front)?,
                None => None,
            };
            let mut is_replaced = false;
            while let Some((key, value)) =
                written.next_if(|(key, _)| next.as_ref().is_none_or(|next| key[..] <= *next.0))
            {
                is_replaced = next.as_ref().is_some_and(|next| key[..] == *next.0);
                if !each(key, value.as_ref())? {
                    return Ok(());
                }
            }
            match next {
                Some((key, value)) if is_replaced || each(&key, value.as_ref())? => (),
                _ => return Ok(()),
            }
        }
    }

    /// The cached number of entries after the changes, if it is still valid.
    pub fn known_len(&self) -> Option<u64> {
        self.facts.0.lock().len
    }

    pub fn note_len(&self, len: u64) {
        self.facts.0.lock().len = Some(len);
    }

    /// Records that a range has no entries after the changes.
    pub fn note_gap(&self, range: &ByteRange) {
        let gaps = &mut self.facts.0.lock().gaps;
        if gaps.len() >= GAPS_MAX {
            *gaps = RangeSet::default();
        }
        gaps.insert(range);
    }

    /// A range known to be empty that covers one end of `range`.
    pub fn gap_at_end_of(&self, end: RangeEnd, range: &ByteRange) -> Option<ByteRange> {
        self.facts.0.lock().gaps.at_end_of(end, range).map(|(from, to)| (from.clone(), to.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    proptest! {
        #[test]
        fn removed_ranges_and_written_keys_are_as_in_a_map(
            steps in prop::collection::vec((0u8..3, 0u8..40, 0u8..40), 0..40),
        ) {
            let (mut changes, mut model) = (TableChanges::default(), BTreeMap::<u8, Option<u8>>::new());
            for (kind, a, b) in steps {
                match kind {
                    0 => {
                        changes.set(vec![a], Some(Stored::Inline(Bytes::copy_from_slice(&[b]))));
                        model.insert(a, Some(b));
                    }
                    1 => {
                        changes.set(vec![a], None);
                        model.insert(a, None);
                    }
                    _ => {
                        let to = if b < 39 { Some(vec![b]) } else { None };
                        let end = if b < 39 { b } else { 40 };
                        changes.remove_range(&(vec![a], to));
                        model.extend((a..end).map(|key| (key, None)));
                    }
                }
                for key in 0..40 {
                    let value = changes.get(&[key]).unwrap().map(|value| in_memory(value.as_ref()).map(|bytes| bytes[0]));
                    prop_assert_eq!(value, model.get(&key).copied());
                }
                let ranges: Vec<_> = changes.removed().iter().collect();
                prop_assert!(ranges.windows(2).all(|two| two[0].1.as_ref().is_some_and(|end| end < two[1].0)));
                let ranges: usize = ranges.iter().map(|(from, to)| size(from, to.as_deref())).sum();
                let written = changes.written.iter().map(|(key, value)| size(key, in_memory(value.as_ref())));
                prop_assert_eq!(changes.bytes(), ranges + written.sum::<usize>());
            }
        }
    }
}
