//! Opens, closes, clones and rekeys a volume.

pub(crate) mod build;
pub(crate) mod close;
pub(crate) mod close_copies;
#[cfg(test)]
mod high_addresses;
pub(crate) mod locking;
pub(crate) mod open;
pub(crate) mod reflink_clone;
pub(crate) mod rekey;
pub(crate) mod tail_merge;
