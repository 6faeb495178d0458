//! Builds [`OpenError::Failed`], so that it has the kind of its cause.

use crate::error::{ColdError, ErrorKind, FollowError, HistoryError, OpenError, RemoteError, WriteError};
use std::error::Error;
use std::io;

/// An error that can be the source of [`OpenError::Failed`].
pub(crate) trait StepError: Error + Send + Sync + 'static {
    fn error_kind(&self) -> ErrorKind;
}

/// Implements [`StepError`] for errors that have a `kind` method.
macro_rules! step_errors {
    ($($type:ty),+) => {
        $(impl $crate::error::failed_open::StepError for $type {
            fn error_kind(&self) -> $crate::error::ErrorKind {
                self.kind()
            }
        })+
    };
}
#[cfg(feature = "backup")]
pub(crate) use step_errors;

step_errors!(ColdError, FollowError, HistoryError, RemoteError, WriteError);

impl OpenError {
    /// `step` says what could not be done. The result has the kind of `source`.
    pub(crate) fn failed(step: impl Into<String>, source: impl StepError) -> OpenError {
        OpenError::Failed { step: step.into(), kind: source.error_kind(), source: Some(Box::new(source)) }
    }

    /// A failure that no other error has caused.
    pub(crate) fn of_kind(kind: ErrorKind, message: impl Into<String>) -> OpenError {
        OpenError::Failed { step: message.into(), kind, source: None }
    }

    /// The operating system refused a thread, or something that the thread needs.
    pub(crate) fn no_thread(source: impl Into<io::Error>) -> OpenError {
        let source: io::Error = source.into();
        let step = "a thread could not be started".into();
        OpenError::Failed { step, kind: ErrorKind::Unavailable, source: Some(Box::new(source)) }
    }

    /// A thread of this library panicked with this message.
    pub(crate) fn panicked(message: String) -> OpenError {
        OpenError::of_kind(ErrorKind::Other, message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::lsn::{Lsn, PageId};
    use crate::error::{KeyError, ReadError, Reason};

    /// Wraps an error, and returns the kind after checking that the wrapper hides nothing.
    fn wrapped<E: StepError>(source: E) -> ErrorKind {
        let (kind, message) = (source.error_kind(), source.to_string());
        let error = OpenError::failed("a step failed", source);
        assert_eq!(error.kind(), kind, "{error}");
        assert_eq!(error.to_string(), format!("a step failed: {message}"));
        assert!(error.source().is_some_and(|source| source.is::<E>()), "{error}");
        assert_eq!(ErrorKind::of_chain(&io::Error::other(error), |_| None), kind);
        kind
    }

    #[test]
    fn a_wrapped_error_keeps_its_kind() {
        let table = [
            (wrapped(HistoryError::Busy), ErrorKind::Retry),
            (wrapped(WriteError::Conflict(PageId(1))), ErrorKind::Conflict),
            (wrapped(WriteError::ReadOnly(Reason::new(ErrorKind::NotWriter, "x"))), ErrorKind::NotWriter),
            (wrapped(ColdError::Write(WriteError::OutOfSpace { needed: 1 })), ErrorKind::Full),
            (wrapped(HistoryError::Late("a checkpoint".into())), ErrorKind::OutcomeUnknown),
            (wrapped(HistoryError::Key(KeyError::NotSealed)), ErrorKind::Invalid),
            (wrapped(HistoryError::Key(KeyError::Damaged)), ErrorKind::Damaged),
            (wrapped(FollowError::Read(ReadError::NoSuchPage(PageId(1)))), ErrorKind::NotFound),
            (wrapped(FollowError::Diverged { seen: Lsn(2), end: Lsn(1) }), ErrorKind::Reopen),
            (wrapped(FollowError::NoBoard), ErrorKind::Unavailable),
            (OpenError::panicked("a defect".into()).kind(), ErrorKind::Other),
        ];
        assert_eq!(table.map(|(found, _)| found), table.map(|(_, expected)| expected));
        assert_eq!(table.map(|(_, expected)| expected), ErrorKind::ALL);
    }

    #[test]
    fn a_thread_is_not_reported_as_a_file() {
        let error = OpenError::no_thread(io::ErrorKind::WouldBlock);
        assert!(matches!(error, OpenError::Failed { kind: ErrorKind::Unavailable, source: Some(_), .. }), "{error}");
    }
}
