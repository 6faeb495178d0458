//! A connection's way to its database: it writes where the store is written, and reads on other members. A connection
//! of a member changes sides between two transactions. One of the extension also does so at its first write.

use crate::lsn::Lsn;
use crate::sqlite::database::{Database, check_no_journal, hide_wal, spoil_counter};
use crate::sqlite::error::SqliteError;
use crate::sqlite::shared::SharedConnection;
use crate::sqlite::transaction::FileVersion;
use crate::store::Store;
use crate::store::error::StoreError;
use crate::store::file::ReadFile;
use crate::store::member::StoreMember;
use libsqlite3_sys as ffi;
use std::ffi::c_int;

const HEADER_BYTES: usize = 100;

pub(super) struct Access {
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
    /// The writer of that state marks its commits, so the file's version tells all changes.
    is_marked: bool,
    is_cache_stale: bool,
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
            is_marked: true,
            is_cache_stale: false,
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
        let state = if self.is_settled { member.read() } else { member.read_visible() }?;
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
        Ok(self.file.as_ref().or(newest.as_ref()).map(with).transpose()?.unwrap_or_default())
    }

    /// Leaves a store that this process has written.
    fn leave(&mut self, writing: &mut Option<Database>) {
        if let Some((cached, is_stale)) = writing.take().map(|database| database.cached()) {
            (self.cached, self.is_marked) = (cached, true);
            self.is_cache_stale |= is_stale;
        }
    }

    fn open_in(&mut self, store: Store) -> Result<Database, SqliteError> {
        self.check_not_rewound(store.volume().rewound_at())?;
        self.opened = self.opened.min(store.volume().view().lsn());
        Ok(Database::open(store, &self.path, self.may_create)?.cached_from(self.cached))
    }

    /// Chooses the side for the next transaction.
    fn begin(&mut self, writing: &mut Option<Database>) -> Result<(), SqliteError> {
        let store = match &mut self.sharing {
            Sharing::Member(member) => match member.writer() {
                Err(StoreError::NotHere(_)) => None,
                store => Some(store?),
            },
            Sharing::Turns(connection) => connection.use_store(),
        };
        if store.as_ref().zip(writing.as_ref()).is_some_and(|(store, database)| database.is_in(store)) {
            return Ok(());
        }
        self.leave(writing);
        if let Some(store) = store {
            self.is_cache_stale |= !self.is_marked;
            *writing = Some(self.open_in(store)?);
            return Ok(());
        }
        let joined = self.member()?;
        let marks = joined.member().reach_acknowledged().map_err(StoreError::from)?;
        let (file, lsn) = self.newest()?;
        self.check_not_rewound(joined.member().rewound_at())?;
        let (version, is_changed) = FileVersion::of_file(file.as_ref(), lsn, self.cached)?;
        self.is_cache_stale |= !self.cached.lsn.is_none() && (is_changed || !self.is_marked && lsn != self.cached.lsn);
        (self.file, self.cached, self.is_marked, self.opened) = (file, version, marks, self.opened.min(lsn));
        Ok(())
    }

    /// Takes the turn to write, and goes on in the store if the state that was read is still the database's newest one.
    fn begin_write(&mut self, writing: &mut Option<Database>) -> Result<c_int, SqliteError> {
        let Sharing::Turns(connection) = &mut self.sharing else { return Ok(ffi::SQLITE_OK) };
        let Some(store) = connection.begin_write()? else { return Ok(ffi::SQLITE_BUSY) };
        if writing.as_ref().is_some_and(|database| database.is_in(&store)) {
            return Ok(ffi::SQLITE_OK);
        }
        let cached = writing.as_ref().map_or(self.cached, |database| database.cached().0);
        let mut database = self.open_in(store)?.cached_from(cached);
        database.lock(ffi::SQLITE_LOCK_SHARED)?;
        if database.cached().1 || writing.is_none() && !self.is_marked {
            self.is_cache_stale |= !std::mem::replace(&mut self.is_marked, true);
            return Ok(ffi::SQLITE_BUSY_SNAPSHOT);
        }
        (*writing, self.file) = (Some(database), None);
        Ok(ffi::SQLITE_OK)
    }

    /// Gives back all that a lock above `level` has taken.
    fn lower(&mut self, level: c_int) {
        self.level = self.level.min(level);
        self.file.take_if(|_| level == ffi::SQLITE_LOCK_NONE);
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

impl Access {
    pub fn open(store: Store, path: &str, may_create: bool) -> Result<Access, SqliteError> {
        Ok(Access { writing: Some(Database::open(store, path, may_create)?), joined: None })
    }

    pub fn join(member: StoreMember, path: &str, may_create: bool) -> Result<Access, SqliteError> {
        member.member().reach_acknowledged().map_err(StoreError::from)?;
        let state = member.read()?;
        check_no_journal(&state, path)?;
        let mut joined = JoinedDatabase::new(Sharing::Member(member), path, may_create);
        joined.opened = state.lsn();
        joined.newest()?;
        Ok(Access { writing: None, joined: Some(joined) })
    }

    /// A database that this process writes in turns with others.
    pub fn share(connection: SharedConnection, path: &str, may_create: bool) -> Result<Access, SqliteError> {
        let mut joined = JoinedDatabase::new(Sharing::Turns(connection), path, may_create);
        let mut writing = None;
        joined.begin(&mut writing)?;
        if writing.is_none() {
            check_no_journal(&joined.member()?.read()?, path)?;
        }
        // SQLite has no cache yet.
        joined.cached = FileVersion::NONE;
        joined.lower(ffi::SQLITE_LOCK_NONE);
        Ok(Access { writing, joined: Some(joined) })
    }

    /// Leaves out commits that the next writer may discard, if `is_settled`.
    pub fn settled(mut self, is_settled: bool) -> Access {
        self.joined.iter_mut().for_each(|joined| joined.is_settled = is_settled);
        self
    }

    /// The connection of the parent, if this process is a forked child.
    fn inherited(&self) -> Option<(&JoinedDatabase, &SharedConnection)> {
        let joined = self.joined.as_ref()?;
        let Sharing::Turns(connection) = &joined.sharing else { return None };
        (!connection.is_here()).then_some((joined, connection))
    }

    /// In a forked child it connects anew, unless a transaction is open. All that is the parent's is left as it is.
    pub fn follow_fork(&mut self) -> Result<(), SqliteError> {
        let Some((joined, connection)) = self.inherited() else { return Ok(()) };
        if joined.level > ffi::SQLITE_LOCK_NONE {
            return Err(StoreError::from(crate::error::ReadError::Forked).into());
        }
        let mut own = Access::share(connection.again()?, &joined.path, joined.may_create)?;
        if let Some(own) = &mut own.joined {
            (own.is_cache_stale, own.opened) = (true, joined.opened);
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
        self.joined.as_ref().filter(|_| self.writing.is_none())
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
        let is_held = self.writing.is_none() && level == ffi::SQLITE_LOCK_SHARED;
        if is_held { Ok(ffi::SQLITE_OK) } else { self.writing()?.lock(level) }
    }

    pub fn unlock(&mut self, level: c_int) -> Result<(), SqliteError> {
        let unlocked = self.writing.as_mut().map_or(Ok(()), |database| database.unlock(level));
        self.joined.iter_mut().for_each(|joined| joined.lower(level));
        unlocked
    }

    pub fn has_writer(&self) -> bool {
        self.writing.as_ref().is_some_and(Database::has_writer)
    }

    pub fn len(&mut self) -> Result<u64, SqliteError> {
        if let Some(joined) = self.following() { joined.with(|file| Ok(file.len())) } else { self.writing()?.len() }
    }

    pub fn read_at(&mut self, offset: u64, out: &mut [u8]) -> Result<usize, SqliteError> {
        let is_unlocked = |joined: &JoinedDatabase| joined.level == ffi::SQLITE_LOCK_NONE;
        if self.joined.as_ref().is_some_and(|joined| is_unlocked(joined) && matches!(joined.sharing, Sharing::Turns(_)))
        {
            return self.read_unlocked(offset, out);
        }
        if self.joined.as_mut().is_some_and(|joined| spoil_counter(&mut joined.is_cache_stale, offset, out)) {
            return Ok(out.len());
        }
        let Some(joined) = self.following() else { return self.writing()?.read_at(offset, out) };
        let read = joined.with(|file| file.read_at(offset, out))?;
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
            self.joined.iter_mut().for_each(|joined| joined.cached = FileVersion::NONE);
        }
        read
    }

    pub fn write_at(&mut self, offset: u64, bytes: &[u8]) -> Result<(), SqliteError> {
        self.writing()?.write_at(offset, bytes)
    }

    pub fn set_len(&mut self, len: u64) -> Result<(), SqliteError> {
        self.writing()?.set_len(len)
    }

    pub fn sync(&mut self, super_journal: Option<&[u8]>) -> Result<(), SqliteError> {
        self.writing.as_mut().map_or(Ok(()), |database| database.sync(super_journal))
    }

    pub fn end_commit(&mut self) -> Result<(), SqliteError> {
        self.writing.as_mut().map_or(Ok(()), Database::end_commit)
    }
}
