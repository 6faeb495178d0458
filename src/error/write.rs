//! The errors of committing and closing.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{EpochNumber, Lsn, PageId};
use crate::error::{ReadError, Reason, RemoteError};

/// The writer has encoded something that its own decoder refuses, or reads differently. It was not stored. This is a bug.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "{0} was not stored, because it could not be decoded again; all earlier data is intact; please report this bug"
)]
pub struct Undecodable(&'static str);

impl Undecodable {
    /// Fails unless the new bytes of `what` were decoded.
    pub(crate) fn unless(is_decoded: bool, what: &'static str) -> Result<(), Undecodable> {
        seeded_bug!(StoredUndecoded: return Ok(()));
        if is_decoded { Ok(()) } else { Err(Undecodable(what)) }
    }
}

/// Identifies a commit, so that its outcome can be looked up after a crash: store it, reopen the volume, and call
/// [`Volume::outcome`](crate::Volume::outcome).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct CommitId {
    /// The end of the commit in the log.
    pub lsn: Lsn,
    /// The writer's epoch.
    pub epoch: u64,
}

/// Why a commit was refused, or was not acknowledged. [`kind`](WriteError::kind) indicates how to respond.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WriteError {
    /// The commit has waited too long for a backup that is late. It is not in the log.
    #[error("commits are waiting for the backup: {0}")]
    Backup(RemoteError),
    /// The backup in the options has ended for a reason that waiting does not remove. The commit is not in the log.
    #[error(
        "commits are refused, because they would not be backed up: {0}; then open the volume again, or open it without `Options::backup` to commit without a backup"
    )]
    BackupRefused(RemoteError),
    /// The commit is in the log, and not in the backup. [`Commit::wait`](crate::Commit::wait) reports whether it is durable.
    #[error("the commit is not in the backup: {0}")]
    NotShipped(RemoteError),
    /// The commit would store something that no open could read. It is not in the log.
    #[error(transparent)]
    Undecodable(#[from] Undecodable),
    /// A page image does not have the length of the volume's pages.
    #[error("page {page}: the image is {len} bytes long, but the page size is {page_size}")]
    ImageLength {
        /// The page.
        page: PageId,
        /// The image's length.
        len: usize,
        /// The volume's page size.
        page_size: u32,
    },
    /// A patch goes past the page's end.
    #[error("page {page}: a patch of {len} bytes at {offset} goes past the end of the page ({page_size} bytes)")]
    PatchRange {
        /// The page.
        page: PageId,
        /// Where the patch begins.
        offset: u32,
        /// Its length.
        len: usize,
        /// The volume's page size.
        page_size: u32,
    },
    /// The ranges of a patch are not in ascending order, or overlap.
    #[error(
        "page {page}: the range at {offset} starts before the end of the previous one ({end}): pass ranges in ascending order, without overlaps"
    )]
    PatchOrder {
        /// The page.
        page: PageId,
        /// Where the range begins.
        offset: u32,
        /// Where the range before it ends.
        end: u32,
    },
    /// The page was never allocated, or was freed.
    #[error(
        "page {0} does not exist: if a table or file refers to it, run `quorate verify`; otherwise allocate it first"
    )]
    NoSuchPage(PageId),
    /// Page 0 cannot be freed.
    #[error("page 0 always exists and cannot be freed")]
    RootPage,
    /// All page IDs are in use.
    #[error("the volume has reached the maximum number of pages: remove data first")]
    OutOfPages,
    /// The [`Mtr`](crate::Mtr) would take more of the log than one commit may.
    #[error("the commit is longer than {most} bytes of log: split it")]
    MtrTooLarge {
        /// The limit.
        most: u64,
    },
    /// A page that the commit expected has changed: read it again, and retry.
    #[error("page {0} has changed since it was read: read it again, and retry")]
    Conflict(PageId),
    /// Fewer than four slots have space for the commit.
    #[error("no space: fewer than four slots can store {needed} more bytes; free up space on their disks")]
    OutOfSpace {
        /// The bytes that the commit needs.
        needed: u64,
    },
    /// The log has reached [`Options::max_bytes`](crate::Options::max_bytes). No part of the commit was accepted. Reading,
    /// removing data and closing still work.
    #[error(
        "the volume is full: its log uses {holds} of {most} bytes; remove data to free pages, delete snapshots, or open the volume with a higher `max_bytes`"
    )]
    VolumeFull {
        /// Bytes of log in one copy, counted in extents of 64 MiB.
        holds: u64,
        /// The limit.
        most: u64,
    },
    /// The volume was rewound to a past state after the transaction began.
    #[error(
        "the volume was rewound to a past state after the transaction began, and nothing was written: run the transaction again"
    )]
    Rewound,
    /// The commit was appended, but whether it survives is not known. Reopen the volume, and call
    /// [`outcome`](crate::Volume::outcome).
    #[error("the outcome of the commit at LSN {} (epoch {}) is not known: {why}; reopen the volume, and call `Volume::outcome`", .unknown.lsn, EpochNumber(.unknown.epoch))]
    Unknown {
        /// The commit.
        unknown: CommitId,
        /// The reason.
        why: String,
    },
    /// This handle no longer accepts writes, because too few slots could be written for too long, or another process took
    /// over.
    #[error("{}", .0.of_read_only_handle())]
    ReadOnly(Reason),
    /// A page that the commit needs could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// This process was forked from the one that opened the volume, and has none of its threads.
    #[error("{}", ReadError::Forked)]
    Forked,
    /// The volume was closed.
    #[error("the volume is closed: open it again")]
    Closed,
    /// The volume was handed over to another process. No part of the commit was logged.
    #[error("the volume was handed over to another process, and nothing was written: send the write there")]
    Moved,
}

/// Why a close was not clean. Acknowledged commits are safe: the next open recovers them.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CloseError {
    /// The volume is closed, and its backup is missing the last commits. The next open ships them.
    #[error("the last commits are safe on the disks, but not in the backup: {0}")]
    NotShipped(RemoteError),
    /// A commit's outcome is not known.
    #[error("the outcome of the last commits is not known: {0}; reopen the volume and call `Volume::outcome`")]
    NotDurable(String),
    /// The volume could not be marked as closed, so the next open scans the end of the log.
    #[error("the close was not clean ({0}), so the next open will run recovery")]
    NotClean(String),
    /// The volume was already closed.
    #[error("the volume is already closed: close only one of its handles")]
    Closed,
}
