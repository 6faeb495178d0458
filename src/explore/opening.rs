//! The model of an open for writing: the engine's steps, one slot at a time, and its decisions by the engine's own
//! functions.

use crate::base::lsn::{Lsn, Slot, SlotSet};
use crate::engine::quorum::cursors::FenceCheck;
use crate::engine::quorum::vote::{self, Join};
use crate::engine::quorum::{WRITE_QUORUM, log_end};
use crate::explore::disk::{EpochFile, GroupId, GroupState, LateWrite, OpenerId, TailFile};
use crate::explore::rules::{ProtocolRule, Setting};
use crate::explore::state::{
    BLOCK, OpenerFindings, OpenerState, OpeningProcess, Phase, ProcessState, SearchState, WritingProcess,
};
use std::sync::Arc;

/// An error is a broken promise, in words.
pub type Upheld = Result<(), String>;

impl SearchState {
    /// The survey, and the choice of the epoch to claim.
    pub fn begin_open(&mut self, p: usize, reach: SlotSet, setting: &Setting) -> Upheld {
        self.power_on();
        let rival = self.alive() > 0;
        let promised = self.promised(reach, WRITE_QUORUM);
        let excused = rival || !promised && self.used.restores > 0;
        let claimable = reach;
        let reach = match self.diverged_slots(reach, setting) {
            Ok(diverged) => reach.minus(diverged),
            Err(why) => return self.judge_refusal(setting, excused, &why),
        };
        let blank = self.blank(reach);
        let ours = self.ours(reach);
        let usable: SlotSet = ours.iter().chain(blank.iter()).collect();
        let newest = ours.iter().filter_map(|s| self.slot(s).disk.newest()).max_by_key(|s| s.by).copied();
        let choice = vote::choose_decision(&self.votes(reach));
        let (Ok(choice), Some(newest)) = (choice, newest) else {
            return self.judge_refusal(setting, excused, "the superblocks give no choice");
        };
        if usable.len() < WRITE_QUORUM {
            return self.judge_refusal(setting, excused, "fewer than four slots have this history");
        }
        let highest = self.claim(claimable);
        let number = self.draw(choice.claim.max(highest), setting);
        let world = self.world_mut();
        world.openers.push(OpenerState { number, history: None, opened: false });
        let by = (world.openers.len() - 1) as OpenerId;
        let phase = if setting.breaks(ProtocolRule::ClaimBeforeReading) { Phase::Read } else { Phase::Claim };
        let todo = usable;
        let done = SlotSet::NONE;
        let took = SlotSet::NONE;
        let opening = OpeningProcess {
            by,
            reach,
            blank,
            newest,
            highest,
            phase,
            todo,
            done,
            took,
            stuck: false,
            promised,
            excused,
            found: None,
        };
        self.processes[p] = ProcessState::Opening(Arc::new(opening));
        self.excuse(p);
        Ok(())
    }

    /// Another opener has begun, so the others may be refused.
    pub fn excuse(&mut self, but: usize) {
        for p in (0..self.processes.len()).filter(|p| *p != but) {
            if let Some(o) = self.opening(p) {
                o.excused = true;
            }
        }
    }

    /// Judges a refused open. Unless the promises are off, only a rival or a fault during the open excuses it.
    fn judge_refusal(&self, setting: &Setting, excused: bool, why: &str) -> Upheld {
        if excused || setting.bounds.beyond {
            Ok(())
        } else {
            Err(format!("A1: an open is refused although the promises hold: {why}"))
        }
    }

    fn refuse(&mut self, p: usize, setting: &Setting, why: &str) -> Upheld {
        let excused = self.opening(p).is_some_and(|o| o.excused);
        self.end_process(p, setting);
        self.judge_refusal(setting, excused, why)
    }

    /// One step of the present phase on one slot. With `fails` it gives an error there.
    pub fn step(&mut self, p: usize, slot: Slot, fails: bool, setting: &Setting) -> Upheld {
        let ProcessState::Opening(o) = &self.processes[p] else { return Ok(()) };
        let o = o.clone();
        let done = match (o.phase, &o.found) {
            _ if fails => false,
            (Phase::Claim, _) => self.claim_on(&o, slot, setting),
            (Phase::Tail, Some(found)) => match self.copies_for(&o, found, slot) {
                Some(groups) => self.tail_on(&o, found, slot, &groups, setting),
                None => return self.refuse(p, setting, "a group was read and could not be read again"),
            },
            (Phase::Decide, Some(found)) => {
                let new = self.decision_for(&o, found, slot);
                new.is_some_and(|new| self.write_super(slot, new))
            }
            _ => false,
        };
        let Some(o) = self.opening(p) else { return Ok(()) };
        o.todo = o.todo.without(slot);
        o.excused |= fails;
        if done {
            o.done.insert(slot);
        }
        if o.todo.len() > 0 {
            return Ok(());
        }
        if o.done.len() < WRITE_QUORUM {
            return self.refuse(p, setting, "a step was done on fewer than four slots");
        }
        if o.phase != Phase::Tail {
            o.took = o.done;
        }
        self.next_phase(p, setting)
    }

    /// The same step on several slots. If some are left, the process dies there.
    pub fn steps(&mut self, p: usize, set: SlotSet, setting: &Setting) -> Upheld {
        for slot in set.iter() {
            self.step(p, slot, false, setting)?;
        }
        if let Some(o) = self.opening(p) {
            o.stuck = o.todo.len() > 0 && set.and(o.todo) == SlotSet::NONE && o.done == set;
        }
        Ok(())
    }

    fn write_super(&mut self, slot: Slot, new: EpochFile) -> bool {
        self.slot_mut(slot).disk.put_super(new);
        true
    }

    fn next_phase(&mut self, p: usize, setting: &Setting) -> Upheld {
        let Some(o) = self.opening(p) else { return Ok(()) };
        let late = setting.breaks(ProtocolRule::ClaimBeforeReading);
        let early = setting.breaks(ProtocolRule::TailBeforeDecision);
        let next = match o.phase {
            Phase::Claim if !late => Phase::Read,
            Phase::Read if late && o.took == SlotSet::NONE => Phase::Claim,
            Phase::Claim | Phase::Read if early => Phase::Decide,
            Phase::Claim | Phase::Read => Phase::Tail,
            Phase::Tail if early => Phase::FenceCheck,
            Phase::Tail => Phase::Decide,
            Phase::Decide if early => Phase::Tail,
            Phase::Decide | Phase::FenceCheck => Phase::FenceCheck,
        };
        o.phase = next;
        o.done = SlotSet::NONE;
        if next != Phase::Claim {
            o.todo = o.took;
        }
        // Without groups at the log's end there is nothing to copy or to flush.
        if next == Phase::Tail && o.found.as_ref().is_none_or(|f| f.ruling.tail.is_empty()) {
            return self.next_phase(p, setting);
        }
        Ok(())
    }

    /// Claims the epoch on one slot. A blank slot is formatted before.
    fn claim_on(&mut self, o: &OpeningProcess, slot: Slot, setting: &Setting) -> bool {
        let number = self.world.number(o.by);
        let newest = self.world.number(o.newest.by);
        let disk = &mut self.slot_mut(slot).disk;
        if o.blank.contains(slot) {
            let join = if setting.breaks(ProtocolRule::BlankHasNoVote) { Join::Full } else { Join::Unset };
            disk.put_super(EpochFile { join, clean: None, rotten: false, ..o.newest });
            if o.highest > newest {
                disk.claims |= 1 << o.highest;
            }
        }
        let taken = disk.claims >> number & 1 == 1;
        disk.claims |= 1 << number;
        !taken || setting.breaks(ProtocolRule::ClaimsAreExclusive)
    }

    /// Reads the slots and decides where the log ends, all at one moment.
    pub fn read(&mut self, p: usize, setting: &Setting) -> Upheld {
        let ProcessState::Opening(o) = &self.processes[p] else { return Ok(()) };
        let reach = o.reach;
        let number = self.world.number(o.by);
        let reach = reach.minus(self.diverged_slots(reach, setting).unwrap_or(reach));
        let found = match self.recover(reach, setting) {
            Ok(found) => found,
            Err(why) => return self.refuse(p, setting, &why),
        };
        if self.claim(reach) > number {
            return self.refuse(p, setting, "outbid");
        }
        let last = found.history.last();
        let ruling = &found.ruling;
        if last.epoch >= number {
            return Err(format!("S1: two writers in epoch {number}"));
        }
        let history = found.history.succeed(ruling.end, number, ruling.next_begin);
        if setting.bounds.repairs > 0 {
            self.list_gaps(reach, &found)?;
        }
        let ours = self.ours(reach);
        let Some(o) = self.opening(p) else { return Ok(()) };
        o.took = o.took.and(ours);
        o.found = Some(Arc::new(found));
        let by = o.by;
        self.world_mut().openers[usize::from(by)].history = Some(history);
        self.next_phase(p, setting)
    }

    /// The groups at the log's end that the slot lacks, read again. `None` if one cannot be read.
    fn copies_for(&self, o: &OpeningProcess, found: &OpenerFindings, slot: Slot) -> Option<Vec<GroupId>> {
        let epoch = found.history.last().epoch;
        let read = |at: Lsn| {
            let whole = found.seen.get(&at)?.complete.and(o.reach);
            whole.iter().find_map(|s| self.slot(s).disk.group_at(&self.world, at, epoch))
        };
        log_end::lacking(&found.ruling, &found.seen, slot).into_iter().map(|(at, _)| read(at)).collect()
    }

    /// Copies the log's end to one slot.
    fn tail_on(
        &mut self,
        o: &OpeningProcess,
        found: &OpenerFindings,
        slot: Slot,
        groups: &[GroupId],
        setting: &Setting,
    ) -> bool {
        let world = self.world.clone();
        let disk = &mut self.slot_mut(slot).disk;
        if setting.breaks(ProtocolRule::TailInFilesOfItsOwn) {
            for g in groups {
                disk.put_stable(world.group(*g).begin, GroupState::Whole(*g));
            }
        } else if !groups.is_empty() {
            disk.put_tail(o.by, groups, false);
        }
        if !setting.breaks(ProtocolRule::FlushWhatCounts) {
            disk.flush_what_was_read(&found.ruling, setting);
        }
        true
    }

    /// The superblock with the decision for one slot.
    fn decision_for(&self, o: &OpeningProcess, found: &OpenerFindings, slot: Slot) -> Option<EpochFile> {
        let at = found.ruling.vdl_floor.max(found.history.last().begin);
        let own = found.joins[slot.index()]?;
        let by = self.world.number(o.by);
        let join = if own.needs_one(&found.history) { Join::At { at, by } } else { own };
        Some(EpochFile { by: o.by, join, clean: None, rotten: false })
    }

    /// The fence check after the decision. If it is clear, the volume is open.
    pub fn last_fence_check(&mut self, p: usize, wide: bool, setting: &Setting) -> Upheld {
        let ProcessState::Opening(o) = &self.processes[p] else { return Ok(()) };
        let by = o.by;
        let took = o.took;
        let found = o.found.clone();
        let promised = o.promised;
        let number = self.world.number(by);
        let reach = o.reach;
        match self.judge(number, wide.then_some(reach), setting) {
            _ if setting.breaks(ProtocolRule::FenceCheckBeforeOpening) => (),
            FenceCheck::Clear => (),
            _ => return self.refuse(p, setting, "outbid"),
        }
        let Some(found) = found else { return Ok(()) };
        let ruling = &found.ruling;
        let mut running = WritingProcess::new(by, ruling.next_begin, took);
        running.previous = self.world.number(found.decision);
        running.unused.0 = ruling.vcl.max(ruling.end).ceil(BLOCK).min(ruling.next_begin);
        self.processes[p] = ProcessState::Running(Arc::new(running));
        for slot in took.iter() {
            self.slot_mut(slot).disk.segment = true;
        }
        self.opened(by, reach, took, promised, setting)
    }

    /// The writes in flight of an opener that dies now.
    pub fn openers_in_flight(&self, o: &OpeningProcess) -> Vec<(Slot, LateWrite)> {
        let Some(found) = &o.found else { return Vec::new() };
        let late = |slot: Slot| match o.phase {
            Phase::Tail => {
                let groups = self.copies_for(o, found, slot).filter(|g| !g.is_empty())?;
                Some((slot, LateWrite::Tail(TailFile { by: o.by, groups, cached: false })))
            }
            Phase::Decide => Some((slot, LateWrite::EpochFile(self.decision_for(o, found, slot)?))),
            _ => None,
        };
        o.todo.iter().filter_map(late).collect()
    }
}
