//! Lists what each slot may lack when a writer opens the volume, from the slots' superblocks.
//!
//! The list must include everything that a slot lacks, because a gap that is not listed is never repaired. Data that is
//! listed and present costs only a read (I33, see the protocol page).

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet, format};
use crate::engine::format::superblock::{ScrubMark, Superblock};
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::quorum::gaps::Gaps;
use crate::engine::quorum::vote::Join;
use crate::health::Gap;

/// The ranges that the new epoch's superblocks list: each slot's gaps, and the log that must still be compared on all
/// slots.
pub struct PossibleGaps {
    pub gaps: Vec<(Slot, Gap)>,
    /// The range of log that repair must still compare on all slots.
    pub unchecked: Gap,
    /// The position at which the scrub resumes.
    pub scrub: ScrubMark,
    /// The slots whose files lack log, although no absence and no crash explains that.
    pub shrunk: SlotSet,
}

/// The facts from which an opener derives each slot's gaps, once it has decided where the log ends.
pub(crate) struct GapEvidence<'a> {
    /// Each slot's newest superblock; none for a slot that is blank or was not read.
    pub newest: [Option<&'a Superblock>; SLOTS],
    /// The gaps in each slot's files.
    pub missing: &'a [Vec<Gap>; SLOTS],
    pub blank: SlotSet,
    /// The number of the decision (the epoch history) that the opener chose.
    pub number: u64,
    /// The clean mark in the superblock that the opener chose.
    pub mark: Option<Lsn>,
    /// The last writer closed the volume cleanly.
    pub clean: bool,
    pub manifest: Lsn,
    pub redo: Lsn,
    pub history: &'a EpochHistory,
    /// The end of the log.
    pub end: Lsn,
}

impl GapEvidence<'_> {
    pub fn possible_gaps(&self) -> PossibleGaps {
        let decided = || self.newest.iter().flatten().filter(|s| s.number == self.number);
        let mut unchecked = decided().map(|s| s.unchecked).fold(Gap::NONE, Gap::hull);
        if !self.clean {
            // Writes that were in flight when the writer died may have reached only some slots, or only in part, so
            // repair must compare the slots' copies. Add only the log above the redo point, because the last
            // checkpoint's superblocks already list what may be missing below it.
            let last_writes = Gap { from: self.redo.max(self.history.last().begin), to: self.end };
            seeded_bug!(UncheckedForgotten: last_writes = Gap::NONE);
            unchecked = unchecked.hull(last_writes);
        }
        let (mut gaps, mut shrunk) = (Vec::new(), SlotSet::NONE);
        for slot in Slot::ALL {
            let listed = decided().flat_map(|s| &s.gaps).filter(|(s, _)| *s == slot);
            let listed = listed.map(|(_, g)| Gap { from: g.from, to: g.to.min(self.end) });
            let mut lacks = Gaps::from(listed.collect::<Vec<_>>());
            match (self.newest[slot.index()], self.blank.contains(slot)) {
                (Some(own), _) => {
                    let stale = (own.number, own.manifest, own.clean) != (self.number, self.manifest, self.mark);
                    let own = of_slot(Some(own), slot, self.history, self.end, stale);
                    own.into_iter().for_each(|gap| lacks.add(gap));
                    let missing = &self.missing[slot.index()];
                    if missing.iter().any(|gap| !lacks.touches(gap.from, gap.to) && !gap.overlaps(unchecked)) {
                        shrunk.insert(slot);
                    }
                    missing.iter().for_each(|gap| lacks.add(*gap));
                }
                (None, true) => lacks.add(Gap { from: self.history.entries()[0].begin, to: self.end }),
                // This slot is unreadable, so repair cannot compare its copy of the range `unchecked` with the other
                // slots' copies. List that range as a gap of this slot instead.
                (None, false) => lacks.add(unchecked),
            }
            gaps.extend(lacks.as_slice().iter().map(|gap| (slot, *gap)));
        }
        let scrub = decided().map(|s| s.scrub).max_by_key(|s| (s.begun_us, s.at)).unwrap_or_default();
        PossibleGaps { gaps, unchecked, scrub, shrunk }
    }
}

/// The gaps that `slot` may have below `to`, according to its `own` superblock; the entire log if it has none. `stale`
/// says that the slot should have a newer superblock, so its directory may be an old image.
pub fn of_slot(own: Option<&Superblock>, slot: Slot, history: &EpochHistory, to: Lsn, stale: bool) -> Vec<Gap> {
    let everything = Gap { from: history.entries()[0].begin, to };
    let Some(own) = own else { return vec![everything] };
    // Cut the superblock's gaps off at `to`. The log above `to` was either verified by reading it back from the slot,
    // or is still to be written.
    let listed = own.gaps.iter().filter(|(s, _)| *s == slot).map(|(_, g)| Gap { from: g.from, to: g.to.min(to) });
    let listed: Vec<Gap> = listed.collect();
    let lacks_all = match own.join {
        Join::Full => false,
        // A slot keeps its join point until its gaps are repaired. So if it has a join point but lists no gap, its
        // contents are unknown, and it may lack everything.
        Join::At { .. } => listed.is_empty() || own.join.needs_one(history),
        Join::Unset => true,
    };
    if lacks_all {
        return vec![everything];
    }
    let mut lacks = Gaps::from(listed);
    seeded_bug!(OldImageTrusted: stale = false);
    if stale || own.number < history.last().epoch {
        // The slot had all log below its superblock's redo point, except for writes that were in flight when that
        // checkpoint began. To include those writes, start the gap one extent before the redo point.
        let from = own.redo.0.saturating_sub(format::EXTENT);
        lacks.add(Gap { from: Lsn(from).max(everything.from), to });
    }
    lacks.as_slice().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::format::superblock::{Durability, Geometry};
    use crate::engine::quorum::epochs::EpochEntry;

    const BEGIN: Lsn = Lsn(4096);
    const END: Lsn = Lsn(5 * format::EXTENT);
    const REDO: Lsn = Lsn(3 * format::EXTENT);
    const EVERYTHING: Gap = Gap { from: BEGIN, to: END };

    fn gap(from: u64, to: u64) -> Gap {
        Gap { from: Lsn(from), to: Lsn(to) }
    }

    /// Epoch 1, nothing of epoch 2, and epoch 3, whose writer is the last one.
    fn history() -> EpochHistory {
        let entry = |epoch, begin, end| EpochEntry { epoch, begin, end };
        let two = Lsn(2 * format::EXTENT);
        EpochHistory::from_entries(vec![entry(1, BEGIN, Lsn(9000)), entry(3, two, Lsn::MAX)]).unwrap()
    }

    /// A slot's superblock as the last writer wrote it.
    fn superblock(slot: u8) -> Superblock {
        let id = uuid::Uuid::from_u128(1);
        Superblock {
            cold: Default::default(),
            commit: Default::default(),
            upstream: None,
            format: format::VERSION,
            geometry: Geometry {
                volume: id,
                log: id,
                page_size: 4096,
                block_size: 4096,
                pg_size: 64 << 20,
                is_fork: false,
            },
            slot: Slot(slot),
            number: 3,
            version: 1,
            incarnation: 0,
            history: history(),
            join: Join::Full,
            clean: None,
            manifest: Lsn(7777),
            redo: REDO,
            durability: Durability::Dsync,
            unfinished: false,
            gaps: Vec::new(),
            unchecked: Gap::NONE,
            scrub: ScrubMark::default(),
            disks: Default::default(),
            mounts: [None; SLOTS],
        }
    }

    #[test]
    fn a_slots_own_superblock_tells_what_it_may_lack() {
        let listed = vec![(Slot(0), gap(1, 2)), (Slot(5), gap(50, 60)), (Slot(5), Gap { from: REDO, to: END + 9 })];
        let listed_of_5 = vec![gap(50, 60), Gap { from: REDO, to: END }];
        let recent = Gap { from: Lsn(REDO.0 - format::EXTENT), to: END };
        let joined = |by| Join::At { at: Lsn(8000), by };
        let own = superblock(5);
        for (name, own, stale, want) in [
            ("no superblock", None, false, vec![EVERYTHING]),
            ("a full copy", Some(own.clone()), false, vec![]),
            (
                "gaps are listed, also those of another slot",
                Some(Superblock { gaps: listed.clone(), ..own.clone() }),
                false,
                listed_of_5,
            ),
            ("it may be an old image", Some(own.clone()), true, vec![recent]),
            (
                "an old image from the start of the log",
                Some(Superblock { redo: Lsn(8000), ..own.clone() }),
                true,
                vec![EVERYTHING],
            ),
            ("it missed an epoch", Some(Superblock { number: 2, ..own.clone() }), false, vec![recent]),
            ("it was formatted", Some(Superblock { join: Join::Unset, ..own.clone() }), false, vec![EVERYTHING]),
            (
                "it has a join point and no listed gap",
                Some(Superblock { join: joined(3), ..own.clone() }),
                false,
                vec![EVERYTHING],
            ),
            (
                "it has a join point and is being repaired",
                Some(Superblock { join: joined(3), gaps: vec![(Slot(5), gap(50, 60))], ..own.clone() }),
                false,
                vec![gap(50, 60)],
            ),
            (
                "its join point is of a decision that was passed over",
                Some(Superblock { join: joined(2), gaps: vec![(Slot(5), gap(50, 60))], ..own }),
                false,
                vec![EVERYTHING],
            ),
        ] {
            assert_eq!(of_slot(own.as_ref(), Slot(5), &history(), END, stale), want, "{name}");
        }
    }

    /// The possible gaps of slots that are as the last writer left them, except for what `change` does to them.
    fn possible_gaps(clean: bool, change: impl FnOnce(&mut [Option<Superblock>; SLOTS], &mut SlotSet)) -> PossibleGaps {
        let mut supers = Slot::ALL.map(|s| Some(superblock(s.0)));
        let mut blank = SlotSet::NONE;
        change(&mut supers, &mut blank);
        let newest = [0, 1, 2, 3, 4, 5].map(|i| supers[i].as_ref());
        let (history, manifest, missing) = (history(), Lsn(7777), Default::default());
        GapEvidence {
            newest,
            missing: &missing,
            blank,
            number: 3,
            mark: None,
            clean,
            manifest,
            redo: REDO,
            history: &history,
            end: END,
        }
        .possible_gaps()
    }

    #[test]
    fn all_superblocks_together_tell_what_slots_may_lack() {
        let tail = Gap { from: REDO, to: END };
        let recent = Gap { from: Lsn(REDO.0 - format::EXTENT), to: END };
        // Only slot 5 has a gap.
        let of_5 = |gap: Gap| vec![(Slot(5), gap)];
        let d = possible_gaps(true, |_, _| ());
        assert_eq!((d.gaps, d.unchecked), (vec![], Gap::NONE), "closed clean");
        let d = possible_gaps(false, |_, _| ());
        assert_eq!((d.gaps, d.unchecked), (vec![], tail), "killed: everything above the redo point is unchecked");
        let d = possible_gaps(false, |s, _| s[2].as_mut().unwrap().unchecked = gap(4096, 9000));
        assert_eq!((d.gaps, d.unchecked), (vec![], EVERYTHING), "killed again before the check was done");
        let d = possible_gaps(false, |s, _| s[5] = None);
        assert_eq!((d.gaps, d.unchecked), (of_5(tail), tail), "unreachable after a kill: it misses the check");
        let d = possible_gaps(true, |s, _| s[5] = None);
        assert_eq!(d.gaps, vec![], "unreachable after a clean close");
        let d = possible_gaps(true, |s, blank| {
            s[5] = None;
            blank.insert(Slot(5));
        });
        assert_eq!(d.gaps, of_5(EVERYTHING), "blank");
        let d = possible_gaps(true, |s, _| s[5].as_mut().unwrap().manifest = Lsn(6666));
        assert_eq!(d.gaps, of_5(recent), "it missed a checkpoint");
        let d = possible_gaps(true, |s, _| s[5].as_mut().unwrap().clean = Some(END));
        assert_eq!(d.gaps, of_5(recent), "its clean mark differs");
        let d = possible_gaps(true, |s, _| {
            s[5] = None;
            s[0].as_mut().unwrap().gaps = vec![(Slot(5), gap(50, 60)), (Slot(5), Gap { from: REDO, to: END + 9 })];
        });
        assert_eq!(
            d.gaps,
            [(Slot(5), gap(50, 60)), (Slot(5), tail)],
            "a gap that another slot lists counts up to the end of the log"
        );
        let d = possible_gaps(true, |s, _| {
            let own = s[0].as_mut().unwrap();
            (own.number, own.gaps, own.unchecked) = (2, vec![(Slot(5), gap(50, 60))], gap(50, 60));
        });
        assert_eq!(
            (d.gaps, d.unchecked),
            (vec![(Slot(0), recent)], Gap::NONE),
            "gaps in the superblock of an older decision do not count"
        );
    }

    #[test]
    fn the_scrub_goes_on_where_the_newest_one_stopped() {
        let mark = |at, begun_us| ScrubMark { at: Lsn(at), begun_us };
        let d = possible_gaps(true, |s, _| {
            for (i, m) in [mark(900, 5), mark(100, 8), mark(200, 8)].into_iter().enumerate() {
                s[i].as_mut().unwrap().scrub = m;
            }
        });
        assert_eq!(d.scrub, mark(200, 8));
    }
}
