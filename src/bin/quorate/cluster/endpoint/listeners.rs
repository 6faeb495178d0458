//! The sockets on which the endpoints listen. All `serve` processes of a volume have the same ones, and only the writer
//! accepts. So while one of them lives, the kernel holds new clients in its backlog, and refuses none.
//!
//! Each address has an abstract socket beside it. The process that binds that one binds the address, too. Later ones
//! connect, and get both sockets. So any process can pass them on, also after the first has died.

use super::socket_files;
use super::transport::BACKLOG;
use crate::cluster::error::ClusterError;
use crate::cluster::local_socket::{self, ACCEPT_PAUSE};
use crate::context::warn;
use rustix::event::{PollFd, PollFlags, Timespec};
use std::fmt;
use std::fs::DirBuilder;
use std::io::{self, ErrorKind, PipeReader, PipeWriter};
use std::net::{SocketAddr, TcpListener};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The longest wait for the answer of another process.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// Other processes may start or end at the same moment, so a failure is tried again for this time.
const TRYING_MAX: Duration = Duration::from_millis(500);
const TRY_AGAIN: Duration = Duration::from_millis(20);
/// The time between two checks that a Unix socket's file still exists.
const FILE_CHECK_PERIOD: Timespec = Timespec { tv_sec: 10, tv_nsec: 0 };

#[derive(Clone)]
pub enum ListenAddress {
    /// `flag` is the option that chooses the port.
    Tcp { address: SocketAddr, flag: &'static str },
    /// The socket of the endpoint with this port.
    Unix { path: PathBuf, port: u16 },
}

impl ListenAddress {
    /// Creates a socket's directory if it is missing. Returns a name that is short enough for the abstract socket.
    fn prepare(&self) -> io::Result<String> {
        let ListenAddress::Unix { path, port } = self else { return Ok(self.to_string()) };
        let directory = path.parent().unwrap_or(Path::new("/"));
        if directory.metadata().is_ok_and(|found| !found.is_dir()) {
            return Err(io::Error::other(format!("{} is not a directory", directory.display())));
        }
        DirBuilder::new().recursive(true).mode(0o755).create(directory)?;
        let found = directory.metadata()?;
        Ok(format!("{:x}.{:x}:{port}", found.dev(), found.ino()))
    }
}

impl fmt::Display for ListenAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ListenAddress::Tcp { address, .. } => address.fmt(f),
            ListenAddress::Unix { path, .. } => path.display().fmt(f),
        }
    }
}

/// A listening socket, which is passed on to the other processes of a volume until this is dropped.
pub struct SharedListener {
    pub socket: OwnedFd,
    address: ListenAddress,
    _stop: PipeWriter,
}

impl SharedListener {
    /// The same socket for a fork that has got a new identity.
    pub fn for_volume(&self, volume: &str) -> Result<SharedListener, ClusterError> {
        listen(volume, &self.address, Some(self.socket.as_fd()))
    }
}

/// Returns the socket of an address. `passed` is the one that systemd has bound.
pub fn listen(
    volume: &str,
    address: &ListenAddress,
    passed: Option<BorrowedFd<'_>>,
) -> Result<SharedListener, ClusterError> {
    let begun = Instant::now();
    let found = loop {
        match bind_or_fetch(volume, address, passed) {
            Err(_) if begun.elapsed() < TRYING_MAX => std::thread::sleep(TRY_AGAIN),
            found => break found,
        }
    };
    let shared = found.and_then(|(source, listener)| {
        let own = listener.try_clone()?;
        let (stopped, stop) = io::pipe()?;
        let file = match address {
            ListenAddress::Tcp { .. } => None,
            ListenAddress::Unix { path, .. } => Some(path.clone()),
        };
        std::thread::Builder::new().name("listeners".into()).spawn(move || pass_on(&source, &own, &stopped, file))?;
        Ok(SharedListener { socket: listener, address: address.clone(), _stop: stop })
    });
    shared.map_err(|e| {
        ClusterError::new(match e.kind() {
            ErrorKind::WouldBlock => format!(
                "{address}: another `quorate serve` is using this address but is not responding; resume or stop that \
                 process"
            ),
            ErrorKind::AddrNotAvailable => format!("{address}: {e}; specify an address of this machine with --listen"),
            _ => match address {
                ListenAddress::Tcp { flag, .. } => format!("{address}: {e}; choose another port with {flag}"),
                ListenAddress::Unix { .. } => format!("{address}: {e}; choose another directory with --socket-dir"),
            },
        })
    })
}

fn bind_or_fetch(
    volume: &str,
    address: &ListenAddress,
    passed: Option<BorrowedFd<'_>>,
) -> io::Result<(UnixListener, OwnedFd)> {
    let name = &format!("quorate-{volume}-{}", address.prepare()?);
    let source = match local_socket::bind(name) {
        Err(e) if e.kind() == ErrorKind::AddrInUse => return fetch(name),
        source => source?,
    };
    // All processes wait for it, and only one gets each connection.
    source.set_nonblocking(true)?;
    if let Some(passed) = passed {
        return Ok((source, passed.try_clone_to_owned()?));
    }
    let listener = match address {
        ListenAddress::Tcp { address, .. } => OwnedFd::from(TcpListener::bind(address)?),
        ListenAddress::Unix { path, .. } => socket_files::bind(path)?.into(),
    };
    rustix::net::listen(&listener, BACKLOG)?;
    Ok((source, listener))
}

fn fetch(name: &str) -> io::Result<(UnixListener, OwnedFd)> {
    let other_user = || io::Error::other("another user's process is using this address");
    let stream = local_socket::connect(name, ANSWER_MAX)?;
    if !local_socket::is_trusted(&stream) {
        return Err(other_user());
    }
    let [source, listener] =
        <[OwnedFd; 2]>::try_from(local_socket::receive_sockets(&stream)?).map_err(|_| other_user())?;
    Ok((source.into(), listener))
}

/// Also warns once if `file` is deleted.
fn pass_on(source: &UnixListener, listener: &OwnedFd, stopped: &PipeReader, mut file: Option<PathBuf>) {
    loop {
        let mut both = [PollFd::new(stopped, PollFlags::IN), PollFd::new(source, PollFlags::IN)];
        let waited =
            rustix::event::poll(&mut both, file.is_some().then_some(&FILE_CHECK_PERIOD)).map_err(io::Error::from);
        if !both[0].revents().is_empty() {
            return;
        }
        if let Some(path) = file.take_if(|path| matches!(path.try_exists(), Ok(false))) {
            warn(format!(
                "{}: the socket was deleted, so clients can connect only over TCP; to recreate it, stop every `serve` \
                 of this volume, then start them again",
                path.display()
            ));
        }
        match waited.and_then(|_| source.accept()) {
            Ok((stream, _)) if local_socket::is_trusted(&stream) => {
                let sent = local_socket::send_sockets(&stream, &[source.as_fd(), listener.as_fd()]);
                sent.unwrap_or_else(|e| warn(format!("cannot pass the listening socket to a failover candidate: {e}")));
            }
            Ok(_) => (),
            Err(e) if local_socket::is_passing(&e) => (),
            Err(_) => std::thread::sleep(ACCEPT_PAUSE),
        }
    }
}
