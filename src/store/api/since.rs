//! The changes of a table between two states.

use crate::base::lsn::PageId;
use crate::error::ReadError;
use crate::store::api::read::{Held, ReadTxn};
use crate::store::buffer::layers::BufferLayers;
use crate::store::buffer::runs;
use crate::store::buffer::snapshot::{TxnSnapshot, fetch};
use crate::store::buffer::stored_table::StoredTable;
use crate::store::catalog::TableEntry;
use crate::store::catalog::runs::SortedRun;
use crate::store::collections::ranges;
use crate::store::error::StoreError;
use crate::store::tree::diff::{self, Diff, KeySpan};
use crate::store::tree::node::Node;
use crate::store::tree::pages::ReadPages;
use crate::store::tree::range::TreeCursor;
use crate::store::tree::rescue::OwnedEntry;
use crate::store::tree::{Stored, Tree};
use crate::store::types::{Key, Table, Value};
use bytes::Bytes;
use std::borrow::Cow;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

/// An entry that differs between two states.
pub struct Change<K: Value, V: Value> {
    /// The entry's key.
    pub key: Held<K>,
    /// The old value, or `None` if the entry was added.
    pub old: Option<Held<V>>,
    /// The new value, or `None` if the entry was removed.
    pub new: Option<Held<V>>,
}

impl<K: Value, V: Value> Clone for Change<K, V> {
    fn clone(&self) -> Change<K, V> {
        Change { key: self.key.clone(), old: self.old.clone(), new: self.new.clone() }
    }
}

impl<K: Value, V: Value> std::fmt::Debug for Change<K, V>
where
    Held<K>: std::fmt::Debug,
    Held<V>: std::fmt::Debug,
{
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Change").field("key", &self.key).field("old", &self.old).field("new", &self.new).finish()
    }
}

impl<K, V> std::fmt::Debug for Changes<K, V> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Changes").finish_non_exhaustive()
    }
}

/// The entries of a table that differ between two states, in key order: see [`ReadTxn::changes`]. Iteration ends after an
/// error.
pub struct Changes<K, V> {
    entries: ChangedEntries,
    failed: bool,
    types: PhantomData<fn() -> (K, V)>,
}

/// A [`Change`] as bytes.
pub(crate) struct EncodedChange {
    pub key: Vec<u8>,
    pub old: Option<Bytes>,
    pub new: Option<Bytes>,
}

impl EncodedChange {
    pub fn decode<K: Key, V: Value>(self) -> Result<Change<K, V>, StoreError> {
        let held = |bytes: Option<Bytes>| bytes.map(Held::of_bytes).transpose();
        Ok(Change { key: Held::of_key(self.key)?, old: held(self.old)?, new: held(self.new)? })
    }
}

/// [`find_table`], instantiated for one key type and value type.
pub(crate) type TableFinder = fn(&ReadTxn, &str, &[String; 2]) -> Result<Option<StoredTable>, StoreError>;

/// Looks up a table and checks its types. `None` if there is no such table.
pub(crate) fn find_table<K: Key, V: Value>(
    txn: &ReadTxn,
    name: &str,
    [key, value]: &[String; 2],
) -> Result<Option<StoredTable>, StoreError> {
    match txn.table(Table::<K, V>::with_types(name, [key, value])) {
        Ok(table) => Ok(table.reader.stored),
        Err(StoreError::NoSuchTable(_)) => Ok(None),
        Err(e) => Err(e),
    }
}

/// A pair of states, in which any number of tables and ranges can be compared.
pub(crate) struct Comparison {
    old: TxnSnapshot,
    new: TxnSnapshot,
    /// The pages that differ between the two states, computed on first use.
    pages: Option<Arc<BTreeSet<PageId>>>,
    /// A cache of each compared table's [buffered keys](buffered_keys), sorted. The map's key is the table's number in
    /// each of the two states. A table's keys are cached when the table is compared for the second time. Further
    /// comparisons then need not scan the whole write buffer.
    buffered: BTreeMap<[Option<u32>; 2], Option<Vec<Vec<u8>>>>,
}

/// A table in the older and in the newer state.
type TablePair = (Option<StoredTable>, Option<StoredTable>);
/// The numbers of the tables whose entries may differ, and the table names whose catalog entries differ.
type ChangedTables = (BTreeSet<u32>, Vec<String>);

impl Comparison {
    pub fn new(old: &ReadTxn, new: &ReadTxn) -> Comparison {
        Comparison { old: old.snapshot().clone(), new: new.snapshot().clone(), pages: None, buffered: BTreeMap::new() }
    }

    pub fn is_of(&self, old: &ReadTxn, new: &ReadTxn) -> bool {
        self.old.view.lsn() == old.lsn() && self.new.view.lsn() == new.lsn()
    }

    /// The entries that differ between the older and the newer state of a table.
    pub fn entries(&mut self, tables: TablePair, keys: &KeySpan) -> Result<ChangedEntries, StoreError> {
        let mut entries = self.of_trees(tables, keys)?;
        let sorted = |keys: &KeySpan| {
            let mut found: Vec<&[u8]> = buffered_keys(&entries.old, &entries.new, keys).collect();
            found.sort_unstable();
            found.dedup();
            found.into_iter().map(<[u8]>::to_vec).collect::<Vec<_>>()
        };
        let mut buffered = match self.buffered.entry([tables.0, tables.1].map(|table| table.map(|table| table.number)))
        {
            Entry::Vacant(first) => {
                first.insert(None);
                sorted(keys)
            }
            Entry::Occupied(known) => {
                let all = known.into_mut().get_or_insert_with(|| sorted(&KeySpan::default()));
                let from_on = all[all.partition_point(|key| *key < keys.from)..].iter();
                from_on.take_while(|key| keys.to.as_ref().is_none_or(|to| *key < to)).cloned().collect()
            }
        };
        buffered.reverse();
        entries.buffered = buffered;
        Ok(entries)
    }

    /// Calls `each` with the keys whose values may differ between the two states, until `each` returns `Break`. Keys
    /// are unordered and may repeat. No long value is read.
    pub fn visit_keys(
        &mut self,
        tables: TablePair,
        keys: &KeySpan,
        mut each: impl FnMut(&[u8]) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, StoreError> {
        let mut entries = self.of_trees(tables, keys)?;
        let mut flow = buffered_keys(&entries.old, &entries.new, keys).try_for_each(&mut each);
        while flow.is_continue()
            && let Some(change) = entries.next_of_trees()?
        {
            flow = each(&change.key);
        }
        Ok(flow)
    }

    /// A table's catalog entries in the older and in the newer state.
    pub fn table_entries(&self, name: &str) -> Result<[Option<TableEntry>; 2], StoreError> {
        Ok([self.old.table(name)?.map(Cow::into_owned), self.new.table(name)?.map(Cow::into_owned)])
    }

    /// Finds the tables that may have changed. `None` if that would take more than `reads_max` page reads, or if the states
    /// do not share a catalog.
    pub fn changed_tables(&mut self, reads_max: usize) -> Result<Option<ChangedTables>, StoreError> {
        let Some(catalog) = self.new.catalog()? else { return Ok(None) };
        let pages = self.pages()?;
        if pages.len() > reads_max || self.old.catalog()? != Some(catalog) {
            return Ok(None);
        }
        let old = self.old.layers()?.unwrap_or_default();
        let new = self.new.layers()?.unwrap_or_default();
        let mut numbers = BTreeSet::new();
        numbers.extend(old.tables_beyond(&new).chain(new.tables_beyond(&old)));
        // A table also counts as changed if its list of sorted runs differs. The changed pages may not show this,
        // because a run may have lost keys and then been freed.
        let old_runs = match self.old.catalog_of_runs()? {
            Some(catalog) => catalog.all_runs(&self.old)?,
            None => Vec::new(),
        };
        for runs in old_runs.chunk_by(|a, b| a.table == b.table) {
            if *self.new.runs(runs[0].table)? != *runs {
                numbers.insert(runs[0].table);
            }
        }
        for page in pages.iter() {
            match self.new.read(*page) {
                // Skip a page that was freed. Its parent in the tree has changed too, so the affected table is found
                // through the parent.
                Err(StoreError::Read(ReadError::NoSuchPage(_))) => (),
                bytes => numbers.extend(Node::open(&bytes?).ok().map(|node| node.place().table)),
            }
        }
        Ok(Some((numbers, catalog.changed_names(&self.old, &self.new, pages)?)))
    }

    /// The entries of a table that differ between the two states in its tree or its sorted runs. The write buffer is
    /// not compared.
    fn of_trees(&mut self, (old, new): TablePair, keys: &KeySpan) -> Result<ChangedEntries, StoreError> {
        let old = TableState::new(&self.old, old)?;
        let new = TableState::new(&self.new, new)?;
        let mut pairs = BTreeMap::<_, [Option<Tree>; 2]>::new();
        for (side, state) in [&old, &new].into_iter().enumerate() {
            pairs.entry(None).or_default()[side] = state.table.map(|table| table.tree);
            for run in &state.runs {
                for (number, tree) in run.key_trees().enumerate() {
                    pairs.entry(Some((run.id, number))).or_default()[side] = Some(tree);
                }
            }
        }
        let trees = pairs.into_values().map(|[old, new]| Ok((self.of_tree(old, new, keys)?, None)));
        let trees = trees.collect::<Result<_, StoreError>>()?;
        Ok(ChangedEntries { buffered: Vec::new(), old, new, trees, of_trees: None })
    }

    fn of_tree(&mut self, old: Option<Tree>, new: Option<Tree>, keys: &KeySpan) -> Result<TreeComparison, StoreError> {
        Ok(match (old, new) {
            (Some(before), Some(after)) if before == after => {
                let pages = self.pages()?;
                TreeComparison::Diff(Diff::within(after, &self.new, pages, keys)?)
            }
            (before, after) => TreeComparison::Walk(Box::new([
                StateEntries::new(before, &self.old, keys)?,
                StateEntries::new(after, &self.new, keys)?,
            ])),
        })
    }

    fn pages(&mut self) -> Result<Arc<BTreeSet<PageId>>, StoreError> {
        match &self.pages {
            Some(pages) => Ok(pages.clone()),
            None => Ok(self.pages.insert(Arc::new(self.old.view.diff(&self.new.view)?.into_iter().collect())).clone()),
        }
    }
}

/// A table in one state.
struct TableState {
    pages: TxnSnapshot,
    table: Option<StoredTable>,
    /// The state's buffered entries. Holding them here keeps them in memory until the two states have been compared.
    layers: Arc<BufferLayers>,
    runs: Vec<SortedRun>,
}

impl TableState {
    fn new(pages: &TxnSnapshot, table: Option<StoredTable>) -> Result<TableState, StoreError> {
        let runs = match table {
            Some(table) => table.runs(pages)?.into_owned(),
            None => Vec::new(),
        };
        Ok(TableState { pages: pages.clone(), table, runs, layers: pages.layers()?.unwrap_or_default() })
    }

    /// Looks up a key's value. `in_tree` is the key's value in the tree, if that is already known.
    fn value(&self, key: &[u8], in_tree: Option<Option<Stored>>) -> Result<Option<Stored>, StoreError> {
        let Some(table) = self.table else { return Ok(None) };
        if let Some(value) = table.buffered(&self.pages, key)? {
            return Ok(value);
        }
        match runs::get(&self.pages, &self.runs, key)?.or(in_tree) {
            Some(value) => Ok(value),
            None => table.tree.get(&self.pages, key),
        }
    }
}

/// The buffered keys that may differ between two states even if the trees agree. They are unordered and may repeat.
fn buffered_keys<'s>(old: &'s TableState, new: &'s TableState, keys: &KeySpan) -> impl Iterator<Item = &'s [u8]> {
    let sides = [(old.table, &old.layers), (new.table, &new.layers)];
    let pairs = [(sides[0], sides[1].1), (sides[1], sides[0].1)];
    let hides = |((table, own), other): &((Option<StoredTable>, &Arc<BufferLayers>), &Arc<BufferLayers>)| {
        table.is_some_and(|table| own.hides_more_than(other, table.number))
    };
    let all = old.table != new.table || pairs.iter().any(hides);
    let found = pairs.into_iter().flat_map(move |((table, own), other)| {
        let number = table.map(|table| table.number);
        own.entries_beyond(other, all).filter(move |entry| Some(entry.table) == number)
    });
    let range = (keys.from.clone(), keys.to.clone());
    found.map(|entry| entry.key).filter(move |key| ranges::contains(&range, key))
}

/// [`Changes`] as bytes.
pub(crate) struct ChangedEntries {
    old: TableState,
    new: TableState,
    /// The comparisons between the older and the newer state. The first compares the table's own tree, and the others
    /// compare the trees of its sorted runs. Each comparison is paired with the next differing key that it has found.
    trees: Vec<(TreeComparison, Option<diff::ChangedKey>)>,
    /// The next key whose value differs between the older and the newer state's trees, once it has been found.
    of_trees: Option<TreeChange>,
    /// The [`buffered_keys`] that have not been compared between the two states yet, in descending order.
    buffered: Vec<Vec<u8>>,
}

/// A key whose entry in the table's tree or in a sorted run differs between two states.
struct TreeChange {
    key: Vec<u8>,
    /// The key's older and newer value in the table's tree, if they are known.
    in_tree: [Option<Option<Stored>>; 2],
}

enum TreeComparison {
    /// Both states have the same tree, so only its changed pages are compared.
    Diff(Diff),
    /// The table has a different tree in each of the two states, so both trees are scanned.
    Walk(Box<[StateEntries; 2]>),
}

/// A scan of one state's tree, with its next entry peeked.
struct StateEntries {
    entries: Option<TreeCursor>,
    first: Option<OwnedEntry>,
}

impl StateEntries {
    fn new(tree: Option<Tree>, pages: &impl ReadPages, keys: &KeySpan) -> Result<StateEntries, StoreError> {
        let to = keys.to.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let entries = tree.map(|tree| TreeCursor::new(tree, Bound::Included(&keys.from), to));
        let mut walk = StateEntries { entries, first: None };
        walk.take(pages)?;
        Ok(walk)
    }

    /// Returns the peeked entry, and peeks the next one.
    fn take(&mut self, pages: &impl ReadPages) -> Result<Option<OwnedEntry>, StoreError> {
        let next = match &mut self.entries {
            Some(entries) => entries.next(pages)?.map(|(key, value)| (key.to_vec(), value)),
            None => None,
        };
        Ok(std::mem::replace(&mut self.first, next))
    }
}

impl ReadTxn {
    /// The entries of a table that were added, changed or removed between an older state and this one.
    ///
    /// Only the leaves of keys that were written or merged are read, and the branches above them, unless the table was
    /// recreated in between. To wait for changes, use [`Store::watch`](crate::Store::watch).
    ///
    /// ```
    /// # use quorate::{Store, Table};
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let store = Store::temporary()?;
    /// const USERS: Table<u64, &str> = Table::new("users");
    /// store.insert(USERS, 7, "Ada")?.wait()?;
    /// let before = store.read()?;
    /// store.insert(USERS, 7, "Ada Lovelace")?.wait()?;
    /// for change in store.read()?.changes(USERS, &before)? {
    ///     let change = change?;
    ///     assert_eq!(change.old.unwrap().value(), "Ada");
    ///     assert_eq!(change.new.unwrap().value(), "Ada Lovelace");
    /// }
    /// # store.close()?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`StoreError::OtherTypes`], or a state cannot be read. A table that is missing has no entries.
    pub fn changes<K: Key, V: Value>(
        &self,
        table: Table<'_, K, V>,
        older: &ReadTxn,
    ) -> Result<Changes<K, V>, StoreError> {
        let find = |txn| find_table::<K, V>(txn, table.name(), &table.types());
        let tables = (find(older)?, find(self)?);
        let entries = Comparison::new(older, self).entries(tables, &KeySpan::default())?;
        Ok(Changes { entries, failed: false, types: PhantomData })
    }
}

impl TreeComparison {
    fn next(&mut self, before: &TxnSnapshot, after: &TxnSnapshot) -> Result<Option<diff::ChangedKey>, StoreError> {
        let [old, new] = match self {
            TreeComparison::Diff(diff) => return diff.next(before, after),
            TreeComparison::Walk(both) => &mut **both,
        };
        let a = old.first.as_ref().map(|e| &e.0);
        let b = new.first.as_ref().map(|e| &e.0);
        let has_old = b.is_none() || a.is_some() && a <= b;
        let has_new = a.is_none() || b.is_some() && b <= a;
        let old = if has_old { old.take(before)? } else { None };
        let new = if has_new { new.take(after)? } else { None };
        let key = old.as_ref().or(new.as_ref()).map(|entry| entry.0.clone());
        Ok(key.map(|key| diff::ChangedKey { key, old: old.map(|entry| entry.1), new: new.map(|entry| entry.1) }))
    }
}

impl ChangedEntries {
    fn next_of_trees(&mut self) -> Result<Option<TreeChange>, StoreError> {
        for (comparison, next) in self.trees.iter_mut().filter(|(_, next)| next.is_none()) {
            *next = comparison.next(&self.old.pages, &self.new.pages)?;
        }
        let keys = self.trees.iter().enumerate().filter_map(|(at, (_, next))| Some((&next.as_ref()?.key, at)));
        let Some((_, at)) = keys.min() else { return Ok(None) };
        let Some(diff::ChangedKey { key, old, new }) = self.trees[at].1.take() else { return Ok(None) };
        for (_, next) in &mut self.trees {
            next.take_if(|change| change.key == key);
        }
        Ok(Some(TreeChange { key, in_tree: [old, new].map(|value| (at == 0).then_some(value)) }))
    }

    pub fn next(&mut self) -> Result<Option<EncodedChange>, StoreError> {
        loop {
            if self.of_trees.is_none() {
                self.of_trees = self.next_of_trees()?;
            }
            let of_trees = self.of_trees.take_if(|change| self.buffered.last().is_none_or(|key| change.key <= *key));
            let buffered = self.buffered.pop_if(|key| of_trees.as_ref().is_none_or(|change| change.key == *key));
            let (key, old, new) = match (of_trees, buffered) {
                (Some(TreeChange { key, in_tree: [old, new] }), _) => (key, old, new),
                (None, Some(key)) => (key, None, None),
                (None, None) => return Ok(None),
            };
            let bytes = |state: &TableState, in_tree| {
                state.value(&key, in_tree)?.map(|value| fetch(&state.pages, value)).transpose()
            };
            let old = bytes(&self.old, old)?;
            let new = bytes(&self.new, new)?;
            // Skip a key whose value is unchanged: it may only have been merged, or rewritten with the same bytes.
            if old != new {
                return Ok(Some(EncodedChange { key, old, new }));
            }
        }
    }
}

impl<K: Key, V: Value> Iterator for Changes<K, V> {
    type Item = Result<Change<K, V>, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.failed {
            return None;
        }
        let found = self.entries.next().and_then(|change| change.map(EncodedChange::decode).transpose());
        self.failed = found.is_err();
        found.transpose()
    }
}
