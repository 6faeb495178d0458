//! Tables and files over the pages of a volume.

// The layers, from the top down. Each imports only those below it, and tests/tidy/store.rs checks that.

// Access to files by number. The mount and SQLite use only this module and the store's public types.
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

// The tree lock, the commit lock, and the queue of table reservations.
pub(crate) mod locks;

// The write buffer: journals, their indexes in memory, and sorted runs.
pub(crate) mod buffer;

// The catalog, which lists tables, files, journals and unused pages.
pub(crate) mod catalog;

// B+ trees and block maps.
pub(crate) mod tree;

pub(crate) mod error;

// The encodings of keys and values.
pub(crate) mod types;

pub(crate) mod collections;

pub use api::Store;
