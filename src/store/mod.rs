//! Tables and files over the pages of a volume.

pub(crate) mod apply;
pub(crate) mod attributes;
pub(crate) mod blocks;
pub(crate) mod catalogue;
pub(crate) mod changes;
pub(crate) mod commit;
pub(crate) mod difference;
pub(crate) mod draft;
pub(crate) mod edit;
pub(crate) mod error;
pub(crate) mod file;
pub(crate) mod file_changes;
pub(crate) mod file_handle;
pub(crate) mod free;
pub(crate) mod load;
pub(crate) mod member;
pub(crate) mod merged;
#[cfg(test)]
mod more_tests;
pub(crate) mod node;
pub(crate) mod old_files;
mod opening;
pub(crate) mod pages;
pub(crate) mod range;
pub(crate) mod read;
pub(crate) mod recent;
#[cfg(feature = "redb")]
mod redb;
pub(crate) mod rescue;
pub(crate) mod run;
pub(crate) mod since;
pub(crate) mod small_bytes;
pub(crate) mod snapshot;
pub(crate) mod spill;
pub(crate) mod stats;
pub(crate) mod stream;
#[cfg(test)]
mod tests;
pub(crate) mod tree;
pub(crate) mod types;
pub(crate) mod verify;
pub(crate) mod watch;
pub(crate) mod write;

use crate::engine::writer::pool::Pool;
use crate::error::WriteError;
use crate::lsn::{Lsn, PageId};
use crate::options::Options;
use crate::placement::Placement;
use crate::store::catalogue::{Catalogue, TableEntry};
use crate::store::commit::Applied;
use crate::store::edit::{Edit, of_commit};
use crate::store::error::StoreError;
use crate::store::free::{Freeing, Handles};
use crate::store::range::Range;
use crate::store::read::{Held, ReadTxn, check_name};
use crate::store::recent::Recent;
use crate::store::tree::Stored;
use crate::store::types::{AsValue, Key, KeyRange, Table, Value, encode_key, encode_value};
use crate::store::watch::hub::WatchHub;
use crate::store::write::WriteTxn;
use crate::volume::Volume;
use crate::volume::commit::Commit;
use crate::volume::history::Point;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard};
use std::any::Any;
use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// An update that has met this many conflicts runs while other commits wait.
const CONFLICTS: usize = 3;
/// An update that has met this many conflicts fails. The last ones came from commits that could wait no longer.
const CONFLICTS_MAX: usize = 20;
/// A commit waits this long for an update that runs alone. That is a courtesy: conflicts are found all the same.
const TURN_MAX: Duration = Duration::from_secs(1);

/// Tables in a volume: ordered maps from keys to values, in six copies.
///
/// Clones of this handle share the open volume.
///
/// ```
/// use quorate::{Options, Store, Table};
///
/// const USERS: Table<u64, &str> = Table::new("users");
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR"))?;
/// # let at = dir.path();
/// let store = Store::create(at, &Options::default())?;
/// store.insert(USERS, 7, "Ada")?.wait()?;
/// let (count, commit) = store.update(|txn| {
///     let mut users = txn.table(USERS)?;
///     users.insert(8, "Bob")?;
///     Ok(users.iter().count())
/// })?;
/// commit.wait()?;
/// assert_eq!(count, 2);
/// assert_eq!(store.read()?.table(USERS)?.get(8)?.unwrap().value(), "Bob");
/// # store.close()?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Store {
    /// Dropped before the volume.
    _handles: Arc<Handles>,
    pub(crate) inner: Arc<Inner>,
}

/// A handle that does not keep the store open.
pub(crate) struct WeakStore(Weak<Handles>, Weak<Inner>);

impl WeakStore {
    pub fn of(store: &Store) -> WeakStore {
        WeakStore(Arc::downgrade(&store._handles), Arc::downgrade(&store.inner))
    }

    pub fn upgrade(&self) -> Option<Store> {
        Some(Store { _handles: self.0.upgrade()?, inner: self.1.upgrade()? })
    }
}

/// An open store.
pub(crate) struct Inner {
    pub volume: Volume,
    /// The newest state is changed under this lock.
    writing: Mutex<Writing>,
    turns: RwLock<()>,
    /// The first list pages of pages that are being written ahead of a commit. An id can be here twice, because a draft
    /// may outlive its commit, and a later one may get its first page.
    pub drafts: Mutex<Vec<PageId>>,
    /// Numbers that were given to files and directories.
    pub numbers: AtomicU64,
    pub freeing: Freeing,
    watches: Arc<WatchHub>,
    /// For [`Store::run`].
    pool: Arc<Pool>,
}

/// The state that commits share.
#[derive(Default)]
pub(crate) struct Writing {
    /// The last changes of tables. A transaction that has read a whole table conflicts with them.
    pub changed: Recent,
    /// The last removals of ranges. They do not change the leaves within them, so they are a conflict for each
    /// transaction that has read the table before.
    pub removed: Recent,
}

impl Writing {
    /// Whether ranges were removed from any of these tables since an address. That does not change the leaves within
    /// them.
    fn has_removed<'e>(&self, since: Lsn, mut tables: impl Iterator<Item = &'e TableEntry>) -> bool {
        tables.any(|table| self.removed.is_newer(table.number, since))
    }

    /// Whether entries of any of these tables were changed since an address.
    fn has_changed(&self, since: Lsn, tables: &[u32]) -> bool {
        tables.iter().any(|table| self.changed.is_newer(*table, since))
    }
}

impl Inner {
    fn new(volume: Volume) -> Inner {
        Inner {
            watches: WatchHub::new(volume.feed()),
            pool: run::pool(),
            volume,
            writing: Mutex::default(),
            turns: RwLock::new(()),
            drafts: Mutex::default(),
            numbers: AtomicU64::new(0),
            freeing: Freeing::default(),
        }
    }

    fn check_here(&self) -> Result<(), StoreError> {
        if self.volume.is_here() { Ok(()) } else { Err(WriteError::Forked.into()) }
    }

    /// Takes the lock under which changes are made.
    pub fn lock_writing(&self) -> Result<MutexGuard<'_, Writing>, StoreError> {
        self.check_here().map(|()| self.writing.lock())
    }

    /// The catalogue of the newest state. It is made if the volume is blank, or has files that are not in tables yet.
    pub fn catalogue(&self) -> Result<Catalogue, StoreError> {
        let find = || Catalogue::find(&Edit::new(&self.volume, self.volume.begin()));
        if let Some(catalogue) = find()? {
            return Ok(catalogue);
        }
        let _writing = self.lock_writing()?;
        if let Some(catalogue) = find()? {
            return Ok(catalogue);
        }
        let mut edit = Edit::new(&self.volume, self.volume.begin());
        if old_files::root(&edit)?.is_some() {
            return old_files::move_over(self, draft::BATCH);
        }
        let mut other = None;
        self.volume.newest().state().each_page(|page| {
            other = other.or((page != PageId::ROOT).then_some(page));
            Ok(())
        })?;
        if other.is_some() {
            // Another program has pages here, and does not use page 0.
            return Err(StoreError::NoStore);
        }
        let catalogue = Catalogue::make(&mut edit)?;
        catalogue.take_first_page(&mut edit)?;
        // A commit that is built on it comes later in the log.
        drop(edit.finish().commit().map_err(of_commit)?);
        Ok(catalogue)
    }

    /// Waits for an update that runs alone.
    pub fn turn(&self) -> Option<RwLockReadGuard<'_, ()>> {
        self.turns.try_read_recursive_for(TURN_MAX)
    }
}

impl Store {
    /// Creates a volume in empty directories, and opens it.
    ///
    /// # Errors
    /// Those of [`Volume::create`].
    pub fn create(at: impl Into<Placement>, options: &Options) -> Result<Store, StoreError> {
        Store::over(Volume::create(at, options)?)
    }

    /// Opens a store.
    ///
    /// # Errors
    /// Those of [`Volume::open`], or [`StoreError::NoStore`] if the volume holds another program's pages.
    pub fn open(at: impl Into<Placement>, options: &Options) -> Result<Store, StoreError> {
        Store::over(Volume::open(at, options)?)
    }

    /// The tables of a volume that is open. The caller must not change its pages; a second store over it is the same
    /// one. Files that `quorate import` stored before there were tables are moved into them, without a copy of their
    /// contents.
    ///
    /// # Errors
    /// [`StoreError::NoStore`] if the volume holds another program's pages.
    pub fn over(volume: Volume) -> Result<Store, StoreError> {
        let store = Store::unopened(volume);
        store.inner.catalogue()?;
        // An earlier process may have left something.
        store.inner.free_soon();
        Ok(store)
    }

    /// The same, if the volume has tables or files. Otherwise it is left as it is.
    ///
    /// # Errors
    /// The volume cannot be read.
    pub fn existing(volume: Volume) -> Result<Option<Store>, StoreError> {
        match Catalogue::find(&Edit::new(&volume, volume.begin())) {
            Ok(Some(_)) => Store::over(volume).map(Some),
            Ok(None) | Err(StoreError::NoStore) => Ok(None),
            Err(e) => Err(e),
        }
    }

    /// A store whose catalogue was not looked for yet.
    fn unopened(volume: Volume) -> Store {
        let inner = {
            // Two stores with locks of their own would damage the tables. The last one may still free pages.
            let mut structure = volume.structure().lock();
            let inner = structure.as_ref().and_then(Weak::upgrade).and_then(|inner| inner.downcast::<Inner>().ok());
            inner.unwrap_or_else(|| {
                let inner = Arc::new(Inner::new(volume.clone()));
                let any: Arc<dyn Any + Send + Sync> = inner.clone();
                *structure = Some(Arc::downgrade(&any));
                inner.free_before_compact_and_close();
                inner
            })
        };
        Store { _handles: Handles::of(&inner), inner }
    }

    /// The volume, for its snapshots, past states, health and repair.
    pub fn volume(&self) -> &Volume {
        &self.inner.volume
    }

    /// The length of the longest key in bytes: 32 less than a quarter of a page.
    pub fn key_max(&self) -> usize {
        node::key_max(self.volume().page_size())
    }

    /// Reads the newest durable state. See [`Commit::wait`](crate::Commit::wait).
    ///
    /// # Errors
    /// The catalogue cannot be read.
    pub fn read(&self) -> Result<ReadTxn, StoreError> {
        ReadTxn::of(self.inner.volume.view())
    }

    /// The value of a key in the newest durable state. A table that was never written has none.
    ///
    /// To read your own write, [wait](Commit::wait) for it first. For several keys of one state, call
    /// [`read`](Store::read).
    ///
    /// # Errors
    /// [`StoreError::OtherTypes`], or the table cannot be read.
    pub fn get<'k, K: Key, V: Value, How>(
        &self,
        table: Table<'_, K, V>,
        key: impl AsValue<'k, K, How>,
    ) -> Result<Option<Held<V>>, StoreError> {
        self.read()?.table_or_empty(table)?.get(key)
    }

    /// The entries within a range of keys in the newest durable state, or all for `..`. A table that was never written
    /// has none.
    ///
    /// # Errors
    /// [`StoreError::OtherTypes`], or the catalogue cannot be read.
    pub fn range<K: Key, V: Value, How>(
        &self,
        table: Table<'_, K, V>,
        keys: impl KeyRange<K, How>,
    ) -> Result<Range<'static, K, V>, StoreError> {
        let table = self.read()?.table_or_empty(table)?;
        Ok(Range::within(&table, KeyRange::encode_range(&keys)).into_owned())
    }

    /// Reads a past state: of a time, a snapshot, or an address in the log.
    ///
    /// # Errors
    /// Those of [`Volume::view_at`].
    pub fn read_at(&self, point: impl Into<Point>) -> Result<ReadTxn, StoreError> {
        ReadTxn::of(self.inner.volume.view_at(point)?)
    }

    /// Begins a transaction. Any number can run at the same time. [`WriteTxn::commit`] reports a conflict; with
    /// [`update`](Store::update) the store runs the transaction again.
    ///
    /// # Errors
    /// The catalogue cannot be read.
    pub fn write(&self) -> Result<WriteTxn, StoreError> {
        WriteTxn::begin(self)
    }

    /// Runs a transaction, and runs it again if another one has changed what it had read: the commit tells that, or
    /// `transaction` returns [`StoreError::Conflict`]. Returns the result of `transaction`, and the ticket of its commit.
    /// Nothing is written if `transaction` returns another error.
    ///
    /// For `?` on errors of your own, call [`try_update`](Store::try_update).
    ///
    /// # Errors
    /// Those of `transaction` and of [`WriteTxn::commit`].
    pub fn update<R>(
        &self,
        transaction: impl FnMut(&WriteTxn) -> Result<R, StoreError>,
    ) -> Result<(R, Commit), StoreError> {
        self.run_again_on_conflict(transaction, |e| matches!(e, StoreError::Conflict))
    }

    /// Like [`update`](Store::update), for a closure that fails with an error type of your own. `Box<dyn Error>` and
    /// `anyhow::Error` are such types, too.
    ///
    /// ```
    /// # use quorate::{Store, Table};
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let store = Store::temporary()?;
    /// const STOCK: Table<&str, u32> = Table::new("stock");
    /// let sold = store.try_update(|txn| -> Result<(), Box<dyn std::error::Error>> {
    ///     let mut stock = txn.table(STOCK)?;
    ///     let left = stock.get("tea")?.map_or(0, |left| left.value());
    ///     Ok(stock.insert("tea", left.checked_sub(1).ok_or("sold out")?)?)
    /// });
    /// assert_eq!(sold.unwrap_err().to_string(), "sold out");
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Those of `transaction` as they are, and those of [`WriteTxn::commit`].
    pub fn try_update<R, E: From<StoreError>>(
        &self,
        transaction: impl FnMut(&WriteTxn) -> Result<R, E>,
    ) -> Result<(R, Commit), E> {
        self.run_again_on_conflict(transaction, |_| false)
    }

    fn run_again_on_conflict<R, E: From<StoreError>>(
        &self,
        mut transaction: impl FnMut(&WriteTxn) -> Result<R, E>,
        is_conflict: impl Fn(&E) -> bool,
    ) -> Result<(R, Commit), E> {
        for conflicts in 0..=CONFLICTS_MAX {
            let alone = if conflicts < CONFLICTS { None } else { self.inner.turns.try_write_for(TURN_MAX) };
            let txn = self.write()?;
            let result = match transaction(&txn) {
                Ok(result) => result,
                Err(e) if is_conflict(&e) || txn.has_met_conflict() => continue,
                Err(e) => return Err(e),
            };
            match if alone.is_some() { txn.commit_in_turn() } else { txn.commit() } {
                Err(StoreError::Conflict) => (),
                commit => return Ok((result, commit?)),
            }
        }
        Err(StoreError::Conflict.into())
    }

    /// Changes one entry outside of a transaction.
    fn change<K: Key, V: Value>(
        &self,
        table: Table<'_, K, V>,
        key: &[u8],
        change: impl Fn(&Catalogue, &mut Edit, tree::Tree) -> Result<(), StoreError>,
    ) -> Result<Commit, StoreError> {
        check_name(table.name())?;
        let inner = &self.inner;
        let catalogue = inner.catalogue()?;
        // Under the lock all writers would wait for a leaf that is not cached. Pages may change during this read, so its
        // result means nothing: the commit meets a real error again.
        let newest = Edit::new(&inner.volume, inner.volume.begin());
        if let Ok(Some(entry)) = catalogue.table(&newest, table.name()) {
            drop(entry.tree().get(&newest, key));
        }
        let _turn = inner.turn();
        inner.commit(catalogue, &inner.volume.begin(), &BTreeMap::new(), |_, edit| {
            let entry = match catalogue.table(edit, table.name())? {
                Some(entry) => {
                    table.check_types(entry.types.clone())?;
                    entry
                }
                None => catalogue.make_table(edit, table.name(), table.types())?,
            };
            change(&catalogue, edit, entry.tree())?;
            let trees = BTreeMap::from([(entry.number, entry.tree())]);
            Ok(Applied { trees, changed: vec![entry.number], removed: Vec::new() })
        })
    }

    /// Writes one entry, and makes the table if there is none. The key and the value have the table's types, or are
    /// references to them. So declare text as `&str`, and pass a `String` by `as_str`.
    ///
    /// # Errors
    /// [`StoreError::OtherTypes`], [`StoreError::KeyTooLong`], [`StoreError::Encode`], or the volume cannot be written.
    pub fn insert<'k, 'v, K: Key, V: Value>(
        &self,
        table: Table<'_, K, V>,
        key: impl Borrow<K::SelfType<'k>>,
        value: impl Borrow<V::SelfType<'v>>,
    ) -> Result<Commit, StoreError> {
        let key = encode_key::<K>(key.borrow())?;
        let value = Bytes::from(encode_value::<V>(value.borrow())?);
        if value.len() > draft::PART {
            let (_, commit) = self.update(|txn| txn.table(table)?.put(key.clone(), value.clone()))?;
            return Ok(commit);
        }
        let value = Stored::Near(value);
        self.change(table, &key, |catalogue, edit, tree| apply::insert(catalogue, edit, tree, &key, &value))
    }

    /// Removes one entry, if it is there.
    ///
    /// # Errors
    /// [`StoreError::OtherTypes`], or the volume cannot be written.
    pub fn remove<'k, K: Key, V: Value>(
        &self,
        table: Table<'_, K, V>,
        key: impl Borrow<K::SelfType<'k>>,
    ) -> Result<Commit, StoreError> {
        let key = encode_key::<K>(key.borrow())?;
        self.change(table, &key, |catalogue, edit, tree| apply::remove(catalogue, edit, tree, &key))
    }

    /// Writes many entries, in any order, all or none: see [`WriteTable::load`](crate::WriteTable::load).
    ///
    /// ```
    /// # use quorate::{Store, Table};
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let store = Store::temporary()?;
    /// const SQUARES: Table<u64, u64> = Table::new("squares");
    /// store.load(SQUARES, (0..100_000).map(|n| (n, n * n)))?.wait()?;
    /// assert_eq!(store.read()?.table(SQUARES)?.len()?, 100_000);
    /// # store.close()?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Those of [`WriteTable::load`](crate::WriteTable::load), and [`StoreError::Conflict`] if the table was changed
    /// meanwhile.
    pub fn load<'k, 'v, K: Key, V: Value>(
        &self,
        table: Table<'_, K, V>,
        entries: impl IntoIterator<Item = (impl Borrow<K::SelfType<'k>>, impl Borrow<V::SelfType<'v>>)>,
    ) -> Result<Commit, StoreError> {
        let txn = self.write()?;
        txn.table(table)?.load(entries)?;
        txn.commit()
    }

    /// Frees the pages of all that was removed or replaced, and returns when they are free. Without this it goes on in
    /// the background. [`Volume::compact`] and [`close`](Store::close) finish it. Dropping the store leaves the rest to the
    /// next open.
    ///
    /// # Errors
    /// The volume cannot be read or written.
    pub fn wait_freed(&self) -> Result<(), StoreError> {
        while self.inner.free_some()? {}
        Ok(())
    }

    /// The bytes of the pages that were freed since the store was opened, for `quorate load`.
    #[doc(hidden)]
    pub fn bytes_freed(&self) -> u64 {
        self.inner.freeing.pages() * self.volume().page_size() as u64
    }

    /// Closes the volume: see [`Volume::close`]. First it frees the pages of all that was removed or replaced, for half
    /// of [`Options::stall_max`] at most. The next open frees what is left then, or could not be freed.
    ///
    /// # Errors
    /// Those of [`Volume::close`].
    pub fn close(self) -> Result<(), StoreError> {
        self.inner.watches.catch_up();
        Ok(self.inner.volume.clone().close()?)
    }
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store").field("volume", &self.inner.volume).finish()
    }
}
