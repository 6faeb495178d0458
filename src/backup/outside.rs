//! A backup from outside of the volume's writer: beside any process that has the volume open, or none.

use crate::base::lsn::Lsn;
use crate::config::backup::Backup;
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::format::backup_note::BackupNote;
use crate::engine::member::Membership;
use crate::engine::shipping::Outcome;
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::origin::{JoinedOrigin, check_writer, tell_writer};
use crate::engine::shipping::shipper::Shipper;
use crate::engine::slot::placement::Azs;
use crate::engine::slot::side::condition_files::Armed;
use crate::engine::slot::side::{backup_files, condition_files};
use crate::engine::writer::lifecycle::locking::refusal;
use crate::error::RemoteError;
use crate::health::condition::ConditionKind;
use crate::volume::Volume;
use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

/// The longest wait until this process sees the commits that a writer has acknowledged.
const SEEN_MAX: Duration = Duration::from_secs(30);
/// The longest wait for a proof that the newest commits stay.
const PROVED_MAX: Duration = Duration::from_secs(1);
/// The time between two checks whether the volume was moved.
const MOVE_CHECK: Duration = Duration::from_secs(2);

/// Ships a volume's log as a [member](crate::Volume::join), so other processes open, write and close the volume as they
/// like. When `is_done` returns true it ships the rest, and returns the newest state in the bucket. `|| true` makes one
/// backup.
///
/// The volume's writers learn of the backup. They keep log for it, also after this has returned, until [`stop`].
///
/// # Errors
/// A bucket that is out of reach is an error at the beginning and at the end. In between it is tried again.
/// [`BackupError::Unsettled`] if the writer was killed, and its last commits are on too few slots to be shipped.
pub fn ship(
    at: impl Into<Placement>,
    backup: &Backup,
    options: &Options,
    is_done: impl Fn() -> bool,
) -> Result<Lsn, BackupError> {
    let at = at.into();
    let azs = azs_of(&at, options)?;
    let died = format!("the process that shipped the log to {} has died", backup.bucket.name());
    let earlier = condition_files::read(&azs).into_iter().find(|c| c.kind() == Some(ConditionKind::BackupStopped));
    // Where these files cannot be written the note cannot either, and the shipper tells of that.
    let armed = RefCell::new(Armed::new(&azs, ConditionKind::BackupStopped, died).ok());
    let checked = Cell::new(Instant::now());
    let is_done = || {
        if checked.get().elapsed() >= MOVE_CHECK {
            // After a failure the copies stay unlocked and count as a stopped backup, until a later check succeeds.
            drop(armed.borrow_mut().as_mut().map(|armed| armed.renew(&azs)));
            checked.set(Instant::now());
        }
        is_done()
    };
    let shipped =
        ship_up_to(at.clone(), &Backup { is_brief: is_done(), ..backup.clone() }, options, &is_done, Lsn::NONE);
    let is_own = || {
        azs_of(&at, options).is_ok_and(|now| now.backup.note.is_some_and(|note| note.bucket == backup.bucket.name()))
    };
    let failure = match &shipped {
        // The process that has outbid this one goes on.
        Ok(_) | Err(BackupError::Remote(RemoteError::Outbid { .. })) => None,
        Err(e) if is_own() => Some(format!("the backup has ended: {e}")),
        // A run with a wrong URL changes nothing.
        Err(_) => earlier.map(|condition| condition.cause),
    };
    let ended = armed.into_inner().map_or(Ok(()), |armed| armed.end(&azs, failure));
    let shipped = shipped?;
    Ok(ended.map(|()| shipped)?)
}

fn azs_of(at: &Placement, options: &Options) -> Outcome<Azs> {
    Ok(Azs::open(at, options.allow_volatile, options.allow_remote)?)
}

fn ship_up_to(
    at: Placement,
    backup: &Backup,
    options: &Options,
    is_done: &dyn Fn() -> bool,
    least: Lsn,
) -> Outcome<Lsn> {
    let options = Options { tier: None, backup: None, ..options.clone() }.cache_bytes(8 << 20);
    let member = Membership::join(at.clone(), &options, |opened| Volume::from(opened).into_handle())?;
    if member.follower.reads.pages.reader.geometry().is_fork {
        member.leave()?;
        return Err(crate::error::OpenError::Options(crate::error::NO_BACKUP_OF_FORK.into()).into());
    }
    let shipped = azs_of(&at, &options).and_then(|azs| {
        member.wait_until(least, SEEN_MAX)?;
        // A running writer soon proves its last commits. Otherwise `check_settled` reports them.
        drop(member.unsettled().map(|unsettled| member.wait_until(unsettled.visible, PROVED_MAX)));
        let note = BackupNote::of(backup, azs.backup.note.as_deref());
        Shipper::new(&JoinedOrigin { member: &member, azs, is_done, told: Default::default() }, backup, note).run()
    });
    let shipped = shipped.and_then(|lsn| check_settled(&member).map(|()| lsn));
    member.leave()?;
    shipped
}

/// Fails if the member has left out commits that may have been acknowledged.
fn check_settled(member: &Membership) -> Outcome<()> {
    member.unsettled().map_or(Ok(()), |unsettled| Err(BackupError::Unsettled(unsettled)))
}

/// Ends a volume's backup for good: its writers no longer keep log for it, or wait for it. The bucket stays as it is.
/// Returns false if there was none.
///
/// # Errors
/// The volume's directories cannot be changed, or its running writer refuses because it ships the log itself.
pub fn stop(at: impl Into<Placement>, options: &Options) -> Result<bool, BackupError> {
    let azs = azs_of(&at.into(), options)?;
    if azs.backup.note.is_some() {
        tell_writer(&azs, None).map_err(refusal)?;
    }
    backup_files::remove_note(&azs)?;
    condition_files::clear(&azs)?;
    Ok(azs.backup.note.is_some())
}

/// Gives a volume up for a standby, without the loss of a commit. A running writer turns read-only, later opens for
/// writing are refused, and the rest of the log is shipped. Returns the last state, for
/// [`Standby::promote`](super::Standby::promote).
///
/// To take the volume back, let it [follow](crate::Volume::follow) the bucket, and promote it.
///
/// # Errors
/// [`BackupError::SwitchUnfinished`] if the volume takes no commits, and the bucket may lack the last ones. Call this again
/// then. Otherwise those of [`ship`], and the volume is as it was before.
pub fn switch_over(at: impl Into<Placement>, backup: &Backup, options: &Options) -> Result<Lsn, BackupError> {
    let at = at.into();
    let is_unfinished = || azs_of(&at, options).is_ok_and(|azs| azs.backup.fence.is_some_and(|fence| fence.is_paused));
    fence_and_ship(&at, backup, options)
        .map_err(|e| if is_unfinished() { BackupError::SwitchUnfinished(Box::new(e)) } else { e })
}

fn fence_and_ship(at: &Placement, backup: &Backup, options: &Options) -> Outcome<Lsn> {
    // Most of the log goes while commits go on, and a bucket that does not work stops nothing.
    let shipped = ship_up_to(at.clone(), backup, options, &|| true, Lsn::NONE)?;
    let azs = azs_of(at, options)?;
    // A request cannot be taken back, so a writer that does not answer gets none.
    check_writer(&azs).map_err(|why| {
        refusal(format!("{why}; continue or end it, and run the switch again: this one has not begun"))
    })?;
    let last = BackupNote::of(backup, azs.backup.note.as_deref());
    let fence = BackupNote { is_fenced: true, is_paused: true, shipped, ..last };
    let has_writer = Cell::new(false);
    let last_ship = |_| {
        let told = tell_writer(&azs, Some(&fence));
        has_writer.set(has_writer.get() || told != Ok(None));
        ship_up_to(at.clone(), backup, options, &|| true, told.map_err(refusal)?.unwrap_or(Lsn::NONE))
    };
    // An open that began before the fence was there has its lock by the second round.
    let begun = backup_files::write(&azs, &fence);
    let switched = begun.map_err(Into::into).map(|()| shipped).and_then(last_ship).and_then(last_ship);
    match switched {
        Ok(shipped) => {
            let finished = BackupNote { is_paused: false, shipped, ..fence };
            backup_files::write(&azs, &finished)?;
            // A writer that misses this has ended all the same, and only advises one more switch.
            drop(tell_writer(&azs, Some(&finished)));
        }
        // A standby was promoted meanwhile.
        Err(BackupError::Remote(RemoteError::Fenced { .. })) => (),
        // The fence stays with a writer that has the request, because that one ends whenever it reads it.
        Err(_) if azs.backup.fence.is_none() && !has_writer.get() => backup_files::remove_fence(&azs)?,
        Err(_) => (),
    }
    switched
}
