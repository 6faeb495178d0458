//! Chooses which fragments and copies of a stripe to read: first as few as might suffice, then all if necessary.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{SLOTS, Slot, SlotSet};
use crate::engine::format::stripe::slot_of;
use crate::engine::repair::copies::SlotCopy;
use crate::engine::slot::cold::assembly::{SolvedStripe, StripeAssembly, StripeSpec};
use crate::engine::slot::cold::jobs::{SharedAssembly, StripeAnswer, StripeJob};
use std::sync::Arc;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SearchPurpose {
    /// The stripe is read in order to repair it. The `lacking` slots are read last.
    Repair {
        lacking: SlotSet,
    },
    /// The stripe is read in order to erasure code it. `is_intact` says that no part of it is freed.
    ToFragments {
        is_intact: bool,
    },
    ToCopies,
}

pub enum SearchStep {
    /// The caller must run this job on these slots, and then ask for the next step of reading the stripe.
    Run(SlotSet, StripeJob),
    /// None of the slots that answered has a fragment of the stripe, so only full copies need repair.
    NoFragments,
    /// The stripe, as far as the slots can supply it; none if no slot answers.
    Found(Option<Arc<SolvedStripe>>),
}

pub struct StripeSearch {
    pub spec: StripeSpec,
    purpose: SearchPurpose,
    assembly: SharedAssembly,
    asked_for_fragment: SlotSet,
    asked_for_copy: SlotSet,
    with_header: SlotSet,
    /// The slots that may replace their full copy of the stripe by a fragment, according to their superblocks.
    pub may_swap: SlotSet,
    fetched: SlotCopy,
    /// The assembled stripe. None if more was read since it was last assembled.
    solved: Option<Arc<SolvedStripe>>,
}

impl StripeSearch {
    pub fn new(spec: StripeSpec, purpose: SearchPurpose) -> StripeSearch {
        StripeSearch {
            assembly: Arc::new(StripeAssembly::new(spec.clone()).into()),
            spec,
            purpose,
            asked_for_fragment: SlotSet::NONE,
            asked_for_copy: SlotSet::NONE,
            with_header: SlotSet::NONE,
            may_swap: SlotSet::NONE,
            fetched: SlotCopy::new(),
            solved: None,
        }
    }

    /// Decides which fragments or copies of the stripe to read next, or returns the result. `able` are the slots that
    /// accept jobs and have not failed while this stripe was read.
    pub fn next(&mut self, able: SlotSet) -> SearchStep {
        let needs_code = self.purpose != SearchPurpose::ToCopies;
        if self.solved.as_ref().is_some_and(|solved| solved.is_complete() && (solved.coded.is_some() || !needs_code)) {
            return SearchStep::Found(self.solved.clone());
        }
        let needed = self.spec.code.map_or(SLOTS, |code| code.data());
        let has_too_few = self.with_header.len() < needed;
        let before_coding = matches!(self.purpose, SearchPurpose::ToFragments { .. });
        let for_fragment = if self.asked_for_fragment == SlotSet::NONE && !before_coding {
            self.in_order(able).take(needed).collect()
        } else if has_too_few || self.solved.is_some() {
            able.minus(self.asked_for_fragment)
        } else {
            SlotSet::NONE
        };
        let spec = self.spec.clone();
        let into = self.assembly.clone();
        if for_fragment != SlotSet::NONE {
            self.asked_for_fragment = self.asked_for_fragment.union(for_fragment);
            self.solved = None;
            return SearchStep::Run(for_fragment, StripeJob::ReadFragment { spec, into, before_coding });
        }
        let is_repair = matches!(self.purpose, SearchPurpose::Repair { .. });
        seeded_bug!(RepairCodes: is_repair = false);
        if is_repair && !self.has_fragments() {
            return SearchStep::NoFragments;
        }
        let for_copy = match &self.solved {
            Some(_) => able.minus(self.asked_for_copy),
            None if has_too_few && self.asked_for_copy == SlotSet::NONE => {
                self.in_order(able.minus(self.with_header)).take(2).collect()
            }
            None => SlotSet::NONE,
        };
        if for_copy != SlotSet::NONE {
            self.asked_for_copy = self.asked_for_copy.union(for_copy);
            self.solved = None;
            return SearchStep::Run(for_copy, StripeJob::ReadCopy { spec, into });
        }
        if self.solved.is_some() {
            return SearchStep::Found(self.solved.clone());
        }
        let Some(slot) = self.in_order(able).next() else { return SearchStep::Found(None) };
        let may_encode = self.purpose == SearchPurpose::ToFragments { is_intact: true };
        seeded_bug!(RepairCodes: may_encode = true);
        SearchStep::Run(
            SlotSet::NONE.with(slot),
            StripeJob::Solve { of: into, fetched: self.fetched.clone(), may_encode },
        )
    }

    /// The order in which to read a stripe from the slots. Slots whose fragment holds data rather than parity come
    /// first, because they lie in different AZs and need no decoding.
    fn in_order(&self, slots: SlotSet) -> impl Iterator<Item = Slot> + use<> {
        let mut all: [Slot; SLOTS] = std::array::from_fn(|fragment| slot_of(self.spec.at, fragment));
        if let SearchPurpose::Repair { lacking } = self.purpose {
            all.sort_by_key(|slot| lacking.contains(*slot));
        }
        all.into_iter().filter(move |slot| slots.contains(*slot))
    }

    pub fn answered(&mut self, slot: Slot, answer: StripeAnswer) {
        match answer {
            StripeAnswer::Fragment { has_header, may_swap } => {
                if has_header {
                    self.with_header.insert(slot);
                }
                if may_swap {
                    self.may_swap.insert(slot);
                }
            }
            StripeAnswer::Solved(solved) => self.solved = Some(solved),
            _ => (),
        }
    }

    pub fn has_fragments(&self) -> bool {
        self.with_header != SlotSet::NONE
    }

    /// Adds groups that were fetched from a bucket, and makes the next step assemble the stripe again.
    pub fn add_fetched(&mut self, groups: SlotCopy) {
        self.fetched = groups;
        self.solved = None;
    }
}
