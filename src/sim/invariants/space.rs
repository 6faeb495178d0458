//! Invariants of reclaiming: a range is punched only if a manifest freed it that four superblocks named, and after a
//! fence check that began later.

use crate::base::lsn::{Lsn, Slot};
use crate::engine::checkpoint::freed::{FreedRanges, LogRange, bytes_in};
use crate::engine::checkpoint::manifest::Manifest;
use crate::engine::format::file_name::FileName;
use crate::engine::format::superblock::Superblock;
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::quorum::epochs::reach;
use crate::sim::world::{Disks, SlotCondition};

impl Disks {
    /// A manifest was sent. The next opener may have to read it.
    pub(super) fn manifest_sent(&mut self, p: usize, record: &crate::engine::format::record::Record<'_>) {
        let at = record.lsn;
        match Manifest::of_record(&record.fields, record.payload) {
            Some(manifest) => drop(self.invariants.manifests.insert(at, manifest.freed)),
            None => self.invariants.violated(p, "I40", || format!("writes a manifest at {at} that cannot be decoded")),
        }
    }

    /// A superblock that names a manifest was written to the slot.
    pub(super) fn manifest_named(&mut self, slot: Slot, s: &Superblock) {
        let Some(freed) = self.invariants.manifests.get(&s.manifest).filter(|f| !f.ranges().is_empty()) else { return };
        let slots = self.invariants.named_on.entry(s.manifest).or_default();
        let before = slots.len();
        slots.insert(slot);
        if before < WRITE_QUORUM && slots.len() >= WRITE_QUORUM {
            freed.ranges().iter().for_each(|run| self.invariants.freed.add(*run));
        }
    }

    /// Checks a job that punches ranges: a fence check that began after they were freed must have been clear.
    pub(super) fn judge_punch_job(&mut self, p: usize, slot: Slot, runs: &[LogRange]) {
        let record = &self.invariants.records[p];
        let Some(history) = record.open_history.clone() else { return };
        let kept = record.may_punch.kept(&history);
        if let Some(run) = runs.iter().find(|r| bytes_in(&kept, r.from, r.to) > 0) {
            let (from, to) = (run.from, run.to);
            self.invariants
                .violated(p, "I41", || format!("is to punch {from} to {to} on slot {slot} without a fence check"));
        }
    }

    /// Checks the punching of a range of a file.
    pub(in crate::sim) fn judge_punch(&mut self, p: usize, slot: Slot, name: FileName, offset: u64, len: u64) {
        let (FileName::Segment(pg), Some(g)) = (name, self.invariants.geometry) else { return };
        let Some(from) = FileName::begin_of(pg, g.pg_size).map(|begin| begin + offset) else { return };
        if self.is_ahead(p, from, from + len) || self.invariants.records[p].is_swapping() {
            return;
        }
        self.judge_freed(p, slot, from, from + len);
        let Some(history) = &self.invariants.records[p].open_history else { return };
        self.counts.punched_own += u64::from(from + len > history.last().begin);
        // Addresses between epochs are punched by a merge, which waits for writes in flight.
        if bytes_in(history.entries(), from, from + len) == 0 && !self.invariants.freed.touches(from, from + len) {
            self.judge_earlier_writes_ended(p, slot, name);
        }
    }

    /// A close gives the range back: nothing was sent there, no clean mark tells the next writer to begin there, and a
    /// writer that overtakes this one begins further up.
    fn is_ahead(&self, p: usize, from: Lsn, to: Lsn) -> bool {
        let record = &self.invariants.records[p];
        record.clean_mark.is_none() && record.sent_end <= from && to <= reach(record.fenced)
    }

    /// Nothing is made at the mount point of a disk that is not mounted: the mount would hide it.
    pub(in crate::sim) fn judge_place(&mut self, p: usize, slot: Slot) {
        if self.conditions[slot.index()] == SlotCondition::NotMounted {
            self.invariants.violated(p, "W1", || format!("makes a file at the mount point of slot {slot}"));
        }
    }

    /// The range must have been freed.
    pub(super) fn judge_freed(&mut self, p: usize, slot: Slot, from: Lsn, to: Lsn) {
        let Some(history) = self.invariants.records[p].open_history.clone() else {
            return self.invariants.violated(p, "I41", || format!("punches slot {slot} at {from}, but is not open"));
        };
        if bytes_in(&self.invariants.freed.kept(&history), from, to) > 0 {
            self.invariants
                .violated(p, "I41", || format!("punches slot {slot} from {from} to {to}, which was not freed"));
        }
    }

    /// Whether another process has opened a later epoch.
    pub fn is_overtaken(&self, p: usize) -> bool {
        self.invariants.records.iter().any(|other| other.epoch > self.invariants.records[p].epoch)
    }

    /// All ranges that were freed so far.
    pub fn freed(&self) -> &FreedRanges {
        &self.invariants.freed
    }
}
