//! Exponential back-off: the pauses between attempts, without a clock or jitter.

use std::time::Duration;

/// Pauses that begin with `first`, and then double up to `pause_max`.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    first: Duration,
    pause_max: Duration,
    last: Option<Duration>,
}

impl Backoff {
    /// The first pause is `first`, even if that is more than `pause_max`.
    pub const fn new(first: Duration, pause_max: Duration) -> Backoff {
        Backoff { first, pause_max, last: None }
    }

    /// Returns the next pause, and doubles the one after it.
    pub fn advance(&mut self) -> Duration {
        *self.last.insert(self.peek())
    }

    /// The pause that `advance` would return.
    pub fn peek(&self) -> Duration {
        self.last.map_or(self.first, |last| last.saturating_mul(2).min(self.pause_max))
    }

    /// The pause that `advance` returned last. It is zero at the start and after a reset.
    pub fn last(&self) -> Duration {
        self.last.unwrap_or_default()
    }

    /// The pause after `count` earlier ones, for a caller that counts its failures.
    pub fn after(&self, count: u32) -> Duration {
        match count {
            0 => self.first,
            _ => self.first.saturating_mul(2u32.saturating_pow(count)).min(self.pause_max),
        }
    }

    /// Changes the limit, from the next pause on.
    pub fn set_limit(&mut self, pause_max: Duration) {
        self.pause_max = pause_max;
    }

    /// Begins again with the first pause.
    pub fn reset(&mut self) {
        self.last = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn pauses_double_up_to_the_limit_and_begin_again_after_a_reset() {
        let table = [
            (10, 100, [10, 20, 40, 80, 100, 100]),
            (10, 40, [10, 20, 40, 40, 40, 40]),
            (10, 10, [10; 6]),
            (10, 3, [10, 3, 3, 3, 3, 3]),
            (0, 100, [0; 6]),
        ];
        for (first, pause_max, pauses) in table {
            let mut backoff = Backoff::new(first * MS, pause_max * MS);
            for _ in 0..2 {
                assert_eq!(backoff.last(), Duration::ZERO);
                for (count, pause) in (0..).zip(pauses) {
                    let seen = [backoff.after(count), backoff.peek(), backoff.advance(), backoff.last()];
                    assert_eq!(seen, [pause * MS; 4], "pause {count} from {first} to {pause_max}");
                }
                backoff.reset();
            }
        }
    }

    #[test]
    fn a_new_limit_applies_to_the_next_pause() {
        let mut backoff = Backoff::new(10 * MS, Duration::MAX);
        for (pause_max, pause) in [(100, 10), (100, 20), (100, 40), (15, 15), (15, 15), (100, 30), (100, 60)] {
            backoff.set_limit(pause_max * MS);
            assert_eq!(backoff.advance(), pause * MS);
        }
    }

    #[test]
    fn pauses_without_a_limit_do_not_overflow() {
        let mut backoff = Backoff::new(MS, Duration::MAX);
        assert_eq!((0..200).map(|_| backoff.advance()).max(), Some(Duration::MAX));
        assert_eq!(Backoff::new(MS, 5 * MS).after(u32::MAX), 5 * MS);
    }
}
