//! Packets over Unix stream sockets, because a Mac has none for packets.
//!
//! A packet follows its length and its checksum, four bytes each, little-endian. The checksum finds packets that two
//! threads have mixed up in a full socket. Sockets never block, because a Mac's `send` ignores `MSG_DONTWAIT`.

use crate::os::Peer;
use crate::os::interrupted::retry_until_timeout;
use crate::os::posix::{system, unique_name};
use rustix::event::{PollFd, PollFlags};
use rustix::io::{Errno, FdFlags, retry_on_intr};
use rustix::net::sockopt::{self, Timeout};
use rustix::net::{AddressFamily, Shutdown, SocketAddrUnix, SocketType};
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags};
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags};
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::Path;
use std::time::{Duration, Instant};

/// A Mac drops them.
#[cfg(feature = "sqlite")]
pub const SHUTDOWN_KEEPS_PACKETS: bool = false;

const HEADER: usize = 8;
/// A Mac's address holds a path of 103 bytes.
const PATH_MAX: usize = 103;
/// Several of the longest packets fit. A Mac's default is 8 KiB.
const BUFFER: usize = 256 << 10;
/// The time for the rest of a packet that has begun. After that the connection ends.
const REST_MAX: Duration = Duration::from_secs(1);
const NO_SIGNAL: SendFlags = SendFlags::from_bits_retain(libc::MSG_NOSIGNAL as _);

/// Calls `f` with the socket's address. A long path is replaced by a link in `/tmp` for that time.
fn with_address(directory: &Path, name: &str, f: impl Fn(&SocketAddrUnix) -> io::Result<()>) -> io::Result<()> {
    let call = |directory: &Path| f(&SocketAddrUnix::new(directory.join(name))?);
    if directory.join(name).as_os_str().len() <= PATH_MAX {
        return call(directory);
    }
    let link = Path::new("/tmp").join(unique_name()?);
    std::os::unix::fs::symlink(std::path::absolute(directory)?, &link)?;
    let result = call(&link);
    std::fs::remove_file(link)?;
    result
}

fn new_socket() -> io::Result<OwnedFd> {
    let socket = rustix::net::socket(AddressFamily::UNIX, SocketType::STREAM, None)?;
    rustix::io::fcntl_setfd(&socket, FdFlags::CLOEXEC)?;
    sockopt::set_socket_send_buffer_size(&socket, BUFFER)?;
    sockopt::set_socket_recv_buffer_size(&socket, BUFFER)?;
    Ok(socket)
}

pub fn bind(_: &OwnedFd, directory: &Path, name: &str) -> io::Result<OwnedFd> {
    let socket = new_socket()?;
    rustix::io::ioctl_fionbio(&socket, true)?;
    with_address(directory, name, |address| Ok(rustix::net::bind(&socket, address)?))?;
    Ok(socket)
}

pub fn accept(socket: &OwnedFd) -> rustix::io::Result<OwnedFd> {
    let connection = rustix::net::accept(socket)?;
    rustix::io::fcntl_setfd(&connection, FdFlags::CLOEXEC)?;
    rustix::io::ioctl_fionbio(&connection, true)?;
    Ok(connection)
}

pub fn connect(_: &OwnedFd, directory: &Path, name: &str, timeout: Duration) -> io::Result<OwnedFd> {
    let socket = new_socket()?;
    sockopt::set_socket_timeout(&socket, Timeout::Send, Some(timeout))?;
    sockopt::set_socket_timeout(&socket, Timeout::Recv, Some(timeout))?;
    with_address(directory, name, |address| {
        retry_until_timeout(&socket, Timeout::Send, || Ok(rustix::net::connect(&socket, address)?))
    })?;
    rustix::io::ioctl_fionbio(&socket, true)?;
    Ok(socket)
}

/// It waits only if a full socket has taken a part of the packet.
pub fn send(socket: &OwnedFd, parts: &[IoSlice<'_>], file: Option<BorrowedFd<'_>>) -> io::Result<()> {
    let packet: Vec<u8> = parts.iter().flat_map(|part| part.iter().copied()).collect();
    let header = [packet.len() as u32, crc32fast::hash(&packet)].map(u32::to_le_bytes);
    let bytes = [header.as_flattened(), &packet].concat();
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut files = SendAncillaryBuffer::new(&mut space);
    if file.is_some() {
        files.push(SendAncillaryMessage::ScmRights(file.as_slice()));
    }
    let sent = retry_on_intr(|| rustix::net::sendmsg(socket, &[IoSlice::new(&bytes)], &mut files, NO_SIGNAL))?;
    finish(socket, PollFlags::OUT, sent, bytes.len(), |at| rustix::net::send(socket, &bytes[at..], NO_SIGNAL))
}

pub fn receive(socket: &OwnedFd, len_max: usize, waits: bool) -> io::Result<Option<(Vec<u8>, Option<OwnedFd>)>> {
    if waits {
        let limit = sockopt::socket_timeout(socket, Timeout::Recv)?;
        wait(socket, PollFlags::IN, limit.and_then(|limit| Instant::now().checked_add(limit)))?;
    }
    let mut header = [0; HEADER];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut files = RecvAncillaryBuffer::new(&mut space);
    let first = || rustix::net::recvmsg(socket, &mut [IoSliceMut::new(&mut header)], &mut files, RecvFlags::empty());
    let received = retry_on_intr(first)?.bytes;
    if received == 0 {
        return Ok(Some((Vec::new(), None)));
    }
    let file = files.drain().find_map(|part| match part {
        RecvAncillaryMessage::ScmRights(mut files) => files.next(),
        _ => None,
    });
    file.iter().try_for_each(|file| rustix::io::fcntl_setfd(file, FdFlags::CLOEXEC))?;
    finish(socket, PollFlags::IN, received, HEADER, |at| rustix::io::read(socket, &mut header[at..]))?;
    let number = |at: usize| u32::from_le_bytes([header[at], header[at + 1], header[at + 2], header[at + 3]]);
    let len = number(0) as usize;
    if len > len_max {
        hang_up(socket);
        return Ok(None);
    }
    let mut packet = vec![0; len];
    finish(socket, PollFlags::IN, 0, len, |at| rustix::io::read(socket, &mut packet[at..]))?;
    if crc32fast::hash(&packet) != number(4) {
        hang_up(socket);
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the message is damaged"));
    }
    Ok(Some((packet, file)))
}

#[cfg(feature = "sqlite")]
pub fn receive_into(socket: &OwnedFd, buffer: &mut [u8], waits: bool) -> io::Result<usize> {
    let Some((packet, _)) = receive(socket, buffer.len(), waits)? else { return Ok(buffer.len()) };
    buffer[..packet.len()].copy_from_slice(&packet);
    Ok(packet.len())
}

pub fn peer(socket: &OwnedFd) -> io::Result<Peer> {
    system::peer(socket)
}

/// Sends or receives the bytes from `at` up to `len`. A failure ends the connection, because it is within a packet.
fn finish(
    socket: &OwnedFd,
    direction: PollFlags,
    mut at: usize,
    len: usize,
    mut transfer: impl FnMut(usize) -> rustix::io::Result<usize>,
) -> io::Result<()> {
    let deadline = Instant::now() + REST_MAX;
    while at < len {
        let cause = match retry_on_intr(|| transfer(at)) {
            Ok(0) => Errno::PIPE,
            Ok(bytes) => {
                at += bytes;
                continue;
            }
            Err(Errno::AGAIN) if wait(socket, direction, Some(deadline)) == Ok(true) => continue,
            Err(Errno::AGAIN) => Errno::TIMEDOUT,
            Err(e) => e,
        };
        hang_up(socket);
        return Err(cause.into());
    }
    Ok(())
}

/// Waits until the socket is ready. False after the deadline.
fn wait(socket: &OwnedFd, direction: PollFlags, deadline: Option<Instant>) -> rustix::io::Result<bool> {
    retry_on_intr(|| {
        let left = deadline.and_then(|deadline| deadline.saturating_duration_since(Instant::now()).try_into().ok());
        Ok(rustix::event::poll(&mut [PollFd::new(socket, direction)], left.as_ref())? > 0)
    })
}

fn hang_up(socket: &OwnedFd) {
    // It fails only if the other side was first.
    let _ = rustix::net::shutdown(socket, Shutdown::Both);
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::fd::AsFd;

    fn pair() -> (OwnedFd, OwnedFd) {
        let temp = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let path = temp.path().join("a".repeat(200));
        std::fs::create_dir(&path).unwrap();
        let directory = std::fs::File::open(&path).unwrap().into();
        let listener = bind(&directory, &path, "socket").unwrap();
        rustix::net::listen(&listener, 1).unwrap();
        let near = connect(&directory, &path, "socket", Duration::from_millis(10)).unwrap();
        (near, accept(&listener).unwrap())
    }

    #[test]
    fn packets_keep_their_bounds_and_descriptors_below_a_long_path() {
        let (near, far) = pair();
        assert_eq!(receive(&near, 9, true).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        let packets = [(vec![1; 3], false), (vec![2; 70_000], true), (vec![3], false)];
        for (packet, has_file) in &packets {
            send(&far, &[IoSlice::new(packet)], has_file.then(|| far.as_fd())).unwrap();
        }
        for expected in packets {
            let (packet, file) = receive(&near, 70_000, false).unwrap().unwrap();
            assert!((packet, file.is_some()) == expected);
        }
        send(&far, &[IoSlice::new(&[0; 10])], None).unwrap();
        assert!(receive(&near, 9, false).unwrap().is_none());
    }

    #[test]
    fn a_packet_that_is_damaged_or_cut_short_is_an_error() {
        for bytes in [&b"\x01\0\0\0\0\0\0\0x"[..], b"\x02\0\0\0\0\0\0\0x", b"\x01"] {
            let (near, far) = pair();
            rustix::io::write(&far, bytes).unwrap();
            drop(far);
            assert!(receive(&near, 9, false).is_err_and(|e| e.kind() != io::ErrorKind::WouldBlock));
        }
    }
}
