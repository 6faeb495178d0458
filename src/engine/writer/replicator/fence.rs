//! Fence checks: the slots' claims are read before VCL moves, and before anything else that only the newest writer may
//! do.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet};
use crate::engine::quorum::cursors::FenceCheck;
use crate::engine::slot::job::{Job, JobKind};
use crate::engine::writer::replicator::rejoin::PAUSE_MIN;
use crate::engine::writer::replicator::replica::ReplicaSet;
use std::time::Duration;

/// Actions that wait for a fence check that begins after they were requested.
#[derive(Default)]
pub struct FencedActions {
    /// These slots rejoin. An overtaken writer could format a slot that its successor has claimed, and then count it as
    /// a voter.
    pub rejoin: SlotSet,
    /// Tail files are merged, and this unused range of addresses is freed.
    pub merge: Option<(Lsn, Lsn)>,
    /// Missing data is written to slots.
    pub repair: bool,
    /// The slots of one AZ swap a stripe.
    pub coding: bool,
    /// These slots lose their join points.
    pub end_join: SlotSet,
    /// Freed ranges are punched.
    pub punch: bool,
    /// Only the check itself is wanted.
    pub check: bool,
}

impl FencedActions {
    pub fn any(&self) -> bool {
        self.rejoin.len() > 0
            || self.merge.is_some()
            || self.repair
            || self.coding
            || self.end_join.len() > 0
            || self.punch
            || self.check
    }
}

/// The result of a check, with the position to which VCL may move if it is clear.
pub type CheckResult = (Lsn, FenceCheck);

/// At most one check runs at a time.
#[derive(Default)]
pub struct FenceChecks {
    /// For the next check.
    pub waiting: FencedActions,
    /// For the check that runs now.
    in_check: FencedActions,
    /// The disk runs a check, and reports its result as a completion.
    on_disk: bool,
    query: Option<SlotQuery>,
    /// The last check was not answered by three voters: no other one begins before this time.
    not_before: Duration,
}

/// A check that asks the slots' workers, because a slot that hangs must not hold it up.
struct SlotQuery {
    next_vcl: Lsn,
    claims: [Option<u64>; SLOTS],
    /// Slots that were asked for this check. The answer to an earlier one may be older than the quorum.
    asked: SlotSet,
}

impl FenceChecks {
    pub fn is_running(&self) -> bool {
        self.on_disk || self.query.is_some()
    }

    /// An action or a commit without changes waits for a check.
    fn is_wanted(&self, replicas: &ReplicaSet) -> bool {
        self.waiting.any() || replicas.tickets.wants_check_after().is_some()
    }

    /// Begins a check if VCL could move, or something waits for one. Returns the result if it is known at once.
    pub fn begin(&mut self, replicas: &mut ReplicaSet) -> Option<CheckResult> {
        seeded_bug!(VdlBeforeFence: advance_unchecked(replicas));
        if replicas.now < self.not_before || self.is_running() {
            return None;
        }
        let is_wanted = self.is_wanted(replicas);
        seeded_bug!(VdlBeforeFence: is_wanted = is_wanted || replicas.tickets.vdl() < replicas.quorum.vdl());
        let quorum = &replicas.quorum;
        let next_vcl = quorum.wants_fence_check().or(is_wanted.then(|| quorum.vcl()))?;
        self.in_check = std::mem::take(&mut self.waiting);
        replicas.tickets.check_begins();
        seeded_bug!(NeverFenced: return Some((next_vcl, FenceCheck::Clear)));
        match replicas.disk.fence_check(next_vcl) {
            Some(FenceCheck::Unsure) => {
                self.ask_slots(next_vcl, replicas);
                None
            }
            Some(result) => Some((next_vcl, result)),
            None => {
                self.on_disk = true;
                None
            }
        }
    }

    /// The disk's check has ended.
    pub fn disk_answered(&mut self) {
        self.on_disk = false;
    }

    /// A check was clear: its actions can be carried out.
    pub fn take_checked(&mut self) -> FencedActions {
        std::mem::take(&mut self.in_check)
    }

    /// More ranges were freed. A check that runs now began too early for them.
    pub fn check_punch_again(&mut self) {
        let began_before = self.in_check.punch;
        seeded_bug!(PunchByOldFence: began_before = false);
        if began_before {
            (self.in_check.punch, self.waiting.punch) = (false, true);
        }
    }

    /// A check that runs now began too early for the next swap.
    pub fn forget_coding(&mut self) {
        self.in_check.coding = false;
    }

    fn ask_slots(&mut self, next_vcl: Lsn, replicas: &mut ReplicaSet) {
        let asked = replicas.which(|replica| !replica.has_job(JobKind::ReadClaims));
        self.query = Some(SlotQuery { next_vcl, claims: [None; SLOTS], asked });
        for slot in Slot::ALL {
            replicas.give(slot, Job::ReadClaims(replicas.geometry.volume, replicas.history.clone()));
        }
    }

    /// A slot's worker has read the highest claim; 0: there is none. Returns the result once it is certain.
    pub fn claim_read(&mut self, slot: Slot, claim: u64, replicas: &mut ReplicaSet) -> Option<CheckResult> {
        let query = self.query.as_mut()?;
        let is_old = !query.asked.contains(slot);
        seeded_bug!(OldAnswerCounts: is_old = false);
        if is_old {
            query.asked.insert(slot);
            replicas.give(slot, Job::ReadClaims(replicas.geometry.volume, replicas.history.clone()));
            return None;
        }
        query.claims[slot.index()] = (claim > 0).then_some(claim);
        let (next_vcl, result) = (query.next_vcl, FenceCheck::judge(replicas.epoch, &query.claims));
        if result == FenceCheck::Unsure {
            self.end_without_answers(replicas);
            return None;
        }
        if result == FenceCheck::Clear {
            replicas.disk.claims_read();
        }
        self.query = None;
        Some((next_vcl, result))
    }

    /// Ends the check if no slot is left to answer. The next poll begins another one.
    pub fn end_without_answers(&mut self, replicas: &ReplicaSet) {
        if replicas.which(|replica| replica.has_job(JobKind::ReadClaims)).len() == 0 {
            self.query = None;
            self.not_before = replicas.now + PAUSE_MIN;
        }
    }

    /// When a check can begin that is waited for.
    pub fn due(&self, replicas: &ReplicaSet) -> Option<Duration> {
        let is_wanted = replicas.quorum.wants_fence_check().is_some() || self.is_wanted(replicas);
        (is_wanted && self.query.is_none()).then_some(self.not_before)
    }
}

/// Moves VCL and VDL before the check, which gates the acknowledgement alone.
#[cfg(quorate_bugs)]
fn advance_unchecked(replicas: &mut ReplicaSet) {
    let next_vcl = replicas.quorum.wants_fence_check().unwrap_or(replicas.quorum.vcl());
    replicas.quorum.fence_checked(next_vcl, FenceCheck::Clear);
    replicas.log.set_vdl(replicas.quorum.vdl());
}
