//! The values with which a program opens a volume: its directories, options, keys, backup and audit trail.

pub(crate) mod audit;
pub(crate) mod backup;
pub(crate) mod keys;
pub(crate) mod options;
pub(crate) mod placement;
pub(crate) mod ranges;
