//! The settings that all sites share. The primary's `serve` stores them in the volume, and a standby takes them from there.

use super::{Setting, Settings};
use crate::cli_error::CliError;
use crate::context::{Context, note, warn};
use crate::input::volume_path::VolumePath;
use crate::server_files::{self, RECORD};
use quorate::ReadTxn;
use std::process::Command;

/// These describe the one database and its backup, so no site can have other values.
pub const SHARED: [Setting; 7] = [
    Setting::Protection,
    Setting::Engine,
    Setting::OutsideFiles,
    Setting::BackupRpo,
    Setting::BackupKeep,
    Setting::BackupPlain,
    Setting::BackupLease,
];

/// A standby takes these, unless they were set there. Addresses, the binaries' directory and the cache belong to one machine.
const INHERITED: [Setting; 11] = [
    Setting::ServerOptions,
    Setting::User,
    Setting::Env,
    Setting::Readers,
    Setting::ReaderConnections,
    Setting::ReaderLag,
    Setting::ReaderBytes,
    Setting::SleepAfter,
    Setting::Connections,
    Setting::TlsCert,
    Setting::TlsKey,
];

/// The names of the inherited settings that were set at this site, after the word `own`. Users cannot set it. It is absent until
/// this release has followed a primary.
const OVERRIDES: &str = "site-overrides";

impl Settings {
    /// A line `NAME=VALUE` for each setting that standbys take.
    #[cfg(any(feature = "serve", test))]
    pub fn shared_text(&self) -> String {
        // A standby must know that the primary has a certificate, even if that is only this site's.
        let inherited = INHERITED.into_iter().filter(|it| !self.overrides(*it) || *it == Setting::TlsCert);
        let line = |setting: Setting| format!("{}={}\n", setting.name(), self.get(setting).unwrap_or_default());
        SHARED.into_iter().chain(inherited).map(line).collect()
    }

    /// Whether this site keeps its own value of a setting.
    pub fn overrides(&self, setting: Setting) -> bool {
        self.0.get(OVERRIDES).is_some_and(|names| names.split(' ').any(|name| name == setting.name()))
    }

    /// Records whether this site keeps its own value of a setting.
    pub fn set_override(&mut self, setting: Setting, is_own: bool) {
        if self.0.contains_key(OVERRIDES) {
            self.list_overrides(|settings, it| if it == setting { is_own } else { settings.overrides(it) });
        }
    }

    fn list_overrides(&mut self, is_own: impl Fn(&Settings, Setting) -> bool) {
        let names = INHERITED.into_iter().filter(|it| is_own(self, *it)).map(Setting::name);
        self.0.insert(OVERRIDES.into(), Vec::from_iter(["own"].into_iter().chain(names)).join(" "));
    }

    /// Returns the settings that deletion protection has kept as they were. A rewind of the primary brings old values back.
    /// `fits` tells whether this machine can use a value of the primary.
    fn take_shared(&mut self, text: &str, fits: impl Fn(Setting, &str) -> bool) -> Result<Vec<Setting>, CliError> {
        let is_protected = self.is_on(Setting::Protection);
        let changes = Vec::from_iter(text.lines().filter_map(|line| super::split(line).ok()));
        if !self.0.contains_key(OVERRIDES) {
            // Values that differ were set here. Only the server's options were inherited by earlier releases.
            self.list_overrides(|own, it| {
                it != Setting::ServerOptions && own.get(it).is_some_and(|value| !changes.contains(&(it, value)))
            });
        }
        let of_tls = |setting: Setting| matches!(setting, Setting::TlsCert | Setting::TlsKey);
        // The two files of a certificate come together or not at all.
        let takes_tls = [Setting::TlsCert, Setting::TlsKey].into_iter().all(|setting| {
            !self.overrides(setting) && changes.iter().any(|(it, text)| *it == setting && fits(setting, text))
        });
        let mut kept = Vec::new();
        for &(setting, text) in &changes {
            let is_inherited = INHERITED.contains(&setting) && !self.overrides(setting) && fits(setting, text);
            if !(SHARED.contains(&setting) || is_inherited && (takes_tls || !of_tls(setting))) {
                continue;
            }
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

fn fits_this_machine(setting: Setting, text: &str) -> bool {
    let exists = || Command::new("id").args(["-u", "--", text]).output().is_ok_and(|id| id.status.success());
    match setting {
        // Without the setting, the OS user comes from the state's record.
        Setting::User => !text.is_empty() && rustix::process::geteuid().is_root() && exists(),
        Setting::TlsCert | Setting::TlsKey => {
            text.is_empty() || rustix::fs::access(text, rustix::fs::Access::READ_OK).is_ok()
        }
        _ => true,
    }
}

/// Takes over the primary's settings in `state`, and `url` as the backup unless one is set. Returns whether `state` has any.
pub fn adopt(ctx: &Context, path: &VolumePath, state: &ReadTxn, url: &str) -> Result<bool, CliError> {
    let Some(text) = server_files::shared_settings(state)? else { return Ok(false) };
    let edit = |settings: &mut Settings| {
        if settings.get(Setting::Backup).is_none() {
            settings.set(Setting::Backup, url)?;
        }
        settings
            .take_shared(&text, fits_this_machine)
            .map_err(|e| CliError::new(format!("the volume's {RECORD}: {}", e.message)))
    };
    let mut before = super::read_stored(ctx, path)?;
    super::storage::decrypt(ctx, path, &mut before);
    let mut after = before.clone();
    for setting in edit(&mut after)? {
        warn(format!(
            "this site has deletion protection, so it keeps its own {} instead of the primary's",
            setting.name()
        ));
    }
    let changed = Setting::ALL.iter().filter(|setting| before.get(**setting) != after.get(**setting));
    let names: Vec<&str> = changed.map(|setting| setting.name()).collect();
    if before != after {
        super::change(ctx, path, |settings| edit(settings).map(drop))?;
    }
    if !names.is_empty() {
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

    fn take(site: &mut Settings, primary: &[(&str, &str)]) {
        let text = settings(primary).shared_text() + "listen=::\nof-a-later-release=1\n";
        assert_eq!(site.take_shared(&text, |_, text| text != "/missing").ok(), Some(Vec::new()));
    }

    #[test]
    fn settings_travel_unless_the_site_has_set_them() {
        let mut site = settings(&[("backup-keep", "1d"), ("port", "2"), ("readers", "2"), ("sleep-after", "1h")]);
        take(&mut site, &[("protection", "on"), ("server-options", "-c a=1"), ("port", "1"), ("sleep-after", "1h")]);
        let own = [("protection", "on"), ("port", "2"), ("readers", "2"), (OVERRIDES, "own readers")];
        assert_eq!(site, settings(&[&own[..], &[("server-options", "-c a=1"), ("sleep-after", "1h")]].concat()));
        take(&mut site, &[("protection", "on"), ("readers", "3")]);
        assert_eq!(site, settings(&own));
        assert!(!site.shared_text().contains("readers="));
        site.set_override(Setting::Readers, false);
        take(&mut site, &[("protection", "on"), ("readers", "3")]);
        assert_eq!(site.get(Setting::Readers), Some("3"));
    }

    #[test]
    fn a_certificate_travels_only_if_both_files_are_there() {
        for (key, taken) in [("/key", Some("/cert")), ("/missing", None)] {
            let mut site = Settings::default();
            take(&mut site, &[("tls-cert", "/cert"), ("tls-key", key)]);
            assert_eq!(site.get(Setting::TlsCert), taken);
        }
    }

    #[test]
    fn a_protected_site_takes_no_change_that_loses_data() {
        let primary = settings(&[("backup-keep", "1d"), ("backup-rpo", "1s")]);
        let mut site = settings(&[("protection", "on"), ("backup-keep", "3d")]);
        assert!(site.take_shared(&primary.shared_text(), |_, _| true).is_ok_and(|kept| kept.len() == 2));
        assert_eq!(
            site,
            settings(&[("protection", "on"), ("backup-keep", "3d"), ("backup-rpo", "1s"), (OVERRIDES, "own")])
        );
    }
}
