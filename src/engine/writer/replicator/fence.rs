//! Fence checks: the slots' claims are read before VCL moves, and before anything else that only the newest writer may
//! do.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet};
use crate::engine::quorum::cursors::FenceCheck;
use crate::engine::slot::job::{Job, JobKind};
use crate::engine::writer::replicator::copy_set::CopySet;
use crate::engine::writer::replicator::rejoin::RETRY_DELAY_MIN;
use std::time::Duration;

/// Operations on the slots that only the newest writer may do. Each waits for a fence check that begins after the
/// operation was requested.
#[derive(Default)]
pub struct FencedActions {
    /// The slots that are to rejoin after the fence check. Without that check, a replaced writer could format a slot
    /// that the new writer has claimed, and then count that slot toward its own quorum.
    pub rejoin: SlotSet,
    /// If set, the slots are to copy their tail files into their segments after the fence check, and punch this unused
    /// range of addresses.
    pub merge: Option<(Lsn, Lsn)>,
    /// Whether repair is to write missing log to the slots after the fence check.
    pub repair: bool,
    /// Whether the slots of one AZ are to convert a stripe between full copies and fragments after the fence check.
    pub coding: bool,
    /// The slots whose join points are to be removed after the fence check.
    pub end_join: SlotSet,
    /// Whether the slots are to punch freed log after the fence check.
    pub punch: bool,
    /// Whether a fence check is wanted only for its result, with nothing to be done after it.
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

/// The result of a fence check, with the address to which VCL may advance if the check is clear.
pub type CheckResult = (Lsn, FenceCheck);

/// The state of fence checks. At most one check runs at a time.
#[derive(Default)]
pub struct FenceChecks {
    /// The operations on the slots, such as punching, that wait for the next fence check.
    pub waiting: FencedActions,
    /// The operations on the slots, such as punching, that wait for the running fence check.
    in_check: FencedActions,
    /// Whether the disk layer is running a fence check, whose result it will report as a completion.
    on_disk: bool,
    query: Option<SlotQuery>,
    /// No fence check starts before this time. It is set when the last check got fewer than three answers that count
    /// toward the quorum.
    not_before: Duration,
}

/// A fence check that reads the claims on the slots' workers, so that a hung slot cannot block it.
struct SlotQuery {
    next_vcl: Lsn,
    claims: [Option<u64>; SLOTS],
    /// The slots that were asked in this fence check. Only their answers count, because an answer to an earlier check
    /// may have been read before the fourth copy of the log was written (I2).
    asked: SlotSet,
}

impl FenceChecks {
    pub fn is_running(&self) -> bool {
        self.on_disk || self.query.is_some()
    }

    /// Whether an empty commit, or an operation on the slots such as punching, waits for a fence check.
    fn is_wanted(&self, copies: &CopySet) -> bool {
        self.waiting.any() || copies.tickets.wants_check_after().is_some()
    }

    /// Begins a fence check if VCL could advance, or if something waits for a check. Returns the result if it is known
    /// at once.
    pub fn begin(&mut self, copies: &mut CopySet) -> Option<CheckResult> {
        seeded_bug!(VdlBeforeFence: advance_unchecked(copies));
        if copies.now < self.not_before || self.is_running() {
            return None;
        }
        let is_wanted = self.is_wanted(copies);
        seeded_bug!(VdlBeforeFence: is_wanted = is_wanted || copies.tickets.vdl() < copies.quorum.vdl());
        let quorum = &copies.quorum;
        let next_vcl = match quorum.wants_fence_check() {
            Some(next_vcl) => next_vcl,
            None if is_wanted => quorum.vcl(),
            None => return None,
        };
        self.in_check = std::mem::take(&mut self.waiting);
        copies.tickets.check_begins();
        seeded_bug!(NeverFenced: return Some((next_vcl, FenceCheck::Clear)));
        match copies.disk.fence_check(next_vcl) {
            Some(FenceCheck::Unsure) => {
                self.ask_slots(next_vcl, copies);
                None
            }
            Some(result) => Some((next_vcl, result)),
            None => {
                self.on_disk = true;
                None
            }
        }
    }

    /// Records that the `WriterDisk` has finished its fence check.
    pub fn disk_answered(&mut self) {
        self.on_disk = false;
    }

    /// Removes and returns the operations on the slots that have waited for the running fence check. Call this only if
    /// the check was clear.
    pub fn take_checked(&mut self) -> FencedActions {
        std::mem::take(&mut self.in_check)
    }

    /// Defers punching to the next fence check, because the running check began before more ranges were freed.
    pub fn check_punch_again(&mut self) {
        let began_before = self.in_check.punch;
        seeded_bug!(PunchByOldFence: began_before = false);
        if began_before {
            self.in_check.punch = false;
            self.waiting.punch = true;
        }
    }

    /// Makes the next erasure coding job wait for a new fence check, because the running check began before that job
    /// was requested.
    pub fn forget_coding(&mut self) {
        self.in_check.coding = false;
    }

    fn ask_slots(&mut self, next_vcl: Lsn, copies: &mut CopySet) {
        let asked = copies.which(|copy| !copy.has_job(JobKind::ReadClaims));
        self.query = Some(SlotQuery { next_vcl, claims: [None; SLOTS], asked });
        for slot in Slot::ALL {
            copies.give(slot, Job::ReadClaims(copies.geometry.volume, copies.history.clone()));
        }
    }

    /// Records the highest claim that a slot's worker has read, or 0 for none. Returns the result of the fence check
    /// once that is certain.
    pub fn claim_read(&mut self, slot: Slot, claim: u64, copies: &mut CopySet) -> Option<CheckResult> {
        let query = self.query.as_mut()?;
        let is_old = !query.asked.contains(slot);
        seeded_bug!(OldAnswerCounts: is_old = false);
        if is_old {
            query.asked.insert(slot);
            copies.give(slot, Job::ReadClaims(copies.geometry.volume, copies.history.clone()));
            return None;
        }
        query.claims[slot.index()] = (claim > 0).then_some(claim);
        let next_vcl = query.next_vcl;
        let result = FenceCheck::judge(copies.epoch, &query.claims);
        if result == FenceCheck::Unsure {
            self.end_without_answers(copies);
            return None;
        }
        if result == FenceCheck::Clear {
            copies.disk.claims_read();
        }
        self.query = None;
        Some((next_vcl, result))
    }

    /// Ends the fence check if no slot is left to answer. The replicator begins another one later.
    pub fn end_without_answers(&mut self, copies: &CopySet) {
        if copies.which(|copy| copy.has_job(JobKind::ReadClaims)).len() == 0 {
            self.query = None;
            self.not_before = copies.now + RETRY_DELAY_MIN;
        }
    }

    /// When the next fence check can start, if anything waits for one.
    pub fn due(&self, copies: &CopySet) -> Option<Duration> {
        let is_wanted = copies.quorum.wants_fence_check().is_some() || self.is_wanted(copies);
        (is_wanted && self.query.is_none()).then_some(self.not_before)
    }
}

/// A seeded bug: advances VCL and VDL before the fence check, which then delays only the acknowledgment.
#[cfg(quorate_bugs)]
fn advance_unchecked(copies: &mut CopySet) {
    let next_vcl = copies.quorum.wants_fence_check().unwrap_or(copies.quorum.vcl());
    copies.quorum.fence_checked(next_vcl, FenceCheck::Clear);
    copies.log.set_vdl(copies.quorum.vdl());
}
