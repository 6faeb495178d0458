//! The model of a writer: the engine's own [`QuorumState`](crate::engine::quorum::cursors::QuorumState), driven one
//! completion at a time.

use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet, format};
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::quorum::closed_group::ClosedGroup;
use crate::engine::quorum::cursors::FenceCheck;
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::quorum::vote::Join;
use crate::engine::slot::rejoin;
use crate::explore::disk::{EpochFile, GroupId, GroupState, LateWrite, LogCell, ModelDisk};
use crate::explore::opening::Upheld;
use crate::explore::rules::{ProtocolRule, Setting};
use crate::explore::state::{
    BLOCK, CPL, LoggedGroup, ModelWorld, OpenerState, ProcessState, SearchState, SeenOutcome, TrackedMtr,
    WritingProcess,
};
use crate::health::{Away, Gap};

/// A part of an MTR that is appended as a group of its own.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum MtrPart {
    /// An MTR.
    Whole,
    /// The first group of an MTR.
    First,
    /// The last group of an MTR.
    Last,
}

impl SearchState {
    pub fn append(&mut self, p: usize, part: MtrPart, setting: &Setting) {
        let Some(r) = self.running(p) else { return };
        let by = r.by;
        let begin = r.writer.closed_end();
        let vdl = r.writer.vdl();
        let end = setting.group_end(begin);
        let cpl = (part != MtrPart::First).then_some(Lsn(end.0 - BLOCK + CPL));
        r.writer.close_group(ClosedGroup { begin, end, cpl });
        let first = r.half.take().unwrap_or(begin);
        if part == MtrPart::First {
            r.half = Some(begin);
        }
        let number = self.world.number(by);
        let restored = self.used.restores > 0;
        let world = self.world_mut();
        world.groups.push(LoggedGroup { by, begin, end, cpl, vdl });
        if let Some(end) = cpl {
            // An MTR that is appended after a successor has opened never gets into the log.
            let later =
                |(i, o): (usize, &OpenerState)| o.opened && i > usize::from(by) && (o.number > number || restored);
            let late = world.openers.iter().enumerate().any(later);
            let seen = if late { SeenOutcome::Absent } else { SeenOutcome::Unseen };
            world.mtrs.push(TrackedMtr { by, begin: first, end, acked: false, seen });
        }
    }

    /// Appends an MTR, writes it to all slots, and acknowledges it.
    pub fn commit(&mut self, p: usize, setting: &Setting) -> Upheld {
        self.append(p, MtrPart::Whole, setting);
        for slot in Slot::ALL {
            self.submit(p, slot);
            self.complete(p, slot);
        }
        self.fence_check(p, false, false, setting)
    }

    pub fn submit(&mut self, p: usize, slot: Slot) {
        let Some(r) = self.running(p) else { return };
        if let Some((from, to)) = r.writer.next_write(slot) {
            r.writer.submitted(slot, from, to);
        }
    }

    /// The write is durable, and the writer hears of it.
    pub fn complete(&mut self, p: usize, slot: Slot) {
        let world = self.world.clone();
        let Some(r) = self.running(p) else { return };
        let Some((from, to)) = r.writer.busy(slot) else { return };
        let by = r.by;
        r.writer.wrote(slot, None);
        let disk = &mut self.slot_mut(slot).disk;
        for g in world.groups_in(by, from, to) {
            disk.put_stable(world.group(g).begin, GroupState::Whole(g));
        }
    }

    /// The write fails. With `landed` the data is there but not durable.
    pub fn fail(&mut self, p: usize, slot: Slot, landed: bool) {
        let world = self.world.clone();
        let Some(r) = self.running(p) else { return };
        let Some((from, to)) = r.writer.busy(slot) else { return };
        let by = r.by;
        r.writer.wrote(slot, Some(Away::Error));
        if landed {
            let disk = &mut self.slot_mut(slot).disk;
            for g in world.groups_in(by, from, to) {
                disk.put_cached(world.group(g).begin, g);
            }
        }
    }

    /// The result of a fence check that reads the slots in `wide`. With `None` it is the worst case: only slots without
    /// a higher claim answer. A damaged slot may have lost its claim, but among the slots that answer are three
    /// undamaged ones, as long as the promises hold.
    pub fn judge(&self, own: u64, wide: Option<SlotSet>, setting: &Setting) -> FenceCheck {
        let mut claims = [None; SLOTS];
        let mut healthy = 0;
        for slot in Slot::ALL {
            let claim = self.slot(slot).disk.highest_claim(&self.world);
            if claim > own && self.is_passed_over(slot, own) {
                continue;
            }
            if claim > 0 && wide.map_or(claim <= own, |set| set.contains(slot)) {
                claims[slot.index()] = Some(claim);
                // Copies are put back while no process runs, so they hide no successor of a living one.
                let knows = !self.slot(slot).hurt || setting.bounds.beyond || self.used.restores > 0;
                healthy += usize::from(knows);
            }
        }
        if wide.is_none() && healthy < crate::engine::quorum::READ_QUORUM {
            FenceCheck::Unsure
        } else {
            FenceCheck::judge(own, &claims)
        }
    }

    /// A fence check. The writer hears of its result at once, or, if `is_split` is true, in a later move.
    pub fn fence_check(&mut self, p: usize, wide: bool, is_split: bool, setting: &Setting) -> Upheld {
        let ProcessState::Running(r) = &self.processes[p] else { return Ok(()) };
        let Some(quorum) = r.writer.wants_fence_check() else { return Ok(()) };
        let blind = setting.breaks(ProtocolRule::FenceCheckBeforeAck);
        let fence_check = if blind {
            FenceCheck::Clear
        } else {
            self.judge(self.world.number(r.by), wide.then_some(SlotSet::ALL), setting)
        };
        if is_split && fence_check == FenceCheck::Clear {
            if let Some(r) = self.running(p) {
                r.checking_fence = Some(quorum);
            }
            return Ok(());
        }
        self.fence_checked(p, quorum, fence_check, setting)
    }

    /// The result of a fence check: VDL moves, and commits are acknowledged.
    pub fn fence_checked(&mut self, p: usize, quorum: Lsn, fence_check: FenceCheck, setting: &Setting) -> Upheld {
        let Some(r) = self.running(p) else { return Ok(()) };
        r.checking_fence = None;
        r.writer.fence_checked(quorum, fence_check);
        let by = r.by;
        let vdl = r.writer.vdl();
        let fenced = r.writer.fenced();
        if fenced.is_some() {
            // An overtaken writer submits nothing more, so it can end here.
            self.end_process(p, setting);
            return Ok(());
        }
        for m in self.world_mut().mtrs.iter_mut().filter(|m| m.by == by && m.end <= vdl && !m.acked) {
            m.acked = true;
            if m.seen == SeenOutcome::Absent {
                return Err(format!(
                    "S6: an overtaken writer acknowledges the MTR at {}, which was seen as absent",
                    m.begin
                ));
            }
        }
        Ok(())
    }

    /// A worker's part of a rejoin. The writer hears of its result at once, or, if `is_split` is true, in a later move.
    pub fn rejoin(&mut self, p: usize, slot: Slot, is_split: bool, setting: &Setting) {
        let world = self.world.clone();
        let ProcessState::Running(r) = &self.processes[p] else { return };
        let by = r.by;
        let read = r.writer.rejoin_read(slot);
        let tail = r.writer.closed_end();
        let number = world.number(by);
        let vdl = r.writer.vdl();
        let Some(read) = read else { return };
        let Some(history) = &world.openers[usize::from(by)].history else { return };
        let disk = &mut self.slot_mut(slot).disk;
        let join = match disk.newest().copied() {
            Some(own) if !own.join.needs_one(history) => own.join,
            None if !may_be_taken(disk, history, &world, read.to) => return,
            _ => Join::At { at: vdl, by: number },
        };
        disk.claims |= 1 << number;
        disk.put_super(EpochFile { by, join, clean: None, rotten: false });
        let mut at = read.from;
        while at < read.to
            && let Some(GroupState::Whole(g)) = disk.cell(at).map(|c| c.visible())
            && world.epoch(g) == number
            && !setting.breaks(ProtocolRule::RejoinReadsBack)
        {
            at = world.group(g).end;
        }
        if at > read.from {
            disk.flush(read.from);
        }
        if setting.breaks(ProtocolRule::RejoinAtVdl) {
            at = tail;
        }
        if let Some(r) = self.running(p) {
            r.verified[slot.index()] = Some(at);
        }
        if !is_split {
            self.rejoined(p, slot);
        }
    }

    pub fn rejoined(&mut self, p: usize, slot: Slot) {
        let Some(r) = self.running(p) else { return };
        let Some(at) = r.verified[slot.index()].take() else { return };
        if r.writer.rejoin(slot, at) {
            self.slot_mut(slot).disk.segment = true;
        }
    }

    /// The writer gives up a hung write as if it could no longer land, which `RejoinWithNothingOutstanding` forbids.
    pub fn forget_write(&mut self, p: usize, slot: Slot) {
        let Some(r) = self.running(p) else { return };
        let by = r.by;
        let busy = r.writer.busy(slot);
        r.writer.wrote(slot, Some(Away::Behind));
        if let Some((from, to)) = busy {
            self.slot_mut(slot).late.push(LateWrite::Groups { by, from, to });
        }
    }

    /// Merges tail files into the segment where it does not verify, and punches unused addresses.
    pub fn merge(&mut self, p: usize, slot: Slot) {
        let world = self.world.clone();
        let ProcessState::Running(r) = &self.processes[p] else { return };
        let by = r.by;
        let unused = r.unused;
        let Some(history) = &world.openers[usize::from(by)].history else { return };
        let disk = &mut self.slot_mut(slot).disk;
        for g in disk.in_tails().collect::<Vec<_>>() {
            let at = world.group(g).begin;
            let holds = |g: GroupId| history.holds(world.epoch(g), at);
            let there = |c: &LogCell| matches!(c.visible(), GroupState::Whole(g) if holds(g));
            if holds(g) && !disk.cell(at).is_some_and(there) {
                disk.put_stable(at, GroupState::Whole(g));
            }
            if holds(g) {
                disk.flush(at);
            }
        }
        disk.tails.clear();
        disk.log.retain(|c| c.at < unused.0 || c.at >= unused.1);
        disk.zeroed.remove(Gap { from: unused.0, to: unused.1 });
    }

    /// Removes claims and superblocks below the decision that the open found.
    pub fn remove_old_epochs(&mut self, p: usize, slot: Slot) {
        let world = self.world.clone();
        let ProcessState::Running(r) = &self.processes[p] else { return };
        let below = r.previous;
        let disk = &mut self.slot_mut(slot).disk;
        disk.claims &= !((1 << below) - 1);
        disk.supers.retain(|s| world.number(s.by) >= below);
    }

    pub fn may_close(&self, r: &WritingProcess, setting: &Setting) -> bool {
        let acked = self.world.mtrs.iter().filter(|m| m.by == r.by).all(|m| m.acked);
        let done = r.half.is_none() && acked && r.writer.is_clean();
        r.checking_fence.is_none()
            && r.closing.is_none()
            && (done || setting.breaks(ProtocolRule::CleanWithNothingOutstanding))
    }

    pub fn close(&mut self, p: usize) {
        if let Some(r) = self.running(p) {
            r.closing = Some((r.writer.live(), SlotSet::NONE));
        }
    }

    /// Writes the clean mark to one slot.
    pub fn mark(&mut self, p: usize, slot: Slot) {
        let Some(r) = self.running(p) else { return };
        let by = r.by;
        let clean = Some(r.writer.vdl());
        let Some((todo, mut done)) = r.closing else { return };
        let supers = &self.slot(slot).disk.supers;
        let own = supers.iter().find(|s| s.by == by && !s.rotten).copied();
        if let Some(own) = own {
            self.slot_mut(slot).disk.put_super(EpochFile { clean, ..own });
            done.insert(slot);
        }
        if let Some(r) = self.running(p) {
            r.closing = Some((todo.without(slot), done));
        }
    }

    /// The writes in flight of a writer that dies now.
    pub fn writers_in_flight(&self, r: &WritingProcess) -> Vec<(Slot, LateWrite)> {
        let groups = |slot: Slot| {
            let (from, to) = r.writer.busy(slot)?;
            Some((slot, LateWrite::Groups { by: r.by, from, to }))
        };
        let mark = |slot: Slot| {
            let own = self.slot(slot).disk.supers.iter().find(|s| s.by == r.by && !s.rotten)?;
            Some((slot, LateWrite::EpochFile(EpochFile { clean: Some(r.writer.vdl()), ..*own })))
        };
        let marks = r.closing.map_or(SlotSet::NONE, |(todo, _)| todo);
        Slot::ALL.into_iter().filter_map(groups).chain(marks.iter().filter_map(mark)).collect()
    }

    /// The clean mark is on four slots, so the close has ended.
    pub fn is_closed(r: &WritingProcess) -> bool {
        r.closing.is_some_and(|(_, done)| done.len() >= WRITE_QUORUM)
    }
}

/// Whether a slot without a superblock may rejoin: it holds the log of this volume, or nothing.
fn may_be_taken(disk: &ModelDisk, history: &EpochHistory, world: &ModelWorld, end: Lsn) -> bool {
    let held = |at: Lsn| disk.cell(at).map_or(GroupState::Nothing, |c| c.visible());
    let ours = |(at, epoch)| matches!(held(at), GroupState::Whole(g) | GroupState::Torn(g) if world.epoch(g) == epoch);
    let probes = || rejoin::frames_back(history, end).take(rejoin::PROBES);
    let empty = disk.tails.is_empty() && probes().all(|(at, _)| held(at) == GroupState::Nothing);
    let begins = |c: &LogCell| c.at.0 % format::EXTENT <= BLOCK && c.visible() != GroupState::Nothing;
    probes().any(ours) || (empty && !disk.log.iter().any(begins))
}
