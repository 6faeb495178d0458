//! Merges tail files, into which openers have copied the end of the log, into the segments.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, SlotSet};
use crate::engine::slot::job::Job;
use crate::engine::writer::replicator::Replicator;
use crate::engine::writer::replicator::replica::ReplicaSet;
use std::time::Duration;

impl Replicator {
    /// Asks the live slots to merge their tail files and punch the `unused` addresses, after a fence check. Call this
    /// only when every earlier writer is gone (I31). Returns true once all six slots are done.
    pub fn merge(&mut self, unused: (Lsn, Lsn), now: Duration) -> bool {
        if !self.replicas.are_all_merged() {
            self.fence.waiting.merge = Some(unused);
            self.poll(now);
        }
        self.replicas.drained = self.replicas.are_all_merged();
        self.replicas.drained
    }
}

impl ReplicaSet {
    fn are_all_merged(&self) -> bool {
        self.which(|replica| replica.merged) == SlotSet::ALL
    }

    /// Sends the merge jobs to the live slots. Call this only after a clear fence check.
    pub fn merge_tails(&mut self, unused: (Lsn, Lsn)) {
        for slot in self.quorum.live().minus(self.which(|replica| replica.merged)).iter() {
            let (geometry, history) = (self.geometry, self.history.clone());
            // The slot's worker waits for an earlier process's writes to land in every range where the slot may have a
            // gap.
            let possible_gaps = self.quorum.gaps(slot).iter().copied().chain([self.unchecked]).collect();
            seeded_bug!(DrainTailAlone: possible_gaps = Vec::new());
            self.give(slot, Job::Merge { geometry, history, unused, possible_gaps });
        }
    }
}
