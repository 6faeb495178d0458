//! Chooses the commit that corresponds to a time, or finds that a wrong clock has made the time ambiguous. A *stamp* is
//! the time in a commit's record, in microseconds since 1970.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::Lsn;
use crate::base::time::time_of;
use crate::error::HistoryError;
use std::time::Duration;

/// A commit's end LSN, and its timestamp in microseconds since 1970.
pub type Stamped = (Lsn, u64);

/// A stamp is taken to be wrong if it is this many microseconds behind an earlier commit's, or ahead of the present.
const WRONG_CLOCK_STEP_US: u64 = 24 * 3600 * 1_000_000;
/// The wall clock counts as having gone back only if it did so by at least this much. Threads do not take their
/// timestamps in the order of their log addresses, and a log object records only whole seconds.
const STEP_MIN_US: u64 = 2_000_000;

/// Whether the clock went far back between two commits, given their timestamps in log order. A search by time then
/// prefers the `earlier` commit.
pub fn outranks(earlier: u64, later: u64) -> bool {
    earlier > later.saturating_add(WRONG_CLOCK_STEP_US)
}

/// A search for the last commit with a timestamp at or before a given time.
///
/// A commit with a wrong stamp was made at some time between its neighbors. So the time is ambiguous if the commit that
/// is found, or the one after it, is out of order. Stamps that are known to be wrong cast no doubt on other commits.
pub struct TimeSearch {
    wanted: u64,
    /// Stamps above this lie far in the future.
    credible_max: u64,
    /// The highest credible stamp so far.
    highest: u64,
    /// The highest stamp so far that is not after the requested time.
    highest_found: u64,
    pub found: Option<Stamped>,
    /// The commit after `found`.
    pub next: Option<Stamped>,
    /// The last state that is known to precede the requested time.
    certain: Option<Lsn>,
    /// If the time is ambiguous: the last state that it may mean, and by how much a clock was wrong.
    doubt: Option<(Lsn, u64)>,
}

impl TimeSearch {
    /// `now` is the present time. If the requested time is later, the present clock is not trusted.
    pub fn new(wanted: u64, now: u64) -> TimeSearch {
        let credible_max = if wanted <= now { now.saturating_add(WRONG_CLOCK_STEP_US) } else { u64::MAX };
        let (found, next, certain, doubt) = Default::default();
        TimeSearch { wanted, credible_max, highest: 0, highest_found: 0, found, next, certain, doubt }
    }

    /// Considers the log's next commit.
    pub fn saw(&mut self, (end, stamp): Stamped) {
        seeded_bug!(FirstStamp: if self.found.is_some() {
            return;
        });
        let behind = self.highest.saturating_sub(stamp);
        let is_early = stamp <= self.wanted;
        let is_credible = stamp <= self.credible_max && !outranks(self.highest_found, stamp);
        if is_early && is_credible && (behind >= STEP_MIN_US || self.highest <= self.wanted) {
            self.found = Some((end, stamp));
            self.next = None;
            self.highest_found = self.highest_found.max(stamp);
            self.doubt = (behind >= STEP_MIN_US).then_some((end, behind));
            self.certain = if self.doubt.is_some() { self.certain } else { Some(end) };
        } else if self.found.is_some() {
            let (next_end, next_stamp) = *self.next.get_or_insert((end, stamp));
            if next_end == end && !is_credible {
                self.doubt = Some((end, stamp.abs_diff(self.wanted)));
            } else if is_credible && next_stamp.saturating_sub(stamp) >= STEP_MIN_US {
                self.doubt = self.doubt.or(Some((end, next_stamp - stamp)));
            } else if let Some((last, _)) = self.doubt.as_mut().filter(|_| is_early) {
                *last = end;
            }
        }
        if is_credible {
            self.highest = self.highest.max(stamp);
        }
    }

    /// The commit that the time means. `None` if all commits are later.
    pub fn finish(self) -> Result<Option<Stamped>, HistoryError> {
        let Some((to, by)) = self.doubt else { return Ok(self.found) };
        let (time, by) = (time_of(self.wanted), Duration::from_micros(by));
        Err(HistoryError::AmbiguousTime { time, by, from: self.certain.unwrap_or_default(), to })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = WRONG_CLOCK_STEP_US / 24;

    /// The number of the commit that is found, from 1, or the range of the error.
    fn search(stamps: impl IntoIterator<Item = u64>, wanted: u64) -> Result<u64, (u64, u64)> {
        let mut search = TimeSearch::new(wanted, 200 * HOUR);
        (1..).map(Lsn).zip(stamps).for_each(|commit| search.saw(commit));
        match search.finish() {
            Ok(found) => Ok(found.unwrap().0.0),
            Err(HistoryError::AmbiguousTime { from, to, .. }) => Err((from.0, to.0)),
            Err(e) => panic!("{e}"),
        }
    }

    #[test]
    fn a_time_means_the_right_commit_or_is_refused() {
        for (hours, wanted, expected) in [
            ([100, 102, 104, 106], 103, Ok(2)),
            // The clock was far ahead once.
            ([100, 102, 900, 106], 101, Ok(1)),
            ([100, 102, 900, 106], 105, Err((2, 3))),
            ([100, 102, 900, 106], 107, Ok(4)),
            // It was far behind once.
            ([100, 102, 3, 106], 101, Ok(1)),
            ([100, 102, 3, 106], 103, Err((2, 3))),
            ([100, 102, 3, 106], 107, Ok(4)),
            ([100, 102, 3, 106], 50, Err((0, 3))),
            ([10, 150, 60, 152], 149, Err((1, 3))),
            // It was slightly wrong, and either side may be the wrong one.
            ([100, 104, 102, 106], 101, Err((1, 3))),
            ([100, 104, 102, 106], 103, Err((1, 3))),
            ([100, 104, 102, 106], 105, Err((2, 3))),
            ([100, 104, 102, 106], 107, Ok(4)),
            ([100, 104, 99, 106], 101, Err((1, 3))),
            ([96, 98, 104, 102], 97, Ok(1)),
        ] {
            assert_eq!(search(hours.map(|hour| hour * HOUR), wanted * HOUR), expected, "{hours:?} at {wanted}");
        }
    }

    #[test]
    fn commits_of_concurrent_threads_leave_no_doubt() {
        for (wanted, found) in [(15, 1), (25, 1), (35, 3), (45, 4)] {
            assert_eq!(search([10, 30, 20, 40], wanted), Ok(found), "at {wanted}");
        }
    }
}
