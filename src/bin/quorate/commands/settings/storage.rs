//! Reads and changes the settings of the volume that a user names. The library keeps their six copies.

use super::{Setting, Settings};
use crate::cli_error::CliError;
use crate::context::{Context, warn};
use crate::input::misnamed;
use crate::input::volume_path::VolumePath;
use quorate::side_files::{self, SECRET_SETTINGS, Secrets, SettingsCopies, SettingsError, is_sealed};
use quorate::{Health, Reader, Volume};

/// The volume's settings. Without a key, the secret ones of an encrypted volume stay encrypted.
pub fn read(ctx: &Context, path: &VolumePath) -> Result<Settings, CliError> {
    let mut settings = read_stored(ctx, path)?;
    if decrypt(ctx, path, &mut settings) && settings.is_encrypted(Setting::ServerOptions) {
        return Err(CliError::new(format!(
            "{}: the setting server-options is encrypted with a key that this volume no longer has: set it again",
            path.to_argument().display()
        )));
    }
    Ok(settings)
}

/// Decrypts what it can. Returns whether it has needed and got the volume's keys.
pub(super) fn decrypt(ctx: &Context, path: &VolumePath, settings: &mut Settings) -> bool {
    let has_sealed = |settings: &Settings| settings.0.values().any(|value| is_sealed(value));
    if let Some(keys) = ctx.secrets.get() {
        keys.open_settings(&mut settings.0);
    }
    let keys = has_sealed(settings).then(|| keys(ctx, path)).flatten();
    keys.inspect(|keys| keys.open_settings(&mut settings.0)).is_some()
}

/// The volume's newest data keys. A running server has them even if a key change has locked its own key out.
fn keys(ctx: &Context, path: &VolumePath) -> Option<Secrets> {
    // The step that needs the key reports one that is missing or wrong.
    let opened = open_with_key(ctx, path).ok().map(|reader| Secrets::new(&[], &reader.view()));
    opened.or_else(|| ctx.secrets.get().cloned()).filter(Secrets::has_keys)
}

pub(super) fn open_with_key(ctx: &Context, path: &VolumePath) -> Result<Reader, CliError> {
    Ok(Volume::open_read_only(path.0.clone(), &ctx.options.clone().caretaker(false))?)
}

/// The settings as they are stored, which takes no key.
pub fn read_stored(ctx: &Context, path: &VolumePath) -> Result<Settings, CliError> {
    match SettingsCopies::read(path.slots()).newest() {
        // The open knows better why slots are missing.
        Err(SettingsError::Away) => open(ctx, path).and(Err(failure(path, SettingsError::Away))),
        newest => newest.map(Settings).map_err(|e| failure(path, e)),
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
    let keys = is_encrypted.then(|| keys(ctx, path)).flatten().unwrap_or_default();
    let mut settings = Settings::default();
    let changed = side_files::change_settings(path.slots(), &reader, |stored| {
        settings.0.clone_from(stored);
        keys.open_settings(&mut settings.0);
        edit(&mut settings)?;
        let is_new = |name: &&str| settings.0.get(*name).is_some_and(|value| stored.get(*name) != Some(value));
        if is_encrypted && !keys.has_keys() && SECRET_SETTINGS.iter().any(is_new) {
            // The open says which key is missing.
            open_with_key(ctx, path)?;
            return Err(CliError::new("the settings were not changed, because the key was unavailable: try again"));
        }
        stored.clone_from(&settings.0);
        keys.seal_settings(stored);
        Ok(())
    });
    changed.map_err(|e| failure(path, e))??;
    Ok(settings)
}

/// Encrypts the secret settings with the newest data key of a running server. A writer does this by itself, and a standby
/// does not.
#[cfg(feature = "serve")]
pub fn renew(ctx: &Context, path: &VolumePath) -> Result<(), CliError> {
    let Some(keys) = ctx.secrets.get().filter(|keys| keys.has_keys()) else { return Ok(()) };
    let stored = read_stored(ctx, path)?;
    let mut sealed = stored.clone();
    keys.seal_settings(&mut sealed.0);
    if sealed == stored { Ok(()) } else { change(ctx, path, |_| Ok(())).map(drop) }
}

/// Whether a slot in reach has settings, or a damaged file that may hold some.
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
