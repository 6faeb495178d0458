//! Lets clients reach an isolated server that has no endpoints: copies the bytes between a port of this machine and the same port
//! in the server's network.

use super::Isolation;
use crate::cluster::error::ClusterError;
use crate::cluster::local_socket::{ACCEPT_PAUSE, is_passing};
use crate::cluster::spawn;
use crate::context::warn;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;

/// Each has two threads and two descriptors.
const CONNECTIONS_MAX: usize = 1000;

/// It listens until it is dropped. Connections end with their server.
pub struct PortForwarder(Arc<TcpListener>);

impl PortForwarder {
    pub fn start(isolation: Isolation, port: u16) -> Result<PortForwarder, ClusterError> {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let listener = TcpListener::bind(address)
            .map_err(|e| ClusterError::new(format!("port {port}: {e}; choose another one with --port")))?;
        let forwarder = PortForwarder(Arc::new(listener));
        let listener = forwarder.0.clone();
        spawn("forwarder", move || {
            let open = Arc::new(());
            loop {
                match listener.accept().and_then(|(client, _)| join(client, &isolation, address, &open)) {
                    Ok(()) => (),
                    // The listener is shut down.
                    Err(e) if e.kind() == ErrorKind::InvalidInput => return,
                    // The server does not listen yet, and the client sees its connection closed.
                    Err(e) if is_passing(&e) || e.kind() == ErrorKind::ConnectionRefused => (),
                    Err(e) => {
                        warn(format!("a client cannot reach the server: {e}"));
                        std::thread::sleep(ACCEPT_PAUSE);
                    }
                }
            }
        })?;
        Ok(forwarder)
    }
}

impl Drop for PortForwarder {
    fn drop(&mut self) {
        // It ends the wait in `accept`, and cannot fail for a socket that listens.
        let _ = rustix::net::shutdown(&self.0, rustix::net::Shutdown::Both);
    }
}

/// `open` has a reference for each connection.
fn join(client: TcpStream, isolation: &Isolation, address: SocketAddr, open: &Arc<()>) -> io::Result<()> {
    if Arc::strong_count(open) > CONNECTIONS_MAX {
        return Err(io::Error::other(format!(
            "it already has {CONNECTIONS_MAX} connections; use `quorate serve` for more"
        )));
    }
    let server = TcpStream::from(isolation.socket()?);
    rustix::net::connect(&server, &address)?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let connection = Arc::new(([client, server], open.clone()));
    // A client that closes only its own side still gets the server's answers.
    for (from, to, end) in [(0, 1, Shutdown::Write), (1, 0, Shutdown::Both)] {
        let connection = connection.clone();
        std::thread::Builder::new().name("forward".into()).spawn(move || {
            let streams = &connection.0;
            // An error is the end of the connection, which both sides see.
            let _ = match copy(&streams[from], &streams[to]) {
                Ok(()) => streams[to].shutdown(end),
                Err(_) => streams[to].shutdown(Shutdown::Both).and(streams[from].shutdown(Shutdown::Both)),
            };
        })?;
    }
    Ok(())
}

fn copy(mut from: &TcpStream, mut to: &TcpStream) -> io::Result<()> {
    let mut buffer = [0; 32 << 10];
    loop {
        match from.read(&mut buffer) {
            Ok(0) => return Ok(()),
            Err(e) if e.kind() == ErrorKind::Interrupted => (),
            read => to.write_all(&buffer[..read?])?,
        }
    }
}
