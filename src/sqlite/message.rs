//! The messages between a connection and the process that writes the volume for it. Each is one packet of a socket: a byte
//! for its kind, five numbers of eight bytes, little-endian, and up to [`BYTES_MAX`] bytes.

use crate::os;
use crate::store::raw::transaction::FileVersion;
use std::io;
use std::os::fd::OwnedFd;

/// A block, a path, or the beginning of an error's text.
pub(super) const BYTES_MAX: usize = 4096;
const HEADER: usize = 41;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SentMessage {
    /// Asks for the write lock of a database, if it still has this version, and the volume was not rewound since `opened`.
    Lock {
        path: String,
        version: FileVersion,
        opened: u64,
    },
    /// Answers with SQLite's result code.
    Locked(u8),
    SetLen(u64),
    Write(u64, Vec<u8>),
    Commit,
    /// The writer is about to commit. It commits nothing before it has sent this message.
    Begun,
    Committed(FileVersion),
    /// Nothing was committed, and the writer hangs up.
    Failed {
        is_full: bool,
        why: String,
    },
}

impl SentMessage {
    fn encode(&self) -> Vec<u8> {
        let one = |number: u64| [number, 0, 0, 0, 0];
        let with = |version: &FileVersion, last: u64| {
            let [a, b, c, d] = version.numbers();
            [a, b, c, d, last]
        };
        let (kind, numbers, bytes): (u8, [u64; 5], &[u8]) = match self {
            Self::Lock { path, version, opened } => (1, with(version, *opened), path.as_bytes()),
            Self::Locked(code) => (2, one((*code).into()), &[]),
            Self::SetLen(len) => (3, one(*len), &[]),
            Self::Write(offset, bytes) => (4, one(*offset), bytes),
            Self::Commit => (5, one(0), &[]),
            Self::Begun => (6, one(0), &[]),
            Self::Committed(version) => (7, with(version, 0), &[]),
            Self::Failed { is_full, why } => (8, one((*is_full).into()), &why.as_bytes()[..why.len().min(BYTES_MAX)]),
        };
        [&[kind], numbers.map(u64::to_le_bytes).as_flattened(), bytes].concat()
    }

    fn decode(packet: &[u8]) -> Option<SentMessage> {
        let (header, bytes) = packet.split_at_checked(HEADER).filter(|(_, bytes)| bytes.len() <= BYTES_MAX)?;
        let numbers: [[u8; 8]; 5] = header[1..].as_chunks().0.try_into().ok()?;
        let [a, b, c, d, last] = numbers.map(u64::from_le_bytes);
        let version = FileVersion::of_numbers([a, b, c, d]);
        Some(match header[0] {
            1 => Self::Lock { path: String::from_utf8(bytes.into()).ok()?, version, opened: last },
            2 => Self::Locked(a.try_into().ok()?),
            3 => Self::SetLen(a),
            4 => Self::Write(a, bytes.into()),
            5 => Self::Commit,
            6 => Self::Begun,
            7 => Self::Committed(version),
            8 => Self::Failed { is_full: a != 0, why: String::from_utf8_lossy(bytes).into() },
            _ => return None,
        })
    }

    /// Sends the message without blocking.
    pub fn send(&self, socket: &OwnedFd) -> io::Result<()> {
        os::socket::send(socket, &[io::IoSlice::new(&self.encode())], None)
    }

    pub fn receive(socket: &OwnedFd, waits: bool) -> io::Result<SentMessage> {
        let mut packet = [0; HEADER + BYTES_MAX + 1];
        let mut receive = || os::socket::receive_into(socket, &mut packet, waits);
        // A peer that has closed with unread messages causes one reset. Its own last messages come behind that.
        let len = match receive() {
            Err(e) if e.kind() == io::ErrorKind::ConnectionReset => receive()?,
            received => received?,
        };
        SentMessage::decode(&packet[..len]).ok_or(io::ErrorKind::InvalidData.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_packet_is_refused_or_read_as_it_would_be_written(
            kind in 0..10u8,
            numbers in prop::array::uniform5(prop_oneof![0..3u64, any::<u64>()]),
            text in ".{0,20}",
            cut in 0..200usize,
        ) {
            let mut packet = [&[kind], numbers.map(u64::to_le_bytes).as_flattened(), text.as_bytes()].concat();
            let is_known = (1..=8).contains(&kind) && (kind != 2 || numbers[0] < 256);
            prop_assert_eq!(SentMessage::decode(&packet).is_some(), is_known);
            packet.truncate(cut);
            if let Some(message) = SentMessage::decode(&packet) {
                prop_assert_eq!(SentMessage::decode(&message.encode()), Some(message));
            }
            packet.resize(HEADER + BYTES_MAX + 1, 0);
            prop_assert_eq!(SentMessage::decode(&packet), None);
        }
    }
}
