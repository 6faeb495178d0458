//! The model of what an open reads: the survey, the claims and the scan of the log's end. The decisions are the
//! engine's own functions.

use crate::base::lsn::{Lsn, Slot, SlotSet, format};
use crate::engine::quorum::epochs::{EpochEntry, EpochHistory, reach};
use crate::engine::quorum::log_end::{self, FoundGroups, GroupCopies, LogEnd};
use crate::engine::quorum::vote::{self, Decision, SlotVote, Votes};
use crate::explore::disk::{EpochFile, GroupId, GroupState, ModelDisk, OpenerId};
use crate::explore::rules::{ProtocolRule, Setting};
use crate::explore::state::{BLOCK, ModelWorld, OpenerFindings, SearchState};

impl ModelDisk {
    /// The newest superblock that verifies.
    pub fn newest(&self) -> Option<&EpochFile> {
        self.supers.iter().rfind(|s| !s.rotten)
    }

    /// The highest claim on this slot; 0 on a blank one.
    pub fn highest_claim(&self, world: &ModelWorld) -> u64 {
        let claim = u64::from(31 - self.claims.leading_zeros().min(31));
        self.supers.iter().map(|s| world.number(s.by)).max().unwrap_or(0).max(claim)
    }

    /// The whole group of `epoch` at `at`, from a tail file or the segment.
    pub fn group_at(&self, world: &ModelWorld, at: Lsn, epoch: u64) -> Option<GroupId> {
        let is = |g: &GroupId| world.group(*g).begin == at && world.epoch(*g) == epoch;
        self.in_tails().find(is).or_else(|| match self.cell(at)?.visible() {
            GroupState::Whole(g) => Some(g).filter(is),
            _ => None,
        })
    }
}

impl SearchState {
    /// Slots that belong to this volume.
    pub fn ours(&self, reach: SlotSet) -> SlotSet {
        reach.iter().filter(|s| self.slot(*s).disk.newest().is_some()).collect()
    }

    pub fn blank(&self, reach: SlotSet) -> SlotSet {
        reach.iter().filter(|s| self.slot(*s).disk.is_blank()).collect()
    }

    /// The votes of these slots.
    pub fn votes(&self, set: SlotSet) -> Votes {
        let ours = self.ours(set);
        Slot::ALL.map(|slot| {
            let disk = &self.slot(slot).disk;
            if !ours.contains(slot) {
                return None;
            }
            let newest = disk.newest()?;
            let opener = &self.world.openers[usize::from(newest.by)];
            let decision = |history: &EpochHistory| Decision {
                number: opener.number,
                history: history.clone(),
                clean: newest.clean,
            };
            Some(SlotVote {
                claim: disk.highest_claim(&self.world),
                decision: opener.history.as_ref().map(decision),
                join: newest.join,
            })
        })
    }

    /// The highest claim on these slots. A slot without a good superblock says nothing.
    pub fn claim(&self, set: SlotSet) -> u64 {
        let contents = self.ours(set).iter().chain(self.blank(set).iter());
        contents.map(|s| self.slot(s).disk.highest_claim(&self.world)).max().unwrap_or(0)
    }

    /// Surveys the slots and decides the log's end. There is no manifest, so the redo point is the log's begin.
    pub fn recover(&self, set: SlotSet, setting: &Setting) -> Result<OpenerFindings, String> {
        let votes = self.votes(set);
        let mut choice = vote::choose_decision(&votes).map_err(|e| e.to_string())?;
        let history = choice.decision.history.clone();
        choice.recount(&votes, &history).map_err(|e| e.to_string())?;
        let decided = |o: &_| matches!(o, crate::explore::state::OpenerState { number, history: Some(_), .. } if *number == choice.decision.number);
        let decision = self.world.openers.iter().position(decided).unwrap_or(0) as OpenerId;
        let joins = Slot::ALL.map(|s| votes[s.index()].as_ref().map(|v| v.join));
        let holders = choice.holders;
        let clean = choice.decision.clean.is_some();
        let (seen, ruling) = match choice.decision.clean {
            Some(end) => {
                let next_begin = end.ceil(BLOCK);
                (FoundGroups::new(), LogEnd { vdl_floor: end, vcl: end, end, tail: Vec::new(), next_begin })
            }
            None => self.scan(self.ours(set), &history, choice.join, setting)?,
        };
        Ok(OpenerFindings { history, decision, holders, joins, seen, ruling, clean })
    }

    /// Reads closed epochs and the open one.
    fn scan(
        &self,
        set: SlotSet,
        history: &EpochHistory,
        vdl_floor: Lsn,
        setting: &Setting,
    ) -> Result<(FoundGroups, LogEnd), String> {
        let find = |at: Lsn, epoch: u64| set.iter().find_map(|s| self.slot(s).disk.group_at(&self.world, at, epoch));
        let open = history.last();
        for entry in history.entries().iter().filter(|e| e.epoch != open.epoch) {
            let mut at = entry.begin;
            while at < entry.end {
                let Some(group) = find(at, entry.epoch) else {
                    return Err(format!("no copy of LSN {at}, inside the closed epoch {}", entry.epoch));
                };
                at = self.world.group(group).end;
            }
        }
        let mut seen = FoundGroups::new();
        let mut at = open.begin;
        while let Some(id) = find(at, open.epoch) {
            let whole = |s: &Slot| self.slot(*s).disk.group_at(&self.world, at, open.epoch).is_some();
            let g = self.world.group(id);
            let vdl = if g.cpl.is_some() { g.vdl } else { Lsn::NONE };
            seen.insert(at, GroupCopies { end: g.end, complete: set.iter().filter(whole).collect(), cpl: g.cpl, vdl });
            at = g.end;
        }
        self.look_beyond(set, open, at, &mut seen)?;
        let mut ruling = log_end::decide_log_end(open, open.begin, &seen, vdl_floor).map_err(|e| e.to_string())?;
        if setting.breaks(ProtocolRule::EndAtCpl) {
            ruling.end = ruling.vcl;
        }
        if setting.breaks(ProtocolRule::BeginBeyondReach) {
            ruling.next_begin = ruling.vcl;
        }
        Ok((seen, ruling))
    }

    /// Reads behind the log's end, in segments only.
    fn look_beyond(&self, set: SlotSet, open: EpochEntry, end: Lsn, seen: &mut FoundGroups) -> Result<(), String> {
        for slot in set.iter() {
            for cell in self.slot(slot).disk.log.iter() {
                let (GroupState::Whole(id) | GroupState::Torn(id)) = cell.visible() else { continue };
                let g = self.world.group(id);
                let epoch = self.world.epoch(id);
                let near = cell.at >= end && cell.at < end + format::LAL;
                let successor = cell.at == reach(end) || cell.at == reach(end) + format::EXTENT;
                if epoch > open.epoch && (near || successor) {
                    return Err(format!("a record of epoch {epoch}, which no superblock knows"));
                }
                if epoch != open.epoch || !near {
                    continue;
                }
                let s = seen.entry(cell.at).or_default();
                s.vdl = s.vdl.max(if g.cpl.is_some() { g.vdl } else { Lsn::NONE });
                if cell.at > end && matches!(cell.visible(), GroupState::Whole(_)) {
                    s.end = g.end;
                    s.cpl = g.cpl;
                    s.complete.insert(slot);
                }
            }
        }
        Ok(())
    }
}
