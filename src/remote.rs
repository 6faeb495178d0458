//! The plain data of backups: their options, their health, and what can be wrong with a bucket.

use crate::bucket::Bucket;
use crate::error::Undecodable;
use crate::lsn::Lsn;
use crate::options::NEVER;
use std::time::{Duration, SystemTime};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// Where and how a volume is backed up. See [the manual](crate::manual::backup).
#[derive(Clone, Debug)]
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
    /// The process ends when all is shipped.
    pub(crate) is_brief: bool,
}

/// The effect of a commit that is older than the [`rpo`](Backup::rpo), and not in the bucket.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum Late {
    /// Commits go on, and [`Event::BackupLate`](crate::Event::BackupLate) tells of it.
    #[default]
    Tell,
    /// New commits wait as well. After [`Options::stall_max`](crate::Options::stall_max) they fail, and are not logged.
    Hold,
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
            is_brief: false,
        }
    }

    /// The recovery point objective: a commit is in the bucket within this time. 10 s by default, and at least 1 s.
    pub fn rpo(self, time: Duration) -> Backup {
        Backup { rpo: time.clamp(Duration::from_secs(1), NEVER), ..self }
    }

    /// The effect of a late backup: [`Late::Tell`] by default.
    pub fn late(self, late: Late) -> Backup {
        Backup { late, ..self }
    }

    /// Every state of this time can be restored. The newest state and its snapshots always can. The bucket remembers the
    /// time, so it is by default that of the last run, and 7 days at first.
    pub fn keep(self, time: Duration) -> Backup {
        Backup { keep: Some(time.min(NEVER)), ..self }
    }

    /// The most log that the volume keeps only because it is not shipped yet, in bytes of one copy: 10 GiB by default.
    /// Beyond it the backup gets a gap.
    pub fn hold(self, bytes: u64) -> Backup {
        Backup { hold: bytes, ..self }
    }

    /// The time between two drills, which compare pages in the bucket with the volume's: 7 days by default.
    pub fn drill(self, period: Duration) -> Backup {
        Backup { drill: period.min(NEVER), ..self }
    }

    /// A process that has claimed the backup, and has not begun after this time, counts as dead: 60 s by default. The
    /// time decides only who goes on, and never what is kept.
    pub fn claim_wait(self, time: Duration) -> Backup {
        Backup { claim_wait: time.min(NEVER), ..self }
    }

    /// Lets pages that are not encrypted leave this machine. A directory takes them without it.
    pub fn plain(self, allow: bool) -> Backup {
        Backup { plain: allow, ..self }
    }

    /// Takes the backup over from another copy of the volume, such as the one from which this one was restored. States
    /// that only the other copy had stay in the bucket as a branch, until `keep` is over.
    pub fn adopt(self, adopt: bool) -> Backup {
        Backup { adopt, ..self }
    }

    /// Ships the whole volume again, because the bucket has lost objects or all of the backup. Restores get the earlier
    /// backup until the new one has caught up. Set it for one run only.
    pub fn anew(self, anew: bool) -> Backup {
        Backup { anew, ..self }
    }

    pub(crate) fn allows_plain(&self) -> bool {
        self.plain || self.bucket.is_local()
    }
}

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
    /// The last error, until a call succeeds again. That of a drill stays until a drill passes.
    pub trouble: Option<String>,
    /// Why old objects could not be deleted. Uploads go on, and the bucket grows.
    pub not_deleted: Option<String>,
}

/// The bucket from which a volume gets its log.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Upstream {
    /// The bucket's URL. It is empty for a bucket that has none.
    pub url: String,
    /// The volume is a standby. Otherwise it was restored or promoted, and a part of its log has not arrived yet.
    pub follows: bool,
    /// Why the last frame could not be fetched. Only the writer knows it.
    pub trouble: Option<String>,
    /// The term whose line has the log.
    pub(crate) term: u64,
}

const MEND: &str =
    "put it back, ship the volume again with `backup run --anew`, or try an earlier state with `--at` or `--rescue`";

pub(crate) const MOVED: &str =
    "if it has moved, name its new place with `quorate repair VOLUME --upstream URL` (`Options::upstream`)";

/// Begins the messages of a volume that makes way for a standby.
pub(crate) const GIVEN_UP: &str = "the volume takes no commits";

/// Why a bucket could not be used.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the message of each variant explains its fields")]
pub enum RemoteError {
    /// The text names no bucket that this build can reach.
    #[error("{0}")]
    Url(String),
    /// A call has failed, also when it was repeated.
    #[error("{bucket}: cannot {call}: {why}{}", remedy(bucket, why))]
    Unavailable { bucket: String, call: String, why: String },
    /// The bucket has no backup.
    #[error("{bucket} has no backup; check the name, or make one with `quorate backup run`")]
    NoBackup { bucket: String },
    /// The volume has shipped to this bucket, and the backup is no longer there.
    #[error(
        "{bucket} had this volume's backup up to LSN {shipped}, and has none now; mount its disk or put it back, or \
         begin a new backup there with `backup run --anew` (`Backup::anew`)"
    )]
    Vanished { bucket: String, shipped: Lsn },
    /// The restore of a volume has not ended, and the backup is no longer in its place.
    #[error("a part of the volume is still in a backup, and {bucket} does not have it; put it back, or {MOVED}")]
    Moved { bucket: String },
    /// The first upload of the volume has not ended.
    #[error("{bucket}: the first upload has not ended, so no state can be restored yet; let the backup go on")]
    Seeding { bucket: String },
    /// An object that was written is not there.
    #[error("{bucket} has lost the object {object}; {MEND}")]
    Lost { bucket: String, object: String },
    /// An object is not as it was written.
    #[error("{bucket}: the object {object} is damaged: {why}; {MEND}")]
    Damaged { bucket: String, object: String, why: String },
    /// The store does not keep the promises that a backup needs.
    #[error("{bucket} cannot hold a backup: {why}; use another store")]
    Unfit { bucket: String, why: &'static str },
    /// The bucket has the backup of an unrelated volume.
    #[error("{bucket} has the backup of another volume, {volume}; name another prefix")]
    OtherVolume { bucket: String, volume: uuid::Uuid },
    /// The bucket has newer commits than the volume.
    #[error(
        "{bucket} has commits up to LSN {shipped}, and this volume only up to {own}: it is an older copy; restore the \
         backup, or go on from this copy with `backup run --adopt`, which takes the newer commits out of the backup and \
         its standbys"
    )]
    Behind { bucket: String, shipped: Lsn, own: Lsn },
    /// The bucket belongs to another copy of the volume.
    #[error(
        "{bucket} is the backup of another copy of this volume, which reached LSN {shipped}; name another prefix; only if \
         that copy is out of use, take the backup over with `backup run --adopt`: that copy then has no backup, and \
         standbys discard its commits"
    )]
    Diverged { bucket: String, shipped: Lsn },
    /// A volume that was told to follow has commits of its own.
    #[error(
        "the volume has commits above LSN {common} that {bucket} lacks; follow into empty directories, or after a `switch` that was cut short run that again"
    )]
    Ahead { bucket: String, common: Lsn },
    /// Another process has claimed the backup.
    #[error("{bucket}: {by} has claimed the backup (term {term}); run only one backup of a volume")]
    Outbid { bucket: String, term: u64, by: String },
    /// A standby was promoted, or is about to be.
    #[error(
        "{GIVEN_UP}: it was given up for a standby of {bucket}, which has all up to LSN {shipped}; \
         read what lies above with `quorate diff`, then let it catch up with `quorate follow`"
    )]
    Fenced { bucket: String, shipped: Lsn },
    /// A switch has begun. It is still running, has failed, or was killed.
    #[error(
        "{GIVEN_UP}: a switch to a standby of {bucket} has begun; unless `quorate switch` has printed \
         the last LSN, run it again before you promote"
    )]
    Switching { bucket: String },
    /// Pages are not encrypted.
    #[error(
        "the volume has pages that are not encrypted, and {bucket} is not on this machine; encrypt and reseal it, or \
         allow this with `--plain` (`Backup::plain`)"
    )]
    Plain { bucket: String },
    /// The bucket lacks commits, and the time for the wait is over.
    #[error("{bucket} has the log only up to LSN {shipped}: {why}")]
    Late { bucket: String, shipped: Lsn, why: String },
    /// An object that no restore could read was not uploaded.
    #[error(transparent)]
    Undecodable(#[from] Undecodable),
}

impl RemoteError {
    /// The store has no room for an object.
    pub(crate) fn is_full(&self) -> bool {
        matches!(self, RemoteError::Unavailable { call, .. } if call.starts_with("find room for"))
    }

    /// An object is lost or damaged.
    pub(crate) fn is_damage(&self) -> bool {
        matches!(self, RemoteError::Lost { .. } | RemoteError::Damaged { .. })
    }
}

/// The usual remedy, unless `why` has its own behind a semicolon.
fn remedy(bucket: &str, why: &str) -> &'static str {
    match bucket.starts_with("file://") {
        _ if why.contains("; ") => "",
        true => "; check that its parent directory is there, and its disk's space and permissions",
        false => "; check the address, the credentials and the network",
    }
}
