//! The lines that `info --verbose` adds: log positions, sizes, space accounting, and the state of each slot.

use super::{allocated_bytes, check_io_uring, link_target, print_labelled, render_slot_state, space_chart};
use crate::cli_error::CliError;
use crate::context::Context;
use crate::output::render;
use quorate::{AzHealth, EpochNumber, Health, Reader, RepairHealth, SlotHealth};

pub fn print(ctx: &Context, reader: &Reader, health: &Health) -> Result<(), CliError> {
    let line = |label: &str, text: String| print_labelled(ctx, label, text);
    ctx.print_text("")?;
    line("volume", health.volume.to_string())?;
    line("epoch", EpochNumber(health.epoch).to_string())?;
    line("settled", format!("{} (no later writer can discard log below this LSN)", reader.settled()))?;
    line("VDL", format!("{} (the newest state that can be read)", health.vdl))?;
    line("VCL", format!("{} (durable in at least four copies)", health.vcl))?;
    health.backup.iter().try_for_each(|backup| line("shipped", format!("{} (in the bucket)", backup.shipped)))?;
    line("manifest", format!("{} (recovery starts at the redo point, {})", health.manifest, health.redo))?;
    let sizes = [u64::from(health.page_size), u64::from(health.block_size), health.pg_size].map(render::bytes);
    line("sizes", format!("page {}, block {}, protection group {}", sizes[0], sizes[1], sizes[2]))?;
    space_chart::print_usage(ctx, health, &reader.usage())?;
    for (i, az) in health.azs.iter().enumerate() {
        line(&format!("AZ {i}"), format!("{}  {}", az.path.display(), render_az(az, health.block_size)))?;
    }
    line("repair", render_repair(health.whole(), &health.repair))?;
    let flushes = "each log write is flushed; copies on the same ext4 file system may share a flush";
    line("durability", format!("{}: {flushes}", health.durability))?;
    line("io_uring", check_io_uring().map_or_else(|why| format!("not available: {why}; using threads"), String::from))?;
    health.slots.iter().try_for_each(|slot| line(&format!("slot {}", slot.slot), render_slot(slot)))
}

fn render_az(az: &AzHealth, block_size: u32) -> String {
    if !az.present {
        return "missing".into();
    }
    let io = if az.direct_io { "direct" } else { "buffered" };
    let volatile = if az.volatile { ", does not survive a restart" } else { "" };
    let target = link_target(&az.path).map_or(String::new(), |target| format!("  in {target}"));
    let blocks = match az.no_small_blocks {
        Some(why) if block_size == 512 => format!(", no small blocks: commits take 4 KiB ({why})"),
        _ => String::new(),
    };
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
        (6, []) => "complete".to_string(),
        (_, []) => format!("{whole} of 6 copies are complete"),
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
