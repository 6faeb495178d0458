//! Chooses the decision among the superblocks of the reachable slots, and finds the slots that have a vote.
//!
//! A decision is the epoch history that an opener chose and recorded on four slots. A slot has a vote if a record's
//! absence from that slot is evidence that the record was not acknowledged. This module does no I/O: `recovery::survey`
//! reads the superblocks.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet};
use crate::engine::quorum::READ_QUORUM;
use crate::engine::quorum::epochs::EpochHistory;

/// Chooses the decision with the highest epoch number, however few slots have it. A slot may lack a decision, but never
/// holds a wrong one (I13, see the protocol page).
///
/// Superblocks list only the most recent epochs, so they may omit the decision that set a slot's old join point. That
/// slot gets a vote here. [`ChosenDecision::recount`] corrects the vote later, using the manifest's epoch history.
pub fn choose_decision(votes: &Votes) -> Result<ChosenDecision, NoDecision> {
    let known = votes.iter().flatten();
    let decisions = known.clone().filter_map(|v| v.decision.as_ref());
    let best = decisions.max_by_key(|d| (d.number, d.clean));
    seeded_bug!(MostWins: best = most_frequent_decision(votes));
    let Some(best) = best.cloned() else {
        return Err(NoDecision::TooFewVoters(0));
    };
    let slots = |matches: &dyn Fn(&SlotVote) -> bool| -> SlotSet {
        Slot::ALL.into_iter().filter(|s| votes[s.index()].as_ref().is_some_and(matches)).collect()
    };
    let first = best.history.entries()[0].epoch;
    let may_vote = |j: Join| !j.needs_one(&best.history) || matches!(j, Join::At { by, .. } if by < first);
    let voters = slots(&|v| v.decision.is_some() && may_vote(v.join));
    require_voters(voters)?;
    Ok(ChosenDecision {
        holders: slots(&|v| v.decision.as_ref().is_some_and(|d| d.number == best.number)),
        claim: known.clone().map(|v| v.claim).max().unwrap_or(0).max(best.number),
        voters,
        join: known.filter_map(|v| v.join.votes_from(&best.history)).max().unwrap_or(Lsn::NONE),
        decision: best,
    })
}

/// The chosen decision, and the slots that have a vote under it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChosenDecision {
    pub decision: Decision,
    /// Slots that hold the decision.
    pub holders: SlotSet,
    /// The highest claim on any slot.
    pub claim: u64,
    /// Slots with a vote.
    pub voters: SlotSet,
    /// The highest valid join point. VDL is known to have reached it.
    pub join: Lsn,
}

impl ChosenDecision {
    /// Determines again which slots have a vote, and the highest join point, using the complete epoch history.
    pub fn recount(&mut self, votes: &Votes, history: &EpochHistory) -> Result<(), NoDecision> {
        let votes_from = |s: &Slot| {
            let vote = votes[s.index()].as_ref().filter(|v| v.decision.is_some())?;
            vote.join.votes_from(history)
        };
        self.voters = Slot::ALL.into_iter().filter(|s| votes_from(s).is_some()).collect();
        self.join = Slot::ALL.iter().filter_map(votes_from).max().unwrap_or(Lsn::NONE);
        require_voters(self.voters)
    }
}

fn require_voters(voters: SlotSet) -> Result<(), NoDecision> {
    let enough = voters.len() >= READ_QUORUM;
    seeded_bug!(BlankVotes: enough = true);
    if enough { Ok(()) } else { Err(NoDecision::TooFewVoters(voters.len())) }
}

/// Why no decision can be chosen.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NoDecision {
    #[error("only {0} slots can vote, but {READ_QUORUM} are needed")]
    TooFewVoters(usize),
}

/// The votes by slot. None for a slot that is unreachable, blank, of another volume, or in another slot's place.
pub type Votes = [Option<SlotVote>; SLOTS];

/// The contents of one slot's superblocks and claims, as far as they decide an open.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SlotVote {
    /// The highest epoch that is claimed on the slot. A decision on the slot also counts as a claim.
    pub claim: u64,
    /// The newest valid decision that the slot holds.
    pub decision: Option<Decision>,
    pub join: Join,
}

/// The epoch history that the opener of epoch `number` chose (Paxos: accepted value).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Decision {
    pub number: u64,
    pub history: EpochHistory,
    /// The clean mark: the end of the log, if the writer closed with nothing in flight.
    pub clean: Option<Lsn>,
}

/// The point in the log from which a slot counts toward the read quorum.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Join {
    /// The slot counts toward a read quorum for all records.
    Full,
    /// The slot is formatted, but no decision has admitted it yet. It has no vote.
    Unset,
    /// The decision of epoch `by` admitted the slot at the join point `at`. The slot counts toward a read quorum (has a
    /// vote) only for records from there on.
    At { at: Lsn, by: u64 },
}

impl Join {
    /// The address from which the slot counts toward a read quorum under `history`; `None` if it does not count at all.
    pub fn votes_from(self, history: &EpochHistory) -> Option<Lsn> {
        seeded_bug!(FormattedVotes: if self == Join::Unset { return Some(Lsn::NONE) });
        seeded_bug!(PassedOverJoin: if let Join::At { at, .. } = self { return Some(at) });
        match self {
            Join::Full => Some(Lsn::NONE),
            Join::Unset => None,
            // A slot's join point is invalid if the decision that set it is not in the chosen epoch history.
            Join::At { at, by } => history.contains_epoch(by).then_some(at),
        }
    }

    /// Whether the slot has no vote under `history`, so that the opener's new decision must give it a join point.
    pub fn needs_one(self, history: &EpochHistory) -> bool {
        self.votes_from(history).is_none()
    }
}

/// The decision that most slots hold.
#[cfg(quorate_bugs)]
fn most_frequent_decision(votes: &Votes) -> Option<&Decision> {
    let decisions = votes.iter().flatten().filter_map(|v| v.decision.as_ref());
    let holders = |d: &Decision| decisions.clone().filter(|other| other.number == d.number).count();
    decisions.clone().max_by_key(|d| (holders(d), d.number, d.clean))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first() -> EpochHistory {
        EpochHistory::first(Lsn(4096))
    }

    fn vote(number: u64, history: &EpochHistory, claim: u64, join: Join) -> Option<SlotVote> {
        Some(SlotVote { claim, decision: Some(Decision { number, history: history.clone(), clean: None }), join })
    }

    fn six(v: impl Fn(u8) -> Option<SlotVote>) -> Votes {
        std::array::from_fn(|s| v(s as u8))
    }

    #[test]
    fn the_highest_decision_wins_on_however_few_slots() {
        let two = first().succeed(Lsn(5000), 2, Lsn(8192));
        let votes = six(|s| if s == 3 { vote(2, &two, 2, Join::Full) } else { vote(1, &first(), 1, Join::Full) });
        let choice = choose_decision(&votes).unwrap();
        assert_eq!((choice.decision.number, choice.holders.len(), choice.claim), (2, 1, 2));
    }

    #[test]
    fn a_claim_counts_without_a_decision() {
        let votes = six(|s| vote(1, &first(), if s == 5 { 9 } else { 1 }, Join::Full));
        assert_eq!(choose_decision(&votes).unwrap().claim, 9);
    }

    #[test]
    fn three_voters_are_needed() {
        for present in 0..=6u8 {
            let got = choose_decision(&six(|s| if s < present { vote(1, &first(), 1, Join::Full) } else { None }));
            assert_eq!(got.is_ok(), present >= 3, "{present}");
        }
    }

    #[test]
    fn a_formatted_slot_has_no_vote_until_a_decision_brings_it_in() {
        let two = first().succeed(Lsn(5000), 2, Lsn(8192));
        // (join, whether the slot has a vote, the VDL that the join point proves)
        for (join, has_vote, vdl) in [
            (Join::Full, true, Lsn::NONE),
            (Join::Unset, false, Lsn::NONE),
            (Join::At { at: Lsn(4500), by: 2 }, true, Lsn(4500)),
            (Join::At { at: Lsn(4500), by: 1 }, true, Lsn(4500)),
            // C13, see the protocol page: its decision was passed over.
            (Join::At { at: Lsn(4500), by: 3 }, false, Lsn::NONE),
        ] {
            let votes = six(|s| vote(2, &two, 2, if s == 0 { join } else { Join::Full }));
            let choice = choose_decision(&votes).unwrap();
            assert_eq!((choice.voters.contains(Slot(0)), choice.join), (has_vote, vdl), "{join:?}");
        }
    }

    #[test]
    fn a_join_point_older_than_the_superblocks_is_judged_by_the_whole_history() {
        // Decision 2 is in the history, and 3 was passed over. The superblocks keep only 5.
        let full_history = first().succeed(Lsn(5000), 2, Lsn(8192)).succeed(Lsn(9000), 5, Lsn(12288));
        let kept = EpochHistory::from_entries(full_history.since(Lsn(12288)).to_vec()).unwrap();
        let votes = six(|s| match s {
            0 | 1 => vote(5, &kept, 5, Join::Full),
            2 => vote(5, &kept, 5, Join::At { at: Lsn(4500), by: 2 }),
            3 => vote(3, &kept, 5, Join::At { at: Lsn(8000), by: 3 }),
            _ => None,
        });
        let mut choice = choose_decision(&votes).unwrap();
        choice.recount(&votes, &full_history).unwrap();
        assert_eq!((choice.voters.contains(Slot(2)), choice.voters.contains(Slot(3))), (true, false));
        assert_eq!((choice.voters.len(), choice.join), (3, Lsn(4500)));
    }

    #[test]
    fn formatted_slots_do_not_make_three_voters() {
        let votes = six(|s| match s {
            0 | 1 => vote(1, &first(), 1, Join::Full),
            2 | 3 => vote(1, &first(), 1, Join::Unset),
            _ => None,
        });
        assert_eq!(choose_decision(&votes), Err(NoDecision::TooFewVoters(2)));
    }

    #[test]
    fn one_slot_with_the_clean_mark_is_enough() {
        let votes = six(|s| {
            let mut v = vote(1, &first(), 1, Join::Full)?;
            if let (1, Some(d)) = (s, v.decision.as_mut()) {
                d.clean = Some(Lsn(8192));
            }
            Some(v)
        });
        assert_eq!(choose_decision(&votes).unwrap().decision.clean, Some(Lsn(8192)));
    }

    #[test]
    fn the_whole_history_may_leave_too_few_voters() {
        // Two full members, and a slot whose join point is older than the superblocks' history. Its decision is in the
        // whole history, or was passed over.
        let full_history = first().succeed(Lsn(5000), 2, Lsn(8192)).succeed(Lsn(9000), 5, Lsn(12288));
        let kept = EpochHistory::from_entries(full_history.since(Lsn(12288)).to_vec()).unwrap();
        for (by, at_first, at_last) in [(2, Ok(3), Ok(3)), (3, Ok(3), Err(2)), (5, Ok(3), Ok(3)), (6, Err(2), Err(2))] {
            let votes = six(|s| match s {
                0 | 1 => vote(5, &kept, 5, Join::Full),
                2 => vote(5, &kept, 5, Join::At { at: Lsn(4500), by }),
                // This slot is blank but claimed: it has no decision, so no vote.
                3 => Some(SlotVote { claim: 5, decision: None, join: Join::Full }),
                _ => None,
            });
            let choice = choose_decision(&votes);
            let count = |c: &Result<ChosenDecision, NoDecision>| match c {
                Ok(c) => Ok(c.voters.len()),
                Err(NoDecision::TooFewVoters(n)) => Err(*n),
            };
            assert_eq!(count(&choice), at_first, "{by}");
            let whole_counts = choice.and_then(|mut c| c.recount(&votes, &full_history).map(|()| c));
            assert_eq!(count(&whole_counts), at_last, "{by}");
        }
    }
}
