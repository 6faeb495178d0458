//! The reader endpoint of a standby site, and its replicas. It uses the decisions of the primary, with a writer's server that starts
//! and stops at once because there is none.

use super::config::{ClusterConfig, EndpointAccess};
use super::decisions::{ClusterAction, ClusterEvent, ClusterLoad, ClusterPolicy, ClusterRoutes, Decisions};
use super::driver::replicas::KeptReplicas;
use super::driver::{DriverMessage, reporting};
use super::endpoint_control::{EndpointControl, EndpointEvent, RoutedPorts};
use super::error::ClusterError;
use super::login::setup::DONE;
use super::replica::{FollowedVolume, ReplicaEvent};
use super::report::{ClusterStatus, ServerState};
use super::server::{marker_files, recorded};
use crate::context::{note, warn};
use crossbeam_channel::Sender;
use quorate::{Member, ReadTxn};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// WAL does not carry these files, so the replicas are renewed when one changes.
const CONFIGURATION: [&str; 3] = ["postgresql.conf", "postgresql.auto.conf", DONE];
/// After a change of these, the earlier replicas also get no more connections.
const RULES: [&str; 2] = ["pg_hba.conf", "pg_ident.conf"];
/// They are also renewed after this time. A standby holds no state for a fork, so an old one reads more and more from the bucket.
const AGE_MAX: Duration = Duration::from_hours(1);

/// Dropping it ends the replicas, and then the endpoint.
pub struct StandbyReaders {
    replicas: KeptReplicas,
    endpoints: Arc<dyn EndpointControl>,
    origin: Arc<FollowedVolume>,
    messages: Sender<DriverMessage>,
    decisions: Decisions,
    /// Those for the next step. Each step takes all.
    events: VecDeque<ClusterEvent>,
    routes: ClusterRoutes,
    configuration: Vec<Option<Vec<u8>>>,
    rules: Vec<Option<Vec<u8>>>,
    /// The replicas up to this number have outdated rules.
    last_outdated: u32,
    names: Vec<String>,
    begun: Instant,
    renewed: Instant,
}

impl StandbyReaders {
    pub fn start(
        config: &Arc<ClusterConfig>,
        access: &EndpointAccess,
        member: &Member,
        policy: ClusterPolicy,
        messages: &Sender<DriverMessage>,
    ) -> Result<StandbyReaders, ClusterError> {
        let state = ReadTxn::of(member.view_settled())?;
        let events = messages.clone();
        config.isolation.forgo();
        // The receiver is gone only while the process ends.
        let on_event = move |event| _ = events.send(DriverMessage::Endpoint(event));
        let endpoints = access.starter.start_at_standby(member, Box::new(on_event))?;
        let origin = FollowedVolume {
            config: config.clone(),
            member: member.clone(),
            options: access.fork_options.clone(),
            logins: access.logins.clone(),
            required: endpoints.server_options(),
            private: endpoints.runtime_directory().join("logins"),
        };
        Ok(StandbyReaders {
            replicas: KeptReplicas::default(),
            endpoints,
            origin: Arc::new(origin),
            messages: messages.clone(),
            decisions: Decisions::new(policy),
            events: [ClusterEvent::Promoted].into(),
            routes: ClusterRoutes::default(),
            configuration: read_configuration(&state)?,
            rules: read_files(&state, &RULES)?,
            last_outdated: 0,
            names: recorded::names(&state)?,
            begun: Instant::now(),
            renewed: Instant::now(),
        })
    }

    /// Has the next step renew the replicas, if `state` or their age calls for that.
    pub fn review(&mut self, state: &ReadTxn) -> Result<(), ClusterError> {
        let before = std::mem::replace(&mut self.configuration, read_configuration(state)?);
        let has_new_rules = std::mem::replace(&mut self.rules, read_files(state, &RULES)?) != self.rules;
        if has_new_rules {
            self.last_outdated =
                self.decisions.replica_states().map(|(number, _)| number).fold(self.last_outdated, u32::max);
        }
        let names = recorded::names(state)?;
        if names != self.names {
            self.endpoints.reload_certificate()?;
            self.names = names;
            self.replicas.reload();
        }
        if has_new_rules || before != self.configuration || self.renewed.elapsed() >= AGE_MAX {
            self.renewed = Instant::now();
            self.events.push_back(ClusterEvent::Reloaded);
        }
        self.endpoints.restore_files()
    }

    /// Takes in a message, and brings `status` up to date. Call it at least once a second.
    pub fn step(&mut self, message: DriverMessage, status: &mut ClusterStatus) {
        self.hear(message, status);
        self.events.push_back(ClusterEvent::Poll);
        while let Some(event) = self.events.pop_front() {
            let counts = self.endpoints.counts();
            let load = ClusterLoad {
                connections: counts.on_reader_endpoint,
                on_reader_endpoint: counts.on_reader_endpoint,
                admitted: counts.admitted,
                replicas: self.replicas.loads(&counts, |_| false),
                ..ClusterLoad::default()
            };
            for action in self.decisions.step(self.begun.elapsed(), event, &load) {
                self.act(action, status);
            }
            self.route();
            reporting::enter(status, &self.decisions, &self.replicas, &counts, &load);
        }
        if status.server != ServerState::Asleep {
            status.server = ServerState::Off;
        }
        // The limit holds only for the replica's own part, so that reads go on while the bucket is away.
        for replica in &mut status.replicas {
            replica.lag = replica.lag.zip(status.site.lag).map(|(own, of_site)| own + of_site);
        }
    }

    fn hear(&mut self, message: DriverMessage, status: &mut ClusterStatus) {
        match message {
            DriverMessage::Endpoint(EndpointEvent::Warning(text)) => warn(text),
            DriverMessage::Policy(policy) => self.events.push_back(ClusterEvent::Policy(policy)),
            DriverMessage::Reload => {
                if let Err(e) = self.endpoints.reload_certificate() {
                    warn(format!("the old certificate remains in use: {e}"));
                }
                self.replicas.reload();
                self.events.push_back(ClusterEvent::Reloaded);
            }
            DriverMessage::Replica(number, event) => {
                // Its start has rewritten the rules for logins, which all replicas share.
                if !matches!(event, ReplicaEvent::Ended(_)) {
                    self.replicas.reload();
                }
                let is_outdated = matches!(&event, ReplicaEvent::Ended(Some(failure)) if failure.is_outdated);
                self.events.push_back(self.replicas.hear(number, event, status));
                // Its successor then starts without a pause.
                self.events.extend(is_outdated.then_some(ClusterEvent::Reloaded));
            }
            _ => (),
        }
    }

    fn act(&mut self, action: ClusterAction, status: &mut ClusterStatus) {
        let policy = self.decisions.policy();
        match action {
            ClusterAction::Route(routes) => {
                self.routes = routes;
                self.route();
            }
            ClusterAction::StartServer => {
                status.wakes += u64::from(status.server == ServerState::Asleep);
                self.events.push_front(ClusterEvent::ServerReady);
            }
            ClusterAction::StopServer => self.events.push_front(ClusterEvent::ServerEnded),
            ClusterAction::FreeMemory => note("the replicas sleep until the next connection"),
            ClusterAction::StartReplica(number) => {
                self.replicas.start(number, Some(&self.origin), &self.origin.config, policy, &self.messages);
            }
            ClusterAction::StopReplica(number) => self.replicas.stop(number, policy, status),
            _ => (),
        }
    }

    fn route(&self) {
        let replicas = self
            .replicas
            .ports(&Vec::from_iter(self.routes.replicas.iter().copied().filter(|number| *number > self.last_outdated)));
        self.endpoints.route(&RoutedPorts { accepts: true, writer: None, replicas, awaits_replica: false });
    }
}

fn read_configuration(state: &ReadTxn) -> Result<Vec<Option<Vec<u8>>>, ClusterError> {
    let options = crate::server_files::last_options(state, "postgres")?.join("\0");
    Ok([read_files(state, &CONFIGURATION)?, vec![Some(options.into())]].concat())
}

fn read_files(state: &ReadTxn, files: &[&str]) -> Result<Vec<Option<Vec<u8>>>, ClusterError> {
    files.iter().map(|file| marker_files::in_state(state, &format!("postgres/{file}"))).collect()
}
