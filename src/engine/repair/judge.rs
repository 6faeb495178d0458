//! Compares what the slots have of a part of the log, and decides which groups are copied to which slots.
//!
//! A copy that verifies replaces one that does not. If two copies verify and differ, neither is changed, because either
//! may be the right one.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet};
use crate::engine::repair::copies::{GroupCopy, LogPart, RepairPiece, SlotCopy};
use crate::health::Gap;
use bytes::Bytes;

/// Compares the slots' copies of a part of the log. `limits` has an address for each slot: the slot should have every
/// group that begins below that address. `None` in `copies` means that the slot was not read, so no group is copied
/// from it or to it.
pub fn judge(part: &LogPart, copies: &[Option<SlotCopy>; SLOTS], limits: &[Lsn; SLOTS]) -> Verdict {
    let mut verdict = Verdict::default();
    for entry in part.entries.iter() {
        let mut at = part.from.max(entry.begin);
        let to = part.to.min(entry.end);
        while at < to {
            let here: [Option<&GroupCopy>; SLOTS] = std::array::from_fn(|i| {
                let copy = copies[i].as_ref()?;
                copy.binary_search_by_key(&at, |g| g.at).ok().map(|n| &copy[n])
            });
            let mut valid = Slot::ALL.into_iter().filter_map(|s| Some((s, here[s.index()]?)));
            let Some((first, group)) = valid.next() else {
                let next = copies.iter().flatten().filter_map(|c| next_group(c, at)).min().unwrap_or(to).min(to);
                verdict.nowhere.push(Gap { from: at, to: next });
                at = next;
                continue;
            };
            let differs = |g: &GroupCopy| (g.len, g.hash) != (group.len, group.hash);
            let other = valid.find(|(_, g)| differs(g));
            seeded_bug!(DifferingRepaired: other = None);
            seeded_bug!(WorseCopyAsSource: other = None);
            if let Some((other, _)) = other {
                verdict.differs.push(Differs { at, slots: (first, other) });
                at = at + group.len;
                continue;
            }
            let source = here.iter().flatten().find_map(|g| Some((*g, g.bytes.as_ref()?)));
            for slot in Slot::ALL {
                let lacks = here[slot.index()].is_none_or(|g| g.in_tail);
                seeded_bug!(DifferingRepaired: lacks = lacks || here[slot.index()].is_some_and(differs));
                seeded_bug!(WorseCopyAsSource: lacks = lacks || here[slot.index()].is_some_and(differs));
                seeded_bug!(RepairGood: lacks = true);
                if copies[slot.index()].is_some() && lacks && at < limits[slot.index()] {
                    match source {
                        Some((group, bytes)) => add(&mut verdict.repairs[slot.index()], group, bytes),
                        None => verdict.needs_bytes = true,
                    }
                }
            }
            at = at + group.len;
        }
    }
    verdict
}

/// The result of comparing a part of the log: what to copy, and what cannot be repaired.
#[derive(Debug, Default)]
pub struct Verdict {
    /// For each slot, the sequences of adjacent groups that repair must write to it.
    pub repairs: [Vec<RepairPiece>; SLOTS],
    /// Groups that verify on two slots and differ.
    pub differs: Vec<Differs>,
    /// The ranges that are missing on all slots that were read.
    pub nowhere: Vec<Gap>,
    /// True if a slot lacks a group that another slot has, but the read returned only the group's hash. This part of
    /// the log must be read again to get the bytes.
    needs_bytes: bool,
}

/// Two slots with different groups at one address. Both verify.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Differs {
    pub at: Lsn,
    pub slots: (Slot, Slot),
}

impl Verdict {
    /// The slots that have groups to be written.
    pub fn to_repair(&self) -> SlotSet {
        Slot::ALL.into_iter().filter(|s| !self.repairs[s.index()].is_empty()).collect()
    }

    /// Whether writing `repairs` fixes everything that is wrong in the compared part of the log.
    pub fn suffices(&self) -> bool {
        self.is_complete() && !self.needs_bytes
    }

    /// True if every compared group has a valid copy, and no two valid copies of a group differ.
    pub fn is_complete(&self) -> bool {
        self.differs.is_empty() && self.nowhere.is_empty()
    }
}

/// The address of the first group above `at`.
fn next_group(copy: &SlotCopy, at: Lsn) -> Option<Lsn> {
    copy.get(copy.partition_point(|g| g.at <= at)).map(|g| g.at)
}

/// Adds a group to a slot's writes. Groups that are adjacent both in one buffer and in the log become one write.
fn add(pieces: &mut Vec<RepairPiece>, group: &GroupCopy, bytes: &Bytes) {
    if let Some(last) = pieces.last_mut()
        && last.bytes.as_ptr() == bytes.as_ptr()
        && last.range.end == group.range.start
        && last.at + last.range.len() as u64 == group.at
    {
        last.range.end = group.range.end;
        return;
    }
    pieces.push(RepairPiece { at: group.at, bytes: bytes.clone(), range: group.range.clone() });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::quorum::epochs::EpochEntry;
    use std::sync::Arc;

    const BLOCK: u64 = 4096;
    const BEGIN: Lsn = Lsn(1 << 20);

    fn part(groups: u64) -> LogPart {
        let entry = EpochEntry { epoch: 1, begin: BEGIN, end: BEGIN + groups * BLOCK };
        LogPart { from: BEGIN, to: BEGIN + (1 << 20), entries: Arc::new([entry]) }
    }

    /// A copy with one letter for each group: `a` and `b` are valid and differ, `t` is `a` in a tail file, and `.` is
    /// missing.
    fn copy(letters: &str) -> Option<SlotCopy> {
        let bytes = Bytes::from(vec![0; 1 << 20]);
        let found = |(i, letter): (usize, char)| {
            let at = BEGIN + i as u64 * BLOCK;
            let range = i * BLOCK as usize..(i + 1) * BLOCK as usize;
            let (hash, in_tail) = match letter {
                'a' => (1, false),
                'b' => (2, false),
                't' => (1, true),
                _ => return None,
            };
            Some(GroupCopy { at, len: BLOCK, hash, bytes: Some(bytes.clone()), range, in_tail })
        };
        Some(letters.chars().enumerate().filter_map(found).collect())
    }

    fn summary(copies: [Option<SlotCopy>; SLOTS], limits: [Lsn; SLOTS]) -> (String, usize, Vec<(u64, u64)>) {
        let verdict = judge(&part(4), &copies, &limits);
        let number = |lsn: Lsn| (lsn - BEGIN) / BLOCK;
        let mut words = Vec::new();
        for slot in Slot::ALL {
            for piece in &verdict.repairs[slot.index()] {
                words.push(format!("{slot}:{}+{}", number(piece.at), piece.range.len() as u64 / BLOCK));
            }
        }
        let nowhere = verdict.nowhere.iter().map(|g| (number(g.from), number(g.to))).collect();
        (words.join(" "), verdict.differs.len(), nowhere)
    }

    #[test]
    fn a_valid_group_is_copied_to_the_slots_that_lack_it() {
        let all = [Lsn::MAX; SLOTS];
        for (copies, want) in [
            (["aaaa", "aaaa", "aaaa", "aaaa", "aaaa", "aaaa"], ("", 0, vec![])),
            (["aaaa", "a..a", "....", "aa.a", "aaaa", "aaaa"], ("1:1+2 2:0+4 3:2+1", 0, vec![])),
            // A slot is a source for the groups that it has, whatever else it lacks.
            (
                ["a...", ".a..", "..a.", "...a", "....", "aaaa"],
                ("0:1+3 1:0+1 1:2+2 2:0+2 2:3+1 3:0+3 4:0+1 4:1+1 4:2+1 4:3+1", 0, vec![]),
            ),
            // A copy in a tail file is a source, too, and is copied into its own slot's segment.
            (["t...", "a...", "....", "....", "....", "...."], ("0:0+1 2:0+1 3:0+1 4:0+1 5:0+1", 0, vec![(1, 4)])),
            // Two valid copies differ: neither is changed.
            (["ba..", "aa..", "aa..", "aa..", "aa..", ".a.."], ("", 1, vec![(2, 4)])),
            // No slot has the second and third group; the fourth is repaired all the same.
            (["a..a", "a..a", "a..a", "a..a", "a..a", "a..."], ("5:3+1", 0, vec![(1, 3)])),
        ] {
            let (repairs, differs, nowhere) = summary(copies.map(copy), all);
            // The number of pieces depends on the sources, so only groups are counted.
            let count = |words: &str| -> u64 {
                words.split_whitespace().filter_map(|w| w.split_once('+')?.1.parse::<u64>().ok()).sum()
            };
            assert_eq!((count(&repairs), differs, nowhere), (count(want.0), want.1, want.2), "{copies:?}: {repairs}");
            if !want.0.contains("4:0+1 4:1+1") {
                assert_eq!(repairs, want.0, "{copies:?}");
            }
        }
    }

    #[test]
    fn a_group_whose_bytes_were_not_kept_must_be_read_again() {
        let without = |letters: &str| {
            let copy = copy(letters)?.into_iter().map(|g| GroupCopy { bytes: None, ..g });
            Some(copy.collect::<SlotCopy>())
        };
        let judged = |source: &str, target: &str| {
            let copies = [None, without(target), copy(source), None, None, None];
            judge(&part(4), &copies, &[Lsn::MAX; SLOTS])
        };
        let verdict = judged("aaaa", "a..a");
        assert!(verdict.suffices() && verdict.repairs[1].len() == 1);
        assert_eq!(verdict.to_repair(), SlotSet::NONE.with(Slot(1)));
        assert_eq!(verdict.repairs[1][0].range, 4096..12288);
        // The source lacks what the target has.
        let verdict = judged("aa.a", "aaaa");
        assert!(verdict.needs_bytes && verdict.is_complete() && !verdict.suffices());
        assert!(!judged("aa.a", "aa.a").suffices());
    }

    #[test]
    fn nothing_is_copied_above_a_slots_limit_or_to_a_slot_that_was_not_read() {
        let mut copies = ["aaaa", "a...", "....", "aaaa", "aaaa", "aaaa"].map(copy);
        copies[2] = None;
        let mut limits = [Lsn::MAX; SLOTS];
        limits[1] = BEGIN + 2 * BLOCK;
        assert_eq!(summary(copies, limits), ("1:1+1".into(), 0, vec![]));
    }
}
