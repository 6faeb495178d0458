//! Reads pages at a read point: the newest durable state, or the unchanging state that a view pins.
//!
//! The writer's background thread revokes views that are too old, and the oldest ones when views keep too much from
//! being freed.

use crate::base::locks::Mutex;
use crate::base::lsn::{Lsn, PageId};
use crate::base::page::Page;
use crate::base::states::Unsettled;
use crate::engine::checkpoint::page_table;
use crate::engine::disk::file::reader_holds::LogHold;
use crate::engine::disk::owning_process::OwningProcess;
use crate::engine::page::cache::{PREFETCH_MAX, PageHead, PageIndex, Pages};
use crate::engine::page::fork_base::ForkBase;
use crate::engine::page::log_window::LogWindow;
use crate::engine::page::read_ahead::Prefetcher;
use crate::error::{ReadError, Stuck};
use arc_swap::ArcSwapOption;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// An unchanging state of the whole volume, pinned until it is dropped or revoked.
#[derive(Clone)]
pub(crate) struct ReadPoint(Arc<ViewState>);

pub(crate) struct ViewState {
    reads: Arc<Reads>,
    lsn: Lsn,
    /// When the view was taken, by the volume's clock.
    since: Duration,
    /// The overlay and page table through which the view reads; none once the view is revoked.
    map: Mutex<Option<Arc<PageIndex>>>,
    /// True if the view is registered in [`OpenViews`].
    is_listed: bool,
    /// The commits that the state lacks, if the view refuses all reads for that reason.
    lacks: Option<Box<Unsettled>>,
}

/// In-memory data that a layer above the volume, such as a store, derives from the pages and keeps beside the page
/// cache.
pub(crate) trait SharedStructure: std::any::Any + Send + Sync {
    /// The approximate memory, in bytes, of the data that a layer above the volume has derived from the pages.
    fn memory(&self) -> u64;

    /// Called when the cleaner has relocated a page: the record at `to` holds the same version as the one at `from`.
    fn relocated(&self, page: PageId, from: Lsn, to: Lsn);

    /// A layer above the volume caches data that it derives from the pages. This updates that data to match `state`, so
    /// that later reads need not load it. Returns false on failure.
    fn follow(&self, state: ReadPoint) -> bool;

    /// The debt that the layer above the volume, such as a store, has in `state`. `None` if it cannot be read.
    fn debt(&self, state: ReadPoint) -> Option<crate::health::Debt>;
}

/// Everything that an open volume needs in order to serve reads, whether or not it has a writer.
pub(crate) struct Reads {
    pub pages: Pages,
    pub views: Mutex<OpenViews>,
    pub closed: AtomicBool,
    /// Why this member cannot follow the log at present; `None` if it can. A read fails with this reason if its view
    /// has no page table.
    pub stuck: Mutex<Option<Stuck>>,
    pub structure: Mutex<Option<Arc<dyn SharedStructure>>>,
    /// In a fork: the parent state that the fork started from.
    pub base: ArcSwapOption<ForkBase>,
    /// Keeps writers in other processes from punching the log that the views need.
    pub log_hold: Mutex<Option<LogHold>>,
    /// See [`Reads::own_commits_from`].
    own_commits_from: AtomicU64,
    owning_process: OwningProcess,
    ahead: Arc<Prefetcher>,
}

/// The maximum number of retries of a failed page read.
const RETRIES: usize = 2;

/// If `e` is [`ReadError::ReadPointGone`], replaces the freed address in it with `at`, the LSN at which the caller
/// reads.
pub(crate) fn with_read_point(e: ReadError, at: Lsn) -> ReadError {
    if let ReadError::ReadPointGone(_) = e { ReadError::ReadPointGone(at) } else { e }
}

impl Reads {
    pub fn new(pages: Pages) -> Reads {
        Reads {
            pages,
            views: Mutex::default(),
            closed: AtomicBool::new(false),
            stuck: Mutex::new(None),
            structure: Mutex::new(None),
            base: ArcSwapOption::empty(),
            log_hold: Mutex::new(None),
            own_commits_from: AtomicU64::new(Lsn::MAX.0),
            owning_process: OwningProcess::new(),
            ahead: Arc::default(),
        }
    }

    /// The states from this LSN on differ only by commits of this handle's writer, and not by a rewind or by another
    /// process. It is `Lsn::MAX` without a writer.
    pub fn own_commits_from(&self) -> Lsn {
        Lsn(self.own_commits_from.load(Ordering::SeqCst))
    }

    /// Notes that the writer has opened the volume, or may rewind it, when the log ends at `tail`.
    pub fn note_break(&self, tail: Lsn) {
        self.own_commits_from.store(tail.0 + 1, Ordering::SeqCst);
    }

    /// The bytes of memory used by the page cache, and by the data that a higher layer derives from the pages
    /// (`SharedStructure`).
    pub fn memory(&self) -> u64 {
        let structure = self.structure.lock().clone();
        self.pages.cached_bytes() + structure.map_or(0, |structure| structure.memory())
    }

    /// A layer above the volume caches data that it derives from the pages (`SharedStructure`). If this reader has no
    /// such data, it inherits the data from `other`, a reader of the same volume.
    pub fn inherit_structure(&self, other: &Reads) {
        let inherited = other.structure.lock().clone();
        let mut own = self.structure.lock();
        *own = own.take().or(inherited);
    }

    /// Fails if the volume is closed. Also fails in a child process that `fork()` created after the volume was opened.
    pub fn check_open(&self) -> Result<(), ReadError> {
        self.check_here()?;
        if self.closed.load(Ordering::SeqCst) { Err(ReadError::Closed) } else { Ok(()) }
    }

    /// Fails in a child process that `fork()` created after the volume was opened. Each call on a handle checks this
    /// before it takes a lock, because a thread of the parent process may have held that lock during `fork()`.
    pub fn check_here(&self) -> Result<(), ReadError> {
        if self.owning_process.is_here() { Ok(()) } else { Err(ReadError::Forked) }
    }

    pub fn is_here(&self) -> bool {
        self.owning_process.is_here()
    }

    /// The page's newest version below `at`.
    pub fn read(&self, page: PageId, at: impl Fn() -> Lsn) -> Result<Page, ReadError> {
        let read = || {
            let head = match self.pages.newest(page, &at)? {
                Some(head) => head,
                None if self.pages.reader.geometry().is_fork => return self.read_newest_inherited(page, &at),
                None => return Err(ReadError::NoSuchPage(page)),
            };
            let (bytes, lsn) = self.pages.known_version(page, head)?;
            Ok(Page::new(page, lsn, bytes))
        };
        // The compiler inlines `read` only if it is called in one place.
        let mut retries = 0;
        loop {
            match read() {
                Err(e) if retries == RETRIES => return Err(with_read_point(e, at())),
                // The record may have been relocated and its old address freed meanwhile. Retry with the newest overlay
                // and page table.
                Err(ReadError::Lost { .. } | ReadError::Corrupt { .. } | ReadError::ReadPointGone(_)) => retries += 1,
                other => return other,
            }
        }
    }

    #[cold]
    fn read_newest_inherited(&self, page: PageId, at: &dyn Fn() -> Lsn) -> Result<Page, ReadError> {
        self.read_inherited(page, &|marks| self.read(marks, at))
    }

    /// Returns a handle for reading a past state that the manifest already retains. Unlike an open view, the handle
    /// retains no log itself, and is never revoked.
    pub fn kept_state(self: &Arc<Self>, map: PageIndex, lsn: Lsn) -> ReadPoint {
        let map = Mutex::new(Some(Arc::new(map)));
        ReadPoint(Arc::new(ViewState {
            reads: self.clone(),
            lsn,
            since: Duration::ZERO,
            map,
            is_listed: false,
            lacks: None,
        }))
    }

    /// Opens a view of the state below `lsn`. `since` is the current time by the volume's clock.
    pub fn view_at(self: &Arc<Self>, lsn: Lsn, since: Duration) -> ReadPoint {
        self.view_of(self.pages.map(), lsn, since)
    }

    /// Opens a view that reads the records below `lsn` through the page index `map`.
    pub fn view_of(self: &Arc<Self>, map: Arc<PageIndex>, lsn: Lsn, since: Duration) -> ReadPoint {
        let is_here = self.is_here();
        let pinned = Arc::new(ViewState {
            reads: self.clone(),
            lsn,
            since,
            map: Mutex::new(Some(map)),
            is_listed: true,
            lacks: None,
        });
        if is_here {
            self.views.lock().add(&pinned);
        }
        ReadPoint(pinned)
    }

    /// A view whose reads all fail, because the member cannot follow the log.
    pub fn refusing_view(self: &Arc<Self>, stuck: Stuck) -> ReadPoint {
        let view = self.view_without_pages(stuck.seen, None);
        *self.stuck.lock() = Some(stuck);
        view
    }

    /// A view whose reads all fail, because its state lacks commits that may have been acknowledged.
    pub fn unsettled_view(self: &Arc<Self>, unsettled: Unsettled) -> ReadPoint {
        self.view_without_pages(unsettled.settled, Some(Box::new(unsettled)))
    }

    fn view_without_pages(self: &Arc<Self>, lsn: Lsn, lacks: Option<Box<Unsettled>>) -> ReadPoint {
        let map = Mutex::new(None);
        ReadPoint(Arc::new(ViewState { reads: self.clone(), lsn, since: Duration::ZERO, map, is_listed: false, lacks }))
    }

    #[cold]
    fn revoked_error(&self, view: &ViewState) -> ReadError {
        match (&view.lacks, self.stuck.lock().clone()) {
            (Some(unsettled), _) => ReadError::Unsettled(**unsettled),
            (None, Some(stuck)) => ReadError::Stuck(Box::new(stuck)),
            (None, None) => ReadError::ReadPointGone(view.lsn),
        }
    }

    /// Revokes a view: its reads fail from now on, and the log that only this view needed can be freed.
    pub fn revoke(&self, pinned: &ViewState) {
        if pinned.map.lock().take().is_some() {
            self.views.lock().remove(pinned.lsn);
        }
    }
}

/// The open views of a volume.
#[derive(Default)]
pub(crate) struct OpenViews {
    /// The number of open views at each LSN.
    at: BTreeMap<Lsn, usize>,
    all: Vec<Weak<ViewState>>,
}

impl OpenViews {
    /// The LSNs at which open views read, in ascending order.
    pub fn pins(&self) -> Vec<Lsn> {
        self.at.keys().copied().collect()
    }

    /// Whether a view reads at an LSN in `(old, new]`, so that it sees the record at `old` but not the one at `new`.
    pub fn any_between(&self, old: Lsn, new: Lsn) -> bool {
        old < new && self.at.range((Bound::Excluded(old), Bound::Included(new))).next().is_some()
    }

    fn add(&mut self, pinned: &Arc<ViewState>) {
        *self.at.entry(pinned.lsn).or_default() += 1;
        self.all.retain(|w| w.strong_count() > 0);
        self.all.push(Arc::downgrade(pinned));
    }

    fn remove(&mut self, lsn: Lsn) {
        if let Some(count) = self.at.get_mut(&lsn) {
            *count -= 1;
            if *count == 0 {
                self.at.remove(&lsn);
            }
        }
    }

    pub fn count(&self) -> usize {
        self.at.values().sum()
    }

    /// The views that are not revoked, oldest first.
    pub fn oldest(&self) -> Vec<Arc<ViewState>> {
        let mut all: Vec<Arc<ViewState>> =
            self.all.iter().filter_map(Weak::upgrade).filter(|p| p.map.lock().is_some()).collect();
        all.sort_by_key(|p| p.lsn);
        all
    }
}

impl ViewState {
    /// The page index through which the view reads; `None` once the view is revoked.
    pub fn map(&self) -> Option<Arc<PageIndex>> {
        self.map.lock().clone()
    }

    /// The view sees the records below this address.
    pub fn lsn(&self) -> Lsn {
        self.lsn
    }

    /// When the view was taken, by the volume's clock.
    pub fn since(&self) -> Duration {
        self.since
    }
}

impl ReadPoint {
    /// Reads a page in this state.
    pub fn read(&self, page: PageId) -> Result<Page, ReadError> {
        let map = self.map()?;
        let pages = &self.0.reads.pages;
        let read = || {
            let head = pages.head(&map, page, || self.0.lsn)?;
            self.check_not_revoked()?;
            let Some(head) = head else { return self.0.reads.read_inherited(page, &|marks| self.read(marks)) };
            let (bytes, lsn) = pages.known_version(page, head)?;
            Ok(Page::new(page, lsn, bytes))
        };
        read().map_err(|e| with_read_point(e, self.0.lsn))
    }

    /// [`ReadPoint::read_in_order`] for pages of the volume's own log.
    pub(super) fn read_own_in_order<E: From<ReadError>>(
        &self,
        ids: &[PageId],
        mut each: impl FnMut(PageId, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let map = self.map()?;
        let pages = &self.0.reads.pages;
        let mut window = LogWindow::default();
        for id in ids {
            let mut read = || {
                let head = pages.head(&map, *id, || self.0.lsn)?;
                self.check_not_revoked()?;
                pages.read_once(*id, head.ok_or(ReadError::NoSuchPage(*id))?, &mut window)
            };
            each(*id, &read().map_err(|e| with_read_point(e, self.0.lsn))?)?;
        }
        Ok(())
    }

    /// The page's newest record in this state, if it can be found.
    pub fn head(&self, page: PageId) -> Option<PageHead> {
        self.0.reads.pages.head(&*self.map().ok()?, page, || self.0.lsn).ok()?
    }

    /// The page's newest record in the volume's own log.
    pub(super) fn own_head(&self, page: PageId) -> Result<Option<PageHead>, ReadError> {
        let head = self.0.reads.pages.head(&*self.map()?, page, || self.0.lsn)?;
        self.check_not_revoked()?;
        Ok(head)
    }

    /// See [`View::prefetch`](crate::View::prefetch).
    pub fn prefetch(&self, pages: &[PageId]) {
        let (Ok(map), own) = (self.map(), &self.0.reads.pages) else { return };
        let head = |page: &PageId| Some((*page, own.head(&map, *page, || self.0.lsn).ok()??));
        for batch in pages.chunks(own.read_ahead_max().max(PREFETCH_MAX)) {
            own.prefetch(batch.iter().filter_map(head));
        }
        self.prefetch_inherited(pages);
    }

    /// Reads pages that a program may overwrite later, and keeps hashes of their contents. An overwrite can then log
    /// only the parts that it changes. Pages inherited from a fork's parent need no hashes.
    #[cfg(feature = "mount")]
    pub fn read_for_overwrite(&self, wanted: &[PageId]) -> Result<Vec<bytes::Bytes>, ReadError> {
        let pages = &self.0.reads.pages;
        let heads: Vec<_> = wanted.iter().map(|page| self.head(*page).map(|h| (h, !pages.is_cached(h.lsn)))).collect();
        if wanted.len() > 1 {
            self.prefetch(wanted);
        }
        let read = |(page, head): (&PageId, Option<_>)| match head {
            Some((head, is_cold)) => {
                pages.keep_digest(*page, head, is_cold).map_err(|e| with_read_point(e, self.0.lsn))
            }
            None => self.read(*page).map(Page::into_bytes),
        };
        let all = wanted.iter().zip(heads).map(read).collect();
        self.check_not_revoked()?;
        all
    }

    /// See [`View::start_prefetch`](crate::View::start_prefetch).
    pub fn start_prefetch(&self, pages: &[PageId]) -> usize {
        if self.map().is_err() {
            return 0;
        }
        let mut queued = 0;
        for batch in pages.chunks(PREFETCH_MAX) {
            let state = self.clone();
            let ids = batch.to_vec();
            if !self.0.reads.ahead.add(move || state.prefetch(&ids)) {
                break;
            }
            queued += batch.len();
        }
        queued
    }

    /// The read point: the view sees the records below it, and none at or above it.
    pub fn lsn(&self) -> Lsn {
        self.0.lsn
    }

    /// The ids of all pages in this state, in order.
    pub fn pages(&self) -> Result<Vec<PageId>, ReadError> {
        let mut all = Vec::new();
        let each = self.each_page(|page| {
            all.push(page);
            Ok(())
        });
        each.map_err(|e| with_read_point(e, self.0.lsn))?;
        Ok(all)
    }

    /// The pages that changed since the page table was written, and whether they are freed.
    fn changed(&self, map: &PageIndex) -> Result<BTreeMap<PageId, bool>, ReadError> {
        // Visit the newest overlay layer last, so that its versions replace the older ones.
        let layers = map.frozen.iter().chain([&map.current]);
        let changed = layers.flat_map(|l| l.sorted(self.0.lsn)).map(|(page, version)| (page, version.free)).collect();
        self.check_not_revoked()?;
        Ok(changed)
    }

    /// The number of pages in this state, without those inherited from a parent. The manifest has the count for the
    /// page table's leaves, so only leaves with later changes are read.
    pub fn own_page_count(&self) -> Result<u64, ReadError> {
        let map = self.map()?;
        let pages = &self.0.reads.pages;
        let changed = self.changed(&map)?;
        let pending = &map.root.pending;
        let numbers = changed.keys().map(|page| page.0 / page_table::FANOUT).chain(pending.leaves(0, u64::MAX));
        let numbers: Vec<u64> = numbers.collect::<BTreeSet<_>>().into_iter().collect();
        let mut count = map.pages;
        for batch in numbers.chunks(PREFETCH_MAX) {
            let first = |number: &u64| PageId(number * page_table::FANOUT);
            for (number, leaf) in
                batch.iter().zip(pages.leaves(&map.root, &batch.iter().map(first).collect::<Vec<_>>())?)
            {
                let newest =
                    changed.range(first(number)..).take_while(|(page, _)| page.0 / page_table::FANOUT == *number);
                let newest = newest.map(|(page, freed)| (page_table::in_leaf(*page), *freed));
                let all: BTreeMap<usize, bool> =
                    pending.in_leaf(*number).map(|(k, e)| (k, e.is_empty())).chain(newest).collect();
                for (k, freed) in all {
                    count = count
                        .saturating_add(u64::from(!freed))
                        .saturating_sub(u64::from(page_table::entry(&leaf, k) != 0));
                }
            }
        }
        Ok(count)
    }

    /// Calls `each` with the id of every page in the volume's own log, in order. One page table node is read at a time,
    /// so memory use is bounded by the size of the overlay.
    pub(super) fn each_own_page(&self, mut each: impl FnMut(PageId) -> Result<(), ReadError>) -> Result<(), ReadError> {
        let map = self.map()?;
        let pages = &self.0.reads.pages;
        let mut changed = self.changed(&map)?.into_iter().peekable();
        let pending = &map.root.pending;
        let uppers = (map.root.top.len() as u64).max(pending.leaves_end().div_ceil(page_table::FANOUT));
        for i in 0..uppers {
            let first = i * page_table::FANOUT * page_table::FANOUT;
            // Visit both the leaves that were written, and the leaves that so far exist only as pending changes.
            let mut leaves = match map.root.upper(PageId(first)) {
                Some(upper) => page_table::numbers(&pages.node(PageId(first), upper)?),
                None => Vec::new(),
            };
            leaves.resize(page_table::FANOUT as usize, 0);
            let pending_leaves: BTreeSet<u64> =
                pending.leaves(i * page_table::FANOUT, (i + 1) * page_table::FANOUT).collect();
            for (j, leaf) in leaves.into_iter().enumerate() {
                let number = i * page_table::FANOUT + j as u64;
                if leaf == 0 && !pending_leaves.contains(&number) {
                    continue;
                }
                let first = first + j as u64 * page_table::FANOUT;
                while let Some((page, freed)) = changed.next_if(|(p, _)| p.0 < first) {
                    if !freed {
                        each(page)?;
                    }
                }
                let leaf = if leaf == 0 { Bytes::new() } else { pages.node(PageId(first), Lsn(leaf))? };
                let changes: BTreeMap<usize, page_table::PageEntry> = pending.in_leaf(number).collect();
                let is_free = |k: usize| match changes.get(&k) {
                    Some(entry) => entry.is_empty(),
                    None => page_table::entry(&leaf, k) == 0,
                };
                for k in 0..page_table::FANOUT {
                    let page = PageId(first + k);
                    let freed = changed.next_if(|(p, _)| *p == page).map(|(_, freed)| freed);
                    if !freed.unwrap_or_else(|| is_free(k as usize)) {
                        each(page)?;
                    }
                }
            }
        }
        for (page, _) in changed.filter(|(_, freed)| !freed) {
            each(page)?;
        }
        Ok(())
    }

    /// The overlay and page table through which the view reads; none once the view is revoked.
    pub fn layers(&self) -> Option<Arc<PageIndex>> {
        self.0.map()
    }

    /// The shared state that serves the reads of this view's volume.
    pub fn reads(&self) -> &Arc<Reads> {
        &self.0.reads
    }

    /// Fails if the view is revoked. An overlay lookup is valid only if this check succeeds afterwards, because the
    /// versions of a revoked view may already have been dropped.
    pub fn check_not_revoked(&self) -> Result<(), ReadError> {
        if self.0.map.lock().is_some() { Ok(()) } else { Err(ReadError::ReadPointGone(self.0.lsn)) }
    }

    /// Fails if the view cannot be read.
    #[inline]
    pub fn check(&self) -> Result<(), ReadError> {
        self.0.reads.check_open()?;
        self.0.reads.pages.reader.key_store.check_key()?;
        self.check_not_revoked().map_err(|_| self.0.reads.revoked_error(&self.0))
    }

    /// The overlay and page table through which the view reads, or the reason why the view cannot be read.
    pub fn map(&self) -> Result<Arc<PageIndex>, ReadError> {
        self.0.reads.check_open()?;
        self.0.reads.pages.reader.key_store.check_key()?;
        self.0.map().ok_or_else(|| self.0.reads.revoked_error(&self.0))
    }
}

impl Drop for ViewState {
    fn drop(&mut self) {
        if self.is_listed && self.reads.is_here() && self.map.lock().take().is_some() {
            self.reads.views.lock().remove(self.lsn);
        }
    }
}
