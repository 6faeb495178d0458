//! Assembles a stripe from the fragments and groups that were read from slots. This module does no I/O.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet, format};
use crate::engine::checkpoint::freed::bytes_in;
use crate::engine::disk::buffers::in_huge_pages;
use crate::engine::format::erasure_code::{CELL, ErasureCode};
use crate::engine::format::group;
use crate::engine::format::stripe::{BUFFER, STRIPE, StripeHeader};
use crate::engine::format::superblock::Geometry;
use crate::engine::quorum::epochs::EpochEntry;
use crate::engine::repair::copies::RepairPiece;
use crate::engine::repair::judge::Differs;
use crate::health::Gap;
use bytes::Bytes;
use memmap2::MmapMut;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// The description of a stripe that is being coded, repaired or verified.
#[derive(Clone, Debug)]
pub struct StripeSpec {
    pub at: Lsn,
    /// The parts of the stripe's log that are not freed.
    entries: Arc<[EpochEntry]>,
    /// How many bytes of the volume's log lie below the stripe's end and are not freed yet.
    pub log_bytes: u64,
    pub geometry: Geometry,
    /// The epoch of the process that works on the stripe.
    pub epoch: u64,
    /// The volume's erasure code. Fragments in another code are read, but never written.
    pub code: Option<ErasureCode>,
    /// The maximum number of bytes per call when reading a copy, or writing or comparing a fragment. A frame is a
    /// multiple of it.
    pub call_bytes: usize,
}

/// The valid groups in a part of a stripe, and the ranges without a valid group.
#[derive(Default)]
struct FoundInStripe {
    groups: Vec<Gap>,
    nowhere: Vec<Gap>,
}

impl StripeSpec {
    pub fn new(at: Lsn, kept: &[EpochEntry], geometry: Geometry, epoch: u64, code: Option<ErasureCode>) -> StripeSpec {
        let first = kept.partition_point(|entry| entry.end <= at);
        let entries = kept[first..].iter().take_while(|entry| entry.begin < at + STRIPE).copied().collect();
        StripeSpec {
            at,
            entries,
            log_bytes: bytes_in(kept, Lsn::NONE, at + STRIPE),
            geometry,
            epoch,
            code,
            call_bytes: format::FRAME as usize,
        }
    }

    pub fn entries(&self) -> &[EpochEntry] {
        &self.entries
    }

    pub fn end(&self) -> Lsn {
        self.at + STRIPE
    }

    fn offsets(&self, range: Gap) -> Range<usize> {
        (range.from - self.at) as usize..(range.to - self.at) as usize
    }

    /// Looks for the groups in `bytes`, which start at the address `base`. `bytes` holds whole frames, unless the file
    /// ends within a frame.
    fn find_groups(&self, base: Lsn, bytes: &[u8]) -> FoundInStripe {
        let mut found = FoundInStripe::default();
        let seed = self.geometry.seed();
        for entry in self.entries.iter() {
            let end = entry.end.min(base + bytes.len() as u64).min(self.end());
            let mut from = entry.begin.max(base);
            while from < end {
                let verified = group::verify(&bytes[(from - base) as usize..], from, seed, |_| ()).ok();
                let len = verified.filter(|sum| sum.header.epoch == entry.epoch).map(|sum| sum.header.len);
                let to = from + len.unwrap_or(self.geometry.group_alignment());
                match found.nowhere.last_mut().filter(|last| last.to == from) {
                    _ if len.is_some() => found.groups.push(Gap { from, to }),
                    Some(last) => last.to = to.min(end),
                    None => found.nowhere.push(Gap { from, to: to.min(end) }),
                }
                from = to;
            }
        }
        found
    }
}

/// The fragments and groups of one stripe that have been read so far.
pub struct StripeAssembly {
    spec: StripeSpec,
    fragments: [Option<Bytes>; SLOTS],
    /// The groups that were read from full copies, at their offsets in the stripe.
    copied: Option<MmapMut>,
    /// For each group in `copied`, by its address: where it ends, and the slots that have it.
    groups: BTreeMap<Lsn, (Lsn, SlotSet)>,
    differs: Vec<Differs>,
}

/// A stripe's log, as far as it could be reconstructed from fragments and copies.
pub struct SolvedStripe {
    pub spec: StripeSpec,
    pub input: Bytes,
    /// The data from which the stripe's fragments are encoded. `None` if no fragment can be built.
    pub coded: Option<CodedStripe>,
    groups: Vec<Gap>,
    pub nowhere: Vec<Gap>,
    pub differs: Vec<Differs>,
}

/// The data from which any of a stripe's fragments can be encoded.
pub struct CodedStripe {
    pub header: StripeHeader,
    pub dense: Bytes,
    /// The columns that cannot be rebuilt, in order.
    pub lost: Vec<usize>,
}

/// The numbers of the cells in a slot's fragment that do not match a fresh encoding.
#[derive(Default, PartialEq, Eq, Debug)]
pub struct WrongCells {
    pub bad: Vec<usize>,
    /// Cells whose checksums are valid, but whose bytes differ from a new encoding of the stripe.
    pub differing: Vec<usize>,
}

impl CodedStripe {
    fn new(header: StripeHeader, input: &Bytes, lost: Vec<usize>) -> io::Result<CodedStripe> {
        if header.is_flat() {
            return Ok(CodedStripe { header, dense: input.clone(), lost });
        }
        let mut dense = in_huge_pages(BUFFER)?;
        header.condense(input, &mut dense);
        Ok(CodedStripe { header, dense: Bytes::from_owner(dense), lost })
    }

    pub fn can_make(&self, number: usize) -> bool {
        number == 0 || number <= self.header.columns && self.lost.binary_search(&(number - 1)).is_err()
    }

    /// Encodes the cells `numbers` of a slot's fragment again, and compares them with the cells that were read from
    /// that slot.
    pub fn compare(&self, slot: Slot, numbers: Range<usize>, read: &[u8], wrong: &mut WrongCells) {
        let mut expected = [0; CELL];
        for (i, number) in numbers.enumerate().filter(|(_, number)| self.can_make(*number)) {
            let Some(cell) = read.as_chunks::<CELL>().0.get(i) else {
                wrong.bad.push(number);
                continue;
            };
            self.header.encode_cell(slot, number, &self.dense, &mut expected);
            if *cell != expected {
                if self.header.verifies(slot, number, cell) {
                    wrong.differing.push(number);
                } else {
                    wrong.bad.push(number);
                }
            }
        }
    }
}

impl SolvedStripe {
    /// Whether there is exactly one valid version of each group.
    pub fn is_complete(&self) -> bool {
        self.nowhere.is_empty() && self.differs.is_empty()
    }

    /// The stripe's groups as writes to a segment. No write crosses a frame boundary.
    pub fn pieces(&self) -> Vec<RepairPiece> {
        let runs = self.groups.chunk_by(|a, b| a.to == b.from && !b.from.0.is_multiple_of(format::FRAME));
        let piece = |run: &[Gap]| {
            let all = run[0].hull(run[run.len() - 1]);
            RepairPiece { at: all.from, bytes: self.input.clone(), range: self.spec.offsets(all) }
        };
        runs.map(piece).collect()
    }

    /// Ranks an attempt at decoding the stripe. Lower is better. The attempt with fewer missing bytes wins. In a tie,
    /// an attempt wins if fragments can be built from its result.
    fn rank(&self) -> (u64, bool) {
        (self.nowhere.iter().map(|gap| gap.to - gap.from).sum(), self.coded.is_none())
    }
}

impl std::fmt::Debug for SolvedStripe {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SolvedStripe")
            .field("at", &self.spec.at)
            .field("nowhere", &self.nowhere)
            .finish_non_exhaustive()
    }
}

impl StripeAssembly {
    pub fn new(spec: StripeSpec) -> StripeAssembly {
        StripeAssembly {
            spec,
            fragments: Default::default(),
            copied: None,
            groups: BTreeMap::new(),
            differs: Vec::new(),
        }
    }

    /// Adds a slot's fragment, and returns whether its header verifies. The other cells are usable even if it does not.
    pub fn add_fragment(&mut self, slot: Slot, bytes: Bytes) -> bool {
        self.fragments[slot.index()] = Some(bytes).filter(|bytes| !bytes.is_empty());
        self.header_on(slot).is_some()
    }

    pub fn fragment(&self, slot: Slot) -> Option<&[u8]> {
        self.fragments[slot.index()].as_deref()
    }

    pub fn header_on(&self, slot: Slot) -> Option<StripeHeader> {
        StripeHeader::decode(self.fragment(slot)?, self.spec.at, self.spec.geometry.seed(), slot)
    }

    /// Adds the valid groups in `bytes`, which begin at the start of a frame or a group. `holders` are the slots that
    /// have these bytes, and is empty if they come from a bucket.
    pub fn add_copy(&mut self, holders: SlotSet, base: Lsn, bytes: &[u8]) -> io::Result<()> {
        for group in self.spec.find_groups(base, bytes).groups {
            let new = &bytes[(group.from - base) as usize..(group.to - base) as usize];
            let copied = match &mut self.copied {
                Some(copied) => copied,
                none => none.insert(in_huge_pages(BUFFER)?),
            };
            let existing = &mut copied[self.spec.offsets(group)];
            match self.groups.get_mut(&group.from) {
                Some((_, known)) if existing == new => *known = known.union(holders),
                Some((_, known)) => self.differs.extend(differing(group.from, *known, holders)),
                None => {
                    existing.copy_from_slice(new);
                    self.groups.insert(group.from, (group.to, holders));
                }
            }
        }
        Ok(())
    }

    /// Assembles the stripe. `may_encode` allows the stripe to be erasure coded for the first time. The caller may set
    /// it only if it has added all existing fragments, and no part of the stripe is freed (K11).
    pub fn solve(&mut self, may_encode: bool) -> io::Result<SolvedStripe> {
        let mut best: Option<SolvedStripe> = None;
        for header in self.headers() {
            // A cell can have a valid checksum and still be wrong. So decode the stripe again without each fragment in
            // turn, until the result matches the stripe's checksum.
            let read = Slot::ALL.into_iter().filter(|slot| self.fragment(*slot).is_some());
            let has_spare = read.clone().count() > header.code.data();
            let omissible = if has_spare { read.collect() } else { SlotSet::NONE };
            for left_out in [None].into_iter().chain(omissible.iter().map(Some)) {
                let solved = self.decode(&header, left_out)?;
                if solved.rank() == (0, false) {
                    return Ok(solved);
                }
                let has_lost_columns = left_out.is_none() && solved.coded.is_some();
                best = best.into_iter().chain([solved]).min_by_key(SolvedStripe::rank);
                if has_lost_columns {
                    break;
                }
            }
        }
        match best {
            Some(best) => Ok(best),
            None => self.of_copies(may_encode),
        }
    }

    /// The distinct fragment headers, the most frequent first. There are several only if an old directory was restored.
    fn headers(&self) -> Vec<StripeHeader> {
        let mut counted: Vec<(StripeHeader, usize)> = Vec::new();
        for header in Slot::ALL.into_iter().filter_map(|slot| self.header_on(slot)) {
            match counted.iter_mut().find(|(known, _)| *known == header) {
                Some((_, count)) => *count += 1,
                None => counted.push((header, 1)),
            }
        }
        counted.sort_by_key(|(_, count)| SLOTS - count);
        counted.into_iter().map(|(header, _)| header).collect()
    }

    fn decode(&self, header: &StripeHeader, left_out: Option<Slot>) -> io::Result<SolvedStripe> {
        let fragments = Slot::ALL.map(|slot| if Some(slot) == left_out { None } else { self.fragment(slot) });
        let mut input = in_huge_pages(BUFFER)?;
        let lost = header.decode_all(&fragments, &mut input);
        let mut is_complete = header.is_of(&input);
        if !is_complete && self.copied.is_some() {
            self.fill_from_copies(&mut input);
            is_complete = header.is_of(&input);
        }
        let header = header.clone();
        seeded_bug!(EncodedOtherwise: input[STRIPE as usize - 1] = 1;);
        seeded_bug!(EncodedOtherwise: header = StripeHeader::of(header.at, header.code, self.spec.geometry.seed(), &input));
        let mut solved = self.solved(input);
        // If only some columns of the stripe are lost, still prepare its fragments, so that repair can rewrite the
        // cells of the other columns.
        let is_partial = left_out.is_none() && (1..header.columns).contains(&lost.len()) && !solved.nowhere.is_empty();
        if Some(header.code) == self.spec.code && (is_complete || is_partial) {
            let lost = if is_complete { Vec::new() } else { lost };
            solved.coded = Some(CodedStripe::new(header, &solved.input, lost)?);
        }
        Ok(solved)
    }

    fn fill_from_copies(&self, input: &mut [u8]) {
        let Some(copied) = &self.copied else { return };
        for (from, (to, _)) in &self.groups {
            let range = self.spec.offsets(Gap { from: *from, to: *to });
            input[range.clone()].copy_from_slice(&copied[range]);
        }
    }

    /// Assembles the stripe from full copies, without fragments. A stripe is erasure coded for the first time only if
    /// each of its groups is identical in two AZs (K1).
    fn of_copies(&mut self, may_encode: bool) -> io::Result<SolvedStripe> {
        // This holds for both numbers of AZs, because a move can change the number while the volume is open.
        let in_two_azs = |slots: SlotSet| {
            let azs = |count: usize| slots.iter().map(move |slot| slot.az_among(count));
            [2, 3].into_iter().all(|count| azs(count).min() < azs(count).max())
        };
        let is_agreed = self.groups.values().all(|(_, holders)| in_two_azs(*holders));
        let input = match self.copied.take() {
            Some(copied) => copied,
            None => in_huge_pages(BUFFER)?,
        };
        let mut solved = self.solved(input);
        if let Some(code) = self.spec.code
            && may_encode
            && is_agreed
            && solved.is_complete()
        {
            let header = StripeHeader::of(self.spec.at, code, self.spec.geometry.seed(), &solved.input);
            solved.coded = Some(CodedStripe::new(header, &solved.input, Vec::new())?);
            self.groups.clear();
        } else {
            // Keep the groups that were read, because more copies may be added and the stripe assembled again.
            self.copied.insert(in_huge_pages(BUFFER)?).copy_from_slice(&solved.input);
        }
        Ok(solved)
    }

    fn solved(&self, input: MmapMut) -> SolvedStripe {
        let FoundInStripe { mut groups, nowhere } = self.spec.find_groups(self.spec.at, &input);
        // Drop groups that have two different valid versions. Either may be the right one, so neither is copied to
        // other slots.
        groups.retain(|group| self.differs.iter().all(|differs| differs.at != group.from));
        let input = Bytes::from_owner(input);
        SolvedStripe { spec: self.spec.clone(), input, coded: None, groups, nowhere, differs: self.differs.clone() }
    }
}

fn differing(at: Lsn, first: SlotSet, second: SlotSet) -> Option<Differs> {
    Some(Differs { at, slots: (first.iter().next()?, second.iter().next()?) })
}
