//! Checks the invariants of the protocol page (I1 ...) at every call that a process makes. The simulator sees all
//! calls, so a broken invariant shows at once, and not only in the rare run in which it costs data.
//!
//! The checks know what was sent, what landed and what was listed, and nothing of the code above the disks. Slots that
//! the simulator itself has damaged are excused. `judge_...` checks one kind of call; other methods record calls.

mod cold;
mod opening;
mod space;
mod writing;

use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet};
use crate::engine::checkpoint::freed::FreedRanges;
use crate::engine::format::file_name::FileName;
use crate::engine::format::superblock::Geometry;
use crate::engine::format::tail_file;
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::slot::job::JobKind;
use crate::sim::file::{BlockHash, block_hash};
use crate::sim::world::Disks;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Everything that processes did, against which the invariants are checked.
#[derive(Clone)]
pub struct Invariants {
    violation: Option<String>,
    /// Two processes opened one epoch, which only more faults than promised can cause. Epochs then identify nothing,
    /// and nothing is checked any more.
    epochs_reused: bool,
    records: Vec<ProcessRecord>,
    /// Hashes of all blocks that were sent, by epoch and address.
    sent_blocks: BTreeMap<(u64, Lsn), BlockHash>,
    /// The log write that was checked last: its epoch, address and bytes. Six slots get the same one.
    last_judged: (u64, Lsn, Vec<u8>),
    votes: [Vote; SLOTS],
    /// The votes of the slots' images.
    image_votes: [Vote; SLOTS],
    /// The ranges that each manifest frees, by its address.
    manifests: BTreeMap<Lsn, FreedRanges>,
    /// The tag of each sealed record, by its key and its nonce.
    tags: std::collections::HashMap<(crate::engine::format::sealed::EncryptionRun, Lsn), [u8; 16]>,
    /// The slots whose superblocks have named each manifest.
    named_on: BTreeMap<Lsn, SlotSet>,
    /// The ranges that are freed by manifests that four slots have named.
    freed: FreedRanges,
    pub(super) geometry: Option<Geometry>,
    /// Time that passed in clock jumps, while all processes were stopped.
    pub time_asleep: Duration,
    pub clock_jumps: u32,
}

/// Whether a slot can remember what was acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Vote {
    Full,
    /// It was blank or another volume's, and no decision has brought it in.
    None,
    /// It was blank, and this process has brought it in. It has a vote in the opens of others.
    From(usize),
}

/// Everything that one process did.
#[derive(Clone)]
struct ProcessRecord {
    /// The epoch that it claimed, and the slots on which it did.
    claim: u64,
    claimed_on: SlotSet,
    /// Slots that it listed after it had claimed its epoch on four.
    listed: SlotSet,
    /// The highest decision that it found on each slot then.
    decisions_found: [u64; SLOTS],
    /// The copies of its own decision that it has written on each slot, as bits.
    copies_written: [u8; SLOTS],
    /// Slots that it listed after its decision was on four.
    listed_after_decision: SlotSet,
    /// Slots that it listed after it flushed something.
    listed_since_flush: SlotSet,
    /// Slots on which one of its calls failed.
    failed_calls: SlotSet,
    /// The highest claim that it saw before its own, in its first listings of the slots in `surveyed`.
    highest_seen: u64,
    surveyed: SlotSet,
    /// No other writer was alive and no write was in flight when it began.
    began_alone: bool,

    /// The epoch that it writes once it is open, and where that begins.
    epoch: u64,
    begin: Lsn,
    /// For each slot the last stretch of log without a gap that was acknowledged to this process.
    acknowledged: [(Lsn, Lsn); SLOTS],
    /// The job that one of its workers is doing.
    job: Option<JobKind>,
    /// A slot has done a job for coding since the last clear fence check.
    coded_unfenced: bool,
    /// Frames that it compared since the last clear fence check.
    compared_unfenced: BTreeSet<Lsn>,
    /// How often a frame was compared on a slot within a second, and when that second began.
    compared: BTreeMap<(Slot, Lsn), (u32, Duration)>,
    /// The epochs in its decision.
    decided_history: Option<EpochHistory>,
    /// The epochs that it knew when it was open.
    open_history: Option<EpochHistory>,
    /// The freed ranges when its present fence check began. Once that is clear it may punch them.
    freed_at_check: FreedRanges,
    may_punch: FreedRanges,
    /// The number of fence checks that it has begun, and that number when one was last clear.
    checks: (u64, u64),
    /// The highest VCL that a clear fence check has confirmed.
    fenced: Lsn,
    /// When `fenced` moved last, and the time before, without clock jumps.
    vcl_moved: [Duration; 2],
    /// The end of all that it sent.
    sent_end: Lsn,
    clean_mark: Option<Lsn>,
    /// A later decision found its clean mark, and closed the epoch there.
    ended_clean: bool,
    /// Slots that failed or were read back since the last clear fence check.
    unfenced: SlotSet,
}

impl ProcessRecord {
    fn is_swapping(&self) -> bool {
        self.job == Some(JobKind::Coding)
    }

    /// The slots on which both copies of its decision are.
    fn has_decided(&self) -> SlotSet {
        Slot::ALL.into_iter().filter(|s| self.copies_written[s.index()] == 3).collect()
    }
}

impl Invariants {
    pub fn new() -> Invariants {
        Invariants {
            violation: None,
            epochs_reused: false,
            records: Vec::new(),
            sent_blocks: BTreeMap::new(),
            last_judged: (0, Lsn::NONE, Vec::new()),
            votes: [Vote::Full; SLOTS],
            image_votes: [Vote::Full; SLOTS],
            manifests: BTreeMap::new(),
            tags: Default::default(),
            named_on: BTreeMap::new(),
            freed: FreedRanges::default(),
            geometry: None,
            time_asleep: Duration::ZERO,
            clock_jumps: 0,
        }
    }

    /// The invariants of a clone. They know what its origin sent and freed.
    pub fn for_clone(&self, geometry: Geometry) -> Invariants {
        Invariants {
            epochs_reused: self.epochs_reused,
            sent_blocks: self.sent_blocks.clone(),
            manifests: self.manifests.clone(),
            tags: self.tags.clone(),
            named_on: self.named_on.clone(),
            freed: self.freed.clone(),
            geometry: Some(geometry),
            ..Invariants::new()
        }
    }

    /// Checks nothing any more. For runs in which the volume gets several histories.
    pub fn suspend(&mut self) {
        self.epochs_reused = true;
    }

    /// The first violation, if there was one since the last call.
    pub fn take_violation(&mut self) -> Option<String> {
        self.violation.take()
    }

    /// Keeps the first violation. `code` is that of the invariant on the protocol page, or of its counterexample.
    fn violated(&mut self, process: usize, code: &str, what: impl FnOnce() -> String) {
        if self.violation.is_none() && !self.epochs_reused {
            self.violation = Some(format!("{code}: process {process} {}", what()));
        }
    }

    pub fn process_begins(&mut self, alone: bool) {
        self.records.push(ProcessRecord {
            claim: 0,
            claimed_on: SlotSet::NONE,
            listed: SlotSet::NONE,
            decisions_found: [0; SLOTS],
            copies_written: [0; SLOTS],
            listed_after_decision: SlotSet::NONE,
            listed_since_flush: SlotSet::NONE,
            failed_calls: SlotSet::NONE,
            highest_seen: 0,
            surveyed: SlotSet::NONE,
            began_alone: alone,
            epoch: 0,
            begin: Lsn::NONE,
            acknowledged: [(Lsn::NONE, Lsn::NONE); SLOTS],
            job: None,
            coded_unfenced: false,
            compared_unfenced: BTreeSet::new(),
            compared: BTreeMap::new(),
            decided_history: None,
            open_history: None,
            freed_at_check: FreedRanges::default(),
            may_punch: FreedRanges::default(),
            checks: (0, 0),
            fenced: Lsn::NONE,
            vcl_moved: [Duration::ZERO; 2],
            sent_end: Lsn::NONE,
            clean_mark: None,
            ended_clean: false,
            unfenced: SlotSet::ALL,
        });
    }

    /// A call of the process to the slot failed.
    pub fn call_failed(&mut self, process: usize, slot: Slot) {
        self.records[process].failed_calls.insert(slot);
    }

    /// The slot was replaced, and remembers nothing.
    pub fn revoke_vote(&mut self, slot: Slot) {
        self.votes[slot.index()] = Vote::None;
    }

    /// The first addresses of all epochs that a process has decided on.
    pub fn epoch_begins(&self) -> BTreeSet<Lsn> {
        let histories = self.records.iter().filter_map(|record| record.decided_history.as_ref());
        histories.flat_map(|history| history.entries().iter().map(|entry| entry.begin)).collect()
    }

    pub fn take_image(&mut self, slot: Slot) {
        self.image_votes[slot.index()] = self.votes[slot.index()];
    }

    /// The slot was replaced by its image.
    pub fn mount_image(&mut self, slot: Slot) {
        self.votes[slot.index()] = self.image_votes[slot.index()];
    }

    /// The directories of two slots were exchanged.
    pub fn swap(&mut self, slot: Slot, other: Slot) {
        self.votes.swap(slot.index(), other.index());
    }

    /// The process that opened an epoch.
    fn writer_of(&self, epoch: u64) -> Option<usize> {
        self.records.iter().position(|record| record.epoch == epoch)
    }

    /// The blocks of an epoch that were sent between two addresses.
    fn blocks_between(&self, epoch: u64, from: Lsn, to: Lsn) -> Vec<(Lsn, BlockHash)> {
        if from >= to {
            return Vec::new();
        }
        self.sent_blocks.range((epoch, from)..(epoch, to)).map(|((_, at), hash)| (*at, *hash)).collect()
    }
}

/// The contents of a slot's tail file.
struct Tail<'a> {
    slot: Slot,
    bytes: Cow<'a, [u8]>,
}

impl Disks {
    /// The volume's block.
    fn block(&self) -> usize {
        self.invariants.geometry.map_or(crate::sim::file::BLOCK, |g| g.block_size as usize)
    }

    /// The first block of an epoch between two addresses that fewer than four slots have, and their number. The slots
    /// in `with` count as having all blocks.
    fn short_of_copies(&self, epoch: u64, from: Lsn, to: Lsn, with: SlotSet) -> Option<(Lsn, usize)> {
        let g = self.invariants.geometry?;
        let sent = self.invariants.blocks_between(epoch, from, to).into_iter();
        let in_segments = sent.map(|(at, hash)| (at, hash, self.in_segments(at, hash, g.pg_size, with)));
        let short: Vec<(Lsn, BlockHash, SlotSet)> =
            in_segments.filter(|(.., slots)| slots.len() < WRITE_QUORUM).collect();
        if short.is_empty() {
            return None;
        }
        let tails = self.tails();
        let groups: Vec<(Slot, Lsn, &[u8])> = tails
            .iter()
            .flat_map(|t| {
                tail_file::decode(&t.bytes, g.volume).unwrap_or_default().into_iter().map(|(at, b)| (t.slot, at, b))
            })
            .collect();
        short.into_iter().find_map(|(at, hash, slots)| {
            let has = |(_, begin, group): &&(Slot, Lsn, &[u8])| {
                let block =
                    (at.0.checked_sub(begin.0)).and_then(|from| group.get(from as usize..)?.get(..self.block()));
                block.is_some_and(|block| block_hash(block) == hash)
            };
            let slots = slots.union(groups.iter().filter(has).map(|(slot, ..)| *slot).collect());
            (slots.len() < WRITE_QUORUM).then_some((at, slots.len()))
        })
    }

    /// The slots in `with`, and others whose segment has the block, until there are four. The block must be durable,
    /// except on damaged slots.
    fn in_segments(&self, at: Lsn, hash: BlockHash, pg_size: u64, with: SlotSet) -> SlotSet {
        let (name, offset) = FileName::segment_of(at, pg_size);
        let has = |slot: Slot| {
            let damaged = self.atlas.damaged().contains(slot);
            let file = self.files[slot.index()].get(&name);
            file.is_some_and(|f| (damaged || f.is_durable(offset)) && f.has(offset, hash))
        };
        let more =
            |slots: SlotSet, slot| if slots.len() < WRITE_QUORUM && has(slot) { slots.with(slot) } else { slots };
        SlotSet::ALL.minus(with).iter().fold(with, more)
    }

    /// All tail files that are durable, or lie on damaged slots.
    fn tails(&self) -> Vec<Tail<'_>> {
        let of_slot = |slot: Slot| {
            let damaged = self.atlas.damaged().contains(slot);
            let tails = self.files[slot.index()].iter().filter(|(n, _)| matches!(n, FileName::Tail(_)));
            tails
                .filter(move |(_, f)| damaged || f.is_flushed())
                .filter_map(move |(_, f)| Some(Tail { slot, bytes: f.peek(0, tail_file::BYTES_MAX)? }))
        };
        Slot::ALL.into_iter().flat_map(of_slot).collect()
    }

    /// Checks a write of whole blocks that is not a log write.
    pub(in crate::sim) fn judge_write(
        &mut self,
        process: usize,
        slot: Slot,
        name: FileName,
        offset: u64,
        bytes: &[u8],
    ) {
        match name {
            FileName::Segment(pg) => self.judge_copy_to_segment(process, slot, name, pg, offset, bytes),
            FileName::Tail(_) => self.judge_tail(process, bytes),
            _ => (),
        }
    }

    /// The time that has passed without clock jumps.
    fn awake(&self) -> Duration {
        self.now.saturating_sub(self.invariants.time_asleep)
    }
}
