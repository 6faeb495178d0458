//! The calls for a mount that answers writes before it appends them.

use crate::engine::writer::append::prepare::reserved_space;
use crate::error::WriteError;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl super::Volume {
    /// Keeps so many more bytes of allocated log from all appends but those of
    /// [`Mtr::uses_set_aside`](super::mtr::Mtr::uses_set_aside). If four slots do not have them, it returns false, and
    /// asks them for more. It waits for no disk.
    pub(crate) fn set_aside(&self, bytes: u64) -> bool {
        let w = &self.handle.writer;
        let mut append = w.log_buffer.lock();
        let headroom = reserved_space(&w.log_buffer, append.tail());
        let Err(wanted) = append.set_aside(bytes, headroom) else { return true };
        let end = append.tail() + headroom + 2 * wanted;
        drop(append);
        w.replication.lock().offer_space(end, w.clock.now());
        false
    }

    /// Lets all appends have bytes again that were set aside.
    pub(crate) fn release_set_aside(&self, bytes: u64) {
        if self.is_here() {
            self.handle.writer.log_buffer.release_set_aside(bytes);
        }
    }

    /// False while a backup holds commits, during a hand-over, from a close on, and once the volume has ended.
    pub(crate) fn may_queue(&self) -> bool {
        // In this order, because a hand-over has ended the volume before it stops counting.
        let stays = self.handle.leaving.load(Ordering::SeqCst) == 0;
        stays && self.takes_writes() && !self.handle.writer.backup.holds_commits()
    }

    /// Has a snapshot, a hand-over and a close call `commit` first.
    pub(crate) fn commit_first_with(&self, commit: impl Fn() -> Result<(), WriteError> + Send + Sync + 'static) {
        *self.handle.queued.lock() = Some(Arc::new(commit));
    }
}
