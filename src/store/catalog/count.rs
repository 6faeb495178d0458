//! Compares a table's entry count in the catalog with the number of entries in the table's leaves.

use crate::base::lsn::PageId;
use crate::store::catalog::{Catalog, Part, TreeEntry};
use crate::store::error::StoreError;
use crate::store::tree::pages::ReadPages;
use crate::store::tree::{Tree, check};

/// Counts the entries below some pages, one page at a time.
struct LeafWalk {
    left: Vec<PageId>,
    entries: u64,
}

impl LeafWalk {
    /// Reads one more page of the subtrees being counted. Returns their number of entries once no page is left.
    fn step(&mut self, pages: &impl ReadPages) -> Result<Option<u64>, StoreError> {
        let Some(page) = self.left.pop() else { return Ok(Some(self.entries)) };
        let below = check::below(page, &pages.read(page)?)?;
        self.entries += below.entries;
        self.left.extend(below.pages);
        Ok(None)
    }
}

/// Finds the subtrees that hold a table's removed ranges and are not freed yet. The table's entry count still includes
/// their entries.
fn unfreed(pages: &impl ReadPages, catalog: Catalog, table: u32, series: u32) -> Result<LeafWalk, StoreError> {
    let mut left = Vec::new();
    for part in catalog.unused(pages)? {
        if let Part::Range { series: own, root } = part
            && own == series
            && check::below(root, &pages.read(root)?)?.table == table
        {
            left.push(root);
        }
    }
    Ok(LeafWalk { left, entries: 0 })
}

/// Fails unless the catalog's count for a table matches its tree.
pub(crate) fn check_count(
    pages: &impl ReadPages,
    catalog: Catalog,
    table: u32,
    tree: Tree,
    entries: u64,
) -> Result<(), StoreError> {
    let Some(entry) = catalog.tree_entry(pages, table)? else { return Ok(()) };
    let mut walk = unfreed(pages, catalog, table, entry.series)?;
    while walk.step(pages)?.is_none() {}
    let is_correct = entry.tree == tree && entry.entries().is_none_or(|count| count == entries + walk.entries);
    if !is_correct {
        let what = "the catalog has a different entry count for its table";
        return Err(StoreError::Damaged { page: tree.root, what });
    }
    Ok(())
}

/// Computes the entry count that the catalog should have for a table. Returns None if `is_over` becomes true before all
/// leaves are read.
pub(crate) fn true_count(
    pages: &impl ReadPages,
    catalog: Catalog,
    table: u32,
    entry: TreeEntry,
    is_over: impl Fn() -> bool,
) -> Result<Option<u64>, StoreError> {
    let mut walk = unfreed(pages, catalog, table, entry.series)?;
    walk.left.push(entry.tree.root);
    while !is_over() {
        if let Some(entries) = walk.step(pages)? {
            return Ok(Some(entries));
        }
    }
    Ok(None)
}

/// Returns a table's true number of entries. The catalog's count, `entries`, still includes removed ranges that are not
/// freed yet. Reads either those ranges or the table's tree, whichever is smaller.
pub(crate) fn without_unfreed(
    pages: &impl ReadPages,
    catalog: Catalog,
    table: u32,
    tree: Tree,
    series: u32,
    entries: u64,
) -> Result<u64, StoreError> {
    let mut removed = unfreed(pages, catalog, table, series)?;
    let mut left = LeafWalk { left: vec![tree.root], entries: 0 };
    loop {
        if let Some(removed) = removed.step(pages)? {
            return Ok(entries.saturating_sub(removed));
        }
        if let Some(entries) = left.step(pages)? {
            return Ok(entries);
        }
    }
}
