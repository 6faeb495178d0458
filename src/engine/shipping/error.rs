//! The error type of backups, restores and standbys.

use crate::base::lsn::{Lsn, PageId};
use crate::error::ErrorKind;
use crate::error::{CloseError, FollowError, HistoryError, KeyError, OpenError, ReadError, RemoteError, WriteError};

pub(crate) const FIRST_UPLOAD: &str = "its first upload has not finished";

/// Why a backup, a restore or a standby has failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// The bucket cannot be used.
    #[error(transparent)]
    Remote(#[from] RemoteError),
    /// A key is missing or wrong.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The backup does not have the state. The message says which states it has.
    #[error("{0}")]
    NotKept(String),
    /// The bucket does not have the backup that the volume has shipped. The message says why, and what to do.
    #[error("{0}")]
    Mismatch(String),
    /// A restore test (drill) found that the bucket's data differs from the volume's.
    #[error(
        "page {page} at LSN {lsn} differs between the backup and the volume; report this, and run `backup run --anew`"
    )]
    Differs {
        /// The page that differs between the volume and the bucket.
        page: PageId,
        /// The LSN of the state that was compared.
        lsn: Lsn,
    },
    /// The volume's directories cannot be used.
    #[error(transparent)]
    Open(OpenError),
    /// The volume cannot be read.
    #[error(transparent)]
    Read(ReadError),
    /// The volume cannot be written.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// A past state of the volume cannot be reconstructed.
    #[error(transparent)]
    History(HistoryError),
    /// Following the volume's writer as a member has failed.
    #[error(transparent)]
    Follow(#[from] FollowError),
    /// All settled commits were shipped, but the log ends in unsettled ones that may have been acknowledged. These were
    /// not shipped, because a bucket must not contain commits that the next writer may discard.
    #[error(
        "{0}, so the backup does not include them; once four slots are available, run `quorate repair` and then the \
         backup again, or save them with `quorate clone`"
    )]
    Unsettled(crate::base::states::Unsettled),
    /// A switchover stopped the volume's commits and then failed with this error.
    #[error(
        "{0}; the switchover is unfinished: the volume accepts no commits, and the bucket may be missing the last \
         ones, so run `quorate switch` again before you promote"
    )]
    SwitchUnfinished(Box<BackupError>),
    /// The promotion after a switchover has not started, because a fork could not be fetched.
    #[error(
        "the promotion has not started: {0}; repair the bucket from the old primary and promote again, or promote \
         without --end to leave that fork out"
    )]
    NotPromoted(Box<BackupError>),
    /// The volume could not be closed.
    #[error(transparent)]
    Close(#[from] CloseError),
    /// The operation failed for a named fork.
    #[error("fork {name}: {cause}")]
    Fork {
        /// `NAME`, or `PARENT/NAME` for the fork of a fork.
        name: String,
        /// The error that occurred in the fork.
        cause: Box<BackupError>,
    },
    /// The backup has no state of a fork that was created with a backup.
    #[error(
        "the backup lacks the fork {name}: {why}; let `quorate backup run` finish, or restore without that fork by \
         passing --rescue (`Options::rescue`)"
    )]
    ForkMissing {
        /// `NAME`, or `PARENT/NAME` for the fork of a fork.
        name: String,
        /// Why the backup has no state of it.
        why: String,
    },
    /// The running writer has refused, or does not respond.
    #[error(transparent)]
    Ask(#[from] crate::error::AskError),
}

impl BackupError {
    /// The error's kind, which indicates how to respond.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Remote(e) => e.kind(),
            Self::Key(e) => e.kind(),
            Self::Open(e) => e.kind(),
            Self::Read(e) => e.kind(),
            Self::Write(e) => e.kind(),
            Self::History(e) => e.kind(),
            Self::Follow(e) => e.kind(),
            Self::Close(e) => e.kind(),
            Self::Ask(e) => e.kind(),
            Self::Unsettled(_) | Self::SwitchUnfinished(_) => ErrorKind::OutcomeUnknown,
            Self::Mismatch(_) | Self::Differs { .. } => ErrorKind::Damaged,
            Self::NotKept(_) | Self::ForkMissing { .. } => ErrorKind::NotFound,
            Self::Fork { cause, .. } | Self::NotPromoted(cause) => cause.kind(),
        }
    }

    pub(crate) fn of_fork(self, fork: &str) -> BackupError {
        match self {
            Self::Fork { name, cause } => Self::Fork { name: format!("{fork}/{name}"), cause },
            missing @ Self::ForkMissing { .. } => missing,
            cause => Self::Fork { name: fork.into(), cause: Box::new(cause) },
        }
    }

    /// The bucket's error that this error wraps, even if it occurred in a fork.
    pub(crate) fn of_bucket(&self) -> Option<&RemoteError> {
        match self {
            Self::Remote(e) => Some(e),
            Self::Fork { cause, .. } => cause.of_bucket(),
            _ => None,
        }
    }

    /// Whether the error means that the backup's first upload has not finished.
    pub(crate) fn is_without_state(&self) -> bool {
        matches!(self, Self::Remote(RemoteError::NoBackup { .. } | RemoteError::Seeding { .. }))
    }

    /// Turns an error that says "no backup yet" into one that says "the backup is lost". It is for a fork whose backup
    /// is known to have been restorable.
    pub(crate) fn into_loss(self) -> BackupError {
        match self {
            Self::Remote(RemoteError::NoBackup { bucket } | RemoteError::Seeding { bucket }) => {
                RemoteError::Lost { bucket, object: "with the fork's log".into() }.into()
            }
            other => other,
        }
    }

    pub(crate) fn too_deep() -> BackupError {
        let depth_max = super::forks::DEPTH_MAX;
        OpenError::Placement(format!(
            "a backup can hold at most {depth_max} levels of forks; create deeper ones with --no-backup"
        ))
        .into()
    }
}

crate::error::failed_open::step_errors!(BackupError);

// Bucket errors and key errors always map to `Remote` and `Key`, whichever error type wrapped them.

impl From<ReadError> for BackupError {
    fn from(e: ReadError) -> BackupError {
        use crate::error::SlotFault::Bucket;
        match e {
            ReadError::Backup(e) => e.into(),
            ReadError::Key(e) => e.into(),
            ReadError::Lost { ref slots, .. } => match &slots.0[..] {
                [(_, Bucket(e))] | [.., (_, Bucket(e @ RemoteError::Moved { .. }))] => e.clone().into(),
                _ => BackupError::Read(e),
            },
            other => BackupError::Read(other),
        }
    }
}

impl From<OpenError> for BackupError {
    fn from(e: OpenError) -> BackupError {
        match e {
            OpenError::Backup(e) => e.into(),
            OpenError::Key(e) => e.into(),
            other => BackupError::Open(other),
        }
    }
}

impl From<HistoryError> for BackupError {
    fn from(e: HistoryError) -> BackupError {
        match e {
            HistoryError::Read(e) => e.into(),
            HistoryError::Key(e) => e.into(),
            other => BackupError::History(other),
        }
    }
}
