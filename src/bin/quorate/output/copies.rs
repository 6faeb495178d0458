//! Tells the user of a command that writes where copies are missing, and where new ones are made.

use crate::context::{note, warn};
use crate::input::volume_path::VolumePath;
use crate::output::render;
use quorate::{Away, Health, Slot, SlotHealth, Volume, ask_disk};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Once;

/// The AZs that have no directory of a slot, without those whose disk does not answer.
pub fn azs_without_slots(path: &VolumePath) -> Vec<usize> {
    let slots = path.slots();
    let count = if path.0.is_single() { 3 } else { path.0.paths().len() };
    let is_bare = |az: &usize| {
        let own = Slot::ALL.into_iter().filter(|slot| slot.az_among(count) == *az);
        let own = Vec::from_iter(own.map(|slot| slots[usize::from(slot.0)].clone()));
        let has_none = move |_: &Path| own.iter().all(|slot| slot.symlink_metadata().is_err());
        slots[2 * az].parent().and_then(|directory| ask_disk(directory, has_none)) == Some(true)
    };
    (0..count).filter(is_bare).collect()
}

/// Names each of these AZs in which the open has made slots.
pub fn note_new_slots(azs: &[usize], volume: &Volume) {
    for &az in azs {
        let health = volume.own_health();
        let slots = render::slots_in(&health, &health.azs[az]);
        if slots.iter().any(|slot| matches!(slot.away, None | Some(Away::Behind))) {
            let directory = health.azs[az].path.display();
            let count = if slots.len() == 2 { "two" } else { "three" };
            note(format!("{directory} had no copy of the volume: rebuilding {count} copies there"));
        }
    }
}

/// Warns if fewer than six slots take writes, once in a process.
pub fn warn_of_missing(health: &Health) {
    static WARNED: Once = Once::new();
    let why = |slot: &SlotHealth| slot.away.map(|away| away.to_string()).or_else(|| slot.fault.clone());
    let missing = health.slots.iter().filter_map(|slot| Some(format!("{}: {}", slot.path.display(), why(slot)?)));
    let missing: Vec<String> = missing.collect();
    if !missing.is_empty() {
        let written = health.slots.len() - missing.len();
        let missing = missing.join("; ");
        let text = format!("only {written} of 6 copies are written: {missing}; run `quorate info` for advice");
        WARNED.call_once(|| warn(text));
    }
}

/// Warns if a new volume's directories are not on separate disks.
pub fn warn_of_shared_disk(health: &Health) {
    render::shared_device(health).into_iter().for_each(warn);
}

/// Whether the bucket is a directory on a file system that also holds copies of the volume.
pub fn is_on_volume_disk(bucket: &str, health: &Health) -> bool {
    let device = |path: &Path| Some(ask_disk(path, Path::metadata)?.ok()?.dev());
    let Some(own) = bucket.strip_prefix("file://").and_then(|path| Path::new(path).ancestors().find_map(device)) else {
        return false;
    };
    health.slots.iter().any(|slot| slot.fault.is_none() && device(&slot.path) == Some(own))
}
