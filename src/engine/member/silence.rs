//! Decides when a writer that is still alive counts as silent: stopped, hung, or dumping core.

use crate::base::bugs::seeded_bug;
use std::time::Duration;

/// A writer is silent once this many consecutive pings are unanswered.
const PINGS: u32 = 3;
/// After a failover from a writer that stopped answering, the timeout for answers is doubled for this long, so that an
/// overloaded machine does not keep failing over.
const DOUBLED_FOR: Duration = Duration::from_secs(600);
pub(super) const DOUBLED_MAX: Duration = Duration::from_secs(10);

pub(super) struct Silence {
    usual: Duration,
    /// The longer timeout that applies after a failover from a writer that stopped answering.
    doubled: Duration,
    /// Until this time, a member waits longer for the writer to answer: it uses the timeout `doubled` instead of
    /// `usual`.
    doubled_until: Duration,
    pub next_turn: Duration,
    unanswered: u32,
}

impl Silence {
    pub fn new(usual: Duration) -> Silence {
        Silence {
            usual,
            doubled: Duration::ZERO,
            doubled_until: Duration::ZERO,
            next_turn: Duration::ZERO,
            unanswered: 0,
        }
    }

    fn limit(&self, now: Duration) -> Duration {
        if now < self.doubled_until { self.doubled } else { self.usual }
    }

    /// Resets the count of unanswered pings, because the writer has answered or is a new one.
    pub fn heard(&mut self) {
        self.unanswered = 0;
    }

    /// Records that one interval between pings has passed. Unless the VDL has advanced (`has_moved`), the caller then
    /// pings the writer.
    pub fn turn(&mut self, now: Duration, has_moved: bool) {
        let interval = self.limit(now) / PINGS;
        // Do not count a ping as missed if this process itself ran late: the writer may have been stalled too.
        let is_late = now > self.next_turn + interval / 2;
        seeded_bug!(LateTurnCounts: is_late = false);
        self.unanswered = if has_moved { 0 } else { self.unanswered.saturating_add(u32::from(!is_late)) };
        self.next_turn = now + interval;
    }

    pub fn is_silent(&self) -> bool {
        self.unanswered > PINGS
    }

    /// Records that the writer was replaced, and doubles the timeout if that writer had stopped answering. Here a
    /// single missed ping counts as having stopped, because another failover candidate may have taken over before this
    /// member missed more.
    pub fn replaced(&mut self, now: Duration) {
        if std::mem::take(&mut self.unanswered) > 1 {
            self.doubled = (self.limit(now) * 2).min(DOUBLED_MAX).max(self.usual);
            self.doubled_until = now + DOUBLED_FOR;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The milliseconds until the writer is silent, if each turn is `late`.
    fn until_silent(silence: &mut Silence, from: Duration, late: u64) -> Option<u128> {
        silence.next_turn = from;
        (0..50).find_map(|_| {
            let now = silence.next_turn + Duration::from_millis(late);
            silence.turn(now, false);
            silence.is_silent().then(|| (now - from).as_millis())
        })
    }

    #[test]
    fn only_punctual_turns_count_and_each_fail_over_doubles_the_limit_for_a_while() {
        let mut silence = Silence::new(Duration::from_millis(300));
        assert_eq!(until_silent(&mut silence, Duration::ZERO, 60_000), None);
        for (minute, want) in [(1, 300), (2, 600), (3, 1200), (14, 300)] {
            let now = Duration::from_secs(60 * minute);
            assert_eq!(until_silent(&mut silence, now, 0), Some(want));
            silence.replaced(now);
        }
    }

    crate::base::bugs::noticed! {
        LateTurnCounts by only_punctual_turns_count_and_each_fail_over_doubles_the_limit_for_a_while
    }
}
