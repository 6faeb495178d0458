//! Allocates page ids. An id is reused after its page was freed, or when the MTR that took it ends without using it.
//!
//! Free ids are remembered only in memory: the first ones in a stack, and those of a large removal in a bitmap. The
//! page table is not searched for others, so an id that is free at a close or a rewind is not allocated again.

use crate::base::lsn::PageId;
use crate::error::WriteError;
use std::collections::BTreeMap;

/// The maximum number of ids in the stack of free page ids.
const FREE_MAX: usize = 64 << 10;
/// The maximum number of words in the bitmap of free page ids. They take about 16 MiB, and hold up to 33 million ids.
const WORDS_MAX: usize = 512 << 10;

#[derive(Debug, Default)]
pub struct Alloc {
    /// The lowest page id above all that were ever allocated.
    next: u64,
    free: Vec<PageId>,
    /// Further free page ids, as a bitmap. The word at key `k` has a bit for each of the 64 ids from `64 * k` on, and
    /// is never zero.
    more_free: BTreeMap<u64, u64>,
    /// Counts rewinds. A page id that was allocated before a rewind may be in use in the restored state.
    timeline: u64,
}

impl Alloc {
    pub fn new(next: u64) -> Alloc {
        Alloc { next: next.max(1), ..Alloc::default() }
    }

    /// Allocates a page id. No other caller gets the id until it is given back or its page is freed.
    pub fn take(&mut self) -> Result<PageId, WriteError> {
        if let Some(id) = self.free.pop() {
            return Ok(id);
        }
        if !self.more_free.is_empty()
            && let Some(id) = self.take_from_bitmap()
        {
            return Ok(id);
        }
        if self.next >= PageId::LIMIT {
            return Err(WriteError::OutOfPages);
        }
        self.next += 1;
        Ok(PageId(self.next - 1))
    }

    /// Releases the ids of pages that an MTR did not use, or has freed. They are ignored if `timeline` shows that the
    /// MTR began before a rewind.
    pub fn give_back(&mut self, ids: impl IntoIterator<Item = PageId>, timeline: u64) {
        if timeline != self.timeline {
            return;
        }
        for id in ids {
            if self.free.len() < FREE_MAX {
                self.free.push(id);
            } else {
                self.add_to_bitmap(id);
            }
        }
    }

    #[cold]
    fn take_from_bitmap(&mut self) -> Option<PageId> {
        let mut word = self.more_free.first_entry()?;
        let bit = word.get().trailing_zeros();
        let id = PageId(64 * word.key() + u64::from(bit));
        *word.get_mut() &= !(1 << bit);
        if *word.get() == 0 {
            word.remove();
        }
        Some(id)
    }

    #[cold]
    fn add_to_bitmap(&mut self, id: PageId) {
        let key = id.0 / 64;
        if self.more_free.len() < WORDS_MAX || self.more_free.contains_key(&key) {
            *self.more_free.entry(key).or_default() |= 1 << (id.0 % 64);
        }
    }

    /// Marks a page id as used that the caller chose itself.
    pub fn is_used(&mut self, id: PageId) {
        self.next = self.next.max(id.0 + 1);
    }

    /// Forgets the free page ids, because they may be in use again after a rewind. Ids that were allocated before the
    /// rewind stay taken.
    pub fn reset_after_rewind(&mut self) {
        self.free.clear();
        self.more_free.clear();
        self.timeline += 1;
    }

    /// One more than the highest page id that was ever allocated.
    pub fn next(&self) -> u64 {
        self.next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ids_of_a_large_removal_are_reused_once_each_unless_a_rewind_follows() {
        let count = FREE_MAX + 1000;
        let mut alloc = Alloc::new(1);
        let take_all = |alloc: &mut Alloc| Vec::from_iter((0..count).map(|_| alloc.take().unwrap()));
        let first = take_all(&mut alloc);
        alloc.give_back(first.iter().rev().copied(), 0);
        let mut second = take_all(&mut alloc);
        second.sort();
        assert!(first == second);
        assert_eq!(alloc.take().unwrap(), PageId(count as u64 + 1));
        alloc.give_back(second, 0);
        alloc.reset_after_rewind();
        assert_eq!(alloc.take().unwrap(), PageId(count as u64 + 2));
    }
}
