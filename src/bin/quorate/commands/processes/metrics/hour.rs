//! The last hour of measurements, for the charts of the status page. This module is pure: the caller supplies the time.

use quorate::{ConditionKind, Metrics};
use std::collections::VecDeque;
use std::time::Duration;

/// The time between two observations.
pub const STEP: Duration = Duration::from_secs(10);
pub const HOUR: Duration = Duration::from_secs(3600);
/// After a longer pause, such as a suspended machine, the time since the previous observation is a gap.
const PAUSE_MAX: Duration = Duration::from_secs(30);
const PERIODS_MAX: usize = (HOUR.as_secs() / STEP.as_secs()) as usize;

/// The values that are charted, in seconds and bytes. None means unknown, which is different from zero.
#[derive(Clone, Copy, Default, PartialEq, Debug)]
pub struct Gauges {
    pub commit_rate: Option<f64>,
    pub latency_mean: Option<f64>,
    /// An upper bound, taken from the writer's histogram.
    pub latency_p99: Option<f64>,
    pub backup_lag: Option<f64>,
    pub standby_lag: Option<f64>,
    pub replica_lag: Option<f64>,
    pub member_lag_bytes: Option<f64>,
    pub disk_bytes: Option<f64>,
    pub live_bytes: Option<f64>,
}

/// One writer's totals since it opened the volume.
#[derive(Clone)]
struct CommitTotals {
    epoch: u64,
    commits: f64,
    timed: f64,
    seconds: f64,
    /// Each bucket's limit in seconds, and the number of timed commits below it.
    buckets: Vec<(f64, f64)>,
}

/// The state of the volume at one moment.
#[derive(Clone, Default)]
pub struct Observation {
    pub gauges: Gauges,
    conditions: Vec<ConditionKind>,
    totals: Option<CommitTotals>,
}

impl Observation {
    /// `epoch` identifies the writer that supplied the metrics, if one did.
    pub fn of(metrics: &Metrics, epoch: Option<u64>) -> Observation {
        let get = |name: &str| metrics.get(name);
        let totals = epoch.and_then(|epoch| {
            Some(CommitTotals {
                epoch,
                commits: get("commits_total")?,
                timed: get("commit_seconds_count")?,
                seconds: get("commit_seconds_sum")?,
                buckets: metrics.commit_buckets(),
            })
        });
        let gauges = Gauges {
            backup_lag: get("backup_lag_seconds"),
            member_lag_bytes: get("member_lag_bytes").filter(|_| get("members") > Some(0.0)),
            disk_bytes: get("disk_bytes"),
            live_bytes: get("live_bytes"),
            ..Gauges::default()
        };
        let is_active = |kind: &ConditionKind| get(&format!("condition{{name=\"{}\"}}", kind.name())) > Some(0.0);
        Observation { gauges, conditions: ConditionKind::ALL.iter().copied().filter(is_active).collect(), totals }
    }
}

/// The time that one observation stands for. It starts where the previous period ends, unless there is a gap.
pub struct Period {
    pub start: Duration,
    pub end: Duration,
    pub gauges: Gauges,
    pub conditions: Vec<ConditionKind>,
}

/// At most `PERIODS_MAX` periods, oldest first.
#[derive(Default)]
pub struct LastHour {
    periods: VecDeque<Period>,
    totals: Option<CommitTotals>,
}

impl LastHour {
    /// `now` is read from a clock that cannot be set.
    pub fn record(&mut self, now: Duration, observation: Observation) {
        let Observation { mut gauges, conditions, totals } = observation;
        let previous = self.periods.back().map(|period| period.end);
        if previous >= Some(now) {
            return;
        }
        let start = previous.filter(|previous| now - *previous <= PAUSE_MAX);
        if let (Some(start), Some(before), Some(after)) = (start, &self.totals, &totals) {
            add_commits(&mut gauges, before, after, now - start);
        }
        self.totals = totals;
        if self.periods.len() == PERIODS_MAX {
            self.periods.pop_front();
        }
        self.periods.push_back(Period { start: start.unwrap_or(now), end: now, gauges, conditions });
    }

    pub fn periods(&self, now: Duration) -> Vec<&Period> {
        self.periods.iter().filter(|period| period.end + HOUR > now).collect()
    }
}

/// Leaves the values unknown after a change of writer, because the old writer's last commits were never counted.
fn add_commits(gauges: &mut Gauges, before: &CommitTotals, after: &CommitTotals, elapsed: Duration) {
    if before.epoch != after.epoch || after.commits < before.commits {
        return;
    }
    gauges.commit_rate = Some((after.commits - before.commits) / elapsed.as_secs_f64());
    let timed = after.timed - before.timed;
    let seconds = after.seconds - before.seconds;
    if timed > 0.0 {
        let bucket = after.buckets.iter().zip(&before.buckets).find(|(new, old)| new.1 - old.1 >= 0.99 * timed);
        gauges.latency_mean = Some(seconds / timed);
        // The last bucket has no limit, but no commit took longer than all of them together.
        gauges.latency_p99 = bucket.map(|(new, _)| new.0.min(seconds));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A writer whose fast commits take 0.25 s, and whose slow ones take 16 s.
    fn writer(epoch: u64, fast: u32, slow: u32) -> Observation {
        let all = fast + slow;
        let sum = f64::from(fast) / 4.0 + f64::from(slow) * 16.0;
        let bucket = |limit: &str, count: u32| (Some(("le".into(), limit.into())), count.into());
        let metrics = Metrics::from_iter([
            ("commits_total", "", vec![(None, all.into())]),
            ("commit_seconds_count", "", vec![(None, all.into())]),
            ("commit_seconds_sum", "", vec![(None, sum)]),
            ("commit_seconds_bucket", "", vec![bucket("0.5", fast), bucket("+Inf", all)]),
        ]);
        Observation::of(&metrics, Some(epoch))
    }

    #[test]
    fn commits_are_only_measured_between_consecutive_answers_of_one_writer() {
        let steps = [
            ("first answer", 0, writer(1, 50, 0), 0, [None; 3]),
            ("load", 10, writer(1, 150, 0), 0, [Some(10.0), Some(0.25), Some(0.5)]),
            ("idle", 20, writer(1, 150, 0), 10, [Some(0.0), None, None]),
            ("beyond the last limit", 40, writer(1, 150, 1), 20, [Some(0.05), Some(16.0), Some(16.0)]),
            ("failover", 50, writer(2, 900, 1), 40, [None; 3]),
            ("recreated volume", 60, writer(2, 5, 0), 50, [None; 3]),
            ("no answer", 70, Observation::default(), 60, [None; 3]),
            ("answer again", 80, writer(2, 20, 0), 70, [None; 3]),
            ("suspended", 111, writer(2, 30, 0), 111, [None; 3]),
            ("clock stands still", 111, writer(2, 40, 0), 111, [None; 3]),
            ("clock runs backward", 5, writer(2, 40, 0), 111, [None; 3]),
            ("load again", 121, writer(2, 50, 0), 111, [Some(2.0), Some(0.25), Some(0.5)]),
        ];
        let mut hour = LastHour::default();
        for (name, now, observation, expected_start, expected) in steps {
            hour.record(Duration::from_secs(now), observation);
            let Period { start, gauges, .. } = hour.periods.back().unwrap();
            assert_eq!(start.as_secs(), expected_start, "{name}");
            assert_eq!([gauges.commit_rate, gauges.latency_mean, gauges.latency_p99], expected, "{name}");
        }
    }

    #[test]
    fn missing_metrics_are_unknown() {
        let values = [("members", 0.0), ("member_lag_bytes", 0.0), ("disk_bytes", 7.0)];
        let metrics = Metrics::from_iter(values.map(|(name, value)| (name, "", vec![(None, value)])));
        let conditions = Metrics::of_conditions(&[quorate::Condition::new(ConditionKind::DiskFull, "")]);
        let observation = Observation::of(&metrics.or(conditions), None);
        assert_eq!(observation.gauges, Gauges { disk_bytes: Some(7.0), ..Gauges::default() });
        assert_eq!(observation.conditions, [ConditionKind::DiskFull]);
        assert_eq!(Observation::of(&Metrics::of_unreadable_volume(), None).gauges, Gauges::default());
    }

    #[test]
    fn only_one_hour_is_kept() {
        let mut hour = LastHour::default();
        (0..=1000).for_each(|step| hour.record(STEP * step, Observation::default()));
        assert_eq!(hour.periods.len(), PERIODS_MAX);
        assert_eq!([1000, 1180, 1360].map(|step| hour.periods(STEP * step).len()), [360, 180, 0]);
    }
}
