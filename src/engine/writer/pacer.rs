//! One budget for all background work: merges, freeing, cleaning, checkpoints and zeroing.
//!
//! There is only one log, so a commit waits for everything that was appended before it. While commits are made,
//! background work therefore appends only in proportion to them, and in small steps. Each step is written together with
//! the next commit. Zeroing takes time on the same disks, so a byte of zeros costs as much budget as a byte of log.
//!
//! Each kind of work states its *lag*: 0 if it has plenty of time, and 1 shortly before commits would have to wait for
//! it. The higher its lag, the more bytes the work gets for each committed byte. It thus settles at the pace that keeps
//! up, without having to know that pace. With a lag of 1, or without commits, it runs at full speed.

use crate::base::locks::Mutex;
use crate::base::lsn::{Lsn, format};
use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Background work runs at full speed once this time has passed since the last commit, and that commit is durable.
const QUIET: Duration = Duration::from_millis(5);
/// Background work that has used up its budget asks the pacer again after this time.
pub(crate) const PAUSE: Duration = Duration::from_millis(1);
/// The urgency (lag) of background work that no commit waits for. Such work frees pages, merges sorted runs, or merges
/// a journal while commits bypass the write buffer. If this pace is too slow to keep the store's debt within its limit,
/// commits do the remaining work themselves.
pub(crate) const LAG_WITHOUT_DEADLINE: f64 = 0.6;
/// The minimum and maximum bytes that background work appends in one step. A smaller step would log mostly its own
/// bookkeeping.
const STEP_MIN: f64 = (16 << 10) as f64;
const STEP_MAX: f64 = (128 << 10) as f64;
/// Each committed byte adds to the budget for background work. The unused budget is capped at this many bytes, which
/// prevents a burst of background work after a period without any.
const SAVED_MAX: f64 = (32 << 10) as f64;
/// The budget for background work grows by at least this many bytes per second, because the disks are idle when commits
/// are rare.
const RATE_MIN: f64 = 4e6;
/// The bytes of background work allowed per committed byte: for the least urgent work (lag 0), and the most urgent.
const SHARE_MIN: f64 = 0.25;
const SHARE_MAX: f64 = 16.0;

thread_local! {
    static IS_BACKGROUND_THREAD: Cell<bool> = const { Cell::new(false) };
}

/// Marks this thread's commits as background work. Such commits add nothing to the budget for background work, and no
/// log write is delayed for them.
pub(crate) fn mark_background_thread() {
    IS_BACKGROUND_THREAD.set(true);
}

#[inline]
pub(crate) fn is_background_thread() -> bool {
    IS_BACKGROUND_THREAD.get()
}

/// How much background work may append now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Pace {
    FullSpeed,
    /// Background work may append about this many bytes.
    Step(usize),
    /// Background work may append nothing now, and asks again after [`PAUSE`].
    Wait,
}

impl Pace {
    /// The bytes that background work may append at once now. `usual` is the amount that it appends at full speed.
    pub fn limit(self, usual: usize) -> usize {
        match self {
            Pace::FullSpeed => usual,
            Pace::Step(bytes) => bytes.min(usual),
            Pace::Wait => 0,
        }
    }
}

fn share(lag: f64) -> f64 {
    SHARE_MIN * (SHARE_MAX / SHARE_MIN).powf(lag.clamp(0.0, 1.0))
}

/// The budget for background work. Committed bytes add to it, and background work uses it up. This type uses no clock
/// or I/O.
#[derive(Default)]
struct Budget {
    /// The remaining budget for background work. It is negative after a step that exceeded the budget.
    left: f64,
    /// The total of committed bytes, and the time, at the last call of [`Budget::earn`].
    committed: u64,
    at: Duration,
}

impl Budget {
    fn earn(&mut self, committed: u64, now: Duration) {
        let by_commits = committed.saturating_sub(self.committed) as f64;
        let by_time = now.saturating_sub(self.at).min(QUIET).as_secs_f64() * RATE_MIN;
        let earned = by_commits.max(by_time);
        self.left = (self.left + earned).min(SAVED_MAX.max(earned));
        self.committed = self.committed.max(committed);
        self.at = self.at.max(now);
    }

    fn pace(&self, lag: f64) -> Pace {
        // The more urgent the background work is, the more bytes it may append for the same budget. Urgent work
        // therefore reaches the minimum step size sooner.
        let bytes = self.left * share(lag);
        if bytes < STEP_MIN { Pace::Wait } else { Pace::Step(bytes.min(STEP_MAX) as usize) }
    }

    fn spend(&mut self, bytes: u64, lag: f64) {
        self.left = (self.left - bytes as f64 / share(lag)).max(-SAVED_MAX);
    }
}

#[derive(Default)]
pub(crate) struct Pacer {
    /// The end and the time of the last foreground commit.
    commit_end: AtomicU64,
    commit_us: AtomicU64,
    /// The bytes of all foreground commits, including the padding before them.
    committed: AtomicU64,
    budget: Mutex<Budget>,
}

impl Pacer {
    /// Records a commit for the pacing of background work. Commits of background threads are ignored.
    #[inline]
    pub fn note_commit(&self, begin: Lsn, end: Lsn, now: Duration) {
        if is_background_thread() {
            return;
        }
        let before = self.commit_end.fetch_max(end.0, Ordering::SeqCst);
        let padding = begin.0.saturating_sub(before).min(format::BLOCK_MIN);
        self.committed.fetch_add(end - begin + padding, Ordering::Relaxed);
        self.commit_us.store(now.as_micros() as u64, Ordering::Relaxed);
    }

    /// The end of the last foreground commit. The log above it holds only background work.
    #[inline]
    pub fn commit_end(&self) -> Lsn {
        Lsn(self.commit_end.load(Ordering::SeqCst))
    }

    pub fn pace(&self, lag: f64, vdl: Lsn, now: Duration) -> Pace {
        let end = self.commit_end();
        let is_recent = now < Duration::from_micros(self.commit_us.load(Ordering::Relaxed)) + QUIET;
        if lag >= 1.0 || end.is_none() || end <= vdl && !is_recent {
            return Pace::FullSpeed;
        }
        let mut budget = self.budget.lock();
        budget.earn(self.committed.load(Ordering::Relaxed), now);
        budget.pace(lag)
    }

    /// Charges the budget for the `bytes` that background work with the urgency `lag` has appended in a [`Pace::Step`].
    pub fn spend(&self, bytes: u64, lag: f64) {
        self.budget.lock().spend(bytes, lag);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn work_runs_at_full_speed_only_if_it_is_late_or_no_commit_waits() {
        let pacer = Pacer::default();
        assert_eq!(pacer.pace(0.0, Lsn(0), MS), Pace::FullSpeed);
        pacer.note_commit(Lsn(100), Lsn(200), 10 * MS);
        // The lag, VDL, the milliseconds, and whether that gives full speed.
        for row in [(0.9, 200, 11, false), (1.0, 100, 11, true), (0.0, 200, 15, true), (0.0, 100, 900, false)] {
            assert_eq!(pacer.pace(row.0, Lsn(row.1), row.2 * MS) == Pace::FullSpeed, row.3, "{row:?}");
        }
        let in_background = || {
            mark_background_thread();
            pacer.note_commit(Lsn(200), Lsn(300), 901 * MS);
        };
        std::thread::scope(|scope| drop(scope.spawn(in_background)));
        assert_eq!(pacer.pace(0.0, Lsn(200), 901 * MS), Pace::FullSpeed);
    }

    /// Two kinds of work share the budget. Each has to do so many bytes for each committed one, and lags by 1 if 8 MB
    /// are left.
    #[test]
    fn each_kind_of_work_settles_at_the_pace_that_it_needs() {
        for (commit, needs) in [(12_000, [1.0, 0.5]), (4096, [0.1, 6.0]), (30_000, [2.0, 2.0])] {
            let mut budget = Budget::default();
            let mut undone = [0.0; 2];
            let mut largest = 0;
            for number in 1..20_000 {
                budget.earn(number * commit, number as u32 * MS);
                let mut appended = 0;
                for kind in [number as usize % 2, 1 - number as usize % 2] {
                    undone[kind] += needs[kind] * commit as f64;
                    let lag = undone[kind] / 8e6;
                    assert!(lag < 1.0, "{commit} {needs:?}");
                    let bytes = budget.pace(lag).limit(undone[kind] as usize);
                    budget.spend(bytes as u64, lag);
                    undone[kind] -= bytes as f64;
                    appended += bytes;
                }
                largest = largest.max(appended);
            }
            let mean = (needs[0] + needs[1]) * commit as f64;
            assert!(largest as f64 <= 3.0 * mean + STEP_MIN, "{commit} {needs:?}: {largest}");
        }
    }
}
