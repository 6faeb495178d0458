//! Checks, just before a blank slot is formatted, that it is not blank merely because its disk is not mounted.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::Slot;
use crate::engine::disk::SlotDir;
use crate::engine::quorum::mounts::{BlankSlot, SlotMount, SlotMounts, judge_blank};
use crate::error::SlotFault;
use std::io;

/// Returns the mount on which a slot lies, and whether that mount hides the slot's former directory. `is_blank` says
/// that the slot will be formatted, and `known` lists the mounts that the superblock records.
///
/// # Errors
/// [`SlotFault::NotMounted`], if the slot is blank because its disk is not mounted.
pub fn check_site(
    dir: &dyn SlotDir,
    slot: Slot,
    is_blank: bool,
    known: &SlotMounts,
) -> io::Result<(Option<SlotMount>, bool)> {
    let site = dir.site()?;
    let found = if is_blank { judge_blank(slot, known, site.mount, site.exists) } else { BlankSlot::New };
    seeded_bug!(MountNotAsked: found = BlankSlot::New);
    match found {
        BlankSlot::NotMounted => Err(refused(SlotFault::NotMounted(site.path))),
        found => Ok((site.mount, found == BlankSlot::Covers)),
    }
}

/// Wraps `fault`, the reason why a slot cannot be used, in an I/O error that [`is_not_mounted`] can inspect.
pub fn refused(fault: SlotFault) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, fault)
}

/// Whether the error says that the slot's disk is not mounted.
pub fn is_not_mounted(e: &io::Error) -> bool {
    e.get_ref().and_then(|e| e.downcast_ref()).is_some_and(|fault| matches!(fault, SlotFault::NotMounted(_)))
}
