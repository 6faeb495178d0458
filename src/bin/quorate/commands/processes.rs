//! The commands for the processes on a volume: its writer and its members.

mod drill;
mod heir;
pub mod metrics;
mod top;

use crate::cli_error::CliError;
use crate::commands::backup::follow;
use crate::context::Context;
use crate::help::examples;
use crate::input::common_flags::VOLUME;
use crate::input::volume_path::VolumePath;
use crate::output::render;
use clap::Subcommand;
use quorate::{EpochNumber, HandOverError, Lsn, MemberInfo, RunningWriter};
use serde_json::{Value, json};
use std::time::Duration;

/// The longest wait for a hand-over.
const HAND_OVER_MAX: Duration = Duration::from_secs(15);

#[derive(Subcommand)]
pub enum ProcessCommand {
    /// Show the writer's process and address
    ///
    /// Fails if the volume has no writer.
    #[command(after_help = examples(&["quorate who db"]))]
    Who {
        #[arg(help = VOLUME)]
        volume: VolumePath,
    },
    /// List the writer and the processes that follow it
    #[command(after_help = examples(&["quorate members db"]))]
    Members {
        #[arg(help = VOLUME)]
        volume: VolumePath,
    },
    /// Make the writer hand over to the first failover candidate
    #[command(after_help = examples(&["quorate hand-over db"]))]
    HandOver {
        #[arg(help = VOLUME)]
        volume: VolumePath,
    },
    /// Promote a standby to primary, or a candidate to writer
    #[command(after_help = examples(&["quorate promote standby --end 33248", "quorate promote db 4711"]))]
    Promote {
        #[arg(help = VOLUME)]
        volume: VolumePath,
        /// The failover candidate's process ID, as listed by `members` [default: the first candidate]
        pid: Option<u32>,
        /// Fence a writer that is unresponsive or runs an older release. Its commits then fail, and a candidate takes
        /// over by tier. Without a candidate, no process can write until you stop the fenced one. On a standby, promote
        /// without the bucket
        #[arg(long, conflicts_with = "pid")]
        force: bool,
        /// On a standby, refuse unless the bucket has reached this LSN, which `switch` prints
        #[arg(long, value_name = "LSN", conflicts_with_all = ["pid", "force"])]
        end: Option<u64>,
    },
    Run(heir::RunArguments),
    Drill(drill::DrillArguments),
    Top(top::TopArguments),
    Metrics(metrics::MetricsArguments),
}

pub fn run(ctx: &Context, command: ProcessCommand) -> Result<(), CliError> {
    match command {
        ProcessCommand::Who { volume } => print_writer(ctx, &writer(ctx, &volume)?),
        ProcessCommand::Members { volume } => {
            let writer = writer(ctx, &volume)?;
            print_writer(ctx, &writer)?;
            writer.members()?.iter().map(describe).try_for_each(|(facts, text)| ctx.print(facts, text))
        }
        ProcessCommand::HandOver { volume } => hand_over(ctx, &volume, None),
        ProcessCommand::Promote { ref volume, force, .. } if follow::promote_fork(ctx, volume, force)? => Ok(()),
        ProcessCommand::Promote { volume, pid, force, end } => match ctx.open_reader(&volume)?.own_health().upstream {
            Some(upstream) if upstream.follows => follow::promote(ctx, &volume, &upstream.url, end.map(Lsn), force),
            _ if end.is_some() => Err(CliError::new("the volume is not a standby: use `quorate follow` to create one")),
            _ if force => fence(ctx, &volume),
            _ => hand_over(ctx, &volume, pid),
        },
        ProcessCommand::Run(arguments) => heir::run(ctx, &arguments),
        ProcessCommand::Drill(arguments) => drill::run(ctx, &arguments),
        ProcessCommand::Top(arguments) => top::run(ctx, &arguments),
        ProcessCommand::Metrics(arguments) => metrics::run(ctx, &arguments),
    }
}

fn writer(ctx: &Context, path: &VolumePath) -> Result<RunningWriter, CliError> {
    ctx.running_writer(path)?.ok_or_else(|| {
        let conditions = ctx.open_reader(path).map(|reader| reader.own_health().conditions).unwrap_or_default();
        let why = match conditions.iter().find(|c| ["volume_fenced", "switch_unfinished"].contains(&&*c.name)) {
            Some(fence) => {
                format!("the volume has no writer because it is fenced: {}; {}", fence.cause, fence.action)
            }
            None => "the volume has no writer; start one".into(),
        };
        CliError::new(format!("{}: {why}", path.to_argument().display()))
    })
}

fn at_address(address: &str) -> String {
    if address.is_empty() { String::new() } else { format!(", at {}", address.escape_debug()) }
}

fn print_writer(ctx: &Context, writer: &RunningWriter) -> Result<(), CliError> {
    let (holder, address) = (writer.holder(), writer.address());
    let text = format!("writer    {holder}, epoch {}{}", EpochNumber(holder.epoch), at_address(&address));
    ctx.print(json!({ "role": "writer", "pid": holder.pid, "epoch": holder.epoch, "address": address }), text)
}

fn describe(member: &MemberInfo) -> (Value, String) {
    let MemberInfo { pid, tier, address, bytes_behind, .. } = member;
    let role = if tier.is_some() { "heir" } else { "follower" };
    let label = if tier.is_some() { "candidate" } else { "member" };
    let of_tier = tier.map(|tier| format!(", tier {tier}")).unwrap_or_default();
    let stuck = member.stuck.as_ref().map(ToString::to_string);
    let why = stuck.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
    let text = format!(
        "{label:10}process {pid}{of_tier}, {} behind{}{why}",
        render::bytes(*bytes_behind),
        at_address(address)
    );
    (
        json!({ "role": role, "pid": pid, "tier": tier, "address": address, "bytes_behind": bytes_behind, "stuck": stuck }),
        text,
    )
}

fn hand_over(ctx: &Context, path: &VolumePath, to: Option<u32>) -> Result<(), CliError> {
    let before = writer(ctx, path)?;
    if let Some(pid) = to
        && !before.members()?.iter().any(|member| member.pid == pid && member.tier.is_some())
    {
        return Err(CliError::new(format!(
            "process {pid} is not a failover candidate for this volume: `quorate members` lists them"
        )));
    }
    before.hand_over(to, HAND_OVER_MAX)?;
    print_writer(ctx, &writer(ctx, path)?)
}

/// Takes the volume by force, and gives it to the first heir that connects.
fn fence(ctx: &Context, path: &VolumePath) -> Result<(), CliError> {
    let fenced = ctx.running_writer(path)?.map(|writer| writer.holder());
    let (volume, begun) = (quorate::Volume::take_over(path.0.clone(), &ctx.options)?, std::time::Instant::now());
    while begun.elapsed() < HAND_OVER_MAX / 3 && !volume.own_health().members.iter().any(MemberInfo::can_take_over) {
        std::thread::sleep(Duration::from_millis(100));
    }
    let handed = volume.hand_over(HAND_OVER_MAX);
    crate::context::close(volume);
    handed.map_err(|e| match (fenced, e) {
        (Some(fenced), HandOverError::NoHeir) => CliError::new(format!(
            "the last writer is fenced and its commits fail, but no failover candidate has taken over: stop {fenced}, \
             which still holds the lock, and then start a writer"
        )),
        (_, e) => CliError::new(format!("the last writer is fenced, but {e}")),
    })?;
    print_writer(ctx, &writer(ctx, path)?)
}
