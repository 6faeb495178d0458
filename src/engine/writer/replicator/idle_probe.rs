//! Finds a dead, read-only or hung disk while no commit would. A probe is the scrub's check of the superblocks: it opens
//! them for writing and reads them past the page cache, and writes only if one is damaged.

use crate::base::lsn::Lsn;
use std::time::Duration;

/// The time from the last commit or probe to the next probe.
const PROBE_AFTER: Duration = Duration::from_secs(30);
/// A disk that has not answered a probe within this time counts as hung.
const ANSWER_MAX: Duration = Duration::from_secs(20);

#[derive(Default)]
pub struct IdleProbe {
    /// The end of the log at the last call.
    tail: Lsn,
    /// When the log last grew, or the last probe began.
    since: Duration,
    awaits_answers: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProbeStep {
    Wait,
    Begin,
    /// The slots that have not answered are hung.
    Judge,
}

impl IdleProbe {
    /// Returns what is to be done now, and the time until the next call is due.
    pub fn step(&mut self, tail: Lsn, now: Duration) -> (ProbeStep, Duration) {
        let step = if tail != self.tail {
            *self = IdleProbe { tail, since: now, awaits_answers: false };
            ProbeStep::Wait
        } else if now < self.due() {
            ProbeStep::Wait
        } else if std::mem::take(&mut self.awaits_answers) {
            ProbeStep::Judge
        } else {
            *self = IdleProbe { tail, since: now, awaits_answers: true };
            ProbeStep::Begin
        };
        (step, self.due().saturating_sub(now))
    }

    fn due(&self) -> Duration {
        self.since + if self.awaits_answers { ANSWER_MAX } else { PROBE_AFTER }
    }
}

#[cfg(test)]
mod tests {
    use super::ProbeStep::{Begin, Judge, Wait};
    use super::*;

    #[test]
    fn only_an_idle_volume_is_probed() {
        let mut probe = IdleProbe::default();
        for (tail, now, step, pause) in [
            (1, 0, Wait, 30),
            (2, 29, Wait, 30),
            (2, 58, Wait, 1),
            (2, 59, Begin, 20),
            (2, 60, Wait, 19),
            (2, 79, Judge, 10),
            (2, 89, Begin, 20),
            (3, 200, Wait, 30),
        ] {
            assert_eq!(probe.step(Lsn(tail), Duration::from_secs(now)), (step, Duration::from_secs(pause)), "{now}");
        }
    }
}
