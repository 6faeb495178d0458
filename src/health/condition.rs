//! Conditions: all that is wrong with a volume, in one list. Checks, metrics, alerts and events are derived from it.
//!
//! A new condition is a row in the table below, and either a rule in [`facts`](super::facts) or a report of its part to the writer.
//! Tests then ask for its alert and its row in the manual.

use crate::base::printable::steers;
use crate::base::states::Relation;
use std::fmt;
use std::time::SystemTime;

/// The most characters of a cause or an action.
pub(crate) const TEXT_CHARS_MAX: usize = 1000;

/// How urgent a [`Condition`] is. The order is that of urgency.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[non_exhaustive]
pub enum Severity {
    /// Nothing is at risk, and the state may be intended. The check says `OK`.
    Notice,
    /// Reads and commits work, with less protection or room than they should have.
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
        /// The conditions that this release knows. [The manual](crate::manual::troubleshooting) tells more of each.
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
        "remove the cause, such as a disk that is not mounted; `quorate info` shows each slot";
    NoWriteQuorum, "no_write_quorum", Critical, "fewer than four slots can be used",
        "bring a missing disk back, then run `quorate repair`";
    NoGoodCopy, "no_good_copy", Critical, "a part of the log has no good copy in reach",
        "bring the missing disks back and run `quorate scrub`, or restore the backup; or remove the files, tables and snapshots that cannot be read, and run `quorate compact` and `quorate verify`";
    CopiesDiffer, "copies_differ", Critical, "two copies verify and differ",
        "run `quorate verify`, replace the slot that differs from the others, then run `quorate scrub`";
    TablesDamaged, "tables_damaged", Critical, "`quorate verify` has found damaged tables or files",
        "remove what is damaged, go back to an earlier state, or restore the backup; then run `quorate verify`";
    CopiesDamaged, "copies_damaged", Warning, "`quorate verify` has found damaged copies",
        "run `quorate scrub`, and replace a disk on which this comes back";
    SlotUnavailable, "slot_unavailable", Warning, "a slot cannot be used",
        "bring its disk back or run `quorate replace`, then run `quorate repair`";
    DiskFull, "disk_full", Warning, "a slot's disk is full",
        "free space on the disk, or move the slot with `quorate replace`";
    CopiesIncomplete, "copies_incomplete", Warning, "log is still to be compared or copied",
        "wait while a process writes the volume, or run `quorate repair`";
    WriterSilent, "writer_silent", Critical, "the writer is stopped, or hangs",
        "continue the process with `kill -CONT`, or end it and start it again";
    WriterEnded, "writer_ended", Critical, "the writer takes no more commits",
        "remove the cause, then close the volume and open it again";
    WriterDied, "writer_died", Warning, "the last writer has not closed the volume, and none has followed",
        "start the program again, or run `quorate repair`";
    CommitsStalled, "commits_stalled", Critical, "commits wait, and none is acknowledged",
        "remove the cause; `quorate top` shows each slot";
    OutOfSpace, "out_of_space", Critical, "commits are refused for lack of space",
        "free space on the disks, remove data or snapshots, or raise `max_bytes`";
    LogNearLimit, "log_near_limit", Warning, "the log is near its limit",
        "remove data or snapshots, or raise `max_bytes`";
    HistoryCutShort, "history_cut_short", Warning, "the history window is shorter than its time",
        "give it more bytes or less time with `quorate window`";
    LimitReached, "limit_reached", Warning, "a limit of the process or the machine holds up the writer",
        "raise the limit that the cause names";
    ThreadPanicked, "thread_panicked", Critical, "a thread of this library has panicked",
        "restart the process, and report what it has printed";
    MemberStuck, "member_stuck", Warning, "a member does not follow the log",
        "continue the member's process, or restart it with the volume's present key";
    HeirDied, "heir_died", Warning, "an heir has died, and none has joined in its place",
        "start the heir again; if it is no longer wanted, stop it in order then";
    MountFull, "mount_full", Critical, "the mount refuses writes for lack of room",
        "remove files or snapshots, free space on the disks, or raise `max_bytes`";
    MountNearlyFull, "mount_nearly_full", Warning, "less than a tenth of the mount is free",
        "remove files or snapshots, free space on the disks, or raise `max_bytes`";
    VolumeFenced, "volume_fenced", Critical, "the volume was given up for a standby",
        "write to the promoted standby; save any commits that only this volume has, and let it catch up with `quorate follow`";
    SwitchUnfinished, "switch_unfinished", Critical, "a switch has stopped commits, and has not shipped the last ones",
        "unless `quorate switch` is still running, run it again; promote no standby before it has printed the last LSN";
    BackupLate, "backup_late", Warning, "a commit is older than the backup's objective, and not in the bucket",
        "run `quorate backup run`, or end the backup with `quorate backup stop`";
    BackupFailing, "backup_failing", Warning, "the backup has met an error",
        "remove the cause, and run `quorate backup run` again";
    BackupStopped, "backup_stopped", Warning, "the process that shipped the log has died, has failed, or is stopped",
        "continue a stopped process, run `quorate backup run` again, or end the backup with `quorate backup stop`";
    BackupNotPruned, "backup_not_pruned", Notice, "old objects cannot be deleted, so the bucket grows",
        "allow the backup to delete, or run it now and then with credentials that may";
    DrillFailed, "drill_failed", Warning, "the last drill of the backup has failed",
        "remove the cause or run `quorate backup run --anew`, then run `quorate backup drill` on the volume";
    VerifyFailed, "verify_failed", Warning, "the last check of the backup's objects has failed",
        "remove the cause or run `quorate backup run --anew`, then run `quorate backup verify` on the volume";
    StandbyStopped, "standby_stopped", Warning, "no process keeps the standby up to date",
        "run `quorate follow` again, or `quorate promote`";
    StandbySilent, "standby_silent", Warning, "the standby's process is stopped, or hangs",
        "continue the process with `kill -CONT`, or end it and run `quorate follow` again";
    StandbyFailing, "standby_failing", Warning, "the standby cannot read its bucket or write its slots",
        "remove the cause; the standby tries again by itself";
    StandbyBehind, "standby_behind", Warning, "the standby has not caught up with its bucket for long",
        "check the network, and the bucket with `quorate backup status`";
    RestoreIncomplete, "restore_incomplete", Warning, "a part of the log is only in a bucket",
        "keep the bucket, and wait while a process writes the volume, or run `quorate repair`";
    RestoreFailing, "restore_failing", Critical, "a part of the log cannot be fetched from its bucket",
        "bring the bucket back and run `quorate repair`, with `--upstream URL` if it has moved";
    MergeStuck, "merge_stuck", Warning, "entries of the write buffer cannot be merged into their tables",
        "make room, or bring a missing disk back; after a loss go back to an earlier state, or restore the backup";
    ColdStuck, "cold_stuck", Warning, "cold log cannot change its form, and new log takes the space of six copies",
        "remove the cause and watch the free space; a writer then goes on by itself, and so does `quorate cold`";
    MountStuck, "mount_stuck", Critical, "the mount cannot commit writes that it has answered",
        "remove the cause, and the mount tries again; if the writer has ended, stop the programs and mount again";
    ServerDown, "server_down", Critical, "`quorate serve` cannot keep its database server running",
        "remove the cause that the server's log names; `quorate serve` tries again by itself";
    ReplicaFailing, "replica_failing", Warning, "`quorate serve` cannot keep a replica running",
        "remove the cause, or set `readers` to 0; `quorate serve` tries again by itself";
    FailOverBlocked, "fail_over_blocked", Warning, "a second `quorate serve` could not start the server after a fail-over",
        "remove the cause; the process checks again by itself";
    PeersStale, "peers_stale", Warning, "standbys, subscribers or subscriptions of the database have not followed its rewind",
        "make them anew, or remove them from the setting `stale-peers`";
    FilesOutside, "files_outside", Warning, "the database has data outside of the volume, which no copy, rewind or backup covers",
        "move that data into the server's directory";
    ForkKeysDiffer, "fork_keys_differ", Warning, "a named fork does not have the keys of its parent",
        "run `quorate key set` on the parent with all keys that it is to have, and with `--key` for one that opens the fork";
    BucketAway, "bucket_away", Critical, "commits are synchronous, and the bucket does not take them",
        "bring the bucket back; or stop all standbys, make sure that none has taken over, and run `quorate settings VOLUME backup-sync=off --force`";
    NoPrimary, "no_primary", Critical, "no site writes the volume, and this standby has not taken over",
        "start the primary, or run `quorate promote` at one site";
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

    /// The steps that end it.
    pub fn action(self) -> &'static str {
        self.row().3
    }
}

/// A thing that is wrong with a volume now. See [`Health::conditions`](crate::Health::conditions).
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Condition {
    /// See [`ConditionKind::name`]. A process of a later release may report a name that this one does not know.
    pub name: String,
    /// How urgent it is.
    pub severity: Severity,
    /// It has held since this time at least. Where nothing has recorded its beginning, this is the time of the call.
    pub since: SystemTime,
    /// The facts, in one line of at most 1,000 characters.
    pub cause: String,
    /// The steps that end it.
    pub action: String,
    /// The volume of the family that has it. The cause of a parent's or a fork's condition begins with this, too.
    pub relation: Relation,
}

impl Condition {
    /// A condition that holds from now on.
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
            action: kind.action().into(),
            relation: Relation::Itself,
        }
    }

    /// None if only a later release knows it.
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
