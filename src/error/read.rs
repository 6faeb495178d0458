//! The errors of reading pages.

use crate::base::lsn::{EpochNumber, Lsn, PageId};
use crate::error::{KeyError, RemoteError, SlotFaults, WriteError};

/// Why a page could not be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// No slot has the record, and the bucket that should have it cannot provide it.
    #[error(transparent)]
    Backup(RemoteError),
    /// The page was never allocated, or was freed.
    #[error(
        "page {0} does not exist: if a table or file refers to it, run `quorate verify`; otherwise allocate it first"
    )]
    NoSuchPage(PageId),
    /// No slot has a good copy.
    #[error(
        "page {page}: the record at LSN {lsn} has no good copy on a reachable slot: {slots}; reconnect a missing disk; \
         if none is missing, run `quorate verify`"
    )]
    Lost {
        /// The page that was read.
        page: PageId,
        /// The record.
        lsn: Lsn,
        /// The fault of each slot's copy.
        slots: SlotFaults,
    },
    /// The chain of a page's records leads to a record that does not belong there. This is a bug: please report it.
    #[error(
        "page {page}: the record at LSN {lsn} is valid, but does not belong to this page: {what}; please report this"
    )]
    Corrupt {
        /// The page that was read.
        page: PageId,
        /// The record.
        lsn: Lsn,
        /// The field that does not match.
        what: &'static str,
    },
    /// The view's state is gone: the view was revoked because it was too old or held too much, or a writer in another
    /// process freed the log that it needs.
    #[error(
        "the state at LSN {0} is gone: its transaction or view was too old or retained too much log (`Options::view_max`), another process freed the log that it needs, or the volume failed before the state was durable; begin a new transaction or view"
    )]
    ReadPointGone(Lsn),
    /// The state that a fork began with cannot be read any more.
    #[error(
        "the state that this fork started from is gone: its parent was closed, or did not retain it; create a new fork"
    )]
    ParentGone,
    /// The member cannot follow the log, so its last state may not be the newest.
    #[error(transparent)]
    Stuck(Box<crate::error::Stuck>),
    /// The state lacks commits that may have been acknowledged, and the next writer may discard them.
    #[error(
        "{0}; open the volume for writing, or choose a state: `show_visible` and `view_visible` include these commits, \
         and `show_settled` and `view_settled` omit them"
    )]
    Unsettled(crate::base::states::Unsettled),
    /// The two views belong to different volumes.
    #[error("the views belong to different volumes: compare two states of one volume")]
    OtherVolume,
    /// The commit's outcome is not decided yet, as far as this handle can tell.
    #[error("the outcome at LSN {0} is not known yet: check again after the volume is next opened for writing")]
    NotKnownYet(Lsn),
    /// The commit's outcome can no longer be determined: its epoch is not among the newest 2,048, and everything that
    /// the epoch wrote was relocated or freed since.
    #[error(
        "the outcome can no longer be determined: epoch {} is not among the newest 2,048, and everything it wrote was relocated or freed; next time, call `Volume::outcome` at the first open after the failure",
        EpochNumber(*.0)
    )]
    Forgotten(u64),
    /// An earlier call on the [`Mtr`](crate::Mtr) was wrong, or the volume was rewound since it began.
    #[error(transparent)]
    Mtr(Box<WriteError>),
    /// This process was forked from the one that opened the volume, and has none of its threads.
    #[error("the volume was opened before this process was forked: open the volume after fork()")]
    Forked,
    /// The volume was closed.
    #[error("the volume is closed: open it again")]
    Closed,
    /// The volume is encrypted, and was opened without a key.
    #[error(transparent)]
    Key(#[from] KeyError),
}
