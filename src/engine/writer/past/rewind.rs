//! A rewind: makes an older state the newest one again.
//!
//! A rewind is a checkpoint of the older state, made from that state's base and the log since. Its manifest is an
//! ordinary MTR: an open that finds it in the log forgets the changes before it. Snapshots and the history window are
//! changed by checkpoints as well ([`RetentionChange`]).

use crate::base::bugs::seeded_bug;
use crate::base::lsn::Lsn;
use crate::base::time::micros_of;
use crate::config::options::Window;
use crate::engine::checkpoint::fork_pin::ForkPin;
use crate::engine::checkpoint::retention::{NAME_MAX, PINS_MAX, Pin, Retention};
use crate::engine::page::views::ReadPoint;
use crate::engine::snapshots::find::FoundState;
use crate::engine::writer::Writer;
use crate::engine::writer::checkpoint::Checkpoint;
use crate::error::{HistoryError, ReadError};
use uuid::Uuid;

/// A change of the retention that a checkpoint's manifest makes.
pub(crate) enum RetentionChange {
    Snapshot(String),
    Forget(String),
    Window(Window),
    /// Pins the present state, because the volume is about to be rewound.
    Undo,
    /// Drops all past states: a clone does not keep those of its origin.
    Alone(Window),
    /// Pins a past state for a fork, or else the present one. It releases the states of `ended` forks on the way.
    HoldFork {
        fork: ForkPin,
        state: Option<FoundState>,
        ended: Vec<Uuid>,
        /// The number of the data key that the volume must still have. None for a scratch fork.
        data_key: Option<u32>,
    },
    ReleaseForks(Vec<Uuid>),
}

impl RetentionChange {
    /// Applies the change. The new pin gets its address later.
    pub fn apply(self, past: &mut Retention, wall_us: u64, age_us: u64) -> Result<(), HistoryError> {
        let pin = |name| Pin { name, lsn: Lsn::NONE, wall_us, age_us, base: Lsn::NONE, redo: Lsn::NONE };
        match self {
            RetentionChange::Snapshot(name) => {
                if past.snapshot(&name).is_some() {
                    return Err(HistoryError::Exists(name));
                }
                if name.is_empty() || name.len() > NAME_MAX || name.chars().any(char::is_control) {
                    return Err(HistoryError::Name(name));
                }
                if past.pins.len() >= PINS_MAX {
                    return Err(HistoryError::TooMany(past.pins.len()));
                }
                past.pins.push(pin(name));
            }
            RetentionChange::Forget(name) => {
                if past.snapshot(&name).is_none() {
                    return Err(HistoryError::NoSuchSnapshot(name));
                }
                past.pins.retain(|p| p.name != name);
            }
            RetentionChange::Window(window) => past.window = window,
            RetentionChange::Alone(window) => past.drop_all_but_newest(window),
            RetentionChange::HoldFork { fork, state, ended, .. } => {
                let mut new = pin(fork.encode());
                if let Some(FoundState { moment, base }) = state {
                    new = Pin {
                        lsn: moment.lsn,
                        wall_us: micros_of(moment.time),
                        base: base.lsn,
                        redo: base.redo,
                        ..new
                    };
                }
                past.release_forks(&ended);
                past.hold_fork(new)?;
            }
            RetentionChange::ReleaseForks(ids) => past.release_forks(&ids),
            RetentionChange::Undo => {
                // An older state before a rewind may be dropped for this one; a snapshot may not.
                if past.pins.len() >= PINS_MAX {
                    let first = past.pins.iter().position(Pin::is_undo);
                    past.pins.remove(first.ok_or(HistoryError::TooMany(PINS_MAX))?);
                }
                past.pins.push(pin(String::new()));
            }
        }
        Ok(())
    }
}

/// A rewind under way.
pub(crate) struct Rewind {
    view: ReadPoint,
    lsn: Lsn,
    phase: RewindPhase,
    /// The end of the manifest of an earlier rewind, if one was in the log.
    before: Option<Lsn>,
}

enum RewindPhase {
    /// Waits until everything that was appended is durable.
    Drain,
    /// Pins the present state by a checkpoint, which ends when the page index is newer than this generation.
    Undo(Option<u64>),
    /// Writes the checkpoint of the older state.
    Rewind(Lsn, Option<u64>),
}

impl Rewind {
    /// Starts a rewind. From here on nothing else is appended, until the rewind has ended or is given up.
    pub fn begin(w: &Writer, view: ReadPoint, lsn: Lsn) -> Result<Rewind, HistoryError> {
        let append = w.log_buffer.lock();
        w.check_open()?;
        if !w.timeline.start_rewind(append.tail()) {
            return Err(HistoryError::Busy);
        }
        drop(append);
        Ok(Rewind { view, lsn, phase: RewindPhase::Drain, before: w.timeline.end() })
    }

    /// Goes as far as it can without waiting. Returns the address of the state before the rewind once the rewind is
    /// done.
    pub fn step(&mut self, w: &Writer) -> Result<Option<Lsn>, HistoryError> {
        w.check_open()?;
        loop {
            let generation = w.reads.pages.map().generation;
            match &mut self.phase {
                RewindPhase::Drain => {
                    let from = w.timeline.rewind_from();
                    if w.log_buffer.published() < from || w.tickets.vdl() < w.appender.appended() {
                        return Ok(None);
                    }
                    self.phase = RewindPhase::Undo(None);
                }
                RewindPhase::Undo(None) => {
                    match w.checkpointer.begin_alone(w, || Checkpoint::begin_with(w, RetentionChange::Undo))? {
                        None => return Ok(None),
                        before => self.phase = RewindPhase::Undo(before),
                    }
                }
                RewindPhase::Undo(Some(before)) if generation == *before => return Ok(None),
                RewindPhase::Undo(_) => {
                    let pins = &w.timeline.retention.lock().pins;
                    let undo = pins.iter().rev().find(|p| p.is_undo()).map(|p| p.lsn);
                    let lost = "the present state was not kept: please report this";
                    self.phase = RewindPhase::Rewind(undo.ok_or_else(|| HistoryError::Late(lost.into()))?, None);
                }
                RewindPhase::Rewind(undo, None) => {
                    let (undo, map) = (*undo, self.view.layers().ok_or(ReadError::ReadPointGone(self.lsn))?);
                    // No other checkpoint can end, and free log, while this closure runs.
                    let begin = || {
                        // Nothing is freed of a state that is kept. Of another one a part may be gone.
                        let kept = w.timeline.retention.lock().can_restore(map.redo, self.lsn);
                        if !kept && w.cleaner.state.lock().freed_since(map.generation) {
                            return Err(HistoryError::GivenBack(self.lsn));
                        }
                        Ok(Some(Checkpoint::rewind(w, &map, self.lsn)))
                    };
                    match w.checkpointer.begin_alone(w, begin)? {
                        None => return Ok(None),
                        before => self.phase = RewindPhase::Rewind(undo, before),
                    }
                }
                RewindPhase::Rewind(_, Some(before)) if generation == *before => return Ok(None),
                // The new index can be seen a moment before the new timeline, and an MTR that began in between would
                // fail.
                RewindPhase::Rewind(..) if w.timeline.is_on() => return Ok(None),
                RewindPhase::Rewind(undo, _) => return Ok(Some(*undo)),
            }
        }
    }

    /// Gives the rewind up, so that others can append again. False if its manifest is already in the log: it takes
    /// effect once that is durable.
    pub fn give_up(&self, w: &Writer) -> bool {
        let mut running = w.checkpointer.running.lock();
        if w.timeline.end() > self.before {
            return false;
        }
        // Only the rewind's own checkpoint is dropped. One of an earlier rewind may be in the log, and must still be
        // named.
        let began = matches!(self.phase, RewindPhase::Rewind(_, Some(_)));
        seeded_bug!(GiveUpForgets: began = true);
        if began && running.as_ref().is_some_and(Checkpoint::rewinds) {
            *running = None;
        }
        w.timeline.end_rewind();
        drop(running);
        w.progress.moved();
        true
    }
}
