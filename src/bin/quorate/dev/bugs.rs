//! The command `bugs`: switches on one seeded bug after the other, and counts the simulated runs until a check notices it.

use crate::cli_error::CliError;
use crate::context::{Context, outln};
use crate::dev::sim::without_panic_messages;
use crate::help::examples;
use crate::output::render;
use quorate::bugs::{Bug, with};
use quorate::sim::{Life, Mode};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The run that noticed a bug.
struct Detection {
    /// How many runs it took.
    runs: u64,
    /// The failure that the check reported.
    what: String,
}

/// Does runs with the bug, from seed 0 on, until one fails. A panic counts as well.
fn detect(bug: Bug, runs_max: u64) -> Option<Detection> {
    (0..runs_max).find_map(|seed| {
        // By turns with faults that six copies survive, and with more.
        let mode = if seed % 2 == 0 { Mode::Atlas } else { Mode::Beyond };
        // Runs with cold log are slower.
        let cold = seed % 8 == 6;
        let run = || with(bug, || Life::new(seed).mode(mode).cold(cold).run());
        let what = match catch_unwind(AssertUnwindSafe(run)) {
            Ok(Ok(_)) => return None,
            Ok(Err(failure)) => failure.what.clone(),
            Err(_) => "it panics".into(),
        };
        Some(Detection { runs: seed + 1, what })
    })
}

/// Simulate each seeded bug until a check detects it
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate bugs --lives 200"]))]
pub struct BugsArguments {
    /// Maximum number of runs per bug
    #[arg(long, value_name = "RUNS", default_value_t = 2000)]
    lives: u64,
    /// Only these bugs [default: all]
    only: Vec<String>,
}

/// `quorate bugs`: tests all bugs, or those that `only` names. It fails if one of those named is not noticed.
pub fn run(ctx: &Context, arguments: &BugsArguments) -> Result<(), CliError> {
    let BugsArguments { lives: runs_max, ref only } = *arguments;
    let mut missed = Vec::new();
    without_panic_messages(|| {
        let is_chosen = |bug: &&Bug| match only.as_slice() {
            // Simulated runs have no tables.
            [] => !Bug::OF_TABLES.contains(bug) && !Bug::OF_UNITS.contains(bug),
            only => only.contains(&format!("{bug:?}")),
        };
        for bug in Bug::ALL.iter().filter(is_chosen) {
            let name = format!("{bug:?}");
            let detection = detect(*bug, runs_max);
            print(ctx, &name, detection.as_ref(), runs_max);
            missed.extend(detection.is_none().then_some(name));
        }
    });
    if missed.is_empty() || only.is_empty() {
        return Ok(());
    }
    let runs = render::count(runs_max, "simulated run");
    Err(CliError::new(format!("{runs} did not notice {}: allow more with --lives", missed.join(", "))))
}

fn print(ctx: &Context, name: &str, detection: Option<&Detection>, runs_max: u64) {
    if ctx.json {
        let (runs, what) = detection.map(|detection| (detection.runs, &detection.what)).unzip();
        outln!("{}", serde_json::json!({ "bug": name, "lives": runs, "what": what }));
        return;
    }
    match detection {
        Some(Detection { runs, what }) => {
            outln!("{name:<24} {runs:>6}  {}", what.chars().take(120).collect::<String>());
        }
        None => outln!("{name:<24}      -  not noticed in {runs_max} runs"),
    }
}
