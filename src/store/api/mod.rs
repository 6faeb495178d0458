//! The public types: the store, its transactions, tables, files and watches.

pub(crate) mod counter;
#[cfg(test)]
mod edge_case_tests;
pub(crate) mod file;
pub(crate) mod file_handle;
mod file_numbers;
mod file_position;
mod forks;
#[cfg(test)]
mod large_tests;
pub(crate) mod member;
pub(crate) mod no_wait;
pub(crate) mod open_store;
mod opening;
pub(crate) mod range;
pub(crate) mod read;
mod reader;
#[cfg(feature = "redb")]
mod redb;
pub(crate) mod run_future;
pub(crate) mod since;
pub(crate) mod stats;
#[cfg(test)]
mod tests;
pub(crate) mod ticket;
pub(crate) mod value_stream;
mod verify;
pub(crate) mod watch;
pub(crate) mod write;
pub(crate) mod write_file;

use crate::base::clock;
use crate::config::options::Options;
use crate::config::placement::AsPlacement;
use crate::store::api::open_store::{Handles, OpenStore};
use crate::store::api::range::Range;
use crate::store::api::read::{Held, ReadTxn};
use crate::store::api::ticket::Commit;
use crate::store::api::write::WriteTxn;
use crate::store::background::merger::MergeDepth;
use crate::store::buffer::registry::BufferRegistry;
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::catalog::{Catalog, TableTypes, check_name};
use crate::store::commit::retries::Retries;
use crate::store::error::StoreError;
use crate::store::locks::turns::{TableScope, TurnKind};
use crate::store::tree::edit::Edit;
use crate::store::tree::node;
use crate::store::types::{AsValue, Key, KeyPrefix, KeyRange, Table, Value, key_bytes, value_bytes};
use crate::volume::Volume;
use crate::volume::history::Point;
use bytes::Bytes;
use std::sync::Arc;

/// A transactional store of tables and files, kept in six copies. Tables are ordered maps from keys to values.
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
    /// Declared first, so that the store's threads are stopped before the volume is dropped.
    pub(super) _handles: Arc<Handles>,
    pub(crate) inner: Arc<OpenStore>,
}

/// How a run of a transaction's closure has ended.
enum Attempt {
    Succeeded,
    HasConflict,
    Failed,
}

impl Store {
    /// Creates a volume in empty directories, and opens it. A single directory is created if only its parent exists.
    ///
    /// # Errors
    /// The errors of [`Volume::create`].
    pub fn create<How>(at: impl AsPlacement<How>, options: &Options) -> Result<Store, StoreError> {
        opening::create(at.into_placement(), options)
    }

    /// Opens a store.
    ///
    /// # Errors
    /// The errors of [`Volume::open`], or [`StoreError::NoStore`] if the volume holds another program's pages.
    pub fn open<How>(at: impl AsPlacement<How>, options: &Options) -> Result<Store, StoreError> {
        opening::open(at.into_placement(), options)
    }

    /// Reads a store without locking or changing it, even while another process writes. The transaction shows every commit
    /// that was acknowledged before this call. To follow later ones, call this again, or [`join`](Store::join) the store.
    ///
    /// # Errors
    /// The errors of [`Volume::open_read_only`], or [`StoreError::NoStore`].
    pub fn open_read_only<How>(at: impl AsPlacement<How>, options: &Options) -> Result<ReadTxn, StoreError> {
        opening::open_read_only(at.into_placement(), options)
    }

    /// Opens the store in a volume that is already open. The caller must not change the volume's pages. A second call
    /// for the same volume returns the same store. Files that `quorate import` stored before tables existed are moved
    /// into the file tables, without copying their contents.
    ///
    /// # Errors
    /// [`StoreError::NoStore`] if the volume holds another program's pages.
    pub fn over(volume: Volume) -> Result<Store, StoreError> {
        let store = Store::unopened(volume);
        let inner = &store.inner;
        let catalog = inner.catalog()?;
        // A store with a damaged catalog still opens.
        if inner.volume.may_pack() && matches!(catalog.compresses(&TxnSnapshot::new(inner.volume.newest())), Ok(true)) {
            inner.volume.pack_by_default();
        }
        // Create the registry of write buffers now, because the volume's health report gets the store's debt from it.
        BufferRegistry::of(&inner.volume.newest());
        // An earlier process may have left journals, which are merged once this process commits. Tell the cleaner to
        // expect that their space will be freed.
        if let Ok([oldest, ..]) = catalog.journals(&TxnSnapshot::new(inner.volume.newest())).as_deref() {
            inner.volume.expect_frees_from(Some(oldest.made_at));
        }
        Ok(store)
    }

    /// Like [`over`](Self::over), but only if the volume already has tables or files. Otherwise the volume is left unchanged.
    ///
    /// # Errors
    /// The volume cannot be read.
    pub fn existing(volume: Volume) -> Result<Option<Store>, StoreError> {
        match Catalog::find(&Edit::new(&volume, volume.begin())) {
            Ok(Some(_)) => Store::over(volume).map(Some),
            Ok(None) | Err(StoreError::NoStore) => Ok(None),
            Err(e) => Err(e),
        }
    }

    /// Creates a store handle without looking for the catalog.
    pub(super) fn unopened(volume: Volume) -> Store {
        let inner = OpenStore::of(&volume);
        Store { _handles: Handles::of(&inner), inner }
    }

    /// The volume, for its snapshots, past states, health and repair.
    pub fn volume(&self) -> &Volume {
        &self.inner.volume
    }

    /// The maximum key length in bytes: 32 less than a quarter of a page.
    pub fn key_max(&self) -> usize {
        node::key_max(self.volume().page_size())
    }

    /// Reads the newest durable state.
    ///
    /// A thread reads what it has written: if it has made a commit and not waited for it, this call waits until that commit
    /// is durable. Other threads do not wait. [`no_wait`](Store::no_wait) also reads commits that are not durable yet.
    ///
    /// # Errors
    /// The catalog cannot be read, or the errors of [`Commit::wait`] for the thread's own commit.
    pub fn read(&self) -> Result<ReadTxn, StoreError> {
        self.inner.await_own_commits()?;
        Ok(ReadTxn { snapshot: self.inner.volume.shared_state(TxnSnapshot::of_tables)? })
    }

    /// The value of a key in the newest durable state. A table that was never written is empty.
    ///
    /// For several keys of one state, call [`read`](Store::read).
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

    /// The entries within a range of keys in the newest durable state, or all entries for `..`. A table that was never
    /// written is empty.
    ///
    /// # Errors
    /// [`StoreError::OtherTypes`], or the catalog cannot be read.
    pub fn range<K: Key, V: Value, How>(
        &self,
        table: Table<'_, K, V>,
        keys: impl KeyRange<K, How>,
    ) -> Result<Range<'static, K, V>, StoreError> {
        Ok(self.read()?.table_or_empty(table)?.range(keys))
    }

    /// The entries whose keys begin with `prefix`, in the newest durable state.
    ///
    /// # Errors
    /// The errors of [`range`](Store::range).
    pub fn prefix<K: Key, V: Value, How>(
        &self,
        table: Table<'_, K, V>,
        prefix: impl KeyPrefix<K, How>,
    ) -> Result<Range<'static, K, V>, StoreError> {
        Ok(self.read()?.table_or_empty(table)?.prefix(prefix))
    }

    /// Whether a key has an entry in the newest durable state.
    ///
    /// # Errors
    /// The errors of [`get`](Store::get).
    pub fn contains<'k, K: Key, V: Value, How>(
        &self,
        table: Table<'_, K, V>,
        key: impl AsValue<'k, K, How>,
    ) -> Result<bool, StoreError> {
        self.read()?.table_or_empty(table)?.contains(key)
    }

    /// A ticket that resolves when all commits so far are acknowledged. Commits are written even without this call.
    #[doc(alias = "flush", alias = "persist")]
    pub fn sync(&self) -> Commit {
        self.inner.ticket(self.volume().sync())
    }

    /// Reads a past state, identified by a time, a snapshot or an LSN.
    ///
    /// # Errors
    /// The errors of [`Volume::view_at`].
    pub fn read_at(&self, point: impl Into<Point>) -> Result<ReadTxn, StoreError> {
        ReadTxn::of(self.inner.volume.view_at(point)?)
    }

    /// Begins a transaction. Any number can run at the same time. [`WriteTxn::commit`] reports a conflict; with
    /// [`update`](Store::update) the store runs the transaction again.
    ///
    /// # Errors
    /// The catalog cannot be read.
    pub fn write(&self) -> Result<WriteTxn, StoreError> {
        WriteTxn::begin(self, None)
    }

    /// Begins a transaction that never conflicts, because no other commit is made until it ends. It waits for exclusive
    /// transactions that began earlier. Readers are not blocked.
    ///
    /// Keep the transaction short, and make no other commit from within it, because that commit would wait for the
    /// transaction. A call that has waited for [`Options::stall_max`] fails with [`StoreError::Busy`].
    ///
    /// ```
    /// # use quorate::{Store, Table};
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let store = Store::temporary()?;
    /// const ORDERS: Table<u64, &str> = Table::new("orders");
    /// let txn = store.write_exclusive()?;
    /// let mut orders = txn.table(ORDERS)?;
    /// let next = orders.last()?.map_or(1, |(last, _)| last.value() + 1);
    /// orders.insert(next, "tea")?;
    /// txn.commit()?.wait()?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`StoreError::Busy`], or the catalog cannot be read.
    #[doc(alias = "begin_write")]
    pub fn write_exclusive(&self) -> Result<WriteTxn, StoreError> {
        WriteTxn::begin(self, Some(self.inner.locks.take_turn(TableScope::All, TurnKind::Exclusive)?))
    }

    /// Runs a transaction, and retries it if another one changed what it read, that is, if the commit or `transaction`
    /// returns [`StoreError::Conflict`]. Returns the result of `transaction`, and the ticket of its commit. Nothing is
    /// written if `transaction` returns another error.
    ///
    /// After conflicts, the transaction reserves the tables that it uses, and other commits to them wait. So even a
    /// long transaction eventually succeeds. [The manual](crate::manual::tables) has the bounds.
    ///
    /// For `?` on errors of your own, call [`try_update`](Store::try_update).
    ///
    /// # Errors
    /// The errors of `transaction` and of [`WriteTxn::commit`].
    pub fn update<R>(
        &self,
        transaction: impl FnMut(&WriteTxn) -> Result<R, StoreError>,
    ) -> Result<(R, Commit), StoreError> {
        self.retry_on_conflict(transaction, |e| matches!(e, StoreError::Conflict))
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
    /// The errors of `transaction`, unchanged, and those of [`WriteTxn::commit`].
    pub fn try_update<R, E: From<StoreError>>(
        &self,
        transaction: impl FnMut(&WriteTxn) -> Result<R, E>,
    ) -> Result<(R, Commit), E> {
        self.retry_on_conflict(transaction, |_| false)
    }

    fn retry_on_conflict<R, E: From<StoreError>>(
        &self,
        mut transaction: impl FnMut(&WriteTxn) -> Result<R, E>,
        is_conflict: impl Fn(&E) -> bool,
    ) -> Result<(R, Commit), E> {
        let mut result = None;
        let commit = self.retry_untyped(&mut |txn| match result.insert(transaction(txn)) {
            Ok(_) => Attempt::Succeeded,
            Err(e) if is_conflict(e) => Attempt::HasConflict,
            Err(_) => Attempt::Failed,
        })?;
        let Some(result) = result else { unreachable!("the closure has run") };
        result.map(|result| (result, commit.unwrap_or_else(|| unreachable!("a result was committed"))))
    }

    /// Runs `attempt` until its transaction commits. Returns None if it fails.
    fn retry_untyped(&self, attempt: &mut dyn FnMut(&WriteTxn) -> Attempt) -> Result<Option<Commit>, StoreError> {
        let mut retries = Retries::default();
        loop {
            let reserve = |(tables, time)| self.inner.locks.take_turn(tables, TurnKind::Reserved(time));
            let turn = retries.reservation.clone().map(reserve).transpose()?;
            let begun = clock::now();
            let txn = WriteTxn::begin(self, turn)?;
            let outcome = attempt(&txn);
            let took = clock::since(begun);
            let used = match outcome {
                Attempt::Failed => return Ok(None),
                Attempt::HasConflict => txn.into_write_set().0.used_tables(),
                Attempt::Succeeded => {
                    let mut used = None;
                    let commit = txn.commit_noting(&mut used);
                    let Some(used) = used else { return commit.map(Some) };
                    used
                }
            };
            if !retries.after_conflict(took, used) {
                return Err(StoreError::Conflict);
            }
        }
    }

    /// Writes or removes one entry outside of a transaction.
    fn change<K: Key, V: Value>(
        &self,
        table: Table<'_, K, V>,
        key: Vec<u8>,
        value: Option<Bytes>,
    ) -> Result<Commit, StoreError> {
        check_name(table.name())?;
        let is_ready = |types: &TableTypes| types.check_names(&table).map(|()| types.is_ready_for::<V>());
        if let Some(commit) = self.inner.committer.commit_entry((table.name(), &is_ready), &key, value.as_deref())? {
            return Ok(self.inner.own_commit(commit));
        }
        let ((), commit) = self.update(|txn| txn.table(table)?.untyped()?.change_entry(&key, value.clone()))?;
        Ok(commit)
    }

    /// Writes one entry, creating the table if needed.
    ///
    /// # Errors
    /// [`StoreError::OtherTypes`], [`StoreError::KeyTooLong`], [`StoreError::Encode`], or the volume cannot be written.
    pub fn insert<'k, 'v, K: Key, V: Value, KeyHow, ValueHow>(
        &self,
        table: Table<'_, K, V>,
        key: impl AsValue<'k, K, KeyHow>,
        value: impl AsValue<'v, V, ValueHow>,
    ) -> Result<Commit, StoreError> {
        let key = key_bytes(&key)?;
        self.change(table, key, Some(value_bytes(&value)?.into()))
    }

    /// Removes one entry, if it exists.
    ///
    /// # Errors
    /// [`StoreError::OtherTypes`], or the volume cannot be written.
    pub fn remove<'k, K: Key, V: Value, How>(
        &self,
        table: Table<'_, K, V>,
        key: impl AsValue<'k, K, How>,
    ) -> Result<Commit, StoreError> {
        self.change(table, key_bytes(&key)?, None)
    }

    /// Writes many entries atomically, in any order: see [`WriteTable::load`](crate::WriteTable::load).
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
    /// The errors of [`WriteTable::load`](crate::WriteTable::load) and [`WriteTxn::commit`].
    pub fn load<'k, 'v, K: Key, V: Value, KeyHow, ValueHow>(
        &self,
        table: Table<'_, K, V>,
        entries: impl IntoIterator<Item = (impl AsValue<'k, K, KeyHow>, impl AsValue<'v, V, ValueHow>)>,
    ) -> Result<Commit, StoreError> {
        let txn = self.write()?;
        txn.table(table)?.load(entries)?;
        txn.commit()
    }

    /// Merges the write buffer, frees the pages of everything that was removed or replaced, and returns when they are free.
    /// Otherwise this work happens in the background. [`Volume::compact`] also completes it, and [`close`](Store::close)
    /// usually does. Dropping the store leaves the rest to the next process that commits.
    ///
    /// # Errors
    /// The volume cannot be read or written.
    pub fn wait_freed(&self) -> Result<(), StoreError> {
        let merged = self.inner.merger.merge_all(MergeDepth::IntoTrees);
        self.inner.freeing.lost.search_again();
        while self.inner.freeing.free_some()? {}
        merged
    }

    /// Allows sorted runs in small tables, and spills small transactions, until the store is closed, for the torture test.
    #[doc(hidden)]
    pub fn make_runs_eagerly(&self) {
        self.inner.merger.is_eager.store(true, std::sync::atomic::Ordering::Relaxed);
    }

    /// Counts the entries of every table that is stored in format 2, for `quorate compact`.
    #[doc(hidden)]
    pub fn count_tables(&self) -> Result<(), StoreError> {
        self.inner.recounter.count_all(self.inner.catalog()?)
    }

    /// The bytes of the pages that were freed since the store was opened, for `quorate load`.
    #[doc(hidden)]
    pub fn bytes_freed(&self) -> u64 {
        self.inner.freeing.pages() * self.volume().page_size() as u64
    }

    /// Closes the volume: see [`Volume::close`]. It first does the work of [`wait_freed`](Store::wait_freed), for at
    /// most half of [`Options::stall_max`]. The next process that commits does the rest. That process gets all of the
    /// work if this one has committed nothing, or if a [failover candidate](Options::heir) is waiting.
    ///
    /// Buffered inserts that are scattered over a large table are left to the next writer, too. Until it has merged them, the
    /// first read and each `len` take longer. Call `wait_freed` first if only readers follow.
    ///
    /// # Errors
    /// The errors of [`Volume::close`].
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
