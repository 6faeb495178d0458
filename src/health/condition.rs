//! Conditions: all that is wrong with a volume, in one list. Checks, metrics, alerts and events are derived from it.
//!
//! A new condition is a row in the table below, and either a rule in [`facts`](super::facts) or a report of its part to the writer.
//! Tests then ask for its alert and its row in the manual.

use crate::base::printable::steers;
use crate::base::states::Relation;
use crate::health::stored_cause::{CauseKind, StoredCause};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::SystemTime;

/// The most characters of a cause or an action.
pub(crate) const TEXT_CHARS_MAX: usize = 1000;

/// How urgent a [`Condition`] is. Values are ordered by urgency.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Severity {
    /// Nothing is at risk, and the state may be intended. The check says `OK`.
    Notice,
    /// Reads and commits work, with less protection or free space than they should have.
    Warning,
    /// Reads or commits fail, or may fail at any time.
    Critical,
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Severity::Notice => "notice",
            Severity::Warning => "warning",
            Severity::Critical => "critical",
        })
    }
}

macro_rules! table {
    ($($kind:ident, $name:literal, $severity:ident, $meaning:literal, $action:literal;)*) => {
        /// The conditions that this release knows. [The manual](crate::manual::troubleshooting) describes each one.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        #[non_exhaustive]
        pub enum ConditionKind {
            $(#[doc = concat!("`", $name, "`: ", $meaning, ".")] $kind,)*
        }

        impl ConditionKind {
            /// All kinds.
            pub const ALL: &[ConditionKind] = &[$(ConditionKind::$kind),*];

            /// Name, severity, meaning and action.
            fn row(self) -> (&'static str, Severity, &'static str, &'static str) {
                match self {
                    $(ConditionKind::$kind => ($name, Severity::$severity, $meaning, $action),)*
                }
            }
        }
    };
}

table! {
    VolumeUnreadable, "volume_unreadable", Critical, "the volume cannot be opened for reading",
        "fix the cause, such as a disk that is not mounted; `quorate info` shows each slot";
    NoWriteQuorum, "no_write_quorum", Critical, "fewer than four copies are usable",
        "reconnect a missing disk, then run `quorate repair`";
    NoGoodCopy, "no_good_copy", Critical, "part of the log has no good copy on a reachable disk",
        "reconnect the missing disks and run `quorate scrub`, or restore the backup; alternatively, remove the files, tables and snapshots that cannot be read, then run `quorate compact` and `quorate verify`";
    CopiesDiffer, "copies_differ", Critical, "two copies have valid checksums but different contents",
        "run `quorate verify`, replace the slot that differs from the others, then run `quorate scrub`";
    TablesDamaged, "tables_damaged", Critical, "`quorate verify` found damaged tables or files",
        "remove what is damaged, rewind to an earlier state, or restore the backup; then run `quorate verify`";
    CopiesDamaged, "copies_damaged", Warning, "`quorate verify` found damaged copies",
        "run `quorate scrub`, and replace the disk if the damage recurs";
    SlotUnavailable, "slot_unavailable", Warning, "a copy is unavailable",
        "reconnect the disk, or mount a new one at the same path, then run `quorate repair`; if the disk still works, \
         `quorate replace` can move the copy elsewhere";
    DiskFailing, "disk_failing", Warning, "a disk keeps damaging its copies, or keeps failing calls",
        "replace the disk; if you have removed the cause in another way, run `quorate forget --faults`";
    LayoutUnsafe, "layout_unsafe", Warning, "more than three copies depend on one disk",
        "give each directory a disk of its own, or clone the volume to one directory on each disk; if a copy was moved to \
         that disk, move it away with `quorate replace`";
    DiskFull, "disk_full", Warning, "the disk that holds a copy is full",
        "free up space on the disk, or move the slot with `quorate replace`";
    CopiesIncomplete, "copies_incomplete", Warning, "part of the log has yet to be checked or copied",
        "run `quorate repair`, unless a writer is already repairing it";
    WriterSilent, "writer_silent", Critical, "the writer is stopped or hung",
        "resume the process with `kill -CONT`, or restart it";
    WriterEnded, "writer_ended", Critical, "the writer no longer accepts commits",
        "fix the cause, then close and reopen the volume";
    WriterDied, "writer_died", Warning, "the last writer did not close the volume, and no other has opened it since",
        "restart the program, or run `quorate repair`";
    CommitsStalled, "commits_stalled", Critical, "commits are waiting, and none is being acknowledged",
        "fix the cause; `quorate top` shows each slot";
    OutOfSpace, "out_of_space", Critical, "commits are refused for lack of space",
        "free up space on the disks, remove data or snapshots, or raise `max_bytes`";
    LogNearLimit, "log_near_limit", Warning, "the log is near its size limit",
        "remove data or snapshots, or raise `max_bytes`";
    HistoryCutShort, "history_cut_short", Warning, "the history window is shorter than configured",
        "raise its size limit or shorten its duration with `quorate window`";
    LimitReached, "limit_reached", Warning, "the writer is blocked by a process or system resource limit",
        "raise the limit named in the cause";
    ThreadPanicked, "thread_panicked", Critical, "a quorate thread panicked",
        "restart the process, and report its error output";
    MemberStuck, "member_stuck", Warning, "a member is not following the log",
        "resume the member's process, or restart it with the volume's current key";
    HeirDied, "heir_died", Warning, "a failover candidate died and has not been replaced",
        "restart the candidate; if you no longer need it, restart it and shut it down cleanly";
    MountFull, "mount_full", Critical, "the mount is refusing writes because it is out of space",
        "remove files or snapshots, free up space on the disks, or raise `max_bytes`";
    MountNearlyFull, "mount_nearly_full", Warning, "less than a tenth of the mount is free, or too little to restart its server",
        "remove files or snapshots, free up space on the disks, or raise `max_bytes`";
    VolumeFenced, "volume_fenced", Critical, "the volume was demoted in favor of a standby",
        "write to the site that is now the primary; this volume is still readable (for a server: `quorate postgres \
         VOLUME --replica`), so save any commits that only it has before `quorate follow --destroy` discards them";
    SwitchUnfinished, "switch_unfinished", Critical, "a switchover has stopped commits but has not uploaded the last ones",
        "unless `quorate switch` is still running, run it again; do not promote a standby until it has printed the \
         last LSN";
    BackupLate, "backup_late", Warning, "a commit older than the recovery point objective is not in the bucket",
        "if the backup is running, let it catch up; otherwise start it (your program, `quorate serve` or `quorate \
         backup run`), or disable it with `quorate backup stop`";
    BackupFailing, "backup_failing", Warning, "the backup encountered an error",
        "fix the cause; a running backup retries automatically, and one that has exited needs a restart (your \
         program, `quorate serve` or `quorate backup run`)";
    BackupStopped, "backup_stopped", Warning, "the backup process has died, has failed, or is stopped",
        "resume or restart the process (your program, `quorate serve` or `quorate backup run`), or disable the backup \
         with `quorate backup stop`";
    BackupNotPruned, "backup_not_pruned", Notice, "old objects cannot be deleted, so the bucket keeps growing",
        "allow the backup to delete objects, or run it periodically with credentials that can";
    DrillFailed, "drill_failed", Warning, "the last backup drill failed",
        "fix the cause or run `quorate backup run --anew`, then run `quorate backup drill` on the volume";
    VerifyFailed, "verify_failed", Warning, "the last verification of the backup's objects failed",
        "fix the cause or run `quorate backup run --anew`, then run `quorate backup verify` on the volume";
    StandbyStopped, "standby_stopped", Warning, "no process is keeping the standby up to date",
        "run `quorate follow` again, or `quorate promote`";
    StandbyFailing, "standby_failing", Warning, "the standby cannot read its bucket or write its copies",
        "fix the cause; the standby retries automatically";
    StandbyBehind, "standby_behind", Warning, "the standby has been behind its bucket for too long",
        "check the network, and check the bucket with `quorate backup status`";
    RestoreIncomplete, "restore_incomplete", Critical, "part of the log exists only in a bucket",
        "keep the bucket, and run `quorate repair` unless a writer is already downloading the log";
    RestoreFailing, "restore_failing", Critical, "part of the log cannot be fetched from its bucket",
        "make the bucket reachable and run `quorate repair`, with `--upstream URL` if it has moved";
    MergeStuck, "merge_stuck", Warning, "entries in the write buffer cannot be merged into their tables",
        "free up space, or reconnect a missing disk; if data was lost, rewind to an earlier state or restore the \
         backup";
    ColdStuck, "cold_stuck", Warning, "cold log cannot be converted, so new log takes up the space of six full copies",
        "fix the cause and watch the free space; a running writer then resumes automatically, or you can run `quorate \
         cold`";
    MountStuck, "mount_stuck", Critical, "the mount cannot commit writes that it has already acknowledged",
        "fix the cause, and the mount will retry; if the writer has shut down, stop the programs and mount again";
    ServerDown, "server_down", Critical, "the database should be served, but `quorate serve` or its server is not working",
        "fix that cause; `quorate serve` starts a server again if it has exited, and its log shows why";
    ReplicaFailing, "replica_failing", Warning, "`quorate serve` cannot keep a replica running",
        "fix the cause, or set `readers` to 0; `quorate serve` retries automatically";
    FailOverBlocked, "fail_over_blocked", Warning, "this site, or a second `quorate serve`, could not take over",
        "fix the cause; the process checks again automatically";
    PeersStale, "peers_stale", Warning, "external replicas, subscribers or subscriptions of the database have not followed its rewind",
        "recreate them, or remove them from the `stale-peers` setting; a subscription needs both";
    FilesOutside, "files_outside", Warning, "the database has data outside the volume, which no copy, rewind or backup covers",
        "move that data into the server's directory";
    ForkKeysDiffer, "fork_keys_differ", Warning, "a named fork does not have its parent's keys",
        "run `quorate key set` on the parent with all the keys it should have, and pass `--key` with one that opens the fork";
    BucketAway, "bucket_away", Critical, "commits are synchronous, and the bucket is not accepting them",
        "make the bucket reachable; or stop all standbys, make sure that none has taken over, and run `quorate settings VOLUME backup-sync=off --force`";
    NoPrimary, "no_primary", Critical, "no site is writing to the volume, and this standby has not taken over",
        "start the primary, or run `quorate promote` at one site";
    IndexesOutdated, "indexes_outdated", Critical, "indexes of the database may be outdated, and could not be rebuilt",
        "remove the cause, such as duplicate rows, and restart the server, which tries again";
    SiteNotReady, "site_not_ready", Warning, "another site is silent, cannot serve or could not take over, or failover is paused",
        "check that site and the bucket, or run `quorate forget VOLUME --site NAME` if the site is gone for good; after maintenance, run `quorate settings VOLUME failover=on`";
    CheckIncomplete, "check_incomplete", Warning, "the check could not examine everything, so it may have missed a problem",
        "give the check the volume's key and access to its bucket";
    BackupGap, "backup_gap", Warning, "log was freed before it was shipped, so some past states cannot be restored",
        "keep the backup running, or raise its `--hold`; this clears when those states expire, or after `quorate backup run --anew`";
    SecretsDiffer, "secrets_differ", Warning, "this standby lacks the primary's keys for TLS or tokens, so a failover would lock clients out",
        "copy the files that the cause names from the primary; the keys of an encrypted volume arrive by themselves while the primary runs";
}

impl ConditionKind {
    /// The name in JSON, metrics and alerts. It never changes.
    pub fn name(self) -> &'static str {
        self.row().0
    }

    /// How urgent it is.
    pub fn severity(self) -> Severity {
        self.row().1
    }

    pub(crate) fn meaning(self) -> &'static str {
        self.row().2
    }

    /// The steps that resolve it.
    pub fn action(self) -> &'static str {
        self.row().3
    }
}

/// A problem that a volume currently has. See [`Health::conditions`](crate::Health::conditions).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Condition {
    /// See [`ConditionKind::name`]. A process of a later release may report a name that this one does not know.
    pub name: String,
    /// How urgent it is.
    pub severity: Severity,
    /// The condition has been active since at least this time. If its start was not recorded, this is the time of the call.
    pub since: SystemTime,
    /// The cause, in one line of at most 1,000 characters.
    pub cause: String,
    #[doc(hidden)]
    pub cause_kind: Option<CauseKind>,
    /// The steps that resolve it.
    pub action: String,
    /// The volume of the family that has it. The cause of a parent's or a fork's condition begins with this, too.
    pub relation: Relation,
}

impl Condition {
    /// A condition that starts now.
    pub fn new(kind: ConditionKind, cause: impl fmt::Display) -> Condition {
        Condition::at(kind, crate::base::time::wall_now(), cause)
    }

    pub(crate) fn at(kind: ConditionKind, since: SystemTime, cause: impl fmt::Display) -> Condition {
        let cause = one_line(&cause.to_string());
        Condition {
            name: kind.name().into(),
            severity: kind.severity(),
            since,
            cause,
            cause_kind: None,
            action: kind.action().into(),
            relation: Relation::Itself,
        }
    }

    pub(crate) fn of_stored(kind: ConditionKind, since: SystemTime, cause: StoredCause) -> Condition {
        Condition { cause_kind: cause.kind, ..Condition::at(kind, since, cause.text) }
    }

    #[cfg(feature = "backup")]
    pub(crate) fn stored_cause(&self) -> StoredCause {
        StoredCause { kind: self.cause_kind, text: self.cause.clone() }
    }

    /// The condition's kind, or `None` if only a later release knows it.
    pub fn kind(&self) -> Option<ConditionKind> {
        ConditionKind::ALL.iter().copied().find(|kind| kind.name() == self.name)
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} [{}]: {}", self.cause, self.name, self.action)
    }
}

pub(crate) fn one_line(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).map(|c| if steers(c) { ' ' } else { c }).collect()
}

/// The worst first, and each name once. Of two with one name the first stays.
pub(crate) fn in_order(all: impl IntoIterator<Item = Condition>) -> Vec<Condition> {
    let mut list: Vec<Condition> = Vec::new();
    for condition in all {
        if list.iter().all(|known| known.name != condition.name) {
            list.push(condition);
        }
    }
    list.sort_by_key(|condition| (std::cmp::Reverse(condition.severity), condition.kind()));
    list
}
