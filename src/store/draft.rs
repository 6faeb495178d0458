//! Pages that are written ahead of a commit that is too large for one mini-transaction (MTR).
//!
//! The pages are new, so nobody reads them before the commit, which is small: it changes the roots that lead to them.
//! Until then they belong to an entry of the catalogue, so that they are freed if the process dies or the commit fails.

use crate::base::lsn::PageId;
use crate::store::Inner;
use crate::store::blocks::Blocks;
use crate::store::catalogue::{Catalogue, Part};
use crate::store::edit::{Edit, of_commit};
use crate::store::error::StoreError;
use crate::store::pages::{PagesMut, ReadPages};
use crate::store::snapshot::TxnSnapshot;
use crate::volume::mtr::Mtr;
use std::io::Read;
use std::sync::{Arc, Weak};

/// Bytes of pages in one MTR.
pub(crate) const BATCH: usize = 4 << 20;
/// Bytes of contents in one MTR. Longer values are written ahead of their commit.
pub(crate) const PART: usize = BATCH / 2;

/// A list page holds the next list page, and then ids of pages. A 0 ends them.
pub(crate) const IDS_AT: usize = 8;

/// The next list page, and the pages that a list page names.
pub(crate) fn listed(page: &[u8]) -> (Option<PageId>, Vec<PageId>) {
    let ids = page.chunks_exact(8).map(|id| PageId(u64::from_le_bytes(id.try_into().unwrap_or_default())));
    let mut ids = ids.collect::<Vec<_>>().into_iter();
    let next = ids.next().filter(|id| *id != PageId::ROOT);
    (next, ids.take_while(|id| *id != PageId::ROOT).collect())
}

/// New pages that are written ahead of a commit. Dropping it leaves them to be freed.
pub(crate) struct Draft {
    inner: Arc<Inner>,
    catalogue: Catalogue,
    /// MTRs that are made like it notice a rewind since the draft began.
    mtr: Mtr,
    first: PageId,
    /// The list page that is being filled, and the offset behind its last id.
    last: PageId,
    used: usize,
}

impl Draft {
    /// The caller holds the lock of the trees.
    pub fn begin(inner: &Arc<Inner>, catalogue: Catalogue, mtr: Mtr) -> Result<Draft, StoreError> {
        let mut edit = Edit::new(&inner.volume, mtr.again());
        let first = edit.alloc()?;
        // Before the entry can be seen.
        inner.drafts.lock().push(first);
        let draft = Draft { inner: inner.clone(), catalogue, mtr, first, last: first, used: IDS_AT };
        catalogue.begin_draft(&mut edit, first)?;
        drop(edit.finish().commit().map_err(of_commit)?);
        Ok(draft)
    }

    pub fn store(&self) -> Weak<Inner> {
        Arc::downgrade(&self.inner)
    }

    pub fn page_size(&self) -> usize {
        self.inner.volume.page_size()
    }

    /// A state that has the pages.
    pub fn pages(&self) -> TxnSnapshot {
        TxnSnapshot::new(self.inner.volume.newest())
    }

    /// Writes all new pages of a commit ahead of it.
    pub fn write(&mut self, commit: &mut Edit) -> Result<(), StoreError> {
        for batch in commit.take_new().chunks((BATCH / commit.page_size()).max(1)) {
            let mut edit = Edit::new(&self.inner.volume, commit.mtr().again());
            batch.iter().try_for_each(|(page, _)| self.name(&mut edit, *page))?;
            let mut mtr = edit.finish();
            for (page, image) in batch {
                commit.mtr().move_allocated(*page, &mut mtr);
                mtr.put(*page, image.clone());
            }
            // The commit that needs them comes later in the log.
            drop(mtr.commit().map_err(of_commit)?);
        }
        Ok(())
    }

    /// Makes new pages, or changes those that were made before, in an MTR of its own. `make` changes at most
    /// [`BATCH`] bytes of pages.
    pub fn make<R>(&mut self, make: impl FnOnce(&mut Edit) -> Result<R, StoreError>) -> Result<R, StoreError> {
        self.mtr.check_timeline()?;
        let mut edit = Edit::new(&self.inner.volume, self.mtr.again());
        let made = make(&mut edit)?;
        let (new, _) = edit.new_and_changed();
        new.into_iter().try_for_each(|page| self.name(&mut edit, page))?;
        drop(edit.finish().commit().map_err(of_commit)?);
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
        self.inner.clone().again_with_room(|| {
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
        if !self.catalogue.end_draft(commit, self.first)? {
            // The pages were given up, and may be others' by now.
            return Err(StoreError::Conflict);
        }
        self.catalogue.detach(commit, Part::List(self.first))
    }
}

/// A value that is written ahead of its commit. If it is dropped before, its pages are freed.
pub(crate) struct Ahead {
    pub draft: Draft,
    pub blocks: Blocks,
}

impl Ahead {
    /// A state that has its pages.
    pub fn pages(&self) -> TxnSnapshot {
        self.draft.pages()
    }
}

impl PartialEq for Ahead {
    fn eq(&self, other: &Ahead) -> bool {
        self.blocks == other.blocks
    }
}

impl Eq for Ahead {}

impl std::fmt::Debug for Ahead {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.blocks.fmt(f)
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        if self.inner.volume.is_here() {
            let mut drafts = self.inner.drafts.lock();
            if let Some(own) = drafts.iter().position(|first| *first == self.first) {
                drafts.swap_remove(own);
            }
            drop(drafts);
            self.inner.free_soon();
        }
    }
}
