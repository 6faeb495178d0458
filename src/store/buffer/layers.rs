//! The buffered entries of one state.

use crate::base::bugs::seeded_bug;
use crate::store::buffer::index::{BufferedVersion, FIRST_PLACE, WriteBuffer};
use crate::store::buffer::journal::{JournalEntry, JournalKind};
use crate::store::buffer::sorted::SortedKey;
use crate::store::catalogue::journals::{Journal, JournalSize};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The merge of fewer bytes of inserts gets no reserve. Removing all their keys fits the reserve for removals.
const RESERVED_FROM: u64 = 512 << 10;
/// So many entries of a journal show its share of inserts.
const SAMPLED_ENTRIES: u32 = 16;

/// The entries that a state has of one journal.
#[derive(Clone)]
pub(crate) struct BufferLayer {
    pub buffer: Arc<WriteBuffer>,
    /// Their number, and the place behind them.
    pub count: u32,
    pub end: u32,
    /// The places of those that hide ranges.
    hidden_ranges: Vec<u32>,
}

impl BufferLayer {
    /// The first `count` entries of a buffer that has them.
    pub fn new(buffer: Arc<WriteBuffer>, count: u32) -> BufferLayer {
        let end = buffer.end_of(count);
        BufferLayer { hidden_ranges: buffer.hidden_ranges(end), buffer, count, end }
    }

    pub fn size(&self) -> JournalSize {
        JournalSize { entries: self.count, bytes: WriteBuffer::bytes_below(self.end, self.count) }
    }

    /// About the bytes of its inserts, if they are so many that space is reserved for their merge. Otherwise 0.
    pub fn inserts_to_reserve_for(&self) -> u64 {
        let bytes = u64::from(self.size().bytes);
        if bytes < RESERVED_FROM {
            return 0;
        }
        let mut sampled = 0;
        let mut inserted = 0;
        // An odd step also sees both kinds of entries that alternate.
        for number in (0..self.count).step_by((self.count / SAMPLED_ENTRIES) as usize | 1) {
            let entry = self.buffer.version(self.buffer.end_of(number)).entry;
            sampled += entry.len() as u64;
            inserted += if entry.kind == JournalKind::Insert { entry.len() as u64 } else { 0 };
        }
        Some(bytes * inserted / sampled).filter(|bytes| *bytes >= RESERVED_FROM).unwrap_or(0)
    }

    /// The newest entry of the key that has this cell in the index.
    pub fn entry_in_cell(&self, cell: u32) -> Option<JournalEntry<'_>> {
        self.buffer.find_in_cell(cell, self.end).map(|version| version.entry)
    }

    /// Whether an entry behind a place hides a range with this key.
    fn hides(&self, after: u32, JournalEntry { table, key, .. }: JournalEntry<'_>) -> bool {
        let later = self.hidden_ranges.iter().rev().take_while(|place| **place > after);
        later
            .map(|place| self.buffer.version(*place).entry)
            .any(|range| range.table == table && (range.key..=range.value).contains(&key))
    }
}

/// The layers of all journals of a state, oldest first.
#[derive(Default)]
pub(crate) struct BufferLayers(pub Vec<BufferLayer>);

impl BufferLayers {
    /// The most that [one journal has](BufferLayer::inserts_to_reserve_for). Each is freed before the next one is merged.
    pub fn inserts_to_reserve_for(&self) -> u64 {
        self.0.iter().map(BufferLayer::inserts_to_reserve_for).max().unwrap_or(0)
    }

    /// The entry that tells a key's value. None if the tree tells it.
    #[inline]
    pub fn find(&self, table: u32, key: &[u8]) -> Option<JournalEntry<'_>> {
        let mut newest_first = self.0.iter().enumerate().rev().filter(|(_, layer)| layer.count > 0);
        let (number, version) =
            newest_first.find_map(|(number, layer)| Some((number, layer.buffer.find(table, key, layer.end)?)))?;
        self.counts(number, version).then_some(version.entry)
    }

    /// [`entry_of_oldest`](Self::entry_of_oldest) will be asked for these keys.
    pub fn prefetch_oldest(&self, keys: &[SortedKey]) {
        let Some((oldest, newer)) = self.0.split_first() else { return };
        oldest.buffer.prefetch_cells(keys.iter().map(|key| key.cell));
        newer
            .iter()
            .for_each(|layer| layer.buffer.prefetch(keys.iter().filter_map(|key| oldest.entry_in_cell(key.cell))));
    }

    /// The entry of a key of the oldest layer, if it tells the key's value.
    pub fn entry_of_oldest(&self, key: &SortedKey) -> Option<JournalEntry<'_>> {
        let (oldest, newer) = self.0.split_first()?;
        let version = oldest.buffer.find_in_cell(key.cell, oldest.end)?;
        let JournalEntry { table, key, .. } = version.entry;
        let is_newest = newer.iter().all(|layer| layer.buffer.find(table, key, layer.end).is_none());
        (is_newest && self.counts(0, version)).then_some(version.entry)
    }

    /// Whether no journal but this one has an entry of the key.
    pub fn is_only_in(&self, journal: &Journal, table: u32, key: &[u8]) -> bool {
        self.0
            .iter()
            .all(|layer| layer.buffer.journal == *journal || layer.buffer.find(table, key, layer.end).is_none())
    }

    /// Whether the newest version of a key tells its value.
    #[inline]
    pub(super) fn counts(&self, number: usize, version: BufferedVersion<'_>) -> bool {
        let is_in_range = self.0[number].hides(version.place, version.entry)
            || self.0[number + 1..].iter().any(|newer| newer.hides(0, version.entry));
        seeded_bug!(HiddenRangeShown: is_in_range = false);
        version.entry.kind != JournalKind::Hide && !is_in_range
    }

    /// A reader has done work that a merge would have spared it.
    pub fn note_waste(&self, entries: u64) {
        self.0.last().inspect(|newest| _ = newest.buffer.wasted.fetch_add(entries, Ordering::Relaxed));
    }

    /// The entries of single keys that `other` does not have, or `all` of them.
    pub fn entries_beyond(&self, other: &BufferLayers, all: bool) -> impl Iterator<Item = JournalEntry<'_>> {
        let begins: Vec<u32> = self.0.iter().map(|layer| if all { FIRST_PLACE } else { other.end_in(layer) }).collect();
        let versions = self.0.iter().zip(begins).flat_map(|(layer, from)| layer.buffer.versions(from, layer.end));
        versions.map(|version| version.entry).filter(|entry| entry.kind != JournalKind::HideRange)
    }

    /// The table of each entry that `other` does not have.
    pub fn tables_beyond(&self, other: &BufferLayers) -> impl Iterator<Item = u32> {
        let versions = self.0.iter().flat_map(|layer| layer.buffer.versions(other.end_in(layer), layer.end));
        versions.map(|version| version.entry.table)
    }

    /// Whether it hides a range of this table that `other` does not.
    pub fn hides_more_than(&self, other: &BufferLayers, table: u32) -> bool {
        self.0.iter().any(|layer| {
            let mut more = layer.hidden_ranges.iter().filter(|place| **place >= other.end_in(layer));
            more.any(|place| layer.buffer.version(*place).entry.table == table)
        })
    }

    /// The place behind its own entries of this layer's journal.
    fn end_in(&self, layer: &BufferLayer) -> u32 {
        let own = self.0.iter().find(|own| own.buffer.journal == layer.buffer.journal);
        own.map_or(FIRST_PLACE, |own| own.end)
    }
}
