//! Finds the unsettled commits at the end of the log: those that may have been acknowledged, although a reader cannot
//! prove that the next writer will keep them (I81: see the protocol page).

use crate::base::lsn::{Lsn, SLOTS, SlotSet};
use crate::base::states::Unsettled;
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::quorum::log_end::{FoundGroups, LogEnd};
use crate::engine::recovery::recover::Recovered;

/// The addresses of the last page changes or manifests in the log. Padding does not count, because it changes no state.
#[derive(Clone, Copy, Default, Debug)]
pub struct LastChangeLsns {
    /// The address just past the log's last page change or manifest. A state below this address lacks that change.
    any: Lsn,
    /// The address just past the last page change or manifest that may have reached four slots.
    with_quorum: Lsn,
    /// The end of the last MTR that may have reached four slots.
    pub quorum_end: Lsn,
    /// The end of the log.
    end: Lsn,
    /// The number of slots that have a vote.
    voters: usize,
    is_synchronous: bool,
}

impl LastChangeLsns {
    pub fn of(recovered: &Recovered) -> LastChangeLsns {
        let log_end = &recovered.log_end;
        let voters = recovered.choice.voters;
        let last_below = |bound: Lsn| {
            let changes = recovered.changes.iter().map(|change| change.end);
            // Count manifests as changes, because a manifest may rewind the volume.
            let manifests = recovered.states.iter().filter(|state| !state.lsn.is_none()).map(|state| state.lsn + 1);
            changes.chain(manifests).filter(|end| *end <= bound).max().unwrap_or(Lsn::NONE)
        };
        let quorum_end = highest_vdl(recovered.history.last().begin, log_end, &recovered.seen, voters);
        LastChangeLsns {
            any: last_below(log_end.end),
            with_quorum: last_below(quorum_end),
            quorum_end,
            is_synchronous: recovered.survey.primary_lease().is_some(),
            end: log_end.end,
            voters: voters.len(),
        }
    }

    /// The unsettled changes above `shown`, the LSN that the reader shows, if there are any. Any of them may have been
    /// acknowledged, because a copy that was damaged later looks like one that was never written.
    pub fn above(&self, shown: Lsn) -> Option<Unsettled> {
        (shown < self.any).then_some(Unsettled {
            settled: shown,
            visible: self.end,
            slots: self.voters,
            is_synchronous: self.is_synchronous,
        })
    }

    /// The unsettled changes beyond `shown`, the LSN that the reader shows. Returns `None` if none of those changes can
    /// have reached four slots, or if the volume uses synchronous commit. In both cases it is normal that a running
    /// writer's newest commits are unsettled.
    pub fn with_quorum_above(&self, shown: Lsn) -> Option<Unsettled> {
        if shown < self.with_quorum && !self.is_synchronous { self.above(shown) } else { None }
    }

    /// The changes beyond `shown` that have four copies on a synchronous volume. Only its writer or its bucket knows whether
    /// they were acknowledged.
    pub fn awaiting_bucket_above(&self, shown: Lsn) -> Option<Unsettled> {
        if shown < self.with_quorum && self.is_synchronous { self.above(shown) } else { None }
    }
}

/// The highest VDL that the epoch starting at `begin` can have reached. It assumes that each slot without a vote has
/// all of the log.
fn highest_vdl(begin: Lsn, log_end: &LogEnd, found: &FoundGroups, voters: SlotSet) -> Lsn {
    let may_have_quorum = |at: &Lsn| {
        found.get(at).filter(|group| group.complete.and(voters).len() + SLOTS - voters.len() >= WRITE_QUORUM)
    };
    let ends = log_end.tail.iter().map_while(|(at, _)| may_have_quorum(at)).filter_map(|group| group.cpl);
    ends.fold(log_end.vdl_floor.max(begin), Lsn::max)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::lsn::Slot;
    use crate::engine::quorum::log_end::GroupCopies;

    #[test]
    fn slots_without_a_vote_count_as_copies() {
        let first = |count: u8| (0..count).map(Slot).collect::<SlotSet>();
        // The voters, the copies of the groups at 100 and 200, and the result.
        for (voters, copies, vdl) in [
            (3, [1, 1], 300),
            (4, [2, 1], 200),
            (4, [1, 2], 100),
            (5, [3, 3], 300),
            (5, [3, 2], 200),
            (6, [4, 3], 200),
            (6, [3, 6], 100),
        ] {
            let tail = vec![(Lsn(100), Lsn(200)), (Lsn(200), Lsn(300))];
            let group =
                |(&(at, end), copies)| (at, GroupCopies { end, complete: first(copies), cpl: Some(end), vdl: Lsn(0) });
            let found: FoundGroups = tail.iter().zip(copies).map(group).collect();
            let log_end = LogEnd { vdl_floor: Lsn(0), vcl: Lsn(300), end: Lsn(300), tail, next_begin: Lsn::MAX };
            assert_eq!(highest_vdl(Lsn(100), &log_end, &found, first(voters)), Lsn(vdl), "{voters} {copies:?}");
        }
    }
}
