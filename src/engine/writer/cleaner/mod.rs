//! The cleaner reclaims space in small steps beside commits: it samples extents, relocates the live pages of the one
//! that is most worth it, and the next checkpoint frees that extent.
//!
//! A step never waits. A crash costs only the log that relocated pages took: pages are unchanged, and only a manifest
//! frees an extent.

use self::extent::ExtentCleaner;
pub use self::sampling::RecentlyDead;
use self::throttle::UNLIMITED;
pub use self::throttle::WriteThrottle;
use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, format};
use crate::engine::checkpoint::freed::{self, FreedRanges, LogRange};
use crate::engine::checkpoint::retention;
use crate::engine::cleaner::choice::{
    self, CleanerFacts, CleanerJob, KEPT_PER_LIVE, LEAST_DEAD, LEAST_DEAD_LOW_SPACE, SpacePressure,
};
use crate::engine::cleaner::liveness::{self, ExtentUsage, Liveness, LivenessSum};
use crate::engine::cleaner::queue::CleanedQueue;
use crate::engine::format::stripe::STRIPE;
use crate::engine::quorum::epochs::EpochEntry;
use crate::engine::writer::{Writer, WriterCore};
use crate::error::WriteError;
use crate::health::Space;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

mod compact;
mod extent;
mod reseal;
mod sampling;
pub(super) mod throttle;

/// Replaces [`LEAST_DEAD`] when a caller asked for all space that can be reclaimed.
const LEAST_DEAD_ASKED: u64 = 32;
/// While commits are made the cleaner rests this many times as long as its step took.
const REST: u32 = 3;
/// While commits are made the cleaner appends no more if this much log is not durable yet.
const BESIDE: u64 = 128 << 10;
/// Cleaning that was put off begins this long after the last commit.
const PATIENCE: Duration = Duration::from_millis(500);
/// The longest time for which log is left alone because its pages are about to be freed.
const SPARED_MAX: Duration = Duration::from_secs(120);
/// The pause after a step that failed, or that waits for something that may take long.
const AGAIN: Duration = Duration::from_secs(1);
/// The most cleaned extents that wait for a checkpoint; fewer if an eighth of what is live is less.
const CLEANED_MAX: u64 = 8;
/// The same for a small volume, which is cleaned in smaller units than extents.
const CLEANED_SMALL: u64 = 4;
/// The log that a page's deltas take beside its image, roughly.
const CHAIN: u64 = 512;
/// Samples that are taken before the most dead extent of those known is cleaned.
const SAMPLES_MIN: usize = 16;
/// The most steps of one turn.
const STEPS: usize = 16;
/// The time after which a turn ends.
const TURN: Duration = Duration::from_millis(5);
/// With nothing to do, the cleaner looks again after 1/`IDLE` of an extent was appended.
const IDLE: u64 = 16;
/// After a request that found nothing to reclaim, a new one counts only if this many bytes have died since.
const WORTH_ASKING: u64 = 256 << 10;
/// Turns for which a writer without space waits for a checkpoint. Only a checkpoint frees log above the redo point, and
/// log that the history window no longer keeps.
const CHECKPOINT_TURNS: u32 = 200;
/// A writer without space waits for a checkpoint only if this much log lies above the redo point.
const WORTH_A_CHECKPOINT: u64 = format::EXTENT;
/// The same on full disks, which are cleaned frame by frame. Small ones may hold less than an extent.
const WORTH_A_CHECKPOINT_LOW_SPACE: u64 = 4 * format::FRAME;
/// How long a volume without space is cleaned frame by frame.
const LOW_SPACE_FOR: Duration = Duration::from_secs(10);
/// How soon the cleaner looks again whether tail files are merged.
const SETTLING: Duration = Duration::from_millis(5);
/// How long a close reclaims space first, if far too much log is kept.
const CATCH_UP: Duration = Duration::from_secs(1);
/// The same, after it waited for writes of a killed process and has to check the slots.
const CATCH_UP_CHECKED: Duration = Duration::from_secs(5);
/// The same at an open, after a process that was killed.
const CATCH_UP_OPEN: Duration = Duration::from_millis(500);
/// The dead log that such an open leaves alone, and so does the close of a process that lived only shortly.
const DEAD_LEFT: u64 = format::EXTENT / 4;
/// How soon slots that could not punch are asked again.
const PUNCH_RETRY: Duration = Duration::from_millis(50);

/// The state of the cleaner: usage of the extents, and the extent that is being cleaned.
#[derive(Default)]
pub struct CleanerState {
    liveness: Liveness,
    /// The extent that is being cleaned.
    extent: Option<ExtentCleaner>,
    /// Cleaned ranges that wait for a checkpoint, and freed ones that wait for views.
    queue: CleanedQueue,
    /// Extents that could not be read in part: they are left alone.
    unreadable: BTreeSet<Lsn>,
    /// A caller waits for space.
    requested: bool,
    /// The request is for extents of which at least 1/`least_dead` is dead.
    least_dead: u64,
    /// The request is only for extents below this address. Relocated pages lie behind it, and their padding may be
    /// enough dead space to have them relocated again and again.
    requested_below: Lsn,
    /// The request is worth checkpoints until the redo point reaches this address, for `checkpoint_turns` more turns.
    redo_wanted: Lsn,
    checkpoint_turns: u32,
    /// The value of `freed_bytes` when such checkpoints were last requested.
    checkpoints_asked_at: Option<u64>,
    /// There was no space to relocate the pages of an extent. Until this time single frames are cleaned, which need
    /// little.
    low_space_until: Duration,
    /// Nothing can be reclaimed before something else happens.
    stuck: bool,
    /// The cleaner's `progress` when it got stuck.
    stuck_at: u64,
    /// No step before this time.
    rests_until: Duration,
    /// Commits are being made that do not wait for space, so they must not wait long for the cleaner's appends either.
    beside: bool,
    /// The `progress` at which there was nothing to do.
    idle_at: Option<u64>,
    /// An extent would be cleaned if no commits were made. They make more of it dead, so that less is relocated later.
    put_off: bool,
    /// Log above this address is left alone: see [`Cleaner::spare_from`].
    spared: Option<Lsn>,
    /// The volume is about to close, so nothing is put off.
    is_last_chance: bool,
    /// The `progress` at which a request found nothing to reclaim.
    nothing_at: Option<u64>,
    /// All log below this address is cleaned, because older keys have sealed it.
    reseal_below: Lsn,
    /// The unit of cleaning: see [`liveness::cleaning_unit`].
    unit: u64,
    /// The random number that chooses the next sample.
    draw: u64,
    /// Samples since an extent was last chosen.
    samples: usize,
    /// The log is far too large and grows faster than it is sampled, so that each sample is acted upon.
    sampling_lags: bool,
    /// The end of the log at the last turn.
    appended: Lsn,
    /// The last estimate of what is kept and what is live.
    estimate: LivenessSum,
    /// Bytes of log below the redo point that were left alone because the backup lacks them.
    unshipped: u64,
    /// Log that relocated pages took since the volume was opened.
    pub relocated_bytes: u64,
    /// Log that was freed since the volume was opened.
    pub freed_bytes: u64,
}

/// The unit of cleaning on full disks. Fragments are freed only with their whole stripe.
fn low_space_unit(w: &Writer) -> u64 {
    if w.replicator().coded_below().is_none() { format::FRAME } else { STRIPE }
}

/// The result of a step.
enum CleanerStep {
    /// The next step can follow at once.
    More,
    /// The next step has to wait: for VDL, space, or another thread.
    Wait,
    /// Writes of an earlier process may still land. That ends within seconds, and a caller waits for space.
    Settling,
    /// The next step has to wait for something that may take long.
    Later,
    /// A checkpoint must free what was cleaned.
    Checkpoint,
    /// There is nothing to do.
    Idle,
}

impl CleanerState {
    /// Requests space: every extent is cleaned of which at least 1/`least_dead` is dead, however little is dead in all.
    fn request(&mut self, least_dead: u64) {
        (self.requested, self.least_dead, self.redo_wanted) = (true, least_dead, Lsn::NONE);
        (self.stuck, self.rests_until) = (false, Duration::ZERO);
        self.requested_below = Lsn::MAX;
        self.unreadable.clear();
    }

    /// A caller waits for space.
    pub fn is_requested(&self) -> bool {
        self.requested
    }

    /// Bytes of freed log that only open views keep.
    pub fn held_by_views(&self) -> u64 {
        self.queue.held()
    }

    /// Cleaned ranges that a checkpoint with this redo point can free.
    pub fn ready(&self, redo: Lsn) -> Vec<LogRange> {
        self.queue.ready(redo)
    }

    /// A named manifest says that these ranges are cleaned.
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
        (self.idle_at, self.nothing_at) = (None, None);
    }

    /// A named manifest frees these ranges. Page indexes from this generation on do not need them.
    pub fn mark_freed(&mut self, runs: &[LogRange], freed: &FreedRanges, generation: u64) {
        self.freed_bytes += runs.iter().map(|r| r.to - r.from).sum::<u64>();
        self.queue.mark_freed(runs, generation);
        self.liveness.forget(freed);
    }
}

/// Reclaims space in small steps beside commits.
pub(crate) struct Cleaner {
    pub state: Mutex<CleanerState>,
    /// Slows down appends while reclaiming lags behind.
    pub throttle: WriteThrottle,
    pub recently_dead: RecentlyDead,
    unfinished: Mutex<Option<compact::Unfinished>>,
    /// See [`Cleaner::free_unused`].
    pub free_step: Mutex<Option<compact::UnusedPagesStep>>,
    /// No space can be gained by relocating pages, so MTRs that only free pages may use the cleaner's space.
    pub exhausted: AtomicBool,
    /// See [`Cleaner::spare_from`], and the time until which that holds.
    spared: Mutex<Option<(Lsn, Duration)>>,
}

impl Cleaner {
    pub fn new() -> Cleaner {
        Cleaner {
            state: Mutex::default(),
            throttle: WriteThrottle::default(),
            recently_dead: RecentlyDead::default(),
            unfinished: Mutex::default(),
            free_step: Mutex::default(),
            exhausted: AtomicBool::new(false),
            spared: Mutex::default(),
        }
    }

    /// Many pages above this address are about to be freed, as those of a journal are. Relocating them would be in
    /// vain, so that log is cleaned only if space is short.
    pub fn spare_from(&self, from: Option<Lsn>, now: Duration) {
        *self.spared.lock() = from.map(|from| (from, now + SPARED_MAX));
    }

    /// The log is spared only while it is well within its bound.
    fn spared_now(&self, w: &Writer, r: &CleanerState, now: Duration) -> Option<Lsn> {
        let (from, until) = (*self.spared.lock())?;
        (now < until && !r.is_last_chance && self.below_bound(w, r) > self.unit(w, r)).then_some(from)
    }

    /// One turn. Returns how long until the next one; none if there is nothing to do.
    pub fn run(&self, w: &Writer, now: Duration) -> Option<Duration> {
        if !w.options.reclaim || w.tickets.is_over() || w.reads.closed.load(Ordering::SeqCst) {
            return None;
        }
        let mut reclaim = self.state.lock();
        let owed = self.punch_cleaned(w, &mut reclaim, now);
        if now < reclaim.rests_until {
            return owed.into_iter().chain([reclaim.rests_until - now]).min();
        }
        if reclaim.put_off && self.patience(w, &reclaim).is_none() {
            (reclaim.put_off, reclaim.idle_at) = (false, None);
        }
        let busy = std::mem::replace(&mut reclaim.appended, w.appender.appended()) < w.appender.appended();
        let left = self.left_until_behind(w, &reclaim);
        self.throttle.set(left);
        let behind = left == 0;
        let busy = busy && !behind;
        reclaim.beside = busy;
        let spared = self.spared_now(w, &reclaim, now);
        if std::mem::replace(&mut reclaim.spared, spared).is_some_and(|before| spared != Some(before)) {
            reclaim.idle_at = None;
        }
        let mut step = self.step(w, &mut reclaim);
        for _ in 1..STEPS {
            let full = busy && w.log_buffer.tail() > w.tickets.vdl() + BESIDE;
            if full || !matches!(step, Ok(CleanerStep::More)) || w.clock.now() > now + TURN {
                break;
            }
            step = self.step(w, &mut reclaim);
        }
        if behind {
            w.progress.moved();
        }
        reclaim.stuck = matches!(step, Ok(CleanerStep::Later) | Err(_));
        if reclaim.stuck {
            reclaim.stuck_at = self.progress(w);
            self.throttle.set(UNLIMITED);
        }
        let took = w.clock.now().saturating_sub(now);
        let rest = match step {
            Ok(CleanerStep::More) if busy => took * REST,
            Ok(CleanerStep::More) => Duration::ZERO,
            Ok(CleanerStep::Idle) => {
                let put_off = reclaim.put_off.then(|| self.patience(w, &reclaim).unwrap_or_default());
                return owed.into_iter().chain(put_off).min();
            }
            Ok(CleanerStep::Wait | CleanerStep::Checkpoint) => Duration::from_millis(5).max(took * REST),
            Ok(CleanerStep::Settling) => SETTLING,
            Ok(CleanerStep::Later) | Err(_) => AGAIN,
        };
        reclaim.rests_until = w.clock.now() + rest;
        drop(reclaim);
        if matches!(step, Ok(CleanerStep::Checkpoint)) {
            w.checkpointer.begin(w);
        }
        let rest = rest.max(Duration::from_millis(1));
        Some(owed.map_or(rest, |owed| owed.min(rest)))
    }

    /// Does a bounded part of the work: counts dead images, cleans the extent at hand, takes a sample, or chooses the
    /// next extent.
    fn step(&self, w: &Writer, r: &mut CleanerState) -> Result<CleanerStep, WriteError> {
        // In this order, so that all deaths below the progress are counted when nothing is found.
        let progress = self.progress(w);
        self.count_recently_dead(w, r, low_space_unit(w));
        let spared = r.spared.filter(|_| !r.requested && r.reseal_below.is_none()).unwrap_or(Lsn::MAX);
        if let Some(extent) = r.extent.take().filter(|extent| extent.run.to <= spared) {
            return self.clean(w, r, extent);
        }
        let low_space = w.clock.now() < r.low_space_until || w.replication.lock(w).is_short_of_space();
        // Relocated pages are full copies, so the space that coding makes is needed first.
        if low_space && w.coding_frees_space() {
            return Ok(CleanerStep::Wait);
        }
        let unit = if low_space { low_space_unit(w) } else { self.unit(w, r) };
        let idle = r.idle_at.is_some_and(|at| progress < at + unit / IDLE);
        if idle && !r.requested && r.queue.waiting().next().is_none() {
            return Ok(CleanerStep::Idle);
        }
        r.idle_at = None;
        let (kept, redo, quiet) = {
            let replicator = w.replication.lock(w);
            (replicator.kept().to_vec(), replicator.manifest().1, replicator.is_quiet())
        };
        // Writes of an earlier process may still land, and tail files are no segments. Once that process is gone this
        // takes seconds; until then nothing tells how long.
        if !quiet {
            let merging = w.tail_merge.settles_in(w, w.clock.now()).is_none();
            let settling = merging || r.requested && w.tail_merge.earlier.are_gone();
            return Ok(if settling { CleanerStep::Settling } else { CleanerStep::Later });
        }
        let mut extents = liveness::extents(&kept, redo, unit);
        let all = extents.iter().map(|s| s.bytes).sum::<u64>();
        let waits = |s: &ExtentUsage| r.queue.waiting().any(|run| run.from < s.run.to && s.run.from < run.to);
        extents.retain(|s| !waits(s));
        // Ranges that past states keep are cleaned already.
        let retention_is_full = {
            let retention = w.timeline.retention.lock();
            extents.retain(|s| !retention.overlaps_retained(s.run));
            retention.retained.len() + r.queue.waiting().count() >= retention::RETAINED_MAX
        };
        let held_from = w.backup.held_from(w, &kept, r.requested && r.least_dead == LEAST_DEAD);
        extents.retain(|s| s.run.to <= held_from);
        r.unshipped = freed::bytes_in(&kept, held_from.floor(unit), redo);
        // Log that is not sampled counts as live.
        let unsampled = freed::bytes_in(&kept, Lsn::NONE, redo.floor(unit)).saturating_sub(all);
        let Some((more, sum)) = self.sample_next(w, r, &extents, &kept, unsampled, unit) else {
            return Ok(CleanerStep::More);
        };
        // A limit counts extents, so cleaning smaller units would not help. And a new estimate knows nothing about what
        // is live.
        if !low_space && !more && w.options.extents_max() == format::EXTENTS_MAX {
            let better = liveness::cleaning_unit(unit, r.estimate.live, w.options.reclaim_unit);
            if better != unit {
                (r.unit, r.liveness) = (better, Liveness::default());
                return Ok(CleanerStep::More);
            }
        }
        let pressure = SpacePressure {
            sum,
            unit,
            largest_unit: w.options.reclaim_unit,
            requested: r.requested.then_some(r.least_dead),
            low_space,
            is_urgent: r.sampling_lags || self.has_many_pieces(w, &kept),
        };
        r.put_off = pressure.may_put_off() && self.can_wait(w, r);
        let freed = w.replication.freed(w);
        let stays_in_copies = !w.replicator().codes_new_log();
        let costly_below = if stays_in_copies && !low_space { w.replicator().coded_below() } else { Lsn::NONE };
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
            old: self.next_old(w, r, &kept, unit),
            is_throttled: self.throttle.is_on(),
            waiting: r.queue.waiting().count() as u64,
            waiting_max: Self::cleaned_max(unit, r.estimate.live),
            retention_is_full,
            samples_are_due: more,
            redo_lags: redo < r.redo_wanted && r.checkpoint_turns > 0,
        };
        let job = choice::choose(&facts);
        Ok(Self::begin_job(w, r, job, &kept, progress, low_space))
    }

    /// Notes the chosen job in the state, for the next steps.
    fn begin_job(
        w: &WriterCore,
        r: &mut CleanerState,
        job: CleanerJob,
        kept: &[EpochEntry],
        progress: u64,
        low_space: bool,
    ) -> CleanerStep {
        match job {
            CleanerJob::Reseal(run) => {
                r.extent = Some(ExtentCleaner::new(run, 0, kept, w.geometry.block(), low_space));
                CleanerStep::More
            }
            CleanerJob::Clean { run, dead } => {
                seeded_bug!(SampleTrusted: if dead == 256 {
                    r.queue.add_cleaned(run, w.log_buffer.tail());
                    return CleanerStep::More;
                });
                r.extent = Some(ExtentCleaner::new(run, dead, kept, w.geometry.block(), low_space));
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

    /// Whether commits are being made, and the log's bound has space for a full queue of cleaned units.
    fn can_wait(&self, w: &Writer, r: &CleanerState) -> bool {
        let unit = self.unit(w, r);
        let queue = Self::cleaned_max(unit, r.estimate.live) * unit;
        !r.requested && self.patience(w, r).is_some() && self.below_bound(w, r) > queue
    }

    /// The time for which cleaning may still be put off; none unless commits are being made.
    fn patience(&self, w: &Writer, r: &CleanerState) -> Option<Duration> {
        let last = Some(w.appender.last_commit_us.load(Ordering::Relaxed)).filter(|us| *us > 0 && !r.is_last_chance)?;
        (Duration::from_micros(last) + PATIENCE).checked_sub(w.clock.now())
    }

    /// Counts images that commits replaced or freed since the last step.
    fn count_recently_dead(&self, w: &Writer, r: &mut CleanerState, low_space_unit: u64) {
        for image in self.recently_dead.take() {
            // In the unit of cleaning, and in the frame, because a full volume is cleaned frame by frame.
            let (extent, frame) = (image.floor(self.unit(w, r)), image.floor(low_space_unit));
            r.liveness.died(extent, u64::from(w.geometry.page_size));
            if frame != extent {
                r.liveness.died(frame, u64::from(w.geometry.page_size));
            }
        }
    }

    /// Takes a sample if one is due, and updates the estimate. Returns whether more samples are due, and the sum over
    /// `extents`. None while too few samples were taken to choose an extent.
    fn sample_next(
        &self,
        w: &Writer,
        r: &mut CleanerState,
        extents: &[ExtentUsage],
        kept: &[EpochEntry],
        unsampled: u64,
        unit: u64,
    ) -> Option<(bool, LivenessSum)> {
        let progress = self.progress(w);
        // At most one image and its deltas can be live for each page that existed at the redo point. It is not known
        // how many pending changes made a page, but how many page ids there are.
        let pages = self.pages_bound(w);
        let count = |liveness: &Liveness| {
            let sum = liveness.sum(extents);
            (sum, LivenessSum { kept: sum.kept + unsampled, live: (sum.live + unsampled).min(pages) })
        };
        let live = count(&r.liveness).1.live;
        if let Some(extent) = r.liveness.due(extents, live, progress) {
            r.draw = r.draw.wrapping_mul(0x5851_F42D_4C95_7F2D).wrapping_add(0x1405_7B7E_F767_814F);
            let [of, live, image] = self.sample(w, kept, extent, r.draw >> 20).unwrap_or([1, 1, 0]);
            r.liveness.record_part(extent.run.from, of, live, progress);
            r.liveness.set_image_len(extent.run.from, image);
            r.samples += 1;
        }
        let more = r.liveness.due(extents, live, progress).is_some();
        let (sum, estimate) = count(&r.liveness);
        // The log is larger than twice what can be live, and the samples do not tell where: it grows faster than it is
        // sampled.
        r.sampling_lags = more && estimate.kept > 2 * pages + unit;
        // With all samples the best extent is known. But if sampling lags they never all are, so each sample counts
        // then.
        if more && r.samples < if r.sampling_lags { 1 } else { SAMPLES_MIN } {
            return None;
        }
        (r.samples, r.estimate) = (0, estimate);
        Some((more, sum))
    }

    /// See [`Writer::space`].
    pub fn space(&self, w: &Writer) -> Space {
        let kept = w.replication.lock(w).kept().to_vec();
        let r = self.state.lock();
        let views = r.queue.held();
        let held = r.queue.waiting().map(|run| freed::bytes_in(&kept, run.from, run.to)).sum::<u64>() + views;
        let past = w.timeline.retention.lock().retained_bytes();
        let held = held + past.window + past.pins;
        let allocated = freed::bytes_in(&kept, Lsn::NONE, w.log_buffer.tail()) + views;
        let dead = r.estimate.kept.saturating_sub(r.estimate.live).min(allocated.saturating_sub(held));
        let live = allocated.saturating_sub(dead + held);
        let (moved, given_back, reserve) = (r.relocated_bytes, r.freed_bytes, self.reserve(w, &r));
        Space { allocated, live, dead, pinned: held, moved, given_back, reserve }
    }

    /// A writer has no space: requests some, unless the last request found nothing and little has died since.
    pub fn request_free_space(&self, w: &Writer) {
        w.view_limits.drop_shared();
        if w.members.end_holds(w) {
            self.punch_cleaned(w, &mut self.state.lock(), w.clock.now());
        }
        let progress = self.progress(w);
        let low_space = w.replication.lock(w).is_short_of_space();
        let worth = if low_space { WORTH_A_CHECKPOINT_LOW_SPACE } else { WORTH_A_CHECKPOINT };
        let mut reclaim = self.state.lock();
        reclaim.requested_below = Lsn::MAX;
        if reclaim.stuck && progress > reclaim.stuck_at {
            // Pages were freed since, so the cleaner need not rest before it tries again.
            (reclaim.stuck, reclaim.rests_until) = (false, Duration::ZERO);
        }
        if !reclaim.requested && reclaim.nothing_at.is_none_or(|at| progress >= at + WORTH_ASKING) {
            reclaim.request(LEAST_DEAD);
            let above = w.appender.appended().0.saturating_sub(w.checkpointer.redo.load(Ordering::Relaxed));
            let held = u64::from(!w.timeline.retention.lock().retained.is_empty());
            // A checkpoint takes some of the space that a close needs, so there is a second one only after something
            // was freed.
            let once = reclaim.checkpoints_asked_at.is_none_or(|at| at < reclaim.freed_bytes);
            if once && (above > worth || held > 0) {
                reclaim.checkpoints_asked_at = Some(reclaim.freed_bytes);
                (reclaim.redo_wanted, reclaim.checkpoint_turns) = (w.appender.appended() + held, CHECKPOINT_TURNS);
            }
        }
    }

    /// Requests all space that can be reclaimed.
    pub fn request_space(&self) {
        self.state.lock().request(LEAST_DEAD_ASKED);
    }

    /// A caller waits for space.
    pub fn is_requested(&self) -> bool {
        self.state.lock().requested
    }

    /// Requested space may still be reclaimed.
    pub fn may_reclaim(&self, w: &Writer) -> bool {
        if w.coding_frees_space() {
            return true;
        }
        let owed = w.replication.lock(w).has_ranges_to_punch();
        let r = self.state.lock();
        w.options.reclaim && (owed || !r.stuck && (r.requested || r.extent.is_some()))
    }

    /// One step, for tests. Returns whether pages are about to be relocated.
    #[cfg(all(test, feature = "sim"))]
    pub fn single_step(&self, w: &Writer) -> Result<bool, WriteError> {
        let mut r = self.state.lock();
        self.step(w, &mut r)?;
        Ok(r.extent.as_ref().is_some_and(ExtentCleaner::writes))
    }

    /// A number that grows when log may have died: by appended bytes and freed pages.
    fn progress(&self, w: &Writer) -> u64 {
        w.log_buffer.tail().0 + w.appender.freed_pages.load(Ordering::Relaxed) * u64::from(w.geometry.page_size)
    }

    /// Hands freed ranges to the slots to be punched, unless a view needs them. Returns how long until the next
    /// attempt.
    fn punch_cleaned(&self, w: &Writer, r: &mut CleanerState, now: Duration) -> Option<Duration> {
        let waits_for_views = r.queue.held() > 0;
        seeded_bug!(PunchUnderView: waits_for_views = false);
        let of_members = match w.members.oldest_held(w, now) {
            // Slots punch all that earlier writers have freed together with the rest.
            Some(0) if !r.requested => return Some(AGAIN),
            held => held.map(|generation| generation.saturating_sub(1)),
        };
        let oldest = waits_for_views.then(|| self.oldest_map(w).into_iter().chain(of_members).min()).flatten();
        let runs = r.queue.take_punchable(oldest);
        if r.queue.held() > w.options.view_bytes || r.queue.held() > 0 && r.requested && r.least_dead == LEAST_DEAD {
            w.members.end_holds(w);
        }
        let mut engine = w.replication.lock(w);
        engine.punch_later(&runs);
        if !engine.has_ranges_to_punch() {
            return (r.queue.held() > 0).then_some(AGAIN);
        }
        // After a clean end a process that runs only shortly does not punch what an earlier one may have left.
        let from = w.opened_at + w.options.merge_after;
        let follows_unclean = w.tail_merge.follows_unclean && engine.is_quiet();
        if now < from && !follows_unclean && !engine.has_new_ranges_to_punch() && !r.requested {
            return Some(from - now);
        }
        engine.punch(now);
        Some(PUNCH_RETRY)
    }

    /// Hands freed ranges to the slots. Returns whether a slot can punch something now.
    pub fn punches_now(&self, w: &Writer, now: Duration) -> bool {
        self.punch_cleaned(w, &mut self.state.lock(), now);
        w.replication.lock(w).can_punch(now)
    }

    /// The generation of the oldest page index that a view needs.
    fn oldest_map(&self, w: &WriterCore) -> Option<u64> {
        let views = w.reads.views.lock().oldest();
        views.iter().filter_map(|view| view.map()).map(|map| map.generation).min()
    }

    /// The unit of cleaning.
    fn unit(&self, w: &WriterCore, r: &CleanerState) -> u64 {
        if r.unit > 0 { r.unit } else { w.options.reclaim_unit }
    }

    /// The most cleaned units that wait for a checkpoint.
    fn cleaned_max(unit: u64, live: u64) -> u64 {
        if unit < format::EXTENT { CLEANED_SMALL } else { (live / unit / 8).clamp(2, CLEANED_MAX) }
    }

    /// See [`Space::reserve`].
    fn reserve(&self, w: &WriterCore, r: &CleanerState) -> u64 {
        let unit = self.unit(w, r);
        (Self::cleaned_max(unit, r.estimate.live) + 2) * unit + w.options.checkpoint_bytes
    }

    /// The most bytes that can be live below the redo point.
    fn pages_bound(&self, w: &Writer) -> u64 {
        let pages = w.checkpointer.pages.load(Ordering::Relaxed) + w.reads.pages.map().root.pending.changes();
        pages.min(w.appender.alloc.lock().next()) * (u64::from(w.geometry.page_size) + CHAIN)
    }

    /// The log is in too many pieces: each epoch leaves one, however short it was.
    fn has_many_pieces(&self, w: &WriterCore, kept: &[EpochEntry]) -> bool {
        kept.len() > w.options.epochs_told
    }

    /// The log is more than `times` as large as it should be.
    fn keeps_too_much(&self, w: &Writer, times: u64) -> bool {
        let (kept, redo) = {
            let engine = w.replication.lock(w);
            (engine.kept().to_vec(), engine.manifest().1)
        };
        // Log that past states keep cannot be reclaimed.
        let held = w.timeline.retention.lock().retained_bytes();
        let (reserve, unshipped) = {
            let r = self.state.lock();
            (self.reserve(w, &r), r.unshipped)
        };
        let should = 2 * self.pages_bound(w) + reserve + unshipped + held.window + held.pins;
        let pieces = w.options.epochs_told as u64;
        freed::bytes_in(&kept, Lsn::NONE, redo) > should.saturating_mul(times) || kept.len() as u64 > times * pieces
    }

    /// Reclaims space before an open after a kill returns, if far too much log is kept. A process that is killed
    /// early never comes to its close, nor does the background thread get far beside its commits.
    pub fn catch_up_at_open(&self, w: &Writer) {
        let begun = w.clock.now();
        if !w.options.reclaim || w.tail_merge.settles_in(w, begun).is_some() {
            return;
        }
        loop {
            let turn = w.progress.turn();
            // Only log below the redo point can be freed.
            let redo = Lsn(w.checkpointer.redo.load(Ordering::Relaxed));
            let behind_redo = freed::bytes_in(w.replication.lock(w).kept(), redo, w.log_buffer.tail());
            let is_long = behind_redo > w.options.checkpoint_bytes / 4;
            if is_long {
                w.checkpointer.begin(w);
            }
            let is_idle = |r: &CleanerState| r.stuck || r.idle_at.is_some();
            let merges = !w.replication.lock(w).is_quiet();
            let works = is_long || self.keeps_dead_log(w) && (merges || !is_idle(&self.state.lock()));
            if !works || w.clock.now() >= begun + CATCH_UP_OPEN || w.tickets.is_over() {
                return;
            }
            w.background.wake_now();
            w.wait_for_progress(turn, Duration::from_millis(2));
        }
    }

    /// More log is kept than the cleaner leaves beside commits, even if all pages are live, and [`DEAD_LEFT`] more.
    fn keeps_dead_log(&self, w: &Writer) -> bool {
        let (kept, redo) = {
            let engine = w.replication.lock(w);
            (engine.kept().to_vec(), engine.manifest().1)
        };
        let held = w.timeline.retention.lock().retained_bytes();
        let needed = held.window + held.pins + self.state.lock().unshipped;
        let should = self.pages_bound(w) / KEPT_PER_LIVE.1 * KEPT_PER_LIVE.0 + DEAD_LEFT + needed;
        freed::bytes_in(&kept, Lsn::NONE, redo) > should
    }

    /// Reclaims space before a close, if the log is far too large. Otherwise processes that run only shortly would
    /// leave more and more log, because they end before the background thread has found anything. Writes of a killed
    /// process are waited for only if the log is twice as large as that.
    pub fn catch_up(&self, w: &Writer, most: Duration) {
        let begun = w.clock.now();
        let quiet = w.replication.lock(w).is_quiet();
        let settled = quiet || w.tail_merge.settles_in(w, begun).is_none();
        // This may be one of many short lives.
        let is_short = begun < w.opened_at + w.options.merge_after;
        let is_strict = is_short || self.state.lock().put_off;
        let keeps = |w: &Writer| is_strict && settled && self.keeps_dead_log(w) || self.keeps_too_much(w, 1);
        if !w.options.reclaim
            || !(if settled { keeps(w) } else { self.keeps_too_much(w, 2) })
            || !quiet && !w.tail_merge.earlier.are_gone()
        {
            return;
        }
        self.state.lock().is_last_chance = true;
        let (mut from, mut pause) = (begun, Duration::from_millis(2));
        if !quiet {
            if !settled {
                from = begun.max(w.opened_at.saturating_add(w.options.merge_after));
            }
            pause = Duration::from_millis(20);
            self.request_space();
        }
        let deadline =
            from.saturating_add(if quiet { CATCH_UP } else { CATCH_UP_CHECKED }).min(begun.saturating_add(most));
        let comes = |r: &CleanerState| r.requested || !r.stuck && (r.idle_at.is_none() || r.put_off);
        let doubts = || !quiet && w.replication.lock(w).repair_outcome().is_none();
        while keeps(w) && comes(&self.state.lock()) || w.replication.lock(w).has_new_ranges_to_punch() || doubts() {
            let turn = w.progress.turn();
            if w.clock.now() >= deadline || w.tickets.is_over() {
                return;
            }
            w.background.wake_now();
            w.wait_for_progress(turn, pause);
        }
    }
}
