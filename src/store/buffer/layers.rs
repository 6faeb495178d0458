//! The buffered entries of one state.

use crate::base::bugs::seeded_bug;
use crate::store::buffer::index::{BufferedVersion, FIRST_PLACE, WriteBuffer};
use crate::store::buffer::journal::{JournalEntry, JournalKind};
use crate::store::buffer::sorted::SortedKey;
use crate::store::catalog::journals::{Journal, JournalSize};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// If a journal's inserts take fewer bytes than this, no space is reserved for merging them. The space that is reserved
/// for removals is then enough to remove all the inserted keys.
const RESERVE_BYTES_MIN: u64 = 512 << 10;
/// The number of entries sampled to estimate a journal's share of inserts.
const SAMPLED_ENTRIES: u32 = 16;

/// The prefix of one journal's entries that a state sees.
#[derive(Clone)]
pub(crate) struct BufferLayer {
    pub buffer: Arc<WriteBuffer>,
    /// The number of the journal's entries that the state sees, and the buffer offset after the last one.
    pub count: u32,
    pub end: u32,
    /// The buffer offsets of the `HideRange` entries, which invalidate the earlier entries in a range of keys.
    hidden_ranges: Vec<u32>,
}

impl BufferLayer {
    /// A state's part of a journal: the first `count` entries of `buffer`, which must have that many.
    pub fn new(buffer: Arc<WriteBuffer>, count: u32) -> BufferLayer {
        let end = buffer.end_of(count);
        BufferLayer { hidden_ranges: buffer.hidden_ranges(end), buffer, count, end }
    }

    pub fn size(&self) -> JournalSize {
        JournalSize { entries: self.count, bytes: WriteBuffer::bytes_below(self.end, self.count) }
    }

    /// The estimated bytes of the inserts among these journal entries, or 0 if they are too few to reserve space for
    /// their merge.
    pub fn inserts_to_reserve_for(&self) -> u64 {
        let bytes = u64::from(self.size().bytes);
        if bytes < RESERVE_BYTES_MIN {
            return 0;
        }
        let mut sampled = 0;
        let mut inserted = 0;
        // Sample every n-th entry with an odd n, so that the sample has both inserts and removals even if they
        // alternate.
        for number in (0..self.count).step_by((self.count / SAMPLED_ENTRIES) as usize | 1) {
            let entry = self.buffer.version(self.buffer.end_of(number)).entry;
            sampled += entry.len() as u64;
            inserted += if entry.kind == JournalKind::Insert { entry.len() as u64 } else { 0 };
        }
        let insert_bytes = bytes * inserted / sampled;
        if insert_bytes >= RESERVE_BYTES_MIN { insert_bytes } else { 0 }
    }

    /// The newest entry that this state sees for the key in slot `cell` of the hash index.
    pub fn entry_in_cell(&self, cell: u32) -> Option<JournalEntry<'_>> {
        self.buffer.find_in_cell(cell, self.end).map(|version| version.entry)
    }

    /// Whether a `HideRange` entry later than the buffer offset `after` invalidates this key's entry.
    fn hides(&self, after: u32, JournalEntry { table, key, .. }: JournalEntry<'_>) -> bool {
        let later = self.hidden_ranges.iter().rev().take_while(|place| **place > after);
        later
            .map(|place| self.buffer.version(*place).entry)
            .any(|range| range.table == table && (range.key..=range.value).contains(&key))
    }
}

/// The buffered entries that a state sees, as one `BufferLayer` per journal, oldest first.
#[derive(Default)]
pub(crate) struct BufferLayers(pub Vec<BufferLayer>);

impl BufferLayers {
    /// The reserve must have space to merge this many bytes of buffered inserts. This is the largest [estimate of any
    /// one journal](BufferLayer::inserts_to_reserve_for), not the sum over all journals, because each journal is freed
    /// before the next is merged.
    pub fn inserts_to_reserve_for(&self) -> u64 {
        self.0.iter().map(BufferLayer::inserts_to_reserve_for).max().unwrap_or(0)
    }

    /// The buffered entry that determines a key's value. None if the value must be looked up in the sorted runs or the
    /// tree instead.
    #[inline]
    pub fn find(&self, table: u32, key: &[u8]) -> Option<JournalEntry<'_>> {
        let mut newest_first = self.0.iter().enumerate().rev().filter(|(_, layer)| layer.count > 0);
        let (number, version) =
            newest_first.find_map(|(number, layer)| Some((number, layer.buffer.find(table, key, layer.end)?)))?;
        self.is_effective(number, version).then_some(version.entry)
    }

    /// Prefetches what [`entry_of_oldest`](Self::entry_of_oldest) will read for these keys.
    pub fn prefetch_oldest(&self, keys: &[SortedKey]) {
        let Some((oldest, newer)) = self.0.split_first() else { return };
        oldest.buffer.prefetch_cells(keys.iter().map(|key| key.cell));
        for layer in newer {
            layer.buffer.prefetch(keys.iter().filter_map(|key| oldest.entry_in_cell(key.cell)));
        }
    }

    /// The oldest journal's entry for a key, unless a newer journal has the key or a later write to the tree has
    /// superseded the entry.
    pub fn entry_of_oldest(&self, key: &SortedKey) -> Option<JournalEntry<'_>> {
        let (oldest, newer) = self.0.split_first()?;
        let version = oldest.buffer.find_in_cell(key.cell, oldest.end)?;
        let JournalEntry { table, key, .. } = version.entry;
        let is_newest = newer.iter().all(|layer| layer.buffer.find(table, key, layer.end).is_none());
        (is_newest && self.is_effective(0, version)).then_some(version.entry)
    }

    /// Whether no journal other than `journal` has an entry for the key.
    pub fn is_only_in(&self, journal: &Journal, table: u32, key: &[u8]) -> bool {
        self.0
            .iter()
            .all(|layer| layer.buffer.journal == *journal || layer.buffer.find(table, key, layer.end).is_none())
    }

    /// Whether a key's newest buffered entry, which is in the journal at index `number`, determines the key's value. It
    /// does not if it is a `Hide` entry, or if a later `HideRange` entry invalidates it.
    #[inline]
    pub(super) fn is_effective(&self, number: usize, version: BufferedVersion<'_>) -> bool {
        let is_in_range = self.0[number].hides(version.place, version.entry)
            || self.0[number + 1..].iter().any(|newer| newer.hides(0, version.entry));
        seeded_bug!(HiddenRangeShown: is_in_range = false);
        version.entry.kind != JournalKind::Hide && !is_in_range
    }

    /// Records how many entries a reader had to skip because the write buffer is not merged yet.
    pub fn note_waste(&self, entries: u64) {
        if let Some(newest) = self.0.last() {
            newest.buffer.wasted.fetch_add(entries, Ordering::Relaxed);
        }
    }

    /// The buffered entries that this state has and `other` lacks, or all of them if `all` is set. `HideRange` entries
    /// are left out.
    pub fn entries_beyond(&self, other: &BufferLayers, all: bool) -> impl Iterator<Item = JournalEntry<'_>> {
        let begins: Vec<u32> = self.0.iter().map(|layer| if all { FIRST_PLACE } else { other.end_in(layer) }).collect();
        let versions = self.0.iter().zip(begins).flat_map(|(layer, from)| layer.buffer.versions(from, layer.end));
        versions.map(|version| version.entry).filter(|entry| entry.kind != JournalKind::HideRange)
    }

    /// The table number of each buffered entry that this state has and `other` lacks.
    pub fn tables_beyond(&self, other: &BufferLayers) -> impl Iterator<Item = u32> {
        let versions = self.0.iter().flat_map(|layer| layer.buffer.versions(other.end_in(layer), layer.end));
        versions.map(|version| version.entry.table)
    }

    /// Whether this state's journals have a `HideRange` entry for `table` that `other` lacks.
    pub fn hides_more_than(&self, other: &BufferLayers, table: u32) -> bool {
        self.0.iter().any(|layer| {
            let mut more = layer.hidden_ranges.iter().filter(|place| **place >= other.end_in(layer));
            more.any(|place| layer.buffer.version(*place).entry.table == table)
        })
    }

    /// The buffer offset at which this state's entries end, in the journal that `layer` belongs to.
    fn end_in(&self, layer: &BufferLayer) -> u32 {
        let own = self.0.iter().find(|own| own.buffer.journal == layer.buffer.journal);
        own.map_or(FIRST_PLACE, |own| own.end)
    }
}
