//! Runs the passes of a [`BucketInventory`] in a thread, so that they delay no upload, and reports lost objects as the
//! condition `verify_failed`.

use super::{SECOND, Shipper};
use crate::base::clock;
use crate::base::locks::Mutex;
use crate::engine::remote::calls::Calls;
use crate::engine::shipping::inventory::{BucketInventory, PassOutcome, ShippedLog};
use crate::engine::shipping::origin::Origin;
use crate::engine::slot::side::condition_files;
use crate::error::OpenError;
use crate::health::condition::ConditionKind;
use crate::health::event::Event;
use crate::health::panics;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The time from the start of a backup to its first pass.
const FIRST_PAUSE: Duration = Duration::from_secs(60);
/// The pause between two passes over a small backup. It is shorter if restore tests are more frequent than that.
const USUAL_PAUSE: Duration = Duration::from_secs(300);
/// The pause grows in proportion if a pass needs more listings than this, so that their daily cost is bounded.
const LISTINGS_PER_PAUSE: u32 = 60;
/// Passes are this much more frequent while objects are missing, so that the condition ends soon after their return.
const SPEEDUP_AFTER_LOSS: u32 = 10;
/// The beginning of the condition's cause. It tells the findings of a pass from those of `backup verify`.
const CAUSE: &str = "the backup is incomplete: ";

/// The thread of a pass returns the inventory, its outcome and the number of its listings.
type PassResult = Arc<Mutex<Option<(BucketInventory, PassOutcome, u64)>>>;

pub(super) struct InventorySchedule {
    inventory: BucketInventory,
    running: Option<PassResult>,
    due: Instant,
    is_cancelled: Arc<AtomicBool>,
}

/// The time from the end of a pass to the next one. `restore_tests` is the period of those.
fn pause_after(listings: u64, restore_tests: Duration) -> Duration {
    let listings = u32::try_from(listings).unwrap_or(u32::MAX).max(LISTINGS_PER_PAUSE);
    restore_tests.clamp(SECOND, USUAL_PAUSE) * listings / LISTINGS_PER_PAUSE
}

impl InventorySchedule {
    pub fn new(now: Instant, restore_tests: Duration) -> InventorySchedule {
        InventorySchedule {
            inventory: BucketInventory::default(),
            running: None,
            due: now + pause_after(0, restore_tests).min(FIRST_PAUSE),
            is_cancelled: Arc::default(),
        }
    }

    /// How long an idle shipper may wait before it must start a pass or collect its result.
    pub fn wait_max(&self, now: Instant) -> Duration {
        if self.running.is_some() { SECOND } else { self.due.saturating_duration_since(now) }
    }

    /// If no thread can be started, the pass is skipped until it is due again.
    fn start(&mut self, calls: Calls, shipped: ShippedLog) {
        let mut inventory = std::mem::take(&mut self.inventory);
        let is_cancelled = self.is_cancelled.clone();
        let result = PassResult::default();
        let own = result.clone();
        let started = panics::spawn("quorate-verify", None, move || {
            let (outcome, listings) = inventory.check(&calls, shipped, &is_cancelled);
            *own.lock() = Some((inventory, outcome, listings));
        });
        self.running = started.is_ok().then_some(result);
    }
}

impl Drop for InventorySchedule {
    fn drop(&mut self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
    }
}

/// Raises or ends the condition. One that `backup verify` has raised stays, because that command checks more.
fn record(origin: &dyn Origin, outcome: PassOutcome) -> Result<(), OpenError> {
    let kind = ConditionKind::VerifyFailed;
    let recorded = condition_files::read_of(origin.azs(), [kind]).pop().map(|condition| condition.cause);
    let cause = match outcome {
        PassOutcome::Complete => None,
        PassOutcome::Incomplete(why) => Some(format!("{CAUSE}{why}")),
        PassOutcome::Unknown => return Ok(()),
    };
    if recorded == cause || recorded.as_ref().is_some_and(|recorded| !recorded.starts_with(CAUSE)) {
        return Ok(());
    }
    // A writer in this process sends that event itself.
    if recorded.is_none() && origin.commit_mode().is_none() {
        origin.report(Event::ConditionBegan { kind });
    }
    condition_files::set(origin.azs(), kind, cause)
}

impl Shipper<'_> {
    /// Starts a pass if one is due, or records the result of one that has ended.
    pub(super) fn look_for_lost_objects(&mut self) {
        let now = clock::now();
        let schedule = &mut self.inventory;
        if let Some(result) = &schedule.running {
            let Some((inventory, outcome, listings)) = result.lock().take() else { return };
            schedule.inventory = inventory;
            schedule.running = None;
            let mut pause = pause_after(listings, self.backup.drill);
            if matches!(outcome, PassOutcome::Incomplete(_)) {
                pause /= SPEEDUP_AFTER_LOSS;
            }
            schedule.due = now + pause;
            // If the volume's directories cannot be written, they have their own condition, and the next pass tries
            // again.
            drop(record(self.origin, outcome));
        } else if now >= schedule.due {
            schedule.due = now + pause_after(0, self.backup.drill);
            let geometry = self.origin.reader().geometry();
            // The pass of the root volume includes its forks. A backup that is failing already has a condition.
            if let Some(position) = self.stage.position()
                && !position.complete.is_none()
                && !geometry.is_fork
                && !self.pace.is_failing
            {
                let shipped = ShippedLog { id: geometry.log, term: self.note.term, end: position.end };
                schedule.start(Calls(self.backup.bucket.clone()), shipped);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_grows_with_the_listings_of_a_pass() {
        const WEEK: u64 = 7 * 24 * 3600;
        for (listings, restore_tests, pause) in
            [(0, WEEK, 300), (60, WEEK, 300), (600, WEEK, 3000), (6, 10, 10), (6, 0, 1)]
        {
            assert_eq!(pause_after(listings, Duration::from_secs(restore_tests)), Duration::from_secs(pause));
        }
    }
}
