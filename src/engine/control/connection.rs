//! Messages on a connection to the control socket.
//!
//! A message is one packet: the protocol version in four bytes, little-endian, and then a [`Packet`] in postcard's encoding.

use crate::base::lsn::format::PROTOCOL;
use crate::engine::control::Answer;
use crate::engine::control::member_message::MemberMessage;
use crate::engine::control::request::Request;
use crate::os;
use serde::{Deserialize, Serialize};
use std::io::{self, IoSlice};
use std::os::fd::{BorrowedFd, OwnedFd};

/// The maximum length of an encoded [`Packet`], in bytes.
pub const PACKET_MAX: usize = 64 << 10;

#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Packet {
    Request(Request),
    Answer(Answer),
    Member(MemberMessage),
    /// Starts a SQLite transaction on this connection, with the writer of this name.
    Transaction(String),
}

/// Sends a message, optionally with a file descriptor. Never blocks.
pub(crate) fn send(socket: &OwnedFd, packet: &Packet, file: Option<BorrowedFd<'_>>) -> io::Result<()> {
    let invalid = |why: String| io::Error::new(io::ErrorKind::InvalidInput, why);
    let bytes = postcard::to_vec(packet).map_err(|e| invalid(e.to_string()))?;
    if bytes.len() > PACKET_MAX {
        return Err(invalid("the message is too long".into()));
    }
    os::socket::send(socket, &[IoSlice::new(&PROTOCOL.to_le_bytes()), IoSlice::new(&bytes)], file)
}

pub(crate) fn receive(socket: &OwnedFd, waits: bool) -> io::Result<(Packet, Option<OwnedFd>)> {
    let invalid = |what| io::Error::new(io::ErrorKind::InvalidData, what);
    let (message, file) = os::socket::receive(socket, size_of_val(&PROTOCOL) + PACKET_MAX, waits)?
        .ok_or_else(|| invalid("the message is too long"))?;
    if message.is_empty() {
        return Err(invalid("the connection was closed"));
    }
    let bytes = message.strip_prefix(&PROTOCOL.to_le_bytes());
    let bytes = bytes.ok_or_else(|| invalid("the message is from a release with another protocol"))?;
    Ok((postcard::from_bytes_exact(bytes).map_err(|_| invalid("the message is malformed"))?, file))
}

/// Sends a message to a member or its writer, ignoring errors. A peer that does not read loses the message, and a
/// broken connection is reported by the next [`next_message`].
pub fn send_message(socket: &OwnedFd, message: &MemberMessage) {
    let _ = send(socket, &Packet::Member(message.clone()), None);
}

/// The next message, if one has arrived. After an error the connection is unusable.
pub fn next_message(socket: &OwnedFd) -> io::Result<Option<MemberMessage>> {
    // Retry after a connection reset. A peer that closes with unread messages causes one such error, and the last
    // messages that it sent can still be read afterwards.
    let received = match receive(socket, false) {
        Err(e) if e.kind() == io::ErrorKind::ConnectionReset => receive(socket, false),
        other => other,
    };
    match received {
        Err(e) if e.kind() == io::ErrorKind::WouldBlock => Ok(None),
        Ok((Packet::Member(message), _)) => Ok(Some(message)),
        Ok(_) => Err(io::ErrorKind::InvalidData.into()),
        Err(e) => Err(e),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg_attr(quorate_posix, ignore = "needs Linux: packets")]
    fn only_a_whole_message_of_this_protocol_version_is_accepted() {
        let (here, there) = std::os::unix::net::UnixDatagram::pair().unwrap();
        let here = OwnedFd::from(here);
        let packet = Packet::Request(Request::Snapshot { name: "a b".into() });
        let bytes = postcard::to_vec(&packet).unwrap();
        let received = |version: u32, bytes: &[u8]| {
            there.send(&[&version.to_le_bytes(), bytes].concat()).unwrap();
            receive(&here, true).ok().map(|(packet, _)| packet)
        };
        assert_eq!(received(PROTOCOL, &bytes), Some(packet));
        assert_eq!((received(PROTOCOL - 1, &bytes), received(PROTOCOL + 1, &bytes)), (None, None));
        assert!((0..bytes.len()).all(|len| received(PROTOCOL, &bytes[..len]).is_none()));
        assert_eq!(received(PROTOCOL, &[&bytes[..], &[0]].concat()), None);
        let long = postcard::to_vec(&Packet::Transaction("x".repeat(PACKET_MAX))).unwrap();
        assert_eq!(received(PROTOCOL, &long), None);
    }
}
