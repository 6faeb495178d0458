//! Routes a connection's reads and writes. In the process that writes the store, they go to a [`Database`]. On other
//! members the connection only reads, or, in the loadable extension, sends its changes to the writer. A connection
//! switches between these modes only between transactions. The exception is a connection of the extension, which makes
//! its process the writer during a write transaction if no writer accepts its changes.

use crate::base::clock;
use crate::base::lsn::Lsn;
use crate::error::CommitId;
use crate::sqlite::database::{Database, check_no_journal, hide_wal, invalidate_change_counter};
use crate::sqlite::error::SqliteError;
use crate::sqlite::message::SentMessage;
use crate::sqlite::overrun;
use crate::sqlite::sending::{SendOutcome, UnsentChanges, WriterConnection};
use crate::sqlite::serving::CHANGED;
use crate::sqlite::shared_store::SharedConnection;
use crate::store::Store;
use crate::store::api::file::ReadFile;
use crate::store::api::member::StoreMember;
use crate::store::error::StoreError;
use crate::store::raw::transaction::FileVersion;
use libsqlite3_sys as ffi;
use std::ffi::c_int;
use std::time::Duration;

const HEADER_BYTES: usize = 100;
/// How long a commit whose writer process is gone searches for another writer.
const WRITER_SEARCH_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct DatabaseAccess {
    writing: Option<Database>,
    joined: Option<JoinedDatabase>,
}

/// The way in which a process shares a store with others.
enum Sharing {
    Member(StoreMember),
    Turns(SharedConnection),
}

struct JoinedDatabase {
    sharing: Sharing,
    path: String,
    /// A file that is missing counts as empty.
    may_create: bool,
    /// Commits that the next writer may discard are left out, even if they may have been acknowledged.
    is_settled: bool,
    opened: Lsn,
    level: c_int,
    /// The file while it is locked on a member that only reads, and the state that SQLite's cache was filled from.
    file: Option<ReadFile>,
    cached: FileVersion,
    /// Whether no later writer can discard the state `cached`. If so, the file's version reveals every change.
    is_final: bool,
    is_cache_stale: bool,
    /// The write lock in another process, and the changes above `file` that will be sent there.
    writer_connection: Option<WriterConnection>,
    changes: Option<UnsentChanges>,
    /// `file` lacks the connection's last commit.
    is_behind: bool,
    /// The writer has committed the transaction that ends now.
    is_acknowledged: bool,
}

impl JoinedDatabase {
    fn new(sharing: Sharing, path: &str, may_create: bool) -> JoinedDatabase {
        JoinedDatabase {
            sharing,
            path: path.into(),
            may_create,
            is_settled: false,
            opened: Lsn::MAX,
            level: ffi::SQLITE_LOCK_NONE,
            file: None,
            cached: FileVersion::NONE,
            is_final: true,
            is_cache_stale: false,
            writer_connection: None,
            changes: None,
            is_behind: false,
            is_acknowledged: false,
        }
    }

    fn member(&self) -> Result<StoreMember, SqliteError> {
        match &self.sharing {
            Sharing::Member(member) => Ok(member.clone()),
            Sharing::Turns(connection) => connection.member(),
        }
    }

    fn newest(&self) -> Result<(Option<ReadFile>, Lsn), SqliteError> {
        let member = self.member()?;
        let state = match member.member().unsettled() {
            _ if self.is_settled => member.read_settled(),
            // Only the bucket knows whether these commits were acknowledged, so this fails unless a writer comes.
            Some(unsettled) if unsettled.is_synchronous => member.read(),
            _ => member.read_visible(),
        }?;
        match state.file(&self.path) {
            Err(StoreError::NoSuchFile(_)) if self.may_create => Ok((None, state.lsn())),
            file => Ok((Some(file?), state.lsn())),
        }
    }

    fn with<R: Default>(&self, with: impl FnOnce(&ReadFile) -> Result<R, StoreError>) -> Result<R, SqliteError> {
        if let Sharing::Member(joined) = &self.sharing {
            joined.member().check_not_stuck().map_err(StoreError::from)?;
        }
        let newest = if self.level > ffi::SQLITE_LOCK_NONE { None } else { self.newest()?.0 };
        match self.file.as_ref().or(newest.as_ref()) {
            Some(file) => Ok(with(file)?),
            None => Ok(R::default()),
        }
    }

    /// Stops using the store that this process was writing, and remembers the state that SQLite's cache was filled
    /// from.
    fn leave(&mut self, writing: &mut Option<Database>) {
        if let Some((cached, is_stale)) = writing.take().map(|database| database.cached()) {
            self.cached = cached;
            self.is_final = true;
            self.is_cache_stale |= is_stale;
        }
    }

    fn open_in(&mut self, store: Store) -> Result<Database, SqliteError> {
        self.check_not_rewound(store.volume().rewound_at())?;
        self.opened = self.opened.min(store.volume().view().lsn());
        Ok(Database::open(store, &self.path, self.may_create)?.cached_from(self.cached))
    }

    /// Begins a transaction: in the store if this process is the writer, or else in the member's newest state.
    fn begin(&mut self, writing: &mut Option<Database>) -> Result<(), SqliteError> {
        let store = match &mut self.sharing {
            Sharing::Member(member) => match member.writer() {
                Err(StoreError::NotHere(_)) => None,
                store => Some(store?),
            },
            Sharing::Turns(connection) => match connection.use_store() {
                None => connection.settle_synchronous(&self.path)?,
                store => store,
            },
        };
        if store.as_ref().zip(writing.as_ref()).is_some_and(|(store, database)| database.is_in(store)) {
            return Ok(());
        }
        self.leave(writing);
        if let Some(store) = store {
            self.is_cache_stale |= !self.is_final;
            *writing = Some(self.open_in(store)?);
            return Ok(());
        }
        let joined = self.member()?;
        joined.member().reach_acknowledged().map_err(StoreError::from)?;
        // The next writer may discard unsettled commits, which the file's version would not reveal.
        let is_final = joined.member().unsettled().is_none();
        let (file, lsn) = self.newest()?;
        self.check_not_rewound(joined.member().rewound_at())?;
        let (version, is_changed) = FileVersion::of_file(file.as_ref(), lsn, self.cached)?;
        self.is_cache_stale |= !self.cached.lsn.is_none() && (is_changed || !self.is_final && lsn != self.cached.lsn);
        self.file = file;
        self.cached = version;
        self.is_final = is_final;
        self.opened = self.opened.min(lsn);
        Ok(())
    }

    /// Takes the turn to write, and the writer's lock.
    fn begin_write(&mut self, writing: &mut Option<Database>) -> Result<c_int, SqliteError> {
        let Sharing::Turns(connection) = &mut self.sharing else { return Ok(ffi::SQLITE_OK) };
        if overrun::skips_attempt() || !connection.begin_write(&self.path) {
            return Ok(ffi::SQLITE_BUSY);
        }
        let begun = clock::now();
        let locked = self.lock_at_writer(writing, true);
        let code = match &locked {
            Ok(code) => Some(*code),
            Err(e) => e.code(),
        };
        if code == Some(ffi::SQLITE_BUSY) {
            overrun::add(clock::since(begun));
        }
        locked
    }

    /// Takes the write lock, if the state that was read is still the database's newest one. With `may_send`, asks the
    /// volume's writer process for the lock. Otherwise, or if no writer answers, this process becomes the writer.
    fn lock_at_writer(&mut self, writing: &mut Option<Database>, may_send: bool) -> Result<c_int, SqliteError> {
        self.writer_connection = None;
        let Sharing::Turns(connection) = &mut self.sharing else { return Err(SqliteError::NotWriter) };
        if may_send && writing.is_none() && self.is_final && connection.may_send() && connection.use_store().is_none() {
            let lock = SentMessage::Lock { path: self.path.clone(), version: self.cached, opened: self.opened.0 };
            match WriterConnection::lock(connection.member()?.member(), &lock)? {
                Some((_, CHANGED)) => return Ok(ffi::SQLITE_BUSY_SNAPSHOT),
                Some((_, 1..)) => return Ok(ffi::SQLITE_BUSY),
                Some((writer_connection, 0)) => {
                    self.writer_connection = Some(writer_connection);
                    return Ok(ffi::SQLITE_OK);
                }
                None => (),
            }
        }
        let store = connection.become_writer()?;
        if let Some(database) = writing.as_mut().filter(|database| database.is_in(&store)) {
            return database.lock(ffi::SQLITE_LOCK_RESERVED);
        }
        let cached = writing.as_ref().map_or(self.cached, |database| database.cached().0);
        let mut database = self.open_in(store)?.cached_from(cached);
        database.lock(ffi::SQLITE_LOCK_SHARED)?;
        if database.cached().1 || writing.is_none() && !self.is_final {
            self.is_cache_stale |= !self.is_final;
            self.is_final = true;
            return Ok(ffi::SQLITE_BUSY_SNAPSHOT);
        }
        let code = database.lock(ffi::SQLITE_LOCK_RESERVED)?;
        if code != ffi::SQLITE_OK {
            return Ok(code);
        }
        let apply = |step| match step {
            SentMessage::SetLen(len) => database.set_len(len).map(|()| true),
            SentMessage::Write(offset, bytes) => database.write_at(offset, &bytes).map(|()| true),
            _ => Ok(true),
        };
        if let Some(changes) = &mut self.changes {
            changes.replay(apply)?;
        }
        *writing = Some(database);
        self.file = None;
        self.changes = None;
        self.is_behind = false;
        Ok(ffi::SQLITE_OK)
    }

    /// Moves `file` to a state that includes the connection's last commit, if it lacks that commit.
    fn catch_up(&mut self) -> Result<(), SqliteError> {
        if !self.is_behind {
            return Ok(());
        }
        let joined = self.member()?;
        if joined.member().view_settled().lsn() < self.cached.lsn {
            joined.member().reach_acknowledged().map_err(StoreError::from)?;
        }
        let (file, lsn) = self.newest()?;
        if FileVersion::of_file(file.as_ref(), lsn, self.cached)?.1 {
            return Err(SqliteError::Replaced);
        }
        self.file = file;
        self.is_behind = false;
        Ok(())
    }

    /// The changes that will be sent to the writer, and the file that they apply to.
    fn changes(&mut self) -> Result<(&mut UnsentChanges, Option<&ReadFile>), SqliteError> {
        if self.level <= ffi::SQLITE_LOCK_SHARED {
            let has_turns = matches!(self.sharing, Sharing::Turns(_));
            return Err(if has_turns { SqliteError::NoLock } else { SqliteError::NotWriter });
        }
        self.catch_up()?;
        let base = self.file.as_ref();
        Ok((self.changes.get_or_insert_with(|| UnsentChanges::new(base)), base))
    }

    /// Whether the changes alter the database's change counter. A rollback restores the old counter.
    fn has_new_change_counter(&mut self) -> Result<bool, SqliteError> {
        let mut old = [0; 4];
        let mut new = [0; 4];
        let (changes, base) = self.changes()?;
        changes.read_at(base, 24, &mut new)?;
        if let Some(base) = base {
            base.read_at(24, &mut old)?;
        }
        Ok(old != new)
    }

    /// Has the writer commit the changes, or leaves them in `writing` if this process has become the writer. After an
    /// error they are dropped.
    fn send(&mut self, writing: &mut Option<Database>, may_send: bool) -> Result<(), SqliteError> {
        let mut in_doubt = None;
        let sent = self.send_until_decided(writing, may_send, &mut in_doubt);
        self.changes = None;
        self.is_acknowledged = sent.is_ok() && writing.is_none();
        let Err(e) = sent else { return Ok(()) };
        self.writer_connection = None;
        self.is_cache_stale = true;
        if in_doubt.is_some() {
            return Err(SqliteError::InDoubt(e.to_string()));
        }
        // After `SQLITE_BUSY` a program may commit again, and the changes are gone.
        if e.code() == Some(ffi::SQLITE_BUSY) {
            return Err(SqliteError::Writer { is_full: false, why: e.to_string() });
        }
        Err(e)
    }

    /// `in_doubt` gets the epoch of a writer that has begun the commit, as long as its outcome is not known.
    fn send_until_decided(
        &mut self,
        writing: &mut Option<Database>,
        may_send: bool,
        in_doubt: &mut Option<u64>,
    ) -> Result<(), SqliteError> {
        let mut lost_at = None;
        loop {
            if may_send
                && let Some(writer_connection) = &self.writer_connection
                && let Some(changes) = &mut self.changes
            {
                match writer_connection.commit(changes)? {
                    SendOutcome::Committed(version) => {
                        self.cached = version;
                        self.is_behind = true;
                        // A statement may go on reading. The commit stands, so an error is left to the next read.
                        drop(self.catch_up());
                        return Ok(());
                    }
                    SendOutcome::InDoubt => *in_doubt = Some(writer_connection.epoch),
                    SendOutcome::NotCommitted => (),
                }
            }
            let has_timed_out = clock::since(*lost_at.get_or_insert_with(clock::now)) >= WRITER_SEARCH_TIMEOUT;
            // A writer grants the lock only after the earlier attempt to commit has ended, with this writer or an
            // earlier one.
            match self.lock_at_writer(writing, may_send) {
                Ok(ffi::SQLITE_OK) => {
                    *in_doubt = None;
                    if writing.is_some() {
                        return Ok(());
                    }
                }
                Ok(ffi::SQLITE_BUSY_SNAPSHOT) => {
                    let Some(epoch) = *in_doubt else { return Err(StoreError::Conflict.into()) };
                    return self.find_changes(epoch);
                }
                Err(e) if has_timed_out || e.code() != Some(ffi::SQLITE_BUSY) => return Err(e),
                _ => clock::sleep(Duration::from_millis(5)),
            }
            if has_timed_out {
                return Err(SqliteError::Writer { is_full: false, why: "it is busy or not responding".into() });
            }
        }
    }

    /// Resolves a commit whose outcome was in doubt while the database changed. Succeeds if the database has this
    /// connection's changes, and the writer of `epoch` committed them. A later writer may have produced the same bytes
    /// with another transaction.
    fn find_changes(&mut self, epoch: u64) -> Result<(), SqliteError> {
        self.member()?.member().reach_acknowledged().map_err(StoreError::from)?;
        let (file, lsn) = self.newest()?;
        let (version, is_changed) = FileVersion::of_file(file.as_ref(), lsn, self.cached)?;
        let found = match (&mut self.changes, &file) {
            (Some(changes), Some(file)) => changes.are_in(file),
            _ => Ok(false),
        };
        if !is_changed || !found? {
            return Err(StoreError::Conflict.into());
        }
        let lsn = file.as_ref().map(FileVersion::header_lsn).transpose()?.flatten().ok_or(StoreError::Conflict)?;
        let commit = CommitId { lsn: lsn + 1, epoch };
        if !self.member()?.member().outcome(commit, WRITER_SEARCH_TIMEOUT).map_err(StoreError::from)? {
            return Err(StoreError::Conflict.into());
        }
        self.file = file;
        self.cached = version;
        Ok(())
    }

    /// Releases everything that the connection holds for locks above `level`.
    fn lower(&mut self, level: c_int) {
        self.level = self.level.min(level);
        if level <= ffi::SQLITE_LOCK_SHARED {
            self.writer_connection = None;
            self.changes = None;
            self.is_acknowledged = false;
            self.is_behind &= level == ffi::SQLITE_LOCK_SHARED;
        }
        if level == ffi::SQLITE_LOCK_NONE {
            self.file = None;
        }
        match &mut self.sharing {
            Sharing::Turns(connection) if level == ffi::SQLITE_LOCK_NONE => connection.end_use(),
            Sharing::Turns(connection) if level == ffi::SQLITE_LOCK_SHARED => connection.end_write(),
            _ => (),
        }
    }

    fn check_not_rewound(&self, rewound_at: Lsn) -> Result<(), SqliteError> {
        if rewound_at >= self.opened { Err(SqliteError::Rewound) } else { Ok(()) }
    }
}

impl DatabaseAccess {
    pub fn open(store: Store, path: &str, may_create: bool) -> Result<DatabaseAccess, SqliteError> {
        Ok(DatabaseAccess { writing: Some(Database::open(store, path, may_create)?), joined: None })
    }

    pub fn join(
        member: StoreMember,
        path: &str,
        may_create: bool,
        is_settled: bool,
    ) -> Result<DatabaseAccess, SqliteError> {
        member.member().reach_acknowledged().map_err(StoreError::from)?;
        let state = member.read_settled()?;
        check_no_journal(&state, path)?;
        let mut joined = JoinedDatabase::new(Sharing::Member(member), path, may_create);
        joined.is_settled = is_settled;
        joined.opened = state.lsn();
        joined.newest()?;
        Ok(DatabaseAccess { writing: None, joined: Some(joined) })
    }

    /// A database that this process writes in turns with others.
    pub fn share(
        connection: SharedConnection,
        path: &str,
        may_create: bool,
        is_settled: bool,
    ) -> Result<DatabaseAccess, SqliteError> {
        let mut joined = JoinedDatabase::new(Sharing::Turns(connection), path, may_create);
        joined.is_settled = is_settled;
        let mut writing = None;
        joined.begin(&mut writing)?;
        if writing.is_none() {
            check_no_journal(&joined.member()?.read_settled()?, path)?;
        }
        // SQLite has no cache yet.
        joined.cached = FileVersion::NONE;
        joined.lower(ffi::SQLITE_LOCK_NONE);
        Ok(DatabaseAccess { writing, joined: Some(joined) })
    }

    /// The connection of the parent, if this process is a forked child.
    fn inherited(&self) -> Option<(&JoinedDatabase, &SharedConnection)> {
        let joined = self.joined.as_ref()?;
        let Sharing::Turns(connection) = &joined.sharing else { return None };
        (!connection.is_here()).then_some((joined, connection))
    }

    /// In a forked child, reconnects to the database. Fails if a transaction is open. The parent's connection is
    /// leaked, so that its locks and files stay untouched.
    pub fn follow_fork(&mut self) -> Result<(), SqliteError> {
        let Some((joined, connection)) = self.inherited() else { return Ok(()) };
        if joined.level > ffi::SQLITE_LOCK_NONE {
            return Err(StoreError::from(crate::error::ReadError::Forked).into());
        }
        let mut own =
            DatabaseAccess::share(connection.reconnect()?, &joined.path, joined.may_create, joined.is_settled)?;
        if let Some(own) = &mut own.joined {
            own.is_cache_stale = true;
            own.opened = joined.opened;
        }
        std::mem::forget(std::mem::replace(self, own));
        Ok(())
    }

    pub fn close(self) {
        if self.inherited().is_some() {
            std::mem::forget(self);
        }
    }

    fn writing(&mut self) -> Result<&mut Database, SqliteError> {
        self.writing.as_mut().ok_or(SqliteError::NotWriter)
    }

    fn following(&self) -> Option<&JoinedDatabase> {
        if self.writing.is_none() { self.joined.as_ref() } else { None }
    }

    fn following_mut(&mut self) -> Option<&mut JoinedDatabase> {
        if self.writing.is_none() { self.joined.as_mut() } else { None }
    }

    pub fn lock(&mut self, level: c_int) -> Result<c_int, SqliteError> {
        let Some(before) = self.joined.as_ref().map(|joined| joined.level) else { return self.writing()?.lock(level) };
        let code = self.lock_joined(before, level);
        if let Some(joined) = &mut self.joined {
            if matches!(code, Ok(ffi::SQLITE_OK)) { joined.level = before.max(level) } else { joined.lower(before) }
        }
        code
    }

    fn lock_joined(&mut self, before: c_int, level: c_int) -> Result<c_int, SqliteError> {
        if let Some(joined) = &mut self.joined {
            if before == ffi::SQLITE_LOCK_NONE {
                joined.begin(&mut self.writing)?;
            } else if before == ffi::SQLITE_LOCK_SHARED && level > before {
                let code = joined.begin_write(&mut self.writing)?;
                if code != ffi::SQLITE_OK {
                    return Ok(code);
                }
            }
        }
        let sends = self.following().is_some_and(|joined| matches!(joined.sharing, Sharing::Turns(_)));
        let is_held = sends || self.writing.is_none() && level == ffi::SQLITE_LOCK_SHARED;
        if is_held { Ok(ffi::SQLITE_OK) } else { self.writing()?.lock(level) }
    }

    pub fn unlock(&mut self, level: c_int) -> Result<(), SqliteError> {
        let unlocked = match &mut self.writing {
            Some(database) => database.unlock(level),
            None => Ok(()),
        };
        if let Some(joined) = &mut self.joined {
            joined.lower(level);
        }
        unlocked
    }

    pub fn has_writer(&self) -> bool {
        self.writing.as_ref().is_some_and(Database::has_writer)
    }

    pub fn len(&mut self) -> Result<u64, SqliteError> {
        let Some(joined) = self.following_mut() else { return self.writing()?.len() };
        // SQLite asks for the length after a commit that has truncated the file. That commit is durable, so this call
        // must not fail.
        if joined.is_acknowledged && joined.changes.is_none() {
            return Ok(joined.cached.len());
        }
        joined.catch_up()?;
        match &joined.changes {
            Some(changes) => Ok(changes.len),
            None => joined.with(|file| Ok(file.len())),
        }
    }

    pub fn read_at(&mut self, offset: u64, out: &mut [u8]) -> Result<usize, SqliteError> {
        let is_unlocked = |joined: &JoinedDatabase| joined.level == ffi::SQLITE_LOCK_NONE;
        if self.joined.as_ref().is_some_and(|joined| is_unlocked(joined) && matches!(joined.sharing, Sharing::Turns(_)))
        {
            return self.read_unlocked(offset, out);
        }
        if self.joined.as_mut().is_some_and(|joined| invalidate_change_counter(&mut joined.is_cache_stale, offset, out))
        {
            return Ok(out.len());
        }
        let Some(joined) = self.following_mut() else { return self.writing()?.read_at(offset, out) };
        joined.catch_up()?;
        let read = match &mut joined.changes {
            Some(changes) => changes.read_at(joined.file.as_ref(), offset, out)?,
            None => joined.with(|file| file.read_at(offset, out))?,
        };
        hide_wal(offset, &mut out[..read]);
        Ok(read)
    }

    /// SQLite reads the header when it opens a database, and all of it with `nolock`. The store may be closed by then.
    fn read_unlocked(&mut self, offset: u64, out: &mut [u8]) -> Result<usize, SqliteError> {
        self.lock(ffi::SQLITE_LOCK_SHARED)?;
        let read = self.read_at(offset, out);
        self.unlock(ffi::SQLITE_LOCK_NONE)?;
        if offset == 0 && out.len() == HEADER_BYTES {
            // This is the open, so SQLite has no cache yet.
            self.writing = self.writing.take().map(|database| database.cached_from(FileVersion::NONE));
            if let Some(joined) = &mut self.joined {
                joined.cached = FileVersion::NONE;
            }
        }
        read
    }

    pub fn write_at(&mut self, offset: u64, bytes: &[u8]) -> Result<(), SqliteError> {
        let Some(joined) = self.following_mut() else { return self.writing()?.write_at(offset, bytes) };
        let (changes, base) = joined.changes()?;
        changes.write_at(base, offset, bytes)
    }

    pub fn set_len(&mut self, len: u64) -> Result<(), SqliteError> {
        let Some(joined) = self.following_mut() else { return self.writing()?.set_len(len) };
        joined.changes()?.0.set_len(len)
    }

    pub fn sync(&mut self, super_journal: Option<&[u8]>) -> Result<(), SqliteError> {
        if let Some(joined) = self.joined.as_mut().filter(|joined| joined.changes.is_some())
            && (super_journal.is_some() || joined.has_new_change_counter()?)
        {
            // Only the writer itself can commit several databases at once.
            joined.send(&mut self.writing, super_journal.is_none())?;
        }
        let Some(database) = &mut self.writing else { return Ok(()) };
        database.sync(super_journal)
    }

    pub fn end_commit(&mut self) -> Result<(), SqliteError> {
        if let Some(joined) = self.following_mut().filter(|joined| joined.level > ffi::SQLITE_LOCK_SHARED)
            && !joined.is_acknowledged
        {
            // A transaction without changes is valid only if the writer confirms the state that it read, so send an
            // empty set of changes.
            joined.changes()?;
        }
        if let Some(joined) = self.joined.as_mut().filter(|joined| joined.changes.is_some()) {
            joined.send(&mut self.writing, true)?;
        }
        if let Some(joined) = &mut self.joined {
            joined.is_acknowledged = false;
        }
        let Some(database) = &mut self.writing else { return Ok(()) };
        database.end_commit()
    }
}
