//! Past states: which are retained, who pins them, and how a rewind makes one of them current.

pub(crate) mod fork_holds;
pub(crate) mod retention_change;
pub(crate) mod timeline;
pub(crate) mod views;
