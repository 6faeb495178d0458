//! Cold log in fragments. Each slot that is not bad has a stripe's copy or its own fragment, so any three slots give the
//! stripe. Nothing lists the coded stripes: the files tell. The rules K1 to K13 are on the protocol page.
//!
//! | file | |
//! |---|---|
//! | `places` | which form a slot has of each stripe, by the holes of its files |
//! | `assembly` | puts a stripe together from fragments and copies |
//! | `jobs` | one slot's part: reading, repairing, and swapping one form for the other |
//! | `search` | which slots are read for a stripe |
//! | `coder` | takes one stripe after the other through its swap |
//!
//! `search` and `coder` only hand out jobs, so a writer and a standby run the same steps.

pub(crate) mod assembly;
pub(crate) mod coder;
pub(crate) mod jobs;
pub(crate) mod places;
pub(crate) mod search;
