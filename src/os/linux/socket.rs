//! Unix sockets that carry packets (`SOCK_SEQPACKET`), in directories with paths of any length.
//!
//! A signal interrupts a call with a timeout whatever its handler asks for, so calls are tried again.

use crate::os::Peer;
use crate::os::interrupted::retry_until_timeout;
use rustix::io::retry_on_intr;
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags};
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags};
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::path::Path;
use std::time::Duration;

/// Whether the packets that have arrived can still be read after a shutdown for reading.
#[cfg(feature = "sqlite")]
pub const SHUTDOWN_KEEPS_PACKETS: bool = true;

/// An address holds 107 bytes, and paths are longer, so the directory is named by its descriptor.
fn address(directory: &OwnedFd, name: &str) -> io::Result<SocketAddrUnix> {
    Ok(SocketAddrUnix::new(format!("/proc/self/fd/{}/{name}", directory.as_raw_fd()))?)
}

/// Makes a socket in a directory that is open, and has that path. It does not listen yet, and [`accept`] never waits.
pub fn bind(directory: &OwnedFd, _: &Path, name: &str) -> io::Result<OwnedFd> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?;
    rustix::net::bind(&socket, &address(directory, name)?)?;
    Ok(socket)
}

pub fn accept(socket: &OwnedFd) -> rustix::io::Result<OwnedFd> {
    rustix::net::accept_with(socket, SocketFlags::CLOEXEC)
}

/// Connects to a socket that [`bind`] has made. This, and each wait for a packet, takes at most `timeout`.
pub fn connect(directory: &OwnedFd, _: &Path, name: &str, timeout: Duration) -> io::Result<OwnedFd> {
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
    set_socket_timeout(&socket, Timeout::Send, Some(timeout))?;
    set_socket_timeout(&socket, Timeout::Recv, Some(timeout))?;
    let address = address(directory, name)?;
    retry_until_timeout(&socket, Timeout::Send, || Ok(rustix::net::connect(&socket, &address)?))?;
    Ok(socket)
}

/// Sends the parts as one packet, and a descriptor with it. `WouldBlock` if the socket is full: then nothing was sent.
pub fn send(socket: &OwnedFd, parts: &[IoSlice<'_>], file: Option<BorrowedFd<'_>>) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut files = SendAncillaryBuffer::new(&mut space);
    if file.is_some() {
        files.push(SendAncillaryMessage::ScmRights(file.as_slice()));
    }
    retry_on_intr(|| rustix::net::sendmsg(socket, parts, &mut files, SendFlags::NOSIGNAL | SendFlags::DONTWAIT))?;
    Ok(())
}

/// The next packet and its descriptor. It is empty if the connection was closed, and None if it is longer than `timeout`.
/// `WouldBlock` if there is none: at once, or if it `waits`, after the socket's time limit.
pub fn receive(socket: &OwnedFd, len_max: usize, waits: bool) -> io::Result<Option<(Vec<u8>, Option<OwnedFd>)>> {
    let (_, len) = retry_until_timeout(socket, Timeout::Recv, || {
        Ok(rustix::net::recv(socket, &mut [0u8; 0], waiting(waits) | RecvFlags::PEEK | RecvFlags::TRUNC)?)
    })?;
    if len > len_max {
        return Ok(None);
    }
    let mut packet = vec![0; len];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut files = RecvAncillaryBuffer::new(&mut space);
    let flags = RecvFlags::CMSG_CLOEXEC | RecvFlags::DONTWAIT;
    retry_on_intr(|| rustix::net::recvmsg(socket, &mut [IoSliceMut::new(&mut packet)], &mut files, flags))?;
    let file = files.drain().find_map(|part| match part {
        RecvAncillaryMessage::ScmRights(mut files) => files.next(),
        _ => None,
    });
    Ok(Some((packet, file)))
}

/// As [`receive`], without a descriptor. Returns the packet's length, or that of the buffer if the packet is longer.
#[cfg(feature = "sqlite")]
pub fn receive_into(socket: &OwnedFd, buffer: &mut [u8], waits: bool) -> io::Result<usize> {
    retry_until_timeout(socket, Timeout::Recv, || Ok(rustix::net::recv(socket, &mut *buffer, waiting(waits))?.0))
}

fn waiting(waits: bool) -> RecvFlags {
    if waits { RecvFlags::empty() } else { RecvFlags::DONTWAIT }
}

/// The type of `rustix` cannot hold the number 0 of a process in another namespace.
pub fn peer(socket: &OwnedFd) -> io::Result<Peer> {
    let mut peer = libc::ucred { pid: 0, uid: !0, gid: !0 };
    let mut len = size_of::<libc::ucred>() as libc::socklen_t;
    let out = (&raw mut peer).cast();
    // SAFETY: the kernel writes at most `len` bytes of a `ucred`.
    match unsafe { libc::getsockopt(socket.as_raw_fd(), libc::SOL_SOCKET, libc::SO_PEERCRED, out, &raw mut len) } {
        0 => Ok(Peer { pid: peer.pid as u32, uid: peer.uid }),
        _ => Err(io::Error::last_os_error()),
    }
}
