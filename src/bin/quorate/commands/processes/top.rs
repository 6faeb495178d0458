//! The command `top`: draws the state of a volume once a second.

use super::metrics::{Meter, Reading};
use crate::cli_error::CliError;
use crate::commands::info::check;
use crate::context::Context;
use crate::help::examples;
use crate::input::common_flags::VOLUME;
use crate::input::volume_path::VolumePath;
use crate::output::render;
use quorate::ConditionKind;
use serde_json::json;
use std::io::{IsTerminal, Write};
use std::time::Duration;

/// The width of the drawings.
const WIDTH: usize = 60;

/// Show the state of a volume, updated every second
///
/// Displays conditions, copies, members, commits, repair progress and space.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate top db"]))]
pub struct TopArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// Stop after this many updates [default: unlimited on a terminal, otherwise 1]
    #[arg(long)]
    count: Option<u64>,
}

pub fn run(ctx: &Context, arguments: &TopArguments) -> Result<(), CliError> {
    let TopArguments { volume: ref path, count } = *arguments;
    let is_terminal = std::io::stdout().is_terminal();
    let (mut meter, mut rates) = (Meter::new(ctx, path), vec![0.0; WIDTH]);
    let mut before = meter.read_first()?;
    for _ in 0..count.unwrap_or(if is_terminal { u64::MAX } else { 1 }) {
        std::thread::sleep(Duration::from_secs(1));
        let now = meter.read();
        let commits = now.commits(&before);
        rates.remove(0);
        rates.push(commits.per_second);
        let writer = meter.writer.as_ref().map(|w| format!("{}{}", w.holder(), super::at_address(&w.address())));
        let status = check::word(now.conditions.iter().map(|condition| condition.severity).max());
        let mut lines = vec![format!("status    {status}")];
        lines.extend(now.conditions.iter().map(|c| format!("{:10}{}", c.severity, check::line(c))));
        lines.push(format!("writer    {}", writer.as_deref().unwrap_or("none")));
        // A standby has no members, and a writer that hangs would not answer.
        let is_silent = now.conditions.iter().any(|c| c.kind() == Some(ConditionKind::WriterSilent));
        let asked = meter.writer.as_ref().filter(|_| !is_silent && now.get("standby") == 0.0);
        let mut members = Vec::new();
        match asked.map_or(Ok(Vec::new()), |writer| writer.members()) {
            Ok(all) => all.iter().map(super::describe).for_each(|(facts, line)| {
                members.push(facts);
                lines.push(line);
            }),
            Err(e) => lines.push(format!("members   {e}")),
        }
        lines.extend([
            String::new(),
            format!("commits   {commits}"),
            format!("{:10}{}", "", curve(&rates)),
            String::new(),
        ]);
        lines.extend((0..6).map(|slot| slot_line(&now, &before, slot)));
        lines.extend(repair_and_space(&now).lines().map(String::from));
        let facts = json!({ "commits": commits.facts(), "members": members, "metrics": now.facts(),
            "status": status, "conditions": check::facts(&now.conditions) });
        if is_terminal && !ctx.json {
            // Clears the screen. A failure shows again in the next line.
            let _ = write!(std::io::stdout(), "\x1b[H\x1b[2J");
        }
        ctx.print_lines(facts, lines)?;
        if crate::output::is_pipe_closed() {
            break;
        }
        before = now;
    }
    Ok(())
}

fn curve(values: &[f64]) -> String {
    let highest = values.iter().copied().fold(1.0, f64::max);
    values.iter().filter_map(|value| "▁▂▃▄▅▆▇█".chars().nth((value / highest * 7.0).ceil() as usize)).collect()
}

fn slot_line(now: &Reading, before: &Reading, slot: u8) -> String {
    let name = |metric: &str| format!("slot_{metric}{{slot=\"{slot}\"}}");
    let state = match [name("up"), name("full")].map(|name| now.get(&name) > 0.0) {
        [_, true] => "FULL",
        [false, _] => "DOWN",
        _ => "ok",
    };
    let [writes, reads] =
        ["written_bytes_total", "read_bytes_total"].map(|of| render::bytes(now.rate(before, &name(of)) as u64));
    let behind = render::bytes(now.get(&name("behind_bytes")) as u64);
    format!("slot {slot}    {state:5}writes {writes:>10}/s  reads {reads:>10}/s  behind {behind:>10}")
}

fn repair_and_space(now: &Reading) -> String {
    let parts = ["live_bytes", "pinned_bytes", "dead_bytes"].map(|name| now.get(name));
    let step = parts.iter().sum::<f64>().max(1.0) / WIDTH as f64;
    let bar: String =
        ["#", "+", "."].iter().zip(parts).map(|(sign, part)| sign.repeat((part / step).round() as usize)).collect();
    let [live, pinned, dead] = parts.map(|part| render::bytes(part as u64));
    let [left, disks] = ["repair_left_bytes", "disk_bytes"].map(|name| render::bytes(now.get(name) as u64));
    let repair = format!("repair    {} of 6 copies complete, {left} to check", now.get("slots_whole"));
    format!(
        "{repair}\n\nspace     {bar}\n          # live {live}, + retained {pinned}, . reclaimable {dead}; {disks} \
         across all copies"
    )
}
