//! Opens the listening sockets of each endpoint: one for TCP, and a Unix socket if the settings name a directory.

use crate::cli_error::CliError;
use crate::cluster::endpoint::listeners::{self, ListenAddress, SharedListener};
use crate::cluster::endpoint::socket_files;
use crate::input::engine::Engine;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;

pub struct ProcessSockets<'a> {
    /// The volume's identity.
    pub volume: &'a str,
    pub engine: Engine,
    pub directory: Option<PathBuf>,
    /// All that were opened.
    pub shared: Vec<SharedListener>,
}

#[derive(Default)]
pub struct EndpointSockets {
    pub listeners: Vec<OwnedFd>,
    pub path: Option<String>,
}

impl ProcessSockets<'_> {
    /// `passed` is the socket that systemd has bound. `flag` is the option that chooses the port.
    pub fn open(
        &mut self,
        address: SocketAddr,
        passed: Option<&TcpListener>,
        flag: &'static str,
    ) -> Result<EndpointSockets, CliError> {
        // The port comes first, so that only the cluster that has it replaces a stale file.
        let tcp = self.listen(&ListenAddress::Tcp { address, flag }, passed)?;
        let Some(directory) = &self.directory else { return Ok(EndpointSockets { listeners: vec![tcp], path: None }) };
        let port = address.port();
        let unix = ListenAddress::Unix { path: socket_files::endpoint_path(self.engine, directory, port)?, port };
        Ok(EndpointSockets { listeners: vec![tcp, self.listen(&unix, None)?], path: Some(unix.to_string()) })
    }

    fn listen(&mut self, address: &ListenAddress, passed: Option<&TcpListener>) -> Result<OwnedFd, CliError> {
        let shared = listeners::listen(self.volume, address, passed.map(AsFd::as_fd))?;
        let socket = shared.socket.try_clone().map_err(|e| CliError::new(format!("{address}: {e}; raise `ulimit -n`")));
        self.shared.push(shared);
        socket
    }
}
