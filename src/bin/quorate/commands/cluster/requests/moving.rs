//! The commands `cluster import` and `cluster upgrade`.

use super::ask;
use crate::cli_error::CliError;
use crate::cluster::config::ServerChoice;
use crate::cluster::error::ClusterError;
use crate::cluster::import::{DatabaseImport, ImportSource};
use crate::cluster::server::account::Account;
use crate::cluster::server::options::merged;
use crate::cluster::server::site::Site;
use crate::commands::cluster::ImportDatabaseArguments;
use crate::commands::settings::{self, Setting};
use crate::commands::ties;
use crate::context::{self, Context, warn};
use crate::input::volume_path::VolumePath;
use quorate::Store;
use serde_json::json;
use std::ffi::OsString;
use std::path::Path;

pub fn import(ctx: &Context, arguments: &ImportDatabaseArguments) -> Result<(), CliError> {
    let ImportDatabaseArguments { volume, source, user, bindir } = arguments;
    let source = ImportSource::parse(source)?;
    let kind = source.kind();
    let stored = settings::read(ctx, volume)?;
    let account = Account::choose(user.as_deref().or(stored.get(Setting::User)), kind.user)?;
    let bindir = bindir.clone().or(stored.server_choice().bindir);
    let is_stopped = &crate::signals::stop_flag()?;
    let writer = ctx.open_writer(volume)?;
    let store = Store::over(writer.clone())?;
    let site = Site::mount(&store, &account)?;
    let store_options = &|options: Vec<OsString>| {
        let changed = settings::change(ctx, volume, |settings| {
            let options = merged(&options, &settings.server_choice().options);
            settings.set_server_choice(&ServerChoice { bindir: bindir.clone(), options })?;
            user.iter().try_for_each(|user| settings.set(Setting::User, user))?;
            settings.set(Setting::Engine, kind.directory)
        });
        changed.map(drop).map_err(|e| ClusterError::new(e.message))
    };
    let bindir = bindir.as_deref();
    let imported = DatabaseImport { store: &store, site: &site, account: &account, bindir, is_stopped, store_options }
        .run(&source);
    let imported = imported.and(site.unmount());
    drop(store);
    context::close(writer);
    imported?;
    let text = format!(
        "{} was imported. Keep the old server stopped, and run `quorate serve {}`",
        kind.name,
        volume.to_argument().display()
    );
    ctx.print(json!({ "imported": kind.directory }), text)
}

pub fn upgrade(ctx: &Context, volume: &VolumePath, bindir: Option<&Path>) -> Result<(), CliError> {
    let bindir = bindir.map(std::path::absolute).transpose().map_err(|e| CliError::usage(format!("--bindir: {e}")))?;
    let request = |name| json!({ "request": name, "bindir": bindir.as_ref().map(|path| path.to_string_lossy()) });
    let version = ask(ctx, volume, request("check_upgrade"))?["version"].clone();
    let peers = ties::peers(ctx, volume);
    // It is stored first. After a kill the next writer tries these programs and then the former ones, and one of them fits.
    settings::change(ctx, volume, |settings| {
        settings.unset(Setting::Bindir);
        bindir.iter().try_for_each(|path| settings.set(Setting::Bindir, &path.to_string_lossy()))
    })?;
    let answer = ask(ctx, volume, request("upgrade"))?;
    answer["warnings"].as_array().into_iter().flatten().filter_map(serde_json::Value::as_str).for_each(warn);
    let present = ties::peers(ctx, volume);
    ties::record_stale(ctx, volume, peers.into_iter().filter(|peer| !present.contains(peer)).collect());
    let snapshot = answer["snapshot"].as_str().unwrap_or_default();
    let text = format!(
        "PostgreSQL {version} is running. The snapshot {snapshot} holds the state before the upgrade; delete it when \
         you no longer need to go back"
    );
    ctx.print(json!({ "version": version, "snapshot": snapshot }), text)
}
