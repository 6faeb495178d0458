//! The units that all modules share: log addresses ([`Lsn`]), page ids, slots and sets of slots, and the format's
//! constants.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::{Add, Sub};

/// A log sequence number: the byte address at which a record was first written. No address is used twice, and later
/// records have higher ones.
///
/// Positions in the log such as VCL and VDL are LSNs, too: they mean everything *below* the address. 0 means none.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Lsn(pub u64);

impl Lsn {
    /// No address: the first block of the address space is never written.
    pub const NONE: Lsn = Lsn(0);
    /// Above every address.
    pub const MAX: Lsn = Lsn(u64::MAX);

    /// The highest multiple of `unit` that is not above.
    pub(crate) fn floor(self, unit: u64) -> Lsn {
        Lsn(self.0 - self.0 % unit)
    }

    /// The lowest multiple of `unit` that is not below; `Lsn::MAX` if there is none.
    pub(crate) fn ceil(self, unit: u64) -> Lsn {
        Lsn(self.0.checked_next_multiple_of(unit).unwrap_or(u64::MAX))
    }

    pub(crate) fn is_none(self) -> bool {
        self.0 == 0
    }
}

impl Add<u64> for Lsn {
    type Output = Lsn;
    fn add(self, bytes: u64) -> Lsn {
        Lsn(self.0 + bytes)
    }
}

impl Sub<Lsn> for Lsn {
    type Output = u64;
    fn sub(self, earlier: Lsn) -> u64 {
        self.0 - earlier.0
    }
}

impl fmt::Display for Lsn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The number of a page, below 2^34. [`Mtr::alloc`](crate::Mtr::alloc) allocates new ones; page 0 always exists.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct PageId(pub u64);

impl PageId {
    /// Page 0, which always exists: a program keeps its root there.
    pub const ROOT: PageId = PageId(0);
    /// One more than the highest page ID.
    pub const LIMIT: u64 = 1 << 34;
}

impl fmt::Display for PageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The number of an epoch. Higher ones are newer.
///
/// Its upper bits count how often the volume was opened, and its lower 36 bits are random, so that two opens never share a
/// number, not even when an older copy of the volume was put back between them. Numbers below 2^36 have no random part: the
/// first epoch of a volume, and those of the first release.
///
/// It is shown as `5.9f3ac01b7`: the count, and the random part in hexadecimal. Without a random part it is shown as `5`.
///
/// ```
/// use quorate::EpochNumber;
/// assert_eq!(EpochNumber(5 << 36 | 0x9_f3ac_01b7).to_string(), "5.9f3ac01b7");
/// assert_eq!(EpochNumber(5).to_string(), "5");
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct EpochNumber(pub u64);

impl EpochNumber {
    /// Bits of the draw.
    const DRAW: u32 = 36;

    /// The number of the opening that follows `highest`, of any slot. Of `random` the lower bits count.
    pub(crate) fn after(highest: u64, random: u64) -> EpochNumber {
        let count = (highest >> EpochNumber::DRAW) + 1;
        EpochNumber(count << EpochNumber::DRAW | random & ((1 << EpochNumber::DRAW) - 1))
    }

    /// Whether a part of the number is random, so that no other epoch has it.
    pub(crate) fn is_drawn(self) -> bool {
        self.0 >> EpochNumber::DRAW > 0
    }
}

impl fmt::Display for EpochNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (count, draw) = (self.0 >> EpochNumber::DRAW, self.0 & ((1 << EpochNumber::DRAW) - 1));
        if count == 0 { write!(f, "{draw}") } else { write!(f, "{count}.{draw:09x}") }
    }
}

/// One of the six slots, each of which holds a copy of the log. AZ `k` holds slots `2k` and `2k + 1`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Slot(pub u8);

impl Slot {
    /// All six slots, in order.
    pub const ALL: [Slot; SLOTS] = [Slot(0), Slot(1), Slot(2), Slot(3), Slot(4), Slot(5)];

    /// The index of the directory (AZ) that holds the slot if there are three, from 0 to 2.
    pub fn az(self) -> usize {
        usize::from(self.0 / 2)
    }

    /// The index of the slot's directory among `count` of them. Without a third directory, the first also holds slot 4,
    /// and the second slot 5.
    #[doc(hidden)]
    pub fn az_among(self, count: usize) -> usize {
        if count == 2 && self.az() == 2 { self.index() % 2 } else { self.az() }
    }

    pub(crate) fn index(self) -> usize {
        usize::from(self.0)
    }
}

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The number of slots, and so of copies.
pub(crate) const SLOTS: usize = 6;

/// A set of slots.
#[derive(Clone, Copy, PartialEq, Eq, Default, Hash)]
pub(crate) struct SlotSet(u8);

impl SlotSet {
    pub const NONE: SlotSet = SlotSet(0);
    pub const ALL: SlotSet = SlotSet(0b11_1111);

    pub fn with(self, slot: Slot) -> SlotSet {
        SlotSet(self.0 | 1 << slot.0)
    }

    pub fn without(self, slot: Slot) -> SlotSet {
        SlotSet(self.0 & !(1 << slot.0))
    }

    pub fn insert(&mut self, slot: Slot) {
        *self = self.with(slot);
    }

    pub fn contains(self, slot: Slot) -> bool {
        self.0 >> slot.0 & 1 == 1
    }

    pub fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    pub fn union(self, other: SlotSet) -> SlotSet {
        SlotSet(self.0 | other.0)
    }

    pub fn and(self, other: SlotSet) -> SlotSet {
        SlotSet(self.0 & other.0)
    }

    /// The slots that are not in `other`.
    pub fn minus(self, other: SlotSet) -> SlotSet {
        SlotSet(self.0 & !other.0)
    }

    pub fn iter(self) -> impl Iterator<Item = Slot> {
        let mut left = self.0 & SlotSet::ALL.0;
        std::iter::from_fn(move || {
            let lowest = (left != 0).then(|| Slot(left.trailing_zeros() as u8))?;
            left &= left - 1;
            Some(lowest)
        })
    }
}

impl FromIterator<Slot> for SlotSet {
    fn from_iter<I: IntoIterator<Item = Slot>>(slots: I) -> SlotSet {
        slots.into_iter().fold(SlotSet::NONE, SlotSet::with)
    }
}

impl fmt::Debug for SlotSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter().map(|s| s.0)).finish()
    }
}

/// The constants of the format.
pub(crate) mod format {
    /// The format version of each superblock and lineage that this release writes. It reads lower ones, and refuses higher
    /// ones. Raise it with each change to stored data that the last release would misread.
    pub const VERSION: u32 = 6;
    /// The version of all that processes tell each other: requests, replies, the messages of members and of SQLite, and the
    /// shared log tail. A process refuses any other. Raise it with each change to one of them.
    pub const PROTOCOL: u32 = 2;
    /// LSN allocation limit: how far log writes may run ahead of VCL. A superblock with another value is refused.
    pub const LAL: u64 = 8 << 20;
    /// Frame: no group, and so no record, crosses a multiple of it. It is tiny in loom's models, because they check
    /// every 8 bytes of it.
    pub const FRAME: u64 = if cfg!(quorate_loom) { 512 } else { 1 << 20 };
    /// Extent: the unit of reclaiming. After a crash the next epoch begins at a multiple of it.
    pub const EXTENT: u64 = 64 << 20;
    /// The longest MTR in the log, group headers and fillers included: the ring holds it and a LAL.
    pub const MTR_MAX: u64 = 8 << 20;
    pub const BLOCK_MIN: u64 = if cfg!(quorate_loom) { 256 } else { 4 << 10 };
    /// The block of a volume with small blocks. Only groups have it: all else stays aligned to [`BLOCK_MIN`].
    pub const SMALL_BLOCK: u64 = if cfg!(quorate_loom) { 256 } else { 512 };
    pub const BLOCK_MAX: u64 = 64 << 10;
    pub const PAGE_MIN: u32 = 4 << 10;
    pub const PAGE_MAX: u32 = 64 << 10;
    pub const PG_DEFAULT: u64 = 10 << 30;
    /// The largest protection group. Its segments are files of this size, which all common file systems allow.
    pub const PG_MAX: u64 = 1 << 40;
    /// The most extents that the log may take in one copy: 64 TiB.
    pub const EXTENTS_MAX: u64 = 1 << 20;
    /// No address, epoch or version reaches this number: a larger one is damage, even in bytes whose checksum is right.
    /// So sums of an address and a length cannot overflow.
    pub const NUMBER_LIMIT: u64 = 3 << 62;
    /// Users' MTRs end below this address. The rest is for checkpoints, and for opens, each of which may begin in
    /// another extent.
    pub const LOG_END: u64 = NUMBER_LIMIT - (1 << 50);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_epoch_counts_up_and_draws() {
        const COUNT: u64 = 1 << 36;
        // (highest number so far, random bits, next number)
        for (highest, random, next) in [
            (0, 0, COUNT),
            // The first release counted by ones, and may open the volume in between.
            (7, 9, COUNT + 9),
            (COUNT - 1, 0, COUNT),
            (COUNT + 9, 3, 2 * COUNT + 3),
            (2 * COUNT - 1, u64::MAX, 3 * COUNT - 1),
            (format::NUMBER_LIMIT - 1, 5, format::NUMBER_LIMIT + 5),
        ] {
            assert_eq!(EpochNumber::after(highest, random), EpochNumber(next), "{highest} {random}");
            assert!(next > highest);
        }
    }
}
