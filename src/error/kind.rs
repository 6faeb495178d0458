//! The kind of each error of this module. No match has a wildcard, so that a new variant must choose its kind.

use crate::error::{
    AskError, CloseError, ColdError, FollowError, ForkError, HandOverError, HistoryError, KeyError, NotHere, OpenError,
    ReadError, RemoteError, ReplaceError, SlotFault, SlotFaults, Stuck, StuckKind, SuperFault, Undecodable, WriteError,
};
use ErrorKind::{
    Conflict, Damaged, Full, Invalid, NotFound, NotWriter, Other, OutcomeUnknown, Reopen, Retry, Unavailable,
};
use serde::{Deserialize, Serialize};
use std::{fmt, io};

/// Classifies errors by how a program should respond. Every error type in this crate has a `kind` method.
///
/// Only [`OutcomeUnknown`](ErrorKind::OutcomeUnknown) leaves the result in doubt. After any other kind, the write that failed
/// is not in the store, and never will be. See [Errors](crate::manual::errors).
///
/// ```
/// # use quorate::{ErrorKind, Table};
/// # let store = quorate::Store::temporary()?;
/// const USERS: Table<u64, &str> = Table::new("users");
///
/// let count = match store.read()?.table(USERS) {
///     Ok(users) => users.len()?,
///     Err(error) if error.kind() == ErrorKind::NotFound => 0,
///     Err(error) => return Err(error.into()),
/// };
/// assert_eq!(count, 0);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ErrorKind {
    /// Another operation was in progress or took too long. Retry the call after a pause.
    Retry,
    /// The state that was read has changed, or is gone. Begin a new transaction or read, and run it again.
    Conflict,
    /// Another process writes the store, has taken it over, or is about to. Send the write there.
    NotWriter,
    /// A disk or a bucket has no space, or the store has reached a limit. Remove data, or free up space. Reads still work.
    Full,
    /// The change may or may not take effect. Find out which before you repeat it, unless it is safe to repeat.
    OutcomeUnknown,
    /// The call cannot succeed as it stands: an argument, an option, a type or a key is wrong. Correct it.
    Invalid,
    /// Stored data is lost, or is not what was written. Reconnect a disk, or restore a backup.
    Damaged,
    /// There is no such store, table, file, snapshot, past state or backup.
    NotFound,
    /// This handle is no longer usable: it was closed, or could not write for too long. Drop it, and open or join the store
    /// again.
    Reopen,
    /// A disk, a bucket, a key provider, another process or the operating system has failed. An operator may need to
    /// intervene.
    Unavailable,
    /// An error from your own code, or one that no other kind describes. Read its message.
    Other,
}

impl ErrorKind {
    #[cfg(test)]
    pub(super) const ALL: [ErrorKind; 11] =
        [Retry, Conflict, NotWriter, Full, OutcomeUnknown, Invalid, Damaged, NotFound, Reopen, Unavailable, Other];

    /// A name for logs and JSON, such as `not_writer`. It stays the same in later releases.
    pub fn name(self) -> &'static str {
        match self {
            Retry => "retry",
            Conflict => "conflict",
            NotWriter => "not_writer",
            Full => "full",
            OutcomeUnknown => "outcome_unknown",
            Invalid => "invalid",
            Damaged => "damaged",
            NotFound => "not_found",
            Reopen => "reopen",
            Unavailable => "unavailable",
            Other => "other",
        }
    }
}

impl fmt::Display for ErrorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// No kind becomes `Interrupted`, `WouldBlock` or `BrokenPipe`: callers retry the first two immediately, and ignore the
/// third.
impl From<ErrorKind> for io::ErrorKind {
    fn from(kind: ErrorKind) -> io::ErrorKind {
        match kind {
            Retry | Conflict => io::ErrorKind::ResourceBusy,
            NotWriter => io::ErrorKind::ReadOnlyFilesystem,
            Full => io::ErrorKind::StorageFull,
            Invalid => io::ErrorKind::InvalidInput,
            Damaged => io::ErrorKind::InvalidData,
            NotFound => io::ErrorKind::NotFound,
            OutcomeUnknown | Reopen | Unavailable | Other => io::ErrorKind::Other,
        }
    }
}

/// Lets `?` convert these errors to an `io::Error`. They keep their kind: [`ErrorKind::of`] finds it again.
macro_rules! into_io_error {
    ($($error:ty),*) => {$(
        impl From<$error> for io::Error {
            fn from(e: $error) -> io::Error {
                io::Error::new(e.kind().into(), e)
            }
        }
    )*};
}

into_io_error!(OpenError, ReadError, WriteError, CloseError, HistoryError, ForkError);

/// The kind of a call on the operating system that this crate has made for its own needs.
pub(crate) fn of_own_call(error: &io::Error) -> ErrorKind {
    Some(ErrorKind::of_chain(error, |_| None)).filter(|kind| matches!(kind, Full | Invalid)).unwrap_or(Unavailable)
}

impl OpenError {
    /// The error's kind, which indicates how to respond.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Undecodable(e) => e.kind(),
            Self::Backup(e) => e.kind(),
            Self::Read(e) => e.kind(),
            Self::Key(e) => e.kind(),
            Self::Io { source, .. } => of_own_call(source),
            Self::Failed { kind, .. } => *kind,
            Self::Quorum { slots, .. } => slots.kind_of_open(),
            Self::Lost { slots, .. } => slots.kind_of_read(),
            Self::Outbid { .. } => Retry,
            Self::Standby(_) | Self::Locked { .. } => NotWriter,
            Self::OutOfAddresses(_) | Self::OutOfSpace(_) => Full,
            Self::Diverged(_) | Self::UnknownEpoch { .. } => Damaged,
            Self::Missing(_) | Self::NoVolume(_) => NotFound,
            Self::LockInherited { .. } | Self::NotMounted { .. } | Self::Fork { .. } => Unavailable,
            Self::Options(_)
            | Self::Placement(_)
            | Self::NotADirectory(_)
            | Self::NotEmpty(_)
            | Self::UnfinishedClone(_)
            | Self::ForksAtRisk(_)
            | Self::BackupExists { .. }
            | Self::FileSystem { .. } => Invalid,
        }
    }
}

impl SlotFaults {
    fn has(&self, kind: ErrorKind) -> bool {
        self.0.iter().any(|(_, fault)| fault.kind() == kind)
    }

    /// Too few slots took part. Of several causes the one counts that is easiest to remove.
    fn kind_of_open(&self) -> ErrorKind {
        [Retry, Full, Unavailable, Invalid, Damaged].into_iter().find(|kind| self.has(*kind)).unwrap_or(Unavailable)
    }

    /// No slot gave a good copy. Nothing is known to be damaged if none of them could be read at all.
    fn kind_of_read(&self) -> ErrorKind {
        if self.0.is_empty() || self.has(Damaged) { Damaged } else { Unavailable }
    }
}

impl SlotFault {
    /// The error's kind, which indicates how to respond.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Bucket(e) => e.kind(),
            Self::Superblock(e) => e.kind(),
            Self::Io(e) => of_own_call(e),
            Self::Claimed => Retry,
            Self::Foreign(_) | Self::Swapped(_) => Invalid,
            Self::Blank | Self::NoSuperblock | Self::Apart { .. } | Self::NoCopy | Self::Damaged(_) => Damaged,
            Self::UnknownKey | Self::TooFewFragments(_) => Damaged,
            Self::Missing | Self::NotMounted(_) | Self::TimedOut(_) => Unavailable,
        }
    }
}

impl SuperFault {
    /// The error's kind, which indicates how to respond.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Damaged => Damaged,
            Self::Version(_) | Self::Features(_) | Self::Lal(_) => Invalid,
        }
    }
}

impl ReadError {
    /// The error's kind, which indicates how to respond.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Backup(e) => e.kind(),
            Self::Stuck(e) => e.kind(),
            Self::Mtr(e) => e.kind(),
            Self::Key(e) => e.kind(),
            Self::Lost { slots, .. } => slots.kind_of_read(),
            Self::ReadPointGone(_) => Conflict,
            Self::NotKnownYet(_) | Self::Forgotten(_) | Self::Unsettled(_) => OutcomeUnknown,
            Self::OtherVolume => Invalid,
            Self::Corrupt { .. } => Damaged,
            Self::NoSuchPage(_) => NotFound,
            Self::Forked | Self::Closed | Self::ParentGone => Reopen,
        }
    }
}

impl WriteError {
    /// The error's kind, which indicates how to respond.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Read(e) => e.kind(),
            Self::ReadOnly(why) if why.kind == NotWriter => NotWriter,
            Self::Undecodable(e) => e.kind(),
            Self::Backup(_) => Retry,
            Self::BackupRefused(e) => e.kind(),
            Self::Conflict(_) | Self::Rewound => Conflict,
            Self::Moved => NotWriter,
            Self::OutOfPages | Self::OutOfSpace { .. } | Self::VolumeFull { .. } => Full,
            // The commit that is not shipped is in the log, whatever the bucket's fault, and may not be acknowledged.
            Self::Unknown { .. } | Self::NotShipped(_) => OutcomeUnknown,
            Self::NoSuchPage(_) => NotFound,
            Self::ReadOnly(_) | Self::Forked | Self::Closed => Reopen,
            Self::ImageLength { .. }
            | Self::PatchRange { .. }
            | Self::PatchOrder { .. }
            | Self::RootPage
            | Self::MtrTooLarge { .. } => Invalid,
        }
    }
}

impl Undecodable {
    /// The error's kind, which is always [`ErrorKind::Other`].
    pub fn kind(&self) -> ErrorKind {
        Other
    }
}

impl CloseError {
    /// The error's kind, which indicates how to respond. All commits are safe on the disks unless it is
    /// [`ErrorKind::OutcomeUnknown`], or [`ErrorKind::Reopen`]: then only the first close reported whether they are.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::NotDurable(_) => OutcomeUnknown,
            Self::NotShipped(_) => Unavailable,
            Self::NotClean(_) => Other,
            Self::Closed => Reopen,
        }
    }
}

impl HistoryError {
    /// The error's kind, which indicates how to respond.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Read(e) => e.kind(),
            Self::Write(e) => e.kind(),
            Self::Create(e) => e.kind(),
            Self::Key(e) => e.kind(),
            Self::Busy => Retry,
            Self::TooMany(_) | Self::TooManyForks(_) | Self::NoRoom { .. } => Full,
            Self::Forks(e) => e.kind(),
            Self::Secrets { source, .. } => of_own_call(source),
            Self::Late(_) => OutcomeUnknown,
            Self::Mounted(_) | Self::Exists(_) | Self::Name(_) | Self::OtherVolume => Invalid,
            Self::AmbiguousTime { .. } | Self::SeveralHistories { .. } => Invalid,
            Self::OtherHistory(_) => NotFound,
            Self::NotKept { .. } | Self::NotYet { .. } | Self::NoSuchSnapshot(_) | Self::GivenBack(_) => NotFound,
        }
    }
}

impl ForkError {
    /// The error's kind, which indicates how to respond.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::History(e) => e.kind(),
            Self::Open(e) => e.kind(),
            Self::Ask(e) => e.kind(),
            Self::Close(_) | Self::DiskAway { .. } => Unavailable,
            Self::ResetUnfinished { .. } => OutcomeUnknown,
            Self::Missing(_) => NotFound,
            Self::InUse(_) => Retry,
            Self::KeysChanged => Reopen,
            Self::Name(_) | Self::Exists(_) | Self::HasForks(_) | Self::NoDirectories => Invalid,
        }
    }
}

impl ColdError {
    /// The error's kind, which indicates how to respond.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Write(error) => error.kind(),
            Self::NoRoom { .. } => Full,
            Self::Stuck(_) => Unavailable,
            Self::Name(_) | Self::Temporary | Self::NoHoles(_) => Invalid,
        }
    }
}

impl ReplaceError {
    /// The error's kind, which indicates how to respond.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Io { source, .. } => of_own_call(source),
            Self::ReadOnly(why) if why.kind == NotWriter => NotWriter,
            Self::Busy(_) => Retry,
            Self::Missing(_) => NotFound,
            Self::ReadOnly(_) | Self::Forked | Self::Closed => Reopen,
            Self::NoAz { .. } | Self::TooFew { .. } => Unavailable,
            Self::NoSuchSlot(_)
            | Self::Foreign { .. }
            | Self::NotADirectory(_)
            | Self::NotEmpty(_)
            | Self::Same { .. }
            | Self::Inside { .. }
            | Self::FileSystem { .. }
            | Self::Alignment { .. }
            | Self::NotThere { .. }
            | Self::HasForks(_)
            | Self::Simulated => Invalid,
        }
    }
}

impl AskError {
    /// The error's kind, which indicates how to respond. A refusal has the kind of the error in the other process.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Key(e) => e.kind(),
            Self::Forks(e) => e.kind(),
            Self::Refused { why, .. } => why.kind,
            Self::Opening { .. } => Retry,
            Self::NoDoor { .. } | Self::Stopped { .. } => Unavailable,
            // This user may not connect, so nothing was asked.
            Self::Io { source, .. } if source.kind() == io::ErrorKind::PermissionDenied => Unavailable,
            Self::Io { .. } => OutcomeUnknown,
        }
    }
}

impl KeyError {
    /// The error's kind, which indicates how to respond.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Missing { .. } | Self::Wrong { .. } | Self::NotSealed | Self::Limit(_) | Self::Changed => Invalid,
            Self::Damaged => Damaged,
            Self::Unavailable { .. } | Self::Unshipped { .. } | Self::Fork { .. } => Unavailable,
        }
    }
}

impl NotHere {
    /// Always [`ErrorKind::NotWriter`].
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Elsewhere { .. } | Self::Vacant { .. } | Self::NoLease => NotWriter,
        }
    }
}

impl Stuck {
    /// The error's kind, which indicates how to respond. The field of the same name reports the cause.
    pub fn kind(&self) -> ErrorKind {
        match self.kind {
            StuckKind::LockedOut => Invalid,
            StuckKind::Diverged => Reopen,
            StuckKind::Unreadable => Unavailable,
        }
    }
}

impl FollowError {
    /// The error's kind, which indicates how to respond.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Read(e) => e.kind(),
            Self::Open(e) => e.kind(),
            Self::Late { .. } => Retry,
            Self::Diverged { .. } | Self::Closed => Reopen,
            Self::NoBoard => Unavailable,
            Self::OtherHistory(_) => NotFound,
        }
    }
}

impl HandOverError {
    /// The error's kind, which indicates how to respond.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Write(e) => e.kind(),
            Self::Late => OutcomeUnknown,
            Self::NoHeir | Self::Heir(_) => Unavailable,
        }
    }
}

impl RemoteError {
    /// The error's kind, which indicates how to respond.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Seeding { .. } | Self::Late { .. } => Retry,
            Self::Outbid { .. } | Self::Fenced { .. } | Self::Switching { .. } | Self::OtherPromoted { .. } => {
                NotWriter
            }
            Self::Unavailable { .. } if self.is_full() => Full,
            Self::Lost { .. } | Self::Damaged { .. } => Damaged,
            Self::NoBackup { .. } => NotFound,
            Self::Undecodable(e) => e.kind(),
            Self::Unavailable { .. } | Self::Vanished { .. } | Self::Moved { .. } => Unavailable,
            Self::Url(_)
            | Self::Unfit { .. }
            | Self::NewerFormat { .. }
            | Self::OtherVolume { .. }
            | Self::Behind { .. }
            | Self::Diverged { .. }
            | Self::Ahead { .. }
            | Self::Copied { .. }
            | Self::InUse { .. }
            | Self::OlderCopy { .. }
            | Self::WouldDiscard { .. }
            | Self::Synchronous { .. }
            | Self::Plain { .. } => Invalid,
        }
    }
}
