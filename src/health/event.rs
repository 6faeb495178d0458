//! Events of a volume: bad copies, repairs, slots that become unavailable or rejoin.

use crate::base::lsn::{EpochNumber, Lsn, Slot};
use crate::health::condition::ConditionKind;
use crate::health::roles::RoleChange;
use crate::health::{Away, Limit};
use std::collections::VecDeque;
use std::fmt;

/// An action that the audit trail records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Action {
    /// The volume was created, or opened for writing.
    Opened,
    /// It was opened although another process had it open.
    TakenOver,
    /// A key has opened it.
    KeyUsed,
    /// A key was missing, wrong or unavailable.
    KeyRefused,
    /// Its keys were changed.
    KeyChanged,
    /// A snapshot was taken.
    Snapshot,
    /// It was rewound.
    Rewound,
    /// It was cloned.
    Cloned,
    /// It was restored from a backup.
    Restored,
    /// It was a standby, and was promoted.
    Promoted,
    /// It was demoted in favor of a standby.
    Fenced,
    /// It was handed over to a failover candidate.
    HandedOver,
    /// A server has refused a token.
    TokenRefused,
    /// A named fork was created.
    ForkCreated,
    /// A named fork was removed.
    ForkRemoved,
    /// A named fork was reset to another state.
    ForkReset,
}

/// Something that a volume found or repaired. See [`Options::on_event`](crate::Options::on_event).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Event {
    /// A slot became unavailable.
    SlotLeft {
        /// The slot.
        slot: Slot,
        /// The reason.
        why: Away,
    },
    /// A slot diverged from the volume, because older copies of other slots were put back. It may hold the only copy of
    /// commits, so it is left alone.
    SlotApart {
        /// The slot.
        slot: Slot,
        /// Its newest epoch.
        epoch: u64,
    },
    /// A slot accepts writes again. Missing data is copied to it from the other slots.
    SlotReturned {
        /// The slot.
        slot: Slot,
        /// Bytes of log that are checked on it, and copied where they are missing.
        lacks: u64,
    },
    /// A disk was mounted over the directory in which the slot was, and the slot gets a new copy on that disk. The older copy
    /// is hidden below the mount.
    Covered {
        /// The slot.
        slot: Slot,
    },
    /// A slot is complete again.
    SlotWhole {
        /// The slot.
        slot: Slot,
    },
    /// A read encountered a damaged copy and used another one.
    BadCopy {
        /// The record's address.
        lsn: Lsn,
    },
    /// Missing or damaged data of a slot was written from good copies.
    Mended {
        /// The slot.
        slot: Slot,
        /// An address in the mebibyte of the log that was repaired.
        lsn: Lsn,
        /// Bytes that were written.
        bytes: u64,
    },
    /// A damaged superblock or a missing claim was rewritten.
    SuperblockMended {
        /// The slot.
        slot: Slot,
    },
    /// Two copies have valid checksums but differ. Neither is changed: compare the files of the two slots.
    Differs {
        /// The log group's address.
        lsn: Lsn,
        /// Two slots that hold different bytes there.
        slots: (Slot, Slot),
    },
    /// No reachable slot has a good copy.
    NoCopy {
        /// The first address without one.
        lsn: Lsn,
        /// The end of the range.
        end: Lsn,
    },
    /// A scrub was completed.
    Scrubbed,
    /// The volume has hit a process or system resource limit, which is not a disk fault. It continues more slowly, or waits.
    LimitMet {
        /// The limit.
        limit: Limit,
    },
    /// The limit no longer keeps anything from working.
    LimitOver {
        /// The limit.
        limit: Limit,
    },
    /// Log that members held was freed, because space is short. Their older views may fail.
    HoldEnded {
        /// The views below this address are affected.
        lsn: Lsn,
    },
    /// A commit is older than the backup's objective, and not in the bucket.
    BackupLate {
        /// The newest state in the bucket.
        shipped: Lsn,
    },
    /// The backup meets its objective again.
    BackupCaughtUp {
        /// The newest state in the bucket.
        shipped: Lsn,
    },
    /// A call to the bucket has failed. [`Health::backup`](crate::Health::backup) has the error.
    BackupFailed,
    /// Old objects could not be deleted from the bucket. Uploads continue.
    BackupNotDeleted,
    /// Log that is not shipped may be freed, because it exceeds the backup's limit or space is short.
    BackupHoldEnded {
        /// The end of the log in the bucket.
        lsn: Lsn,
    },
    /// Log was freed before it was shipped. The states between the two addresses cannot be restored.
    BackupGap {
        /// The last state before the gap.
        from: Lsn,
        /// The address of the manifest from which states can be reconstructed again.
        to: Lsn,
    },
    /// A drill has compared pages in the bucket with the volume's.
    BackupDrilled {
        /// The state that was read.
        lsn: Lsn,
        /// All pages were equal.
        passed: bool,
    },
    /// The volume was demoted in favor of a standby, and no longer accepts commits.
    Fenced {
        /// The newest state that this volume has seen in the bucket.
        shipped: Lsn,
        /// The end of its own commits.
        vdl: Lsn,
    },
    /// A site has become the primary or a standby.
    RoleChanged {
        /// The new role and its cause.
        change: RoleChange,
    },
    /// An action for the audit trail. It is reported only if an audit trail is configured.
    Audited {
        /// The action.
        action: Action,
        /// The volume's epoch, or 0.
        epoch: u64,
        /// The end of its commits, or 0.
        lsn: Lsn,
        /// The action has succeeded.
        succeeded: bool,
        /// False if the file could not be written.
        recorded: bool,
    },
    /// A condition has begun. [`Health::conditions`](crate::Health::conditions) has its cause.
    ConditionBegan {
        /// The condition.
        kind: ConditionKind,
    },
    /// A condition has cleared.
    ConditionEnded {
        /// The condition.
        kind: ConditionKind,
    },
}

impl Event {
    /// Reports the event through `tracing` in these words.
    #[cfg(feature = "tracing")]
    pub(crate) fn trace(&self, text: &dyn fmt::Display) {
        match self {
            // Every switchover passes through this condition, and its caller gets any error.
            Event::ConditionBegan { kind: ConditionKind::SwitchUnfinished } => {
                tracing::info!(target: "quorate", "{text}")
            }
            Event::ConditionBegan { kind } if kind.severity() == crate::health::condition::Severity::Critical => {
                tracing::error!(target: "quorate", "{text}")
            }
            Event::Differs { .. }
            | Event::NoCopy { .. }
            | Event::SlotApart { .. }
            | Event::Fenced { .. }
            | Event::BackupGap { .. }
            | Event::BackupDrilled { passed: false, .. }
            | Event::Audited { recorded: false, .. } => {
                tracing::error!(target: "quorate", "{text}")
            }
            Event::SlotLeft { .. }
            | Event::ConditionBegan { .. }
            | Event::Covered { .. }
            | Event::BadCopy { .. }
            | Event::LimitMet { .. }
            | Event::BackupLate { .. }
            | Event::BackupFailed
            | Event::BackupNotDeleted
            | Event::BackupHoldEnded { .. } => {
                tracing::warn!(target: "quorate", "{text}")
            }
            _ => tracing::info!(target: "quorate", "{text}"),
        }
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Event::SlotLeft { slot, why } => write!(f, "slot {slot} is unavailable: {why}"),
            Event::SlotApart { slot, epoch } => {
                let epoch = EpochNumber(*epoch);
                write!(
                    f,
                    "slot {slot} has diverged up to epoch {epoch}, and was left untouched: see `quorate branches`"
                )
            }
            Event::SlotReturned { slot, lacks } => {
                write!(f, "slot {slot} is accepting writes again; checking {lacks} bytes of log on it")
            }
            Event::Covered { slot } => write!(
                f,
                "slot {slot}: a disk was mounted over its former directory; a new copy is being created there, and the old one is hidden under the mount"
            ),
            Event::SlotWhole { slot } => write!(f, "slot {slot} is complete again"),
            Event::BadCopy { lsn } => write!(f, "a copy of LSN {lsn} is damaged; another copy was used"),
            Event::Mended { slot, lsn, bytes } => write!(f, "slot {slot}: repaired {bytes} bytes near LSN {lsn}"),
            Event::SuperblockMended { slot } => write!(f, "slot {slot}: rewrote a damaged superblock"),
            Event::Differs { lsn, slots: (a, b) } => {
                write!(
                    f,
                    "slots {a} and {b} hold different log groups at LSN {lsn}, and both have valid checksums: neither was changed; run `quorate verify`"
                )
            }
            Event::NoCopy { lsn, end } => {
                write!(f, "no reachable slot has a good copy of LSN {lsn} to {end}; reconnect a missing disk")
            }
            Event::HoldEnded { lsn } => {
                write!(f, "space is low: states before LSN {lsn} are no longer retained for members")
            }
            Event::BackupLate { shipped } if shipped.is_none() => {
                f.write_str("the backup has not finished its first upload from this volume yet")
            }
            Event::BackupLate { shipped } => {
                write!(f, "the backup is late: it has the log up to LSN {shipped}; `quorate info` shows why")
            }
            Event::BackupCaughtUp { shipped } => write!(f, "the backup has caught up to LSN {shipped}"),
            Event::BackupFailed => f.write_str("the bucket cannot be used: `quorate info` shows why"),
            Event::BackupNotDeleted => f.write_str(
                "old objects cannot be deleted, so the bucket keeps growing; uploads continue, and `quorate info` \
                 shows why",
            ),
            Event::BackupHoldEnded { lsn } => {
                write!(
                    f,
                    "log after LSN {lsn} is no longer kept for the backup, which may end up with a gap; let it catch up"
                )
            }
            Event::BackupGap { from, to } => write!(f, "the backup is missing the states between LSN {from} and {to}"),
            Event::BackupDrilled { lsn, passed } => {
                write!(f, "the backup drill at LSN {lsn} {}", if *passed { "passed" } else { "failed" })
            }
            Event::Fenced { shipped, vdl } if shipped >= vdl => {
                write!(f, "the volume was demoted in favor of a standby at LSN {shipped}")
            }
            Event::Fenced { shipped, vdl } => {
                write!(
                    f,
                    "the volume was demoted in favor of a standby; LSN {shipped} to {vdl} may exist only here: \
                     save what you need before `quorate follow` discards those commits"
                )
            }
            Event::Audited { action, succeeded, recorded, .. } => {
                let outcome = if *succeeded { "" } else { ", failed" };
                write!(f, "audit: {action:?}{outcome}{}", if *recorded { "" } else { "; the file cannot be written" })
            }
            Event::ConditionBegan { kind } => write!(f, "{} [{}]: {}", kind.meaning(), kind.name(), kind.action()),
            Event::ConditionEnded { kind } => write!(f, "the condition {} has cleared", kind.name()),
            Event::RoleChanged { change } => change.fmt(f),
            Event::Scrubbed => f.write_str("the scrub is complete"),
            Event::LimitMet { limit } => write!(f, "the volume is blocked by a resource limit: {limit}"),
            Event::LimitOver { limit } => write!(f, "the volume is no longer blocked by this limit: {limit}"),
        }
    }
}

/// Events that wait for their delivery, which happens outside of all locks. Further ones are only counted.
const WAITING_MAX: usize = 1024;

/// Counts of events since the volume was opened.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct EventCounts {
    pub mends: u64,
    pub mended_bytes: u64,
    pub superblocks: u64,
    pub differs: u64,
    pub untold: u64,
}

/// Events that wait to be delivered.
#[derive(Debug, Default)]
pub(crate) struct Events {
    waiting: VecDeque<Event>,
    pub counts: EventCounts,
}

impl Events {
    pub fn push(&mut self, event: Event) {
        match event {
            Event::Mended { bytes, .. } => {
                self.counts.mends += 1;
                self.counts.mended_bytes += bytes;
            }
            Event::SuperblockMended { .. } => self.counts.superblocks += 1,
            Event::Differs { .. } => self.counts.differs += 1,
            _ => (),
        }
        if self.waiting.len() < WAITING_MAX {
            self.waiting.push_back(event);
        } else {
            self.counts.untold += 1;
        }
    }

    pub fn any(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub fn take(&mut self) -> VecDeque<Event> {
        std::mem::take(&mut self.waiting)
    }
}
