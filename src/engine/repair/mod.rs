//! Decides how the six copies are repaired. `scheduler` chooses the part of the log that is compared next; `judge`
//! compares what the slots have of it, and says what is copied where. `slot::frames` reads the copies, and
//! `writer::replicator::repair` runs the jobs. `coding` chooses the stripe that changes its form next.

pub(crate) mod coding;
pub(crate) mod copies;
pub(crate) mod damage;
pub(crate) mod judge;
pub(crate) mod scheduler;
