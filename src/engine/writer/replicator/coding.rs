//! Converts cold log between full copies and fragments, one stripe at a time. [`CodingPass`] picks the next stripe, and
//! [`CodingTask`] decides what the slots do for it. Coding and repair take turns, because each would misread the
//! other's work.

use crate::base::bugs::seeded_bug;
use crate::base::cold::Cold;
use crate::base::lsn::{Lsn, Slot, SlotSet};
use crate::engine::checkpoint::freed::FreedRanges;
use crate::engine::disk::limits::is_out_of_space;
use crate::engine::format::stripe::STRIPE;
use crate::engine::format::superblock::ColdSetting;
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::repair::coding::{CodingError, CodingFacts, CodingPass, LogAge, PassStep};
use crate::engine::slot::cold::coder::{CodingTask, TaskStep};
use crate::engine::slot::cold::jobs::{StripeAnswer, StripeJob};
use crate::engine::slot::job::{Job, JobKind};
use crate::engine::writer::replicator::copy_set::{CopySet, CopyState};
use crate::engine::writer::replicator::facts::CodingStatus;
use crate::engine::writer::replicator::fence::FenceChecks;
use crate::engine::writer::replicator::repair::Repair;
use crate::engine::writer::replicator::superblocks::Superblocks;
use crate::engine::writer::replicator::tail_merge;
use crate::health::{Away, Gap};
use std::io;
use std::time::Duration;

/// An erasure coding task is abandoned if a slot takes longer than this to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// If a disk has less free space than this, all cold log is erasure coded at full speed.
const FREE_MIN: u64 = 256 << 20;
/// How long erasure coding pauses while a slot gets a newer superblock.
const SUPERBLOCK_PAUSE: Duration = Duration::from_millis(20);
/// How often the background thread polls erasure coding while it has work. Polling is needed because a worker thread
/// that ends a task sets no timer.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub struct Coding {
    pass: CodingPass,
    age: LogAge,
    running: Option<RunningTask>,
    /// No erasure coding task starts before this time.
    ready_at: Duration,
    /// The number of callers that need the files to stay unchanged, such as a clone that shares them.
    pauses: usize,
    /// The next step of erasure coding, as `CodingPass::next` last reported.
    step: PassStep,
    /// The most recent reason why erasure coding is stuck, and the time at which it stopped converting stripes.
    problem: Option<(CodingError, Duration)>,
    /// Whether the volume is closing and waits for erasure coding to finish.
    in_close: bool,
}

struct RunningTask {
    task: CodingTask,
    waiting: SlotSet,
    /// The next job for this stripe and the slots that get it, while it waits for a fence check.
    unfenced: Option<(SlotSet, StripeJob)>,
    begun: Duration,
    until: Duration,
}

impl Coding {
    pub fn new(redo: Lsn) -> Coding {
        Coding {
            pass: CodingPass::default(),
            age: LogAge::new(redo),
            running: None,
            ready_at: Duration::ZERO,
            pauses: 0,
            step: PassStep::Wait,
            problem: None,
            in_close: false,
        }
    }

    pub fn needs_fence_check(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.unfenced.is_some())
    }

    /// Sends the erasure coding job that has waited for a fence check to the slots. Call this only after a clear check.
    pub fn write(&mut self, copies: &mut CopySet) {
        if let Some(running) = &mut self.running
            && let Some((slots, job)) = running.unfenced.take()
        {
            running.give(slots, &job, copies);
        }
    }

    pub fn answered(&mut self, slot: Slot, answer: Result<StripeAnswer, &io::Error>) {
        if let Some(running) = self.running.as_mut().filter(|running| running.waiting.contains(slot)) {
            running.waiting = running.waiting.without(slot);
            running.task.answered(slot, answer);
        }
    }

    /// Handles a failed erasure coding job. Returns whether the slot's disk is at fault.
    pub fn failed(&mut self, slot: Slot, error: &io::Error) -> bool {
        self.answered(slot, Err(error));
        !is_out_of_space(error) && !matches!(error.kind(), io::ErrorKind::Unsupported | io::ErrorKind::OutOfMemory)
    }

    /// Retries the stripes that were skipped for lack of space, because a slot has punched.
    pub fn has_space_again(&mut self) {
        self.pass.has_space_again();
    }

    /// Whether erasure coding has work that it can do now.
    fn is_active(&self, copies: &CopySet) -> bool {
        copies.cold().is_on() && !matches!(self.step, PassStep::Done | PassStep::Stuck(_))
    }

    /// Whether a slot may be converting a stripe between full copy and fragment.
    pub fn has_task(&self, copies: &CopySet) -> bool {
        self.running.is_some() || copies.which(|copy| copy.has_job(JobKind::Coding)).len() > 0
    }

    pub fn status(&self, copies: &CopySet) -> CodingStatus {
        let setting = copies.cold();
        if !setting.is_on() {
            return CodingStatus { coded_below: self.pass.coded_below, ..CodingStatus::default() };
        }
        let is_active = self.is_active(copies);
        let codes_new_log = !setting.is_reverting() && copies.quorum.live() == SlotSet::ALL;
        let is_full = copies.which(|copy| copy.full || copy.may_be_full) != SlotSet::NONE;
        let has_uncheckpointed_stripe = copies.quorum.vdl().floor(STRIPE) > copies.redo();
        CodingStatus {
            is_active,
            codes_new_log,
            has_stripe_to_code: is_active && self.step != PassStep::Wait && !setting.is_reverting(),
            needs_checkpoint: is_full && !copies.closing && codes_new_log && has_uncheckpointed_stripe,
            coded_below: self.pass.coded_below,
        }
    }

    /// Whether erasure coding is working on a stripe that has been partly freed.
    pub fn works_in(&self, freed: &FreedRanges) -> bool {
        self.running.as_ref().is_some_and(|running| freed.touches(running.task.at, running.task.at + STRIPE))
    }
}

impl RunningTask {
    fn give(&mut self, slots: SlotSet, job: &StripeJob, copies: &mut CopySet) {
        self.waiting = slots;
        self.until = copies.now + ANSWER_TIMEOUT;
        for slot in slots.iter() {
            copies.give(slot, Job::Coding(slot, job.clone()));
        }
    }
}

/// The slots that can convert a stripe between full copy and fragment. Full slots are included, because the conversion
/// frees space.
fn able_to_swap(copies: &CopySet) -> SlotSet {
    let is_full = |slot: &Slot| copies.quorum.away(*slot) == Some(Away::Full) && !copies[*slot].may_be_stale;
    copies.quorum.live().union(Slot::ALL.into_iter().filter(is_full).collect())
}

/// Whether the slot may be missing part of a range, or has yet to write it.
fn lacks(copies: &CopySet, slot: Slot, range: Gap) -> bool {
    let touches = |gap: &Gap| gap.from.max(range.from) < gap.to.min(range.to);
    if touches(&copies.unchecked) {
        return true;
    }
    match copies.quorum.cursor(slot) {
        Some(cursor) => cursor < range.to || copies.quorum.past_gaps(slot).touches(range.from, range.to),
        None => copies.quorum.gaps(slot).iter().any(touches),
    }
}

fn is_nearly_full(copies: &CopySet) -> bool {
    let is_short = |slot: Slot| {
        copies[slot].full
            || copies[slot].may_be_full
            || copies.disk.free_bytes(slot).is_some_and(|free| free < FREE_MIN)
    };
    Slot::ALL.into_iter().any(is_short)
}

/// The erasure coding state, together with the other components of the replicator that it uses.
pub struct CodingHandle<'a> {
    pub(super) coding: &'a mut Coding,
    pub(super) copies: &'a mut CopySet,
    pub(super) repair: &'a mut Repair,
    pub(super) superblocks: &'a mut Superblocks,
    pub(super) fence: &'a mut FenceChecks,
    pub(super) punchable: &'a FreedRanges,
}

/// The erasure coding methods that the replicator itself calls.
impl CodingHandle<'_> {
    /// Advances erasure coding as far as possible without waiting, and tells repair whether it must wait. Returns true
    /// if coding made progress.
    pub(super) fn step(&mut self) -> bool {
        let CodingHandle { coding, copies, repair, punchable, .. } = self;
        let now = copies.now;
        let setting = copies.cold();
        if let Some(at) = repair.take_unswapped() {
            coding.pass.resurvey(at);
        }
        let is_urgent = !setting.is_reverting() && (is_nearly_full(copies) || repair.lacks_space(now));
        if is_urgent || setting.is_reverting() {
            coding.age.hurry(copies.redo());
        }
        // A slot may still be working on a stripe conversion that was abandoned. That work must end before the next
        // conversion starts.
        let busy = copies.which(|copy| copy.has_job(JobKind::Coding) && coding.running.is_none());
        let is_quiet = copies.drained || tail_merge::is_done(copies);
        seeded_bug!(SwapUndrained: is_quiet = true);
        let facts = CodingFacts {
            now,
            setting,
            geometry: copies.geometry,
            epoch: copies.epoch,
            kept: &copies.kept,
            freed: &copies.freed,
            punchable,
            due: coding.age.due(copies.redo(), &copies.kept, now),
            usable: able_to_swap(copies).minus(busy),
            lacks: &|slot, range| lacks(copies, slot, range),
            is_repair_running: repair.can_fill_gaps(now) && copies.quorum.live().minus(copies.full()) == SlotSet::ALL,
            is_quiet,
            yields_to_commits: !is_urgent && !repair.pause_after(POLL_INTERVAL, now).is_zero(),
        };
        if let Some(running) = &mut coding.running {
            if now >= running.until {
                let late = std::mem::take(&mut running.waiting);
                for slot in late.iter() {
                    running.task.answered(slot, Err(&io::ErrorKind::TimedOut.into()));
                }
            }
            if running.waiting != SlotSet::NONE || running.unfenced.is_some() {
                return false;
            }
            let step = running.task.next(&mut coding.pass, &facts);
            self.take_task_step(step, is_urgent);
            return true;
        }
        coding.step = match coding.pass.next(&facts) {
            step if step != PassStep::Done && repair.is_paused() => PassStep::Stuck(CodingError::Paused),
            step => step,
        };
        match &coding.step {
            PassStep::Stuck(why) => coding.problem.get_or_insert((why.clone(), now)).0.clone_from(why),
            PassStep::Done => coding.problem = None,
            _ => (),
        }
        let has_work = matches!(coding.step, PassStep::Survey { .. } | PassStep::Swap(_) | PassStep::Reverted);
        let may_begin = coding.pauses == 0 && now >= coding.ready_at && (!copies.closing || coding.in_close);
        // Repairing gaps takes priority over erasure coding, unless repair needs the space that erasure coding frees.
        let has_turn = has_work && may_begin && (is_urgent || !repair.is_filling_gaps(copies));
        repair.set_waits_for_coding(has_turn);
        if !has_turn || repair.is_running() {
            return false;
        }
        match CodingTask::begin(&coding.step, &facts) {
            Some(task) => {
                let until = now + ANSWER_TIMEOUT;
                coding.running = Some(RunningTask { task, waiting: SlotSet::NONE, unfenced: None, begun: now, until });
            }
            None => {
                coding.pass = CodingPass::default();
                self.change_cold(setting.after_reverting());
            }
        }
        true
    }

    fn take_task_step(&mut self, step: TaskStep, is_urgent: bool) {
        let CodingHandle { coding, copies, .. } = self;
        let Some(running) = &mut coding.running else { return };
        let now = copies.now;
        seeded_bug!(SwapUnfenced: if let TaskStep::Run(slots, job) = &step { return running.give(*slots, job, copies) });
        match step {
            TaskStep::Run(slots, job) if job.writes() => return running.unfenced = Some((slots, job)),
            TaskStep::Run(slots, job) => return running.give(slots, &job, copies),
            TaskStep::Swapped => {
                coding.problem = None;
                let pause = self.repair.pause_after(now.saturating_sub(running.begun), now);
                coding.ready_at = if is_urgent { now } else { now + pause };
                self.repair.has_space_again();
                for slot in copies.quorum.live().iter() {
                    copies.gave_space_back(slot);
                }
            }
            TaskStep::Ended(gaps) => {
                if !gaps.is_empty() {
                    self.superblocks.mark_outdated();
                }
                for (slot, gap) in gaps {
                    copies.quorum.mark_possible_gap(slot, gap);
                }
            }
            TaskStep::OldSuperblock(slot) if copies.quorum.away(slot).is_some() => {
                coding.pass.skip(running.task.at, CodingError::Full(slot), now);
            }
            TaskStep::OldSuperblock(_) => {
                coding.ready_at = now + SUPERBLOCK_PAUSE;
                self.superblocks.update_now();
            }
        }
        coding.running = None;
    }

    /// Abandons the running erasure coding task. It is safe to leave a stripe converted on only some slots.
    pub(super) fn stop(&mut self) {
        self.coding.running = None;
        self.repair.set_waits_for_coding(false);
        self.fence.forget_coding();
    }

    /// During a close, schedules all cold log for erasure coding, unless `until` has passed. Returns whether it did.
    pub(super) fn begin_close_turn(&mut self, now: Duration, until: Duration) -> bool {
        self.coding.in_close = self.copies.cold().is_on() && self.coding.pauses == 0 && now < until;
        if self.coding.in_close {
            self.code_soon(self.copies.redo());
            self.coding.ready_at = now;
        }
        self.coding.in_close
    }

    /// Stops erasure coding, unless the close waits for it and work is left. Returns whether it continues.
    pub(super) fn end_close_turn(&mut self) -> bool {
        self.coding.in_close &= self.coding.is_active(self.copies);
        if !self.coding.in_close {
            self.stop();
        }
        self.coding.in_close
    }

    fn change_cold(&mut self, setting: ColdSetting) {
        self.stop();
        self.coding.pass.begin_again();
        self.coding.step = PassStep::Wait;
        self.coding.problem = None;
        for copy in &mut self.copies.slots {
            copy.superblock.cold = setting;
        }
        self.superblocks.update_now();
    }
}

/// The erasure coding methods that the rest of the writer calls.
impl CodingHandle<'_> {
    /// Changes the erasure coding setting, and starts writing it to the superblocks.
    pub fn set(&mut self, wanted: Cold) {
        self.coding.pass.end_pause();
        self.coding.problem = None;
        let setting = self.copies.cold();
        if wanted != setting.wanted {
            self.change_cold(setting.with(wanted));
        }
    }

    /// Whether the superblocks of four live slots have the erasure coding setting.
    pub fn is_stored(&self) -> bool {
        self.slots_with_setting().len() >= WRITE_QUORUM
    }

    /// Whether the superblocks of all live slots have the erasure coding setting.
    pub fn is_stored_on_all(&self) -> bool {
        self.slots_with_setting() == self.copies.quorum.live()
    }

    fn slots_with_setting(&self) -> SlotSet {
        let setting = self.copies.cold();
        let has_setting = |copy: &CopyState| copy.cold_sent == setting && !copy.has_job(JobKind::WriteSuperblock);
        self.copies.which(has_setting).and(self.copies.quorum.live())
    }

    /// Requests erasure coding of the log below `to`, regardless of its age.
    pub fn code_soon(&mut self, to: Lsn) {
        self.coding.age.hurry(to);
    }

    /// Pauses erasure coding. No stripe conversion starts until `resume` has been called for each pause.
    pub fn pause(&mut self) {
        self.coding.pauses += 1;
    }

    pub fn resume(&mut self) {
        self.coding.pauses -= 1;
    }

    pub fn status(&self) -> CodingStatus {
        self.coding.status(self.copies)
    }

    /// Whether a slot may be converting a stripe between full copy and fragment.
    pub fn has_task(&self) -> bool {
        self.coding.has_task(self.copies)
    }

    /// Whether all stripes below `to` that are due for conversion are stored as configured: erasure coded, or as full
    /// copies.
    pub fn has_coded(&self, to: Lsn) -> bool {
        let setting = self.copies.cold();
        let is_done = self.coding.step == PassStep::Done || self.coding.pass.is_past(to);
        !setting.is_on() || is_done && !setting.is_reverting()
    }

    /// The bytes of cold log below `to` that may still have to be converted.
    pub fn bytes_to_code(&self, to: Lsn) -> u64 {
        let settled = if self.copies.cold().is_on() { self.copies.redo().min(to).floor(STRIPE) } else { Lsn::NONE };
        self.coding.pass.bytes_left(&self.copies.kept, settled)
    }

    /// Why erasure coding is stuck, and since when.
    pub fn problem(&self) -> Option<(CodingError, Duration)> {
        self.coding.problem.clone()
    }

    /// When erasure coding is due next, or `None` if no timer is pending.
    pub fn due(&self) -> Option<Duration> {
        let now = self.copies.now;
        if self.coding.is_active(self.copies) {
            Some(now + POLL_INTERVAL)
        } else if !self.copies.cold().is_on() || self.repair.is_paused() {
            None
        } else {
            self.coding.age.next_at().into_iter().chain(self.coding.pass.retry_at(now)).min()
        }
    }
}
