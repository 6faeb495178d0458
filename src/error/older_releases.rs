//! The only code that decides by the text of one of this crate's messages.
//!
//! Released versions have fixed some places as plain strings: the refusals of their writers, fields of public errors, and
//! the causes in files. The code that writes such a string takes its deciding words from here. Processes of other
//! releases read them, so they never change.

use crate::error::refusal::{Refusal, RefusalCause};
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

/// The beginnings of the refusals of releases 0.2.0 and 0.3.0. The first one that fits counts.
const REFUSALS: [(&str, ErrorKind, RefusalCause); 18] = {
    use ErrorKind::{Full, Invalid, NotFound, NotWriter, Other, OutcomeUnknown, Retry, Unavailable};
    use RefusalCause::{Closed, FormerKeys, Lasting, WriterChanges};
    [
        ("the volume is closed: open it again", Retry, Closed),
        // Release 0.2.0 also says this of a request that it has begun.
        ("the volume is closed", Other, WriterChanges),
        ("the volume takes no more writes: another process has taken over", NotWriter, WriterChanges),
        ("the volume takes no more writes: the volume takes no commits", NotWriter, WriterChanges),
        ("the volume takes no more writes: ", Unavailable, WriterChanges),
        ("it did not end in time", OutcomeUnknown, WriterChanges),
        ("the keys cannot be set: the new fork has the volume's former keys", Invalid, FormerKeys),
        ("no heir has opened the volume in time", OutcomeUnknown, Lasting),
        ("the outcome of", OutcomeUnknown, Lasting),
        ("there is no snapshot", NotFound, Lasting),
        ("snapshot \"", Invalid, Lasting),
        ("the volume is mounted at", Invalid, Lasting),
        ("another call is rewinding", Retry, Lasting),
        ("the volume takes no commits", NotWriter, Lasting),
        ("no space", Full, Lasting),
        ("the volume is full", Full, Lasting),
        ("no heir has joined", Unavailable, Lasting),
        ("the heir could not", Unavailable, Lasting),
    ]
};

/// The refusal of a writer that sends only a message.
pub(super) fn refusal(message: &str) -> Refusal {
    let known = REFUSALS.iter().find(|(begin, ..)| message.starts_with(begin));
    let (kind, cause) = known.map_or((ErrorKind::Other, RefusalCause::Lasting), |(_, kind, cause)| (*kind, *cause));
    Refusal { message: message.into(), kind, cause }
}
