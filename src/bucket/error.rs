//! The error type of the built-in object stores: a cause, and what to do about it.

use crate::bucket::Bucket;
use std::io::{self, ErrorKind};

/// The error's text has no secret and no path, so it may be sent to the other end of a stream.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct ObjectStoreError(pub String);

/// The kind decides whether the call is repeated: see [`ObjectStore`](super::ObjectStore).
pub(super) fn store_error(kind: ErrorKind, cause: &str, remedy: &str) -> io::Error {
    io::Error::new(kind, ObjectStoreError(format!("{cause}; {remedy}")))
}

impl Bucket {
    /// The text of an error of this bucket. It gets the usual remedy, unless a built-in store has given it one.
    pub(crate) fn with_remedy(&self, error: &io::Error) -> String {
        let remedy = match text_of(error) {
            Some(text) => return text.into(),
            None if self.local_path().is_some() => {
                "check that its parent directory exists, and check free space and permissions"
            }
            None => "check the address, the credentials and the network",
        };
        format!("{error}; {remedy}")
    }
}

/// The text of an error that [`store_error`] has made.
pub(super) fn text_of(error: &io::Error) -> Option<&str> {
    Some(&error.get_ref()?.downcast_ref::<ObjectStoreError>()?.0)
}
