//! Decides whether a volume stays open after its last connection.
//!
//! A server with a connection for each request needs that. A script that closes its database and then copies the directories,
//! or unmounts a disk, must find the volume closed. So a process must first have opened it in quick succession.

use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The time for which the volume stays open.
pub(super) const LINGER: Duration = Duration::from_secs(2);
/// It stays open once this many opens have each followed a close within [`LINGER`].
const QUICK_OPENS_MIN: u32 = 3;
/// The most volumes that a process remembers.
const VOLUMES_MAX: usize = 64;

/// The volumes that a process has closed, the latest one first.
#[derive(Default)]
pub(super) struct PastOpens(Vec<PastOpen>);

struct PastOpen {
    paths: Vec<PathBuf>,
    closed: Instant,
    quick_opens: u32,
}

impl PastOpens {
    /// Counts an open, and returns whether the volume is to stay open.
    pub fn open(&mut self, paths: &[PathBuf], now: Instant) -> bool {
        let Some(past) = self.0.iter_mut().find(|past| past.paths == paths) else { return false };
        past.quick_opens = past.quick_opens.saturating_add((now < past.closed + LINGER).into());
        past.quick_opens >= QUICK_OPENS_MIN
    }

    pub fn close(&mut self, paths: &[PathBuf], now: Instant) {
        let known = self.0.iter().position(|past| past.paths == paths);
        let quick_opens = known.map_or(0, |at| self.0.remove(at).quick_opens);
        self.0.truncate(VOLUMES_MAX - 1);
        self.0.insert(0, PastOpen { paths: paths.to_vec(), closed: now, quick_opens });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_volume_that_is_opened_in_quick_succession_stays_open() {
        for (seconds, first) in [([0, 1, 2, 3, 60], Some(3)), ([0, 1, 10, 11, 12], Some(4)), ([0, 2, 4, 6, 8], None)] {
            let mut past = PastOpens::default();
            let begun = Instant::now();
            for (n, second) in seconds.into_iter().enumerate() {
                let now = begun + Duration::from_secs(second);
                assert_eq!(past.open(&["a".into()], now), first.is_some_and(|first| n >= first), "{seconds:?}: {n}");
                assert!(!past.open(&["b".into()], now));
                past.close(&["a".into()], now);
            }
        }
    }
}
