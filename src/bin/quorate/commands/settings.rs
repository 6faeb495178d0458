//! The command `settings`, and the settings that live with a volume.

mod commit_mode;
#[cfg(feature = "mount")]
pub mod history_notes;
pub mod inherited;
#[cfg(feature = "mount")]
#[cfg_attr(not(feature = "serve"), allow(dead_code, reason = "only `serve` changes them"))]
mod server_choice;
mod storage;
pub mod values;
#[cfg(feature = "serve")]
mod watcher;
mod words;

#[cfg(feature = "serve")]
pub use commit_mode::{LEASE, backup_failure};
#[cfg(feature = "mount")]
pub use server_choice::inherited_user;
#[cfg(feature = "sqlite")]
pub use storage::file_mode;
#[cfg(feature = "serve")]
pub use storage::renew;
pub use storage::{change, health, may_exist, mend, read, read_stored};
pub use values::{Setting, Settings};
#[cfg(feature = "serve")]
pub use watcher::{SettingsWatch, watch};

use crate::cli_error::CliError;
use crate::commands::backup::sites;
use crate::commands::protection::Protection;
use crate::context::{Context, note};
use crate::help::examples;
use crate::input::common_flags::VOLUME;
use crate::input::volume_path::VolumePath;
use serde_json::{Map, Value};

/// Show or change the settings stored with the volume
///
/// Without changes, lists and explains all settings. The command works while the volume is in use, and needs a key only
/// for server-options. A rewind does not affect settings. Clones and restored volumes start with none, and a standby
/// site inherits most of its primary's.
#[derive(clap::Args)]
#[command(after_help = examples(&[
    "quorate settings db",
    "quorate settings db engine=postgres readers=1..5 metrics=127.0.0.1:9187",
    "quorate settings db backup=s3://backups/db backup-sync=on",
    "quorate settings db failover=off",
    "quorate settings db sleep-after=",
]))]
pub struct SettingsArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// The changes, applied atomically. `NAME=` removes a setting
    #[arg(value_name = "NAME=VALUE")]
    changes: Vec<String>,
    /// Apply backup-sync=off even though the bucket is unavailable. Stop all standbys first
    #[arg(long, requires = "changes")]
    force: bool,
}

pub fn run(ctx: &Context, arguments: &SettingsArguments) -> Result<(), CliError> {
    let SettingsArguments { volume: path, changes, force } = arguments;
    if changes.is_empty() {
        // A volume that cannot be opened has settings all the same.
        let mut stored = read_stored(ctx, path)?;
        storage::decrypt(ctx, path, &mut stored);
        let settings = health(ctx, path).iter().fold(stored, |all, health| all.with_mode(health).with_pause(health));
        return print(ctx, &settings, Setting::ALL);
    }
    let changes = changes.iter().map(|text| split(text)).collect::<Result<Vec<_>, _>>()?;
    let named: Vec<Setting> = changes.iter().map(|(setting, _)| *setting).collect();
    let health = health(ctx, path)?;
    if changes.iter().any(|(setting, text)| *setting == Setting::Backup && !text.is_empty())
        && !changes.contains(&(Setting::OutsideFiles, "ignore"))
    {
        super::server_checks::check_outside(ctx, path, None, "a backup")?;
    }
    let is_standby = sites::followed(&health).is_some();
    let edit = |settings: &mut Settings| {
        let before = settings.clone();
        for (setting, text) in &changes {
            settings.enter(*setting, text)?;
            settings.set_override(*setting, is_standby && !text.is_empty());
        }
        check(ctx, settings, &named)?;
        let loss = before.loss_by(settings, health.backup.is_some());
        loss.map_or(Ok(()), |loss| Protection::of(ctx, path, &before).check(loss))
    };
    // The mode comes first, because its change is the more likely to fail.
    let mut wanted = read_stored(ctx, path)?.with_mode(&health);
    edit(&mut wanted)?;
    if health.sealing.is_some() && changes.iter().any(|(it, text)| *it == Setting::ServerOptions && !text.is_empty()) {
        // Without the key, nothing may change.
        storage::open_with_key(ctx, path)?;
    }
    commit_mode::apply(ctx, path, &health, &wanted, &named, *force)?;
    if named.contains(&Setting::Failover) {
        sites::pause(path, &self::health(ctx, path)?, wanted.get(Setting::Failover) == Some("off"))?;
    }
    let settings = change(ctx, path, |settings| {
        edit(settings)?;
        [Setting::BackupSync, Setting::Failover].into_iter().for_each(|elsewhere| settings.unset(elsewhere));
        Ok(())
    })?;
    if is_standby && settings.get(Setting::Backup).is_some() {
        for setting in named.iter().filter(|setting| inherited::SHARED.contains(setting)) {
            note(format!("a standby site inherits {} from its primary: change it there", setting.name()));
        }
    }
    if health.holder.is_some() {
        for setting in named.iter().filter(|setting| !setting.is_live()) {
            let is_of_server = matches!(setting, Setting::Bindir | Setting::ServerOptions);
            let moment = if is_of_server { "the next `quorate cluster restart` or failover" } else { "its next start" };
            note(format!("a running `quorate serve` will apply {} at {moment}", setting.name()));
        }
    }
    if named.contains(&Setting::Backup) && settings.get(Setting::Backup).is_none() && health.backup.is_some() {
        note("the volume retains log for its backup until you run `quorate backup stop`");
    }
    print(ctx, &wanted, &named)
}

/// Refuses changes with which `serve` cannot work.
fn check(ctx: &Context, settings: &Settings, changed: &[Setting]) -> Result<(), CliError> {
    if let Some(port) = settings.get(Setting::Port).filter(|port| settings.get(Setting::ReaderPort) == Some(*port)) {
        return Err(CliError::usage(format!("port and reader-port would both be {port}: choose different ports")));
    }
    #[cfg(feature = "serve")]
    super::serve::check_access(settings, changed)?;
    #[cfg(feature = "mount")]
    if changed.contains(&Setting::ServerOptions)
        && let Some(engine) = settings.engine()
    {
        crate::cluster::server::private::check_options(engine, &settings.server_choice().options)?;
    }
    if ctx.fork.is_some() && changed.contains(&Setting::Backup) && settings.get(Setting::Backup).is_some() {
        return Err(CliError::usage("a fork cannot be backed up alone: it is included in its parent's backup"));
    }
    Ok(())
}

fn split(change: &str) -> Result<(Setting, &str), CliError> {
    let Some((name, text)) = change.split_once('=') else {
        return Err(CliError::usage(format!("{change}: use NAME=VALUE to set a setting, or NAME= to remove it")));
    };
    let setting = Setting::ALL.iter().find(|setting| setting.name() == name).ok_or_else(|| {
        let names: Vec<&str> = Setting::ALL.iter().map(|setting| setting.name()).collect();
        CliError::usage(format!("there is no setting {name:?}; the settings are: {}", names.join(", ")))
    })?;
    Ok((*setting, text))
}

fn print(ctx: &Context, settings: &Settings, shown: &[Setting]) -> Result<(), CliError> {
    let value =
        |setting: Setting| if settings.is_encrypted(setting) { Some("(encrypted)") } else { settings.get(setting) };
    let facts: Map<String, Value> = shown.iter().map(|s| (s.name().replace('-', "_"), value(*s).into())).collect();
    let line = |setting: &Setting| {
        format!("{:<20}{:<24}  {}", setting.name(), value(*setting).unwrap_or("-"), setting.meaning())
    };
    ctx.print_lines(facts.into(), shown.iter().map(line))
}
