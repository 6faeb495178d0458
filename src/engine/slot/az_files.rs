//! The files that a writer has in each AZ's directory beside the slots: its lock, and the door by which others ask it.

use crate::engine::disk::control_socket;
use crate::engine::disk::control_socket::ControlServer;
use crate::engine::slot::backup_files;
use crate::engine::slot::locks::Locks;
use parking_lot::Mutex;
use std::path::Path;

/// The files of one writer in its AZs.
pub(crate) struct AzFiles {
    epoch: u64,
    file_mode: u32,
    pub locks: Mutex<Locks>,
    /// None if it is switched off, or could not be made.
    pub door: Mutex<Option<ControlServer>>,
}

impl AzFiles {
    pub fn new(epoch: u64, file_mode: u32, locks: Mutex<Locks>) -> AzFiles {
        AzFiles { epoch, file_mode, locks, door: Mutex::new(None) }
    }

    /// Makes the files again that an AZ lacks, because another directory is in its place. Otherwise nobody would find the
    /// writer once all three AZs were replaced.
    pub fn renew(&self, az: &Path) {
        Locks::renew(&self.locks, az);
        let all = self.locks.lock().azs();
        // After a failure the other AZs still have the note, and the next open or upload tries again.
        drop(backup_files::renew(az, &all, self.file_mode));
        if self.door.lock().is_none() || control_socket::is_in(az, self.epoch) {
            return;
        }
        // The disk may hang, so the door is not locked meanwhile.
        let Ok(socket) = control_socket::listen(az, self.epoch, self.file_mode) else { return };
        if let Some(door) = &*self.door.lock() {
            door.add(socket);
        }
    }
}
