//! Puts many changes into a tree, leaf by leaf.

use crate::base::lsn::PageId;
use crate::store::collections::small_bytes::SmallBytes;
use crate::store::error::StoreError;
use crate::store::tree::node::{CellValue, Damage, Node, NodeEntry};
use crate::store::tree::pages::{PagesMut, ReadPages};
use crate::store::tree::{Descent, Tree, node, open};

/// A key, and its new inline value. None removes the key.
pub(crate) type KeyChange<'a> = (&'a [u8], Option<&'a [u8]>);

/// The side effects of changes to a tree.
#[derive(Default, Debug)]
pub(crate) struct TreeEffects {
    /// The tree's net gain in entries.
    pub growth: i64,
    /// The lengths and roots of the overflow values that were removed or replaced. The caller frees them.
    pub overflow: Vec<(u64, PageId)>,
    /// The approximate number of bytes that the changes to the tree add to the log.
    pub logged: usize,
}

impl TreeEffects {
    pub fn lose(&mut self, value: CellValue<'_>) {
        self.growth -= 1;
        if let CellValue::Overflow { len, root } = value {
            self.overflow.push((len, root));
        }
    }
}

/// The path to the leaf that covers a key.
pub(crate) struct LeafPath {
    pub(super) steps: Vec<Descent>,
    pub leaf: PageId,
    /// The lowest key beyond the leaf, or None for the last leaf.
    pub end: Option<Vec<u8>>,
}

impl LeafPath {
    /// Whether `key` belongs in this leaf. `key` must not be less than the key that was used to find the leaf.
    pub fn covers(&self, key: &[u8]) -> bool {
        self.end.as_deref().is_none_or(|end| key < end)
    }
}

/// The number of these keys that a leaf has.
pub(crate) fn count_in_leaf(pages: &impl ReadPages, leaf: PageId, keys: &[SmallBytes]) -> Result<i64, StoreError> {
    let bytes = pages.read(leaf)?;
    let node = open(&bytes, leaf, Some(1))?;
    keys.iter().map(|key| Ok(i64::from(node.find(key).map_err(|damage| damage.at(leaf))?.is_ok()))).sum()
}

impl Tree {
    /// Finds the path to the leaf that covers `key`. No leaf is read, unless it is the root.
    pub fn path_to(&self, pages: &impl ReadPages, key: &[u8]) -> Result<LeafPath, StoreError> {
        let mut path = LeafPath { steps: Vec::new(), leaf: self.root, end: None };
        let mut above = None;
        while above != Some(1) {
            let branch = path.leaf;
            let damaged = |damage: Damage| damage.at(branch);
            let bytes = pages.read(branch)?;
            let node = open(&bytes, branch, above)?;
            if node.is_leaf() {
                break;
            }
            let child = node.before(key, true).map_err(damaged)?;
            if child < node.len() {
                path.end = Some(node.entry(child).map_err(damaged)?.key());
            }
            path.steps.push(Descent { branch, child });
            path.leaf = node.child(child).map_err(damaged)?;
            above = Some(node.place().level);
        }
        if path.covers(key) { Ok(path) } else { Err(node::OUT_OF_ORDER.at(self.root)) }
    }

    /// Applies the leading `changes` that belong to one leaf, and returns their number. The keys must ascend.
    pub fn change_leaf(
        &self,
        pages: &mut impl PagesMut,
        changes: &[KeyChange<'_>],
        effects: &mut TreeEffects,
    ) -> Result<usize, StoreError> {
        let Some((first, _)) = changes.first() else { return Ok(0) };
        let path = self.path_to(pages, first)?;
        let changes = &changes[..changes.partition_point(|(key, _)| path.covers(key))];
        let page = pages.edit(path.leaf)?;
        open(page, path.leaf, Some(1))?;
        let growth = effects.growth;
        let done = change_in_place(page, changes, effects).map_err(|damage| damage.at(path.leaf))?;
        if done < changes.len() {
            self.split_for(pages, &path, &changes[done..], effects)?;
        } else if effects.growth < growth || changes.iter().any(|(_, value)| value.is_none()) {
            self.rebalance(pages, path.steps, path.leaf)?;
        }
        Ok(changes.len())
    }

    /// Applies `changes` to a full leaf, splitting it into as many leaves as necessary. The first change must be an
    /// insert.
    fn split_for(
        &self,
        pages: &mut impl PagesMut,
        path: &LeafPath,
        changes: &[KeyChange<'_>],
        effects: &mut TreeEffects,
    ) -> Result<(), StoreError> {
        let leaf = if path.steps.is_empty() { self.move_down(pages)? } else { path.leaf };
        let damaged = |damage: Damage| damage.at(leaf);
        let old = pages.read(leaf)?;
        let node = open(&old, leaf, None)?;
        let is_append = node.find(changes[0].0).map_err(damaged)? == Err(node.len());
        let entries = with_changes(node, changes, effects).map_err(damaged)?;
        // If all new keys come after the leaf's last key, the leaf stays as it is, and the new leaves are filled
        // completely.
        let mut from = if is_append { node.len() } else { 0 };
        for len in part_lens(&entries[from..], pages.page_size(), is_append) {
            let part = &entries[from..from + len];
            let id = if from == 0 { leaf } else { pages.alloc()? };
            let page = pages.edit(id)?;
            page.fill(0);
            node::write(page, node.place(), part, usize::MAX).map_err(damaged)?;
            effects.logged += Node::open(page).map_err(damaged)?.used();
            if let Some(before) = entries[..from].last() {
                let first = part[0].key();
                self.add_leaf(pages, node::separator(&before.key(), &first), id)?;
            }
            from += len;
        }
        Ok(())
    }

    /// Inserts a new leaf into its parent.
    fn add_leaf(&self, pages: &mut impl PagesMut, separator: &[u8], leaf: PageId) -> Result<(), StoreError> {
        let mut steps = self.path_to(pages, separator)?.steps;
        let Descent { branch, child } = steps.pop().ok_or(Damage("it should be a branch").at(self.root))?;
        self.put(pages, steps, branch, child, separator, CellValue::Inline(&leaf.0.to_le_bytes()))
    }
}

/// Applies changes to a leaf until an insert does not fit, and returns how many were applied. If that insert replaces
/// an entry, the old entry has already been removed.
fn change_in_place(page: &mut [u8], changes: &[KeyChange<'_>], effects: &mut TreeEffects) -> Result<usize, Damage> {
    // Add an estimate of the log bytes for a record header and for the pointers to entries that move within the page.
    effects.logged += 400;
    for (done, (key, value)) in changes.iter().enumerate() {
        let node = Node::open(page)?;
        let found = node.find(key)?;
        let (Ok(index) | Err(index)) = found;
        let mut is_written = false;
        if found.is_ok() {
            effects.lose(node.entry(index)?.value);
            if let Some(value) = value {
                is_written = node::replace(page, index, CellValue::Inline(value))?;
            }
            if !is_written {
                node::remove(page, index..index + 1)?;
            }
        }
        let Some(value) = value else { continue };
        if !is_written && !node::insert(page, index, key, CellValue::Inline(value))? {
            return Ok(done);
        }
        effects.growth += 1;
        effects.logged += key.len() + value.len();
    }
    Ok(changes.len())
}

/// The entries of a leaf after changes.
fn with_changes<'a>(
    node: Node<'a>,
    changes: &[KeyChange<'a>],
    effects: &mut TreeEffects,
) -> Result<Vec<NodeEntry<'a>>, Damage> {
    let mut entries = Vec::with_capacity(node.len() + changes.len());
    let mut taken = 0;
    for (key, value) in changes {
        let found = node.find(key)?;
        let (Ok(index) | Err(index)) = found;
        for unchanged in taken..index {
            entries.push(node.entry(unchanged)?);
        }
        taken = index + usize::from(found.is_ok());
        if found.is_ok() {
            effects.lose(node.entry(index)?.value);
        }
        if let Some(value) = value {
            entries.push(NodeEntry { prefix: &[], rest: key, value: CellValue::Inline(value) });
            effects.growth += 1;
        }
    }
    entries.extend(node.entries(taken..node.len())?);
    Ok(entries)
}

/// Divides `entries` among leaves, and returns how many each leaf gets. With `full`, the leaves are filled completely.
/// Otherwise they are about equally full, and at most nine tenths.
fn part_lens(entries: &[NodeEntry<'_>], page_size: usize, full: bool) -> Vec<usize> {
    let prefix = entries.first().zip(entries.last()).map_or(0, |(first, last)| first.common(&last.key()));
    let capacity = page_size - node::HEADER - prefix;
    let mut left: usize = entries.iter().map(|entry| entry.size(prefix)).sum();
    let mut lens = Vec::new();
    let mut rest = entries;
    while !rest.is_empty() {
        let wanted = if full { capacity } else { left / left.div_ceil(capacity / 10 * 9) };
        let mut size = 0;
        let takes = |entry: &&NodeEntry<'_>| {
            let fits = size < wanted && size + entry.size(prefix) <= capacity;
            size += if fits { entry.size(prefix) } else { 0 };
            fits
        };
        let len = rest.iter().take_while(takes).count().max(1);
        lens.push(len);
        left -= size;
        rest = &rest[len..];
    }
    lens
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::tree::Stored;
    use crate::store::tree::pages::memory::MemoryPages;
    use crate::store::tree::range::TreeCursor;
    use proptest::prelude::*;
    use std::collections::BTreeMap;
    use std::ops::Bound;

    fn merge(tree: Tree, pages: &mut MemoryPages, changes: &BTreeMap<Vec<u8>, Option<Vec<u8>>>) -> TreeEffects {
        let changes: Vec<KeyChange<'_>> = changes.iter().map(|(key, value)| (&key[..], value.as_deref())).collect();
        let mut effects = TreeEffects::default();
        let mut done = 0;
        while done < changes.len() {
            done += tree.change_leaf(pages, &changes[done..], &mut effects).unwrap();
        }
        effects
    }

    fn empty_tree() -> (Tree, MemoryPages) {
        let mut pages = MemoryPages::new(4096);
        let root = pages.alloc().unwrap();
        (Tree::format(&mut pages, root, 1).unwrap(), pages)
    }

    #[test]
    fn keys_that_come_in_order_fill_their_leaves() {
        let (tree, mut pages) = empty_tree();
        for batch in 0..100_u32 {
            let keys = batch * 70..(batch + 1) * 70;
            merge(tree, &mut pages, &keys.map(|key| (key.to_be_bytes().to_vec(), Some(vec![7; 100]))).collect());
        }
        assert!(pages.pages.len() * 4096 < 7000 * 112 * 11 / 10, "{} pages", pages.pages.len());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]
        #[test]
        fn merged_batches_make_the_tree_of_a_map(
            padding in prop_oneof![Just(0_usize), Just(300), Just(980)],
            batches in prop::collection::vec((0u16..500, 1u16..300, 1usize..5, 0u8..4, 0usize..1100), 1..12),
        ) {
            let (tree, mut pages) = empty_tree();
            let mut model = BTreeMap::new();
            for (from, count, step, removes, len) in batches {
                let change = |n: u16| {
                    let key = [vec![(n / 200) as u8; padding], n.to_be_bytes().to_vec()].concat();
                    let value = vec![n as u8; (len * usize::from(n % 3)).min(node::inline_max(4096, key.len()))];
                    (key, (n as u8 % 3 >= removes).then_some(value))
                };
                let changes: BTreeMap<_, _> = (from..from + count).step_by(step).map(change).collect();
                let before = model.len() as i64;
                let effects = merge(tree, &mut pages, &changes);
                for (key, value) in changes {
                    match value {
                        Some(value) => model.insert(key, Stored::Inline(value.into())),
                        None => model.remove(&key),
                    };
                }
                prop_assert_eq!(effects.growth, model.len() as i64 - before);
                let mut reached = 0;
                tree.check(&pages, &mut |_, _| reached += 1).unwrap();
                prop_assert_eq!(reached, pages.pages.len());
                let mut entries = TreeCursor::new(tree, Bound::Unbounded, Bound::Unbounded);
                let found = std::iter::from_fn(|| entries.next(&pages).unwrap()).map(|(key, value)| (key.to_vec(), value));
                prop_assert!(found.eq(model.clone()));
            }
        }
    }
}
