//! Starts the endpoints with their certificate, for one term of the writer.

use super::authority::AuthorityPlace;
use super::certificate::ServerCertificate;
use super::certificate_files::CertificateFiles;
use super::socket_files::ServerSockets;
use super::{EndpointConfig, EndpointListeners, Endpoints};
use crate::cluster::endpoint_control::{
    ConnectionCounts, EndpointControl, EndpointObserver, EndpointStarter, Keepalive, RoutedPorts,
};
use crate::cluster::error::ClusterError;
use crate::cluster::isolation::Isolation;
use crate::cluster::login::server_logins::Logins;
use crate::cluster::server::account::Account;
use crate::cluster::server::copy_identity::FileOrigin;
use crate::cluster::server::launch::ServerRole;
use crate::cluster::server::recorded;
use parking_lot::Mutex;
use quorate::side_files::Secrets;
use quorate::{Member, ReadTxn, Store};
use std::io;
use std::net::{IpAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::mpsc::{self, error::TrySendError};

/// The sockets that endpoints take when they start.
#[derive(Default)]
pub struct CurrentListeners {
    sockets: EndpointListeners,
    /// It leads to the endpoints that have started last.
    running: Option<mpsc::Sender<EndpointListeners>>,
}

impl CurrentListeners {
    /// Running endpoints change to the new sockets, and keep their sessions.
    pub fn replace(&mut self, sockets: EndpointListeners) -> io::Result<()> {
        self.sockets = sockets;
        let Some(running) = &self.running else { return Ok(()) };
        match running.try_send(self.sockets.try_clone()?) {
            Ok(()) | Err(TrySendError::Closed(_)) => Ok(()),
            Err(TrySendError::Full(_)) => Err(io::Error::other("the endpoints are not responding")),
        }
    }
}

/// Endpoints that have their sockets, and accept nothing yet.
pub struct BoundEndpoints {
    pub config: EndpointConfig,
    /// They change with the role of the site.
    pub listeners: Arc<Mutex<CurrentListeners>>,
    /// The addresses on which they listen for TCP.
    pub addresses: Vec<IpAddr>,
    pub account: Account,
    pub logins: Logins,
}

struct StartedEndpoints {
    endpoints: Endpoints,
    files: CertificateFiles,
    standby: Option<StandbyPlace>,
}

/// The inputs of a standby's certificate. Its authority changes when the primary's keys arrive.
struct StandbyPlace {
    member: Member,
    secrets: Secrets,
    addresses: Vec<IpAddr>,
}

impl EndpointListeners {
    fn try_clone(&self) -> io::Result<EndpointListeners> {
        let copy = |all: &[OwnedFd]| all.iter().map(OwnedFd::try_clone).collect::<io::Result<_>>();
        Ok(EndpointListeners { writer: copy(&self.writer)?, reader: copy(&self.reader)? })
    }
}

impl EndpointStarter for BoundEndpoints {
    fn start(&self, store: &Store, on_event: EndpointObserver) -> Result<Arc<dyn EndpointControl>, ClusterError> {
        let is_copy = FileOrigin::of(store, self.config.engine.kind(), ServerRole::Own)? != FileOrigin::Itself;
        self.logins.secrets().follow(&store.volume().view());
        let names = &recorded::names(&store.read()?)?;
        let place = AuthorityPlace { store, secrets: self.logins.secrets(), is_copy, names };
        let certificate = self.config.certificate(&place, &self.addresses)?;
        let started = self.start_with(&certificate, on_event)?;
        let volume = store.volume().clone();
        started.endpoints.accept_only_if(move || !volume.may_be_replaced());
        let volume = store.volume().clone();
        started.endpoints.check_lease_with(move || volume.has_lost_lease());
        Ok(Arc::new(started))
    }

    fn for_rehearsal(&self, listener: TcpListener, logins: Logins, isolation: Isolation) -> Box<dyn EndpointStarter> {
        let mut config = self.config.clone();
        config.isolation = isolation;
        let sockets = EndpointListeners { writer: vec![listener.into()], reader: Vec::new() };
        let listeners = Arc::new(Mutex::new(CurrentListeners { sockets, running: None }));
        Box::new(BoundEndpoints { config, listeners, addresses: Vec::new(), account: self.account.clone(), logins })
    }

    fn given_names(&self) -> &[String] {
        &self.config.names
    }

    fn start_at_standby(
        &self,
        member: &Member,
        on_event: EndpointObserver,
    ) -> Result<Arc<dyn EndpointControl>, ClusterError> {
        let place = StandbyPlace {
            member: member.clone(),
            secrets: self.logins.secrets().clone(),
            addresses: self.addresses.clone(),
        };
        let started = self.start_with(&place.certificate(&self.config)?, on_event)?;
        Ok(Arc::new(StartedEndpoints { standby: Some(place), ..started }))
    }
}

impl StandbyPlace {
    fn certificate(&self, config: &EndpointConfig) -> Result<ServerCertificate, ClusterError> {
        // A standby cannot be written, so its authority is published nowhere.
        let store = &Store::temporary()?;
        let names = &recorded::names(&ReadTxn::of(self.member.view_settled())?)?;
        config.certificate(&AuthorityPlace { store, secrets: &self.secrets, is_copy: true, names }, &self.addresses)
    }
}

impl BoundEndpoints {
    fn start_with(
        &self,
        certificate: &ServerCertificate,
        on_event: EndpointObserver,
    ) -> Result<StartedEndpoints, ClusterError> {
        let failed = |e| ClusterError::new(format!("the endpoints cannot start: {e}; raise `ulimit -n`"));
        let files = certificate.install(&self.account)?;
        let mut current = self.listeners.lock();
        let listeners = current.sockets.try_clone().map_err(failed)?;
        let logins = self.logins.clone();
        let server_sockets = {
            let logins = logins.clone();
            let uid = self.account.uid;
            move || logins.sockets_for_clients(uid).map(|directory| ServerSockets { directory, uid })
        };
        let endpoints = Endpoints::start(
            &self.config,
            certificate,
            listeners,
            move |ip| logins.source(ip),
            server_sockets,
            self.logins.guard().clone(),
            on_event,
        )?;
        current.running = Some(endpoints.new_listeners.clone());
        Ok(StartedEndpoints { endpoints, files, standby: None })
    }
}

impl EndpointControl for StartedEndpoints {
    fn server_options(&self) -> Vec<String> {
        self.endpoints.proxy.config.server_options(&self.files)
    }

    fn reload_certificate(&self) -> Result<bool, ClusterError> {
        let config = &self.endpoints.proxy.config;
        let certificate = match (config.read_given()?, &self.standby) {
            (Some(given), _) => given,
            (None, Some(place)) => place.certificate(config)?,
            (None, None) => return Ok(false),
        };
        self.files.write(&certificate)?;
        self.endpoints.proxy.certificate.store(certificate.into());
        Ok(true)
    }

    fn restore_files(&self) -> Result<(), ClusterError> {
        self.files.restore(&self.endpoints.proxy.certificate.load())
    }

    fn runtime_directory(&self) -> &Path {
        &self.files.directory
    }

    fn set_lease(&self, has_lease: bool) {
        self.endpoints.proxy.has_lease.send_if_modified(|had| std::mem::replace(had, has_lease) != has_lease);
    }

    fn route(&self, ports: &RoutedPorts) {
        self.endpoints.set_accepting(ports.accepts);
        // In this order no reader slips through to the writer.
        let set_awaits = |awaits| self.endpoints.proxy.steer(|state| state.routes.set_awaits_replica(awaits));
        if ports.awaits_replica {
            set_awaits(true);
        }
        self.endpoints.set_readers(&ports.replicas);
        set_awaits(ports.awaits_replica);
        self.endpoints.set_writer(ports.writer);
    }

    fn set_keepalive(&self, keepalive: Keepalive) {
        self.endpoints.proxy.keepalive.send_replace(keepalive);
    }

    fn readers_on_writer(&self) -> Vec<String> {
        self.endpoints.proxy.state.lock().routes.names_of_readers_on_writer()
    }

    fn counts(&self) -> ConnectionCounts {
        self.endpoints.counts()
    }
}
