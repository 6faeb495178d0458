//! Finds the kind of an error of any type. It lies above all modules, because it knows the errors of each.

#[cfg(feature = "backup")]
use crate::backup::{BackupError, TokenError};
use crate::error::ErrorKind;
use crate::error::chain::return_kind_of;
#[cfg(feature = "mount")]
use crate::mount::MountError;
#[cfg(feature = "sqlite")]
use crate::sqlite::SqliteError;
use crate::store::error::StoreError;
use crate::store::types::{DecodeError, EncodeError};
use std::error::Error;

impl ErrorKind {
    /// The kind of any error: that of the first error of this crate among it and its sources, including one wrapped in an
    /// [`io::Error`](std::io::Error). An operating system error is classified by its error number. Anything else is
    /// [`Other`](ErrorKind::Other).
    ///
    /// ```
    /// use quorate::{ErrorKind, StoreError};
    ///
    /// let error = std::io::Error::from(StoreError::Conflict);
    /// assert_eq!(ErrorKind::of(&error), ErrorKind::Conflict);
    /// ```
    pub fn of(error: &(dyn Error + 'static)) -> ErrorKind {
        ErrorKind::of_chain(error, of_interfaces)
    }
}

fn of_interfaces(error: &(dyn Error + 'static)) -> Option<ErrorKind> {
    return_kind_of!(error: StoreError, DecodeError, EncodeError);
    #[cfg(feature = "backup")]
    return_kind_of!(error: BackupError, TokenError);
    #[cfg(feature = "sqlite")]
    return_kind_of!(error: SqliteError);
    #[cfg(feature = "mount")]
    return_kind_of!(error: MountError);
    None
}
