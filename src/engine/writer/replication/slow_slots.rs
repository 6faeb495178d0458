//! Appends wait briefly for slots that are slow but make progress. Otherwise the ring would drop log that those slots
//! still need, and a large import would leave gaps to repair on healthy disks.

use crate::base::locks::Mutex;
use crate::base::lsn::{Lsn, format};
use crate::engine::log::ring;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The maximum total time for which appends wait for a slow slot to write one frame. A slot that hangs delays appends
/// only once. A slot that writes less than 20 MiB a second falls behind.
const WAIT_MAX: Duration = Duration::from_millis(50);

/// The slot that is furthest behind, and how long appends have waited for it.
pub struct SlowSlots {
    /// The start of the frame that the slowest slot writes next.
    frame: AtomicU64,
    /// The last frame that a slow slot was still writing when appends had to wait for it, and the time at which that
    /// wait began.
    waited: Mutex<(u64, Duration)>,
}

impl SlowSlots {
    pub fn new() -> SlowSlots {
        SlowSlots { frame: AtomicU64::new(u64::MAX), waited: Mutex::new((u64::MAX, Duration::ZERO)) }
    }

    /// Sets the lowest address that a slot has yet to write, or `Lsn::MAX` if no slot has anything left.
    pub fn set(&self, lowest: Lsn) {
        self.frame.store(lowest.floor(format::FRAME).0, Ordering::Relaxed);
    }

    /// Whether an append up to `end` has to wait for the slowest slot. That slot is still writing one frame from the
    /// ring. The append must wait if it comes within one frame of overwriting that data.
    pub fn must_wait(&self, end: Lsn, now: Duration) -> bool {
        let frame = self.frame.load(Ordering::Relaxed);
        if end.0 < frame.saturating_add(ring::SPAN - format::FRAME) {
            return false;
        }
        let mut waited = self.waited.lock();
        if waited.0 != frame {
            *waited = (frame, now);
        }
        now < waited.1 + WAIT_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_that_gets_on_is_waited_for_and_one_that_hangs_only_once() {
        let (slow, mut now) = (SlowSlots::new(), Duration::from_secs(1));
        let full = Lsn(ring::SPAN);
        assert!(!slow.must_wait(full, now), "no slot lacks anything");
        slow.set(Lsn(4096));
        assert!(!slow.must_wait(Lsn(ring::SPAN / 2), now), "the ring has room");
        for frame in 0..100 {
            slow.set(Lsn(frame * format::FRAME + 4096));
            assert!(slow.must_wait(full + frame * format::FRAME, now), "frame {frame}");
            now += WAIT_MAX - Duration::from_millis(1);
            assert!(slow.must_wait(full + frame * format::FRAME, now), "frame {frame}");
        }
        now += WAIT_MAX;
        for _ in 0..2 {
            assert!(!slow.must_wait(full + 99 * format::FRAME, now), "it hangs");
        }
    }
}
