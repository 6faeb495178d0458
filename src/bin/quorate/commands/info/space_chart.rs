//! Shows how much space the log takes, for `info` and `demo`: one bar for live, pinned and dead data, then bars for the
//! protection groups. Also as JSON.

use crate::cli_error::CliError;
use crate::commands::info::{files_of, print_labelled};
use crate::commands::repair::{cold, compact};
use crate::context::Context;
use crate::output::render;
use quorate::{Cold, FormSpace, Health, SpaceUsage};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Characters of a bar.
const WIDTH: usize = 32;
/// The newest groups have one bar each; all older ones share one.
const BARS: usize = 8;

/// A protection group.
struct ProtectionGroup {
    number: u64,
    /// The size of its files on disk, on the slot where they are largest.
    bytes: u64,
}

fn protection_groups(health: &Health) -> Vec<ProtectionGroup> {
    let mut bytes_by_number: BTreeMap<u64, u64> = BTreeMap::new();
    for slot in &health.slots {
        let mut own: BTreeMap<u64, u64> = BTreeMap::new();
        for (name, allocated) in files_of(&slot.path) {
            let digits = name.to_str().and_then(|name| name.strip_prefix("seg-").or(name.strip_prefix("cold-")));
            let number = digits.and_then(|digits| u64::from_str_radix(digits, 16).ok());
            if let Some(number) = number {
                let bytes = bytes_by_number.entry(number).or_default();
                let sum = own.entry(number).or_default();
                *sum += allocated;
                *bytes = (*bytes).max(*sum);
            }
        }
    }
    bytes_by_number.into_iter().map(|(number, bytes)| ProtectionGroup { number, bytes }).collect()
}

/// The number of protection groups of a volume.
pub fn count_groups(health: &Health) -> usize {
    protection_groups(health).len()
}

/// How many characters of a bar stand for `part`. At least one if `part` is not zero.
fn length(part: u64, whole: u64) -> usize {
    let length = u128::from(part) * WIDTH as u128 / u128::from(whole.max(1));
    (length as usize).clamp(usize::from(part > 0), WIDTH)
}

/// A bar with `first` as `#`, `second` as `+`, and the rest of `whole` as `.`.
fn bar(first: u64, second: u64, whole: u64) -> String {
    let first = length(first, whole);
    let second = length(second, whole).min(WIDTH - first);
    format!("{}{}{}", "#".repeat(first), "+".repeat(second), ".".repeat(WIDTH - first - second))
}

/// The label and the text of each line.
fn group_lines(groups: &[ProtectionGroup], pg_size: u64) -> Vec<(String, String)> {
    let (old, new) = groups.split_at(groups.len().saturating_sub(BARS));
    let line = |label: String, bytes: u64, whole: u64| {
        (label, format!("{}  {} of {}", bar(bytes, 0, whole), render::bytes(bytes), render::bytes(whole)))
    };
    let mut lines = Vec::new();
    if let (Some(first), Some(last)) = (old.first(), old.last()) {
        let (bytes, whole) = (old.iter().map(|group| group.bytes).sum(), old.len() as u64 * pg_size);
        lines.push(line(format!("PG {} to {}", first.number, last.number), bytes, whole));
    }
    lines.extend(new.iter().map(|group| line(format!("PG {}", group.number), group.bytes, pg_size)));
    lines
}

/// Prints the chart.
pub fn print(ctx: &Context, health: &Health) -> Result<(), CliError> {
    let (log, limit) = (render::bytes(health.log_bytes), render::bytes(health.log_bytes_max));
    print_labelled(ctx, "space", format_args!("{log} of log, in extents of 64 MiB; at most {limit}"))?;
    let s = &health.space;
    let [live, dead, pinned] = [s.live, s.dead, s.pinned].map(render::bytes);
    let bar = bar(s.live, s.pinned, s.allocated);
    print_labelled(ctx, "one copy", format_args!("{bar}  # live {live}, + pinned {pinned}, . dead {dead}"))?;
    group_lines(&protection_groups(health), health.pg_size)
        .iter()
        .try_for_each(|(label, text)| print_labelled(ctx, label, text))
}

/// Each form's space, and what it saves against the chosen one.
fn choices(chosen: Cold, usage: &SpaceUsage) -> impl Iterator<Item = (FormSpace, i64)> {
    let now = usage.forms.iter().find(|space| space.form == chosen).map_or(0, |space| space.bytes);
    usage.forms.iter().map(move |space| (*space, now as i64 - space.bytes as i64))
}

/// The health with the sampled figures in place of a reader's bounds.
fn sampled(health: &Health, usage: &SpaceUsage) -> Health {
    let mut health = health.clone();
    let space = &mut health.space;
    space.live = usage.live.unwrap_or(space.live);
    space.pinned = usage.history.unwrap_or(0);
    space.dead = space.allocated.saturating_sub(space.live + space.pinned);
    health
}

/// Prints the chart, where the bytes are, and what each form of cold log would take.
pub fn print_usage(ctx: &Context, health: &Health, usage: &SpaceUsage) -> Result<(), CliError> {
    print(ctx, &sampled(health, usage))?;
    let history = match usage.history {
        Some(bytes) => format!("about {} is history, which is the pinned log", render::bytes(bytes)),
        None => "without the key all log counts as live".into(),
    };
    print_labelled(ctx, "in a copy", format_args!("about {} is padding; {history}", render::bytes(usage.padding)))?;
    print_labelled(ctx, "cold log", cold::text(&health.cold))?;
    choices(health.cold.wanted, usage).try_for_each(|(FormSpace { form, bytes, reserve_bytes, .. }, saved)| {
        let difference = render::bytes(saved.unsigned_abs());
        let change = match saved {
            _ if form == health.cold.wanted => "as chosen".into(),
            0 => "the same".into(),
            1.. => format!("{difference} less"),
            _ => format!("{difference} more"),
        };
        print_labelled(
            ctx,
            &format!("with {form}"),
            format_args!(
                "about {} on all slots ({} of it reserve), {change}",
                render::bytes(bytes),
                render::bytes(reserve_bytes)
            ),
        )
    })
}

/// The `usage` object of `quorate info --json`.
pub fn usage_facts(health: &Health, usage: &SpaceUsage) -> Value {
    let forms: BTreeMap<String, Value> = choices(health.cold.wanted, usage)
        .map(|(space, saved)| {
            (
                space.form.to_string(),
                json!({ "bytes": space.bytes, "reserve_bytes": space.reserve_bytes, "saved": saved }),
            )
        })
        .collect();
    json!({ "live": usage.live, "history": usage.history,
        "dead": usage.live.map(|_| sampled(health, usage).space.dead),
        "padding": usage.padding, "forms": forms })
}

/// The `space` object of `quorate info --json`.
pub fn facts(health: &Health) -> Value {
    let pgs: Vec<Value> =
        protection_groups(health).iter().map(|group| json!({ "pg": group.number, "bytes": group.bytes })).collect();
    json!({ "log_bytes": health.log_bytes, "log_bytes_max": health.log_bytes_max, "pgs": pgs,
        "device_bytes": health.device_bytes, "copy": compact::facts(&health.space), "cold": cold::facts(&health.cold) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(number: u64, bytes: u64) -> ProtectionGroup {
        ProtectionGroup { number, bytes }
    }

    #[test]
    fn a_bar_is_as_full_as_its_group() {
        let full = |part, whole| bar(part, 0, whole).matches('#').count();
        assert_eq!(
            [full(0, 64), full(1, 64), full(32, 64), full(63, 64), full(64, 64), full(99, 64)],
            [0, 1, 16, 31, 32, 32]
        );
        assert_eq!((full(u64::MAX, u64::MAX), full(1, 0), bar(9, 0, 7).len()), (WIDTH, WIDTH, WIDTH));
        assert_eq!(bar(32, 16, 64), format!("{}{}{}", "#".repeat(16), "+".repeat(8), ".".repeat(8)));
        assert_eq!((bar(64, 64, 64), bar(0, 0, 0)), ("#".repeat(WIDTH), ".".repeat(WIDTH)));
    }

    #[test]
    fn old_groups_share_a_bar() {
        let few = group_lines(&[group(0, 64 << 20), group(1, 32 << 20)], 64 << 20);
        assert_eq!((few[0].0.as_str(), few[1].0.as_str(), few.len()), ("PG 0", "PG 1", 2));
        assert!(few[1].1.ends_with("  32.0 MiB of 64.0 MiB") && few[1].1.starts_with(&"#".repeat(16)), "{few:?}");
        let many: Vec<ProtectionGroup> = (3..30).map(|number| group(number, 64 << 20)).collect();
        let lines = group_lines(&many, 64 << 20);
        assert_eq!((lines.len(), lines[0].0.as_str(), lines[8].0.as_str()), (9, "PG 3 to 21", "PG 29"));
    }
}
