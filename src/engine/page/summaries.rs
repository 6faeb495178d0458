//! A summary is a small description of a page's contents, kept for pages that a program may overwrite. With it, an
//! overwrite can log only the bytes that changed, even after the page has left the cache.
//!
//! A summary is keyed by the address of the record of the page version that it describes. No address is used twice, so
//! a summary is never out of date.

use crate::base::locks::Mutex;
use crate::base::lsn::Lsn;
use crate::engine::page::cached::CachedPage;
use crate::engine::page::digest::{Digest, DigestKey};
use bytes::Bytes;
use std::collections::{BTreeMap, HashMap};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

/// The bytes that the cache of `PageSummary` values needs for each one besides the value itself.
const ENTRY_OVERHEAD: usize = 96;

/// A summary of a page's contents, kept so that an overwrite can log only its changes after the page has left the
/// cache.
#[derive(Clone)]
pub enum PageSummary {
    Digest {
        digest: Digest,
        /// The number of further writes of this page that are logged as one cumulative delta, which holds all changes
        /// since the page's image. The countdown starts when the page is read from disk.
        folds_left: u8,
    },
    /// The first bytes of a page that is being overwritten from front to back.
    Start(Bytes),
}

type SummaryEntry = CachedPage<PageSummary>;

/// The most recently created page summaries, which let an overwrite log only its changes after the page has left the
/// cache.
#[derive(Default)]
pub struct Summaries {
    entries: Mutex<SummaryIndex>,
    /// The bytes that all summaries use. Changed only under the lock of `entries`.
    memory: AtomicU64,
    key: OnceLock<Option<DigestKey>>,
}

#[derive(Default)]
struct SummaryIndex {
    /// The page summaries by the address of the page version. The number stored with each summary is its key in
    /// `by_age`.
    by_lsn: HashMap<Lsn, (u64, Box<SummaryEntry>), foldhash::fast::FixedState>,
    by_age: BTreeMap<u64, Lsn>,
}

fn memory_of(entry: &SummaryEntry) -> u64 {
    let contents = match &entry.contents {
        PageSummary::Digest { digest, .. } => digest.memory(),
        PageSummary::Start(bytes) => bytes.len(),
    };
    (contents + size_of::<SummaryEntry>() + ENTRY_OVERHEAD) as u64
}

impl Summaries {
    /// The digest of `page`. Returns `None` if the system provides no random key; pages are then logged as images.
    pub fn digest(&self, page: &[u8]) -> Option<Digest> {
        self.key.get_or_init(|| DigestKey::random().ok()).as_ref().map(|key| key.digest(page))
    }

    pub fn memory(&self) -> u64 {
        self.memory.load(Ordering::Relaxed)
    }

    pub fn get(&self, lsn: Lsn) -> Option<SummaryEntry> {
        if self.memory() == 0 {
            return None;
        }
        self.entries.lock().by_lsn.get(&lsn).map(|(_, entry)| SummaryEntry::clone(entry))
    }

    pub fn insert(&self, lsn: Lsn, entry: SummaryEntry) {
        let mut entries = self.entries.lock();
        self.take(&mut entries, lsn);
        let age = entries.by_age.last_key_value().map_or(0, |(last, _)| last + 1);
        self.add(&mut entries, lsn, age, entry);
    }

    pub fn remove(&self, lsn: Lsn) {
        if self.memory() > 0 {
            self.take(&mut self.entries.lock(), lsn);
        }
    }

    /// Moves a page summary to the new address of its page, after the cleaner has relocated the page. The summary keeps
    /// its place in the order of eviction.
    pub fn relocate(&self, from: Lsn, to: Lsn, change: impl FnOnce(SummaryEntry) -> SummaryEntry) {
        let mut entries = self.entries.lock();
        if let Some((age, entry)) = self.take(&mut entries, from) {
            self.take(&mut entries, to);
            self.add(&mut entries, to, age, change(entry));
        }
    }

    /// Drops the oldest summaries until the rest use at most `bytes`.
    pub fn shrink_to(&self, bytes: u64) {
        let mut entries = self.entries.lock();
        while self.memory() > bytes
            && let Some((_, oldest)) = entries.by_age.pop_first()
        {
            self.take(&mut entries, oldest);
        }
    }

    fn add(&self, entries: &mut SummaryIndex, lsn: Lsn, age: u64, entry: SummaryEntry) {
        self.memory.fetch_add(memory_of(&entry), Ordering::Relaxed);
        entries.by_age.insert(age, lsn);
        entries.by_lsn.insert(lsn, (age, Box::new(entry)));
    }

    fn take(&self, entries: &mut SummaryIndex, lsn: Lsn) -> Option<(u64, SummaryEntry)> {
        let (age, entry) = entries.by_lsn.remove(&lsn)?;
        entries.by_age.remove(&age);
        self.memory.fetch_sub(memory_of(&entry), Ordering::Relaxed);
        Some((age, *entry))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_summaries_go_first_also_after_a_relocation() {
        let summaries = Summaries::default();
        let entry = CachedPage::image(Lsn(1), Bytes::new(), Lsn::NONE).with(PageSummary::Start(vec![0; 100].into()));
        [1, 2, 3, 4, 1].into_iter().for_each(|lsn| summaries.insert(Lsn(lsn), entry.clone()));
        summaries.relocate(Lsn(2), Lsn(5), |entry| entry);
        summaries.remove(Lsn(4));
        for kept in [&[1, 3, 5][..], &[1, 3], &[1], &[]] {
            summaries.shrink_to(kept.len() as u64 * memory_of(&entry));
            assert_eq!((1..6).filter(|lsn| summaries.get(Lsn(*lsn)).is_some()).collect::<Vec<_>>(), kept);
        }
        assert_eq!(summaries.memory(), 0);
    }
}
