//! Accepts connections, within a bound, and gives each a task.

use super::config::SPARE_CONNECTIONS;
use super::routes::EndpointKind;
use super::transport::{Transport, TransportListener};
use super::visit::ClientVisit;
use super::{EndpointListeners, Proxy, mysql, postgres};
use crate::cluster::server::kinds::Engine;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::task::JoinSet;

/// The pause after `accept` has failed. The kernel has no event for a descriptor that becomes free.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The time that clients get at the end to read their errors.
const CLOSE_TIME: Duration = Duration::from_secs(1);

/// Serves the listeners until the sender of `stopped` is dropped.
pub async fn run(
    proxy: Arc<Proxy>,
    mut listeners: Vec<(EndpointKind, TransportListener)>,
    mut replacements: mpsc::Receiver<EndpointListeners>,
    mut stopped: oneshot::Receiver<()>,
) {
    let permits = Arc::new(Semaphore::new((proxy.config.max_connections + SPARE_CONNECTIONS) as usize));
    // Each connection has a receiver until it has a session or is over.
    let logins = watch::Sender::new(());
    let mut acceptors = JoinSet::new();
    loop {
        for (endpoint, listener) in listeners.drain(..) {
            acceptors.spawn(listen(proxy.clone(), endpoint, listener, permits.clone(), logins.clone()));
        }
        let new = tokio::select! {
            // Nothing is ever sent.
            _ = &mut stopped => break,
            Some(new) = replacements.recv() => new,
        };
        match new.adopt() {
            Ok(new) => {
                acceptors.shutdown().await;
                listeners = new;
            }
            Err(e) => proxy.warn(format!("cannot accept connections on a recreated socket: {e}")),
        }
    }
    acceptors.shutdown().await;
    proxy.steer(|state| {
        state.routes.close();
        true
    });
    // The sessions close with the runtime, and so do the logins that are left.
    let _ = tokio::time::timeout(CLOSE_TIME, logins.closed()).await;
}

/// While all permits are taken, new connections wait in the kernel.
async fn listen(
    proxy: Arc<Proxy>,
    endpoint: EndpointKind,
    listener: TransportListener,
    permits: Arc<Semaphore>,
    logins: watch::Sender<()>,
) {
    while let Ok(permit) = permits.clone().acquire_owned().await {
        match accept(&proxy, endpoint, &listener).await {
            Ok((client, visit)) => {
                let login = logins.subscribe();
                tokio::spawn(async move {
                    serve(visit, client, login).await;
                    drop(permit);
                });
            }
            Err(e) if e.kind() == ErrorKind::ConnectionAborted => (),
            Err(e) => {
                let hint = if e.raw_os_error() == Some(libc::EMFILE) { "; raise `ulimit -n`" } else { "" };
                proxy.warn(format!("new connections are waiting because they cannot be accepted: {e}{hint}"));
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// Accepts and counts under the lock, so that no connection slips in after a pause has begun.
async fn accept(
    proxy: &Arc<Proxy>,
    endpoint: EndpointKind,
    listener: &TransportListener,
) -> io::Result<(Transport, ClientVisit)> {
    let mut changes = proxy.changes.subscribe();
    loop {
        let next = std::future::poll_fn(|context| {
            if proxy.may_accept.get().is_some_and(|may_accept| !may_accept()) {
                return Poll::Ready(None);
            }
            let accepted = proxy.count(|state| {
                let accepted = if state.is_paused { Poll::Pending } else { listener.poll_accept(context) };
                accepted.map_ok(|(client, mut peer)| {
                    peer.set_ip(peer.ip().to_canonical());
                    let number = state.routes.arrive(endpoint, peer.ip());
                    (client, ClientVisit::new(proxy.clone(), number, endpoint, peer))
                })
            });
            accepted.map(Some)
        });
        tokio::select! {
            accepted = next => match accepted {
                Some(accepted) => return accepted,
                None => tokio::time::sleep(RETRY_PAUSE).await,
            },
            _ = changes.changed() => (),
        }
    }
}

async fn serve(visit: ClientVisit, client: Transport, login: watch::Receiver<()>) {
    if let Transport::Tcp(client) = &client
        && let Err(e) = client.set_nodelay(true)
    {
        return visit.proxy.warn(format!("cannot set up the connection from {}: {e}", visit.peer));
    }
    // The boxes keep the state of a login out of the memory of a session.
    let session = match visit.proxy.config.engine {
        Engine::Postgres => Box::pin(postgres::open(&visit, client)).await,
        Engine::Mariadb | Engine::Mysql => Box::pin(mysql::open(&visit, client)).await,
    };
    drop(login);
    if let Some(session) = session {
        visit.relay(session).await;
    }
}
