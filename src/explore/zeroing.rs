//! Zeroing ahead of the log. The engine's own code decides whether a range may be zeroed. The zeros are a late write
//! from their first moment on: they may land at any time, also after their writer's end.

use crate::base::lsn::Slot;
use crate::engine::quorum::epochs::reach;
use crate::engine::slot::job::{self, Job};
use crate::explore::disk::{GroupState, LateWrite, ZerosInFlight};
use crate::explore::files::{GEOMETRY, ModelDir};
use crate::explore::opening::Upheld;
use crate::explore::rules::Setting;
use crate::explore::state::{BLOCK, ProcessState, SearchState, WritingProcess};
use crate::health::Gap;

/// A range that a writer would like to zero.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ZeroedRange {
    /// That of the next two groups.
    Near,
    /// From the end of the next group up to where the next epoch could begin.
    Far,
    /// One block more. The engine must refuse it.
    TooFar,
}

impl ZeroedRange {
    pub const ALL: [ZeroedRange; 3] = [ZeroedRange::Near, ZeroedRange::Far, ZeroedRange::TooFar];

    fn of(self, r: &WritingProcess, setting: &Setting) -> Gap {
        let tail = r.writer.closed_end();
        let limit = reach(r.writer.vcl());
        let second = setting.group_end(tail);
        match self {
            ZeroedRange::Near => Gap { from: tail, to: setting.group_end(second) },
            ZeroedRange::Far => Gap { from: second, to: limit },
            ZeroedRange::TooFar => Gap { from: second, to: limit + BLOCK },
        }
    }
}

impl SearchState {
    /// Whether the writer gives the job, and the slot's worker does it.
    pub fn may_zero(&self, r: &WritingProcess, slot: Slot, range: ZeroedRange, setting: &Setting) -> bool {
        let Gap { from, to } = range.of(r, setting);
        let dir = ModelDir { world: &self.world, disk: &self.slot(slot).disk, end: to };
        let job = Job::Zero { from, to, pg_size: GEOMETRY.pg_size, epoch: self.world.number(r.by), flushes: true };
        r.writer.next_zeroing(slot, from, to).is_some() && job::run(&dir, job).is_ok()
    }

    /// The worker has read the slot's claims, and sends the zeros.
    pub fn begin_zeroing(&mut self, p: usize, slot: Slot, range: ZeroedRange, setting: &Setting) -> Upheld {
        let Some(r) = self.running(p) else { return Ok(()) };
        let by = r.by;
        let range = range.of(r, setting);
        r.writer.zeroes(slot, range.from, range.to);
        let was_claimed = self.slot(slot).disk.highest_claim(&self.world) > self.world.number(by);
        let zeros = ZerosInFlight { by, range, was_claimed };
        if setting.bounds.lockstep {
            return self.land_zeros(slot, zeros);
        }
        self.slot_mut(slot).late.push(LateWrite::Zeros(zeros));
        Ok(())
    }

    /// The zeros land, and their writer hears of it if it lives. They may spoil only a copy that repair has made and
    /// will read again, and only if they were sent before its writer's claim (I6, I34).
    pub fn land_zeros(&mut self, slot: Slot, zeros: ZerosInFlight) -> Upheld {
        let ZerosInFlight { by, range, was_claimed } = zeros;
        let s = self.slot_mut(slot);
        for cell in s.disk.log.extract_if(.., |cell| (range.from..range.to).contains(&cell.at)) {
            let is_read_again = !was_claimed && s.gaps.touches(cell.at, cell.at + BLOCK);
            if matches!(cell.visible(), GroupState::Whole(_)) && !is_read_again {
                return Err(format!("W: zeros land on the group at {}", cell.at));
            }
        }
        s.disk.zeroed.add(range);
        let is_sender = |p: &ProcessState| matches!(p, ProcessState::Running(r) if r.by == by);
        if let Some(r) = self.processes.iter().position(is_sender).and_then(|p| self.running(p)) {
            r.writer.zeroed(slot, true);
        }
        Ok(())
    }
}
