//! Temporary files of SQLite's own VFS, `unix`, which knows the directory that the user has chosen for them.
//!
//! A connection opens its temporary files through the VFS of its main database. If that database is ordinary or in memory,
//! rows of an attached volume reach `unix` directly. So a hook before its `xOpen` takes over those files, too. It
//! does so before any volume is unlocked, because a file may get such rows later.
#![allow(unsafe_code, reason = "SQLite is a C library")]

use crate::engine::seal::key_store::has_unlocked_volume;
use crate::os;
use crate::sqlite::error::SqliteError;
use crate::sqlite::methods::{Handle, SqliteFile};
use crate::sqlite::sqlite_api::SqliteApi;
use crate::sqlite::temporary::{TemporaryFile, UnnamedFile};
use libsqlite3_sys::{self as ffi, sqlite3_file, sqlite3_io_methods, sqlite3_vfs};
use std::ffi::{OsStr, c_char, c_int};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

type Open = unsafe extern "C" fn(*mut sqlite3_vfs, *const c_char, *mut sqlite3_file, c_int, *mut c_int) -> c_int;

/// A hook for each SQLite of a process. None takes a lock, so a forked child can open files whatever its parent did.
static HOOKS: [Open; 8] = [hook::<0>, hook::<1>, hook::<2>, hook::<3>, hook::<4>, hook::<5>, hook::<6>, hook::<7>];
static HOOKED: [OnceLock<UnixVfs>; 8] = [const { OnceLock::new() }; 8];

/// The `unix` VFS of one SQLite.
pub(super) struct UnixVfs {
    sqlite: SqliteApi,
    /// Its `xOpen` without the hook.
    open: Open,
    /// The temporary files that were open before the hook. They cannot be encrypted.
    plain_files: Vec<(u64, PathBuf)>,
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

impl UnixVfs {
    /// Installs the hook, once for each SQLite. The caller holds the lock for registering.
    pub fn hook(sqlite: SqliteApi) -> Result<&'static UnixVfs, SqliteError> {
        let mut known = HOOKED.iter().filter_map(OnceLock::get);
        if let Some(unix) = known.find(|unix| std::ptr::fn_addr_eq(unix.sqlite.vfs_find, sqlite.vfs_find)) {
            return Ok(unix);
        }
        // SAFETY: the name ends with a zero.
        let raw = unsafe { (sqlite.vfs_find)(c"unix".as_ptr()) };
        // SAFETY: a registered VFS is valid.
        let unix = unsafe { raw.as_ref() }.filter(|unix| unix.szOsFile as usize >= size_of::<Handle>());
        let open = unix.and_then(|unix| unix.xOpen).ok_or(SqliteError::Register(ffi::SQLITE_ERROR))?;
        let at =
            HOOKED.iter().position(|place| place.get().is_none()).ok_or(SqliteError::Register(ffi::SQLITE_FULL))?;
        let unix = HOOKED[at].get_or_init(|| UnixVfs { sqlite, open, plain_files: temporary_files() });
        // SAFETY: a registered VFS is writable, because SQLite links it into a list. This is one store of an aligned word.
        // Another thread reads either function, and both are valid for ever.
        unsafe { (&raw mut (*raw).xOpen).write_volatile(Some(HOOKS[at])) };
        Ok(unix)
    }

    /// Fails if rows of an encrypted volume could reach a temporary file that was opened before the hook.
    pub fn check_no_plain_file(&self) -> Result<(), SqliteError> {
        if self.plain_files.is_empty() || !has_unlocked_volume() {
            return Ok(());
        }
        if temporary_files().iter().any(|file| self.plain_files.contains(file)) {
            return Err(SqliteError::PlainTemporaryFile);
        }
        Ok(())
    }

    /// Answers an `xOpen` without a name.
    ///
    /// # Safety
    /// `file` has room for a [`Handle`], and `out_flags` is null or valid.
    pub unsafe fn open_temporary(&'static self, file: *mut sqlite3_file, flags: c_int, out_flags: *mut c_int) -> c_int {
        let temporary = TemporaryFile::backed_by(0, Box::new(move || Ok(Box::new(UnixFile::open(self, flags)?))));
        // SAFETY: the caller vouches for both.
        unsafe {
            file.cast::<Handle>().write(Handle::new(&self.sqlite, SqliteFile::Temporary(Box::new(temporary))));
            if let Some(out_flags) = out_flags.as_mut() {
                *out_flags = flags;
            }
        }
        ffi::SQLITE_OK
    }
}

unsafe extern "C" fn hook<const AT: usize>(
    vfs: *mut sqlite3_vfs,
    name: *const c_char,
    file: *mut sqlite3_file,
    flags: c_int,
    out_flags: *mut c_int,
) -> c_int {
    let unix = HOOKED[AT].wait();
    // SAFETY: these are the arguments of an `xOpen` of `unix`, whose files are large enough for a handle.
    unsafe {
        if name.is_null() && cfg!(feature = "encrypt") {
            unix.open_temporary(file, flags, out_flags)
        } else {
            (unix.open)(vfs, name, file, flags, out_flags)
        }
    }
}

/// An open `sqlite3_file` of `unix`, in memory with SQLite's alignment.
struct UnixFile(Box<[u64]>);

fn checked(code: Option<c_int>) -> io::Result<()> {
    match code.unwrap_or(ffi::SQLITE_MISUSE) {
        ffi::SQLITE_OK => Ok(()),
        ffi::SQLITE_FULL => Err(io::ErrorKind::StorageFull.into()),
        code => Err(io::Error::other(format!("SQLite reports result code {code}"))),
    }
}

impl UnixFile {
    fn open(unix: &UnixVfs, flags: c_int) -> io::Result<UnixFile> {
        // SAFETY: the name ends with a zero.
        let vfs = unsafe { (unix.sqlite.vfs_find)(c"unix".as_ptr()) };
        // SAFETY: a registered VFS is valid.
        let size = unsafe { vfs.as_ref() }.ok_or(io::ErrorKind::NotFound)?.szOsFile as usize;
        let mut file = UnixFile(vec![0; size.div_ceil(8)].into());
        // SAFETY: the file has the size that the VFS asks for. A null name asks for a temporary file.
        checked(Some(unsafe { (unix.open)(vfs, std::ptr::null(), file.0.as_mut_ptr().cast(), flags, &mut 0) }))?;
        Ok(file)
    }

    /// Calls a method. `call` returns its result code, or None if the file lacks it.
    fn call(&mut self, call: impl FnOnce(&sqlite3_io_methods, *mut sqlite3_file) -> Option<c_int>) -> io::Result<()> {
        let file = self.0.as_mut_ptr().cast::<sqlite3_file>();
        // SAFETY: the memory begins with the pointer to the methods, which is null unless the file is open.
        checked(unsafe { (*file).pMethods.as_ref() }.and_then(|methods| call(methods, file)))
    }
}

impl UnnamedFile for UnixFile {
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

impl Drop for UnixFile {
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
