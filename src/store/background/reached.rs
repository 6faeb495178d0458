//! Walks a store, and marks every page that is reachable.

use crate::base::lsn::PageId;
use crate::store::buffer::registry::check_journal;
use crate::store::buffer::runs;
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::catalog::{Catalog, Part, TableEntry};
use crate::store::error::StoreError;
use crate::store::tree::Tree;
use crate::store::tree::check::below;
use crate::store::tree::node::Node;
use crate::store::tree::pages::ReadPages;
use std::collections::HashMap;

/// The pages that were reached, one bit each. The words are in a hash map, because a damaged list may name any page id.
#[derive(Clone, Default)]
pub(crate) struct Reached(HashMap<u64, u64, foldhash::fast::RandomState>);

impl Reached {
    /// Marks a page. Fails if it is already marked, since each page has only one reference.
    pub fn mark(&mut self, page: PageId) -> Result<(), StoreError> {
        let word = self.0.entry(page.0 / 64).or_default();
        let bit = 1 << (page.0 % 64);
        if *word & bit != 0 {
            return Err(StoreError::Damaged { page, what: "it is referenced from two places in the store" });
        }
        *word |= bit;
        Ok(())
    }

    pub fn has(&self, page: PageId) -> bool {
        self.0.get(&(page.0 / 64)).is_some_and(|word| word & 1 << (page.0 % 64) != 0)
    }

    pub fn unmark(&mut self, page: PageId) {
        if let Some(word) = self.0.get_mut(&(page.0 / 64)) {
            *word &= !(1 << (page.0 % 64));
        }
    }

    pub fn lowest(&self) -> Option<PageId> {
        let words = self.0.iter().filter(|(_, word)| **word != 0);
        words.map(|(index, word)| PageId(index * 64 + u64::from(word.trailing_zeros()))).min()
    }

    /// Marks all pages of an unreferenced part of a tree, file or value as reached.
    pub fn mark_part(&mut self, pages: &impl ReadPages, part: Part) -> Result<(), StoreError> {
        let mut parts = vec![part];
        while let Some(part) = parts.pop() {
            let (page_ids, below) = part.expand(pages)?;
            for page in page_ids {
                self.mark(page)?;
            }
            parts.extend(below);
        }
        Ok(())
    }

    /// Checks and marks everything that a state uses: the catalog, the tables, their runs and the journals. `each` is
    /// called with each table and the number of entries in its tree. A page that is neither marked nor staged may be
    /// freed.
    pub fn mark_used(
        &mut self,
        pages: &TxnSnapshot,
        catalog: Catalog,
        mut each: impl FnMut(&TableEntry, u64) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        self.check_tree(pages, catalog.tree(), Catalog::NUMBER)?;
        for (_, table) in catalog.tables(pages)? {
            let entries = self.check_tree(pages, table.tree(), table.number)?;
            each(&table, entries)?;
        }
        for run in catalog.all_runs(pages)? {
            if pages.catalog_of_runs()?.is_none() || catalog.tree_entry(pages, run.table)?.is_none() {
                return Err(StoreError::Damaged { page: run.tree.root, what: "no table refers to its sorted run" });
            }
            for tree in run.all_trees() {
                self.check_tree(pages, tree, run.table)?;
            }
            runs::check(pages, &run)?;
        }
        for journal in catalog.journals(pages)? {
            check_journal(pages, &journal).map_err(StoreError::of_journal)?;
            self.mark_part(pages, Part::Listed(journal.list))?;
        }
        Ok(())
    }

    /// Checks a tree, and marks its pages and those of its overflow values. Returns the number of its entries.
    fn check_tree(&mut self, pages: &impl ReadPages, tree: Tree, table: u32) -> Result<u64, StoreError> {
        if Node::open(&pages.read(tree.root)?).is_ok_and(|root| root.place().table != table) {
            return Err(StoreError::Damaged { page: tree.root, what: "it belongs to another table" });
        }
        let mut result = Ok(());
        let mut entries = 0;
        tree.check(pages, &mut |page, bytes| {
            if result.is_ok() {
                result = self.mark_tree_page(pages, page, bytes, &mut entries);
            }
        })?;
        result?;
        Ok(entries)
    }

    /// Marks a page of a tree and the pages of its overflow values. Adds the page's number of entries to `entries`.
    fn mark_tree_page(
        &mut self,
        pages: &impl ReadPages,
        page: PageId,
        bytes: &[u8],
        entries: &mut u64,
    ) -> Result<(), StoreError> {
        self.mark(page)?;
        let below = below(page, bytes)?;
        *entries += below.entries;
        for (len, root) in below.overflow {
            if let Some(part) = Part::overflow(pages.page_size(), len, root) {
                self.mark_part(pages, part)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_with_any_id_is_reached_once() {
        let mut reached = Reached::default();
        for page in [1, 65, u64::MAX].map(PageId) {
            assert!(!reached.has(page) && reached.mark(page).is_ok());
            assert!(reached.has(page) && reached.mark(page).is_err());
        }
        for page in [1, 65, u64::MAX].map(PageId) {
            assert_eq!(reached.lowest(), Some(page));
            reached.unmark(page);
        }
        assert_eq!(reached.lowest(), None);
    }
}
