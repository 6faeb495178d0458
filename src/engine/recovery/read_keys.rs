//! Reads the keys of a volume without opening it: its superblocks, and the manifest that they name.

use crate::config::keys::Keys;
use crate::config::options::Options;
use crate::config::placement::{AzPaths, Placement};
use crate::engine::disk::SlotDirs;
use crate::engine::recovery::recover::named_manifests;
use crate::engine::recovery::rescue::newest_decision;
use crate::engine::recovery::survey::Survey;
use crate::engine::recovery::unlock::by_manifest;
use crate::engine::seal::key_store::KeyStore;
use crate::engine::seal::keyring::KeyList;
use crate::engine::slot::fork_places::parent_of;
use crate::engine::slot::placement::{Azs, with_path};
use crate::engine::slot::workers::start;
use crate::error::OpenError;
use std::sync::Arc;

/// The maximum number of attempts to read the keys. A writer may free the manifest after the superblocks were read.
const TRIES: usize = 3;

/// The list of a volume's keys. None if the volume is not encrypted.
pub fn list_at(at: &Placement) -> Result<Option<KeyList>, OpenError> {
    Ok(unlock(at, None, survey(at, None)?)?.list())
}

/// The keys of the root of the fork in these AZs. The root is the nearest ancestor that is not a fork. Without `keys`,
/// the root's keys are listed but not unlocked.
pub fn of_root(fork: &AzPaths, keys: Option<&Keys>) -> Result<Arc<KeyStore>, OpenError> {
    for parent in std::iter::successors(parent_of(fork), parent_of).map(Placement::from) {
        let found = survey(&parent, keys)?;
        if !found.0.geometry.is_fork {
            return unlock(&parent, keys, found);
        }
    }
    Err(OpenError::Fork { path: fork[0].clone(), why: "it is not in its parent's directories".into() })
}

/// If these AZs belong to a fork, fails unless the caller's user keys unlock the fork's root. This applies even if
/// those keys would still unlock the fork itself.
pub fn check_root(azs: &Azs, options: &Options) -> Result<(), OpenError> {
    if options.caretaker && options.keys.is_none() {
        return Ok(());
    }
    match of_root(&azs.paths, options.keys.as_ref()) {
        Ok(root) => Ok(root.check_key()?),
        Err(e @ OpenError::Key(_)) => Err(e),
        // Ignore other errors. Either the volume is not a fork, or opening its parent will report the error.
        Err(_) => Ok(()),
    }
}

fn survey(at: &Placement, keys: Option<&Keys>) -> Result<(Survey, SlotDirs), OpenError> {
    let azs = Azs::open(at, true, true)?;
    let workers =
        start(&azs, &Options { keys: keys.cloned(), caretaker: true, io_uring: false, ..Options::default() })?;
    let survey = match Survey::take(&*workers) {
        // Read the keys even if the slots have diverged, so that a rescue can still read a fork of such a volume.
        Err(OpenError::Diverged(_)) => Survey::take_all(&*workers),
        taken => taken,
    };
    let survey = survey.map_err(|e| with_path(e, &azs))?;
    let dirs = survey.answering_dirs(&*workers);
    Ok((survey, dirs))
}

fn unlock(at: &Placement, keys: Option<&Keys>, mut found: (Survey, SlotDirs)) -> Result<Arc<KeyStore>, OpenError> {
    for _ in 0..TRIES {
        let (own, dirs) = found;
        if let Some(choice) = newest_decision(&own.votes()) {
            let history = &choice.decision.history;
            let is_known = match named_manifests(&own, history).first() {
                Some(lsn) => by_manifest(&own, &dirs, history, *lsn)?,
                None => true,
            };
            if is_known {
                return Ok(own.key_store);
            }
        }
        found = survey(at, keys)?;
    }
    Err(found.0.quorum_error("no reachable slot has the manifest with the keys"))
}
