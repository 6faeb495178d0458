//! The command `compact`: reclaims all dead space of the log now, without waiting until it is a fifth.

use crate::cli_error::{CliError, SecondTry};
use crate::context::{AnyWriter, Context, note};
use crate::help::examples;
use crate::input::common_flags::{DAY, VOLUME};
use crate::input::parse;
use crate::input::volume_path::VolumePath;
use crate::output::progress::{Spinner, wait_until_repaired};
use crate::output::render;
use crate::store;
use quorate::{ConditionKind, Health, ReadTxn, Space, Store};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// Time between two reports of progress.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// Return all unused space to the file system now
///
/// A running writer does this automatically once more than a fifth of the space is unused. Space that a snapshot,
/// a fork or the history window needs returns only when that state ends. Until then the volume can even grow, but only
/// if the disks have ample room.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate compact db"]))]
pub struct CompactArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// Stop after this many seconds
    #[arg(long, value_name = "SECONDS", default_value = DAY, value_parser = parse::seconds)]
    timeout: Duration,
}

pub fn run(ctx: &Context, arguments: &CompactArguments) -> Result<(), CliError> {
    let CompactArguments { volume: ref path, timeout } = *arguments;
    let begun = Instant::now();
    let mut tries = 0;
    ctx.across_writers(path, SecondTry::MayRepeat, || {
        tries += 1;
        let left = if tries == 1 { timeout } else { timeout.saturating_sub(begun.elapsed()) };
        with_present_writer(ctx, path, left)
    })
}

fn with_present_writer(ctx: &Context, path: &VolumePath, timeout: Duration) -> Result<(), CliError> {
    let Some(writer) = ctx.running_writer(path)? else {
        return open_and_compact(ctx, path, timeout);
    };
    // A volume of other pages than those of a store has none.
    let unfreed = || {
        let txn = ctx.open_reader(path).ok().and_then(|reader| ReadTxn::of(reader.view()).ok());
        txn.and_then(|txn| txn.unfreed_pages().ok()).unwrap_or_default()
    };
    let (had_parts, journal_before) = unfreed();
    let holder = writer.holder();
    compact(ctx, &ctx.other_writer(path, writer), timeout)?.report(ctx)?;
    let (has_parts, journal) = unfreed();
    // A writer that goes on has a newer journal.
    if had_parts && has_parts || journal.is_some() && journal == journal_before {
        return Err(CliError::partial(format!(
            "removed data still takes up space because {holder} has not freed its pages: run this again after that \
             process exits"
        )));
    }
    Ok(())
}

/// Compacts a volume that no process has open for writing.
fn open_and_compact(ctx: &Context, path: &VolumePath, timeout: Duration) -> Result<(), CliError> {
    // An open volume has preallocated space, so its size is measured while it is closed. That needs no key.
    let mut keyless = ctx.clone();
    keyless.options = keyless.options.keys(None).caretaker(true);
    let disk_usage = || keyless.open_reader(path).ok().map(|reader| reader.own_health().device_bytes);
    let before = disk_usage();
    let (mut compacted, tidied) = ctx.with_writer(path, |volume| {
        // An open store frees its unused pages first.
        let Some(store) = Store::existing(volume.clone())? else {
            return Ok((compact(ctx, &AnyWriter::Here(volume), timeout)?, Ok(())));
        };
        #[cfg(feature = "mount")]
        store.remove_unlinked_files()?;
        let compacted = compact(ctx, &AnyWriter::Here(volume), timeout)?;
        Ok((compacted, store::free_unused(&store).and_then(|()| Ok(store.count_tables()?))))
    })?;
    if let (Some(before), Some(after)) = (before, disk_usage()) {
        compacted.before = before;
        compacted.after = after;
    }
    compacted.report(ctx).and(tidied)
}

/// The result of a compaction that has finished.
#[must_use]
pub struct Compacted {
    /// The disk usage of all copies.
    before: u64,
    after: u64,
    health: Health,
    /// Log without a good copy could not be freed.
    is_still_damaged: bool,
}

/// Compacts an open volume.
pub fn compact(ctx: &Context, volume: &AnyWriter, timeout: Duration) -> Result<Compacted, CliError> {
    let start = Instant::now();
    let is_damaged =
        |health: &Health| health.upstream.is_none() && health.condition(ConditionKind::NoGoodCopy).is_some();
    let mut found = volume.health()?;
    volume.ask().compact(Duration::ZERO, &mut found)?;
    let before = found.device_bytes;
    if is_damaged(&found) {
        // Only a scrub finds all damaged log, and ends the condition.
        volume.ask().scrub_own()?;
        wait_until_repaired(ctx, volume, "scrub", timeout)?;
    }
    let mut progress = Spinner::new(ctx, "compact");
    let (finished, health) = loop {
        let mut health = volume.health()?;
        let finished =
            volume.ask().compact(REPORT_INTERVAL.min(timeout.saturating_sub(start.elapsed())), &mut health)?;
        check_takes_writes(&health)?;
        if finished || start.elapsed() >= timeout {
            break (finished, health);
        }
        let space = health.space;
        let (reclaimed, relocated) = (render::bytes(space.given_back), render::bytes(space.moved));
        progress.show(&facts(&space), &format!("{reclaimed} reclaimed, {relocated} relocated"))?;
    };
    progress.finish();
    let after = health.device_bytes;
    if !finished {
        let [was, is] = [before, after].map(render::bytes);
        let timeout = render::duration(timeout);
        return Err(CliError::new(format!(
            "stopped after {timeout} before everything was reclaimed: disk usage went from {was} to {is}; run it again"
        )));
    }
    let is_still_damaged = is_damaged(&found) && is_damaged(&volume.health()?);
    Ok(Compacted { before, after, health, is_still_damaged })
}

impl Compacted {
    /// Prints the result. Fails if damaged log is left.
    pub fn report(self, ctx: &Context) -> Result<(), CliError> {
        let Compacted { before, after, health, is_still_damaged } = self;
        let [was, is] = [before, after].map(render::bytes);
        let no_holes: Vec<String> =
            health.slots.iter().filter(|slot| slot.punches_refused > 0).map(|slot| slot.slot.to_string()).collect();
        let facts =
            json!({ "before": before, "after": after, "space": facts(&health.space), "punches_refused": no_holes });
        ctx.print(facts, format_args!("total disk usage: {is}, previously {was}"))?;
        if !ctx.json && !no_holes.is_empty() {
            ctx.print_text(format_args!(
                "slots {}: their file systems cannot punch holes, so space is reclaimed there only when an entire log \
                 file is unused",
                no_holes.join(" ")
            ))?;
        }
        let history = &health.history;
        let has_past_states =
            history.window.is_some() || !history.snapshots.is_empty() || history.named_forks + history.rewinds > 0;
        if has_past_states && after >= before {
            note(
                "space that the history window, a snapshot, a fork or the state before a rewind needs returns only \
                 when that state ends",
            );
        }
        if is_still_damaged {
            return Err(CliError::partial(
                "log without a good copy cannot be freed while it is needed by a file, table, snapshot, fork, the \
                 history window, or a rewind that can still be undone: `quorate verify` lists the pages that cannot be read",
            ));
        }
        Ok(())
    }
}

/// Fails if the volume takes no more writes, because then no work on it will finish.
pub fn check_takes_writes(health: &Health) -> Result<(), CliError> {
    match &health.ended {
        None => Ok(()),
        Some(why) => Err(CliError::new(format!("the volume no longer accepts writes: {why}; run this again"))),
    }
}

/// The space that one copy of the log takes.
pub fn facts(s: &Space) -> Value {
    json!({ "allocated": s.allocated, "live": s.live, "dead": s.dead, "pinned": s.pinned, "moved": s.moved,
        "given_back": s.given_back, "reserve": s.reserve })
}
