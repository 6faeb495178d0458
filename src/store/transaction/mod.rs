//! The reads and changes of a transaction before its commit.
//!
//! Changes are collected in memory. Beyond the [`budget`], a table's changes are [`spilled`] as a sorted run to a
//! [`scratch`] file, and a file's to [`staged`] pages. The transaction reads through all of these. Its commit merges
//! a table's large changes into one tree or sorted run ([`staged_changes`]) before it takes a lock.

pub(crate) mod addition;
pub(crate) mod budget;
pub(crate) mod changes;
pub(crate) mod count;
pub(crate) mod cursor;
pub(crate) mod file_changes;
pub(crate) mod load;
pub(crate) mod reads;
mod scratch;
pub(crate) mod spilled;
pub(crate) mod staged;
pub(crate) mod staged_blocks;
pub(crate) mod staged_changes;
