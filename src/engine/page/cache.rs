//! Finds the newest record of a page, caches pages, and rebuilds a page from its chain: the newest record, the deltas
//! below it, and the image that they change. The records themselves come from [`LogReader`].

use crate::base::lsn::{Lsn, PageId};
use crate::engine::checkpoint::page_table::{self, PageEntry, TableRoot};
use crate::engine::format::patch::Patch;
use crate::engine::format::record::{self, RecordFields, RecordKind};
use crate::engine::log::board::Board;
use crate::engine::log::buffer::LogBuffer;
use crate::engine::page::cache_size::{CacheGrowth, CacheSize};
use crate::engine::page::cached::{CachedPage, KnownChain};
use crate::engine::page::entry_cache::EntryCache;
use crate::engine::page::log_reader::{LogReader, NODE, OwnedRecord};
use crate::engine::page::log_window::LogWindow;
use crate::engine::page::overlay::{Layer, PageVersion};
use crate::engine::page::summaries::{PageSummary, Summaries};
use crate::engine::page::superseded::{SupersededVersion, SupersededVersions};
use crate::error::ReadError;
use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::{Bytes, BytesMut};
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{OptionsBuilder, Weighter};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Reads and caches the pages of an open volume.
pub struct Pages {
    pub reader: LogReader,
    /// The writer's log buffer, which still holds the newest records.
    log_buffer: Option<Arc<LogBuffer>>,
    /// In a process that follows the writer: the shared log tail, which holds the newest durable records.
    pub board: ArcSwapOption<Board>,
    /// For tests: records below this address are read from the slots even if the log buffer has them. Otherwise
    /// simulated volumes would hardly read their disks. While the address is set, the cache of page table entries is
    /// bypassed too.
    from_slots: AtomicU64,
    cache: PageCache,
    pub summaries: Summaries,
    /// The memory limit of `cache` and `summaries` together, in bytes.
    cache_max: AtomicU64,
    growth: CacheGrowth,
    /// The number of bytes first read for an image: a little more than the longest recent image.
    image_len: AtomicU64,
    pub superseded: SupersededVersions,
    map: ArcSwap<PageIndex>,
}

/// The page index, which maps each page to its newest record. The index consists of up to two layers of the overlay,
/// and the page table below them.
#[derive(Clone)]
pub struct PageIndex {
    pub current: Arc<Layer>,
    /// The overlay layer whose changes a running checkpoint is writing to the page table.
    pub frozen: Option<Arc<Layer>>,
    pub root: Arc<TableRoot>,
    /// The redo point of the checkpoint that wrote the page table. The table holds all changes below this address.
    pub redo: Lsn,
    /// The number of pages in the page table's leaves. Changes that are not yet written to a leaf do not count.
    pub pages: u64,
    /// Incremented by each checkpoint. A `PageHead` found in an older index may have been superseded.
    pub generation: u64,
    /// Page table entries that were recently looked up.
    pub entry_cache: Arc<EntryCache>,
}

/// A page's newest record (its *head*), and what is known of the chain below that record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PageHead {
    pub lsn: Lsn,
    /// The address of the chain's image; `Lsn::NONE` if unknown.
    pub base: Lsn,
    /// The number of deltas in the page's chain, up to and including its newest record.
    pub depth: u8,
    /// True if `depth` is only a lower bound, because a page table entry counts deltas only up to
    /// [`page_table::ENTRY_DEPTH_MAX`].
    pub deeper: bool,
}

impl PageHead {
    /// The `PageHead` of a page whose newest record is the image at `lsn`.
    pub fn image(lsn: Lsn) -> PageHead {
        PageHead { lsn, base: lsn, depth: 0, deeper: false }
    }
}

#[derive(Clone)]
struct ByLength;

impl Weighter<Lsn, CachedPage> for ByLength {
    fn weight(&self, _: &Lsn, cached: &CachedPage) -> u64 {
        (cached.contents.memory() + size_of::<CachedPage>()) as u64
    }
}

type PageCache = Cache<Lsn, CachedPage, ByLength, foldhash::fast::FixedState>;

/// The number of bytes first read for a delta. Most deltas are shorter, and a longer one is read again in full.
const DELTA: usize = 1024;

/// The maximum size of an image record apart from its payload and padding.
const IMAGE_OVERHEAD: u64 = 128;

/// The maximum size of a cumulative delta, which is a single delta with all changes since the page's image.
pub(crate) const fn merged_max(page_size: usize) -> usize {
    page_size / 8 * 3
}

/// The number of pages that are prefetched in one batch, which even the smallest cache holds.
pub(crate) const PREFETCH_MAX: usize = 16;

/// The most bytes that a scan reads ahead.
const READ_AHEAD_BYTES: u64 = 2 << 20;
/// A scan reads ahead at most one of this many parts of the cache, because it may read many trees side by side.
const READ_AHEAD_PARTS: u64 = 32;

/// One of this many parts of the cache is a quarter of a shard.
const JOINED_PARTS: u64 = 32;

/// A read fails if a chain has more deltas than this. Writers limit chains to 32.
pub(crate) const CHAIN_MAX: usize = 64;

/// After a page is read from disk, this many writes of the page each log one delta with all changes since the page's
/// image. Later writes log shorter deltas, which make the chain longer. That is acceptable, because a program that
/// writes a page so often keeps the page in its own memory.
#[cfg(feature = "mount")]
const FOLDS_AFTER_READ: u8 = 3;

/// Page summaries (see `summaries`) share one memory limit with the page cache. Their share changes in steps of
/// 1/`CACHE_STEPS` of that limit.
const CACHE_STEPS: u64 = 64;

/// The bytes of the smallest cache, for pages of this size.
const fn cache_bytes_min(page: u64) -> u64 {
    64 * (page + 64)
}

impl Pages {
    pub fn new(
        reader: LogReader,
        log_buffer: Option<Arc<LogBuffer>>,
        size: impl Into<CacheSize>,
        map: PageIndex,
    ) -> Pages {
        let page = u64::from(reader.page_size());
        let size = size.into();
        let cache_bytes = size.min.max(cache_bytes_min(page));
        let options = OptionsBuilder::new()
            .shards(if cache_bytes >= 64 << 20 { 8 } else { 1 })
            .estimated_items_capacity((cache_bytes / page) as usize)
            .weight_capacity(cache_bytes)
            .build();
        let cache = match options {
            Ok(options) => Cache::with_options(
                options,
                ByLength,
                foldhash::fast::FixedState::with_seed(0),
                DefaultLifecycle::default(),
            ),
            Err(_) => unreachable!("both sizes are given"),
        };
        Pages {
            reader,
            log_buffer,
            board: ArcSwapOption::empty(),
            from_slots: AtomicU64::new(0),
            cache,
            summaries: Summaries::default(),
            cache_max: AtomicU64::new(cache_bytes),
            growth: CacheGrowth::new(CacheSize { min: cache_bytes, ..size }),
            image_len: AtomicU64::new(page + IMAGE_OVERHEAD),
            superseded: SupersededVersions::default(),
            map: ArcSwap::from_pointee(map),
        }
    }

    pub fn map(&self) -> Arc<PageIndex> {
        self.map.load_full()
    }

    /// Empties the cache, and makes later reads of records below `below` go to the slots.
    #[cfg(any(test, feature = "sim"))]
    pub fn forget(&self, below: Lsn) {
        self.cache.clear();
        self.from_slots.store(below.0.max(1), Ordering::Relaxed);
    }

    pub fn set_map(&self, map: PageIndex) {
        self.map.store(Arc::new(map));
    }

    /// Bytes of memory that the cache takes.
    pub fn cached_bytes(&self) -> u64 {
        self.cache.weight() + self.summaries.memory()
    }

    /// The cache's memory limit, in bytes.
    pub fn cache_max(&self) -> u64 {
        self.cache_max.load(Ordering::Relaxed)
    }

    /// The highest memory limit that the cache may get, in bytes.
    pub fn cache_ceiling(&self) -> u64 {
        let CacheSize { min, max } = self.growth.size;
        if min < max { max.max(self.cache_max()) } else { self.cache_max() }
    }

    /// The most pages that a scan should prefetch at once.
    pub fn read_ahead_max(&self) -> usize {
        (READ_AHEAD_BYTES.min(self.cache_max() / READ_AHEAD_PARTS) >> self.reader.page_size().ilog2()) as usize
    }

    /// Gives the cache a fixed memory limit, and evicts what exceeds it.
    pub fn resize_cache(&self, bytes: u64) {
        self.growth.stop();
        self.set_cache_max(bytes);
    }

    fn set_cache_max(&self, bytes: u64) {
        self.cache_max.store(bytes.max(cache_bytes_min(self.reader.page_size().into())), Ordering::Relaxed);
        self.share_memory();
    }

    pub fn empty_cache(&self) {
        self.cache.clear();
        self.summaries.shrink_to(0);
        self.share_memory();
    }

    /// Divides the cache's memory: page summaries (see `summaries`) get up to three quarters, and cached pages get the
    /// rest.
    fn share_memory(&self) {
        let all = self.cache_max();
        let pages_bytes_min = (all / 4).max(cache_bytes_min(self.reader.page_size().into()) / 2);
        self.summaries.shrink_to(all - pages_bytes_min);
        let for_pages =
            all.saturating_sub(self.summaries.memory().next_multiple_of(all / CACHE_STEPS)).max(pages_bytes_min);
        if for_pages != self.cache.capacity() {
            self.cache.set_capacity(for_pages);
        }
    }

    /// Whether another page can be cached without evicting one.
    pub fn has_free_space(&self) -> bool {
        self.cache.weight() < self.cache.capacity() / 8 * 7
    }

    pub fn keep_summary(&self, lsn: Lsn, summary: CachedPage<PageSummary>) {
        self.summaries.insert(lsn, summary);
        self.share_memory();
    }

    /// Reads a page version and keeps its digest (hashes of its parts), so that a later overwrite can log only the
    /// parts that changed. `is_cold` is true if the version was not cached.
    #[cfg(feature = "mount")]
    pub fn keep_digest(&self, page: PageId, head: PageHead, is_cold: bool) -> Result<Bytes, ReadError> {
        let cached = match self.cached(head.lsn) {
            Some(cached) => cached,
            None => self.rebuild_and_cache(page, head, &mut Vec::new())?,
        };
        let bytes = cached.contents.clone().into_bytes();
        let (digest, folds_left) = match self.summaries.get(head.lsn).map(|known| known.contents) {
            Some(PageSummary::Digest { digest, folds_left }) => (Some(digest), folds_left),
            _ => (self.summaries.digest(&bytes), 0),
        };
        let folds_left = if is_cold && !self.has_free_space() { FOLDS_AFTER_READ } else { folds_left };
        if let Some(digest) = digest {
            self.keep_summary(head.lsn, cached.with(PageSummary::Digest { digest, folds_left }));
        }
        Ok(bytes)
    }

    /// Returns what the page cache or a page summary knows about the chain of the page version at `lsn`.
    pub fn known_chain(&self, lsn: Lsn) -> Option<KnownChain> {
        match self.cached(lsn) {
            Some(page) => Some(page.with(())),
            None => Some(self.summaries.get(lsn)?.with(())),
        }
    }

    /// Caches a version of a page under the address of its record.
    pub fn keep(&self, lsn: Lsn, cached: CachedPage) {
        if self.growth.is_due(cached.contents.memory()) {
            self.adapt_cache_max();
        }
        self.cache.insert(lsn, cached);
    }

    #[cold]
    fn adapt_cache_max(&self) {
        self.set_cache_max(self.growth.check(self.cached_bytes(), self.cache_max()));
    }

    pub fn evict(&self, lsn: Lsn) {
        self.cache.remove(&lsn);
    }

    /// Moves all cached versions to another handle of the same log.
    pub fn move_cache(&self, to: &Pages) {
        for (lsn, cached) in self.cache.drain() {
            to.keep(lsn, cached);
        }
    }

    /// Caches a node of the page table under the address of its record.
    pub fn keep_node(&self, lsn: Lsn, bytes: Bytes) {
        self.keep(lsn, CachedPage::image(Lsn::NONE, bytes, Lsn::NONE));
    }

    /// Caches bytes that a higher layer has joined from pages that never change. They belong to the record of one such page at
    /// `lsn`, and are cached under the next address, at which no record can begin.
    pub fn keep_joined(&self, lsn: Lsn, bytes: Bytes) {
        self.keep_node(lsn + 1, bytes);
    }

    pub fn joined(&self, lsn: Lsn) -> Option<Bytes> {
        Some(self.cache.get(&(lsn + 1))?.contents.into_bytes())
    }

    /// Removes the joined bytes of a record that is replaced.
    pub fn take_joined(&self, lsn: Lsn) -> Option<Bytes> {
        Some(self.cache.remove(&(lsn + 1))?.1.contents.into_bytes())
    }

    /// The most bytes that are cached in one piece.
    pub fn joined_max(&self) -> u64 {
        self.cache_max() / JOINED_PARTS
    }

    pub fn cached(&self, lsn: Lsn) -> Option<CachedPage> {
        self.cache.get(&lsn)
    }

    /// Completes `head` with its image's address and its exact number of deltas, if those are missing and known in
    /// memory.
    pub fn with_cached_depth(&self, head: PageHead) -> PageHead {
        if (head.deeper || head.base.is_none())
            && let Some(CachedPage { base, depth, .. }) = self.known_chain(head.lsn)
        {
            return PageHead { base, depth, deeper: false, ..head };
        }
        head
    }

    /// Drops up to `limit` cached page versions that a durable newer version has replaced, except those that are
    /// `needed` by a view.
    pub fn drop_stale(&self, vdl: Lsn, limit: usize, needed: impl Fn(&SupersededVersion) -> bool) {
        for replaced in self.superseded.take(vdl, limit).iter().filter(|r| !needed(r)) {
            self.cache.remove(&replaced.old);
        }
    }

    /// The version number that users know for the record at `head`: its own address, or if it was relocated, that of
    /// the original record.
    pub fn original_version(&self, page: PageId, head: Lsn) -> Result<Lsn, ReadError> {
        let original_lsn = match self.cache.get(&head) {
            Some(cached) => cached.original_lsn,
            None => self.record(page, head, record::HEADER)?.fields.original_lsn,
        };
        Ok(if original_lsn.is_none() { head } else { original_lsn })
    }

    /// Looks up a page with [`Pages::head`] in the newest page index.
    #[inline]
    pub fn newest(&self, page: PageId, at: impl Fn() -> Lsn) -> Result<Option<PageHead>, ReadError> {
        self.head(&self.map.load(), page, at)
    }

    /// Returns the page's newest record below the LSN that `at` returns, or `None` if the page does not exist there.
    /// `at` is a function because that LSN may advance during the call, unless a view pins it: see [`Layer::below`].
    pub fn head(&self, map: &PageIndex, page: PageId, at: impl Fn() -> Lsn) -> Result<Option<PageHead>, ReadError> {
        self.reader.key_store.check_key()?;
        let layers = [Some(&map.current), map.frozen.as_ref()];
        if let Some(v) = layers.into_iter().flatten().find_map(|l| l.below(page, &at)) {
            return Ok(head_of(v));
        }
        let entry = match map.entry_cache.get(page) {
            Some(raw) if self.from_slots.load(Ordering::Relaxed) == 0 => PageEntry::from_raw(raw),
            _ => {
                let entry = self.table_entry(&map.root, page)?;
                map.entry_cache.keep(page, entry.raw());
                entry
            }
        };
        let deeper = entry.depth() >= page_table::ENTRY_DEPTH_MAX;
        let head = PageHead { lsn: entry.lsn(), base: Lsn::NONE, depth: entry.depth(), deeper };
        Ok((!entry.is_empty()).then_some(head))
    }

    /// The page's entry in the page table; an empty one if there is none.
    fn table_entry(&self, root: &TableRoot, page: PageId) -> Result<PageEntry, ReadError> {
        if let Some(entry) = root.pending.get(page) {
            return Ok(entry);
        }
        let Some(leaf) = self.leaf_address(root, page)? else { return Ok(PageEntry::default()) };
        Ok(PageEntry::from_raw(page_table::entry(&self.node(page, leaf)?, page_table::in_leaf(page))))
    }

    /// The address of the page table's leaf for a page, if one was written.
    fn leaf_address(&self, root: &TableRoot, page: PageId) -> Result<Option<Lsn>, ReadError> {
        let Some(upper) = root.upper(page) else { return Ok(None) };
        let leaf = Lsn(page_table::entry(&self.node(page, upper)?, page_table::in_upper(page)));
        Ok(Some(leaf).filter(|leaf| !leaf.is_none()))
    }

    /// Reads the page table's leaves for `pages` in parallel. A leaf that was never written is returned empty.
    pub fn leaves(&self, root: &TableRoot, pages: &[PageId]) -> Result<Vec<Bytes>, ReadError> {
        let addresses = pages.iter().map(|page| self.leaf_address(root, *page)).collect::<Result<Vec<_>, _>>()?;
        let cold = addresses.iter().flatten().filter(|lsn| !self.is_cached(**lsn) && !self.is_in_buffer(**lsn));
        for (lsn, record) in self.reader.records(&cold.map(|lsn| (*lsn, NODE)).collect::<Vec<_>>()) {
            if is_node(&record) {
                self.keep_node(lsn, record.payload);
            }
        }
        let leaf = |(page, lsn): (&PageId, Option<Lsn>)| lsn.map_or(Ok(Bytes::new()), |lsn| self.node(*page, lsn));
        pages.iter().zip(addresses).map(leaf).collect()
    }

    /// A node of the page table, from the cache or its record.
    pub fn node(&self, page: PageId, lsn: Lsn) -> Result<Bytes, ReadError> {
        if let Some(node) = self.cached(lsn) {
            return Ok(node.contents.into_bytes());
        }
        let record = self.record(page, lsn, NODE)?;
        if !is_node(&record) {
            return Err(ReadError::Corrupt { page, lsn, what: "it is not a node of the page table" });
        }
        self.keep_node(lsn, record.payload.clone());
        Ok(record.payload)
    }

    /// The log buffer, if the record at `lsn` may be read from it.
    fn buffer(&self, lsn: Lsn) -> Option<&Arc<LogBuffer>> {
        let buffer = self.log_buffer.as_ref()?;
        (lsn.0 >= self.from_slots.load(Ordering::Relaxed)).then_some(buffer)
    }

    /// One record, from the log buffer if that still holds it, else from the slots. `hint` is the number of bytes that
    /// it will probably take.
    ///
    /// # Errors
    /// [`ReadError::ReadPointGone`] if a newer manifest has freed the address, [`ReadError::Lost`] if no slot has a
    /// good copy.
    pub fn record(&self, page: PageId, lsn: Lsn, hint: usize) -> Result<OwnedRecord, ReadError> {
        if let Some(buffer) = self.buffer(lsn)
            && let Some(Ok(record)) = buffer.with_record(lsn, |r| OwnedRecord::open(r, &self.reader.key_store))
        {
            return Ok(record);
        }
        if let Some(board) = &*self.board.load()
            && let Some(len) = board.read(lsn, record::HEADER).and_then(|header| record::claimed_len(&header))
            && let Some(bytes) = board.read(lsn, len as usize)
            && let Ok(record) = self.reader.check(&bytes, lsn)
        {
            return Ok(record);
        }
        self.reader.record(lsn, hint).map_err(|faults| self.reader.lost_record(page, lsn, faults))
    }

    /// Estimates the size in bytes of a page's record from its `depth` in the chain: 0 is the image, 1 the first delta,
    /// and so on.
    pub fn probable_len(&self, depth: usize) -> usize {
        match depth {
            0 => self.image_len.load(Ordering::Relaxed) as usize,
            1 => merged_max(self.reader.page_size() as usize) + DELTA,
            _ => DELTA,
        }
    }

    /// Updates the estimated size of a page image after one of `len` bytes was read. The estimate falls only slowly,
    /// because reading too little requires a second read, which costs more than reading too much.
    fn note_image(&self, len: u64) {
        let guess = self.probable_len(0) as u64;
        let len_max = u64::from(self.reader.page_size()) + IMAGE_OVERHEAD;
        self.image_len.store((len + len / 8).max(guess - guess / 512).min(len_max), Ordering::Relaxed);
    }

    /// Returns the earlier records in a delta's chain that must be read from the slots. The list stops at the page's
    /// image, or at a cached version of the page.
    fn below(&self, delta: &RecordFields) -> Vec<(Lsn, usize)> {
        let depths = (0..usize::from(delta.depth)).rev();
        let all = std::iter::once(delta.prev).chain(delta.steps.addresses(delta.prev)).zip(depths);
        let needed = all.take_while(|(lsn, _)| !self.is_cached(*lsn)).skip_while(|(lsn, _)| self.is_in_buffer(*lsn));
        needed.map(|(lsn, depth)| (lsn, self.probable_len(depth))).collect()
    }

    pub fn is_cached(&self, lsn: Lsn) -> bool {
        self.cache.contains_key(&lsn)
    }

    /// Whether the log buffer or the shared log tail still holds the record. Otherwise the slots have it.
    fn is_in_buffer(&self, lsn: Lsn) -> bool {
        self.buffer(lsn).is_some_and(|buffer| buffer.with_record(lsn, |_| ()).is_some())
            || self.board.load().as_ref().is_some_and(|board| board.read(lsn, 8).is_some())
    }

    /// Caches pages with two rounds of reads: their newest records, and then the rest of their chains.
    pub fn prefetch(&self, heads: impl Iterator<Item = (PageId, PageHead)>) {
        let cold: Vec<_> = heads.filter(|(_, h)| !self.is_cached(h.lsn) && !self.is_in_buffer(h.lsn)).collect();
        let read = |wanted: Vec<_>| if wanted.is_empty() { Vec::new() } else { self.reader.records(&wanted) };
        let mut ahead: Vec<_> = read(cold.iter().map(|(_, h)| (h.lsn, self.probable_len(h.depth.into()))).collect());
        ahead.extend(read(ahead.iter().flat_map(|(_, record)| self.below(&record.fields)).collect()));
        for (page, head) in cold {
            // Ignore errors: the caller's own read of the page will report them.
            drop(self.rebuild_and_cache(page, head, &mut ahead));
        }
    }

    /// The page as it was after the record at `head`.
    pub fn version(&self, page: PageId, head: PageHead) -> Result<Bytes, ReadError> {
        self.known_version(page, head).map(|(bytes, _)| bytes)
    }

    /// The page as it was after the record at `head`, and the version number that users know for it.
    pub fn known_version(&self, page: PageId, head: PageHead) -> Result<(Bytes, Lsn), ReadError> {
        let cached = match self.cache.get(&head.lsn) {
            Some(cached) if cached.contents.is_applied() => cached,
            Some(cached) => {
                let applied = CachedPage { contents: cached.contents.into_bytes().into(), ..cached };
                self.keep(head.lsn, applied.clone());
                applied
            }
            None => self.rebuild_and_cache(page, head, &mut Vec::new())?,
        };
        Ok((cached.contents.into_bytes(), if cached.original_lsn.is_none() { head.lsn } else { cached.original_lsn }))
    }

    /// Reads the page version at `head` without caching it, taking its records from `window` where possible.
    pub(super) fn read_once(&self, page: PageId, head: PageHead, window: &mut LogWindow) -> Result<Bytes, ReadError> {
        if let Some(cached) = self.cached(head.lsn) {
            return Ok(cached.contents.into_bytes());
        }
        let mut chain = Vec::new();
        let mut at = head.lsn;
        while !at.is_none() && chain.len() <= CHAIN_MAX {
            let in_window = if self.is_in_buffer(at) { None } else { window.record(&self.reader, at) };
            let record = match in_window {
                Some(record) => record,
                None => self.record(page, at, DELTA)?,
            };
            let below = if record.fields.kind == RecordKind::Delta { record.fields.prev } else { Lsn::NONE };
            chain.push((std::mem::replace(&mut at, below), record));
        }
        self.read_uncached(page, head, chain)
    }

    /// Reads the page version at `head` without caching it. The records in `already_read` are not read again.
    pub fn read_uncached(
        &self,
        page: PageId,
        head: PageHead,
        mut already_read: Vec<(Lsn, OwnedRecord)>,
    ) -> Result<Bytes, ReadError> {
        let version = match self.cached(head.lsn) {
            Some(cached) => cached,
            None => self.apply_chain(page, head, &mut already_read)?,
        };
        Ok(version.contents.into_bytes())
    }

    /// Rebuilds a page from its chain, and caches it.
    fn rebuild_and_cache(
        &self,
        page: PageId,
        head: PageHead,
        ahead: &mut Vec<(Lsn, OwnedRecord)>,
    ) -> Result<CachedPage, ReadError> {
        let is_on_disks = |lsn: Lsn| !lsn.is_none() && !self.is_cached(lsn) && !self.is_in_buffer(lsn);
        if head.depth == 1 && ahead.is_empty() && is_on_disks(head.base) && is_on_disks(head.lsn) {
            *ahead = self.reader.records(&[(head.lsn, self.probable_len(1)), (head.base, self.probable_len(0))]);
        }
        let version = self.apply_chain(page, head, ahead)?;
        self.keep(head.lsn, version.clone());
        Ok(version)
    }

    /// Rebuilds a page from its chain. `ahead` holds prefetched records, which are used only if the chain leads to
    /// them.
    fn apply_chain(
        &self,
        page: PageId,
        head: PageHead,
        ahead: &mut Vec<(Lsn, OwnedRecord)>,
    ) -> Result<CachedPage, ReadError> {
        let page_size = self.reader.page_size() as usize;
        let corrupt = |lsn, what| ReadError::Corrupt { page, lsn, what };
        let mut deltas = Vec::<(Lsn, Patch)>::new();
        let mut original_lsn = Lsn::NONE;
        let mut at = head.lsn;
        let mut depth = head.depth;
        let mut version = loop {
            if at != head.lsn
                && let Some(cached) = self.cached(at)
            {
                break cached;
            }
            let OwnedRecord { fields, payload, len } = match ahead.iter().position(|(lsn, _)| *lsn == at) {
                Some(i) => ahead.swap_remove(i).1,
                None => self.record(page, at, self.probable_len(depth.into()))?,
            };
            if at == head.lsn {
                original_lsn = fields.original_lsn;
            }
            match fields.kind {
                _ if fields.page != page.0 => return Err(corrupt(at, "it belongs to another page")),
                RecordKind::Image => {
                    self.note_image(len);
                    let bytes = if payload.is_empty() { vec![0; page_size].into() } else { payload };
                    break CachedPage::image(at, bytes, Lsn::NONE);
                }
                RecordKind::Delta => (),
                _ => return Err(corrupt(at, "it is not a page change")),
            }
            let patch = Patch::of(&fields, payload);
            if patch.end() > page_size {
                return Err(corrupt(at, "it changes bytes past the end of the page"));
            }
            if fields.prev.is_none() || fields.prev >= at || deltas.len() == CHAIN_MAX {
                return Err(corrupt(at, "its chain has no image"));
            }
            deltas.push((at, patch));
            if ahead.is_empty() {
                // Prefetch the rest of the chain only if it has several records. A single record is simply read by the
                // next iteration.
                let below = self.below(&fields);
                if below.len() > 1 {
                    *ahead = self.reader.records(&below);
                }
            }
            at = fields.prev;
            depth = fields.depth.saturating_sub(1);
        };
        let mut bytes = version.contents.into_bytes();
        if bytes.len() != page_size {
            return Err(corrupt(at, "its image does not match the page size"));
        }
        if !deltas.is_empty() {
            let mut page = BytesMut::from(bytes);
            for (lsn, delta) in deltas.iter().rev() {
                delta.apply(&mut page);
                version.changed.add(delta, page_size);
                version.steps = version.steps.above(version.depth.into(), *lsn - at);
                version.depth = version.depth.saturating_add(1);
                at = *lsn;
            }
            bytes = page.freeze();
        }
        Ok(CachedPage { contents: bytes.into(), original_lsn, ..version })
    }
}

fn is_node(record: &OwnedRecord) -> bool {
    record.fields.kind == RecordKind::Table && page_table::is_node(&record.payload)
}

/// Converts a page version from the overlay to a `PageHead`. Returns `None` if that version frees the page.
pub fn head_of(v: PageVersion) -> Option<PageHead> {
    (!v.free).then_some(PageHead { lsn: v.lsn, base: v.base, depth: v.depth, deeper: false })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::locks::Mutex;
    use crate::engine::disk::{FilePart, SlotDir, SlotDirs};
    use crate::engine::format::chain_steps::ChainSteps;
    use crate::engine::format::file_name::FileName;
    use crate::engine::format::superblock::Geometry;
    use crate::engine::quorum::epochs::{EpochEntry, EpochHistory};
    use std::io;

    const PAGE: usize = 4096;

    /// A segment in memory. It notes the offsets that each call reads.
    struct Segment {
        bytes: Vec<u8>,
        reads: Arc<Mutex<Vec<Vec<u64>>>>,
    }

    impl SlotDir for Segment {
        fn list(&self) -> io::Result<Vec<FileName>> {
            Ok(Vec::new())
        }
        fn read(&self, _: FileName, offset: u64, len_max: usize) -> io::Result<Vec<u8>> {
            self.reads.lock().push(vec![offset]);
            Ok(self.bytes[offset as usize..][..len_max].to_vec())
        }
        fn read_parts(&self, parts: &[FilePart], f: &mut dyn FnMut(usize, io::Result<&[u8]>)) {
            self.reads.lock().push(parts.iter().map(|part| part.offset).collect());
            parts.iter().enumerate().for_each(|(i, p)| f(i, Ok(&self.bytes[p.offset as usize..][..p.len])));
        }
        fn create_new(&self, _: FileName) -> io::Result<()> {
            unreachable!()
        }
        fn write_at(&self, _: FileName, _: u64, _: &[u8]) -> io::Result<()> {
            unreachable!()
        }
        fn allocate(&self, _: FileName, _: u64, _: u64) -> io::Result<()> {
            unreachable!()
        }
        fn flush(&self, _: FileName) -> io::Result<()> {
            unreachable!()
        }
        fn drain(&self, _: FileName) -> io::Result<()> {
            unreachable!()
        }
        fn punch(&self, _: FileName, _: u64, _: u64) -> io::Result<()> {
            unreachable!()
        }
        fn remove(&self, _: FileName) -> io::Result<()> {
            unreachable!()
        }
    }

    /// The addresses of a page's chain, oldest first. The third delta is longer than a reader expects.
    const CHAIN: [u64; 5] = [8192, 20_000, 24_000, 40_000, 50_000];

    /// Reads the page from two slots that hold [`CHAIN`]. Its newest record names `steps`, and the second slot's copy
    /// of the record at `bad` is damaged. Returns the offsets that each call has read, and the bad copies that were
    /// met.
    fn read(steps: ChainSteps, bad: Option<u64>) -> (Vec<Vec<u64>>, Vec<Lsn>) {
        let id = uuid::Uuid::from_u128(5);
        let geometry = Geometry {
            volume: id,
            log: id,
            page_size: PAGE as u32,
            block_size: 4096,
            pg_size: 64 << 20,
            is_fork: false,
        };
        let (mut bytes, mut want) = (vec![0; 1 << 20], vec![1; PAGE]);
        for (i, at) in CHAIN.into_iter().enumerate() {
            let payload = if i == 0 { want.clone() } else { vec![i as u8 + 1; if i == 3 { 2000 } else { 100 }] };
            let mut fields = RecordFields { kind: RecordKind::Image, page: 7, ..RecordFields::filler() };
            if i > 0 {
                fields = RecordFields { kind: RecordKind::Delta, depth: i as u8, offset: 50 * i as u32, ..fields };
                (fields.prev, fields.base) = (Lsn(CHAIN[i - 1]), Lsn(CHAIN[0]));
                want[50 * i..][..payload.len()].copy_from_slice(&payload);
            }
            if i == CHAIN.len() - 1 {
                fields.steps = steps;
            }
            let len = record::encoded_len(ChainSteps::encoded_len(fields.steps.len()) + payload.len(), false) as usize;
            record::encode(&mut bytes[at as usize..][..len], geometry.seed(), Lsn(at), 1, &fields, None, &payload);
        }
        let reads: Arc<Mutex<Vec<Vec<u64>>>> = Arc::default();
        let slot = |bytes: Vec<u8>| Some(Arc::new(Segment { bytes, reads: reads.clone() }) as Arc<dyn SlotDir>);
        let mut dirs = SlotDirs::default();
        dirs[0] = slot(bytes.clone());
        if let Some(bad) = bad {
            bytes[bad as usize + 70] ^= 1;
        }
        // The second read begins with this slot.
        dirs[1] = slot(bytes);
        let history = EpochHistory::from_entries(vec![EpochEntry { epoch: 1, begin: Lsn(4096), end: Lsn::MAX }]);
        let map = PageIndex {
            current: Arc::new(Layer::new()),
            frozen: None,
            root: Arc::default(),
            redo: Lsn(4096),
            pages: 1,
            generation: 0,
            entry_cache: Arc::default(),
        };
        let pages = Pages::new(LogReader::new(geometry, dirs, history.unwrap()), None, 0, map);
        let head = Lsn(CHAIN[4]);
        let newest = PageHead { lsn: head, base: Lsn::NONE, depth: 4, deeper: false };
        assert!(pages.version(PageId(7), newest).unwrap()[..] == want[..]);
        assert_eq!(pages.cached(head).unwrap().steps.addresses(head).count(), 4, "the chain is known from now on");
        let reads = reads.lock().clone();
        (reads, pages.reader.source.take_bad_copies())
    }

    #[test]
    fn a_chain_that_its_newest_record_names_is_read_in_two_rounds() {
        let [image, first, second, long, head] = CHAIN;
        let steps = |chain: [u64; 4]| {
            let two = chain.windows(2).enumerate();
            two.fold(ChainSteps::NONE, |steps, (depth, two)| steps.above(depth, two[1] - two[0]))
        };
        let named = steps([image, first, second, long]);
        // The first two deltas share a request.
        let (together, alone) = (vec![image, first, long], |at| vec![at]);
        // The long delta is read again, whole.
        assert_eq!(read(named, None), (vec![alone(head), together.clone(), alone(long)], vec![]));
        let (reads, bad) = read(named, Some(second));
        assert_eq!((&reads[..3], bad), (&[alone(head), together, alone(long)][..], vec![Lsn(second)]));
        let one_by_one = [head, long, long, second, first, image].map(alone);
        assert_eq!(read(ChainSteps::NONE, None), (one_by_one.to_vec(), vec![]));
        // Addresses that do not belong to the chain cost time and nothing else.
        let (reads, bad) = read(steps([image, first, second + 800, long]), None);
        assert_eq!(reads[1], [image, first, long]);
        assert_eq!((reads.last(), bad), (Some(&alone(second)), vec![]));
    }
}
