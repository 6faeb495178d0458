//! Turns the steps of a [`CodingPass`] into jobs for the slots. A step either finds out which stripes are stored as
//! full copies and which as fragments, or reads one stripe and converts it.

use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet};
use crate::engine::disk::limits::is_out_of_space;
use crate::engine::repair::coding::{CodingError, CodingFacts, CodingPass, PassStep, StripePlace};
use crate::engine::slot::cold::assembly::StripeSpec;
use crate::engine::slot::cold::jobs::{StripeAnswer, StripeJob};
use crate::engine::slot::cold::search::{SearchPurpose, SearchStep, StripeSearch};
use crate::health::Gap;
use std::io;

/// The number of bytes that erasure coding reads or writes per system call while commits are running. A log write may
/// have to wait for such a call, so calls are kept short, at the cost of more CPU time.
const CALL_BYTES_DURING_COMMITS: usize = crate::base::lsn::format::BLOCK_MAX as usize;

/// One task in the erasure coding of the cold log. A task either finds out how the slots store some stripes, or
/// converts one stripe.
pub struct CodingTask {
    /// The address of the stripe that is being converted, or of the first of the stripes that are being examined.
    pub at: Lsn,
    stage: CodingStage,
    error: Option<CodingError>,
}

enum CodingStage {
    Survey {
        job: Option<StripeJob>,
        places: Box<[Vec<StripePlace>; SLOTS]>,
    },
    Search(Box<StripeSearch>),
    /// The stripe is being converted between full copies and fragments, in one AZ at a time (K7).
    Swap {
        job: StripeJob,
        azs: std::ops::Range<usize>,
    },
}

pub enum TaskStep {
    /// Run the job on these slots. A job that [writes](StripeJob::writes) may start only after a fence check has found
    /// no other writer.
    Run(SlotSet, StripeJob),
    /// The erasure coding task has ended, and has converted the stripe from full copies to fragments, or back.
    Swapped,
    /// The erasure coding task has ended without converting a stripe, and has found these gaps.
    Ended(Vec<(Slot, Gap)>),
    /// The erasure coding task has ended without converting the stripe, because this slot's superblock is too old to
    /// allow that.
    OldSuperblock(Slot),
}

impl CodingTask {
    /// Starts the task for one step of a pass that erasure codes the cold log. `None` if the step needs no jobs on the
    /// slots.
    pub fn begin(step: &PassStep, facts: &CodingFacts<'_>) -> Option<CodingTask> {
        let (at, stage) = match *step {
            PassStep::Survey { from, stripes } => {
                let job = Some(StripeJob::Survey { from, stripes, pg_size: facts.geometry.pg_size });
                (from, CodingStage::Survey { job, places: Box::default() })
            }
            PassStep::Swap(at) => {
                let mut spec =
                    StripeSpec::new(at, facts.kept, facts.geometry, facts.epoch, facts.setting.present.code());
                if facts.yields_to_commits {
                    spec.call_bytes = CALL_BYTES_DURING_COMMITS;
                }
                let purpose = if facts.setting.is_reverting() {
                    SearchPurpose::ToCopies
                } else {
                    SearchPurpose::ToFragments { is_intact: !facts.freed.touches(at, spec.end()) }
                };
                (at, CodingStage::Search(Box::new(StripeSearch::new(spec, purpose))))
            }
            _ => return None,
        };
        Some(CodingTask { at, stage, error: None })
    }

    pub fn answered(&mut self, slot: Slot, answer: Result<StripeAnswer, &io::Error>) {
        match (answer, &mut self.stage) {
            (Err(e), _) if is_out_of_space(e) => drop(self.error.get_or_insert(CodingError::Full(slot))),
            (Err(e), _) => self.error = Some(CodingError::Failed(slot, e.to_string())),
            (Ok(StripeAnswer::Differs), _) => self.error = Some(CodingError::Damaged(self.at)),
            (Ok(StripeAnswer::Places(found)), CodingStage::Survey { places, .. }) => places[slot.index()] = found,
            (Ok(answer), CodingStage::Search(search)) => search.answered(slot, answer),
            _ => (),
        }
    }

    /// Returns the next step of this erasure coding task, once all slots have answered the previous one. The task
    /// reports its end to `pass`.
    pub fn next(&mut self, pass: &mut CodingPass, facts: &CodingFacts<'_>) -> TaskStep {
        let at = self.at;
        // If one disk is full, still convert the stripe in the remaining AZs, so that their disks get space back.
        let has_azs_left = matches!(&self.stage, CodingStage::Swap { azs, .. } if !azs.is_empty());
        if let Some(why) = self.error.take_if(|why| !(has_azs_left && matches!(why, CodingError::Full(_)))) {
            pass.skip(at, why, facts.now);
            return TaskStep::Ended(Vec::new());
        }
        match &mut self.stage {
            CodingStage::Survey { job, places } => match job.take() {
                Some(job) => TaskStep::Run(facts.usable, job),
                None => TaskStep::Ended(pass.surveyed(at, places, facts)),
            },
            CodingStage::Search(search) => {
                let stripe = match search.next(SlotSet::ALL) {
                    SearchStep::Run(slots, job) => return TaskStep::Run(slots, job),
                    SearchStep::Found(stripe) => stripe.filter(|stripe| stripe.is_complete()),
                    SearchStep::NoFragments => None,
                };
                let is_reverting = facts.setting.is_reverting();
                if !is_reverting && let Some(slot) = SlotSet::ALL.minus(search.may_swap).iter().next() {
                    return TaskStep::OldSuperblock(slot);
                }
                let all = Gap { from: at, to: search.spec.end() };
                let job = match stripe {
                    Some(stripe) if !is_reverting && stripe.coded.is_some() => StripeJob::ToFragment(stripe),
                    // If a stripe has only some of its fragments and cannot be encoded again, also convert it back to
                    // full copies. An incomplete set of fragments is useless.
                    Some(stripe) if is_reverting || search.has_fragments() || facts.freed.touches(all.from, all.to) => {
                        StripeJob::ToCopy(stripe)
                    }
                    _ => {
                        pass.skip(at, CodingError::Damaged(at), facts.now);
                        return TaskStep::Ended(Slot::ALL.map(|slot| (slot, all)).into());
                    }
                };
                self.stage = CodingStage::Swap { job, azs: 0..SLOTS / 2 };
                self.next(pass, facts)
            }
            CodingStage::Swap { job, azs } => {
                if let Some(az) = azs.next() {
                    return TaskStep::Run(Slot::ALL.into_iter().filter(|slot| slot.az() == az).collect(), job.clone());
                }
                pass.swapped(at);
                if matches!(job, StripeJob::ToCopy(_)) && !facts.setting.is_reverting() {
                    pass.resurvey(at);
                }
                TaskStep::Swapped
            }
        }
    }
}
