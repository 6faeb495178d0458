//! Finds the kind of an error of any type. It lies above all modules, because it knows the errors of each.

#[cfg(feature = "backup")]
use crate::backup::{BackupError, TokenError};
use crate::error::ErrorKind::{Full, Invalid, NotFound, Other, Unavailable};
use crate::error::{
    AskError, CloseError, ColdError, ErrorKind, FollowError, ForkError, HandOverError, HistoryError, KeyError, NotHere,
    OpenError, ReadError, RemoteError, ReplaceError, SlotFault, Stuck, SuperFault, Undecodable, WriteError,
};
#[cfg(feature = "mount")]
use crate::mount::MountError;
#[cfg(feature = "sqlite")]
use crate::sqlite::SqliteError;
use crate::store::error::StoreError;
use crate::store::types::{DecodeError, EncodeError};
use std::error::Error;
use std::io;

/// Returns the kind of an error that has one of these types.
macro_rules! return_kind_of {
    ($error:ident: $($type:ty),+) => {
        $(if let Some(error) = $error.downcast_ref::<$type>() {
            return Some(error.kind());
        })+
    };
}

/// The most sources that are followed. A chain of another crate's errors could be a cycle.
const SOURCES_MAX: usize = 64;

impl ErrorKind {
    /// The kind of any error: that of the first error of this crate among it and its sources, also within an
    /// [`io::Error`]. An error of the operating system goes by its number. All else is [`Other`](ErrorKind::Other).
    ///
    /// ```
    /// use quorate::{ErrorKind, StoreError};
    ///
    /// let error = std::io::Error::from(StoreError::Conflict);
    /// assert_eq!(ErrorKind::of(&error), ErrorKind::Conflict);
    /// ```
    pub fn of(error: &(dyn Error + 'static)) -> ErrorKind {
        let chain = || std::iter::successors(Some(error), |error| wrapped_by(*error)).take(SOURCES_MAX);
        let of_system = || chain().filter_map(|error| error.downcast_ref()).map(of_system).find(|kind| *kind != Other);
        chain().find_map(of_this_crate).or_else(of_system).unwrap_or(Other)
    }
}

/// The `source` of an `io::Error` passes over the error that it wraps.
fn wrapped_by<'e>(error: &'e (dyn Error + 'static)) -> Option<&'e (dyn Error + 'static)> {
    match error.downcast_ref::<io::Error>() {
        Some(error) => Some(error.get_ref()?),
        None => error.source(),
    }
}

fn of_this_crate(error: &(dyn Error + 'static)) -> Option<ErrorKind> {
    return_kind_of!(error: StoreError, OpenError, ReadError, WriteError, CloseError, HistoryError);
    return_kind_of!(error: ReplaceError, AskError, SlotFault, SuperFault, KeyError, RemoteError, ForkError);
    return_kind_of!(error: DecodeError, EncodeError, NotHere, Stuck, FollowError, HandOverError, ColdError, Undecodable);
    #[cfg(feature = "backup")]
    return_kind_of!(error: BackupError, TokenError);
    #[cfg(feature = "sqlite")]
    return_kind_of!(error: SqliteError);
    #[cfg(feature = "mount")]
    return_kind_of!(error: MountError);
    None
}

/// Never `Retry`: a source of contents that has failed with `EAGAIN` was read in part.
fn of_system(error: &io::Error) -> ErrorKind {
    use io::ErrorKind as Io;
    match error.kind() {
        Io::StorageFull | Io::QuotaExceeded => Full,
        Io::NotFound => NotFound,
        Io::InvalidInput | Io::InvalidFilename | Io::NotADirectory | Io::IsADirectory | Io::DirectoryNotEmpty => {
            Invalid
        }
        Io::Other | Io::InvalidData | Io::UnexpectedEof => Other,
        _ => Unavailable,
    }
}
