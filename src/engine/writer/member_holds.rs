//! The writer's side of its members: the shared log tail, and the *holds* by which members keep freed log readable.

use crate::base::locks::Mutex;
use crate::base::lsn::Lsn;
use crate::engine::cleaner::holds::{HeldCheckpoints, Hold};
use crate::engine::log::board::Board;
use crate::engine::writer::shared::WriterCore;
use crate::os::shared_memory::{mark_stopped, wake_all};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

#[derive(Default)]
pub(crate) struct Members {
    board: OnceLock<Arc<Board>>,
    /// The shared log tail has a counter for waking members. This is its value when the members were last woken.
    announced: AtomicU64,
    /// Called when the volume ends.
    on_end: OnceLock<Box<dyn Fn() + Send + Sync>>,
    /// Each member's latest report of the log that it still needs, by member number.
    holds: Mutex<BTreeMap<u64, Hold>>,
    held: Mutex<HeldCheckpoints>,
}

impl Members {
    /// The writer's shared log tail. The first call creates it.
    pub fn board(&self, make: impl FnOnce() -> Arc<Board>) -> Arc<Board> {
        self.board.get_or_init(make).clone()
    }

    /// Sets the function that is called when the volume ends. Only the first function is kept.
    pub fn on_end(&self, call: impl Fn() + Send + Sync + 'static) {
        self.on_end.get_or_init(|| Box::new(call));
    }

    /// Records a member's report of the log that it still needs.
    pub fn set_hold(&self, member: u64, hold: Hold) {
        self.holds.lock().insert(member, hold);
    }

    pub fn remove_hold(&self, member: u64) {
        self.holds.lock().remove(&member);
    }

    /// Wakes the members that wait, if VDL has moved.
    pub fn announce(&self) {
        if let Some((board, bell)) = self.board.get().map(|board| (board, board.bell().load(Ordering::Acquire)))
            && self.announced.fetch_max(bell, Ordering::Relaxed) < bell
        {
            wake_all(board.bell());
        }
    }

    pub fn announce_end(&self) {
        if let Some(board) = self.board.get() {
            mark_stopped(board.liveness_futex());
        }
        if let Some(call) = self.on_end.get() {
            call();
        }
    }

    /// Records that a checkpoint has freed log. Generation 0 stands for the checkpoints of earlier writers.
    pub fn freed(&self, generation: u64, redo: Lsn, now: Duration) {
        if generation == 0 || self.board.get().is_some() {
            self.held.lock().add(generation, redo, now);
        }
    }

    /// Members can keep freed log from being punched. Returns the generation number of the oldest checkpoint whose
    /// freed log they still keep.
    pub fn oldest_held(&self, core: &WriterCore, now: Duration) -> Option<u64> {
        let holds: Vec<Hold> = self.holds.lock().values().copied().collect();
        self.held.lock().oldest(&holds, now, core.options.view_time)
    }

    /// Stops keeping freed log readable for members, because space is short. Returns the address from which log was
    /// kept, if any was.
    pub fn end_holds(&self) -> Option<Lsn> {
        self.held.lock().end()
    }
}
