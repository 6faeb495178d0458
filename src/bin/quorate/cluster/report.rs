//! The state of a running `serve` as plain data, for `quorate cluster status`, the metrics and the status page.

use serde_json::{Value, json};
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// Returns the newest status, and never blocks.
pub type StatusSource = Arc<dyn Fn() -> ClusterStatus + Send + Sync>;

#[derive(Clone, Debug)]
pub struct ClusterStatus {
    pub pid: u32,
    pub engine: &'static str,
    pub site: SiteStatus,
    /// False while the process stands by.
    pub is_writer: bool,
    pub server: ServerState,
    /// The server is hung, or has failed several times in a row.
    pub has_failed: bool,
    /// The server answers, but only reads.
    pub refuses_writes: bool,
    pub server_pid: Option<u32>,
    /// The server's directory, once it has run.
    pub data: Option<PathBuf>,
    /// Why the server is down.
    pub problem: Option<String>,
    /// Why the last replica has failed.
    pub replica_problem: Option<String>,
    /// Why a second `serve` could not take over.
    pub fail_over_problem: Option<String>,
    /// How often the server has ended unasked, or has not started.
    pub crashes: u64,
    pub wakes: u64,
    pub writer: EndpointStatus,
    pub reader: Option<EndpointStatus>,
    pub sockets: SocketPaths,
    pub readers: ReaderRange,
    pub replicas: Vec<ReplicaStatus>,
}

/// The place of this machine among those that share a bucket.
#[derive(Clone, Debug, Default)]
pub struct SiteStatus {
    pub role: ServingRole,
    /// The address of the primary, if a standby knows it.
    pub primary: Option<String>,
    /// The time since a standby last had all that is in the bucket.
    pub lag: Option<Duration>,
    /// The time of a standby's newest commit.
    pub last_commit: Option<SystemTime>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ServingRole {
    #[default]
    Primary,
    NoLease,
    Standby,
    /// It can neither write nor follow.
    Waiting,
}

impl ServingRole {
    pub fn name(self) -> &'static str {
        match self {
            ServingRole::Primary => "primary",
            ServingRole::NoLease => "no_lease",
            ServingRole::Standby => "standby",
            ServingRole::Waiting => "waiting",
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct EndpointStatus {
    pub address: SocketAddr,
    /// Those that wait for a server count, too.
    pub connections: usize,
}

/// The Unix sockets of the endpoints.
#[derive(Clone, Debug, Default)]
pub struct SocketPaths {
    pub writer: Option<String>,
    pub reader: Option<String>,
}

#[derive(Clone, Copy, Debug)]
pub struct ReplicaStatus {
    pub number: u32,
    pub state: ReplicaState,
    pub pid: Option<u32>,
    pub lag: Option<Duration>,
    pub connections: usize,
    pub own_bytes: u64,
}

/// The least and the most replicas.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReaderRange {
    pub min: usize,
    pub max: usize,
}

impl fmt::Display for ReaderRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.min == self.max { write!(f, "{}", self.min) } else { write!(f, "{}..{}", self.min, self.max) }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ServerState {
    Off,
    Starting,
    Running,
    Stopping,
    Asleep,
    Rewinding,
    /// It is started again after a pause.
    Failed,
}

impl ServerState {
    pub fn name(self) -> &'static str {
        match self {
            ServerState::Off => "off",
            ServerState::Starting => "starting",
            ServerState::Running => "running",
            ServerState::Stopping => "stopping",
            ServerState::Asleep => "asleep",
            ServerState::Rewinding => "rewinding",
            ServerState::Failed => "failed",
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReplicaState {
    Starting,
    /// It gets new connections. In all other states it gets none.
    Serving,
    Lagging,
    /// It stops when its last session has ended.
    Draining,
    Stopping,
}

impl ReplicaState {
    pub fn name(self) -> &'static str {
        match self {
            ReplicaState::Starting => "starting",
            ReplicaState::Serving => "serving",
            ReplicaState::Lagging => "lagging",
            ReplicaState::Draining => "draining",
            ReplicaState::Stopping => "stopping",
        }
    }
}

impl ClusterStatus {
    /// Whether the writer endpoint serves a new client, at once or after a start of the server.
    pub fn takes_writes(&self) -> bool {
        let is_down = self.has_failed || matches!(self.server, ServerState::Off | ServerState::Failed);
        self.site.role == ServingRole::Primary && !is_down && !self.refuses_writes
    }

    /// The same for the reader endpoint.
    pub fn takes_reads(&self) -> bool {
        let is_idle = self.server == ServerState::Asleep || self.readers.min == 0 && self.replicas.is_empty();
        let starts_one = self.site.role == ServingRole::Standby && is_idle && self.replica_problem.is_none();
        let has_one = self.replicas.iter().any(|replica| replica.state == ReplicaState::Serving);
        self.reader.is_some() && (has_one || starts_one || self.takes_writes())
    }

    pub fn facts(&self) -> Value {
        let endpoint = |e: EndpointStatus, socket: &Option<String>| {
            json!({ "address": e.address.to_string(), "socket": socket,
                "connections": e.connections })
        };
        let replica = |r: &ReplicaStatus| {
            json!({ "number": r.number, "state": r.state.name(), "pid": r.pid,
                "lag_seconds": r.lag.map(|lag| lag.as_secs_f64()), "connections": r.connections, "own_bytes": r.own_bytes })
        };
        json!({
            "role": if self.is_writer { "writer" } else { "standby" },
            "site": { "role": self.site.role.name(), "primary": self.site.primary,
                "last_commit": self.site.last_commit.map(crate::output::render::rfc3339),
                "lag_seconds": self.site.lag.map(|lag| lag.as_secs_f64()) },
            "pid": self.pid,
            "engine": self.engine,
            "server": self.server.name(),
            "server_pid": self.server_pid,
            "data": self.data.as_deref().map(|data| data.to_string_lossy()),
            "trouble": self.problem,
            "replica_trouble": self.replica_problem,
            "fail_over_trouble": self.fail_over_problem,
            "crashes": self.crashes,
            "wakes": self.wakes,
            "writer": endpoint(self.writer, &self.sockets.writer),
            "reader": self.reader.map(|reader| endpoint(reader, &self.sockets.reader)),
            "readers": self.readers.to_string(),
            "replicas": self.replicas.iter().map(replica).collect::<Vec<_>>(),
        })
    }
}
