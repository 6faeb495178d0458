//! Reads the log frame by frame from all slots in parallel, and finds each slot's copy of a group, in the segment or
//! else in a tail file. `verify` compares the copies. Memory holds only one frame per slot and one stripe, whatever the
//! volume's size.

use crate::base::lsn::{EpochNumber, Lsn, SLOTS, Slot, SlotSet, format};
use crate::engine::disk::Fleet;
use crate::engine::format::erasure_code::ErasureCode;
use crate::engine::format::file_name::FileName;
use crate::engine::format::record::RecordFault;
use crate::engine::format::stripe::STRIPE;
use crate::engine::format::superblock::Geometry;
use crate::engine::format::{group, tail_file};
use crate::engine::quorum::epochs::EpochEntry;
use crate::engine::recovery::fragments::CheckedFragments;
use crate::engine::recovery::recover::Recovered;
use crate::engine::slot::cold::assembly::StripeSpec;
use crate::engine::slot::read_around;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

/// A pass over the log that caches the last frame read from each slot.
pub struct Walk<'a, F> {
    fleet: &'a F,
    geometry: Geometry,
    seed: u32,
    frames: [Option<(Lsn, SlotFrame)>; SLOTS],
    tails: [TailGroups; SLOTS],
    slots: SlotSet,
    kept: Vec<EpochEntry>,
    code: Option<ErasureCode>,
    /// The current stripe, and the slots that have a bad copy of it. Those bad copies are the reason why the stripe's
    /// fragments were read.
    stripe: (Lsn, SlotSet),
    fragments: Option<CheckedFragments>,
}

/// A frame of one slot's segment, or why it cannot be read. None if the file does not exist, and short at the file's
/// end.
type SlotFrame = Result<Option<Arc<Vec<u8>>>, String>;

/// Where a group lies in a tail file.
#[derive(Clone, Copy)]
struct TailPosition {
    name: FileName,
    offset: u64,
    len: u64,
}

/// The groups in a slot's tail files, by address and epoch.
type TailGroups = BTreeMap<(Lsn, u64), TailPosition>;

/// Why a slot's copy of a group is bad.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BadCopy {
    /// True if other bytes are in the group's place, false if nothing is.
    pub damaged: bool,
    /// The log address at which the copy is bad.
    pub at: Lsn,
    pub what: String,
    /// The group's length, if at least its header verifies.
    pub len: Option<u64>,
}

impl BadCopy {
    fn missing(at: Lsn, what: impl Into<String>) -> BadCopy {
        BadCopy { damaged: false, at, what: what.into(), len: None }
    }
}

/// A valid copy of a group, and the file that it came from.
pub struct ValidCopy<'a> {
    pub bytes: Cow<'a, [u8]>,
    pub name: FileName,
}

impl<'a, F: Fleet> Walk<'a, F> {
    /// Starts to read the volume's slots: finds the groups in their tail files.
    pub fn new(fleet: &'a F, recovered: &Recovered) -> Walk<'a, F> {
        let geometry = recovered.survey.geometry;
        let slots = recovered.survey.ours();
        let volume = geometry.volume;
        let seed = geometry.seed();
        let answers = fleet.each(slots, move |_, dir| {
            let mut tails = TailGroups::new();
            for name in dir.list()?.into_iter().filter(|n| matches!(n, FileName::Tail(_))) {
                let bytes = read_around::read_whole(dir, name, tail_file::BYTES_MAX)?;
                for (at, group) in tail_file::decode(&bytes, volume).unwrap_or_default() {
                    let Ok(sum) = group::verify(group, at, seed, |_| ()) else { continue };
                    let offset = group.as_ptr().addr() - bytes.as_ptr().addr();
                    let position = TailPosition { name, offset: offset as u64, len: sum.header.len };
                    tails.insert((at, sum.header.epoch), position);
                }
            }
            Ok(tails)
        });
        let tails = answers.map(|a| a.and_then(Result::ok).unwrap_or_default());
        Walk {
            fleet,
            geometry,
            seed,
            frames: [const { None }; SLOTS],
            tails,
            slots,
            kept: recovered.kept(),
            code: recovered.survey.cold().present.code(),
            stripe: Default::default(),
            fragments: None,
        }
    }

    /// Reads the stripe's fragments because the `bad` slots have no good copy at `at`. Rereads them whenever another
    /// slot turns out bad, because that slot may have replaced its copy with a fragment since. Returns the number of
    /// bytes read.
    pub fn load_fragments(&mut self, bad: SlotSet, at: Lsn) -> u64 {
        let at = at.floor(STRIPE);
        let known = if self.stripe.0 == at { self.stripe.1 } else { SlotSet::NONE };
        if bad.minus(known) == SlotSet::NONE {
            return 0;
        }
        self.stripe = (at, known.union(bad));
        self.fragments = None;
        let spec = StripeSpec::new(at, &self.kept, self.geometry, 0, self.code);
        self.fragments = CheckedFragments::read(self.fleet, self.slots, &spec);
        self.fragments.as_ref().map_or(0, |fragments| fragments.bytes_read)
    }

    /// The fragments of the stripe that holds `at`, if they are loaded.
    pub fn fragments(&self, at: Lsn) -> Option<&CheckedFragments> {
        if self.stripe.0 == at.floor(STRIPE) { self.fragments.as_ref() } else { None }
    }

    /// The slots that must have a copy at `at`, because they are not known to have an intact fragment.
    pub fn with_copies(&self, at: Lsn) -> SlotSet {
        self.slots.minus(self.fragments(at).map_or(SlotSet::NONE, |fragments| fragments.intact))
    }

    /// Reads the frame that holds `at` on all `slots` at the same time, except where it is in memory already. Returns
    /// the number of bytes that were read.
    pub fn load(&mut self, slots: SlotSet, at: Lsn) -> u64 {
        let base = at.floor(format::FRAME);
        let lacks = |s: &Slot| self.frames[s.index()].as_ref().is_none_or(|(b, _)| *b != base);
        let wanted: SlotSet = slots.iter().filter(lacks).collect();
        let (name, offset) = FileName::segment_of(base, self.geometry.pg_size);
        let mut answers = self.fleet.each(wanted, move |_, dir| {
            match read_around::read_around(dir, name, offset, format::FRAME as usize) {
                Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
                read => read.map(Some),
            }
        });
        let mut read = 0;
        for slot in wanted.iter() {
            let frame = match answers[slot.index()].take() {
                Some(Ok(bytes)) => Ok(bytes),
                Some(Err(e)) => Err(e.to_string()),
                None => Err("it is not reachable".to_string()),
            };
            read += frame.as_ref().ok().and_then(Option::as_ref).map_or(0, |b| b.len() as u64);
            self.frames[slot.index()] = Some((base, frame));
        }
        read
    }

    /// Drops a slot's frame, so that the next `load` reads it again.
    pub fn forget(&mut self, slot: Slot) {
        self.frames[slot.index()] = None;
    }

    /// The bytes of the slot's segment from `at` to the end of its frame or of the file. None if they were not read.
    pub fn bytes_from(&self, slot: Slot, at: Lsn) -> Option<&[u8]> {
        match &self.frames[slot.index()] {
            Some((base, Ok(Some(frame)))) if *base == at.floor(format::FRAME) => {
                Some(frame.get((at - *base) as usize..).unwrap_or_default())
            }
            _ => None,
        }
    }

    /// The slot's copy of the group of `epoch` at `at`. The frame must have been loaded.
    pub fn copy(&self, slot: Slot, at: Lsn, epoch: u64) -> Result<ValidCopy<'_>, BadCopy> {
        let in_segment = self.in_segment(slot, at, epoch);
        if in_segment.is_err()
            && let Some(copy) = self.in_tail(slot, at, epoch)
        {
            return Ok(copy);
        }
        in_segment
    }

    fn in_segment(&self, slot: Slot, at: Lsn, epoch: u64) -> Result<ValidCopy<'_>, BadCopy> {
        let (name, _) = FileName::segment_of(at, self.geometry.pg_size);
        let frame = match &self.frames[slot.index()] {
            Some((base, frame)) if *base == at.floor(format::FRAME) => frame,
            _ => return Err(BadCopy::missing(at, "it was not read")),
        };
        let frame = frame.as_ref().map_err(|e| BadCopy::missing(at, e.as_str()))?;
        let Some(frame) = frame else { return Err(BadCopy::missing(at, "there is no such file")) };
        let bytes = frame.get((at.0 % format::FRAME) as usize..).filter(|b| !b.is_empty());
        let Some(bytes) = bytes else { return Err(BadCopy::missing(at, "the file ends before it")) };
        match group::verify(bytes, at, self.seed, |_| ()) {
            Ok(sum) if sum.header.epoch == epoch => {
                Ok(ValidCopy { bytes: Cow::Borrowed(&bytes[..sum.header.len as usize]), name })
            }
            Ok(sum) => {
                let what =
                    format!("it is from epoch {} instead of {}", EpochNumber(sum.header.epoch), EpochNumber(epoch));
                Err(BadCopy { damaged: true, at, what, len: None })
            }
            Err(b) if b.fault == RecordFault::NotAGroup && bytes.iter().take(group::HEADER).all(|b| *b == 0) => {
                Err(BadCopy::missing(at, "it was never written there"))
            }
            Err(b) => {
                let header = group::decode_header(bytes, at, self.seed).ok().filter(|h| h.epoch == epoch);
                let len = header.map(|h| h.len);
                if len.is_some_and(|len| len > bytes.len() as u64) {
                    return Err(BadCopy {
                        len,
                        ..BadCopy::missing(at + bytes.len() as u64, "the file ends in the middle of it")
                    });
                }
                Err(BadCopy { damaged: true, at: b.at, what: b.fault.to_string(), len })
            }
        }
    }

    fn in_tail(&self, slot: Slot, at: Lsn, epoch: u64) -> Option<ValidCopy<'_>> {
        let position = *self.tails[slot.index()].get(&(at, epoch))?;
        let mut answers = self.fleet.each(SlotSet::NONE.with(slot), move |_, dir| {
            dir.read(position.name, position.offset, position.len as usize)
        });
        let bytes = answers[slot.index()].take()?.ok()?;
        let is_valid = group::verify(&bytes, at, self.seed, |_| ()).is_ok_and(|s| s.header.epoch == epoch);
        is_valid.then_some(ValidCopy { bytes: Cow::Owned(bytes), name: position.name })
    }
}
