//! The `sqlite3_vfs`: it opens databases in a store and their journals in memory. Temporary files, the clock and
//! randomness are left to SQLite's own VFS.
#![allow(unsafe_code, reason = "SQLite is a C library")]

use crate::sqlite::access::Access;
use crate::sqlite::error::SqliteError;
use crate::sqlite::host::SqliteApi;
use crate::sqlite::methods::{Handle, SqliteFile};
use crate::sqlite::process::{locked, volumes};
use crate::sqlite::source::{Source, WeakSource};
use crate::sqlite::{attached, extension, names};
use arc_swap::{ArcSwap, ArcSwapOption};
use libsqlite3_sys::{self as ffi, sqlite3_file, sqlite3_vfs};
use std::ffi::{CStr, c_char, c_int};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A longer rollback journal moves from memory to a temporary file, which is never synced. So does one that takes a
/// sixteenth of the memory limit.
const JOURNAL_MAX: usize = 64 << 20;

/// Drivers add URI parameters of their own, so unknown ones are ignored. These cause a warning, because the user may expect
/// a fork or a past state and would write to the live database instead.
const MISTAKEN_FOR_FORK: [&CStr; 8] = [c"branch", c"snapshot", c"at", c"Fork", c"FORK", c"forks", c"frok", c"fokr"];

/// Only the first warning goes to standard error, because a connection pool opens the same URI many times.
fn warn_of_ignored(host: &SqliteApi, key: &CStr) {
    static HAS_WARNED: AtomicBool = AtomicBool::new(false);
    let text =
        format!("the URI parameter {key:?} is ignored, so this is the live database: to open a fork, use fork=NAME");
    if HAS_WARNED.swap(true, Ordering::Relaxed) { host.warn(&text) } else { host.warn_user(&text) }
}

/// A registered VFS. It is never freed, because SQLite may use it at any time.
pub(super) struct Vfs {
    name: &'static str,
    pub host: SqliteApi,
    /// None in the extension, where URIs name the stores.
    store: Option<ArcSwap<WeakSource>>,
}

/// A forked child goes on with them, so they have no lock of their own.
static REGISTERED: ArcSwapOption<Vec<&'static Vfs>> = ArcSwapOption::const_empty();

fn registered() -> Vec<&'static Vfs> {
    REGISTERED.load_full().as_deref().cloned().unwrap_or_default()
}

/// See [`register`](super::register).
pub(super) fn register_store(host: SqliteApi, store: &Source) -> Result<&'static str, SqliteError> {
    let _alone = locked(&volumes().registering);
    let mut free = None;
    for (name, place) in registered().into_iter().filter_map(|vfs| Some((vfs.name, vfs.store.as_ref()?))) {
        let other = place.load_full();
        if other.is(store) {
            return Ok(name);
        }
        free = free.or((!other.is_open()).then_some((name, place)));
    }
    let Some((name, place)) = free else { return add(host, Some(WeakSource::of(store))) };
    place.store(Arc::new(WeakSource::of(store)));
    Ok(name)
}

/// Registers the VFS of the extension, once in each SQLite of the process.
pub(super) fn register_by_uri(host: SqliteApi) -> Result<(), SqliteError> {
    let _alone = locked(&volumes().registering);
    let has_it = |vfs: &&Vfs| std::ptr::fn_addr_eq(vfs.host.vfs_register, host.vfs_register);
    if registered().iter().any(has_it) { Ok(()) } else { add(host, None).map(drop) }
}

fn add(host: SqliteApi, store: Option<WeakSource>) -> Result<&'static str, SqliteError> {
    let mut registered = registered();
    // SAFETY: the result is null or SQLite's own VFS, which is static.
    let unix = unsafe { (host.vfs_find)(c"unix".as_ptr()).as_ref() }.ok_or(SqliteError::Register(ffi::SQLITE_ERROR))?;
    let c_name = if registered.is_empty() || store.is_none() {
        "quorate\0"
    } else {
        format!("quorate-{}\0", registered.len() + 1).leak()
    };
    let (name, store) = (c_name.trim_end_matches('\0'), store.map(ArcSwap::from_pointee));
    let vfs: &Vfs = Box::leak(Box::new(Vfs { name, host, store }));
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
    match unsafe { (host.vfs_register)(Box::into_raw(Box::new(raw)), 0) } {
        ffi::SQLITE_OK => registered.push(vfs),
        code => return Err(SqliteError::Register(code)),
    }
    REGISTERED.store(Some(Arc::new(registered)));
    Ok(name)
}

impl Vfs {
    /// `volume`, `fork`, `pack`, `stagger`, `settled` and `linger` are parameters of the database's URI.
    fn open_database(
        &self,
        name: &CStr,
        [volume, fork, pack, stagger, settled, linger]: [Option<&CStr>; 6],
        flags: c_int,
    ) -> Result<Access, SqliteError> {
        let name = name.to_str().map_err(|_| SqliteError::Name)?;
        let may_create = flags & ffi::SQLITE_OPEN_CREATE != 0;
        let is_settled = switch("settled", settled)?.unwrap_or(false);
        let (store, path) = match &self.store {
            Some(store) => {
                let store = store.load().upgrade().ok_or(SqliteError::StoreClosed)?;
                volume.or(fork).map_or(Ok(()), |_| store.check_is_at(names::directories(volume, fork)?))?;
                (store, name)
            }
            None => {
                let switches = [switch("pack", pack)?, switch("stagger", stagger)?];
                let linger = switch("linger", linger)?;
                let (paths, path) = (names::directories(volume, fork)?, names::path_in(name));
                if flags & ffi::SQLITE_OPEN_READONLY == 0 {
                    return Access::share(extension::connect(&paths, switches, linger)?, path, may_create, is_settled);
                }
                (extension::join(paths, switches)?, path)
            }
        };
        match store {
            Source::Store(store) => Access::open(store, path, may_create),
            Source::Member(member) => {
                if let Some(unsettled) = member.member().unsettled() {
                    let how = if is_settled || unsettled.is_synchronous {
                        "left out"
                    } else {
                        "included, and settled=1 leaves them out"
                    };
                    self.host.warn(&format!("{unsettled}; they are {how}"));
                }
                Ok(Access::join(member, path, may_create)?.settled(is_settled))
            }
        }
    }
}

/// The value of a parameter, in one of SQLite's words for true and false.
fn switch(name: &'static str, value: Option<&CStr>) -> Result<Option<bool>, SqliteError> {
    let Some(value) = value else { return Ok(None) };
    match &*value.to_bytes().to_ascii_lowercase() {
        b"1" | b"yes" | b"true" | b"on" => Ok(Some(true)),
        b"0" | b"no" | b"false" | b"off" => Ok(Some(false)),
        _ => Err(SqliteError::Switch(name, value.to_string_lossy().into())),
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
            let unix = (vfs.host.vfs_find)(c"unix".as_ptr());
            let open = unix.as_ref().and_then(|unix| unix.xOpen);
            return open.map_or(ffi::SQLITE_CANTOPEN, |open| open(unix, name, file, flags, out_flags));
        }
        vfs.host.answer(ffi::SQLITE_CANTOPEN, || {
            let opened = if flags & ffi::SQLITE_OPEN_MAIN_DB != 0 {
                let has = |key: &CStr| !(vfs.host.uri_parameter)(name, key.as_ptr()).is_null();
                if let Some(key) = MISTAKEN_FOR_FORK.into_iter().find(|key| has(key) && !has(c"fork")) {
                    warn_of_ignored(&vfs.host, key);
                }
                let values = [c"volume", c"fork", c"pack", c"stagger", c"settled", c"linger"]
                    .map(|key| (vfs.host.uri_parameter)(name, key.as_ptr()));
                let values = values.map(|value| (!value.is_null()).then(|| CStr::from_ptr(value)));
                SqliteFile::Database(Box::new(vfs.open_database(CStr::from_ptr(name), values, flags)?))
            } else if flags & ffi::SQLITE_OPEN_SUPER_JOURNAL != 0 {
                attached::begin(CStr::from_ptr(name).to_bytes());
                SqliteFile::SuperJournal
            } else if flags & ffi::SQLITE_OPEN_MAIN_JOURNAL != 0 {
                SqliteFile::Journal(tempfile::spooled_tempfile(
                    crate::base::memory::share(JOURNAL_MAX as u64, 16) as usize
                ))
            } else {
                return Err(SqliteError::Wal);
            };
            file.cast::<Handle>().write(Handle::new(vfs, opened));
            if let Some(out_flags) = out_flags.as_mut() {
                *out_flags = flags;
            }
            Ok(ffi::SQLITE_OK)
        })
    }
}

/// The pause of SQLite's busy handler. It counts in full, even if the turn to write has come earlier.
unsafe extern "C" fn sleep(_: *mut sqlite3_vfs, micros: c_int) -> c_int {
    crate::sqlite::shared::pause(std::time::Duration::from_micros(micros.max(0) as u64));
    micros
}

/// SQLite deletes only journals, and those are gone once they are closed. For a super-journal this is the commit.
unsafe extern "C" fn delete(raw: *mut sqlite3_vfs, name: *const c_char, _: c_int) -> c_int {
    // SAFETY: `raw` was made by `add`, and `name` ends with a zero.
    let (vfs, name) = unsafe { (&*(*raw).pAppData.cast::<Vfs>(), CStr::from_ptr(name)) };
    vfs.host.answer(ffi::SQLITE_IOERR_FSYNC, || attached::delete(name.to_bytes()).map(|()| ffi::SQLITE_OK))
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

/// A name is the path in the store as it is. In the extension it must tell volumes apart as well: see [`names`].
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
        let mut full = Vec::new();
        let path = CStr::from_ptr(name).to_bytes_with_nul();
        if vfs.store.is_none() {
            let values = [c"volume", c"fork"].map(|key| (vfs.host.uri_parameter)(name, key.as_ptr()));
            let [volume, fork] = values.map(|value| (!value.is_null()).then(|| CStr::from_ptr(value)));
            // Without a volume the open fails, and tells why.
            full = names::prefix(names::directories(volume, fork).ok(), path).into_bytes();
        }
        full.extend(path);
        if full.len() > capacity as usize {
            return ffi::SQLITE_CANTOPEN;
        }
        out.copy_from(full.as_ptr().cast(), full.len());
    }
    ffi::SQLITE_OK
}
