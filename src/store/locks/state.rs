//! The facts about the newest state that commits share. The lock of commits guards them.

use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::catalogue::journals::JournalSize;
use crate::store::catalogue::{Catalogue, TableEntry};
use crate::store::error::StoreError;
use crate::store::locks::journals::Journals;
use crate::store::locks::turns::TableScope;
use crate::volume::Volume;
use std::collections::HashMap;
use std::sync::Weak;

/// The most tables whose entries are kept.
const TABLES_MAX: usize = 4096;

pub(crate) struct KnownTable {
    pub entry: TableEntry,
    /// A merge can find its tree. The first commit to a table of format 2 sees to that.
    pub can_be_buffered: bool,
}

/// A direct commit that changes the trees without the lock of commits. Commits to other tables go on meanwhile.
pub(crate) struct LongCommit {
    /// The tables that it has read or written.
    pub tables: TableScope,
    /// The space that it needs in the open journal.
    pub hiding: JournalSize,
}

#[derive(Default)]
pub(crate) struct CommitState {
    /// Its thread holds the lock of the trees.
    pub long_commit: Weak<LongCommit>,
    /// The number of rewinds before the facts were found.
    timeline: u64,
    catalogue: Option<Catalogue>,
    tables: HashMap<String, KnownTable, foldhash::fast::RandomState>,
    /// None until a commit to a user's table, or the merge, needs them.
    pub journals: Option<Journals>,
    /// The thread that merges is running.
    pub has_merger: bool,
}

impl CommitState {
    /// Forgets all that a rewind has made wrong.
    pub fn follow(&mut self, timeline: u64) {
        if self.timeline != timeline {
            *self = CommitState { timeline, has_merger: self.has_merger, ..CommitState::default() };
        }
    }

    /// Whether a long commit uses one of these tables.
    pub fn is_busy(&self, tables: impl FnOnce() -> TableScope) -> bool {
        self.long_commit.upgrade().is_some_and(|long| long.tables.overlaps(&tables()))
    }

    pub fn catalogue(&mut self, volume: &Volume) -> Result<Option<Catalogue>, StoreError> {
        if self.catalogue.is_none() {
            self.catalogue = TxnSnapshot::new(volume.newest()).catalogue()?;
        }
        Ok(self.catalogue)
    }

    pub fn table(&mut self, volume: &Volume, name: &str) -> Result<Option<&KnownTable>, StoreError> {
        if !self.tables.contains_key(name) {
            let Some(catalogue) = self.catalogue(volume)? else { return Ok(None) };
            // A view, because a merge may change the catalogue meanwhile.
            let pages = TxnSnapshot::new(volume.newest());
            let Some(entry) = catalogue.table(&pages, name)? else { return Ok(None) };
            let can_be_buffered = catalogue.tree_entry(&pages, entry.number)?.is_some();
            if self.tables.len() == TABLES_MAX {
                self.tables.clear();
            }
            self.tables.insert(name.into(), KnownTable { entry, can_be_buffered });
        }
        Ok(self.tables.get(name))
    }

    /// Whether that is known of a table.
    pub fn can_be_buffered(&self, name: &str) -> bool {
        self.tables.get(name).is_some_and(|known| known.can_be_buffered)
    }

    /// A commit has changed this table's entries in the catalogue, or may have.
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
