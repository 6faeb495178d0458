//! The keys of a write buffer in order. A commit sorts nothing: scans and the merge sort the keys added since the last
//! sort.

use crate::store::buffer::index::{FIRST_PLACE, WriteBuffer};
use std::cmp::Ordering;
use std::sync::Arc;

/// Each sorted list of a write buffer's keys is at least this many times as long as the next list. So there are few
/// lists, and a key is moved between them only a few times.
const RUN_FACTOR: usize = 8;

/// A table's number and the first twelve bytes of a key. Most comparisons of keys need nothing more.
pub(crate) type KeyHead = (u64, u64);

pub(crate) fn head_of(table: u32, key: &[u8]) -> KeyHead {
    let mut bytes = [0; 16];
    let len = key.len().min(12);
    bytes[..4].copy_from_slice(&table.to_be_bytes());
    bytes[4..4 + len].copy_from_slice(&key[..len]);
    let number = u128::from_be_bytes(bytes);
    ((number >> 64) as u64, number as u64)
}

#[derive(Clone, Copy)]
pub(crate) struct SortedKey {
    pub head: KeyHead,
    /// The buffer offset of the key's first entry.
    pub first: u32,
    /// The key's slot in the hash index, which leads to all of the key's entries.
    pub cell: u32,
}

impl SortedKey {
    pub fn table(&self) -> u32 {
        (self.head.0 >> 32) as u32
    }

    #[inline]
    pub fn bytes<'b>(&self, buffer: &'b WriteBuffer) -> &'b [u8] {
        buffer.version(self.first).entry.key
    }

    /// Compares this key with another. `head` is the other key's table number and first bytes, and `key` is called for
    /// the whole key only if those are equal.
    #[inline]
    pub fn order<'k>(&self, buffer: &WriteBuffer, head: KeyHead, key: impl FnOnce() -> &'k [u8]) -> Ordering {
        self.head.cmp(&head).then_with(|| self.bytes(buffer).cmp(key()))
    }
}

/// A sorted list of a buffer's keys, in memory. No key is in two of a buffer's lists.
pub(crate) type KeyRun = Arc<Vec<SortedKey>>;

#[derive(Default)]
pub(crate) struct SortedKeys {
    /// The keys of all entries before this buffer offset have been sorted.
    end: u32,
    /// The sorted lists of the write buffer's keys, longest first.
    runs: Vec<KeyRun>,
}

impl WriteBuffer {
    /// Returns sorted lists that together contain the keys of all entries before the buffer offset `end`, and possibly
    /// of later entries.
    pub(crate) fn runs(&self, end: u32) -> Vec<KeyRun> {
        let mut sorted = self.sorted.lock();
        let versions = self.versions(sorted.end.max(FIRST_PLACE), end);
        let keys = versions.filter_map(|version| {
            let cell = version.new_cell()?;
            Some(SortedKey { head: head_of(version.entry.table, version.entry.key), first: version.place, cell })
        });
        let mut new: Vec<SortedKey> = keys.collect();
        sorted.end = sorted.end.max(end);
        if !new.is_empty() {
            new.sort_unstable_by(|a, b| self.order(a, b));
            while let Some(last) = sorted.runs.pop_if(|last| last.len() < RUN_FACTOR * new.len()) {
                new = self.joined(&last, &new);
            }
            sorted.runs.push(Arc::new(new));
        }
        sorted.runs.clone()
    }

    /// Like `runs`, but merges the sorted lists of keys into one.
    pub(crate) fn one_run(&self, end: u32) -> KeyRun {
        let runs = self.runs(end).into_iter().rev();
        runs.reduce(|short, long| Arc::new(self.joined(&long, &short))).unwrap_or_default()
    }

    fn order(&self, a: &SortedKey, b: &SortedKey) -> Ordering {
        a.order(self, b.head, || b.bytes(self))
    }

    fn joined<'k>(&self, mut a: &'k [SortedKey], mut b: &'k [SortedKey]) -> Vec<SortedKey> {
        let mut all = Vec::with_capacity(a.len() + b.len());
        while let (Some(one), Some(other)) = (a.first(), b.first()) {
            let lower = if self.order(one, other).is_lt() { &mut a } else { &mut b };
            all.extend(lower.split_off_first());
        }
        all.extend_from_slice(a);
        all.extend_from_slice(b);
        all
    }
}
