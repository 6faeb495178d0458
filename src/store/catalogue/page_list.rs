//! Chains of pages that name other pages: those of a journal, or those that are staged for a commit.

use crate::base::lsn::PageId;

/// The offset of the page ids in a list page. The id of the next list page precedes them, and a 0 ends them.
pub(crate) const IDS_AT: usize = 8;

/// The next list page, and the pages that a list page names.
pub(crate) fn listed(page: &[u8]) -> (Option<PageId>, Vec<PageId>) {
    let ids = page.chunks_exact(8).map(|id| PageId(u64::from_le_bytes(id.try_into().unwrap_or_default())));
    let mut ids = ids.collect::<Vec<_>>().into_iter();
    let next = ids.next().filter(|id| *id != PageId::ROOT);
    (next, ids.take_while(|id| *id != PageId::ROOT).collect())
}
