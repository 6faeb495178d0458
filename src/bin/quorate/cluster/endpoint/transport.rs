//! Listeners and connections that use either TCP or a Unix socket.

use rustix::net::{AddressFamily, RecvFlags, sockopt};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

/// The connections that may wait in the kernel for each listener. `net.core.somaxconn` can lower it.
pub const BACKLOG: i32 = 4096;

pub enum TransportListener {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl TransportListener {
    /// Gives a listening socket to the current runtime.
    pub fn adopt(socket: OwnedFd) -> io::Result<TransportListener> {
        rustix::net::listen(&socket, BACKLOG)?;
        rustix::io::ioctl_fionbio(&socket, true)?;
        match sockopt::socket_domain(&socket)? {
            AddressFamily::UNIX => UnixListener::from_std(socket.into()).map(Self::Unix),
            _ => TcpListener::from_std(socket.into()).map(Self::Tcp),
        }
    }

    /// A client of a Unix socket gets the address 127.0.0.1, and so the same rules and accounts as a client from there.
    pub fn poll_accept(&self, context: &mut Context<'_>) -> Poll<io::Result<(Transport, SocketAddr)>> {
        let local = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        match self {
            Self::Tcp(tcp) => tcp.poll_accept(context).map_ok(|(client, peer)| (Transport::Tcp(client), peer)),
            Self::Unix(unix) => unix.poll_accept(context).map_ok(|(client, _)| (Transport::Unix(client), local)),
        }
    }
}

pub enum Transport {
    Tcp(TcpStream),
    Unix(UnixStream),
}

macro_rules! on_either {
    ($transport:expr, $stream:ident => $call:expr) => {
        match $transport {
            Transport::Tcp($stream) => $call,
            Transport::Unix($stream) => $call,
        }
    };
}

impl Transport {
    /// The address of this end. A Unix socket has none.
    pub fn local_address(&self) -> Option<SocketAddr> {
        match self {
            Transport::Tcp(stream) => stream.local_addr().ok(),
            Transport::Unix(_) => None,
        }
    }

    /// Waits for bytes, and leaves them in the socket.
    pub async fn peek(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let peek = || Ok(rustix::net::recv(self, &mut *buffer, RecvFlags::PEEK)?.0);
        on_either!(self, stream => stream.async_io(Interest::READABLE, peek).await)
    }

    /// Returns when the peer has closed its side, and reads nothing.
    pub async fn watch_for_hang_up(&self) -> io::Result<()> {
        // A second descriptor has its own readiness. It can forget bytes that have come, and the first one still knows them.
        let descriptor = self.as_fd().try_clone_to_owned()?;
        let copy = match self {
            Transport::Tcp(_) => Transport::Tcp(TcpStream::from_std(descriptor.into())?),
            Transport::Unix(_) => Transport::Unix(UnixStream::from_std(descriptor.into())?),
        };
        let forget = || Err::<(), _>(io::ErrorKind::WouldBlock.into());
        while !on_either!(&copy, stream => stream.ready(Interest::READABLE).await?).is_read_closed() {
            let _ = on_either!(&copy, stream => stream.try_io(Interest::READABLE, forget));
        }
        Ok(())
    }
}

impl AsFd for Transport {
    fn as_fd(&self) -> BorrowedFd<'_> {
        on_either!(self, stream => stream.as_fd())
    }
}

impl AsyncRead for Transport {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        on_either!(self.get_mut(), stream => Pin::new(stream).poll_read(context, buffer))
    }
}

impl AsyncWrite for Transport {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        on_either!(self.get_mut(), stream => Pin::new(stream).poll_write(context, bytes))
    }

    /// TLS sends its records this way.
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        on_either!(self.get_mut(), stream => Pin::new(stream).poll_write_vectored(context, parts))
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        on_either!(self.get_mut(), stream => Pin::new(stream).poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        on_either!(self.get_mut(), stream => Pin::new(stream).poll_shutdown(context))
    }
}
