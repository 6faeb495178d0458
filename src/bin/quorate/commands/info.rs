//! The command `info`: prints the state of a volume, also beside a running writer. If the volume cannot be opened, it
//! prints what is known of each slot's directory.

pub mod check;
pub mod contents;
mod details;
pub mod log;
pub mod space_chart;
mod summary;

use crate::cli_error::CliError;
use crate::commands::{family, forks, history, keys, server_checks};
use crate::context::Context;
use crate::help::examples;
use crate::input::common_flags::VOLUME;
use crate::input::misnamed;
use crate::input::volume_path::{self, VolumePath};
use crate::output::render;
use quorate::{ConditionKind, Health, OpenError, Reader, Relation, SlotHealth, Volume, ask_disk};
use serde_json::{Value, json};
use std::ffi::OsString;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Show whether your data is safe, and what to do if it is not
///
/// Also works on a volume that is damaged or in use. It reports known problems; `verify` reads all data to find new ones.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate info db", "quorate info /disk-a/db,/disk-b/db,/disk-c/db --check"]))]
pub struct InfoArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// Print one line for a monitoring system. Exit status: 0 OK, 1 warning, 2 critical
    #[arg(long)]
    check: bool,
    /// Also show log positions, a breakdown of disk usage, and the state of each copy
    #[arg(short, long, conflicts_with = "check")]
    verbose: bool,
}

pub fn run(ctx: &Context, arguments: &InfoArguments) -> Result<(), CliError> {
    let InfoArguments { volume: ref path, check, verbose } = *arguments;
    if check {
        return check::run(ctx, path);
    }
    Volume::check_parents_unlocked(&path.0, true)?;
    match Volume::open_read_only(path.0.clone(), &ctx.options)
        .map(|reader| crate::input::unsettled::choose(ctx, reader))
    {
        Ok(reader) if ctx.json => ctx.print(facts(&reader, &health(ctx, path, &reader)), ""),
        Ok(reader) => {
            let health = health(ctx, path, &reader);
            summary::print(ctx, &reader, &health)?;
            if verbose { details::print(ctx, &reader, &health) } else { Ok(()) }
        }
        Err(e) if path.url().is_some() => Err(misnamed::explain(path, e)),
        Err(e) => {
            print_slots_of_unreadable_volume(ctx, path, &e)?;
            Err(misnamed::explain(path, e))
        }
    }
}

/// The library's health, plus the conditions of the databases in the volume and its forks.
fn health(ctx: &Context, path: &VolumePath, reader: &Reader) -> Health {
    let mut health = reader.health_with_bucket();
    server_checks::add_conditions(reader, Relation::Itself, &mut health);
    #[cfg(feature = "mount")]
    server_checks::add_lack_of_space(ctx, path, reader, &mut health);
    // The health already reports forks that cannot be listed or opened, and has waited for those that are locked.
    let is_incomplete = health.conditions.iter().any(|it| it.kind() == Some(ConditionKind::CheckIncomplete));
    for (name, fork) in family::forks(&ctx.options, path).unwrap_or_default() {
        if is_incomplete && Volume::check_parents_unlocked(&fork.0, false).is_err() {
            continue;
        }
        if let Ok(reader) = ctx.open_reader(&fork) {
            server_checks::add_conditions(&reader, Relation::Fork(name), &mut health);
        }
    }
    health
}

/// Prints a line of `quorate info`: a label in a column of its own, then the text.
pub fn print_labelled(ctx: &Context, label: &str, text: impl std::fmt::Display) -> Result<(), CliError> {
    ctx.print_text(format_args!("{label:<14}{text}"))
}

/// `ok`, or why the slot is unavailable.
pub fn render_slot_state(slot: &SlotHealth) -> String {
    match (&slot.fault, &slot.away) {
        (Some(fault), _) => fault.clone(),
        (None, Some(away)) => format!("unavailable: {away}"),
        (None, None) if slot.gaps.is_empty() => "ok".into(),
        (None, None) => "incomplete; it is repaired while the volume is open for writing".into(),
    }
}

/// The value of `state` in JSON. Programs compare it, so it stays as it is when the text for people changes.
pub fn slot_state_fact(slot: &SlotHealth) -> String {
    match (&slot.fault, &slot.away) {
        (Some(fault), _) => fault.clone(),
        (None, Some(away)) => format!("away ({away:?})"),
        (None, None) => "ok".into(),
    }
}

fn facts(reader: &Reader, health: &Health) -> Value {
    let slots = health.slots.iter().map(|s| {
        let gaps = s.gaps.iter().map(|gap| json!([gap.from.0, gap.to.0])).collect::<Vec<_>>();
        json!({ "slot": s.slot.0, "path": s.path.display().to_string(), "ok": s.fault.is_none() && s.away.is_none(),
            "state": slot_state_fact(s), "scl": s.scl.map(|lsn| lsn.0), "gaps": gaps,
            "repairs": s.faults.repairs, "errors": s.faults.errors, "departures": s.faults.departures,
            "bytes_allocated": allocated_bytes(&s.path), "link": link_target(&s.path) })
    });
    let azs = health.azs.iter().map(|az| {
        json!({ "path": az.path.display().to_string(), "present": az.present, "file_system": az.file_system,
            "direct_io": az.direct_io, "volatile": az.volatile, "link": link_target(&az.path) })
    });
    let disks = health.disks.iter().map(|disk| {
        json!({ "name": disk.name, "slots": disk.slots.iter().map(|s| s.0).collect::<Vec<_>>(),
            "copies_elsewhere": disk.copies_elsewhere, "can_be_lost": disk.can_be_lost() })
    });
    json!({
        "volume": health.volume.to_string(), "epoch": health.epoch,
        "writer": health.holder.map(|h| json!({ "pid": h.pid, "epoch": h.epoch })), "settled": reader.settled().0,
        "vdl": health.vdl.0, "vcl": health.vcl.0, "manifest": health.manifest.0, "redo": health.redo.0,
        "page_size": health.page_size, "block_size": health.block_size, "pg_size": health.pg_size,
        "repair": repair_facts(health), "slots": slots.collect::<Vec<_>>(), "azs": azs.collect::<Vec<_>>(),
        "disks": disks.collect::<Vec<_>>(), "shared_devices": health.shared_devices,
        "space": space_chart::facts(health),
        "rescue": health.rescue.as_ref().map(|r| json!({
            "slots": r.slots.iter().map(|s| s.0).collect::<Vec<_>>(), "acknowledged": r.acknowledged.0 })),
        "sealing": keys::of_volume(reader).as_ref().map(keys::facts),
        "past": history::info_facts(&health.history), "durability": health.durability, "io_uring": io_uring_facts(),
        "backup": health.backup.as_ref().map(crate::commands::backup::facts),
        "synchronous": health.synchronous.map(|lease| json!({ "lease": lease.as_secs_f64() })),
        "upstream": health.upstream.as_ref().map(|u| json!({ "url": u.url, "follows": u.follows,
            "trouble": u.trouble, "caught_up": health.caught_up.map(render::rfc3339) })),
        "status": check::word(health.severity()), "conditions": check::facts(&health.conditions),
        "is_fork": reader.is_fork(), "forks": reader.forks().iter().map(forks::facts).collect::<Vec<_>>(),
        "contents": contents::facts(reader), "usage": space_chart::usage_facts(health, &reader.usage()),
    })
}

fn repair_facts(health: &Health) -> Value {
    let r = &health.repair;
    let unchecked = (!r.unchecked.is_empty()).then_some([r.unchecked.from.0, r.unchecked.to.0]);
    let whole = health.whole() == 6 && r.bytes_left == 0 && r.unchecked.is_empty();
    json!({ "whole": whole, "slots_whole": health.whole(), "bytes_left": r.bytes_left, "unchecked": unchecked,
        "scrub_at": r.scrub_at.0, "scrubbed": r.scrubbed.map(render::rfc3339) })
}

fn io_uring_facts() -> Value {
    match check_io_uring() {
        Ok(_) => json!({ "available": true }),
        Err(why) => json!({ "available": false, "why": why }),
    }
}

/// Whether a writer on this machine can use io_uring; the error says why not.
fn check_io_uring() -> Result<&'static str, String> {
    #[cfg(feature = "io-uring")]
    return match io_uring::IoUring::new(4) {
        Ok(ring) if ring.params().is_feature_ext_arg() => Ok("available"),
        Ok(_) => Err("the kernel is too old".into()),
        Err(e) => Err(format!("the kernel refuses it: {e}")),
    };
    #[cfg(not(feature = "io-uring"))]
    return Err("this program was built without the feature io-uring".into());
}

fn link_target(directory: &Path) -> Option<String> {
    volume_path::link_target(directory).map(|target| target.display().to_string())
}

/// The name of each file of a slot, and the bytes that it takes on the disk. Empty if the disk does not answer.
fn files_of(slot: &Path) -> Vec<(OsString, u64)> {
    let sized = |file: std::fs::DirEntry| Some((file.file_name(), file.metadata().ok()?.blocks() * 512));
    ask_disk(slot, move |slot| slot.read_dir().into_iter().flatten().flatten().filter_map(sized).collect())
        .unwrap_or_default()
}

fn allocated_bytes(slot: &Path) -> u64 {
    files_of(slot).iter().map(|(_, bytes)| bytes).sum()
}

fn print_slots_of_unreadable_volume(ctx: &Context, volume: &VolumePath, e: &OpenError) -> Result<(), CliError> {
    let faults = match e {
        OpenError::Quorum { slots, .. } | OpenError::Lost { slots, .. } => &slots.0[..],
        _ => &[],
    };
    if !ctx.json {
        print_labelled(ctx, "status", "CRITICAL: the volume cannot be opened")?;
    }
    let mut slots = Vec::new();
    for (i, path) in volume.slots().iter().enumerate() {
        let fault = faults.iter().find(|(slot, _)| usize::from(slot.0) == i);
        let state = match fault {
            Some((_, fault)) => fault.to_string(),
            None => match ask_disk(path, Path::is_dir) {
                Some(true) => "its directory exists".into(),
                Some(false) => "its directory is missing".into(),
                None => "its disk is not responding".into(),
            },
        };
        let allocated = allocated_bytes(path);
        if ctx.json {
            let path = path.display().to_string();
            slots.push(json!({ "slot": i, "path": path, "state": state, "bytes_allocated": allocated }));
        } else {
            let text = format!("{state}  {} on disk  {}", render::bytes(allocated), path.display());
            print_labelled(ctx, &format!("slot {i}"), text)?;
        }
    }
    if ctx.json {
        let conditions = [check::unreadable(&e.to_string(), crate::cli_error::is_of_key(e))];
        let facts = json!({ "error": e.to_string(), "slots": slots, "io_uring": io_uring_facts(),
            "status": check::word(Some(conditions[0].severity)), "conditions": check::facts(&conditions) });
        ctx.print(facts, "")?;
    }
    Ok(())
}
