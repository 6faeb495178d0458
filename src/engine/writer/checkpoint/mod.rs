//! Runs the writer's checkpoints. [`engine::checkpoint`](crate::engine::checkpoint) describes when a checkpoint starts,
//! its steps, and why a crash is safe at each. This module appends the records. A checkpoint is also how log is freed,
//! and how snapshots, the history window and rewinds (`rewind`) take effect.
//!
//! At most one checkpoint runs at a time. The background thread drives it in small steps (`steps`) that share the
//! pacer's budget, while commits continue. Until it ends, reads consult both the frozen layer of the overlay and the
//! new one. At its end, the freed ranges go to the cleaner, which has them punched.

#[cfg(test)]
mod cost;
pub(crate) mod rewind;
pub(crate) mod steps;

use crate::base::bugs::seeded_bug;
use crate::base::locks::Mutex;
use crate::base::lsn::Lsn;
use crate::engine::checkpoint::freed::{FreedRanges, LogRange};
use crate::engine::page::cache::PageIndex;
use crate::engine::page::overlay::Layer;
use crate::engine::page::views::ReadPoint;
use crate::engine::seal::keyring::KeyList;
use crate::engine::writer::append::Appender;
use crate::engine::writer::checkpoint::rewind::Rewind;
use crate::engine::writer::checkpoint::steps::{Checkpoint, CheckpointStep};
use crate::engine::writer::member_holds::Members;
use crate::engine::writer::pacer::Pace;
use crate::engine::writer::past::retention_change::RetentionChange;
use crate::engine::writer::past::timeline::Timeline;
use crate::engine::writer::replication::Replication;
use crate::engine::writer::shared::WriterCore;
use crate::error::{HistoryError, WriteError};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// How often a thread that waits for a checkpoint checks again.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The changes that a checkpoint writes to the page table.
struct FrozenLayer {
    /// The new redo point.
    redo: Lsn,
    layer: Arc<Layer>,
    /// The page index, with a new, empty layer for later changes.
    map: PageIndex,
    /// The earliest and latest wall-clock times of the MTRs since the previous checkpoint.
    stamps: (u64, u64),
}

/// The manifest that the superblocks reference when the volume is opened.
pub(crate) struct LastManifest {
    pub redo: Lsn,
    pub pages: u64,
    /// True if the newest state has a later manifest than this one, and no superblock references that later manifest.
    pub is_unreferenced: bool,
    pub keys: Option<KeyList>,
}

/// The cleaner, as a checkpoint sees it.
pub(crate) trait CleanedLog: Send {
    /// Cleaned ranges that a checkpoint with this redo point can free.
    fn ready(&self, redo: Lsn) -> Vec<LogRange>;

    /// Removes ranges from the cleaner's queue once a manifest that the superblocks reference lists them as cleaned.
    fn confirm_cleaned(&mut self, runs: &[LogRange]);

    /// Makes the cleaner look again at the log that it has skipped, because a past state that kept it has ended.
    fn revisit_skipped(&mut self);

    /// Whether a checkpoint has freed log that a page index of this generation may need.
    fn freed_since(&self, generation: u64) -> bool;

    /// The volume was rewound: everything that was known about live data belongs to another state.
    fn reset_after_rewind(&mut self);

    /// Records the ranges of the log that a checkpoint has freed, once the superblocks reference its manifest. Page
    /// indexes from `generation` on do not need these ranges.
    fn mark_freed(&mut self, runs: &[LogRange], freed: &FreedRanges, generation: u64);
}

/// The running checkpoint, and the results of the last one.
pub(crate) struct Checkpointer {
    core: Arc<WriterCore>,
    replication: Arc<Replication>,
    appender: Arc<Appender>,
    timeline: Arc<Timeline>,
    members: Arc<Members>,
    cleaner_state: Arc<Mutex<dyn CleanedLog>>,
    running: Mutex<Option<Checkpoint>>,
    /// The redo point of the newest manifest.
    redo: AtomicU64,
    /// The number of pages that existed as of the newest manifest.
    pages: AtomicU64,
    /// True if the volume was opened from a manifest that no superblock references, which can happen after a rewind.
    /// The next checkpoint clears this flag.
    is_unreferenced: AtomicBool,
    /// The number of checkpoint steps that failed because a node of the page table could not be read.
    errors: AtomicU64,
    /// A caller counts as waiting for a checkpoint until this time, in microseconds.
    awaited_until_us: AtomicU64,
    /// The keys listed in the manifest that the superblocks reference.
    referenced_keys: Mutex<Option<KeyList>>,
}

impl Checkpointer {
    pub fn new(
        core: Arc<WriterCore>,
        replication: Arc<Replication>,
        appender: Arc<Appender>,
        timeline: Arc<Timeline>,
        members: Arc<Members>,
        cleaner_state: Arc<Mutex<dyn CleanedLog>>,
        last: LastManifest,
    ) -> Checkpointer {
        Checkpointer {
            core,
            replication,
            appender,
            timeline,
            members,
            cleaner_state,
            running: Mutex::new(None),
            redo: AtomicU64::new(last.redo.0),
            pages: AtomicU64::new(last.pages),
            is_unreferenced: AtomicBool::new(last.is_unreferenced),
            errors: AtomicU64::new(0),
            awaited_until_us: AtomicU64::new(0),
            referenced_keys: Mutex::new(last.keys),
        }
    }

    /// The redo point of the newest manifest.
    pub fn redo(&self) -> Lsn {
        Lsn(self.redo.load(Ordering::Relaxed))
    }

    /// The pages that existed as of the newest manifest.
    pub fn pages(&self) -> u64 {
        self.pages.load(Ordering::Relaxed)
    }

    /// Whether these keys are listed in the manifest to which the superblocks refer.
    pub fn has_referenced(&self, keys: &KeyList) -> bool {
        self.referenced_keys.lock().as_ref() == Some(keys)
    }

    /// The checkpoint under way. None begins or ends until this is dropped.
    pub fn running(&self) -> impl std::ops::Deref<Target = Option<Checkpoint>> {
        self.running.lock()
    }

    /// Makes `checkpoint` the running checkpoint. This even replaces a running rewind, although no superblock
    /// references the rewind's manifest yet.
    #[cfg(all(test, feature = "sim"))]
    pub fn replace_running(&self, checkpoint: Checkpoint) {
        *self.running.lock() = Some(checkpoint);
    }

    /// Whether a checkpoint is under way. It does not wait for a thread that drives one.
    pub fn is_running(&self) -> bool {
        self.running.try_lock().is_none_or(|running| running.is_some())
    }

    /// Whether a checkpoint is under way, or has something to write.
    pub fn has_work(&self) -> bool {
        let map = self.core.reads.pages.map();
        let under_way = self.running.lock().is_some();
        // A checkpoint is also needed if no superblock references the manifest of a rewind yet. After a clean close the
        // next opener does not scan the log, so it would miss that rewind.
        let is_unreferenced = self.is_unreferenced.load(Ordering::SeqCst);
        seeded_bug!(RewindUnnamed: is_unreferenced = false);
        under_way || is_unreferenced || map.frozen.is_some() || map.current.pages() > 0 || self.has_many_epochs()
    }

    /// Begins a checkpoint, unless one is under way.
    pub fn begin(&self) {
        let mut running = self.running.lock();
        if running.is_none() && !self.core.key_store().is_locked() {
            *running = Checkpoint::begin(self);
        }
    }

    /// Takes the checkpoint under way as far as it can go without waiting. Returns whether one is still under way.
    pub fn drive(&self) -> bool {
        let mut running = self.running.lock();
        let Some(checkpoint) = running.as_mut() else { return false };
        let lag = self.lag();
        // Take a limited number of steps. The background thread continues the checkpoint in its next iteration.
        for _ in 0..512 {
            let pace = self.core.pace(lag);
            if pace == Pace::Wait {
                self.replication.poll_soon();
                return true;
            }
            let tail = self.core.log_buffer.tail();
            let step = checkpoint.step(self);
            if pace != Pace::FullSpeed {
                self.core.pacer.spend(self.core.log_buffer.tail().0.saturating_sub(tail.0), lag);
            }
            match step {
                Ok(CheckpointStep::More) => (),
                Ok(CheckpointStep::Wait) => return true,
                Ok(CheckpointStep::Done) => {
                    *running = None;
                    drop(running);
                    self.core.progress.moved();
                    return false;
                }
                // The volume has ended, so the checkpoint cannot be finished.
                Err(WriteError::ReadOnly(_) | WriteError::Closed | WriteError::Undecodable(_)) => return false,
                // A node of the page table has no good copy. The overlay's frozen layer is kept, and the background
                // thread tries the checkpoint again later.
                Err(_) => {
                    self.errors.fetch_add(1, Ordering::Relaxed);
                    return true;
                }
            }
        }
        true
    }

    /// How urgent the running checkpoint is, for the pacing of background work. The value reaches 1 (full speed) when
    /// the next checkpoint is due.
    fn lag(&self) -> f64 {
        if self.core.overlay_is_full() || self.timeline.is_on() || self.core.reads.closed.load(Ordering::SeqCst) {
            return 1.0;
        }
        let log = self.core.log_buffer.published().0.saturating_sub(self.redo().0);
        let is_awaited = self.core.clock.now() < Duration::from_micros(self.awaited_until_us.load(Ordering::Relaxed));
        (log as f64 / (2.0 * self.core.options.checkpoint_bytes as f64)).max(if is_awaited { 0.95 } else { 0.6 })
    }

    /// Whether enough has changed since the last checkpoint to start another.
    pub fn is_due(&self) -> bool {
        if self.core.tickets.is_over() || self.core.reads.closed.load(Ordering::SeqCst) {
            return false;
        }
        let map = self.core.reads.pages.map();
        let log = self.core.log_buffer.published().0.saturating_sub(self.redo().0);
        let pages = map.current.pages() > 0;
        pages && (log > self.core.options.checkpoint_bytes || map.current.bytes() > self.core.options.overlay_bytes / 2)
            || self.has_many_epochs()
    }

    /// Whether more epochs have begun since the redo point than a superblock should list. A checkpoint moves them to
    /// its manifest.
    fn has_many_epochs(&self) -> bool {
        let entries = self.replication.lock().copies().history().since(self.redo()).len();
        entries > crate::engine::format::superblock::ENTRIES_MAX / 2
    }

    /// Freezes the overlay's current layer for a checkpoint, and puts an empty layer in its place. The checkpoint's
    /// redo point is the end of the log. None if a layer is frozen already.
    fn freeze(&self) -> Option<FrozenLayer> {
        let mut append = self.core.log_buffer.lock();
        let map = self.core.reads.pages.map();
        if map.frozen.is_some() {
            return None;
        }
        seeded_bug!(RedoNotAtGroup: return Some(self.replace_layer(&map, append.tail())));
        // The redo point must be the start of a group, because a scan can start nowhere else.
        append.close_group();
        Some(self.replace_layer(&map, append.tail()))
    }

    /// Replaces the overlay's current layer with an empty one. The caller holds the append lock.
    fn replace_layer(&self, map: &PageIndex, redo: Lsn) -> FrozenLayer {
        let layer = map.current.clone();
        let next = PageIndex { current: Arc::new(Layer::new()), frozen: Some(layer.clone()), ..map.clone() };
        self.core.reads.pages.set_map(next.clone());
        FrozenLayer { redo, layer, map: next, stamps: self.timeline.take_stamps() }
    }

    /// Begins the caller's own checkpoint. Returns the generation of the page index, which changes when the checkpoint
    /// ends. None if another checkpoint is under way.
    pub fn begin_alone(
        &self,
        begin: impl FnOnce() -> Result<Option<Checkpoint>, HistoryError>,
    ) -> Result<Option<u64>, HistoryError> {
        let mut running = self.running.lock();
        // While `running` is locked no checkpoint can end, so the page index stays current.
        let map = self.core.reads.pages.map();
        if running.is_some() || map.frozen.is_some() {
            return Ok(None);
        }
        *running = begin()?;
        Ok(running.as_ref().map(|_| map.generation))
    }

    /// Takes a checkpoint that changes which past states are retained, and waits for its end. Its manifest is then as
    /// durable as a commit.
    pub fn take_with(&self, change: RetentionChange, deadline: Duration) -> Result<(), HistoryError> {
        let mut change = Some(change);
        let mut before = None;
        let taken = self.wait(deadline, || {
            if before.is_none() {
                before = self.begin_alone(|| Checkpoint::begin_with(self, change.take()))?;
            }
            Ok(before.filter(|before| self.core.reads.pages.map().generation > *before).map(|_| ()))
        });
        taken.map_err(|error| if before.is_some() { error.after_begin() } else { error })
    }

    /// Calls `check` until it returns a value, while the background thread drives checkpoints.
    pub fn wait<R>(
        &self,
        deadline: Duration,
        mut check: impl FnMut() -> Result<Option<R>, HistoryError>,
    ) -> Result<R, HistoryError> {
        let errors = self.errors.load(Ordering::Relaxed);
        loop {
            let turn = self.core.progress.turn();
            self.core.check_open()?;
            self.core.key_store().check_key()?;
            if let Some(found) = check()? {
                return Ok(found);
            }
            if self.core.clock.now() >= deadline {
                let why = if self.errors.load(Ordering::Relaxed) > errors {
                    "part of the page table cannot be read; run `quorate verify`, or `quorate backup verify` for a restore"
                } else {
                    "are there four slots with free space?"
                };
                return Err(HistoryError::Late(format!("no checkpoint could be completed: {why}")));
            }
            let until = self.core.clock.now() + 4 * POLL_INTERVAL;
            self.awaited_until_us.store(until.as_micros() as u64, Ordering::Relaxed);
            self.core.background.wake_now();
            if self.core.tickets.vdl() < self.appender.appended() {
                self.replication.wait_decided(self.appender.appended(), POLL_INTERVAL);
            } else {
                self.core.wait_for_progress(turn, POLL_INTERVAL);
            }
        }
    }

    /// Makes an older state the current one. Returns the address of the replaced state, with which the rewind can be
    /// undone.
    pub fn rewind(&self, view: ReadPoint, lsn: Lsn, deadline: Duration) -> Result<Lsn, HistoryError> {
        let mut rewind = Rewind::begin(self, view, lsn)?;
        self.wait(deadline, || rewind.step(self)).map_err(|error| {
            let is_canceled = rewind.give_up(self);
            if is_canceled {
                error
            } else {
                HistoryError::Late("it is in the log, and takes effect once four slots have it".into())
            }
        })
    }
}
