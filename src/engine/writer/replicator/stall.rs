//! Detects a stall: commits wait for longer than `stall_max` while VCL stands still or no fence check is clear.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::Lsn;
use std::time::Duration;

/// The stall timeout is measured in this many steps.
const STEPS: u32 = 16;

pub struct StallWatch {
    max: Duration,
    stall: Option<Stall>,
    /// A commit got no space because slots are lost. Until they are back, stall detection treats the log as one byte
    /// longer, so that the commit counts as waiting.
    pub has_unappended: bool,
}

struct Stall {
    /// Where progress has stopped: VCL, and the number of the last clear fence check if commits wait only for the next
    /// one.
    at: (Lsn, Option<u64>),
    /// How long the stall has lasted. A period in which the process was suspended counts only as a fraction of the
    /// timeout, because the process may have missed the end of the stall.
    lasted: Duration,
    seen_at: Duration,
}

impl StallWatch {
    pub fn new(max: Duration) -> StallWatch {
        StallWatch { max, stall: None, has_unappended: false }
    }

    /// Returns true if VCL has stood still below the log's `tail` for too long. Slot states would not show a stall,
    /// because a hung slot stays live as long as the ring holds the log that it needs.
    ///
    /// Also returns true if a commit has waited too long for the fence check after number `check`.
    pub fn lasts_too_long(&mut self, vcl: Lsn, tail: Lsn, check: Option<u64>, now: Duration) -> bool {
        let at = (vcl, check.filter(|_| vcl >= tail));
        if vcl >= tail && check.is_none() {
            self.stall = None;
            return false;
        }
        let Some(stall) = self.stall.as_mut().filter(|stall| stall.at == at) else {
            self.stall = Some(Stall { at, lasted: Duration::ZERO, seen_at: now });
            return false;
        };
        let passed = now.saturating_sub(stall.seen_at);
        let counted = passed.min(self.max / STEPS);
        seeded_bug!(StallByTheClock: counted = passed);
        stall.lasted += counted;
        stall.seen_at = now;
        stall.lasted >= self.max
    }

    /// When a stall must be checked again.
    pub fn due(&self) -> Option<Duration> {
        self.stall.as_ref().map(|stall| stall.seen_at + self.max / STEPS)
    }

    /// How long VCL had stood still at the last check.
    pub fn lasted(&self) -> Duration {
        self.stall.as_ref().map_or(Duration::ZERO, |stall| stall.lasted)
    }

    pub fn max(&self) -> Duration {
        self.max
    }
}
