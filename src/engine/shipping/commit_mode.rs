//! Opens a volume with synchronous commit, and switches the commit mode. Both the slots and the bucket's lineage record
//! the mode. Switching synchronous commit on changes the slots first, and switching it off changes the lineage first
//! (F11, F12). A standby therefore never takes over automatically from a writer that acknowledges commits which the
//! bucket lacks.

use crate::base::bugs::seeded_bug;
use crate::base::clock;
use crate::base::lsn::Lsn;
use crate::base::time::{micros_of, wall_now};
use crate::bucket::Bucket;
use crate::config::backup::{Backup, lease_of};
use crate::config::options::Options;
use crate::engine::format::backup_note::BackupNote;
use crate::engine::format::superblock::{ENTRIES_MAX, Geometry, Superblock};
use crate::engine::remote::calls::Calls;
use crate::engine::remote::home::Home;
use crate::engine::remote::lease::RENEWALS;
use crate::engine::remote::objects::{CLAIMS, Lineage, MARK, numbered};
use crate::engine::remote::{RemoteResult, lease, log};
use crate::engine::shipping::forks::former_writer;
use crate::engine::shipping::forks::place::VolumeDirs;
use crate::engine::shipping::gate::{self, Applicant, FoundBackup};
use crate::engine::shipping::home::Kinship;
use crate::engine::shipping::own_writer;
use crate::engine::slot::placement::Azs;
use crate::engine::slot::side::stored_backup;
use crate::engine::writer::lifecycle::locking::SynchronousOpen;
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::error::{NO_BACKUP_OF_FORK, OpenError, RemoteError};
use std::time::Duration;

pub const USUAL: SynchronousOpen = SynchronousOpen { check: check_bucket, start: start_shipping };
/// The open after a promotion. It skips the check of the bucket, because the promotion has just written the lineage.
pub const PROMOTED: SynchronousOpen = SynchronousOpen { check: |_, _, _| Ok(()), start: start_shipping };
pub const FORCED: SynchronousOpen = SynchronousOpen { check: |_, _, _| Ok(()), start: force_off };

/// The longest wait for space to append an epoch's first record.
const SPACE_MAX: Duration = Duration::from_secs(1);

fn refuse(bucket: &str, why: impl Into<String>) -> RemoteError {
    RemoteError::Synchronous { bucket: bucket.into(), why: why.into() }
}

/// The backup in the options, or else the one in the volume's backup note.
fn backup_of(options: &Options, note: Option<&BackupNote>) -> RemoteResult<Backup> {
    const UNKNOWN: &str = "which this process cannot find without `Options::backup`";
    if let Some(backup) = &options.backup {
        return Ok(backup.clone());
    }
    let note = note.ok_or_else(|| refuse("its bucket", UNKNOWN))?;
    let bucket = Bucket::url(&note.bucket).map_err(|e| refuse(&note.bucket, format!("{UNKNOWN} ({e})")))?;
    // Allow uploading unencrypted pages. That is safe: either the user has already allowed such pages in this bucket,
    // or the volume has no unencrypted pages.
    Ok(Backup::to(bucket).rpo(note.rpo.max(Duration::from_secs(1))).hold(note.hold).late(note.late).plain(true))
}

/// If `lineage` shows that a standby has replaced the volume, fences the volume and its forks, and returns an error. Also
/// fails for the lineage of an unrelated volume.
pub fn fence_if_replaced(
    azs: &Azs,
    own: Geometry,
    calls: &Calls,
    lineage: &Lineage,
    options: &Options,
) -> Result<(), OpenError> {
    gate::admit(calls.name(), &Applicant::reader(own), Some(&FoundBackup::of(lineage)))?;
    let is_replaced =
        |note: &&BackupNote| note.bucket == calls.name() && gate::is_replaced(lineage, own.volume, note.term);
    let Some(note) = azs.backup.note.as_deref().filter(is_replaced) else { return Ok(()) };
    let root_fenced = former_writer::fence(azs, &calls.0);
    let forks_fenced = former_writer::fence_all(&VolumeDirs::root(azs), &calls.0, options);
    root_fenced.and(forks_fenced).map_err(|e| {
        OpenError::failed("a standby has replaced the volume, but this cannot be recorded on its disks", e)
    })?;
    Err(RemoteError::Fenced { bucket: calls.name(), shipped: note.shipped }.into())
}

/// Checks that the volume can ship to its bucket. This runs before an epoch is claimed, so that a process can retry for
/// as long as the bucket is unavailable.
fn check_bucket(azs: &Azs, newest: &Superblock, options: &Options) -> Result<(), OpenError> {
    let note = azs.backup.note.as_deref();
    let backup = backup_of(options, note)?;
    let calls = Calls(newest.commit.lease.map_or(backup.bucket.clone(), |lease| backup.bucket.hedged(lease)));
    let shipped = note.map_or(Lsn::NONE, |note| note.shipped);
    let lineage = log::newest_lineage(&calls);
    if let Some(note) = note.filter(|note| note.bucket != calls.name())
        && lineage
            .clone()?
            .is_none_or(|lineage| lineage.lease.is_none() || lineage.geometry.volume != newest.geometry.volume)
    {
        // Refuse a different bucket: the standbys of the original bucket would take over while this writer is running.
        return Err(refuse(&note.bucket, format!("and {} is another backup", calls.name())).into());
    }
    let check = || {
        let lineage = lineage?.ok_or(RemoteError::Vanished { bucket: calls.name(), shipped })?;
        fence_if_replaced(azs, newest.geometry, &calls, &lineage, options)?;
        if newest.history.entries().len() > ENTRIES_MAX / 4 * 3 {
            // Refuse the open, because it would add another epoch to an epoch history that is nearly full. Only a
            // checkpoint shortens that history, and a checkpoint needs the bucket to accept uploads.
            return Err(refuse(
                &calls.name(),
                "which has accepted nothing from hundreds of successive writers, so synchronous mode can only be \
                 turned off by force",
            )
            .into());
        }
        // Test that the object store accepts writes by creating the lineage's claim again. That changes nothing,
        // because the claim already exists.
        calls.create(&numbered(CLAIMS, lineage.term), MARK)?;
        check_no_twin(azs, newest.geometry, &calls, &lineage)
    };
    check().inspect_err(|e| note_failure(azs, e))
}

/// After a reboot or a remount, the volume may be a copy of the owner's disks. Fails if the lease is still being renewed.
fn check_no_twin(azs: &Azs, own: Geometry, calls: &Calls, lineage: &Lineage) -> Result<(), OpenError> {
    let Some(lease) = lineage.lease.filter(|_| lineage.geometry.volume == own.volume) else { return Ok(()) };
    if matches!(Home::of(&azs.paths).kinship(&lineage.home), Kinship::Itself | Kinship::Copy) {
        return Ok(());
    }
    seeded_bug!(LiveOwnerIgnored: return Ok(()));
    let renewed = log::highest(calls, RENEWALS)?;
    clock::sleep(lease + lease / 10);
    // The shipper deals with a standby that has taken over meanwhile.
    let is_alive = log::highest(calls, RENEWALS)? > renewed
        && log::newest_lineage(calls)?.is_some_and(|newest| newest.geometry.volume == own.volume);
    if is_alive { Err(RemoteError::InUse { bucket: calls.name() }.into()) } else { Ok(()) }
}

/// Records the error in the backup note, so that other processes can see why the volume has no writer.
fn note_failure(azs: &Azs, error: &OpenError) {
    if let Some(note) = stored_backup::read_note(&azs.paths)
        && !matches!(error, OpenError::Backup(RemoteError::Fenced { .. }))
    {
        let written_us = micros_of(wall_now()).max(note.written_us + 1);
        let note = BackupNote { is_away: true, error: Some(error.to_string().into()), written_us, ..(*note).clone() };
        // A failure to write the backup note is ignored, so that the caller gets the original error.
        drop(stored_backup::write(azs, &note));
    }
}

/// Takes a term and ships the recovered log, before anything can be read from the volume (F5).
fn start_shipping(volume: &OpenVolume) -> Result<(), OpenError> {
    let w = &volume.writer;
    own_writer::start(volume, backup_of(&w.options, volume.azs().and_then(|azs| azs.backup.note.as_deref()))?);
    seeded_bug!(OpenBeforeUpload: return Ok(()));
    let result = wait_for_plan(volume);
    if let Err(e) = &result
        && let Some(azs) = volume.azs()
    {
        note_failure(azs, e);
    }
    result
}

fn wait_for_plan(volume: &OpenVolume) -> Result<(), OpenError> {
    let w = &volume.writer;
    let mode = w.backup.mode();
    w.backup.wait_for_shipper(|| mode.is_fulfilled())?;
    if mode.plan().lease.is_none() {
        return Ok(());
    }
    // Append a first record, so that the bucket's log includes this writer's epoch. Members that have seen this epoch
    // can then follow the next primary, which continues the bucket's log. If the volume is full, or open without its
    // key, the open continues without that record.
    let append = || w.checkpointer.wait(w.clock.now() + SPACE_MAX, || Ok(w.appender.append_padding(0))).ok();
    let end = if w.key_store().is_locked() { None } else { append() };
    Ok(w.backup
        .wait_for_shipper(|| Some(w.tickets.vdl()) >= end && mode.lease_left().is_some_and(|left| !left.is_zero()))?)
}

/// Switches a running writer to the commit mode of `backup`. After an error, commits keep waiting for the bucket if the
/// lineage may be synchronous.
pub fn set(volume: &OpenVolume, backup: &Backup) -> Result<(), OpenError> {
    let w = &volume.writer;
    let mode = w.backup.mode();
    let before = mode.lease();
    let wanted = backup.mode.unwrap_or(before);
    if before.or(wanted).is_none() {
        return Ok(());
    } else if w.geometry.is_fork {
        return Err(OpenError::Options(NO_BACKUP_OF_FORK.into()));
    } else if let Some(own) = w.backup.note()
        && w.backup.has_shipper()
        && own.bucket != backup.bucket.name()
    {
        return Err(OpenError::Options(format!("the writer ships its log to {}: specify that bucket", own.bucket)));
    }
    if before.is_none()
        && let Err(e) = catch_up(volume, backup)
    {
        w.backup.dismiss_shipper();
        return Err(e);
    }
    if wanted.is_some() {
        mode.store(wanted, false)?;
    }
    seeded_bug!(LocalBeforeLine: mode.store(wanted, false)?;);
    mode.set_plan(wanted, backup.keep);
    if let Err(e) = wait_for_plan(volume) {
        mode.set_plan(mode.lease(), None);
        return Err(e);
    }
    if wanted.is_none() { switch_off(volume, false) } else { Ok(()) }
}

/// Switches the commit mode like `set`, but at the request of another process, which has already shipped most of the
/// log.
pub fn set_by_name(
    volume: &OpenVolume,
    bucket: &str,
    lease: Option<Duration>,
    keep: Option<Duration>,
) -> Result<(), OpenError> {
    let w = &volume.writer;
    let backup = backup_of(&w.options, w.backup.note().as_ref())?;
    if backup.bucket.name() != bucket {
        return Err(OpenError::Options(format!(
            "the volume's backup is {}: specify that bucket",
            backup.bucket.name()
        )));
    }
    set(volume, &Backup { mode: Some(lease.map(|lease| lease_of(lease.as_millis()))), keep, ..backup })
}

/// Tests the object store (F1), and ships most of the log while commits continue.
fn catch_up(volume: &OpenVolume, backup: &Backup) -> Result<(), OpenError> {
    let w = &volume.writer;
    lease::test_races(&Calls(backup.bucket.clone()))?;
    let end = w.tickets.vdl();
    let is_shipped = || w.backup.wait_shipped(end, Duration::ZERO).is_ok();
    // Ask the shipper for a new lineage with these settings. The request makes the shipper take a term. It also keeps
    // the shipper from handing the bucket over to another process that backs up this volume.
    w.backup.mode().set_plan(None, backup.keep);
    if !w.backup.has_shipper() {
        own_writer::start(volume, backup.clone());
    }
    Ok(w.backup.wait_for_shipper(|| is_shipped() && w.backup.mode().is_fulfilled())?)
}

/// Lets commits continue without the bucket, even if its lineage is still synchronous.
pub fn force_off(volume: &OpenVolume) -> Result<(), OpenError> {
    switch_off(volume, true)
}

fn switch_off(volume: &OpenVolume, is_forced: bool) -> Result<(), OpenError> {
    let w = &volume.writer;
    if w.backup.mode().lease().is_some() {
        assert!(
            is_forced || w.backup.mode().is_fulfilled(),
            "F11: local commits would be acknowledged under a synchronous lineage"
        );
        w.backup.mode().set_plan(None, None);
        w.backup.mode().store(None, is_forced)?;
        w.backup.dismiss_shipper();
    }
    Ok(())
}
