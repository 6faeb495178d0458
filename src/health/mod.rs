//! The state of an open volume as plain data: its health, its conditions and its events.

mod backup;
mod cold;
pub(crate) mod commit_times;
pub(crate) mod condition;
pub(crate) mod condition_list;
pub(crate) mod disks;
pub(crate) mod event;
pub(crate) mod facts;
mod faults;
mod keys;
pub(crate) mod members;
pub(crate) mod metrics;
pub(crate) mod panics;
pub(crate) mod relatives;
pub(crate) mod roles;
pub(crate) mod side_facts;
pub(crate) mod stored_cause;
pub(crate) mod verification;

pub use backup::{BackupHealth, Upstream};
pub use cold::{ColdHealth, FormSpace, SpaceUsage};
pub use disks::DiskHealth;
pub use faults::FaultCounts;
pub use keys::{KeyUse, Sealing};

use crate::base::lsn::{Lsn, Slot};
use crate::base::states::Snapshot;
use crate::error::{ReadError, describe_holder};
use crate::health::commit_times::CommitTimes;
use crate::health::condition::{Condition, ConditionKind, Severity};
use crate::health::members::MemberInfo;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

/// The state of one slot.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SlotHealth {
    /// The slot.
    pub slot: Slot,
    /// Its directory.
    pub path: PathBuf,
    /// Why the slot is unavailable; `None` while it accepts writes.
    pub away: Option<Away>,
    /// The slot's fault. For a reader: the fault that it found when it opened. For a writer: the last error
    /// of an unavailable slot.
    pub fault: Option<String>,
    /// SCL (segment complete LSN): how far the slot's copy is durable without a gap since the last one. `None` while the slot
    /// is unavailable.
    pub scl: Option<Lsn>,
    /// Ranges of the log that the slot is known to be missing.
    pub gaps: Vec<Gap>,
    /// Its device is full.
    pub full: bool,
    /// Calls that write, sync, allocate, punch, create or remove since the volume was opened.
    pub write_calls: u64,
    /// Bytes written since the volume was opened.
    pub bytes_written: u64,
    /// Bytes read since the volume was opened, recovery's included.
    pub bytes_read: u64,
    /// Holes that the slot's file system refused to punch since the volume was opened. There, space is freed only when
    /// nothing in a whole protection group is live, because its file is then deleted.
    pub punches_refused: u64,
    /// Its faults so far, also those under earlier writers.
    pub faults: FaultCounts,
}

impl SlotHealth {
    pub(crate) fn is_whole(&self) -> bool {
        self.away.is_none() && self.fault.is_none() && self.gaps.is_empty()
    }
}

/// One AZ's directory and its file system.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct AzHealth {
    /// Its directory.
    pub path: PathBuf,
    /// The slots that belong in it: two, or three if the volume has two directories.
    pub slots: Vec<Slot>,
    /// The directory exists.
    pub present: bool,
    /// The file system's name.
    pub file_system: &'static str,
    /// The disk below it cannot be determined, as with an overlay. All such directories count as being on one disk.
    pub is_disk_unknown: bool,
    /// Direct I/O is used.
    pub direct_io: bool,
    /// Its contents do not survive a restart.
    pub volatile: bool,
    /// Its disk supports [small blocks](crate::Options::small_blocks).
    pub small_sectors: bool,
    /// Why it does not support them.
    pub no_small_blocks: Option<&'static str>,
}

/// How log writes are made durable: with `RWF_DSYNC`, or by a flush that the slots of one ext4 share.
pub(crate) const DURABILITY: &str = "dsync";

/// The process that has a volume open for writing.
#[doc(alias = "WriterLock")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holder {
    /// The process ID; 0 if it cannot be determined, because the process runs in another container or on another machine.
    pub pid: u32,
    /// Its epoch.
    pub epoch: u64,
    /// The process that opened the volume has exited, and this one, which it had forked, still holds its lock. It cannot
    /// write the volume.
    pub inherited: bool,
}

impl std::fmt::Display for Holder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&describe_holder(self.pid))
    }
}

/// The progress of repair and scrubbing, and what was repaired since the volume was opened.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RepairHealth {
    /// There is something to repair, check or scrub now.
    pub busy: bool,
    /// Repair is paused: see [`Volume::pause_repair`](crate::Volume::pause_repair).
    pub paused: bool,
    /// Bytes of log that are still to be checked, summed over the slots, and copied where they are missing.
    pub bytes_left: u64,
    /// Bytes of log that were checked since this repair began.
    pub bytes_done: u64,
    /// The rate since this repair began.
    pub bytes_per_second: u64,
    /// The estimated time remaining at that rate; `None` if it is not known.
    pub left: Option<std::time::Duration>,
    /// The range of the log that must still be checked on all slots, because a writer died.
    pub unchecked: Gap,
    /// Writes that repaired missing or damaged data.
    pub mends: u64,
    /// Bytes that these writes wrote.
    pub mended_bytes: u64,
    /// Damaged superblocks that were rewritten.
    pub superblocks_mended: u64,
    /// Log groups with two valid copies that differ. Neither copy was changed.
    pub differences: u64,
    /// Mebibytes of log in which some data has no good copy on a reachable slot.
    pub unmendable: usize,
    /// The address at which the scrub continues.
    pub scrub_at: Lsn,
    /// When the last complete scrub ended.
    pub scrubbed: Option<SystemTime>,
    /// Scrubs that were completed since the volume was opened.
    pub scrubs: u64,
    /// Events that were dropped because too many came at once.
    pub events_untold: u64,
}

/// The result of a rescue: a read-only open with fewer good slots than other opens need.
///
/// Commits below [`Reader::settled`](crate::Reader::settled) were acknowledged. Those from there up to
/// [`Reader::visible`](crate::Reader::visible) may have been dropped later. There is no way to know whether the missing slots
/// hold newer ones.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Rescue {
    /// The slots that are read.
    pub slots: Vec<Slot>,
    /// Commits up to here were acknowledged. Where this is above [`Reader::visible`](crate::Reader::visible), no reachable
    /// slot has those in between.
    pub acknowledged: Lsn,
}

/// A report on the state of an open volume.
///
/// ```
/// # let store = quorate::Store::temporary()?;
/// let health = store.volume().health();
/// println!("{} of 6 copies are complete", health.whole());
/// for condition in &health.conditions {
///     eprintln!("{}: {}; {}", condition.severity, condition.cause, condition.action);
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Health {
    /// All current conditions, worst first. See [the manual](crate::manual::troubleshooting). It includes the conditions of
    /// named forks, and those of a fork's parents that put its data at risk: see [`Condition::relation`].
    pub conditions: Vec<Condition>,
    /// The six slots.
    pub slots: Vec<SlotHealth>,
    /// The two or three directories (AZs).
    pub azs: Vec<AzHealth>,
    /// The disks on which the slots were last seen, and which of them the volume can lose.
    pub disks: Vec<DiskHealth>,
    /// Pairs of directories on one device. They fail together, so they are one failure domain.
    pub shared_devices: Vec<(usize, usize)>,
    /// The process that has the volume open for writing, according to the locks in the directories.
    pub holder: Option<Holder>,
    /// The volume's identity.
    pub volume: uuid::Uuid,
    /// This handle's epoch.
    pub epoch: u64,
    /// VCL (volume complete LSN): everything below is durable on at least four slots.
    pub vcl: Lsn,
    /// VDL (volume durable LSN): the end of the last MTR that is wholly below VCL. Commits up to here are acknowledged.
    pub vdl: Lsn,
    /// The end of the log: the next byte to be written.
    pub tail: Lsn,
    /// The address of the newest checkpoint's manifest; 0 before the first checkpoint.
    pub manifest: Lsn,
    /// The redo point: recovery would read the log from here.
    pub redo: Lsn,
    /// The page size in bytes.
    pub page_size: u32,
    /// The log's block size in bytes.
    pub block_size: u32,
    /// The size of a protection group in bytes.
    pub pg_size: u64,
    /// How log writes are done: `io_uring` or `threads`.
    pub io: &'static str,
    /// How log writes are made durable: `dsync`. A write counts once it is flushed, and slots on one ext4 may share the flush.
    pub durability: &'static str,
    /// Bytes of memory that the log ring, the page cache, the overlay and the write buffers take now.
    pub memory_bytes: u64,
    /// The most that they may take; 0 for a reader.
    pub memory_bytes_max: u64,
    /// The space that the log takes on each slot.
    pub space: Space,
    /// The work that commits have left for later. Only [`Volume::health`](crate::Volume::health) reports it, while the volume is
    /// open as a [`Store`](crate::Store). [`ReadTxn::debt`](crate::ReadTxn::debt) tells it for any state.
    pub debt: Option<Debt>,
    /// Bytes that all six slots take on their devices.
    pub device_bytes: u64,
    /// The form of cold log, and how much of `device_bytes` copies and fragments take.
    pub cold: ColdHealth,
    /// Bytes of log in one copy, counted in extents of 64 MiB.
    pub log_bytes: u64,
    /// The limit of `log_bytes`: see [`Options::max_bytes`](crate::Options::max_bytes). A reader says 64 TiB, because the
    /// limit is not stored.
    pub log_bytes_max: u64,
    /// Commits that waited until the slots had allocated space for the log, since the volume was opened.
    pub space_waits: u64,
    /// A checkpoint is in progress.
    pub checkpointing: bool,
    /// The history window and the snapshots, and how much of the log they keep.
    pub history: HistoryHealth,
    /// Open views.
    pub views: usize,
    /// Copies that failed their check in a read, which then used another copy.
    pub bad_copies: u64,
    /// Repair and the scrub.
    pub repair: RepairHealth,
    /// Bytes of log that the open read.
    pub recovery_bytes: u64,
    /// Set for a reader that was opened by [`Options::rescue`](crate::Options::rescue) on a volume of which too few slots
    /// are good.
    pub rescue: Option<Rescue>,
    /// `None` if the volume is not encrypted.
    pub sealing: Option<Sealing>,
    /// Process or system resource limits that currently affect the volume.
    pub limits: Vec<Limit>,
    /// Why this handle no longer accepts writes; `None` while it accepts them.
    pub ended: Option<String>,
    /// The members that follow this writer through shared memory.
    pub members: Vec<MemberInfo>,
    /// The commits of this writer.
    pub commits: CommitTimes,
    /// `None` if the volume has no backup. A reader reports the last status that the backup recorded.
    pub backup: Option<BackupHealth>,
    /// The lease, if this is a primary whose commits [wait for its bucket](crate::manual::synchronous).
    pub synchronous: Option<std::time::Duration>,
    /// Set for a standby, and while part of the log is only in a bucket.
    pub upstream: Option<Upstream>,
    /// For a reader alongside a running standby: the last time at which the bucket had nothing newer.
    pub caught_up: Option<SystemTime>,
}

impl Health {
    /// The health that a handle tells in a forked child of the process that opened it: `ended` says so, and the rest is
    /// not known there.
    pub(crate) fn in_forked_child(volume: uuid::Uuid, epoch: u64) -> Health {
        let why = ReadError::Forked.to_string();
        let slot = |slot| SlotHealth {
            slot,
            path: PathBuf::new(),
            away: None,
            fault: Some(why.clone()),
            scl: None,
            gaps: Vec::new(),
            full: false,
            write_calls: 0,
            bytes_written: 0,
            bytes_read: 0,
            punches_refused: 0,
            faults: FaultCounts::default(),
        };
        Health {
            conditions: vec![Condition::new(ConditionKind::VolumeUnreadable, &why)],
            slots: Slot::ALL.map(slot).to_vec(),
            azs: Vec::new(),
            disks: Vec::new(),
            shared_devices: Vec::new(),
            holder: None,
            volume,
            epoch,
            vcl: Lsn::NONE,
            vdl: Lsn::NONE,
            tail: Lsn::NONE,
            manifest: Lsn::NONE,
            redo: Lsn::NONE,
            page_size: 0,
            block_size: 0,
            pg_size: 0,
            io: "none",
            durability: DURABILITY,
            memory_bytes: 0,
            memory_bytes_max: 0,
            space: Space::default(),
            debt: None,
            device_bytes: 0,
            cold: ColdHealth::default(),
            log_bytes: 0,
            log_bytes_max: 0,
            space_waits: 0,
            checkpointing: false,
            history: HistoryHealth::default(),
            views: 0,
            bad_copies: 0,
            repair: RepairHealth::default(),
            recovery_bytes: 0,
            rescue: None,
            sealing: None,
            limits: Vec::new(),
            ended: Some(why),
            members: Vec::new(),
            commits: CommitTimes::default(),
            backup: None,
            synchronous: None,
            upstream: None,
            caught_up: None,
        }
    }

    /// The severity of the worst condition; `None` if there is none.
    pub fn severity(&self) -> Option<Severity> {
        self.conditions.iter().map(|condition| condition.severity).max()
    }

    /// The condition of this kind, if it is active. The volume's own comes before that of a parent or a fork.
    pub fn condition(&self, kind: ConditionKind) -> Option<&Condition> {
        self.conditions.iter().find(|condition| condition.name == kind.name())
    }

    /// The number of slots that are available and have no known gap.
    pub fn whole(&self) -> usize {
        self.slots.iter().filter(|slot| slot.is_whole()).count()
    }
}

/// A range of the log that a slot is missing, or that has yet to be checked.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Gap {
    /// Where it begins.
    pub from: Lsn,
    /// Its end: the first address after it.
    pub to: Lsn,
}

impl Gap {
    /// The empty stretch.
    pub(crate) const NONE: Gap = Gap { from: Lsn::NONE, to: Lsn::NONE };

    /// The range is empty.
    pub fn is_empty(&self) -> bool {
        self.from >= self.to
    }

    pub(crate) fn overlaps(self, other: Gap) -> bool {
        self.from.max(other.from) < self.to.min(other.to)
    }

    /// The smallest stretch that holds both.
    pub(crate) fn hull(self, other: Gap) -> Gap {
        if self.is_empty() {
            return other;
        }
        if other.is_empty() {
            return self;
        }
        Gap { from: self.from.min(other.from), to: self.to.max(other.to) }
    }
}

/// Why a slot is unavailable.
#[doc(alias = "SlotUnavailable")]
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Away {
    /// Its directory is missing, was replaced, or could not be reached.
    Absent,
    /// A write or another call on it failed.
    Error,
    /// The device is full.
    Full,
    /// It was too slow, or hung: the log that it is missing is no longer in memory.
    Behind,
    /// Its disk is not mounted: its mount point is a plain directory on another disk, where no copy is made.
    NotMounted,
}

impl std::fmt::Display for Away {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Away::Absent => "its directory cannot be reached",
            Away::Error => "its disk has returned an error",
            Away::Full => "its disk is full",
            Away::Behind => "its disk is too slow or hung",
            Away::NotMounted => "its disk is not mounted",
        })
    }
}

/// A process or system resource limit that affects a volume. It is not a disk fault.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum Limit {
    /// The process or the system has no file descriptor left. The volume closes files that it does not need right now, and
    /// waits.
    Files,
    /// The process may lock no more memory, so threads write the log instead of io_uring.
    LockedMemory,
    /// No more threads can be started. The existing threads take on more work.
    Threads,
    /// The kernel refuses io_uring since the volume was opened. Threads write the log instead.
    IoUring,
    /// inotify has no instance or watch left, or has lost events. Each commit then asks the slots whether another process
    /// has taken over.
    Inotify,
}

impl std::fmt::Display for Limit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Limit::Files => "no file descriptor is left: raise `ulimit -n`, or close files",
            Limit::LockedMemory => "no more memory can be locked for io_uring: raise `ulimit -l`",
            Limit::Threads => "no thread can be started: raise `ulimit -u`, or the container's process limit",
            Limit::IoUring => "the kernel refuses io_uring: allow it in the process's seccomp filter",
            Limit::Inotify => {
                "inotify is not reporting changes: raise `fs.inotify.max_user_instances` and `max_user_watches`"
            }
        })
    }
}

/// The history window and the snapshots, and how much of the log they keep.
#[doc(alias = "RetentionHealth")]
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct HistoryHealth {
    /// How long past states are kept; `None` if the history window is off.
    pub window: Option<Duration>,
    /// The maximum amount of log that the window may keep, in bytes of one copy.
    pub window_bytes: u64,
    /// The oldest state in the window.
    pub oldest: Lsn,
    /// The window is shorter than configured, because it reached its size limit.
    pub cut_short: bool,
    /// Bytes of log, in one copy, that only the window keeps.
    pub held_by_window: u64,
    /// Bytes of log, in one copy, that snapshots, forks and the states before rewinds keep.
    pub held_by_snapshots: u64,
    /// The part of `held_by_snapshots` that only forks keep, named ones and scratch forks.
    pub held_by_forks: u64,
    /// The number of rewinds whose former state is kept: see [`Volume::forget_rewinds`](crate::Volume::forget_rewinds).
    pub rewinds: usize,
    /// The number of named forks.
    pub named_forks: usize,
    /// The snapshots, in the order in which they were taken.
    pub snapshots: Vec<Snapshot>,
}

/// The work that a store's commits have left for later, estimated in bytes of one copy before compression.
///
/// Background threads do it from a process's first commit on, and [`Store::wait_freed`](crate::Store::wait_freed) finishes it.
/// Beyond [its bound](crate::manual::limits) commits do a part of it before they return.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Debt {
    /// Pages of removed or replaced data that are not freed yet, and those of large transactions that have not committed.
    pub unfreed_bytes: u64,
    /// Entries in the write buffer and in sorted runs that are not merged into their tables yet.
    pub unmerged_bytes: u64,
}

/// How much space the log takes, in bytes of one copy. Live and dead space are estimated from samples.
#[doc(alias = "LogSpace")]
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Space {
    /// Log that was written and not freed.
    pub allocated: u64,
    /// Log that the newest state needs, and log that is too young to be reclaimed. The true value is not higher.
    pub live: u64,
    /// Log that can be reclaimed, now or when more of its surroundings is dead.
    pub dead: u64,
    /// Holds nothing live, and is kept until a checkpoint ends, or for open views, the history window or snapshots.
    pub pinned: u64,
    /// Log written since the volume was opened to relocate live pages.
    pub moved: u64,
    /// Log freed since the volume was opened.
    pub given_back: u64,
    /// In the long run `allocated` stays below 1.35 times `live`, plus `pinned`, plus this. It is made of the newest
    /// extent, the one that is being cleaned, those that wait for a checkpoint, and what is appended until the next
    /// checkpoint. Unless reclaiming is [eager](crate::Options::eager_reclaim), it also has up to 0.8 times `live`.
    pub reserve: u64,
}
