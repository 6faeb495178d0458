//! The error of the cluster's parts.

use quorate::ErrorKind;
use std::fmt::Display;
use std::io;
use std::path::Path;

#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct ClusterError {
    /// One line that names the thing, the cause, and what to do next.
    pub message: String,
    /// Set if the cause is an error of the library.
    pub kind: Option<ErrorKind>,
    /// The user has asked for something that is not allowed, so a second try is useless.
    pub is_usage: bool,
}

impl ClusterError {
    pub fn new(message: impl Display) -> ClusterError {
        ClusterError { message: message.to_string(), kind: None, is_usage: false }
    }

    pub fn usage(message: impl Display) -> ClusterError {
        ClusterError { is_usage: true, ..ClusterError::new(message) }
    }
}

macro_rules! from_library_errors {
    ($($error:ty),*) => {
        $(impl From<$error> for ClusterError {
            fn from(e: $error) -> ClusterError {
                ClusterError { kind: Some(ErrorKind::of(&e)), ..ClusterError::new(e) }
            }
        })*
    };
}
from_library_errors!(quorate::ReadError, quorate::WriteError, quorate::HistoryError, quorate::StoreError);
from_library_errors!(quorate::ForkError, quorate::mount::MountError);

/// Turns an error of the operating system into one that names the path, for `map_err`.
pub fn at_path(path: &Path) -> impl Fn(io::Error) -> ClusterError + '_ {
    move |e| ClusterError::new(crate::output::render::path_error(path, &e))
}
