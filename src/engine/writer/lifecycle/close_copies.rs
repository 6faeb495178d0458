//! A close waits for slots with gaps, so that a clean close leaves six complete copies. For example, a slot that was
//! too slow for a large import gets the rest from the others.

use crate::base::bugs::seeded_bug;
use crate::engine::writer::replication::Replication;
use crate::engine::writer::shared::WriterCore;
use std::time::Duration;

/// The close stops waiting if repair makes no progress for this time, because a slot may hang.
const NO_PROGRESS_TIMEOUT: Duration = Duration::from_secs(2);

/// The state of a close's wait for complete copies.
pub(super) struct CopiesWait {
    until: Duration,
    /// The number of bytes that the slots are missing, and the time at which that number last changed.
    last: (u64, Duration),
}

impl CopiesWait {
    /// Begins a close's wait for slots with gaps to be repaired, for at most `timeout`. At least half of the time until
    /// `deadline` is left for the rest of the close.
    pub fn begin(now: Duration, timeout: Duration, deadline: Duration) -> CopiesWait {
        let timeout = timeout.min(deadline.saturating_sub(now) / 2);
        CopiesWait { until: now + timeout, last: (u64::MAX, now) }
    }

    /// Keeps repair running during a close. Returns true once every writable slot is complete, or cannot become
    /// complete in time.
    pub fn is_over(&mut self, core: &WriterCore, replication: &Replication) -> bool {
        seeded_bug!(CloseForgets: return true);
        let now = core.clock.now();
        let mut replicator = replication.lock();
        let lacks = replicator.closing().bytes_to_fill();
        if lacks != self.last.0 {
            self.last = (lacks, now);
        }
        // Do not wait for a repair that cannot finish in time. Filling a new disk may take hours, and is left to the
        // next writer.
        let takes = lacks.checked_div(replicator.health_facts().repair.bytes_per_second).unwrap_or(0);
        let is_hopeless =
            now.saturating_add(Duration::from_secs(takes)) > self.until || now >= self.last.1 + NO_PROGRESS_TIMEOUT;
        let is_over = lacks == 0 || now >= self.until || is_hopeless;
        replicator.closing().fill_gaps(!is_over);
        is_over
    }
}
