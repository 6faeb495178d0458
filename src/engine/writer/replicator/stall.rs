//! Detects a stall: commits wait for longer than `stall_max` while VCL stands still or no fence check is clear.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::Lsn;
use crate::base::printable::readable;
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::writer::replicator::copy_set::CopySet;
use std::time::Duration;

/// The stall timeout is divided into this many intervals for measuring how long a stall has lasted.
const STEPS: u32 = 16;

pub struct StallWatch {
    max: Duration,
    stall: Option<Stall>,
    /// A commit got no space because slots are lost. Until they are back, stall detection treats the log as one byte
    /// longer, so that the commit counts as waiting.
    has_unappended: bool,
}

struct Stall {
    /// The values that have stopped advancing during the stall: VCL and, if commits wait only for a fence check, the
    /// number of the last clear check.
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

    /// Records that a commit waits for space. If lost slots are the cause, the wait counts as a stall.
    pub fn commit_waits_for_space(&mut self, copies: &CopySet) {
        self.has_unappended = lacks_slots(copies);
    }

    /// Returns the reason for ending the volume if commits have waited for the slots for too long.
    pub fn check_commits(&mut self, copies: &CopySet, now: Duration) -> Option<String> {
        self.has_unappended = self.has_unappended && lacks_slots(copies);
        let quorum = &copies.quorum;
        let tail = copies.log.tail() + u64::from(self.has_unappended);
        if !self.lasts_too_long(quorum.vcl(), tail, copies.tickets.wants_check_after(), now) {
            return None;
        }
        let idle = quorum.live().iter().filter(|slot| quorum.busy(*slot).is_none()).count();
        let limits = copies.disk.limits().map(|limits| limits.now()).unwrap_or_default();
        let limits: String = limits.iter().map(|limit| format!("; {limit}")).collect();
        Some(if quorum.vcl() < tail {
            format!("only {idle} of six slots could be written for {}{limits}", readable(self.max))
        } else {
            format!("fewer than three slots could be read for {}{limits}", readable(self.max))
        })
    }

    /// Returns true if VCL has stood still for too long below `tail`, the end of the log. The slots' status would not
    /// show such a stall, because a hung slot counts as live for as long as the ring holds the log that the slot needs.
    ///
    /// Also returns true if a commit has waited too long for the next fence check. `check` is the number of the
    /// previous one.
    pub fn lasts_too_long(&mut self, vcl: Lsn, tail: Lsn, check: Option<u64>, now: Duration) -> bool {
        let at = (vcl, if vcl >= tail { check } else { None });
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

/// Whether fewer than four slots are live, and freeing space would not help.
fn lacks_slots(copies: &CopySet) -> bool {
    copies.quorum.live().len() < WRITE_QUORUM && !copies.has_full_disk()
}
