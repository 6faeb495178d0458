//! Caches page-table entries that were recently looked up, by page. Threads that read the same page share no lock and
//! no reference count: a lookup writes to no shared memory.
//!
//! It is a small table of sequence locks (Boehm, *Can Seqlocks Get Along With Programming Language Memory Models?*,
//! MSPC 2012). One checkpoint's page table never changes, so a cached entry that was read consistently stays right as
//! long as that page table is used.

use crate::base::lsn::PageId;
use crate::base::sync::atomic::{AtomicU64, Ordering, fence};

/// The number of cache entries, of 24 bytes each. It is small under cargo-fuzz, where initializing a large cache would
/// take longer than running one input.
const SLOTS: usize = if cfg!(quorate_loom) {
    1
} else if cfg!(fuzzing) {
    16
} else {
    16 << 10
};

/// No page has this id.
const NO_PAGE: u64 = u64::MAX;

/// A cache of page table entries for one version of the table. Entries are encoded as in the table's leaves.
pub struct EntryCache(Box<[CacheSlot]>);

struct CacheSlot {
    /// A sequence number that is odd while a thread writes `page` and `entry`.
    sequence: AtomicU64,
    page: AtomicU64,
    entry: AtomicU64,
}

impl Default for EntryCache {
    fn default() -> EntryCache {
        let slot =
            |_| CacheSlot { sequence: AtomicU64::new(0), page: AtomicU64::new(NO_PAGE), entry: AtomicU64::new(0) };
        EntryCache((0..SLOTS).map(slot).collect())
    }
}

impl EntryCache {
    fn slot(&self, page: PageId) -> &CacheSlot {
        &self.0[page.0 as usize % SLOTS]
    }

    /// The page's entry, if it is cached. `Some(0)` means that the page table has no entry for the page.
    pub fn get(&self, page: PageId) -> Option<u64> {
        let slot = self.slot(page);
        let sequence = slot.sequence.load(Ordering::Acquire);
        let cached_page = slot.page.load(Ordering::Relaxed);
        let entry = slot.entry.load(Ordering::Relaxed);
        // The page id and the entry just read belong together if no thread has begun to write since the first load of
        // `sequence`.
        fence(Ordering::Acquire);
        let is_consistent = sequence.is_multiple_of(2) && slot.sequence.load(Ordering::Relaxed) == sequence;
        (is_consistent && cached_page == page.0).then_some(entry)
    }

    /// Caches a page's page table entry, replacing whatever was cached at the same position. Does nothing while another
    /// thread is writing to that position.
    pub fn keep(&self, page: PageId, entry: u64) {
        let slot = self.slot(page);
        let sequence = slot.sequence.load(Ordering::Relaxed);
        let odd = sequence.wrapping_add(1);
        if !sequence.is_multiple_of(2)
            || slot.sequence.compare_exchange(sequence, odd, Ordering::Acquire, Ordering::Relaxed).is_err()
        {
            return;
        }
        // This fence ensures that a thread which sees the new `page` or `entry` also sees the odd sequence number,
        // which marks a write in progress.
        fence(Ordering::Release);
        slot.page.store(page.0, Ordering::Relaxed);
        slot.entry.store(entry, Ordering::Relaxed);
        slot.sequence.store(odd.wrapping_add(1), Ordering::Release);
    }
}

#[cfg(all(test, not(quorate_loom)))]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_cached_until_another_page_takes_its_slot() {
        let (cache, a, b) = (EntryCache::default(), PageId(7), PageId(7 + SLOTS as u64));
        let (one, two) = (9, 17);
        assert_eq!(cache.get(a), None);
        cache.keep(a, one);
        assert_eq!((cache.get(a), cache.get(b)), (Some(one), None));
        cache.keep(b, two);
        assert_eq!((cache.get(a), cache.get(b)), (None, Some(two)));
        cache.keep(PageId::ROOT, 0);
        assert_eq!(cache.get(PageId::ROOT), Some(0), "that the table has no entry is cached, too");
    }
}
