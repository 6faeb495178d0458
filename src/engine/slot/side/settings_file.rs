//! The six copies of the settings: a file in each slot's directory.
//!
//! A change locks four directories at least, so two changes exclude each other. It writes a new file in each, and
//! renames the files only once four are durable. So a full disk changes nothing, and a crash leaves the old settings or
//! the new ones. A write that hangs keeps its lock, so no later one overtakes it.

use super::dir::{SideAccess, SideDir};
use super::dirs::{SideDirs, SideError};
use super::{SideCopy, SideFile};
use crate::base::clock;
use crate::base::lsn::SlotSet;
use crate::engine::format::file_name::SETTINGS;
use crate::engine::format::settings::{RECORD_BYTES_MAX, SettingValues, SettingsRecord};
use crate::error::SettingsError;
use std::io;
use std::time::Duration;
use uuid::Uuid;

/// The number of slots from which the settings must be read. A change is written to four slots, so any three include
/// it.
pub const READ_MIN: usize = 3;
const WRITTEN_MIN: usize = 4;
/// How long to wait for another process to finish changing the settings.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) type SettingsCopy = SideCopy<SettingsRecord>;

#[derive(Clone, Copy)]
pub(crate) struct SettingsFile {
    /// The volume whose settings files are accepted. With `None`, those of any volume are accepted.
    pub volume: Option<Uuid>,
    pub mode: u32,
}

impl SideFile for SettingsFile {
    type Value = SettingsRecord;

    fn load(&self, dir: &dyn SideDir) -> SettingsCopy {
        SideCopy::of(dir, SETTINGS, RECORD_BYTES_MAX, |file| SettingsRecord::decode(&file.bytes.ok()?))
    }

    fn store(&self, dir: &dyn SideDir, record: &SettingsRecord) -> io::Result<()> {
        let text = record.encode().ok_or_else(|| io::Error::other(SettingsError::Undecodable))?;
        dir.stage(SETTINGS, text.as_bytes(), SideAccess::Mode(self.mode))?;
        dir.publish(SETTINGS)
    }

    fn choose(&self, copies: &[SettingsCopy]) -> Option<SettingsRecord> {
        self.newest(copies).ok().flatten()
    }

    fn is_lacking(&self, copy: &SettingsCopy, newest: &SettingsRecord) -> bool {
        let is_current = |own: &SettingsRecord| own.volume == newest.volume && own.version >= newest.version;
        !copy.is_away() && !copy.good().is_some_and(is_current)
    }
}

/// Returns the settings if at least three slots are reachable and all of those agree. Requiring three keeps a single
/// disk of another volume from supplying the settings.
#[cfg(feature = "cli")]
pub(crate) fn agreed(copies: &[SettingsCopy]) -> Option<&SettingsCopy> {
    let present: Vec<&SettingsCopy> = copies.iter().filter(|copy| !copy.is_away()).collect();
    let is_agreed = present.len() >= READ_MIN && present.iter().all(|copy| *copy == present[0]);
    if is_agreed && *present[0] != SideCopy::Damaged { Some(present[0]) } else { None }
}

impl SettingsFile {
    pub const fn to_read(volume: Option<Uuid>) -> SettingsFile {
        SettingsFile { volume, mode: 0o600 }
    }

    /// The newest settings, if there are any. Fails if too few slots are reachable, or if the newest change might exist
    /// only in damaged files.
    pub fn newest(self, copies: &[SettingsCopy]) -> Result<Option<SettingsRecord>, SettingsError> {
        let damaged = copies.iter().filter(|copy| **copy == SideCopy::Damaged).count();
        let own = copies.iter().filter_map(SideCopy::good).filter(|r| self.volume.is_none_or(|id| r.volume == id));
        match own.max_by_key(|record| record.version) {
            _ if copies.iter().filter(|copy| !copy.is_away()).count() < READ_MIN => Err(SettingsError::Away),
            newest if damaged >= WRITTEN_MIN || damaged > 0 && newest.is_none() => Err(SettingsError::Damaged),
            newest => Ok(newest.cloned()),
        }
    }

    /// Copies the newest settings to the slots of `own` that lack them. Slots that another process has locked are
    /// skipped, because that process updates them. Fails unless four of the remaining slots then have the settings, or
    /// all of them if fewer than four remain.
    pub fn fill_slots(self, slots: &SideDirs, own: SlotSet) -> Result<(), SideError> {
        let locked = slots.only_slots(own).needing(0).after(|dir| dir.try_lock())?;
        self.fill(slots, &locked.clone().needing(locked.count().min(WRITTEN_MIN)))
    }
}

/// Changes the settings durably in the slots `own`, and returns the new settings. Slots that already have them are not
/// written. The new version number is at least the timestamp `version_min`. It therefore outranks any interrupted
/// change that exists only on a disk that is now unreachable.
pub(crate) fn change<E>(
    slots: &SideDirs,
    own: SlotSet,
    volume: Uuid,
    mode: u32,
    version_min: u64,
    edit: impl FnOnce(&mut SettingValues) -> Result<(), E>,
) -> Result<Result<SettingValues, E>, SettingsError> {
    let file = SettingsFile { volume: Some(volume), mode };
    let locked = lock(&slots.only_slots(own))?;
    let copies = file.copies(slots);
    let old = file.newest(&copies)?;
    let mut settings = old.as_ref().map(|old| old.settings.clone()).unwrap_or_default();
    if let Err(refusal) = edit(&mut settings) {
        return Ok(Err(refusal));
    }
    let record = match old {
        None if settings.is_empty() => return Ok(Ok(settings)),
        Some(old) if old.settings == settings => old,
        _ => SettingsRecord {
            volume,
            version: old.map_or(0, |old| old.version).saturating_add(1).max(version_min),
            settings,
        },
    };
    let text = record.encode().ok_or(SettingsError::Undecodable)?;
    let left = locked.only(|slot| copies[slot].good() != Some(&record));
    let needed = WRITTEN_MIN.saturating_sub(locked.count() - left.count());
    let staged = left.needing(needed).after(move |dir| dir.stage(SETTINGS, text.as_bytes(), SideAccess::Mode(mode)));
    let staged = staged.map_err(|e| SettingsError::NotChanged(e.source))?;
    staged.change(|dir| dir.publish(SETTINGS)).map_err(|e| SettingsError::InDoubt(e.source))?;
    Ok(Ok(record.settings))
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

#[cfg(feature = "cli")]
#[cfg(test)]
mod tests {
    use super::*;
    use SideCopy::{Absent, Away, Damaged, Good};

    fn record(volume: u128, version: u64) -> SettingsRecord {
        SettingsRecord { volume: Uuid::from_u128(volume), version, settings: SettingValues::new() }
    }

    #[test]
    fn the_newest_copy_of_the_volume_counts() {
        let copy = |sign| match sign {
            '-' => Away,
            '0' => Absent,
            'x' => Damaged,
            'f' => Good(record(2, 9)),
            version => Good(record(1, u64::from(version))),
        };
        // The copies, the one that counts, and whether they agree.
        let cases = [
            ("000000", '0', true),
            ("111---", '1', true),
            ("11----", '-', false),
            ("111112", '2', false),
            ("0000-1", '1', false),
            ("ff1111", '1', false),
            ("ff0000", '0', false),
            ("xxx221", '2', false),
            ("xxxx11", 'x', false),
            ("x00000", 'x', false),
            ("xxxxxx", 'x', false),
        ];
        for (signs, expected, is_agreed) in cases {
            let copies: Vec<SettingsCopy> = signs.chars().map(copy).collect();
            let newest = match SettingsFile::to_read(Some(Uuid::from_u128(1))).newest(&copies) {
                Ok(newest) => newest.map_or(Absent, Good),
                Err(SettingsError::Away) => Away,
                Err(_) => Damaged,
            };
            assert_eq!(newest, copy(expected), "{signs}");
            assert_eq!(agreed(&copies), is_agreed.then(|| copy(expected)).as_ref(), "{signs}");
        }
    }
}
