//! Opens and closes the listening sockets of each endpoint: one for TCP, and a Unix socket if the settings name a directory.

use crate::cli_error::CliError;
use crate::cluster::endpoint::listeners::{self, ListenAddress, SharedListener};
use crate::cluster::endpoint::{EndpointListeners, socket_files};
use crate::input::engine::Engine;
use parking_lot::Mutex;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;

pub struct EndpointPlace {
    tcp: ListenAddress,
    unix: Option<ListenAddress>,
}

impl EndpointPlace {
    /// `flag` is the option that chooses the port.
    pub fn new(
        engine: Engine,
        directory: Option<&Path>,
        address: SocketAddr,
        flag: &'static str,
    ) -> Result<EndpointPlace, CliError> {
        let port = address.port();
        let path = directory.map(|directory| socket_files::endpoint_path(engine, directory, port)).transpose()?;
        Ok(EndpointPlace {
            tcp: ListenAddress::Tcp { address, flag },
            unix: path.map(|path| ListenAddress::Unix { path, port }),
        })
    }

    pub fn path(&self) -> Option<String> {
        self.unix.as_ref().map(ListenAddress::to_string)
    }
}

/// In its calls `volume` is the volume's identity, by which other processes find the sockets.
pub struct ProcessSockets {
    pub writer: EndpointPlace,
    pub reader: Option<EndpointPlace>,
    /// Those that systemd has bound. They cannot be closed.
    pub passed: Vec<TcpListener>,
    /// The endpoints take these when they start.
    pub listeners: Arc<Mutex<EndpointListeners>>,
    pub shared: Mutex<Vec<SharedListener>>,
}

impl ProcessSockets {
    pub fn open(&self, volume: &str) -> Result<(), CliError> {
        self.listeners.lock().writer = self.listen(volume, &self.writer, self.passed.first())?;
        self.open_for_readers(volume)
    }

    pub fn open_for_readers(&self, volume: &str) -> Result<(), CliError> {
        let Some(place) = &self.reader else { return Ok(()) };
        self.listeners.lock().reader = self.listen(volume, place, self.passed.get(1)).inspect_err(|_| self.close())?;
        Ok(())
    }

    /// The endpoints must have ended.
    pub fn close(&self) {
        *self.listeners.lock() = EndpointListeners::default();
        self.shared.lock().clear();
    }

    pub fn follow_identity(&self, volume: &str) -> Result<(), CliError> {
        let mut shared = self.shared.lock();
        *shared = shared.iter().map(|socket| socket.for_volume(volume)).collect::<Result<_, _>>()?;
        Ok(())
    }

    fn listen(
        &self,
        volume: &str,
        place: &EndpointPlace,
        passed: Option<&TcpListener>,
    ) -> Result<Vec<OwnedFd>, CliError> {
        let listen = |(address, passed)| {
            let shared = listeners::listen(volume, address, passed)?;
            let socket =
                shared.socket.try_clone().map_err(|e| CliError::new(format!("{address}: {e}; raise `ulimit -n`")));
            self.shared.lock().push(shared);
            socket
        };
        // The port comes first, so that only the cluster that has it replaces a stale file.
        let unix = place.unix.iter().map(|unix| (unix, None));
        [(&place.tcp, passed.map(AsFd::as_fd))].into_iter().chain(unix).map(listen).collect()
    }
}
