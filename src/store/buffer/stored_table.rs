//! A table in one state: its tree, overlaid by its sorted runs and the write buffer.

use crate::store::buffer::cursor::BufferCursor;
use crate::store::buffer::gaps::CursorGaps;
use crate::store::buffer::journal::JournalEntry;
use crate::store::buffer::layers::BufferLayers;
use crate::store::buffer::registry::BufferRegistry;
use crate::store::buffer::runs::{self, RunWaste};
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::catalog::runs::SortedRun;
use crate::store::catalog::{TableEntry, is_user_table};
use crate::store::collections::ranges::{self, ByteRange, RangeEnd};
use crate::store::collections::small_bytes::SmallBytes;
use crate::store::error::StoreError;
use crate::store::tree::node::{CellValue, Node};
use crate::store::tree::pages::ReadPages;
use crate::store::tree::range::{SharedEntry, TreeCursor};
use crate::store::tree::union::TreeUnion;
use crate::store::tree::{Stored, Tree};
use bytes::Bytes;
use std::borrow::Cow;
use std::cmp::Ordering;
use std::sync::Arc;

/// The next entry, if one is left.
pub(crate) type NextEntry = Result<Option<SharedEntry>, StoreError>;
/// The next key, if one is left, with its value. The value is None if the key is removed or its entry is superseded.
pub(crate) type NextKey = Result<Option<(SmallBytes, Option<Stored>)>, StoreError>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct StoredTable {
    pub number: u32,
    pub tree: Tree,
    /// Whether reads of the table must consult the write buffer. False for the store's internal tables, so that files
    /// never depend on a journal.
    pub is_buffered: bool,
}

/// The value that a buffered entry gives its key. The value is copied, so that it does not keep the buffer in memory.
pub(crate) fn value_of(entry: JournalEntry<'_>) -> Option<Stored> {
    entry.written().map(|value| Stored::Inline(Bytes::copy_from_slice(value)))
}

impl StoredTable {
    pub fn of(name: &str, entry: &TableEntry) -> StoredTable {
        StoredTable { number: entry.number, tree: entry.tree(), is_buffered: is_user_table(name) }
    }

    #[inline]
    pub fn layers(&self, pages: &TxnSnapshot) -> Result<Option<Arc<BufferLayers>>, StoreError> {
        if self.is_buffered { pages.layers() } else { Ok(None) }
    }

    /// A key's value, if the write buffer determines it.
    #[inline]
    pub fn buffered(&self, pages: &TxnSnapshot, key: &[u8]) -> Result<Option<Option<Stored>>, StoreError> {
        let Some(layers) = self.layers(pages)? else { return Ok(None) };
        let Some(entry) = layers.find(self.number, key) else { return Ok(None) };
        pages.view.state().check()?;
        Ok(Some(value_of(entry)))
    }

    pub fn get(&self, pages: &TxnSnapshot, key: &[u8]) -> Result<Option<Stored>, StoreError> {
        match self.buffered(pages, key)? {
            Some(value) => Ok(value),
            None => self.get_unbuffered(pages, key),
        }
    }

    /// A key's value in the sorted runs or the tree, ignoring the write buffer.
    #[inline]
    pub fn get_unbuffered(&self, pages: &TxnSnapshot, key: &[u8]) -> Result<Option<Stored>, StoreError> {
        if self.is_buffered
            && pages.catalog_of_runs()?.is_some()
            && let Some(value) = pages.get_from_runs(self.number, key)?
        {
            return Ok(value);
        }
        self.tree.get(pages, key)
    }

    /// The table's sorted runs, oldest first.
    #[inline]
    pub fn runs<'p>(&self, pages: &'p TxnSnapshot) -> Result<Cow<'p, [SortedRun]>, StoreError> {
        if self.is_buffered { pages.runs(self.number) } else { Ok(Cow::Borrowed(&[])) }
    }

    /// Records extra lookups that a reader made because the table's sorted runs are not merged yet.
    pub fn note_waste(&self, pages: &TxnSnapshot, lookups: u64) {
        // Record nothing in a forked child process: a thread of the parent may have held the lock on the registry of
        // write buffers, and would never release it there.
        if lookups > 0 && pages.view.state().reads().check_here().is_ok() {
            BufferRegistry::of(&pages.view).run_waste.add(self.number, lookups);
        }
    }

    /// The buffered entries within a range, if there may be any.
    pub fn buffer_cursor(&self, pages: &TxnSnapshot, keys: &ByteRange) -> Result<Option<BufferCursor>, StoreError> {
        let Some(layers) = self.layers(pages)? else { return Ok(None) };
        // Fail in a forked child process: a thread of the parent may have held the lock on a write buffer's sorted
        // keys, and would never release it there.
        pages.view.state().reads().check_here()?;
        Ok(BufferCursor::new(&layers, self.number, keys))
    }

    /// Whether the table has no entries in the write buffer or in sorted runs.
    pub fn is_merged(&self, pages: &TxnSnapshot) -> Result<bool, StoreError> {
        let cursor = self.buffer_cursor(pages, &ranges::ALL_KEYS)?;
        Ok(self.runs(pages)?.is_empty() && cursor.is_none_or(|mut cursor| cursor.peek(RangeEnd::Front).is_none()))
    }

    /// Whether the table has no entries in any place.
    pub fn is_blank(&self, pages: &TxnSnapshot) -> Result<bool, StoreError> {
        let root = pages.read(self.tree.root)?;
        let root = Node::open(&root).map_err(|damage| damage.at(self.tree.root))?;
        Ok(root.is_leaf() && root.is_empty() && self.is_merged(pages)?)
    }

    pub fn cursor(&self, pages: &TxnSnapshot, keys: &ByteRange) -> Result<TableCursor, StoreError> {
        let runs = self.runs(pages)?;
        self.note_waste(pages, runs.len() as u64 * RunWaste::OF_RANGE);
        let buffered = self.buffer_cursor(pages, keys)?;
        let mut tree = runs::union(Some(self.tree), &runs, keys);
        if runs.iter().any(|run| run.removed.is_some()) && pages.view.state().reads().check_here().is_ok() {
            tree.count_skipped_in(BufferRegistry::of(&pages.view).run_waste.counter(self.number).clone());
        }
        Ok(TableCursor { tree: Some(tree), buffered, ..TableCursor::default() })
    }
}

/// The entries that a cursor has read ahead from one of its sources, at the front and at the back, and has not returned
/// yet.
pub(crate) struct Peeked<V>([Option<(SmallBytes, V)>; 2]);

impl<V> Default for Peeked<V> {
    fn default() -> Peeked<V> {
        Peeked([None, None])
    }
}

impl<V> Peeked<V> {
    pub fn is_empty(&self) -> bool {
        self.0.iter().all(Option::is_none)
    }

    /// Takes the entry that was read ahead at one end of the range. If there is none, reads one with `next`.
    #[inline]
    pub fn take_or(
        &mut self,
        end: RangeEnd,
        next: impl FnOnce() -> Result<Option<(SmallBytes, V)>, StoreError>,
    ) -> Result<Option<(SmallBytes, V)>, StoreError> {
        match self.0[end as usize].take() {
            None => Ok(next()?.or_else(|| self.0[end.other() as usize].take())),
            peeked => Ok(peeked),
        }
    }

    /// One step in merging two sorted sources. `upper` is the next key of the source that takes precedence, and `lower`
    /// is the next entry of the other source. Returns `lower` if it comes first. Keeps `lower` for the next call if it
    /// comes later, and drops it if the keys are equal.
    #[inline]
    pub fn if_before(
        &mut self,
        end: RangeEnd,
        lower: Option<(SmallBytes, V)>,
        upper: &[u8],
    ) -> Option<(SmallBytes, V)> {
        match end.order(lower.as_ref()?.0[..].cmp(upper)) {
            Ordering::Less => return lower,
            Ordering::Equal => (),
            Ordering::Greater => self.0[end as usize] = lower,
        }
        None
    }

    /// Keeps an entry that was taken from one end, for the next call.
    pub fn put_back(&mut self, end: RangeEnd, entry: (SmallBytes, V)) {
        self.0[end as usize] = Some(entry);
    }

    pub fn cut(&mut self, end: RangeEnd, key: &[u8]) {
        for peeked in &mut self.0 {
            peeked.take_if(|entry| end.cuts_off(key, &entry.0));
        }
    }
}

/// A double-ended cursor over a table's entries in a range. The default cursor is empty.
#[derive(Default)]
pub(crate) struct TableCursor {
    tree: Option<TreeUnion>,
    buffered: Option<BufferCursor>,
    peeked: Peeked<Stored>,
    /// None until the cursor meets a removed key.
    gaps: Option<Box<CursorGaps>>,
}

impl TableCursor {
    /// The cursor of the table's tree, if no entry comes from elsewhere.
    #[inline]
    pub fn only_tree(&mut self) -> Option<&mut TreeCursor> {
        match (&mut self.tree, &self.buffered) {
            (Some(TreeUnion::One(tree)), None) => Some(tree),
            _ => None,
        }
    }

    /// Takes the next entry from one end.
    #[inline]
    pub fn next(&mut self, end: RangeEnd, pages: &TxnSnapshot) -> NextEntry {
        if let (Some(tree), None) = (&mut self.tree, &self.buffered) {
            return tree.next(end, pages);
        }
        while let Some((key, value)) = self.next_key(end, pages)? {
            if let Some(value) = value {
                return Ok(Some((key, value)));
            }
        }
        Ok(None)
    }

    /// Like `next`, but also returns some of the buffered keys that are removed or superseded, so that it never reads far
    /// ahead.
    #[inline]
    pub fn next_key(&mut self, end: RangeEnd, pages: &TxnSnapshot) -> NextKey {
        let found = self.step(end, pages)?;
        if let Some((key, None)) = &found {
            self.pass_removed(end, key, pages)?;
        } else if let Some((gaps, buffered)) = self.gaps.as_mut().zip(self.buffered.as_ref()) {
            gaps.end_of_removed(pages, buffered);
        }
        Ok(found)
    }

    fn pass_removed(&mut self, end: RangeEnd, key: &SmallBytes, pages: &TxnSnapshot) -> Result<(), StoreError> {
        let Some(buffered) = &self.buffered else { return Ok(()) };
        match self.gaps.get_or_insert_default().pass_removed(pages, buffered, end, key) {
            Some(edge) => self.cut_sources(end, &edge),
            None => Ok(()),
        }
    }

    #[inline]
    fn step(&mut self, end: RangeEnd, pages: &TxnSnapshot) -> NextKey {
        let Some(tree) = &mut self.tree else { return Ok(None) };
        let of_tree = || tree.next(end, pages);
        let with_value = |entry: Option<SharedEntry>| Ok(entry.map(|(key, value)| (key, Some(value))));
        let old = self.peeked.take_or(end, of_tree)?;
        let Some(buffered) = &mut self.buffered else { return with_value(old) };
        let Some((entry, is_effective)) = buffered.peek_any(end) else { return with_value(old) };
        if !is_effective && old.as_ref().is_some_and(|(key, _)| **key == *entry.key) {
            buffered.pass(end);
            buffered.skipped += 1;
            return with_value(old);
        }
        if let Some(old) = self.peeked.if_before(end, old, entry.key) {
            return with_value(Some(old));
        }
        let found = (SmallBytes::copy(entry.key), if is_effective { value_of(entry) } else { None });
        buffered.pass(end);
        buffered.skipped += u64::from(found.1.is_none());
        Ok(Some(found))
    }

    /// Drops the entries below `key` (at the front) or from `key` on (at the back), without reading them.
    pub fn cut(&mut self, end: RangeEnd, key: &[u8]) -> Result<(), StoreError> {
        if let Some(gaps) = &mut self.gaps {
            gaps.skip();
        }
        self.cut_sources(end, key)
    }

    /// See [`TreeCursor::reads_values`].
    pub fn set_reads_values(&mut self, is_on: bool) {
        if let Some(tree) = &mut self.tree {
            tree.set_reads_values(is_on);
        }
    }

    fn cut_sources(&mut self, end: RangeEnd, key: &[u8]) -> Result<(), StoreError> {
        self.peeked.cut(end, key);
        if let Some(buffered) = &mut self.buffered {
            buffered.cut(end, key);
        }
        let Some(tree) = &mut self.tree else { return Ok(()) };
        tree.cut(end, key)
    }

    /// Calls `each` with the entries that are left, in order, until it returns false. Keys and values are borrowed.
    pub fn visit(
        mut self,
        pages: &TxnSnapshot,
        mut each: impl FnMut(&[u8], CellValue<'_>) -> Result<bool, StoreError>,
    ) -> Result<(), StoreError> {
        // Only `next` jumps over gaps, which are mostly at the front.
        let mut may_be_in_gap = self.buffered.is_some();
        while std::mem::take(&mut may_be_in_gap) || !self.peeked.is_empty() {
            let Some((key, value)) = self.next(RangeEnd::Front, pages)? else { return Ok(()) };
            if !each(&key, value.as_value())? {
                return Ok(());
            }
        }
        let Some(mut tree) = self.tree else { return Ok(()) };
        let Some(mut buffered) = self.buffered else { return tree.visit(pages, each) };
        let mut should_continue = true;
        let mut skipped = 0;
        let mut visit_entry = |key: &[u8], value: Option<CellValue<'_>>| {
            let Some(value) = value else {
                skipped += 1;
                return Ok(true);
            };
            each(key, value)
        };
        tree.visit(pages, |key, value| {
            while let Some(entry) = buffered.peek(RangeEnd::Front).filter(|entry| entry.key <= key) {
                let replaces = entry.key == key;
                should_continue = visit_entry(entry.key, entry.written().map(CellValue::Inline))?;
                buffered.pass(RangeEnd::Front);
                if replaces || !should_continue {
                    return Ok(should_continue);
                }
            }
            should_continue = visit_entry(key, Some(value))?;
            Ok(should_continue)
        })?;
        if should_continue {
            buffered.visit(|entry| visit_entry(entry.key, entry.written().map(CellValue::Inline)))?;
        }
        buffered.skipped += skipped;
        Ok(())
    }
}
