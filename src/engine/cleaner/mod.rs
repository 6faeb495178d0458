//! Decides how space is reclaimed: which extent of the log is cleaned next, which live records must be relocated, and
//! when the cleaned extent can be punched. `writer::cleaner` reads and appends the records.

pub(crate) mod choice;
pub(crate) mod holds;
pub(crate) mod liveness;
pub(crate) mod queue;
pub(crate) mod relocation;
pub(crate) mod reseal_space;
pub(crate) mod room;
