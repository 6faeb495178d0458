//! Passes events to the components of the replicator that handle them. An event is the end of a log write, a job or a
//! fence check, or a slot that becomes unavailable or rejoins.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, Slot, SlotSet};
use crate::base::spans;
use crate::engine::slot::job::{JobKind, JobOutput};
use crate::engine::slot::rejoin::Rejoined;
use crate::engine::slot::writer_disk::Completion;
use crate::engine::writer::replicator::Replicator;
use crate::engine::writer::replicator::log_writes::FellBehind;
use crate::engine::writer::tickets::EndReason;
use crate::error::Undecodable;
use crate::health::Away;
use crate::health::event::Event;
use std::io;
use std::time::Duration;

impl Replicator {
    /// Processes all pending completions. Returns true if there were any.
    pub(super) fn take_completions(&mut self) -> bool {
        let mut completions = std::mem::take(&mut self.completions);
        self.copies.disk.reap(&mut completions);
        let any = !completions.is_empty();
        if any {
            spans::reaped();
        }
        for completion in completions.drain(..) {
            match completion {
                Completion::Wrote { slot, result } => self.log_written(slot, result),
                Completion::Job { slot, kind, output } => {
                    self.copies[slot].job_ended(kind);
                    match output {
                        Ok(output) => self.job_done(slot, output),
                        Err(error) => self.job_failed(slot, kind, &error),
                    }
                }
                Completion::FenceChecked { quorum, result } => {
                    self.fence.disk_answered();
                    self.fence_checked((quorum, result));
                }
            }
        }
        self.completions = completions;
        any
    }

    fn log_written(&mut self, slot: Slot, result: io::Result<()>) {
        self.log_writer.wrote(slot);
        let Err(error) = result else { return self.copies.quorum.wrote(slot, None) };
        let was_live = self.copies.quorum.away(slot).is_none();
        let why = unavailable_by(&error);
        self.copies.quorum.wrote(slot, Some(why));
        if was_live {
            self.slot_left(slot, why);
        }
        self.rejoining.record_error(slot, &error, &mut self.copies);
    }

    fn job_done(&mut self, slot: Slot, output: JobOutput) {
        let copies = &mut self.copies;
        match output {
            JobOutput::Allocated(to) => self.space.allocated(slot, to, copies),
            JobOutput::Zeroed => self.zeroing.ended(slot, copies),
            JobOutput::SuperblockWritten => {
                self.superblocks.ended(slot, true, copies);
                self.rejoining.superblock_ended(slot, true, copies);
            }
            JobOutput::SuperblockChecked(was_repaired) => {
                if was_repaired {
                    copies.faults.repaired(slot, copies.now);
                    copies.events.push(Event::SuperblockMended { slot });
                }
            }
            JobOutput::Claims(claim) => {
                if let Some(result) = self.fence.claim_read(slot, claim, copies) {
                    self.fence_checked(result);
                }
            }
            JobOutput::Rejoined(found) => self.slot_rejoined(slot, *found),
            JobOutput::PartRead(from, copy) => self.repair.part_read(slot, from, Some(copy), copies.now),
            JobOutput::Repaired(bytes) => self.repair.written(slot, Some(bytes), copies),
            JobOutput::Merged => {
                copies[slot].merged = true;
                copies.gave_space_back(slot);
            }
            JobOutput::Punched(held) => {
                self.punching.ended(slot, Some(held), copies);
                self.coding.has_space_again();
            }
            JobOutput::Stripe(answer) => self.repair.stripe_answered(slot, answer, copies),
            JobOutput::Coding(answer) => self.coding.answered(slot, Ok(answer)),
            JobOutput::Reserved | JobOutput::OldEpochsRemoved | JobOutput::GivenBack => (),
        }
    }

    fn job_failed(&mut self, slot: Slot, kind: JobKind, error: &io::Error) {
        // An undecodable superblock is a bug, not a fault of the slot: the other slots would get the same bytes (I83).
        if let Some(defect) = error.get_ref().and_then(|error| error.downcast_ref::<Undecodable>()) {
            self.copies.tickets.end(EndReason::Stalled(defect.to_string()));
        }
        let why = unavailable_by(error);
        let now = self.copies.now;
        let is_full = why == Away::Full;
        match kind {
            JobKind::Allocate if is_full => {
                if self.space.ask_for_less(slot, &mut self.copies) {
                    return;
                }
                self.copies[slot].full = true;
            }
            // Failing to release preallocated space is harmless: it just stays allocated.
            JobKind::GiveBack => return,
            JobKind::ReadPart => {
                if self.copies.quorum.live().contains(slot) && error.kind() != io::ErrorKind::NotFound {
                    self.copies.faults.failed(slot, now);
                }
                return self.repair.part_read(slot, Lsn::NONE, None, now);
            }
            JobKind::Punch => return self.punching.ended(slot, None, &mut self.copies),
            JobKind::Zero => {
                if !self.zeroing.failed(slot, error, &mut self.copies) {
                    return;
                }
                self.mark_unavailable(slot, why);
            }
            JobKind::Repair => {
                self.repair.written(slot, None, &mut self.copies);
                // A slot may have space for new log, but none for filling its gaps.
                if is_full {
                    return self.repair.no_space(slot, now);
                }
                self.mark_unavailable(slot, why);
            }
            JobKind::Coding => {
                if !self.coding.failed(slot, error) {
                    return;
                }
                self.mark_unavailable(slot, why);
            }
            JobKind::Allocate | JobKind::CheckSuperblock => self.mark_unavailable(slot, why),
            JobKind::WriteSuperblock => {
                self.mark_unavailable(slot, why);
                self.superblocks.ended(slot, false, &mut self.copies);
                self.rejoining.superblock_ended(slot, false, &mut self.copies);
            }
            JobKind::ReadClaims => self.fence.end_without_answers(&self.copies),
            JobKind::Rejoin => self.rejoining.failed(slot, error, &mut self.copies),
            JobKind::RemoveOldEpochs => self.superblocks.removal_failed(slot),
            // Make a slot unavailable if it cannot merge its tail files, because repair compares the slots only once
            // all live ones have merged theirs.
            JobKind::Merge if !is_full => self.mark_unavailable(slot, why),
            JobKind::Merge | JobKind::Reserve => (),
        }
        self.rejoining.record_error(slot, error, &mut self.copies);
    }

    /// Takes slots out of the quorum because their files have disappeared or are being overwritten.
    pub(super) fn slots_lost(&mut self, lost: SlotSet, now: Duration) {
        for slot in lost.iter() {
            self.directory_lost(slot, now);
            if self.copies.disk.is_overwritten(slot) {
                self.rejoining.overwritten(slot, &mut self.copies);
            }
        }
    }

    /// Takes a slot out of the quorum because its directory is gone or is being replaced.
    pub(super) fn directory_lost(&mut self, slot: Slot, now: Duration) {
        self.mark_unavailable(slot, Away::Absent);
        self.rejoining.directory_changed(slot, &mut self.copies, now);
    }

    /// Takes a slot out of the quorum because it cannot follow the log.
    pub(super) fn fell_behind(&mut self, slot: Slot, behind: FellBehind) {
        let now = self.copies.now;
        match behind {
            FellBehind::LogDropped => {
                self.mark_unavailable(slot, Away::Behind);
                self.copies[slot].retry_at = now;
            }
            FellBehind::Blocked(why) => {
                self.mark_unavailable(slot, why);
                self.rejoining.retry_later(slot, &mut self.copies, now);
            }
        }
    }

    /// Makes a slot unavailable, so that it gets no log writes until it rejoins.
    fn mark_unavailable(&mut self, slot: Slot, why: Away) {
        let is_replaced = why == Away::Absent;
        seeded_bug!(SwappedNames: is_replaced = false);
        if is_replaced {
            self.superblocks.leave_round(slot);
        }
        if self.copies.quorum.away(slot).is_none() {
            self.copies.quorum.mark_unavailable(slot, why);
            self.slot_left(slot, why);
        } else if why == Away::Absent {
            self.copies[slot].may_be_stale = true;
            self.coding().stop();
        }
    }

    /// Tells the replicator's components about a slot that `QuorumState` has marked unavailable.
    fn slot_left(&mut self, slot: Slot, why: Away) {
        self.repair.forget_copies(slot);
        if why != Away::Full {
            self.coding().stop();
        }
        self.rejoining.slot_left(slot, why, &mut self.copies);
    }

    /// Tells the replicator's components that a slot has rejoined.
    fn slot_rejoined(&mut self, slot: Slot, found: Rejoined) {
        if !self.rejoining.finish(slot, found, &mut self.copies) {
            return;
        }
        self.punching.may_have_missed(slot);
        self.repair.try_all_again();
        self.superblocks.mark_outdated();
        self.superblocks.remove_old_epochs_of(slot, &mut self.copies);
        self.copies.publish_space();
    }
}

/// Maps a device error to the reason why the slot is unavailable.
fn unavailable_by(error: &io::Error) -> Away {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Away::Full,
        _ => Away::Error,
    }
}
