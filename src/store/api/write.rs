//! Transactions that change tables.
//!
//! A transaction reads a fixed state, the newest one when it began. It records the keys and ranges that it reads, and
//! keeps its changes to itself. It can commit if no other commit has written one of these keys since it began. So
//! transactions are serializable in commit order, and writing a key without reading it never conflicts.

mod extract;
pub(crate) mod memory;
mod table;
mod writer;

pub use extract::Extract;
pub use table::WriteTable;

use crate::base::locks::{Mutex, ReentrantMutex};
use crate::store::api::Store;
use crate::store::api::read::{ReadTable, ReadTxn, TableInfo};
use crate::store::api::reader::{SharedChanges, TableReader};
use crate::store::api::ticket::Commit;
use crate::store::buffer::snapshot::{SeenPages, TxnSnapshot};
use crate::store::buffer::stored_table::StoredTable;
use crate::store::catalog::{Catalog, Part, StoredShapes, TableEntry, TableTypes, check_name};
use crate::store::commit::conflicts::OpenTxn;
use crate::store::commit::write_set::{CurrentTable, OpenedTable, WriteSet};
use crate::store::error::StoreError;
use crate::store::locks::turns::{HeldTurn, TableScope};
use crate::store::transaction::changes::TableChanges;
use crate::store::transaction::file_changes::FileChanges;
use crate::store::transaction::reads::TableReads;
use crate::store::transaction::spilled::Spiller;
use crate::store::transaction::staged::{RefusalGuard, StagedPages};
use crate::store::transaction::staged_blocks::SharedStagedPages;
use crate::store::tree::blocks::Blocks;
use crate::store::types::{Key, Table, Value};
use crate::volume::mtr::Mtr;
use memory::{TABLE_BYTES, TxnMemory};
use std::any::TypeId;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use writer::WriteAccess;

type SharedTable = CurrentTable<Arc<SharedChanges>>;

/// Checks a table's stored types against its declaration. Returns the declared ones for a new table.
type TypeCheck<'c> = &'c dyn Fn(Option<&TableTypes>, &TxnSnapshot) -> Result<Option<TableTypes>, StoreError>;

/// Returns the shapes that the table with these types and this name must record, if it lacks them.
type ShapeCheck = fn(&TableTypes, &str, &TxnSnapshot) -> Result<Option<StoredShapes>, StoreError>;

/// A write transaction: changes to tables and files that become visible together or not at all.
///
/// It can be larger than memory. Dropping it aborts the transaction. See [`Store::write`] and [`Store::update`].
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
    tables: Mutex<BTreeMap<String, OpenedTable<Arc<SharedChanges>>>>,
    /// The catalog's list of tables, if the transaction has read it.
    listed: Mutex<Option<Vec<(String, TableEntry)>>>,
    /// The changes of each opened file, by its number. A `WriteFile` shares them.
    pub(super) files: Mutex<BTreeMap<u64, Arc<Mutex<FileChanges>>>>,
    /// Lets only one of the threads that share the transaction use the internal tables of file names and contents at a
    /// time.
    pub(super) names_lock: ReentrantMutex<()>,
    /// The memory that the read set occupies.
    read_set_bytes: Arc<AtomicUsize>,
    /// Trees and long values that the commit makes unreachable, and that must then be freed.
    pub(super) unused: Mutex<Vec<Part>>,
    /// The staged pages of files. Each stream has its own set of them, so a failed one leaves nothing behind.
    pub(super) staged: Mutex<Vec<SharedStagedPages>>,
    pub(super) memory: TxnMemory,
    spiller: OnceLock<Arc<Spiller>>,
    /// See [`WriteTxn::frees_space`].
    frees_space: AtomicBool,
    /// See [`WriteTxn::guard`].
    is_poisoned: AtomicBool,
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
            memory: TxnMemory::default(),
            spiller: OnceLock::new(),
            frees_space: AtomicBool::new(false),
            is_poisoned: AtomicBool::new(false),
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

    /// Keeps the transaction from committing if a change has failed halfway.
    pub(super) fn poison_if(&self, is_partial: bool) {
        self.is_poisoned.fetch_or(is_partial, Ordering::Relaxed);
    }

    fn snapshot(&self) -> TxnSnapshot {
        self.snapshot.lock().clone()
    }

    fn look_up(&self, name: &str) -> Result<OpenedTable<Arc<SharedChanges>>, StoreError> {
        let before = self.snapshot.lock().table(name)?.map(Cow::into_owned);
        let reads = Arc::new(TableReads::new(&self.read_set_bytes));
        let now = match &before {
            Some(entry) => {
                let changes = SharedChanges::new(Arc::new(TableChanges::noting(&reads)));
                CurrentTable::Changed(Some(entry.clone()), entry.types.clone(), changes)
            }
            None => CurrentTable::Missing,
        };
        self.memory.change(0, TABLE_BYTES + name.len());
        Ok(OpenedTable { before, now, reads, is_fixed: false })
    }

    /// Calls `with` on the transaction's reads and changes for the table `name`.
    fn with_table<R>(
        &self,
        name: &str,
        with: impl FnOnce(&mut OpenedTable<Arc<SharedChanges>>) -> Result<R, StoreError>,
    ) -> Result<R, StoreError> {
        self.make_room()?;
        let mut tables = self.tables.lock();
        match tables.get_mut(name) {
            Some(table) => with(table),
            None => with(tables.entry(name.into()).or_insert(self.look_up(name)?)),
        }
    }

    /// Calls `with` on the table that has this name. The transaction then conflicts with any other that makes the name
    /// refer to a different table.
    fn with<R>(
        &self,
        name: &str,
        with: impl FnOnce(&mut SharedTable) -> Result<R, StoreError>,
    ) -> Result<R, StoreError> {
        self.with_table(name, |table| {
            table.is_fixed = true;
            with(&mut table.now)
        })
    }

    /// Takes a table away from its name. Fails if it has a handle.
    fn take_table(&self, name: &str) -> Result<SharedTable, StoreError> {
        self.with(name, |now| match now {
            CurrentTable::Changed(_, _, shared) if Arc::strong_count(shared) > 1 => {
                Err(StoreError::TableIsOpen(name.into()))
            }
            now => Ok(std::mem::replace(now, CurrentTable::Missing)),
        })
    }

    /// Whether there is a table with this name.
    pub(super) fn has_table(&self, name: &str) -> Result<bool, StoreError> {
        self.with(name, |now| Ok(!matches!(now, CurrentTable::Missing)))
    }

    /// Opens a table, creating it if it does not exist.
    ///
    /// A table can have several handles, which all read the transaction's changes. Only one of them can write, until it is
    /// dropped.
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
        let check = |stored: Option<&TableTypes>, pages: &TxnSnapshot| match stored {
            Some(types) => types.check_write(&table, pages).map(|_| None),
            None => {
                let types = TableTypes::of(&table);
                Ok(Some(TableTypes { shapes: types.check_write(&table, pages)?, ..types }))
            }
        };
        let (reader, mut access) = self.open_untyped(table.name(), &check, V::HAS_SHAPE.then(TypeId::of::<V>))?;
        if V::HAS_SHAPE {
            access.shape_check = Some(|types, name, pages| types.lacked_shapes::<V>(name, pages));
        }
        Ok(WriteTable { txn: self, access, read: ReadTable::new(reader) })
    }

    /// `shaped_as` identifies the type of the values if it contains a serde type.
    fn open_untyped(
        &self,
        name: &str,
        check: TypeCheck<'_>,
        shaped_as: Option<TypeId>,
    ) -> Result<(TableReader, WriteAccess), StoreError> {
        let pages = self.snapshot();
        self.with_table(name, |opened| {
            let stored = if let CurrentTable::Changed(_, types, _) = &opened.now { Some(types) } else { None };
            if let Some(types) = check(stored, &pages)? {
                // Record which keys are read even though the table is new, because another transaction may create the
                // table first and write those keys.
                let changes =
                    if opened.is_fixed { TableChanges::default() } else { TableChanges::noting(&opened.reads) };
                opened.now = CurrentTable::Changed(None, types, SharedChanges::new(Arc::new(changes)));
            }
            let CurrentTable::Changed(entry, _, shared) = &opened.now else { unreachable!("it was just created") };
            if shaped_as.is_some() {
                // The types of two handles are checked against the table, but not against each other.
                let mut other = shared.shaped_as.lock();
                if Arc::strong_count(shared) > 1 && other.is_some() && *other != shaped_as {
                    return Err(StoreError::TableIsOpen(name.into()));
                }
                *other = shaped_as;
            }
            let stored = entry.as_ref().map(|entry| StoredTable::of(name, entry));
            Ok((TableReader { pages, stored, changes: Some(shared.clone()) }, WriteAccess::new(name, shared.clone())))
        })
    }

    /// Gives an open table the shapes that `lacked` returns.
    fn record_shapes(
        &self,
        name: &str,
        lacked: impl FnOnce(&TableTypes, &str, &TxnSnapshot) -> Result<Option<StoredShapes>, StoreError>,
    ) -> Result<(), StoreError> {
        let pages = self.snapshot();
        if let Some(OpenedTable { now: CurrentTable::Changed(entry, types, _), .. }) = self.tables.lock().get_mut(name)
            && let Some(shapes) = lacked(types, name, &pages)?
        {
            types.shapes = Some(shapes);
            if let Some(entry) = entry {
                entry.types = types.clone();
            }
        }
        Ok(())
    }

    /// Removes a table with all its entries, in a time that does not depend on its size. Returns whether the table
    /// existed.
    ///
    /// # Errors
    /// [`StoreError::TableIsOpen`].
    pub fn remove_table(&self, name: &str) -> Result<bool, StoreError> {
        check_name(name)?;
        let CurrentTable::Changed(_, _, changes) = self.take_table(name)? else { return Ok(false) };
        self.memory.change(changes.lock().bytes(), 0);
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
        let moved = self.take_table(from)?;
        if matches!(moved, CurrentTable::Missing) {
            return Err(StoreError::NoSuchTable(from.into()));
        }
        if let Some(table) = self.tables.lock().get_mut(to) {
            table.now = moved;
        }
        Ok(())
    }

    /// All tables as the transaction sees them, sorted by name.
    ///
    /// # Errors
    /// The catalog cannot be read.
    pub fn tables(&self) -> Result<Vec<TableInfo>, StoreError> {
        let before = self.catalog.tables(&self.snapshot())?;
        // Remember the list of tables, so that the commit reports a conflict if another transaction creates a table.
        *self.listed.lock() = Some(before.clone());
        let mut all: BTreeMap<String, [String; 2]> =
            before.into_iter().map(|(name, entry)| (name, entry.types.names)).collect();
        for (name, table) in &*self.tables.lock() {
            match &table.now {
                CurrentTable::Missing => drop(all.remove(name)),
                CurrentTable::Changed(_, types, _) => drop(all.insert(name.clone(), types.names.clone())),
            }
        }
        Ok(TableInfo::all(all))
    }

    /// Commits the transaction. The ticket resolves when the changes are durable; later transactions see them immediately.
    ///
    /// # Errors
    /// [`StoreError::Conflict`] if another transaction has changed what this one read: nothing was written, and it can be run
    /// again. [`StoreError::Poisoned`] after a panic in a change. Or the volume cannot be written.
    pub fn commit(self) -> Result<Commit, StoreError> {
        self.commit_noting(&mut None)
    }

    /// Ends the transaction without writing anything, as dropping it does.
    #[doc(alias = "rollback")]
    pub fn abort(self) {}

    /// Like `commit`, but after a conflict it sets `used` to the tables that the transaction used.
    pub(super) fn commit_noting(self, used: &mut Option<TableScope>) -> Result<Commit, StoreError> {
        if self.is_poisoned.load(Ordering::Relaxed) {
            return Err(StoreError::Poisoned);
        }
        let store = self.store.clone();
        let (mut set, turn) = self.into_write_set();
        if set.is_empty() {
            // A read-only transaction writes nothing. Its ticket resolves once the state that it read is durable.
            return Ok(store.inner.ticket(store.inner.volume.commit_nothing()));
        }
        let commit = store.inner.committer.commit(&mut set, turn);
        *used = matches!(commit, Err(StoreError::Conflict)).then(|| set.used_tables());
        Ok(store.inner.own_commit(commit?))
    }

    /// Ends the transaction's views, which would keep a full volume from freeing space for the commit.
    pub(super) fn into_write_set(self) -> (WriteSet, Option<HeldTurn>) {
        if let Some(guard) = self.refusal_guard.into_inner() {
            guard.dismiss();
        }
        let mut tables = BTreeMap::new();
        for (name, OpenedTable { before, now, reads, is_fixed }) in self.tables.into_inner() {
            let now = match now {
                CurrentTable::Changed(entry, types, shared) => {
                    CurrentTable::Changed(entry, types, shared.lock().clone())
                }
                CurrentTable::Missing => CurrentTable::Missing,
            };
            tables.insert(name, OpenedTable { before, now, reads, is_fixed });
        }
        let take = |file: Arc<Mutex<_>>| std::mem::replace(&mut *file.lock(), FileChanges::new(Blocks::EMPTY));
        let set = WriteSet {
            open: self.open,
            began: self.snapshot.into_inner().view.lsn(),
            mtr: self.mtr,
            catalog: self.catalog,
            seen: std::mem::take(&mut *self.seen.lock()),
            tables,
            listed: self.listed.into_inner(),
            files: self.files.into_inner().into_iter().map(|(number, file)| (number, take(file))).collect(),
            unused: self.unused.into_inner(),
            staged: self.staged.into_inner(),
            staged_changes: BTreeMap::new(),
            frees_space: self.frees_space.into_inner(),
        };
        (set, self.turn)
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

    /// Writes the changes that leave memory.
    fn spiller(&self) -> &Arc<Spiller> {
        let stager = &self.store.inner.stager;
        self.refusal_guard.get_or_init(|| stager.guard());
        self.spiller.get_or_init(|| Arc::new(Spiller::new(stager.of_txn(self.catalog, &self.mtr))))
    }

    /// Starts a new set of staged pages. These pages are freed again unless the caller passes the set to `keep`.
    pub(super) fn begin_staging(&self) -> Result<StagedPages, StoreError> {
        self.spiller().stager.begin()
    }

    /// Marks the transaction as one that lets a later commit free pages, so that a full volume should accept it.
    #[cfg(feature = "mount")]
    pub(in crate::store) fn frees_space(&self) {
        self.frees_space.store(true, Ordering::Relaxed);
    }

    /// Keeps staged pages from being freed until the transaction commits or is dropped.
    pub(super) fn keep(&self, staged: StagedPages) -> SharedStagedPages {
        let staged = Arc::new(Mutex::new(staged));
        self.staged.lock().push(staged.clone());
        staged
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
}

impl std::fmt::Debug for WriteTxn {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WriteTxn").field("lsn", &self.snapshot().view.lsn()).finish_non_exhaustive()
    }
}
