//! Views: durable, unchanging states of a volume.

use crate::base::lsn::{Lsn, PageId};
use crate::base::page::Page;
use crate::engine::page::views::{ReadPoint, SharedStructure};
use crate::engine::snapshots::diff;
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::error::ReadError;
use std::sync::{Arc, Weak};

/// A durable state of the whole volume: all commits that were acknowledged when the view was taken, and no later ones.
///
/// Taking a view copies nothing. A view that is too old, or keeps too much memory or space
/// ([`Options::view_max`](crate::Options::view_max)), is revoked: its reads then fail with
/// [`ReadError::ReadPointGone`]. They never return wrong bytes.
///
/// ```
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let volume = quorate::Volume::temporary()?;
/// let before = volume.view();
/// let mut mtr = volume.begin();
/// mtr.patch(quorate::PageId::ROOT, 0, b"changed");
/// mtr.commit()?.wait()?;
/// assert_eq!(before.read(quorate::PageId::ROOT)?[0], 0);
/// assert_eq!(volume.view().read(quorate::PageId::ROOT)?[0], b'c');
/// # volume.close()?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct View {
    state: ReadPoint,
    /// The open volume that the view was taken from, with which a clone can share blocks.
    origin: Option<Weak<OpenVolume>>,
}

impl View {
    /// Reads a page of this state.
    ///
    /// # Errors
    /// [`ReadError::NoSuchPage`] if the page did not exist; [`ReadError::ReadPointGone`] if the view was revoked, or if
    /// a writer in another process freed log that the view needs.
    pub fn read(&self, page: PageId) -> Result<Page, ReadError> {
        self.state.read(page)
    }

    /// Loads pages into the cache, using concurrent reads. It skips pages that cannot be read: [`read`](View::read) reports
    /// why.
    pub fn prefetch(&self, pages: &[PageId]) {
        self.state.prefetch(pages);
    }

    /// Makes a thread of the volume [`prefetch`](View::prefetch) pages, without waiting for it.
    /// [`is_cached`](View::is_cached) reports when a page has arrived.
    ///
    /// Returns how many of the leading pages were accepted. At most 64 batches of 16 pages can be queued for that
    /// thread, and they keep the view open.
    pub fn start_prefetch(&self, pages: &[PageId]) -> usize {
        self.state.start_prefetch(pages)
    }

    /// Whether this state's version of the page is in the cache. The call does not read the page, but it may read a
    /// node of the page table.
    pub fn is_cached(&self, page: PageId) -> bool {
        self.state.is_cached(page)
    }

    /// The state's LSN: the view shows the log below it.
    pub fn lsn(&self) -> Lsn {
        self.state.lsn()
    }

    /// The IDs of all pages in this state, in order. Reads the page table, one node at a time.
    ///
    /// # Errors
    /// The errors of [`View::read`].
    pub fn pages(&self) -> Result<Vec<PageId>, ReadError> {
        self.state.pages()
    }

    /// The number of pages in this state. Reads only those leaves of the page table whose pages have changed since the
    /// leaf was written.
    ///
    /// # Errors
    /// The errors of [`View::read`].
    #[doc(hidden)]
    pub fn page_count(&self) -> Result<u64, ReadError> {
        self.state.page_count()
    }

    /// The IDs of the pages that differ between two views, in order: changed, new and freed ones. Reads only the page-table
    /// nodes that differ, and no pages. Pages that were relocated between the two views are listed as well, although their
    /// contents are equal.
    ///
    /// ```
    /// # use quorate::{PageId, Volume};
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let volume = Volume::temporary()?;
    /// let before = volume.view();
    /// let mut mtr = volume.begin();
    /// let new = mtr.alloc()?;
    /// mtr.commit()?.wait()?;
    /// let after = volume.view();
    /// assert_eq!(before.diff(&after)?, [new]);
    /// assert_eq!(after.diff(&after)?, []);
    /// # volume.close()?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The errors of [`View::read`], for either view; [`ReadError::OtherVolume`] if the views belong to different volumes.
    pub fn diff(&self, other: &View) -> Result<Vec<PageId>, ReadError> {
        diff::changed_pages(&self.state, &other.state)
    }

    /// A view of `state`, whose log is already pinned.
    pub(crate) fn new(state: ReadPoint) -> View {
        View { state, origin: None }
    }

    /// A view of a state of this open volume.
    pub(crate) fn of_volume(state: ReadPoint, volume: &Arc<OpenVolume>) -> View {
        View { state, origin: Some(Arc::downgrade(volume)) }
    }

    /// The open volume that the view was taken from.
    pub(crate) fn origin(&self) -> Option<Arc<OpenVolume>> {
        self.origin.as_ref().and_then(Weak::upgrade)
    }

    pub(crate) fn state(&self) -> &ReadPoint {
        &self.state
    }

    /// See [`ReadPoint::read_in_order`].
    pub(crate) fn read_in_order<E: From<ReadError>>(
        &self,
        pages: &[PageId],
        each: impl FnMut(PageId, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        self.state.read_in_order(pages, each)
    }

    /// The in-memory state that all views of this open volume share, created on first use. All callers must use the
    /// same `T`.
    pub(crate) fn structure<T: SharedStructure + Default>(&self) -> Arc<T> {
        let mut shared = self.state.reads().structure.lock();
        let any: Arc<dyn std::any::Any + Send + Sync> = shared.get_or_insert_with(|| Arc::new(T::default())).clone();
        any.downcast().unwrap_or_else(|_| unreachable!("only the tables keep one"))
    }

    /// The page size in bytes.
    pub fn page_size(&self) -> usize {
        self.state.reads().pages.reader.page_size() as usize
    }

    pub(crate) fn is_of(&self, volume: uuid::Uuid) -> bool {
        self.state.reads().pages.reader.volume() == volume
    }
}

impl std::fmt::Debug for View {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("View").field("lsn", &self.state.lsn()).finish()
    }
}

#[cfg(test)]
mod tests {
    use crate::config::options::Options;
    use crate::volume::Volume;

    #[test]
    fn pages_are_counted_in_leaves_runs_and_layers_and_unchanged_leaves_are_not_read() {
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let options = Options::default().page_size(4096).checkpoint_bytes(1 << 20);
        let mut volume = Volume::create(dir.path(), &options).unwrap();
        let mut pages = Vec::new();
        let mut has_had_runs = false;
        for round in 0..7 {
            let mut mtr = volume.begin();
            for i in 0..round * 5 {
                mtr.free(pages.swap_remove(i * 7919 % pages.len()));
            }
            for page in pages.iter().step_by(1500) {
                mtr.patch(*page, 0, b"changed");
            }
            pages.extend((0..if round == 0 { 20_000 } else { 3 }).map(|_| mtr.alloc().unwrap()));
            mtr.commit().unwrap().wait().unwrap();
            assert_eq!(volume.view().page_count().unwrap(), pages.len() as u64 + 1);
            if round % 2 == 0 {
                volume.close().unwrap();
                volume = Volume::open(dir.path(), &options).unwrap();
                let view = volume.view();
                assert_eq!(view.page_count().unwrap(), pages.len() as u64 + 1);
                assert!(round > 0 || view.state.reads().pages.cached_bytes() < 64 << 10, "ten leaves take more");
                has_had_runs |= view.state.map().unwrap().root.pending.changes() > 0;
            }
        }
        assert!(has_had_runs);
    }

    #[test]
    fn pages_come_into_the_cache_without_a_wait() {
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let volume = Volume::create(dir.path(), &Options::default()).unwrap();
        let mut mtr = volume.begin();
        let pages: Vec<_> = (0..40).map(|_| mtr.alloc().unwrap()).collect();
        for page in &pages {
            mtr.put(*page, vec![page.0 as u8; 16 << 10]);
        }
        mtr.commit().unwrap().wait().unwrap();
        volume.close().unwrap();
        let volume = Volume::open(dir.path(), &Options::default()).unwrap();
        let view = volume.view();
        assert!(!pages.iter().any(|page| view.is_cached(*page)));
        assert_eq!(view.start_prefetch(&pages), 40);
        crate::waits::until(|| pages.iter().all(|page| view.is_cached(*page)));
        assert!(pages.iter().all(|page| view.read(*page).unwrap()[9] == page.0 as u8));
        volume.close().unwrap();
        assert_eq!(view.start_prefetch(&pages), 0);
    }
}
