//! Messages on a connection to the control socket.
//!
//! A message is one packet: a header of 64 bytes, and up to 64 KiB of text. The header holds its kind and the protocol
//! version, four bytes each, little-endian, and then zeros.

use crate::base::lsn::format::PROTOCOL;
use crate::engine::format::member_message::MemberMessage;
use crate::os;
use std::io::{self, IoSlice};
use std::os::fd::{BorrowedFd, OwnedFd};

/// The maximum length of a message's text, in bytes.
pub const TEXT_MAX: usize = 64 << 10;
pub const HEADER: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    Request = 1,
    Answer = 2,
    Refusal = 3,
    /// A message between a member and the writer, whose text is a [`MemberMessage`].
    Member = 4,
}

/// Sends a message, optionally with a file descriptor. Never blocks.
pub fn send(socket: &OwnedFd, kind: Kind, text: &str, file: Option<BorrowedFd<'_>>) -> io::Result<()> {
    if text.len() > TEXT_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "the message is too long"));
    }
    let mut header = [0; HEADER];
    header[..4].copy_from_slice(&(kind as u32).to_le_bytes());
    header[4..8].copy_from_slice(&PROTOCOL.to_le_bytes());
    os::socket::send(socket, &[IoSlice::new(&header), IoSlice::new(text.as_bytes())], file)
}

pub fn receive(socket: &OwnedFd, waits: bool) -> io::Result<(Kind, String, Option<OwnedFd>)> {
    let invalid = |what| io::Error::new(io::ErrorKind::InvalidData, what);
    let (message, file) = match os::socket::receive(socket, HEADER + TEXT_MAX, waits)? {
        Some((message, _)) if message.is_empty() => return Err(invalid("the connection was closed")),
        Some(packet) if packet.0.len() >= HEADER => packet,
        _ => return Err(invalid("the message has the wrong length")),
    };
    let number = |at: usize| u32::from_le_bytes([message[at], message[at + 1], message[at + 2], message[at + 3]]);
    let kind = [Kind::Request, Kind::Answer, Kind::Refusal, Kind::Member].into_iter().find(|k| *k as u32 == number(0));
    let (Some(kind), PROTOCOL) = (kind, number(4)) else {
        return Err(invalid("the message is from a release with another protocol"));
    };
    let text = std::str::from_utf8(&message[HEADER..]).map_err(|_| invalid("the message is not valid text"))?;
    Ok((kind, text.to_string(), file))
}

/// Sends a message to a member or its writer, ignoring errors. A peer that does not read loses the message, and a
/// broken connection is reported by the next [`next_message`].
pub fn send_message(socket: &OwnedFd, message: &MemberMessage) {
    let _ = send(socket, Kind::Member, &message.encode(), None);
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
        other => MemberMessage::decode(&other?.1).map(Some).ok_or(io::ErrorKind::InvalidData.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg_attr(quorate_posix, ignore = "needs Linux: packets")]
    fn a_message_of_another_protocol_version_is_refused() {
        let (here, there) = std::os::unix::net::UnixDatagram::pair().unwrap();
        let here = OwnedFd::from(here);
        for version in [PROTOCOL - 1, PROTOCOL, PROTOCOL + 1] {
            let mut packet = [(Kind::Request as u32).to_le_bytes(), version.to_le_bytes()].concat();
            packet.resize(HEADER, 0);
            there.send(&packet).unwrap();
            assert_eq!(receive(&here, true).is_ok(), version == PROTOCOL);
        }
    }
}
