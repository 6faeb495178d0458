//! The work that commits leave for later: merging journals and sorted runs, counting old tables, and freeing pages.
//!
//! Each part starts a thread when it has work. A commit makes the next steps itself if it cannot wait for the thread, or if the
//! work that is left, the store's *debt*, is beyond its bound.

// From the top down.
pub(crate) mod debt;

pub(crate) mod merger;

pub(crate) mod merge;

mod run_merge;

mod run_rules;

mod debt_rules;

mod trouble;

pub(crate) mod shrink;

mod replaced;

pub(crate) mod recount;

pub(crate) mod free;

pub(crate) mod removal_reserve;

mod unreached;

pub(crate) mod reached;

pub(crate) mod lifetime;
