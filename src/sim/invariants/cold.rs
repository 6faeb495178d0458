//! Invariants of cold log: after each punch any three good slots give the whole stripe, and swaps keep to K5, K6 and K7.

use crate::base::lsn::{Lsn, Slot, SlotSet};
use crate::engine::format::file_name::FileName;
use crate::engine::format::stripe::STRIPE;
use crate::engine::format::superblock::Superblock;
use crate::engine::slot::job::Job;
use crate::sim::fragments::StripeBlocks;
use crate::sim::world::{Disks, newest_superblock};
use std::ops::Range;

impl Disks {
    /// The stripes in which a range of the slot's file has data.
    pub(in crate::sim) fn stripes_with_data(&self, slot: Slot, name: FileName, range: Range<u64>) -> Vec<Lsn> {
        let Some((file, g)) = self.files[slot.index()].get(&name).zip(self.invariants.geometry) else {
            return Vec::new();
        };
        let Some(begin) = name.pg().and_then(|pg| FileName::begin_of(pg, g.pg_size)) else { return Vec::new() };
        let has_data = |at: &u64| file.first_written(range.start.max(*at), range.end.min(at + STRIPE)).is_some();
        let offsets = (range.start / STRIPE * STRIPE..range.end.min(g.pg_size)).step_by(STRIPE as usize);
        offsets.filter(has_data).map(|at| begin + at).collect()
    }

    /// The blocks of a stripe that are in the process's log, and not freed.
    pub(in crate::sim) fn stripe_blocks(&self, p: usize, at: Lsn) -> Option<StripeBlocks> {
        let invariants = &self.invariants;
        let kept = invariants.freed.kept(invariants.records[p].open_history.as_ref()?);
        let blocks =
            kept.iter().flat_map(|e| invariants.blocks_between(e.epoch, e.begin.max(at), e.end.min(at + STRIPE)));
        Some(StripeBlocks { at, geometry: invariants.geometry?, blocks: blocks.collect() })
    }

    /// The slot has lost data of these stripes by a punch, or with its file.
    pub(in crate::sim) fn judge_stripes(&mut self, p: usize, slot: Slot, name: FileName, stripes: &[Lsn]) {
        let swaps = self.invariants.records[p].is_swapping();
        let is_copy = matches!(name, FileName::Segment(_));
        if is_copy && !swaps {
            return;
        }
        let good = SlotSet::ALL.minus(self.atlas.damaged());
        for &at in stripes {
            let lost = self.stripe_blocks(p, at).and_then(|stripe| stripe.first_lost(&self.files, good, Some(slot)));
            if let Some((set, at)) = lost {
                let what =
                    || format!("punches {name} on slot {slot}, and slots {set:?} no longer give the log at {at}");
                self.invariants.violated(p, "K3", what);
            }
            let allows = |own: &Superblock| own.cold.is_on() && own.redo >= at + STRIPE;
            let is_behind = |other: &Slot| !newest_superblock(&self.files[other.index()]).is_some_and(allows);
            if let Some(other) = good.iter().find(is_behind).filter(|_| is_copy && good.contains(slot)) {
                let what = || format!("swaps the stripe at {at}, which the superblock of slot {other} does not allow");
                self.invariants.violated(p, "K5", what);
            }
            match (swaps, is_copy) {
                (true, true) => self.counts.swaps += 1,
                (true, false) => self.counts.swaps_back += 1,
                (false, _) => self.counts.fragments_freed += 1,
            }
        }
        if swaps {
            self.judge_earlier_writes_ended(p, slot, name);
        }
    }

    /// One AZ swaps at a time, each after a clear fence check.
    pub(super) fn judge_swap_job(&mut self, p: usize, slot: Slot) {
        let is_elsewhere = |(other, job): &(Slot, Job)| other.az() != slot.az() && matches!(job, Job::Coding(..));
        if self.invariants.records[p].coded_unfenced || self.processes[p].jobs.iter().any(is_elsewhere) {
            self.invariants.violated(p, "K7", || format!("lets slot {slot} swap without a fence check of its own"));
        }
    }
}
