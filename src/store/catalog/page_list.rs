//! *List pages*: chains of pages that list the ids of a journal's pages, or of the pages staged for a commit.

use crate::base::lsn::PageId;

/// The offset of the page ids in each page of a chain. The id of the chain's next page precedes them, and a 0 ends
/// them.
pub(crate) const IDS_AT: usize = 8;

/// Decodes one page of a chain. Returns the chain's next page, and the page ids that this page lists.
pub(crate) fn listed(page: &[u8]) -> (Option<PageId>, Vec<PageId>) {
    let mut ids = page.as_chunks().0.iter().map(|id| PageId(u64::from_le_bytes(*id)));
    let next = ids.next().filter(|id| *id != PageId::ROOT);
    (next, ids.take_while(|id| *id != PageId::ROOT).collect())
}

/// Writes a chain of a single page, which lists `ids`.
pub(crate) fn write(page: &mut [u8], ids: &[PageId]) {
    for (place, id) in page[IDS_AT..].as_chunks_mut().0.iter_mut().zip(ids) {
        *place = id.0.to_le_bytes();
    }
}
