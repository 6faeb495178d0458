//! The moves that are possible in a state, and how each changes it.

use crate::base::lsn::{SLOTS, Slot, SlotSet};
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::quorum::cursors::FenceCheck;
use crate::explore::disk::{EpochFile, GroupState, LateWrite, ModelDisk};
use crate::explore::opening::Upheld;
use crate::explore::rules::{ProtocolRule, Setting};
use crate::explore::state::{OpeningProcess, Phase, ProcessState, SearchState, WritingProcess};
use crate::explore::writing::MtrPart;
use crate::explore::zeroing::ZeroedRange;
use crate::health::Away;
use std::sync::Arc;

/// One step of a process, or a fault. The first number is the process's index; a fault has a slot, and often the index
/// of a write or group there.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Move {
    Append(u8, MtrPart),
    /// In lockstep: appends an MTR, writes it to all slots, and acknowledges it.
    Commit(u8),
    /// Submits a write and completes it at once.
    Write(u8, Slot),
    Submit(u8, Slot),
    Complete(u8, Slot),
    Fail(u8, Slot, bool),
    MarkUnavailable(u8, Slot),
    CheckFence(u8, bool),
    BeginFenceCheck(u8),
    EndFenceCheck(u8),
    Rejoin(u8, Slot),
    BeginRejoin(u8, Slot),
    EndRejoin(u8, Slot),
    ForgetWrite(u8, Slot),
    Zero(u8, Slot, ZeroedRange),
    Repair(u8, Slot),
    Close(u8),
    /// In lockstep: all steps of a close.
    CloseAtOnce(u8),
    MarkClean(u8, Slot),
    Merge(u8, Slot),
    RemoveOldEpochs(u8, Slot),
    EndClose(u8),
    Open(SlotSet),
    Step(u8, Slot),
    StepFails(u8, Slot),
    Steps(u8, SlotSet),
    Read(u8),
    LastFenceCheck(u8, bool),
    ReadOnly(SlotSet),
    Kill(u8),
    PowerCut,
    LandLate(Slot, u8),
    TearLate(Slot, u8, bool),
    LoseLog(Slot),
    Blank(Slot),
    TakeImage(Slot),
    RestoreImage(Slot),
    RestoreSegments(Slot),
    BackUp,
    PutBack(SlotSet),
    Damage(Slot, u8),
    DamageSuperblock(Slot),
}

impl SearchState {
    /// Makes the move. An error is a broken promise.
    pub fn apply(&mut self, m: Move, setting: &Setting) -> Upheld {
        match m {
            Move::Append(p, part) => self.append(p.into(), part, setting),
            Move::Commit(p) => return self.commit(p.into(), setting),
            Move::Write(p, s) => {
                self.submit(p.into(), s);
                self.complete(p.into(), s);
            }
            Move::Submit(p, s) => self.submit(p.into(), s),
            Move::Complete(p, s) => self.complete(p.into(), s),
            Move::Fail(p, s, landed) => {
                self.used.fails += 1;
                self.fail(p.into(), s, landed);
            }
            Move::MarkUnavailable(p, s) => {
                self.used.leaves += 1;
                if let Some(r) = self.running(p.into()) {
                    r.writer.mark_unavailable(s, Away::Behind);
                }
            }
            Move::CheckFence(p, wide) => return self.fence_check(p.into(), wide, false, setting),
            Move::BeginFenceCheck(p) => return self.fence_check(p.into(), false, true, setting),
            Move::EndFenceCheck(p) => {
                let Some(quorum) = self.running(p.into()).and_then(|r| r.checking_fence) else { return Ok(()) };
                return self.fence_checked(p.into(), quorum, FenceCheck::Clear, setting);
            }
            Move::Rejoin(p, s) => {
                self.used.rejoins += 1;
                self.rejoin(p.into(), s, false, setting);
            }
            Move::BeginRejoin(p, s) => {
                self.used.rejoins += 1;
                self.rejoin(p.into(), s, true, setting);
            }
            Move::EndRejoin(p, s) => self.rejoined(p.into(), s),
            Move::ForgetWrite(p, s) => self.forget_write(p.into(), s),
            Move::Zero(p, s, range) => {
                self.used.zeroings += 1;
                return self.begin_zeroing(p.into(), s, range, setting);
            }
            Move::Repair(p, s) => {
                self.used.repairs += 1;
                self.repair(p.into(), s);
            }
            Move::Close(p) => {
                self.used.closes += 1;
                self.close(p.into());
            }
            Move::CloseAtOnce(p) => {
                self.apply(Move::Close(p), setting)?;
                for s in Slot::ALL {
                    self.mark(p.into(), s);
                }
                self.end_process(p.into(), setting);
            }
            Move::MarkClean(p, s) => self.mark(p.into(), s),
            Move::Merge(p, s) => {
                self.used.merges += 1;
                self.merge(p.into(), s);
            }
            Move::RemoveOldEpochs(p, s) => {
                self.used.tidies += 1;
                self.remove_old_epochs(p.into(), s);
            }
            Move::EndClose(p) => self.end_process(p.into(), setting),
            Move::Open(reach) => {
                self.used.opens += 1;
                let free = self.processes.iter().position(|p| *p == ProcessState::Gone).unwrap_or(0);
                return self.begin_open(free, reach, setting);
            }
            Move::Step(p, s) => return self.step(p.into(), s, false, setting),
            Move::StepFails(p, s) => {
                self.used.fails += 1;
                return self.step(p.into(), s, true, setting);
            }
            Move::Steps(p, set) => return self.steps(p.into(), set, setting),
            Move::Read(p) => return self.read(p.into(), setting),
            Move::LastFenceCheck(p, wide) => return self.last_fence_check(p.into(), wide, setting),
            Move::ReadOnly(reach) => {
                self.used.reads += 1;
                return self.read_only(reach, setting);
            }
            Move::Kill(p) => {
                self.used.kills += 1;
                self.end_process(p.into(), setting);
            }
            Move::PowerCut => {
                self.used.cuts += 1;
                self.power_cut();
            }
            Move::LandLate(s, i) => return self.land(s, i.into()),
            Move::TearLate(s, i, tells) => return self.tear(s, i.into(), tells),
            Move::LoseLog(s) => {
                self.used.losses += 1;
                self.lose_log(s);
            }
            Move::Blank(s) => {
                self.used.blanks += 1;
                self.replace(s, ModelDisk::default());
            }
            Move::TakeImage(s) => {
                self.used.stales += 1;
                let disk = self.slot(s).disk.clone();
                self.slot_mut(s).old = Some(Box::new(disk));
            }
            Move::RestoreImage(s) => {
                if let Some(old) = self.slot_mut(s).old.take() {
                    self.replace(s, *old);
                }
            }
            Move::RestoreSegments(s) => self.restore_segments(s),
            Move::BackUp => {
                self.used.copies += 1;
                self.back_up();
            }
            Move::PutBack(set) => {
                self.used.restores += 1;
                self.put_back(set);
            }
            Move::Damage(s, i) => {
                self.used.rots += 1;
                self.damage(s, i.into());
            }
            Move::DamageSuperblock(s) => {
                self.used.super_rots += 1;
                self.damage_superblock(s);
            }
        }
        Ok(())
    }

    /// All moves that are possible next. If slots are alike, only the first one of them moves.
    pub fn moves(&self, setting: &Setting) -> Vec<Move> {
        let mut out = Vec::new();
        let stuck = |p: &ProcessState| matches!(p, ProcessState::Opening(o) if o.stuck);
        if let Some(p) = self.processes.iter().position(stuck) {
            if self.used.kills < setting.bounds.kills {
                out.push(Move::Kill(p as u8));
            }
            if self.used.cuts < setting.bounds.cuts {
                out.push(Move::PowerCut);
            }
            return out;
        }
        let classes = self.classes();
        let first: Vec<Slot> =
            Slot::ALL.into_iter().filter(|s| !classes[..s.index()].contains(&classes[s.index()])).collect();
        for (p, proc) in self.processes.iter().enumerate() {
            match proc {
                ProcessState::Gone => continue,
                ProcessState::Running(r) => self.moves_of_writer(p as u8, r, &first, setting, &mut out),
                ProcessState::Opening(o) => self.moves_of_opener(p as u8, o, &classes, setting, &mut out),
            }
            if self.used.kills < setting.bounds.kills {
                out.push(Move::Kill(p as u8));
            }
        }
        // A power cut matters only if something is in flight or in a cache.
        let has_pending_writes = |s: &Slot| !self.slot(*s).late.is_empty() || self.slot(*s).disk.has_cached();
        let in_flight = self.alive() > 0 || Slot::ALL.iter().any(has_pending_writes);
        if self.used.cuts < setting.bounds.cuts && !self.cut && in_flight {
            out.push(Move::PowerCut);
        }
        for s in &first {
            self.moves_of_slot(*s, setting, &mut out);
        }
        self.opens(&classes, setting, &mut out);
        self.restores(&classes, setting, &mut out);
        out
    }

    fn moves_of_writer(&self, p: u8, r: &Arc<WritingProcess>, first: &[Slot], setting: &Setting, out: &mut Vec<Move>) {
        let b = &setting.bounds;
        let w = &r.writer;
        if let Some((todo, _)) = r.closing {
            out.extend(first.iter().filter(|s| todo.contains(**s)).map(|s| Move::MarkClean(p, *s)));
            if SearchState::is_closed(r) {
                out.push(Move::EndClose(p));
            }
            return;
        }
        match r.half {
            Some(_) => out.push(Move::Append(p, MtrPart::Last)),
            None if self.world.mtrs.len() < b.mtrs && b.lockstep => out.push(Move::Commit(p)),
            None if self.world.mtrs.len() < b.mtrs => {
                out.push(Move::Append(p, MtrPart::Whole));
                if b.halves {
                    out.push(Move::Append(p, MtrPart::First));
                }
            }
            None => (),
        }
        if r.checking_fence.is_some() {
            out.push(Move::EndFenceCheck(p));
        } else if w.wants_fence_check().is_some() {
            let own = self.world.number(r.by);
            if self.judge(own, None, setting) == FenceCheck::Clear || setting.breaks(ProtocolRule::FenceCheckBeforeAck)
            {
                out.push(Move::CheckFence(p, false));
                if b.split {
                    out.push(Move::BeginFenceCheck(p));
                }
            }
            if matches!(self.judge(own, Some(SlotSet::ALL), setting), FenceCheck::Claimed(_)) {
                out.push(Move::CheckFence(p, true));
            }
        }
        for &s in first {
            if w.next_write(s).is_some() {
                out.push(Move::Write(p, s));
                if b.flight {
                    out.push(Move::Submit(p, s));
                }
            }
            if w.busy(s).is_some() {
                out.push(Move::Complete(p, s));
                if self.used.fails < b.fails {
                    out.extend([Move::Fail(p, s, false), Move::Fail(p, s, true)]);
                }
                if w.away(s).is_some() && setting.breaks(ProtocolRule::RejoinWithNothingOutstanding) {
                    out.push(Move::ForgetWrite(p, s));
                }
            }
            if w.away(s).is_none() && self.used.leaves < b.leaves {
                out.push(Move::MarkUnavailable(p, s));
            }
            if r.verified[s.index()].is_some() {
                out.push(Move::EndRejoin(p, s));
            } else if self.used.rejoins < b.rejoins && w.rejoin_read(s).is_some() && self.may_rejoin(r, s, setting) {
                out.push(Move::Rejoin(p, s));
                if b.split {
                    out.push(Move::BeginRejoin(p, s));
                }
            }
        }
        self.background_moves(p, r, first, setting, out);
        if self.used.closes < b.closes && self.may_close(r, setting) {
            out.push(if b.lockstep { Move::CloseAtOnce(p) } else { Move::Close(p) });
        }
    }

    fn may_rejoin(&self, r: &WritingProcess, slot: Slot, setting: &Setting) -> bool {
        let history = self.world.openers[usize::from(r.by)].history.as_ref();
        if history.is_some_and(|h| self.has_diverged_from(slot, h)) {
            return false;
        }
        setting.breaks(ProtocolRule::RejoinChecksFence)
            || self.judge(self.world.number(r.by), None, setting) == FenceCheck::Clear
    }

    /// A writer's background work on live slots. A merge needs a clear fence check, and that all other
    /// processes are gone.
    fn background_moves(&self, p: u8, r: &Arc<WritingProcess>, first: &[Slot], setting: &Setting, out: &mut Vec<Move>) {
        let b = &setting.bounds;
        let own = self.world.number(r.by);
        let alone = self.alive() == 1 && self.judge(own, None, setting) == FenceCheck::Clear;
        for &s in first.iter().filter(|s| r.writer.away(**s).is_none()) {
            let disk = &self.slot(s).disk;
            let drained = !self.slot(s).late.iter().any(LateWrite::is_to_a_segment);
            let unmerged = !disk.tails.is_empty() || disk.log.iter().any(|c| c.at >= r.unused.0 && c.at < r.unused.1);
            let may_merge = alone && (drained || setting.breaks(ProtocolRule::MergeWhenDrained));
            if self.used.merges < b.merges && unmerged && may_merge {
                out.push(Move::Merge(p, s));
            }
            let old = |s: &EpochFile| self.world.number(s.by) < r.previous;
            if self.used.tidies < b.tidies && disk.supers.iter().any(old) {
                out.push(Move::RemoveOldEpochs(p, s));
            }
            if self.used.zeroings < b.zeroings {
                let allowed = ZeroedRange::ALL.into_iter().filter(|range| self.may_zero(r, s, *range, setting));
                out.extend(allowed.map(|range| Move::Zero(p, s, range)));
            }
            if self.used.repairs < b.repairs && self.may_repair(r, s, setting) {
                out.push(Move::Repair(p, s));
            }
        }
    }

    fn moves_of_opener(
        &self,
        p: u8,
        o: &Arc<OpeningProcess>,
        classes: &[u64; SLOTS],
        setting: &Setting,
        out: &mut Vec<Move>,
    ) {
        match o.phase {
            Phase::Read => out.push(Move::Read(p)),
            Phase::FenceCheck => {
                let own = self.world.number(o.by);
                if self.judge(own, None, setting) == FenceCheck::Clear
                    || setting.breaks(ProtocolRule::FenceCheckBeforeOpening)
                {
                    out.push(Move::LastFenceCheck(p, false));
                }
                if matches!(self.judge(own, Some(o.reach), setting), FenceCheck::Claimed(_)) {
                    out.push(Move::LastFenceCheck(p, true));
                }
            }
            Phase::Claim | Phase::Tail | Phase::Decide => {
                let b = &setting.bounds;
                let u = &self.used;
                let watched = self.alive() > 1 || b.zombies && (u.opens < b.opens || u.reads < b.reads);
                if b.whole_phases || !watched && u.fails >= b.fails {
                    return self.steps_of_opener(p, o.todo, classes, setting, out);
                }
                let is_first = |s: &Slot| !classes[..s.index()].contains(&classes[s.index()]);
                for s in o.todo.iter().filter(is_first) {
                    out.push(Move::Step(p, s));
                    if self.used.fails < setting.bounds.fails {
                        out.push(Move::StepFails(p, s));
                    }
                }
            }
        }
    }

    /// Without another process nobody can see the order of an opener's steps, so it does all at once; or some, if it
    /// may die after them.
    fn steps_of_opener(&self, p: u8, todo: SlotSet, classes: &[u64; SLOTS], setting: &Setting, out: &mut Vec<Move>) {
        out.push(Move::Steps(p, todo));
        if self.used.kills >= setting.bounds.kills && self.used.cuts >= setting.bounds.cuts {
            return;
        }
        let some = all_sets().filter(|s| s.and(todo) == *s && *s != SlotSet::NONE && *s != todo);
        out.extend(some.filter(|s| is_representative(*s, todo, classes)).map(|s| Move::Steps(p, s)));
    }

    /// Faults of one slot.
    fn moves_of_slot(&self, s: Slot, setting: &Setting, out: &mut Vec<Move>) {
        let b = &setting.bounds;
        let u = &self.used;
        let slot = self.slot(s);
        for (i, late) in slot.late.iter().enumerate() {
            out.push(Move::LandLate(s, i as u8));
            if self.cut && late.is_to_a_segment() {
                out.push(Move::TearLate(s, i as u8, false));
                if b.torn {
                    out.push(Move::TearLate(s, i as u8, true));
                }
            }
        }
        if !self.may_be_hurt(s, setting) || b.restores > 0 {
            return;
        }
        if u.losses < b.losses && self.alive() == 0 && slot.disk.segment {
            out.push(Move::LoseLog(s));
        }
        if u.blanks < b.blanks && slot.disk != ModelDisk::default() {
            out.push(Move::Blank(s));
        }
        if u.stales < b.stales && slot.old.is_none() && slot.gaps.is_empty() {
            out.push(Move::TakeImage(s));
        }
        match &slot.old {
            Some(old) if !b.only_segments && **old != slot.disk => out.push(Move::RestoreImage(s)),
            Some(old) if self.alive() == 0 && old.log != slot.disk.log => out.push(Move::RestoreSegments(s)),
            _ => (),
        }
        if u.rots < b.rots {
            let log = slot.disk.log.iter().map(|c| matches!(c.visible(), GroupState::Whole(_)));
            let all = log.chain(slot.disk.in_tails().map(|_| true)).enumerate();
            out.extend(all.filter(|(_, whole)| *whole).map(|(i, _)| Move::Damage(s, i as u8)));
        }
        if u.super_rots < b.super_rots && slot.disk.newest().is_some() {
            out.push(Move::DamageSuperblock(s));
        }
    }

    /// Whether the bounds allow damage to this slot, and the promises still hold for processes that are opening.
    fn may_be_hurt(&self, s: Slot, setting: &Setting) -> bool {
        let hurt = self.hurt();
        if hurt.contains(s) {
            return true;
        }
        let promised = |p: &ProcessState| match p {
            ProcessState::Opening(o) => {
                hurt.iter().chain([s]).filter(|s| o.reach.contains(*s)).count() + 6 - o.reach.len() <= 3
            }
            _ => true,
        };
        hurt.len() < setting.bounds.hurt && (setting.bounds.beyond || self.processes.iter().all(promised))
    }

    /// Copies of all slots, and sets of slots that are replaced by them while no process runs.
    fn restores(&self, classes: &[u64; SLOTS], setting: &Setting, out: &mut Vec<Move>) {
        let b = &setting.bounds;
        let u = &self.used;
        if u.copies < b.copies {
            out.push(Move::BackUp);
        }
        let differs = |s: Slot| self.slot(s).old.as_ref().is_some_and(|old| **old != self.slot(s).disk);
        if u.copies > 0 && u.restores < b.restores && self.alive() == 0 {
            let sets = all_sets().filter(|set| *set != SlotSet::NONE && set.iter().all(differs));
            out.extend(sets.filter(|s| is_representative(*s, SlotSet::ALL, classes)).map(Move::PutBack));
        }
    }

    /// Opens with every set of slots for which the promises hold. If sets differ only in slots that are alike, one
    /// stands for all.
    fn opens(&self, classes: &[u64; SLOTS], setting: &Setting, out: &mut Vec<Move>) {
        let b = &setting.bounds;
        let u = &self.used;
        let may_open = u.opens < b.opens && (self.alive() == 0 || self.alive() == 1 && b.zombies);
        let may_read = u.reads < b.reads && (self.alive() == 0 || b.zombies);
        if !may_open && !may_read {
            return;
        }
        let sets = all_sets().filter(|s| !b.lockstep || *s == SlotSet::ALL);
        for reach in sets.filter(|s| is_representative(*s, SlotSet::ALL, classes)) {
            let ours = self.ours(reach).len();
            let usable = ours + self.blank(reach).len();
            if may_open && usable >= WRITE_QUORUM && (b.beyond || b.restores > 0 || self.promised(reach, WRITE_QUORUM))
            {
                out.push(Move::Open(reach));
            }
            if may_read && reach.len() >= 3 && (b.beyond || self.promised(reach, 3)) {
                out.push(Move::ReadOnly(reach));
            }
        }
    }
}

fn all_sets() -> impl Iterator<Item = SlotSet> {
    (0u8..1 << SLOTS).map(|bits| Slot::ALL.into_iter().filter(|s| bits >> s.0 & 1 == 1).collect())
}

/// Whether the set contains the first ones of all slots that are alike.
fn is_representative(set: SlotSet, all: SlotSet, classes: &[u64; SLOTS]) -> bool {
    let skips = |s: Slot, t: Slot| s < t && classes[s.index()] == classes[t.index()] && !set.contains(s);
    !set.iter().any(|t| all.iter().any(|s| skips(s, t)))
}
