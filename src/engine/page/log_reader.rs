//! Reads records and groups of the log, and checks them. They come from the slots by way of [`LogSource`], and from a
//! bucket if no slot has them.

use crate::base::cold::Cold;
use crate::base::locks::RwLock;
use crate::base::lsn::{EpochNumber, Lsn, PageId, Slot, format};
use crate::engine::checkpoint::freed::FreedRanges;
use crate::engine::checkpoint::page_table::{self, TableRoot};
use crate::engine::checkpoint::pending::{self, PendingChanges};
use crate::engine::disk::{self, SlotDirs};
use crate::engine::format::record::{self, RecordFault, RecordFields, RecordKind};
use crate::engine::format::superblock::Geometry;
use crate::engine::format::{group, pack, patch};
use crate::engine::page::log_source::{LogLookup, LogPlace, LogSource, ReadFaults, rest_of_frame};
use crate::engine::page::newest_freed;
use crate::engine::page::requests::{self, ReadRequest};
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::remote::fallback::BucketFallback;
use crate::engine::seal::key_store::KeyStore;
use crate::error::kind::ErrorKind;
use crate::error::{ReadError, SlotFault, SlotFaults};
use bytes::Bytes;
use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Reads records from the slots. A copy is accepted if its checksum verifies, it holds its own address, and its epoch
/// covers that address (I17).
pub struct LogReader {
    geometry: Geometry,
    seed: u32,
    pub source: LogSource,
    history: RwLock<EpochHistory>,
    pub key_store: Arc<KeyStore>,
    fallback: Option<Arc<BucketFallback>>,
    /// The erasure coding setting for cold log, as it was when the volume was opened. A copy of the volume inherits
    /// this setting.
    pub cold: Cold,
}

/// A record that was read and verified.
#[derive(Clone, Debug)]
pub struct OwnedRecord {
    pub len: u64,
    pub fields: RecordFields,
    pub payload: Bytes,
}

impl OwnedRecord {
    /// Decrypts and decompresses the record as needed.
    pub fn open(r: &record::Record<'_>, key_store: &KeyStore) -> Result<OwnedRecord, RecordFault> {
        key_store.open_in_buffer(r, OwnedRecord::of)?
    }

    fn of(r: &record::Record<'_>, buffer: Option<&Bytes>) -> Result<OwnedRecord, RecordFault> {
        let is_valid = |plain: &Bytes| patch::is_valid(r.fields.ranges, plain);
        let payload = if r.fields.packed {
            pack::unpack(r.payload).filter(is_valid).ok_or(RecordFault::Packed)?
        } else if let Some(buffer) = buffer {
            buffer.slice_ref(r.payload)
        } else {
            Bytes::copy_from_slice(r.payload)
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
    /// The first address after the record.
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
    key_store: Arc<KeyStore>,
    seed: u32,
}

impl ReadPart {
    /// The record at `lsn`, if one begins there.
    pub fn record(&self, lsn: Lsn) -> Option<OwnedRecord> {
        self.records.binary_search_by_key(&lsn, |r| r.lsn).ok()?;
        let bytes = self.bytes.get((lsn - self.from) as usize..)?;
        record::decode(bytes, lsn, self.seed).and_then(|r| OwnedRecord::open(&r, &self.key_store)).ok()
    }
}

/// The most requests that are in flight for one reader. They share a timeout, which a hard disk must meet too.
const REQUESTS_MAX: usize = 32;

/// The approximate length of a record that holds a node of the page table.
pub const NODE: usize = page_table::FANOUT as usize * 8 + 128;

impl From<RecordFault> for SlotFault {
    fn from(fault: RecordFault) -> SlotFault {
        if fault == RecordFault::Seal { SlotFault::UnknownKey } else { SlotFault::Damaged(fault.to_string()) }
    }
}

impl LogReader {
    pub fn new(geometry: Geometry, dirs: SlotDirs, history: EpochHistory) -> LogReader {
        LogReader {
            geometry,
            seed: geometry.seed(),
            source: LogSource::new(geometry, dirs),
            history: RwLock::new(history),
            key_store: Arc::default(),
            fallback: None,
            cold: Cold::Off,
        }
    }

    pub fn with_cold(self, cold: Cold) -> LogReader {
        LogReader { cold, ..self }
    }

    /// Adds the keys with which the reader decrypts records.
    pub fn with_keys(self, key_store: &Arc<KeyStore>) -> LogReader {
        LogReader { key_store: key_store.clone(), ..self }
    }

    /// Adds a bucket that the reader asks for log that no slot has.
    pub fn with_fallback(self, fallback: Option<Arc<BucketFallback>>) -> LogReader {
        LogReader { fallback, ..self }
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

    /// The record at `lsn` from any slot. `hint` is the number of bytes that it will probably take.
    pub fn record(&self, lsn: Lsn, hint: usize) -> Result<OwnedRecord, ReadFaults> {
        self.record_by(&self.source.lookup(), lsn, hint)
    }

    /// Reads several records at once, each with a hint as for [`LogReader::record`]. A record that is not where it was
    /// expected is read from the other slots. Leaves out those that no slot has.
    pub fn records(&self, wanted: &[(Lsn, usize)]) -> Vec<(Lsn, OwnedRecord)> {
        let mut found = Vec::with_capacity(wanted.len());
        if self.source.dirs.iter().all(Option::is_none) {
            return found;
        }
        let lookup = self.source.lookup();
        let range = |lsn: Lsn, len: usize| (lsn, len.max(record::HEADER).min(rest_of_frame(lsn)));
        let mut left: Vec<(Lsn, usize)> = wanted.iter().map(|(lsn, hint)| range(*lsn, *hint)).collect();
        // A record that is longer than its estimated length is read again in full.
        for _ in 0..2 {
            let mut longer = Vec::new();
            left.sort_unstable();
            for requests in requests::join(&left, |at| lookup.expects_copies(at)).chunks(REQUESTS_MAX) {
                let ranges = Vec::from_iter(requests.iter().map(|request| (request.from, request.len)));
                lookup.read_expected(&ranges, &mut |i, bytes| {
                    let ReadRequest { from, len: asked, records } = requests[i];
                    for &(lsn, _) in records {
                        let offset = (lsn - from) as usize;
                        let bytes = bytes.get(offset..).unwrap_or_default();
                        match record::claimed_len(bytes) {
                            Some(len) if len as usize > asked - offset => longer.push(range(lsn, len as usize)),
                            _ => found.extend(self.check(bytes, lsn).ok().map(|record| (lsn, record))),
                        }
                    }
                });
            }
            left = longer;
            if left.is_empty() {
                break;
            }
        }
        for (lsn, hint) in wanted {
            if !found.iter().any(|(at, _)| at == lsn) {
                // Retry with the same order of slots as in the first attempt. The slot that failed is then asked first
                // again, so that its bad copy is reported to repair.
                found.extend(self.record_by(&lookup, *lsn, *hint).ok().map(|record| (*lsn, record)));
            }
        }
        found
    }

    /// The fallback bucket, if no slot has the record at `lsn` and the volume's log may exist only in the bucket.
    pub fn only_source_of(&self, lsn: Lsn) -> Option<&Arc<BucketFallback>> {
        let lookup = self.source.lookup();
        let may_lack = self.is_restoring() || self.source.dirs.iter().all(Option::is_none);
        let fallback = self.fallback.as_ref()?;
        let is_only_in_bucket = may_lack && lookup.find(lsn, &|place| self.record_in(place, lsn, 0)).is_err();
        is_only_in_bucket.then_some(fallback)
    }

    fn record_by(&self, lookup: &LogLookup<'_>, lsn: Lsn, hint: usize) -> Result<OwnedRecord, ReadFaults> {
        let mut faults = match lookup.find(lsn, &|place| self.record_in(place, lsn, hint)) {
            Ok((record, faults)) => {
                if !faults.is_empty() {
                    self.source.report_bad_copies(lsn, &faults);
                }
                return Ok(record);
            }
            Err(faults) => faults,
        };
        let in_group = |begin: Lsn, group: &[u8]| {
            let bytes = group.get(lsn.0.checked_sub(begin.0)? as usize..).filter(|bytes| !bytes.is_empty())?;
            group::verify(group, begin, self.seed, |_| ()).ok()?;
            self.check(bytes, lsn).ok()
        };
        if let Some(record) = self.source.in_tail_files(in_group) {
            self.source.bad_copies.fetch_add(faults.len() as u64, Ordering::Relaxed);
            return Ok(record);
        }
        let in_bucket = self.fallback.as_ref().map(|fallback| {
            fallback.first_answer(lsn, |log| Ok(log.record(lsn, hint)?.and_then(|bytes| self.check(&bytes, lsn).ok())))
        });
        match in_bucket {
            Some(Ok(Some(record))) => {
                // Do not report missing copies during a restore, because the restore fills the slots' gaps anyway.
                faults.retain(|(_, fault)| !self.is_restoring() || !matches!(fault, SlotFault::NoCopy));
                self.source.report_bad_copies(lsn, &faults);
                return Ok(record);
            }
            Some(Err(e)) => faults.push((Slot(0), SlotFault::Bucket(e))),
            _ => (),
        }
        // Where a slot's file is missing, check whether its whole directory is missing, and report that instead.
        for (slot, fault) in faults.iter_mut().filter(|(_, f)| matches!(f, SlotFault::NoCopy)) {
            if let Some(Err(e)) = self.source.dirs[slot.index()].as_ref().map(|d| d.list()) {
                *fault = disk::fault_of(e);
            }
        }
        if faults.iter().all(|(_, fault)| matches!(fault, SlotFault::NoCopy)) {
            let problem = self.fallback.as_ref().and_then(|fallback| fallback.missing_log_error());
            faults.extend(problem.map(|e| (Slot(0), SlotFault::Bucket(e))));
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

    /// The error for a record with no good copy on any slot: `ReadPointGone` if the writer has freed it meanwhile.
    pub fn lost_record(&self, page: PageId, lsn: Lsn, faults: ReadFaults) -> ReadError {
        if self.newest_freed().holds(lsn) {
            return ReadError::ReadPointGone(lsn);
        }
        let error = self.unreadable(page, lsn, faults);
        if let ReadError::Lost { slots, .. } = &error
            && error.kind() == ErrorKind::Damaged
        {
            // Tell the repair scheduler about the unreadable record. Repair then confirms that it is lost, and raises a
            // condition.
            self.source.report_bad_copies(lsn, &slots.0);
        }
        error
    }

    /// The error for a record with no good copy on any slot: `Backup` if only the bucket should have it, otherwise
    /// `Lost`.
    pub fn unreadable(&self, page: PageId, lsn: Lsn, faults: ReadFaults) -> ReadError {
        match faults.iter().find_map(|(_, fault)| if let SlotFault::Bucket(e) = fault { Some(e) } else { None }) {
            Some(e) if self.is_restoring() || faults.len() == 1 => ReadError::Backup(e.clone()),
            _ => ReadError::Lost { page, lsn, slots: SlotFaults(faults) },
        }
    }

    /// The ranges of the log that the volume's writer has freed so far.
    pub fn newest_freed(&self) -> FreedRanges {
        self.newest_manifest().1
    }

    /// The address of the newest manifest, and the ranges that it lists as freed.
    pub fn newest_manifest(&self) -> (Lsn, FreedRanges) {
        newest_freed::newest(&self.source.dirs, &self.geometry)
    }

    /// True if part of the log may exist only in a bucket.
    pub fn is_restoring(&self) -> bool {
        self.fallback.as_ref().is_some_and(|fallback| fallback.has_upstream())
    }

    #[cfg(feature = "backup")]
    pub fn fallback(&self) -> Option<&BucketFallback> {
        self.fallback.as_deref()
    }

    /// Whether any address in `[from, to)` belongs to an epoch, and so holds log.
    #[cfg(feature = "backup")]
    pub fn has_log(&self, from: Lsn, to: Lsn) -> bool {
        crate::engine::checkpoint::freed::bytes_in(self.history.read().entries(), from, to) > 0
    }

    /// Reads the groups between the addresses `from` and `to`. Uses the first slot on which all these groups verify.
    /// The range must lie in one frame, and must not cross a gap between epochs.
    pub fn part(&self, from: Lsn, to: Lsn) -> Result<ReadPart, ReadFaults> {
        let attempt = |place: &LogPlace<'_>| {
            // Read to the end of the frame. The last group may extend past `to`, because an epoch can end within a
            // group.
            let bytes = place.read_shared(rest_of_frame(from)).map_err(|e| match e.kind() {
                io::ErrorKind::NotFound => SlotFault::NoCopy,
                _ => SlotFault::Io(e),
            })?;
            self.part_of(bytes, from, to)
        };
        self.source.lookup().find(from, &attempt).map(|(part, _)| part)
    }

    fn part_of(&self, bytes: Arc<Vec<u8>>, from: Lsn, to: Lsn) -> Result<ReadPart, SlotFault> {
        let mut at = from;
        let mut pos = 0;
        let mut records = Vec::new();
        while at < to {
            let brief = |r: &record::Record<'_>| records.push(RecordBrief::of(r));
            let sum = self
                .key_store
                .verify(bytes.get(pos..).unwrap_or_default(), at, self.seed, brief)
                .map_err(|b| SlotFault::from(b.fault))?;
            // Check the group's epoch: within one of its gaps, a slot may still hold groups from a branch that the
            // volume has abandoned.
            if !self.history.read().holds(sum.header.epoch, at) {
                return Err(SlotFault::Damaged(format!("epoch {} does not hold it", EpochNumber(sum.header.epoch))));
            }
            at = at + sum.header.len;
            pos += sum.header.len as usize;
        }
        records.retain(|r| r.lsn < to);
        Ok(ReadPart { from, bytes, records, key_store: self.key_store.clone(), seed: self.seed })
    }

    /// Reads the records from `from` to `to`, which lie in one frame. Also returns the address reached, which is below
    /// `to` if no slot has all the groups intact. `until` is how far the caller intends to read on.
    pub fn stretch(&self, from: Lsn, to: Lsn, until: Lsn) -> Result<(Vec<RecordBrief>, Lsn), ReadFaults> {
        let faults = match self.part(from, to) {
            Ok(part) => return Ok((part.records, to)),
            Err(faults) => faults,
        };
        let opened = |groups: Vec<u8>| {
            let to = to.min(from + groups.len() as u64);
            self.part_of(groups.into(), from, to).ok().map(|part| (part.records, to))
        };
        match self.find_groups(from, to, &opened) {
            Some(found) => Ok(found),
            None => self.in_bucket(from, to, until, faults, &opened),
        }
    }

    /// Returns the raw bytes of one or more whole groups, starting at `from`. Stops before any group that begins at or
    /// above `to`, or in the next frame. No key is needed.
    #[cfg(feature = "backup")]
    pub fn groups(&self, from: Lsn, to: Lsn) -> Result<Vec<u8>, ReadFaults> {
        match self.own_groups(from, to) {
            Ok(groups) => Ok(groups),
            Err(faults) => self.in_bucket(from, to, to, faults, &Some),
        }
    }

    /// Like `groups`, but reads only the slots and never a bucket.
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

    /// Searches the slots and their tail files for valid groups at `from`, and returns the first result of `accept`.
    fn find_groups<T>(&self, from: Lsn, to: Lsn, accept: &dyn Fn(Vec<u8>) -> Option<T>) -> Option<T> {
        let attempt = |place: &LogPlace<'_>| {
            self.groups_in(place, from, to).map_err(SlotFault::Io)?.and_then(accept).ok_or(SlotFault::NoCopy)
        };
        if let Ok((found, _)) = self.source.lookup().find(from, &attempt) {
            return Some(found);
        }
        self.source
            .in_tail_files(|at, group| if at == from { accept(self.valid_groups(group, from, to)?) } else { None })
    }

    /// Reads the valid groups at `from` from one segment or one set of fragments. Fails only if the disk hangs.
    fn groups_in(&self, place: &LogPlace<'_>, from: Lsn, to: Lsn) -> io::Result<Option<Vec<u8>>> {
        let mut len = ((to.ceil(self.geometry.block()) - from) as usize).min(rest_of_frame(from));
        let mut found = None;
        // The first group may extend past `to`, which takes a second read.
        for _ in 0..2 {
            let asked = len;
            let read = place.read_with(asked, &mut |bytes| {
                found = self.valid_groups(bytes, from, to);
                len = group::decode_header(bytes, from, self.seed).map_or(asked, |header| header.len as usize);
            });
            match read {
                Err(e) if e.kind() == io::ErrorKind::TimedOut => return Err(e),
                Err(_) => return Ok(self.valid_groups(&place.read_around(rest_of_frame(from)), from, to)),
                Ok(()) if found.is_none() && len > asked => (),
                Ok(()) => break,
            }
        }
        Ok(found)
    }

    /// Reads the groups that start at `from` from the fallback bucket. `faults` says why each slot failed to supply
    /// them.
    fn in_bucket<T>(
        &self,
        from: Lsn,
        to: Lsn,
        until: Lsn,
        mut faults: ReadFaults,
        accept: &dyn Fn(Vec<u8>) -> Option<T>,
    ) -> Result<T, ReadFaults> {
        let Some(fallback) = &self.fallback else { return Err(faults) };
        let frame = match fallback.frame(from, to, until) {
            Ok(Some(frame)) => frame,
            Ok(None) => return Err(faults),
            Err(e) => {
                faults.push((Slot(0), SlotFault::Bucket(e)));
                return Err(faults);
            }
        };
        let groups = self.valid_groups(&frame[(from.0 % format::FRAME) as usize..], from, to);
        groups.and_then(accept).ok_or(faults)
    }

    /// Reads the page table changes that are not yet in the page table's leaves. A manifest lists the records that hold
    /// them.
    pub fn pending(&self, root: &TableRoot) -> Result<PendingChanges, ReadError> {
        let mut uppers: HashMap<u64, Vec<u64>> = HashMap::new();
        let table = |lsn: Lsn, hint| {
            let page = PageId::ROOT;
            let record = self.record(lsn, hint).map_err(|faults| self.unreadable(page, lsn, faults))?;
            if record.fields.kind != RecordKind::Table {
                return Err(ReadError::Corrupt { page, lsn, what: "it is not a record of the page table" });
            }
            Ok(record)
        };
        let mut leaf_at = |leaf: u64| -> Result<Lsn, ReadError> {
            let upper = leaf / page_table::FANOUT;
            let first = PageId(leaf * page_table::FANOUT);
            if let std::collections::hash_map::Entry::Vacant(entry) = uppers.entry(upper) {
                let node = root.upper(first).map(|lsn| table(lsn, NODE)).transpose()?;
                entry.insert(node.map_or(Vec::new(), |node| page_table::numbers(&node.payload)));
            }
            Ok(Lsn(uppers.get(&upper).and_then(|u| u.get(page_table::in_upper(first))).copied().unwrap_or(0)))
        };
        let mut pending = PendingChanges::default();
        for lsn in &root.runs {
            let record = table(*lsn, 64 << 10)?;
            let (Some(changes), page_table::RUN_LEVEL) = (pending::decode(&record.payload), record.fields.depth) else {
                let what = "it is not a run of the page table";
                return Err(ReadError::Corrupt { page: PageId::ROOT, lsn: *lsn, what });
            };
            pending.load(*lsn, &changes, &mut leaf_at)?;
        }
        Ok(pending)
    }

    /// Reads the record at `lsn` from one segment or one set of fragments.
    fn record_in(&self, place: &LogPlace<'_>, lsn: Lsn, hint: usize) -> Result<OwnedRecord, SlotFault> {
        let frame_rest = rest_of_frame(lsn);
        if frame_rest < record::HEADER {
            // No record begins so close to the end of a frame: the address is wrong.
            return Err(SlotFault::NoCopy);
        }
        let mut len = hint.clamp(record::HEADER, frame_rest);
        let mut is_guess = true;
        loop {
            let mut claimed = 0;
            let mut found = Err(SlotFault::NoCopy);
            let read = place.read_with(len, &mut |bytes| {
                claimed = record::claimed_len(bytes).map_or(0, |l| l as usize);
                if !bytes.is_empty() && (claimed <= len || claimed > frame_rest) {
                    found = self.check(bytes, lsn);
                }
            });
            match read {
                Err(e) if e.kind() == io::ErrorKind::NotFound => return Err(SlotFault::NoCopy),
                // The read may have failed only because the guessed length of the record reached into an unreadable
                // sector after it. Read just the record's header to get the true length.
                Err(e) if is_guess && len > record::HEADER && e.kind() != io::ErrorKind::TimedOut => {
                    len = record::HEADER;
                    is_guess = false;
                }
                Err(e) => return Err(SlotFault::Io(e)),
                // The record is longer than the guess, so read it again in full.
                Ok(()) if claimed > len && claimed <= frame_rest => (len, is_guess) = (claimed, false),
                Ok(()) => return found,
            }
        }
    }

    /// Decodes one slot's copy of the record at `lsn`, and checks that the record's epoch covers that address. A header
    /// of zeros counts as a missing copy, not as damage.
    pub fn check(&self, bytes: &[u8], lsn: Lsn) -> Result<OwnedRecord, SlotFault> {
        let record = record::decode(bytes, lsn, self.seed).map_err(|f| match f {
            RecordFault::Length if bytes.iter().take(record::HEADER).all(|&b| b == 0) => SlotFault::NoCopy,
            fault => fault.into(),
        })?;
        if !self.history.read().holds(record.epoch, lsn) {
            return Err(SlotFault::Damaged(format!("epoch {} does not hold it", EpochNumber(record.epoch))));
        }
        OwnedRecord::open(&record, &self.key_store).map_err(SlotFault::from)
    }
}
