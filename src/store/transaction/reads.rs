//! The keys and ranges that a transaction has read from a table. Another commit that writes one of them causes a
//! conflict.

use crate::base::bugs::seeded_bug;
use crate::base::locks::{Mutex, MutexGuard};
use crate::store::collections::ranges;
use crate::store::collections::ranges::{ALL_KEYS, ByteRange, RangeSet};
use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The maximum memory for a transaction's read set, capped at a sixteenth of the memory limit. Beyond it, each table
/// that the transaction reads counts as read completely.
const READS_MAX: u64 = if cfg!(test) { 1 << 20 } else { 64 << 20 };
/// The memory of a key or range in addition to its bytes.
const OVERHEAD: usize = 64;

/// The key range of a table cursor, and the part of that range that the cursor has not reached.
pub(crate) struct CursorSpan {
    all: ByteRange,
    pub left: Option<ByteRange>,
}

pub(crate) type SharedSpan = Arc<Mutex<CursorSpan>>;

impl CursorSpan {
    /// The key ranges that the cursor has read, from the front and from the back.
    fn read(&self) -> impl Iterator<Item = ByteRange> + use<> {
        let (from, to) = self.all.clone();
        let parts = match self.left.clone().filter(|left| !ranges::is_empty(left)) {
            Some((front, back)) => [Some((from, Some(front))), back.map(|back| (back, to))],
            None => [Some((from, to)), None],
        };
        seeded_bug!(RangeUnchecked: parts = [None::<ByteRange>, None]);
        parts.into_iter().flatten()
    }
}

pub(crate) struct TableReads {
    keys: Mutex<KeysRead>,
    /// The memory that the reads of all tables of the transaction take.
    memory: Arc<AtomicUsize>,
}

#[derive(Default)]
pub(crate) struct KeysRead {
    keys: HashSet<Vec<u8>, foldhash::fast::RandomState>,
    ranges: RangeSet,
    is_all: bool,
    /// How far each of the transaction's cursors has read, for the cursors that may still read more keys.
    cursors: Vec<SharedSpan>,
    /// Once this many table cursors are tracked, each dropped cursor is replaced by the key range that it read.
    cursors_max: usize,
}

impl KeysRead {
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.ranges.is_empty()
    }

    pub fn has(&self, key: &[u8]) -> bool {
        seeded_bug!(ConflictByTable: return true);
        self.keys.contains(key) || self.ranges.containing(key).is_some()
    }

    /// Whether any read key lies in `range`. Single keys are first converted to ranges, so that repeated calls are
    /// fast.
    pub fn overlaps(&mut self, range: &ByteRange) -> bool {
        for key in self.keys.drain() {
            let after = ranges::key_after(&key);
            self.ranges.insert(&(key, Some(after)));
        }
        self.ranges.overlaps(range)
    }

    fn note_all(&mut self) {
        *self = KeysRead { is_all: true, ..KeysRead::default() };
        self.ranges.insert(&ALL_KEYS);
    }
}

impl TableReads {
    pub fn new(memory: &Arc<AtomicUsize>) -> TableReads {
        TableReads { keys: Mutex::default(), memory: memory.clone() }
    }

    /// Adds `bytes` to the memory used for recording the transaction's reads. Returns false if the whole table now
    /// counts as read, so that single keys need not be recorded.
    fn has_capacity(&self, read: &mut KeysRead, bytes: usize) -> bool {
        let limit = crate::base::memory::share(READS_MAX, 16) as usize;
        if !read.is_all && self.memory.fetch_add(OVERHEAD + bytes, Ordering::Relaxed) > limit {
            read.note_all();
        }
        !read.is_all
    }

    pub fn note_key(&self, key: &[u8]) {
        seeded_bug!(KeyUnchecked: return);
        let mut read = self.keys.lock();
        if !read.keys.contains(key) && self.has_capacity(&mut read, key.len()) {
            read.keys.insert(key.to_vec());
        }
    }

    pub fn note_range(&self, range: &ByteRange) {
        self.keys.lock().ranges.insert(range);
    }

    pub fn note_all(&self) {
        self.keys.lock().note_all();
    }

    /// Creates the tracker for how far a new cursor has moved through the key range `all`. Every key that the cursor
    /// passes is added to `reads`, the transaction's read set.
    pub fn span(reads: Option<&TableReads>, all: ByteRange) -> SharedSpan {
        let span = Arc::new(Mutex::new(CursorSpan { left: Some(all.clone()), all }));
        if let Some(reads) = reads {
            reads.add(&span);
        }
        span
    }

    fn add(&self, span: &SharedSpan) {
        let mut read = self.keys.lock();
        if read.cursors.len() >= read.cursors_max {
            let ended: Vec<SharedSpan> = read.cursors.extract_if(.., |span| Arc::strong_count(span) == 1).collect();
            for range in ended.iter().flat_map(|span| span.lock().read()) {
                let is_new = !ranges::is_empty(&range) && !read.ranges.overlaps(&range);
                if !is_new || self.has_capacity(&mut read, range.0.len() + range.1.as_ref().map_or(0, Vec::len)) {
                    read.ranges.insert(&range);
                }
            }
            read.cursors_max = 16.max(2 * read.cursors.len());
        }
        if !read.is_all {
            read.cursors.push(span.clone());
        }
    }

    /// Locks the read set, after adding the ranges that cursors have passed so far.
    pub fn settled(&self) -> MutexGuard<'_, KeysRead> {
        let mut read = self.keys.lock();
        let KeysRead { cursors, ranges, .. } = &mut *read;
        for range in cursors.iter().flat_map(|span| span.lock().read()) {
            ranges.insert(&range);
        }
        read
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_has_read_what_it_has_passed_from_either_end() {
        let reads = TableReads::new(&Arc::default());
        let span = TableReads::span(Some(&reads), (vec![2], Some(vec![8])));
        let read = || (0..10).filter(|key| reads.settled().has(&[*key])).collect::<Vec<u8>>();
        assert!(read().is_empty());
        span.lock().left = Some((vec![3, 0], Some(vec![7])));
        assert_eq!(read(), [2, 3, 7]);
        span.lock().left = None;
        assert_eq!(read(), [2, 3, 4, 5, 6, 7]);
    }

    #[test]
    fn beyond_its_memory_a_transaction_has_read_all() {
        let reads = TableReads::new(&Arc::default());
        (0..1000_u32).for_each(|key| reads.note_key(&key.to_be_bytes()));
        assert!(!reads.settled().has(b"other"));
        (0..READS_MAX as u32 / 64).for_each(|key| reads.note_key(&key.to_be_bytes()));
        assert!(reads.settled().has(b"other") && reads.settled().keys.is_empty());
    }
}
