//! The contents of a checkpoint. A checkpoint saves the page table, so that recovery replays only the log after it.
//! This module decides and encodes without I/O; `writer::checkpoint` appends the records.
//!
//! The page table (`page_table`) maps each page to its newest record, and its nodes are themselves log records. A
//! checkpoint never overwrites anything: it appends new nodes, and then a *manifest* (`manifest`). The manifest holds
//! the table's root, the epochs, the freed ranges (`freed`), the past states to keep (`retention`) and the *redo
//! point*. The table has every change below the redo point, and recovery replays the log from there.
//!
//! A checkpoint starts after `checkpoint_bytes` of log, when the overlay is half full, or after 256 opens for writing.
//! The cleaner, snapshots and rewinds also request checkpoints. The steps are:
//!
//! 1. Under the append lock, the open group is closed and the overlay is frozen. The end of the log becomes the redo
//!    point, which is thus the start of a group, where a scan can begin (I39). Commits continue in a new layer.
//! 2. The changed nodes, and those that lie in cleaned ranges, are appended as ordinary MTRs, in small steps so that
//!    commits are not delayed. If rewriting all changed leaves would cost too much, only those with the most changes
//!    are written. The other changes stay in memory, and are logged as a compact list called a *run* (`pending`).
//! 3. The manifest is appended.
//! 4. Once VDL has passed the manifest, the superblocks are updated to reference it. The checkpoint is complete when
//!    four do (I38). The new table then replaces the old table and the frozen layer.
//!
//! A crash is safe at every step. Until the manifest is in the log, nothing points to the new nodes, so they only waste
//! space. After that, an opener continues from the new manifest, whether or not a superblock references it (I40).
//! Another opener may still start from the previous one, so the ranges that a manifest frees are not punched until four
//! superblocks reference it (I41). A range that a past state needs is not freed at all (I45).
//!
//! Six intact copies of an unreadable manifest would lose the volume, so every record of a checkpoint is decoded before
//! it is appended (`records`, I83).

pub(crate) mod fork_pin;
pub(crate) mod freed;
pub(crate) mod manifest;
pub(crate) mod page_entry;
pub(crate) mod page_table;
pub(crate) mod pending;
pub(crate) mod preamble;
pub(crate) mod records;
pub(crate) mod retention;
mod retention_bytes;
