//! Merges tail files, into which openers have copied the end of the log, into the segments.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, SlotSet};
use crate::engine::slot::job::Job;
use crate::engine::writer::replicator::replica::ReplicaSet;

/// Whether all six slots have merged their tail files.
pub fn is_done(replicas: &ReplicaSet) -> bool {
    replicas.which(|replica| replica.merged) == SlotSet::ALL
}

/// Sends the merge jobs to the live slots. Call this only after a clear fence check.
pub fn begin(unused: (Lsn, Lsn), replicas: &mut ReplicaSet) {
    for slot in replicas.quorum.live().minus(replicas.which(|replica| replica.merged)).iter() {
        // The slot's worker waits for an earlier process's writes to land in every range where the slot may have a gap.
        let possible_gaps = replicas.quorum.gaps(slot).iter().copied().chain([replicas.unchecked]).collect();
        seeded_bug!(DrainTailAlone: possible_gaps = Vec::new());
        let history = replicas.history.clone();
        replicas.give(slot, Job::Merge { geometry: replicas.geometry, history, unused, possible_gaps });
    }
}
