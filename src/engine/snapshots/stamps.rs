//! Chooses the commit that corresponds to a time, and detects a wall clock that went back. A *stamp* is the time in a
//! commit's record, in microseconds since 1970.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::Lsn;
use crate::base::states::Clock;
use std::time::Duration;

/// A commit's end LSN, and its timestamp in microseconds since 1970.
pub type Stamped = (Lsn, u64);

/// If the wall clock goes back by more than this many microseconds, it is taken to be wrong. A search by time skips the
/// commits made after such a jump, which would otherwise match all earlier times.
const WRONG_CLOCK_STEP_US: u64 = 24 * 3600 * 1_000_000;
/// The wall clock counts as having gone back only if it did so by at least this much. Threads take their timestamps
/// before their log addresses, and a log object records only whole seconds.
const STEP_MIN_US: u64 = 2_000_000;

/// Whether the clock went far back between two commits, given their timestamps in log order. A search by time then
/// prefers the `earlier` commit.
pub fn outranks(earlier: u64, later: u64) -> bool {
    earlier > later.saturating_add(WRONG_CLOCK_STEP_US)
}

/// How far the wall clock went back between two commit timestamps, given in log order. `at` is the end of the later
/// commit.
pub fn step_back(earlier: u64, (at, later): Stamped) -> Option<Clock> {
    let by = earlier.saturating_sub(later);
    (by >= STEP_MIN_US).then(|| Clock::WentBack { by: Duration::from_micros(by), at })
}

/// Looks for a backward jump of the clock, which would mean that a search by time may have been wrong to find `state`.
/// `known` lists commits in log order. There are two signs of a jump. A commit before `state` may have a later
/// timestamp than `state`. Or the timestamps may decrease somewhere after `state`, to below the timestamp of its next
/// commit.
#[cfg(any(test, feature = "backup"))]
pub fn doubt(known: &[Stamped], state: Stamped) -> Clock {
    let (before, after) = known.split_at(known.partition_point(|(end, _)| *end <= state.0));
    let highest = before.iter().map(|(_, stamp)| *stamp).max().unwrap_or(0);
    let next = after.first().map_or(0, |(_, stamp)| *stamp).max(state.1);
    let lowest = after.iter().min_by_key(|(_, stamp)| *stamp);
    step_back(highest, state).or_else(|| step_back(next, *lowest?)).unwrap_or_default()
}

/// A search for the last commit with a timestamp at or before a given time. It skips commits made after the clock went
/// far back: see [`outranks`].
pub struct TimeSearch {
    wanted: u64,
    highest: u64,
    pub found: Option<Stamped>,
}

impl TimeSearch {
    pub fn new(wanted: u64) -> TimeSearch {
        TimeSearch { wanted, highest: 0, found: None }
    }

    /// Considers the log's next commit as a candidate for the requested time.
    pub fn saw(&mut self, (end, stamp): Stamped) {
        seeded_bug!(FirstStamp: if self.found.is_some() {
            return;
        });
        if stamp <= self.wanted && !outranks(self.highest, stamp) {
            self.highest = self.highest.max(stamp);
            self.found = Some((end, stamp));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = WRONG_CLOCK_STEP_US / 24;

    #[test]
    fn a_time_means_the_right_commit_or_leaves_a_doubt() {
        // The hours of the commits, the hour that is asked for, the commit that is found, and whether there is a doubt.
        for (hours, wanted, found, has_doubt) in [
            ([100, 102, 104, 106], 103, 1, false),
            ([100, 102, 900, 106], 101, 0, false),
            ([100, 102, 900, 106], 105, 1, true),
            ([100, 102, 900, 106], 107, 3, true),
            ([100, 102, 3, 106], 101, 0, true),
            ([100, 102, 3, 106], 107, 3, false),
            ([100, 102, 3, 106], 50, 2, true),
            ([100, 104, 102, 106], 103, 2, true),
        ] {
            let commits: Vec<Stamped> = (0..).zip(hours).map(|(n, hour)| (Lsn(n), hour * HOUR)).collect();
            let mut search = TimeSearch::new(wanted * HOUR);
            commits.iter().for_each(|commit| search.saw(*commit));
            let state = search.found.unwrap();
            let is_steady = doubt(&commits, state) == Clock::Steady;
            assert_eq!((state.0, !is_steady), (Lsn(found), has_doubt), "{hours:?} at {wanted}");
        }
    }
}
