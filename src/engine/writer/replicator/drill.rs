//! Drills (fault injection): healthy slots are taken out of the quorum for a while.

use crate::base::lsn::{Slot, SlotSet};
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::writer::replicator::Replicator;
use crate::error::ReplaceError;
use std::time::Duration;

const DRILL_MAX: Duration = Duration::from_secs(24 * 3600);

impl Replicator {
    pub fn drill(&mut self, slots: &[Slot], now: Duration, time: Duration) -> Result<(), ReplaceError> {
        if let Some(slot) = slots.iter().find(|slot| !Slot::ALL.contains(slot)) {
            return Err(ReplaceError::NoSuchSlot(*slot));
        }
        let Some(&slot) = slots.first().filter(|_| !time.is_zero()) else {
            self.end_drill(now);
            return Ok(());
        };
        let set: SlotSet = slots.iter().copied().collect();
        if self.drill.is_some() || set.iter().any(|slot| self.replicas[slot].in_replacement) {
            return Err(ReplaceError::Busy(slot));
        }
        let too_few = |live: SlotSet| ReplaceError::TooFew { slot, live: live.iter().collect() };
        let left = self.replicas.quorum.live().minus(set);
        if left.len() < WRITE_QUORUM {
            return Err(too_few(left));
        }
        self.drill = Some((set, now + time.min(DRILL_MAX)));
        set.iter().try_for_each(|slot| self.begin_replacement(slot, now)).map_err(too_few)
    }

    /// Ends the drill if its time is over, or its slots are needed.
    pub(super) fn watch_drill(&mut self, now: Duration) {
        let is_needed = self.replicas.quorum.live().len() < WRITE_QUORUM || self.stall.lasted() >= self.stall.max() / 2;
        if self.drill.is_some_and(|(_, until)| now >= until || is_needed) {
            self.end_drill(now);
        }
    }

    /// Changes `stall_max` for tests, because scripted writers have a limit that is longer than any drill.
    #[cfg(all(test, feature = "sim"))]
    pub fn set_stall_max(&mut self, max: Duration) {
        self.stall = super::stall::StallWatch::new(max);
    }

    fn end_drill(&mut self, now: Duration) {
        self.drill.take().iter().flat_map(|(slots, _)| slots.iter()).for_each(|slot| self.end_replacement(slot, now));
    }
}
