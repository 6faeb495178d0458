//! One entry of the page table: where a page's newest record lies, and its depth, the number of deltas between that
//! record and the page's last full image.

use crate::base::lsn::Lsn;

/// Entries in a node of the page table.
pub const FANOUT: u64 = 2048;
/// The maximum chain depth that an entry can hold. Greater depths are stored as this value.
pub const ENTRY_DEPTH_MAX: u8 = 7;

/// The LSN of a page's newest record, with the record's depth in the low three bits, which are free because an LSN is a
/// multiple of 8.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PageEntry(u64);

impl PageEntry {
    pub fn new(lsn: Lsn, depth: u8) -> PageEntry {
        assert!(lsn.0.is_multiple_of(8), "the depth does not overwrite the address");
        PageEntry(lsn.0 | u64::from(depth.min(ENTRY_DEPTH_MAX)))
    }

    /// The entry in the form in which a page table leaf stores it.
    pub fn raw(self) -> u64 {
        self.0
    }

    pub fn from_raw(raw: u64) -> PageEntry {
        PageEntry(raw)
    }

    /// True if the entry's page does not exist.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub fn lsn(self) -> Lsn {
        Lsn(self.0 & !7)
    }

    /// The number of deltas since the page's last image. It is exact below [`ENTRY_DEPTH_MAX`], and otherwise a lower
    /// bound.
    pub fn depth(self) -> u8 {
        (self.0 & 7) as u8
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_holds_an_address_and_a_depth() {
        let e = PageEntry::new(Lsn(4096 + 8), 3);
        assert_eq!((e.lsn(), e.depth(), e.is_empty()), (Lsn(4104), 3, false));
        assert_eq!(PageEntry::new(Lsn(8), 200).depth(), ENTRY_DEPTH_MAX);
        assert!(PageEntry::default().is_empty());
    }
}
