//! A log object: whole groups of the log, each without its trailing zeros. Its header has everything needed
//! to continue from it, so a reader does not have to list earlier log objects.

use crate::base::lsn::{Lsn, format};
use crate::engine::format::superblock::RawEpoch;
use crate::engine::quorum::epochs::{EpochEntry, EpochHistory};
use crate::engine::remote::objects::{LogObjectName, take_numbers, unframed};
#[cfg(feature = "backup")]
use crate::engine::remote::objects::{framed, put_numbers};
#[cfg(feature = "backup")]
use crate::error::Undecodable;
use bytes::Buf;
#[cfg(feature = "backup")]
use bytes::BufMut;
use std::ops::Range;
use zerocopy::FromBytes;
#[cfg(feature = "backup")]
use zerocopy::IntoBytes;

/// A log object is full once it has this many bytes of log.
pub const LOG_MAX: u64 = 8 << 20;
/// The maximum size of a log object: its last group may fill a frame, and its header may list all epochs of a manifest.
pub const BYTES_MAX: u64 = LOG_MAX + 2 * format::FRAME;
const MAGIC: &[u8; 8] = b"QUORPIEC";
/// The length of a log object's fixed prefix, which ends with the header's length.
const PREFIX_BYTES: usize = 24;

/// The state of the log at the end of a log object.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Position {
    /// The end of the last group. The next log object is named after this address.
    pub end: Lsn,
    /// The end of the last MTR.
    pub state: Lsn,
    /// The address of the last manifest.
    pub base: Lsn,
    /// The address of the oldest manifest from which a state can be restored. Earlier states cannot be restored: they
    /// need log that this manifest frees, and that log was never uploaded.
    pub floor: Lsn,
    /// The LSN of the newest state that can be restored from the bucket.
    pub complete: Lsn,
    /// The times of the last MTR and of the upload, in seconds since 1970.
    pub stamp: u64,
    pub uploaded: u64,
    /// The seconds since the backup began, by a clock that never goes back.
    pub age: u64,
}

/// A group in a log object.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StoredGroup {
    pub at: Lsn,
    pub len: u32,
    /// The group's offset from the end of the header, and its stored length.
    offset: u32,
    kept: u32,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogObjectHeader {
    pub name: LogObjectName,
    /// The last manifest before the log object.
    pub base_before: Lsn,
    pub position: Position,
    /// The hash of the audit file's newest line, or zeros.
    pub audit: [u8; 32],
    /// The epoch history. It begins with the epoch that contains the manifest `base_before`, and ends with the epoch of
    /// this object's last group. That epoch has no end yet.
    pub history: EpochHistory,
    pub groups: Vec<StoredGroup>,
}

/// A log object in memory. Its groups are not verified.
pub struct LogObject {
    pub header: std::sync::Arc<LogObjectHeader>,
    pub bytes: Vec<u8>,
}

/// The groups of a log object that is being built.
#[cfg(feature = "backup")]
#[derive(Default)]
pub struct LogObjectBody {
    pub groups: Vec<StoredGroup>,
    pub log_bytes: u64,
    bytes: Vec<u8>,
}

#[cfg(feature = "backup")]
impl LogObjectBody {
    pub fn add(&mut self, at: Lsn, group: &[u8]) {
        let kept = group.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        let len = group.len() as u32;
        let offset = self.bytes.len() as u32;
        self.groups.push(StoredGroup { at, len, offset, kept: kept as u32 });
        self.bytes.extend_from_slice(&group[..kept]);
        self.log_bytes += u64::from(len);
    }

    /// Encodes the log object. `header` must list this body's groups.
    pub fn encode(&self, header: &LogObjectHeader) -> Result<Vec<u8>, Undecodable> {
        let p = &header.position;
        let entries = header.history.entries();
        let mut out = Vec::new();
        put_numbers(&mut out, &[header.len(), header.name.term, header.name.from.0, header.base_before.0]);
        put_numbers(&mut out, &[p.end.0, p.state.0, p.base.0, p.floor.0, p.complete.0, p.stamp, p.uploaded, p.age]);
        put_numbers(&mut out, &[entries.len() as u64, header.groups.len() as u64]);
        out.put_slice(&header.audit);
        for entry in entries {
            out.put_slice(RawEpoch::from(entry).as_bytes());
        }
        for group in &header.groups {
            out.put_u64_le(group.at.0);
            out.put_u32_le(group.len);
            out.put_u32_le(group.kept);
        }
        let bytes = [&framed(MAGIC, &out)[..], &self.bytes].concat();
        let is_read =
            LogObjectHeader::decode(header.name, &bytes).is_ok_and(|read| read.object_len() == bytes.len() as u64);
        Undecodable::unless(is_read && bytes.len() as u64 <= BYTES_MAX, "a log object of a backup")?;
        Ok(bytes)
    }
}

impl LogObjectHeader {
    /// The header's length in the object.
    pub fn len(&self) -> u64 {
        (160 + 24 * self.history.entries().len() + 16 * self.groups.len()) as u64
    }

    /// The header's length according to the first bytes of an object, which are not verified yet.
    pub fn claimed_len(bytes: &[u8]) -> Option<u64> {
        Some(bytes.get(PREFIX_BYTES - 8..PREFIX_BYTES)?.get_u64_le()).filter(|len| *len <= BYTES_MAX)
    }

    /// Decodes the header at the start of the object `name`.
    pub fn decode(name: LogObjectName, bytes: &[u8]) -> Result<LogObjectHeader, &'static str> {
        let own =
            LogObjectHeader::claimed_len(bytes).and_then(|len| bytes.get(..len as usize)).ok_or("it is too short")?;
        let header = LogObjectHeader::of(unframed(MAGIC, own)?).ok_or("it is not a log object")?;
        if header.name == name { Ok(header) } else { Err("it is a different log object") }
    }

    fn of(mut rest: &[u8]) -> Option<LogObjectHeader> {
        let [_, term, from, base_before] = take_numbers(&mut rest)?;
        let [end, state, base, floor, complete] = take_numbers(&mut rest)?.map(Lsn);
        let [stamp, uploaded, age, entries, count] = take_numbers(&mut rest)?;
        let audit = rest.split_off(..32)?.try_into().ok()?;
        let (entries, mut rest) = <[RawEpoch]>::ref_from_prefix_with_elems(rest, entries as usize).ok()?;
        let history = EpochHistory::from_entries(entries.iter().map(EpochEntry::from).collect()).ok()?;
        let mut groups = Vec::new();
        let mut next = Lsn(from);
        let mut offset = 0;
        for _ in 0..count {
            let [at] = take_numbers(&mut rest)?;
            let len = rest.try_get_u32_le().ok()?;
            let kept = rest.try_get_u32_le().ok()?;
            let fits = at % format::FRAME + u64::from(len) <= format::FRAME && u64::from(offset) <= BYTES_MAX;
            if Lsn(at) < next || kept == 0 || kept > len || !fits {
                return None;
            }
            groups.push(StoredGroup { at: Lsn(at), len, offset, kept });
            next = Lsn(at) + u64::from(len);
            offset += kept;
        }
        let position = Position { end, state, base, floor, complete, stamp, uploaded, age };
        let is_sane = count > 0 && next == end && complete <= state && state <= end && base <= state && rest.is_empty();
        let name = LogObjectName { term, from: Lsn(from) };
        is_sane.then_some(LogObjectHeader { name, base_before: Lsn(base_before), position, audit, history, groups })
    }

    /// The length of the whole object.
    fn object_len(&self) -> u64 {
        self.groups.last().map_or(self.len(), |last| self.place_of(last).end)
    }

    /// The group that holds an address.
    pub fn group_at(&self, lsn: Lsn) -> Option<StoredGroup> {
        let behind = self.groups.partition_point(|group| group.at <= lsn);
        self.groups[..behind].last().copied().filter(|group| lsn < group.end())
    }

    /// The byte range of a group within the object.
    pub fn place_of(&self, group: &StoredGroup) -> Range<u64> {
        let begin = self.len() + u64::from(group.offset);
        begin..begin + u64::from(group.kept)
    }
}

impl StoredGroup {
    pub fn end(&self) -> Lsn {
        self.at + u64::from(self.len)
    }
}

impl LogObject {
    pub fn decode(name: LogObjectName, bytes: Vec<u8>) -> Result<LogObject, &'static str> {
        let header = LogObjectHeader::decode(name, &bytes)?;
        let is_complete = header.object_len() == bytes.len() as u64;
        if is_complete { Ok(LogObject { header: header.into(), bytes }) } else { Err("its length is wrong") }
    }

    /// The bytes of a group as stored, without its trailing zeros.
    pub fn stored(&self, group: &StoredGroup) -> &[u8] {
        let place = self.header.place_of(group);
        &self.bytes[place.start as usize..place.end as usize]
    }

    /// The bytes of a group as they are in the log, with the trailing zeros restored.
    pub fn group(&self, group: &StoredGroup) -> Vec<u8> {
        let mut bytes = self.stored(group).to_vec();
        bytes.resize(group.len as usize, 0);
        bytes
    }
}
