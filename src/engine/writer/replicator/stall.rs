//! Finds a stall: commits wait, and VCL stands still, or no fence check is clear, for longer than the user allows.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::Lsn;
use std::time::Duration;

/// The longest stall is measured in this number of steps.
const STEPS: u32 = 16;

pub struct StallWatch {
    max: Duration,
    stall: Option<Stall>,
    /// A commit has got no space, because slots are lost. It counts as a byte behind the log's tail until they are back.
    pub has_unappended: bool,
}

struct Stall {
    /// VCL, and the last clear fence check if commits wait for nothing but another one.
    at: (Lsn, Option<u64>),
    /// How long it stands there. A process that was stopped adds one step, because it may have missed the end of the
    /// stall.
    lasted: Duration,
    seen_at: Duration,
}

impl StallWatch {
    pub fn new(max: Duration) -> StallWatch {
        StallWatch { max, stall: None, has_unappended: false }
    }

    /// True if VCL stands still for too long below the log's `tail`. Hung slots do not indicate a stall: they stay
    /// live as long as the ring holds what they lack.
    ///
    /// Also true if a commit waits too long for the fence check after the one with the number `check`.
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

    /// When a stall is to be looked at again.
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
