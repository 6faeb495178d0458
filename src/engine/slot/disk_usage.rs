//! Measures the space that slots take on their disks, and the space that is left there.

use crate::engine::disk::disk_threads::on_disks;
use crate::engine::disk::short_timeout::AnswerDeadline;
use crate::engine::format::file_name::FileName;
use crate::engine::format::superblock::ColdSetting;
use crate::health::ColdHealth;
use rustix::fs::StatVfsMountFlags;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A slot whose disk does not answer in this time is not measured.
const TIMEOUT: Duration = Duration::from_secs(2);

/// One slot's use of its disk. All sizes are in bytes.
#[derive(Clone, Copy, Default)]
pub(crate) struct SlotUsage {
    /// The device number of the file system.
    pub device: u64,
    /// The free space of the file system. None if it reports no size.
    pub free: Option<u64>,
    pub is_read_only: bool,
    /// The space that all of the slot's files take.
    pub all: u64,
    pub copies: u64,
    pub fragments: u64,
    pub reserve: u64,
}

impl SlotUsage {
    /// Measures these slots side by side. None for a slot whose directory cannot be read in time.
    pub fn of(slots: impl IntoIterator<Item = PathBuf>) -> Vec<Option<SlotUsage>> {
        let slots = Vec::from_iter(slots.into_iter().map(Some));
        let own = slots.clone();
        let measure = move |i: usize| SlotUsage::measure(own[i].as_ref()?);
        on_disks(&slots, AnswerDeadline::within(TIMEOUT), measure, |_| true).into_iter().map(Option::flatten).collect()
    }

    /// Whether the file system can be written, and has less than `free_min` bytes free.
    pub fn is_full(&self, free_min: u64) -> bool {
        !self.is_read_only && self.free.is_some_and(|free| free < free_min)
    }

    /// Blocks for as long as the disk does.
    pub(super) fn measure(slot: &Path) -> Option<SlotUsage> {
        let disk = rustix::fs::statvfs(slot).ok().filter(|disk| disk.f_blocks > 0);
        let is_read_only = disk.as_ref().is_some_and(|disk| disk.f_flag.contains(StatVfsMountFlags::RDONLY));
        let free = disk.map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize));
        let mut usage = SlotUsage { device: slot.metadata().ok()?.dev(), free, is_read_only, ..SlotUsage::default() };
        for file in slot.read_dir().into_iter().flatten().flatten() {
            let bytes = file.metadata().map_or(0, |found| found.blocks() * 512);
            usage.all += bytes;
            match file.file_name().to_str().and_then(FileName::parse) {
                Some(FileName::Segment(_) | FileName::Tail(_)) => usage.copies += bytes,
                Some(FileName::Cold(_)) => usage.fragments += bytes,
                Some(FileName::Reserve) => usage.reserve += bytes,
                _ => (),
            }
        }
        Some(usage)
    }
}

/// The space that these slots take together, and its parts, as [`Health`](crate::Health) reports them.
pub(crate) fn of_volume(slots: &[Option<SlotUsage>], setting: ColdSetting) -> (u64, ColdHealth) {
    let mut health = ColdHealth { wanted: setting.wanted, present: setting.present, ..ColdHealth::default() };
    let mut all = 0;
    for usage in slots.iter().flatten() {
        all += usage.all;
        health.copy_bytes += usage.copies;
        health.fragment_bytes += usage.fragments;
        health.reserve_bytes += usage.reserve;
    }
    (all, health)
}
