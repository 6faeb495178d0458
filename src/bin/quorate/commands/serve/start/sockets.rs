//! Opens and closes the listening sockets of each endpoint: one for TCP, and a Unix socket if the settings name a directory.

use crate::cli_error::CliError;
use crate::cluster::driver::DriverMessage;
use crate::cluster::endpoint::listeners::{self, HeldAddress, ListenAddress, SharedListener};
use crate::cluster::endpoint::{CurrentListeners, EndpointListeners, socket_files};
use crate::context::warn;
use crate::input::engine::Engine;
use crossbeam_channel::Sender;
use parking_lot::Mutex;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The time between two checks of the Unix sockets' files.
const CHECK_PERIOD: Duration = Duration::from_secs(3);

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
    pub listeners: Arc<Mutex<CurrentListeners>>,
    pub shared: Mutex<OpenSockets>,
}

#[derive(Default)]
pub struct OpenSockets {
    writer: Vec<SharedListener>,
    reader: Vec<SharedListener>,
    /// The ports that a standby keeps closed.
    held_writer: Option<HeldAddress>,
    held_reader: Option<HeldAddress>,
    /// A socket was recreated, and the endpoints do not have it yet.
    has_changed: bool,
}

impl ProcessSockets {
    pub fn open(&self, volume: &str) -> Result<(), CliError> {
        self.shared.lock().held_writer = None;
        self.shared.lock().writer = listen(volume, &self.writer, self.passed.first())?;
        self.open_for_readers(volume)
    }

    pub fn open_for_readers(&self, volume: &str) -> Result<(), CliError> {
        if let Some(place) = &self.reader {
            self.shared.lock().held_reader = None;
            let reader = listen(volume, place, self.passed.get(1)).inspect_err(|_| self.close())?;
            self.shared.lock().reader = reader;
        }
        self.give_to_endpoints(&self.shared.lock())
    }

    /// Fails if the endpoints could not be opened now.
    pub fn check_free(&self, volume: &str) -> Result<(), CliError> {
        if !listeners::is_held(volume, &self.writer.tcp) {
            self.open(volume)?;
            self.close();
        }
        Ok(())
    }

    /// Keeps other programs from taking the ports that are closed, until they are opened.
    pub fn hold_closed(&self, volume: &str) -> Result<(), String> {
        let hold = |place: &EndpointPlace| {
            listeners::hold(volume, &place.tcp).map_err(|e| format!("this site could not listen at {}: {e}", place.tcp))
        };
        let shared = &mut *self.shared.lock();
        if shared.held_writer.is_none() {
            shared.held_writer = hold(&self.writer)?;
        }
        if let Some(place) = self.reader.as_ref().filter(|_| shared.reader.is_empty() && shared.held_reader.is_none()) {
            shared.held_reader = hold(place)?;
        }
        Ok(())
    }

    /// The endpoints must have ended.
    pub fn close_for_readers(&self) {
        self.shared.lock().reader.clear();
        *self.listeners.lock() = CurrentListeners::default();
    }

    /// The endpoints must have ended.
    pub fn close(&self) {
        *self.shared.lock() = OpenSockets::default();
        *self.listeners.lock() = CurrentListeners::default();
    }

    pub fn follow_identity(&self, volume: &str) -> Result<(), CliError> {
        let shared = &mut *self.shared.lock();
        for socket in shared.writer.iter_mut().chain(&mut shared.reader) {
            *socket = socket.for_volume(volume)?;
        }
        self.give_to_endpoints(shared)
    }

    /// Recreates deleted Unix sockets until the result is dropped, and tells the driver while that fails.
    pub fn watch(self: &Arc<Self>, driver: Sender<DriverMessage>) -> Result<Option<Sender<()>>, CliError> {
        if self.writer.unix.is_none() {
            return Ok(None);
        }
        let (handle, dropped) = crossbeam_channel::bounded(0);
        let sockets = self.clone();
        crate::cluster::spawn("sockets", move || {
            let mut last = None;
            while dropped.recv_timeout(CHECK_PERIOD).is_err_and(|e| e.is_timeout()) {
                let failure = sockets.restore().err().map(|e| format!("cannot recreate a socket: {}", e.message));
                failure.iter().filter(|_| failure != last).for_each(warn);
                // A failure is repeated, because each role has a new driver. The channel is gone only while the process ends.
                if failure.is_some() || last.is_some() {
                    let _ = driver.send(DriverMessage::SocketProblem(failure.clone()));
                }
                last = failure;
            }
        })?;
        Ok(Some(handle))
    }

    fn restore(&self) -> Result<(), CliError> {
        let shared = &mut *self.shared.lock();
        let mut result = Ok(());
        for socket in shared.writer.iter_mut().chain(&mut shared.reader) {
            match socket.restore() {
                Ok(is_new) => shared.has_changed |= is_new,
                Err(e) => result = result.and(Err(e.into())),
            }
        }
        if shared.has_changed {
            self.give_to_endpoints(shared)?;
            shared.has_changed = false;
        }
        result
    }

    fn give_to_endpoints(&self, shared: &OpenSockets) -> Result<(), CliError> {
        let copy = |all: &[SharedListener]| all.iter().map(|it| it.socket.try_clone()).collect::<Result<_, _>>();
        let give = || {
            let sockets = EndpointListeners { writer: copy(&shared.writer)?, reader: copy(&shared.reader)? };
            self.listeners.lock().replace(sockets)
        };
        give().map_err(|e| CliError::new(format!("the endpoints cannot listen: {e}; raise `ulimit -n`")))
    }
}

fn listen(volume: &str, place: &EndpointPlace, passed: Option<&TcpListener>) -> Result<Vec<SharedListener>, CliError> {
    // The port comes first, so that only the cluster that has it replaces a stale file.
    let unix = place.unix.iter().map(|unix| (unix, None));
    let addresses = [(&place.tcp, passed.map(AsFd::as_fd))].into_iter().chain(unix);
    addresses.map(|(address, passed)| Ok(listeners::listen(volume, address, passed)?)).collect()
}
