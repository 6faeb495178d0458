//! Writes the log. The open group is closed when four slots are idle, unless `gather` waits for more commits. Each slot
//! gets one write at a time, from its cursor to the last closed group in that frame, so a slow slot simply gets longer
//! writes.

use crate::base::lsn::{Lsn, Slot, SlotSet, format};
use crate::base::spans;
use crate::base::sync::Arc;
use crate::engine::log::ring;
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::slot::writer_disk::LogWrite;
use crate::engine::writer::pacer::Pacer;
use crate::engine::writer::replicator::copy_set::{CopySet, CopyState};
use crate::engine::writer::replicator::gather::Gathering;
use crate::engine::writer::replicator::punching::Punching;
use crate::engine::writer::replicator::stagger::Stagger;
use crate::engine::writer::replicator::zeroing::Zeroing;
use crate::health::Away;
use std::time::Duration;

/// Decides when the open group is closed, and which slots get it at once.
pub struct LogWriter {
    gathering: Gathering,
    /// Decides which slots' writes are deferred. None if all six slots are written at once.
    stagger: Option<Stagger>,
    pacer: Arc<Pacer>,
}

/// The decisions that are made once for all slots before their next log writes are started.
pub(super) struct WritePlan {
    pub has_closed_group: bool,
    /// The slots whose next write waits for more groups.
    deferred: SlotSet,
    /// The live slots whose disks have large sectors, in a volume with small blocks.
    with_large_sectors: SlotSet,
}

/// Why a slot cannot follow the log any more.
pub(super) enum FellBehind {
    /// The slot is idle, but the ring has dropped the log that it needs next.
    LogDropped,
    /// The slot accepts no writes, because an earlier write hangs or its disk is full.
    Blocked(Away),
}

impl LogWriter {
    pub(super) fn new(pacer: Arc<Pacer>, is_staggered: bool) -> LogWriter {
        LogWriter { gathering: Gathering::default(), stagger: is_staggered.then(Stagger::default), pacer }
    }

    /// Closes the open group if it is due, and decides which slots are written now.
    #[inline]
    pub(super) fn plan(&mut self, copies: &mut CopySet, zeroing: &mut Zeroing) -> WritePlan {
        let with_large_sectors = choose_padding(copies);
        let mut has_closed_group = take_closed(copies, zeroing);
        if copies.quorum.wants_group() && !self.gathers(copies, zeroing) && copies.log.close_group() {
            let from = copies.quorum.closed_end();
            self.gathering.note_commits(self.pacer.commit_end() > from);
            self.gathering.sent(copies.now, copies.log.mtrs(), copies.tickets.wait_counts());
            take_closed(copies, zeroing);
            zeroing.sent(from, copies.quorum.closed_end(), &copies.quorum, copies.now);
            has_closed_group = true;
        }
        WritePlan { has_closed_group, deferred: self.deferred(copies), with_large_sectors }
    }

    /// The slots whose next write waits for more groups.
    fn deferred(&mut self, copies: &CopySet) -> SlotSet {
        let Some(stagger) = &mut self.stagger else { return SlotSet::NONE };
        if copies.closing {
            stagger.hurry(Lsn::MAX);
        }
        stagger.defer(&copies.quorum, copies.which(CopyState::has_any_job), copies.now)
    }

    /// Whether the open group of records is being delayed to collect more commits, although the slots are idle.
    fn gathers(&mut self, copies: &CopySet, zeroing: &mut Zeroing) -> bool {
        let CopySet { now, log, tickets, closing, quorum, .. } = copies;
        let waits = || tickets.wait_counts();
        self.gathering.idle(*now, || log.mtrs(), waits);
        zeroing.idle(*now);
        if *closing {
            return false;
        }
        if self.gathering.holds(*now, waits) {
            return true;
        }
        let awaits_commit = self.pacer.commit_end() <= quorum.closed_end() && *now < self.gathering.background_until();
        (awaits_commit || *now < self.gathering.until()) && !tickets.any()
    }

    /// Records that a log write to the slot has ended.
    pub(super) fn wrote(&mut self, slot: Slot) {
        if let Some(stagger) = &mut self.stagger {
            stagger.wrote(slot);
        }
    }

    /// Stops deferring writes of the log that was appended so far.
    pub(super) fn hurry(&mut self, copies: &CopySet) {
        if let Some(stagger) = &mut self.stagger {
            stagger.hurry(copies.log.tail());
        }
    }

    /// When a delayed group or a deferred write must be sent.
    pub(super) fn due(&self, copies: &CopySet) -> Option<Duration> {
        let gathered = Some(self.gathers_until()).max(self.holds_until()).filter(|until| *until > copies.now);
        let deferred = self.stagger.as_ref().and_then(|stagger| stagger.due(&copies.quorum));
        gathered.into_iter().chain(deferred).min()
    }

    /// Until this time the open group may be delayed for more commits, even though threads wait for its acknowledgment.
    #[inline]
    pub fn holds_until(&self) -> Option<Duration> {
        self.gathering.holds_until()
    }

    /// Before this time, the open group is sent only if a thread or task waits for a commit.
    pub fn gathers_until(&self) -> Duration {
        self.gathering.until()
    }
}

impl WritePlan {
    /// Starts the slot's next log write, if one is due. After an error the slot must become unavailable.
    #[inline]
    pub fn write(
        &self,
        slot: Slot,
        copies: &mut CopySet,
        zeroing: &Zeroing,
        punching: &Punching,
    ) -> Result<(), FellBehind> {
        if self.deferred.contains(slot) {
            return Ok(());
        }
        let Some((from, to)) = copies.quorum.next_write(slot) else {
            return check_lag(slot, copies, punching);
        };
        // This write would end within a disk sector, which the next write could then tear (I84). So wait for the group
        // that fills the sector.
        if self.with_large_sectors.contains(slot) && !to.0.is_multiple_of(format::BLOCK_MIN) && !copies.log.is_shut() {
            return Ok(());
        }
        let Some(frame) = copies.log.ring.get(from) else { return Err(FellBehind::LogDropped) };
        assert!(to <= copies.log.published(), "only encoded records are written");
        // No write may pass VCL + LAL, because the next epoch starts above that address (I5, I25).
        assert!(to <= copies.quorum.vcl() + format::LAL, "no write passes the limit ahead of VCL");
        copies.quorum.submitted(slot, from, to);
        spans::sent(to);
        let is_over_zeros = copies.quorum.is_zeroed(slot, from, to) && to <= zeroing.durable_to(slot);
        copies.disk.write(LogWrite { slot, from, to, frame, is_over_zeros });
        Ok(())
    }
}

/// Checks whether an idle slot can still catch up with the log. The check fails if the ring has dropped log that the
/// slot needs.
///
/// If the slot's disk is full, the check fails in two more cases. First, the volume is closing: without the slot, the
/// close can be clean. Second, log above the slot's cursor has been freed: the slot must write that log before it
/// punches, but has no space to write until it has punched.
#[inline]
fn check_lag(slot: Slot, copies: &CopySet, punching: &Punching) -> Result<(), FellBehind> {
    let vcl = copies.quorum.vcl();
    let Some(cursor) = copies.quorum.cursor(slot).filter(|cursor| *cursor < vcl) else { return Ok(()) };
    let is_full = copies[slot].full;
    let is_behind = cursor + ring::SPAN / 2 < vcl && copies.log.ring.get(cursor).is_none();
    let must_skip = || copies.closing || cursor < punching.end();
    if is_behind || is_full && must_skip() && copies.quorum.busy(slot).is_none() {
        return Err(FellBehind::Blocked(if is_full { Away::Full } else { Away::Behind }));
    }
    Ok(())
}

/// Chooses the block size to which groups are padded: the small one only while all live slots have small disk sectors.
/// Returns the live slots with larger sectors.
fn choose_padding(copies: &CopySet) -> SlotSet {
    let CopySet { geometry, quorum, disk, log, .. } = copies;
    if !geometry.has_small_blocks() {
        return SlotSet::NONE;
    }
    let large: SlotSet = quorum.live().iter().filter(|slot| !disk.has_small_sectors(*slot)).collect();
    log.lock().pad_groups_to(if large == SlotSet::NONE { format::SMALL_BLOCK } else { format::BLOCK_MIN });
    large
}

/// Hands closed groups to the quorum state. True if there were any.
fn take_closed(copies: &mut CopySet, zeroing: &mut Zeroing) -> bool {
    let mut any = false;
    while let Some(group) = copies.log.next_closed() {
        copies.quorum.close_group(group);
        zeroing.count_group(group.end - group.begin, copies.now);
        any = true;
    }
    any
}

/// Tells the I/O layer how many log writes must complete before VCL can advance. Returns true if four slots have
/// nothing left to write.
pub(super) fn expect_completions(copies: &mut CopySet) -> bool {
    let CopySet { quorum, disk, .. } = copies;
    let is_ahead = |slot: &Slot| quorum.cursor(*slot).is_some_and(|cursor| cursor > quorum.vcl());
    let ahead = Slot::ALL.iter().filter(|slot| is_ahead(slot)).count();
    let is_idle = quorum.wants_group();
    disk.completions_needed(if is_idle { 1 } else { WRITE_QUORUM.saturating_sub(ahead).max(1) }, quorum.vcl());
    is_idle
}
