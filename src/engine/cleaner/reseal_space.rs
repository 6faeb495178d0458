//! Decides how much log a re-encryption is allowed to rewrite before it must free the originals, and how much free disk
//! space the re-encryption requires.

use crate::base::lsn::format::{EXTENT, FRAME};
use crate::engine::format::stripe::STRIPE;

/// The space that a slot needs for padding the log to the end of a frame, for a checkpoint, and for preallocation.
const OVERHEAD: u64 = 3 * FRAME;
/// Re-encryption rewrites log, and the old version stays on disk until it is freed. The cleaner must free the old
/// versions before they add up to this many bytes.
const UNFREED_MAX: u64 = 16 * EXTENT;
/// When re-encryption runs out of space, its error tells the user how much to free. That amount is the space needed to
/// rewrite the next range of log, plus this margin per slot.
const MARGIN: u64 = 8 * FRAME;

/// The remaining re-encryption work, in bytes per slot.
#[derive(Clone, Copy, Debug)]
pub struct ResealWork {
    /// The bytes of log that are encrypted with an old key and that the cleaner has not rewritten yet.
    pub left: u64,
    /// The most by which re-encryption can permanently increase a slot's size. The size increases if past states keep
    /// the old log, or if fragments become full copies.
    pub growth: u64,
    pub has_fragments: bool,
}

/// How fast re-encryption may proceed. The variants are ordered from slowest to fastest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ResealPace {
    Stop,
    /// Re-encryption proceeds in steps. Each step rewrites, frees and erasure codes this many bytes of log before the
    /// next begins.
    Steps(u64),
    AtOnce,
}

impl ResealWork {
    /// The smallest amount of log that can be freed.
    pub fn unit(&self) -> u64 {
        if self.has_fragments { STRIPE } else { FRAME }
    }

    /// The re-encryption pace for a slot that can grow by `free` bytes.
    pub fn pace(&self, free: u64) -> ResealPace {
        if free >= self.space_for(UNFREED_MAX) + EXTENT {
            return ResealPace::AtOnce;
        }
        let Some(spare) = free.checked_sub(self.space_for(self.unit())) else { return ResealPace::Stop };
        ResealPace::Steps(((spare / 4 / self.unit() + 1) * self.unit()).min(EXTENT))
    }

    /// The free space that a slot needs to finish re-encrypting. Only whole stripes are erasure coded, so one more
    /// stripe may be stored as copies later.
    pub fn space_to_ask_for(&self) -> u64 {
        self.space_for(self.unit()) + self.unit() + MARGIN + self.left / 32
    }

    /// The disk space that is needed to re-encrypt `step` bytes of log at once. Encryption overhead and block padding
    /// make rewritten records longer.
    fn space_for(&self, step: u64) -> u64 {
        let written = self.left.min(step) + self.growth;
        written + written / 8 + OVERHEAD
    }
}

#[cfg(test)]
mod tests {
    use super::ResealPace::{AtOnce, Steps, Stop};
    use super::*;

    #[test]
    fn the_free_space_decides_the_pace_and_the_space_that_is_asked_for_is_enough() {
        // In frames: left, growth, and room.
        for (left, growth, has_fragments, free, want) in [
            (80, 0, false, 4, Stop),
            (80, 0, false, 5, Steps(FRAME)),
            (80, 0, false, 45, Steps(11 * FRAME)),
            (80, 0, false, 160, AtOnce),
            (80, 80, false, 90, Stop),
            (80, 0, true, 11, Stop),
            (80, 0, true, 40, Steps(STRIPE)),
            (1, 0, true, 5, Steps(STRIPE)),
            (9000, 0, true, 1000, Steps(EXTENT)),
            (9000, 0, true, 1300, AtOnce),
        ] {
            let work = ResealWork { left: left * FRAME, growth: growth * FRAME, has_fragments };
            assert_eq!(work.pace(free * FRAME), want, "{work:?} {free}");
            assert!(work.pace(work.space_to_ask_for() - MARGIN - work.unit()) > Stop);
        }
    }
}
