//! The reading side of a fork: a page without a record in the fork's own log is read from its parent's state.
//!
//! | page ids | are |
//! |---|---|
//! | below the parent's next id | the parent's, until the fork writes or frees them |
//! | the next ones | *marks*: a byte for each id above, which is 1 once the fork has freed that page |
//! | all higher ones | allocated by the fork |

use crate::base::lsn::SlotSet;
use crate::base::lsn::{Lsn, PageId};
use crate::base::page::Page;
use crate::engine::page::views::{ReadPoint, Reads};
use crate::engine::seal::keyring::Keyring;
use crate::engine::slot::fork_places::DirectoryLocks;
use crate::error::ReadError;
use std::any::Any;
use std::ops::Range;
use std::sync::Arc;

/// The version number of every page that a fork inherits from its parent. It is lower than any LSN in a log.
pub(crate) const INHERITED: Lsn = Lsn(8);

/// The state of the parent from which a fork started.
pub(crate) struct ForkBase {
    state: ReadPoint,
    /// No page of the state has this id, or a higher one.
    end: u64,
    page_size: u64,
    /// Why the parent does not retain the fork's base state; `None` if it does.
    pub unheld: Option<String>,
    /// A guard that marks the fork as in use for as long as it is held.
    hold: Box<dyn Any + Send + Sync>,
}

impl ForkBase {
    /// Wraps the parent's `state` for a fork to read from. `next_page` must be higher than every page id in the
    /// parent's own log in that state.
    pub fn new(state: ReadPoint, next_page: u64, hold: impl Any + Send + Sync) -> ForkBase {
        let end = next_page.max(state.reads().base().map_or(1, |base| base.marks().end));
        let page_size = state.reads().pages.reader.page_size().into();
        ForkBase { state, end, page_size, unheld: None, hold: Box::new(hold) }
    }

    pub fn state(&self) -> &ReadPoint {
        &self.state
    }

    /// Closes the files that this state and its ancestors have open in an AZ whose disk has failed, or uses the AZ again.
    pub fn set_failed(&self, az: usize, slots: SlotSet, has_failed: bool) {
        let reads = self.state.reads();
        let Some(locks) = self.hold.downcast_ref::<DirectoryLocks>() else { return };
        locks.set_failed(az, has_failed);
        for dir in slots.iter().filter_map(|slot| reads.pages.reader.source.dirs[slot.index()].as_ref()) {
            dir.set_failed(has_failed);
        }
        if let Some(base) = reads.base() {
            base.set_failed(az, slots, has_failed);
        }
    }

    /// The ids of the pages that record which inherited pages the fork has freed.
    pub fn marks(&self) -> Range<u64> {
        self.end..self.end + self.end.div_ceil(self.page_size)
    }

    /// The location (page, offset) of the byte that marks `page` as freed. `None` if the parent cannot have that page.
    pub fn mark_of(&self, page: PageId) -> Option<(PageId, usize)> {
        (page.0 < self.end).then(|| (PageId(self.end + page.0 / self.page_size), (page.0 % self.page_size) as usize))
    }

    /// Whether the fork still inherits `page` from its parent, given that the fork has no record of that page. `read`
    /// reads a page of the fork.
    pub fn shows(&self, page: PageId, read: impl FnOnce(PageId) -> Result<Page, ReadError>) -> Result<bool, ReadError> {
        let Some((marks, at)) = self.mark_of(page) else { return Ok(false) };
        Ok(found(read(marks))?.is_none_or(|marks| marks[at] == 0))
    }

    /// Whether the parent has the page.
    pub fn has(&self, page: PageId) -> Result<bool, ReadError> {
        self.state.has(page).map_err(of_parent)
    }

    /// Reads a page from the parent's state.
    pub fn read(&self, page: PageId) -> Result<Page, ReadError> {
        Ok(Page::new(page, INHERITED, self.state.read(page).map_err(of_parent)?.into_bytes()))
    }

    /// Compares two states of a fork, and returns the inherited pages that are freed in only one of them. The page
    /// `marks` stores a "freed" byte for each page id in some range, and only that range is compared.
    pub fn differing(&self, marks: PageId, one: &ReadPoint, other: &ReadPoint) -> Result<Vec<PageId>, ReadError> {
        let pages = [found(one.read(marks))?, found(other.read(marks))?];
        let differs = |at: &u64| {
            let [one, other] = pages.each_ref().map(|page| page.as_ref().map_or(0, |page| page[*at as usize]));
            one != other
        };
        let first = (marks.0 - self.end) * self.page_size;
        Ok((0..self.page_size).filter(differs).map(|at| PageId(first + at)).collect())
    }
}

fn found(read: Result<Page, ReadError>) -> Result<Option<Page>, ReadError> {
    match read {
        Err(ReadError::NoSuchPage(_)) => Ok(None),
        page => page.map(Some),
    }
}

/// Maps the parent's `ReadPointGone` and `Closed` to `ParentGone`, because a new view of the fork would not help.
fn of_parent(e: ReadError) -> ReadError {
    if matches!(e, ReadError::ReadPointGone(_) | ReadError::Closed) { ReadError::ParentGone } else { e }
}

impl Reads {
    /// The parent state that this fork reads from. `None` if the volume is not a fork, or is closed.
    pub fn base(&self) -> Option<Arc<ForkBase>> {
        self.base.load_full()
    }

    /// The keys that the root volume had when this fork was opened. `None` if the root is not encrypted, or this volume
    /// is not a fork.
    pub fn root_keyring(&self) -> Option<Arc<Keyring>> {
        let root = std::iter::successors(self.base(), |base| base.state.reads().base()).last()?;
        root.state.reads().pages.reader.key_store.ring()
    }

    /// Reads a page that has no record in this volume's log, from the parent if this is a fork. `read` reads the fork's
    /// own pages that record which inherited pages it has freed.
    #[cold]
    pub(super) fn read_inherited(
        &self,
        page: PageId,
        read: &dyn Fn(PageId) -> Result<Page, ReadError>,
    ) -> Result<Page, ReadError> {
        match self.base() {
            Some(base) if base.shows(page, read)? => base.read(page),
            Some(_) => Err(ReadError::NoSuchPage(page)),
            None => {
                self.check_not_detached()?;
                Err(ReadError::NoSuchPage(page))
            }
        }
    }

    /// Checks that a volume without a parent state to read from is not a fork. A fork drops its parent state only when
    /// it is closed, so for a fork this fails with `Closed`.
    fn check_not_detached(&self) -> Result<(), ReadError> {
        if self.pages.reader.geometry().is_fork { Err(ReadError::Closed) } else { Ok(()) }
    }

    /// The parent state that this fork reads from; `None` if the volume is not a fork. Fails if the fork is closed.
    pub fn needed_base(&self) -> Result<Option<Arc<ForkBase>>, ReadError> {
        self.pages.reader.key_store.check_key()?;
        let base = self.base();
        if base.is_none() {
            self.check_not_detached()?;
        }
        Ok(base)
    }
}

impl ReadPoint {
    /// Whether the page exists in this state.
    fn has(&self, page: PageId) -> Result<bool, ReadError> {
        if self.own_head(page)?.is_some() {
            return Ok(true);
        }
        let Some(base) = self.reads().needed_base()? else { return Ok(false) };
        Ok(base.shows(page, |marks| self.read(marks))? && base.has(page)?)
    }

    /// See [`View::is_cached`](crate::View::is_cached).
    pub fn is_cached(&self, page: PageId) -> bool {
        match self.head(page) {
            Some(head) => self.reads().pages.is_cached(head.lsn),
            None => self.reads().base().is_some_and(|base| base.state.is_cached(page)),
        }
    }

    /// Prefetches into the parent's cache those of `pages` that the fork has not written.
    pub(super) fn prefetch_inherited(&self, pages: &[PageId]) {
        if let Some(base) = self.reads().base() {
            base.state.prefetch(&pages.iter().copied().filter(|page| self.head(*page).is_none()).collect::<Vec<_>>());
        }
    }

    /// Reads pages that were written sequentially, each in many small records. Their part of the log is read once
    /// instead of record by record, and nothing is cached.
    pub fn read_in_order<E: From<ReadError>>(
        &self,
        ids: &[PageId],
        mut each: impl FnMut(PageId, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        self.read_runs(ids, &mut each)
    }

    fn read_runs<E: From<ReadError>>(&self, ids: &[PageId], each: &mut EachPage<'_, E>) -> Result<(), E> {
        let Some(base) = self.reads().needed_base()? else { return self.read_own_in_order(ids, each) };
        let is_inherited =
            |id| Ok::<_, ReadError>(self.own_head(id)?.is_none() && base.shows(id, |marks| self.read(marks))?);
        let all = ids.iter().map(|id| Ok((*id, is_inherited(*id)?))).collect::<Result<Vec<_>, ReadError>>()?;
        for run in all.chunk_by(|a, b| a.1 == b.1) {
            let ids: Vec<PageId> = run.iter().map(|(id, _)| *id).collect();
            if run[0].1 { base.state.read_runs(&ids, each)? } else { self.read_own_in_order(&ids, &mut *each)? }
        }
        Ok(())
    }

    /// The number of pages in this state. In a fork, counting reads the fork's entire own page table.
    pub fn page_count(&self) -> Result<u64, ReadError> {
        let Some(base) = self.reads().needed_base()? else { return self.own_page_count() };
        let mut count = base.state.page_count().map_err(of_parent)?;
        self.each_own_page(|page| {
            if base.marks().contains(&page.0) {
                count = count.saturating_sub(self.read(page)?.iter().filter(|mark| **mark != 0).count() as u64);
            } else if !base.shows(page, |marks| self.read(marks))? {
                count += 1;
            }
            Ok(())
        })?;
        Ok(count)
    }

    /// Calls `each` with the ids of all pages in this state, in order. A fork keeps the ids of its own pages in memory.
    pub fn each_page(&self, mut each: impl FnMut(PageId) -> Result<(), ReadError>) -> Result<(), ReadError> {
        self.each_with_inherited(&mut each)
    }

    fn each_with_inherited(&self, each: &mut dyn FnMut(PageId) -> Result<(), ReadError>) -> Result<(), ReadError> {
        let Some(base) = self.reads().needed_base()? else { return self.each_own_page(each) };
        let mut own = Vec::new();
        self.each_own_page(|page| {
            if !base.marks().contains(&page.0) {
                own.push(page);
            }
            Ok(())
        })?;
        let mut own = own.into_iter().peekable();
        base.state.each_with_inherited(&mut |page| {
            while let Some(lower) = own.next_if(|own| *own < page) {
                each(lower)?;
            }
            let exists = own.next_if_eq(&page).is_some() || base.shows(page, |marks| self.read(marks))?;
            if exists { each(page) } else { Ok(()) }
        })?;
        own.try_for_each(each)
    }
}

type EachPage<'a, E> = dyn FnMut(PageId, &[u8]) -> Result<(), E> + 'a;
