//! The changes that a transaction makes to a table, before they are stored.

use crate::base::locks::Mutex;
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::collections::ranges::{self, ByteRange, RangeEnd, RangeSet};
use crate::store::collections::shared_map::{MapEntries, SharedMap};
use crate::store::transaction::addition::Addition;
use crate::store::transaction::reads::TableReads;
use crate::store::transaction::staged::Stager;
use crate::store::tree::Stored;
use std::sync::{Arc, Weak};

/// The memory of an entry in addition to its key and value, in bytes.
const OVERHEAD: usize = 64;

/// Keys that were written, and ranges that were removed whole. A clone takes constant time.
#[derive(Clone, Default)]
pub(crate) struct TableChanges {
    /// The key ranges that the transaction has removed. Keys in them may have been written again since.
    removed: RangeSet,
    /// The value of each key that was written. None: the key was removed.
    written: SharedMap<Option<Stored>>,
    /// The keys to whose stored value the transaction adds an amount without reading it. The commit recomputes their
    /// values from the newest state.
    pub added: SharedMap<Addition>,
    /// The approximate memory that the changes take.
    bytes: usize,
    /// The store's `Stager`, once the transaction has staged a value for this table.
    pub stager: Weak<Stager>,
    /// The number of rewinds when the values were staged.
    pub timeline: u64,
    /// If the transaction has bulk-loaded the table, the number of entries in the loaded tree. These changes apply on
    /// top of that tree.
    pub loaded: Option<u64>,
    /// A key range that covers every key changed by the transaction's bulk loads. It also covers every key that the
    /// transaction changed before those loads.
    pub loaded_keys: Option<ByteRange>,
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
    match value {
        Some(Stored::Inline(bytes)) => Some(bytes),
        _ => None,
    }
}

impl TableChanges {
    /// An empty set of changes for a table whose reads are recorded in `reads`.
    pub fn noting(reads: &Arc<TableReads>) -> TableChanges {
        TableChanges { reads: Some(reads.clone()), ..TableChanges::default() }
    }

    /// Returns the transaction's changes to the table after a bulk load of the range `keys`. The result has no pending
    /// writes, because the loaded tree includes the earlier ones. It records only the tree's number of entries, and the
    /// range of keys that were affected.
    pub fn after_load(&self, entries: u64, keys: ByteRange) -> TableChanges {
        let written = self.written.iter().take(1).chain(self.written.iter().next_back());
        let written = written.map(|(key, _)| (key.clone(), Some(ranges::key_after(key))));
        let removed = self.removed.iter().map(|(from, to)| (from.clone(), to.clone()));
        let loaded_keys = written.chain(removed).chain(self.loaded_keys.clone()).fold(keys, ranges::covering_range);
        TableChanges { loaded: Some(entries), loaded_keys: Some(loaded_keys), ..TableChanges::default() }
    }

    /// The number of written keys and removed ranges.
    pub fn len(&self) -> usize {
        self.written.len() + self.removed.len()
    }

    pub fn is_empty(&self) -> bool {
        self.removed.is_empty() && self.written.is_empty()
    }

    /// The approximate memory that the changes take.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// A state that contains the staged values, if there are any.
    pub fn staged_pages(&self) -> Option<TxnSnapshot> {
        self.stager.upgrade().map(|stager| stager.pages(self.timeline))
    }

    /// A key's value after the changes. None if the changes do not affect the key, so that the stored table determines
    /// it.
    pub fn get(&self, key: &[u8]) -> Option<Option<Stored>> {
        let written = self.written.get(key).cloned();
        written.or_else(|| self.removed.containing(key).map(|_| None))
    }

    /// Whether the transaction needs the key's stored value to know its current one: it has not written or removed the
    /// key, or has only added an amount to it.
    pub fn depends_on_stored(&self, key: &[u8]) -> bool {
        self.added.get(key).is_some() || self.written.get(key).is_none() && self.removed.containing(key).is_none()
    }

    /// Writes a value, or removes the key. `take_memory` is called with the change in memory use, which may be
    /// negative. If it fails, nothing changes.
    pub fn set<E>(
        &mut self,
        key: Vec<u8>,
        value: Option<Stored>,
        take_memory: impl FnOnce(isize) -> Result<(), E>,
    ) -> Result<(), E> {
        let has_value = value.is_some();
        let len = in_memory(value.as_ref()).map_or(0, <[u8]>::len);
        self.written.insert_if(key, value, |key, old| {
            let old = old.map_or(0, |old| size(key, in_memory(old.as_ref())));
            let growth = (size(key, None) + len) as isize - old as isize;
            take_memory(growth)?;
            self.bytes = self.bytes.saturating_add_signed(growth);
            let facts = self.facts.0.get_mut();
            facts.len = None;
            if has_value {
                facts.gaps.remove(key);
            }
            self.added.remove(key);
            Ok(())
        })
    }

    /// Recomputes, with `sum`, the value of each key to which the transaction adds an amount.
    pub fn recompute_sums<E>(&mut self, mut sum: impl FnMut(&[u8], Addition) -> Result<Stored, E>) -> Result<(), E> {
        for (key, addition) in self.added.iter() {
            self.written.insert(key.clone(), Some(sum(key, *addition)?));
        }
        Ok(())
    }

    /// The change in memory use that `remove_range` would cause, which may be negative.
    pub fn range_growth(&self, range: &ByteRange) -> isize {
        if ranges::is_empty(range) {
            return 0;
        }
        let gone: usize = self.written(range).map(|(key, value)| size(key, in_memory(value.as_ref()))).sum();
        let (old, joined) = self.removed.joined(range);
        let ranges: usize = old.iter().map(|(from, to)| size(from, to.as_deref())).sum();
        size(&joined.0, joined.1.as_deref()) as isize - (gone + ranges) as isize
    }

    /// Removes all entries of a range.
    pub fn remove_range(&mut self, range: &ByteRange) {
        self.bytes = self.bytes.saturating_add_signed(self.range_growth(range));
        self.removed.insert(range);
        self.facts.0.get_mut().len = None;
        let keys: Vec<Vec<u8>> = self.written(range).map(|(key, _)| key.clone()).collect();
        for key in keys {
            self.written.remove(&key);
            self.added.remove(&key);
        }
    }

    /// The ranges that were removed whole. Keys in them may have been written since.
    pub fn removed(&self) -> &RangeSet {
        &self.removed
    }

    /// The keys of a range that were written, with their values, in order.
    pub fn written(&self, range: &ByteRange) -> MapEntries<'_, Option<Stored>> {
        self.written.range(ranges::bounds(range))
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
        self.facts.0.lock().gaps.insert(range);
    }

    /// A range known to be empty that covers one end of `range`.
    pub fn gap_at_end_of(&self, end: RangeEnd, range: &ByteRange) -> Option<ByteRange> {
        self.facts.0.lock().gaps.at_end_of(end, range).map(|(from, to)| (from.clone(), to.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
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
                        changes.set(vec![a], Some(Stored::Inline(Bytes::copy_from_slice(&[b]))), |_| Ok::<_, ()>(())).unwrap();
                        model.insert(a, Some(b));
                    }
                    1 => {
                        changes.set(vec![a], None, |_| Ok::<_, ()>(())).unwrap();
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
                    let value = changes.get(&[key]).map(|value| in_memory(value.as_ref()).map(|bytes| bytes[0]));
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
