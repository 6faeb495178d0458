//! Past states: snapshots, views of any time in the history window, and rewinds.

use crate::base::lsn::Lsn;
use crate::base::states::{Backtrack, Clock, Moment, PastCheckpoint, Snapshot};
use crate::base::tagged_lsn::TaggedLsn;
use crate::config::options::Window;
use crate::engine::snapshots::find::{FoundState, StateFinder};
use crate::engine::snapshots::report;
use crate::engine::writer::past::retention_change::RetentionChange;
use crate::error::HistoryError;
use crate::health::event::Action;
use crate::volume::Volume;
use crate::volume::reader::Reader;
use crate::volume::view::View;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// Identifies a past state by LSN, time, snapshot or view.
///
/// ```
/// # use quorate::Table;
/// # let store = quorate::Store::temporary()?;
/// const USERS: Table<u64, &str> = Table::new("users");
/// store.insert(USERS, 7, "Ada")?.wait()?;
/// store.volume().snapshot("before")?;
/// store.remove(USERS, 7)?.wait()?;
///
/// // A name, an `Lsn`, a `SystemTime` and a `&View` all convert into a `Point`.
/// assert!(store.read_at("before")?.table(USERS)?.contains(7)?);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Point {
    /// The state that ends at this LSN, or at the last MTR before it. The number may be that of a [`TaggedLsn`].
    Lsn(Lsn),
    /// The state after the last MTR that was committed at or before a wall-clock time. If a wrong clock has left the
    /// MTRs around that time out of order, it is refused with [`HistoryError::AmbiguousTime`].
    Time(SystemTime),
    /// A snapshot's state.
    Snapshot(String),
    /// The state that a view shows.
    View(View),
}

impl From<Lsn> for Point {
    fn from(lsn: Lsn) -> Point {
        Point::Lsn(lsn)
    }
}

impl From<TaggedLsn> for Point {
    fn from(lsn: TaggedLsn) -> Point {
        Point::Lsn(Lsn(lsn.0))
    }
}

impl From<SystemTime> for Point {
    fn from(time: SystemTime) -> Point {
        Point::Time(time)
    }
}

impl From<&str> for Point {
    fn from(name: &str) -> Point {
        Point::Snapshot(name.into())
    }
}

impl From<&View> for Point {
    fn from(view: &View) -> Point {
        Point::View(view.clone())
    }
}

/// Finds the state that `point` names.
pub(crate) fn find_state(finder: &StateFinder<'_>, point: &Point) -> Result<FoundState, HistoryError> {
    match point {
        Point::Lsn(lsn) => {
            let lsn = finder.address(*lsn)?;
            match finder.past.pins.iter().find(|p| p.lsn == lsn) {
                Some(pin) => finder.below(finder.past.base_of(pin), lsn),
                None => finder.at(lsn),
            }
        }
        Point::Time(time) => finder.at_time(*time),
        Point::Snapshot(name) => {
            let pin = finder.past.snapshot(name).ok_or_else(|| HistoryError::NoSuchSnapshot(name.clone()))?;
            finder.below(finder.past.base_of(pin), pin.lsn)
        }
        Point::View(view) if !view.is_of(finder.reader.volume()) => Err(HistoryError::OtherVolume),
        Point::View(view) => finder.at(view.lsn()),
    }
}

impl Volume {
    /// Keeps the newest state under a name until the snapshot is [deleted](Volume::delete_snapshot). Views and restarts do
    /// not affect it. Taking a snapshot writes a checkpoint, whose cost depends on what changed since the last one, and not
    /// on the volume's size.
    ///
    /// ```
    /// # use quorate::{PageId, Volume};
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let volume = Volume::temporary()?;
    /// volume.snapshot("before")?;
    /// let mut mtr = volume.begin();
    /// mtr.patch(PageId::ROOT, 0, b"changed");
    /// mtr.commit()?.wait()?;
    /// assert_eq!(volume.view_at("before")?.read(PageId::ROOT)?[0], 0);
    /// let done = volume.backtrack("before")?;
    /// assert_eq!(volume.read(PageId::ROOT)?[0], 0);
    /// volume.backtrack(done.undo)?;
    /// assert_eq!(volume.read(PageId::ROOT)?[0], b'c');
    /// volume.delete_snapshot("before")?;
    /// # volume.close()?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`HistoryError::Exists`], [`HistoryError::Name`], [`HistoryError::TooMany`], or [`HistoryError::Late`] if the
    /// checkpoint did not finish in time.
    pub fn snapshot(&self, name: &str) -> Result<Snapshot, HistoryError> {
        let writer = &self.handle.writer;
        self.handle.commit_queued()?;
        // A snapshot is taken by a checkpoint, so it contains everything that was appended before this call.
        let taken = writer.checkpoint_with(RetentionChange::Snapshot(name.into()), writer.history_deadline());
        writer.record(Action::Snapshot, name, taken.as_ref().err().map(ToString::to_string));
        taken?;
        let mut all = self.snapshots();
        let mine = all.iter().position(|s| s.name == name);
        mine.map(|i| all.swap_remove(i)).ok_or_else(|| HistoryError::NoSuchSnapshot(name.into()))
    }

    /// The snapshots, in the order in which they were taken.
    pub fn snapshots(&self) -> Vec<Snapshot> {
        let writer = &self.handle.writer;
        if writer.reads.is_here() { report::snapshots(&writer.timeline.retention()) } else { Vec::new() }
    }

    /// Deletes a snapshot. Space that only it used is reclaimed in the background.
    ///
    /// # Errors
    /// [`HistoryError::NoSuchSnapshot`], or [`HistoryError::Late`] if the checkpoint did not finish in time.
    pub fn delete_snapshot(&self, name: &str) -> Result<(), HistoryError> {
        let writer = &self.handle.writer;
        writer.checkpoint_with(RetentionChange::Forget(name.into()), writer.history_deadline())
    }

    /// Gives up the states that are kept for 24 hours to undo rewinds, so that their space can be reclaimed. A snapshot or the
    /// history window may still keep them.
    ///
    /// # Errors
    /// [`HistoryError::Busy`] during a rewind, or [`HistoryError::Late`] if the checkpoint did not finish in time.
    pub fn forget_rewinds(&self) -> Result<(), HistoryError> {
        let writer = &self.handle.writer;
        writer.checkpoint_with(RetentionChange::ForgetRewinds, writer.history_deadline())
    }

    /// Sets how long past states are kept: see [`Options::window`](crate::Options::window). A zero `time` turns the
    /// window off.
    ///
    /// # Errors
    /// [`HistoryError::Late`] if the checkpoint did not finish in time.
    pub fn set_window(&self, time: Duration, bytes: u64) -> Result<(), HistoryError> {
        let time_us = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let writer = &self.handle.writer;
        writer.checkpoint_with(RetentionChange::Window(Window { time_us, bytes }), writer.history_deadline())
    }

    /// Finds a past state: the one that [`Volume::backtrack`] would rewind to. Changes nothing.
    ///
    /// # Errors
    /// [`HistoryError::NotKept`], [`HistoryError::NotYet`] or [`HistoryError::NoSuchSnapshot`] if there is no such
    /// state; [`HistoryError::AmbiguousTime`] or [`HistoryError::OtherHistory`] if `point` does not identify one.
    pub fn find(&self, point: impl Into<Point>) -> Result<Moment, HistoryError> {
        let point = point.into();
        Ok(self.handle.writer.views.find(|finder| find_state(finder, &point))?.moment)
    }

    /// A view of a past state. Creating it reads the log between two checkpoints.
    ///
    /// # Errors
    /// The errors of [`Volume::find`].
    pub fn view_at(&self, point: impl Into<Point>) -> Result<View, HistoryError> {
        Ok(self.state(&point.into())?.0)
    }

    fn state(&self, point: &Point) -> Result<(View, Moment), HistoryError> {
        let (state, moment) = self.handle.writer.views.view_of(|finder| find_state(finder, point))?;
        Ok((View::of_volume(state, &self.handle), moment))
    }

    /// Rewinds the volume: a past state becomes the newest one again. The time this takes does not depend on the volume's
    /// size. The later states are not lost: rewinding to [`Backtrack::undo`] restores them.
    ///
    /// MTRs that were begun before the rewind fail with [`WriteError::Rewound`](crate::WriteError::Rewound). Commits
    /// wait while the volume is being rewound. Views and snapshots do not change. Page IDs that were allocated since
    /// the past state are not allocated again.
    ///
    /// # Errors
    /// The errors of [`Volume::find`]; [`HistoryError::GivenBack`] if only a view kept the state, and part of it was freed;
    /// [`HistoryError::Late`] if too few slots could be written.
    #[doc(alias = "rewind")]
    pub fn backtrack(&self, to: impl Into<Point>) -> Result<Backtrack, HistoryError> {
        let point = to.into();
        let writer = &self.handle.writer;
        writer.reads.check_here()?;
        if let Some(at) = self.mounted().lock().clone() {
            return Err(HistoryError::Mounted(at));
        }
        let deadline = writer.history_deadline();
        // The volume can be rewound to a view's state even if only that view retains the state.
        let by_view = |view: &View| {
            if !view.is_of(writer.geometry.volume) {
                return Err(HistoryError::OtherVolume);
            }
            // Refuse a view that came from another handle or from a reader, because it does not keep this handle from
            // freeing the log that the view needs.
            if !Arc::ptr_eq(view.state().reads(), &writer.reads) {
                return Err(HistoryError::GivenBack(view.lsn()));
            }
            let moment = writer.views.find(|finder| finder.at(view.lsn())).map(|f| f.moment);
            let (time, clock) = moment.map_or((SystemTime::UNIX_EPOCH, Clock::Steady), |m| (m.time, m.clock));
            Ok((view.clone(), Moment { lsn: view.lsn(), time, clock }))
        };
        let (view, moment) = match (&point, self.state(&point)) {
            (Point::View(view), Err(_)) => by_view(view)?,
            (Point::View(view), Ok(_)) if !view.is_of(writer.geometry.volume) => return Err(HistoryError::OtherVolume),
            (_, found) => found?,
        };
        let undo = writer.rewind(view.state().clone(), moment.lsn, deadline);
        writer.record(Action::Rewound, &format!("LSN {}", moment.lsn), undo.as_ref().err().map(ToString::to_string));
        let undo = undo?;
        self.record_break(crate::base::states::HistoryBreak::Rewind);
        Ok(Backtrack { lsn: moment.lsn, time: moment.time, clock: moment.clock, undo })
    }

    /// The checkpoints from which past states are reconstructed, oldest first.
    pub fn history(&self) -> Vec<PastCheckpoint> {
        let writer = &self.handle.writer;
        if writer.reads.is_here() { report::checkpoints(&writer.timeline.retention()) } else { Vec::new() }
    }
}

impl Reader {
    /// The snapshots, in the order in which they were taken.
    pub fn snapshots(&self) -> Vec<Snapshot> {
        report::snapshots(self.inner.past())
    }

    /// The checkpoints from which past states are reconstructed, oldest first.
    pub fn history(&self) -> Vec<PastCheckpoint> {
        report::checkpoints(self.inner.past())
    }

    /// Like [`Volume::find`], but finds no state newer than the one that this reader shows.
    ///
    /// # Errors
    /// The errors of [`Volume::find`].
    pub fn find(&self, point: impl Into<Point>) -> Result<Moment, HistoryError> {
        let point = point.into();
        self.inner.with_state_finder(|finder| Ok(find_state(finder, &point)?.moment))
    }

    /// Like [`Volume::view_at`], but finds no state newer than the one that this reader shows. A writer in another
    /// process may free log that the view needs. The view's reads then fail with
    /// [`ReadError::ReadPointGone`](crate::ReadError::ReadPointGone).
    ///
    /// # Errors
    /// The errors of [`Volume::view_at`].
    pub fn view_at(&self, point: impl Into<Point>) -> Result<View, HistoryError> {
        let point = point.into();
        self.inner.with_state_finder(|finder| {
            let found = find_state(finder, &point)?;
            Ok(View::new(self.inner.view_of(finder.map(&found, 0)?, found.moment.lsn)))
        })
    }
}
