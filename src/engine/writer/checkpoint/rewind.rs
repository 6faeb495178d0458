//! A rewind: makes an older state the newest one again.
//!
//! A rewind is a checkpoint of the older state, built from that state's base checkpoint and the log since. Its manifest
//! is an ordinary MTR, so it is atomic: an open that finds it in the log discards the changes before it (I46).
//! Snapshots and the history window are changed by checkpoints as well ([`RetentionChange`]).
//!
//! A rewind first stops all other page changes and waits until the log is durable. It then pins the current state with
//! one checkpoint, so that it can be undone, and writes the older state with a second. It can be canceled until the
//! second manifest is in the log (I47).

use crate::base::bugs::seeded_bug;
use crate::base::lsn::Lsn;
use crate::engine::page::views::ReadPoint;
use crate::engine::writer::checkpoint::Checkpointer;
use crate::engine::writer::checkpoint::steps::Checkpoint;
use crate::engine::writer::past::retention_change::RetentionChange;
use crate::error::{HistoryError, ReadError};

/// A rewind under way.
pub(crate) struct Rewind {
    view: ReadPoint,
    lsn: Lsn,
    phase: RewindPhase,
    /// If an earlier rewind has a manifest in the log, the address at which that manifest ends.
    before: Option<Lsn>,
}

enum RewindPhase {
    /// Waits until everything that was appended is durable.
    Drain,
    /// A checkpoint is pinning the current state, so that the rewind can be undone. The checkpoint has ended once the
    /// page index's generation number exceeds the number stored here.
    Undo(Option<u64>),
    /// The rewind is writing a checkpoint of the older state that it restores.
    Rewind(Lsn, Option<u64>),
}

impl Rewind {
    /// Starts a rewind. No other page change is appended until the rewind has ended or is canceled.
    pub fn begin(owner: &Checkpointer, view: ReadPoint, lsn: Lsn) -> Result<Rewind, HistoryError> {
        let append = owner.core.log_buffer.lock();
        owner.core.check_open()?;
        if !owner.timeline.start_rewind(append.tail()) {
            return Err(HistoryError::Busy);
        }
        owner.core.reads.note_break(append.tail());
        drop(append);
        Ok(Rewind { view, lsn, phase: RewindPhase::Drain, before: owner.timeline.end() })
    }

    /// Goes as far as it can without waiting. Returns the address of the state before the rewind once the rewind is
    /// done.
    pub fn step(&mut self, owner: &Checkpointer) -> Result<Option<Lsn>, HistoryError> {
        owner.core.check_open()?;
        loop {
            let generation = owner.core.reads.pages.map().generation;
            match &mut self.phase {
                RewindPhase::Drain => {
                    let from = owner.timeline.rewind_from();
                    if owner.core.log_buffer.published() < from || owner.core.tickets.vdl() < owner.appender.appended()
                    {
                        return Ok(None);
                    }
                    self.phase = RewindPhase::Undo(None);
                }
                RewindPhase::Undo(None) => {
                    match owner.begin_alone(|| Checkpoint::begin_with(owner, RetentionChange::Undo))? {
                        None => return Ok(None),
                        before => self.phase = RewindPhase::Undo(before),
                    }
                }
                RewindPhase::Undo(Some(before)) if generation == *before => return Ok(None),
                RewindPhase::Undo(_) => {
                    let pins = &owner.timeline.retention().pins;
                    let undo = pins.iter().rev().find(|p| p.is_undo()).map(|p| p.lsn);
                    let lost = "the current state was not kept: please report this";
                    self.phase = RewindPhase::Rewind(undo.ok_or_else(|| HistoryError::Late(lost.into()))?, None);
                }
                RewindPhase::Rewind(undo, None) => {
                    let undo = *undo;
                    let map = self.view.layers().ok_or(ReadError::ReadPointGone(self.lsn))?;
                    // While this closure runs, no other checkpoint can end and free log.
                    let begin = || {
                        // The log of a state that a snapshot, a pin or the history window retains is never freed. If
                        // the rewind restores any other state, part of its log may be gone by now.
                        let kept = owner.timeline.retention().can_restore(map.redo, self.lsn);
                        if !kept && owner.cleaner_state.lock().freed_since(map.generation) {
                            return Err(HistoryError::GivenBack(self.lsn));
                        }
                        Ok(Some(Checkpoint::rewind(owner, &map, self.lsn)))
                    };
                    match owner.begin_alone(begin)? {
                        None => return Ok(None),
                        before => self.phase = RewindPhase::Rewind(undo, before),
                    }
                }
                RewindPhase::Rewind(_, Some(before)) if generation == *before => return Ok(None),
                // Do not report success until the rewind has fully ended. The restored page index becomes visible a
                // moment earlier, and an MTR that began in that moment would fail.
                RewindPhase::Rewind(..) if owner.timeline.is_on() => return Ok(None),
                RewindPhase::Rewind(undo, _) => return Ok(Some(*undo)),
            }
        }
    }

    /// Cancels the rewind, so that commits can continue. Returns false if its manifest is already in the log: the
    /// rewind then takes effect once the manifest is durable.
    pub fn give_up(&self, owner: &Checkpointer) -> bool {
        let mut running = owner.running.lock();
        if owner.timeline.end() > self.before {
            return false;
        }
        // Drop the running checkpoint only if this rewind began it. An earlier rewind's checkpoint must finish: its
        // manifest may already be in the log, and the superblocks must then reference that manifest.
        let began = matches!(self.phase, RewindPhase::Rewind(_, Some(_)));
        seeded_bug!(GiveUpForgets: began = true);
        if began && running.as_ref().is_some_and(Checkpoint::rewinds) {
            *running = None;
        }
        owner.timeline.end_rewind();
        drop(running);
        owner.core.progress.moved();
        true
    }
}
