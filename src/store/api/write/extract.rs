//! Removing the entries that a closure chooses.

use super::WriteTable;
use crate::store::api::range::Range;
use crate::store::api::read::HeldEntry;
use crate::store::collections::ranges::RangeEnd;
use crate::store::error::StoreError;
use crate::store::types::{Key, KeyRange, Value};
use std::iter::FusedIterator;

impl<'t, K: Key, V: Value> WriteTable<'t, K, V> {
    /// Removes the entries for which `keep` is false.
    ///
    /// # Errors
    /// The table cannot be read, or the errors of [`remove`](Self::remove).
    pub fn retain(
        &mut self,
        keep: impl for<'e> FnMut(K::SelfType<'e>, V::SelfType<'e>) -> bool,
    ) -> Result<(), StoreError> {
        self.retain_in(.., keep)
    }

    /// Like [`retain`](Self::retain), within a range of keys. Entries outside it stay, and are not read.
    ///
    /// # Errors
    /// The table cannot be read, or the errors of [`remove`](Self::remove).
    pub fn retain_in<How>(
        &mut self,
        keys: impl KeyRange<K, How>,
        mut keep: impl for<'e> FnMut(K::SelfType<'e>, V::SelfType<'e>) -> bool,
    ) -> Result<(), StoreError> {
        for removed in self.extract_in(keys, |key, value| !keep(key, value)) {
            removed?;
        }
        Ok(())
    }

    /// Returns a double-ended iterator that removes and yields the entries for which `take` is true. Entries that the
    /// iterator has not reached are kept.
    pub fn extract<F>(&mut self, take: F) -> Extract<'_, 't, K, V, F>
    where
        F: for<'v> FnMut(K::SelfType<'v>, V::SelfType<'v>) -> bool,
    {
        self.extract_in(.., take)
    }

    /// Like [`extract`](Self::extract), within a range of keys.
    pub fn extract_in<How, F>(&mut self, keys: impl KeyRange<K, How>, take: F) -> Extract<'_, 't, K, V, F>
    where
        F: for<'v> FnMut(K::SelfType<'v>, V::SelfType<'v>) -> bool,
    {
        let entries = Range::within(self, self.txn.guard(|| KeyRange::encode_range(&keys)));
        Extract { table: self, entries, take }
    }
}

/// An iterator that removes entries as it yields them: see [`WriteTable::extract`]. Iteration ends after an error.
#[must_use = "entries are removed only while the iterator is consumed: `retain` removes them immediately"]
pub struct Extract<'e, 't, K: Key, V: Value, F> {
    table: &'e mut WriteTable<'t, K, V>,
    entries: Range<'t, K, V>,
    take: F,
}

impl<K: Key, V: Value, F> Extract<'_, '_, K, V, F>
where
    F: for<'v> FnMut(K::SelfType<'v>, V::SelfType<'v>) -> bool,
{
    fn find(&mut self, end: RangeEnd) -> Option<Result<HeldEntry<K, V>, StoreError>> {
        loop {
            let removed = match self.entries.entry(end)? {
                Ok((key, value)) if !(self.take)(key.value(), value.value()) => continue,
                entry => {
                    entry.and_then(|entry| self.table.untyped()?.set(entry.0.bytes().to_vec(), None).map(|()| entry))
                }
            };
            return self.entries.checked(Some(removed));
        }
    }
}

impl<K: Key, V: Value, F> std::fmt::Debug for Extract<'_, '_, K, V, F> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Extract").field("table", &self.table).finish_non_exhaustive()
    }
}

impl<K: Key, V: Value, F> Iterator for Extract<'_, '_, K, V, F>
where
    F: for<'v> FnMut(K::SelfType<'v>, V::SelfType<'v>) -> bool,
{
    type Item = Result<HeldEntry<K, V>, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.table.txn.guard(|| self.find(RangeEnd::Front))
    }
}

impl<K: Key, V: Value, F> DoubleEndedIterator for Extract<'_, '_, K, V, F>
where
    F: for<'v> FnMut(K::SelfType<'v>, V::SelfType<'v>) -> bool,
{
    fn next_back(&mut self) -> Option<Self::Item> {
        self.table.txn.guard(|| self.find(RangeEnd::Back))
    }
}

impl<K: Key, V: Value, F> FusedIterator for Extract<'_, '_, K, V, F> where
    F: for<'v> FnMut(K::SelfType<'v>, V::SelfType<'v>) -> bool
{
}
