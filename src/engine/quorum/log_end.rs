//! Decides where the log ends, from the groups that were found on the slots.
//!
//! An opener closes the last writer's epoch at this end, and begins its own epoch above it. A reader learns from
//! [`settled`] which part of the log no later opener can drop. This module does no I/O: `recovery::scan` reads the
//! slots.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, Slot, SlotSet};
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::quorum::epochs::{self, EpochEntry};
use std::collections::BTreeMap;

/// The end of the last writer's epoch, and the values derived from that end. The end is decided from all valid groups
/// on the reachable slots.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct LogEnd {
    /// The highest address that VDL is proven to have reached. The proof comes from one of the epoch's records, from a
    /// join point, or from the manifest's end address.
    pub vdl_floor: Lsn,
    /// The VCL of all reachable slots taken together: each group below it is complete on at least one slot.
    pub vcl: Lsn,
    /// The end of the last writer's epoch: the highest CPL at or below `vcl`.
    pub end: Lsn,
    /// The log's *tail*: the address ranges of the whole groups between `vdl_floor` and `end`. Each must be on four
    /// slots before the opener writes its decision.
    pub tail: Vec<(Lsn, Lsn)>,
    /// Where the next epoch begins.
    pub next_begin: Lsn,
}

/// The groups of the last writer's epoch that a scan found, by address.
pub type FoundGroups = BTreeMap<Lsn, GroupCopies>;

/// The copies of the group at one address. At least one slot has a valid record or group header there.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct GroupCopies {
    /// The end of the group; `Lsn::NONE` if no slot has a complete copy.
    pub end: Lsn,
    /// The slots on which the entire group verifies, in the segment or in a tail file.
    pub complete: SlotSet,
    /// The last CPL (end of an MTR) in the group.
    pub cpl: Option<Lsn>,
    /// The highest VDL that a valid record of the group carries, on any slot.
    pub vdl: Lsn,
}

/// The error when no reachable slot has a good copy of a group below the highest proven VDL. The log is damaged at that
/// group, and does not end there.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("no reachable slot has a good copy of LSN {at}, although the log continues to {vdl_floor}")]
pub struct Lost {
    pub at: Lsn,
    pub vdl_floor: Lsn,
}

/// Decides where the epoch `open` ends (I19 and I20, see the protocol page).
///
/// `from` is where the scan began: the redo point, or the epoch's start if that is higher. `proven_vdl` is an address
/// that VDL is known to have reached: the manifest's end or a valid join point, whichever is highest. Records in
/// `found` may prove a higher VDL.
pub fn decide_log_end(open: EpochEntry, from: Lsn, found: &FoundGroups, proven_vdl: Lsn) -> Result<LogEnd, Lost> {
    let from = from.max(open.begin);
    let vdl_floor = found.values().map(|g| g.vdl).max().unwrap_or(Lsn::NONE).max(proven_vdl);
    let mut vcl = from;
    let mut end = from;
    while let Some(group) = found.get(&vcl).filter(|g| g.complete.len() > 0) {
        end = group.cpl.unwrap_or(end);
        vcl = group.end;
        seeded_bug!(HalfMtr: end = vcl;);
    }
    let is_lost = vdl_floor > end;
    seeded_bug!(MissingEndsLog: is_lost = false);
    seeded_bug!(StrictGarbage: is_lost = is_lost || found.get(&vcl).is_some_and(|g| g.complete.len() == 0));
    if is_lost {
        return Err(Lost { at: vcl, vdl_floor });
    }
    let low = vdl_floor.max(open.begin);
    let tail = found.range(from..end).filter(|(_, g)| g.end > low).map(|(begin, g)| (*begin, g.end)).collect();
    let next_begin = epochs::reach(vcl.max(open.begin));
    seeded_bug!(BeginShort: next_begin = Lsn(epochs::reach(vcl).0 - crate::base::lsn::format::BLOCK_MIN));
    seeded_bug!(BeginFromVdl: next_begin = epochs::reach(end));
    seeded_bug!(EmptyEpochsShareBegin: next_begin = if vcl == open.begin { open.begin } else { next_begin });
    Ok(LogEnd { vdl_floor, vcl, end, tail, next_begin })
}

/// The groups of the log's tail (above the highest proven VDL) that are missing or damaged on `slot`.
pub fn lacking(log_end: &LogEnd, found: &FoundGroups, slot: Slot) -> Vec<(Lsn, Lsn)> {
    let missing = |begin: &Lsn| found.get(begin).is_none_or(|g| !g.complete.contains(slot));
    log_end.tail.iter().filter(|(begin, _)| missing(begin)).copied().collect()
}

/// For a reader: the address below which no later opener can drop anything, and whether the chosen decision is final
/// (I27, see the protocol page).
///
/// `holders` are the slots that have the decision, and `flushed` the slots that were flushed after being read.
/// `unclaimed` runs a fence check, which must begin after those reads.
pub fn settled(
    open: EpochEntry,
    log_end: &LogEnd,
    found: &FoundGroups,
    holders: SlotSet,
    flushed: SlotSet,
    unclaimed: impl FnOnce() -> bool,
) -> (Lsn, bool) {
    // A writer writes groups only after its decision is on four slots. So if the epoch has any group, the decision is
    // final.
    let has_groups = log_end.vcl > open.begin;
    let decided = holders.and(flushed).len() >= WRITE_QUORUM || has_groups;
    seeded_bug!(SettledByMinority: decided = true);
    let mut settled = log_end.vdl_floor;
    if decided {
        settled = settled.max(open.begin.min(log_end.end));
        let on_four = |begin: &Lsn| found.get(begin).filter(|g| g.complete.and(flushed).len() >= WRITE_QUORUM);
        // Stop at the first group that is not on four slots. A later opener may end the log there, even if later groups
        // have four copies.
        let end = log_end.tail.iter().map_while(|(begin, _)| on_four(begin)).filter_map(|group| group.cpl).max();
        seeded_bug!(SettledAcrossGap: end = log_end.tail.iter().filter_map(|(begin, _)| on_four(begin)?.cpl).max());
        if let Some(end) = end
            && unclaimed()
        {
            settled = settled.max(end);
        }
    }
    (settled.min(log_end.end), decided)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::lsn::format;

    const B: u64 = 4096;

    fn open() -> EpochEntry {
        EpochEntry { epoch: 1, begin: Lsn(B), end: Lsn::MAX }
    }

    /// Groups of one block each: (block number, slots that have it whole, whether it ends an MTR, the VDL that it
    /// carries).
    fn found(groups: &[(u64, &[u8], bool, u64)]) -> FoundGroups {
        groups
            .iter()
            .map(|&(n, complete, cpl, vdl)| {
                let begin = Lsn(n * B);
                let complete: SlotSet = complete.iter().map(|&s| Slot(s)).collect();
                let end = if complete.len() > 0 { begin + B } else { Lsn::NONE };
                (begin, GroupCopies { end, complete, cpl: cpl.then_some(begin + 200), vdl: Lsn(vdl) })
            })
            .collect()
    }

    #[test]
    fn the_log_ends_where_no_slot_has_a_copy_and_no_vdl_is_proven_beyond() {
        let s = found(&[(1, &[0, 1, 2, 3], true, 0), (2, &[4], true, B + 200), (4, &[0], true, B + 200)]);
        let r = decide_log_end(open(), Lsn(B), &s, Lsn::NONE).unwrap();
        assert_eq!((r.vcl, r.end, r.vdl_floor), (Lsn(3 * B), Lsn(2 * B + 200), Lsn(B + 200)));
        assert_eq!(r.tail, vec![(Lsn(B), Lsn(2 * B)), (Lsn(2 * B), Lsn(3 * B))]);
        assert_eq!(lacking(&r, &s, Slot(4)), vec![(Lsn(B), Lsn(2 * B))]);
    }

    #[test]
    fn an_empty_epoch_ends_where_it_begins() {
        let r = decide_log_end(open(), Lsn(B), &FoundGroups::new(), Lsn::NONE).unwrap();
        assert_eq!((r.vcl, r.end, r.tail.len()), (Lsn(B), Lsn(B), 0));
    }

    #[test]
    fn half_an_mtr_is_not_in_the_log() {
        // C4, see the protocol page.
        let s = found(&[(1, &[0, 1, 2, 3], true, 0), (2, &[0, 1, 2, 3], false, 0)]);
        let r = decide_log_end(open(), Lsn(B), &s, Lsn::NONE).unwrap();
        assert_eq!((r.vcl, r.end), (Lsn(3 * B), Lsn(B + 200)));
    }

    #[test]
    fn a_missing_group_below_the_vdl_floor_is_lost_and_not_the_end() {
        // C5, see the protocol page: a later record, in a whole or torn group, or a join point proves a higher VDL.
        let later = found(&[(1, &[0], true, 0), (3, &[5], true, 2 * B + 200)]);
        let torn = found(&[(1, &[0], true, 0), (3, &[], false, 2 * B + 200)]);
        let lost = Err(Lost { at: Lsn(2 * B), vdl_floor: Lsn(2 * B + 200) });
        assert_eq!(decide_log_end(open(), Lsn(B), &later, Lsn::NONE), lost);
        assert_eq!(decide_log_end(open(), Lsn(B), &torn, Lsn::NONE), lost);
        let joined = found(&[(1, &[0], true, 0)]);
        assert_eq!(decide_log_end(open(), Lsn(B), &joined, Lsn(2 * B + 200)), lost);
    }

    #[test]
    fn a_torn_group_above_the_vdl_floor_counts_as_absent() {
        // C6, see the protocol page.
        let s = found(&[(1, &[0, 1, 2, 3], true, 0), (2, &[], false, B + 200)]);
        let r = decide_log_end(open(), Lsn(B), &s, Lsn::NONE).unwrap();
        assert_eq!((r.vcl, r.end), (Lsn(2 * B), Lsn(B + 200)));
    }

    #[test]
    fn the_next_epoch_begins_beyond_the_unions_vcl_and_the_last_begin() {
        // C8 and C9, see the protocol page.
        let far = EpochEntry { epoch: 4, begin: Lsn(10 * epochs::reach(Lsn(B)).0), end: Lsn::MAX };
        let r = decide_log_end(far, far.begin, &FoundGroups::new(), Lsn::NONE).unwrap();
        assert_eq!(r.next_begin, epochs::reach(far.begin));
        let s = found(&[(1, &[3], false, 0)]);
        let r = decide_log_end(open(), Lsn(B), &s, Lsn::NONE).unwrap();
        assert_eq!((r.end, r.next_begin), (Lsn(B), epochs::reach(Lsn(2 * B))));
        // There is half an MTR only, and reach(end) and reach(VCL) differ.
        let last = (format::EXTENT - format::LAL) / B;
        let s = found(&[(last, &[3], false, 0)]);
        let r = decide_log_end(open(), Lsn(last * B), &s, Lsn::NONE).unwrap();
        assert_eq!((r.end, r.next_begin), (Lsn(last * B), Lsn(2 * format::EXTENT)));
    }

    #[test]
    fn groups_below_the_vdl_floor_are_not_in_the_tail() {
        let all: &[u8] = &[0, 1, 2, 3];
        let s = found(&[(1, all, true, 0), (2, all, true, 2 * B), (3, all, true, 3 * B)]);
        assert_eq!(decide_log_end(open(), Lsn(B), &s, Lsn::NONE).unwrap().tail, vec![(Lsn(3 * B), Lsn(4 * B))]);
    }

    #[test]
    fn the_tail_is_the_groups_between_the_vdl_floor_and_the_end() {
        // Half an MTR lies behind the end, and some scans begin in the middle.
        let s = found(&[(1, &[0], true, 0), (2, &[1], true, B + 200), (3, &[2], true, 0), (4, &[3], false, 0)]);
        let (two, three) = ((Lsn(2 * B), Lsn(3 * B)), (Lsn(3 * B), Lsn(4 * B)));
        for (from, proven_vdl, tail) in [
            (B, 0, vec![(Lsn(B), Lsn(2 * B)), two, three]),
            (B, 2 * B, vec![two, three]),
            (2 * B, 0, vec![two, three]),
            (0, 3 * B + 200, vec![three]),
        ] {
            let r = decide_log_end(open(), Lsn(from), &s, Lsn(proven_vdl)).unwrap();
            assert_eq!((r.tail, r.end, r.vcl), (tail, Lsn(3 * B + 200), Lsn(5 * B)), "{from} {proven_vdl}");
        }
        // The end is where a group ends: the next one holds half an MTR.
        let mut complete = s.clone();
        complete.entry(Lsn(3 * B)).and_modify(|group| group.cpl = Some(Lsn(4 * B)));
        assert_eq!(decide_log_end(open(), Lsn(B), &complete, Lsn(2 * B)).unwrap().tail, vec![two, three]);
        // The VDL floor may be the end itself, and no higher.
        assert!(decide_log_end(open(), Lsn(B), &s, Lsn(3 * B + 201)).is_err());
    }

    #[test]
    fn the_log_is_settled_up_to_where_four_flushed_copies_end() {
        let four: &[u8] = &[0, 1, 2, 3];
        let three: &[u8] = &[0, 1, 2];
        let set = |slots: &[u8]| -> SlotSet { slots.iter().map(|&s| Slot(s)).collect() };
        let (one, two) = (B + 200, 2 * B + 200);
        // (slots with the first and the second group, the VDL that the second carries, holders of the decision, flushed
        // slots, a clear fence check; settled, whether the decision is certain)
        for (first, second, vdl, holders, flushed, clear, end, decision) in [
            (four, four, 0, four, four, true, two, true),
            (four, three, 0, four, four, true, one, true),
            // A gap before the second group.
            (three, four, 0, four, four, true, B, true),
            // Four copies, one of which was not flushed.
            (four, four, 0, four, three, true, B, true),
            // Another opener may be at work.
            (four, four, 0, four, four, false, B, true),
            (four, four, one, four, four, false, one, true),
            // The epoch has groups, so its decision was on four slots.
            (four, four, 0, three, four, true, two, true),
        ] {
            let s = found(&[(1, first, true, 0), (2, second, true, vdl)]);
            let r = decide_log_end(open(), Lsn(B), &s, Lsn::NONE).unwrap();
            let got = settled(open(), &r, &s, set(holders), set(flushed), || clear);
            assert_eq!(got, (Lsn(end), decision), "{first:?} {second:?} {vdl} {holders:?} {flushed:?} {clear}");
        }
        // Without a group of the epoch the decision must be found on four slots.
        let r = decide_log_end(open(), Lsn(B), &FoundGroups::new(), Lsn::NONE).unwrap();
        for (holders, flushed, want) in
            [(four, four, (Lsn(B), true)), (three, four, (Lsn::NONE, false)), (four, three, (Lsn::NONE, false))]
        {
            assert_eq!(settled(open(), &r, &FoundGroups::new(), set(holders), set(flushed), || true), want);
        }
    }
}
