//! The calls for a mount that answers writes before it appends them.

use crate::engine::writer::prepare::reserved_room;
use crate::error::WriteError;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl super::Volume {
    /// The bytes that commits can append without a new allocation: four slots have them, within the limit of the log.
    pub(crate) fn allocated_room(&self) -> u64 {
        let append = self.handle.writer.front.lock();
        let tail = append.tail();
        let end = append.space().0.saturating_sub(reserved_room(tail)).min(append.limit().0);
        end.saturating_sub(tail.0)
    }

    /// False during a hand-over and from a close on: they have committed the queue for the last time.
    pub(crate) fn may_queue(&self) -> bool {
        self.handle.leaving.load(Ordering::SeqCst) == 0
    }

    /// Has a snapshot, a hand-over and a close call `commit` first.
    pub(crate) fn commit_first_with(&self, commit: impl Fn() -> Result<(), WriteError> + Send + Sync + 'static) {
        *self.handle.queued.lock() = Some(Arc::new(commit));
    }
}
