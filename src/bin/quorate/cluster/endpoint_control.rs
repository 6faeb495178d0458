//! The endpoints as the loop sees them. They need TLS and a runtime, which a build without the feature `serve` lacks.

use super::error::ClusterError;
use super::isolation::Isolation;
use super::login::server_logins::Logins;
use quorate::{Member, Store};
use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// It is called on the endpoints' thread, and must not block.
pub type EndpointObserver = Box<dyn Fn(EndpointEvent) + Send + Sync>;

pub trait EndpointStarter: Send + Sync {
    /// Starts the endpoints for one term of the writer. It may commit, so the store must not be mounted.
    fn start(&self, store: &Store, on_event: EndpointObserver) -> Result<Arc<dyn EndpointControl>, ClusterError>;

    /// The same endpoints for another server, with only this socket.
    fn for_rehearsal(&self, listener: TcpListener, logins: Logins, isolation: Isolation) -> Box<dyn EndpointStarter>;

    /// Starts them at a standby site.
    fn start_at_standby(
        &self,
        member: &Member,
        on_event: EndpointObserver,
    ) -> Result<Arc<dyn EndpointControl>, ClusterError>;

    /// The names that this process was given for the certificate.
    fn given_names(&self) -> &[String];
}

/// Running endpoints. Dropping them ends all sessions.
pub trait EndpointControl: Send + Sync {
    /// The options that each server behind them needs.
    fn server_options(&self) -> Vec<String>;

    /// Reads the user's certificate, or a standby's authority, again. Returns whether there is one. The servers take the
    /// certificate at their next reload.
    fn reload_certificate(&self) -> Result<bool, ClusterError>;

    /// Writes the certificate's files for the servers again if they were deleted.
    fn restore_files(&self) -> Result<(), ClusterError>;

    /// A directory that the servers can enter. It goes with the endpoints.
    fn runtime_directory(&self) -> &Path;

    fn route(&self, ports: &RoutedPorts);

    /// Without a lease the writer endpoint ends its sessions, and refuses new ones.
    fn set_lease(&self, has_lease: bool);

    /// It also holds for the sessions that are open.
    fn set_keepalive(&self, keepalive: Keepalive);

    /// The reader endpoint's sessions on the writer: their thread ids, or with PostgreSQL their addresses and ports.
    fn readers_on_writer(&self) -> Vec<String>;

    /// The connections of this moment. The next change after this call causes an event.
    fn counts(&self) -> ConnectionCounts;
}

/// The servers that get new connections, by their ports on 127.0.0.1.
pub struct RoutedPorts {
    /// Otherwise new connections wait in the kernel.
    pub accepts: bool,
    pub writer: Option<u16>,
    pub replicas: Vec<u16>,
    /// A replica will soon serve, so readers wait for it.
    pub awaits_replica: bool,
}

/// The events that the proxy reports to its owner, on the proxy's thread.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EndpointEvent {
    /// A connection is held. This comes once, and again only after a call of [`EndpointControl::counts`].
    Waiting,
    /// The counts have changed. This comes once, and again only after a call of [`EndpointControl::counts`].
    Changed,
    /// Clients are turned away, or cannot be accepted. This comes at most once a minute.
    Warning(String),
}

/// The connections of the endpoints.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConnectionCounts {
    /// Those whose first packet, or whose server's first answer, has not come yet.
    pub arriving: usize,
    /// Those that wait for a server.
    pub held: usize,
    /// Those that have a server or try one, by its port.
    pub by_port: BTreeMap<u16, usize>,
    /// Those of the writer endpoint that have asked for a session, with those that are held.
    pub on_writer_endpoint: usize,
    /// The same for the reader endpoint.
    pub on_reader_endpoint: usize,
    /// Those of the reader endpoint that have a session on the writer.
    pub readers_on_writer: usize,
    /// All that have asked for a session within the limit, since the start.
    pub admitted: u64,
    /// All that got an error from the endpoints, since the start.
    pub refused: u64,
}

impl ConnectionCounts {
    /// The connections of one server.
    pub fn on(&self, port: u16) -> usize {
        self.by_port.get(&port).copied().unwrap_or_default()
    }
}

/// The settings of TCP by which a client that has vanished is noticed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Keepalive {
    pub idle: Duration,
    pub interval: Duration,
    pub count: u32,
    /// 0 for none.
    pub user_timeout_ms: u32,
}

impl Keepalive {
    /// From a server's settings, within the kernel's limits. 0 stands for the default, which adds up to two minutes.
    pub fn of([idle, interval, count, user_timeout_ms]: [u32; 4]) -> Keepalive {
        let or = |value: u32, default: u32, max: u32| if value == 0 { default } else { value.min(max) };
        let seconds = |value, default| Duration::from_secs(or(value, default, 32767).into());
        Keepalive {
            idle: seconds(idle, 60),
            interval: seconds(interval, 10),
            count: or(count, 6, 127),
            user_timeout_ms,
        }
    }
}
