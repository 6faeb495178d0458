//! A backup that runs as a member, and so works whether or not another process has the volume open.

use crate::base::clock;
use crate::base::lsn::Lsn;
use crate::bucket::Bucket;
use crate::config::backup::Backup;
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::format::backup_note::BackupNote;
use crate::engine::member::{Membership, PromotionSteps};
use crate::engine::remote::calls::Calls;
use crate::engine::shipping::BackupResult;
use crate::engine::shipping::departure;
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::forks::place::VolumeDirs;
use crate::engine::shipping::forks::scheduler::ship_family;
use crate::engine::shipping::origin::ReportedVolume;
use crate::engine::shipping::origin::{JoinedOrigin, MEMBER_CACHE, Origin, ShipperOrder, tell_writer};
use crate::engine::shipping::site_reporter::{FindingsFile, SiteReporter};
use crate::engine::slot::placement::Azs;
use crate::engine::slot::side::backup_lock::{BackupLocks, is_backup_running};
use crate::engine::slot::side::{stored_backup, stored_conditions};
use crate::engine::writer::lifecycle::open::existing_backup::check_may_leave;
use crate::error::{ErrorKind, NO_BACKUP_OF_FORK, OpenError, RemoteError};
use crate::health::condition::ConditionKind;
use crate::health::stored_cause::StoredCause;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;
use uuid::Uuid;

/// The time between two checks whether the volume was moved.
const MOVE_CHECK_EVERY: Duration = Duration::from_secs(2);

/// Ships a volume's log as a [member](crate::Volume::join), so other processes can open, write and close the volume freely.
/// When `is_done` returns true it ships the rest, and returns the newest state in the bucket. `|| true` makes one backup. The
/// named forks are shipped too, whichever process writes them.
///
/// The backup also looks for objects that the bucket has lost. It reports them as the condition `verify_failed` and by an
/// event, and continues to ship.
///
/// The volume's writers are notified of the backup. They keep log for it, even after this has returned, until [`stop`](super::stop).
///
/// # Errors
/// An unreachable bucket is an error at the beginning and at the end. In between it is retried. [`BackupError::Unsettled`] if
/// the writer was killed, and its last commits are on too few slots to be shipped. [`BackupError::Fork`] if the rest of a
/// fork cannot be shipped at the end. The volume and the other forks are still shipped.
pub fn ship(
    at: impl Into<Placement>,
    backup: &Backup,
    options: &Options,
    is_done: impl Fn() -> bool,
) -> Result<Lsn, BackupError> {
    backup.out_of_range.check()?;
    let at = at.into();
    let azs = azs_of(&at, options)?;
    check_asynchronous(&azs)?;
    if backup.mode.flatten().is_some() {
        let why = "only a writer can ship synchronously: use `Options::backup` or `backup::set_commit_mode`";
        return Err(OpenError::Options(why.into()).into());
    }
    let is_brief = is_done();
    let reporter = match VolumeDirs::root(&azs).superblock() {
        Some(own) if !is_brief => {
            let site = ReportedVolume {
                azs: azs.clone(),
                volume: own.geometry.volume,
                bucket: backup.bucket.name().into(),
                findings: FindingsFile::default(),
            };
            Some(SiteReporter::start(Calls(backup.bucket.clone()), site)?)
        }
        _ => None,
    };
    let died = format!("the process that was shipping the log to {} has died", backup.bucket.name());
    let earlier = stored_conditions::read(&azs).into_iter().find(|c| c.kind() == Some(ConditionKind::BackupStopped));
    // Ignore a failure to create the lock files: the backup note cannot be written either, which the shipper
    // reports.
    let locks = RefCell::new(BackupLocks::take(&azs, died).ok());
    let checked = Cell::new(clock::now());
    let volume = || VolumeDirs::root(&azs).superblock().map(|own| own.geometry.volume);
    let own_volume = volume();
    let is_done = || {
        if clock::since(checked.get()) >= MOVE_CHECK_EVERY {
            // Another volume may have taken the path.
            if let Some(locks) = locks.borrow_mut().as_mut().filter(|_| volume() == own_volume) {
                // After a failure the files stay unlocked, and show a stopped backup until a renewal
                // succeeds.
                drop(locks.renew(&azs));
            }
            checked.set(clock::now());
        }
        is_done()
    };
    let shipped =
        ship_up_to(at.clone(), &Backup { is_brief, ..backup.clone() }, options, &is_done, Lsn::NONE, BTreeMap::new());
    drop(reporter);
    if shipped.is_err() {
        // The caller gets the error of the run. If this fails too, the next run to the former bucket has the same effect.
        drop(return_to_former_bucket(&azs, backup));
    }
    if shipped.is_ok() {
        // Clear `site_not_ready`, since nothing else would. Another running backup records it again.
        FindingsFile::default().set(&azs, None);
    }
    let is_own = || {
        azs_of(&at, options).is_ok_and(|now| now.backup.note.is_some_and(|note| note.bucket == backup.bucket.name()))
    };
    let failure = match &shipped {
        // A process that has taken over the backup continues it.
        Ok(_) | Err(BackupError::Remote(RemoteError::Outbid { .. } | RemoteError::Synchronous { .. })) => None,
        Err(e) if is_own() => Some(format!("the backup has stopped: {e}")),
        // A run with a wrong URL changes nothing.
        Err(_) => earlier.map(|condition| condition.cause),
    };
    let ended = match locks.into_inner() {
        Some(locks) => locks.end(&azs, failure),
        None => Ok(()),
    };
    // Another backup that keeps running hides `backup_stopped`, and may not notice the damage for minutes.
    if let Err(BackupError::Remote(damage)) = &shipped
        && damage.is_damage()
        && is_own()
        && is_backup_running(&azs)
        && stored_conditions::read_of(&azs, [ConditionKind::VerifyFailed]).is_empty()
    {
        // The caller gets the error, whether or not it can be recorded.
        drop(stored_conditions::set(&azs, ConditionKind::VerifyFailed, Some(StoredCause::incomplete(damage))));
    }
    let shipped = shipped?;
    ended?;
    Ok(shipped)
}

/// Gives the volume back the backup that `before` shows, if a failed run to another bucket has stored no state there. The
/// volume retains log for only one bucket.
fn return_to_former_bucket(before: &Azs, tried: &Backup) -> BackupResult<()> {
    let is_tried = |note: &BackupNote| note.bucket == tried.bucket.name();
    let Some(former) = before.backup.note.as_deref().filter(|note| !is_tried(note) && !note.shipped.is_none()) else {
        return Ok(());
    };
    let now = stored_backup::read_note(&before.paths);
    let Some(failed) = now.filter(|note| is_tried(note) && note.shipped.is_none() && !note.is_fenced) else {
        return Ok(());
    };
    let note = BackupNote { written_us: failed.written_us + 1, ..former.clone() };
    stored_backup::write(before, &note)?;
    tell_writer(before, Some(&note))?;
    departure::come_back(&Bucket::url(&note.bucket)?)
}

fn shipped_by_writer(azs: &Azs) -> BackupError {
    let bucket = azs.backup.note.as_ref().map_or("its bucket".into(), |note| note.bucket.clone());
    RemoteError::Synchronous { bucket, why: "so its writers run the backup themselves".into() }.into()
}

pub(super) fn check_asynchronous(azs: &Azs) -> BackupResult<()> {
    if VolumeDirs::root(azs).superblock().is_some_and(|own| own.commit.lease.is_some() && !own.is_standby()) {
        Err(shipped_by_writer(azs))
    } else {
        Ok(())
    }
}

/// Opens the directories of a root volume. Fails for a fork, which has no backup of its own.
pub(super) fn azs_of(at: &Placement, options: &Options) -> BackupResult<Azs> {
    options.check_limit()?;
    let azs = Azs::open(at, options.allow_volatile, options.allow_remote)?;
    if VolumeDirs::root(&azs).is_fork() {
        Err(OpenError::of_kind(ErrorKind::Invalid, NO_BACKUP_OF_FORK).into())
    } else {
        Ok(azs)
    }
}

pub(super) fn ship_up_to(
    at: Placement,
    backup: &Backup,
    options: &Options,
    is_done: &dyn Fn() -> bool,
    lsn_min: Lsn,
    of_forks: BTreeMap<Uuid, Lsn>,
) -> BackupResult<Lsn> {
    let options = Options { tier: None, backup: None, ..options.clone() }.cache_bytes(MEMBER_CACHE);
    let member = Membership::join(at.clone(), &options, PromotionSteps::PLAIN)?;
    let shipped = azs_of(&at, &options).and_then(|azs| {
        if let Some(last) = azs.backup.note.as_deref() {
            check_may_leave(last, backup)?;
        }
        let note = BackupNote::of(backup, azs.backup.note.as_deref());
        let is_superseded = || member.follower.is_synchronous() && !options.sees_unshipped;
        let order = || {
            if is_superseded() {
                ShipperOrder::Quit
            } else if is_done() {
                ShipperOrder::Finish
            } else {
                ShipperOrder::Continue
            }
        };
        let origin = JoinedOrigin::new(&member, azs, &order, None);
        let shipped = origin.ship_settled(lsn_min, || ship_family(&origin, backup, note, of_forks));
        if is_superseded() { Err(shipped_by_writer(origin.azs())) } else { shipped }
    });
    member.leave()?;
    shipped
}
