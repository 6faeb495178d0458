//! Allocates page ids. An id is reused after its page was freed, or when the MTR that took it ends without using it.
//!
//! Free ids are remembered only in memory. The page table is not searched for others, so an id that is forgotten at a
//! close, a rewind or `FREE_MAX` is not allocated again.

use crate::base::lsn::PageId;
use crate::error::WriteError;

/// The most free ids that are remembered.
const FREE_MAX: usize = 64 << 10;

#[derive(Debug, Default)]
pub struct Alloc {
    /// The lowest id above all ids that were ever allocated.
    next: u64,
    free: Vec<PageId>,
    /// Counts rewinds. An id that was taken before a rewind may be in use in the restored state.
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

    /// Releases ids that an MTR did not use, or whose pages it freed. They are ignored if `timeline` predates a rewind.
    pub fn give_back(&mut self, ids: impl IntoIterator<Item = PageId>, timeline: u64) {
        for id in ids {
            if self.free.len() < FREE_MAX && timeline == self.timeline {
                self.free.push(id);
            }
        }
    }

    /// Marks a page id as used that the caller chose itself.
    pub fn is_used(&mut self, id: PageId) {
        self.next = self.next.max(id.0 + 1);
    }

    /// Forgets the free ids, which may be in use again after a rewind. Ids that were allocated earlier stay taken.
    pub fn reset_after_rewind(&mut self) {
        self.free.clear();
        self.timeline += 1;
    }

    /// One more than the highest id that was ever given out.
    pub fn next(&self) -> u64 {
        self.next
    }
}
