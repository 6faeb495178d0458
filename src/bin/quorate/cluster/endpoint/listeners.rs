//! The sockets on which the endpoints listen. All `serve` processes of a volume have the same ones, and only the writer
//! accepts. So while one of them lives, the kernel holds new clients in its backlog, and refuses none.
//!
//! Each address has an abstract socket beside it. The process that binds that one binds the address, too. Later ones
//! connect, and get both sockets. So any process can pass them on, also after the first has died.
//!
//! For a Unix socket the abstract name comes from the file's identity. If the file is deleted, the first process to notice binds
//! a new one, and the others fetch that.

use super::socket_files;
use super::transport::BACKLOG;
use crate::cluster::error::ClusterError;
use crate::cluster::local_socket::{self, ACCEPT_PAUSE};
use crate::context::{note, warn};
use rustix::event::{PollFd, PollFlags};
use rustix::net::sockopt::set_socket_reuseaddr;
use rustix::net::{AddressFamily, SocketFlags, SocketType};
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
/// Another process of the volume releases a port within this time after a promotion.
const RELEASE_MAX: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(20);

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
    volume: String,
    /// The identity of a Unix socket's file.
    file: Option<(u64, u64)>,
    _stop: PipeWriter,
}

impl SharedListener {
    /// The same socket for a fork that has got a new identity.
    pub fn for_volume(&self, volume: &str) -> Result<SharedListener, ClusterError> {
        listen(volume, &self.address, self.is_reachable().then(|| self.socket.as_fd()))
    }

    fn is_reachable(&self) -> bool {
        match &self.address {
            ListenAddress::Tcp { .. } => true,
            ListenAddress::Unix { path, .. } => socket_files::identity(path).is_ok_and(|file| file == self.file),
        }
    }

    /// Listens again if the socket's file was deleted or replaced. Returns whether there is a new socket.
    pub fn restore(&mut self) -> Result<bool, ClusterError> {
        if self.is_reachable() {
            return Ok(false);
        }
        *self = listen(&self.volume, &self.address, None)?;
        note(format!("{}: the socket was deleted, and has been recreated", self.address));
        Ok(true)
    }
}

/// A TCP port that refuses clients, and that no other program can listen on.
pub struct HeldAddress {
    _socket: OwnedFd,
    /// It tells the volume's other processes who has the port.
    _name: UnixListener,
}

fn name_of_held(volume: &str, address: &ListenAddress) -> String {
    format!("quorate-{volume}-{address}-held")
}

/// Whether a process of the volume [holds](hold) the address.
pub fn is_held(volume: &str, address: &ListenAddress) -> bool {
    matches!(address, ListenAddress::Tcp { .. })
        && local_socket::bind(&name_of_held(volume, address)).is_err_and(|e| e.kind() == ErrorKind::AddrInUse)
}

/// Keeps a TCP port for a promotion. None if another process of the volume does that.
pub fn hold(volume: &str, address: &ListenAddress) -> io::Result<Option<HeldAddress>> {
    let ListenAddress::Tcp { address: tcp, .. } = address else { return Ok(None) };
    let name = match local_socket::bind(&name_of_held(volume, address)) {
        Err(e) if e.kind() == ErrorKind::AddrInUse => return Ok(None),
        name => name?,
    };
    let family = if tcp.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let socket = rustix::net::socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    // The option lets this socket pass old connections, and without it the kernel lets no other socket listen.
    set_socket_reuseaddr(&socket, true)?;
    rustix::net::bind(&socket, tcp)?;
    set_socket_reuseaddr(&socket, false)?;
    Ok(Some(HeldAddress { _socket: socket, _name: name }))
}

/// Returns the socket of an address. `passed` is the one that systemd has bound.
pub fn listen(
    volume: &str,
    address: &ListenAddress,
    passed: Option<BorrowedFd<'_>>,
) -> Result<SharedListener, ClusterError> {
    let begun = Instant::now();
    let mut failing_since = begun;
    let found = loop {
        if begun.elapsed() < RELEASE_MAX && is_held(volume, address) {
            failing_since = Instant::now();
        }
        match bind_or_fetch(volume, address, passed) {
            Err(_) if failing_since.elapsed() < TRYING_MAX => std::thread::sleep(RETRY_DELAY),
            found => break found,
        }
    };
    let shared = found.and_then(|((source, listener), file)| {
        let own = listener.try_clone()?;
        let (stopped, stop) = io::pipe()?;
        std::thread::Builder::new().name("listeners".into()).spawn(move || pass_on(&source, &own, &stopped))?;
        Ok(SharedListener { socket: listener, address: address.clone(), volume: volume.into(), file, _stop: stop })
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

/// An abstract socket, and the listening socket that it passes on.
type SocketPair = (UnixListener, OwnedFd);

/// Also returns the identity of a Unix socket's file.
fn bind_or_fetch(
    volume: &str,
    address: &ListenAddress,
    passed: Option<BorrowedFd<'_>>,
) -> io::Result<(SocketPair, Option<(u64, u64)>)> {
    let name = &format!("quorate-{volume}-{}", address.prepare()?);
    let passed = passed.map(|socket| socket.try_clone_to_owned()).transpose()?;
    let path = match address {
        ListenAddress::Unix { path, .. } => path,
        ListenAddress::Tcp { address, .. } => {
            let bind = || with_backlog(TcpListener::bind(address)?.into());
            return Ok((share_or_fetch(name, || passed.map_or_else(bind, Ok))?, None));
        }
    };
    // Only one process at a time may replace the file.
    let lock = local_socket::bind(&format!("{name}-lock"))?;
    let own = match socket_files::identity(path)? {
        Some(_) => passed,
        None => Some(with_backlog(socket_files::bind(path)?.into())?),
    };
    let (device, inode) = socket_files::identity(path)?.ok_or(ErrorKind::NotFound)?;
    let of_file = &format!("quorate-{volume}-{device:x}.{inode:x}");
    let pair = if let Some(own) = own {
        share_or_fetch(of_file, || Ok(own))?
    } else {
        drop(lock);
        let is_unknown = |e: &io::Error| e.kind() == ErrorKind::ConnectionRefused;
        fetch(of_file).map_err(|e| if is_unknown(&e) { rustix::io::Errno::ADDRINUSE.into() } else { e })?
    };
    Ok((pair, Some((device, inode))))
}

fn with_backlog(listener: OwnedFd) -> io::Result<OwnedFd> {
    rustix::net::listen(&listener, BACKLOG)?;
    Ok(listener)
}

fn share_or_fetch(name: &str, bind: impl FnOnce() -> io::Result<OwnedFd>) -> io::Result<SocketPair> {
    let source = match local_socket::bind(name) {
        Err(e) if e.kind() == ErrorKind::AddrInUse => return fetch(name),
        source => source?,
    };
    // All processes wait for it, and only one gets each connection.
    source.set_nonblocking(true)?;
    Ok((source, bind()?))
}

fn fetch(name: &str) -> io::Result<SocketPair> {
    let other_user = || io::Error::other("another user's process is using this address");
    let stream = local_socket::connect(name, ANSWER_MAX)?;
    if !local_socket::is_trusted(&stream) {
        return Err(other_user());
    }
    let [source, listener] =
        <[OwnedFd; 2]>::try_from(local_socket::receive_sockets(&stream)?).map_err(|_| other_user())?;
    Ok((source.into(), listener))
}

fn pass_on(source: &UnixListener, listener: &OwnedFd, stopped: &PipeReader) {
    loop {
        let mut both = [PollFd::new(stopped, PollFlags::IN), PollFd::new(source, PollFlags::IN)];
        let waited = rustix::event::poll(&mut both, None).map_err(io::Error::from);
        if !both[0].revents().is_empty() {
            return;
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
