//! Remembers the disks below a volume's slots. A slot's directory reports to it whenever it is opened, so it follows
//! links and new mounts, and reading it needs no disk.

use crate::base::locks::Mutex;
use crate::base::lsn::Slot;
use crate::health::disks::DiskLayout;
use crate::os;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Debug, Default)]
pub struct SlotDisks {
    /// The disks below each file system that was seen, by its device number.
    of_devices: Mutex<BTreeMap<u64, BTreeSet<PathBuf>>>,
    layout: Mutex<DiskLayout>,
    was_spread: AtomicBool,
}

impl SlotDisks {
    pub fn new(of_devices: BTreeMap<u64, BTreeSet<PathBuf>>) -> SlotDisks {
        SlotDisks { of_devices: Mutex::new(of_devices), ..SlotDisks::default() }
    }

    /// Records the disks below a slot's directory, which was opened at `path`. This blocks for as long as they do.
    pub(super) fn record(&self, slot: Slot, path: &Path, directory: &File) {
        let mut disks = self.below(directory);
        // A slot that was moved cannot be found without its link, so it depends on the disk of its AZ too.
        if let Some(az) = path.parent().filter(|_| path.is_symlink()) {
            let of_link = File::open(az).map(|az| self.below(&az)).unwrap_or_default();
            disks = if disks.is_empty() || of_link.is_empty() { BTreeSet::new() } else { &disks | &of_link };
        }
        self.layout.lock().0[slot.index()] = Some(disks);
        self.note_spread(self.layout().is_spread());
    }

    pub(crate) fn note_spread(&self, is_spread: bool) {
        self.was_spread.fetch_or(is_spread, Ordering::Relaxed);
    }

    /// Whether the slots have ever been seen on several disks.
    pub(crate) fn was_spread(&self) -> bool {
        self.was_spread.load(Ordering::Relaxed)
    }

    fn below(&self, directory: &File) -> BTreeSet<PathBuf> {
        let Ok(device) = directory.metadata().map(|found| found.dev()) else { return BTreeSet::new() };
        let known = self.of_devices.lock().get(&device).cloned();
        let disks = known.unwrap_or_else(|| os::file_system::disks(directory).unwrap_or_default());
        self.of_devices.lock().insert(device, disks.clone());
        disks
    }

    /// Where each slot was last seen.
    pub(crate) fn layout(&self) -> DiskLayout {
        self.layout.lock().clone()
    }
}
