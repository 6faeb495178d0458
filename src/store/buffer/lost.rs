//! Journals of which pages are lost. Nothing tells which keys such a page had, so no user's table can be trusted.

use crate::base::lsn::PageId;
use crate::error::ErrorKind;
use crate::store::buffer::index::WriteBuffer;
use crate::store::buffer::journal::{Journal, JournalPage};
use crate::store::buffer::layers::{BufferLayer, BufferLayers};
use crate::store::buffer::merge::is_damage;
use crate::store::edit::{Edit, of_commit};
use crate::store::error::StoreError;
use crate::store::node::Damage;
use crate::store::pages::ReadPages;
use crate::store::read::{ReadTxn, is_users};
use crate::store::snapshot::TxnSnapshot;
use crate::store::{Inner, draft};
use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The number of the next buffer that lacks entries. Buffers of one journal have the same entries, and no journal has this one.
static NEXT_NUMBER: AtomicU64 = AtomicU64::new(1 << 63);

/// The error for users, if a journal could not be read for this reason. A page is not lost while no slot can be read at all:
/// the next try may succeed.
pub(crate) fn of_journal(e: StoreError) -> StoreError {
    if e.kind() == ErrorKind::Damaged { StoreError::JournalLost(Box::new(e)) } else { e }
}

/// The pages of a journal that its list pages name.
struct ListedPages {
    ids: Vec<PageId>,
    /// The first list page that cannot be read, and the reason.
    broken: Option<(PageId, StoreError)>,
}

impl ListedPages {
    fn of(pages: &impl ReadPages, journal: &Journal) -> Result<ListedPages, StoreError> {
        let mut listed = ListedPages { ids: Vec::new(), broken: None };
        let mut lists = HashSet::from([journal.list]);
        let mut next = Some(journal.list);
        while let Some(list) = next.take() {
            match pages.read(list).map(|bytes| draft::listed(&bytes)) {
                Ok((Some(again), _)) if lists.contains(&again) => {
                    listed.broken = Some((list, Damage("the list of its journal is a circle").at(list)));
                }
                Ok((after, ids)) => {
                    listed.ids.extend(ids);
                    lists.extend(after);
                    next = after;
                }
                Err(e) if is_damage(&e) => listed.broken = Some((list, e)),
                Err(e) => return Err(e),
            }
        }
        Ok(listed)
    }
}

/// The entries of all pages of a journal that can be read, in a buffer that no other state shares.
fn readable_layer(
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
            match fits && expected.is_none_or(|before| before == page.before) {
                true => Ok(page.before.saturating_add(page.count)),
                false => Err(Damage("it does not follow the page before it in its journal").at(id)),
            }
        });
        expected = added.as_ref().ok().copied();
        match added {
            Err(e) if is_damage(&e) => lost(e),
            added => drop(added?),
        }
    }
    drop(filler);
    listed.broken.into_iter().for_each(|(_, e)| lost(e));
    let count = buffer.len();
    Ok(BufferLayer::new(buffer, count))
}

impl ReadTxn {
    /// The same state for a rescue, without the pages of the write buffer's journal that are lost: see
    /// [`StoreError::JournalLost`]. `lost` is given the error of each. If it is not called, nothing is missing.
    ///
    /// Otherwise this is **no state that a commit has made**. Any key of any table may be missing, have an older value, or be
    /// there although it was removed, and a transaction may show in part.
    ///
    /// # Errors
    /// The catalogue cannot be read.
    pub fn tables_left(&self, mut lost: impl FnMut(StoreError)) -> Result<ReadTxn, StoreError> {
        let pages = self.snapshot();
        let Some(catalogue) = pages.catalogue()? else { return Ok(ReadTxn { snapshot: pages.clone() }) };
        match pages.layers() {
            Err(e) if is_damage(&e) => (),
            whole => return whole.map(|_| ReadTxn { snapshot: pages.clone() }),
        }
        let layers = catalogue.journals(pages)?.into_iter().map(|journal| readable_layer(pages, journal, &mut lost));
        let layers = BufferLayers(layers.collect::<Result<_, _>>()?);
        Ok(ReadTxn { snapshot: TxnSnapshot::with_layers(pages.view.clone(), layers) })
    }
}

impl Inner {
    /// Removes all journals, which cannot be read for this reason. That is the error as long as a user's table is left.
    pub(super) fn remove_lost_journals(self: &Arc<Inner>, reason: StoreError) -> Result<(), StoreError> {
        let mut edit = Edit::new(&self.volume, self.volume.begin());
        let _trees = self.lock_trees()?;
        let mut state = self.lock_commits(edit.mtr())?;
        // Another call may have read them meanwhile.
        let Some(catalogue) = state.catalogue(&self.volume)?.filter(|_| state.journals.is_none()) else {
            return Ok(());
        };
        if catalogue.tables(&edit)?.iter().any(|(name, _)| is_users(name)) {
            return Err(reason);
        }
        let mut broken = Vec::new();
        for journal in catalogue.journals(&edit)? {
            broken.extend(ListedPages::of(&edit, &journal)?.broken);
            catalogue.remove_journal(&mut edit, &journal)?;
        }
        let mut mtr = edit.finish();
        for (list, _) in broken {
            // The list ends here, so that it can be freed. The pages that it has named cannot be found, and stay.
            mtr.put(list, vec![0; self.volume.page_size()]);
        }
        mtr.detaches();
        drop(mtr.commit().map_err(of_commit)?);
        self.free_soon();
        Ok(())
    }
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
            let error = of_journal(ReadError::Lost { page: PageId::ROOT, lsn: Lsn(9), slots }.into());
            assert_eq!(matches!(error, StoreError::JournalLost(_)), is_lost, "{error}");
        }
    }
}
