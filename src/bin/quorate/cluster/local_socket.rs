//! Unix sockets with abstract names, between processes of one user. Such a name leaves no file behind, and needs no disk. It
//! has no permissions either, so each side checks the other's user.

use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags};
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags};
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::time::Duration;

/// The pause after a connection could not be accepted, as when the process has no descriptor left.
pub const ACCEPT_PAUSE: Duration = Duration::from_millis(500);

pub fn bind(name: &str) -> io::Result<UnixListener> {
    UnixListener::bind_addr(&SocketAddr::from_abstract_name(name)?)
}

/// Connecting, and each read and write, wait for at most `timeout`.
pub fn connect(name: &str, timeout: Duration) -> io::Result<UnixStream> {
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    let stream = UnixStream::from(socket);
    limit(&stream, timeout)?;
    let address = SocketAddrUnix::new_abstract_name(name.as_bytes())?;
    rustix::io::retry_on_intr(|| rustix::net::connect(&stream, &address))?;
    Ok(stream)
}

pub fn limit(stream: &UnixStream, timeout: Duration) -> io::Result<()> {
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))
}

/// Whether the error of `accept` says nothing about the next call.
pub fn is_passing(e: &io::Error) -> bool {
    matches!(Errno::from_io_error(e), Some(Errno::AGAIN | Errno::INTR | Errno::CONNABORTED))
}

/// The process at the other end. Its number is 0 in another namespace, which the type of `rustix` cannot hold.
#[allow(unsafe_code, reason = "the standard library cannot ask for it")]
pub fn peer(stream: &UnixStream) -> io::Result<libc::ucred> {
    let mut peer = libc::ucred { pid: 0, uid: !0, gid: !0 };
    let mut len = size_of::<libc::ucred>() as libc::socklen_t;
    let out = (&raw mut peer).cast();
    // SAFETY: the kernel writes at most `len` bytes of a `ucred`.
    let result =
        unsafe { libc::getsockopt(stream.as_raw_fd(), libc::SOL_SOCKET, libc::SO_PEERCRED, out, &raw mut len) };
    if result == 0 { Ok(peer) } else { Err(io::Error::last_os_error()) }
}

/// Whether the other end is of this user, or of root.
pub fn is_trusted(stream: &UnixStream) -> bool {
    peer(stream).is_ok_and(|peer| [0, rustix::process::geteuid().as_raw()].contains(&peer.uid))
}

/// Passes one or two sockets to the other end, and does not wait.
pub fn send_sockets(stream: &UnixStream, sockets: &[BorrowedFd<'_>]) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
    let mut sent = SendAncillaryBuffer::new(&mut space);
    sent.push(SendAncillaryMessage::ScmRights(sockets));
    let flags = SendFlags::NOSIGNAL | SendFlags::DONTWAIT;
    rustix::io::retry_on_intr(|| rustix::net::sendmsg(stream, &[IoSlice::new(&[0])], &mut sent, flags))?;
    Ok(())
}

/// There are none if the other end has hung up.
pub fn receive_sockets(stream: &UnixStream) -> io::Result<Vec<OwnedFd>> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
    let mut received = RecvAncillaryBuffer::new(&mut space);
    rustix::io::retry_on_intr(|| {
        rustix::net::recvmsg(stream, &mut [IoSliceMut::new(&mut [0])], &mut received, RecvFlags::CMSG_CLOEXEC)
    })?;
    let sockets = received.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(sockets) => Some(sockets.collect()),
        _ => None,
    });
    Ok(sockets.unwrap_or_default())
}
