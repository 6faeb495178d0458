//! A histogram of the times of commits.

use std::time::Duration;

/// The commits of a writer since it opened the volume. One commit at a time is timed, from its call to its
/// acknowledgement.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct CommitTimes {
    /// All commits.
    pub count: u64,
    /// The timed ones. Bucket `i` has those below 2<sup>i</sup> × 32 µs that no earlier one has, and the last one the rest.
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
