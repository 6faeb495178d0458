//! The command `sim`: runs simulated volumes under many seeds. For a seed that fails it prints the shortest command that
//! repeats the failure.

use crate::cli_error::CliError;
use crate::context::{Context, outln};
use crate::help::examples;
use crate::input::parse;
use quorate::sim::{Failure, Fault, Life, Mode, Report};
use std::collections::BTreeMap;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The most runs that are made to shorten a failing one.
const SHRINK_RUNS: usize = 400;
/// After this many failures no run is begun.
const FAILURES_MAX: usize = 10;

/// The runs that are to be done.
pub struct SimPlan {
    pub seeds: Range<u64>,
    /// Begin no run after this time.
    pub time: Option<Duration>,
    /// Operations of each run.
    pub steps: u64,
    /// Inject more faults than six copies can survive.
    pub beyond: bool,
    /// Put older copies of slots back.
    pub restores: bool,
    /// Keep cold log in fragments.
    pub cold: bool,
    /// The numbers of faults that are left out.
    pub without: Vec<u64>,
    /// Threads.
    pub workers: u64,
    pub verbose: bool,
}

impl SimPlan {
    fn simulation(&self, seed: u64) -> Life {
        let mode = match (self.beyond, self.restores) {
            (true, _) => Mode::Beyond,
            (_, true) => Mode::Restores,
            _ => Mode::Atlas,
        };
        Life::new(seed).steps(self.steps).mode(mode).cold(self.cold).without(self.without.clone())
    }
}

/// The results of all runs so far.
#[derive(Default)]
struct Totals {
    /// Runs without a failure.
    runs: u64,
    counts: BTreeMap<&'static str, u64>,
    faults: BTreeMap<Fault, u64>,
    /// A sum over the runs, so that it does not depend on their order.
    hash: u64,
    /// The seed of each failing run, and what failed.
    failures: Vec<(u64, String)>,
}

/// Run simulated volumes with injected faults
///
/// The same seed always reproduces the same run.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate sim --seeds 0..100", "quorate sim --seed 7 --verbose"]))]
pub struct SimArguments {
    /// Run only this seed
    #[arg(long, conflicts_with = "seeds")]
    seed: Option<u64>,
    /// Run the seeds from A up to, but not including, B [default: 0..1000]
    #[arg(long, value_name = "A..B", value_parser = parse::seeds)]
    seeds: Option<std::ops::Range<u64>>,
    /// Stop after this many minutes
    #[arg(long, value_parser = parse::minutes)]
    minutes: Option<Duration>,
    /// Operations per run
    #[arg(long, default_value_t = 500)]
    steps: u64,
    /// Number of runs to execute in parallel
    #[arg(long, value_name = "THREADS", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=256))]
    workers: u64,
    /// Inject more faults than six copies can survive, and check only that each answer is either correct or an error
    #[arg(long)]
    beyond: bool,
    /// Restore some copies from older images, so that the history diverges
    #[arg(long, conflicts_with = "beyond")]
    restores: bool,
    /// Use erasure coding, and change its form occasionally
    #[arg(long)]
    cold: bool,
    /// Skip the faults with these numbers, separated by commas
    #[arg(long, value_name = "FAULTS", value_delimiter = ',')]
    without: Vec<u64>,
    /// Print every event
    #[arg(long)]
    verbose: bool,
}

pub fn run(ctx: &Context, arguments: SimArguments) -> Result<(), CliError> {
    let SimArguments { seed, seeds, minutes, steps, workers, beyond, restores, cold, without, verbose } = arguments;
    let seeds = match (seed, seeds) {
        (Some(seed), _) => seed..seed.saturating_add(1),
        (None, Some(seeds)) => seeds,
        (None, None) if minutes.is_some() => 0..u64::MAX,
        (None, None) => 0..1000,
    };
    simulate(ctx, &SimPlan { seeds, time: minutes, steps, beyond, restores, cold, without, workers, verbose })
}

/// `quorate sim`.
fn simulate(ctx: &Context, plan: &SimPlan) -> Result<(), CliError> {
    let start = Instant::now();
    let next_seed = AtomicU64::new(plan.seeds.start);
    let totals = Mutex::new(Totals::default());
    let lock = || totals.lock().unwrap_or_else(PoisonError::into_inner);
    std::thread::scope(|scope| {
        for _ in 0..plan.workers {
            scope.spawn(|| {
                loop {
                    let seed = next_seed.fetch_add(1, Ordering::Relaxed);
                    let is_late = plan.time.is_some_and(|time| start.elapsed() >= time);
                    if seed >= plan.seeds.end || is_late || lock().failures.len() >= FAILURES_MAX {
                        return;
                    }
                    let simulation = plan.simulation(seed).trace(plan.verbose);
                    let result = catch_unwind(AssertUnwindSafe(|| simulation.run()));
                    lock().add(seed, plan.verbose, result.ok());
                }
            });
        }
    });
    let totals = totals.into_inner().unwrap_or_else(PoisonError::into_inner);
    totals.print(ctx, plan.seeds.start, start.elapsed());
    let Some((seed, what)) = totals.failures.first() else { return Ok(()) };
    let count = totals.failures.len();
    let command = shrink(plan, *seed);
    Err(CliError::new(format!("seed {seed}: {what} (in all, {count} seeds failed); repeat it with: {command}")))
}

impl Totals {
    /// Adds a run; `result` is none if it panicked.
    fn add(&mut self, seed: u64, verbose: bool, result: Option<Result<Report, Box<Failure>>>) {
        let (trace, failure) = match result {
            Some(Ok(report)) => {
                self.runs += 1;
                self.hash = self.hash.wrapping_add(report.hash);
                for (name, count) in report.counts {
                    *self.counts.entry(name).or_default() += count;
                }
                for (fault, count) in report.faults {
                    *self.faults.entry(fault).or_default() += count;
                }
                (report.trace, None)
            }
            Some(Err(failure)) => (failure.trace, Some(failure.what)),
            None => (Vec::new(), Some("it panicked".to_string())),
        };
        if verbose {
            trace.iter().for_each(|event| outln!("{event}"));
        }
        self.failures.extend(failure.map(|what| (seed, what)));
    }

    fn print(&self, ctx: &Context, first_seed: u64, elapsed: Duration) {
        let seconds = elapsed.as_secs_f64();
        let rate = self.runs as f64 / seconds;
        if ctx.json {
            let counts: serde_json::Map<_, _> =
                self.counts.iter().map(|(name, count)| ((*name).to_string(), (*count).into())).collect();
            let faults: serde_json::Map<_, _> =
                self.faults.iter().map(|(fault, count)| (fault.name().to_string(), (*count).into())).collect();
            let failed: Vec<u64> = self.failures.iter().map(|(seed, _)| *seed).collect();
            let facts = serde_json::json!({
                "from": first_seed, "lives": self.runs, "seconds": seconds, "per_s": rate,
                "hash": format!("{:016x}", self.hash), "totals": counts, "faults": faults, "failed": failed,
            });
            outln!("{facts}");
            return;
        }
        let (runs, hash) = (self.runs, self.hash);
        outln!("{runs} runs from seed {first_seed} on, {seconds:.1} s, {rate:.0} per second, hash {hash:016x}");
        for (name, count) in &self.counts {
            outln!("  {name:<20} {count:>10}");
        }
        outln!("injected faults:");
        for (fault, count) in &self.faults {
            outln!("  {:<20} {count:>10}", fault.name());
        }
        self.failures.iter().for_each(|(seed, what)| outln!("seed {seed}: {what}"));
    }
}

/// Shortens a failing run, prints its events, and returns the command that repeats it.
fn shrink(plan: &SimPlan, seed: u64) -> String {
    let mut command = format!("quorate sim --seed {seed}");
    if plan.beyond {
        command.push_str(" --beyond");
    }
    if plan.cold {
        command.push_str(" --cold");
    }
    if plan.restores {
        command.push_str(" --restores");
    }
    let shorter = without_panic_messages(|| plan.simulation(seed).shrink(SHRINK_RUNS));
    let Some((simulation, failure)) = shorter else { return format!("{command} --steps {}", plan.steps) };
    if !plan.verbose {
        outln!("seed {seed}, shortened:");
        failure.trace.iter().for_each(|event| outln!("{event}"));
        outln!("{}", failure.what);
    }
    command.push_str(&format!(" --steps {}", simulation.length()));
    let without: Vec<String> = simulation.left_out().iter().map(u64::to_string).collect();
    if !without.is_empty() {
        command.push_str(&format!(" --without {}", without.join(",")));
    }
    command
}

/// Runs `work` with the panic hook switched off, because panics are expected and caught there.
pub fn without_panic_messages<R>(work: impl FnOnce() -> R) -> R {
    let hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(|_| ()));
    let result = work();
    std::panic::set_hook(hook);
    result
}
