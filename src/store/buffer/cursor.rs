//! Reads the buffered entries of a table in order of their keys, from both ends.

use crate::store::buffer::index::WriteBuffer;
use crate::store::buffer::journal::JournalEntry;
use crate::store::buffer::layers::BufferLayers;
use crate::store::buffer::sorted::{KeyRun, SortedKey, head_of};
use crate::store::collections::ranges::{ByteRange, RangeEnd};
use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

/// The number of write buffer entries that a scan prefetches into the CPU cache at once, from one sorted list of keys.
const PREFETCHED: usize = 32;

/// The keys that the cursor has not passed yet in one sorted list of a write buffer's keys (a `KeyRun`).
struct RunPart {
    layer: usize,
    keys: KeyRun,
    left: Range<usize>,
    /// The number of keys in this sorted list of buffered keys that the cursor has passed so far.
    passed: usize,
}

impl RunPart {
    #[inline]
    fn key(&self, end: RangeEnd) -> Option<SortedKey> {
        end.next(&mut self.left.clone()).map(|at| self.keys[at])
    }

    /// Advances past the key at one end.
    #[inline]
    fn pass(&mut self, end: RangeEnd, buffer: &WriteBuffer) {
        end.next(&mut self.left);
        self.passed += 1;
        // Start prefetching entries into the CPU cache only at the fourth key, so that a very short scan fetches
        // nothing extra.
        if self.passed % PREFETCHED == 4 {
            let mut left = self.keys[self.left.clone()].iter();
            buffer.prefetch_cells((0..PREFETCHED).map_while(|_| end.next(&mut left)).map(|key| key.cell));
        }
    }

    /// Drops the keys below `key` (at the front), or those from `key` on (at the back).
    fn cut(&mut self, layers: &BufferLayers, end: RangeEnd, table: u32, key: &[u8]) {
        let buffer = &layers.0[self.layer].buffer;
        let head = head_of(table, key);
        let is_below = |own: &SortedKey| own.order(buffer, head, || key).is_lt();
        // The keys of a queue are often all on one side.
        let below = match &self.keys[self.left.clone()] {
            [first, ..] if !is_below(first) => 0,
            [.., last] if is_below(last) => self.left.len(),
            keys => keys.partition_point(is_below),
        };
        match end {
            RangeEnd::Front => self.left.start += below,
            RangeEnd::Back => self.left.end = self.left.start + below,
        }
    }
}

/// The position of a key's entry. `is_effective` is true if the entry determines the key's value.
#[derive(Clone, Copy)]
struct PeekedVersion {
    layer: usize,
    place: u32,
    is_effective: bool,
}

/// A cursor over the buffered inserts and removals that determine the values of keys in a range.
pub(crate) struct BufferCursor {
    pub(super) layers: Arc<BufferLayers>,
    pub(super) table: u32,
    /// The sorted lists of keys of all journals, newest journal first.
    parts: Vec<RunPart>,
    /// The entry that was peeked at each end, if any.
    peeked: [Option<PeekedVersion>; 2],
    /// The number of keys that the cursor has skipped, because they are removed or a write to the tree has superseded
    /// their entries.
    pub skipped: u64,
}

impl BufferCursor {
    /// Returns None if no key of the range is buffered.
    pub fn new(layers: &Arc<BufferLayers>, table: u32, (from, to): &ByteRange) -> Option<BufferCursor> {
        let mut parts = Vec::new();
        for (number, layer) in layers.0.iter().enumerate().rev() {
            for keys in layer.buffer.runs(layer.end) {
                let is_last_table = keys.last().is_some_and(|key| key.table() <= table);
                let left = 0..if is_last_table { keys.len() } else { keys.partition_point(|key| key.table() <= table) };
                let mut part = RunPart { layer: number, keys, left, passed: 0 };
                part.cut(layers, RangeEnd::Front, table, from);
                if let Some(to) = to {
                    part.cut(layers, RangeEnd::Back, table, to);
                }
                if !part.left.is_empty() {
                    parts.push(part);
                }
            }
        }
        if parts.is_empty() {
            return None;
        }
        Some(BufferCursor { layers: layers.clone(), table, parts, peeked: [None; 2], skipped: 0 })
    }

    /// Returns the next entry at one end, without consuming it: see [`pass`](Self::pass).
    #[inline]
    pub fn peek(&mut self, end: RangeEnd) -> Option<JournalEntry<'_>> {
        loop {
            let version = self.at_end(end)?;
            if version.is_effective {
                return Some(self.entry(version));
            }
            self.pass(end);
            self.skipped += 1;
        }
    }

    /// Like `peek`, but also returns an entry that does not determine its key's value, such as one that a later write
    /// to the tree has superseded. The flag is true if the entry does determine the value.
    #[inline]
    pub fn peek_any(&mut self, end: RangeEnd) -> Option<(JournalEntry<'_>, bool)> {
        self.at_end(end).map(|version| (self.entry(version), version.is_effective))
    }

    #[inline]
    fn at_end(&mut self, end: RangeEnd) -> Option<PeekedVersion> {
        if self.peeked[end as usize].is_none() {
            self.peeked[end as usize] = self.find(end).or_else(|| self.peeked[end.other() as usize].take());
        }
        self.peeked[end as usize]
    }

    /// Consumes the entry that `peek` returned.
    #[inline]
    pub fn pass(&mut self, end: RangeEnd) {
        self.peeked[end as usize] = None;
    }

    /// Calls `each` with the entries in order, as long as it returns true.
    pub fn visit<E>(&mut self, mut each: impl FnMut(JournalEntry<'_>) -> Result<bool, E>) -> Result<(), E> {
        while let Some(entry) = self.peek(RangeEnd::Front)
            && each(entry)?
        {
            self.pass(RangeEnd::Front);
        }
        Ok(())
    }

    /// Drops the keys below `key` (at the front), or those from `key` on (at the back).
    pub fn cut(&mut self, end: RangeEnd, key: &[u8]) {
        for part in &mut self.parts {
            part.cut(&self.layers, end, self.table, key);
        }
        self.peeked = self.peeked.map(|at| at.filter(|at| !end.cuts_off(key, self.entry(*at).key)));
    }

    #[inline]
    fn entry(&self, PeekedVersion { layer, place, .. }: PeekedVersion) -> JournalEntry<'_> {
        self.layers.0[layer].buffer.version(place).entry
    }

    /// Takes the next key from the write buffer's sorted lists of keys. Then finds that key's newest entry that is
    /// visible in the cursor's state.
    fn find(&mut self, end: RangeEnd) -> Option<PeekedVersion> {
        let layers = &self.layers.0;
        let order = |(a, one): (usize, SortedKey), (b, other): (usize, SortedKey)| {
            if (a, one.first) == (b, other.first) {
                return Ordering::Equal;
            }
            one.order(&layers[a].buffer, other.head, || other.bytes(&layers[b].buffer))
        };
        let keys = self.parts.iter().filter_map(|part| Some((part.layer, part.key(end)?)));
        let next = keys.min_by(|a, b| end.order(order(*a, *b)))?;
        let mut newest = None;
        for part in &mut self.parts {
            let Some(key) = part.key(end).filter(|key| order((part.layer, *key), next).is_eq()) else { continue };
            let layer = &layers[part.layer];
            part.pass(end, &layer.buffer);
            if newest.is_none() && key.first < layer.end {
                newest = layer.buffer.find_in_cell(key.cell, layer.end).map(|version| (part.layer, version));
            }
        }
        Some(match newest {
            Some((layer, version)) => {
                PeekedVersion { layer, place: version.place, is_effective: self.layers.is_effective(layer, version) }
            }
            // The key was added to the buffer after this state, so this state does not see it.
            None => PeekedVersion { layer: next.0, place: next.1.first, is_effective: false },
        })
    }
}

impl Drop for BufferCursor {
    fn drop(&mut self) {
        // Report skipped keys only if there were many, because all readers write to the same counter.
        if self.skipped >= 16 {
            self.layers.note_waste(self.skipped);
        }
    }
}
