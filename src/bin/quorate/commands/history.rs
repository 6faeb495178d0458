//! The commands `snapshot`, `snapshots`, `forget`, `window`, `backtrack`, `diff` and `history`: past states of a
//! volume.

pub mod clone;

use crate::cli_error::CliError;
use crate::commands::backup;
use crate::commands::protection::Protection;
use crate::context::Context;
use crate::help::examples;
use crate::input::common_flags::{SOURCE, VOLUME, WINDOW_BYTES};
use crate::input::past_state::Found;
use crate::input::volume_path::VolumePath;
use crate::input::{parse, past_state};
use crate::output::render;
use quorate::{Backtrack, Clock, EpochNumber, HistoryHealth, Lsn, PastCheckpoint, Snapshot};
use serde_json::{Value, json};
use std::io::IsTerminal;
use std::time::{Duration, SystemTime};

/// Help for an argument that names a past state.
const RESTORE_POINT: &str = "A snapshot name, an LSN, or a time (see `backtrack --help`)";

/// Save the current state as a named snapshot
///
/// The snapshot is kept until you delete it with `forget`.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate snapshot db monday"]))]
pub struct SnapshotArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// The name of the snapshot: 1 to 255 bytes
    #[arg(value_parser = parse::snapshot_name)]
    name: String,
}

/// `quorate snapshot`: names the newest state, so that it is kept.
pub fn snapshot(ctx: &Context, arguments: &SnapshotArguments) -> Result<(), CliError> {
    let SnapshotArguments { volume: path, name } = arguments;
    let snapshot = ctx.change(path, |writer| Ok(writer.ask().snapshot(name)?))?;
    let facts = json!({ "snapshot": snapshot.name, "lsn": snapshot.lsn.0, "time": render::rfc3339(snapshot.time) });
    ctx.print(facts, format_args!("snapshot {name} at LSN {}", snapshot.lsn))
}

/// The log that is kept for past states is counted when reclaiming meets it, so the count is a lower bound.
fn at_least(held: u64) -> Option<String> {
    (held > 0).then(|| format!("at least {}", render::bytes(held)))
}

/// List the snapshots
///
/// Their sizes are measured during cleanup, so they can lag. Run `compact` to update them.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate snapshots db"]))]
pub struct SnapshotsArguments {
    #[arg(help = SOURCE)]
    volume: VolumePath,
}

/// `quorate snapshots`: one line for each snapshot, oldest first.
pub fn snapshots(ctx: &Context, arguments: &SnapshotsArguments) -> Result<(), CliError> {
    let SnapshotsArguments { volume: path } = arguments;
    let snapshots = match backup::of_url(ctx, path)? {
        Some(archive) => archive.snapshots()?,
        None => ctx.open_state(path)?.snapshots(),
    };
    for s in snapshots {
        let facts = json!({ "snapshot": s.name, "lsn": s.lsn.0, "time": render::rfc3339(s.time), "held": s.held });
        let time = render::time_column(s.time);
        let held = at_least(s.held).map_or("size not measured yet".into(), |held| format!("holds {held}"));
        ctx.print(facts, format_args!("{:>16}  {time}  {held:25}  {}", s.lsn.0, s.name))?;
    }
    Ok(())
}

/// Delete a snapshot, pre-rewind states, a lost site or disk faults
///
/// Space that only they used is reclaimed in the background.
#[derive(clap::Args)]
#[command(visible_alias = "delete-snapshot")]
#[command(after_help = examples(&["quorate forget db monday", "quorate forget db --rewinds", "quorate forget db --site berlin"]))]
pub struct ForgetArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// The name of the snapshot
    #[arg(value_parser = parse::name, required_unless_present_any = ["rewinds", "site", "faults"])]
    name: Option<String>,
    /// Delete the states that are kept to undo rewinds, instead of a snapshot
    #[arg(long, conflicts_with = "name")]
    rewinds: bool,
    /// Stop expecting reports from a site that is gone for good. Use its host, or its name in `cluster status`
    #[arg(long, value_name = "SITE", conflicts_with_all = ["name", "rewinds"])]
    site: Option<String>,
    /// Clear the counts of repairs, errors and departures of all disks, also in parents and forks
    #[arg(long, conflicts_with_all = ["name", "rewinds", "site"])]
    faults: bool,
}

fn states_before_rewinds(count: usize) -> String {
    let states = if count == 1 { "state" } else { "states" };
    format!("the {states} before {}", render::count(count, "rewind"))
}

/// Parents and forks lie on the same disks. Like a scrub, this needs no key.
fn forget_faults(ctx: &Context, path: &VolumePath) -> Result<(), CliError> {
    let mut ctx = ctx.clone();
    ctx.options = ctx.options.caretaker(true);
    super::family::on_all(&ctx, path, &|ctx, path, _| {
        ctx.change(path, |writer| Ok(writer.ask().forget_faults()?))?;
        ctx.print(json!({ "forgot_faults": true }), "cleared the record of disk faults")
    })
}

/// `quorate forget`: deletes a snapshot, or the states before rewinds.
pub fn delete_snapshot(ctx: &Context, arguments: &ForgetArguments) -> Result<(), CliError> {
    let path = &arguments.volume;
    if let Some(site) = &arguments.site {
        return super::backup::sites::forget(ctx, path, site);
    } else if arguments.faults {
        return forget_faults(ctx, path);
    }
    Protection::read(ctx, path)?.check("delete a past state")?;
    let Some(name) = &arguments.name else {
        let count = ctx.change(path, |writer| {
            let count = writer.health()?.history.rewinds;
            writer.ask().forget_rewinds()?;
            Ok(count)
        })?;
        let text = match count {
            0 => "no state was kept to undo a rewind; each fork keeps its own".into(),
            _ => format!("deleted {}", states_before_rewinds(count)),
        };
        return ctx.print(json!({ "forgot_rewinds": count }), text);
    };
    ctx.change(path, |writer| Ok(writer.ask().delete_snapshot(name)?))?;
    ctx.print(json!({ "forgot": name }), format_args!("deleted snapshot {name}"))
}

/// Set how long past states are kept (the history window)
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate window db 7d --bytes 50GiB", "quorate window db off"]))]
pub struct WindowArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// A duration such as 90s, 2h30m or 7d, or off
    #[arg(value_parser = parse::window)]
    time: Duration,
    #[arg(long, value_name = "SIZE", value_parser = parse::size)]
    #[arg(help = format!("{WINDOW_BYTES} [default: the current limit, or 10GiB if the window is off]"))]
    bytes: Option<u64>,
}

const DEFAULT_WINDOW_BYTES: u64 = 10 << 30;

/// The limit to use without `--bytes`. A change of the duration alone must not lower it, which would discard history.
fn kept_limit(ctx: &Context, path: &VolumePath) -> Result<u64, CliError> {
    let old = ctx.open_reader(path)?.own_health().history;
    Ok(if old.window.is_some() && old.window_bytes > 0 { old.window_bytes } else { DEFAULT_WINDOW_BYTES })
}

/// `quorate window`: sets how far back states are kept.
pub fn set_window(ctx: &Context, arguments: &WindowArguments) -> Result<(), CliError> {
    let WindowArguments { volume: ref path, time, bytes } = *arguments;
    let bytes = match bytes {
        Some(bytes) => bytes,
        None if time.is_zero() => DEFAULT_WINDOW_BYTES,
        None => kept_limit(ctx, path)?,
    };
    let is_smaller = || {
        let old = ctx.open_reader(path)?.own_health().history;
        Ok(old.window.is_some_and(|window| time < window || bytes < old.window_bytes))
    };
    Protection::read(ctx, path)?.check_if(is_smaller, "reduce the duration or size of the history window")?;
    ctx.change(path, |writer| Ok(writer.ask().set_window(time, bytes)?))?;
    let facts = json!({ "window_seconds": time.as_secs(), "window_bytes": bytes });
    if time.is_zero() {
        return ctx.print(facts, "the history window is off");
    }
    let (time, bytes) = (render::duration(time), render::bytes(bytes));
    ctx.print(facts, format_args!("history window: {time}, limited to {bytes} of log"))
}

/// The state before all commits. In a fork it is not empty.
const FIRST_STATE: &str = "the state at creation";

/// The state that `backtrack` went back to, or would go back to.
struct RestoreOutcome {
    lsn: u64,
    time: SystemTime,
    clock: Clock,
    /// The LSN that undoes the change; none after a dry run.
    undo: Option<u64>,
}

impl RestoreOutcome {
    fn facts(&self) -> Value {
        let mut facts = json!({ "lsn": self.lsn, "time": render::rfc3339(self.time) });
        if let Some(clock) = past_state::clock_facts(self.clock) {
            facts["clock"] = clock;
        }
        if let Some(undo) = self.undo {
            facts["undo"] = json!(undo);
        }
        facts
    }

    /// Prints the state; `description` says how the command line was understood.
    fn print(&self, ctx: &Context, description: &str) -> Result<(), CliError> {
        // The time of the first state is not known.
        let time = if self.time == SystemTime::UNIX_EPOCH { FIRST_STATE.into() } else { render::local(self.time) };
        let state = format!("{description}: LSN {}, {time}", self.lsn);
        match self.undo {
            None => ctx.print(self.facts(), format_args!("would rewind to {state}")),
            Some(undo) => ctx.print(self.facts(), format_args!("rewound to {state}; undo this with --to {undo}")),
        }
    }
}

/// Rewind the volume to a past state
///
/// The time needed does not depend on the volume's size. The output shows how to undo the rewind. A running `serve`
/// restarts its servers, after a rehearsal on a temporary fork. `--dry-run` also prints the target state.
#[derive(clap::Args)]
#[command(visible_alias = "rewind")]
#[command(after_help = examples(&[
    "quorate backtrack db --to monday",
    r#"quorate backtrack db --to "10m ago" --dry-run"#,
]))]
pub struct BacktrackArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// The state to rewind to: a snapshot name, an LSN, or a time such as 2026-11-26T16:00:00Z, "2h30m ago" or
    /// "yesterday 16:00". If that is ambiguous, put `snapshot:`, `lsn:` or `time:` before it
    #[arg(long, value_name = "RESTORE_POINT")]
    to: String,
    #[command(flatten)]
    rehearsal: super::cluster::RehearsalArguments,
}

/// `quorate backtrack`: goes back to a restore point, or with `dry_run` only prints where it would go.
pub fn backtrack(ctx: &Context, arguments: &BacktrackArguments) -> Result<(), CliError> {
    let BacktrackArguments { volume: ref path, ref to, rehearsal } = *arguments;
    super::server_checks::check_outside(ctx, path, Some(to), "a rewind")?;
    super::server_checks::warn_of_unlogged(ctx, path, to);
    let peers = super::server_checks::peers(ctx, path);
    let rehearse = |found: &Found| super::cluster::rehearse_state(ctx, path, None, Some(found), rehearsal);
    if rehearsal.dry_run {
        if !peers.is_empty() {
            crate::context::note(format!("these would have to be rebuilt: {}", peers.join(", ")));
        }
        let found = past_state::find(&ctx.open_state(path)?, to)?;
        let quorate::Moment { lsn, time, clock, .. } = found.moment;
        RestoreOutcome { lsn: lsn.0, time, clock, undo: None }.print(ctx, &found.description)?;
        return rehearse(&found);
    }
    Protection::read(ctx, path)?.check("discard the changes since that state")?;
    let outcome = |done: Backtrack| RestoreOutcome {
        lsn: done.lsn.0,
        time: done.time,
        clock: done.clock,
        undo: Some(done.undo.0),
    };
    let (outcome, description, server) = ctx.change(path, |writer| {
        let found = match writer.here() {
            Some(volume) => past_state::find(volume, to)?,
            None => past_state::find(&ctx.open_state(path)?, to)?,
        };
        rehearse(&found)?;
        #[cfg(feature = "serve")]
        if writer.here().is_none()
            && let Some((undo, server)) = super::cluster::rewind(ctx, path, &found)?
        {
            let quorate::Moment { lsn, time, clock, .. } = found.moment;
            return Ok((RestoreOutcome { lsn: lsn.0, time, clock, undo: Some(undo) }, found.description, server));
        }
        Ok((outcome(writer.ask().backtrack(found.point)?), found.description, Ok(())))
    })?;
    super::server_checks::record_stale(ctx, path, peers);
    outcome.print(ctx, &description).and(server)
}

/// List the pages that differ between two states
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate diff db monday tuesday"]))]
pub struct DiffArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    #[arg(help = RESTORE_POINT)]
    a: String,
    #[arg(help = RESTORE_POINT)]
    b: String,
}

/// `quorate diff`: the pages in which two states differ, as ranges.
pub fn diff(ctx: &Context, arguments: &DiffArguments) -> Result<(), CliError> {
    let DiffArguments { volume: path, a, b } = arguments;
    let reader = ctx.open_state(path)?;
    let pages = past_state::view(&reader, Some(a))?.diff(&past_state::view(&reader, Some(b))?)?;
    for range in pages.chunk_by(|x, y| x.0 + 1 == y.0) {
        let (first, last) = (range[0].0, range[range.len() - 1].0);
        ctx.print(json!({ "from": first, "to": last }), format_args!("pages {first} to {last}"))?;
    }
    let verb = if pages.len() == 1 { "differs" } else { "differ" };
    ctx.print(json!({ "differ": pages.len() }), format_args!("{} {verb}", render::count(pages.len(), "page")))
}

/// One line of `quorate history`.
struct HistoryLine {
    lsn: u64,
    facts: Value,
    text: String,
    /// Drawn on a terminal, so that the column looks like a line through time.
    mark: char,
}

/// List writer changes, checkpoints, rewinds and snapshots in order
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate history db"]))]
pub struct HistoryArguments {
    #[arg(help = SOURCE)]
    volume: VolumePath,
}

/// `quorate history`: checkpoints, rewinds, snapshots and epochs, oldest first.
pub fn history(ctx: &Context, arguments: &HistoryArguments) -> Result<(), CliError> {
    let HistoryArguments { volume: path } = arguments;
    let mut lines = match backup::of_url(ctx, path)? {
        Some(archive) => history_lines(archive.history()?, archive.snapshots()?, archive.epochs()),
        None => {
            let reader = ctx.open_state(path)?;
            history_lines(reader.history(), reader.snapshots(), reader.epochs())
        }
    };
    lines.sort_by_key(|line| line.lsn);
    let draw_marks = std::io::stdout().is_terminal() && !ctx.json;
    for HistoryLine { lsn, facts, text, mark } in lines {
        let mark = if draw_marks { format!("{mark} ") } else { String::new() };
        ctx.print(facts, format_args!("{mark}{lsn:>16}  {text}"))?;
    }
    Ok(())
}

fn history_lines(
    checkpoints: Vec<PastCheckpoint>,
    snapshots: Vec<Snapshot>,
    epochs: Vec<(u64, Lsn)>,
) -> Vec<HistoryLine> {
    let mut lines = Vec::new();
    for c in checkpoints {
        let (event, text, mark) = match c.rewound {
            Some(to) => ("rewind", format!("rewound to LSN {to}"), '↶'),
            None if c.lsn.0 == 0 => ("begin", FIRST_STATE.into(), '○'),
            None => ("checkpoint", "checkpoint".into(), '│'),
        };
        let facts = json!({ "event": event, "lsn": c.from.0, "time": render::rfc3339(c.time),
            "to": c.rewound.map(|l| l.0) });
        // The time of the first state is not known.
        let time = if event == "begin" { render::no_time() } else { render::time_column(c.time) };
        lines.push(HistoryLine { lsn: c.from.0, facts, text: format!("{time}  {text}"), mark });
    }
    for s in snapshots {
        let facts = json!({ "event": "snapshot", "lsn": s.lsn.0, "time": render::rfc3339(s.time), "name": s.name });
        let text = format!("{}  snapshot {}", render::time_column(s.time), s.name);
        lines.push(HistoryLine { lsn: s.lsn.0, facts, text, mark: '●' });
    }
    for (epoch, begin) in epochs {
        let facts = json!({ "event": "epoch", "lsn": begin.0, "epoch": epoch });
        lines.push(HistoryLine {
            lsn: begin.0,
            facts,
            text: format!("{}  epoch {}", render::no_time(), EpochNumber(epoch)),
            mark: '┬',
        });
    }
    lines
}

/// The `past` object of `quorate info --json`.
pub fn info_facts(h: &HistoryHealth) -> Value {
    json!({ "window_seconds": h.window.map(|w| w.as_secs()), "window_bytes": h.window_bytes, "oldest": h.oldest.0,
        "cut_short": h.cut_short, "held_by_window": h.held_by_window, "held_by_snapshots": h.held_by_snapshots,
        "snapshots": h.snapshots.len(), "rewinds": h.rewinds })
}

/// The line of `quorate info` about the past states that are kept; none if there are none.
pub fn info_line(h: &HistoryHealth) -> Option<String> {
    let mut parts = Vec::new();
    if let Some(time) = h.window {
        let time = render::duration(time);
        let held = at_least(h.held_by_window).map(|held| format!(", holds {held}")).unwrap_or_default();
        let cut_short = if h.cut_short { ", cut short by its size limit" } else { "" };
        parts.push(format!("window {time}, from LSN {}{cut_short}{held}", h.oldest));
    }
    let mut states = Vec::new();
    if !h.snapshots.is_empty() {
        states.push(render::count(h.snapshots.len(), "snapshot"));
    }
    if h.rewinds > 0 {
        states.push(states_before_rewinds(h.rewinds));
    }
    let verb = if h.snapshots.len() + h.rewinds > 1 { "hold" } else { "holds" };
    match at_least(h.held_by_snapshots.saturating_sub(h.held_by_forks)) {
        _ if states.is_empty() => (),
        Some(held) => parts.push(format!("{} {verb} {held}", states.join(" and "))),
        None => parts.push(states.join(" and ")),
    }
    parts.extend(at_least(h.held_by_forks).map(|held| format!("{held} kept only for forks")));
    (!parts.is_empty()).then(|| parts.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn facts_have_the_clock_only_if_it_was_set_back() {
        let facts =
            |clock, undo| RestoreOutcome { lsn: 9, time: SystemTime::UNIX_EPOCH, clock, undo }.facts().to_string();
        let time = "1970-01-01T00:00:00";
        let steady = facts(Clock::Steady, None);
        assert!(steady.starts_with(&format!("{{\"lsn\":9,\"time\":\"{time}")) && !steady.contains("clock"), "{steady}");
        let back = facts(Clock::WentBack { by: Duration::from_millis(1500), at: Lsn(77) }, Some(5));
        for part in ["\"undo\":5", "\"went_back_ms\":1500", "\"at\":77", time] {
            assert!(back.contains(part), "{back} lacks {part}");
        }
    }
}
