//! The payload of a delta: bytes for one range of a page, or for several.
//!
//! For a single range, the payload is just the bytes, and the record's `offset` says where they go. For several, the
//! payload starts with a table of the ranges, and the record's `ranges` says how many there are.

use crate::engine::format::record::RecordFields;
use bytes::{BufMut, Bytes, BytesMut};
use zerocopy::little_endian::U16;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// A change of some bytes of a page, as a delta holds it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Patch {
    /// If the patch changes just one byte range, the offset of that range in the page. Otherwise 0.
    pub offset: u32,
    /// The number of byte ranges that the patch changes in its page, or 0 if it changes just one range.
    pub ranges: u32,
    /// The new bytes, preceded by the table of ranges if there are several.
    pub payload: Bytes,
}

/// An entry in a patch's table of ranges. 16 bits suffice, because one of several ranges is shorter than a 64 KiB page.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct RawPatchRange {
    offset: U16,
    len: U16,
}

const RANGE: usize = size_of::<RawPatchRange>();

/// Why ranges cannot be one patch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WrongRanges {
    /// The range at this offset, with this length, goes past the page's end.
    Outside(u32, usize),
    /// A range begins (at the first offset) before the previous range ends (at the second offset).
    Order(u32, u32),
}

impl Patch {
    /// A patch of one range.
    pub fn one(offset: u32, bytes: &[u8]) -> Patch {
        Patch { offset, ranges: 0, payload: Bytes::copy_from_slice(bytes) }
    }

    /// A patch of ranges in ascending order, each with its offset in the page. Empty ones are left out.
    pub fn several(page_size: u32, ranges: &[(u32, &[u8])]) -> Result<Patch, WrongRanges> {
        let mut end = 0;
        let mut len = 0;
        for (offset, bytes) in ranges {
            if *offset as usize + bytes.len() > page_size as usize {
                return Err(WrongRanges::Outside(*offset, bytes.len()));
            }
            if *offset < end {
                return Err(WrongRanges::Order(*offset, end));
            }
            end = offset + bytes.len() as u32;
            len += bytes.len();
        }
        let ranges = || ranges.iter().filter(|(_, bytes)| !bytes.is_empty());
        let count = ranges().count();
        if count < 2 {
            let Some((offset, bytes)) = ranges().next() else { return Ok(Patch::default()) };
            return Ok(Patch::one(*offset, bytes));
        }
        let mut payload = BytesMut::with_capacity(count * RANGE + len);
        for (offset, bytes) in ranges() {
            payload.put_u16_le(*offset as u16);
            payload.put_u16_le(bytes.len() as u16);
        }
        for (_, bytes) in ranges() {
            payload.put_slice(bytes);
        }
        Ok(Patch { offset: 0, ranges: count as u32, payload: payload.freeze() })
    }

    /// The patch that a delta with these fields and this payload holds.
    pub fn of(fields: &RecordFields, payload: Bytes) -> Patch {
        Patch { offset: fields.offset, ranges: fields.ranges, payload }
    }

    /// The page offset at which the last changed range ends.
    pub fn end(&self) -> usize {
        match table(self.ranges, &self.payload) {
            None => self.offset as usize + self.payload.len(),
            Some((ranges, _)) => ranges.last().map_or(0, |r| r.end()),
        }
    }

    /// Calls `each` with every range of page offsets that the patch changes.
    pub fn each_range(&self, mut each: impl FnMut(std::ops::Range<usize>)) {
        match table(self.ranges, &self.payload) {
            None => each(self.offset as usize..self.end()),
            Some((ranges, _)) => {
                for range in ranges {
                    each(range.offset.get() as usize..range.end());
                }
            }
        }
    }

    /// Applies the patch to `page`, which must be at least [`Patch::end`] bytes long.
    pub fn apply(&self, page: &mut [u8]) {
        let Some((ranges, mut bytes)) = table(self.ranges, &self.payload) else {
            let at = self.offset as usize;
            return page[at..at + self.payload.len()].copy_from_slice(&self.payload);
        };
        for range in ranges {
            let (own, rest) = bytes.split_at(range.len());
            page[range.offset.get() as usize..range.end()].copy_from_slice(own);
            bytes = rest;
        }
    }
}

/// Whether `payload` is a table of `ranges` nonempty, ascending, disjoint ranges, followed by exactly their bytes.
/// Always true for a single range.
pub fn is_valid(ranges: u32, payload: &[u8]) -> bool {
    if ranges == 0 {
        return true;
    }
    let Some((table, bytes)) = table(ranges, payload) else { return false };
    let in_order = table.windows(2).all(|two| two[0].end() <= two[1].offset.get() as usize);
    ranges > 1
        && in_order
        && table.iter().all(|r| r.len() > 0)
        && table.iter().map(RawPatchRange::len).sum::<usize>() == bytes.len()
}

/// Splits a delta's payload into the list of changed ranges and their new bytes. Returns `None` if the delta has a
/// single range, or if the payload is too short.
fn table(ranges: u32, payload: &[u8]) -> Option<(&[RawPatchRange], &[u8])> {
    if ranges == 0 {
        return None;
    }
    <[RawPatchRange]>::ref_from_prefix_with_elems(payload, ranges as usize).ok()
}

impl RawPatchRange {
    fn len(&self) -> usize {
        self.len.get() as usize
    }

    fn end(&self) -> usize {
        self.offset.get() as usize + self.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn ranges_must_be_in_order_and_within_the_page() {
        use WrongRanges::{Order, Outside};
        let several = |ranges: &[(u32, &[u8])]| Patch::several(4096, ranges).map(|p| (p.offset, p.ranges, p.payload));
        let plain = |offset, bytes: &'static [u8]| Ok((offset, 0, Bytes::from_static(bytes)));
        for (ranges, want) in [
            (&[][..], plain(0, b"")),
            (&[(9, &b""[..])], plain(0, b"")),
            (&[(9, b"ab")], plain(9, b"ab")),
            (&[(1, b""), (4094, b"ab"), (4096, b"")], plain(4094, b"ab")),
            (&[(1, b"ab"), (3, b"c")], Ok((0, 2, Bytes::from_static(b"\x01\0\x02\0\x03\0\x01\0abc")))),
            (&[(1, b"ab"), (2, b"c")], Err(Order(2, 3))),
            (&[(5, b"a"), (2, b"c")], Err(Order(2, 6))),
            (&[(1, b"ab"), (4095, b"cd")], Err(Outside(4095, 2))),
            (&[(u32::MAX, b"ab")], Err(Outside(u32::MAX, 2))),
        ] {
            assert_eq!(several(ranges), want, "{ranges:?}");
        }
    }

    #[test]
    fn a_payload_with_a_wrong_table_is_refused() {
        for (name, ranges, payload, want) in [
            ("one range", 0, &b"any"[..], true),
            ("two ranges that touch", 2, b"\x01\0\x02\0\x03\0\x01\0abc", true),
            ("the last two bytes of the largest page", 2, b"\xfe\xff\x01\0\xff\xff\x01\0ab", true),
            ("a table of one range", 1, b"\x01\0\x02\0ab", false),
            ("a short table", 2, b"\x01\0\x02\0\x03\0\x01", false),
            ("more ranges than any payload has", u32::MAX, b"\x01\0\x02\0\x03\0\x01\0abc", false),
            ("an overlap", 2, b"\x01\0\x02\0\x02\0\x01\0abc", false),
            ("an empty range", 2, b"\x01\0\x00\0\x02\0\x01\0a", false),
            ("a byte too few", 2, b"\x01\0\x02\0\x03\0\x01\0ab", false),
            ("a byte too many", 2, b"\x01\0\x02\0\x03\0\x01\0abcd", false),
        ] {
            assert_eq!(is_valid(ranges, payload), want, "{name}");
        }
    }

    proptest! {
        #[test]
        fn several_ranges_change_what_single_patches_change(
            mut cuts in prop::collection::btree_set(0u32..=65_536, 0..12), fill in any::<u8>()
        ) {
            let mut ranges = Vec::new();
            while let (Some(from), Some(to)) = (cuts.pop_first(), cuts.pop_first()) {
                ranges.push((from, vec![fill.wrapping_add(from as u8); (to - from) as usize]));
            }
            let borrowed: Vec<(u32, &[u8])> = ranges.iter().map(|(at, bytes)| (*at, &bytes[..])).collect();
            let patch = Patch::several(65_536, &borrowed).unwrap();
            let (mut got, mut want) = (vec![fill; 65_536], vec![fill; 65_536]);
            patch.apply(&mut got);
            ranges.iter().for_each(|(at, bytes)| Patch::one(*at, bytes).apply(&mut want));
            prop_assert!(got == want);
            prop_assert!(is_valid(patch.ranges, &patch.payload));
            prop_assert_eq!(patch.end(), ranges.last().map_or(0, |(at, bytes)| *at as usize + bytes.len()));
        }
    }
}
