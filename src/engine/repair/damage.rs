//! Tracks damage that repair has found and cannot fix. A range stays listed until it is compared again, or freed.

use crate::base::lsn::{Lsn, SLOTS};
use crate::engine::checkpoint::freed::bytes_in;
use crate::engine::quorum::epochs::EpochEntry;
use crate::engine::repair::judge::Verdict;
use crate::health::Gap;

/// The maximum number of ranges that are listed for each kind of damage. The last range grows to cover any further
/// damage.
const RANGES_MAX: usize = 256;
/// At least this many slots must answer before a record counts as lost. An acknowledged record is on four of the six
/// slots, so any three include one of those.
const ANSWERS_NEEDED: usize = 3;

#[derive(Clone, Debug, Default)]
pub struct KnownDamage {
    /// The ranges of log of which no reachable slot has a good copy.
    pub no_copy: Vec<Gap>,
    /// The first byte of each group that has copies which verify but differ from each other.
    pub differing: Vec<Gap>,
    /// True once this process has scrubbed the entire log. The damage that it found then replaces the damage that
    /// earlier processes recorded.
    pub is_complete: bool,
    /// True if this process has not checked all the log that the current scrub has passed. Either this process skipped
    /// some log, or an earlier process began the scrub.
    scrub_has_holes: bool,
}

impl KnownDamage {
    /// Starts without known damage. `is_mid_scrub` says that an earlier process began the current scrub.
    pub fn new(is_mid_scrub: bool) -> KnownDamage {
        KnownDamage { scrub_has_holes: is_mid_scrub, ..KnownDamage::default() }
    }

    /// Records the result of comparing the copies of a range of log. `answers` is the number of slots that could be
    /// read.
    pub fn compared(&mut self, range: Gap, verdict: &Verdict, answers: usize, is_scrub: bool) {
        if answers >= ANSWERS_NEEDED || verdict.nowhere.is_empty() {
            forget(&mut self.no_copy, range);
            for gap in &verdict.nowhere {
                add(&mut self.no_copy, *gap);
            }
        } else {
            self.scrub_has_holes |= is_scrub;
        }
        // A scrub may clear this range from the list of differing copies even if some slots did not answer. Each such
        // slot is given a gap, so repair compares that slot's copy when the slot returns.
        if answers == SLOTS || is_scrub && answers >= ANSWERS_NEEDED {
            forget(&mut self.differing, range);
        }
        for group in &verdict.differs {
            add(&mut self.differing, Gap { from: group.at, to: group.at + 1 });
        }
    }

    /// Records that a scrub starts at the beginning of the log.
    pub fn scrub_begins(&mut self) {
        self.scrub_has_holes = false;
    }

    pub fn scrub_ended(&mut self) {
        self.is_complete |= !self.scrub_has_holes;
        self.scrub_begins();
    }

    /// The damage in the log that is not freed.
    pub fn within(&self, kept: &[EpochEntry]) -> KnownDamage {
        let left = |all: &[Gap]| all.iter().copied().filter(|gap| bytes_in(kept, gap.from, gap.to) > 0).collect();
        KnownDamage { no_copy: left(&self.no_copy), differing: left(&self.differing), ..*self }
    }
}

/// The ranges below `end` that fewer than `needed` slots have. `gaps` lists the gaps of each reachable slot.
pub fn held_by_too_few(gaps: &[&[Gap]], needed: usize, end: Lsn) -> Vec<Gap> {
    let mut bounds: Vec<Lsn> = gaps.iter().copied().flatten().flat_map(|gap| [gap.from, gap.to]).collect();
    bounds.retain(|bound| *bound < end);
    bounds.extend([Lsn::NONE, end]);
    bounds.sort_unstable();
    bounds.dedup();
    let holders = |at: Lsn| gaps.iter().filter(|own| !own.iter().any(|gap| gap.from <= at && at < gap.to)).count();
    bounds.windows(2).filter(|two| holders(two[0]) < needed).map(|two| Gap { from: two[0], to: two[1] }).collect()
}

fn forget(known: &mut Vec<Gap>, range: Gap) {
    for gap in known.iter_mut().filter(|gap| range.from <= gap.from && gap.from < range.to) {
        gap.from = range.to;
    }
    known.retain(|gap| gap.from < gap.to);
}

fn add(known: &mut Vec<Gap>, gap: Gap) {
    if known.contains(&gap) {
        return;
    }
    match known.get_mut(RANGES_MAX - 1) {
        Some(last) => *last = last.hull(gap),
        None => known.push(gap),
    }
}
