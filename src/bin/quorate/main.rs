//! The `quorate` command: stores files in a volume, and lets an operator inspect, repair, rewind and measure it.
//!
//! The exit status is 0 on success, 2 if the command line is wrong, 3 if only a part of the work was done, and 1 if anything
//! else fails; `info --check` has its own. An error is one line on stderr that says what to do next.

#[cfg(target_env = "gnu")]
mod allocator;
mod args;
mod cli_error;
#[cfg(feature = "mount")]
#[cfg_attr(not(feature = "serve"), allow(dead_code, reason = "only `serve` has endpoints, replicas and fail-over"))]
mod cluster;
mod command_table;
mod commands;
mod context;
mod dev;
mod help;
mod input;
mod interrupt;
#[cfg(feature = "mount")]
mod memory;
mod output;
mod request_loop;
mod server_files;
mod signals;
mod store;

use args::{Cli, CliCommand};
use clap::error::ErrorKind;
use clap::{ArgMatches, FromArgMatches, Subcommand};
use cli_error::CliError;
use command_table::CommandTrait::{Destroys, NoFork, NoKey, OnlyReads, OnlyWatches, Sql};
use commands::protection::Protection;
use commands::sqlite::SqliteArguments;
use commands::{keys, settings};
use context::Context;
use input::unsettled::StateChoice;
use input::volume_path::VolumePath;
use quorate::{Event, Volume};
use std::process::ExitCode;

/// The variable that stands for `--audit`.
const AUDIT: &str = "QUORATE_AUDIT_FILE";

fn main() -> ExitCode {
    #[cfg(feature = "mount")]
    if let Some(helper) = std::env::args_os().nth(1).and_then(|word| cluster::helper(&word)) {
        return helper().map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
    }
    #[cfg(target_env = "gnu")]
    allocator::configure();
    // Also for an error in the command line itself.
    let is_json = std::env::args_os().any(|arg| arg == "--json");
    if is_json {
        context::print_json_to_stderr();
    }
    // This precedes the parser, which looks at the volume's directories.
    if std::env::args_os().nth(1).is_some_and(|flag| flag == "--hung-disk")
        && let Some(Err(e)) = std::env::args_os().nth(2).map(|link| dev::torture::hung_disk::obey(link.as_ref()))
    {
        context::print_error(&CliError::new(e));
        return ExitCode::FAILURE;
    }
    let result = match help::parser().try_get_matches() {
        Ok(matches) => with_fork(matches).and_then(|matches| run(&matches)),
        // Help and version are "errors" that go to stdout.
        Err(e) if !e.use_stderr() => {
            let _ = e.print();
            return ExitCode::SUCCESS;
        }
        Err(e) if e.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand && is_json => {
            Err(CliError::usage("a command or an argument is missing; see `quorate --help`"))
        }
        Err(e) if e.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            let _ = e.print();
            return ExitCode::from(2);
        }
        Err(e) => Err(usage_error(&e)),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(e) => {
            if !e.message.is_empty() {
                context::print_error(&e);
            }
            ExitCode::from(e.exit_status)
        }
    }
}

/// Clap's error in one line, without the usage that follows it.
fn usage_error(e: &clap::Error) -> CliError {
    let text = e.to_string();
    let message = text.lines().map(str::trim).take_while(|l| !l.starts_with("Usage:") && !l.starts_with("For more"));
    let message = message.filter(|line| !line.is_empty()).map(|line| match line.strip_prefix("tip:") {
        Some(tip) => format!(";{tip}"),
        None => format!(" {line}"),
    });
    let message = message.collect::<String>();
    let message = message.trim_start().trim_start_matches("error: ");
    let command = help::named_command(std::env::args_os().skip(1));
    let is_extra_word = e.kind() == ErrorKind::UnknownArgument && !message.contains("argument '-");
    let message = match &*command {
        "quorate" if message.starts_with("unrecognized subcommand 'status'") => {
            "unrecognized subcommand 'status'; `quorate info` shows the state of a volume".into()
        }
        "quorate create" if is_extra_word => {
            format!("{message}; write the directories with commas and no spaces: a,b,c")
        }
        _ => message.to_string(),
    };
    CliError::usage(format!("{message}; see `{command} --help`"))
}

/// With `--fork`, reads the command line again, so that VOLUME stands for the directories of the fork.
fn with_fork(matches: ArgMatches) -> Result<ArgMatches, CliError> {
    let Some(name) = matches.get_one::<String>("fork") else { return Ok(matches) };
    for found in command_table::traits(&matches) {
        if let NoFork(why) = found {
            return Err(CliError::usage(why));
        }
    }
    if named_volume(&matches).is_none() {
        return Err(CliError::usage(command_table::OPENS_NO_VOLUME));
    }
    let parsed = commands::forks::naming_fork(help::parser(), name).try_get_matches();
    parsed.map_err(|e| std::error::Error::source(&e).map_or_else(|| usage_error(&e), CliError::new))
}

fn run(matches: &ArgMatches) -> Result<(), CliError> {
    let name = matches.subcommand_name().unwrap_or_default();
    if let Some(feature) = help::lacking_feature(name).filter(|_| !CliCommand::has_subcommand(name)) {
        return Err(help::not_built_in(feature));
    }
    let cli = Cli::from_arg_matches(matches).map_err(|e| usage_error(&e))?;
    let traits = command_table::traits(matches);
    let is_export = matches!(cli.command, CliCommand::Sqlite(SqliteArguments { export: Some(_), .. }));
    let only_reads = traits.contains(&OnlyReads) || is_export;
    quorate::shift_wall_clock(cli.global.clock_shift);
    let ctx = Context::new(cli.global.json, cli.global.threads, cli.global.allow_volatile);
    let mut ctx = ctx.with_branch(cli.global.branch.clone());
    ctx.destroys = cli.global.destroy;
    ctx.fork = cli.global.fork.clone();
    ctx.key_files = cli.global.key_files;
    if ctx.key_files.is_empty() {
        ctx.key_files.extend(std::env::var_os(keys::VARIABLE).filter(|name| !name.is_empty()).map(Into::into));
    }
    ctx.options = ctx.options.keys(keys::named(&ctx.key_files)?).caretaker(traits.contains(&NoKey));
    let is_sql = traits.contains(&Sql);
    // The length of a packed page would tell something of encrypted contents.
    ctx.packs = cli.global.pack || is_sql && ctx.key_files.is_empty() && !cli.global.no_pack;
    ctx.staggers = cli.global.stagger || is_sql && !cli.global.no_stagger;
    ctx.options = ctx.options.stagger(ctx.staggers).eager_reclaim(cli.global.eager_reclaim);
    if ctx.packs || cli.global.no_pack {
        ctx.options = ctx.options.pack(ctx.packs);
    }
    if let Some(path) = cli.global.audit.or(std::env::var_os(AUDIT).filter(|name| !name.is_empty()).map(Into::into)) {
        let audit = quorate::backup::Audit::open(&path).map_err(cli_error::at_path(&path))?;
        let unrecorded = |event: &Event| matches!(event, Event::Audited { recorded: false, .. });
        ctx.options = ctx.options.audit(audit.clone()).on_event(move |e| _ = unrecorded(e).then(|| context::warn(e)));
        ctx.audit = Some(audit);
    }
    if cli.global.rescue {
        if !only_reads {
            return Err(CliError::usage(
                "--rescue writes nothing: use it with ls, export, dump, info, verify, clone or restore",
            ));
        }
        ctx.rescue();
    }
    if cli.global.visible || cli.global.settled {
        if !only_reads && name != "sqlite" {
            return Err(CliError::usage(
                "--visible and --settled are for commands that read, such as ls, get or clone",
            ));
        }
        ctx.state = if cli.global.visible { StateChoice::Visible } else { StateChoice::Settled };
    }
    let Some(volume) = named_volume(matches).filter(|_| !traits.contains(&OnlyWatches)) else {
        return cli.command.run(ctx);
    };
    for found in traits {
        if let Destroys(loss) = found {
            Protection::read(&ctx, volume)?.check(loss)?;
        }
    }
    Volume::end_lingering(&volume.0, &ctx.options);
    if only_reads {
        return cli.command.run(ctx);
    }
    Volume::settle_reset(&volume.0, &ctx.options)?;
    // Any writer may have filled a new slot.
    cli.command.run(ctx.clone()).inspect(|()| settings::mend(&ctx, volume))
}

/// The argument VOLUME, if the command has one.
fn named_volume(matches: &ArgMatches) -> Option<&VolumePath> {
    match matches.subcommand() {
        Some((_, inner)) => named_volume(inner),
        None => matches.try_get_one("volume").ok().flatten(),
    }
}
