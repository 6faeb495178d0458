//! Chooses the part of the log that repair compares next, and when. Time and events come in, and a [`RepairJob`] goes
//! out.
//!
//! The priorities are: frames in which a read met a bad copy, ranges that are unchecked since a writer died, gaps, and
//! the scrub. While commits are running, a job has one frame, and pauses between jobs limit repair to its share of the
//! time. Otherwise a job has several frames. The first read of a part is a *survey*, in which at most one slot returns
//! bytes and the others return only hashes. If a survey finds something that it cannot repair, its frames are reread
//! one by one, and all slots return their bytes.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet, format};
use crate::engine::checkpoint::freed::bytes_in;
use crate::engine::format::superblock::ScrubMark;
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::quorum::cursors::QuorumState;
use crate::engine::quorum::epochs::EpochEntry;
use crate::engine::repair::copies::LogPart;
use crate::health::Gap;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The maximum number of frames with reported bad copies that are queued. A later read or the scrub finds any others
/// again.
const BAD_COPIES_MAX: usize = 1024;
/// The maximum number of frames that are remembered as unrepairable.
const UNREPAIRABLE_MAX: usize = 4096;
/// For this long after a commit, repair pauses between its jobs, so that it takes only its allowed percentage of the
/// time.
const ACTIVE_AFTER_COMMIT: Duration = Duration::from_millis(100);
/// The least percentage of the time that the filling of gaps takes while no complete copy can be spared.
const URGENT_SHARE: u32 = 50;
/// The longest pause between two repair jobs.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The number of frames that one repair job compares while no commits are running.
pub const IDLE_FRAMES: u64 = 8;
/// The number of bytes that a scrub reads at a time before it pauses.
const BURST: u64 = format::EXTENT;

#[derive(Debug)]
pub struct RepairScheduler {
    /// Frames in which a read met a bad copy.
    bad_copies: VecDeque<Lsn>,
    /// Frames that could not be repaired, with the slots that were read for them.
    unrepairable: BTreeMap<Lsn, SlotSet>,
    /// The range of log that repair could not fix by comparing only the hashes of its groups. Repair rereads it frame
    /// by frame, and fetches the full bytes from every slot.
    in_full: Gap,
    scrub: Option<ScrubRound>,
    /// How far the scrub has come, as superblocks store it.
    pub mark: ScrubMark,
    /// True if repair is paused. It then fixes only the bad copies that reads report.
    pub paused: bool,
    /// The percentage of the time that repair may take while commits are running.
    share: u32,
    /// The earliest time at which the next repair job may start.
    ready_at: Duration,
    /// When the end of the log was last seen to advance, which shows that commits are running.
    active_at: Option<Duration>,
    tail: Lsn,
    /// The number of scrubs that were requested.
    scrubs_requested: u64,
    /// The number of scrubs that this process has completed.
    pub rounds: u64,
}

/// A scrub that is under way.
#[derive(Clone, Copy, Debug)]
struct ScrubRound {
    to: Lsn,
    /// True if a caller requested this scrub. It then runs without pauses between its bursts of reading.
    urgent: bool,
    /// The address at which the scrub pauses until its next burst of reading is due.
    burst: Lsn,
    /// The address at which a requested scrub took over from an unfinished one. It reads the log below that last.
    rest_below: Lsn,
}

/// Why repair compares a part of the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RepairReason {
    /// A read met a bad copy in this part of the log.
    BadCopy,
    /// A writer died, and its last writes to this part of the log may have reached only some slots.
    Check,
    /// A slot has a gap in this part of the log.
    Gap,
    /// The scrub has reached this part of the log.
    Scrub,
}

/// A part of the log to compare and repair.
#[derive(Clone, Debug)]
pub struct RepairJob {
    pub why: RepairReason,
    /// The range of addresses that counts as compared after this repair job. It may begin before `part`, at addresses
    /// that hold no log.
    pub stretch: Gap,
    pub part: LogPart,
    /// The slots that this job checks and repairs.
    pub targets: SlotSet,
    /// The slots that are read first. The other slots are read only if needed.
    pub read: SlotSet,
    /// The slots that return the bytes of their groups. The others return only hashes.
    pub keep: SlotSet,
    /// For each slot, the address below which that slot should have every group.
    pub limits: [Lsn; SLOTS],
    pub begun: Duration,
    /// The number of scrubs that were requested before this repair job began.
    scrubs_requested: u64,
    /// The job fills a gap while at most four slots are complete.
    is_urgent: bool,
}

impl RepairJob {
    /// Whether this repair job is a *survey*: a first read, in which some or all slots return only hashes of their
    /// groups.
    pub fn is_survey(&self) -> bool {
        self.keep != SlotSet::ALL
    }

    /// Whether this repair job can shrink the slot's gaps. If so, the job must also flush any log in its range that the
    /// slot already has.
    pub fn counts(&self, slot: Slot) -> bool {
        matches!(self.why, RepairReason::Check | RepairReason::Gap) && self.targets.contains(slot)
    }
}

/// The facts about the volume that the repair scheduler uses to choose the next repair job.
pub struct RepairInputs<'a> {
    /// The address ranges of all epochs, without the freed ranges.
    pub history: &'a [EpochEntry],
    pub writer: &'a QuorumState,
    /// The range that a crashed writer may have written to only some slots, and that has not been compared since.
    pub unchecked: Gap,
    /// The live slots that are not busy with a read for repair.
    pub able: SlotSet,
    /// The slots in `able` whose disks have space for the log that they are missing.
    pub with_space: SlotSet,
    /// The volume has a bucket, which may have groups that no slot has.
    pub has_bucket: bool,
    /// The previous repair job, if its repairs are still being written. Its part of the log must not be chosen again.
    pub being_written: Option<&'a RepairJob>,
    pub now: Duration,
}

impl RepairInputs<'_> {
    /// Returns the address at which the next repair job starts, normally `from`. An earlier job with the same reason
    /// may cover `from` and still be writing its repairs. In that case the next job starts where the earlier job's
    /// range ends.
    fn resume_at(&self, why: RepairReason, from: Lsn) -> Lsn {
        match self.being_written {
            Some(job) if job.why == why && job.stretch.from <= from && from < job.stretch.to => job.stretch.to,
            _ => from,
        }
    }
}

/// The part of the log and the slots that repair compares next. A [`RepairJob`] is made from it.
struct JobChoice {
    why: RepairReason,
    stretch: Gap,
    part: LogPart,
    targets: SlotSet,
    read: SlotSet,
    keep: SlotSet,
}

impl RepairScheduler {
    pub fn new(share: u32, mark: ScrubMark) -> RepairScheduler {
        RepairScheduler {
            bad_copies: VecDeque::new(),
            unrepairable: BTreeMap::new(),
            in_full: Gap::NONE,
            scrub: None,
            mark,
            paused: false,
            share: share.clamp(1, 100),
            ready_at: Duration::ZERO,
            active_at: None,
            tail: Lsn::NONE,
            scrubs_requested: 0,
            rounds: 0,
        }
    }

    /// The next repair job; none if nothing is to be done now. Gaps that cover only addresses without log are added to
    /// `without_log`.
    pub fn next(&mut self, inputs: &RepairInputs<'_>, without_log: &mut Vec<(Slot, Gap)>) -> Option<RepairJob> {
        if inputs.now < self.ready_at || inputs.able.len() == 0 {
            return None;
        }
        let to = inputs.writer.vdl_group();
        let limits = Slot::ALL.map(|slot| inputs.writer.cursor(slot).unwrap_or(Lsn::NONE).min(to));
        seeded_bug!(FillAboveCursor: limits = [to; SLOTS]);
        let choice = match self.next_bad_copy(inputs, to) {
            Some(choice) => choice,
            None if self.paused => return None,
            None if !inputs.unchecked.is_empty() => self.next_unchecked(inputs, to),
            None => self.next_gap(inputs, to, without_log).or_else(|| self.next_scrub(inputs, to))?,
        };
        let JobChoice { why, stretch, part, targets, read, keep } = choice;
        let begun = inputs.now;
        let scrubs_requested = self.scrubs_requested;
        let complete = inputs.writer.live().iter().filter(|slot| inputs.writer.past_gaps(*slot).is_empty());
        let is_urgent = why == RepairReason::Gap && complete.count() <= WRITE_QUORUM;
        Some(RepairJob { why, stretch, part, targets, read, keep, limits, begun, scrubs_requested, is_urgent })
    }

    /// The first frame for which a read has reported a bad copy. Frames that no longer hold any log are skipped.
    fn next_bad_copy(&mut self, inputs: &RepairInputs<'_>, to: Lsn) -> Option<JobChoice> {
        while let Some(base) = self.bad_copies.pop_front() {
            let Some(part) = part_at(inputs.history, base, (base + format::FRAME).min(to), 1) else { continue };
            let stretch = Gap { from: part.from, to: part.to };
            let targets = inputs.able;
            let read = inputs.able;
            let keep = SlotSet::ALL;
            return Some(JobChoice { why: RepairReason::BadCopy, stretch, part, targets, read, keep });
        }
        None
    }

    /// The next part of the range that a crashed writer may have written to only some slots. If that range holds no
    /// more log, the part is empty and no slot is read.
    fn next_unchecked(&self, inputs: &RepairInputs<'_>, to: Lsn) -> JobChoice {
        let why = RepairReason::Check;
        let end = inputs.unchecked.to;
        let from = inputs.resume_at(why, inputs.unchecked.from);
        let (frames, survey) = self.width(from, inputs.now);
        let (part, slots, keep) = match part_at(inputs.history, from, end.min(to), frames) {
            Some(part) => (part, inputs.able, kept_of_all(survey)),
            None => (LogPart { from: end, to: end, entries: [].into() }, SlotSet::NONE, SlotSet::ALL),
        };
        JobChoice { why, stretch: Gap { from, to: part.to }, part, targets: slots, read: slots, keep }
    }

    /// The lowest part of the log that a slot lacks. All slots that lack this part are repaired in the same job.
    fn next_gap(&self, inputs: &RepairInputs<'_>, to: Lsn, without_log: &mut Vec<(Slot, Gap)>) -> Option<JobChoice> {
        let why = RepairReason::Gap;
        let sources: Vec<Slot> = inputs.able.iter().filter(|slot| inputs.writer.past_gaps(*slot).is_empty()).collect();
        let mut lowest: Option<(Gap, LogPart, bool)> = None;
        for slot in inputs.with_space.iter() {
            'gaps: for gap in inputs.writer.past_gaps(slot).as_slice() {
                let mut from = inputs.resume_at(why, gap.from);
                let (part, survey) = loop {
                    let (wide, survey) = self.width(from, inputs.now);
                    // If no other slot and no bucket is known to have the missing log, the repair job must read all
                    // slots and hold their bytes in memory. Limit such a job to one frame.
                    let frames = if sources.is_empty() && !inputs.has_bucket { 1 } else { wide };
                    let Some(part) = part_at(inputs.history, from, gap.to.min(to), frames) else {
                        if from == gap.from && gap.to <= to {
                            without_log.push((slot, *gap));
                        }
                        continue 'gaps;
                    };
                    // Skip an unrepairable frame until a slot that has not been tried for it can be read.
                    let tried = self.unrepairable.get(&part.from.floor(format::FRAME));
                    if tried.is_some_and(|read| inputs.able.minus(*read).len() == 0) {
                        from = part.to;
                        continue;
                    }
                    break (part, survey);
                };
                if lowest.as_ref().is_none_or(|(_, low, _)| part.from < low.from) {
                    lowest = Some((Gap { from, to: part.to }, part, survey));
                }
                break;
            }
        }
        let (stretch, part, survey) = lowest?;
        let lacks = |slot: &Slot| inputs.writer.past_gaps(*slot).touches(part.from, part.to);
        let targets: SlotSet = inputs.with_space.iter().filter(lacks).collect();
        // Rotate among the slots without a gap when choosing the one to copy from, to spread the reads.
        let turn = (part.from.0 / (IDLE_FRAMES * format::FRAME)) as usize;
        let (read, keep) = match sources.get(turn % sources.len().max(1)) {
            Some(source) => (targets.with(*source), SlotSet::NONE.with(*source)),
            None => (inputs.able, kept_of_all(inputs.has_bucket)),
        };
        Some(JobChoice { why, stretch, part, targets, read, keep: if survey { keep } else { SlotSet::ALL } })
    }

    /// Chooses the next range of log for the scrub to compare. Ends the scrub if it has read everything.
    fn next_scrub(&mut self, inputs: &RepairInputs<'_>, to: Lsn) -> Option<JobChoice> {
        let why = RepairReason::Scrub;
        // If a new scrub was requested, wait until the previous scrub's last job has written its repairs, because the
        // new scrub reads that part of the log again.
        let of_earlier = |job: &RepairJob| job.why == why && job.scrubs_requested != self.scrubs_requested;
        let round = self.scrub?;
        if inputs.being_written.is_some_and(of_earlier) {
            return None;
        }
        let end = round.burst.min(to);
        let from = inputs.resume_at(why, self.mark.at);
        let (frames, survey) = self.width(from, inputs.now);
        if let Some(part) = part_at(inputs.history, from, end, frames) {
            let targets = inputs.able;
            let read = inputs.able;
            let keep = kept_of_all(survey);
            return Some(JobChoice { why, stretch: Gap { from, to: part.to }, part, targets, read, keep });
        }
        // Advance the scrub's position to `end` only if no earlier job of the scrub is still writing its repairs.
        if from <= self.mark.at {
            self.mark.at = self.mark.at.max(end);
            if end >= round.to && !round.rest_below.is_none() {
                // Of two stored marks the one that began later counts.
                self.mark = ScrubMark { at: Lsn::NONE, begun_us: self.mark.begun_us + 1 };
                let rest = round.rest_below;
                self.scrub = Some(ScrubRound { to: rest, burst: rest, rest_below: Lsn::NONE, ..round });
                return self.next_scrub(inputs, to);
            } else if end >= round.to {
                self.rounds += 1;
                // The next scrub starts at the beginning of the log.
                self.mark = ScrubMark::default();
                self.scrub = None;
            }
        }
        None
    }

    /// Returns how many frames a repair job reads, starting at `from`. Also returns true if comparing hashes is enough,
    /// or false if the job needs the full bytes from all slots.
    fn width(&self, from: Lsn, now: Duration) -> (u64, bool) {
        let in_full = self.in_full.from <= from && from < self.in_full.to;
        let wide = !in_full && self.unrepairable.is_empty() && !self.yields_to_commits(now);
        (if wide { IDLE_FRAMES } else { 1 }, !in_full)
    }

    /// Notes that a repair job has ended, and sets the pause before the next one.
    pub fn ended(&mut self, job: &RepairJob, now: Duration) {
        let share = if job.is_urgent { self.share.max(URGENT_SHARE) } else { self.share };
        self.ready_at = now + self.pause_for(share, now.saturating_sub(job.begun), now);
        // If a new scrub was requested during this job, do not advance the scrub's position: the new scrub must read
        // this part of the log again.
        let is_current = job.scrubs_requested == self.scrubs_requested;
        seeded_bug!(ScrubbedBefore: is_current = true);
        if job.why == RepairReason::Scrub && is_current {
            self.mark.at = self.mark.at.max(job.stretch.to);
        }
    }

    /// The pause after repair work that lasted `took`. While commits are running, the pause limits repair to its
    /// allowed percentage of the time.
    pub fn pause_after(&self, took: Duration, now: Duration) -> Duration {
        self.pause_for(self.share, took, now)
    }

    fn pause_for(&self, share: u32, took: Duration, now: Duration) -> Duration {
        if self.yields_to_commits(now) { (took * (100 - share) / share).min(PAUSE_MAX) } else { Duration::ZERO }
    }

    /// When the next repair job may begin; none if it may begin now.
    pub fn due(&self, now: Duration) -> Option<Duration> {
        (self.ready_at > now).then_some(self.ready_at)
    }

    /// Notes the current end of the log. If it has advanced, commits are running.
    pub fn saw_tail(&mut self, tail: Lsn, now: Duration) {
        if tail > self.tail {
            if !self.tail.is_none() {
                self.active_at = Some(now);
            }
            self.tail = tail;
        }
    }

    /// True while commits are being made.
    pub fn yields_to_commits(&self, now: Duration) -> bool {
        self.active_at.is_some_and(|at| now < at + ACTIVE_AFTER_COMMIT)
    }

    /// Notes that a read met a bad copy at `lsn`.
    pub fn report_bad_copy(&mut self, lsn: Lsn) {
        let base = lsn.floor(format::FRAME);
        if self.bad_copies.len() < BAD_COPIES_MAX && !self.bad_copies.contains(&base) {
            self.bad_copies.push_back(base);
        }
    }

    /// True if reads have reported bad copies that are not repaired yet.
    pub fn has_bad_copies(&self) -> bool {
        !self.bad_copies.is_empty()
    }

    /// Schedules a second read of the frames for which a repair job compared only hashes. They are read one by one,
    /// with the full bytes from every slot.
    pub fn reread_in_full(&mut self, job: &RepairJob) {
        self.in_full = Gap { from: job.stretch.from.min(job.part.from), to: job.part.to };
    }

    /// Records that `part` has a group of which no slot in `read` has a good copy.
    pub fn mark_unrepairable(&mut self, part: &LogPart, read: SlotSet) {
        seeded_bug!(RepairForever: return);
        if self.unrepairable.len() < UNREPAIRABLE_MAX {
            self.unrepairable.insert(part.from.floor(format::FRAME), read);
        }
    }

    /// Lets unrepairable frames be tried again, because a slot has returned or a scrub was requested.
    pub fn retry_unrepairable(&mut self) {
        self.unrepairable.clear();
    }

    /// The number of frames that could not be repaired.
    pub fn unrepairable(&self) -> usize {
        self.unrepairable.len()
    }

    /// Requests a scrub of the whole log up to `to`. It starts where an unfinished one has stopped, and then wraps around.
    /// So interrupted scrubs add up, and one that ends has itself read everything.
    pub fn scrub_now(&mut self, to: Lsn, wall_us: u64) {
        self.retry_unrepairable();
        self.scrubs_requested += 1;
        if self.mark.at.is_none() || self.mark.at >= to {
            self.mark = ScrubMark { at: Lsn::NONE, begun_us: wall_us.max(1) };
        }
        self.scrub = Some(ScrubRound { to, urgent: true, burst: to, rest_below: self.mark.at });
    }

    /// True while a requested scrub is under way.
    pub fn is_urgent(&self) -> bool {
        self.scrub.is_some_and(|r| r.urgent)
    }

    pub fn is_scrubbing(&self) -> bool {
        self.scrub.is_some()
    }

    /// The ranges that the scrub has still to read, in their order.
    pub fn scrub_left(&self) -> [Gap; 2] {
        let left = |r: ScrubRound| [Gap { from: self.mark.at, to: r.to }, Gap { from: Lsn::NONE, to: r.rest_below }];
        self.scrub.map_or([Gap::NONE; 2], left)
    }

    /// Starts the scrub's next burst of reading if one is due. The bursts are timed so that the log up to `to` is read
    /// once in each `period`. Returns the time until this should be called again.
    pub fn pace(&mut self, history: &[EpochEntry], to: Lsn, wall_us: u64, period: Duration) -> Duration {
        if self.scrub.is_some_and(|r| r.urgent || self.mark.at < r.burst) {
            return PAUSE_MAX;
        }
        let total = bytes_in(history, Lsn::NONE, to);
        if self.mark.begun_us == 0 || self.mark.begun_us > wall_us {
            // This is the first scrub, or the clock went back: the scrub period starts now.
            self.mark.begun_us = wall_us.max(1);
        }
        let passed = Duration::from_micros(wall_us.saturating_sub(self.mark.begun_us));
        let done = bytes_in(history, Lsn::NONE, self.mark.at.min(to));
        // Compute when the scrub should read its next portion of log, so that its reads are spread evenly over its
        // period.
        let next = (done + BURST).min(total.max(1));
        let due = period.mul_f64(next as f64 / total.max(1) as f64);
        if passed < due {
            return due - passed;
        }
        let burst = address_of(history, next).ceil(format::FRAME).min(to);
        self.scrub = Some(ScrubRound { to, urgent: false, burst, rest_below: Lsn::NONE });
        Duration::ZERO
    }
}

/// Chooses the slots that return their full bytes when a repair job reads all slots. If `survey` is set, hashes are
/// enough and no slot does. Otherwise all slots do.
fn kept_of_all(survey: bool) -> SlotSet {
    if survey { SlotSet::NONE } else { SlotSet::ALL }
}

/// The first part of the log in `[from, to)`, with `frames` frames at most; none if there is no log.
pub fn part_at(entries: &[EpochEntry], from: Lsn, to: Lsn, frames: u64) -> Option<LogPart> {
    seeded_bug!(RepairDropped: entries = &without_ends(entries)[..]);
    let first = entries.partition_point(|e| e.end <= from);
    let entry = entries.get(first..)?.iter().find(|e| e.begin < e.end)?;
    if from.max(entry.begin) >= to {
        return None;
    }
    // The range to compare must start where a group starts, so move its start back to that of the frame or of the
    // epoch.
    let from = from.floor(format::FRAME).max(entry.begin);
    let to = to.min(from.floor(format::FRAME) + frames * format::FRAME);
    let within = entries[first..].iter().take_while(|e| e.begin < to).filter(|e| from < e.end);
    Some(LogPart { from, to, entries: within.copied().collect() })
}

/// Counts `bytes` bytes of log through the epochs in `entries`, and returns the address that is reached.
fn address_of(entries: &[EpochEntry], bytes: u64) -> Lsn {
    let mut left = bytes;
    for e in entries {
        let len = e.end.0 - e.begin.0;
        if left <= len {
            return e.begin + left;
        }
        left -= len;
    }
    Lsn(format::NUMBER_LIMIT)
}

/// Used only by a bug that tests inject on purpose: extends each epoch up to the start of the next one.
#[cfg(quorate_bugs)]
fn without_ends(entries: &[EpochEntry]) -> Vec<EpochEntry> {
    let mut entries = entries.to_vec();
    for i in 1..entries.len() {
        entries[i - 1].end = entries[i].begin;
    }
    entries
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::quorum::epochs::EpochHistory;
    use crate::health::Away;

    const MIB: u64 = format::FRAME;
    /// The start of the log.
    const BEGIN: Lsn = Lsn(4096);
    /// The end of the first epoch.
    const END: Lsn = Lsn(5 * MIB + 100);
    /// The start of the second, open epoch.
    const OPEN: Lsn = Lsn(format::EXTENT);

    fn gap(from: u64, to: u64) -> Gap {
        Gap { from: Lsn(from), to: Lsn(to) }
    }

    struct Scene {
        scheduler: RepairScheduler,
        history: EpochHistory,
        writer: QuorumState,
        unchecked: Gap,
        able: SlotSet,
        being_written: Option<RepairJob>,
        now: Duration,
        without_log: Vec<(Slot, Gap)>,
        /// True if commits are made, so that jobs have one frame.
        busy: bool,
        has_bucket: bool,
    }

    fn scene() -> Scene {
        let entry = |epoch, begin, end| EpochEntry { epoch, begin, end };
        Scene {
            scheduler: RepairScheduler::new(25, ScrubMark::default()),
            history: EpochHistory::from_entries(vec![entry(1, BEGIN, END), entry(2, OPEN, Lsn::MAX)]).unwrap(),
            writer: QuorumState::new(OPEN, SlotSet::ALL),
            unchecked: Gap::NONE,
            able: SlotSet::ALL,
            being_written: None,
            now: Duration::from_secs(100),
            without_log: Vec::new(),
            busy: true,
            has_bucket: false,
        }
    }

    impl Scene {
        fn next(&mut self) -> Option<RepairJob> {
            let (unchecked, able, being_written, now) =
                (self.unchecked, self.able, self.being_written.as_ref(), self.now);
            let (history, writer) = (self.history.entries(), &self.writer);
            if self.busy {
                self.scheduler.active_at = Some(now);
            }
            let (with_space, has_bucket) = (able, self.has_bucket);
            let inputs = RepairInputs { history, writer, unchecked, able, with_space, has_bucket, being_written, now };
            self.scheduler.next(&inputs, &mut self.without_log)
        }

        /// The reason of the next job, and its part.
        fn next_part(&mut self) -> Option<(RepairReason, Gap)> {
            self.next().map(|u| (u.why, Gap { from: u.part.from, to: u.part.to }))
        }
    }

    fn set(slots: &[u8]) -> SlotSet {
        slots.iter().map(|s| Slot(*s)).collect()
    }

    #[test]
    fn a_part_lies_within_a_frame_and_holds_log() {
        let history = scene().history;
        for (from, to, want) in [
            (0, MIB, Some((BEGIN.0, MIB))),
            (0, u64::MAX, Some((BEGIN.0, MIB))),
            (MIB + 7, 2 * MIB, Some((MIB, 2 * MIB))),
            // The part starts at the frame, because a group does, and ends at `to`.
            (3 * MIB + 7, 3 * MIB + 9, Some((3 * MIB, 3 * MIB + 9))),
            (5 * MIB, u64::MAX, Some((5 * MIB, 6 * MIB))),
            // There is no log between the epochs.
            (END.0, OPEN.0, None),
            (6 * MIB, u64::MAX, Some((OPEN.0, OPEN.0 + MIB))),
            (OPEN.0 + 1, OPEN.0 + 1, None),
        ] {
            let part = part_at(history.entries(), Lsn(from), Lsn(to), 1);
            assert_eq!(part.as_ref().map(|p| (p.from.0, p.to.0)), want, "{from} to {to}");
            assert!(part.is_none_or(|p| p.entries.len() == 1));
        }
    }

    #[test]
    fn a_part_names_all_epochs_that_have_addresses_in_it() {
        let entry = |epoch, begin, end| EpochEntry { epoch, begin: Lsn(begin), end: Lsn(end) };
        let entries = vec![
            entry(1, 4096, 9000),
            // Two epochs without a record. No writer leaves one like the second, which shares its start with the next
            // epoch.
            entry(2, 20_000, 20_000),
            entry(3, 40_000, 40_000),
            entry(4, 40_000, 2 * MIB),
            entry(5, 2 * MIB, 2 * MIB + 5),
            entry(6, 3 * MIB, u64::MAX),
        ];
        let history = EpochHistory::from_entries(entries).unwrap();
        let part = |from, to, frames| {
            let part = part_at(history.entries(), Lsn(from), Lsn(to), frames)?;
            Some((part.from.0, part.to.0, part.entries.iter().map(|e| e.epoch).collect::<Vec<_>>()))
        };
        for (from, to, frames, want) in [
            (0, u64::MAX, 1, Some((4096, MIB, vec![1, 2, 3, 4]))),
            (9000, u64::MAX, 1, Some((40_000, MIB, vec![4]))),
            (9000, 40_000, 1, None),
            (MIB, 2 * MIB, 2, Some((MIB, 2 * MIB, vec![4]))),
            (MIB, u64::MAX, 2, Some((MIB, 3 * MIB, vec![4, 5]))),
            (MIB, u64::MAX, 3, Some((MIB, 4 * MIB, vec![4, 5, 6]))),
        ] {
            assert_eq!(part(from, to, frames), want, "{from} to {to}");
        }
    }

    #[test]
    fn only_addresses_of_epochs_count_as_bytes_of_the_log() {
        let history = scene().history;
        let first = END - BEGIN;
        for (from, to, bytes) in [
            (0, MIB, MIB - BEGIN.0),
            (MIB, 2 * MIB, MIB),
            (0, OPEN.0, first),
            (END.0, OPEN.0, 0),
            (2 * MIB, OPEN.0 + 7, END.0 - 2 * MIB + 7),
        ] {
            assert_eq!(bytes_in(history.entries(), Lsn(from), Lsn(to)), bytes, "{from} to {to}");
        }
        for (bytes, at) in [(0, BEGIN), (7, BEGIN + 7), (first, END), (first + 1, OPEN + 1), (first + MIB, OPEN + MIB)]
        {
            assert_eq!(address_of(history.entries(), bytes), at, "{bytes}");
        }
    }

    #[test]
    fn bad_copies_come_first_then_unchecked_stretches_then_gaps_then_the_scrub() {
        let mut s = scene();
        s.scheduler.scrub_now(OPEN, 1);
        s.writer.mark_possible_gap(Slot(3), gap(2 * MIB, 3 * MIB));
        s.unchecked = gap(MIB, 2 * MIB);
        s.scheduler.report_bad_copy(Lsn(4 * MIB + 5));
        assert!(s.scheduler.has_bad_copies());
        assert_eq!(s.next_part(), Some((RepairReason::BadCopy, gap(4 * MIB, 5 * MIB))));
        assert!(!s.scheduler.has_bad_copies());
        assert_eq!(s.next_part(), Some((RepairReason::Check, gap(MIB, 2 * MIB))));
        s.unchecked = Gap::NONE;
        assert_eq!(s.next_part(), Some((RepairReason::Gap, gap(2 * MIB, 3 * MIB))));
        s.writer.repaired(Slot(3), gap(2 * MIB, 3 * MIB));
        assert_eq!(s.next_part(), Some((RepairReason::Scrub, gap(BEGIN.0, MIB))));
        // Reported bad copies are repaired even while repair is paused, but not without an able slot.
        s.scheduler.paused = true;
        assert_eq!(s.next_part(), None);
        s.scheduler.report_bad_copy(Lsn(5));
        s.able = SlotSet::NONE;
        assert_eq!(s.next_part(), None);
        s.able = SlotSet::ALL;
        assert_eq!(s.next_part(), Some((RepairReason::BadCopy, gap(BEGIN.0, MIB))));
    }

    #[test]
    fn each_frame_is_reported_once_and_their_number_is_bounded() {
        let mut s = scene();
        for _ in 0..2 {
            (0..BAD_COPIES_MAX as u64 + 5).for_each(|n| s.scheduler.report_bad_copy(Lsn(n * MIB + n)));
        }
        assert_eq!(s.scheduler.bad_copies.len(), BAD_COPIES_MAX);
        // Frames without log are skipped.
        let repaired: Vec<_> = std::iter::from_fn(|| s.next_part()).collect();
        assert_eq!(repaired.len(), 6, "{repaired:?}");
        assert!(!s.scheduler.has_bad_copies());
    }

    #[test]
    fn the_lowest_gap_is_repaired_on_all_slots_that_lack_it_from_one_source() {
        let mut s = scene();
        s.writer.mark_possible_gap(Slot(1), gap(2 * MIB, 4 * MIB));
        s.writer.mark_possible_gap(Slot(4), gap(MIB + 1, 3 * MIB));
        let job = s.next().unwrap();
        assert_eq!((job.part.from, job.targets, job.stretch), (Lsn(MIB), set(&[4]), gap(MIB + 1, 2 * MIB)));
        // The sources 0, 2, 3 and 5 take turns every eight frames.
        assert_eq!(job.read, set(&[4, 0]));
        s.being_written = Some(job);
        let job = s.next().unwrap();
        assert_eq!((job.part.from, job.targets, job.read), (Lsn(2 * MIB), set(&[1, 4]), set(&[0, 1, 4])));
        // If every able slot has a gap, all are read.
        (s.being_written, s.able) = (None, set(&[1, 4]));
        assert_eq!(s.next().map(|u| u.read), Some(set(&[1, 4])));
        s.able = set(&[0, 2, 3, 5]);
        assert!(s.next().is_none(), "the slots that lack it are not able");
    }

    #[test]
    fn a_gap_in_hand_is_skipped_and_a_lower_one_is_not() {
        let mut s = scene();
        s.writer.mark_possible_gap(Slot(1), gap(2 * MIB, 3 * MIB));
        let job = s.next().unwrap();
        assert!(job.counts(Slot(1)) && !job.counts(Slot(0)), "only slot 1 has the gap");
        s.being_written = Some(job);
        assert!(s.next().is_none());
        s.writer.mark_possible_gap(Slot(4), gap(MIB, 2 * MIB));
        assert_eq!(s.next_part(), Some((RepairReason::Gap, gap(MIB, 2 * MIB))));
        // A part that is in hand for a gap is still compared for another reason.
        s.unchecked = gap(2 * MIB, 3 * MIB);
        assert_eq!(s.next_part(), Some((RepairReason::Check, gap(2 * MIB, 3 * MIB))));
        // Two slots lack parts of one frame: the stretch is that of the first slot.
        let mut s = scene();
        s.writer.mark_possible_gap(Slot(1), gap(2 * MIB + 9, 3 * MIB));
        s.writer.mark_possible_gap(Slot(4), gap(2 * MIB + 5, 3 * MIB));
        let job = s.next().unwrap();
        assert_eq!((job.stretch, job.targets), (gap(2 * MIB + 9, 3 * MIB), set(&[1, 4])));
        // The rest of this gap holds no log, but its first part is in hand, so the gap is not reported as empty.
        let mut s = scene();
        s.writer.mark_possible_gap(Slot(1), Gap { from: Lsn(5 * MIB), to: OPEN });
        s.being_written = s.next();
        assert!(s.next().is_none() && s.without_log.is_empty());
    }

    #[test]
    fn slots_without_a_gap_take_turns_as_the_source() {
        let mut s = scene();
        s.writer = QuorumState::new(OPEN + 20 * MIB, SlotSet::ALL);
        s.writer.mark_possible_gap(Slot(5), Gap { from: OPEN + 8 * MIB, to: OPEN + 9 * MIB });
        // The tenth stretch of eight frames has the fifth of five sources.
        assert_eq!(s.next().map(|u| (u.read, u.keep)), Some((set(&[4, 5]), set(&[4]))));
    }

    #[test]
    fn a_gap_of_all_slots_is_surveyed_in_several_frames_only_beside_a_bucket() {
        for (has_bucket, to, keep) in [(false, 2 * MIB, SlotSet::ALL), (true, 5 * MIB, SlotSet::NONE)] {
            let mut s = Scene { busy: false, has_bucket, ..scene() };
            Slot::ALL.into_iter().for_each(|slot| s.writer.mark_possible_gap(slot, gap(MIB, 5 * MIB)));
            let job = s.next().unwrap();
            assert_eq!((job.part.to.0, job.read, job.keep), (to, SlotSet::ALL, keep));
        }
    }

    #[test]
    fn without_commits_several_frames_are_surveyed_and_read_in_full_only_if_needed() {
        let mut s = scene();
        let survey = |s: &mut Scene, from, to| {
            s.unchecked = gap(from, to);
            s.next().map(|u| (u.part.to.0 / MIB, u.is_survey()))
        };
        assert_eq!(survey(&mut s, MIB, 4 * MIB), Some((2, true)), "commits are made");
        s.busy = false;
        s.now += ACTIVE_AFTER_COMMIT;
        assert_eq!(survey(&mut s, MIB, 4 * MIB), Some((4, true)));
        assert_eq!(survey(&mut s, 0, OPEN.0), Some((IDLE_FRAMES, true)));
        s.unchecked = gap(MIB, 3 * MIB);
        let job = s.next().unwrap();
        assert_eq!((job.keep, job.read, job.counts(Slot(0))), (SlotSet::NONE, SlotSet::ALL, true));
        s.scheduler.reread_in_full(&job);
        assert_eq!(survey(&mut s, MIB, 3 * MIB), Some((2, false)));
        assert_eq!(survey(&mut s, 2 * MIB, 3 * MIB), Some((3, false)));
        assert_eq!(survey(&mut s, 3 * MIB, 5 * MIB), Some((5, true)), "behind the stretch to read in full");
        assert_eq!(survey(&mut s, 0, 3 * MIB), Some((3, true)), "before that stretch");
        // With unrepairable frames a job has one frame, so that it skips no others.
        s.scheduler.mark_unrepairable(&job.part, SlotSet::ALL);
        assert_eq!(survey(&mut s, 3 * MIB, 5 * MIB), Some((4, true)));
        s.unchecked = Gap::NONE;
        s.scheduler.scrub_now(OPEN, 1);
        let job = s.next().unwrap();
        assert!(job.is_survey() && !job.counts(Slot(0)), "a scrub ends no gap");
    }

    #[test]
    fn a_gap_without_log_is_reported_as_such() {
        let mut s = scene();
        s.writer.mark_possible_gap(Slot(2), Gap { from: END, to: OPEN });
        assert!(s.next().is_none());
        assert_eq!(s.without_log, [(Slot(2), Gap { from: END, to: OPEN })]);
        // A gap that reaches above VDL may still get log.
        let mut s = scene();
        s.writer.mark_possible_gap(Slot(2), Gap { from: END, to: OPEN + MIB });
        assert!(s.next().is_none() && s.without_log.is_empty());
    }

    #[test]
    fn an_unrepairable_frame_waits_for_another_slot() {
        let mut s = scene();
        s.able = set(&[0, 1, 2]);
        s.writer.mark_possible_gap(Slot(1), gap(MIB, 3 * MIB));
        let job = s.next().unwrap();
        s.scheduler.mark_unrepairable(&job.part, s.able);
        assert_eq!(
            s.next_part(),
            Some((RepairReason::Gap, gap(2 * MIB, 3 * MIB))),
            "the next frame is repaired all the same"
        );
        s.writer.repaired(Slot(1), gap(2 * MIB, 3 * MIB));
        assert_eq!((s.next_part(), s.scheduler.unrepairable()), (None, 1));
        s.able = set(&[0, 1]);
        assert_eq!(s.next_part(), None, "no other slot is able");
        s.able = set(&[0, 1, 5]);
        assert_eq!(s.next_part(), Some((RepairReason::Gap, gap(MIB, 2 * MIB))));
        s.able = set(&[0, 1, 2]);
        s.scheduler.retry_unrepairable();
        assert_eq!(s.next_part(), Some((RepairReason::Gap, gap(MIB, 2 * MIB))));
        for n in 0..UNREPAIRABLE_MAX as u64 + 5 {
            s.scheduler
                .mark_unrepairable(&LogPart { from: Lsn(n * MIB), to: Lsn((n + 1) * MIB), entries: [].into() }, s.able);
        }
        assert_eq!(s.scheduler.unrepairable(), UNREPAIRABLE_MAX);
    }

    #[test]
    fn a_slots_limit_is_its_cursor() {
        let mut s = scene();
        s.writer.mark_unavailable(Slot(3), Away::Error);
        s.scheduler.report_bad_copy(Lsn(5));
        let want = Slot::ALL.map(|slot| if slot == Slot(3) { Lsn::NONE } else { OPEN });
        assert_eq!(s.next().map(|u| u.limits), Some(want));
    }

    #[test]
    fn a_rebuild_takes_half_of_the_time_while_only_four_copies_are_complete() {
        for (slots, pause) in [(&[2][..], 60), (&[2, 3], 20)] {
            let mut s = scene();
            set(slots).iter().for_each(|slot| s.writer.mark_possible_gap(slot, gap(MIB, 3 * MIB)));
            let job = s.next().unwrap();
            s.now += Duration::from_millis(20);
            s.scheduler.ended(&job, s.now);
            assert_eq!(s.scheduler.due(s.now), Some(s.now + Duration::from_millis(pause)));
        }
    }

    #[test]
    fn during_commits_repair_keeps_to_its_share_of_the_time() {
        let mut s = scene();
        let ms = Duration::from_millis;
        s.scheduler.saw_tail(OPEN, s.now);
        assert!(!s.scheduler.yields_to_commits(s.now), "the first tail that is seen does not show a commit");
        s.scheduler.saw_tail(OPEN + 1, s.now);
        s.scheduler.scrub_now(OPEN, 1);
        let job = s.next().unwrap();
        s.now += ms(20);
        s.scheduler.ended(&job, s.now);
        // The share is a quarter: 20 ms of work, then a pause of 60 ms.
        assert_eq!((s.scheduler.due(s.now), s.next_part()), (Some(s.now + ms(60)), None));
        s.now += ms(60);
        assert_eq!(s.next_part(), Some((RepairReason::Scrub, gap(MIB, 2 * MIB))));
        // No commits are made any more, so there is no pause.
        let job = s.next().unwrap();
        s.now += ms(500);
        s.scheduler.ended(&job, s.now);
        assert_eq!(s.scheduler.due(s.now), None);
        // The pause is bounded, however long a job took.
        s.scheduler.saw_tail(OPEN + 2, s.now);
        s.scheduler.ended(&RepairJob { begun: Duration::ZERO, ..job }, s.now);
        assert_eq!(s.scheduler.due(s.now), Some(s.now + PAUSE_MAX));
    }

    #[test]
    fn repair_limits_itself_for_a_while_after_the_tail_moved() {
        let mut s = scene();
        s.scheduler.scrub_now(OPEN, 1);
        let job = s.next().unwrap();
        s.scheduler.saw_tail(OPEN, s.now);
        let moved = s.now + ACTIVE_AFTER_COMMIT;
        s.scheduler.saw_tail(OPEN + 1, moved);
        // The same tail again, or a lower one that is reported late, changes nothing.
        s.scheduler.saw_tail(OPEN + 1, moved + ACTIVE_AFTER_COMMIT / 2);
        s.scheduler.saw_tail(OPEN, moved + ACTIVE_AFTER_COMMIT / 2);
        for (now, yields_to_commits) in [
            (moved, true),
            (moved + ACTIVE_AFTER_COMMIT - Duration::from_nanos(1), true),
            (moved + ACTIVE_AFTER_COMMIT, false),
        ] {
            assert_eq!(s.scheduler.yields_to_commits(now), yields_to_commits, "{now:?}");
            s.scheduler.ended(&job, now);
            assert_eq!(s.scheduler.due(now).is_some(), yields_to_commits, "{now:?}");
        }
    }

    #[test]
    fn a_scrub_reads_each_frame_once_and_ends() {
        let mut s = scene();
        s.scheduler.scrub_now(OPEN, 7);
        let mut read = Vec::new();
        while let Some(job) = s.next() {
            read.push(job.part.from.0 / MIB);
            assert_eq!((job.targets, job.read), (SlotSet::ALL, SlotSet::ALL));
            // While one job is in hand the next part is read.
            s.being_written = Some(job.clone());
            if let Some(next) = s.next() {
                assert_eq!(next.part.from, job.part.to);
            }
            s.being_written = None;
            s.scheduler.ended(&job, s.now);
        }
        assert_eq!(read, [0, 1, 2, 3, 4, 5]);
        assert_eq!((s.scheduler.rounds, s.scheduler.is_urgent(), s.scheduler.mark), (1, false, ScrubMark::default()));
        assert!(!s.scheduler.is_scrubbing());
    }

    #[test]
    fn a_requested_scrub_starts_where_the_last_one_stopped_and_reads_everything() {
        let mut s = scene();
        s.scheduler.mark = ScrubMark { at: Lsn(2 * MIB), begun_us: 3 };
        s.scheduler.scrub_now(OPEN, 7);
        assert_eq!(s.scheduler.scrub_left(), [Gap { from: Lsn(2 * MIB), to: OPEN }, gap(0, 2 * MIB)]);
        let mut read = Vec::new();
        while let Some(job) = s.next() {
            assert_eq!(s.scheduler.rounds, 0);
            read.push((job.part.from.0 / MIB, s.scheduler.mark.begun_us));
            s.scheduler.ended(&job, s.now);
        }
        assert_eq!(read, [(2, 3), (3, 3), (4, 3), (5, 3), (0, 4), (1, 4)]);
        assert_eq!((s.scheduler.rounds, s.scheduler.mark), (1, ScrubMark::default()));
    }

    #[test]
    fn a_scrub_ends_after_its_last_job() {
        let mut s = scene();
        s.writer.mark_possible_gap(Slot(1), gap(2 * MIB, 3 * MIB));
        s.being_written = s.next();
        s.scheduler.scrub_now(Lsn(MIB), 7);
        assert!(s.scheduler.is_urgent());
        // The job for the gap began before the scrub, and is not part of it.
        let job = s.next().unwrap();
        assert_eq!((job.why, job.stretch), (RepairReason::Scrub, gap(0, MIB)));
        assert_eq!(s.scheduler.scrub_left()[0], gap(0, MIB));
        s.writer.repaired(Slot(1), gap(2 * MIB, 3 * MIB));
        s.being_written = Some(job.clone());
        assert!(s.next().is_none());
        assert_eq!((s.scheduler.rounds, s.scheduler.is_urgent()), (0, true), "its last job is in hand");
        s.being_written = None;
        // A job with another reason does not move the scrub on.
        s.scheduler.ended(&RepairJob { why: RepairReason::Check, ..job.clone() }, s.now);
        assert_eq!(s.scheduler.scrub_left()[0], gap(0, MIB));
        s.scheduler.ended(&job, s.now);
        assert_eq!(s.scheduler.scrub_left()[0], gap(MIB, MIB));
        assert!(s.next().is_none());
        assert_eq!((s.scheduler.rounds, s.scheduler.is_urgent()), (1, false));
    }

    #[test]
    fn a_new_scrub_reads_again_what_was_read_before_its_request() {
        let mut s = scene();
        s.scheduler.scrub_now(OPEN, 7);
        let job = s.next().unwrap();
        s.scheduler.scrub_now(OPEN, 8);
        s.being_written = Some(job.clone());
        assert!(s.next().is_none(), "the job of the earlier scrub is in hand");
        s.being_written = None;
        s.scheduler.ended(&job, s.now);
        assert_eq!(s.next().map(|u| u.part.from), Some(job.part.from));
    }

    #[test]
    fn a_short_log_is_scrubbed_once_at_the_end_of_each_period() {
        let mut s = scene();
        let (hour, us) = (Duration::from_secs(3600), 3_600_000_000);
        // The log is shorter than a burst.
        assert_eq!(s.scheduler.pace(s.history.entries(), OPEN, us, hour), hour);
        assert_eq!(s.next_part(), None);
        assert_eq!(s.scheduler.pace(s.history.entries(), OPEN, 2 * us - 1, hour), Duration::from_micros(1));
        assert_eq!(s.scheduler.pace(s.history.entries(), OPEN, 2 * us, hour), Duration::ZERO);
        assert_eq!(s.next_part(), Some((RepairReason::Scrub, gap(BEGIN.0, MIB))));
        // If the clock went back the period starts again.
        let mut s = scene();
        s.scheduler.mark.begun_us = 5 * us;
        assert_eq!(s.scheduler.pace(s.history.entries(), OPEN, us, hour), hour);
        assert_eq!(s.scheduler.pace(s.history.entries(), OPEN, 2 * us, hour), Duration::ZERO);
    }

    #[test]
    fn a_long_log_is_scrubbed_in_bursts() {
        let mut s = scene();
        let (hour, us) = (Duration::from_secs(3600), 3_600_000_000);
        // The log has four bursts, one for each quarter of the period.
        let to = OPEN + (4 * BURST - (END - BEGIN));
        s.writer = QuorumState::new(to, SlotSet::ALL);
        assert_eq!(s.scheduler.pace(s.history.entries(), to, us, hour), hour / 4);
        assert_eq!(s.scheduler.pace(s.history.entries(), to, us + us / 4, hour), Duration::ZERO);
        let burst = address_of(s.history.entries(), BURST).ceil(MIB);
        assert_eq!(s.scheduler.scrub.map(|r| (r.to, r.burst, r.urgent)), Some((to, burst, false)));
        // No other burst begins before this one is read, however late it is.
        s.scheduler.mark.at = Lsn(burst.0 - MIB);
        assert_eq!(s.scheduler.pace(s.history.entries(), to, 9 * us, hour), PAUSE_MAX);
        assert_eq!(s.next_part(), Some((RepairReason::Scrub, Gap { from: Lsn(burst.0 - MIB), to: burst })));
        s.scheduler.mark.at = burst;
        assert_eq!((s.next_part(), s.scheduler.rounds), (None, 0));
        // The next burst is due according to the bytes read, which end at a frame boundary.
        let due = s.scheduler.pace(s.history.entries(), to, us + us / 4, hour);
        assert!(due > hour / 4 && due < hour / 4 + hour / 200, "{due:?}");
        // A requested scrub does not wait for its pace.
        s.scheduler.scrub_now(to, 2 * us);
        s.scheduler.mark.at = to;
        assert_eq!(s.scheduler.pace(s.history.entries(), to, 9 * us, hour), PAUSE_MAX);
    }
}
