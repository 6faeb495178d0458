//! Finds the kind of an error among its sources.

use crate::error::ErrorKind::{Full, Invalid, NotFound, Other, Unavailable};
use crate::error::{
    AskError, CloseError, ColdError, ErrorKind, FollowError, ForkError, ForksLeft, HandOverError, HistoryError,
    KeyError, NotHere, OpenError, ReadError, RemoteError, ReplaceError, SlotFault, Stuck, SuperFault, Undecodable,
    WriteError,
};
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
pub(crate) use return_kind_of;

/// The most sources that are followed. A chain of another crate's errors could be a cycle.
const SOURCES_MAX: usize = 64;

impl ErrorKind {
    /// See [`ErrorKind::of`]. `of_others` knows the errors of the modules above this one.
    pub(crate) fn of_chain(
        error: &(dyn Error + 'static),
        of_others: fn(&(dyn Error + 'static)) -> Option<ErrorKind>,
    ) -> ErrorKind {
        let chain = || std::iter::successors(Some(error), |error| wrapped_by(*error)).take(SOURCES_MAX);
        let of_system = || chain().filter_map(|error| error.downcast_ref()).map(of_system).find(|kind| *kind != Other);
        chain().find_map(|error| of_own(error).or_else(|| of_others(error))).or_else(of_system).unwrap_or(Other)
    }
}

/// The `source` of an `io::Error` passes over the error that it wraps.
fn wrapped_by<'e>(error: &'e (dyn Error + 'static)) -> Option<&'e (dyn Error + 'static)> {
    match error.downcast_ref::<io::Error>() {
        Some(error) => Some(error.get_ref()?),
        None => error.source(),
    }
}

fn of_own(error: &(dyn Error + 'static)) -> Option<ErrorKind> {
    return_kind_of!(error: OpenError, ReadError, WriteError, CloseError, HistoryError, ColdError, Undecodable);
    return_kind_of!(error: ReplaceError, AskError, SlotFault, SuperFault, KeyError, RemoteError, ForkError, ForksLeft);
    return_kind_of!(error: NotHere, Stuck, FollowError, HandOverError);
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
