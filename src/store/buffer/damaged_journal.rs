//! Reads journals that have lost pages. The keys on a lost page are unknown, so no user table can be trusted.

use crate::base::lsn::PageId;
use crate::store::buffer::index::WriteBuffer;
use crate::store::buffer::journal::JournalPage;
use crate::store::buffer::layers::BufferLayer;
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::catalog::journals::Journal;
use crate::store::catalog::page_list;
use crate::store::error::StoreError;
use crate::store::tree::node::Damage;
use crate::store::tree::pages::ReadPages;
use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A buffer that is loaded from a journal with lost pages gets a made-up journal number, and this is the next such
/// number. No real journal has such a number, so the buffer is never mistaken for a complete one.
static NEXT_NUMBER: AtomicU64 = AtomicU64::new(1 << 63);

/// The ids of a journal's pages, as far as the chain of pages that lists them can be read.
pub(crate) struct ListedPages {
    ids: Vec<PageId>,
    /// The first page of the journal's list of page ids that cannot be read, and the reason.
    pub broken: Option<(PageId, StoreError)>,
}

impl ListedPages {
    pub fn of(pages: &impl ReadPages, journal: &Journal) -> Result<ListedPages, StoreError> {
        let mut listed = ListedPages { ids: Vec::new(), broken: None };
        let mut lists = HashSet::from([journal.list]);
        let mut next = Some(journal.list);
        while let Some(list) = next.take() {
            match pages.read(list).map(|bytes| page_list::listed(&bytes)) {
                Ok((Some(repeated), _)) if lists.contains(&repeated) => {
                    listed.broken = Some((list, Damage("its journal's page list contains a cycle").at(list)));
                }
                Ok((after, ids)) => {
                    listed.ids.extend(ids);
                    lists.extend(after);
                    next = after;
                }
                Err(e) if e.is_damage() => listed.broken = Some((list, e)),
                Err(e) => return Err(e),
            }
        }
        Ok(listed)
    }
}

/// Loads the entries of a journal's readable pages into a buffer that no other state shares.
pub(crate) fn readable_layer(
    pages: &TxnSnapshot,
    journal: Journal,
    lost: &mut impl FnMut(StoreError),
) -> Result<BufferLayer, StoreError> {
    let listed = ListedPages::of(pages, &journal)?;
    let buffer =
        Arc::new(WriteBuffer::new(Journal { number: NEXT_NUMBER.fetch_add(1, Ordering::Relaxed), ..journal })?);
    let mut filler = buffer.filler();
    let mut expected = Some(0);
    for id in listed.ids {
        let added = pages.read(id).and_then(|bytes| {
            let page = JournalPage::open(&bytes).map_err(|damage| damage.at(id))?;
            let fits = page.entries().all(|(entry, bytes)| filler.push(entry, bytes));
            if !fits || expected.is_some_and(|before| before != page.before) {
                return Err(Damage("it does not follow the page before it in its journal").at(id));
            }
            Ok(page.before.saturating_add(page.count))
        });
        expected = added.as_ref().ok().copied();
        match added {
            Err(e) if e.is_damage() => lost(e),
            Err(e) => return Err(e),
            Ok(_) => (),
        }
    }
    drop(filler);
    if let Some((_, e)) = listed.broken {
        lost(e);
    }
    let count = buffer.len();
    Ok(BufferLayer::new(buffer, count))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::lsn::{Lsn, Slot};
    use crate::error::{ReadError, SlotFault, SlotFaults};

    #[test]
    fn only_damage_makes_a_journal_lost() {
        for (fault, is_lost) in [(SlotFault::NoCopy, true), (SlotFault::Missing, false)] {
            let slots = SlotFaults(vec![(Slot(0), fault)]);
            let error = StoreError::of_journal(ReadError::Lost { page: PageId::ROOT, lsn: Lsn(9), slots }.into());
            assert_eq!(matches!(error, StoreError::JournalLost(_)), is_lost, "{error}");
        }
    }
}
