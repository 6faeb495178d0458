//! Merges tail files, into which openers have copied the end of the log, into the segments.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, SlotSet};
use crate::engine::slot::job::Job;
use crate::engine::writer::replicator::copy_set::CopySet;

/// Whether all six slots have merged their tail files.
pub fn is_done(copies: &CopySet) -> bool {
    copies.which(|copy| copy.merged) == SlotSet::ALL
}

/// Tells the live slots to merge their tail files into the segments. Call this only after a clear fence check.
pub fn begin(unused: (Lsn, Lsn), copies: &mut CopySet) {
    for slot in copies.quorum.live().minus(copies.which(|copy| copy.merged)).iter() {
        // List every range where the slot may have a gap. An earlier process may still have writes in flight to those
        // ranges. The slot's worker waits for these writes before it merges the tail files.
        let possible_gaps = copies.quorum.gaps(slot).iter().copied().chain([copies.unchecked]).collect();
        seeded_bug!(DrainTailAlone: possible_gaps = Vec::new());
        let history = copies.history.clone();
        copies.give(slot, Job::Merge { geometry: copies.geometry, history, unused, possible_gaps });
    }
}
