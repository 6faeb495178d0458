//! The faults of one slot.

use crate::base::lsn::{EpochNumber, Slot, format};
use crate::base::printable::{PrintablePath, readable};
use crate::error::RemoteError;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// Why a slot could not be used to open the volume, or what is wrong with its copy of a record.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SlotFault {
    /// The slot is missing the record, and the bucket cannot provide it either.
    #[error("{0}")]
    Bucket(RemoteError),
    /// Its directory does not exist.
    #[error("its directory is missing: is the disk mounted?")]
    Missing,
    /// Its disk is not mounted, and the mount point is a plain directory on another disk: no copy is made there. Holds the
    /// path of the slot's directory; create that directory to keep a copy there anyway.
    #[error(
        "{az} should be a separate disk, but is now a plain directory: mount the disk. To keep a copy here anyway: mkdir {slot}",
        az = .0.parent().unwrap_or(.0).printable(), slot = .0.printable()
    )]
    NotMounted(PathBuf),
    /// It did not respond in time.
    #[error("it did not respond within {}: the disk is hung", readable(*.0))]
    TimedOut(Duration),
    /// The operating system returned an error.
    #[error("{0}{hint}", hint = files_hint(.0))]
    Io(#[source] io::Error),
    /// Its directory is empty. The next open for writing formats it.
    #[error("it is blank")]
    Blank,
    /// It holds files of another volume; it is left alone.
    #[error("it belongs to another volume ({0}) and was left untouched; put the right disk in its place")]
    Foreign(uuid::Uuid),
    /// It holds the files of another slot of this volume.
    #[error("it holds the files of slot {0}: swap the directories back")]
    Swapped(Slot),
    /// It has files but no valid superblock.
    #[error(
        "it has files but no valid superblock; move them away to have it rebuilt from the other copies (check the disk first: a failing one can return wrong data)"
    )]
    NoSuperblock,
    /// Its superblock cannot be used by this version.
    #[error("its superblock: {0}")]
    Superblock(SuperFault),
    /// It diverged from the volume, because older copies of other slots were put back. It may hold the only copy of commits,
    /// so it is left alone.
    #[error(
        "it has diverged from this volume and was left untouched; to read it, use `--branch {}`; to rebuild it, run `quorate choose VOLUME {}`",
        EpochNumber(*epoch), EpochNumber(*volume)
    )]
    Apart {
        /// The slot's newest epoch.
        epoch: u64,
        /// The volume's newest epoch when that was found.
        volume: u64,
    },
    /// Another process has claimed the new epoch on it.
    #[error("another process has claimed the epoch on it")]
    Claimed,
    /// It has no copy of the record: the file is missing, or holds only zeros there.
    #[error("it has no copy")]
    NoCopy,
    /// Its copy of the record fails verification: corrupted, torn, or replaced by something else.
    #[error("its copy is damaged: {0}")]
    Damaged(String),
    /// Its copy of the record has a valid checksum, but none of the keys that this handle knows decrypts it.
    #[error("its copy is damaged: it was not encrypted with any of the volume's keys")]
    UnknownKey,
    /// It has a fragment in place of a copy, which may well be good. Holds the number of good ones that are needed.
    #[error("it has a fragment, but fewer than {0} slots have a good one")]
    TooFewFragments(usize),
}

/// The faults of all slots that have one, as part of an error.
#[derive(Debug)]
pub struct SlotFaults(pub Vec<(Slot, SlotFault)>);

impl std::fmt::Display for SlotFaults {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (i, (slot, fault)) in self.0.iter().enumerate() {
            write!(f, "{}slot {slot}: {fault}", if i > 0 { "; " } else { "" })?;
        }
        Ok(())
    }
}

/// Names the limit if no file descriptor was free, which is not the slot's fault.
fn files_hint(e: &io::Error) -> &'static str {
    if matches!(e.raw_os_error(), Some(libc::EMFILE | libc::ENFILE)) { "; raise `ulimit -n`" } else { "" }
}

/// Why a superblock cannot be used.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SuperFault {
    /// Its checksum or structure is wrong.
    #[error("it fails verification")]
    Damaged,
    /// Another format version.
    #[error("it has format version {0}, but this release supports only versions up to {version}: open it with a newer release", version = format::VERSION)]
    Version(u32),
    /// Incompatible feature flags.
    #[error("it uses features {0:#x} that this release does not support: open it with a newer release")]
    Features(u64),
    /// It was written with another LSN allocation limit, which belongs to another format.
    #[error(
        "it was written with a different limit on unacknowledged log ({0}): open it with the release that wrote it"
    )]
    Lal(u64),
}
