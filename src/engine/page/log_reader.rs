//! Reads records of the log from the slots. It chooses which slot to ask first, checks the answer, turns to the next
//! slot if the copy is bad, and reports bad copies for repair.

use crate::engine::checkpoint::freed::FreedRanges;
use crate::engine::checkpoint::page_table::{self, TableRoot};
use crate::engine::checkpoint::pending::{self, PendingChanges};
use crate::engine::disk::{self, FilePart, SlotDir, SlotDirs};
use crate::engine::format::file_name::FileName;
use crate::engine::format::record::{self, RecordFault, RecordFields, RecordKind};
use crate::engine::format::superblock::Geometry;
use crate::engine::format::tail_file;
use crate::engine::format::{group, pack, patch};
use crate::engine::page::newest_freed;
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::remote::seventh::SeventhCopy;
use crate::engine::seal::vault::Vault;
use crate::engine::slot::read_around;
use crate::error::{ReadError, SlotFault, SlotFaults};
use crate::lsn::{EpochNumber, Lsn, PageId, SLOTS, Slot, SlotSet, format};
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use std::collections::HashMap;
use std::io;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

/// Reads records from the slots. A copy counts if it verifies, names its own address, and belongs to an epoch that
/// holds the address.
pub struct LogReader {
    geometry: Geometry,
    seed: u32,
    dirs: SlotDirs,
    history: RwLock<EpochHistory>,
    /// Slots that are asked last, because they are unavailable or have a gap. One bit a slot.
    last: AtomicU8,
    /// The address from which each slot may still wait for its write.
    unwritten: [AtomicU64; SLOTS],
    /// Number of reads so far.
    reads: AtomicU64,
    /// A slot on which a read timed out is asked last until `reads` reaches this number.
    hung_until: [AtomicU64; SLOTS],
    /// Number of bad copies in whose place another copy was read.
    pub bad_copies: AtomicU64,
    unreported: BadCopies,
    pub vault: Arc<Vault>,
    seventh: Option<Arc<SeventhCopy>>,
}

/// Addresses of records that have a bad copy on a slot that should have a good one, until repair takes them.
#[derive(Default)]
struct BadCopies {
    found: Mutex<Vec<Lsn>>,
    /// Called when an address was added.
    hook: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

/// Further addresses are dropped: a later read or the scrub finds them again.
const BAD_COPIES_MAX: usize = 256;

/// Why each slot's copy is bad, when none is good.
pub type ReadFaults = Vec<(Slot, SlotFault)>;

/// A record that was read and verified.
#[derive(Clone, Debug)]
pub struct OwnedRecord {
    pub len: u64,
    pub fields: RecordFields,
    pub payload: Bytes,
}

impl OwnedRecord {
    /// Opens the record if it is sealed, and unpacks it if it is packed.
    pub fn open(r: &record::Record<'_>, vault: &Vault) -> Result<OwnedRecord, RecordFault> {
        vault.open_in_buffer(r, OwnedRecord::of)?
    }

    fn of(r: &record::Record<'_>, buffer: Option<&Bytes>) -> Result<OwnedRecord, RecordFault> {
        let is_valid = |plain: &Bytes| patch::is_valid(r.fields.ranges, plain);
        let payload = match r.fields.packed {
            true => pack::unpack(r.payload).filter(is_valid).ok_or(RecordFault::Packed)?,
            false => buffer.map_or_else(|| Bytes::copy_from_slice(r.payload), |buffer| buffer.slice_ref(r.payload)),
        };
        Ok(OwnedRecord { len: r.len, fields: r.fields, payload })
    }
}

/// A record without its payload.
#[derive(Clone, Copy, Debug)]
pub struct RecordBrief {
    pub lsn: Lsn,
    pub len: u64,
    pub fields: RecordFields,
    /// If the record ends an MTR: the wall clock at its commit.
    pub stamp: Option<u64>,
}

impl RecordBrief {
    /// The first address behind the record.
    pub fn end(&self) -> Lsn {
        self.lsn + self.len
    }

    fn of(r: &record::Record<'_>) -> RecordBrief {
        RecordBrief { lsn: r.lsn, len: r.len, fields: r.fields, stamp: r.cpl.map(|c| c.wall_us) }
    }
}

/// The groups in a part of one frame, read from one slot. All of them verify.
pub struct ReadPart {
    from: Lsn,
    bytes: Arc<Vec<u8>>,
    pub records: Vec<RecordBrief>,
    vault: Arc<Vault>,
    seed: u32,
}

impl ReadPart {
    /// The record at `lsn`, if one begins there.
    pub fn record(&self, lsn: Lsn) -> Option<OwnedRecord> {
        self.records.binary_search_by_key(&lsn, |r| r.lsn).ok()?;
        let bytes = self.bytes.get((lsn - self.from) as usize..)?;
        record::decode(bytes, lsn, self.seed).and_then(|r| OwnedRecord::open(&r, &self.vault)).ok()
    }
}

/// Approximate length of the record of a page-table node.
pub const NODE: usize = page_table::FANOUT as usize * 8 + 128;

/// Number of reads for which a slot is asked last after a read of it timed out.
const HUNG_READS: u64 = 10_000;

/// A slot whose reads take more than this many times as long as those of the fastest slot is slow.
const SLOW_FACTOR: u64 = 2;
/// In one of this many reads slow slots are asked in their turn, so that it shows when they are fast again. That is too
/// seldom to count at the 99th percentile.
const SLOW_RETRY: u64 = 31;

/// The slow slots. `paces` has the time of a read on each slot, or 0 where it is not known; such a slot is not slow.
fn slow_slots(paces: [u64; SLOTS]) -> SlotSet {
    let fastest = paces.iter().copied().filter(|pace| *pace > 0).min().unwrap_or(0);
    Slot::ALL.into_iter().filter(|s| paces[s.index()] > SLOW_FACTOR * fastest).collect()
}

impl LogReader {
    pub fn new(geometry: Geometry, dirs: SlotDirs, history: EpochHistory) -> LogReader {
        let (last, reads) = (AtomicU8::new(0), AtomicU64::new(0));
        let hung_until = Default::default();
        let seed = geometry.seed();
        LogReader {
            geometry,
            seed,
            dirs,
            history: RwLock::new(history),
            last,
            unwritten: [const { AtomicU64::new(Lsn::MAX.0) }; SLOTS],
            reads,
            hung_until,
            bad_copies: AtomicU64::new(0),
            unreported: BadCopies::default(),
            vault: Arc::default(),
            seventh: None,
        }
    }

    /// A reader that opens sealed records.
    pub fn with_keys(self, vault: &Arc<Vault>) -> LogReader {
        LogReader { vault: vault.clone(), ..self }
    }

    /// A reader that asks a bucket for log that no slot has.
    pub fn with_seventh(self, seventh: Option<Arc<SeventhCopy>>) -> LogReader {
        LogReader { seventh, ..self }
    }

    pub fn geometry(&self) -> Geometry {
        self.geometry
    }

    pub fn history(&self) -> EpochHistory {
        self.history.read().clone()
    }

    pub fn set_history(&self, history: EpochHistory) {
        *self.history.write() = history;
    }

    /// Asks these slots only when no other has a good copy; all others are asked in their turn.
    pub fn set_read_last(&self, slots: SlotSet) {
        let bits = slots.iter().fold(0, |bits, s| bits | 1 << s.0);
        self.last.store(bits, Ordering::Relaxed);
    }

    /// A live slot that lacks a record from its cursor on is only behind, so its copy does not count as bad.
    pub fn set_cursor(&self, slot: Slot, cursor: Option<Lsn>) {
        self.unwritten[slot.index()].store(cursor.unwrap_or(Lsn::MAX).0, Ordering::Relaxed);
    }

    /// Sets the function that is called when a read meets a bad copy. Only the first call counts.
    pub fn on_bad_copy(&self, hook: impl Fn() + Send + Sync + 'static) {
        let _ = self.unreported.hook.set(Box::new(hook));
    }

    /// The addresses of bad copies that were met since the last call. Empty if a read is adding one just now.
    pub fn take_bad_copies(&self) -> Vec<Lsn> {
        match self.unreported.found.try_lock() {
            Some(mut found) => std::mem::take(&mut *found),
            None => Vec::new(),
        }
    }

    /// Reports the record at `lsn` for repair. `faults` are those of the copies that were bad before another one was
    /// good; a slot that is asked last, or that did not answer in time, is no reason for a repair.
    fn report_bad_copies(&self, lsn: Lsn, faults: &ReadFaults) {
        self.bad_copies.fetch_add(faults.len() as u64, Ordering::Relaxed);
        let last = self.last.load(Ordering::Relaxed);
        let timed_out = |f: &SlotFault| matches!(f, SlotFault::Io(e) if e.kind() == io::ErrorKind::TimedOut);
        if faults.iter().any(|(s, f)| last >> s.0 & 1 == 0 && !timed_out(f)) {
            let mut found = self.unreported.found.lock();
            if found.len() < BAD_COPIES_MAX {
                found.push(lsn);
            }
            drop(found);
            if let Some(hook) = self.unreported.hook.get() {
                hook();
            }
        }
    }

    /// The record at `lsn` from any slot. `hint` is the number of bytes that it will probably take.
    pub fn record(&self, lsn: Lsn, hint: usize) -> Result<OwnedRecord, ReadFaults> {
        self.record_by(self.order(), lsn, hint)
    }

    /// Reads several records, each with a hint as for [`LogReader::record`], at once from one slot. A record that has no
    /// good copy there is read from the others. Leaves out those that no slot has.
    pub fn records(&self, wanted: &[(Lsn, usize)]) -> Vec<(Lsn, OwnedRecord)> {
        let mut found = Vec::with_capacity(wanted.len());
        let Some((slot, dir)) = self.order().find_map(|s| Some((s, self.dirs[s.index()].as_ref()?))) else {
            return found;
        };
        let room = |lsn: Lsn| (format::FRAME - lsn.0 % format::FRAME) as usize;
        let is_possible = |(lsn, _): &&(Lsn, usize)| room(*lsn) >= record::HEADER;
        let mut left: Vec<(Lsn, usize)> = wanted.iter().filter(is_possible).copied().collect();
        let mut timed_out = false;
        // Records that are longer than the hint are read a second time, whole.
        for _ in 0..2 {
            let part = |(lsn, hint): &(Lsn, usize)| {
                let (name, offset) = FileName::segment_of(*lsn, self.geometry.pg_size);
                FilePart { name, offset, len: (*hint).clamp(record::HEADER, room(*lsn)) }
            };
            let parts: Vec<FilePart> = left.iter().map(part).collect();
            let mut longer = Vec::new();
            dir.read_parts(&parts, &mut |i, bytes| {
                let lsn = left[i].0;
                match bytes {
                    Ok(bytes) => match record::claimed_len(bytes) {
                        Some(len) if len as usize > parts[i].len => longer.push((lsn, len as usize)),
                        _ => found.extend(self.check(bytes, lsn).ok().map(|record| (lsn, record))),
                    },
                    Err(e) => timed_out |= e.kind() == io::ErrorKind::TimedOut,
                }
            });
            left = longer;
            if left.is_empty() {
                break;
            }
        }
        if timed_out {
            self.is_hung(slot);
        }
        for (lsn, hint) in wanted {
            if !found.iter().any(|(at, _)| at == lsn) {
                // The same slot is asked first, so that its bad copy is reported.
                let first = Some(slot).filter(|_| !timed_out);
                let order = first.into_iter().chain(self.order().filter(|s| Some(*s) != first));
                found.extend(self.record_by(order, *lsn, *hint).ok().map(|record| (*lsn, record)));
            }
        }
        found
    }

    /// Replaces `frame` by the bytes of a frame on one slot, unchecked. It gets none if they cannot be read.
    pub fn read_frame(&self, at: Lsn, frame: &mut Vec<u8>) {
        frame.clear();
        let Some((slot, dir)) = self.order().find_map(|s| Some((s, self.dirs[s.index()].as_ref()?))) else { return };
        let (name, offset) = FileName::segment_of(at, self.geometry.pg_size);
        let read = dir.read_with(name, offset, format::FRAME as usize, &mut |bytes| bytes.clone_into(frame));
        if read.is_err_and(|e| e.kind() == io::ErrorKind::TimedOut) {
            self.is_hung(slot);
        }
    }

    /// The buckets, if a record is in no segment of a volume that may have log only there.
    pub fn only_source_of(&self, lsn: Lsn) -> Option<&Arc<SeventhCopy>> {
        let mut dirs = self.order().filter_map(|slot| self.dirs[slot.index()].as_ref()).peekable();
        let may_lack = self.is_restoring() || dirs.peek().is_none();
        self.seventh.as_ref().filter(|_| may_lack && dirs.all(|dir| self.record_in_segment(&**dir, lsn, 0).is_err()))
    }

    /// A read of the slot has timed out: it is asked last for a while.
    fn is_hung(&self, slot: Slot) {
        let until = self.reads.load(Ordering::Relaxed) + HUNG_READS;
        self.hung_until[slot.index()].store(until, Ordering::Relaxed);
    }

    fn record_by(&self, order: impl Iterator<Item = Slot>, lsn: Lsn, hint: usize) -> Result<OwnedRecord, ReadFaults> {
        let mut faults = ReadFaults::new();
        let mut behind = SlotSet::NONE;
        for slot in order {
            let Some(dir) = &self.dirs[slot.index()] else { continue };
            // The slot may catch up during the read.
            if lsn.0 >= self.unwritten[slot.index()].load(Ordering::Relaxed) {
                behind.insert(slot);
            }
            match self.record_in_segment(&**dir, lsn, hint) {
                Ok(record) => {
                    if !faults.is_empty() {
                        faults.retain(|(slot, _)| !behind.contains(*slot));
                        self.report_bad_copies(lsn, &faults);
                    }
                    return Ok(record);
                }
                Err(fault) => {
                    if matches!(&fault, SlotFault::Io(e) if e.kind() == io::ErrorKind::TimedOut) {
                        self.is_hung(slot);
                    }
                    faults.push((slot, fault));
                }
            }
        }
        // The end of an earlier epoch may still lie in tail files alone.
        for slot in Slot::ALL {
            if let Some(record) =
                self.dirs[slot.index()].as_ref().and_then(|d| self.record_in_tails(&**d, lsn).ok().flatten())
            {
                self.bad_copies.fetch_add(faults.len() as u64, Ordering::Relaxed);
                return Ok(record);
            }
        }
        let in_bucket = self.seventh.as_ref().map(|seventh| {
            seventh.ask(lsn, |log| Ok(log.record(lsn, hint)?.and_then(|bytes| self.check(&bytes, lsn).ok())))
        });
        match in_bucket {
            Some(Ok(Some(record))) => {
                // A restore fills its holes anyway.
                faults.retain(|(_, fault)| !self.is_restoring() || !matches!(fault, SlotFault::NoCopy));
                self.report_bad_copies(lsn, &faults);
                return Ok(record);
            }
            Some(Err(e)) => faults.push((Slot(0), SlotFault::Bucket(e))),
            _ => (),
        }
        // A missing file may mean that the slot's whole directory is missing.
        for (slot, fault) in faults.iter_mut().filter(|(_, f)| matches!(f, SlotFault::NoCopy)) {
            if let Some(Err(e)) = self.dirs[slot.index()].as_ref().map(|d| d.list()) {
                *fault = disk::fault_of(e);
            }
        }
        if faults.iter().all(|(_, fault)| matches!(fault, SlotFault::NoCopy)) {
            let lack = self.seventh.as_ref().and_then(|seventh| seventh.lack());
            faults.extend(lack.map(|e| (Slot(0), SlotFault::Bucket(e))));
        }
        faults.sort_by_key(|(slot, _)| *slot);
        Err(faults)
    }

    pub fn page_size(&self) -> u32 {
        self.geometry.page_size
    }

    /// The volume's identity.
    pub fn volume(&self) -> uuid::Uuid {
        self.geometry.volume
    }

    /// The error for a record of which no slot has a good copy: the writer may have freed it meanwhile.
    pub fn lost_record(&self, page: PageId, lsn: Lsn, faults: ReadFaults) -> ReadError {
        if self.newest_freed().holds(lsn) {
            return ReadError::ReadPointGone(lsn);
        }
        self.unreadable(page, lsn, faults)
    }

    /// The error for a record of which no slot has a good copy: the bucket's fault, if only the bucket should have it.
    pub fn unreadable(&self, page: PageId, lsn: Lsn, faults: ReadFaults) -> ReadError {
        match faults.iter().find_map(|(_, fault)| if let SlotFault::Bucket(e) = fault { Some(e) } else { None }) {
            Some(e) if self.is_restoring() || faults.len() == 1 => ReadError::Backup(e.clone()),
            _ => ReadError::Lost { page, lsn, slots: SlotFaults(faults) },
        }
    }

    /// The ranges of the log that the volume's writer has freed until now.
    pub fn newest_freed(&self) -> FreedRanges {
        self.newest_manifest().1
    }

    /// The same, with the address of the manifest that says so.
    pub fn newest_manifest(&self) -> (Lsn, FreedRanges) {
        newest_freed::newest(&self.dirs, &self.geometry)
    }

    /// A part of the log may be only in a bucket.
    pub fn is_restoring(&self) -> bool {
        self.seventh.as_ref().is_some_and(|seventh| seventh.has_upstream())
    }

    #[cfg(feature = "backup")]
    pub fn seventh(&self) -> Option<&SeventhCopy> {
        self.seventh.as_deref()
    }

    /// Whether an epoch has an address in `[from, to)`.
    pub fn has_log(&self, from: Lsn, to: Lsn) -> bool {
        crate::engine::checkpoint::freed::bytes_in(self.history.read().entries(), from, to) > 0
    }

    /// The groups from `from` to `to`, from the first slot on which all of them verify. Both addresses lie in one
    /// frame, and no gap between epochs lies between them.
    pub fn part(&self, from: Lsn, to: Lsn) -> Result<ReadPart, ReadFaults> {
        let mut faults = ReadFaults::new();
        for slot in self.order() {
            let Some(dir) = &self.dirs[slot.index()] else { continue };
            match self.part_on(&**dir, from, to) {
                Ok(part) => return Ok(part),
                Err(fault) => faults.push((slot, fault)),
            }
        }
        Err(faults)
    }

    fn part_on(&self, dir: &dyn SlotDir, from: Lsn, to: Lsn) -> Result<ReadPart, SlotFault> {
        let (name, offset) = FileName::segment_of(from, self.geometry.pg_size);
        // The last group may end behind `to`, because an epoch can end within a group.
        let room = (format::FRAME - from.0 % format::FRAME) as usize;
        let bytes = dir.read_shared(name, offset, room).map_err(|e| match e.kind() {
            io::ErrorKind::NotFound => SlotFault::NoCopy,
            _ => SlotFault::Io(e),
        })?;
        self.part_of(bytes, from, to)
    }

    fn part_of(&self, bytes: Arc<Vec<u8>>, from: Lsn, to: Lsn) -> Result<ReadPart, SlotFault> {
        let (mut at, mut pos, mut records) = (from, 0, Vec::new());
        while at < to {
            let brief = |r: &record::Record<'_>| records.push(RecordBrief::of(r));
            let sum = self
                .vault
                .verify(bytes.get(pos..).unwrap_or_default(), at, self.seed, brief)
                .map_err(|b| SlotFault::Damaged(b.fault.to_string()))?;
            // A volume that has left a branch may still have its groups in a gap.
            if !self.history.read().holds(sum.header.epoch, at) {
                return Err(SlotFault::Damaged(format!("epoch {} does not hold it", EpochNumber(sum.header.epoch))));
            }
            at = at + sum.header.len;
            pos += sum.header.len as usize;
        }
        records.retain(|r| r.lsn < to);
        Ok(ReadPart { from, bytes, records, vault: self.vault.clone(), seed: self.seed })
    }

    /// The records from `from` to `to`, which lie in one frame, and the address up to which they were read. That is lower
    /// if no slot has all groups whole. The caller goes on up to `until`.
    pub fn stretch(&self, from: Lsn, to: Lsn, until: Lsn) -> Result<(Vec<RecordBrief>, Lsn), ReadFaults> {
        let faults = match self.part(from, to) {
            Ok(part) => return Ok((part.records, to)),
            Err(faults) => faults,
        };
        let opened = |groups: Vec<u8>| {
            let to = to.min(from + groups.len() as u64);
            self.part_of(groups.into(), from, to).ok().map(|part| (part.records, to))
        };
        self.find_groups(from, to, &opened).map_or_else(|| self.in_bucket(from, to, until, faults, &opened), Ok)
    }

    /// Whole groups from `from` on, as they stand in the log: at least one, and none that begins at or above `to` or in
    /// the next frame. No key is needed.
    pub fn groups(&self, from: Lsn, to: Lsn) -> Result<Vec<u8>, ReadFaults> {
        self.own_groups(from, to).or_else(|faults| self.in_bucket(from, to, to, faults, &Some))
    }

    /// The same from the slots alone.
    pub fn own_groups(&self, from: Lsn, to: Lsn) -> Result<Vec<u8>, ReadFaults> {
        let none = || Slot::ALL.map(|slot| (slot, SlotFault::NoCopy)).into();
        self.find_groups(from, to, &Some).ok_or_else(none)
    }

    /// The groups at the beginning of `bytes` that verify and belong to the log, up to the one that holds `to`.
    fn valid_groups(&self, bytes: &[u8], from: Lsn, to: Lsn) -> Option<Vec<u8>> {
        let mut at = from;
        while at < to
            && let Ok(sum) = group::verify(&bytes[(at - from) as usize..], at, self.seed, |_| ())
            && self.history.read().holds(sum.header.epoch, at)
        {
            at = at + sum.header.len;
        }
        (at > from).then(|| bytes[..(at - from) as usize].to_vec())
    }

    /// The first groups in a segment or a tail file that `accept` takes.
    fn find_groups<T>(&self, from: Lsn, to: Lsn, accept: &dyn Fn(Vec<u8>) -> Option<T>) -> Option<T> {
        let (name, offset) = FileName::segment_of(from, self.geometry.pg_size);
        let room = (format::FRAME - from.0 % format::FRAME) as usize;
        for slot in self.order() {
            let Some(dir) = &self.dirs[slot.index()] else { continue };
            let (mut len, mut found) = (((to.ceil(self.geometry.block()) - from) as usize).min(room), None);
            // The first group may be longer than the stretch.
            for _ in 0..2 {
                let asked = len;
                let read = dir.read_with(name, offset, asked, &mut |bytes| {
                    found = self.valid_groups(bytes, from, to);
                    len = group::decode_header(bytes, from, self.seed).map_or(asked, |header| header.len as usize);
                });
                match read {
                    Err(e) if e.kind() == io::ErrorKind::TimedOut => self.is_hung(slot),
                    Err(_) => {
                        let around = read_around::read_or_empty(&**dir, name, offset, room).unwrap_or_default();
                        found = self.valid_groups(&around, from, to);
                    }
                    Ok(()) if found.is_none() && len > asked => continue,
                    Ok(()) => (),
                }
                break;
            }
            if let Some(found) = found.and_then(accept) {
                return Some(found);
            }
        }
        for dir in self.dirs.iter().flatten() {
            for name in dir.list().unwrap_or_default().into_iter().filter(|n| matches!(n, FileName::Tail(_))) {
                let Ok(bytes) = read_around::read_whole(&**dir, name, tail_file::BYTES_MAX) else { continue };
                let groups = tail_file::decode(&bytes, self.geometry.volume).unwrap_or_default();
                let mut here = groups.iter().filter(|(at, _)| *at == from);
                if let Some(found) = here.find_map(|(_, bytes)| accept(self.valid_groups(bytes, from, to)?)) {
                    return Some(found);
                }
            }
        }
        None
    }

    /// The groups from `from` on in a bucket. `faults` are those of the slots.
    fn in_bucket<T>(
        &self,
        from: Lsn,
        to: Lsn,
        until: Lsn,
        mut faults: ReadFaults,
        accept: &dyn Fn(Vec<u8>) -> Option<T>,
    ) -> Result<T, ReadFaults> {
        let frame = self.seventh.as_ref().map_or(Ok(None), |seventh| seventh.frame(from, to, until));
        let frame = frame.map_err(|e| faults.push((Slot(0), SlotFault::Bucket(e)))).ok().flatten();
        let groups = frame.and_then(|frame| self.valid_groups(&frame[(from.0 % format::FRAME) as usize..], from, to));
        groups.and_then(accept).ok_or(faults)
    }

    /// The page table's pending changes, read from the runs that a manifest names.
    pub fn pending(&self, root: &TableRoot) -> Result<PendingChanges, ReadError> {
        let mut uppers: HashMap<u64, Vec<u64>> = HashMap::new();
        let table = |lsn: Lsn, hint| {
            let page = PageId::ROOT;
            let record = self.record(lsn, hint).map_err(|faults| self.unreadable(page, lsn, faults))?;
            let what = "it is not a record of the page table";
            (record.fields.kind == RecordKind::Table).then_some(record).ok_or(ReadError::Corrupt { page, lsn, what })
        };
        let mut leaf_at = |leaf: u64| -> Result<Lsn, ReadError> {
            let (upper, first) = (leaf / page_table::FANOUT, PageId(leaf * page_table::FANOUT));
            if let std::collections::hash_map::Entry::Vacant(entry) = uppers.entry(upper) {
                let node = root.upper(first).map(|lsn| table(lsn, NODE)).transpose()?;
                entry.insert(node.map_or(Vec::new(), |node| page_table::numbers(&node.payload)));
            }
            Ok(Lsn(uppers.get(&upper).and_then(|u| u.get(page_table::in_upper(first))).copied().unwrap_or(0)))
        };
        let mut pending = PendingChanges::default();
        for lsn in &root.runs {
            let record = table(*lsn, 64 << 10)?;
            let changes = pending::decode(&record.payload).filter(|_| record.fields.depth == page_table::RUN_LEVEL);
            let what = "it is not a run of the page table";
            let changes = changes.ok_or(ReadError::Corrupt { page: PageId::ROOT, lsn: *lsn, what })?;
            pending.load(*lsn, &changes, &mut leaf_at)?;
        }
        Ok(pending)
    }

    /// The slots in the order in which they are asked. They take turns in being the first; slow ones come behind the
    /// others, and last those that hang, have gaps or are unavailable.
    fn order(&self) -> impl Iterator<Item = Slot> + use<> {
        let reads = self.reads.fetch_add(1, Ordering::Relaxed);
        let hangs = |s: Slot| self.hung_until[s.index()].load(Ordering::Relaxed) > reads;
        let pace = |s: Slot| self.dirs[s.index()].as_ref().map_or(0, |dir| dir.pace());
        let slow = if reads.is_multiple_of(SLOW_RETRY) { SlotSet::NONE } else { slow_slots(Slot::ALL.map(pace)) };
        let last = self.last.load(Ordering::Relaxed);
        let rank = Slot::ALL.map(|s| if last >> s.0 & 1 == 1 || hangs(s) { 2 } else { u8::from(slow.contains(s)) });
        let first = (reads % SLOTS as u64) as u8;
        (0..3).flat_map(move |wanted| {
            (0..SLOTS as u8).map(move |i| Slot((i + first) % SLOTS as u8)).filter(move |s| rank[s.index()] == wanted)
        })
    }

    /// The record at `lsn` from one slot's segment.
    fn record_in_segment(&self, dir: &dyn SlotDir, lsn: Lsn, hint: usize) -> Result<OwnedRecord, SlotFault> {
        let (name, offset) = FileName::segment_of(lsn, self.geometry.pg_size);
        let room = (format::FRAME - lsn.0 % format::FRAME) as usize;
        if room < record::HEADER {
            // No record begins so close to the end of a frame: the address is wrong.
            return Err(SlotFault::NoCopy);
        }
        let mut len = hint.clamp(record::HEADER, room);
        let mut is_guess = true;
        loop {
            let (mut claimed, mut found) = (0, Err(SlotFault::NoCopy));
            let read = dir.read_with(name, offset, len, &mut |bytes| {
                claimed = record::claimed_len(bytes).map_or(0, |l| l as usize);
                if !bytes.is_empty() && (claimed <= len || claimed > room) {
                    found = self.check(bytes, lsn);
                }
            });
            match read {
                Err(e) if e.kind() == io::ErrorKind::NotFound => return Err(SlotFault::NoCopy),
                // An unreadable sector may lie behind the record, and the guessed length reach into it. The header
                // tells the true length.
                Err(e) if is_guess && len > record::HEADER && e.kind() != io::ErrorKind::TimedOut => {
                    (len, is_guess) = (record::HEADER, false);
                }
                Err(e) => return Err(SlotFault::Io(e)),
                // The record is longer than the guess: it is read again, whole.
                Ok(()) if claimed > len && claimed <= room => (len, is_guess) = (claimed, false),
                Ok(()) => return found,
            }
        }
    }

    /// Decodes a copy, and checks that its epoch holds the address. Zeros are no copy.
    pub fn check(&self, bytes: &[u8], lsn: Lsn) -> Result<OwnedRecord, SlotFault> {
        let record = record::decode(bytes, lsn, self.seed).map_err(|f| match f {
            RecordFault::Length if bytes.iter().take(record::HEADER).all(|&b| b == 0) => SlotFault::NoCopy,
            fault => SlotFault::Damaged(fault.to_string()),
        })?;
        if !self.history.read().holds(record.epoch, lsn) {
            return Err(SlotFault::Damaged(format!("epoch {} does not hold it", EpochNumber(record.epoch))));
        }
        OwnedRecord::open(&record, &self.vault).map_err(|fault| SlotFault::Damaged(fault.to_string()))
    }

    /// The record at `lsn` from one slot's tail files.
    fn record_in_tails(&self, dir: &dyn SlotDir, lsn: Lsn) -> io::Result<Option<OwnedRecord>> {
        for name in dir.list()? {
            if !matches!(name, FileName::Tail(_)) {
                continue;
            }
            let bytes = read_around::read_whole(dir, name, tail_file::BYTES_MAX)?;
            for (begin, bytes) in tail_file::decode(&bytes, self.geometry.volume).unwrap_or_default() {
                if begin <= lsn
                    && lsn < begin + bytes.len() as u64
                    && group::verify(bytes, begin, self.seed, |_| ()).is_ok()
                {
                    return Ok(self.check(&bytes[(lsn - begin) as usize..], lsn).ok());
                }
            }
        }
        Ok(None)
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
