//! The state of a volume's backup, and of the bucket that it follows.

use crate::base::lsn::Lsn;
use std::time::{Duration, SystemTime};

/// The state of a volume's backup.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct BackupHealth {
    /// The bucket's URL or name.
    pub bucket: String,
    /// The age of the oldest acknowledged commit that is not in the bucket. Zero if there is none.
    pub lag: Duration,
    /// The time within which each commit should be in the bucket: `Backup::rpo`.
    pub rpo: Duration,
    /// The newest state that can be restored; 0 before the first one.
    pub shipped: Lsn,
    /// Bytes of log that are not shipped yet.
    pub bytes_left: u64,
    /// The time of the last drill that passed.
    pub proved: Option<SystemTime>,
    /// The last error, until a call succeeds again. A drill's error remains until a drill passes.
    pub trouble: Option<String>,
    /// Why old objects could not be deleted. Uploads continue, and the bucket grows.
    pub not_deleted: Option<String>,
    /// Some states below this address cannot be restored, because their log was freed before this volume had shipped it.
    pub gap_below: Option<Lsn>,
    /// No writer or backup is running, and the bucket could not be checked for a promoted standby.
    pub is_role_unknown: bool,
    /// The buckets that the volume or its predecessor has left, and that have not answered since. A standby that is promoted
    /// there fences the volume only once a backup reaches that bucket again.
    pub former_buckets: Vec<String>,
}

/// The bucket from which a volume gets its log.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Upstream {
    /// The bucket's URL. It is empty for a bucket that has none.
    pub url: String,
    /// The volume is a standby. Otherwise it was restored or promoted, and part of its log has not arrived yet.
    pub follows: bool,
    /// Why the last frame could not be fetched. Only the writer knows it.
    pub trouble: Option<String>,
    /// The term whose line has the log.
    pub(crate) term: u64,
}
