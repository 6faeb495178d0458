//! Walks all tables and files of a store, and checks that keys are in order and that each page is used exactly once.

use crate::base::lsn::PageId;
use crate::store::api::file_numbers;
use crate::store::api::read::ReadTxn;
use crate::store::background::reached::Reached;
use crate::store::catalog::count::check_count;
use crate::store::catalog::{Catalog, old_files};
use crate::store::error::StoreError;

impl ReadTxn {
    /// Checks every page of all tables and files: keys are in order and within their parent's range, each page is reached
    /// once, and none is lost. Damaged copies are not checked here: see [`Reader::verify`](crate::Reader::verify).
    ///
    /// # Errors
    /// [`StoreError::Damaged`] for the first page that breaks a rule, [`StoreError::Unreached`],
    /// [`StoreError::SameFile`], or the volume cannot be read.
    pub fn verify(&self) -> Result<(), StoreError> {
        let pages = self.snapshot();
        let mut reached = Reached::default();
        // The pages that are referenced but not yet known to exist. Walking the trees does not prove that they do,
        // because it does not read the data of files and long values.
        let mut missing = Reached::default();
        reached.mark(PageId::ROOT)?;
        if let Some(catalog) = Catalog::find(pages)? {
            reached.mark_used(pages, catalog, |table, entries| {
                check_count(pages, catalog, table.number, table.tree(), entries)
            })?;
            missing = reached.clone();
            for part in catalog.unused(pages)? {
                reached.mark_part(pages, part)?;
            }
            file_numbers::check(self)?;
        } else {
            let (directories, parts) = old_files::all_pages(pages)?;
            for page in directories {
                reached.mark(page)?;
            }
            for part in parts {
                reached.mark_part(pages, part)?;
            }
        }
        let mut lost = None;
        pages.view.state().each_page(|page| {
            if lost.is_none() && !reached.has(page) {
                lost = Some(page);
            }
            missing.unmark(page);
            Ok(())
        })?;
        if let Some(page) = missing.lowest() {
            return Err(StoreError::Damaged { page, what: "it is in use, but does not exist" });
        }
        match lost {
            Some(page) => Err(StoreError::Unreached(page)),
            None => Ok(()),
        }
    }
}
