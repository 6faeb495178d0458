//! All decisions of `serve`, as a state machine without I/O: an event, the time and the load go in, and actions come
//! out. The loop in `driver.rs` performs the actions. Times count from the creation of that driver.
//!
//! The state is mainly a `ClusterPhase`, which says what the server is doing, and `StopReasons`, which say why it must
//! stop: a fence, exit, rewind, restart, upgrade or sleep. A step first applies its event to these, and then calls
//! `advance` until the phase stays the same. Requests only set reasons, so they can arrive in any phase. The phases
//! are:
//!
//! - `Standby`: this process does not use the volume. Once it is the writer, `Take` leads to `Down`.
//! - `Down`: no server runs. In order of priority, the next action is to release the volume, rewind, sleep or start the
//!   server. Each waits until the replicas have ended, except a start without an upgrade.
//! - `Starting`, `Running`: any stop reason leads to `Stopping`. A running server gets `SETTLE` to finish its logins
//!   first. A crash leads to `Down`, with a pause that grows with each failure in a row.
//! - `Stopping`: waits for the server to end, and then goes to `Down`. A stop that takes too long ends in a kill, or is
//!   only reported if restarts are off.
//! - `Asleep`: the idle server is stopped. A connection or a request leads back to `Down`.
//! - `Rewinding`, `Releasing`: wait for `Rewound` and `Released`, which lead to `Down` and `Standby`.
//! - `Exited`: the final phase, reached only from `Standby`, so the volume is always released first.
//!
//! Each slow action is answered by an event, and nothing that depends on the action starts before then. So at most one
//! server writes, and the volume is never rewound or released under a running server or replica. Any change of the
//! writer's role sets the reason `fence`, which kills the server at once, because its epoch is over and it can commit
//! nothing (S6).
//!
//! After the phase, a step plans the replicas and computes the routes for new connections. Changed routes are the first
//! action, so connections are diverted before anything is stopped.

mod replicas;
#[cfg(test)]
mod tests;

use super::report::{ReaderRange, ReplicaState, ServerState};
use quorate::backoff::Backoff;
use replicas::{ReplicaMode, ReplicaPlanner};
use std::collections::BTreeMap;
use std::time::Duration;

/// A server gets no new connection for this time before it is stopped, so that logins which have begun can end.
const SETTLE: Duration = Duration::from_millis(200);
/// A server that has not stopped after this time is killed.
const STOP_MAX: Duration = Duration::from_secs(60);
/// Without restarts no client waits, so a slow stop is only reported. Large buffers can take any time to write.
const SLOW_STOP: Duration = Duration::from_secs(10);
/// A start that takes longer counts as trouble, unless it is an upgrade. It goes on, because a recovery may take any time.
pub const SLOW_START: Duration = Duration::from_secs(60);
/// A server that answers no new connection for this time counts as trouble. It goes on, because it may only be slow, and its
/// sessions may still work.
pub const SILENCE_MAX: Duration = Duration::from_secs(10);
/// The pause after the second failure in a row. It doubles with each further one.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));
/// A crash after a run of this length counts as the first in a row.
const STEADY: Duration = Duration::from_secs(5);
/// After each so many failures in a row a standby gets its turn. It may have other programs or options.
const FAILURES_TO_HAND_OVER: u32 = 5;

/// The settings that can change at any time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClusterPolicy {
    pub readers: ReaderRange,
    pub sleep_after: Option<Duration>,
    /// One replica is wanted for this many connections of the reader endpoint.
    pub reader_connections: usize,
    /// Replicas are removed when fewer would have been enough for this time.
    pub cool_down: Duration,
    /// A replica that lags more gets no new connections.
    pub reader_lag: Duration,
    /// The bound of a replica's own writes. It is renewed at half of that.
    pub reader_bytes: u64,
}

impl Default for ClusterPolicy {
    fn default() -> ClusterPolicy {
        ClusterPolicy {
            readers: ReaderRange { min: 0, max: 0 },
            sleep_after: None,
            reader_connections: 20,
            cool_down: Duration::from_secs(300),
            reader_lag: Duration::from_secs(5),
            reader_bytes: 2 << 30,
        }
    }
}

/// The measurements at the time of a step. They are taken after all earlier actions.
#[derive(Clone, Default, Debug)]
pub struct ClusterLoad {
    /// All connections, also those that wait, and requests that need the server.
    pub connections: usize,
    pub on_reader_endpoint: usize,
    /// Those of the reader endpoint that have a session on the writer.
    pub readers_on_writer: usize,
    /// The connections since the start. It shows those that came and went between two steps.
    pub admitted: u64,
    /// Since this time the writer's server has been tried, and has not answered.
    pub silent_since: Option<Duration>,
    /// The server has failed for lack of space, and has not run since.
    pub lacks_space: bool,
    /// The server has not said since its last connection that it receives no changes from another one.
    pub may_receive: bool,
    pub replicas: BTreeMap<u32, ReplicaLoad>,
}

#[derive(Clone, Copy, Default, Debug)]
pub struct ReplicaLoad {
    pub connections: usize,
    pub lag: Option<Duration>,
    pub own_bytes: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClusterEvent {
    /// Time has passed, or the load has changed.
    Poll,
    /// This process writes the volume, in a new epoch.
    Promoted,
    /// It does not write the volume.
    Demoted,
    Stop,
    Restart,
    /// A restart after which no former replica can follow.
    Upgrade,
    Rewind,
    /// The server's settings have changed, which replicas do not get.
    Reloaded,
    Policy(ClusterPolicy),
    /// The rest of the start is planned work, which may take any time.
    ServerAnswers,
    ServerReady,
    /// Each start is followed by one, also a start that has failed.
    ServerEnded,
    /// The rewind is over, whether or not it has worked.
    Rewound,
    Released,
    ReplicaReady(u32),
    /// Each start is followed by one. After a refusal a quick second try is useless.
    ReplicaEnded {
        number: u32,
        is_refusal: bool,
    },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ClusterAction {
    /// Begins to use the volume as its writer.
    Take,
    /// Ends that: no mount, endpoint or service is left.
    Release,
    /// Gives the volume to a standby, if there is one.
    HandOver,
    Route(ClusterRoutes),
    StartServer,
    StopServer,
    KillServer,
    /// The server has ended unasked, or has not started. After a final failure the process ends.
    ReportFailure {
        is_final: bool,
    },
    ReportSlowStart,
    ReportSlowStop,
    /// The running server answers no new connection, or that is over.
    ReportSilence(bool),
    Rewind,
    /// Asks the idle server whether it receives changes. Until it denies that, it stays awake.
    AskIfReceiving,
    FreeMemory,
    StartReplica(u32),
    StopReplica(u32),
    /// Ends the sessions of readers on the writer that are between two transactions.
    MoveReaders,
    Exit,
}

/// Where new connections go.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct ClusterRoutes {
    /// Otherwise they stay in the kernel's backlog, for the next writer.
    pub accepts: bool,
    /// Otherwise they wait for the writer's server.
    pub has_writer: bool,
    pub replicas: Vec<u32>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ClusterPhase {
    Standby,
    Down { until: Duration },
    Starting { slow_at: Option<Duration> },
    Running { since: Duration, stops_at: Option<Duration> },
    Stopping { kill_at: Option<Duration> },
    Asleep,
    Rewinding,
    Releasing,
    Exited,
}

/// The things that the server must stop for.
#[derive(Clone, Copy, Default, Debug)]
struct StopReasons {
    /// The epoch that was taken is over.
    fence: bool,
    exit: bool,
    rewind: bool,
    restart: bool,
    upgrade: bool,
    sleep: bool,
}

impl StopReasons {
    fn leave(self) -> bool {
        self.fence || self.exit
    }

    fn end_replicas(self) -> bool {
        self.leave() || self.rewind || self.upgrade || self.sleep
    }

    fn any(self) -> bool {
        self.end_replicas() || self.restart
    }
}

#[derive(Clone, Debug)]
pub struct Decisions {
    policy: ClusterPolicy,
    phase: ClusterPhase,
    reasons: StopReasons,
    is_writer: bool,
    /// The process has neither stood by nor served. A failure now is most likely one of its command line, and ends it.
    is_new: bool,
    /// Otherwise the end of the server ends the process.
    restarts: bool,
    failures: u32,
    /// None while there are connections.
    idle_since: Option<Duration>,
    admitted: u64,
    /// The server would sleep, but it may receive changes.
    is_kept_awake: bool,
    /// The time from which the server's silence counts as trouble.
    silent_at: Option<Duration>,
    is_silent: bool,
    /// The time from which a server that is stopping counts as hung.
    stop_hangs_at: Option<Duration>,
    /// The server has failed for lack of space since it was last ready.
    has_lacked_space: bool,
    replicas: ReplicaPlanner,
    routes: ClusterRoutes,
}

impl Decisions {
    pub fn new(policy: ClusterPolicy) -> Decisions {
        Decisions {
            policy,
            phase: ClusterPhase::Standby,
            reasons: StopReasons::default(),
            is_writer: false,
            is_new: true,
            restarts: true,
            failures: 0,
            idle_since: None,
            admitted: 0,
            is_kept_awake: false,
            silent_at: None,
            is_silent: false,
            stop_hangs_at: None,
            has_lacked_space: false,
            replicas: ReplicaPlanner::default(),
            routes: ClusterRoutes::default(),
        }
    }

    pub fn with_restarts(self, restarts: bool) -> Decisions {
        Decisions { restarts, ..self }
    }

    /// The command line has worked before, so a failed start does not end the process.
    pub fn having_served(self) -> Decisions {
        Decisions { is_new: false, ..self }
    }

    /// Returns the actions in their order. New routes come first, so nothing is stopped that still gets connections.
    pub fn step(&mut self, now: Duration, event: ClusterEvent, load: &ClusterLoad) -> Vec<ClusterAction> {
        let mut actions = Vec::new();
        self.watch_silence(now, event, load, &mut actions);
        self.has_lacked_space |= load.lacks_space;
        self.take_in(now, event, &mut actions);
        self.watch_idleness(now, load, &mut actions);
        while let Some(next) = self.advance(now, &mut actions) {
            self.phase = next;
        }
        self.replicas.plan(now, self.replica_mode(load), &self.policy, load, &mut actions);
        let routes = self.wanted_routes();
        if routes != self.routes {
            self.routes = routes.clone();
            actions.insert(0, ClusterAction::Route(routes));
        }
        actions
    }

    /// The time of the next step, unless an event comes before. None while only an event can change anything.
    pub fn deadline(&self) -> Option<Duration> {
        let own = match self.phase {
            ClusterPhase::Down { until } if !self.reasons.any() => Some(until),
            ClusterPhase::Running { stops_at, .. } => stops_at.or(self.bedtime().filter(|_| !self.is_kept_awake)),
            ClusterPhase::Starting { slow_at } => slow_at,
            ClusterPhase::Stopping { kill_at } => kill_at.map(|at| self.kill_time(at)),
            _ => None,
        };
        let silence = self.silent_at.filter(|_| !self.is_silent);
        own.into_iter().chain(silence).chain(self.replicas.deadline()).min()
    }

    pub fn policy(&self) -> &ClusterPolicy {
        &self.policy
    }

    /// Whether the epoch that was last taken is over.
    pub fn is_fenced(&self) -> bool {
        self.reasons.fence
    }

    pub fn server_state(&self) -> ServerState {
        match self.phase {
            ClusterPhase::Down { .. } if !self.reasons.any() => ServerState::Failed,
            ClusterPhase::Starting { .. } => ServerState::Starting,
            ClusterPhase::Running { stops_at: None, .. } => ServerState::Running,
            ClusterPhase::Running { .. } | ClusterPhase::Stopping { .. } | ClusterPhase::Down { .. } => {
                ServerState::Stopping
            }
            ClusterPhase::Asleep => ServerState::Asleep,
            ClusterPhase::Rewinding => ServerState::Rewinding,
            ClusterPhase::Standby | ClusterPhase::Releasing | ClusterPhase::Exited => ServerState::Off,
        }
    }

    /// Whether the server is hung or cannot start, so that another site should serve. One crash and its recovery do not count,
    /// because that site would have to recover as well.
    pub fn has_failed(&self) -> bool {
        let is_down = matches!(self.phase, ClusterPhase::Down { .. } | ClusterPhase::Starting { .. });
        self.is_silent || is_down && self.failures > 1
    }

    pub fn replica_states(&self) -> impl Iterator<Item = (u32, ReplicaState)> {
        self.replicas.states()
    }

    /// Whether new readers wait for a replica, and do not go to the writer.
    pub fn awaits_replica(&self) -> bool {
        self.policy.readers.max > 0 && !self.reasons.exit && self.replicas.is_awaited()
    }

    /// Whether a replica has failed, and fewer run than are wanted.
    pub fn lacks_replicas(&self) -> bool {
        self.replicas.is_failing()
    }

    /// A replica that has lagged for so long that it is being renewed.
    pub fn overdue_replica(&self) -> Option<u32> {
        self.replicas.overdue()
    }

    /// Whether the process writes the volume, and is not about to give it up.
    pub fn stays_writer(&self) -> bool {
        !self.reasons.leave() && !matches!(self.phase, ClusterPhase::Standby)
    }

    fn take_in(&mut self, now: Duration, event: ClusterEvent, actions: &mut Vec<ClusterAction>) {
        match event {
            ClusterEvent::Poll => (),
            ClusterEvent::Promoted | ClusterEvent::Demoted => {
                self.is_writer = event == ClusterEvent::Promoted;
                self.is_new &= self.is_writer;
                self.reasons.fence = true;
                if matches!(self.phase, ClusterPhase::Running { .. }) {
                    self.failures = 0;
                }
            }
            ClusterEvent::Stop => self.reasons.exit = true,
            ClusterEvent::Restart => self.reasons.restart = true,
            ClusterEvent::Upgrade => self.reasons = StopReasons { restart: true, upgrade: true, ..self.reasons },
            ClusterEvent::Rewind => self.reasons.rewind = true,
            ClusterEvent::Reloaded => self.replicas.renew_all(),
            ClusterEvent::Policy(policy) => self.policy = policy,
            ClusterEvent::ServerAnswers => {
                if let ClusterPhase::Starting { slow_at } = &mut self.phase {
                    *slow_at = None;
                }
            }
            ClusterEvent::ServerReady if matches!(self.phase, ClusterPhase::Starting { .. }) => {
                self.phase = ClusterPhase::Running { since: now, stops_at: None };
                self.is_new = false;
                self.idle_since = None;
                // The server may have other programs or options now, or may have lost log that they have.
                self.replicas.renew_all();
                if std::mem::take(&mut self.has_lacked_space) {
                    self.replicas.leave_space(now);
                }
            }
            // It was told to stop meanwhile.
            ClusterEvent::ServerReady => (),
            ClusterEvent::ServerEnded => self.server_ended(now, actions),
            ClusterEvent::Rewound => self.phase = ClusterPhase::Down { until: now },
            ClusterEvent::Released => self.phase = ClusterPhase::Standby,
            ClusterEvent::ReplicaReady(number) => self.replicas.ready(number),
            ClusterEvent::ReplicaEnded { number, is_refusal } => self.replicas.ended(now, number, is_refusal),
        }
    }

    fn server_ended(&mut self, now: Duration, actions: &mut Vec<ClusterAction>) {
        match self.phase {
            ClusterPhase::Stopping { .. } => {
                self.failures = 0;
                self.phase = ClusterPhase::Down { until: now };
                return;
            }
            ClusterPhase::Running { since, .. } if now >= since + STEADY => self.failures = 1,
            _ => self.failures = self.failures.saturating_add(1),
        }
        let pause = if self.failures == 1 { Duration::ZERO } else { BACKOFF.after(self.failures - 2) };
        self.phase = ClusterPhase::Down { until: now + pause };
        self.reasons.sleep = false;
        let is_final = self.is_new || !self.restarts;
        self.reasons.exit |= is_final;
        actions.push(ClusterAction::ReportFailure { is_final });
        if self.failures.is_multiple_of(FAILURES_TO_HAND_OVER) && !self.reasons.any() {
            actions.push(ClusterAction::HandOver);
        }
    }

    /// A silent server that is told to stop counts as silent until it has ended.
    fn watch_silence(
        &mut self,
        now: Duration,
        event: ClusterEvent,
        load: &ClusterLoad,
        actions: &mut Vec<ClusterAction>,
    ) {
        let has_ended = event == ClusterEvent::ServerEnded;
        let is_tried = self.routes.has_writer && !has_ended;
        self.silent_at = load.silent_since.filter(|_| is_tried).map(|since| since + SILENCE_MAX);
        let is_stopping = matches!(self.phase, ClusterPhase::Stopping { .. });
        self.stop_hangs_at = load.silent_since.filter(|_| is_stopping).map(|since| since + SILENCE_MAX);
        let is_silent = self.silent_at.is_some_and(|at| now >= at);
        if (is_tried || has_ended) && std::mem::replace(&mut self.is_silent, is_silent) != is_silent {
            actions.push(ClusterAction::ReportSilence(is_silent));
        }
    }

    /// A server that is busy with its shutdown still refuses clients at once. One that does not is killed before `latest`.
    fn kill_time(&self, latest: Duration) -> Duration {
        self.stop_hangs_at.map_or(latest, |at| at.min(latest))
    }

    fn watch_idleness(&mut self, now: Duration, load: &ClusterLoad, actions: &mut Vec<ClusterAction>) {
        let has_had_one = std::mem::replace(&mut self.admitted, load.admitted) != load.admitted;
        let before = self.idle_since.filter(|_| !has_had_one);
        self.idle_since = (load.connections == 0).then(|| before.unwrap_or(now));
        let is_idle =
            matches!(self.phase, ClusterPhase::Running { .. }) && self.bedtime().is_some_and(|bedtime| now >= bedtime);
        if !std::mem::replace(&mut self.is_kept_awake, is_idle && load.may_receive) && self.is_kept_awake {
            actions.push(ClusterAction::AskIfReceiving);
        }
        self.reasons.sleep = match self.phase {
            ClusterPhase::Running { .. } => is_idle && !load.may_receive,
            _ => self.reasons.sleep && load.connections == 0 && self.policy.sleep_after.is_some(),
        };
    }

    fn bedtime(&self) -> Option<Duration> {
        Some(self.idle_since?.saturating_add(self.policy.sleep_after?))
    }

    /// Returns the next phase, or none if this one lasts.
    fn advance(&mut self, now: Duration, actions: &mut Vec<ClusterAction>) -> Option<ClusterPhase> {
        use ClusterPhase::{Asleep, Down, Exited, Releasing, Rewinding, Running, Standby, Starting, Stopping};
        let reasons = self.reasons;
        let stopping = Stopping { kill_at: Some(now + if self.restarts { STOP_MAX } else { SLOW_STOP }) };
        let (action, next) = match self.phase {
            Standby if reasons.exit => (ClusterAction::Exit, Exited),
            Standby if self.is_writer => {
                self.reasons = StopReasons::default();
                (ClusterAction::Take, Down { until: now })
            }
            Starting { .. } | Running { .. } | Stopping { kill_at: Some(_) } if reasons.fence => {
                (ClusterAction::KillServer, Stopping { kill_at: None })
            }
            Stopping { kill_at: Some(at) } if now >= self.kill_time(at) => {
                let action = if self.restarts { ClusterAction::KillServer } else { ClusterAction::ReportSlowStop };
                (action, Stopping { kill_at: None })
            }
            Starting { .. } if reasons.any() => (ClusterAction::StopServer, stopping),
            Starting { slow_at: Some(at) } if now >= at => (ClusterAction::ReportSlowStart, Starting { slow_at: None }),
            Running { since, stops_at } if stops_at.is_some() != reasons.any() => {
                return Some(Running { since, stops_at: reasons.any().then_some(now + SETTLE) });
            }
            Running { stops_at: Some(at), .. } if now >= at => (ClusterAction::StopServer, stopping),
            Asleep if !reasons.sleep || reasons.leave() || reasons.rewind || reasons.restart => {
                return Some(Down { until: now });
            }
            Down { .. } if reasons.end_replicas() && !self.replicas.is_empty() => return None,
            Down { .. } if reasons.leave() => (ClusterAction::Release, Releasing),
            Down { .. } if reasons.rewind => {
                self.reasons.rewind = false;
                self.reasons.sleep = false;
                (ClusterAction::Rewind, Rewinding)
            }
            Down { .. } if reasons.sleep && !reasons.restart => (ClusterAction::FreeMemory, Asleep),
            Down { until } if reasons.restart || now >= until => {
                self.reasons = StopReasons::default();
                (ClusterAction::StartServer, Starting { slow_at: (!reasons.upgrade).then_some(now + SLOW_START) })
            }
            _ => return None,
        };
        actions.push(action);
        Some(next)
    }

    fn replica_mode(&self, load: &ClusterLoad) -> ReplicaMode {
        match self.phase {
            ClusterPhase::Running { stops_at: None, .. } => ReplicaMode::Scale,
            ClusterPhase::Running { .. } => ReplicaMode::Keep,
            _ if self.reasons.end_replicas() || load.lacks_space => ReplicaMode::StopAll,
            _ => ReplicaMode::Keep,
        }
    }

    fn wanted_routes(&self) -> ClusterRoutes {
        let is_open = !self.reasons.end_replicas();
        let has_writer = match self.phase {
            // Before an exit nobody could take a connection that was accepted and waits.
            ClusterPhase::Running { stops_at, .. } => stops_at.is_none() || self.reasons.exit,
            _ => false,
        };
        let serving = self.replica_states().filter(|(_, state)| is_open && *state == ReplicaState::Serving);
        ClusterRoutes {
            accepts: self.stays_writer(),
            has_writer,
            replicas: serving.map(|(number, _)| number).collect(),
        }
    }
}
