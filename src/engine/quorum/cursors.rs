//! The writer's quorum state: how far each slot's copy is durable, and the resulting VCL and VDL.
//!
//! This module also decides the next write to each slot, what can be zeroed ahead of the log, and when an unavailable
//! slot may rejoin. It does no I/O: the replicator carries out its decisions, and reports the results.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet, format};
use crate::engine::quorum::closed_group::ClosedGroup;
use crate::engine::quorum::epochs::reach;
use crate::engine::quorum::gaps::Gaps;
use crate::engine::quorum::{READ_QUORUM, WRITE_QUORUM};
use crate::health::{Away, Gap};
use std::collections::VecDeque;

/// The quorum's state during one writer's epoch.
///
/// VCL is the fourth highest cursor of the live slots. It advances only after a clear fence check that began when four
/// slots had all log below the new VCL (I1 and I2, see the protocol page).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QuorumState {
    begin: Lsn,
    vcl: Lsn,
    vdl: Lsn,
    closed_end: Lsn,
    /// The groups that take no more records, starting with the group that holds VDL.
    closed: VecDeque<ClosedGroup>,
    slots: [SlotState; SLOTS],
    /// The higher epoch that a fence check found, if this writer is fenced.
    fenced: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct SlotState {
    /// Why the slot is unavailable; none while it is live.
    unavailable: Option<Away>,
    /// The slot's copy is durable up to here, without a hole since its last gap.
    cursor: Lsn,
    /// The log write in flight. It may still land after the slot became unavailable.
    write: Option<(Lsn, Lsn)>,
    /// The end of the space that is allocated on the slot ahead of its cursor.
    allocated: Lsn,
    /// The range that is being zeroed. The zeros may still land after the slot became unavailable.
    zeroing: Option<(Lsn, Lsn)>,
    /// The last contiguous range that was zeroed since the slot became live.
    zeroed: (Lsn, Lsn),
    /// The highest end of all writes that this epoch submitted to the slot.
    submitted: Lsn,
    /// The slot's recorded gaps, without the gap that is still growing if the slot is unavailable now.
    gaps: Gaps,
    /// For an unavailable slot, the address from which it may be missing log.
    missing_from: Lsn,
}

/// The result of a fence check, which reads the slots' claims.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FenceCheck {
    /// At least three slots with claims answered, and no claim is above the writer's epoch.
    Clear,
    /// Another opener has claimed this higher epoch: the writer is fenced.
    Claimed(u64),
    /// Fewer than three slots answered: wait, and check again.
    Unsure,
}

impl FenceCheck {
    /// Evaluates a fence check for epoch `own`, given the highest claim of each slot that answered.
    pub fn judge(own: u64, claims: &[Option<u64>; SLOTS]) -> FenceCheck {
        match claims.iter().flatten().max() {
            Some(&highest) if highest > own => FenceCheck::Claimed(highest),
            _ if claims.iter().flatten().count() >= READ_QUORUM => FenceCheck::Clear,
            _ => FenceCheck::Unsure,
        }
    }
}

/// The part of the log that is read back on a slot before it rejoins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RejoinRead {
    /// The start of the group that holds VDL.
    pub from: Lsn,
    /// The end of the log to read back: the highest address that this epoch's writes to the slot reached. It equals
    /// `from` if there is nothing to read.
    pub to: Lsn,
    /// The end of the last group that takes no more records.
    pub end: Lsn,
}

impl QuorumState {
    /// The state of a new epoch that starts at `begin`. Slots that did not take part in the open start unavailable.
    pub fn new(begin: Lsn, took_part: SlotSet) -> QuorumState {
        let slot = |s: Slot| SlotState {
            unavailable: (!took_part.contains(s)).then_some(Away::Absent),
            cursor: begin,
            write: None,
            allocated: begin,
            zeroing: None,
            zeroed: (begin, begin),
            submitted: begin,
            gaps: Gaps::default(),
            missing_from: begin,
        };
        QuorumState {
            begin,
            vcl: begin,
            vdl: begin,
            closed_end: begin,
            closed: VecDeque::new(),
            slots: Slot::ALL.map(slot),
            fenced: None,
        }
    }

    /// Where the epoch began.
    pub fn begin(&self) -> Lsn {
        self.begin
    }

    pub fn vcl(&self) -> Lsn {
        self.vcl
    }

    pub fn vdl(&self) -> Lsn {
        self.vdl
    }

    /// The higher epoch that a fence check found. Once it is set, nothing is written or acknowledged.
    pub fn fenced(&self) -> Option<u64> {
        self.fenced
    }

    pub fn live(&self) -> SlotSet {
        Slot::ALL.into_iter().filter(|s| self.slots[s.index()].unavailable.is_none()).collect()
    }

    /// Why the slot is unavailable; none while it is live.
    pub fn away(&self, slot: Slot) -> Option<Away> {
        self.slots[slot.index()].unavailable
    }

    /// The slot's cursor (Aurora's SCL); none while it is unavailable.
    pub fn cursor(&self, slot: Slot) -> Option<Lsn> {
        let s = &self.slots[slot.index()];
        s.unavailable.is_none().then_some(s.cursor)
    }

    /// The log write that is in flight to the slot.
    pub fn busy(&self, slot: Slot) -> Option<(Lsn, Lsn)> {
        self.slots[slot.index()].write
    }

    // Methods that track the groups which take no more records, and that advance VCL and VDL.

    /// Adds the next group that takes no more records. From now on it can be written to the slots.
    pub fn close_group(&mut self, group: ClosedGroup) {
        assert!(group.begin == self.closed_end && group.end > group.begin, "groups tile the log");
        self.closed_end = group.end;
        self.closed.push_back(group);
    }

    /// The end of the last closed group, that is, the last group that takes no more records.
    pub fn closed_end(&self) -> Lsn {
        self.closed_end
    }

    /// Whether the writer should stop adding records to the current group so that it can be written. That is so once
    /// four live slots are idle and have all earlier groups.
    pub fn wants_group(&self) -> bool {
        let idle = |s: &SlotState| s.unavailable.is_none() && s.write.is_none() && s.cursor == self.closed_end;
        self.slots.iter().filter(|s| idle(s)).count() >= WRITE_QUORUM
    }

    /// Returns the address up to which four slots are durable, if it is beyond VCL. The caller must then run a fence
    /// check, and pass its result and this address to [`QuorumState::fence_checked`].
    pub fn wants_fence_check(&self) -> Option<Lsn> {
        let quorum = self.fourth_highest(|s| s.cursor)?;
        (quorum > self.vcl && self.fenced.is_none()).then_some(quorum)
    }

    /// Applies the result of a fence check that began when four slots were durable up to `quorum`. True if VDL moved.
    pub fn fence_checked(&mut self, quorum: Lsn, check: FenceCheck) -> bool {
        match check {
            FenceCheck::Claimed(epoch) => {
                self.fenced = Some(epoch);
                false
            }
            FenceCheck::Unsure => false,
            FenceCheck::Clear if self.fenced.is_some() => false,
            FenceCheck::Clear => {
                self.vcl = self.vcl.max(quorum);
                let n = self.closed.partition_point(|g| g.end <= self.vcl);
                let vdl = self.closed.iter().take(n).rev().find_map(|g| g.cpl);
                let before = self.vdl;
                self.vdl = self.vdl.max(vdl.unwrap_or(before));
                assert!(self.vdl <= self.vcl, "only log that four slots have is acknowledged");
                while self.closed.front().is_some_and(|g| g.end <= self.vdl) {
                    self.closed.pop_front();
                }
                self.vdl > before
            }
        }
    }

    /// The start of the group that holds VDL, or of the next group if VDL is at a group's end.
    pub fn vdl_group(&self) -> Lsn {
        self.closed.front().map_or(self.closed_end, |g| g.begin)
    }

    /// The fourth highest result of `value` among the live slots; none if fewer than four are live.
    fn fourth_highest(&self, value: impl Fn(&SlotState) -> Lsn) -> Option<Lsn> {
        // Use an array and not a `Vec`, because this runs at each step of writing the log and must not allocate.
        let mut all = [Lsn::NONE; SLOTS];
        let mut live = 0;
        for slot in self.slots.iter().filter(|s| s.unavailable.is_none()) {
            all[live] = value(slot);
            live += 1;
        }
        all[..live].sort_unstable_by(|a, b| b.cmp(a));
        seeded_bug!(AckOnThree: return all[..live].get(WRITE_QUORUM - 2).copied());
        all[..live].get(WRITE_QUORUM - 1).copied()
    }

    // Methods for writing the log to the slots.

    /// The next write to a slot: whole groups of one frame. The caller submits it, and reports it to
    /// [`QuorumState::submitted`].
    #[inline]
    pub fn next_write(&self, slot: Slot) -> Option<(Lsn, Lsn)> {
        let s = &self.slots[slot.index()];
        if s.cursor >= self.closed_end || s.write.is_some() || s.unavailable.is_some() || self.fenced.is_some() {
            return None;
        }
        let zeroing_from = s.zeroing.map_or(Lsn::MAX, |(from, _)| from);
        seeded_bug!(WriteUnderZeroing: zeroing_from = Lsn::MAX);
        let limit = (self.vcl + format::LAL).min(s.allocated).min(zeroing_from);
        let frame_end = s.cursor.floor(format::FRAME) + format::FRAME;
        let mut to = frame_end.min(self.closed_end);
        if to > limit {
            // End the write with the last group that ends at or below `limit`.
            let n = self.closed.partition_point(|g| g.end <= limit);
            to = self.closed.get(n.checked_sub(1)?)?.end;
        }
        (to > s.cursor).then_some((s.cursor, to))
    }

    /// Records that a write was submitted to the slot.
    pub fn submitted(&mut self, slot: Slot, from: Lsn, to: Lsn) {
        let s = &mut self.slots[slot.index()];
        assert!(s.write.is_none() && s.cursor == from, "a slot has one write at a time, from its cursor on");
        s.write = Some((from, to));
        s.submitted = s.submitted.max(to);
    }

    /// Records that the log write in flight to the slot has finished. If it failed, the slot becomes unavailable.
    pub fn wrote(&mut self, slot: Slot, failed: Option<Away>) {
        let Some((_, to)) = self.slots[slot.index()].write.take() else { return };
        match failed {
            Some(why) => self.mark_unavailable(slot, why),
            None if self.slots[slot.index()].unavailable.is_none() => self.slots[slot.index()].cursor = to,
            None => (),
        }
    }

    /// Whether the clean mark may be written: every live slot has the entire log, and no write or zeroing is in flight
    /// to any slot.
    pub fn is_clean(&self) -> bool {
        self.vcl == self.closed_end
            && self.slots.iter().all(|s| {
                let drained = s.write.is_none() && s.zeroing.is_none();
                seeded_bug!(CleanUnderWrite: drained = s.zeroing.is_none());
                seeded_bug!(CleanUnderZeroing: drained = s.write.is_none());
                drained && (s.unavailable.is_some() || s.cursor == self.closed_end)
            })
    }

    // Methods for allocating and zeroing space ahead of the log.

    /// Records that space on the slot is allocated up to `to`.
    pub fn allocated(&mut self, slot: Slot, to: Lsn) {
        let s = &mut self.slots[slot.index()];
        s.allocated = s.allocated.max(to);
    }

    pub fn allocated_to(&self, slot: Slot) -> Lsn {
        self.slots[slot.index()].allocated
    }

    /// The address up to which appends are accepted, because four live slots have allocated the space.
    pub fn space(&self) -> Lsn {
        self.fourth_highest(|s| s.allocated).unwrap_or(Lsn::NONE)
    }

    /// Forgets the slot's allocated and zeroed space, because its directory was emptied or replaced.
    pub fn forget_space(&mut self, slot: Slot) {
        let s = &mut self.slots[slot.index()];
        s.allocated = s.cursor;
        s.zeroed = (s.cursor, s.cursor);
    }

    /// Returns `from..to` if that range can be zeroed on the slot now: its space is allocated, no closed group lies in
    /// it, and it ends at or below `reach(VCL)`, the limit for writes in flight (I6, see the protocol page). The caller
    /// starts the zeroing, and reports it to [`QuorumState::zeroes`].
    pub fn next_zeroing(&self, slot: Slot, from: Lsn, to: Lsn) -> Option<(Lsn, Lsn)> {
        let s = &self.slots[slot.index()];
        if s.unavailable.is_some() || s.zeroing.is_some() || self.fenced.is_some() || from < self.closed_end {
            return None;
        }
        let limit = s.allocated.min(reach(self.vcl));
        seeded_bug!(ZeroBeyondReach: limit = s.allocated);
        (to <= limit && to > from).then_some((from, to))
    }

    /// Records that zeroing of the range has started. No log write touches the range before [`QuorumState::zeroed`].
    pub fn zeroes(&mut self, slot: Slot, from: Lsn, to: Lsn) {
        let s = &mut self.slots[slot.index()];
        assert!(
            s.zeroing.is_none() && from >= self.closed_end,
            "a slot zeroes one range at a time, behind the closed log"
        );
        s.zeroing = Some((from, to));
    }

    /// Records that the zeroing in flight on the slot has finished. `done` is true if it succeeded.
    pub fn zeroed(&mut self, slot: Slot, done: bool) {
        let s = &mut self.slots[slot.index()];
        if let Some((from, to)) = s.zeroing.take()
            && done
            && s.unavailable.is_none()
        {
            s.zeroed = (if from == s.zeroed.1 { s.zeroed.0 } else { from }, to);
        }
    }

    /// Whether all of the range was zeroed on the slot, durably or not.
    pub fn is_zeroed(&self, slot: Slot, from: Lsn, to: Lsn) -> bool {
        let s = &self.slots[slot.index()];
        s.zeroed.0 <= from && to <= s.zeroed.1
    }

    pub fn is_zeroing(&self, slot: Slot) -> bool {
        self.slots[slot.index()].zeroing.is_some()
    }

    /// The end of the last range that was zeroed on the slot.
    pub fn zeroed_to(&self, slot: Slot) -> Lsn {
        self.slots[slot.index()].zeroed.1
    }

    // Methods for slots that become unavailable and rejoin.

    /// Makes the slot unavailable: it gets no log writes, and its cursor is ignored. An earlier reason is kept.
    pub fn mark_unavailable(&mut self, slot: Slot, why: Away) {
        let s = &mut self.slots[slot.index()];
        if s.unavailable.is_none() {
            s.unavailable = Some(why);
            s.missing_from = s.cursor;
        }
    }

    /// The part of the log to read back on an unavailable slot before it rejoins. None while a write or zeroing is in
    /// flight to it (I29, see the protocol page).
    pub fn rejoin_read(&self, slot: Slot) -> Option<RejoinRead> {
        let s = &self.slots[slot.index()];
        let drained = s.write.is_none() && s.zeroing.is_none();
        seeded_bug!(RejoinUnderWrite: drained = s.zeroing.is_none());
        let from = self.vdl_group();
        let read = RejoinRead { from, to: s.submitted.max(from), end: self.closed_end };
        (s.unavailable.is_some() && drained && self.fenced.is_none()).then_some(read)
    }

    /// Makes the slot live again. It must hold the newest claim and decision, and its groups up to `verified` must have
    /// been read back and flushed. False if VDL has passed `verified`, so that the slot must be read again.
    pub fn rejoin(&mut self, slot: Slot, verified: Lsn) -> bool {
        let group = self.vdl_group();
        let closed_end = self.closed_end;
        let s = &mut self.slots[slot.index()];
        seeded_bug!(RejoinUnderWrite: s.write = None;);
        if s.unavailable.is_none() || s.write.is_some() || s.zeroing.is_some() {
            return false;
        }
        let cursor = if verified >= group && verified <= closed_end {
            Some(verified)
        } else if s.submitted <= group {
            Some(group)
        } else {
            None
        };
        seeded_bug!(RejoinAtTail: cursor = Some(closed_end));
        seeded_bug!(RejoinRewrites: cursor = Some(group));
        let Some(cursor) = cursor else { return false };
        // The slot's disk may have been swapped while the slot was unavailable, so trust only the log that was just
        // read back from it. Any later log counts as a gap, even if the slot once reported it as durable.
        let missing = Gap { from: s.missing_from.min(verified), to: cursor.min(group) };
        seeded_bug!(LossForgotten: missing = Gap { from: s.missing_from, ..missing });
        seeded_bug!(AbsenceForgotten: missing = Gap::NONE);
        s.gaps.add(missing);
        s.cursor = cursor;
        // Treat the slot's space as allocated up to its new cursor, so that none is allocated for the gap, whose log
        // may have been freed. Repair allocates what it needs.
        s.allocated = s.allocated.max(cursor);
        s.zeroed = (self.begin, self.begin);
        s.unavailable = None;
        true
    }

    // Methods for the slots' gaps.

    /// The ranges that the slot may lack, including the current gap of an unavailable slot.
    pub fn gaps(&self, slot: Slot) -> Vec<Gap> {
        let s = &self.slots[slot.index()];
        let mut gaps = s.gaps.clone();
        if s.unavailable.is_some() {
            gaps.add(Gap { from: s.missing_from, to: self.closed_end });
        }
        gaps.as_slice().to_vec()
    }

    /// The ranges of log that the slot may lack. They include any log below the redo point `redo` that a live slot has
    /// not received yet, because after a kill the next opener looks for missing groups only from the redo point on.
    pub fn gaps_below(&self, slot: Slot, redo: Lsn) -> Vec<Gap> {
        let Some(cursor) = self.cursor(slot) else { return self.gaps(slot) };
        let mut gaps = self.slots[slot.index()].gaps.clone();
        // The log below the redo point that the slot has not received yet. It is empty if the slot's cursor is past the
        // redo point.
        let unwritten = Gap { from: cursor, to: redo };
        seeded_bug!(LagForgotten: unwritten = Gap::NONE);
        gaps.add(unwritten);
        gaps.as_slice().to_vec()
    }

    /// The slot's recorded gaps, without the gap that is still growing if the slot is unavailable now.
    pub fn past_gaps(&self, slot: Slot) -> &Gaps {
        &self.slots[slot.index()].gaps
    }

    /// Adds a range that the slot may lack, such as one that an earlier epoch left or the slot's superblock lists.
    pub fn mark_possible_gap(&mut self, slot: Slot, gap: Gap) {
        self.slots[slot.index()].gaps.add(gap);
    }

    /// Removes `range` from the slot's gaps. Every group that begins in it must be valid and durable on the slot.
    pub fn repaired(&mut self, slot: Slot, range: Gap) {
        self.slots[slot.index()].gaps.remove(range);
    }
}

/// Hashes for the test that explores all states of the protocol. Each slot is hashed separately, so that states which
/// differ only in the order of their slots can be treated as one.
#[cfg(any(test, feature = "sim"))]
impl QuorumState {
    pub fn hash_slot(&self, slot: Slot, hasher: &mut impl std::hash::Hasher) {
        std::hash::Hash::hash(&self.slots[slot.index()], hasher);
    }

    pub fn hash_rest(&self, hasher: &mut impl std::hash::Hasher) {
        let QuorumState { begin, vcl, vdl, closed_end, closed, slots: _, fenced } = self;
        std::hash::Hash::hash(&(begin, vcl, vdl, closed_end, closed, fenced), hasher);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const B: u64 = 4096;

    fn writer() -> QuorumState {
        let mut w = QuorumState::new(Lsn(B), SlotSet::ALL);
        Slot::ALL.iter().for_each(|&s| w.allocated(s, Lsn(1 << 30)));
        w
    }

    fn group(w: &mut QuorumState, cpl: bool) -> Lsn {
        let begin = w.closed_end();
        w.close_group(ClosedGroup { begin, end: begin + B, cpl: cpl.then_some(begin + 100) });
        begin + B
    }

    fn write(w: &mut QuorumState, slot: u8) -> bool {
        let Some((from, to)) = w.next_write(Slot(slot)) else { return false };
        w.submitted(Slot(slot), from, to);
        w.wrote(Slot(slot), None);
        true
    }

    fn check_fence(w: &mut QuorumState) -> bool {
        w.wants_fence_check().is_some_and(|q| w.fence_checked(q, FenceCheck::Clear))
    }

    #[test]
    fn vcl_is_the_fourth_highest_cursor_and_vdl_the_highest_cpl_below() {
        let mut w = writer();
        let end = group(&mut w, true);
        for s in 0..3 {
            assert!(write(&mut w, s));
            assert!(!check_fence(&mut w), "three of six are not enough");
        }
        write(&mut w, 3);
        assert!(check_fence(&mut w));
        assert_eq!((w.vcl(), w.vdl()), (end, Lsn(B + 100)));
        group(&mut w, false);
        (0..6).for_each(|s| assert!(write(&mut w, s)));
        assert!(!check_fence(&mut w), "half an MTR moves VCL only");
        assert_eq!((w.vcl(), w.vdl()), (end + B, Lsn(B + 100)));
    }

    #[test]
    fn vcl_and_vdl_wait_for_a_clear_fence_check() {
        let mut w = writer();
        group(&mut w, true);
        (0..4).for_each(|s| assert!(write(&mut w, s)));
        let q = w.wants_fence_check().unwrap();
        assert!(!w.fence_checked(q, FenceCheck::Unsure));
        assert_eq!((w.vcl(), w.vdl()), (Lsn(B), Lsn(B)));
        assert!(!w.fence_checked(q, FenceCheck::Claimed(7)));
        assert!(!w.fence_checked(q, FenceCheck::Clear), "fenced for good");
        assert_eq!((w.vcl(), w.fenced(), w.next_write(Slot(5))), (Lsn(B), Some(7), None));
    }

    #[test]
    fn a_fence_check_needs_three_answers_to_be_clear() {
        let c = |claims: [u64; 6]| claims.map(|c| (c > 0).then_some(c));
        for (claims, want) in [
            ([2, 2, 2, 0, 0, 0], FenceCheck::Clear),
            ([2, 2, 0, 0, 0, 0], FenceCheck::Unsure),
            ([3, 0, 0, 0, 0, 0], FenceCheck::Claimed(3)),
            ([1, 1, 1, 2, 2, 3], FenceCheck::Claimed(3)),
            ([1, 1, 1, 0, 0, 0], FenceCheck::Clear),
        ] {
            assert_eq!(FenceCheck::judge(2, &c(claims)), want, "{claims:?}");
        }
    }

    #[test]
    fn vdl_moves_without_any_two_slots_and_stops_without_three() {
        for a in 0..6u8 {
            for b in 0..a {
                for c in 0..b {
                    let mut w = writer();
                    w.mark_unavailable(Slot(a), Away::Error);
                    w.mark_unavailable(Slot(b), Away::Full);
                    group(&mut w, true);
                    (0..6).for_each(|s| {
                        write(&mut w, s);
                    });
                    assert!(check_fence(&mut w));
                    w.mark_unavailable(Slot(c), Away::Error);
                    group(&mut w, true);
                    (0..6).for_each(|s| {
                        write(&mut w, s);
                    });
                    assert!(!check_fence(&mut w));
                }
            }
        }
    }

    #[test]
    fn no_slot_is_written_further_than_a_lal_beyond_vcl() {
        let mut w = writer();
        let groups = format::LAL / B + 10;
        (0..groups).for_each(|_| {
            group(&mut w, false);
        });
        for s in 0..6 {
            while write(&mut w, s) {}
            assert!(w.cursor(Slot(s)).unwrap() <= Lsn(B) + format::LAL);
        }
        w.wants_fence_check().map(|q| w.fence_checked(q, FenceCheck::Clear));
        (0..6).for_each(|s| while write(&mut w, s) {});
        assert!(w.slots.iter().all(|s| s.cursor == w.closed_end));
    }

    #[test]
    fn a_slot_rejoins_at_vdl_and_is_not_written_again_where_it_verifies() {
        let mut w = writer();
        let first = group(&mut w, true);
        (0..6).for_each(|s| assert!(write(&mut w, s)));
        check_fence(&mut w);
        let second = group(&mut w, true);
        write(&mut w, 0);
        w.mark_unavailable(Slot(0), Away::Error);
        assert_eq!(w.rejoin_read(Slot(0)), Some(RejoinRead { from: Lsn(B), to: second, end: second }));
        // The second group verifies there, and is not written again.
        assert!(w.rejoin(Slot(0), second));
        assert_eq!((w.cursor(Slot(0)), w.gaps(Slot(0))), (Some(second), vec![]));
        // If it does not verify it is written again, from VDL's group on.
        w.mark_unavailable(Slot(0), Away::Error);
        assert!(w.rejoin(Slot(0), first));
        assert_eq!(w.next_write(Slot(0)), Some((first, second)));
    }

    #[test]
    fn data_that_a_slot_had_and_lost_while_unavailable_is_a_gap() {
        let mut w = writer();
        let first = group(&mut w, true);
        (0..6).for_each(|s| assert!(write(&mut w, s)));
        check_fence(&mut w);
        group(&mut w, true);
        assert!(write(&mut w, 0) && w.cursor(Slot(0)) > Some(first));
        w.mark_unavailable(Slot(0), Away::Error);
        // The slot has a blank disk now, on which nothing verifies. Then VDL moves past what the slot had.
        let read = w.rejoin_read(Slot(0)).unwrap();
        assert!(read.from < first);
        group(&mut w, true);
        (1..6).for_each(|s| while write(&mut w, s) {});
        check_fence(&mut w);
        assert!(w.rejoin(Slot(0), read.from));
        assert_eq!(w.gaps(Slot(0)), [Gap { from: read.from, to: w.vdl_group() }]);
    }

    #[test]
    fn data_below_redo_that_a_slot_has_still_to_get_is_listed() {
        let mut w = writer();
        let first = group(&mut w, true);
        let second = group(&mut w, true);
        (0..5).for_each(|s| while write(&mut w, s) {});
        w.mark_possible_gap(Slot(5), Gap { from: Lsn(100), to: Lsn(200) });
        let listed = Gap { from: Lsn(100), to: Lsn(200) };
        for (slot, redo, want) in [
            (0, second, vec![]),
            (0, first, vec![]),
            (5, Lsn(B), vec![listed]),
            (5, first, vec![listed, Gap { from: Lsn(B), to: first }]),
        ] {
            assert_eq!(w.gaps_below(Slot(slot), redo), want, "{slot} below {redo}");
        }
        w.mark_unavailable(Slot(5), Away::Error);
        assert_eq!(
            w.gaps_below(Slot(5), first),
            [listed, Gap { from: Lsn(B), to: second }],
            "an unavailable slot lacks all that was closed since"
        );
    }

    #[test]
    fn a_rejoin_reads_again_when_vdl_has_passed_what_was_read() {
        let mut w = writer();
        group(&mut w, true);
        (0..6).for_each(|s| assert!(write(&mut w, s)));
        check_fence(&mut w);
        // They are submitted to slot 0, which fails: some of the three groups may verify there.
        (0..3).for_each(|_| {
            group(&mut w, true);
        });
        let (from, to) = w.next_write(Slot(0)).unwrap();
        w.submitted(Slot(0), from, to);
        assert_eq!(w.rejoin_read(Slot(0)), None, "the slot is live");
        w.mark_unavailable(Slot(0), Away::Behind);
        assert_eq!(w.rejoin_read(Slot(0)), None, "a write is in flight");
        w.wrote(Slot(0), Some(Away::Error));
        let read = w.rejoin_read(Slot(0)).unwrap();
        // Meanwhile two of them become durable on the other slots: VDL is past what was verified, and below what was
        // submitted.
        w.slots.iter_mut().skip(1).for_each(|s| s.cursor = from + 2 * B);
        assert!(check_fence(&mut w));
        assert!(!w.rejoin(Slot(0), read.from));
        group(&mut w, true);
        (1..6).for_each(|s| {
            write(&mut w, s);
        });
        check_fence(&mut w);
        assert!(w.rejoin(Slot(0), read.from), "all that was ever submitted to it lies below VDL now");
        assert_eq!(
            w.gaps(Slot(0)),
            vec![Gap { from: read.from, to }],
            "the first group was there once, and was not found again"
        );
    }

    #[test]
    fn a_late_write_of_an_unavailable_slot_moves_no_cursor() {
        let mut w = writer();
        group(&mut w, true);
        let (from, to) = w.next_write(Slot(2)).unwrap();
        w.submitted(Slot(2), from, to);
        w.mark_unavailable(Slot(2), Away::Behind);
        w.wrote(Slot(2), None);
        assert_eq!((w.cursor(Slot(2)), w.away(Slot(2))), (None, Some(Away::Behind)));
        assert_eq!(w.slots[2].cursor, from, "nothing reads it now, but equal states must stay equal for the explorer");
        assert!(!w.is_clean());
    }

    #[test]
    fn four_slots_must_be_idle_before_a_group_is_closed() {
        let mut w = writer();
        group(&mut w, true);
        for s in 0..4 {
            assert!(!w.wants_group());
            write(&mut w, s);
        }
        assert!(w.wants_group());
    }

    #[test]
    fn a_write_ends_at_the_end_of_its_frame_or_of_the_allocated_space() {
        // (closed blocks, allocated blocks, written before; the end of the next write), in blocks from the first.
        let frame = format::FRAME / B;
        for (closed, space, cursor, to) in [
            (3, 1000, 1, Some(3)),
            (1, 1000, 1, None),
            (frame + 5, 1000, 2, Some(frame)),
            (frame + 5, 1000, frame, Some(frame + 5)),
            (2 * frame + 5, 1000, frame + 1, Some(2 * frame)),
            (9, 5, 1, Some(5)),
            (9, 1, 1, None),
            (frame + 5, frame - 1, 2, Some(frame - 1)),
        ] {
            let mut w = QuorumState::new(Lsn(B), SlotSet::ALL);
            assert_eq!((w.begin(), w.space()), (Lsn(B), Lsn(B)));
            w.allocated(Slot(0), Lsn(space * B));
            // Allocated space never shrinks.
            w.allocated(Slot(0), Lsn(B));
            assert_eq!(w.allocated_to(Slot(0)), Lsn(space * B));
            (1..closed).for_each(|_| {
                group(&mut w, true);
            });
            w.slots[0].cursor = Lsn(cursor * B);
            assert_eq!(w.next_write(Slot(0)), to.map(|to| (Lsn(cursor * B), Lsn(to * B))), "{closed} {space} {cursor}");
        }
    }

    #[test]
    fn a_slot_that_rejoins_needs_no_space_below_its_cursor() {
        for (before, after) in [(2, 5), (5, 5), (7, 7)] {
            let mut w = QuorumState::new(Lsn(B), SlotSet::ALL);
            (0..5).for_each(|s| w.allocated(Slot(s), Lsn(9 * B)));
            w.allocated(Slot(5), Lsn(before * B));
            w.mark_unavailable(Slot(5), Away::Absent);
            for _ in 0..5 {
                group(&mut w, true);
            }
            (0..5).for_each(|s| assert!(write(&mut w, s)));
            assert!(check_fence(&mut w));
            assert!(w.rejoin(Slot(5), Lsn(B)));
            assert_eq!((w.cursor(Slot(5)), w.allocated_to(Slot(5))), (Some(Lsn(5 * B)), Lsn(after * B)));
        }
    }

    #[test]
    fn a_slot_behind_vdl_is_written_up_to_its_space() {
        // The ends of groups below VDL are forgotten, so a write that is limited by space cannot end between them.
        let mut w = QuorumState::new(Lsn(B), SlotSet::ALL);
        (0..5).for_each(|s| w.allocated(Slot(s), Lsn(9 * B)));
        w.allocated(Slot(5), Lsn(2 * B));
        w.close_group(ClosedGroup { begin: Lsn(B), end: Lsn(2 * B), cpl: Some(Lsn(2 * B)) });
        (0..5).for_each(|s| assert!(write(&mut w, s)));
        assert!(check_fence(&mut w));
        assert_eq!((w.closed.len(), w.next_write(Slot(5))), (0, Some((Lsn(B), Lsn(2 * B)))));
    }

    #[test]
    fn appends_are_accepted_where_four_live_slots_have_space() {
        let mut w = QuorumState::new(Lsn(B), SlotSet::ALL);
        Slot::ALL.iter().for_each(|&s| w.allocated(s, Lsn(u64::from(s.0 + 2) * B)));
        assert_eq!(w.space(), Lsn(4 * B));
        w.mark_unavailable(Slot(5), Away::Full);
        assert_eq!((w.space(), w.away(Slot(5)), w.live().len()), (Lsn(3 * B), Some(Away::Full), 5));
        w.mark_unavailable(Slot(5), Away::Error);
        assert_eq!(w.away(Slot(5)), Some(Away::Full), "the first reason stays");
        w.mark_unavailable(Slot(4), Away::Error);
        w.mark_unavailable(Slot(0), Away::Error);
        assert_eq!((w.space(), w.live()), (Lsn::NONE, [1, 2, 3].map(Slot).into_iter().collect()));
    }

    #[test]
    fn calls_out_of_order_panic() {
        let broken = |f: &dyn Fn(&mut QuorumState)| {
            let mut w = writer();
            group(&mut w, true);
            std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| f(&mut w))).is_err()
        };
        let close_group = |w: &mut QuorumState, begin, end| {
            w.close_group(ClosedGroup { begin: Lsn(begin), end: Lsn(end), cpl: None })
        };
        assert!(!broken(&|w| close_group(w, 2 * B, 3 * B)));
        assert!(broken(&|w| close_group(w, 2 * B, 2 * B)), "an empty group");
        assert!(broken(&|w| close_group(w, 3 * B, 4 * B)), "a hole in the log");
        assert!(!broken(&|w| w.submitted(Slot(0), Lsn(B), Lsn(2 * B))));
        assert!(broken(&|w| w.submitted(Slot(0), Lsn(2 * B), Lsn(3 * B))), "not at the cursor");
        assert!(
            broken(&|w| (0..2).for_each(|_| w.submitted(Slot(0), Lsn(B), Lsn(2 * B)))),
            "a write is in flight already"
        );
    }

    #[test]
    fn zeroing_and_log_writes_never_touch_the_same_blocks() {
        let mut w = writer();
        let (end, slot) = (group(&mut w, true), Slot(5));
        assert_eq!(w.next_zeroing(slot, Lsn(B), end + B), None, "closed groups lie there");
        assert_eq!(w.next_zeroing(slot, end + B, reach(w.vcl()) + B), None, "the next epoch may begin there");
        assert_eq!(w.next_zeroing(slot, end + B, end + B), None, "an empty range");
        let range = (end + B, end + 3 * B);
        assert_eq!(w.next_zeroing(slot, range.0, range.1), Some(range));
        w.zeroes(slot, range.0, range.1);
        assert_eq!(w.next_zeroing(slot, range.1, range.1 + B), None, "one at a time");
        // The log is written up to the zeroed range, and no further.
        (0..4).for_each(|_| {
            group(&mut w, true);
        });
        assert_eq!(w.next_write(slot), Some((Lsn(B), range.0)));
        assert_eq!(w.next_write(Slot(0)), Some((Lsn(B), w.closed_end())));
        assert!(write(&mut w, 5) && w.next_write(slot).is_none() && !w.is_clean());
        // The zeroing goes on after the slot became unavailable, and the slot does not rejoin before it ends.
        w.mark_unavailable(slot, Away::Error);
        assert_eq!((w.rejoin_read(slot), w.rejoin(slot, Lsn(B)), w.zeroed_to(slot)), (None, false, Lsn(B)));
        w.zeroed(slot, true);
        assert!(w.rejoin_read(slot).is_some() && w.zeroed_to(slot) == Lsn(B), "it may be another disk by now");
        assert!(w.rejoin(slot, Lsn(B)));
        let range = (w.closed_end(), w.closed_end() + B);
        w.zeroes(slot, range.0, range.1);
        w.zeroed(slot, true);
        assert_eq!(w.zeroed_to(slot), range.1);
        for (from, is_one_run) in [(range.1, true), (range.1 + 2 * B, false)] {
            w.zeroes(slot, from, from + B);
            assert!(!w.is_zeroed(slot, from, from + B));
            w.zeroed(slot, true);
            assert_eq!(w.is_zeroed(slot, range.0, from + B), is_one_run);
            assert!(w.is_zeroed(slot, from, from + B) && !w.is_zeroed(slot, from, from + 2 * B));
        }
        w.mark_unavailable(slot, Away::Error);
        assert!(w.rejoin(slot, Lsn(B)) && !w.is_zeroed(slot, range.1 + 2 * B, range.1 + 3 * B));
        w.forget_space(slot);
        assert_eq!(w.zeroed_to(slot), w.cursor(slot).unwrap());
    }

    #[test]
    fn a_log_is_clean_when_every_live_slot_has_all_and_nothing_is_in_flight() {
        let mut w = writer();
        assert!(w.is_clean());
        group(&mut w, true);
        assert!(!w.is_clean());
        (0..5).for_each(|s| assert!(write(&mut w, s)));
        check_fence(&mut w);
        assert!(!w.is_clean(), "one slot lacks the group");
        let (from, to) = w.next_write(Slot(5)).unwrap();
        w.submitted(Slot(5), from, to);
        assert_eq!((w.busy(Slot(5)), w.busy(Slot(0)), w.next_write(Slot(5))), (Some((from, to)), None, None));
        w.mark_unavailable(Slot(5), Away::Behind);
        assert!(!w.is_clean(), "the slot is unavailable, but its write may still land");
        w.wrote(Slot(5), Some(Away::Error));
        assert!(w.is_clean());
        group(&mut w, false);
        (0..5).for_each(|s| assert!(write(&mut w, s)));
        assert!(!w.is_clean(), "VCL has not moved");
    }

    #[test]
    fn a_fenced_writer_starts_no_fence_check_and_no_rejoin() {
        let mut w = writer();
        group(&mut w, true);
        w.mark_unavailable(Slot(5), Away::Error);
        (0..4).for_each(|s| assert!(write(&mut w, s)));
        assert!(w.wants_fence_check().is_some() && w.rejoin_read(Slot(5)).is_some());
        w.fence_checked(Lsn(2 * B), FenceCheck::Claimed(9));
        assert_eq!((w.wants_fence_check(), w.rejoin_read(Slot(5)), w.fenced()), (None, None, Some(9)));
    }

    #[test]
    fn a_clear_fence_check_moves_vcl_only_forward_and_vdl_to_the_last_cpl() {
        let mut w = writer();
        let ends: Vec<Lsn> = [true, true, false].map(|cpl| group(&mut w, cpl)).into();
        (0..4).for_each(|s| assert!(write(&mut w, s)));
        assert_eq!(w.wants_fence_check(), Some(ends[2]));
        // (the address at which a fence check began; whether VDL moves, VCL, VDL, groups kept)
        for (quorum, moved, vcl, vdl, kept) in [
            (ends[0], true, ends[0], Lsn(B + 100), 3),
            (ends[2], true, ends[2], Lsn(2 * B + 100), 2),
            (ends[1], false, ends[2], Lsn(2 * B + 100), 2),
        ] {
            assert_eq!(w.fence_checked(quorum, FenceCheck::Clear), moved, "{quorum}");
            assert_eq!((w.vcl(), w.vdl(), w.closed.len()), (vcl, vdl, kept), "{quorum}");
        }
        assert_eq!(w.wants_fence_check(), None);
    }

    #[test]
    fn a_slot_rejoins_when_unavailable_and_drained_within_the_closed_log() {
        let mut w = writer();
        let end = group(&mut w, true);
        assert!(!w.rejoin(Slot(0), end), "the slot is live");
        let (from, to) = w.next_write(Slot(0)).unwrap();
        w.submitted(Slot(0), from, to);
        w.mark_unavailable(Slot(0), Away::Error);
        assert!(!w.rejoin(Slot(0), end), "a write is in flight");
        w.wrote(Slot(0), Some(Away::Error));
        assert_eq!(w.rejoin_read(Slot(0)), Some(RejoinRead { from, to, end }));
        // A group that this writer did not close cannot verify.
        assert!(!w.rejoin(Slot(0), end + B));
        assert!(w.rejoin(Slot(0), from), "nothing verified: from VDL's group on");
        assert_eq!((w.cursor(Slot(0)), w.away(Slot(0))), (Some(from), None));
    }

    #[test]
    fn an_unavailable_slot_lacks_the_groups_closed_since() {
        let mut w = writer();
        let end = group(&mut w, true);
        (0..5).for_each(|s| assert!(write(&mut w, s)));
        w.mark_unavailable(Slot(0), Away::Error);
        w.mark_unavailable(Slot(5), Away::Error);
        let gap = Gap { from: Lsn(B), to: end };
        assert_eq!((w.gaps(Slot(0)), w.gaps(Slot(1)), w.gaps(Slot(5))), (vec![], vec![], vec![gap]));
        // VDL moves to the next group: what lies below is left to repair.
        group(&mut w, true);
        (1..5).for_each(|s| assert!(write(&mut w, s)));
        check_fence(&mut w);
        assert!(w.rejoin(Slot(5), end));
        assert_eq!((w.gaps(Slot(5)), w.next_write(Slot(5))), (vec![gap], Some((end, end + B))));
    }
}
