//! Keeps a driver that ignores URIs from writing an ordinary file in the place of a stored database.
//!
//! Such a driver passes `file:app.db?vfs=quorate&volume=db` to the default VFS as the name of a file. So the extension puts
//! a check before that VFS's `xFullPathname`, which sees each name first. A new default VFS would miss `ATTACH` on the
//! connections that are open already. A check in `xOpen` would miss a name that has lost its first part to a `..`.
#![allow(unsafe_code, reason = "SQLite is a C library")]

use crate::base::printable::printable;
use crate::sqlite::sqlite_api::SqliteApi;
use libsqlite3_sys::{self as ffi, sqlite3_vfs};
use std::ffi::{CStr, c_char, c_int};
use std::sync::OnceLock;

type FullPathname = unsafe extern "C" fn(*mut sqlite3_vfs, *const c_char, c_int, *mut c_char) -> c_int;

/// A check for each SQLite of a process. None takes a lock, so a forked child can open files whatever its parent did.
static CHECKS: [FullPathname; 8] =
    [check::<0>, check::<1>, check::<2>, check::<3>, check::<4>, check::<5>, check::<6>, check::<7>];
/// The function that each check stands before, and its SQLite.
static CHECKED: [OnceLock<(FullPathname, SqliteApi)>; 8] = [const { OnceLock::new() }; 8];

/// Makes the default VFS of this SQLite refuse the names that were meant as URIs of stored databases.
pub(super) fn refuse(sqlite: SqliteApi) {
    // SAFETY: a null name asks for the default VFS.
    let vfs = unsafe { (sqlite.vfs_find)(std::ptr::null()) };
    // SAFETY: a registered VFS is valid.
    let Some(current) = unsafe { vfs.as_ref() }.and_then(|vfs| vfs.xFullPathname) else { return };
    if CHECKS.iter().any(|check| std::ptr::fn_addr_eq(*check, current)) {
        return;
    }
    match CHECKED.iter().position(|place| std::ptr::fn_addr_eq(place.get_or_init(|| (current, sqlite)).0, current)) {
        // SAFETY: a registered VFS is writable, because SQLite links it into a list. This is one store of an aligned
        // word, as in SQLite's own `xSetSystemCall`. Another thread reads either function, and both are valid for ever.
        Some(at) => unsafe { (&raw mut (*vfs).xFullPathname).write_volatile(Some(CHECKS[at])) },
        None => sqlite.warn("the process has more than 8 copies of SQLite: this one may treat a URI as a file name"),
    }
}

unsafe extern "C" fn check<const AT: usize>(
    vfs: *mut sqlite3_vfs,
    name: *const c_char,
    capacity: c_int,
    out: *mut c_char,
) -> c_int {
    let (full_pathname, sqlite) = CHECKED[AT].wait();
    // SAFETY: SQLite passes a name that ends with a zero.
    let text = unsafe { CStr::from_ptr(name) }.to_string_lossy();
    // The name may be intended, and have nothing to do with a volume.
    if is_uri_without_query(&text) {
        sqlite.warn_user(&format!(
            "{} is an ordinary file outside any volume: if it was meant as a URI, enable URIs in the driver (SQLAlchemy: \
             uri=true)",
            printable(&text)
        ));
    }
    if names_this_vfs(&text) {
        // Other parameters may be secrets of the driver.
        let name = printable(text.split('?').next().unwrap_or_default());
        sqlite.warn(&format!(
            "{name}?… was treated as an ordinary file: enable URIs in the driver, and start the name with `file:`"
        ));
        return ffi::SQLITE_CANTOPEN;
    }
    // SAFETY: these are the arguments that SQLite has meant for this function.
    unsafe { full_pathname(vfs, name, capacity, out) }
}

/// Whether a file's name has the parameter `vfs=quorate`. A program may have put a directory before the URI.
fn names_this_vfs(name: &str) -> bool {
    name.split_once('?').is_some_and(|(_, query)| query.split(['?', '&', '#']).any(|pair| pair == "vfs=quorate"))
}

/// Whether this would create a file such as `file:app.db`. Unless URIs are enabled, SQLAlchemy removes the parameters.
fn is_uri_without_query(name: &str) -> bool {
    let path = std::path::Path::new(name);
    let is_uri = path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"file:"));
    is_uri && !name.contains('?') && !path.exists()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_uri_without_parameters_is_reported_unless_that_file_exists() {
        let dir = tempfile::tempdir().unwrap();
        let name = format!("{}/file:app.db", dir.path().display());
        assert!(is_uri_without_query(&name) && !is_uri_without_query("/data/app.db"));
        std::fs::write(&name, "").unwrap();
        assert!(!is_uri_without_query(&name));
    }

    #[test]
    fn only_a_name_with_the_parameter_is_refused() {
        for (name, is_refused) in [
            ("file:app.db?vfs=quorate&volume=db", true),
            ("file:app.db?volume=../../db&vfs=quorate", true),
            ("/why?/file:app.db?vfs=quorate", true),
            ("app.db?vfs=quorate#end", true),
            ("app.db", false),
            ("vfs=quorate", false),
            ("file:app.db?vfs=unix", false),
            ("app.db?vfs=quorate.old", false),
        ] {
            assert_eq!(names_this_vfs(name), is_refused, "{name}");
        }
    }
}
