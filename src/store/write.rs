//! Transactions that change tables.
//!
//! A transaction reads an unchanging state, the newest one when it began, and keeps its changes in memory. To commit,
//! the store's lock is taken, the leaves that were read must still have the versions that were read, and the changes
//! are put into the newest trees. So transactions are serializable in the order of their commits, and writing a key
//! that was not read conflicts with nobody.

mod extract;
mod table;

pub use extract::Extract;
pub use table::WriteTable;

use crate::lsn::PageId;
use crate::store::Store;
use crate::store::apply;
use crate::store::catalogue::{Catalogue, Part, TableEntry};
use crate::store::changes::TableChanges;
use crate::store::commit::Applied;
use crate::store::draft::{Ahead, Draft};
use crate::store::edit::{Edit, of_commit};
use crate::store::error::StoreError;
use crate::store::file;
use crate::store::file_changes::FileChanges;
use crate::store::read::{ReadTable, TableInfo, check_name};
use crate::store::snapshot::{SeenLeaves, TxnSnapshot};
use crate::store::tree::Stored;
use crate::store::types::{Key, Table, Value};
use crate::volume::commit::Commit;
use crate::volume::mtr::Mtr;
use crate::volume::view::View;
use parking_lot::{Mutex, ReentrantMutex};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicIsize, Ordering};

/// The most memory that the changes of a transaction take.
const CHANGES_MAX: isize = 256 << 20;

/// Changes to tables that become visible together, or not at all.
///
/// Dropping it is the abort. See [`Store::write`] and [`Store::update`].
///
/// It cannot commit after a panic in code that one of its changes has called: a closure, an iterator, a reader, or the
/// encoding of a key or value.
pub struct WriteTxn {
    store: Store,
    snapshot: TxnSnapshot,
    pub(super) seen: SeenLeaves,
    catalogue: Catalogue,
    mtr: Mtr,
    tables: Mutex<BTreeMap<String, OpenedTable>>,
    /// All tables that there were, if the transaction has asked for them.
    listed: Mutex<Option<Vec<(String, TableEntry)>>>,
    /// Files that were changed. None: a handle has it.
    pub(super) files: Mutex<BTreeMap<u64, Option<FileChanges>>>,
    /// Threads that share the transaction open the tables of files one after the other.
    pub(super) naming: ReentrantMutex<()>,
    /// The numbers of tables that were read whole, without noting their leaves.
    whole: Mutex<Vec<u32>>,
    /// Parts that the commit leaves behind.
    pub(super) unused: Mutex<Vec<Part>>,
    /// Pages that were written ahead of the commit. Each load has its own, so that one that fails leaves nothing.
    drafts: Mutex<Vec<Draft>>,
    /// The state that has the tables which the transaction has loaded. All that it had read before was still the same.
    loaded: Mutex<Option<View>>,
    /// Memory that the changes take.
    bytes: AtomicIsize,
    /// See [`WriteTxn::makes_room`].
    makes_room: AtomicBool,
    /// See [`WriteTxn::guard`].
    is_poisoned: AtomicBool,
    /// See [`WriteTxn::has_met_conflict`].
    has_met_conflict: AtomicBool,
}

/// Sets the flag when it is dropped.
struct Poison<'t>(&'t AtomicBool);

impl Drop for Poison<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// A table that the transaction has looked up.
struct OpenedTable {
    /// Its entry when the transaction began.
    before: Option<TableEntry>,
    now: Now,
}

/// A table within the transaction.
enum Now {
    Missing,
    /// A handle has it.
    Open,
    /// Its entry, unless the transaction makes it, its types, and its changes.
    Changed(Option<TableEntry>, [String; 2], TableChanges),
}

impl WriteTxn {
    pub(crate) fn begin(store: &Store) -> Result<WriteTxn, StoreError> {
        let inner = &store.inner;
        let catalogue = inner.catalogue()?;
        // In this order a rewind in between is noticed by the MTR.
        let (mtr, view) = (inner.volume.begin(), inner.volume.newest());
        let seen = SeenLeaves::default();
        Ok(WriteTxn {
            store: store.clone(),
            snapshot: TxnSnapshot { seen: Some(seen.clone()), ..TxnSnapshot::new(view) },
            seen,
            catalogue,
            mtr,
            tables: Mutex::default(),
            listed: Mutex::default(),
            files: Mutex::default(),
            naming: ReentrantMutex::default(),
            whole: Mutex::default(),
            unused: Mutex::default(),
            drafts: Mutex::default(),
            loaded: Mutex::default(),
            bytes: AtomicIsize::new(0),
            makes_room: AtomicBool::new(false),
            is_poisoned: AtomicBool::new(false),
            has_met_conflict: AtomicBool::new(false),
        })
    }

    /// Runs a change that calls the user's code. After a panic in it the transaction cannot commit.
    #[inline]
    pub(super) fn guard<R>(&self, change: impl FnOnce() -> R) -> R {
        let poison = Poison(&self.is_poisoned);
        let result = change();
        std::mem::forget(poison);
        result
    }

    /// The catalogue is read without noting its leaves, because its entries are compared one by one.
    fn plain(&self) -> TxnSnapshot {
        TxnSnapshot { seen: None, ..self.snapshot.clone() }
    }

    fn look_up(&self, name: &str) -> Result<OpenedTable, StoreError> {
        let before = self.catalogue.table(&self.plain(), name)?;
        let now = match &before {
            Some(entry) => Now::Changed(Some(entry.clone()), entry.types.clone(), TableChanges::default()),
            None => Now::Missing,
        };
        Ok(OpenedTable { before, now })
    }

    /// Calls `with` with a table as it is within the transaction.
    fn with<R>(&self, name: &str, with: impl FnOnce(&mut Now) -> Result<R, StoreError>) -> Result<R, StoreError> {
        let mut tables = self.tables.lock();
        if !tables.contains_key(name) {
            tables.insert(name.into(), self.look_up(name)?);
        }
        match tables.get_mut(name) {
            Some(OpenedTable { now: Now::Open, .. }) => Err(StoreError::TableIsOpen(name.into())),
            Some(table) => with(&mut table.now),
            None => unreachable!("it was just put there"),
        }
    }

    /// Whether there is a table with this name.
    pub(super) fn has_table(&self, name: &str) -> Result<bool, StoreError> {
        self.with(name, |now| Ok(!matches!(now, Now::Missing)))
    }

    /// Opens a table, and makes it if there is none. A table can be open once at a time.
    ///
    /// # Errors
    /// [`StoreError::OtherTypes`], or [`StoreError::TableIsOpen`].
    pub fn table<K: Key, V: Value>(&self, table: Table<'_, K, V>) -> Result<WriteTable<'_, K, V>, StoreError> {
        check_name(table.name())?;
        self.open(table)
    }

    /// The same, for the store's own tables, too.
    pub(crate) fn open<K: Key, V: Value>(&self, table: Table<'_, K, V>) -> Result<WriteTable<'_, K, V>, StoreError> {
        let (entry, changes) = self.with(table.name(), |now| {
            let (entry, changes) = match std::mem::replace(now, Now::Open) {
                Now::Changed(entry, types, changes) => match table.check_types(types.clone()) {
                    Ok(()) => (entry, changes),
                    Err(e) => {
                        *now = Now::Changed(entry, types, changes);
                        return Err(e);
                    }
                },
                _ => (None, TableChanges::default()),
            };
            Ok((entry, changes))
        })?;
        // A tree that the transaction has loaded is newer than the state that it reads.
        let is_loaded = entry.as_ref().is_some_and(|entry| !self.is_named(entry.root));
        let loaded = self.loaded.lock().clone().filter(|_| is_loaded);
        let pages = loaded.map_or_else(|| self.snapshot.clone(), TxnSnapshot::new);
        let read = ReadTable::new(pages, entry.as_ref().map(TableEntry::tree), changes);
        Ok(WriteTable { txn: self, name: table.name().into(), entry, types: table.types(), read })
    }

    /// Removes a table with all that it holds. The time that this takes does not depend on its size. Returns whether
    /// there was one.
    ///
    /// # Errors
    /// [`StoreError::TableIsOpen`].
    pub fn remove_table(&self, name: &str) -> Result<bool, StoreError> {
        check_name(name)?;
        let removed = self.with(name, |now| Ok(std::mem::replace(now, Now::Missing)))?;
        let Now::Changed(entry, _, changes) = removed else { return Ok(false) };
        // One that this transaction has loaded.
        let loaded = entry.filter(|entry| !self.is_named(entry.root));
        self.unused.lock().extend(loaded.map(|entry| Part::Tree(entry.root)));
        self.take_memory(-(changes.bytes() as isize))?;
        Ok(true)
    }

    /// Gives a table another name.
    ///
    /// # Errors
    /// [`StoreError::NoSuchTable`], [`StoreError::TableExists`], or [`StoreError::TableIsOpen`].
    pub fn rename_table(&self, from: &str, to: &str) -> Result<(), StoreError> {
        [from, to].into_iter().try_for_each(check_name)?;
        self.with(to, |now| match now {
            Now::Missing => Ok(()),
            _ if from == to => Ok(()),
            _ => Err(StoreError::TableExists(to.into())),
        })?;
        let moved = self.with(from, |now| match now {
            Now::Missing => Err(StoreError::NoSuchTable(from.into())),
            now => Ok(std::mem::replace(now, Now::Missing)),
        })?;
        self.with(to, |now| {
            *now = moved;
            Ok(())
        })
    }

    /// All tables as the transaction sees them, in order of their names.
    ///
    /// # Errors
    /// The catalogue cannot be read, or a table is open.
    pub fn tables(&self) -> Result<Vec<TableInfo>, StoreError> {
        let before = self.catalogue.tables(&self.plain())?;
        // A table that is made meanwhile is a conflict.
        *self.listed.lock() = Some(before.clone());
        let mut all: BTreeMap<String, [String; 2]> =
            before.into_iter().map(|(name, entry)| (name, entry.types)).collect();
        for (name, table) in &*self.tables.lock() {
            match &table.now {
                Now::Missing => drop(all.remove(name)),
                Now::Open if check_name(name).is_ok() => return Err(StoreError::TableIsOpen(name.clone())),
                // Another thread works with files.
                Now::Open => (),
                Now::Changed(_, types, _) => drop(all.insert(name.clone(), types.clone())),
            }
        }
        Ok(TableInfo::all(all))
    }

    /// Commits. The ticket resolves when the changes are durable; later transactions see them at once.
    ///
    /// # Errors
    /// [`StoreError::Conflict`] if another transaction has changed what this one read: nothing of this one was written,
    /// and it can be run again. [`StoreError::TooLarge`] if one commit cannot hold it. [`StoreError::Poisoned`] after a
    /// panic in a change.
    pub fn commit(self) -> Result<Commit, StoreError> {
        let store = self.store.clone();
        let _turn = store.inner.turn();
        self.commit_in_turn()
    }

    /// Commits without waiting for a thread that has the store alone.
    pub(crate) fn commit_in_turn(self) -> Result<Commit, StoreError> {
        if self.is_poisoned.load(Ordering::Relaxed) {
            return Err(StoreError::Poisoned);
        }
        let WriteTxn {
            store,
            snapshot,
            seen,
            catalogue,
            mtr,
            tables,
            listed,
            files,
            whole,
            drafts,
            unused,
            loaded,
            makes_room,
            ..
        } = self;
        let (inner, tables, listed) = (&store.inner, tables.into_inner(), listed.into_inner());
        let (files, whole, unused) = (files.into_inner(), whole.into_inner(), unused.into_inner());
        let has_changed = |file: &Option<FileChanges>| file.as_ref().is_some_and(|changes| !changes.is_unchanged());
        if tables.values().all(OpenedTable::is_unchanged) && !files.values().any(has_changed) {
            // It has read one state. Others see the same once that is durable.
            return Ok(inner.volume.commit_nothing());
        }
        let seen = std::mem::take(&mut *seen.lock());
        // Its views would keep a full volume from freeing space for the commit.
        let began = snapshot.view.lsn();
        drop((snapshot, loaded));
        inner.commit(catalogue, &mtr, &seen, |writing, edit| {
            let has_changed = writing.has_changed(began, &whole)
                || !seen.is_empty()
                    && writing.has_removed(began, tables.values().filter_map(|table| table.before.as_ref()));
            let is_listed =
                |tables: &Vec<(String, TableEntry)>| Ok::<_, StoreError>(catalogue.tables(edit)? == *tables);
            if has_changed || !listed.as_ref().map_or(Ok(true), is_listed)? {
                return Err(StoreError::Conflict);
            }
            let applied = apply_all(&catalogue, edit, &tables, &unused)?;
            if makes_room.load(Ordering::Relaxed) {
                edit.mtr().detaches();
            }
            file::apply(&catalogue, edit, &files)?;
            drafts.lock().iter().try_for_each(|draft| draft.end(edit))?;
            Ok(applied)
        })
    }

    /// A number for a table that the transaction makes.
    fn new_table_number(&self) -> Result<u32, StoreError> {
        let inner = &self.store.inner;
        let _writing = inner.lock_writing()?;
        let mut edit = Edit::new(&inner.volume, self.mtr.again());
        let number = self.catalogue.new_number(&mut edit)?;
        drop(edit.finish().commit().map_err(of_commit)?);
        Ok(number)
    }

    /// Fails if another transaction has changed what this one has read. A tree that was loaded leads to long values of
    /// the old one, whose pages may be others' then.
    fn check_conflicts(&self) -> Result<(), StoreError> {
        let (began, tables, whole) = (self.snapshot.view.lsn(), self.tables.lock(), self.whole.lock());
        {
            let writing = self.store.inner.lock_writing()?;
            let mut before = tables.values().filter_map(|table| table.before.as_ref());
            if writing.has_changed(began, &whole) || writing.has_removed(began, &mut before) {
                return Err(StoreError::Conflict);
            }
        }
        let mut mtr = self.mtr.again();
        self.seen.lock().iter().for_each(|(page, lsn)| mtr.expect_version(*page, *lsn));
        drop(mtr.commit().map_err(of_commit)?);
        Ok(())
    }

    /// Remembers a conflict that a call returns before the commit.
    fn note_conflict(&self, error: &StoreError) {
        self.has_met_conflict.fetch_or(matches!(error, StoreError::Conflict), Ordering::Relaxed);
    }

    /// Whether a call has returned a conflict. The caller may have wrapped it in an error of its own.
    pub(super) fn has_met_conflict(&self) -> bool {
        self.has_met_conflict.load(Ordering::Relaxed)
    }

    /// Whether the catalogue led to this tree when the transaction began.
    fn is_named(&self, root: PageId) -> bool {
        self.tables.lock().values().any(|table| table.before.as_ref().is_some_and(|entry| entry.root == root))
    }

    /// Begins to write pages ahead of the commit. They are freed again unless the transaction keeps them.
    pub(super) fn begin_draft(&self) -> Result<Draft, StoreError> {
        self.store.inner.free_before_growing();
        let _writing = self.store.inner.lock_writing()?;
        Draft::begin(&self.store.inner, self.catalogue, self.mtr.again())
    }

    /// Writes a value of any length ahead of the commit. A change that is dropped gives its pages back.
    fn write_ahead(&self, value: &[u8]) -> Result<Stored, StoreError> {
        let mut draft = self.begin_draft()?;
        let blocks = draft.contents(value)?;
        Ok(Stored::Ahead(Arc::new(Ahead { draft, blocks })))
    }

    /// A later commit frees pages because of this one, so a full volume should take it.
    pub(crate) fn makes_room(&self) {
        self.makes_room.store(true, Ordering::Relaxed);
    }

    /// The commit needs the pages.
    pub(super) fn keep(&self, draft: Draft) {
        self.drafts.lock().push(draft);
    }

    pub(super) fn newest(&self) -> View {
        self.store.inner.volume.newest()
    }

    /// The state that the transaction reads. All pages are noted, and not only the leaves of trees.
    pub(super) fn all_pages(&self) -> TxnSnapshot {
        TxnSnapshot { notes_all: true, ..self.snapshot.clone() }
    }

    /// A number for a new file or directory. It follows from the state, so that a simulated run can be repeated.
    pub(crate) fn new_number(&self) -> u64 {
        let counted = self.store.inner.numbers.fetch_add(1, Ordering::Relaxed);
        let mixed = (self.snapshot.view.lsn().0 ^ counted.rotate_left(40)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        (mixed ^ mixed >> 32).wrapping_mul(0xD6E8_FEB8_6659_FD93).max(1)
    }

    pub(super) fn page_size(&self) -> usize {
        self.snapshot.view.page_size()
    }

    /// Asks for more memory for changes, or gives some back if `bytes` is negative.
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
        f.debug_struct("WriteTxn").field("lsn", &self.snapshot.view.lsn()).finish_non_exhaustive()
    }
}

impl OpenedTable {
    fn is_unchanged(&self) -> bool {
        match &self.now {
            Now::Missing => self.before.is_none(),
            Now::Changed(entry, _, changes) => changes.is_empty() && entry.is_some() && *entry == self.before,
            Now::Open => false,
        }
    }

    /// The root of the tree that has the name now.
    fn root(&self) -> Option<PageId> {
        match &self.now {
            Now::Changed(Some(entry), ..) => Some(entry.root),
            _ => None,
        }
    }
}

/// Puts all changes into the newest state.
fn apply_all(
    catalogue: &Catalogue,
    edit: &mut Edit,
    tables: &BTreeMap<String, OpenedTable>,
    unused: &[Part],
) -> Result<Applied, StoreError> {
    let kept: Vec<PageId> = tables.values().filter_map(OpenedTable::root).collect();
    for (name, table) in tables {
        if catalogue.table(edit, name)? != table.before {
            return Err(StoreError::Conflict);
        }
        let Some(before) = &table.before else { continue };
        if table.root() != Some(before.root) {
            catalogue.remove_table(edit, name)?;
        }
        if !kept.contains(&before.root) && !unused.contains(&Part::TreeAlone(before.root)) {
            catalogue.detach(edit, Part::Tree(before.root))?;
        }
    }
    unused.iter().try_for_each(|part| catalogue.detach(edit, *part))?;
    let mut applied = Applied::default();
    for (name, table) in tables {
        let (entry, changes) = match &table.now {
            Now::Missing => continue,
            Now::Open => return Err(StoreError::TableIsOpen(name.clone())),
            Now::Changed(None, types, changes) => (catalogue.make_table(edit, name, types.clone())?, changes),
            Now::Changed(Some(entry), _, changes) => {
                if table.before.as_ref() != Some(entry) {
                    catalogue.set_table(edit, name, entry)?;
                }
                (entry.clone(), changes)
            }
        };
        if !changes.is_empty() {
            applied.changed.push(entry.number);
        }
        if apply::apply(catalogue, edit, entry.tree(), changes)? {
            applied.removed.push(entry.number);
        }
        applied.trees.insert(entry.number, entry.tree());
    }
    Ok(applied)
}
