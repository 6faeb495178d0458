//! The command `drill`: takes slots or the writer away, and compares the commits before and meanwhile.

use super::metrics::Meter;
use crate::cli_error::CliError;
use crate::context::Context;
use crate::help::examples;
use crate::input::common_flags::VOLUME;
use crate::input::parse;
use crate::input::volume_path::VolumePath;
use crate::output::render;
use crate::signals::stop_signals;
use quorate::{NotHere, RunningWriter, Slot, Volume};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use std::time::{Duration, Instant};

const SECOND: Duration = Duration::from_secs(1);
/// The longest wait for repair afterwards, beside the drill's own time.
const REPAIR_MAX: Duration = Duration::from_secs(120);

/// Inject a fault into a live volume and report its effect
///
/// Temporarily disables a directory, a copy or the writer, and reports how clients were affected.
#[derive(clap::Args)]
#[command(group(clap::ArgGroup::new("victim").required(true)))]
#[command(after_help = examples(&["quorate drill db --az 1 --for 30s", "quorate drill db --writer"]))]
pub struct DrillArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// Disable both copies in this directory: 0, 1 or 2
    #[arg(long, group = "victim", value_parser = clap::value_parser!(u8).range(0..3))]
    az: Option<u8>,
    /// Disable this copy: 0 to 5
    #[arg(long, group = "victim", value_parser = clap::value_parser!(u8).range(0..6))]
    slot: Option<u8>,
    /// Pause the writer with SIGSTOP so that a failover candidate takes over
    #[arg(long, group = "victim")]
    writer: bool,
    /// Duration of the drill. Ctrl-C ends it early
    #[arg(long = "for", value_name = "TIME", default_value = "10s", value_parser = parse::time)]
    time: Duration,
}

pub fn run(ctx: &Context, arguments: &DrillArguments) -> Result<(), CliError> {
    if arguments.az.is_some() && arguments.volume.0.paths().len() == 2 {
        return Err(CliError::usage("commits need both of two directories, so only a single copy can be disabled"));
    }
    let (writer, mut meter) = (super::writer(ctx, &arguments.volume)?, Meter::new(ctx, &arguments.volume));
    let first = meter.read_first()?;
    std::thread::sleep(SECOND);
    let before = meter.read();
    let commits = before.commits(&first);
    ctx.print(json!({ "before": commits.facts() }), format_args!("before    {commits}"))?;
    let (mut signals, mut is_stopped) = (stop_signals(&[])?, false);
    // Calls `is_done` until it is true, the time is over, or the user stops the drill.
    let mut wait = |time: Duration, is_done: &mut dyn FnMut() -> bool| {
        let begun = Instant::now();
        while begun.elapsed() < time && !is_stopped && !is_done() {
            std::thread::sleep(Duration::from_millis(10).max(begun.elapsed() / 100).min(SECOND));
            is_stopped = signals.pending().next().is_some();
        }
        begun.elapsed()
    };
    if arguments.writer {
        stop_writer(ctx, arguments, &writer, &mut wait)?;
        meter.writer = None;
    } else {
        let of_az = arguments.az.into_iter().flat_map(|az| [2 * az, 2 * az + 1]);
        writer.drill(&of_az.chain(arguments.slot).map(Slot).collect::<Vec<_>>(), arguments.time)?;
        wait(arguments.time, &mut || false);
        writer.drill(&[], Duration::ZERO)?;
    }
    let during = meter.read();
    let commits = during.commits(&before);
    ctx.print(json!({ "during": commits.facts() }), format_args!("during    {commits}"))?;
    let mut is_whole = || meter.read().get("slots_whole") >= before.get("slots_whole");
    let took = wait(REPAIR_MAX + arguments.time, &mut is_whole);
    let after = meter.read();
    let whole = after.get("slots_whole") as u8;
    let text = format!("after     {whole} of 6 copies are complete after {}", render::elapsed(took));
    ctx.print(json!({ "slots_whole": whole, "repair_seconds": took.as_secs_f64() }), text)?;
    if after.get("writer") == 0.0 {
        Err(CliError::new("the volume no longer accepts writes: see `quorate info`"))
    } else {
        Ok(())
    }
}

fn stop_writer(
    ctx: &Context,
    arguments: &DrillArguments,
    writer: &RunningWriter,
    wait: &mut impl FnMut(Duration, &mut dyn FnMut() -> bool) -> Duration,
) -> Result<(), CliError> {
    if !writer.members()?.iter().any(|member| member.can_take_over()) {
        return Err(CliError::new(quorate::HandOverError::NoHeir));
    }
    let (holder, client) = (writer.holder(), Volume::join(arguments.volume.0.clone(), &ctx.options)?);
    let pid = Pid::from_raw(holder.pid as i32)
        .ok_or_else(|| CliError::new("the writer is in another container: run the drill there"))?;
    let send = |signal| {
        kill_process(pid, signal)
            .map_err(|e| CliError::new(format!("{holder}: {e}; run the drill as the writer's user")))
    };
    let mut is_replaced = || {
        matches!(client.writer(), Err(NotHere::Elsewhere { epoch, .. }) if epoch > holder.epoch)
            && client.health().epoch > holder.epoch
    };
    send(Signal::STOP)?;
    let took = wait(arguments.time, &mut is_replaced);
    wait(arguments.time.saturating_sub(took), &mut || false);
    send(Signal::CONT)?;
    if !is_replaced() {
        return Err(CliError::new(format!(
            "no failover candidate took over within {}: run a longer drill",
            render::elapsed(took)
        )));
    }
    let text = format!("failover  a candidate became the writer after {}", render::elapsed(took));
    ctx.print(json!({ "fail_over_seconds": took.as_secs_f64() }), text)
}
