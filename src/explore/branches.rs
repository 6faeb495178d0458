//! Copies of slots that are put back, so that a volume has several histories. How a slot's evidence is read is restated
//! here; the choice between histories is the engine's own function.

use crate::base::lsn::{EpochNumber, Lsn, SLOTS, Slot, SlotSet};
use crate::config::options::EPOCHS_LISTED;
use crate::engine::quorum::branches::{self, SlotEvidence};
use crate::engine::quorum::epochs::{EpochEntry, EpochHistory};
use crate::engine::slot::evidence;
use crate::engine::slot::evidence::EpochEnds;
use crate::explore::disk::{GroupState, ModelDisk, OpenerId};
use crate::explore::rules::{ProtocolRule, Setting};
use crate::explore::state::{LoggedGroup, SearchState, SeenOutcome};
use std::collections::BTreeMap;

/// Openings with the same count differ in their draws, of which there are so many.
const DRAWS: u64 = 4;

/// The engine's number for one of the exploration, which are small because a slot's claims are bits of one word.
fn engine_number(number: u64) -> u64 {
    if number < DRAWS { number } else { EpochNumber::after((number / DRAWS - 1) << 36, number % DRAWS).0 }
}

/// A history with the engine's numbers.
fn engine_history(history: &EpochHistory) -> Option<EpochHistory> {
    let entry = |e: &EpochEntry| EpochEntry { epoch: engine_number(e.epoch), ..*e };
    EpochHistory::from_entries(history.entries().iter().map(entry).collect()).ok()
}

impl SearchState {
    /// The number of the opening that follows `highest`: the draw is lower, or higher, than those of earlier openings
    /// with the same count.
    pub fn draw(&self, highest: u64, setting: &Setting) -> u64 {
        if setting.bounds.copies == 0 {
            return highest + 1;
        }
        let count = highest / DRAWS + 1;
        let before = self.world.openers.iter().filter(|o| o.number / DRAWS == count).count() as u64;
        let draw = before.min(DRAWS - 1);
        count * DRAWS + if setting.bounds.lower { DRAWS - 1 - draw } else { draw }
    }

    /// Copies all slots.
    pub fn back_up(&mut self) {
        for slot in Slot::ALL {
            let disk = self.slot(slot).disk.clone();
            self.slot_mut(slot).old = Some(Box::new(disk));
        }
    }

    /// These slots and their copies change places.
    pub fn put_back(&mut self, set: SlotSet) {
        for slot in set.iter() {
            if let Some(old) = self.slot_mut(slot).old.take() {
                let now = self.slot(slot).disk.clone();
                self.replace(slot, *old);
                self.slot_mut(slot).old = Some(Box::new(now));
            }
        }
    }

    /// The reachable slots that have diverged. Fails if the slots do not show which history is the current one.
    pub fn diverged_slots(&self, reach: SlotSet, setting: &Setting) -> Result<SlotSet, String> {
        if self.used.restores == 0 || setting.breaks(ProtocolRule::HistoriesAreCompared) {
            return Ok(SlotSet::NONE);
        }
        let ours = self.ours(reach);
        let supers = ours.iter().flat_map(|s| self.slot(s).disk.supers.iter()).filter(|s| !s.rotten);
        let history = |by: OpenerId| engine_history(self.world.openers[usize::from(by)].history.as_ref()?);
        let decisions: BTreeMap<u64, EpochHistory> =
            supers.filter_map(|s| Some((engine_number(self.world.number(s.by)), history(s.by)?))).collect();
        let ends = evidence::ends(decisions.values());
        let slot_evidence: [Option<SlotEvidence>; SLOTS] =
            Slot::ALL.map(|slot| if ours.contains(slot) { self.evidence(&self.slot(slot).disk, &ends) } else { None });
        let decisions: Vec<_> = decisions.iter().map(|(number, history)| (*number, history)).collect();
        let chosen = branches::choose_history(&slot_evidence, &decisions).chosen;
        chosen.map(|b| b.diverged).ok_or_else(|| "the volume has two histories".into())
    }

    /// Restates the engine's `evidence::read`.
    fn evidence(&self, disk: &ModelDisk, ends: &EpochEnds) -> Option<SlotEvidence> {
        let newest = disk.newest()?;
        let opener = &self.world.openers[usize::from(newest.by)];
        let history = engine_history(opener.history.as_ref()?)?;
        let known = |entry: &EpochEntry| {
            let groups = disk.log.iter().filter_map(|c| match c.visible() {
                GroupState::Whole(g) if engine_number(self.world.epoch(g)) == entry.epoch => Some(self.world.group(g)),
                _ => None,
            });
            let groups: Vec<&LoggedGroup> = groups.collect();
            let known = match newest.clean {
                Some(end) if entry.end == Lsn::MAX => (end > entry.begin).then_some(end),
                _ => groups.iter().any(|g| g.begin == entry.begin).then_some(entry.begin),
            };
            let behind = |end: Lsn| groups.iter().filter(|g| g.begin >= end && g.cpl.is_some()).map(|g| g.vdl).max();
            known.max(ends.get(&entry.epoch).and_then(|end| behind(*end)).filter(|vdl| !vdl.is_none()))
        };
        Some(SlotEvidence::new(engine_number(opener.number), history, EPOCHS_LISTED, known))
    }

    /// Whether the slot's evidence shows something that `history` lacks.
    pub fn has_diverged_from(&self, slot: Slot, history: &EpochHistory) -> bool {
        let disk = &self.slot(slot).disk;
        if self.used.restores == 0 {
            return false;
        }
        let Some(history) = engine_history(history) else { return false };
        self.evidence(disk, &evidence::ends([&history])).is_some_and(|t| t.has_diverged_from(&history))
    }

    /// Whether a fence check of epoch `own` passes over the slot's claims: the slot has diverged, and not with a
    /// successor.
    pub fn is_passed_over(&self, slot: Slot, own: u64) -> bool {
        if self.used.restores == 0 {
            return false;
        }
        let newest = self.slot(slot).disk.newest().and_then(|s| self.world.openers[usize::from(s.by)].history.as_ref());
        let history = self.world.openers.iter().rfind(|o| o.number == own).and_then(|o| o.history.as_ref());
        newest.is_none_or(|h| !h.contains_epoch(own)) && history.is_some_and(|h| self.has_diverged_from(slot, h))
    }

    /// Whether the slot has diverged from the current history.
    pub fn has_diverged(&self, slot: Slot) -> bool {
        let work = self.world.openers[usize::from(self.world.work)].history.as_ref();
        work.is_some_and(|h| self.has_diverged_from(slot, h))
    }

    /// With more bad slots than promised an opener may have chosen another history, which is the current one from now
    /// on.
    pub fn choose_anew(&mut self, history: &EpochHistory) {
        let world = self.world.clone();
        for m in &mut self.world_mut().mtrs {
            if history.holds(world.number(m.by), m.begin) {
                m.seen = SeenOutcome::Present;
            } else {
                m.acked = false;
                m.seen = SeenOutcome::Absent;
            }
        }
    }

    /// A slot that took part and has every MTR of the current history is no longer bad.
    pub fn judge_slots(&mut self, took: SlotSet) {
        let world = self.world.clone();
        for slot in Slot::ALL {
            let has = |by: OpenerId, from: Lsn, to: Lsn| {
                let disk = &self.slot(slot).disk;
                world.groups_in(by, from, to).all(|g| {
                    let at = world.group(g).begin;
                    disk.group_at(&world, at, world.epoch(g)) == Some(g)
                })
            };
            let is_complete =
                world.mtrs.iter().filter(|m| m.seen == SeenOutcome::Present).all(|m| has(m.by, m.begin, m.end));
            let hurt = self.slot(slot).hurt && !(took.contains(slot) && is_complete);
            if hurt != self.slot(slot).hurt {
                self.slot_mut(slot).hurt = hurt;
            }
        }
    }
}
