//! Compares two states of a tree.

use crate::base::lsn::PageId;
use crate::error::ReadError;
use crate::store::collections::ranges::ByteRange;
use crate::store::error::StoreError;
use crate::store::tree::node::{CellValue, Damage, Node, NodeEntry};
use crate::store::tree::pages::ReadPages;
use crate::store::tree::{Stored, Tree, node, open};
use bytes::Bytes;
use std::cmp::Ordering;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

/// A key whose value differs between two states.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ChangedKey {
    pub key: Vec<u8>,
    /// The old value, or None if the key was added.
    pub old: Option<Stored>,
    /// The new value, or None if the key was removed.
    pub new: Option<Stored>,
}

/// The keys from `from` up to but excluding `to`. The default is all keys.
#[derive(Clone, Default, Debug)]
pub(crate) struct KeySpan {
    pub from: Vec<u8>,
    pub to: Option<Vec<u8>>,
}

impl KeySpan {
    pub fn of((from, to): ByteRange) -> KeySpan {
        KeySpan { from, to }
    }
}

/// The keys whose values differ between two states of a tree, in order.
///
/// Subtrees without a changed page are skipped, so the time depends on the size of the change and not on the size of
/// the tree. Memory holds only two leaves, the ids of the changed pages, and the ids of their ancestors.
#[derive(Debug)]
pub(crate) struct Diff {
    tree: Tree,
    /// The pages that have changed.
    changed: Arc<BTreeSet<PageId>>,
    /// The branch pages of the tree that may have a changed page below them.
    above: BTreeSet<PageId>,
    /// The exclusive upper bound of the comparison.
    to: Option<Vec<u8>>,
    /// The key at which the comparison continues. None once it is finished.
    from: Option<Vec<u8>>,
    /// The changes that were found, and not returned yet.
    found: VecDeque<ChangedKey>,
}

impl Diff {
    /// Starts comparing two states of a tree over all keys.
    #[cfg(test)]
    pub fn new(
        tree: Tree,
        new: &impl ReadPages,
        changed: impl IntoIterator<Item = PageId>,
    ) -> Result<Diff, StoreError> {
        Diff::within(tree, new, Arc::new(changed.into_iter().collect()), &KeySpan::default())
    }

    /// Compares the range `keys`. `changed` must contain all pages that differ between the states, and may contain
    /// pages of other trees.
    ///
    /// Reads either the branch pages that cover the range, or the changed pages. It picks the smaller set.
    pub fn within(
        tree: Tree,
        new: &impl ReadPages,
        changed: Arc<BTreeSet<PageId>>,
        keys: &KeySpan,
    ) -> Result<Diff, StoreError> {
        let above = match branches_over(tree, new, keys, changed.len())? {
            Some(branches) => branches,
            None => branches_above(tree, new, &changed)?,
        };
        Ok(Diff { tree, changed, above, to: keys.to.clone(), from: Some(keys.from.clone()), found: VecDeque::new() })
    }

    fn is_beyond(&self, key: &[u8]) -> bool {
        self.to.as_deref().is_some_and(|to| key >= to)
    }

    /// The next key that differs.
    pub fn next(&mut self, old: &impl ReadPages, new: &impl ReadPages) -> Result<Option<ChangedKey>, StoreError> {
        loop {
            if let Some(change) = self.found.pop_front() {
                return Ok(Some(change));
            }
            let Some(from) = self.from.take().filter(|from| !self.is_beyond(from)) else { return Ok(None) };
            self.from = self.compare(old, new, from)?;
        }
    }

    /// Skips unchanged subtrees from `from` on, and compares the next leaves. Returns the key at which to continue.
    fn compare(
        &mut self,
        old: &impl ReadPages,
        new: &impl ReadPages,
        mut from: Vec<u8>,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let mut old = Subtree::root(self.tree, old)?;
        let mut new = Subtree::root(self.tree, new)?;
        while self.may_differ(old.page, new.page) && !self.is_beyond(&from) {
            match old.level.cmp(&new.level) {
                Ordering::Greater => old.descend(&from)?,
                Ordering::Less => new.descend(&from)?,
                Ordering::Equal if old.level > 0 => self.descend(&mut old, &mut new, &mut from)?,
                Ordering::Equal => {
                    let end = old.end.iter().chain(&new.end).chain(&self.to).min().map(|end| &end[..]);
                    let old_bytes = old.pages.read(old.page)?;
                    let new_bytes = new.pages.read(new.page)?;
                    let old = entries(&old_bytes, &from, end).map_err(|damage| damage.at(old.page))?;
                    let new = entries(&new_bytes, &from, end).map_err(|damage| damage.at(new.page))?;
                    self.found.extend(changes((&old, &old_bytes), (&new, &new_bytes), &self.changed));
                    break;
                }
            }
        }
        Ok(old.end.into_iter().chain(new.end).min())
    }

    fn may_differ(&self, old: PageId, new: PageId) -> bool {
        old != new || self.changed.contains(&old) || self.above.contains(&old)
    }

    /// Descends, in the old and the new tree, to the first child pages at or after the key `from` that may differ.
    /// Advances `from` past the unchanged children.
    fn descend(
        &self,
        old: &mut Subtree<'_, impl ReadPages>,
        new: &mut Subtree<'_, impl ReadPages>,
        from: &mut Vec<u8>,
    ) -> Result<(), StoreError> {
        let old_bytes = old.pages.read(old.page)?;
        let new_bytes = new.pages.read(new.page)?;
        let old_node = old.open(&old_bytes)?;
        let new_node = new.open(&new_bytes)?;
        let damaged = |damage: Damage| damage.at(new.page);
        let mut old_child = old_node.before(from, true).map_err(damaged)?;
        let mut new_child = new_node.before(from, true).map_err(damaged)?;
        while old_child < old_node.len() && new_child < new_node.len() {
            let child = new_node.child(new_child).map_err(damaged)?;
            if self.may_differ(old_node.child(old_child).map_err(damaged)?, child) {
                break;
            }
            let separator = new_node.entry(new_child).map_err(damaged)?;
            if old_node.entry(old_child).map_err(damaged)?.order(&separator).is_ne() {
                break;
            }
            *from = separator.key();
            (old_child, new_child) = (old_child + 1, new_child + 1);
        }
        old.enter(&old_node, old_child, from)?;
        new.enter(&new_node, new_child, from)
    }
}

/// The branch pages of the tree that are ancestors of a changed page.
fn branches_above(
    tree: Tree,
    pages: &impl ReadPages,
    changed: &BTreeSet<PageId>,
) -> Result<BTreeSet<PageId>, StoreError> {
    let table = open(&pages.read(tree.root)?, tree.root, None)?.place().table;
    let mut above = BTreeSet::new();
    for page in changed {
        let Some(key) = key_below(pages, *page, table)? else { continue };
        let (path, leaf) = tree.descend(pages, &key)?;
        let path: Vec<_> = path.iter().map(|step| step.branch).chain([leaf]).collect();
        // Search the tree for one of the changed page's keys. If that search does not pass through the page, the page
        // is no longer in the tree.
        if let Some(depth) = path.iter().position(|on_path| on_path == page) {
            above.extend(&path[..depth]);
        }
    }
    Ok(above)
}

/// The tree's branch pages that cover part of the range `keys`. None if there are too many: the limit is
/// `branches_max`, plus one for each level of the tree.
fn branches_over(
    tree: Tree,
    pages: &impl ReadPages,
    keys: &KeySpan,
    branches_max: usize,
) -> Result<Option<BTreeSet<PageId>>, StoreError> {
    let height = open(&pages.read(tree.root)?, tree.root, None)?.place().level;
    let mut left = if height > 0 { vec![(tree.root, None)] } else { Vec::new() };
    let mut count = left.len();
    let mut branches = BTreeSet::new();
    while let Some((page, parent_level)) = left.pop() {
        branches.insert(page);
        let bytes = pages.read(page)?;
        let node = open(&bytes, page, parent_level)?;
        let level = node.place().level;
        if level < 2 {
            continue;
        }
        let damaged = |damage: Damage| damage.at(page);
        let first = node.before(&keys.from, true).map_err(damaged)?;
        let last = keys.to.as_ref().map_or(Ok(node.len()), |to| node.before(to, false)).map_err(damaged)?;
        count += (first..=last).count();
        if count > branches_max + usize::from(height) {
            return Ok(None);
        }
        for child in first..=last {
            left.push((node.child(child).map_err(damaged)?, Some(level)));
        }
    }
    Ok(Some(branches))
}

/// Returns any key that is stored in `page` or in a page below it. None if the page does not exist or does not belong
/// to the table.
pub(super) fn key_below(pages: &impl ReadPages, mut page: PageId, table: u32) -> Result<Option<Vec<u8>>, StoreError> {
    let mut above = None;
    loop {
        let bytes = match pages.read(page) {
            // The page was freed. Its parent has then changed too, so this page can be ignored.
            Err(StoreError::Read(ReadError::NoSuchPage(_))) => return Ok(None),
            bytes => bytes?,
        };
        // Ignore a page that is not a valid tree page: it may hold arbitrary data, even if it starts like one.
        let Ok(node) = open(&bytes, page, above) else { return Ok(None) };
        let place = node.place();
        if place.table != table || node.is_blank() {
            return Ok(None);
        }
        if !node.is_empty() {
            return Ok(node.entry(0).ok().map(|entry| entry.key()));
        }
        (page, above) = (place.first, Some(place.level));
    }
}

/// A subtree in one of the two compared states. Its key range includes the next key to compare.
struct Subtree<'a, P> {
    pages: &'a P,
    page: PageId,
    level: u8,
    /// The first key after the subtree, or None at the end of the tree.
    end: Option<Vec<u8>>,
}

impl<P: ReadPages> Subtree<'_, P> {
    fn root(tree: Tree, pages: &P) -> Result<Subtree<'_, P>, StoreError> {
        let level = open(&pages.read(tree.root)?, tree.root, None)?.place().level;
        Ok(Subtree { pages, page: tree.root, level, end: None })
    }

    fn open<'a>(&self, bytes: &'a [u8]) -> Result<Node<'a>, StoreError> {
        open(bytes, self.page, Some(self.level + 1))
    }

    /// Descends to the child page whose range includes `key`.
    fn descend(&mut self, key: &[u8]) -> Result<(), StoreError> {
        let bytes = self.pages.read(self.page)?;
        let node = self.open(&bytes)?;
        let child = node.before(key, true).map_err(|damage| damage.at(self.page))?;
        self.enter(&node, child, key)
    }

    /// Descends to the child page at index `child`, whose range must include `key`.
    fn enter(&mut self, node: &Node<'_>, child: usize, key: &[u8]) -> Result<(), StoreError> {
        let damaged = |damage: Damage| damage.at(self.page);
        if child < node.len() {
            let end = node.entry(child).map_err(damaged)?.key();
            if &end[..] <= key {
                return Err(node::OUT_OF_ORDER.at(self.page));
            }
            self.end = Some(end);
        }
        (self.page, self.level) = (node.child(child).map_err(damaged)?, self.level - 1);
        Ok(())
    }
}

/// A leaf's entries from one key to another.
fn entries<'a>(leaf: &'a [u8], from: &[u8], to: Option<&[u8]>) -> Result<Vec<NodeEntry<'a>>, Damage> {
    let node = Node::open(leaf)?;
    let to = to.map_or(Ok(node.len()), |to| node.before(to, false))?;
    node.entries(node.before(from, false)?..to)
}

/// The differences between two lists of entries. Each list is passed with the leaf page that holds it. A long value
/// also counts as different if its first page has changed, because page ids are reused.
fn changes(
    old: (&[NodeEntry<'_>], &Bytes),
    new: (&[NodeEntry<'_>], &Bytes),
    changed: &BTreeSet<PageId>,
) -> Vec<ChangedKey> {
    let mut old_entries = old.0.iter().peekable();
    let mut new_entries = new.0.iter().peekable();
    let mut changes = Vec::new();
    loop {
        let order = match (old_entries.peek(), new_entries.peek()) {
            (Some(old), Some(new)) => old.order(new),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (None, None) => return changes,
        };
        let before = if order.is_le() { old_entries.next() } else { None };
        let after = if order.is_ge() { new_entries.next() } else { None };
        let is_rewritten =
            matches!(after, Some(NodeEntry { value: CellValue::Overflow { root, .. }, .. }) if changed.contains(root));
        if is_rewritten || before.map(|entry| entry.value) != after.map(|entry| entry.value) {
            changes.push(ChangedKey {
                key: before.or(after).map(NodeEntry::key).unwrap_or_default(),
                old: before.map(|entry| Stored::of(entry.value, old.1)),
                new: after.map(|entry| Stored::of(entry.value, new.1)),
            });
        }
    }
}
