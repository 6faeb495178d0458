//! The command `info`: prints the state of a volume, also beside a running writer. If the volume cannot be opened, it
//! prints what is known of each slot's directory.

pub mod check;
pub mod contents;
pub mod log;
pub mod space_chart;

use crate::cli_error::CliError;
use crate::commands::{forks, history};
use crate::context::Context;
use crate::help::examples;
use crate::input::misnamed;
use crate::input::shared::VOLUME;
use crate::input::volume_path::VolumePath;
use crate::output::render;
use quorate::{AzHealth, EpochNumber, Health, Holder, OpenError, Reader, RepairHealth, SlotHealth, Volume};
use serde_json::{Value, json};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Print the state of a volume, and what is wrong with it
///
/// It also works on a volume that is damaged, or open for writing.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate info db", "quorate info /disk-a/db,/disk-b/db,/disk-c/db --check"]))]
pub struct InfoArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// Print one line for a monitoring system. Exit status: 0 all is well, 1 a warning, 2 a critical condition
    #[arg(long)]
    check: bool,
}

pub fn run(ctx: &Context, arguments: &InfoArguments) -> Result<(), CliError> {
    let InfoArguments { volume: ref path, check } = *arguments;
    if check {
        return check::run(ctx, path);
    }
    match Volume::open_read_only(path.0.clone(), &ctx.options)
        .map(|reader| crate::input::unsettled::choose(ctx, reader))
    {
        Ok(reader) if ctx.json => ctx.print(facts(&reader, &health(&reader)), ""),
        Ok(reader) => print_as_text(ctx, &reader, &health(&reader)),
        Err(e) if path.url().is_some() => Err(misnamed::explain(path, e)),
        Err(e) => {
            print_slots_of_unreadable_volume(ctx, path, &e)?;
            Err(misnamed::explain(path, e))
        }
    }
}

fn health(reader: &Reader) -> Health {
    let mut health = reader.health();
    super::ties::add_conditions(reader, quorate::Relation::Itself, &mut health);
    health
}

fn print_as_text(ctx: &Context, reader: &Reader, health: &Health) -> Result<(), CliError> {
    let line = |label: &str, text: String| print_labelled(ctx, label, text);
    line("volume", health.volume.to_string())?;
    line("status", check::word(health.severity()).into())?;
    health.conditions.iter().try_for_each(|c| line(&c.severity.to_string(), check::line(c)))?;
    if let Some(rescue) = &health.rescue {
        let slots: Vec<String> = rescue.slots.iter().map(|slot| slot.to_string()).collect();
        let text = "too few for certainty: the others may have newer changes; nothing is written";
        line("rescue", format!("read from slot {} alone, {text}", slots.join(" and ")))?;
    }
    line("epoch", EpochNumber(health.epoch).to_string())?;
    let is_standby = health.upstream.as_ref().is_some_and(|upstream| upstream.follows);
    let work = if is_standby { "follows the bucket" } else { "has it open for writing" };
    let writer = |h: Holder| format!("{h} {work} (epoch {})", EpochNumber(h.epoch));
    line("writer", health.holder.map_or("none".into(), writer))?;
    line("settled", format!("{} (certain: no later writer discards what is below)", reader.settled()))?;
    line("VDL", format!("{} (the newest state that can be read)", health.vdl))?;
    line("VCL", format!("{} (durable on at least four slots)", health.vcl))?;
    line("manifest", format!("{} (recovery starts at the redo point, {})", health.manifest, health.redo))?;
    let sizes = [u64::from(health.page_size), u64::from(health.block_size), health.pg_size].map(render::bytes);
    line("sizes", format!("page {}, block {}, protection group {}", sizes[0], sizes[1], sizes[2]))?;
    health.sealing.iter().try_for_each(|sealing| line("encryption", crate::commands::keys::line(sealing)))?;
    health.backup.iter().try_for_each(|backup| line("backup", crate::commands::backup::line(backup)))?;
    if let Some(lease) = health.synchronous {
        line("commits", format!("synchronous: they wait for the bucket; the lease is {}", render::duration(lease)))?;
    }
    match &health.upstream {
        Some(upstream) if upstream.follows => {
            let caught_up = health.caught_up.map(|time| format!("; it had everything at {}", render::local(time)));
            line("standby", format!("of {}, and can only be read{}", upstream.url, caught_up.unwrap_or_default()))?
        }
        Some(upstream) => {
            line("restore", format!("older pages are still in {}: `quorate repair` fetches them", upstream.url))?
        }
        None => (),
    }
    space_chart::print_usage(ctx, health, &reader.usage())?;
    if let Some(text) = history::info_line(&health.history) {
        line("history", text)?;
    }
    forks::info_line(reader).map_or(Ok(()), |text| line("forks", text))?;
    for (i, az) in health.azs.iter().enumerate() {
        line(&format!("AZ {i}"), format!("{}  {}", az.path.display(), render_az(az, health.block_size)))?;
    }
    if let Some(shared) = render::shared_device(&health.shared_devices) {
        line("shared device", shared)?;
    }
    line("repair", render_repair(health.whole(), &health.repair))?;
    let flushes = "a log write counts once it is flushed; slots on one ext4 may share the flush";
    line("durability", format!("{}: {flushes}", health.durability))?;
    line(
        "io_uring",
        check_io_uring().map_or_else(|why| format!("not available: {why}; threads are used"), String::from),
    )?;
    health.slots.iter().try_for_each(|slot| line(&format!("slot {}", slot.slot), render_slot(slot)))?;
    contents::print(ctx, reader)
}

/// Prints a line of `quorate info`: a label in a column of its own, then the text.
pub fn print_labelled(ctx: &Context, label: &str, text: impl std::fmt::Display) -> Result<(), CliError> {
    ctx.print_text(format_args!("{label:<14}{text}"))
}

fn render_az(az: &AzHealth, block_size: u32) -> String {
    if !az.present {
        return format!("missing: mount its disk; on a new disk with other files: mkdir {}", az.path.display());
    }
    let io = if az.direct_io { "direct" } else { "buffered" };
    let volatile = if az.volatile { ", does not survive a restart" } else { "" };
    let target = link_target(&az.path).map_or(String::new(), |target| format!("  in {target}"));
    let blocks = if block_size == 512 && !az.small_sectors { ", no small blocks: commits take 4 KiB" } else { "" };
    format!("{}, {io} I/O{volatile}{blocks}{target}", az.file_system)
}

/// How much repair is left, as the superblocks record it.
fn render_repair(whole: usize, repair: &RepairHealth) -> String {
    let mut left = Vec::new();
    if repair.bytes_left > 0 {
        left.push(format!("{} left to check, and to copy where missing", render::bytes(repair.bytes_left)));
    }
    if !repair.unchecked.is_empty() {
        let (from, to) = (repair.unchecked.from, repair.unchecked.to);
        left.push(format!("LSN {from}..{to} not checked: an earlier process may have left its copies unequal"));
    }
    let mut text = match (whole, &left[..]) {
        (6, []) => "whole".to_string(),
        (_, []) => format!("{whole} of 6 slots are whole"),
        _ => left.join(", "),
    };
    if repair.scrub_at.0 > 0 {
        text += &format!("; the scrub has reached LSN {}", repair.scrub_at);
    }
    text
}

fn render_slot(slot: &SlotHealth) -> String {
    let gaps: Vec<String> = slot.gaps.iter().map(|gap| format!("{}..{}", gap.from, gap.to)).collect();
    let gaps = if gaps.is_empty() { "none".into() } else { gaps.join(" ") };
    let scl = slot.scl.map_or("-".into(), |scl| scl.to_string());
    let allocated = render::bytes(allocated_bytes(&slot.path));
    let target = link_target(&slot.path).map_or(String::new(), |target| format!("  in {target}"));
    format!("{}  SCL {scl}  gaps {gaps}  {allocated} on disk{target}", render_slot_state(slot))
}

/// `ok`, or why the slot is unavailable.
pub fn render_slot_state(slot: &SlotHealth) -> String {
    match (&slot.fault, &slot.away) {
        (Some(fault), _) => fault.clone(),
        (None, Some(away)) => format!("unavailable: {away}"),
        (None, None) if slot.gaps.is_empty() => "ok".into(),
        (None, None) => "not whole: a part of its copy is missing; the next writer fills it".into(),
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
            "bytes_allocated": allocated_bytes(&s.path), "link": link_target(&s.path) })
    });
    let azs = health.azs.iter().map(|az| {
        json!({ "path": az.path.display().to_string(), "present": az.present, "file_system": az.file_system,
            "direct_io": az.direct_io, "volatile": az.volatile, "link": link_target(&az.path) })
    });
    json!({
        "volume": health.volume.to_string(), "epoch": health.epoch,
        "writer": health.holder.map(|h| json!({ "pid": h.pid, "epoch": h.epoch })), "settled": reader.settled().0,
        "vdl": health.vdl.0, "vcl": health.vcl.0, "manifest": health.manifest.0, "redo": health.redo.0,
        "page_size": health.page_size, "block_size": health.block_size, "pg_size": health.pg_size,
        "repair": repair_facts(health), "slots": slots.collect::<Vec<_>>(), "azs": azs.collect::<Vec<_>>(),
        "shared_devices": health.shared_devices, "space": space_chart::facts(health),
        "rescue": health.rescue.as_ref().map(|r| json!({
            "slots": r.slots.iter().map(|s| s.0).collect::<Vec<_>>(), "acknowledged": r.acknowledged.0 })),
        "sealing": health.sealing.as_ref().map(crate::commands::keys::facts),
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
        "scrub_at": r.scrub_at.0 })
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

/// The target of the symbolic link that `quorate replace` or `quorate move` put in the place of a directory.
fn link_target(directory: &Path) -> Option<String> {
    std::fs::read_link(directory).ok().map(|target| target.display().to_string())
}

/// Bytes that a slot's files take on its disk.
fn allocated_bytes(slot: &Path) -> u64 {
    let allocated = |entry: std::io::Result<std::fs::DirEntry>| Some(entry.ok()?.metadata().ok()?.blocks() * 512);
    std::fs::read_dir(slot).map_or(0, |entries| entries.filter_map(allocated).sum())
}

fn print_slots_of_unreadable_volume(ctx: &Context, volume: &VolumePath, e: &OpenError) -> Result<(), CliError> {
    let faults = match e {
        OpenError::Quorum { slots, .. } | OpenError::Lost { slots, .. } => &slots.0[..],
        _ => &[],
    };
    let mut slots = Vec::new();
    for (i, path) in volume.slots().iter().enumerate() {
        let fault = faults.iter().find(|(slot, _)| usize::from(slot.0) == i);
        let state = match fault {
            Some((_, fault)) => fault.to_string(),
            None if path.is_dir() => "its directory exists".into(),
            None => "its directory is missing".into(),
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
