//! Merges the tail files of an open into the segments, once no write of an earlier process can land there.

use crate::base::backoff::Backoff;
use crate::base::bugs::seeded_bug;
use crate::base::lsn::Lsn;
use crate::engine::slot::earlier_writes::EarlierWriters;
use crate::engine::writer::Writer;
use parking_lot::Mutex;
use std::time::Duration;

/// The longest pause between two questions while a writer waits for space: nothing can be reclaimed before the tail files
/// are merged.
const MERGE_ASKED: Duration = Duration::from_secs(1);
/// The pause before the second question after earlier writes. Each later pause is twice as long.
const ASK_AGAIN: Duration = Duration::from_millis(10);

/// Tail files and unused addresses that an open left.
pub(crate) struct TailMerge {
    /// Addresses between the log's end and the new epoch's start, to be punched; none once all is merged.
    pub range: Mutex<Option<(Lsn, Lsn)>>,
    pub earlier: Box<dyn EarlierWriters>,
    late: Mutex<LateWrites>,
    /// The last writer was killed, or left something to compare.
    pub follows_unclean: bool,
}

/// Writes that earlier processes may still have in flight, as far as they are known.
struct LateWrites {
    /// When no earlier process was left for the first time, as far as this one has seen.
    gone_since: Option<Duration>,
    /// None can land any more.
    ended: bool,
    ask_at: Duration,
    backoff: Backoff,
}

impl TailMerge {
    pub fn new(range: Option<(Lsn, Lsn)>, earlier: Box<dyn EarlierWriters>) -> TailMerge {
        let backoff = Backoff::new(ASK_AGAIN, Duration::MAX);
        let late = Mutex::new(LateWrites { gone_since: None, ended: false, ask_at: Duration::ZERO, backoff });
        TailMerge { follows_unclean: range.is_some(), range: Mutex::new(range), earlier, late }
    }

    /// None if no write of an earlier process can land any more. Otherwise returns how long until it is worth asking again.
    ///
    /// Where the locks do not tell, this takes [`Options::merge_after`](crate::Options) from the moment on when no earlier
    /// process was left, also for a writer without space.
    pub fn settles_in(&self, w: &Writer, now: Duration) -> Option<Duration> {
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
        let by = late.gone_since.map(|since| since + w.options.merge_after);
        let told = by.is_some() && self.earlier.have_no_writes();
        seeded_bug!(EndedUnasked: told = true);
        if told {
            self.earlier.remember_quiet();
        }
        late.ended = told || by.is_some_and(|by| now >= by);
        if late.ended {
            return None;
        }
        // The cleaner asks under its own lock.
        let asked = w.options.reclaim && w.cleaner.state.try_lock().is_none_or(|cleaner| cleaner.is_requested());
        let most = if asked { MERGE_ASKED.min(w.options.merge_after) } else { w.options.merge_after };
        late.backoff.set_limit(most.max(ASK_AGAIN));
        let again = now + late.backoff.advance();
        late.ask_at = by.map_or(again, |by| by.min(again));
        Some(late.ask_at - now)
    }

    /// Merges, if no earlier write can land. Returns how long until the next attempt; none once everything is merged.
    pub fn run(&self, w: &Writer, now: Duration) -> Option<Duration> {
        let mut merge = self.range.lock();
        let unused = (*merge)?;
        if let Some(left) = self.settles_in(w, now) {
            return Some(left);
        }
        if w.replication.lock(w).merge(unused, now) {
            *merge = None;
            self.earlier.remember_quiet();
            return None;
        }
        Some(if w.cleaner.is_requested() { MERGE_ASKED.min(w.options.merge_after) } else { w.options.merge_after })
    }
}
