//! Tells a replica's lag from samples. It has no clock of its own.
//!
//! A sample is the end of the writer's log at some moment. The lag is the time from that moment until the replica is seen
//! to have applied so much. The servers' own figures are of no use: they stand still when a replica is cut off.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The time between two samples.
pub const PERIOD: Duration = Duration::from_secs(1);
/// A measurement stands for this long. After it, all that is known is the age of the last sample that has arrived.
const VALID: Duration = PERIOD.saturating_mul(2);
/// The most samples that wait. Later ones are left out, which can only make the lag look longer.
const WAITING_MAX: usize = 256;

/// A place in a server's log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct LogPosition {
    /// 0 for PostgreSQL.
    pub file: u64,
    pub offset: u64,
}

#[derive(Default)]
pub struct LagGauge {
    waiting: VecDeque<(Instant, LogPosition)>,
    /// When the newest sample that has arrived was taken, and how long it took.
    arrived: Option<(Instant, Duration)>,
}

impl LagGauge {
    /// The writer's log ended at `position` at the time `taken`, or later.
    pub fn sample(&mut self, taken: Instant, position: LogPosition) {
        if self.waiting.len() < WAITING_MAX {
            self.waiting.push_back((taken, position));
        }
    }

    /// The replica is connected, and has applied all up to `position`.
    pub fn applied(&mut self, now: Instant, position: LogPosition) {
        while let Some(&(taken, _)) = self.waiting.front().filter(|(_, sampled)| *sampled <= position) {
            self.waiting.pop_front();
            self.arrived = Some((taken, now.saturating_duration_since(taken)));
        }
    }

    /// The replica has all commits up to this moment.
    pub fn replicated(&self) -> Option<Instant> {
        self.arrived.map(|(taken, _)| taken)
    }

    pub fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// None until a sample has arrived.
    pub fn at(&self, now: Instant) -> Option<Duration> {
        let (taken, took) = self.arrived?;
        let age = now.saturating_duration_since(taken);
        let waited = self.waiting.front().map(|(next, _)| now.saturating_duration_since(*next));
        Some(if age > VALID { age } else { took.max(waited.unwrap_or_default()) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_that_is_not_seen_to_follow_has_a_lag_that_grows() {
        // `w` is a sample of the writer, and `r` an answer of the replica, each with its time in ms and its position.
        type Steps = &'static [(char, u64, u64)];
        let table: [(&str, Steps, u64, Option<u64>); 10] = [
            ("never measured", &[('r', 1, 9)], 5, None),
            ("not caught up yet", &[('w', 0, 5), ('r', 1, 4)], 900, None),
            ("follows", &[('w', 0, 5), ('r', 1, 4), ('r', 3, 5)], 900, Some(3)),
            ("idle", &[('w', 0, 5), ('r', 1, 5), ('w', 1000, 5), ('r', 1002, 5)], 1900, Some(2)),
            ("a sample is late", &[('w', 0, 5), ('r', 1, 5), ('w', 1000, 6), ('r', 1001, 5)], 1400, Some(400)),
            ("cut off while idle", &[('w', 0, 5), ('r', 1, 5), ('w', 1000, 5)], 9000, Some(9000)),
            ("no writer", &[('w', 0, 5), ('r', 1, 5)], 9000, Some(9000)),
            ("only the writer is back", &[('w', 0, 5), ('r', 1, 5), ('w', 8000, 6)], 8001, Some(8001)),
            ("always behind", &[('w', 0, 5), ('w', 1000, 6), ('w', 2000, 7), ('r', 6000, 6)], 6000, Some(5000)),
            ("has caught up", &[('w', 0, 5), ('w', 1000, 6), ('w', 6000, 7), ('r', 6004, 8)], 6500, Some(4)),
        ];
        let start = Instant::now();
        let time = |ms| start + Duration::from_millis(ms);
        for (name, steps, now, lag) in table {
            let mut gauge = LagGauge::default();
            for &(who, ms, offset) in steps {
                let step = if who == 'w' { LagGauge::sample } else { LagGauge::applied };
                step(&mut gauge, time(ms), LogPosition { file: 0, offset });
            }
            assert_eq!(gauge.at(time(now)), lag.map(Duration::from_millis), "{name}");
        }
    }

    #[test]
    fn samples_beyond_the_bound_make_the_lag_no_shorter() {
        let start = Instant::now();
        let mut gauge = LagGauge::default();
        for second in 0..1000 {
            gauge.sample(start + PERIOD * second, LogPosition { file: second.into(), offset: 4 });
        }
        assert_eq!(gauge.waiting.len(), WAITING_MAX);
        let now = start + PERIOD * 1000;
        gauge.applied(now, LogPosition { file: 900, offset: 0 });
        assert!(gauge.at(now) >= Some(PERIOD * 100));
    }
}
