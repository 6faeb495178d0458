//! A table within a transaction.

use super::WriteTxn;
use super::writer::{TableWriter, WriteAccess};
use crate::store::api::range::{Range, RangeKeys};
use crate::store::api::read::{Held, HeldEntry, ReadTable};
use crate::store::collections::ranges::{ALL_KEYS, RangeEnd};
use crate::store::error::StoreError;
use crate::store::types::{
    AsValue, EncodeError, Key, KeyPrefix, KeyRange, Updatable, Value, encode_value_by, key_bytes, prefix_range,
    value_bytes,
};
use bytes::Bytes;
use std::error::Error;
use std::ops::Deref;

/// A table within a transaction, for reading and writing. It reads the transaction's own changes.
///
/// ```
/// # use quorate::Table;
/// # let store = quorate::Store::temporary()?;
/// const USERS: Table<u64, &str> = Table::new("users");
///
/// let (old, commit) = store.update(|txn| {
///     let mut users = txn.table(USERS)?;
///     users.insert(7, "Ada")?;
///     users.replace(7, "Grace")
/// })?;
/// commit.wait()?;
/// assert_eq!(old.unwrap().value(), "Ada");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct WriteTable<'t, K: Key, V: Value> {
    pub(in crate::store) txn: &'t WriteTxn,
    pub(super) access: WriteAccess,
    pub(super) read: ReadTable<K, V>,
}

impl<K: Key, V: Value> Deref for WriteTable<'_, K, V> {
    type Target = ReadTable<K, V>;

    fn deref(&self) -> &ReadTable<K, V> {
        &self.read
    }
}

impl<K: Key, V: Value> std::fmt::Debug for WriteTable<'_, K, V> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "WriteTable<{}, {}>({:?})", K::type_name(), V::type_name(), self.access.name)
    }
}

impl<'t, K: Key, V: Value> WriteTable<'t, K, V> {
    /// Declares that the values to be written have the [shapes](crate::ReadTxn::shapes) of another table, for
    /// `quorate load`.
    #[doc(hidden)]
    #[cfg(feature = "cli")]
    pub fn add_shapes(&mut self, shapes: &str) -> Result<(), StoreError> {
        self.txn.record_shapes(&self.access.name, |types, name, pages| types.joined(name, shapes, pages).map(Some))
    }

    pub(in crate::store) fn encoded_key<'k, How>(&self, key: impl AsValue<'k, K, How>) -> Result<Vec<u8>, EncodeError> {
        self.txn.guard(|| key_bytes(&key))
    }

    fn encoded_value<'v, How>(&self, value: impl AsValue<'v, V, How>) -> Result<Bytes, EncodeError> {
        self.txn.guard(|| value_bytes(&value)).map(Bytes::from)
    }

    pub(in crate::store) fn untyped(&mut self) -> Result<TableWriter<'_>, StoreError> {
        TableWriter::new(self.txn, &mut self.read.reader, &mut self.access)
    }

    /// Reads a key that the caller is about to write.
    fn get_to_change(&mut self, key: &[u8]) -> Result<Option<Held<V>>, StoreError> {
        self.untyped()?;
        self.txn.guard(|| self.get_encoded(key))
    }

    /// All entries, in key order. To change the table during the iteration, call [`Range::into_owned`].
    pub fn iter(&self) -> Range<'_, K, V> {
        Range::within(&self.read, Ok(ALL_KEYS))
    }

    /// All keys, in order. Long values are not read.
    pub fn keys(&self) -> RangeKeys<'_, K, V> {
        self.iter().keys()
    }

    /// The entries whose keys are in a range: see [`ReadTable::range`].
    pub fn range<How>(&self, keys: impl KeyRange<K, How>) -> Range<'_, K, V> {
        Range::within(&self.read, KeyRange::encode_range(&keys))
    }

    /// The entries whose keys begin with `prefix`: see [`ReadTable::prefix`].
    pub fn prefix<How>(&self, prefix: impl KeyPrefix<K, How>) -> Range<'_, K, V> {
        Range::within(&self.read, prefix_range(&prefix))
    }

    /// Writes a value, replacing any existing one. It reads nothing, so transactions that write different keys do not
    /// conflict.
    ///
    /// # Errors
    /// [`StoreError::KeyTooLong`], [`StoreError::Encode`], or [`StoreError::TableIsOpen`] if another handle has written to
    /// the table. A large transaction also fails if it cannot write its changes to the disks.
    pub fn insert<'k, 'v, KeyHow, ValueHow>(
        &mut self,
        key: impl AsValue<'k, K, KeyHow>,
        value: impl AsValue<'v, V, ValueHow>,
    ) -> Result<(), StoreError> {
        let key = self.encoded_key(key)?;
        let value = self.encoded_value(value)?;
        self.untyped()?.put(key, value)
    }

    /// Removes a key, if it exists. This does not count as a read of the key.
    ///
    /// # Errors
    /// The errors of [`insert`](Self::insert).
    pub fn remove<'k, How>(&mut self, key: impl AsValue<'k, K, How>) -> Result<(), StoreError> {
        let key = self.encoded_key(key)?;
        self.untyped()?.set(key, None)
    }

    /// Writes a value, and returns the previous one.
    ///
    /// # Errors
    /// The errors of [`insert`](Self::insert), or the table cannot be read.
    pub fn replace<'k, 'v, KeyHow, ValueHow>(
        &mut self,
        key: impl AsValue<'k, K, KeyHow>,
        value: impl AsValue<'v, V, ValueHow>,
    ) -> Result<Option<Held<V>>, StoreError> {
        let key = self.encoded_key(key)?;
        let old = self.get_to_change(&key)?;
        let value = self.encoded_value(value)?;
        self.untyped()?.put(key, value)?;
        Ok(old)
    }

    /// Removes a key, and returns its value.
    ///
    /// # Errors
    /// The errors of [`replace`](Self::replace).
    pub fn take<'k, How>(&mut self, key: impl AsValue<'k, K, How>) -> Result<Option<Held<V>>, StoreError> {
        let key = self.encoded_key(key)?;
        let old = self.get_to_change(&key)?;
        if old.is_some() {
            self.untyped()?.set(key, None)?;
        }
        Ok(old)
    }

    /// Computes a new value from the old one. `None` stands for a missing key, and returning `None` removes the key.
    ///
    /// In a table of `&str` the closure returns a `String`, and in one of `&[u8]` a `Vec<u8>`.
    ///
    /// # Errors
    /// The errors of [`replace`](Self::replace).
    pub fn update<'k, T, How>(
        &mut self,
        key: impl AsValue<'k, K, How>,
        change: impl for<'v> FnOnce(Option<V::SelfType<'v>>) -> Option<T>,
    ) -> Result<(), StoreError>
    where
        V: Updatable<T>,
    {
        let key = self.encoded_key(key)?;
        let old: Option<Held<V>> = self.get_to_change(&key)?;
        let encode = |new: T| encode_value_by::<V>(|to| V::encode_new(&new, to));
        let new = self.txn.guard(|| change(old.as_ref().map(Held::value)).map(encode));
        match new.transpose()? {
            Some(new) => self.untyped()?.put(key, new.into()),
            None => self.untyped()?.set(key, None),
        }
    }

    /// Removes the entry with the lowest key, and returns it.
    ///
    /// # Errors
    /// The table cannot be read.
    pub fn pop_first(&mut self) -> Result<Option<HeldEntry<K, V>>, StoreError> {
        self.pop(RangeEnd::Front)
    }

    /// Removes the entry with the highest key, and returns it.
    ///
    /// # Errors
    /// The table cannot be read.
    pub fn pop_last(&mut self) -> Result<Option<HeldEntry<K, V>>, StoreError> {
        self.pop(RangeEnd::Back)
    }

    fn pop(&mut self, end: RangeEnd) -> Result<Option<HeldEntry<K, V>>, StoreError> {
        self.untyped()?;
        let entry = self.txn.guard(|| self.iter().entry(end)).transpose()?;
        if let Some((key, _)) = &entry {
            self.untyped()?.set(key.bytes().to_vec(), None)?;
        }
        Ok(entry)
    }

    /// Removes all entries whose keys are in a range. The time this takes does not depend on their number. But a transaction
    /// that also calls [`len`](ReadTable::len) reads the range's leaves once.
    ///
    /// # Errors
    /// The errors of [`insert`](Self::insert).
    pub fn remove_range<How>(&mut self, keys: impl KeyRange<K, How>) -> Result<(), StoreError> {
        let keys = self.txn.guard(|| KeyRange::encode_range(&keys))?;
        self.untyped()?.remove_range(&keys)
    }

    /// Removes all entries whose keys begin with `prefix`, as [`remove_range`](Self::remove_range) does.
    ///
    /// # Errors
    /// The errors of [`insert`](Self::insert).
    pub fn remove_prefix<How>(&mut self, prefix: impl KeyPrefix<K, How>) -> Result<(), StoreError> {
        let keys = self.txn.guard(|| prefix_range(&prefix))?;
        self.untyped()?.remove_range(&keys)
    }

    /// Writes many entries, in any order. If a key appears more than once, the last entry wins.
    ///
    /// The result is that of [`insert`](Self::insert) for each entry. This is faster, because the entries are sorted in
    /// batches, and after an error none of them is written.
    ///
    /// # Errors
    /// The errors of [`insert`](Self::insert).
    pub fn load<'k, 'v, KeyHow, ValueHow>(
        &mut self,
        entries: impl IntoIterator<Item = (impl AsValue<'k, K, KeyHow>, impl AsValue<'v, V, ValueHow>)>,
    ) -> Result<(), StoreError> {
        self.try_load(self.txn.guard(|| entries.into_iter()).map(Ok::<_, StoreError>))
    }

    /// Like [`load`](Self::load), for entries from a source that can fail, such as a file or another table.
    ///
    /// # Errors
    /// The errors of `load`, or the first error among the entries. In that case nothing is loaded. An error of another type
    /// is returned as [`StoreError::Other`].
    pub fn try_load<'k, 'v, KeyHow, ValueHow, E: Into<Box<dyn Error + Send + Sync>>>(
        &mut self,
        entries: impl IntoIterator<Item = Result<(impl AsValue<'k, K, KeyHow>, impl AsValue<'v, V, ValueHow>), E>>,
    ) -> Result<(), StoreError> {
        let encode = |entry: Result<_, E>| match entry {
            Ok((key, value)) => Ok((key_bytes(&key)?, value_bytes(&value)?)),
            Err(e) => Err(e.into().downcast().map_or_else(StoreError::Other, |e| *e)),
        };
        self.txn.guard(|| self.untyped()?.load(&mut entries.into_iter().map(encode), false)).map(drop)
    }

    /// Like [`load`](Self::load), for encoded entries with distinct keys, for `quorate load`. If a key is repeated, it
    /// returns that key and loads nothing.
    #[doc(hidden)]
    pub fn load_distinct(
        &mut self,
        entries: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        self.txn.guard(|| self.untyped()?.load(&mut entries.into_iter().map(Ok), true))
    }

    /// Removes all entries. The time this takes does not depend on their number.
    ///
    /// # Errors
    /// The errors of [`insert`](Self::insert).
    pub fn clear(&mut self) -> Result<(), StoreError> {
        self.untyped()?.remove_range(&ALL_KEYS)
    }
}

impl<'r, K: Key, V: Value> IntoIterator for &'r WriteTable<'_, K, V> {
    type Item = Result<HeldEntry<K, V>, StoreError>;
    type IntoIter = Range<'r, K, V>;

    fn into_iter(self) -> Range<'r, K, V> {
        self.iter()
    }
}
