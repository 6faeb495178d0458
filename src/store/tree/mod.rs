//! Ordered maps as B+ trees, and the block maps that hold files and long values.
//!
//! Each table, each sorted run and the catalog is made of such trees. Entries are in the leaves, which are level 0. A
//! branch holds separator keys and one more child than separators. Leaves have no sibling links: a scan finds the next
//! leaf from the root, by its separator. An entry takes at most a quarter of a page, so a longer value is an *overflow*
//! value, of which the leaf holds only the length and the root of a block map (`blocks`). `node` has the page layout.
//!
//! Trees change in place, with no copy on write and no latches. The code sees pages only through `ReadPages` and
//! `PagesMut`. The writer of a shared tree holds the tree lock and collects its changes in an `Edit`, which logs the
//! bytes that differ as one MTR. A split or merge is therefore atomic (S3), and readers are isolated because their view
//! shows the page versions of one LSN. Since each changed byte is logged, operations move as few bytes as possible.
//!
//! - **Insert.** A full page is split, and its parent gets a separator. The split is in the middle, unless the key goes
//!   at either end of the page, so that ordered inserts leave full pages.
//! - **Remove.** An empty page is freed. A page that is at most a quarter full is merged into a sibling, if the result
//!   is at most three quarters full.
//! - **Bulk operations.** `merge` applies sorted changes leaf by leaf, and `builder` creates a tree from the leaves up.
//!   `detach` removes a range by reading only its two edges, and returns the subtrees between them for later freeing.
//!
//! These invariants hold:
//!
//! - A tree is identified by its root, whose page id never changes. A full root moves its contents down to a new child,
//!   and a root with a single child takes over that child's contents.
//! - Only a root may be a leaf without entries, and every branch has a child. A branch with a single child and no key
//!   may remain where pages hold only a few long keys.
//! - Each page carries its table's number and its level. A search checks that the level falls by one, so a damaged tree
//!   causes an error rather than an endless loop.
//! - An operation that fails may leave its pages half changed, so the caller must discard the whole edit.

pub(crate) mod batch;
pub(crate) mod blocks;
pub(crate) mod builder;
pub(crate) mod check;
mod detach;
pub(crate) mod diff;
pub(crate) mod edit;
pub(crate) mod merge;
pub(crate) mod node;
pub(crate) mod pages;
pub(crate) mod range;
mod relocate;
pub(crate) mod rescue;
mod scan_ahead;
pub(crate) mod staged_value;
#[cfg(test)]
mod tests;
pub(crate) mod union;

use crate::base::bugs::seeded_bug;
use crate::base::lsn::PageId;
use crate::store::error::StoreError;
use crate::store::tree::blocks::Blocks;
use crate::store::tree::node::{CellValue, Damage, LEVEL_MAX, Node, NodeEntry, NodePlace};
use crate::store::tree::pages::{PagesMut, ReadPages};
use crate::store::tree::staged_value::StagedValue;
use bytes::Bytes;
use std::sync::Arc;

/// A handle to a tree: the id of its root page.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Tree {
    pub root: PageId,
}

/// A value that was read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Stored {
    /// The value's bytes.
    Inline(Bytes),
    /// The length and block map root of an overflow value. The caller reads and frees its pages.
    Overflow { len: u64, root: PageId },
    /// A value in staged pages, whose transaction has not committed yet. No tree contains it.
    Staged(Arc<StagedValue>),
}

impl Stored {
    /// The bytes of an inline value.
    pub fn inline(&self) -> Option<&[u8]> {
        if let Stored::Inline(bytes) = self { Some(bytes) } else { None }
    }

    /// The block map of a value that is not inline.
    pub fn blocks(&self) -> Option<Blocks> {
        match self {
            Stored::Inline(_) => None,
            Stored::Overflow { len, root } => Some(Blocks { len: *len, root: *root }),
            Stored::Staged(staged) => Some(staged.blocks),
        }
    }

    /// Wraps a value without copying. An inline value keeps its whole page in memory.
    fn of(value: CellValue<'_>, page: &Bytes) -> Stored {
        match value {
            CellValue::Inline(bytes) => Stored::Inline(page.slice_ref(bytes)),
            CellValue::Overflow { len, root } => Stored::Overflow { len, root },
        }
    }

    pub fn as_value(&self) -> CellValue<'_> {
        match self {
            Stored::Inline(bytes) => CellValue::Inline(bytes),
            Stored::Overflow { len, root } => CellValue::Overflow { len: *len, root: *root },
            Stored::Staged(staged) => CellValue::Overflow { len: staged.blocks.len, root: staged.blocks.root },
        }
    }

    /// Like `of`, but copies an inline value, so that its page can be changed in place.
    fn copy(value: CellValue<'_>) -> Stored {
        match value {
            CellValue::Inline(bytes) => Stored::Inline(Bytes::copy_from_slice(bytes)),
            CellValue::Overflow { len, root } => Stored::Overflow { len, root },
        }
    }
}

/// A step from a branch to one of its children.
#[derive(Clone, Copy)]
struct Descent {
    branch: PageId,
    child: usize,
}

/// Opens a page, and checks that its level is one below the parent's level `above`, if that is given.
#[inline]
fn open(bytes: &[u8], page: PageId, above: Option<u8>) -> Result<Node<'_>, StoreError> {
    let node = Node::open(bytes).map_err(|damage| damage.at(page))?;
    if above.is_some_and(|above| above != node.place().level + 1) {
        return Err(Damage("its level is inconsistent with its parent's").at(page));
    }
    Ok(node)
}

impl Tree {
    /// Makes an empty tree at a page that exists.
    pub fn format(pages: &mut impl PagesMut, root: PageId, table: u32) -> Result<Tree, StoreError> {
        let place = NodePlace { table, level: 0, first: PageId(0) };
        node::write(pages.edit(root)?, place, &[], 0).map_err(|damage| damage.at(root))?;
        Ok(Tree { root })
    }

    pub fn get(&self, pages: &impl ReadPages, key: &[u8]) -> Result<Option<Stored>, StoreError> {
        let (page, bytes) = self.leaf_of(pages, |node| node.before(key, true))?;
        let damaged = |damage: Damage| damage.at(page);
        let node = open(&bytes, page, None)?;
        let Ok(index) = node.find(key).map_err(damaged)? else { return Ok(None) };
        Ok(Some(Stored::of(node.entry(index).map_err(damaged)?.value, &bytes)))
    }

    /// Descends to a leaf. `child_of` chooses the child in each branch.
    fn leaf_of(
        &self,
        pages: &impl ReadPages,
        mut child_of: impl FnMut(Node<'_>) -> Result<usize, Damage>,
    ) -> Result<(PageId, Bytes), StoreError> {
        let mut page = self.root;
        let mut above = None;
        loop {
            let kept = pages.kept_branch(page);
            let read = if kept.is_none() { pages.read(page)? } else { Bytes::new() };
            // A search would miss one cache line after another. Prefetch the header, cell pointers and prefix together.
            std::hint::black_box(read.iter().take(512).step_by(64).chain(read.last()).fold(0, |all, byte| all ^ byte));
            let node = open(kept.unwrap_or(&read), page, above)?;
            if node.is_leaf() {
                return Ok((page, read));
            }
            let child = child_of(node).and_then(|child| node.child(child)).map_err(|damage| damage.at(page))?;
            let level = node.place().level;
            if kept.is_none() {
                pages.keep_branch(page, read);
            }
            (page, above) = (child, Some(level));
        }
    }

    /// Returns the path from the root to the leaf that covers `key`, and that leaf.
    fn descend(&self, pages: &impl ReadPages, key: &[u8]) -> Result<(Vec<Descent>, PageId), StoreError> {
        let mut page = self.root;
        let mut above = None;
        let mut path = Vec::with_capacity(8);
        loop {
            let bytes = pages.read(page)?;
            let node = open(&bytes, page, above)?;
            if node.is_leaf() {
                return Ok((path, page));
            }
            let child = node.before(key, true).map_err(|damage| damage.at(page))?;
            path.push(Descent { branch: page, child });
            above = Some(node.place().level);
            page = node.child(child).map_err(|damage| damage.at(page))?;
        }
    }

    /// Inserts a value, and returns the one that it replaces. An inline value must not exceed [`node::inline_max`].
    pub fn insert(
        &self,
        pages: &mut impl PagesMut,
        key: &[u8],
        value: CellValue<'_>,
    ) -> Result<Option<Stored>, StoreError> {
        let key_len_max = node::key_max(pages.page_size());
        if key.len() > key_len_max {
            return Err(StoreError::KeyTooLong { len: key.len(), most: key_len_max });
        }
        debug_assert!(node::fits(pages.page_size(), key, value), "a longer value has overflow pages");
        let (path, leaf) = self.descend(pages, key)?;
        let damaged = |damage: Damage| damage.at(leaf);
        let page = pages.edit(leaf)?;
        let node = Node::open(page).map_err(damaged)?;
        let (index, old) = match node.find(key).map_err(damaged)? {
            Err(index) => (index, None),
            Ok(index) => {
                let old = Stored::copy(node.entry(index).map_err(damaged)?.value);
                if node::replace(page, index, value).map_err(damaged)? {
                    return Ok(Some(old));
                }
                node::remove(page, index..index + 1).map_err(damaged)?;
                (index, Some(old))
            }
        };
        self.put(pages, path, leaf, index, key, value)?;
        Ok(old)
    }

    /// Removes a key, and returns its value.
    pub fn remove(&self, pages: &mut impl PagesMut, key: &[u8]) -> Result<Option<Stored>, StoreError> {
        let (path, leaf) = self.descend(pages, key)?;
        let damaged = |damage: Damage| damage.at(leaf);
        let (index, old) = {
            let bytes = pages.read(leaf)?;
            let node = Node::open(&bytes).map_err(damaged)?;
            let Ok(index) = node.find(key).map_err(damaged)? else { return Ok(None) };
            (index, Stored::copy(node.entry(index).map_err(damaged)?.value))
        };
        node::remove(pages.edit(leaf)?, index..index + 1).map_err(damaged)?;
        self.rebalance(pages, path, leaf)?;
        Ok(Some(old))
    }

    /// Inserts an entry into a page. A full page is split, and its parent gets a new separator.
    fn put(
        &self,
        pages: &mut impl PagesMut,
        mut path: Vec<Descent>,
        page: PageId,
        index: usize,
        key: &[u8],
        value: CellValue<'_>,
    ) -> Result<(), StoreError> {
        if node::insert(pages.edit(page)?, index, key, value).map_err(|damage| damage.at(page))? {
            return Ok(());
        }
        let (page, Descent { branch, child }) = match path.pop() {
            Some(step) => (page, step),
            None => (self.move_down(pages)?, Descent { branch: self.root, child: 0 }),
        };
        let (left, separator, right) = split(pages, page, index, key, value)?;
        node::set_child(pages.edit(branch)?, child, left).map_err(|damage| damage.at(branch))?;
        seeded_bug!(SplitUnnamed: return Ok(()));
        self.put(pages, path, branch, child, &separator, CellValue::Inline(&right.0.to_le_bytes()))
    }

    /// Moves the root's content to a new page, which becomes its only child.
    fn move_down(&self, pages: &mut impl PagesMut) -> Result<PageId, StoreError> {
        let old = pages.read(self.root)?;
        let place = open(&old, self.root, None)?.place();
        if place.level == LEVEL_MAX {
            return Err(Damage("its tree exceeds the maximum height").at(self.root));
        }
        let child = pages.alloc()?;
        pages.edit(child)?.copy_from_slice(&old);
        let place = NodePlace { level: place.level + 1, first: child, ..place };
        node::write(pages.edit(self.root)?, place, &[], 0).map_err(|damage| damage.at(self.root))?;
        Ok(child)
    }

    /// Frees a page if it is empty, or merges it into a sibling if it is nearly empty. Repeats this for its ancestors.
    fn rebalance(&self, pages: &mut impl PagesMut, mut path: Vec<Descent>, mut page: PageId) -> Result<(), StoreError> {
        while let Some(step) = path.pop() {
            let bytes = pages.read(page)?;
            let node = open(&bytes, page, None)?;
            let emptied_child = if node.is_blank() {
                Some(step.child)
            } else if node.used() > pages.page_size() / 4 {
                None
            } else {
                merge(pages, step, page, node)?
            };
            if let Some(child) = emptied_child {
                pages.free(page)?;
                let branch = pages.edit(step.branch)?;
                node::remove_children(branch, child..child + 1).map_err(|damage| damage.at(step.branch))?;
            }
            page = step.branch;
        }
        self.move_up(pages)
    }

    /// Moves the content of the root's only child into the root, as long as it has only one.
    fn move_up(&self, pages: &mut impl PagesMut) -> Result<(), StoreError> {
        loop {
            let bytes = pages.read(self.root)?;
            let root = open(&bytes, self.root, None)?;
            let NodePlace { table, level, first } = root.place();
            if root.is_leaf() || !root.is_empty() {
                return Ok(());
            }
            if root.is_blank() {
                return Tree::format(pages, self.root, table).map(|_| ());
            }
            let child = pages.read(first)?;
            open(&child, first, Some(level))?;
            pages.edit(self.root)?.copy_from_slice(&child);
            pages.free(first)?;
        }
    }
}

/// Splits a full page, and inserts an entry into one of the halves. Returns the left page, the separator and the right
/// page.
///
/// If the key goes at either end of the page, the split is at that end, so that ordered inserts leave full pages.
fn split(
    pages: &mut impl PagesMut,
    page: PageId,
    index: usize,
    key: &[u8],
    value: CellValue<'_>,
) -> Result<(PageId, Vec<u8>, PageId), StoreError> {
    let damaged = |damage: Damage| damage.at(page);
    let old = pages.read(page)?;
    let node = open(&old, page, None)?;
    let len = node.len();
    let place = node.place();
    if len < 2 {
        return Err(Damage("it is full, but has fewer than two entries").at(page));
    }
    let entries = node.entries(0..len).map_err(damaged)?;
    // `at` is the index of the entry at which the page is split. In a leaf, that entry becomes the first of the right
    // page. In a branch, it moves up to the parent.
    let up = usize::from(!node.is_leaf());
    let (at, prefix_max) = match index {
        0 => (1 - up, entries[len - 1].common(key)),
        _ if index == len => (len - 1, entries[0].common(key)),
        _ => (middle(&entries), usize::MAX),
    };
    let separator = match (node.is_leaf(), index == at) {
        (false, _) => entries[at].key(),
        (true, true) => node::separator(key, &entries[at].key()).to_vec(),
        (true, false) => node::separator(&entries[at - 1].key(), &entries[at].key()).to_vec(),
    };
    let first = if node.is_leaf() { PageId(0) } else { node.child(at + 1).map_err(damaged)? };
    let new = pages.alloc()?;
    let (left, right) = if index == 0 { (new, page) } else { (page, new) };
    if index == 0 {
        node::write(pages.edit(new)?, place, &entries[..at], prefix_max).map_err(damaged)?;
        let page = pages.edit(page)?;
        node::remove(page, 0..at + up).map_err(damaged)?;
        node::set_first(page, first).map_err(damaged)?;
    } else {
        node::write(pages.edit(new)?, NodePlace { first, ..place }, &entries[at + up..], prefix_max)
            .map_err(damaged)?;
        node::remove(pages.edit(page)?, at..len).map_err(damaged)?;
    }
    let (half, index) = if index <= at { (left, index) } else { (right, index - at - up) };
    if !node::insert(pages.edit(half)?, index, key, value).map_err(damaged)? {
        return Err(Damage("half of it has no space for an entry").at(page));
    }
    Ok((left, separator, right))
}

/// The index of the entry that splits a page into two halves of about equal size.
fn middle(entries: &[NodeEntry<'_>]) -> usize {
    let all: usize = entries.iter().map(|entry| entry.size(0)).sum();
    let mut before = 0;
    let at = entries.iter().position(|entry| {
        let size = entry.size(0);
        before += size;
        2 * before - size >= all
    });
    at.unwrap_or(0).clamp(1, entries.len() - 1)
}

/// Moves all entries of a page into an adjacent sibling, if one has space. Returns the index of the child that the
/// parent must then remove.
fn merge(pages: &mut impl PagesMut, step: Descent, page: PageId, node: Node<'_>) -> Result<Option<usize>, StoreError> {
    let parent = pages.read(step.branch)?;
    let parent = open(&parent, step.branch, None)?;
    let damaged = |damage: Damage| damage.at(step.branch);
    for neighbor in [step.child.wrapping_sub(1), step.child + 1].into_iter().filter(|at| *at <= parent.len()) {
        let is_left = neighbor < step.child;
        let separator = parent.entry(neighbor.min(step.child)).map_err(damaged)?.key();
        let neighbor = parent.child(neighbor).map_err(damaged)?;
        let damaged = |damage: Damage| damage.at(neighbor);
        let (len, first) = {
            let bytes = pages.read(neighbor)?;
            let other = open(&bytes, neighbor, parent.place().level.into())?;
            if other.used_with(&node, separator.len()) > pages.page_size() / 4 * 3 {
                continue;
            }
            (other.len(), other.place().first)
        };
        let entries = node.entries(0..node.len()).map_err(|damage| damage.at(page))?;
        let mut entries: Vec<_> = entries.iter().map(|entry| (entry.key(), entry.value)).collect();
        // When two branch pages merge, the key that separated them in their parent becomes an entry of the merged page.
        // That entry points to the right page's first child.
        let (left_first, right_first) = if is_left { (first, node.place().first) } else { (node.place().first, first) };
        let between = right_first.0.to_le_bytes();
        if !node.is_leaf() {
            entries.insert(if is_left { 0 } else { entries.len() }, (separator, CellValue::Inline(&between)));
        }
        let to = pages.edit(neighbor)?;
        for (key, value) in entries.iter().rev() {
            if !node::insert(to, if is_left { len } else { 0 }, key, *value).map_err(damaged)? {
                return Err(Damage("it has less free space than its header says").at(neighbor));
            }
        }
        node::set_first(to, left_first).map_err(damaged)?;
        if is_left {
            return Ok(Some(step.child));
        }
        // The entries have moved to the right neighbor. Put that neighbor in the emptied page's position in the parent,
        // so that it also covers the emptied page's keys.
        node::set_child(pages.edit(step.branch)?, step.child, neighbor).map_err(|damage| damage.at(step.branch))?;
        return Ok(Some(step.child + 1));
    }
    Ok(None)
}
