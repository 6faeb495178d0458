//! How a volume keeps its settled log: the choice, its state, and its errors, as plain data.

use crate::engine::format::erasure_code::ErasureCode;
use crate::error::WriteError;
use crate::lsn::Slot;
use std::fmt;
use std::path::PathBuf;

/// The form in which a volume keeps *cold* log: log below the last checkpoint. Commits are always written to six copies.
/// See [the manual](crate::manual::cold).
///
/// ```
/// use quorate::Cold;
/// assert_eq!("2+4".parse::<Cold>().unwrap(), Cold::TwoPlusFour);
/// assert_eq!(Cold::TwoPlusFour.cost(), 3);
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
#[non_exhaustive]
pub enum Cold {
    /// Six full copies. Each slot has everything.
    #[default]
    Off,
    /// Six fragments of which any two give everything, and so does one disk of three.
    TwoPlusFour,
    /// Six fragments of which any three give everything. One disk of three does not.
    ThreePlusThree,
}

impl Cold {
    /// The bytes that all slots together take for a byte of cold log: 6, 3 or 2.
    pub fn cost(self) -> u64 {
        6 / self.code().map_or(1, |code| code.data() as u64)
    }

    pub(crate) fn code(self) -> Option<ErasureCode> {
        match self {
            Cold::Off => None,
            Cold::TwoPlusFour => Some(ErasureCode::TwoOfSix),
            Cold::ThreePlusThree => Some(ErasureCode::ThreeOfSix),
        }
    }

    /// Its number on disk: that of the data fragments, or 0.
    pub(crate) fn number(self) -> u8 {
        self.code().map_or(0, |code| code.data() as u8)
    }

    pub(crate) fn from_number(number: u64) -> Option<Cold> {
        ALL.into_iter().find(|cold| u64::from(cold.number()) == number)
    }
}

pub(crate) const ALL: [Cold; 3] = [Cold::Off, Cold::TwoPlusFour, Cold::ThreePlusThree];

impl fmt::Display for Cold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Cold::Off => "off",
            Cold::TwoPlusFour => "2+4",
            Cold::ThreePlusThree => "3+3",
        })
    }
}

impl std::str::FromStr for Cold {
    type Err = ColdError;

    fn from_str(text: &str) -> Result<Cold, ColdError> {
        ALL.into_iter().find(|cold| cold.to_string() == text).ok_or_else(|| ColdError::Name(text.into()))
    }
}

/// The form of the cold log, and the space of the slots' files.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct ColdHealth {
    /// The form that was chosen.
    pub wanted: Cold,
    /// The code of the fragments that slots may have. It differs from `wanted` while they go back to copies.
    pub present: Cold,
    /// Bytes of cold log, in one copy, that may not have the chosen form yet. Only the writer knows this.
    pub bytes_left: u64,
    /// Why they cannot get it now. Only the writer knows this.
    pub trouble: Option<String>,
    /// Bytes that full copies take on all slots, with the space ahead of the log.
    pub copy_bytes: u64,
    /// Bytes that fragments take on all slots.
    pub fragment_bytes: u64,
    /// Bytes that all slots keep for the time when their disks are full.
    pub reserve_bytes: u64,
}

/// Estimates of where a volume's bytes are, beyond those of [`Space`](crate::Space). [`Reader::usage`](crate::Reader::usage)
/// makes them.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct SpaceUsage {
    /// The log that the newest state needs, in one copy. None without the volume's key.
    pub live: Option<u64>,
    /// The other log that past states keep. None without the volume's key.
    pub history: Option<u64>,
    /// The zeros that fill up blocks, in one copy of the log. They lie in live and in dead log.
    pub padding: u64,
    /// The space that each form would take.
    pub forms: Vec<FormSpace>,
}

/// The space that a volume would take on all slots with one form of cold log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct FormSpace {
    /// The form.
    pub form: Cold,
    /// Copies, fragments and the reserve. The space ahead of the log comes on top.
    pub bytes: u64,
    /// The reserve's part.
    pub reserve_bytes: u64,
}

/// Why the cold log cannot get another form.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ColdError {
    /// The text names no form.
    #[error("{0:?} is no form of cold log: write 2+4, 3+3 or off")]
    Name(String),
    /// The volume ends with its process.
    #[error("a temporary volume keeps six copies: create a volume in directories")]
    Temporary,
    /// A file system cannot free a part of a file. Nothing was changed.
    #[error("the file system of {} has no holes, so fragments would save nothing: use ext4, xfs or btrfs", .0.display())]
    NoHoles(PathBuf),
    /// A member could not read the volume any more. Nothing was changed.
    #[error("process {pid} has joined the volume with release 0.2.0, which cannot read fragments: upgrade or stop it")]
    OlderMember {
        /// The member's process; 0 if it runs in another namespace.
        pid: u32,
    },
    /// Six copies do not fit. Nothing was changed.
    #[error(
        "fragments must first go back to full copies, which need {} MiB more on the disk of slot {slot}; it has {} MiB \
         free: remove data, or get larger disks",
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
    /// The work cannot go on now. The volume remembers the choice, and goes on once the cause is removed.
    #[error("cold log cannot change its form now: {0}")]
    Stuck(String),
    /// The volume takes no writes.
    #[error(transparent)]
    Write(#[from] WriteError),
}
