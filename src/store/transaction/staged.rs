//! Staged pages: pages written ahead of a commit that is too large for one mini-transaction (MTR).
//!
//! The pages are new, so no other transaction reads them before the commit, which is small: it only changes the roots
//! that refer to them. Until then a catalog entry lists them, so that they are freed if the process dies or the commit
//! fails.

use crate::base::locks::Mutex;
use crate::base::lsn::PageId;
use crate::store::background::debt::DebtPayer;
use crate::store::background::free::Freeing;
use crate::store::background::lifetime::{Lifetime, PinnedComponent};
use crate::store::background::merger::{MergeDepth, Merger};
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::catalog::page_list::IDS_AT;
use crate::store::catalog::{Catalog, Part};
use crate::store::error::StoreError;
use crate::store::locks::StoreLocks;
use crate::store::transaction::budget::TxnBudget;
use crate::store::tree::blocks::Blocks;
use crate::store::tree::edit::{Edit, of_commit, unless_outdated};
use crate::store::tree::pages::{PagesMut, ReadPages};
use crate::store::tree::staged_value::{PageOwner, StagedPagesView};
use crate::volume::Volume;
use crate::volume::mtr::Mtr;
use std::io::Read;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

/// The maximum bytes of staged pages in one MTR.
pub(crate) const BATCH_BYTES: usize = 4 << 20;
/// The maximum bytes of a file or value in one MTR. Longer values are staged ahead of their commit.
pub(crate) const PART_BYTES: usize = BATCH_BYTES / 2;

/// A `StagedWriter` starts a new MTR once the current one has changed this many bytes of pages.
const STEP_BYTES: usize = 1 << 20;
/// With less free space than this, obsolete log is reclaimed before a bulk load or a streamed value starts to stage
/// pages.
const SPACE_WANTED: u64 = 64 << 20;
/// If the log is shorter than this, it is not worth reclaiming before pages are staged.
const LOG_BYTES_MIN: u64 = 2 << 20;

/// Creates `StagedPages`, and gives them access to the store.
pub(crate) struct Stager {
    volume: Volume,
    locks: Arc<StoreLocks>,
    lifetime: Arc<Lifetime>,
    freeing: Arc<Freeing>,
    merger: Arc<Merger>,
    payer: Arc<DebtPayer>,
    /// The total number of freed pages when the cleaner last reclaimed all obsolete log for the sake of staging pages.
    reclaimed_at: Mutex<Option<u64>>,
    /// The number of times that staging pages has failed because the volume was full.
    refusals: AtomicU64,
    /// Each transaction that takes a share of the budget holds a clone of this.
    sharers: Arc<()>,
}

impl Stager {
    pub fn new(
        volume: Volume,
        locks: Arc<StoreLocks>,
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
            sharers: Arc::default(),
        }
    }

    pub fn budget(&self) -> TxnBudget {
        let write_buffer = self.volume.write_buffer_bytes();
        if self.volume.is_driven() || self.merger.is_eager.load(Ordering::Relaxed) {
            TxnBudget::tiny(write_buffer, self.volume.page_size())
        } else {
            TxnBudget::of(write_buffer, crate::base::memory::limit())
        }
    }

    /// Counts the caller among those that share the budget, until the result is dropped.
    pub fn share_budget(&self) -> Arc<()> {
        self.sharers.clone()
    }

    /// The number of large transactions and loads, or 1 if there is none.
    pub fn sharers(&self) -> usize {
        (Arc::strong_count(&self.sharers) - 1).max(1)
    }

    /// The stager for a transaction that began with the MTR `like`.
    pub fn of_txn(self: &Arc<Self>, catalog: Catalog, like: &Mtr) -> TxnStager {
        TxnStager { stager: self.lifetime.pin(self), catalog, mtr: like.again() }
    }

    /// Reclaims space if the volume is nearly full, before an unknown number of pages is staged. `renew_view` should
    /// move the transaction to a newer view, because its old view pins all log that was freed after it was taken. The
    /// caller holds no lock.
    pub fn reclaim_if_short(&self, renew_view: impl FnMut()) {
        if self.volume.appended().0 >= LOG_BYTES_MIN && !self.volume.has_space_for(SPACE_WANTED) {
            self.reclaim(renew_view);
        }
    }

    fn reclaim(&self, renew_view: impl FnMut()) {
        if self.volume.is_driven() || !self.volume.is_here() {
            return;
        }
        // Ignore errors here. The `MergeStuck` condition reports an error in merging, and `Store::wait_freed` reports
        // an error in freeing pages.
        drop(self.merger.merge_all(MergeDepth::OutOfJournals));
        // Limit how many pages this loop frees, because other threads may keep leaving more to free.
        let freed_max = self.freeing.pages() + self.volume.cleaner().pages_at_most();
        while self.freeing.pages() < freed_max && matches!(self.freeing.free_some(), Ok(true)) {}
        let freed = Some(self.volume.pages_turned_over() - self.volume.pages_allocated());
        let is_new = *self.reclaimed_at.lock() != freed;
        if is_new && self.volume.cleaner().reclaim_all(renew_view) {
            *self.reclaimed_at.lock() = freed;
        }
    }

    /// Creates the [`RefusalGuard`] for a transaction that is about to stage pages.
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

    /// Returns a state that contains all pages staged so far. `timeline` is how many times the volume had been rewound
    /// when they were staged.
    pub fn pages(&self, timeline: u64) -> TxnSnapshot {
        TxnSnapshot::of_staged(self.view(timeline))
    }

    pub fn view(&self, timeline: u64) -> StagedPagesView {
        // Take the view first, so that a rewind or the writer's end between the two steps is detected.
        let view = self.volume.newest();
        StagedPagesView { view, loss: self.volume.begin().check_log_kept(timeline).err().map(Arc::new) }
    }

    /// Starts a set of staged pages. The caller holds no lock, and `mtr` is called under the tree lock.
    pub fn begin(self: &Arc<Self>, catalog: Catalog, mtr: impl FnOnce() -> Mtr) -> Result<StagedPages, StoreError> {
        let _trees = self.locks.lock_trees()?;
        self.begin_locked(catalog, mtr())
    }

    /// Like `begin`, for a caller that holds the tree lock.
    pub fn begin_locked(self: &Arc<Self>, catalog: Catalog, mtr: Mtr) -> Result<StagedPages, StoreError> {
        let mut edit = Edit::new(&self.volume, mtr.again());
        let first = edit.alloc()?;
        // Register the staged pages as in use before the freeing thread can see their catalog entry, or it would free
        // them as abandoned.
        self.freeing.keep_staged(first);
        let staged = StagedPages { stager: self.lifetime.pin(self), catalog, mtr, first, last: first, used: IDS_AT };
        catalog.begin_staging(&mut edit, first).map_err(|e| unless_outdated(e, &staged.mtr))?;
        self.append(edit.finish())?;
        Ok(staged)
    }
}

/// Stages pages for one transaction. It fails after a rewind. Its callers hold no lock.
pub(crate) struct TxnStager {
    stager: PinnedComponent<Stager>,
    catalog: Catalog,
    mtr: Mtr,
}

impl TxnStager {
    pub fn volume(&self) -> &Volume {
        &self.stager.volume
    }

    pub fn budget(&self) -> TxnBudget {
        self.stager.budget()
    }

    pub fn share_budget(&self) -> Arc<()> {
        self.stager.share_budget()
    }

    /// The caller's part of the memory for changes.
    pub fn share(&self) -> usize {
        self.budget().changes / self.stager.sharers()
    }

    /// The store's stager, and the number of rewinds before the transaction.
    pub fn weak(&self) -> (Weak<Stager>, u64) {
        (Arc::downgrade(&self.stager), self.mtr.timeline())
    }

    /// A state that contains all pages staged so far.
    pub fn pages(&self) -> TxnSnapshot {
        self.stager.pages(self.mtr.timeline())
    }

    /// Starts a set of staged pages, after making space if the volume is full.
    pub fn begin(&self) -> Result<StagedPages, StoreError> {
        self.stager.freeing.free_before_growing();
        self.stager.merger.retry_while_full(|| self.stager.begin(self.catalog, || self.mtr.again()))
    }

    pub fn writer(&self) -> Result<StagedWriter, StoreError> {
        let staged = self.begin()?;
        Ok(StagedWriter { edit: staged.edit(), staged })
    }

    /// Allocates a number for a new table, in a separate commit.
    pub fn new_table_number(&self) -> Result<u32, StoreError> {
        let _trees = self.stager.locks.lock_trees()?;
        let mut edit = Edit::new(self.volume(), self.mtr.again());
        let number = self.catalog.new_number(&mut edit).map_err(|e| unless_outdated(e, &self.mtr))?;
        self.stager.append(edit.finish())?;
        Ok(number)
    }
}

/// Writes any number of staged pages, in MTRs of moderate size. After an error it must be dropped.
pub(crate) struct StagedWriter {
    edit: Edit,
    staged: StagedPages,
}

impl StagedWriter {
    /// The edit in which to create or change up to [`PART_BYTES`] of pages.
    pub fn edit(&mut self) -> Result<&mut Edit, StoreError> {
        if self.edit.changed_bytes() >= STEP_BYTES {
            let full = std::mem::replace(&mut self.edit, self.staged.edit());
            self.staged.append_edit(full)?;
            self.staged.stager.payer.pay_if_due();
        }
        Ok(&mut self.edit)
    }

    pub fn long_value(&mut self, bytes: &[u8]) -> Result<Blocks, StoreError> {
        let mut blocks = Blocks::EMPTY;
        for part in bytes.chunks(PART_BYTES) {
            blocks.write_at(self.edit()?, blocks.len, part)?;
        }
        Ok(blocks)
    }

    pub fn finish(mut self) -> Result<StagedPages, StoreError> {
        self.staged.append_edit(self.edit)?;
        Ok(self.staged)
    }

    pub fn page_size(&self) -> usize {
        self.staged.page_size()
    }
}

/// When this guard is dropped, it reclaims space if staging pages has failed on a full volume during the guard's
/// lifetime. The pages staged before the failure are obsolete log. Without the guard, the next transaction's view would
/// pin that log, and every retry would fail too.
pub(crate) struct RefusalGuard {
    stager: PinnedComponent<Stager>,
    refusals: u64,
}

impl RefusalGuard {
    /// Drops the guard without reclaiming space. The transaction goes on to its commit, which frees any space that it
    /// needs by itself.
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

/// New pages that are written ahead of a commit. Once this object is dropped, the pages are freed, unless the commit
/// has made them part of the store.
pub(crate) struct StagedPages {
    stager: PinnedComponent<Stager>,
    catalog: Catalog,
    /// A template for the MTRs that stage pages. Each of them is derived from this MTR, so that it detects any rewind
    /// since staging began.
    mtr: Mtr,
    first: PageId,
    /// The last page of the list of staged page ids, and the offset after the last id in it.
    last: PageId,
    used: usize,
}

impl StagedPages {
    /// A state that contains the staged pages.
    pub fn pages(&self) -> TxnSnapshot {
        self.stager.pages(self.mtr.timeline())
    }

    pub fn page_size(&self) -> usize {
        self.stager.volume.page_size()
    }

    fn edit(&self) -> Edit {
        Edit::new(&self.stager.volume, self.mtr.again())
    }

    /// Lists the new pages of an edit, and appends it as an MTR. After an error the set is unchanged.
    fn append_edit(&mut self, mut edit: Edit) -> Result<(), StoreError> {
        edit.log_images();
        let before = (self.last, self.used);
        let (new, _) = edit.new_and_changed();
        let listed = new.into_iter().try_for_each(|page| self.add_to_list(&mut edit, page));
        let appended =
            listed.map_err(|e| unless_outdated(e, &self.mtr)).and_then(|()| self.stager.append(edit.finish()));
        if appended.is_err() {
            (self.last, self.used) = before;
        }
        appended
    }

    /// Writes all new pages of a commit ahead of it.
    pub fn write(&mut self, commit: &mut Edit) -> Result<(), StoreError> {
        loop {
            let mut edit = self.edit();
            if !commit.move_new(&mut edit, (BATCH_BYTES / self.page_size()).max(1)) {
                return Ok(());
            }
            self.append_edit(edit)?;
        }
    }

    /// Calls `make` to create staged pages or change those staged before, and appends the result as an MTR of its own.
    /// `make` must change at most [`BATCH_BYTES`] bytes of pages. The caller holds no lock.
    pub fn make<R>(&mut self, make: impl FnOnce(&mut Edit) -> Result<R, StoreError>) -> Result<R, StoreError> {
        self.mtr.check_timeline()?;
        let mut edit = self.edit();
        let made = make(&mut edit).map_err(|e| unless_outdated(e, &self.mtr))?;
        self.append_edit(edit)?;
        self.stager.payer.pay_if_due();
        Ok(made)
    }

    /// Stages everything that `from` yields as a file or long value, in bounded memory.
    pub fn contents(&mut self, mut from: impl Read) -> Result<Blocks, StoreError> {
        let mut contents = Blocks::EMPTY;
        let mut part = Vec::with_capacity(PART_BYTES);
        loop {
            part.clear();
            let read = from.by_ref().take(PART_BYTES as u64).read_to_end(&mut part);
            read.map_err(StoreError::of_source)?;
            if part.is_empty() {
                return Ok(contents);
            }
            self.append(&mut contents, &part)?;
        }
    }

    /// Appends `part`, of at most [`PART_BYTES`] bytes, to `contents`. The caller holds no lock.
    pub fn append(&mut self, contents: &mut Blocks, part: &[u8]) -> Result<(), StoreError> {
        let before = *contents;
        self.stager.merger.clone().retry_while_full(|| {
            *contents = before;
            self.make(|edit| contents.write_at(edit, before.len, part))
        })
    }

    /// Adds a page to the list of staged pages.
    fn add_to_list(&mut self, edit: &mut Edit, page: PageId) -> Result<(), StoreError> {
        if self.used == edit.page_size() {
            let next = edit.alloc()?;
            edit.edit(self.last)?[..IDS_AT].copy_from_slice(&next.0.to_le_bytes());
            (self.last, self.used) = (next, IDS_AT);
        }
        edit.edit(self.last)?[self.used..self.used + 8].copy_from_slice(&page.0.to_le_bytes());
        self.used += 8;
        Ok(())
    }

    /// Ends the staging as part of `commit`: the staged pages then belong to the trees and files that refer to them.
    /// The pages that list their ids are freed.
    pub fn end(&self, commit: &mut impl PagesMut) -> Result<(), StoreError> {
        if !self.catalog.end_staging(commit, self.first)? {
            // The catalog no longer lists the staged pages: they were freed as abandoned, and their ids may have been
            // reused.
            return Err(StoreError::Conflict);
        }
        self.catalog.detach(commit, Part::List(self.first))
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
