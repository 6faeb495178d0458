//! Handles requests to the cleaner for space. They come from commits that have run out of space, and from callers that
//! want all dead log reclaimed.

use super::LEAST_DEAD_ASKED;
use crate::base::lsn::{Lsn, format};
use crate::engine::cleaner::choice::LEAST_DEAD;
use crate::engine::writer::cleaner::Cleaner;
use crate::engine::writer::cleaner::state::CleanerState;
use std::sync::atomic::Ordering;

/// After a request for space has found nothing to reclaim, further requests are refused until this many more bytes have
/// been appended or freed.
const REQUEST_PROGRESS_MIN: u64 = 256 << 10;

/// The number of times that the cleaner runs while a writer waits for a checkpoint to free space. Only a checkpoint can
/// free log above the redo point, or log that has left the history window.
const CHECKPOINT_TURNS: u32 = 200;
/// A writer that has run out of space can wait for a checkpoint to free log. It does so only if at least this much log
/// lies above the redo point.
const CHECKPOINT_LOG_MIN: u64 = format::EXTENT;
/// When the disks are full, a writer that needs space waits for a checkpoint only if this much log lies above the redo
/// point. Full disks are cleaned frame by frame, and may hold less than an extent of log.
const CHECKPOINT_LOG_MIN_LOW_SPACE: u64 = 4 * format::FRAME;

impl Cleaner {
    /// Requests space for a commit that has none, unless the last request found nothing and little has changed since.
    pub fn request_free_space(&self) {
        self.views.drop_shared();
        self.is_space_wanted.store(true, Ordering::SeqCst);
        match self.state_between_steps() {
            Ok(mut state) => self.take_request_for_space(&mut state),
            Err(_) => self.core.background.wake_now(),
        }
    }

    /// Enters a commit's request for space into the state, if there is a new one.
    pub(super) fn take_request_for_space(&self, state: &mut CleanerState) {
        if !self.is_space_wanted.swap(false, Ordering::SeqCst) {
            return;
        }
        if self.puncher.end_member_holds() | self.puncher.end_reader_holds() {
            self.puncher.punch(state, self.core.clock.now());
        }
        let progress = self.appender.progress();
        let low_space = self.replication.space_facts().is_short_of_space;
        let log_min = if low_space { CHECKPOINT_LOG_MIN_LOW_SPACE } else { CHECKPOINT_LOG_MIN };
        state.request.below = Lsn::MAX;
        if state.pace.stuck_at.is_some_and(|at| progress > at) {
            // Pages were freed since the cleaner paused, so end its pause now.
            state.pace.wake();
        }
        if !state.request.for_space
            && state.request.found_nothing_at.is_none_or(|at| progress >= at + REQUEST_PROGRESS_MIN)
        {
            state.request_space(LEAST_DEAD);
            let above = self.appender.appended().0.saturating_sub(self.checkpointer.redo().0);
            let held = u64::from(!self.timeline.retention().retained.is_empty());
            // Each checkpoint uses up some of the space that a close will need, so request another only if log was
            // freed since the last request.
            let may_ask = state.request.checkpoints_asked_at.is_none_or(|at| at < state.freed_bytes);
            if may_ask && (above > log_min || held > 0) {
                state.request.checkpoints_asked_at = Some(state.freed_bytes);
                state.request.redo_wanted = self.appender.appended() + held;
                state.request.checkpoint_turns = CHECKPOINT_TURNS;
            }
        }
    }

    /// Requests all space that can be reclaimed.
    pub fn request_space(&self) {
        self.state.lock().request_space(LEAST_DEAD_ASKED);
    }

    /// A caller waits for space.
    pub fn is_requested(&self) -> bool {
        self.state.lock().is_requested()
    }

    /// Whether the cleaner, punching or erasure coding may still yield space for a commit that has requested some.
    pub fn may_reclaim(&self) -> bool {
        let facts = self.replication.space_facts();
        if facts.coding.frees_space() {
            return true;
        }
        let Ok(mut state) = self.state_between_steps() else { return true };
        self.take_request_for_space(&mut state);
        self.core.options.reclaim
            && (facts.has_ranges_to_punch
                || !state.pace.is_stuck() && (state.request.for_space || state.extent.is_some()))
    }
}
