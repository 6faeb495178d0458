//! Requests to the process that has the volume open for writing. This module executes them in that process, and
//! [`running_writer`] sends them.

pub(crate) mod let_go;
pub(crate) mod running_writer;
pub(crate) mod stop_server;

use crate::base::lsn::Lsn;
use crate::base::states::Snapshot;
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::control;
use crate::engine::control::reply::{ColdProgress, NewSnapshot, Reply, UpkeepProgress};
use crate::engine::control::request::{Request, StateName};
use crate::engine::format::backup_note::BackupNote;
use crate::engine::seal::keyring::Keyring;
#[cfg(feature = "backup")]
use crate::engine::shipping::commit_mode;
use crate::engine::slot::placement::each_az;
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::error::refusal::Refusal;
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
    volume.open_control_socket(move |text| {
        control::answer(text, |request| perform(Volume::borrowed(weak.upgrade().ok_or(WriteError::Closed)?), request))
    });
}

/// Carries out a request, and returns its encoded reply.
fn perform(volume: Volume, request: Request) -> Result<String, Refusal> {
    Ok(match request {
        Request::Metrics => volume.health().prometheus(),
        Request::Members => volume.own_health().members.encode(),
        Request::Snapshot { name } => {
            let Snapshot { lsn, time, held, .. } = volume.snapshot(&name)?;
            NewSnapshot { lsn, time, held }.encode()
        }
        Request::DeleteSnapshot { name } => volume.delete_snapshot(&name)?.encode(),
        Request::ForgetRewinds => volume.forget_rewinds()?.encode(),
        Request::SetWindow { time, bytes } => volume.set_window(time, bytes)?.encode(),
        Request::Backtrack { to } => volume.backtrack(point_of(to))?.encode(),
        Request::ShareTo { at, paths } => share_to(&volume, at.map(point_of), Placement::new(paths))?.encode(),
        Request::HoldFork { fork, at, data_key } => volume.hold_fork(&fork, at.map(point_of), data_key)?.encode(),
        Request::ReleaseFork { id } => volume.handle.release_fork(id)?.encode(),
        Request::Rekey { message } => rekey(&volume, &message)?.encode(),
        Request::Reseal { timeout } => volume.reseal_own(timeout.min(REQUEST_WAIT_MAX))?.encode(),
        Request::LetGo { only_if_idle } => let_go::let_go(volume, only_if_idle).encode(),
        Request::HandOver { to, timeout } => hand_over(&volume, to, timeout)?.encode(),
        Request::StopServer { hold } => stop_server::perform(&volume, hold)?.encode(),
        Request::Drill { time, slots } => volume.drill(&slots, time)?.encode(),
        Request::Backup { note } => take_note(&volume, note)?.encode(),
        #[cfg(feature = "backup")]
        Request::SetUpstream { url } => volume.set_upstream(crate::bucket::Bucket::url(&url)?)?.encode(),
        #[cfg(feature = "backup")]
        Request::SetCommitMode { bucket, lease, keep } => {
            let set = commit_mode::set_by_name(&volume.handle, &bucket, lease, keep);
            set.map_err(|e| Refusal::new(e.kind(), e))?.encode()
        }
        #[cfg(feature = "backup")]
        Request::ForceAsynchronous => {
            commit_mode::force_off(&volume.handle).map_err(|e| Refusal::new(e.kind(), e))?.encode()
        }
        #[cfg(not(feature = "backup"))]
        Request::SetUpstream { .. } | Request::SetCommitMode { .. } | Request::ForceAsynchronous => {
            return Err(Refusal::new(ErrorKind::Invalid, "it was built without the feature `backup`"));
        }
        Request::Confirm { timeout } => volume.confirm().wait_for(timeout.min(10 * REQUEST_WAIT_MAX))?.encode(),
        Request::SetCold { cold } => volume.set_cold(cold)?.encode(),
        Request::WaitCold { timeout, to } => wait_cold(&volume, timeout.min(REQUEST_WAIT_MAX), to)?.encode(),
        Request::Scrub { with_forks } => {
            if with_forks {
                volume.scrub()
            } else {
                volume.scrub_own()
            }
            String::new()
        }
        Request::WaitRepaired { timeout, with_forks } => {
            let timeout = timeout.min(REQUEST_WAIT_MAX);
            let is_done =
                if with_forks { volume.wait_repaired(timeout) } else { volume.handle.writer.wait_repaired(timeout) };
            UpkeepProgress::of(is_done, &volume.own_health()).encode()
        }
        Request::Compact { timeout } => {
            UpkeepProgress::of(volume.compact(timeout.min(REQUEST_WAIT_MAX)), &volume.own_health()).encode()
        }
        // The engine answers status requests itself, so such a request gets here only after the volume was closed.
        Request::Status => return Err(WriteError::Closed.into()),
        Request::StopFollowing => return Err(Refusal::new(ErrorKind::Invalid, "the volume is not a standby")),
    })
}

fn hand_over(volume: &Volume, to: Option<u32>, timeout: Duration) -> Result<u64, Refusal> {
    let is_chosen = |member: &MemberInfo| member.can_take_over() && to.is_none_or(|pid| pid == member.pid);
    let prepare = volume.handle.before_hand_over.lock().clone();
    let _prepared = match prepare {
        // Do not stop the database server if no failover candidate could take over.
        Some(_) if !volume.own_health().members.iter().any(is_chosen) => return Err(HandOverError::NoHeir.into()),
        Some(prepare) => Some(prepare().map_err(|why| Refusal::new(ErrorKind::Retry, why))?),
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
        Point::Time(time) => StateName::Time(time),
        Point::Snapshot(name) => StateName::Snapshot(name),
    }
}

fn share_to(volume: &Volume, at: Option<Point>, to: Placement) -> Result<Lsn, Refusal> {
    // The user who owns the volume's directories may send requests to a writer that runs as root, and must not be able
    // to make it create files with root's rights.
    let me = rustix::process::geteuid().as_raw();
    let is_of_other = move |az: &std::path::Path| az.metadata().is_ok_and(|az| az.uid() != me);
    if volume
        .handle
        .azs()
        .is_some_and(|azs| each_az(azs.paths.each_ref().map(Some), is_of_other).0.contains(&Some(true)))
    {
        return Ok(Lsn::NONE);
    }
    let view = match at {
        Some(at) => volume.view_at(at)?,
        None => volume.view(),
    };
    let Some(clone) = view.share_to(to, &Options::default())? else { return Ok(Lsn::NONE) };
    clone.close().map_err(|e| Refusal::new(e.kind(), e))?;
    Ok(view.lsn())
}

fn rekey(volume: &Volume, message: &[u8]) -> Result<(), Refusal> {
    const WRONG: &str = "the request was not made with the volume's current key, or this process was built without the feature \
         `encrypt`";
    let writer = &volume.handle.writer;
    let ring = Keyring::from_message(writer.geometry.log, message, writer.key_store().ring().as_deref());
    let ring = ring.ok_or_else(|| Refusal::new(ErrorKind::Invalid, WRONG))?;
    volume.handle.copy_fork_list();
    let pause = writer.pause_for_first_key(volume.backup_wait()).map_err(|e| Refusal::new(e.kind(), e))?;
    writer.keys.rekey_to(&ring)?;
    drop(pause);
    Ok(super::secrets::renew(&volume.handle)?)
}

/// Stores the progress record (`BackupNote`) of a backup that another process runs. Returns the end of the acknowledged
/// commits.
fn take_note(volume: &Volume, note: Option<BackupNote>) -> Result<Lsn, Refusal> {
    let w = &volume.handle.writer;
    let is_other = |note: &BackupNote| w.backup.note().is_some_and(|own| own.bucket != note.bucket);
    if w.backup.has_shipper() && note.as_ref().is_none_or(|note| is_other(note) && !note.is_fenced) {
        return Err(Refusal::new(ErrorKind::Invalid, "it ships the log itself; open it without `Options::backup`"));
    }
    if w.backup.mode().lease().is_none() || note.as_ref().is_some_and(|note| note.is_fenced) {
        w.backup.set(note);
    }
    Ok(w.tickets.vdl())
}

fn wait_cold(volume: &Volume, timeout: Duration, to: Lsn) -> Result<ColdProgress, Refusal> {
    let w = &volume.handle.writer;
    let is_done = w.cold.wait(to.min(w.appended()), timeout)?;
    let Health { cold, device_bytes, .. } = volume.own_health();
    Ok(ColdProgress { is_done, cold: ColdHealth { bytes_left: w.replication.bytes_to_code(to), ..cold }, device_bytes })
}
