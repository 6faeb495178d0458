//! The state of the cleaner. Checkpoints, views and the merging of tail files also use this state, but only through its
//! methods.

use crate::base::lsn::{Lsn, PageId};
use crate::engine::checkpoint::freed::{FreedRanges, LogRange};
use crate::engine::cleaner::choice::LEAST_DEAD;
use crate::engine::cleaner::liveness::{Liveness, LivenessSum};
use crate::engine::cleaner::queue::CleanedQueue;
use crate::engine::writer::checkpoint::CleanedLog;
use crate::engine::writer::cleaner::extent::ExtentCleaner;
use std::collections::BTreeSet;
use std::time::Duration;

/// The cleaner's progress in reclaiming damaged log of which no slot has a good copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum DamageWork {
    #[default]
    Open,
    /// The damaged range is being cleaned, or cleaning it has failed. It is retried on request, or once the page
    /// `needed_by` has no live record there.
    Tried { run: LogRange, needed_by: Option<PageId> },
    /// No page needs the damaged log in this range, but cleaning must wait until the redo point has passed it.
    AboveRedo(LogRange),
}

/// The state of the cleaner.
#[derive(Default)]
pub struct CleanerState {
    pub(super) request: CleanerRequest,
    pub(super) pace: PaceState,
    pub(super) estimate: LiveEstimate,
    /// The extent that is being cleaned.
    pub(super) extent: Option<ExtentCleaner>,
    /// Cleaned ranges that wait for a checkpoint to free them, and freed ranges that cannot be punched until older
    /// views close.
    pub(super) queue: CleanedQueue,
    /// The extents that the cleaner skips, because it could not read them or had no space to relocate their pages.
    pub(super) unreadable: BTreeSet<Lsn>,
    pub(super) damage: DamageWork,
    /// The bytes of log that the cleaner has written to relocate pages since the volume was opened.
    pub(super) relocated_bytes: u64,
    /// The bytes of log that were freed since the volume was opened.
    pub(super) freed_bytes: u64,
}

/// The callers' requests to the cleaner, for space or for re-encryption.
#[derive(Default)]
pub(super) struct CleanerRequest {
    /// A caller waits for space.
    pub for_space: bool,
    /// While a request for space is pending, the cleaner cleans each extent of which at least 1/`least_dead` is dead.
    pub least_dead: u64,
    /// The request for space covers only extents below this address. Relocated pages lie above it, and their padding
    /// counts as dead log, so without this limit they could be relocated again and again.
    pub below: Lsn,
    /// The bytes by which a compaction may enlarge each copy. It relocates almost every live page, and the pages that
    /// past states keep are then stored twice. None for other requests, or if the free space is unknown.
    pub may_grow_by: Option<u64>,
    /// The cleaner asks for checkpoints until the redo point reaches this address. It gives up after it has run
    /// `checkpoint_turns` more times.
    pub redo_wanted: Lsn,
    pub checkpoint_turns: u32,
    /// The value of `freed_bytes` (the total of freed log) when the cleaner last began to ask for checkpoints.
    pub checkpoints_asked_at: Option<u64>,
    /// The total of appended and freed bytes (`Appender::progress`) when a request for space last found nothing to
    /// reclaim.
    pub found_nothing_at: Option<u64>,
    /// All log below this address must be cleaned, because it is encrypted with older keys.
    pub reseal_below: Lsn,
    /// A caller waits until the log with older keys is punched.
    pub is_resealing: bool,
}

impl CleanerRequest {
    /// Whether a caller waits for space or for re-encryption.
    pub fn is_pending(&self) -> bool {
        self.for_space || !self.reseal_below.is_none()
    }

    /// Whether the request comes from a commit that has no space.
    pub fn is_for_commit(&self) -> bool {
        self.for_space && self.least_dead == LEAST_DEAD
    }
}

/// When the cleaner works, and how much at a time.
#[derive(Default)]
pub(super) struct PaceState {
    /// The cleaner takes no step before this time.
    pub rests_until: Duration,
    /// The bytes that the cleaner may relocate in its current time slice. None if it runs at full speed.
    pub turn_bytes: Option<usize>,
    /// Until this time, the cleaner cleans single frames, because that needs little space. It is set when there was no
    /// space to relocate the pages of a whole extent.
    pub low_space_until: Duration,
    /// The total of appended and freed bytes (`Appender::progress`) when the cleaner last got stuck: a step failed, or
    /// began a wait that may be long.
    pub stuck_at: Option<u64>,
    /// The total of appended and freed bytes (`Appender::progress`) when the cleaner last found nothing to do.
    pub idle_at: Option<u64>,
    /// Cleaning is due, but is deferred while commits run. Those commits turn more of the extent into dead log, so
    /// fewer pages must be relocated later.
    pub is_deferred: bool,
    /// The extra dead log that deferred cleaning may leave, in bytes: see
    /// [`allowance`](crate::engine::cleaner::allowance).
    pub allowance: u64,
    /// Whether the log is large enough to use part of `allowance`, the extra dead log that is tolerated while cleaning
    /// is deferred.
    pub uses_allowance: bool,
    /// Log above this address is not cleaned, because its pages are about to be freed: see
    /// [`spare_from`](super::Cleaner::spare_from).
    pub spared: Option<Lsn>,
    /// Whether cleaning may not be deferred, because the volume is about to close or is reclaiming a backlog of dead
    /// log.
    pub is_catching_up: bool,
}

impl PaceState {
    pub fn is_stuck(&self) -> bool {
        self.stuck_at.is_some()
    }

    /// Lets the cleaner try again at once.
    pub fn wake(&mut self) {
        self.stuck_at = None;
        self.rests_until = Duration::ZERO;
    }

    /// Whether cleaning was deferred because of commits, so that there is more dead log than an idle volume would keep.
    pub fn has_waited(&self) -> bool {
        self.is_deferred || self.uses_allowance && self.allowance > 0
    }
}

/// The cleaner's estimates of the live data.
#[derive(Default)]
pub(super) struct LiveEstimate {
    pub liveness: Liveness,
    /// The last estimate of how many bytes of log exist, and how many of them are live.
    pub total: LivenessSum,
    /// The bytes of log that are cleaned at once, or 0 for the largest unit: see
    /// [`cleaning_unit`](crate::engine::cleaner::liveness::cleaning_unit).
    pub unit: u64,
    /// The random number that chooses the next sample.
    pub draw: u64,
    /// The number of samples of live data that were taken since the cleaner last chose an extent.
    pub samples: usize,
    /// Whether the log is far too large, and grows faster than the cleaner can sample it for live data. The cleaner
    /// then chooses an extent after each sample, instead of waiting for more.
    pub sampling_lags: bool,
    /// Bytes of log below the redo point that were left alone because the backup lacks them.
    pub unshipped: u64,
    /// The bytes of dead log that were left alone because past states keep them, and the disks have no room to relocate
    /// the live pages between them.
    pub skipped: u64,
}

impl CleanerState {
    /// Whether the cleaner is busy: it is cleaning a range, a cleaned range waits for a checkpoint, or the log grows
    /// faster than the cleaner can sample it.
    pub fn is_under_way(&self) -> bool {
        self.estimate.sampling_lags || self.extent.is_some() || self.queue.waiting().next().is_some()
    }

    /// Requests space: every extent that is at least 1/`least_dead` dead is cleaned, however little is dead in total.
    pub(super) fn request_space(&mut self, least_dead: u64) {
        self.request.for_space = true;
        self.request.least_dead = least_dead;
        self.request.below = Lsn::MAX;
        self.request.may_grow_by = None;
        self.request.redo_wanted = Lsn::NONE;
        self.pace.wake();
        self.unreadable.clear();
        self.damage = DamageWork::Open;
    }

    /// A caller waits for space.
    pub fn is_requested(&self) -> bool {
        self.request.for_space
    }

    /// The address above which log is not cleaned, because its pages are about to be freed. This does not apply while a
    /// request for space or re-encryption is pending.
    pub(super) fn spared_from(&self) -> Lsn {
        if self.request.is_pending() { Lsn::MAX } else { self.pace.spared.unwrap_or(Lsn::MAX) }
    }

    /// Bytes of freed log that only open views keep.
    pub fn held_by_views(&self) -> u64 {
        self.queue.held()
    }

    /// The bytes of log that were freed since the volume was opened.
    #[cfg(feature = "sim")]
    pub fn freed_bytes(&self) -> u64 {
        self.freed_bytes
    }
}

impl CleanedLog for CleanerState {
    fn ready(&self, redo: Lsn) -> Vec<LogRange> {
        self.queue.ready(redo)
    }

    fn confirm_cleaned(&mut self, runs: &[LogRange]) {
        self.queue.confirm_cleaned(runs);
    }

    fn revisit_skipped(&mut self) {
        if self.estimate.skipped > 0 {
            self.pace.idle_at = None;
            self.request.found_nothing_at = None;
        }
    }

    fn freed_since(&self, generation: u64) -> bool {
        self.queue.held_since(generation)
    }

    fn reset_after_rewind(&mut self) {
        self.extent = None;
        self.queue.reset_after_rewind();
        self.estimate.liveness = Liveness::default();
        self.estimate.sampling_lags = false;
        self.estimate.skipped = 0;
        self.unreadable.clear();
        self.damage = DamageWork::Open;
        self.pace.idle_at = None;
        self.request.found_nothing_at = None;
    }

    fn mark_freed(&mut self, runs: &[LogRange], freed: &FreedRanges, generation: u64) {
        self.freed_bytes += runs.iter().map(|run| run.to - run.from).sum::<u64>();
        self.queue.mark_freed(runs, generation);
        self.estimate.liveness.forget(freed);
    }
}
