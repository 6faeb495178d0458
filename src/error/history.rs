//! The errors of snapshots, rewinds, clones and forks.

use crate::base::lsn::{Lsn, Slot};
use crate::base::printable::{PrintablePath, readable};
use crate::base::time::{micros_of, utc};
use crate::error::{AskError, CloseError, ErrorKind, KeyError, OpenError, ReadError, WriteError};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

/// Why a past state could not be named, found or restored.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HistoryError {
    /// The state is not kept, or is no longer kept.
    #[error(
        "{what} is not kept: only snapshots and states from LSN {oldest} onward are; set a longer history window to keep more"
    )]
    NotKept {
        /// The requested state.
        what: String,
        /// The oldest state of the window.
        oldest: Lsn,
    },
    /// The address is above everything that is durable.
    #[error("LSN {at} is beyond the last durable LSN ({durable}): wait for the commit first")]
    NotYet {
        /// The requested address.
        at: Lsn,
        /// Everything below is durable.
        durable: Lsn,
    },
    /// Commits around the time were stamped by a wrong clock, so it is not known which of them preceded it.
    #[error(
        "the time {} is ambiguous, because the system clock was wrong by about {} near it: it may mean any state from \
         LSN {from} to LSN {to}; name the state by its LSN or by a snapshot",
        utc(micros_of(*time)),
        readable(*by)
    )]
    AmbiguousTime {
        /// The requested time.
        time: SystemTime,
        /// How far the clock was off.
        by: Duration,
        /// The last retained state that is known to precede the time, or 0.
        from: Lsn,
        /// The last state that the time may mean.
        to: Lsn,
    },
    /// A backup has several histories, because another instance of the volume took it over, and the time or LSN means a
    /// different state in each.
    #[error(
        "the restore point is ambiguous, because another instance of the volume has taken over the backup: it may mean \
         {}; select a history with `--branch` (`Archive::open_branch`)",
        meanings.join(", or ")
    )]
    SeveralHistories {
        /// A description of each state, with the term of its history.
        meanings: Vec<String>,
    },
    /// A [`TaggedLsn`](crate::TaggedLsn) with this address identifies a state that the volume does not have.
    #[error(
        "the saved LSN {0} belongs to another history, such as the one before a restore or a promotion: use a state of \
         this volume"
    )]
    OtherHistory(Lsn),
    /// The volume is mounted. Programs that use its files would keep using cached data from the newer state.
    #[error(
        "the volume is mounted at {}: stop the server and the mount first, or clone the past state instead",
        .0.printable()
    )]
    Mounted(PathBuf),
    /// No snapshot has that name.
    #[error("there is no snapshot {0:?}: list the snapshots to check the name")]
    NoSuchSnapshot(String),
    /// A snapshot with that name already exists.
    #[error("snapshot {0:?} already exists: delete it first, or choose another name")]
    Exists(String),
    /// A name has 1 to 255 bytes and no control characters.
    #[error("{0:?} is not a valid snapshot name: use 1 to 255 bytes without control characters")]
    Name(String),
    /// The volume has reached the maximum number of snapshots.
    #[error("there are already {0} snapshots: delete one first")]
    TooMany(usize),
    /// The volume keeps too many states for another fork.
    #[error("there are already {0} forks and snapshots: close or remove one first")]
    TooManyForks(usize),
    /// Only the view kept this state, and part of it was freed meanwhile.
    #[error(
        "the view's state at LSN {0} was partly freed: to rewind to a state later, take a snapshot or set a history window"
    )]
    GivenBack(Lsn),
    /// The view belongs to another volume.
    #[error("the view belongs to another volume: use a view of this volume")]
    OtherVolume,
    /// Another call is rewinding the volume.
    #[error("another call is rewinding the volume: wait for it to finish")]
    Busy,
    /// The call did not finish in time, or before the handle shut down. It may still take effect: check
    /// [`Volume::history`](crate::Volume::history).
    #[error("it did not end in time, and may still take effect: {0}")]
    Late(String),
    /// A page or record that the call needs could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The call could not write what it needs.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// The clone's volume could not be created.
    #[error("the clone could not be created: {0}")]
    Create(#[from] OpenError),
    /// The keys cannot be used.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The keys are set, but the secrets of `quorate serve` in this directory were not encrypted with them.
    #[error(
        "the keys are set, but the secrets in {} are not encrypted with them yet: {source}; fix that, and set the keys again",
        path.printable()
    )]
    #[non_exhaustive]
    Secrets {
        /// The directory.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// There is not enough space to re-encrypt. Progress so far is kept.
    #[error(
        "re-encrypting needs {} MiB of free space on each disk, but the disk of slot {slot} has {} MiB: free up space \
         and run it again; it needs less without snapshots, forks and a history window",
        needed >> 20,
        free >> 20
    )]
    NoRoom {
        /// A slot on the fullest disk.
        slot: Slot,
        /// Bytes that the disk must have free.
        needed: u64,
        /// Bytes that it has free.
        free: u64,
    },
    /// The call has failed only on named forks.
    #[error(transparent)]
    Forks(#[from] ForksLeft),
}

/// A key change or re-encryption succeeded on the volume, but failed on some of its named forks. It can be repeated.
#[derive(Debug, thiserror::Error)]
#[error("{outcome}: {}; then run it again", .forks.iter().map(|(name, e)| format!("fork {name}: {e}")).collect::<Vec<_>>().join("; "))]
pub struct ForksLeft {
    outcome: &'static str,
    /// The name and the error of each. The name is `*` if the forks cannot be listed.
    pub forks: Vec<(String, ForkError)>,
}

impl ForksLeft {
    pub(crate) fn unless_empty(outcome: &'static str, forks: Vec<(String, ForkError)>) -> Result<(), ForksLeft> {
        if forks.is_empty() { Ok(()) } else { Err(ForksLeft { outcome, forks }) }
    }

    /// The kind of the first fork's error.
    pub fn kind(&self) -> ErrorKind {
        self.forks.first().map_or(ErrorKind::Other, |(_, e)| e.kind())
    }
}

impl HistoryError {
    /// The error of a change that had begun. A refusal of writes would say that it had no effect.
    pub(crate) fn after_begin(self) -> HistoryError {
        if let HistoryError::Write(e) = self { HistoryError::Late(e.to_string()) } else { self }
    }
}

/// Why a fork could not be created, opened or removed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ForkError {
    /// The fork name is invalid.
    #[error(
        "{0:?} is not a valid fork name: use 1 to 64 letters, digits, `.`, `_` and `-`, starting with a letter or digit"
    )]
    Name(String),
    /// A fork with that name already exists.
    #[error("the fork {0:?} already exists: remove it first, or choose another name")]
    Exists(String),
    /// No fork has that name.
    #[error("there is no fork {0:?}: `quorate forks` lists them")]
    Missing(String),
    /// A process has the fork open, for writing or for reading.
    #[error("the fork {0:?} is in use: close it, or stop the process that has it open")]
    InUse(String),
    /// The fork has named forks of its own.
    #[error("the fork {0:?} has its own forks: remove them first")]
    HasForks(String),
    /// The volume's keys were changed after this handle had read them. No fork was created.
    #[error("the volume's keys changed in the meantime, so no fork was created: reopen the volume and try again")]
    KeysChanged,
    /// A temporary volume or a scratch fork has no place for a named fork.
    #[error("the volume has no directories for a named fork: create a scratch fork instead")]
    NoDirectories,
    /// The state cannot be found, held or released.
    #[error(transparent)]
    History(#[from] HistoryError),
    /// The fork cannot be created, or its parent cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The new fork's files could not be completed.
    #[error(transparent)]
    Close(#[from] CloseError),
    /// The request to the parent's writer failed.
    #[error(transparent)]
    Ask(#[from] AskError),
    /// A reset needs the disks to which slots of the fork were moved, because one that is unavailable would keep the old fork.
    #[error(
        "the fork {name:?} has a slot in {}, which is unavailable or empty, so it cannot be reset: reconnect or replace the disk, then run `quorate repair`",
        path.printable()
    )]
    DiskAway {
        /// The fork.
        name: String,
        /// The directory of the slot.
        path: PathBuf,
    },
    /// The fork is the old one or the new one, and its next open for writing deletes the other.
    #[error("the fork {name:?} may or may not have been reset: {why}; fix the cause and reset it again")]
    ResetUnfinished {
        /// The fork.
        name: String,
        /// The cause.
        why: String,
    },
}
