//! Methods for mounting a volume as a file system. A mount queues writes, and reports them as done before it appends
//! them to the log.

use crate::engine::writer::headroom::reserved_space;
use crate::error::WriteError;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl super::Volume {
    /// Sets aside `bytes` more of the disk space that is preallocated for the log. Only MTRs that call
    /// [`Mtr::uses_set_aside`](super::mtr::Mtr::uses_set_aside) may use that space. If fewer than four slots have
    /// preallocated enough, returns false and asks the slots to allocate more. Does not wait for a disk.
    pub(crate) fn set_aside(&self, bytes: u64) -> bool {
        let w = &self.handle.writer;
        let mut append = w.log_buffer.lock();
        let headroom = reserved_space(&w.log_buffer, append.tail());
        let Err(wanted) = append.set_aside(bytes, headroom) else { return true };
        let end = append.tail() + headroom + 2 * wanted;
        drop(append);
        w.replication.lock().space().offer(end, w.clock.now());
        false
    }

    /// Gives back `bytes` of the log space that `set_aside` has reserved for a mount's queued writes, so that any MTR
    /// can use it.
    pub(crate) fn release_set_aside(&self, bytes: u64) {
        if self.is_here() {
            self.handle.writer.log_buffer.release_set_aside(bytes);
        }
    }

    /// Whether a mount may queue writes. False while a backup holds back commits, during a handover, once a close has
    /// begun, and once the volume accepts no more writes.
    pub(crate) fn may_queue(&self) -> bool {
        // Check for a handover in progress (`leaving`) before checking that the volume accepts writes, because a
        // handover stops the volume before it decrements that counter.
        let stays = self.handle.leaving.load(Ordering::SeqCst) == 0;
        stays && self.takes_writes() && !self.handle.writer.backup.holds_commits()
    }

    /// Registers `commit`, which commits the queued writes before each snapshot, handover or close.
    pub(crate) fn commit_first_with(&self, commit: impl Fn() -> Result<(), WriteError> + Send + Sync + 'static) {
        *self.handle.queued.lock() = Some(Arc::new(commit));
    }
}
