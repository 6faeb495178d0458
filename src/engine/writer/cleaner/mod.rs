//! Runs the cleaner, which returns dead log to the file system. [`engine::cleaner`](crate::engine::cleaner) describes
//! how log is reclaimed and why that is safe, and makes the decisions. This module reads and appends the records.
//!
//! The background thread gives the cleaner *turns* ([`Cleaner::run`]). A turn hands freed ranges to the slots
//! (`puncher`), sets the write throttle (`throttle`), and takes as many steps as the pacer's budget allows. A *step*
//! (`step`) reads one [`SpaceFacts`] value from the replicator, and then takes a sample (`sampling`), chooses a unit,
//! or cleans a part of it (`extent`). No step waits for commits, space or checkpoints.
//!
//! The same steps serve requests for space (`requests`, `compact`, `catch_up`), damaged log (`damage`) and
//! re-encryption (`reseal`). The cleaner's state (`state`) is only in memory.
//!
//! Steps read the log under the lock of that state, so they may wait for a disk. Commits and `health` never wait for
//! the lock meanwhile: see [`Cleaner::state_between_steps`].

use crate::base::locks::{Mutex, MutexGuard};
use crate::base::lsn::{Lsn, format};
use crate::engine::checkpoint::freed::{self, LogRange};
use crate::engine::cleaner::allowance::allowance;
use crate::engine::cleaner::pace::{self, CleaningPace, LogSizes, LogUsage, PaceFacts, UNLIMITED};
use crate::engine::format::stripe::STRIPE;
use crate::engine::quorum::epochs::EpochEntry;
use crate::engine::writer::append::Appender;
use crate::engine::writer::checkpoint::{Checkpointer, CleanedLog};
use crate::engine::writer::cleaner::extent::{ExtentCleaner, Relocator};
use crate::engine::writer::cleaner::puncher::Puncher;
use crate::engine::writer::cleaner::state::CleanerState;
use crate::engine::writer::cleaner::tail_merge::TailMerge;
use crate::engine::writer::cleaner::throttle::WriteThrottle;
use crate::engine::writer::cleaner::views::WriterViews;
use crate::engine::writer::member_holds::Members;
use crate::engine::writer::monitor::backup_watch::BackupWatch;
use crate::engine::writer::pacer::{PAUSE, Pace};
use crate::engine::writer::past::timeline::Timeline;
use crate::engine::writer::replication::Replication;
use crate::engine::writer::replicator::facts::SpaceFacts;
use crate::engine::writer::shared::WriterCore;
use crate::error::WriteError;
use crate::health::Space;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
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
mod step;
mod table_search;
pub(crate) mod tail_merge;
pub(super) mod throttle;
pub(crate) mod views;

/// Replaces [`LEAST_DEAD`] when a caller has asked for all space that can be reclaimed. The cleaner then cleans each
/// extent of which at least one byte in this many is dead.
const LEAST_DEAD_ASKED: u64 = 32;
/// While the cleaner waits for something, it rests this many times as long as it last ran.
const REST_FACTOR: u32 = 3;
/// The shortest rest of a cleaner that waits for something.
const REST_MIN: Duration = Duration::from_millis(5);
/// The cleaner rests in proportion to how long it last ran, counting at most this time. A longer run means that a disk
/// hung or the process was stopped.
const TOOK_MAX: Duration = Duration::from_millis(200);
/// Deferred cleaning starts this long after the last commit.
const DEFERRAL: Duration = Duration::from_millis(500);
/// Deferred cleaning starts this long after the last commit if extra dead log has accumulated (see `allowance`).
/// Cleaning all that log is much work, so a short pause between commits must not trigger it.
const DEFERRAL_IN_ALLOWANCE: Duration = Duration::from_secs(30);
/// The longest time for which log is left alone because its pages are about to be freed.
const SPARED_MAX: Duration = Duration::from_secs(120);
/// The cleaner's pause after a step that failed, or that waits for something that may take long.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// A rough estimate of the bytes that a page's deltas add to its image.
const DELTA_BYTES_PER_PAGE: u64 = 512;
/// The maximum number of steps that the cleaner takes each time it runs.
const TURN_STEPS_MAX: usize = 16;
/// Each time the cleaner runs, it starts no further step after this time.
const TURN_TIME_MAX: Duration = Duration::from_millis(5);
/// How soon the cleaner checks again whether tail files are merged.
const MERGE_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// After the volume runs out of space, the cleaner cleans single frames instead of whole extents for this long.
const LOW_SPACE_FOR: Duration = Duration::from_secs(10);

/// The number of bytes that are cleaned as one unit when the disks are full. The unit is normally a frame. It is a
/// stripe if any log is erasure coded, because fragments are freed only with their whole stripe.
fn low_space_unit(facts: &SpaceFacts) -> u64 {
    if facts.coding.coded_below.is_none() { format::FRAME } else { STRIPE }
}

/// The result of one step of the cleaner.
enum CleanerStep {
    /// The cleaner's next step can follow at once.
    More,
    /// The cleaner's next step has to wait for VDL, for space, or for another thread.
    Wait,
    /// The cleaner waits, because writes of an earlier process may still reach the disks, or because tail files are
    /// being merged. The wait ends within seconds.
    Settling,
    /// The cleaner cannot continue now, and the wait may be long.
    Later,
    /// A checkpoint must free what was cleaned.
    Checkpoint,
    /// The cleaner has nothing to do.
    Idle,
}

/// The parts of the cleaner's state from which [`Space`] is computed.
#[derive(Clone)]
struct CleanerFigures {
    cleaned: Vec<LogRange>,
    held_by_views: u64,
    skipped: u64,
    sizes: LogSizes,
    relocated_bytes: u64,
    freed_bytes: u64,
}

/// The other components of the writer that the cleaner uses.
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
    /// Set while steps run: the figures from before them.
    stepping: Mutex<Option<CleanerFigures>>,
    /// A commit has asked for space, and the state does not show that yet.
    is_space_wanted: AtomicBool,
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
            stepping: Mutex::default(),
            is_space_wanted: AtomicBool::new(false),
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

    /// How urgent it is to free the pages that were announced with `spare_from`. The urgency reaches 1 (full speed)
    /// shortly before the cleaner would have to relocate those pages.
    pub fn lag_of_spared(&self) -> f64 {
        *self.spared_lag.lock()
    }

    /// Runs the cleaner for one short time slice (*turn*). Returns the time until it should run again, or `None` if
    /// there is nothing to do.
    pub fn run(&self, now: Duration) -> Option<Duration> {
        if !self.core.options.reclaim || self.core.tickets.is_over() || self.core.reads.closed.load(Ordering::SeqCst) {
            return None;
        }
        let mut state = self.state.lock();
        self.take_request_for_space(&mut state);
        let punch_in = self.puncher.punch(&mut state, now);
        if now < state.pace.rests_until {
            return punch_in.into_iter().chain([state.pace.rests_until - now]).min();
        }
        if state.pace.is_deferred && self.deferral_left(&state).is_none() {
            state.pace.is_deferred = false;
            state.pace.idle_at = None;
        }
        let facts = self.replication.space_facts();
        state.pace.allowance = self.allowance(&state, &facts);
        let announced = *self.spared.lock();
        // Measuring the log walks all retained ranges. An idle cleaner skips it, because the result would have no effect.
        let usage = if state.is_under_way() || announced.is_some() {
            self.log_usage(&state, &facts)
        } else {
            LogUsage::default()
        };
        let pace = self.pace(&state, usage, now);
        self.throttle.set(pace.credit);
        let budget = self.core.pace(pace.lag);
        if budget == Pace::Wait && state.extent.is_some() {
            return Some(PAUSE);
        }
        self.update_spared(&mut state, announced, &pace, now);
        *self.stepping.lock() = Some(self.figures(&state));
        let step = self.take_steps(&mut state, &facts, budget, pace.lag, now);
        *self.stepping.lock() = None;
        if pace.credit == 0 {
            self.core.progress.moved();
        }
        state.pace.stuck_at = None;
        let took = self.core.clock.now().saturating_sub(now).min(TOOK_MAX);
        let rest = match step {
            Ok(CleanerStep::More) => Duration::ZERO,
            Ok(CleanerStep::Idle) if state.pace.is_deferred => {
                return punch_in.into_iter().chain([self.deferral_left(&state).unwrap_or_default()]).min();
            }
            Ok(CleanerStep::Idle) => return punch_in,
            Ok(CleanerStep::Wait | CleanerStep::Checkpoint) => REST_MIN.max(took * REST_FACTOR),
            Ok(CleanerStep::Settling) => MERGE_POLL_INTERVAL,
            Ok(CleanerStep::Later) | Err(_) => {
                state.pace.stuck_at = Some(self.appender.progress());
                self.throttle.set(UNLIMITED);
                RETRY_DELAY
            }
        };
        state.pace.rests_until = self.core.clock.now() + rest;
        drop(state);
        if matches!(step, Ok(CleanerStep::Checkpoint)) {
            self.checkpointer.begin();
        }
        punch_in.into_iter().chain([rest.max(Duration::from_millis(1))]).min()
    }

    /// Runs cleaner steps for one time slice, which began at `begun`, and charges them to the budget for background
    /// work. `facts` are for the first step. Returns the result of the last step.
    fn take_steps(
        &self,
        state: &mut CleanerState,
        facts: &SpaceFacts,
        budget: Pace,
        lag: f64,
        begun: Duration,
    ) -> Result<CleanerStep, WriteError> {
        state.pace.turn_bytes = if budget == Pace::FullSpeed { None } else { Some(budget.limit(usize::MAX)) };
        let relocated_before = state.relocated_bytes;
        let mut step = self.step(state, facts);
        for _ in 1..TURN_STEPS_MAX {
            let relocated = state.relocated_bytes - relocated_before;
            let is_spent = state.pace.turn_bytes.is_some_and(|limit| relocated >= limit as u64);
            if is_spent || !matches!(step, Ok(CleanerStep::More)) || self.core.clock.now() > begun + TURN_TIME_MAX {
                break;
            }
            step = self.step(state, &self.replication.space_facts());
        }
        if state.pace.turn_bytes.take().is_some() {
            self.core.pacer.spend(state.relocated_bytes - relocated_before, lag);
        }
        step
    }

    fn log_usage(&self, state: &CleanerState, facts: &SpaceFacts) -> LogUsage {
        let bytes = freed::bytes_in(&facts.kept, Lsn::NONE, self.core.log_buffer.tail());
        LogUsage { bytes, needed_bytes: self.needed_bytes(state) }
    }

    /// The bytes of log that cannot be reclaimed, because past states or the backup need them.
    fn needed_bytes(&self, state: &CleanerState) -> u64 {
        let past = self.timeline.retention().retained_bytes();
        past.window + past.pins + state.estimate.skipped + state.estimate.unshipped
    }

    /// Gathers the inputs of [`pace::decide`], and returns its result.
    fn pace(&self, state: &CleanerState, usage: LogUsage, now: Duration) -> CleaningPace {
        pace::decide(&PaceFacts {
            sizes: self.sizes(state),
            usage,
            is_under_way: state.is_under_way(),
            is_awaited: state.request.is_pending() || state.extent.as_ref().is_some_and(ExtentCleaner::is_damaged),
            is_low_on_space: now < state.pace.low_space_until,
        })
    }

    /// Decides whether the cleaner keeps skipping log whose pages are about to be freed, as `spare_from` has asked it
    /// to.
    fn update_spared(
        &self,
        state: &mut CleanerState,
        announced: Option<(Lsn, Duration)>,
        pace: &CleaningPace,
        now: Duration,
    ) {
        let mut spared = None;
        if let Some((from, until)) = announced {
            *self.spared_lag.lock() = pace.spared_lag;
            if now < until && !state.pace.is_catching_up && pace.may_spare {
                spared = Some(from);
            }
        }
        if state.pace.spared.is_some() && state.pace.spared != spared {
            state.pace.idle_at = None;
        }
        state.pace.spared = spared;
    }

    /// How much longer cleaning may be deferred. None once commits have paused.
    fn deferral_left(&self, state: &CleanerState) -> Option<Duration> {
        if self.only_reads() {
            return Some(DEFERRAL_IN_ALLOWANCE);
        }
        let last_commit_us = self.appender.last_commit_us();
        if last_commit_us == 0 || state.pace.is_catching_up {
            return None;
        }
        let deferral = if state.pace.uses_allowance { DEFERRAL_IN_ALLOWANCE } else { DEFERRAL };
        (Duration::from_micros(last_commit_us) + deferral).checked_sub(self.core.clock.now())
    }

    /// Whether the volume is open as a store that has committed nothing. Such a store leaves freeing and cleaning to a
    /// process that commits.
    fn only_reads(&self) -> bool {
        self.appender.last_commit_us() == 0 && (self.core.options.is_store || self.free_step.lock().is_some())
    }

    /// How many bytes of extra dead log may accumulate while cleaning is deferred: see [`allowance`]. It is zero for a
    /// volume with a size limit or `eager_reclaim`.
    fn allowance(&self, state: &CleanerState, facts: &SpaceFacts) -> u64 {
        let options = &self.core.options;
        if options.eager_reclaim || options.extents_max() < format::EXTENTS_MAX {
            return 0;
        }
        allowance(state.estimate.total.live, facts.spare_bytes.unwrap_or(0))
    }

    /// Locks the cleaner's state. While steps run, returns the figures from before them instead.
    fn state_between_steps(&self) -> Result<MutexGuard<'_, CleanerState>, CleanerFigures> {
        loop {
            if let Some(figures) = &*self.stepping.lock() {
                return Err(figures.clone());
            }
            if let Some(state) = self.state.try_lock_for(Duration::from_millis(1)) {
                return Ok(state);
            }
        }
    }

    fn figures(&self, state: &CleanerState) -> CleanerFigures {
        CleanerFigures {
            cleaned: state.queue.waiting().collect(),
            held_by_views: state.queue.held(),
            skipped: state.estimate.skipped,
            sizes: self.sizes(state),
            relocated_bytes: state.relocated_bytes,
            freed_bytes: state.freed_bytes,
        }
    }

    /// Splits the log's size into categories, such as live, dead and pinned bytes.
    pub fn space(&self) -> Space {
        let kept = self.replication.space_facts().kept;
        let CleanerFigures { cleaned, held_by_views, skipped, sizes, relocated_bytes, freed_bytes } =
            self.state_between_steps().map_or_else(|before| before, |state| self.figures(&state));
        let held_by_views = held_by_views + self.replication.lock().punching().bytes_held();
        let cleaned: u64 = cleaned.iter().map(|run| freed::bytes_in(&kept, run.from, run.to)).sum();
        let past = self.timeline.retention().retained_bytes();
        let pinned = cleaned + held_by_views + past.window + past.pins + skipped;
        let allocated = freed::bytes_in(&kept, Lsn::NONE, self.core.log_buffer.tail()) + held_by_views;
        let estimate = sizes.estimate;
        let dead = estimate.kept.saturating_sub(estimate.live + skipped).min(allocated.saturating_sub(pinned));
        Space {
            allocated,
            live: allocated.saturating_sub(dead + pinned),
            dead,
            pinned,
            moved: relocated_bytes,
            given_back: freed_bytes,
            reserve: sizes.reserve(),
        }
    }

    /// Runs one step of the cleaner, for tests. Returns whether pages are about to be relocated.
    #[cfg(all(test, feature = "sim"))]
    pub fn single_step(&self) -> Result<bool, WriteError> {
        let mut state = self.state.lock();
        self.step(&mut state, &self.replication.space_facts())?;
        Ok(state.extent.as_ref().is_some_and(ExtentCleaner::writes))
    }

    /// Hands freed ranges to the slots. Returns whether a slot can punch something now.
    pub fn punches_now(&self, now: Duration) -> bool {
        self.puncher.punch(&mut self.state.lock(), now);
        self.puncher.is_ready(now)
    }

    /// The number of bytes of log that are cleaned as one unit.
    fn unit(&self, state: &CleanerState) -> u64 {
        if state.estimate.unit > 0 { state.estimate.unit } else { self.core.options.reclaim_unit }
    }

    fn sizes(&self, state: &CleanerState) -> LogSizes {
        LogSizes {
            estimate: state.estimate.total,
            unit: self.unit(state),
            allowance: state.pace.allowance,
            checkpoint_bytes: self.core.options.checkpoint_bytes,
        }
    }

    /// An upper bound on the live bytes below the redo point.
    fn live_bytes_max(&self) -> u64 {
        self.pages_at_most() * (u64::from(self.core.geometry.page_size) + DELTA_BYTES_PER_PAGE)
    }

    /// An upper bound on the number of pages that existed at the redo point.
    pub fn pages_at_most(&self) -> u64 {
        let pages = self.checkpointer.pages() + self.core.reads.pages.map().root.pending.changes();
        pages.min(self.appender.next_page())
    }

    /// Whether the log consists of too many separate ranges. Each epoch adds one, however short it was.
    fn has_too_many_ranges(&self, kept: &[EpochEntry]) -> bool {
        kept.len() > self.core.options.epochs_told
    }

    /// Gives the simulator's checks access to the cleaner's state.
    #[cfg(feature = "sim")]
    pub fn state(&self) -> impl std::ops::Deref<Target = CleanerState> {
        self.state.lock()
    }

    /// See [`CleanerState::freed_since`].
    pub fn freed_since(&self, generation: u64) -> bool {
        self.state.lock().freed_since(generation)
    }
}
