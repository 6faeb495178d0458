//! One client's connection, in either protocol: its way to a server, and its session.

use super::refusal::LoginRefusal;
use super::routes::{Destination, EndpointKind, REPLICA_PAUSE, Route, RoutePreference};
use super::socket_io::{self, ClosedBy, Wire};
use super::transport::Transport;
use super::{Proxy, keepalive};
use crate::cluster::server::kinds::Engine;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::{sleep_until, timeout, timeout_at};

/// A login waits this long for the reload of edited rules. A writer that hangs must not keep clients from the replicas.
const RELOAD_WAIT_MAX: Duration = Duration::from_secs(5);
const RELOAD_POLL: Duration = Duration::from_millis(5);
/// The time that a client gets to read its error.
const FAREWELL_TIME: Duration = Duration::from_secs(1);

/// A reader waits this long for a replica that starts, or half of the time for which it is held if that is less.
const REPLICA_WAIT_MAX: Duration = Duration::from_secs(15);

/// A connection. It is counted until this is dropped.
pub struct ClientVisit {
    pub proxy: Arc<Proxy>,
    pub endpoint: EndpointKind,
    pub peer: SocketAddr,
    number: u64,
}

/// A server that has taken a connection.
pub struct ReachedServer {
    pub wire: Box<dyn Wire>,
    /// The bytes that the server has sent so far, which the client must still get.
    pub answer: Vec<u8>,
    port: u16,
}

/// A client and its server, with nothing left to do but to copy bytes.
pub struct JoinedSession {
    pub client: Box<dyn Wire>,
    pub server: ReachedServer,
}

/// The connection to a server that is ready, and its first answer.
pub type ServerAnswer = (Box<dyn Wire>, Vec<u8>);

impl ClientVisit {
    pub fn new(proxy: Arc<Proxy>, number: u64, endpoint: EndpointKind, peer: SocketAddr) -> ClientVisit {
        ClientVisit { proxy, endpoint, peer, number }
    }

    pub fn is_local(&self) -> bool {
        self.peer.ip().is_loopback()
    }

    /// Connects from the address that the server's host rules expect for this client.
    pub async fn connect(&self, port: u16) -> io::Result<Transport> {
        socket_io::connect(&self.proxy.config.isolation, (self.proxy.source)(self.peer.ip()), port).await
    }

    /// Waits for a step of the client's login.
    pub async fn in_time<T>(&self, step: impl Future<Output = Result<T, LoginRefusal>>) -> Result<T, LoginRefusal> {
        let limit = self.proxy.config.login_timeout;
        timeout(limit, step).await.unwrap_or(Err(LoginRefusal::TooSlow(limit)))
    }

    /// Holds the client until `attempt` succeeds with a server. For `group` see [`RoutePreference`].
    pub async fn reach<F: Future<Output = io::Result<ServerAnswer>>>(
        &self,
        client: &Transport,
        group: Option<&[u8]>,
        attempt: impl Fn(Destination) -> F,
    ) -> Result<ReachedServer, LoginRefusal> {
        if !self.may_forward() {
            return Err(LoginRefusal::NoLease);
        }
        tokio::select! {
            biased;
            () = self.lease_ended() => Err(LoginRefusal::NoLease),
            reached = self.find_server(client, group, attempt) => reached,
        }
    }

    /// The reader endpoint needs no lease, because its clients accept old data.
    fn may_forward(&self) -> bool {
        self.endpoint == EndpointKind::Reader || !self.proxy.has_lost_lease.get().is_some_and(|has_lost| has_lost())
    }

    /// It never ends for a client of the reader endpoint.
    async fn lease_ended(&self) {
        let is_writer = self.endpoint == EndpointKind::Writer;
        // The proxy has the sender, and outlasts this call.
        let _ = self.proxy.has_lease.subscribe().wait_for(|has_lease| is_writer && !has_lease).await;
    }

    async fn find_server<F: Future<Output = io::Result<ServerAnswer>>>(
        &self,
        client: &Transport,
        group: Option<&[u8]>,
        attempt: impl Fn(Destination) -> F,
    ) -> Result<ReachedServer, LoginRefusal> {
        let config = &self.proxy.config;
        let limit = config.max_connections as usize;
        if !self.proxy.state.lock().routes.admit(limit) {
            return Err(LoginRefusal::TooMany(limit));
        }
        let begun = Instant::now();
        while self.proxy.guard.awaits_reload() && begun.elapsed() < RELOAD_WAIT_MAX {
            tokio::time::sleep(RELOAD_POLL).await;
        }
        // These clients cancel a query with `KILL` on a second connection, which must reach the same server.
        let keeps_hosts = config.engine != Engine::Postgres;
        let deadline = Instant::now() + config.hold_timeout;
        let waits_until = Some(Instant::now() + REPLICA_WAIT_MAX.min(config.hold_timeout / 2));
        self.proxy
            .state
            .lock()
            .routes
            .prefer(self.number, RoutePreference { waits_until, group: group.map(Vec::from) });
        let mut changes = self.proxy.changes.subscribe();
        let mut cause = String::from("none is ready");
        while Instant::now() < deadline {
            changes.mark_unchanged();
            match self.proxy.count(|state| state.routes.choose(self.number, keeps_hosts, Instant::now())) {
                Route::Closed => return Err(LoginRefusal::Closing),
                Route::Hold(until) => tokio::select! {
                    _ = changes.changed() => (),
                    () = sleep_until(until.unwrap_or(deadline).min(deadline).into()) => (),
                    () = socket_io::hang_up(client) => return Err(LoginRefusal::Gone),
                },
                Route::Try(destination) => {
                    let until = if destination.is_replica { Instant::now() + REPLICA_PAUSE } else { deadline };
                    let answered = timeout_at(until.into(), attempt(destination)).await;

                    match answered.unwrap_or_else(|_| Err(io::Error::other("it is not responding"))) {
                        Ok((wire, answer)) => {
                            self.proxy.state.lock().routes.set_source(self.number, wire.socket().local_address());
                            if self.proxy.count(|state| state.routes.join(self.number, destination)) {
                                self.proxy.changes.send_replace(());
                            }
                            return Ok(ReachedServer { wire, answer, port: destination.port });
                        }
                        Err(e) => {
                            cause = e.to_string();
                            self.proxy.state.lock().routes.fail(destination.port, Instant::now());
                        }
                    }
                }
            }
        }
        Err(LoginRefusal::NoServer { held: config.hold_timeout, cause })
    }

    /// Whether the session may have this number on its server.
    pub fn claim_thread_id(&self, thread_id: u32) -> bool {
        self.proxy.state.lock().routes.claim_thread_id(self.number, thread_id)
    }

    /// Sends the client `error`, the packet that tells of `refusal`.
    pub async fn refuse(&self, client: &mut dyn Wire, refusal: &LoginRefusal, error: &[u8]) {
        if *refusal == LoginRefusal::Gone {
            return;
        }
        self.proxy.count(|state| state.routes.refuse(self.number));
        if matches!(refusal, LoginRefusal::TooMany(_) | LoginRefusal::NoServer { .. }) {
            self.proxy.warn(format!("a client from {} was refused: {refusal}", self.peer.ip()));
        }
        // A client that does not listen cannot be told.
        let _ = timeout(FAREWELL_TIME, socket_io::send_last(client, error)).await;
    }

    #[allow(unsafe_code, reason = "a second descriptor for each session would count against the limit of open files")]
    pub async fn relay(&self, session: JoinedSession) {
        let JoinedSession { mut client, server } = session;
        // SAFETY: `client` owns the descriptor, and is dropped only at the end of this function.
        let socket = unsafe { BorrowedFd::borrow_raw(client.socket().as_fd().as_raw_fd()) };
        let may_forward = || self.may_forward();
        tokio::select! {
            biased;
            () = self.lease_ended() => (),
            closer = socket_io::relay(&mut *client, server.wire, &server.answer, &may_forward) => if closer == ClosedBy::Server {
                self.proxy.state.lock().routes.doubt(server.port);
            },
            watched = keepalive::vanished(socket, self.proxy.keepalive.subscribe()), if !self.is_local() => if let Err(e) = watched {
                self.proxy.warn(format!("closing the connection from {} because it cannot be monitored: {e}", self.peer));
            },
        }
    }
}

impl Drop for ClientVisit {
    fn drop(&mut self) {
        self.proxy.count(|state| state.routes.leave(self.number));
    }
}
