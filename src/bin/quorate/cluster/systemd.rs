//! The two protocols of systemd: sockets that it has bound, and messages about this process's state.

use crate::cluster::error::ClusterError;
use crate::context::warn;
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::net::sockopt::socket_acceptconn;
use std::io;
use std::net::TcpListener;
use std::os::fd::{FromRawFd, RawFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

/// The first descriptor that systemd passes.
const FIRST_DESCRIPTOR: RawFd = 3;
/// The longest wait for space in systemd's queue.
const SEND_MAX: Duration = Duration::from_secs(1);

/// The sockets of the writer endpoint and of the reader endpoint, as far as systemd has passed them. Call it once, before
/// this process opens a file.
pub fn passed_listeners() -> Result<Vec<TcpListener>, ClusterError> {
    let number = |name| std::env::var(name).ok()?.parse::<u32>().ok();
    let count = number("LISTEN_FDS").filter(|_| number("LISTEN_PID") == Some(std::process::id())).unwrap_or(0);
    let wrong = |what: &str| {
        ClusterError::usage(format!(
            "LISTEN_FDS: {what}; give the socket unit one ListenStream with a port for the writer endpoint, and at most \
             one more for the reader endpoint"
        ))
    };
    if count > 2 {
        return Err(wrong(&format!("{count} sockets were passed")));
    }
    let take = |descriptor| listener_at(descriptor).ok_or_else(|| wrong("a descriptor is not a listening TCP socket"));
    (FIRST_DESCRIPTOR..).take(count as usize).map(take).collect()
}

#[allow(unsafe_code, reason = "systemd names its sockets by their numbers")]
fn listener_at(descriptor: RawFd) -> Option<TcpListener> {
    let target = std::fs::read_link(format!("/proc/self/fd/{descriptor}")).ok()?;
    target.as_os_str().as_bytes().starts_with(b"socket:").then_some(())?;
    // SAFETY: the descriptor is an open socket. This process has not made one yet, so nothing else owns it.
    let listener = unsafe { TcpListener::from_raw_fd(descriptor) };
    fcntl_setfd(&listener, FdFlags::CLOEXEC).ok()?;
    (socket_acceptconn(&listener).ok()? && listener.local_addr().is_ok()).then_some(listener)
}

/// Whether systemd has started this process as a service.
pub fn is_service() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some_and(|name| !name.is_empty())
}

/// Tells systemd lines such as `READY=1`, if it has started this process.
pub fn notify(lines: &str) {
    let Some(name) = std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty()) else { return };
    let send = || -> io::Result<usize> {
        let address = match name.as_bytes().strip_prefix(b"@") {
            Some(name) => SocketAddr::from_abstract_name(name)?,
            None => SocketAddr::from_pathname(&name)?,
        };
        let socket = UnixDatagram::unbound()?;
        socket.set_write_timeout(Some(SEND_MAX))?;
        socket.send_to_addr(lines.as_bytes(), &address)
    };
    if let Err(e) = send() {
        warn(format!(
            "NOTIFY_SOCKET {}: {e}; systemd will not receive status updates from this process",
            name.display()
        ));
    }
}
