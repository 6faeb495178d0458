//! The settings of synchronous commit. The volume itself has the mode, and the bucket has the pause of failover, so
//! `backup-sync` and `failover` are never stored with the others.

use super::{Setting, Settings};
use crate::cli_error::CliError;
use crate::commands::backup;
use crate::context::{Context, warn};
use crate::input::volume_path::VolumePath;
use quorate::backup::{Backup, BackupError};
use quorate::{Health, RemoteError};
use std::time::Duration;

pub const LEASE: Duration = Duration::from_secs(6);
/// The writer of a synchronous volume gets these with the mode.
const OF_MODE: [Setting; 4] = [Setting::BackupSync, Setting::BackupLease, Setting::BackupKeep, Setting::BackupPlain];

impl Settings {
    /// Adds the mode as the volume has it.
    pub(super) fn with_mode(mut self, health: &Health) -> Settings {
        if let Some(lease) = health.synchronous {
            self.0.insert(Setting::BackupSync.name().into(), "on".into());
            if self.time(Setting::BackupLease).unwrap_or(LEASE) != lease {
                self.0.insert(Setting::BackupLease.name().into(), format!("{}ms", lease.as_millis()));
            }
        }
        self
    }

    /// Adds a pause of failover, if the volume is synchronous and its bucket has one.
    pub(super) fn with_pause(mut self, health: &Health) -> Settings {
        let Some(url) = backup::sites::bucket_of(health).filter(|_| health.synchronous.is_some()) else { return self };
        match backup::sites::read(&url) {
            Ok(sites) if sites.is_paused => _ = self.0.insert(Setting::Failover.name().into(), "off".into()),
            Ok(_) => (),
            Err(e) => warn(format!("cannot tell whether failover is paused: {}", e.message)),
        }
        self
    }

    /// The backup to `url` with these settings.
    pub fn backup_to(&self, url: &str) -> Result<Backup, CliError> {
        let plan = Backup::to(backup::bucket(url)?).plain(self.is_on(Setting::BackupPlain));
        let plan = self.time(Setting::BackupRpo).into_iter().fold(plan, Backup::rpo);
        Ok(self.time(Setting::BackupKeep).into_iter().fold(plan, Backup::keep))
    }
}

/// The error of such a backup.
pub fn backup_failure(e: BackupError) -> CliError {
    match e {
        BackupError::Remote(RemoteError::Plain { bucket }) => CliError::new(format!(
            "the volume has unencrypted data, so its pages will not be uploaded to {bucket}: once it has a key, run \
             `quorate reseal`; or set backup-plain=on with `quorate settings`"
        )),
        e => e.into(),
    }
}

/// Gives the volume the mode of `wanted`, if the settings that the user has `named` concern it.
pub(super) fn apply(
    ctx: &Context,
    path: &VolumePath,
    health: &Health,
    wanted: &Settings,
    named: &[Setting],
    force: bool,
) -> Result<(), CliError> {
    let is_wanted = wanted.is_on(Setting::BackupSync);
    let is_named = named.contains(&Setting::BackupSync);
    if force && (is_wanted || !is_named) {
        return Err(CliError::usage("--force only applies to backup-sync=off"));
    }
    if health.upstream.as_ref().is_some_and(|upstream| upstream.follows) {
        let refusal = CliError::usage("a standby inherits the commit mode of its primary: change backup-sync there");
        return if is_named { Err(refusal) } else { Ok(()) };
    }
    let present = health.synchronous.and(health.backup.as_ref()).map(|backup| backup.bucket.as_str());
    if is_wanted && named.contains(&Setting::Backup) && present.is_some() && present != wanted.get(Setting::Backup) {
        return Err(CliError::usage(format!(
            "commits wait for the current bucket: first run `quorate settings {} backup-sync=off`",
            path.to_argument().display()
        )));
    }
    let former = health.backup.as_ref().filter(|backup| Some(backup.bucket.as_str()) != wanted.get(Setting::Backup));
    // The backup to the former bucket runs until the new setting is stored, and would take the volume back.
    if is_wanted && present.is_none() && named.contains(&Setting::Backup) && former.is_some() && health.holder.is_some()
    {
        return Err(CliError::new("the volume is in use and has another backup: first set `backup=URL` alone"));
    }
    if !OF_MODE.iter().any(|setting| named.contains(setting)) || !is_wanted && health.synchronous.is_none() {
        return Ok(());
    }
    if force {
        quorate::backup::force_asynchronous(path.0.clone(), &ctx.options)?;
        warn(
            "the change was not recorded in the bucket, so new commits here will be lost if a standby has taken over \
             or does so later: keep all standbys stopped until the backup has caught up",
        );
        return Ok(());
    }
    let url = present.or(wanted.get(Setting::Backup));
    let plan =
        wanted.backup_to(url.ok_or_else(|| CliError::usage("backup-sync needs a bucket: set backup=URL too"))?)?;
    let set = |plan| quorate::backup::set_commit_mode(path.0.clone(), &plan, &ctx.options).map_err(backup_failure);
    if is_wanted {
        return set(plan.synchronous(wanted.time(Setting::BackupLease).unwrap_or(LEASE)));
    }
    // It has sent its pages there all along.
    set(plan.plain(true).asynchronous()).map_err(|e| CliError {
        message: format!(
            "{}; if the bucket remains unavailable or was emptied, stop all standbys, make sure that none has taken \
             over, and add --force",
            e.message
        ),
        ..e
    })
}
