//! The errors of creating and opening a volume.

use crate::base::lsn::{EpochNumber, Lsn, PageId, Slot};
use crate::base::printable::PrintablePath;
use crate::base::states::Branch;
use crate::base::time::{micros_of, utc};
use crate::error::{ErrorKind, KeyError, ReadError, RemoteError, SlotFaults, Undecodable, describe_holder};
use std::io;
use std::path::PathBuf;

/// A volume's diverged branches, as part of an error.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Branches(pub Vec<Branch>);

impl std::fmt::Display for Branches {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (i, branch) in self.0.iter().enumerate() {
            let slots: Vec<String> = branch.slots.iter().map(Slot::to_string).collect();
            let separator = if i > 0 { "; " } else { "" };
            write!(f, "{separator}{} on slots {}", EpochNumber(branch.epoch), slots.join(", "))?;
            if let Some(time) = branch.last_commit {
                write!(f, " (last commit {})", utc(micros_of(time)))?;
            }
        }
        Ok(())
    }
}

/// Why a volume could not be created or opened. A later open recovers from anything that this one may have changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The backup refuses the volume, or the volume was demoted in favor of a standby.
    #[error(transparent)]
    Backup(#[from] RemoteError),
    /// The volume follows the bucket with this URL, and can only be read.
    #[error("the volume is a standby of {0}, so it is read-only; `quorate promote` makes it the primary")]
    Standby(String),
    /// An option is out of its range.
    #[error("{0}")]
    Options(String),
    /// The placement is not one to three different directories, is not that of this volume, or would put more than three
    /// copies on one of several disks.
    #[error("{0}")]
    Placement(String),
    /// A directory does not exist.
    #[error("{path}: no such directory; create it, or mount its disk", path = .0.printable())]
    Missing(PathBuf),
    /// The path is not a directory.
    #[error("{path}: is not a directory; specify a directory", path = .0.printable())]
    NotADirectory(PathBuf),
    /// No volume is created there, because the disk that should hold it is not mounted.
    #[error(
        "{}: its disk is not mounted, so no volume was created there; mount it, or remove it from {}",
        path.printable(), named_in.printable()
    )]
    NotMounted {
        /// The mount point.
        path: PathBuf,
        /// The file that names it: `/etc/fstab`, or a systemd unit.
        named_in: PathBuf,
    },
    /// A volume is created in empty directories only.
    #[error("{path} is not empty; specify an empty directory, or open the volume that is there", path = .0.printable())]
    NotEmpty(PathBuf),
    /// A directory holds no volume.
    #[error("{path}: holds no volume; create one first, or check the path", path = .0.printable())]
    NoVolume(PathBuf),
    /// A clone was begun there, and did not finish. The directory holds no usable volume.
    #[error("{path}: holds a clone or restore that was not finished and cannot be used: wait if a process is still filling it, as a running standby may be; otherwise run the same clone or restore again (a restore starts over), or delete it", path = .0.printable())]
    UnfinishedClone(PathBuf),
    /// The history with which the volume was to continue may not hold the states of these named forks. Nothing was changed.
    #[error(
        "the history that would continue may not include the state of these forks: {}; save each with `quorate clone \
         VOLUME TARGET --fork NAME --rescue`, and remove it with `quorate fork VOLUME NAME --remove`; if that cannot \
         open the volume, delete `forks/NAME` in each of its directories",
        .0.join(", ")
    )]
    ForksAtRisk(Vec<String>),
    /// The directories hold a fork whose parent cannot provide the state that it began with.
    #[error("{path}: holds a fork, and {why}", path = path.printable())]
    Fork {
        /// The fork's first directory.
        path: PathBuf,
        /// The cause, and what to do.
        why: String,
    },
    /// The file system does not provide the required guarantees.
    #[error("{path}: {kind} is refused: {why}", path = path.printable())]
    FileSystem {
        /// The directory.
        path: PathBuf,
        /// The file system's name.
        kind: &'static str,
        /// Which guarantee is missing, and which option allows it anyway.
        why: &'static str,
    },
    /// Another process, or another handle in this one, has the volume open for writing.
    #[error("{}", locked(*.pid, EpochNumber(*.epoch)))]
    Locked {
        /// The process; 0 if it cannot be determined, because it runs in another container or on another machine.
        pid: u32,
        /// Its epoch.
        epoch: u64,
    },
    /// The process that had the volume open for writing has exited, but a process that it forked still holds its lock.
    #[error(
        "the volume's lock (epoch {}) is stale: its process has exited, but {} was forked from it and still holds the lock; stop that process, or call `Volume::take_over`",
        EpochNumber(*.epoch),
        match .pid { 0 => "a process".into(), pid => format!("process {pid}") }
    )]
    LockInherited {
        /// The process that holds the lock; 0 if it could not be found.
        pid: u32,
        /// The epoch of the process that has exited.
        epoch: u64,
    },
    /// Another process opened the volume at the same time and won. Try again.
    #[error("another process opened the volume at the same time (epoch {}); open again", EpochNumber(*epoch))]
    Outbid {
        /// The higher epoch.
        epoch: u64,
    },
    /// Too few slots were usable.
    #[error("{what}{}{slots}", if slots.0.is_empty() { "" } else { ": " })]
    Quorum {
        /// The step that failed.
        what: String,
        /// Each slot that was unusable, and why.
        slots: SlotFaults,
    },
    /// Older copies of some slots were put back, and the volume has diverged. The reachable slots do not show which branch is
    /// current. Nothing was changed.
    #[error(
        "the volume has diverged into several branches, and the reachable slots do not show which one is current: {0}; reconnect missing disks, or pick a branch with `quorate choose VOLUME BRANCH`; to read one first, use `--branch BRANCH`"
    )]
    Diverged(Branches),
    /// An acknowledged record has no good copy on any reachable slot. This is damage, and not the log's end.
    #[error(
        "{}the record at LSN {lsn} has no good copy on a reachable slot, although the log continues to {known}: {slots}; reconnect a missing disk",
        .page.map_or(String::new(), |p| format!("page {p}: "))
    )]
    Lost {
        /// Where the record should be; where its group begins, if the record's own address is unknown.
        lsn: Lsn,
        /// The page that it changes, according to most of the damaged copies' headers. `None` if they disagree or say
        /// nothing, or if the record belongs to no page.
        page: Option<PageId>,
        /// Commits were acknowledged up to this address at least.
        known: Lsn,
        /// The fault of each slot's copy.
        slots: SlotFaults,
    },
    /// A slot holds records of an epoch that no reachable superblock knows.
    #[error(
        "slot {slot} holds records of epoch {} at LSN {lsn}, but no reachable superblock lists that epoch; reconnect a missing disk",
        EpochNumber(*epoch)
    )]
    UnknownEpoch {
        /// The slot.
        slot: Slot,
        /// The unknown epoch.
        epoch: u64,
        /// Where the records begin.
        lsn: Lsn,
    },
    /// The log has used up all addresses. Nothing can be written any more.
    #[error("the log has used up its addresses ({0}): open the volume read-only, and clone it into a new one")]
    OutOfAddresses(Lsn),
    /// The newest manifest, or a node of the page table, cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The device is full.
    #[error("{path}: no space left; free up space: a new volume needs about 1 MiB per copy", path = .0.printable())]
    OutOfSpace(PathBuf),
    /// The operating system refused a call outside the slots.
    #[error("{path}: {source}", path = path.printable())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The operating system error.
        #[source]
        source: io::Error,
    },
    /// The keys do not match the volume. Nothing was claimed or written.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// A file that no later open could read was not written.
    #[error(transparent)]
    Undecodable(Undecodable),
    /// The volume would start empty although its bucket holds a backup, as on a machine whose disks were replaced.
    #[error(
        "{bucket} holds a backup of volume {volume}, so no empty volume was started beside it; restore it with \
         `quorate restore {bucket} VOLUME` (`Archive::restore`) into empty directories, and open it once with \
         `Backup::adopt`; to start empty instead, use another prefix, or `Backup::start_empty`"
    )]
    #[non_exhaustive]
    BackupExists {
        /// The bucket's URL.
        bucket: String,
        /// The volume that was backed up there.
        volume: uuid::Uuid,
    },
    /// A step failed for a reason that no other variant describes.
    #[error("{step}{}", .source.as_ref().map_or(String::new(), |source| format!(": {source}")))]
    #[non_exhaustive]
    Failed {
        /// The action that has failed.
        step: String,
        /// How to respond. If another error caused the failure, this is its kind.
        kind: ErrorKind,
        /// The error that caused the failure, if any.
        #[source]
        source: Option<Box<dyn std::error::Error + Send + Sync>>,
    },
}

fn locked(pid: u32, epoch: EpochNumber) -> String {
    if pid == std::process::id() {
        return format!(
            "this process already has the volume open for writing (epoch {epoch}); share that handle by cloning it, or close it first"
        );
    }
    format!(
        "{} has the volume open for writing (epoch {epoch}); to write here, close it there or stop that process; you can still read the volume",
        describe_holder(pid)
    )
}
