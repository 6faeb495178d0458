//! The hidden command `bench-child`: a second process for `bench`, which it can kill, or whose memory is not its own.

use crate::cli_error::CliError;
use crate::context::Context;
use crate::dev::bench::pages::{self, PatchTarget};
use crate::dev::random::Xorshift;
use crate::dev::tied_child::TiedChild;
use crate::input::volume_path::VolumePath;
use quorate::{ReadTxn, Volume};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// Commits before the child reports that it may be killed.
const COMMITS: usize = 500;
/// The line that it prints then.
const READY: &str = "ready";
/// A child that nobody kills ends by itself after this time, because its parent must be gone.
const LIFETIME_MAX: Duration = Duration::from_secs(60);
/// Pages of one MTR while a volume is filled.
const PAGES_PER_MTR: u64 = 16;

/// The second process of `bench`
#[derive(clap::Args)]
#[command(hide = true)]
pub struct BenchChildArguments {
    volume: VolumePath,
    /// Write this many MiB of pages and exit
    #[arg(long)]
    fill: Option<u64>,
}

/// `quorate bench-child`: commits until it is killed, or with `fill_mib` writes that many MiB of pages and ends.
pub fn run(ctx: &Context, arguments: &BenchChildArguments) -> Result<(), CliError> {
    let BenchChildArguments { volume: ref path, fill: fill_mib } = *arguments;
    ctx.with_writer(path, |volume| match fill_mib {
        Some(mib) => write_random_pages(volume, mib << 20),
        None => commit_until_killed(ctx, volume),
    })
}

fn write_random_pages(volume: &Volume, bytes: u64) -> Result<(), CliError> {
    let page_size = volume.health().page_size as usize;
    let mut random = Xorshift::new(9);
    pages::make(volume, bytes / page_size as u64, PAGES_PER_MTR, |_| Some(random.bytes(page_size)))?;
    Ok(())
}

fn commit_until_killed(ctx: &Context, volume: &Volume) -> Result<(), CliError> {
    let file = ReadTxn::of(volume.view())?.file(super::volume::BENCH_FILE);
    let pages = file.map_err(|_| CliError::new("only `quorate bench` can run this command"))?.pages()?;
    let target = PatchTarget { volume, pages: &pages, page_size: volume.health().page_size as usize };
    let mut random = Xorshift::new(u64::from(std::process::id()));
    let start = Instant::now();
    for commit in 0.. {
        target.patch(&mut random)?.wait()?;
        if commit == COMMITS {
            ctx.print_text(READY)?;
        }
        if start.elapsed() > LIFETIME_MAX {
            break;
        }
    }
    Ok(())
}

/// Writes `mib` MiB of random pages to a volume. Another process does it, so that its memory does not count as this
/// one's.
pub fn fill(ctx: &Context, path: &VolumePath, mib: u64) -> Result<(), CliError> {
    let mut command = command(ctx, path)?;
    command.arg("--fill").arg(mib.to_string()).stdout(Stdio::null());
    let mut child = TiedChild(command.spawn().map_err(cannot_run)?);
    let status = child.0.wait().map_err(cannot_run)?;
    if status.success() {
        return Ok(());
    }
    Err(CliError::new("the process that fills the volume failed: see its error above"))
}

/// Lets another process commit to the volume, and kills it after many commits.
pub fn kill_while_committing(ctx: &Context, path: &VolumePath) -> Result<(), CliError> {
    let mut child = TiedChild(command(ctx, path)?.stdout(Stdio::piped()).spawn().map_err(cannot_run)?);
    let mut line = String::new();
    if let Some(stdout) = child.0.stdout.take() {
        BufReader::new(stdout).read_line(&mut line).map_err(cannot_run)?;
    }
    if line.trim() != READY {
        return Err(CliError::new("the process that commits exited too early: see its error above"));
    }
    Ok(())
}

fn cannot_run(e: std::io::Error) -> CliError {
    CliError::new(format!("cannot run this program a second time: {e}"))
}

fn command(ctx: &Context, path: &VolumePath) -> Result<Command, CliError> {
    let mut command = Command::new(std::env::current_exe().map_err(cannot_run)?);
    command.arg("bench-child").arg(path.to_argument()).stdin(Stdio::null());
    if ctx.allow_volatile {
        command.arg("--allow-volatile");
    }
    for key in &ctx.key_files {
        command.arg("--key").arg(key);
    }
    Ok(command)
}
