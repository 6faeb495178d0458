//! Compressed (packed) payloads: the uncompressed length, followed by one LZ4 block.

use crate::base::lsn::format;
use bytes::Bytes;
use lz4_flex::block;
use std::ops::Range;

/// The shortest payload that is compressed. Shorter ones save too little for the time it takes.
pub const LEN_MIN: usize = 1024;
/// The longest payload that is compressed.
const LEN_MAX: usize = format::PAGE_MAX as usize;
/// An LZ4 block must end with this many literal bytes.
const LAST_LITERALS: usize = 5;
/// The search for a payload's longest run of zeros advances this many bytes at a time.
const STEP: usize = 32;

/// Compresses a payload. Returns `None` unless that saves an eighth.
pub fn pack(plain: &[u8]) -> Option<Bytes> {
    if !(LEN_MIN..=LEN_MAX).contains(&plain.len()) {
        return None;
    }
    let packed = block::compress_prepend_size(plain);
    (packed.len() <= plain.len() - plain.len() / 8).then(|| packed.into_boxed_slice().into())
}

/// Compresses only the payload's longest run of zeros. That is very fast, and the result's length reveals nothing about
/// the other bytes. Returns `None` unless the run is an eighth of the payload.
pub fn without_zeros(plain: &[u8]) -> Option<Bytes> {
    if !(LEN_MIN..=LEN_MAX).contains(&plain.len()) {
        return None;
    }
    let zeros = longest_zeros(&plain[..plain.len() - LAST_LITERALS]);
    if zeros.len() < plain.len() / 8 {
        return None;
    }
    // The first zero is a literal, and a match at distance 1 repeats it. LZ4 stores a match's length minus 4.
    let before = &plain[..=zeros.start];
    let repeated = zeros.len() - 1 - 4;
    let after = &plain[zeros.end..];
    let mut packed = Vec::with_capacity(plain.len() - zeros.len() + plain.len() / 255 + 16);
    packed.extend((plain.len() as u32).to_le_bytes());
    packed.push((before.len().min(15) << 4 | 15) as u8);
    push_long_length(&mut packed, before.len());
    packed.extend_from_slice(before);
    packed.extend(1_u16.to_le_bytes());
    push_long_length(&mut packed, repeated);
    packed.push((after.len().min(15) << 4) as u8);
    push_long_length(&mut packed, after.len());
    packed.extend_from_slice(after);
    Some(packed.into())
}

/// Whether full compression saves at least an eighth compared with [`without_zeros`], which only omits the longest run
/// of zeros. `plain` is the original payload, and `packed` is its fully compressed form.
pub fn saves_more_than_zeros(plain: &[u8], packed: &[u8]) -> bool {
    let left = plain.len() - longest_zeros(plain).len();
    packed.len() <= left - left / 8
}

/// The longest run of zeros, in steps of [`STEP`] bytes.
fn longest_zeros(bytes: &[u8]) -> Range<usize> {
    let mut longest = 0..0;
    let mut from = 0;
    for (i, step) in bytes.as_chunks::<STEP>().0.iter().enumerate() {
        let end = (i + 1) * STEP;
        if *step != [0; STEP] {
            from = end;
        } else if end - from > longest.len() {
            longest = from..end;
        }
    }
    longest
}

/// Appends the part of a length that does not fit the four bits of LZ4's token.
fn push_long_length(packed: &mut Vec<u8>, len: usize) {
    if let Some(rest) = len.checked_sub(15) {
        packed.resize(packed.len() + rest / 255, 255);
        packed.push((rest % 255) as u8);
    }
}

/// Decompresses a payload. Returns `None` if `packed` is invalid.
pub fn unpack(packed: &[u8]) -> Option<Bytes> {
    let (len, block) = block::uncompressed_size(packed).ok().filter(|(len, _)| *len <= LEN_MAX)?;
    let plain = with_zeros(block, len).or_else(|| block::decompress(block, len).ok());
    plain.filter(|plain| plain.len() == len).map(Bytes::from)
}

/// Decodes an LZ4 length from the token's four bits `short`, consuming any continuation bytes from `block`.
fn take_length(block: &mut &[u8], short: u8) -> Option<usize> {
    if short < 15 {
        return Some(short.into());
    }
    let full = block.iter().take_while(|byte| **byte == 255).count();
    Some(15 + 255 * full + usize::from(block.split_off(..=full)?[full]))
}

/// A fast decoder for blocks made by [`without_zeros`], which returns `None` for other blocks. The general decoder
/// writes a run of zeros byte by byte.
fn with_zeros(mut block: &[u8], len: usize) -> Option<Vec<u8>> {
    let token = *block.split_off_first()?;
    let before = take_length(&mut block, token >> 4).and_then(|len| block.split_off(..len))?;
    block = block.strip_prefix(&[1, 0])?;
    if !before.ends_with(&[0]) {
        return None;
    }
    let zeros = take_length(&mut block, token & 15)? + 4;
    let token = *block.split_off_first()?;
    if take_length(&mut block, token >> 4)? != block.len() || before.len() + zeros + block.len() != len {
        return None;
    }
    let mut plain = Vec::with_capacity(len);
    plain.extend_from_slice(before);
    plain.resize(before.len() + zeros, 0);
    plain.extend_from_slice(block);
    Some(plain)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn the_layout_is_a_length_and_an_lz4_block() {
        let packed = [&[20, 0, 0, 0][..], &[0x1A, b'a', 1, 0], &[0x50], b"bcdef"].concat();
        assert_eq!(unpack(&packed).unwrap(), b"aaaaaaaaaaaaaaabcdef"[..]);
        for wrong_length in [19, 21, u32::MAX] {
            assert_eq!(unpack(&[&wrong_length.to_le_bytes(), &packed[4..]].concat()), None);
        }
    }

    proptest! {
        #[test]
        fn a_run_of_zeros_is_left_out_anywhere(
            mut page in prop::collection::vec(1..=255_u8, 4096),
            from in prop_oneof![Just(0), 0..4096_usize],
            len in 0..5000_usize,
        ) {
            let to = page.len().min(from + len);
            page[from..to].fill(0);
            match without_zeros(&page) {
                Some(packed) => {
                    prop_assert!(packed.len() < 4096 - (to - from) + 3 * STEP + 8);
                    prop_assert_eq!(&unpack(&packed).unwrap()[..], &page[..]);
                }
                None => prop_assert!(to - from < 4096 / 8 + 3 * STEP),
            }
        }

        #[test]
        fn zeros_at_the_end_cost_little(mut page in prop::collection::vec(any::<u8>(), 0..3000)) {
            prop_assert_eq!(pack(&page), None);
            let used = page.len();
            page.resize(4096, 0);
            let packed = pack(&page).unwrap();
            prop_assert!(packed.len() < used + 100);
            prop_assert_eq!(&unpack(&packed).unwrap()[..], &page[..]);
            prop_assert_eq!(unpack(&packed[..packed.len() - 1]), None);
        }
    }
}
