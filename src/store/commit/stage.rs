//! Decides which tables have too many changes to apply them under the tree lock, and stages those beforehand.

use crate::base::lsn::{Lsn, PageId};
use crate::store::background::merger::MergeDepth;
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::buffer::stored_table::StoredTable;
use crate::store::catalog::runs::RUNS_MAX;
use crate::store::catalog::{TableEntry, is_user_table};
use crate::store::collections::ranges::ALL_KEYS;
use crate::store::commit::StoreCommitter;
use crate::store::commit::write_set::{CurrentTable, WriteSet};
use crate::store::error::StoreError;
use crate::store::transaction::changes::TableChanges;
use crate::store::transaction::staged_changes::StagedChanges;
use crate::store::tree::Tree;
use crate::store::tree::pages::ReadPages;

/// However many tables a commit changes, it may change this fraction of the budget's pages directly in each.
const SHARE_MIN: usize = 16;
/// A commit with at most this many keys is never staged, unless they have been spilled.
const KEYS_MIN: usize = 2;

/// Where the changes of a table go.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ChangeTarget {
    /// The commit applies them to the table's tree.
    Leaves,
    WholeTree,
    SortedRun,
}

/// A user table in the newest state, whatever its name and root are now. None if it was removed.
fn newest_tree(pages: &TxnSnapshot, entry: &TableEntry) -> Result<Option<StoredTable>, StoreError> {
    let Some(catalog) = pages.catalog()? else { return Ok(None) };
    let tree = match catalog.tree_entry(pages, entry.number)? {
        Some(found) => Some(found.tree),
        // A table of format 2 has no tree entry until it is changed.
        None => {
            catalog.tables(pages)?.into_iter().find(|(_, own)| own.number == entry.number).map(|(_, own)| own.tree())
        }
    };
    Ok(tree.map(|tree| StoredTable { number: entry.number, tree, is_buffered: true }))
}

/// The leaves into which the written keys fall, or the first `most + 1` of them.
fn leaves_of(pages: &TxnSnapshot, tree: Tree, changes: &TableChanges, most: usize) -> Result<Vec<PageId>, StoreError> {
    let mut leaves = Vec::new();
    let mut next = Some(Vec::new());
    while let Some(from) = next.take().filter(|_| leaves.len() <= most) {
        changes.visit(&(from, None), |key, _| {
            let path = tree.path_to(pages, key)?;
            leaves.push(path.leaf);
            next = path.end;
            Ok(false)
        })?;
    }
    Ok(leaves)
}

impl StoreCommitter {
    /// Stages the large changes that are not staged yet, and prefetches the leaves for the others. The caller holds no
    /// lock.
    pub(super) fn stage_large(&self, set: &mut WriteSet) -> Result<(), StoreError> {
        let budget = self.stager.budget();
        let tables = set.tables.values().filter(|table| !table.is_unchanged()).count();
        let pages_max = (budget.direct_pages / tables.max(1)).max(budget.direct_pages / SHARE_MIN).max(1);
        let mut large = Vec::new();
        let mut newest = None;
        for (name, table) in &set.tables {
            let CurrentTable::Changed(entry, _, changes) = &table.now else { continue };
            if !is_user_table(name) || changes.is_empty() || set.staged_changes.contains_key(name) {
                continue;
            }
            let pages = newest.get_or_insert_with(|| TxnSnapshot::new(self.volume.newest()));
            let target = match self.target_of(pages, entry.as_ref(), changes, pages_max) {
                // The commit meets the damage again if it needs the page.
                Err(e) if e.is_damage() => ChangeTarget::Leaves,
                target => target?,
            };
            if target != ChangeTarget::Leaves {
                large.push((name.clone(), target));
            }
        }
        // The view would keep a full volume from freeing space.
        drop(newest);
        if large.is_empty() {
            return Ok(());
        }
        // Do not stage changes that already have a conflict.
        self.check(&mut *self.locks.lock_commits(&set.mtr)?, set)?;
        let stager = self.stager.of_txn(set.catalog, &set.mtr);
        for (name, target) in large {
            let CurrentTable::Changed(entry, _, changes) = &set.tables[&name].now else { continue };
            if let Some(entry) = entry.as_ref().filter(|_| target == ChangeTarget::SortedRun)
                && !self.make_room_for_run(&name, entry, changes)?
            {
                continue;
            }
            let number = entry.as_ref().map(|entry| entry.number);
            let staged = StagedChanges::write(&stager, changes, number, target == ChangeTarget::WholeTree)?;
            set.staged_changes.insert(name, staged);
        }
        Ok(())
    }

    /// Chooses the target of a table's changes. They go to its leaves if that changes at most about `pages_max` pages.
    fn target_of(
        &self,
        pages: &TxnSnapshot,
        entry: Option<&TableEntry>,
        changes: &TableChanges,
        pages_max: usize,
    ) -> Result<ChangeTarget, StoreError> {
        let bytes = changes.all_bytes();
        let is_few = changes.len() <= KEYS_MIN && changes.spilled().is_none();
        let is_long = !is_few && bytes > (pages_max * pages.page_size()) as u64;
        let stored = match entry.filter(|_| !changes.is_cleared()) {
            Some(entry) => newest_tree(pages, entry)?,
            None => None,
        };
        let stored = match stored {
            Some(stored) if !(is_long && stored.is_blank(pages)?) => stored,
            _ => return Ok(if is_long { ChangeTarget::WholeTree } else { ChangeTarget::Leaves }),
        };
        let leaves = leaves_of(pages, stored.tree, changes, pages_max)?;
        let is_in_memory = bytes <= self.stager.budget().changes as u64;
        let is_small = is_few || leaves.len() <= pages_max && is_in_memory;
        // The merge of a sorted run takes space before it frees any. Changes that are not in memory would take more in leaves,
        // unless they only remove keys.
        let may_fit_leaves = is_in_memory || !changes.spilled().is_some_and(|spilled| spilled.has_values());
        if is_small || may_fit_leaves && !self.volume.has_space_for(4 * bytes) {
            pages.prefetch(&leaves);
            return Ok(ChangeTarget::Leaves);
        }
        Ok(ChangeTarget::SortedRun)
    }

    /// Merges sorted runs until the table can take one more. Returns whether it can.
    fn make_room_for_run(&self, name: &str, entry: &TableEntry, changes: &TableChanges) -> Result<bool, StoreError> {
        let newest = || TxnSnapshot::new(self.volume.newest());
        // The commit must look up each buffered key of the table among the spilled ones, and does so under the commit lock.
        // The `MergeStuck` condition reports an error of either merge.
        if changes.spilled().is_some() && StoredTable::of(name, entry).buffer_cursor(&newest(), &ALL_KEYS)?.is_some() {
            drop(self.merger.merge_all(MergeDepth::OutOfJournals));
        }
        while newest().runs(entry.number)?.len() >= RUNS_MAX {
            if !matches!(self.merger.merge_some(Lsn::NONE), Ok(true)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Drops the staged trees that no longer fit their tables, because other commits have created or filled these.
    /// Returns whether all still fit. The caller holds both locks, and has checked the commit.
    pub(super) fn keep_fitting(&self, set: &mut WriteSet) -> Result<bool, StoreError> {
        let mut unfit = Vec::new();
        for (name, staged) in set.staged_changes.iter().filter(|(_, staged)| staged.is_whole) {
            let CurrentTable::Changed(Some(entry), _, changes) = &set.tables[name].now else { continue };
            let newest = TxnSnapshot::new(self.volume.newest());
            let is_empty = changes.is_cleared() || StoredTable::of(name, entry).is_blank(&newest)?;
            if entry.number != staged.table || !is_empty {
                unfit.push(name.clone());
            }
        }
        set.staged_changes.retain(|name, _| !unfit.contains(name));
        Ok(unfit.is_empty())
    }
}
