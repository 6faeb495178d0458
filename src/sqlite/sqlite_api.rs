//! The SQLite that uses the VFS: the one that is linked, or the one that has loaded the extension.
#![allow(unsafe_code, reason = "SQLite is a C library")]

use crate::base::printable::printable;
use crate::health::panics;
use crate::sqlite::error::SqliteError;
use crate::store::error::StoreError;
use libsqlite3_sys as ffi;
use std::ffi::{CString, c_char, c_int};
use std::sync::atomic::{AtomicBool, Ordering};

/// The functions of SQLite that the VFS calls.
#[derive(Clone, Copy)]
pub(super) struct SqliteApi {
    pub mprintf: unsafe extern "C" fn(*const c_char, ...) -> *mut c_char,
    pub mutex_alloc: unsafe extern "C" fn(c_int) -> *mut ffi::sqlite3_mutex,
    pub mutex_enter: unsafe extern "C" fn(*mut ffi::sqlite3_mutex),
    pub mutex_leave: unsafe extern "C" fn(*mut ffi::sqlite3_mutex),
    pub vfs_find: unsafe extern "C" fn(*const c_char) -> *mut ffi::sqlite3_vfs,
    pub vfs_register: unsafe extern "C" fn(*mut ffi::sqlite3_vfs, c_int) -> c_int,
    pub log: unsafe extern "C" fn(c_int, *const c_char, ...),
}

impl SqliteApi {
    pub const LINKED: SqliteApi = SqliteApi {
        mprintf: ffi::sqlite3_mprintf,
        mutex_alloc: ffi::sqlite3_mutex_alloc,
        mutex_enter: ffi::sqlite3_mutex_enter,
        mutex_leave: ffi::sqlite3_mutex_leave,
        vfs_find: ffi::sqlite3_vfs_find,
        vfs_register: ffi::sqlite3_vfs_register,
        log: ffi::sqlite3_log,
    };

    /// Writes a warning to SQLite's error log.
    pub fn warn(&self, text: &str) {
        self.log_message(ffi::SQLITE_WARNING, text);
    }

    /// Also writes the warning to standard error, because data is about to go to the wrong place.
    pub fn warn_user(&self, text: &str) {
        if !logs_to_stderr() {
            write_to_stderr(text);
        }
        self.warn(text);
    }

    /// Writes the cause of the first refused URI to standard error. Most drivers cannot show it, and a connection pool
    /// opens the same URI many times.
    pub fn show_refused_uri(error: &SqliteError) {
        static WAS_SHOWN: AtomicBool = AtomicBool::new(false);
        if !logs_to_stderr() && !WAS_SHOWN.swap(true, Ordering::Relaxed) {
            write_to_stderr(&printable(error));
        }
    }

    fn log_message(&self, code: c_int, text: &str) {
        if logs_to_stderr() {
            write_to_stderr(text);
        }
        let text = CString::new(text).unwrap_or_default();
        // SAFETY: the format takes one string, and both end with a zero.
        unsafe { (self.log)(code, c"quorate: %s".as_ptr(), text.as_ptr()) };
    }

    /// The result code of `call`. It is `failed` after a panic, or after an error that has no code of its own.
    pub fn result_code(&self, failed: c_int, call: impl FnOnce() -> Result<c_int, SqliteError>) -> c_int {
        let e = match panics::caught(call) {
            Ok(Ok(code)) => return code,
            Ok(Err(e)) => e,
            Err(panic) => StoreError::Other(panic.into()).into(),
        };
        let code = e.code().unwrap_or(failed);
        self.log_message(code, &printable(&e));
        e.keep();
        code
    }
}

/// Most drivers cannot read SQLite's error log, so `QUORATE_LOG=1` copies its lines to standard error.
fn logs_to_stderr() -> bool {
    std::env::var_os("QUORATE_LOG").is_some_and(|value| !value.is_empty() && value != "0")
}

fn write_to_stderr(text: &str) {
    let line = format!("quorate: {text}\n");
    // SAFETY: the line has this length. Unlike `eprintln` the call takes no lock, which a fork may leave held.
    unsafe { libc::write(libc::STDERR_FILENO, line.as_ptr().cast(), line.len()) };
}
