//! Reads the entries of a tree in order, from both ends.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::PageId;
use crate::store::collections::small_bytes::SmallBytes;
use crate::store::error::StoreError;
use crate::store::tree::node::{CellValue, Node, OUT_OF_ORDER};
use crate::store::tree::pages::ReadPages;
use crate::store::tree::{Stored, Tree, open};
use bytes::Bytes;
use std::ops::Bound;

/// A position between keys: just before `key`, or just after it. The derived order of the fields is the order of
/// positions.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) struct KeyBoundary {
    pub key: Vec<u8>,
    pub after: bool,
}

impl KeyBoundary {
    /// Converts the bounds of a range to positions between keys. None is the end of the tree.
    pub fn range(from: Bound<&[u8]>, to: Bound<&[u8]>) -> (KeyBoundary, Option<KeyBoundary>) {
        let boundary = |key: &[u8], after| KeyBoundary { key: key.to_vec(), after };
        let from = match from {
            Bound::Unbounded => KeyBoundary::default(),
            Bound::Included(key) => boundary(key, false),
            Bound::Excluded(key) => boundary(key, true),
        };
        let to = match to {
            Bound::Unbounded => None,
            Bound::Included(key) => Some(boundary(key, true)),
            Bound::Excluded(key) => Some(boundary(key, false)),
        };
        (from, to)
    }
}

/// A double-ended cursor over the entries of a tree between two bounds.
///
/// It keeps one leaf in memory, and finds the next one by the separator between them. The tree may therefore change
/// meanwhile: changes beyond the current leaf are seen, and no entry is returned twice.
#[derive(Debug)]
pub(crate) struct TreeCursor {
    tree: Tree,
    from: KeyBoundary,
    /// The upper bound, or None for the end of the tree.
    to: Option<KeyBoundary>,
    leaf: Option<Leaf>,
}

/// A leaf, with the part of its entries that lies within the cursor's range.
#[derive(Debug)]
struct Leaf {
    page: PageId,
    bytes: Bytes,
    from: usize,
    to: usize,
    /// The index of the entry in this leaf at which the cursor's remaining key range begins, in the direction of
    /// reading. That range is updated lazily, so the index may lag behind the entries already returned.
    boundary: usize,
    /// Whether the leaf was loaded for reading forward rather than backward.
    forward: bool,
    /// The boundary to the next leaf in the direction of reading, if there is one.
    border: Option<KeyBoundary>,
    /// Whether the cursor came from another leaf, and has returned nothing from this one yet.
    is_next: bool,
}

/// A key and its value.
pub(crate) type SharedEntry = (SmallBytes, Stored);

impl TreeCursor {
    pub fn new(tree: Tree, from: Bound<&[u8]>, to: Bound<&[u8]>) -> TreeCursor {
        let (from, to) = KeyBoundary::range(from, to);
        TreeCursor { tree, from, to, leaf: None }
    }

    /// Returns the next entry from the front of the cursor's range.
    pub fn next(&mut self, pages: &impl ReadPages) -> Result<Option<SharedEntry>, StoreError> {
        loop {
            if let Some(leaf) = &mut self.leaf
                && leaf.forward
                && leaf.from < leaf.to
            {
                leaf.from += 1;
                return leaf.read(leaf.from - 1).map(Some);
            }
            if !self.find_next(pages)? {
                return Ok(None);
            }
        }
    }

    /// Calls `each` with the cursor's remaining entries, in order, until it returns false. Values are borrowed from
    /// their leaves.
    pub fn visit(
        &mut self,
        pages: &impl ReadPages,
        mut each: impl FnMut(&[u8], CellValue<'_>) -> Result<bool, StoreError>,
    ) -> Result<(), StoreError> {
        let mut key = Vec::new();
        while self.find_next(pages)?
            && let Some(leaf) = &mut self.leaf
        {
            leaf.prefetch();
            let node = open(&leaf.bytes, leaf.page, None)?;
            let prefix = node.prefix();
            prefix.clone_into(&mut key);
            while leaf.from < leaf.to {
                let entry = node.entry(leaf.from).map_err(|damage| damage.at(leaf.page))?;
                leaf.from += 1;
                key.truncate(prefix.len());
                key.extend_from_slice(entry.rest);
                if !each(&key, entry.value)? {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Counts the entries that the cursor has not returned yet. Reads each leaf, but none of its entries.
    pub fn count(mut self, pages: &impl ReadPages) -> Result<u64, StoreError> {
        let mut count = 0;
        while self.find_next(pages)?
            && let Some(leaf) = &mut self.leaf
        {
            count += (leaf.to - leaf.from) as u64;
            leaf.from = leaf.to;
        }
        Ok(count)
    }

    /// Finds the leaf that holds the cursor's next entry. Returns false if no entry remains.
    fn find_next(&mut self, pages: &impl ReadPages) -> Result<bool, StoreError> {
        let mut is_next = false;
        loop {
            if self.leaf.as_ref().is_none_or(|leaf| !leaf.forward) {
                self.move_boundary()?;
                let leaf = self.tree.leaf(pages, &self.from, self.to.as_ref(), true)?;
                self.leaf = Some(Leaf { is_next, ..leaf });
            }
            let Some(leaf) = &mut self.leaf else { return Ok(false) };
            if leaf.from < leaf.to {
                return Ok(true);
            }
            let Some(border) = leaf.border.take() else { return Ok(false) };
            if self.to.as_ref().is_some_and(|to| *to <= border) {
                return Ok(false);
            }
            self.from = border;
            (self.leaf, is_next) = (None, true);
        }
    }

    /// Returns the next entry from the back of the cursor's range.
    pub fn next_back(&mut self, pages: &impl ReadPages) -> Result<Option<SharedEntry>, StoreError> {
        let mut is_next = false;
        loop {
            if self.leaf.as_ref().is_none_or(|leaf| leaf.forward) {
                self.move_boundary()?;
                let leaf = self.tree.leaf(pages, &self.from, self.to.as_ref(), false)?;
                seeded_bug!(LeafEndMissed: leaf = Leaf { to: leaf.to - usize::from(is_next), ..leaf });
                self.leaf = Some(Leaf { is_next, ..leaf });
            }
            let Some(leaf) = &mut self.leaf else { return Ok(None) };
            if leaf.from < leaf.to {
                leaf.to -= 1;
                return leaf.read(leaf.to).map(Some);
            }
            let Some(border) = leaf.border.take() else { return Ok(None) };
            if self.from >= border {
                return Ok(None);
            }
            self.to = Some(border);
            (self.leaf, is_next) = (None, true);
        }
    }

    /// Moves the cursor's bound past the last entry that was returned.
    fn move_boundary(&mut self) -> Result<(), StoreError> {
        let Some(leaf) = &mut self.leaf else { return Ok(()) };
        if leaf.forward && leaf.from > leaf.boundary {
            self.from = KeyBoundary { key: leaf.read(leaf.from - 1)?.0.to_vec(), after: true };
            leaf.boundary = leaf.from;
        } else if !leaf.forward && leaf.to < leaf.boundary {
            self.to = Some(KeyBoundary { key: leaf.read(leaf.to)?.0.to_vec(), after: false });
            leaf.boundary = leaf.to;
        }
        Ok(())
    }

    /// Leaves out all entries below the key.
    pub fn seek(&mut self, key: &[u8]) -> Result<(), StoreError> {
        self.move_boundary()?;
        let from = KeyBoundary { key: key.to_vec(), after: false };
        if from <= self.from {
            return Ok(());
        }
        self.from = from;
        match &mut self.leaf {
            Some(leaf) if leaf.border.as_ref().is_none_or(|border| !leaf.forward || self.from < *border) => {
                let node = open(&leaf.bytes, leaf.page, None)?;
                leaf.from = leaf.from.max(node.before(key, false).map_err(|damage| damage.at(leaf.page))?);
                if leaf.forward {
                    leaf.boundary = leaf.from;
                }
            }
            _ => self.leaf = None,
        }
        Ok(())
    }

    /// Leaves out all entries from the key on.
    pub fn seek_back(&mut self, key: &[u8]) -> Result<(), StoreError> {
        self.move_boundary()?;
        let to = KeyBoundary { key: key.to_vec(), after: false };
        if self.to.as_ref().is_none_or(|own| to < *own) {
            self.to = Some(to);
            self.leaf = None;
        }
        Ok(())
    }
}

impl Leaf {
    /// Brings a leaf that will probably be read whole into the CPU cache.
    #[inline]
    fn prefetch(&mut self) {
        if std::mem::take(&mut self.is_next) {
            // A leaf's entries are not laid out in key order, so a scan would miss the CPU cache at each one. Touching
            // the page in address order first lets the CPU read ahead.
            std::hint::black_box(self.bytes.iter().step_by(64).fold(0, |all, byte| all ^ byte));
        }
    }

    fn read(&mut self, index: usize) -> Result<SharedEntry, StoreError> {
        self.prefetch();
        let entry =
            Node::open(&self.bytes).and_then(|node| node.entry(index)).map_err(|damage| damage.at(self.page))?;
        let key = SmallBytes::joined(entry.prefix, entry.rest, &self.bytes);
        Ok((key, Stored::of(entry.value, &self.bytes)))
    }
}

impl Tree {
    /// The value of the first entry at or after `key`. It is usually in the key's leaf, and then no memory is
    /// allocated.
    pub fn first_from(&self, pages: &impl ReadPages, key: &[u8]) -> Result<Option<Stored>, StoreError> {
        let (page, bytes) = self.leaf_of(pages, |node| node.before(key, true))?;
        let node = open(&bytes, page, None)?;
        let index = node.before(key, false).map_err(|damage| damage.at(page))?;
        if index < node.len() {
            return Ok(Some(Stored::of(node.entry(index).map_err(|damage| damage.at(page))?.value, &bytes)));
        }
        Ok(TreeCursor::new(*self, Bound::Included(key), Bound::Unbounded).next(pages)?.map(|(_, value)| value))
    }

    pub fn last_leaf(&self, pages: &impl ReadPages) -> Result<PageId, StoreError> {
        Ok(self.leaf_of(pages, |node| Ok(node.len()))?.0)
    }

    /// Finds the leaf at which a scan starts: going forward, the first that may have keys after `from`, and going
    /// backward, the last that may have keys before `to`.
    fn leaf(
        &self,
        pages: &impl ReadPages,
        from: &KeyBoundary,
        to: Option<&KeyBoundary>,
        forward: bool,
    ) -> Result<Leaf, StoreError> {
        let mut border = None;
        let end = |node: &Node<'_>| to.map_or(Ok(node.len()), |to| node.before(&to.key, to.after));
        let (page, bytes) = self.leaf_of(pages, |node| {
            let child = if forward { node.before(&from.key, true) } else { end(&node) }?;
            // Find the separator key between this child page and the next child in the direction of reading.
            let adjacent = if forward { Some(child).filter(|at| *at < node.len()) } else { child.checked_sub(1) };
            if let Some(adjacent) = adjacent {
                let separator = KeyBoundary { key: node.entry(adjacent)?.key(), after: false };
                let is_further = if forward { separator > *from } else { to.is_none_or(|to| separator < *to) };
                if !is_further {
                    return Err(OUT_OF_ORDER);
                }
                border = Some(separator);
            }
            Ok(child)
        })?;
        let node = open(&bytes, page, None)?;
        let from = node.before(&from.key, from.after).map_err(|damage| damage.at(page))?;
        let to = end(&node).map_err(|damage| damage.at(page))?;
        let boundary = if forward { from } else { to };
        Ok(Leaf { page, bytes, from, to, boundary, forward, border, is_next: false })
    }
}
