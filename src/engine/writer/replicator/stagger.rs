//! Decides for which slots the write of a small group is deferred, to be combined with later groups.
//!
//! A commit needs four slots. Writes to the other two compete with those four for processors, and for the disk if they
//! share one. So the other two get several small groups in one write, or get them at once if one of the four is late.

use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet};
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::quorum::cursors::QuorumState;
use std::cmp::Reverse;
use std::time::Duration;

/// Once a slot is missing this many bytes of the newest log, writes to it are no longer deferred.
const LAG_BYTES: u64 = 64 << 10;
/// The longest time for which writes are deferred.
const LAG_MAX: Duration = Duration::from_millis(10);
/// If a group has not reached four slots after this time, it is written to all slots.
pub const LATE: Duration = Duration::from_millis(1);

#[derive(Default)]
pub struct Stagger {
    /// For each AZ, the sequence number of its last completed write. A lower number means that the AZ finished earlier.
    ended: [u64; SLOTS / 2],
    /// Since when the writes to two of the slots have been deferred.
    since: Option<Duration>,
    /// The end of the newest group that is ready to be written, and the time at which the replicator first saw that
    /// group.
    closed: (Lsn, Duration),
    /// Writes of the log below this address are not deferred.
    urgent: Lsn,
}

impl Stagger {
    /// Records that a log write to the slot has ended.
    pub fn wrote(&mut self, slot: Slot) {
        self.ended[slot.az()] = self.ended.iter().max().map_or(0, |last| last + 1);
    }

    /// Stops deferring writes of the log below `end`.
    pub fn hurry(&mut self, end: Lsn) {
        self.urgent = self.urgent.max(end);
    }

    /// The slots whose next write is deferred. The `occupied` slots have other work, so they may be slow.
    pub fn defer(&mut self, quorum: &QuorumState, occupied: SlotSet, now: Duration) -> SlotSet {
        let end = quorum.closed_end();
        if self.closed.0 != end {
            self.closed = (end, now);
        }
        let is_due = self.due(quorum).is_some_and(|due| now >= due);
        let is_sent = |slot: Slot| quorum.busy(slot).map_or(quorum.cursor(slot) == Some(end), |(_, to)| to == end);
        let counts = |slot: Slot| quorum.cursor(slot).is_some_and(|cursor| cursor == end || !occupied.contains(slot));
        // The slots that have the newest group, or can be expected to have it soon.
        let mut sent = Slot::ALL.into_iter().filter(|slot| is_sent(*slot) && counts(*slot)).count();
        let mut later = SlotSet::NONE;
        for slot in self.ranking(quorum) {
            let Some((from, to)) = quorum.next_write(slot) else { continue };
            if sent >= WRITE_QUORUM && !is_due && from >= self.urgent && to == end && to - from < LAG_BYTES {
                later.insert(slot);
            } else if to == end && counts(slot) {
                sent += 1;
            }
        }
        self.since = if later == SlotSet::NONE { None } else { self.since.or(Some(now)) };
        later
    }

    /// Ranks the slots by speed: those that finished writing the newest group earliest come first. The two slots of an
    /// AZ count as equally fast, because they can share a flush: four slots in two AZs need two flushes, but four slots
    /// in three AZs need three.
    fn ranking(&self, quorum: &QuorumState) -> [Slot; SLOTS] {
        let mut slots = Slot::ALL;
        slots.sort_by_key(|slot| (Reverse(quorum.cursor(*slot)), self.ended[slot.az()], *slot));
        slots
    }

    /// When the writes that were deferred for two of the slots must start.
    pub fn due(&self, quorum: &QuorumState) -> Option<Duration> {
        let late = if quorum.wants_group() { Duration::MAX } else { self.closed.1 + LATE };
        self.since.map(|since| late.min(since + LAG_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::quorum::closed_group::ClosedGroup;
    use crate::health::Away;

    struct Log {
        quorum: QuorumState,
        stagger: Stagger,
        occupied: SlotSet,
        now: Duration,
    }

    impl Log {
        fn new() -> Log {
            let mut quorum = QuorumState::new(Lsn(4096), SlotSet::ALL);
            Slot::ALL.into_iter().for_each(|slot| quorum.allocated(slot, Lsn(1 << 30)));
            Log { quorum, stagger: Stagger::default(), occupied: SlotSet::NONE, now: Duration::ZERO }
        }

        /// Begins the writes that are not put off, and returns their slots.
        fn send(&mut self) -> Vec<u8> {
            let later = self.stagger.defer(&self.quorum, self.occupied, self.now);
            let mut send = |slot: Slot| {
                let (from, to) = self.quorum.next_write(slot).filter(|_| !later.contains(slot))?;
                self.quorum.submitted(slot, from, to);
                Some(slot.0)
            };
            Slot::ALL.into_iter().filter_map(&mut send).collect()
        }

        fn commit(&mut self, bytes: u64) -> Vec<u8> {
            let begin = self.quorum.closed_end();
            self.quorum.close_group(ClosedGroup { begin, end: begin + bytes, cpl: None });
            self.send()
        }

        fn end(&mut self, slots: &[u8]) {
            for slot in slots {
                self.quorum.wrote(Slot(*slot), None);
                self.stagger.wrote(Slot(*slot));
            }
        }
    }

    #[test]
    fn two_slots_get_small_groups_later_by_a_bounded_time_and_number_of_bytes() {
        let mut log = Log::new();
        for _ in 1..LAG_BYTES / 4096 {
            assert_eq!(log.commit(4096), [0, 1, 2, 3]);
            log.end(&[0, 1, 2, 3]);
        }
        assert_eq!(log.commit(4096).len(), 6);
        log.end(&[5, 4, 3, 2, 1, 0]);
        assert_eq!((log.send(), log.stagger.due(&log.quorum)), (vec![], None));
        assert_eq!(log.commit(4096), [2, 3, 4, 5], "the fastest ones");
        log.end(&[2, 3, 4, 5]);
        log.now = LAG_MAX / 2;
        assert_eq!((log.send(), log.stagger.due(&log.quorum)), (vec![], Some(LAG_MAX)));
        log.now = LAG_MAX;
        assert_eq!((log.send(), log.stagger.due(&log.quorum)), (vec![0, 1], None));
    }

    #[test]
    fn the_first_four_slots_are_those_of_two_azs() {
        let mut log = Log::new();
        assert_eq!(log.commit(LAG_BYTES).len(), 6);
        log.end(&[0, 2, 4, 5, 3, 1]);
        assert_eq!(log.commit(4096), [2, 3, 4, 5]);
    }

    #[test]
    fn two_slots_that_hang_delay_one_commit() {
        let mut log = Log::new();
        log.commit(4096);
        log.end(&[2, 3]);
        assert_eq!((log.send(), log.stagger.due(&log.quorum)), (vec![], Some(LATE)));
        log.now = LATE;
        assert_eq!(log.send(), [4, 5]);
        log.end(&[4, 5]);
        assert_eq!(log.commit(4096), [2, 3, 4, 5]);
    }

    #[test]
    fn slots_that_fail_or_are_occupied_are_made_up_for_at_once() {
        let mut log = Log::new();
        log.occupied = SlotSet::NONE.with(Slot(1));
        assert_eq!(log.commit(4096), [0, 1, 2, 3, 4]);
        log.quorum.wrote(Slot(0), Some(Away::Error));
        assert_eq!(log.send(), [5]);
    }

    #[test]
    fn large_groups_and_urgent_ones_go_to_all_slots() {
        assert_eq!(Log::new().commit(LAG_BYTES).len(), 6);
        let mut log = Log::new();
        log.commit(4096);
        log.stagger.hurry(log.quorum.closed_end());
        assert_eq!(log.send(), [4, 5]);
    }
}
