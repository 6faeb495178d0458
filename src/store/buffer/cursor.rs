//! Reads the buffered entries of a table in order of their keys, from both ends.

use crate::store::buffer::index::WriteBuffer;
use crate::store::buffer::journal::JournalEntry;
use crate::store::buffer::layers::BufferLayers;
use crate::store::buffer::sorted::{KeyRun, SortedKey, head_of};
use crate::store::collections::ranges::{ByteRange, RangeEnd};
use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

/// A scan brings so many entries of a run into the processor's cache at once.
const PREFETCHED: usize = 32;

/// The keys of a run that are left.
struct RunPart {
    layer: usize,
    keys: KeyRun,
    left: Range<usize>,
    /// The number of keys that were taken.
    passed: usize,
}

impl RunPart {
    #[inline]
    fn key(&self, end: RangeEnd) -> Option<SortedKey> {
        end.next(&mut self.left.clone()).map(|at| self.keys[at])
    }

    /// Goes past the key at one end.
    #[inline]
    fn pass(&mut self, end: RangeEnd, buffer: &WriteBuffer) {
        end.next(&mut self.left);
        self.passed += 1;
        // A range that has ended after a few keys has fetched no others.
        if self.passed % PREFETCHED == 4 {
            let mut left = self.keys[self.left.clone()].iter();
            buffer.prefetch_cells((0..PREFETCHED).map_while(|_| end.next(&mut left)).map(|key| key.cell));
        }
    }

    /// Leaves out the keys below this one, or those from this one on.
    fn cut(&mut self, layers: &BufferLayers, end: RangeEnd, table: u32, key: &[u8]) {
        let buffer = &layers.0[self.layer].buffer;
        let head = head_of(table, key);
        let below = self.keys[self.left.clone()].partition_point(|own| own.order(buffer, head, || key).is_lt());
        match end {
            RangeEnd::Front => self.left.start += below,
            RangeEnd::Back => self.left.end = self.left.start + below,
        }
    }
}

/// An entry of a key, and whether it tells the key's value.
#[derive(Clone, Copy)]
struct PeekedVersion {
    layer: usize,
    place: u32,
    counts: bool,
}

/// The entries that tell the values of keys within a range: inserts and removals.
pub(crate) struct BufferCursor {
    layers: Arc<BufferLayers>,
    table: u32,
    /// Those of the newest layer come first.
    parts: Vec<RunPart>,
    /// The key at either end, once it was looked at.
    peeked: [Option<PeekedVersion>; 2],
    /// The number of keys that were passed over, because they are hidden or removed.
    pub skipped: u64,
}

impl BufferCursor {
    /// None if no key of the range is buffered.
    pub fn new(layers: &Arc<BufferLayers>, table: u32, (from, to): &ByteRange) -> Option<BufferCursor> {
        let mut parts = Vec::new();
        for (number, layer) in layers.0.iter().enumerate().rev() {
            for keys in layer.buffer.runs(layer.end) {
                let left = 0..keys.partition_point(|key| key.table() <= table);
                let mut part = RunPart { layer: number, keys, left, passed: 0 };
                part.cut(layers, RangeEnd::Front, table, from);
                to.iter().for_each(|to| part.cut(layers, RangeEnd::Back, table, to));
                if !part.left.is_empty() {
                    parts.push(part);
                }
            }
        }
        (!parts.is_empty()).then(|| BufferCursor {
            layers: layers.clone(),
            table,
            parts,
            peeked: [None; 2],
            skipped: 0,
        })
    }

    /// The entry at one end. It stays there until [`pass`](Self::pass).
    #[inline]
    pub fn peek(&mut self, end: RangeEnd) -> Option<JournalEntry<'_>> {
        loop {
            let version = self.at_end(end)?;
            if version.counts {
                return Some(self.entry(version));
            }
            self.pass(end);
            self.skipped += 1;
        }
    }

    /// The same, but it passes over no key. The entry tells the key's value only if it comes with true.
    #[inline]
    pub fn peek_any(&mut self, end: RangeEnd) -> Option<(JournalEntry<'_>, bool)> {
        self.at_end(end).map(|version| (self.entry(version), version.counts))
    }

    #[inline]
    fn at_end(&mut self, end: RangeEnd) -> Option<PeekedVersion> {
        if self.peeked[end as usize].is_none() {
            self.peeked[end as usize] = self.find(end).or_else(|| self.peeked[end.other() as usize].take());
        }
        self.peeked[end as usize]
    }

    /// Goes past the entry that `peek` has returned.
    #[inline]
    pub fn pass(&mut self, end: RangeEnd) {
        self.peeked[end as usize] = None;
    }

    /// Calls `each` with the entries in order, as long as it returns true.
    pub fn visit<E>(&mut self, mut each: impl FnMut(JournalEntry<'_>) -> Result<bool, E>) -> Result<(), E> {
        while self.peek(RangeEnd::Front).map_or(Ok(false), &mut each)? {
            self.pass(RangeEnd::Front);
        }
        Ok(())
    }

    /// Leaves out the keys below this one, or those from this one on.
    pub fn cut(&mut self, end: RangeEnd, key: &[u8]) {
        self.parts.iter_mut().for_each(|part| part.cut(&self.layers, end, self.table, key));
        self.peeked = self.peeked.map(|at| at.filter(|at| !end.cuts_off(key, self.entry(*at).key)));
    }

    #[inline]
    fn entry(&self, PeekedVersion { layer, place, .. }: PeekedVersion) -> JournalEntry<'_> {
        self.layers.0[layer].buffer.version(place).entry
    }

    /// Takes the next key from the runs.
    fn find(&mut self, end: RangeEnd) -> Option<PeekedVersion> {
        let layers = &self.layers.0;
        let order =
            |(a, one): (usize, SortedKey), (b, other): (usize, SortedKey)| match (a, one.first) == (b, other.first) {
                true => Ordering::Equal,
                false => one.order(&layers[a].buffer, other.head, || other.bytes(&layers[b].buffer)),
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
                PeekedVersion { layer, place: version.place, counts: self.layers.counts(layer, version) }
            }
            // Only later states have the key.
            None => PeekedVersion { layer: next.0, place: next.1.first, counts: false },
        })
    }
}

impl Drop for BufferCursor {
    fn drop(&mut self) {
        // A few are not worth a write to memory that all readers share.
        if self.skipped >= 16 {
            self.layers.note_waste(self.skipped);
        }
    }
}
