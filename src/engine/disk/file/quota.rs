//! Keeps the log from exhausting a btrfs quota. On btrfs, even a write to allocated space needs free quota for
//! metadata, so a log that allocated the whole quota could not be written.

use std::sync::atomic::{AtomicBool, Ordering};

/// The bytes of the disk quota that ordinary commits must leave unused.
const COMMIT_MARGIN: u64 = 16 << 20;
/// The bytes of the disk quota that must stay unused even by log writes whose purpose is to free space.
const FREEING_MARGIN: u64 = 8 << 20;
/// If less disk quota than this is left, something other than the log has used up the quota's safety margin.
const INTACT_MIN: u64 = 7 << 20;

/// How much disk quota must be unused to guarantee that a slot can allocate `len` bytes. This allows for the other slot
/// on the same disk allocating `len` bytes too.
pub fn enough_for(len: u64) -> u64 {
    2 * len + COMMIT_MARGIN
}

#[derive(Default)]
pub struct QuotaMargin {
    /// True while the disk quota still has the safety margin that log writes must leave unused. Once the margin is
    /// gone, log writes that free space may use all remaining quota, because otherwise nothing could be deleted.
    is_intact: AtomicBool,
}

impl QuotaMargin {
    /// Whether the log may allocate `len` bytes when `left` bytes of the disk quota remain.
    pub fn allows(&self, len: u64, left: u64, frees_space: bool) -> bool {
        let is_enough = left >= enough_for(len);
        let is_intact = is_enough || left >= INTACT_MIN && self.is_intact.load(Ordering::Relaxed);
        self.is_intact.store(is_intact, Ordering::Relaxed);
        is_enough || frees_space && (!is_intact || left >= 2 * len + FREEING_MARGIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_that_frees_space_leaves_the_margin_only_while_it_is_intact() {
        let margin = QuotaMargin::default();
        for (step, left_mib, commits, frees) in [
            ("opened near the quota", 8, false, true),
            ("enough is left", 18, true, true),
            ("commits stop", 17, false, true),
            ("the last allocation", 10, false, true),
            ("only the margin is left", 9, false, false),
            ("metadata has grown", 7, false, false),
            ("another program has used the margin", 0, false, true),
            ("some space was freed", 8, false, true),
        ] {
            let allowed = [false, true].map(|frees_space| margin.allows(1 << 20, left_mib << 20, frees_space));
            assert_eq!(allowed, [commits, frees], "{step}");
        }
    }
}
