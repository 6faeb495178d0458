//! Gives the side files to directories that lack them, because their disks are new or were away.

use super::SideFile;
use super::backup_files::NoteFile;
use super::break_files::BreakFiles;
use super::condition_files::{self, ConditionFile};
use super::dir::DiskDir;
use super::dirs::{SideDirs, SideError};
use super::fork_list_files::ForkListFiles;
use super::left_out_files::LeftOutFiles;
use super::secret_files::SecretFile;
use super::settings_file::SettingsFile;
use crate::base::lsn::SlotSet;
use crate::config::placement::AzPaths;
use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::format::file_name::{SETTINGS, TLS_KEYS};
use std::io;
use std::path::Path;
use uuid::Uuid;

/// Copies the settings to the slots in `own`. Copies the other side files, except backup notes, to the AZs of those
/// slots. The caller must know that the slots in `own` and the AZs of `sources` belong to this volume. Writes nothing
/// if no file is missing.
pub(crate) fn fill(paths: &AzPaths, sources: SlotSet, own: SlotSet, volume: Uuid, mode: u32) -> Result<(), SideError> {
    let azs_of = |set: SlotSet| SideDirs::of_azs(paths.all()).only(|az| set.iter().any(|slot| paths.az_of(slot) == az));
    let from = azs_of(sources);
    let to = azs_of(own).needing(1);
    let slots = SideDirs::of_slots(paths.slots());
    let settings = SettingsFile { volume: Some(volume), mode };
    let copies = with_short_timeout(|| settings.copies(&slots));
    let breaks = with_short_timeout(|| BreakFiles { volume, mode }.fill(&from, &to));
    let left_out = with_short_timeout(|| LeftOutFiles { mode }.fill(&from, &to));
    let forks = with_short_timeout(|| ForkListFiles { mode }.fill(&from, &to));
    let conditions = with_short_timeout(|| condition_files::fill(&from, &to, mode));
    let lacks = |newest| own.iter().any(|slot| settings.is_lacking(&copies[slot.index()], &newest));
    if settings.choose(&copies).is_some_and(lacks) {
        // Copy the TLS keys before the settings. If a crash comes in between, the missing settings cause the next
        // attempt to copy both.
        let keys = SecretFile(TLS_KEYS).fill(&from, &to);
        settings.fill_slots(&slots, own)?;
        keys?;
    }
    // Settings of format 5 and before are readable by all. A disk that fails here is tried again at the next open.
    let stored = slots.only(|slot| copies[slot].good().is_some());
    drop(with_short_timeout(|| stored.each(move |dir| dir.restrict(SETTINGS, mode))));
    breaks.and(left_out).and(forks).and(conditions)
}

/// Copies the side files of an AZ to the directory that replaces it. Locks are not carried over: see
/// [`Armed::renew`](super::condition_files::Armed::renew).
pub(crate) fn carry_over(old: &Path, new: &Path, volume: Uuid, mode: u32) -> io::Result<()> {
    // If the old disk has failed, there is nothing to copy.
    let Ok(old) = DiskDir::open(old) else { return Ok(()) };
    let new = DiskDir::open(new)?;
    for file in NoteFile::both(mode) {
        file.carry_over(&old, &new)?;
    }
    BreakFiles { volume, mode }.carry_over(&old, &new)?;
    LeftOutFiles { mode }.carry_over(&old, &new)?;
    ForkListFiles { mode }.carry_over(&old, &new)?;
    for file in ConditionFile::all(mode) {
        file.carry_over(&old, &new)?;
    }
    Ok(())
}
