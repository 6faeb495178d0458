//! Writes superblocks. A *round* writes a new manifest address or the clean mark to all live slots, and succeeds with
//! four. An *update* records changed gaps. The scrub also has the superblocks checked here.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, Slot, SlotSet};
use crate::engine::format::superblock::{ScrubMark, Superblock};
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::quorum::vote::Join;
use crate::engine::slot::job::{Job, JobKind};
use crate::engine::slot::reflink;
use crate::engine::writer::replicator::copy_set::CopySet;
use std::time::Duration;
use uuid::Uuid;

/// The minimum time between two superblock updates.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);
/// Superblocks are updated after this number of bytes was repaired, or scrubbed on all slots together.
const UPDATE_BYTES: u64 = 1 << 30;

#[derive(Default)]
pub struct Superblocks {
    /// The latest write of a new manifest address or the clean mark to all live slots. It may have ended.
    round: Option<SuperblockRound>,
    /// Claims and superblocks of lower epochs are obsolete.
    obsolete_below: u64,
    /// The slots whose obsolete claims and superblocks could not be removed. Removal is retried after the slot's next
    /// superblock is written.
    with_old_epochs: SlotSet,
    /// Whether the slots' gaps or faults, or the scrub's progress, have changed since the superblocks were last written.
    outdated: bool,
    /// The slots whose log writes were slow or deferred, so that the last superblocks list a gap for them. The
    /// superblocks are updated once these slots have received the missing log. Otherwise other processes would consider
    /// the copies incomplete until the next checkpoint.
    behind: SlotSet,
    updated_at: Duration,
    /// Slots that get a new superblock as soon as possible, because erasure coding waits for it.
    urgent: SlotSet,
    /// The bytes of log that were repaired since the superblocks were last updated.
    repaired: u64,
    /// Slots whose superblocks the scrub has not checked yet.
    to_check: SlotSet,
}

/// The progress of writing one superblock version, with a checkpoint's manifest or the clean mark, to the live slots.
struct SuperblockRound {
    waiting: SlotSet,
    written: SlotSet,
}

impl Superblocks {
    fn round(&self) -> Option<bool> {
        let round = self.round.as_ref()?;
        if round.written.len() >= WRITE_QUORUM {
            Some(true)
        } else {
            (round.written.len() + round.waiting.len() < WRITE_QUORUM).then_some(false)
        }
    }

    /// Called when a slot's directory was replaced. The slot then no longer counts toward the quorum of the superblock
    /// write in progress, because its superblock may have been written to the old directory.
    pub fn leave_round(&mut self, slot: Slot) {
        if let Some(round) = &mut self.round {
            round.waiting = round.waiting.without(slot);
            round.written = round.written.without(slot);
        }
    }

    /// Handles the end of a slot's superblock write, whether it succeeded or not.
    pub fn ended(&mut self, slot: Slot, written: bool, copies: &mut CopySet) {
        if let Some(round) = self.round.as_mut().filter(|round| round.waiting.contains(slot)) {
            round.waiting = round.waiting.without(slot);
            if written {
                round.written.insert(slot);
            }
        }
        let removes_again = written && self.with_old_epochs.contains(slot);
        seeded_bug!(RemoveOnce: removes_again = false);
        if removes_again {
            self.with_old_epochs = self.with_old_epochs.without(slot);
            self.remove_old_epochs_of(slot, copies);
        }
    }

    /// Records that the slot could not remove its obsolete claims and superblocks.
    pub fn removal_failed(&mut self, slot: Slot) {
        self.with_old_epochs.insert(slot);
    }

    pub fn remove_old_epochs_of(&self, slot: Slot, copies: &mut CopySet) {
        copies.give(slot, Job::RemoveOldEpochs { below: self.obsolete_below });
    }

    /// Schedules a rewrite of the superblocks, because they do not list the newest gaps.
    pub fn mark_outdated(&mut self) {
        self.outdated = true;
    }

    /// Schedules a superblock write on all live slots, without the usual pause between two updates.
    pub fn update_now(&mut self) {
        self.urgent = SlotSet::ALL;
    }

    pub fn repaired(&mut self, bytes: u64) {
        self.repaired += bytes;
        self.outdated |= self.repaired >= UPDATE_BYTES;
    }

    /// Writes gaps that have changed to the superblocks.
    pub fn update(&mut self, copies: &mut CopySet, scrub: ScrubMark) {
        if self.urgent != SlotSet::NONE && !copies.closing {
            let slots = self.urgent.and(copies.quorum.live());
            self.urgent = slots.and(copies.which(|copy| copy.has_job(JobKind::WriteSuperblock)));
            for slot in slots.minus(self.urgent).iter() {
                copies.write_superblock(slot, scrub, false);
            }
        }
        self.outdated |= copies.faults.take_due();
        if self.behind != SlotSet::NONE {
            let still = self.behind.and(behind_redo(copies));
            self.outdated |= std::mem::replace(&mut self.behind, still) != still;
        }
        if !self.outdated || copies.now < self.updated_at + UPDATE_INTERVAL || copies.closing {
            return;
        }
        self.updated_at = copies.now;
        let round_is_open = self.round.is_some() && self.round().is_none();
        if copies.writes_superblocks() || round_is_open {
            return;
        }
        self.outdated = false;
        self.repaired = 0;
        for slot in copies.quorum.live().iter() {
            copies.write_superblock(slot, scrub, false);
        }
    }

    /// Schedules a check of all superblocks and claims, at the start of a scrub.
    pub fn check_all(&mut self) {
        self.to_check = SlotSet::ALL;
    }

    /// Starts the superblock checks that the scrub still needs.
    pub fn check(&mut self, copies: &mut CopySet, scrub: ScrubMark) {
        if copies.closing || self.to_check == SlotSet::NONE {
            return;
        }
        for slot in self.to_check.and(copies.quorum.live()).iter() {
            let copy = &copies[slot];
            if !copy.has_job(JobKind::WriteSuperblock) && !copy.has_job(JobKind::CheckSuperblock) {
                self.to_check = self.to_check.without(slot);
                let superblock = Box::new(copies.superblock(slot, scrub));
                copies.give(slot, Job::CheckSuperblock(superblock));
            }
        }
    }

    /// Whether all reachable superblocks list the newest gaps, and the scrub has checked them.
    pub fn are_settled(&self, copies: &CopySet) -> bool {
        let in_check = copies.which(|copy| copy.has_job(JobKind::CheckSuperblock));
        let are_checked = self.to_check.union(in_check).and(copies.quorum.live()).len() == 0;
        seeded_bug!(SuperblocksUnchecked: are_checked = true);
        are_checked && !self.outdated
    }

    /// When the superblocks are next due to be rewritten with the current gaps.
    pub fn due(&self, copies: &CopySet) -> Option<Duration> {
        (self.outdated && !copies.closing).then_some(self.updated_at + UPDATE_INTERVAL)
    }
}

/// The live slots whose cursor is below the redo point.
fn behind_redo(copies: &CopySet) -> SlotSet {
    let is_behind =
        |slot: &Slot| copies.quorum.cursor(*slot).is_some_and(|cursor| cursor < copies[*slot].superblock.redo);
    Slot::ALL.into_iter().filter(is_behind).collect()
}

/// Writes superblocks for opens, checkpoints, clones and closes.
pub struct SuperblocksHandle<'a> {
    pub(super) superblocks: &'a mut Superblocks,
    pub(super) copies: &'a mut CopySet,
    /// The scrub's position, which each superblock records.
    pub(super) scrub: ScrubMark,
}

impl SuperblocksHandle<'_> {
    /// Whether a new superblock can reach a quorum now, because four live slots are not busy writing an older one.
    pub fn can_begin_round(&self) -> bool {
        self.idle_slots().len() >= WRITE_QUORUM
    }

    /// The live slots that are not writing a superblock.
    fn idle_slots(&self) -> SlotSet {
        self.copies.quorum.live().minus(self.copies.which(|copy| copy.has_job(JobKind::WriteSuperblock)))
    }

    /// Starts writing a new superblock to all live slots. `manifest` has the address and the redo point of a
    /// checkpoint's manifest. `clean` is the end of the log at a clean close.
    pub fn begin_round(&mut self, manifest: Option<(Lsn, Lsn)>, clean: Option<Lsn>) {
        assert!(clean.is_none_or(|end| end <= self.copies.quorum.vdl()), "the clean mark lies within the durable log");
        for copy in &mut self.copies.slots {
            if let Some((manifest, redo)) = manifest {
                copy.superblock.manifest = manifest;
                copy.superblock.redo = redo;
            }
            copy.superblock.clean = clean;
        }
        self.superblocks.behind = behind_redo(self.copies);
        // Skip the slots that are still writing an older superblock. They do not count toward the quorum for this one.
        let waiting = self.idle_slots();
        self.superblocks.round = Some(SuperblockRound { waiting, written: SlotSet::NONE });
        for slot in waiting.iter() {
            self.copies.write_superblock(slot, self.scrub, false);
        }
        self.copies.disk.submit();
    }

    /// True once four slots have stored the superblock that is being written, false if that has become impossible, and
    /// `None` until then.
    pub fn round(&self) -> Option<bool> {
        self.superblocks.round()
    }

    /// Whether a superblock is being written on a live slot.
    pub fn is_writing(&self) -> bool {
        self.copies.writes_superblocks()
    }

    /// Removes the claims and superblocks of all epochs lower than `below`. A newer decision has made them obsolete. On
    /// an unavailable slot they are removed when the slot rejoins.
    pub fn remove_old_epochs(&mut self, below: u64) {
        self.superblocks.obsolete_below = below;
        for slot in self.copies.quorum.live().iter() {
            self.superblocks.remove_old_epochs_of(slot, self.copies);
            self.copies.give(slot, Job::Reserve { for_store: None });
        }
        self.copies.disk.submit();
    }

    /// The first superblocks of a reflink clone with the id `volume`, one for each slot that has all log below `vdl`.
    pub fn for_clone(&self, volume: Uuid, vdl: Lsn) -> Vec<Superblock> {
        let copies = &*self.copies;
        let has_all = |slot: &Slot| {
            let is_complete = copies[*slot].superblock.join == Join::Full && copies.quorum.past_gaps(*slot).is_empty();
            let is_written = copies.quorum.cursor(*slot).is_some_and(|cursor| cursor >= vdl);
            let is_merged = copies.drained || copies[*slot].merged;
            is_complete && is_written && is_merged && copies.unchecked.is_empty()
        };
        let superblock = |slot| reflink::first_superblock(&copies.superblock(slot, self.scrub), volume, vdl);
        Slot::ALL.into_iter().filter(has_all).map(superblock).collect()
    }

    /// Marks a clone as complete: superblocks that are written from now on no longer flag it as unfinished.
    pub fn finish_clone(&mut self) {
        for copy in &mut self.copies.slots {
            copy.superblock.unfinished = false;
        }
    }
}
