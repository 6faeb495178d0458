//! The targets `fragment_bytes` and `fragments`: any bytes as a fragment, and a small stripe through both codes.

use crate::base::lsn::{Lsn, SLOTS, Slot};
use crate::engine::format::erasure_code::{CELL, ErasureCode};
use crate::engine::format::stripe::{BUFFER, PAYLOAD, STRIPE, SizedHeader, StripeHeader};
use arbitrary::Unstructured;
use std::ops::Range;

const SEED: u32 = 0x0BAD_CAFE;

/// A stripe of 64 KiB: it has up to nine columns, and may be flat.
type SmallHeader = SizedHeader<16>;
const LEN: usize = SmallHeader::LEN;

/// Reads the input as a fragment of a stripe of the real size.
pub fn fragment_bytes(data: &[u8]) {
    decode_anything(data);
    decode_anything(&with_header_checksum(data));
}

/// Reads the input as a stripe's contents, and as damage that the code must survive.
pub fn fragments(data: &[u8]) {
    // Only a choice from nothing fails. Input that has run out gives defaults.
    round_trip(&mut Unstructured::new(data)).unwrap();
}

/// Puts the checksum right for the header of the first fragment.
fn with_header_checksum(data: &[u8]) -> Vec<u8> {
    let mut bytes = data.to_vec();
    bytes.resize(data.len().max(CELL), 0);
    let mut crc = crc32fast::Hasher::new_with_initial(SEED);
    crc.update(&[&bytes[8..16], &bytes[20..24], &[bytes[16], 0, 0, 0], &bytes[..PAYLOAD]].concat());
    bytes[PAYLOAD..CELL].copy_from_slice(&crc.finalize().to_le_bytes());
    bytes
}

fn decode_anything(bytes: &[u8]) {
    let Some(header) = StripeHeader::decode(bytes, Lsn(0), SEED, Slot(0)) else { return };
    let lost = header.decode_all(&[Some(bytes); SLOTS], &mut vec![0; BUFFER]);
    assert_eq!(lost.len(), header.columns, "the cells of one slot count for others");
    let from = crc32fast::hash(bytes) as usize % StripeHeader::LEN;
    read_range(&header, [bytes; SLOTS], from..StripeHeader::LEN.min(from + bytes.len()));
}

/// Reads from the data fragments alone, as a healthy read does.
fn read_range<const BLOCKS: usize>(
    header: &SizedHeader<BLOCKS>,
    fragments: [&[u8]; SLOTS],
    range: Range<usize>,
) -> Vec<u8> {
    let mut read = Vec::new();
    for run in header.runs(range.clone()) {
        assert!(run.cells().end <= header.fragment_len());
        run.extract(fragments[header.slot_of(run.fragment).index()].get(run.cells()).unwrap_or_default(), &mut read);
    }
    read.resize(range.len(), 0);
    header.expand(range, &mut read);
    read
}

fn round_trip(choices: &mut Unstructured<'_>) -> arbitrary::Result<()> {
    let code = *choices.choose(&[ErasureCode::TwoOfSix, ErasureCode::ThreeOfSix])?;
    let at = Lsn(u64::from(choices.arbitrary::<u8>()?) * STRIPE);
    let mut input = vec![0; LEN];
    if choices.arbitrary::<u8>()? == b'F' {
        input.fill(0xA5);
    }
    let mut ranges = Vec::new();
    for _ in 0..choices.int_in_range(0..=15u8)? {
        let from = choices.choose_index(LEN)?;
        let range = from..LEN.min(from + usize::from(choices.arbitrary::<u16>()?) % (3 * CELL));
        let pattern: [u8; 7] = choices.arbitrary()?;
        input[range.clone()].copy_from_slice(&pattern.repeat(range.len().div_ceil(pattern.len()))[..range.len()]);
        ranges.push(range.start.saturating_sub(100)..LEN.min(range.end + 100));
    }
    let header = SmallHeader::of(at, code, SEED, &input);
    let mut fragments = header.encode_all(&input);
    for slot in Slot::ALL {
        assert_eq!(SmallHeader::decode(&fragments[slot.index()], at, SEED, slot).as_ref(), Some(&header));
    }
    for range in ranges {
        assert!(read_range(&header, fragments.each_ref().map(Vec::as_slice), range.clone()) == input[range]);
    }
    for cell in 1..=header.columns {
        let slots: u8 = choices.arbitrary()?;
        for slot in (0..SLOTS).filter(|slot| slots >> slot & 1 == 0).take(SLOTS - code.data()) {
            fragments[slot][cell * CELL + choices.choose_index(CELL)?] ^= choices.int_in_range(1..=255u8)?;
        }
    }
    let mut decoded = vec![0; SmallHeader::BUFFER];
    let lost = header.decode_all(&fragments.each_ref().map(|fragment| Some(&fragment[..])), &mut decoded);
    assert!(lost.is_empty() && decoded[..LEN] == input, "lost columns: {lost:?}");
    Ok(())
}
