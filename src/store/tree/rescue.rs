//! Reads the remaining entries of a tree that has lost pages.

use crate::base::lsn::PageId;
use crate::store::error::StoreError;
use crate::store::tree::pages::ReadPages;
use crate::store::tree::{Stored, Tree, check};

/// A callback for each read error. It returns the error to stop reading, or `Ok` to continue.
pub(crate) type OnLoss<'l> = &'l mut dyn FnMut(StoreError) -> Result<(), StoreError>;

/// An entry of a tree: its key and its value.
pub(crate) type OwnedEntry = (Vec<u8>, Stored);

/// All entries of a tree, except those below pages that cannot be read.
pub(crate) fn readable_entries(
    pages: &impl ReadPages,
    tree: Tree,
    lost: OnLoss<'_>,
) -> Result<Vec<OwnedEntry>, StoreError> {
    let mut all = Vec::new();
    let mut left = vec![tree.root];
    while let Some(page) = left.pop() {
        match below(pages, page, &mut all) {
            Ok(children) => left.extend(children.into_iter().rev()),
            Err(e) => lost(e)?,
        }
    }
    Ok(all)
}

/// Returns the children of a tree page. If the page is a leaf, adds its entries to `all`.
fn below(pages: &impl ReadPages, page: PageId, all: &mut Vec<OwnedEntry>) -> Result<Vec<PageId>, StoreError> {
    let bytes = pages.read(page)?;
    all.extend(check::entries(page, &bytes)?);
    Ok(check::below(page, &bytes)?.pages)
}
