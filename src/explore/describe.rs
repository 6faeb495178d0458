//! Describes a way through the states, one line for each move.

use crate::base::lsn::{Slot, SlotSet};
use crate::explore::moves::Move;
use crate::explore::rules::Setting;
use crate::explore::state::{Phase, ProcessState, SearchState};
use crate::explore::writing::MtrPart;

/// The moves from the beginning on, one line each. Slots are A to F.
pub fn describe(moves: &[Move], setting: &Setting) -> Vec<String> {
    let mut state = SearchState::new();
    moves
        .iter()
        .map(|m| {
            let line = state.line(*m);
            let _ = state.apply(*m, setting);
            line
        })
        .collect()
}

fn name(slot: Slot) -> char {
    char::from(b'A' + slot.0)
}

fn names(set: SlotSet) -> String {
    set.iter().map(name).collect()
}

impl SearchState {
    fn epoch_of(&self, p: u8) -> u64 {
        match &self.processes[usize::from(p)] {
            ProcessState::Gone => 0,
            ProcessState::Opening(o) => self.world.number(o.by),
            ProcessState::Running(r) => self.world.number(r.by),
        }
    }

    fn line(&self, m: Move) -> String {
        let who = |p: u8| format!("epoch {}", self.epoch_of(p));
        let sight = |wide: bool| if wide { "by all claims" } else { "by slots without a higher claim" };
        match m {
            Move::Append(p, MtrPart::Whole) => format!("{} appends an MTR", who(p)),
            Move::Append(p, MtrPart::First) => format!("{} appends the first half of an MTR", who(p)),
            Move::Append(p, MtrPart::Last) => format!("{} appends the rest of it", who(p)),
            Move::Commit(p) => format!("{} commits on all slots", who(p)),
            Move::Write(p, s) => format!("{} writes {}", who(p), name(s)),
            Move::Submit(p, s) => format!("{} submits a write to {}", who(p), name(s)),
            Move::Complete(p, s) => format!("{}'s write to {} completes", who(p), name(s)),
            Move::Fail(p, s, false) => format!("{}'s write to {} fails", who(p), name(s)),
            Move::Fail(p, s, true) => format!("{}'s write to {} lands, and gives an error", who(p), name(s)),
            Move::MarkUnavailable(p, s) => format!("{} marks {} as unavailable", who(p), name(s)),
            Move::CheckFence(p, wide) => format!("{} checks the fence {}", who(p), sight(wide)),
            Move::BeginFenceCheck(p) => format!("{} begins a fence check {}", who(p), sight(false)),
            Move::EndFenceCheck(p) => format!("{} gets the result of its fence check", who(p)),
            Move::Rejoin(p, s) => format!("{} lets {} rejoin", who(p), name(s)),
            Move::BeginRejoin(p, s) => format!("{} reads {} back for its rejoin", who(p), name(s)),
            Move::EndRejoin(p, s) => format!("{} lets {} rejoin as it was read", who(p), name(s)),
            Move::ForgetWrite(p, s) => format!("{} gives up its write to {}", who(p), name(s)),
            Move::Zero(p, s, range) => format!("{} sends zeros to {} ({range:?})", who(p), name(s)),
            Move::Repair(p, s) => format!("{} repairs {}", who(p), name(s)),
            Move::Close(p) | Move::CloseAtOnce(p) => format!("{} closes", who(p)),
            Move::MarkClean(p, s) => format!("{} marks {} clean", who(p), name(s)),
            Move::Merge(p, s) => format!("{} merges the tail file of {}", who(p), name(s)),
            Move::RemoveOldEpochs(p, s) => format!("{} removes old superblocks on {}", who(p), name(s)),
            Move::EndClose(p) => format!("{} has closed", who(p)),
            Move::Open(reach) => format!("an opener begins with {}", names(reach)),
            Move::Step(p, s) => format!("{} {} {}", who(p), self.phase(p), name(s)),
            Move::StepFails(p, s) => format!("{} gets an error while it {} {}", who(p), self.phase(p), name(s)),
            Move::Steps(p, set) => format!("{} {} {}", who(p), self.phase(p), names(set)),
            Move::Read(p) => format!("{} reads, and decides", who(p)),
            Move::LastFenceCheck(p, wide) => format!("{} checks the fence {}, and is open", who(p), sight(wide)),
            Move::ReadOnly(reach) => format!("a reader opens with {}", names(reach)),
            Move::Kill(p) => format!("{} is killed", who(p)),
            Move::PowerCut => "the power is cut".into(),
            Move::LandLate(s, i) => {
                format!("a late write lands on {} ({:?})", name(s), self.slot(s).late[usize::from(i)])
            }
            Move::TearLate(s, i, _) => {
                format!("a write to {} is torn ({:?})", name(s), self.slot(s).late[usize::from(i)])
            }
            Move::LoseLog(s) => format!("the segments of {} vanish", name(s)),
            Move::Blank(s) => format!("{} is replaced by a blank disk", name(s)),
            Move::TakeImage(s) => format!("an image is taken of {}", name(s)),
            Move::RestoreImage(s) => format!("{} is replaced by its old image", name(s)),
            Move::RestoreSegments(s) => format!("the segments of {} are replaced by those of its old image", name(s)),
            Move::BackUp => "all slots are copied".into(),
            Move::PutBack(set) => format!("{} and their copies change places", names(set)),
            Move::Damage(s, _) => format!("a group is damaged on {}", name(s)),
            Move::DamageSuperblock(s) => format!("the newest superblock of {} is damaged", name(s)),
        }
    }

    fn phase(&self, p: u8) -> &'static str {
        match &self.processes[usize::from(p)] {
            ProcessState::Opening(o) => match o.phase {
                Phase::Claim => "claims on",
                Phase::Tail => "completes the tail on",
                Phase::Decide => "decides on",
                Phase::Read | Phase::FenceCheck => "reads",
            },
            _ => "writes",
        }
    }
}
