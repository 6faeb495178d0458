//! Puts the changes of a transaction into the newest trees. The caller holds the tree lock.

use crate::base::lsn::PageId;
use crate::store::buffer::runs;
use crate::store::catalog::{Catalog, Part, TableEntry, TreeEntry};
use crate::store::collections::ranges::ALL_KEYS;
use crate::store::error::StoreError;
use crate::store::transaction::changes::TableChanges;
use crate::store::tree::blocks::Blocks;
use crate::store::tree::edit::Edit;
use crate::store::tree::node::{self, CellValue, Node};
use crate::store::tree::pages::ReadPages;
use crate::store::tree::{Stored, Tree};
use std::ops::Bound;

/// Inserts a value, inline if it is short enough. Returns the value that it replaces.
fn insert(pages: &mut Edit, tree: Tree, key: &[u8], value: &Stored) -> Result<Option<Stored>, StoreError> {
    match value {
        Stored::Inline(bytes) if bytes.len() > node::inline_max(pages.page_size(), key.len()) => {
            let mut blocks = Blocks::EMPTY;
            blocks.write_at(pages, 0, bytes)?;
            tree.insert(pages, key, CellValue::Overflow { len: blocks.len, root: blocks.root })
        }
        Stored::Staged(staged) => {
            staged.owner.hand_over(pages)?;
            tree.insert(pages, key, value.as_value())
        }
        _ => tree.insert(pages, key, value.as_value()),
    }
}

/// Applies all changes of a table to its tree. `is_counted` is false for the store's own tables.
pub(crate) fn apply(
    catalog: &Catalog,
    pages: &mut Edit,
    table: &TableEntry,
    is_counted: bool,
    changes: &TableChanges,
) -> Result<(), StoreError> {
    let tree = table.tree();
    if !is_counted {
        return change(catalog, pages, tree, changes, Part::Tree).map(drop);
    }
    remove_from_runs(catalog, pages, table.number, changes)?;
    let before = catalog.tree_entry(pages, table.number)?;
    let mut entry = before.unwrap_or(TreeEntry::uncounted(tree));
    if let Some(entries) = changes.loaded {
        entry = entry.recounted(tree, entries);
    } else if entry.entries().is_none() {
        entry = counted_if_small(pages, entry)?;
    }
    let series = entry.series;
    entry = entry.grown(change(catalog, pages, tree, changes, |root| Part::Range { series, root })?);
    if !changes.removed().is_empty() {
        entry = counted_if_small(pages, entry)?;
    }
    if before == Some(entry) { Ok(()) } else { catalog.set_tree_entry(pages, table.number, entry) }
}

/// Deletes the changed keys from a table's sorted runs, where older values would override the new ones in the tree.
fn remove_from_runs(catalog: &Catalog, pages: &mut Edit, table: u32, changes: &TableChanges) -> Result<(), StoreError> {
    let runs = catalog.runs(pages, table)?;
    let is_cleared = || changes.removed().iter().any(|(from, to)| from.is_empty() && to.is_none());
    if runs.is_empty() || changes.loaded.is_some() || is_cleared() {
        return catalog.remove_runs(pages, &runs);
    }
    for (from, to) in changes.removed().iter() {
        let to = to.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        runs::remove_range(catalog, pages, &runs, (Bound::Included(from), to))?;
    }
    let mut long_bytes = 0;
    for (key, value) in changes.written(&ALL_KEYS) {
        runs::remove(pages, &runs, key)?;
        long_bytes += match value {
            Some(Stored::Inline(bytes)) if bytes.len() > node::inline_max(pages.page_size(), key.len()) => {
                bytes.len() as u64
            }
            Some(value) => value.blocks().map_or(0, |blocks| blocks.len),
            None => 0,
        };
    }
    match runs.last() {
        Some(newest) if long_bytes > 0 => catalog.set_run(pages, &newest.charged(long_bytes)),
        _ => Ok(()),
    }
}

/// Sets the table's entry count to the exact number if its tree is a single leaf.
fn counted_if_small(pages: &impl ReadPages, entry: TreeEntry) -> Result<TreeEntry, StoreError> {
    let bytes = pages.read(entry.tree.root)?;
    let root = Node::open(&bytes).map_err(|damage| damage.at(entry.tree.root))?;
    Ok(if root.is_leaf() { entry.recounted(entry.tree, root.len() as u64) } else { entry })
}

/// Applies a table's changes to its tree, and returns the net number of entries added. If a removed range covers a
/// whole subtree, that subtree's entries are not subtracted. Instead, `part` turns the subtree into a `Part` that is
/// freed later.
fn change(
    catalog: &Catalog,
    pages: &mut Edit,
    tree: Tree,
    changes: &TableChanges,
    part: impl Fn(PageId) -> Part,
) -> Result<i64, StoreError> {
    let mut growth = 0;
    for (from, to) in changes.removed().iter() {
        let to = to.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let detached = tree.detach(pages, Bound::Included(from), to)?;
        growth -= detached.entries as i64;
        for root in detached.pages {
            catalog.detach(pages, part(root))?;
        }
        for (len, root) in detached.overflow {
            catalog.detach_overflow(pages, len, root)?;
        }
    }
    for (key, value) in changes.written(&ALL_KEYS) {
        let old = match value {
            Some(value) => insert(pages, tree, key, value)?,
            None => tree.remove(pages, key)?,
        };
        growth += i64::from(value.is_some()) - i64::from(old.is_some());
        if let Some(Stored::Overflow { len, root }) = old {
            catalog.detach_overflow(pages, len, root)?;
        }
    }
    Ok(growth)
}
