//! Compares a volume's log with a bucket's. Epoch numbers are unique (I60), so the epoch histories show how far two
//! logs agree.

use crate::base::lsn::Lsn;
use crate::config::options::EPOCHS_LISTED;
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::remote::log_object::LogObjectHeader;

/// A log: its epochs, and the end of its last MTR.
pub type LogExtent<'a> = (&'a EpochHistory, Lsn);

/// Whether a log contains every MTR of a log object.
pub fn holds((history, end): LogExtent<'_>, object: &LogObjectHeader) -> bool {
    let last = object.history.last();
    let state = object.position.state;
    state <= end
        && (history.includes(last.epoch, state.max(last.begin))
            || history.may_have_forgotten(last.epoch, EPOCHS_LISTED))
}

/// Whether two logs have diverged: each has something that the other one lacks. A log that is only behind has not
/// diverged.
pub fn have_diverged(a: LogExtent<'_>, b: LogExtent<'_>) -> bool {
    let lacks = |own: &EpochHistory, (other, end): LogExtent<'_>| {
        let last = other.entries().iter().rfind(|entry| entry.begin < entry.end.min(end));
        last.is_some_and(|last| {
            !own.includes(last.epoch, last.end.min(end)) && !own.may_have_forgotten(last.epoch, EPOCHS_LISTED)
        })
    };
    lacks(a.0, b) && lacks(b.0, a)
}

/// The address up to which two logs are identical, or 0 if they list no common epoch.
pub fn common_end((a, a_end): LogExtent<'_>, (b, b_end): LogExtent<'_>) -> Lsn {
    let both = a.entries().iter().rev().find_map(|own| {
        let other = b.at(own.begin).filter(|other| (other.epoch, other.begin) == (own.epoch, own.begin))?;
        (own.begin < own.end).then_some(own.end.min(other.end))
    });
    both.map_or(Lsn::NONE, |end| end.min(a_end).min(b_end))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::quorum::epochs::EpochEntry;

    fn history(entries: &[(u64, u64, u64)]) -> EpochHistory {
        let entry = |&(epoch, begin, end): &(u64, u64, u64)| EpochEntry { epoch, begin: Lsn(begin), end: Lsn(end) };
        EpochHistory::from_entries(entries.iter().map(entry).collect()).unwrap()
    }

    #[test]
    fn two_logs_have_diverged_if_neither_is_the_beginning_of_the_other() {
        const OPEN: u64 = u64::MAX;
        let own = history(&[(1, 8, 40), (3, 48, 80), (4, 80, OPEN)]);
        for (other, end, diverged) in [
            (history(&[(1, 8, OPEN)]), 24, false),
            (history(&[(1, 8, OPEN)]), 44, true),
            (history(&[(1, 8, 40), (2, 40, OPEN)]), 60, true),
            (history(&[(1, 8, 40), (3, 48, OPEN)]), 200, false),
            (history(&[(1, 8, 40), (3, 48, 80), (5, 80, OPEN)]), 200, false),
            (history(&[(1, 8, 40), (3, 48, 64), (5, 64, OPEN)]), 200, true),
            (history(&[(7, 90, OPEN)]), 200, true),
        ] {
            assert_eq!(have_diverged((&own, Lsn(80)), (&other, Lsn(end))), diverged, "{other:?}");
            assert_eq!(have_diverged((&other, Lsn(end)), (&own, Lsn(80))), diverged, "{other:?}");
        }
    }

    #[test]
    fn two_logs_are_one_up_to_the_lower_end_of_their_last_common_epoch() {
        const OPEN: u64 = u64::MAX;
        let own = history(&[(1, 8, 40), (2, 40, 40), (3, 48, OPEN)]);
        for (other, end, common) in [
            (history(&[(1, 8, OPEN)]), 24, 24),
            (history(&[(1, 8, 24), (7, 100, OPEN)]), 200, 24),
            (history(&[(1, 8, 40), (2, 40, 40), (5, 48, OPEN)]), 90, 40),
            (history(&[(3, 48, OPEN)]), 200, 80),
            (history(&[(3, 48, 64), (4, 64, OPEN)]), 200, 64),
            (history(&[(3, 56, OPEN)]), 200, 0),
            (history(&[(9, 8, OPEN)]), 200, 0),
        ] {
            assert_eq!(common_end((&own, Lsn(80)), (&other, Lsn(end))), Lsn(common), "{other:?}");
            assert_eq!(common_end((&other, Lsn(end)), (&own, Lsn(80))), Lsn(common), "{other:?}");
        }
    }
}
