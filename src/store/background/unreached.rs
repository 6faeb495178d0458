//! Finds the pages of removed data of which a page is lost. Nothing names the pages below that one, so they are found by
//! exclusion: no table, file or journal leads to them.

use crate::base::locks::Mutex;
use crate::base::lsn::PageId;
use crate::store::background::reached::Reached;
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::catalogue::page_list::IDS_AT;
use crate::store::catalogue::{Catalogue, Part};
use crate::store::error::StoreError;
use crate::store::locks::Locks;
use crate::store::tree::edit::{Edit, of_commit};
use crate::store::tree::pages::{PagesMut, ReadPages};
use crate::volume::Volume;
use crate::volume::mtr::Mtr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The most pages that one commit lists.
const LISTED_MAX: usize = 64 << 10;

/// Parts that can be freed.
pub(super) struct FreeParts {
    pub catalogue: Catalogue,
    /// The keys of their entries in the catalogue, and the parts.
    pub parts: Vec<(Vec<u8>, Part)>,
    /// The state that has them.
    pub snapshot: TxnSnapshot,
}

/// Frees the parts that cannot be taken apart.
pub(crate) struct LostParts {
    volume: Volume,
    locks: Arc<Locks>,
    /// The parts whose pages could not be found, because data in use is damaged, too. The search reads all trees, so it is
    /// repeated only for other parts, or on request.
    searched_in_vain: Mutex<Vec<Part>>,
}

impl LostParts {
    pub fn new(volume: Volume, locks: Arc<Locks>) -> LostParts {
        LostParts { volume, locks, searched_in_vain: Mutex::default() }
    }

    /// The next step searches, even if that has failed before.
    pub fn search_again(&self) {
        self.searched_in_vain.lock().clear();
    }

    /// Replaces all detached parts by lists of the pages that are not in use. The caller has the turn to free, and `loss` is
    /// the error of its step. `begun` is older than the state, and `at_once` the end of the last commit that has freed parts
    /// itself.
    pub(super) fn replace(
        &self,
        FreeParts { catalogue, parts, snapshot }: FreeParts,
        loss: StoreError,
        begun: &Mtr,
        at_once: &AtomicU64,
    ) -> Result<(), StoreError> {
        let lost: Vec<Part> = parts.iter().map(|(_, part)| *part).collect();
        if lost.iter().all(|part| self.searched_in_vain.lock().contains(part)) {
            return Err(loss);
        }
        let found =
            Unreached::find(&snapshot, catalogue, &parts).inspect_err(|_| *self.searched_in_vain.lock() = lost)?;
        if found.pages.is_empty() {
            return Err(loss);
        }
        for (number, pages) in found.pages.chunks(LISTED_MAX).enumerate() {
            let trees = self.locks.lock_trees()?;
            let mut edit = Edit::new(&self.volume, self.volume.begin());
            begun.check_timeline()?;
            if number == 0 {
                // A commit on a full volume has freed some of these pages, and their ids may be others' by now.
                if at_once.load(Ordering::SeqCst) > snapshot.view.lsn().0 {
                    return Ok(());
                }
                found.forget_parts(&catalogue, &mut edit)?;
            }
            detach_listed(&catalogue, &mut edit, pages)?;
            let commit = edit.finish().commit().map_err(of_commit)?;
            drop(trees);
            commit.wait()?;
        }
        Ok(())
    }
}

/// All pages of a state that are not in use.
struct Unreached {
    pages: Vec<PageId>,
    /// The keys of the catalogue's entries that lead to some of them.
    entries: Vec<Vec<u8>>,
    /// The entries of removed ranges that counts still include: the table's number, its series, and their number.
    counted: Vec<(u32, u32, u64)>,
}

impl Unreached {
    /// Reads all trees. It fails if a page that is in use cannot be read, because nothing tells which pages lie below that.
    /// `lost` are the parts that could not be freed.
    fn find(state: &TxnSnapshot, catalogue: Catalogue, lost: &[(Vec<u8>, Part)]) -> Result<Unreached, StoreError> {
        let mut reached = Reached::default();
        let mut counted = Vec::new();
        reached.mark(PageId::ROOT)?;
        reached.mark_used(state, catalogue, |table, entries| {
            if let Some(entry) = catalogue.tree_entry(state, table.number)?
                && let Some(count) = entry.entries().filter(|count| *count > entries)
            {
                counted.push((table.number, entry.series, count - entries));
            }
            Ok(())
        })?;
        let mut entries: Vec<Vec<u8>> =
            catalogue.detached(state, usize::MAX)?.into_iter().map(|(key, _)| key).collect();
        for list in catalogue.staged_lists(state)? {
            let key = Catalogue::staged_key(list);
            match lost.iter().any(|(own, _)| *own == key) {
                true => entries.push(key),
                false => reached.mark_part(state, Part::Listed(list))?,
            }
        }
        let mut pages = Vec::new();
        state.view.state().each_page(|page| {
            pages.extend(Some(page).filter(|page| !reached.has(*page)));
            Ok(())
        })?;
        Ok(Unreached { pages, entries, counted })
    }

    /// Removes the old entries. That must come before any of the pages is freed: if a disk brought the lost page back, they
    /// would be freed a second time.
    fn forget_parts(&self, catalogue: &Catalogue, edit: &mut Edit) -> Result<(), StoreError> {
        self.entries.iter().try_for_each(|entry| catalogue.forget(edit, entry))?;
        self.counted.iter().try_for_each(|(table, series, entries)| uncount(catalogue, edit, *table, *series, *entries))
    }
}

/// Takes entries of removed ranges out of a table's count, unless that was begun anew since.
pub(super) fn uncount(
    catalogue: &Catalogue,
    edit: &mut Edit,
    table: u32,
    series: u32,
    entries: u64,
) -> Result<(), StoreError> {
    match catalogue.tree_entry(edit, table)?.filter(|entry| entry.series == series) {
        Some(entry) => catalogue.set_tree_entry(edit, table, entry.grown(-(entries as i64))),
        None => Ok(()),
    }
}

/// Names the pages in lists, which are freed like any other part.
fn detach_listed(catalogue: &Catalogue, edit: &mut Edit, pages: &[PageId]) -> Result<(), StoreError> {
    for named in pages.chunks((edit.page_size() - IDS_AT) / size_of::<u64>()) {
        let list = edit.alloc()?;
        let ids: Vec<u8> = named.iter().flat_map(|page| page.0.to_le_bytes()).collect();
        edit.edit(list)?[IDS_AT..][..ids.len()].copy_from_slice(&ids);
        catalogue.detach(edit, Part::Listed(list))?;
    }
    Ok(())
}
