//! One simulated run: its state, and the choice of its next step. The steps are in `clients`, `openers`,
//! `fault_injection`, `past_states` and `repair`; the end of the run, without faults, is in `convergence`.

use crate::base::locks::Mutex;
use crate::base::lsn::{Lsn, PageId, format};
use crate::config::options::Options;
use crate::engine::log::ring;
use crate::engine::page::views::ReadPoint;
use crate::engine::recovery::open::Opened;
use crate::engine::slot::earlier_writes::EarlierWriters;
use crate::engine::writer::Writer;
use crate::engine::writer::append::prepare::PreparedMtr;
use crate::engine::writer::clock::VolumeClock;
use crate::engine::writer::lifecycle::close::Closing;
use crate::engine::writer::tickets::EndReason;
use crate::error::OpenError;
use crate::sim::clones::Cloning;
use crate::sim::dir::do_job;
use crate::sim::faults::Fault;
use crate::sim::model::{Image, Model, PageImages};
use crate::sim::openers::KeptReader;
use crate::sim::past_states::RewindInProgress;
use crate::sim::profile::{Profile, StepKind};
use crate::sim::world::{Counts, Disks, Files, World};
use crate::sim::{Failure, Mode, Report, Simulation};
use crate::volume::commit::PageCommit;
use crate::volume::mtr::Mtr;
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

pub const PAGE: usize = 4096;
pub const PG: u64 = 64 << 20;
/// From this address on a writer may write into the log's second extent.
pub const EXTENT_EDGE: Lsn = Lsn(format::EXTENT - format::LAL);
/// Addresses at which a log may begin to find arithmetic errors, all of them ends of protection groups: 64 TiB; where a
/// segment's number gets a ninth digit; where a sum, or a signed number, would no longer hold an address; near the last
/// address that users get.
pub const HIGH_ADDRESSES: [u64; 6] = [PG, 1 << 46, (1 << 32) * PG, 1 << 62, 1 << 63, format::LOG_END - 4096 * PG];

/// Success, or the text of the check that failed.
pub type Passed<T = ()> = Result<T, String>;

/// Runs a simulation from the creation of its volume to its last clean close.
pub fn run(simulation: &Simulation) -> Result<Report, Box<Failure>> {
    ring::kept::begin();
    let sim = Sim::new(simulation);
    let result = sim.run(simulation.steps);
    let mut world = sim.world.lock();
    let trace = world.trace.take().unwrap_or_default();
    match result {
        Ok(steps) => Ok(Report {
            seed: simulation.seed,
            hash: world.hash,
            steps,
            counts: counted(&world.counts),
            faults: Fault::ALL.map(|f| (f, world.faults.struck(f))).to_vec(),
            trace,
        }),
        Err(what) => {
            let (step, faults) = (sim.step.get(), world.faults.numbered());
            Err(Box::new(Failure { seed: simulation.seed, what, step, faults, trace }))
        }
    }
}

/// The state of one run. Other modules add its steps.
pub struct Sim {
    pub world: World,
    pub model: RefCell<Model>,
    /// The newest writer first, then the ones that it has overtaken: one, or two in a run of a `Stage`.
    pub running: [RefCell<Option<Running>>; 3],
    pub profile: Profile,
    /// The address at which the log is to begin, if it was given.
    pub begin: Option<Lsn>,
    /// The number of openers under way.
    pub opening: Cell<u8>,
    /// Another opener came between the calls of one, so that either may lose the race.
    pub raced: Cell<bool>,
    /// In a run of a `Stage`: the racing opener, which has no model and whose result its user gets.
    pub racing_opener: RefCell<RacingOpener>,
    /// No fault strikes any more, and everything must recover.
    pub faults_over: Cell<bool>,
    /// An open met more bad slots than the promise allows. From then on outcomes may change.
    pub beyond_promise: Cell<bool>,
    /// A check that failed between two calls of an opener.
    pub failure: RefCell<Option<String>>,
    /// The scrub that was requested last: its process, the atlas's damage count then, and VDL's group.
    pub scrubbed: Cell<Option<((usize, u64), Lsn)>>,
    /// A reader that stays open while the run goes on.
    pub kept_reader: RefCell<Option<KeptReader>>,
    pub member: RefCell<Option<crate::sim::members::SimMember>>,
    /// This run is that of a clone.
    pub is_clone: bool,
    /// The slots of another volume, for [`Fault::Foreign`].
    pub foreign: RefCell<Vec<Files>>,
    step: Cell<u64>,
}

/// The number of epochs that manifests remember. It is small because runs are short.
pub const EPOCHS_TOLD: usize = 4;

impl Sim {
    pub fn new(simulation: &Simulation) -> Sim {
        let mut disks = Disks::new(simulation.seed, simulation.trace, simulation.mode, &simulation.removed);
        let mut profile = Profile::new(&mut disks.random);
        // Half of the runs with rewinds also reclaim, to check that nothing is freed that a past state needs.
        profile.rewinds = simulation.seed % 5 == 3;
        profile.reclaims |= simulation.seed % 10 == 3;
        (profile.packs, profile.seals) = (simulation.seed % 11 == 4, simulation.seed % 7 == 2);
        profile.staggers = simulation.seed % 13 == 9;
        profile.small_blocks = simulation.seed % 19 >= 15;
        profile.commits_nothing = simulation.seed % 17 < 4;
        profile.follows = simulation.seed % 23 == 20 && simulation.mode != Mode::Restores;
        profile.codes = simulation.cold;
        profile.reclaims |= simulation.cold && simulation.seed % 4 == 1;
        if simulation.mode == Mode::Restores {
            // Two openers at once, and past states, are left to the other runs.
            (profile.races, profile.rewinds) = (false, false);
        }
        Sim {
            world: Arc::new(Mutex::new(disks)),
            model: RefCell::new(Model::default()),
            running: [const { RefCell::new(None) }; 3],
            profile,
            begin: simulation.begin.map(Lsn),
            opening: Cell::new(0),
            raced: Cell::new(false),
            racing_opener: RefCell::default(),
            faults_over: Cell::new(false),
            beyond_promise: Cell::new(false),
            failure: RefCell::new(None),
            scrubbed: Cell::new(None),
            kept_reader: RefCell::default(),
            member: RefCell::default(),
            is_clone: false,
            foreign: RefCell::default(),
            step: Cell::new(0),
        }
    }

    pub fn set_step(&self, step: u64) {
        self.step.set(step);
    }

    pub fn below(&self, n: usize) -> usize {
        self.world.lock().random.below(n)
    }

    pub fn one_in(&self, n: usize) -> bool {
        self.below(n) == 0
    }

    /// Whether the fault that the run has chosen happens: it does unless it is left out.
    pub fn happens(&self, fault: Fault) -> bool {
        self.world.lock().faults.happens(fault)
    }

    pub fn options(reclaims: bool, runs: bool) -> Options {
        let mut options = Options::default().page_size(PAGE as u32).pg_size(PG).cache_bytes(64 * PAGE as u64);
        options.checkpoint_bytes = 256 << 10;
        options.merge_after = Duration::from_millis(300);
        // Runs are short, so that space is reclaimed by frames instead of extents.
        (options.reclaim, options.reclaim_unit, options.reclaim_readers) = (reclaims, format::FRAME, 1);
        options.epochs_told = EPOCHS_TOLD;
        // Either all changed leaves are written or runs alone, because a leaf of so few pages saves nothing.
        options.view_time = Duration::MAX;
        options.zero_chunk = 16 << 10;
        options.checks_overwrites = true;
        // The values of the scripts would pack to nothing, and fill no frame.
        options.pack = Some(false);
        options.leaves_share = if runs { 64 } else { 4 };
        options
    }

    fn run(&self, steps: u64) -> Result<u64, String> {
        if self.world.lock().atlas.has_restores() {
            return self.run_with_restores(steps);
        }
        self.create()?;
        self.world.lock().faults.begin();
        for n in 0..steps {
            self.step.set(n);
            self.step()?;
            if self.profile.follows && self.one_in(6) {
                self.member_step()?;
            }
        }
        self.member_leaves();
        self.converge()?;
        Ok(steps)
    }

    /// Lets time pass.
    pub fn pass(&self, time: Duration) {
        self.world.lock().now += time;
    }

    /// Takes one step of the run, under faults.
    pub fn step(&self) -> Passed {
        let which = self.below(2);
        self.mount_late();
        self.meet_limit(0);
        if self.profile.codes && self.one_in(25) {
            self.cold_step()?;
            self.poll_writer(0)?;
        }
        let has_writer = self.running[0].borrow().is_some();
        if self.profile.rewinds && self.one_in(10) {
            self.past_state_step(which)?;
        }
        if self.profile.commits_nothing && self.one_in(8) {
            self.commit_nothing(which);
        }
        let step = self.profile.next(&mut self.world.lock().random);
        match step {
            StepKind::Job => self.job_step(),
            StepKind::Reserve => self.reserve(which)?,
            StepKind::Publish => self.publish(which),
            StepKind::Time => {
                let ms = [1, 5, 50, 400][self.below(4)];
                self.pass(Duration::from_millis(ms));
                self.housekeep(which);
            }
            StepKind::Read => self.read(which)?,
            StepKind::TakeView => self.take_view(which),
            StepKind::ReadView if self.one_in(4) => self.check_kept_reader()?,
            StepKind::ReadView => self.read_view(which)?,
            StepKind::SlotCondition => self.change_slot_condition(),
            StepKind::Kill if has_writer => self.kill_one(which),
            StepKind::PowerCut => self.power_cut(),
            StepKind::Close if has_writer => self.begin_close(),
            StepKind::ReadOnly if self.one_in(2) => self.check_kept_reader()?,
            StepKind::ReadOnly => self.read_only()?,
            StepKind::TakeOver if has_writer => self.take_over()?,
            StepKind::Damage => self.inject_damage(),
            StepKind::Scrub if self.profile.undisturbed_scrubs => self.scrub_undisturbed()?,
            StepKind::Scrub => self.scrub()?,
            // A reader sometimes sees what a dead process left before the next writer cleans it up.
            StepKind::Open if !has_writer && self.one_in(6) => self.read_only()?,
            StepKind::Open | StepKind::Kill | StepKind::Close | StepKind::TakeOver if !has_writer => {
                self.lose_file();
                self.restart_without_disks();
                self.open(0, false)?;
            }
            _ => self.disks_step(true),
        }
        self.poll_writer(0)?;
        self.poll_writer(1)?;
        match self.failure.borrow_mut().take() {
            Some(what) => Err(what),
            None => Ok(()),
        }
    }

    /// Lets the run go on between two calls of an opener: the overtaken writer works, and another opener may come.
    pub fn meanwhile(&self) {
        let openers = self.opening.get();
        if openers == 0 {
            return;
        }
        self.mount_late();
        for _ in 0..self.below(4) {
            match self.below(10) {
                0..4 => self.disks_step(true),
                4..6 => self.job_step(),
                6 => self.publish(1),
                7 => self.keep_failure(self.reserve(1)),
                8 => self.housekeep(1),
                _ => self.pass(Duration::from_millis(1)),
            }
            self.keep_failure(self.poll_writer(1));
        }
        if openers == 1 && self.racing_opener_comes() {
            self.raced.set(true);
            let in_stage = !matches!(*self.racing_opener.borrow(), RacingOpener::Modelled);
            if !in_stage {
                return self.keep_failure(self.open(1, true));
            }
            match self.attempt(true) {
                Ok(opened) => *self.racing_opener.borrow_mut() = RacingOpener::Came(Box::new(opened)),
                Err(what) => self.keep_failure(Err(what)),
            }
        }
    }

    fn racing_opener_comes(&self) -> bool {
        let free = match &*self.racing_opener.borrow() {
            RacingOpener::Modelled => self.running[1].borrow().is_none(),
            RacingOpener::Nobody => true,
            RacingOpener::Called => return self.one_in(30),
            RacingOpener::Came(_) => false,
        };
        free && self.profile.races && !self.faults_over.get() && self.one_in(60) && self.happens(Fault::Race)
    }

    pub fn keep_failure(&self, result: Passed) {
        if let Err(what) = result {
            self.failure.borrow_mut().get_or_insert(what);
        }
    }

    /// Lets a write in flight land.
    pub fn disks_step(&self, faults: bool) {
        self.world.lock().land_one(faults);
    }

    pub fn job_step(&self) {
        let which = self.below(2);
        let process = self.running[which].borrow().as_ref().map(|r| r.process);
        if let Some(process) = process {
            do_job(&self.world, process);
        }
    }

    /// Gives a writer its completions and checks its acknowledgements. A writer whose process is dead is removed.
    pub fn poll_writer(&self, which: usize) -> Passed {
        let verdict = self.world.lock().invariants.take_violation();
        if let Some(what) = verdict {
            return Err(what);
        }
        let mut slot = self.running[which].borrow_mut();
        let Some(running) = slot.as_mut() else { return Ok(()) };
        self.record_rewind(running);
        if !self.world.lock().is_alive(running.process) {
            end_writer(slot.take());
            return Ok(());
        }
        running.shared.poll();
        self.continue_rewind(running)?;
        self.continue_clone(running)?;
        if !self.world.lock().is_alive(running.process) {
            return Ok(());
        }
        if self.profile.rewinds {
            self.check_snapshots(running)?;
        }
        self.check_empty_commit(running)?;
        self.check_acknowledgements(running)?;
        self.check_stall(running)?;
        let (used, memory_max) = running.shared.memory();
        if used > memory_max {
            return Err(format!("memory: {used} bytes are used, and {memory_max} are promised"));
        }
        if let Some(closing) = &mut running.closing
            && let Some(result) = closing.step(&running.shared)
        {
            let mut w = self.world.lock();
            w.note(format_args!("p{} closes: {result:?}", running.process));
            w.counts.clean_closes += u64::from(result.is_ok());
            drop(w);
            running.shared.tickets.end(EndReason::Closed);
            let process = running.process;
            end_writer(slot.take());
            self.world.lock().kill(process);
        }
        Ok(())
    }

    /// Checks the commits that the writer acknowledges now, and tells the model.
    fn check_acknowledgements(&self, running: &mut Running) -> Passed {
        let vdl = running.shared.tickets.vdl();
        let mut model = self.model.borrow_mut();
        while let Some(&index) = running.mtrs.get(running.acknowledged)
            && model.mtrs[index].end <= vdl
        {
            if running.reserved.iter().any(|h| h.index == index) {
                return Err("C39: VDL passed an MTR that is not published".into());
            }
            let (end, fenced) = (model.mtrs[index].end, self.world.lock().fenced_vcl(running.process));
            if end > fenced {
                return Err(format!(
                    "I2: commits are acknowledged up to {end}, but a fence check was clear only for {fenced}"
                ));
            }
            let acknowledged = model.acknowledge(index);
            if !self.beyond_promise.get() {
                acknowledged?;
            }
            running.acknowledged += 1;
            self.world.lock().counts.acknowledged += 1;
        }
        Ok(())
    }

    /// Checks that a writer that gave up was stalled for long enough.
    fn check_stall(&self, running: &mut Running) -> Passed {
        if let Some(EndReason::Stalled(why)) = running.shared.tickets.ended()
            && !std::mem::replace(&mut running.stalled, true)
        {
            let (ran_for, run_time_max) =
                (self.world.lock().time_without_progress(running.process), running.shared.options.stall_max);
            if ran_for < run_time_max {
                return Err(format!(
                    "C43: a writer gave up after a stall of {run_time_max:?}, but had run for only {ran_for:?}: {why}"
                ));
            }
        }
        Ok(())
    }

    /// Does the work of the writer's background thread.
    pub fn housekeep(&self, which: usize) {
        if let Some(running) = self.running[which].borrow_mut().as_mut() {
            let before = running.shared.reads.pages.map().generation;
            let had_merge = running.shared.tail_merge.is_pending();
            let asked = self.profile.reclaims && self.one_in(3);
            if asked {
                running.shared.ask_for_space();
            }
            running.shared.housekeep();
            self.record_rewind(running);
            let mut w = self.world.lock();
            w.counts.merges += u64::from(had_merge && !running.shared.tail_merge.is_pending());
            w.counts.checkpoints += u64::from(running.shared.reads.pages.map().generation > before);
        }
    }
}

/// A process that has the volume open for writing, with what it must show.
pub struct Running {
    pub process: usize,
    pub shared: Arc<Writer>,
    pub reserved: Vec<ReservedMtr>,
    pub closing: Option<Closing>,
    pub views: Vec<(ReadPoint, PageImages)>,
    /// The state that it showed when it was opened.
    pub base: PageImages,
    /// Its own MTRs in the order of their addresses, as indexes into the model.
    pub mtrs: Vec<usize>,
    /// The state after all MTRs that it reserved.
    pub newest: PageImages,
    /// The number of its MTRs that are acknowledged.
    pub acknowledged: usize,
    /// It turned read-only after a stall, and that was checked.
    pub stalled: bool,
    /// A commit without changes that a client waits for, and the number of fence checks that had begun before it.
    pub empty: Option<(PageCommit, u64)>,
    /// The rewind that is under way.
    pub rewind: Option<RewindInProgress>,
    /// The clone that is being made of it.
    pub cloning: Option<Box<Cloning>>,
}

impl Running {
    /// The state that the writer must show at an address.
    pub fn state_at(&self, model: &Model, lsn: Lsn) -> PageImages {
        let mut state = self.base.clone();
        let below = self.mtrs.iter().map(|i| &model.mtrs[*i]).take_while(|m| m.end <= lsn);
        below.flat_map(|m| &m.effects).for_each(|e| e.apply(&mut state));
        state
    }

    /// One page of that state.
    pub fn page_at(&self, model: &Model, page: PageId, lsn: Lsn) -> Option<Image> {
        let below = self.mtrs.iter().map(|i| &model.mtrs[*i]).take_while(|m| m.end <= lsn);
        let effects = below.flat_map(|m| &m.effects).filter(|e| e.touches(page));
        let mut state: PageImages =
            self.base.get_key_value(&page).map(|(page, image)| (*page, image.clone())).into_iter().collect();
        effects.for_each(|e| e.apply(&mut state));
        state.remove(&page)
    }
}

/// An MTR that has its addresses and is not published yet.
pub struct ReservedMtr {
    pub prepared: PreparedMtr,
    pub mtr: Mtr,
    pub index: usize,
}

/// Drops a writer whose process has ended. Its handles must not write any more, and its MTRs are never published.
pub fn end_writer(running: Option<Running>) {
    if let Some(running) = running {
        drop(running.views);
        running.shared.reads.closed.store(true, Ordering::SeqCst);
        running.shared.tickets.end(EndReason::Closed);
    }
}

/// The result of an attempt to open for writing: the opened volume and its process, or the error.
pub type Attempt = Result<(Opened, usize), OpenError>;

/// A second opener that races with the first, between two of its calls.
#[derive(Default)]
pub enum RacingOpener {
    /// In a run of the simulator: it becomes a writer with a model, like any other.
    #[default]
    Modelled,
    /// In a run of a [`Stage`](crate::sim::Stage): there is none yet, and one may come.
    Nobody,
    /// One is to come.
    Called,
    Came(Box<Attempt>),
}

/// The simulated clocks.
pub struct SimClock(pub World);

/// The writers before a process.
pub struct SimEarlier {
    pub world: World,
    pub process: usize,
}

impl EarlierWriters for SimEarlier {
    fn are_gone(&self) -> bool {
        self.world.lock().is_alone(self.process)
    }

    fn have_no_writes(&self) -> bool {
        let world = self.world.lock();
        world.is_alone(self.process) && world.in_flight.iter().all(|f| f.process == self.process)
    }
}

impl VolumeClock for SimClock {
    fn now(&self) -> Duration {
        self.0.lock().now
    }

    fn wall_us(&self) -> u64 {
        let w = self.0.lock();
        w.wall_us + w.now.as_micros() as u64
    }
}

/// The numbers of a report with their names, which must not change.
fn counted(c: &Counts) -> Vec<(&'static str, u64)> {
    vec![
        ("opens", c.opens),
        ("opens refused", c.refused),
        ("read-only opens", c.readers),
        ("clean closes", c.clean_closes),
        ("commits", c.commits),
        ("acknowledged", c.acknowledged),
        ("checkpoints", c.checkpoints),
        ("merges", c.merges),
        ("found whole", c.found_whole),
        ("reads", c.reads),
        ("reads refused", c.lost_reads),
        ("writes landed", c.landed),
        ("zeroed ahead", c.zeroed),
        ("punches", c.punched),
        ("of the own epoch", c.punched_own),
        ("groups removed", c.groups_removed),
        ("unpunched", c.unpunched),
        ("read points gone", c.read_points_gone),
        ("states looked at", c.states),
        ("rewinds", c.rewinds),
        ("clones", c.clones),
        ("swaps to fragments", c.swaps),
        ("swaps to copies", c.swaps_back),
        ("fragments freed", c.fragments_freed),
    ]
}

#[cfg(test)]
mod tests {
    use crate::sim::{Fault, Mode, Simulation, runs};

    fn variable(name: &str, or: u64) -> u64 {
        std::env::var(name).ok().and_then(|s| s.parse().ok()).unwrap_or(or)
    }

    #[test]
    fn equal_seeds_give_equal_runs() {
        let hash = |seed| Simulation::new(seed).steps(300).run().map(|r| r.hash).map_err(|f| f.what);
        assert_eq!(hash(7), hash(7));
    }

    #[test]
    fn files_vanish_disks_come_late_and_processes_meet_limits() {
        let run = |seed| Simulation::new(seed).run().unwrap_or_else(|f| panic!("seed {seed}: {}", f.what));
        let struck: Vec<_> = (0..12).flat_map(|seed| run(seed).faults).collect();
        for fault in [Fault::LostFile, Fault::LateMount, Fault::Limit] {
            let times: u64 = struck.iter().filter(|(f, _)| *f == fault).map(|(_, times)| times).sum();
            assert!(times > 0, "{fault:?} never struck");
        }
    }

    #[test]
    fn no_check_fails_in_many_runs() {
        for seed in variable("SIM_FROM", 0)..variable("SIM_TO", runs(100)) {
            if let Err(f) = Simulation::new(seed).steps(variable("SIM_STEPS", 500)).run() {
                panic!("seed {seed}: {}", f.what);
            }
        }
    }

    #[test]
    fn no_answer_is_wrong_beyond_the_promise() {
        for seed in variable("SIM_FROM", 0)..variable("SIM_TO", runs(50)) {
            if let Err(f) = Simulation::new(seed).mode(Mode::Beyond).run() {
                panic!("seed {seed}: {}", f.what);
            }
        }
    }
}
