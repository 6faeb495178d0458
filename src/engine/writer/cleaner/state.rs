//! The state of the cleaner. Checkpoints, views and the tail merge share it, and see only its methods.

use crate::base::lsn::{Lsn, PageId};
use crate::engine::checkpoint::freed::{FreedRanges, LogRange};
use crate::engine::cleaner::liveness::{Liveness, LivenessSum};
use crate::engine::cleaner::queue::CleanedQueue;
use crate::engine::writer::cleaner::extent::ExtentCleaner;
use std::collections::BTreeSet;
use std::time::Duration;

/// How far the cleaner has come with log that has no good copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum DamageWork {
    #[default]
    Open,
    /// The damaged range is being cleaned, or cleaning it has failed. It is retried on request, or once the page
    /// `needed_by` has no live record there.
    Tried { run: LogRange, needed_by: Option<PageId> },
    /// No page needs the damage in the range, but only log below the redo point can be cleaned.
    AboveRedo(LogRange),
}

/// The state of the cleaner: usage of the extents, and the extent that is being cleaned.
#[derive(Default)]
pub struct CleanerState {
    pub(super) liveness: Liveness,
    /// The extent that is being cleaned.
    pub(super) extent: Option<ExtentCleaner>,
    /// Cleaned ranges that wait for a checkpoint to free them, and freed ranges that cannot be punched until older
    /// views close.
    pub(super) queue: CleanedQueue,
    /// Extents that are skipped, because they could not be read, or could not be relocated with the space available.
    pub(super) unreadable: BTreeSet<Lsn>,
    pub(super) damage: DamageWork,
    /// A caller waits for space.
    pub(super) requested: bool,
    /// The request is for extents of which at least 1/`least_dead` is dead.
    pub(super) least_dead: u64,
    /// The request is only for extents below this address. Relocated pages lie above it, and their padding may be
    /// enough dead space to have them relocated again and again.
    pub(super) requested_below: Lsn,
    /// For the current request, the cleaner asks for checkpoints until the redo point reaches this address, but for at
    /// most `checkpoint_turns` more turns.
    pub(super) redo_wanted: Lsn,
    pub(super) checkpoint_turns: u32,
    /// The value of `freed_bytes` when `redo_wanted` was last set.
    pub(super) checkpoints_asked_at: Option<u64>,
    /// There was no space to relocate the pages of an extent. Until this time single frames are cleaned, which need
    /// little.
    pub(super) low_space_until: Duration,
    /// The last step failed, or waits for something that may take long.
    pub(super) stuck: bool,
    /// The progress counter (log appended plus pages freed, in bytes) when the cleaner got stuck.
    pub(super) stuck_at: u64,
    /// The cleaner takes no step before this time.
    pub(super) rests_until: Duration,
    /// The bytes that the present turn may relocate, unless it runs at full speed.
    pub(super) step_bytes: Option<usize>,
    /// The progress counter (log appended plus pages freed, in bytes) when the cleaner last found nothing to do.
    pub(super) idle_at: Option<u64>,
    /// Cleaning is due, but deferred while commits run. They make more of the extent dead, so less must be relocated
    /// later.
    pub(super) put_off: bool,
    /// The allowance for deferred cleaning, in bytes: see [`room`](crate::engine::cleaner::room::room).
    pub(super) room: u64,
    /// The log is large enough to use some of the extra dead log that is allowed while cleaning is deferred.
    pub(super) uses_room: bool,
    /// Log above this address is not cleaned, because its pages are about to be freed: see
    /// [`spare_from`](super::Cleaner::spare_from).
    pub(super) spared: Option<Lsn>,
    /// The volume is about to close or is catching up, so cleaning is not deferred.
    pub(super) is_last_chance: bool,
    /// The progress counter (log appended plus pages freed, in bytes) when a request for space last found nothing to
    /// reclaim.
    pub(super) nothing_at: Option<u64>,
    /// All log below this address must be cleaned, because it is encrypted with older keys.
    pub(super) reseal_below: Lsn,
    /// A caller waits until the log with older keys is punched.
    pub(super) is_resealing: bool,
    /// The bytes of log that are cleaned at once: see
    /// [`cleaning_unit`](crate::engine::cleaner::liveness::cleaning_unit).
    pub(super) unit: u64,
    /// The random number that chooses the next sample.
    pub(super) draw: u64,
    /// Samples since an extent was last chosen.
    pub(super) samples: usize,
    /// The log is far too large, and grows faster than it is sampled. The cleaner then chooses an extent after each
    /// sample, instead of waiting for more.
    pub(super) sampling_lags: bool,
    /// The last estimate of what is kept and what is live.
    pub(super) estimate: LivenessSum,
    /// Bytes of log below the redo point that were left alone because the backup lacks them.
    pub(super) unshipped: u64,
    /// Log that relocated pages took since the volume was opened.
    pub(super) relocated_bytes: u64,
    /// Log that was freed since the volume was opened.
    pub(super) freed_bytes: u64,
}

impl CleanerState {
    /// Requests space: every extent that is at least 1/`least_dead` dead is cleaned, however little is dead in total.
    pub(super) fn request(&mut self, least_dead: u64) {
        (self.requested, self.least_dead, self.redo_wanted) = (true, least_dead, Lsn::NONE);
        (self.stuck, self.rests_until) = (false, Duration::ZERO);
        self.requested_below = Lsn::MAX;
        self.unreadable.clear();
        self.damage = DamageWork::Open;
    }

    /// A caller waits for space.
    pub fn is_requested(&self) -> bool {
        self.requested
    }

    /// Whether cleaning was deferred because of commits, so that there is more dead log than an idle volume would keep.
    pub(super) fn has_waited(&self) -> bool {
        self.put_off || self.uses_room && self.room > 0
    }

    /// Bytes of freed log that only open views keep.
    pub fn held_by_views(&self) -> u64 {
        self.queue.held()
    }

    /// Cleaned ranges that a checkpoint with this redo point can free.
    pub fn ready(&self, redo: Lsn) -> Vec<LogRange> {
        self.queue.ready(redo)
    }

    /// Removes ranges from the queue once a referenced manifest lists them as cleaned.
    pub fn confirm_cleaned(&mut self, runs: &[LogRange]) {
        self.queue.confirm_cleaned(runs);
    }

    /// Log was freed that a page index of this generation may need.
    pub fn freed_since(&self, generation: u64) -> bool {
        self.queue.held_since(generation)
    }

    /// The volume was rewound: everything that was known about live data belongs to another state.
    pub fn reset_after_rewind(&mut self) {
        self.extent = None;
        self.queue.reset_after_rewind();
        (self.liveness, self.sampling_lags) = (Liveness::default(), false);
        self.unreadable.clear();
        self.damage = DamageWork::Open;
        (self.idle_at, self.nothing_at) = (None, None);
    }

    /// Records ranges that a referenced manifest has freed. Page indexes from `generation` on do not need them.
    pub fn mark_freed(&mut self, runs: &[LogRange], freed: &FreedRanges, generation: u64) {
        self.freed_bytes += runs.iter().map(|r| r.to - r.from).sum::<u64>();
        self.queue.mark_freed(runs, generation);
        self.liveness.forget(freed);
    }

    /// Log that was freed since the volume was opened.
    #[cfg(feature = "sim")]
    pub fn freed_bytes(&self) -> u64 {
        self.freed_bytes
    }
}
