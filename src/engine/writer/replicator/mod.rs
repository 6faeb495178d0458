//! Replicates the log to the six slots, turns their completions into VCL and VDL, and keeps them able to take more.
//!
//! The replicator is a state machine that never blocks and has no thread. It submits writes and jobs to a `WriterDisk`
//! and handles their completions later. A committing thread, a slot's worker, the background thread or the simulator
//! calls [`Replicator::poll`] under the replicator's lock.
//!
//! # Parts
//!
//! | part | responsible for |
//! |---|---|
//! | [`LogWriter`] | closing groups, and writing them to the slots |
//! | [`FenceChecks`] | reading the claims before VCL moves or anything is destroyed |
//! | [`Acknowledger`] | announcing VDL to commits, views and members |
//! | [`StallWatch`] | making the volume read-only if commits wait for `stall_max` |
//! | [`Rejoining`], [`Drill`] | retrying unavailable slots; taking healthy ones out |
//! | [`FaultCounter`], [`IdleProbe`] | counting each slot's faults; finding them while nothing is committed |
//! | [`Superblocks`] | writing manifest addresses, gaps and settings |
//! | [`SpaceAhead`], [`Zeroing`] | allocating space ahead of the log; zeroing it |
//! | [`Punching`] | returning freed log to the file system |
//! | [`Repair`] | filling gaps, and scrubbing |
//! | [`Coding`] | erasure coding of cold log |
//!
//! Each part keeps its state private, and no part names the [`Replicator`]. Its methods take the [`CopySet`], which
//! is the state that all parts share, and the other parts that they call. The `Replicator` only routes: time in this
//! file, completions and changes of a slot in `events`, and the calls of the rest of the writer in `interface`. Those
//! callers read plain values (`facts`), or borrow one part through its *handle*.
//!
//! `poll` repeats these steps until nothing changes, and then allocates and zeroes space:
//!
//! 1. Finished writes and jobs are applied. A successful log write advances its slot's cursor.
//! 2. A fence check starts if four cursors are beyond VCL, or if an action waits for one. A clear result runs the
//!    actions that waited for it, advances VCL and VDL, and wakes commits.
//! 3. The open group is closed if four slots are idle, and each idle slot gets its next write.
//! 4. Once the log needs nothing more, erasure coding, repair and the superblocks take their turn.
//!
//! # Why there is one lock
//!
//! The rules below span several parts. A fence check authorizes only the actions that were requested before it began.
//! A slot that becomes unavailable must leave the quorum, the running repair and the running conversion of a stripe in
//! one step, before any of them counts it again. A range must not be punched while repair or coding works in it. Under
//! one lock each of these is a plain sequence of calls. No part waits for a disk, so the lock is held only briefly.
//!
//! # Why it is safe
//!
//! - VCL is the fourth-highest cursor, so any three slots include a copy of every acknowledged commit (I1).
//! - VCL and VDL advance only after a clear fence check that started once four slots had the data (I2). Rejoining,
//!   merging tail files, repairing and punching also wait for a check (I11). A replaced writer thus finds its
//!   successor's claim before it acknowledges or frees anything that the successor does not know about.
//! - A write contains only closed groups, whose bytes never change (I3), and ends at or below VCL + LAL (I5). A write
//!   that lands late is therefore harmless, and stays below the next epoch (I25).
//! - A rejoining slot's earlier acknowledgments are not trusted: whatever is not read back from it is a gap (I28, I30).
//! - Before a destructive job reaches a slot, `job_bounds` asserts that its range is allowed.

mod acknowledge;
mod closing;
mod coding;
mod copy_set;
mod drill;
mod events;
pub(super) mod facts;
mod fault_counter;
mod fence;
mod gather;
mod idle_probe;
mod interface;
mod job_bounds;
mod log_writes;
mod punching;
mod rejoin;
mod repair;
mod space;
pub(super) mod stagger;
mod stall;
mod superblocks;
mod tail_merge;
mod zero_gain;
mod zeroing;

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{SLOTS, Slot, SlotSet};
use crate::base::sync::Arc;
use crate::config::options::Options;
use crate::engine::checkpoint::freed::FreedRanges;
use crate::engine::format::superblock::Superblock;
use crate::engine::log::buffer::LogBuffer;
use crate::engine::quorum::cursors::{FenceCheck, QuorumState};
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::slot::writer_disk::{Completion, WriterDisk};
use crate::engine::writer::pacer::Pacer;
use crate::engine::writer::replicator::acknowledge::Acknowledger;
use crate::engine::writer::replicator::coding::Coding;
use crate::engine::writer::replicator::copy_set::{CopySet, CopyState};
use crate::engine::writer::replicator::drill::Drill;
use crate::engine::writer::replicator::fault_counter::FaultCounter;
use crate::engine::writer::replicator::fence::{CheckResult, FenceChecks};
use crate::engine::writer::replicator::idle_probe::IdleProbe;
use crate::engine::writer::replicator::log_writes::LogWriter;
use crate::engine::writer::replicator::punching::Punching;
use crate::engine::writer::replicator::rejoin::Rejoining;
use crate::engine::writer::replicator::repair::Repair;
use crate::engine::writer::replicator::space::SpaceAhead;
use crate::engine::writer::replicator::stall::StallWatch;
use crate::engine::writer::replicator::superblocks::Superblocks;
use crate::engine::writer::replicator::zeroing::Zeroing;
use crate::engine::writer::tickets::{CommitTickets, EndReason};
use crate::health::event::{Event, Events};
use std::time::Duration;

/// The replicator: the components that maintain the six copies of the log, and the state that they share.
pub struct Replicator {
    /// Set while nothing uses the volume. Losing a slot then ends the writer, because the volume may be being deleted.
    pub ends_on_slot_loss: bool,
    copies: CopySet,
    log_writer: LogWriter,
    fence: FenceChecks,
    acknowledger: Acknowledger,
    stall: StallWatch,
    rejoining: Rejoining,
    drill: Drill,
    idle_probe: IdleProbe,
    superblocks: Superblocks,
    space: SpaceAhead,
    zeroing: Zeroing,
    punching: Punching,
    repair: Repair,
    coding: Coding,
    /// A buffer that is empty between polls, and is kept to reuse its allocation.
    completions: Vec<Completion>,
}

/// The initial state that an open passes to the new replicator.
pub struct ReplicatorParts {
    pub quorum: QuorumState,
    pub log: Arc<LogBuffer>,
    pub tickets: Arc<CommitTickets>,
    pub pacer: Arc<Pacer>,
    pub disk: Box<dyn WriterDisk>,
    /// The newest superblock of each slot.
    pub superblocks: [Superblock; SLOTS],
    pub history: EpochHistory,
    /// The ranges of the log that are freed, according to the manifest that the superblocks reference.
    pub freed: FreedRanges,
    /// The epoch of this writer.
    pub epoch: u64,
    /// Slots that the open formatted on disks that were mounted over their former directories.
    pub covering: SlotSet,
    /// Slots whose files have lost log since the last writer.
    pub shrunk: SlotSet,
    /// True if the open found no tail files to merge, and no write of an earlier process can still reach the disks.
    pub drained: bool,
}

impl Replicator {
    pub fn new(parts: ReplicatorParts, options: &Options) -> Replicator {
        let ReplicatorParts {
            quorum,
            log,
            tickets,
            pacer,
            disk,
            superblocks,
            history,
            freed,
            epoch,
            covering,
            shrunk,
            drained,
        } = parts;
        let Superblock { geometry, mounts, unchecked, scrub, redo, commit, disks, .. } = superblocks[0];
        let mut events = Events::default();
        for slot in covering.iter() {
            events.push(Event::Covered { slot });
        }
        Replicator {
            ends_on_slot_loss: false,
            log_writer: LogWriter::new(pacer.clone(), options.stagger),
            fence: FenceChecks::default(),
            acknowledger: Acknowledger::new(commit, &tickets, options.stall_max),
            stall: StallWatch::new(options.stall_max),
            rejoining: Rejoining::new(options.rejoins),
            drill: Drill::default(),
            idle_probe: IdleProbe::default(),
            superblocks: Superblocks::default(),
            space: SpaceAhead::new(quorum.begin()),
            zeroing: Zeroing::new(pacer, options.zero_chunk, options.stagger),
            punching: Punching::new(freed.clone()),
            repair: Repair::new(options.repair_share, scrub),
            coding: Coding::new(redo),
            completions: Vec::new(),
            copies: CopySet {
                slots: superblocks.map(CopyState::new),
                quorum,
                log,
                tickets,
                disk,
                events,
                faults: FaultCounter::new(disks, shrunk),
                geometry,
                epoch,
                kept: freed.kept(&history).into(),
                freed: Arc::new(freed),
                history,
                unchecked,
                mounts,
                drained,
                closing: false,
                repairs_in_close: false,
                now: Duration::ZERO,
            },
        }
    }

    /// Processes completions, and starts everything that can start now. Returns true if four slots are idle, so that a
    /// group that is closed now would be written at once.
    pub fn poll(&mut self, now: Duration) -> bool {
        self.copies.now = now;
        loop {
            let mut moved = self.take_completions();
            let mut checked = self.fence.begin(&mut self.copies);
            // The fence check has read the directories' events, so its result waits for the slots that they show lost.
            let lost = self.copies.lost();
            if lost != SlotSet::NONE {
                if self.ends_on_slot_loss {
                    self.copies.tickets.end(EndReason::Closed);
                    break;
                }
                self.slots_lost(lost, now);
                let durable = self.copies.quorum.wants_fence_check().unwrap_or(self.copies.quorum.vcl());
                checked = checked.map(|(next_vcl, result)| (next_vcl.min(durable), result));
            }
            if let Some(result) = checked {
                self.fence_checked(result);
                moved = true;
            }
            moved |= self.write_log();
            // Repair, erasure coding and superblock updates run only when log writes can make no more progress. They
            // may request a fence check, which the next iteration begins.
            if !moved {
                let had_request = self.fence.waiting.any();
                moved = self.step_maintenance() || !had_request && self.fence.waiting.any();
            }
            self.copies.disk.submit();
            if !moved {
                break;
            }
        }
        self.space.extend(&mut self.copies, now);
        self.zeroing.begin(&mut self.copies);
        self.copies.disk.submit();
        log_writes::expect_completions(&mut self.copies)
    }

    /// Handles timers: retries unavailable slots, and ends the volume if a stall lasts too long.
    pub fn tick(&mut self, now: Duration) {
        self.drill.end_if_due(&self.stall, &mut self.rejoining, &mut self.copies, now);
        self.copies.read_disk_events();
        for slot in Slot::ALL {
            if self.rejoining.is_due(slot, &self.copies, now) {
                self.rejoining.retry_later(slot, &mut self.copies, now);
                self.fence.waiting.rejoin.insert(slot);
                seeded_bug!(RejoinUnfenced: {
                    self.fence.waiting.rejoin = SlotSet::NONE;
                    self.rejoining.begin(slot, self.repair.scrub_mark(), &mut self.copies);
                });
            }
        }
        self.acknowledger.watch_bucket(&self.copies, now);
        self.poll(now);
        if let Some(why) = self.stall.check_commits(&self.copies, now) {
            self.copies.tickets.end(EndReason::Stalled(why));
            self.poll(now);
        }
    }

    /// When [`Replicator::tick`] is due next, or `None` if no timer is pending.
    pub fn next_tick(&self) -> Option<Duration> {
        let copies = &self.copies;
        let maintenance = if copies.tickets.is_over() {
            [None, None]
        } else {
            [self.repair.due(copies), self.superblocks.due(copies)]
        };
        let others = [
            self.rejoining.due(copies),
            self.stall.due(),
            self.acknowledger.due(),
            self.fence.due(copies),
            self.log_writer.due(copies),
            self.drill.due(),
        ];
        others.into_iter().chain(maintenance).flatten().min()
    }

    /// Closes the open group if it is due, and starts the slots' next log writes. Returns true if a group was closed.
    fn write_log(&mut self) -> bool {
        if self.copies.tickets.is_over() {
            return false;
        }
        let plan = self.log_writer.plan(&mut self.copies, &mut self.zeroing);
        for slot in Slot::ALL {
            if let Err(behind) = plan.write(slot, &mut self.copies, &self.zeroing, &self.punching) {
                self.fell_behind(slot, behind);
            }
        }
        plan.has_closed_group
    }

    /// Handles the end of a fence check. If the check was clear, this starts the operations that waited for it, and
    /// advances VCL and VDL.
    fn fence_checked(&mut self, (next_vcl, result): CheckResult) {
        let copies = &mut self.copies;
        if result == FenceCheck::Clear {
            let actions = self.fence.take_checked();
            let scrub = self.repair.scrub_mark();
            for slot in actions.rejoin.iter() {
                self.rejoining.begin(slot, scrub, copies);
            }
            if let Some(unused) = actions.merge {
                tail_merge::begin(unused, copies);
            }
            if actions.repair {
                self.repair.write(copies);
            }
            if actions.coding {
                self.coding.write(copies);
            }
            for slot in actions.end_join.iter() {
                self.rejoining.end_join(slot, scrub, copies);
            }
            if actions.punch {
                self.punch_now();
            }
        }
        let copies = &mut self.copies;
        seeded_bug!(BoardBeforeFence: self.acknowledger.show_members(next_vcl));
        let vdl_moved = copies.quorum.fence_checked(next_vcl, result);
        seeded_bug!(VdlBeforeFence: vdl_moved = vdl_moved || result == FenceCheck::Clear);
        if let Some(epoch) = copies.quorum.fenced() {
            return copies.tickets.end(EndReason::Fenced(epoch));
        }
        if copies.tickets.is_over() {
            return;
        }
        if result == FenceCheck::Clear {
            copies.tickets.check_is_clear();
        }
        if vdl_moved {
            self.acknowledger.acknowledge(copies);
        }
    }

    /// Advances erasure coding, repair and superblock updates as far as possible without waiting. Returns true if
    /// repair or coding made progress.
    fn step_maintenance(&mut self) -> bool {
        if self.copies.tickets.is_over() {
            return false;
        }
        let has_coded = self.copies.cold().is_on() && self.coding().step();
        let moved = self.repair.step(&mut self.copies, &mut self.superblocks) || has_coded;
        // Request a fence check again if the last one ended without a result.
        if !self.fence.is_running() {
            self.fence.waiting.repair |= self.repair.needs_fence_check();
            self.fence.waiting.coding |= self.coding.needs_fence_check();
            let complete = rejoin::with_needless_join_point(&self.copies);
            self.fence.waiting.end_join = self.fence.waiting.end_join.union(complete);
        }
        let scrub = self.repair.scrub_mark();
        self.superblocks.update(&mut self.copies, scrub);
        self.superblocks.check(&mut self.copies, scrub);
        moved
    }

    /// Starts punching freed ranges, unless repair or erasure coding works in one. Repair would find the range missing
    /// and copy it again.
    fn punch_now(&mut self) {
        if !self.repair.works_in(&self.copies.freed) && !self.coding.works_in(&self.copies.freed) {
            self.punching.begin(&mut self.copies);
        }
    }
}
