//! In-memory collections whose keys are byte strings. These modules are pure: they do no I/O.

pub(crate) mod bloom;
pub(crate) mod last_changes;
mod range_filter;
pub(crate) mod range_index;
pub(crate) mod ranges;
pub(crate) mod shared_map;
pub(crate) mod small_bytes;
pub(crate) mod written_keys;
