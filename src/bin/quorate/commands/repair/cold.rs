//! The command `cold`: chooses between full copies and fragments for the settled log, and waits until it has that form.

use crate::cli_error::{CliError, SecondTry};
use crate::commands::family;
use crate::context::AnyWriter;
use crate::context::{Context, note, warn};
use crate::help::examples;
use crate::input::common_flags::{DAY, VOLUME};
use crate::input::parse;
use crate::input::volume_path::VolumePath;
use crate::output::progress::Spinner;
use crate::output::render;
use quorate::{Cold, ColdError, ColdHealth, Health, Relation, Relative, Volume};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// Time between two reports of progress.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// Other commands wait for coding as long as `cold` does by default.
const FINISH_MAX: Duration = Duration::from_secs(24 * 3600);

/// Save space by erasure coding older data
///
/// New commits are still written to six copies. The command works while the volume is in use, needs no key, and also
/// applies to named forks. If it is interrupted, the volume's writer finishes the conversion.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate cold db 2+4", "quorate cold db off"]))]
pub struct ColdArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// 2+4 uses half the space and can be read from any one disk. 3+3 uses a third and needs two disks. `off` keeps six
    /// full copies
    form: Cold,
    /// Stop waiting after this many seconds
    #[arg(long, value_name = "SECONDS", default_value = DAY, value_parser = parse::seconds)]
    timeout: Duration,
}

pub fn run(ctx: &Context, arguments: &ColdArguments) -> Result<(), CliError> {
    let ColdArguments { volume: ref path, form, timeout } = *arguments;
    let begun = Instant::now();
    let left = || timeout.saturating_sub(begun.elapsed());
    let own = set_form(ctx, path, form, &left);
    // A refusal changes no fork either.
    if own.is_err() && !has_stored(ctx, path, form) {
        return own;
    }
    note_parents(ctx, path, form);
    family::both(own, family::on_forks(ctx, path, &|ctx, path, _| set_form(ctx, path, form, &left)))
}

fn has_stored(ctx: &Context, path: &VolumePath, form: Cold) -> bool {
    ctx.open_reader(path).is_ok_and(|reader| {
        let health = reader.own_health();
        health.cold.wanted == form && !health.upstream.is_some_and(|upstream| upstream.follows)
    })
}

/// A parent's form is not a fork's choice, but it decides how many disks the fork can lose.
fn note_parents(ctx: &Context, path: &VolumePath, form: Cold) {
    for Relative { relation, placement, .. } in Volume::family(path.0.clone(), &ctx.options) {
        if matches!(relation, Relation::Parent(_))
            && let Ok(parent) = ctx.open_reader(&VolumePath(placement))
            && let other = parent.own_health().cold.wanted
            && other != form
        {
            note(format!("the data that the fork inherits from its {relation} stays in {}", name(other)));
        }
    }
}

fn set_form(ctx: &Context, path: &VolumePath, form: Cold, left: &dyn Fn() -> Duration) -> Result<(), CliError> {
    let found = ctx.open_reader(path)?.own_health();
    if found.upstream.is_some_and(|upstream| upstream.follows) {
        return Err(CliError::new(format!("this is a standby: run `quorate follow` with `--cold {form}`")));
    }
    let before = found.device_bytes;
    let earlier = found.cold.wanted;
    let health = ctx.across_writers(path, SecondTry::MayRepeat, || {
        ctx.with_any_writer(path, |writer| {
            writer.ask().set_cold(form)?;
            wait(ctx, writer, left())
        })
    });
    let health = health.inspect_err(|_| {
        if earlier != form && has_stored(ctx, path, form) {
            note(format!("the choice of {form} was saved; run `quorate cold VOLUME {earlier}` to revert it"));
        }
    })?;
    warn_of_risk(&health);
    let after = health.device_bytes;
    let [was, is] = [before, after].map(render::bytes);
    let facts = json!({ "before": before, "after": after, "cold": progress_facts(&health.cold) });
    ctx.print(facts, format_args!("older data is kept in {}; total disk usage: {is}, previously {was}", name(form)))
}

/// Codes all that a command has written, if the volume keeps fragments. A failure is only a warning, because the data is
/// safe in full copies.
pub fn finish_coding(ctx: &Context, volume: &Volume) {
    let health = volume.own_health();
    let form = health.cold.wanted;
    let coded = match health.slots.iter().find(|slot| slot.away.is_some() && !slot.full) {
        _ if form == Cold::Off => return,
        // Waiting would take seconds to tell the same.
        Some(away) => Err(ColdError::Stuck(format!("slot {} is unavailable", away.slot)).into()),
        None => wait(ctx, &AnyWriter::Here(volume), FINISH_MAX),
    };
    if let Err(e) = coded {
        warn(format!(
            "the data is stored, but erasure coding is incomplete: {}; run `quorate cold VOLUME {form}` to continue",
            e.message
        ));
    }
}

/// Waits until the log has its form.
fn wait(ctx: &Context, writer: &AnyWriter, timeout: Duration) -> Result<Health, CliError> {
    let mut health = writer.health()?;
    let begun = Instant::now();
    let mut progress = Spinner::new(ctx, "cold");
    loop {
        let turn = REPORT_INTERVAL.min(timeout.saturating_sub(begun.elapsed()));
        let is_done = writer.ask().wait_cold(turn, &mut health)?;
        if !is_done {
            // Erasure coding first waits for the repair of missing copies, and would look stalled meanwhile. So report
            // the repair's progress too.
            writer.ask().wait_repaired(Duration::ZERO, &mut health)?;
        }
        let stage = if health.cold.present == health.cold.wanted { "" } else { " to convert back to full copies" };
        let repair = match health.repair.bytes_left {
            0 => String::new(),
            bytes => format!(" ({} left to repair or scrub)", render::bytes(bytes)),
        };
        let left = format!("{} of log left{stage}{repair}", render::bytes(health.cold.bytes_left));
        if is_done {
            progress.finish();
            return Ok(health);
        } else if begun.elapsed() >= timeout {
            progress.finish();
            return Err(CliError::new(format!(
                "stopped waiting with {left}: run this again, unless a running writer is continuing the work"
            )));
        }
        let mut facts = progress_facts(&health.cold);
        facts["repair_bytes_left"] = health.repair.bytes_left.into();
        progress.show(&facts, &left)?;
    }
}

pub fn warn_of_risk(health: &Health) {
    let has_three_disks = health.azs.len() == 3 && health.shared_devices.is_empty();
    if health.cold.wanted == Cold::ThreePlusThree && health.backup.is_none() && has_three_disks {
        warn("with 3+3, the data does not survive the loss of two disks: keep a backup, or choose 2+4");
    }
}

fn name(form: Cold) -> String {
    if form == Cold::Off { "six full copies".into() } else { format!("{form} fragments") }
}

/// The form of cold log, and the space of all slots.
pub fn facts(cold: &ColdHealth) -> Value {
    json!({ "wanted": cold.wanted.to_string(), "present": cold.present.to_string(), "copy_bytes": cold.copy_bytes,
        "fragment_bytes": cold.fragment_bytes, "reserve_bytes": cold.reserve_bytes })
}

/// The same with the work that is left, which only the writer knows.
fn progress_facts(cold: &ColdHealth) -> Value {
    let mut facts = facts(cold);
    facts["bytes_left"] = cold.bytes_left.into();
    facts
}

/// The form and the space as a line of `info`.
pub fn text(cold: &ColdHealth) -> String {
    let [copies, fragments, reserve] = [cold.copy_bytes, cold.fragment_bytes, cold.reserve_bytes].map(render::bytes);
    let way = if cold.present == cold.wanted { String::new() } else { format!(", converting from {}", cold.present) };
    format!("{}{way}; in total {fragments} of fragments, {copies} of copies, {reserve} reserved", cold.wanted)
}
