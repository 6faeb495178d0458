//! A filter that quickly rules out keys that lie in none of many ranges. This module is pure: it does no I/O.

/// A key's first 16 bytes after the common prefix, as a number. A higher key never has a lower number.
type KeyNumber = u128;

/// An approximate set of ranges. A key near a range may give a false positive, but there are no false negatives.
pub(super) struct RangeFilter {
    /// The common prefix of the start keys of all ranges.
    prefix: Vec<u8>,
    /// The spans of keys that may lie in one of the ranges, each as its first and last `KeyNumber`. They are in order
    /// and do not overlap.
    spans: Vec<(KeyNumber, KeyNumber)>,
    /// The index in `spans` at which the last search ended. A commit's keys are looked up in ascending order, so the
    /// next search often ends nearby.
    last_index: usize,
}

impl RangeFilter {
    /// Builds a filter from ranges that are sorted by their start keys.
    pub fn new(ranges: &[(&[u8], Option<&[u8]>)]) -> RangeFilter {
        let [first, last] = [ranges.first(), ranges.last()].map(|range| range.map_or(&[][..], |range| range.0));
        let prefix = first.iter().zip(last).take_while(|(a, b)| a == b).map(|(byte, _)| *byte).collect();
        let mut filter = RangeFilter { prefix, spans: Vec::new(), last_index: 0 };
        for (from, to) in ranges {
            let span = filter.span(from, *to);
            match filter.spans.last_mut().filter(|before| span.0 <= before.1) {
                Some(before) => before.1 = before.1.max(span.1),
                None => filter.spans.push(span),
            }
        }
        filter
    }

    fn number(&self, key: &[u8]) -> KeyNumber {
        let Some(rest) = key.strip_prefix(&self.prefix[..]) else {
            return if key < &self.prefix[..] { 0 } else { KeyNumber::MAX };
        };
        let bytes = rest.iter().take(size_of::<KeyNumber>());
        let unused = KeyNumber::BITS - 8 * bytes.len() as u32;
        bytes.fold(0, |number, byte| number << 8 | KeyNumber::from(*byte)).unbounded_shl(unused)
    }

    fn span(&self, from: &[u8], to: Option<&[u8]>) -> (KeyNumber, KeyNumber) {
        let first = self.number(from);
        (first, to.map_or(KeyNumber::MAX, |to| self.number(to).max(first)))
    }

    /// If `number` lies in one of the filter's spans of keys, returns the end of that span.
    fn end_of_span(&mut self, number: KeyNumber) -> Option<KeyNumber> {
        let is_below = |at: usize| self.spans.get(at).is_some_and(|span| span.1 < number);
        let last_index =
            (self.last_index..self.last_index + 2).find(|at| !is_below(*at) && (*at == 0 || is_below(at - 1)));
        self.last_index = last_index.unwrap_or_else(|| self.spans.partition_point(|span| span.1 < number));
        self.spans.get(self.last_index).filter(|span| span.0 <= number).map(|span| span.1)
    }

    pub fn may_have(&mut self, key: &[u8]) -> bool {
        self.end_of_span(self.number(key)).is_some()
    }

    /// Whether the filter already reports a possible match for every key of a range.
    pub fn covers(&mut self, from: &[u8], to: Option<&[u8]>) -> bool {
        let (first, last) = self.span(from, to);
        self.end_of_span(first).is_some_and(|end| last <= end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn key() -> impl Strategy<Value = Vec<u8>> {
        let parts = prop_oneof![Just(vec![0]), Just(vec![1]), Just(vec![255]), Just(vec![1; 15])];
        prop::collection::vec(parts, 0..5).prop_map(|parts| parts.concat())
    }

    #[test]
    fn keys_between_watched_ones_are_ruled_out_after_a_long_prefix() {
        let key = |n: u8| [&[7; 40][..], &[n]].concat();
        let ends: Vec<_> = (1..50).map(|n| (key(4 * n), [key(4 * n), vec![0]].concat())).collect();
        let mut filter =
            RangeFilter::new(&ends.iter().map(|(from, to)| (&from[..], Some(&to[..]))).collect::<Vec<_>>());
        assert!((1..200).all(|n| filter.may_have(&key(n)) == (n % 4 == 0)));
    }

    proptest! {
        #[test]
        fn no_key_of_a_range_is_ruled_out(
            ranges in prop::collection::btree_set((key(), prop::option::weighted(0.9, key())), 0..5),
            keys in prop::collection::vec(key(), 20),
        ) {
            let ranges: Vec<_> = ranges.iter().map(|(from, to)| (&from[..], to.as_deref())).collect();
            let mut filter = RangeFilter::new(&ranges);
            for key in keys.iter().map(Vec::as_slice) {
                let is_within = ranges.iter().any(|(from, to)| *from <= key && to.is_none_or(|to| key < to));
                prop_assert!(filter.may_have(key) || !is_within);
            }
            prop_assert!(ranges.iter().all(|(from, to)| filter.covers(from, *to)));
        }
    }
}
