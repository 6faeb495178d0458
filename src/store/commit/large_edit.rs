//! Keeps the edit of a direct commit within its memory, by staging its pages whenever there are too many.
//!
//! Only new pages can be staged. A changed page of a tree therefore moves to a new id first, along with its ancestors.
//! What remains in memory until the commit are the changed roots.

use crate::base::lsn::PageId;
use crate::store::catalog::files::CONTENTS;
use crate::store::catalog::page_list::{self, IDS_AT};
use crate::store::catalog::{Catalog, Part, TableEntry};
use crate::store::error::StoreError;
use crate::store::transaction::staged::StagedPages;
use crate::store::tree::edit::Edit;
use crate::store::tree::node::Node;
use crate::store::tree::pages::{PagesMut, ReadPages};
use crate::store::tree::{Tree, blocks};
use std::collections::BTreeMap;

/// Once this many changed pages cannot be staged, the roots of tables move to new ids too.
const KEPT_MAX: usize = if cfg!(test) { 4 } else { 128 };
/// A commit frees up to this many pages itself. More are listed, and freed in the background.
const FREED_MAX: usize = if cfg!(test) { 16 } else { 128 };

pub(crate) struct LargeEdit {
    catalog: Catalog,
    /// The bytes of changed pages that may be in memory, beside those that cannot be staged.
    limit: usize,
    /// None if the commit must fit into one MTR.
    staged: Option<StagedPages>,
    /// The tree that is being changed, and the others that may have changed since pages were last staged, by table number.
    trees: BTreeMap<u32, Tree>,
    current: Option<u32>,
    /// The number of changed pages that could not be staged, and the bytes that the edit had left after staging.
    kept: usize,
    kept_bytes: usize,
}

impl LargeEdit {
    pub fn new(catalog: Catalog, limit: usize, staged: Option<StagedPages>) -> LargeEdit {
        LargeEdit { catalog, limit, staged, trees: BTreeMap::new(), current: None, kept: 0, kept_bytes: 0 }
    }

    pub fn can_stage(&self) -> bool {
        self.staged.is_some()
    }

    /// Announces that the commit goes on to change this table's tree and sorted runs.
    pub fn begin_table(&mut self, table: &TableEntry) {
        if self.staged.is_some() {
            self.trees.insert(table.number, table.tree());
            self.current = Some(table.number);
        }
    }

    /// Announces that the commit goes on to change the contents of files.
    pub fn begin_files(&mut self, edit: &Edit) -> Result<(), StoreError> {
        if self.staged.is_some()
            && let Some(contents) = self.catalog.table(edit, CONTENTS.name())?
        {
            self.begin_table(&contents);
        }
        Ok(())
    }

    /// Announces that the commit has made all its changes to a user table. Gives the table a new root if too many roots
    /// are in memory.
    pub fn end_table(&mut self, edit: &mut Edit, name: &str, table: &TableEntry) -> Result<(), StoreError> {
        if self.kept >= KEPT_MAX && edit.has_changed(table.root) {
            let moved = TableEntry { root: blocks::moved(edit, table.root)?, ..table.clone() };
            self.catalog.set_table(edit, name, &moved)?;
            if let Some(mut entry) = self.catalog.tree_entry(edit, table.number)? {
                entry.tree = moved.tree();
                self.catalog.set_tree_entry(edit, table.number, entry)?;
            }
            self.trees.insert(table.number, moved.tree());
        }
        self.stage_if_due(edit)
    }

    /// Must be called between changes, while every tree is intact. Fails with [`StoreError::TooLarge`] if pages must be
    /// staged, but cannot.
    pub fn stage_if_due(&mut self, edit: &mut Edit) -> Result<(), StoreError> {
        let is_due = edit.changed_bytes().saturating_sub(self.kept_bytes) >= self.limit;
        match &self.staged {
            _ if !is_due => Ok(()),
            Some(_) => self.stage(edit),
            None => Err(StoreError::TooLarge { most: self.limit as u64 }),
        }
    }

    /// Stages the remaining pages, and makes the commit take over all of them.
    pub fn finish(&mut self, edit: &mut Edit) -> Result<(), StoreError> {
        let Some(staged) = &self.staged else { return Ok(()) };
        staged.end(edit)?;
        self.stage(edit)
    }

    fn stage(&mut self, edit: &mut Edit) -> Result<(), StoreError> {
        let (new, old) = edit.new_and_changed();
        let mut changed = BTreeMap::<u32, Vec<PageId>>::new();
        for page in old {
            if let Ok(node) = Node::open(&edit.read(page)?) {
                changed.entry(node.place().table).or_default().push(page);
            }
        }
        for (number, tree) in self.trees.iter().chain([(&Catalog::NUMBER, &self.catalog.tree())]) {
            let Some(changed) = changed.get(number) else { continue };
            let runs = self.catalog.runs(edit, *number)?;
            for tree in runs.iter().flat_map(|run| run.key_trees()).chain([*tree]) {
                tree.relocate(edit, changed, &new)?;
            }
        }
        self.trees.retain(|number, _| Some(*number) == self.current);
        let freed = edit.take_freed_beyond(FREED_MAX);
        for ids in freed.chunks((edit.page_size() - IDS_AT) / 8) {
            let list = edit.alloc()?;
            page_list::write(edit.edit(list)?, ids);
            self.catalog.detach(edit, Part::Listed(list))?;
        }
        if let Some(staged) = &mut self.staged {
            staged.write(edit)?;
        }
        self.kept = edit.new_and_changed().1.len();
        self.kept_bytes = edit.changed_bytes();
        Ok(())
    }
}
