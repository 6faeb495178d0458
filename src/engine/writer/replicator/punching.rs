//! Punches freed ranges of the log on the slots, and removes segments of which nothing is left.
//!
//! A slot punches a range only after four superblocks name the manifest that freed it, and after a fence check that
//! began later: an opener that claims later reads that manifest, and one that claimed before may still need what an
//! older manifest points to. The addresses of a freed range are never used again, so a slot may punch it late, twice,
//! or in a later process.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, SLOTS, Slot};
use crate::engine::checkpoint::freed::{FreedRanges, LogRange};
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::slot::job::{Job, JobKind};
use crate::engine::writer::replicator::replica::ReplicaSet;
use std::time::Duration;

/// The pause after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

pub struct Punching {
    /// Freed ranges that no view can read.
    punchable: FreedRanges,
    slots: [SlotPunching; SLOTS],
}

#[derive(Default)]
struct SlotPunching {
    /// Ranges that this process's manifests freed, and that the slot has not punched yet.
    pending: Vec<LogRange>,
    /// The slot may not have punched what was freed earlier, because a process died over it or the slot was
    /// unavailable. All that was ever freed is punched again.
    may_have_missed: bool,
    /// The slot's worker is punching these.
    in_work: Vec<LogRange>,
    retry_at: Duration,
}

impl Punching {
    pub fn new(freed: FreedRanges) -> Punching {
        let slot = |_| SlotPunching { may_have_missed: true, ..SlotPunching::default() };
        Punching { punchable: freed, slots: Slot::ALL.map(slot) }
    }

    pub fn punchable(&self) -> &FreedRanges {
        &self.punchable
    }

    /// The end of the last punchable range.
    pub fn end(&self) -> Lsn {
        self.punchable.ranges().last().map_or(Lsn::NONE, |range| range.to)
    }

    /// No view can read these ranges any more. They are punched together with what lies between epochs beside them.
    pub fn add(&mut self, ranges: &[LogRange], history: &EpochHistory) {
        let before = self.punchable.clone();
        ranges.iter().for_each(|range| self.punchable.add(*range));
        self.punchable.absorb(history);
        // Only the new ranges: the others may be most of all addresses.
        let new: Vec<LogRange> = self.punchable.ranges().iter().flat_map(|range| before.lacks(*range)).collect();
        for slot in &mut self.slots {
            slot.pending.extend(&new);
        }
    }

    /// The slot may not have punched what was freed meanwhile.
    pub fn may_have_missed(&mut self, slot: Slot) {
        self.slots[slot.index()].may_have_missed = true;
    }

    fn has_work(&self, slot: Slot) -> bool {
        let slot = &self.slots[slot.index()];
        let missed = slot.may_have_missed && !self.punchable.ranges().is_empty();
        seeded_bug!(PunchForgotten: missed = false);
        missed || !slot.pending.is_empty()
    }

    /// A live slot has ranges to punch, or is punching.
    pub fn is_busy(&self, replicas: &ReplicaSet) -> bool {
        replicas.quorum.live().iter().any(|slot| self.has_work(slot) || replicas[slot].has_job(JobKind::Punch))
    }

    /// A live slot has ranges to punch that this process's manifests freed.
    pub fn has_new_ranges(&self, replicas: &ReplicaSet) -> bool {
        replicas.quorum.live().iter().any(|slot| !self.slots[slot.index()].pending.is_empty())
    }

    /// The slot has ranges to punch, and can do it now.
    pub fn can_punch(&self, slot: Slot, replicas: &ReplicaSet, now: Duration) -> bool {
        // Log writes that the slot is yet to get there would take the space again.
        let end = self.end();
        seeded_bug!(PunchAhead: end = Lsn::NONE);
        let is_written = replicas.quorum.cursor(slot).is_some_and(|cursor| end <= cursor);
        // And so would writes of an earlier process, or the merging of a tail file.
        let is_quiet = replicas.drained || replicas[slot].merged;
        let is_idle = !replicas[slot].has_job(JobKind::Punch) && now >= self.slots[slot.index()].retry_at;
        is_written && is_quiet && is_idle && self.has_work(slot)
    }

    /// The fence check was clear: slots punch what they can.
    pub fn begin(&mut self, replicas: &mut ReplicaSet) {
        for slot in Slot::ALL {
            if !self.can_punch(slot, replicas, replicas.now) {
                continue;
            }
            let all = self.punchable.ranges().to_vec();
            let work = &mut self.slots[slot.index()];
            let pending = std::mem::take(&mut work.pending);
            let runs = if std::mem::take(&mut work.may_have_missed) { all.clone() } else { pending };
            work.in_work.clone_from(&runs);
            replicas.give(slot, Job::Punch { runs, all, geometry: replicas.geometry, epoch: replicas.epoch });
        }
        replicas.disk.submit();
    }

    /// The slot has punched its ranges, or could not.
    pub fn ended(&mut self, slot: Slot, punched: bool, replicas: &mut ReplicaSet) {
        let work = &mut self.slots[slot.index()];
        let ranges = std::mem::take(&mut work.in_work);
        if !punched {
            work.pending.extend(ranges);
            work.retry_at = replicas.now + RETRY_PAUSE;
        } else if replicas.quorum.away(slot).is_none() {
            replicas.gave_space_back(slot);
        }
        replicas.publish_space();
    }

    /// Why slots have ranges left to punch.
    #[cfg(feature = "sim")]
    pub fn report(&self, replicas: &ReplicaSet) -> String {
        let of = |slot: Slot| {
            let (cursor, merged) = (replicas.quorum.cursor(slot), replicas[slot].merged);
            format!("{slot}: cursor {cursor:?}, merged {merged}")
        };
        let all: Vec<String> = Slot::ALL.into_iter().filter(|slot| self.has_work(*slot)).map(of).collect();
        let (drained, last) = (replicas.drained, self.punchable.ranges().last());
        format!("{all:?}, drained {drained}, last {last:?}")
    }
}
