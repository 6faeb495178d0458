//! The private engine behind the public types. The architecture page of the manual follows a commit, a read and a
//! checkpoint through its modules.
//!
//! A module imports only those below it in this list.

/// Ships the log to a bucket, finds states there, and maintains a standby that follows a bucket.
#[cfg(feature = "backup")]
pub(crate) mod shipping;

/// A member: a process that follows the writer, and may become the writer.
pub(crate) mod member;

/// A volume that is open for writing: append, commit, replicate, checkpoint, clean, rewind, close.
pub(crate) mod writer;

/// Follows the log of another process.
pub(crate) mod follower;

/// A volume that is open for reading.
pub(crate) mod reader;

/// The requests that other processes send to the writer, and its replies.
/// Finds a past state, and compares two states.
pub(crate) mod snapshots;

/// Opens a volume: surveys the slots, scans the log, and decides where the log ends. Also verifies a whole volume.
pub(crate) mod recovery;

/// Reads pages: overlay, page cache, version chains, records from the copies.
pub(crate) mod page;

/// A slot's directory: its placement, its locks, the jobs of its worker, and its replacement.
pub(crate) mod slot;

/// Files, io_uring, worker threads, inotify. This layer handles names and bytes, and knows nothing of the protocol.
pub(crate) mod control;

pub(crate) mod disk;

/// The log in a bucket: its objects, reading them, and the rules of ownership.
pub(crate) mod remote;

/// Decides what to repair next, and which copy is right. Pure.
pub(crate) mod repair;

/// Decides which extent to clean, and which records to relocate. Pure.
pub(crate) mod cleaner;

/// Page table, runs, freed ranges, retention, manifest. Pure.
pub(crate) mod checkpoint;

/// The tail of the log in memory: the append lock and the ring.
pub(crate) mod log;

/// Keys, and the encryption of records.
pub(crate) mod seal;

/// Log records, groups, superblocks, tail files and file names as bytes. Pure.
pub(crate) mod format;

/// Cursors, VCL and VDL, votes, epochs, gaps. Pure.
pub(crate) mod quorum;

#[cfg(test)]
mod vectors;
