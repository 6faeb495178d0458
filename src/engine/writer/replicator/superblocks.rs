//! Writes superblocks. A *round* writes a new manifest address or the clean mark to all live slots, and succeeds with
//! four. An *update* records changed gaps. The scrub also has the superblocks checked here.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, Slot, SlotSet};
use crate::engine::format::superblock::ScrubMark;
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::slot::job::{Job, JobKind};
use crate::engine::writer::replicator::replica::ReplicaSet;
use std::time::Duration;

/// The minimum time between two superblock updates.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);
/// Superblocks are updated after this number of bytes was repaired.
const UPDATE_BYTES: u64 = 1 << 30;

#[derive(Default)]
pub struct Superblocks {
    /// The last round, which may have ended.
    round: Option<SuperblockRound>,
    /// Claims and superblocks of lower epochs are obsolete.
    pub obsolete_below: u64,
    /// Gaps, or the scrub's progress, are not in the superblocks yet.
    outdated: bool,
    /// The slots whose slow or deferred writes the last round has listed as a gap. An update follows once they catch
    /// up. Otherwise other processes would consider the copies incomplete until the next checkpoint.
    behind: SlotSet,
    updated_at: Duration,
    /// Slots that get a superblock as soon as they can, because coding waits for it.
    urgent: SlotSet,
    /// Bytes that were repaired since the last update.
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
    /// Starts writing a new superblock version to every live slot. `manifest` has the manifest's address and redo
    /// point.
    pub fn begin_round(
        &mut self,
        replicas: &mut ReplicaSet,
        manifest: Option<(Lsn, Lsn)>,
        clean: Option<Lsn>,
        scrub: ScrubMark,
    ) {
        assert!(clean.is_none_or(|end| end <= replicas.quorum.vdl()), "the clean mark lies within the durable log");
        for replica in &mut replicas.slots {
            if let Some((manifest, redo)) = manifest {
                (replica.superblock.manifest, replica.superblock.redo) = (manifest, redo);
            }
            replica.superblock.clean = clean;
        }
        self.behind = replicas.behind_redo();
        // A slot whose worker is still writing an older version does not count in this round.
        let is_idle = |slot: &Slot| !replicas[*slot].has_job(JobKind::WriteSuperblock);
        let waiting: SlotSet = replicas.quorum.live().iter().filter(is_idle).collect();
        self.round = Some(SuperblockRound { waiting, written: SlotSet::NONE });
        for slot in waiting.iter() {
            replicas.write_superblock(slot, scrub, false);
        }
        replicas.disk.submit();
    }

    /// True once four slots have the round's superblock, false if that is impossible, and `None` until it is decided.
    pub fn round(&self) -> Option<bool> {
        let round = self.round.as_ref()?;
        if round.written.len() >= WRITE_QUORUM {
            Some(true)
        } else {
            (round.written.len() + round.waiting.len() < WRITE_QUORUM).then_some(false)
        }
    }

    /// Removes a replaced slot from the round, because its superblock may have been written to the old directory.
    pub fn leave_round(&mut self, slot: Slot) {
        if let Some(round) = &mut self.round {
            (round.waiting, round.written) = (round.waiting.without(slot), round.written.without(slot));
        }
    }

    /// Handles the end of a slot's superblock write, whether it succeeded or not.
    pub fn ended(&mut self, slot: Slot, written: bool, replicas: &mut ReplicaSet) {
        if let Some(round) = self.round.as_mut().filter(|round| round.waiting.contains(slot)) {
            round.waiting = round.waiting.without(slot);
            if written {
                round.written.insert(slot);
            }
        }
        let removes_again = written && replicas[slot].has_old_epochs;
        seeded_bug!(RemoveOnce: removes_again = false);
        if removes_again {
            replicas[slot].has_old_epochs = false;
            self.remove_old_epochs_of(slot, replicas);
        }
    }

    /// Removes claims and superblocks of epochs below `below` from live slots; others follow when they rejoin.
    pub fn remove_old_epochs(&mut self, below: u64, replicas: &mut ReplicaSet) {
        self.obsolete_below = below;
        for slot in replicas.quorum.live().iter() {
            self.remove_old_epochs_of(slot, replicas);
            replicas.give(slot, Job::Reserve { for_store: None });
        }
        replicas.disk.submit();
    }

    pub fn remove_old_epochs_of(&self, slot: Slot, replicas: &mut ReplicaSet) {
        replicas.give(slot, Job::RemoveOldEpochs { below: self.obsolete_below });
    }

    /// Schedules an update, because the superblocks do not list the newest gaps.
    pub fn are_outdated(&mut self) {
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
    pub fn update(&mut self, replicas: &mut ReplicaSet, scrub: ScrubMark) {
        if self.urgent != SlotSet::NONE && !replicas.closing {
            let slots = self.urgent.and(replicas.quorum.live());
            self.urgent = slots.and(replicas.which(|replica| replica.has_job(JobKind::WriteSuperblock)));
            slots.minus(self.urgent).iter().for_each(|slot| replicas.write_superblock(slot, scrub, false));
        }
        if self.behind != SlotSet::NONE {
            let still = self.behind.and(replicas.behind_redo());
            self.outdated |= std::mem::replace(&mut self.behind, still) != still;
        }
        if !self.outdated || replicas.now < self.updated_at + UPDATE_INTERVAL || replicas.closing {
            return;
        }
        self.updated_at = replicas.now;
        let round_is_open = self.round.is_some() && self.round().is_none();
        if replicas.writes_superblocks() || round_is_open {
            return;
        }
        (self.outdated, self.repaired) = (false, 0);
        for slot in replicas.quorum.live().iter() {
            replicas.write_superblock(slot, scrub, false);
        }
    }

    /// Schedules a check of all superblocks and claims, at the start of a scrub.
    pub fn check_all(&mut self) {
        self.to_check = SlotSet::ALL;
    }

    /// Starts the superblock checks that the scrub still needs.
    pub fn check(&mut self, replicas: &mut ReplicaSet, scrub: ScrubMark) {
        if replicas.closing || self.to_check == SlotSet::NONE {
            return;
        }
        for slot in self.to_check.and(replicas.quorum.live()).iter() {
            let replica = &replicas[slot];
            if !replica.has_job(JobKind::WriteSuperblock) && !replica.has_job(JobKind::CheckSuperblock) {
                self.to_check = self.to_check.without(slot);
                let superblock = Box::new(replicas.superblock(slot, scrub));
                replicas.give(slot, Job::CheckSuperblock(superblock));
            }
        }
    }

    /// Whether all reachable superblocks list the newest gaps, and the scrub has checked them.
    pub fn are_settled(&self, replicas: &ReplicaSet) -> bool {
        let in_check = replicas.which(|replica| replica.has_job(JobKind::CheckSuperblock));
        let are_checked = self.to_check.union(in_check).and(replicas.quorum.live()).len() == 0;
        seeded_bug!(SuperblocksUnchecked: are_checked = true);
        are_checked && !self.outdated
    }

    /// When the next update is due.
    pub fn due(&self, replicas: &ReplicaSet) -> Option<Duration> {
        (self.outdated && !replicas.closing).then_some(self.updated_at + UPDATE_INTERVAL)
    }
}

impl ReplicaSet {
    /// The live slots whose cursor is below the redo point.
    fn behind_redo(&self) -> SlotSet {
        let is_behind =
            |slot: &Slot| self.quorum.cursor(*slot).is_some_and(|cursor| cursor < self[*slot].superblock.redo);
        Slot::ALL.into_iter().filter(is_behind).collect()
    }

    /// Writes the slot's next superblock. With `whole`, that superblock has no join point.
    pub fn write_superblock(&mut self, slot: Slot, scrub: ScrubMark, whole: bool) {
        let superblock = Box::new(self.superblock(slot, scrub));
        self[slot].cold_sent = superblock.cold;
        self[slot].commit_sent = superblock.commit;
        self.give(slot, Job::WriteSuperblock { superblock, whole });
    }
}
