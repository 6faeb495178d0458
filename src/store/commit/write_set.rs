//! The commit of a transaction as data: everything that it read, and everything that it changes.

use crate::base::bugs::seeded_bug;
use crate::base::locks::MutexGuard;
use crate::base::lsn::{Lsn, PageId};
use crate::store::buffer::cursor::BufferCursor;
use crate::store::buffer::journal::{JournalBatch, JournalEntry, JournalKind};
use crate::store::buffer::layers::BufferLayers;
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::buffer::stored_table::{StoredTable, value_of};
use crate::store::catalog::files::{self, CONTENTS};
use crate::store::catalog::journals::JournalSize;
use crate::store::catalog::runs::SortedRunId;
use crate::store::catalog::{Catalog, Part, TableEntry, TableTypes, is_user_table};
use crate::store::collections::ranges::{ALL_KEYS, ByteRange, RangeEnd};
use crate::store::collections::written_keys::WrittenKeys;
use crate::store::commit::apply::TableEdit;
use crate::store::commit::conflicts::OpenTxn;
use crate::store::commit::large_edit::LargeEdit;
use crate::store::error::StoreError;
use crate::store::locks::turns::TableScope;
use crate::store::transaction::changes::TableChanges;
use crate::store::transaction::file_changes::FileChanges;
use crate::store::transaction::reads::{KeysRead, TableReads};
use crate::store::transaction::staged_blocks::SharedStagedPages;
use crate::store::transaction::staged_changes::StagedChanges;
use crate::store::tree::Stored;
use crate::store::tree::edit::Edit;
use crate::volume::mtr::Mtr;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// If a range has more buffered keys than this, one `HideRange` journal entry invalidates them all. Such entries slow
/// down every later read, so they are kept rare.
const HIDDEN_ONE_BY_ONE: usize = 64;

/// A commit that removes keys may use the reserve, as long as it writes little else. This is how many bytes of keys and
/// values it may write per removed key or range.
const WRITTEN_BYTES_PER_REMOVAL: usize = 32;
/// A commit that removes keys may use the reserve, as long as it writes little else. This is how many bytes of keys and
/// values it may write in total.
const REMOVAL_WRITTEN_BYTES_MAX: usize = 1024;

/// A transaction reserves the list of all tables by reserving a table of this name. No real table has this name.
const LIST_OF_TABLES: &str = "\0";

/// A table name that a transaction has looked up. `C` holds the table's changes.
pub(crate) struct OpenedTable<C = Arc<TableChanges>> {
    /// The catalog entry that this table name had when the transaction began.
    pub before: Option<TableEntry>,
    pub now: CurrentTable<C>,
    /// The keys that were read from the table that had this name.
    pub reads: Arc<TableReads>,
    /// Whether the transaction removed or renamed the table, or asked whether it exists. If so, any change to the
    /// table's catalog entry by another commit is a conflict.
    pub is_fixed: bool,
}

/// The table that a name currently refers to within a transaction.
pub(crate) enum CurrentTable<C = Arc<TableChanges>> {
    Missing,
    /// The table's catalog entry (None if the transaction creates it), its types, and its changes.
    Changed(Option<TableEntry>, TableTypes, C),
}

impl OpenedTable {
    pub fn is_unchanged(&self) -> bool {
        match &self.now {
            CurrentTable::Missing => self.before.is_none(),
            CurrentTable::Changed(entry, _, changes) => changes.is_empty() && entry.is_some() && *entry == self.before,
        }
    }

    /// Whether the commit creates the table.
    fn is_made(&self) -> bool {
        matches!(self.now, CurrentTable::Changed(None, ..))
    }

    /// Whether the commit makes the table's name refer to another tree, or to none.
    pub fn changes_its_entry(&self) -> bool {
        self.before.as_ref() != self.stored().map(|(entry, _)| entry)
    }

    /// The catalog entry of the table that now has this name, and the transaction's changes to it. None if no table has
    /// the name, or the commit creates the table.
    fn stored(&self) -> Option<(&TableEntry, &TableChanges)> {
        match &self.now {
            CurrentTable::Changed(Some(entry), _, changes) => Some((entry, &**changes)),
            _ => None,
        }
    }

    /// Replaces the transaction's copy of the table's catalog entry with the entry in the newest state. Returns false
    /// on a conflict. If another transaction has created the table or moved its root, that is a conflict only if it
    /// changed keys that this transaction read.
    pub fn rebase(&mut self, newest: Option<&TableEntry>) -> bool {
        if self.before.as_ref() == newest {
            return true;
        }
        let (Some(newest), CurrentTable::Changed(entry, types, _)) = (newest, &mut self.now) else {
            return false;
        };
        let is_same =
            self.before.as_ref().is_none_or(|before| before.number == newest.number) && *types == newest.types;
        if self.is_fixed || !is_same {
            return false;
        }
        *entry = Some(newest.clone());
        self.before.clone_from(entry);
        true
    }
}

/// The keys that were read, by the numbers of their tables.
pub(super) fn reads_of(tables: &BTreeMap<String, OpenedTable>) -> BTreeMap<u32, MutexGuard<'_, KeysRead>> {
    tables.values().filter_map(|table| Some((table.before.as_ref()?.number, table.reads.settled()))).collect()
}

pub(crate) struct WriteSet {
    pub open: OpenTxn,
    /// The LSN of the state that the transaction read.
    pub began: Lsn,
    /// An MTR that detects any rewind since the transaction began.
    pub mtr: Mtr,
    pub catalog: Catalog,
    /// The versions of the file pages that the transaction read.
    pub seen: BTreeMap<PageId, Lsn>,
    pub tables: BTreeMap<String, OpenedTable>,
    /// The list of all tables, if the transaction asked for it.
    pub listed: Option<Vec<(String, TableEntry)>>,
    pub files: BTreeMap<u64, FileChanges>,
    /// The trees, long values and other parts that the commit leaves unreferenced, to be freed later.
    pub unused: Vec<Part>,
    /// Pages of files that were written ahead of the commit.
    pub staged: Vec<SharedStagedPages>,
    /// The changes of tables that were written ahead of the commit, by the tables' names.
    pub staged_changes: BTreeMap<String, StagedChanges>,
    /// Whether a full volume should accept this commit, because it enables a later commit to free pages.
    pub frees_space: bool,
}

impl WriteSet {
    fn changes_files(&self) -> bool {
        self.files.values().any(|changes| !changes.is_unchanged())
    }

    pub fn is_empty(&self) -> bool {
        self.tables.values().all(OpenedTable::is_unchanged) && !self.changes_files()
    }

    pub fn written_tables(&self) -> TableScope {
        let changed = self.tables.iter().filter(|(_, table)| !table.is_unchanged()).map(|(name, _)| &name[..]);
        let changes_list = self.tables.values().any(|table| table.changes_its_entry() || table.is_made());
        TableScope::of(
            changed
                .chain(self.changes_files().then_some(CONTENTS.name()))
                .chain(changes_list.then_some(LIST_OF_TABLES)),
        )
    }

    /// The tables that the transaction reads or writes. Other commits to them can cause a conflict.
    pub fn used_tables(&self) -> TableScope {
        TableScope::of(self.tables.keys().map(|name| &name[..]).chain(self.listed.as_ref().map(|_| LIST_OF_TABLES)))
    }

    /// The existing user tables whose entries the commit changes.
    pub fn changed_tables(&self) -> impl Iterator<Item = (&str, &TableEntry, &TableChanges)> {
        let stored = self
            .tables
            .iter()
            .filter_map(|(name, table)| table.stored().map(|(entry, changes)| (&name[..], entry, changes)));
        stored.filter(|(name, _, changes)| is_user_table(name) && !changes.is_empty())
    }

    /// The number of keys and ranges that the commit writes, and of the files that it has opened.
    pub fn len(&self) -> usize {
        let lens = self.tables.values().map(|table| match &table.now {
            CurrentTable::Changed(_, _, changes) => changes.len(),
            _ => 0,
        });
        lens.sum::<usize>() + self.files.len()
    }

    pub fn creates_user_table(&self) -> bool {
        self.tables.iter().any(|(name, table)| is_user_table(name) && table.is_made())
    }

    /// Whether the commit changes only entries of existing user tables. Range removals are allowed if `by_ranges` is
    /// set.
    fn changes_only_entries(&self, by_ranges: bool) -> bool {
        let is_plain = |(name, table): (&String, &OpenedTable)| {
            let keeps_tree = |(entry, changes): (&TableEntry, &TableChanges)| {
                table.before.as_ref() == Some(entry) && (by_ranges || changes.removed().is_empty())
            };
            table.is_unchanged() || is_user_table(name) && table.stored().is_some_and(keeps_tree)
        };
        self.tables.iter().all(is_plain) && !self.changes_files() && self.unused.is_empty() && self.staged.is_empty()
    }

    /// Converts the commit to journal entries. Returns None if it is larger than `limit`, or must change the trees.
    pub fn as_entries(&self, page_size: usize, limit: JournalSize) -> Option<JournalBatch> {
        if !self.changes_only_entries(false) {
            return None;
        }
        self.with_written(JournalBatch::default(), page_size, |batch| batch.size().fits(limit))
    }

    /// Whether the commit removes keys or ranges, and otherwise writes at most a few short values, such as a count.
    pub fn is_removal(&self) -> bool {
        let mut removed = 0;
        let mut written = 0;
        for (_, _, changes) in self.changed_tables() {
            if changes.spilled().is_some_and(|spilled| spilled.has_values()) {
                return false;
            }
            removed += changes.removed().len() + changes.spilled().map_or(0, |spilled| spilled.entries() as usize);
            for (key, value) in changes.written(&ALL_KEYS) {
                match value {
                    None => removed += 1,
                    Some(Stored::Inline(value)) if written <= REMOVAL_WRITTEN_BYTES_MAX => {
                        written += key.len() + value.len()
                    }
                    Some(_) => return false,
                }
            }
        }
        let limit = (removed * WRITTEN_BYTES_PER_REMOVAL).min(REMOVAL_WRITTEN_BYTES_MAX);
        removed > 0 && written <= limit && self.changes_only_entries(true)
    }

    /// Adds an entry to `batch` for each written key. Returns None if keys were spilled, a value is too long for a
    /// journal, or `fits` rejects the batch.
    #[inline]
    pub fn with_written(
        &self,
        mut batch: JournalBatch,
        page_size: usize,
        fits: impl Fn(&JournalBatch) -> bool,
    ) -> Option<JournalBatch> {
        for (_, table, changes) in self.changed_tables() {
            if changes.spilled().is_some() {
                return None;
            }
            for (key, value) in changes.written(&ALL_KEYS) {
                let entry = match value {
                    None => JournalEntry::change(table.number, key, None),
                    Some(Stored::Inline(value)) => JournalEntry::change(table.number, key, Some(value)),
                    Some(_) => return None,
                };
                if !entry.fits(page_size) {
                    return None;
                }
                batch.push(entry);
                if !fits(&batch) {
                    return None;
                }
            }
        }
        Some(batch)
    }

    pub fn has_sums(&self) -> bool {
        self.changed_tables().any(|(_, _, changes)| !changes.added.is_empty())
    }

    /// Recomputes each counter that the transaction adds to, starting from the counter's value in the newest state.
    pub fn recompute_sums(&mut self, pages: &TxnSnapshot, layers: &BufferLayers) -> Result<(), StoreError> {
        seeded_bug!(StaleSum: return Ok(()));
        for (name, table) in &mut self.tables {
            let CurrentTable::Changed(Some(entry), _, changes) = &mut table.now else { continue };
            if changes.added.is_empty() {
                continue;
            }
            Arc::make_mut(changes).recompute_sums(|key, addition| {
                let old = match layers.find(entry.number, key) {
                    Some(buffered) => value_of(buffered),
                    None => StoredTable::of(name, entry).get_unbuffered(pages, key)?,
                };
                addition.sum(name, pages, old)
            })?;
        }
        Ok(())
    }

    /// When a commit changes keys directly in the trees, their values in the write buffer become obsolete. Returns the
    /// `Hide` and `HideRange` journal entries that invalidate those values. None if the entries exceed `limit` bytes.
    pub fn hiding(&self, layers: &Arc<BufferLayers>, limit: u32) -> Result<Option<JournalBatch>, StoreError> {
        let mut batch = JournalBatch::default();
        seeded_bug!(BufferedKeyStays: return Ok(Some(batch)));
        for (_, entry, changes) in self.changed_tables() {
            let table = entry.number;
            for (from, to) in changes.removed().iter() {
                hide_range(&mut batch, layers, table, &(from.clone(), to.clone()));
            }
            let mut hide = |key: &[u8]| {
                if changes.removed().containing(key).is_none() {
                    batch.push(JournalEntry { kind: JournalKind::Hide, table, key, value: &[] });
                }
                batch.size().bytes <= limit
            };
            if changes.spilled().is_none() {
                let keys = changes.written(&ALL_KEYS).map(|(key, _)| key);
                keys.filter(|key| layers.find(table, key).is_some()).all(|key| hide(key));
            } else if let Some(buffered) = &mut BufferCursor::new(layers, table, &ALL_KEYS) {
                // There may be far more spilled keys than buffered ones.
                buffered.visit(|entry| Ok::<_, StoreError>(changes.get(entry.key)?.is_none() || hide(entry.key)))?;
            }
        }
        Ok((batch.size().bytes <= limit).then_some(batch))
    }

    /// Whether the commit's range removals cover at least a page's worth of buffered entries, or all buffered entries
    /// of a table. If so, merging the write buffer needs less space afterwards, and a full volume should accept the
    /// commit. Smaller removals do not qualify, because they would use up the space that is kept for the larger ones.
    pub fn reduces_merge(&self, layers: &Arc<BufferLayers>, page_size: usize) -> bool {
        let mut bytes = 0;
        let mut is_enough = |table, range: ByteRange| {
            let Some(mut cursor) = BufferCursor::new(layers, table, &range) else { return false };
            while let Some(entry) = cursor.peek(RangeEnd::Front) {
                bytes += entry.len();
                if bytes >= page_size || range == ALL_KEYS {
                    return true;
                }
                cursor.pass(RangeEnd::Front);
            }
            false
        };
        self.changed_tables().any(|(_, table, changes)| {
            changes.removed().iter().any(|(from, to)| is_enough(table.number, (from.clone(), to.clone())))
        })
    }

    /// Adds the commit's keys and ranges to `written`. `made` maps the names of the tables that it created to their
    /// numbers.
    pub fn add_written(&self, written: &mut WrittenKeys, made: &BTreeMap<String, u32>) {
        for (name, table) in &self.tables {
            let entry = table.stored().map(|(entry, _)| entry);
            if table.changes_its_entry() {
                for entry in table.before.iter().chain(entry) {
                    written.add_range(entry.number, ALL_KEYS);
                }
            }
            let CurrentTable::Changed(_, _, changes) = &table.now else { continue };
            let Some(number) = entry.map(|entry| entry.number).or_else(|| made.get(name).copied()) else { continue };
            for (from, to) in changes.removed().iter() {
                written.add_range(number, (from.clone(), to.clone()));
            }
            for keys in changes.spilled().into_iter().flat_map(|spilled| spilled.key_ranges()) {
                written.add_range(number, keys.clone());
            }
            for (key, _) in changes.written(&ALL_KEYS) {
                written.add_key(number, key);
            }
        }
    }

    /// Applies all changes to the newest trees. Each table must have been [rebased](OpenedTable::rebase) on the newest
    /// state. `made` gets the numbers of new tables. The staged sorted runs get the id `run_id`.
    pub fn apply(
        &self,
        (edit, large): (&mut Edit, &mut LargeEdit),
        made: &mut BTreeMap<String, u32>,
        run_id: Option<SortedRunId>,
    ) -> Result<(), StoreError> {
        let catalog = &self.catalog;
        self.detach_old_tables(edit, large)?;
        for (name, table) in self.tables.iter().filter(|(_, table)| !table.is_unchanged()) {
            let staged = self.staged_changes.get(name);
            let (entry, changes) = match &table.now {
                CurrentTable::Missing => continue,
                CurrentTable::Changed(None, types, changes) => {
                    let number = staged.map_or_else(|| catalog.new_number(edit), |staged| Ok(staged.table))?;
                    made.insert(name.clone(), number);
                    (catalog.make_table(edit, name, number, types.clone())?, changes)
                }
                CurrentTable::Changed(Some(entry), _, changes) => {
                    if table.before.as_ref() != Some(entry) {
                        catalog.set_table(edit, name, entry)?;
                    }
                    (entry.clone(), changes)
                }
            };
            TableEdit::begin(*catalog, (edit, large), &entry, is_user_table(name))?.apply(changes, staged, run_id)?;
            if is_user_table(name) {
                large.end_table(edit, name, &entry)?;
            }
        }
        if self.frees_space {
            edit.mtr().detaches();
        }
        if self.changes_files() {
            large.begin_files(edit)?;
        }
        for (number, changes) in self.files.iter().filter(|(_, changes)| !changes.is_unchanged()) {
            files::change(catalog, edit, *number, |edit, blocks| changes.apply(edit, blocks))?;
            large.stage_if_due(edit)?;
        }
        for staged in &self.staged {
            staged.lock().end(edit)?;
            large.stage_if_due(edit)?;
        }
        Ok(())
    }

    /// Deletes the names of removed tables from the catalog, and marks their trees to be freed. Their buffered entries
    /// are dropped later, when a merge finds that the table has no tree.
    fn detach_old_tables(&self, edit: &mut Edit, large: &mut LargeEdit) -> Result<(), StoreError> {
        let catalog = &self.catalog;
        let kept = self.tables.values().filter_map(OpenedTable::stored);
        let numbers: BTreeSet<u32> = kept.map(|(entry, _)| entry.number).collect();
        for (name, table) in &self.tables {
            let Some(before) = &table.before else { continue };
            if table.stored().is_none_or(|(entry, _)| entry.root != before.root) {
                catalog.remove_table(edit, name)?;
            }
            if !numbers.contains(&before.number) {
                catalog.remove_tree_entry(edit, before.number)?;
                catalog.detach(edit, Part::Tree(before.root))?;
            }
            large.stage_if_due(edit)?;
        }
        for part in &self.unused {
            catalog.detach(edit, *part)?;
            large.stage_if_due(edit)?;
        }
        Ok(())
    }
}

fn hide_range(batch: &mut JournalBatch, layers: &Arc<BufferLayers>, table: u32, range: &ByteRange) {
    let Some(mut cursor) = BufferCursor::new(layers, table, range) else { return };
    let mut take = |end| {
        let key = cursor.peek(end).map(|entry| entry.key.to_vec());
        cursor.pass(end);
        key
    };
    let keys: Vec<Vec<u8>> = (0..HIDDEN_ONE_BY_ONE).map_while(|_| take(RangeEnd::Front)).collect();
    match keys.first().zip(take(RangeEnd::Back)) {
        Some((key, last)) => batch.push(JournalEntry { kind: JournalKind::HideRange, table, key, value: &last }),
        None => {
            for key in &keys {
                batch.push(JournalEntry { kind: JournalKind::Hide, table, key, value: &[] });
            }
        }
    }
}
