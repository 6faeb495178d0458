//! The catalog's *tree entries*, which map the number of a user table to its tree and entry count. A merge finds trees
//! through them.

use super::{Catalog, TREE};
use crate::base::lsn::PageId;
use crate::store::error::StoreError;
use crate::store::tree::Tree;
use crate::store::tree::merge::TreeEffects;
use crate::store::tree::pages::{PagesMut, ReadPages};
use crate::store::types::{decode_value, internal_key, internal_value};

/// Format 2 stored no entry counts, so the count of a tree from that format starts at this value. Any count of at least
/// half this value is not a real count: it only tracks how much the tree has grown.
const UNCOUNTED: u64 = 1 << 63;

/// The catalog entry that holds a table's tree and entry count. A table that was created in format 2 lacks this entry
/// until a commit in format 3 changes the table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct TreeEntry {
    pub tree: Tree,
    /// The number of entries in the tree, plus removed entries that are not subtracted yet. Removing a key range does
    /// not read its leaves, so its entries are subtracted only when those leaves are freed. This applies only to ranges
    /// that were removed since the count was last reset (in the same `series`).
    count: u64,
    /// The generation of `count`, incremented whenever the count is reset.
    pub series: u32,
}

impl TreeEntry {
    pub fn uncounted(tree: Tree) -> TreeEntry {
        TreeEntry { tree, count: UNCOUNTED, series: 0 }
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<TreeEntry, StoreError> {
        let (root, series, count) = decode_value::<(u64, u32, u64)>(bytes)?;
        Ok(TreeEntry { tree: Tree { root: PageId(root) }, count, series })
    }

    /// Resets the table's entry count, for a `tree` that has exactly `entries` entries.
    pub fn recounted(self, tree: Tree, entries: u64) -> TreeEntry {
        TreeEntry { tree, count: entries, series: self.series.wrapping_add(1) }
    }

    pub fn grown(self, by: i64) -> TreeEntry {
        TreeEntry { count: self.count.checked_add_signed(by).unwrap_or(UNCOUNTED), ..self }
    }

    /// The entry count. None if the tree was created in format 2 and has not been counted since.
    pub fn entries(&self) -> Option<u64> {
        (self.count < UNCOUNTED / 2).then_some(self.count)
    }

    /// Corrects the table's entry count. `then` is an earlier version of this catalog entry, and `count` is the true
    /// count at that time. Returns None if the count has been corrected or reset since.
    pub fn corrected(self, then: TreeEntry, count: u64) -> Option<TreeEntry> {
        let is_same = self.entries().is_none() && self.series == then.series;
        is_same.then(|| TreeEntry { count: self.count.wrapping_sub(then.count).wrapping_add(count), ..self })
    }
}

fn key(table: u32) -> Vec<u8> {
    internal_key::<(u8, u32)>(&(TREE, table))
}

impl Catalog {
    pub fn tree_entry(&self, pages: &impl ReadPages, table: u32) -> Result<Option<TreeEntry>, StoreError> {
        self.get(pages, &key(table))?.map(|bytes| TreeEntry::decode(&bytes)).transpose()
    }

    /// The tree entries of all tables.
    pub fn tree_entries(&self, pages: &impl ReadPages) -> Result<Vec<TreeEntry>, StoreError> {
        let mut found = self.entries(TREE);
        let mut all = Vec::new();
        while let Some((_, value)) = found.next(pages)? {
            all.push(TreeEntry::decode(&self.inline(value)?)?);
        }
        Ok(all)
    }

    /// Writes the catalog entry with a table's tree and entry count.
    pub fn set_tree_entry(&self, pages: &mut impl PagesMut, table: u32, entry: TreeEntry) -> Result<(), StoreError> {
        let fields = (entry.tree.root.0, entry.series, entry.count);
        self.put(pages, &key(table), &internal_value::<(u64, u32, u64)>(&fields))
    }

    /// Records the `effects` of changing a table's tree in the catalog: updates the table's entry count, and lists the
    /// removed or replaced long values for freeing.
    pub fn note_effects(
        &self,
        pages: &mut impl PagesMut,
        table: u32,
        entry: TreeEntry,
        effects: &TreeEffects,
    ) -> Result<(), StoreError> {
        for (len, root) in &effects.overflow {
            self.detach_overflow(pages, *len, *root)?;
        }
        if effects.growth == 0 { Ok(()) } else { self.set_tree_entry(pages, table, entry.grown(effects.growth)) }
    }

    /// Removes a table's tree entry and its sorted runs.
    pub fn remove_tree_entry(&self, pages: &mut impl PagesMut, table: u32) -> Result<(), StoreError> {
        let runs = self.runs(pages, table)?;
        self.remove_runs(pages, &runs)?;
        self.tree.remove(pages, &key(table)).map(drop)
    }
}
