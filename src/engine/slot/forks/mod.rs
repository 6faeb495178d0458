//! The directories of named forks, and the order in which a fork is created, reset and removed.
//!
//! A named fork is a pin in its parent's log, and a directory `forks/NAME` in each of the parent's AZs. The two cannot change
//! together, so the pin alone decides whether the fork exists. Directories are durable before their pin is written, and are
//! deleted only after it is gone. A crash can therefore leave directories without a pin, which no open accepts, but never a pin
//! without directories. The protocol page has the rules, from I90 on.
//!
//! A name only tells where to look. A file system may take two names for the same, and a user may move directories. So the
//! listing must show a directory under exactly its name, and its superblocks are read, before it is renamed or deleted.
//!
//! | file | |
//! |---|---|
//! | `changes` | the steps of a creation, a reset and a removal, and what they need of the parent |
//! | `tree` | finds and makes the directories below a volume's AZs |
//! | `identity` | whose files a directory holds |
//! | `swap`, `removal`, `links` | the renames of a reset; deleting; slots on other disks |
//! | `files` | the calls to the file system. The simulator implements them, and runs all of the above |
//! | `places`, `backup` | locks and listings that bear a disk that hangs; what a fork inherits of its parent's backup |

pub(crate) mod backup;
pub(crate) mod changes;
pub(crate) mod files;
pub(crate) mod identity;
mod links;
pub(crate) mod places;
pub(crate) mod removal;
pub(crate) mod swap;
pub(crate) mod tree;
