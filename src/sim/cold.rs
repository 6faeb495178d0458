//! Runs with cold log in fragments. Each epoch after a kill begins in another stripe, so short runs have several.
//! Writers change the form at any moment, and die in the middle of swaps.

use crate::base::cold::Cold;
use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet};
use crate::engine::checkpoint::freed::bytes_in;
use crate::engine::format::file_name::FileName;
use crate::engine::format::stripe::STRIPE;
use crate::engine::quorum::epochs::EpochEntry;
use crate::engine::writer::Writer;
use crate::sim::faults::Fault;
use crate::sim::fragments::whole_fragment;
use crate::sim::run::{PG, Passed, Sim};
use crate::sim::world::SlotCondition;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The steps of 100 ms in which all stripes must have their form. Coding may pause for a minute.
const CODED_WITHIN: usize = 3000;

/// No stripe of the writer changes its form until this is dropped.
pub struct SwapsHeld(Arc<Writer>);

impl SwapsHeld {
    /// None while a slot may be swapping.
    pub fn of(writer: &Arc<Writer>) -> Option<SwapsHeld> {
        writer.replicator().coding().pause();
        let held = SwapsHeld(writer.clone());
        let swaps = writer.replicator().coding().has_task();
        (!swaps).then_some(held)
    }
}

impl Drop for SwapsHeld {
    fn drop(&mut self) {
        self.0.replicator().coding().resume();
    }
}

impl Sim {
    fn writer(&self, which: usize) -> Option<(Arc<Writer>, usize)> {
        let running = self.running[which].borrow();
        running.as_ref().filter(|r| r.closing.is_none()).map(|r| (r.shared.clone(), r.process))
    }

    /// Settles a writer's log and makes it due. Now and then it chooses another form.
    pub fn ask_for_coding(&self, which: usize) {
        let Some((writer, process)) = self.writer(which) else { return };
        let is_on = writer.replicator().copies().cold().is_on();
        if !is_on || self.one_in(5) {
            let wanted = [Cold::ThreePlusThree, Cold::TwoPlusFour, Cold::Off][self.below(2 + usize::from(is_on))];
            self.world.lock().note(format_args!("p{process} wants {wanted}"));
            writer.replicator().coding().set(wanted);
        }
        writer.checkpointer.begin();
        writer.replicator().coding().code_soon(Lsn::MAX);
    }

    /// Gives coding some time. Mostly that ends within a swap, which the next steps of the run then disturb.
    pub fn cold_step(&self) -> Passed {
        self.ask_for_coding(usize::from(self.one_in(4)));
        let Some((_, process)) = self.writer(0) else { return Ok(()) };
        if self.one_in(2) {
            self.world.lock().conditions = [SlotCondition::Fair; SLOTS];
            self.kill_one(1);
        }
        for _ in 0..self.below(400) {
            self.publish(0);
            self.disks_step(true);
            self.job_step();
            self.job_step();
            if self.one_in(4) {
                self.pass(Duration::from_millis(50));
                self.housekeep(0);
            }
            self.poll_writer(0)?;
            self.poll_writer(1)?;
            let swaps = self.world.lock().is_to_swap(process);
            if swaps && self.one_in(12) {
                return self.disturb_swap(process);
            }
        }
        Ok(())
    }

    fn disturb_swap(&self, process: usize) -> Passed {
        match self.below(8) {
            0 => self.take_over()?,
            1 => self.inject_damage(),
            2 => self.read_only()?,
            3 => self.change_slot_condition(),
            4..7 if self.happens(Fault::Kill) => {
                let calls = self.below(10) as u64;
                self.world.lock().dies_in(process, calls, true);
                self.do_jobs();
                self.world.lock().kill(process);
                if self.one_in(2) {
                    self.power_cut();
                }
            }
            _ => (),
        }
        Ok(())
    }

    /// Without faults: waits until all settled log has the chosen form, and no other one.
    pub fn await_coded(&self) -> Passed {
        let Some((writer, process)) = self.writer(0).filter(|_| self.profile.codes) else { return Ok(()) };
        // A claim of another history stops swaps. It would end a real writer, but simulated fence checks pass over it.
        let is_outbid = self.world.lock().highest_claim() > writer.epoch;
        if is_outbid || writer.replicator().quorum().live() != SlotSet::ALL {
            return Ok(());
        }
        // They may hold freed log, for which going back waits.
        self.running[0].borrow_mut().iter_mut().for_each(|running| running.views.clear());
        self.ask_for_coding(0);
        for _ in 0..CODED_WITHIN {
            self.disks_step(false);
            self.do_jobs();
            self.pass(Duration::from_millis(100));
            self.housekeep(0);
            self.poll_writer(0)?;
            let is_idle = writer.checkpointer.running().is_none();
            if is_idle && writer.replicator().coding().has_coded(Lsn::MAX) {
                return self.check_forms(&writer, process);
            }
        }
        let mut engine = writer.replicator();
        Err(format!(
            "L2: {:?} is not reached: {:?}, {}",
            engine.copies().cold(),
            engine.coding().problem(),
            engine.repair().report()
        ))
    }

    fn check_forms(&self, writer: &Writer, process: usize) -> Passed {
        let kept = writer.replicator().copies().kept().to_vec();
        let code = writer.replicator().copies().cold().wanted.code();
        let settled = writer.checkpointer.redo().floor(STRIPE);
        let of = |e: &EpochEntry| (e.begin.floor(STRIPE).0..e.end.min(settled).0).step_by(STRIPE as usize).map(Lsn);
        let stripes: BTreeSet<Lsn> =
            kept.iter().flat_map(of).filter(|at| bytes_in(&kept, *at, *at + STRIPE) > 0).collect();
        let w = self.world.lock();
        let good = SlotSet::ALL.minus(w.atlas.damaged());
        for at in stripes {
            let (name, offset) = FileName::segment_of(at, PG);
            // A block that a misdirected write has hit never counts as data, but it may be all of a small copy.
            let was_hit = |slot: Slot| {
                w.files[slot.index()].get(&name).is_some_and(|file| file.has_misdirected(offset, offset + STRIPE))
            };
            let form = |slot: Slot| {
                let has_copy = !w.stripes_with_data(slot, name, offset..offset + STRIPE).is_empty();
                let fragment = whole_fragment(&w.files[slot.index()], slot, at, &writer.geometry);
                (has_copy, fragment.map(|header| header.code))
            };
            let may_be_copy = code.is_none() || w.freed().touches(at, at + STRIPE);
            let is_wrong = |slot: &Slot| match form(*slot) {
                (true, _) => !may_be_copy,
                (false, None) if was_hit(*slot) => !may_be_copy,
                (false, own) => own.is_none() || own != code,
            };
            if let Some(slot) = good.iter().find(is_wrong) {
                return Err(format!("L1: the stripe at {at} counts as {code:?}, but slot {slot} has {:?}", form(slot)));
            }
            if let Some((set, at)) = w.stripe_blocks(process, at).and_then(|s| s.first_lost(&w.files, good, None)) {
                return Err(format!("S1: slots {set:?} do not give the log at {at}"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::sim::{Mode, Simulation, runs};

    #[cfg(quorate_bugs)]
    #[test]
    fn the_check_at_each_punch_notices_a_seeded_bug() {
        use crate::base::bugs::{Bug, with};
        let run = |seed| with(Bug::PunchBeforeFragment, || Simulation::new(seed).cold(true).run());
        let failure = (0..10).find_map(|seed| run(seed).err()).expect("the bug is noticed");
        assert!(failure.what.starts_with("K3"), "{}", failure.what);
    }

    #[test]
    fn stripes_swap_in_both_directions_under_faults() {
        let mut missing = vec!["swaps to fragments", "swaps to copies"];
        // Few runs go back to copies, and any change of the engine's calls changes which ones do.
        for seed in 0..64 {
            for mode in [Mode::Atlas, Mode::Beyond, Mode::Restores] {
                let run = Simulation::new(seed).mode(mode).cold(true).run();
                let counts = run.unwrap_or_else(|f| panic!("{mode:?}, seed {seed}: {}", f.what)).counts;
                missing.retain(|name| !counts.iter().any(|(own, count)| own == name && *count > 0));
            }
            if missing.is_empty() && seed + 1 >= runs(16) {
                break;
            }
        }
        assert!(missing.is_empty(), "no run had {missing:?}");
    }
}
