//! Walks all tables and files of a store, and checks that keys are in order and that each page is used exactly once.

use crate::base::lsn::PageId;
use crate::store::api::file_numbers;
use crate::store::api::read::ReadTxn;
use crate::store::buffer::registry::check_journal;
use crate::store::catalogue::count::check_count;
use crate::store::catalogue::{Catalogue, Part, old_files};
use crate::store::error::StoreError;
use crate::store::tree::Tree;
use crate::store::tree::check::below;
use crate::store::tree::node::Node;
use crate::store::tree::pages::ReadPages;
use std::collections::HashMap;

/// The pages that were reached, one bit each. It is a map, because a damaged list may name any page.
#[derive(Default)]
struct Reached(HashMap<u64, u64, foldhash::fast::RandomState>);

impl Reached {
    /// A page must be reached once.
    fn mark(&mut self, page: PageId) -> Result<(), StoreError> {
        let word = self.0.entry(page.0 / 64).or_default();
        let bit = 1 << (page.0 % 64);
        if *word & bit != 0 {
            return Err(StoreError::Damaged { page, what: "two places of the store lead to it" });
        }
        *word |= bit;
        Ok(())
    }

    fn has(&self, page: PageId) -> bool {
        self.0.get(&(page.0 / 64)).is_some_and(|word| word & 1 << (page.0 % 64) != 0)
    }

    /// Marks all pages of a part.
    fn mark_part(&mut self, pages: &impl ReadPages, part: Part) -> Result<(), StoreError> {
        let mut parts = vec![part];
        while let Some(part) = parts.pop() {
            let (named, below) = part.take_apart(pages)?;
            named.into_iter().try_for_each(|page| self.mark(page))?;
            parts.extend(below);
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
            if result.is_err() {
                return;
            }
            result = self.mark(page).and_then(|()| below(page, bytes)).and_then(|below| {
                entries += below.entries;
                let mut overflow =
                    below.overflow.into_iter().filter_map(|(len, root)| Part::overflow(pages.page_size(), len, root));
                overflow.try_for_each(|part| self.mark_part(pages, part))
            });
        })?;
        result.map(|()| entries)
    }
}

impl ReadTxn {
    /// Checks every page of all tables and files: keys are in order and between those above, each page is reached once,
    /// and none is lost. Damaged copies are no concern here: see [`Reader::verify`](crate::Reader::verify).
    ///
    /// # Errors
    /// [`StoreError::Damaged`] for the first page that breaks a rule, [`StoreError::Unreached`],
    /// [`StoreError::SameFile`], or the volume cannot be read.
    pub fn verify(&self) -> Result<(), StoreError> {
        let pages = self.snapshot();
        let mut reached = Reached::default();
        reached.mark(PageId::ROOT)?;
        if let Some(catalogue) = Catalogue::find(pages)? {
            reached.check_tree(pages, catalogue.tree(), Catalogue::NUMBER)?;
            for (_, entry) in catalogue.tables(pages)? {
                let entries = reached.check_tree(pages, entry.tree(), entry.number)?;
                check_count(pages, catalogue, entry.number, entry.tree(), entries)?;
            }
            for journal in catalogue.journals(pages)? {
                check_journal(pages, &journal).map_err(StoreError::of_journal)?;
                reached.mark_part(pages, Part::Listed(journal.list))?;
            }
            catalogue.unused(pages)?.into_iter().try_for_each(|part| reached.mark_part(pages, part))?;
            file_numbers::check(self)?;
        } else {
            let (directories, parts) = old_files::all_pages(pages)?;
            directories.into_iter().try_for_each(|page| reached.mark(page))?;
            parts.into_iter().try_for_each(|part| reached.mark_part(pages, part))?;
        }
        let mut lost = None;
        pages.view.state().each_page(|page| {
            lost = lost.or_else(|| (!reached.has(page)).then_some(page));
            Ok(())
        })?;
        match lost {
            Some(page) => Err(StoreError::Unreached(page)),
            None => Ok(()),
        }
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
    }
}
