//! The changes of a table between two states.

use crate::store::error::StoreError;
use crate::store::pages::ReadPages;
use crate::store::read::{Held, ReadTable, ReadTxn};
use crate::store::rescue::OwnedEntry;
use crate::store::snapshot::{TxnSnapshot, fetch};
use crate::store::tree::diff::{self, Diff};
use crate::store::tree::range::Entries;
use crate::store::tree::{Stored, Tree};
use crate::store::types::{Key, Table, Value};
use bytes::Bytes;
use std::marker::PhantomData;
use std::ops::Bound;

/// An entry that is not the same in two states.
pub struct Change<K: Value, V: Value> {
    /// Its key.
    pub key: Held<K>,
    /// Its older value. None: it was added.
    pub old: Option<Held<V>>,
    /// Its newer value. None: it was removed.
    pub new: Option<Held<V>>,
}

/// The entries of a table that differ between two states, in order of their keys: see [`ReadTxn::changes`]. After an
/// error there are no more.
pub struct Changes<K, V> {
    old: TxnSnapshot,
    new: TxnSnapshot,
    how: How,
    failed: bool,
    types: PhantomData<fn() -> (K, V)>,
}

enum How {
    /// Both states have the tree.
    Diff(Diff),
    /// They have different trees, which are read whole.
    Walk(Box<[StateEntries; 2]>),
}

/// The entries of one state, and the first one that is left.
struct StateEntries {
    entries: Option<Entries>,
    first: Option<OwnedEntry>,
}

impl StateEntries {
    fn new(tree: Option<Tree>, pages: &impl ReadPages) -> Result<StateEntries, StoreError> {
        let entries = tree.map(|tree| Entries::new(tree, Bound::Unbounded, Bound::Unbounded));
        let mut walk = StateEntries { entries, first: None };
        walk.take(pages)?;
        Ok(walk)
    }

    /// The first entry. The next one becomes the first.
    fn take(&mut self, pages: &impl ReadPages) -> Result<Option<OwnedEntry>, StoreError> {
        let next = self.entries.as_mut().map_or(Ok(None), |entries| entries.next(pages))?;
        let next = next.map(|(key, value)| (key.to_vec(), value));
        Ok(std::mem::replace(&mut self.first, next))
    }
}

impl ReadTxn {
    /// The entries of a table that were added, changed or removed between an older state and this one.
    ///
    /// Only pages that differ are read, unless the table was loaded or made anew in between. With
    /// [`Store::read_at`](crate::Store::read_at) and the [`lsn`](ReadTxn::lsn) up to which a program has seen the
    /// changes, this is a feed of changes that goes on after a restart, as long as the history window
    /// ([`Options::window`](crate::Options::window)) or a snapshot keeps that state.
    ///
    /// ```
    /// # use quorate::{Options, Store, Table};
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR"))?;
    /// # let store = Store::create(dir.path(), &Options::default())?;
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
        let tree = |txn: &ReadTxn| match txn.table(table) {
            Ok(ReadTable { tree, .. }) => Ok(tree),
            Err(StoreError::NoSuchTable(_)) => Ok(None),
            Err(e) => Err(e),
        };
        let (old, new) = (older.snapshot().clone(), self.snapshot().clone());
        let how = match (tree(older)?, tree(self)?) {
            (Some(before), Some(after)) if before == after => {
                How::Diff(Diff::new(after, &new, old.view.diff(&new.view)?)?)
            }
            (before, after) => How::Walk(Box::new([StateEntries::new(before, &old)?, StateEntries::new(after, &new)?])),
        };
        Ok(Changes { old, new, how, failed: false, types: PhantomData })
    }
}

impl<K: Key, V: Value> Changes<K, V> {
    fn find(&mut self) -> Result<Option<Change<K, V>>, StoreError> {
        loop {
            let change = match &mut self.how {
                How::Diff(diff) => diff.next(&self.old, &self.new)?,
                How::Walk(both) => {
                    let [old, new] = &mut **both;
                    let (a, b) = (old.first.as_ref().map(|e| &e.0), new.first.as_ref().map(|e| &e.0));
                    let (has_old, has_new) =
                        (b.is_none() || a.is_some() && a <= b, a.is_none() || b.is_some() && b <= a);
                    let old = if has_old { old.take(&self.old)? } else { None };
                    let new = if has_new { new.take(&self.new)? } else { None };
                    let key = old.as_ref().or(new.as_ref()).map(|entry| entry.0.clone());
                    key.map(|key| diff::ChangedKey {
                        key,
                        old: old.map(|entry| entry.1),
                        new: new.map(|entry| entry.1),
                    })
                }
            };
            let Some(diff::ChangedKey { key, old, new }) = change else { return Ok(None) };
            let bytes = |pages: &TxnSnapshot, value: Option<Stored>| value.map(|value| fetch(pages, value)).transpose();
            let (old, new) = (bytes(&self.old, old)?, bytes(&self.new, new)?);
            // A value may have been written again as it was.
            if old != new {
                let held = |bytes: Option<Bytes>| bytes.map(Held::of_bytes).transpose();
                return Ok(Some(Change { key: Held::of_key(key)?, old: held(old)?, new: held(new)? }));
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
        let found = self.find();
        self.failed = found.is_err();
        found.transpose()
    }
}
