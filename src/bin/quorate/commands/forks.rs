//! The commands `fork` and `forks`, the global flag `--fork`, and what other commands print about forks.

mod reset;

use crate::cli_error::CliError;
use crate::commands::protection::Protection;
use crate::commands::{family, settings};
use crate::context::{Context, note, warn};
use crate::help::examples;
use crate::input::common_flags::VOLUME;
use crate::input::past_state;
use crate::input::volume_path::{VolumePath, is_directory, is_missing, link_target};
use crate::output::render;
use clap::builder::{OsStringValueParser, TypedValueParser};
use clap::{Arg, Command};
use quorate::{Condition, Fork, ForkError, Reader};
use serde_json::{Value, json};

/// Create, reset or remove a writable fork
///
/// A fork shares unchanged data with its parent and keeps six copies of its own writes. Pass `--fork NAME` to other
/// commands to use it. The parent retains the shared state until the fork is removed.
#[derive(clap::Args)]
#[command(after_help = examples(&[
    "quorate fork db trial --at monday",
    "quorate fork db second --fork trial",
    "quorate fork db trial --reset",
    "quorate fork db trial --remove",
]))]
pub struct ForkArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// The name of the fork: up to 64 letters, digits, `.`, `_` and `-`
    name: String,
    /// The state to fork: a snapshot name, an LSN, or a time (see `backtrack --help`) [default: the latest]
    #[arg(long, value_name = "RESTORE_POINT")]
    at: Option<String>,
    /// Exclude the fork and its descendants from backups, restores and standbys
    #[arg(long, conflicts_with = "remove")]
    no_backup: bool,
    /// Discard the fork's writes and move it to the latest state, or to `--at`. Its settings are kept, and a running
    /// `serve` continues with the new state
    #[arg(long, conflicts_with_all = ["remove", "no_backup"])]
    reset: bool,
    /// Remove the fork and everything written to it
    #[arg(long, conflicts_with = "at")]
    remove: bool,
    #[command(flatten)]
    rehearsal: super::cluster::RehearsalArguments,
}

pub fn fork(ctx: &Context, arguments: &ForkArguments) -> Result<(), CliError> {
    let ForkArguments { volume: path, name, at, no_backup, reset, remove, rehearsal } = arguments;
    if *reset {
        return reset::run(ctx, path, name, at.as_deref(), *rehearsal);
    } else if rehearsal.dry_run || rehearsal.no_rehearsal {
        return Err(CliError::usage("--dry-run and --no-rehearsal apply only to --reset"));
    }
    let own = VolumePath(path.0.fork(name).map_err(CliError::usage)?);
    let reader = ctx.open_reader(path)?;
    if *remove {
        check_protection(ctx, path, &own, "remove")?;
        check_not_elsewhere(ctx, &reader, name)?;
        check_unreadable(ctx, &own, name)?;
        let away = own.slots().into_iter().filter(|slot| !is_directory(slot)).filter_map(|slot| link_target(&slot));
        let away: Vec<_> = away.collect();
        reader.remove_fork(name, &ctx.options)?;
        for slot in away {
            warn(format!(
                "the fork had a copy in {}, which is unavailable: delete it if it comes back",
                slot.display()
            ));
        }
        if reader.own_health().slots.iter().any(|slot| slot.fault.is_some()) {
            note(
                "if an unavailable disk contains files from the fork, run `quorate scrub` to delete them once it is \
                 back",
            );
        }
        return ctx.print(json!({ "removed": name }), format_args!("removed the fork {name}"));
    }
    let point = at.as_deref().map(|text| past_state::find(&reader, text)).transpose()?.map(|found| found.point);
    super::server_checks::check_outside(ctx, path, at.as_deref(), "a fork")?;
    let create = if *no_backup { Reader::create_fork_without_backup } else { Reader::create_fork };
    let fork = create(&reader, name, point, &ctx.options)?;
    if fork.no_backup && !no_backup {
        note("the fork is excluded from backups because its parent was created with --no-backup");
    }
    let name = ctx.fork.as_ref().map_or_else(|| name.clone(), |parent| format!("{parent}/{name}"));
    ctx.print(facts(&fork), format_args!("forked the state at LSN {}; use it with --fork {name}", fork.lsn))
}

/// Refuses to release the state of a fork whose files no backup has brought here. A standby that has them would follow that.
fn check_not_elsewhere(ctx: &Context, reader: &Reader, name: &str) -> Result<(), CliError> {
    let is_elsewhere =
        |fork: &Fork| fork.name.as_deref() == Some(name) && fork.no_backup && fork.device_bytes == Some(0);
    if ctx.destroys || !reader.forks().iter().any(is_elsewhere) {
        return Ok(());
    }
    Err(CliError::new(format!(
        "the fork {name} has no files here, but this would also delete it on a former primary that has them; add \
         --destroy to confirm"
    )))
}

/// A fork that has lost its copies is removed together with its own forks, whose protection cannot be read.
fn check_unreadable(ctx: &Context, own: &VolumePath, name: &str) -> Result<(), CliError> {
    let has_forks = own.slots().iter().any(|slot| is_directory(&slot.with_file_name("forks")));
    if ctx.destroys || !has_forks || ctx.open_reader(own).is_ok() {
        return Ok(());
    }
    Err(CliError::new(format!(
        "the fork {name} cannot be read, and has forks of its own: add --destroy to remove them too"
    )))
}

/// `verb` is what would be done to the fork at `own`.
fn check_protection(ctx: &Context, path: &VolumePath, own: &VolumePath, verb: &str) -> Result<(), CliError> {
    Protection::read(ctx, path)?.check(format!("{verb} a fork"))?;
    // An unfinished fork has too few slots to read settings from.
    if settings::may_exist(own) {
        let unknown = |e: CliError| {
            CliError::new(format!(
                "{}. The fork may therefore be protected: add --destroy to {verb} it anyway",
                e.message
            ))
        };
        Protection::read(ctx, own).map_err(unknown)?.check(format!("{verb} it"))?;
    }
    Ok(())
}

/// List the forks and the space that they use
///
/// The space retained in the parent is measured during cleanup, so it can lag. Run `compact` to update it.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate forks db"]))]
pub struct ForksArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
}

pub fn list(ctx: &Context, arguments: &ForksArguments) -> Result<(), CliError> {
    let forks = ctx.open_reader(&arguments.volume)?.forks();
    for fork in &forks {
        let own = match fork.device_bytes {
            None => "in unnamed files".into(),
            Some(0) => "its files are missing".into(),
            Some(bytes) => format!("{} on disk", render::bytes(bytes)),
        };
        let held = format!("holds {}", render::bytes(fork.held));
        let time = render::time_column(fork.time);
        let name = fork.name.as_deref().unwrap_or("(scratch)");
        let backup = if fork.no_backup && fork.name.is_some() { " (no backup)" } else { "" };
        ctx.print(facts(fork), format_args!("{:>16}  {time}  {own:23}  {held:16}  {name}{backup}", fork.lsn.0))?;
    }
    family::check_own_forks(ctx, &arguments.volume)
}

pub fn facts(fork: &Fork) -> Value {
    json!({ "fork": fork.name, "lsn": fork.lsn.0, "time": render::rfc3339(fork.time), "held": fork.held,
        "device_bytes": fork.device_bytes, "no_backup": fork.no_backup })
}

/// The line of `info`, if the volume is a fork or has some.
pub fn info_line(reader: &Reader) -> Option<String> {
    let forks = reader.forks();
    let scratch = forks.iter().filter(|fork| fork.name.is_none()).count();
    let names: Vec<String> = forks.into_iter().filter_map(|fork| fork.name).collect();
    let parts = [
        reader.is_fork().then(|| "this is a fork: the copies and space shown cover only its own writes".into()),
        (scratch > 0).then(|| render::count(scratch as u64, "scratch fork")),
        (!names.is_empty()).then(|| format!("{}: `--fork NAME` shows the state of their copies", names.join(", "))),
    ];
    parts.into_iter().flatten().reduce(|all, part| format!("{all}; {part}"))
}

/// Fails if the volume at `path` holds the state of a fork whose files are gone, or if that cannot be checked.
/// `reader` is a reader of that volume.
pub fn check_none_missing(ctx: &Context, path: &VolumePath, reader: &Reader) -> Result<(), CliError> {
    if reader.condition_of_missing_forks().is_none() {
        return Ok(());
    }
    // The fork may have been removed since `reader` was opened.
    match ctx.open_reader(path)?.condition_of_missing_forks() {
        Some(Condition { cause, action, .. }) => Err(CliError::new(format!("{cause}; {action}"))),
        None => Ok(()),
    }
}

/// Reports that a command leaves the named forks out, and returns their names. `what` ends the sentence "they are not".
pub fn note_left_out(ctx: &Context, path: &VolumePath, what: &str) -> Vec<String> {
    let names = family::fork_names(&ctx.options, path).inspect_err(|e| warn(&e.message)).unwrap_or_default();
    note_names(&names, what);
    names
}

/// The same for forks whose names are known.
pub fn note_names(names: &[String], what: &str) {
    if !names.is_empty() {
        note(format!("the volume has forks ({}) that are not {what}", names.join(", ")));
    }
}

/// The directories of a named fork, if it has any.
fn existing(path: &VolumePath, name: &str) -> Result<VolumePath, ForkError> {
    let fork = path.0.fork(name)?;
    // The open tells why a directory cannot be seen.
    let may_exist = fork.paths().iter().any(|az| !is_missing(az));
    if may_exist { Ok(VolumePath(fork)) } else { Err(ForkError::Missing(name.into())) }
}

/// Makes the argument VOLUME of all commands stand for a fork of that volume.
pub fn naming_fork(command: Command, name: &str) -> Command {
    let of_fork = |arg: Arg| {
        let name = name.to_string();
        let parse = move |text: std::ffi::OsString| match VolumePath::parse(&text)? {
            volume if volume.url().is_some() => Ok(volume),
            volume => {
                name.split('/').try_fold(volume, |parent, name| existing(&parent, name)).map_err(|e| e.to_string())
            }
        };
        if arg.get_id() == "volume" { arg.value_parser(OsStringValueParser::new().try_map(parse)) } else { arg }
    };
    command.mut_args(of_fork).mut_subcommands(|inner| naming_fork(inner, name))
}
