//! The cleaner returns dead log to the file system. It runs on the background thread, in bounded steps that never wait
//! for commits, space or checkpoints, and it shares the pacer's budget.
//!
//! Log below the redo point is cleaned one *unit* at a time. The unit is an extent, or less in a small volume. When
//! space is short it is a frame, or a stripe if the log is erasure coded. A unit passes through these states:
//!
//! 1. **Sampled** (`sampling`). Its live share is estimated from one frame, and from the images that commits replace.
//! 2. **Being cleaned** (`extent`). While the log exceeds about 1.2 times the live data, `choice::choose` picks the
//!    unit that gains most for its cost. The unit is read, and each page in it is looked up. A page whose image is
//!    there is appended as a new image. A page with only deltas there has its deltas appended again.
//! 3. **Cleaned.** No current page needs the unit. It waits in a queue for a checkpoint.
//! 4. **Freed.** A checkpoint has relocated the unit's page table nodes, and its manifest lists the range as free. If a
//!    past state needs the unit, the manifest retains it instead (I45).
//! 5. **Punched** (`puncher`). Once no view or member needs the range, the replicator punches it on each slot.
//!
//! The later a unit is cleaned, the less of it is live. Cleaning is therefore deferred while commits run and the disks
//! have space, within an allowance that the code calls `room`. If the log exceeds 1.3 times the live data plus
//! `Space::reserve`, `throttle` slows appends to just below the rate of cleaning. The same steps serve requests for
//! space (`requests`, `compact`), damaged log (`damage`) and re-encryption (`reseal`).
//!
//! # Why it is safe
//!
//! - Samples only choose a unit. What is dead is decided by looking up every page in it (I44).
//! - A relocation is an ordinary MTR that expects the page's current version and keeps its contents. If a commit
//!   changes the page first, the relocation fails and the page is looked up again (I44).
//! - Only a manifest frees log, and its redo point is above the relocated records. Punching also waits for four
//!   superblocks, for older views and for a fence check (I41).
//! - The cleaner's state is only in memory. A crash loses just the work on units that no manifest lists yet.

use self::throttle::UNLIMITED;
use crate::base::bugs::seeded_bug;
use crate::base::locks::Mutex;
use crate::base::lsn::{Lsn, format};
use crate::engine::checkpoint::freed::{self};
use crate::engine::checkpoint::retention;
use crate::engine::cleaner::choice::{self, CleanerFacts, CleanerJob, LEAST_DEAD, SpacePressure};
use crate::engine::cleaner::liveness::{self, ExtentUsage, Liveness, LivenessSum};
use crate::engine::cleaner::room;
use crate::engine::format::stripe::STRIPE;
use crate::engine::quorum::epochs::EpochEntry;
use crate::engine::writer::append::Appender;
use crate::engine::writer::append::pacer::{PAUSE, Pace};
use crate::engine::writer::checkpoint::Checkpointer;
use crate::engine::writer::cleaner::extent::{ExtentCleaner, Relocator};
use crate::engine::writer::cleaner::puncher::Puncher;
use crate::engine::writer::cleaner::state::CleanerState;
use crate::engine::writer::cleaner::throttle::WriteThrottle;
use crate::engine::writer::lifecycle::tail_merge::TailMerge;
use crate::engine::writer::members::Members;
use crate::engine::writer::monitor::backup_watch::BackupWatch;
use crate::engine::writer::past::timeline::Timeline;
use crate::engine::writer::past::views::WriterViews;
use crate::engine::writer::replication::Replication;
use crate::engine::writer::shared::WriterCore;
use crate::error::WriteError;
use crate::health::Space;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

pub(crate) use compact::FreeingFor;

mod catch_up;
mod chains;
mod compact;
mod damage;
mod extent;
mod puncher;
mod requests;
mod reseal;
pub(crate) mod rewrite;
mod sampling;
pub(crate) mod state;
mod table_search;
pub(super) mod throttle;

/// Replaces [`LEAST_DEAD`] when a caller asked for all space that can be reclaimed.
const LEAST_DEAD_ASKED: u64 = 32;
/// While the cleaner waits for something, it rests this many times as long as its step took.
const REST: u32 = 3;
/// The cleaner pauses in proportion to the duration of its last step, counting at most this time. A longer step means
/// that a disk hung or the process was stopped.
const TOOK_MAX: Duration = Duration::from_millis(200);
/// Deferred cleaning starts this long after the last commit.
const PATIENCE: Duration = Duration::from_millis(500);
/// Deferred cleaning starts this long after the last commit if the log has grown into its allowance of extra dead log.
/// Cleaning all that is much work, which a short pause between commits must not trigger.
const PATIENCE_WITH_ROOM: Duration = Duration::from_secs(30);
/// The longest time for which log is left alone because its pages are about to be freed.
const SPARED_MAX: Duration = Duration::from_secs(120);
/// The pause after a step that failed, or that waits for something that may take long.
const AGAIN: Duration = Duration::from_secs(1);
/// The maximum number of cleaned extents that wait for a checkpoint to free them. They are also limited to about an
/// eighth of the live data.
const CLEANED_MAX: u64 = 8;
/// The maximum number of cleaned ranges that wait for a checkpoint in a small volume, where the ranges are smaller than
/// extents.
const CLEANED_SMALL: u64 = 4;
/// A rough estimate of the bytes that a page's deltas add to its image.
const CHAIN: u64 = 512;
/// The number of samples after which an extent is chosen, even if more samples are due.
const SAMPLES_MIN: usize = 16;
/// The maximum number of cleaner steps in one call of `Cleaner::run`.
const STEPS: usize = 16;
/// `Cleaner::run` starts no further step after this time.
const TURN: Duration = Duration::from_millis(5);
/// With nothing to do, the cleaner checks again after 1/`IDLE` of an extent was appended.
const IDLE: u64 = 16;
/// How soon the cleaner checks again whether tail files are merged.
const SETTLING: Duration = Duration::from_millis(5);
/// How long a volume without space is cleaned frame by frame.
const LOW_SPACE_FOR: Duration = Duration::from_secs(10);

/// Converts a shrinking margin into an urgency (lag) for the pacer: 0 while the whole initial margin `at_first` is
/// left, and 1 when a quarter of it is left.
fn lag_at(left: f64, at_first: u64) -> f64 {
    (1.0 - left / at_first as f64) / 0.75
}

/// The result of a step.
enum CleanerStep {
    /// The next step can follow at once.
    More,
    /// The next step has to wait: for VDL, space, or another thread.
    Wait,
    /// Writes of an earlier process may still land, or tail files are being merged. The wait ends within seconds.
    Settling,
    /// The next step has to wait for something that may take long.
    Later,
    /// A checkpoint must free what was cleaned.
    Checkpoint,
    /// There is nothing to do.
    Idle,
}

/// The parts that the cleaner works with.
pub(crate) struct CleanerPeers {
    pub core: Arc<WriterCore>,
    pub replication: Arc<Replication>,
    pub appender: Arc<Appender>,
    pub checkpointer: Arc<Checkpointer>,
    pub timeline: Arc<Timeline>,
    pub views: Arc<WriterViews>,
    pub tail_merge: Arc<TailMerge>,
    pub backup: Arc<BackupWatch>,
    pub members: Arc<Members>,
}

/// Reclaims space in small steps beside commits.
pub(crate) struct Cleaner {
    core: Arc<WriterCore>,
    replication: Arc<Replication>,
    appender: Arc<Appender>,
    checkpointer: Arc<Checkpointer>,
    timeline: Arc<Timeline>,
    views: Arc<WriterViews>,
    tail_merge: Arc<TailMerge>,
    backup: Arc<BackupWatch>,
    relocator: Relocator,
    puncher: Puncher,
    state: Arc<Mutex<CleanerState>>,
    /// Slows down appends while reclaiming lags behind.
    throttle: WriteThrottle,
    unfinished: Mutex<Option<compact::Unfinished>>,
    /// See [`Cleaner::free_unused`].
    free_step: Mutex<Option<compact::UnusedPagesStep>>,
    /// The address above which log is not cleaned because its pages are about to be freed, and the time at which that
    /// exemption expires: see [`Cleaner::spare_from`].
    spared: Mutex<Option<(Lsn, Duration)>>,
    /// See [`Cleaner::lag_of_spared`].
    spared_lag: Mutex<f64>,
}

impl Cleaner {
    pub fn new(peers: CleanerPeers, state: Arc<Mutex<CleanerState>>) -> Cleaner {
        let CleanerPeers { core, replication, appender, checkpointer, timeline, views, tail_merge, backup, members } =
            peers;
        Cleaner {
            relocator: Relocator::new(core.clone(), replication.clone(), appender.clone()),
            puncher: Puncher::new(core.clone(), replication.clone(), members, tail_merge.follows_unclean()),
            core,
            replication,
            appender,
            checkpointer,
            timeline,
            views,
            tail_merge,
            backup,
            state,
            throttle: WriteThrottle::default(),
            unfinished: Mutex::default(),
            free_step: Mutex::default(),
            spared: Mutex::default(),
            spared_lag: Mutex::default(),
        }
    }

    pub fn throttle(&self) -> &WriteThrottle {
        &self.throttle
    }

    /// Announces that many pages above this address are about to be freed, such as a journal's. Relocating them would
    /// be wasted work, so that log is cleaned only if space is short.
    pub fn spare_from(&self, from: Option<Lsn>, now: Duration) {
        *self.spared.lock() = from.map(|from| (from, now + SPARED_MAX));
    }

    /// The pacer's lag for the work that frees the pages announced by `spare_from`. It reaches 1 shortly before the
    /// cleaner must relocate them.
    pub fn lag_of_spared(&self) -> f64 {
        *self.spared_lag.lock()
    }

    /// The address above which log is not cleaned because its pages are about to be freed (`spare_from`). None unless
    /// the log is well below the size at which appends are throttled.
    fn spared_now(&self, r: &CleanerState, now: Duration) -> Option<Lsn> {
        let (from, until) = (*self.spared.lock())?;
        let left = self.below_bound(r).saturating_sub(self.unit(r));
        let at_first = self.left_at_first(r) - self.core.options.checkpoint_bytes;
        *self.spared_lag.lock() = if r.estimate.kept == 0 { 0.0 } else { lag_at(left as f64, at_first) };
        (now < until && !r.is_last_chance && left > 0).then_some(from)
    }

    /// Runs the cleaner for one turn. Returns the time until the next turn, or `None` if there is nothing to do.
    pub fn run(&self, now: Duration) -> Option<Duration> {
        if !self.core.options.reclaim || self.core.tickets.is_over() || self.core.reads.closed.load(Ordering::SeqCst) {
            return None;
        }
        let mut reclaim = self.state.lock();
        let owed = self.puncher.punch(&mut reclaim, now);
        if now < reclaim.rests_until {
            return owed.into_iter().chain([reclaim.rests_until - now]).min();
        }
        if reclaim.put_off && self.patience(&reclaim).is_none() {
            (reclaim.put_off, reclaim.idle_at) = (false, None);
        }
        reclaim.room = self.room(reclaim.estimate.live);
        let left = self.left_until_behind(&reclaim);
        self.throttle.set(left);
        let behind = left == 0;
        let lag = self.lag(&reclaim, left, now);
        let pace = self.core.pace(lag);
        if pace == Pace::Wait && reclaim.extent.is_some() {
            return Some(PAUSE);
        }
        reclaim.step_bytes = Some(pace.limit(usize::MAX)).filter(|_| pace != Pace::FullSpeed);
        let relocated = reclaim.relocated_bytes;
        let spared = self.spared_now(&reclaim, now);
        if std::mem::replace(&mut reclaim.spared, spared).is_some_and(|before| spared != Some(before)) {
            reclaim.idle_at = None;
        }
        let mut step = self.step(&mut reclaim);
        for _ in 1..STEPS {
            let is_spent = reclaim.step_bytes.is_some_and(|most| reclaim.relocated_bytes - relocated >= most as u64);
            if is_spent || !matches!(step, Ok(CleanerStep::More)) || self.core.clock.now() > now + TURN {
                break;
            }
            step = self.step(&mut reclaim);
        }
        if reclaim.step_bytes.take().is_some() {
            self.core.pacer.spend(reclaim.relocated_bytes - relocated, lag);
        }
        if behind {
            self.core.progress.moved();
        }
        reclaim.stuck = matches!(step, Ok(CleanerStep::Later) | Err(_));
        if reclaim.stuck {
            reclaim.stuck_at = self.appender.progress();
            self.throttle.set(UNLIMITED);
        }
        let took = self.core.clock.now().saturating_sub(now).min(TOOK_MAX);
        let rest = match step {
            Ok(CleanerStep::More) => Duration::ZERO,
            Ok(CleanerStep::Idle) => {
                let put_off = reclaim.put_off.then(|| self.patience(&reclaim).unwrap_or_default());
                return owed.into_iter().chain(put_off).min();
            }
            Ok(CleanerStep::Wait | CleanerStep::Checkpoint) => Duration::from_millis(5).max(took * REST),
            Ok(CleanerStep::Settling) => SETTLING,
            Ok(CleanerStep::Later) | Err(_) => AGAIN,
        };
        reclaim.rests_until = self.core.clock.now() + rest;
        drop(reclaim);
        if matches!(step, Ok(CleanerStep::Checkpoint)) {
            self.checkpointer.begin();
        }
        let rest = rest.max(Duration::from_millis(1));
        Some(owed.map_or(rest, |owed| owed.min(rest)))
    }

    /// The cleaner's lag, for the pacer. `left` is the log that may be appended until commits are throttled.
    fn lag(&self, r: &CleanerState, left: i64, now: Duration) -> f64 {
        if now < r.low_space_until {
            return 1.0;
        }
        let is_awaited = r.requested || !r.reseal_below.is_none() || r.extent.as_ref().is_some_and(|e| e.is_damaged());
        lag_at(left as f64, self.left_at_first(r)).max(if is_awaited { 0.9 } else { 0.25 })
    }

    /// About how many bytes the log is below the throttle's bound when cleaning starts.
    fn left_at_first(&self, r: &CleanerState) -> u64 {
        self.reserve(r) - r.room + r.estimate.live / 10
    }

    /// Does a bounded part of the work: counts dead images, cleans the extent at hand, takes a sample, or chooses the
    /// next extent.
    fn step(&self, r: &mut CleanerState) -> Result<CleanerStep, WriteError> {
        // Read the progress counter before counting dead images. If the step then finds nothing to do, it has seen
        // every image that died up to that counter value.
        let progress = self.appender.progress();
        self.count_recently_dead(r, self.low_space_unit());
        let spared = r.spared.filter(|_| !r.requested && r.reseal_below.is_none()).unwrap_or(Lsn::MAX);
        if let Some(extent) = r.extent.take().filter(|extent| extent.run.to <= spared || extent.is_damaged()) {
            return self.relocator.clean(r, &self.throttle, extent);
        }
        let low_space = self.core.clock.now() < r.low_space_until || self.replication.lock().is_short_of_space();
        // Relocated pages are stored as full copies, so first wait for the space that erasure coding frees.
        if low_space && self.replication.coding_frees_space() {
            return Ok(CleanerStep::Wait);
        }
        let unit = if low_space { self.low_space_unit() } else { self.unit(r) };
        let idle = r.idle_at.is_some_and(|at| progress < at + unit / IDLE);
        let damaged = self.next_damaged(r);
        if idle && damaged.is_none() && !r.requested && r.queue.waiting().next().is_none() {
            return Ok(CleanerStep::Idle);
        }
        r.idle_at = None;
        let (kept, redo, quiet) = {
            let replicator = self.replication.lock();
            (replicator.kept().to_vec(), replicator.manifest().1, replicator.is_quiet())
        };
        // Writes of an earlier process may still land, and tail files are not merged yet. Once that process is gone,
        // the wait takes seconds. Until then its length is unknown.
        if !quiet {
            let merging = self.tail_merge.settles_in(self.core.clock.now()).is_none();
            let settling = merging || r.requested && self.tail_merge.earlier().are_gone();
            return Ok(if settling { CleanerStep::Settling } else { CleanerStep::Later });
        }
        if let Some(run) = damaged {
            return Ok(self.begin_damaged(r, run, redo));
        }
        let mut extents = liveness::extents(&kept, redo, unit);
        let all = extents.iter().map(|s| s.bytes).sum::<u64>();
        let waits = |s: &ExtentUsage| r.queue.waiting().any(|run| run.from < s.run.to && s.run.from < run.to);
        extents.retain(|s| !waits(s));
        // Skip the ranges that are retained for past states, because they have been cleaned already.
        let retention_is_full = {
            let retention = self.timeline.retention();
            extents.retain(|s| !retention.overlaps_retained(s.run));
            retention.retained.len() + r.queue.waiting().count() >= retention::RETAINED_MAX
        };
        let held_from = self.backup.held_from(&kept, r.requested && r.least_dead == LEAST_DEAD);
        extents.retain(|s| s.run.to <= held_from);
        r.unshipped = freed::bytes_in(&kept, held_from.floor(unit), redo);
        // Log that is not sampled counts as live.
        let unsampled = freed::bytes_in(&kept, Lsn::NONE, redo.floor(unit)).saturating_sub(all);
        let Some((more, sum)) = self.sample_next(r, &extents, &kept, unsampled, unit) else {
            return Ok(CleanerStep::More);
        };
        // Do not resize the unit of cleaning if the volume has a size limit, which counts whole extents. Nor resize it
        // while samples are due, because resizing discards all samples.
        if !low_space && !more && self.core.options.extents_max() == format::EXTENTS_MAX {
            let better = liveness::cleaning_unit(unit, r.estimate.live, self.core.options.reclaim_unit);
            if better != unit {
                (r.unit, r.liveness) = (better, Liveness::default());
                return Ok(CleanerStep::More);
            }
        }
        r.room = self.room(r.estimate.live);
        let pressure = SpacePressure {
            sum,
            unit,
            largest_unit: self.core.options.reclaim_unit,
            room: r.room,
            requested: r.requested.then_some(r.least_dead),
            low_space,
            is_urgent: r.sampling_lags || self.has_many_pieces(&kept),
        };
        r.uses_room = pressure.needs_room();
        r.put_off =
            if self.only_reads() { !r.requested && !low_space } else { pressure.may_put_off() && self.can_wait(r) };
        let freed = self.replication.freed();
        let stays_in_copies = !self.replication.lock().codes_new_log();
        let costly_below =
            if stays_in_copies && !low_space { self.replication.lock().coded_below() } else { Lsn::NONE };
        let facts = CleanerFacts {
            pressure,
            put_off: r.put_off,
            extents: &extents,
            liveness: &r.liveness,
            unreadable: &r.unreadable,
            freed: &freed,
            requested_below: r.requested_below,
            spared,
            held_from,
            costly_below,
            old: self.next_old(r, &kept, unit),
            is_throttled: self.throttle.is_on(),
            waiting: r.queue.waiting().count() as u64,
            waiting_max: Self::cleaned_max(unit, r.estimate.live),
            retention_is_full,
            samples_are_due: more,
            redo_lags: redo < r.redo_wanted && r.checkpoint_turns > 0,
        };
        let job = choice::choose(&facts);
        Ok(self.begin_job(r, job, &kept, progress, low_space))
    }

    /// Records what the cleaner has chosen to do, so that its next steps carry it out.
    fn begin_job(
        &self,
        r: &mut CleanerState,
        job: CleanerJob,
        kept: &[EpochEntry],
        progress: u64,
        low_space: bool,
    ) -> CleanerStep {
        match job {
            CleanerJob::Reseal(run) => {
                r.extent = Some(ExtentCleaner::new(run, 0, kept, self.core.geometry.group_alignment(), low_space));
                CleanerStep::More
            }
            CleanerJob::Clean { run, dead } => {
                seeded_bug!(SampleTrusted: if dead == 256 {
                    r.queue.add_cleaned(run, self.core.log_buffer.tail());
                    return CleanerStep::More;
                });
                r.extent = Some(ExtentCleaner::new(run, dead, kept, self.core.geometry.group_alignment(), low_space));
                CleanerStep::More
            }
            CleanerJob::Sample => CleanerStep::More,
            CleanerJob::AdvanceRedo => {
                r.checkpoint_turns -= 1;
                CleanerStep::Checkpoint
            }
            CleanerJob::FreeCleaned => CleanerStep::Checkpoint,
            CleanerJob::Idle => {
                r.idle_at = Some(progress);
                if std::mem::take(&mut r.requested) {
                    r.nothing_at = Some(progress);
                }
                CleanerStep::Idle
            }
        }
    }

    /// Whether cleaning may be deferred: commits are running, and a full queue of cleaned units fits below the log's
    /// bound.
    fn can_wait(&self, r: &CleanerState) -> bool {
        let unit = self.unit(r);
        let queue = Self::cleaned_max(unit, r.estimate.live) * unit;
        !r.requested && self.patience(r).is_some() && self.below_bound(r) > queue
    }

    /// How much longer cleaning may be deferred. None once commits have paused.
    fn patience(&self, r: &CleanerState) -> Option<Duration> {
        if self.only_reads() {
            return Some(PATIENCE_WITH_ROOM);
        }
        let last = Some(self.appender.last_commit_us()).filter(|us| *us > 0 && !r.is_last_chance)?;
        let patience = if r.uses_room { PATIENCE_WITH_ROOM } else { PATIENCE };
        (Duration::from_micros(last) + patience).checked_sub(self.core.clock.now())
    }

    /// Whether the volume is open as a store that has committed nothing. Such a store leaves freeing and cleaning to a
    /// process that commits.
    fn only_reads(&self) -> bool {
        self.appender.last_commit_us() == 0 && (self.core.options.is_store || self.free_step.lock().is_some())
    }

    /// The allowance for deferred cleaning: see [`room::room`]. A volume with a size limit or `eager_reclaim` gets
    /// none.
    fn room(&self, live: u64) -> u64 {
        let options = &self.core.options;
        if options.eager_reclaim || options.extents_max() < format::EXTENTS_MAX {
            return 0;
        }
        room::room(live, self.replication.lock().spare_bytes())
    }

    /// Counts images that commits replaced or freed since the last step.
    fn count_recently_dead(&self, r: &mut CleanerState, low_space_unit: u64) {
        for image in self.appender.take_dead_images() {
            // Count the image both for its unit of cleaning and for its frame, because a full volume is cleaned by
            // frames.
            let (extent, frame) = (image.floor(self.unit(r)), image.floor(low_space_unit));
            r.liveness.died(extent, u64::from(self.core.geometry.page_size));
            if frame != extent {
                r.liveness.died(frame, u64::from(self.core.geometry.page_size));
            }
        }
    }

    /// Samples an extent if one is due, and updates the estimate of live data. Returns whether more samples are due,
    /// and the kept and live bytes of `extents`. None while there are too few samples to choose an extent.
    fn sample_next(
        &self,
        r: &mut CleanerState,
        extents: &[ExtentUsage],
        kept: &[EpochEntry],
        unsampled: u64,
        unit: u64,
    ) -> Option<(bool, LivenessSum)> {
        let progress = self.appender.progress();
        // Bound the live bytes: each page that existed at the redo point has at most one live image and its deltas. It
        // is unknown how many page table changes outside the leaves created a page, but the number of page ids bounds
        // that.
        let pages = self.pages_bound();
        let count = |liveness: &Liveness| {
            let sum = liveness.sum(extents);
            (sum, LivenessSum { kept: sum.kept + unsampled, live: (sum.live + unsampled).min(pages) })
        };
        let live = count(&r.liveness).1.live;
        if let Some(extent) = r.liveness.due(extents, live, progress) {
            r.draw = r.draw.wrapping_mul(0x5851_F42D_4C95_7F2D).wrapping_add(0x1405_7B7E_F767_814F);
            let [of, live, image] = sampling::sample(&self.core, kept, extent, r.draw >> 20).unwrap_or([1, 1, 0]);
            r.liveness.record_part(extent.run.from, of, live, progress);
            r.liveness.set_image_len(extent.run.from, image);
            r.samples += 1;
        }
        let more = r.liveness.due(extents, live, progress).is_some();
        let (sum, estimate) = count(&r.liveness);
        // Sampling lags if the log is over twice what can be live and samples are still due: the log grows faster than
        // it is sampled.
        r.sampling_lags = more && estimate.kept > 2 * pages + unit + r.room;
        // Usually wait for more samples, which find a better extent. If sampling lags, it never finishes, so act on
        // each sample.
        if more && r.samples < if r.sampling_lags { 1 } else { SAMPLES_MIN } {
            return None;
        }
        (r.samples, r.estimate) = (0, estimate);
        Some((more, sum))
    }

    /// The bytes of the log, by what they hold.
    pub fn space(&self) -> Space {
        let kept = self.replication.lock().kept().to_vec();
        let r = self.state.lock();
        let views = r.queue.held();
        let held = r.queue.waiting().map(|run| freed::bytes_in(&kept, run.from, run.to)).sum::<u64>() + views;
        let past = self.timeline.retention().retained_bytes();
        let held = held + past.window + past.pins;
        let allocated = freed::bytes_in(&kept, Lsn::NONE, self.core.log_buffer.tail()) + views;
        let dead = r.estimate.kept.saturating_sub(r.estimate.live).min(allocated.saturating_sub(held));
        let live = allocated.saturating_sub(dead + held);
        let (moved, given_back, reserve) = (r.relocated_bytes, r.freed_bytes, self.reserve(&r));
        Space { allocated, live, dead, pinned: held, moved, given_back, reserve }
    }

    /// One step, for tests. Returns whether pages are about to be relocated.
    #[cfg(all(test, feature = "sim"))]
    pub fn single_step(&self) -> Result<bool, WriteError> {
        let mut r = self.state.lock();
        self.step(&mut r)?;
        Ok(r.extent.as_ref().is_some_and(ExtentCleaner::writes))
    }

    /// Hands freed ranges to the slots. Returns whether a slot can punch something now.
    pub fn punches_now(&self, now: Duration) -> bool {
        self.puncher.punch(&mut self.state.lock(), now);
        self.replication.lock().can_punch(now)
    }

    /// The unit of cleaning.
    fn unit(&self, r: &CleanerState) -> u64 {
        if r.unit > 0 { r.unit } else { self.core.options.reclaim_unit }
    }

    /// The maximum number of cleaned ranges, of `unit` bytes each, that may wait for a checkpoint to free them.
    fn cleaned_max(unit: u64, live: u64) -> u64 {
        if unit < format::EXTENT { CLEANED_SMALL } else { (live / unit / 8).clamp(2, CLEANED_MAX) }
    }

    /// The dead log, in bytes, that is allowed regardless of the live data: see [`Space::reserve`].
    fn reserve(&self, r: &CleanerState) -> u64 {
        let unit = self.unit(r);
        (Self::cleaned_max(unit, r.estimate.live) + 2) * unit + self.core.options.checkpoint_bytes + r.room
    }

    /// An upper bound on the live bytes below the redo point.
    fn pages_bound(&self) -> u64 {
        self.pages_at_most() * (u64::from(self.core.geometry.page_size) + CHAIN)
    }

    /// An upper bound on the number of pages that existed at the redo point.
    pub fn pages_at_most(&self) -> u64 {
        let pages = self.checkpointer.pages() + self.core.reads.pages.map().root.pending.changes();
        pages.min(self.appender.next_page())
    }

    /// Whether the log consists of too many separate ranges. Each epoch adds one, however short it was.
    fn has_many_pieces(&self, kept: &[EpochEntry]) -> bool {
        kept.len() > self.core.options.epochs_told
    }

    /// The unit of cleaning on full disks. Fragments are freed only with their whole stripe.
    fn low_space_unit(&self) -> u64 {
        if self.replication.lock().coded_below().is_none() { format::FRAME } else { STRIPE }
    }

    /// Shows the state to the checks of the simulator.
    #[cfg(feature = "sim")]
    pub fn state(&self) -> impl std::ops::Deref<Target = CleanerState> {
        self.state.lock()
    }

    /// See [`CleanerState::freed_since`].
    pub fn freed_since(&self, generation: u64) -> bool {
        self.state.lock().freed_since(generation)
    }
}
