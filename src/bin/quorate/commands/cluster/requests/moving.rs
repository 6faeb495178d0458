//! The commands `cluster import` and `cluster upgrade`.

use super::{ask, rehearse};
use crate::cli_error::CliError;
use crate::cluster::config::ServerChoice;
use crate::cluster::error::ClusterError;
use crate::cluster::import::{DatabaseImport, ImportSource, SourceFacts};
use crate::cluster::rehearsal::{ImportedFiles, PlannedStep, Rehearsal};
use crate::cluster::server::options::merged;
use crate::cluster::server::server_mount::ServerMount;
use crate::commands::cluster::{ImportDatabaseArguments, RehearsalArguments, print_unchanged};
use crate::commands::serve::config_without_serve;
use crate::commands::server_checks;
use crate::commands::settings::{self, Setting};
use crate::context::{self, Context, warn};
use crate::input::volume_path::VolumePath;
use quorate::Store;
use serde_json::json;
use std::path::Path;

pub fn import(ctx: &Context, arguments: &ImportDatabaseArguments) -> Result<(), CliError> {
    let ImportDatabaseArguments { volume, source, user, bindir, rehearsal: flags } = arguments;
    let source = ImportSource::parse(source)?;
    let kind = source.kind();
    let mut planned = settings::read(ctx, volume)?;
    let bindir = bindir.clone().or(planned.server_choice().bindir);
    planned.set_server_choice(&ServerChoice { bindir: bindir.clone(), ..planned.server_choice() })?;
    user.iter().try_for_each(|user| planned.set(Setting::User, user))?;
    let config = &config_without_serve(ctx, volume, kind.engine, &planned)?;
    let account = &config.account;
    let is_stopped = &crate::signals::stop_flag()?;
    let writer = ctx.open_writer(volume)?;
    let store = Store::over(writer.clone())?;
    let mount = ServerMount::mount(&store, account)?;
    let store_settings = &|facts: SourceFacts| {
        let changed = settings::change(ctx, volume, |settings| {
            let options = merged(&facts.options, &settings.server_choice().options);
            settings.set_server_choice(&ServerChoice { bindir: bindir.clone(), options })?;
            user.iter().try_for_each(|user| settings.set(Setting::User, user))?;
            if facts.was_running {
                settings.set(Setting::Served, "on")?;
            }
            settings.set(Setting::Engine, kind.directory)
        });
        changed.map(drop).map_err(|e| ClusterError::new(e.message))
    };
    let identity = writer.own_health().volume.to_string();
    let rehearsal = |files: ImportedFiles<'_>| {
        let fork = &|options: &_| writer.scratch_fork(None, options);
        let rehearsal =
            Rehearsal { config, volume: &identity, step: PlannedStep::Import(files), fork, present: None, is_stopped };
        rehearsal
            .run()
            .map_err(|e| ClusterError::new(format!("the rehearsal failed: {e}. To import anyway, pass --no-rehearsal")))
    };
    let import = DatabaseImport {
        store: &store,
        mount: &mount,
        account,
        bindir: bindir.as_deref(),
        is_stopped,
        store_settings,
        kind,
        rehearsal: if flags.no_rehearsal { None } else { Some(&rehearsal) },
        is_dry_run: flags.dry_run,
        ignores_outside_files: planned.ignores_outside_files(),
        has_server_options: !planned.server_choice().options.is_empty(),
    };
    let imported = import.run(&source).and(mount.unmount());
    drop(store);
    context::close(writer);
    imported?;
    if flags.dry_run {
        if !flags.no_rehearsal {
            super::rehearsing::report(None, *flags);
        }
        return print_unchanged(ctx);
    }
    let text = format!(
        "{} was imported. Keep the old server stopped, and run `quorate serve {}`",
        kind.name,
        volume.to_argument().display()
    );
    ctx.print(json!({ "imported": kind.directory }), text)
}

pub fn upgrade(
    ctx: &Context,
    volume: &VolumePath,
    bindir: Option<&Path>,
    flags: RehearsalArguments,
) -> Result<(), CliError> {
    let bindir = bindir.map(std::path::absolute).transpose().map_err(|e| CliError::usage(format!("--bindir: {e}")))?;
    let request = |name| json!({ "request": name, "bindir": bindir.as_ref().map(|path| path.to_string_lossy()) });
    let version = ask(ctx, volume, request("check_upgrade"))?["version"].clone();
    rehearse(ctx, volume, &request("upgrade"), flags)?;
    if flags.dry_run {
        return print_unchanged(ctx);
    }
    let peers = server_checks::peers(ctx, volume);
    // It is stored first. After a kill the next writer tries these programs and then the former ones, and one of them fits.
    settings::change(ctx, volume, |settings| {
        settings.unset(Setting::Bindir);
        bindir.iter().try_for_each(|path| settings.set(Setting::Bindir, &path.to_string_lossy()))
    })?;
    let answer = ask(ctx, volume, request("upgrade"))?;
    answer["warnings"].as_array().into_iter().flatten().filter_map(serde_json::Value::as_str).for_each(warn);
    let present = server_checks::peers(ctx, volume);
    server_checks::record_stale(ctx, volume, peers.into_iter().filter(|peer| !present.contains(peer)).collect());
    let snapshot = answer["snapshot"].as_str().unwrap_or_default();
    let text = format!(
        "PostgreSQL {version} is running. The snapshot {snapshot} holds the state before the upgrade; delete it when \
         you no longer need to go back"
    );
    ctx.print(json!({ "version": version, "snapshot": snapshot }), text)
}
