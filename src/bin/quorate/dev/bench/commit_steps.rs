//! The times of a commit's steps. They are measured only with the feature `spans`.

use crate::dev::statistics::{median, quantile};
use serde_json::{Value, json};

/// The steps of all commits since [`CommitSteps::start`]: the name of each, and its microseconds in each commit.
pub struct CommitSteps(Vec<(&'static str, Vec<f64>)>);

impl CommitSteps {
    /// Discards what earlier commits have left.
    pub fn start() {
        CommitSteps::finish();
    }

    #[cfg(feature = "spans")]
    pub fn finish() -> CommitSteps {
        let commits = quorate::spans::take();
        let times = |step: usize| commits.iter().map(|steps| steps[step].as_secs_f64() * 1e6).collect();
        CommitSteps(quorate::spans::STEPS.into_iter().enumerate().map(|(step, name)| (name, times(step))).collect())
    }

    #[cfg(not(feature = "spans"))]
    pub fn finish() -> CommitSteps {
        CommitSteps(Vec::new())
    }

    /// Median, mean and 99th percentile of each step, in microseconds.
    pub fn facts(&self) -> Value {
        if self.0.iter().all(|(_, times)| times.is_empty()) {
            return Value::Null;
        }
        let round = |us: f64| (us * 10.0).round() / 10.0;
        let facts = |times: &[f64]| {
            let p50 = median(times.iter().copied());
            let mean = times.iter().sum::<f64>() / times.len() as f64;
            let p99 = quantile(times.iter().copied(), 0.99);
            json!({ "p50": round(p50), "mean": round(mean), "p99": round(p99) })
        };
        self.0.iter().map(|(name, times)| (name.to_string(), facts(times))).collect()
    }
}
