//! Counts each slot's faults for the superblocks.

use crate::base::lsn::{SLOTS, Slot, SlotSet};
use crate::engine::format::superblock::DiskRecord;
use crate::health::{Away, FaultCounts};
use std::time::Duration;

/// The longest time for which further faults of a slot belong to the same incident.
const INCIDENT_MAX: Duration = Duration::from_secs(3600);

pub struct FaultCounter {
    record: DiskRecord,
    /// When each slot's present incident began.
    incidents: [Option<Duration>; SLOTS],
    /// The record has a change that must not wait for the next checkpoint.
    is_due: bool,
    /// The slots whose gaps come from lost or truncated files.
    shrunk: SlotSet,
}

impl FaultCounter {
    pub fn new(record: DiskRecord, shrunk: SlotSet) -> FaultCounter {
        FaultCounter { record, incidents: [None; SLOTS], is_due: false, shrunk }
    }

    pub fn record(&self) -> DiskRecord {
        self.record
    }

    /// Whether the superblocks must be written for a change since the last call.
    pub fn take_due(&mut self) -> bool {
        std::mem::take(&mut self.is_due)
    }

    /// Filling a known gap is not a fault, unless the slot's files had lost that log.
    pub fn gap_filled(&mut self, slot: Slot, now: Duration) {
        if self.shrunk.contains(slot) {
            self.repaired(slot, now);
        }
    }

    pub fn repaired(&mut self, slot: Slot, now: Duration) {
        self.count(slot, |faults| &mut faults.repairs);
        self.in_incident(slot, now);
        self.is_due = true;
    }

    /// A read can fail again and again, so only the first failure of an incident is stored at once.
    pub fn failed(&mut self, slot: Slot, now: Duration) {
        self.count(slot, |faults| &mut faults.errors);
        self.in_incident(slot, now);
    }

    /// A departure without an error waits for the next superblock: another program may be replacing all slots in turn.
    pub fn left(&mut self, slot: Slot, why: Away, now: Duration) {
        self.shrunk = self.shrunk.without(slot);
        if why != Away::Full {
            self.count(slot, |faults| &mut faults.departures);
        }
        if why == Away::Error {
            self.failed(slot, now);
        }
    }

    pub fn scrub_ended(&mut self, wall_us: u64) {
        self.incidents = [None; SLOTS];
        self.record.set_scrubbed(wall_us);
    }

    pub fn forget(&mut self, slot: Slot) {
        self.incidents[slot.index()] = None;
        self.shrunk = self.shrunk.without(slot);
        self.record.forget(slot);
    }

    fn in_incident(&mut self, slot: Slot, now: Duration) {
        if self.incidents[slot.index()].is_none_or(|begun| now >= begun + INCIDENT_MAX) {
            self.incidents[slot.index()] = Some(now);
            self.count(slot, |faults| &mut faults.incidents);
            self.is_due = true;
        }
    }

    fn count(&mut self, slot: Slot, counter: fn(&mut FaultCounts) -> &mut u32) {
        let count = counter(self.record.faults_mut(slot));
        *count = count.saturating_add(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOT: Slot = Slot(2);

    #[test]
    fn only_faults_that_come_back_make_a_disk_failing() {
        let mut counter = FaultCounter::new(DiskRecord::default(), SlotSet::NONE);
        let own = |counter: &FaultCounter| counter.record().faults[SLOT.index()];
        (0..100).for_each(|second| counter.repaired(SLOT, Duration::from_secs(second)));
        counter.gap_filled(SLOT, 2 * INCIDENT_MAX);
        for why in [Away::Full, Away::Absent, Away::Behind] {
            counter.left(SLOT, why, 2 * INCIDENT_MAX);
        }
        assert_eq!(own(&counter), FaultCounts { repairs: 100, errors: 0, departures: 2, incidents: 1 });

        counter.left(SLOT, Away::Error, INCIDENT_MAX);
        assert!(counter.take_due() && !own(&counter).is_failing());
        counter.failed(SLOT, INCIDENT_MAX);
        assert!(!counter.take_due());
        counter.scrub_ended(7);
        counter.repaired(SLOT, INCIDENT_MAX);
        assert_eq!(own(&counter), FaultCounts { repairs: 101, errors: 2, departures: 3, incidents: 3 });
        assert!(own(&counter).is_failing());

        let before = counter.record().changes;
        counter.forget(SLOT);
        assert_eq!(counter.record().faults, [FaultCounts::default(); SLOTS]);
        assert!(counter.record().changes > before, "the cleared record must win over the former one");
    }
}
