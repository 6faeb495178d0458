//! The errors of a bucket.

use crate::base::lsn::Lsn;
use crate::error::{ErrorKind, Reason, Undecodable};

const MEND: &str =
    "put it back, upload the volume again with `backup run --anew`, or try an earlier state with `--at` or `--rescue`";

pub(crate) const MOVED: &str =
    "if it has moved, specify its new location with `quorate repair VOLUME --upstream URL` (`Options::upstream`)";

const LEAVE_SYNCHRONOUS: &str = "to commit without the bucket, run `quorate settings VOLUME backup-sync=off`";

const IF_SYNCHRONOUS: &str = "; with synchronous commit, first run `quorate settings VOLUME backup-sync=off --force`";

/// Why a bucket could not be used.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the message of each variant explains its fields")]
pub enum RemoteError {
    /// The URL is invalid or not supported by this build.
    #[error("{0}")]
    Url(String),
    /// A request failed, even after retries.
    #[error("{bucket}: cannot {call}: {why}")]
    Unavailable { bucket: String, call: String, why: Reason },
    /// The bucket has no backup.
    #[error("{bucket} has no backup; check the URL, or create one with `quorate backup run`")]
    NoBackup { bucket: String },
    /// The volume has shipped to this bucket, and the backup is no longer there.
    #[error(
        "{bucket} held this volume's backup up to LSN {shipped}, but has none now; mount its disk or put it back, or \
         retire the standbys of that backup and start a new one with `backup run --anew` (`Backup::anew`){IF_SYNCHRONOUS}"
    )]
    Vanished { bucket: String, shipped: Lsn },
    /// The restore of a volume has not finished, and the backup is no longer in its place.
    #[error("part of the volume is still in a backup, but {bucket} does not contain it; put it back, or {MOVED}")]
    Moved { bucket: String },
    /// The first upload of the volume has not finished.
    #[error("{bucket}: the first upload has not finished, so no state can be restored yet; let the backup continue")]
    Seeding { bucket: String },
    /// An object that was written does not exist.
    #[error("{bucket} has lost the object {object}; {MEND}")]
    Lost { bucket: String, object: String },
    /// An object is corrupt.
    #[error("{bucket}: the object {object} is damaged: {why}; {MEND}")]
    Damaged { bucket: String, object: String, why: String },
    /// A newer release has written to the bucket.
    #[error(
        "{bucket} has format version {version}, but this release supports only versions up to {}: use a newer release",
        crate::base::lsn::format::VERSION
    )]
    NewerFormat { bucket: String, version: u32 },
    /// The object store does not provide the guarantees that a backup needs.
    #[error("{bucket} cannot hold a backup: {why}; use another object store")]
    Unfit { bucket: String, why: &'static str },
    /// The bucket has the backup of an unrelated volume.
    #[error(
        "{bucket} holds the backup of another volume, {volume}; use another prefix, or restore that volume if it was lost"
    )]
    OtherVolume { bucket: String, volume: uuid::Uuid },
    /// The bucket has newer commits than the volume.
    #[error(
        "{bucket} has commits up to LSN {shipped}, but this volume only up to {own}: the volume is an older copy; \
         restore the backup, or continue from this volume with `backup run --adopt`, which removes the newer commits \
         from the backup"
    )]
    Behind { bucket: String, shipped: Lsn, own: Lsn },
    /// The bucket belongs to another instance of the volume.
    #[error(
        "{bucket} is the backup of another instance of this volume, which reached LSN {shipped}; use another prefix, \
         or, only if that instance is no longer in use, take over the backup with `backup run --adopt`: that instance \
         then has no backup. In a program, use `Backup::adopt`"
    )]
    Diverged { bucket: String, shipped: Lsn },
    /// The volume is a copy of the files of the backup's owner, or the owner is a copy that has taken the backup over.
    #[error(
        "{bucket} is the backup of {original}, and this volume is a copy of its files, or their source; use another \
         prefix or none, or, only if that volume is no longer in use, take over the backup with `backup run --adopt` \
         (`Backup::adopt`){IF_SYNCHRONOUS}"
    )]
    Copied { bucket: String, original: String },
    /// The backup's owner is alive, and the volume was told to adopt the backup, or is a copy of the owner's disks.
    #[error(
        "{bucket} is the backup of a volume that is in use; use another prefix, or stop that volume and its backup first"
    )]
    InUse { bucket: String },
    /// The bucket's newest term is below the one that the standby has followed.
    #[error(
        "{bucket} is at term {term}, but this standby has followed it to term {followed}, so the bucket is an older copy; \
         put the newer one back, run the volume's backup, or promote the standby"
    )]
    OlderCopy { bucket: String, term: u64, followed: u64 },
    /// Following the bucket would discard acknowledged commits.
    #[error(
        "this volume has commits after LSN {common} that {bucket} does not continue; it is still readable, so save them, \
         for example with `quorate clone` (with --fork for each fork), and then run `quorate follow` with --destroy (`Options::destroy`)"
    )]
    WouldDiscard { bucket: String, common: Lsn },
    /// A volume that was told to follow has commits of its own.
    #[error(
        "the volume has commits after LSN {common} that are not in {bucket}; follow into empty directories, or, if a `switch` was interrupted, run it again"
    )]
    Ahead { bucket: String, common: Lsn },
    /// Another process has claimed the backup.
    #[error("{bucket}: {by} has claimed the backup (term {term}); run only one backup of a volume")]
    Outbid { bucket: String, term: u64, by: String },
    /// A promotion was refused, because another standby has been promoted in the meantime.
    #[error(
        "{bucket}: another standby was promoted first, by {by}; run `quorate follow` to remain a standby; only if you \
         mean to replace that site too, run `quorate promote` again without --end"
    )]
    OtherPromoted { bucket: String, by: String },
    /// A standby was promoted, or is about to be.
    #[error(
        "the volume takes no commits: it was demoted in favor of a standby of {bucket}, which has everything up to LSN {shipped}; \
         write to the site that is now the primary; this volume is still readable (for a server: `quorate postgres \
         VOLUME --replica`), so save any later commits before `quorate follow --destroy` discards them"
    )]
    Fenced { bucket: String, shipped: Lsn },
    /// A switchover has started. It is still running, has failed, or was killed.
    #[error(
        "the volume takes no commits: a switchover to a standby of {bucket} has started; unless `quorate switch` has printed the last \
         LSN, run it again before you promote"
    )]
    Switching { bucket: String },
    /// Pages are not encrypted.
    #[error(
        "the volume has pages that are not encrypted, and {bucket} is not on this machine or is meant to be encrypted; \
         encrypt it and run `quorate reseal`, or allow this with `--plain` (`Backup::plain`)"
    )]
    Plain { bucket: String },
    /// The wait timed out before the commits reached the bucket.
    #[error("{bucket} has the log only up to LSN {shipped}: {why}")]
    Late { bucket: String, shipped: Lsn, why: String },
    /// An object that no restore could read was not uploaded.
    #[error(transparent)]
    Undecodable(#[from] Undecodable),
    /// The call is not allowed while the volume uses synchronous commit.
    #[error("commits to this volume wait for {bucket}, {why}; {LEAVE_SYNCHRONOUS}")]
    Synchronous { bucket: String, why: String },
}

impl RemoteError {
    /// The store has no room for an object.
    pub(crate) fn is_full(&self) -> bool {
        matches!(self, RemoteError::Unavailable { why, .. } if why.kind == ErrorKind::Full)
    }

    /// An object is lost or damaged.
    pub(crate) fn is_damage(&self) -> bool {
        matches!(self, RemoteError::Lost { .. } | RemoteError::Damaged { .. })
    }
}
