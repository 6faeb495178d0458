//! Runs in which older copies of slots are put back: [`Mode::Restores`](crate::sim::Mode::Restores).
//!
//! Any slots are copied at any moment, and copies take the places of any slots, mostly while no process has the volume
//! open. So several histories of one volume arise, and their slots lie side by side.
//!
//! The history that was opened last is the one *in work*. For it a slot is *bad* while it is away, and after it was put
//! back or went on with another history, until it is repaired. With two bad slots at most each open must succeed, and
//! show everything that the history in work has acknowledged. With more an open may be refused, or go on with another
//! history; but what it shows is one history, and no mixture.
//!
//! Now and then a copy of the closed volume is put over the files, and the later ones stay, as after `tar -x` (I100).

use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet};
use crate::engine::quorum::epochs::{EpochEntry, EpochHistory};
use crate::sim::faults::Fault;
use crate::sim::run::{Passed, Running, Sim};
use crate::sim::world::{Files, SlotCondition};
use std::time::Duration;

/// The most slots that may be bad while nothing acknowledged may be lost.
const BAD_MAX: usize = 2;
/// The copies of a slot that are kept.
const COPIES_MAX: usize = 4;

/// Whether each MTR was acknowledged, and whether an open has shown it.
type Outcomes = Vec<(bool, Option<bool>)>;

/// The copies that may be put back, and how the slots stand to the history in work.
#[derive(Default)]
struct Restores {
    copies: [Vec<Files>; SLOTS],
    /// All slots at one moment, and what users knew then.
    backup: Option<(Vec<Files>, Outcomes)>,
    /// All slots of a volume that was closed with six complete copies.
    archive: Option<Vec<Files>>,
    /// The archive was put over a volume that was closed in the same way, so the next open must succeed.
    is_unpacked: bool,
    /// The slots that were put back, or may lack something of the history in work for another reason.
    bad: SlotSet,
    /// An opener has died or given up while more than two slots were bad. It may have left out the last commits.
    doubtful: bool,
    /// The number of MTRs when the history in work became that. Until a later one is acknowledged the slots have no
    /// witness of it, and a slot of another history may win.
    chosen_at: usize,
}

impl Sim {
    /// A run of about `steps` steps. Returns their number.
    pub fn run_with_restores(&self, steps: u64) -> Result<u64, String> {
        self.create()?;
        {
            let mut w = self.world.lock();
            // They follow one history.
            w.invariants.suspend();
            w.faults.begin_chosen();
        }
        let mut restores = Restores::default();
        let mut step = 0;
        while step < steps {
            step += self.work_a_while(&mut restores, step)?;
            let stays = self.one_in(5) && self.running[0].borrow().is_some();
            if !stays {
                self.end_writer_somehow()?;
            }
            self.put_copies_back(&mut restores, stays);
            if !stays {
                self.open_again(&mut restores)?;
            }
            if self.one_in(2) && !self.repair_all(&mut restores)? {
                break;
            }
            if self.one_in(2) {
                self.archive_or_unpack(&mut restores)?;
            }
        }
        Ok(step)
    }

    /// Closes a volume that has six complete copies. Then archives it, or puts the archive over its files.
    fn archive_or_unpack(&self, restores: &mut Restores) -> Passed {
        // Without a commit, the history in work has no witness, and another one may win the next open.
        let has_witness = self.model.borrow().mtrs[restores.chosen_at..].iter().any(|mtr| mtr.acknowledged);
        if !has_witness || !self.repair_all(restores)? || self.running[0].borrow().is_none() {
            return Ok(());
        }
        self.close_cleanly(0)?;
        {
            let w = &mut *self.world.lock();
            match restores.archive.take() {
                None => restores.archive = Some(w.files.clone()),
                Some(archive) => {
                    w.note(format_args!("an archive is put over all slots"));
                    for (slot, archived) in Slot::ALL.into_iter().zip(archive) {
                        let files = w.files[slot.index()].clone().into_iter().chain(archived).collect();
                        w.replace(slot, files);
                    }
                    (restores.bad, restores.doubtful, restores.is_unpacked) = (SlotSet::ALL, true, true);
                }
            }
        }
        self.open_again(restores)
    }

    /// Lets clients and disks work, and copies slots now and then.
    fn work_a_while(&self, restores: &mut Restores, from: u64) -> Result<u64, String> {
        let steps = 20 + self.below(80) as u64;
        if self.profile.codes {
            self.ask_for_coding(0);
        }
        for step in 0..steps {
            self.set_step(from + step);
            match self.below(16) {
                0..4 => self.reserve(0)?,
                4..8 => self.publish(0),
                8..11 => self.disks_step(false),
                11 | 12 => self.do_jobs(),
                13 => {
                    self.pass(Duration::from_millis([1, 50, 400][self.below(3)]));
                    self.housekeep(0);
                }
                14 => self.read(0)?,
                _ => self.copy_slots(restores),
            }
            self.poll_writer(0)?;
        }
        Ok(steps)
    }

    fn copy_slots(&self, restores: &mut Restores) {
        let w = &mut *self.world.lock();
        for (copies, files) in restores.copies.iter_mut().zip(&w.files) {
            if w.random.one_in(2) {
                keep(copies, files.clone());
            }
        }
        if w.random.one_in(3) && restores.bad == SlotSet::NONE {
            let outcomes = self.model.borrow().mtrs.iter().map(|m| (m.acknowledged, m.seen)).collect();
            restores.backup = Some((w.files.clone(), outcomes));
        }
    }

    /// Closes the volume, or kills its writer.
    fn end_writer_somehow(&self) -> Passed {
        if self.running[0].borrow().is_none() {
            return Ok(());
        }
        if self.one_in(3) {
            self.world.lock().cancel_pending_faults();
            self.publish_all();
            return self.close_cleanly(0);
        }
        let process = self.running[0].borrow().as_ref().map(|r| r.process);
        process.into_iter().for_each(|p| self.world.lock().kill(p));
        self.poll_writer(0)
    }

    /// Publishes the MTRs that are reserved. Otherwise the writer would stall in the end.
    fn publish_all(&self) {
        while self.running[0].borrow().as_ref().is_some_and(|r| !r.reserved.is_empty()) {
            self.publish(0);
        }
    }

    /// Puts copies of some slots in their places, or a backup of all six. Beside a running writer at most two slots
    /// become bad.
    fn put_copies_back(&self, restores: &mut Restores, beside_writer: bool) {
        let w = &mut *self.world.lock();
        let away = w.unavailable();
        if !beside_writer
            && w.random.one_in(6)
            && let Some((files, outcomes)) = &restores.backup
            && w.faults.happens(Fault::Stale)
        {
            w.note(format_args!("a backup of all slots is put back"));
            Slot::ALL.into_iter().for_each(|slot| w.replace(slot, files[slot.index()].clone()));
            w.atlas.repaired_except(SlotSet::NONE);
            (restores.bad, restores.doubtful) = (SlotSet::NONE, false);
            let model = &mut *self.model.borrow_mut();
            restores.chosen_at = model.mtrs.len();
            model.newest = None;
            for (i, mtr) in model.mtrs.iter_mut().enumerate() {
                (mtr.acknowledged, mtr.seen) = outcomes.get(i).copied().unwrap_or((false, Some(false)));
            }
            return;
        }
        let share = 1 + w.random.below(6);
        for slot in Slot::ALL {
            let chosen = w.random.below(6) < share;
            let copies = &mut restores.copies[slot.index()];
            let at = w.random.below(copies.len().max(1));
            let too_many = beside_writer && restores.bad.union(away).with(slot).len() > BAD_MAX;
            if !chosen || copies.is_empty() || too_many || !w.faults.happens(Fault::Stale) {
                continue;
            }
            w.note(format_args!("slot {slot}: copy {at} is put back"));
            let files = copies[at].clone();
            keep(copies, w.files[slot.index()].clone());
            w.replace(slot, files);
            w.atlas.make_unwritable(slot);
            restores.bad.insert(slot);
        }
    }

    /// Opens the volume on the slots that are there, and checks which history it goes on with.
    fn open_again(&self, restores: &mut Restores) -> Passed {
        let is_unpacked = std::mem::take(&mut restores.is_unpacked);
        let away_count = if is_unpacked { 0 } else { self.below(3) };
        let away: SlotSet = (0..away_count).map(|_| Slot(self.below(SLOTS) as u8)).collect();
        for slot in Slot::ALL {
            let condition = if away.contains(slot) { SlotCondition::Gone } else { SlotCondition::Fair };
            self.world.lock().conditions[slot.index()] = condition;
        }
        let has_acknowledged = self.model.borrow().mtrs[restores.chosen_at..].iter().any(|mtr| mtr.acknowledged);
        let may_lose = restores.bad != SlotSet::NONE && !has_acknowledged || restores.doubtful;
        let promised = restores.bad.union(away).len() <= BAD_MAX && !may_lose;
        self.world.lock().note(format_args!("away {away:?}, bad {:?}, promised {promised}", restores.bad));
        self.beyond_promise.set(!promised);
        match self.open(0, false) {
            Err(what) if !promised && !is_unpacked && what.starts_with("A1") => (),
            result => result?,
        }
        let model = &mut *self.model.borrow_mut();
        if self.running[0].borrow().is_none() {
            restores.doubtful |= !promised;
            return Ok(());
        }
        let Some((history, earlier)) = model.opened.split_last() else { return Ok(()) };
        is_no_mixture(history, earlier)?;
        if !promised {
            // This is the history in work from now on. No slot is sure to have all of it.
            for mtr in &mut model.mtrs {
                if !history.holds(mtr.epoch, Lsn(mtr.end.0 - 1)) {
                    (mtr.acknowledged, mtr.seen) = (false, Some(false));
                }
            }
            model.newest = Some(history.clone());
            (restores.bad, restores.doubtful, restores.chosen_at) = (SlotSet::ALL, false, model.mtrs.len());
            self.beyond_promise.set(false);
        }
        Ok(())
    }

    /// All slots return. Those that went on apart are replaced by blank ones, as a user would do who has chosen; then
    /// six copies must become equal. False if more slots were bad than promised, and no copy of something is left.
    fn repair_all(&self, restores: &mut Restores) -> Result<bool, String> {
        if self.running[0].borrow().is_none() {
            return Ok(true);
        }
        self.publish_all();
        {
            let mut w = self.world.lock();
            w.conditions = [SlotCondition::Fair; SLOTS];
            w.cancel_pending_faults();
        }
        for _ in 0..300 {
            self.disks_step(false);
            self.do_jobs();
            self.pass(Duration::from_millis(50));
            self.housekeep(0);
            self.poll_writer(0)?;
        }
        let live = self.running[0].borrow().as_ref().map_or(SlotSet::NONE, |r| r.shared.replicator().quorum().live());
        let apart = SlotSet::ALL.minus(live);
        if apart.minus(restores.bad) != SlotSet::NONE {
            return Err(format!("L2: slots {:?} do not return", apart.minus(restores.bad)));
        }
        for slot in apart.iter() {
            let w = &mut *self.world.lock();
            w.note(format_args!("slot {slot} went on apart, and is replaced"));
            w.replace(slot, Files::new());
            w.blank.insert(slot);
        }
        let repaired = self.await_gaps_repaired();
        let unmendable = |r: &Running| r.shared.replicator().health_facts().repair.unmendable;
        if restores.bad == SlotSet::ALL && self.running[0].borrow().as_ref().map_or(0, unmendable) > 0 {
            return Ok(false);
        }
        repaired?;
        self.await_scrub_repaired()?;
        self.await_coded()?;
        restores.bad = SlotSet::NONE;
        Ok(true)
    }
}

fn keep(copies: &mut Vec<Files>, files: Files) {
    if copies.len() == COPIES_MAX {
        copies.remove(0);
    }
    copies.push(files);
}

/// An epoch stands for all that came before it: a history that has the epoch of an earlier open must have everything
/// that this open had shown.
fn is_no_mixture(history: &EpochHistory, earlier: &[EpochHistory]) -> Passed {
    let first = history.entries()[0].epoch;
    let entry = |epoch: u64| history.entries().iter().find(|e| e.epoch == epoch);
    for shown in earlier.iter().filter(|h| entry(h.last().epoch).is_some()) {
        let closed = &shown.entries()[..shown.entries().len() - 1];
        let differs = |e: &&EpochEntry| entry(e.epoch).map_or(e.epoch >= first, |own| own != *e);
        if let Some(other) = closed.iter().find(differs) {
            return Err(format!("S1: epoch {} is in the log, but not {other:?} before it", shown.last().epoch));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::sim::{Mode, Simulation};

    #[test]
    fn copies_of_any_slots_are_put_back() {
        let variable = |name: &str, or| std::env::var(name).ok().and_then(|s| s.parse().ok()).unwrap_or(or);
        for seed in variable("SIM_FROM", 0)..variable("SIM_TO", 30) {
            let run = Simulation::new(seed).mode(Mode::Restores).trace(std::env::var("SIM_TRACE").is_ok());
            if let Err(f) = run.run() {
                panic!("seed {seed}: {}\n{}", f.what, f.trace.join("\n"));
            }
        }
    }

    #[cfg(quorate_bugs)]
    #[test]
    fn runs_notice_that_an_overwritten_volume_does_not_open() {
        use crate::base::bugs::{Bug, with};
        let run = |seed| with(Bug::LeftoversWin, || Simulation::new(seed).mode(Mode::Restores).run());
        assert!((0..100).any(|seed| run(seed).is_err_and(|failure| failure.what.starts_with("A1"))));
    }
}
