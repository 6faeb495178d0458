//! Gives out page ids. An id is given out again after its page was freed, or when the MTR that took it ends without
//! using it.
//!
//! The page table is the truth: an empty entry is a free id. This is a cache of free ids, so that most need no search
//! there.

use crate::base::lsn::PageId;
use crate::error::WriteError;

/// Free ids that are remembered. Others are found again by a scan of the table.
const FREE_MAX: usize = 64 << 10;

#[derive(Debug, Default)]
pub struct Alloc {
    /// This id and all higher ones were never given out.
    next: u64,
    free: Vec<PageId>,
    /// Counts rewinds. An id that was taken before one may be a page of the state after it.
    timeline: u64,
}

impl Alloc {
    pub fn new(next: u64) -> Alloc {
        Alloc { next: next.max(1), ..Alloc::default() }
    }

    /// An id that is given to no other caller until it is given back or its page is freed.
    pub fn take(&mut self) -> Result<PageId, WriteError> {
        if let Some(id) = self.free.pop() {
            return Ok(id);
        }
        if self.next >= PageId::LIMIT {
            return Err(WriteError::OutOfPages);
        }
        self.next += 1;
        Ok(PageId(self.next - 1))
    }

    /// The ids are free, because an MTR of `timeline` did not use them or freed their pages.
    pub fn give_back(&mut self, ids: impl IntoIterator<Item = PageId>, timeline: u64) {
        for id in ids {
            if self.free.len() < FREE_MAX && timeline == self.timeline {
                self.free.push(id);
            }
        }
    }

    /// A page was written whose id the caller chose.
    pub fn is_used(&mut self, id: PageId) {
        self.next = self.next.max(id.0 + 1);
    }

    /// The volume was rewound, and free ids may be pages again. Ids that were given out before stay taken.
    pub fn reset_after_rewind(&mut self) {
        self.free.clear();
        self.timeline += 1;
    }

    /// One more than the highest id that was ever given out.
    pub fn next(&self) -> u64 {
        self.next
    }
}
