//! The simulator: runs the engine in one thread under a seed, on simulated disks, and checks each answer against a
//! model.
//!
//! Disks tear, lose, delay and misdirect writes, rot, hang, vanish and get replaced; processes are killed, the power
//! fails, and other writers take over. Equal seeds give equal runs, to the byte and on every machine: compare
//! [`Report::hash`].
//!
//! [`Simulation`] tests the volume itself. [`Stage`] runs your own code on a simulated [`Volume`](crate::Volume), process
//! after process, under the same faults and alongside readers and other writers ([`Others`]); `examples/btree.rs` shows it.
//!
//! ```
//! use quorate::sim::{Mode, Simulation};
//!
//! let report = Simulation::new(7).steps(200).run().expect("no check fails");
//! assert_eq!(report.hash, Simulation::new(7).steps(200).run().expect("no check fails").hash);
//! // More faults than six copies can survive: operations may fail, but no answer may be wrong.
//! Simulation::new(7).steps(200).mode(Mode::Beyond).run().expect("no answer is wrong");
//! ```
//!
//! In the sources, `run` is the place to begin: it holds one run's state and chooses its steps. `world` has the
//! simulated disks, `invariants` the rules that are checked at every call, `counterexamples` the counterexample tests.

mod atlas;
mod bucket;
mod clients;
mod clones;
mod cold;
mod convergence;
#[cfg(test)]
mod counterexamples;
#[cfg(all(test, any(feature = "sqlite", feature = "mount")))]
mod databases;
mod dir;
mod fault_injection;
mod faults;
mod file;
#[cfg(test)]
mod forks;
mod fragments;
#[cfg(test)]
mod high_addresses;
mod invariants;
#[cfg(test)]
mod known_seeds;
mod late_mounts;
mod lost_files;
mod members;
mod memo;
mod model;
mod openers;
mod past_states;
mod process_limits;
mod profile;
mod random;
mod repair;
mod restores;
mod run;
#[cfg(test)]
mod scenario;
mod shrink;
#[cfg(test)]
mod side_files;
#[cfg(all(test, feature = "backup", target_env = "gnu"))]
mod sites;
mod stage;
#[cfg(all(test, feature = "backup"))]
mod standbys;
#[cfg(test)]
mod transactions;
mod world;

use crate::error::ErrorKind;
pub use atlas::Mode;
pub use bucket::{SimulatedStore, StoreCalls, StoreFaults};
pub use faults::Fault;
#[cfg(feature = "fuzzing")]
pub(crate) use stage::EmptyVolume;
pub use stage::{Others, Stage};

/// One simulated run: its seed, its length, and the faults that may strike.
pub type Simulation = Life;

/// One simulated run: its seed, its length, and the faults that may strike. Also called [`Simulation`].
#[derive(Clone, Debug)]
pub struct Life {
    seed: u64,
    steps: u64,
    mode: Mode,
    trace: bool,
    removed: Vec<u64>,
    begin: Option<u64>,
    cold: bool,
}

impl Life {
    /// The run of a seed, with 500 steps.
    pub fn new(seed: u64) -> Life {
        Life { seed, steps: 500, mode: Mode::Atlas, trace: false, removed: Vec::new(), begin: None, cold: false }
    }

    /// The number of steps under faults. After them no fault strikes, and the volume must recover completely.
    #[must_use]
    pub fn steps(mut self, steps: u64) -> Life {
        self.steps = steps;
        self
    }

    /// Whether faults stay within the limits that six copies can survive.
    #[must_use]
    pub fn mode(mut self, mode: Mode) -> Life {
        self.mode = mode;
        self
    }

    /// Lets the log begin at `address`, a multiple of 4 KiB, as if everything below had been written and reclaimed. The
    /// simulated disks are sparse, so that an address of 64 TiB costs no more than any other.
    #[must_use]
    pub fn begin_at(mut self, address: u64) -> Life {
        self.begin = Some(address);
        self
    }

    /// Whether writers keep [cold log in fragments](crate::Cold), and change its form now and then. Such runs are slower.
    #[must_use]
    pub fn cold(mut self, cold: bool) -> Life {
        self.cold = cold;
        self
    }

    /// Whether to keep a line for each event: see [`Report::trace`] and [`Failure::trace`].
    #[must_use]
    pub fn trace(mut self, trace: bool) -> Life {
        self.trace = trace;
        self
    }

    /// Leaves out the faults with these numbers: see [`Failure::faults`].
    #[must_use]
    pub fn without(mut self, faults: Vec<u64>) -> Life {
        self.removed = faults;
        self
    }

    /// The number of steps.
    pub fn length(&self) -> u64 {
        self.steps
    }

    /// The numbers of the faults that are left out.
    pub fn left_out(&self) -> &[u64] {
        &self.removed
    }

    /// Runs it.
    ///
    /// # Errors
    /// The first check that failed.
    pub fn run(&self) -> Result<Report, Box<Failure>> {
        run::run(self)
    }

    /// Shortens a failing run: leaves out steps and faults while a check still fails, with at most `runs` attempts.
    /// Returns the shorter run and its failure, or none if this run does not fail.
    pub fn shrink(&self, runs: usize) -> Option<(Life, Box<Failure>)> {
        shrink::shrink(self, runs)
    }
}

/// The result of a run in which no check failed.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// A hash of all events.
    pub hash: u64,
    /// The number of steps that were taken.
    pub steps: u64,
    /// Numbers of opens, commits, reads and other operations, each with its name.
    pub counts: Vec<(&'static str, u64)>,
    /// How often each fault struck.
    pub faults: Vec<(Fault, u64)>,
    /// A line for each event, if [`Life::trace`] was set.
    pub trace: Vec<String>,
}

/// A check that failed. The same seed fails again.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Failure {
    /// The seed.
    pub seed: u64,
    /// The failed check.
    pub what: String,
    /// The step in which it failed.
    pub step: u64,
    /// The number of faults that were chosen until then. They are numbered from 0: see [`Life::without`].
    pub faults: u64,
    /// A line for each event, if [`Life::trace`] was set.
    pub trace: Vec<String>,
}

impl Failure {
    /// Always [`ErrorKind::Other`].
    pub fn kind(&self) -> ErrorKind {
        ErrorKind::Other
    }
}

/// Whether tests try all of their cases.
#[cfg(test)]
pub(crate) fn is_long() -> bool {
    std::env::var_os("QUORATE_LONG").is_some()
}

/// How many runs a test makes: a quarter, or `all` of them.
#[cfg(test)]
pub(crate) fn runs(all: u64) -> u64 {
    if is_long() { all } else { all / 4 }
}
