//! The addresses to which clients connect: a proxy on one thread, and the handle that steers it.
//!
//! The proxy understands only the first packets of a connection. With them it finds a server that is ready, and holds
//! the client until there is one. From then on it copies bytes.

mod accept;
pub mod authority;
mod certificate;
mod certificate_files;
mod config;
mod keepalive;
pub mod listeners;
mod mysql;
mod mysql_packets;
mod postgres;
mod postgres_packets;
mod refusal;
mod routes;
pub mod socket_files;
mod socket_io;
mod start;
#[cfg(test)]
mod tests;
mod transport;
mod visit;

pub use config::{EndpointConfig, EndpointOptions};
pub use start::{BoundEndpoints, CurrentListeners};

use super::endpoint_control::{ConnectionCounts, EndpointEvent, Keepalive};
use super::login::guard::AccountGuard;
use crate::cluster::error::ClusterError;
use arc_swap::ArcSwap;
use certificate::ServerCertificate;
use parking_lot::Mutex;
use routes::{EndpointKind, Routes};
use socket_files::ServerSockets;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::OwnedFd;
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot, watch};
use transport::TransportListener;

/// The shortest time between two warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The listening sockets of the two endpoints. Other processes may share them.
#[derive(Default)]
pub struct EndpointListeners {
    pub writer: Vec<OwnedFd>,
    pub reader: Vec<OwnedFd>,
}

impl EndpointListeners {
    /// Gives them to the current runtime.
    fn adopt(self) -> std::io::Result<Vec<(EndpointKind, TransportListener)>> {
        let writers = self.writer.into_iter().map(|listener| (EndpointKind::Writer, listener));
        let readers = self.reader.into_iter().map(|listener| (EndpointKind::Reader, listener));
        writers.chain(readers).map(|(kind, listener)| Ok((kind, TransportListener::adopt(listener)?))).collect()
    }
}

/// The running endpoints. Servers are named by their ports on 127.0.0.1.
///
/// Dropping it ends all sessions, and tells the clients that are held to connect again.
pub struct Endpoints {
    proxy: Arc<Proxy>,
    new_listeners: mpsc::Sender<EndpointListeners>,
    /// Dropping the sender stops the thread.
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

/// The state that the endpoint's handle and its connections share.
struct Proxy {
    config: EndpointConfig,
    certificate: ArcSwap<ServerCertificate>,
    source: Box<dyn Fn(IpAddr) -> Ipv4Addr + Send + Sync>,
    server_sockets: Box<dyn Fn() -> Option<ServerSockets> + Send + Sync>,
    guard: AccountGuard,
    on_event: Box<dyn Fn(EndpointEvent) + Send + Sync>,
    may_accept: OnceLock<Box<dyn Fn() -> bool + Send + Sync>>,
    has_lost_lease: OnceLock<Box<dyn Fn() -> bool + Send + Sync>>,
    state: Mutex<ProxyState>,
    /// Wakes the listeners, and the connections that are held.
    changes: watch::Sender<()>,
    keepalive: watch::Sender<Keepalive>,
    has_lease: watch::Sender<bool>,
}

#[derive(Default)]
struct ProxyState {
    routes: Routes,
    is_paused: bool,
    has_told_waiting: bool,
    has_told_change: bool,
    warned_at: Option<Instant>,
}

impl Endpoints {
    /// Accepts connections at once, and holds them until there is a writer. `source` chooses the address from which a
    /// client reaches the servers, and `server_sockets` are for the clients of 127.0.0.1. `on_event` must not block.
    pub fn start(
        config: &EndpointConfig,
        certificate: &ServerCertificate,
        listeners: EndpointListeners,
        source: impl Fn(IpAddr) -> Ipv4Addr + Send + Sync + 'static,
        server_sockets: impl Fn() -> Option<ServerSockets> + Send + Sync + 'static,
        guard: AccountGuard,
        on_event: impl Fn(EndpointEvent) + Send + Sync + 'static,
    ) -> Result<Endpoints, ClusterError> {
        let failed = |e| ClusterError::new(format!("the endpoints cannot start: {e}"));
        let proxy = Arc::new(Proxy {
            config: config.clone(),
            certificate: ArcSwap::from_pointee(certificate.clone()),
            source: Box::new(source),
            server_sockets: Box::new(server_sockets),
            guard,
            on_event: Box::new(on_event),
            may_accept: OnceLock::new(),
            has_lost_lease: OnceLock::new(),
            state: Mutex::default(),
            keepalive: watch::Sender::new(Keepalive::of([0; 4])),
            has_lease: watch::Sender::new(true),
            changes: watch::Sender::new(()),
        });
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;
        let listeners = {
            let _inside = runtime.enter();
            listeners.adopt().map_err(failed)?
        };
        let (stop, stopped) = oneshot::channel();
        let (new_listeners, replacements) = mpsc::channel(1);
        let work = accept::run(proxy.clone(), listeners, replacements, stopped);
        let thread = std::thread::Builder::new().name("endpoints".into());
        let thread = thread.spawn(move || runtime.block_on(work)).map_err(failed)?;
        Ok(Endpoints { proxy, new_listeners, running: Some((stop, thread)) })
    }

    /// Without a writer new connections are held. Sessions on the former one go on.
    pub fn set_writer(&self, port: Option<u16>) {
        self.proxy.steer(|state| state.routes.set_writer(port));
    }

    /// Sessions on a replica that leaves the list go on, and it gets no new ones.
    pub fn set_readers(&self, ports: &[u16]) {
        self.proxy.steer(|state| state.routes.set_replicas(ports));
    }

    /// Has `may_accept` asked before each connection. A process that was paused must not take the clients of its successor,
    /// and its owner may hear of that one too late.
    pub fn accept_only_if(&self, may_accept: impl Fn() -> bool + Send + Sync + 'static) {
        self.proxy.may_accept.get_or_init(|| Box::new(may_accept));
    }

    /// Lets the writer endpoint call `has_lost_lease` before it forwards any bytes. A process that was paused finds queries
    /// and answers waiting before any other thread has noticed the end of the lease.
    pub fn check_lease_with(&self, has_lost_lease: impl Fn() -> bool + Send + Sync + 'static) {
        self.proxy.has_lost_lease.get_or_init(|| Box::new(has_lost_lease));
    }

    /// While nothing is accepted, new connections wait in the kernel, for this process or for one that shares the
    /// listeners. Those that were accepted before are in the counts when this returns.
    pub fn set_accepting(&self, is_accepting: bool) {
        self.proxy.steer(|state| std::mem::replace(&mut state.is_paused, !is_accepting) == is_accepting);
    }

    /// The connections of this moment. The next change after this call causes an event.
    pub fn counts(&self) -> ConnectionCounts {
        let mut state = self.proxy.state.lock();
        state.has_told_waiting = false;
        state.has_told_change = false;
        state.routes.counts()
    }
}

impl Drop for Endpoints {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            // A panic has printed its own message.
            let _ = thread.join();
        }
    }
}

impl Proxy {
    /// Changes the state, and wakes those who wait if `change` returns true.
    fn steer(&self, change: impl FnOnce(&mut ProxyState) -> bool) {
        if change(&mut self.state.lock()) {
            self.changes.send_replace(());
        }
    }

    /// Changes the state of a connection, and tells the owner if the counts are new.
    fn count<R>(&self, change: impl FnOnce(&mut ProxyState) -> R) -> R {
        let mut state = self.state.lock();
        let before = state.routes.versions();
        let result = change(&mut state);
        let after = state.routes.versions();
        let is_waiting = after.holds != before.holds && !std::mem::replace(&mut state.has_told_waiting, true);
        let has_changed = after != before && !std::mem::replace(&mut state.has_told_change, true);
        drop(state);
        if is_waiting {
            (self.on_event)(EndpointEvent::Waiting);
        }
        if has_changed {
            (self.on_event)(EndpointEvent::Changed);
        }
        result
    }

    fn warn(&self, text: String) {
        let mut state = self.state.lock();
        if state.warned_at.is_none_or(|then| then.elapsed() >= WARNING_INTERVAL) {
            state.warned_at = Some(Instant::now());
            drop(state);
            (self.on_event)(EndpointEvent::Warning(text));
        }
    }
}
