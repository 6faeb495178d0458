//! Builds a tree from sorted entries, from the leaves up.

use crate::base::lsn::PageId;
use crate::store::error::StoreError;
use crate::store::tree::batch::EntryBatch;
use crate::store::tree::node::{CellValue, NodeEntry, NodePlace};
use crate::store::tree::pages::PagesMut;
use crate::store::tree::{Tree, node};

/// Makes a tree of entries in ascending order of their keys. Each page is written once, when it is nine tenths full:
/// full pages would be split by the first inserts. One page of each level is in memory.
pub(crate) struct Builder {
    table: u32,
    /// The page at each level that is being filled, from the leaves up.
    levels: Vec<Level>,
    /// The number of entries so far.
    pub entries: u64,
}

/// A page that is being filled.
#[derive(Default)]
struct Level {
    /// The separator key between this page and the previous one on its level.
    separator: Vec<u8>,
    /// The first child; 0 in a leaf.
    first: PageId,
    entries: EntryBatch,
    /// The bytes that the entries would take in a page without a shared prefix.
    size: usize,
}

impl Builder {
    pub fn new(table: u32) -> Builder {
        Builder { table, levels: vec![Level::default()], entries: 0 }
    }

    /// The highest key so far.
    pub fn last(&self) -> Option<&[u8]> {
        self.levels[0].entries.iter().next_back().map(|(key, _)| key)
    }

    /// Adds an entry. Its key must be above the last one.
    pub fn push(&mut self, pages: &mut impl PagesMut, key: &[u8], value: CellValue<'_>) -> Result<(), StoreError> {
        let key_len_max = node::key_max(pages.page_size());
        if key.len() > key_len_max {
            return Err(StoreError::KeyTooLong { len: key.len(), most: key_len_max });
        }
        if let Some(last) = self.last() {
            if last >= key {
                return Err(node::OUT_OF_ORDER.at(PageId::ROOT));
            }
            if self.levels[0].is_full_with(pages.page_size(), key, value) {
                let separator = node::separator(last, key).to_vec();
                self.write(pages, 0)?;
                self.levels[0].separator = separator;
            }
        }
        self.levels[0].push(key, value);
        self.entries += 1;
        Ok(())
    }

    /// Completes the tree: writes the partly filled last page of each level, and then the root.
    pub fn finish(mut self, pages: &mut impl PagesMut) -> Result<Tree, StoreError> {
        let mut level = 0;
        while level + 1 < self.levels.len() {
            self.write(pages, level)?;
            level += 1;
        }
        let root = pages.alloc()?;
        self.levels[level].write(pages, root, self.table, level)?;
        Ok(Tree { root })
    }

    /// Writes the page that is being filled at `level`, and adds it to its parent.
    fn write(&mut self, pages: &mut impl PagesMut, level: usize) -> Result<(), StoreError> {
        let page = pages.alloc()?;
        let full = std::mem::take(&mut self.levels[level]);
        full.write(pages, page, self.table, level)?;
        if self.levels.len() == level + 1 {
            self.levels.push(Level::default());
        }
        let child = page.0.to_le_bytes();
        let above = &self.levels[level + 1];
        if above.first != PageId(0) && above.is_full_with(pages.page_size(), &full.separator, CellValue::Inline(&child))
        {
            self.write(pages, level + 1)?;
        }
        let above = &mut self.levels[level + 1];
        if above.first == PageId(0) {
            (above.separator, above.first) = (full.separator, page);
        } else {
            above.push(&full.separator, CellValue::Inline(&child));
        }
        Ok(())
    }
}

impl Level {
    fn push(&mut self, key: &[u8], value: CellValue<'_>) {
        self.size += NodeEntry { prefix: &[], rest: key, value }.size(0);
        self.entries.push(key, value);
    }

    /// Whether the page would be too full with one more entry.
    fn is_full_with(&self, page_size: usize, key: &[u8], value: CellValue<'_>) -> bool {
        let entry = NodeEntry { prefix: &[], rest: key, value };
        let Some((first, _)) = self.entries.iter().next() else { return false };
        let prefix = entry.common(first);
        self.size + entry.size(0) - self.entries.len() * prefix > page_size / 10 * 9
    }

    fn write(&self, pages: &mut impl PagesMut, page: PageId, table: u32, level: usize) -> Result<(), StoreError> {
        let place = NodePlace { table, level: level as u8, first: self.first };
        let entries = self.entries.iter().map(|(key, value)| NodeEntry { prefix: &[], rest: key, value });
        let entries: Vec<_> = entries.collect();
        node::write(pages.edit(page)?, place, &entries, usize::MAX).map_err(|damage| damage.at(page))
    }
}
