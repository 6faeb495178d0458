//! Notes the page images that commits replace or free, for the estimates of the cleaner.

use crate::base::locks::Mutex;
use crate::base::lsn::{Lsn, PageId};
use crate::engine::page::cache::PageHead;
use crate::engine::writer::append::content::{ChangeKind, MtrChange, MtrContent};
use crate::engine::writer::append::prepare::ByPage;

/// The maximum number of replaced or freed page images that are queued for the cleaner's estimates. More are dropped.
const DIED_MAX: usize = 16 << 10;

/// Page images that commits have replaced or freed since the cleaner last took the list. They keep its estimates
/// current between samples. Estimates only rank extents, so the list may be incomplete.
#[derive(Default)]
pub struct RecentlyDead(Mutex<Vec<Lsn>>);

impl RecentlyDead {
    /// Records the page images that an MTR has replaced or freed. `before` has the pages' previous versions. For a page
    /// whose changes were combined into one record, `is_image` returns whether that record is an image.
    pub fn record(
        &self,
        content: &MtrContent,
        mut before: ByPage<Option<PageHead>>,
        is_image: impl Fn(PageId) -> Option<bool>,
    ) {
        let replaces_page =
            |c: &&MtrChange| !c.fresh && is_image(c.page).unwrap_or(!matches!(c.what, ChangeKind::Patch { .. }));
        let replaced = content.changes.iter().filter(replaces_page);
        let heads =
            replaced.filter_map(|c| Some((before.remove(&c.page).flatten()?, matches!(c.what, ChangeKind::Free))));
        let mut died = self.0.lock();
        for (head, is_freed) in heads.take(DIED_MAX - died.len()) {
            let image = if head.depth == 0 { Some(head.lsn) } else { Some(head.base).filter(|base| !base.is_none()) };
            // A page is freed without being read, so the address of its image may be unknown. In that case use the
            // address of its newest record, which for a journal page is near the image.
            died.extend(image.or(is_freed.then_some(head.lsn)));
        }
    }

    pub(super) fn take(&self) -> Vec<Lsn> {
        std::mem::take(&mut *self.0.lock())
    }
}
