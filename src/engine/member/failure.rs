//! Decides when a member that fails to follow the log counts as stuck. Most errors are transient: the writer has freed
//! log, or changed the keys.

use crate::base::lsn::Lsn;
use crate::error::{FollowError, KeyError, OpenError, ReadError, SlotFault, Stuck, StuckKind};
use std::time::Duration;

/// An error in following the log is persistent once it has occurred this many times, and has lasted for
/// `TRANSIENT_MAX`.
const ERRORS_MIN: u32 = 4;
pub(super) const TRANSIENT_MAX: Duration = Duration::from_secs(1);
/// After this time an error in following the log is persistent, even if no further attempt has finished.
const UNDECIDED_TIMEOUT: Duration = Duration::from_secs(30);

/// The errors of a member since it last followed the log successfully. Times are by the member's clock.
pub(super) struct FollowFailure {
    pub began: Duration,
    errors: u32,
    is_persistent: bool,
    /// One of the member's threads has panicked, so the failure is permanent.
    pub is_final: bool,
    /// Set if the member has shown a state that the log does not contain: that state's LSN, and the LSN at which its
    /// epoch really ends. It is never cleared.
    pub diverged: Option<(Lsn, Lsn)>,
    newest: Stuck,
}

fn is_of_unknown_key(error: &FollowError) -> bool {
    let FollowError::Read(ReadError::Lost { slots, .. }) = error else { return false };
    slots.0.iter().any(|(_, fault)| matches!(fault, SlotFault::UnknownKey))
}

impl FollowFailure {
    pub fn new(now: Duration, seen: Lsn) -> FollowFailure {
        let newest =
            Stuck { kind: StuckKind::Unreadable, since: crate::base::time::wall_now(), seen, cause: String::new() };
        FollowFailure { began: now, errors: 0, is_persistent: false, is_final: false, diverged: None, newest }
    }

    pub fn add(&mut self, now: Duration, error: &FollowError) {
        // Keep the earlier error if it reports a diverged log or a missing encryption key. After one thread has found
        // that a new key is missing, another thread may still fail on a record that is encrypted with that key.
        if self.diverged.is_some() || self.newest.kind == StuckKind::LockedOut && is_of_unknown_key(error) {
            return;
        }
        self.newest.cause = error.to_string();
        self.newest.kind = match error {
            FollowError::Diverged { seen, end } => {
                self.diverged = Some((*seen, *end));
                self.newest.cause =
                    format!("the log continued from LSN {end} without commits that this member has already read");
                StuckKind::Diverged
            }
            FollowError::Open(OpenError::Key(key)) | FollowError::Read(ReadError::Key(key))
                if matches!(key, KeyError::Wrong { .. } | KeyError::Missing { .. }) =>
            {
                StuckKind::LockedOut
            }
            _ => StuckKind::Unreadable,
        };
        self.errors = self.errors.saturating_add(1);
        self.is_persistent |= self.newest.kind != StuckKind::Unreadable;
        self.is_persistent |= self.errors >= ERRORS_MIN && now >= self.began + TRANSIENT_MAX;
    }

    /// Marks the member's failure to follow the log as permanent.
    pub fn give_up(&mut self) {
        self.is_persistent = true;
        self.is_final = true;
    }

    pub fn cause(&self) -> &str {
        &self.newest.cause
    }

    pub fn stuck(&self, now: Duration) -> Option<&Stuck> {
        (self.is_persistent || now >= self.began + UNDECIDED_TIMEOUT).then_some(&self.newest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::format::record::RecordFault;

    #[test]
    fn an_error_lasts_by_its_kind_or_by_attempts_and_time() {
        use StuckKind::{Diverged, LockedOut, Unreadable};
        let error = |letter| match letter {
            'd' => FollowError::Diverged { seen: Lsn(9), end: Lsn(5) },
            'k' => OpenError::Key(KeyError::Missing { needed: Vec::new() }).into(),
            'u' => OpenError::Key(KeyError::Unavailable { id: "kms".into(), why: "down".into() }).into(),
            's' => {
                let faults = vec![(crate::base::lsn::Slot(0), RecordFault::Seal.into())];
                ReadError::Lost { page: crate::PageId::ROOT, lsn: Lsn(9), slots: crate::error::SlotFaults(faults) }
                    .into()
            }
            _ => ReadError::OtherVolume.into(),
        };
        for (errors, last_ms, asked_ms, want) in [
            ("r", 0, 29_000, None),
            ("r", 0, 30_000, Some(Unreadable)),
            ("rru", 5000, 5000, None),
            ("rrrrrr", 900, 2000, None),
            ("rrru", 1000, 1000, Some(Unreadable)),
            ("rk", 0, 0, Some(LockedOut)),
            ("ku", 0, 0, Some(Unreadable)),
            ("ks", 0, 0, Some(LockedOut)),
            ("ssss", 1000, 1000, Some(Unreadable)),
            ("dk", 0, 0, Some(Diverged)),
        ] {
            let mut failure = FollowFailure::new(Duration::ZERO, Lsn(9));
            errors.chars().for_each(|letter| failure.add(Duration::from_millis(last_ms), &error(letter)));
            assert_eq!(failure.stuck(Duration::from_millis(asked_ms)).map(|stuck| stuck.kind), want, "{errors}");
        }
    }
}
