//! The volume's timeline: which past states are kept, and whether the volume is being rewound.

use crate::base::locks::Mutex;
use crate::base::lsn::Lsn;
use crate::engine::checkpoint::retention::Retention;
use crate::engine::writer::shared::WriterCore;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The retained past states, and the state of rewinds.
pub(crate) struct Timeline {
    /// Past states that are kept.
    retention: Mutex<Retention>,
    /// The volume is being rewound: only the rewind appends.
    on: AtomicBool,
    /// The number of [`PagePause`]s.
    pauses: AtomicU64,
    /// Counts rewinds since the volume was opened. It reveals an MTR that began before the last rewind.
    timeline: AtomicU64,
    /// Whether a rewind is under way. Only one may run at a time.
    taken: AtomicBool,
    /// The end of the log when the rewind started.
    from: AtomicU64,
    /// The end of the last rewind's manifest, once it is in the log. From then on, that rewind cannot be canceled.
    end: AtomicU64,
    /// The earliest and latest wall-clock times of MTRs since the newest checkpoint began. They change under the append
    /// lock.
    low: AtomicU64,
    high: AtomicU64,
    /// The time on the volume's monotonic clock at the open, in microseconds.
    age_us: u64,
}

/// Keeps commits and the cleaner from appending pages until it is dropped.
pub(crate) struct PagePause<'a>(&'a AtomicU64);

impl Drop for PagePause<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Timeline {
    pub fn new(retention: Retention, (low, high): (u64, u64), age_us: u64) -> Timeline {
        let on = AtomicBool::new(false);
        let taken = AtomicBool::new(false);
        let (pauses, timeline, from, end) = Default::default();
        Timeline {
            retention: Mutex::new(retention),
            on,
            taken,
            pauses,
            timeline,
            from,
            end,
            low: low.into(),
            high: high.into(),
            age_us,
        }
    }

    /// Starts a rewind, which pauses all other page changes. Returns false if another rewind is under way. The caller
    /// holds the append lock.
    pub fn start_rewind(&self, tail: Lsn) -> bool {
        if self.taken.swap(true, Ordering::SeqCst) {
            return false;
        }
        self.from.store(tail.0, Ordering::SeqCst);
        self.on.store(true, Ordering::SeqCst);
        true
    }

    /// The end of the log when the rewind started.
    pub fn rewind_from(&self) -> Lsn {
        Lsn(self.from.load(Ordering::SeqCst))
    }

    /// Ends a rewind, so that commits can append again.
    pub fn end_rewind(&self) {
        self.on.store(false, Ordering::SeqCst);
        self.taken.store(false, Ordering::SeqCst);
    }

    pub fn pause_pages(&self) -> PagePause<'_> {
        self.pauses.fetch_add(1, Ordering::SeqCst);
        PagePause(&self.pauses)
    }

    pub fn is_on(&self) -> bool {
        self.on.load(Ordering::SeqCst)
    }

    pub fn timeline(&self) -> u64 {
        self.timeline.load(Ordering::SeqCst)
    }

    /// Whether a rewind or a pause keeps MTRs from being appended. The caller holds the append lock.
    pub fn is_paused(&self) -> bool {
        self.is_on() || self.pauses.load(Ordering::SeqCst) > 0
    }

    /// Records the wall-clock time of an MTR.
    pub fn stamped(&self, wall_us: u64) {
        self.low.fetch_min(wall_us, Ordering::Relaxed);
        self.high.fetch_max(wall_us, Ordering::Relaxed);
    }

    /// The earliest and latest wall-clock times of MTRs since the last call. The caller holds the append lock.
    pub fn take_stamps(&self) -> (u64, u64) {
        (self.low.swap(u64::MAX, Ordering::Relaxed), self.high.swap(0, Ordering::Relaxed))
    }

    /// During a rewind, limits `at` to where the log ended when the rewind began, because readers still see that state.
    /// The caller holds the append lock.
    pub fn cap(&self, at: Lsn) -> Lsn {
        if self.is_on() { at.min(Lsn(self.from.load(Ordering::SeqCst))) } else { at }
    }

    /// Records that the rewind's manifest is in the log, and ends at `end`.
    pub fn appended(&self, end: Lsn) {
        self.end.store(end.0, Ordering::SeqCst);
    }

    /// The end of the last rewind's manifest in the log, if there was a rewind.
    pub fn end(&self) -> Option<Lsn> {
        Some(Lsn(self.end.load(Ordering::SeqCst))).filter(|end| !end.is_none())
    }

    /// Counts a rewind that has taken effect, so that MTRs that began before it are refused. The caller holds the
    /// append lock.
    pub fn reset_after_rewind(&self) {
        self.timeline.fetch_add(1, Ordering::SeqCst);
        self.end_rewind();
    }

    /// The volume's own clock in microseconds. It never goes back.
    pub fn age_us(&self, core: &WriterCore) -> u64 {
        let since = core.clock.now().saturating_sub(core.opened_at);
        self.age_us.saturating_add(u64::try_from(since.as_micros()).unwrap_or(u64::MAX))
    }

    /// The past states that are kept, locked.
    pub fn retention(&self) -> impl std::ops::Deref<Target = Retention> {
        self.retention.lock()
    }

    /// Replaces the retained past states after a checkpoint. The caller holds the append lock.
    pub fn set_retention(&self, retention: Retention) {
        *self.retention.lock() = retention;
    }
}
