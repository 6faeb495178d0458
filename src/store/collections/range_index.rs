//! An index of numbered, possibly overlapping key ranges, which finds a range that contains a given key. This module is
//! pure: it does no I/O.
//!
//! The index is an interval tree: a treap ordered by start key, in which each node stores the highest end in its
//! subtree.

use crate::store::collections::range_filter::RangeFilter;
use crate::store::collections::ranges::ByteRange;
use std::hash::BuildHasher;
use std::sync::Arc;

/// One search of the interval tree costs about as much as adding this many ranges to a `RangeFilter`.
const RANGES_PER_SEARCH: usize = 8;

/// The exclusive end of a range.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum UpperBound {
    Key(Arc<[u8]>),
    Open,
}

impl UpperBound {
    fn key(&self) -> Option<&[u8]> {
        match self {
            UpperBound::Key(end) => Some(end),
            UpperBound::Open => None,
        }
    }

    fn is_above(&self, key: &[u8]) -> bool {
        self.key().is_none_or(|end| key < end)
    }
}

type IntervalLink = Option<Box<IntervalNode>>;

struct IntervalNode {
    from: Vec<u8>,
    number: u64,
    to: UpperBound,
    /// The highest range end in this node's subtree.
    reach: UpperBound,
    left: IntervalLink,
    right: IntervalLink,
}

impl IntervalNode {
    fn order(&self) -> (&[u8], u64) {
        (&self.from, self.number)
    }

    /// The treap priority, which no descendant exceeds. A hash keeps the tree shallow for any order of insertion.
    fn priority(&self) -> u64 {
        foldhash::quality::FixedState::default().hash_one(self.number)
    }

    /// Recomputes `reach`, the highest range end in the node's subtree, after the node's children have changed.
    fn updated(mut self: Box<IntervalNode>) -> IntervalLink {
        let below = self.left.iter().chain(&self.right).map(|child| &child.reach);
        self.reach = below.fold(&self.to, Ord::max).clone();
        Some(self)
    }
}

/// Splits a tree into the nodes that sort before `at`, and the rest.
fn split(link: IntervalLink, at: (&[u8], u64)) -> (IntervalLink, IntervalLink) {
    let Some(mut node) = link else { return (None, None) };
    if node.order() < at {
        let (low, high) = split(node.right.take(), at);
        node.right = low;
        (node.updated(), high)
    } else {
        let (low, high) = split(node.left.take(), at);
        node.left = high;
        (low, node.updated())
    }
}

/// Joins two trees. All nodes of `low` must sort before those of `high`.
fn join(low: IntervalLink, high: IntervalLink) -> IntervalLink {
    match (low, high) {
        (Some(mut low), Some(high)) if low.priority() > high.priority() => {
            low.right = join(low.right.take(), Some(high));
            low.updated()
        }
        (Some(low), Some(mut high)) => {
            high.left = join(Some(low), high.left.take());
            high.updated()
        }
        (low, high) => low.or(high),
    }
}

/// Appends a tree's ranges to `ranges`, in order.
fn list<'n>(link: &'n IntervalLink, ranges: &mut Vec<(&'n [u8], Option<&'n [u8]>)>) {
    let Some(node) = link else { return };
    list(&node.left, ranges);
    ranges.push((&node.from, node.to.key()));
    list(&node.right, ranges);
}

/// An interval tree of key ranges. Each operation takes logarithmic time on average.
#[derive(Default)]
pub(crate) struct RangeIndex {
    root: IntervalLink,
    len: usize,
    /// A filter that covers all ranges, and perhaps some that were removed.
    filter: Option<RangeFilter>,
    /// How many searches of the interval tree found nothing since `filter` was last built. Enough of them justify
    /// building it again.
    misses: usize,
}

impl RangeIndex {
    /// Adds a range. Its number must be unique, and below `u64::MAX`.
    pub fn insert(&mut self, (from, to): ByteRange, number: u64) {
        if self.filter.as_mut().is_some_and(|filter| !filter.covers(&from, to.as_deref())) {
            self.filter = None;
        }
        self.len += 1;
        let to = to.map_or(UpperBound::Open, |to| UpperBound::Key(to.into()));
        let (low, high) = split(self.root.take(), (&from, number));
        let node = IntervalNode { from, number, reach: to.clone(), to, left: None, right: None };
        self.root = join(join(low, Some(Box::new(node))), high);
    }

    /// Removes the range with this start key and this number.
    pub fn remove(&mut self, from: &[u8], number: u64) {
        let (low, rest) = split(self.root.take(), (from, number));
        let (removed, high) = split(rest, (from, number + 1));
        self.len -= usize::from(removed.is_some());
        self.root = join(low, high);
    }

    /// The number of any one range that contains a key.
    pub fn find(&mut self, key: &[u8]) -> Option<u64> {
        if self.filter.as_mut().is_some_and(|filter| !filter.may_have(key)) {
            return None;
        }
        let found = self.search(key);
        self.misses += usize::from(found.is_none());
        if self.misses > self.len / RANGES_PER_SEARCH {
            let mut ranges = Vec::with_capacity(self.len);
            list(&self.root, &mut ranges);
            self.filter = Some(RangeFilter::new(&ranges));
            self.misses = 0;
        }
        found
    }

    fn search(&self, key: &[u8]) -> Option<u64> {
        let reaches = |link: &IntervalLink| link.as_ref().is_some_and(|node| node.reach.is_above(key));
        if !reaches(&self.root) {
            return None;
        }
        let mut node = self.root.as_ref()?;
        loop {
            node = if key < &node.from[..] || reaches(&node.left) {
                node.left.as_ref()?
            } else if node.to.is_above(key) {
                return Some(node.number);
            } else {
                node.right.as_ref()?
            };
        }
    }

    /// The smallest range that covers all ranges in the index. `None` if the index is empty.
    pub fn covering_range(&self) -> Option<ByteRange> {
        let root = self.root.as_ref()?;
        let first = std::iter::successors(Some(root), |node| node.left.as_ref()).last()?;
        Some((first.from.clone(), root.reach.key().map(<[u8]>::to_vec)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::collections::ranges::{contains, covering_range, key_after};
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    #[test]
    fn ranges_that_come_in_order_make_a_low_tree() {
        fn height(link: &IntervalLink) -> usize {
            link.as_ref().map_or(0, |node| 1 + height(&node.left).max(height(&node.right)))
        }
        let mut index = RangeIndex::default();
        for number in 0..4096_u64 {
            let key = number.to_be_bytes();
            index.insert((key.to_vec(), Some(key_after(&key))), number);
        }
        assert!(height(&index.root) < 48, "{}", height(&index.root));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn a_key_finds_the_ranges_that_have_it(steps in prop::collection::vec((0u8..4, 0u8..20, 0u8..21), 0..60)) {
            let mut index = RangeIndex::default();
            let mut model = BTreeMap::<u64, ByteRange>::new();
            for (number, (kind, a, b)) in (0..).zip(steps) {
                if kind > 0 {
                    let range = (vec![a], (b < 20).then(|| vec![b]));
                    index.insert(range.clone(), number);
                    model.insert(number, range);
                } else {
                    while let Some(found) = index.find(&[a]) {
                        let range = model.remove(&found).unwrap();
                        prop_assert!(contains(&range, &[a]));
                        index.remove(&range.0, found);
                    }
                    prop_assert!(!model.values().any(|range| contains(range, &[a])));
                }
                prop_assert_eq!(index.covering_range(), model.values().cloned().reduce(covering_range));
            }
        }
    }
}
