//! The errors of the public calls. An error names the thing, the place, and what to do next.

mod ask;
mod backup;
pub(crate) mod chain;
pub(crate) mod failed_open;
mod history;
mod key;
pub(crate) mod kind;
mod member;
mod open;
mod read;
pub(crate) mod reason;
mod settings;
mod slot;
mod upkeep;
mod write;

pub use ask::AskError;
pub(crate) use backup::MOVED;
pub use backup::RemoteError;
pub use history::{ForkError, ForksLeft, HistoryError};
pub use key::KeyError;
pub use kind::ErrorKind;
pub use member::{FollowError, HandOverError, NotHere, Stuck, StuckKind};
pub use open::{Branches, OpenError};
pub use read::ReadError;
pub use reason::Reason;
pub use settings::SettingsError;
pub use slot::{SlotFault, SlotFaults, SuperFault};
pub use upkeep::{ColdError, ReplaceError};
pub use write::{CloseError, CommitId, Undecodable, WriteError};

/// Refuses the backup of a fork.
pub(crate) const NO_BACKUP_OF_FORK: &str =
    "a fork cannot be backed up alone: it is included in its parent's backup and standbys, so specify the parent";

/// Names the process that has a volume open.
pub(crate) fn describe_holder(pid: u32) -> String {
    match pid {
        0 => "a process in another container or on another machine".into(),
        pid => format!("process {pid}"),
    }
}
