//! Puts the changes of a transaction into the newest trees. The caller holds the tree lock.

use crate::store::buffer::runs;
use crate::store::catalog::runs::{SortedRun, SortedRunId};
use crate::store::catalog::{Catalog, Part, TableEntry, TreeEntry};
use crate::store::collections::ranges::{self, ALL_KEYS};
use crate::store::commit::large_edit::LargeEdit;
use crate::store::error::StoreError;
use crate::store::transaction::changes::TableChanges;
use crate::store::transaction::spilled::SpilledRun;
use crate::store::transaction::staged_changes::StagedChanges;
use crate::store::tree::blocks::Blocks;
use crate::store::tree::edit::Edit;
use crate::store::tree::node::{self, CellValue, Node};
use crate::store::tree::pages::{PagesMut, ReadPages};
use crate::store::tree::range::TreeCursor;
use crate::store::tree::{Stored, Tree};
use std::ops::Bound;

/// Changes one table.
pub(crate) struct TableEdit<'e> {
    catalog: Catalog,
    pages: &'e mut Edit,
    large: &'e mut LargeEdit,
    table: &'e TableEntry,
    /// The table's tree entry as the catalog has it, and with the changes so far. The store's own tables have none.
    counted: Option<(Option<TreeEntry>, TreeEntry)>,
    /// The table's sorted runs. Their older values would override the new ones in the tree, so they lose the changed keys.
    runs: Vec<SortedRun>,
    /// The length of the long values that were written.
    long_bytes: u64,
}

impl<'e> TableEdit<'e> {
    /// `is_counted` is false for the store's own tables.
    pub fn begin(
        catalog: Catalog,
        (pages, large): (&'e mut Edit, &'e mut LargeEdit),
        table: &'e TableEntry,
        is_counted: bool,
    ) -> Result<TableEdit<'e>, StoreError> {
        large.begin_table(table);
        let mut edit = TableEdit { catalog, pages, large, table, counted: None, runs: Vec::new(), long_bytes: 0 };
        if is_counted {
            let before = catalog.tree_entry(edit.pages, table.number)?;
            edit.counted = Some((before, before.unwrap_or(TreeEntry::uncounted(table.tree()))));
            edit.runs = catalog.runs(edit.pages, table.number)?;
            if before.is_none_or(|entry| entry.entries().is_none()) {
                edit.count_if_small()?;
            }
        }
        Ok(edit)
    }

    /// Applies all changes, some of which may be `staged`. A staged sorted run gets the id `run_id`.
    pub fn apply(
        mut self,
        changes: &TableChanges,
        staged: Option<&StagedChanges>,
        run_id: Option<SortedRunId>,
    ) -> Result<(), StoreError> {
        self.remove_ranges(changes)?;
        if let Some(staged) = staged {
            match &staged.tree {
                Some(tree) if staged.is_whole => self.adopt(tree)?,
                Some(tree) => self.insert_all(tree)?,
                None => (),
            }
            for (key, value) in changes.written(&ALL_KEYS) {
                if staged.leaves_memory || changes.stays_in_memory(key, value.as_ref()) {
                    self.set(key, value.as_ref())?;
                }
            }
        } else {
            changes.visit(&ALL_KEYS, |key, value| self.set(key, value).map(|()| true))?;
        }
        if !changes.removed().is_empty() {
            self.count_if_small()?;
        }
        if let Some(((run, pages), id)) = staged.and_then(|staged| staged.run.as_ref()).zip(run_id) {
            pages.end(self.pages)?;
            self.catalog.set_run(self.pages, &SortedRun { id, ..*run }.charged(self.long_bytes))?;
        } else if let Some(newest) = self.runs.last().filter(|_| self.long_bytes > 0) {
            self.catalog.set_run(self.pages, &newest.charged(self.long_bytes))?;
        }
        match self.counted {
            Some((before, now)) if before != Some(now) => {
                self.catalog.set_tree_entry(self.pages, self.table.number, now)
            }
            _ => Ok(()),
        }
    }

    fn tree(&self) -> Tree {
        self.table.tree()
    }

    fn recount(&mut self, change: impl FnOnce(TreeEntry) -> TreeEntry) {
        if let Some((_, entry)) = &mut self.counted {
            *entry = change(*entry);
        }
    }

    /// Sets the table's entry count to the exact number if its tree is a single leaf.
    fn count_if_small(&mut self) -> Result<(), StoreError> {
        let bytes = self.pages.read(self.table.root)?;
        let root = Node::open(&bytes).map_err(|damage| damage.at(self.table.root))?;
        if root.is_leaf() {
            self.recount(|entry| entry.recounted(entry.tree, root.len() as u64));
        }
        Ok(())
    }

    /// If a removed range covers a whole subtree, that subtree's entries are subtracted from the count only when it is
    /// freed.
    fn remove_ranges(&mut self, changes: &TableChanges) -> Result<(), StoreError> {
        if changes.is_cleared() {
            self.catalog.remove_runs(self.pages, &std::mem::take(&mut self.runs))?;
        }
        for (from, to) in changes.removed().iter() {
            let range = (from.clone(), to.clone());
            let (from, to) = ranges::bounds(&range);
            runs::remove_range(&self.catalog, self.pages, &self.runs, (from, to))?;
            let detached = self.tree().detach(self.pages, from, to)?;
            self.recount(|entry| entry.grown(-(detached.entries as i64)));
            for root in detached.pages {
                let part =
                    self.counted.map_or(Part::Tree(root), |(_, entry)| Part::Range { series: entry.series, root });
                self.catalog.detach(self.pages, part)?;
            }
            for (len, root) in detached.overflow {
                self.catalog.detach_overflow(self.pages, len, root)?;
            }
            self.large.stage_if_due(self.pages)?;
        }
        Ok(())
    }

    /// Moves a staged tree under the table's root, which has no entries.
    fn adopt(&mut self, staged: &SpilledRun) -> Result<(), StoreError> {
        staged.hand_over(self.pages)?;
        let root = self.pages.read(staged.tree.root)?;
        self.pages.edit(self.table.root)?.copy_from_slice(&root);
        self.recount(|entry| entry.recounted(entry.tree, staged.entries));
        self.pages.free(staged.tree.root)
    }

    /// Inserts the entries of a staged tree, and takes over their long values.
    fn insert_all(&mut self, staged: &SpilledRun) -> Result<(), StoreError> {
        staged.hand_over(self.pages)?;
        let mut entries = TreeCursor::new(staged.tree, Bound::Unbounded, Bound::Unbounded);
        while let Some((key, value)) = entries.next(self.pages)? {
            self.set(&key, Some(&value))?;
        }
        self.catalog.detach(self.pages, Part::TreeAlone(staged.tree.root))
    }

    fn set(&mut self, key: &[u8], value: Option<&Stored>) -> Result<(), StoreError> {
        runs::remove(self.pages, &self.runs, key)?;
        let old = match value {
            Some(value) => self.insert(key, value)?,
            None => self.tree().remove(self.pages, key)?,
        };
        self.recount(|entry| entry.grown(i64::from(value.is_some()) - i64::from(old.is_some())));
        if let Some(Stored::Overflow { len, root }) = old {
            self.catalog.detach_overflow(self.pages, len, root)?;
        }
        self.large.stage_if_due(self.pages)
    }

    /// Inserts a value, inline if it is short enough. Returns the value that it replaces.
    fn insert(&mut self, key: &[u8], value: &Stored) -> Result<Option<Stored>, StoreError> {
        let mut cell = value.as_value();
        match value {
            Stored::Inline(bytes) if bytes.len() > node::inline_max(self.pages.page_size(), key.len()) => {
                let mut blocks = Blocks::EMPTY;
                self.pages.log_images();
                blocks.write_at(self.pages, 0, bytes)?;
                cell = CellValue::Overflow { len: blocks.len, root: blocks.root };
            }
            Stored::Staged(staged) => staged.owner.hand_over(self.pages)?,
            _ => (),
        }
        if let CellValue::Overflow { len, .. } = cell {
            self.long_bytes += len;
        }
        self.tree().insert(self.pages, key, cell)
    }
}
