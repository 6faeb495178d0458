//! A close waits for copies that lack something, so that a clean close leaves six whole ones: a slot that was too slow
//! for a large import gets the rest from the others.

use crate::base::bugs::seeded_bug;
use crate::engine::writer::replication::Replication;
use crate::engine::writer::shared::WriterCore;
use std::time::Duration;

/// A slot that gets nothing for this time is not waited for: it may hang.
const PATIENCE: Duration = Duration::from_secs(2);

/// The wait of one close.
pub(super) struct CopiesWait {
    until: Duration,
    /// The bytes that slots lacked when they changed last, and when that was.
    last: (u64, Duration),
}

impl CopiesWait {
    /// Begins to wait, for at most `most`. Half of the time until `deadline` is left to what a close does afterwards.
    pub fn begin(now: Duration, most: Duration, deadline: Duration) -> CopiesWait {
        let most = most.min(deadline.saturating_sub(now) / 2);
        CopiesWait { until: now + most, last: (u64::MAX, now) }
    }

    /// Lets repair go on. True once every slot that takes writes has everything, or cannot have it in time.
    pub fn is_over(&mut self, core: &WriterCore, replication: &Replication) -> bool {
        seeded_bug!(CloseForgets: return true);
        let now = core.clock.now();
        let mut replicator = replication.lock();
        let lacks = replicator.bytes_to_fill();
        if lacks != self.last.0 {
            self.last = (lacks, now);
        }
        // A new disk may take hours, and the next writer goes on with it.
        let takes = lacks.checked_div(replicator.repair_health().bytes_per_second).unwrap_or(0);
        let is_hopeless = now.saturating_add(Duration::from_secs(takes)) > self.until || now >= self.last.1 + PATIENCE;
        let is_over = lacks == 0 || now >= self.until || is_hopeless;
        replicator.fill_gaps(!is_over);
        is_over
    }
}
