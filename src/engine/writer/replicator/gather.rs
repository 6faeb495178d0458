//! Decides how long an open group gathers commits although the slots are idle.
//!
//! A *trip* is the time from sending a group until four slots have it. A program with many commits in flight sends a
//! burst after each acknowledgment. If the first commit of the burst went alone, all others would wait for its trip.
//!
//! Threads that each wait for their commit also come back in bursts, and would split into two groups that take turns.
//! Every commit would then take two trips. So on slow disks a group is *held* until the threads that were just
//! acknowledged are back.
//!
//! A group with only background work would also cost the next commit a trip, so it waits for that commit.

use crate::engine::writer::tickets::WaitCounts;
use std::time::Duration;

/// A group waits for more commits only if writing a group to four slots takes at least this long. On faster disks it is
/// better to write while the program makes its next commits.
const TRIP_MIN: Duration = Duration::from_micros(200);
/// The longest time for which a group is delayed to collect more commits.
const GATHER_MAX: Duration = Duration::from_millis(5);
/// If the last two groups together had this many MTRs, commits are arriving in a burst, and the next group waits for
/// more.
const BURST: u64 = 8;
/// A group waits for the next commits of threads that were just acknowledged only if writing a group takes at least
/// this long. On faster disks, waiting for the threads takes as long as a second write.
const HOLD_TRIP_MIN: Duration = Duration::from_micros(500);
/// A group may wait for threads to commit again. If too few do, the next groups are sent without waiting. This is the
/// maximum number of groups that skip the wait.
const SKIPPED_MAX: u32 = 128;
/// After a group with a commit, background work waits this long for the next commit.
const BACKGROUND_WAIT: Duration = Duration::from_millis(2);

#[derive(Default)]
pub struct Gathering {
    /// When the group that is being written was sent to the slots.
    sent: Option<Duration>,
    /// The mean time from sending a group until four slots have it.
    trip: Duration,
    /// The total number of MTRs at the times when the last two groups were sent.
    counts: [u64; 2],
    until: Duration,
    /// A running count of how often threads and async tasks have waited for a commit, as of the time when the last
    /// group was sent.
    waits: WaitCounts,
    /// The number of threads that waited for the last group.
    threads: u64,
    hold: Option<GatherDelay>,
    /// How many groups are sent without waiting for threads, after a group has waited for them in vain.
    skipped: u32,
    /// How many more groups are sent without waiting for further commits, because the last such wait was in vain.
    skips_left: u32,
    /// The last group that was sent contains a foreground commit.
    has_commits: bool,
    background_until: Duration,
}

struct GatherDelay {
    /// A running count of how often threads have waited for a commit, as of the start of this group's delay. The delay
    /// ends when the count has grown by the number of threads that waited for the previous group.
    from: u64,
    until: Duration,
}

impl Gathering {
    /// Records that a group is sent. `mtrs` is the total number of MTRs so far.
    pub fn sent(&mut self, now: Duration, mtrs: u64, waits: WaitCounts) {
        self.sent = Some(now);
        self.until = Duration::ZERO;
        self.counts = [self.counts[1], mtrs];
        self.hold = None;
        self.threads = waits.threads - self.waits.threads;
        self.waits = waits;
    }

    /// Records whether the group that is being sent contains a foreground commit.
    pub fn note_commits(&mut self, has_commits: bool) {
        self.has_commits = has_commits;
    }

    /// Before this time a group with only background work is sent only if a thread or a task waits for it.
    pub fn background_until(&self) -> Duration {
        self.background_until
    }

    /// Measures how long the last group took to reach four slots, and decides how long the open group waits for more
    /// commits. Call this when four slots are idle.
    pub fn idle(&mut self, now: Duration, mtrs: impl FnOnce() -> u64, waits: impl FnOnce() -> WaitCounts) {
        let Some(sent) = self.sent.take() else { return };
        self.background_until = if self.has_commits { now + BACKGROUND_WAIT } else { Duration::ZERO };
        self.trip = (self.trip * 7 + now.saturating_sub(sent).min(GATHER_MAX)) / 8;
        if self.trip >= TRIP_MIN && mtrs() - self.counts[0] >= BURST {
            self.until = now + self.trip;
        }
        if self.trip < HOLD_TRIP_MIN || self.threads == 0 {
            return;
        }
        let waits = waits();
        let all_threads = self.threads + waits.threads - self.waits.threads;
        // Delay the group only if more than one thread is committing. A count of two does not prove that: a single
        // thread is counted twice if it sends its second group before it begins to wait.
        if all_threads <= 2 {
            return;
        }
        match self.skips_left {
            0 => self.hold = Some(GatherDelay { from: waits.threads, until: now + self.trip / 2 }),
            _ => self.skips_left -= 1,
        }
    }

    /// Whether the open group is still being delayed, so that threads whose commits were just acknowledged can add
    /// their next commits. The delay ends as soon as an async task waits for a commit, because a task has no timer that
    /// would end the delay.
    #[inline]
    pub fn holds(&mut self, now: Duration, waits: impl FnOnce() -> WaitCounts) -> bool {
        let Some(hold) = &self.hold else { return false };
        let waits = waits();
        let returned = waits.threads - hold.from;
        if returned < self.threads && now < hold.until && waits.tasks == self.waits.tasks {
            return true;
        }
        let was_futile = 2 * returned < self.threads;
        self.skipped = if was_futile { (2 * self.skipped + 1).min(SKIPPED_MAX) } else { 0 };
        self.skips_left = self.skipped;
        self.hold = None;
        false
    }

    #[inline]
    pub fn holds_until(&self) -> Option<Duration> {
        self.hold.as_ref().map(|hold| hold.until)
    }

    /// Before this time a group is sent only if a thread or a task waits for it.
    pub fn until(&self) -> Duration {
        self.until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_bursts_on_slow_disks_gather_and_for_one_trip_at_most() {
        for (trip_us, mtrs, gathers_us) in
            [(1000, 64, 990..1001), (1000, 1, 0..1), (50, 64, 0..1), (90_000, 64, 4900..5001)]
        {
            let (mut gathering, mut now) = (Gathering::default(), Duration::ZERO);
            for group in 1..100 {
                gathering.sent(now, group * mtrs, WaitCounts::default());
                now += Duration::from_micros(trip_us);
                gathering.idle(now, || group * mtrs, WaitCounts::default);
            }
            assert!(gathers_us.contains(&gathering.until().saturating_sub(now).as_micros()), "{trip_us} {mtrs}");
        }
    }

    /// Runs threads that commit again `pause_us` after each acknowledgement, each a little later than the one before.
    /// Returns the mean time of a commit, in trips.
    fn trips_per_commit(threads: u64, trip_us: u64, pause_us: u64) -> f64 {
        let mut gathering = Gathering::default();
        let mut waits = WaitCounts::default();
        let mut returns: Vec<u64> = (0..threads).map(|thread| thread * (pause_us / threads + 10)).collect();
        // The times at which the commits of the open group and of the one in flight were made.
        let mut open = Vec::new();
        let mut in_flight: Vec<u64> = Vec::new();
        let mut done_at = 0;
        let mut waited = Vec::new();
        for us in (0..2000 * trip_us).step_by(10) {
            let now = Duration::from_micros(us);
            for _ in returns.extract_if(.., |at| *at <= us) {
                open.push(us);
                waits.threads += 1;
            }
            if us < done_at {
                continue;
            }
            for (number, made) in in_flight.drain(..).enumerate() {
                waited.push(us - made);
                returns.push(us + pause_us + 10 * (number as u64 + 1));
            }
            gathering.idle(now, || 0, || waits);
            if !gathering.holds(now, || waits) && !open.is_empty() {
                gathering.sent(now, 0, waits);
                in_flight = std::mem::take(&mut open);
                done_at = us + trip_us;
            }
        }
        waited.iter().sum::<u64>() as f64 / (waited.len() as u64 * trip_us) as f64
    }

    #[test]
    fn threads_share_one_trip_on_slow_disks_and_are_not_waited_for_in_vain() {
        for (threads, trip_us, pause_us, trips) in [
            (16, 1000, 0, 1.0..1.15),
            (3, 1000, 0, 1.0..1.05),
            (16, 400, 0, 1.5..2.0),
            (1, 1000, 0, 1.0..1.001),
            (16, 1000, 3700, 1.0..1.6),
        ] {
            let found = trips_per_commit(threads, trip_us, pause_us);
            assert!(
                trips.contains(&found),
                "{threads} threads, trips of {trip_us} µs, pauses of {pause_us} µs: {found}"
            );
        }
    }

    #[test]
    fn a_task_ends_a_hold() {
        let mut gathering = Gathering { trip: GATHER_MAX, ..Gathering::default() };
        let waits = WaitCounts { threads: 8, tasks: 0 };
        gathering.sent(Duration::ZERO, 0, waits);
        gathering.idle(GATHER_MAX, || 0, || waits);
        assert!(gathering.holds(GATHER_MAX, || waits));
        assert!(!gathering.holds(GATHER_MAX, || WaitCounts { tasks: 1, ..waits }));
    }
}
