//! The sockets on which the endpoints listen. All `serve` processes of a volume have the same ones, and only the writer
//! accepts. So while one of them lives, the kernel holds new clients in its backlog, and refuses none.
//!
//! Each address has a Unix socket beside it. The process that binds that one binds the address, too. Later ones connect,
//! and get both sockets. So any process can pass them on, also after the first has died.

use crate::cluster::error::ClusterError;
use crate::cluster::local_socket::{self, ACCEPT_PAUSE};
use crate::context::warn;
use rustix::event::{PollFd, PollFlags};
use std::io::{self, ErrorKind, PipeReader, PipeWriter};
use std::net::{SocketAddr, TcpListener};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixListener;
use std::time::{Duration, Instant};

/// The clients that the kernel holds, unless `net.core.somaxconn` is lower.
const BACKLOG: i32 = 4096;
/// The longest wait for the answer of another process.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// Other processes may start or end at the same moment, so a failure is tried again for this time.
const TRYING_MAX: Duration = Duration::from_millis(500);
const TRY_AGAIN: Duration = Duration::from_millis(20);

/// A listening socket, which is passed on to the other processes of a volume until this is dropped.
pub struct SharedListener {
    pub socket: TcpListener,
    address: SocketAddr,
    flag: &'static str,
    _stop: PipeWriter,
}

impl SharedListener {
    /// The same socket for a fork that has got a new identity.
    pub fn for_volume(&self, volume: &str) -> Result<SharedListener, ClusterError> {
        listen(volume, self.address, Some(&self.socket), self.flag)
    }
}

/// Returns the socket of an address. `passed` is the one that systemd has bound. `flag` is the option that chooses the port.
pub fn listen(
    volume: &str,
    address: SocketAddr,
    passed: Option<&TcpListener>,
    flag: &'static str,
) -> Result<SharedListener, ClusterError> {
    let name = format!("quorate-{volume}-{address}");
    let begun = Instant::now();
    let found = loop {
        match bind_or_fetch(&name, address, passed) {
            Err(_) if begun.elapsed() < TRYING_MAX => std::thread::sleep(TRY_AGAIN),
            found => break found,
        }
    };
    let shared = found.and_then(|(source, listener)| {
        let own = listener.try_clone()?;
        let (stopped, stop) = io::pipe()?;
        std::thread::Builder::new().name("listeners".into()).spawn(move || pass_on(&source, &own, &stopped))?;
        Ok(SharedListener { socket: listener, address, flag, _stop: stop })
    });
    shared.map_err(|e| {
        ClusterError::new(match e.kind() {
            ErrorKind::WouldBlock => format!(
                "{address}: another `quorate serve` has this address, and does not answer; continue or end that process"
            ),
            ErrorKind::AddrNotAvailable => format!("{address}: {e}; name an address of this machine with --listen"),
            _ => format!("{address}: {e}; choose another port with {flag}"),
        })
    })
}

fn bind_or_fetch(
    name: &str,
    address: SocketAddr,
    passed: Option<&TcpListener>,
) -> io::Result<(UnixListener, TcpListener)> {
    let source = match local_socket::bind(name) {
        Err(e) if e.kind() == ErrorKind::AddrInUse => return fetch(name),
        source => source?,
    };
    // All processes wait for it, and only one gets each connection.
    source.set_nonblocking(true)?;
    if let Some(passed) = passed {
        return Ok((source, passed.try_clone()?));
    }
    let listener = TcpListener::bind(address)?;
    rustix::net::listen(&listener, BACKLOG)?;
    Ok((source, listener))
}

fn fetch(name: &str) -> io::Result<(UnixListener, TcpListener)> {
    let other_user = || io::Error::other("a process of another user has this address");
    let stream = local_socket::connect(name, ANSWER_MAX)?;
    if !local_socket::is_trusted(&stream) {
        return Err(other_user());
    }
    let [source, listener] =
        <[OwnedFd; 2]>::try_from(local_socket::receive_sockets(&stream)?).map_err(|_| other_user())?;
    Ok((source.into(), listener.into()))
}

fn pass_on(source: &UnixListener, listener: &TcpListener, stopped: &PipeReader) {
    loop {
        let mut both = [PollFd::new(stopped, PollFlags::IN), PollFd::new(source, PollFlags::IN)];
        let waited = rustix::event::poll(&mut both, None).map_err(io::Error::from);
        if !both[0].revents().is_empty() {
            return;
        }
        match waited.and_then(|_| source.accept()) {
            Ok((stream, _)) if local_socket::is_trusted(&stream) => {
                let sent = local_socket::send_sockets(&stream, &[source.as_fd(), listener.as_fd()]);
                sent.unwrap_or_else(|e| warn(format!("a standby has not got the listening socket: {e}")));
            }
            Ok(_) => (),
            Err(e) if local_socket::is_passing(&e) => (),
            Err(_) => std::thread::sleep(ACCEPT_PAUSE),
        }
    }
}
