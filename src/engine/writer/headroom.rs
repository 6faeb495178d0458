//! The allocated space ahead of the log that ordinary commits must leave.

use crate::base::lsn::{Lsn, format};
use crate::engine::log::buffer::LogBuffer;

/// Space ahead of the log that all MTRs leave to checkpoints, so that a full volume of moderate size can still write
/// its last checkpoint.
pub(crate) const TABLE_SPACE: u64 = 256 << 10;
/// Space for the cleaner to relocate the pages of one frame. MTRs that only free pages leave it alone as long as the
/// cleaner can reclaim anything.
pub(crate) const RELOCATION_SPACE: u64 = format::FRAME + (128 << 10);
/// Space that is reserved for MTRs that only free pages.
pub(crate) const FREEING_SPACE: u64 = 512 << 10;

/// The space ahead of the log that an ordinary MTR must leave for checkpoints, relocation and freeing. It is smaller in
/// a young volume, which has little to relocate.
pub(crate) fn reserved_space(log: &LogBuffer, tail: Lsn) -> u64 {
    TABLE_SPACE + (log.written_below(tail) / 4).min(RELOCATION_SPACE + FREEING_SPACE)
}
