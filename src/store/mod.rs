//! Tables and files over the pages of a volume.

// The layers, from the top down. Each imports only those below it, and tests/tidy/store.rs checks that.

// Files by their numbers: all that the mount and SQLite use beside the public types.
#[cfg(any(feature = "mount", feature = "sqlite"))]
pub(crate) mod raw;

// The public types.
pub(crate) mod api;

// Checks a transaction for conflicts, and writes it to a journal or to the trees.
mod commit;

// The reads and changes of a transaction before its commit.
mod transaction;

// Merges journals, and frees pages.
pub(crate) mod background;

// The lock of the trees, that of commits, and turns on tables.
pub(crate) mod locks;

// Journals, their entries in memory, and the states that have them.
pub(crate) mod buffer;

// Finds tables, files, journals and unused pages.
pub(crate) mod catalogue;

// B+ trees and block maps.
pub(crate) mod tree;

pub(crate) mod error;

// The encodings of keys and values.
pub(crate) mod types;

pub(crate) mod collections;

pub use api::Store;
