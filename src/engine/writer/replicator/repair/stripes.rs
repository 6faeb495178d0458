//! Repairs a stripe for which some slot has a fragment: the whole stripe is decoded, and each slot compares its own
//! part with the result (K10).

use crate::base::lsn::{Slot, SlotSet, format};
use crate::engine::format::stripe::STRIPE;
use crate::engine::repair::copies::SlotCopy;
use crate::engine::repair::judge::Differs;
use crate::engine::repair::scheduler::{RepairJob, RepairReason, part_at};
use crate::engine::slot::cold::assembly::StripeSpec;
use crate::engine::slot::cold::jobs::StripeAnswer;
use crate::engine::slot::cold::search::{SearchPurpose, SearchStep, StripeSearch};
use crate::engine::slot::job::{Job, JobKind};
use crate::engine::writer::replicator::copy_set::CopySet;
use crate::engine::writer::replicator::repair::{ANSWER_TIMEOUT, FETCH_TIMEOUT, Fetching, Repair, RunningJob};

/// Prepares the search for the fragments of the first stripe to be repaired, if that stripe may be erasure coded. This
/// repair is then limited to that stripe.
pub(super) fn search_for(job: &mut RepairJob, copies: &CopySet) -> Option<Box<StripeSearch>> {
    let code = copies.cold().present.code()?;
    let at = job.part.from.floor(STRIPE);
    let end = at + STRIPE;
    if end > copies.redo() || job.part.from >= job.part.to {
        return None;
    }
    job.part.to = job.part.to.min(end);
    job.stretch.to = job.stretch.to.min(end);
    let spec = StripeSpec::new(at, &copies.kept, copies.geometry, copies.epoch, Some(code));
    let lacking = if job.why == RepairReason::Gap { job.targets } else { SlotSet::NONE };
    Some(Box::new(StripeSearch::new(spec, SearchPurpose::Repair { lacking })))
}

impl Repair {
    /// Continues the search for a stripe's fragments, once all slots have answered the last request. Returns false if
    /// the repair of this stripe must wait for the previous repair to end.
    pub(super) fn continue_search(&mut self, copies: &mut CopySet) -> bool {
        let Some(running) = &mut self.reading else { return false };
        let Some(search) = &mut running.search else { return false };
        if let Fetching::Answered(fetched) = &mut running.fetching
            && !fetched.is_empty()
        {
            search.add_fetched(std::mem::take(fetched));
        }
        let idle = copies.which(|copy| !copy.has_job(JobKind::ReadPart));
        let able = copies.quorum.live().and(idle).minus(running.failed);
        running.until = copies.now + ANSWER_TIMEOUT;
        let stripe = match search.next(able) {
            SearchStep::Run(slots, job) => {
                running.waiting = slots;
                for slot in slots.iter() {
                    copies.give(slot, Job::Stripe(slot, job.clone()));
                }
                return true;
            }
            SearchStep::Found(Some(stripe)) => stripe,
            SearchStep::NoFragments | SearchStep::Found(None) => {
                running.search = None;
                running.asked = running.failed;
                running.read(running.job.read.and(able), copies);
                return true;
            }
        };
        let missed = stripe.nowhere.first().zip(stripe.nowhere.last());
        let missed = missed
            .and_then(|(first, last)| part_at(stripe.spec.entries(), first.from, last.to, STRIPE / format::FRAME));
        if let (Some(part), Some(fetcher), Fetching::Unasked) = (missed, &self.fetcher, &running.fetching)
            && fetcher.try_send(part.clone()).is_ok()
        {
            running.fetching = Fetching::Asked(part.from);
            running.until = copies.now + FETCH_TIMEOUT;
            return true;
        }
        if self.writing.is_some() {
            return false;
        }
        running.job.part.to = stripe.spec.end();
        running.job.stretch.to = stripe.spec.end();
        // If the stripe could not be decoded completely, repair has already searched all slots for its fragments.
        // Record that, so that repair does not ask them again.
        running.asked = if stripe.is_complete() { running.job.targets } else { able };
        running.copies = Slot::ALL.map(|slot| running.asked.and(able).contains(slot).then(SlotCopy::new));
        running.verdict.nowhere.clone_from(&stripe.nowhere);
        running.verdict.differs.clone_from(&stripe.differs);
        running.search = None;
        running.stripe = Some(stripe);
        self.writing = self.reading.take();
        self.needs_fence_check = true;
        true
    }

    pub fn stripe_answered(&mut self, slot: Slot, answer: StripeAnswer, copies: &mut CopySet) {
        let waits = |running: &&mut RunningJob| running.waiting.contains(slot);
        match answer {
            StripeAnswer::Repaired { bytes, has_copy } => {
                // If the current repair is not waiting for this slot, the slot's answer concerns an earlier stripe.
                // That stripe's address is no longer known, so use 0.
                let at = self.writing.as_mut().filter(waits).map(|running| running.job.part.from).unwrap_or_default();
                if has_copy || copies.cold().is_reverting() {
                    self.unswapped = self.unswapped.into_iter().chain([at.floor(STRIPE)]).min();
                }
                self.written(slot, Some(bytes), copies);
            }
            StripeAnswer::Differs => {
                if let Some(running) = self.writing.as_mut().filter(waits) {
                    let other = Slot(u8::from(slot.0 == 0));
                    running.verdict.differs.push(Differs { at: running.job.part.from, slots: (other, slot) });
                }
                self.written(slot, Some(0), copies);
            }
            answer => {
                if let Some(RunningJob { search: Some(search), waiting, .. }) = self.reading.as_mut().filter(waits) {
                    *waiting = waiting.without(slot);
                    search.answered(slot, answer);
                }
            }
        }
    }
}
