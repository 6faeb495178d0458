//! Brings unavailable slots back.
//!
//! A slot is *live* or *unavailable*. It becomes unavailable if its I/O fails, its files disappear, or the ring has
//! dropped log that it still needs. After a delay and a fence check it rejoins at VDL, with a gap below. Once repair
//! has filled the gap, the slot's join point is removed.
//!
//! If acknowledged log turns out to be on no slot, the writer stops instead (I101).

use crate::base::backoff::Backoff;
use crate::base::bugs::seeded_bug;
use crate::base::lsn::{SLOTS, Slot, SlotSet};
use crate::engine::format::superblock::ScrubMark;
use crate::engine::quorum::gaps::Gaps;
use crate::engine::quorum::lost_log::{self, SlotLosses};
use crate::engine::quorum::vote::Join;
use crate::engine::slot::blank::is_not_mounted;
use crate::engine::slot::job::{Job, JobKind};
use crate::engine::slot::rejoin::{self, MissingLog, RejoinDoubts, Rejoined};
use crate::engine::writer::replicator::copy_set::CopySet;
use crate::engine::writer::tickets::EndReason;
use crate::error::SlotFault;
use crate::health::Away;
use crate::health::event::Event;
use std::io;
use std::time::Duration;

/// The retry delay after a slot's first failure. It doubles after each further failure.
pub const RETRY_DELAY_MIN: Duration = Duration::from_millis(100);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(10);
/// The longest retry delay for a slot whose directory is gone, so that a blank disk in its place is found within
/// seconds.
const RETRY_DELAY_ABSENT_MAX: Duration = Duration::from_secs(2);
/// A slot that has stayed live for this many times its retry delay gets the shortest delay again.
const STEADY_DELAYS: u32 = 10;
/// How long a slot stays away after another program has last copied a file into it, so that the program can finish.
const OVERWRITE_PAUSE: Duration = Duration::from_secs(1);

/// For each slot, its recent failures and when it is retried next.
pub struct Rejoining {
    slots: [SlotRetries; SLOTS],
    is_allowed: bool,
}

struct SlotRetries {
    /// The last disk error since the slot rejoined.
    fault: Option<String>,
    backoff: Backoff,
    rejoined_at: Option<Duration>,
    /// The slot's directory is being replaced, so the slot must not rejoin.
    in_replacement: bool,
    /// The slot's directory was replaced during a rejoin job, so that job's result is ignored.
    is_job_outdated: bool,
    /// The superblock that is being written removes the slot's join point.
    join_ends: bool,
    /// Another program has copied files into the slot since it last rejoined.
    is_overwritten: bool,
    /// The log that the last rejoin job found missing. None if no job has looked since the slot left.
    missing: Option<Gaps>,
}

impl Rejoining {
    pub fn new(is_allowed: bool) -> Rejoining {
        let slot = |_| SlotRetries {
            fault: None,
            backoff: Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX),
            rejoined_at: None,
            in_replacement: false,
            is_job_outdated: false,
            join_ends: false,
            is_overwritten: false,
            missing: None,
        };
        Rejoining { slots: Slot::ALL.map(slot), is_allowed }
    }

    /// Records a slot that `QuorumState` has marked unavailable.
    pub fn slot_left(&mut self, slot: Slot, why: Away, copies: &mut CopySet) {
        // After a crash, the slots' copies of the recent log are compared. This slot will miss the rest of that
        // comparison, so record the log that is still unchecked as a possible gap in this slot.
        copies.quorum.mark_possible_gap(slot, copies.unchecked);
        copies[slot].may_be_stale |= matches!(why, Away::Absent | Away::Error);
        copies[slot].rejoin_failed = false;
        let retries = &mut self.slots[slot.index()];
        if let Some(rejoined_at) = retries.rejoined_at.take()
            && copies.now > rejoined_at + retries.backoff.peek() * STEADY_DELAYS
        {
            retries.backoff.reset();
        }
        retries.missing = None;
        if !retries.in_replacement {
            copies.faults.left(slot, why, copies.now);
        }
        copies.events.push(Event::SlotLeft { slot, why });
        copies.publish_space();
        self.end_if_log_is_lost(copies);
    }

    /// Ends the writer if acknowledged log is on no slot any more. Later commits would build on it, and be lost too.
    fn end_if_log_is_lost(&self, copies: &CopySet) {
        let losses = Slot::ALL.map(|slot| SlotLosses {
            found: self.slots[slot.index()].missing.as_ref(),
            unfilled: copies.quorum.away(slot).is_none().then(|| copies.quorum.past_gaps(slot)),
        });
        let lost = lost_log::first_lost(&losses, &copies.kept);
        seeded_bug!(AckAfterLoss: lost = None::<crate::Lsn>);
        // A restore that is still running gets its missing log from the bucket.
        if let Some(at) = lost.filter(|_| copies.upstream().is_none()) {
            let why = format!(
                "another program has replaced or removed the volume's files, and no reachable slot has the log at LSN {at} any more"
            );
            copies.tickets.end(EndReason::Stalled(why));
        }
    }

    /// Records the error of a slot's write or job, and schedules the slot's next retry.
    pub fn record_error(&mut self, slot: Slot, error: &io::Error, copies: &mut CopySet) {
        self.slots[slot.index()].fault = Some(fault_text(error));
        self.retry_later(slot, copies, copies.now);
    }

    /// The last error of an unavailable slot.
    pub fn fault(&self, slot: Slot, copies: &CopySet) -> Option<String> {
        copies.quorum.away(slot)?;
        self.slots[slot.index()].fault.clone()
    }

    /// Reports a diverged slot as an event, once each time that it is found. Other faults are not reported.
    pub fn report_if_diverged(&mut self, slot: Slot, fault: &SlotFault, copies: &mut CopySet) {
        let text = Some(fault.to_string());
        let last = &mut self.slots[slot.index()].fault;
        if let SlotFault::Apart { epoch, .. } = fault
            && *last != text
        {
            copies.events.push(Event::SlotApart { slot, epoch: *epoch });
            *last = text;
        }
    }

    /// Schedules the slot's next retry, with exponential backoff.
    pub fn retry_later(&mut self, slot: Slot, copies: &mut CopySet, now: Duration) {
        let is_absent = copies.quorum.away(slot) == Some(Away::Absent);
        let backoff = &mut self.slots[slot.index()].backoff;
        copies[slot].retry_at = now + backoff.advance();
        backoff.set_limit(if is_absent { RETRY_DELAY_ABSENT_MAX } else { RETRY_DELAY_MAX });
    }

    /// Records that the slot's directory may have been replaced, which invalidates a running rejoin job.
    pub fn directory_changed(&mut self, slot: Slot, copies: &mut CopySet, now: Duration) {
        copies[slot].retry_at = now;
        self.slots[slot.index()].is_job_outdated |= copies[slot].has_job(JobKind::Rejoin);
    }

    /// Records that another program copies files into the slot.
    pub fn overwritten(&mut self, slot: Slot, copies: &mut CopySet) {
        self.slots[slot.index()].is_overwritten = true;
        copies[slot].retry_at = copies.now + OVERWRITE_PAUSE;
    }

    /// Keeps the slot from rejoining until `end_replacement`.
    pub fn begin_replacement(&mut self, slot: Slot) {
        self.slots[slot.index()].in_replacement = true;
    }

    pub fn is_in_replacement(&self, slot: Slot) -> bool {
        self.slots[slot.index()].in_replacement
    }

    /// Ends the replacement of a slot's directory, whether it succeeded or not, and lets the slot try to rejoin at
    /// once.
    pub fn end_replacement(&mut self, slot: Slot, copies: &mut CopySet, now: Duration) {
        let retries = &mut self.slots[slot.index()];
        retries.in_replacement = false;
        retries.backoff.reset();
        self.directory_changed(slot, copies, now);
    }

    /// Whether an unavailable slot should try to rejoin now.
    pub fn is_due(&self, slot: Slot, copies: &CopySet, now: Duration) -> bool {
        let copy = &copies[slot];
        let is_idle = !copy.has_job(JobKind::Rejoin) && !copy.has_job(JobKind::WriteSuperblock);
        // While the volume is closing, do not retry a slot whose disk is full.
        let is_given_up = copies.closing && copy.full;
        let is_due = self.is_allowed && now >= copy.retry_at && !copies.tickets.is_over();
        is_idle && is_due && !is_given_up && !self.is_in_replacement(slot) && copies.quorum.rejoin_read(slot).is_some()
    }

    /// When the next slot tries to rejoin, or to allocate space again. None if no slot waits.
    pub fn due(&self, copies: &CopySet) -> Option<Duration> {
        let waits = |slot: &Slot| {
            (self.is_allowed && copies.quorum.rejoin_read(*slot).is_some() || copies[*slot].full)
                && !self.is_in_replacement(*slot)
        };
        Slot::ALL.into_iter().filter(waits).map(|slot| copies[slot].retry_at).min()
    }

    /// Starts a rejoin job, which gives the slot the newest superblock and reads its groups back. Call this only after
    /// a clear fence check.
    pub fn begin(&self, slot: Slot, scrub: ScrubMark, copies: &mut CopySet) {
        let Some(read) = copies.quorum.rejoin_read(slot) else { return };
        if copies.tickets.is_over() || self.is_in_replacement(slot) {
            return;
        }
        let mut superblock = copies.superblock(slot, scrub);
        superblock.join = rejoin::join_now(copies.quorum.vdl(), copies.epoch);
        copies[slot].cold_sent = superblock.cold;
        copies[slot].commit_sent = superblock.commit;
        let retries = &self.slots[slot.index()];
        let has_source = copies.quorum.live().iter().any(|other| copies.quorum.past_gaps(other).is_empty());
        let doubts = RejoinDoubts {
            is_stale: copies[slot].may_be_stale,
            is_overwritten: retries.is_overwritten,
            // By the second attempt the other slots have been examined too, and their gaps may well complement these.
            has_no_source: !has_source && retries.missing.is_none(),
            is_alone: copies.quorum.live() == SlotSet::NONE,
        };
        let kept = copies.kept.to_vec();
        copies.give(slot, Job::Rejoin { read, superblock: Box::new(superblock), doubts, kept });
    }

    /// Makes a slot live again after its rejoin job has succeeded. Returns false if the job must be repeated.
    pub fn finish(&mut self, slot: Slot, found: Rejoined, copies: &mut CopySet) -> bool {
        let retries = &mut self.slots[slot.index()];
        if found.is_new {
            copies.faults.forget(slot);
        }
        let is_outdated = std::mem::take(&mut retries.is_job_outdated);
        if is_outdated || !copies.quorum.rejoin(slot, found.verified) {
            if !(is_outdated && retries.is_overwritten) {
                copies[slot].retry_at = copies.now;
            }
            return false;
        }
        copies.disk.watch_again(slot);
        for gap in found.lacks {
            copies.quorum.mark_possible_gap(slot, gap);
        }
        let lost_space = found.no_space;
        seeded_bug!(GroupForgotten: lost_space = false);
        if lost_space {
            copies.quorum.forget_space(slot);
        }
        copies.mounts[slot.index()] = found.mount;
        if found.covers {
            copies.events.push(Event::Covered { slot });
        }
        let copy = &mut copies[slot];
        copy.superblock.join = found.join;
        copy.not_mounted = false;
        copy.may_be_stale = false;
        retries.fault = None;
        retries.rejoined_at = Some(copies.now);
        retries.is_overwritten = false;
        retries.missing = Some(found.missing.into());
        let lacks = copies.bytes_lacking(slot);
        copies.events.push(Event::SlotReturned { slot, lacks });
        self.end_if_log_is_lost(copies);
        true
    }

    /// Records that the slot's rejoin job has failed.
    pub fn failed(&mut self, slot: Slot, error: &io::Error, copies: &mut CopySet) {
        self.slots[slot.index()].is_job_outdated = false;
        let copy = &mut copies[slot];
        copy.rejoin_failed = true;
        let was_known = std::mem::replace(&mut copy.not_mounted, is_not_mounted(error));
        if copy.not_mounted && !was_known {
            copies.events.push(Event::SlotLeft { slot, why: Away::NotMounted });
        }
        if let Some(fault) = error.get_ref().and_then(|fault| fault.downcast_ref::<SlotFault>()) {
            self.report_if_diverged(slot, fault, copies);
        }
        if let Some(MissingLog(missing)) = error.get_ref().and_then(|error| error.downcast_ref()) {
            self.slots[slot.index()].missing = Some(missing.clone().into());
            self.end_if_log_is_lost(copies);
        }
    }

    /// Writes a superblock without a join point to the slot. Call this only after a clear fence check.
    pub fn end_join(&mut self, slot: Slot, scrub: ScrubMark, copies: &mut CopySet) {
        if can_end_join(slot, copies) {
            self.slots[slot.index()].join_ends = true;
            copies.write_superblock(slot, scrub, true);
        }
    }

    /// Handles the end of a superblock write. If it succeeded and removed the slot's join point, the slot is complete.
    pub fn superblock_ended(&mut self, slot: Slot, is_written: bool, copies: &mut CopySet) {
        if std::mem::take(&mut self.slots[slot.index()].join_ends) && is_written {
            copies[slot].superblock.join = Join::Full;
            copies.events.push(Event::SlotWhole { slot });
        }
    }
}

/// The slots whose join points can be removed: they have no gap, and no late write of an earlier process can damage the
/// repaired log. From then on, if such a slot lacks a record, recovery counts that as evidence that the record was not
/// acknowledged (I35).
pub fn with_needless_join_point(copies: &CopySet) -> SlotSet {
    if !copies.unchecked.is_empty() || copies.closing || !copies.is_quiet() {
        return SlotSet::NONE;
    }
    let joined = copies.which(|copy| copy.superblock.join != Join::Full);
    joined.iter().filter(|slot| can_end_join(*slot, copies)).collect()
}

fn can_end_join(slot: Slot, copies: &CopySet) -> bool {
    let is_complete = copies.quorum.past_gaps(slot).is_empty();
    seeded_bug!(WholeWithGaps: is_complete = true);
    is_complete && copies.quorum.live().contains(slot) && !copies[slot].has_job(JobKind::WriteSuperblock)
}

/// Describes a slot's error. For a missing directory, uses the same text that a `Reader` reports.
fn fault_text(error: &io::Error) -> String {
    let is_missing =
        error.kind() == io::ErrorKind::NotFound && error.get_ref().is_none() && error.raw_os_error().is_none();
    if is_missing { SlotFault::Missing.to_string() } else { error.to_string() }
}
