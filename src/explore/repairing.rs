//! Gaps and their repair. The engine's own code concludes from a slot's superblock, holes and zeros what it may lack.
//!
//! The model has one list of gaps for each slot, which all superblocks share at once. It has no gaps of slots that rejoin.

use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet};
use crate::engine::quorum::cursors::FenceCheck;
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::quorum::gaps::Gaps;
use crate::engine::slot::missing::missing;
use crate::engine::slot::possible_gaps::GapEvidence;
use crate::explore::disk::{GroupId, GroupState};
use crate::explore::files::{GEOMETRY, ModelDir, superblock_in};
use crate::explore::opening::Upheld;
use crate::explore::rules::Setting;
use crate::explore::state::{OpenerFindings, ProcessState, SearchState, WritingProcess};
use crate::health::Gap;

impl SearchState {
    /// The groups of the log below `end` that the slot's segments lack.
    fn lacking(&self, slot: Slot, history: &EpochHistory, end: Lsn) -> Vec<GroupId> {
        let lacks = |id: &GroupId| {
            let at = self.world.group(*id).begin;
            let is_there = self.slot(slot).disk.cell(at).is_some_and(|cell| cell.visible() == GroupState::Whole(*id));
            at < end && history.holds(self.world.epoch(*id), at) && !is_there
        };
        (0..self.world.groups.len() as GroupId).filter(lacks).collect()
    }

    /// An opener lists what each slot may lack. That must include all that a slot in reach does lack (I33).
    pub fn list_gaps(&mut self, reach: SlotSet, found: &OpenerFindings) -> Upheld {
        let ours = self.ours(reach);
        let history = &found.history;
        let end = found.ruling.end;
        let lacking =
            Slot::ALL.map(|slot| if ours.contains(slot) { self.lacking(slot, history, end) } else { Vec::new() });
        // After an unclean end the last epoch is unchecked, and its files are not looked at.
        let looked_at = if found.clean { end } else { history.last().begin };
        let mut in_files: [Vec<Gap>; SLOTS] = Default::default();
        // A gap of a slot that lacks nothing makes no difference.
        for slot in ours.iter().filter(|slot| !lacking[slot.index()].is_empty()) {
            let dir = ModelDir { world: &self.world, disk: &self.slot(slot).disk, end };
            let gaps = missing(&dir, history.entries(), looked_at, &GEOMETRY, None);
            in_files[slot.index()] = gaps.map_err(|e| format!("A1: the files of slot {slot} cannot be read: {e}"))?;
        }
        let newest = Slot::ALL.map(|slot| {
            if !ours.contains(slot) {
                return None;
            }
            let file = self.slot(slot).disk.newest()?;
            superblock_in(&self.world, file, slot)
        });
        let evidence = GapEvidence {
            newest: newest.each_ref().map(Option::as_ref),
            missing: &in_files,
            blank: self.blank(reach),
            number: self.world.number(found.decision),
            mark: found.clean.then_some(end),
            clean: found.clean,
            manifest: Lsn::NONE,
            redo: Lsn::NONE,
            history,
            end,
        };
        let possible = evidence.possible_gaps();
        let unchecked = Slot::ALL.map(|slot| (slot, possible.unchecked));
        for (slot, gap) in possible.gaps.into_iter().chain(unchecked) {
            self.slot_mut(slot).gaps.add(gap);
        }
        for slot in ours.iter() {
            let mut begins = lacking[slot.index()].iter().map(|id| self.world.group(*id).begin);
            if let Some(at) = begins.find(|at| !self.slot(slot).gaps.touches(*at, *at + 1)) {
                return Err(format!("L1: slot {slot} lacks the group at {at}, and no gap says so"));
            }
        }
        Ok(())
    }

    pub fn may_repair(&self, r: &WritingProcess, slot: Slot, setting: &Setting) -> bool {
        !self.slot(slot).gaps.is_empty()
            && r.writer.away(slot).is_none()
            && self.judge(self.world.number(r.by), None, setting) == FenceCheck::Clear
    }

    /// Copies the groups in a slot's gaps. The gaps stay while a write of an earlier process can still land (I34).
    pub fn repair(&mut self, p: usize, slot: Slot) {
        let world = self.world.clone();
        let ProcessState::Running(r) = &self.processes[p] else { return };
        let Some(history) = &world.openers[usize::from(r.by)].history else { return };
        let mut is_complete = true;
        for id in self.lacking(slot, history, r.writer.begin()) {
            let at = world.group(id).begin;
            let has_copy = Slot::ALL.iter().any(|s| self.slot(*s).disk.group_at(&world, at, world.epoch(id)).is_some());
            is_complete &= has_copy;
            if has_copy && self.slot(slot).gaps.touches(at, at + 1) {
                self.slot_mut(slot).disk.put_stable(at, GroupState::Whole(id));
            }
        }
        if is_complete && self.alive() == 1 && self.slot(slot).late.is_empty() {
            self.slot_mut(slot).gaps = Gaps::default();
        }
    }
}
