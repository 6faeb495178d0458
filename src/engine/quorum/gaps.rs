//! The gaps of one slot: the ranges of the log that it may lack, for repair to read and copy.
//!
//! Listing a range that is present only costs a read. But every missing range must be listed, because a slot without
//! gaps counts as a complete copy (I33, see the protocol page). So if the list grows too long, neighboring gaps are
//! merged.

use crate::base::lsn::Lsn;
use crate::health::Gap;

/// The maximum number of gaps that are listed for one slot. Beyond it, the two closest gaps are joined into one.
pub const GAPS_MAX: usize = 16;

/// Gaps in order of address, which neither overlap nor touch.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Gaps(Vec<Gap>);

impl Gaps {
    pub fn as_slice(&self) -> &[Gap] {
        &self.0
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds a range of log that the slot may lack.
    pub fn add(&mut self, mut gap: Gap) {
        if gap.is_empty() {
            return;
        }
        self.0.retain(|g| {
            let touches = g.from <= gap.to && gap.from <= g.to;
            if touches {
                gap = gap.hull(*g);
            }
            !touches
        });
        let at = self.0.partition_point(|g| g.from < gap.from);
        self.0.insert(at, gap);
        if self.0.len() > GAPS_MAX {
            let closest = (1..self.0.len()).min_by_key(|i| self.0[*i].from - self.0[*i - 1].to).unwrap_or(1);
            let hull = self.0[closest - 1].hull(self.0[closest]);
            self.0.splice(closest - 1..=closest, [hull]);
        }
    }

    /// Removes a range from the gaps, because the slot has that log.
    pub fn remove(&mut self, present: Gap) {
        if present.is_empty() {
            return;
        }
        let rest = self.0.iter().flat_map(|g| {
            let before = Gap { from: g.from, to: g.to.min(present.from) };
            let after = Gap { from: g.from.max(present.to), to: g.to };
            [before, after]
        });
        self.0 = rest.filter(|g| !g.is_empty()).collect();
        while self.0.len() > GAPS_MAX {
            let hull = self.0[0].hull(self.0[1]);
            self.0.splice(0..2, [hull]);
        }
    }

    /// Whether an address in `[from, to)` lies in a gap.
    pub fn touches(&self, from: Lsn, to: Lsn) -> bool {
        self.0.iter().any(|g| g.from < to && from < g.to)
    }
}

impl From<Vec<Gap>> for Gaps {
    fn from(gaps: Vec<Gap>) -> Gaps {
        let mut all = Gaps::default();
        for g in gaps {
            all.add(g);
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn gap(from: u64, to: u64) -> Gap {
        Gap { from: Lsn(from), to: Lsn(to) }
    }

    #[test]
    fn touching_gaps_become_one_and_repaired_stretches_are_removed() {
        let mut gaps = Gaps::from(vec![gap(10, 20), gap(30, 40), gap(20, 25), gap(5, 5)]);
        assert_eq!(gaps.as_slice(), [gap(10, 25), gap(30, 40)]);
        gaps.remove(gap(12, 14));
        gaps.remove(gap(35, 90));
        assert_eq!(gaps.as_slice(), [gap(10, 12), gap(14, 25), gap(30, 35)]);
        assert_eq!((gaps.touches(Lsn(12), Lsn(14)), gaps.touches(Lsn(0), Lsn(11))), (false, true));
        assert!(!gaps.is_empty());
        gaps.remove(gap(0, 99));
        assert!(gaps.is_empty());
    }

    #[test]
    fn the_two_closest_gaps_become_one_when_there_are_too_many() {
        let all: Vec<Gap> = (1..=GAPS_MAX as u64).map(|n| gap(100 * n, 100 * n + 10)).collect();
        let mut gaps = Gaps::from(all.clone());
        assert_eq!(gaps.as_slice(), all, "the most gaps that are kept apart");
        gaps.add(gap(870, 880));
        let mut want = all.clone();
        want[8].from = Lsn(870);
        assert_eq!(gaps.as_slice(), want);
        // Repairing the middle of a gap makes one more: the first two become one.
        gaps.remove(gap(1602, 1604));
        want.splice(0..2, [gap(100, 210)]);
        want.pop();
        want.extend([gap(1600, 1602), gap(1604, 1610)]);
        assert_eq!(gaps.as_slice(), want);
        gaps.remove(gap(1604, 1605));
        want[GAPS_MAX - 1].from = Lsn(1605);
        assert_eq!(gaps.as_slice(), want, "the number is the same, so no gaps are joined");
    }

    proptest! {
        /// Compared with a set of single addresses. Below the limit the gaps are exact.
        #[test]
        fn a_missing_address_always_lies_in_a_gap(steps in prop::collection::vec((any::<bool>(), 0u64..200, 0u64..12), 1..80)) {
            let mut gaps = Gaps::default();
            let mut missing = std::collections::BTreeSet::new();
            let mut exact = true;
            for (adds, from, len) in steps {
                let g = gap(from, from + len);
                let before = gaps.0.len();
                if adds {
                    gaps.add(g);
                    missing.extend(from..from + len);
                } else {
                    gaps.remove(g);
                    (from..from + len).for_each(|a| { missing.remove(&a); });
                }
                exact &= before < GAPS_MAX - 1;
                let holds = |a: u64| gaps.touches(Lsn(a), Lsn(a + 1));
                for a in 0..220 {
                    prop_assert!(holds(a) || !missing.contains(&a), "{a} is missing and lies in no gap");
                    prop_assert!(!exact || holds(a) == missing.contains(&a), "{a} is present and lies in a gap");
                }
                prop_assert!(gaps.0.len() <= GAPS_MAX);
                prop_assert!(gaps.0.windows(2).all(|w| w[0].to < w[1].from));
            }
        }
    }
}
