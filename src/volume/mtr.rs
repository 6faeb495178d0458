//! Mini-transactions: changes to pages that are applied atomically.

use crate::base::lsn::{Lsn, PageId, SLOTS, Slot};
use crate::base::page::Page;
use crate::base::spans;
use crate::base::spans::At;
use crate::engine::format::patch::{Patch, WrongRanges};
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::slot::reserve::REMOVALS_FREE_SPACE_MIN;
use crate::engine::writer::Writer;
use crate::engine::writer::append::content::{ChangeKind, KnownPage, MtrChange, MtrContent, ReserveUse};
use crate::engine::writer::cleaner::rewrite::RECORD_OVERHEAD_ESTIMATE;
use crate::engine::writer::cleaner::{Cleaner, FreeingFor};
use crate::engine::writer::headroom::reserved_space;
use crate::engine::writer::pacer::Pace;
use crate::error::{ReadError, WriteError};
use crate::volume::commit::PageCommit;
use bytes::{Bytes, BytesMut};
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

/// A mini-transaction (MTR): changes to pages that are applied atomically.
///
/// Nothing is written before [`commit`](Mtr::commit). To abort, drop the MTR. The first invalid call is remembered, and
/// `commit` and [`read`](Mtr::read) return its error.
///
/// ```
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let volume = quorate::Volume::temporary()?;
/// let mut mtr = volume.begin();
/// let page = mtr.alloc()?;
/// mtr.put(page, vec![1; 16 << 10]).patch(page, 100, b"hello");
/// mtr.commit()?.wait()?;
/// assert_eq!(&volume.read(page)?[100..105], b"hello");
/// # volume.close()?;
/// # Ok(()) }
/// ```
pub struct Mtr {
    writer: Arc<Writer>,
    content: MtrContent,
    /// The page IDs that this MTR has allocated, and whether each page has been changed since.
    allocated: BTreeMap<PageId, bool>,
    /// The error of the first invalid call on this MTR.
    error: Option<WriteError>,
}

impl super::Volume {
    /// Registers the callback `step`, which commits one MTR that frees unused pages. `compact` and `close` call it
    /// until it returns false. Its first argument is the address at which the log ended before the first of these
    /// calls.
    pub(crate) fn free_unused_with(&self, step: impl Fn(Lsn, FreeingFor) -> bool + Send + Sync + 'static) {
        self.handle.writer.cleaner.set_free_step(Some(Arc::new(step)));
    }

    /// Whether the log can probably grow by `bytes`, within its size limit and on four slots. Does not wait for a disk.
    pub(crate) fn has_space_for(&self, bytes: u64) -> bool {
        let w = &self.handle.writer;
        let tail = w.log_buffer.tail();
        let (held, limit) = w.replication.log_bytes(tail);
        let free = Slot::ALL.map(|slot| self.handle.disk_free(slot));
        let mut engine = w.replicator();
        let left_free = if engine.space().reserves_for_removals() { REMOVALS_FREE_SPACE_MIN } else { 0 };
        // All slots may share one disk, so count only a sixth of the free space for each.
        let shares = free.map(|free| free.map_or(u64::MAX, |free| free.saturating_sub(left_free) / SLOTS as u64));
        let live = engine.quorum().live();
        let has_space = |slot: &Slot| {
            let ahead = engine.quorum().allocated_to(*slot).0.saturating_sub(tail.0);
            ahead.saturating_add(shares[slot.index()]) >= bytes + reserved_space(&w.log_buffer, tail)
        };
        let with_space = live.minus(engine.copies().full()).iter().filter(has_space).count();
        held + bytes <= limit && with_space >= WRITE_QUORUM.min(live.len())
    }

    /// Makes the slots' reserve large enough for a store to remove all its keys, which would take `bytes` of log.
    pub(crate) fn reserve_for_removals(&self, bytes: u64) {
        let w = &self.handle.writer;
        w.replicator().space().reserve_for_removals(bytes, w.clock.now());
    }

    /// Sizes the slots' reserve for a store that must merge `inserted` bytes of inserted entries into its tables before
    /// it can free their pages.
    pub(crate) fn reserve_for_merges(&self, inserted: u64) {
        let w = &self.handle.writer;
        w.replicator().space().reserve_for_merges(inserted, w.clock.now());
    }

    /// Sizes the slots' reserve for a store that has `bytes` in sorted runs.
    pub(crate) fn reserve_for_runs(&self, bytes: u64) {
        let w = &self.handle.writer;
        w.replicator().space().reserve_for_runs(bytes, w.clock.now());
    }

    /// How much log background work may append now. `lag` tells how far behind the work is: at 1 or more, it runs at
    /// full speed.
    pub(crate) fn pace(&self, lag: f64) -> Pace {
        self.handle.writer.pace(lag)
    }

    /// Counts the bytes of one step of background work against the limit on how fast such work may write.
    pub(crate) fn note_step(&self, pace: Pace, lag: f64) {
        if let Pace::Step(bytes) = pace {
            self.handle.writer.pacer.spend(bytes as u64, lag);
        }
    }

    /// Whether this handle has appended an MTR.
    pub(crate) fn has_committed(&self) -> bool {
        self.handle.writer.appender.last_commit_us() > 0
    }

    /// The number of pages allocated since the volume was opened.
    #[inline]
    pub(crate) fn pages_allocated(&self) -> u64 {
        self.handle.writer.appender.pages_made()
    }

    /// The number of pages allocated plus the number freed since the volume was opened.
    pub(crate) fn pages_turned_over(&self) -> u64 {
        self.pages_allocated() + self.handle.writer.appender.pages_freed()
    }

    /// Frees unused pages for as long as the log is in the last extent that its size limit allows. Stops after
    /// `stall_max`.
    pub(crate) fn free_unused_near_limit(&self) {
        let w = &self.handle.writer;
        w.cleaner.free_unused_while(w.appended(), FreeingFor::Space, w.options.stall_max, || self.is_at_limit());
    }

    /// Whether the log has grown into the last extent that its size limit allows.
    pub(crate) fn is_at_limit(&self) -> bool {
        let w = &self.handle.writer;
        let (held, limit) = w.replication.log_bytes(w.log_buffer.tail());
        held >= limit
    }

    /// Whether the volume has ever had more pages than the cache can hold.
    pub(crate) fn outgrows_cache(&self) -> bool {
        let w = &self.handle.writer;
        w.appender.next_page() * u64::from(w.geometry.page_size) > w.options.cache_bytes
    }

    pub(crate) fn has_parent(&self) -> bool {
        self.handle.writer.geometry.is_fork
    }

    pub(crate) fn cleaner(&self) -> &Cleaner {
        &self.handle.writer.cleaner
    }

    /// Estimates the bytes of log that a [rewrite](ReserveUse::Rewrite) of this page takes.
    pub(crate) fn shortest_image(&self, page: &[u8]) -> u64 {
        self.handle.writer.appender.shortest(page).map_or(page.len(), |packed| packed.len()) as u64
            + RECORD_OVERHEAD_ESTIMATE
    }
}

impl Mtr {
    pub(crate) fn new(writer: Arc<Writer>) -> Mtr {
        let content = MtrContent { timeline: writer.timeline.timeline(), ..MtrContent::default() };
        Mtr { writer, content, allocated: BTreeMap::new(), error: None }
    }

    /// Allocates a page. Until the MTR changes it, the page contains zeros.
    ///
    /// # Errors
    /// [`WriteError::OutOfPages`] if all page IDs are in use, and the error of an earlier invalid call.
    pub fn alloc(&mut self) -> Result<PageId, WriteError> {
        if let Some(error) = &self.error {
            return Err(copy_error(error));
        }
        self.writer.check_open()?;
        self.check_timeline()?;
        let page = self.writer.appender.take_page()?;
        self.allocated.insert(page, false);
        Ok(page)
    }

    /// Reads a page with this MTR's own changes, on top of the newest version, which may not be durable yet.
    ///
    /// # Errors
    /// [`ReadError::NoSuchPage`] if the page does not exist, and the error of an earlier invalid call.
    pub fn read(&self, page: PageId) -> Result<Page, ReadError> {
        if let Some(error) = &self.error {
            return Err(ReadError::Mtr(Box::new(copy_error(error))));
        }
        self.writer.reads.check_open()?;
        self.check_timeline().map_err(|e| ReadError::Mtr(Box::new(e)))?;
        let own = self.content.changes.iter().filter(|c| c.page == page);
        let size = self.writer.geometry.page_size as usize;
        let zeros = || Page::new(page, Lsn::NONE, Bytes::from(vec![0; size]));
        let mut now: Option<Page> = None;
        let mut freed = false;
        for change in own {
            if freed {
                // This MTR freed the page, and then changed it. `commit` fails for the same reason.
                return Err(ReadError::NoSuchPage(page));
            }
            let bytes = match &change.what {
                ChangeKind::Zero => Bytes::from(vec![0; size]),
                ChangeKind::Put(image) => image.clone(),
                ChangeKind::Packed(..) => unreachable!("only the cleaner makes such changes"),
                ChangeKind::Free => {
                    freed = true;
                    now = None;
                    continue;
                }
                ChangeKind::Patch { patch, .. } => {
                    let before = match now.take() {
                        Some(page) => page,
                        None if self.allocated.contains_key(&page) => zeros(),
                        None => self.writer.read_newest(page)?,
                    };
                    let mut image = BytesMut::from(&before[..]);
                    patch.apply(&mut image);
                    image.freeze()
                }
            };
            now = Some(Page::new(page, Lsn::NONE, bytes));
        }
        match now {
            _ if freed => Err(ReadError::NoSuchPage(page)),
            Some(page) => Ok(page),
            None if self.allocated.contains_key(&page) => Ok(zeros()),
            None => self.writer.read_newest(page),
        }
    }

    /// Replaces the whole page.
    pub fn put(&mut self, page: PageId, image: impl Into<Bytes>) -> &mut Mtr {
        let image = image.into();
        let page_size = self.writer.geometry.page_size;
        if image.len() != page_size as usize {
            let len = image.len();
            return self.record_error(WriteError::ImageLength { page, len, page_size });
        }
        self.change(page, ChangeKind::Put(image))
    }

    /// Replaces `bytes.len()` bytes of the page, from `offset` on, without reading the page. If two MTRs patch the same
    /// bytes, the later commit wins.
    pub fn patch(&mut self, page: PageId, offset: u32, bytes: &[u8]) -> &mut Mtr {
        let len = bytes.len();
        let page_size = self.writer.geometry.page_size;
        if offset as usize + len > page_size as usize {
            return self.record_error(WriteError::PatchRange { page, offset, len, page_size });
        }
        self.change_bytes(page, Patch::one(offset, bytes), None)
    }

    /// Replaces several ranges of the page, as [`patch`](Mtr::patch) does with one. Each range is an offset and the new
    /// bytes there. The ranges must be in ascending order and not overlap. They form one record, which takes less log
    /// than a patch for each range, and makes the page faster to read.
    ///
    /// ```
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let volume = quorate::Volume::temporary()?;
    /// let mut mtr = volume.begin();
    /// mtr.patch_ranges(quorate::PageId::ROOT, &[(0, b"count"), (100, b"entry")]);
    /// mtr.commit()?.wait()?;
    /// assert_eq!(&volume.read(quorate::PageId::ROOT)?[100..105], b"entry");
    /// # volume.close()?;
    /// # Ok(()) }
    /// ```
    pub fn patch_ranges(&mut self, page: PageId, ranges: &[(u32, &[u8])]) -> &mut Mtr {
        self.patch_known(page, ranges, None)
    }

    /// Like [`patch_ranges`](Mtr::patch_ranges). `after` is the page with all of this MTR's changes so far, so that the
    /// cache can store it without applying them.
    pub(crate) fn patch_known(&mut self, page: PageId, ranges: &[(u32, &[u8])], after: Option<KnownPage>) -> &mut Mtr {
        let page_size = self.writer.geometry.page_size;
        match Patch::several(page_size, ranges) {
            Ok(patch) => self.change_bytes(page, patch, after),
            Err(WrongRanges::Outside(offset, len)) => {
                self.record_error(WriteError::PatchRange { page, offset, len, page_size })
            }
            Err(WrongRanges::Order(offset, end)) => self.record_error(WriteError::PatchOrder { page, offset, end }),
        }
    }

    fn change_bytes(&mut self, page: PageId, patch: Patch, after: Option<KnownPage>) -> &mut Mtr {
        if self.needs_zeros(page) {
            self.change(page, ChangeKind::Zero);
        }
        self.change(page, ChangeKind::Patch { patch, after })
    }

    /// Frees the page. Its ID may be allocated again. Page 0 cannot be freed.
    pub fn free(&mut self, page: PageId) -> &mut Mtr {
        if page == PageId::ROOT {
            return self.record_error(WriteError::RootPage);
        }
        if self.needs_zeros(page) {
            // This MTR allocated the page and never changed it, so nothing needs to be logged.
            self.allocated.remove(&page);
            if !self.writer.reads.is_here() {
                return self;
            }
            self.writer.appender.give_back([page], self.content.timeline);
            return self;
        }
        self.change(page, ChangeKind::Free)
    }

    /// Makes the commit fail with [`WriteError::Conflict`] if the page has changed since `seen` was read. This way, two
    /// threads that read a page and write it back cannot lose each other's update.
    pub fn expect(&mut self, seen: &Page) -> &mut Mtr {
        self.content.expected.push((seen.id(), seen.lsn()));
        self
    }

    /// Begins a new, empty MTR, which may use the same reserved space as this one. Committing the new MTR fails if the
    /// volume has been rewound since this one began.
    pub(crate) fn again(&self) -> Mtr {
        let MtrContent { timeline, uses_set_aside, reserve, .. } = self.content;
        let content = MtrContent { timeline, uses_set_aside, reserve, ..MtrContent::default() };
        Mtr { writer: self.writer.clone(), content, allocated: BTreeMap::new(), error: None }
    }

    /// Transfers a page that this MTR has allocated, but not changed, to the MTR `to`.
    pub(crate) fn move_allocated(&mut self, page: PageId, to: &mut Mtr) {
        if let Some(is_changed) = self.allocated.remove(&page) {
            to.allocated.insert(page, is_changed);
        }
    }

    /// Marks the MTR as making pages unreachable, so that later MTRs can free them. A full volume still accepts it.
    pub(crate) fn detaches(&mut self) {
        self.content.detaches = true;
    }

    pub(crate) fn uses_reserve(&mut self, reserve: ReserveUse) {
        self.content.reserve = reserve;
    }

    pub(crate) fn reserve_use(&self) -> ReserveUse {
        self.content.reserve
    }

    /// Overwrites a page without reading it. `bytes` is either the whole page, or the next bytes that a database
    /// appends to its redo log. The MTR must make no other change to the page. `is_last` means that the database's redo
    /// log has moved on to its next page.
    pub(crate) fn overwrite(&mut self, page: PageId, offset: usize, bytes: Vec<u8>, is_last: bool) {
        self.content.unread.insert(page, is_last);
        if bytes.len() == self.writer.geometry.page_size as usize {
            self.put(page, bytes);
        } else {
            self.patch(page, offset as u32, &bytes);
        }
    }

    /// Tells the writer to shorten the chains of deltas of this MTR's pages only when it must: see
    /// [`MtrContent::never_folds`].
    pub(crate) fn never_folds(&mut self) {
        self.content.never_folds = true;
    }

    /// Lets the cache keep this MTR's page images without copying them: see [`MtrContent::hands_over_images`].
    pub(crate) fn hands_over_images(&mut self) {
        self.content.hands_over_images = true;
    }

    /// Lets this MTR use the log space that was set aside for a mount's queued writes: see
    /// [`MtrContent::uses_set_aside`].
    #[cfg(any(feature = "mount", feature = "sqlite"))]
    pub(crate) fn uses_set_aside(&mut self) {
        self.content.uses_set_aside = true;
    }

    /// Fails if the volume takes no more commits, or was rewound after the MTR began.
    #[cfg(any(feature = "mount", feature = "sqlite"))]
    pub(crate) fn check_running(&self) -> Result<(), WriteError> {
        self.writer.check_open()?;
        self.check_timeline()
    }

    /// The number of rewinds before the MTR began.
    pub(crate) fn timeline(&self) -> u64 {
        self.content.timeline
    }

    /// Makes the commit fail unless the page's version is `lsn`.
    pub(crate) fn expect_version(&mut self, page: PageId, lsn: Lsn) {
        self.content.expected.push((page, lsn));
    }

    /// Fails if the volume was rewound after the MTR began.
    pub(crate) fn check_timeline(&self) -> Result<(), WriteError> {
        if self.content.timeline == self.writer.timeline.timeline() { Ok(()) } else { Err(WriteError::Rewound) }
    }

    /// Fails if the newest state may lack pages that were appended in `timeline`. A rewind replaces them, and a writer that
    /// has ended shows only those that are durable.
    pub(crate) fn check_log_kept(&self, timeline: u64) -> Result<(), WriteError> {
        self.writer.check_open()?;
        // A rewind holds the append lock from replacing the pages until it has incremented the count of rewinds.
        let _append = self.writer.log_buffer.lock();
        if timeline == self.writer.timeline.timeline() { Ok(()) } else { Err(WriteError::Rewound) }
    }

    fn needs_zeros(&self, page: PageId) -> bool {
        self.allocated.get(&page) == Some(&false)
    }

    fn change(&mut self, page: PageId, what: ChangeKind) -> &mut Mtr {
        let fresh = self.needs_zeros(page);
        if self.error.is_none() {
            self.allocated.entry(page).and_modify(|changed| *changed = true);
            self.content.changes.push(MtrChange { page, what, fresh });
        }
        self
    }

    fn record_error(&mut self, e: WriteError) -> &mut Mtr {
        self.error.get_or_insert(e);
        self
    }

    /// Returns the MTR's final list of changes. A page that was allocated but never changed is written as zeros.
    pub(crate) fn content(&mut self) -> Result<&MtrContent, WriteError> {
        if let Some(error) = self.error.take() {
            return Err(error);
        }
        let untouched: Vec<PageId> = self.allocated.iter().filter(|(_, changed)| !**changed).map(|(p, _)| *p).collect();
        for page in untouched {
            self.change(page, ChangeKind::Zero);
        }
        Ok(&self.content)
    }

    /// Appends the MTR to the log. The ticket resolves when the MTR is durable. For an MTR without changes, it resolves
    /// when everything appended so far is durable, and no other writer has taken over.
    ///
    /// # Errors
    /// The error of the first invalid call; [`WriteError::Conflict`] if an expected page has changed;
    /// [`WriteError::OutOfSpace`] and others if the volume cannot take the MTR. After an error no part of the MTR is in the
    /// log.
    pub fn commit(self) -> Result<PageCommit, WriteError> {
        let commit = self.append()?;
        commit.send();
        Ok(commit)
    }

    /// Like [`commit`](Mtr::commit), but starts no disk write, for a caller that holds its own lock. After releasing
    /// that lock, call [`PageCommit::send`] or wait for the commit.
    ///
    /// # Errors
    /// The errors of [`commit`](Mtr::commit).
    pub(crate) fn append(mut self) -> Result<PageCommit, WriteError> {
        spans::mark(At::Begun);
        self.writer.check_open()?;
        self.content()?;
        self.check_timeline()?;
        if self.content.changes.is_empty() {
            if !self.content.expected.is_empty() {
                self.writer.appender.check_expected(&self.content)?;
            }
            return Ok(PageCommit::empty(self.writer.clone()));
        }
        let end = self.writer.append_unsent(&self.content)?;
        self.appended();
        Ok(PageCommit::new(self.writer.clone(), end))
    }

    /// Updates the page allocator once the MTR is in the log. The pages that the MTR allocated are now in use, and the
    /// pages that it freed can be allocated again.
    pub(crate) fn appended(&mut self) {
        self.writer.appender.count_made(self.allocated.len());
        self.allocated.clear();
        if self.content.changes.iter().any(|c| matches!(c.what, ChangeKind::Free)) {
            // A page that was freed and written again is not free: only the last change of a page counts.
            let mut seen = HashSet::new();
            let last = self.content.changes.iter().rev().filter(|c| seen.insert(c.page));
            let freed: Vec<PageId> = last.filter(|c| matches!(c.what, ChangeKind::Free)).map(|c| c.page).collect();
            self.writer.appender.count_freed(freed.len());
            self.writer.appender.give_back(freed, self.content.timeline);
        }
    }
}

impl Drop for Mtr {
    fn drop(&mut self) {
        // Give the page IDs that this MTR has allocated back to the allocator. The allocator ignores them if the volume
        // was rewound meanwhile, because they may then be in use again.
        if !self.allocated.is_empty() && self.writer.reads.is_here() {
            let ids = std::mem::take(&mut self.allocated).into_keys();
            self.writer.appender.give_back(ids, self.content.timeline);
        }
    }
}

impl std::fmt::Debug for Mtr {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Mtr").field("changes", &self.content.changes.len()).finish_non_exhaustive()
    }
}

/// Copies a remembered error, which is not `Clone` because it can hold an I/O error.
pub(crate) fn copy_error(e: &WriteError) -> WriteError {
    match e {
        WriteError::ImageLength { page, len, page_size } => {
            WriteError::ImageLength { page: *page, len: *len, page_size: *page_size }
        }
        WriteError::PatchRange { page, offset, len, page_size } => {
            WriteError::PatchRange { page: *page, offset: *offset, len: *len, page_size: *page_size }
        }
        WriteError::PatchOrder { page, offset, end } => {
            WriteError::PatchOrder { page: *page, offset: *offset, end: *end }
        }
        WriteError::RootPage => WriteError::RootPage,
        WriteError::Rewound => WriteError::Rewound,
        WriteError::Forked => WriteError::Forked,
        WriteError::Closed => WriteError::Closed,
        WriteError::Moved => WriteError::Moved,
        WriteError::ReadOnly(why) => WriteError::ReadOnly(why.clone()),
        other => WriteError::ReadOnly(other.to_string().into()),
    }
}
