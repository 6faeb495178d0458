//! Reads the entries of several trees as those of one, in order, from both ends.

use crate::store::collections::ranges::{self, ByteRange, RangeEnd};
use crate::store::collections::small_bytes::SmallBytes;
use crate::store::error::StoreError;
use crate::store::tree::Stored;
use crate::store::tree::Tree;
use crate::store::tree::node::CellValue;
use crate::store::tree::pages::ReadPages;
use crate::store::tree::range::{SharedEntry, TreeCursor};
use std::cmp::Ordering;
use std::sync::Arc;
use std::sync::atomic::{self, AtomicU64};

#[derive(Clone, Copy)]
pub(crate) enum UnionTree {
    Entries(Tree),
    /// A tree of removed keys, which masks their values in earlier trees.
    Removals(Tree),
}

/// A key, and its value unless it is removed.
pub(crate) type UnionChange = (SmallBytes, Option<Stored>);

/// A cursor over one key range in several trees. If several trees have a key, the last of them determines its value.
pub(crate) enum TreeUnion {
    One(TreeCursor),
    Many(ManyTrees),
}

pub(crate) struct ManyTrees {
    parts: Vec<UnionPart>,
    /// The end of the range, front or back, from which the cursor read last.
    end: RangeEnd,
    /// The trees from which one entry has been read ahead, in the direction of reading (`end`). Each item holds the
    /// first eight bytes of that entry's key, and the tree's index in `parts`. The last item is the tree whose entry is
    /// returned next.
    queue: Vec<(u64, usize)>,
    /// The indexes of the trees that are not in `queue`, except those known to have no entries left. After an entry
    /// was returned, these are the trees that have its key, and the last one gave its value.
    unread: Vec<usize>,
    /// Counts the removed keys that are passed over.
    skipped: Option<Arc<AtomicU64>>,
}

struct UnionPart {
    entries: TreeCursor,
    removes: bool,
    /// The entries that were read ahead from this tree, at the front and at the back of the range.
    peeked: [Option<SharedEntry>; 2],
}

#[inline]
fn next_of(entries: &mut TreeCursor, end: RangeEnd, pages: &impl ReadPages) -> Result<Option<SharedEntry>, StoreError> {
    if end == RangeEnd::Front { entries.next(pages) } else { entries.next_back(pages) }
}

impl ManyTrees {
    fn new(parts: Vec<UnionPart>) -> ManyTrees {
        ManyTrees { unread: (0..parts.len()).collect(), parts, end: RangeEnd::Front, queue: Vec::new(), skipped: None }
    }

    fn empty_queue(&mut self) {
        self.unread.extend(self.queue.drain(..).map(|(_, part)| part));
    }

    /// Compares the peeked keys of two trees in `queue`.
    #[inline]
    fn order(&self, a: (u64, usize), b: (u64, usize)) -> Ordering {
        let key = |part: usize| self.parts[part].peeked[self.end as usize].as_ref().map(|(key, _)| &key[..]);
        self.end.order(a.0.cmp(&b.0).then_with(|| key(a.1).cmp(&key(b.1))))
    }

    #[inline]
    fn enqueue(&mut self, part: usize, pages: &impl ReadPages) -> Result<(), StoreError> {
        let end = self.end;
        let UnionPart { entries, peeked, .. } = &mut self.parts[part];
        if peeked[end as usize].is_none() {
            peeked[end as usize] = next_of(entries, end, pages)?.or_else(|| peeked[end.other() as usize].take());
        }
        let Some((key, _)) = &peeked[end as usize] else { return Ok(()) };
        let new = (ranges::first_word(key), part);
        // Search for the tree's position in the queue from the back, which holds the next entries to return. Most
        // entries come from the largest trees, whose next key is usually close.
        let mut at = self.queue.len();
        self.queue.push(new);
        while at > 0 && self.order(self.queue[at - 1], new).then(part.cmp(&self.queue[at - 1].1)).is_lt() {
            self.queue.swap(at - 1, at);
            at -= 1;
        }
        Ok(())
    }

    fn next(&mut self, end: RangeEnd, pages: &impl ReadPages) -> Result<Option<SharedEntry>, StoreError> {
        while let Some((key, value)) = self.next_change(end, pages)? {
            if let Some(value) = value {
                return Ok(Some((key, value)));
            }
            if let Some(skipped) = &self.skipped {
                skipped.fetch_add(1, atomic::Ordering::Relaxed);
            }
        }
        Ok(None)
    }

    #[inline]
    fn next_change(&mut self, end: RangeEnd, pages: &impl ReadPages) -> Result<Option<UnionChange>, StoreError> {
        if std::mem::replace(&mut self.end, end) != end {
            self.empty_queue();
        }
        while let Some(&part) = self.unread.last() {
            self.enqueue(part, pages)?;
            self.unread.pop();
        }
        let Some(next) = self.queue.pop() else { return Ok(None) };
        while let Some(&(_, replaced)) = self.queue.last().filter(|other| self.order(**other, next).is_eq()) {
            self.queue.pop();
            self.parts[replaced].peeked[end as usize] = None;
            self.unread.push(replaced);
        }
        self.unread.push(next.1);
        let UnionPart { peeked, removes, .. } = &mut self.parts[next.1];
        Ok(peeked[end as usize].take().map(|(key, value)| (key, (!*removes).then_some(value))))
    }
}

impl TreeUnion {
    /// The index of the tree that the last entry came from.
    pub fn last_tree(&self) -> usize {
        if let TreeUnion::Many(trees) = self { trees.unread.last().copied().unwrap_or(0) } else { 0 }
    }

    /// Whether several trees have the key of the last entry.
    pub fn was_repeated(&self) -> bool {
        matches!(self, TreeUnion::Many(trees) if trees.unread.len() > 1)
    }

    pub fn new(mut trees: impl Iterator<Item = UnionTree>, keys: &ByteRange) -> TreeUnion {
        let (from, to) = ranges::bounds(keys);
        let part = |tree| {
            let (UnionTree::Entries(own) | UnionTree::Removals(own)) = tree;
            let removes = matches!(tree, UnionTree::Removals(_));
            UnionPart { entries: TreeCursor::new(own, from, to), removes, peeked: [None, None] }
        };
        match (trees.next(), trees.next()) {
            (Some(UnionTree::Entries(only)), None) => TreeUnion::One(TreeCursor::new(only, from, to)),
            (first, second) => {
                TreeUnion::Many(ManyTrees::new(first.into_iter().chain(second).chain(trees).map(part).collect()))
            }
        }
    }

    /// Adds the removed keys that [`next`](Self::next) passes over to a counter.
    pub fn count_skipped_in(&mut self, counter: Arc<AtomicU64>) {
        if let TreeUnion::Many(trees) = self {
            trees.skipped = Some(counter);
        }
    }

    /// See [`TreeCursor::reads_values`].
    pub fn set_reads_values(&mut self, is_on: bool) {
        match self {
            TreeUnion::One(entries) => entries.reads_values = is_on,
            TreeUnion::Many(trees) => trees.parts.iter_mut().for_each(|part| part.entries.reads_values = is_on),
        }
    }

    /// Takes the lowest remaining key, even if it is removed.
    pub fn next_change(&mut self, pages: &impl ReadPages) -> Result<Option<UnionChange>, StoreError> {
        match self {
            TreeUnion::One(entries) => Ok(entries.next(pages)?.map(|(key, value)| (key, Some(value)))),
            TreeUnion::Many(trees) => trees.next_change(RangeEnd::Front, pages),
        }
    }

    /// Takes the next entry from one end.
    #[inline]
    pub fn next(&mut self, end: RangeEnd, pages: &impl ReadPages) -> Result<Option<SharedEntry>, StoreError> {
        match self {
            TreeUnion::One(entries) => next_of(entries, end, pages),
            TreeUnion::Many(trees) => trees.next(end, pages),
        }
    }

    /// Drops the entries below `key` (at the front) or from `key` on (at the back), without reading them.
    pub fn cut(&mut self, end: RangeEnd, key: &[u8]) -> Result<(), StoreError> {
        let seek = if end == RangeEnd::Front { TreeCursor::seek } else { TreeCursor::seek_back };
        match self {
            TreeUnion::One(entries) => seek(entries, key),
            TreeUnion::Many(trees) => {
                trees.empty_queue();
                for part in &mut trees.parts {
                    for peeked in &mut part.peeked {
                        peeked.take_if(|entry| end.cuts_off(key, &entry.0));
                    }
                    seek(&mut part.entries, key)?;
                }
                Ok(())
            }
        }
    }

    /// Calls `each` with the entries that are left, in order, until it returns false.
    pub fn visit(
        &mut self,
        pages: &impl ReadPages,
        mut each: impl FnMut(&[u8], CellValue<'_>) -> Result<bool, StoreError>,
    ) -> Result<(), StoreError> {
        if let TreeUnion::One(entries) = self {
            return entries.visit(pages, each);
        }
        while let Some((key, value)) = self.next(RangeEnd::Front, pages)?
            && each(&key, value.as_value())?
        {}
        Ok(())
    }
}
