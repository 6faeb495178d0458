//! Files that vanish while no process has the volume open: somebody removes them, or the volume was copied without them.
//! The next open must see it at once: from then on no scrub is needed to make the slot whole.

use crate::base::lsn::{SLOTS, Slot};
use crate::engine::format::file_name::FileName;
use crate::sim::faults::Fault;
use crate::sim::run::Sim;
use crate::sim::world::Files;

/// The files of a slot that a fault may hit. An open heeds `last-segment` only if all six slots agree.
pub fn at_risk(files: &Files) -> Vec<FileName> {
    files.keys().copied().filter(|name| *name != FileName::LastSegment).collect()
}

impl Sim {
    /// Removes a file of a slot now and then, if no process has the volume open.
    pub fn lose_file(&self) {
        let w = &mut *self.world.lock();
        if w.alive().next().is_some() || !w.faults.comes(Fault::LostFile, 5) {
            return;
        }
        let random = w.faults.own_random(Fault::LostFile);
        let slot = Slot(random.below(SLOTS) as u8);
        let names = at_risk(&w.files[slot.index()]);
        let Some(name) = random.pick(&names) else { return };
        let unavailable = w.unavailable();
        let is_repaired = name.pg().is_some() || name == FileName::Reserve;
        let allowed = match is_repaired {
            true => w.atlas.may_damage(slot, unavailable),
            // Without a superblock that verifies nobody can tell whose files these are.
            false => w.atlas.may_make_unwritable(slot, unavailable),
        };
        if !allowed || !w.faults.happens(Fault::LostFile) {
            return;
        }
        w.note(format_args!("slot {slot} loses {name}"));
        w.files[slot.index()].remove(&name);
        // Writes of dead processes go to the file that is gone.
        let directory = w.directories[slot.index()];
        w.in_flight.retain(|f| (f.directory, f.name) != (directory, name));
        w.damage_counts[slot.index()] += 1;
        if is_repaired { w.atlas.lose(slot) } else { w.atlas.make_unwritable(slot) }
    }
}
