//! Merges the tail files of an open into the segments, once no write of an earlier process can land there.

use crate::base::backoff::Backoff;
use crate::base::bugs::seeded_bug;
use crate::base::locks::Mutex;
use crate::base::lsn::Lsn;
use crate::engine::slot::earlier_writes::EarlierWriters;
use crate::engine::writer::cleaner::state::CleanerState;
use crate::engine::writer::replication::Replication;
use crate::engine::writer::shared::WriterCore;
use std::sync::Arc;
use std::time::Duration;

/// The longest polling interval while a writer waits for space, because nothing can be reclaimed before the tail files
/// are merged.
const POLL_INTERVAL_REQUESTED: Duration = Duration::from_secs(1);
/// How long the writer first waits before it checks again whether the writes of earlier processes have ended. Each
/// later wait is twice as long.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(10);

/// Cleans up after an open: merges its tail files into the segments, and punches the addresses that it skipped.
pub(crate) struct TailMerge {
    core: Arc<WriterCore>,
    replication: Arc<Replication>,
    cleaner_state: Arc<Mutex<CleanerState>>,
    /// The unused addresses between the log's old end and the new epoch's start, which must be punched. None once all
    /// tail files are merged.
    range: Mutex<Option<(Lsn, Lsn)>>,
    earlier: Box<dyn EarlierWriters>,
    late: Mutex<LateWrites>,
    /// The last writer was killed, or left log that must be compared between the slots.
    follows_unclean: bool,
}

/// Writes that earlier processes may still have in flight, as far as they are known.
struct LateWrites {
    /// When this process first saw that all earlier writers were gone.
    gone_since: Option<Duration>,
    /// No write of an earlier process can land any more.
    ended: bool,
    ask_at: Duration,
    backoff: Backoff,
}

impl TailMerge {
    pub fn new(
        core: Arc<WriterCore>,
        replication: Arc<Replication>,
        cleaner_state: Arc<Mutex<CleanerState>>,
        range: Option<(Lsn, Lsn)>,
        earlier: Box<dyn EarlierWriters>,
    ) -> TailMerge {
        let backoff = Backoff::new(POLL_INTERVAL_MIN, Duration::MAX);
        let late = Mutex::new(LateWrites { gone_since: None, ended: false, ask_at: Duration::ZERO, backoff });
        TailMerge {
            core,
            replication,
            cleaner_state,
            follows_unclean: range.is_some(),
            range: Mutex::new(range),
            earlier,
            late,
        }
    }

    /// Returns None if no write of an earlier process can still reach the disks. Otherwise returns how long to wait
    /// before asking again.
    ///
    /// The lock files may not prove that those writes have ended. The writer then waits for
    /// [`Options::merge_after`](crate::Options) after all earlier processes are gone, even if it has no space.
    pub fn settles_in(&self, now: Duration) -> Option<Duration> {
        let mut late = self.late.lock();
        if late.ended {
            return None;
        }
        if now < late.ask_at {
            return Some(late.ask_at - now);
        }
        if late.gone_since.is_none() {
            let gone = self.earlier.are_gone();
            seeded_bug!(MergeBesideZombie: gone = true);
            late.gone_since = gone.then_some(now);
        }
        let deadline = late.gone_since.map(|since| since + self.core.options.merge_after);
        let is_proven = deadline.is_some() && self.earlier.have_no_writes();
        seeded_bug!(EndedUnasked: is_proven = true);
        if is_proven {
            self.earlier.remember_quiet();
        }
        late.ended = is_proven || deadline.is_some_and(|deadline| now >= deadline);
        if late.ended {
            return None;
        }
        // Use `try_lock`, because the cleaner calls this while it holds its own lock.
        let asked =
            self.core.options.reclaim && self.cleaner_state.try_lock().is_none_or(|cleaner| cleaner.is_requested());
        let interval_max = if asked {
            POLL_INTERVAL_REQUESTED.min(self.core.options.merge_after)
        } else {
            self.core.options.merge_after
        };
        late.backoff.set_limit(interval_max.max(POLL_INTERVAL_MIN));
        let next_poll = now + late.backoff.advance();
        late.ask_at = deadline.map_or(next_poll, |deadline| deadline.min(next_poll));
        Some(late.ask_at - now)
    }

    /// Merges the tail files into the segments, once no write of an earlier process can land any more. Returns the time
    /// until the next attempt, or `None` once everything is merged.
    pub fn run(&self, now: Duration) -> Option<Duration> {
        let mut merge = self.range.lock();
        let unused = (*merge)?;
        if let Some(left) = self.settles_in(now) {
            return Some(left);
        }
        if self.replication.lock().merge(unused, now) {
            *merge = None;
            self.earlier.remember_quiet();
            return None;
        }
        Some(if self.cleaner_state.lock().is_requested() {
            POLL_INTERVAL_REQUESTED.min(self.core.options.merge_after)
        } else {
            self.core.options.merge_after
        })
    }

    /// The processes that wrote the volume before.
    pub fn earlier(&self) -> &dyn EarlierWriters {
        &*self.earlier
    }

    /// The last writer was killed, or left log that must be compared between the slots.
    pub fn follows_unclean(&self) -> bool {
        self.follows_unclean
    }

    /// Whether any tail files are still to be merged into the segments.
    #[cfg(feature = "sim")]
    pub fn is_pending(&self) -> bool {
        self.range.lock().is_some()
    }
}
