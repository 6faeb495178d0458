//! Statistics of tables, in bounded time and memory.

use crate::base::clock;
use crate::base::lsn::PageId;
use crate::store::api::read::ReadTable;
use crate::store::api::reader::TableReader;
use crate::store::collections::ranges::ALL_KEYS;
use crate::store::error::StoreError;
use crate::store::transaction::count::buffered_growth;
use crate::store::tree::blocks::pages_of;
use crate::store::tree::node::{Damage, Node};
use crate::store::tree::pages::ReadPages;
use crate::store::tree::{Tree, check};
use crate::store::types::{Key, Value};
use std::time::Duration;

/// The size of a table: see [`ReadTable::stats`]. If the count is incomplete, each number is a lower bound.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct TableStats {
    /// The number of entries.
    pub entries: u64,
    /// Levels of the tree, from its root to its leaves.
    pub depth: u32,
    /// The number of the tree's inner pages, which point to other pages.
    pub branch_pages: u64,
    /// Pages of the tree that hold entries.
    pub leaf_pages: u64,
    /// Pages of long values, which are outside the tree.
    pub overflow_pages: u64,
    /// Total bytes of the branch, leaf and overflow pages. The volume stores six copies of them.
    pub bytes: u64,
    /// Whether everything was counted within the time limit.
    pub is_complete: bool,
}

impl<K: Key, V: Value> ReadTable<K, V> {
    /// Counts the entries and the pages of a table, and takes no longer than `time`. Uncommitted changes are not
    /// counted. Entries in the write buffer are counted, but occupy no pages of the table yet. The pages of the table's
    /// sorted runs are counted as pages of the tree.
    ///
    /// The first half of the time is for the pages of the tree, of which only the branches are read. The second half is
    /// for entries and long values, for which the leaves are read.
    ///
    /// ```
    /// # use quorate::{Store, Table};
    /// # use std::time::Duration;
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let store = Store::temporary()?;
    /// const USERS: Table<u64, &str> = Table::new("users");
    /// store.insert(USERS, 7, "Ada")?.wait()?;
    /// let stats = store.read()?.table(USERS)?.stats(Duration::from_secs(1))?;
    /// assert_eq!((stats.entries, stats.leaf_pages, stats.is_complete), (1, 1, true));
    /// # store.close()?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The table cannot be read.
    pub fn stats(&self, time: Duration) -> Result<TableStats, StoreError> {
        self.reader.stats(time)
    }
}

impl TableReader {
    fn stats(&self, time: Duration) -> Result<TableStats, StoreError> {
        self.note_all_read();
        let begin = clock::now();
        let Some(table) = self.stored else { return Ok(TableStats { is_complete: true, ..TableStats::default() }) };
        let is_over = |share| clock::since(begin).as_secs_f32() >= time.as_secs_f32() * share;
        let mut stats = count(&self.pages, table.tree, is_over)?;
        for tree in table.runs(&self.pages)?.iter().flat_map(|run| run.all_trees()) {
            let of_run = count(&self.pages, tree, is_over)?;
            stats.branch_pages += of_run.branch_pages;
            stats.leaf_pages += of_run.leaf_pages;
            stats.bytes += of_run.bytes;
            stats.is_complete &= of_run.is_complete;
        }
        match buffered_growth(&self.pages, table, &ALL_KEYS, || is_over(1.0))? {
            Some(growth) => stats.entries = stats.entries.saturating_add_signed(growth),
            None => {
                // The entry count must remain a lower bound. So assume that every entry in the write buffer removes a
                // key. If a sorted run has any removals, assume the same of all its entries.
                let layers = table.layers(&self.pages)?.unwrap_or_default();
                let layers = layers.0.iter();
                stats.entries = stats.entries.saturating_sub(layers.map(|layer| u64::from(layer.count)).sum());
                let runs = table.runs(&self.pages)?;
                let removing = runs.iter().filter(|run| run.removed.is_some());
                stats.entries = removing.fold(stats.entries, |left, run| left.saturating_sub(run.entries));
                stats.is_complete = false;
            }
        }
        Ok(stats)
    }
}

/// Counts a tree's pages and entries. `is_over` tells whether a given fraction of the time limit has passed.
fn count(pages: &impl ReadPages, tree: Tree, is_over: impl Fn(f32) -> bool) -> Result<TableStats, StoreError> {
    let mut stats = TableStats { is_complete: true, ..TableStats::default() };
    let root = level(pages, tree.root)?;
    stats.depth = u32::from(root) + 1;
    stats.leaf_pages = u64::from(root == 0);
    let mut branches = if root == 0 { Vec::new() } else { vec![tree.root] };
    while let Some(page) = branches.pop() {
        if is_over(0.5) {
            stats.is_complete = false;
            break;
        }
        let bytes = pages.read(page)?;
        let children = check::below(page, &bytes)?.pages;
        stats.branch_pages += 1;
        match Node::open(&bytes).map(|node| node.place().level) {
            Ok(1) => stats.leaf_pages += children.len() as u64,
            _ => branches.extend(children),
        }
    }
    let mut left = vec![tree.root];
    while let Some(page) = left.pop() {
        if is_over(1.0) {
            stats.is_complete = false;
            break;
        }
        let bytes = pages.read(page)?;
        let below = check::below(page, &bytes)?;
        stats.entries += below.entries;
        stats.overflow_pages += below.overflow.iter().map(|(len, _)| pages_of(pages.page_size(), *len)).sum::<u64>();
        // Push the children in reverse, so that they are visited in key order.
        left.extend(below.pages.into_iter().rev());
    }
    stats.bytes = (stats.branch_pages + stats.leaf_pages + stats.overflow_pages) * pages.page_size() as u64;
    Ok(stats)
}

fn level(pages: &impl ReadPages, page: PageId) -> Result<u8, StoreError> {
    Node::open(&pages.read(page)?).map(|node| node.place().level).map_err(|damage: Damage| damage.at(page))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::tree::blocks::Blocks;
    use crate::store::tree::node;
    use crate::store::tree::pages::PagesMut;
    use crate::store::tree::pages::memory::MemoryPages;
    use std::cell::Cell;

    #[test]
    fn every_page_is_counted_or_the_numbers_are_too_low() {
        let mut pages = MemoryPages::new(4096);
        let root = pages.alloc().unwrap();
        let tree = Tree::format(&mut pages, root, 1).unwrap();
        for entries in [0u64, 1, 30_000] {
            for key in 0..entries {
                let mut value = node::CellValue::Inline(&[7; 40]);
                if key % 5000 == 0 {
                    let mut blocks = Blocks::EMPTY;
                    blocks.write_at(&mut pages, 0, &vec![1; 1 + key as usize * 200]).unwrap();
                    value = node::CellValue::Overflow { len: blocks.len, root: blocks.root };
                }
                if tree.get(&pages, &key.to_be_bytes()).unwrap().is_none() {
                    tree.insert(&mut pages, &key.to_be_bytes(), value).unwrap();
                } else if let node::CellValue::Overflow { root, .. } = value {
                    pages.free(root).unwrap();
                }
            }
            let stats = count(&pages, tree, |_| false).unwrap();
            assert_eq!((stats.entries, stats.is_complete), (entries, true));
            assert_eq!(stats.bytes, 4096 * pages.pages.len() as u64);
            for limit in [0, 1, 10, 300] {
                let steps = Cell::new(0);
                let some = count(&pages, tree, |_| steps.replace(steps.get() + 1) >= limit).unwrap();
                assert!(some.entries <= entries && some.bytes <= stats.bytes, "{some:?}");
                assert_eq!(some == stats, some.is_complete);
            }
        }
    }
}
