//! Encodes, decodes and verifies one record of the redo log. A record has a fixed header, a consistency point if it
//! ends a mini-transaction (MTR), links to the page's earlier records if it is a delta, a payload, and zeros to a
//! multiple of 8.
//!
//! Each record verifies alone: its CRC-32 is seeded from the log's identity, and the header names the record's own LSN,
//! which exposes a misdirected or stale block.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, PageId, format};
use crate::engine::format::chain_steps::ChainSteps;
use crate::engine::format::{patch, sealed};
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// A record that verified, in the bytes that were read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Record<'a> {
    pub lsn: Lsn,
    /// Length of the whole record, padding included.
    pub len: u64,
    pub epoch: u64,
    pub fields: RecordFields,
    /// Set if the record ends an MTR.
    pub cpl: Option<Cpl>,
    pub payload: &'a [u8],
}

impl Record<'_> {
    /// The first address after the record.
    pub fn end(&self) -> Lsn {
        self.lsn + self.len
    }
}

/// The change that a record makes to its page, without the payload.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordFields {
    pub kind: RecordKind,
    /// The number of deltas since the page's image, including this record. In a page table record, this is the node's
    /// level in the tree.
    pub depth: u8,
    /// The offset in the page at which a delta of one range begins.
    pub offset: u32,
    /// The number of byte ranges that a delta changes in its page, or 0 if it changes just one range.
    pub ranges: u32,
    /// The page ID. In a page table record, this is instead the number of the tree node that the record holds. If the
    /// record holds part of a list of page table changes, this is the number of that part.
    pub page: u64,
    /// The LSN of the page's previous record, or `Lsn::NONE`.
    pub prev: Lsn,
    /// The LSN of the page image at the start of this delta's chain. If it is unknown (`Lsn::NONE`), following `prev`
    /// leads to the image.
    pub base: Lsn,
    /// The LSN that this version of the page had before the cleaner relocated it. Users still see that LSN, because
    /// relocating does not change the contents. Set only in the last record of a relocated page, and such a record has
    /// no `base`.
    pub original_lsn: Lsn,
    /// The distances between the records of the page's chain, from `prev` back to the image, if the writer knew them.
    /// Readers verify the records that they find this way.
    pub steps: ChainSteps,
    /// True if the payload of an image or a delta is compressed.
    pub packed: bool,
}

impl RecordFields {
    pub fn filler() -> RecordFields {
        RecordFields {
            kind: RecordKind::Filler,
            depth: 0,
            offset: 0,
            ranges: 0,
            page: 0,
            prev: Lsn::NONE,
            base: Lsn::NONE,
            original_lsn: Lsn::NONE,
            steps: ChainSteps::NONE,
            packed: false,
        }
    }

    /// The number of bytes at the start of a manifest's payload that are never encrypted.
    pub fn preamble_len(&self) -> usize {
        if self.kind == RecordKind::Manifest { self.offset as usize } else { 0 }
    }

    /// The distances between the records of the page's chain, from this record, which lies at `lsn`, back to the image.
    pub fn steps_from(&self, lsn: Lsn) -> ChainSteps {
        match self.kind {
            RecordKind::Delta => {
                self.steps.above(usize::from(self.depth).saturating_sub(1), lsn.0.saturating_sub(self.prev.0))
            }
            _ => ChainSteps::NONE,
        }
    }
}

/// The kind of a record. The numbers are part of the format.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum RecordKind {
    /// The whole page; an empty payload is a page of zeros.
    Image = 1,
    /// Bytes that replace those of the page, in one range or in several: see [`patch`].
    Delta = 2,
    /// The page no longer exists.
    Free = 3,
    /// A padding record, which fills the rest of a block.
    Filler = 4,
    /// A node of the page table, or part of a *run*. A run lists page table changes that are not yet written to the
    /// page table's leaves.
    Table = 5,
    /// The record that describes a checkpoint.
    Manifest = 6,
    /// An encrypted record of any other kind: see [`sealed`].
    Sealed = 7,
}

impl RecordKind {
    fn from_byte(byte: u8) -> Option<RecordKind> {
        Some(match byte {
            1 => RecordKind::Image,
            2 => RecordKind::Delta,
            3 => RecordKind::Free,
            4 => RecordKind::Filler,
            5 => RecordKind::Table,
            6 => RecordKind::Manifest,
            _ => return None,
        })
    }
}

/// The consistency point that ends an MTR.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Cpl {
    /// The wall clock, in microseconds since 1970. It may jump.
    pub wall_us: u64,
    /// The VDL known when the record was appended.
    pub vdl: Lsn,
}

/// The reason why bytes read from a log address are not a valid record or group header for that address.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RecordFault {
    #[error("it is truncated")]
    Short,
    #[error("its length is invalid")]
    Length,
    #[error("its checksum is wrong")]
    Checksum,
    #[error("it belongs at LSN {0}")]
    Misplaced(Lsn),
    #[error("it has a kind or flag that this version does not know")]
    Unknown,
    #[error("it refers to an invalid address or page")]
    Range,
    #[error("its payload does not contain the ranges it declares")]
    Patch,
    #[error("its payload cannot be decompressed")]
    Packed,
    #[error("it was not encrypted with any of the volume's keys")]
    Seal,
    #[error("it refers to an invalid version chain")]
    Chain,
    #[error("it is from another epoch")]
    Epoch,
    #[error("it is not a group header")]
    NotAGroup,
}

/// The length of a record in the log, without the padding that its group may add. `payload` includes the list of
/// distances between the chain's records.
pub fn encoded_len(payload: usize, cpl: bool) -> u64 {
    (HEADER + if cpl { CPL } else { 0 } + payload).next_multiple_of(8) as u64
}

/// Panics if [`decode`] or a read of the page would refuse a record that is about to be encoded at `lsn`.
///
/// The encoder does not call this, because tests encode such records to see them refused.
#[inline]
pub fn assert_readable(lsn: Lsn, fields: &RecordFields, cpl: Option<Cpl>) {
    assert!(lsn.0 < format::NUMBER_LIMIT && fields.page < PageId::LIMIT, "a volume can have the address and the page");
    // Check the VDL stored in the record, because an opener that finds log missing below it treats that log as lost,
    // and refuses the volume (I20).
    assert!(cpl.is_none_or(|cpl| cpl.vdl <= lsn), "a record is not durable before it is written");
    if fields.kind == RecordKind::Delta {
        assert!(!fields.prev.is_none(), "a delta has a record below it");
        assert!(fields.ranges == 0 || fields.offset == 0, "a delta has an offset or a table of ranges");
        assert!(fields.steps.len() == 0 || fields.steps.stay_in_log(fields.prev), "a chain stays in the log");
    } else {
        assert!(fields.ranges == 0 && fields.steps.len() == 0, "only a delta has ranges and steps");
        let is_plain = !fields.packed && fields.original_lsn.is_none();
        assert!(is_plain || fields.kind == RecordKind::Image, "only contents are packed or relocated");
    }
}

/// Encodes a record into `out`. The record is as long as `out`.
///
/// # Panics
/// If `out` is shorter than [`encoded_len`], or no multiple of 8. If the number of steps does not fit the depth.
pub fn encode(
    out: &mut [u8],
    seed: u32,
    lsn: Lsn,
    epoch: u64,
    fields: &RecordFields,
    cpl: Option<Cpl>,
    payload: &[u8],
) {
    encode_unchecked(out, lsn, epoch, fields, cpl, payload);
    set_checksum(out, seed);
}

/// Encodes a filler (a padding record) that takes all of `out`.
pub fn encode_filler(out: &mut [u8], seed: u32, lsn: Lsn, epoch: u64) {
    encode_unchecked(out, lsn, epoch, &RecordFields::filler(), None, &[]);
    let crc = super::crc_of_zeros::extend(checksum(seed, &out[..HEADER]), (out.len() - HEADER) / 8);
    put(out, crc.to_le_bytes());
}

/// Sets the checksum of a record that is complete otherwise.
pub fn set_checksum(record: &mut [u8], seed: u32) {
    let crc = checksum(seed, record);
    put(record, crc.to_le_bytes());
}

/// [`encode`] without the checksum.
#[inline]
pub fn encode_unchecked(out: &mut [u8], lsn: Lsn, epoch: u64, fields: &RecordFields, cpl: Option<Cpl>, payload: &[u8]) {
    let steps = fields.steps.len();
    let body = ChainSteps::encoded_len(steps) + payload.len();
    assert!(out.len() as u64 >= encoded_len(body, cpl.is_some()) && out.len().is_multiple_of(8));
    assert!(steps == 0 || steps + 1 == usize::from(fields.depth));
    let is_relocated = !fields.original_lsn.is_none();
    let raw = RawHeader {
        crc: U32::ZERO,
        len: U32::new(out.len() as u32),
        lsn: U64::new(lsn.0),
        epoch: U64::new(epoch),
        kind: fields.kind as u8,
        flags: if cpl.is_some() { FLAG_CPL } else { 0 }
            | if is_relocated { FLAG_RELOCATED } else { 0 }
            | if steps > 0 { FLAG_STEPS } else { 0 }
            | if fields.packed { FLAG_PACKED } else { 0 },
        depth: fields.depth,
        lineage: 0,
        offset: U32::new(fields.offset),
        page: U64::new(fields.page),
        prev: U64::new(fields.prev.0),
        base: U64::new(if is_relocated { fields.original_lsn.0 } else { fields.base.0 }),
        payload_len: U32::new(payload.len() as u32),
        ranges: U32::new(fields.ranges),
    };
    let mut at = HEADER;
    if let Some(cpl) = cpl {
        let raw = RawCpl { wall_us: U64::new(cpl.wall_us), vdl: U64::new(cpl.vdl.0) };
        put::<CPL>(&mut out[at..], zerocopy::transmute!(raw));
        at += CPL;
    }
    at += fields.steps.encode(&mut out[at..]);
    out[at..at + payload.len()].copy_from_slice(payload);
    out[at + payload.len()..].fill(0);
    put::<HEADER>(out, zerocopy::transmute!(raw));
}

/// Writes `bytes` at the start of `out`. An array is copied by a few moves, even where the compiler inlines little.
#[inline(always)]
fn put<const N: usize>(out: &mut [u8], bytes: [u8; N]) {
    let Some(start) = out.first_chunk_mut() else { unreachable!("a record has room for its header") };
    *start = bytes;
}

/// Decodes and checks the record at the beginning of `bytes`, which were read at address `at`.
pub fn decode(bytes: &[u8], at: Lsn, seed: u32) -> Result<Record<'_>, RecordFault> {
    let (raw, _) = RawHeader::read_from_prefix(bytes).map_err(|_| RecordFault::Short)?;
    let len = raw.len.get() as usize;
    if len < HEADER || !len.is_multiple_of(8) {
        return Err(RecordFault::Length);
    }
    let record = bytes.get(..len).ok_or(RecordFault::Short)?;
    let verifies = checksum(seed, record) == raw.crc.get();
    seeded_bug!(SkipRecordCrc: verifies = true);
    if !verifies {
        return Err(RecordFault::Checksum);
    }
    if raw.lsn.get() != at.0 {
        return Err(RecordFault::Misplaced(Lsn(raw.lsn.get())));
    }
    if sealed::KINDS.contains(&raw.kind) { sealed::decode(record) } else { decode_checked(record) }
}

/// Decodes an unencrypted record whose checksum or tag has been verified. `record` is exactly the record's bytes.
#[inline]
pub fn decode_checked(record: &[u8]) -> Result<Record<'_>, RecordFault> {
    let (raw, _) = RawHeader::ref_from_prefix(record).map_err(|_| RecordFault::Short)?;
    let kind = RecordKind::from_byte(raw.kind).ok_or(RecordFault::Unknown)?;
    if raw.flags & !(FLAG_CPL | FLAG_RELOCATED | FLAG_STEPS | FLAG_PACKED) != 0 || raw.lineage != 0 {
        return Err(RecordFault::Unknown);
    }
    let mut body = &record[HEADER..];
    let cpl = if raw.flags & FLAG_CPL != 0 {
        let (raw, rest) = RawCpl::read_from_prefix(body).map_err(|_| RecordFault::Length)?;
        body = rest;
        Some(Cpl { wall_us: raw.wall_us.get(), vdl: Lsn(raw.vdl.get()) })
    } else {
        None
    };
    let numbers = [raw.lsn, raw.epoch, raw.prev, raw.base];
    let vdl = cpl.map_or(Lsn::NONE, |c| c.vdl);
    if numbers.iter().any(|n| n.get() >= format::NUMBER_LIMIT)
        || vdl.0 >= format::NUMBER_LIMIT
        || raw.page.get() >= PageId::LIMIT
    {
        return Err(RecordFault::Range);
    }
    let is_relocated = raw.flags & FLAG_RELOCATED != 0;
    let packed = raw.flags & FLAG_PACKED != 0;
    let has_contents = matches!(kind, RecordKind::Image | RecordKind::Delta);
    if is_relocated && raw.base.get() == 0 || (is_relocated || packed) && !has_contents {
        return Err(RecordFault::Unknown);
    }
    let (base, original_lsn) = if is_relocated { (0, raw.base.get()) } else { (raw.base.get(), 0) };
    let mut steps = ChainSteps::NONE;
    if raw.flags & FLAG_STEPS != 0 {
        let count = usize::from(raw.depth).saturating_sub(1);
        if kind != RecordKind::Delta {
            return Err(RecordFault::Chain);
        }
        (steps, body) = ChainSteps::decode(body, count, Lsn(raw.prev.get())).ok_or(RecordFault::Chain)?;
    }
    let payload = body.get(..raw.payload_len.get() as usize).ok_or(RecordFault::Length)?;
    let ranges = raw.ranges.get();
    // Do not check the byte ranges of a compressed delta here. They are checked when the delta is decompressed.
    let is_patch =
        || kind == RecordKind::Delta && raw.offset.get() == 0 && (packed || patch::is_valid(ranges, payload));
    if ranges != 0 && !is_patch() {
        return Err(RecordFault::Patch);
    }
    Ok(Record {
        lsn: Lsn(raw.lsn.get()),
        len: record.len() as u64,
        epoch: raw.epoch.get(),
        fields: RecordFields {
            kind,
            depth: raw.depth,
            offset: raw.offset.get(),
            ranges,
            page: raw.page.get(),
            prev: Lsn(raw.prev.get()),
            base: Lsn(base),
            original_lsn: Lsn(original_lsn),
            steps,
            packed,
        },
        cpl,
        payload,
    })
}

/// The length in a record header, unchecked except that it is a possible length. A read that has only the header yet
/// uses it to fetch the rest.
pub fn claimed_len(header: &[u8]) -> Option<u64> {
    let (raw, _) = RawHeader::read_from_prefix(header).ok()?;
    let len = u64::from(raw.len.get());
    (len >= HEADER as u64 && len.is_multiple_of(8)).then_some(len)
}

/// The address in a record header, unchecked.
pub fn claimed_lsn(header: &[u8]) -> Option<Lsn> {
    let (raw, _) = RawHeader::read_from_prefix(header).ok()?;
    Some(Lsn(raw.lsn.get()))
}

/// The page that a damaged record at `at` probably belongs to, for error messages. Returns `None` unless the header's
/// address, epoch and kind match a page record there, and its length is at most `frame_rest`.
pub fn claimed_page(header: &[u8], at: Lsn, epoch: u64, frame_rest: usize) -> Option<PageId> {
    let (raw, _) = RawHeader::read_from_prefix(header).ok()?;
    let of_a_page =
        matches!(RecordKind::from_byte(raw.kind), Some(RecordKind::Image | RecordKind::Delta | RecordKind::Free));
    let fits = claimed_len(header).is_some_and(|len| len <= frame_rest as u64);
    let is_plausible = raw.lsn.get() == at.0 && raw.epoch.get() == epoch && of_a_page && fits;
    (is_plausible && raw.page.get() < PageId::LIMIT).then(|| PageId(raw.page.get()))
}

/// The CRC over all of a record but the checksum's own four bytes.
fn checksum(seed: u32, record: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new_with_initial(seed);
    crc.update(&record[4..]);
    crc.finalize()
}

/// Length of a record header, and so of the shortest record.
pub const HEADER: usize = size_of::<RawHeader>();
const CPL: usize = size_of::<RawCpl>();

/// The record ends an MTR: a consistency point follows the header.
const FLAG_CPL: u8 = 1;
/// The record is the last one of a relocated page: `base` holds the original LSN.
const FLAG_RELOCATED: u8 = 2;
/// The delta's payload is preceded by the distances between the records of its chain. Format 1 has no such records.
const FLAG_STEPS: u8 = 4;
/// The payload is compressed. Format 1 has no such records.
const FLAG_PACKED: u8 = 8;

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct RawHeader {
    crc: U32,
    /// Length of the whole record: a multiple of 8.
    len: U32,
    lsn: U64,
    epoch: U64,
    kind: u8,
    flags: u8,
    depth: u8,
    /// Always 0. This field is unrelated to a bucket's lineages: the checksum's seed identifies the log.
    lineage: u8,
    offset: U32,
    page: U64,
    prev: U64,
    base: U64,
    payload_len: U32,
    /// The number of ranges of a delta that changes several. Format 1 has 0 here.
    ranges: U32,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct RawCpl {
    wall_us: U64,
    vdl: U64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn sample() -> RecordFields {
        RecordFields {
            kind: RecordKind::Delta,
            depth: 3,
            offset: 77,
            ranges: 0,
            page: 5,
            prev: Lsn(4096),
            base: Lsn(1024),
            original_lsn: Lsn::NONE,
            steps: ChainSteps::NONE,
            packed: false,
        }
    }

    #[test]
    fn a_header_is_64_bytes() {
        assert_eq!((HEADER, CPL), (64, 16));
    }

    #[test]
    fn each_fault_of_a_record_has_its_own_error() {
        let mut bytes = vec![0; 96];
        encode(&mut bytes, 9, Lsn(8192), 2, &sample(), None, b"twelve bytes");
        assert_eq!(decode(&bytes, Lsn(8192), 9).unwrap().payload, b"twelve bytes");
        assert_eq!(decode(&bytes[..40], Lsn(8192), 9), Err(RecordFault::Short));
        assert_eq!(decode(&bytes[..80], Lsn(8192), 9), Err(RecordFault::Short));
        assert_eq!(decode(&bytes, Lsn(8192), 8), Err(RecordFault::Checksum), "a record of another volume");
        assert_eq!(decode(&bytes, Lsn(4096), 9), Err(RecordFault::Misplaced(Lsn(8192))));
        bytes[4] = 3;
        assert_eq!(decode(&bytes, Lsn(8192), 9), Err(RecordFault::Length));
        assert_eq!(decode(&[0; 128], Lsn(8192), 9), Err(RecordFault::Length));
    }

    /// A record of 96 bytes at 8192, with one byte of its header changed and the right checksum for that.
    fn changed(at: usize, byte: u8) -> Vec<u8> {
        let mut bytes = vec![0; 96];
        encode(&mut bytes, 9, Lsn(8192), 2, &sample(), Some(Cpl { wall_us: 1, vdl: Lsn(4096) }), b"twelve bytes");
        bytes[at] = byte;
        let crc = checksum(9, &bytes);
        bytes[..4].copy_from_slice(U32::new(crc).as_bytes());
        bytes
    }

    #[test]
    fn a_record_that_verifies_is_refused_if_this_version_cannot_have_written_it() {
        use RecordFault::{Chain, Length, Patch, Range, Unknown};
        for (name, at, byte, fault) in [
            ("epoch", 23, 0xC0, Range),
            ("kind 0", 24, 0, Unknown),
            ("kind 9", 24, 9, Unknown),
            ("an unknown flag", 25, 17, Unknown),
            ("lineage", 27, 1, Unknown),
            ("page", 36, 4, Range),
            ("prev", 47, 0xC0, Range),
            ("base", 55, 0xC0, Range),
            ("a payload longer than the record", 56, 17, Length),
            ("ranges that are not there", 60, 1, Patch),
            ("VDL", 79, 0xC0, Range),
            ("steps that are not there", 25, 5, Chain),
        ] {
            assert_eq!(decode(&changed(at, byte), Lsn(8192), 9), Err(fault), "{name}");
        }
        let relocated = decode(&changed(25, 3), Lsn(8192), 9).unwrap().fields;
        assert_eq!((relocated.base, relocated.original_lsn), (Lsn::NONE, Lsn(1024)));
        let mut other = changed(25, 3);
        other[24] = RecordKind::Table as u8;
        let crc = checksum(9, &other);
        other[..4].copy_from_slice(U32::new(crc).as_bytes());
        assert_eq!(decode(&other, Lsn(8192), 9), Err(Unknown), "only pages are relocated");
        assert_eq!(
            decode(&changed(36, 3), Lsn(8192), 9).unwrap().fields.page,
            (3 << 32) + 5,
            "one of the highest page ids"
        );
        let far = Lsn(format::NUMBER_LIMIT);
        let mut bytes = vec![0; 64];
        encode(&mut bytes, 9, far, 2, &sample(), None, b"");
        assert_eq!(decode(&bytes, far, 9), Err(Range));
    }

    #[test]
    fn a_header_alone_claims_a_length_an_address_and_a_page() {
        let good = changed(0, 0);
        for (len, claimed) in [(0, None), (56, None), (64, Some(64)), (68, None), (96, Some(96)), (248, Some(248))] {
            assert_eq!(claimed_len(&changed(4, len)[..HEADER]), claimed, "{len}");
        }
        assert_eq!((claimed_lsn(&good), claimed_lsn(&good[1..HEADER])), (Some(Lsn(8192)), None));
        assert_eq!(claimed_len(&good[1..HEADER]), None);
        // The page is named although the record does not verify, if address, epoch and length fit.
        let mut bad = good.clone();
        bad[95] ^= 1;
        for (at, epoch, frame_rest, is_named) in [
            (8192, 2, 96, true),
            (8192, 2, 95, false),
            (8200, 2, 96, false),
            (8192, 3, 96, false),
            (8192, 2, 4096, true),
        ] {
            assert_eq!(
                claimed_page(&bad, Lsn(at), epoch, frame_rest),
                is_named.then_some(PageId(5)),
                "{at} {epoch} {frame_rest}"
            );
        }
        // (offset in the header, the byte there, the page that is named)
        for (at, byte, page) in [
            (24, RecordKind::Image as u8, Some(5)),
            (24, RecordKind::Free as u8, Some(5)),
            (24, RecordKind::Filler as u8, None),
            (24, RecordKind::Table as u8, None),
            (24, 9, None),
            (4, 100, None),
            (36, 3, Some((3 << 32) + 5)),
            (36, 4, None),
        ] {
            assert_eq!(claimed_page(&changed(at, byte), Lsn(8192), 2, 96), page.map(PageId), "{at} {byte}");
        }
        let mut limit = changed(36, 4);
        limit[32] = 0;
        assert_eq!(claimed_page(&limit, Lsn(8192), 2, 96), None, "the first page id that no volume has");
    }

    proptest! {
        #[test]
        fn a_record_is_read_as_written(payload in prop::collection::vec(any::<u8>(), 0..300), cpl in prop::option::of((any::<u64>(), 0..format::NUMBER_LIMIT)),
                                   lsn in 0..format::NUMBER_LIMIT, epoch in 0..format::NUMBER_LIMIT, pad in 0usize..8, seed in any::<u32>()) {
            let cpl = cpl.map(|(wall_us, vdl)| Cpl { wall_us, vdl: Lsn(vdl) });
            let len = encoded_len(payload.len(), cpl.is_some()) as usize + 8 * pad;
            let mut bytes = vec![0xAA; len];
            encode(&mut bytes, seed, Lsn(lsn), epoch, &sample(), cpl, &payload);
            let got = decode(&bytes, Lsn(lsn), seed).unwrap();
            prop_assert_eq!((got.cpl, got.payload, got.epoch, got.len, got.fields), (cpl, &payload[..], epoch, len as u64, sample()));
        }

        #[test]
        fn a_record_with_a_flipped_bit_is_refused(payload in prop::collection::vec(any::<u8>(), 0..100), at in any::<prop::sample::Index>(), bit in 0u8..8) {
            let len = encoded_len(payload.len(), true) as usize;
            let mut bytes = vec![0; len];
            encode(&mut bytes, 1, Lsn(4096), 1, &sample(), Some(Cpl::default()), &payload);
            bytes[at.index(len)] ^= 1 << bit;
            prop_assert!(decode(&bytes, Lsn(4096), 1).is_err());
        }

        #[test]
        fn decoding_arbitrary_bytes_does_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = decode(&bytes, Lsn(0), 0);
        }
    }

    #[test]
    #[should_panic(expected = "a delta has a record below it")]
    fn a_delta_without_an_image_is_not_written() {
        assert_readable(Lsn(8192), &RecordFields { prev: Lsn::NONE, ..sample() }, None);
    }

    #[test]
    #[should_panic(expected = "not durable before it is written")]
    fn a_record_with_a_vdl_above_itself_is_not_written() {
        assert_readable(Lsn(8192), &sample(), Some(Cpl { wall_us: 0, vdl: Lsn(8200) }));
    }
}
