//! The error with which a writer answers a request, and its form in [`AskError::Refused`].

use crate::error::{
    AskError, ColdError, ErrorKind, HandOverError, HistoryError, ReadError, RemoteError, ReplaceError, WriteError,
    older_releases,
};
use serde::{Deserialize, Serialize};

/// A request was not carried out.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Refusal {
    /// Only for people.
    pub message: String,
    /// For the process that has asked.
    pub kind: ErrorKind,
    pub cause: RefusalCause,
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
    const ALL: [RefusalCause; 4] = [Self::Closed, Self::WriterChanges, Self::FormerKeys, Self::Lasting];

    fn name(self) -> &'static str {
        match self {
            Self::Closed => "closed",
            Self::WriterChanges => "writer_changes",
            Self::FormerKeys => "former_keys",
            Self::Lasting => "lasting",
        }
    }

    fn of_write(error: &WriteError) -> RefusalCause {
        match error {
            WriteError::Closed | WriteError::Read(ReadError::Closed) => Self::Closed,
            WriteError::ReadOnly(why) if !older_releases::is_given_up(why) => Self::WriterChanges,
            _ => Self::Lasting,
        }
    }
}

impl Refusal {
    pub fn new(kind: ErrorKind, message: impl ToString) -> Refusal {
        Refusal::with_cause(kind, RefusalCause::Lasting, message)
    }

    fn with_cause(kind: ErrorKind, cause: RefusalCause, message: impl ToString) -> Refusal {
        // The process that has asked has no handle to open again.
        let kind = match (kind, cause) {
            (_, RefusalCause::Closed) => ErrorKind::Retry,
            (ErrorKind::Reopen, _) => ErrorKind::Unavailable,
            _ => kind,
        };
        Refusal { message: message.to_string(), kind, cause }
    }

    pub fn encode(&self) -> String {
        format!("{} [{}/{}]", self.message, self.kind.name(), self.cause.name())
    }

    /// A text without a known kind and cause gets the most general ones.
    pub fn decode(text: &str) -> Refusal {
        let is_name = |name: &str| name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
        let tagged = || {
            let (message, tag) = text.strip_suffix(']')?.rsplit_once(" [")?;
            let (kind, cause) = tag.split_once('/').filter(|(kind, cause)| is_name(kind) && is_name(cause))?;
            let kind = ErrorKind::ALL.into_iter().find(|known| known.name() == kind).unwrap_or(ErrorKind::Other);
            let cause = RefusalCause::ALL.into_iter().find(|known| known.name() == cause);
            Some(Refusal { message: message.into(), kind, cause: cause.unwrap_or(RefusalCause::Lasting) })
        };
        tagged().unwrap_or_else(|| Refusal::new(ErrorKind::Other, text))
    }

    /// The public error, if process `pid` has refused.
    pub fn by(&self, pid: u32) -> AskError {
        AskError::Refused { pid, why: self.encode() }
    }
}

impl From<WriteError> for Refusal {
    fn from(error: WriteError) -> Refusal {
        Refusal::with_cause(error.kind(), RefusalCause::of_write(&error), error)
    }
}

impl From<HistoryError> for Refusal {
    fn from(error: HistoryError) -> Refusal {
        let cause = match &error {
            HistoryError::Write(e) => RefusalCause::of_write(e),
            HistoryError::Read(ReadError::Closed) => RefusalCause::Closed,
            HistoryError::Late(_) => RefusalCause::WriterChanges,
            HistoryError::Key(e) if older_releases::is_former_keys(e) => RefusalCause::FormerKeys,
            _ => RefusalCause::Lasting,
        };
        Refusal::with_cause(error.kind(), cause, error)
    }
}

impl From<ColdError> for Refusal {
    fn from(error: ColdError) -> Refusal {
        if let ColdError::Write(e) = error { e.into() } else { Refusal::new(error.kind(), error) }
    }
}

impl From<HandOverError> for Refusal {
    fn from(error: HandOverError) -> Refusal {
        if let HandOverError::Write(e) = error { e.into() } else { Refusal::new(error.kind(), error) }
    }
}

impl From<ReplaceError> for Refusal {
    fn from(error: ReplaceError) -> Refusal {
        match error {
            ReplaceError::Closed => WriteError::Closed.into(),
            ReplaceError::ReadOnly(why) => WriteError::ReadOnly(why).into(),
            _ => Refusal::new(error.kind(), error),
        }
    }
}

impl From<RemoteError> for Refusal {
    fn from(error: RemoteError) -> Refusal {
        Refusal::new(error.kind(), error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::lsn::Lsn;
    use crate::error::KeyError;

    #[test]
    fn kind_and_cause_arrive_whatever_the_message_says() {
        for message in ["", "there is no snapshot \"a\"", "the volume is closed", "a\nb [full/closed]", "x [", "]"] {
            for (kind, cause) in ErrorKind::ALL.into_iter().flat_map(|kind| RefusalCause::ALL.map(|it| (kind, it))) {
                let refusal = Refusal { message: message.into(), kind, cause };
                assert_eq!(Refusal::decode(&refusal.encode()), refusal);
                assert_eq!(refusal.by(7).kind(), kind);
                assert!(refusal.by(7).to_string().starts_with(&format!("{message} (reported by process 7")));
            }
        }
        assert_eq!(Refusal::decode("later [new_kind/new_cause]"), Refusal::new(ErrorKind::Other, "later"));
    }

    #[test]
    fn each_error_gives_its_kind_and_cause() {
        use ErrorKind::{Full, Invalid, NotFound, NotWriter, OutcomeUnknown, Retry, Unavailable};
        use RefusalCause::{Closed, FormerKeys, Lasting, WriterChanges};
        let read_only = |why: &str| Refusal::from(WriteError::ReadOnly(why.into()));
        let former_keys = HistoryError::Key(KeyError::Limit(older_releases::FORMER_KEYS));
        let fenced = RemoteError::Fenced { bucket: "b".into(), shipped: Lsn(8) };
        let table = [
            (ReplaceError::Closed.into(), Retry, Closed),
            (read_only("no quorum"), Unavailable, WriterChanges),
            (read_only(older_releases::TAKEN_OVER), NotWriter, WriterChanges),
            (read_only(&fenced.to_string()), NotWriter, Lasting),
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
