//! Reads ranges of the log from fragments, and remembers the headers of stripes.

use crate::base::locks::RwLock;
use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet};
use crate::engine::disk::{self, FilePart, SlotDirs};
use crate::engine::format::erasure_code::{CELL, ErasureCode};
use crate::engine::format::file_name::FileName;
use crate::engine::format::stripe::{CellRun, PAYLOAD, STRIPE, StripeHeader};
use crate::engine::format::superblock::Geometry;
use crate::engine::slot::read_around::read_or_empty;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

/// The maximum number of remembered stripes. Each takes up to 2 KiB.
const KNOWN_MAX: u64 = 4096;

/// The form in which earlier reads found each stripe. This is only a hint for what to try first.
#[derive(Default)]
pub struct KnownStripes {
    /// The end of the highest stripe that had fragments.
    coded_below: AtomicU64,
    recent: RwLock<RecentStripes>,
}

#[derive(Default)]
struct RecentStripes {
    /// Each stripe's address, and its header if it has fragments, keyed by the stripe's number modulo [`KNOWN_MAX`].
    found: BTreeMap<u64, (Lsn, Option<StripeHeader>)>,
    /// The erasure code of the most recently found stripe, if that stripe's fragments include all its zero padding (it
    /// is *flat*).
    flat: Option<ErasureCode>,
}

/// How a stripe is expected to be stored: as full copies, or as fragments.
pub enum ExpectedForm {
    Copies,
    Fragments(StripeHeader),
    /// The stripe is expected to be stored as fragments, but no fragment header has been read yet. The header can often
    /// be guessed from a neighboring stripe, because most stripes are erasure coded in the same way: with all their
    /// zero padding included.
    Unseen(Option<StripeHeader>),
}

impl ExpectedForm {
    /// The known or guessed stripe header, which locates log bytes in the fragments. `None` for full copies.
    pub fn layout(&self) -> Option<&StripeHeader> {
        match self {
            ExpectedForm::Copies => None,
            ExpectedForm::Fragments(header) => Some(header),
            ExpectedForm::Unseen(guess) => guess.as_ref(),
        }
    }
}

impl KnownStripes {
    pub fn expected(&self, at: Lsn) -> ExpectedForm {
        if at.0 >= self.coded_below.load(Ordering::Relaxed) {
            return ExpectedForm::Copies;
        }
        let at = at.floor(STRIPE);
        let recent = self.recent.read();
        match recent.found.get(&(at.0 / STRIPE % KNOWN_MAX)).filter(|(known, _)| *known == at) {
            Some((_, header)) => header.clone().map_or(ExpectedForm::Copies, ExpectedForm::Fragments),
            None => ExpectedForm::Unseen(recent.flat.map(|code| StripeHeader::of_flat(at, code))),
        }
    }

    /// Records that the stripe at `at` was read from fragments with `header`, or from a copy if that is `None`.
    pub fn found(&self, at: Lsn, header: Option<StripeHeader>) {
        let at = at.floor(STRIPE);
        let mut recent = self.recent.write();
        if header.is_some() {
            self.coded_below.fetch_max(at.0 + STRIPE, Ordering::Relaxed);
        }
        recent.flat = header.as_ref().filter(|header| header.is_flat()).map(|header| header.code);
        recent.found.insert(at.0 / STRIPE % KNOWN_MAX, (at, header));
    }
}

/// The state of one read from fragments: the order of the slots, and which of them were slow or damaged.
pub struct FragmentReads<'a> {
    pub dirs: &'a SlotDirs,
    pub geometry: &'a Geometry,
    /// The slots in the order in which they are asked.
    pub order: [Slot; SLOTS],
    /// Slots that are asked only if the others do not suffice.
    pub avoided: SlotSet,
    /// Slots that have not answered in time. They are not asked again.
    pub silent: Cell<SlotSet>,
    /// The slots on which a needed cell was bad.
    pub bad: Cell<SlotSet>,
}

fn range_of(header: &StripeHeader, at: Lsn, len: usize) -> Range<usize> {
    let from = (at - header.at) as usize;
    from..from + len
}

/// Rebuilds `len` bytes of log at `at` by restoring the trailing zeros that fragments omit. `dense` holds the bytes
/// that were read from the fragments.
pub fn expanded(header: &StripeHeader, at: Lsn, len: usize, mut dense: Vec<u8>) -> Vec<u8> {
    dense.resize(len, 0);
    header.expand(range_of(header, at, len), &mut dense);
    dense
}

impl FragmentReads<'_> {
    pub fn slots(&self) -> impl Iterator<Item = Slot> {
        self.order.into_iter().filter(|slot| self.dirs[slot.index()].is_some() && !self.silent.get().contains(*slot))
    }

    /// Marks the slot as not answering if `e` is a timeout.
    pub fn failed(&self, slot: Slot, e: &io::Error) {
        if e.kind() == io::ErrorKind::TimedOut {
            self.silent.set(self.silent.get().with(slot));
        }
    }

    fn part(&self, at: Lsn, cells: Range<usize>) -> FilePart {
        let (name, offset) = FileName::fragment_of(at, self.geometry.pg_size);
        FilePart { name, offset: offset + cells.start as u64, len: cells.len() }
    }

    fn read(&self, slot: Slot, part: FilePart, f: &mut dyn FnMut(&[u8])) -> io::Result<()> {
        let dir = match &self.dirs[slot.index()] {
            Some(dir) if !self.silent.get().contains(slot) => dir,
            _ => return Err(io::ErrorKind::NotFound.into()),
        };
        let read = dir.read_with(part.name, part.offset, part.len, f);
        if let Err(e) = &read {
            self.failed(slot, e);
        }
        read
    }

    /// The header of the slot's fragment of the stripe that holds `at`.
    pub fn header(&self, slot: Slot, at: Lsn) -> Option<StripeHeader> {
        let mut header = None;
        let mut decode =
            |bytes: &[u8]| header = StripeHeader::decode(bytes, at.floor(STRIPE), self.geometry.seed(), slot);
        self.read(slot, self.part(at, 0..CELL), &mut decode).ok()?;
        header
    }

    /// Locates a range of log in the data fragments, one part per fragment. A part is `None` if its slot is in
    /// `avoided`.
    pub fn locate(
        &self,
        header: &StripeHeader,
        at: Lsn,
        len: usize,
    ) -> impl Iterator<Item = Option<(Slot, FilePart, CellRun)>> {
        header.runs(range_of(header, at, len)).map(move |run| {
            let slot = header.slot_of(run.fragment);
            (!self.avoided.contains(slot)).then(|| (slot, self.part(at, run.cells()), run))
        })
    }

    /// Reads a range from the data fragments alone. Cell checksums are not verified, because records have their own.
    pub fn unchecked(&self, header: &StripeHeader, at: Lsn, len: usize) -> io::Result<Vec<u8>> {
        let mut dense = Vec::with_capacity(len);
        for located in self.locate(header, at, len) {
            let (slot, part, run) = located.ok_or(io::ErrorKind::NotFound)?;
            self.read(slot, part, &mut |cells| run.extract(cells, &mut dense))?;
        }
        Ok(expanded(header, at, len, dense))
    }

    /// Decodes a range of log from any valid cells. A column with too few valid cells reads as zeros.
    pub fn decoded(&self, header: &StripeHeader, left_out: Option<Slot>, at: Lsn, len: usize) -> Vec<u8> {
        let mut dense = Vec::with_capacity(len);
        for run in header.runs(range_of(header, at, len)) {
            let own = Some(header.slot_of(run.fragment)).filter(|slot| !self.avoided.contains(*slot));
            let mut slots: Vec<Slot> = self.slots().filter(|slot| Some(*slot) != left_out).collect();
            slots.sort_by_key(|slot| Some(*slot) != own);
            let mut unasked = slots.iter().copied();
            let mut cells: [Option<Vec<u8>>; SLOTS] = Default::default();
            let mut payloads = vec![0; run.columns.len() * PAYLOAD];
            for count in [usize::from(slots.first() == own.as_ref()), header.code.data(), SLOTS] {
                let part = self.part(at, run.cells());
                let parts: Vec<(Slot, FilePart)> = unasked.by_ref().take(count).map(|slot| (slot, part)).collect();
                self.read_cells(&parts, &mut cells);
                let faults = header.decode_run(&run, &cells.each_ref().map(Option::as_deref), &mut payloads);
                self.bad.set(self.bad.get().union(faults.bad));
                if faults.lost.is_empty() {
                    break;
                }
            }
            dense.extend_from_slice(&payloads[run.bytes]);
        }
        expanded(header, at, len, dense)
    }

    /// Reads cells from several slots in parallel. A failed read is repeated around bad sectors, so only their columns
    /// are lost.
    fn read_cells(&self, parts: &[(Slot, FilePart)], cells: &mut [Option<Vec<u8>>; SLOTS]) {
        disk::read_across(self.dirs, parts, &mut |i, read| match read {
            Ok(bytes) => cells[parts[i].0.index()] = Some(bytes.to_vec()),
            Err(e) => self.failed(parts[i].0, &e),
        });
        for (slot, part) in parts.iter().filter(|(slot, _)| !self.silent.get().contains(*slot)) {
            if let (Some(dir), unread @ None) = (&self.dirs[slot.index()], &mut cells[slot.index()]) {
                *unread = Some(read_or_empty(&**dir, part.name, part.offset, part.len).unwrap_or_default().to_vec());
            }
        }
    }
}
