//! The main loop of `quorate serve`, and of commands such as `quorate postgres`. While this process is the volume's
//! writer, the loop keeps a database server, its replicas and its endpoints running.
//!
//! The work has three parts. `Decisions` is a pure state machine, which chooses what to do. The *runner* is a thread
//! that does the slow work in order: it mounts the volume, starts and stops the server, and rewinds. The *driver*, in
//! this file, connects them. Signals, role changes, requests, the endpoints, the runner and the replicas all reach the
//! driver as messages on one channel. Each pass of `ClusterDriver::run` takes these steps:
//!
//! 1. `hear` turns one message into a `ClusterEvent`. A message that needs no decision becomes `Poll`.
//! 2. `load` measures connections, replica lag and the server's silence.
//! 3. `Decisions::step` takes the event, the time and the load, and returns actions.
//! 4. `act` performs the actions in order. Slow ones are passed to the runner or a replica, which reports back by
//!    message.
//! 5. The driver publishes its status, and starts any checks of the server that are due.
//! 6. It waits for the next message, or for the earliest deadline of the decisions and those checks.
//!
//! Nothing in the loop takes long, so a stop or the loss of the writer's role is always handled promptly. The driver's
//! state belongs to this one thread, and other threads see only what it publishes in `DriverState`.
//!
//! A `WriterTerm` holds what belongs to one epoch as the writer, from the action `Take` until the runner reports
//! `Released`. It is unrelated to a bucket's ownership term. A new epoch is taken only after the previous one is
//! released. The loop does not protect the data from a replaced writer: the volume's fencing does (I2, S6).
//!
//! At most one `ClusterChange`, such as a restart, rewind or handover, is pending, and others are refused meanwhile.
//! The loop ends with the action `Exit`. `DriverEnd` then tells the caller whether to exit, reset, switch over or leave
//! the primary's role.

mod acting;
mod planned_steps;
mod probe;
mod queries;
pub(super) mod replicas;
pub mod reporting;
mod runtime_files;

pub use planned_steps::{ChangeReply, ChangeStage, ClusterChange, HandOverPause, PendingChange, ResetOrder};
pub use reporting::DriverState;

use super::candidate::REPORT_LIFE;
use super::config::ClusterConfig;
use super::control::ControlSocket;
use super::decisions::{ClusterAction, ClusterEvent, ClusterLoad, ClusterPolicy, ClusterRoutes, Decisions};
use super::endpoint_control::{ConnectionCounts, EndpointControl, EndpointEvent, Keepalive};
use super::replica::{ReplicaEvent, ReplicaSource};
use super::report::{ClusterStatus, ServerState, ServingRole};
use super::role::RoleNews;
use super::runner::{RunnerEvent, RunnerOrder, RunningServer, ServerRunner};
use super::systemd;
use crate::cluster::error::ClusterError;
use crate::context::{note, warn};
use crossbeam_channel::{Receiver, Sender};
use probe::{ProbeAnswer, ServerProbe};
use quorate::{Condition, ConditionKind, Volume};
use replicas::KeptReplicas;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

pub enum DriverMessage {
    /// The time or the load may call for a step.
    Poll,
    Stop,
    /// Kills a server that is stopping.
    Kill,
    /// SIGCHLD has come.
    ChildEnded,
    Reload,
    Role(RoleNews),
    /// It comes after each change of the settings.
    Policy(ClusterPolicy),
    /// The new size of the volume's cache.
    CacheBytes(u64),
    Endpoint(EndpointEvent),
    Runner(RunnerEvent),
    Keepalive(Keepalive),
    /// After so many connections the server receives no changes from another one.
    ReceivesNothing(u64),
    /// Why another process could not take over.
    CandidateProblem(String),
    /// The server with this process number has not answered a question.
    QueryFailed(u32, String),
    /// Why no login can begin on the running server, or that this is over.
    LoginProblem(Option<String>),
    /// Why clients cannot reach an endpoint's Unix socket, or that this is over.
    SocketProblem(Option<String>),
    /// The runtime file that the server with this process number has lost, if any.
    FilesChecked(u32, Result<Option<String>, ClusterError>),
    Probed(u32, ProbeAnswer),
    /// The key for tokens has changed, which other sites must learn.
    TokenKeyChanged,
    /// Stores or withdraws a change for the other sites to rehearse.
    Propose(serde_json::Value, ChangeReply),
    /// The starting server answers. It may rebuild indexes before it gets clients.
    ServerAnswers,
    Replica(u32, ReplicaEvent),
    Change(ClusterChange, ChangeReply),
}

/// Why a driver has ended.
pub enum DriverEnd {
    /// It was asked to stop.
    Stopped,
    /// The server has shut down by itself.
    ShutDown,
    Reset(ResetOrder, ChangeReply),
    /// The server has stopped, so that the volume can be given up for the standby with this name, or for any.
    Switch(Option<String>, ChangeReply),
    /// No process of this site can write the volume now.
    NotPrimary,
}

/// The driver's state while this process writes the volume in one epoch.
struct WriterTerm {
    volume: Volume,
    _control: Option<ControlSocket>,
    endpoints: Option<Arc<dyn EndpointControl>>,
    /// The last server that has become ready, until its mount may go.
    server: Option<Arc<RunningServer>>,
    replica_source: Option<Arc<ReplicaSource>>,
    /// The server has been ready in this epoch.
    has_served: bool,
    /// New clients stay in the kernel's backlog, for the next writer.
    is_handing_over: bool,
    /// The server has failed for lack of space, and has not run since.
    lacks_space: bool,
    /// After so many connections the server received no changes from another one.
    received_nothing_at: Option<u64>,
}

pub struct ClusterDriver {
    config: Arc<ClusterConfig>,
    runner: ServerRunner,
    messages: Sender<DriverMessage>,
    begun: Instant,
    decisions: Decisions,
    /// Set once it differs from the size with which the volume is opened.
    cache_bytes: Option<u64>,
    /// The volume and its epoch, from a promotion until the last term is over.
    offered: Option<(Volume, u64)>,
    term: Option<WriterTerm>,
    replicas: KeptReplicas,
    routes: ClusterRoutes,
    change: Option<PendingChange>,
    /// Why the server has last ended, unless that was a clean stop.
    failure: Option<ClusterError>,
    /// The error with which the process ends.
    error: Option<ClusterError>,
    is_stopping: bool,
    is_primary: bool,
    /// It counts until that time.
    candidate_problem: Option<(String, Instant)>,
    socket_problem: Option<String>,
    file_problem: Option<String>,
    /// When the server's runtime files were last checked. None during a check.
    files_checked: Option<Instant>,
    probe: ServerProbe,
    status: ClusterStatus,
    shared: Arc<DriverState>,
}

impl ClusterDriver {
    /// No queue grows: each sender of `messages` waits for an answer, sends a few messages for an order, or merges its messages.
    pub fn new(
        config: Arc<ClusterConfig>,
        policy: ClusterPolicy,
        messages: Sender<DriverMessage>,
    ) -> Result<ClusterDriver, ClusterError> {
        let status = reporting::first_status(&config, &policy);
        Ok(ClusterDriver {
            runner: ServerRunner::spawn(config.clone(), messages.clone())?,
            decisions: Decisions::new(policy).with_restarts(config.endpoints().is_some()),
            config,
            messages,
            begun: Instant::now(),
            cache_bytes: None,
            offered: None,
            term: None,
            replicas: KeptReplicas::default(),
            routes: ClusterRoutes::default(),
            change: None,
            failure: None,
            error: None,
            is_stopping: false,
            is_primary: true,
            candidate_problem: None,
            socket_problem: None,
            file_problem: None,
            files_checked: Some(Instant::now()),
            probe: ServerProbe::default(),
            shared: Arc::new(DriverState::new(status.clone())),
            status,
        })
    }

    /// A driver that is not the first role of its process. The last one may have ended for `change`.
    pub fn resuming(self, change: Option<PendingChange>) -> ClusterDriver {
        ClusterDriver { decisions: self.decisions.having_served(), change, ..self }
    }

    pub fn run(mut self, first: DriverMessage, inbox: &Receiver<DriverMessage>) -> Result<DriverEnd, ClusterError> {
        let mut message = first;
        loop {
            let event = self.hear(message)?;
            let counts = self.endpoints().map(EndpointControl::counts).unwrap_or_default();
            let load = self.load(&counts);
            let awaited_replica = self.decisions.awaits_replica();
            for action in self.decisions.step(self.begun.elapsed(), event, &load) {
                if action == ClusterAction::Exit {
                    return self.end();
                }
                self.act(action, &load);
            }
            if awaited_replica != self.decisions.awaits_replica() {
                self.route();
            }
            self.check_files_if_due();
            self.publish(&counts, &load);
            self.probe_if_due();
            // The answer has the new status.
            if event == ClusterEvent::ServerReady && self.status.server == ServerState::Running {
                self.server_runs();
            }
            let deadline = self.decisions.deadline().and_then(|deadline| self.begun.checked_add(deadline));
            let deadline = deadline.into_iter().chain(self.candidate_problem.as_ref().map(|(_, end)| *end)).min();
            let deadline = deadline.into_iter().chain(self.next_file_check()).chain(self.next_probe()).min();
            // The channel stays open, because the driver has a sender.
            let next = deadline.map_or_else(|| inbox.recv().ok(), |deadline| inbox.recv_deadline(deadline).ok());
            message = next.unwrap_or(DriverMessage::Poll);
        }
    }

    fn end(self) -> Result<DriverEnd, ClusterError> {
        match self.change {
            Some(PendingChange { stage: ChangeStage::Asked(ClusterChange::Reset(order)), reply })
                if !self.is_stopping =>
            {
                // Writes that are not durable would be deleted anyway.
                self.error.into_iter().for_each(warn);
                Ok(DriverEnd::Reset(order, reply))
            }
            Some(PendingChange { stage: ChangeStage::Asked(ClusterChange::Switch(successor)), reply })
                if !self.is_stopping =>
            {
                self.error.into_iter().for_each(warn);
                Ok(DriverEnd::Switch(successor, reply))
            }
            _ if !self.is_primary && !self.is_stopping => Ok(DriverEnd::NotPrimary),
            _ => self.error.map_or(Ok(if self.is_stopping { DriverEnd::Stopped } else { DriverEnd::ShutDown }), Err),
        }
    }

    fn endpoints(&self) -> Option<&dyn EndpointControl> {
        self.term.as_ref()?.endpoints.as_deref()
    }

    /// A client that has sent nothing yet does not count, so a check of the port wakes no PostgreSQL.
    fn load(&self, counts: &ConnectionCounts) -> ClusterLoad {
        let requests = self.shared.requests.load(Ordering::SeqCst);
        let misses_accounts = |at| self.config.endpoints().is_some_and(|access| access.logins.guard().is_missed_by(at));

        ClusterLoad {
            connections: counts.on_writer_endpoint + counts.on_reader_endpoint + requests,
            on_reader_endpoint: counts.on_reader_endpoint,
            readers_on_writer: counts.readers_on_writer,
            admitted: counts.admitted,
            silent_since: self.probe.silent_since.map(|since| since.saturating_duration_since(self.begun)),
            lacks_space: self.term.as_ref().is_some_and(|term| term.lacks_space),
            may_receive: self.term.as_ref().is_some_and(|term| term.received_nothing_at != Some(counts.admitted)),
            replicas: self.replicas.loads(counts, misses_accounts),
        }
    }

    fn hear(&mut self, message: DriverMessage) -> Result<ClusterEvent, ClusterError> {
        match message {
            DriverMessage::Poll | DriverMessage::Endpoint(EndpointEvent::Waiting | EndpointEvent::Changed) => (),
            DriverMessage::Endpoint(EndpointEvent::Warning(text)) => warn(text),
            DriverMessage::Stop => return Ok(self.stop()),
            DriverMessage::Reload => self.runner.order(RunnerOrder::Reload),
            DriverMessage::Role(news) => return Ok(self.hear_role(news)),
            DriverMessage::LoginProblem(why) => self.status.problem = why.inspect(|why| warn(why)),
            DriverMessage::SocketProblem(why) => self.socket_problem = why,
            DriverMessage::FilesChecked(pid, missing) => return Ok(self.hear_file_check(pid, missing)),
            DriverMessage::Probed(pid, answer) => self.hear_probe(pid, answer),
            DriverMessage::TokenKeyChanged => self.runner.order(RunnerOrder::ShareSettings),
            DriverMessage::Propose(proposal, reply) => self.runner.order(RunnerOrder::Propose(proposal, reply)),
            DriverMessage::ServerAnswers => {
                self.status.problem = None;
                return Ok(ClusterEvent::ServerAnswers);
            }
            DriverMessage::Keepalive(keepalive) => {
                self.endpoints().into_iter().for_each(|endpoints| endpoints.set_keepalive(keepalive))
            }
            DriverMessage::QueryFailed(pid, why)
                if self.status.server_pid == Some(pid) && self.status.server == ServerState::Running =>
            {
                warn(why)
            }
            // It has been stopped meanwhile.
            DriverMessage::QueryFailed(..) => (),
            DriverMessage::CandidateProblem(why) => self.candidate_problem = Some((why, Instant::now() + REPORT_LIFE)),
            DriverMessage::ReceivesNothing(admitted) => {
                self.term.iter_mut().for_each(|term| term.received_nothing_at = Some(admitted))
            }
            DriverMessage::Kill => self.runner.order(RunnerOrder::Kill),
            DriverMessage::ChildEnded => self.runner.order(RunnerOrder::Check),
            DriverMessage::Policy(policy) => {
                self.runner.order(RunnerOrder::ShareSettings);
                return Ok(ClusterEvent::Policy(policy));
            }
            DriverMessage::CacheBytes(bytes) => {
                self.cache_bytes = Some(bytes);
                self.size_cache();
            }
            DriverMessage::Runner(news) => return self.hear_runner(news),
            DriverMessage::Replica(number, event) => return Ok(self.replicas.hear(number, event, &mut self.status)),
            DriverMessage::Change(change, reply) => return Ok(self.begin_change(change, reply)),
        }
        Ok(ClusterEvent::Poll)
    }

    fn stop(&mut self) -> ClusterEvent {
        self.is_stopping = true;
        systemd::notify("STOPPING=1");
        ClusterEvent::Stop
    }

    fn hear_role(&mut self, news: RoleNews) -> ClusterEvent {
        match news {
            RoleNews::Writer(volume, epoch) => {
                self.offered = Some((volume, epoch));
                ClusterEvent::Promoted
            }
            RoleNews::Lost => {
                self.offered = None;
                let health = self.term.as_ref().map(|term| term.volume.own_health());
                let no_quorum = health.as_ref().and_then(|health| health.condition(ConditionKind::NoWriteQuorum));
                if let Some(Condition { cause, action, .. }) = no_quorum.filter(|_| self.is_stopping) {
                    self.error = Some(ClusterError::new(format!("the shutdown was not clean: {cause}; {action}")));
                }
                let why = health.and_then(|health| health.ended);
                note(format!("this process is no longer the writer: {}", why.as_deref().unwrap_or("it was replaced")));
                ClusterEvent::Demoted
            }
            RoleNews::Standby(address) => {
                systemd::notify("STATUS=standing by");
                systemd::notify("READY=1");
                self.config.owner.on_standby(&address);
                ClusterEvent::Demoted
            }
            RoleNews::Problem(why) => {
                systemd::notify(&format!("STATUS={}", why.replace('\n', " ")));
                warn(why);
                ClusterEvent::Poll
            }
            RoleNews::LeaseLost(why) => {
                warn(format!("the writer endpoint refuses clients: {why}"));
                self.set_role(ServingRole::NoLease)
            }
            RoleNews::LeaseBack(why) => {
                note(format!("{why}, so the writer endpoint accepts connections again"));
                self.set_role(ServingRole::Primary)
            }
            RoleNews::NotPrimary => {
                self.is_primary = false;
                ClusterEvent::Stop
            }
            RoleNews::Hopeless(why) => {
                self.error = Some(ClusterError::new(why));
                self.stop()
            }
        }
    }

    fn set_role(&mut self, role: ServingRole) -> ClusterEvent {
        self.status.site.role = role;
        self.route();
        ClusterEvent::Poll
    }

    fn size_cache(&self) {
        if let Some((term, bytes)) = self.term.as_ref().zip(self.cache_bytes) {
            term.volume.resize_cache(bytes);
        }
    }

    fn hear_runner(&mut self, news: RunnerEvent) -> Result<ClusterEvent, ClusterError> {
        Ok(match news {
            RunnerEvent::Listening(endpoints) => {
                if let Some(term) = &mut self.term {
                    term.endpoints = Some(endpoints);
                }
                self.route();
                ClusterEvent::Poll
            }
            RunnerEvent::Ready(server) => {
                self.status.server_pid = Some(server.pid);
                self.status.data = Some(server.lasting_path.clone());
                self.status.problem = None;
                if let Err(e) = self.guard_accounts(&server) {
                    warn(e);
                    self.runner.order(RunnerOrder::Kill);
                    return Ok(ClusterEvent::Poll);
                }
                if let Some(term) = &mut self.term {
                    let RunningServer { store, launch, data, .. } = &*server;
                    term.replica_source = self.config.endpoints().map(|access| {
                        ReplicaSource::new(store, &access.fork_options, launch, &access.logins, data.clone())
                    });
                    term.server = Some(server);
                    term.lacks_space = false;
                    term.received_nothing_at = None;
                }
                self.read_keepalive();
                ClusterEvent::ServerReady
            }
            RunnerEvent::Ended(result) => {
                self.status.server_pid = None;
                self.file_problem = None;
                self.probe = ServerProbe::default();
                self.config.endpoints().inspect(|access| access.logins.guard().stop());
                // It may have a session on that server.
                self.term.iter_mut().for_each(|term| term.replica_source = None);
                self.failure = result.err();
                if let Some((term, failure)) = self.term.as_mut().zip(self.failure.as_ref()) {
                    term.lacks_space |= failure.message.contains("No space left")
                        || term.volume.own_health().condition(ConditionKind::MountFull).is_some();
                }
                let was_asked = self.status.server == ServerState::Stopping && !self.decisions.is_fenced();
                match self.failure.take_if(|_| was_asked) {
                    Some(e) if self.is_stopping => self.error = Some(e),
                    Some(e) => warn(e.message),
                    None => (),
                }
                ClusterEvent::ServerEnded
            }
            RunnerEvent::NotHandedOver => {
                self.term.iter_mut().for_each(|term| term.is_handing_over = false);
                self.route();
                ClusterEvent::Poll
            }
            RunnerEvent::Reloaded => {
                self.replicas.reload();
                self.read_keepalive();
                ClusterEvent::Reloaded
            }
            RunnerEvent::Rewound(result) => {
                match (result, &mut self.change) {
                    (Ok(done), change) => {
                        note(format!(
                            "the volume was rewound to LSN {}; to undo this, rewind to LSN {}",
                            done.lsn, done.undo
                        ));
                        change.iter_mut().for_each(|change| change.stage = ChangeStage::Rewound(done.undo));
                    }
                    (Err(e), change) => {
                        warn(&e.message);
                        change.take().into_iter().for_each(|change| change.finish(Some(&e.message)));
                    }
                }
                ClusterEvent::Rewound
            }
            RunnerEvent::Released(result) => {
                // After a fence the next writer has all that was acknowledged.
                if let Some(e) = result.err().filter(|_| !self.decisions.is_fenced()) {
                    self.error.get_or_insert(e);
                }
                if let Some(term) = self.term.take() {
                    // No server is left to stop, and no driver may be left to answer.
                    term.volume.before_hand_over(|| Ok(Box::new(())));
                }
                let ended =
                    "`quorate serve` stopped or lost the volume during the request: check its log and try again";
                let cut_off = self.change.take_if(|change| self.is_stopping || !change.ends_driver());
                cut_off.into_iter().for_each(|change| change.finish(Some(ended)));
                ClusterEvent::Released
            }
            RunnerEvent::Panicked => {
                return Err(ClusterError::new("a thread has panicked: please report this with its output"));
            }
        })
    }

    fn guard_accounts(&self, server: &RunningServer) -> Result<(), ClusterError> {
        let Some(access) = self.config.endpoints() else { return Ok(()) };
        let messages = self.messages.clone();
        // The driver is gone only while the process ends.
        let on_problem = move |why| _ = messages.send(DriverMessage::LoginProblem(why));
        access.logins.guard_accounts(&server.launch, &server.store, &server.data, on_problem)
    }

    fn begin_change(&mut self, change: ClusterChange, reply: ChangeReply) -> ClusterEvent {
        let event = match change {
            ClusterChange::Upgrade(_) => ClusterEvent::Upgrade,
            ClusterChange::Restart(_) | ClusterChange::HandOver(_) => ClusterEvent::Restart,
            ClusterChange::Rewind(_) => ClusterEvent::Rewind,
            ClusterChange::Reset(_) | ClusterChange::Switch(_) => ClusterEvent::Stop,
        };
        let pending = PendingChange { stage: ChangeStage::Asked(change), reply };
        if self.change.is_some() || !self.decisions.stays_writer() {
            pending.finish(Some(
                "`quorate serve` is already restarting, rewinding or stopping: try again when it has finished",
            ));
            return ClusterEvent::Poll;
        }
        if let (ChangeStage::Asked(ClusterChange::HandOver(_)), Some(term)) = (&pending.stage, &mut self.term) {
            if let Some((why, _)) = &self.candidate_problem {
                pending.finish(Some(&format!("{why}; fix that, or stop that process")));
                return ClusterEvent::Poll;
            }
            term.is_handing_over = true;
            self.route();
        }
        self.change = Some(pending);
        event
    }
}
