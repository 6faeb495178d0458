//! The promises of the protocol page, checked in each step: what users and readers were told, and whether it still
//! holds.

use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet};
use crate::config::options::EPOCHS_LISTED;
use crate::engine::quorum::cursors::FenceCheck;
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::quorum::log_end;
use crate::engine::reader;
use crate::error::CommitId;
use crate::explore::disk::OpenerId;
use crate::explore::opening::Upheld;
use crate::explore::rules::{ProtocolRule, Setting};
use crate::explore::state::{OpenerFindings, SearchState, SeenOutcome, TrackedMtr};

impl SearchState {
    /// Whether the MTR is in the log. A reader passes the end of the open epoch in `open_end`; for a writer its own
    /// epoch is still empty.
    fn present(
        &self,
        history: &EpochHistory,
        open_end: Option<Lsn>,
        m: &TrackedMtr,
        reach: SlotSet,
        setting: &Setting,
    ) -> Result<bool, String> {
        let epoch = self.world.number(m.by);
        let name = format!("the MTR at {} of epoch {epoch}", m.begin);
        let Some(entry) = history.entries().iter().find(|e| e.epoch == epoch) else { return Ok(false) };
        let end = if entry.end == Lsn::MAX { open_end } else { Some(entry.end) };
        let Some(end) = end else { return Err(format!("S1: {name} shares its epoch with another writer")) };
        if m.begin >= end {
            return Ok(false);
        }
        if m.end > end {
            return Err(format!("S3: {name} is cut by the epoch's end {end}"));
        }
        for id in self.world.groups_in(m.by, m.begin, m.end) {
            let at = self.world.group(id).begin;
            let found: Vec<_> =
                reach.iter().filter_map(|s| self.slot(s).disk.group_at(&self.world, at, epoch)).collect();
            if found.iter().any(|g| *g != id) {
                return Err(format!("S1: {name} was replaced"));
            }
            if found.is_empty() && !setting.bounds.beyond {
                return Err(format!("S4: {name} is in the log, and no slot in reach has a copy"));
            }
        }
        Ok(true)
    }

    /// Notes an outcome that was seen, and compares it with what was seen before.
    fn settle(&mut self, i: usize, present: bool) -> Upheld {
        let m = &mut self.world_mut().mtrs[i];
        if m.acked && !present {
            return Err(format!("S1: the acknowledged MTR at {} is gone", m.begin));
        }
        let now = if present { SeenOutcome::Present } else { SeenOutcome::Absent };
        if m.seen != SeenOutcome::Unseen && m.seen != now {
            return Err(format!("S2: the MTR at {} was seen as {:?}, and is {now:?}", m.begin, m.seen));
        }
        m.seen = now;
        Ok(())
    }

    /// The volume is open for writing, so the outcome of every earlier MTR is seen.
    pub fn opened(&mut self, by: OpenerId, reach: SlotSet, took: SlotSet, promised: bool, setting: &Setting) -> Upheld {
        let world = self.world.clone();
        let Some(history) = &world.openers[usize::from(by)].history else { return Ok(()) };
        if self.used.restores > 0 && !promised {
            self.choose_anew(history);
        }
        for (i, m) in world.mtrs.iter().enumerate() {
            let present = self.present(history, None, m, reach, setting)?;
            self.settle(i, present)?;
        }
        let world = self.world_mut();
        world.openers[usize::from(by)].opened = true;
        world.work = by;
        world.doubtful = false;
        if self.used.restores > 0 {
            self.judge_slots(took);
        }
        Ok(())
    }

    /// A read-only open: survey and reading without a claim, and then the outcome of every MTR.
    pub fn read_only(&mut self, reach: SlotSet, setting: &Setting) -> Upheld {
        self.power_on();
        let alone = self.alive() == 0 && !setting.bounds.beyond;
        let found =
            self.diverged_slots(reach, setting).and_then(|diverged| self.recover(reach.minus(diverged), setting));
        let found = match found {
            Ok(found) => found,
            Err(why) if alone => {
                return Err(format!("A1: a read-only open is refused although the promises hold: {why}"));
            }
            Err(_) => return Ok(()),
        };
        let (settled, decided) = self.settled(&found, reach, setting);
        let ruling = &found.ruling;
        for (i, m) in self.world.clone().mtrs.iter().enumerate() {
            let present = self.present(&found.history, Some(ruling.end), m, reach, setting)?;
            if m.acked && !present {
                return Err(format!("S1: a reader misses the acknowledged MTR at {}", m.begin));
            }
            let lost = CommitId { lsn: m.end, epoch: self.world.number(m.by) };
            if let Some(outcome) = reader::outcome(&found.history, settled, decided, EPOCHS_LISTED, lost) {
                self.settle(i, outcome)?;
            }
        }
        Ok(())
    }

    /// Restates the engine's `reader::settled`: flushes what was read, and checks the fence.
    pub fn settled(&mut self, found: &OpenerFindings, reach: SlotSet, setting: &Setting) -> (Lsn, bool) {
        let ours = self.ours(reach);
        if !setting.breaks(ProtocolRule::ReaderFlushes) {
            for slot in ours.iter() {
                let disk = &mut self.slot_mut(slot).disk;
                disk.flush_what_was_read(&found.ruling, setting);
            }
        }
        let unclaimed = || {
            let mut claims = [None; SLOTS];
            for slot in reach.iter() {
                claims[slot.index()] = Some(self.slot(slot).disk.highest_claim(&self.world)).filter(|c| *c > 0);
            }
            FenceCheck::judge(self.world.number(found.decision), &claims) == FenceCheck::Clear
        };
        let ruling = &found.ruling;
        let open = found.history.last();
        if found.clean || setting.breaks(ProtocolRule::SettledIsNotVisible) {
            return (ruling.end, true);
        }
        log_end::settled(open, ruling, &found.seen, found.holders, ours, unclaimed)
    }

    /// Whether the promises hold for these reachable slots: `need` of them can be reached, and at most three slots are
    /// bad; two, if copies were put back.
    pub fn promised(&self, reach: SlotSet, need: usize) -> bool {
        let is_bad = |s: &Slot| !reach.contains(*s) || self.slot(*s).hurt || self.has_diverged(*s);
        let bad_max = if self.used.restores > 0 { 2 } else { 3 };
        reach.len() >= need && Slot::ALL.into_iter().filter(is_bad).count() <= bad_max && !self.world.doubtful
    }
}
