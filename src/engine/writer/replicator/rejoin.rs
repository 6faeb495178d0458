//! A slot becomes unavailable, is tried again after a pause, rejoins with gaps, and becomes a full copy again.

use crate::base::backoff::Backoff;
use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Slot, SlotSet};
use crate::engine::format::superblock::ScrubMark;
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::quorum::vote::Join;
use crate::engine::slot::job::{Job, JobKind};
use crate::engine::slot::rejoin::{self, Rejoined};
use crate::engine::writer::replicator::Replicator;
use crate::engine::writer::replicator::replica::ReplicaSet;
use crate::error::SlotFault;
use crate::health::Away;
use crate::health::event::Event;
use std::time::Duration;

/// The retry delay after a slot's first failure. It doubles after each further failure.
pub const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(10);
pub const BACKOFF: Backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
/// The longest pause for a slot whose directory is gone, so that a blank disk in its place is found within seconds.
const PAUSE_ABSENT_MAX: Duration = Duration::from_secs(2);
/// A slot that has stayed live for this many times its retry delay gets the shortest delay again.
const STEADY_PAUSES: u32 = 10;

impl Replicator {
    /// Makes a slot unavailable, so that it gets no log writes until it rejoins.
    pub(super) fn mark_unavailable(&mut self, slot: Slot, why: Away) {
        let is_replaced = why == Away::Absent;
        seeded_bug!(SwappedNames: is_replaced = false);
        if is_replaced {
            self.superblocks.leave_round(slot);
        }
        if self.replicas.quorum.away(slot).is_none() {
            self.replicas.quorum.mark_unavailable(slot, why);
            self.became_unavailable(slot, why);
        } else if why == Away::Absent {
            self.replicas[slot].may_be_stale = true;
            self.stop_coding();
        }
    }

    /// Updates the other parts of the replicator after `QuorumState` has marked the slot unavailable.
    pub(super) fn became_unavailable(&mut self, slot: Slot, why: Away) {
        self.repair.forget_copies(slot);
        if why != Away::Full {
            self.stop_coding();
        }
        let replicas = &mut self.replicas;
        // The log not yet compared since a crash will be compared without this slot, so record it as a possible gap of
        // the slot.
        replicas.quorum.mark_possible_gap(slot, replicas.unchecked);
        let now = replicas.now;
        let replica = &mut replicas[slot];
        replica.may_be_stale |= matches!(why, Away::Absent | Away::Error);
        replica.rejoin_failed = false;
        let was_steady = |at: Duration| now > at + replica.backoff.peek() * STEADY_PAUSES;
        if replica.rejoined_at.take().is_some_and(was_steady) {
            replica.backoff.reset();
        }
        replicas.events.push(Event::SlotLeft { slot, why });
        replicas.publish_space();
    }

    /// Makes a slot live again after its worker has finished the rejoin job.
    pub(super) fn ready_to_rejoin(&mut self, slot: Slot, found: Rejoined) {
        let now = self.replicas.now;
        let is_outdated = std::mem::take(&mut self.replicas[slot].rejoin_outdated);
        if is_outdated || !self.replicas.quorum.rejoin(slot, found.verified) {
            self.replicas[slot].retry_at = now;
            return;
        }
        self.replicas.disk.watch_again(slot);
        found.lacks.into_iter().for_each(|gap| self.replicas.quorum.mark_possible_gap(slot, gap));
        let lost_space = found.no_space;
        seeded_bug!(GroupForgotten: lost_space = false);
        if lost_space {
            self.replicas.quorum.forget_space(slot);
        }
        self.replicas.mounts[slot.index()] = found.mount;
        if found.covers {
            self.replicas.events.push(Event::Covered { slot });
        }
        let replica = &mut self.replicas[slot];
        replica.superblock.join = found.join;
        (replica.fault, replica.not_mounted) = (None, false);
        replica.may_be_stale = false;
        replica.rejoined_at = Some(now);
        self.punching.may_have_missed(slot);
        self.repair.try_all_again();
        self.superblocks.are_outdated();
        let lacks = self.replicas.bytes_lacking(slot);
        self.replicas.events.push(Event::SlotReturned { slot, lacks });
        self.superblocks.remove_old_epochs_of(slot, &mut self.replicas);
        self.replicas.publish_space();
    }

    /// Reports a diverged slot as an event, once each time that it is found. Other faults are not reported.
    pub fn found_apart(&mut self, slot: Slot, fault: &SlotFault) {
        let text = Some(fault.to_string());
        if let SlotFault::Apart { epoch, .. } = fault
            && self.replicas[slot].fault != text
        {
            self.replicas.events.push(Event::SlotApart { slot, epoch: *epoch });
            self.replicas[slot].fault = text;
        }
    }

    /// Takes the slot out of the quorum while its directory is replaced. If too few live slots would remain, this
    /// changes nothing and returns them as the error.
    pub fn begin_replacement(&mut self, slot: Slot, now: Duration) -> Result<(), SlotSet> {
        let others = self.replicas.quorum.live().without(slot);
        if others.len() < WRITE_QUORUM {
            return Err(others);
        }
        self.replicas.now = now;
        self.replicas[slot].in_replacement = true;
        self.mark_unavailable(slot, Away::Absent);
        self.replicas.directory_changed(slot, now);
        Ok(())
    }

    /// Ends a replacement, whether it succeeded or not, and retries the slot at once.
    pub fn end_replacement(&mut self, slot: Slot, now: Duration) {
        self.replicas[slot].in_replacement = false;
        self.replicas[slot].backoff.reset();
        self.replicas.directory_changed(slot, now);
    }
}

impl ReplicaSet {
    /// Records that the slot's directory may have been replaced, which invalidates a running rejoin job.
    pub fn directory_changed(&mut self, slot: Slot, now: Duration) {
        let replica = &mut self[slot];
        replica.retry_at = now;
        replica.rejoin_outdated |= replica.has_job(JobKind::Rejoin);
    }

    /// Schedules the slot's next retry, with exponential backoff.
    pub fn retry_later(&mut self, slot: Slot, now: Duration) {
        let is_absent = self.quorum.away(slot) == Some(Away::Absent);
        let replica = &mut self[slot];
        replica.retry_at = now + replica.backoff.advance();
        replica.backoff.set_limit(if is_absent { PAUSE_ABSENT_MAX } else { PAUSE_MAX });
    }

    /// Whether an unavailable slot should try to rejoin now.
    pub fn is_due_to_rejoin(&self, slot: Slot, now: Duration) -> bool {
        let replica = &self[slot];
        let is_idle = !replica.has_job(JobKind::Rejoin) && !replica.has_job(JobKind::WriteSuperblock);
        // A close does not wait for a full slot.
        let is_given_up = self.closing && replica.full;
        let is_due = now >= replica.retry_at && !self.tickets.is_over();
        is_idle && is_due && !is_given_up && !replica.in_replacement && self.quorum.rejoin_read(slot).is_some()
    }

    /// When the slot is to be tried again, or asked for space again; none if it does not wait.
    pub fn retry_due(&self, slot: Slot) -> Option<Duration> {
        let replica = &self[slot];
        let waits = self.quorum.rejoin_read(slot).is_some() || replica.full;
        (waits && !replica.in_replacement).then_some(replica.retry_at)
    }

    /// Starts a rejoin job, which gives the slot the newest superblock and reads its groups back. Call this only after
    /// a clear fence check.
    pub fn begin_rejoin(&mut self, slot: Slot, scrub: ScrubMark) {
        let Some(read) = self.quorum.rejoin_read(slot) else { return };
        if self.tickets.is_over() || self[slot].in_replacement {
            return;
        }
        let mut superblock = self.superblock(slot, scrub);
        superblock.join = rejoin::join_now(self.quorum.vdl(), self.epoch);
        self[slot].cold_sent = superblock.cold;
        self[slot].commit_sent = superblock.commit;
        let stale = self[slot].may_be_stale;
        let kept = self.kept.clone();
        self.give(slot, Job::Rejoin { read, superblock: Box::new(superblock), stale, kept });
    }

    /// The slots whose join points can be removed: they have no gap, and no late write of an earlier process can damage
    /// the repaired log. From then on, a record's absence from such a slot counts as a vote (I35).
    pub fn with_needless_join_point(&self) -> SlotSet {
        if !self.unchecked.is_empty() || self.closing || !self.is_quiet() {
            return SlotSet::NONE;
        }
        self.which(|replica| replica.superblock.join != Join::Full)
            .iter()
            .filter(|slot| self.can_end_join(*slot))
            .collect()
    }

    fn can_end_join(&self, slot: Slot) -> bool {
        let is_whole = self.quorum.past_gaps(slot).is_empty();
        seeded_bug!(WholeWithGaps: is_whole = true);
        is_whole && self.quorum.live().contains(slot) && !self[slot].has_job(JobKind::WriteSuperblock)
    }

    /// Writes a superblock without a join point to the slot. Call this only after a clear fence check.
    pub fn end_join(&mut self, slot: Slot, scrub: ScrubMark) {
        if self.can_end_join(slot) {
            self[slot].join_ends = true;
            self.write_superblock(slot, scrub, true);
        }
    }

    /// Completes the removal of the slot's join point, if the superblock that was just written removed it.
    pub fn superblock_written(&mut self, slot: Slot) {
        if std::mem::take(&mut self[slot].join_ends) {
            self[slot].superblock.join = Join::Full;
            self.events.push(Event::SlotWhole { slot });
        }
    }
}
