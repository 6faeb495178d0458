//! States of the past, as plain data.

use crate::lsn::{Lsn, Slot};
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use std::time::SystemTime;
use std::time::UNIX_EPOCH;

/// Commits at the end of the log that may have been acknowledged, and are not known to be on four slots. This happens
/// when the writer was killed and slots are lost. The next open for writing keeps them if it reads the same slots.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Unsettled {
    /// The state without them. No writer discards it.
    pub settled: Lsn,
    /// The state with them.
    pub visible: Lsn,
    /// The number of slots that were read.
    pub slots: usize,
}

impl std::fmt::Display for Unsettled {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Unsettled { settled, visible, slots } = self;
        write!(
            f,
            "the newest commits (LSN {settled} to {visible}) may have been acknowledged, but are not final until a \
             writer opens the volume ({slots} of 6 slots were read)"
        )
    }
}

/// Whether the wall clock ran steadily around a state.
#[doc(alias = "ClockAnomaly")]
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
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
    /// The wall clock of that MTR. If nothing was committed between the state and its checkpoint: that of the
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
    /// A standby has replaced its origin, and may lack the last commits.
    Promotion,
    /// A standby has replaced its origin after a switch, with all commits.
    Switch,
}

/// Another name of [`Moment`].
pub type RestoredState = Moment;

pub(crate) fn time_of(wall_us: u64) -> SystemTime {
    UNIX_EPOCH.checked_add(Duration::from_micros(wall_us)).unwrap_or(UNIX_EPOCH)
}

/// Seconds that are added to the wall clock of this process.
static CLOCK_SHIFT: AtomicI64 = AtomicI64::new(0);

/// Shifts the wall clock that volumes and backups of this process read. The torture test lets clocks jump with it.
#[cfg(feature = "cli")]
pub fn shift_wall_clock(seconds: i64) {
    CLOCK_SHIFT.store(seconds, Ordering::Relaxed);
}

/// The wall clock. It may jump.
pub(crate) fn wall_now() -> SystemTime {
    let now = SystemTime::now();
    let shift = CLOCK_SHIFT.load(Ordering::Relaxed);
    let by = Duration::from_secs(shift.unsigned_abs());
    if shift < 0 { now.checked_sub(by) } else { now.checked_add(by) }.unwrap_or(now)
}

pub(crate) fn micros_of(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |d| u64::try_from(d.as_micros()).unwrap_or(u64::MAX))
}

/// A time as in RFC 3339, in UTC and whole seconds.
pub(crate) fn utc(wall_us: u64) -> String {
    let seconds = wall_us / 1_000_000;
    // Years begin in March here, so that a leap day is the last day of its year. Day 0 is 0000-03-01, and 400 years have
    // 146,097 days.
    let days = seconds / 86_400 + 719_468;
    let (cycle, day) = (days / 146_097, days % 146_097);
    let year = (day - day / 1_460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let (day, month) = (day - (153 * month + 2) / 5 + 1, if month < 10 { month + 3 } else { month - 9 });
    let year = 400 * cycle + year + u64::from(month <= 2);
    let (hour, minute, second) = (seconds / 3600 % 24, seconds / 60 % 60, seconds % 60);
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}Z")
}

/// A state with a name, kept until it is deleted.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Snapshot {
    /// Its name.
    pub name: String,
    /// Everything below this address belongs to the state.
    pub lsn: Lsn,
    /// When it was taken, by the wall clock.
    pub time: std::time::SystemTime,
    /// Bytes of log, in one copy, that this snapshot has kept from being reclaimed. Log that reclaiming has not met yet
    /// is not counted, so it may keep more. Other snapshots may need the same bytes.
    pub held: u64,
}

/// A fork of a volume: see [`Volume::forks`](crate::Volume::forks).
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Fork {
    /// None for a scratch fork.
    pub name: Option<String>,
    /// The parent's state that it began with.
    pub lsn: Lsn,
    /// The time of that state, by the wall clock.
    pub time: SystemTime,
    /// Bytes of the parent's log, in one copy, that it has kept from being reclaimed: see [`Snapshot::held`].
    pub held: u64,
    /// The bytes that all copies of its own writes take on the disks. 0 if its directories are missing, as they are after a
    /// restore. None for a scratch fork, whose own [`health`](crate::Volume::health) tells them.
    pub device_bytes: Option<u64>,
}

/// A checkpoint from which past states can be made.
#[doc(alias = "RestoreBase")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct PastCheckpoint {
    /// The address of its manifest; 0 for the empty volume before the first checkpoint.
    pub lsn: Lsn,
    /// States from this address on are made from it.
    pub from: Lsn,
    /// When it began, by the wall clock.
    pub time: SystemTime,
    /// The state that it restored, if this checkpoint was a rewind.
    pub rewound: Option<Lsn>,
}

/// One of the ways in which a volume has gone on, after older copies of some slots were put back. See
/// [`Volume::branches`](crate::Volume::branches).
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Branch {
    /// Its newest epoch, which is its name: see [`Options::branch`](crate::Options::branch).
    pub epoch: u64,
    /// The epochs that no other branch has, the newest first. Each of them names the branch, too: an open gives it a newer
    /// one.
    pub own_epochs: Vec<u64>,
    /// The slots that belong to it. Those from before the branches parted belong to all of them.
    pub slots: Vec<Slot>,
    /// The slots in reach that went on apart from it.
    pub apart: Vec<Slot>,
    /// When its last commit was made, by the wall clock. None if its log cannot be read.
    pub last_commit: Option<SystemTime>,
    /// The volume goes on with this one. False for all if the slots do not tell.
    pub in_work: bool,
}

/// The result of [`Volume::backtrack`](crate::Volume::backtrack).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Backtrack {
    /// The state that is the newest one again: everything below this address.
    pub lsn: Lsn,
    /// The wall clock of its last commit.
    pub time: SystemTime,
    /// Whether the clock ran steadily around it.
    pub clock: Clock,
    /// Going back to this address undoes the rewind: for 24 hours, and as long as the history window reaches.
    pub undo: Lsn,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_dates_in_utc() {
        for (seconds, text) in [
            (0, "1970-01-01T00:00:00Z"),
            (951_782_400, "2000-02-29T00:00:00Z"),
            (951_868_799, "2000-02-29T23:59:59Z"),
            (951_868_800, "2000-03-01T00:00:00Z"),
            (1_795_564_799, "2026-11-24T23:59:59Z"),
            (4_107_542_400, "2100-03-01T00:00:00Z"),
        ] {
            assert_eq!(utc(seconds * 1_000_000 + 999_999), text);
        }
        assert!(utc(u64::MAX).ends_with('Z'));
    }
}
