//! The last check of a disk operation (job) before it goes to a slot. Zeroing and punching cannot be undone, and all
//! six slots get the same job, so a wrong job would leave no copy to repair from.

use crate::base::lsn::{Lsn, Slot, format};
use crate::engine::checkpoint::freed;
use crate::engine::format::stripe::STRIPE;
use crate::engine::quorum::cursors::QuorumState;
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::slot::cold::jobs::StripeJob;
use crate::engine::slot::job::Job;

/// Panics if the job would destroy log that is in use, or would write a superblock that the next opener would reject.
pub fn assert_in_bounds(job: &Job, slot: Slot, quorum: &QuorumState, history: &EpochHistory) {
    match job {
        Job::Zero { from, to, pg_size, .. } => {
            assert!(quorum.closed_end() <= *from, "only space ahead of the log is zeroed");
            assert!(from < to && *to <= from.floor(*pg_size) + *pg_size, "zeros lie in one segment");
        }
        Job::GiveBack { from, to, .. } => {
            assert!(quorum.closed_end() <= *from && from < to, "only space ahead of the log is given back");
        }
        Job::Punch { runs, all, .. } => {
            let is_frame = |lsn: Lsn| lsn.0.is_multiple_of(format::FRAME);
            for range in runs.iter().chain(all) {
                assert!(is_frame(range.from) && is_frame(range.to), "only whole frames are punched");
                assert!(range.to <= quorum.vdl(), "the end of the log is not punched");
            }
        }
        Job::Merge { unused: (from, to), .. } => {
            assert!(freed::bytes_in(history.entries(), *from, *to) == 0, "a merge punches only between epochs");
        }
        Job::Coding(_, StripeJob::ToFragment(stripe) | StripeJob::ToCopy(stripe)) => {
            assert!(stripe.spec.at.0.is_multiple_of(STRIPE), "a swap punches one whole stripe");
            assert!(stripe.spec.at + STRIPE <= quorum.vdl(), "no stripe is swapped that is still being written");
        }
        Job::WriteSuperblock { superblock, .. } | Job::CheckSuperblock(superblock) | Job::Rejoin { superblock, .. } => {
            assert!(superblock.slot == slot, "a superblock names the slot that it lies on");
            assert!(superblock.number == history.last().epoch, "a writer changes only the superblocks of its epoch");
        }
        Job::RemoveOldEpochs { below } => {
            assert!(*below <= history.last().epoch, "the writer's own claim and superblock stay");
        }
        Job::Allocate { .. }
        | Job::ReadClaims(..)
        | Job::Reserve { .. }
        | Job::ShrinkReserve
        | Job::ReadPart { .. }
        | Job::Repair { .. }
        | Job::Stripe(..)
        | Job::Coding(..) => (),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::lsn::SlotSet;
    use crate::engine::checkpoint::freed::LogRange;
    use crate::engine::format::superblock::Geometry;
    use crate::engine::quorum::epochs::EpochEntry;

    const BEGIN: Lsn = Lsn(4 * format::FRAME + 4096);

    fn check(job: Job) {
        let history = EpochHistory::from_entries(vec![EpochEntry { epoch: 1, begin: BEGIN, end: Lsn::MAX }]).unwrap();
        assert_in_bounds(&job, Slot(0), &QuorumState::new(BEGIN, SlotSet::ALL), &history);
    }

    #[test]
    #[should_panic(expected = "the end of the log is not punched")]
    fn the_frame_with_the_end_of_the_log_is_not_punched() {
        let id = uuid::Uuid::nil();
        let geometry = Geometry {
            volume: id,
            log: id,
            page_size: 4096,
            block_size: 4096,
            pg_size: format::EXTENT,
            is_fork: false,
        };
        let runs = vec![LogRange { from: BEGIN.floor(format::FRAME), to: BEGIN.ceil(format::FRAME) }];
        check(Job::Punch { all: runs.clone(), runs, geometry, epoch: 1, spares_readers: true });
    }

    #[test]
    #[should_panic(expected = "only space ahead of the log is given back")]
    fn no_log_is_given_back() {
        check(Job::GiveBack { from: BEGIN.floor(format::FRAME), to: BEGIN + 4096, pg_size: format::EXTENT, epoch: 1 });
    }
}
