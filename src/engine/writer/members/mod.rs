//! The writer's side of its members: the board, their holds, and the gate of a hand-over.

pub(crate) mod hand_over;
pub(crate) mod server;

use crate::base::bugs::seeded_bug;
use crate::base::lsn::Lsn;
use crate::engine::cleaner::holds::{HeldCheckpoints, Hold};
use crate::engine::log::board::Board;
use crate::engine::writer::{Writer, WriterCore};
use crate::health::event::Event;
use crate::os::shared_memory::{stop_heart, wake_all};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

#[derive(Default)]
pub(crate) struct Members {
    board: OnceLock<Arc<Board>>,
    /// The value of the bell for which sleepers were last woken.
    announced: AtomicU64,
    /// Commits wait while it is set. They read it under the append lock.
    pub gate: AtomicBool,
    /// Called when the volume ends.
    pub on_end: OnceLock<Box<dyn Fn() + Send + Sync>>,
    /// By the number of the member.
    pub holds: Mutex<BTreeMap<u64, Hold>>,
    held: Mutex<HeldCheckpoints>,
}

impl Members {
    /// The writer's board. The first call makes it.
    pub fn board(&self, w: &Writer, make: impl FnOnce() -> Arc<Board>) -> Arc<Board> {
        let mut replicator = w.replicator();
        let begin = || {
            let board = make();
            replicator.post_to(board.clone());
            seeded_bug!(PublishedShown: board.set_vdl(w.log_buffer.published()));
            board
        };
        self.board.get_or_init(begin).clone()
    }

    pub fn is_gate_closed(&self) -> bool {
        self.gate.load(Ordering::SeqCst)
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
        self.board.get().inspect(|board| stop_heart(board.liveness_futex()));
        self.on_end.get().inspect(|call| call());
    }

    /// A checkpoint has freed log. Generation 0 stands for the checkpoints of earlier writers.
    pub fn freed(&self, generation: u64, redo: Lsn, now: Duration) {
        if generation == 0 || self.board.get().is_some() {
            self.held.lock().add(generation, redo, now);
        }
    }

    /// The generation of the oldest checkpoint whose freed log is kept for members.
    pub fn oldest_held(&self, w: &WriterCore, now: Duration) -> Option<u64> {
        let holds: Vec<Hold> = self.holds.lock().values().copied().collect();
        self.held.lock().oldest(&holds, now, w.options.view_time)
    }

    /// Space is short. Returns whether anything was held.
    pub fn end_holds(&self, w: &Writer) -> bool {
        let ended = self.held.lock().end();
        ended.map(|lsn| w.replicator().report(Event::HoldEnded { lsn })).is_some()
    }
}
