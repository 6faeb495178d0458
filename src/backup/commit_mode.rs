//! Switches synchronous commit on and off, beside a running writer or without one.

use crate::backup::switchover::ship_most;
use crate::base::clock;
use crate::config::backup::Backup;
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::control::request::Request;
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::{BackupResult, commit_mode};
use crate::engine::writer::lifecycle::locking::OpenMode;
use crate::error::{AskError, CloseError, ErrorKind, OpenError};
use crate::volume::{Volume, shipping};
use std::time::Duration;

/// The pause between attempts while a writer is opening or closing the volume.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Makes a volume [`synchronous`](Backup::synchronous) or [`asynchronous`](Backup::asynchronous), as `backup` says. A
/// synchronous one also adopts its [`keep`](Backup::keep). A running writer keeps committing, and from then on needs the
/// bucket's credentials. If the bucket is far behind, the missing log is shipped first.
///
/// # Errors
/// The errors of [`ship`](super::ship) and [`Volume::open`]. [`Health::synchronous`](crate::Health::synchronous) reports
/// which mode the volume has afterwards.
pub fn set_commit_mode(at: impl Into<Placement>, backup: &Backup, options: &Options) -> Result<(), BackupError> {
    backup.out_of_range.check()?;
    let at = at.into();
    let before = lease_of(&at, options)?;
    let lease = backup.mode.unwrap_or(before);
    match (before, lease) {
        (None, None) => return Ok(()),
        (None, Some(_)) => drop(ship_most(&at, &Backup { is_brief: true, ..backup.clone() }, options)?),
        _ => (),
    }
    let request = Request::SetCommitMode { bucket: backup.bucket.name().into(), lease, keep: backup.keep };
    in_writer(&at, &options.clone().backup(backup.clone()), &request, OpenMode::default())
}

/// Switches synchronous commit off while the bucket is unavailable.
///
/// **Stop all standby sites first, and make sure that none has taken over.**
/// Start them only after the backup has run again. Until then the bucket says that it
/// has every commit, and a standby would take over without the later ones.
///
/// # Errors
/// The errors of [`Volume::open`], or the running writer does not respond.
pub fn force_asynchronous(at: impl Into<Placement>, options: &Options) -> Result<(), BackupError> {
    let at = at.into();
    if lease_of(&at, options)?.is_none() {
        return Ok(());
    }
    let mode = OpenMode { synchronous: Some(commit_mode::FORCED), ..OpenMode::default() };
    in_writer(&at, &options.clone().backup(None), &Request::ForceAsynchronous, mode)
}

fn lease_of(at: &Placement, options: &Options) -> BackupResult<Option<Duration>> {
    let health = Volume::open_read_only(at.clone(), options)?.inner.health();
    if health.upstream.is_some_and(|upstream| upstream.follows) {
        let why = "a standby uses the commit mode of its primary: change it there";
        return Err(OpenError::of_kind(ErrorKind::Invalid, why).into());
    }
    Ok(health.synchronous)
}

/// Sends `request` to the running writer. If there is none, opens the volume in `mode`, which has the same effect.
fn in_writer(at: &Placement, options: &Options, request: &Request, mode: OpenMode<'_>) -> BackupResult<()> {
    let open = || {
        let opened = shipping::open(at, options, mode)?;
        if let Some(backup) = &options.backup {
            commit_mode::set(&opened, backup)?;
        }
        Ok(opened)
    };
    let begun = clock::now();
    loop {
        let is_late = clock::since(begun) >= options.stall_max.saturating_mul(2);
        match Volume::open_read_only(at.clone(), options)?
            .running_writer()
            .map(|writer| writer.ask::<()>(request.clone()))
        {
            Some(Err(AskError::Opening { .. })) if !is_late => (),
            Some(answer) => return Ok(answer?),
            None => match open().map(|opened| Volume::from(opened).close()) {
                Err(OpenError::Locked { .. } | OpenError::Outbid { .. }) if !is_late => (),
                // The mode is stored, even if a failover candidate has taken over since.
                Ok(Ok(()) | Err(CloseError::NotClean(_))) => return Ok(()),
                closed => return Ok(closed??),
            },
        }
        clock::sleep(POLL_INTERVAL);
    }
}
