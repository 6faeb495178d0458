//! The program has a SQLite database of its own, and attaches one of an encrypted volume to it.

use crate::common::{dir, in_own_process};
use quorate::sqlite::{SqliteError, last_error, register};
use quorate::{Keys, Options, Secret, Store};
use rusqlite::{Connection, OpenFlags, ffi};
use std::ffi::CStr;

const SECRET: &str = "a secret of the volume";

/// The number of the open files without a name, and of those among them that show the secret.
fn temporary_files() -> (usize, usize) {
    let descriptors = std::fs::read_dir("/proc/self/fd").unwrap().map(|entry| entry.unwrap().path());
    let is_unnamed = |name: &str| name.ends_with(" (deleted)") && !name.starts_with("/memfd:");
    let unnamed = descriptors.filter(|path| path.read_link().is_ok_and(|name| is_unnamed(&name.to_string_lossy())));
    let contents: Vec<_> = unnamed.map(|path| std::fs::read(path).unwrap()).collect();
    (contents.len(), contents.iter().filter(|bytes| String::from_utf8_lossy(bytes).contains(SECRET)).count())
}

/// Registers a VFS of the program, which does its I/O without any other.
fn register_own(name: &'static CStr, mut vfs: ffi::sqlite3_vfs) {
    (vfs.zName, vfs.pNext) = (name.as_ptr(), std::ptr::null_mut());
    // SAFETY: the VFS and its name live for ever.
    assert_eq!(unsafe { ffi::sqlite3_vfs_register(Box::into_raw(Box::new(vfs)), 0) }, ffi::SQLITE_OK);
}

#[test]
fn temporary_files_are_encrypted_under_every_vfs() {
    if !in_own_process(temporary_files_are_encrypted_under_every_vfs) {
        return;
    }
    // SAFETY: SQLite's own VFS is static.
    let untouched = unsafe { *ffi::sqlite3_vfs_find(c"unix-none".as_ptr()) };
    register_own(c"early", untouched);
    let (temp, own) = (dir(), dir());
    let store = Store::create(temp.path(), &Options::default().keys(Keys::secret(Secret::new(&[1; 32])))).unwrap();
    let uri = format!("file:db?vfs={}", register(&store).unwrap());
    let rows =
        format!("WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 3000) SELECT '{SECRET}' || i FROM n");
    Connection::open(&uri).unwrap().execute_batch(&format!("CREATE TABLE t AS {rows}")).unwrap();
    register_own(c"late", untouched);

    for vfs in ["late", "early", "unix", "unix-dotfile", "unix-excl", "unix-none"] {
        let db = Connection::open_with_flags_and_vfs(own.path().join(vfs), OpenFlags::default(), vfs).unwrap();
        db.execute_batch(&format!("ATTACH '{uri}' AS stored; PRAGMA temp_store = FILE; PRAGMA temp.cache_size = 2"))
            .unwrap();
        db.execute_batch("CREATE TEMP TABLE copy AS SELECT * FROM stored.t").unwrap();
        assert_eq!(temporary_files(), (1, 0), "{vfs}");
        let same = "SELECT count(*) FROM (SELECT * FROM copy INTERSECT SELECT * FROM stored.t)";
        assert_eq!(db.query_row(same, [], |row| row.get(0)), Ok(3000), "{vfs}");
    }

    // The hook has no room in the files of this VFS.
    register_own(c"small", ffi::sqlite3_vfs { szOsFile: 8, ..untouched });
    drop(Connection::open(&uri).unwrap());
    let mut file = ffi::sqlite3_file { pMethods: std::ptr::null() };
    // SAFETY: the VFS lives for ever, and the call is refused before it reaches one that needs a larger file.
    let opened = unsafe {
        let small = ffi::sqlite3_vfs_find(c"small".as_ptr());
        (*small).xOpen.unwrap()(small, std::ptr::null(), &mut file, ffi::SQLITE_OPEN_TEMP_DB, std::ptr::null_mut())
    };
    assert!(opened != ffi::SQLITE_OK && matches!(last_error(), Some(SqliteError::PlainTemporaryFile)));
}
