//! The entries of a table as a transaction sees it: those that are stored, with the transaction's changes.

use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::buffer::stored_table::{NextEntry, NextKey, Peeked, StoredTable, TableCursor};
use crate::store::collections::ranges;
use crate::store::collections::ranges::{ByteRange, RangeEnd, key_after};
use crate::store::error::StoreError;
use crate::store::transaction::changes::TableChanges;
use crate::store::transaction::reads::{SharedSpan, TableReads};
use crate::store::tree::Stored;
use crate::store::tree::node::CellValue;
use crate::store::tree::range::TreeCursor;
use crate::store::tree::union::TreeUnion;

/// Once a cursor has skipped this many removed keys in a row, the transaction remembers their range. Later cursors jump
/// over the range, so removing all keys of a table from one end takes linear time.
const GAP_MIN: u64 = 8;

/// A double-ended cursor over a table with a transaction's changes. The default cursor is empty.
#[derive(Default)]
pub(crate) struct TxnCursor {
    stored: StoredEntries,
    /// Tracks which part of its range the cursor has passed, for detecting conflicts. None outside a write transaction.
    span: Option<SharedSpan>,
    /// A copy of the cursor's remaining range from before it last advanced. It is a field so that its allocation is
    /// reused.
    before: ByteRange,
}

/// The entries below the changes in memory: the spilled ones, and the stored ones outside the removed ranges.
#[derive(Default)]
struct StoredEntries {
    cursor: TableCursor,
    spilled: Option<Box<SpilledEntries>>,
    peeked: Peeked<Option<Stored>>,
    /// The number of removed keys and empty ranges that the cursor has skipped.
    skipped: u64,
}

/// The merge of the spilled entries with the stored ones, and the entries that it has read ahead from each.
struct SpilledEntries {
    cursor: TreeUnion,
    of_spilled: Peeked<Option<Stored>>,
    of_stored: Peeked<Option<Stored>>,
}

/// Returns the table's next stored key, even if that key is removed. Skipping removed keys here could read further than
/// necessary, because a key that the transaction has written may come first.
fn next_stored(cursor: &mut TableCursor, end: RangeEnd, pages: &TxnSnapshot, changes: &TableChanges) -> NextKey {
    let Some((key, value)) = cursor.next_key(end, pages)? else { return Ok(None) };
    let Some((from, to)) = changes.removed().containing(&key) else { return Ok(Some((key, value))) };
    let edge = if end == RangeEnd::Front { to.as_ref() } else { Some(from) };
    match edge {
        Some(edge) => cursor.cut(end, edge)?,
        None => *cursor = TableCursor::default(),
    }
    Ok(Some((key, None)))
}

impl StoredEntries {
    /// Returns the next key, even if it is removed.
    fn next(&mut self, end: RangeEnd, pages: &TxnSnapshot, changes: &TableChanges) -> NextKey {
        self.peeked.take_or(end, || {
            let mut stored = || next_stored(&mut self.cursor, end, pages, changes);
            let Some((spilled, runs)) = self.spilled.as_deref_mut().zip(changes.spilled()) else { return stored() };
            let old = spilled.of_stored.take_or(end, stored)?;
            let Some(new) = spilled.of_spilled.take_or(end, || runs.next(&mut spilled.cursor, end))? else {
                return Ok(old);
            };
            let Some(old) = spilled.of_stored.if_before(end, old, &new.0) else { return Ok(Some(new)) };
            spilled.of_spilled.put_back(end, new);
            Ok(Some(old))
        })
    }

    fn cut(&mut self, end: RangeEnd, key: &[u8]) -> Result<(), StoreError> {
        self.peeked.cut(end, key);
        if let Some(spilled) = &mut self.spilled {
            spilled.of_spilled.cut(end, key);
            spilled.of_stored.cut(end, key);
            spilled.cursor.cut(end, key)?;
        }
        self.cursor.cut(end, key)
    }
}

/// Moves one end of a range past a key.
fn pass(left: &mut ByteRange, end: RangeEnd, key: &[u8]) {
    if end == RangeEnd::Front {
        key.clone_into(&mut left.0);
        left.0.push(0);
    } else {
        key.clone_into(left.1.get_or_insert_default());
    }
}

impl TxnCursor {
    /// A cursor over `keys`. `table` is None for a new table. In a write transaction, every call must get the
    /// same `changes`.
    pub fn new(
        table: Option<StoredTable>,
        pages: &TxnSnapshot,
        changes: Option<&TableChanges>,
        keys: ByteRange,
    ) -> Result<TxnCursor, StoreError> {
        let cursor = match table {
            Some(table) => table.cursor(pages, &keys)?,
            None => TableCursor::default(),
        };
        let spilled = changes.and_then(TableChanges::spilled).map(|runs| {
            let cursor = runs.cursor(&keys);
            Box::new(SpilledEntries { cursor, of_spilled: Peeked::default(), of_stored: Peeked::default() })
        });
        let span = changes.map(|changes| TableReads::span(changes.reads.as_deref(), keys));
        Ok(TxnCursor {
            stored: StoredEntries { cursor, spilled, ..Default::default() },
            span,
            before: ranges::ALL_KEYS,
        })
    }

    /// Whether the cursor has read a stored entry ahead, and has not returned it because a key that the transaction
    /// wrote came first.
    pub fn has_peeked(&self) -> bool {
        !self.stored.peeked.is_empty()
    }

    /// See [`TableCursor::only_tree`]. None in a write transaction.
    #[inline]
    pub fn only_tree(&mut self) -> Option<&mut TreeCursor> {
        if self.span.is_none() { self.stored.cursor.only_tree() } else { None }
    }

    /// Sets whether the caller reads the long values, so that they are read ahead.
    pub fn set_reads_values(&mut self, is_on: bool) {
        self.stored.cursor.set_reads_values(is_on);
    }

    /// Leaves out all entries below the key. They do not count as read.
    pub fn seek(&mut self, key: &[u8], changes: Option<&TableChanges>) -> Result<(), StoreError> {
        if let Some((span, changes)) = self.span.as_mut().zip(changes) {
            let left = span.lock().left.clone();
            if let Some((_, to)) = left.filter(|(from, _)| &from[..] < key) {
                *span = TableReads::span(changes.reads.as_deref(), (key.to_vec(), to));
            }
        }
        self.stored.cut(RangeEnd::Front, key)
    }

    /// Takes the next entry from one end.
    #[inline]
    pub fn next(&mut self, end: RangeEnd, pages: &TxnSnapshot, changes: Option<&TableChanges>) -> NextEntry {
        match changes {
            None => self.stored.cursor.next(end, pages),
            Some(changes) => self.next_with(end, pages, changes),
        }
    }

    fn next_with(&mut self, end: RangeEnd, pages: &TxnSnapshot, changes: &TableChanges) -> NextEntry {
        let Some(mut span) = self.span.as_ref().map(|span| span.lock()) else { return Ok(None) };
        let Some(left) = &mut span.left else { return Ok(None) };
        self.before.0.clone_from(&left.0);
        self.before.1.clone_from(&left.1);
        let skipped = self.stored.skipped;
        let found = find(&mut self.stored, left, end, pages, changes)?;
        if self.stored.skipped >= skipped + GAP_MIN {
            let (from, to) = self.before.clone();
            changes.note_gap(&match (&found, end) {
                (None, _) => (from, to),
                (Some((key, _)), RangeEnd::Front) => (from, Some(key.to_vec())),
                (Some((key, _)), RangeEnd::Back) => (key_after(key), to),
            });
        }
        match &found {
            Some((key, _)) => pass(left, end, key),
            None => span.left = None,
        }
        Ok(found)
    }

    /// Calls `each` with the remaining entries, in order, until it returns false. The transaction must have changed
    /// none of them, and none may be [peeked](Self::has_peeked).
    pub fn visit_unchanged(
        self,
        pages: &TxnSnapshot,
        mut each: impl FnMut(&[u8], CellValue<'_>) -> Result<bool, StoreError>,
    ) -> Result<(), StoreError> {
        let Some(span) = self.span else { return self.stored.cursor.visit(pages, each) };
        // Count the cursor's whole remaining range as read by the transaction, unless `each` stops early.
        let Some(mut left) = span.lock().left.take() else { return Ok(()) };
        self.stored.cursor.visit(pages, |key, value| {
            let should_continue = each(key, value)?;
            if !should_continue {
                pass(&mut left, RangeEnd::Front, key);
                span.lock().left = Some(left.clone());
            }
            Ok(should_continue)
        })
    }
}

/// Finds the first or last entry in the remaining range `left`. Narrows `left` so that it excludes the removed keys
/// that the search skipped.
fn find(
    stored: &mut StoredEntries,
    left: &mut ByteRange,
    end: RangeEnd,
    pages: &TxnSnapshot,
    changes: &TableChanges,
) -> NextEntry {
    while !ranges::is_empty(left) {
        if let Some((from, to)) = changes.gap_at_end_of(end, left) {
            let Some(edge) = (if end == RangeEnd::Front { to } else { Some(from) }) else { break };
            stored.cut(end, &edge)?;
            if end == RangeEnd::Front { left.0 = edge } else { left.1 = Some(edge) }
        } else {
            let old = stored.next(end, pages, changes)?;
            let first = match end.next(&mut changes.written(left)) {
                Some((key, value)) => stored
                    .peeked
                    .if_before(end, old, key)
                    .or_else(|| Some((key.clone().into(), changes.readable(value)))),
                None => old,
            };
            match first {
                None => break,
                Some((key, Some(value))) => return Ok(Some((key, value))),
                Some((key, None)) => pass(left, end, &key),
            }
        }
        stored.skipped += 1;
    }
    Ok(None)
}
