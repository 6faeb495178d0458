//! Lets the rest of the writer pause the erasure coding of cold log, and ask for its progress and errors.

use crate::base::lsn::Lsn;
use crate::engine::format::superblock::ColdSetting;
use crate::engine::writer::replication::Replication;
use crate::engine::writer::replicator::Replicator;
use crate::engine::writer::replicator::facts::CodingStatus;
use std::time::Duration;

/// An erasure coding problem is reported only once no stripe has been converted for this time. Most problems resolve
/// themselves sooner.
const STUCK_AFTER: Duration = Duration::from_secs(5);
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long a clone waits until the current stripe is erasure coded. When the erasure coding setting changes, this is
/// also how long to wait for the last two slots to store the setting.
pub(crate) const SLOW_SLOTS_MAX: Duration = Duration::from_secs(2);

/// Pauses erasure coding: no stripe is converted until this is dropped.
pub(crate) struct CodingHold<'a>(&'a Replication);

impl Drop for CodingHold<'_> {
    fn drop(&mut self) {
        self.0.lock().coding().resume();
    }
}

impl Replication {
    /// Waits until `holds` is true, for at most `timeout`. Returns whether it is.
    pub fn wait_for_replicator(&self, timeout: Duration, holds: impl Fn(&mut Replicator) -> bool) -> bool {
        let deadline = self.core.clock.now().saturating_add(timeout);
        loop {
            let turn = self.core.progress.turn();
            if holds(&mut self.lock()) {
                return true;
            } else if self.core.clock.now() >= deadline || self.core.tickets.is_over() {
                return false;
            }
            self.core.wait_for_progress(turn, POLL_INTERVAL);
        }
    }

    /// The bytes that must still be converted below `to`. Concurrent commits do not add to them.
    pub fn bytes_to_code(&self, to: Lsn) -> u64 {
        self.lock().coding().bytes_to_code(to)
    }

    /// The reason why erasure coding has been stuck for a while.
    pub fn coding_problem(&self) -> Option<String> {
        let (why, since) = self.lock().coding().problem()?;
        (self.core.clock.now() >= since + STUCK_AFTER).then(|| why.to_string())
    }

    /// The erasure coding setting.
    pub fn cold(&self) -> ColdSetting {
        self.lock().copies().cold()
    }

    pub fn coding_status(&self) -> CodingStatus {
        self.lock().coding().status()
    }

    /// Pauses erasure coding. Returns `None` if a slot does not finish converting its current stripe in time.
    pub fn hold_coding(&self) -> Option<CodingHold<'_>> {
        self.lock().coding().pause();
        let hold = CodingHold(self);
        self.wait_for_replicator(SLOW_SLOTS_MAX, |replicator| !replicator.coding().has_task()).then_some(hold)
    }

    /// How long until the background thread must check on erasure coding again.
    pub fn coding_due_in(&self, now: Duration) -> Option<Duration> {
        let mut replicator = self.lock();
        let reported_at = replicator.coding().problem().map(|(_, since)| since + STUCK_AFTER).filter(|at| *at > now);
        replicator.coding().due().into_iter().chain(reported_at).min().map(|at| at.saturating_sub(now))
    }
}
