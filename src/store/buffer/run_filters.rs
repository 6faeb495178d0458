//! In-memory copies of the Bloom filters of sorted runs. They let a read skip a run without searching any of its pages.
//!
//! On disk, a run's filters are stored in a tree, and each append to the run changes that tree's last leaf. A copy is
//! tied to one version of that leaf. After a change or a rewind the copy is simply not found, so it is never wrong.

use crate::base::locks::RwLock;
use crate::base::lsn::{Lsn, PageId};
use crate::store::buffer::runs;
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::catalog::runs::SortedRun;
use crate::store::collections::bloom::{BYTES_PER_KEY, BloomKey};
use crate::store::collections::ranges::first_word;
use crate::store::error::StoreError;
use crate::store::tree::node::CellValue;
use crate::store::tree::range::TreeCursor;
use std::collections::HashMap;
use std::ops::Bound;
use std::sync::atomic::{AtomicU64, Ordering};

/// The cost of one search in the pages that store a sorted run's Bloom filters. Copying the filters of this many keys
/// into memory is cheaper.
const KEYS_PER_SEARCH: u64 = 64;

/// The LSN of the last leaf of a sorted run's filter tree. None if that leaf cannot be read.
pub(crate) type FilterVersion = Option<Lsn>;

pub(crate) fn version(pages: &TxnSnapshot, run: &SortedRun) -> FilterVersion {
    // Ignore a read error here. Without a version, the Bloom filters are not cached, so each lookup reads their pages
    // and hits the error there.
    let leaf = run.filters.last_leaf(pages).ok()?;
    pages.view.read(leaf).ok().map(|page| page.lsn())
}

/// The filters of one run, in order.
#[derive(Default)]
struct FilterCopy {
    /// For each Bloom filter, the first eight bytes of the last key that it covers, as a number.
    heads: Vec<u64>,
    /// For each Bloom filter, three offsets in `bytes`: the start of the last key that it covers, the start of its
    /// bits, and their end.
    places: Vec<[usize; 3]>,
    bytes: Vec<u8>,
}

impl FilterCopy {
    /// Copies a run's filters. Returns None if they take more than `bytes_max` bytes, or a page cannot be read.
    fn read(pages: &TxnSnapshot, run: &SortedRun, bytes_max: u64) -> Option<FilterCopy> {
        let mut copy = FilterCopy::default();
        let read = TreeCursor::new(run.filters, Bound::Unbounded, Bound::Unbounded).visit(pages, |last, value| {
            // A filter without bits may have any key.
            copy.push(last, if let CellValue::Inline(bits) = value { bits } else { &[] });
            Ok(copy.memory() <= bytes_max)
        });
        copy.heads.shrink_to_fit();
        copy.places.shrink_to_fit();
        copy.bytes.shrink_to_fit();
        (read.is_ok() && copy.memory() <= bytes_max).then_some(copy)
    }

    fn push(&mut self, last: &[u8], bits: &[u8]) {
        let begin = self.bytes.len();
        self.bytes.extend_from_slice(last);
        self.bytes.extend_from_slice(bits);
        self.heads.push(first_word(last));
        self.places.push([begin, begin + last.len(), self.bytes.len()]);
    }

    fn memory(&self) -> u64 {
        (size_of::<Self>() + size_of_val(&self.heads[..]) + size_of_val(&self.places[..]) + self.bytes.len()) as u64
    }

    fn may_have(&self, key: &[u8], hash: BloomKey) -> bool {
        let head = first_word(key);
        let mut at = self.heads.partition_point(|last| *last < head);
        if self.heads.get(at) == Some(&head) {
            at += self.places[at..].partition_point(|&[last, bits, _]| self.bytes[last..bits] < *key);
        }
        self.places.get(at).is_some_and(|&[_, bits, end]| hash.may_be_in(&self.bytes[bits..end]))
    }
}

/// The in-memory copies of the Bloom filters of one volume's sorted runs. They take at most a quarter as much memory as
/// the volume's cache.
#[derive(Default)]
pub(crate) struct RunFilters {
    /// The in-memory copies of the sorted runs' Bloom filters, keyed by the root page of the tree that stores the
    /// filters.
    copies: RwLock<HashMap<PageId, (FilterVersion, FilterCopy), foldhash::fast::FixedState>>,
    /// The number of searches in pages that store Bloom filters, since the last attempt to copy a sorted run's filters
    /// into memory.
    searches: AtomicU64,
}

impl RunFilters {
    /// Looks up a key in the newest sorted run that has it. `versions` identifies the current version of each run's
    /// Bloom filters.
    pub fn get(
        &self,
        pages: &TxnSnapshot,
        runs: &[SortedRun],
        versions: &[FilterVersion],
        key: &[u8],
    ) -> Result<runs::RunEntry, StoreError> {
        let hash = BloomKey::of(key);
        let mut newest_first = runs.iter().zip(versions).rev();
        loop {
            let copies = self.copies.read();
            let next = newest_first.find_map(|(run, version)| {
                let copy = copies.get(&run.filters.root).filter(|(copied, _)| copied == version);
                copy.is_none_or(|(_, copy)| copy.may_have(key, hash)).then_some((run, *version, copy.is_some()))
            });
            drop(copies);
            let value = match next {
                None => return Ok(None),
                Some((run, _, true)) => runs::get_in(pages, run, key)?,
                Some((run, version, false)) => {
                    self.count_search(pages, run, version);
                    runs::get(pages, std::slice::from_ref(run), key)?
                }
            };
            if value.is_some() {
                return Ok(value);
            }
        }
    }

    /// Counts one search in the pages that store a sorted run's Bloom filters. Once such searches have cost more than a
    /// copy would, copies the filters into memory. So a small number of reads causes no copy.
    fn count_search(&self, pages: &TxnSnapshot, run: &SortedRun, version: FilterVersion) {
        let bytes_max = pages.view.state().reads().pages.cache_max() / 4;
        if version.is_none()
            || run.entries > bytes_max / BYTES_PER_KEY as u64
            || self.searches.fetch_add(1, Ordering::Relaxed) < run.entries / KEYS_PER_SEARCH
        {
            return;
        }
        self.searches.store(0, Ordering::Relaxed);
        let Some(copy) = FilterCopy::read(pages, run, bytes_max) else { return };
        let mut copies = self.copies.write();
        // If the cached Bloom filters would take too much memory, drop them all. Many belong to sorted runs that no
        // longer exist, and the others are copied again when needed.
        if copies.values().map(|(_, other)| other.memory()).sum::<u64>() + copy.memory() > bytes_max {
            copies.clear();
        }
        copies.insert(run.filters.root, (version, copy));
    }

    pub fn memory(&self) -> u64 {
        self.copies.read().values().map(|(_, copy)| copy.memory()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_looked_up_in_the_first_filter_that_does_not_end_below_it() {
        let mut copy = FilterCopy::default();
        for (last, bits) in [("b", 0xff), ("b\0", 0), ("the same 1", 0xff), ("the same 3", 0), ("x", 0xff)] {
            copy.push(last.as_bytes(), &[bits]);
        }
        let may_have = |key: &str| copy.may_have(key.as_bytes(), BloomKey::of(key.as_bytes()));
        assert_eq!(["", "b", "c", "the same", "the same 1", "the same 4", "x"].map(may_have), [true; 7]);
        assert_eq!(["b\0", "the same 2", "the same 3", "x\0", "y"].map(may_have), [false; 5]);
    }
}
