//! The errors of a request to the writer in another process.

use crate::error::reason::{Reason, RefusalCause};
use crate::error::{ForksLeft, KeyError, describe_holder};
use std::io;

/// Why a request to the volume's writer failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AskError {
    /// It does not accept requests: [`Options::door`](crate::Options::door) is off there, or its release has another protocol.
    #[error(
        "{} has the volume open for writing, but does not accept requests, or runs another release; call the method there, or close the volume there and try again",
        describe_holder(*.pid)
    )]
    NoDoor {
        /// The process.
        pid: u32,
    },
    /// It has only just taken the volume's lock, and was still opening the volume for as long as the request could wait.
    #[error("{} was still opening the volume for writing, and does not accept requests yet; try again", describe_holder(*.pid))]
    Opening {
        /// The process.
        pid: u32,
    },
    /// It is stopped, so it would not answer.
    #[error(
        "process {pid} has the volume open for writing, but is stopped; resume it with `kill -CONT {pid}`, or terminate it"
    )]
    Stopped {
        /// The process.
        pid: u32,
    },
    /// The writer refused the request or could not carry it out.
    #[error("{why} (reported by {}, which has the volume open for writing)", describe_holder(*.pid))]
    Refused {
        /// The process.
        pid: u32,
        /// Its reason.
        why: Reason,
    },
    /// The writer did not respond, so the request may or may not have taken effect.
    #[error("{} has the volume open for writing, but did not respond: {source}; check whether the request took effect", describe_holder(*.pid))]
    Io {
        /// The process.
        pid: u32,
        /// The operating system error.
        #[source]
        source: io::Error,
    },
    /// A new key cannot be used.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The call has failed only on named forks.
    #[error(transparent)]
    Forks(#[from] ForksLeft),
}

impl AskError {
    pub(crate) fn cause_of_refusal(&self) -> Option<RefusalCause> {
        if let AskError::Refused { why, .. } = self { Some(why.cause) } else { None }
    }

    /// Whether the writer was opening the volume or had closed it, and has done nothing.
    #[doc(hidden)]
    pub fn is_between_writers(&self) -> bool {
        matches!(self, AskError::NoDoor { .. } | AskError::Opening { .. })
            || self.cause_of_refusal() == Some(RefusalCause::Closed)
    }
}
