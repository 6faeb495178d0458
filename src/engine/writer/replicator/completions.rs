//! Processes the completions of log writes, jobs and fence checks. After a failure, the slot becomes unavailable or the
//! job is retried.

use crate::base::lsn::{Lsn, Slot};
use crate::base::spans;
use crate::engine::slot::blank::is_not_mounted;
use crate::engine::slot::job::{JobKind, JobOutput};
use crate::engine::slot::writer_disk::Completion;
use crate::engine::writer::replicator::Replicator;
use crate::engine::writer::tickets::EndReason;
use crate::error::{SlotFault, Undecodable};
use crate::health::Away;
use crate::health::event::Event;
use std::io;

impl Replicator {
    /// Processes all pending completions. Returns true if there were any.
    pub(super) fn take_completions(&mut self) -> bool {
        let mut completions = std::mem::take(&mut self.completions);
        self.replicas.disk.reap(&mut completions);
        let any = !completions.is_empty();
        if any {
            spans::reaped();
        }
        for completion in completions.drain(..) {
            match completion {
                Completion::Wrote { slot, result } => self.log_written(slot, result),
                Completion::Job { slot, kind, output } => {
                    self.replicas[slot].job_ended(kind);
                    match output {
                        Ok(output) => self.job_done(slot, output),
                        Err(e) => self.job_failed(slot, kind, &e),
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
        self.stagger.iter_mut().for_each(|stagger| stagger.wrote(slot));
        let was_live = self.replicas.quorum.away(slot).is_none();
        let Err(e) = result else { return self.replicas.quorum.wrote(slot, None) };
        let why = unavailable_by(&e);
        self.replicas[slot].fault = Some(fault_text(&e));
        self.replicas.quorum.wrote(slot, Some(why));
        if was_live {
            self.became_unavailable(slot, why);
        }
        self.replicas.retry_later(slot, self.replicas.now);
    }

    fn job_done(&mut self, slot: Slot, output: JobOutput) {
        let replicas = &mut self.replicas;
        match output {
            JobOutput::Allocated(to) => replicas.allocated(slot, to),
            JobOutput::Zeroed => self.zeroing.ended(slot, replicas),
            JobOutput::SuperblockWritten => {
                self.superblocks.ended(slot, true, replicas);
                replicas.superblock_written(slot);
            }
            JobOutput::SuperblockChecked(was_repaired) => {
                if was_repaired {
                    replicas.events.push(Event::SuperblockMended { slot });
                }
            }
            JobOutput::Claims(claim) => {
                if let Some(result) = self.fence.claim_read(slot, claim, replicas) {
                    self.fence_checked(result);
                }
            }
            JobOutput::Rejoined(found) => self.ready_to_rejoin(slot, *found),
            JobOutput::PartRead(from, copy) => self.repair.part_read(slot, from, Some(copy), replicas.now),
            JobOutput::Repaired(bytes) => self.repair.written(slot, Some(bytes), replicas),
            JobOutput::Merged => {
                replicas[slot].merged = true;
                replicas.gave_space_back(slot);
            }
            JobOutput::Punched => {
                self.punching.ended(slot, true, replicas);
                self.coding.pass.has_space_again();
            }
            JobOutput::Stripe(answer) => self.repair.stripe_answered(slot, answer, replicas),
            JobOutput::Coding(answer) => self.coding.answered(slot, Ok(answer)),
            JobOutput::Reserved | JobOutput::OldEpochsRemoved | JobOutput::GivenBack => (),
        }
    }

    fn job_failed(&mut self, slot: Slot, kind: JobKind, e: &io::Error) {
        // An undecodable superblock is a bug, not a fault of the slot: the other slots would get the same bytes (I83).
        if let Some(defect) = e.get_ref().and_then(|e| e.downcast_ref::<Undecodable>()) {
            self.replicas.tickets.end(EndReason::Stalled(defect.to_string()));
        }
        let (why, now) = (unavailable_by(e), self.replicas.now);
        let is_full = why == Away::Full;
        match kind {
            JobKind::Allocate if is_full => {
                if self.space.ask_for_less(slot, &mut self.replicas) {
                    return;
                }
                self.replicas[slot].full = true;
            }
            // The preallocated space just stays allocated.
            JobKind::GiveBack => return,
            JobKind::ReadPart => return self.repair.part_read(slot, Lsn::NONE, None, now),
            JobKind::Punch => return self.punching.ended(slot, false, &mut self.replicas),
            JobKind::Zero => {
                if !self.zeroing.failed(slot, e, &mut self.replicas) {
                    return;
                }
                self.mark_unavailable(slot, why);
            }
            JobKind::Repair => {
                self.repair.written(slot, None, &mut self.replicas);
                // A slot may have space for new log, but none for filling its gaps.
                if is_full {
                    return self.repair.no_space(slot, now);
                }
                self.mark_unavailable(slot, why);
            }
            JobKind::Coding => {
                if !self.coding_failed(slot, e) {
                    return;
                }
                self.mark_unavailable(slot, why);
            }
            JobKind::Allocate | JobKind::CheckSuperblock => self.mark_unavailable(slot, why),
            JobKind::WriteSuperblock => {
                self.mark_unavailable(slot, why);
                self.superblocks.ended(slot, false, &mut self.replicas);
                self.replicas[slot].join_ends = false;
            }
            JobKind::ReadClaims => self.fence.end_without_answers(&self.replicas),
            JobKind::Rejoin => {
                let replica = &mut self.replicas[slot];
                (replica.rejoin_failed, replica.rejoin_outdated) = (true, false);
                let was_known = std::mem::replace(&mut replica.not_mounted, is_not_mounted(e));
                if replica.not_mounted && !was_known {
                    self.replicas.events.push(Event::SlotLeft { slot, why: Away::NotMounted });
                }
                if let Some(fault) = e.get_ref().and_then(|fault| fault.downcast_ref::<SlotFault>()) {
                    self.found_apart(slot, fault);
                }
            }
            JobKind::RemoveOldEpochs => self.replicas[slot].has_old_epochs = true,
            // Make a slot unavailable if it cannot merge its tail files, because repair compares the slots only once
            // all live ones have merged theirs.
            JobKind::Merge if !is_full => self.mark_unavailable(slot, why),
            JobKind::Merge | JobKind::Reserve => (),
        }
        self.replicas[slot].fault = Some(fault_text(e));
        self.replicas.retry_later(slot, now);
    }
}

/// Maps a device error to the reason why the slot is unavailable.
fn unavailable_by(e: &io::Error) -> Away {
    match e.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Away::Full,
        _ => Away::Error,
    }
}

/// Describes an error. A missing directory gets the same text as in a reader.
fn fault_text(e: &io::Error) -> String {
    let is_missing = e.kind() == io::ErrorKind::NotFound && e.get_ref().is_none() && e.raw_os_error().is_none();
    if is_missing { SlotFault::Missing.to_string() } else { e.to_string() }
}
