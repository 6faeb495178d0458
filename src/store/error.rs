//! The errors of tables and files.

use crate::base::lsn::{Lsn, PageId};
use crate::error::{CloseError, ErrorKind, HistoryError, OpenError, ReadError, WriteError};
use crate::store::types::{DecodeError, EncodeError};

/// Why a call on a table or a file failed. [`kind`](StoreError::kind) indicates how to respond.
///
/// ```
/// # use quorate::{StoreError, Table};
/// # let store = quorate::Store::temporary()?;
/// store.insert(Table::<u64, &str>::new("users"), 7, "Ada")?.wait()?;
///
/// let wrong_types = store.get(Table::<u64, u64>::new("users"), 7);
/// assert!(matches!(wrong_types, Err(StoreError::OtherTypes { .. })));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// The volume could not be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The volume could not be closed cleanly.
    #[error(transparent)]
    Close(#[from] CloseError),
    /// The volume could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The volume could not be written.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// The past state cannot be read.
    #[error(transparent)]
    History(#[from] HistoryError),
    /// A fork could not be created, opened or removed.
    #[error(transparent)]
    Fork(Box<crate::error::ForkError>),
    /// A page has a valid checksum but invalid contents: another program has written it, or this one has a bug.
    #[error("page {page} is damaged: {what}; rewind to a state before the damage, or reload the table from a dump")]
    Damaged {
        /// The page.
        page: PageId,
        /// The fault in the page's contents.
        what: &'static str,
    },
    /// A page is in use, although no table or file refers to it.
    #[error(
        "page {0} is in use, but no table or file refers to it: another program has written it, or it was lost; rewind to an earlier state, or reload the tables from a dump"
    )]
    Unreached(PageId),
    /// Two names, given without their directories, refer to the same file or directory, and are not hard links.
    /// Releases up to 0.3.0 could cause this when they created a file in a fork or a clone.
    #[error(
        "{:?} and {:?} are the same file or directory, so one has overwritten the other; rewind to a state before the newer one was created, or export the files, check them, and import them into a new volume",
        .0[0], .0[1]
    )]
    SameFile(Box<[String; 2]>),
    /// A key or value is not of the table's type.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// A key or value cannot be stored. The call has changed nothing, and its transaction can continue.
    #[error(transparent)]
    Encode(#[from] EncodeError),
    /// The table has keys or values of other types.
    #[error(
        "table {table:?} has keys of type `{}` and values of type `{}`, but was opened with `{}` and `{}`: open it \
         with its stored types",
        .stored[0], .stored[1], .asked[0], .asked[1]
    )]
    OtherTypes {
        /// The table's name.
        table: String,
        /// The table's stored key type and value type.
        stored: [String; 2],
        /// The key type and value type with which the table was opened.
        asked: [String; 2],
    },
    /// The table's `Json` or `Postcard` type has changed, so that stored values would not read as they were meant. Or it
    /// is a `Postcard` type in which such a change could not be noticed.
    #[error(
        "table {table:?} cannot be opened with this type, because `{field}` {change}; to store another type, read \
         the values with the one that wrote them, and rewrite the table"
    )]
    ChangedType {
        /// The table's name.
        table: String,
        /// The path of the field or variant, such as `value.address.city`.
        field: String,
        /// What has changed about it.
        change: String,
    },
    /// A key, or the name of a table or file, is longer than a quarter of a page.
    #[error(
        "a key is {len} bytes long, but the maximum for this volume's page size is {most}: shorten it, or use its hash as the key. The names of tables and files are keys, too"
    )]
    KeyTooLong {
        /// The key's length in bytes.
        len: usize,
        /// The maximum length of a key, in bytes.
        most: usize,
    },
    /// A file or value would exceed the maximum length.
    #[error("{len} bytes exceeds the maximum size of a file or value ({most}): check the offset and the length")]
    TooLong {
        /// The length that the file or value would have.
        len: u64,
        /// The maximum length of a file or value, in bytes.
        most: u64,
    },
    /// A value does not fit into memory.
    #[error("a value of {len} bytes does not fit in memory: read it in parts with `ReadTable::reader`")]
    NoMemory {
        /// The value's length in bytes.
        len: u64,
    },
    /// The transaction read something that another one has changed since. Nothing was written.
    #[error(
        "another transaction has changed what this one read: run it again. `Store::update` retries automatically, but \
         gives up if its closure commits to the tables that it reads, waits for such a commit, or takes much longer \
         each time"
    )]
    Conflict,
    /// The parts of a transaction that must stay in memory exceed a quarter of the process's memory limit. These are its
    /// lists of tables, files and removed ranges. Nothing was written.
    #[error(
        "the transaction needs more than {most} bytes of memory for its tables, files and removed ranges: raise the \
         memory limit of the process"
    )]
    TooLarge {
        /// The limit, in bytes.
        most: u64,
    },
    /// A write transaction has read more file data than can be checked for conflicts.
    #[error(
        "the transaction has read more than {most} pages: use `Store::read` for data that does not need to be current"
    )]
    ReadTooMuch {
        /// The limit, in pages.
        most: usize,
    },
    /// Page 0 of the volume belongs to another program.
    #[error("the volume holds the pages of another program, not tables: create a separate volume for tables")]
    NoStore,
    /// There is no such table.
    #[error("there is no table {0:?}: check the name, or write to it first")]
    NoSuchTable(String),
    /// Another handle of the table is in the way: it has written and this one tries to, it has another serde type, or the
    /// table is to be removed or renamed.
    #[error("table {0:?} is in use by another handle of this transaction: drop that handle first")]
    TableIsOpen(String),
    /// The target of a rename exists.
    #[error("table {0:?} already exists: remove it first, or choose another name")]
    TableExists(String),
    /// Names that begin with a zero byte belong to the store's own tables.
    #[error("{0:?} starts with a zero byte, which is reserved for internal tables: choose another name")]
    TableName(String),
    /// There is no such file.
    #[error("there is no file {0:?}: check the path, or write it first")]
    NoSuchFile(String),
    /// The transaction already has this file open.
    #[error("file {0:?} is already open in this transaction: drop the first handle before you open it again")]
    FileIsOpen(String),
    /// The path is not a regular file, or one of its parents is a symbolic link or a special file. Only a mount creates
    /// such entries.
    #[error(
        "{0:?} is a directory, or refers to a symbolic link or a special file: choose another name, or remove it through a mount"
    )]
    NotAFile(String),
    /// The target of a rename is a directory that is not empty.
    #[error("{0:?} is a directory with files in it: move or remove them first")]
    DirectoryExists(String),
    /// A directory cannot be moved into itself.
    #[error("{0:?} is inside the directory being moved: choose a destination outside it")]
    WithinItself(String),
    /// The file was removed while it was open.
    #[error("the file was removed while it was open: open its path again to create a new one")]
    FileIsGone,
    /// The volume has run out of table numbers.
    #[error(
        "the volume has reached its lifetime limit of 4,294,967,295 tables: copy the ones you need to a new volume"
    )]
    TooManyTables,
    /// The closure of an update has failed with an error of its own.
    #[error(transparent)]
    Other(Box<dyn std::error::Error + Send + Sync>),
    /// A change may be partly applied, because the caller's code has panicked or a write to a file has failed. No part of the transaction was written.
    #[error("a panic or a failed write interrupted a change in this transaction, so it cannot commit: begin a new one")]
    Poisoned,
    /// The state from which a watch should continue is not kept, or belongs to another history.
    #[error(
        "the changes since LSN {since} cannot be listed, because that state is not kept or belongs to another history: \
         read the table again and watch it from there; `Options::window` or a snapshot keeps such states"
    )]
    ChangesGone {
        /// The LSN of the state that is no longer kept.
        since: Lsn,
    },
    /// The call needs a thread, and none could be started. Nothing was done.
    #[error("no thread could be started ({0}): try again, or raise the thread limit")]
    NoThread(#[source] std::io::Error),
    /// An exclusive transaction has stayed open for [`Options::stall_max`](crate::Options::stall_max). Nothing was written.
    #[error(
        "an exclusive transaction has kept this one waiting for {}: commit or drop it first, or try again",
        crate::base::printable::readable(*.waited)
    )]
    Busy {
        /// How long the call waited without progress.
        waited: std::time::Duration,
    },
    /// The commit was not acknowledged within the time of [`Commit::wait_for`](crate::Commit::wait_for). It goes on.
    #[error(
        "the commit was not acknowledged within {}, and may still succeed: wait again, and check the disks",
        crate::base::printable::readable(*.waited)
    )]
    Pending {
        /// How long the call waited.
        waited: std::time::Duration,
    },
    /// A counter's type cannot hold its sum. The failed call or commit has written nothing.
    #[error("a sum in table {table:?} overflows its type: add or subtract less, or use a wider type")]
    Overflow {
        /// The table's name.
        table: String,
    },
    /// A page of the write buffer's journal cannot be read, for the enclosed reason. The keys on that page are unknown,
    /// so no table can be read or written. Files are not affected. See
    /// [A lost journal](crate::manual::troubleshooting#a-lost-journal).
    #[error(
        "recent commits to tables cannot be read, because a page of their journal is lost ({0}): restore the backup, \
         rewind to an earlier state, or save what is left with `quorate --rescue dump` and then drop all tables"
    )]
    JournalLost(Box<StoreError>),
    /// The volume is full, and removing these keys needs space that cannot be reclaimed. Nothing was written. See
    /// [Full disks](crate::manual::full_disks#remove-keys).
    #[error("no space to remove keys, because the volume is full and {why}; or give the volume more space")]
    NoSpaceToRemove {
        /// The cause, and what to do about it.
        why: &'static str,
    },
    /// This member is not the writer.
    #[error(transparent)]
    NotHere(#[from] crate::error::NotHere),
    /// This member cannot provide the requested state.
    #[error(transparent)]
    Follow(#[from] crate::error::FollowError),
}

impl StoreError {
    /// The error's kind, which indicates how to respond. [`StoreError::Other`] has the kind that [`ErrorKind::of`] finds in
    /// it.
    pub fn kind(&self) -> ErrorKind {
        match self {
            // A missing page is damage, because a table or file refers to it.
            Self::Read(ReadError::NoSuchPage(_)) | Self::Write(WriteError::NoSuchPage(_)) => ErrorKind::Damaged,
            Self::Open(e) => e.kind(),
            Self::Close(e) => e.kind(),
            Self::Read(e) => e.kind(),
            Self::Write(e) => e.kind(),
            Self::History(e) => e.kind(),
            Self::Fork(e) => e.kind(),
            Self::Decode(e) => e.kind(),
            Self::Encode(e) => e.kind(),
            Self::NotHere(e) => e.kind(),
            Self::Follow(e) => e.kind(),
            Self::Other(e) => ErrorKind::of(&**e),
            Self::Conflict => ErrorKind::Conflict,
            Self::TooManyTables | Self::NoSpaceToRemove { .. } => ErrorKind::Full,
            Self::Damaged { .. } | Self::Unreached(_) | Self::SameFile(_) | Self::JournalLost(_) => ErrorKind::Damaged,
            Self::NoSuchTable(_) | Self::NoSuchFile(_) | Self::FileIsGone | Self::ChangesGone { .. } => {
                ErrorKind::NotFound
            }
            Self::NoThread(_) => ErrorKind::Unavailable,
            Self::Busy { .. } => ErrorKind::Retry,
            Self::Pending { .. } => ErrorKind::OutcomeUnknown,
            Self::Overflow { .. }
            | Self::OtherTypes { .. }
            | Self::ChangedType { .. }
            | Self::KeyTooLong { .. }
            | Self::TooLong { .. }
            | Self::NoMemory { .. }
            | Self::TooLarge { .. }
            | Self::ReadTooMuch { .. }
            | Self::NoStore
            | Self::TableIsOpen(_)
            | Self::TableExists(_)
            | Self::TableName(_)
            | Self::FileIsOpen(_)
            | Self::NotAFile(_)
            | Self::DirectoryExists(_)
            | Self::WithinItself(_)
            | Self::Poisoned => ErrorKind::Invalid,
        }
    }
}

impl StoreError {
    /// Converts an error from a caller's reader or closure. A wrapped `StoreError` is unwrapped.
    pub(crate) fn of_source(e: std::io::Error) -> StoreError {
        e.downcast().unwrap_or_else(|e| StoreError::Other(e.into()))
    }

    /// Converts an error from reading a journal: damage becomes `JournalLost`. Other errors are kept. For example, if
    /// no slot can be read at all, the page may be intact and a retry may succeed.
    pub(crate) fn of_journal(e: StoreError) -> StoreError {
        if e.kind() == ErrorKind::Damaged { StoreError::JournalLost(Box::new(e)) } else { e }
    }

    /// Whether a write was refused for lack of space.
    pub(crate) fn is_full(&self) -> bool {
        matches!(self, Self::Write(WriteError::VolumeFull { .. } | WriteError::OutOfSpace { .. }))
    }

    /// Whether the error concerns only a few pages, so that work on other pages can continue.
    pub(crate) fn is_damage(&self) -> bool {
        self.kind() == ErrorKind::Damaged || matches!(self, Self::Read(ReadError::Lost { .. }))
    }
}

/// The error keeps its kind: [`ErrorKind::of`](crate::ErrorKind::of) finds it again.
impl From<StoreError> for std::io::Error {
    fn from(e: StoreError) -> std::io::Error {
        let kind = if let StoreError::TooLong { .. } = e { std::io::ErrorKind::FileTooLarge } else { e.kind().into() };
        std::io::Error::new(kind, e)
    }
}
