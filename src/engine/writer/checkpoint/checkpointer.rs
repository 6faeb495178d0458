//! Decides when a checkpoint begins, drives the one under way beside commits, and lets callers wait for one.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::Lsn;
use crate::engine::page::cache::PageIndex;
use crate::engine::page::overlay::Layer;
use crate::engine::writer::checkpoint::{Checkpoint, CheckpointStep};
use crate::engine::writer::past::rewind::RetentionChange;
use crate::engine::writer::{Writer, WriterCore};
use crate::error::{HistoryError, WriteError};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// Commits were made within this time: a checkpoint gives way to them.
const ACTIVE: Duration = Duration::from_millis(100);
/// Bytes of a checkpoint that may be appended beside commits before they are durable.
const BESIDE: u64 = 32 << 10;
/// How often a thread that waits for a checkpoint looks again.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The changes that a checkpoint writes to the page table.
pub(crate) struct FrozenLayer {
    /// The new redo point.
    pub redo: Lsn,
    pub layer: Arc<Layer>,
    /// The page index, with a new, empty layer for later changes.
    pub map: PageIndex,
    /// The lowest and the highest wall clock of the MTRs since the checkpoint before.
    pub stamps: (u64, u64),
}

/// The checkpoint under way, and what the last one left.
pub(crate) struct Checkpointer {
    pub running: Mutex<Option<Checkpoint>>,
    /// The redo point of the newest manifest.
    pub redo: AtomicU64,
    /// Pages that existed as of the newest manifest.
    pub pages: AtomicU64,
    /// The open went on from a rewind that no superblock names: only the log tells of it until a checkpoint ends.
    pub unnamed: AtomicBool,
    /// Steps that failed because a node of the page table could not be read.
    errors: AtomicU64,
}

impl Checkpointer {
    pub fn new(redo: Lsn, pages: u64, unnamed: bool) -> Checkpointer {
        Checkpointer {
            running: Mutex::new(None),
            redo: AtomicU64::new(redo.0),
            pages: AtomicU64::new(pages),
            unnamed: AtomicBool::new(unnamed),
            errors: AtomicU64::new(0),
        }
    }

    /// Begins a checkpoint, unless one is under way.
    pub fn begin(&self, w: &Writer) {
        let mut running = self.running.lock();
        if running.is_none() && !w.key_store().is_locked() {
            *running = Checkpoint::begin(w);
        }
    }

    /// Takes the checkpoint under way as far as it can go without waiting. Returns whether one is still under way.
    pub fn drive(&self, w: &Writer) -> bool {
        let mut running = self.running.lock();
        let Some(checkpoint) = running.as_mut() else { return false };
        // The number of steps is bounded: the next turn of the background thread goes on.
        for _ in 0..512 {
            match checkpoint.step(w) {
                // Commits that come now wait for what the checkpoint has appended, so it appends no more until that is
                // durable.
                Ok(CheckpointStep::More) if self.gives_way(w) && w.log_buffer.tail() > w.tickets.vdl() + BESIDE => {
                    w.replication.poll_soon(w);
                    return true;
                }
                Ok(CheckpointStep::More) => (),
                Ok(CheckpointStep::Wait) => return true,
                Ok(CheckpointStep::Done) => {
                    *running = None;
                    drop(running);
                    w.progress.moved();
                    return false;
                }
                // The volume has ended, so the checkpoint cannot be finished.
                Err(WriteError::ReadOnly(_) | WriteError::Closed | WriteError::Undecodable(_)) => return false,
                // A node of the page table has no good copy. The frozen layer stays, and the next turn tries again.
                Err(_) => {
                    self.errors.fetch_add(1, Ordering::Relaxed);
                    return true;
                }
            }
        }
        true
    }

    /// The checkpoint gives way to commits: there are some, and the next checkpoint is not due yet.
    fn gives_way(&self, w: &Writer) -> bool {
        let last = Duration::from_micros(w.appender.last_commit_us.load(Ordering::Relaxed));
        let active = !last.is_zero() && w.clock.now() < last + ACTIVE;
        let log = w.log_buffer.published().0.saturating_sub(self.redo.load(Ordering::Relaxed));
        let late = log > 2 * w.options.checkpoint_bytes || self.overlay_is_full(w);
        active && !late && !w.timeline.is_on() && !w.reads.closed.load(Ordering::SeqCst)
    }

    /// Enough has changed since the last checkpoint.
    pub fn is_due(&self, w: &Writer) -> bool {
        if w.tickets.is_over() || w.reads.closed.load(Ordering::SeqCst) {
            return false;
        }
        let map = w.reads.pages.map();
        let log = w.log_buffer.published().0.saturating_sub(self.redo.load(Ordering::Relaxed));
        let pages = map.current.pages() > 0;
        pages && (log > w.options.checkpoint_bytes || map.current.bytes() > w.options.overlay_bytes / 2)
            || self.has_many_epochs(w)
    }

    /// More epochs have begun since the redo point than a superblock should list. After a checkpoint its manifest lists
    /// them.
    pub fn has_many_epochs(&self, w: &Writer) -> bool {
        let entries = w.replication.lock(w).history().since(Lsn(self.redo.load(Ordering::Relaxed))).len();
        entries > crate::engine::format::superblock::ENTRIES_MAX / 2
    }

    /// Both layers of the overlay are full: nothing may be appended until the older one is in the page table.
    pub fn overlay_is_full(&self, w: &WriterCore) -> bool {
        let map = w.reads.pages.map();
        map.frozen.is_some() && map.current.bytes() > w.options.overlay_bytes
    }

    /// Freezes the current layer for a checkpoint, and puts an empty one in its place. The redo point is the log's end.
    /// None if a layer is frozen already.
    pub fn freeze(&self, w: &Writer) -> Option<FrozenLayer> {
        let mut append = w.log_buffer.lock();
        let map = w.reads.pages.map();
        if map.frozen.is_some() {
            return None;
        }
        seeded_bug!(RedoNotAtGroup: return Some(Self::replace_layer(w, &map, append.tail())));
        // The redo point must be the start of a group, because a scan can start nowhere else.
        append.close_group();
        Some(Self::replace_layer(w, &map, append.tail()))
    }

    /// Under the append lock.
    fn replace_layer(w: &Writer, map: &PageIndex, redo: Lsn) -> FrozenLayer {
        let layer = map.current.clone();
        let next = PageIndex { current: Arc::new(Layer::new()), frozen: Some(layer.clone()), ..map.clone() };
        w.reads.pages.set_map(next.clone());
        FrozenLayer { redo, layer, map: next, stamps: w.timeline.take_stamps() }
    }

    /// Begins the caller's own checkpoint. Returns the generation of the page index, which changes when the checkpoint
    /// ends. None if another checkpoint is under way.
    pub fn begin_alone(
        &self,
        w: &Writer,
        begin: impl FnOnce() -> Result<Option<Checkpoint>, HistoryError>,
    ) -> Result<Option<u64>, HistoryError> {
        let mut running = self.running.lock();
        // Under the lock no other checkpoint can end meanwhile.
        let map = w.reads.pages.map();
        if running.is_some() || map.frozen.is_some() {
            return Ok(None);
        }
        *running = begin()?;
        Ok(running.as_ref().map(|_| map.generation))
    }

    /// Takes a checkpoint with a change of the retention, and waits for its end. Its manifest is then as durable as a
    /// commit.
    pub fn take_with(&self, w: &Writer, change: RetentionChange, deadline: Duration) -> Result<(), HistoryError> {
        let (mut change, mut before) = (Some(change), None);
        let taken = self.wait(w, deadline, || {
            if before.is_none() {
                before = self.begin_alone(w, || Checkpoint::begin_with(w, change.take()))?;
            }
            Ok(before.filter(|before| w.reads.pages.map().generation > *before).map(|_| ()))
        });
        taken.map_err(|e| if before.is_some() { e.after_begin() } else { e })
    }

    /// Calls `check` until it returns a value, while the background thread drives checkpoints.
    pub fn wait<R>(
        &self,
        w: &Writer,
        deadline: Duration,
        mut check: impl FnMut() -> Result<Option<R>, HistoryError>,
    ) -> Result<R, HistoryError> {
        let errors = self.errors.load(Ordering::Relaxed);
        loop {
            let turn = w.progress.turn();
            w.check_open()?;
            w.key_store().check_key()?;
            if let Some(found) = check()? {
                return Ok(found);
            }
            if w.clock.now() >= deadline {
                let why = if self.errors.load(Ordering::Relaxed) > errors {
                    "a part of the page table cannot be read; run `quorate verify`, or `quorate backup verify` for a restore"
                } else {
                    "are there four slots with free space?"
                };
                return Err(HistoryError::Late(format!("no checkpoint could be completed: {why}")));
            }
            w.background.wake_now();
            if w.tickets.vdl() < w.appender.appended() {
                w.replication.wait_decided(w, w.appender.appended(), POLL_INTERVAL);
            } else {
                w.wait_for_progress(turn, POLL_INTERVAL);
            }
        }
    }
}
