//! Counts commits, and times one at a time from its call to its acknowledgement.

use crate::base::locks::Mutex;
use crate::base::lsn::Lsn;
use crate::engine::writer::shared::WriterCore;
use crate::health::commit_times::CommitTimes;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

#[derive(Default)]
pub(crate) struct CommitTimer {
    count: AtomicU64,
    /// The first address of the commit that is being timed, or 0. It changes only under the lock of `state`.
    timed: AtomicU64,
    /// The start time of the commit that is being timed, and the commit durations measured so far.
    state: Mutex<(Duration, CommitTimes)>,
}

impl CommitTimer {
    pub fn appended(&self, begin: Lsn, called: Duration) {
        self.count.fetch_add(1, Relaxed);
        if self.timed.load(Relaxed) == 0 {
            let mut state = self.state.lock();
            state.0 = called;
            self.timed.store(begin.0, Relaxed);
        }
    }

    pub fn acknowledged(&self, core: &WriterCore) {
        let is_over = || (1..core.tickets.vdl().0).contains(&self.timed.load(Relaxed));
        if !is_over() {
            return;
        }
        let mut state = self.state.lock();
        // Check again, because another thread may have recorded this commit's duration before this one got the lock.
        if is_over() {
            let time = core.clock.now().saturating_sub(state.0);
            state.1.add(time);
            self.timed.store(0, Relaxed);
        }
    }

    pub fn times(&self) -> CommitTimes {
        CommitTimes { count: self.count.load(Relaxed), ..self.state.lock().1 }
    }
}
