//! The errors of the public calls. An error names the thing, the place, and what to do next.

mod ask;
mod backup;
mod history;
mod key;
pub(crate) mod kind;
mod member;
mod open;
mod read;
mod slot;
mod upkeep;
mod write;

pub use ask::AskError;
pub use backup::RemoteError;
pub(crate) use backup::{GIVEN_UP, MOVED};
pub use history::{ForkError, HistoryError};
pub use key::KeyError;
pub use kind::ErrorKind;
pub use member::{FollowError, HandOverError, NotHere, Stuck, StuckKind};
pub use open::{Branches, OpenError};
pub use read::ReadError;
pub use slot::{SlotFault, SlotFaults, SuperFault};
pub use upkeep::{ColdError, ReplaceError};
pub use write::{CloseError, CommitId, Undecodable, Unknown, WriteError};

/// Begins the message of a handle that takes no writes.
pub(crate) const NO_WRITES: &str = "the volume takes no more writes: ";
/// Begins the reason for that, if it is another writer.
pub(crate) const TAKEN_OVER: &str = "another process has taken over";

/// Refuses the pin of a named fork that was made with former keys.
pub(crate) const FORMER_KEYS: &str = "the new fork has the volume's former keys";
/// Refuses the backup of a fork.
pub(crate) const NO_BACKUP_OF_FORK: &str = "a fork cannot be backed up: clone it into a volume of its own first";

/// The message of a handle that takes no writes for this reason. That of a volume that was given up has its own advice.
fn read_only(why: &str) -> String {
    match why {
        _ if why.starts_with(GIVEN_UP) => why.into(),
        _ if why.starts_with(TAKEN_OVER) => format!("{NO_WRITES}{why}; send writes there, or reopen it"),
        _ => format!("{NO_WRITES}{why}; reopen it"),
    }
}

/// Names the process that has a volume open.
pub(crate) fn describe_holder(pid: u32) -> String {
    match pid {
        0 => "a process in another container or on another machine".into(),
        pid => format!("process {pid}"),
    }
}
