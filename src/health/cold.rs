//! The state of cold log, and the space that each of its forms takes.

use crate::base::cold::Cold;
use serde::{Deserialize, Serialize};

/// The form of the cold log, and the space of the slots' files.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ColdHealth {
    /// The form that was chosen.
    pub wanted: Cold,
    /// The erasure coding scheme of the fragments that slots may have. It differs from `wanted` while they are converted back
    /// to full copies.
    pub present: Cold,
    /// Bytes of cold log, in one copy, that may not have the chosen form yet. Only the writer knows this.
    pub bytes_left: u64,
    /// Why they cannot be converted now. Only the writer knows this.
    pub trouble: Option<String>,
    /// Bytes that full copies take on all slots, with the space ahead of the log.
    pub copy_bytes: u64,
    /// Bytes that fragments take on all slots.
    pub fragment_bytes: u64,
    /// Bytes that all slots reserve for when their disks are full.
    pub reserve_bytes: u64,
}

/// Estimates of where a volume's bytes are, beyond those of [`Space`](crate::Space). [`Reader::usage`](crate::Reader::usage)
/// computes them.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct SpaceUsage {
    /// The log that the newest state needs, in one copy. `None` without the volume's key.
    pub live: Option<u64>,
    /// The other log that past states keep. `None` without the volume's key.
    pub history: Option<u64>,
    /// The zeros that fill up blocks, in one copy of the log. They are in live and in dead log.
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
    /// Copies, fragments and the reserve. The space ahead of the log is not included.
    pub bytes: u64,
    /// The reserve's part.
    pub reserve_bytes: u64,
}
