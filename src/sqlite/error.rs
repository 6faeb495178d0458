//! The errors of the VFS, and their result codes.

use crate::error::ErrorKind;
use crate::error::OpenError;
use crate::error::kind::of_own_call;
use crate::store::error::StoreError;
use libsqlite3_sys as ffi;
use std::cell::Cell;
use std::ffi::c_int;

/// Why an SQLite call on a store failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SqliteError {
    /// The store could not be opened, read or written.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// SQLite has refused the VFS, with this result code.
    #[error("SQLite rejected the VFS with result code {0}: check that it is initialized and has memory")]
    Register(i32),
    /// All handles of the VFS's store were dropped.
    #[error("the store of this VFS is closed: keep a handle to it until the connection is open")]
    StoreClosed,
    /// The loadable extension was not told where the volume is.
    #[error("no volume was specified: open `file:NAME?vfs=quorate&volume=DIR`, or set QUORATE_VOLUME")]
    NoVolume,
    /// A URI names a volume, and the VFS belongs to another one.
    #[error("the URI specifies a different volume than this VFS uses: omit `volume`, or use the loadable extension")]
    OtherVolume,
    /// The transaction has changed a stored database, and the ordinary one with this journal. A crash could commit only
    /// one of them, so nothing was committed.
    #[error(
        "the transaction writes a stored database together with an ordinary one ({0:?}), which cannot be atomic, and was rolled back: commit them one after the other, the ordinary one without BEGIN IMMEDIATE"
    )]
    MixedCommit(String),
    /// The transaction has changed databases of several volumes, or several stored ones alongside an ordinary main database.
    #[error(
        "the transaction cannot be atomic, and was rolled back: a transaction can change several stored databases only if they and the main database are in one volume"
    )]
    NotAtomic,
    /// This parameter of a URI has this value, which is neither true nor false.
    #[error("the URI has {0}={1:?}: use {0}=1 or {0}=0")]
    Switch(&'static str, String),
    /// A parameter of a URI seems to choose a volume, a fork or a past state, and cannot be obeyed. Nothing was opened.
    #[error("the URI parameter {name:?} {why}")]
    #[non_exhaustive]
    Parameter {
        /// Its name. The value is left out, because it may be a secret.
        name: String,
        /// The cause, and what to do.
        why: &'static str,
    },
    /// The name of a database is not UTF-8.
    #[error("the name of the database is not UTF-8: choose another")]
    Name,
    /// The name of a new database leads out of the store, as in `VACUUM INTO '/backup/app.db'`. Nothing was created.
    #[error(
        "{0:?} looks like an ordinary file, but would be created inside the volume: in SQL, write 'file:/full/path?vfs=unix' for an ordinary file, or use a relative name for a stored one"
    )]
    OutsideName(String),
    /// The store has a journal of the database as a file. The database may be incomplete without it.
    #[error(
        "{0:?} may hold changes to the database: `quorate export` both files, remove the journal here, and load them with `quorate sqlite --import`"
    )]
    Journal(String),
    /// SQLite has asked for a write-ahead log.
    #[error("a database in a store has no write-ahead log, and needs none: leave its journal mode as it is")]
    Wal,
    /// The volume was rewound. The connection's schema may be wrong now, and SQLite cannot always tell.
    #[error("the volume was rewound to a past state: close the connection and open it again")]
    Rewound,
    /// The database's file was replaced while the connection had a lock, as it always has in exclusive locking mode.
    #[error("the database file was replaced while this connection had it locked: close it and open it again")]
    Replaced,
    /// A member that is not the writer has tried to write.
    #[error(
        "another process is the volume's writer, so this one can only read: run the statement in that process, or stop it if it does not run statements (a mount, for example)"
    )]
    NotWriter,
    /// The transaction was meant for the process that writes the volume, and was not committed.
    #[error("the volume's writer did not commit the transaction: {why}")]
    Writer {
        /// The cause is a lack of space.
        is_full: bool,
        /// The cause.
        why: String,
    },
    /// The writer had begun the commit, and no writer has reported its outcome since, for this reason.
    #[error("the outcome of the commit is not known ({0}): check the database once its writer is working again")]
    InDoubt(String),
    /// SQLite has written without a lock.
    #[error("a database in a store cannot be written without locks: remove `nolock` from its URI")]
    NoLock,
    /// A write has failed, and the transaction continued.
    #[error("an earlier write in the transaction failed: run the transaction again")]
    Aborted,
    /// The temporary file of a large transaction or sort has failed.
    #[error("the temporary file of a large transaction or sort: {0}; check the directory in TMPDIR")]
    Temporary(#[from] std::io::Error),
    /// The process has opened an encrypted volume, and SQLite has a temporary file from before the VFS was registered.
    #[error(
        "a temporary file of SQLite cannot be encrypted, because it is from before the VFS was registered, or of a VFS whose `szOsFile` is too small: register the VFS or load the extension first, close the connection that has that file, or set `PRAGMA temp_store = MEMORY`"
    )]
    PlainTemporaryFile,
}

impl SqliteError {
    /// The error's kind, which indicates how to respond. After [`ErrorKind::Reopen`] open the connection again, too.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Store(e) => e.kind(),
            Self::Temporary(e) => of_own_call(e),
            Self::NotWriter => ErrorKind::NotWriter,
            Self::StoreClosed | Self::Rewound | Self::Replaced => ErrorKind::Reopen,
            Self::Writer { is_full: true, .. } => ErrorKind::Full,
            Self::InDoubt(_) => ErrorKind::OutcomeUnknown,
            Self::Register(_) | Self::Writer { .. } => ErrorKind::Unavailable,
            Self::NoVolume
            | Self::OtherVolume
            | Self::MixedCommit(_)
            | Self::NotAtomic
            | Self::Switch(..)
            | Self::Parameter { .. }
            | Self::Name
            | Self::OutsideName(_)
            | Self::Journal(_)
            | Self::Wal
            | Self::NoLock
            | Self::PlainTemporaryFile
            | Self::Aborted => ErrorKind::Invalid,
        }
    }
}

impl SqliteError {
    /// The result code, if it is a more exact one than that of the failed call.
    pub(super) fn code(&self) -> Option<c_int> {
        match self {
            SqliteError::Store(e) if e.is_full() => Some(ffi::SQLITE_FULL),
            SqliteError::Store(StoreError::Open(OpenError::Locked { .. } | OpenError::Outbid { .. })) => {
                Some(ffi::SQLITE_BUSY)
            }
            SqliteError::Temporary(e) if e.kind() == std::io::ErrorKind::StorageFull => Some(ffi::SQLITE_FULL),
            SqliteError::Writer { is_full: true, .. } => Some(ffi::SQLITE_FULL),
            SqliteError::NotWriter | SqliteError::NoLock => Some(ffi::SQLITE_READONLY),
            _ => None,
        }
    }

    /// Keeps the error for [`last_error`]. The error that has aborted a transaction tells more than those after it.
    pub(super) fn keep(self) {
        // This fails only while the thread exits. `last_error` then returns nothing.
        let _ = LAST.try_with(|last| {
            let cause = match last.take() {
                Some(earlier) if matches!(self, SqliteError::Aborted) => earlier,
                _ => self,
            };
            last.set(Some(cause));
        });
    }
}

thread_local! {
    static LAST: Cell<Option<SqliteError>> = const { Cell::new(None) };
}

/// Takes the last error of a VFS in this thread. SQLite itself says only "disk I/O error" or the like. Its error log
/// gets each of these errors as text.
pub fn last_error() -> Option<SqliteError> {
    LAST.try_with(Cell::take).ok().flatten()
}
