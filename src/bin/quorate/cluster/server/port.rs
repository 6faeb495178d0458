//! The private ports of servers on 127.0.0.1.

use super::launch::Launch;
use super::marker_files::{self, PORT};
use super::server_mount::ServerMount;
use crate::cluster::error::ClusterError;
use crate::cluster::isolation::Isolation;
use crate::context::warn;
use quorate::Store;
use rustix::net::sockopt::set_socket_reuseaddr;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::ops::RangeInclusive;

/// By default the kernel gives these ports to nobody who does not ask for one by its number.
const LASTING: RangeInclusive<u16> = 61_000..=65_535;

/// While it is held, no other server of quorate chooses the port, and the server finds it free at each start.
pub struct ReservedPort {
    pub number: u16,
    _socket: TcpListener,
}

impl ReservedPort {
    /// Any free port.
    pub fn any(isolation: &Isolation) -> Result<ReservedPort, ClusterError> {
        reserve(isolation, 0, false).map_err(no_port)
    }

    /// The port that the writer's server has for life. Its jobs and foreign servers may have stored it.
    pub fn lasting(launch: &Launch, store: &Store, mount: &ServerMount) -> Result<ReservedPort, ClusterError> {
        let Launch { isolation, kind, account, .. } = launch;
        let stored = marker_files::stored(store, kind, PORT)?
            .and_then(|text| String::from_utf8_lossy(&text).trim().parse().ok());
        if let Some(number) = stored {
            // A writer that was replaced may still hold it.
            return reserve(isolation, number, true).or_else(|e| {
                warn(format!(
                    "the server's internal port {number} is taken ({e}), so it will use another: jobs that connect to \
                     the old port will fail or reach a different server"
                ));
                ReservedPort::any(isolation)
            });
        }
        let first = getrandom::u32().map_err(no_port)? as usize % LASTING.len();
        let mut numbers = LASTING.cycle().skip(first).take(LASTING.len());
        let port = numbers
            .find_map(|number| reserve(isolation, number, false).ok())
            .map_or_else(|| ReservedPort::any(isolation), Ok)?;
        let recorded = marker_files::replace(account, &mount.data(kind).join(PORT), &format!("{}\n", port.number));
        recorded.unwrap_or_else(|e| warn(format!("the server will use a different port at its next start: {e}")));
        Ok(port)
    }
}

fn reserve(isolation: &Isolation, number: u16, may_share: bool) -> io::Result<ReservedPort> {
    let socket = TcpListener::from(isolation.socket()?);
    set_socket_reuseaddr(&socket, may_share)?;
    rustix::net::bind(&socket, &SocketAddr::from((Ipv4Addr::LOCALHOST, number)))?;
    set_socket_reuseaddr(&socket, true)?;
    Ok(ReservedPort { number: socket.local_addr()?.port(), _socket: socket })
}

fn no_port(e: impl std::fmt::Display) -> ClusterError {
    ClusterError::new(format!("no port on 127.0.0.1 is available for the server: {e}"))
}
