//! Reads the entries of several trees as those of one, in order, from both ends.

use crate::store::collections::ranges::{self, ByteRange, RangeEnd};
use crate::store::error::StoreError;
use crate::store::tree::Tree;
use crate::store::tree::node::CellValue;
use crate::store::tree::pages::ReadPages;
use crate::store::tree::range::{Entries, SharedEntry};
use std::cmp::Ordering;

/// The entries within a range that were not returned yet. Of the trees that have a key, the last one gives its value.
pub(crate) enum TreeUnion {
    One(Entries),
    Many(Vec<UnionPart>),
}

pub(crate) struct UnionPart {
    entries: Entries,
    /// The entry that was read at either end.
    peeked: [Option<PeekedEntry>; 2],
}

struct PeekedEntry {
    /// The first bytes of the key. They decide most comparisons.
    head: u64,
    entry: SharedEntry,
}

impl PeekedEntry {
    fn new(entry: SharedEntry) -> PeekedEntry {
        let padded = || std::array::from_fn(|at| entry.0.get(at).copied().unwrap_or(0));
        PeekedEntry { head: u64::from_be_bytes(entry.0.first_chunk().copied().unwrap_or_else(padded)), entry }
    }

    #[inline]
    fn order(&self, other: &PeekedEntry) -> Ordering {
        self.head.cmp(&other.head).then_with(|| self.entry.0.cmp(&other.entry.0))
    }
}

#[inline]
fn next_of(entries: &mut Entries, end: RangeEnd, pages: &impl ReadPages) -> Result<Option<SharedEntry>, StoreError> {
    if end == RangeEnd::Front { entries.next(pages) } else { entries.next_back(pages) }
}

fn next_of_many(
    parts: &mut Vec<UnionPart>,
    end: RangeEnd,
    pages: &impl ReadPages,
) -> Result<Option<SharedEntry>, StoreError> {
    let side = end as usize;
    let mut has_ended = false;
    for part in parts.iter_mut().filter(|part| part.peeked[side].is_none()) {
        let next = next_of(&mut part.entries, end, pages)?.map(PeekedEntry::new);
        part.peeked[side] = next.or_else(|| part.peeked[end.other() as usize].take());
        has_ended |= part.peeked[side].is_none();
    }
    if has_ended {
        parts.retain(|part| part.peeked[side].is_some());
    }
    let last_first = parts.iter().enumerate().rev().filter_map(|(at, part)| Some((at, part.peeked[side].as_ref()?)));
    let at = last_first.min_by(|a, b| end.order(a.1.order(b.1))).map(|(at, _)| at);
    let Some((at, next)) = at.and_then(|at| Some((at, parts[at].peeked[side].take()?))) else { return Ok(None) };
    for part in &mut parts[..at] {
        part.peeked[side].take_if(|own| own.order(&next).is_eq());
    }
    Ok(Some(next.entry))
}

impl TreeUnion {
    pub fn new(trees: impl Iterator<Item = Tree>, keys: &ByteRange) -> TreeUnion {
        let (from, to) = ranges::bounds(keys);
        let mut all = trees.map(|tree| Entries::new(tree, from, to));
        match (all.next(), all.next()) {
            (Some(only), None) => TreeUnion::One(only),
            (first, second) => {
                let all = first.into_iter().chain(second).chain(all);
                TreeUnion::Many(all.map(|entries| UnionPart { entries, peeked: [None, None] }).collect())
            }
        }
    }

    /// The entry at one end of those that are left.
    #[inline]
    pub fn next(&mut self, end: RangeEnd, pages: &impl ReadPages) -> Result<Option<SharedEntry>, StoreError> {
        match self {
            TreeUnion::One(entries) => next_of(entries, end, pages),
            TreeUnion::Many(parts) => next_of_many(parts, end, pages),
        }
    }

    /// Leaves out the entries below a key, or those from that key on, without reading them.
    pub fn cut(&mut self, end: RangeEnd, key: &[u8]) -> Result<(), StoreError> {
        let seek = if end == RangeEnd::Front { Entries::seek } else { Entries::seek_back };
        match self {
            TreeUnion::One(entries) => seek(entries, key),
            TreeUnion::Many(parts) => parts.iter_mut().try_for_each(|part| {
                part.peeked.iter_mut().for_each(|peeked| drop(peeked.take_if(|own| end.cuts_off(key, &own.entry.0))));
                seek(&mut part.entries, key)
            }),
        }
    }

    /// Calls `each` with the entries that are left, in order, until it returns false.
    pub fn visit(
        &mut self,
        pages: &impl ReadPages,
        mut each: impl FnMut(&[u8], CellValue<'_>) -> Result<bool, StoreError>,
    ) -> Result<(), StoreError> {
        if let TreeUnion::One(entries) = self {
            return entries.visit(pages, each);
        }
        while let Some((key, value)) = self.next(RangeEnd::Front, pages)?
            && each(&key, value.as_value())?
        {}
        Ok(())
    }
}
