//! Past states: which are kept, who pins them, and how one becomes the newest again.

pub(crate) mod fork_holds;
pub(crate) mod retention_change;
pub(crate) mod timeline;
pub(crate) mod views;
