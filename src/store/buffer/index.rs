//! The entries of one journal in memory, in commit order, with a hash index to the newest entry of each key. Readers
//! take no lock.
//!
//! An entry's *place* is its byte offset in the arena. A *cell* is one slot of the hash index.

use crate::base::locks::{Mutex, MutexGuard, RwLock};
use crate::base::lsn::Lsn;
use crate::store::buffer::arena::{AtomicWords, ByteArena};
use crate::store::buffer::carried::Findings;
use crate::store::buffer::journal::{JournalEntry, JournalKind};
use crate::store::buffer::sorted::SortedKeys;
use crate::store::catalog::journals::Journal;
use crate::store::collections::ranges::RangeSet;
use crate::store::error::StoreError;
use std::hash::BuildHasher;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use zerocopy::little_endian::U32;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// The offset of the first entry in the buffer's memory. Offset 0 means no entry.
pub(super) const FIRST_PLACE: u32 = 1;
/// The maximum memory of an entry beyond its bytes in the journal: its header, two slots of the hash index, its end
/// offset, and its sorted key.
pub(super) const OVERHEAD: usize = size_of::<VersionLinks>() + 2 * 4 + 4 + 24;

/// The header that precedes each entry in the arena.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct VersionLinks {
    /// The key's position in the hash index.
    cell: U32,
    /// How many earlier entries the buffer has for the same key, and the buffer offset of the latest of them.
    depth: U32,
    before: U32,
    /// A skip pointer: the buffer offset of some earlier entry for the same key, or of this entry itself if there is
    /// none. Skip pointers let a search take logarithmic time when one key has many entries, as a counter does.
    jump: U32,
}

/// An entry in a buffer.
#[derive(Clone, Copy)]
pub(crate) struct BufferedVersion<'b> {
    pub place: u32,
    pub entry: JournalEntry<'b>,
    links: &'b VersionLinks,
}

impl BufferedVersion<'_> {
    /// The offset of the next entry in the buffer.
    pub(super) fn end(&self) -> u32 {
        self.place + (size_of::<VersionLinks>() + self.entry.len()) as u32
    }

    /// The key's slot in the hash index, if this is the buffer's first entry for the key.
    pub(super) fn new_cell(&self) -> Option<u32> {
        (self.links.depth == 0 && self.entry.kind != JournalKind::HideRange).then(|| self.links.cell.get())
    }
}

/// The in-memory copy and index of one journal.
pub(crate) struct WriteBuffer {
    pub journal: Journal,
    arena: ByteArena,
    /// The hash index: open addressing, at most half full. In each slot, the bits of `place_mask` hold the buffer
    /// offset of a key's newest entry, and the higher bits hold part of the key's hash.
    cells: AtomicWords,
    place_mask: u32,
    hasher: foldhash::quality::RandomState,
    /// The end offset of each entry in the arena.
    ends: AtomicWords,
    len: AtomicU32,
    /// The offsets of the `HideRange` entries in the buffer.
    hidden_ranges: RwLock<Vec<u32>>,
    /// The number of journal pages that have been read completely.
    pages_read: Mutex<usize>,
    pub(super) sorted: Mutex<SortedKeys>,
    /// The extra work that readers have done because this write buffer is not merged yet. It is measured as the number
    /// of entries that they had to skip.
    pub wasted: AtomicU64,
    /// The end of the newest commit to the journal. It is `Lsn::MAX` during a commit, and unless this process made it.
    last_commit: AtomicU64,
    /// This process has opened the journal, and has not begun to apply its entries to the trees.
    pub is_unmerged: AtomicBool,
    pub(super) lens: Findings<u64>,
    pub(super) gaps: Findings<RangeSet>,
}

/// A guard with the exclusive right to add entries to a buffer.
pub(crate) struct BufferFiller<'b> {
    buffer: &'b WriteBuffer,
    pub(super) pages_read: MutexGuard<'b, usize>,
}

impl WriteBuffer {
    pub fn new(journal: Journal) -> Result<WriteBuffer, StoreError> {
        let entries = journal.limits.entries as usize;
        let bytes = FIRST_PLACE as usize + journal.limits.bytes as usize + entries * size_of::<VersionLinks>();
        let refused = |e: std::io::Error| {
            let why = format!(
                "there is not enough memory for a write buffer of {bytes} bytes ({e}): lower \
                 `Options::write_buffer_bytes`"
            );
            StoreError::Other(std::io::Error::new(e.kind(), why).into())
        };
        let arena = ByteArena::new(bytes).map_err(refused)?;
        assert!(arena.append(&[0; FIRST_PLACE as usize], &[]), "the arena has room for it");
        Ok(WriteBuffer {
            journal,
            arena,
            cells: AtomicWords::new(2 * entries + 1).map_err(refused)?,
            place_mask: (bytes.next_power_of_two() - 1) as u32,
            hasher: Default::default(),
            ends: AtomicWords::new(entries).map_err(refused)?,
            len: AtomicU32::new(0),
            hidden_ranges: RwLock::default(),
            pages_read: Mutex::new(0),
            sorted: Mutex::default(),
            wasted: AtomicU64::new(0),
            last_commit: AtomicU64::new(Lsn::MAX.0),
            is_unmerged: AtomicBool::new(false),
            lens: Findings::default(),
            gaps: Findings::default(),
        })
    }

    pub fn len(&self) -> u32 {
        self.len.load(Ordering::Acquire)
    }

    /// The end of the journal's newest commit, and the number of entries with it.
    pub(super) fn last_commit(&self) -> Option<(Lsn, u32)> {
        let end = self.last_commit.load(Ordering::SeqCst);
        let len = self.len();
        (end != Lsn::MAX.0 && end == self.last_commit.load(Ordering::SeqCst)).then_some((Lsn(end), len))
    }

    /// The approximate memory that the buffer uses, in bytes.
    pub fn memory(&self) -> u64 {
        let len = self.len() as usize;
        // Count one memory page of the hash index per entry, up to its full size: while the index is sparse, each key
        // touches a different page.
        let cells = size_of_val(&*self.cells).min(len.saturating_mul(4096));
        (self.arena.bytes().len() + cells + len * (OVERHEAD - size_of::<VersionLinks>() - 2 * 4)) as u64
    }

    /// The memory that the buffer uses when it is full, in bytes.
    pub(super) fn memory_max(&self) -> u64 {
        u64::from(self.journal.limits.bytes) + u64::from(self.journal.limits.entries) * OVERHEAD as u64
    }

    /// The buffer offset after the first `count` entries. The buffer must have that many.
    pub(super) fn end_of(&self, count: u32) -> u32 {
        count.checked_sub(1).map_or(FIRST_PLACE, |last| self.ends[last as usize].load(Ordering::Relaxed))
    }

    /// How many bytes the buffer's first `count` entries take in the journal. `end` is the buffer offset after them.
    pub(super) fn bytes_below(end: u32, count: u32) -> u32 {
        end - FIRST_PLACE - count * size_of::<VersionLinks>() as u32
    }

    pub(super) fn hidden_ranges(&self, end: u32) -> Vec<u32> {
        self.hidden_ranges.read().iter().copied().take_while(|place| *place < end).collect()
    }

    /// The entry that begins at the offset `place` in the buffer.
    #[inline]
    pub(super) fn version(&self, place: u32) -> BufferedVersion<'_> {
        let split = VersionLinks::ref_from_prefix(&self.arena.bytes()[place as usize..]).ok();
        let version =
            split.and_then(|(links, rest)| Some(BufferedVersion { place, entry: JournalEntry::decode(rest)?, links }));
        version.unwrap_or_else(|| unreachable!("a place is known only after its entry was appended"))
    }

    /// The entries between two offsets in the buffer, oldest first.
    pub(super) fn versions(&self, from: u32, end: u32) -> impl Iterator<Item = BufferedVersion<'_>> {
        let at = move |place: u32| (place < end).then(|| self.version(place));
        std::iter::successors(at(from), move |version| at(version.end()))
    }

    /// Returns the slot of the hash index at which the search for a key starts, and the bits of the key's hash that are
    /// stored in its slot.
    #[inline]
    fn first_cell(&self, table: u32, key: &[u8]) -> (usize, u32) {
        let hash = self.hasher.hash_one((table, key));
        ((((hash >> 32) * self.cells.len() as u64) >> 32) as usize, hash as u32 & !self.place_mask)
    }

    /// Prefetches into the CPU cache the entries to which these slots of the hash index point. In this short loop the
    /// cache misses overlap, whereas a search would wait for them one by one.
    pub fn prefetch_cells(&self, cells: impl Iterator<Item = u32>) {
        let bytes = self.arena.bytes();
        let places = cells.map(|cell| (self.cells[cell as usize].load(Ordering::Relaxed) & self.place_mask) as usize);
        let lines = places.flat_map(|place| [place, place + 64]).filter_map(|at| bytes.get(at));
        std::hint::black_box(lines.fold(0, |all, byte| all ^ byte));
    }

    /// Prefetches, into the CPU cache, the hash index positions and the newest buffered entries of these entries' keys.
    pub fn prefetch<'e>(&self, entries: impl Iterator<Item = JournalEntry<'e>>) {
        let cells: Vec<u32> = entries.map(|entry| self.first_cell(entry.table, entry.key).0 as u32).collect();
        self.prefetch_cells(cells.into_iter());
    }

    /// Looks up a key in the hash index. Returns its slot, the hash bits to store there, and the key's newest entry, if
    /// any.
    #[inline]
    fn cell_of(&self, table: u32, key: &[u8]) -> (usize, u32, Option<BufferedVersion<'_>>) {
        let cells = &*self.cells;
        let (mut cell, tag) = self.first_cell(table, key);
        loop {
            let word = cells[cell].load(Ordering::Acquire);
            if word == 0 {
                return (cell, tag, None);
            }
            if word & !self.place_mask == tag {
                let version = self.version(word & self.place_mask);
                if version.entry.table == table && version.entry.key == key {
                    return (cell, tag, Some(version));
                }
            }
            cell = if cell + 1 == cells.len() { 0 } else { cell + 1 };
        }
    }

    /// A key's newest entry before the offset `end` in the buffer.
    #[inline]
    pub(super) fn find(&self, table: u32, key: &[u8], end: u32) -> Option<BufferedVersion<'_>> {
        self.below(self.cell_of(table, key).2?, end)
    }

    /// Like `find`, for the key in slot `cell` of the hash index.
    #[inline]
    pub(super) fn find_in_cell(&self, cell: u32, end: u32) -> Option<BufferedVersion<'_>> {
        self.below(self.version(self.cells[cell as usize].load(Ordering::Acquire) & self.place_mask), end)
    }

    #[inline]
    fn below<'b>(&'b self, mut version: BufferedVersion<'b>, end: u32) -> Option<BufferedVersion<'b>> {
        while version.place >= end {
            let VersionLinks { depth, before, jump, .. } = version.links;
            if *depth == 0 {
                return None;
            }
            version = self.version(if jump.get() >= end { jump.get() } else { before.get() });
        }
        Some(version)
    }

    /// Computes the skip pointer for a key's new entry. `before` is the key's previous entry. If the next two skips
    /// back from `before` have equal length, the new pointer spans both.
    fn jump_after(&self, before: BufferedVersion<'_>) -> u32 {
        let first_jump = self.version(before.links.jump.get());
        let second_jump = self.version(first_jump.links.jump.get());
        let [a, b, c] = [before, first_jump, second_jump].map(|version| version.links.depth.get());
        if a - b == b - c { second_jump.place } else { before.place }
    }

    /// Locks the buffer for adding entries.
    pub fn filler(&self) -> BufferFiller<'_> {
        BufferFiller { buffer: self, pages_read: self.pages_read.lock() }
    }
}

impl BufferFiller<'_> {
    /// Call this before a commit is appended to the log.
    pub fn begin_commit(&mut self) {
        self.buffer.last_commit.store(Lsn::MAX.0, Ordering::SeqCst);
    }

    /// Call this once the buffer has the entries of the commit that ends at `end`.
    pub fn end_commit(&mut self, end: Lsn) {
        self.buffer.last_commit.store(end.0, Ordering::SeqCst);
    }

    /// Adds an entry, whose encoding is `bytes`. Returns false if it exceeds the journal's limits.
    #[must_use]
    pub fn push(&mut self, entry: JournalEntry<'_>, bytes: &[u8]) -> bool {
        let buffer = self.buffer;
        let len = buffer.len();
        let place = buffer.end_of(len);
        let is_range = entry.kind == JournalKind::HideRange;
        let (cell, tag, before) = if is_range { (0, 0, None) } else { buffer.cell_of(entry.table, entry.key) };
        let links = VersionLinks {
            cell: U32::new(cell as u32),
            depth: before.map_or(U32::ZERO, |before| before.links.depth + 1),
            before: before.map_or(0, |before| before.place).into(),
            jump: before.map_or(place, |before| buffer.jump_after(before)).into(),
        };
        if len == buffer.journal.limits.entries || !buffer.arena.append(links.as_bytes(), bytes) {
            return false;
        }
        if is_range {
            buffer.hidden_ranges.write().push(place);
        } else {
            buffer.cells[cell].store(tag | place, Ordering::Release);
        }
        buffer.ends[len as usize].store(buffer.arena.bytes().len() as u32, Ordering::Relaxed);
        buffer.len.store(len + 1, Ordering::Release);
        true
    }
}
