//! Merges tail files, in which openers kept the copied end of the log, into the segments.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, SlotSet};
use crate::engine::slot::job::Job;
use crate::engine::writer::replicator::Replicator;
use crate::engine::writer::replicator::replica::ReplicaSet;
use std::time::Duration;

impl Replicator {
    /// Every earlier process is gone: after a fence check live slots merge their tail files, and free the `unused`
    /// addresses. True once all six slots have done it.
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

    /// The fence check was clear.
    pub fn merge_tails(&mut self, unused: (Lsn, Lsn)) {
        for slot in self.quorum.live().minus(self.which(|replica| replica.merged)).iter() {
            let (geometry, history) = (self.geometry, self.history.clone());
            // Late writes are waited for wherever the slot may lack something.
            let possible_gaps = self.quorum.gaps(slot).iter().copied().chain([self.unchecked]).collect();
            seeded_bug!(DrainTailAlone: possible_gaps = Vec::new());
            self.give(slot, Job::Merge { geometry, history, unused, possible_gaps });
        }
    }
}
