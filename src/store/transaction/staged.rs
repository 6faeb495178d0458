//! Pages that are written ahead of a commit that is too large for one mini-transaction (MTR).
//!
//! The pages are new, so nobody reads them before the commit, which is small: it changes the roots that lead to them.
//! Until then they belong to an entry of the catalogue, so that they are freed if the process dies or the commit fails.

use crate::base::locks::Mutex;
use crate::base::lsn::PageId;
use crate::store::background::debt::DebtPayer;
use crate::store::background::free::Freeing;
use crate::store::background::lifetime::{Lifetime, Pinned};
use crate::store::background::merger::{MergeDepth, Merger};
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::catalogue::page_list::IDS_AT;
use crate::store::catalogue::{Catalogue, Part};
use crate::store::error::StoreError;
use crate::store::locks::Locks;
use crate::store::tree::blocks::Blocks;
use crate::store::tree::edit::{Edit, of_commit, unless_rewound};
use crate::store::tree::pages::{PagesMut, ReadPages};
use crate::store::tree::staged_value::{PageOwner, StagedPagesView};
use crate::volume::Volume;
use crate::volume::mtr::Mtr;
use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Bytes of pages in one MTR.
pub(crate) const BATCH: usize = 4 << 20;
/// Bytes of contents in one MTR. Longer values are written ahead of their commit.
pub(crate) const PART: usize = BATCH / 2;

/// With less space than this, the space that can be reclaimed is reclaimed before a load or a stream.
const SPACE_WANTED: u64 = 64 << 20;
/// A shorter log has too little to reclaim.
const LOG_LEAST: u64 = 2 << 20;

/// Begins staged pages, and gives them what they need of the store.
pub(crate) struct Stager {
    volume: Volume,
    locks: Arc<Locks>,
    lifetime: Arc<Lifetime>,
    freeing: Arc<Freeing>,
    merger: Arc<Merger>,
    payer: Arc<DebtPayer>,
    /// The number of freed pages when all space was last reclaimed.
    reclaimed_at: Mutex<Option<u64>>,
    /// The number of times that staged pages have found the volume full.
    refusals: AtomicU64,
}

impl Stager {
    pub fn new(
        volume: Volume,
        locks: Arc<Locks>,
        lifetime: Arc<Lifetime>,
        freeing: Arc<Freeing>,
        merger: Arc<Merger>,
        payer: Arc<DebtPayer>,
    ) -> Stager {
        Stager {
            volume,
            locks,
            lifetime,
            freeing,
            merger,
            payer,
            reclaimed_at: Mutex::default(),
            refusals: AtomicU64::default(),
        }
    }

    /// Reclaims space for staged pages of an unknown size, if there is little. The view of their transaction keeps all log that
    /// is freed later, so `renew_view` should replace it. The caller has no lock.
    pub fn reclaim_if_short(&self, renew_view: impl FnMut()) {
        if self.volume.appended().0 >= LOG_LEAST && !self.volume.has_space_for(SPACE_WANTED) {
            self.reclaim(renew_view);
        }
    }

    fn reclaim(&self, renew_view: impl FnMut()) {
        if self.volume.is_driven() || !self.volume.is_here() {
            return;
        }
        // An error of the merge becomes the condition, and `Store::wait_freed` reports one of the freeing.
        drop(self.merger.merge_all(MergeDepth::OutOfJournals));
        // Other threads may detach more pages meanwhile.
        let most = self.freeing.pages() + self.volume.cleaner().pages_at_most();
        while self.freeing.pages() < most && matches!(self.freeing.free_some(), Ok(true)) {}
        let freed = Some(self.volume.pages_turned_over() - self.volume.pages_allocated());
        let is_new = *self.reclaimed_at.lock() != freed;
        if is_new && self.volume.cleaner().reclaim_all(renew_view) {
            *self.reclaimed_at.lock() = freed;
        }
    }

    /// The guard of a transaction that is about to stage pages.
    pub fn guard(self: &Arc<Self>) -> RefusalGuard {
        RefusalGuard { stager: self.lifetime.pin(self), refusals: self.refusals.load(Ordering::Relaxed) }
    }

    /// Appends an MTR of staged pages. The commit that needs them comes later in the log.
    fn append(&self, mtr: Mtr) -> Result<(), StoreError> {
        let appended = mtr.commit().map(drop).map_err(of_commit);
        if appended.as_ref().is_err_and(StoreError::is_full) {
            self.refusals.fetch_add(1, Ordering::Relaxed);
        }
        appended
    }

    /// A state that has all pages that were staged so far on this timeline.
    pub fn pages(&self, timeline: u64) -> TxnSnapshot {
        TxnSnapshot::of_staged(self.view(timeline))
    }

    fn view(&self, timeline: u64) -> StagedPagesView {
        // In this order a rewind in between is noticed.
        let view = self.volume.newest();
        StagedPagesView { view, is_rewound: self.volume.begin().timeline() != timeline }
    }

    /// Like [`begin`](Self::begin), and gains space if the volume is full.
    pub fn begin_with_space(self: &Arc<Self>, catalogue: Catalogue, like: &Mtr) -> Result<StagedPages, StoreError> {
        self.freeing.free_before_growing();
        self.merger.retry_while_full(|| self.begin(catalogue, || like.again()))
    }

    /// The caller has no lock. `mtr` is called under that of the trees.
    pub fn begin(self: &Arc<Self>, catalogue: Catalogue, mtr: impl FnOnce() -> Mtr) -> Result<StagedPages, StoreError> {
        let _trees = self.locks.lock_trees()?;
        self.begin_locked(catalogue, mtr())
    }

    /// The caller holds the lock of the trees.
    pub fn begin_locked(self: &Arc<Self>, catalogue: Catalogue, mtr: Mtr) -> Result<StagedPages, StoreError> {
        let mut edit = Edit::new(&self.volume, mtr.again());
        let first = edit.alloc()?;
        // Before the entry can be seen.
        self.freeing.keep_staged(first);
        let staged = StagedPages { stager: self.lifetime.pin(self), catalogue, mtr, first, last: first, used: IDS_AT };
        catalogue.begin_staging(&mut edit, first).map_err(|e| unless_rewound(e, &staged.mtr))?;
        self.append(edit.finish())?;
        Ok(staged)
    }
}

/// Reclaims space when it is dropped, if staged pages were refused meanwhile. They are dead log then, which the next
/// transaction could not reclaim under its own view. So every further try would be refused, too.
pub(crate) struct RefusalGuard {
    stager: Pinned<Stager>,
    refusals: u64,
}

impl RefusalGuard {
    /// The transaction goes on to its commit, which gains the space that it needs.
    pub fn dismiss(mut self) {
        self.refusals = u64::MAX;
    }
}

impl Drop for RefusalGuard {
    fn drop(&mut self) {
        if self.stager.refusals.load(Ordering::Relaxed) > self.refusals && !std::thread::panicking() {
            self.stager.reclaim(|| ());
        }
    }
}

/// New pages that are written ahead of a commit. Dropping it leaves them to be freed.
pub(crate) struct StagedPages {
    stager: Pinned<Stager>,
    catalogue: Catalogue,
    /// MTRs that are made like it notice a rewind since the staging began.
    mtr: Mtr,
    first: PageId,
    /// The list page that is being filled, and the offset behind its last id.
    last: PageId,
    used: usize,
}

impl StagedPages {
    /// A state that has the pages.
    pub fn pages(&self) -> TxnSnapshot {
        self.stager.pages(self.mtr.timeline())
    }

    pub fn page_size(&self) -> usize {
        self.stager.volume.page_size()
    }

    /// Writes all new pages of a commit ahead of it.
    pub fn write(&mut self, commit: &mut Edit) -> Result<(), StoreError> {
        for batch in commit.take_new().chunks((BATCH / commit.page_size()).max(1)) {
            let mut edit = Edit::new(&self.stager.volume, commit.mtr().again());
            batch.iter().try_for_each(|(page, _)| self.name(&mut edit, *page))?;
            let mut mtr = edit.finish();
            for (page, image) in batch {
                commit.mtr().move_allocated(*page, &mut mtr);
                mtr.put(*page, image.clone());
            }
            self.stager.append(mtr)?;
        }
        Ok(())
    }

    /// Makes new pages, or changes those that were made before, in an MTR of its own. `make` changes at most
    /// [`BATCH`] bytes of pages. The caller has no lock.
    pub fn make<R>(&mut self, make: impl FnOnce(&mut Edit) -> Result<R, StoreError>) -> Result<R, StoreError> {
        self.mtr.check_timeline()?;
        let mut edit = Edit::new(&self.stager.volume, self.mtr.again());
        let made = make(&mut edit).map_err(|e| unless_rewound(e, &self.mtr))?;
        let (new, _) = edit.new_and_changed();
        new.into_iter().try_for_each(|page| self.name(&mut edit, page)).map_err(|e| unless_rewound(e, &self.mtr))?;
        self.stager.append(edit.finish())?;
        self.stager.payer.pay_if_due();
        Ok(made)
    }

    /// Writes contents of any length, in bounded memory.
    pub fn contents(&mut self, mut from: impl Read) -> Result<Blocks, StoreError> {
        let (mut contents, mut part) = (Blocks::EMPTY, Vec::with_capacity(PART));
        loop {
            part.clear();
            let read = from.by_ref().take(PART as u64).read_to_end(&mut part);
            read.map_err(StoreError::of_source)?;
            if part.is_empty() {
                return Ok(contents);
            }
            self.append(&mut contents, &part)?;
        }
    }

    /// Writes bytes behind the others. They are at most [`PART`]. The caller has no lock.
    pub fn append(&mut self, contents: &mut Blocks, part: &[u8]) -> Result<(), StoreError> {
        let before = (*contents, self.last, self.used);
        self.stager.merger.clone().retry_while_full(|| {
            (*contents, self.last, self.used) = before;
            let at = contents.len;
            self.make(|edit| contents.write_at(edit, at, part))
        })
    }

    /// Names a page in the list.
    fn name(&mut self, edit: &mut Edit, page: PageId) -> Result<(), StoreError> {
        if self.used == edit.page_size() {
            let next = edit.alloc()?;
            edit.edit(self.last)?[..IDS_AT].copy_from_slice(&next.0.to_le_bytes());
            (self.last, self.used) = (next, IDS_AT);
        }
        edit.edit(self.last)?[self.used..self.used + 8].copy_from_slice(&page.0.to_le_bytes());
        self.used += 8;
        Ok(())
    }

    /// From this commit on the pages belong to the structures that lead to them. The lists are freed.
    pub fn end(&self, commit: &mut impl PagesMut) -> Result<(), StoreError> {
        if !self.catalogue.end_staging(commit, self.first)? {
            // The pages were given up, and may be others' by now.
            return Err(StoreError::Conflict);
        }
        self.catalogue.detach(commit, Part::List(self.first))
    }
}

impl PageOwner for StagedPages {
    fn view(&self) -> StagedPagesView {
        self.stager.view(self.mtr.timeline())
    }

    fn hand_over(&self, commit: &mut Edit) -> Result<(), StoreError> {
        self.end(commit)
    }
}

impl Drop for StagedPages {
    fn drop(&mut self) {
        if self.stager.volume.is_here() {
            self.stager.freeing.release_staged(self.first);
        }
    }
}
