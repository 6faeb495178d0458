//! The few calls of SQLite that the command needs. A dependency on rusqlite would tie the crate's users to one version.
#![allow(unsafe_code, reason = "SQLite is a C library")]

use crate::cli_error::{CliError, at_path};
use libsqlite3_sys as ffi;
use serde_json::Value;
use std::ffi::{CStr, CString, c_char, c_int};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::ptr::{null, null_mut};

/// An open database.
pub struct SqliteConnection {
    db: *mut ffi::sqlite3,
    name: String,
}

/// A value of a row. A blob is written as in SQL: `x'00ff'`.
pub struct RowValue {
    pub column: String,
    /// As it is stored, so it may not be UTF-8.
    pub text: Vec<u8>,
    /// Text that is not UTF-8 is written like a blob.
    pub value: Value,
}

/// The progress of a statement.
pub enum StatementStep {
    /// `writes`: the statement may change the database, and has not committed yet.
    Row { values: Vec<RowValue>, writes: bool },
    /// The statement has succeeded, and has committed unless a transaction is open.
    Done,
}

/// A prepared statement; null for a comment.
struct Statement(*mut ffi::sqlite3_stmt);

/// The URI of a name, in which no character has a meaning.
pub fn uri(name: &[u8]) -> String {
    format!("file:{}", percent_encoding::percent_encode(name, percent_encoding::NON_ALPHANUMERIC))
}

/// Whether the text ends with a whole statement.
pub fn is_complete(sql: &[u8]) -> bool {
    // SAFETY: the text ends with a zero.
    c_text(sql).map_or(true, |sql| unsafe { ffi::sqlite3_complete(sql.as_ptr()) } != 0)
}

fn c_text(text: &[u8]) -> Result<CString, CliError> {
    CString::new(text).map_err(|_| CliError::new("the SQL contains a zero byte: save it as UTF-8"))
}

/// # Safety
/// `text` is null or ends with a zero.
unsafe fn owned(text: *const c_char) -> String {
    // SAFETY: the caller vouches for it.
    if text.is_null() { String::new() } else { unsafe { CStr::from_ptr(text) }.to_string_lossy().into_owned() }
}

impl SqliteConnection {
    /// Opens a database of a VFS, and makes it if there is none.
    pub fn open(name: &str, vfs: &str) -> Result<SqliteConnection, CliError> {
        if name == ":memory:" {
            return Err(CliError::usage("SQLite does not store a database named :memory:; choose another name"));
        }
        SqliteConnection::of(name.as_bytes(), &format!("vfs={vfs}"))
    }

    /// Opens an ordinary database, and begins to read one state of it.
    pub fn read_file(path: &Path) -> Result<SqliteConnection, CliError> {
        let path = path.canonicalize().map_err(at_path(path))?;
        let db = SqliteConnection::of(path.as_os_str().as_bytes(), "mode=rw")?;
        db.execute(b"PRAGMA busy_timeout = 10000; BEGIN; SELECT count(*) FROM sqlite_schema", |_| Ok(()))?;
        Ok(db)
    }

    fn of(name: &[u8], parameter: &str) -> Result<SqliteConnection, CliError> {
        let uri = c_text(format!("{}?{parameter}", uri(name)).as_bytes())?;
        let mut opened = SqliteConnection { db: null_mut(), name: String::from_utf8_lossy(name).into_owned() };
        let flags = ffi::SQLITE_OPEN_URI | ffi::SQLITE_OPEN_READWRITE | ffi::SQLITE_OPEN_CREATE;
        // SAFETY: the URI ends with a zero. The handle is closed by `drop`, also after an error.
        let code = unsafe { ffi::sqlite3_open_v2(uri.as_ptr(), &raw mut opened.db, flags, null()) };
        opened.check(code).map(|()| opened)
    }

    fn check(&self, code: c_int) -> Result<(), CliError> {
        if matches!(code, ffi::SQLITE_OK | ffi::SQLITE_DONE) {
            return Ok(());
        }
        // SAFETY: the handle is open or null, and the message is copied at once.
        let message = unsafe { owned(ffi::sqlite3_errmsg(self.db)) };
        let cause = quorate::sqlite::last_error().map_or(String::new(), |cause| format!(": {cause}"));
        Err(CliError::new(format!("{}: {message}{cause}", self.name)))
    }

    pub fn is_in_transaction(&self) -> bool {
        // SAFETY: the handle is open.
        unsafe { ffi::sqlite3_get_autocommit(self.db) == 0 }
    }

    /// Runs statements, and passes their rows to `each`.
    pub fn execute(
        &self,
        sql: &[u8],
        mut each: impl FnMut(Vec<RowValue>) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        self.execute_in_steps(
            sql,
            |step| if let StatementStep::Row { values, .. } = step { each(values) } else { Ok(()) },
        )
    }

    /// Runs statements, and passes their steps to `each`. A statement that writes is rolled back if `each` fails for a row.
    pub fn execute_in_steps(
        &self,
        sql: &[u8],
        mut each: impl FnMut(StatementStep) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        let sql = c_text(sql)?;
        let mut rest = sql.as_ptr();
        // SAFETY: the handle is open. SQLite moves `rest` within `sql`, up to its zero. Cells are read from a row only.
        unsafe {
            while *rest != 0 {
                let mut statement = Statement(null_mut());
                self.check(ffi::sqlite3_prepare_v2(self.db, rest, -1, &raw mut statement.0, &raw mut rest))?;
                while !statement.0.is_null() {
                    let code = ffi::sqlite3_step(statement.0);
                    if code != ffi::SQLITE_ROW {
                        self.check(code)?;
                        each(StatementStep::Done)?;
                        break;
                    }
                    let values = (0..ffi::sqlite3_column_count(statement.0)).map(|i| statement.cell(i)).collect();
                    let writes = ffi::sqlite3_stmt_readonly(statement.0) == 0;
                    let taken = each(StatementStep::Row { values, writes });
                    if taken.is_err() && writes {
                        // SQLite commits a statement that is merely abandoned.
                        ffi::sqlite3_interrupt(self.db);
                        ffi::sqlite3_step(statement.0);
                    }
                    taken?;
                }
            }
        }
        Ok(())
    }

    /// Replaces the database by a copy of another one, in one transaction.
    pub fn copy_from(&self, source: &SqliteConnection) -> Result<(), CliError> {
        // SAFETY: both handles are open, and the backup ends here.
        unsafe {
            let backup = ffi::sqlite3_backup_init(self.db, c"main".as_ptr(), source.db, c"main".as_ptr());
            if backup.is_null() {
                return self.check(ffi::SQLITE_ERROR);
            }
            let copied = ffi::sqlite3_backup_step(backup, -1);
            self.check(ffi::sqlite3_backup_finish(backup)).and_then(|()| self.check(copied))
        }
    }
}

impl Statement {
    /// # Safety
    /// The statement stands on a row with a column `i`.
    unsafe fn cell(&self, i: c_int) -> RowValue {
        // SAFETY: the caller vouches for the column. Its bytes are copied before the next conversion.
        unsafe {
            let kind = ffi::sqlite3_column_type(self.0, i);
            let is_blob = kind == ffi::SQLITE_BLOB;
            let at =
                if is_blob { ffi::sqlite3_column_blob(self.0, i).cast() } else { ffi::sqlite3_column_text(self.0, i) };
            let len = ffi::sqlite3_column_bytes(self.0, i) as usize;
            let bytes = if at.is_null() { &[] } else { std::slice::from_raw_parts(at, len) };
            let hex = || format!("x'{}'", quorate::named::to_hex(bytes));
            let text = if is_blob { hex().into_bytes() } else { bytes.to_vec() };
            let value = match kind {
                ffi::SQLITE_NULL => Value::Null,
                ffi::SQLITE_INTEGER => ffi::sqlite3_column_int64(self.0, i).into(),
                ffi::SQLITE_FLOAT if !text.ends_with(b"Inf") => ffi::sqlite3_column_double(self.0, i).into(),
                _ => String::from_utf8(text.clone()).unwrap_or_else(|_| hex()).into(),
            };
            RowValue { column: owned(ffi::sqlite3_column_name(self.0, i)), text, value }
        }
    }
}

impl Drop for Statement {
    fn drop(&mut self) {
        // SAFETY: the statement is prepared or null, and is not used again.
        unsafe { ffi::sqlite3_finalize(self.0) };
    }
}

impl Drop for SqliteConnection {
    fn drop(&mut self) {
        // SAFETY: the handle is open or null, has no statements, and is not used again.
        unsafe { ffi::sqlite3_close(self.db) };
    }
}
