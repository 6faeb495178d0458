//! The errors of processes that have joined a volume.

use crate::base::lsn::{EpochNumber, Lsn};
use crate::base::printable::readable;
use crate::error::{OpenError, ReadError, WriteError};
use serde::{Deserialize, Serialize};
use std::time::{Duration, SystemTime};

/// A member cannot follow the log. It refuses reads, holds no log, and does not take over.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error, Serialize, Deserialize)]
#[error("the member is stuck at LSN {seen}: {cause}; {}", kind.action())]
#[non_exhaustive]
pub struct Stuck {
    /// The kind of the cause.
    pub kind: StuckKind,
    /// The time of the first error.
    pub since: SystemTime,
    /// The last state that it has reached.
    pub seen: Lsn,
    /// The newest error.
    pub cause: String,
}

/// The kinds of [`Stuck`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum StuckKind {
    /// None of its keys opens the volume.
    LockedOut,
    /// The log continued without commits that the member has already read. This is permanent.
    Diverged,
    /// The log, the slots or its keys cannot be read.
    Unreadable,
}

impl StuckKind {
    /// The recommended action for an operator.
    pub fn action(self) -> &'static str {
        match self {
            StuckKind::LockedOut => "restart it with a current key, or put one in its key file",
            StuckKind::Diverged => "restart it, or join again",
            StuckKind::Unreadable => "it resumes automatically once that is fixed; otherwise, join again",
        }
    }
}

/// This member is not the writer.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NotHere {
    /// Another process is the writer.
    #[error("another process is the volume's writer (epoch {}, address {address:?}): send writes there", EpochNumber(*.epoch))]
    Elsewhere {
        /// Its epoch. Of two answers the one with the higher epoch is newer.
        epoch: u64,
        /// Its [`Options::address`](crate::Options::address).
        address: String,
    },
    /// No writer is known.
    #[error(
        "the volume has {}: wait for a failover candidate (`Options::heir`), or call `Member::promote`",
        match .since.as_secs() { 0 => "no writer".into(), _ => format!("had no writer for {}", readable(*.since)) }
    )]
    Vacant {
        /// The time since this member noticed it.
        since: Duration,
    },
    /// This member writes a [synchronous](crate::manual::synchronous) volume, and could not renew its lease in time.
    #[error(
        "the primary could not renew its lease, so another site may have taken over: try again, or try the other sites"
    )]
    NoLease,
}

/// A member cannot provide the requested state.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FollowError {
    /// The wait timed out.
    #[error(
        "the member did not reach the requested state in time, and is at LSN {seen}: wait longer, or check its health"
    )]
    Late {
        /// The newest state that it shows.
        seen: Lsn,
    },
    /// The files do not show whether the last commit was acknowledged.
    #[error(
        "a fresh read needs the writer's shared memory, but this member follows the files: use `read` or `read_at_least` (`view` or `view_at_least` of a `Member`), or turn on `Options::door` in the writer; on a standby, send the read to the primary"
    )]
    NoBoard,
    /// The log continued without commits that this member has already read: a standby has discarded them, or more copies were
    /// lost than a volume can tolerate. [`Member::last_view`](crate::Member::last_view) may still read them.
    #[error(
        "the member has diverged: it has already read LSN {seen}, but a new writer continued from {end}; join again"
    )]
    Diverged {
        /// The last state that it shows.
        seen: Lsn,
        /// The end of that epoch in the new writer's log.
        end: Lsn,
    },
    /// A [`TaggedLsn`](crate::TaggedLsn) with this address identifies a state that the volume does not have.
    #[error("{}", crate::error::HistoryError::OtherHistory(*.0))]
    OtherHistory(Lsn),
    /// The member has left.
    #[error("the member has left the volume: join again")]
    Closed,
    /// The log could not be read. A member that is stuck returns [`ReadError::Stuck`].
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The slots could not be read.
    #[error(transparent)]
    Open(#[from] OpenError),
}

/// A volume was not handed over.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HandOverError {
    /// There is no failover candidate, or all candidates are stuck.
    #[error(
        "no heir has joined the volume as a failover candidate, or all candidates are stuck: start a process with `Options::heir`, `quorate run --heir`, or a second `quorate serve`"
    )]
    NoHeir,
    /// The handover timed out. This process continues writing, unless the failover candidate has claimed the volume.
    #[error("no heir has opened the volume in time: check which process is the writer, and try again")]
    Late,
    /// The failover candidate has died, or its open has failed.
    #[error("the heir could not open the volume: {0}; check which process is the writer, and try again")]
    Heir(String),
    /// This handle does not accept writes.
    #[error(transparent)]
    Write(#[from] WriteError),
}
