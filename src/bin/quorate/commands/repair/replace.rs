//! The command `replace`: moves a slot to another directory, with or without a running writer.

use crate::cli_error::{CliError, at_path};
use crate::commands::{family, repair, settings};
use crate::context::AnyWriter;
use crate::context::Context;
use crate::help::examples;
use crate::input::common_flags::{DAY, VOLUME};
use crate::input::parse;
use crate::input::volume_path::{VolumePath, link_target, real_path};
use crate::output::progress::wait_until_repaired;
use crate::output::render;
use quorate::{Relation, Slot, Volume};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long a running writer may take until it uses the new directory.
const WRITER_TIMEOUT: Duration = Duration::from_secs(15);

/// Move one copy to another directory
///
/// Rebuilds the copy from the others, even while the volume is in use. The old directory is renamed and replaced by a
/// link; delete it once the new copy is complete. The same copy of each named fork moves to `forks/NAME` in the new
/// directory.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate replace /disk-a/db,/disk-b/db,/disk-c/db 4 /disk-d/s4 --wait"]))]
pub struct ReplaceArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// The slot number of the copy: 0 to 5
    #[arg(value_parser = clap::value_parser!(u8).range(0..6))]
    slot: u8,
    /// An empty or new directory, ideally below the mount point of another disk
    directory: PathBuf,
    /// Wait until the new copy is complete
    #[arg(long)]
    wait: bool,
    /// Stop waiting after this many seconds
    #[arg(long, value_name = "SECONDS", default_value = DAY, value_parser = parse::seconds)]
    timeout: Duration,
}

/// `quorate replace`: puts the slot into `directory`. Its contents are copied from the other slots by the running
/// writer, or else by the next process that opens the volume for writing. With `wait` that is this one.
pub fn run(ctx: &Context, arguments: &ReplaceArguments) -> Result<(), CliError> {
    let ReplaceArguments { volume: ref path, slot, ref directory, wait, timeout } = *arguments;
    let place = &path.slots()[usize::from(slot)];
    // An earlier call may have ended before it came to the forks.
    if !lies_in(place, directory) || family::forks(&ctx.options, path)?.is_empty() {
        replace(ctx, path, slot, directory)?;
    }
    let own = fill(ctx, path, slot, wait, timeout);
    let new = place.canonicalize().map_err(at_path(place))?;
    let of_forks = family::on_forks(ctx, path, &|ctx, fork, relation| {
        let Relation::Fork(name) = relation else { return Ok(()) };
        let directory = Volume::make_fork_directory(&new, name)?;
        if !lies_in(&fork.slots()[usize::from(slot)], &directory) {
            replace(ctx, fork, slot, &directory)?;
        }
        // A fork may stay closed for long.
        fill(ctx, fork, slot, wait || ctx.running_writer(fork)?.is_none(), timeout)
    });
    family::both(own, of_forks)
}

/// Whether a slot has been moved to `directory`, or below it as to a mount point.
fn lies_in(place: &Path, directory: &Path) -> bool {
    let (Some(real), Some(directory)) = (real_path(place), real_path(directory)) else { return false };
    link_target(place).is_some()
        && (real == directory || place.file_name().is_some_and(|name| real == directory.join(name)))
}

fn replace(ctx: &Context, path: &VolumePath, slot: u8, directory: &Path) -> Result<(), CliError> {
    // Slots that were replaced before may have been filled by a program that knows no settings.
    settings::mend(ctx, path);
    let old = ctx.open_reader(path)?.replace(Slot(slot), directory)?;
    let link = &path.slots()[usize::from(slot)];
    if link_target(link).is_some() {
        let link = link.display();
        crate::context::note(format!("the copy is found through the symbolic link {link}, so that must stay in place"));
    }
    print_replaced(ctx, slot, directory, old.as_deref())
}

/// Waits until a running writer uses the new directory, and with `wait` until the slot is complete.
fn fill(ctx: &Context, path: &VolumePath, slot: u8, wait: bool, timeout: Duration) -> Result<(), CliError> {
    let writer = ctx.running_writer(path)?.map(|writer| writer.holder());
    match writer {
        Some(writer) if !wait_until_used(ctx, path, slot) => {
            let timeout = render::duration(WRITER_TIMEOUT);
            Err(CliError::new(format!(
                "{writer} did not start using the directory within {timeout}: `quorate info` shows the state of the \
                 slot; the next process that opens the volume for writing will use it"
            )))
        }
        Some(_) if wait => repair::watch_writer(ctx, path, true, timeout, Some(slot)),
        Some(_) => Ok(()),
        None if wait => ctx.with_writer(path, |volume| repair_slot(ctx, volume, slot, timeout)),
        None => {
            let text = "the next process that opens the volume for writing will copy the data there; run `quorate repair` to \
                 do it now";
            ctx.print(json!({ "slot": slot, "whole": false }), text)
        }
    }
}

fn repair_slot(ctx: &Context, volume: &Volume, slot: u8, timeout: Duration) -> Result<(), CliError> {
    let (health, repaired) = wait_until_repaired(ctx, &AnyWriter::Here(volume), "repair", timeout)?;
    let slot_health = &health.slots[usize::from(slot)];
    if repaired && slot_health.away.is_none() && slot_health.gaps.is_empty() {
        return ctx.print(json!({ "slot": slot, "whole": true }), format!("slot {slot} is complete"));
    }
    Err(CliError::new(format!("slot {slot} is not complete yet: run `quorate repair` to continue and see the reason")))
}

fn print_replaced(ctx: &Context, slot: u8, directory: &Path, old: Option<&Path>) -> Result<(), CliError> {
    let old = old.map(|old| old.display().to_string());
    let hint = match &old {
        Some(old) => format!("; its old directory is now {old}: delete it once the slot is complete"),
        None => String::new(),
    };
    let directory = directory.display().to_string();
    let facts = json!({ "slot": slot, "directory": directory, "old": old });
    ctx.print(facts, format!("slot {slot} is now in {directory}{hint}"))
}

/// Waits until the running writer has formatted the new directory. Returns false if it does not do so in time.
fn wait_until_used(ctx: &Context, path: &VolumePath, slot: u8) -> bool {
    let start = Instant::now();
    while start.elapsed() < WRITER_TIMEOUT {
        let slots = ctx.open_reader(path).map(|reader| reader.own_health().slots).unwrap_or_default();
        if slots.get(usize::from(slot)).is_some_and(|slot| slot.fault.is_none()) {
            return true;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    false
}
