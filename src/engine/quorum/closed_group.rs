//! A group of the log that takes no more records. Slots are written, and their cursors advance, in whole groups.

use crate::base::lsn::Lsn;

/// A group that takes no more records. It can be written to the slots once all its records are published.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ClosedGroup {
    pub begin: Lsn,
    pub end: Lsn,
    /// The CPL: the end of the last record in the group that ends an MTR. None if there is no such record.
    pub cpl: Option<Lsn>,
}
