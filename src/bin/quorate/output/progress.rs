//! Shows how far long work has come: a bar or a spinner on a terminal, else a line every two seconds.

use crate::cli_error::CliError;
use crate::context::AnyWriter;
use crate::context::Context;
use crate::output::render;
use indicatif::{ProgressBar, ProgressStyle};
use quorate::{Away, Health, RepairHealth, SlotHealth, Volume};
use serde_json::{Value, json};
use std::io::IsTerminal;
use std::time::{Duration, Instant};

/// Time between two lines.
const LINE_INTERVAL: Duration = Duration::from_secs(2);
/// Time between two lines while the amount of work stays the same.
const UNCHANGED_INTERVAL: Duration = Duration::from_secs(30);
/// How long to wait for unavailable slots. Their directories are tried every two seconds, so each gets two tries.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait without progress if something cannot be repaired.
const UNREPAIRABLE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait without progress for any other reason, such as a disk that is full or hangs.
const NO_PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a command that has done its work waits for slots that get nothing.
const STUCK_TIMEOUT: Duration = Duration::from_secs(2);

fn is_drawn(ctx: &Context) -> bool {
    !ctx.json && std::io::stderr().is_terminal()
}

/// The progress of a repair, of which the total amount of work is known.
pub struct RepairProgress<'a> {
    ctx: &'a Context,
    /// The command; in JSON, the key of the facts.
    command: &'static str,
    bar: Option<ProgressBar>,
    last_line: Option<Instant>,
    lines: ProgressLines,
}

impl<'a> RepairProgress<'a> {
    pub fn new(ctx: &'a Context, command: &'static str) -> RepairProgress<'a> {
        // `set_prefix` would draw the bar before the amounts are known.
        let bar = is_drawn(ctx).then(|| ProgressBar::new(0).with_prefix(command));
        if let Some(bar) = &bar
            && let Ok(style) = ProgressStyle::with_template("{prefix} {wide_bar} {bytes}/{total_bytes} {msg}")
        {
            bar.set_style(style);
        }
        RepairProgress { ctx, command, bar, last_line: None, lines: ProgressLines::default() }
    }

    pub fn show(&mut self, repair: &RepairHealth) -> Result<(), CliError> {
        if self.draw(repair) {
            return Ok(());
        }
        if repair.bytes_left == 0 || self.last_line.is_some_and(|at| at.elapsed() < LINE_INTERVAL) {
            return Ok(());
        }
        self.last_line = Some(Instant::now());
        if self.ctx.json {
            return self.ctx.print(json!({ self.command: repair_facts(repair) }), "");
        }
        let line = self.lines.next(repair, Instant::now());
        line.map_or(Ok(()), |line| self.ctx.print_text(format_args!("{}: {line}", self.command)))
    }

    /// Draws the bar. False if there is none.
    fn draw(&self, repair: &RepairHealth) -> bool {
        let Some(bar) = &self.bar else { return false };
        let total = repair.bytes_done + repair.bytes_left;
        // A bar with a total of 0 looks complete.
        if total > 0 {
            bar.set_length(total);
            bar.set_position(repair.bytes_done);
            bar.set_message(render_rate(repair));
        }
        true
    }

    /// Removes the bar, so that the next output has the line for itself.
    pub fn finish(self) {
        if let Some(bar) = self.bar {
            bar.finish_and_clear();
        }
    }
}

/// Chooses the lines of a repair's progress, so that each one tells something new.
#[derive(Default)]
struct ProgressLines {
    /// The bytes by which the work has shrunk. The writer's own count stays at 0 after a scrub has added work.
    done: u64,
    /// The bytes that were left in the last line, and its time.
    last: Option<(u64, Instant)>,
}

impl ProgressLines {
    fn next(&mut self, repair: &RepairHealth, now: Instant) -> Option<String> {
        let left = render::bytes(repair.bytes_left);
        let text = match self.last {
            Some((before, at)) if before == repair.bytes_left => {
                (now.duration_since(at) >= UNCHANGED_INTERVAL).then(|| format!("still {left} left"))?
            }
            last => {
                let shrunk = last.map_or(0, |(before, _)| before.saturating_sub(repair.bytes_left));
                self.done = repair.bytes_done.max(self.done + shrunk);
                let done = if self.done == 0 { String::new() } else { format!("{} done, ", render::bytes(self.done)) };
                let has_grown = last.is_some_and(|(before, _)| before < repair.bytes_left);
                let more = if has_grown { "found more to check: " } else { "" };
                format!("{more}{done}{left} left {}", render_rate(repair)).trim_end().into()
            }
        };
        self.last = Some((repair.bytes_left, now));
        Some(text)
    }
}

fn render_rate(repair: &RepairHealth) -> String {
    let time_left = |left: Duration| format!(", about {} s left", left.as_secs().max(1));
    match repair.bytes_per_second {
        0 => String::new(),
        rate => format!("({}/s{})", render::bytes(rate), repair.left.map_or(String::new(), time_left)),
    }
}

pub fn repair_facts(r: &RepairHealth) -> Value {
    json!({ "bytes_done": r.bytes_done, "bytes_left": r.bytes_left, "bytes_per_second": r.bytes_per_second,
        "seconds_left": r.left.map(|l| l.as_secs()), "unmendable": r.unmendable })
}

/// The progress of work whose total amount is not known.
pub struct Spinner<'a> {
    ctx: &'a Context,
    /// The command; in JSON, the key of the facts.
    command: &'static str,
    spinner: Option<ProgressBar>,
    last_line: Instant,
}

impl<'a> Spinner<'a> {
    pub fn new(ctx: &'a Context, command: &'static str) -> Spinner<'a> {
        Spinner { ctx, command, spinner: is_drawn(ctx).then(ProgressBar::new_spinner), last_line: Instant::now() }
    }

    pub fn show(&mut self, facts: &Value, text: &str) -> Result<(), CliError> {
        let command = self.command;
        if let Some(spinner) = &self.spinner {
            spinner.set_message(format!("{command}: {}", quorate::printable::printable(text)));
            spinner.tick();
            return Ok(());
        }
        if self.last_line.elapsed() < LINE_INTERVAL {
            return Ok(());
        }
        self.last_line = Instant::now();
        self.ctx.print(json!({ command: facts }), format_args!("{command}: {text}"))
    }

    /// Removes the spinner, so that the next output has the line for itself.
    pub fn finish(self) {
        if let Some(spinner) = self.spinner {
            spinner.finish_and_clear();
        }
    }
}

/// Waits until everything that can be repaired is repaired, and unavailable slots have had time to rejoin. It gives up
/// after `timeout`, or earlier if there is no progress. Returns the last state, and whether the repair is complete.
pub fn wait_until_repaired(
    ctx: &Context,
    volume: &AnyWriter,
    command: &'static str,
    timeout: Duration,
) -> Result<(Health, bool), CliError> {
    const TURN: Duration = Duration::from_millis(200);
    let start = Instant::now();
    let mut progress = RepairProgress::new(ctx, command);
    let (mut last_change, mut last_counts) = (start, (0, 0));
    loop {
        let mut health = volume.health()?;
        let mut repaired = volume.ask().wait_repaired(TURN, &mut health)?;
        if repaired {
            // Read the health again, because the faults seen before the wait may have been repaired.
            health = volume.health()?;
            repaired = volume.ask().wait_repaired(TURN, &mut health)?;
        }
        let repair = &health.repair;
        progress.show(repair)?;
        let counts = (repair.bytes_left, repair.mends);
        if counts != last_counts {
            (last_change, last_counts) = (Instant::now(), counts);
        }
        let patience = if repair.unmendable > 0 { UNREPAIRABLE_TIMEOUT } else { NO_PROGRESS_TIMEOUT };
        let give_up = last_change.elapsed() > patience || start.elapsed() > timeout || health.ended.is_some();
        // A writer in another process may not have noticed yet that a slot was replaced.
        let some_unavailable = health.slots.iter().any(|slot| slot.away.is_some() || slot.fault.is_some());
        if give_up || repaired && (!some_unavailable || start.elapsed() > REJOIN_TIMEOUT) {
            progress.finish();
            return Ok((health, repaired));
        }
    }
}

/// Waits while slots that fell behind get what they lack, for at most `timeout`. Shows a bar on a terminal.
pub fn wait_for_copies(ctx: &Context, volume: &Volume, timeout: Duration) {
    let start = Instant::now();
    let mut progress: Option<RepairProgress<'_>> = None;
    let (mut last_change, mut last_left) = (start, 0);
    while start.elapsed() < timeout && last_change.elapsed() < STUCK_TIMEOUT {
        let health = volume.own_health();
        let comes_back = |away| matches!(away, None | Some(Away::Behind));
        let lacks = |slot: &SlotHealth| comes_back(slot.away) && !slot.gaps.is_empty();
        if health.ended.is_some() || health.repair.paused || !health.slots.iter().any(lacks) {
            break;
        }
        if health.repair.bytes_left != last_left {
            (last_change, last_left) = (Instant::now(), health.repair.bytes_left);
        }
        if is_drawn(ctx) {
            progress.get_or_insert_with(|| RepairProgress::new(ctx, "copying")).draw(&health.repair);
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    if let Some(progress) = progress {
        progress.finish();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_tells_something_new() {
        let mut lines = ProgressLines::default();
        let begun = Instant::now();
        for (seconds, bytes_left, line) in [
            (0, 500, Some("500 B left")),
            (2, 500, None),
            (4, 900, Some("found more to check: 900 B left")),
            (6, 700, Some("200 B done, 700 B left")),
            (8, 700, None),
            (36, 700, Some("still 700 B left")),
            (38, 700, None),
            (40, 600, Some("300 B done, 600 B left")),
        ] {
            let mut repair = RepairHealth::default();
            repair.bytes_left = bytes_left;
            assert_eq!(lines.next(&repair, begun + Duration::from_secs(seconds)).as_deref(), line, "{seconds}");
        }
    }
}
