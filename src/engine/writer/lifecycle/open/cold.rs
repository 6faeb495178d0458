//! Checks that the disks allow a new form of cold log, before it is chosen.

use crate::base::cold::Cold;
use crate::base::lsn::Lsn;
use crate::engine::checkpoint::freed::bytes_in;
use crate::engine::slot::cold::jobs::slot_without_holes;
use crate::engine::slot::disk_usage::SlotUsage;
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::error::ColdError;

/// The space that must stay free on a disk after its fragments are converted back to full copies.
const LEFT_FREE: u64 = 16 << 20;

impl OpenVolume {
    /// See [`Volume::set_cold`](crate::Volume::set_cold).
    pub fn set_cold(&self, wanted: Cold) -> Result<(), ColdError> {
        self.writer.check_open()?;
        let setting = self.writer.replication.cold();
        if wanted != setting.wanted {
            if self.is_temporary() {
                return Err(ColdError::Temporary);
            }
            self.check_holes(wanted)?;
            if setting.with(wanted).is_reverting() {
                self.check_space_for_copies()?;
            }
        }
        self.writer.cold.set(wanted)
    }

    pub(crate) fn check_holes(&self, wanted: Cold) -> Result<(), ColdError> {
        let live = self.writer.replication.live_slots();
        if let Some(workers) = self.workers()
            && let Some(slot) = slot_without_holes(workers, live, wanted)
        {
            return Err(ColdError::NoHoles(self.slot_path(slot)));
        }
        Ok(())
    }

    /// Checks that converting fragments back to full copies will not fill the disks, which would make commits fail.
    fn check_space_for_copies(&self) -> Result<(), ColdError> {
        let log = bytes_in(self.writer.replicator().copies().kept(), Lsn::NONE, self.writer.log_buffer.tail());
        let live = self.writer.replication.live_slots();
        let usage = SlotUsage::of(live.iter().map(|slot| self.slot_path(slot)));
        let growth =
            |slot: &SlotUsage| if slot.fragments == 0 { 0 } else { (log + slot.reserve).saturating_sub(slot.all) };
        for (slot, own) in live.iter().zip(&usage) {
            let Some(SlotUsage { device, free: Some(free), .. }) = *own else { continue };
            let grows: u64 = usage.iter().flatten().filter(|other| other.device == device).map(growth).sum();
            if grows > 0 && grows + LEFT_FREE > free {
                return Err(ColdError::NoRoom { slot, needed: grows + LEFT_FREE, free });
            }
        }
        Ok(())
    }
}
