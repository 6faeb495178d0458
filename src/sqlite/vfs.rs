//! The `sqlite3_vfs`: it opens databases in a store and their journals in memory. The clock and randomness are
//! left to SQLite's own VFS.
#![allow(unsafe_code, reason = "SQLite is a C library")]

use crate::sqlite::database_access::DatabaseAccess;
use crate::sqlite::database_source::{DatabaseSource, WeakDatabaseSource};
use crate::sqlite::error::SqliteError;
use crate::sqlite::fork_connections::VolumeChoice;
use crate::sqlite::methods::{Handle, SqliteFile};
use crate::sqlite::parameters::{UriParameters, switch};
use crate::sqlite::process_state::{locked, volumes};
use crate::sqlite::sqlite_api::SqliteApi;
use crate::sqlite::stored_names::stored_name;
use crate::sqlite::temporary::TemporaryFile;
use crate::sqlite::{attached, extension, full_names, other_vfs};
use arc_swap::{ArcSwap, ArcSwapOption};
use libsqlite3_sys::{self as ffi, sqlite3_file, sqlite3_vfs};
use std::ffi::{CStr, c_char, c_int};
use std::sync::Arc;

/// A longer rollback journal moves from memory to a temporary file, which is never synced. So does one that takes a
/// sixteenth of the memory limit.
const JOURNAL_MAX: u64 = 64 << 20;

/// A registered VFS. It is never freed, because SQLite may use it at any time.
struct Vfs {
    name: &'static str,
    sqlite: SqliteApi,
    /// None in the extension, where URIs name the stores.
    store: Option<ArcSwap<WeakDatabaseSource>>,
}

/// All registered VFSs. The list has no lock, because a forked child continues to use it.
static REGISTERED: ArcSwapOption<Vec<&'static Vfs>> = ArcSwapOption::const_empty();

fn registered() -> Vec<&'static Vfs> {
    REGISTERED.load_full().as_deref().cloned().unwrap_or_default()
}

/// See [`register`](super::register).
pub(super) fn register_store(sqlite: SqliteApi, store: &DatabaseSource) -> Result<&'static str, SqliteError> {
    let _guard = locked(&volumes().registering);
    let mut free = None;
    for (name, place) in registered().into_iter().filter_map(|vfs| Some((vfs.name, vfs.store.as_ref()?))) {
        let other = place.load_full();
        if other.is(store) {
            return Ok(name);
        }
        if free.is_none() && !other.is_open() {
            free = Some((name, place));
        }
    }
    let Some((name, place)) = free else { return add(sqlite, Some(WeakDatabaseSource::of(store))) };
    place.store(Arc::new(WeakDatabaseSource::of(store)));
    Ok(name)
}

/// Registers the VFS of the extension, once in each SQLite of the process.
pub(super) fn register_by_uri(sqlite: SqliteApi) -> Result<(), SqliteError> {
    let _guard = locked(&volumes().registering);
    let is_registered = |vfs: &&Vfs| std::ptr::fn_addr_eq(vfs.sqlite.vfs_register, sqlite.vfs_register);
    if registered().iter().any(is_registered) { Ok(()) } else { add(sqlite, None).map(drop) }
}

fn add(sqlite: SqliteApi, store: Option<WeakDatabaseSource>) -> Result<&'static str, SqliteError> {
    let mut registered = registered();
    other_vfs::hook_all(sqlite)?;
    // SAFETY: the result is null or SQLite's own VFS, which is static.
    let unix =
        unsafe { (sqlite.vfs_find)(c"unix".as_ptr()).as_ref() }.ok_or(SqliteError::Register(ffi::SQLITE_ERROR))?;
    let c_name = if registered.is_empty() || store.is_none() {
        "quorate\0"
    } else {
        format!("quorate-{}\0", registered.len() + 1).leak()
    };
    let name = c_name.trim_end_matches('\0');
    let store = store.map(ArcSwap::from_pointee);
    let vfs: &Vfs = Box::leak(Box::new(Vfs { name, sqlite, store }));
    // The functions that stay those of `unix` do not look at their VFS.
    let raw = sqlite3_vfs {
        iVersion: 2,
        szOsFile: unix.szOsFile.max(size_of::<Handle>() as c_int),
        pNext: std::ptr::null_mut(),
        zName: c_name.as_ptr().cast(),
        pAppData: std::ptr::from_ref(vfs).cast_mut().cast(),
        xOpen: Some(open),
        xDelete: Some(delete),
        xAccess: Some(access),
        xSleep: Some(sleep),
        xFullPathname: Some(full_pathname),
        ..*unix
    };
    // SAFETY: the VFS and all that it points to live for ever.
    match unsafe { (sqlite.vfs_register)(Box::into_raw(Box::new(raw)), 0) } {
        ffi::SQLITE_OK => registered.push(vfs),
        code => return Err(SqliteError::Register(code)),
    }
    REGISTERED.store(Some(Arc::new(registered)));
    Ok(name)
}

impl Vfs {
    /// The parameters of a database's URI.
    ///
    /// # Safety
    /// `name` is the name of a database as SQLite passes it to a VFS: behind its zero come names and values that each end
    /// with a zero, and then an empty name.
    unsafe fn parameters<'a>(&self, name: *const c_char) -> Result<UriParameters<'a>, SqliteError> {
        let mut next = name;
        // SAFETY: the caller vouches for the layout. `sqlite3_uri_key` would need SQLite 3.31.
        let mut take = || unsafe {
            let text = CStr::from_ptr(next);
            next = next.add(text.count_bytes() + 1);
            text
        };
        let _path = take();
        let mut pairs = Vec::new();
        loop {
            let key = take();
            if key.is_empty() {
                break;
            }
            pairs.push((key, take()));
        }
        let parameters = UriParameters::parse(&pairs);
        if let (Err(error), None) = (&parameters, &self.store) {
            SqliteApi::show_refused_uri(error);
        }
        parameters
    }

    /// The store of a VFS that was registered for one. Fails if the URI names another volume or fork.
    fn own_store(store: &ArcSwap<WeakDatabaseSource>, uri: &UriParameters<'_>) -> Result<DatabaseSource, SqliteError> {
        let store = store.load().upgrade().ok_or(SqliteError::StoreClosed)?;
        if uri.volume.or(uri.fork).is_some() {
            store.check_is_at(full_names::directories(uri.volume, uri.fork)?)?;
        }
        Ok(store)
    }

    fn open_database(&self, name: &CStr, uri: &UriParameters<'_>, flags: c_int) -> Result<DatabaseAccess, SqliteError> {
        let path = full_names::path_in(name.to_str().map_err(|_| SqliteError::Name)?);
        let may_create = flags & ffi::SQLITE_OPEN_CREATE != 0;
        let is_settled = uri.settled.unwrap_or(false);
        let store = match &self.store {
            Some(store) => Vfs::own_store(store, uri)?,
            None => {
                let switches = [switch("pack", uri.pack)?, switch("stagger", uri.stagger)?];
                let linger = switch("linger", uri.linger)?;
                let paths = full_names::directories(uri.volume, uri.fork)?;
                if flags & ffi::SQLITE_OPEN_READONLY == 0 {
                    let connection = extension::connect(&paths, switches, linger)?;
                    let path = stored_name(path, uri.is_stored, || Ok(connection.member()?.read_visible()?))?;
                    return DatabaseAccess::share(connection, &path, may_create, is_settled);
                }
                extension::join(paths, switches)?
            }
        };
        match store {
            DatabaseSource::Store(store) => {
                let path = stored_name(path, uri.is_stored, || Ok(store.read()?))?;
                DatabaseAccess::open(store, &path, may_create)
            }
            DatabaseSource::Member(member) => {
                if let Some(unsettled) = member.member().unsettled() {
                    let how = if is_settled {
                        "left out"
                    } else if unsettled.is_synchronous {
                        "left out only with settled=1"
                    } else {
                        "included, and settled=1 leaves them out"
                    };
                    self.sqlite.warn(&format!("{unsettled}; they are {how}"));
                }
                let path = stored_name(path, uri.is_stored, || Ok(member.read_visible()?))?;
                DatabaseAccess::join(member, &path, may_create, is_settled)
            }
        }
    }
}

unsafe extern "C" fn open(
    raw: *mut sqlite3_vfs,
    name: *const c_char,
    file: *mut sqlite3_file,
    flags: c_int,
    out_flags: *mut c_int,
) -> c_int {
    // SAFETY: `raw` was made by `add`. `file` has `szOsFile` aligned bytes, which are enough for either VFS. `name` is
    // null or ends with a zero, and a database's name has its parameters behind it. `out_flags` is null or valid.
    unsafe {
        let vfs: &'static Vfs = &*(*raw).pAppData.cast();
        (*file).pMethods = std::ptr::null();
        if name.is_null() {
            // `unix` knows the directory that the user has chosen for temporary files, and its hook encrypts them.
            let unix = (vfs.sqlite.vfs_find)(c"unix".as_ptr());
            let open = unix.as_ref().and_then(|unix| unix.xOpen);
            return open.map_or(ffi::SQLITE_CANTOPEN, |open| open(unix, name, file, flags, out_flags));
        }
        vfs.sqlite.result_code(ffi::SQLITE_CANTOPEN, || {
            let mut choice = VolumeChoice::default();
            let opened = if flags & ffi::SQLITE_OPEN_MAIN_DB != 0 {
                let uri = vfs.parameters(name)?;
                if vfs.store.is_none() {
                    choice = VolumeChoice::of(&uri);
                }
                let database = vfs.open_database(CStr::from_ptr(name), &uri, flags)?;
                other_vfs::check_no_plain_file(vfs.sqlite)?;
                SqliteFile::Database(Box::new(database))
            } else if flags & ffi::SQLITE_OPEN_SUPER_JOURNAL != 0 {
                attached::begin(CStr::from_ptr(name).to_bytes());
                SqliteFile::SuperJournal
            } else if flags & ffi::SQLITE_OPEN_MAIN_JOURNAL != 0 {
                SqliteFile::Journal(Box::new(TemporaryFile::new(crate::base::memory::share(JOURNAL_MAX, 16))))
            } else {
                return Err(SqliteError::Wal);
            };
            let mut handle = Handle::new(&vfs.sqlite, opened);
            handle.choice = choice;
            file.cast::<Handle>().write(handle);
            if let Some(out_flags) = out_flags.as_mut() {
                *out_flags = flags;
            }
            Ok(ffi::SQLITE_OK)
        })
    }
}

/// The pause of SQLite's busy handler. It counts in full, even if the turn to write has come earlier.
unsafe extern "C" fn sleep(_: *mut sqlite3_vfs, micros: c_int) -> c_int {
    crate::sqlite::shared_store::pause(std::time::Duration::from_micros(micros.max(0) as u64));
    micros
}

/// SQLite deletes only journals, and those are gone once they are closed. For a super-journal this is the commit.
unsafe extern "C" fn delete(raw: *mut sqlite3_vfs, name: *const c_char, _: c_int) -> c_int {
    // SAFETY: `raw` was made by `add`, and `name` ends with a zero.
    let (vfs, name) = unsafe { (&*(*raw).pAppData.cast::<Vfs>(), CStr::from_ptr(name)) };
    vfs.sqlite.result_code(ffi::SQLITE_IOERR_FSYNC, || attached::delete(name.to_bytes()).map(|()| ffi::SQLITE_OK))
}

/// SQLite asks whether a journal was left behind, and none ever is. It also asks whether a directory for temporary
/// files can be written.
unsafe extern "C" fn access(_: *mut sqlite3_vfs, name: *const c_char, flags: c_int, out: *mut c_int) -> c_int {
    // SAFETY: `name` ends with a zero, and `out` is valid.
    unsafe {
        let is_writable = || rustix::fs::access(CStr::from_ptr(name), rustix::fs::Access::WRITE_OK).is_ok();
        *out = c_int::from(flags == ffi::SQLITE_ACCESS_READWRITE && is_writable());
    }
    ffi::SQLITE_OK
}

/// A full name is the path in the store, and tells volumes and states apart: see [`full_names`].
unsafe extern "C" fn full_pathname(
    raw: *mut sqlite3_vfs,
    name: *const c_char,
    capacity: c_int,
    out: *mut c_char,
) -> c_int {
    // SAFETY: `raw` was made by `add`, and `out` has `capacity` bytes. SQLite asks only for the name of a database that it
    // opens. That ends with a zero, and has its parameters behind it.
    unsafe {
        let vfs: &Vfs = &*(*raw).pAppData.cast();
        vfs.sqlite.result_code(ffi::SQLITE_CANTOPEN, || {
            // A connection that finds its name in the shared cache opens no file, so its URI is checked here.
            let uri = vfs.parameters(name)?;
            let path = CStr::from_ptr(name).to_bytes_with_nul();
            let volume = match &vfs.store {
                Some(store) if uri.volume.or(uri.fork).is_some() => Vfs::own_store(store, &uri).map(|_| Some(0))?,
                Some(_) => Some(0),
                // Without a volume the open fails, and tells why.
                None => full_names::directories(uri.volume, uri.fork).ok().map(full_names::number_of),
            };
            let mut full = full_names::prefix(volume, uri.settled == Some(true), path).into_bytes();
            full.extend(path);
            if full.len() > capacity as usize {
                return Ok(ffi::SQLITE_CANTOPEN);
            }
            out.copy_from(full.as_ptr().cast(), full.len());
            Ok(ffi::SQLITE_OK)
        })
    }
}
