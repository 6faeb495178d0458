//! Reading tables: in a state that does not change, or within a transaction.

use crate::base::lsn::Lsn;
use crate::health::Debt;
use crate::store::api::range::{Range, RangeKeys};
use crate::store::api::reader::TableReader;
use crate::store::api::value_stream::StreamValue;
use crate::store::buffer::damaged_journal::readable_layer;
use crate::store::buffer::layers::BufferLayers;
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::buffer::stored_table::StoredTable;
use crate::store::catalog::{check_name, is_user_table};
use crate::store::collections::ranges::ALL_KEYS;
use crate::store::collections::small_bytes::SmallBytes;
use crate::store::error::StoreError;
use crate::store::types::{
    AsValue, Key, KeyPrefix, KeyRange, Table, Value, decode, decode_again, key_bytes, prefix_range,
};
use crate::volume::view::View;
use bytes::Bytes;
use std::marker::PhantomData;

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
#[derive(Clone)]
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
            Err(StoreError::NoSuchTable(_)) => Ok(self.table_of(None)),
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
        Ok(self.table_of(Some(StoredTable::of(name, &entry))))
    }

    fn table_of<K, V>(&self, stored: Option<StoredTable>) -> ReadTable<K, V> {
        ReadTable::new(TableReader { pages: self.snapshot.clone(), stored, changes: None })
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
    pub(in crate::store) reader: TableReader,
    types: PhantomData<fn() -> (K, V)>,
}

impl<K, V> ReadTable<K, V> {
    pub(in crate::store) fn new(reader: TableReader) -> ReadTable<K, V> {
        ReadTable { reader, types: PhantomData }
    }
}

/// The clone of a [`WriteTable`](crate::WriteTable) shows the entries as they were at this call.
impl<K, V> Clone for ReadTable<K, V> {
    fn clone(&self) -> ReadTable<K, V> {
        ReadTable::new(self.reader.clone())
    }
}

impl<K: Key, V: Value> std::fmt::Debug for ReadTable<K, V> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ReadTable<{}, {}>", K::type_name(), V::type_name())
    }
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
        decode::<T>(&bytes, is_key)?;
        Ok(Held { bytes, is_key, types: PhantomData })
    }

    /// Holds the bytes of a value, after checking that they decode as `T`.
    pub(in crate::store) fn of_bytes(value: Bytes) -> Result<Held<T>, StoreError> {
        Held::new(SmallBytes::Long(value), false)
    }

    pub(in crate::store) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The key or value itself.
    ///
    /// # Panics
    /// If [`Value::decode`] of your own type fails for bytes that it has accepted before.
    pub fn value(&self) -> T::SelfType<'_> {
        match decode_again::<T>(&self.bytes, self.is_key) {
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

impl<T: Value> Clone for Held<T> {
    fn clone(&self) -> Held<T> {
        Held { bytes: self.bytes.clone(), is_key: self.is_key, types: PhantomData }
    }
}

impl<T: Value> PartialEq for Held<T>
where
    for<'a> T::SelfType<'a>: PartialEq,
{
    fn eq(&self, other: &Held<T>) -> bool {
        self.value() == other.value()
    }
}

impl<T: Value> Eq for Held<T> where for<'a> T::SelfType<'a>: Eq {}

/// The bytes of text or of a byte string, without a copy. So `Bytes::from_owner` takes a `Held`.
impl<T: StreamValue> AsRef<[u8]> for Held<T> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// An entry: its key and its value.
pub type HeldEntry<K, V> = (Held<K>, Held<V>);

impl<K: Key, V: Value> ReadTable<K, V> {
    /// The value of a key.
    ///
    /// # Errors
    /// The table cannot be read, or its value is not of type `V`.
    pub fn get<'k, How>(&self, key: impl AsValue<'k, K, How>) -> Result<Option<Held<V>>, StoreError> {
        self.get_encoded(&key_bytes(&key)?)
    }

    pub(in crate::store) fn get_encoded(&self, key: &[u8]) -> Result<Option<Held<V>>, StoreError> {
        self.reader.get(key)?.map(Held::of_bytes).transpose()
    }

    /// Whether there is an entry with this key.
    ///
    /// # Errors
    /// The table cannot be read.
    pub fn contains<'k, How>(&self, key: impl AsValue<'k, K, How>) -> Result<bool, StoreError> {
        self.reader.contains(&key_bytes(&key)?)
    }

    /// All entries, in key order.
    ///
    /// The iterator borrows nothing, so a function can return it. It holds the table's state until it is dropped.
    pub fn iter(&self) -> Range<'static, K, V> {
        Range::within(self, Ok(ALL_KEYS)).into_owned()
    }

    /// All keys, in order. Long values are not read.
    pub fn keys(&self) -> RangeKeys<'static, K, V> {
        self.iter().keys()
    }

    /// The entries whose keys are in a range, in order. The iterator is double-ended: `rev` starts with the last entry.
    pub fn range<How>(&self, keys: impl KeyRange<K, How>) -> Range<'static, K, V> {
        Range::within(self, KeyRange::encode_range(&keys)).into_owned()
    }

    /// The entries whose keys begin with `prefix`: the first columns of a tuple, or the beginning of text or bytes.
    pub fn prefix<How>(&self, prefix: impl KeyPrefix<K, How>) -> Range<'static, K, V> {
        Range::within(self, prefix_range(&prefix)).into_owned()
    }

    /// The entry with the lowest key.
    ///
    /// # Errors
    /// The table cannot be read.
    pub fn first(&self) -> Result<Option<HeldEntry<K, V>>, StoreError> {
        Range::within(self, Ok(ALL_KEYS)).next().transpose()
    }

    /// The entry with the highest key.
    ///
    /// # Errors
    /// The table cannot be read.
    pub fn last(&self) -> Result<Option<HeldEntry<K, V>>, StoreError> {
        Range::within(self, Ok(ALL_KEYS)).next_back().transpose()
    }

    /// The number of entries. The store keeps a count, so it reads only the leaves of recently written keys. During
    /// many random inserts into a large table, up to half of the table's keys may count as recent.
    ///
    /// # Errors
    /// The table cannot be read.
    pub fn len(&self) -> Result<u64, StoreError> {
        self.reader.len()
    }

    /// Whether the table has no entries.
    ///
    /// # Errors
    /// The table cannot be read.
    pub fn is_empty(&self) -> Result<bool, StoreError> {
        self.reader.is_empty()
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
        Range::within(self, Ok(ALL_KEYS))
    }
}
