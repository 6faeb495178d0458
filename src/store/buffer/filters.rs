//! Bloom filters of the leaves that merges have written. When a table's entries are counted, they show that a buffered
//! key is new without reading its leaf.
//!
//! A filter is tied to one log record of its page. After a change or a rewind the filter is simply not found, so it is
//! never wrong.

use crate::base::lsn::{Lsn, PageId};
use crate::store::buffer::layers::BufferLayers;
use crate::store::catalog::journals::Journal;
use crate::store::collections::bloom::{BYTES_PER_KEY, BloomKey};
use crate::store::tree::node::Node;
use crate::volume::view::View;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use std::ops::RangeInclusive;
use std::sync::{Arc, OnceLock};

/// The approximate memory of a filter in addition to its bits, in bytes.
const OVERHEAD: u64 = 112;

/// The range of a journal's keys that one merge step has written to the tree.
pub(crate) struct MergedKeys {
    pub journal: Journal,
    /// The end of the log before this merge step. A state that has an older version of the leaf may lack some of the
    /// journal entries that the step merged.
    pub after: Lsn,
    pub keys: RangeInclusive<Vec<u8>>,
}

#[derive(Clone)]
pub(crate) struct LeafFilter {
    /// The LSN of the leaf's newest record, before and after the cleaner last relocated the leaf.
    heads: [Lsn; 2],
    bits: Arc<[u8]>,
    /// The journal and the range of keys that the merge step wrote to this leaf. None if the keys did not come from a
    /// journal.
    merged: Option<Arc<MergedKeys>>,
}

/// Builds the filter bits of a page. Returns None unless the page is an intact leaf of `table`.
fn bits_of(page: &[u8], table: u32) -> Option<Vec<u8>> {
    let node = Node::open(page).ok().filter(|node| node.is_leaf() && node.place().table == table)?;
    let mut bits = vec![0; node.len().max(1) * BYTES_PER_KEY];
    let mut key = node.prefix().to_vec();
    for index in 0..node.len() {
        key.truncate(node.prefix().len());
        key.extend_from_slice(node.entry(index).ok()?.rest);
        BloomKey::of(&key).add_to(&mut bits);
    }
    Some(bits)
}

impl LeafFilter {
    pub fn may_have(&self, key: &[u8]) -> bool {
        BloomKey::of(key).may_be_in(&self.bits)
    }

    /// Whether the leaf contains `key`, whose value is determined by its newest entry in `layers`. Returns None if the
    /// leaf must be read to find out.
    pub fn has(&self, layers: &BufferLayers, table: u32, key: &[u8], is_insert: bool) -> Option<bool> {
        if !self.may_have(key) {
            return Some(false);
        }
        let MergedKeys { journal, keys, .. } = self.merged.as_deref()?;
        let is_within = (&keys.start()[..]..=&keys.end()[..]).contains(&key);
        (is_within && layers.is_only_in(journal, table, key)).then_some(is_insert)
    }
}

#[derive(Clone)]
struct ByBytes;

impl Weighter<PageId, LeafFilter> for ByBytes {
    fn weight(&self, _: &PageId, filter: &LeafFilter) -> u64 {
        filter.bits.len() as u64 + OVERHEAD
    }
}

/// A cache of the newest filter of each leaf, bounded by memory.
#[derive(Default)]
pub(crate) struct LeafFilters(OnceLock<Cache<PageId, LeafFilter, ByBytes>>);

impl LeafFilters {
    /// Builds a Bloom filter for each page in `pages` that is a leaf of `table`. `view` must show the trees exactly as
    /// the merge step left them.
    pub fn add(&self, view: &View, table: u32, pages: &[PageId], merged: Option<MergedKeys>, memory: u64) {
        let all = self.0.get_or_init(|| Cache::with_weighter((memory >> 10) as usize + 1, memory, ByBytes));
        let merged = merged.map(Arc::new);
        let after = merged.as_ref().map_or(Lsn::NONE, |merged| merged.after);
        for &page in pages {
            // An unreadable leaf gets no filter. A count then reads the leaf, and reports the error.
            if let Some(head) = view.state().head(page).filter(|head| head.lsn >= after)
                && let Some(bits) = view.read(page).ok().and_then(|bytes| bits_of(&bytes, table))
            {
                all.insert(page, LeafFilter { heads: [head.lsn; 2], bits: bits.into(), merged: merged.clone() });
            }
        }
    }

    /// Returns the filter for the version of `leaf` that `view` sees.
    pub fn get(&self, view: &View, leaf: PageId) -> Option<LeafFilter> {
        let filter = self.0.get()?.get(&leaf)?;
        let head = view.state().head(leaf)?;
        (filter.heads.contains(&head.lsn) && view.state().check().is_ok()).then_some(filter)
    }

    /// Records that the cleaner has relocated a page from the LSN `from` to the LSN `to`, so that the page's Bloom
    /// filter stays usable.
    pub fn relocated(&self, page: PageId, from: Lsn, to: Lsn) {
        if let Some(all) = self.0.get()
            && let Some(filter) = all.peek(&page).filter(|filter| filter.heads.contains(&from))
        {
            all.insert(page, LeafFilter { heads: [from, to], ..filter });
        }
    }

    pub fn memory(&self) -> u64 {
        self.0.get().map_or(0, Cache::weight)
    }
}
