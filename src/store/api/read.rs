//! Reading tables: in a state that does not change, or within a transaction.

use crate::base::lsn::Lsn;
use crate::health::Debt;
use crate::store::api::range::{Range, RangeKeys};
use crate::store::buffer::damaged_journal::readable_layer;
use crate::store::buffer::layers::BufferLayers;
use crate::store::buffer::snapshot::{TxnSnapshot, fetch};
use crate::store::buffer::stored_table::StoredTable;
use crate::store::catalog::{check_name, is_user_table};
use crate::store::collections::ranges::{ALL_KEYS, ByteRange, RangeEnd};
use crate::store::collections::small_bytes::SmallBytes;
use crate::store::error::StoreError;
use crate::store::transaction::changes::TableChanges;
use crate::store::transaction::count;
use crate::store::transaction::cursor::TxnCursor;
use crate::store::tree::Stored;
use crate::store::types::{
    Argument, AsValue, DecodeError, Key, KeyBounds, KeyPrefix, KeyRange, Table, Value, decode, key_bytes,
};
use crate::volume::view::View;
use bytes::Bytes;
use std::marker::PhantomData;
use std::sync::Arc;

/// A read transaction: a consistent view of all tables and files, unaffected by later commits. Reads never wait for writes.
///
/// ```
/// # use quorate::Table;
/// # let store = quorate::Store::temporary()?;
/// const USERS: Table<u64, &str> = Table::new("users");
/// store.insert(USERS, 7, "Ada")?.wait()?;
///
/// let txn = store.read()?;
/// store.insert(USERS, 7, "Grace")?.wait()?;
/// assert_eq!(txn.table(USERS)?.get(7)?.unwrap().value(), "Ada");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct ReadTxn {
    pub(super) snapshot: TxnSnapshot,
}

/// A table's name, and the names of the types of its keys and values.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TableInfo {
    /// The table's name.
    pub name: String,
    /// See [`Value::type_name`].
    pub key_type: String,
    /// See [`Value::type_name`].
    pub value_type: String,
}

impl TableInfo {
    /// Describes the given tables, leaving out the store's internal ones.
    pub(in crate::store) fn all(tables: impl IntoIterator<Item = (String, [String; 2])>) -> Vec<TableInfo> {
        let users = tables.into_iter().filter(|(name, _)| is_user_table(name));
        users.map(|(name, [key_type, value_type])| TableInfo { name, key_type, value_type }).collect()
    }
}

impl ReadTxn {
    /// Opens the tables of a view, such as a view of a past state, or of a volume that another process writes.
    ///
    /// # Errors
    /// [`StoreError::NoStore`] if the volume holds another program's pages.
    pub fn of(view: View) -> Result<ReadTxn, StoreError> {
        Ok(ReadTxn { snapshot: TxnSnapshot::of_tables(view)? })
    }

    /// The LSN of the state that this transaction reads.
    pub fn lsn(&self) -> Lsn {
        self.snapshot.view.lsn()
    }

    /// Estimates the work that commits up to this state have left for later. It reads a bounded sample of pages.
    ///
    /// # Errors
    /// The catalog cannot be read.
    pub fn debt(&self) -> Result<Debt, StoreError> {
        self.snapshot.debt()
    }

    /// Whether any pages are waiting to be freed, and the number of the oldest unmerged journal, for `quorate compact`.
    #[doc(hidden)]
    pub fn unfreed_pages(&self) -> Result<(bool, Option<u64>), StoreError> {
        let Some(catalog) = self.snapshot.catalog()? else { return Ok((false, None)) };
        let oldest = catalog.journals(&self.snapshot)?.first().map(|journal| journal.number);
        // A journal counts as unmerged as long as a sorted run that came from it is still waiting to be merged.
        let oldest = catalog.all_runs(&self.snapshot)?.iter().map(|run| run.id.journal).chain(oldest).min();
        Ok((!catalog.detached(&self.snapshot, 1)?.is_empty(), oldest))
    }

    pub(in crate::store) fn snapshot(&self) -> &TxnSnapshot {
        &self.snapshot
    }

    /// All tables, sorted by name.
    ///
    /// # Errors
    /// The catalog cannot be read.
    pub fn tables(&self) -> Result<Vec<TableInfo>, StoreError> {
        let Some(catalog) = self.snapshot.catalog()? else { return Ok(Vec::new()) };
        let all = catalog.tables(&self.snapshot)?.into_iter();
        Ok(TableInfo::all(all.map(|(name, entry)| (name, entry.types.names))))
    }

    /// The recorded shapes of a table's serde types, for `quorate dump`. Empty if it has none.
    #[doc(hidden)]
    #[cfg(feature = "cli")]
    pub fn shapes(&self, table: &str) -> Result<String, StoreError> {
        let Some(entry) = self.snapshot.table(table)? else { return Ok(String::new()) };
        Ok(entry.types.versions(&self.snapshot)?.text())
    }

    /// Opens this state for a rescue, skipping the lost pages of the write buffer's journal: see
    /// [`StoreError::JournalLost`]. `lost` is given the error of each lost page. If `lost` is not called, nothing is
    /// missing.
    ///
    /// Otherwise this is **not a state that any commit produced**. Any key of any table may be missing, have an older value,
    /// or be there although it was removed, and a transaction may be partly visible.
    ///
    /// # Errors
    /// The catalog cannot be read.
    pub fn tables_left(&self, mut lost: impl FnMut(StoreError)) -> Result<ReadTxn, StoreError> {
        let pages = self.snapshot();
        let Some(catalog) = pages.catalog()? else { return Ok(ReadTxn { snapshot: pages.clone() }) };
        match pages.layers() {
            Err(e) if e.is_damage() => (),
            Err(e) => return Err(e),
            Ok(_) => return Ok(ReadTxn { snapshot: pages.clone() }),
        }
        let layers = catalog.journals(pages)?.into_iter().map(|journal| readable_layer(pages, journal, &mut lost));
        let layers = BufferLayers(layers.collect::<Result<_, _>>()?);
        Ok(ReadTxn { snapshot: TxnSnapshot::with_layers(pages.view.clone(), layers) })
    }

    /// Opens a table that exists. [`table_or_empty`](Self::table_or_empty) also opens one that was never written.
    ///
    /// # Errors
    /// [`StoreError::NoSuchTable`], or [`StoreError::OtherTypes`] or [`StoreError::ChangedType`] if its keys or values
    /// have different types.
    pub fn table<K: Key, V: Value>(&self, table: Table<'_, K, V>) -> Result<ReadTable<K, V>, StoreError> {
        check_name(table.name())?;
        self.open(table)
    }

    /// Opens a table. One that was never written has no entries.
    ///
    /// # Errors
    /// [`StoreError::OtherTypes`] if its keys or values have different types.
    pub fn table_or_empty<K: Key, V: Value>(&self, table: Table<'_, K, V>) -> Result<ReadTable<K, V>, StoreError> {
        check_name(table.name())?;
        self.open_or_empty(table)
    }

    /// Like `table_or_empty`, but also opens the store's internal tables.
    pub(super) fn open_or_empty<K: Key, V: Value>(
        &self,
        table: Table<'_, K, V>,
    ) -> Result<ReadTable<K, V>, StoreError> {
        match self.open(table) {
            Err(StoreError::NoSuchTable(_)) => Ok(ReadTable::new(self.snapshot.clone(), None, None)),
            opened => opened,
        }
    }

    /// Like `table`, but also opens the store's internal tables.
    pub(in crate::store) fn open<K: Key, V: Value>(
        &self,
        table: Table<'_, K, V>,
    ) -> Result<ReadTable<K, V>, StoreError> {
        let name = table.name();
        let Some(entry) = self.snapshot.table(name)? else { return Err(StoreError::NoSuchTable(name.into())) };
        entry.types.check_read(&table, &self.snapshot)?;
        Ok(ReadTable::new(self.snapshot.clone(), Some(StoredTable::of(name, &entry)), None))
    }
}

impl std::fmt::Debug for ReadTxn {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReadTxn").field("lsn", &self.lsn()).finish()
    }
}

/// A table opened for reading.
///
/// ```
/// # use quorate::Table;
/// # let store = quorate::Store::temporary()?;
/// const USERS: Table<u64, &str> = Table::new("users");
/// store.insert(USERS, 7, "Ada")?.wait()?;
///
/// let txn = store.read()?;
/// let users = txn.table(USERS)?;
/// assert_eq!(users.len()?, 1);
/// for entry in users.range(1..10) {
///     let (id, name) = entry?;
///     println!("{}: {}", id.value(), name.value());
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct ReadTable<K, V> {
    pub(in crate::store) pages: TxnSnapshot,
    /// The table as it is stored in the volume. `None` if this transaction has created the table, or it was never
    /// written.
    pub(in crate::store) stored: Option<StoredTable>,
    /// A write transaction's changes to the table, or `None` for a reader. Shared with iterators, and copied on write.
    pub(in crate::store) changes: Option<Arc<TableChanges>>,
    types: PhantomData<fn() -> (K, V)>,
}

/// A key or a value that was read. If it is in a cached page, it keeps that page in memory, and copies nothing.
pub struct Held<T: Value> {
    bytes: SmallBytes,
    is_key: bool,
    types: PhantomData<fn() -> T>,
}

impl<T: Value> Held<T> {
    /// Fails if the bytes do not decode as `T`.
    #[inline]
    fn new(bytes: SmallBytes, is_key: bool) -> Result<Held<T>, StoreError> {
        let held = Held { bytes, is_key, types: PhantomData };
        held.decode()?;
        Ok(held)
    }

    fn decode(&self) -> Result<T::SelfType<'_>, DecodeError> {
        decode::<T>(&self.bytes, self.is_key)
    }

    /// Holds the bytes of a value, after checking that they decode as `T`.
    pub(in crate::store) fn of_bytes(value: Bytes) -> Result<Held<T>, StoreError> {
        Held::new(SmallBytes::Long(value), false)
    }

    pub(super) fn of_value(pages: &TxnSnapshot, value: Stored) -> Result<Held<T>, StoreError> {
        Held::of_bytes(fetch(pages, value)?)
    }

    pub(in crate::store) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The key or value itself.
    ///
    /// # Panics
    /// If [`Value::decode`] of your own type fails for bytes that it has accepted before.
    pub fn value(&self) -> T::SelfType<'_> {
        match self.decode() {
            Ok(value) => value,
            Err(e) => unreachable!("the same bytes were accepted before: {e}"),
        }
    }
}

impl<K: Key> Held<K> {
    pub(in crate::store) fn of_key(key: impl Into<SmallBytes>) -> Result<Held<K>, StoreError> {
        Held::new(key.into(), true)
    }
}

impl<T: Value> std::fmt::Debug for Held<T>
where
    for<'a> T::SelfType<'a>: std::fmt::Debug,
{
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.value().fmt(f)
    }
}

/// An entry: its key and its value.
pub type HeldEntry<K, V> = (Held<K>, Held<V>);

impl<K: Key, V: Value> ReadTable<K, V> {
    pub(in crate::store) fn new(
        pages: TxnSnapshot,
        stored: Option<StoredTable>,
        changes: Option<TableChanges>,
    ) -> ReadTable<K, V> {
        ReadTable { pages, stored, changes: changes.map(Arc::new), types: PhantomData }
    }

    /// Adds a key to the transaction's read set, unless the transaction's own changes determine its value.
    pub(super) fn note_read(&self, key: &[u8]) {
        if let Some(changes) = &self.changes
            && let Some(reads) = &changes.reads
            && changes.depends_on_stored(key)
        {
            reads.note_key(key);
        }
    }

    /// Adds the whole table to the transaction's read set.
    pub(super) fn note_all_read(&self) {
        if let Some(changes) = &self.changes
            && let Some(reads) = &changes.reads
        {
            reads.note_all();
        }
    }

    pub(super) fn get_unnoted(&self, key: &[u8]) -> Result<Option<Stored>, StoreError> {
        match (self.changes.as_ref().and_then(|changes| changes.get(key)), self.stored) {
            (Some(value), _) => Ok(value),
            (None, Some(table)) => table.get(&self.pages, key),
            (None, None) => Ok(None),
        }
    }

    pub(in crate::store) fn get_stored(&self, key: &[u8]) -> Result<Option<Stored>, StoreError> {
        self.note_read(key);
        self.get_unnoted(key)
    }

    pub(super) fn cursor(&self, keys: ByteRange) -> Result<TxnCursor, StoreError> {
        TxnCursor::new(self.stored, &self.pages, self.changes.as_deref(), keys)
    }

    /// The value of a key.
    ///
    /// # Errors
    /// The table cannot be read, or its value is not of type `V`.
    pub fn get<'k, How>(&self, key: impl AsValue<'k, K, How>) -> Result<Option<Held<V>>, StoreError> {
        self.get_encoded(&key_bytes(&key)?)
    }

    pub(in crate::store) fn get_encoded(&self, key: &[u8]) -> Result<Option<Held<V>>, StoreError> {
        let value = self.get_stored(key)?;
        value.map(|value| Held::of_value(&self.pages, value)).transpose()
    }

    /// Whether there is an entry with this key.
    ///
    /// # Errors
    /// The table cannot be read.
    pub fn contains<'k, How>(&self, key: impl AsValue<'k, K, How>) -> Result<bool, StoreError> {
        Ok(self.get_stored(&key_bytes(&key)?)?.is_some())
    }

    /// All entries, in key order.
    ///
    /// The iterator borrows nothing, so a function can return it. It holds the table's state until it is dropped.
    pub fn iter(&self) -> Range<'static, K, V> {
        Range::all(self).into_owned()
    }

    /// The entries within any [`KeyRange`], in order.
    pub fn iter_in<How>(&self, keys: impl KeyRange<K, How>) -> Range<'static, K, V> {
        Range::within(self, KeyRange::encode_range(&keys)).into_owned()
    }

    /// All keys, in order. Long values are not read.
    pub fn keys(&self) -> RangeKeys<'static, K, V> {
        self.iter().keys()
    }

    /// The entries whose keys are in a range, in order. The iterator is double-ended: `rev` starts with the last entry.
    ///
    /// This method takes any `RangeBounds`. For `..` and `&a..&b`, from which the compiler cannot infer `B`, call
    /// [`iter_in`](Self::iter_in).
    pub fn range<'k, B>(
        &self,
        keys: impl Argument<Type: KeyBounds<'k, K, B, impl Sized>>, // For `..` and references, call `iter_in`.
    ) -> Range<'static, K, V> {
        Range::within(self, KeyBounds::encode_range(Argument::itself(&keys))).into_owned()
    }

    /// The entries whose keys begin with `prefix`: the leading elements of a tuple, or the beginning of text or bytes.
    pub fn prefix(&self, prefix: impl KeyPrefix<K>) -> Range<'static, K, V> {
        Range::with_prefix(self, prefix).into_owned()
    }

    /// The entry with the lowest key.
    ///
    /// # Errors
    /// The table cannot be read.
    pub fn first(&self) -> Result<Option<HeldEntry<K, V>>, StoreError> {
        Range::all(self).next().transpose()
    }

    /// The entry with the highest key.
    ///
    /// # Errors
    /// The table cannot be read.
    pub fn last(&self) -> Result<Option<HeldEntry<K, V>>, StoreError> {
        Range::all(self).next_back().transpose()
    }

    /// The number of entries. The store keeps a count, so it reads only the leaves of recently written keys. During
    /// many random inserts into a large table, up to half of the table's keys may count as recent.
    ///
    /// # Errors
    /// The table cannot be read.
    pub fn len(&self) -> Result<u64, StoreError> {
        self.note_all_read();
        count::len(&self.pages, self.stored, self.changes.as_deref())
    }

    /// Whether the table has no entries.
    ///
    /// # Errors
    /// The table cannot be read.
    pub fn is_empty(&self) -> Result<bool, StoreError> {
        Ok(self.cursor(ALL_KEYS)?.next(RangeEnd::Front, &self.pages, self.changes.as_deref())?.is_none())
    }
}

impl<K: Key, V: Value> IntoIterator for ReadTable<K, V> {
    type Item = Result<HeldEntry<K, V>, StoreError>;
    type IntoIter = Range<'static, K, V>;

    fn into_iter(self) -> Range<'static, K, V> {
        self.iter()
    }
}

impl<'t, K: Key, V: Value> IntoIterator for &'t ReadTable<K, V> {
    type Item = Result<HeldEntry<K, V>, StoreError>;
    type IntoIter = Range<'t, K, V>;

    fn into_iter(self) -> Range<'t, K, V> {
        Range::all(self)
    }
}
