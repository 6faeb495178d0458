//! Decides which checkpoints' freed log must not be punched yet, because members still read older page tables (I70).

use crate::base::bugs::seeded_bug;
use crate::base::lsn::Lsn;
use std::collections::VecDeque;
use std::time::Duration;

/// Freed log is kept for members that may still read it. A member loses that protection if it sends no report for this
/// long after the checkpoint that freed the log.
pub const HOLD_TIME: Duration = Duration::from_secs(10);

/// A member's latest report of the log that it still needs.
#[derive(Clone, Copy, Debug)]
pub struct Hold {
    /// The redo point of the oldest page table that the member reads.
    pub redo: Lsn,
    pub reported_at: Duration,
}

/// A checkpoint that has freed log.
struct FreeingCheckpoint {
    /// The generation of the checkpoint's page table, a number that each checkpoint increments. 0 stands for all
    /// checkpoints of earlier writers.
    generation: u64,
    redo: Lsn,
    at: Duration,
}

/// The checkpoints that have freed log which members may still be reading, oldest first.
#[derive(Default)]
pub struct HeldCheckpoints(VecDeque<FreeingCheckpoint>);

impl HeldCheckpoints {
    pub fn add(&mut self, generation: u64, redo: Lsn, now: Duration) {
        self.0.push_back(FreeingCheckpoint { generation, redo, at: now });
    }

    /// The generation of the oldest checkpoint whose freed log must not be punched yet, because a member may still read
    /// it. Members can delay punching by at most `timeout`.
    pub fn oldest(&mut self, holds: &[Hold], now: Duration, timeout: Duration) -> Option<u64> {
        while let Some(first) = self.0.front() {
            let is_held =
                holds.iter().any(|hold| hold.redo < first.redo && now < hold.reported_at.max(first.at) + HOLD_TIME);
            // After a failover, members need time to connect to the new writer and report which log they still read.
            let is_awaited = first.generation == 0 && now < first.at + HOLD_TIME;
            seeded_bug!(HoldsUnasked: is_held = false);
            seeded_bug!(OldFreesPunched: is_awaited = false);
            if (is_held || is_awaited) && now < first.at.saturating_add(timeout) {
                return Some(first.generation);
            }
            self.0.pop_front();
        }
        None
    }

    /// Stops keeping freed log for members, so that it can be punched. Returns the redo point of the newest checkpoint
    /// whose freed log was still being kept.
    pub fn end(&mut self) -> Option<Lsn> {
        self.0.drain(..).next_back().map(|last| last.redo)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hold_lasts_while_its_member_repeats_it_and_no_longer_than_a_view() {
        let s = Duration::from_secs;
        for (redo, reported_at, now, want) in [
            (300, 0, 9, Some(0)),
            (300, 0, 31, None),
            (50, 30, 31, Some(0)),
            (100, 30, 31, Some(1)),
            (100, 0, 31, Some(2)),
            (100, 0, 40, None),
            (100, 125, 125, Some(2)),
        ] {
            let mut held = HeldCheckpoints::default();
            for (generation, redo, at) in [(0, 100, 0), (1, 200, 20), (2, 300, 30)] {
                held.add(generation, Lsn(redo), s(at));
            }
            let hold = Hold { redo: Lsn(redo), reported_at: s(reported_at) };
            assert_eq!(held.oldest(&[hold], s(now), s(100)), want, "{hold:?} at {now}");
        }
    }

    crate::base::bugs::noticed! {
        OldFreesPunched by a_hold_lasts_while_its_member_repeats_it_and_no_longer_than_a_view
    }
}
