//! Runs the passes of a [`BucketInventory`] in a thread, so that they delay no upload, and reports their findings as the
//! condition `verify_failed`.
//!
//! The schedule is stored in the volume, so a process that lives only for a moment takes its turn too: it starts a pass
//! that is due, and waits a short time for it before it ends. A one-time backup waits for the whole pass.

use super::{SECOND, Shipper};
use crate::base::clock;
use crate::base::locks::{Condvar, Mutex};
use crate::base::time::NEVER;
use crate::config::backup::FinalCheck;
use crate::engine::remote::calls::Calls;
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::inventory::{BucketInventory, PassOutcome, ShippedLog};
use crate::engine::shipping::origin::{Origin, POLL_INTERVAL, ShipperOrder};
use crate::engine::shipping::{BackupResult, wall_seconds};
use crate::engine::slot::side::stored_conditions;
use crate::engine::slot::side::stored_inventory::{self, PassTimes, StoredInventory};
use crate::error::OpenError;
use crate::health::condition::ConditionKind;
use crate::health::event::Event;
use crate::health::panics;
use crate::health::stored_cause::{CauseKind, StoredCause};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The longest time from the start of a backup to its first pass.
const FIRST_PAUSE: Duration = Duration::from_secs(60);
/// The pause between two passes over a small backup. It is shorter if restore tests are more frequent than that.
const USUAL_PAUSE: Duration = Duration::from_secs(300);
/// The pause grows in proportion if a pass needs more listings than this, so that their daily cost is bounded.
const LISTINGS_PER_PAUSE: u32 = 60;
/// Passes are this much more frequent after one has failed, so that the condition ends soon after its cause.
const SPEEDUP_AFTER_FAILURE: u32 = 10;
/// The longest time that a backup waits for a pass when it ends, unless it is a one-time backup.
const FINAL_WAIT_MAX: Duration = Duration::from_secs(5);
/// The condition is also raised if a result is overdue by this many seconds.
const OVERDUE_MAX: u64 = 24 * 3600;

/// The thread of a pass leaves its outcome and the number of its listings here.
#[derive(Default)]
struct PassResult {
    value: Mutex<Option<(PassOutcome, u64)>>,
    is_set: Condvar,
}

pub(super) struct InventorySchedule {
    inventory: Arc<BucketInventory>,
    times: PassTimes,
    /// Whether the volume has a file with these times.
    is_stored: bool,
    running: Option<Arc<PassResult>>,
    due: Instant,
    /// The finding of the last pass, if the volume's directories could not store it.
    unrecorded: Option<StoredCause>,
}

/// The time from the end of a pass to the next one. `restore_tests` is the period of those.
fn pause_after(listings: u64, restore_tests: Duration) -> Duration {
    let listings = u32::try_from(listings).unwrap_or(u32::MAX).max(LISTINGS_PER_PAUSE);
    restore_tests.clamp(SECOND, USUAL_PAUSE) * listings / LISTINGS_PER_PAUSE
}

/// The time from `now` until the next pass. If the clock has gone back, a pass is due at once.
fn until_due(times: PassTimes, now: u64) -> Duration {
    let Some(elapsed) = now.checked_sub(times.ended) else { return Duration::ZERO };
    Duration::from_secs(times.pause.saturating_sub(elapsed))
}

/// Whether a backup that is ending must make a pass.
fn needs_final_pass(times: PassTimes, now: u64, check: FinalCheck) -> bool {
    match check {
        FinalCheck::Skip => false,
        FinalCheck::IfDue => until_due(times, now).is_zero(),
        FinalCheck::Always => true,
    }
}

impl InventorySchedule {
    pub fn new(origin: &dyn Origin, now: Instant, restore_tests: Duration) -> InventorySchedule {
        let stored = if origin.reader().geometry().is_fork { None } else { stored_inventory::read(origin.azs()) };
        let pause = pause_after(0, restore_tests);
        let wall = wall_seconds();
        let first = PassTimes { ended: wall, pause: pause.as_secs(), concluded: wall };
        let times = stored.as_ref().map_or(first, |stored| stored.times);
        let checked = stored.as_ref().map(|stored| stored.checked.clone()).unwrap_or_default();
        InventorySchedule {
            inventory: Arc::new(BucketInventory::new(checked)),
            times,
            is_stored: stored.is_some(),
            running: None,
            due: now + until_due(times, wall).min(pause).min(FIRST_PAUSE),
            unrecorded: None,
        }
    }

    /// How long an idle shipper may wait before it must start a pass or collect its result.
    pub fn wait_max(&self, now: Instant) -> Duration {
        if self.running.is_some() { SECOND } else { self.due.saturating_duration_since(now) }
    }

    fn start(&mut self, calls: Calls, shipped: ShippedLog) {
        let inventory = self.inventory.clone();
        let result = Arc::new(PassResult::default());
        let own = result.clone();
        let started = panics::spawn("quorate-verify", None, move || {
            let checked = panics::caught(|| inventory.check(&calls, shipped));
            *own.value.lock() = Some(checked.unwrap_or_else(|panic| (PassOutcome::Unknown(panic), 0)));
            own.is_set.notify_one();
        });
        if let Err(e) = started {
            *result.value.lock() = Some((PassOutcome::Unknown(format!("no thread could be started: {e}")), 0));
        }
        self.running = Some(result);
    }

    /// Waits for at most `timeout` for the running pass to end, and returns its result.
    fn take_result(&mut self, timeout: Duration) -> Option<(PassOutcome, u64)> {
        let running = self.running.as_ref()?;
        let mut value = running.value.lock();
        if !timeout.is_zero() {
            running.is_set.wait_while_for(&mut value, |value| value.is_none(), timeout);
        }
        let result = value.take()?;
        drop(value);
        self.running = None;
        Some(result)
    }

    fn store(&mut self, origin: &dyn Origin) {
        let stored = StoredInventory { times: self.times, checked: self.inventory.checked() };
        // If the volume's directories cannot be written, they have their own condition.
        self.is_stored = stored_inventory::write(origin.azs(), stored).is_ok();
    }
}

impl Drop for InventorySchedule {
    fn drop(&mut self) {
        self.inventory.cancel();
    }
}

/// The condition's next cause, given the `recorded` one and the one that a pass has `found`. A cause that
/// `backup verify` has recorded stays, because that command checks more. A pass that could not check the backup
/// replaces no cause.
fn next_cause(recorded: Option<StoredCause>, found: Option<StoredCause>) -> Option<StoredCause> {
    let Some(recorded) = recorded else { return found };
    let is_unchecked = found.as_ref().is_some_and(|found| found.kind == Some(CauseKind::Unchecked));
    let is_of_pass = matches!(recorded.kind, Some(CauseKind::Incomplete | CauseKind::Unchecked));
    if is_of_pass && !is_unchecked { found } else { Some(recorded) }
}

/// Raises or ends the condition.
fn record(origin: &dyn Origin, found: Option<StoredCause>) -> Result<(), OpenError> {
    let kind = ConditionKind::VerifyFailed;
    let recorded = stored_conditions::read_of(origin.azs(), [kind]).pop().map(|condition| condition.stored_cause());
    let cause = next_cause(recorded.clone(), found);
    if cause == recorded {
        return Ok(());
    }
    // A writer in this process sends that event itself.
    if recorded.is_none() && origin.commit_mode().is_none() {
        origin.report(Event::ConditionBegan { kind });
    }
    stored_conditions::set(origin.azs(), kind, cause)
}

impl Shipper<'_> {
    /// Starts a pass if one is due, or records the result of one that has ended.
    pub(super) fn look_for_lost_objects(&mut self) {
        if let Some((outcome, listings)) = self.inventory.take_result(Duration::ZERO) {
            self.pass_ended(outcome, listings);
        } else if self.inventory.running.is_none() && clock::now() >= self.inventory.due {
            self.inventory.due = clock::now() + pause_after(0, self.backup.drill).min(FIRST_PAUSE);
            // A backup that is failing already has a condition.
            if let Some(shipped) = self.log_to_check()
                && !self.pace.is_failing
            {
                self.inventory.start(self.calls.clone(), shipped);
            }
        }
    }

    /// Makes the backup's last pass. A finding that could not be recorded becomes the error of a waiting caller, who would
    /// otherwise not learn of it.
    pub(super) fn finish_looking_for_lost_objects(&mut self) -> BackupResult<()> {
        self.make_final_pass();
        match self.inventory.unrecorded.take() {
            Some(finding) if self.origin.is_awaited() => Err(BackupError::Mismatch(finding.text)),
            _ => Ok(()),
        }
    }

    fn make_final_pass(&mut self) {
        let Some(shipped) = self.log_to_check() else { return };
        let time_left = self.origin.time_to_finish();
        if time_left.is_zero() {
            return;
        }
        if !needs_final_pass(self.inventory.times, wall_seconds(), self.backup.final_check) {
            if !self.inventory.is_stored && self.backup.final_check != FinalCheck::Skip {
                self.inventory.store(self.origin);
            }
            return;
        }
        if self.inventory.running.is_none() {
            self.inventory.start(self.calls.clone(), shipped);
        }
        let wait = if self.backup.is_brief { NEVER } else { FINAL_WAIT_MAX };
        let deadline = clock::now() + wait.min(time_left / 2);
        while self.origin.order() != ShipperOrder::Quit {
            let left = deadline.saturating_duration_since(clock::now());
            if let Some((outcome, listings)) = self.inventory.take_result(left.min(POLL_INTERVAL)) {
                return self.pass_ended(outcome, listings);
            } else if left.is_zero() {
                let why = "its processes end too soon to list it, whereas a one-time backup waits for that";
                return self.pass_ended(PassOutcome::Unknown(why.into()), 0);
            }
        }
    }

    /// `None` if there is nothing to check yet, or for a fork, which the pass of its root volume includes.
    fn log_to_check(&self) -> Option<ShippedLog> {
        let geometry = self.origin.reader().geometry();
        let position = self.stage.position().filter(|position| !position.complete.is_none() && !geometry.is_fork)?;
        Some(ShippedLog { id: geometry.log, term: self.note.term, end: position.end })
    }

    /// Records the outcome of a pass, and schedules the next one.
    fn pass_ended(&mut self, outcome: PassOutcome, listings: u64) {
        let now = wall_seconds();
        let times = &mut self.inventory.times;
        let mut pause = pause_after(listings, self.backup.drill);
        let is_overdue = now.abs_diff(times.concluded) > times.pause.saturating_add(OVERDUE_MAX);
        if !matches!(outcome, PassOutcome::Unknown(_)) {
            times.concluded = now;
        }
        if matches!(outcome, PassOutcome::Incomplete(_) | PassOutcome::Unreadable(_)) {
            pause /= SPEEDUP_AFTER_FAILURE;
        }
        times.ended = now;
        times.pause = pause.as_secs();
        self.inventory.due = clock::now() + pause;
        self.inventory.store(self.origin);
        let found = match outcome {
            PassOutcome::Complete => None,
            PassOutcome::Incomplete(why) => Some(StoredCause::incomplete(why)),
            PassOutcome::Unknown(_) if !is_overdue && !self.backup.is_brief => return,
            PassOutcome::Unreadable(why) | PassOutcome::Unknown(why) => {
                Some(StoredCause::new(CauseKind::Unchecked, format!("the backup cannot be checked: {why}")))
            }
        };
        // If the volume's directories cannot be written, the next pass tries again.
        let is_recorded = record(self.origin, found.clone()).is_ok();
        self.inventory.unrecorded = if is_recorded { None } else { found };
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

    #[test]
    fn an_ending_backup_makes_a_pass_that_is_due_or_requested() {
        for (pause, now, is_due) in [(300, 1299, false), (300, 1300, true), (3000, 3999, false), (3000, 999, true)] {
            let times = PassTimes { ended: 1000, pause, concluded: 1000 };
            let checks = [FinalCheck::Skip, FinalCheck::IfDue, FinalCheck::Always];
            assert_eq!(checks.map(|check| needs_final_pass(times, now, check)), [false, is_due, true]);
        }
    }

    #[test]
    fn a_pass_replaces_only_the_findings_of_other_passes() {
        let lost = Some(StoredCause::incomplete("a"));
        let unchecked = Some(StoredCause::new(CauseKind::Unchecked, "b"));
        let damaged = Some("a record is damaged".to_string().into());
        for (recorded, found, next) in [
            (&None, &unchecked, &unchecked),
            (&unchecked, &lost, &lost),
            (&unchecked, &None, &None),
            (&lost, &unchecked, &lost),
            (&lost, &None, &None),
            (&damaged, &None, &damaged),
            (&damaged, &lost, &damaged),
        ] {
            assert_eq!(&next_cause(recorded.clone(), found.clone()), next);
        }
    }
}
