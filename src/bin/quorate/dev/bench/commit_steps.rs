//! Where the time of a commit goes, step by step. It is measured only with the feature `spans`.

#[cfg(not(feature = "spans"))]
use serde_json::Value;

#[cfg(feature = "spans")]
mod measured {
    use crate::dev::bench::timings::median;
    use quorate::spans::{STEPS, take};
    use serde_json::{Value, json};
    use std::time::Duration;

    /// The steps of all commits since [`CommitSteps::start`].
    pub struct CommitSteps(Vec<[Duration; STEPS.len()]>);

    impl CommitSteps {
        /// Discards what earlier commits have left.
        pub fn start() {
            take();
        }

        pub fn finish() -> CommitSteps {
            CommitSteps(take())
        }

        /// Median, mean and 99th percentile of each step, in microseconds.
        pub fn facts(&self) -> Value {
            let commits = &self.0;
            if commits.is_empty() {
                return Value::Null;
            }
            let round = |us: f64| (us * 10.0).round() / 10.0;
            let facts = |step: usize| {
                let mut times: Vec<f64> = commits.iter().map(|steps| steps[step].as_secs_f64() * 1e6).collect();
                times.sort_by(f64::total_cmp);
                let p99 = times.get(times.len() * 99 / 100).copied().unwrap_or_default();
                let mean = times.iter().sum::<f64>() / times.len() as f64;
                json!({ "p50": round(median(times.iter().copied())), "mean": round(mean), "p99": round(p99) })
            };
            STEPS.into_iter().enumerate().map(|(step, name)| (name.to_string(), facts(step))).collect()
        }
    }
}

#[cfg(feature = "spans")]
pub use measured::CommitSteps;

/// Without the feature there is nothing to measure.
#[cfg(not(feature = "spans"))]
pub struct CommitSteps;

#[cfg(not(feature = "spans"))]
impl CommitSteps {
    pub fn start() {}

    pub fn finish() -> CommitSteps {
        CommitSteps
    }

    pub fn facts(&self) -> Value {
        Value::Null
    }
}
