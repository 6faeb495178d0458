//! One copy's directory: where it lies, which process holds the volume, and the work that is done on its files.
//!
//! Reads and writes of its files are left to `disk`, and decisions about all six slots to the writer and to recovery.
//!
//! | files | |
//! |---|---|
//! | `placement`, `layout`, `new_place`, `left_over`, `lock_files`, `lock_holder`, `az_files`, `replace`, `reflink` | directories: finding, clearing, locking, replacing and cloning them |
//! | `writer_disk`, `real`, `uring`, `submit_queue`, `shared_flush`, `workers`, `in_memory` | log writes and jobs |
//! | `job` | the jobs; `rejoin`, `tail_merge`, `punch` and `frames` (repair) do the longer ones |
//! | `cold` | fragments in place of copies: the jobs for a stripe, and their order |
//! | `side` | small files beside the log: settings, the notes of a backup, conditions, breaks and secrets |
//! | `forks` | the directories of named forks: creating, resetting and removing them |
//! | `disk_usage`, `reserve` | the space that slots take; space that a full disk gives back to an open |
//! | `blank`, `slot_files`, `superblock_io`, `possible_gaps`, `missing`, `read_around` | reading a slot at an open |
//! | `evidence`, `set_aside` | a slot's evidence of the volume's history; setting a diverged slot aside |

pub(crate) mod access;
pub(crate) mod az_files;
pub(crate) mod blank;
pub(crate) mod cold;
pub(crate) mod disk_usage;
pub(crate) mod earlier_writes;
pub(crate) mod evidence;
pub(crate) mod forks;
pub(crate) mod frames;
pub(crate) mod in_memory;
pub(crate) mod job;
mod layout;
pub(crate) mod left_over;
pub(crate) mod lock_files;
pub(crate) mod lock_holder;
pub(crate) mod missing;
pub(crate) mod new_place;
pub(crate) mod placement;
pub(crate) mod possible_gaps;
pub(crate) mod punch;
pub(crate) mod read_around;
pub(crate) mod real;
pub(crate) mod reflink;
pub(crate) mod rejoin;
pub(crate) mod replace;
pub(crate) mod reserve;
pub(crate) mod sequential;
pub(crate) mod set_aside;
pub(crate) mod shared_flush;
pub(crate) mod side;
pub(crate) mod slot_files;
pub(crate) mod submit_queue;
pub(crate) mod superblock_io;
pub(crate) mod tail_merge;
mod task_queue;
pub(crate) mod uring;
pub(crate) mod workers;
pub(crate) mod writer_disk;

pub(crate) use forks::{backup as fork_backup, places as fork_places, removal as fork_removal, swap as fork_swap};
