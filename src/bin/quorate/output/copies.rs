//! Tells the user of a command that writes where copies are missing, and where new ones are made.

use crate::context::{note, warn};
use crate::input::volume_path::VolumePath;
use quorate::{Away, Health, SlotHealth, Volume};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Once, mpsc};
use std::time::Duration;

/// The longest wait for a look at the directories. A disk may hang.
const CHECK_MAX: Duration = Duration::from_secs(1);

/// The AZs that have no directory of a slot. Empty if a disk does not answer.
pub fn azs_without_slots(path: &VolumePath) -> Vec<usize> {
    let slots = path.slots();
    let (send, answer) = mpsc::sync_channel(1);
    let check = move || {
        let is_bare = |az: &usize| slots[2 * az..][..2].iter().all(|slot| slot.symlink_metadata().is_err());
        drop(send.send((0..3).filter(is_bare).collect()));
    };
    let checking = std::thread::Builder::new().name("quorate-look".into()).spawn(check);
    checking.ok().and_then(|_| answer.recv_timeout(CHECK_MAX).ok()).unwrap_or_default()
}

/// Names each of these AZs in which the open has made slots.
pub fn note_new_slots(azs: &[usize], volume: &Volume) {
    for &az in azs {
        let health = volume.own_health();
        if health.slots[2 * az..][..2].iter().any(|slot| matches!(slot.away, None | Some(Away::Behind))) {
            let directory = health.azs[az].path.display();
            note(format!("{directory} had no copy of the volume: rebuilding two copies there"));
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

/// Warns if a new volume's directories are not on three disks.
pub fn warn_of_shared_disk(health: &Health) {
    super::render::shared_device(&health.shared_devices).into_iter().for_each(warn);
}

/// Whether the bucket is a directory on a file system that also holds copies of the volume.
pub fn is_on_volume_disk(bucket: &str, health: &Health) -> bool {
    let device = |path: &Path| Some(path.metadata().ok()?.dev());
    let Some(own) = bucket.strip_prefix("file://").and_then(|path| Path::new(path).ancestors().find_map(device)) else {
        return false;
    };
    health.slots.iter().any(|slot| slot.fault.is_none() && device(&slot.path) == Some(own))
}
