//! Past states: which are retained, and how a rewind makes one of them current.

pub(crate) mod retention_change;
pub(crate) mod timeline;
