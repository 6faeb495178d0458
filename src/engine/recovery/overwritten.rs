//! Recognizes a volume over which another program has put a whole copy of it (I100, see the protocol page).
//!
//! `tar`, `cp` and `rsync` replace the files that the copy has, and leave the others. The segments then hold the copy's
//! log, beside superblocks of later epochs whose log is gone. Those superblocks are ignored, and the next writer sets
//! them aside. If the log has moved on to other segments, it may be whole. The file `last-segment` then shows which of
//! the two states was put there last (I103).

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet, format};
use crate::engine::checkpoint::freed::FreedRanges;
use crate::engine::checkpoint::manifest::Manifest;
use crate::engine::disk::{Fleet, SlotDir};
use crate::engine::format::file_name::FileName;
use crate::engine::format::stripe::STRIPE;
use crate::engine::format::superblock::{Geometry, Superblock};
use crate::engine::format::{group, record, sealed};
use crate::engine::quorum::epochs::{EpochEntry, EpochHistory, reach};
use crate::engine::quorum::vote::Join;
use crate::engine::quorum::{READ_QUORUM, WRITE_QUORUM};
use crate::engine::recovery::scan::read_tails;
use crate::engine::slot::cold::stripe_forms;
use crate::engine::slot::missing::verified_end;
use crate::engine::slot::slot_files::{SlotFiles, read_files};
use crate::health::Gap;
use std::ops::RangeInclusive;

/// The number of groups at the end of a segment's log that are looked for, besides the first one and the manifest.
const GROUPS_PROBED: usize = 4;
/// The number of segments that are examined below the one in which the copy's log ends.
const SEGMENTS_PROBED: usize = 2;

/// The epochs whose files are left over beside a copy's. None unless the volume was overwritten by a copy.
pub fn find<F: Fleet>(fleet: &F, files: [Option<&SlotFiles>; SLOTS]) -> Option<RangeInclusive<u64>> {
    seeded_bug!(LeftoversWin: return None);
    // A slot that does not answer may have the log that the others lack.
    let slots: Vec<&SlotFiles> = files.into_iter().collect::<Option<_>>()?;
    let mut decisions: Vec<&Superblock> = slots.iter().flat_map(|files| &files.superblocks).collect();
    decisions.sort_by_key(|s| std::cmp::Reverse((s.number, s.proven_end(), s.manifest)));
    decisions.dedup_by_key(|s| s.number);
    let is_newest = |number| slots.iter().any(|files| files.newest().is_some_and(|s| s.number == number));
    for (i, later) in decisions.iter().enumerate().filter(|(_, s)| is_newest(s.number)) {
        if let Some(copy) = overwriter(fleet, &slots, later, &decisions[i + 1..], true) {
            return are_unchanged(fleet, &slots).then_some(copy + 1..=later.number);
        }
        // An opener that wrote no log may have died before it had set the files of an overwritten epoch aside.
        if later.proven_end() > later.history.last().begin {
            return None;
        }
    }
    None
}

/// Whether another program has mixed the files of two states on all slots that hold the volume, and these are at least
/// three. Unless [`find`] recognizes a whole copy there, it is unknown which state is meant.
pub fn is_mixture(files: [Option<&SlotFiles>; SLOTS]) -> bool {
    seeded_bug!(LastSegmentIgnored: return false);
    let is_mixed = |files: &&SlotFiles| {
        let is_behind = |s: &Superblock| s.format >= 6 && files.last_segment.is_some_and(|n| n < s.last_segment());
        // A state of an older format has no `last-segment`, so either may have come last. A writer would have erased
        // its superblocks before it logged anything (I65).
        let is_far_from_older_format = |s: &Superblock| {
            let is_far = |old: &Superblock| old.format < 6 && old.last_segment() < s.last_segment();
            s.format >= 6 && s.proven_end() > s.history.last().begin && files.superblocks.iter().any(is_far)
        };
        files.newest().is_some_and(is_behind) || files.superblocks.iter().any(is_far_from_older_format)
    };
    let slots = Vec::from_iter(files.into_iter().flatten().filter(|files| files.newest().is_some()));
    slots.len() >= READ_QUORUM && slots.iter().all(is_mixed)
}

/// The number of the newest of the `earlier` decisions whose files have overwritten the log of `later`. Without
/// `needs_witnesses`, it is enough that this log is gone.
fn overwriter<F: Fleet>(
    fleet: &F,
    slots: &[&SlotFiles],
    later: &Superblock,
    earlier: &[&Superblock],
    needs_witnesses: bool,
) -> Option<u64> {
    // The slots of a standby or an unfinished clone get their log after their superblocks.
    if later.is_standby() || later.unfinished {
        return None;
    }
    let is_on_all = |number| slots.iter().all(|files| files.superblocks.iter().any(|s| s.number <= number));
    let mut later_log = None;
    for (i, copy) in earlier.iter().enumerate().filter(|(_, copy)| is_on_all(copy.number)) {
        let Some(copy) = DecidedLog::read(fleet, copy).filter(|copy| copy.has_manifest) else { continue };
        if later_log.is_none() {
            later_log = DecidedLog::read(fleet, later);
        }
        // A decision that is overwritten itself can look whole, if its last log lies in a later segment.
        if (LogComparison { fleet, slots, later: later_log.as_ref()?, copy: &copy, needs_witnesses }).is_overwritten()
            && overwriter(fleet, slots, copy.superblock, &earlier[i + 1..], false).is_none()
        {
            return Some(copy.superblock.number);
        }
    }
    None
}

/// Whether the superblocks are still the same. Otherwise a running writer may have freed the log that was looked for.
fn are_unchanged<F: Fleet>(fleet: &F, before: &[&SlotFiles]) -> bool {
    let now = fleet.each(SlotSet::ALL, |_, dir| read_files(dir));
    now.iter().zip(before).all(|(now, before)| matches!(now, Some(Ok(now)) if now.superblocks == before.superblocks))
}

/// Whether `superblock` proves log that is not part of the volume with this geometry and history. `epochs_listed` is the
/// maximum number of epochs in a manifest.
pub fn is_left_over(
    superblock: &Superblock,
    geometry: &Geometry,
    history: &EpochHistory,
    epochs_listed: usize,
) -> bool {
    let end = superblock.proven_end();
    let is_discarded = |entry: &EpochEntry| {
        let is_known =
            entry.epoch >= history.entries()[0].epoch && !history.may_have_forgotten(entry.epoch, epochs_listed);
        // The end of a closed epoch may be the mere proposal of an opener that died.
        let proven = if entry.end == Lsn::MAX { end } else { entry.begin };
        is_known && entry.end.min(end) > entry.begin && !history.includes(entry.epoch, proven)
    };
    superblock.geometry.volume != geometry.volume
        || !superblock.is_standby() && superblock.history.entries().iter().any(is_discarded)
}

/// The log that one decision describes.
struct DecidedLog<'a> {
    superblock: &'a Superblock,
    /// Includes the older epochs that only the manifest lists.
    history: EpochHistory,
    freed: FreedRanges,
    /// False if no slot has the manifest. Any log below its redo point may then have been freed.
    has_manifest: bool,
}

impl<'a> DecidedLog<'a> {
    /// None if a slot does not answer.
    fn read<F: Fleet>(fleet: &F, superblock: &'a Superblock) -> Option<DecidedLog<'a>> {
        let history = superblock.history.clone();
        let has_manifest = superblock.manifest.is_none();
        let mut log = DecidedLog { superblock, history, freed: FreedRanges::default(), has_manifest };
        let Some(place) = log.manifest() else { return Some(log) };
        let geometry = superblock.geometry;
        for slot in Slot::ALL {
            if let Some(manifest) = ask(fleet, slot, move |dir| read_manifest(dir, place, &geometry))? {
                log.history.extend_back(&manifest.history);
                (log.freed, log.has_manifest) = (manifest.freed, true);
                break;
            }
        }
        Some(log)
    }

    fn manifest(&self) -> Option<LogSample> {
        let at = self.superblock.manifest;
        self.history.at(at).map(|entry| LogSample { at, epoch: entry.epoch })
    }

    /// The log that was durable and is not freed.
    fn kept(&self) -> impl DoubleEndedIterator<Item = EpochEntry> {
        let end = self.superblock.proven_end();
        let kept = self.freed.kept(&self.history).into_iter().map(move |e| EpochEntry { end: e.end.min(end), ..e });
        kept.filter(|e| e.begin < e.end)
    }

    /// The place of the first group of the decision's own epoch. Its writer may have died before it wrote one.
    fn first_group(&self) -> LogSample {
        LogSample { at: self.history.last().begin, epoch: self.superblock.number }
    }
}

/// An address at which a group or a manifest of an epoch begins.
#[derive(Clone, Copy, PartialEq, Eq)]
struct LogSample {
    at: Lsn,
    epoch: u64,
}

/// The groups of a range of log whose addresses are known without reading it, from the last to the first.
fn groups_back(entry: EpochEntry) -> impl Iterator<Item = LogSample> {
    let frames = (entry.begin.0 / format::FRAME..entry.end.0.div_ceil(format::FRAME)).rev();
    frames.map(move |frame| LogSample { at: Lsn(frame * format::FRAME).max(entry.begin), epoch: entry.epoch })
}

/// What the slots have at the address of a sample. Of different answers, the last in this list counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum SampleState {
    /// The segment ends before the address, or holds zeros or the copy's own log there.
    Gone,
    /// The segment is missing, unreadable or damaged, which no copying explains.
    Damaged,
    /// A fragment or a tail file has the sample, so the segment need not.
    Elsewhere,
    Present,
}

/// Compares the slots' log with a later decision, and with an earlier one that may be a copy's.
struct LogComparison<'a, F> {
    fleet: &'a F,
    slots: &'a [&'a SlotFiles],
    later: &'a DecidedLog<'a>,
    copy: &'a DecidedLog<'a>,
    needs_witnesses: bool,
}

impl<F: Fleet> LogComparison<'_, F> {
    fn is_overwritten(&self) -> bool {
        let LogComparison { later, copy, .. } = *self;
        let pg_size = later.superblock.geometry.pg_size;
        if pg_size != copy.superblock.geometry.pg_size {
            return false;
        }
        let own: Vec<EpochEntry> = later.kept().filter(|entry| !self.is_shared(entry.epoch)).collect();
        let is_shared = |m: &LogSample| self.is_shared(m.epoch) && m.at <= copy.superblock.manifest;
        let manifest = later.manifest().filter(|manifest| !is_shared(manifest));
        let is_gone = if self.is_last_segment_the_copys() {
            true
        } else if own.is_empty() && manifest.is_none() {
            self.has_lost_to_other_branch()
        } else {
            self.segments(&own, manifest).into_iter().any(|begin| self.is_gone(begin..begin + pg_size, &own, manifest))
        };
        let last = || copy.kept().next_back().and_then(|entry| groups_back(entry).next());
        is_gone && last().is_none_or(|last| self.probe(copy, last) >= SampleState::Elsewhere)
    }

    /// Whether every slot's `last-segment` contradicts the later decision, and fits the copy. A slot raises that file
    /// before it writes a superblock and never lowers it, so only another program brings this about.
    fn is_last_segment_the_copys(&self) -> bool {
        seeded_bug!(LastSegmentIgnored: return false);
        let (later, copy) = (self.later.superblock, self.copy.superblock);
        let recorded: Option<Vec<u64>> = self.slots.iter().map(|files| files.last_segment).collect();
        // Earlier releases do not maintain the file.
        let Some(recorded) = recorded.filter(|_| later.format >= 6) else { return false };
        let highest = recorded.iter().max();
        seeded_bug!(LowestSegmentCounts: highest = recorded.iter().min());
        let is_behind = highest.is_some_and(|highest| (copy.last_segment()..later.last_segment()).contains(highest));
        // An opener that died before it wrote any log may have proposed to begin beyond its successor's log.
        let is_ahead = copy.last_segment() > later.last_segment() && copy.proven_end() > copy.history.last().begin;
        is_behind || is_ahead && recorded.iter().all(|number| *number == copy.last_segment())
    }

    /// Whether an epoch of the later decision's history is in the copy's too.
    fn is_shared(&self, epoch: u64) -> bool {
        let history = &self.copy.history;
        self.is_same_volume() && (history.contains_epoch(epoch) || epoch < history.entries()[0].epoch)
    }

    fn is_same_volume(&self) -> bool {
        self.later.superblock.geometry.volume == self.copy.superblock.geometry.volume
    }

    /// The start addresses of the segments in which the copy's files may have replaced the later decision's `own` log.
    fn segments(&self, own: &[EpochEntry], manifest: Option<LogSample>) -> Vec<Lsn> {
        let LogComparison { later, copy, .. } = *self;
        let pg_size = later.superblock.geometry.pg_size;
        // If the copy was not closed cleanly, the later history knows better where its log ends.
        let closed = later.history.entries().iter().find(|e| e.epoch == copy.superblock.number && e.end != Lsn::MAX);
        let closed = closed.filter(|_| self.is_same_volume()).map_or(Lsn::NONE, |entry| entry.end);
        let end = copy.superblock.proven_end();
        let last = end.floor(pg_size);
        let limit = reach(end.max(closed));
        let has_own = |begin: &Lsn| {
            let range = *begin..*begin + pg_size;
            own.iter().any(|e| e.begin < range.end && range.start < e.end)
                || manifest.is_some_and(|m| range.contains(&m.at))
        };
        let below = (0..last.0 / pg_size).rev().take(SEGMENTS_PROBED).map(|pg| Lsn(pg * pg_size)).filter(has_own);
        let starts = own.iter().filter(|e| e.end > last).map(|e| e.begin.max(last)).chain(manifest.map(|m| m.at));
        let first = starts.filter(|at| *at >= last).min().map(|at| at.floor(pg_size)).filter(|begin| *begin <= limit);
        first.into_iter().chain(below).collect()
    }

    /// Whether nothing of the later decision's `own` log is left in a segment, although the slots had it.
    fn is_gone(&self, segment: std::ops::Range<Lsn>, own: &[EpochEntry], manifest: Option<LogSample>) -> bool {
        let later = self.later;
        let clip = |e: &EpochEntry| EpochEntry { begin: e.begin.max(segment.start), end: e.end.min(segment.end), ..*e };
        let parts: Vec<EpochEntry> = own.iter().map(clip).filter(|e| e.begin < e.end).collect();
        let first = parts.first().map(|e| LogSample { at: e.begin, epoch: e.epoch });
        let last = parts.iter().rev().copied().flat_map(groups_back).take(GROUPS_PROBED);
        let others = manifest.into_iter().chain([later.first_group()]).filter(|sample| segment.contains(&sample.at));
        let needed_from = if later.has_manifest { Lsn::NONE } else { later.superblock.redo };
        let mut is_proven = false;
        for sample in first.into_iter().chain(last).chain(others) {
            match self.probe(later, sample) {
                SampleState::Gone => {
                    is_proven |= sample.at >= needed_from && (!self.needs_witnesses || self.had(sample.at))
                }
                SampleState::Elsewhere => (),
                SampleState::Damaged | SampleState::Present => return false,
            }
        }
        is_proven
    }

    /// Whether the slots' own superblocks show that one of them had the later decision's log at `at`. A slot that was
    /// merely slow, blank or rolled back shows nothing of the kind.
    fn had(&self, at: Lsn) -> bool {
        seeded_bug!(GoneUnproven: return true);
        let covers = |gap: &Gap| gap.from <= at && at < gap.to;
        let number = self.later.superblock.number;
        let superblocks = self.slots.iter().filter_map(|files| files.superblocks.iter().find(|s| s.number == number));
        let witnesses: Vec<&Superblock> = superblocks
            .filter(|s| at < s.proven_end() && !s.gaps.iter().any(|(slot, gap)| *slot == s.slot && covers(gap)))
            .filter(|s| s.join == Join::Full || matches!(s.join, Join::At { at: joined, .. } if joined <= at))
            .collect();
        // A slot may lack the last writes of a killed writer without listing a gap, but four of the six had them.
        let complete_to = |s: &Superblock| s.clean.unwrap_or(s.redo).max(s.history.last().begin);
        let certain = witnesses.iter().filter(|s| at < complete_to(s) && !covers(&s.unchecked));
        witnesses.len() == SLOTS || certain.count() >= READ_QUORUM
    }

    /// For a later decision that proves no log of its own: whether it has none, while the same slots hold a writer's
    /// log that its history does not list. Its opener would have seen that writer, had the files been there.
    fn has_lost_to_other_branch(&self) -> bool {
        let LogComparison { later, copy, .. } = *self;
        let has = |files: &SlotFiles, log: &DecidedLog<'_>| {
            files.superblocks.iter().any(|s| s.number == log.superblock.number)
        };
        let is_known = |entry: &EpochEntry| self.is_same_volume() && later.history.contains_epoch(entry.epoch);
        let unknown = copy.kept().rfind(|entry| !is_known(entry));
        let sample = unknown.and_then(|entry| groups_back(entry).next()).unwrap_or(copy.first_group());
        !is_known(&copy.history.last())
            && self.slots.iter().filter(|files| has(files, later) && has(files, copy)).count() >= WRITE_QUORUM
            && self.probe(later, later.first_group()) == SampleState::Gone
            && self.probe(copy, sample) == SampleState::Present
    }

    /// Looks for a sample of `log` on one slot after the other, until one has it.
    fn probe(&self, log: &DecidedLog<'_>, sample: LogSample) -> SampleState {
        let geometry = log.superblock.geometry;
        let is_read = log.has_manifest && log.manifest() == Some(sample);
        seeded_bug!(GoneOnOneSlot: is_read = false);
        if is_read {
            return SampleState::Present;
        }
        let other = self.copy.history.at(sample.at).filter(|e| e.epoch != sample.epoch || !self.is_same_volume());
        let other = other.map(|entry| (entry, self.copy.superblock.geometry));
        let mut state = SampleState::Gone;
        for slot in Slot::ALL {
            let found = ask(self.fleet, slot, move |dir| probe_slot(dir, slot, sample, &geometry, other));
            seeded_bug!(GoneOnOneSlot: if found == Some(SampleState::Gone) { return SampleState::Gone; });
            state = state.max(found.unwrap_or(SampleState::Damaged));
            if state == SampleState::Present {
                break;
            }
        }
        state
    }
}

/// Calls one slot. None if it does not answer.
fn ask<F: Fleet, T: Send + 'static>(
    fleet: &F,
    slot: Slot,
    call: impl Fn(&dyn SlotDir) -> T + Send + Sync + 'static,
) -> Option<T> {
    fleet.each(SlotSet::NONE.with(slot), move |_, dir| Ok(call(dir)))[slot.index()].take()?.ok()
}

/// Reads a manifest from one slot. Of an encrypted one, it reads the part that needs no key.
fn read_manifest(dir: &dyn SlotDir, LogSample { at, epoch }: LogSample, geometry: &Geometry) -> Option<Manifest> {
    let (name, offset) = FileName::segment_of(at, geometry.pg_size);
    let mut bytes = dir.read_shared(name, offset, geometry.block() as usize).ok()?;
    let len = record::claimed_len(&bytes)?.min(format::FRAME) as usize;
    if len > bytes.len() {
        bytes = dir.read_shared(name, offset, len).ok()?;
    }
    let record = record::decode(&bytes, at, geometry.seed()).ok().filter(|record| record.epoch == epoch)?;
    let record = sealed::without_key(&record);
    Manifest::of_record(&record.fields, record.payload)
}

/// Looks for a sample on one slot. `other` is the copy's epoch at that address, if it is not the sample's.
fn probe_slot(
    dir: &dyn SlotDir,
    slot: Slot,
    LogSample { at, epoch }: LogSample,
    geometry: &Geometry,
    other: Option<(EpochEntry, Geometry)>,
) -> SampleState {
    let (name, offset) = FileName::segment_of(at, geometry.pg_size);
    let in_segment = || {
        let Ok(bytes) = dir.read_shared(name, offset, geometry.group_alignment() as usize) else {
            return SampleState::Damaged;
        };
        let is_replaced = |(entry, geometry): (EpochEntry, Geometry)| {
            verified_end(dir, at.floor(format::FRAME).max(entry.begin), at + 1, &geometry, entry.epoch) > at
        };
        if group::decode_header(&bytes, at, geometry.seed()).is_ok_and(|header| header.epoch == epoch) {
            SampleState::Present
        } else if bytes.iter().all(|byte| *byte == 0) || other.is_some_and(is_replaced) {
            SampleState::Gone
        } else {
            SampleState::Damaged
        }
    };
    if in_segment() == SampleState::Present {
        return SampleState::Present;
    }
    let Ok(tails) = read_tails(dir, geometry.volume, geometry.seed(), None) else { return SampleState::Damaged };
    let is_in_tail = tails.range(..=at).next_back().is_some_and(|(begin, group)| at < *begin + group.len() as u64);
    if is_in_tail || stripe_forms::header(dir, slot, at.floor(STRIPE), geometry).is_some() {
        return SampleState::Elsewhere;
    }
    // Read the segment again, because a running writer may just have moved the log there.
    in_segment()
}
