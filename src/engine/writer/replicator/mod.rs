//! Replicates the log to the six slots, turns their completions into VCL and VDL, and keeps them able to take more.
//!
//! The replicator is a state machine that never blocks and has no thread. It submits writes and jobs to a `WriterDisk`
//! and handles their completions later. A committing thread, a slot's worker, the background thread or the simulator
//! calls [`Replicator::poll`] under the replicator's lock. Each part keeps its state in a file of its own, and `poll`
//! repeats these steps until nothing changes:
//!
//! 1. `completions` applies finished writes and jobs. A successful log write advances its slot's cursor.
//! 2. `fence` starts a fence check if four cursors are beyond VCL, or if something else waits for a check. A clear
//!    result runs the actions that waited for it, advances VCL and VDL, and wakes commits (`acknowledge`).
//! 3. `log_writes` closes the open group if four slots are idle, unless `gather` waits for more commits. Each slot gets
//!    one write at a time, from its cursor to the last closed group in that frame. A slow slot simply gets longer
//!    writes.
//! 4. Once the log needs nothing more, `coding`, `repair` and `superblocks` take their turn.
//!
//! Finally, `space` allocates ahead of the log, and `zeroing` zeroes the allocated space.
//!
//! A slot is *live* or *unavailable*. It becomes unavailable if its I/O fails, its files disappear, or the ring has
//! dropped log that it still needs. After a pause it rejoins at VDL (`rejoin`), and repair fills the gap. If commits
//! wait and VCL stands still for `stall_max`, the volume becomes read-only (`stall`).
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
mod coding;
mod completions;
mod drill;
mod fence;
mod gather;
mod job_bounds;
mod log_writes;
mod merge;
mod punching;
mod rejoin;
mod repair;
mod replica;
mod requests;
mod space;
pub(super) mod stagger;
mod stall;
mod superblocks;
mod zero_gain;
mod zeroing;

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet};
use crate::base::printable::readable;
use crate::base::sync::Arc;
use crate::config::options::Options;
use crate::engine::checkpoint::freed::FreedRanges;
use crate::engine::disk::work_end::WorkEnd;
use crate::engine::format::superblock::Superblock;
use crate::engine::log::board::Board;
use crate::engine::log::buffer::LogBuffer;
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::quorum::cursors::{FenceCheck, QuorumState};
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::repair::copies::{LogPart, SlotCopy};
use crate::engine::slot::writer_disk::{Completion, WriterDisk};
use crate::engine::writer::append::pacer::Pacer;
use crate::engine::writer::replicator::fence::{CheckResult, FenceChecks};
use crate::engine::writer::replicator::punching::Punching;
use crate::engine::writer::replicator::repair::Repair;
use crate::engine::writer::replicator::replica::{Replica, ReplicaSet};
use crate::engine::writer::replicator::space::SpaceAhead;
use crate::engine::writer::replicator::stall::StallWatch;
use crate::engine::writer::replicator::superblocks::Superblocks;
use crate::engine::writer::replicator::zeroing::Zeroing;
use crate::engine::writer::tickets::{CommitTickets, EndReason};
use crate::health::Away;
use crate::health::event::{Event, Events};
use std::time::Duration;

pub struct Replicator {
    /// Set while nothing uses the volume. Losing a slot then ends the writer, because the volume may be being deleted.
    pub ends_at_a_loss: bool,
    replicas: ReplicaSet,
    fence: FenceChecks,
    gathering: gather::Gathering,
    pacer: Arc<Pacer>,
    /// None if all slots are written at once.
    stagger: Option<stagger::Stagger>,
    space: SpaceAhead,
    zeroing: Zeroing,
    superblocks: Superblocks,
    repair: Repair,
    coding: coding::Coding,
    punching: Punching,
    stall: StallWatch,
    /// Set while commits wait for the bucket.
    bucket: Option<acknowledge::BucketWait>,
    /// The shared log tail, once a member has joined, and the end of the log that was copied to it.
    board: Option<(Arc<Board>, Lsn)>,
    /// The slots that a drill has taken out, and the time at which the drill ends.
    drill: Option<(SlotSet, Duration)>,
    /// A buffer that is empty between polls, and is kept to reuse its allocation.
    completions: Vec<Completion>,
}

/// The parts that an open hands over to its replicator.
pub struct ReplicatorParts {
    pub quorum: QuorumState,
    pub log: Arc<LogBuffer>,
    pub tickets: Arc<CommitTickets>,
    pub pacer: Arc<Pacer>,
    pub disk: Box<dyn WriterDisk>,
    /// The newest superblock of each slot.
    pub superblocks: [Superblock; SLOTS],
    pub history: EpochHistory,
    /// The ranges of the log that the referenced manifest has freed.
    pub freed: FreedRanges,
    /// The epoch of this writer.
    pub epoch: u64,
    /// Slots that the open formatted on disks that were mounted over their former directories.
    pub covering: SlotSet,
}

impl Replicator {
    pub fn new(parts: ReplicatorParts, options: &Options) -> Replicator {
        let ReplicatorParts { quorum, log, tickets, pacer, disk, superblocks, history, freed, epoch, covering } = parts;
        let begin = quorum.begin();
        let (mounts, mut events) = (superblocks[0].mounts, Events::default());
        covering.iter().for_each(|slot| events.push(Event::Covered { slot }));
        let (geometry, unchecked, scrub) = (superblocks[0].geometry, superblocks[0].unchecked, superblocks[0].scrub);
        Replicator {
            fence: FenceChecks::default(),
            gathering: gather::Gathering::default(),
            pacer,
            stagger: options.stagger.then(stagger::Stagger::default),
            space: SpaceAhead::new(begin),
            zeroing: Zeroing::new(options.zero_chunk, options.stagger),
            superblocks: Superblocks::default(),
            repair: Repair::new(options.repair_share, scrub),
            coding: coding::Coding::new(superblocks[0].redo),
            punching: Punching::new(freed.clone()),
            stall: StallWatch::new(options.stall_max),
            bucket: superblocks[0].commit.lease.map(|_| acknowledge::BucketWait::begin(&tickets, options.stall_max)),
            board: None,
            ends_at_a_loss: false,
            drill: None,
            completions: Vec::new(),
            replicas: ReplicaSet {
                slots: superblocks.map(Replica::new),
                quorum,
                log,
                tickets,
                disk,
                events,
                geometry,
                epoch,
                kept: freed.kept(&history),
                freed,
                history,
                unchecked,
                mounts,
                drained: false,
                closing: false,
                filling: false,
                now: Duration::ZERO,
            },
        }
    }

    /// Processes completions, and starts everything that can start now. Returns true if four slots are idle, so that a
    /// group that is closed now would be written at once.
    pub fn poll(&mut self, now: Duration) -> bool {
        self.replicas.now = now;
        loop {
            let mut moved = self.take_completions();
            if let Some(result) = self.fence.begin(&mut self.replicas) {
                self.fence_checked(result);
                moved = true;
            }
            let lost = self.replicas.lost();
            if self.ends_at_a_loss && lost != crate::base::lsn::SlotSet::NONE {
                self.replicas.tickets.end(EndReason::Closed);
                break;
            }
            for slot in lost.iter() {
                self.mark_unavailable(slot, Away::Absent);
                self.replicas.directory_changed(slot, now);
            }
            moved |= self.write_log();
            // Repair gets its turn once the log has nothing left to do. It may ask for a fence check, which the next pass begins.
            if !moved {
                let had_request = self.fence.waiting.any();
                moved = self.go_on_with_repair() || !had_request && self.fence.waiting.any();
            }
            self.replicas.disk.submit();
            if !moved {
                break;
            }
        }
        self.space.extend(&mut self.replicas, now);
        self.zeroing.begin(&mut self.replicas, &self.pacer);
        self.replicas.disk.submit();
        self.expect_writes()
    }

    /// Tells the disk how many log writes must end before VCL can move. True if four slots have nothing left to write.
    fn expect_writes(&mut self) -> bool {
        let ReplicaSet { quorum, disk, .. } = &mut self.replicas;
        let is_ahead = |slot: &Slot| quorum.cursor(*slot).is_some_and(|cursor| cursor > quorum.vcl());
        let ahead = Slot::ALL.iter().filter(|slot| is_ahead(slot)).count();
        let is_idle = quorum.wants_group();
        disk.completions_needed(if is_idle { 1 } else { WRITE_QUORUM.saturating_sub(ahead).max(1) }, quorum.vcl());
        is_idle
    }

    /// Handles timers: retries unavailable slots, and ends the volume if a stall lasts too long.
    pub fn tick(&mut self, now: Duration) {
        self.watch_drill(now);
        self.replicas.disk.read_events();
        let news = self.replicas.disk.limits().map_or_else(Vec::new, |limits| limits.take_news());
        news.into_iter().for_each(|event| self.replicas.events.push(event));
        for slot in Slot::ALL {
            if self.replicas.is_due_to_rejoin(slot, now) {
                self.replicas.retry_later(slot, now);
                self.fence.waiting.rejoin.insert(slot);
                seeded_bug!(RejoinUnfenced: self.rejoin_unfenced(slot));
            }
        }
        self.watch_bucket(now);
        self.poll(now);
        self.stall.has_unappended = self.stall.has_unappended && self.lacks_slots();
        let quorum = &self.replicas.quorum;
        let tail = self.replicas.log.tail() + u64::from(self.stall.has_unappended);
        if self.stall.lasts_too_long(quorum.vcl(), tail, self.replicas.tickets.wants_check_after(), now) {
            let able = quorum.live().iter().filter(|slot| quorum.busy(*slot).is_none()).count();
            let limits = self.replicas.disk.limits().map_or_else(Vec::new, |limits| limits.now());
            let limits: String = limits.iter().map(|limit| format!("; {limit}")).collect();
            let why = match quorum.vcl() < tail {
                true => format!("only {able} of six slots could be written for {}{limits}", readable(self.stall.max())),
                false => format!("fewer than three slots could be read for {}{limits}", readable(self.stall.max())),
            };
            self.replicas.tickets.end(EndReason::Stalled(why));
            self.poll(now);
        }
    }

    /// When [`Replicator::tick`] is due next, or `None` if no timer is pending.
    pub fn next_tick(&self) -> Option<Duration> {
        let replicas = &self.replicas;
        let retries = Slot::ALL.into_iter().filter_map(|slot| replicas.retry_due(slot));
        let repair = if replicas.tickets.is_over() {
            [None, None]
        } else {
            [self.repair.due(replicas), self.superblocks.due(replicas)]
        };
        let gathered =
            Some(self.gathering.until()).max(self.gathering.holds_until()).filter(|until| *until > replicas.now);
        let put_off = self.stagger.as_ref().and_then(|stagger| stagger.due(&replicas.quorum));
        let drill = self.drill.map(|(_, until)| until);
        let others = [self.stall.due(), self.bucket_due(), self.fence.due(replicas), gathered, put_off, drill];
        retries.chain(others.into_iter().flatten()).chain(repair.into_iter().flatten()).min()
    }

    /// Starts copying the durable log to the shared log tail.
    pub fn post_to(&mut self, board: Arc<Board>) {
        board.set_vdl(self.replicas.tickets.vdl());
        board.set_synchronous(self.bucket.is_some());
        self.board = Some((board, self.replicas.quorum.vcl()));
    }

    /// Makes the next poll run a fence check even if nothing was written.
    pub fn want_fence_check(&mut self) {
        self.fence.waiting.check = true;
    }

    /// The disk has reported a successor's claim. The next fence check ends the volume.
    pub fn has_seen_claim(&mut self) -> bool {
        self.replicas.disk.has_seen_claim()
    }

    /// See [`WriterDisk::close`].
    pub fn close_disk(&mut self) -> Option<WorkEnd> {
        self.replicas.disk.close()
    }

    /// See [`WriterDisk::close_idle_files`].
    pub fn close_idle_files(&mut self) {
        self.replicas.disk.close_idle_files();
    }

    /// Sets the channel on which repair requests groups from the bucket when no slot has them.
    pub fn fetch_by(&mut self, fetcher: crossbeam_channel::Sender<LogPart>) {
        self.repair.fetcher = Some(fetcher);
    }

    /// Passes the groups that were fetched from the bucket to repair.
    pub fn fetched(&mut self, from: Lsn, copy: SlotCopy) {
        self.repair.fetched(from, copy);
    }

    pub fn try_repairs_again(&mut self) {
        self.repair.try_all_again();
    }

    /// The bucket from which a restore still has to fetch log.
    pub fn upstream(&self) -> Option<crate::health::Upstream> {
        self.replicas[Slot(0)].superblock.upstream.clone().filter(|_| self.replicas.needs_upstream())
    }

    /// Changes the URL of the bucket that is being restored, and retries the repairs that have failed.
    #[cfg(feature = "backup")]
    pub fn upstream_moved(&mut self, url: &str) {
        for upstream in self.replicas.slots.iter_mut().filter_map(|replica| replica.superblock.upstream.as_mut()) {
            upstream.url = url.into();
        }
        self.superblocks.are_outdated();
        self.try_repairs_again();
    }

    pub fn report(&mut self, event: Event) {
        self.replicas.events.push(event);
    }

    /// A fence check has ended. If it is clear, the actions that waited for it are carried out, and VCL and VDL move.
    fn fence_checked(&mut self, (next_vcl, result): CheckResult) {
        let replicas = &mut self.replicas;
        if result == FenceCheck::Clear {
            let actions = self.fence.take_checked();
            let scrub = self.repair.scrub_mark();
            actions.rejoin.iter().for_each(|slot| replicas.begin_rejoin(slot, scrub));
            if let Some(unused) = actions.merge {
                replicas.merge_tails(unused);
            }
            if actions.repair {
                self.repair.write(replicas);
            }
            if actions.coding {
                self.coding.write(replicas);
            }
            actions.end_join.iter().for_each(|slot| replicas.end_join(slot, scrub));
            if actions.punch {
                self.punch_now();
            }
        }
        let replicas = &mut self.replicas;
        seeded_bug!(BoardBeforeFence: self.board.iter().for_each(|(board, _)| board.set_vdl(next_vcl)));
        let vdl_moved = replicas.quorum.fence_checked(next_vcl, result);
        seeded_bug!(VdlBeforeFence: vdl_moved = vdl_moved || result == FenceCheck::Clear);
        if let Some(epoch) = replicas.quorum.fenced() {
            return replicas.tickets.end(EndReason::Fenced(epoch));
        }
        if replicas.tickets.is_over() {
            return;
        }
        if result == FenceCheck::Clear {
            replicas.tickets.check_is_clear();
        }
        if vdl_moved {
            self.acknowledge();
        }
    }

    /// Advances repair, erasure coding and superblock updates as far as possible without waiting. Returns true if
    /// repair or coding made progress.
    fn go_on_with_repair(&mut self) -> bool {
        if self.replicas.tickets.is_over() {
            return false;
        }
        let has_coded = self.replicas.cold().is_on() && self.go_on_with_coding();
        let moved = self.repair.step(&mut self.replicas, &mut self.superblocks) || has_coded;
        // Request a fence check again if the last one ended without a result.
        if !self.fence.is_running() {
            self.fence.waiting.repair |= self.repair.needs_fence_check();
            self.fence.waiting.coding |= self.coding.needs_fence_check();
            let whole = self.replicas.with_needless_join_point();
            self.fence.waiting.end_join = self.fence.waiting.end_join.union(whole);
        }
        let scrub = self.repair.scrub_mark();
        self.superblocks.update(&mut self.replicas, scrub);
        self.superblocks.check(&mut self.replicas, scrub);
        moved
    }

    /// Starts punching freed ranges, unless repair or erasure coding works in one. Repair would find the range missing
    /// and copy it again.
    fn punch_now(&mut self) {
        if !self.repair.works_in(&self.replicas.freed) && !self.coding.works_in(&self.replicas.freed) {
            self.punching.begin(&mut self.replicas);
        }
    }

    #[cfg(quorate_bugs)]
    fn rejoin_unfenced(&mut self, slot: Slot) {
        self.fence.waiting.rejoin = crate::base::lsn::SlotSet::NONE;
        self.replicas.begin_rejoin(slot, self.repair.scrub_mark());
    }
}
