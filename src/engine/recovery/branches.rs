//! Finds out whether some slots have diverged from the others, because slots were restored from old disk images. An
//! open does not use diverged slots (I60 to I63, see the protocol page).

use crate::base::lsn::{EpochNumber, SLOTS, Slot, SlotSet};
use crate::base::states::Branch;
use crate::config::options::EPOCHS_LISTED;
use crate::engine::checkpoint::manifest::Manifest;
use crate::engine::disk::{Fleet, SlotDirs};
use crate::engine::format::superblock::Superblock;
use crate::engine::page::log_reader::LogReader;
use crate::engine::quorum::branches::{self, ChosenHistory, Containment, PossibleHistory, SlotEvidence};
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::slot::evidence;
use crate::engine::slot::slot_files::SlotFiles;
use crate::error::{Branches, OpenError, SlotFault};
use std::collections::BTreeMap;

/// The branch from which an open continues.
pub struct Judgement {
    /// The number of the branch's newest decision.
    pub number: u64,
    /// The slots that have diverged from the branch.
    pub diverged: Vec<(Slot, SlotFault)>,
}

/// The facts from which an opener finds diverged slots: the newest superblock of each of the volume's slots, the list of all
/// superblocks, and the slots' directories.
pub struct Evidence<'a> {
    newest: [Option<&'a Superblock>; SLOTS],
    superblocks: Vec<&'a Superblock>,
    dirs: SlotDirs,
}

impl<'a> Evidence<'a> {
    pub fn new(files: [Option<&'a SlotFiles>; SLOTS], dirs: SlotDirs) -> Evidence<'a> {
        let newest = files.map(|f| f.and_then(SlotFiles::newest));
        Evidence { newest, superblocks: files.into_iter().flatten().flat_map(|f| &f.superblocks).collect(), dirs }
    }

    /// Chooses the active branch, or the branch that contains the epoch `branch`. None if no branch is requested and
    /// all slots have the same decision.
    pub fn judge<F: Fleet>(&self, fleet: &F, branch: Option<u64>) -> Result<Option<Judgement>, OpenError> {
        let mut known = self.newest.iter().flatten().map(|s| (s.number, &s.history));
        let first = known.next();
        if branch.is_none() && known.all(|other| Some(other) == first) {
            return Ok(None);
        }
        let decisions = self.decisions();
        let slot_evidence = self.slot_evidence(fleet, &decisions);
        let found = choose(&slot_evidence, &decisions);
        let chosen = match branch {
            None => found.chosen.clone().ok_or_else(|| OpenError::Diverged(Branches(self.listed(&found)))),
            Some(epoch) => {
                let wanted = found.all.iter().find(|b| decisions[&b.number].contains_epoch(epoch));
                let what = format!("no reachable slot has the branch with epoch {}", EpochNumber(epoch));
                wanted.cloned().ok_or(OpenError::Options(what))
            }
        }?;
        let diverged = |slot: Slot| {
            let own = found.all.iter().find(|b| b.slots.contains(slot)).map_or(chosen.number, |b| b.number);
            (slot, SlotFault::Apart { epoch: own, volume: chosen.number })
        };
        Ok(Some(Judgement { number: chosen.number, diverged: chosen.diverged.iter().map(diverged).collect() }))
    }

    /// All branches, the active one first.
    pub fn list<F: Fleet>(&self, fleet: &F) -> Vec<Branch> {
        let decisions = self.decisions();
        self.listed(&choose(&self.slot_evidence(fleet, &decisions), &decisions))
    }

    /// Collects what each slot knows: which epochs have written log, and how far that log was durable.
    fn slot_evidence<F: Fleet>(
        &self,
        fleet: &F,
        decisions: &BTreeMap<u64, EpochHistory>,
    ) -> [Option<SlotEvidence>; SLOTS] {
        let slots: SlotSet = Slot::ALL.into_iter().filter(|s| self.newest[s.index()].is_some()).collect();
        let newest = self.newest.map(|s| s.cloned());
        let ends = evidence::ends(decisions.values());
        let mut answers = fleet.each(slots, move |slot, dir| {
            Ok(newest[slot.index()].as_ref().map(|newest| evidence::read(dir, newest, &ends)))
        });
        Slot::ALL.map(|slot| {
            let newest = self.newest[slot.index()]?;
            let answer = answers[slot.index()].take().and_then(Result::ok).flatten();
            // If a slot has stopped answering, judge it only by the superblock that was read from it earlier.
            Some(answer.unwrap_or_else(|| by_superblock(newest)))
        })
    }

    /// The epoch history of each decision, by the decision's number.
    fn decisions(&self) -> BTreeMap<u64, EpochHistory> {
        let mut decisions = BTreeMap::new();
        for superblock in &self.superblocks {
            decisions.entry(superblock.number).or_insert_with(|| self.complete(superblock));
        }
        decisions
    }

    fn listed(&self, found: &ChosenHistory) -> Vec<Branch> {
        // Compare the branches' full epoch histories. Superblocks list only the newest epochs, so from those alone two
        // branches may seem to share no epoch.
        let histories: Vec<(u64, EpochHistory)> = found.all.iter().map(|b| (b.number, self.full(b.number))).collect();
        let own_epochs = |number: u64| {
            let others = || histories.iter().filter(move |(other, _)| *other != number);
            let is_own = |epoch: &u64| !others().any(|(_, history)| history.contains_epoch(*epoch));
            let own = histories.iter().find(|(other, _)| *other == number);
            // Stop at the first epoch that another branch also has. The branches share all earlier epochs too, even if
            // the other branch's history no longer lists them.
            let newest_first = own.into_iter().flat_map(|(_, own)| own.entries().iter().rev().map(|entry| entry.epoch));
            newest_first.take_while(is_own).collect()
        };
        let in_work = found.chosen.as_ref().map(|b| b.number);
        let branch = |b: &PossibleHistory| Branch {
            epoch: b.number,
            own_epochs: own_epochs(b.number),
            slots: b.slots.iter().collect(),
            apart: b.diverged.iter().collect(),
            last_commit: None,
            in_work: in_work == Some(b.number),
        };
        let mut all: Vec<Branch> = found.all.iter().map(branch).collect();
        all.sort_by_key(|b| !b.in_work);
        all
    }

    /// The epoch history of the decision `number`, extended by the older epochs that its manifest lists.
    fn full(&self, number: u64) -> EpochHistory {
        let Some(superblock) = self.superblocks.iter().find(|s| s.number == number) else {
            unreachable!("a possible history has a superblock")
        };
        self.extended(superblock)
    }

    /// The epoch history of a decision. If a slot's newest epoch is older than all that `superblock` lists, the older
    /// epochs are added from the manifest.
    fn complete(&self, superblock: &Superblock) -> EpochHistory {
        let mut history = superblock.history.clone();
        let is_older = |own: &&Superblock| by_superblock(own).is_in(&history) == Containment::Older;
        if self.newest.iter().flatten().any(is_older) {
            history = self.extended(superblock);
        }
        history
    }

    fn extended(&self, superblock: &Superblock) -> EpochHistory {
        let mut history = superblock.history.clone();
        if !superblock.manifest.is_none() {
            let reader = LogReader::new(superblock.geometry, self.dirs.clone(), history.clone());
            let manifest =
                reader.record(superblock.manifest, 4096).ok().and_then(|r| Manifest::of_record(&r.fields, &r.payload));
            history.extend_back(&manifest.map(|m| m.history).unwrap_or_default());
        }
        history
    }
}

/// Estimates from a slot's superblock alone how much log the slot knows to be durable. The estimate is an upper bound,
/// because it assumes that the slot has log of every epoch that the superblock lists.
fn by_superblock(newest: &Superblock) -> SlotEvidence {
    SlotEvidence::new(newest.number, newest.history.clone(), EPOCHS_LISTED, |entry| Some(entry.begin))
}

fn choose(slot_evidence: &[Option<SlotEvidence>; SLOTS], decisions: &BTreeMap<u64, EpochHistory>) -> ChosenHistory {
    let numbered: Vec<(u64, &EpochHistory)> = decisions.iter().map(|(number, h)| (*number, h)).collect();
    branches::choose_history(slot_evidence, &numbered)
}
