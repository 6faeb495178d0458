//! The part of a table's handle that reads, and does not depend on the table's types. Programs need not compile it.

use crate::base::locks::{Mutex, MutexGuard};
use crate::store::buffer::long_values::value_bytes;
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::buffer::stored_table::StoredTable;
use crate::store::collections::ranges::{ALL_KEYS, RangeEnd};
use crate::store::error::StoreError;
use crate::store::transaction::changes::TableChanges;
use crate::store::transaction::count;
use crate::store::transaction::cursor::TxnCursor;
use crate::store::tree::Stored;
use bytes::Bytes;
use std::any::TypeId;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// A transaction's changes to a table, which all its handles of the table share.
pub(crate) struct SharedChanges {
    /// Iterators hold a clone, so the changes are copied on write.
    current: Mutex<Arc<TableChanges>>,
    /// Whether one of the handles has written.
    pub has_writer: AtomicBool,
    /// The serde type with which the table was last opened.
    pub shaped_as: Mutex<Option<TypeId>>,
}

impl SharedChanges {
    pub fn new(changes: Arc<TableChanges>) -> Arc<SharedChanges> {
        Arc::new(SharedChanges { current: Mutex::new(changes), has_writer: false.into(), shaped_as: Mutex::default() })
    }

    pub fn lock(&self) -> MutexGuard<'_, Arc<TableChanges>> {
        self.current.lock()
    }
}

pub(crate) struct TableReader {
    pub pages: TxnSnapshot,
    /// The table as it is stored in the volume. `None` if this transaction has created the table, or it was never
    /// written.
    pub stored: Option<StoredTable>,
    /// `None` outside of a write transaction.
    pub changes: Option<Arc<SharedChanges>>,
}

/// A clone keeps the entries as they are, even after their transaction has ended.
impl Clone for TableReader {
    fn clone(&self) -> TableReader {
        let changes = self.current().map(|changes| SharedChanges::new(changes.pinned()));
        TableReader { pages: self.pages.clone(), stored: self.stored, changes }
    }
}

impl TableReader {
    /// The changes so far.
    pub fn current(&self) -> Option<Arc<TableChanges>> {
        self.changes.as_ref().map(|shared| shared.lock().clone())
    }

    /// Adds the whole table to the transaction's read set.
    pub fn note_all_read(&self) {
        if let Some(reads) = self.current().as_ref().and_then(|changes| changes.reads.as_ref()) {
            reads.note_all();
        }
    }

    /// Reads a key in the stored table, without the transaction's changes.
    #[inline]
    pub fn get_unchanged(&self, key: &[u8]) -> Result<Option<Stored>, StoreError> {
        self.stored.map_or(Ok(None), |table| table.get(&self.pages, key))
    }

    /// Reads a key. Adds it to the transaction's read set, unless the transaction's own changes determine its value.
    pub fn get_stored(&self, key: &[u8]) -> Result<Option<Stored>, StoreError> {
        if let Some(shared) = &self.changes {
            let changes = shared.lock();
            let changed = changes.get(key)?;
            if let Some(reads) =
                changes.reads.as_ref().filter(|_| changed.is_none() || changes.added.get(key).is_some())
            {
                reads.note_key(key);
            }
            if let Some(value) = changed {
                return Ok(value);
            }
        }
        self.get_unchanged(key)
    }

    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.get_stored(key)?.map(|value| value_bytes(&self.pages, self.stored, value)).transpose()
    }

    pub fn contains(&self, key: &[u8]) -> Result<bool, StoreError> {
        Ok(self.get_stored(key)?.is_some())
    }

    pub fn len(&self) -> Result<u64, StoreError> {
        self.note_all_read();
        count::len(&self.pages, self.stored, self.current().as_deref())
    }

    pub fn is_empty(&self) -> Result<bool, StoreError> {
        let changes = self.current();
        let mut entries = TxnCursor::new(self.stored, &self.pages, changes.as_deref(), ALL_KEYS)?;
        Ok(entries.next(RangeEnd::Front, &self.pages, changes.as_deref())?.is_none())
    }
}
