//! Converts cold log between full copies and fragments, one stripe at a time. [`CodingPass`] picks the next stripe, and
//! [`CodingTask`] decides what the slots do for it. Coding and repair take turns, because each would misread the
//! other's work.

use crate::base::bugs::seeded_bug;
use crate::base::cold::Cold;
use crate::base::lsn::{Lsn, Slot, SlotSet};
use crate::engine::checkpoint::freed::FreedRanges;
use crate::engine::format::stripe::STRIPE;
use crate::engine::format::superblock::ColdSetting;
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::repair::coding::{CodingFacts, CodingPass, CodingTrouble, LogAge, PassStep};
use crate::engine::slot::cold::coder::{CodingTask, TaskStep};
use crate::engine::slot::cold::jobs::{StripeAnswer, StripeJob};
use crate::engine::slot::job::{Job, JobKind};
use crate::engine::slot::reserve::is_out_of_space;
use crate::engine::writer::replicator::Replicator;
use crate::engine::writer::replicator::replica::{Replica, ReplicaSet};
use crate::health::{Away, Gap};
use std::io;
use std::time::Duration;

/// A coding task ends if a slot takes longer than this to answer.
const ANSWER_MAX: Duration = Duration::from_secs(10);
/// If a disk has less free space than this, all cold log is erasure coded at full speed.
const FREE_LEAST: u64 = 256 << 20;
/// How long coding pauses while a slot gets a newer superblock.
const SUPERBLOCK_PAUSE: Duration = Duration::from_millis(20);
/// How often the background thread polls while there is work. Workers that end a task set no timer.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub struct Coding {
    pub(super) pass: CodingPass,
    age: LogAge,
    running: Option<RunningTask>,
    /// No coding task starts before this time.
    ready_at: Duration,
    /// The number of callers that need the files to stay unchanged, such as a clone that shares them.
    holds: usize,
    /// The last result of `CodingPass::next`.
    step: PassStep,
    /// The last reason why coding is stuck, and the time since which no stripe has been converted.
    trouble: Option<(CodingTrouble, Duration)>,
    /// The close waits for coding.
    in_close: bool,
}

struct RunningTask {
    task: CodingTask,
    waiting: SlotSet,
    /// A job that waits for a fence check.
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
            holds: 0,
            step: PassStep::Wait,
            trouble: None,
            in_close: false,
        }
    }

    pub fn needs_fence_check(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.unfenced.is_some())
    }

    /// Sends the job that has waited for a fence check. Call this only after a clear check.
    pub fn write(&mut self, replicas: &mut ReplicaSet) {
        if let Some(running) = &mut self.running
            && let Some((slots, job)) = running.unfenced.take()
        {
            running.give(slots, &job, replicas);
        }
    }

    pub fn answered(&mut self, slot: Slot, answer: Result<StripeAnswer, &io::Error>) {
        if let Some(running) = self.running.as_mut().filter(|running| running.waiting.contains(slot)) {
            running.waiting = running.waiting.without(slot);
            running.task.answered(slot, answer);
        }
    }

    /// Whether the running task works on a stripe that has been partly freed.
    pub fn works_in(&self, freed: &FreedRanges) -> bool {
        self.running.as_ref().is_some_and(|running| freed.touches(running.task.at, running.task.at + STRIPE))
    }
}

impl RunningTask {
    fn give(&mut self, slots: SlotSet, job: &StripeJob, replicas: &mut ReplicaSet) {
        self.waiting = slots;
        self.until = replicas.now + ANSWER_MAX;
        slots.iter().for_each(|slot| replicas.give(slot, Job::Coding(slot, job.clone())));
    }
}

impl ReplicaSet {
    pub fn cold(&self) -> ColdSetting {
        self.slots[0].superblock.cold
    }

    /// The redo point of the manifest that the superblocks reference, or are about to reference.
    pub fn redo(&self) -> Lsn {
        self.slots[0].superblock.redo
    }

    /// The slots that can swap a stripe between full copy and fragment. Full slots are included, because swapping frees
    /// space.
    fn able_to_swap(&self) -> SlotSet {
        let is_full = |slot: Slot| self.quorum.away(slot) == Some(Away::Full) && !self[slot].may_be_stale;
        self.quorum.live().union(Slot::ALL.into_iter().filter(|slot| is_full(*slot)).collect())
    }

    /// Whether the slot may be missing part of a range, or has yet to write it.
    fn lacks(&self, slot: Slot, stretch: Gap) -> bool {
        let touches = |gap: &Gap| gap.from.max(stretch.from) < gap.to.min(stretch.to);
        touches(&self.unchecked)
            || match self.quorum.cursor(slot) {
                Some(cursor) => cursor < stretch.to || self.quorum.past_gaps(slot).touches(stretch.from, stretch.to),
                None => self.quorum.gaps(slot).iter().any(touches),
            }
    }

    fn is_nearly_full(&self) -> bool {
        let is_short = |slot: Slot| {
            self[slot].full
                || self[slot].may_be_full
                || self.disk.free_bytes(slot).is_some_and(|free| free < FREE_LEAST)
        };
        Slot::ALL.into_iter().any(is_short)
    }
}

impl Replicator {
    /// Advances erasure coding as far as possible without waiting, and tells repair whether it must wait. Returns true
    /// if coding made progress.
    pub(super) fn go_on_with_coding(&mut self) -> bool {
        let Replicator { coding, replicas, repair, punching, .. } = self;
        let now = replicas.now;
        let setting = replicas.cold();
        if let Some(at) = repair.unswapped.take() {
            coding.pass.look_again(at);
        }
        let is_urgent = !setting.goes_back() && (replicas.is_nearly_full() || repair.lacks_space(now));
        if is_urgent || setting.goes_back() {
            coding.age.hurry(replicas.redo());
        }
        // A slot may still be working on a stripe conversion that was abandoned. That work must end before the next
        // conversion starts.
        let busy = replicas.which(|replica| replica.has_job(JobKind::Coding) && coding.running.is_none());
        let is_quiet = replicas.drained || replicas.which(|replica| replica.merged) == SlotSet::ALL;
        seeded_bug!(SwapUndrained: is_quiet = true);
        let facts = CodingFacts {
            now,
            setting,
            geometry: replicas.geometry,
            epoch: replicas.epoch,
            kept: &replicas.kept,
            freed: &replicas.freed,
            punchable: punching.punchable(),
            due: coding.age.due(replicas.redo(), &replicas.kept, now),
            usable: replicas.able_to_swap().minus(busy),
            lacks: &|slot, stretch| replicas.lacks(slot, stretch),
            repair_goes_on: repair.can_fill_gaps(now) && replicas.quorum.live().minus(replicas.full()) == SlotSet::ALL,
            is_quiet,
            gives_way: !is_urgent && !repair.pause_after(POLL_INTERVAL, now).is_zero(),
        };
        if let Some(running) = &mut coding.running {
            if now >= running.until {
                let late = std::mem::take(&mut running.waiting);
                late.iter().for_each(|slot| running.task.answered(slot, Err(&io::ErrorKind::TimedOut.into())));
            }
            if running.waiting != SlotSet::NONE || running.unfenced.is_some() {
                return false;
            }
            let step = running.task.next(&mut coding.pass, &facts);
            self.take_task_step(step, is_urgent);
            return true;
        }
        coding.step = match coding.pass.next(&facts) {
            step if step != PassStep::Done && repair.is_paused() => PassStep::Stuck(CodingTrouble::Paused),
            step => step,
        };
        match &coding.step {
            PassStep::Stuck(why) => coding.trouble.get_or_insert((why.clone(), now)).0.clone_from(why),
            PassStep::Done => coding.trouble = None,
            _ => (),
        }
        let has_work = matches!(coding.step, PassStep::Survey { .. } | PassStep::Swap(_) | PassStep::WentBack);
        let may_begin = coding.holds == 0 && now >= coding.ready_at && (!replicas.closing || coding.in_close);
        // Filling gaps comes first, unless repair needs the space that coding frees.
        repair.waits_for_coding = has_work && may_begin && (is_urgent || !repair.is_filling_gaps(replicas));
        if !repair.waits_for_coding || repair.is_running() {
            return false;
        }
        match CodingTask::begin(&coding.step, &facts) {
            Some(task) => {
                let until = now + ANSWER_MAX;
                coding.running = Some(RunningTask { task, waiting: SlotSet::NONE, unfenced: None, begun: now, until });
            }
            None => {
                coding.pass = CodingPass::default();
                self.change_cold(setting.after_going_back());
            }
        }
        true
    }

    fn take_task_step(&mut self, step: TaskStep, is_urgent: bool) {
        let Replicator { coding, replicas, .. } = self;
        let Some(running) = &mut coding.running else { return };
        let now = replicas.now;
        seeded_bug!(SwapUnfenced: if let TaskStep::Run(slots, job) = &step { return running.give(*slots, job, replicas) });
        match step {
            TaskStep::Run(slots, job) if job.writes() => return running.unfenced = Some((slots, job)),
            TaskStep::Run(slots, job) => return running.give(slots, &job, replicas),
            TaskStep::Swapped => {
                coding.trouble = None;
                let pause = self.repair.pause_after(now.saturating_sub(running.begun), now);
                coding.ready_at = if is_urgent { now } else { now + pause };
                self.repair.has_space_again();
                replicas.quorum.live().iter().for_each(|slot| replicas.gave_space_back(slot));
            }
            TaskStep::Ended(gaps) => {
                if !gaps.is_empty() {
                    self.superblocks.are_outdated();
                }
                gaps.into_iter().for_each(|(slot, gap)| replicas.quorum.mark_possible_gap(slot, gap));
            }
            TaskStep::OldSuperblock(slot) if replicas.quorum.away(slot).is_some() => {
                coding.pass.skip(running.task.at, CodingTrouble::Full(slot), now);
            }
            TaskStep::OldSuperblock(_) => {
                coding.ready_at = now + SUPERBLOCK_PAUSE;
                self.superblocks.update_now();
            }
        }
        coding.running = None;
    }

    /// Drops the running task. A swap may safely stop with only some slots converted.
    pub(super) fn stop_coding(&mut self) {
        self.coding.running = None;
        self.repair.waits_for_coding = false;
        self.fence.forget_coding();
    }

    /// Handles a failed coding job. Returns whether the slot's disk is at fault.
    pub(super) fn coding_failed(&mut self, slot: Slot, e: &io::Error) -> bool {
        self.coding.answered(slot, Err(e));
        !is_out_of_space(e) && !matches!(e.kind(), io::ErrorKind::Unsupported | io::ErrorKind::OutOfMemory)
    }

    fn change_cold(&mut self, setting: ColdSetting) {
        if setting.present != self.replicas.cold().present {
            self.superblocks.obsolete_below = self.replicas.epoch;
        }
        self.stop_coding();
        self.coding.pass.begin_again();
        self.coding.step = PassStep::Wait;
        self.coding.trouble = None;
        self.replicas.slots.iter_mut().for_each(|replica| replica.superblock.cold = setting);
        self.superblocks.update_now();
    }
}

/// The interface to the rest of the writer.
impl Replicator {
    pub fn cold(&self) -> ColdSetting {
        self.replicas.cold()
    }

    pub fn set_cold(&mut self, wanted: Cold) {
        self.coding.pass.end_pause();
        self.coding.trouble = None;
        if wanted != self.cold().wanted {
            self.change_cold(self.cold().with(wanted));
        }
    }

    /// Returns whether four superblocks have the erasure coding setting, and whether all live slots have it.
    pub fn has_stored_cold(&self) -> (bool, bool) {
        let has_it = |replica: &Replica| replica.cold_sent == self.cold() && !replica.has_job(JobKind::WriteSuperblock);
        let live = self.replicas.quorum.live();
        let stored = self.replicas.which(has_it).and(live);
        (stored.len() >= WRITE_QUORUM, stored == live)
    }

    /// Requests erasure coding of the log below `to`, regardless of its age.
    pub fn code_soon(&mut self, to: Lsn) {
        self.coding.age.hurry(to);
    }

    /// Coding has work that it can do.
    pub fn is_coding(&self) -> bool {
        self.cold().is_on() && !matches!(self.coding.step, PassStep::Done | PassStep::Stuck(_))
    }

    /// Whether a stripe is being converted to fragments, or can be without waiting for anything that may itself need
    /// space.
    pub fn has_stripe_to_code(&self) -> bool {
        self.is_coding() && self.coding.step != PassStep::Wait && !self.cold().goes_back()
    }

    /// Whether all stripes below `to` that are due have the configured form.
    pub fn has_coded(&self, to: Lsn) -> bool {
        let is_done = self.coding.step == PassStep::Done || self.coding.pass.is_past(to);
        !self.cold().is_on() || is_done && !self.cold().goes_back()
    }

    /// New log can be coded, because all six slots get it.
    pub fn codes_new_log(&self) -> bool {
        self.cold().is_on() && !self.cold().goes_back() && self.replicas.quorum.live() == SlotSet::ALL
    }

    /// Space is short, and a checkpoint would let one more stripe be coded.
    pub fn needs_checkpoint_to_code(&self) -> bool {
        let replicas = &self.replicas;
        let end = replicas.quorum.vdl().floor(STRIPE);
        let is_full = replicas.which(|replica| replica.full || replica.may_be_full) != SlotSet::NONE;
        is_full && !replicas.closing && self.codes_new_log() && end > replicas.redo()
    }

    /// No stripe above this address is known to have fragments.
    pub fn coded_below(&self) -> Lsn {
        self.coding.pass.coded_below
    }

    /// The bytes of cold log below `to` that may still have to be converted.
    pub fn bytes_to_code(&self, to: Lsn) -> u64 {
        let settled = if self.cold().is_on() { self.replicas.redo().min(to).floor(STRIPE) } else { Lsn::NONE };
        self.coding.pass.bytes_left(&self.replicas.kept, settled)
    }

    /// Why coding is stuck, and since when.
    pub fn coding_trouble(&self) -> Option<(CodingTrouble, Duration)> {
        self.coding.trouble.clone()
    }

    /// Pauses erasure coding, or ends one such pause. No stripe conversion starts until all pauses have ended.
    pub fn hold_coding(&mut self, holds: bool) {
        self.coding.holds = if holds { self.coding.holds + 1 } else { self.coding.holds - 1 };
    }

    /// Erasure codes all cold log during a close, at most until `until`. Returns whether coding continues.
    pub fn code_in_close(&mut self, now: Duration, until: Duration) -> bool {
        self.coding.in_close = self.cold().is_on() && self.coding.holds == 0 && now < until;
        if self.coding.in_close {
            self.code_soon(self.replicas.redo());
            self.coding.ready_at = now;
            self.poll(now);
            self.coding.in_close = self.is_coding();
        }
        if !self.coding.in_close {
            self.stop_coding();
        }
        self.coding.in_close
    }

    /// Whether a slot may be converting a stripe between full copy and fragment.
    pub fn has_coding_task(&self) -> bool {
        self.coding.running.is_some() || self.replicas.which(|replica| replica.has_job(JobKind::Coding)).len() > 0
    }

    /// When coding is due next, or `None` if no timer is pending.
    pub fn coding_due(&self) -> Option<Duration> {
        let now = self.replicas.now;
        match self.is_coding() {
            true => Some(now + POLL_INTERVAL),
            false if !self.cold().is_on() || self.repair.is_paused() => None,
            false => self.coding.age.next_at().into_iter().chain(self.coding.pass.retry_at(now)).min(),
        }
    }
}
