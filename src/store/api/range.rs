//! Iterators over the entries of a table.

use crate::store::api::read::{Held, HeldEntry, ReadTable};
use crate::store::buffer::snapshot::{TxnSnapshot, fetch};
use crate::store::collections::ranges::{RangeEnd, key_range};
use crate::store::error::StoreError;
use crate::store::transaction::changes::TableChanges;
use crate::store::transaction::cursor::TxnCursor;
use crate::store::tree::Stored;
use crate::store::tree::node::CellValue;
use crate::store::tree::range::SharedEntry;
use crate::store::types::{AsValue, EncodeError, EncodedBounds, Key, KeyPrefix, Value, decode, key_bytes, prefix_end};
use bytes::Bytes;
use std::borrow::Cow;
use std::iter::FusedIterator;
use std::marker::PhantomData;
use std::ops::Bound;
use std::sync::Arc;

/// An iterator's position in a table. The cursor yields nothing after an error, which would otherwise repeat forever.
pub(super) struct EntryCursor {
    entries: TxnCursor,
    /// The error from creating the cursor, until the iterator has returned it.
    error: Option<Box<StoreError>>,
}

impl EntryCursor {
    pub fn new<K: Key, V: Value>(table: &ReadTable<K, V>, bounds: Result<EncodedBounds, EncodeError>) -> EntryCursor {
        match bounds.map_err(StoreError::from).and_then(|bounds| table.cursor(key_range(bounds))) {
            Ok(entries) => EntryCursor { entries, error: None },
            Err(e) => EntryCursor { entries: TxnCursor::default(), error: Some(e.into()) },
        }
    }

    /// Ends the iteration.
    #[cold]
    pub fn stop(&mut self) {
        self.entries = TxnCursor::default();
    }

    /// Advances one end of the cursor, and returns the result of `read` for the entry there.
    #[inline]
    pub fn step<T>(
        &mut self,
        end: RangeEnd,
        pages: &TxnSnapshot,
        changes: Option<&TableChanges>,
        read: impl FnOnce(SharedEntry) -> Result<T, StoreError>,
    ) -> Option<Result<T, StoreError>> {
        let found = self.entries.next(end, pages, changes);
        let Some(found) = found.transpose() else { return self.error.take().map(|e| Err(*e)) };
        let result = found.and_then(read);
        if result.is_err() {
            self.stop();
        }
        Some(result)
    }
}

/// A double-ended iterator over a table's entries, in key order. Iteration ends after an error.
///
/// A range from a [`ReadTable`] borrows nothing, so a function can return it as `Range<'static, K, V>`.
pub struct Range<'t, K, V> {
    pages: Cow<'t, TxnSnapshot>,
    changes: Cow<'t, Option<Arc<TableChanges>>>,
    /// A state that contains the transaction's staged long values. An iterator needs this state if it no longer borrows
    /// its table, because after the transaction has ended, the newest state may lack those values.
    staged: Option<TxnSnapshot>,
    cursor: EntryCursor,
    types: PhantomData<fn() -> (K, V)>,
}

impl<'t, K: Key, V: Value> Range<'t, K, V> {
    pub(super) fn within(table: &'t ReadTable<K, V>, bounds: Result<EncodedBounds, EncodeError>) -> Range<'t, K, V> {
        Range {
            pages: Cow::Borrowed(&table.pages),
            changes: Cow::Borrowed(&table.changes),
            staged: None,
            cursor: EntryCursor::new(table, bounds),
            types: PhantomData,
        }
    }

    pub(super) fn all(table: &'t ReadTable<K, V>) -> Range<'t, K, V> {
        Range::within(table, Ok((Bound::Unbounded, Bound::Unbounded)))
    }

    pub(super) fn with_prefix(table: &'t ReadTable<K, V>, prefix: impl KeyPrefix<K>) -> Range<'t, K, V> {
        let bounds = prefix.try_encode().map(|from| {
            let to = prefix_end(from.clone()).map_or(Bound::Unbounded, Bound::Excluded);
            (Bound::Included(from), to)
        });
        Range::within(table, bounds)
    }

    /// Ends the borrow of a [`WriteTable`](crate::WriteTable), so that the table can change during the iteration. The
    /// iterator shows the entries as they were at this call.
    pub fn into_owned(self) -> Range<'static, K, V> {
        Range {
            staged: self.staged.or_else(|| self.changes.as_deref()?.staged_pages()),
            pages: Cow::Owned(self.pages.into_owned()),
            changes: Cow::Owned(self.changes.into_owned()),
            cursor: self.cursor,
            types: PhantomData,
        }
    }

    /// Iterates over the keys only. Long values are not read.
    pub fn keys(self) -> RangeKeys<'t, K, V> {
        RangeKeys(self)
    }

    /// Skips all entries below a key, without reading them.
    ///
    /// # Errors
    /// The table cannot be read.
    pub fn seek<'k, How>(&mut self, key: impl AsValue<'k, K, How>) -> Result<(), StoreError> {
        self.cursor.entries.seek(&key_bytes(&key)?, self.changes.as_deref())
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
        let EntryCursor { mut entries, error } = self.cursor;
        if let Some(e) = error {
            return Err(*e);
        }
        let pages = &*self.pages;
        let changes = self.changes.as_deref();
        let mut each = |key: &[u8], value: &[u8]| Ok(each(decode::<K>(key, true)?, decode::<V>(value, false)?));
        if changes.is_none_or(TableChanges::is_empty) && !entries.has_peeked() {
            return entries.visit_unchanged(pages, |key, value| match value {
                CellValue::Inline(value) => each(key, value),
                CellValue::Overflow { len, root } => each(key, &fetch(pages, Stored::Overflow { len, root })?),
            });
        }
        while let Some((key, value)) = entries.next(RangeEnd::Front, pages, changes)?
            && each(&key, &fetch_with_staged(pages, self.staged.as_ref(), value)?)?
        {}
        Ok(())
    }

    #[inline]
    fn entry(&mut self, end: RangeEnd) -> Option<Result<HeldEntry<K, V>, StoreError>> {
        let pages = &*self.pages;
        self.cursor.step(end, pages, self.changes.as_deref(), |entry| match &self.staged {
            None => hold(pages, entry),
            staged => {
                Ok((Held::of_key(entry.0)?, Held::of_bytes(fetch_with_staged(pages, staged.as_ref(), entry.1)?)?))
            }
        })
    }

    fn key(&mut self, end: RangeEnd) -> Option<Result<Held<K>, StoreError>> {
        self.cursor.step(end, &self.pages, self.changes.as_deref(), |(key, _)| Held::of_key(key))
    }
}

/// Reads a value's bytes. A staged value is read from the state `staged`, if one is given.
fn fetch_with_staged(pages: &TxnSnapshot, staged: Option<&TxnSnapshot>, value: Stored) -> Result<Bytes, StoreError> {
    match (value, staged) {
        (Stored::Staged(value), Some(staged)) => value.blocks.read_all(staged),
        (value, _) => fetch(pages, value),
    }
}

/// Reads an entry's value, and checks the types.
#[inline]
pub(super) fn hold<K: Key, V: Value>(
    pages: &TxnSnapshot,
    (key, value): SharedEntry,
) -> Result<HeldEntry<K, V>, StoreError> {
    Ok((Held::of_key(key)?, Held::of_value(pages, value)?))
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
