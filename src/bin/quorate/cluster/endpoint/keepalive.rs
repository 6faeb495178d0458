//! Notices a client that has vanished. The server cannot, because its peer is the endpoint.

use crate::cluster::endpoint_control::Keepalive;
use rustix::net::sockopt;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::time::Duration;
use tokio::sync::watch;

/// The checks for unacknowledged data within the time that a client may be silent.
const CHECKS: u32 = 8;

fn apply(client: BorrowedFd<'_>, keepalive: Keepalive) -> io::Result<()> {
    sockopt::set_tcp_keepidle(client, keepalive.idle)?;
    sockopt::set_tcp_keepintvl(client, keepalive.interval)?;
    sockopt::set_tcp_keepcnt(client, keepalive.count)?;
    sockopt::set_tcp_user_timeout(client, keepalive.user_timeout_ms)?;
    Ok(sockopt::set_socket_keepalive(client, true)?)
}

/// Keeps the socket's settings current, and returns when the client has acknowledged nothing for too long.
///
/// The kernel sends no keepalive while data is unacknowledged, and gives up on that only after a quarter of an hour. A user
/// timeout as the default would also end a client that only reads slowly.
pub async fn vanished(client: BorrowedFd<'_>, mut settings: watch::Receiver<Keepalive>) -> io::Result<()> {
    let mut was_unanswered = false;
    loop {
        let keepalive = *settings.borrow_and_update();
        apply(client, keepalive)?;
        let limit = (keepalive.idle + keepalive.interval * keepalive.count)
            .max(Duration::from_millis(keepalive.user_timeout_ms.into()));
        while tokio::time::timeout(limit / CHECKS, settings.changed()).await.is_err() {
            let info = tcp_info(client)?;
            let is_unanswered = info.tcpi_retransmits > 0 || info.tcpi_probes > 0;
            let is_silent = Duration::from_millis(info.tcpi_last_ack_recv.into()) >= limit;
            if std::mem::replace(&mut was_unanswered, is_unanswered) && is_unanswered && is_silent {
                return Ok(());
            }
        }
    }
}

#[allow(unsafe_code, reason = "rustix does not have this option")]
fn tcp_info(socket: BorrowedFd<'_>) -> io::Result<libc::tcp_info> {
    // SAFETY: it has only integers, so zeros are a valid value.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let mut len = size_of_val(&info) as libc::socklen_t;
    // SAFETY: the descriptor is open, and the kernel writes at most `len` bytes.
    let status = unsafe {
        libc::getsockopt(socket.as_raw_fd(), libc::IPPROTO_TCP, libc::TCP_INFO, (&raw mut info).cast(), &raw mut len)
    };
    if status == 0 { Ok(info) } else { Err(io::Error::last_os_error()) }
}
