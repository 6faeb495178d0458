//! The pages that a commit changes. They are made in memory, and logged as one mini-transaction (MTR).

use crate::base::bugs::seeded_bug;
use crate::base::difference;
use crate::base::lsn::{Lsn, PageId};
use crate::base::page::Page;
use crate::engine::writer::append::content::{KnownPage, ReserveUse};
use crate::error::{ErrorKind, ReadError, WriteError};
use crate::store::collections::written_keys::WrittenKeys;
use crate::store::error::StoreError;
use crate::store::tree::pages::{PagesMut, ReadPages, zeros};
use crate::volume::Volume;
use crate::volume::mtr::Mtr;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Uncommitted page changes on top of a volume's newest state. Nothing else may change those pages meanwhile. Dropping
/// the edit discards the changes.
pub(crate) struct Edit {
    volume: Volume,
    mtr: Mtr,
    changed: BTreeMap<PageId, PageChange>,
    /// Whether new pages will be staged. If so, a changed block of a file or value is written to a new page.
    is_staging: bool,
    /// Whether the edit has left unreferenced pages that must be freed in the background.
    pub must_free: bool,
    /// The keys that this edit changes in the internal tables for files, so that transactions that have read those keys
    /// get a conflict.
    pub written: WrittenKeys,
    /// See [`Edit::log_images`].
    logs_images: bool,
}

enum PageChange {
    New(Arc<Vec<u8>>),
    Old {
        before: Page,
        now: Arc<Vec<u8>>,
    },
    /// A range of the page is overwritten, and the page was not read.
    #[cfg_attr(not(feature = "mount"), allow(dead_code, reason = "only a mount changes a page without reading it"))]
    Unread {
        offset: usize,
        bytes: Vec<u8>,
        is_last: bool,
    },
    Freed,
}

/// The bytes of a page that is being changed. The page is copied if it is changed while they are in use.
struct SharedPage(Arc<Vec<u8>>);

impl AsRef<[u8]> for SharedPage {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Edit {
    /// Begins an edit. `mtr` must have no changes yet.
    pub fn new(volume: &Volume, mtr: Mtr) -> Edit {
        Edit {
            volume: volume.clone(),
            mtr,
            changed: BTreeMap::new(),
            is_staging: false,
            must_free: false,
            written: WrittenKeys::default(),
            logs_images: false,
        }
    }

    /// An edit for a merge, which rewrites many leaves.
    pub fn of_merge(volume: &Volume, mut mtr: Mtr) -> Edit {
        mtr.uses_reserve(ReserveUse::IfFreeingMuch);
        let mut edit = Edit::new(volume, mtr);
        edit.log_images();
        edit
    }

    /// Logs new pages as images, and not as patches of zeros. They then enter the cache, and take one read when they are cold.
    pub fn log_images(&mut self) {
        self.mtr.hands_over_images();
        self.logs_images = true;
    }

    /// An edit whose new pages are written ahead of its commit.
    pub fn staging(volume: &Volume, mtr: Mtr) -> Edit {
        Edit { is_staging: true, ..Edit::new(volume, mtr) }
    }

    /// Moves up to `count` of the newly allocated pages to another edit. Returns whether there were any.
    pub fn move_new(&mut self, to: &mut Edit, count: usize) -> bool {
        let mut has_moved = false;
        for (page, new) in self.changed.extract_if(.., |_, changed| matches!(changed, PageChange::New(_))).take(count) {
            self.mtr.move_allocated(page, &mut to.mtr);
            to.changed.insert(page, new);
            has_moved = true;
        }
        has_moved
    }

    /// Takes back the freeing of all but `kept` pages, and returns these pages. The caller must have them freed in another
    /// way.
    pub fn take_freed_beyond(&mut self, kept: usize) -> Vec<PageId> {
        let freed = self.changed.iter().filter(|(_, changed)| matches!(changed, PageChange::Freed));
        let taken: Vec<_> = freed.map(|(page, _)| *page).skip(kept).collect();
        taken.iter().for_each(|page| drop(self.changed.remove(page)));
        taken
    }

    /// Whether the edit has changed a page that existed before it.
    pub fn has_changed(&self, page: PageId) -> bool {
        matches!(self.changed.get(&page), Some(PageChange::Old { .. }))
    }

    /// The pages that are new, and those that existed before and are changed.
    pub fn new_and_changed(&self) -> (BTreeSet<PageId>, Vec<PageId>) {
        let mut new = BTreeSet::new();
        let mut old = Vec::new();
        for (page, changed) in &self.changed {
            match changed {
                PageChange::New(_) => drop(new.insert(*page)),
                PageChange::Old { .. } | PageChange::Unread { .. } => old.push(*page),
                PageChange::Freed => (),
            }
        }
        (new, old)
    }

    /// Gives a page new contents, which are logged as an image. So none of its earlier records stays live.
    pub fn replace(&mut self, page: PageId, image: Vec<u8>) {
        assert!(self.logs_images, "other edits log a new page as a patch of zeros");
        self.changed.insert(page, PageChange::New(Arc::new(image)));
    }

    /// Changes a range of a page without reading it: see [`Mtr::overwrite`]. The page is read if the edit has already
    /// changed another range of it.
    #[cfg(any(feature = "mount", feature = "sqlite"))]
    pub fn overwrite(&mut self, page: PageId, at: usize, new: &[u8]) -> Result<(), StoreError> {
        self.check_memory()?;
        match self.changed.entry(page).or_insert(PageChange::Unread { offset: at, bytes: Vec::new(), is_last: false }) {
            PageChange::Unread { offset, bytes, .. } if (*offset..=*offset + bytes.len()).contains(&at) => {
                let (overlap, appended) = new.split_at(new.len().min(*offset + bytes.len() - at));
                bytes[at - *offset..][..overlap.len()].copy_from_slice(overlap);
                bytes.extend_from_slice(appended);
            }
            _ => self.write(page, at, new)?,
        }
        Ok(())
    }

    /// Records that a database has finished writing this page of its redo log file, and has moved on to the next page.
    #[cfg(any(feature = "mount", feature = "sqlite"))]
    pub fn leave_redo_page(&mut self, page: PageId) {
        let untouched = PageChange::Unread { offset: 0, bytes: Vec::new(), is_last: false };
        if let PageChange::Unread { is_last, .. } = self.changed.entry(page).or_insert(untouched) {
            *is_last = true;
        }
    }

    /// Returns a copy of the page contents `before`. If the edit has overwritten a range of the page without reading it
    /// ([`PageChange::Unread`]), the copy includes that change.
    fn with_unread(&self, page: PageId, before: &[u8]) -> Vec<u8> {
        let mut now = before.to_vec();
        if let Some(PageChange::Unread { offset, bytes, .. }) = self.changed.get(&page) {
            now[*offset..][..bytes.len()].copy_from_slice(bytes);
        }
        now
    }

    /// Bytes of the pages that are changed.
    pub fn changed_bytes(&self) -> usize {
        self.changed.len() * self.page_size()
    }

    /// The edit's MTR, which owns the allocated pages.
    pub fn mtr(&mut self) -> &mut Mtr {
        &mut self.mtr
    }

    /// Logs all changes in the edit's MTR, and returns that MTR.
    pub fn finish(self) -> Mtr {
        let Edit { mut mtr, changed, logs_images, .. } = self;
        for (page, changed) in changed {
            match changed {
                PageChange::New(now) if logs_images => drop(mtr.put(page, Bytes::from_owner(SharedPage(now)))),
                PageChange::New(now) => log(&mut mtr, page, zeros(now.len()), None, now),
                PageChange::Old { before, now } => log(&mut mtr, page, &before, Some(before.lsn()), now),
                PageChange::Unread { offset, bytes, is_last } => mtr.overwrite(page, offset, bytes, is_last),
                PageChange::Freed => drop(mtr.free(page)),
            }
        }
        mtr
    }

    fn check_memory(&self) -> Result<(), StoreError> {
        let most = crate::base::memory::limit() / 4;
        if (self.changed_bytes() as u64) < most { Ok(()) } else { Err(StoreError::TooLarge { most }) }
    }
}

/// Logs the bytes of a page that differ between `old` and `now`. If more than half of the page differs, logs the whole
/// page instead. `seen` is the version of `old`.
fn log(mtr: &mut Mtr, page: PageId, old: &[u8], seen: Option<Lsn>, now: Arc<Vec<u8>>) {
    let ranges = difference::ranges(old, &now);
    if ranges.is_empty() {
        return;
    }
    let bytes: usize = ranges.iter().map(|(from, to)| to - from).sum();
    let now = Bytes::from_owner(SharedPage(now));
    if bytes > now.len() / 2 {
        mtr.put(page, now);
        return;
    }
    let patch: Vec<(u32, &[u8])> = ranges.into_iter().map(|(from, to)| (from as u32, &now[from..to])).collect();
    mtr.patch_known(page, &patch, seen.map(|seen| KnownPage { seen, bytes: now.clone() }));
}

/// Converts the error of an MTR to that of a transaction, for excessive size and conflicts.
pub(crate) fn of_commit(e: WriteError) -> StoreError {
    match e {
        WriteError::MtrTooLarge { most } => StoreError::TooLarge { most },
        WriteError::Conflict(_) => StoreError::Conflict,
        other => other.into(),
    }
}

/// Replaces a damage error if a rewind since the MTR began, or the writer's end, may have caused it. The pages that these
/// take away look damaged.
pub(crate) fn unless_outdated(e: StoreError, mtr: &Mtr) -> StoreError {
    if e.kind() == ErrorKind::Damaged { mtr.check_log_kept(mtr.timeline()).map_or_else(Into::into, |()| e) } else { e }
}

impl ReadPages for Edit {
    fn page_size(&self) -> usize {
        self.volume.page_size()
    }

    fn read(&self, page: PageId) -> Result<Bytes, StoreError> {
        match self.changed.get(&page) {
            Some(PageChange::New(now) | PageChange::Old { now, .. }) => Ok(Bytes::from_owner(SharedPage(now.clone()))),
            Some(PageChange::Freed) => Err(ReadError::NoSuchPage(page).into()),
            Some(PageChange::Unread { .. }) => Ok(self.with_unread(page, &self.volume.read(page)?).into()),
            None => Ok(self.volume.read(page)?.into_bytes()),
        }
    }
}

impl PagesMut for Edit {
    fn alloc(&mut self) -> Result<PageId, StoreError> {
        self.check_memory()?;
        let page = self.mtr.alloc()?;
        self.changed.insert(page, PageChange::New(Arc::new(vec![0; self.page_size()])));
        Ok(page)
    }

    fn edit(&mut self, page: PageId) -> Result<&mut [u8], StoreError> {
        if matches!(self.changed.get(&page), None | Some(PageChange::Unread { .. })) {
            self.check_memory()?;
            let before = self.volume.read(page)?;
            seeded_bug!(StalePage: before = self.volume.view().read(page).unwrap_or(before));
            let now = Arc::new(self.with_unread(page, &before));
            self.changed.insert(page, PageChange::Old { before, now });
        }
        match self.changed.get_mut(&page) {
            Some(PageChange::New(now) | PageChange::Old { now, .. }) => {
                let now: &mut Vec<u8> = Arc::make_mut(now);
                Ok(now)
            }
            _ => Err(ReadError::NoSuchPage(page).into()),
        }
    }

    fn must_free(&mut self) {
        self.must_free = true;
    }

    fn must_move(&self, page: PageId) -> bool {
        self.is_staging && !matches!(self.changed.get(&page), Some(PageChange::New(_)))
    }

    fn free(&mut self, page: PageId) -> Result<(), StoreError> {
        match self.changed.insert(page, PageChange::Freed) {
            Some(PageChange::New(_)) => {
                self.changed.remove(&page);
                self.mtr.free(page);
            }
            Some(PageChange::Freed) => return Err(ReadError::NoSuchPage(page).into()),
            // There is no need to read a page that is being freed, because its contents do not matter.
            _ => (),
        }
        Ok(())
    }
}
