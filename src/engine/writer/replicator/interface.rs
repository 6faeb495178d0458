//! The requests that the rest of the writer can make to the replicator: a handle for each of its parts, and methods for
//! requests that involve several parts or a poll. Status queries are in `facts`.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, Slot, SlotSet};
use crate::base::sync::Arc;
use crate::engine::checkpoint::freed::FreedRanges;
use crate::engine::log::board::Board;
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::quorum::cursors::QuorumState;
use crate::engine::slot::job::JobKind;
#[cfg(feature = "backup")]
use crate::engine::writer::replicator::acknowledge::CommitModeHandle;
use crate::engine::writer::replicator::closing::ClosingHandle;
use crate::engine::writer::replicator::coding::CodingHandle;
use crate::engine::writer::replicator::copy_set::CopySet;
use crate::engine::writer::replicator::idle_probe::ProbeStep;
use crate::engine::writer::replicator::log_writes::{FellBehind, LogWriter};
use crate::engine::writer::replicator::punching::PunchingHandle;
use crate::engine::writer::replicator::repair::handle::RepairHandle;
use crate::engine::writer::replicator::space::SpaceHandle;
use crate::engine::writer::replicator::superblocks::SuperblocksHandle;
use crate::engine::writer::replicator::{Replicator, tail_merge};
use crate::error::{ReplaceError, SlotFault};
use crate::health::Away;
use crate::health::event::Event;
use std::collections::VecDeque;
use std::time::Duration;

/// Accessors for the replicator's individual components.
impl Replicator {
    pub fn copies(&self) -> &CopySet {
        &self.copies
    }

    /// Cursors, VCL and VDL.
    pub fn quorum(&self) -> &QuorumState {
        &self.copies.quorum
    }

    pub fn log_writer(&self) -> &LogWriter {
        &self.log_writer
    }

    pub fn space(&mut self) -> SpaceHandle<'_> {
        SpaceHandle { space: &mut self.space, copies: &mut self.copies, stall: &mut self.stall }
    }

    pub fn superblocks(&mut self) -> SuperblocksHandle<'_> {
        let scrub = self.repair.scrub_mark();
        SuperblocksHandle { superblocks: &mut self.superblocks, copies: &mut self.copies, scrub }
    }

    pub fn punching(&mut self) -> PunchingHandle<'_> {
        PunchingHandle { punching: &mut self.punching, copies: &self.copies, fence: &mut self.fence }
    }

    pub fn repair(&mut self) -> RepairHandle<'_> {
        RepairHandle { repair: &mut self.repair, copies: &mut self.copies, superblocks: &mut self.superblocks }
    }

    pub fn coding(&mut self) -> CodingHandle<'_> {
        let Replicator { coding, copies, repair, superblocks, fence, punching, .. } = self;
        CodingHandle { coding, copies, repair, superblocks, fence, punchable: punching.punchable() }
    }

    #[cfg(feature = "backup")]
    pub fn commit_mode(&mut self) -> CommitModeHandle<'_> {
        let Replicator { acknowledger, copies, superblocks, stall, .. } = self;
        CommitModeHandle { acknowledger, copies, superblocks, stall }
    }

    pub fn closing(&mut self) -> ClosingHandle<'_> {
        ClosingHandle { copies: &mut self.copies, repair: &self.repair, coding: &self.coding }
    }
}

/// The requests that the rest of the writer can make to the replicator.
impl Replicator {
    /// Stops deferring writes of the log that was appended so far. The next poll starts the deferred writes.
    pub fn hurry(&mut self) {
        self.log_writer.hurry(&self.copies);
    }

    /// Starts copying the durable log to the shared log tail.
    pub fn post_to(&mut self, board: Arc<Board>) {
        self.acknowledger.post_to(board, &self.copies);
    }

    /// Makes the next poll run a fence check even if nothing was written.
    pub fn want_fence_check(&mut self) {
        self.fence.waiting.check = true;
    }

    /// Whether the disk has reported a claim by a newer writer. If so, the next fence check stops this writer.
    pub fn has_seen_claim(&mut self) -> bool {
        self.copies.disk.has_seen_claim()
    }

    /// See [`WriterDisk::close_idle_files`](crate::engine::slot::writer_disk::WriterDisk::close_idle_files).
    pub fn close_idle_files(&mut self) {
        self.copies.disk.close_idle_files();
    }

    /// Probes the disks if the volume has been idle for long enough. Returns the time until the next call is due.
    pub fn probe_if_idle(&mut self, now: Duration) -> Option<Duration> {
        if self.copies.tickets.is_over() {
            return None;
        }
        let (step, pause) = self.idle_probe.step(self.copies.log.tail(), now);
        match step {
            ProbeStep::Wait => return Some(pause),
            // A newer writer removes this one's superblocks, which would look like a fault of all disks.
            ProbeStep::Begin if self.has_seen_claim() => self.want_fence_check(),
            ProbeStep::Begin => self.superblocks.check_all(),
            ProbeStep::Judge => {
                self.poll(now);
                let live = self.copies.quorum.live();
                let hung = live.and(self.copies.which(|copy| copy.has_job(JobKind::CheckSuperblock)));
                // Giving up more would refuse commits that may yet succeed.
                if live.minus(hung).len() >= WRITE_QUORUM {
                    hung.iter().for_each(|slot| self.fell_behind(slot, FellBehind::Blocked(Away::Behind)));
                }
            }
        }
        self.poll(now);
        Some(pause)
    }

    /// Clears the faults of all slots.
    pub fn forget_faults(&mut self) {
        Slot::ALL.into_iter().for_each(|slot| self.copies.faults.forget(slot));
        self.superblocks.update_now();
    }

    /// Queues an event for delivery.
    pub fn report(&mut self, event: Event) {
        self.copies.events.push(event);
    }

    /// Queues an event if opening the slot showed that its history has diverged from the volume's.
    pub fn report_if_diverged(&mut self, slot: Slot, fault: &SlotFault) {
        self.rejoining.report_if_diverged(slot, fault, &mut self.copies);
    }

    pub fn take_events(&mut self) -> VecDeque<Event> {
        self.copies.events.take()
    }

    /// Sets the ranges that are freed by a manifest that four superblocks reference. Repair ignores them from then on.
    pub fn set_freed(&mut self, freed: FreedRanges) {
        self.copies.kept = freed.kept(&self.copies.history).into();
        self.copies.freed = Arc::new(freed);
        self.repair.try_all_again();
    }

    /// Requests a fence check, after which the slots punch what they can.
    pub fn punch(&mut self, now: Duration) {
        if self.punching().is_ready(now) {
            seeded_bug!(PunchUnfenced: return self.punch_now());
            self.fence.waiting.punch = true;
            self.poll(now);
        }
    }

    /// Asks the live slots to merge their tail files and punch the `unused` addresses, after a fence check. Call this
    /// only when every earlier writer is gone (I31). Returns true once all six slots are done.
    pub fn merge(&mut self, unused: (Lsn, Lsn), now: Duration) -> bool {
        if !tail_merge::is_done(&self.copies) {
            self.fence.waiting.merge = Some(unused);
            self.poll(now);
        }
        self.copies.drained = tail_merge::is_done(&self.copies);
        self.copies.drained
    }

    /// Erasure codes all cold log during a close, at most until `until`. Returns whether coding continues.
    pub fn code_in_close(&mut self, now: Duration, until: Duration) -> bool {
        if self.coding().begin_close_turn(now, until) {
            self.poll(now);
        }
        self.coding().end_close_turn()
    }

    /// Takes the slot out of the quorum while its directory is replaced. If too few live slots would remain, this
    /// changes nothing and returns them as the error.
    pub fn begin_replacement(&mut self, slot: Slot, now: Duration) -> Result<(), SlotSet> {
        let others = self.copies.quorum.live().without(slot);
        if others.len() < WRITE_QUORUM {
            return Err(others);
        }
        self.copies.now = now;
        self.rejoining.begin_replacement(slot);
        self.directory_lost(slot, now);
        Ok(())
    }

    /// Ends the replacement of a slot's directory, whether it succeeded or not, and lets the slot try to rejoin at
    /// once.
    pub fn end_replacement(&mut self, slot: Slot, now: Duration) {
        self.rejoining.end_replacement(slot, &mut self.copies, now);
    }

    /// Starts a drill (fault injection), which takes healthy slots out of the quorum for `time`. If `slots` is empty or
    /// `time` is zero, this ends the running drill instead.
    pub fn drill(&mut self, slots: &[Slot], now: Duration, time: Duration) -> Result<(), ReplaceError> {
        let taken = self.drill.begin(slots, time, &mut self.rejoining, &mut self.copies, now)?;
        for slot in taken.iter() {
            self.begin_replacement(slot, now)
                .map_err(|live| ReplaceError::TooFew { slot: slots[0], live: live.iter().collect() })?;
        }
        Ok(())
    }
}

#[cfg(all(test, feature = "sim"))]
impl Replicator {
    pub fn quorum_mut(&mut self) -> &mut QuorumState {
        &mut self.copies.quorum
    }

    /// Changes `stall_max`. Scripted tests need this, because their default `stall_max` is longer than any fault
    /// injection drill.
    pub fn set_stall_max(&mut self, max: Duration) {
        self.stall = super::stall::StallWatch::new(max);
    }
}
