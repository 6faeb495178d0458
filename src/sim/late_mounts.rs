//! Disks that are mounted late: the volume is opened without them, and their mount points look like blank slots. Nothing
//! may be made there, and the slots rejoin once their disks are mounted.

use crate::base::lsn::{SLOTS, Slot};
use crate::engine::disk::SlotSite;
use crate::engine::quorum::mounts::SlotMount;
use crate::sim::faults::Fault;
use crate::sim::run::Sim;
use crate::sim::world::{Disks, SlotCondition};
use std::path::PathBuf;

/// Each slot lies on a disk of its own.
const DISK: SlotMount = SlotMount { own: true, depth: 1, file_system: 1 };
/// The directory below the disk, which shows while that is not mounted.
const MOUNT_POINT: SlotMount = SlotMount { own: false, depth: 3, file_system: 2 };

impl Sim {
    /// As after a restart of the machine: one or two disks are not mounted yet now and then, if no process has the volume
    /// open.
    pub fn restart_without_disks(&self) {
        let w = &mut *self.world.lock();
        if w.alive().next().is_some() || !w.faults.comes(Fault::LateMount, 5) {
            return;
        }
        for _ in 0..2 {
            let slot = Slot(w.faults.own_random(Fault::LateMount).below(SLOTS) as u8);
            let is_there = w.conditions[slot.index()] == SlotCondition::Fair;
            if is_there && w.atlas.may_be_unavailable(slot, w.unavailable()) && w.faults.happens(Fault::LateMount) {
                w.conditions[slot.index()] = SlotCondition::NotMounted;
                w.note(format_args!("slot {slot} is not mounted"));
            }
        }
    }

    /// Mounts a missing disk now and then, also between two calls of an opener.
    pub fn mount_late(&self) {
        let w = &mut *self.world.lock();
        let is_missing = |slot: &Slot| w.conditions[slot.index()] == SlotCondition::NotMounted;
        let Some(slot) = Slot::ALL.into_iter().find(is_missing) else { return };
        if w.faults.own_random(Fault::LateMount).one_in(30) {
            w.conditions[slot.index()] = SlotCondition::Fair;
            if self.opening.get() > 0 {
                // The opener may have missed the slot.
                w.atlas.fail_call(slot);
            }
            w.note(format_args!("slot {slot} is mounted"));
        }
    }
}

impl Disks {
    pub(super) fn site(&self, slot: Slot) -> SlotSite {
        let is_mounted = self.conditions[slot.index()] != SlotCondition::NotMounted;
        let mount = Some(if is_mounted { DISK } else { MOUNT_POINT });
        let exists = is_mounted && !self.files[slot.index()].is_empty();
        SlotSite { mount, exists, path: PathBuf::new() }
    }
}
