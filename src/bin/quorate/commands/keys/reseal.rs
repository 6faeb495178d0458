//! The command `reseal`.

use super::{facts, not_encrypted, sealing};
use crate::cli_error::CliError;
use crate::commands::family;
use crate::commands::repair::cold::finish_coding;
use crate::context::{Context, note, warn};
use crate::help::examples;
use crate::input::common_flags::VOLUME;
use crate::input::volume_path::VolumePath;
use crate::output::progress::Spinner;
use crate::output::render;
use quorate::{Health, Relation, Sealing, Volume};
use serde_json::json;
use std::time::{Duration, Instant};

/// The time between two reports of progress.
const TURN: Duration = Duration::from_millis(500);
/// A reseal gives up after this time without progress.
const STUCK_MAX: Duration = Duration::from_secs(300);
/// It gives up after this time if the volume keeps log for a backup that is late.
const UNSHIPPED_MAX: Duration = Duration::from_secs(10);

/// Re-encrypt old data so that previous keys cannot read it
///
/// Rewrites everything written before the last `key set`, including in named forks. If the disks are too full, it
/// reports how much space it needs.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate reseal db --key new.key"]))]
pub struct ResealArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
}

pub fn reseal(ctx: Context, arguments: &ResealArguments) -> Result<(), CliError> {
    let ResealArguments { volume: path } = arguments;
    reseal_one(&ctx, path)?;
    family::on_forks(&ctx.without_results(), path, &|ctx, fork, _| reseal_one(ctx, fork))?;
    let (forks, is_in_history) = report_old_log(&ctx, path)?;
    let mut json = facts(&sealing(ctx.open_reader(path)?.own_health())?);
    json["forks_not_resealed"] = json!(forks);
    if forks.is_empty() {
        ctx.print(json, "the newest state is encrypted with the newest key")?;
    } else {
        ctx.print(json, format!("some old log remains because forks depend on it: {}", forks.join(", ")))?;
    }
    if is_in_history || !forks.is_empty() {
        return Err(CliError::partial("some data on the disks is still unencrypted or under previous keys"));
    }
    Ok(())
}

/// Reports who keeps old log in the family. Returns the forks among them, and whether past states keep any.
fn report_old_log(ctx: &Context, path: &VolumePath) -> Result<(Vec<String>, bool), CliError> {
    let mut is_in_history = false;
    let mut forks = Vec::new();
    let family = Volume::family(path.0.clone(), &ctx.options);
    // The names of the forks from the root down to the volume.
    let line: Vec<String> = (family.iter().skip(1).filter(|it| !matches!(it.relation, Relation::Fork(_))))
        .filter_map(|it| Some(it.placement.paths()[0].file_name()?.to_string_lossy().into_owned()))
        .collect();
    for (depth, relative) in family.into_iter().enumerate() {
        let left = ctx.open_reader(&VolumePath(relative.placement))?.own_health().sealing;
        let mut own = line[..depth.min(line.len())].to_vec();
        if let Relation::Fork(name) = &relative.relation {
            own.extend(name.split('/').map(String::from));
        }
        // It inherits old log through its parent, even if that has written none.
        if let Some((name, parents)) = own.split_last()
            && forks.contains(&parents.join("/"))
            && !forks.contains(&own.join("/"))
        {
            forks.push(warn_of_fork(parents, Some(name.clone())));
        }
        let holders = match (line.get(depth), left) {
            (None, left) => {
                let left = left.ok_or_else(not_encrypted)?;
                note_history(&left, &own);
                is_in_history |= left.held_by_history;
                left.held_by_forks
            }
            (Some(fork), Some(left)) if left.old_bytes == left.held_bytes => {
                left.held_by_forks.into_iter().filter(|name| name.as_ref() == Some(fork)).collect()
            }
            (Some(fork), _) => {
                warn(format!(
                    "the parent of the fork {fork} has not been re-encrypted: run `quorate reseal` without --fork"
                ));
                forks.push(line[..=depth].join("/"));
                continue;
            }
        };
        forks.extend(holders.into_iter().map(|name| warn_of_fork(&own, name)));
    }
    Ok((forks, is_in_history))
}

/// `fork` is empty for the root.
fn note_history(left: &Sealing, fork: &[String]) {
    if left.held_by_history {
        let place = if fork.is_empty() { String::new() } else { format!(" of the fork {}", fork.join("/")) };
        note(format!(
            "{}{place} will remain unencrypted or under previous keys while needed by a snapshot, the history window, \
             or a rewind that can still be undone (24 hours, or until `quorate forget --rewinds`)",
            render::bytes(left.old_bytes)
        ));
    }
}

/// Returns the fork's whole name.
fn warn_of_fork(parents: &[String], name: Option<String>) -> String {
    const KEEPS: &str = "keeps its initial state unencrypted or under previous keys";
    let Some(name) = name else {
        warn(format!("a scratch fork, such as a replica's, {KEEPS}: stop it and run this again"));
        return "(scratch)".into();
    };
    let flag = if parents.is_empty() { String::new() } else { format!(" --fork {}", parents.join("/")) };
    let whole = [parents, std::slice::from_ref(&name)].concat().join("/");
    warn(format!(
        "the fork {whole} {KEEPS}: run `quorate fork VOLUME {name}{flag} --reset` or `--remove`, then run this again; \
         both discard its writes, which you can save first with `quorate clone VOLUME TARGET --fork {whole}`"
    ));
    whole
}

fn reseal_one(ctx: &Context, path: &VolumePath) -> Result<(), CliError> {
    ctx.open_reader(path)?.take_keys_of_parent(&ctx.options)?;
    sealing(ctx.open_reader(path)?.own_health())?;
    // The progress can be read without asking for the key each time.
    let mut keyless = ctx.clone();
    keyless.options = keyless.options.keys(None).caretaker(true);
    ctx.with_any_writer(path, |writer| {
        let health = || {
            writer.here().map_or_else(|| keyless.open_reader(path).map(|it| it.own_health()), |it| Ok(it.own_health()))
        };
        wait(ctx, || Ok((writer.ask().reseal_own(TURN)?, health()?)))?;
        writer.here().into_iter().for_each(|volume| finish_coding(ctx, volume));
        Ok(())
    })
}

fn wait(ctx: &Context, turn: impl Fn() -> Result<(bool, Health), CliError>) -> Result<(), CliError> {
    let (mut progress, mut last) = (Spinner::new(ctx, "reseal"), (Instant::now(), u64::MAX));
    while let (false, health) = turn()? {
        // After a clock that was ahead, a reader's lag stands still at the objective.
        let unshipped = health.backup.as_ref().is_some_and(|backup| backup.lag >= backup.rpo);
        let lags = health.backup.as_ref().is_some_and(|backup| !backup.lag.is_zero());
        let now = sealing(health)?;
        let left = now.old_bytes - now.held_bytes;
        progress.show(&facts(&now), &format!("{} left", render::bytes(left)))?;
        if left < last.1 {
            last = (Instant::now(), left);
        } else if unshipped && last.0.elapsed() > UNSHIPPED_MAX || lags && last.0.elapsed() > STUCK_MAX {
            return Err(CliError::new(
                "the old log is kept for a backup that is behind: keep `quorate backup run` running with the new key, \
                 and run this again",
            ));
        } else if last.0.elapsed() > STUCK_MAX {
            return Err(CliError::new(
                "no old log was freed for five minutes: check for full disks, damage and long-running readers with \
                 `quorate info`, and run this again",
            ));
        }
    }
    progress.finish();
    Ok(())
}
