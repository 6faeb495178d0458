//! An ordered map of byte keys whose clones share their nodes. This module is pure: it does no I/O.
//!
//! Cloning takes constant time, and a later change copies only the nodes on the path to its key. So an iterator can
//! keep a snapshot of a transaction's changes while the transaction continues.

use crate::store::collections::ranges::first_word;
use std::ops::Bound;
use std::sync::Arc;

/// A node with this many entries is split. Nodes are never merged, only removed when they are empty.
const NODE_ENTRIES_MAX: usize = if cfg!(test) { 4 } else { 32 };

/// A key with its first word, which decides most comparisons without a read of the key's own memory.
type MapKey<B = Vec<u8>> = (u64, B);
type MapEntry<V> = (MapKey, V);

fn borrowed(key: &[u8]) -> MapKey<&[u8]> {
    (first_word(key), key)
}

/// The same key, to be compared with other borrowed ones.
fn of_entry<V>(((head, key), _): &MapEntry<V>) -> MapKey<&[u8]> {
    (*head, key)
}

/// A copy-on-write B+ tree.
#[derive(Clone, Debug)]
pub(crate) struct SharedMap<V> {
    root: Option<Arc<MapNode<V>>>,
    len: usize,
}

/// A node of a `SharedMap`. No node is empty.
#[derive(Clone, Debug)]
enum MapNode<V> {
    Leaf(Vec<MapEntry<V>>),
    /// Each child is paired with its lowest possible key. The first child's key is not used.
    Branch(Vec<MapEntry<Arc<MapNode<V>>>>),
}

/// The predicate `low` is true for all keys up to some boundary, and false for the higher keys. Returns the index of
/// the child node that contains this boundary.
fn child_at<C>(children: &[MapEntry<C>], low: impl Fn(MapKey<&[u8]>) -> bool) -> usize {
    children[1..].partition_point(|child| low(of_entry(child)))
}

fn search<V>(entries: &[MapEntry<V>], key: MapKey<&[u8]>) -> Result<usize, usize> {
    entries.binary_search_by(|entry| of_entry(entry).cmp(&key))
}

impl<V> MapNode<V> {
    /// Finds the first entry whose key does not satisfy the predicate `low`. Returns it and the entries after it in its
    /// leaf.
    fn above(&self, low: &impl Fn(MapKey<&[u8]>) -> bool) -> Option<&[MapEntry<V>]> {
        match self {
            MapNode::Leaf(entries) => {
                Some(&entries[entries.partition_point(|entry| low(of_entry(entry)))..]).filter(|rest| !rest.is_empty())
            }
            MapNode::Branch(children) => {
                children[child_at(children, low)..].iter().find_map(|(_, child)| child.above(low))
            }
        }
    }

    /// Finds the last entry whose key satisfies the predicate `low`. Returns it and the entries before it in its leaf.
    fn below(&self, low: &impl Fn(MapKey<&[u8]>) -> bool) -> Option<&[MapEntry<V>]> {
        match self {
            MapNode::Leaf(entries) => {
                Some(&entries[..entries.partition_point(|entry| low(of_entry(entry)))]).filter(|rest| !rest.is_empty())
            }
            MapNode::Branch(children) => {
                children[..=child_at(children, low)].iter().rev().find_map(|(_, child)| child.below(low))
            }
        }
    }

    fn len(&self) -> usize {
        match self {
            MapNode::Leaf(entries) => entries.len(),
            MapNode::Branch(children) => children.len(),
        }
    }

    /// If the node is full, splits off its upper half and returns that with its first key.
    fn split(&mut self) -> Option<MapEntry<Arc<MapNode<V>>>> {
        match self {
            _ if self.len() < NODE_ENTRIES_MAX => None,
            MapNode::Leaf(entries) => Some((
                entries[NODE_ENTRIES_MAX / 2].0.clone(),
                Arc::new(MapNode::Leaf(entries.split_off(NODE_ENTRIES_MAX / 2))),
            )),
            MapNode::Branch(children) => Some((
                children[NODE_ENTRIES_MAX / 2].0.clone(),
                Arc::new(MapNode::Branch(children.split_off(NODE_ENTRIES_MAX / 2))),
            )),
        }
    }
}

impl<V: Clone> MapNode<V> {
    /// Inserts an entry, and returns the value that it replaces. The node may be full afterwards.
    fn insert(&mut self, new: MapEntry<V>) -> Option<V> {
        match self {
            MapNode::Leaf(entries) => match search(entries, of_entry(&new)) {
                Ok(at) => Some(std::mem::replace(&mut entries[at], new).1),
                Err(at) => {
                    entries.insert(at, new);
                    None
                }
            },
            MapNode::Branch(children) => {
                let at = child_at(children, |first| first <= of_entry(&new));
                let child = Arc::make_mut(&mut children[at].1);
                let old = child.insert(new);
                if let Some(upper) = child.split() {
                    children.insert(at + 1, upper);
                }
                old
            }
        }
    }

    /// Removes a key. The node may be empty afterwards.
    fn remove(&mut self, key: MapKey<&[u8]>) {
        match self {
            MapNode::Leaf(entries) => {
                if let Ok(at) = search(entries, key) {
                    entries.remove(at);
                }
            }
            MapNode::Branch(children) => {
                let at = child_at(children, |first| first <= key);
                let child = Arc::make_mut(&mut children[at].1);
                child.remove(key);
                if child.len() == 0 {
                    children.remove(at);
                }
            }
        }
    }
}

impl<V> Default for SharedMap<V> {
    fn default() -> SharedMap<V> {
        SharedMap { root: None, len: 0 }
    }
}

impl<V> SharedMap<V> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    #[inline]
    pub fn get(&self, key: &[u8]) -> Option<&V> {
        let mut node = self.root.as_deref()?;
        let key = borrowed(key);
        loop {
            match node {
                MapNode::Leaf(entries) => return search(entries, key).ok().map(|at| &entries[at].1),
                MapNode::Branch(children) => node = &children[child_at(children, |first| first <= key)].1,
            }
        }
    }

    pub fn iter(&self) -> MapEntries<'_, V> {
        self.range((Bound::Unbounded, Bound::Unbounded))
    }

    /// The entries within two bounds, in order.
    pub fn range(&self, (from, to): (Bound<&[u8]>, Bound<&[u8]>)) -> MapEntries<'_, V> {
        let (from, to) = (from.map(borrowed), to.map(borrowed));
        let is_before = |key: MapKey<&[u8]>| match from {
            Bound::Unbounded => false,
            Bound::Included(from) => key < from,
            Bound::Excluded(from) => key <= from,
        };
        let is_within_end = |key: MapKey<&[u8]>| match to {
            Bound::Unbounded => true,
            Bound::Included(to) => key <= to,
            Bound::Excluded(to) => key < to,
        };
        MapEntries(self.root.as_deref().and_then(|root| {
            let front = root.above(&is_before).filter(|front| is_within_end(of_entry(&front[0])))?;
            Some(LeafEnds { root, front, back: root.below(&is_within_end)? })
        }))
    }
}

impl<V: Clone> SharedMap<V> {
    /// Inserts an entry, and returns the value that it replaces.
    pub fn insert(&mut self, key: Vec<u8>, value: V) -> Option<V> {
        let key = (first_word(&key), key);
        let Some(root) = &mut self.root else {
            *self = SharedMap { root: Some(Arc::new(MapNode::Leaf(vec![(key, value)]))), len: 1 };
            return None;
        };
        let node = Arc::make_mut(root);
        let old = node.insert((key, value));
        self.len += usize::from(old.is_none());
        if let Some(upper) = node.split() {
            *root = Arc::new(MapNode::Branch(vec![(MapKey::default(), root.clone()), upper]));
        }
        old
    }

    pub fn remove(&mut self, key: &[u8]) {
        if self.get(key).is_none() {
            return;
        }
        self.len -= 1;
        match &mut self.root {
            Some(root) if self.len > 0 => Arc::make_mut(root).remove(borrowed(key)),
            _ => self.root = None,
        }
    }
}

/// A double-ended iterator over the entries of a `SharedMap`.
pub(crate) struct MapEntries<'m, V>(Option<LeafEnds<'m, V>>);

/// The two ends of an iteration: `front` starts with the first remaining entry, and `back` ends with the last.
struct LeafEnds<'m, V> {
    root: &'m MapNode<V>,
    front: &'m [MapEntry<V>],
    back: &'m [MapEntry<V>],
}

impl<'m, V> Iterator for MapEntries<'m, V> {
    type Item = (&'m Vec<u8>, &'m V);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let ends = self.0.as_mut()?;
        let (entry, rest) = ends.front.split_first()?;
        match rest {
            _ if std::ptr::eq(entry, ends.back.last()?) => self.0 = None,
            [] => ends.front = ends.root.above(&|key| key <= of_entry(entry))?,
            _ => ends.front = rest,
        }
        Some((&entry.0.1, &entry.1))
    }
}

impl<V> DoubleEndedIterator for MapEntries<'_, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        let ends = self.0.as_mut()?;
        let (entry, rest) = ends.back.split_last()?;
        match rest {
            _ if std::ptr::eq(entry, ends.front.first()?) => self.0 = None,
            [] => ends.back = ends.root.below(&|key| key < of_entry(entry))?,
            _ => ends.back = rest,
        }
        Some((&entry.0.1, &entry.1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;
    use std::ops::RangeBounds;

    fn bound(kind: u8, key: &[u8]) -> Bound<&[u8]> {
        [Bound::Unbounded, Bound::Included(key), Bound::Excluded(key)][usize::from(kind % 3)]
    }

    proptest! {
        #[test]
        fn a_map_and_its_earlier_clones_are_as_their_models(
            steps in prop::collection::vec((0u8..8, 0u8..64, 0u8..64, any::<u64>()), 0..300),
        ) {
            let mut map = SharedMap::default();
            let mut model = BTreeMap::new();
            let mut clones = Vec::new();
            for (kind, a, b, bits) in steps {
                match kind {
                    0..5 => prop_assert_eq!(map.insert(vec![a], b), model.insert(vec![a], b)),
                    5 | 6 => (a..=a + if kind == 5 { 0 } else { b / 8 }).for_each(|key| {
                        map.remove(&[key]);
                        model.remove(&[key][..]);
                    }),
                    _ => clones.push((map.clone(), model.clone())),
                }
                prop_assert_eq!((map.len(), map.get(&[b])), (model.len(), model.get(&[b][..])));
                let keys = [[a], [b]];
                let bounds = (bound(bits as u8, &keys[0]), bound((bits >> 8) as u8, &keys[1]));
                let mut got = map.range(bounds);
                let mut wanted = model.iter().filter(|(key, _)| RangeBounds::<[u8]>::contains(&bounds, &key[..]));
                for turn in 0..=model.len() {
                    if bits.rotate_right(turn as u32) & 1 == 0 {
                        prop_assert_eq!(got.next(), wanted.next());
                    } else {
                        prop_assert_eq!(got.next_back(), wanted.next_back());
                    }
                }
            }
            prop_assert!(clones.iter().all(|(map, model)| map.iter().eq(model)));
        }
    }
}
