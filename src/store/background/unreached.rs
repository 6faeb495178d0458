//! Finds the pages of removed data when one of its pages is lost. The pages below the lost one are no longer named
//! anywhere, so they are found by elimination: no table, file or journal refers to them.

use crate::base::locks::Mutex;
use crate::base::lsn::PageId;
use crate::store::background::reached::Reached;
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::catalog::page_list::IDS_AT;
use crate::store::catalog::{Catalog, Part};
use crate::store::error::StoreError;
use crate::store::locks::StoreLocks;
use crate::store::tree::edit::{Edit, of_commit};
use crate::store::tree::pages::{PagesMut, ReadPages};
use crate::volume::Volume;
use crate::volume::mtr::Mtr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The maximum number of unused pages that one commit lists for freeing.
const LISTED_MAX: usize = 64 << 10;

/// Unreferenced parts of trees, files and values, which can be freed.
pub(super) struct FreeParts {
    pub catalog: Catalog,
    /// The unreferenced parts of trees, files and values, each with the key under which the catalog lists it.
    pub parts: Vec<(Vec<u8>, Part)>,
    /// The state in which the catalog listed these parts as waiting to be freed.
    pub snapshot: TxnSnapshot,
}

/// Frees removed trees, files and values that cannot be traversed because one of their pages is lost.
pub(crate) struct LostParts {
    volume: Volume,
    locks: Arc<StoreLocks>,
    /// Removed trees, files and values that are damaged and could not be freed. The search for all unused pages failed
    /// for them, because data that is still in use is damaged too. That search reads all trees. So it is repeated only
    /// on request, or if more removed data turns out to be damaged.
    failed_searches: Mutex<Vec<Part>>,
}

impl LostParts {
    pub fn new(volume: Volume, locks: Arc<StoreLocks>) -> LostParts {
        LostParts { volume, locks, failed_searches: Mutex::default() }
    }

    /// Makes the next freeing step search all trees for unused pages again, even if that search has failed before.
    pub fn search_again(&self) {
        self.failed_searches.lock().clear();
    }

    /// Handles a lost page in removed data that is waiting to be freed. All such data is taken out of the catalog, and
    /// replaced by plain lists of the unused pages.
    ///
    /// The caller holds the lock that serializes the freeing of pages. `loss` is the error that the caller got for the
    /// lost page. `begun` is an MTR that was begun before the state was read. On a full volume a commit may free pages
    /// itself, and `freed_in_commit_at` is the end LSN of the last such commit.
    pub(super) fn replace(
        &self,
        FreeParts { catalog, parts, snapshot }: FreeParts,
        loss: StoreError,
        begun: &Mtr,
        freed_in_commit_at: &AtomicU64,
    ) -> Result<(), StoreError> {
        let lost: Vec<Part> = parts.iter().map(|(_, part)| *part).collect();
        if lost.iter().all(|part| self.failed_searches.lock().contains(part)) {
            return Err(loss);
        }
        let found = match Unreached::find(&snapshot, catalog, &parts) {
            Ok(found) => found,
            Err(e) => {
                *self.failed_searches.lock() = lost;
                return Err(e);
            }
        };
        if found.pages.is_empty() {
            return Err(loss);
        }
        for (number, pages) in found.pages.chunks(LISTED_MAX).enumerate() {
            let trees = self.locks.lock_trees()?;
            let mut edit = Edit::new(&self.volume, self.volume.begin());
            begun.check_timeline()?;
            if number == 0 {
                // Since these unused pages were found, a commit on a full volume may have freed some of them, and their
                // ids may have been reused.
                if freed_in_commit_at.load(Ordering::SeqCst) > snapshot.view.lsn().0 {
                    return Ok(());
                }
                found.forget_parts(&catalog, &mut edit)?;
            }
            detach_listed(&catalog, &mut edit, pages)?;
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
    /// The keys of the catalog entries that list some of the unused pages as waiting to be freed.
    entries: Vec<Vec<u8>>,
    /// How far each table's entry count is too high, because it still includes the entries of removed ranges. Each item
    /// has the table's number, the generation (`series`) of its count, and the excess.
    counted: Vec<(u32, u32, u64)>,
}

impl Unreached {
    /// Finds the unused pages by reading all trees. Fails if a page in use cannot be read, because the pages below it
    /// are then unknown. `lost` are the parts that could not be freed.
    fn find(state: &TxnSnapshot, catalog: Catalog, lost: &[(Vec<u8>, Part)]) -> Result<Unreached, StoreError> {
        let mut reached = Reached::default();
        let mut counted = Vec::new();
        reached.mark(PageId::ROOT)?;
        reached.mark_used(state, catalog, |table, entries| {
            if let Some(entry) = catalog.tree_entry(state, table.number)?
                && let Some(count) = entry.entries().filter(|count| *count > entries)
            {
                counted.push((table.number, entry.series, count - entries));
            }
            Ok(())
        })?;
        let mut entries: Vec<Vec<u8>> = catalog.detached(state, usize::MAX)?.into_iter().map(|(key, _)| key).collect();
        for list in catalog.staged_lists(state)? {
            let key = Catalog::staged_key(list);
            if lost.iter().any(|(lost_key, _)| *lost_key == key) {
                entries.push(key);
            } else {
                reached.mark_part(state, Part::Listed(list))?;
            }
        }
        let mut pages = Vec::new();
        state.view.state().each_page(|page| {
            if !reached.has(page) {
                pages.push(page);
            }
            Ok(())
        })?;
        Ok(Unreached { pages, entries, counted })
    }

    /// Removes the catalog entries that mark the removed data as waiting to be freed. Call this before freeing any page
    /// of that data. Otherwise the pages would be freed a second time if the lost page became readable again.
    fn forget_parts(&self, catalog: &Catalog, edit: &mut Edit) -> Result<(), StoreError> {
        for entry in &self.entries {
            catalog.forget(edit, entry)?;
        }
        for (table, series, entries) in &self.counted {
            uncount(catalog, edit, *table, *series, *entries)?;
        }
        Ok(())
    }
}

/// Subtracts the entries of removed ranges from a table's entry count. Does nothing if the count has been reset since
/// the removal: each reset changes the count's generation number, `series`.
pub(super) fn uncount(
    catalog: &Catalog,
    edit: &mut Edit,
    table: u32,
    series: u32,
    entries: u64,
) -> Result<(), StoreError> {
    match catalog.tree_entry(edit, table)?.filter(|entry| entry.series == series) {
        Some(entry) => catalog.set_tree_entry(edit, table, entry.grown(-(entries as i64))),
        None => Ok(()),
    }
}

/// Writes the ids of `pages` into new pages, and adds these lists to the catalog for freeing in the background.
fn detach_listed(catalog: &Catalog, edit: &mut Edit, pages: &[PageId]) -> Result<(), StoreError> {
    for page_ids in pages.chunks((edit.page_size() - IDS_AT) / size_of::<u64>()) {
        let list = edit.alloc()?;
        let ids: Vec<u8> = page_ids.iter().flat_map(|page| page.0.to_le_bytes()).collect();
        edit.edit(list)?[IDS_AT..][..ids.len()].copy_from_slice(&ids);
        catalog.detach(edit, Part::Listed(list))?;
    }
    Ok(())
}
