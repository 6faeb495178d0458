//! A writer repairs and scrubs its closed forks, including forks of forks.
//!
//! Only a fork's writer can repair it. So one thread opens the forks in turn, without a key, and closes each as soon as
//! someone else wants to open it. The thread checks the forks after the parent's open, after a slot's return, after
//! each scrub of the parent, when a fork's scrub is due, and on request.
//!
//! A fork's superblocks record when its current scrub began and how far it got, so an interrupted scrub resumes there.

use crate::base::backoff::Backoff;
use crate::base::clock;
use crate::base::locks::{Condvar, Mutex};
use crate::base::lsn::SlotSet;
use crate::base::time::{micros_of, wall_now};
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::reader::open_without_parent;
use crate::engine::slot::fork_places::{self, DirectoryLocks};
use crate::engine::slot::placement::Azs;
use crate::engine::slot::{fork_removal, fork_swap};
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::engine::writer::past::timeline::Timeline;
use crate::engine::writer::replication::{ForkUpkeep, Replication};
use crate::error::{ForkError, ForksLeft, OpenError};
use crate::health::condition::ConditionKind;
use crate::health::{Health, RepairHealth, panics};
use crate::volume::reader::Reader;
use crate::volume::requests::let_go::FORK_REPAIR;
use crate::volume::{Volume, family};
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use uuid::Uuid;

/// The first pause before the forks are checked for needed repairs. It doubles while work is left. A short command
/// exits before the pause ends, and so checks no forks.
const PAUSE_MIN: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(600);
/// The first pause between two checks of the forks while a requested scrub is unfinished.
const REQUEST_PAUSE_MIN: Duration = Duration::from_millis(200);
/// If a fork's repair makes no progress for this long, the repair thread moves on to the next fork.
const STUCK_MAX: Duration = Duration::from_secs(30);
/// How often a repair checks whether it should stop.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout for closing a fork that was opened for repair. When the parent is closed, it waits equally long for the
/// thread that repairs its forks.
pub(in crate::volume) const CLOSE_MAX: Duration = Duration::from_secs(4);
const CACHE_BYTES: u64 = 1 << 20;

/// Sets up the repair of a volume's forks. The thread starts only once the volume has forks to check.
pub(in crate::volume) fn begin(volume: &OpenVolume) {
    let options = &volume.writer.options;
    let Some(azs) = volume.azs() else { return };
    if options.address == FORK_REPAIR {
        return;
    }
    // The fork gets a control socket even if its parent has none, so that others can ask for the fork to be closed.
    let options = Options {
        allow_volatile: azs.allow_volatile,
        allow_remote: azs.allow_remote,
        io_uring: options.io_uring,
        max_bytes: options.max_bytes,
        scrub_period: options.scrub_period,
        reclaim: false,
        caretaker: true,
        whole_max: Duration::ZERO,
        ..Options::default().address(FORK_REPAIR).cache_bytes(CACHE_BYTES)
    };
    let repair = Arc::new(ForkRepair {
        parent: Arc::downgrade(&volume.writer.replication),
        timeline: Arc::downgrade(&volume.writer.timeline),
        is_locked: volume.writer.key_store().is_locked(),
        at: Placement::from(azs.paths.clone()),
        options,
        state: Mutex::default(),
        changed: Condvar::new(),
    });
    volume.writer.replication.set_fork_upkeep(repair.clone());
    repair.check();
}

struct ForkRepair {
    parent: Weak<Replication>,
    timeline: Weak<Timeline>,
    /// The parent is open without its key, so only its directories tell whether it has forks.
    is_locked: bool,
    at: Placement,
    options: Options,
    state: Mutex<RepairState>,
    changed: Condvar,
}

#[derive(Default)]
struct RepairState {
    is_running: bool,
    is_stopped: bool,
    next_check: Option<Instant>,
    /// Whether a new check of the forks was requested since the last one. A request resets the backoff.
    is_check_requested: bool,
    /// Requests to scrub the forks are numbered. These fields hold the numbers of the latest request, of the latest
    /// scrub that succeeded for all forks, and of the latest scrub that failed for some fork.
    requested: u64,
    passed: u64,
    failed: u64,
    /// Why forks cannot be scrubbed.
    failure: Option<String>,
}

impl RepairState {
    fn check_within(&mut self, time: Duration) {
        self.next_check = self.next_check.into_iter().chain(clock::now().checked_add(time)).min();
    }
}

impl ForkUpkeep for ForkRepair {
    fn check(self: Arc<Self>) {
        self.schedule(self.pause(), false);
    }

    fn scrub(self: Arc<Self>) {
        self.schedule(Duration::ZERO, true);
    }

    fn wait_scrubbed(&self, timeout: Duration) -> bool {
        let mut state = self.state.lock();
        let request = state.requested;
        let is_pending = |state: &mut RepairState| state.is_running && state.passed.max(state.failed) < request;
        self.changed.wait_while_for(&mut state, is_pending, timeout);
        state.passed >= request
    }

    fn failure(&self) -> Option<String> {
        self.state.lock().failure.clone()
    }

    fn stop(&self) {
        let mut state = self.state.lock();
        state.is_stopped = true;
        self.changed.notify_all();
        // Wait for the thread only for a limited time, because a disk may hang. The thread then ends later.
        self.changed.wait_while_for(&mut state, |state| state.is_running, CLOSE_MAX);
    }
}

/// The repair or scrub that a fork still needs after it was checked.
enum WorkLeft {
    /// The fork needs no work until its next scrub, which is due after this time.
    Nothing(Duration),
    /// The fork's repair or scrub was interrupted, or could not begin yet.
    Retry,
    /// Some of the fork's log has no good copy.
    Damage,
}

/// A requested scrub, and the forks whose copies it has compared.
#[derive(Default)]
struct ScrubRequest {
    number: u64,
    compared: BTreeSet<Uuid>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Scrub {
    None,
    /// The fork's writer finishes its overdue scrub by itself.
    Overdue,
    /// A new scrub must start from the beginning of the log.
    Anew,
}

impl ForkRepair {
    fn pause(&self) -> Duration {
        PAUSE_MIN.min(self.options.scrub_period)
    }

    fn schedule(self: &Arc<Self>, within: Duration, is_scrub: bool) {
        let has_forks =
            self.timeline.upgrade().is_some_and(|timeline| timeline.retention().named_forks().next().is_some());
        let mut state = self.state.lock();
        if !has_forks && !self.is_locked && !state.is_running {
            return;
        }
        state.requested += u64::from(is_scrub);
        state.is_check_requested = true;
        state.check_within(within);
        if !state.is_running && !state.is_stopped {
            let own = self.clone();
            // If the thread that repairs forks cannot start, a requested scrub fails, and damaged forks keep reporting
            // that they need a repair.
            state.is_running = panics::spawn("quorate-repair", None, move || own.run()).is_ok();
        }
        self.changed.notify_all();
    }

    fn run(&self) {
        let mut backoff = Backoff::new(self.pause(), PAUSE_MAX);
        let mut request: Option<ScrubRequest> = None;
        let mut has_failed = false;
        let mut state = self.state.lock();
        while !state.is_stopped && self.parent.strong_count() > 0 {
            match state.next_check {
                Some(time) if time <= clock::now() => state.next_check = None,
                Some(time) => {
                    self.changed.wait_for(&mut state, time.saturating_duration_since(clock::now()));
                    continue;
                }
                None => {
                    self.changed.wait(&mut state);
                    continue;
                }
            }
            if state.requested > request.as_ref().map_or(state.passed, |request| request.number) {
                request = Some(ScrubRequest { number: state.requested, ..ScrubRequest::default() });
                has_failed = false;
            }
            if std::mem::take(&mut state.is_check_requested) {
                backoff = Backoff::new(if request.is_some() { REQUEST_PAUSE_MIN } else { self.pause() }, PAUSE_MAX);
            }
            drop(state);
            let result = self.check_all(request.as_mut());
            // Report only a repeated failure, because a single one may come from a fork that was being removed or
            // reset.
            let failure = if has_failed { result.as_ref().err() } else { None };
            has_failed = result.is_err();
            state = self.state.lock();
            state.failure = failure.map(ForksLeft::to_string);
            let number = request.as_ref().map_or(0, |request| request.number);
            if failure.is_some() {
                state.failed = state.failed.max(number);
            }
            match result {
                Ok(WorkLeft::Nothing(due)) => {
                    state.passed = state.passed.max(number);
                    request = None;
                    backoff = Backoff::new(self.pause(), PAUSE_MAX);
                    state.check_within(due.max(self.pause()));
                }
                Ok(WorkLeft::Damage) => {
                    state.failed = state.failed.max(number);
                    state.check_within(backoff.advance());
                }
                Ok(WorkLeft::Retry) | Err(_) => state.check_within(backoff.advance()),
            }
            self.changed.notify_all();
        }
        state.is_running = false;
        self.changed.notify_all();
    }

    fn may_work(&self) -> bool {
        let is_stopped = self.state.lock().is_stopped;
        !is_stopped && self.parent.upgrade().is_some_and(|parent| !parent.lock().repair().health().paused)
    }

    /// Checks all forks. The error lists those whose scrub was requested or due, but could not be done.
    fn check_all(&self, mut request: Option<&mut ScrubRequest>) -> Result<WorkLeft, ForksLeft> {
        // A disk that has come back may hold earlier forks. If they cannot be deleted now, a later check tries again.
        let parent = Azs::open(&self.at, self.options.allow_volatile, self.options.allow_remote);
        drop(parent.and_then(|parent| fork_removal::finish(&parent)));
        let mut left = WorkLeft::Nothing(self.options.scrub_period);
        let failures = family::on_forks(&self.at, &self.options, |fork| {
            let own = if self.may_work() { self.check_fork(fork, request.as_deref_mut())? } else { WorkLeft::Retry };
            left = match (&left, own) {
                (WorkLeft::Retry, _) | (_, WorkLeft::Retry) => WorkLeft::Retry,
                (WorkLeft::Damage, _) | (_, WorkLeft::Damage) => WorkLeft::Damage,
                (WorkLeft::Nothing(earlier), WorkLeft::Nothing(due)) => WorkLeft::Nothing(due.min(*earlier)),
            };
            Ok(())
        });
        ForksLeft::unless_empty("the scrub has not reached all forks", failures)?;
        Ok(left)
    }

    fn check_fork(&self, fork: &Placement, request: Option<&mut ScrubRequest>) -> Result<WorkLeft, ForkError> {
        let reader = match open_without_parent(fork, &self.options) {
            Ok(inner) => Reader { inner },
            // Unless a scrub was requested, just try this unreadable fork again later. The parent's conditions already
            // report it.
            Err(_) if request.is_none() => return Ok(WorkLeft::Retry),
            Err(e) => return Err(e.into()),
        };
        let health = reader.inner.health();
        let now = micros_of(wall_now());
        let begun = reader.inner.scrub_begun_us();
        let (periodic, due) = periodic_scrub(begun, creation_us(health.volume), now, self.options.scrub_period);
        let request = request.map(|request| &mut request.compared);
        let is_requested = request.as_ref().is_some_and(|compared| !compared.contains(&health.volume));
        let scrub = if is_requested { Scrub::Anew } else { periodic };
        if scrub == Scrub::None && !self.needs_repair(&health) {
            let is_damaged = request.is_some() && health.condition(ConditionKind::NoGoodCopy).is_some();
            return Ok(if is_damaged { WorkLeft::Damage } else { WorkLeft::Nothing(due) });
        }
        let is_complete = if health.holder.is_none() {
            drop(reader);
            match self.repair_closed(fork, scrub) {
                // Ignore a failed repair if no scrub is due, because the parent's conditions report the copies that the
                // fork lacks.
                Err(_) if scrub == Scrub::None => None,
                result => result?,
            }
        } else if is_requested {
            self.scrub_open(&reader)?
        } else {
            // The fork's own writer does the repair, but may close the fork before finishing it, so check the fork
            // again later.
            return Ok(if request.is_some() { WorkLeft::Nothing(Duration::ZERO) } else { WorkLeft::Retry });
        };
        let Some(is_complete) = is_complete else { return Ok(WorkLeft::Retry) };
        if let Some(compared) = request {
            compared.insert(health.volume);
        }
        let due = if scrub == Scrub::None { due } else { self.options.scrub_period };
        Ok(if is_complete { WorkLeft::Nothing(due) } else { WorkLeft::Damage })
    }

    /// Whether the fork needs a repair that is possible now. A slot can be repaired only if the parent's slot of the
    /// same number is live, and comparing copies requires all six slots.
    fn needs_repair(&self, fork: &Health) -> bool {
        let live = self.parent.upgrade().map_or(SlotSet::NONE, |parent| parent.lock().quorum().live());
        let mut slots = fork.slots.iter().filter(|slot| live.contains(slot.slot));
        slots.any(|slot| slot.scl.is_none() || !slot.gaps.is_empty())
            || live == SlotSet::ALL && !fork.repair.unchecked.is_empty()
    }

    /// Opens a closed fork and repairs it. Returns whether the fork is then complete, or `None` if the work is
    /// unfinished.
    fn repair_closed(&self, fork: &Placement, scrub: Scrub) -> Result<Option<bool>, OpenError> {
        let Some(volume) = self.open(fork)? else { return Ok(None) };
        let writer = &volume.handle.writer;
        if scrub == Scrub::Anew {
            volume.scrub_own();
        }
        let mut progress = ProgressWatch::new();
        let mut outcome = None;
        while outcome.is_none() && self.may_work() && writer.check_open().is_ok() {
            let repair = writer.replicator().repair().health();
            if progress.is_stuck(&repair) {
                break;
            }
            if scrub == Scrub::Overdue && repair.scrubs == 0 {
                // A periodic scrub pauses between its steps until the writer's background thread runs again, so wake
                // that thread.
                writer.background.wake_now();
                self.changed.wait_for(&mut self.state.lock(), POLL_INTERVAL);
            } else if writer.wait_repaired(POLL_INTERVAL) {
                outcome = Some(true);
            } else {
                outcome = writer.replicator().repair().outcome();
            }
        }
        // Start the fork's next scrub period now, so that the start time is stored when the fork is closed.
        writer.replicator().repair().pace_scrub(writer.clock.wall_us(), self.options.scrub_period);
        let health = volume.own_health();
        let outcome =
            outcome.map(|is_complete| is_complete && health.repair.unmendable == 0 && !self.needs_repair(&health));
        let is_closed = volume.handle.close(CLOSE_MAX).is_ok();
        Ok(if is_closed { outcome } else { None })
    }

    /// Asks the writer of an open fork to scrub it. The result is as for [`ForkRepair::repair_closed`].
    fn scrub_open(&self, fork: &Reader) -> Result<Option<bool>, ForkError> {
        let Some(writer) = fork.running_writer() else { return Ok(None) };
        writer.scrub_own()?;
        let mut health = fork.inner.health();
        let mut progress = ProgressWatch::new();
        while self.may_work() {
            if writer.wait_repaired(POLL_INTERVAL, &mut health)? {
                return Ok(Some(health.repair.unmendable == 0));
            }
            if progress.is_stuck(&health.repair) {
                return Ok((health.repair.unmendable > 0).then_some(false));
            }
            self.changed.wait_for(&mut self.state.lock(), POLL_INTERVAL);
        }
        Ok(None)
    }

    /// Opens a fork for repair, and prevents its removal or reset meanwhile. Returns `None` if the repair should stop.
    /// Also returns `None` if a reset of the fork was interrupted, because that reset is finished only when a user
    /// opens the fork.
    fn open(&self, fork: &Placement) -> Result<Option<Volume>, OpenError> {
        let azs = Azs::open(fork, self.options.allow_volatile, self.options.allow_remote)?;
        let Some(parent) = fork_places::parent_of(&azs.paths) else { return Ok(None) };
        let present = [0, 1, 2].map(|az| azs.probes[az].as_ref().map(|_| &parent[az]));
        let _locks = DirectoryLocks::of_opening(present)?;
        if fork_swap::pending(fork).is_some() || !self.may_work() {
            return Ok(None);
        }
        Ok(Some(OpenVolume::open(fork, &self.options, false)?.into()))
    }
}

/// Notices a repair or a scrub that makes no progress.
struct ProgressWatch {
    bytes_left_min: u64,
    furthest: u64,
    progressed: Instant,
}

impl ProgressWatch {
    fn new() -> ProgressWatch {
        ProgressWatch { bytes_left_min: u64::MAX, furthest: 0, progressed: clock::now() }
    }

    fn is_stuck(&mut self, repair: &RepairHealth) -> bool {
        if repair.bytes_left < self.bytes_left_min || repair.scrub_at.0 > self.furthest {
            self.bytes_left_min = repair.bytes_left;
            self.furthest = self.furthest.max(repair.scrub_at.0);
            self.progressed = clock::now();
        }
        clock::since(self.progressed) >= STUCK_MAX
    }
}

/// The creation time in a volume's ID, in microseconds since 1970.
fn creation_us(id: Uuid) -> u64 {
    id.get_timestamp().map_or(0, |time| time.to_unix().0.saturating_mul(1_000_000))
}

/// Returns which scrub a closed fork needs now. If it needs none, also returns the time until the next scrub is due.
/// `begun_us` is the start of the fork's current scrub period, or 0 if none has begun.
fn periodic_scrub(begun_us: u64, created_us: u64, now_us: u64, period: Duration) -> (Scrub, Duration) {
    let since = if begun_us == 0 { created_us } else { begun_us };
    // If the clock was set back, the time since the last scrub is unknown.
    let Some(passed) = now_us.checked_sub(since).map(Duration::from_micros) else {
        return (Scrub::Anew, Duration::ZERO);
    };
    if passed < period {
        (Scrub::None, period - passed)
    } else if begun_us == 0 {
        (Scrub::Anew, Duration::ZERO)
    } else {
        (Scrub::Overdue, Duration::ZERO)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closed_fork_is_scrubbed_once_in_each_period() {
        // The start of the period, the creation and the present time; the scrub, and the time until the next one.
        let table = [
            ((500, 100, 530), (Scrub::None, 70)),
            ((500, 100, 600), (Scrub::Overdue, 0)),
            ((0, 100, 130), (Scrub::None, 70)),
            ((0, 100, 200), (Scrub::Anew, 0)),
            ((500, 100, 499), (Scrub::Anew, 0)),
        ];
        for ((begun, created, now), (scrub, due)) in table {
            let found = periodic_scrub(begun, created, now, Duration::from_micros(100));
            assert!(found == (scrub, Duration::from_micros(due)), "{begun} {created} {now}");
        }
    }
}
