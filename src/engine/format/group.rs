//! A group is the unit in which the log is written: whole blocks, with a header and then records back to back.
//!
//! This file encodes the header, and verifies whole groups: a group with one damaged record does not count as a copy.
//! No group crosses a multiple of [`format::FRAME`], so a reader finds each one inside one aligned mebibyte.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, format};
use crate::engine::format::record::{self, Record, RecordFault};
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

const MAGIC: [u8; 4] = *b"QGRP";

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct RawGroupHeader {
    crc: U32,
    magic: [u8; 4],
    lsn: U64,
    epoch: U64,
    /// Length of the whole group: a multiple of the block.
    len: U32,
    reserved: U32,
}

/// Length of a group's header.
pub const HEADER: usize = size_of::<RawGroupHeader>();

/// Writes the header of a group of `len` bytes at the beginning of `out`.
pub fn encode_header(out: &mut [u8], seed: u32, lsn: Lsn, epoch: u64, len: u64) {
    let mut raw = RawGroupHeader {
        crc: U32::ZERO,
        magic: MAGIC,
        lsn: U64::new(lsn.0),
        epoch: U64::new(epoch),
        len: U32::new(len as u32),
        reserved: U32::ZERO,
    };
    raw.crc = U32::new(checksum(seed, raw.as_bytes()));
    out[..HEADER].copy_from_slice(raw.as_bytes());
}

fn checksum(seed: u32, header: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new_with_initial(seed);
    crc.update(&header[4..HEADER]);
    crc.finalize()
}

/// A group header that verified.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GroupHeader {
    pub lsn: Lsn,
    pub len: u64,
    pub epoch: u64,
}

/// Decodes and checks the group header at the beginning of `bytes`, which were read at address `at`.
pub fn decode_header(bytes: &[u8], at: Lsn, seed: u32) -> Result<GroupHeader, RecordFault> {
    let (raw, _) = RawGroupHeader::read_from_prefix(bytes).map_err(|_| RecordFault::Short)?;
    if raw.magic != MAGIC {
        return Err(RecordFault::NotAGroup);
    }
    if checksum(seed, &bytes[..HEADER]) != raw.crc.get() {
        return Err(RecordFault::Checksum);
    }
    if raw.lsn.get() != at.0 {
        return Err(RecordFault::Misplaced(Lsn(raw.lsn.get())));
    }
    let len = u64::from(raw.len.get());
    if len == 0 || !len.is_multiple_of(format::SMALL_BLOCK) || at.0 % format::FRAME + len > format::FRAME {
        return Err(RecordFault::Length);
    }
    Ok(GroupHeader { lsn: at, len, epoch: raw.epoch.get() })
}

/// A valid group, as recovery needs it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GroupSummary {
    pub header: GroupHeader,
    /// The end of the group's last record that ends an MTR.
    pub cpl_end: Option<Lsn>,
    /// The highest VDL that a record of the group carries.
    pub vdl: Lsn,
}

/// Describes a group that does not verify. The VDLs stored in its undamaged records can still be trusted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GroupFault {
    pub fault: RecordFault,
    /// The address of the damaged record, or of the group.
    pub at: Lsn,
    /// The group's epoch, if its header verified.
    pub epoch: Option<u64>,
    /// The highest VDL that a valid record of the group carries.
    pub vdl: Lsn,
}

/// Verifies the header and every record of the group at the beginning of `bytes`, which were read at address `at`.
/// Calls `each` with each record, also if a later one turns out to be damaged.
pub fn verify<'a>(
    bytes: &'a [u8],
    at: Lsn,
    seed: u32,
    mut each: impl FnMut(Record<'a>),
) -> Result<GroupSummary, GroupFault> {
    let header =
        decode_header(bytes, at, seed).map_err(|fault| GroupFault { fault, at, epoch: None, vdl: Lsn::NONE })?;
    let mut summary = GroupSummary { header, cpl_end: None, vdl: Lsn::NONE };
    let broken = |vdl, fault, at| GroupFault { fault, at, epoch: Some(header.epoch), vdl };
    let Some(group) = bytes.get(..header.len as usize) else { return Err(broken(summary.vdl, RecordFault::Short, at)) };
    let mut pos = HEADER;
    while pos < group.len() {
        let here = at + pos as u64;
        let record = match record::decode(&group[pos..], here, seed) {
            Ok(r) if r.epoch == header.epoch => r,
            Ok(_) => return Err(broken(summary.vdl, RecordFault::Epoch, here)),
            Err(fault) => {
                seeded_bug!(SkipGroupCheck: return Ok(summary));
                summary.vdl = summary.vdl.max(vdl_after(group, pos, &header, seed));
                return Err(broken(summary.vdl, fault, here));
            }
        };
        if let Some(cpl) = record.cpl {
            summary.cpl_end = Some(record.end());
            summary.vdl = summary.vdl.max(cpl.vdl);
        }
        pos += record.len as usize;
        each(record);
    }
    Ok(summary)
}

/// The highest VDL in the valid records after the damaged record at `from`.
fn vdl_after(group: &[u8], from: usize, header: &GroupHeader, seed: u32) -> Lsn {
    let mut pos = from;
    let mut vdl = Lsn::NONE;
    while pos + record::HEADER <= group.len() {
        let here = header.lsn + pos as u64;
        // This loop looks for a record at every eighth byte, which would make checksums costly. So compute one only if
        // the supposed header holds its own address.
        if record::claimed_lsn(&group[pos..]) == Some(here)
            && let Ok(record) = record::decode(&group[pos..], here, seed)
            && record.epoch == header.epoch
        {
            if let Some(cpl) = record.cpl {
                vdl = vdl.max(cpl.vdl);
            }
            pos += record.len as usize;
        } else {
            pos += 8;
        }
    }
    vdl
}

/// Reads the address in a group header without verifying the header. Only a bug that tests inject on purpose needs
/// this.
#[cfg(quorate_bugs)]
pub fn claimed_lsn(bytes: &[u8]) -> Option<Lsn> {
    Some(Lsn(RawGroupHeader::read_from_prefix(bytes).ok()?.0.lsn.get()))
}

#[cfg(all(test, not(quorate_loom)))]
mod tests {
    use super::*;
    use crate::engine::format::record::{Cpl, RecordFields, RecordKind};

    const SEED: u32 = 7;

    fn group(at: Lsn) -> Vec<u8> {
        let mut bytes = vec![0; 4096];
        encode_header(&mut bytes, SEED, at, 3, 4096);
        let f = RecordFields { kind: RecordKind::Delta, page: 1, ..RecordFields::filler() };
        record::encode(&mut bytes[HEADER..HEADER + 72], SEED, at + HEADER as u64, 3, &f, None, b"hello");
        let cpl = Some(Cpl { wall_us: 1, vdl: Lsn(4096) });
        record::encode(&mut bytes[HEADER + 72..HEADER + 160], SEED, at + HEADER as u64 + 72, 3, &f, cpl, b"world");
        let from = HEADER + 160;
        record::encode(&mut bytes[from..], SEED, at + from as u64, 3, &RecordFields::filler(), None, &[]);
        bytes
    }

    #[test]
    fn a_group_is_valid_only_whole() {
        let at = Lsn(8192);
        let good = group(at);
        let mut records = 0;
        let sum = verify(&good, at, SEED, |_| records += 1).unwrap();
        assert_eq!((records, sum.cpl_end, sum.vdl), (3, Some(at + 192), Lsn(4096)));
        for byte in 0..4096 {
            let mut bad = good.clone();
            bad[byte] ^= 0x40;
            let broken = verify(&bad, at, SEED, |_| ()).unwrap_err();
            let hits_cpl = (HEADER + 72..HEADER + 160).contains(&byte);
            assert!(
                broken.epoch.is_none() || hits_cpl || broken.vdl == Lsn(4096),
                "the VDL of the records that are not damaged counts: {byte}"
            );
        }
    }

    #[test]
    fn a_group_is_whole_blocks_and_never_leaves_its_frame() {
        let at = Lsn(format::FRAME - 8192);
        for (len, is_one) in [(0, false), (100, false), (4096, true), (8192, true), (12288, false)] {
            let mut bytes = vec![0; HEADER];
            encode_header(&mut bytes, SEED, at, 1, len);
            let want = if is_one { Ok(GroupHeader { lsn: at, len, epoch: 1 }) } else { Err(RecordFault::Length) };
            assert_eq!(decode_header(&bytes, at, SEED), want, "{len}");
        }
    }

    #[test]
    fn each_fault_of_a_header_has_its_own_error() {
        let at = Lsn(8192);
        let good = group(at);
        let fault = |bytes: &[u8], at| decode_header(bytes, at, SEED).unwrap_err();
        assert_eq!(fault(&good[..HEADER - 1], at), RecordFault::Short);
        assert_eq!(fault(&good[HEADER..], at), RecordFault::NotAGroup);
        assert_eq!(decode_header(&good, at, SEED + 1), Err(RecordFault::Checksum), "a group of another volume");
        assert_eq!(fault(&good, at + 4096), RecordFault::Misplaced(at));
        let cut = verify(&good[..4000], at, SEED, |_| ()).unwrap_err();
        assert_eq!((cut.fault, cut.at, cut.epoch), (RecordFault::Short, at, Some(3)));
    }

    #[test]
    fn a_record_of_another_epoch_breaks_the_group() {
        let at = Lsn(8192);
        let second = HEADER + 72;
        let mut bytes = group(at);
        let cpl = Some(Cpl { wall_us: 1, vdl: Lsn(6000) });
        record::encode(&mut bytes[second..second + 88], SEED, at + second as u64, 4, &RecordFields::filler(), cpl, b"");
        let broken = verify(&bytes, at, SEED, |_| ()).unwrap_err();
        let want = GroupFault { fault: RecordFault::Epoch, at: at + second as u64, epoch: Some(3), vdl: Lsn::NONE };
        assert_eq!(broken, want);
        // Its VDL does not count for the group either, when the first record is damaged.
        bytes[HEADER + 70] ^= 1;
        assert_eq!(verify(&bytes, at, SEED, |_| ()).unwrap_err().vdl, Lsn::NONE);
    }
}
