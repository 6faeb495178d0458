//! The freed ranges: the parts of the log that hold nothing live. A manifest lists them, and everything that reads the
//! log skips them. The cleaner chooses what is freed, and the slots punch the holes.

use crate::base::lsn::{Lsn, format};
use crate::engine::quorum::epochs::{EpochEntry, EpochHistory};

/// The maximum number of freed ranges that a manifest lists. Once the list is full, a further range can be freed only
/// if it adjoins a listed one.
pub const RANGES_MAX: usize = 8 << 10;

/// The freed ranges, sorted. No two are adjacent or overlap.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct FreedRanges(Vec<LogRange>);

/// The addresses `[from, to)` of the log, in whole frames.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogRange {
    pub from: Lsn,
    pub to: Lsn,
}

impl FreedRanges {
    /// Returns `None` unless the ranges consist of whole frames, are sorted and not adjacent, and fit in a manifest.
    pub fn from_ranges(ranges: Vec<LogRange>) -> Option<FreedRanges> {
        let is_aligned = |l: Lsn| l.0.is_multiple_of(format::FRAME) && l.0 < format::NUMBER_LIMIT;
        let valid = ranges.iter().all(|r| r.from < r.to && is_aligned(r.from) && is_aligned(r.to));
        let are_separate = ranges.windows(2).all(|w| w[0].to < w[1].from);
        (valid && are_separate && ranges.len() <= RANGES_MAX).then_some(FreedRanges(ranges))
    }

    pub fn ranges(&self) -> &[LogRange] {
        &self.0
    }

    /// True if the address is freed.
    pub fn holds(&self, lsn: Lsn) -> bool {
        let after = self.0.partition_point(|r| r.from <= lsn);
        self.0[..after].last().is_some_and(|r| lsn < r.to)
    }

    /// True if any address in `[from, to)` lies in a freed range.
    pub fn touches(&self, from: Lsn, to: Lsn) -> bool {
        let after = self.0.partition_point(|r| r.from < to);
        self.0[..after].last().is_some_and(|r| from < r.to)
    }

    /// Trims freed addresses from both ends of `[from, to)`. Returns `None` if nothing remains.
    pub fn trimmed(&self, from: Lsn, to: Lsn) -> Option<(Lsn, Lsn)> {
        let range_at = |lsn: Lsn| self.0.iter().find(|r| r.from <= lsn && lsn < r.to);
        let from = range_at(from).map_or(from, |r| r.to);
        let to = to.0.checked_sub(1).and_then(|last| range_at(Lsn(last))).map_or(to, |r| r.from);
        (from < to).then_some((from, to))
    }

    /// The parts of `range` that are not freed.
    pub fn lacks(&self, range: LogRange) -> Vec<LogRange> {
        let mut parts = Vec::new();
        let mut from = range.from;
        let first = self.0.partition_point(|r| r.to <= from);
        for r in self.0[first..].iter().take_while(|r| r.from < range.to) {
            if from < r.from {
                parts.push(LogRange { from, to: r.from });
            }
            from = r.to;
        }
        if from < range.to {
            parts.push(LogRange { from, to: range.to });
        }
        parts
    }

    /// True if adding `range` would need one more entry than a manifest can list.
    pub fn is_full_for(&self, range: LogRange) -> bool {
        let touches = |r: &LogRange| r.from <= range.to && range.from <= r.to;
        self.0.len() >= RANGES_MAX && !self.0.iter().any(touches)
    }

    /// Adds `range`, merging it with adjacent and overlapping ranges.
    pub fn add(&mut self, range: LogRange) {
        let first = self.0.partition_point(|r| r.to < range.from);
        let after = self.0.partition_point(|r| r.from <= range.to);
        let mut joined = range;
        for r in &self.0[first..after] {
            joined = LogRange { from: joined.from.min(r.from), to: joined.to.max(r.to) };
        }
        self.0.splice(first..after, [joined]);
    }

    /// Extends each freed range over neighbouring addresses that belong to no epoch. Nothing was ever written there,
    /// and two ranges may merge into one, which saves space in the manifest.
    pub fn absorb(&mut self, history: &EpochHistory) {
        // Skip the epochs in which no record was written, because they cover no addresses.
        let entries: Vec<&EpochEntry> = history.entries().iter().filter(|e| e.begin < e.end).collect();
        let extended = self.0.iter().map(|r| {
            let before = entries.partition_point(|e| e.begin < r.from);
            let from = before.checked_sub(1).map_or(Lsn::NONE, |i| entries[i].end.min(r.from).ceil(format::FRAME));
            let after = entries.partition_point(|e| e.end <= r.to);
            let to = entries.get(after).map_or(r.to, |e| e.begin.max(r.to).floor(format::FRAME));
            LogRange { from: from.min(r.from), to: to.max(r.to) }
        });
        let extended: Vec<LogRange> = extended.collect();
        for range in extended {
            self.add(range);
        }
    }

    /// The epochs to list in a manifest. If there are more than `limit`, the oldest epochs that lie below `redo` and
    /// are completely freed are omitted, until `limit` remain. The newest `limit / 2` always stay. See
    /// [`EpochHistory::may_have_forgotten`].
    pub fn listed_epochs(&self, history: &EpochHistory, redo: Lsn, limit: usize) -> Vec<EpochEntry> {
        let entries = history.entries();
        let old = entries.len().saturating_sub(limit / 2);
        let mut excess = entries.len().saturating_sub(limit);
        let mut is_listed = |i: usize, e: &EpochEntry| {
            let left_out = excess > 0 && i < old && e.end <= redo && self.trimmed(e.begin, e.end).is_none();
            excess -= usize::from(left_out);
            !left_out
        };
        entries.iter().enumerate().filter(|(i, e)| is_listed(*i, e)).map(|(_, e)| *e).collect()
    }

    /// The epoch entries of `history` minus the freed ranges. An epoch may be split into several entries, or be absent.
    pub fn kept(&self, history: &EpochHistory) -> Vec<EpochEntry> {
        self.outside(history.entries())
    }

    /// Subtracts the freed ranges from `entries`.
    pub fn outside(&self, entries: &[EpochEntry]) -> Vec<EpochEntry> {
        let mut kept = Vec::new();
        for entry in entries {
            let mut from = entry.begin;
            let first = self.0.partition_point(|r| r.to <= from);
            for range in self.0[first..].iter().take_while(|r| r.from < entry.end) {
                if from < range.from {
                    kept.push(EpochEntry { begin: from, end: range.from, ..*entry });
                }
                from = range.to.min(entry.end);
            }
            if from < entry.end {
                kept.push(EpochEntry { begin: from, ..*entry });
            }
        }
        kept
    }
}

/// The number of addresses in `[from, to)` that belong to one of `entries`, which are in order.
pub fn bytes_in(entries: &[EpochEntry], from: Lsn, to: Lsn) -> u64 {
    let first = entries.partition_point(|e| e.end <= from);
    let within = entries[first..].iter().take_while(|e| e.begin < to);
    within.map(|e| e.end.min(to).0.saturating_sub(e.begin.max(from).0)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const E: u64 = format::EXTENT;

    fn extents(from: u64, to: u64) -> LogRange {
        LogRange { from: Lsn(from * E), to: Lsn(to * E) }
    }

    fn history(entries: &[(u64, u64)]) -> EpochHistory {
        let entry = |(i, (begin, end)): (usize, &(u64, u64))| EpochEntry {
            epoch: i as u64 + 1,
            begin: Lsn(*begin),
            end: Lsn(*end),
        };
        EpochHistory::from_entries(entries.iter().enumerate().map(entry).collect()).unwrap()
    }

    #[test]
    fn ranges_that_touch_become_one() {
        let mut f = FreedRanges::default();
        for r in [extents(4, 5), extents(8, 9), extents(1, 2), extents(5, 6), extents(2, 4)] {
            f.add(r);
        }
        assert_eq!(f.ranges(), [extents(1, 6), extents(8, 9)]);
        f.add(extents(0, 20));
        assert_eq!(f.ranges(), [extents(0, 20)]);
        assert_eq!(FreedRanges::from_ranges(f.ranges().to_vec()), Some(f));
    }

    #[test]
    fn the_parts_of_a_range_that_are_not_freed_are_found() {
        let mut f = FreedRanges::default();
        assert_eq!(f.lacks(extents(2, 5)), [extents(2, 5)]);
        [extents(1, 3), extents(5, 6), extents(8, 9)].into_iter().for_each(|r| f.add(r));
        assert_eq!(f.lacks(extents(0, 10)), [extents(0, 1), extents(3, 5), extents(6, 8), extents(9, 10)]);
        assert_eq!(f.lacks(extents(2, 4)), [extents(3, 4)]);
        assert_eq!(f.lacks(extents(4, 5)), [extents(4, 5)]);
        assert_eq!(f.lacks(extents(1, 3)), []);
    }

    #[test]
    fn of_too_many_epochs_the_oldest_freed_ones_are_not_listed() {
        let open = u64::MAX;
        // The second and sixth epochs are empty; the third, fifth and seventh are freed.
        let h = history(&[(0, 1), (1, 1), (2, 3), (3, 4), (4, 5), (5, 5), (6, 7), (7, open / E)].map(|(a, b)| {
            (a * E + 4096 * u64::from(a == 0), if b == open / E { open } else { b * E + 4096 * u64::from(b == 0) })
        }));
        let mut f = FreedRanges::default();
        [extents(2, 3), extents(4, 5), extents(6, 7)].into_iter().for_each(|r| f.add(r));
        for (limit, redo, listed) in [
            (8, 7, vec![1, 2, 3, 4, 5, 6, 7, 8]),
            (7, 7, vec![1, 3, 4, 5, 6, 7, 8]),
            (6, 7, vec![1, 4, 5, 6, 7, 8]),
            // None of the newest half is left out, and none above the redo point.
            (4, 7, vec![1, 4, 7, 8]),
            (4, 4, vec![1, 4, 5, 6, 7, 8]),
            (2, 7, vec![1, 4, 8]),
        ] {
            let epochs: Vec<u64> = f.listed_epochs(&h, Lsn(redo * E), limit).iter().map(|e| e.epoch).collect();
            assert_eq!(epochs, listed, "{limit} {redo}");
        }
    }

    #[test]
    fn an_invalid_list_of_ranges_is_refused() {
        for (ranges, why) in [
            (vec![extents(2, 2)], "empty"),
            (vec![extents(2, 3), extents(3, 4)], "two touch"),
            (vec![extents(4, 5), extents(1, 2)], "out of order"),
            (vec![LogRange { from: Lsn(0), to: Lsn(4096) }], "not a whole frame"),
            (vec![LogRange { from: Lsn(0), to: Lsn(format::NUMBER_LIMIT) }], "above the highest address"),
            ((0..=RANGES_MAX as u64).map(|i| extents(2 * i, 2 * i + 1)).collect(), "too many"),
        ] {
            assert_eq!(FreedRanges::from_ranges(ranges), None, "{why}");
        }
    }

    #[test]
    fn addresses_between_epochs_are_absorbed() {
        // Extents 0 and 2 have epochs, and 1 and 3 to 6 have none. The open epoch begins at extent 7.
        let h = history(&[(4096, 9000), (2 * E, 3 * E - 10), (5 * E, 5 * E), (7 * E, u64::MAX)]);
        let mut f = FreedRanges::default();
        f.add(extents(2, 3));
        f.absorb(&h);
        assert_eq!(f.ranges(), [LogRange { from: Lsn(format::FRAME), to: Lsn(7 * E) }]);
        f.add(extents(0, 1));
        f.absorb(&h);
        assert_eq!(f.ranges(), [extents(0, 7)]);
    }

    #[test]
    fn a_full_list_still_takes_a_range_that_touches_another() {
        let mut f = FreedRanges::default();
        (0..RANGES_MAX as u64).for_each(|i| f.add(extents(3 * i, 3 * i + 1)));
        assert!(f.is_full_for(extents(3 * RANGES_MAX as u64 + 5, 3 * RANGES_MAX as u64 + 6)));
        assert!(!f.is_full_for(extents(1, 2)));
    }

    proptest! {
        /// Compares with a set of extents: an address is kept if an epoch has it and its extent is not freed.
        #[test]
        fn the_log_that_is_kept_is_what_epochs_have_and_nobody_freed(
            lens in prop::collection::vec((1u64..4, 0u64..2, 1u64..E / 4096), 1..6),
            freed in prop::collection::btree_set(0u64..20, 0..12),
            absorbs in any::<bool>(),
        ) {
            let mut at = 0;
            let mut entries = Vec::new();
            for (extents, gap, short) in &lens {
                entries.push((at * E + 4096, (at + extents) * E - short * 4096 % E));
                at += extents + gap;
            }
            entries.push((at * E, u64::MAX));
            entries.retain(|(b, e)| b <= e);
            let h = history(&entries);
            let mut f = FreedRanges::default();
            freed.iter().for_each(|e| f.add(extents(*e, e + 1)));
            if absorbs {
                f.absorb(&h);
            }
            let kept = f.kept(&h);
            for block in (0..22 * E).step_by(1 << 20) {
                for lsn in [block, block + 8192].map(Lsn) {
                    let entry = h.at(lsn);
                    let is_freed = freed.contains(&(lsn.0 / E));
                    let want = entry.filter(|_| !is_freed).map(|e| e.epoch);
                    let got = kept.iter().find(|e| e.begin <= lsn && lsn < e.end).map(|e| e.epoch);
                    prop_assert_eq!(got, want, "{}", lsn);
                    prop_assert!(!is_freed || f.holds(lsn));
                    prop_assert!(entry.is_none() || is_freed || !f.holds(lsn));
                }
            }
            prop_assert!(kept.windows(2).all(|w| w[0].end <= w[1].begin));
        }
    }
}
