//! Injects the faults that are steps of their own: kills, power cuts and take-overs, slots that become unavailable,
//! damage, and clock jumps. Faults of single calls are in `dir` and `in_flight`.

use crate::base::lsn::{SLOTS, Slot};
use crate::engine::format::file_name::FileName;
use crate::engine::writer::lifecycle::close::Closing;
use crate::sim::faults::Fault;
use crate::sim::file::SimFile;
use crate::sim::run::{Passed, ReservedMtr, Sim};
use crate::sim::world::{Disks, Files, SlotCondition, newest_superblock};
use std::time::Duration;

impl Sim {
    /// Whether reads must succeed now.
    pub fn promised(&self) -> bool {
        let w = self.world.lock();
        w.atlas.is_promised(w.unavailable())
    }

    /// Changes the condition of a random slot, if the atlas allows it.
    pub fn change_slot_condition(&self) {
        let slot = Slot(self.below(SLOTS) as u8);
        let mut w = self.world.lock();
        if w.conditions[slot.index()] != SlotCondition::Fair {
            w.conditions[slot.index()] = SlotCondition::Fair;
            w.note(format_args!("slot {slot} is fair"));
            return;
        }
        let kinds = [
            (SlotCondition::Gone, Fault::Vanished),
            (SlotCondition::Failing, Fault::Failing),
            (SlotCondition::Hanging, Fault::HungSlot),
            (SlotCondition::Slow, Fault::SlowSlot),
            (SlotCondition::Full, Fault::NoSpace),
        ];
        let (condition, fault) = kinds[w.random.below(kinds.len())];
        let others = w.conditions.iter().filter(|c| **c != SlotCondition::Fair).count();
        let is_away = !matches!(condition, SlotCondition::Hanging | SlotCondition::Slow);
        let allowed =
            if is_away { w.atlas.may_be_unavailable(slot, w.unavailable()) } else { others < 2 || w.atlas.is_beyond() };
        if allowed && w.faults.happens(fault) {
            w.conditions[slot.index()] = condition;
            w.note(format_args!("slot {slot} is {condition:?}"));
        }
    }

    /// Damages a random slot, takes an image of it, or lets a clock jump.
    pub fn inject_damage(&self) {
        if self.profile.loses_decisions && self.one_in(2) {
            return self.forget_decision();
        }
        let slot = Slot(self.below(SLOTS) as u8);
        let kind = match self.profile.favourite_damage {
            Some(favourite) if self.one_in(2) => favourite,
            _ => self.below(14),
        };
        let w = &mut *self.world.lock();
        match kind {
            0..2 => self.damage_slot(w, slot, Fault::BitRot),
            2..4 => self.damage_slot(w, slot, Fault::UnreadableSector),
            4 => self.damage_slot(w, slot, Fault::Truncated),
            5 => self.damage_slot(w, slot, Fault::Blank),
            6 => self.damage_slot(w, slot, Fault::Foreign),
            7 => self.damage_slot(w, slot, Fault::Swapped),
            8 => self.damage_slot(w, slot, Fault::Stale),
            // An image of the slot, which may be mounted later.
            9..12 => {
                w.images[slot.index()] = Some(w.files[slot.index()].clone());
                w.invariants.take_image(slot);
                w.atlas.take_image(slot);
            }
            12 => clock_jumps(w, Fault::ClockBack),
            _ => clock_jumps(w, Fault::ClockAhead),
        }
    }

    /// Damages a file of the slot, or replaces its directory, if the atlas allows it.
    fn damage_slot(&self, w: &mut Disks, slot: Slot, fault: Fault) {
        let names = super::lost_files::at_risk(&w.files[slot.index()]);
        let Some(name) = w.random.pick(&names) else { return };
        // Without a superblock that verifies nobody can tell whose files these are.
        let makes_unwritable = match fault {
            Fault::Foreign | Fault::Swapped => true,
            Fault::Blank => false,
            // The image may be of another slot or volume, if directories were exchanged when it was taken.
            Fault::Stale => w.images[slot.index()].as_ref().and_then(newest_superblock).is_some_and(|s| s.slot != slot),
            _ => name.pg().is_none(),
        };
        let unavailable = w.unavailable();
        let allowed = !self.completes_other_volume(w, slot, fault)
            && if makes_unwritable {
                w.atlas.may_make_unwritable(slot, unavailable)
            } else {
                w.atlas.may_damage(slot, unavailable)
            };
        if !allowed || !w.faults.happens(fault) {
            return;
        }
        w.note(format_args!("slot {slot}: {} ({name})", fault.name()));
        if !self.apply_damage(w, slot, fault, name) {
            return;
        }
        w.damage_counts[slot.index()] += 1;
        match fault {
            _ if makes_unwritable => w.atlas.make_unwritable(slot),
            Fault::Blank | Fault::Stale => w.atlas.replace(slot, fault == Fault::Stale),
            _ => w.atlas.damage(slot),
        }
    }

    /// Whether the fault would give a third slot to the other volume, which could then be opened instead of this one.
    /// Its slots may also have come by an exchange or with an image.
    fn completes_other_volume(&self, w: &Disks, slot: Slot, fault: Fault) -> bool {
        let volume_of = |files: &Files| newest_superblock(files).map(|s| s.geometry.volume);
        let other = self.foreign.borrow().first().and_then(volume_of);
        let adds_slot = match fault {
            Fault::Foreign => true,
            Fault::Stale => w.images[slot.index()].as_ref().and_then(volume_of) == other,
            _ => false,
        };
        adds_slot && other.is_some_and(|volume| w.slots_of(volume).with(slot).len() > 2)
    }

    /// Does the damage. False if there is nothing to damage, or nothing to replace the directory with.
    fn apply_damage(&self, w: &mut Disks, slot: Slot, fault: Fault, name: FileName) -> bool {
        let i = slot.index();
        match fault {
            Fault::BitRot => w.files[i].get_mut(&name).is_some_and(|f| f.rot(&mut w.random)),
            Fault::UnreadableSector => w.files[i].get_mut(&name).is_some_and(|f| f.make_unreadable(&mut w.random)),
            Fault::Truncated => w.files[i].get_mut(&name).is_some_and(|f| f.truncate_randomly(&mut w.random)),
            Fault::Blank => {
                w.replace(slot, Files::new());
                w.blank.insert(slot);
                w.invariants.revoke_vote(slot);
                true
            }
            Fault::Foreign => {
                let Some(files) = self.foreign.borrow().get(i).cloned() else { return false };
                w.replace(slot, files);
                w.invariants.revoke_vote(slot);
                true
            }
            Fault::Swapped => {
                let other = Slot(((i + 1 + w.random.below(SLOTS - 1)) % SLOTS) as u8);
                if !w.atlas.may_make_both_unwritable(slot, other, w.unavailable()) {
                    return false;
                }
                w.swap(slot, other);
                // The damage belongs to the directory, and moves with it.
                w.damage_counts.swap(i, other.index());
                w.damage_counts[other.index()] += 1;
                w.atlas.make_unwritable(other);
                w.note(format_args!("with slot {other}"));
                true
            }
            _ => {
                let Some(files) = w.images[i].take() else { return false };
                w.replace(slot, files);
                w.invariants.mount_image(slot);
                true
            }
        }
    }

    /// Removes the newest decision from all slots, so that only its writer's records prove it.
    fn forget_decision(&self) {
        let w = &mut *self.world.lock();
        let Some(newest) = w.files.iter().filter_map(newest_superblock).map(|s| s.number).max() else { return };
        if !w.atlas.is_beyond() || newest == 1 || !w.faults.happens(Fault::Truncated) {
            return;
        }
        w.note(format_args!("decision {newest} is forgotten"));
        for slot in Slot::ALL {
            if let Some(file) = w.files[slot.index()].get_mut(&FileName::Epoch(newest)) {
                *file = SimFile::default();
                w.damage_counts[slot.index()] += 1;
                w.atlas.make_unwritable(slot);
            }
        }
    }

    pub fn kill_one(&self, which: usize) {
        let process = self.running[which].borrow().as_ref().map(|r| r.process);
        if let Some(process) = process
            && (self.faults_over.get() || self.happens(Fault::Kill))
        {
            self.world.lock().kill(process);
        }
    }

    pub fn power_cut(&self) {
        if self.happens(Fault::PowerCut) {
            self.world.lock().power_cut();
        }
    }

    pub fn begin_close(&self) {
        let mut slot = self.running[0].borrow_mut();
        let Some(running) = slot.as_mut().filter(|r| r.closing.is_none()) else { return };
        for ReservedMtr { prepared, mut mtr, .. } in running.reserved.drain(..) {
            running.shared.finish(prepared);
            mtr.appended();
        }
        running.views.clear();
        running.closing = Some(Closing::begin(&running.shared, Duration::from_secs(20)));
    }

    pub fn take_over(&self) -> Passed {
        if !self.happens(Fault::TakeOver) {
            return Ok(());
        }
        // The present writer lives on, overtaken. The one that was overtaken before is killed.
        let earlier = self.running[1].borrow().as_ref().map(|r| r.process);
        if let Some(earlier) = earlier {
            self.world.lock().kill(earlier);
        }
        self.poll_writer(1)?;
        let overtaken = self.running[0].borrow_mut().take();
        *self.running[1].borrow_mut() = overtaken;
        self.open(0, true)
    }
}

fn clock_jumps(w: &mut Disks, fault: Fault) {
    if !w.faults.happens(fault) {
        return;
    }
    let s = w.random.below(7200) as u64;
    if fault == Fault::ClockBack {
        w.wall_us -= s * 1_000_000;
    } else {
        w.wall_us += s * 1_000_000;
        // As if all processes had been stopped for that time.
        w.now += Duration::from_secs(s % 40);
        w.invariants.time_asleep += Duration::from_secs(s % 40);
        w.invariants.clock_jumps += 1;
    }
    w.note(format_args!("{} {s} s", fault.name()));
}
