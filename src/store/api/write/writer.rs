//! The part of a table's handle that writes, and does not depend on the table's types. Programs need not compile it.

use super::{ShapeCheck, WriteTxn};
use crate::store::api::reader::{SharedChanges, TableReader};
use crate::store::catalog::TableTypes;
use crate::store::collections::ranges::{ALL_KEYS, ByteRange};
use crate::store::error::StoreError;
use crate::store::transaction::addition::Addition;
use crate::store::transaction::changes::TableChanges;
use crate::store::transaction::count;
use crate::store::transaction::load::{Load, LoadTarget};
use crate::store::transaction::staged::{PART_BYTES, StagedPages};
use crate::store::tree::blocks::Blocks;
use crate::store::tree::staged_value::StagedValue;
use crate::store::tree::{Stored, node};
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The bytes of a key and of its value.
pub(crate) type EncodedEntry = (Vec<u8>, Vec<u8>);

/// What a handle needs to change its table. It borrows nothing, so that the transaction can commit while handles are in
/// scope.
pub(crate) struct WriteAccess {
    pub name: String,
    /// Set if the values contain a serde type, whose shape the table must record with them.
    pub(super) shape_check: Option<ShapeCheck>,
    /// The [generation](TableTypes::generation) of the shapes that this handle has last recorded.
    recorded: Option<u64>,
    shared: Arc<SharedChanges>,
    /// Whether this is the one handle that writes to the table.
    is_writer: bool,
}

impl WriteAccess {
    pub fn new(name: &str, shared: Arc<SharedChanges>) -> WriteAccess {
        WriteAccess { name: name.into(), shape_check: None, recorded: None, shared, is_writer: false }
    }
}

impl Drop for WriteAccess {
    fn drop(&mut self) {
        if self.is_writer {
            self.shared.has_writer.store(false, Ordering::Release);
        }
    }
}

pub(crate) struct TableWriter<'w> {
    pub txn: &'w WriteTxn,
    pub reader: &'w mut TableReader,
    access: &'w mut WriteAccess,
}

impl<'w> TableWriter<'w> {
    /// Fails if another handle has written. Otherwise two threads could both change a key from the same old value.
    pub fn new(
        txn: &'w WriteTxn,
        reader: &'w mut TableReader,
        access: &'w mut WriteAccess,
    ) -> Result<TableWriter<'w>, StoreError> {
        if !access.is_writer && access.shared.has_writer.swap(true, Ordering::Acquire) {
            return Err(StoreError::TableIsOpen(access.name.clone()));
        }
        access.is_writer = true;
        Ok(TableWriter { txn, reader, access })
    }

    pub fn check_key(&self, key: &[u8]) -> Result<(), StoreError> {
        let most = node::key_max(self.txn.page_size());
        if key.len() > most { Err(StoreError::KeyTooLong { len: key.len(), most }) } else { Ok(()) }
    }

    /// Calls `change` on the table's changes, after making room for it. `has_values` says whether it may write any.
    fn change<R>(
        &mut self,
        has_values: bool,
        change: impl FnOnce(&mut TableChanges, &TableReader) -> Result<R, StoreError>,
    ) -> Result<R, StoreError> {
        self.txn.make_room()?;
        if let Some(check) = self.access.shape_check.filter(|_| has_values)
            && let generation = Some(TableTypes::generation())
            && generation != self.access.recorded
        {
            self.txn.record_shapes(&self.access.name, check)?;
            self.access.recorded = generation;
        }
        let mut changes = self.access.shared.lock();
        let before = changes.bytes();
        let result = change(Arc::make_mut(&mut changes), self.reader);
        self.txn.memory.change(before, changes.bytes());
        result
    }

    /// Writes a value, or removes the key.
    pub fn set(&mut self, key: Vec<u8>, value: Option<Stored>) -> Result<(), StoreError> {
        self.check_key(&key)?;
        self.change(value.is_some(), |changes, reader| {
            set(changes, reader, key, value);
            Ok(())
        })
    }

    /// Writes a value or removes the key, for a commit of its own.
    pub fn change_entry(&mut self, key: &[u8], value: Option<Bytes>) -> Result<(), StoreError> {
        match value {
            Some(value) => self.put(key.into(), value),
            // A key longer than the maximum cannot exist, so there is nothing to remove.
            None if self.check_key(key).is_err() => Ok(()),
            None => self.set(key.into(), None),
        }
    }

    /// Sets a key to an encoded value. A long value is staged ahead of the commit, so it occupies no memory.
    pub fn put(&mut self, key: Vec<u8>, value: Bytes) -> Result<(), StoreError> {
        if value.len() <= PART_BYTES {
            return self.set(key, Some(Stored::Inline(value)));
        }
        self.check_key(&key)?;
        let written = self.txn.begin_staging().and_then(|mut staged| Ok((staged.contents(&value[..])?, staged)));
        match written {
            Ok((blocks, staged)) => self.set_staged(key, staged, blocks),
            // The volume is too full to stage the value, and this transaction's view keeps recently freed log from
            // being reclaimed. Keep the value in memory instead. The commit drops the view, and can then use the space
            // of that log.
            Err(full) if full.is_full() && self.txn.store.volume().cleaner().views_hold_log() => {
                self.set(key, Some(Stored::Inline(value))).map_err(|_| full)
            }
            Err(e) => Err(e),
        }
    }

    /// Reclaims space if it is short, before data of unknown size is staged. Its source cannot be read again for a retry.
    fn reclaim_if_short(&mut self) {
        self.txn.store.inner.stager.reclaim_if_short(|| {
            if let Some(newest) = self.txn.renew_view() {
                self.reader.pages = newest;
            }
        });
    }

    /// Begins to stage pages for data of unknown size.
    pub fn begin_staging(&mut self) -> Result<StagedPages, StoreError> {
        self.reclaim_if_short();
        self.txn.begin_staging()
    }

    /// Sets a key to a value in staged pages. The pages are freed if the change is dropped.
    pub fn set_staged(&mut self, key: Vec<u8>, staged: StagedPages, blocks: Blocks) -> Result<(), StoreError> {
        let value = StagedValue { owner: Arc::new(staged), blocks, pinned: None };
        let stager = self.txn.spiller().stager.weak();
        self.change(true, |changes, reader| {
            changes.staged_by = Some(stager);
            set(changes, reader, key, Some(Stored::Staged(Arc::new(value))));
            Ok(())
        })
    }

    pub fn remove_range(&mut self, range: &ByteRange) -> Result<(), StoreError> {
        self.change(false, |changes, reader| {
            let after = |len: u64| {
                if *range == ALL_KEYS {
                    return Some(0);
                }
                len.checked_sub(count::within(&reader.pages, reader.stored, changes, range).ok()?)
            };
            let len = changes.known_len().and_then(after);
            changes.remove_range(range);
            len.into_iter().for_each(|len| changes.note_len(len));
            Ok(())
        })
    }

    /// Adds to a key's value without reading it.
    pub fn add(&mut self, key: Vec<u8>, addition: Addition) -> Result<(), StoreError> {
        self.check_key(&key)?;
        let name = self.access.name.clone();
        self.change(true, |changes, reader| {
            let changed = changes.get(&key)?;
            let earlier = changes.added.get(&key).map(|earlier| earlier.amount);
            let is_blind = changed.is_none() || earlier.is_some();
            let old = changed.map_or_else(|| reader.get_unchanged(&key), Ok)?;
            // If the sum overflows, the error tells the caller something about the stored value.
            let sum = addition.sum(&name, &reader.pages, old).inspect_err(|_| {
                changes.reads.iter().filter(|_| is_blind).for_each(|reads| reads.note_key(&key));
            })?;
            set(changes, reader, key.clone(), Some(sum));
            if is_blind {
                changes.added.insert(key, Addition { amount: earlier.unwrap_or(0) + addition.amount, ..addition });
            }
            Ok(())
        })
    }

    /// Writes all entries, or after an error none. With `must_be_distinct`, writes none if a key is repeated, and returns
    /// that key.
    pub fn load(
        &mut self,
        entries: &mut dyn Iterator<Item = Result<EncodedEntry, StoreError>>,
        must_be_distinct: bool,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        self.reclaim_if_short();
        let spiller = self.txn.spiller();
        let is_cleared = self.access.shared.lock().is_cleared();
        let target = match self.reader.stored {
            Some(table) if !is_cleared && !table.is_blank(&self.reader.pages)? => LoadTarget::Other,
            table => LoadTarget::Empty(table.map(|table| table.number)),
        };
        let mut load = Load::new(spiller.clone(), target);
        for entry in entries {
            let (key, value) = entry?;
            self.check_key(&key)?;
            load.push(&key, &value)?;
            if must_be_distinct && load.repeated.is_some() {
                return Ok(load.repeated);
            }
        }
        let loaded = load.finish(must_be_distinct)?;
        if must_be_distinct && loaded.repeated.is_some() {
            return Ok(loaded.repeated);
        }
        self.change(true, |changes, _| changes.load(spiller, loaded)).map(|()| None)
    }
}

/// Writes a value or removes the key, and keeps the table's length if it is known.
fn set(changes: &mut TableChanges, reader: &TableReader, key: Vec<u8>, value: Option<Stored>) {
    let after = |len: u64| {
        // If this read fails, the table's length becomes unknown. The next call of `len` then recounts, and meets the
        // same error.
        let old = changes.get(&key).ok()?.map_or_else(|| reader.get_unchanged(&key).ok(), Some)?;
        (len + u64::from(value.is_some())).checked_sub(old.is_some().into())
    };
    let len = changes.known_len().and_then(after);
    changes.set(key, value);
    len.into_iter().for_each(|len| changes.note_len(len));
}
