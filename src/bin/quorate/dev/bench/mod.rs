//! The command `bench`: measures what a volume does, and in the same run what its disks allow (the floor).

mod checkpoint;
mod churn;
mod churn_samples;
mod commit_steps;
mod floor;
mod heal;
mod pages;
mod plot;
mod scale;
pub mod second_process;
mod timings;
mod volume;

use crate::cli_error::CliError;
use crate::context::Context;
use crate::dev::temporary_directories::ScratchVolume;
use crate::help::examples;
use crate::input::common_flags::VOLUME;
use crate::input::volume_path::VolumePath;
use std::time::Duration;

/// Measure commits and reads against the raw speed of the disks
///
/// Runs on a temporary volume in VOLUME's directories, with the same page size, block size, erasure coding and keys.
/// VOLUME itself is only read, and may be in use.
#[derive(clap::Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
#[command(after_help = examples(&["quorate bench db --seconds 30", "quorate bench db --only commit_1,commit_16"]))]
pub struct BenchArguments {
    #[command(subcommand)]
    what: Option<BenchCommand>,
    #[arg(help = VOLUME, required = true)]
    volume: Option<VolumePath>,
    /// Approximate total duration
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// Run only these measurements, separated by commas
    #[arg(long, value_name = "MEASUREMENTS", value_delimiter = ',', value_parser = volume::MEASUREMENTS)]
    only: Vec<String>,
    /// Give a subcommand's volume 512-byte blocks. Fails where they are not safe
    #[arg(long, global = true)]
    small_blocks: bool,
}

// Measurements that make a volume of their own.
#[derive(clap::Subcommand)]
enum BenchCommand {
    Heal(heal::HealArguments),
    Checkpoint(checkpoint::CheckpointArguments),
    Scale(scale::ScaleArguments),
    Churn(churn::ChurnArguments),
}

impl BenchCommand {
    fn directories(&self) -> &VolumePath {
        match self {
            BenchCommand::Heal(arguments) => &arguments.under,
            BenchCommand::Checkpoint(arguments) => &arguments.under,
            BenchCommand::Scale(arguments) => &arguments.under,
            BenchCommand::Churn(arguments) => &arguments.under,
        }
    }
}

/// A volume falls back to usual blocks, and its figures would pass for those of small ones.
fn check_small_blocks(ctx: &Context, directories: &VolumePath) -> Result<(), CliError> {
    let scratch = ScratchVolume::create(directories, "bench")?;
    let volume = quorate::Volume::create(scratch.path.0.clone(), &ctx.options)?;
    let health = volume.own_health();
    crate::context::close(volume);
    if health.block_size == 512 {
        return Ok(());
    }
    let reason = health.azs.iter().find_map(|az| az.no_small_blocks).unwrap_or("the disks have larger sectors");
    Err(CliError::new(format!("small blocks are not safe in {}: {reason}", directories.to_argument().display())))
}

pub fn run(mut ctx: Context, arguments: BenchArguments) -> Result<(), CliError> {
    let BenchArguments { what, volume, seconds, only, small_blocks } = arguments;
    let Some(what) = what else {
        if small_blocks {
            return Err(CliError::usage("the block size of an existing volume was chosen when it was created"));
        }
        // Clap requires VOLUME where there is no subcommand.
        return volume.map_or(Ok(()), |volume| volume::run(&ctx, &volume, Duration::from_secs(seconds), &only));
    };
    // Their pages repeat a few bytes, and would pack to nothing.
    ctx.options = ctx.options.pack(false).small_blocks(small_blocks);
    if small_blocks {
        check_small_blocks(&ctx, what.directories())?;
    }
    match what {
        BenchCommand::Heal(arguments) => heal::run(&ctx, arguments),
        BenchCommand::Checkpoint(arguments) => checkpoint::run(&ctx, arguments),
        BenchCommand::Scale(arguments) => scale::run(&ctx, &arguments),
        BenchCommand::Churn(arguments) => churn::run(&ctx, arguments),
    }
}
