//! An LSN and a checksum of its history, in one number that a program can save.
//!
//! From the top, the number has the bits `01`, six bits for the position of the address's highest one, the address's
//! lower bits, and in the remaining bits the checksum. So it fits an `i64`, and a later state has a higher number.

use crate::base::lsn::Lsn;
use std::cmp::Ordering;
use std::fmt;

const MARK: u64 = 1 << 62;
/// The bits that the address and the checksum share.
const SHARED: u32 = 56;

/// The position of a [`Watch`](crate::Watch): an LSN, tagged with the history that it belongs to.
///
/// After a restore, in a clone or fork, or on a promoted standby, the same LSN may identify a different state. A tagged LSN
/// is refused there, unless both histories share that state. Save the number, and pass it to any call that takes a
/// [`Point`](crate::Point), as `TaggedLsn(number)` or `Lsn(number)`.
///
/// The number is not an address. To compare it with a commit's LSN, compare the values themselves, or call [`lsn`](Self::lsn).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct TaggedLsn(pub u64);

impl TaggedLsn {
    /// Tags `lsn` with as many bits of `checksum` as it leaves room for.
    pub(crate) fn new(lsn: Lsn, checksum: u32) -> TaggedLsn {
        let Some(top) = lsn.0.checked_ilog2().filter(|top| *top < SHARED) else { return TaggedLsn(lsn.0) };
        let room = SHARED - top;
        TaggedLsn(MARK | u64::from(top) << SHARED | (lsn.0 ^ 1 << top) << room | (u64::from(checksum) % (1 << room)))
    }

    /// The address, without the tag.
    pub fn lsn(self) -> Lsn {
        match (self.0 ^ MARK) >> SHARED {
            top if top < u64::from(SHARED) => Lsn(1 << top | (self.0 % (1 << SHARED)) >> (u64::from(SHARED) - top)),
            _ => Lsn(self.0),
        }
    }
}

impl fmt::Display for TaggedLsn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl PartialEq<Lsn> for TaggedLsn {
    fn eq(&self, other: &Lsn) -> bool {
        self.partial_cmp(other) == Some(Ordering::Equal)
    }
}

impl PartialEq<TaggedLsn> for Lsn {
    fn eq(&self, other: &TaggedLsn) -> bool {
        other == self
    }
}

impl PartialOrd<Lsn> for TaggedLsn {
    /// `other` may be a saved number that has a tag itself.
    fn partial_cmp(&self, other: &Lsn) -> Option<Ordering> {
        Some(self.lsn().cmp(&TaggedLsn(other.0).lsn()))
    }
}

impl PartialOrd<TaggedLsn> for Lsn {
    fn partial_cmp(&self, other: &TaggedLsn) -> Option<Ordering> {
        other.partial_cmp(self).map(Ordering::reverse)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_tag_keeps_the_address_and_the_order(bits: [u64; 2], shifts in [2..64u32, 2..64u32], checksums: [u32; 2]) {
            let lsns = [0, 1].map(|n| Lsn(bits[n] >> shifts[n]));
            let tagged = [0, 1].map(|n| TaggedLsn::new(lsns[n], checksums[n]));
            prop_assert_eq!(tagged.map(TaggedLsn::lsn), lsns);
            prop_assert!(i64::try_from(tagged[0].0).is_ok());
            prop_assert_eq!(tagged[0].partial_cmp(&lsns[1]), lsns[0].partial_cmp(&lsns[1]));
            if lsns[0] < lsns[1] && lsns[1].0 < 1 << SHARED {
                prop_assert!(tagged[0] < tagged[1]);
            }
        }
    }
}
