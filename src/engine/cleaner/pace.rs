//! Decides how urgently the cleaner works, and how much commits may append until it has caught up.
//!
//! The log's size has a *bound*: 1.3 times the live data, plus some extra dead log (`LogSizes::reserve`), plus the log
//! that past states and the backup need. The nearer the log comes to its bound, the more the cleaner gets of the budget
//! that the *pacer* divides among all background work. At the bound, appends are throttled.

use crate::base::lsn::format;
use crate::engine::cleaner::liveness::LivenessSum;

/// Appends are throttled when the log exceeds the live data times this ratio, plus the extra dead log that
/// `LogSizes::reserve` allows.
const BOUND_PER_LIVE: (u64, u64) = (13, 10);
/// A number of bytes that commits may append, so large that the cleaner never delays them.
pub const UNLIMITED: i64 = i64::MAX / 2;
/// The maximum number of cleaned extents that can wait for a checkpoint to free them. Their total size is also limited
/// to about an eighth of the live data.
pub const CLEANED_MAX: u64 = 8;
/// The maximum number of cleaned ranges that wait for a checkpoint in a small volume, where the cleaner cleans less
/// than an extent at once. Other volumes use [`CLEANED_MAX`].
const CLEANED_MAX_SMALL: u64 = 4;
/// The lowest urgency (lag, from 0 to 1) that the cleaner reports to the pacer of background work.
const LAG_MIN: f64 = 0.25;
/// The lowest urgency that the cleaner reports while a caller waits for it. Otherwise [`LAG_MIN`] applies.
const LAG_MIN_AWAITED: f64 = 0.9;

/// The sizes, in bytes, that determine how large the log may grow before appends are throttled.
#[derive(Clone, Copy)]
pub struct LogSizes {
    /// The last estimate of how many bytes below the redo point are not freed, and how many are live. Both are 0 before
    /// the first estimate.
    pub estimate: LivenessSum,
    /// The number of bytes that are cleaned at once.
    pub unit: u64,
    /// The extra dead log that is allowed while commits are running: see [`allowance`](super::allowance::allowance).
    pub allowance: u64,
    /// The bytes of log that are appended between two checkpoints.
    pub checkpoint_bytes: u64,
}

impl LogSizes {
    /// The maximum number of cleaned ranges that may wait for a checkpoint to free them.
    pub fn cleaned_max(&self) -> u64 {
        if self.unit < format::EXTENT {
            CLEANED_MAX_SMALL
        } else {
            (self.estimate.live / self.unit / 8).clamp(2, CLEANED_MAX)
        }
    }

    /// The dead log that is allowed regardless of the live data: see [`Space::reserve`](crate::health::Space::reserve).
    pub fn reserve(&self) -> u64 {
        (self.cleaned_max() + 2) * self.unit + self.checkpoint_bytes + self.allowance
    }
}

/// The size of the log, which is compared with its bound.
#[derive(Clone, Copy, Default)]
pub struct LogUsage {
    /// The bytes of log that no manifest has freed. Freed log does not count, even if it still takes disk space because
    /// views need it.
    pub bytes: u64,
    /// The bytes of log that past states or the backup need. These bytes never cause appends to be throttled.
    pub needed_bytes: u64,
}

/// The inputs from which the cleaner's pace is decided.
pub struct PaceFacts {
    pub sizes: LogSizes,
    pub usage: LogUsage,
    /// A range is being cleaned, a cleaned range waits for a checkpoint, or the sampling of extents has fallen behind.
    pub is_under_way: bool,
    /// True if a caller is waiting for the cleaner to reclaim space or to re-encrypt, or if the cleaner is freeing
    /// damaged log.
    pub is_awaited: bool,
    /// The cleaner has recently had no space to relocate pages.
    pub is_low_on_space: bool,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub struct CleaningPace {
    /// The bytes that may be appended before appends are throttled. [`UNLIMITED`] if no cleaning is under way.
    pub credit: i64,
    /// How urgent cleaning is, for the pacer of background work. At 1 or more, the cleaner runs at full speed.
    pub lag: f64,
    /// True if the cleaner can afford to put off its work. For that, the log's remaining room before appends are
    /// throttled must exceed the most cleaned log that can be waiting for a checkpoint to free it.
    pub may_defer: bool,
    /// True if the cleaner can afford to skip log whose pages are about to be freed. For that, the log's remaining room
    /// before appends are throttled must exceed the amount that the cleaner cleans at once.
    pub may_spare: bool,
    /// The cleaner skips log whose pages are about to be freed anyway. This value says how urgent it is to free those
    /// pages. It reaches 1 shortly before the cleaner would have to relocate them.
    pub spared_lag: f64,
}

pub fn decide(facts: &PaceFacts) -> CleaningPace {
    let sizes = &facts.sizes;
    let live = sizes.estimate.live;
    let has_estimate = sizes.estimate.kept > 0;
    let bound = live / BOUND_PER_LIVE.1 * BOUND_PER_LIVE.0 + sizes.reserve() + facts.usage.needed_bytes;
    let margin = bound.saturating_sub(facts.usage.bytes);
    // The cleaner starts when the log is 1.2 times the live data. From there, the log can grow by about this many bytes
    // before appends are throttled.
    let initial_margin = sizes.reserve() - sizes.allowance + live / 10;
    let credit = if has_estimate && facts.is_under_way { margin as i64 } else { UNLIMITED };
    let lag_min = if facts.is_awaited { LAG_MIN_AWAITED } else { LAG_MIN };
    let spared_margin = margin.saturating_sub(sizes.unit);
    CleaningPace {
        credit,
        lag: if facts.is_low_on_space { 1.0 } else { lag_at(credit as f64, initial_margin).max(lag_min) },
        may_defer: margin > sizes.cleaned_max() * sizes.unit,
        may_spare: spared_margin > 0,
        spared_lag: if has_estimate {
            lag_at(spared_margin as f64, initial_margin - sizes.checkpoint_bytes)
        } else {
            0.0
        },
    }
}

/// Converts `margin`, the bytes by which the log can still grow before appends are throttled, into the cleaner's
/// urgency. The urgency is 0 while all of the `initial` margin is left, and 1 when a quarter of it is left.
fn lag_at(margin: f64, initial: u64) -> f64 {
    (1.0 - margin / initial as f64) / 0.75
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    type Change = fn(&mut PaceFacts);

    /// A volume with 100 MiB of live data. Its bound is 130 + 30 MiB, and cleaning starts 40 MiB below that.
    fn facts(log_mib: u64) -> PaceFacts {
        let estimate = LivenessSum { kept: 120 * MIB, live: 100 * MIB };
        PaceFacts {
            sizes: LogSizes { estimate, unit: 4 * MIB, allowance: 0, checkpoint_bytes: 6 * MIB },
            usage: LogUsage { bytes: log_mib * MIB, needed_bytes: 0 },
            is_under_way: true,
            is_awaited: false,
            is_low_on_space: false,
        }
    }

    #[test]
    fn the_pace_rises_as_the_log_nears_its_bound() {
        let plain: Change = |_| ();
        // The log's MiB and a change, then the credit in MiB, both lags in percent, `may_defer` and `may_spare`.
        let table: &[(&str, u64, Change, _)] = &[
            ("cleaning starts", 120, plain, (Some(40), 25, -8, true, true)),
            ("half way", 140, plain, (Some(20), 67, 71, true, true)),
            ("the queue no longer fits", 144, plain, (Some(16), 80, 86, false, true)),
            ("a quarter is left", 150, plain, (Some(10), 100, 110, false, true)),
            ("a unit is left", 156, plain, (Some(4), 120, 133, false, false)),
            ("beyond the bound", 500, plain, (Some(0), 133, 133, false, false)),
            ("nothing to wait for", 500, |f| f.is_under_way = false, (None, 25, 133, false, false)),
            ("no estimate", 500, |f| f.sizes.estimate = LivenessSum::default(), (None, 25, 0, false, false)),
            ("a caller waits", 120, |f| f.is_awaited = true, (Some(40), 90, -8, true, true)),
            ("low on space", 120, |f| f.is_low_on_space = true, (Some(40), 100, -8, true, true)),
            ("past states", 500, |f| f.usage.needed_bytes = 360 * MIB, (Some(20), 67, 71, true, true)),
            ("an allowance", 220, |f| f.sizes.allowance = 80 * MIB, (Some(20), 67, 71, true, true)),
        ];
        let percent = |lag: f64| (lag * 100.0).round() as i32;
        for (name, log_mib, change, want) in table {
            let mut facts = facts(*log_mib);
            change(&mut facts);
            let pace = decide(&facts);
            let credit = (pace.credit != UNLIMITED).then_some(pace.credit >> 20);
            assert_eq!(
                (credit, percent(pace.lag), percent(pace.spared_lag), pace.may_defer, pace.may_spare),
                *want,
                "{name}"
            );
        }
    }

    #[test]
    fn the_queue_of_cleaned_units_grows_with_the_live_data() {
        for (unit_mib, live_mib, want) in [(4, 100, 4), (64, 100, 2), (64, 2560, 5), (64, 1 << 20, 8)] {
            let estimate = LivenessSum { kept: 0, live: live_mib * MIB };
            assert_eq!(LogSizes { estimate, unit: unit_mib * MIB, ..facts(0).sizes }.cleaned_max(), want);
        }
    }
}
