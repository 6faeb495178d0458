//! The directories of named forks, and the order in which a fork is created, reset and removed. The protocol page has
//! the rules, from I90 on.
//!
//! A fork is a volume that stores only the pages it has written, and reads the others from one state of its parent. The
//! parent retains that state with a *pin* in its manifest (I93). A named fork is such a pin, plus a directory
//! `forks/NAME` in each of the parent's AZs. The two cannot change together, so the pin alone decides whether the fork
//! exists, and each change takes effect in one checkpoint of the parent:
//!
//! - A creation builds the fork durably in its directories, and then adds the pin (I90).
//! - A reset builds a new fork in `.new-NAME`, and exchanges the two pins. Only then does it rename the directories,
//!   and delete the old fork (I94).
//! - A removal makes empty `.new-NAME` directories, drops the pin, and then deletes the files (I90, I92).
//!
//! A crash can therefore leave directories without a pin, which no open accepts, but never a pin without directories.
//! The one exception is a removal on a standby or fenced volume, which cannot drop a pin.
//!
//! After a crash the pin may be in doubt: a killed writer's checkpoint may be invisible to a reader, and yet be
//! recovered by the next writer. One more checkpoint of the parent decides it for good. Directories without a pin are
//! deleted only after such a checkpoint (I91). A `.new-NAME` directory forces one before the fork is written, reset or
//! removed, unless the renames have begun and only need finishing (I95). So no commit goes to a fork that later turns
//! out to be removed or replaced.
//!
//! A change holds an exclusive lock on the parent's AZ directories, which every open of a fork waits for. A change that
//! misses an AZ leaves marks in the other two. They show that the AZ's directory of that name is a leftover, which is
//! deleted once the disk is back (I96).
//!
//! A name only tells where to look: a file system may ignore case, and a user may move directories. So a directory is
//! renamed or deleted only if it is listed under exactly its name, and its superblocks show no other owner (I97).
//!
//! | file | |
//! |---|---|
//! | `procedures` | the steps of a creation, a reset and a removal, and what they need from the parent |
//! | `directories`, `identity` | finds and makes the directories; reads which volume a directory holds |
//! | `swap`, `removal`, `links` | the renames of a reset; deleting; slots on other disks |
//! | `files` | the calls to the file system. The simulator implements them, and runs all of the above |
//! | `places`, `backup` | locks and listings that tolerate a hung disk; what a fork inherits of its parent's backup |

pub(crate) mod backup;
pub(crate) mod directories;
pub(crate) mod files;
pub(crate) mod identity;
mod links;
pub(crate) mod places;
pub(crate) mod procedures;
pub(crate) mod removal;
pub(crate) mod swap;
