//! Runs repair jobs: the slots' workers read a part of the log, the copies are compared here, and after a fence check
//! the workers write what is missing. [`RepairScheduler`] picks the next job, and [`judge`] decides which copy is
//! right.

pub(super) mod handle;
mod progress;
mod stripes;

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet};
use crate::engine::checkpoint::freed;
use crate::engine::checkpoint::freed::FreedRanges;
use crate::engine::format::stripe::STRIPE;
use crate::engine::format::superblock::ScrubMark;
use crate::engine::quorum::vote::Join;
use crate::engine::repair::copies::{LogPart, SlotCopy, add_fetched};
use crate::engine::repair::damage::KnownDamage;
use crate::engine::repair::judge::{self, Verdict};
use crate::engine::repair::scheduler::{RepairInputs, RepairJob, RepairReason, RepairScheduler, part_at};
use crate::engine::slot::cold::assembly::SolvedStripe;
use crate::engine::slot::cold::jobs::StripeJob;
use crate::engine::slot::cold::search::StripeSearch;
use crate::engine::slot::job::{Job, JobKind};
use crate::engine::writer::replicator::copy_set::CopySet;
use crate::engine::writer::replicator::superblocks::Superblocks;
use crate::health::Gap;
use crate::health::event::Event;
use std::sync::Arc;
use std::time::Duration;

/// If a slot takes longer than this to answer, a repair continues without that slot.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for fetching from a bucket. The bucket's own requests time out long before.
const FETCH_TIMEOUT: Duration = Duration::from_secs(600);
/// The pause before a slot that could not be read is read again.
const UNREADABLE_PAUSE: Duration = Duration::from_secs(2);
/// The delay before repair retries a slot that had no space to fill its gaps.
const NO_SPACE_PAUSE: Duration = Duration::from_secs(5);

pub struct Repair {
    scheduler: RepairScheduler,
    /// The damage that was found. It is only reported, and does not influence repair.
    damage: KnownDamage,
    /// The repair of the range that is being read from the slots. The previous range may still be being written.
    reading: Option<RunningJob>,
    writing: Option<RunningJob>,
    /// Whether the repair job in the field `writing` must wait for a clear fence check before it writes.
    needs_fence_check: bool,
    slots: [SlotPauses; SLOTS],
    /// When the current repair began. None while repair is idle.
    begun_at: Option<Duration>,
    /// The bytes of log that were still to be compared between the slots when repair last began.
    bytes_at_begin: u64,
    /// The last search for a range to repair found none, although no live slot was busy.
    stuck: bool,
    /// Receives the parts of the log that must be fetched from a bucket.
    fetcher: Option<crossbeam_channel::Sender<LogPart>>,
    /// Whether erasure coding is running, so that no repair job may start.
    waits_for_coding: bool,
    /// The lowest stripe that repair has left in the wrong form: as a full copy instead of a fragment, or the reverse.
    /// Erasure coding resumes from this stripe.
    unswapped: Option<Lsn>,
    /// A reading of the wall clock in microseconds since 1970, and the replicator's time at that reading.
    wall_clock: (u64, Duration),
}

/// The state of a repair job's request to the bucket.
enum Fetching {
    Unasked,
    /// Repair has asked the bucket for the range of the log that starts at this address.
    Asked(Lsn),
    Answered(SlotCopy),
}

#[derive(Clone, Copy, Default)]
struct SlotPauses {
    /// The slot could not be read, and is not read before this time.
    unreadable_until: Duration,
    /// The slot had no space to fill its gaps, and is not repaired before this time.
    no_space_until: Duration,
    /// No repair write has succeeded since the last one failed for lack of space.
    is_full: bool,
}

/// A repair job whose range is being read from the slots, or written to them.
struct RunningJob {
    job: RepairJob,
    /// Slots that have not answered yet.
    waiting: SlotSet,
    asked: SlotSet,
    failed: SlotSet,
    copies: [Option<SlotCopy>; SLOTS],
    verdict: Verdict,
    fetching: Fetching,
    /// The search for a stripe's fragments, which comes first where the log may be erasure coded.
    search: Option<Box<StripeSearch>>,
    /// The erasure-coded stripe, decoded from what the slots have returned.
    stripe: Option<Arc<SolvedStripe>>,
    /// After this time, the repair no longer waits for slots that have not answered.
    until: Duration,
}

impl Repair {
    /// `share` is the percentage of the time that repair may take while commits are running.
    pub fn new(share: u32, scrub: ScrubMark) -> Repair {
        Repair {
            scheduler: RepairScheduler::new(share, scrub),
            damage: KnownDamage::new(!scrub.at.is_none()),
            reading: None,
            writing: None,
            needs_fence_check: false,
            slots: [SlotPauses::default(); SLOTS],
            begun_at: None,
            bytes_at_begin: 0,
            stuck: false,
            fetcher: None,
            waits_for_coding: false,
            unswapped: None,
            wall_clock: (0, Duration::ZERO),
        }
    }

    /// Advances repair as far as possible without waiting. Returns true if it made progress.
    pub fn step(&mut self, copies: &mut CopySet, superblocks: &mut Superblocks) -> bool {
        self.scheduler.saw_tail(copies.log.tail(), copies.now);
        let mut moved = self.give_up_waiting(copies);
        let has_ended = |running: &Option<RunningJob>| running.as_ref().is_some_and(|r| !r.is_waiting());
        if has_ended(&self.writing) && !self.needs_fence_check {
            self.finish(copies, superblocks);
            moved = true;
        }
        if self.reading.as_ref().is_some_and(|running| running.search.is_some()) {
            if has_ended(&self.reading) {
                moved |= self.continue_search(copies);
            }
        } else if self.writing.is_none() && has_ended(&self.reading) {
            self.judge(copies, superblocks);
            moved = true;
        }
        // While commits are running, repair reads the next range only after it has written the previous one.
        let yields_to_commits = self.scheduler.yields_to_commits(copies.now) && self.writing.is_some();
        if self.reading.is_none() && copies.may_repair() && !yields_to_commits && !self.waits_for_coding {
            moved |= self.begin_next(copies, superblocks);
        }
        moved
    }

    fn wall_us_at(&self, now: Duration) -> u64 {
        self.wall_clock.0 + now.saturating_sub(self.wall_clock.1).as_micros() as u64
    }

    /// Whether a repair job waits for a fence check before it writes.
    pub fn needs_fence_check(&self) -> bool {
        self.needs_fence_check
    }

    fn begin_next(&mut self, copies: &mut CopySet, superblocks: &mut Superblocks) -> bool {
        let now = copies.now;
        let live = copies.quorum.live();
        let is_free =
            |slot: &Slot| !copies[*slot].has_job(JobKind::ReadPart) && now >= self.slots[slot.index()].unreadable_until;
        let able: SlotSet = live.iter().filter(is_free).collect();
        // This is on the path of every commit, so return early in the common case.
        if !self.has_work(copies) {
            self.begun_at = None;
            self.stuck = able == live;
            return false;
        }
        let has_space = |slot: &Slot| now >= self.slots[slot.index()].no_space_until;
        let inputs = RepairInputs {
            history: copies.kept(),
            writer: &copies.quorum,
            // After a crash, some log has not been compared between the slots yet. Repair leaves that log alone while a
            // write of an earlier process can still land there.
            unchecked: if copies.is_quiet() { copies.unchecked } else { Gap::NONE },
            able,
            with_space: able.iter().filter(has_space).collect(),
            has_bucket: self.fetcher.is_some(),
            being_written: self.writing.as_ref().map(|running| &running.job),
            now,
        };
        let scrubs = self.scheduler.rounds;
        let mut empty = Vec::new();
        let job = self.scheduler.next(&inputs, &mut empty);
        let moved = !empty.is_empty() || job.is_some();
        self.stuck = !moved && able == live;
        for (slot, gap) in empty {
            repaired(slot, gap, copies, superblocks);
        }
        if self.scheduler.rounds > scrubs {
            self.damage.scrub_ended();
            copies.faults.scrub_ended(self.wall_us_at(now));
            copies.events.push(Event::Scrubbed);
            superblocks.mark_outdated();
        }
        let Some(mut job) = job else {
            self.begun_at = None;
            return moved;
        };
        if self.begun_at.is_none() {
            self.begun_at = Some(now);
            self.bytes_at_begin = self.bytes_left(copies);
        }
        let search = stripes::search_for(&mut job, copies);
        let first = if search.is_some() { SlotSet::NONE } else { job.read };
        let running = self.reading.insert(RunningJob {
            job,
            waiting: SlotSet::NONE,
            asked: SlotSet::NONE,
            failed: SlotSet::NONE,
            copies: [const { None }; SLOTS],
            verdict: Verdict::default(),
            fetching: Fetching::Unasked,
            search,
            stripe: None,
            until: now + ANSWER_TIMEOUT,
        });
        running.read(first, copies);
        true
    }

    /// Records what a slot has read for the range being repaired, which starts at `from`. `copy` is `None` if the read
    /// failed.
    pub fn part_read(&mut self, slot: Slot, from: Lsn, copy: Option<SlotCopy>, now: Duration) {
        if copy.is_none() {
            self.slots[slot.index()].unreadable_until = now + UNREADABLE_PAUSE;
        }
        let Some(running) = &mut self.reading else { return };
        if !running.waiting.contains(slot) || copy.is_some() && running.job.part.from != from {
            return;
        }
        running.waiting = running.waiting.without(slot);
        match copy {
            Some(copy) => running.copies[slot.index()] = Some(copy),
            None => running.failed.insert(slot),
        }
    }

    /// Compares the copies once all slots that were asked have answered. Decides whether the repair job is done, must
    /// read more slots, or must write data.
    fn judge(&mut self, copies: &mut CopySet, superblocks: &mut Superblocks) {
        let Some(mut running) = self.reading.take() else { return };
        if let Fetching::Answered(fetched) = &running.fetching {
            add_fetched(&mut running.copies, fetched.clone());
        }
        let job = &running.job;
        let verdict = judge::judge(&job.part, &running.copies, &job.limits);
        // A slot that was read only to supply a good copy may turn out to have a gap itself.
        let others_lack = verdict.to_repair().minus(job.targets).len() > 0;
        let lacks = !verdict.is_complete() || job.why == RepairReason::Gap && others_lack;
        let is_idle = |slot: &Slot| !copies[*slot].has_job(JobKind::ReadPart);
        let unasked: SlotSet = copies.quorum.live().minus(running.asked).iter().filter(is_idle).collect();
        let is_missed =
            !verdict.nowhere.is_empty() && unasked.len() == 0 && matches!(running.fetching, Fetching::Unasked);
        if is_missed && self.fetcher.as_ref().is_some_and(|fetcher| fetcher.try_send(job.part.clone()).is_ok()) {
            running.fetching = Fetching::Asked(job.part.from);
            running.until = copies.now + FETCH_TIMEOUT;
            self.reading = Some(running);
            return;
        }
        if job.is_survey() && (lacks || !verdict.suffices()) {
            self.scheduler.reread_in_full(job);
            return;
        }
        if lacks && unasked.len() > 0 {
            running.read(unasked, copies);
            self.reading = Some(running);
            return;
        }
        self.needs_fence_check = verdict.to_repair().len() > 0;
        running.verdict = verdict;
        self.writing = Some(running);
        if !self.needs_fence_check {
            self.finish(copies, superblocks);
        }
        seeded_bug!(RepairUnfenced: self.write(copies));
    }

    /// Writes the missing data to the slots that are still live. Call this only after a clear fence check.
    pub fn write(&mut self, copies: &mut CopySet) {
        if !std::mem::take(&mut self.needs_fence_check) {
            return;
        }
        let Some(running) = &mut self.writing else { return };
        let live = copies.quorum.live();
        let geometry = copies.geometry;
        let epoch = copies.epoch;
        let is_coded_later = copies.cold().is_on();
        let slots = if running.stripe.is_some() { running.job.targets } else { running.verdict.to_repair() };
        for slot in slots.iter() {
            let pieces = std::mem::take(&mut running.verdict.repairs[slot.index()]);
            if !live.contains(slot) || copies[slot].has_job(JobKind::Repair) {
                running.failed.insert(slot);
                continue;
            }
            running.waiting.insert(slot);
            let job = match running.stripe.clone() {
                Some(stripe) => Job::Stripe(slot, StripeJob::Repair { stripe, flush: running.job.counts(slot) }),
                None => Job::Repair { pieces, geometry, epoch, is_coded_later },
            };
            copies.give(slot, job);
        }
        running.until = copies.now + ANSWER_TIMEOUT;
    }

    /// Records the bytes that a repair has written to the slot. `bytes` is `None` if the write failed.
    pub fn written(&mut self, slot: Slot, bytes: Option<u64>, copies: &mut CopySet) {
        let Some(running) = self.writing.as_mut().filter(|running| running.waiting.contains(slot)) else { return };
        running.waiting = running.waiting.without(slot);
        self.slots[slot.index()].is_full &= bytes.is_none();
        match bytes {
            Some(0) => (),
            Some(bytes) => {
                let RepairJob { why, part, .. } = &running.job;
                let is_unchecked = copies.unchecked.overlaps(Gap { from: part.from, to: part.to });
                let was_known = is_unchecked || copies.quorum.past_gaps(slot).touches(part.from, part.to);
                if matches!(why, RepairReason::Scrub | RepairReason::BadCopy) && !was_known {
                    copies.faults.repaired(slot, copies.now);
                } else {
                    copies.faults.gap_filled(slot, copies.now);
                }
                copies.events.push(Event::Mended { slot, lsn: part.from, bytes });
            }
            None => running.failed.insert(slot),
        }
    }

    /// Pauses the repair of a slot that has no space to fill its gaps.
    pub fn no_space(&mut self, slot: Slot, now: Duration) {
        self.slots[slot.index()].no_space_until = now + NO_SPACE_PAUSE;
        self.slots[slot.index()].is_full = true;
    }

    /// Records the results of a repair once its writes to the slots have ended.
    fn finish(&mut self, copies: &mut CopySet, superblocks: &mut Superblocks) {
        let Some(running) = self.writing.take() else { return };
        let job = &running.job;
        for differing in &running.verdict.differs {
            copies.events.push(Event::Differs { lsn: differing.at, slots: differing.slots });
        }
        for gap in &running.verdict.nowhere {
            copies.events.push(Event::NoCopy { lsn: gap.from, end: gap.to });
        }
        let compared = Gap { from: job.stretch.from.min(job.part.from), to: job.part.to };
        let answers = running.copies.iter().flatten().count();
        self.damage.compared(compared, &running.verdict, answers, job.why == RepairReason::Scrub);
        let is_complete = running.verdict.is_complete();
        // If this range of the log was freed during the repair, do not mark it unrepairable, because only a scrub would
        // remove the mark.
        let is_kept = || part_at(&copies.kept, job.part.from, job.part.to, 1).is_some();
        if !is_complete && is_kept() {
            // Count only the slots that answered as lacking a good copy. A slot that did not answer may still have one.
            let answered = |slot: &Slot| running.copies[slot.index()].is_some();
            let sources = running.asked.iter().filter(answered).collect();
            seeded_bug!(ParkedBySilence: sources = running.asked);
            self.scheduler.mark_unrepairable(&job.part, sources);
        }
        for slot in Slot::ALL {
            running.record(slot, is_complete, copies, superblocks);
        }
        if job.why == RepairReason::Check {
            copies.unchecked.from = job.stretch.to.max(copies.unchecked.from);
            if copies.unchecked.is_empty() {
                copies.unchecked = Gap::NONE;
                superblocks.mark_outdated();
            }
        }
        if job.why == RepairReason::Scrub {
            superblocks.repaired(SLOTS as u64 * (job.part.to - job.part.from));
        }
        self.scheduler.ended(job, copies.now);
    }

    /// Discards the log that running repairs have read from a slot that became unavailable, because the slot may rejoin
    /// with another directory.
    pub fn forget_copies(&mut self, slot: Slot) {
        seeded_bug!(CopiesKeptOnLeave: return);
        for running in self.running_mut() {
            running.waiting = running.waiting.without(slot);
            running.failed.insert(slot);
            running.copies[slot.index()] = None;
        }
    }

    /// Makes the running repairs stop waiting for slots that are unavailable or do not answer in time.
    fn give_up_waiting(&mut self, copies: &CopySet) -> bool {
        let mut moved = false;
        for running in self.running_mut() {
            let is_late = copies.now >= running.until;
            let given_up = if is_late { running.waiting } else { running.waiting.minus(copies.quorum.live()) };
            moved |= given_up.len() > 0;
            if is_late && matches!(running.fetching, Fetching::Asked(_)) {
                running.fetching = Fetching::Answered(SlotCopy::new());
                moved = true;
            }
            running.failed = running.failed.union(given_up);
            running.waiting = running.waiting.minus(given_up);
        }
        moved
    }

    /// Retries the ranges of the log for which repair found no good copy. Call this when a slot has rejoined or space
    /// was freed.
    pub fn try_all_again(&mut self) {
        self.scheduler.retry_unrepairable();
    }

    /// Whether a running repair job works on freed log. That happens if the job began before the log was freed.
    pub fn works_in(&self, freed: &FreedRanges) -> bool {
        self.running().any(|running| {
            let part = &running.job.part;
            if running.search.is_some() || running.stripe.is_some() {
                freed.touches(part.from.floor(STRIPE), part.to.ceil(STRIPE))
            } else {
                freed.touches(part.from, part.to)
            }
        })
    }

    pub fn is_running(&self) -> bool {
        self.running().next().is_some()
    }

    fn running(&self) -> impl Iterator<Item = &RunningJob> {
        [&self.reading, &self.writing].into_iter().flatten()
    }

    fn running_mut(&mut self) -> impl Iterator<Item = &mut RunningJob> {
        [&mut self.reading, &mut self.writing].into_iter().flatten()
    }
}

impl RunningJob {
    fn is_waiting(&self) -> bool {
        self.waiting.len() > 0 || matches!(self.fetching, Fetching::Asked(_))
    }

    /// Asks the slots to read the range of the log that is being repaired.
    fn read(&mut self, slots: SlotSet, copies: &mut CopySet) {
        self.asked = self.asked.union(slots);
        self.waiting = slots;
        for slot in slots.iter() {
            let part = self.job.part.clone();
            let geometry = copies.geometry;
            let keep = self.job.keep.contains(slot);
            let flush = self.job.counts(slot);
            seeded_bug!(CheckUnflushed: flush = false);
            copies.give(slot, Job::ReadPart { part, geometry, keep, flush });
        }
    }

    /// Records either that the slot now has the whole range that was repaired, or that it may have a gap there.
    /// `is_complete` means that repair has found a good copy of every group in the range.
    fn record(&self, slot: Slot, is_complete: bool, copies: &mut CopySet, superblocks: &mut Superblocks) {
        let job = &self.job;
        let has_failed = self.failed.contains(slot);
        // The slot counts as repaired only if it stayed live throughout and was read (I34).
        let was_read = self.copies[slot.index()].is_some() && copies.quorum.live().contains(slot);
        let has_range = is_complete && was_read && !has_failed;
        seeded_bug!(SilenceFills: has_range = is_complete && was_read);
        // Repair has compared this slot's log only up to the address that `limits` has for the slot. `limits` has no
        // address for a slot that was unavailable, so any of that slot's log may be bad.
        let limit = Some(job.limits[slot.index()]).filter(|limit| !limit.is_none());
        seeded_bug!(AwayForgotten: limit = Some(job.limits[slot.index()]));
        let to = job.stretch.to.min(limit.or(copies.quorum.cursor(slot)).unwrap_or(Lsn::MAX));
        // If a reader or the scrub asked for this repair, the slot's data may have come from a cache. Such a read does
        // not prove that the slot has the log durably, so do not mark any gap as filled.
        let counts = job.counts(slot);
        seeded_bug!(ReadFillsGap: counts = counts || job.targets.contains(slot));
        if has_range && counts {
            repaired(slot, Gap { from: job.stretch.from, to }, copies, superblocks);
        } else if matches!(job.why, RepairReason::Check | RepairReason::Scrub) && !has_range {
            // This slot was left out when the others were compared. Record a possible gap, so that repair reads it
            // separately.
            let was_asked = self.asked.contains(slot);
            seeded_bug!(ScrubForgets: was_asked = true);
            if job.why == RepairReason::Check || has_failed || !was_asked {
                copies.quorum.mark_possible_gap(slot, Gap { from: job.part.from, to });
            }
        }
    }
}

/// Records that the slot has all log in `gap`.
fn repaired(slot: Slot, gap: Gap, copies: &mut CopySet, superblocks: &mut Superblocks) {
    // A write from an earlier process may still reach the disk, and a power cut during that write may destroy the
    // repaired copy. So check the range again once no such write is possible (I34).
    if !copies.is_quiet() && copies.quorum.past_gaps(slot).touches(gap.from, gap.to) {
        copies.unchecked = copies.unchecked.hull(gap);
    }
    let was_complete = copies.quorum.past_gaps(slot).is_empty();
    copies.quorum.repaired(slot, gap);
    if was_complete || gap.is_empty() {
        return;
    }
    superblocks.repaired(freed::bytes_in(&copies.kept, gap.from, gap.to));
    if copies.quorum.past_gaps(slot).is_empty() {
        superblocks.mark_outdated();
        if copies[slot].superblock.join == Join::Full {
            copies.events.push(Event::SlotWhole { slot });
        }
    }
}
