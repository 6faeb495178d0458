//! The error type of the built-in object stores: a cause, and what to do about it.

use std::io::{self, ErrorKind};

/// The error's text has no secret and no path, so it may be sent to the other end of a stream.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct ObjectStoreError(String);

/// The kind decides whether the call is repeated: see [`ObjectStore`](super::ObjectStore).
pub(super) fn store_error(kind: ErrorKind, cause: &str, remedy: &str) -> io::Error {
    io::Error::new(kind, ObjectStoreError(format!("{cause}; {remedy}")))
}

/// The text of an error that [`store_error`] has made.
pub(super) fn text_of(error: &io::Error) -> Option<&str> {
    Some(&error.get_ref()?.downcast_ref::<ObjectStoreError>()?.0)
}
