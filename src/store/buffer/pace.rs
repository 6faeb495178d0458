//! Pure rules for the size of journals, for when a commit waits, and for when a merge starts.

use crate::store::buffer::index::OVERHEAD;
use crate::store::catalog::journals::JournalSize;
use std::time::Duration;

/// A journal is closed once the log has grown by this many bytes since its creation, or by twice the journal's size
/// limit if that is more. Reading the journal reads all of that log.
const LOG_MAX: u64 = 64 << 20;
/// A journal is merged after this time without a commit.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(1);
/// A journal is merged at this age even under load, because the long values that it replaces take space until then.
pub(crate) const AGE_MAX: Duration = Duration::from_secs(60);
/// The size of the largest commit that can go to a journal. A larger one changes the trees directly. An MTR can hold
/// twice this size.
pub(crate) const COMMIT_MAX: u32 = 4 << 20;
/// The share of a journal that commits may fill before the merge of the previous journal has made any progress.
const HEAD_START: f64 = 0.3;
/// On a full volume, the store gains space by rewriting leaves without their removed keys. Once started, it continues
/// until this many bytes are free. Such rewriting gains space at once, whereas a merge first costs space.
pub(crate) const SPACE_AFTER_SHRINKING: u64 = 16 << 20;
/// The maximum bytes of entries that one merge step moves to or from sorted runs. Later commits must wait until the
/// step is written to the log.
const RUN_STEP_BYTES: usize = 256 << 10;

/// The limits of one journal, given the `memory` for the buffers of two journals.
pub(crate) fn limits(memory: u64) -> JournalSize {
    let one = memory / 2;
    let entries = (one / 160).min(JournalSize::MAX.entries.into());
    let bytes = (one - entries * OVERHEAD as u64).min(JournalSize::MAX.bytes.into());
    JournalSize { entries: entries as u32, bytes: bytes as u32 }
}

/// The largest commit that goes to a journal.
pub(crate) fn commit_max(limits: JournalSize) -> JournalSize {
    JournalSize { entries: limits.entries / 4, bytes: (limits.bytes / 4).min(COMMIT_MAX) }
}

/// The bytes of entries that a merge step moves to or from sorted runs.
pub(crate) fn run_step_bytes(limits: JournalSize) -> usize {
    if limits.entries == 0 { RUN_STEP_BYTES } else { (limits.bytes as usize / 4).clamp(1, RUN_STEP_BYTES) }
}

/// How full a journal is, as a fraction of its size limits.
pub(crate) fn fill(size: JournalSize, limits: JournalSize) -> f64 {
    let share = |used: u32, limit: u32| f64::from(used) / f64::from(limit.max(1));
    share(size.entries, limits.entries).max(share(size.bytes, limits.bytes))
}

/// Whether a commit must wait for the merge. `fill` is the used share of the open journal, and `unmerged` is the
/// merge's remaining work as a share of a full journal. The rule makes the open journal fill up just as the merge ends,
/// so no commit waits for a whole merge.
pub(crate) fn must_wait(fill: f64, unmerged: f64) -> bool {
    unmerged > 0.0 && fill > 1.0 - (1.0 - HEAD_START) * unmerged.min(1.0)
}

/// How far a journal's merge lags behind the commits. `merged` is the fraction of the merge that is done, and `used` is
/// how close the next journal is to being closed, as a fraction. The result reaches 1 shortly before commits [must
/// wait](must_wait).
pub(crate) fn merge_lag(used: f64, merged: f64) -> f64 {
    (used - (1.0 - HEAD_START) * merged) / (0.8 * HEAD_START)
}

/// How close a journal is to being closed, as a fraction: the highest of its size, the log written since its creation,
/// and its age, each relative to its limit.
pub(crate) fn life_used(size: JournalSize, limits: JournalSize, log: u64, age: Duration) -> f64 {
    fill(size, limits).max(log as f64 / log_max(limits) as f64).max(age.div_duration_f64(AGE_MAX))
}

fn log_max(limits: JournalSize) -> u64 {
    LOG_MAX.max(2 * u64::from(limits.bytes))
}

/// Whether a journal has cost readers more work than merging it would. For example, if a table is used as a queue, each
/// read must skip the keys that the journal removes. A merge costs about as much as four reads of each entry.
pub(crate) fn is_wasteful(size: JournalSize, wasted: u64) -> bool {
    wasted > 20_000 + 4 * u64::from(size.entries)
}

/// Whether a journal should be merged although it is not full. `wasted` is the work that it has cost readers.
pub(crate) fn should_end(size: JournalSize, limits: JournalSize, log: u64, wasted: u64) -> bool {
    log > log_max(limits) || is_wasteful(size, wasted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_full_buffers_take_no_more_than_their_memory() {
        for memory in [0, 1000, 256 << 10, 64 << 20, u64::MAX] {
            let limits = limits(memory);
            assert!(limits.fits(JournalSize::MAX));
            assert!(2 * (u64::from(limits.bytes) + u64::from(limits.entries) * OVERHEAD as u64) <= memory);
        }
    }

    #[test]
    fn commits_keep_step_with_the_merge() {
        let rows = [
            (0.99, 0.0, false),
            (0.29, 1.0, false),
            (0.31, 1.0, true),
            (0.29, 2.0, false),
            (0.64, 0.5, false),
            (0.66, 0.5, true),
            (0.9, 0.01, false),
        ];
        for (fill, unmerged, waits) in rows {
            assert_eq!(must_wait(fill, unmerged), waits, "{fill} {unmerged}");
            assert!(!waits || merge_lag(fill, 1.0 - unmerged) > 1.0, "the merge runs at full speed by then");
        }
    }

    #[test]
    fn a_journal_ends_early_after_much_log_or_much_wasted_work() {
        let size = JournalSize { entries: 1000, bytes: 100_000 };
        for (log, wasted, ends) in [(0, 0, false), (LOG_MAX, 24_000, false), (LOG_MAX + 1, 0, true), (0, 24_001, true)]
        {
            assert_eq!(should_end(size, limits(64 << 20), log, wasted), ends, "{log} {wasted}");
        }
    }
}
