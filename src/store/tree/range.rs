//! Reads the entries of a tree in order, from both ends.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::PageId;
use crate::store::collections::ranges::RangeEnd;
use crate::store::collections::small_bytes::SmallBytes;
use crate::store::error::StoreError;
use crate::store::tree::blocks::{self, Blocks};
use crate::store::tree::node::{CellValue, Node, OUT_OF_ORDER};
use crate::store::tree::pages::ReadPages;
use crate::store::tree::scan_ahead::ScanAhead;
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
    /// Whether the caller reads the long values, so that they are read ahead like the leaves.
    pub reads_values: bool,
    leaves: ScanAhead,
    values: ScanAhead,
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
        let (leaves, values) = Default::default();
        TreeCursor { tree, from, to, leaf: None, reads_values: false, leaves, values }
    }

    /// Returns the next entry from the front of the cursor's range.
    pub fn next(&mut self, pages: &impl ReadPages) -> Result<Option<SharedEntry>, StoreError> {
        loop {
            if let Some(leaf) = &mut self.leaf
                && leaf.forward
                && leaf.from < leaf.to
            {
                let entry = leaf.read(leaf.from)?;
                if self.reads_values && matches!(entry.1, Stored::Overflow { .. }) {
                    leaf.read_values_ahead(pages, &mut self.values);
                }
                leaf.from += 1;
                return Ok(Some(entry));
            }
            if !self.find_next(pages)? {
                return Ok(None);
            }
        }
    }

    /// Takes the next entry from one end if it is in the current leaf, and has its value there. Otherwise the caller must ask
    /// `next` or `next_back`.
    #[inline]
    pub fn next_in_leaf(&mut self, end: RangeEnd) -> Option<(SmallBytes, Bytes)> {
        let leaf = self.leaf.as_mut().filter(|leaf| leaf.forward == (end == RangeEnd::Front))?;
        let mut left = leaf.from..leaf.to;
        let entry = Node::open(&leaf.bytes).ok()?.entry(end.next(&mut left)?).ok()?;
        let CellValue::Inline(value) = entry.value else { return None };
        (leaf.from, leaf.to) = (left.start, left.end);
        let value = leaf.bytes.slice_ref(value);
        Some((SmallBytes::joined(entry.prefix, entry.rest, &leaf.bytes), value))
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
                if self.reads_values && matches!(entry.value, CellValue::Overflow { .. }) {
                    leaf.read_values_ahead(pages, &mut self.values);
                }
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
                self.leaf = Some(self.load(pages, true, is_next)?);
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
                let leaf = self.load(pages, false, is_next)?;
                seeded_bug!(LeafEndMissed: leaf = Leaf { to: leaf.to - usize::from(is_next), ..leaf });
                self.leaf = Some(leaf);
            }
            let Some(leaf) = &mut self.leaf else { return Ok(None) };
            if leaf.from < leaf.to {
                let entry = leaf.read(leaf.to - 1)?;
                if self.reads_values && matches!(entry.1, Stored::Overflow { .. }) {
                    leaf.read_values_ahead(pages, &mut self.values);
                }
                leaf.to -= 1;
                return Ok(Some(entry));
            }
            let Some(border) = leaf.border.take() else { return Ok(None) };
            if self.from >= border {
                return Ok(None);
            }
            self.to = Some(border);
            (self.leaf, is_next) = (None, true);
        }
    }

    /// Reads the leaf at one end of the remaining range. `is_next` tells that the cursor has just left its neighbor.
    fn load(&mut self, pages: &impl ReadPages, forward: bool, is_next: bool) -> Result<Leaf, StoreError> {
        self.move_boundary()?;
        let TreeCursor { tree, from, to, leaves, .. } = self;
        if is_next {
            leaves.step(pages.read_ahead_max(), |count| tree.prefetch_leaves(pages, from, to.as_ref(), forward, count));
        } else {
            (self.leaves, self.values) = Default::default();
        }
        Ok(Leaf { is_next, ..self.tree.leaf(pages, &self.from, self.to.as_ref(), forward)? })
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

    /// Goes on to the long value of the next entry, and prefetches it with some later ones if that is due.
    fn read_values_ahead(&self, pages: &impl ReadPages, scan: &mut ScanAhead) {
        let end = if self.forward { RangeEnd::Front } else { RangeEnd::Back };
        scan.step(pages.read_ahead_max(), |count| {
            let (mut left, node) = (self.from..self.to, Node::open(&self.bytes).ok());
            let entries = std::iter::from_fn(|| node.as_ref()?.entry(end.next(&mut left)?).ok());
            let values = entries.filter_map(|entry| match entry.value {
                CellValue::Overflow { len, root } => Some(Blocks { len, root }),
                CellValue::Inline(_) => None,
            });
            blocks::prefetch_values(pages, values.take(count))
        });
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

    /// Prefetches up to `count` leaves from one end of a range, as far as they have the same parent. Returns their number.
    /// Errors are left to the reads of the leaves.
    fn prefetch_leaves(
        &self,
        pages: &impl ReadPages,
        from: &KeyBoundary,
        to: Option<&KeyBoundary>,
        forward: bool,
        count: usize,
    ) -> usize {
        let mut prefetched = 0;
        drop(self.leaf_of(pages, |node| {
            let first = node.before(&from.key, true)?;
            let last = to.map_or(Ok(node.len()), |to| node.before(&to.key, to.after))?;
            if node.place().level == 1 {
                let (low, high) = ((last + 1).saturating_sub(count), first + count - 1);
                let children = if forward { first..=last.min(high) } else { first.max(low)..=last };
                let leaves = Vec::from_iter(children.filter_map(|child| node.child(child).ok()));
                pages.prefetch(&leaves);
                prefetched = leaves.len();
            }
            Ok(if forward { first } else { last })
        }));
        prefetched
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
