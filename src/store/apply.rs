//! Puts the changes of a transaction into the newest trees. The caller holds the store's lock.

use crate::lsn::PageId;
use crate::store::blocks::Blocks;
use crate::store::catalogue::{Catalogue, Part};
use crate::store::changes::TableChanges;
use crate::store::error::StoreError;
use crate::store::node::{self, CellValue};
use crate::store::pages::PagesMut;
use crate::store::tree::{Stored, Tree};
use std::ops::Bound;

/// Writes a value, beside its key if it is short enough there.
pub(crate) fn insert(
    catalogue: &Catalogue,
    pages: &mut impl PagesMut,
    tree: Tree,
    key: &[u8],
    value: &Stored,
) -> Result<(), StoreError> {
    let old = match value {
        Stored::Near(bytes) if bytes.len() > node::near_max(pages.page_size(), key.len()) => {
            let mut blocks = Blocks::EMPTY;
            blocks.write_at(pages, 0, bytes)?;
            tree.insert(pages, key, CellValue::Far { len: blocks.len, root: blocks.root })?
        }
        Stored::Ahead(ahead) => {
            ahead.draft.end(pages)?;
            tree.insert(pages, key, value.as_value())?
        }
        _ => tree.insert(pages, key, value.as_value())?,
    };
    detach(catalogue, pages, old)
}

/// Removes an entry.
pub(crate) fn remove(
    catalogue: &Catalogue,
    pages: &mut impl PagesMut,
    tree: Tree,
    key: &[u8],
) -> Result<(), StoreError> {
    let old = tree.remove(pages, key)?;
    detach(catalogue, pages, old)
}

/// The pages of a value that is no longer in its table are freed in the background.
fn detach(catalogue: &Catalogue, pages: &mut impl PagesMut, old: Option<Stored>) -> Result<(), StoreError> {
    let Some(Stored::Far { len, root }) = old else { return Ok(()) };
    detach_far(catalogue, pages, len, root)
}

fn detach_far(catalogue: &Catalogue, pages: &mut impl PagesMut, len: u64, root: PageId) -> Result<(), StoreError> {
    match Part::far(pages.page_size(), len, root) {
        Some(part) => catalogue.detach(pages, part),
        None => Ok(()),
    }
}

/// Applies all changes of a table to its tree. Returns whether whole ranges were removed.
pub(crate) fn apply(
    catalogue: &Catalogue,
    pages: &mut impl PagesMut,
    tree: Tree,
    changes: &TableChanges,
) -> Result<bool, StoreError> {
    let mut has_removed_ranges = false;
    for (from, to) in changes.removed() {
        has_removed_ranges = true;
        let to = to.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let detached = tree.detach(pages, Bound::Included(from), to)?;
        for root in detached.pages {
            catalogue.detach(pages, Part::Tree(root))?;
        }
        for (len, root) in detached.far {
            detach_far(catalogue, pages, len, root)?;
        }
    }
    for (key, value) in changes.written(&(Vec::new(), None)) {
        match value {
            Some(value) => insert(catalogue, pages, tree, key, value)?,
            None => remove(catalogue, pages, tree, key)?,
        }
    }
    Ok(has_removed_ranges)
}
