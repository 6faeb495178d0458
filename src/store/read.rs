//! Reading tables: in a state that does not change, or within a transaction.

use crate::lsn::Lsn;
use crate::store::catalogue::Catalogue;
use crate::store::changes::TableChanges;
use crate::store::error::StoreError;
use crate::store::merged::Merged;
use crate::store::node;
use crate::store::small_bytes::SmallBytes;
use crate::store::snapshot::{TxnSnapshot, fetch};
use crate::store::tree::range::{Entries, SharedEntry};
use crate::store::tree::{Stored, Tree};
use crate::store::types::{DecodeError, EncodeError, Key, KeyPrefix, Table, Value, decode, encode_key, prefix_end};
use crate::volume::view::View;
use bytes::Bytes;
use std::borrow::Borrow;
use std::marker::PhantomData;
use std::ops::{Bound, RangeBounds};

/// All tables in one state, which later commits do not change. Reading never waits for writing.
pub struct ReadTxn {
    snapshot: TxnSnapshot,
    /// None if nothing was ever stored.
    catalogue: Option<Catalogue>,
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

/// The names of the store's own tables begin with it.
const SYSTEM: char = '\0';

/// Refuses the names of the store's own tables.
pub(crate) fn check_name(name: &str) -> Result<(), StoreError> {
    if name.starts_with(SYSTEM) { Err(StoreError::TableName(name.into())) } else { Ok(()) }
}

impl TableInfo {
    /// All tables but the store's own.
    pub(crate) fn all(tables: impl IntoIterator<Item = (String, [String; 2])>) -> Vec<TableInfo> {
        let users = tables.into_iter().filter(|(name, _)| check_name(name).is_ok());
        users.map(|(name, [key_type, value_type])| TableInfo { name, key_type, value_type }).collect()
    }
}

impl ReadTxn {
    /// The tables of a view: of a past state, or of a volume that another process writes.
    ///
    /// # Errors
    /// [`StoreError::NoStore`] if the volume holds another program's pages.
    pub fn of(view: View) -> Result<ReadTxn, StoreError> {
        let snapshot = TxnSnapshot::new(view);
        let catalogue = Catalogue::find(&snapshot)?;
        Ok(ReadTxn { snapshot, catalogue })
    }

    /// The state's address in the log.
    pub fn lsn(&self) -> Lsn {
        self.snapshot.view.lsn()
    }

    /// Whether pages of removed tables, ranges, values or files wait to be freed, for `quorate compact`.
    #[doc(hidden)]
    pub fn has_unfreed_pages(&self) -> Result<bool, StoreError> {
        let Some(catalogue) = &self.catalogue else { return Ok(false) };
        Ok(!catalogue.detached(&self.snapshot, 1)?.is_empty())
    }

    pub(super) fn snapshot(&self) -> &TxnSnapshot {
        &self.snapshot
    }

    /// All tables, in order of their names.
    ///
    /// # Errors
    /// The catalogue cannot be read.
    pub fn tables(&self) -> Result<Vec<TableInfo>, StoreError> {
        let Some(catalogue) = &self.catalogue else { return Ok(Vec::new()) };
        let all = catalogue.tables(&self.snapshot)?.into_iter();
        Ok(TableInfo::all(all.map(|(name, entry)| (name, entry.types))))
    }

    /// Opens a table.
    ///
    /// # Errors
    /// [`StoreError::NoSuchTable`], or [`StoreError::OtherTypes`] if its keys or values have other types.
    pub fn table<K: Key, V: Value>(&self, table: Table<'_, K, V>) -> Result<ReadTable<K, V>, StoreError> {
        check_name(table.name())?;
        self.open(table)
    }

    /// The same, for the store's own tables, too.
    pub(crate) fn open<K: Key, V: Value>(&self, table: Table<'_, K, V>) -> Result<ReadTable<K, V>, StoreError> {
        let entry = self.catalogue.map(|catalogue| catalogue.table(&self.snapshot, table.name())).transpose()?;
        let Some(entry) = entry.flatten() else { return Err(StoreError::NoSuchTable(table.name().into())) };
        table.check_types(entry.types.clone())?;
        Ok(ReadTable::new(self.snapshot.clone(), Some(entry.tree()), TableChanges::default()))
    }
}

impl std::fmt::Debug for ReadTxn {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReadTxn").field("lsn", &self.lsn()).finish()
    }
}

/// A table, for reading.
pub struct ReadTable<K, V> {
    pub(crate) pages: TxnSnapshot,
    /// None for a table that the transaction has made.
    pub(crate) tree: Option<Tree>,
    /// Of the transaction. Empty for a reader.
    pub(crate) changes: TableChanges,
    types: PhantomData<fn() -> (K, V)>,
}

/// A key or a value that was read. If it lies in a cached page, it keeps that page in memory, and copies nothing.
pub struct Held<T: Value> {
    bytes: SmallBytes,
    is_key: bool,
    types: PhantomData<fn() -> T>,
}

impl<T: Value> Held<T> {
    /// Fails if the bytes are not of the type.
    #[inline]
    fn new(bytes: SmallBytes, is_key: bool) -> Result<Held<T>, StoreError> {
        let held = Held { bytes, is_key, types: PhantomData };
        held.decode()?;
        Ok(held)
    }

    fn decode(&self) -> Result<T::SelfType<'_>, DecodeError> {
        decode::<T>(&self.bytes, self.is_key)
    }

    /// A value.
    pub(crate) fn of_bytes(value: Bytes) -> Result<Held<T>, StoreError> {
        Held::new(SmallBytes::Long(value), false)
    }

    fn of_value(pages: &TxnSnapshot, value: Stored) -> Result<Held<T>, StoreError> {
        Held::of_bytes(fetch(pages, value)?)
    }

    pub(crate) fn bytes(&self) -> &[u8] {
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
    pub(crate) fn of_key(key: impl Into<SmallBytes>) -> Result<Held<K>, StoreError> {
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
    pub(crate) fn new(pages: TxnSnapshot, tree: Option<Tree>, changes: TableChanges) -> ReadTable<K, V> {
        ReadTable { pages, tree, changes, types: PhantomData }
    }

    pub(crate) fn get_stored(&self, key: &[u8]) -> Result<Option<Stored>, StoreError> {
        match (self.changes.get(key), self.tree) {
            (Some(value), _) => Ok(value),
            (None, Some(tree)) => tree.get(&self.pages, key),
            (None, None) => Ok(None),
        }
    }

    /// The value of a key.
    ///
    /// # Errors
    /// The table cannot be read, or its value is not of the type `V`.
    pub fn get<'k>(&self, key: impl Borrow<K::SelfType<'k>>) -> Result<Option<Held<V>>, StoreError> {
        self.get_encoded(&encode_key::<K>(key.borrow())?)
    }

    pub(crate) fn get_encoded(&self, key: &[u8]) -> Result<Option<Held<V>>, StoreError> {
        let value = self.get_stored(key)?;
        value.map(|value| Held::of_value(&self.pages, value)).transpose()
    }

    /// Whether there is an entry with this key.
    ///
    /// # Errors
    /// The table cannot be read.
    pub fn contains<'k>(&self, key: impl Borrow<K::SelfType<'k>>) -> Result<bool, StoreError> {
        Ok(self.get_stored(&encode_key::<K>(key.borrow())?)?.is_some())
    }

    pub(crate) fn within(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Range<'_, K, V> {
        let entries = Merged::new(&self.pages, self.tree, &self.changes, from, to);
        Range { entries, failed: false, refused: None, types: PhantomData }
    }

    /// A range that yields only the error of its bounds.
    #[cold]
    fn refused(&self, error: EncodeError) -> Range<'_, K, V> {
        Range { failed: true, refused: Some(error), ..self.iter() }
    }

    /// All entries, in order of their keys.
    pub fn iter(&self) -> Range<'_, K, V> {
        self.within(Bound::Unbounded, Bound::Unbounded)
    }

    /// The entries whose keys lie in a range, in order. The iterator has two ends: `rev` gives the last one first.
    pub fn range<'k, B: Borrow<K::SelfType<'k>>>(&self, keys: impl RangeBounds<B>) -> Range<'_, K, V> {
        match encode_range::<K, B>(&keys) {
            Ok((from, to)) => self.within(from.as_ref().map(Vec::as_slice), to.as_ref().map(Vec::as_slice)),
            Err(e) => self.refused(e),
        }
    }

    /// The entries whose keys begin with `prefix`: the first parts of a tuple, or the beginning of text or bytes.
    pub fn prefix(&self, prefix: impl KeyPrefix<K>) -> Range<'_, K, V> {
        let from = match prefix.try_encode() {
            Ok(from) => from,
            Err(e) => return self.refused(e),
        };
        let to = prefix_end(from.clone());
        self.within(Bound::Included(&from), to.as_deref().map_or(Bound::Unbounded, Bound::Excluded))
    }

    /// The entry with the lowest key.
    ///
    /// # Errors
    /// The table cannot be read.
    pub fn first(&self) -> Result<Option<HeldEntry<K, V>>, StoreError> {
        self.iter().next().transpose()
    }

    /// The entry with the highest key.
    ///
    /// # Errors
    /// The table cannot be read.
    pub fn last(&self) -> Result<Option<HeldEntry<K, V>>, StoreError> {
        self.iter().next_back().transpose()
    }

    /// The number of entries. It is counted leaf by leaf, so the time grows with the table.
    ///
    /// # Errors
    /// The table cannot be read.
    pub fn len(&self) -> Result<u64, StoreError> {
        let Some(tree) = self.tree.filter(|_| self.changes.is_empty()) else {
            let (mut entries, mut count) = (self.iter().entries, 0);
            while entries.next()?.is_some() {
                count += 1;
            }
            return Ok(count);
        };
        Entries::new(tree, Bound::Unbounded, Bound::Unbounded).count(&self.pages)
    }

    /// Whether the table has no entries.
    ///
    /// # Errors
    /// The table cannot be read.
    pub fn is_empty(&self) -> Result<bool, StoreError> {
        let mut entries = self.iter().entries;
        Ok(entries.next()?.is_none())
    }
}

/// The bounds of a range of keys, as bytes.
pub(crate) type EncodedBounds = (Bound<Vec<u8>>, Bound<Vec<u8>>);

pub(crate) fn encode_range<'k, K: Key, B: Borrow<K::SelfType<'k>>>(
    keys: &impl RangeBounds<B>,
) -> Result<EncodedBounds, EncodeError> {
    let encode = |bound: Bound<&B>| match bound {
        Bound::Included(key) => encode_key::<K>(key.borrow()).map(Bound::Included),
        Bound::Excluded(key) => encode_key::<K>(key.borrow()).map(Bound::Excluded),
        Bound::Unbounded => Ok(Bound::Unbounded),
    };
    Ok((encode(keys.start_bound())?, encode(keys.end_bound())?))
}

/// Entries of a table in order of their keys. After an error there are no more.
pub struct Range<'t, K, V> {
    entries: Merged<'t, TxnSnapshot>,
    /// There was an error. It would come again for ever.
    failed: bool,
    /// The error of a bound that could not be encoded, until it was yielded.
    refused: Option<EncodeError>,
    types: PhantomData<fn() -> (K, V)>,
}

impl<K: Key, V: Value> Range<'_, K, V> {
    fn held(&mut self, entry: Result<Option<SharedEntry>, StoreError>) -> Option<Result<HeldEntry<K, V>, StoreError>> {
        let pages = self.entries.pages;
        let held = entry.transpose()?.and_then(|(key, value)| Ok((Held::of_key(key)?, Held::of_value(pages, value)?)));
        self.failed = held.is_err();
        Some(held)
    }
}

impl<K: Key, V: Value> Range<'_, K, V> {
    /// Leaves out all entries below a key, without reading them.
    ///
    /// # Errors
    /// The table cannot be read.
    pub fn seek<'k>(&mut self, key: impl Borrow<K::SelfType<'k>>) -> Result<(), StoreError> {
        self.entries.seek(&encode_key::<K>(key.borrow())?)
    }

    /// Calls `each` with the entries in order, as long as it returns true. This is the fastest way to read many
    /// entries, because they are borrowed and not [`Held`].
    ///
    /// ```
    /// # use quorate::{Options, Store, Table};
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR"))?;
    /// # let store = Store::create(dir.path(), &Options::default())?;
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
    /// The table cannot be read, or an entry is not of its types.
    pub fn visit(mut self, mut each: impl FnMut(K::SelfType<'_>, V::SelfType<'_>) -> bool) -> Result<(), StoreError> {
        if self.failed {
            return self.refused.map_or(Ok(()), |e| Err(e.into()));
        }
        let pages = self.entries.pages;
        let mut each = |key: &[u8], value: &[u8]| Ok(each(decode::<K>(key, true)?, decode::<V>(value, false)?));
        if let Some(entries) = self.entries.unchanged() {
            return entries.visit(pages, |key, value| match value {
                node::CellValue::Near(value) => each(key, value),
                node::CellValue::Far { len, root } => each(key, &fetch(pages, Stored::Far { len, root })?),
            });
        }
        while let Some((key, value)) = self.entries.next()?
            && each(&key, &fetch(pages, value)?)?
        {}
        Ok(())
    }
}

impl<K: Key, V: Value> Iterator for Range<'_, K, V> {
    type Item = Result<HeldEntry<K, V>, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.failed {
            return self.refused.take().map(|e| Err(e.into()));
        }
        let entry = self.entries.next();
        self.held(entry)
    }
}

impl<K: Key, V: Value> DoubleEndedIterator for Range<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        if self.failed {
            return self.refused.take().map(|e| Err(e.into()));
        }
        let entry = self.entries.next_back();
        self.held(entry)
    }
}
