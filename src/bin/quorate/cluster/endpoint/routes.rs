//! Which server gets a connection, and where the connections are. It has no clock and no I/O.

use crate::cluster::endpoint_control::ConnectionCounts;
use std::collections::{BTreeSet, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

/// How long a writer that has failed is left alone.
pub const WRITER_PAUSE: Duration = Duration::from_millis(25);
/// How long a replica that has failed is left out. It also has this long for its first answer.
pub const REPLICA_PAUSE: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndpointKind {
    Writer,
    Reader,
}

/// A server that a connection is to try.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Destination {
    pub port: u16,
    pub is_replica: bool,
    /// Set if the server has failed or ended a session since it was last seen ready. It counts these events.
    pub doubt: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    Try(Destination),
    /// Ask again after a change of the servers, or at this time.
    Hold(Option<Instant>),
    Closed,
}

/// Numbers that grow with each change of the counts, and with each connection that begins to be held.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CountVersions {
    pub changes: u64,
    pub holds: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum VisitStage {
    Arrived,
    Held,
    Trying(u16),
    Joined(u16),
}

struct Visitor {
    endpoint: EndpointKind,
    host: IpAddr,
    stage: VisitStage,
    tried: BTreeSet<u16>,
    /// The number by which `KILL` names the session.
    thread_id: Option<u32>,
    /// The address from which it has reached its server.
    source: Option<SocketAddr>,
    preference: RoutePreference,
}

/// The server that a connection of the reader endpoint prefers.
#[derive(Default)]
pub struct RoutePreference {
    /// Up to this time it waits for a replica that starts, and does not go to the writer.
    pub waits_until: Option<Instant>,
    /// The connections of one host with the same group get the same server.
    pub group: Option<Vec<u8>>,
}

impl Visitor {
    fn port(&self) -> Option<u16> {
        match self.stage {
            VisitStage::Trying(port) | VisitStage::Joined(port) => Some(port),
            VisitStage::Arrived | VisitStage::Held => None,
        }
    }
}

#[derive(Clone, Copy, Default)]
struct RoutedServer {
    port: u16,
    /// Set from a failure to the next success.
    paused_until: Option<Instant>,

    doubts: u64,
    settled_doubts: u64,
}

impl RoutedServer {
    fn new(port: u16) -> RoutedServer {
        RoutedServer { port, ..RoutedServer::default() }
    }

    fn is_open(&self, now: Instant) -> bool {
        self.paused_until.is_none_or(|until| until <= now)
    }
}

/// The servers, and the connections by their numbers.
#[derive(Default)]
pub struct Routes {
    writer: Option<RoutedServer>,
    replicas: Vec<RoutedServer>,
    visitors: HashMap<u64, Visitor>,
    arrivals: u64,
    admitted: u64,
    refused: u64,
    versions: CountVersions,
    is_closed: bool,
    awaits_replica: bool,
}

impl Routes {
    /// Returns whether that is a change.
    pub fn set_writer(&mut self, port: Option<u16>) -> bool {
        let is_new = self.writer.map(|writer| writer.port) != port;
        if is_new {
            self.writer = port.map(RoutedServer::new);
        }
        is_new
    }

    /// Returns whether that is a change.
    pub fn set_replicas(&mut self, ports: &[u16]) -> bool {
        let old = std::mem::take(&mut self.replicas);
        let known = |port| old.iter().find(|replica| replica.port == port).copied();
        self.replicas = ports.iter().map(|&port| known(port).unwrap_or(RoutedServer::new(port))).collect();
        !old.iter().map(|replica| &replica.port).eq(ports)
    }

    /// Returns whether that is a change.
    pub fn set_awaits_replica(&mut self, awaits: bool) -> bool {
        std::mem::replace(&mut self.awaits_replica, awaits) != awaits
    }

    pub fn prefer(&mut self, visit: u64, preference: RoutePreference) {
        if let Some(visitor) = self.visitors.get_mut(&visit).filter(|visitor| visitor.endpoint == EndpointKind::Reader)
        {
            visitor.preference = preference;
        }
    }

    pub fn set_source(&mut self, visit: u64, source: Option<SocketAddr>) {
        self.visitors.entry(visit).and_modify(|visitor| visitor.source = source);
    }

    pub fn close(&mut self) {
        self.is_closed = true;
    }

    /// Returns the new connection's number.
    pub fn arrive(&mut self, endpoint: EndpointKind, host: IpAddr) -> u64 {
        self.arrivals += 1;
        self.visitors.insert(
            self.arrivals,
            Visitor {
                endpoint,
                host,
                stage: VisitStage::Arrived,
                tried: BTreeSet::new(),
                thread_id: None,
                source: None,
                preference: RoutePreference::default(),
            },
        );
        self.versions.changes += 1;
        self.arrivals
    }

    pub fn leave(&mut self, visit: u64) {
        self.visitors.remove(&visit);
        self.versions.changes += 1;
    }

    /// Whether one more connection may have a session. If so, [`Routes::choose`] must follow.
    pub fn admit(&mut self, limit: usize) -> bool {
        let is_admitted = self.visitors.values().filter(|visitor| visitor.stage != VisitStage::Arrived).count() < limit;
        self.admitted += u64::from(is_admitted);
        is_admitted
    }

    /// The connection gets no session.
    pub fn refuse(&mut self, visit: u64) {
        self.refused += 1;
        self.versions.changes += 1;
        self.set_stage(visit, VisitStage::Arrived);
    }

    /// Chooses a server. With `keeps_hosts` a replica that has a session of the client's host comes first.
    pub fn choose(&mut self, visit: u64, keeps_hosts: bool, now: Instant) -> Route {
        let Some(visitor) = self.visitors.get(&visit).filter(|_| !self.is_closed) else { return Route::Closed };
        if let Some(port) = self.port_of_group(visitor) {
            self.set_stage(visit, VisitStage::Trying(port));
            return Route::Try(Destination {
                port,
                is_replica: self.writer.is_none_or(|writer| writer.port != port),
                doubt: None,
            });
        }
        if let Some(until) = visitor.preference.waits_until.filter(|until| self.awaits_replica && now < *until) {
            self.set_stage(visit, VisitStage::Held);
            return Route::Hold(Some(until));
        }
        let replicas = if visitor.endpoint == EndpointKind::Reader { &self.replicas[..] } else { &[] };
        let rank = |port: &u16| {
            let sessions = || self.visitors.values().filter(|other| other.port() == Some(*port));
            let has_host = keeps_hosts && sessions().any(|other| other.host == visitor.host);
            (visitor.tried.contains(port), !has_host, sessions().count())
        };
        let open = replicas.iter().filter(|replica| replica.is_open(now));
        let replica = open.map(|replica| replica.port).min_by_key(rank);
        let writer = self.writer.filter(|writer| writer.is_open(now)).map(|writer| writer.port);
        // The writer comes before a second try, or two replicas that hang would pass a connection back and forth.
        let port = replica.filter(|port| !visitor.tried.contains(port)).or(writer).or(replica);
        let next_try = replicas.iter().chain(&self.writer).filter_map(|server| server.paused_until).min();
        let Some((server, pause)) = port.and_then(|port| self.server(port)) else {
            self.set_stage(visit, VisitStage::Held);
            return Route::Hold(next_try);
        };
        // A server that has failed is tried by one connection in each pause.
        server.paused_until = server.paused_until.map(|_| now + pause);
        let doubt = Some(server.doubts).filter(|doubts| *doubts > server.settled_doubts);
        let destination = Destination { port: server.port, is_replica: port != writer, doubt };
        self.set_stage(visit, VisitStage::Trying(destination.port));
        Route::Try(destination)
    }

    /// The server of an open session of the same group, even if it gets no other new connections.
    fn port_of_group(&self, visitor: &Visitor) -> Option<u16> {
        let group = visitor.preference.group.as_ref()?;
        let same = self
            .visitors
            .values()
            .filter(|other| other.host == visitor.host && other.preference.group.as_ref() == Some(group));
        same.filter_map(Visitor::port).find(|port| !visitor.tried.contains(port))
    }

    fn readers_on_writer(&self) -> impl Iterator<Item = &Visitor> {
        let stage = self.writer.map(|writer| VisitStage::Joined(writer.port));
        self.visitors
            .values()
            .filter(move |visitor| visitor.endpoint == EndpointKind::Reader && Some(visitor.stage) == stage)
    }

    /// See [`crate::cluster::endpoint_control::EndpointControl::readers_on_writer`].
    pub fn names_of_readers_on_writer(&self) -> Vec<String> {
        let name = |visitor: &Visitor| {
            visitor.thread_id.map(|id| id.to_string()).or(visitor.source.map(|source| source.to_string()))
        };
        self.readers_on_writer().filter_map(name).collect()
    }

    /// The server has taken the connection. Returns whether it had failed before, so that others can follow now.
    pub fn join(&mut self, visit: u64, destination: Destination) -> bool {
        self.set_stage(visit, VisitStage::Joined(destination.port));
        self.server(destination.port).is_some_and(|(server, _)| {
            server.settled_doubts = server.settled_doubts.max(destination.doubt.unwrap_or_default());
            server.paused_until.take().is_some()
        })
    }

    /// The server has not taken a connection.
    pub fn fail(&mut self, port: u16, now: Instant) {
        self.doubt(port);
        if let Some((server, pause)) = self.server(port) {
            server.paused_until = Some(now + pause);
        }
    }

    /// The server has ended a session, as it does when it crashes.
    pub fn doubt(&mut self, port: u16) {
        if let Some((server, _)) = self.server(port) {
            server.doubts += 1;
        }
    }

    /// Records a session's number, unless a session on another server has the same. So a `KILL` that reaches the wrong
    /// server hits no session of the endpoints.
    pub fn claim_thread_id(&mut self, visit: u64, thread_id: u32) -> bool {
        let port = self.port_of(visit);
        let is_free = !self.visitors.values().any(|other| other.thread_id == Some(thread_id) && other.port() != port);
        if let Some(visitor) = self.visitors.get_mut(&visit) {
            visitor.thread_id = is_free.then_some(thread_id);
        }
        is_free
    }

    pub fn port_of(&self, visit: u64) -> Option<u16> {
        self.visitors.get(&visit)?.port()
    }

    /// The servers that have sessions of an endpoint, also those that get no new ones.
    pub fn ports_in_use(&self, endpoint: EndpointKind) -> BTreeSet<u16> {
        self.visitors.values().filter(|visitor| visitor.endpoint == endpoint).filter_map(Visitor::port).collect()
    }

    pub fn versions(&self) -> CountVersions {
        self.versions
    }

    pub fn counts(&self) -> ConnectionCounts {
        let mut counts = ConnectionCounts {
            admitted: self.admitted,
            refused: self.refused,
            readers_on_writer: self.readers_on_writer().count(),
            ..Default::default()
        };
        for visitor in self.visitors.values() {
            counts.arriving += usize::from(matches!(visitor.stage, VisitStage::Arrived | VisitStage::Trying(_)));
            counts.held += usize::from(visitor.stage == VisitStage::Held);
            if let Some(port) = visitor.port() {
                *counts.by_port.entry(port).or_default() += 1;
            }
            match visitor.endpoint {
                _ if visitor.stage == VisitStage::Arrived => (),
                EndpointKind::Writer => counts.on_writer_endpoint += 1,
                EndpointKind::Reader => counts.on_reader_endpoint += 1,
            }
        }
        counts
    }

    /// The server on a port, and its pause after a failure.
    fn server(&mut self, port: u16) -> Option<(&mut RoutedServer, Duration)> {
        let writer = self.writer.iter_mut().map(|writer| (writer, WRITER_PAUSE));
        let replicas = self.replicas.iter_mut().map(|replica| (replica, REPLICA_PAUSE));
        writer.chain(replicas).find(|(server, _)| server.port == port)
    }

    fn set_stage(&mut self, visit: u64, stage: VisitStage) {
        if let Some(visitor) = self.visitors.get_mut(&visit).filter(|visitor| visitor.stage != stage) {
            visitor.stage = stage;
            visitor.tried.extend(visitor.port());
            self.versions.changes += 1;
            self.versions.holds += u64::from(stage == VisitStage::Held);
        }
    }
}
