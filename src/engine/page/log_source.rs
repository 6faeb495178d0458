//! All page reads reach the slots through this module, whether the slots hold copies or fragments. It chooses where to
//! read first, tries the next place if the caller rejects the bytes, and reports bad copies for repair.

use crate::base::bugs::seeded_bug;
use crate::base::locks::Mutex;
use crate::base::lsn::{Lsn, SLOTS, Slot, SlotSet, format};
use crate::engine::disk::{self, FilePart, SlotDir, SlotDirs};
use crate::engine::format::file_name::FileName;
use crate::engine::format::stripe::StripeHeader;
use crate::engine::format::superblock::Geometry;
use crate::engine::format::tail_file;
use crate::engine::page::stripes::{ExpectedForm, FragmentReads, KnownStripes, expanded};
use crate::engine::slot::read_around;
use crate::error::SlotFault;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

/// Why each slot's copy is bad.
pub type ReadFaults = Vec<(Slot, SlotFault)>;

/// The maximum number of bad copies queued for repair. Others are dropped: a later read or the scrub finds them again.
const BAD_COPIES_MAX: usize = 256;
/// Number of reads for which a slot is asked last after a read of it timed out.
const HUNG_READS: u64 = 10_000;
/// A slot whose reads take more than this many times as long as those of the fastest slot is slow.
const SLOW_FACTOR: u64 = 2;
/// Reads normally avoid slow slots. One in this many reads does not, to detect when those slots are fast again. That is
/// too rare to affect the 99th percentile of latency.
const SLOW_RETRY: u64 = 31;

pub struct LogSource {
    geometry: Geometry,
    pub dirs: SlotDirs,
    stripes: KnownStripes,
    /// Slots that are asked last, because they are unavailable or have a gap. One bit a slot.
    last: AtomicU8,
    /// For each slot, the address from which its log writes may still be outstanding.
    unwritten: [AtomicU64; SLOTS],
    /// The number of log reads so far.
    reads: AtomicU64,
    /// For each slot on which a read timed out: the slot is asked last until the counter `reads` reaches this value.
    hung_until: [AtomicU64; SLOTS],
    /// The number of bad copies that reads have skipped.
    pub bad_copies: AtomicU64,
    /// The addresses of records for which a read found a bad copy on a slot that should have a good one. They stay here
    /// until repair collects them.
    unreported: Mutex<Vec<Lsn>>,
    /// Called when a read has found a bad copy and added its address to `unreported`.
    on_bad_copy: OnceLock<Box<dyn Fn() + Send + Sync>>,
    /// See [`LogSource::follow_new_disks`].
    follows_new_disks: AtomicBool,
}

/// A segment or a set of fragments that may hold the log at an address. The caller verifies the bytes.
pub enum LogPlace<'a> {
    Segment { dir: &'a dyn SlotDir, name: FileName, offset: u64 },
    Fragments(&'a dyn Fn(usize) -> io::Result<Vec<u8>>),
}

impl LogPlace<'_> {
    /// Reads at most `len` bytes and passes them to `f`. Times out if the disk hangs.
    pub fn read_with(&self, len: usize, f: &mut dyn FnMut(&[u8])) -> io::Result<()> {
        match self {
            LogPlace::Segment { dir, name, offset } => dir.read_with(*name, *offset, len, f),
            LogPlace::Fragments(read) => read(len).map(|bytes| f(&bytes)),
        }
    }

    pub fn read_shared(&self, len: usize) -> io::Result<Arc<Vec<u8>>> {
        match self {
            LogPlace::Segment { dir, name, offset } => dir.read_shared(*name, *offset, len),
            LogPlace::Fragments(read) => read(len).map(Arc::new),
        }
    }

    /// Reads a segment around bad sectors after a read has failed. Returns nothing for fragments, which are decoded
    /// instead.
    pub fn read_around(&self, len: usize) -> Arc<Vec<u8>> {
        match self {
            LogPlace::Segment { dir, name, offset } => {
                read_around::read_or_empty(*dir, *name, *offset, len).unwrap_or_default()
            }
            LogPlace::Fragments(_) => Arc::default(),
        }
    }
}

/// A callback that reads from one `LogPlace` and verifies the bytes.
pub type PlaceAttempt<'a, T> = &'a dyn Fn(&LogPlace<'_>) -> Result<T, SlotFault>;

/// The bytes from an address to the end of its frame.
pub fn rest_of_frame(at: Lsn) -> usize {
    (format::FRAME - at.0 % format::FRAME) as usize
}

/// Returns the slots whose reads are slow. `paces` holds each slot's time per read, or 0 if that time is unknown. A
/// slot with an unknown time does not count as slow.
fn slow_slots(paces: [u64; SLOTS]) -> SlotSet {
    let fastest = paces.iter().copied().filter(|pace| *pace > 0).min().unwrap_or(0);
    Slot::ALL.into_iter().filter(|s| paces[s.index()] > SLOW_FACTOR * fastest).collect()
}

impl LogSource {
    pub fn new(geometry: Geometry, dirs: SlotDirs) -> LogSource {
        LogSource {
            geometry,
            dirs,
            stripes: KnownStripes::default(),
            last: AtomicU8::new(0),
            unwritten: [const { AtomicU64::new(Lsn::MAX.0) }; SLOTS],
            reads: AtomicU64::new(0),
            hung_until: Default::default(),
            bad_copies: AtomicU64::new(0),
            unreported: Mutex::default(),
            on_bad_copy: OnceLock::new(),
            follows_new_disks: AtomicBool::new(false),
        }
    }

    /// A slot's directory may be replaced while this reader is open. After this call, a read that finds no good copy
    /// tries again in the new directories. Use this only for a state that the volume retains, because the new
    /// directories may lack the log of other states.
    pub fn follow_new_disks(&self) {
        self.follows_new_disks.store(true, Ordering::Relaxed);
    }

    /// Makes reads try these slots only if no other has a good copy. The other slots take turns.
    pub fn set_read_last(&self, slots: SlotSet) {
        let bits = slots.iter().fold(0, |bits, s| bits | 1 << s.0);
        self.last.store(bits, Ordering::Relaxed);
    }

    /// Records a live slot's cursor. A slot that lacks a record at or above its cursor is only lagging, not damaged.
    pub fn set_cursor(&self, slot: Slot, cursor: Option<Lsn>) {
        self.unwritten[slot.index()].store(cursor.unwrap_or(Lsn::MAX).0, Ordering::Relaxed);
    }

    /// Sets the function that is called when a read finds a bad copy. Only the first function that is set takes effect.
    pub fn on_bad_copy(&self, hook: impl Fn() + Send + Sync + 'static) {
        let _ = self.on_bad_copy.set(Box::new(hook));
    }

    /// Takes the addresses of the bad copies found since the last call. Returns none if a read is adding one right now.
    pub fn take_bad_copies(&self) -> Vec<Lsn> {
        match self.unreported.try_lock() {
            Some(mut found) => std::mem::take(&mut *found),
            None => Vec::new(),
        }
    }

    /// Reports the record at `lsn` to repair. `faults` lists the bad copies that a read found. A fault does not trigger
    /// a repair if it is a timeout, or if its slot is already known to be unavailable or to have a gap.
    pub fn report_bad_copies(&self, lsn: Lsn, faults: &ReadFaults) {
        self.bad_copies.fetch_add(faults.len() as u64, Ordering::Relaxed);
        let last = self.last.load(Ordering::Relaxed);
        let timed_out = |f: &SlotFault| matches!(f, SlotFault::Io(e) if e.kind() == io::ErrorKind::TimedOut);
        if faults.iter().any(|(s, f)| last >> s.0 & 1 == 0 && !timed_out(f)) {
            let mut found = self.unreported.lock();
            if found.len() < BAD_COPIES_MAX {
                found.push(lsn);
            }
            drop(found);
            if let Some(hook) = self.on_bad_copy.get() {
                hook();
            }
        }
    }

    /// Begins a read by ordering the slots. The first slot rotates. Slow slots come after the others, and slots that
    /// hang, have gaps or are unavailable come last.
    pub fn lookup(&self) -> LogLookup<'_> {
        let reads = self.reads.fetch_add(1, Ordering::Relaxed);
        let hangs = |s: &Slot| self.hung_until[s.index()].load(Ordering::Relaxed) > reads;
        let pace = |s: Slot| self.dirs[s.index()].as_ref().map_or(0, |dir| dir.pace());
        let slow = if reads.is_multiple_of(SLOW_RETRY) { SlotSet::NONE } else { slow_slots(Slot::ALL.map(pace)) };
        let last = self.last.load(Ordering::Relaxed);
        let avoided: SlotSet = Slot::ALL.into_iter().filter(|s| last >> s.0 & 1 == 1 || hangs(s)).collect();
        let first = (reads % SLOTS as u64) as u8;
        let mut order = Slot::ALL.map(|s| Slot((s.0 + first) % SLOTS as u8));
        if avoided.union(slow) != SlotSet::NONE {
            order.sort_by_key(|s| if avoided.contains(*s) { 2 } else { u8::from(slow.contains(*s)) });
        }
        let slots = FragmentReads {
            dirs: &self.dirs,
            geometry: &self.geometry,
            order,
            avoided,
            silent: Default::default(),
            bad: Default::default(),
        };
        LogLookup { source: self, slots }
    }

    /// The first group in a tail file for which `accept` returns a value. The end of an earlier epoch may still exist
    /// only in tail files.
    pub fn in_tail_files<T>(&self, accept: impl Fn(Lsn, &[u8]) -> Option<T>) -> Option<T> {
        for dir in self.dirs.iter().flatten() {
            for name in dir.list().unwrap_or_default().into_iter().filter(|n| matches!(n, FileName::Tail(_))) {
                let Ok(bytes) = read_around::read_whole(&**dir, name, tail_file::BYTES_MAX) else { continue };
                let groups = tail_file::decode(&bytes, self.geometry.volume).unwrap_or_default();
                if let Some(found) = groups.into_iter().find_map(|(at, group)| accept(at, group)) {
                    return Some(found);
                }
            }
        }
        None
    }
}

/// The state of one read, including the order in which it tries the slots.
pub struct LogLookup<'a> {
    source: &'a LogSource,
    slots: FragmentReads<'a>,
}

impl Drop for LogLookup<'_> {
    fn drop(&mut self) {
        for slot in self.slots.silent.get().iter() {
            let until = self.source.reads.load(Ordering::Relaxed) + HUNG_READS;
            self.source.hung_until[slot.index()].store(until, Ordering::Relaxed);
        }
    }
}

impl LogLookup<'_> {
    /// The first successful result of `attempt` for the log at `at`, and the bad copies that were found before it.
    ///
    /// It fails only after it has tried full copies, then fragments, and then full copies again, because slots may
    /// convert the stripe in either direction meanwhile (K8).
    pub fn find<T>(&self, at: Lsn, attempt: PlaceAttempt<'_, T>) -> Result<(T, ReadFaults), ReadFaults> {
        let found = self.in_any_form(at, attempt);
        if found.is_ok() || !self.source.follows_new_disks.load(Ordering::Relaxed) {
            return found;
        }
        for slot in Slot::ALL {
            if self.source.dirs[slot.index()].as_ref().is_some_and(|dir| dir.follow_replacement()) {
                self.slots.silent.set(self.slots.silent.get().without(slot));
            }
        }
        // Retry even if the loop above found no slot whose directory was replaced. Another read may already have
        // switched that slot to its new directory.
        self.in_any_form(at, attempt)
    }

    fn in_any_form<T>(&self, at: Lsn, attempt: PlaceAttempt<'_, T>) -> Result<(T, ReadFaults), ReadFaults> {
        let expected = self.source.stripes.expected(at);
        let expects_copies = matches!(expected, ExpectedForm::Copies);
        if !expects_copies && let Some(found) = self.as_expected(at, &expected, attempt) {
            return Ok(found);
        }
        let mut faults = match self.in_copies(at, attempt) {
            Ok(found) if expects_copies => return Ok(found),
            Ok(found) => {
                self.source.stripes.found(at, None);
                return Ok(found);
            }
            Err(faults) => faults,
        };
        seeded_bug!(FormsAskedOnce: return self.in_fragments(at, attempt).ok_or(faults));
        if let Some(found) = self.in_fragments(at, attempt) {
            return Ok(found);
        }
        if let Ok(found) = self.in_copies(at, attempt) {
            return Ok(found);
        }
        // Close the fragment files that this process has open, because they may have been deleted and recreated
        // meanwhile.
        for dir in self.slots.slots().flat_map(|slot| &self.source.dirs[slot.index()]) {
            dir.forget_fragments();
        }
        if let Some(found) = self.in_fragments(at, attempt) {
            return Ok(found);
        }
        for (slot, fault) in &mut faults {
            if let Some(header) = self.slots.header(*slot, at) {
                *fault = SlotFault::TooFewFragments(header.code.data());
            }
        }
        Err(faults)
    }

    fn as_expected<T>(
        &self,
        at: Lsn,
        expected: &ExpectedForm,
        attempt: PlaceAttempt<'_, T>,
    ) -> Option<(T, ReadFaults)> {
        if let Some(layout) = expected.layout()
            && let Ok(found) = attempt(&LogPlace::Fragments(&|len| self.slots.unchecked(layout, at, len)))
        {
            return Some((found, Vec::new()));
        }
        match expected {
            ExpectedForm::Fragments(header) => self.decoded(at, header, None, attempt),
            _ => self.in_fragments(at, attempt),
        }
    }

    fn in_copy<T>(&self, slot: Slot, at: Lsn, attempt: PlaceAttempt<'_, T>) -> Result<T, SlotFault> {
        let dir = self.source.dirs[slot.index()].as_deref().ok_or(SlotFault::Missing)?;
        if self.slots.silent.get().contains(slot) {
            return Err(SlotFault::Io(io::ErrorKind::TimedOut.into()));
        }
        let (name, offset) = FileName::segment_of(at, self.source.geometry.pg_size);
        let found = attempt(&LogPlace::Segment { dir, name, offset });
        if let Err(SlotFault::Io(e)) = &found {
            self.slots.failed(slot, e);
        }
        found
    }

    fn in_copies<T>(&self, at: Lsn, attempt: PlaceAttempt<'_, T>) -> Result<(T, ReadFaults), ReadFaults> {
        let mut faults = ReadFaults::new();
        let mut behind = SlotSet::NONE;
        for slot in self.slots.order.into_iter().filter(|slot| self.source.dirs[slot.index()].is_some()) {
            // A slot that is only lagging behind the writer is not reported as having a bad copy. Check for that before
            // the read, because the slot may catch up during it.
            if at.0 >= self.source.unwritten[slot.index()].load(Ordering::Relaxed) {
                behind.insert(slot);
            }
            match self.in_copy(slot, at, attempt) {
                Ok(found) => {
                    // A hole in a slot's segment is not a bad copy if the slot stores that stripe as a fragment instead
                    // (K8).
                    faults.retain(|(slot, _)| !behind.contains(*slot) && !self.has_fragment(*slot, at));
                    return Ok((found, faults));
                }
                Err(fault) => faults.push((slot, fault)),
            }
        }
        Err(faults)
    }

    /// Reads the log at `at` from fragments, trying each distinct stripe header that a slot has.
    pub fn in_fragments<T>(&self, at: Lsn, attempt: PlaceAttempt<'_, T>) -> Option<(T, ReadFaults)> {
        let mut tried = Vec::new();
        for header in self.slots.slots().filter_map(|slot| self.slots.header(slot, at)) {
            if tried.contains(&header) {
                continue;
            }
            // A cell may pass its checksum and still be wrong, so also try leaving out each slot in turn.
            let mut left_out = [None].into_iter().chain(Slot::ALL.map(Some));
            if let Some(found) = left_out.find_map(|left_out| self.decoded(at, &header, left_out, attempt)) {
                self.source.stripes.found(at, Some(header));
                return Some(found);
            }
            tried.push(header);
        }
        None
    }

    fn decoded<T>(
        &self,
        at: Lsn,
        header: &StripeHeader,
        left_out: Option<Slot>,
        attempt: PlaceAttempt<'_, T>,
    ) -> Option<(T, ReadFaults)> {
        self.slots.bad.set(left_out.into_iter().collect());
        let found = attempt(&LogPlace::Fragments(&|len| Ok(self.slots.decoded(header, left_out, at, len)))).ok()?;
        // Report a bad fragment only for slots that have no good full copy of this log either.
        let bad = self.slots.bad.get().iter().filter(|slot| self.in_copy(*slot, at, attempt).is_err());
        Some((found, bad.map(|slot| (slot, SlotFault::Damaged("its fragment fails verification".into()))).collect()))
    }

    pub fn has_fragment(&self, slot: Slot, at: Lsn) -> bool {
        self.slots.header(slot, at).is_some()
    }

    /// The length of each slot's fragment of the stripe at `at`. `None` if no slot has a fragment of that stripe.
    pub fn fragment_len(&self, at: Lsn) -> Option<u64> {
        self.slots.slots().find_map(|slot| self.slots.header(slot, at)).map(|header| header.fragment_len() as u64)
    }

    /// Whether the log at `at` is probably stored as full copies.
    pub fn expects_copies(&self, at: Lsn) -> bool {
        matches!(self.source.stripes.expected(at), ExpectedForm::Copies)
    }

    /// Reads ranges in parallel, each from the one place where it is expected. Calls `f` with the index and the
    /// unverified bytes of each range that could be read.
    pub fn read_expected(&self, ranges: &[(Lsn, usize)], f: &mut dyn FnMut(usize, &[u8])) {
        let Some(first) = self.slots.slots().next() else { return };
        let mut parts = Vec::with_capacity(ranges.len());
        let mut layouts = Vec::with_capacity(ranges.len());
        for (i, &(at, len)) in ranges.iter().enumerate() {
            let expected = self.source.stripes.expected(at);
            if let Some(header) = expected.layout() {
                for (slot, part, run) in self.slots.locate(header, at, len).take(1).flatten() {
                    parts.push((slot, part));
                    layouts.push((i, Some((header.clone(), run))));
                }
            } else if let ExpectedForm::Copies = expected {
                let (name, offset) = FileName::segment_of(at, self.source.geometry.pg_size);
                parts.push((first, FilePart { name, offset, len }));
                layouts.push((i, None));
            }
        }
        disk::read_across(&self.source.dirs, &parts, &mut |n, read| match (read, &layouts[n]) {
            (Err(e), _) => self.slots.failed(parts[n].0, &e),
            (Ok(bytes), (i, None)) => f(*i, bytes),
            (Ok(cells), (i, Some((header, run)))) => {
                let (at, len) = ranges[*i];
                let mut dense = Vec::with_capacity(len);
                run.extract(cells, &mut dense);
                f(*i, &expanded(header, at, len, dense));
            }
        });
    }

    /// Reads a frame from the place where it is expected, without verifying it. `frame` is left empty if the read
    /// fails.
    pub fn read_frame(&self, at: Lsn, frame: &mut Vec<u8>) {
        frame.clear();
        let len = format::FRAME as usize;
        match self.source.stripes.expected(at) {
            ExpectedForm::Copies => self.read_expected(&[(at, len)], &mut |_, bytes| bytes.clone_into(frame)),
            ExpectedForm::Fragments(header) => *frame = self.slots.decoded(&header, None, at, len),
            ExpectedForm::Unseen(_) => {
                let found = self.in_fragments(at, &|place| place.read_shared(len).map_err(SlotFault::Io));
                *frame = found.map_or(Vec::new(), |(bytes, _)| Arc::unwrap_or_clone(bytes));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_is_slow_if_its_reads_take_more_than_twice_as_long_as_the_fastest() {
        for (paces, want) in [
            ([0; SLOTS], SlotSet::NONE),
            ([60, 61, 70, 110, 0, 120], SlotSet::NONE),
            ([60, 600, 70, 121, 0, 0], [1, 3].map(Slot).into_iter().collect()),
            ([0, 0, 0, 0, 0, 600], SlotSet::NONE),
        ] {
            assert_eq!(slow_slots(paces), want, "{paces:?}");
        }
    }
}
