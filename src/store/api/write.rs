//! Transactions that change tables.
//!
//! A transaction reads a fixed state, the newest one when it began. It records the keys and ranges that it reads, and
//! keeps its changes in memory. It can commit if no other commit has written one of these keys since it began. So
//! transactions are serializable in commit order, and writing a key without reading it never conflicts.

mod extract;
mod table;

pub use extract::Extract;
pub use table::WriteTable;

use crate::base::locks::{Mutex, ReentrantMutex};
use crate::base::lsn::PageId;
use crate::store::api::Store;
use crate::store::api::read::{ReadTable, ReadTxn, TableInfo};
use crate::store::buffer::snapshot::{SeenPages, TxnSnapshot};
use crate::store::buffer::stored_table::StoredTable;
use crate::store::catalog::{Catalog, Part, TableEntry, TableTypes, check_name, is_user_table};
use crate::store::commit::conflicts::OpenTxn;
use crate::store::commit::direct::check_versions;
use crate::store::commit::write_set::{CurrentTable, OpenedTable, WriteSet, reads_of};
use crate::store::error::StoreError;
use crate::store::locks::turns::HeldTurn;
use crate::store::transaction::changes::TableChanges;
use crate::store::transaction::file_changes::FileChanges;
use crate::store::transaction::reads::TableReads;
use crate::store::transaction::staged::{RefusalGuard, StagedPages};
use crate::store::tree::edit::{Edit, of_commit, unless_rewound};
use crate::store::types::{Key, Table, Value};
use crate::volume::commit::Commit;
use crate::volume::mtr::Mtr;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicIsize, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

/// The maximum memory for a transaction's changes, in bytes.
const CHANGES_MAX: isize = 256 << 20;

/// A write transaction: changes to tables and files that become visible together or not at all.
///
/// Dropping it aborts the transaction. See [`Store::write`] and [`Store::update`].
///
/// The transaction cannot commit after a panic in code that one of its changes has called: a closure, an iterator, a
/// reader, or the encoding of a key or value.
///
/// ```
/// # use quorate::Table;
/// # let store = quorate::Store::temporary()?;
/// const USERS: Table<u64, &str> = Table::new("users");
/// const IDS: Table<&str, u64> = Table::new("ids");
///
/// let txn = store.write()?;
/// txn.table(USERS)?.insert(7, "Ada")?;
/// txn.table(IDS)?.insert("Ada", 7)?;
/// txn.commit()?.wait()?; // both entries are now durable
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct WriteTxn {
    store: Store,
    /// The state that the transaction reads. [`WriteTxn::renew_view`] may replace it.
    snapshot: Mutex<TxnSnapshot>,
    open: OpenTxn,
    /// The transaction's place in the queue of table reservations, if it is exclusive or has reserved tables. Other
    /// commits wait until this is dropped.
    turn: Option<HeldTurn>,
    seen: SeenPages,
    catalog: Catalog,
    mtr: Mtr,
    tables: Mutex<BTreeMap<String, OpenedTable>>,
    /// The catalog's list of tables, if the transaction has read it.
    listed: Mutex<Option<Vec<(String, TableEntry)>>>,
    /// The changes of each opened file, by its number. `None` while a `WriteFile` holds them.
    pub(super) files: Mutex<BTreeMap<u64, Option<FileChanges>>>,
    /// Lets only one of the threads that share the transaction use the internal tables of file names and contents at a
    /// time.
    pub(super) names_lock: ReentrantMutex<()>,
    /// The memory that the read set occupies.
    read_set_bytes: Arc<AtomicUsize>,
    /// Trees and long values that the commit makes unreachable, and that must then be freed.
    pub(super) unused: Mutex<Vec<Part>>,
    /// The transaction's staged pages. Each bulk load has its own set of them, so a failed load leaves nothing behind.
    staged: Mutex<Vec<StagedPages>>,
    /// A newer state that contains the trees that the transaction has bulk-loaded. What the transaction read before is
    /// unchanged in that state.
    loaded: Mutex<Option<TxnSnapshot>>,
    /// The memory that the changes occupy.
    bytes: AtomicIsize,
    /// See [`WriteTxn::frees_space`].
    frees_space: AtomicBool,
    /// See [`WriteTxn::guard`].
    is_poisoned: AtomicBool,
    /// See [`WriteTxn::has_met_conflict`].
    has_met_conflict: AtomicBool,
    /// Reclaims space on drop if staging found the volume full. Declared last, so that it is dropped after the views
    /// and the staged pages.
    refusal_guard: OnceLock<RefusalGuard>,
}

/// Sets a transaction's `is_poisoned` flag when dropped, which happens only in a panic.
struct Poison<'t>(&'t AtomicBool);

impl Drop for Poison<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl WriteTxn {
    pub(in crate::store) fn begin(store: &Store, turn: Option<HeldTurn>) -> Result<WriteTxn, StoreError> {
        let inner = &store.inner;
        let catalog = inner.catalog()?;
        // Register for conflicts and begin the MTR before taking the view, so a commit or rewind in between is noticed.
        let open = inner.committer.conflicts.begin();
        let mtr = inner.volume.begin();
        Ok(WriteTxn {
            store: store.clone(),
            snapshot: Mutex::new(TxnSnapshot::of_tables(inner.volume.newest())?),
            open,
            turn,
            seen: SeenPages::default(),
            catalog,
            mtr,
            tables: Mutex::default(),
            listed: Mutex::default(),
            files: Mutex::default(),
            names_lock: ReentrantMutex::default(),
            read_set_bytes: Arc::default(),
            unused: Mutex::default(),
            staged: Mutex::default(),
            loaded: Mutex::default(),
            bytes: AtomicIsize::new(0),
            frees_space: AtomicBool::new(false),
            is_poisoned: AtomicBool::new(false),
            has_met_conflict: AtomicBool::new(false),
            refusal_guard: OnceLock::new(),
        })
    }

    /// Runs `change`, which calls the user's code. If that code panics, the transaction can no longer commit.
    #[inline]
    pub(super) fn guard<R>(&self, change: impl FnOnce() -> R) -> R {
        let poison = Poison(&self.is_poisoned);
        let result = change();
        std::mem::forget(poison);
        result
    }

    fn snapshot(&self) -> TxnSnapshot {
        self.snapshot.lock().clone()
    }

    fn look_up(&self, name: &str) -> Result<OpenedTable, StoreError> {
        let before = self.snapshot.lock().table(name)?.map(Cow::into_owned);
        let reads = Arc::new(TableReads::new(&self.read_set_bytes));
        let now = match &before {
            Some(entry) => {
                CurrentTable::Changed(Some(entry.clone()), entry.types.clone(), TableChanges::noting(&reads))
            }
            None => CurrentTable::Missing,
        };
        Ok(OpenedTable { before, now, reads, is_fixed: false })
    }

    /// Calls `with` on the transaction's reads and changes for the table `name`. Fails if a handle has the table open.
    fn with_table<R>(
        &self,
        name: &str,
        with: impl FnOnce(&mut OpenedTable) -> Result<R, StoreError>,
    ) -> Result<R, StoreError> {
        let mut tables = self.tables.lock();
        if !tables.contains_key(name) {
            tables.insert(name.into(), self.look_up(name)?);
        }
        match tables.get_mut(name) {
            Some(OpenedTable { now: CurrentTable::Open, .. }) => Err(StoreError::TableIsOpen(name.into())),
            Some(table) => with(table),
            None => unreachable!("it was just put there"),
        }
    }

    /// Calls `with` on the table that has this name. The transaction then conflicts with any other that makes the name
    /// refer to a different table.
    fn with<R>(
        &self,
        name: &str,
        with: impl FnOnce(&mut CurrentTable) -> Result<R, StoreError>,
    ) -> Result<R, StoreError> {
        self.with_table(name, |table| {
            table.is_fixed = true;
            with(&mut table.now)
        })
    }

    /// Whether there is a table with this name.
    pub(super) fn has_table(&self, name: &str) -> Result<bool, StoreError> {
        self.with(name, |now| Ok(!matches!(now, CurrentTable::Missing)))
    }

    /// Opens a table, creating it if it does not exist. A table can have only one open handle at a time.
    ///
    /// # Errors
    /// [`StoreError::OtherTypes`], [`StoreError::ChangedType`], or [`StoreError::TableIsOpen`].
    pub fn table<K: Key, V: Value>(&self, table: Table<'_, K, V>) -> Result<WriteTable<'_, K, V>, StoreError> {
        check_name(table.name())?;
        self.open(table)
    }

    /// Like `table`, but also opens the store's internal tables.
    pub(in crate::store) fn open<K: Key, V: Value>(
        &self,
        table: Table<'_, K, V>,
    ) -> Result<WriteTable<'_, K, V>, StoreError> {
        let name = table.name();
        let mut new_shapes = None;
        let pages = self.snapshot();
        let (entry, types, changes) = self.with_table(name, |opened| {
            new_shapes = match &opened.now {
                CurrentTable::Changed(_, types, _) => types.check_write(&table, &pages)?,
                _ => TableTypes::of(&table).check_write(&table, &pages)?,
            };
            Ok(match std::mem::replace(&mut opened.now, CurrentTable::Open) {
                CurrentTable::Changed(entry, types, changes) => (entry, types, changes),
                _ if opened.is_fixed => (None, TableTypes::of(&table), TableChanges::default()),
                // Record which keys are read even though the table is new, because another transaction may create the
                // table first and write those keys.
                _ => (None, TableTypes::of(&table), TableChanges::noting(&opened.reads)),
            })
        })?;
        // A tree that this transaction has bulk-loaded does not exist in the state that the transaction began with, so
        // read it from a newer state.
        let loaded = changes.loaded.and_then(|_| self.loaded.lock().clone());
        let is_buffered = loaded.is_none() && is_user_table(name);
        let stored = entry.as_ref().map(|entry| StoredTable { is_buffered, ..StoredTable::of(name, entry) });
        let read = ReadTable::new(loaded.unwrap_or(pages), stored, Some(changes));
        Ok(WriteTable { txn: self, name: name.into(), entry, types, new_shapes, read })
    }

    /// Removes a table with all its entries, in a time that does not depend on its size. Returns whether the table
    /// existed.
    ///
    /// # Errors
    /// [`StoreError::TableIsOpen`].
    pub fn remove_table(&self, name: &str) -> Result<bool, StoreError> {
        check_name(name)?;
        let removed = self.with(name, |now| Ok(std::mem::replace(now, CurrentTable::Missing)))?;
        let CurrentTable::Changed(entry, _, changes) = removed else { return Ok(false) };
        // A tree that this transaction has loaded is not in the catalog, so list it for freeing.
        let loaded = if changes.loaded.is_some() { entry } else { None };
        self.unused.lock().extend(loaded.map(|entry| Part::Tree(entry.root)));
        self.take_memory(-(changes.bytes() as isize))?;
        Ok(true)
    }

    /// Renames a table.
    ///
    /// # Errors
    /// [`StoreError::NoSuchTable`], [`StoreError::TableExists`], or [`StoreError::TableIsOpen`].
    pub fn rename_table(&self, from: &str, to: &str) -> Result<(), StoreError> {
        check_name(from)?;
        check_name(to)?;
        self.with(to, |now| match now {
            CurrentTable::Missing => Ok(()),
            _ if from == to => Ok(()),
            _ => Err(StoreError::TableExists(to.into())),
        })?;
        let moved = self.with(from, |now| match now {
            CurrentTable::Missing => Err(StoreError::NoSuchTable(from.into())),
            now => Ok(std::mem::replace(now, CurrentTable::Missing)),
        })?;
        self.with(to, |now| {
            *now = moved;
            Ok(())
        })
    }

    /// All tables as the transaction sees them, sorted by name.
    ///
    /// # Errors
    /// The catalog cannot be read, or a table is open.
    pub fn tables(&self) -> Result<Vec<TableInfo>, StoreError> {
        let before = self.catalog.tables(&self.snapshot())?;
        // Remember the list of tables, so that the commit reports a conflict if another transaction creates a table.
        *self.listed.lock() = Some(before.clone());
        let mut all: BTreeMap<String, [String; 2]> =
            before.into_iter().map(|(name, entry)| (name, entry.types.names)).collect();
        for (name, table) in &*self.tables.lock() {
            match &table.now {
                CurrentTable::Missing => drop(all.remove(name)),
                CurrentTable::Open if is_user_table(name) => return Err(StoreError::TableIsOpen(name.clone())),
                // Another thread has an internal file table open.
                CurrentTable::Open => (),
                CurrentTable::Changed(_, types, _) => drop(all.insert(name.clone(), types.names.clone())),
            }
        }
        Ok(TableInfo::all(all))
    }

    /// Commits the transaction. The ticket resolves when the changes are durable; later transactions see them immediately.
    ///
    /// # Errors
    /// [`StoreError::Conflict`] if another transaction has changed what this one read: nothing was written, and it can be run
    /// again. [`StoreError::TooLarge`] if one commit cannot hold it. [`StoreError::Poisoned`] after a panic in a change.
    pub fn commit(self) -> Result<Commit, StoreError> {
        self.commit_keeping_set().0
    }

    /// Like `commit`, but also returns the write set, which tells which tables the transaction used.
    pub(super) fn commit_keeping_set(self) -> (Result<Commit, StoreError>, WriteSet) {
        let is_poisoned = self.is_poisoned.load(Ordering::Relaxed);
        let store = self.store.clone();
        let (mut set, turn) = self.into_write_set();
        let commit = if is_poisoned {
            Err(StoreError::Poisoned)
        } else if set.is_empty() {
            // A read-only transaction writes nothing. Its ticket resolves once the state that it read is durable.
            Ok(store.inner.volume.commit_nothing())
        } else {
            store.inner.committer.commit(&mut set, turn)
        };
        (commit, set)
    }

    /// Ends the transaction's views, which would keep a full volume from freeing space for the commit.
    pub(super) fn into_write_set(self) -> (WriteSet, Option<HeldTurn>) {
        if let Some(guard) = self.refusal_guard.into_inner() {
            guard.dismiss();
        }
        let set = WriteSet {
            open: self.open,
            began: self.snapshot.into_inner().view.lsn(),
            mtr: self.mtr,
            catalog: self.catalog,
            seen: std::mem::take(&mut *self.seen.lock()),
            tables: self.tables.into_inner(),
            listed: self.listed.into_inner(),
            files: self.files.into_inner(),
            unused: self.unused.into_inner(),
            staged: self.staged.into_inner(),
            frees_space: self.frees_space.into_inner(),
        };
        (set, self.turn)
    }

    /// Allocates a number for a new table, in a separate commit.
    fn new_table_number(&self) -> Result<u32, StoreError> {
        let inner = &self.store.inner;
        let _trees = inner.locks.lock_trees()?;
        let mut edit = Edit::new(&inner.volume, self.mtr.again());
        let number = self.catalog.new_number(&mut edit).map_err(|e| unless_rewound(e, &self.mtr))?;
        drop(edit.finish().commit().map_err(of_commit)?);
        Ok(number)
    }

    /// Returns the newest state, or fails if another transaction has changed what this transaction has read. After such
    /// a change, a bulk-loaded tree may be invalid: it refers to the old tree's long values, and their pages may have
    /// been reused.
    fn newest_unchanged(&self) -> Result<TxnSnapshot, StoreError> {
        let inner = &self.store.inner;
        let newest = TxnSnapshot::of_tables(inner.volume.newest())?;
        let tables = self.tables.lock();
        let state = inner.locks.lock_commits(&self.mtr)?;
        let has_conflict = inner.committer.conflicts.any_since(self.snapshot().view.lsn(), reads_of(&tables));
        drop(state);
        let checked =
            if has_conflict { Err(StoreError::Conflict) } else { check_versions(&self.mtr, &self.seen.lock()) };
        self.has_met_conflict.fetch_or(matches!(checked, Err(StoreError::Conflict)), Ordering::Relaxed);
        checked?;
        Ok(newest)
    }

    /// Moves the transaction to the newest state, so that its old view pins no freed log. This happens only if no other
    /// transaction has committed since this one began, so that both states have the same tables and files.
    fn renew_view(&self) -> Option<TxnSnapshot> {
        let inner = &self.store.inner;
        // If opening the newest state fails, the transaction keeps its old view. A later call hits the error again and
        // reports it.
        let newest = TxnSnapshot::of_tables(inner.volume.newest()).ok()?;
        let state = inner.locks.lock_commits(&self.mtr).ok()?;
        let is_same = self.open.follows_last_commit();
        drop(state);
        if !is_same {
            return None;
        }
        *self.snapshot.lock() = newest.clone();
        Some(newest)
    }

    /// Whether any method of this transaction has returned a conflict error. The user's code may have wrapped that
    /// error in one of its own.
    pub(super) fn has_met_conflict(&self) -> bool {
        self.has_met_conflict.load(Ordering::Relaxed)
    }

    /// Whether the catalog referred to the tree with this root when the transaction began.
    fn was_in_catalog(&self, root: PageId) -> bool {
        self.tables.lock().values().any(|table| table.before.as_ref().is_some_and(|entry| entry.root == root))
    }

    /// Starts a new set of staged pages. These pages are freed again unless the caller passes the set to `keep`.
    pub(super) fn begin_staging(&self) -> Result<StagedPages, StoreError> {
        let inner = &self.store.inner;
        self.refusal_guard.get_or_init(|| inner.stager.guard());
        inner.stager.begin_with_space(self.catalog, &self.mtr)
    }

    /// Marks the transaction as one that lets a later commit free pages, so that a full volume should accept it.
    #[cfg(feature = "mount")]
    pub(in crate::store) fn frees_space(&self) {
        self.frees_space.store(true, Ordering::Relaxed);
    }

    /// Keeps staged pages from being freed until the transaction commits or is dropped.
    pub(super) fn keep(&self, staged: StagedPages) {
        self.staged.lock().push(staged);
    }

    /// A state that contains the staged pages.
    pub(super) fn staged_pages(&self) -> TxnSnapshot {
        self.store.inner.stager.pages(self.mtr.timeline())
    }

    /// Returns the state that the transaction reads, set up to record every page read. Conflicts on file contents are
    /// detected by page, because they have no keys.
    pub(super) fn all_pages(&self) -> TxnSnapshot {
        self.snapshot.lock().noting(&self.seen)
    }

    /// A number for a new file or directory.
    pub(in crate::store) fn new_number(&self) -> Result<u64, StoreError> {
        self.store.inner.numbers.unused_in(&ReadTxn { snapshot: self.snapshot() })
    }

    pub(super) fn page_size(&self) -> usize {
        self.store.volume().page_size()
    }

    /// Charges memory to the transaction's limit, or releases some if `bytes` is negative.
    pub(super) fn take_memory(&self, bytes: isize) -> Result<(), StoreError> {
        let take = |before: isize| {
            let all = before.saturating_add(bytes);
            (bytes <= 0 || all <= CHANGES_MAX).then_some(all)
        };
        let taken = self.bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take);
        taken.map(drop).map_err(|_| StoreError::TooLarge { most: CHANGES_MAX as u64 })
    }
}

impl std::fmt::Debug for WriteTxn {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WriteTxn").field("lsn", &self.snapshot().view.lsn()).finish_non_exhaustive()
    }
}
