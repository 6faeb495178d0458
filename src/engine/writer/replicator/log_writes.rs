//! Writes the log: groups are closed when enough slots are idle, and each slot gets one write at a time, from its
//! cursor on.

use crate::base::lsn::format;
use crate::base::lsn::{Lsn, Slot, SlotSet};
use crate::base::spans;
use crate::engine::log::ring;
use crate::engine::slot::writer_disk::LogWrite;
use crate::engine::writer::replicator::Replicator;
use crate::engine::writer::replicator::replica::{Replica, ReplicaSet};
use crate::health::Away;

impl Replicator {
    /// Closes the open group if it is due, and starts the slots' next log writes. Returns true if a group was closed.
    pub(super) fn write_log(&mut self) -> bool {
        if self.replicas.tickets.is_over() {
            return false;
        }
        let with_large_sectors = self.follow_sectors();
        let mut closed = self.take_closed();
        if self.replicas.quorum.wants_group() && !self.gathers() && self.replicas.log.close_group() {
            let from = self.replicas.quorum.closed_end();
            self.gathering.note_commits(self.pacer.commit_end() > from);
            self.gathering.sent(self.replicas.now, self.replicas.log.mtrs(), self.replicas.tickets.wait_counts());
            self.take_closed();
            let quorum = &self.replicas.quorum;
            self.zeroing.sent(from, quorum.closed_end(), quorum, self.replicas.now);
            closed = true;
        }
        let later = self.put_off();
        for slot in Slot::ALL.into_iter().filter(|slot| !later.contains(*slot)) {
            let Some((from, to)) = self.replicas.quorum.next_write(slot) else {
                self.leave_behind(slot);
                continue;
            };
            // The next write could tear this write's last sector (I84), so wait for the group that fills the sector.
            if with_large_sectors.contains(slot)
                && !to.0.is_multiple_of(format::BLOCK_MIN)
                && !self.replicas.log.is_shut()
            {
                continue;
            }
            match self.replicas.log.ring.get(from) {
                Some(frame) => {
                    assert!(to <= self.replicas.log.published(), "only encoded records are written");
                    // The next epoch starts above VCL + LAL (I5, I25).
                    assert!(to <= self.replicas.quorum.vcl() + format::LAL, "no write passes the limit ahead of VCL");
                    self.replicas.quorum.submitted(slot, from, to);
                    spans::sent(to);
                    let is_over_zeros =
                        self.replicas.quorum.is_zeroed(slot, from, to) && to <= self.zeroing.durable_to(slot);
                    self.replicas.disk.write(LogWrite { slot, from, to, frame, is_over_zeros });
                }
                // The ring has dropped the log that the slot needs next.
                None => {
                    self.mark_unavailable(slot, Away::Behind);
                    self.replicas[slot].retry_at = self.replicas.now;
                }
            }
        }
        closed
    }

    /// Chooses the block size to which groups are padded: the small one only while all live slots have small disk
    /// sectors. Returns the live slots with larger sectors.
    fn follow_sectors(&self) -> SlotSet {
        let ReplicaSet { geometry, quorum, disk, log, .. } = &self.replicas;
        if !geometry.has_small_blocks() {
            return SlotSet::NONE;
        }
        let large: SlotSet = quorum.live().iter().filter(|slot| !disk.has_small_sectors(*slot)).collect();
        log.lock().pad_groups_to(if large == SlotSet::NONE { format::SMALL_BLOCK } else { format::BLOCK_MIN });
        large
    }

    /// The slots whose next write waits for more groups.
    fn put_off(&mut self) -> SlotSet {
        let (Some(stagger), replicas) = (&mut self.stagger, &self.replicas) else { return SlotSet::NONE };
        if replicas.closing {
            stagger.hurry(Lsn::MAX);
        }
        stagger.put_off(&replicas.quorum, replicas.which(Replica::has_any_job), replicas.now)
    }

    /// Whether the open group waits for more commits, although the slots are idle.
    fn gathers(&mut self) -> bool {
        let ReplicaSet { now, log, tickets, closing, quorum, .. } = &self.replicas;
        let waits = || tickets.wait_counts();
        self.gathering.idle(*now, || log.mtrs(), waits);
        self.zeroing.idle(*now);
        if *closing {
            return false;
        }
        if self.gathering.holds(*now, waits) {
            return true;
        }
        let awaits_commit = self.pacer.commit_end() <= quorum.closed_end() && *now < self.gathering.background_until();
        (awaits_commit || *now < self.gathering.until()) && !tickets.any()
    }

    /// Until this time the open group may be delayed for more commits, even though threads wait for its acknowledgment.
    #[inline]
    pub fn holds_until(&self) -> Option<std::time::Duration> {
        self.gathering.holds_until()
    }

    /// Before this time, the open group is sent only if a thread or task waits for a commit.
    pub fn gathers_until(&self) -> std::time::Duration {
        self.gathering.until()
    }

    /// Makes a slot unavailable that takes no writes, because a write hangs or its disk is full, once the ring has
    /// dropped the log that it needs. A full slot also becomes unavailable at a close, so that the close is clean
    /// without it, and once log ahead of its cursor is freed: it could neither punch before writing that log, nor write
    /// before punching.
    fn leave_behind(&mut self, slot: Slot) {
        let (replicas, vcl) = (&self.replicas, self.replicas.quorum.vcl());
        let Some(cursor) = replicas.quorum.cursor(slot).filter(|cursor| *cursor < vcl) else { return };
        let is_full = replicas[slot].full;
        let is_behind = cursor + ring::SPAN / 2 < vcl && replicas.log.ring.get(cursor).is_none();
        let must_skip = || replicas.closing || cursor < self.punching.end();
        if is_behind || is_full && must_skip() && replicas.quorum.busy(slot).is_none() {
            self.mark_unavailable(slot, if is_full { Away::Full } else { Away::Behind });
            self.replicas.retry_later(slot, self.replicas.now);
        }
    }

    /// Hands closed groups to the quorum state. True if there were any.
    fn take_closed(&mut self) -> bool {
        let mut any = false;
        while let Some(group) = self.replicas.log.next_closed() {
            self.replicas.quorum.close_group(group);
            self.zeroing.count_group(group.end - group.begin, self.replicas.now);
            any = true;
        }
        any
    }
}
