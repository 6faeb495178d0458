//! A database as one connection sees it: SQLite's locks as views, and its writes as one commit.
//!
//! A shared lock pins the newest durable state. Any higher lock makes the connection the only writer, if that state is
//! still the database's newest one. Readers are never waited for. These are the rules of SQLite's WAL mode.

use crate::base::locks::Mutex;
use crate::base::lsn::Lsn;
use crate::error::WriteError;
use crate::sqlite::attached;
use crate::sqlite::error::SqliteError;
use crate::sqlite::process_state::{locked, volumes};
use crate::store::Store;
use crate::store::api::read::ReadTxn;
use crate::store::error::StoreError;
use crate::store::raw::transaction::{self, FileTxn, FileVersion, VersionedFile};
use crate::store::raw::weak::StoreId;
use libsqlite3_sys as ffi;
use std::collections::BTreeMap;
use std::ffi::c_int;
use std::ops::Range;
use std::sync::{Arc, Weak};

/// The bytes of the header that are [`WAL`] in WAL mode, and [`ROLLBACK`] otherwise.
const VERSIONS: Range<usize> = 18..20;
const WAL: [u8; 2] = [2, 2];
const ROLLBACK: [u8; 2] = [1, 1];
/// SQLite reads these bytes after it has taken a shared lock, and drops its cache if they have changed.
const CHANGE_COUNTER: Range<u64> = 24..40;

/// The state that all connections to a database share.
pub(super) struct WriteLock {
    is_taken: bool,
    /// The end LSN of the database's last commit, or `Lsn::MAX` while a commit is being appended.
    committed: Lsn,
}

/// The locks of databases, by the store and the number of the file.
pub(super) type WriteLocks = BTreeMap<(StoreId, u64), Weak<Mutex<WriteLock>>>;

/// The write lock of a database without changes. It does not keep the store open.
pub(super) struct ParkedLock(Option<Arc<Mutex<WriteLock>>>);

impl Drop for ParkedLock {
    fn drop(&mut self) {
        if let Some(lock) = &self.0 {
            lock.lock().is_taken = false;
        }
    }
}

/// The changes of a database on their way to a commit, which those of others may share.
pub(super) struct HeldCommit {
    transaction: Option<FileTxn>,
    file: VersionedFile,
    write_lock: Arc<Mutex<WriteLock>>,
    /// The file's new version, once the changes have been appended.
    version: Option<FileVersion>,
}

/// Commits the changes of databases of one store at once, and waits until they are durable.
pub(super) fn commit_together(parts: &[Arc<Mutex<HeldCommit>>]) -> Result<(), SqliteError> {
    let mut parts: Vec<_> = parts.iter().map(|part| part.lock()).collect();
    let transactions: Vec<_> = parts.iter_mut().filter_map(|part| part.transaction.take()).collect();
    let Some(first) = parts.first().map(|part| &part.file) else { return Ok(()) };
    if parts.iter().any(|part| StoreId::of(part.file.store()) != StoreId::of(first.store())) {
        return Err(SqliteError::NotAtomic);
    }
    let before: Vec<_> =
        parts.iter().map(|part| std::mem::replace(&mut part.write_lock.lock().committed, Lsn::MAX)).collect();
    let commit =
        transaction::commit(first, transactions.into_iter().zip(parts.iter().map(|part| &part.file)).collect());
    for (part, before) in parts.iter().zip(before) {
        part.write_lock.lock().committed = commit.as_ref().map_or(before, |(commit, _)| commit.lsn());
    }
    let (commit, versions) = commit.map_err(of_store)?;
    for (part, version) in parts.iter_mut().zip(versions) {
        part.version = Some(version);
    }
    commit.wait().map_err(|e| of_store(e.into()))
}

/// An open database.
pub(super) struct Database {
    /// The open transaction, while the connection has a lock. After a commit it is None until the file is used again.
    transaction: Option<FileTxn>,
    /// The changes that SQLite has synced last, until the next call learns what has become of them.
    held: Option<Arc<Mutex<HeldCommit>>>,
    write_lock: Arc<Mutex<WriteLock>>,
    file: VersionedFile,
    level: c_int,
    /// The state that SQLite's cache was filled from.
    cached: FileVersion,
    /// SQLite must drop its cache. It cannot always tell: in exclusive locking mode commits are not counted.
    is_cache_stale: bool,
    /// A write has failed, and the changes before it were dropped.
    is_aborted: bool,
    /// The changes of the transaction that ends now were acknowledged.
    is_acknowledged: bool,
}

impl Database {
    pub fn open(store: Store, path: &str, may_create: bool) -> Result<Database, SqliteError> {
        let newest = ReadTxn::of(store.volume().newest())?;
        if !may_create {
            newest.file(path)?;
        }
        check_no_journal(&newest, path)?;
        let file = VersionedFile::open(store, path)?;
        let mut locks = locked(&volumes().write_locks);
        locks.retain(|_, lock| lock.strong_count() > 0);
        let known = locks.entry((StoreId::of(file.store()), file.number())).or_default();
        let new = || Arc::new(Mutex::new(WriteLock { is_taken: false, committed: Lsn::NONE }));
        let write_lock = known.upgrade().unwrap_or_else(new);
        *known = Arc::downgrade(&write_lock);
        let level = ffi::SQLITE_LOCK_NONE;
        let cached = FileVersion::NONE;
        Ok(Database {
            transaction: None,
            held: None,
            write_lock,
            file,
            level,
            cached,
            is_cache_stale: false,
            is_aborted: false,
            is_acknowledged: false,
        })
    }

    /// Calls `with` on the state that the connection reads. Without a lock that is the newest one.
    fn with<R>(
        &mut self,
        with: impl FnOnce(&mut FileTxn, &VersionedFile) -> Result<R, StoreError>,
    ) -> Result<R, SqliteError> {
        let transaction = match &mut self.transaction {
            Some(transaction) => transaction,
            None => {
                let newest = self.begin_again()?;
                self.transaction.insert(newest)
            }
        };
        let result = with(transaction, &self.file);
        if self.level == ffi::SQLITE_LOCK_NONE {
            self.transaction = None;
        }
        result.map_err(of_store)
    }

    /// Records the outcome of the changes in `held`: the file's new version if they were committed, or else an abort.
    fn end_held(&mut self) {
        match self.held.take().map(|held| held.lock().version) {
            Some(Some(version)) => self.cached = version,
            // SQLite writes the old pages back after an error. They must not land in a file that somebody has replaced.
            Some(None) => self.is_aborted = true,
            None => (),
        }
    }

    /// Pins the newest state. Under a lock the file must be the one that SQLite's cache was filled from.
    fn begin_again(&mut self) -> Result<FileTxn, SqliteError> {
        self.end_held();
        let newest = self.file.begin().map_err(of_store)?;
        if self.level > ffi::SQLITE_LOCK_NONE && newest.is_changed_since(self.cached).map_err(of_store)? {
            return Err(SqliteError::Replaced);
        }
        Ok(newest)
    }

    /// Returns SQLite's result code: the lock is taken, or the database is busy.
    pub fn lock(&mut self, level: c_int) -> Result<c_int, SqliteError> {
        if self.level == ffi::SQLITE_LOCK_NONE {
            let transaction = self.file.begin().map_err(of_store)?;
            // A file that has taken this one's place may have the same change counter.
            self.is_cache_stale |=
                !self.cached.lsn.is_none() && transaction.is_changed_since(self.cached).map_err(of_store)?;
            self.cached = transaction.version().map_err(of_store)?;
            self.transaction = Some(transaction);
            self.level = ffi::SQLITE_LOCK_SHARED;
        }
        if self.level == ffi::SQLITE_LOCK_SHARED && level > self.level {
            let mut lock = self.write_lock.lock();
            if lock.is_taken {
                return Ok(ffi::SQLITE_BUSY);
            }
            if lock.committed > self.cached.lsn {
                return Ok(ffi::SQLITE_BUSY_SNAPSHOT);
            }
            lock.is_taken = true;
        }
        let before = self.level;
        self.level = before.max(level);
        if before == ffi::SQLITE_LOCK_SHARED && level > before {
            // If a transaction of several databases leaves this one unchanged, SQLite ignores an error at its end.
            // The bucket is not asked, because that would double the time of each synchronous transaction.
            let confirmed = self.file.store().volume().confirm().only_durable().wait();
            if let Err(e) = confirmed {
                self.release();
                self.level = before;
                return Err(of_store(e.into()));
            }
        }
        Ok(ffi::SQLITE_OK)
    }

    /// Lowers the lock. Changes that were not committed are dropped.
    pub fn unlock(&mut self, level: c_int) -> Result<(), SqliteError> {
        self.end_held();
        if level == ffi::SQLITE_LOCK_NONE {
            self.transaction = None;
        } else {
            // A statement may go on reading, so its state is pinned before another connection can write.
            let pinned = self.with(|transaction, _| {
                transaction.roll_back();
                Ok(())
            });
            // A commit before the replacement has succeeded. The next use of the file fails.
            if !matches!(pinned, Err(SqliteError::Replaced)) {
                pinned?;
            }
        }
        self.release();
        self.level = self.level.min(level);
        self.is_aborted = false;
        self.is_acknowledged = false;
        Ok(())
    }

    /// Keeps only the write lock, which the connection has.
    pub fn park(mut self) -> ParkedLock {
        self.level = ffi::SQLITE_LOCK_NONE;
        ParkedLock(Some(self.write_lock.clone()))
    }

    /// Upgrades a shared lock to the parked write lock. Fails if the file has changed since the lock was parked.
    pub fn unpark(&mut self, mut parked: ParkedLock) -> Result<(), SqliteError> {
        let is_same_lock = parked.0.as_ref().is_some_and(|lock| Arc::ptr_eq(lock, &self.write_lock));
        if self.is_cache_stale || !is_same_lock {
            return Err(SqliteError::Replaced);
        }
        // Empty the parked lock, so that dropping it does not release the write lock.
        parked.0 = None;
        self.level = ffi::SQLITE_LOCK_RESERVED;
        Ok(())
    }

    fn release(&self) {
        if self.level > ffi::SQLITE_LOCK_SHARED {
            self.write_lock.lock().is_taken = false;
        }
    }

    /// Takes over what SQLite's cache was filled from, when the connection has read elsewhere before.
    pub fn cached_from(mut self, cached: FileVersion) -> Database {
        self.cached = cached;
        self
    }

    /// The state that SQLite's cache was filled from, and whether SQLite must drop that cache.
    pub fn cached(&self) -> (FileVersion, bool) {
        (self.cached, self.is_cache_stale)
    }

    /// The version that the last commit has made.
    pub fn committed(&mut self) -> FileVersion {
        self.end_held();
        self.cached
    }

    pub fn is_in(&self, store: &Store) -> bool {
        StoreId::of(self.file.store()) == StoreId::of(store)
    }

    pub fn has_writer(&self) -> bool {
        self.write_lock.lock().is_taken
    }

    pub fn len(&mut self) -> Result<u64, SqliteError> {
        self.with(|transaction, _| Ok(transaction.len()))
    }

    /// Reads from `offset` on, and returns the number of bytes read.
    pub fn read_at(&mut self, offset: u64, out: &mut [u8]) -> Result<usize, SqliteError> {
        if invalidate_change_counter(&mut self.is_cache_stale, offset, out) {
            return Ok(out.len());
        }
        let read = self.with(|transaction, _| transaction.read_at(offset, out))?;
        hide_wal(offset, &mut out[..read]);
        Ok(read)
    }

    pub fn write_at(&mut self, offset: u64, bytes: &[u8]) -> Result<(), SqliteError> {
        self.check_locked()?;
        let written = self.with(|transaction, file| transaction.write_at(file, offset, bytes));
        if written.is_err() {
            self.transaction = None;
            self.is_aborted = true;
        }
        written
    }

    pub fn set_len(&mut self, len: u64) -> Result<(), SqliteError> {
        self.check_locked()?;
        self.with(|transaction, _| transaction.set_len(len))
    }

    /// A transaction lasts as long as the lock, so a change without one would be dropped.
    fn check_locked(&self) -> Result<(), SqliteError> {
        if self.level == ffi::SQLITE_LOCK_NONE { Err(SqliteError::NoLock) } else { Ok(()) }
    }

    /// SQLite has written all pages, of a commit or of a rollback. If the change counter does not tell which, the changes
    /// wait for [`end_commit`](Database::end_commit), which no rollback calls.
    pub fn sync(&mut self, super_journal: Option<&[u8]>) -> Result<(), SqliteError> {
        let has_new_change_counter = match &self.transaction {
            Some(transaction) => has_new_change_counter(transaction).map_err(of_store)?,
            None => true,
        };
        if has_new_change_counter || self.is_aborted || super_journal.is_some() {
            self.commit(super_journal)
        } else {
            Ok(())
        }
    }

    /// Commits the changes, and waits until they are durable. With a `super_journal` that is left to [`attached`].
    fn commit(&mut self, super_journal: Option<&[u8]>) -> Result<(), SqliteError> {
        self.end_held();
        if std::mem::take(&mut self.is_aborted) {
            self.transaction = None;
            return Err(SqliteError::Aborted);
        }
        let Some(mut transaction) = self.transaction.take_if(|transaction| transaction.has_changes()) else {
            return Ok(());
        };
        if let Err(e) = cut_to_header(&mut transaction) {
            self.is_aborted = true;
            return Err(of_store(e));
        }
        let write_lock = self.write_lock.clone();
        let held =
            HeldCommit { transaction: Some(transaction), file: self.file.duplicate(), write_lock, version: None };
        let held = self.held.insert(Arc::new(Mutex::new(held)));
        if let Some(super_journal) = super_journal {
            return attached::add(super_journal, held);
        }
        commit_together(std::slice::from_ref(held))?;
        self.is_acknowledged = true;
        Ok(())
    }

    /// Ends a transaction that SQLite has committed. One without changes is valid only if this process is still the
    /// writer, and the file is still the one that it has read.
    pub fn end_commit(&mut self) -> Result<(), SqliteError> {
        if let Err(e) = self.commit(None) {
            // No rollback follows. SQLite drops its cache, and the next transaction begins anew.
            self.held = None;
            self.is_aborted = false;
            self.is_cache_stale = true;
            return Err(e);
        }
        if std::mem::take(&mut self.is_acknowledged) {
            return Ok(());
        }
        self.confirm()?;
        self.begin_again().map(drop)
    }

    /// Fails if another writer has taken over. The state that was read is durable, so other commits are not waited for.
    fn confirm(&self) -> Result<(), SqliteError> {
        self.file.store().volume().confirm().wait().map_err(|e| of_store(e.into()))
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        self.release();
    }
}

/// Checks that the stored database at `path` is self-contained, as it must be before it is copied out.
///
/// # Errors
/// [`SqliteError::Journal`] if a journal or a WAL was imported with it, or left through a mount.
#[doc(hidden)]
pub fn check_no_journal(txn: &ReadTxn, path: &str) -> Result<(), SqliteError> {
    for journal in [format!("{path}-journal"), format!("{path}-wal")] {
        let mut first = [0];
        match txn.file(&journal).and_then(|file| file.read_at(0, &mut first)) {
            Ok(_) if first != [0] => return Err(SqliteError::Journal(journal)),
            Ok(_) | Err(StoreError::NoSuchFile(_)) => (),
            Err(e) => return Err(e.into()),
        }
    }
    Ok(())
}

/// Whether the transaction alters the database's change counter. A rollback restores the old counter.
fn has_new_change_counter(transaction: &FileTxn) -> Result<bool, StoreError> {
    let mut old = [0; 4];
    let mut new = [0; 4];
    transaction.base().read_at(24, &mut old)?;
    transaction.read_at(24, &mut new)?;
    Ok(old != new)
}

/// Truncates the file to the length in its header. SQLite would otherwise do that after its commit, which would take a
/// second commit.
fn cut_to_header(transaction: &mut FileTxn) -> Result<(), StoreError> {
    let mut header = [0; 100];
    transaction.read_at(0, &mut header)?;
    let is_valid = header.starts_with(b"SQLite format 3\0") && header[24..28] == header[92..96];
    let page_size = match u16::from_be_bytes([header[16], header[17]]) {
        1 => 1 << 16,
        size => u64::from(size),
    };
    let len = page_size * u64::from(u32::from_be_bytes([header[28], header[29], header[30], header[31]]));
    if is_valid && (1..transaction.len()).contains(&len) { transaction.set_len(len) } else { Ok(()) }
}

/// Makes SQLite drop a stale cache when it reads the change counter. Returns whether this has answered the read.
pub(super) fn invalidate_change_counter(is_stale: &mut bool, offset: u64, out: &mut [u8]) -> bool {
    let invalidates = (offset..offset + out.len() as u64) == CHANGE_COUNTER && std::mem::take(is_stale);
    if invalidates {
        // No header has these bytes, because they say that all pages are free.
        out.fill(0xfe);
    }
    invalidates
}

pub(super) fn hide_wal(offset: u64, bytes: &mut [u8]) {
    if is_wal_header(offset, bytes) {
        bytes[VERSIONS].copy_from_slice(&ROLLBACK);
    }
}

/// Whether these bytes of a file are the header of a database in WAL mode.
pub(super) fn is_wal_header(offset: u64, bytes: &[u8]) -> bool {
    offset == 0 && bytes.starts_with(b"SQLite format 3\0") && bytes.get(VERSIONS) == Some(&WAL)
}

fn of_store(e: StoreError) -> SqliteError {
    if matches!(e, StoreError::Write(WriteError::Rewound)) { SqliteError::Rewound } else { e.into() }
}
