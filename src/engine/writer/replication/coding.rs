//! The coding of cold log, as the other parts see it: its progress, its troubles, and holding it still.

use crate::base::lsn::Lsn;
use crate::engine::writer::replication::Replication;
use crate::engine::writer::replicator::Replicator;
use std::time::Duration;

/// A trouble is told once no stripe has changed its form for this time. Most end sooner by themselves.
const STUCK_AFTER: Duration = Duration::from_secs(5);
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long a clone waits for a swap to end, and a change of the form for the last two superblocks.
pub(crate) const SLOW_SLOTS_MAX: Duration = Duration::from_secs(2);

/// No stripe changes its form until this is dropped.
pub(crate) struct CodingHold<'a>(&'a Replication);

impl Drop for CodingHold<'_> {
    fn drop(&mut self) {
        self.0.lock().hold_coding(false);
    }
}

impl Replication {
    /// Waits until `holds` is true, for at most `most`. Returns whether it is.
    pub fn wait_for_replicator(&self, most: Duration, holds: impl Fn(&Replicator) -> bool) -> bool {
        let deadline = self.core.clock.now().saturating_add(most);
        loop {
            let turn = self.core.progress.turn();
            if holds(&self.lock()) {
                return true;
            } else if self.core.clock.now() >= deadline || self.core.tickets.is_over() {
                return false;
            }
            self.core.wait_for_progress(turn, POLL_INTERVAL);
        }
    }

    /// The work that is left until the log below `to` has the chosen form. Commits beside it add none.
    pub fn bytes_to_code(&self, to: Lsn) -> u64 {
        self.lock().bytes_to_code(to)
    }

    /// Why coding has been stuck for a while.
    pub fn coding_trouble(&self) -> Option<String> {
        let (why, since) = self.lock().coding_trouble()?;
        (self.core.clock.now() >= since + STUCK_AFTER).then(|| why.to_string())
    }

    /// Coding is about to give space back.
    pub fn coding_frees_space(&self) -> bool {
        let engine = self.lock();
        engine.has_stripe_to_code() || engine.needs_checkpoint_to_code()
    }

    /// None if a slot does not end its swap in time.
    pub fn hold_coding(&self) -> Option<CodingHold<'_>> {
        self.lock().hold_coding(true);
        let hold = CodingHold(self);
        self.wait_for_replicator(SLOW_SLOTS_MAX, |engine| !engine.has_coding_task()).then_some(hold)
    }

    /// How long until the background thread must look at coding again.
    pub fn coding_due_in(&self, now: Duration) -> Option<Duration> {
        let engine = self.lock();
        let told_at = engine.coding_trouble().map(|(_, since)| since + STUCK_AFTER).filter(|at| *at > now);
        engine.coding_due().into_iter().chain(told_at).min().map(|at| at.saturating_sub(now))
    }
}
