//! Reads and changes the settings of the volume that a user names. The library keeps their six copies.

use super::{Settings, check_no_password};
use crate::cli_error::CliError;
use crate::context::{Context, warn};
use crate::input::misnamed;
use crate::input::volume_path::VolumePath;
use quorate::side_files::{self, SettingsCopies, SettingsError};
use quorate::{Health, Reader, Volume};

/// The volume's settings.
pub fn read(ctx: &Context, path: &VolumePath) -> Result<Settings, CliError> {
    let copies = SettingsCopies::read(path.slots());
    if let Some(agreed) = copies.agreed() {
        return Ok(Settings(agreed));
    }
    // A volume with diverged histories cannot be opened, and has settings all the same.
    let health = health(ctx, path);
    match (copies.newest(health.as_ref().ok().map(|health| health.volume)), health) {
        (Err(SettingsError::Away), Err(unopened)) => Err(unopened),
        (newest, _) => newest.map(Settings).map_err(|e| failure(path, e)),
    }
}

/// Changes the settings durably, and returns the new ones.
pub fn change(
    ctx: &Context,
    path: &VolumePath,
    edit: impl FnOnce(&mut Settings) -> Result<(), CliError>,
) -> Result<Settings, CliError> {
    let reader = open(ctx, path)?;
    let is_encrypted = reader.own_health().sealing.is_some();
    store(path, &reader, |settings| {
        let before = settings.clone();
        edit(settings)?;
        if is_encrypted { check_no_password(settings, &before) } else { Ok(()) }
    })
}

/// Like [`change`], for values that were checked when a user gave them. So no check holds up a start or a failover.
pub fn change_unchecked(
    ctx: &Context,
    path: &VolumePath,
    edit: impl FnOnce(&mut Settings) -> Result<(), CliError>,
) -> Result<Settings, CliError> {
    store(path, &open(ctx, path)?, edit)
}

/// Refuses new settings that [`change`] would refuse.
#[cfg(feature = "serve")]
pub fn check_storable(ctx: &Context, path: &VolumePath, new: &Settings, before: &Settings) -> Result<(), CliError> {
    match check_no_password(new, before) {
        Err(refusal) if health(ctx, path)?.sealing.is_some() => Err(refusal),
        _ => Ok(()),
    }
}

fn store(
    path: &VolumePath,
    reader: &Reader,
    edit: impl FnOnce(&mut Settings) -> Result<(), CliError>,
) -> Result<Settings, CliError> {
    let changed = side_files::change_settings(path.slots(), reader, |values| {
        let mut settings = Settings(std::mem::take(values));
        edit(&mut settings).map(|()| *values = settings.0)
    });
    changed.map_err(|e| failure(path, e))?.map(Settings)
}

/// Whether a slot in reach has a file of settings, good or not.
pub fn may_exist(path: &VolumePath) -> bool {
    SettingsCopies::read(path.slots()).may_exist()
}

/// Whether a slot in reach lacks settings that another has.
pub fn is_uneven(path: &VolumePath) -> bool {
    SettingsCopies::read(path.slots()).is_uneven()
}

/// Gives the settings to slots that lack them, because a standby or an older release has filled them.
pub fn mend(ctx: &Context, path: &VolumePath) {
    // Other messages report a volume that cannot be opened.
    if is_uneven(path)
        && let Ok(reader) = open(ctx, path)
        && let Err(e) = side_files::fill(&reader)
    {
        warn(format!("one copy is missing the latest settings: {e}"));
    }
}

/// The state of the volume, read without a key.
pub fn health(ctx: &Context, path: &VolumePath) -> Result<Health, CliError> {
    Ok(open(ctx, path)?.own_health())
}

/// The permission bits of the volume's files.
#[cfg(feature = "sqlite")]
pub fn file_mode(ctx: &Context, path: &VolumePath) -> Result<u32, CliError> {
    Ok(side_files::file_mode(&open(ctx, path)?))
}

fn open(ctx: &Context, path: &VolumePath) -> Result<Reader, CliError> {
    let options = ctx.options.clone().keys(None).caretaker(true);
    Volume::open_read_only(path.0.clone(), &options).map_err(|e| misnamed::explain(path, e))
}

fn failure(path: &VolumePath, error: SettingsError) -> CliError {
    CliError::new(format!("{}: {error}", path.to_argument().display()))
}
