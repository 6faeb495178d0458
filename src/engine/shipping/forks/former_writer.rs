//! Handles the forks of a primary that a standby replaces: fences them, and checks that the volume can become a standby
//! without losing any.

use crate::bucket::Bucket;
use crate::config::options::Options;
use crate::engine::format::backup_note::BackupNote;
use crate::engine::reader::open_without_parent;
use crate::engine::recovery::forks_kept;
use crate::engine::remote::log::RemoteLog;
use crate::engine::shipping::BackupResult;
use crate::engine::shipping::forks::place::VolumeDirs;
use crate::engine::shipping::origin::tell_writer;
use crate::engine::shipping::stored_states::StoredState;
use crate::engine::slot::lock_files;
use crate::engine::slot::placement::Azs;
use crate::engine::slot::side::stored_backup;
use crate::error::{OpenError, RemoteError};

/// Fences a fork, and tells its running writer to stop.
pub fn fence(azs: &Azs, bucket: &Bucket) -> BackupResult<()> {
    if azs.backup.fence.is_none() {
        let last = azs.backup.note.as_deref().cloned().unwrap_or_default();
        let fence = BackupNote { bucket: bucket.name().into(), is_fenced: true, is_paused: false, ..last };
        stored_backup::write(azs, &fence)?;
        // Ignore a failure to notify the writer. It then runs until it closes, and the health check reports that the
        // fork is fenced.
        drop(tell_writer(azs, Some(&fence)));
    }
    Ok(())
}

/// Fences all forks of a volume that a standby has replaced, even if some fail. Returns the first error.
pub fn fence_all(root: &VolumeDirs, bucket: &Bucket, options: &Options) -> BackupResult<()> {
    let forks = root.forks_in_backup()?.into_iter();
    let results = forks.map(|(id, fork)| fork.named(|| fence(&fork.azs(options)?, &bucket.of_fork(id))));
    Vec::from_iter(results).into_iter().collect()
}

fn is_all_shipped(fork: &VolumeDirs, options: &Options) -> BackupResult<bool> {
    let volume = open_without_parent(&fork.placement(), options)?;
    let note = volume.azs().and_then(|azs| azs.backup.note.as_ref());
    Ok(note.is_some_and(|note| !volume.view().reads().pages.reader.has_log(note.position, volume.visible())))
}

/// Whether a fork and its own forks hold only log that has reached the bucket.
pub fn is_only_a_copy(fork: &VolumeDirs, options: &Options) -> BackupResult<bool> {
    let Some(own) = fork.superblock() else { return Ok(false) };
    let is_copy = own.is_standby() || is_all_shipped(fork, options)?;
    let inner_forks = fork.forks()?;
    if !is_copy {
        return Ok(false);
    }
    for inner in &inner_forks {
        if !is_only_a_copy(inner, options)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Fails if following the bucket might destroy a fork that exists only on this machine. That would happen if the volume
/// stopped retaining the fork's starting state.
pub fn check_held(azs: &Azs, log: &RemoteLog, discards_log: bool, options: &Options) -> BackupResult<()> {
    let root = VolumeDirs::root(azs);
    if root.forks()?.is_empty() {
        return Ok(());
    }
    let state = StoredState::newest(log)?;
    let is_sealed = state.keyring().is_some();
    let past = state.outline.map(|outline| outline.manifest.past).unwrap_or_default();
    let without_pin = match forks_kept::check(azs, &past, options) {
        Err(OpenError::ForksAtRisk(names)) => names,
        checked => return Ok(checked?),
    };
    let mut at_risk = Vec::new();
    for name in without_pin {
        let fork = root.fork(&name);
        let id = fork.superblock().map(|own| own.geometry.log);
        let is_safe = match log.lineage.forks.iter().find(|listed| Some(listed.id) == id) {
            Some(listed) if !listed.exists() => is_only_a_copy(&fork, options)?,
            // Without the key, the bucket's manifest cannot be read, so it is unknown for which forks it retains a
            // state. But if the bucket has all of the volume's log, the bucket's manifest retains the same states as
            // the volume's manifest.
            listed => is_sealed && (listed.is_some() || !discards_log),
        };
        if !is_safe {
            at_risk.push(name);
        }
    }
    if at_risk.is_empty() { Ok(()) } else { Err(OpenError::ForksAtRisk(at_risk).into()) }
}

/// Fences the forks that have a backup in `bucket`, so that they can follow it. Fails without any change if a fork has
/// a writer, or if a fork has unshipped commits, unless the volume was replaced and `options` lets it discard them.
pub fn give_up(azs: &Azs, bucket: &Bucket, is_replaced: bool, options: &Options) -> BackupResult<()> {
    let mut checked = Vec::new();
    for (id, fork) in VolumeDirs::root(azs).forks_in_backup()? {
        fork.named(|| {
            let azs = fork.azs(options)?;
            let Some(note) = azs.backup.note.as_ref().filter(|note| note.term > 0) else { return Ok(()) };
            if let (Some(holder), _) = lock_files::holder(&azs) {
                return Err(OpenError::Locked { pid: holder.pid, epoch: holder.epoch }.into());
            } else if !(is_replaced && options.destroys) && !is_all_shipped(&fork, options)? {
                let (bucket, common) = (bucket.name().into(), note.shipped);
                let refusal = if is_replaced {
                    RemoteError::WouldDiscard { bucket, common }
                } else {
                    RemoteError::Ahead { bucket, common }
                };
                return Err(refusal.into());
            }
            checked.push((id, azs));
            Ok(())
        })?;
    }
    for (id, azs) in &checked {
        fence(azs, &bucket.of_fork(*id))?;
    }
    Ok(())
}
