//! The command `explore`: runs the state explorer, a model checker for the protocol, and prints the result of each
//! scenario.

use crate::cli_error::CliError;
use crate::context::{Context, outln};
use crate::help::examples;
use crate::input::parse;
use quorate::explore::{self, Bounds, Report};
use std::time::Duration;

/// How much is searched.
#[derive(Clone, Copy, clap::ValueEnum)]
pub enum Size {
    /// Less than a minute
    Small,
    /// As far as memory and time allow
    Full,
}

/// Model-check the protocol within bounds
///
/// Tries every interleaving of writers, opening processes and faults, and reports which searches were exhaustive.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate explore --bounds small"]))]
pub struct ExploreArguments {
    /// Size of the search
    #[arg(long, value_enum, default_value = "small")]
    bounds: Size,
    /// Run only scenarios whose names contain this text
    #[arg(long, value_name = "TEXT")]
    only: Option<String>,
    /// Search as far as memory allows, for this many minutes in total
    #[arg(long, value_parser = parse::minutes)]
    minutes: Option<Duration>,
}

pub fn run(ctx: &Context, arguments: &ExploreArguments) -> Result<(), CliError> {
    let ExploreArguments { bounds: size, ref only, minutes: time } = *arguments;
    let only = only.as_deref();
    let bounds = match size {
        Size::Small => Bounds::Small,
        Size::Full => Bounds::Full,
    };
    let mut violations = Vec::new();
    let (mut states, mut scenarios) = (0, 0);
    explore::explore(bounds, only, time, |report| {
        print(ctx, report);
        states += report.states;
        scenarios += 1;
        violations.extend(report.broken.as_ref().map(|(_, what)| format!("{}: {what}", report.scenario)));
    });
    if let Some(first) = violations.first() {
        let count = violations.len();
        return Err(CliError::new(format!(
            "{count} scenarios failed, the first with: {first}; the steps that lead to it are printed above"
        )));
    }
    if scenarios == 0 {
        return Err(CliError::new("no scenario matches that name; `quorate explore` without --only lists them all"));
    }
    if !ctx.json {
        outln!("{scenarios} scenarios, {states} states: no invariant was broken");
    }
    Ok(())
}

fn print(ctx: &Context, r: &Report) {
    let steps = r.broken.as_ref().map(|(steps, _)| steps.as_slice()).unwrap_or_default();
    if ctx.json {
        let facts = serde_json::json!({
            "scenario": r.scenario, "bounds": r.bounds, "states": r.states, "moves": r.moves, "depth": r.depth,
            "whole": r.whole, "exhausted": r.exhausted, "end": r.end, "seconds": r.took.as_secs_f64(),
            "broken": r.broken.as_ref().map(|(_, what)| what), "way": steps,
        });
        outln!("{facts}");
        return;
    }
    let (states, depth, complete, seconds) = (r.states, r.depth, r.whole, r.took.as_secs_f64());
    outln!(
        "{:<24} {states:>9} states, depth {depth:>2} (complete up to {complete:>2}), {seconds:>6.1} s, {}",
        r.scenario,
        r.end
    );
    if let Some((_, what)) = &r.broken {
        steps.iter().enumerate().for_each(|(n, step)| outln!("  {:>3}  {step}", n + 1));
        outln!("  => {what}");
    }
}
