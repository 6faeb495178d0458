//! Slots without workers, for the simulator and for tests.

use crate::base::lsn::{SLOTS, Slot, SlotSet};
use crate::engine::disk::{Fleet, SlotDir, SlotDirs};
use crate::engine::slot::access::VolumeAccess;
use std::io;

/// Slots that the calling thread accesses one after the other.
pub(crate) struct SequentialSlots(pub SlotDirs);

impl Fleet for SequentialSlots {
    fn each<T: Send + 'static>(
        &self,
        set: SlotSet,
        call: impl Fn(Slot, &dyn SlotDir) -> io::Result<T> + Send + Sync + 'static,
    ) -> [Option<io::Result<T>>; SLOTS] {
        Slot::ALL.map(|slot| {
            if !set.contains(slot) {
                return None;
            }
            match self.0[slot.index()].as_deref() {
                Some(dir) => Some(call(slot, dir)),
                None => Some(Err(io::ErrorKind::NotFound.into())),
            }
        })
    }

    fn dirs(&self) -> SlotDirs {
        self.0.clone()
    }
}

impl VolumeAccess for SequentialSlots {}

#[cfg(any(test, feature = "fuzzing"))]
impl SequentialSlots {
    /// Six empty slots in memory.
    pub fn in_memory() -> SequentialSlots {
        use crate::engine::disk::memory_files::MemoryFiles;
        SequentialSlots(Slot::ALL.map(|_| Some(std::sync::Arc::new(MemoryFiles::default()) as _)))
    }

    #[allow(clippy::expect_used, reason = "only tests call it")]
    pub fn dir(&self, slot: Slot) -> &dyn SlotDir {
        self.0[slot.index()].as_deref().expect("every slot in memory is present")
    }
}
