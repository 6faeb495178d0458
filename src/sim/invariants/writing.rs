//! Invariants of a writer: one log write a slot, from its cursor on; no progress without a fence check; one content for
//! each block. Also those of its workers' jobs: zeroing, rejoining, repairing, merging tail files, removing files.

use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet, format};
use crate::engine::format::file_name::FileName;
use crate::engine::format::record::{Record, RecordKind};
use crate::engine::format::sealed::{self, SealedParts};
use crate::engine::format::{group, tail_file};
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::repair::copies::RepairPiece;
use crate::engine::slot::job::{Job, JobKind};
use crate::sim::file::block_hash;
use crate::sim::world::{Disks, InFlight, WrittenBytes};
use std::collections::btree_map::Entry;
use std::time::Duration;

/// The part of a clock jump that a process may regard as time in which it ran.
const JUMP_COUNTS: Duration = Duration::from_secs(3);
/// How often a frame may be compared on a slot within `COMPARED_WITHIN`.
const COMPARED_MAX: u32 = 40;
const COMPARED_WITHIN: Duration = Duration::from_secs(1);
/// How long the answer of a fence check may take to reach its process.
const ANSWER_DELAY: Duration = Duration::from_secs(1);

impl Disks {
    /// Checks a log write when it is sent.
    pub(in crate::sim) fn judge_log_write(&mut self, p: usize, slot: Slot, from: Lsn, bytes: &[u8]) {
        let Some(g) = self.invariants.geometry else { return };
        let to = from + bytes.len() as u64;
        if self.in_flight.iter().any(|f| f.process == p && f.slot == slot && f.awaited) {
            self.invariants
                .violated(p, "I5", || format!("has two log writes in flight to slot {slot}, the second at {from}"));
        }
        if to.0 > from.floor(format::FRAME).0 + format::FRAME {
            self.invariants.violated(p, "I5", || format!("writes beyond the end of a frame, at {from}"));
        }
        let again = self.verifies_at(slot, from, g.pg_size, g.seed(), bytes);
        // An overtaken writer may send what its successor has repaired there meanwhile.
        let overtaken = self.invariants.records.iter().any(|other| other.epoch > self.invariants.records[p].epoch);
        if again && !overtaken && !self.atlas.damaged().contains(slot) {
            self.invariants.violated(p, "I4", || format!("writes slot {slot} again at {from}, where a group verifies"));
        }
        let zeroed = self.zeroed(p, slot).find(|range| range.start < to && from < range.end);
        if let Some(at) = zeroed.map(|range| range.start) {
            self.invariants
                .violated(p, "I6", || format!("writes slot {slot} at {from}, which is being zeroed from {at} on"));
        }
        let record = &mut self.invariants.records[p];
        let (fenced, epoch, run) = (record.fenced, record.epoch, record.acknowledged[slot.index()]);
        record.sent_end = record.sent_end.max(to);
        if let Some(end) = record.clean_mark
            && to > end.ceil(g.block())
        {
            self.invariants.violated(p, "I26", || format!("writes up to {to}, beyond its clean mark at {end}"));
        }
        if to > fenced + format::LAL {
            self.invariants.violated(p, "I5", || format!("writes up to {to}, more than the LAL beyond VCL, {fenced}"));
        }
        if from != run.1 {
            // After a gap a cursor starts at VDL's group, or above what was read back.
            if from > fenced {
                self.invariants.violated(p, "I5", || {
                    format!("writes slot {slot} at {from}, which has {} to {} only", run.0, run.1)
                });
            }
            self.invariants.records[p].acknowledged[slot.index()] = (from, from);
        }
        self.judge_blocks(p, epoch, from, bytes, fenced, g.seed());
    }

    /// The ranges that a worker of the process is to zero on a slot.
    fn zeroed(&self, p: usize, slot: Slot) -> impl Iterator<Item = std::ops::Range<Lsn>> {
        self.processes[p].jobs.iter().filter(move |(s, _)| *s == slot).filter_map(|(_, job)| match job {
            Job::Zero { from, to, .. } => Some(*from..*to),
            _ => None,
        })
    }

    /// Space is zeroed only above all that was written, and below the start of any next epoch.
    pub(in crate::sim) fn judge_zeroing(&mut self, p: usize, slot: Slot, name: FileName, offset: u64, len: usize) {
        let (Some(g), FileName::Segment(pg)) = (self.invariants.geometry, name) else { return };
        self.counts.zeroed += 1;
        let from = Lsn(pg * g.pg_size + offset);
        let to = from + len as u64;
        let fenced = self.invariants.records[p].fenced;
        if to > (fenced + format::LAL).ceil(format::EXTENT) {
            self.invariants.violated(p, "I6", || format!("zeroes slot {slot} up to {to}, beyond reach({fenced})"));
        }
        let is_there = |f: &&InFlight| f.process == p && f.slot == slot && f.name == name && f.awaited;
        let overlaps =
            |f: &InFlight| f.offset < offset + len as u64 && offset < f.offset + f.bytes.with(<[u8]>::len) as u64;
        if self.in_flight.iter().filter(is_there).any(overlaps) {
            self.invariants.violated(p, "I6", || format!("zeroes slot {slot} at {from}, where a write is in flight"));
        }
        let file = self.files_of(p, slot).0.and_then(|files| files.get(&name));
        let begins_group = |at: &u64| {
            let block = file.and_then(|f| f.block(offset + at)).unwrap_or_default();
            group::decode_header(block, from + *at, g.seed()).is_ok()
        };
        let mut blocks = (0..len as u64).step_by(g.block_size as usize);
        if let Some(at) = blocks.find(begins_group).map(|at| from + at) {
            self.invariants.violated(p, "I6", || format!("zeroes slot {slot} at {at}, where a group begins"));
        }
    }

    /// A block of an epoch has one content forever, and no record names a VDL above the VCL that a fence check has
    /// confirmed.
    fn judge_blocks(&mut self, p: usize, epoch: u64, from: Lsn, bytes: &[u8], fenced: Lsn, seed: u32) {
        let judged = &self.invariants.last_judged;
        if (judged.0, judged.1) == (epoch, from) && judged.2 == bytes {
            return;
        }
        let mut fresh = None;
        for (i, block) in bytes.chunks(self.block()).enumerate() {
            let at = from + (i * self.block()) as u64;
            let hash = block_hash(block);
            match self.invariants.sent_blocks.entry((epoch, at)) {
                Entry::Vacant(v) => {
                    v.insert(hash);
                    fresh = fresh.or(Some(i * self.block()));
                }
                Entry::Occupied(o) if *o.get() == hash => (),
                Entry::Occupied(_) => {
                    self.invariants.violated(p, "I3", || {
                        format!("writes other bytes than before into the block of epoch {epoch} at {at}")
                    });
                }
            }
        }
        let mut pos = fresh.unwrap_or(bytes.len());
        while pos < bytes.len() {
            let at = from + pos as u64;
            let (mut manifest, mut seals) = (None, Vec::new());
            let verified = group::verify(&bytes[pos..], at, seed, |r: Record<'_>| {
                let parts = SealedParts::of(r.payload).ok().filter(|_| r.fields.kind == RecordKind::Sealed);
                seals.extend(parts.map(|parts| ((parts.run, r.lsn), parts.tag)));
                manifest = Some(sealed::without_key(&r)).filter(|r| r.fields.kind == RecordKind::Manifest).or(manifest);
            });
            if let Some(record) = manifest {
                self.manifest_sent(p, &record);
            }
            if seals.into_iter().any(|(nonce, tag)| *self.invariants.tags.entry(nonce).or_insert(tag) != tag) {
                self.invariants.violated(p, "I67", || format!("seals a second text under one key and nonce at {at}"));
            }
            match verified {
                Ok(sum) if sum.header.epoch == epoch && sum.vdl <= fenced => pos += sum.header.len as usize,
                Ok(sum) => {
                    let (found, vdl) = (sum.header.epoch, sum.vdl);
                    if found != epoch {
                        return self
                            .invariants
                            .violated(p, "I3", || format!("of epoch {epoch} writes a group of epoch {found} at {at}"));
                    }
                    return self
                        .invariants
                        .violated(p, "I2", || format!("writes VDL {vdl} into the group at {at}, but VCL is {fenced}"));
                }
                Err(broken) => {
                    return self.invariants.violated(p, "I3", || {
                        format!("writes a group at {at} that does not verify: {}", broken.fault)
                    });
                }
            }
        }
        let judged = &mut self.invariants.last_judged;
        (judged.0, judged.1) = (epoch, from);
        judged.2.clear();
        judged.2.extend_from_slice(bytes);
    }

    /// Whether the slot has at `at` the whole group with which `bytes` begin.
    fn verifies_at(&self, slot: Slot, at: Lsn, pg_size: u64, seed: u32, bytes: &[u8]) -> bool {
        let (name, offset) = FileName::segment_of(at, pg_size);
        let Some(file) = self.files[slot.index()].get(&name) else { return false };
        let is_same = |from: usize| {
            file.block(offset + from as u64)
                .is_some_and(|b| bytes.get(from..from + self.block()) == b.get(..self.block()))
        };
        is_same(0)
            && group::decode_header(bytes, at, seed)
                .is_ok_and(|h| (0..h.len as usize).step_by(self.block()).all(is_same))
    }

    /// A write must land with the bytes that were sent: its memory must not be reused before.
    pub(in crate::sim) fn judge_landing(&mut self, p: usize, from: Lsn, bytes: &[u8]) {
        let epoch = self.invariants.records[p].epoch;
        let sent = self.invariants.sent_blocks.get(&(epoch, from)).copied();
        if sent.is_some_and(|sent| Some(sent) != bytes.get(..self.block()).map(block_hash)) {
            self.invariants
                .violated(p, "I3", || format!("reused the memory of its write at {from}, which was in flight"));
        }
    }

    /// The process will learn that its write is durable.
    pub(in crate::sim) fn write_acknowledged(&mut self, p: usize, slot: Slot, bytes: &WrittenBytes) {
        if let WrittenBytes::Frame { from, len, .. } = bytes {
            let run = &mut self.invariants.records[p].acknowledged[slot.index()];
            if *from == run.1 {
                run.1 = *from + *len as u64;
            }
        }
    }

    /// The process will learn that its write failed.
    pub(in crate::sim) fn write_failed(&mut self, p: usize, slot: Slot) {
        self.invariants.records[p].unfenced.insert(slot);
    }

    /// The slot was read back for a rejoin. `verified` is the stretch that verifies, if reading succeeded.
    pub(in crate::sim) fn read_back(&mut self, p: usize, slot: Slot, verified: Option<(Lsn, Lsn)>) {
        let record = &mut self.invariants.records[p];
        record.unfenced.insert(slot);
        if let Some(run) = verified {
            record.acknowledged[slot.index()] = run;
        }
    }

    /// A fence check begins for a new VCL, `quorum`. Four slots must have the log up to there.
    pub(in crate::sim) fn fence_check_begins(&mut self, p: usize, quorum: Lsn) {
        self.invariants.records[p].checks.0 += 1;
        self.invariants.records[p].freed_at_check = self.invariants.freed.clone();
        let record = &self.invariants.records[p];
        let count = record.acknowledged.iter().filter(|r| r.1 >= quorum).count();
        if quorum > record.fenced && count < WRITE_QUORUM {
            self.invariants.violated(p, "I1", || {
                format!("moves VCL to {quorum}, but only {count} slots have the log up to there")
            });
        }
    }

    /// A fence check found no higher claim.
    pub(in crate::sim) fn fence_check_is_clear(&mut self, p: usize, quorum: Lsn) {
        let awake = self.awake();
        let record = &mut self.invariants.records[p];
        if quorum > record.fenced {
            // If VCL moved twice in a short time the process may not know of the first move yet.
            let before =
                if awake < record.vcl_moved[0] + ANSWER_DELAY { record.vcl_moved[1] } else { record.vcl_moved[0] };
            (record.fenced, record.vcl_moved) = (quorum, [awake, before]);
        }
        record.checks.1 = record.checks.0;
        record.unfenced = SlotSet::NONE;
        record.compared_unfenced.clear();
        record.coded_unfenced = false;
        record.may_punch = std::mem::take(&mut record.freed_at_check);
    }

    /// The number of fence checks that the process has begun, and the number of the last one that was clear.
    pub(in crate::sim) fn fence_checks(&self, p: usize) -> (u64, u64) {
        self.invariants.records[p].checks
    }

    /// A worker of the process begins or ends a job.
    pub(in crate::sim) fn set_job(&mut self, p: usize, job: Option<JobKind>) {
        let record = &mut self.invariants.records[p];
        record.job = job;
        record.coded_unfenced |= record.is_swapping();
    }

    /// The address up to which the process may acknowledge commits.
    pub fn fenced_vcl(&self, p: usize) -> Lsn {
        self.invariants.records[p].fenced
    }

    /// The longest time that the process may have run since it saw VCL move. It may not know of the last fence check
    /// yet.
    pub fn time_without_progress(&self, p: usize) -> Duration {
        let (awake, [last, before]) = (self.awake(), self.invariants.records[p].vcl_moved);
        let moved = if awake < last + ANSWER_DELAY { before } else { last };
        awake.saturating_sub(moved) + JUMP_COUNTS * self.invariants.clock_jumps
    }

    /// Checks a job when it is given to a slot's worker.
    pub(in crate::sim) fn judge_job(&mut self, p: usize, slot: Slot, job: &Job) {
        let kind = job.kind();
        if self.processes[p].jobs.iter().any(|(s, j)| *s == slot && j.kind() == kind) {
            self.invariants.violated(p, "jobs", || format!("gives slot {slot} a second job of the kind {kind:?}"));
        }
        if kind == JobKind::Rejoin && self.invariants.records[p].unfenced.contains(slot) {
            self.invariants.violated(p, "I11", || format!("lets slot {slot} rejoin without a fence check"));
        }
        match job {
            Job::ReadPart { part, .. } => self.judge_compare(p, slot, part.from.floor(format::FRAME)),
            Job::Repair { pieces, .. } => self.judge_repair(p, slot, pieces),
            Job::Coding(_, job) if job.writes() => self.judge_swap_job(p, slot),
            Job::Punch { runs, .. } => self.judge_punch_job(p, slot, runs),
            _ => (),
        }
        if kind == JobKind::Rejoin && self.zeroed(p, slot).next().is_some() {
            self.invariants.violated(p, "I29", || format!("lets slot {slot} rejoin while it is being zeroed"));
        }
        if let Job::WriteSuperblock { superblock, .. } = job
            && let Some(end) = superblock.clean
        {
            if let Some(other) = Slot::ALL.into_iter().find(|s| self.zeroed(p, *s).next().is_some()) {
                self.invariants
                    .violated(p, "I26", || format!("writes the clean mark while slot {other} is being zeroed"));
            }
            if let Some(f) = self.in_flight.iter().find(|f| f.process == p && f.awaited) {
                let other = f.slot;
                self.invariants
                    .violated(p, "I26", || format!("writes the clean mark while a write is in flight to slot {other}"));
            }
            self.invariants.records[p].clean_mark = Some(end);
        }
    }

    /// A frame is to be compared. Data without a good copy must not be read again and again.
    fn judge_compare(&mut self, p: usize, slot: Slot, frame: Lsn) {
        let awake = self.awake();
        let record = &mut self.invariants.records[p];
        record.compared_unfenced.insert(frame);
        let (times, begun) = record.compared.entry((slot, frame)).or_insert((0, awake));
        if awake >= *begun + COMPARED_WITHIN {
            (*times, *begun) = (0, awake);
        }
        *times += 1;
        let times = *times;
        if times > COMPARED_MAX {
            self.invariants.violated(p, "C83", || {
                format!("compares the frame at {frame} on slot {slot} {times} times in a second")
            });
        }
    }

    /// A clear fence check lies between the comparison of a frame and its repair.
    fn judge_repair(&mut self, p: usize, slot: Slot, pieces: &[RepairPiece]) {
        let is_unfenced = |piece: &&RepairPiece| {
            self.invariants.records[p].compared_unfenced.contains(&piece.at.floor(format::FRAME))
        };
        if let Some(at) = pieces.iter().find(is_unfenced).map(|piece| piece.at) {
            self.invariants.violated(p, "I11", || format!("repairs slot {slot} at {at} without a fence check"));
        }
    }

    /// Checks a write to a segment that is not a log write: a repair, or the merging of a tail file.
    pub(in crate::sim) fn judge_copy_to_segment(
        &mut self,
        p: usize,
        slot: Slot,
        name: FileName,
        pg: u64,
        offset: u64,
        bytes: &[u8],
    ) {
        let Some(g) = self.invariants.geometry else { return };
        let at = Lsn(pg * g.pg_size + offset);
        if self.invariants.records[p].epoch == 0 {
            self.invariants
                .violated(p, "I23", || format!("writes to the segment of slot {slot} at {at}, but is not open"));
        }
        // A repair may run while writes of earlier processes are in flight.
        let repairs = self.invariants.records[p].job == Some(JobKind::Repair);
        if !repairs {
            self.judge_earlier_writes_ended(p, slot, name);
        }
        let superblock = FileName::Epoch(self.invariants.records[p].claim);
        if repairs && !self.files[slot.index()].contains_key(&superblock) {
            self.invariants
                .violated(p, "C59", || format!("repairs slot {slot} at {at}, which has no superblock of its epoch"));
        }
        self.judge_copy(p, at, bytes, g.seed());
        // After a read error the process may not know that the group verifies. That is harmless for a merge, because
        // the tail file stays until the segment is durable.
        if !self.atlas.has_failed_calls() && self.verifies_at(slot, at, g.pg_size, g.seed(), bytes) {
            self.invariants.violated(p, "I4", || format!("copies a group to slot {slot} at {at}, where it verifies"));
        }
    }

    /// A copied group begins within its epoch, according to the process's own decision.
    fn judge_within(&mut self, p: usize, epoch: u64, at: Lsn) {
        let Some(history) = &self.invariants.records[p].decided_history else { return };
        let earlier = history.entries().first().is_some_and(|first| at < first.begin);
        if !earlier && !history.holds(epoch, at) {
            self.invariants
                .violated(p, "I17", || format!("copies a group of epoch {epoch} to {at}, which is outside that epoch"));
        }
    }

    /// Earlier processes must have ended, and none of their writes to the file may be in flight.
    pub(in crate::sim) fn judge_earlier_writes_ended(&mut self, p: usize, slot: Slot, name: FileName) {
        if let Some(q) = (0..p).find(|q| self.is_alive(*q) && self.invariants.records[*q].claim > 0) {
            self.invariants
                .violated(p, "I31", || format!("merges a tail file on slot {slot} while process {q} is alive"));
        }
        // Writes in flight belong to a directory, also after it was moved to another slot.
        let directory = self.open_directory(p, slot);
        // A write that was sent before the file had any may belong to a file that was removed.
        let will_land = |f: &InFlight| f.writes_before > 0 && !self.is_detached(f);
        let is_earlier = |f: &&InFlight| f.process < p && f.directory == directory && f.name == name && will_land(f);
        if let Some(f) = self.in_flight.iter().find(is_earlier) {
            let (q, offset) = (f.process, f.offset);
            self.invariants.violated(p, "I31", || {
                format!(
                    "merges a tail file on slot {slot}, but a write of process {q} to {name} at {offset} is in flight"
                )
            });
        }
    }

    /// The groups in a tail file must be whole, as their writer sealed them.
    pub(in crate::sim) fn judge_tail(&mut self, p: usize, bytes: &[u8]) {
        let Some(g) = self.invariants.geometry else { return };
        for (at, group) in tail_file::decode(bytes, g.volume).unwrap_or_default() {
            self.judge_copy(p, at, group, g.seed());
        }
    }

    fn judge_copy(&mut self, p: usize, at: Lsn, groups: &[u8], seed: u32) {
        let mut pos = 0;
        while pos < groups.len() {
            let at = at + pos as u64;
            let Ok(header) = group::decode_header(&groups[pos..], at, seed) else {
                return self.invariants.violated(p, "I24", || format!("copies something to {at} that is no group"));
            };
            let (epoch, end) = (header.epoch, groups.len().min(pos + header.len as usize));
            self.judge_within(p, epoch, at);
            for (i, block) in groups[pos..end].chunks(self.block()).enumerate() {
                let at = at + (i * self.block()) as u64;
                if self.invariants.sent_blocks.get(&(epoch, at)) != Some(&block_hash(block)) {
                    return self.invariants.violated(p, "I3", || {
                        format!("copies a block of epoch {epoch} to {at} that differs from the one that was sent")
                    });
                }
            }
            pos = end;
        }
    }

    /// An opener may take its claim back before it decides, unless the slot has its tail file.
    fn takes_back(&mut self, p: usize, slot: Slot, name: FileName) -> bool {
        let (record, files) = (&mut self.invariants.records[p], &self.files[slot.index()]);
        let undecided = record.epoch == 0 && record.copies_written == [0; SLOTS];
        let own = name == FileName::Claim(record.claim) && record.claimed_on.contains(slot);
        let allowed = undecided && own && !files.contains_key(&FileName::Tail(record.claim));
        if allowed {
            record.claimed_on = record.claimed_on.without(slot);
        }
        allowed
    }

    /// A claim or a superblock may be removed if a newer superblock stays, a segment if all of it was freed.
    pub(in crate::sim) fn judge_removal(&mut self, p: usize, slot: Slot, name: FileName) {
        if let (FileName::Segment(pg), Some(g)) = (name, self.invariants.geometry)
            && let Some(begin) = FileName::begin_of(pg, g.pg_size)
        {
            self.judge_freed(p, slot, begin, begin + g.pg_size);
        }
        if self.takes_back(p, slot, name) {
            return;
        }
        if let FileName::Epoch(n) | FileName::Claim(n) = name
            && self.files[slot.index()].contains_key(&name)
            && !self.files[slot.index()].keys().any(|k| matches!(k, FileName::Epoch(m) if *m > n))
        {
            self.invariants
                .violated(p, "I37", || format!("removes {name} from slot {slot}, which has no newer superblock"));
        }
    }
}
