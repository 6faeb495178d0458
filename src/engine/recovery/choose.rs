//! Lists the branches of a volume, and lets the user choose the one to continue with.

use crate::base::lsn::EpochNumber;
use crate::base::states::Branch;
use crate::base::time::time_of;
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::checkpoint::retention::NO_STAMPS;
use crate::engine::quorum::READ_QUORUM;
use crate::engine::recovery::forks_kept;
use crate::engine::recovery::rescue::rescue;
use crate::engine::recovery::survey::Survey;
use crate::engine::slot::fork_places;
use crate::engine::slot::lock_files::{self, WriterLocks};
use crate::engine::slot::placement::{Azs, with_path};
use crate::engine::slot::set_aside::set_aside;
use crate::engine::slot::workers::start;
use crate::error::{Branches, OpenError};
use std::path::PathBuf;
use std::time::SystemTime;

/// The volume's branches, the active one first. Changes nothing.
pub(crate) fn branches(at: &Placement, options: &Options) -> Result<Vec<Branch>, OpenError> {
    let azs = Azs::open(at, options.allow_volatile, options.allow_remote)?;
    let workers = start(&azs, options)?;
    let survey = Survey::take_all(&*workers).map_err(|e| with_path(e, &azs))?;
    let mut all = survey.evidence(&*workers).list(&*workers);
    for branch in &mut all {
        branch.last_commit = last_commit(&azs, options, branch.epoch);
    }
    Ok(all)
}

/// Adds what the user needs to an open's error: the directory, or the time of each branch's last commit.
pub(crate) fn explain(e: OpenError, azs: &Azs, options: &Options) -> OpenError {
    match e {
        OpenError::Diverged(Branches(mut all)) => {
            for branch in &mut all {
                branch.last_commit = last_commit(azs, options, branch.epoch);
            }
            OpenError::Diverged(Branches(all))
        }
        other => with_path(other, azs),
    }
}

/// The time of a branch's last commit. Only a few slots may hold the branch, so its log is read as in a rescue.
fn last_commit(azs: &Azs, options: &Options, epoch: u64) -> Option<SystemTime> {
    let workers = start(azs, &options.clone().branch(epoch)).ok()?;
    let recovered = rescue(&*workers).ok()?;
    let stamp = if recovered.stamps == NO_STAMPS {
        recovered.newest().past().bases.last()?.wall_us
    } else {
        recovered.stamps.1
    };
    (stamp > 0).then(|| time_of(stamp))
}

/// Sets aside the slots that have diverged from the branch that `epoch` identifies. Returns the new paths of their
/// directories.
pub(crate) fn set_other_branches_aside(
    at: &Placement,
    options: &Options,
    epoch: u64,
) -> Result<Vec<PathBuf>, OpenError> {
    let all = branches(at, options)?;
    let Some(branch) = all.iter().find(|b| b.epoch == epoch || b.own_epochs.contains(&epoch)) else {
        return Err(OpenError::Options(format!(
            "epoch {} does not identify a single branch of the volume",
            EpochNumber(epoch)
        )));
    };
    if branch.slots.len() < READ_QUORUM {
        let has = branch.slots.len();
        let epoch = EpochNumber(epoch);
        let what = format!(
            "only {has} slots have the branch {epoch}, but {READ_QUORUM} are needed to continue with it: copy what you need from it with `--branch {epoch}`"
        );
        return Err(OpenError::Options(what));
    }
    // Leave out unreachable AZs, so that no file is created at the mount point of a missing disk.
    let reachable = branch.slots.iter().chain(&branch.apart).copied().collect();
    let azs = Azs::open(at, options.allow_volatile, options.allow_remote)?.only(reachable);
    if let (Some(holder), _) = lock_files::holder(&azs) {
        return Err(OpenError::Locked { pid: holder.pid, epoch: holder.epoch });
    }
    // Hold the locks until the directories are renamed, so that no process opens the volume meanwhile.
    let _locks = WriterLocks::take(&azs, epoch, false, "")?;
    lock_files::give_way(&azs, epoch, 0)?;
    if !branch.apart.is_empty() {
        let workers = start(&azs, &options.clone().branch(branch.epoch))?;
        let chosen = rescue(&*workers)?;
        if !fork_places::names(&azs)?.is_empty() {
            // Checking the forks needs a key, because the manifest's list of pinned states is encrypted.
            chosen.survey.key_store.check_key()?;
            forks_kept::check(&azs, &chosen.newest().past(), options)?;
        }
        crate::engine::slot::side::stored_breaks::add(
            &azs,
            chosen.survey.geometry.volume,
            crate::base::states::HistoryBreak::Rewind,
        )?;
    }
    let aside = |slot| {
        let path = azs.slot(slot);
        set_aside(&path).map_err(|source| OpenError::Io { path, source })
    };
    branch.apart.iter().map(|slot| aside(*slot)).collect()
}
