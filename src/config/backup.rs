//! The options of a backup.

use crate::base::time::NEVER;
use crate::bucket::Bucket;
use crate::config::ranges::OutOfRange;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// A lease of so many milliseconds, within its limits.
pub(crate) fn lease_of(millis: u128) -> Duration {
    Duration::from_millis(millis.clamp(1000, 3_600_000) as u64)
}

/// Where and how a volume is backed up. See [the manual](crate::manual::backup).
///
/// ```
/// # #[cfg(feature = "backup")] {
/// # use quorate::backup::{Backup, Bucket};
/// # use std::time::Duration;
/// let backup = Backup::to(Bucket::url("file:///backups/app")?)
///     .rpo(Duration::from_secs(5))
///     .keep(Duration::from_secs(30 * 24 * 3600));
/// let options = quorate::Options::default().backup(backup);
/// # }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
#[cfg_attr(not(feature = "backup"), allow(dead_code, reason = "only a shipper reads most fields"))]
pub struct Backup {
    pub(crate) bucket: Bucket,
    pub(crate) rpo: Duration,
    pub(crate) late: Late,
    pub(crate) keep: Option<Duration>,
    pub(crate) hold: u64,
    pub(crate) drill: Duration,
    pub(crate) claim_wait: Duration,
    pub(crate) plain: bool,
    pub(crate) adopt: bool,
    pub(crate) anew: bool,
    pub(crate) start_empty: bool,
    /// The process ends when all is shipped.
    pub(crate) is_brief: bool,
    pub(crate) final_check: FinalCheck,
    /// The commit mode that the volume is to get: a lease, or none for local commits.
    pub(crate) mode: Option<Option<Duration>>,
    /// A promotion in this process has just taken this term.
    pub(crate) promoted: Option<u64>,
    pub(crate) out_of_range: OutOfRange,
}

/// The response when a commit is older than the [`rpo`](Backup::rpo) and not yet in the bucket.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Late {
    /// Commits continue, and [`Event::BackupLate`](crate::Event::BackupLate) reports it.
    #[default]
    Tell,
    /// New commits wait as well. After [`Options::stall_max`](crate::Options::stall_max) they fail, and are not logged.
    Hold,
}

/// Whether a backup looks for lost objects before it ends.
#[doc(hidden)]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FinalCheck {
    /// For a switchover or a stopping service, which must not wait for a listing.
    Skip,
    IfDue,
    /// For `quorate backup run`, which tells the user that the bucket has everything.
    Always,
}

impl Backup {
    /// A backup with the default settings.
    pub fn to(bucket: Bucket) -> Backup {
        Backup {
            bucket,
            rpo: Duration::from_secs(10),
            late: Late::Tell,
            keep: None,
            hold: 10 << 30,
            drill: 7 * DAY,
            claim_wait: Duration::from_secs(60),
            plain: false,
            adopt: false,
            anew: false,
            start_empty: false,
            is_brief: false,
            final_check: FinalCheck::IfDue,
            mode: None,
            promoted: None,
            out_of_range: OutOfRange::default(),
        }
    }

    /// The recovery point objective: a commit is in the bucket within this time. 10 s by default, and at least 1 s.
    pub fn rpo(mut self, time: Duration) -> Backup {
        Backup {
            rpo: self.out_of_range.note("the backup's rpo", time.min(NEVER), SECOND..=NEVER, "at least 1s"),
            ..self
        }
    }

    /// Switches [synchronous commit](crate::manual::synchronous) on: a commit is acknowledged and becomes visible when four
    /// slots and the bucket have it. A standby site takes over when the primary has been silent for `lease`: 1 s to 1 h, and
    /// typically 6 s. The volume keeps the mode for all later writers.
    pub fn synchronous(mut self, lease: Duration) -> Backup {
        let lease = self.out_of_range.note("the backup's lease", lease, SECOND..=3600 * SECOND, "from 1s to 1h");
        Backup { mode: Some(Some(lease_of(lease.as_millis()))), ..self }
    }

    /// Switches synchronous commit off. That needs the bucket, because the standbys must learn of it first.
    pub fn asynchronous(self) -> Backup {
        Backup { mode: Some(None), ..self }
    }

    /// Sets what happens when the backup is late: [`Late::Tell`] by default.
    pub fn late(self, late: Late) -> Backup {
        Backup { late, ..self }
    }

    /// Sets the retention period, within which every state can be restored. The newest state and its snapshots always can.
    /// The bucket remembers the period, so the default is the previous run's value, initially 7 days.
    pub fn keep(self, time: Duration) -> Backup {
        Backup { keep: Some(time.min(NEVER)), ..self }
    }

    /// The maximum amount of log that the volume keeps only because it is not shipped yet, in bytes of one copy: 10 GiB by
    /// default. Beyond that, the backup will have a gap.
    pub fn hold(self, bytes: u64) -> Backup {
        Backup { hold: bytes, ..self }
    }

    /// The time between two drills, which compare pages in the bucket with the volume's: 7 days by default.
    pub fn drill(self, period: Duration) -> Backup {
        Backup { drill: period.min(NEVER), ..self }
    }

    #[doc(hidden)]
    pub fn final_check(self, final_check: FinalCheck) -> Backup {
        Backup { final_check, ..self }
    }

    /// A process that has claimed the backup but has not started within this time is considered dead: 60 s by default. The
    /// time decides only which process continues, and never what is kept. For the claim of a standby it is at most half of
    /// [`stall_max`](crate::Options::stall_max), because commits wait meanwhile.
    ///
    /// A volume that would replace the backup's owner waits at most this long for a sign of life. An idle owner needs up to
    /// its `rpo` for that, and at most 10 s.
    pub fn claim_wait(self, time: Duration) -> Backup {
        Backup { claim_wait: time.min(NEVER), ..self }
    }

    /// The longest wait for a standby that has claimed the backup.
    #[cfg(feature = "backup")]
    pub(crate) fn promotion_wait(&self, stall_max: Duration) -> Duration {
        self.claim_wait.min(stall_max / 2)
    }

    /// Allows unencrypted pages to leave this machine. A directory bucket requires it only if the volume has a
    /// key, and pages from before that key are still to be uploaded.
    pub fn plain(self, allow: bool) -> Backup {
        Backup { plain: allow, ..self }
    }

    /// Takes the backup over from another instance of the volume, such as the one from which this one was restored. States
    /// that only the other instance had stay in the bucket as a branch, until `keep` expires.
    ///
    /// It fails with [`InUse`](crate::RemoteError::InUse) while the other instance or its backup is running. A restore of
    /// the newest state does not need this, unless the original is synchronous or still on this machine.
    pub fn adopt(self, adopt: bool) -> Backup {
        Backup { adopt, ..self }
    }

    /// Ships the whole volume again, because the bucket has lost objects or all of the backup. Restores get the earlier
    /// backup until the new one has caught up. Set it for one run only.
    pub fn anew(self, anew: bool) -> Backup {
        Backup { anew, ..self }
    }

    /// Allows an empty volume to start although the bucket holds a backup, or cannot be read. Without it that fails, with
    /// [`OpenError::BackupExists`](crate::OpenError::BackupExists) or the bucket's error.
    ///
    /// A backup that is there stays as it is, and the new volume accepts no commits until it is given another bucket.
    pub fn start_empty(self, allow: bool) -> Backup {
        Backup { start_empty: allow, ..self }
    }

    pub(crate) fn allows_plain(&self) -> bool {
        self.plain || self.bucket.is_local()
    }
}
