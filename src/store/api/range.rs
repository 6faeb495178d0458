//! Iterators over the entries of a table.

use crate::store::api::read::{Held, HeldEntry, ReadTable};
use crate::store::api::reader::TableReader;
use crate::store::buffer::long_values::value_bytes;
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::buffer::stored_table::StoredTable;
use crate::store::collections::ranges::{ByteRange, RangeEnd};
use crate::store::collections::small_bytes::SmallBytes;
use crate::store::error::StoreError;
use crate::store::transaction::changes::TableChanges;
use crate::store::transaction::cursor::TxnCursor;
use crate::store::tree::Stored;
use crate::store::tree::node::CellValue;
use crate::store::tree::range::SharedEntry;
use crate::store::types::{AsValue, EncodeError, Key, Value, decode, key_bytes};
use bytes::Bytes;
use std::iter::FusedIterator;
use std::marker::PhantomData;
use std::sync::Arc;

/// A closure that is given the bytes of a key and of its value, and returns whether to go on.
type EntryVisitor<'e> = &'e mut dyn FnMut(&[u8], &[u8]) -> Result<bool, StoreError>;

/// An iterator without its types. It yields nothing after an error, which would otherwise repeat forever.
struct EntryCursor {
    pages: TxnSnapshot,
    table: Option<StoredTable>,
    /// The transaction's changes when the cursor was created.
    changes: Option<Arc<TableChanges>>,
    entries: TxnCursor,
    /// The error from creating the cursor, until the iterator has returned it.
    error: Option<Box<StoreError>>,
}

impl EntryCursor {
    fn new(table: &TableReader, keys: Result<ByteRange, EncodeError>) -> EntryCursor {
        let changes = table.current();
        let new = |keys| TxnCursor::new(table.stored, &table.pages, changes.as_deref(), keys);
        let (mut entries, error) = match keys.map_err(StoreError::from).and_then(new) {
            Ok(entries) => (entries, None),
            Err(e) => (TxnCursor::default(), Some(e.into())),
        };
        entries.set_reads_values(true);
        EntryCursor { pages: table.pages.clone(), table: table.stored, changes, entries, error }
    }

    /// Ends the iteration.
    #[cold]
    fn stop(&mut self) {
        self.entries = TxnCursor::default();
    }

    fn pin(&mut self) {
        self.changes = self.changes.take().map(TableChanges::pinned);
    }

    /// Advances one end of the cursor.
    #[inline]
    fn step(&mut self, end: RangeEnd) -> Result<Option<SharedEntry>, StoreError> {
        match self.entries.next(end, &self.pages, self.changes.as_deref())? {
            None => self.error.take().map_or(Ok(None), |e| Err(*e)),
            found => Ok(found),
        }
    }

    /// The next entry, if it lies next to the last one. This is not inlined, so that it stays optimized in a program that is not.
    fn entry_in_leaf(&mut self, end: RangeEnd) -> Option<(SmallBytes, Bytes)> {
        self.entries.only_tree()?.next_in_leaf(end)
    }

    fn entry(&mut self, end: RangeEnd) -> Result<Option<(SmallBytes, Bytes)>, StoreError> {
        self.step(end)?.map(|(key, value)| Ok((key, value_bytes(&self.pages, self.table, value)?))).transpose()
    }

    fn key(&mut self, end: RangeEnd) -> Result<Option<SmallBytes>, StoreError> {
        Ok(self.step(end)?.map(|(key, _)| key))
    }

    fn seek(&mut self, key: &[u8]) -> Result<(), StoreError> {
        self.entries.seek(key, self.changes.as_deref())
    }

    fn visit(mut self, each: EntryVisitor<'_>) -> Result<(), StoreError> {
        if self.error.is_none()
            && self.changes.as_deref().is_none_or(TableChanges::is_empty)
            && !self.entries.has_peeked()
        {
            return self.entries.visit_unchanged(&self.pages, |key, value| match value {
                CellValue::Inline(value) => each(key, value),
                CellValue::Overflow { len, root } => {
                    each(key, &value_bytes(&self.pages, self.table, Stored::Overflow { len, root })?)
                }
            });
        }
        while let Some((key, value)) = self.entry(RangeEnd::Front)?
            && each(&key, &value)?
        {}
        Ok(())
    }
}

/// A double-ended iterator over a table's entries, in key order. Iteration ends after an error.
///
/// A range from a [`ReadTable`] borrows nothing, so a function can return it as `Range<'static, K, V>`.
pub struct Range<'t, K, V> {
    cursor: EntryCursor,
    /// Without the borrow of a transaction, the changes must be [pinned](TableChanges::pinned).
    table: PhantomData<&'t ()>,
    types: PhantomData<fn() -> (K, V)>,
}

impl<'t, K: Key, V: Value> Range<'t, K, V> {
    pub(super) fn within(table: &ReadTable<K, V>, keys: Result<ByteRange, EncodeError>) -> Range<'t, K, V> {
        Range { cursor: EntryCursor::new(&table.reader, keys), table: PhantomData, types: PhantomData }
    }

    /// Ends the borrow of a [`WriteTable`](crate::WriteTable), so that the table can change during the iteration. The
    /// iterator shows the entries as they were when it was created.
    pub fn into_owned(mut self) -> Range<'static, K, V> {
        self.cursor.pin();
        Range { cursor: self.cursor, table: PhantomData, types: PhantomData }
    }

    /// Iterates over the keys only. Long values are not read.
    pub fn keys(mut self) -> RangeKeys<'t, K, V> {
        self.cursor.entries.set_reads_values(false);
        RangeKeys(self)
    }

    /// Skips all entries below a key, without reading them.
    ///
    /// # Errors
    /// The table cannot be read.
    pub fn seek<'k, How>(&mut self, key: impl AsValue<'k, K, How>) -> Result<(), StoreError> {
        self.cursor.seek(&key_bytes(&key)?)
    }

    /// Calls `each` with the entries in order, as long as it returns true. This is the fastest way to read many
    /// entries, because they are borrowed and not [`Held`].
    ///
    /// ```
    /// # use quorate::{Store, Table};
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let store = Store::temporary()?;
    /// const SQUARES: Table<u64, u64> = Table::new("squares");
    /// store.load(SQUARES, (0..10).map(|n| (n, n * n)))?.wait()?;
    /// let mut sum = 0;
    /// store.read()?.table(SQUARES)?.range(..4).visit(|_, square| {
    ///     sum += square;
    ///     true
    /// })?;
    /// assert_eq!(sum, 14);
    /// # store.close()?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The table cannot be read, or an entry does not match its types.
    pub fn visit(self, mut each: impl FnMut(K::SelfType<'_>, V::SelfType<'_>) -> bool) -> Result<(), StoreError> {
        self.cursor.visit(&mut |key, value| Ok(each(decode::<K>(key, true)?, decode::<V>(value, false)?)))
    }

    /// Ends the iteration if `item` is an error.
    #[inline]
    pub(super) fn checked<T>(&mut self, item: Option<Result<T, StoreError>>) -> Option<Result<T, StoreError>> {
        if let Some(Err(_)) = item {
            self.cursor.stop();
        }
        item
    }

    #[inline]
    pub(super) fn entry(&mut self, end: RangeEnd) -> Option<Result<HeldEntry<K, V>, StoreError>> {
        let hold = |(key, value)| Ok((Held::of_key(key)?, Held::of_bytes(value)?));
        // Passing an entry up through all cursors takes longer than finding it.
        if let Some(entry) = self.cursor.entry_in_leaf(end) {
            return self.checked(Some(hold(entry)));
        }
        let entry = self.cursor.entry(end).transpose().map(|entry| entry.and_then(hold));
        self.checked(entry)
    }

    fn key(&mut self, end: RangeEnd) -> Option<Result<Held<K>, StoreError>> {
        let key = self.cursor.key(end).transpose().map(|key| key.and_then(Held::of_key));
        self.checked(key)
    }
}

impl<K, V> std::fmt::Debug for Range<'_, K, V> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Range").finish_non_exhaustive()
    }
}

impl<K: Key, V: Value> Iterator for Range<'_, K, V> {
    type Item = Result<HeldEntry<K, V>, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.entry(RangeEnd::Front)
    }
}

impl<K: Key, V: Value> DoubleEndedIterator for Range<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.entry(RangeEnd::Back)
    }
}

impl<K: Key, V: Value> FusedIterator for Range<'_, K, V> {}

/// A double-ended iterator over a table's keys: see [`Range::keys`]. Iteration ends after an error.
#[derive(Debug)]
pub struct RangeKeys<'t, K, V>(Range<'t, K, V>);

impl<K: Key, V: Value> Iterator for RangeKeys<'_, K, V> {
    type Item = Result<Held<K>, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.0.key(RangeEnd::Front)
    }
}

impl<K: Key, V: Value> DoubleEndedIterator for RangeKeys<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.0.key(RangeEnd::Back)
    }
}

impl<K: Key, V: Value> FusedIterator for RangeKeys<'_, K, V> {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::transaction::staged::PART_BYTES;
    use crate::{Store, Table};

    const BLOBS: Table<u64, Vec<u8>> = Table::new("blobs");

    /// A value that is written ahead of its commit.
    fn long(byte: u8) -> Vec<u8> {
        vec![byte; PART_BYTES + 1]
    }

    /// Iterators of a transaction that has committed a long value.
    fn outliving<const N: usize>(store: &Store) -> [Range<'static, u64, Vec<u8>>; N] {
        let (iterators, commit) = store
            .update(|txn| {
                let mut table = txn.table(BLOBS)?;
                table.insert(1, long(1))?;
                Ok([(); N].map(|()| table.iter().into_owned()))
            })
            .unwrap();
        commit.wait().unwrap();
        iterators
    }

    fn free_all(store: &Store) {
        while store.inner.freeing.free_some().unwrap() {}
    }

    #[test]
    fn an_owned_iterator_keeps_a_long_value_whose_pages_are_used_again() {
        let store = Store::temporary().unwrap();
        let [entries, visited] = outliving(&store);
        store.remove(BLOBS, 1).unwrap().wait().unwrap();
        free_all(&store);
        store.insert(BLOBS, 2, long(2)).unwrap().wait().unwrap();
        let mut values: Vec<_> = entries.into_owned().map(|entry| entry.unwrap().1.value()).collect();
        let keep = |_, value| {
            values.push(value);
            true
        };
        visited.visit(keep).unwrap();
        assert!(values == [long(1), long(1)]);
    }

    #[test]
    fn dropping_an_owned_iterator_leaves_the_long_value_of_a_later_transaction_alone() {
        let store = Store::temporary().unwrap();
        let [old] = outliving(&store);
        free_all(&store);
        let txn = store.write().unwrap();
        txn.table(BLOBS).unwrap().insert(2, long(2)).unwrap();
        let firsts = store.inner.freeing.staged();
        assert_eq!(firsts[0], firsts[1]);
        drop(old);
        free_all(&store);
        txn.commit().unwrap().wait().unwrap();
        assert!(store.get(BLOBS, 2).unwrap().unwrap().value() == long(2));
    }
}
