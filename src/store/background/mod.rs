//! The work that commits leave for later: merging journals and sorted runs, counting old tables, and freeing pages.
//!
//! Each part starts a thread when it has work. A commit that cannot wait for the thread makes the next steps itself.

// From the top down.
pub(crate) mod merger;

pub(crate) mod merge;

mod run_merge;

mod run_rules;

mod trouble;

pub(crate) mod shrink;

pub(crate) mod recount;

pub(crate) mod free;

mod unreached;

pub(crate) mod reached;

pub(crate) mod lifetime;
