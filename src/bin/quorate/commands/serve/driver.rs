//! The loop around the decisions of `serve`. It waits for one channel, turns each message into an event, and hands the actions
//! to those who carry them out. Nothing here takes long, so a stop is always heard.

mod acting;
mod changes;
mod replicas;
mod telling;

pub use changes::ClusterChange;
pub use telling::DriverState;

use super::control::ControlSocket;
use super::decisions::{ClusterAction, ClusterEvent, ClusterLoad, ClusterPolicy, ClusterRoutes, Decisions};
use super::endpoint::{ConnectionCounts, EndpointEvent, Endpoints};
use super::keeper::{Keeper, KeeperNews, KeeperOrder, RunningServer};
use super::plan::{self, ServerChoice};
use super::replica::{ReplicaEvent, ReplicaSource};
use super::report::{ClusterStatus, ServerState};
use super::role::RoleNews;
use super::start::ServeSetup;
use super::systemd;
use crate::cli_error::CliError;
use crate::commands::mount::memory;
use crate::commands::settings::{Setting, Settings};
use crate::context::{note, warn};
use changes::{ChangeReply, ChangeStage, PendingChange};
use crossbeam_channel::{Receiver, Sender};
use quorate::{Condition, ConditionKind, Volume};
use replicas::KeptReplica;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

pub enum DriverMessage {
    /// The time or the load may call for a step.
    Look,
    Stop,
    Reload,
    Role(RoleNews),
    Settings(Settings),
    Endpoint(EndpointEvent),
    Keeper(KeeperNews),
    Replica(u32, ReplicaEvent),
    Change(ClusterChange, ChangeReply),
}

/// What the driver has while this process writes the volume in one epoch.
struct WriterTerm {
    volume: Volume,
    _control: Option<ControlSocket>,
    endpoints: Option<Endpoints>,
    /// The last server that has become ready, until its mount may go.
    server: Option<Arc<RunningServer>>,
    replica_source: Option<Arc<ReplicaSource>>,
    /// The server has been ready in this epoch.
    has_served: bool,
}

pub struct ClusterDriver {
    setup: Arc<ServeSetup>,
    keeper: Keeper,
    messages: Sender<DriverMessage>,
    begun: Instant,
    decisions: Decisions,
    /// The volume's settings as they were last read, and those that count.
    stored: Settings,
    settings: Settings,
    choice: ServerChoice,
    /// The volume and its epoch, from a promotion until the last term is over.
    offered: Option<(Volume, u64)>,
    term: Option<WriterTerm>,
    replicas: BTreeMap<u32, KeptReplica>,
    routes: ClusterRoutes,
    change: Option<PendingChange>,
    /// Why the server has last ended, unless that was a clean stop.
    failure: Option<CliError>,
    /// The error with which the process ends.
    error: Option<CliError>,
    is_stopping: bool,
    status: ClusterStatus,
    shared: Arc<DriverState>,
}

impl ClusterDriver {
    pub fn new(
        setup: Arc<ServeSetup>,
        keeper: Keeper,
        messages: Sender<DriverMessage>,
        (stored, settings): (Settings, Settings),
        choice: ServerChoice,
    ) -> ClusterDriver {
        let policy = plan::policy(&settings, setup.reader.is_some());
        let status = telling::first_status(&setup, &policy);
        ClusterDriver {
            setup,
            keeper,
            messages,
            begun: Instant::now(),
            decisions: Decisions::new(policy),
            stored,
            settings,
            choice,
            offered: None,
            term: None,
            replicas: BTreeMap::new(),
            routes: ClusterRoutes::default(),
            change: None,
            failure: None,
            error: None,
            is_stopping: false,
            shared: Arc::new(DriverState::new(status.clone())),
            status,
        }
    }

    pub fn run(mut self, inbox: &Receiver<DriverMessage>) -> Result<(), CliError> {
        loop {
            let deadline = self.decisions.deadline().and_then(|deadline| self.begun.checked_add(deadline));
            // The channel stays open, because the driver has a sender.
            let message = deadline.map_or_else(|| inbox.recv().ok(), |deadline| inbox.recv_deadline(deadline).ok());
            let event = self.hear(message.unwrap_or(DriverMessage::Look))?;
            let counts = self.endpoints().map(Endpoints::counts).unwrap_or_default();
            let load = self.load(&counts);
            for action in self.decisions.step(self.begun.elapsed(), event, &load) {
                if action == ClusterAction::Exit {
                    return self.error.map_or(Ok(()), Err);
                }
                self.act(action);
            }
            self.publish(&counts, &load);
            // The answer has the new status.
            if event == ClusterEvent::ServerReady && self.status.server == ServerState::Running {
                self.server_runs();
            }
        }
    }

    fn endpoints(&self) -> Option<&Endpoints> {
        self.term.as_ref()?.endpoints.as_ref()
    }

    fn policy(&self) -> ClusterPolicy {
        plan::policy(&self.settings, self.setup.reader.is_some())
    }

    /// A client that has sent nothing yet does not count, so a check of the port wakes no PostgreSQL.
    fn load(&self, counts: &ConnectionCounts) -> ClusterLoad {
        let requests = self.shared.requests.load(Ordering::SeqCst);
        ClusterLoad {
            connections: counts.on_writer_endpoint + counts.on_reader_endpoint + requests,
            on_reader_endpoint: counts.on_reader_endpoint,
            admitted: counts.admitted,
            silent_since: counts.writer_silent_since.map(|since| since.saturating_duration_since(self.begun)),
            replicas: self.replica_loads(counts),
        }
    }

    fn hear(&mut self, message: DriverMessage) -> Result<ClusterEvent, CliError> {
        match message {
            DriverMessage::Look | DriverMessage::Endpoint(EndpointEvent::Waiting | EndpointEvent::Changed) => (),
            DriverMessage::Endpoint(EndpointEvent::Warning(text)) => warn(text),
            DriverMessage::Stop => return Ok(self.stop()),
            DriverMessage::Reload => self.keeper.order(KeeperOrder::Reload),
            DriverMessage::Role(news) => return Ok(self.hear_role(news)),
            DriverMessage::Settings(now) => return Ok(self.follow_settings(now)),
            DriverMessage::Keeper(news) => return self.hear_keeper(news),
            DriverMessage::Replica(number, event) => return Ok(self.hear_replica(number, event)),
            DriverMessage::Change(change, reply) => return Ok(self.begin_change(change, reply)),
        }
        Ok(ClusterEvent::Look)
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
                let health = self.term.as_ref().map(|term| term.volume.health());
                let no_quorum = health.as_ref().and_then(|health| health.condition(ConditionKind::NoWriteQuorum));
                if let Some(Condition { cause, action, .. }) = no_quorum.filter(|_| self.is_stopping) {
                    self.error = Some(CliError::new(format!("the stop was not clean: {cause}; {action}")));
                }
                let why = health.and_then(|health| health.ended);
                note(format!(
                    "this process no longer writes the volume: {}",
                    why.as_deref().unwrap_or("it was replaced")
                ));
                ClusterEvent::Demoted
            }
            RoleNews::Standby(address) => {
                self.tell_standby(&address);
                ClusterEvent::Demoted
            }
            RoleNews::Trouble(why) => {
                systemd::notify(&format!("STATUS={}", why.replace('\n', " ")));
                warn(why);
                ClusterEvent::Look
            }
            RoleNews::Hopeless(why) => {
                self.error = Some(CliError::new(why));
                self.stop()
            }
        }
    }

    fn follow_settings(&mut self, now: Settings) -> ClusterEvent {
        let before = self.settings.clone();
        plan::follow(&mut self.settings, &self.stored, &now).unwrap_or_else(|e| warn(e.message));
        self.stored = now;
        let has_changed = |setting| before.get(setting) != self.settings.get(setting);
        if has_changed(Setting::Readers) && self.setup.reader.is_none() {
            warn("replicas need a reader endpoint: set reader-port, and start `quorate serve` again");
        }
        if has_changed(Setting::Cache) {
            self.size_cache();
        }
        ClusterEvent::Policy(self.policy())
    }

    fn size_cache(&self) {
        if let Some(term) = &self.term {
            term.volume.resize_cache(memory::cache(plan::size(&self.settings, Setting::Cache), 8));
        }
    }

    fn hear_keeper(&mut self, news: KeeperNews) -> Result<ClusterEvent, CliError> {
        Ok(match news {
            KeeperNews::Listening(endpoints) => {
                if let Some(term) = &mut self.term {
                    term.endpoints = Some(endpoints);
                }
                self.route();
                ClusterEvent::Look
            }
            KeeperNews::Ready(server) => {
                self.status.server_pid = Some(server.pid);
                self.status.data = Some(server.lasting_path.clone());
                self.status.trouble = None;
                if let Some(term) = &mut self.term {
                    let RunningServer { store, launch, data, .. } = &*server;
                    let ServeSetup { ctx, logins, .. } = &*self.setup;
                    term.replica_source = Some(ReplicaSource::new(store, &ctx.options, launch, logins, data.clone()));
                    term.server = Some(server);
                }
                ClusterEvent::ServerReady
            }
            KeeperNews::Ended(result) => {
                self.status.server_pid = None;
                // It may have a session on that server.
                self.term.iter_mut().for_each(|term| term.replica_source = None);
                self.failure = result.err();
                let was_asked = self.status.server == ServerState::Stopping && !self.decisions.is_fenced();
                match self.failure.take_if(|_| was_asked) {
                    Some(e) if self.is_stopping => self.error = Some(e),
                    Some(e) => warn(e.message),
                    None => (),
                }
                ClusterEvent::ServerEnded
            }
            KeeperNews::Reloaded => {
                self.replicas.values().for_each(|replica| replica.live.reload());
                ClusterEvent::Reloaded
            }
            KeeperNews::Rewound(result) => {
                match (result, &mut self.change) {
                    (Ok(done), change) => {
                        note(format!("the volume has gone back to LSN {}; LSN {} undoes that", done.lsn, done.undo));
                        change.iter_mut().for_each(|change| change.stage = ChangeStage::Rewound(done.undo));
                    }
                    (Err(e), change) => {
                        warn(&e.message);
                        change.take().into_iter().for_each(|change| change.finish(Some(&e.message)));
                    }
                }
                ClusterEvent::Rewound
            }
            KeeperNews::Released(result) => {
                // After a fence the next writer has all that was acknowledged.
                if let Some(e) = result.err().filter(|_| !self.decisions.is_fenced()) {
                    self.error.get_or_insert(e);
                }
                self.term = None;
                let ended = "`quorate serve` has stopped or lost the volume meanwhile: see its log, and try again";
                self.change.take().into_iter().for_each(|change| change.finish(Some(ended)));
                ClusterEvent::Released
            }
            KeeperNews::Panicked => return Err(CliError::new("a thread has panicked: report what it has printed")),
        })
    }

    fn begin_change(&mut self, change: ClusterChange, reply: ChangeReply) -> ClusterEvent {
        let event = match change {
            ClusterChange::Restart(_) => ClusterEvent::Restart,
            ClusterChange::Rewind(_) => ClusterEvent::Rewind,
        };
        let pending = PendingChange { stage: ChangeStage::Asked(change), reply };
        if self.change.is_some() || !self.decisions.stays_writer() {
            pending.finish(Some("`quorate serve` is restarting, rewinding or stopping already: try again afterwards"));
            return ClusterEvent::Look;
        }
        self.change = Some(pending);
        event
    }
}
