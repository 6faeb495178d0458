//! The options of sockets, and the copying of bytes between two of them.

use super::transport::Transport;
use crate::cluster::isolation::Isolation;
use rustix::net::sockopt;
use std::io::{self, ErrorKind};
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpSocket;

/// Each direction of a session has a buffer. It grows when a read fills it.
const BUFFER_MIN: usize = 4 << 10;
const BUFFER_MAX: usize = 64 << 10;

/// A connection, with or without TLS.
pub trait Wire: AsyncRead + AsyncWrite + Unpin + Send {
    fn socket(&self) -> &Transport;
}

impl Wire for Transport {
    fn socket(&self) -> &Transport {
        self
    }
}

impl Wire for tokio_rustls::TlsStream<Transport> {
    fn socket(&self) -> &Transport {
        self.get_ref().0
    }
}

/// Who has ended a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClosedBy {
    Client,
    Server,
    Endpoint,
}

/// Connects to a server on 127.0.0.1.
pub async fn connect(isolation: &Isolation, source: Ipv4Addr, port: u16) -> io::Result<Transport> {
    let socket = std::net::TcpStream::from(isolation.socket()?);
    socket.set_nonblocking(true)?;
    let socket = TcpSocket::from_std_stream(socket);
    if source != Ipv4Addr::LOCALHOST {
        choose_port_late(&socket)?;
        socket.bind((source, 0).into())?;
    }
    let server = socket.connect((Ipv4Addr::LOCALHOST, port).into()).await?;
    // If nothing listens on the port, the kernel may choose the same one as the source, and join the socket to itself.
    if server.local_addr()? == server.peer_addr()? {
        sockopt::set_socket_linger(&server, Some(Duration::ZERO))?;
        return Err(ErrorKind::ConnectionRefused.into());
    }
    server.set_nodelay(true)?;
    Ok(Transport::Tcp(server))
}

/// A port that `bind` chooses stays taken for a minute after its connection, so short connections would use up all.
#[allow(unsafe_code, reason = "rustix does not have this option")]
fn choose_port_late(socket: &TcpSocket) -> io::Result<()> {
    let on: libc::c_int = 1;
    let value = std::ptr::from_ref(&on).cast();
    let len = size_of_val(&on) as libc::socklen_t;
    // SAFETY: The descriptor is open, and `value` points to `len` bytes that outlive the call.
    let status =
        unsafe { libc::setsockopt(socket.as_raw_fd(), libc::IPPROTO_IP, libc::IP_BIND_ADDRESS_NO_PORT, value, len) };
    if status == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Returns when the peer has closed its side, and reads nothing. If that cannot be watched, it never returns.
pub async fn hang_up(socket: &Transport) {
    if socket.watch_for_hang_up().await.is_err() {
        std::future::pending().await
    }
}

pub async fn send(to: &mut (impl AsyncWrite + Unpin + ?Sized), bytes: &[u8]) -> io::Result<()> {
    to.write_all(bytes).await?;
    to.flush().await
}

/// Sends, and reads until the peer closes. Closing over unread bytes resets a connection, which can lose what was sent.
pub async fn send_last(to: &mut dyn Wire, bytes: &[u8]) -> io::Result<()> {
    send(to, bytes).await?;
    to.shutdown().await?;
    while to.read(&mut [0; 512]).await? > 0 {}
    Ok(())
}

/// Sends the client `answer`, and copies in both directions until the server closes or the client's connection fails.
/// A client that closes only its own side still gets the server's answers. The session ends unless `may_forward` holds after
/// each read.
pub async fn relay(
    client: &mut dyn Wire,
    server: Box<dyn Wire>,
    answer: &[u8],
    may_forward: &(impl Fn() -> bool + Sync),
) -> ClosedBy {
    let (mut from_client, mut to_client) = tokio::io::split(client);
    let (mut from_server, mut to_server) = tokio::io::split(server);
    let mut requests = std::pin::pin!(copy(&mut from_client, &mut to_server, may_forward));
    let mut answers = std::pin::pin!(async {
        match send(&mut to_client, answer).await {
            Ok(()) => copy(&mut from_server, &mut to_client, may_forward).await,
            Err(_) => CopyEnd::WriteFailed,
        }
    });
    tokio::select! {
        biased;
        end = &mut requests => match end {
            CopyEnd::Refused => ClosedBy::Endpoint,
            CopyEnd::ReadFailed => ClosedBy::Client,
            CopyEnd::Closed | CopyEnd::WriteFailed => {
                answers.await;
                if end == CopyEnd::WriteFailed { ClosedBy::Server } else { ClosedBy::Client }
            }
        },
        end = &mut answers => match end {
            CopyEnd::Refused => ClosedBy::Endpoint,
            CopyEnd::WriteFailed => ClosedBy::Client,
            CopyEnd::Closed | CopyEnd::ReadFailed => ClosedBy::Server,
        },
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum CopyEnd {
    Closed,
    ReadFailed,
    WriteFailed,
    Refused,
}

/// A message costs one read and one write: after a short read the runtime waits for the next event without a call.
async fn copy(
    from: &mut (impl AsyncRead + Unpin),
    to: &mut (impl AsyncWrite + Unpin),
    may_forward: &impl Fn() -> bool,
) -> CopyEnd {
    let mut buffer = vec![0; BUFFER_MIN];
    loop {
        let Ok(len) = from.read(&mut buffer).await else { return CopyEnd::ReadFailed };
        if len == 0 {
            // If the other side has gone, too, its own direction tells of that.
            let _ = to.shutdown().await;
            return CopyEnd::Closed;
        }
        if !may_forward() {
            return CopyEnd::Refused;
        }
        if send(to, &buffer[..len]).await.is_err() {
            return CopyEnd::WriteFailed;
        }
        if len == buffer.len() {
            buffer.resize(BUFFER_MAX.min(4 * len), 0);
        }
    }
}
