//! Reads and changes the metadata record in the six slots.
//!
//! A change gets a higher version than its entry had in three slots, and at least the time. So it outranks each acknowledged
//! change, and also an interrupted one that only an absent disk has. A writer chooses the version before it checks for a
//! successor, so its late write cannot undo that one's changes.

use super::dirs::{SideDirs, SideError};
use super::old_files::{self, OldFilesRead};
use super::record_file::{self, RecordWrite, SlotRecords};
use super::secret_files::SecretFile;
use crate::base::lsn::{SLOTS, Slot, SlotSet};
use crate::base::time::{micros_of, wall_now};
use crate::config::placement::AzPaths;
use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::format::file_name::TLS_KEYS;
use crate::engine::format::metadata::{BACKUP, IMPORTED, INVENTORY, Metadata};
use crate::engine::slot::placement::Azs;
use crate::error::SettingsError;
use std::io;
use std::path::PathBuf;
use uuid::Uuid;

/// The number of slots that must be read. A change is written to four, so any three include it.
pub const READ_MIN: usize = 3;
pub(super) const WRITTEN_MIN: usize = 4;

/// How safely a change is stored before it is acknowledged.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Assurance {
    /// It is durable in four slots.
    Quorum,
    /// It is durable in three. That is for reports, which a volume with only three slots needs most.
    Report,
    /// It is in three, and a power cut may undo it.
    #[cfg(any(test, feature = "backup"))]
    Progress,
}

/// The places of a volume's metadata.
#[derive(Clone)]
pub(crate) struct MetadataSlots {
    pub(super) slots: SideDirs,
    /// The AZs, which may still have the side files of formats 1 to 5.
    azs: SideDirs,
    /// Without it, the volume is the one to which most slots belong.
    volume: Option<Uuid>,
    mode: u32,
}

impl MetadataSlots {
    /// The slots in the AZs that were found.
    pub fn of(azs: &Azs) -> MetadataSlots {
        let found = Slot::ALL.into_iter().filter(|slot| azs.probe_of(*slot).is_some()).collect();
        let at = MetadataSlots::at(&azs.paths, found, azs.file_mode);
        MetadataSlots { slots: at.slots.waiting_as_usual().of_writer(azs.writer.clone()), ..at }
    }

    /// The given slots in these AZs. New files get `mode`.
    pub fn at(paths: &AzPaths, slots: SlotSet, mode: u32) -> MetadataSlots {
        // A temporary volume has empty paths.
        let slots = if paths[0].as_os_str().is_empty() { SlotSet::NONE } else { slots };
        let azs = SideDirs::of_azs(paths.all()).only(|az| paths.slots_in(az).and(slots) != SlotSet::NONE);
        MetadataSlots { slots: SideDirs::of_slots(paths.slots()).only_slots(slots), azs, volume: None, mode }
    }

    /// The slots alone, which is enough for the settings.
    pub fn of_slots(slots: [PathBuf; SLOTS], mode: u32) -> MetadataSlots {
        MetadataSlots { slots: SideDirs::of_slots(slots), azs: SideDirs::of_azs([]), volume: None, mode }
    }

    #[cfg(test)]
    pub fn simulated(slots: SideDirs, azs: SideDirs) -> MetadataSlots {
        MetadataSlots { slots, azs, volume: None, mode: 0o600 }
    }

    pub fn of_volume(self, volume: impl Into<Option<Uuid>>) -> MetadataSlots {
        MetadataSlots { volume: volume.into(), ..self }
    }

    /// Lets a replaced or closed writer make the change too, for facts that hold whoever has found them.
    pub fn for_any_writer(self) -> MetadataSlots {
        MetadataSlots { slots: self.slots.of_writer(None), ..self }
    }

    /// Reads all copies. Once four slots have answered, it waits only briefly for the others.
    pub fn read_briefly(self) -> MetadataCopies {
        with_short_timeout(|| self.read())
    }

    pub fn read(self) -> MetadataCopies {
        let first = self.read_slots();
        if first.is_whole() {
            return first;
        }
        let mut old = Metadata::new(first.stored.volume);
        let old_files = old_files::add(&first.at.azs, &mut old);
        // Another process may have imported and deleted the old files meanwhile.
        let mut copies = first.at.read_slots();
        if !copies.is_whole() {
            copies.current.merge(&old);
            copies.old_files = old_files;
        }
        copies
    }

    fn read_slots(mut self) -> MetadataCopies {
        let copies = Vec::from_iter(self.slots.each(|dir| record_file::load(&**dir)).into_iter().map(Result::ok));
        if self.volume.is_none() {
            let named = copies.iter().flatten().filter_map(|copy| Some(copy.good().next()?.volume));
            self.volume = most_common(named).and_then(|(volume, count)| {
                if count >= READ_MIN { Some(volume) } else { self.volume_of_superblocks().or(Some(volume)) }
            });
        }
        let mut stored = Metadata::new(self.volume.unwrap_or_default());
        let volume = stored.volume;
        copies.iter().flatten().flat_map(|copy| copy.of(volume)).for_each(|record| stored.merge(record));
        let old_files = if stored.get(IMPORTED).is_some() { OldFilesRead::Whole } else { OldFilesRead::TooFew };
        MetadataCopies { at: self, copies, current: stored.clone(), old_files, stored }
    }

    fn volume_of_superblocks(&self) -> Option<Uuid> {
        let answers = self.slots.each(|dir| dir.volume().ok_or(io::ErrorKind::NotFound.into()));
        Some(most_common(answers.into_iter().flatten())?.0)
    }
}

fn most_common(volumes: impl Iterator<Item = Uuid>) -> Option<(Uuid, usize)> {
    let all = Vec::from_iter(volumes);
    all.iter().map(|volume| (*volume, all.iter().filter(|other| *other == volume).count())).max_by_key(|(_, n)| *n)
}

/// The record in each slot, as read at one moment.
pub(crate) struct MetadataCopies {
    at: MetadataSlots,
    /// None for a slot that is away.
    pub(super) copies: Vec<Option<SlotRecords>>,
    /// The slots' records, merged.
    pub(super) stored: Metadata,
    /// The same with the old side files, as long as those are not imported.
    pub current: Metadata,
    old_files: OldFilesRead,
}

impl MetadataCopies {
    /// Fails if too few slots have answered, or if the newest change might exist only in damaged files.
    pub fn check(&self) -> Result<(), SettingsError> {
        let damaged = self.count(SlotRecords::is_damaged);
        let has_good = self.count(|copy| copy.of(self.stored.volume).next().is_some()) > 0;
        if self.count(|_| true) < READ_MIN {
            Err(SettingsError::Away)
        } else if damaged >= WRITTEN_MIN || damaged > 0 && !has_good || self.old_files == OldFilesRead::DamagedFence {
            Err(SettingsError::Damaged)
        } else {
            Ok(())
        }
    }

    /// Fails unless every entry is known, also those that are still in old side files.
    pub fn check_whole(&self) -> Result<(), SettingsError> {
        self.check()?;
        if self.is_whole() { Ok(()) } else { Err(SettingsError::Away) }
    }

    fn is_whole(&self) -> bool {
        self.old_files == OldFilesRead::Whole
    }

    pub(super) fn count(&self, is_counted: impl Fn(&SlotRecords) -> bool) -> usize {
        self.copies.iter().flatten().filter(|copy| is_counted(copy)).count()
    }

    fn check_readable(&self) -> Result<(), SideError> {
        self.check().map_err(|e| self.at.slots.error(io::Error::other(e)))
    }

    /// The record with these new values, of which an empty one is a removal. None if `needed` slots have them already.
    pub(super) fn changed(&self, changes: Vec<(String, Vec<u8>)>, needed: usize) -> Option<Metadata> {
        let mut record = None;
        let now = micros_of(wall_now());
        for (name, value) in changes {
            let is_known = !self.current.entries.contains_key(&name)
                || self.count(|copy| copy.has_everywhere(&self.current, &name)) >= needed;
            if !is_known || self.current.get(&name).unwrap_or_default() != value {
                let version = self.current.version(&name).saturating_add(1).max(now);
                record.get_or_insert_with(|| self.stored.clone()).put(&name, version, value);
            }
        }
        record
    }

    /// Sets entries all at once. An empty value removes its entry.
    pub fn write<N: Into<String>>(
        &self,
        changes: impl IntoIterator<Item = (N, Vec<u8>)>,
        assurance: Assurance,
    ) -> Result<(), SideError> {
        self.check_readable()?;
        let needed = if assurance == Assurance::Quorum { WRITTEN_MIN } else { READ_MIN };
        let changes = changes.into_iter().map(|(name, value)| (name.into(), value)).collect();
        let Some(record) = self.changed(changes, needed) else { return Ok(()) };
        let is_durable = matches!(assurance, Assurance::Quorum | Assurance::Report);
        let write = RecordWrite { is_durable, ..self.durable_write(record) };
        self.at.slots.clone().needing(needed).change(move |dir| write.run(&**dir)).map(drop)
    }

    pub(super) fn durable_write(&self, record: Metadata) -> RecordWrite {
        let volume = self.at.volume.or_else(|| self.at.volume_of_superblocks()).unwrap_or_default();
        RecordWrite {
            record: Metadata { volume, ..record },
            is_durable: true,
            are_slots_own: false,
            room: 0,
            mode: self.at.mode,
        }
    }

    /// Gives the record to those of the slots `own` that lack it, because their disks are new or were away. Imports the old
    /// side files, and deletes them once four slots have the result. Writes nothing if nothing is missing.
    pub fn fill(&self, own: SlotSet) -> Result<(), SideError> {
        self.check_readable()?;
        let mut record = self.current.clone();
        if self.is_whole() {
            record.put(IMPORTED, 1, "yes");
        }
        // The progress of a backup is only in the working place.
        let is_current = |copy: &SlotRecords| {
            let has_progress = |name: &str| copy.of(record.volume).any(|own| own.version(name) >= record.version(name));
            let has = |name: &str| {
                [BACKUP, INVENTORY].contains(&name) && has_progress(name) || copy.has_everywhere(&record, name)
            };
            record.entries.keys().all(|name| has(name))
        };
        let own_slots = self.at.slots.only_slots(own);
        let lacking = own_slots.only(|slot| self.copies[slot].as_ref().is_some_and(|copy| !is_current(copy)));
        // A change of the settings updates the slots that it has locked. If it hangs there, so would this process.
        let locks = lacking.each(|dir| dir.try_lock());
        let lacking = lacking.only(|slot| !locks[slot].as_ref().is_err_and(|e| e.kind() == io::ErrorKind::WouldBlock));
        let holders = self.count(is_current);
        let write = RecordWrite { are_slots_own: true, ..self.durable_write(record) };
        let needed = lacking.count().min(WRITTEN_MIN);
        let written = lacking.needing(needed).change(move |dir| write.run(&**dir))?;
        if self.is_whole() && holders + written.iter().flatten().count() >= WRITTEN_MIN {
            old_files::remove(&self.at.azs, &own_slots);
        }
        Ok(())
    }
}

/// Copies the record to the slots in `own`, and the TLS keys to their AZs. The caller must know that the slots in `own` and in
/// `sources` belong to this volume.
pub(crate) fn fill(paths: &AzPaths, sources: SlotSet, own: SlotSet, volume: Uuid, mode: u32) -> Result<(), SideError> {
    let at = MetadataSlots::at(paths, sources.union(own), mode).of_volume(volume);
    let from = at.azs.clone();
    let copies = at.read();
    let is_new =
        |slot: &Slot| copies.copies[slot.index()].as_ref().is_some_and(|copy| copy.of(volume).next().is_none());
    // The keys come first, so that after a crash the missing record makes the next attempt copy both.
    let new_azs = from.only(|az| own.iter().filter(is_new).any(|slot| paths.az_of(slot) == az));
    let keys = if new_azs.count() == 0 { Ok(()) } else { SecretFile(TLS_KEYS).fill(&from, &new_azs.needing(1)) };
    copies.fill(own).and(keys)
}
