//! Checks whether a newer writer has taken over. A writer checks this before it changes the metadata record, because the
//! newer writer may already have changed the same entry.

use crate::base::lsn::{SLOTS, Slot};
use crate::config::placement::AzPaths;
use crate::engine::disk::{SlotDir, SlotDirs};
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::slot::superblock_io::{claim_of, highest_claim};
use std::io;
use std::path::Path;
use std::sync::{Arc, Weak};
use uuid::Uuid;

/// A writer's fence check for one AZ, made before it changes the record there. It asks no other AZ, so a disk that
/// hangs holds up only its own copies.
#[derive(Debug)]
pub(crate) struct SuccessorCheck {
    volume: Uuid,
    history: EpochHistory,
    azs: AzPaths,
    slots: [Option<Weak<dyn SlotDir>>; SLOTS],
}

impl SuccessorCheck {
    pub fn new(volume: Uuid, history: EpochHistory, azs: AzPaths, slots: &SlotDirs) -> SuccessorCheck {
        SuccessorCheck { volume, history, azs, slots: slots.each_ref().map(|dir| dir.as_ref().map(Arc::downgrade)) }
    }

    /// Fails if a newer writer has claimed a slot of the AZ, or if this writer has closed the volume.
    pub fn run(&self, az: &Path) -> io::Result<()> {
        let own = self.history.last().epoch;
        let mut has_own_claim = false;
        let mut has_higher_claim = false;
        let mut has_successor = false;
        let in_az = Slot::ALL.into_iter().filter(|slot| self.azs[self.azs.az_of(*slot)] == az);
        for dir in in_az.filter_map(|slot| self.slots[slot.index()].as_ref()) {
            let dir = dir.upgrade().ok_or_else(|| io::Error::other("the volume is closed"))?;
            match highest_claim(&*dir) {
                Ok(claim) if claim > own => {
                    has_higher_claim = true;
                    has_successor |= claim_of(&*dir, self.volume, &self.history).is_ok_and(|claim| claim > own);
                }
                Ok(claim) => has_own_claim |= claim == own,
                // If a slot cannot be read, assume that no newer writer has claimed it. But fail if this writer has
                // closed the slot's files.
                Err(_) => {
                    if let Some(files) = dir.on_files() {
                        files.check_not_closed()?;
                    }
                }
            }
        }
        // A higher claim on a diverged slot may still come from a newer writer: the slot looks diverged if that writer
        // has dropped our epoch from its history (I64). So ignore such a claim only if our own claim is still the
        // highest on another slot of the AZ.
        if has_successor || has_higher_claim && !has_own_claim {
            return Err(io::Error::other("another writer has taken over the volume"));
        }
        Ok(())
    }
}
