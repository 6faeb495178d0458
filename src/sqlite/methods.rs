//! The functions by which SQLite reads, writes and locks a database or a journal: `sqlite3_io_methods`. A transaction is
//! committed in `file_control`, so `sync` has nothing to do.
#![allow(unsafe_code, reason = "SQLite is a C library")]

use crate::sqlite::attached;
use crate::sqlite::database::{hide_wal, is_wal_header};
use crate::sqlite::database_access::DatabaseAccess;
use crate::sqlite::error::SqliteError;
use crate::sqlite::fork_connections::VolumeChoice;
use crate::sqlite::sqlite_api::SqliteApi;
use crate::sqlite::temporary::TemporaryFile;
use libsqlite3_sys::{self as ffi, sqlite3_file};
use std::ffi::{CStr, c_char, c_int, c_void};

/// A file that SQLite has opened.
pub(super) enum SqliteFile {
    Database(Box<DatabaseAccess>),
    /// It serves to roll back a running transaction. It need not outlive a crash, because commits are atomic.
    Journal(Box<TemporaryFile>),
    /// A file without a name: a sort, a temporary database, or the journal of one or of a statement.
    Temporary(Box<TemporaryFile>),
    /// The list of journals in a commit to several databases. It is checked, and not kept: see [`attached`].
    SuperJournal,
}

/// The `sqlite3_file` of this VFS.
#[repr(C)]
pub(super) struct Handle {
    base: sqlite3_file,
    sqlite: &'static SqliteApi,
    file: SqliteFile,
    pub choice: VolumeChoice,
}

// SQLite aligns its memory to 8 bytes.
const _: () = assert!(align_of::<Handle>() <= 8);

impl Handle {
    pub fn new(sqlite: &'static SqliteApi, file: SqliteFile) -> Handle {
        Handle { base: sqlite3_file { pMethods: &METHODS }, sqlite, file, choice: VolumeChoice::default() }
    }
}

static METHODS: ffi::sqlite3_io_methods = ffi::sqlite3_io_methods {
    iVersion: 1,
    xClose: Some(close),
    xRead: Some(read),
    xWrite: Some(write),
    xTruncate: Some(truncate),
    xSync: Some(sync),
    xFileSize: Some(file_size),
    xLock: Some(lock),
    xUnlock: Some(unlock),
    xCheckReservedLock: Some(check_reserved_lock),
    xFileControl: Some(file_control),
    xSectorSize: Some(sector_size),
    xDeviceCharacteristics: Some(device_characteristics),
    xShmMap: None,
    xShmLock: None,
    xShmBarrier: None,
    xShmUnmap: None,
    xFetch: None,
    xUnfetch: None,
};

/// Calls `call` on the file, and returns the result code.
///
/// # Safety
/// `file` is the first argument of a method. SQLite passes an open [`Handle`] there, in one thread at a time.
unsafe fn with(
    file: *mut sqlite3_file,
    failed: c_int,
    call: impl FnOnce(&mut SqliteFile) -> Result<c_int, SqliteError>,
) -> c_int {
    // SAFETY: the caller vouches for it.
    let handle = unsafe { &mut *file.cast::<Handle>() };
    handle.sqlite.result_code(failed, || {
        handle.choice.check()?;
        if let SqliteFile::Database(db) = &mut handle.file {
            db.follow_fork()?;
        }
        call(&mut handle.file)
    })
}

/// The same for a call that means nothing to a journal.
///
/// # Safety
/// See [`with`].
unsafe fn with_database(
    file: *mut sqlite3_file,
    failed: c_int,
    call: impl FnOnce(&mut DatabaseAccess) -> Result<c_int, SqliteError>,
) -> c_int {
    // SAFETY: the caller vouches for it.
    unsafe {
        with(file, failed, |file| if let SqliteFile::Database(db) = file { call(db) } else { Ok(ffi::SQLITE_OK) })
    }
}

unsafe extern "C" fn close(file: *mut sqlite3_file) -> c_int {
    // SAFETY: the file is an open handle, and SQLite does not use it again.
    let Handle { sqlite, file, .. } = unsafe { file.cast::<Handle>().read() };
    sqlite.result_code(ffi::SQLITE_IOERR_CLOSE, || {
        if let SqliteFile::Database(db) = file {
            db.close();
        }
        Ok(ffi::SQLITE_OK)
    })
}

unsafe extern "C" fn read(file: *mut sqlite3_file, out: *mut c_void, len: c_int, offset: i64) -> c_int {
    // SAFETY: `out` has `len` bytes, which are initialized here. SQLite expects zeros behind the file's end.
    let out = unsafe {
        out.write_bytes(0, len as usize);
        std::slice::from_raw_parts_mut(out.cast::<u8>(), len as usize)
    };
    let call = |file: &mut SqliteFile| {
        let read = match file {
            SqliteFile::Database(db) => db.read_at(offset as u64, out)?,
            SqliteFile::Journal(file) | SqliteFile::Temporary(file) => file.read_at(offset as u64, out)?,
            SqliteFile::SuperJournal => 0,
        };
        Ok(if read < out.len() { ffi::SQLITE_IOERR_SHORT_READ } else { ffi::SQLITE_OK })
    };
    // SAFETY: this is a method.
    unsafe { with(file, ffi::SQLITE_IOERR_READ, call) }
}

const NO_WAL: &str = "a stored database has no WAL mode. After `PRAGMA journal_mode=WAL` without a schema, SQLite \
    commits it separately from the other databases of a transaction: use `PRAGMA main.journal_mode=WAL`";

unsafe extern "C" fn write(file: *mut sqlite3_file, bytes: *const c_void, len: c_int, offset: i64) -> c_int {
    // SAFETY: the file is an open handle.
    let sqlite = unsafe { (*file.cast::<Handle>()).sqlite };
    let call = |file: &mut SqliteFile| {
        // SAFETY: SQLite passes `len` bytes.
        let passed = || unsafe { std::slice::from_raw_parts(bytes.cast::<u8>(), len as usize) };
        // The backup API and a pragma for all attached databases write a header that says WAL. With exclusive locking SQLite never
        // reads it again, and would ask for a WAL from then on. So the header is corrected in SQLite's cache.
        if matches!(file, SqliteFile::Database(_)) && is_wal_header(offset as u64, passed()) {
            // SAFETY: SQLite writes a database's header from a page that it has allocated, and waits for this call.
            hide_wal(0, unsafe { std::slice::from_raw_parts_mut(bytes.cast_mut().cast(), len as usize) });
            sqlite.warn(NO_WAL);
        }
        let bytes = passed();
        match file {
            SqliteFile::Database(db) => db.write_at(offset as u64, bytes)?,
            SqliteFile::Journal(journal) => journal.write_at(offset as u64, attached::without_super_journal(bytes))?,
            SqliteFile::Temporary(file) => file.write_at(offset as u64, bytes)?,
            SqliteFile::SuperJournal => attached::check_journals(bytes)?,
        }
        Ok(ffi::SQLITE_OK)
    };
    // SAFETY: this is a method.
    unsafe { with(file, ffi::SQLITE_IOERR_WRITE, call) }
}

unsafe extern "C" fn truncate(file: *mut sqlite3_file, len: i64) -> c_int {
    let call = |file: &mut SqliteFile| {
        match file {
            SqliteFile::Database(db) => db.set_len(len as u64)?,
            SqliteFile::Journal(file) | SqliteFile::Temporary(file) => file.set_len(len as u64)?,
            SqliteFile::SuperJournal => (),
        }
        Ok(ffi::SQLITE_OK)
    };
    // SAFETY: this is a method.
    unsafe { with(file, ffi::SQLITE_IOERR_TRUNCATE, call) }
}

/// [`file_control`] has committed already. It is called with `synchronous=OFF`, too, and this method is not.
unsafe extern "C" fn sync(_: *mut sqlite3_file, _: c_int) -> c_int {
    ffi::SQLITE_OK
}

unsafe extern "C" fn file_size(file: *mut sqlite3_file, out: *mut i64) -> c_int {
    // SAFETY: this is a method, and `out` is valid.
    unsafe {
        with(file, ffi::SQLITE_IOERR_FSTAT, |file| {
            *out = match file {
                SqliteFile::Database(db) => db.len()?,
                SqliteFile::Journal(file) | SqliteFile::Temporary(file) => file.size(),
                SqliteFile::SuperJournal => 0,
            } as i64;
            Ok(ffi::SQLITE_OK)
        })
    }
}

unsafe extern "C" fn lock(file: *mut sqlite3_file, level: c_int) -> c_int {
    // SAFETY: this is a method.
    unsafe { with_database(file, ffi::SQLITE_IOERR_LOCK, |db| db.lock(level)) }
}

unsafe extern "C" fn unlock(file: *mut sqlite3_file, level: c_int) -> c_int {
    // SAFETY: this is a method.
    unsafe { with_database(file, ffi::SQLITE_IOERR_UNLOCK, |db| db.unlock(level).map(|()| ffi::SQLITE_OK)) }
}

unsafe extern "C" fn check_reserved_lock(file: *mut sqlite3_file, out: *mut c_int) -> c_int {
    // SAFETY: this is a method, and `out` is valid.
    unsafe {
        with_database(file, ffi::SQLITE_IOERR_CHECKRESERVEDLOCK, |db| {
            *out = c_int::from(db.has_writer());
            Ok(ffi::SQLITE_OK)
        })
    }
}

unsafe extern "C" fn file_control(file: *mut sqlite3_file, operation: c_int, argument: *mut c_void) -> c_int {
    // SAFETY: the file is an open handle.
    if matches!(unsafe { &(*file.cast::<Handle>()).file }, SqliteFile::Temporary(_)) {
        return ffi::SQLITE_NOTFOUND;
    }
    match operation {
        // SAFETY: the argument points to the address of the connection. The file is an open handle.
        ffi::SQLITE_FCNTL_PDB => unsafe {
            (*file.cast::<Handle>()).choice.set_connection(*argument.cast::<usize>());
            ffi::SQLITE_OK
        },
        // It comes when all pages are written.
        // SAFETY: this is a method. The argument is null, or the name of a super-journal, which ends with a zero.
        ffi::SQLITE_FCNTL_SYNC => unsafe {
            let super_journal = (!argument.is_null()).then(|| CStr::from_ptr(argument.cast()).to_bytes());
            with_database(file, ffi::SQLITE_IOERR_FSYNC, |db| db.sync(super_journal).map(|()| ffi::SQLITE_OK))
        },
        // It comes last, also if no page has changed. Before it SQLite may cut off pages that are not in use.
        // SAFETY: this is a method.
        ffi::SQLITE_FCNTL_COMMIT_PHASETWO => unsafe {
            with_database(file, ffi::SQLITE_IOERR_FSYNC, |db| db.end_commit().map(|()| ffi::SQLITE_OK))
        },
        // SAFETY: the argument is three strings: a place for an answer, the pragma's name, and its value or null. The value
        // is a copy that SQLite has allocated for this call, and the new one is no longer.
        ffi::SQLITE_FCNTL_PRAGMA => unsafe {
            let [_, name, value] = *argument.cast::<[*mut c_char; 3]>();
            if !value.is_null() {
                let asked = CStr::from_ptr(value).to_bytes();
                let len = asked.len();
                if let Some(mode) = journal_mode_for(CStr::from_ptr(name).to_bytes(), asked) {
                    value.copy_from_nonoverlapping(mode.as_ptr().cast(), len);
                }
            }
            ffi::SQLITE_NOTFOUND
        },
        // SAFETY: the argument is a 64-bit number, which takes the limit. Nothing is ever mapped.
        ffi::SQLITE_FCNTL_MMAP_SIZE => unsafe {
            argument.cast::<i64>().write(0);
            ffi::SQLITE_OK
        },
        // SAFETY: the argument is a place for a string that SQLite frees. The file is an open handle.
        ffi::SQLITE_FCNTL_VFSNAME => unsafe {
            argument.cast::<*mut c_char>().write(((*file.cast::<Handle>()).sqlite.mprintf)(c"quorate".as_ptr()));
            ffi::SQLITE_OK
        },
        _ => ffi::SQLITE_NOTFOUND,
    }
}

/// The journal mode that takes the place of the one in a pragma. SQLite accepts the beginning of a mode's name, so the new
/// name is cut to the length of the old one.
fn journal_mode_for(name: &[u8], value: &[u8]) -> Option<&'static str> {
    const MODES: [(&str, &str); 3] = [
        // With exclusive locking it hides a commit without changes from the VFS, so a takeover would go unseen.
        ("persist", "truncate"),
        // Without a journal a statement that fails leaves half of its changes.
        ("off", "delete"),
        // SQLite takes an unknown mode for a question.
        ("wal", "???"),
    ];
    let value = value.to_ascii_lowercase();
    let is_switch = name.eq_ignore_ascii_case(b"journal_mode") && !value.is_empty();
    MODES.iter().find(|(mode, _)| is_switch && mode.as_bytes().starts_with(&value)).map(|(_, other)| *other)
}

unsafe extern "C" fn sector_size(_: *mut sqlite3_file) -> c_int {
    512
}

unsafe extern "C" fn device_characteristics(_: *mut sqlite3_file) -> c_int {
    ffi::SQLITE_IOCAP_POWERSAFE_OVERWRITE | ffi::SQLITE_IOCAP_SAFE_APPEND | ffi::SQLITE_IOCAP_SEQUENTIAL
}
