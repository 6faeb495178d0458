//! States of the past, as plain data.

use crate::base::lsn::{Lsn, Slot};
use serde::{Deserialize, Serialize};
use std::time::{Duration, SystemTime};

/// Commits at the end of the log that may have been acknowledged, but are not known to be on four slots. This happens when
/// the writer was killed and slots are lost. The next open for writing keeps them if it reads the same slots.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Unsettled {
    /// The state without them. No writer discards it.
    pub settled: Lsn,
    /// The state with them.
    pub visible: Lsn,
    /// The number of slots that were read.
    pub slots: usize,
    /// The volume's commits wait for its bucket, so a standby may have continued without these.
    pub is_synchronous: bool,
}

impl std::fmt::Display for Unsettled {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Unsettled { settled, visible, slots, .. } = self;
        write!(
            f,
            "the newest commits (LSN {settled} to {visible}) may have been acknowledged, but are not final until a \
             writer opens the volume ({slots} of 6 slots were read)"
        )
    }
}

/// Whether the wall clock ran steadily around a state.
#[doc(alias = "ClockAnomaly")]
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Clock {
    /// Later commits have later times.
    #[default]
    Steady,
    /// The clock was set back: a commit has an earlier time than one before it.
    WentBack {
        /// How far it went back.
        by: Duration,
        /// The first commit with an earlier time ends here.
        at: Lsn,
    },
}

/// A past state that was found by a [`Point`](crate::Point).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Moment {
    /// Everything below this address belongs to the state. An MTR ends there.
    pub lsn: Lsn,
    /// The wall-clock time of that MTR. If nothing was committed between the state and its checkpoint, the time of the
    /// checkpoint.
    pub time: SystemTime,
    /// Whether the clock ran steadily between the checkpoints around the state.
    pub clock: Clock,
}

/// An event after which a volume's contents may not be what other systems last saw of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum HistoryBreak {
    /// Commits were discarded, by a rewind or by the choice of a branch.
    Rewind,
    /// A standby has replaced its primary, and may be missing the last commits.
    Promotion,
    /// A standby has replaced its primary with all commits: after a switchover, or with synchronous commit.
    Switch,
}

/// A state with a name, kept until it is deleted.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Snapshot {
    /// Its name.
    pub name: String,
    /// Everything below this address belongs to the state.
    pub lsn: Lsn,
    /// When it was taken, by the wall clock.
    pub time: std::time::SystemTime,
    /// Bytes of log, in one copy, that this snapshot has kept from being reclaimed. Log that reclaiming has not examined yet
    /// is not counted, so it may keep more. Other snapshots may need the same bytes.
    pub held: u64,
}

/// A fork of a volume: see [`Volume::forks`](crate::Volume::forks).
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Fork {
    /// `None` for a scratch fork.
    pub name: Option<String>,
    /// The parent's state that it began with.
    pub lsn: Lsn,
    /// The time of that state, by the wall clock.
    pub time: SystemTime,
    /// Bytes of the parent's log, in one copy, that it has kept from being reclaimed: see [`Snapshot::held`].
    pub held: u64,
    /// The bytes that all copies of its own writes take on the disks. 0 if its directories are missing. `None` for a scratch
    /// fork, whose own [`health`](crate::Volume::health) reports them.
    pub device_bytes: Option<u64>,
    /// Whether backups exclude it: it was [created that way](crate::Volume::create_fork_without_backup), or is a scratch
    /// fork.
    pub no_backup: bool,
}

/// A checkpoint from which past states can be reconstructed.
#[doc(alias = "RestoreBase")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct PastCheckpoint {
    /// The address of its manifest; 0 for the empty volume before the first checkpoint.
    pub lsn: Lsn,
    /// States from this address on are reconstructed from it.
    pub from: Lsn,
    /// When it began, by the wall clock.
    pub time: SystemTime,
    /// The state that it restored, if this checkpoint was a rewind.
    pub rewound: Option<Lsn>,
}

/// One of a volume's diverged histories, which arise after older copies of some slots were put back. See
/// [`Volume::branches`](crate::Volume::branches).
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Branch {
    /// Its newest epoch, which is its name: see [`Options::branch`](crate::Options::branch).
    pub epoch: u64,
    /// The epochs that no other branch has, the newest first. Each of them also identifies the branch, because each open
    /// gives it a newer one.
    pub own_epochs: Vec<u64>,
    /// The slots that belong to it. Those from before the branches diverged belong to all of them.
    pub slots: Vec<Slot>,
    /// The reachable slots that diverged from it.
    pub apart: Vec<Slot>,
    /// When its last commit was made, by the wall clock. `None` if its log cannot be read.
    pub last_commit: Option<SystemTime>,
    /// Whether this is the volume's current branch. False for all branches if the slots are inconclusive.
    pub in_work: bool,
}

/// The result of [`Volume::backtrack`](crate::Volume::backtrack).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Backtrack {
    /// The state that was restored: everything below this address.
    pub lsn: Lsn,
    /// The wall-clock time of its last commit.
    pub time: SystemTime,
    /// Whether the clock ran steadily around it.
    pub clock: Clock,
    /// Rewinding to this address undoes the rewind. That is possible for 24 hours, or for as long as the history window
    /// covers it.
    pub undo: Lsn,
}

/// How a volume is related to the one whose [family](crate::Volume::family) it belongs to.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Relation {
    /// It is that volume.
    Itself,
    /// Its parent (1), its grandparent (2), and so on.
    Parent(usize),
    /// Its named fork. The fork of a fork is named `PARENT/NAME`.
    Fork(String),
}

impl std::fmt::Display for Relation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Relation::Itself => f.write_str("this volume"),
            Relation::Parent(level) => write!(f, "{}parent", "parent's ".repeat(level.saturating_sub(1))),
            Relation::Fork(name) => write!(f, "fork {name}"),
        }
    }
}
