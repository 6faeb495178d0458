//! Temporary files of all other VFSs: SQLite's own, such as `unix` and `unix-dotfile`, and those of the program.
//!
//! A connection opens its temporary files through the VFS of its main database. If that database is ordinary or in memory,
//! rows of an attached volume reach that VFS directly. So a hook before each `xOpen` takes over those files, and stores them
//! through the same VFS. It does so before any volume is unlocked, because a file may get such rows later.
#![allow(unsafe_code, reason = "SQLite is a C library")]

use crate::engine::seal::key_store::has_unlocked_volume;
use crate::os;
use crate::sqlite::error::SqliteError;
use crate::sqlite::methods::{Handle, SqliteFile};
use crate::sqlite::process_state::{locked, volumes};
use crate::sqlite::sqlite_api::SqliteApi;
use crate::sqlite::temporary::{TemporaryFile, UnnamedFile};
use libsqlite3_sys::{self as ffi, sqlite3_file, sqlite3_io_methods, sqlite3_vfs};
use std::ffi::{CStr, OsStr, c_char, c_int};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::ptr::fn_addr_eq;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

type Open = unsafe extern "C" fn(*mut sqlite3_vfs, *const c_char, *mut sqlite3_file, c_int, *mut c_int) -> c_int;

macro_rules! hooks {
    ($($at:literal)*) => { [$(hook::<$at>),*] };
}

/// A hook for each `xOpen` of a process. None takes a lock, so a forked child can open files whatever its parent did.
static HOOKS: [Open; 32] =
    hooks!(0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22 23 24 25 26 27 28 29 30 31);
static HOOKED: [OnceLock<HookedOpen>; 32] = [const { OnceLock::new() }; 32];

/// An `xOpen` behind a hook. Several VFSs may share it.
struct HookedOpen {
    sqlite: SqliteApi,
    open: Open,
    /// The temporary files that were open before the first hook of its SQLite. They cannot be encrypted.
    plain_files: Vec<(u64, PathBuf)>,
    /// It has opened a temporary file that the hook could not take over.
    was_bypassed: AtomicBool,
}

/// The bytes at the beginning of a file in which a leaf is looked for.
const SEARCHED_BYTES: usize = 2 << 20;

/// The inode and the former name of each of SQLite's open temporary files.
fn temporary_files() -> Vec<(u64, PathBuf)> {
    let mut files = Vec::new();
    for (path, name) in os::process::unnamed_files() {
        // Newer versions of SQLite create them without a name, like other programs do. Some systems tell no name.
        let is_sqlites = match name.file_name().map(OsStr::as_encoded_bytes) {
            None | Some([b'#', ..]) => has_leaf_page(&path),
            Some(name) => name.starts_with(b"etilqs_"),
        };
        if is_sqlites && let Ok(metadata) = path.metadata() {
            files.push((metadata.ino(), name));
        }
    }
    files
}

/// Whether one of a file's first pages looks like a leaf of a table or an index, at any page size of SQLite.
fn has_leaf_page(path: &Path) -> bool {
    let mut bytes = vec![0; SEARCHED_BYTES];
    // On a Mac this descriptor shares its position with the original.
    let Ok(len) = std::fs::File::open(path).and_then(|file| file.read_at(&mut bytes, 0)) else { return false };
    (9..=16).any(|bits| bytes[..len].chunks_exact(1 << bits).any(is_leaf_page))
}

fn is_leaf_page(page: &[u8]) -> bool {
    const HEADER: usize = 8;
    const FRAGMENTED_MAX: u8 = 60;
    let number = |at: usize| usize::from(u16::from_be_bytes([page[at], page[at + 1]]));
    let cells = number(3);
    let contents = number(5)..page.len();
    if !matches!(page[0], 10 | 13) || page[7] > FRAGMENTED_MAX || contents.is_empty() {
        return false;
    }
    let offsets = || (0..cells).map(|cell| number(HEADER + 2 * cell));
    HEADER + 2 * cells <= contents.start
        && offsets().all(|offset| contents.contains(&offset))
        && offsets().any(|offset| offset == contents.start)
}

/// Puts a hook before each VFS that has none yet.
pub(super) fn hook_all(sqlite: SqliteApi) -> Result<(), SqliteError> {
    /// `SQLITE_MUTEX_STATIC_MAIN`, which guards the list of VFSs.
    const LIST_MUTEX: c_int = 2;
    if !cfg!(feature = "encrypt") {
        return Ok(());
    }
    let mut seen = locked(&volumes().hooked);
    let mut result = Ok(());
    // SAFETY: the default VFS is the first in the list. Under the mutex all in the list are valid, and writable because
    // SQLite links them. Their names end with a zero. The hook is set by one store of an aligned word: another thread reads
    // either function, and both stay valid.
    unsafe {
        let mut vfs = (sqlite.vfs_find)(std::ptr::null());
        let mutex = (sqlite.mutex_alloc)(LIST_MUTEX);
        (sqlite.mutex_enter)(mutex);
        while !vfs.is_null() {
            let name = CStr::from_ptr((*vfs).zName);
            if let Some(open) = (*vfs).xOpen.filter(|_| !name.to_bytes().starts_with(b"quorate")) {
                let is_new = seen.insert((vfs.addr(), name.into()));
                match hook_for(sqlite, open, is_new) {
                    Ok(hook) => (&raw mut (*vfs).xOpen).write_volatile(Some(hook)),
                    Err(e) => {
                        seen.remove(&(vfs.addr(), name.into()));
                        result = Err(e);
                    }
                }
            }
            vfs = (*vfs).pNext;
        }
        (sqlite.mutex_leave)(mutex);
    }
    result
}

/// The function that a VFS should have in place of `open`.
fn hook_for(sqlite: SqliteApi, open: Open, is_new: bool) -> Result<Open, SqliteError> {
    let mut is_first = true;
    for (place, hook) in HOOKED.iter().zip(HOOKS) {
        match place.get() {
            Some(known) if fn_addr_eq(known.open, open) || fn_addr_eq(hook, open) => return Ok(hook),
            Some(known) => is_first &= !fn_addr_eq(known.sqlite.vfs_find, sqlite.vfs_find),
            None if is_new => {
                let plain_files = if is_first { temporary_files() } else { Vec::new() };
                place.get_or_init(|| HookedOpen { sqlite, open, plain_files, was_bypassed: AtomicBool::new(false) });
                return Ok(hook);
            }
            None => break,
        }
    }
    // A VFS that had a hook has since got another one before it, such as that of a second copy of this library.
    if is_new { Err(SqliteError::Register(ffi::SQLITE_FULL)) } else { Ok(open) }
}

/// Fails if rows of an encrypted volume could reach a temporary file that no hook has taken over.
pub(super) fn check_no_plain_file(sqlite: SqliteApi) -> Result<(), SqliteError> {
    // The program may have registered a VFS since the last call.
    let hooked = hook_all(sqlite);
    if !has_unlocked_volume() {
        return Ok(());
    }
    let has_plain_file = |known: &HookedOpen| {
        known.was_bypassed.load(Ordering::SeqCst)
            || !known.plain_files.is_empty() && temporary_files().iter().any(|file| known.plain_files.contains(file))
    };
    let mut own =
        HOOKED.iter().filter_map(OnceLock::get).filter(|known| fn_addr_eq(known.sqlite.vfs_find, sqlite.vfs_find));
    if own.any(has_plain_file) { Err(SqliteError::PlainTemporaryFile) } else { hooked }
}

unsafe extern "C" fn hook<const AT: usize>(
    vfs: *mut sqlite3_vfs,
    name: *const c_char,
    file: *mut sqlite3_file,
    flags: c_int,
    out_flags: *mut c_int,
) -> c_int {
    // SAFETY: these are the arguments of an `xOpen`.
    unsafe { HOOKED[AT].wait().open(vfs, name, file, flags, out_flags) }
}

impl HookedOpen {
    /// # Safety
    /// The arguments are those of a call of this `xOpen`.
    unsafe fn open(
        &'static self,
        vfs: *mut sqlite3_vfs,
        name: *const c_char,
        file: *mut sqlite3_file,
        flags: c_int,
        out_flags: *mut c_int,
    ) -> c_int {
        // SAFETY: `file` has `szOsFile` aligned bytes, and `out_flags` is null or valid. A VFS outlives its files.
        unsafe {
            if name.is_null() && (*vfs).szOsFile as usize >= size_of::<Handle>() {
                let vfs = vfs.expose_provenance();
                let create = move || OtherVfsFile::open(self.open, std::ptr::with_exposed_provenance_mut(vfs), flags);
                let temporary = TemporaryFile::backed_by(0, Box::new(move || Ok(Box::new(create()?))));
                file.cast::<Handle>().write(Handle::new(&self.sqlite, SqliteFile::Temporary(Box::new(temporary))));
                if let Some(out_flags) = out_flags.as_mut() {
                    *out_flags = flags;
                }
                return ffi::SQLITE_OK;
            }
            if name.is_null() {
                if has_unlocked_volume() {
                    (*file).pMethods = std::ptr::null();
                    return self.sqlite.result_code(ffi::SQLITE_CANTOPEN, || Err(SqliteError::PlainTemporaryFile));
                }
                self.was_bypassed.store(true, Ordering::SeqCst);
            }
            (self.open)(vfs, name, file, flags, out_flags)
        }
    }
}

/// An open `sqlite3_file` of another VFS, in memory with SQLite's alignment.
struct OtherVfsFile(Box<[u64]>);

fn checked(code: Option<c_int>) -> io::Result<()> {
    match code.unwrap_or(ffi::SQLITE_MISUSE) {
        ffi::SQLITE_OK => Ok(()),
        ffi::SQLITE_FULL => Err(io::ErrorKind::StorageFull.into()),
        code => Err(io::Error::other(format!("SQLite reports result code {code}"))),
    }
}

impl OtherVfsFile {
    /// # Safety
    /// `vfs` is valid until the file is dropped, and `open` is its `xOpen`.
    unsafe fn open(open: Open, vfs: *mut sqlite3_vfs, flags: c_int) -> io::Result<OtherVfsFile> {
        // SAFETY: the file has the size that the VFS asks for. A null name asks for a temporary file.
        unsafe {
            let mut file = OtherVfsFile(vec![0; ((*vfs).szOsFile as usize).div_ceil(8)].into());
            checked(Some(open(vfs, std::ptr::null(), file.0.as_mut_ptr().cast(), flags, &mut 0)))?;
            Ok(file)
        }
    }

    /// Calls a method. `call` returns its result code, or None if the file lacks it.
    fn call(&mut self, call: impl FnOnce(&sqlite3_io_methods, *mut sqlite3_file) -> Option<c_int>) -> io::Result<()> {
        let file = self.0.as_mut_ptr().cast::<sqlite3_file>();
        // SAFETY: the memory begins with the pointer to the methods, which is null unless the file is open.
        checked(unsafe { (*file).pMethods.as_ref() }.and_then(|methods| call(methods, file)))
    }
}

impl UnnamedFile for OtherVfsFile {
    fn read(&mut self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let len = out.len() as c_int;
        // SAFETY: the file is open, and `out` has this length.
        self.call(|methods, file| Some(unsafe { methods.xRead?(file, out.as_mut_ptr().cast(), len, offset as i64) }))
    }

    fn write(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let len = bytes.len() as c_int;
        // SAFETY: the file is open, and `bytes` has this length.
        self.call(|methods, file| Some(unsafe { methods.xWrite?(file, bytes.as_ptr().cast(), len, offset as i64) }))
    }

    fn resize(&mut self, len: u64) -> io::Result<()> {
        // SAFETY: the file is open.
        self.call(|methods, file| Some(unsafe { methods.xTruncate?(file, len as i64) }))
    }
}

impl Drop for OtherVfsFile {
    fn drop(&mut self) {
        // SAFETY: the file is not used again. An error loses nothing, because the contents end with the file.
        drop(self.call(|methods, file| Some(unsafe { methods.xClose?(file) })));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_is_recognized_at_each_page_size_and_text_is_not() {
        let dir = tempfile::tempdir().unwrap();
        for page_size in (9..=16).map(|bits| 1 << bits) {
            let path = dir.path().join(format!("{page_size}.db"));
            let db = rusqlite::Connection::open(&path).unwrap();
            let fill = "CREATE TABLE t AS SELECT 'a row'";
            db.execute_batch(&format!("PRAGMA synchronous = OFF; PRAGMA page_size = {page_size}; {fill}")).unwrap();
            assert!(has_leaf_page(&path), "{page_size}");
        }
        let text = dir.path().join("text");
        std::fs::write(&text, "\n 12 lines of a log\r\n".repeat(100_000)).unwrap();
        assert!(!has_leaf_page(&text));
    }
}
