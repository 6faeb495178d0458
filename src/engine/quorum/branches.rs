//! Chooses the active branch when a volume's history has diverged, and finds the slots that have diverged from that
//! branch.
//!
//! Branches arise when some slots are restored from old disk images, a writer continues on them, and the other slots
//! then return. An epoch's number is unique, so two histories that share an epoch also share everything before it. This
//! module does no I/O: `recovery::survey` reads the slots.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{EpochNumber, Lsn, SLOTS, Slot, SlotSet};
use crate::engine::quorum::epochs::{EpochEntry, EpochHistory};
use crate::engine::quorum::{READ_QUORUM, WRITE_QUORUM};
use std::cmp::Ordering;

/// A slot's *evidence*: which epochs in the slot's newest epoch history are known to have written log, and how far that
/// log was durable.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SlotEvidence {
    /// The number of the slot's newest decision.
    pub number: u64,
    /// The epoch history in the slot's newest decision.
    pub history: EpochHistory,
    /// The index in `history` of the newest epoch for which the slot provides evidence. The slot holds nothing from
    /// later epochs.
    newest: usize,
    /// How far the log of the epoch with the index `newest` was known to be durable. None if that epoch wrote nothing.
    used: Option<Lsn>,
    /// The maximum number of epochs that a manifest lists. No epoch has been dropped from a history that is shorter
    /// than this.
    epochs_listed: usize,
}

/// Whether an epoch history contains all the log that a slot knows to be durable (the slot's *evidence*).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Containment {
    Contains,
    Lacks,
    /// The slot knows of log only in epochs that are older than the first epoch of the history being checked. The
    /// manifest may list such older epochs.
    Older,
}

impl SlotEvidence {
    /// Builds a slot's *evidence*: which epochs wrote log, and how far that log was durable. `known` returns how far
    /// the slot knows an epoch to be durable, or none if the slot holds nothing from that epoch.
    ///
    /// An opener's decision sets the end of the previous epoch. That end is evidence only once the opener's own epoch
    /// has written something. Until then the decision is a proposal: the opener may have died, and the next opener may
    /// not have seen the decision. But if the decision's epoch number has no random part, the decision is always
    /// evidence, because two openers may have used that number for different histories.
    pub fn new(
        number: u64,
        history: EpochHistory,
        epochs_listed: usize,
        known: impl Fn(&EpochEntry) -> Option<Lsn>,
    ) -> SlotEvidence {
        let entries = history.entries();
        let mut newest = entries.len() - 1;
        let mut used = known(&entries[newest]);
        while used.is_none() && newest > 0 && EpochNumber(entries[newest].epoch).is_drawn() {
            newest -= 1;
            used = known(&entries[newest]);
        }
        SlotEvidence { number, history, newest, used, epochs_listed }
    }

    /// Whether `history` contains all the log that this slot knows to be durable, in each epoch that wrote log.
    pub fn is_in(&self, history: &EpochHistory) -> Containment {
        let listed_from = history.entries()[0].epoch;
        let mut is_joined = false;
        for (i, own) in self.history.entries().iter().enumerate().rev() {
            let listed = history.entries().iter().find(|e| e.epoch == own.epoch && e.begin == own.begin);
            let to = match i.cmp(&self.newest) {
                Ordering::Less => Some(own.end).filter(|end| *end > own.begin),
                Ordering::Equal => self.used,
                Ordering::Greater => None,
            };
            match (to, listed) {
                (Some(to), Some(e)) if to > e.end => return Containment::Lacks,
                // A random epoch number is unique, so two histories that share this epoch also share all earlier ones,
                // even those that manifests have dropped.
                (_, Some(e)) if EpochNumber(e.epoch).is_drawn() => return Containment::Contains,
                (_, Some(_)) => is_joined |= to.is_some(),
                (None, None) => (),
                (Some(_), None) if own.epoch < listed_from && !is_joined => return Containment::Older,
                (Some(_), None) if own.epoch < listed_from => (),
                // An old epoch that `history` lacks is no sign of divergence if a manifest may have dropped it.
                // Manifests can drop an epoch once all its log is freed.
                (Some(_), None) if history.may_have_forgotten(own.epoch, self.epochs_listed) => (),
                (Some(_), None) => return Containment::Lacks,
            }
        }
        Containment::Contains
    }

    /// Whether the slot has diverged from `history`. The caller must pass a history that includes all the epochs that a
    /// manifest lists.
    pub fn has_diverged_from(&self, history: &EpochHistory) -> bool {
        match self.is_in(history) {
            Containment::Contains => false,
            Containment::Lacks => true,
            Containment::Older => history.entries().len() < self.epochs_listed,
        }
    }
}

/// A branch that may be the active one, and the slots whose durable log it contains.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PossibleHistory {
    /// The epoch number of the branch's newest decision (the epoch history that an opener chose).
    pub number: u64,
    pub slots: SlotSet,
    /// The slots that have diverged from this branch.
    pub diverged: SlotSet,
}

/// The branches of a volume, and the active one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChosenHistory {
    /// All branches, ordered by their newest epoch number, highest first. Never empty.
    pub all: Vec<PossibleHistory>,
    /// The active branch. `None` if the slots' contents do not determine which branch that is.
    pub chosen: Option<PossibleHistory>,
}

/// Chooses the active branch. `slot_evidence` says, for each slot of the volume, which log the slot knows to be
/// durable. `decisions` has the epoch number and the epoch history from each slot's superblock.
///
/// Normally the history with the highest epoch number contains all that log, and is chosen. But it may lack some log if
/// slots were restored from old disk images. Then this function chooses the branch that implies the fewest lost or
/// restored slots (I62, see the protocol page).
pub fn choose_history(
    slot_evidence: &[Option<SlotEvidence>; SLOTS],
    decisions: &[(u64, &EpochHistory)],
) -> ChosenHistory {
    let voters: SlotSet = Slot::ALL.into_iter().filter(|s| slot_evidence[s.index()].is_some()).collect();
    let mut branches: Vec<PossibleHistory> =
        decisions.iter().map(|(number, h)| branch(*number, h, slot_evidence)).collect();
    branches.sort_by_key(|b| std::cmp::Reverse(b.number));
    branches.dedup_by_key(|b| b.number);
    let undisputed = branches.iter().find(|b| b.diverged == SlotSet::NONE).cloned();
    seeded_bug!(HighestGoesOn: undisputed = branches.first().map(|b| PossibleHistory { diverged: SlotSet::NONE, ..b.clone() }));
    if let Some(undisputed) = undisputed {
        return ChosenHistory { all: vec![undisputed.clone()], chosen: Some(undisputed) };
    }
    // Discard a candidate branch if another candidate agrees with all the same slots and with further slots. If several
    // candidates agree with exactly the same slots, keep the candidate with the highest epoch number.
    let exceeds = |a: &PossibleHistory, b: &PossibleHistory| {
        b.slots.minus(a.slots) == SlotSet::NONE && (a.slots != b.slots || a.number > b.number)
    };
    let all: Vec<PossibleHistory> =
        branches.iter().filter(|b| !branches.iter().any(|a| exceeds(a, b))).cloned().collect();
    let shared = all.iter().fold(SlotSet::ALL, |shared, b| shared.and(b.slots));
    // Assuming that this branch is the active branch, the number of slots that must have been lost or restored from an
    // old disk image.
    let faults_implied = |b: &PossibleHistory| {
        let own = b.slots.minus(shared).len();
        (SLOTS - voters.len() + b.diverged.len()).max(WRITE_QUORUM.saturating_sub(own))
    };
    let within = |faults_max: usize| all.iter().filter(|b| faults_implied(b) <= faults_max).collect::<Vec<_>>();
    let mut likely = within(SLOTS - WRITE_QUORUM);
    if likely.is_empty() {
        likely = within(SLOTS - READ_QUORUM);
    }
    seeded_bug!(TieGoesOn: likely.truncate(1););
    let chosen = if let [one] = likely[..] { Some(one.clone()) } else { None };
    ChosenHistory { all, chosen }
}

fn branch(number: u64, history: &EpochHistory, slot_evidence: &[Option<SlotEvidence>; SLOTS]) -> PossibleHistory {
    let mut branch = PossibleHistory { number, slots: SlotSet::NONE, diverged: SlotSet::NONE };
    for (slot, evidence) in Slot::ALL.into_iter().zip(slot_evidence) {
        match evidence.as_ref().map(|t| t.has_diverged_from(history)) {
            Some(false) => branch.slots.insert(slot),
            Some(true) => branch.diverged.insert(slot),
            None => (),
        }
    }
    branch
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::options::EPOCHS_LISTED;
    use proptest::prelude::*;

    const OPEN: Lsn = Lsn::MAX;

    /// A history of epochs that took a hundred bytes each: the open one is the last.
    fn history(epochs: &[u64]) -> EpochHistory {
        let mut history = EpochHistory::first(Lsn(100));
        for (i, epoch) in epochs.iter().enumerate().skip(1) {
            let at = 100 * (i as u64 + 1);
            history = history.succeed(Lsn(at - 50), *epoch, Lsn(at));
        }
        assert_eq!(epochs[0], 1, "the first epoch");
        history
    }

    fn slot(epochs: &[u64]) -> Option<SlotEvidence> {
        let history = history(epochs);
        Some(SlotEvidence::new(history.last().epoch, history, EPOCHS_LISTED, |e| Some(e.begin)))
    }

    fn chosen(slot_evidence: &[Option<SlotEvidence>; SLOTS]) -> Result<(u64, SlotSet), Vec<u64>> {
        let decisions: Vec<_> = slot_evidence.iter().flatten().map(|t| (t.number, &t.history)).collect();
        let ChosenHistory { all, chosen } = choose_history(slot_evidence, &decisions);
        chosen.map(|b| (b.number, b.diverged)).ok_or_else(|| all.iter().map(|b| b.number).collect())
    }

    fn set(slots: &[u8]) -> SlotSet {
        slots.iter().map(|s| Slot(*s)).collect()
    }

    #[test]
    fn a_history_lacks_what_it_does_not_know() {
        let own = |used| SlotEvidence::new(3, history(&[1, 2, 3]), EPOCHS_LISTED, |_| used);
        let (written, empty) = (own(Some(Lsn(300))), own(None));
        // The same epochs, and another one behind that ended epoch 3 at 350.
        assert_eq!(written.is_in(&history(&[1, 2, 3, 4])), Containment::Contains);
        assert_eq!(own(Some(Lsn(350))).is_in(&history(&[1, 2, 3, 4])), Containment::Contains);
        assert_eq!(own(Some(Lsn(351))).is_in(&history(&[1, 2, 3, 4])), Containment::Lacks);
        // An epoch that wrote nothing may be passed over.
        assert_eq!(written.is_in(&history(&[1, 2, 4])), Containment::Lacks);
        assert_eq!(empty.is_in(&history(&[1, 2, 4])), Containment::Contains);
        assert_eq!(empty.is_in(&history(&[1, 4])), Containment::Lacks);
        // The list begins later than all that the slot knows; or it shares an epoch with the slot, and so all before.
        let long = history(&[1, 2, 3, 4, 5]);
        let since = |from| EpochHistory::from_entries(long.since(Lsn(from)).to_vec()).unwrap();
        assert_eq!(written.is_in(&since(300)), Containment::Contains);
        assert_eq!(written.is_in(&since(400)), Containment::Older);
    }

    #[test]
    fn what_an_opener_closed_that_wrote_nothing_is_a_proposal() {
        const DRAWN: u64 = 1 << 36;
        // Epoch 1 ended at 150 here, and another opener ended it at 120.
        let ends_at = |end, next| EpochHistory::first(Lsn(100)).succeed(Lsn(end), next, Lsn(200));
        for (next, wrote, contained) in [
            (DRAWN, false, Containment::Contains),
            (DRAWN, true, Containment::Lacks),
            // Two openers of the first release may both have called their epoch 2.
            (2, false, Containment::Lacks),
        ] {
            let known = |e: &EpochEntry| (e.epoch == 1 || wrote).then_some(e.begin);
            let own = SlotEvidence::new(next, ends_at(150, next), EPOCHS_LISTED, known);
            assert_eq!(own.is_in(&ends_at(120, DRAWN + 1)), contained, "{next} {wrote}");
        }
        // The facts that the slot itself knows of epoch 1 count.
        let own = SlotEvidence::new(DRAWN, ends_at(150, DRAWN), EPOCHS_LISTED, |e| (e.epoch == 1).then_some(Lsn(121)));
        assert_eq!(own.is_in(&ends_at(120, DRAWN + 1)), Containment::Lacks);
        // A history that goes on from the proposal has all that came before, also if it lists only later epochs.
        let later = EpochHistory::from_entries(ends_at(150, DRAWN).since(Lsn(200)).to_vec()).unwrap();
        assert_eq!(own.is_in(&later), Containment::Contains);
    }

    #[test]
    fn a_history_need_not_list_what_came_before_a_drawn_epoch() {
        const DRAWN: u64 = 1 << 36;
        // The second epoch acknowledged nothing, and manifests have dropped it. The slot has a group of it, and none of
        // the third.
        let first = EpochHistory::first(Lsn(100));
        let own = first.succeed(Lsn(150), DRAWN, Lsn(200)).succeed(Lsn(200), 2 * DRAWN, Lsn(300));
        let own = SlotEvidence::new(2 * DRAWN, own, EPOCHS_LISTED, |e| (e.epoch <= DRAWN).then_some(e.begin));
        let third = first.succeed(Lsn(150), 2 * DRAWN, Lsn(300));
        assert_eq!(own.is_in(&third.succeed(Lsn(300), 3 * DRAWN, Lsn(400))), Containment::Contains);
        assert_eq!(own.is_in(&first.succeed(Lsn(150), 3 * DRAWN, Lsn(400))), Containment::Lacks);
    }

    #[test]
    fn a_slot_from_before_what_manifests_list_is_only_older() {
        let own = |epochs, listed| SlotEvidence::new(9, history(epochs), listed, |e| Some(e.begin));
        // Manifests that list four epochs have dropped epoch 2, or epochs 1 and 2, but never 5 or 6.
        let listed = history(&[1, 3, 5, 6]);
        let later = EpochHistory::from_entries(history(&[1, 2, 3, 4, 5, 6]).entries()[2..].to_vec()).unwrap();
        for (epochs, limit, history, has_diverged) in [
            (&[1, 2][..], 4, &listed, false),
            (&[1, 2], 5, &listed, true),
            (&[1, 4], 4, &listed, false),
            (&[1, 7], 4, &listed, true),
            (&[1, 2], 4, &later, false),
            (&[1, 2], 5, &later, true),
        ] {
            assert_eq!(own(epochs, limit).has_diverged_from(history), has_diverged, "{epochs:?} {limit} {history:?}");
        }
    }

    #[test]
    fn the_history_with_the_fewest_slots_amiss_goes_on() {
        let (old, p, q) = (slot(&[1, 2]), slot(&[1, 2, 4]), slot(&[1, 2, 3, 5]));
        let slots = |names: &str| {
            let slot = |name| match name {
                'o' => old.clone(),
                'p' => p.clone(),
                'q' => q.clone(),
                _ => None,
            };
            let all: Vec<_> = names.chars().map(slot).collect();
            <[Option<SlotEvidence>; SLOTS]>::try_from(all).unwrap()
        };
        let tie = Err(vec![5, 4]);
        for (names, want) in [
            // No fork: the highest decision, on however few slots.
            ("pppppp", Ok((4, SlotSet::NONE))),
            ("ooooop", Ok((4, SlotSet::NONE))),
            ("o--q--", Ok((5, SlotSet::NONE))),
            // Four slots have the branch, whatever the other number is.
            ("ppppqq", Ok((4, set(&[4, 5])))),
            ("qqqqpp", Ok((5, set(&[4, 5])))),
            ("ppppq-", Ok((4, set(&[4])))),
            // One slot of the branch is away, or was put back.
            ("ppp-q-", Ok((4, set(&[4])))),
            ("pppooq", Ok((4, set(&[5])))),
            ("pppqqq", tie.clone()),
            ("ppooqq", tie.clone()),
            ("pp--qq", tie.clone()),
            ("p---q-", tie.clone()),
        ] {
            assert_eq!(chosen(&slots(names)), want, "{names}");
        }
    }

    proptest! {
        /// A plain model: a tree of openings, each of which some slots have seen. Without copies that were put back the
        /// newest opening is chosen; with them four slots of one branch are enough.
        #[test]
        fn four_slots_always_go_on(
            opens in prop::collection::vec((0_usize..4, any::<[bool; SLOTS]>()), 1..6),
            rival in prop::collection::vec(1_u64..1000, 1..4),
            away in 0_usize..SLOTS,
        ) {
            // Each opening is on at least four slots, and the draws are in any order.
            let mut slots: [Vec<u64>; SLOTS] = std::array::from_fn(|_| vec![1]);
            let mut line = vec![1];
            for (i, (first, on)) in opens.iter().enumerate() {
                line.push(10_000 * (i as u64 + 1));
                for (s, slot) in slots.iter_mut().enumerate() {
                    if on[s] || (s + SLOTS - first) % SLOTS < 4 {
                        *slot = line.clone();
                    }
                }
            }
            let all = slots.each_ref().map(|s| slot(s));
            prop_assert_eq!(chosen(&all), Ok((*line.last().unwrap(), SlotSet::NONE)));
            // Two slots return from another history, whose numbers may be higher.
            let mut other = vec![1];
            rival.iter().for_each(|step| other.push(other.last().unwrap() + 7 * step + 1));
            prop_assume!(!other[1..].iter().any(|e| e % 10_000 == 0));
            let four = slot(&line);
            let mut forked: [Option<SlotEvidence>; SLOTS] = std::array::from_fn(|_| four.clone());
            (forked[0], forked[5]) = (slot(&other), slot(&other));
            prop_assert_eq!(chosen(&forked), Ok((*line.last().unwrap(), set(&[0, 5]))));
            // The same if one of the two is away.
            if away == 0 || away == 5 {
                forked[away] = None;
                prop_assert_eq!(chosen(&forked).map(|c| c.0), Ok(*line.last().unwrap()));
            }
        }
    }

    #[test]
    fn an_open_end_has_everything() {
        assert_eq!(history(&[1]).last().end, OPEN);
        assert_eq!(slot(&[1]).unwrap().is_in(&history(&[1])), Containment::Contains);
    }
}
