//! Opens, closes, clones, forks and rekeys a volume.

pub(crate) mod build;
pub(crate) mod close;
pub(crate) mod close_copies;
pub(crate) mod fork_holds;
#[cfg(test)]
mod high_addresses;
pub(crate) mod locking;
pub(crate) mod open;
pub(crate) mod reflink_clone;
pub(crate) mod rekey;
