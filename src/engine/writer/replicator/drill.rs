//! Drills (fault injection): healthy slots are taken out of the quorum for a while.

use crate::base::lsn::{Slot, SlotSet};
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::writer::replicator::copy_set::CopySet;
use crate::engine::writer::replicator::rejoin::Rejoining;
use crate::engine::writer::replicator::stall::StallWatch;
use crate::error::ReplaceError;
use std::time::Duration;

const DRILL_MAX: Duration = Duration::from_secs(24 * 3600);

#[derive(Default)]
pub struct Drill {
    /// The slots that the running drill (fault injection) has taken out of the quorum, and the time at which it ends.
    running: Option<(SlotSet, Duration)>,
}

impl Drill {
    /// Starts a drill (fault injection), and returns the slots that the caller must take out of the quorum. If `slots`
    /// is empty or `time` is zero, this ends the running drill instead.
    pub fn begin(
        &mut self,
        slots: &[Slot],
        time: Duration,
        rejoining: &mut Rejoining,
        copies: &mut CopySet,
        now: Duration,
    ) -> Result<SlotSet, ReplaceError> {
        if let Some(slot) = slots.iter().find(|slot| !Slot::ALL.contains(slot)) {
            return Err(ReplaceError::NoSuchSlot(*slot));
        }
        if slots.is_empty() || time.is_zero() {
            self.end(rejoining, copies, now);
            return Ok(SlotSet::NONE);
        }
        let taken: SlotSet = slots.iter().copied().collect();
        if self.running.is_some() || taken.iter().any(|slot| rejoining.is_in_replacement(slot)) {
            return Err(ReplaceError::Busy(slots[0]));
        }
        let left = copies.quorum.live().minus(taken);
        if left.len() < WRITE_QUORUM {
            return Err(ReplaceError::TooFew { slot: slots[0], live: left.iter().collect() });
        }
        self.running = Some((taken, now + time.min(DRILL_MAX)));
        Ok(taken)
    }

    /// Ends the drill (fault injection) if its time is over, or if commits need the slots that it took out.
    pub fn end_if_due(&mut self, stall: &StallWatch, rejoining: &mut Rejoining, copies: &mut CopySet, now: Duration) {
        let Some(until) = self.due() else { return };
        let is_needed = copies.quorum.live().len() < WRITE_QUORUM || stall.lasted() >= stall.max() / 2;
        if now >= until || is_needed {
            self.end(rejoining, copies, now);
        }
    }

    /// When the running drill ends.
    pub fn due(&self) -> Option<Duration> {
        self.running.map(|(_, until)| until)
    }

    fn end(&mut self, rejoining: &mut Rejoining, copies: &mut CopySet, now: Duration) {
        let Some((slots, _)) = self.running.take() else { return };
        for slot in slots.iter() {
            rejoining.end_replacement(slot, copies, now);
        }
    }
}
