//! The end of a run, without faults: within a bounded number of steps everything must recover.
//!
//! All slots that hold this volume are live again, waiting commits end, tail files are merged, and gaps and damage are
//! repaired until six copies are equal. Then the volume closes clean, and all of it happens once more. In each step a
//! write may land, jobs are done and time passes.

use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet, format};
use crate::engine::format::file_name::FileName;
use crate::engine::format::group;
use crate::engine::format::stripe::STRIPE;
use crate::engine::quorum::epochs::EpochEntry;
use crate::sim::dir::{SimDir, do_job};
use crate::sim::faults::Fault;
use crate::sim::fragments::whole_fragment;
use crate::sim::run::{PG, Passed, Sim};
use crate::sim::world::SlotCondition;
use std::time::Duration;

/// Attempts to open. Some may fail, because the opener before left a claim.
const OPENS: usize = 20;
/// The steps of 50 ms in which all slots must be live and nothing in flight. A slot may pause for 10 s.
const SETTLED_WITHIN: usize = 500;
/// The number of steps in a row without anything in flight.
const QUIET: usize = 16;
/// The steps of 1 ms in which all commits must be acknowledged.
const ACKNOWLEDGED_WITHIN: usize = 3000;
/// The most superblock files of a slot in the end: this epoch's, those of the decision before, and those of openers
/// that gave up.
const EPOCHS_MAX: usize = 8;
/// The steps of 1 ms in which a close must end.
const CLOSED_WITHIN: usize = 5000;

impl Sim {
    /// Without faults: waits until all commits are acknowledged.
    pub fn await_acknowledgements(&self, which: usize) -> Passed {
        for _ in 0..ACKNOWLEDGED_WITHIN {
            self.disks_step(false);
            self.do_jobs();
            self.pass(Duration::from_millis(1));
            self.poll_writer(which)?;
            let slot = self.running[which].borrow();
            let Some(running) = slot.as_ref() else { return Err("L2: the writer ended".into()) };
            if running.acknowledged == running.mtrs.len() {
                return Ok(());
            }
        }
        Err("L2: a commit is not acknowledged though faults have ended".into())
    }

    /// Ends all faults. Then a writer must open, repair everything, commit and close clean, twice.
    pub fn converge(&self) -> Passed {
        {
            let mut w = self.world.lock();
            w.conditions = [SlotCondition::Fair; SLOTS];
            w.faults.end();
            w.atlas.forget_failed_calls();
            w.cancel_pending_faults();
            w.note(format_args!("the faults are over"));
        }
        self.faults_over.set(true);
        let promised = {
            let w = self.world.lock();
            w.atlas.is_promised_to_write(w.unavailable())
        };
        if !promised || self.beyond_promise.get() {
            return self.end_beyond_promise();
        }
        self.kill_one(1);
        self.poll_writer(1)?;
        if self.running[0].borrow().is_some() && self.one_in(2) {
            self.kill_one(0);
            self.poll_writer(0)?;
        }
        for round in 0..2 {
            // A writer that was overtaken may not know it yet. A higher claim ends it, even if the opener died.
            let newest = self.world.lock().highest_claim();
            let ended = self.running[0]
                .borrow()
                .as_ref()
                .is_some_and(|r| r.shared.tickets.is_over() || r.closing.is_some() || r.shared.epoch < newest);
            if ended {
                self.kill_one(0);
                self.poll_writer(0)?;
            }
            for _ in 0..OPENS {
                if self.running[0].borrow().is_none() {
                    self.open(0, false)?;
                }
            }
            if self.running[0].borrow().is_none() {
                return Err("L2: no open succeeds though faults have ended".into());
            }
            while self.running[0].borrow().as_ref().is_some_and(|r| !r.reserved.is_empty()) {
                self.publish(0);
            }
            self.await_live_slots()?;
            self.check_files()?;
            self.check_copies()?;
            self.await_gaps_repaired()?;
            self.await_scrub_repaired()?;
            self.await_coded()?;
            self.await_punches()?;
            if self.world.lock().faults.comes(Fault::Limit, 8) {
                self.check_limit()?;
            }
            if self.profile.rewinds {
                self.check_past(0)?;
            }
            for _ in 0..5 {
                self.reserve(0)?;
                self.publish(0);
                self.do_jobs();
                self.poll_writer(0)?;
            }
            self.close_cleanly(round)?;
        }
        Ok(())
    }

    /// Waits until nothing is in flight and all undamaged slots are live.
    fn await_live_slots(&self) -> Passed {
        let mut quiet = 0;
        for _ in 0..SETTLED_WITHIN {
            self.disks_step(false);
            self.do_jobs();
            self.pass(Duration::from_millis(50));
            self.housekeep(0);
            self.poll_writer(0)?;
            let settled = self.slots_not_ready().is_empty() && self.world.lock().is_quiet();
            quiet = if settled { quiet + 1 } else { 0 };
            if quiet == QUIET {
                return Ok(());
            }
        }
        let not_ready = self.slots_not_ready();
        if not_ready.is_empty() {
            Ok(())
        } else {
            Err(format!("L2: slots {not_ready:?} are unavailable though faults have ended"))
        }
    }

    /// The undamaged slots that are not live. All slots, if tail files are to be merged or ranges to be punched.
    fn slots_not_ready(&self) -> Vec<Slot> {
        let slot = self.running[0].borrow();
        let Some(running) = slot.as_ref() else { return Slot::ALL.to_vec() };
        let (live, damaged) = (running.shared.replicator().quorum().live(), self.world.lock().atlas.damaged());
        let must_merge = damaged.len() == 0 && running.shared.tail_merge.is_pending();
        let must_punch = damaged.len() == 0 && running.shared.replicator().punching().is_busy();
        let not_ready = |s: &Slot| !live.contains(*s) && !damaged.contains(*s) || must_merge || must_punch;
        Slot::ALL.into_iter().filter(not_ready).collect()
    }

    /// The end of a run with more bad slots than promised: nothing has to succeed, but all that is read must be right.
    fn end_beyond_promise(&self) -> Passed {
        for which in [1, 0] {
            self.kill_one(which);
            self.poll_writer(which)?;
        }
        for _ in 0..3 {
            self.open(0, false)?;
            if self.running[0].borrow().is_some() {
                break;
            }
        }
        for _ in 0..200 {
            self.disks_step(false);
            self.do_jobs();
            self.pass(Duration::from_millis(50));
            self.housekeep(0);
            self.poll_writer(0)?;
            self.reserve(0)?;
            self.publish(0);
            self.read(0)?;
        }
        Ok(())
    }

    /// Waits until all freed ranges are punched on every slot, also those that earlier processes freed.
    fn await_punches(&self) -> Passed {
        for _ in 0..SETTLED_WITHIN {
            let must_punch =
                self.running[0].borrow().as_ref().is_some_and(|r| r.shared.replicator().punching().is_busy());
            if !must_punch {
                return self.check_punches();
            }
            self.disks_step(false);
            self.do_jobs();
            self.pass(Duration::from_millis(50));
            self.housekeep(0);
            self.poll_writer(0)?;
        }
        let ranges = self.running[0].borrow().as_ref().map(|r| r.shared.replicator().punching().report());
        Err(format!("L2: freed space is not punched though faults have ended: {ranges:?}"))
    }

    fn check_punches(&self) -> Passed {
        let slot = self.running[0].borrow();
        let Some(running) = slot.as_ref() else { return Ok(()) };
        let runs = running.shared.replicator().punching().punchable().ranges().to_vec();
        let w = self.world.lock();
        let foreign = w.foreign_slots(running.shared.geometry.volume);
        for slot in SlotSet::ALL.minus(foreign).iter() {
            for (name, file) in &w.files[slot.index()] {
                let Some(begin) = name.pg().map(|pg| Lsn(pg * PG)) else { continue };
                let unit = if let FileName::Cold(_) = name { STRIPE } else { 1 };
                for run in runs.iter().filter(|r| r.from < begin + PG && begin < r.to) {
                    let from = run.from.max(begin).ceil(unit);
                    let to = run.to.min(begin + PG).floor(unit).max(from);
                    if (from, to) == (begin, begin + PG) {
                        return Err(format!("G: slot {slot} keeps {name}, although all of it was freed"));
                    }
                    if let Some(at) = file.first_written(from - begin, to - begin) {
                        return Err(format!("G: slot {slot} has data at {}, which was freed", begin + at));
                    }
                }
            }
        }
        Ok(())
    }

    /// Checks that files of earlier epochs are removed: tail files, and superblocks except the last few.
    fn check_files(&self) -> Passed {
        let slot = self.running[0].borrow();
        let Some(running) = slot.as_ref() else { return Ok(()) };
        let w = self.world.lock();
        if w.atlas.damaged().len() > 0 {
            return Ok(());
        }
        let numbered = running.shared.epoch;
        for slot in Slot::ALL {
            for name in w.files[slot.index()].keys() {
                let needed = match name {
                    // An old image may have brought a tail file that this writer had merged. The next writer merges it.
                    FileName::Tail(_) => w.atlas.restored.contains(slot),
                    FileName::Claim(n) | FileName::Epoch(n) => *n <= numbered,
                    _ => true,
                };
                if !needed {
                    return Err(format!("C81: slot {slot} keeps {name} in epoch {numbered}"));
                }
            }
            let epochs = w.files[slot.index()].keys().filter(|n| matches!(n, FileName::Epoch(_))).count();
            if epochs > EPOCHS_MAX {
                return Err(format!("C81: slot {slot} keeps {epochs} superblock files"));
            }
        }
        Ok(())
    }

    /// Checks that this epoch's log verifies on each live slot up to its cursor, so that no late write has hit it.
    fn check_copies(&self) -> Passed {
        let slot = self.running[0].borrow();
        let Some(running) = slot.as_ref() else { return Ok(()) };
        let engine = running.shared.replicator();
        let (seed, epoch) = (running.shared.geometry.seed(), running.shared.epoch);
        for slot in engine.quorum().live().iter() {
            let whole = engine.quorum().gaps(slot).iter().all(|g| g.to <= engine.quorum().begin());
            let end = engine.quorum().cursor(slot).unwrap_or(Lsn::NONE);
            let mut kept: Vec<EpochEntry> =
                engine.copies().kept().iter().filter(|e| e.epoch == epoch).copied().collect();
            // A slot that was unavailable in this epoch, or is damaged, may lack some of it.
            if !whole || self.world.lock().atlas.damaged().contains(slot) {
                continue;
            }
            let dir = SimDir { world: self.world.clone(), process: running.process, slot };
            while let Some(at) = kept.first().map(|e| e.begin).filter(|at| *at < end) {
                if whole_fragment(&self.world.lock().files[slot.index()], slot, at, &running.shared.geometry).is_some()
                {
                    kept[0].begin = at.floor(STRIPE) + STRIPE;
                    kept.retain(|e| e.begin < e.end);
                    continue;
                }
                let (name, offset) = FileName::segment_of(at, PG);
                // Blocks above the cursor may be unreadable, because nothing was written there yet.
                let frame_rest = (format::FRAME - at.0 % format::FRAME).min(end - at) as usize;
                let mut verified = Ok(None);
                let check = |bytes: &[u8]| verified = group::verify(bytes, at, seed, |_| ()).map(Some);
                dir.read_written(name, offset, frame_rest, check)
                    .map_err(|e| format!("L1: slot {slot} cannot be read at {at}: {e}"))?;
                match verified {
                    Ok(None) => return Err(format!("L1: slot {slot} was not read at {at}")),
                    Ok(Some(sum)) if sum.header.epoch == epoch => {
                        kept[0].begin = at + sum.header.len;
                        kept.retain(|e| e.begin < e.end);
                    }
                    Ok(Some(sum)) => return Err(format!("L1: slot {slot} has epoch {} at {at}", sum.header.epoch)),
                    Err(b) => {
                        return Err(format!(
                            "L1: slot {slot} counts up to {end}, but has a bad group at {at}: {}",
                            b.fault
                        ));
                    }
                }
            }
        }
        Ok(())
    }

    pub fn do_jobs(&self) {
        let process = self.running[0].borrow().as_ref().map(|r| r.process);
        if let Some(process) = process {
            for _ in 0..20 {
                if !do_job(&self.world, process) {
                    break;
                }
            }
        }
    }

    /// Waits until all commits are acknowledged, and closes the volume clean.
    pub fn close_cleanly(&self, round: usize) -> Passed {
        for turn in 0..ACKNOWLEDGED_WITHIN {
            self.disks_step(false);
            self.do_jobs();
            self.pass(Duration::from_millis(1));
            self.poll_writer(0)?;
            let done = self.running[0].borrow().as_ref().is_none_or(|r| r.acknowledged == r.mtrs.len());
            if done {
                break;
            }
            if turn + 1 == ACKNOWLEDGED_WITHIN {
                return Err("L2: a commit is not acknowledged though faults have ended".into());
            }
        }
        let before = self.world.lock().counts.clean_closes;
        self.begin_close();
        for _ in 0..CLOSED_WITHIN {
            self.disks_step(false);
            self.do_jobs();
            self.pass(Duration::from_millis(1));
            self.poll_writer(0)?;
            if self.running[0].borrow().is_none() {
                break;
            }
        }
        if self.world.lock().counts.clean_closes == before {
            return Err(format!("L2: no clean close though faults have ended (round {round})"));
        }
        Ok(())
    }
}
