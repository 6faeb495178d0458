//! The changes that a transaction makes to a table, before they are in the table's tree.

use crate::store::Inner;
use crate::store::snapshot::TxnSnapshot;
use crate::store::tree::Stored;
use std::collections::{BTreeMap, btree_map};
use std::ops::Bound;
use std::sync::Weak;

/// Bytes that an entry takes in memory beside its key and value.
const OVERHEAD: usize = 64;

/// Keys that were written, and ranges that were removed whole.
#[derive(Clone, Debug, Default)]
pub(crate) struct TableChanges {
    /// Ranges whose old entries are gone, by their begins. Each ends before its second key; None is the end of the
    /// table. They do not overlap.
    removed: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// The value of each key that was written. None: the key was removed.
    written: BTreeMap<Vec<u8>, Option<Stored>>,
    /// About the memory that they take.
    bytes: usize,
    /// The store, once a value was written ahead to its pages.
    store: Weak<Inner>,
}

/// A key range: from the first key on, up to and without the second. None is the end of the table.
pub(crate) type ByteRange = (Vec<u8>, Option<Vec<u8>>);

/// The key range within two bounds.
pub(crate) fn key_range(from: Bound<&[u8]>, to: Bound<&[u8]>) -> ByteRange {
    // The key that follows another one directly.
    let after = |key: &[u8]| [key, &[0]].concat();
    let from = match from {
        Bound::Unbounded => Vec::new(),
        Bound::Included(key) => key.to_vec(),
        Bound::Excluded(key) => after(key),
    };
    let to = match to {
        Bound::Unbounded => None,
        Bound::Included(key) => Some(after(key)),
        Bound::Excluded(key) => Some(key.to_vec()),
    };
    (from, to)
}

/// About the memory that an entry or a range takes.
fn size(key: &[u8], other: Option<&[u8]>) -> usize {
    OVERHEAD + key.len() + other.map_or(0, <[u8]>::len)
}

/// The bytes of a value that are in memory.
fn in_memory(value: Option<&Stored>) -> Option<&[u8]> {
    match value {
        Some(Stored::Near(bytes)) => Some(bytes),
        _ => None,
    }
}

impl TableChanges {
    pub fn is_empty(&self) -> bool {
        self.removed.is_empty() && self.written.is_empty()
    }

    /// About the memory that the changes take.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// A state that has the values which were written ahead, if there are any.
    pub fn pages_ahead(&self) -> Option<TxnSnapshot> {
        self.store.upgrade().map(|store| TxnSnapshot::new(store.volume.newest()))
    }

    /// The value after the changes. None if the changes do not tell, so that the table's tree does.
    pub fn get(&self, key: &[u8]) -> Option<Option<Stored>> {
        let written = self.written.get(key).cloned();
        written.or_else(|| self.is_removed(key).then_some(None))
    }

    /// Whether the key lies in a range that was removed whole. It may have been written since.
    pub fn is_removed(&self, key: &[u8]) -> bool {
        if self.removed.is_empty() {
            return false;
        }
        let before = self.removed.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back();
        before.is_some_and(|(_, to)| to.as_ref().is_none_or(|to| key < &to[..]))
    }

    /// The bytes that `set` takes more, or less if it is negative.
    pub fn growth(&self, key: &[u8], value: Option<&Stored>) -> isize {
        let old = self.written.get(key).map_or(0, |old| size(key, in_memory(old.as_ref())));
        size(key, in_memory(value)) as isize - old as isize
    }

    /// Writes a value, or removes the key.
    pub fn set(&mut self, key: Vec<u8>, value: Option<Stored>) {
        self.bytes = self.bytes.saturating_add_signed(self.growth(&key, value.as_ref()));
        if let Some(Stored::Ahead(ahead)) = &value {
            self.store = ahead.draft.store();
        }
        self.written.insert(key, value);
    }

    /// The ranges that overlap or touch a range, and the one that all of them become together.
    fn joined(&self, range: &ByteRange) -> (Vec<ByteRange>, ByteRange) {
        let (from, to) = range;
        let touches = |(a, b): &(&Vec<u8>, &Option<Vec<u8>>)| {
            b.as_ref().is_none_or(|b| b >= from) && to.as_ref().is_none_or(|to| *a <= to)
        };
        let old: Vec<ByteRange> = self.removed.iter().filter(touches).map(|(a, b)| (a.clone(), b.clone())).collect();
        let joined = old
            .iter()
            .cloned()
            .fold(range.clone(), |(from, to), (a, b)| (from.min(a), to.zip(b).map(|(to, b)| to.max(b))));
        (old, joined)
    }

    /// The bytes that `remove_range` takes more, or less if it is negative.
    pub fn range_growth(&self, range: &ByteRange) -> isize {
        let (from, to) = range;
        if to.as_ref().is_some_and(|to| to <= from) {
            return 0;
        }
        let gone: usize = self.written(range).map(|(key, value)| size(key, in_memory(value.as_ref()))).sum();
        let (old, joined) = self.joined(range);
        let ranges: usize = old.iter().map(|(from, to)| size(from, to.as_deref())).sum();
        size(&joined.0, joined.1.as_deref()) as isize - (gone + ranges) as isize
    }

    /// Removes all entries of a range.
    pub fn remove_range(&mut self, range: ByteRange) {
        if range.1.as_ref().is_some_and(|to| *to <= range.0) {
            return;
        }
        self.bytes = self.bytes.saturating_add_signed(self.range_growth(&range));
        let (old, joined) = self.joined(&range);
        old.iter().for_each(|(from, _)| drop(self.removed.remove(from)));
        self.removed.insert(joined.0, joined.1);
        let (from, to) = range;
        self.written.retain(|key, _| *key < from || to.as_ref().is_some_and(|to| key >= to));
    }

    /// The ranges that were removed whole.
    pub fn removed(&self) -> impl Iterator<Item = (&Vec<u8>, &Option<Vec<u8>>)> {
        self.removed.iter()
    }

    /// The keys of a range that were written, with their values, in order.
    pub fn written(&self, (from, to): &ByteRange) -> btree_map::Range<'_, Vec<u8>, Option<Stored>> {
        // A range whose end lies before its begin is empty, and would panic.
        let to = to.as_ref().map_or(Bound::Unbounded, |to| Bound::Excluded(to.max(from)));
        self.written.range::<Vec<u8>, _>((Bound::Included(from), to))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn removed_ranges_and_written_keys_are_as_in_a_map(
            steps in prop::collection::vec((0u8..3, 0u8..40, 0u8..40), 0..40),
        ) {
            let (mut changes, mut model) = (TableChanges::default(), BTreeMap::<u8, Option<u8>>::new());
            for (kind, a, b) in steps {
                match kind {
                    0 => {
                        changes.set(vec![a], Some(Stored::Near(Bytes::copy_from_slice(&[b]))));
                        model.insert(a, Some(b));
                    }
                    1 => {
                        changes.set(vec![a], None);
                        model.insert(a, None);
                    }
                    _ => {
                        let to = if b < 39 { Some(vec![b]) } else { None };
                        let end = if b < 39 { b } else { 40 };
                        changes.remove_range((vec![a], to));
                        model.extend((a..end).map(|key| (key, None)));
                    }
                }
                for key in 0..40 {
                    let value = changes.get(&[key]).map(|value| in_memory(value.as_ref()).map(|bytes| bytes[0]));
                    prop_assert_eq!(value, model.get(&key).copied());
                }
                let ranges: Vec<_> = changes.removed().collect();
                prop_assert!(ranges.windows(2).all(|two| two[0].1.as_ref().is_some_and(|end| end < two[1].0)));
                let ranges: usize = ranges.iter().map(|(from, to)| size(from, to.as_deref())).sum();
                let written = changes.written.iter().map(|(key, value)| size(key, in_memory(value.as_ref())));
                prop_assert_eq!(changes.bytes(), ranges + written.sum::<usize>());
            }
        }
    }

    #[test]
    fn bounds_become_ranges_of_keys() {
        let range = |from, to| key_range(from, to);
        assert_eq!(range(Bound::Unbounded, Bound::Unbounded), (vec![], None));
        assert_eq!(range(Bound::Included(b"a"), Bound::Excluded(b"b")), (b"a".to_vec(), Some(b"b".to_vec())));
        assert_eq!(range(Bound::Excluded(b"a"), Bound::Included(b"b")), (b"a\0".to_vec(), Some(b"b\0".to_vec())));
    }
}
