//! Zeroes space ahead of the log where that pays.
//!
//! A write into space that was allocated and never written changes the file system's metadata, too, and that change
//! must be in its journal before the write counts as durable. On one disk (ext4) a commit takes 210 us into written
//! space and 340 us into space that is only allocated; on RAM disks 33 and 146.
//!
//! Zeroing is a second, different write to a block, so [`QuorumState`](crate::engine::quorum::cursors::QuorumState)
//! decides where it is allowed: see the protocol page of the manual. It writes as many bytes again, so a log that is
//! limited by bytes gets none: one that grows fast, or by long groups.
//!
//! Zeroing beside commits slows them, so it is done only when the zeroed space is about to run out. In pauses the slots
//! zero further ahead: one byte for each byte of small commits, up to where the next epoch could begin. So the zeroed
//! space grows until it lasts for the writer's bursts.
//!
//! Other ways do not pay:
//!
//! - Zeroing all six slots at once more than doubles the p99 of commits, so they take turns. With only four live slots
//!   neither the size of a job nor the order makes a measurable difference.
//! - Zeroing only four slots saves a sixth of the bytes, and makes a lone commit a fifth slower. With `stagger` it
//!   saves less, because the first four change too often.
//! - Dead log cannot replace zeroed space: a record's address is its offset in a segment, and is never used twice.
//!   ext4 cannot move written blocks to another offset without writing them again.

use crate::base::lsn::{Lsn, SLOTS, Slot, format};
use crate::engine::slot::job::Job;
use crate::engine::writer::replicator::replica::ReplicaSet;
use std::io;
use std::time::Duration;

/// Nothing is zeroed for a log that grows faster, in bytes a second.
const GROWTH_MAX: u64 = 48 << 20;

/// Nothing is zeroed for groups that are longer on average. On a slow disk zeroing would keep them below
/// [`GROWTH_MAX`].
const GROUP_MAX: u64 = 32 << 10;

/// A slot that takes longer holds up the next one no more.
const TURN: Duration = Duration::from_millis(10);

/// A log that has stood still for this long, and is durable, has a pause.
const PAUSE: Duration = Duration::from_millis(20);

pub struct Zeroing {
    /// Bytes zeroed by one job; 0 disables zeroing. A job begins at least half a chunk ahead of the tail, so that log
    /// writes do not wait for it. Beside commits it begins only when less than two chunks of zeroed space are left.
    /// A writer that has appended less than a quarter of a chunk zeroes nothing, so short runs cost nothing.
    chunk: u64,
    slots: [SlotZeroing; SLOTS],
    /// The tail, and the time, when the growth was measured last.
    measured: (Lsn, Duration),
    /// The groups that were closed since.
    groups: u64,
    grows_fast: bool,
    /// The tail, and the time since which it has not moved.
    still: (Lsn, Duration),
}

#[derive(Clone, Copy, Default)]
struct SlotZeroing {
    /// The slot cannot be zeroed, or has no space for it.
    refused: bool,
    /// When its last job began.
    begun: Duration,
    /// The bytes that it is still to zero in pauses.
    credit: u64,
}

impl Zeroing {
    pub fn new(chunk: u64, begin: Lsn) -> Zeroing {
        let (slots, measured) = ([SlotZeroing::default(); SLOTS], (begin, Duration::ZERO));
        Zeroing { chunk, slots, measured, groups: 0, grows_fast: false, still: measured }
    }

    /// A group was closed.
    pub fn count_group(&mut self) {
        self.groups += 1;
    }

    /// Begins the next job if space ahead of the tail is to be zeroed. In a pause it returns the end of the space that
    /// it would like to zero.
    pub fn begin(&mut self, replicas: &mut ReplicaSet) -> Option<Lsn> {
        let (tail, now) = (replicas.log.tail(), replicas.now);
        self.measure_growth(tail, now);
        if self.still.0 != tail {
            self.still = (tail, now);
        }
        let is_pause = now >= self.still.1 + PAUSE && replicas.quorum.vcl() >= tail;
        let is_young = tail < replicas.quorum.begin() + self.chunk / 4;
        let is_over = replicas.closing || replicas.tickets.is_over();
        if self.chunk == 0 || self.grows_fast && !is_pause || is_over || is_young {
            return None;
        }
        let mut order = Slot::ALL;
        if is_pause {
            order.sort_by_key(|slot| replicas.quorum.zeroed_to(*slot));
        }
        for slot in order {
            // Slots take turns: a commit that needs four of them has five. A slot that hangs is not waited for.
            let has_turn = |s: &Slot| replicas.quorum.is_zeroing(*s) && now < self.slots[s.index()].begun + TURN;
            if Slot::ALL.iter().any(has_turn) {
                return None;
            }
            let zeroed_to = replicas.quorum.zeroed_to(slot);
            let own = &mut self.slots[slot.index()];
            let runs_out = zeroed_to < tail + 2 * self.chunk && !self.grows_fast;
            if own.refused || !(runs_out || is_pause && own.credit >= self.chunk) {
                continue;
            }
            let from = zeroed_to.max(tail + self.chunk / 2).ceil(self.chunk);
            // An open knows an older copy of a segment by the hole at its end.
            if !runs_out && (from + self.chunk).0.is_multiple_of(replicas.geometry.pg_size) {
                continue;
            }
            if let Some((from, to)) = replicas.quorum.next_zeroing(slot, from, from + self.chunk) {
                own.begun = now;
                own.credit -= if runs_out { 0 } else { self.chunk };
                replicas.quorum.zeroes(slot, from, to);
                let (pg_size, epoch) = (replicas.geometry.pg_size, replicas.epoch);
                replicas.give(slot, Job::Zero { from, to, pg_size, epoch });
            }
        }
        if !is_pause {
            return None;
        }
        let wanted = |slot: Slot| {
            let own = Some(self.slots[slot.index()]).filter(|own| !own.refused && own.credit >= self.chunk)?;
            Some(replicas.quorum.zeroed_to(slot).max(tail) + own.credit)
        };
        replicas.quorum.live().iter().filter_map(wanted).max()
    }

    /// When a pause would begin in which there is something to zero.
    pub fn due(&self, now: Duration) -> Option<Duration> {
        let has_credit = self.chunk > 0 && self.slots.iter().any(|own| !own.refused && own.credit >= self.chunk);
        Some(self.still.1 + PAUSE).filter(|at| has_credit && *at > now)
    }

    /// A slot was not zeroed. True if its disk has failed.
    pub fn failed(&mut self, slot: Slot, e: &io::Error, replicas: &mut ReplicaSet) -> bool {
        replicas.quorum.zeroed(slot, false);
        match e.kind() {
            io::ErrorKind::Unsupported | io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                self.slots[slot.index()].refused = true;
                false
            }
            _ => true,
        }
    }

    fn measure_growth(&mut self, tail: Lsn, now: Duration) {
        let (bytes, time) = (tail.0.saturating_sub(self.measured.0.0), now.saturating_sub(self.measured.1));
        if bytes >= self.chunk {
            let is_fast = u128::from(bytes) * 1_000_000 > u128::from(GROWTH_MAX) * time.as_micros();
            self.grows_fast = is_fast || bytes > self.groups.max(1) * GROUP_MAX;
            (self.measured, self.groups) = ((tail, now), 0);
            if !self.grows_fast {
                self.slots.iter_mut().for_each(|own| own.credit = (own.credit + bytes).min(format::EXTENT));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_zeroed_for_a_log_that_grows_fast_or_by_long_groups() {
        let chunk = 256 << 10;
        let mut zeroing = Zeroing::new(chunk, Lsn(0));
        let mut tail = 0;
        // (bytes, in groups, in ms, fast then)
        for (bytes, groups, ms, fast) in [
            (chunk, 64, 10, false),
            (chunk, 64, 1, true),
            (chunk / 2, 4, 1000, true),
            (chunk / 2, 4, 1000, false),
            (chunk, 2, 1000, true),
        ] {
            (0..groups).for_each(|_| zeroing.count_group());
            tail += bytes;
            let now = zeroing.measured.1 + Duration::from_millis(ms);
            zeroing.measure_growth(Lsn(tail), now);
            assert_eq!(zeroing.grows_fast, fast, "{bytes} in {ms} ms");
        }
        assert_eq!(zeroing.slots[0].credit, 2 * chunk, "only slow log counts for pauses");
    }
}
