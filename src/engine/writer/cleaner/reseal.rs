//! Re-encrypts the log that was written with older keys: the cleaner empties all of it, however much is live.

mod free_space;

use super::Cleaner;
use crate::base::lsn::{Lsn, format};
use crate::engine::checkpoint::freed::LogRange;
use crate::engine::quorum::epochs::EpochEntry;
use crate::engine::slot::placement::Azs;
use crate::engine::writer::cleaner::state::CleanerState;
use crate::error::{HistoryError, KeyError};
use std::time::Duration;

/// The size of each filler that pads the log to the end of a frame.
const PADDING: usize = 60 << 10;

/// Returns the lowest range of whole frames that lies below `below`, holds log, and overlaps no range in `done`. The
/// returned range does not cross a multiple of `unit`.
fn first_left(kept: &[EpochEntry], mut done: Vec<LogRange>, below: Lsn, unit: u64) -> Option<LogRange> {
    done.sort_by_key(|range| range.from);
    let mut from = Lsn::NONE;
    for range in done.into_iter().chain([LogRange { from: Lsn::MAX, to: Lsn::MAX }]) {
        let entry = kept.iter().find(|entry| entry.end > from.max(entry.begin))?;
        from = Some(from.max(entry.begin).floor(format::FRAME)).filter(|from| *from < below)?;
        if from < range.from {
            return Some(LogRange { from, to: range.from.min(below).min(from.floor(unit) + unit) });
        }
        from = from.max(range.to);
    }
    None
}

impl Cleaner {
    /// The next range that re-encryption must clean.
    pub(super) fn next_old(&self, state: &CleanerState, kept: &[EpochEntry], unit: u64) -> Option<LogRange> {
        self.first_old(state, kept, state.request.reseal_below, unit)
    }

    fn first_old(&self, state: &CleanerState, kept: &[EpochEntry], below: Lsn, unit: u64) -> Option<LogRange> {
        let retained: Vec<LogRange> =
            self.timeline.retention().retained.iter().map(|retained| retained.range).collect();
        first_left(kept, retained.into_iter().chain(state.queue.waiting()).collect(), below, unit)
    }

    /// See [`Volume::reseal`](crate::Volume::reseal).
    pub fn reseal(&self, timeout: Duration, azs: Option<&Azs>) -> Result<bool, HistoryError> {
        self.core.check_open()?;
        self.core.key_store().check_key()?;
        self.state.lock().request.is_resealing = true;
        let ended = self.reseal_for(timeout, azs);
        if !matches!(ended, Ok(false)) {
            self.replication.lock().space().allocate_sparingly(false);
            let mut state = self.state.lock();
            state.request.reseal_below = Lsn::NONE;
            state.request.is_resealing = false;
        }
        ended
    }

    fn reseal_for(&self, timeout: Duration, azs: Option<&Azs>) -> Result<bool, HistoryError> {
        let deadline = self.core.clock.now().saturating_add(timeout);
        // Retry the ranges that the cleaner has skipped, for example for lack of space.
        self.state.lock().unreadable.clear();
        loop {
            let turn = self.core.progress.turn();
            let from = self.core.key_store().list().ok_or(KeyError::NotSealed)?.newest_from();
            if from != Lsn::MAX && self.reseal_within_space(from.ceil(format::FRAME), azs)? {
                let is_writer = self.replication.is_still_writer(deadline.saturating_sub(self.core.clock.now()));
                self.core.check_open()?;
                return Ok(is_writer);
            }
            self.core.background.wake_now();
            if self.core.clock.now() >= deadline {
                return Ok(false);
            }
            self.core.wait_for_progress(turn, Duration::from_millis(5));
            // Wait a second time, because the first wait ends whenever the background thread has run, even if it freed
            // nothing.
            self.core.wait_for_progress(self.core.progress.turn(), Duration::from_millis(5));
            self.core.check_open()?;
        }
    }

    fn reseal_within_space(&self, below: Lsn, azs: Option<&Azs>) -> Result<bool, HistoryError> {
        let limit = match azs {
            Some(azs) => self.reseal_limit(below, azs)?,
            None => below,
        };
        Ok(self.reseal_step(limit) && limit == below)
    }

    /// Appends fillers until the log reaches `end`. Returns false if a filler cannot be appended now.
    pub(super) fn pad_to(&self, end: Lsn) -> bool {
        while self.core.log_buffer.tail() < end {
            if self.appender.append_padding(PADDING).is_none() {
                return false;
            }
        }
        true
    }

    /// Asks the cleaner to empty all log below `below`. Returns whether all of it is punched, or kept for past states.
    pub fn reseal_step(&self, below: Lsn) -> bool {
        // Pad the log to the end of its frame, because only whole frames below the redo point can be freed.
        if !self.pad_to(below) {
            return false;
        }
        if self.checkpointer.redo().0 < below.0 {
            self.checkpointer.begin();
            return false;
        }
        let mut state = self.state.lock();
        state.request.reseal_below = below;
        state.pace.idle_at = None;
        drop(state);
        self.is_freed_below(below)
    }

    /// Whether all log below `below` is punched, or kept for past states.
    fn is_freed_below(&self, below: Lsn) -> bool {
        // Keep checkpoints from finishing while the lists of ranges are read. A checkpoint that finishes moves ranges
        // from the cleaner's list to the list of freed ranges.
        let no_checkpoint = self.checkpointer.running();
        let state = self.state.lock();
        let facts = self.replication.space_facts();
        drop(no_checkpoint);
        let waits = state.queue.waiting().any(|range| range.from < below) || state.queue.held() > 0;
        !waits && !facts.has_ranges_to_punch && self.first_old(&state, &facts.kept, below, format::FRAME).is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_that_are_done_or_freed_are_passed_over() {
        let at = |frames: u64| Lsn(frames * format::FRAME);
        let range = |(from, to)| LogRange { from: at(from), to: at(to) };
        let kept = [(Lsn(4096), at(10)), (at(20), at(20)), (at(30), Lsn::MAX)].map(|(begin, end)| EpochEntry {
            epoch: 1,
            begin,
            end,
        });
        for (done, want) in [
            (&[][..], Some((0, 8))),
            (&[(3, 4)], Some((0, 3))),
            (&[(2, 5), (0, 2)], Some((5, 8))),
            (&[(0, 16)], Some((30, 31))),
            (&[(0, 16), (24, 32)], None),
        ] {
            let done = done.iter().copied().map(range).collect();
            assert_eq!(first_left(&kept, done, at(31), 8 * format::FRAME), want.map(range));
        }
    }
}
