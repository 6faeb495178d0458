//! Table entries in memory that wait to be written. They share one buffer, because allocating memory for each entry
//! would take most of the time of a bulk load.

use crate::base::lsn::PageId;
use crate::store::collections::ranges::first_word;
use crate::store::tree::node::CellValue;

/// A list of entries, in arrival order until it is sorted.
#[derive(Default)]
pub(crate) struct EntryBatch {
    bytes: Vec<u8>,
    spans: Vec<EntrySpan>,
}

/// Where an entry is in the batch's buffer: its key begins at `at`, and an inline value follows the key.
struct EntrySpan {
    /// The first bytes of the key, as a number. Most comparisons of keys need nothing more.
    head: u64,
    at: usize,
    key_len: usize,
    value_len: u64,
    /// The root of an overflow value.
    root: Option<PageId>,
}

impl EntrySpan {
    fn key<'b>(&self, bytes: &'b [u8]) -> &'b [u8] {
        &bytes[self.at..][..self.key_len]
    }

    fn value<'b>(&self, bytes: &'b [u8]) -> CellValue<'b> {
        match self.root {
            Some(root) => CellValue::Overflow { len: self.value_len, root },
            None => CellValue::Inline(&bytes[self.at + self.key_len..][..self.value_len as usize]),
        }
    }
}

impl EntryBatch {
    pub fn push(&mut self, key: &[u8], value: CellValue<'_>) {
        let (inline, value_len, root) = match value {
            CellValue::Inline(bytes) => (bytes, bytes.len() as u64, None),
            CellValue::Overflow { len, root } => (&[][..], len, Some(root)),
        };
        let at = self.bytes.len();
        self.spans.push(EntrySpan { head: first_word(key), at, key_len: key.len(), value_len, root });
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(inline);
    }

    pub fn len(&self) -> usize {
        self.spans.len()
    }

    /// The bytes of memory that the entries take.
    pub fn memory(&self) -> usize {
        self.bytes.len() + size_of_val(&self.spans[..])
    }

    pub fn clear(&mut self) {
        self.bytes.clear();
        self.spans.clear();
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&[u8], CellValue<'_>)> {
        self.spans.iter().map(|span| (span.key(&self.bytes), span.value(&self.bytes)))
    }

    /// Sorts the entries by their keys. If several entries have the same key, the last one stays, and the key is
    /// passed to `repeated`.
    pub fn sort(&mut self, mut repeated: impl FnMut(&[u8])) {
        let bytes = &self.bytes;
        let order = |a: &EntrySpan, b: &EntrySpan| a.head.cmp(&b.head).then_with(|| a.key(bytes).cmp(b.key(bytes)));
        self.spans.sort_by(order);
        self.spans.dedup_by(|later, earlier| {
            let is_same = order(later, earlier).is_eq();
            if is_same {
                repeated(earlier.key(bytes));
                std::mem::swap(later, earlier);
            }
            is_same
        });
    }
}
