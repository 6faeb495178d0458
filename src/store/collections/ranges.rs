//! Ranges of keys, and sets of such ranges. This module is pure: it does no I/O.

use crate::store::collections::shared_map::SharedMap;
use std::cmp::Ordering;
use std::ops::Bound;

/// A key range: an inclusive start and an exclusive end. An end of `None` means the end of the table.
pub(crate) type ByteRange = (Vec<u8>, Option<Vec<u8>>);

pub(crate) const ALL_KEYS: ByteRange = (Vec::new(), None);

/// The smallest key that is greater than `key`.
pub(crate) fn key_after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

/// The key range within two bounds.
pub(crate) fn key_range((from, to): (Bound<Vec<u8>>, Bound<Vec<u8>>)) -> ByteRange {
    let from = match from {
        Bound::Unbounded => Vec::new(),
        Bound::Included(key) => key,
        Bound::Excluded(key) => key_after(&key),
    };
    let to = match to {
        Bound::Unbounded => None,
        Bound::Included(key) => Some(key_after(&key)),
        Bound::Excluded(key) => Some(key),
    };
    (from, to)
}

/// Converts a range to bounds. An end before the start is raised to the start, because a map would panic.
pub(crate) fn bounds((from, to): &ByteRange) -> (Bound<&[u8]>, Bound<&[u8]>) {
    (Bound::Included(from), to.as_ref().map_or(Bound::Unbounded, |to| Bound::Excluded(to.max(from))))
}

pub(crate) fn is_empty((from, to): &ByteRange) -> bool {
    to.as_ref().is_some_and(|to| to <= from)
}

pub(crate) fn contains((from, to): &ByteRange, key: &[u8]) -> bool {
    &from[..] <= key && to.as_deref().is_none_or(|to| key < to)
}

/// The smallest range that covers two ranges.
pub(crate) fn covering_range((from, to): ByteRange, (a, b): ByteRange) -> ByteRange {
    (from.min(a), to.zip(b).map(|(to, b)| to.max(b)))
}

/// An end of a range.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RangeEnd {
    Front,
    Back,
}

impl RangeEnd {
    pub fn other(self) -> RangeEnd {
        if self == RangeEnd::Front { RangeEnd::Back } else { RangeEnd::Front }
    }

    /// Adapts a comparison of keys to iteration from this end, so that `Less` means "comes first".
    #[inline]
    pub fn order(self, order: Ordering) -> Ordering {
        if self == RangeEnd::Front { order } else { order.reverse() }
    }

    #[inline]
    pub fn next<I: DoubleEndedIterator>(self, items: &mut I) -> Option<I::Item> {
        if self == RangeEnd::Front { items.next() } else { items.next_back() }
    }

    /// Whether a key lies outside a range whose bound at this end is `edge`.
    pub fn cuts_off(self, edge: &[u8], key: &[u8]) -> bool {
        (key < edge) == (self == RangeEnd::Front)
    }
}

/// A set of ranges that neither overlap nor touch, ordered by start key.
#[derive(Clone, Debug, Default)]
pub(crate) struct RangeSet(SharedMap<Option<Vec<u8>>>);

/// The start and the end of a range in a `RangeSet`.
pub(crate) type RangeRef<'r> = (&'r Vec<u8>, &'r Option<Vec<u8>>);

impl RangeSet {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn iter(&self) -> impl Iterator<Item = RangeRef<'_>> {
        self.0.iter()
    }

    /// The ranges whose start keys are within an upper bound, in descending order.
    fn back_from(&self, bound: Bound<&[u8]>) -> impl Iterator<Item = RangeRef<'_>> {
        self.0.range((Bound::Unbounded, bound)).rev()
    }

    /// The range that contains a key.
    #[inline]
    pub fn containing(&self, key: &[u8]) -> Option<RangeRef<'_>> {
        if self.0.is_empty() {
            return None;
        }
        self.back_from(Bound::Included(key)).next().filter(|(_, to)| to.as_deref().is_none_or(|to| key < to))
    }

    /// The range in the set that covers the front or the back end of the given range.
    pub fn at_end_of(&self, end: RangeEnd, (from, to): &ByteRange) -> Option<RangeRef<'_>> {
        if end == RangeEnd::Front {
            return self.containing(from);
        }
        let last = self.back_from(to.as_deref().map_or(Bound::Unbounded, Bound::Excluded)).next();
        last.filter(|(_, own)| own.as_ref().is_none_or(|own| to.as_ref().is_some_and(|to| to <= own)))
    }

    /// Whether the set contains any key of a range, which must not be empty.
    pub fn overlaps(&self, (from, to): &ByteRange) -> bool {
        let last = self.back_from(to.as_deref().map_or(Bound::Unbounded, Bound::Excluded)).next();
        last.is_some_and(|(_, own)| own.as_ref().is_none_or(|own| from < own))
    }

    /// The set's ranges that overlap or touch `range`, and their union with it.
    pub fn joined(&self, range: &ByteRange) -> (Vec<ByteRange>, ByteRange) {
        let (from, to) = range;
        let before = self.back_from(to.as_deref().map_or(Bound::Unbounded, Bound::Included));
        let touching = before.take_while(|(_, own)| own.as_ref().is_none_or(|own| own >= from));
        let old: Vec<ByteRange> = touching.map(|(from, to)| (from.clone(), to.clone())).collect();
        let joined = old.iter().cloned().fold(range.clone(), covering_range);
        (old, joined)
    }

    /// The parts of a range that are not in the set.
    pub fn uncovered_parts(&self, range: &ByteRange) -> Vec<ByteRange> {
        let mut from = Some(range.0.clone());
        let mut parts = Vec::new();
        for (begin, end) in self.joined(range).0.into_iter().rev() {
            parts.extend(std::mem::replace(&mut from, end).map(|from| (from, Some(begin))));
        }
        parts.extend(from.map(|from| (from, range.1.clone())));
        parts.retain(|part| !is_empty(part));
        parts
    }

    pub fn insert(&mut self, range: &ByteRange) {
        if !is_empty(range) {
            let (old, (from, to)) = self.joined(range);
            for (from, _) in &old {
                self.0.remove(from);
            }
            self.0.insert(from, to);
        }
    }

    /// Removes one key from the set, splitting the range that contains it.
    pub fn remove(&mut self, key: &[u8]) {
        let Some((from, to)) = self.containing(key).map(|(from, to)| (from.clone(), to.clone())) else { return };
        self.0.remove(&from);
        let parts = [(from, Some(key.to_vec())), (key_after(key), to)];
        for part in parts {
            if !is_empty(&part) {
                self.0.insert(part.0, part.1);
            }
        }
    }
}

/// The first eight bytes of a key as a number, padded with zeros. They decide most comparisons.
#[inline]
pub(crate) fn first_word(key: &[u8]) -> u64 {
    let padded = || std::array::from_fn(|at| key.get(at).copied().unwrap_or(0));
    u64::from_be_bytes(key.first_chunk().copied().unwrap_or_else(padded))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn bounds_become_ranges_of_keys() {
        let [a, b] = [b"a".to_vec(), b"b".to_vec()];
        assert_eq!(key_range((Bound::Unbounded, Bound::Unbounded)), ALL_KEYS);
        assert_eq!(key_range((Bound::Included(a.clone()), Bound::Excluded(b.clone()))), (a.clone(), Some(b.clone())));
        assert_eq!(key_range((Bound::Excluded(a), Bound::Included(b))), (b"a\0".to_vec(), Some(b"b\0".to_vec())));
    }

    proptest! {
        #[test]
        fn a_set_has_the_keys_of_its_ranges(steps in prop::collection::vec((any::<bool>(), 0u8..20, 0u8..21), 0..20)) {
            let mut set = RangeSet::default();
            // The key `[n]` is at 2n, and the keys between it and the next one are at 2n + 1.
            let mut model = [false; 42];
            for (inserts, a, b) in steps {
                let range = (vec![a], (b < 20).then(|| vec![b]));
                let places = 2 * usize::from(a)..if b < 20 { 2 * usize::from(b) } else { 42 };
                if !places.is_empty() {
                    prop_assert_eq!(set.overlaps(&range), model[places.clone()].contains(&true));
                    let lacks = set.uncovered_parts(&range);
                    let is_lacking = |key: u8| lacks.iter().any(|part| contains(part, &[key]));
                    prop_assert!((0..20).all(|key| is_lacking(key) == (contains(&range, &[key]) && !model[2 * usize::from(key)])));
                    prop_assert_eq!(set.at_end_of(RangeEnd::Back, &range).is_some(), model[places.end - 1]);
                }
                if inserts {
                    set.insert(&range);
                    places.for_each(|place| model[place] = true);
                } else {
                    set.remove(&[a]);
                    model[2 * usize::from(a)] = false;
                }
                prop_assert!((0..20).all(|key| set.containing(&[key]).is_some() == model[2 * usize::from(key)]));
                let ranges: Vec<_> = set.iter().collect();
                prop_assert!(ranges.windows(2).all(|two| two[0].1.as_ref().is_some_and(|end| end < two[1].0)));
            }
        }
    }
}
