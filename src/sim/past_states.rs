//! Snapshots, past states and rewinds. The model knows every state, and each that the volume shows must equal it.

use crate::base::lsn::{Lsn, PageId};
use crate::config::options::Window;
use crate::engine::page::views::ReadPoint;
use crate::engine::writer::checkpoint::rewind::Rewind;
use crate::engine::writer::checkpoint::steps::Checkpoint;
use crate::engine::writer::past::retention_change::RetentionChange;
use crate::error::{HistoryError, ReadError};
use crate::sim::model::{Model, ModelMtr, PageEffect, PageImages};
use crate::sim::run::{Passed, Running, Sim};
use crate::volume::history::{Point, find_state};
use std::sync::Arc;
use std::time::Duration;

/// A rewind that is under way, the state that it will show, and when it is given up.
pub struct RewindInProgress {
    inner: Rewind,
    state: Arc<PageImages>,
    until: Duration,
    /// The end of the last rewind manifest in the log that was seen.
    before: Option<Lsn>,
    given_up: bool,
}

/// A snapshot that was requested.
#[derive(Clone, Debug)]
pub struct SnapshotRecord {
    pub name: String,
    /// Its address, once a writer has shown it.
    pub there: Option<Lsn>,
    /// Its deletion was requested.
    pub forgets: bool,
    /// It was deleted: a writer has shown so.
    pub forgotten: bool,
}

/// The most snapshots of a run.
const NAMED_MAX: usize = 6;
const GIVE_UP: Duration = Duration::from_secs(20);
/// The steps in which a rewind or a clone may end without disturbance.
const SEEN_THROUGH: usize = 200;

impl Sim {
    /// Does something with past states: sets the window, takes or deletes a snapshot, rewinds, clones, or reads one.
    pub fn past_state_step(&self, which: usize) -> Passed {
        match self.below(10) {
            0 => self.set_window(which),
            1 => self.take_snapshot(which),
            2 => self.forget_snapshot(which),
            3 | 4 => self.begin_rewind(which)?,
            5 => self.begin_clone(which)?,
            _ => self.read_past_state(which)?,
        }
        // Few writers live long enough to end a rewind or a clone, so that half of them get some undisturbed steps.
        if self.one_in(2) { self.finish_undisturbed(which) } else { Ok(()) }
    }

    /// Lets a rewind or a clone that is under way end, if the disks allow it.
    fn finish_undisturbed(&self, which: usize) -> Passed {
        for _ in 0..SEEN_THROUGH {
            let under_way = |r: &Running| r.rewind.is_some() || r.cloning.is_some();
            if !self.running[which].borrow().as_ref().is_some_and(under_way) {
                break;
            }
            match self.below(8) {
                0 => self.reserve(which)?,
                1 => self.publish(which),
                2 => self.pass(Duration::from_millis(5)),
                3..5 => self.housekeep(which),
                _ => self.job_step(),
            }
            self.disks_step(true);
            self.poll_writer(which)?;
        }
        Ok(())
    }

    pub fn begin_checkpoint_with(&self, running: &Running, ask: RetentionChange) -> bool {
        let shared = &running.shared;
        let begin = || Checkpoint::begin_with(&shared.checkpointer, ask);
        running.closing.is_none() && matches!(shared.checkpointer.begin_alone(begin), Ok(Some(_)))
    }

    fn set_window(&self, which: usize) {
        let slot = self.running[which].borrow();
        let Some(running) = slot.as_ref() else { return };
        let time_us = [0, 2_000_000, u64::MAX, u64::MAX][self.below(4)];
        let bytes = if self.one_in(3) { 4 << 20 } else { u64::MAX };
        self.begin_checkpoint_with(running, RetentionChange::Window(Window { time_us, bytes }));
    }

    fn take_snapshot(&self, which: usize) {
        let slot = self.running[which].borrow();
        let Some(running) = slot.as_ref() else { return };
        let mut model = self.model.borrow_mut();
        if model.snapshots.iter().filter(|n| !n.forgets).count() >= NAMED_MAX {
            return;
        }
        let name = format!("s{}", model.snapshots.len());
        if self.begin_checkpoint_with(running, RetentionChange::Snapshot(name.clone())) {
            model.snapshots.push(SnapshotRecord { name, there: None, forgets: false, forgotten: false });
        }
    }

    fn forget_snapshot(&self, which: usize) {
        let slot = self.running[which].borrow();
        let Some(running) = slot.as_ref() else { return };
        let names: Vec<String> =
            running.shared.timeline.retention().pins.iter().filter(|p| !p.is_undo()).map(|p| p.name.clone()).collect();
        if names.is_empty() {
            return;
        }
        let name = names[self.below(names.len())].clone();
        if self.begin_checkpoint_with(running, RetentionChange::Forget(name.clone())) {
            let mut model = self.model.borrow_mut();
            model.snapshots.iter_mut().filter(|n| n.name == name).for_each(|n| n.forgets = true);
        }
    }

    /// Checks the snapshots that a writer knows. A snapshot that was there stays until its deletion is requested, and
    /// must not return once it was deleted.
    pub fn check_snapshots(&self, running: &Running) -> Passed {
        let past = running.shared.timeline.retention().clone();
        let excused = self.beyond_promise.get() || self.world.lock().is_overtaken(running.process);
        for named in &mut self.model.borrow_mut().snapshots {
            let pin = past.snapshot(&named.name);
            match (pin, named.there) {
                (Some(pin), None) => named.there = Some(pin.lsn),
                (Some(pin), Some(lsn)) if pin.lsn != lsn && !excused => {
                    return Err(format!("S1: snapshot {} has moved from {lsn} to {}", named.name, pin.lsn));
                }
                (Some(_), Some(_)) if named.forgotten && !excused => {
                    return Err(format!("S2: snapshot {} was deleted, and is back", named.name));
                }
                (None, Some(lsn)) if !named.forgets && !excused => {
                    return Err(format!("S1: snapshot {} at {lsn} is lost", named.name));
                }
                (None, Some(_)) if !excused => named.forgotten = true,
                _ => (),
            }
        }
        Ok(())
    }

    /// The state at the end of an MTR, as a writer must show it.
    fn state_of(&self, running: &Running, model: &Model, at: Lsn) -> PageImages {
        if at >= running.shared.replicator().quorum().begin() {
            return running.state_at(model, at);
        }
        let own = running.shared.epoch;
        let mut below: Vec<&ModelMtr> =
            model.mtrs.iter().filter(|m| m.seen == Some(true) && m.epoch < own && m.end <= at).collect();
        below.sort_by_key(|m| m.end);
        let mut state = PageImages::new();
        below.iter().flat_map(|m| &m.effects).for_each(|e| e.apply(&mut state));
        state
    }

    /// A random state that must be available: the end of a durable MTR, a snapshot, or the state before a rewind.
    fn pick_restore_point(&self, running: &Running) -> Option<(Point, Lsn)> {
        let past = running.shared.timeline.retention().clone();
        if !past.pins.is_empty() && self.one_in(3) {
            let pin = past.pins[self.below(past.pins.len())].clone();
            let point = if pin.is_undo() { Point::Lsn(pin.lsn) } else { Point::Snapshot(pin.name) };
            return Some((point, pin.lsn));
        }
        let own = running.shared.epoch;
        let oldest = past.bases.first().map_or(Lsn::NONE, |b| b.redo);
        let vdl = running.shared.timeline.cap(running.shared.tickets.vdl());
        let model = self.model.borrow();
        let known = |m: &&ModelMtr| m.epoch < own && m.seen == Some(true) || m.epoch == own && m.end <= vdl;
        let ends: Vec<Lsn> = model.mtrs.iter().filter(known).map(|m| m.end).filter(|end| *end >= oldest).collect();
        let end = self.world.lock().random.pick(&ends)?;
        Some((Point::Lsn(end), end))
    }

    /// Opens a view of a past state, and checks all of its pages. None if the state need not be available.
    fn past_view(&self, running: &Running, point: &Point, at: Lsn) -> Result<Option<(ReadPoint, PageImages)>, String> {
        let shared = &running.shared;
        let view = shared.views.view_of(|finder| find_state(finder, point));
        let dead = !self.world.lock().is_alive(running.process);
        let overtaken = self.world.lock().is_overtaken(running.process);
        let view = match view {
            _ if dead => return Ok(None),
            Ok((view, _)) => view,
            Err(HistoryError::Read(ReadError::ReadPointGone(_))) if overtaken => return Ok(None),
            Err(HistoryError::Read(ReadError::Lost { .. })) if !self.promised() => return Ok(None),
            Err(HistoryError::Read(ReadError::Closed)) => return Ok(None),
            Err(e) => return Err(format!("S1: the state at {at} is not available: {e}")),
        };
        let state = self.state_of(running, &self.model.borrow(), at);
        for page in 0..30 {
            let page = PageId(page);
            self.check_page_of(
                running.process,
                page,
                view.read(page),
                state.get(&page),
                &format!("a state's ({at}) read"),
            )?;
        }
        self.world.lock().counts.states += 1;
        Ok(Some((view, state)))
    }

    fn read_past_state(&self, which: usize) -> Passed {
        let slot = self.running[which].borrow();
        let Some(running) = slot.as_ref().filter(|r| r.closing.is_none()) else { return Ok(()) };
        self.drop_cached_pages(running);
        let Some((point, at)) = self.pick_restore_point(running) else { return Ok(()) };
        self.past_view(running, &point, at)?;
        Ok(())
    }

    /// Checks every snapshot, every state before a rewind, and some states of the history window.
    pub fn check_past(&self, which: usize) -> Passed {
        let slot = self.running[which].borrow();
        let Some(running) = slot.as_ref().filter(|r| r.closing.is_none() && r.rewind.is_none()) else {
            return Ok(());
        };
        self.check_snapshots(running)?;
        let past = running.shared.timeline.retention().clone();
        for pin in &past.pins {
            let point = if pin.is_undo() { Point::Lsn(pin.lsn) } else { Point::Snapshot(pin.name.clone()) };
            self.past_view(running, &point, pin.lsn)?;
        }
        for _ in 0..4 {
            let Some((point, at)) = self.pick_restore_point(running) else { break };
            self.past_view(running, &point, at)?;
        }
        Ok(())
    }

    /// A past state, or that of an open view.
    pub fn pick_state(&self, running: &Running) -> Result<Option<(ReadPoint, PageImages)>, String> {
        if self.one_in(4) && !running.views.is_empty() {
            let at = self.below(running.views.len());
            return Ok(Some(running.views[at].clone()));
        }
        let Some((point, at)) = self.pick_restore_point(running) else { return Ok(None) };
        self.past_view(running, &point, at)
    }

    /// Begins to rewind to a random state.
    fn begin_rewind(&self, which: usize) -> Passed {
        let mut slot = self.running[which].borrow_mut();
        let Some(running) = slot.as_mut().filter(|r| r.closing.is_none() && r.rewind.is_none()) else {
            return Ok(());
        };
        let Some((view, state)) = self.pick_state(running)? else { return Ok(()) };
        self.rewind(running, view, state);
        Ok(())
    }

    pub fn rewind(&self, running: &mut Running, view: ReadPoint, state: PageImages) {
        let (lsn, shared, before) = (view.lsn(), &running.shared, running.shared.timeline.end());
        let Ok(rewind) = Rewind::begin(&shared.checkpointer, view, lsn) else { return };
        self.world.lock().note(format_args!("p{} rewinds to {lsn}", running.process));
        let until = shared.clock.now() + GIVE_UP;
        running.rewind =
            Some(RewindInProgress { inner: rewind, state: Arc::new(state), until, before, given_up: false });
    }

    /// Adds the rewind to the model when its manifest may be in the log: the next opener may find it.
    pub fn record_rewind(&self, running: &mut Running) {
        let end = running.shared.timeline.end();
        let Some(rewind) = running.rewind.as_mut().filter(|g| end > g.before) else { return };
        rewind.before = end;
        let Some(end) = end else { return };
        let mut model = self.model.borrow_mut();
        let index = model.mtrs.len();
        self.world.lock().note(format_args!("p{} has MTR {index}, a rewind, ends at {end}", running.process));
        let effects = vec![PageEffect::Rewind(rewind.state.clone())];
        let epoch = running.shared.epoch;
        model.mtrs.push(ModelMtr { epoch, end, effects, acknowledged: false, seen: None });
        running.mtrs.push(index);
        running.newest = (*rewind.state).clone();
    }

    /// Continues the rewind that is under way.
    pub fn continue_rewind(&self, running: &mut Running) -> Passed {
        self.record_rewind(running);
        let Some(mut rewind) = running.rewind.take() else { return Ok(()) };
        let shared = running.shared.clone();
        if rewind.given_up {
            // Its manifest is in the log, and it happens once that is durable.
            if shared.timeline.is_on() && !shared.tickets.is_over() {
                running.rewind = Some(rewind);
            }
            return Ok(());
        }
        let late = shared.clock.now() >= rewind.until;
        let step = rewind.inner.step(&shared.checkpointer);
        let more = match step {
            Ok(Some(undo)) => {
                let kept = shared.timeline.retention().pins.iter().any(|p| p.is_undo() && p.lsn == undo);
                if !kept {
                    return Err(format!("C98: a rewind ended, but the state before it, at {undo}, is not kept"));
                }
                self.world.lock().counts.rewinds += 1;
                false
            }
            Ok(None) if late => !rewind.inner.give_up(&shared.checkpointer),
            Ok(None) => true,
            Err(_) => !rewind.inner.give_up(&shared.checkpointer),
        };
        rewind.given_up = more && (late || step.is_err());
        running.rewind = Some(rewind);
        self.record_rewind(running);
        if !more {
            running.rewind = None;
        }
        Ok(())
    }
}
