//! The settings that all sites share. The primary's `serve` stores them in the volume, and a standby takes them from there.

use super::{Setting, Settings};
use crate::cli_error::CliError;
use crate::context::{Context, note, warn};
use crate::input::volume_path::VolumePath;
use crate::server_files::{self, SHARED_SETTINGS};
use quorate::ReadTxn;

/// Addresses, paths, accounts and sizes belong to one machine.
pub const SHARED: [Setting; 8] = [
    Setting::Protection,
    Setting::Engine,
    Setting::ServerOptions,
    Setting::OutsideFiles,
    Setting::BackupRpo,
    Setting::BackupKeep,
    Setting::BackupPlain,
    Setting::BackupLease,
];

impl Settings {
    /// A line `NAME=VALUE` for each shared setting.
    #[cfg(any(feature = "serve", test))]
    pub fn shared_text(&self) -> String {
        SHARED.map(|setting| format!("{}={}\n", setting.name(), self.get(setting).unwrap_or_default())).concat()
    }

    /// Returns the settings that deletion protection has kept as they were. A rewind of the primary brings old values back.
    fn take_shared(&mut self, text: &str) -> Result<Vec<Setting>, CliError> {
        let is_protected = self.is_on(Setting::Protection);
        let changes = text.lines().filter_map(|line| super::split(line).ok());
        let mut kept = Vec::new();
        for (setting, text) in changes.filter(|(setting, _)| SHARED.contains(setting)) {
            let mut new = self.clone();
            new.enter(setting, text)?;
            if is_protected && self.loss_by(&new, false).is_some() {
                kept.push(setting);
            } else {
                *self = new;
            }
        }
        Ok(kept)
    }
}

/// Takes over the primary's settings in `state`, and `url` as the backup unless one is set. Returns whether `state` has any.
pub fn adopt(ctx: &Context, path: &VolumePath, state: &ReadTxn, url: &str) -> Result<bool, CliError> {
    let Some(text) = server_files::shared_settings(state)? else { return Ok(false) };
    let edit = |settings: &mut Settings| {
        if settings.get(Setting::Backup).is_none() {
            settings.set(Setting::Backup, url)?;
        }
        settings.take_shared(&text).map_err(|e| CliError::new(format!("the volume's {SHARED_SETTINGS}: {}", e.message)))
    };
    let before = super::read(ctx, path)?;
    let mut after = before.clone();
    for setting in edit(&mut after)? {
        warn(format!(
            "this site has deletion protection, so it keeps its own {} instead of the primary's",
            setting.name()
        ));
    }
    let changed = Setting::ALL.iter().filter(|setting| before.get(**setting) != after.get(**setting));
    let names: Vec<&str> = changed.map(|setting| setting.name()).collect();
    if !names.is_empty() {
        super::change(ctx, path, |settings| edit(settings).map(drop))?;
        note(format!("these settings now match the primary: {}", names.join(", ")));
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(values: &[(&str, &str)]) -> Settings {
        Settings(values.iter().map(|(name, text)| (name.to_string(), text.to_string())).collect())
    }

    #[test]
    fn only_shared_settings_are_replaced_and_removed() {
        let primary = settings(&[("protection", "on"), ("server-options", "-c a=1"), ("port", "1")]);
        let mut site = settings(&[("backup-keep", "1d"), ("port", "2")]);
        assert!(site.take_shared(&(primary.shared_text() + "user=root\nof-a-later-release=1\n")).is_ok());
        assert_eq!(site, settings(&[("protection", "on"), ("server-options", "-c a=1"), ("port", "2")]));
    }

    #[test]
    fn a_protected_site_takes_no_change_that_loses_data() {
        let primary = settings(&[("backup-keep", "1d"), ("backup-rpo", "1s")]);
        let mut site = settings(&[("protection", "on"), ("backup-keep", "3d")]);
        assert!(site.take_shared(&primary.shared_text()).is_ok_and(|kept| kept.len() == 2));
        assert_eq!(site, settings(&[("protection", "on"), ("backup-keep", "3d"), ("backup-rpo", "1s")]));
    }
}
