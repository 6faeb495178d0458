//! Reports the state of the cluster: to its owner, to systemd, to requests and the status page, and as conditions of the volume.

use super::ClusterDriver;
use super::replicas::KeptReplicas;
use crate::cluster::config::{ClientAccess, ClusterConfig};
use crate::cluster::decisions::{ClusterLoad, ClusterPolicy, Decisions, ReplicaLoad};
use crate::cluster::endpoint_control::ConnectionCounts;
use crate::cluster::report::{ClusterStatus, EndpointStatus, ReplicaStatus, ServerState, SiteStatus};
use crate::cluster::runner::RunningServer;
use crate::cluster::systemd;
use parking_lot::{Condvar, Mutex};
use quorate::ConditionKind;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

/// The part of the driver's state that other threads can see.
pub struct DriverState {
    pub status: Mutex<ClusterStatus>,
    /// The writer's server, while it gets connections.
    pub server: Mutex<Option<Arc<RunningServer>>>,
    pub server_changed: Condvar,
    /// The requests that need it.
    pub requests: AtomicUsize,
}

impl DriverState {
    pub fn new(status: ClusterStatus) -> DriverState {
        DriverState { status: status.into(), server: None.into(), server_changed: Condvar::new(), requests: 0.into() }
    }
}

pub fn first_status(config: &ClusterConfig, policy: &ClusterPolicy) -> ClusterStatus {
    let unused = |address| EndpointStatus { address, connections: 0 };
    let (writer, reader) = match &config.access {
        ClientAccess::Direct { port, .. } => ((Ipv4Addr::LOCALHOST, *port).into(), None),
        ClientAccess::Endpoints(access) => (access.writer, access.reader),
    };
    ClusterStatus {
        pid: std::process::id(),
        engine: config.kind.name,
        site: SiteStatus::default(),
        is_writer: false,
        server: ServerState::Off,
        has_failed: false,
        refuses_writes: false,
        server_pid: None,
        data: None,
        problem: None,
        replica_problem: None,
        fail_over_problem: None,
        crashes: 0,
        wakes: 0,
        writer: unused(writer),
        reader: reader.map(unused),
        sockets: config.endpoints().map(|access| access.sockets.clone()).unwrap_or_default(),
        readers: policy.readers,
        replicas: Vec::new(),
    }
}

/// Enters the state after a step.
pub(in crate::cluster) fn enter(
    status: &mut ClusterStatus,
    decisions: &Decisions,
    replicas: &KeptReplicas,
    counts: &ConnectionCounts,
    load: &ClusterLoad,
) {
    status.server = decisions.server_state();
    status.has_failed = decisions.has_failed();
    status.writer.connections = counts.on_writer_endpoint;
    status.reader.iter_mut().for_each(|reader| reader.connections = counts.on_reader_endpoint);
    status.readers = decisions.policy().readers;
    let replica = |(number, state)| {
        let ReplicaLoad { connections, lag, own_bytes } = load.replicas.get(&number).copied().unwrap_or_default();
        let pid = replicas.pid(number);
        ReplicaStatus { number, state, pid, lag, connections, own_bytes }
    };
    status.replicas = decisions.replica_states().map(replica).collect();
    status.replica_problem.take_if(|_| !decisions.lacks_replicas());
    if let Some(number) = decisions.overdue_replica() {
        let why = || format!("replica {number} is lagging and has received no new connections for over a minute");
        status.replica_problem.get_or_insert_with(why);
    }
}

fn conditions(status: &ClusterStatus) -> [(ConditionKind, &Option<String>); 3] {
    [
        (ConditionKind::ServerDown, &status.problem),
        (ConditionKind::ReplicaFailing, &status.replica_problem),
        (ConditionKind::FailOverBlocked, &status.fail_over_problem),
    ]
}

impl ClusterDriver {
    pub(super) fn publish(&mut self, counts: &ConnectionCounts, load: &ClusterLoad) {
        let status = &mut self.status;
        status.is_writer = self.term.is_some();
        status.refuses_writes = self.probe.refusal.is_some();
        enter(status, &self.decisions, &self.replicas, counts, load);
        self.candidate_problem.take_if(|(_, end)| std::time::Instant::now() >= *end);
        status.fail_over_problem = self.candidate_problem.as_ref().map(|(why, _)| why.clone());
        let status = &self.shown_status();
        let before = std::mem::replace(&mut *self.shared.status.lock(), status.clone());
        let has_new_problem = conditions(&before) != conditions(status);
        if has_new_problem || before.has_failed != status.has_failed {
            self.report_conditions(status);
        }
        if status.is_writer && (has_new_problem || before.server != status.server) {
            let why = status.problem.as_ref().map(|why| format!(": {}", why.replace('\n', " "))).unwrap_or_default();
            systemd::notify(&format!("STATUS={} is {}{why}", status.engine, status.server.name()));
        }
    }

    /// The status with the most urgent reason why clients may fail.
    pub(super) fn shown_status(&self) -> ClusterStatus {
        let problems =
            [&self.status.problem, &self.probe.refusal, &self.socket_problem, &self.file_problem, &self.probe.failure];
        ClusterStatus { problem: problems.into_iter().find_map(Option::clone), ..self.status.clone() }
    }

    pub(super) fn report_conditions(&self, status: &ClusterStatus) {
        if let Some(term) = &self.term {
            term.volume.keep_role_while_server_is_down(!status.has_failed);
            conditions(status).into_iter().for_each(|(kind, cause)| term.volume.report(kind, cause.clone()));
        }
    }

    /// The owner hears of each new role, and not of a restart or a wake.
    pub(super) fn server_runs(&mut self) {
        let failure = self.term.as_ref().and_then(|term| term.server.as_ref()?.failed_change.as_deref());
        self.change.take_if(|change| change.awaits_start()).into_iter().for_each(|change| change.finish(failure));
        let Some(term) = self.term.as_mut().filter(|term| !term.has_served) else { return };
        term.has_served = true;
        systemd::notify("READY=1");
        self.config.owner.on_ready(&self.status);
    }
}
