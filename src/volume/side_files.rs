//! The settings and the secrets of a volume. The library stores, checks and repairs them as names and values, and only
//! the `quorate` command interprets them.

use crate::base::lsn::SlotSet;
use crate::base::time::{micros_of, wall_now};
use crate::engine::checkpoint::fork_pin::{created_us, is_left_out};
use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::format::metadata::SETTINGS;
use crate::engine::seal::key_store::KeyStore;
use crate::engine::slot::fork_places;
use crate::engine::slot::lock_files;
use crate::engine::slot::placement::Azs;
#[cfg(feature = "cli")]
use crate::engine::slot::side::dirs::SideDirs;
use crate::engine::slot::side::record::{self, MetadataSlots};
#[cfg(feature = "cli")]
use crate::engine::slot::side::secret_files::SecretFile;
use crate::engine::slot::side::stored_forks;
#[cfg(feature = "cli")]
use crate::engine::slot::side::{record::MetadataCopies, stored_settings};
use crate::engine::writer::lifecycle::open::OpenVolume;
#[cfg(feature = "cli")]
use crate::error::OpenError;
use crate::health::condition::in_order;
use crate::health::facts::STANDBY_LAG_MAX;
use crate::health::side_facts::{SideFacts, of_unknown_forks};
use crate::health::{Away, Health};
#[cfg(feature = "cli")]
use crate::volume::reader::Reader;
#[cfg(feature = "cli")]
use std::path::PathBuf;
use std::time::Duration;
use uuid::Uuid;

#[cfg(feature = "cli")]
pub use crate::engine::format::file_name::{
    METADATA, MOVE_UNFINISHED, PASSWORD, TLS_KEYS, TOKEN_KEY, is_beside_slots, is_system_entry,
};
#[cfg(feature = "cli")]
pub use crate::engine::format::settings::SettingValues;
#[cfg(feature = "cli")]
pub use crate::engine::slot::side::record::READ_MIN;
pub use crate::error::SettingsError;
#[cfg(feature = "cli")]
pub use crate::health::side_facts::{SERVE_MARK, of_missing_forks, of_stale_peers};
#[cfg(feature = "cli")]
pub use {
    crate::engine::seal::secret_text::{SECRET_SETTINGS, is_sealed},
    crate::volume::secrets::Secrets,
};

/// The settings in the six slots, as read at one moment. They can be read even if the volume cannot be opened.
#[cfg(feature = "cli")]
pub struct SettingsCopies(MetadataCopies);

#[cfg(feature = "cli")]
impl SettingsCopies {
    /// Reads the files in the slots' directories.
    pub fn read(slots: [PathBuf; 6]) -> SettingsCopies {
        SettingsCopies(MetadataSlots::of_slots(slots, 0o600).read())
    }

    /// The newest settings.
    ///
    /// # Errors
    /// Too few slots are reachable, or only damaged files may have the newest change.
    pub fn newest(&self) -> Result<SettingValues, SettingsError> {
        self.0.settings()
    }

    /// Whether any reachable slot has settings, or a damaged file that may hold some.
    pub fn may_exist(&self) -> bool {
        self.0.may_have_settings()
    }

    /// Whether a reachable slot lacks metadata that another slot has.
    pub fn is_uneven(&self) -> bool {
        self.0.is_uneven()
    }
}

/// The slots that respond, and are known to belong to this volume.
fn own_slots(health: &Health) -> SlotSet {
    let own = health.slots.iter().filter(|slot| slot.fault.is_none() && matches!(slot.away, None | Some(Away::Full)));
    own.map(|slot| slot.slot).collect()
}

/// Changes the settings durably, and returns the new ones. If `edit` fails, nothing changes, and its error is the inner
/// one.
///
/// # Errors
/// The settings cannot be read, or cannot be written to four slots.
#[cfg(feature = "cli")]
pub fn change_settings<E>(
    slots: [PathBuf; 6],
    reader: &Reader,
    edit: impl FnOnce(&mut SettingValues) -> Result<(), E>,
) -> Result<Result<SettingValues, E>, SettingsError> {
    let health = reader.own_health();
    let slots = MetadataSlots::of_slots(slots, file_mode(reader)).of_volume(health.volume);
    stored_settings::change(slots, own_slots(&health), edit)
}

/// The permission bits of the volume's files.
#[cfg(feature = "cli")]
pub fn file_mode(reader: &Reader) -> u32 {
    reader.inner.azs().map_or(0o600, |azs| azs.file_mode)
}

/// Copies the metadata to the good slots that lack it. A running writer does this by itself.
///
/// # Errors
/// The files cannot be written to a slot.
#[cfg(feature = "cli")]
pub fn fill(reader: &Reader) -> Result<(), OpenError> {
    let health = reader.inner.health();
    let Some(azs) = reader.inner.azs() else { return Ok(()) };
    let own = own_slots(&health);
    Ok(record::fill(&azs.paths, own, own, health.volume, azs.file_mode)?)
}

/// Copies the metadata to the live slots that lack it, in a volume that is open for writing.
pub(super) fn fill_live_slots(volume: &OpenVolume) {
    let Some(azs) = volume.azs() else { return };
    let live = volume.writer.replicator().quorum().live();
    // Ignore a failure to copy the metadata: a condition reports the missing settings, and a scrub or the next open
    // tries again.
    drop(record::fill(&azs.paths, live, live, volume.writer.geometry.volume, azs.file_mode));
    drop(azs.only(live).record_spread());
    // A scrub or the next open tries again, and a change of the keys reports the failure.
    drop(super::secrets::renew(volume));
    volume.copy_fork_list_if_needed();
}

/// The named forks of a volume, if they are known. `pinned` are the forks in its manifest. Without the key the manifest
/// shows none, so the list in the metadata record is read instead.
pub(super) fn named_forks(azs: &Azs, key_store: &KeyStore, pinned: Vec<(Uuid, String)>) -> Option<Vec<(Uuid, String)>> {
    if key_store.is_locked() { stored_forks::read(azs).map(Vec::from_iter) } else { Some(pinned) }
}

/// Adds the conditions of the settings and the named forks.
pub(super) fn add_conditions(health: &mut Health, azs: &Azs, forks: Option<Vec<(Uuid, String)>>) {
    if forks.is_none() {
        health.conditions.push(of_unknown_forks());
    }
    let mut forks = forks.unwrap_or_default();
    let own = own_slots(health);
    let copies = MetadataSlots::at(&azs.paths, own, azs.file_mode).of_volume(health.volume).read();
    let mut facts = SideFacts::default();
    match copies.settings() {
        Ok(settings) => {
            facts.settings_lacking = copies.lacking_settings();
            facts.settings = settings;
            if facts.expects_serve() {
                // The settings use the time of their last change as their version number. The number is later than that
                // time only if a clock was ahead.
                let age = |micros: u64| Duration::from_micros(micros_of(wall_now()).abs_diff(micros));
                let since = with_short_timeout(|| lock_files::served_since(&azs.only(own)));
                facts.served_for = since.map(|since| age(micros_of(since)).min(age(copies.current.version(SETTINGS))));
            }
        }
        // Do not report the settings as lost if slots are merely unavailable, because another condition reports those
        // slots.
        Err(SettingsError::Away) => (),
        Err(e) => facts.settings_lost = Some(e.to_string()),
    }
    let is_standby = health.upstream.as_ref().is_some_and(|upstream| upstream.follows);
    if is_standby {
        // On a standby, a new fork takes time to arrive. So report a fork as missing only once it is older than the
        // standby's allowed lag. The fork's creation time is from the primary's clock, which may be ahead.
        let now_us = micros_of(wall_now());
        forks.retain(|(id, _)| Duration::from_micros(now_us.abs_diff(created_us(*id))) > STANDBY_LAG_MAX);
    }
    facts.forks_missing = missing_forks(azs, forks, is_standby);
    let found = facts.conditions(health);
    health.conditions.extend(found);
    facts.account_for_serve(&mut health.conditions, is_standby && health.holder.is_some());
    health.conditions = in_order(std::mem::take(&mut health.conditions));
}

/// The names of the forks that should have files in `azs`, but have none.
pub(super) fn missing_forks(azs: &Azs, mut forks: Vec<(Uuid, String)>, is_standby: bool) -> Vec<String> {
    forks.retain(|(_, name)| fork_places::bytes_of(azs, name) == 0);
    if !forks.is_empty() {
        let left_out = stored_forks::read_left_out(azs);
        // On a standby or a former standby, do not report the forks that are excluded from the backup: they are
        // expected to be missing.
        forks.retain(|(id, _)| !(is_left_out(*id) && (is_standby || left_out.contains(id))));
    }
    forks.into_iter().map(|(_, name)| name).collect()
}

/// Copies a secret from one of the directories in `from` to those in `to` that lack it.
///
/// # Errors
/// No directory in `to` has the secret afterwards.
#[cfg(feature = "cli")]
pub fn copy_secret(from: &[PathBuf], to: &[PathBuf], name: &'static str) -> Result<(), OpenError> {
    Ok(SecretFile(name).fill(&SideDirs::of_any(from), &SideDirs::of_any(to))?)
}
