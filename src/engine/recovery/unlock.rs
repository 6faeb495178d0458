//! Unlocks an encrypted volume with the keyring of the manifest that superblocks reference. Newer manifests are
//! ignored, because a key encrypts no record until four superblocks reference a manifest that contains it.

use crate::base::lsn::{Lsn, Slot};
use crate::engine::checkpoint::preamble;
use crate::engine::disk::{Fleet, SlotDirs};
use crate::engine::page::log_reader::LogReader;
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::quorum::vote;
use crate::engine::recovery::read_keys;
use crate::engine::recovery::recover::named_manifests;
use crate::engine::recovery::survey::Survey;
use crate::engine::seal::keyring::{Keyring, PLAIN};
use crate::error::{KeyError, OpenError};
use std::sync::Arc;

/// The maximum number of epochs since the last checkpoint that an open without a key accepts. Such an open writes no
/// checkpoint, and a superblock can list only 512 epochs.
const KEYLESS_EPOCHS_MAX: usize = 400;

/// Unlocks the volume with the keyring of the manifest at `lsn`. One good copy is enough. Returns whether a copy could
/// be read.
pub fn by_manifest(survey: &Survey, dirs: &SlotDirs, history: &EpochHistory, lsn: Lsn) -> Result<bool, KeyError> {
    let has_keys = survey.key_store.user_keys.lock().is_some();
    let mut seen = Vec::new();
    let mut result = Ok(false);
    for slot in Slot::ALL {
        let alone = Slot::ALL.map(|other| if other == slot { dirs[slot.index()].clone() } else { None });
        let Ok(record) = LogReader::new(survey.geometry, alone, history.clone()).record(lsn, 4096) else { continue };
        match preamble::keyring(&record.fields, &record.payload) {
            None if has_keys => result = result.map(|_| true),
            None => return result.map(|_| true),
            Some(_) if seen.contains(&record.payload) => (),
            Some(keyring) => match by_keyring(survey, keyring) {
                Ok(()) => return Ok(true),
                Err(e) => result = Err(e),
            },
        }
        seen.push(record.payload);
    }
    result
}

/// Unlocks the volume with `keyring`. A fork accepts a user key that its own keyring lists, or else a user key of its
/// root.
fn by_keyring(survey: &Survey, keyring: &[u8]) -> Result<(), KeyError> {
    match survey.key_store.unlock(survey.geometry.log, keyring) {
        Err(wrong @ KeyError::Wrong { .. }) => {
            let root = root_keyring(survey)?.ok_or(wrong)?;
            survey.key_store.unlock_by(Some(&root), survey.geometry.log, keyring)
        }
        unlocked => unlocked,
    }
}

/// The keyring of the fork's root. None if the volume is not a named fork, or its root is not encrypted.
fn root_keyring(survey: &Survey) -> Result<Option<Arc<Keyring>>, KeyError> {
    let keys = survey.key_store.user_keys.lock().clone();
    let Some((azs, keys)) = survey.fork_azs.as_ref().zip(keys) else { return Ok(None) };
    match read_keys::of_root(azs, Some(&keys)) {
        Ok(root) => Ok(root.ring()),
        Err(OpenError::Key(e)) => Err(e),
        Err(e) => Err(KeyError::Unavailable {
            id: keys.ids()?.join(" "),
            why: format!("the fork's parent cannot be read: {e}"),
        }),
    }
}

/// Checks that the caller's user keys unlock the volume, before the opener claims an epoch. Other faults are left for
/// the later steps of the open to report.
pub fn before_claim<F: Fleet>(fleet: &F, survey: &Survey) -> Result<(), OpenError> {
    let Ok(choice) = vote::choose_decision(&survey.votes()) else { return Ok(()) };
    let history = &choice.decision.history;
    let dirs = survey.answering_dirs(fleet);
    let is_known = match named_manifests(survey, history).first() {
        Some(lsn) => by_manifest(survey, &dirs, history, *lsn)?,
        None => true,
    };
    if survey.key_store.is_locked() && history.entries().len() > KEYLESS_EPOCHS_MAX {
        return Err(survey.quorum_error("the volume was opened too many times without a key: open it once with one"));
    }
    if is_known { Ok(check_sealed(survey)?) } else { Ok(()) }
}

/// Fails if the caller gave user keys but the volume is not encrypted. An unencrypted fork is accepted if its root was
/// once unencrypted too.
pub fn check_sealed(survey: &Survey) -> Result<(), KeyError> {
    let key_store = &survey.key_store;
    if !key_store.requires_encryption || key_store.ring().is_some() {
        return Ok(());
    }
    let root_was_plain = root_keyring(survey)?.is_some_and(|root| root.data_key(PLAIN).is_some());
    if root_was_plain { Ok(()) } else { Err(KeyError::NotSealed) }
}
