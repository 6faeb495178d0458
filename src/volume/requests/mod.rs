//! Requests to the process that has the volume open for writing. This module executes them in that process, and
//! [`running_writer`] sends them.

pub(crate) mod let_go;
pub(crate) mod running_writer;
pub(crate) mod stop_server;

use crate::base::lsn::Lsn;
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::control::reply::{ColdProgress, UpkeepProgress};
use crate::engine::control::request::{Request, StateName};
use crate::engine::control::{Answer, answer};
use crate::engine::format::backup_note::BackupNote;
use crate::engine::seal::keyring::Keyring;
#[cfg(feature = "backup")]
use crate::engine::shipping::commit_mode;
use crate::engine::slot::placement::each_az;
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::error::reason::Reason;
use crate::error::{ErrorKind, HandOverError, WriteError};
use crate::health::members::MemberInfo;
use crate::health::{ColdHealth, Health};
use crate::volume::Volume;
use crate::volume::history::Point;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::Duration;

/// The longest time for which one request waits for repair or reclaiming. The limit lets other requests be served.
const REQUEST_WAIT_MAX: Duration = Duration::from_millis(500);

/// Opens the volume's control socket, which does not keep the volume open.
pub(super) fn open_control_socket(volume: &Arc<OpenVolume>) {
    let weak = Arc::downgrade(volume);
    volume.open_control_socket(move |request| {
        perform(Volume::borrowed(weak.upgrade().ok_or(WriteError::Closed)?), request)
    });
}

/// Carries out a request.
#[allow(clippy::unit_arg, reason = "a request without a result has the reply `()`")]
fn perform(volume: Volume, request: Request) -> Answer {
    match request {
        Request::Metrics => answer(volume.health().metrics()),
        Request::Members => answer(volume.own_health().members),
        Request::Snapshot { name } => answer(volume.snapshot(&name)?),
        Request::DeleteSnapshot { name } => answer(volume.delete_snapshot(&name)?),
        Request::ForgetRewinds => answer(volume.forget_rewinds()?),
        Request::ForgetFaults => answer(volume.forget_faults()),
        Request::SetWindow { time, bytes } => answer(volume.set_window(time, bytes)?),
        Request::Backtrack { to } => answer(volume.backtrack(point_of(to))?),
        Request::ShareTo { at, paths } => answer(share_to(&volume, at.map(point_of), Placement::new(paths))?),
        Request::HoldFork { fork, at, data_key } => answer(volume.hold_fork(&fork, at.map(point_of), data_key)?),
        Request::ReleaseFork { id } => answer(volume.handle.release_fork(id)?),
        Request::Rekey { message } => answer(rekey(&volume, &message)?),
        Request::Reseal { timeout } => answer(volume.reseal_own(timeout.min(REQUEST_WAIT_MAX))?),
        Request::LetGo { only_if_idle } => answer(let_go::let_go(volume, only_if_idle)),
        Request::HandOver { to, timeout } => answer(hand_over(&volume, to, timeout)?),
        Request::StopServer { hold } => answer(stop_server::perform(&volume, hold)?),
        Request::Drill { time, slots } => answer(volume.drill(&slots, time)?),
        Request::Backup { note } => answer(take_note(&volume, note)?),
        Request::CheckBackupMayEnd => answer(check_no_shipper(&volume)?),
        #[cfg(feature = "backup")]
        Request::SetUpstream { url } => answer(volume.set_upstream(crate::bucket::Bucket::url(&url)?)?),
        #[cfg(feature = "backup")]
        Request::SetCommitMode { bucket, lease, keep } => {
            let set = commit_mode::set_by_name(&volume.handle, &bucket, lease, keep);
            answer(set.map_err(|e| Reason::new(e.kind(), e))?)
        }
        #[cfg(feature = "backup")]
        Request::ForceAsynchronous => {
            answer(commit_mode::force_off(&volume.handle).map_err(|e| Reason::new(e.kind(), e))?)
        }
        #[cfg(not(feature = "backup"))]
        Request::SetUpstream { .. } | Request::SetCommitMode { .. } | Request::ForceAsynchronous => {
            Err(Reason::new(ErrorKind::Invalid, "it was built without the feature `backup`"))
        }
        Request::Confirm { timeout } => answer(volume.confirm().wait_for(timeout.min(10 * REQUEST_WAIT_MAX))?),
        Request::SetCold { cold } => answer(volume.set_cold(cold)?),
        Request::WaitCold { timeout, to } => answer(wait_cold(&volume, timeout.min(REQUEST_WAIT_MAX), to)?),
        Request::Scrub { with_forks } => answer(if with_forks { volume.scrub() } else { volume.scrub_own() }),
        Request::WaitRepaired { timeout, with_forks } => {
            let timeout = timeout.min(REQUEST_WAIT_MAX);
            let is_done =
                if with_forks { volume.wait_repaired(timeout) } else { volume.handle.writer.wait_repaired(timeout) };
            progress(&volume, is_done)
        }
        Request::Compact { timeout } => progress(&volume, volume.compact(timeout.min(REQUEST_WAIT_MAX))),
        // The engine answers status requests itself, so such a request gets here only after the volume was closed.
        Request::Status => Err(WriteError::Closed.into()),
        Request::StopFollowing => Err(Reason::new(ErrorKind::Invalid, "the volume is not a standby")),
    }
}

/// Fails if the volume was closed meanwhile, so that the next writer is asked.
fn progress(volume: &Volume, is_done: bool) -> Answer {
    let health = volume.own_health();
    match volume.handle.writer.check_open() {
        Err(closed @ WriteError::Closed) => Err(closed.into()),
        _ => answer(UpkeepProgress::of(is_done, health)),
    }
}

fn hand_over(volume: &Volume, to: Option<u32>, timeout: Duration) -> Result<u64, Reason> {
    let is_chosen = |member: &MemberInfo| member.can_take_over() && to.is_none_or(|pid| pid == member.pid);
    let prepare = volume.handle.before_hand_over.lock().clone();
    let _prepared = match prepare {
        // Do not stop the database server if no failover candidate could take over.
        Some(_) if !volume.own_health().members.iter().any(is_chosen) => return Err(HandOverError::NoHeir.into()),
        Some(prepare) => Some(prepare().map_err(|why| Reason::new(ErrorKind::Retry, why))?),
        None => None,
    };
    Ok(volume.handle.hand_over(to, timeout)?)
}

fn point_of(state: StateName) -> Point {
    match state {
        StateName::Lsn(lsn) => Point::Lsn(lsn),
        StateName::Time(time) => Point::Time(time),
        StateName::Snapshot(name) => Point::Snapshot(name),
    }
}

fn name_of(point: Point) -> StateName {
    match point {
        Point::Lsn(lsn) => StateName::Lsn(lsn),
        Point::View(view) => StateName::Lsn(view.lsn()),
        // An earlier time cannot be encoded, and names no state either.
        Point::Time(time) => StateName::Time(time.max(std::time::UNIX_EPOCH)),
        Point::Snapshot(name) => StateName::Snapshot(name),
    }
}

fn share_to(volume: &Volume, at: Option<Point>, to: Placement) -> Result<Lsn, Reason> {
    // The user who owns the volume's directories may send requests to a writer that runs as root, and must not be able
    // to make it create files with root's rights.
    let me = rustix::process::geteuid().as_raw();
    let is_of_other = move |az: &std::path::Path| az.metadata().is_ok_and(|az| az.uid() != me);
    if volume.handle.azs().is_some_and(|azs| each_az(azs.paths.all(), is_of_other).0.contains(&Some(true))) {
        return Ok(Lsn::NONE);
    }
    let view = match at {
        Some(at) => volume.view_at(at)?,
        None => volume.view(),
    };
    let Some(clone) = view.share_to(to, &Options::default())? else { return Ok(Lsn::NONE) };
    clone.close().map_err(|e| Reason::new(e.kind(), e))?;
    Ok(view.lsn())
}

fn rekey(volume: &Volume, message: &[u8]) -> Result<(), Reason> {
    const WRONG: &str = "the request was not made with the volume's current key, or this process was built without the feature \
         `encrypt`";
    let writer = &volume.handle.writer;
    let ring = Keyring::from_message(writer.geometry.log, message, writer.key_store().ring().as_deref());
    let ring = ring.ok_or_else(|| Reason::new(ErrorKind::Invalid, WRONG))?;
    volume.handle.copy_fork_list();
    let pause = volume.pause_for_first_key().map_err(|e| Reason::new(e.kind(), e))?;
    writer.keys.rekey_to(&ring)?;
    drop(pause);
    Ok(super::secrets::renew(&volume.handle)?)
}

/// Stores the progress record (`BackupNote`) of a backup that another process runs. Returns the end of the acknowledged
/// commits.
fn take_note(volume: &Volume, note: Option<BackupNote>) -> Result<Lsn, Reason> {
    let w = &volume.handle.writer;
    let is_other = |note: &BackupNote| w.backup.note().is_some_and(|own| own.bucket != note.bucket);
    if note.as_ref().is_none_or(|note| is_other(note) && !note.is_fenced) {
        check_no_shipper(volume)?;
    }
    if w.backup.mode().lease().is_none() || note.as_ref().is_some_and(|note| note.is_fenced) {
        w.backup.set(note);
    }
    Ok(w.tickets.vdl())
}

fn check_no_shipper(volume: &Volume) -> Result<(), Reason> {
    if volume.handle.writer.backup.has_shipper() {
        return Err(Reason::new(ErrorKind::Invalid, "it ships the log itself; open it without `Options::backup`"));
    }
    Ok(())
}

fn wait_cold(volume: &Volume, timeout: Duration, to: Lsn) -> Result<ColdProgress, Reason> {
    let w = &volume.handle.writer;
    let is_done = w.cold.wait(to.min(w.appended()), timeout)?;
    let Health { cold, device_bytes, .. } = volume.own_health();
    Ok(ColdProgress { is_done, cold: ColdHealth { bytes_left: w.replication.bytes_to_code(to), ..cold }, device_bytes })
}
