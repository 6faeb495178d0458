//! Scans the log group by group on all reachable slots, from the redo point to its end. The scan collects the page
//! changes, and finds out which slots have which groups. The `quorum` module then decides where the log ends.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, PageId, SLOTS, Slot, SlotSet, format};
use crate::engine::checkpoint::retention::NO_STAMPS;
use crate::engine::disk::{self, Fleet, SlotDir};
use crate::engine::format::file_name::FileName;
use crate::engine::format::group::{self, GroupFault, GroupSummary};
use crate::engine::format::record::{Record, RecordFault, RecordFields, RecordKind};
use crate::engine::format::superblock::Geometry;
use crate::engine::format::tail_file;
use crate::engine::page::log_source::{LogPlace, LogSource, rest_of_frame};
use crate::engine::quorum::epochs::{EpochEntry, EpochHistory, reach};
use crate::engine::quorum::log_end::{self, FoundGroups, GroupCopies, LogEnd, Lost};
use crate::engine::recovery::lost_record;
use crate::engine::recovery::survey::{Survey, clone_fault};
use crate::engine::seal::key_store::KeyStore;
use crate::engine::slot::read_around;
use crate::error::{OpenError, SlotFault, SlotFaults};
use bytes::Bytes;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// Reads the groups of one volume from a set of slots. A group counts as found if any slot has a complete copy.
pub struct Scanner<'a, F> {
    fleet: &'a F,
    geometry: Geometry,
    seed: u32,
    key_store: Arc<KeyStore>,
    slots: SlotSet,
    source: LogSource,
    /// Groups of epochs up to this one may be left over from a history that a copy of the volume has overwritten.
    overwritten_to: u64,
    /// The last bytes that came from fragments, and their address.
    decoded: (Lsn, FrameBytes),
    /// The slots that the scan of the log leaves out, each with its fault.
    absent: Vec<(Slot, SlotFault)>,
    frames: HashMap<Slot, CachedFrames>,
    /// The groups in each slot's tail files.
    tails: [Groups; SLOTS],
    /// The slot on which the last group was found. It is tried first for the next group.
    last_source: Slot,
    /// Bytes that were read from all slots.
    pub bytes_read: u64,
    /// The lowest and highest timestamps of the commits that were found.
    pub stamps: (u64, u64),
    /// True if no record beyond the first missing group can prove that this group was durable.
    pub ignores_later_vdls: bool,
}

/// A record that a scan has found: either a manifest, or a page change that the replay puts into the overlay.
#[derive(Clone, Copy, Debug)]
pub struct LoggedChange {
    pub lsn: Lsn,
    pub end: Lsn,
    pub page: PageId,
    pub kind: RecordKind,
    /// For a page's record, the address of its image. For a manifest, the state to which it rewinds the volume, if any.
    pub base: Lsn,
    pub depth: u8,
}

/// Complete groups by their addresses.
pub type Groups = BTreeMap<Lsn, Bytes>;

/// The bytes of a frame on one slot; shorter at the file's end.
type FrameBytes = Arc<Vec<u8>>;
/// The most recently read frames of one slot: each frame's address, and its bytes or the read error.
type CachedFrames = Vec<(Lsn, Result<FrameBytes, Arc<SlotFault>>)>;

/// Number of frames that are cached for each slot.
const FRAMES_CACHED: usize = 2;

impl<'a, F: Fleet> Scanner<'a, F> {
    /// Creates a scanner of the log on the slots that belong to the volume, and reads their tail files.
    pub fn new(fleet: &'a F, survey: &Survey) -> Scanner<'a, F> {
        let geometry = survey.geometry;
        let slots = survey.ours();
        let absent = survey.faults().0;
        let volume = geometry.volume;
        let seed = geometry.seed();
        let overwritten = survey.overwritten.clone();
        let answers = fleet.each(slots, move |_, dir| read_tails(dir, volume, seed, overwritten.as_ref()));
        let tails = answers.map(|a| a.and_then(Result::ok).unwrap_or_default());
        let last_source = slots.iter().next().unwrap_or(Slot(0));
        Scanner {
            fleet,
            geometry,
            seed,
            key_store: survey.key_store.clone(),
            slots,
            source: survey.source(fleet),
            overwritten_to: survey.overwritten.as_ref().map_or(0, |epochs| *epochs.end()),
            decoded: Default::default(),
            absent,
            frames: HashMap::new(),
            tails,
            last_source,
            bytes_read: 0,
            stamps: NO_STAMPS,
            ignores_later_vdls: false,
        }
    }

    /// Scans a closed epoch from `from` on, and fails if any of its groups has no copy. Returns the highest VDL in its
    /// records, if that lies within the epoch.
    pub fn scan_closed_epoch(
        &mut self,
        entry: EpochEntry,
        from: Lsn,
        changes: &mut Vec<LoggedChange>,
    ) -> Result<Option<Lsn>, OpenError> {
        let mut at = from.max(entry.begin);
        let mut vdl = Lsn::NONE;
        while at < entry.end {
            let Some((_, sum)) = self.find_group(at, entry.epoch, changes) else {
                seeded_bug!(MissingEndsLog: break);
                seeded_bug!(ForgetEpochEnd: break);
                return Err(self.lost_error(Lost { at, vdl_floor: entry.end }, entry.epoch));
            };
            at = at + sum.header.len;
            vdl = vdl.max(sum.vdl);
        }
        // Drop the changes beyond the epoch's end, which may lie within its last group.
        changes.retain(|c| c.lsn < entry.begin || c.end <= entry.end);
        Ok((entry.begin < vdl && vdl <= entry.end).then_some(vdl))
    }

    /// Scans the last writer's epoch from `from` on, and decides where it ends. Returns which slots have which groups,
    /// the end of the log, and the bytes of the groups above the highest proven VDL.
    pub fn scan_open_epoch(
        &mut self,
        history: &EpochHistory,
        from: Lsn,
        vdl_floor: Lsn,
        changes: &mut Vec<LoggedChange>,
    ) -> Result<(FoundGroups, LogEnd, Groups), OpenError> {
        let open = history.last();
        let mut seen = FoundGroups::new();
        let end = self.scan_run(from.max(open.begin), open.epoch, &mut seen, changes);
        // The last writer had no write in flight more than the LAL beyond `end`. Scan that far, because a record there
        // may carry a VDL which proves that an earlier record was durable.
        self.scan_beyond(history, end, &mut seen)?;
        let mut first = log_end::decide_log_end(open, from, &seen, vdl_floor);
        if let Err(lost) = first {
            // A running writer may have appended the missing group after the scan read that part of the log. So read it
            // again. A later record proves that the group was durable, so the group is lost if it is still missing now.
            self.frames.clear();
            self.scan_run(lost.at, open.epoch, &mut seen, changes);
            first = log_end::decide_log_end(open, from, &seen, vdl_floor);
        }
        let first = first.map_err(|lost| self.lost_error(lost, open.epoch))?;
        let groups = self.read_tail(&first, open.epoch, &mut seen);
        // Decide the log's end again, because a slot may have failed between the scan and the second read of its
        // groups.
        let log_end = log_end::decide_log_end(open, from, &seen, vdl_floor);
        let log_end = log_end.map_err(|lost| self.lost_error(lost, open.epoch))?;
        changes.retain(|c| c.lsn < open.begin || c.end <= log_end.end);
        Ok((seen, log_end, groups))
    }

    /// Finds the unbroken run of groups from `at` on. Returns its end.
    pub(super) fn scan_run(
        &mut self,
        mut at: Lsn,
        epoch: u64,
        seen: &mut FoundGroups,
        changes: &mut Vec<LoggedChange>,
    ) -> Lsn {
        while let Some((slot, sum)) = self.find_group(at, epoch, changes) {
            let complete = SlotSet::NONE.with(slot);
            seen.insert(at, GroupCopies { end: at + sum.header.len, complete, cpl: sum.cpl_end, vdl: sum.vdl });
            at = at + sum.header.len;
        }
        at
    }

    /// Looks for groups beyond `end`, as far as the LAL allowed the writer to go. The records of these groups may carry
    /// a higher VDL, even if a group is damaged. Fails if a slot has a group of a newer epoch.
    fn scan_beyond(&mut self, history: &EpochHistory, end: Lsn, seen: &mut FoundGroups) -> Result<(), OpenError> {
        let open = history.last();
        if self.ignores_later_vdls {
            let after_close = end.ceil(self.geometry.block());
            return self.check_no_successor(open.epoch, [after_close, reach(end), reach(end) + format::EXTENT]);
        }
        let block = self.geometry.group_alignment();
        for slot in self.slots.iter() {
            let mut at = end;
            while at < end + format::LAL {
                let next_frame = at.floor(format::FRAME) + format::FRAME;
                let Ok(frame) = self.frame(slot, at) else {
                    at = next_frame;
                    continue;
                };
                let in_frame = (at.0 % format::FRAME) as usize;
                let Some(bytes) = frame.get(in_frame..).filter(|b| !b.is_empty()) else {
                    at = next_frame;
                    continue;
                };
                let mut step = block;
                match group::verify(bytes, at, self.seed, |_| ()) {
                    Ok(sum) if sum.header.epoch > open.epoch.max(self.overwritten_to) => {
                        seeded_bug!(NewerEpochIgnored: { at = at + block; continue; });
                        return Err(OpenError::UnknownEpoch { slot, epoch: sum.header.epoch, lsn: at });
                    }
                    Ok(sum) if sum.header.epoch == open.epoch => {
                        let copies = seen.entry(at).or_default();
                        copies.vdl = copies.vdl.max(sum.vdl);
                        if at > end {
                            copies.end = at + sum.header.len;
                            copies.cpl = sum.cpl_end;
                            copies.complete.insert(slot);
                        }
                        step = sum.header.len;
                    }
                    Err(broken) if broken.epoch == Some(open.epoch) => {
                        let copies = seen.entry(at).or_default();
                        copies.vdl = copies.vdl.max(broken.vdl);
                    }
                    _ => (),
                }
                at = at + step;
            }
        }
        self.check_no_successor(open.epoch, [reach(end), reach(end) + format::EXTENT])
    }

    /// Fails if a slot has a group of a newer epoch at one of `begins`, the addresses where that epoch would have
    /// started. The epoch history that listed that epoch is then lost, but the epoch's log still exists (I18: see the
    /// protocol page).
    pub fn check_no_successor<const N: usize>(&self, epoch: u64, begins: [Lsn; N]) -> Result<(), OpenError> {
        let geometry = self.geometry;
        let seed = self.seed;
        let epoch = epoch.max(self.overwritten_to);
        let answers = self.fleet.each(self.slots, move |_, dir| {
            Ok(begins.into_iter().find_map(|at| {
                let (name, offset) = FileName::segment_of(at, geometry.pg_size);
                let bytes = read_around::read_or_empty(dir, name, offset, geometry.block() as usize).ok()?;
                let header = group::decode_header(&bytes, at, seed).ok().filter(|h| h.epoch > epoch)?;
                Some((header.epoch, at))
            }))
        });
        let found = Slot::ALL.into_iter().zip(answers).find_map(|(slot, answer)| Some((slot, answer?.ok()??)));
        seeded_bug!(NewerEpochIgnored: found = None);
        match found {
            Some((slot, (epoch, lsn))) => Err(OpenError::UnknownEpoch { slot, epoch, lsn }),
            None => Ok(()),
        }
    }

    /// Reads the groups of the log's tail (above the highest proven VDL), and notes in `seen` which slots have complete
    /// copies. The bytes are kept, because an opener copies them to slots that lack them.
    fn read_tail(&mut self, log_end: &LogEnd, epoch: u64, seen: &mut FoundGroups) -> Groups {
        let mut groups = Groups::new();
        for &(begin, _) in &log_end.tail {
            let mut complete = SlotSet::NONE;
            for slot in self.slots.iter() {
                if let Some(group) = groups.get(&begin) {
                    if self.has_group(slot, begin, epoch, group) {
                        complete.insert(slot);
                    }
                } else if let Some(bytes) = self.group_bytes(slot, begin, epoch) {
                    groups.insert(begin, bytes);
                    complete.insert(slot);
                }
            }
            if let Some(copies) = seen.get_mut(&begin) {
                copies.complete = complete;
            }
        }
        groups
    }

    /// Finds the group of `epoch` at `at` on any slot, and collects its changes and timestamps.
    fn find_group(&mut self, at: Lsn, epoch: u64, changes: &mut Vec<LoggedChange>) -> Option<(Slot, GroupSummary)> {
        let first = self.last_source;
        let slots = self.slots;
        let mut order = [first].into_iter().chain(slots.without(first).iter()).filter(|slot| slots.contains(*slot));
        let in_copy = order.find_map(|slot| Some((slot, self.group_on(slot, at, epoch).ok()?)));
        let (slot, mut found) = match in_copy {
            Some(found) => found,
            None => (first, self.in_fragments(at, epoch)?),
        };
        self.last_source = slot;
        self.stamps = (self.stamps.0.min(found.stamps.0), self.stamps.1.max(found.stamps.1));
        changes.append(&mut found.changes);
        Some((slot, found.sum))
    }

    /// Decodes the group of `epoch` at `at` from fragments, so that an erasure-coded stripe is not mistaken for the end
    /// of the log. A scan can reach such a stripe if a rescue starts at an older checkpoint, or if a running writer has
    /// coded log that a reader has yet to scan.
    fn in_fragments(&mut self, at: Lsn, epoch: u64) -> Option<ScannedGroup> {
        let verify = |bytes: &[u8]| check(&self.key_store, bytes, at, self.seed, epoch).ok();
        let cached = at.0.checked_sub(self.decoded.0.0).and_then(|from| self.decoded.1.get(from as usize..));
        if let Some(found) = cached.and_then(verify) {
            return Some(found);
        }
        let attempt = |place: &LogPlace<'_>| {
            let bytes = place.read_shared(rest_of_frame(at)).map_err(SlotFault::Io)?;
            Ok((verify(&bytes).ok_or(SlotFault::NoCopy)?, bytes))
        };
        let ((found, bytes), _) = self.source.lookup().in_fragments(at, &attempt)?;
        self.decoded = (at, bytes);
        Some(found)
    }

    /// The group of `epoch` at `at` on one slot, from a tail file or its segment.
    fn group_on(&mut self, slot: Slot, at: Lsn, epoch: u64) -> Result<ScannedGroup, GroupFault> {
        let seed = self.seed;
        let key_store = self.key_store.clone();
        if let Some(bytes) = self.tails[slot.index()].get(&at)
            && let Ok(found) = check(&key_store, bytes, at, seed, epoch)
        {
            return Ok(found);
        }
        let frame = self.frame(slot, at).unwrap_or_default();
        check(&key_store, frame.get((at.0 % format::FRAME) as usize..).unwrap_or_default(), at, seed, epoch)
    }

    /// The bytes of the group of `epoch` at `at` on one slot, if that copy is complete.
    fn group_bytes(&mut self, slot: Slot, at: Lsn, epoch: u64) -> Option<Bytes> {
        let seed = self.seed;
        let key_store = self.key_store.clone();
        if let Some(bytes) = self.tails[slot.index()].get(&at)
            && check(&key_store, bytes, at, seed, epoch).is_ok()
        {
            return Some(bytes.clone());
        }
        let frame = self.frame(slot, at).ok()?;
        let bytes = frame.get((at.0 % format::FRAME) as usize..)?;
        let found = check(&key_store, bytes, at, seed, epoch).ok()?;
        bytes.get(..found.sum.header.len as usize).map(Bytes::copy_from_slice)
    }

    /// Whether a slot has a complete copy of the group at `at`. `group` is another slot's copy: most copies are equal,
    /// and comparing them is cheaper than verifying.
    fn has_group(&mut self, slot: Slot, at: Lsn, epoch: u64, group: &[u8]) -> bool {
        let seed = self.seed;
        let key_store = self.key_store.clone();
        let is_valid =
            |bytes: &[u8]| bytes.get(..group.len()) == Some(group) || check(&key_store, bytes, at, seed, epoch).is_ok();
        if self.tails[slot.index()].get(&at).is_some_and(|bytes| is_valid(bytes)) {
            return true;
        }
        let frame = self.frame(slot, at).unwrap_or_default();
        is_valid(frame.get((at.0 % format::FRAME) as usize..).unwrap_or_default())
    }

    /// The frame that holds `at` on one slot.
    fn frame(&mut self, slot: Slot, at: Lsn) -> Result<FrameBytes, Arc<SlotFault>> {
        let base = at.floor(format::FRAME);
        let cached = self.frames.entry(slot).or_default();
        if let Some((_, frame)) = cached.iter().find(|(b, _)| *b == base) {
            return frame.clone();
        }
        let (name, offset) = FileName::segment_of(base, self.geometry.pg_size);
        let mut answer = self.fleet.each(SlotSet::NONE.with(slot), move |_, dir| {
            read_around::read_or_empty(dir, name, offset, format::FRAME as usize)
        });
        let frame = match answer[slot.index()].take() {
            Some(Ok(bytes)) => Ok(bytes),
            Some(Err(e)) => Err(Arc::new(disk::fault_of(e))),
            None => Err(Arc::new(SlotFault::Missing)),
        };
        self.bytes_read += frame.as_ref().map_or(0, |f| f.len() as u64);
        let cached = self.frames.entry(slot).or_default();
        if cached.len() == FRAMES_CACHED {
            drop(cached.remove(0));
        }
        cached.push((base, frame.clone()));
        frame
    }

    /// The error for a lost group: it names the record, its page, and what is wrong with each slot's copy.
    fn lost_error(&mut self, lost: Lost, epoch: u64) -> OpenError {
        let mut faults = self.absent.iter().map(|(slot, fault)| (*slot, clone_fault(fault))).collect::<Vec<_>>();
        let mut frames = Vec::new();
        for slot in self.slots.iter() {
            match self.frame(slot, lost.at) {
                Ok(frame) => frames.push((slot, frame)),
                Err(fault) => faults.push((slot, clone_fault(&fault))),
            }
        }
        let from = (lost.at.0 % format::FRAME) as usize;
        let copies: Vec<(Slot, &[u8])> =
            frames.iter().map(|(slot, frame)| (*slot, frame.get(from..).unwrap_or_default())).collect();
        let record = lost_record::find(&copies, lost.at, epoch, self.seed, self.geometry.group_alignment());
        faults.extend(record.faults);
        faults.sort_by_key(|(slot, _)| *slot);
        OpenError::Lost { lsn: record.lsn, page: record.page, known: lost.vdl_floor, slots: SlotFaults(faults) }
    }
}

/// A valid group, with the changes that it contains.
pub struct ScannedGroup {
    pub sum: GroupSummary,
    pub changes: Vec<LoggedChange>,
    /// The lowest and highest timestamps of the group's commits.
    pub stamps: (u64, u64),
}

/// The group at the start of `bytes`, if it is complete and of `epoch`.
pub fn check(key_store: &KeyStore, bytes: &[u8], at: Lsn, seed: u32, epoch: u64) -> Result<ScannedGroup, GroupFault> {
    let mut changes = Vec::new();
    let mut stamps = NO_STAMPS;
    let sum = key_store.verify(bytes, at, seed, |r| {
        changes.extend(logged_change(r));
        stamps = r.cpl.map_or(stamps, |c| (stamps.0.min(c.wall_us), stamps.1.max(c.wall_us)));
    })?;
    if sum.header.epoch != epoch {
        let epoch = Some(sum.header.epoch);
        return Err(GroupFault { fault: RecordFault::Epoch, at, epoch, vdl: Lsn::NONE });
    }
    Ok(ScannedGroup { sum, changes, stamps })
}

fn logged_change(r: &Record<'_>) -> Option<LoggedChange> {
    let is_manifest = r.fields.kind == RecordKind::Manifest;
    let is_change = matches!(r.fields.kind, RecordKind::Image | RecordKind::Delta | RecordKind::Free) || is_manifest;
    is_change.then_some(LoggedChange {
        lsn: r.lsn,
        end: r.end(),
        page: PageId(r.fields.page),
        kind: r.fields.kind,
        base: if is_manifest { r.fields.prev } else { r.fields.base },
        depth: r.fields.depth,
    })
}

/// Whether the record is a manifest that rewinds the volume to an older state.
pub fn is_rewind(fields: &RecordFields) -> bool {
    fields.kind == RecordKind::Manifest && !fields.prev.is_none()
}

/// The groups of a slot's tail files that verify. The files of the `ignored` epochs are not read.
pub fn read_tails(
    dir: &dyn SlotDir,
    volume: uuid::Uuid,
    seed: u32,
    ignored: Option<&RangeInclusive<u64>>,
) -> io::Result<Groups> {
    let mut groups = Groups::new();
    for name in dir.list()? {
        if !matches!(name, FileName::Tail(n) if ignored.is_none_or(|epochs| !epochs.contains(&n))) {
            continue;
        }
        let bytes = read_around::read_whole(dir, name, tail_file::BYTES_MAX)?;
        let found = dir.groups(name, &bytes, (volume, seed));
        let bytes = disk::owned(bytes);
        groups.extend(found.iter().map(|(at, range)| (*at, bytes.slice(range.clone()))));
    }
    Ok(groups)
}
