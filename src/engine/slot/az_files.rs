//! The files that a writer keeps in each AZ's directory beside the slots: its lock file and its control socket.

use crate::base::locks::Mutex;
use crate::base::lsn::{Slot, SlotSet};
use crate::engine::control::control_socket;
use crate::engine::control::control_socket::ControlServer;
use crate::engine::slot::lock_files::WriterLocks;
use crate::engine::slot::placement::Azs;
use crate::engine::slot::side::record;
use std::os::fd::RawFd;
use std::path::Path;
use uuid::Uuid;

/// The files of one writer in its AZs.
pub(crate) struct AzFiles {
    epoch: u64,
    file_mode: u32,
    pub locks: Mutex<WriterLocks>,
    /// The control socket's server. None if it is disabled, or could not be started.
    pub server: Mutex<Option<ControlServer>>,
    /// The slots that have failed to rejoin.
    failed: Mutex<SlotSet>,
}

impl AzFiles {
    pub fn new(epoch: u64, file_mode: u32, locks: Mutex<WriterLocks>) -> AzFiles {
        AzFiles { epoch, file_mode, locks, server: Mutex::new(None), failed: Mutex::new(SlotSet::NONE) }
    }

    /// Records whether a slot has failed to rejoin. Returns whether all slots of its AZ, `of_az`, had failed before,
    /// and whether all have now.
    pub fn set_failed(&self, slot: Slot, of_az: SlotSet, has_failed: bool) -> (bool, bool) {
        let mut failed = self.failed.lock();
        let all = |failed: SlotSet| failed.and(of_az) == of_az;
        let before = all(*failed);
        *failed = if has_failed { failed.with(slot) } else { failed.without(slot) };
        (before, all(*failed))
    }

    /// Closes the writer's files in an AZ whose slots have failed, so that its disk can be unmounted. `stop_keeping` is
    /// called with a descriptor of [`WriterLocks::writes`] that is about to be closed.
    pub fn give_up(&self, az: &Path, stop_keeping: impl FnOnce(RawFd)) {
        let lock = self.locks.lock().give_up(az);
        let Some(lock) = lock else { return };
        if let Some(descriptor) = lock.writes() {
            stop_keeping(descriptor);
        }
        if let Some(server) = &*self.server.lock() {
            server.set(az, None);
        }
    }

    /// Gives a slot that has rejoined, and its AZ, the files that they lack. `had_failed` is true of the whole AZ.
    pub fn rejoined(&self, azs: &Azs, slot: Slot, volume: Uuid, had_failed: bool) {
        self.renew(&azs.paths[azs.paths.az_of(slot)], had_failed);
        let locked = self.locks.lock().azs();
        let sources =
            Slot::ALL.into_iter().filter(|slot| locked.contains(&azs.paths[azs.paths.az_of(*slot)])).collect();
        // Ignore a failure: a condition reports the missing settings, and a scrub or the next open tries again.
        drop(record::fill(&azs.paths, sources, SlotSet::NONE.with(slot), volume, self.file_mode));
    }

    /// Recreates the writer's files in an AZ whose directory was replaced. Otherwise no process could find the writer
    /// once all AZs were replaced.
    fn renew(&self, az: &Path, had_failed: bool) {
        WriterLocks::renew(&self.locks, az, self.file_mode);
        if self.server.lock().is_none() || !had_failed && control_socket::is_in(az, self.epoch) {
            return;
        }
        // Create the socket before taking the server's mutex, because the disk may hang.
        let Ok(socket) = control_socket::listen(az, self.epoch, self.file_mode) else { return };
        if let Some(server) = &*self.server.lock() {
            server.set(az, Some(socket));
        }
    }
}
