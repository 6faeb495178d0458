//! `quorate bench checkpoint`: measures what a checkpoint costs the commits that run at the same time.
//!
//! It makes a volume of its own with many pages and patches them uniformly, so that every checkpoint writes as much of
//! the page table as possible. A commit counts as "during a checkpoint" if one was under way when the commit began or
//! ended.

use crate::cli_error::CliError;
use crate::context::{Context, close};
use crate::dev::bench::pages::{self, PatchTarget};
use crate::dev::bench::timings::{Timings, run_threads};
use crate::dev::random::Xorshift;
use crate::dev::temporary_directories::ScratchVolume;
use crate::help::examples;
use crate::input::common_flags::PARENT;
use crate::input::volume_path::VolumePath;
use parking_lot::Mutex;
use quorate::Volume;
use serde_json::{Map, Value, json};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// How often the volume is asked whether a checkpoint is under way.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
const PAGES_PER_MTR: u64 = 256;
const WARM_UP: Duration = Duration::from_secs(1);
/// Fewer commits have no meaningful 99th percentile.
const COMMITS_MIN: u64 = 1000;

/// How the benchmark runs.
pub struct CheckpointPlan {
    pub pages: u64,
    /// MiB of log between two checkpoints.
    pub checkpoint_mib: u64,
    pub rounds: u32,
    /// How long each round takes, once for one thread and once for sixteen.
    pub round_time: Duration,
}

/// The commits of one or more rounds.
struct TimedCommits {
    between: Timings,
    during: Timings,
    checkpoints: u64,
}

impl TimedCommits {
    fn new() -> Result<TimedCommits, CliError> {
        Ok(TimedCommits { between: Timings::new()?, during: Timings::new()?, checkpoints: 0 })
    }

    fn add(&mut self, round: &TimedCommits) {
        self.between.add_operations(&round.between);
        self.during.add_operations(&round.during);
        self.checkpoints += round.checkpoints;
    }

    /// The 99th percentile during checkpoints, relative to that between them.
    fn p99_ratio(&self) -> f64 {
        self.during.quantile_us(0.99) / self.between.quantile_us(0.99).max(1e-9)
    }

    fn facts(&self) -> Value {
        let TimedCommits { between, during, checkpoints } = self;
        json!({
            "p50_us": between.quantile_us(0.5), "p50_during_us": during.quantile_us(0.5),
            "p99_us": between.quantile_us(0.99), "p99_during_us": during.quantile_us(0.99), "p99_x": self.p99_ratio(),
            "commits": between.operations, "commits_during": during.operations, "checkpoints": checkpoints,
        })
    }

    fn render(&self, name: &str) -> String {
        let TimedCommits { between, during, checkpoints } = self;
        let [p50, p99] =
            [0.5, 0.99].map(|q| format!("{:>11.0}{:>11.0}", between.quantile_us(q), during.quantile_us(q)));
        let (ratio, commits, commits_during) = (self.p99_ratio(), between.operations, during.operations);
        format!("{name:<12}{p50}{p99}{ratio:>8.2}{commits:>12}{commits_during:>12}{checkpoints:>12}")
    }
}

/// Measure commits during and between checkpoints
///
/// Uses a temporary volume.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate bench checkpoint . --rounds 1"]))]
pub struct CheckpointArguments {
    #[arg(value_name = "DIRECTORY", help = PARENT)]
    pub(super) under: VolumePath,
    /// Number of pages in the volume. Each commit changes a random one
    #[arg(long, default_value_t = 256 << 10, value_parser = clap::value_parser!(u64).range(1000..=16 << 20))]
    pages: u64,
    /// MiB of log between checkpoints
    #[arg(long, value_name = "MIB", default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..=1024))]
    every_mib: u64,
    /// Number of rounds. The results cover all rounds combined
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=99))]
    rounds: u32,
    /// Duration of each round, which runs once with one thread and once with sixteen
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
}

pub fn run(ctx: &Context, arguments: CheckpointArguments) -> Result<(), CliError> {
    let CheckpointArguments { under, pages, every_mib, rounds, seconds } = arguments;
    let plan = CheckpointPlan { pages, checkpoint_mib: every_mib, rounds, round_time: Duration::from_secs(seconds) };
    run_plan(ctx, &under, &plan)
}

/// Runs the benchmark in the directories `parents`.
fn run_plan(ctx: &Context, parents: &VolumePath, plan: &CheckpointPlan) -> Result<(), CliError> {
    let scratch = ScratchVolume::create(parents, "bench")?;
    let options = ctx.options.clone().checkpoint_bytes(plan.checkpoint_mib << 20);
    let volume = Volume::create(scratch.path.0.clone(), &options)?;
    let measured = measure(&volume, plan);
    close(volume);
    let measured = measured?;
    if ctx.json {
        let facts: Map<String, Value> = measured.iter().map(|(name, c)| ((*name).to_string(), c.facts())).collect();
        return ctx.print(Value::Object(facts), "");
    }
    let header = ["p50 us", "during", "p99 us", "during", "x", "commits", "during", "checkpoints"];
    let [a, b, c, d, e, f, g, h] = header;
    ctx.print_text(format_args!("{:<12}{a:>11}{b:>11}{c:>11}{d:>11}{e:>8}{f:>12}{g:>12}{h:>12}", ""))?;
    measured.iter().try_for_each(|(name, commits)| ctx.print_text(commits.render(name)))
}

fn measure(volume: &Volume, plan: &CheckpointPlan) -> Result<[(&'static str, TimedCommits); 2], CliError> {
    let pages = pages::make(volume, plan.pages, PAGES_PER_MTR, |_| None)?;
    let target = PatchTarget { volume, pages: &pages, page_size: volume.health().page_size as usize };
    let mut measured = [("commit_1", TimedCommits::new()?), ("commit_16", TimedCommits::new()?)];
    for threads in [1, 16] {
        run_round(&target, threads, WARM_UP)?;
    }
    for _ in 0..plan.rounds {
        for ((_, commits), threads) in measured.iter_mut().zip([1, 16]) {
            commits.add(&run_round(&target, threads, plan.round_time)?);
        }
    }
    if measured.iter().any(|(_, c)| c.between.operations.min(c.during.operations) < COMMITS_MIN) {
        let hint = "change --every-mib, or use more --seconds";
        return Err(CliError::new(format!("too few commits during checkpoints, or between them: {hint}")));
    }
    Ok(measured)
}

fn run_round(target: &PatchTarget<'_>, threads: u64, time: Duration) -> Result<TimedCommits, CliError> {
    let seed = target.volume.health().tail.0;
    let (in_checkpoint, is_over, checkpoints) = (AtomicBool::new(false), AtomicBool::new(false), AtomicU64::new(0));
    let during = Mutex::new(Timings::new()?);
    let mut between = Timings::new()?;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                let now = target.volume.health().checkpointing;
                if now && !in_checkpoint.load(Ordering::Relaxed) {
                    checkpoints.fetch_add(1, Ordering::Relaxed);
                }
                in_checkpoint.store(now, Ordering::Relaxed);
                std::thread::sleep(POLL_INTERVAL);
            }
        });
        let until = Instant::now() + time;
        let result = run_threads(threads, &mut between, |thread, between| {
            let (mut random, mut own_during) = (Xorshift::new(seed ^ (thread + 1)), Timings::new()?);
            while Instant::now() < until {
                let (start, at_start) = (Instant::now(), in_checkpoint.load(Ordering::Relaxed));
                target.patch(&mut random)?.wait()?;
                let is_during = at_start || in_checkpoint.load(Ordering::Relaxed);
                if is_during { own_during.record(start) } else { between.record(start) }
            }
            during.lock().add_operations(&own_during);
            Ok(())
        });
        is_over.store(true, Ordering::Relaxed);
        result
    })?;
    Ok(TimedCommits { between, during: during.into_inner(), checkpoints: checkpoints.into_inner() })
}
