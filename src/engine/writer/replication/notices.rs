//! Wakes watches and members that wait for a newer durable state. These waiters are kept apart from waiting commits. A
//! waiting commit keeps the background thread awake, and causes the unfinished group to be written early.

use crate::base::lsn::Lsn;
use crate::engine::writer::shared::WriterCore;
use crate::engine::writer::tickets::{CommitTickets, Waiter};
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;

pub(crate) struct Notices {
    /// Whether anyone has ever waited for a newer state. Until then, reading this flag is all that a commit has to do
    /// here.
    is_used: AtomicBool,
    /// The threads and async tasks that wait for a newer state. This list has its own copy of VDL, which may lag behind
    /// the VDL that commits see.
    waiting: CommitTickets,
}

impl Notices {
    pub fn new() -> Notices {
        Notices { is_used: AtomicBool::new(false), waiting: CommitTickets::new(Lsn::NONE) }
    }

    pub fn is_used(&self) -> bool {
        self.is_used.load(Ordering::SeqCst)
    }

    /// Wakes `waker` when VDL reaches `lsn` or the volume ends. The caller must recheck both conditions after this
    /// call. Returns the key for [`Notices::forget`].
    pub fn register(&self, core: &WriterCore, lsn: Lsn, waker: Waker) -> Option<(Lsn, u64)> {
        if !self.is_used.swap(true, Ordering::SeqCst) {
            core.background.wake_now();
        }
        self.waiting.register(lsn, Waiter::Task(waker))
    }

    pub fn forget(&self, key: (Lsn, u64)) {
        self.waiting.forget(key);
    }

    /// Wakes the waiters if VDL has advanced or the volume has ended.
    pub fn announce(&self, commits: &CommitTickets) {
        if !self.is_used() {
            return;
        }
        let vdl = commits.vdl();
        if self.waiting.vdl() < vdl {
            self.waiting.advance(vdl);
        }
        if let Some(why) = commits.ended() {
            self.waiting.end(why);
        }
    }
}
