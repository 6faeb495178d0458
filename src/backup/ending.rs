//! Ends the backup of a volume and its forks.
//!
//! Afterwards no process contacts the volume's buckets, so a promotion there could not fence the volume. The backup therefore
//! ends only once the standbys of each bucket were told, unless the caller forces it.

use super::member_backup::{azs_of, check_asynchronous};
use crate::base::time::{micros_of, wall_now};
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::control::request::Request;
use crate::engine::format::backup_note::{BackupNote, FormerBucket};
use crate::engine::remote::home::Home;
use crate::engine::shipping::BackupResult;
use crate::engine::shipping::departure::{self, Departure, FormerState};
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::forks::former_writer;
use crate::engine::shipping::forks::place::VolumeDirs;
use crate::engine::shipping::origin::{ask_writer, tell_writer};
use crate::engine::slot::placement::Azs;
use crate::engine::slot::side::backup_lock::is_backup_running;
use crate::engine::slot::side::stored_backup;
use crate::error::{ErrorKind, OpenError};
use std::time::Duration;

/// The longest wait for buckets whose answer decides whether the backup ends. A volume that was copied to its place
/// may first search a file system for its original, which can take two minutes.
const ANSWER_MAX: Duration = Duration::from_secs(180);

/// Permanently disables the backup of a volume and its forks: their writers no longer keep log for it, or wait for it. The
/// bucket keeps the backup, and its standbys refuse a promotion from now on. Returns false if there was no backup.
///
/// If the bucket has no URL, pass its backup in `options`.
///
/// # Errors
/// The bucket, or a [former one](crate::BackupHealth::former_buckets), does not answer within three minutes or has lost the backup.
/// The backup then goes on, and only [`force_stop`] ends it. The backup is running, in the writer or in another
/// process. The volume's directories cannot be changed. Or a standby has replaced the volume, which is then fenced.
pub fn stop(at: impl Into<Placement>, options: &Options) -> Result<bool, BackupError> {
    end(&at.into(), options, false)
}

/// Like [`stop`], but also if a bucket is gone. A standby of that bucket can then be promoted without fencing the volume, so
/// retire such standbys first. A later backup tries again to tell them.
///
/// # Errors
/// The other errors of [`stop`].
pub fn force_stop(at: impl Into<Placement>, options: &Options) -> Result<bool, BackupError> {
    end(&at.into(), options, true)
}

fn end(at: &Placement, options: &Options, is_forced: bool) -> BackupResult<bool> {
    let azs = azs_of(at, options)?;
    check_asynchronous(&azs)?;
    let has_backup = azs.backup.note.is_some();
    if has_backup {
        ask_writer::<()>(&azs, &Request::CheckBackupMayEnd)?;
    }
    if is_backup_running(&azs) {
        let why = "the backup is running, and would go on: first end the program or the command that runs it";
        return Err(OpenError::of_kind(ErrorKind::Invalid, why).into());
    }
    let untold = tell_standbys(&azs, options, has_backup && !is_forced && azs.backup.fence.is_none())?;
    if has_backup {
        tell_writer(&azs, None)?;
    }
    for (_, fork) in VolumeDirs::root(&azs).forks_in_backup()? {
        fork.named(|| {
            let own = fork.azs(options)?;
            if own.backup.note.is_some() || has_backup {
                tell_writer(&own, None)?;
            }
            Ok(stored_backup::end(&own, Vec::new())?)
        })?;
    }
    stored_backup::end(&azs, untold)?;
    Ok(has_backup)
}

/// Tells the standbys that the backup ends, and returns the buckets that have not answered. With `needs_all`, such a bucket
/// is an error. If a standby has replaced the volume, fences it instead.
fn tell_standbys(azs: &Azs, options: &Options, needs_all: bool) -> BackupResult<Vec<FormerBucket>> {
    let mut end = BackupNote::default();
    azs.backup.note.iter().chain(&azs.backup.ended).for_each(|last| end.replace(last));
    let root = VolumeDirs::root(azs);
    let Some(own) = root.superblock().filter(|own| !own.is_standby()) else { return Ok(Vec::new()) };
    let own_store = options.backup.as_ref().map(|backup| backup.bucket.clone());
    let departure = Departure { geometry: own.geometry, home: Home::of(&azs.paths), next: None, own_store };
    let timeout = if needs_all { ANSWER_MAX } else { departure::ANSWER_MAX };
    // The present bucket is the last, so that its standbys stay usable after a refusal.
    let is_present = |former: &FormerBucket| azs.backup.note.as_ref().is_some_and(|note| note.bucket == former.bucket);
    let (present, earlier): (Vec<_>, Vec<_>) = end.untold.iter().cloned().partition(is_present);
    let fence = |former: FormerBucket| -> BackupResult<Vec<FormerBucket>> {
        let bucket = departure.open(&former)?;
        let note = BackupNote { is_fenced: true, written_us: micros_of(wall_now()), ..former.note() };
        former_writer::fence_all(&root, &bucket, options)?;
        stored_backup::write(azs, &note)?;
        tell_writer(azs, Some(&note))?;
        Err(note.fenced().into())
    };
    for (buckets, later) in [(&earlier, &present[..]), (&present, &[])] {
        let requests = departure.announce(buckets, timeout);
        for (former, state) in requests.answers(true) {
            end.untold.retain(|other| *other != former);
            if state == FormerState::Replaced && azs.backup.fence.is_none() {
                return fence(former);
            }
        }
        if let Some(silent) = buckets.iter().find(|former| needs_all && end.untold.contains(former)) {
            let refusal = refusal(silent, requests.failure_of(silent), departure.open(silent).is_ok());
            return departure.replaced_in(later).map_or(Err(refusal), fence);
        }
    }
    Ok(end.untold)
}

fn refusal(FormerBucket { bucket, .. }: &FormerBucket, failure: Option<BackupError>, can_open: bool) -> BackupError {
    let (kind, cause) = match failure {
        Some(error) => (ErrorKind::Unavailable, error.to_string()),
        None if can_open => (ErrorKind::Unavailable, "it has not answered in time".into()),
        None => (ErrorKind::Invalid, "this program cannot open it by that name; pass it to `backup::stop`".into()),
    };
    let why = format!(
        "the backup was not stopped, because the standbys of {bucket} cannot be told, and one could be promoted beside this \
         volume ({cause}). If the bucket is gone for good, retire its standbys and run `quorate backup stop --force` \
         (`backup::force_stop`)"
    );
    OpenError::of_kind(kind, why).into()
}
