//! The simulation behind a stage: its steps and its processes. It also judges whether a fault explains the error that a
//! process returned.

use super::Stage;
use crate::Volume;
use crate::base::lsn::SLOTS;
use crate::config::options::Options;
use crate::engine::format::superblock::Geometry;
use crate::engine::writer::tickets::EndReason;
use crate::error::{CloseError, HistoryError, OpenError, ReadError, WriteError};
use crate::sim::dir::do_job;
use crate::sim::faults::Fault;
use crate::sim::run::{Attempt, RacingOpener, Running, Sim};
use crate::sim::world::SlotCondition;
use crate::sim::{Failure, Report};
use crate::store::error::StoreError;
use std::error::Error;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The simulated disks and processes of one run, and how far it has come.
pub struct Scene {
    pub sim: Sim,
    pub options: Options,
    pub steps: u64,
    pub processes: u64,
    /// Writers that took over through [`Others`](super::Others).
    pub overtakers: u64,
    /// Volumes that the present process has opened through `Others`, the youngest last.
    pub opened: Vec<Volume>,
    /// The processes of its readers.
    pub readers: Vec<usize>,
    /// A promise that the volume broke while a process waited.
    pub broken: Option<String>,
}

impl Scene {
    pub fn new(stage: &Stage) -> Scene {
        let mut sim = Sim::new(&stage.life);
        sim.profile.seals = false;
        let mut options = stage.options.clone();
        options.checkpoint_bytes = options.checkpoint_bytes.min(256 << 10);
        options.merge_after = Duration::from_millis(300);
        options.checks_overwrites = true;
        *sim.racing_opener.borrow_mut() = RacingOpener::Nobody;
        let (opened, readers) = (Vec::new(), Vec::new());
        Scene { sim, options, steps: 0, processes: 0, overtakers: 0, opened, readers, broken: None }
    }

    pub fn geometry(&self) -> Geometry {
        let mut w = self.sim.world.lock();
        let (high, low) = (w.random.next(), w.random.next());
        let id = uuid::Uuid::from_u128(u128::from(high) << 64 | u128::from(low));
        let Options { page_size, pg_size, .. } = self.options;
        Geometry { volume: id, log: id, page_size, block_size: self.sim.profile.block_size(), pg_size, is_fork: false }
    }

    /// One event: a write becomes durable, a worker does a job, time passes, or a fault strikes.
    pub fn step(&mut self) {
        self.steps += 1;
        if std::thread::panicking() {
            return self.clear();
        }
        let (sim, peace) = (&self.sim, self.sim.faults_over.get());
        sim.mount_late();
        sim.meet_limit(0);
        match sim.below(1000) {
            // Time passes if nothing else can happen.
            0..500 if self.lands() || self.works() => (),
            500..750 if self.works() || self.lands() => (),
            0..750 => self.pass(10),
            // Without faults time must not outrun the work, because a close has a time limit.
            750..800 => self.pass(if peace { 1 } else { [1, 5, 50, 400][sim.below(4)] }),
            800..812 => sim.change_slot_condition(),
            812..816 => sim.inject_damage(),
            816 | 817 if !peace => (0..sim.running.len()).for_each(|which| sim.kill_one(which)),
            818 => sim.power_cut(),
            819 => self.take_over(),
            _ => _ = self.lands(),
        }
        self.tend();
    }

    /// Lets one write become durable. False if none can now.
    fn lands(&self) -> bool {
        self.sim.world.lock().land_one(true).is_some()
    }

    /// Lets a slot's worker do one job. False if there is none.
    fn works(&self) -> bool {
        let of = |which: usize| self.sim.running[which].borrow().as_ref().map(|r| r.process);
        (0..self.sim.running.len()).filter_map(of).any(|process| do_job(&self.sim.world, process))
    }

    fn pass(&self, ms: u64) {
        self.sim.pass(Duration::from_millis(ms));
        self.housekeep();
    }

    fn housekeep(&self) {
        (0..self.sim.running.len()).for_each(|which| self.sim.housekeep(which));
    }

    /// Handles completions, and tells killed processes of their end, so that each of their calls gives an error.
    pub fn tend(&mut self) {
        for which in 0..self.sim.running.len() {
            let dead = {
                let running = self.sim.running[which].borrow();
                let w = self.sim.world.lock();
                running.as_ref().filter(|r| !w.is_alive(r.process)).map(|r| r.shared.clone())
            };
            if let Some(shared) = dead {
                shared.reads.closed.store(true, Ordering::SeqCst);
                shared.tickets.end(EndReason::Stalled("the process was killed".into()));
            }
            let found = self.sim.poll_writer(which).err().or_else(|| self.sim.failure.borrow_mut().take());
            if let Some(what) = found {
                self.broken.get_or_insert(what);
                return self.clear();
            }
        }
    }

    /// Another process opens the volume and is killed at once: the present one must notice.
    fn take_over(&mut self) {
        let young = self.sim.running[0].borrow().is_some();
        if !young || !self.sim.happens(Fault::TakeOver) {
            return;
        }
        self.make_room();
        match self.open() {
            Ok(Ok((_, process))) => self.sim.world.lock().kill(process),
            Ok(Err(_)) => (),
            Err(what) => _ = self.broken.get_or_insert(what),
        }
        self.nobody_came();
    }

    /// Makes place for a younger writer. The oldest of three is killed.
    pub fn make_room(&self) {
        let running = &self.sim.running;
        if let Some(oldest) = running[2].borrow().as_ref() {
            self.sim.world.lock().kill(oldest.process);
        }
        self.sim.poll_writer(2).unwrap_or_else(|what| self.sim.keep_failure(Err(what)));
        running[2].swap(&running[1]);
        running[1].swap(&running[0]);
    }

    /// Undoes `make_room` after an open that failed.
    pub fn nobody_came(&self) {
        let running = &self.sim.running;
        running[0].swap(&running[1]);
        running[1].swap(&running[2]);
    }

    /// One attempt to open for writing. A rival that opens at the same time is killed afterwards.
    pub fn open(&mut self) -> Result<Attempt, String> {
        self.sim.lose_file();
        self.sim.restart_without_disks();
        let opened = self.sim.attempt(true);
        if let RacingOpener::Came(rival) = self.sim.racing_opener.replace(RacingOpener::Nobody)
            && let Ok((_, process)) = *rival
        {
            self.sim.world.lock().kill(process);
        }
        opened
    }

    /// Whether a fault explains what a process returned. If none does, the error is a failure.
    pub fn judge(&self, result: Result<(), Box<dyn Error>>) -> Result<(), String> {
        let Err(e) = result else { return Ok(()) };
        let runs = |r: &Running| matches!(r.shared.tickets.ended(), None | Some(EndReason::Closed));
        let gone = !self.sim.running[0].borrow().as_ref().is_some_and(runs);
        let overtaken = self.sim.running[1].borrow().is_some();
        let explained = match find(&*e) {
            Some(_) if gone => true,
            // The stage has judged the open already.
            Some(Own::Open) => true,
            // The error of an overtaken writer.
            Some(Own::Write(WriteError::ReadOnly(_) | WriteError::Closed) | Own::Close | Own::Late) if overtaken => {
                true
            }
            // Errors that a user must expect while slots fail and rejoin.
            Some(Own::Write(WriteError::OutOfSpace { .. } | WriteError::ReadOnly(_)) | Own::Close) => {
                !self.sim.faults_over.get()
            }
            Some(Own::Read(ReadError::Lost { .. })) => !self.sim.promised(),
            _ => false,
        };
        if explained { Ok(()) } else { Err(e.to_string()) }
    }

    /// Ends the faults.
    pub fn end_faults(&mut self) {
        let mut w = self.sim.world.lock();
        w.conditions = [SlotCondition::Fair; SLOTS];
        w.faults.end();
        // Only with random choices is everything repaired in bounded time.
        w.random.give(&[]);
        w.atlas.forget_failed_calls();
        w.cancel_pending_faults();
        w.note(format_args!("the faults are over"));
        self.sim.faults_over.set(true);
    }

    /// Kills all processes.
    pub fn clear(&mut self) {
        for running in &self.sim.running {
            if let Some(running) = running.borrow_mut().take() {
                self.sim.world.lock().kill(running.process);
                running.shared.reads.closed.store(true, Ordering::SeqCst);
                running.shared.tickets.end(EndReason::Closed);
            }
        }
        self.readers.drain(..).for_each(|reader| self.sim.world.lock().kill(reader));
    }

    pub fn report(&self, seed: u64) -> Report {
        let mut w = self.sim.world.lock();
        // The hash covers the final contents of the disks, too.
        let is_hashed = w.is_hashed;
        for slot in (0..SLOTS).filter(|_| is_hashed) {
            let sums: Vec<String> = w.files[slot]
                .iter()
                .map(|(name, file)| format!("{name} {:?}", file.read(0, usize::MAX).map(|b| crc32fast::hash(&b))))
                .collect();
            sums.into_iter().for_each(|sum| w.note(format_args!("slot {slot}: {sum}")));
        }
        let c = &w.counts;
        let counts = vec![
            ("processes", self.processes),
            ("opens", c.opens),
            ("opens refused", c.refused),
            ("read-only opens", c.readers),
            ("take-overs", self.overtakers),
            ("checkpoints", c.checkpoints),
            ("merges", c.merges),
            ("writes landed", c.landed),
        ];
        let faults = Fault::ALL.map(|f| (f, w.faults.struck(f))).to_vec();
        Report { seed, hash: w.hash, steps: self.steps, counts, faults, trace: w.trace.take().unwrap_or_default() }
    }

    pub fn failure(&self, seed: u64, what: String) -> Failure {
        let mut w = self.sim.world.lock();
        let faults = w.faults.numbered();
        Failure { seed, what, step: self.steps, faults, trace: w.trace.take().unwrap_or_default() }
    }
}

/// An error of this crate.
enum Own<'a> {
    Write(&'a WriteError),
    Read(&'a ReadError),
    Open,
    Close,
    /// A change of the history that may still take effect.
    Late,
}

/// The error of this crate that `e` is or comes from.
fn find<'a>(e: &'a (dyn Error + 'static)) -> Option<Own<'a>> {
    if let Some(e) = e.downcast_ref() {
        return Some(match e {
            WriteError::Read(e) => Own::Read(e),
            e => Own::Write(e),
        });
    }
    if let Some(e) = e.downcast_ref() {
        return Some(match e {
            ReadError::Mtr(e) => Own::Write(e),
            e => Own::Read(e),
        });
    }
    if let Some(e) = e.downcast_ref() {
        return match e {
            StoreError::Write(e) => find(e),
            StoreError::Read(e) => find(e),
            StoreError::Open(_) => Some(Own::Open),
            StoreError::Close(_) => Some(Own::Close),
            StoreError::History(e) => find(e),
            StoreError::JournalLost(e) => find(&**e),
            _ => None,
        };
    }
    if let Some(e) = e.downcast_ref() {
        return match e {
            HistoryError::Read(e) => find(e),
            HistoryError::Write(e) => find(e),
            HistoryError::Late(_) => Some(Own::Late),
            _ => None,
        };
    }
    if e.is::<CloseError>() {
        return Some(Own::Close);
    }
    if e.is::<OpenError>() {
        return Some(Own::Open);
    }
    // The `source` of an I/O error skips the error that it wraps.
    let inner = e.downcast_ref::<std::io::Error>().and_then(|e| e.get_ref());
    match inner {
        Some(inner) => find(inner),
        None => e.source().and_then(find),
    }
}
