//! A table within a transaction.

use super::WriteTxn;
use crate::store::api::file::ReadFile;
use crate::store::api::range::{Range, RangeKeys};
use crate::store::api::read::{Held, HeldEntry, ReadTable};
use crate::store::background::merger::MergeDepth;
use crate::store::buffer::stored_table::StoredTable;
use crate::store::catalog::{Part, StoredShapes, TableEntry, TableTypes};
use crate::store::collections::ranges::{ALL_KEYS, ByteRange, RangeEnd, key_after, key_range};
use crate::store::commit::write_set::CurrentTable;
use crate::store::error::StoreError;
use crate::store::transaction::changes::TableChanges;
use crate::store::transaction::count;
use crate::store::transaction::load::{Load, Loaded};
use crate::store::transaction::staged::{PART_BYTES, StagedPages};
use crate::store::tree::blocks::Blocks;
use crate::store::tree::pages::ReadPages;
use crate::store::tree::staged_value::{PageOwner, StagedValue};
use crate::store::tree::{Stored, node};
use crate::store::types::{
    Argument, AsTableType, AsValue, EncodeError, Key, KeyBounds, KeyPrefix, KeyRange, Updatable, Value,
    encode_value_by, key_bytes, prefix_end, table_key_bytes, table_value_bytes, value_bytes,
};
use crate::volume::Volume;
use bytes::Bytes;
use std::error::Error;
use std::ops::Deref;
use std::sync::Arc;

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
    pub(in crate::store) name: String,
    pub(super) entry: Option<TableEntry>,
    pub(super) types: TableTypes,
    /// The shapes that the table must record if values are written.
    pub(super) new_shapes: Option<StoredShapes>,
    pub(super) read: ReadTable<K, V>,
}

impl<K: Key, V: Value> Deref for WriteTable<'_, K, V> {
    type Target = ReadTable<K, V>;

    fn deref(&self) -> &ReadTable<K, V> {
        &self.read
    }
}

impl<K: Key, V: Value> Drop for WriteTable<'_, K, V> {
    fn drop(&mut self) {
        let changes = self.read.changes.take().map(Arc::unwrap_or_clone).unwrap_or_default();
        let has_values = || changes.loaded.is_some() || changes.written(&ALL_KEYS).any(|(_, value)| value.is_some());
        if let Some(shapes) = self.new_shapes.take().filter(|_| self.entry.is_none() || has_values()) {
            self.types.shapes = Some(shapes);
            if let Some(entry) = &mut self.entry {
                entry.types = self.types.clone();
            }
        }
        if let Some(table) = self.txn.tables.lock().get_mut(&self.name) {
            table.now = CurrentTable::Changed(self.entry.take(), std::mem::take(&mut self.types), changes);
        }
    }
}

impl<'t, K: Key, V: Value> WriteTable<'t, K, V> {
    /// Declares that the values to be written have the [shapes](crate::ReadTxn::shapes) of another table, for
    /// `quorate load`.
    #[doc(hidden)]
    #[cfg(feature = "cli")]
    pub fn add_shapes(&mut self, shapes: &str) -> Result<(), StoreError> {
        self.new_shapes = Some(self.types.joined(&self.name, shapes, &self.txn.snapshot())?);
        Ok(())
    }

    pub(in crate::store) fn encoded_key<'k, How>(&self, key: impl AsValue<'k, K, How>) -> Result<Vec<u8>, EncodeError> {
        self.txn.guard(|| key_bytes(&key))
    }

    pub(in crate::store) fn volume(&self) -> &Volume {
        self.txn.store.volume()
    }

    fn encoded_value<'v, How>(&self, value: impl AsValue<'v, V, How>) -> Result<Bytes, EncodeError> {
        self.txn.guard(|| value_bytes(&value)).map(Bytes::from)
    }

    pub(in crate::store) fn check_key(&self, key: &[u8]) -> Result<(), StoreError> {
        let key_len_max = node::key_max(self.read.pages.page_size());
        if key.len() > key_len_max { Err(StoreError::KeyTooLong { len: key.len(), most: key_len_max }) } else { Ok(()) }
    }

    pub(in crate::store) fn set(&mut self, key: Vec<u8>, value: Option<Stored>) -> Result<(), StoreError> {
        self.check_key(&key)?;
        let after = |len: u64| {
            // If this read fails, the table's length becomes unknown. The next call of `len` then recounts, and meets
            // the same error.
            let was_there = self.get_unnoted(&key).ok()?.is_some();
            (len + u64::from(value.is_some())).checked_sub(was_there.into())
        };
        let len = self.known_len().and_then(after);
        let txn = self.txn;
        let changes = self.changes_mut();
        changes.set(key, value, |bytes| txn.take_memory(bytes))?;
        if let Some(len) = len {
            changes.note_len(len);
        }
        Ok(())
    }

    fn known_len(&self) -> Option<u64> {
        self.read.changes.as_ref()?.known_len()
    }

    /// The table's changes, for writing. They are copied first if an iterator shares them.
    pub(in crate::store) fn changes_mut(&mut self) -> &mut TableChanges {
        Arc::make_mut(self.read.changes.get_or_insert_default())
    }

    /// Sets a key to an encoded value. A long value is staged ahead of the commit, so it occupies no memory.
    pub(in crate::store) fn put(&mut self, key: Vec<u8>, value: Bytes) -> Result<(), StoreError> {
        self.check_key(&key)?;
        if value.len() <= PART_BYTES {
            return self.set(key, Some(Stored::Inline(value)));
        }
        let written = self.txn.begin_staging().and_then(|mut staged| Ok((staged.contents(&value[..])?, staged)));
        match written {
            Ok((blocks, staged)) => self.set_staged(key, staged, blocks),
            // The volume is too full to stage the value, and this transaction's view keeps recently freed log from
            // being reclaimed. Keep the value in memory instead. The commit drops the view, and can then use the space
            // of that log.
            Err(full) if full.is_full() && self.volume().cleaner().views_hold_log() => {
                self.set(key, Some(Stored::Inline(value))).map_err(|_| full)
            }
            Err(e) => Err(e),
        }
    }

    /// Begins to stage pages for data of unknown size. If space is short, reclaims it first, because the data's source
    /// cannot be read again for a retry.
    pub(in crate::store) fn begin_staging(&mut self) -> Result<StagedPages, StoreError> {
        let txn = self.txn;
        // Do not reclaim space if the transaction has bulk-loaded a table. The loaded tree keeps its own view open, and
        // that view would pin the log even if the transaction moved to a newer one.
        if txn.loaded.lock().is_none() {
            txn.store.inner.stager.reclaim_if_short(|| {
                if let Some(newest) = txn.renew_view() {
                    self.read.pages = newest;
                }
            });
        }
        txn.begin_staging()
    }

    /// Sets a key to a value in staged pages. The pages are freed if the change is dropped.
    pub(in crate::store) fn set_staged(
        &mut self,
        key: Vec<u8>,
        staged: impl PageOwner + 'static,
        blocks: Blocks,
    ) -> Result<(), StoreError> {
        self.set(key, Some(Stored::Staged(Arc::new(StagedValue { owner: Box::new(staged), blocks }))))?;
        self.changes_mut().stager = Arc::downgrade(&self.txn.store.inner.stager);
        self.changes_mut().timeline = self.txn.mtr.timeline();
        Ok(())
    }

    /// All entries, in key order. To change the table during the iteration, call [`Range::into_owned`].
    pub fn iter(&self) -> Range<'_, K, V> {
        Range::all(&self.read)
    }

    /// The entries within any [`KeyRange`], in order.
    pub fn iter_in<How>(&self, keys: impl KeyRange<K, How>) -> Range<'_, K, V> {
        Range::within(&self.read, KeyRange::encode_range(&keys))
    }

    /// All keys, in order. Long values are not read.
    pub fn keys(&self) -> RangeKeys<'_, K, V> {
        self.iter().keys()
    }

    /// The entries whose keys are in a range: see [`ReadTable::range`].
    pub fn range<'k, B>(
        &self,
        keys: impl Argument<Type: KeyBounds<'k, K, B, impl Sized>>, // For `..` and references, call `iter_in`.
    ) -> Range<'_, K, V> {
        Range::within(&self.read, KeyBounds::encode_range(Argument::itself(&keys)))
    }

    /// The entries whose keys begin with `prefix`: see [`ReadTable::prefix`].
    pub fn prefix(&self, prefix: impl KeyPrefix<K>) -> Range<'_, K, V> {
        Range::with_prefix(&self.read, prefix)
    }

    /// Writes a value, replacing any existing one. It reads nothing, so transactions that write different keys do not
    /// conflict.
    ///
    /// # Errors
    /// [`StoreError::KeyTooLong`], [`StoreError::Encode`], or [`StoreError::TooLarge`].
    pub fn insert<'k, 'v, KeyHow, ValueHow>(
        &mut self,
        key: impl AsValue<'k, K, KeyHow>,
        value: impl AsValue<'v, V, ValueHow>,
    ) -> Result<(), StoreError> {
        let key = self.encoded_key(key)?;
        let value = self.encoded_value(value)?;
        self.put(key, value)
    }

    /// Removes a key, if it exists. This does not count as a read of the key.
    ///
    /// # Errors
    /// [`StoreError::KeyTooLong`], [`StoreError::TooLarge`].
    pub fn remove<'k, How>(&mut self, key: impl AsValue<'k, K, How>) -> Result<(), StoreError> {
        self.set(self.encoded_key(key)?, None)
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
        let old = self.txn.guard(|| self.get_encoded(&key))?;
        self.put(key, self.encoded_value(value)?)?;
        Ok(old)
    }

    /// Removes a key, and returns its value.
    ///
    /// # Errors
    /// [`StoreError::TooLarge`], or the table cannot be read.
    pub fn take<'k, How>(&mut self, key: impl AsValue<'k, K, How>) -> Result<Option<Held<V>>, StoreError> {
        let key = self.encoded_key(key)?;
        let old = self.txn.guard(|| self.get_encoded(&key))?;
        if old.is_some() {
            self.set(key, None)?;
        }
        Ok(old)
    }

    /// Computes a new value from the old one. `None` stands for a missing key, and returning `None` removes the key.
    ///
    /// In a table of `&str` the closure returns a `String`, and in one of `&[u8]` a `Vec<u8>`.
    ///
    /// # Errors
    /// The errors of [`replace`](Self::replace).
    pub fn update<'k, T>(
        &mut self,
        key: impl Argument<Type: AsTableType<'k, K, impl Sized>>,
        change: impl for<'v> FnOnce(Option<V::SelfType<'v>>) -> Option<T>,
    ) -> Result<(), StoreError>
    where
        V: Updatable<T>,
    {
        let key = self.txn.guard(|| table_key_bytes(&key))?;
        let old: Option<Held<V>> = self.txn.guard(|| self.get_encoded(&key))?;
        let encode = |new: T| encode_value_by::<V>(|to| V::encode_new(&new, to));
        let new = self.txn.guard(|| change(old.as_ref().map(Held::value)).map(encode));
        match new.transpose()? {
            Some(new) => self.put(key, new.into()),
            None => self.set(key, None),
        }
    }

    /// Removes the entry with the lowest key, and returns it.
    ///
    /// # Errors
    /// The table cannot be read.
    pub fn pop_first(&mut self) -> Result<Option<HeldEntry<K, V>>, StoreError> {
        let first = self.txn.guard(|| self.first())?;
        if let Some((key, _)) = &first {
            self.set(key.bytes().to_vec(), None)?;
        }
        Ok(first)
    }

    /// Removes the entry with the highest key, and returns it.
    ///
    /// # Errors
    /// The table cannot be read.
    pub fn pop_last(&mut self) -> Result<Option<HeldEntry<K, V>>, StoreError> {
        let last = self.txn.guard(|| self.last())?;
        if let Some((key, _)) = &last {
            self.set(key.bytes().to_vec(), None)?;
        }
        Ok(last)
    }

    /// Removes all entries whose keys are in a range. The time this takes does not depend on their number. But a transaction
    /// that also calls [`len`](ReadTable::len) reads the range's leaves once.
    ///
    /// # Errors
    /// [`StoreError::TooLarge`].
    pub fn remove_range<'k, B>(
        &mut self,
        keys: impl Argument<Type: KeyBounds<'k, K, B, impl Sized>>, // For `..`, call `clear`. For `&a..&b`, pass `a..b`.
    ) -> Result<(), StoreError> {
        let bounds = self.txn.guard(|| KeyBounds::encode_range(Argument::itself(&keys)))?;
        self.remove_keys(&key_range(bounds))
    }

    /// Removes all entries whose keys begin with `prefix`, as [`remove_range`](Self::remove_range) does.
    ///
    /// # Errors
    /// [`StoreError::Encode`], or [`StoreError::TooLarge`].
    pub fn remove_prefix(&mut self, prefix: impl KeyPrefix<K>) -> Result<(), StoreError> {
        let from = self.txn.guard(|| prefix.try_encode())?;
        self.remove_keys(&(from.clone(), prefix_end(from)))
    }

    fn remove_keys(&mut self, range: &ByteRange) -> Result<(), StoreError> {
        let after = |len: u64| {
            if *range == ALL_KEYS {
                return Some(0);
            }
            len.checked_sub(count::within(&self.pages, self.stored, self.changes.as_ref()?, range).ok()?)
        };
        let len = self.known_len().and_then(after);
        let txn = self.txn;
        let changes = self.changes_mut();
        txn.take_memory(changes.range_growth(range))?;
        changes.remove_range(range);
        if let Some(len) = len {
            changes.note_len(len);
        }
        Ok(())
    }

    /// Writes many entries, in any order, at the speed of the log. They need not fit in memory, because they are written
    /// ahead of the commit. If a key appears more than once, the last entry wins.
    ///
    /// The table gets a new tree, so this is for loads that are large relative to the existing table. A load counts as
    /// a read of all keys, and as a write of the range from the lowest loaded key to the highest.
    ///
    /// # Errors
    /// [`StoreError::KeyTooLong`]; [`StoreError::Conflict`] if another transaction has changed what this one has read; or
    /// the volume cannot be read or written.
    pub fn load<'k, 'v>(
        &mut self,
        entries: impl IntoIterator<
            Item = (
                impl Argument<Type: AsTableType<'k, K, impl Sized>>,
                impl Argument<Type: AsTableType<'v, V, impl Sized>>,
            ),
        >,
    ) -> Result<(), StoreError> {
        self.txn.guard(|| self.load_entries(entries.into_iter().map(encode_entry), false)).map(drop)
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
        self.txn.guard(|| self.load_entries(entries.into_iter().map(encode), false)).map(drop)
    }

    /// Like [`load`](Self::load), but refuses duplicate keys, for `quorate load`. If there are any, it returns one of
    /// them and loads nothing. The transaction must not have changed the table before.
    #[doc(hidden)]
    pub fn load_distinct<'k, 'v>(
        &mut self,
        entries: impl IntoIterator<
            Item = (
                impl Argument<Type: AsTableType<'k, K, impl Sized>>,
                impl Argument<Type: AsTableType<'v, V, impl Sized>>,
            ),
        >,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        self.txn.guard(|| self.load_entries(entries.into_iter().map(encode_entry), true))
    }

    fn load_entries(
        &mut self,
        entries: impl Iterator<Item = Result<EncodedEntry, StoreError>>,
        must_be_distinct: bool,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let number = match &self.entry {
            Some(entry) => entry.number,
            None => self.txn.new_table_number()?,
        };
        self.note_all_read();
        let mut staged = self.begin_staging()?;
        // The bulk load can merge with the table's old tree only if that tree has all of the table's entries. If the
        // transaction has changed the table, or entries are still outside the tree, feed all current entries through
        // the load instead.
        let is_unchanged = self.changes_mut().is_empty() && self.merge_buffered()?;
        let mut load = Load::new(self.volume().clone(), &mut staged, number);
        if !is_unchanged {
            let ReadTable { pages, changes, .. } = &self.read;
            let mut entries = self.cursor(ALL_KEYS)?;
            while let Some((key, value)) = entries.next(RangeEnd::Front, pages, changes.as_deref())? {
                match value {
                    Stored::Inline(bytes) => load.push(&key, &bytes)?,
                    overflow => load.push_contents(&key, ReadFile::of_value(pages, overflow))?,
                }
            }
        }
        let mut key_bounds: Option<(Vec<u8>, Vec<u8>)> = None;
        for entry in entries {
            let (key, value) = entry?;
            load.push(&key, &value)?;
            match &mut key_bounds {
                Some((_, last)) if key > *last => *last = key,
                Some((first, _)) if key < *first => *first = key,
                Some(_) => (),
                None => key_bounds = Some((key.clone(), key)),
            }
            if must_be_distinct && load.repeated.is_some() {
                return Ok(load.repeated);
            }
        }
        let old = match self.stored {
            Some(table) if is_unchanged => Some((table.tree, &self.read.pages)),
            _ => None,
        };
        let Loaded { tree, entries, unused, repeated } = load.finish(old, || self.txn.staged_pages())?;
        if must_be_distinct && repeated.is_some() {
            return Ok(repeated);
        }
        let pages = self.txn.newest_unchanged()?;
        *self.txn.loaded.lock() = Some(pages.clone());
        self.txn.keep(staged);

        // Normally the commit frees the table's old tree together with its long values. In two cases the old tree must
        // be listed for freeing here instead: if the new tree still uses its long values, or if the old tree is not in
        // the catalog.
        let was_in_catalog = self.entry.as_ref().is_some_and(|entry| self.txn.was_in_catalog(entry.root));
        let replaced = match self.stored {
            Some(table) if is_unchanged => Some(Part::TreeAlone(table.tree.root)),
            Some(table) if !was_in_catalog => Some(Part::Tree(table.tree.root)),
            _ => None,
        };
        self.txn.unused.lock().extend(unused.into_iter().chain(replaced));
        self.txn.take_memory(-(self.changes_mut().bytes() as isize))?;
        self.entry = Some(TableEntry { number, root: tree.root, types: self.types.clone() });
        let stored = StoredTable { number, tree, is_buffered: false };
        // Even a bulk load of no entries gives the table a new tree. Count it as writing all keys, so that it conflicts
        // with other loads.
        let keys = key_bounds.map_or(ALL_KEYS, |(first, last)| (first, Some(key_after(&last))));
        let changes = self.changes_mut().after_load(entries, keys);
        self.read = ReadTable::new(pages, Some(stored), Some(changes));
        Ok(None)
    }

    /// Merges the table's buffered entries, and switches this handle to the resulting state. Returns whether the
    /// table's tree then holds all of the table's entries.
    fn merge_buffered(&mut self) -> Result<bool, StoreError> {
        let Some(table) = self.stored else { return Ok(true) };
        if table.is_merged(&self.pages)? {
            return Ok(true);
        }
        let has_runs = !table.runs(&self.pages)?.is_empty();
        let depth = if has_runs { MergeDepth::IntoTrees } else { MergeDepth::OutOfJournals };
        match self.txn.store.inner.merger.merge_all(depth) {
            // Ignore damage that the merge found, because it may be in a sorted run of another table. The bulk load
            // reads this table's remaining runs itself.
            Err(e) if has_runs && e.is_damage() => (),
            merged => merged?,
        }
        self.read.pages = self.txn.newest_unchanged()?;
        table.is_merged(&self.pages)
    }

    /// Removes all entries. The time this takes does not depend on their number.
    ///
    /// # Errors
    /// [`StoreError::TooLarge`].
    pub fn clear(&mut self) -> Result<(), StoreError> {
        self.remove_keys(&ALL_KEYS)
    }
}

/// The bytes of a key and of its value.
type EncodedEntry = (Vec<u8>, Vec<u8>);

fn encode_entry<'k, 'v, K: Key, V: Value>(
    (key, value): (
        impl Argument<Type: AsTableType<'k, K, impl Sized>>,
        impl Argument<Type: AsTableType<'v, V, impl Sized>>,
    ),
) -> Result<EncodedEntry, StoreError> {
    Ok((table_key_bytes(&key)?, table_value_bytes(&value)?))
}

impl<'r, K: Key, V: Value> IntoIterator for &'r WriteTable<'_, K, V> {
    type Item = Result<HeldEntry<K, V>, StoreError>;
    type IntoIter = Range<'r, K, V>;

    fn into_iter(self) -> Range<'r, K, V> {
        self.iter()
    }
}
