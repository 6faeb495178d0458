//! The reason inside an error, which is also the error with which a writer answers a request.

use crate::error::{
    AskError, ColdError, ErrorKind, HandOverError, HistoryError, KeyError, ReadError, RemoteError, ReplaceError,
    WriteError,
};
use serde::{Deserialize, Serialize};

/// The reason inside an error. It prints as its message, and dereferences to it.
///
/// The message is only for people. To decide how to respond, call `kind` on the error.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Reason {
    pub(crate) message: String,
    pub(crate) kind: ErrorKind,
    pub(crate) cause: RefusalCause,
}

/// The causes on which the process that has asked acts by itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum RefusalCause {
    /// The writer is closed, and has done nothing. The next one can be asked.
    Closed,
    /// The writer has ended, or was late. The next one can be asked for a change that is safe to repeat.
    WriterChanges,
    /// The keys were changed after a new fork had got them.
    FormerKeys,
    /// Another writer would refuse, too.
    Lasting,
}

impl RefusalCause {
    fn of_write(error: &WriteError) -> RefusalCause {
        match error {
            WriteError::Closed | WriteError::Read(ReadError::Closed) => Self::Closed,
            WriteError::ReadOnly(why) => why.cause,
            _ => Self::Lasting,
        }
    }
}

impl Reason {
    pub(crate) fn new(kind: ErrorKind, message: impl ToString) -> Reason {
        Reason::with_cause(kind, RefusalCause::Lasting, message)
    }

    fn with_cause(kind: ErrorKind, cause: RefusalCause, message: impl ToString) -> Reason {
        // The process that has asked has no handle to open again.
        let kind = match (kind, cause) {
            (_, RefusalCause::Closed) => ErrorKind::Retry,
            (ErrorKind::Reopen, _) => ErrorKind::Unavailable,
            _ => kind,
        };
        Reason { message: message.to_string(), kind, cause }
    }

    /// Why a writer has ended in a way that the next writer need not.
    pub(crate) fn of_ended_writer(kind: ErrorKind, message: impl ToString) -> Reason {
        Reason { message: message.to_string(), kind, cause: RefusalCause::WriterChanges }
    }

    /// The message of a handle that takes no writes for this reason.
    pub(super) fn of_read_only_handle(&self) -> String {
        match (self.kind, self.cause) {
            // The message of a demotion has its own advice.
            (ErrorKind::NotWriter, RefusalCause::Lasting) => self.message.clone(),
            (ErrorKind::NotWriter, _) => {
                format!("the volume takes no more writes: {self}; send writes there, or reopen it")
            }
            _ => format!("the volume takes no more writes: {self}; reopen it"),
        }
    }

    /// The public error, if process `pid` has refused.
    pub(crate) fn by(self, pid: u32) -> AskError {
        AskError::Refused { pid, why: self }
    }
}

impl std::fmt::Display for Reason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.message.fmt(f)
    }
}

impl std::ops::Deref for Reason {
    type Target = String;

    fn deref(&self) -> &String {
        &self.message
    }
}

/// A reason without a more specific kind than that of the error that holds it.
impl From<String> for Reason {
    fn from(message: String) -> Reason {
        Reason::of_ended_writer(ErrorKind::Other, message)
    }
}

impl From<&str> for Reason {
    fn from(message: &str) -> Reason {
        message.to_string().into()
    }
}

impl From<WriteError> for Reason {
    fn from(error: WriteError) -> Reason {
        Reason::with_cause(error.kind(), RefusalCause::of_write(&error), error)
    }
}

impl From<HistoryError> for Reason {
    fn from(error: HistoryError) -> Reason {
        let cause = match &error {
            HistoryError::Write(e) => RefusalCause::of_write(e),
            HistoryError::Read(ReadError::Closed) => RefusalCause::Closed,
            HistoryError::Late(_) => RefusalCause::WriterChanges,
            HistoryError::Key(KeyError::Changed) => RefusalCause::FormerKeys,
            _ => RefusalCause::Lasting,
        };
        Reason::with_cause(error.kind(), cause, error)
    }
}

impl From<ColdError> for Reason {
    fn from(error: ColdError) -> Reason {
        if let ColdError::Write(e) = error { e.into() } else { Reason::new(error.kind(), error) }
    }
}

impl From<HandOverError> for Reason {
    fn from(error: HandOverError) -> Reason {
        if let HandOverError::Write(e) = error { e.into() } else { Reason::new(error.kind(), error) }
    }
}

impl From<ReplaceError> for Reason {
    fn from(error: ReplaceError) -> Reason {
        match error {
            ReplaceError::Closed => WriteError::Closed.into(),
            ReplaceError::ReadOnly(why) => WriteError::ReadOnly(why).into(),
            _ => Reason::new(error.kind(), error),
        }
    }
}

impl From<RemoteError> for Reason {
    fn from(error: RemoteError) -> Reason {
        Reason::new(error.kind(), error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::lsn::Lsn;

    #[test]
    fn kind_and_cause_arrive_whatever_the_message_says() {
        use RefusalCause::{Closed, FormerKeys, Lasting, WriterChanges};
        for message in ["", "there is no snapshot \"a\"", "the volume is closed", "another process has taken over"] {
            for kind in ErrorKind::ALL {
                for cause in [Closed, WriterChanges, FormerKeys, Lasting] {
                    let sent = postcard::to_vec(&Reason { message: message.into(), kind, cause }).unwrap();
                    let error = postcard::from_bytes_exact::<Reason>(&sent).unwrap().by(7);
                    assert_eq!((error.kind(), error.cause_of_refusal()), (kind, Some(cause)));
                    assert!(error.to_string().starts_with(&format!("{message} (reported by process 7")));
                }
            }
        }
    }

    #[test]
    fn each_error_gives_its_kind_and_cause() {
        use ErrorKind::{Full, Invalid, NotFound, NotWriter, OutcomeUnknown, Retry, Unavailable};
        use RefusalCause::{Closed, FormerKeys, Lasting, WriterChanges};
        let read_only = |why| Reason::from(WriteError::ReadOnly(why));
        let former_keys = HistoryError::Key(KeyError::Changed);
        let fenced = RemoteError::Fenced { bucket: "b".into(), shipped: Lsn(8) };
        let table = [
            (ReplaceError::Closed.into(), Retry, Closed),
            (read_only("no quorum".into()), Unavailable, WriterChanges),
            (read_only(Reason::of_ended_writer(NotWriter, "x")), NotWriter, WriterChanges),
            (read_only(fenced.into()), NotWriter, Lasting),
            (HistoryError::Late("x".into()).into(), OutcomeUnknown, WriterChanges),
            (HistoryError::NoSuchSnapshot("a".into()).into(), NotFound, Lasting),
            (former_keys.into(), Invalid, FormerKeys),
            (ColdError::Write(WriteError::OutOfSpace { needed: 1 }).into(), Full, Lasting),
            (HandOverError::NoHeir.into(), Unavailable, Lasting),
        ];
        for (refusal, kind, cause) in table {
            assert_eq!((refusal.kind, refusal.cause), (kind, cause), "{refusal:?}");
        }
    }
}
