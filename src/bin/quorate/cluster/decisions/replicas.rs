//! The decisions about replicas: how many there are, which get connections, and when one is renewed.
//!
//! To renew a replica, a new one is started. The old one serves until that is ready, and then drains.

use super::{ClusterAction, ClusterLoad, ClusterPolicy, ReplicaLoad};
use crate::cluster::report::ReplicaState;
use quorate::backoff::Backoff;
use std::collections::BTreeMap;
use std::time::Duration;

/// The time between two checks of the lag and the own writes, while there are replicas.
const POLL: Duration = Duration::from_secs(1);
/// A replica that has lagged for this time is renewed. It may have lost its place in the writer's log.
const LAGGING_MAX: Duration = Duration::from_secs(60);
/// The pause after a failure. It doubles with each further one.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), PAUSE_MAX);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Failures are forgotten when all replicas have run for this time.
const STEADY: Duration = Duration::from_secs(30);
/// The time between two tries to end the sessions of readers on the writer.
const MOVE_PAUSE: Duration = Duration::from_secs(5);
/// The most replicas at a time, with those that drain.
pub const REPLICAS_MAX: usize = 30;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReplicaMode {
    /// The writer's server runs, so replicas can be started.
    Scale,
    Keep,
    StopAll,
}

#[derive(Clone, Copy, Debug)]
struct PlannedReplica {
    state: ReplicaState,
    begun: Duration,
    /// The time at which it began to lag.
    lags_since: Duration,
    /// It is to be renewed.
    is_old: bool,
}

impl PlannedReplica {
    fn is_in_use(&self) -> bool {
        matches!(self.state, ReplicaState::Serving | ReplicaState::Lagging)
    }

    fn is_overdue(&self, now: Duration) -> bool {
        self.state == ReplicaState::Lagging && now >= self.lags_since + LAGGING_MAX
    }
}

#[derive(Clone, Default, Debug)]
pub struct ReplicaPlanner {
    all: BTreeMap<u32, PlannedReplica>,
    last_number: u32,
    wanted: usize,
    /// Since this time fewer would have been enough, and at most so many were needed.
    surplus: Option<(Duration, usize)>,
    failures: u32,
    is_failing: bool,
    overdue: Option<u32>,
    next_start: Duration,
    /// Since this time the writer has had readers, although a replica serves.
    misplaced_since: Option<Duration>,
    next_move: Duration,
    deadline: Option<Duration>,
}

impl ReplicaPlanner {
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub fn is_failing(&self) -> bool {
        self.is_failing
    }

    pub fn overdue(&self) -> Option<u32> {
        self.overdue
    }

    pub fn deadline(&self) -> Option<Duration> {
        self.deadline
    }

    pub fn states(&self) -> impl Iterator<Item = (u32, ReplicaState)> {
        self.all.iter().map(|(number, replica)| (*number, replica.state))
    }

    /// A cause of failures may be gone, too, so the next start does not wait.
    pub fn renew_all(&mut self) {
        self.all.values_mut().for_each(|replica| replica.is_old = true);
        self.next_start = Duration::ZERO;
    }

    /// The checkpoint and the files of a new replica would stop the writer again, before anybody could free space.
    pub fn leave_space(&mut self, now: Duration) {
        self.next_start = now + STEADY;
        self.is_failing = true;
    }

    pub fn ready(&mut self, number: u32) {
        if let Some(replica) = self.all.get_mut(&number).filter(|replica| replica.state == ReplicaState::Starting) {
            replica.state = ReplicaState::Serving;
            self.is_failing = false;
        }
    }

    pub fn ended(&mut self, now: Duration, number: u32, is_refusal: bool) {
        let state = self.all.remove(&number).map(|replica| replica.state);
        if !matches!(state, Some(ReplicaState::Stopping | ReplicaState::Draining)) {
            self.next_start = now + if is_refusal { PAUSE_MAX } else { BACKOFF.after(self.failures) };
            self.failures = self.failures.saturating_add(1);
            self.is_failing = true;
        }
    }

    pub fn plan(
        &mut self,
        now: Duration,
        mode: ReplicaMode,
        policy: &ClusterPolicy,
        load: &ClusterLoad,
        actions: &mut Vec<ClusterAction>,
    ) {
        self.scale(now, mode, policy, load);
        for (number, replica) in &mut self.all {
            let measured = load.replicas.get(number).copied().unwrap_or_default();
            let must_stop = match replica.state {
                ReplicaState::Stopping => false,
                _ if mode == ReplicaMode::StopAll || measured.own_bytes >= policy.reader_bytes => true,
                // It has left the routes in an earlier step, so its count can only fall.
                ReplicaState::Draining if measured.connections == 0 => true,
                // It may be cut off for good, and its sessions would read old rows for ever.
                ReplicaState::Draining => {
                    let limit = LAGGING_MAX.max(policy.reader_lag.saturating_mul(2));
                    mode == ReplicaMode::Scale && measured.lag.is_some_and(|lag| lag > limit)
                }
                // An old one may wait for log that is gone, and its successor for it.
                ReplicaState::Starting => self.wanted == 0 || replica.is_old,
                _ => false,
            };
            if must_stop {
                replica.state = ReplicaState::Stopping;
                actions.push(ClusterAction::StopReplica(*number));
            } else if replica.is_in_use() {
                judge(replica, now, policy, measured);
            }
        }
        self.drain_surplus(load);
        self.move_readers(now, policy, load, actions);
        self.overdue = self.all.iter().find(|(_, replica)| replica.is_overdue(now)).map(|(number, _)| *number);
        let is_lacking = mode == ReplicaMode::Scale && self.count(|r| r.is_in_use() && !r.is_old) < self.wanted;
        if self.count(PlannedReplica::is_in_use) >= self.wanted && !is_lacking {
            self.is_failing = false;
            if self.count(|r| now < r.begun + STEADY) == 0 {
                self.failures = 0;
            }
        }
        // One at a time, because each start asks the writer for a checkpoint.
        let may_start =
            is_lacking && self.count(|r| r.state == ReplicaState::Starting) == 0 && self.all.len() < REPLICAS_MAX;
        if may_start && now >= self.next_start {
            self.last_number += 1;
            let replica = PlannedReplica { state: ReplicaState::Starting, begun: now, lags_since: now, is_old: false };
            self.all.insert(self.last_number, replica);
            actions.push(ClusterAction::StartReplica(self.last_number));
        }
        let poll = (self.count(|r| r.state != ReplicaState::Stopping) > 0).then_some(now + POLL);
        let start = Some(self.next_start).filter(|at| may_start && *at > now);
        self.deadline = poll.into_iter().chain(start).min();
    }

    /// Whether none serves, and one is starting or will be started for the next reader.
    pub fn is_awaited(&self) -> bool {
        let has = |state| self.count(|replica| replica.state == state) > 0;
        !has(ReplicaState::Serving) && (has(ReplicaState::Starting) || !self.is_failing && !has(ReplicaState::Lagging))
    }

    /// A pool would stay on the writer for good. Short sessions end by themselves within the cool-down.
    fn move_readers(
        &mut self,
        now: Duration,
        policy: &ClusterPolicy,
        load: &ClusterLoad,
        actions: &mut Vec<ClusterAction>,
    ) {
        let is_misplaced =
            load.readers_on_writer > 0 && self.count(|replica| replica.state == ReplicaState::Serving) > 0;
        self.misplaced_since = is_misplaced.then(|| self.misplaced_since.unwrap_or(now));
        if self.misplaced_since.is_some_and(|since| now >= since.saturating_add(policy.cool_down).max(self.next_move)) {
            self.next_move = now + MOVE_PAUSE;
            actions.push(ClusterAction::MoveReaders);
        }
    }

    fn count(&self, is_counted: impl Fn(&PlannedReplica) -> bool) -> usize {
        self.all.values().filter(|replica| is_counted(replica)).count()
    }

    /// More are wanted at once, and fewer after the cool-down.
    fn scale(&mut self, now: Duration, mode: ReplicaMode, policy: &ClusterPolicy, load: &ClusterLoad) {
        let range = policy.readers;
        let needed = load.on_reader_endpoint.div_ceil(policy.reader_connections).clamp(range.min, range.max);
        self.wanted = if mode == ReplicaMode::StopAll { 0 } else { self.wanted.clamp(needed, range.max) };
        let (since, peak) = self.surplus.map_or((now, needed), |(since, peak)| (since, peak.max(needed)));
        self.surplus = (needed < self.wanted).then_some((since, peak));
        if self.surplus.take_if(|_| now >= since.saturating_add(policy.cool_down)).is_some() {
            self.wanted = self.wanted.min(peak);
        }
    }

    /// Old replicas go first, then those that lag, and then those with the fewest sessions.
    fn drain_surplus(&mut self, load: &ClusterLoad) {
        let connections = |number: &u32| load.replicas.get(number).map_or(0, |replica| replica.connections);
        let mut in_use: Vec<_> = self.all.iter_mut().filter(|(_, replica)| replica.is_in_use()).collect();
        in_use.sort_by_key(|(number, r)| (!r.is_old, r.state != ReplicaState::Lagging, connections(number)));
        let surplus = in_use.len().saturating_sub(self.wanted);
        in_use.into_iter().take(surplus).for_each(|(_, replica)| replica.state = ReplicaState::Draining);
    }
}

/// A replica that lags gets connections again when it is within half of the limit.
fn judge(replica: &mut PlannedReplica, now: Duration, policy: &ClusterPolicy, measured: ReplicaLoad) {
    let was_lagging = replica.state == ReplicaState::Lagging;
    let limit = if was_lagging { policy.reader_lag / 2 } else { policy.reader_lag };
    let lags = measured.lag.is_none_or(|lag| lag > limit);
    if !was_lagging {
        replica.lags_since = now;
    }
    replica.state = if lags { ReplicaState::Lagging } else { ReplicaState::Serving };
    replica.is_old |= measured.own_bytes >= policy.reader_bytes / 2 || replica.is_overdue(now);
}
