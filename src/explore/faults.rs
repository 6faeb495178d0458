//! Faults: processes that die, power cuts, late writes, and slots that are replaced or damaged.

use crate::base::lsn::Slot;
use crate::engine::quorum::gaps::Gaps;
use crate::explore::disk::{EpochFile, GroupState, LateWrite, ModelDisk, TailFile};
use crate::explore::opening::Upheld;
use crate::explore::rules::Setting;
use crate::explore::state::{ProcessState, SearchState};
use crate::health::Away;

impl SearchState {
    /// Ends a process. Its writes in flight may land later, if the bounds allow it.
    pub fn end_process(&mut self, p: usize, setting: &Setting) {
        self.kill(p, setting.bounds.flight);
        // Processes are interchangeable, so a living one comes first.
        if self.processes[0] == ProcessState::Gone {
            self.processes.swap(0, 1);
        }
    }

    fn kill(&mut self, p: usize, flight: bool) {
        let late = match std::mem::replace(&mut self.processes[p], ProcessState::Gone) {
            ProcessState::Gone => Vec::new(),
            ProcessState::Opening(o) => {
                if self.used.restores > 0 && !o.promised {
                    self.world_mut().doubtful = true;
                }
                self.openers_in_flight(&o)
            }
            ProcessState::Running(r) => self.writers_in_flight(&r),
        };
        if flight {
            for (slot, late) in late {
                self.slot_mut(slot).late.push(late);
            }
        }
    }

    /// Ends all processes. Writes in flight or in caches become late writes, one for each group: a later move lands or
    /// tears each of them, and otherwise it never landed.
    pub fn power_cut(&mut self) {
        for p in 0..self.processes.len() {
            self.kill(p, true);
        }
        self.cut = true;
        let world = self.world.clone();
        for slot in Slot::ALL {
            if self.slot(slot).late.is_empty() && !self.slot(slot).disk.has_cached() {
                continue;
            }
            let slot = self.slot_mut(slot);
            let mut late = Vec::new();
            let mut add = |l: LateWrite| {
                if !late.contains(&l) {
                    late.push(l);
                }
            };
            let lost =
                slot.disk.tails.extract_if(.., |t| t.cached).map(|t| LateWrite::Tail(TailFile { cached: false, ..t }));
            let lost: Vec<LateWrite> = lost.collect();
            for write in std::mem::take(&mut slot.late).into_iter().chain(lost) {
                match write {
                    // A write of several groups may land in part.
                    LateWrite::Groups { by, from, to } => {
                        for g in world.groups_in(by, from, to) {
                            let g = world.group(g);
                            add(LateWrite::Groups { by, from: g.begin, to: g.end });
                        }
                    }
                    LateWrite::Tail(TailFile { by, groups, cached }) => {
                        for g in &groups {
                            add(LateWrite::Tail(TailFile { by, groups: vec![*g], cached }));
                        }
                    }
                    LateWrite::EpochFile(_) | LateWrite::Zeros(_) => add(write),
                }
            }
            for cell in &mut slot.disk.log {
                if let Some(g) = cell.cached.take() {
                    let g = world.group(g);
                    add(LateWrite::Groups { by: g.by, from: g.begin, to: g.end });
                }
            }
            slot.disk.log.retain(|c| c.stable != GroupState::Nothing);
            slot.late = late;
        }
    }

    /// The machine is on again. Late writes from before the power cut can no longer land.
    pub fn power_on(&mut self) {
        if !std::mem::take(&mut self.cut) {
            return;
        }
        for slot in Slot::ALL.into_iter().filter(|s| !self.slot(*s).late.is_empty()).collect::<Vec<_>>() {
            self.slot_mut(slot).late.clear();
        }
    }

    /// A late write lands: in a cache, or, after a power cut, as what the disk has kept.
    pub fn land(&mut self, on: Slot, i: usize) -> Upheld {
        let world = self.world.clone();
        let cut = self.cut;
        let slot = self.slot_mut(on);
        match slot.late.remove(i) {
            LateWrite::Groups { by, from, to } => {
                for g in world.groups_in(by, from, to) {
                    let at = world.group(g).begin;
                    if cut { slot.disk.put_stable(at, GroupState::Whole(g)) } else { slot.disk.put_cached(at, g) }
                }
            }
            LateWrite::EpochFile(new) => slot.disk.put_super(new),
            LateWrite::Tail(TailFile { by, groups, .. }) => slot.disk.put_tail(by, &groups, !cut),
            LateWrite::Zeros(zeros) => return self.land_zeros(on, zeros),
        }
        Ok(())
    }

    /// A write that the power cut met has left garbage, even if the same bytes were there before. With `tells` it still
    /// proves a VDL. Torn zeros leave garbage in their first block.
    pub fn tear(&mut self, slot: Slot, i: usize, tells: bool) -> Upheld {
        let world = self.world.clone();
        match self.slot_mut(slot).late.remove(i) {
            LateWrite::Groups { by, from, to } => {
                for g in world.groups_in(by, from, to) {
                    let held = if tells { GroupState::Torn(g) } else { GroupState::Garbage };
                    self.slot_mut(slot).disk.put_stable(world.group(g).begin, held);
                }
            }
            LateWrite::Zeros(zeros) => {
                self.land_zeros(slot, zeros)?;
                self.slot_mut(slot).disk.put_stable(zeros.range.from, GroupState::Garbage);
            }
            LateWrite::EpochFile(_) | LateWrite::Tail(_) => (),
        }
        Ok(())
    }

    /// Another disk, or an old image, comes in the slot's place. A process that writes there notices it.
    pub fn replace(&mut self, slot: Slot, disk: ModelDisk) {
        let s = self.slot_mut(slot);
        s.disk = disk;
        s.late.clear();
        s.hurt = true;
        for p in 0..self.processes.len() {
            if let Some(r) = self.running(p) {
                r.writer.wrote(slot, Some(Away::Error));
                r.writer.zeroed(slot, false);
                r.writer.mark_unavailable(slot, Away::Absent);
                r.verified[slot.index()] = None;
                r.closing = r.closing.map(|(todo, done)| (todo.without(slot), done));
            }
            if let Some(o) = self.opening(p) {
                o.excused = true;
            }
        }
    }

    /// The slot's segments vanish, and the late writes to them. Its superblocks stay.
    pub fn lose_log(&mut self, slot: Slot) {
        let s = self.slot_mut(slot);
        s.hurt = true;
        s.disk.log.clear();
        s.disk.segment = false;
        s.disk.zeroed = Gaps::default();
        s.late.retain(|late| !late.is_to_a_segment());
    }

    /// The segments of the slot's old image replace its own. Its superblocks stay.
    pub fn restore_segments(&mut self, slot: Slot) {
        let Some(old) = self.slot_mut(slot).old.take() else { return };
        self.lose_log(slot);
        let disk = &mut self.slot_mut(slot).disk;
        disk.segment = old.segment;
        disk.log = old.log;
        disk.zeroed = old.zeroed;
    }

    /// Damages a group in the segment, or in a tail file.
    pub fn damage(&mut self, slot: Slot, i: usize) {
        let s = self.slot_mut(slot);
        s.hurt = true;
        match i.checked_sub(s.disk.log.len()) {
            None => (s.disk.log[i].stable, s.disk.log[i].cached) = (GroupState::Garbage, None),
            Some(mut i) => {
                for tail in &mut s.disk.tails {
                    if i < tail.groups.len() {
                        tail.groups.remove(i);
                        break;
                    }
                    i -= tail.groups.len();
                }
            }
        }
        for p in 0..self.processes.len() {
            self.excuse_one(p);
        }
    }

    /// Damages the newest superblock that verifies.
    pub fn damage_superblock(&mut self, slot: Slot) {
        let s = self.slot_mut(slot);
        s.hurt = true;
        if let Some(newest) = s.disk.supers.iter_mut().rfind(|s: &&mut EpochFile| !s.rotten) {
            newest.rotten = true;
        }
        for p in 0..self.processes.len() {
            self.excuse_one(p);
        }
    }

    fn excuse_one(&mut self, p: usize) {
        if let Some(o) = self.opening(p) {
            o.excused = true;
        }
    }
}
