//! The parts of the newest state that commits cache, such as its catalog entries and journals. The commit lock guards it.

use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::catalog::journals::JournalSize;
use crate::store::catalog::{Catalog, TableEntry};
use crate::store::error::StoreError;
use crate::store::locks::journals::Journals;
use crate::store::locks::turns::TableScope;
use crate::volume::Volume;
use std::collections::HashMap;
use std::sync::Weak;

/// The maximum number of tables whose catalog entries are cached.
const TABLES_MAX: usize = 4096;

pub(crate) struct CachedTable {
    pub entry: TableEntry,
    /// Whether commits to the table may go to a journal. That requires the catalog entry through which a merge finds
    /// the table's tree. A table from format 2 gets that entry with its first commit.
    pub can_be_buffered: bool,
}

/// A direct commit that changes the trees without the commit lock. Commits to other tables go on meanwhile.
pub(crate) struct LongCommit {
    /// The tables that the commit has read or written.
    pub tables: TableScope,
    /// The space that the commit needs in the open journal, for the entries that invalidate older buffered values of
    /// its keys.
    pub hiding: JournalSize,
}

#[derive(Default)]
pub(crate) struct CommitState {
    /// The direct commit that is now changing trees without the commit lock, if any. Its thread holds the tree lock.
    pub long_commit: Weak<LongCommit>,
    /// The number of rewinds when the cached data was read.
    timeline: u64,
    catalog: Option<Catalog>,
    tables: HashMap<String, CachedTable, foldhash::fast::RandomState>,
    /// The journals. None until a commit to a user table, or the merge, needs them.
    pub journals: Option<Journals>,
    /// Whether the merge thread is running.
    pub has_merger: bool,
}

impl CommitState {
    /// Forgets what is cached about the newest state if the volume was rewound since.
    pub fn follow(&mut self, timeline: u64) {
        if self.timeline != timeline {
            *self = CommitState { timeline, has_merger: self.has_merger, ..CommitState::default() };
        }
    }

    /// Whether one of these tables is in use by a direct commit that is changing trees without the commit lock.
    pub fn is_busy(&self, tables: impl FnOnce() -> TableScope) -> bool {
        self.long_commit.upgrade().is_some_and(|long| long.tables.overlaps(&tables()))
    }

    pub fn catalog(&mut self, volume: &Volume) -> Result<Option<Catalog>, StoreError> {
        if self.catalog.is_none() {
            self.catalog = TxnSnapshot::new(volume.newest()).catalog()?;
        }
        Ok(self.catalog)
    }

    pub fn table(&mut self, volume: &Volume, name: &str) -> Result<Option<&CachedTable>, StoreError> {
        if !self.tables.contains_key(name) {
            let Some(catalog) = self.catalog(volume)? else { return Ok(None) };
            // Read from a view, because a merge may change the catalog meanwhile.
            let pages = TxnSnapshot::new(volume.newest());
            let Some(entry) = catalog.table(&pages, name)? else { return Ok(None) };
            let can_be_buffered = catalog.tree_entry(&pages, entry.number)?.is_some();
            if self.tables.len() == TABLES_MAX {
                self.tables.clear();
            }
            self.tables.insert(name.into(), CachedTable { entry, can_be_buffered });
        }
        Ok(self.tables.get(name))
    }

    /// Whether the table is cached and known to accept buffered commits.
    pub fn can_be_buffered(&self, name: &str) -> bool {
        self.tables.get(name).is_some_and(|known| known.can_be_buffered)
    }

    /// Drops a table from the cache, after a commit that may have changed its catalog entries.
    pub fn forget_table(&mut self, name: &str) {
        self.tables.remove(name);
    }

    pub fn journals(&mut self, volume: &Volume) -> Result<&mut Journals, StoreError> {
        match &mut self.journals {
            Some(journals) => Ok(journals),
            none => Ok(none.insert(Journals::of(&TxnSnapshot::new(volume.newest()))?)),
        }
    }
}
