//! The reads and changes of a transaction before its commit: in memory, or in staged pages.

pub(crate) mod addition;
pub(crate) mod changes;
pub(crate) mod count;
pub(crate) mod cursor;
pub(crate) mod file_changes;
pub(crate) mod load;
pub(crate) mod reads;
pub(crate) mod scratch;
pub(crate) mod spill;
pub(crate) mod staged;
