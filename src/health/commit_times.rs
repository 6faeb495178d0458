//! A histogram of the times of commits.

use std::time::Duration;

/// Commit statistics of a writer since it opened the volume. One commit at a time is timed, from its call to its
/// acknowledgement.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct CommitTimes {
    /// All commits.
    pub count: u64,
    /// A latency histogram of the timed commits. Bucket `i` counts those below 2<sup>i</sup> × 32 µs that are not in an
    /// earlier bucket, and the last bucket counts the rest.
    pub buckets: [u64; 20],
    /// The sum of their times.
    pub sum: Duration,
}

impl CommitTimes {
    pub(crate) fn add(&mut self, time: Duration) {
        let bucket = (time.as_micros() / 32).checked_ilog2().map_or(0, |log| log as usize + 1);
        self.buckets[bucket.min(self.buckets.len() - 1)] += 1;
        self.sum += time;
    }
}
