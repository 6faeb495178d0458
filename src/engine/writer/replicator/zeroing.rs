//! Zeroes space ahead of the log, so that commits overwrite blocks.
//!
//! A write into space that was allocated and never written changes the file system's metadata, too, and that change
//! must be in its journal before the write counts as durable. A small commit then takes up to five times as long.
//!
//! Zeroing is a second, different write to a block, so [`QuorumState`](crate::engine::quorum::cursors::QuorumState)
//! decides where it is allowed (I6). It doubles the bytes written, so it is skipped for a bulk load, which is limited
//! by bandwidth. A burst, such as a database's checkpoint, is not a bulk load. Groups of medium size get zeros only
//! while [trials](super::zero_gain) show a gain.
//!
//! The [pacer](crate::engine::writer::pacer) decides how fast the zeros advance, from the budget that all
//! background work shares. This module decides how far, and cuts that range into jobs.
//!
//! On a disk with a cache, a commit's flush waits for all zeros in that cache. Slots that share their flushes are
//! therefore zeroed in small pieces, in step with the log, and flush them only once in a while. Other slots get larger,
//! durable jobs. So do all slots with `stagger`: frequent pieces would keep changing which four slots are fastest, and
//! those would then need three flushes.
//!
//! Other ways do not pay:
//!
//! - `FALLOC_FL_ZERO_RANGE` leaves the space unwritten. `FALLOC_FL_WRITE_ZEROES` needs a drive that zeroes by
//!   unmapping.
//! - Zeroing all six slots at once more than doubles the p99 of commits, so AZs take turns. With only four live slots
//!   neither the size of a job nor the order makes a measurable difference.
//! - Zeroing only four slots saves a sixth of the bytes, and makes a lone commit a fifth slower. With `stagger` it
//!   saves less, because the first four change too often.
//! - Dead log cannot replace zeroed space: a record's address is its offset in a segment, and is never used twice.
//!   ext4 cannot move written blocks to another offset without writing them again.

use crate::base::lsn::{Lsn, SLOTS, Slot};
use crate::base::sync::Arc;
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::quorum::cursors::QuorumState;
use crate::engine::slot::job::Job;
use crate::engine::writer::pacer::{PAUSE, Pace, Pacer};
use crate::engine::writer::replicator::copy_set::CopySet;
use crate::engine::writer::replicator::zero_gain::{GroupSpace, ZeroGain};
use std::io;
use std::time::Duration;

/// If the log keeps growing faster than this, in bytes per second, the workload counts as a bulk load.
const GROWTH_MAX: u64 = 48 << 20;
/// If groups are longer than this on average, the workload counts as a bulk load. Zeroing ahead of the log would then
/// cost more time than it saves.
const GROUP_MAX: u64 = 96 << 10;
/// The bytes by which a burst may exceed `GROWTH_MAX` and `GROUP_MAX` without counting as a bulk load.
const BURST: u64 = 8 << 20;
/// A writer starts zeroing ahead of the log only after it has written this many groups, or a quarter of the zeroing
/// chunk size. For a writer that ends sooner, zeroing would take longer than the commits.
const GROUPS_MIN: u64 = 8;
/// The space that is zeroed ahead of the log is about as much as the log grows in this time.
const LEAD_TIME: Duration = Duration::from_secs(1);
/// The minimum and maximum space that is kept zeroed ahead of the log, in units of zeroing (chunks).
const LEAD_CHUNKS: (u64, u64) = (2, 32);
/// Zeroing asks for a share of the background I/O budget only once per this many bytes of log. Most small commits thus
/// skip that call.
const PACER_INTERVAL_BYTES: u64 = 16 << 10;
/// The maximum space that one request to a slot zeroes, in units of zeroing (chunks).
const JOB_CHUNKS: u64 = 4;
/// The number of writes (pieces) into which a unit of zeroing is split. Smaller pieces slow down the median commit,
/// because more commits coincide with one. Larger pieces raise the p99.
const PIECES: u64 = 2;
/// The AZs take turns to zero space ahead of the log. An AZ waits at most this long for its turn.
const AZ_TURN_MAX: Duration = Duration::from_millis(30);

pub struct Zeroing {
    pacer: Arc<Pacer>,
    /// The unit of zeroing, in bytes; 0 disables it.
    chunk: u64,
    /// `stagger` is on: commits are written to four slots first, and to the other two later.
    is_staggered: bool,
    slots: [SlotZeroing; SLOTS],
    target: ZeroTarget,
    growth: Growth,
    gain: ZeroGain,
    /// The group that is being written, if its write is being timed: its bytes, whether its space was zeroed, and when
    /// it was sent.
    timed: Option<(u64, GroupSpace, Duration)>,
}

#[derive(Clone, Copy, Default)]
struct SlotZeroing {
    /// Space on the slot cannot be zeroed in advance, or its disk is too full for that.
    refused: bool,
    /// When the slot's last zeroing job began.
    begun: Duration,
    /// All of the slot's zeros below this address are durable.
    durable_to: Lsn,
    /// The address up to which the slot's zeros will be durable (`durable_to`) once the running zeroing job succeeds.
    flushing_to: Lsn,
}

impl SlotZeroing {
    fn begin(&mut self, from: Lsn, to: Lsn, flushes: bool, now: Duration) {
        self.begun = now;
        // The range to be zeroed can start below `durable_to`. That happens when a slot rejoins: the slot may now be on
        // another disk, so its zeroing starts over.
        self.durable_to = self.durable_to.min(from);
        self.flushing_to = if flushes { to } else { self.durable_to };
    }

    /// Whether a write of zeros that ends at `to` must be flushed. The last such write to a segment always must,
    /// because a flush covers only one segment.
    fn must_flush(&self, to: Lsn, tail: Lsn, lead: u64, pg_size: u64) -> bool {
        let is_needed = self.durable_to < tail + lead / 3;
        let is_worth = to >= self.durable_to.max(tail) + lead / 3;
        is_needed && is_worth || to.0.is_multiple_of(pg_size)
    }
}

/// The address up to which all slots may be zeroed ahead of the log, as far as the budget for background work allows.
#[derive(Default)]
struct ZeroTarget {
    address: Lsn,
    /// Zeroing next asks for a share of the background I/O budget when the log reaches this address, or at the time
    /// `ask_at`.
    ask_at_tail: Lsn,
    ask_at: Duration,
}

impl ZeroTarget {
    /// Advances the address up to which slots are zeroed, so that it stays about `lead` bytes ahead of the log's tail.
    /// The pacer, which limits background work, is told how urgent zeroing is. The urgency is 0 when the address is 9/8
    /// of `lead` ahead, and 1 when it is only 7/8 ahead.
    fn advance(&mut self, tail: Lsn, lead: u64, vdl: Lsn, pacer: &Pacer, now: Duration) {
        if tail < self.ask_at_tail && now < self.ask_at {
            return;
        }
        self.ask_at_tail = tail + PACER_INTERVAL_BYTES;
        self.ask_at = now + PAUSE;
        self.address = self.address.max(tail + lead * 7 / 8);
        let missing = (tail + lead * 9 / 8).0.saturating_sub(self.address.0);
        // A `lag` of 1 would let zeroing run at full speed, so stay below it. Full speed is not needed, because the
        // address up to which slots are zeroed always stays at least 7/8 of `lead` ahead of the log.
        let lag = (4.0 * missing as f64 / lead as f64).min(0.99);
        let bytes = match pacer.pace(lag, vdl, now) {
            // Do not zero at full speed when commits seem to pause. The pause may be just one slow commit, and a burst
            // of zeros would make the next one slow, too.
            Pace::FullSpeed | Pace::Wait => 0,
            Pace::Step(bytes) => {
                // Take only half of the budget for background work. Zeroing asks for it first after each commit, and
                // would otherwise leave nothing for other work.
                let bytes = missing.min(bytes as u64 / 2);
                pacer.spend(bytes, lag);
                bytes
            }
        };
        self.address = self.address + bytes;
    }
}

/// How the log has grown lately.
#[derive(Default)]
struct Growth {
    groups: u64,
    last_at: Duration,
    /// Two byte counts: how far the log has exceeded the growth rate [`GROWTH_MAX`], and how far its groups have
    /// exceeded the size [`GROUP_MAX`]. Each count falls again while writes stay below its limit.
    excess: [u64; 2],
    /// The bytes of log written in the previous period of [`LEAD_TIME`], and in the current one.
    periods: [u64; 2],
    period_begun: Duration,
}

impl Growth {
    fn count(&mut self, bytes: u64, now: Duration) {
        let time = now.saturating_sub(std::mem::replace(&mut self.last_at, now)).min(LEAD_TIME);
        let allowed = [time.as_micros() as u64 * GROWTH_MAX / 1_000_000, GROUP_MAX];
        for (excess, allowed) in self.excess.iter_mut().zip(allowed) {
            *excess = (*excess + bytes).saturating_sub(allowed).min(BURST + BURST / 4);
        }
        if now >= self.period_begun + LEAD_TIME {
            self.periods = [self.periods[1], 0];
            self.period_begun = now;
        }
        self.periods = if self.is_bulk_load() { [0, 0] } else { [self.periods[0], self.periods[1] + bytes] };
        self.groups += 1;
    }

    fn is_bulk_load(&self) -> bool {
        self.excess.iter().any(|excess| *excess > BURST)
    }

    /// The bytes that are to be zeroed ahead of the log.
    fn lead(&self, chunk: u64) -> u64 {
        self.periods[0].max(self.periods[1]).clamp(LEAD_CHUNKS.0 * chunk, LEAD_CHUNKS.1 * chunk)
    }
}

impl Zeroing {
    pub fn new(pacer: Arc<Pacer>, chunk: u64, is_staggered: bool) -> Zeroing {
        Zeroing {
            pacer,
            chunk,
            is_staggered,
            slots: [SlotZeroing::default(); SLOTS],
            target: ZeroTarget::default(),
            growth: Growth::default(),
            gain: ZeroGain::default(),
            timed: None,
        }
    }

    /// Counts a closed group of `bytes`.
    pub fn count_group(&mut self, bytes: u64, now: Duration) {
        self.growth.count(bytes, now);
    }

    /// Starts timing the write of a group to idle slots, if the time is needed to decide whether zeroing ahead pays.
    #[inline]
    pub fn sent(&mut self, from: Lsn, to: Lsn, quorum: &QuorumState, now: Duration) {
        if !self.gain.counts_group(to - from) {
            return;
        }
        let space = match Slot::ALL.into_iter().filter(|slot| quorum.is_zeroed(*slot, from, to)).count() {
            0 => GroupSpace::Unwritten,
            WRITE_QUORUM.. => GroupSpace::Zeroed,
            _ => GroupSpace::Mixed,
        };
        self.timed = Some((to - from, space, now));
    }

    /// Ends the timing of the group in flight. Call this when four slots are idle.
    #[inline]
    pub fn idle(&mut self, now: Duration) {
        if let Some((bytes, space, sent)) = self.timed.take() {
            self.gain.record(bytes, space, now.saturating_sub(sent));
        }
    }

    /// Starts zeroing on the slots with the least zeroed space ahead of the log, if they have too little.
    pub fn begin(&mut self, copies: &mut CopySet) {
        let tail = copies.log.tail();
        let now = copies.now;
        let is_new_writer = self.growth.groups < GROUPS_MIN && tail < copies.quorum.begin() + self.chunk / 4;
        let is_over = copies.closing || copies.tickets.is_over();
        if self.chunk == 0 || self.growth.is_bulk_load() || !self.gain.wants_zeros() || is_over || is_new_writer {
            return;
        }
        let lead = self.growth.lead(self.chunk);
        self.target.advance(tail, lead, copies.tickets.vdl(), &self.pacer, now);
        let wanted = self.target.address;
        // Return early if all slots have enough zeroed space. Every commit runs this, and most find enough.
        if Slot::ALL.into_iter().all(|slot| copies.quorum.zeroed_to(slot) >= wanted) {
            return;
        }
        let mut order = Slot::ALL;
        order.sort_by_key(|slot| (copies.quorum.zeroed_to(*slot), *slot));
        for slot in order {
            if copies.quorum.zeroed_to(slot) >= wanted {
                return;
            }
            if self.slots[slot.index()].refused || copies.quorum.is_zeroing(slot) {
                continue;
            }
            let in_pieces = !self.is_staggered && copies.disk.shares_flushes(slot);
            // Only one AZ zeroes at a time, so that the other two, which are enough for a commit, stay undisturbed. An
            // AZ whose zeroing hangs is not waited for.
            let has_turn = |s: &Slot| copies.quorum.is_zeroing(*s) && now < self.slots[s.index()].begun + AZ_TURN_MAX;
            if !in_pieces && Slot::ALL.iter().any(|s| s.az() != slot.az() && has_turn(s)) {
                continue;
            }
            let Some((from, to)) = self.next_range(slot, tail, wanted, in_pieces, copies) else { continue };
            let pg_size = copies.geometry.pg_size;
            let own = &mut self.slots[slot.index()];
            let flushes = !in_pieces || own.must_flush(to, tail, lead, pg_size);
            own.begin(from, to, flushes, now);
            copies.quorum.zeroes(slot, from, to);
            copies.give(slot, Job::Zero { from, to, pg_size, epoch: copies.epoch, flushes });
        }
    }

    fn next_range(&self, slot: Slot, tail: Lsn, wanted: Lsn, in_pieces: bool, copies: &CopySet) -> Option<(Lsn, Lsn)> {
        let zeroed_to = copies.quorum.zeroed_to(slot);
        let block = copies.geometry.block();
        // If the log has overtaken the zeroed space, start a little ahead of the log, so that the next log writes need
        // not wait for the zeroing.
        let from = if zeroed_to > tail { zeroed_to } else { (tail + self.chunk / 16).ceil(block) };
        let allocated = copies.quorum.allocated_to(slot).floor(self.chunk);
        let mut to = (from + 1).ceil(JOB_CHUNKS * self.chunk).min(allocated);
        if in_pieces {
            let piece = self.chunk / PIECES;
            // Zero more at once while the slot's zeroing is far behind. Each slot's pieces end at a different offset,
            // so that a commit coincides with the zeroing of at most one slot.
            let end_min = from + wanted.0.saturating_sub(from.0) / 16 + piece / 2;
            let phase = slot.index() as u64 * piece / SLOTS as u64;
            let end = (end_min.ceil(piece) + phase).ceil(block);
            let end = if end >= end_min + piece { Lsn(end.0 - piece) } else { end };
            to = end.ceil(block).min((from + 1).ceil(copies.geometry.pg_size)).min(allocated);
        } else {
            to = to.min(wanted.ceil(self.chunk));
        }
        // Zero the end of a segment as late as possible. Until then the file has a hole there, and an open uses that
        // hole to recognize an outdated segment file.
        if to.0.is_multiple_of(copies.geometry.pg_size) && to > tail + (LEAD_CHUNKS.0 + 1) * self.chunk {
            to = Lsn(to.0 - self.chunk);
        }
        copies.quorum.next_zeroing(slot, from, to)
    }

    /// Records that the slot's zeroing job has succeeded.
    pub fn ended(&mut self, slot: Slot, copies: &mut CopySet) {
        copies.quorum.zeroed(slot, true);
        let own = &mut self.slots[slot.index()];
        own.durable_to = own.flushing_to;
    }

    /// The slot's zeros below this address are durable (I82).
    #[inline]
    pub fn durable_to(&self, slot: Slot) -> Lsn {
        self.slots[slot.index()].durable_to
    }

    /// Handles a failed zeroing job. Returns true if the slot's disk has failed.
    pub fn failed(&mut self, slot: Slot, e: &io::Error, copies: &mut CopySet) -> bool {
        copies.quorum.zeroed(slot, false);
        match e.kind() {
            io::ErrorKind::Unsupported | io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                self.slots[slot.index()].refused = true;
                false
            }
            _ => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_flushed_zeros_are_durable_and_a_flush_comes_before_the_log_needs_them() {
        const LEAD: u64 = 6 << 20;
        const PIECE: u64 = 64 << 10;
        const SEGMENT: u64 = 64 << 20;
        let mut slot = SlotZeroing::default();
        let mut flushes = 0;
        for from in (0..2 * SEGMENT).step_by(PIECE as usize).map(Lsn) {
            let tail = Lsn(from.0.saturating_sub(LEAD));
            let must_flush = slot.must_flush(from + PIECE, tail, LEAD, SEGMENT);
            let before = slot.durable_to;
            slot.begin(from, from + PIECE, must_flush, Duration::ZERO);
            assert!(slot.durable_to == before && before >= from.floor(SEGMENT));
            assert!(tail.is_none() || before > tail + LEAD / 4, "{from}");
            assert_eq!(slot.flushing_to, if must_flush { from + PIECE } else { before });
            slot.durable_to = slot.flushing_to;
            flushes += u64::from(must_flush);
        }
        assert!(flushes < 2 * SEGMENT / (LEAD / 2), "{flushes}");
        // The slot has rejoined on another disk.
        slot.begin(Lsn(SEGMENT), Lsn(SEGMENT + PIECE), false, Duration::ZERO);
        assert_eq!([slot.durable_to, slot.flushing_to], [Lsn(SEGMENT); 2]);
    }

    /// A merge has a deadline, and needs two bytes for each committed one. Its log needs zeros, too.
    #[test]
    fn zeros_share_the_budget_and_stay_ahead_in_small_steps() {
        const LEAD: u64 = 8 << 20;
        for commit in [1000, 4096, 12_000] {
            let pacer = Pacer::default();
            let mut target = ZeroTarget::default();
            let mut tail = Lsn(1);
            let mut unmerged = 0;
            let mut now = Duration::ZERO;
            target.advance(tail, LEAD, tail, &pacer, now);
            assert_eq!(target.address, tail + LEAD * 7 / 8);
            for number in 0..20_000 {
                now += Duration::from_micros(500);
                let vdl = tail;
                tail = tail + commit;
                pacer.note_commit(vdl, tail, now);
                let before = target.address;
                target.advance(tail, LEAD, vdl, &pacer, now);
                assert!(target.address - before <= 128 << 10, "{commit}");
                assert!(number < 1000 || target.address > tail + LEAD * 29 / 32, "{commit}: the pace is too low");
                unmerged += 2 * commit;
                let lag = unmerged as f64 / 8e6;
                assert!(lag < 1.0, "{commit}");
                let merged = pacer.pace(lag, vdl, now).limit(unmerged as usize) as u64;
                pacer.spend(merged, lag);
                unmerged -= merged;
                tail = tail + merged;
            }
            let before = target.address;
            target.advance(tail, LEAD, tail, &pacer, now + Duration::from_secs(1));
            assert_eq!(target.address, before, "a pause zeroes nothing");
        }
    }

    #[test]
    fn only_lasting_growth_is_a_bulk_load_and_the_lead_follows_the_rest() {
        let mut growth = Growth::default();
        // Groups, their KiB, the microseconds between them, and then the KiB of lead; none in a bulk load.
        let rows = [
            ("lone commits", 100, 4, 1000, Some(512)),
            ("a checkpoint", 6, 1024, 1000, Some(6544)),
            ("long groups", 1000, 64, 4000, Some(8192)),
            ("a load on a slow disk", 20, 1024, 100_000, None),
            ("commits behind it", 24, 4, 1000, Some(512)),
            ("a load on a fast disk", 400, 64, 100, None),
            ("a commit after a pause", 1, 4, 100_000, Some(512)),
        ];
        for (name, groups, kib, micros, lead) in rows {
            (0..groups).for_each(|_| growth.count(kib << 10, growth.last_at + Duration::from_micros(micros)));
            assert_eq!((!growth.is_bulk_load()).then(|| growth.lead(256 << 10) >> 10), lead, "{name}");
        }
    }
}
