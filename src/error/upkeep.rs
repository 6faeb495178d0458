//! The errors of replacing a slot, and of changing the form of cold log.

use crate::base::cold::{ALL, Cold};
use crate::base::lsn::Slot;
use crate::base::printable::PrintablePath;
use crate::error::{ReadError, Reason, WriteError};
use std::io;
use std::path::PathBuf;

/// Why a slot's directory was not replaced. Nothing was changed; only after [`Io`](ReplaceError::Io) the slot's
/// directory may be missing until the call is repeated.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReplaceError {
    /// Slots are 0 to 5.
    #[error("there is no slot {0}: specify a number from 0 to 5")]
    NoSuchSlot(Slot),
    /// The AZ's directory is unavailable, so there is no place for the slot's link.
    #[error("slot {slot}: {az} is missing or does not respond; mount a disk at that path, and both of its copies will be rebuilt there", az = az.printable())]
    NoAz {
        /// The slot.
        slot: Slot,
        /// Its AZ's directory.
        az: PathBuf,
    },
    /// The AZ's directory holds another volume's slots.
    #[error("{az}: holds slots of another volume ({volume}); put the right disk in its place", az = az.printable())]
    Foreign {
        /// The AZ's directory.
        az: PathBuf,
        /// The other volume.
        volume: uuid::Uuid,
    },
    /// Neither the directory nor its parent exists.
    #[error("{path}: neither this directory nor its parent exists; check the path, or mount its disk", path = .0.printable())]
    Missing(PathBuf),
    /// The path is not a directory.
    #[error("{path}: is not a directory; specify a directory", path = .0.printable())]
    NotADirectory(PathBuf),
    /// Only an empty directory can become a slot.
    #[error("{path} is not empty; specify an empty directory, or one that does not exist yet", path = .0.printable())]
    NotEmpty(PathBuf),
    /// It is the slot's directory already.
    #[error("{path}: is already the directory of slot {slot}; specify another one", path = path.printable())]
    Same {
        /// The slot.
        slot: Slot,
        /// The directory.
        path: PathBuf,
    },
    /// The directory is inside one of the volume's own.
    #[error("{path}: is inside {own}, which belongs to the volume; specify a directory elsewhere, ideally on another disk", path = path.printable(), own = own.printable())]
    Inside {
        /// The directory.
        path: PathBuf,
        /// The volume's directory.
        own: PathBuf,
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
    /// The device needs larger blocks than the volume writes.
    #[error("{path}: direct I/O needs blocks of {needs} bytes there, but the volume writes {block}; choose another disk", path = path.printable())]
    Alignment {
        /// The directory.
        path: PathBuf,
        /// The block size that the device needs.
        needs: u32,
        /// The volume's block size.
        block: u32,
    },
    /// A directory can replace one of the volume's only if it contains all its slots.
    #[error("{path}: does not hold slot {slot} of this volume; move the slot there first", path = path.printable())]
    NotThere {
        /// The slot.
        slot: Slot,
        /// Where it should be.
        path: PathBuf,
    },
    /// Fewer than four other slots are live, so no commit would be possible meanwhile.
    #[error("slot {slot} was not replaced or taken offline: only {} of the other slots can be written, but four are needed; repair one of them first", .live.len())]
    TooFew {
        /// The slot.
        slot: Slot,
        /// The other slots that are live.
        live: Vec<Slot>,
    },
    /// Named forks are in the AZ's directory, and would be left behind.
    #[error("{path}: has named forks that were not moved; remove any that `quorate forks` lists as unfinished, then run `quorate move` again", path = .0.printable())]
    HasForks(PathBuf),
    /// Another call is replacing the slot.
    #[error("another call is replacing slot {0}; wait for it, and check the slot's directory")]
    Busy(Slot),
    /// The volume no longer accepts writes.
    #[error("{}", .0.of_read_only_handle())]
    ReadOnly(Reason),
    /// This process was forked from the one that opened the volume, and has none of its threads.
    #[error("{}", ReadError::Forked)]
    Forked,
    /// The volume was closed.
    #[error("the volume is closed: open it again")]
    Closed,
    /// A temporary or simulated volume has no directories.
    #[error("the volume is simulated or temporary: its slots have no directories to replace; use a volume on disks")]
    Simulated,
    /// The operating system returned an error.
    #[error("{path}: {source}; fix that, and try again", path = path.printable())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The operating system error.
        #[source]
        source: io::Error,
    },
}

/// Why the cold log cannot be converted.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ColdError {
    /// The erasure coding scheme is not recognized.
    #[error("{0:?} is not a valid erasure coding scheme: use 2+4, 3+3 or off")]
    Name(String),
    /// The volume is temporary.
    #[error("a temporary volume always keeps six full copies: create a volume on disk to use erasure coding")]
    Temporary,
    /// A file system does not support sparse files. Nothing was changed.
    #[error("the file system of {} does not support sparse files, so erasure coding would save no space: use ext4, xfs or btrfs{}", .0.display(), if crate::os::file::FINDS_HOLES { "" } else { " on Linux, because quorate does not detect sparse files on this system" })]
    NoHoles(PathBuf),
    /// Six copies do not fit. Nothing was changed.
    #[error(
        "fragments must first be converted back to full copies, which need {} MiB more on the disk of slot {slot}; it \
         has {} MiB free: remove data, or get larger disks",
        needed >> 20,
        free >> 20
    )]
    NoRoom {
        /// A slot on the disk.
        slot: Slot,
        /// Bytes that the disk must have free.
        needed: u64,
        /// Bytes that it has free.
        free: u64,
    },
    /// The work cannot continue now. The volume remembers the choice, and continues once the cause is removed.
    #[error("cold log cannot be converted right now: {0}")]
    Stuck(String),
    /// The volume does not accept writes.
    #[error(transparent)]
    Write(#[from] WriteError),
}

impl std::str::FromStr for Cold {
    type Err = ColdError;

    fn from_str(text: &str) -> Result<Cold, ColdError> {
        ALL.into_iter().find(|cold| cold.to_string() == text).ok_or_else(|| ColdError::Name(text.into()))
    }
}
