//! Lets cursors jump over *gaps*: ranges in which the write buffer has removed every key, such as the head of a queue.
//!
//! A cursor that passes many removed keys in a row records their range, which is then [carried](super::carried) to later
//! states. An insert splits the gap that it falls into.

use crate::base::bugs::seeded_bug;
use crate::store::buffer::carried::JournaledTable;
use crate::store::buffer::cursor::BufferCursor;
use crate::store::buffer::journal::JournalKind;
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::collections::ranges::{RangeEnd, RangeSet, key_after};
use crate::store::collections::small_bytes::SmallBytes;

/// A cursor looks for a known gap from this removed key in a row on, so that single removals cost no lock.
const JUMP_FROM: u32 = 2;
/// A cursor records a gap once it has had to pass this many of its keys.
const PASSED_MIN: u32 = 6;
/// A table's gaps are forgotten when they take about this many bytes.
const GAP_BYTES_MAX: usize = 256 << 10;
const GAP_OVERHEAD: usize = 96;

/// The removed keys that a cursor has just passed in a row.
struct RemovedKeys {
    end: RangeEnd,
    first: SmallBytes,
    last: SmallBytes,
    count: u32,
}

/// The gaps that one cursor knows and finds.
#[derive(Default)]
pub(super) struct CursorGaps {
    /// None until the cursor needs them.
    known: Option<RangeSet>,
    passed: Option<RemovedKeys>,
}

fn state<'c>(pages: &TxnSnapshot, cursor: &'c BufferCursor) -> Option<JournaledTable<'c>> {
    JournaledTable::of(pages, &cursor.layers, cursor.table)
}

fn forget_if_large(gaps: &mut RangeSet, key: &[u8]) {
    if gaps.len() * (2 * key.len() + GAP_OVERHEAD) > GAP_BYTES_MAX {
        *gaps = RangeSet::default();
    }
}

/// The gaps that earlier cursors have found, as far as they still exist in this state.
fn known_gaps(state: &JournaledTable<'_>) -> RangeSet {
    let findings = &state.newest.buffer.gaps;
    let Some(old) = state.nearest(findings) else { return RangeSet::default() };
    let mut gaps = old.value;
    seeded_bug!(InsertInGapSkipped: return gaps);
    if old.count < state.newest.count {
        for version in state.entries_after(old.count).filter(|version| version.entry.kind != JournalKind::Remove) {
            gaps.remove(version.entry.key);
            forget_if_large(&mut gaps, version.entry.key);
        }
        state.keep(findings, gaps.clone());
    }
    gaps
}

impl CursorGaps {
    /// Notes that the cursor has passed a removed key. Returns the far edge of a known gap around it.
    pub fn pass_removed(
        &mut self,
        pages: &TxnSnapshot,
        cursor: &BufferCursor,
        end: RangeEnd,
        key: &SmallBytes,
    ) -> Option<Vec<u8>> {
        self.passed.take_if(|passed| passed.end != end);
        let passed =
            self.passed.get_or_insert_with(|| RemovedKeys { end, first: key.clone(), last: key.clone(), count: 0 });
        passed.last = key.clone();
        passed.count += 1;
        if passed.count < JUMP_FROM {
            return None;
        }
        let find = || state(pages, cursor).as_ref().map(known_gaps).unwrap_or_default();
        let (from, to) = self.known.get_or_insert_with(find).containing(key)?;
        if end == RangeEnd::Front { to.clone() } else { Some(from.clone()) }
    }

    /// Notes that the cursor has reached an entry, or the end of its range.
    pub fn end_of_removed(&mut self, pages: &TxnSnapshot, cursor: &BufferCursor) {
        if let Some(RemovedKeys { end, first, last, count: PASSED_MIN.. }) = self.passed.take()
            && let Some((state, known)) = state(pages, cursor).zip(self.known.as_mut())
        {
            let (low, high) = if end == RangeEnd::Front { (first, last) } else { (last, first) };
            forget_if_large(known, &high);
            known.insert(&(low.to_vec(), Some(key_after(&high))));
            state.keep(&state.newest.buffer.gaps, known.clone());
        }
    }

    /// Notes that the cursor skips keys that it has not seen.
    pub fn skip(&mut self) {
        self.passed = None;
    }
}
