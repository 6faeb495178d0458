//! Pure rules for retrying a transaction closure after conflicts.

use crate::store::locks::turns::TableScope;
use std::time::Duration;

/// After this many conflicts, a transaction closure reserves the tables that it has used, so that other commits to them
/// wait.
const CONFLICTS_BEFORE_RESERVATION: usize = 3;
/// If a transaction closure runs at least this long, it reserves its tables after its first conflict. Other commits to
/// those tables then wait.
const SLOW_RUN: Duration = Duration::from_millis(20);
/// After this many conflicts, a transaction closure reserves all tables, since it evidently uses different ones each
/// time.
const CONFLICTS_FOR_ALL: usize = 10;
/// A transaction closure fails after more than this many conflicts. Once it has reserved its tables, conflicts can come
/// only from commits on its own thread, or from other closures that have reserved tables.
const CONFLICTS_MAX: usize = 20;
/// The minimum time for which a transaction closure reserves its tables. Above this minimum, a reservation lasts four
/// times as long as the closure's slowest unreserved attempt.
const RESERVED_MIN: Duration = Duration::from_secs(1);
/// If a transaction closure outlasts its reservation of tables, the next reservation is twice as long. After this many
/// expired reservations the closure fails. It is then probably deadlocked: it waits for a commit, and that commit waits
/// for the reserved tables.
const EXPIRED_MAX: u32 = 4;

#[derive(Default)]
pub(crate) struct Retries {
    conflicts: usize,
    expired: u32,
    longest: Duration,
    /// The tables to reserve for the next attempt of the transaction closure, and for how long.
    pub reservation: Option<(TableScope, Duration)>,
    used: Option<TableScope>,
}

impl Retries {
    /// Records that an attempt of a transaction closure used the tables `used` and ended in a conflict. Returns whether
    /// to try the closure again.
    pub fn after_conflict(&mut self, took: Duration, used: TableScope) -> bool {
        self.conflicts += 1;
        match &self.reservation {
            Some((_, time)) => self.expired += u32::from(took >= *time),
            None => self.longest = self.longest.max(took),
        }
        let used = if self.conflicts < CONFLICTS_FOR_ALL { used } else { TableScope::All };
        let used = match self.used.take() {
            Some(earlier) => used.with(earlier),
            None => used,
        };
        if self.conflicts >= CONFLICTS_BEFORE_RESERVATION || self.longest >= SLOW_RUN {
            self.reservation = Some((used.clone(), RESERVED_MIN.max(4 * self.longest) * (1 << self.expired)));
        }
        self.used = Some(used);
        self.conflicts <= CONFLICTS_MAX && self.expired < EXPIRED_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds that are reserved after each run, until the closure fails. Each run takes so many milliseconds.
    fn reserved(runs: impl IntoIterator<Item = u64>) -> Vec<u64> {
        let mut retries = Retries::default();
        let after = |took| {
            let should_continue = retries.after_conflict(Duration::from_millis(took), TableScope::of(["a"]));
            should_continue.then(|| retries.reservation.as_ref().map_or(0, |(_, time)| time.as_secs()))
        };
        runs.into_iter().map_while(after).collect()
    }

    #[test]
    fn a_slow_closure_reserves_at_once_and_one_that_outlasts_its_reservations_fails() {
        assert_eq!(reserved([1; 4]), [0, 0, 1, 1]);
        assert_eq!(reserved([3000, 3000]), [12, 12]);
        assert_eq!(reserved([50, 1000, 2000, 4000, 8000, 1]), [1, 2, 4, 8]);
        assert_eq!(reserved([1; 100]).len(), CONFLICTS_MAX);
    }

    #[test]
    fn it_reserves_each_table_that_a_run_has_used() {
        let mut retries = Retries::default();
        for name in ["a", "b", "a"] {
            assert!(retries.after_conflict(Duration::ZERO, TableScope::of([name])));
        }
        assert_eq!(retries.reservation.as_ref().unwrap().0, TableScope::of(["a", "b"]));
        (3..CONFLICTS_FOR_ALL).for_each(|_| assert!(retries.after_conflict(Duration::ZERO, TableScope::of(["a"]))));
        assert_eq!(retries.reservation.unwrap().0, TableScope::All);
    }
}
