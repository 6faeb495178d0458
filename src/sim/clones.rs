//! Clones by reflink: the segments of one slot after the other are shared while the run goes on. The clone then becomes
//! a run of its own with faults of its own; its model knows the origin's MTRs.

use crate::base::locks::Mutex;
use crate::base::lsn::{Lsn, PageId, SLOTS, Slot, SlotSet, format};
use crate::config::options::Window;
use crate::engine::disk::SlotDir;
use crate::engine::format::file_name::FileName;
use crate::engine::format::superblock::Superblock;
use crate::engine::page::views::ReadPoint;
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::slot::superblock_io;
use crate::engine::writer::lifecycle::reflink_clone::CloneBase;
use crate::engine::writer::past::retention_change::RetentionChange;
use crate::engine::writer::tickets::CommitStatus;
use crate::sim::cold::SwapsHeld;
use crate::sim::dir::SimDir;
use crate::sim::invariants::Invariants;
use crate::sim::model::{Model, ModelMtr, PageImages};
use crate::sim::run::{PG, Passed, Running, Sim};
use crate::sim::world::{Disks, Files};
use crate::sim::{Mode, Simulation};
use std::sync::Arc;
use std::time::Duration;

/// The number of steps of a clone's run.
const STEPS: u64 = 60;
/// The steps of 1 ms in which a clone must show the state that it was cloned from.
const BEGUN_WITHIN: usize = 5000;

/// A clone that is being made.
pub struct Cloning {
    base: CloneBase,
    view: ReadPoint,
    state: PageImages,
    /// The MTRs and epochs that the origin's log had when cloning began, and what was sent until then.
    mtrs: Vec<ModelMtr>,
    opened: Vec<EpochHistory>,
    invariants: Invariants,
    /// The clone's slots so far, and those that are still to be shared.
    files: [Files; SLOTS],
    slots_left: Vec<Slot>,
    /// The end of a filler that the origin appended after the last slot. Its acknowledgement proves that no other
    /// process was the writer.
    proof: Option<Lsn>,
    _no_swaps: SwapsHeld,
}

impl Sim {
    /// Begins to clone a past state, or what a view shows.
    pub fn begin_clone(&self, which: usize) -> Passed {
        if self.is_clone || self.beyond_promise.get() || self.world.lock().atlas.is_beyond() {
            return Ok(());
        }
        let mut slot = self.running[which].borrow_mut();
        let idle = |r: &&mut Running| r.closing.is_none() && r.rewind.is_none() && r.cloning.is_none();
        let Some(running) = slot.as_mut().filter(idle) else { return Ok(()) };
        let Some((view, state)) = self.pick_state(running)? else { return Ok(()) };
        let (shared, id) = (&running.shared, self.world.lock().random.next());
        let Some(_no_swaps) = SwapsHeld::of(shared) else { return Ok(()) };
        let base = shared.beginning_now(uuid::Uuid::from_u64_pair(id, 1));
        let Some(first) = base.superblocks.first() else { return Ok(()) };
        let is_in = view.layers().is_some_and(|map| shared.is_in(&base, &map, view.lsn()));
        if base.superblocks.len() < WRITE_QUORUM || !is_in {
            return Ok(());
        }
        let (own, end) = (shared.epoch, base.end);
        let there = |m: &&ModelMtr| m.epoch < own && m.seen == Some(true) || m.epoch == own && m.end <= end;
        let (mtrs, opened) = {
            let model = self.model.borrow();
            (model.mtrs.iter().filter(there).cloned().collect(), model.opened.clone())
        };
        let invariants = self.world.lock().invariants.for_clone(first.geometry);
        self.world.lock().note(format_args!("p{} is cloned at {end}, as it was at {}", running.process, view.lsn()));
        let slots_left = base.superblocks.iter().map(|s| s.slot).collect();
        let files = Default::default();
        let cloning =
            Cloning { base, view, state, mtrs, opened, invariants, files, slots_left, proof: None, _no_swaps };
        running.cloning = Some(Box::new(cloning));
        Ok(())
    }

    /// Continues the clone that is being made.
    pub fn continue_clone(&self, running: &mut Running) -> Passed {
        if running.cloning.is_none() || !self.one_in(3) {
            return Ok(());
        }
        let Some(mut cloning) = running.cloning.take() else { return Ok(()) };
        let shared = running.shared.clone();
        if running.closing.is_some() || shared.tickets.is_over() {
            return Ok(());
        }
        if let Some(slot) = cloning.slots_left.pop() {
            if self.share(slot, shared.epoch, &mut cloning) {
                running.cloning = Some(cloning);
            }
            return Ok(());
        }
        let Some(proof) = cloning.proof else {
            cloning.proof = shared.appender.append_filler().ok();
            running.cloning = cloning.proof.map(|_| cloning);
            return Ok(());
        };
        match shared.tickets.status(proof) {
            CommitStatus::Waiting => running.cloning = Some(cloning),
            CommitStatus::Durable if cloning.base.is_held() && cloning.view.layers().is_some() => {
                self.run_clone(*cloning)?
            }
            _ => (),
        }
        Ok(())
    }

    /// Shares the segments of a slot as the engine does. False if the slot is unreachable or has no superblock of this
    /// epoch.
    fn share(&self, slot: Slot, epoch: u64, cloning: &mut Cloning) -> bool {
        let w = self.world.lock();
        let files = &w.files[slot.index()];
        if w.conditions[slot.index()].is_away() || !files.contains_key(&FileName::Epoch(epoch)) {
            return false;
        }
        let end = cloning.base.end.ceil(format::FRAME);
        for (name, file) in files {
            let Some(pg) = name.pg() else { continue };
            let Some(begin) = FileName::begin_of(pg, PG).filter(|begin| *begin < end) else { continue };
            let mut copy = file.clone();
            copy.truncate_at(end - begin);
            copy.flush();
            cloning.files[slot.index()].insert(*name, copy);
        }
        true
    }

    /// Runs the finished clone: opens it, injects faults, and checks that it recovers.
    fn run_clone(&self, cloning: Cloning) -> Passed {
        let (seed, now, wall_us, damaged) = {
            let mut w = self.world.lock();
            (w.random.next(), w.now, w.wall_us, w.atlas.damaged())
        };
        let mut clone = Sim::new(&Simulation::new(seed).mode(Mode::Atlas).cold(self.profile.codes));
        clone.is_clone = true;
        // Ranges that the origin freed are still to be punched.
        clone.profile.reclaims |= self.profile.reclaims;
        clone.profile.seals = self.profile.seals;
        clone.make_foreign()?;
        let there: SlotSet = cloning.base.superblocks.iter().map(|s| s.slot).collect();
        let blank = SlotSet::ALL.minus(there);
        let files = with_superblocks(seed, &cloning).map_err(|e| format!("cannot write a clone's superblocks: {e}"))?;
        {
            let mut w = clone.world.lock();
            (w.now, w.wall_us, w.invariants, w.files) = (now, wall_us, cloning.invariants, files);
            // The process that created the other volume.
            w.invariants.process_begins(true);
            // Damage of the origin's slots is damage of the clone's.
            damaged.iter().for_each(|slot| w.atlas.damage(slot));
            for slot in blank.iter() {
                w.blank.insert(slot);
                w.invariants.revoke_vote(slot);
                w.atlas.replace(slot, false);
            }
            let unavailable = w.unavailable();
            if !w.atlas.is_promised_to_write(unavailable) {
                return Ok(());
            }
        }
        let mut model = Model::default();
        (model.mtrs, model.opened) = (cloning.mtrs, cloning.opened);
        *clone.model.borrow_mut() = model;
        let begun = clone.open_clone(&cloning.view, cloning.state);
        if !begun.map_err(|what| format!("{what} (in a clone with seed {seed})"))? {
            return Ok(());
        }
        clone.world.lock().faults.begin();
        let result = (0..STEPS).try_for_each(|_| clone.step()).and_then(|()| clone.converge());
        result.map_err(|what| format!("{what} (in a clone with seed {seed}, after it was opened)"))?;
        let hash = clone.world.lock().hash;
        let mut w = self.world.lock();
        w.counts.clones += 1;
        w.note(format_args!("a clone lived: {hash:x}"));
        Ok(())
    }

    /// Opens the clone, rewinds it to the state that it was cloned from, and deletes all other states. False if the
    /// clone has freed records by then that only that state needs: the engine copies the volume in this case.
    fn open_clone(&self, view: &ReadPoint, state: PageImages) -> Result<bool, String> {
        let map = view.layers().ok_or("the view that is cloned was closed")?;
        self.open(0, false)?;
        {
            let mut slot = self.running[0].borrow_mut();
            let running = slot.as_mut().ok_or("L2: the clone does not open")?;
            let own = running.shared.as_own(&map, view.lsn());
            self.rewind(running, own, state.clone());
        }
        self.run_until("L2: the clone's rewind does not end", |running| running.rewind.is_none())?;
        let freed = |r: &Running| {
            let r = &r.shared;
            r.timeline.end().is_none() && r.cleaner.state().freed_bytes() > 0
        };
        if self.running[0].borrow().as_ref().is_some_and(freed) {
            return Ok(false);
        }
        let alone = |r: &Running| self.begin_checkpoint_with(r, RetentionChange::Alone(Window::default()));
        self.run_until("L2: no checkpoint begins in the clone", alone)?;
        let over = |r: &Running| r.shared.checkpointer.running().is_none();
        self.run_until("L2: the clone's checkpoint does not end", over)?;
        let slot = self.running[0].borrow();
        let running = slot.as_ref().ok_or("it ended")?;
        if !running.shared.timeline.retention().pins.is_empty() {
            return Err("the clone keeps past states of its origin".into());
        }
        for page in (0..30).map(PageId) {
            self.check_page(page, running.shared.read_newest(page), state.get(&page), "a clone's read")?;
        }
        Ok(true)
    }

    fn run_until(&self, what: &str, done: impl Fn(&Running) -> bool) -> Passed {
        for _ in 0..BEGUN_WITHIN {
            if self.running[0].borrow().as_ref().is_some_and(&done) {
                return Ok(());
            }
            self.disks_step(false);
            self.do_jobs();
            self.pass(Duration::from_millis(1));
            self.housekeep(0);
            self.poll_writer(0)?;
        }
        Err(what.into())
    }
}

/// The clone's slots with their claims and superblocks, as the engine writes them. The mark of an unfinished clone is
/// left out, because this one is opened like any volume.
fn with_superblocks(seed: u64, cloning: &Cloning) -> std::io::Result<Vec<Files>> {
    let world = Arc::new(Mutex::new(Disks::new(seed, false, Mode::Atlas, &[])));
    world.lock().files = cloning.files.to_vec();
    let process = world.lock().start_process();
    for superblock in &cloning.base.superblocks {
        let dir = SimDir { world: world.clone(), process, slot: superblock.slot };
        dir.create_new(FileName::Claim(superblock.number))?;
        superblock_io::write_super(&dir, &Superblock { unfinished: false, ..superblock.clone() })?;
    }
    let files = std::mem::take(&mut world.lock().files);
    Ok(files)
}
