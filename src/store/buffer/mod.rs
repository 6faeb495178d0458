//! The write buffer, which stands in front of the trees of tables.
//!
//! A small commit appends its keys and values to a [`journal`] in the volume, and to that journal's [`index`] in memory. It
//! reads no leaf. Later a merge puts the journal's entries into the trees in order of their keys, and frees it. Scattered
//! inserts into a large table first go to sorted [`runs`].
//!
//! - A state of the tables is a view of the volume, and nothing else. The view's pages tell which journals it has, and how
//!   many entries of each. The [`registry`] gives every view the [`layers`] with exactly these entries.
//! - Only the writer that has made a journal appends to it, and only until a rewind. So all states that have a journal have
//!   a prefix of the same entries, and can share its index. To append to another, it first gives that a new identity.
//! - A journal's entries count until the whole journal is freed. Merging one twice changes nothing, so a kill needs no undo.
//! - A commit that changes a tree directly *hides* the older buffered entries of its keys, in the same MTR.

pub(crate) mod cursor;
pub(crate) mod filters;
pub(crate) mod holders;
pub(crate) mod index;
pub(crate) mod journal;
pub(crate) mod layers;
pub(crate) mod lost;
mod memory;
pub(crate) mod pace;
pub(crate) mod registry;
pub(crate) mod run_filters;
pub(crate) mod runs;
pub(crate) mod snapshot;
pub(crate) mod sorted;
pub(crate) mod stored;
#[cfg(test)]
mod tests;
