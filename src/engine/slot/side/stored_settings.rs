//! The settings in the metadata record.
//!
//! A change locks at least four slots' directories, so two changes exclude each other. It first makes room in four slots, so
//! a full disk changes nothing. A write that hangs keeps its lock, so no later one overtakes it.

use super::dirs::SideDirs;
use super::record::{MetadataCopies, MetadataSlots, WRITTEN_MIN};
use super::record_file::{RecordWrite, SlotRecords};
use crate::base::clock;
use crate::base::lsn::SlotSet;
use crate::engine::format::metadata::SETTINGS;
use crate::engine::format::settings::{self, SettingValues};
use crate::error::SettingsError;
use std::io;
use std::time::Duration;

/// How long to wait for another process to finish changing the settings.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

impl MetadataCopies {
    /// The newest settings. Fails as [`check`](Self::check) does.
    pub fn settings(&self) -> Result<SettingValues, SettingsError> {
        self.check()?;
        settings::decode(self.current.text(SETTINGS).unwrap_or_default()).ok_or(SettingsError::Damaged)
    }

    /// The number of slots in reach whose record is damaged, or lacks the settings that others have.
    pub fn lacking_settings(&self) -> usize {
        let has = |copy: &SlotRecords| copy.of(self.current.volume).any(|own| own.version(SETTINGS) > 0);
        if self.current.version(SETTINGS) > 0 {
            self.count(|copy| !has(copy))
        } else {
            self.count(SlotRecords::is_damaged)
        }
    }

    /// Whether there are settings, or damaged files that may hold some.
    #[cfg(feature = "cli")]
    pub fn may_have_settings(&self) -> bool {
        self.current.version(SETTINGS) > 0 || self.count(SlotRecords::is_damaged) > 0
    }

    /// Whether a slot in reach lacks the record, or keeps settings that were replaced.
    #[cfg(feature = "cli")]
    pub fn is_uneven(&self) -> bool {
        !self.stored.entries.is_empty() && self.count(|copy| !copy.has_everywhere(&self.stored, SETTINGS)) > 0
    }
}

/// Changes the settings durably in the slots `own`, and returns the new settings.
pub(crate) fn change<E>(
    at: MetadataSlots,
    own: SlotSet,
    edit: impl FnOnce(&mut SettingValues) -> Result<(), E>,
) -> Result<Result<SettingValues, E>, SettingsError> {
    let locked = lock(&at.slots.only_slots(own))?;
    let copies = at.read();
    let mut values = copies.settings()?;
    if let Err(refusal) = edit(&mut values) {
        return Ok(Err(refusal));
    }
    let text = settings::encode(&values).ok_or(SettingsError::Undecodable)?;
    let Some(record) = copies.changed(vec![(SETTINGS.into(), text.into())], WRITTEN_MIN) else { return Ok(Ok(values)) };
    let room = record.encode(0).len();
    let growth = RecordWrite { is_durable: false, room, ..copies.durable_write(copies.stored.clone()) };
    let prepared = locked.after(move |dir| growth.run(dir)).map_err(|e| SettingsError::NotChanged(e.source))?;
    let write = copies.durable_write(record);
    let written = prepared.change(move |dir| write.run(&**dir).inspect(|()| dir.announce_settings()));
    written.map_err(|e| SettingsError::InDoubt(e.source))?;
    Ok(Ok(values))
}

fn lock(slots: &SideDirs) -> Result<SideDirs, SettingsError> {
    if slots.count() < WRITTEN_MIN {
        return Err(SettingsError::TooFew);
    }
    let begun = clock::now();
    loop {
        match slots.after(|dir| dir.try_lock()) {
            Err(e) if e.source.kind() == io::ErrorKind::WouldBlock && clock::since(begun) < LOCK_TIMEOUT => {
                // Add jitter, so that two processes that have each locked three of the six slots do not retry at the
                // same time.
                clock::sleep(Duration::from_millis(u64::from(5 + clock::since(begun).subsec_nanos() % 31)));
            }
            locked => return locked.map_err(|e| SettingsError::Locked(e.source)),
        }
    }
}
