//! The only code that decides by the text of one of this crate's messages.
//!
//! Some fields of public errors, and the causes in stored files, are plain strings. The code that writes such a string takes
//! its deciding words from here.

use crate::error::{ErrorKind, KeyError, RemoteError, SlotFault};

/// Begins the message of a handle that takes no writes.
const NO_WRITES: &str = "the volume takes no more writes: ";
/// Begins the reason for that, if it is another writer.
pub(crate) const TAKEN_OVER: &str = "another process has taken over";
/// Begins the messages of a volume that makes way for a standby.
pub(crate) const GIVEN_UP: &str = "the volume takes no commits";
/// The reason of a writer that was closed.
pub(crate) const CLOSED: &str = "the volume was closed";
/// Refuses the pin of a named fork that was made with former keys.
pub(crate) const FORMER_KEYS: &str = "the new fork has the volume's former keys";
/// Begins the call of [`RemoteError::Unavailable`] if the store is full.
pub(crate) const FIND_SPACE: &str = "find room for";
/// Begins the trouble in a backup's note if only pruning has failed.
pub(crate) const NOT_DELETED: &str = "old objects cannot be deleted: ";
/// A part of the cause of a failed drill, if it has found a difference.
#[cfg(feature = "backup")]
pub(crate) const DIFFERS: &str = "differs between the backup and the volume";
/// Begins the cause of `verify_failed` if a backup has found an object missing or truncated.
#[cfg(feature = "backup")]
pub(crate) const INCOMPLETE: &str = "the backup is incomplete: ";
/// Begins the cause of `verify_failed` if a backup could not look for such objects.
#[cfg(feature = "backup")]
pub(crate) const UNCHECKED: &str = "the backup cannot be checked: ";

/// Whether a backup has recorded this cause of `verify_failed`, rather than `backup verify`, which checks more.
#[cfg(feature = "backup")]
pub fn is_found_by_backup(cause: &str) -> bool {
    cause.starts_with(INCOMPLETE) || cause.starts_with(UNCHECKED)
}

/// Whether [`Health::ended`](crate::Health::ended) reports a close.
#[cfg(feature = "cli")]
pub fn is_closed(ended: &str) -> bool {
    ended == CLOSED
}

/// Whether the cause of a failed drill is a difference.
#[cfg(feature = "cli")]
pub fn is_difference(cause: &str) -> bool {
    cause.contains(DIFFERS)
}

pub(crate) fn is_former_keys(error: &KeyError) -> bool {
    *error == KeyError::Limit(FORMER_KEYS)
}

pub(crate) fn is_store_full(error: &RemoteError) -> bool {
    matches!(error, RemoteError::Unavailable { call, .. } if call.starts_with(FIND_SPACE))
}

/// The cause, if the trouble in a backup's note is that pruning has failed.
pub(crate) fn not_deleted(trouble: &str) -> Option<&str> {
    trouble.strip_prefix(NOT_DELETED)
}

/// Whether [`SlotHealth::fault`](crate::SlotHealth::fault) is this fault.
pub(crate) fn is_fault(text: &str, fault: &SlotFault) -> bool {
    text == fault.to_string()
}

/// Whether the fault is damage of this kind.
pub(crate) fn is_damage(fault: &SlotFault, damage: &dyn std::fmt::Display) -> bool {
    matches!(fault, SlotFault::Damaged(why) if *why == damage.to_string())
}

/// Whether the cause of a failed call ends with its own advice.
pub(super) fn has_advice(why: &str) -> bool {
    why.contains("; ")
}

/// Whether a handle takes no writes because the volume was given up for a standby.
pub(super) fn is_given_up(why: &str) -> bool {
    why.starts_with(GIVEN_UP)
}

/// The kind of a handle that takes no writes for this reason.
pub(super) fn kind_of_read_only(why: &str) -> ErrorKind {
    if why.starts_with(TAKEN_OVER) || is_given_up(why) { ErrorKind::NotWriter } else { ErrorKind::Reopen }
}

/// The message of a handle that takes no writes for this reason. That of a volume that was given up has its own advice.
pub(super) fn read_only(why: &str) -> String {
    match why {
        _ if is_given_up(why) => why.into(),
        _ if why.starts_with(TAKEN_OVER) => format!("{NO_WRITES}{why}; send writes there, or reopen it"),
        _ => format!("{NO_WRITES}{why}; reopen it"),
    }
}
