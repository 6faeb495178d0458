//! The catalog's entries for the sorted runs of tables.

use super::{Catalog, JOURNALS, MARK, Part, ROOT_AT, RUN, RUNS_MARK, marks_runs};
use crate::base::lsn::PageId;
use crate::store::error::StoreError;
use crate::store::tree::Tree;
use crate::store::tree::node::Damage;
use crate::store::tree::pages::{PagesMut, ReadPages};
use crate::store::tree::range::TreeCursor;
use crate::store::types::{decode_key, decode_value, internal_key, internal_prefix, internal_value};

/// A table with this many sorted runs gets no further one.
pub(crate) const RUNS_MAX: usize = 48;
/// The highest level of a run.
pub(crate) const RUN_LEVEL_MAX: u8 = 32;

/// Identifies a run within its table. Of the runs that have a key, the one with the highest id determines its value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct SortedRunId {
    /// The number of the newest journal whose entries the run contains. A run that a commit adds takes a number from
    /// the same sequence.
    pub journal: u64,
    /// 0 for a run written from a journal or by a commit. Otherwise one more than the highest level of its source runs.
    pub level: u8,
}

/// A sorted run: changes that have left their journals, and are not in their table's tree yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SortedRun {
    pub table: u32,
    pub id: SortedRunId,
    /// The run's inserts. All values are inline.
    pub tree: Tree,
    /// The keys that the run removes, with empty values. None of them is among its inserts.
    pub removed: Option<Tree>,
    /// Bloom filters that together cover all keys of the sorted run. Each filter is stored under the last key that it
    /// covers.
    pub filters: Tree,
    /// The number of changes written to the sorted run, and their bytes. Deleting keys from the run does not lower
    /// these figures, and [writing long values to its table](Self::charged) raises them.
    pub entries: u64,
    pub bytes: u64,
}

impl SortedRun {
    /// Makes an empty run, which the catalog does not list yet.
    pub fn create(pages: &mut impl PagesMut, table: u32, id: SortedRunId) -> Result<SortedRun, StoreError> {
        let mut new_tree = || {
            let root = pages.alloc()?;
            Tree::format(pages, root, table)
        };
        Ok(SortedRun { table, id, tree: new_tree()?, removed: None, filters: new_tree()?, entries: 0, bytes: 0 })
    }

    /// The trees that hold the run's keys: inserts, and removals if any.
    pub fn key_trees(&self) -> impl Iterator<Item = Tree> + use<> {
        [self.tree].into_iter().chain(self.removed)
    }

    pub fn all_trees(&self) -> impl Iterator<Item = Tree> + use<> {
        self.key_trees().chain([self.filters])
    }

    /// Returns this sorted run with `bytes` added to its recorded size. `bytes` is the size of long values that were
    /// written to the run's table. The larger size makes the table's runs merge into its tree sooner. That matters
    /// because an entry in a later run may replace such a value, and only that merge frees the value's pages.
    pub fn charged(self, bytes: u64) -> SortedRun {
        let entry_len = (self.bytes / self.entries.max(1)).max(1);
        let entries = self.entries.saturating_add(bytes / entry_len);
        SortedRun { entries, bytes: self.bytes.saturating_add(bytes), ..self }
    }
}

type RunKey = (u8, u32, u64, u8);
type RunFields = (u64, u64, u64, u64);
/// The encoded length of `RunFields`. The root of the tree of removed keys may follow.
const FIELDS_LEN: usize = 32;

fn key(table: u32, id: SortedRunId) -> Vec<u8> {
    internal_key::<RunKey>(&(RUN, table, id.journal, id.level))
}

impl Catalog {
    /// Whether any table has a sorted run.
    pub fn has_runs(pages: &impl ReadPages) -> Result<bool, StoreError> {
        Ok(pages.first_page()?.is_some_and(|first| marks_runs(&first)))
    }

    /// The runs of a table, oldest first.
    pub fn runs(&self, pages: &impl ReadPages, table: u32) -> Result<Vec<SortedRun>, StoreError> {
        if !Catalog::has_runs(pages)? {
            return Ok(Vec::new());
        }
        self.decode_runs(pages, self.with_prefix(internal_prefix::<(u8, u32)>(&(RUN, table))))
    }

    /// The runs of all tables, in order of table number.
    pub fn all_runs(&self, pages: &impl ReadPages) -> Result<Vec<SortedRun>, StoreError> {
        self.decode_runs(pages, self.entries(RUN))
    }

    fn decode_runs(&self, pages: &impl ReadPages, mut found: TreeCursor) -> Result<Vec<SortedRun>, StoreError> {
        let mut all = Vec::new();
        while let Some((key, value)) = found.next(pages)? {
            all.push(self.decode_run(&key, &self.inline(value)?)?);
        }
        Ok(all)
    }

    pub(super) fn decode_run(&self, key: &[u8], value: &[u8]) -> Result<SortedRun, StoreError> {
        let (_, table, journal, level) = decode_key::<RunKey>(key)?;
        let (fields, rest) = value.split_at(value.len().min(FIELDS_LEN));
        let (tree, filters, entries, bytes) = decode_value::<RunFields>(fields)?;
        let removed = if rest.is_empty() { None } else { Some(Tree { root: PageId(decode_value::<u64>(rest)?) }) };
        if level > RUN_LEVEL_MAX {
            return Err(Damage("it refers to a sorted run above the maximum level").at(self.tree.root));
        }
        let [tree, filters] = [tree, filters].map(|root| Tree { root: PageId(root) });
        Ok(SortedRun { table, id: SortedRunId { journal, level }, tree, removed, filters, entries, bytes })
    }

    /// The run with this id, or a new one that the caller must [set](Self::set_run).
    pub fn run_or_new(&self, pages: &mut impl PagesMut, table: u32, id: SortedRunId) -> Result<SortedRun, StoreError> {
        let key = key(table, id);
        match self.get(pages, &key)? {
            Some(value) => self.decode_run(&key, &value),
            None => SortedRun::create(pages, table, id),
        }
    }

    /// The id for a run that a commit adds. It is above that of every run so far, and of any that the existing journals
    /// will become.
    pub fn new_run_id(&self, pages: &mut impl PagesMut) -> Result<SortedRunId, StoreError> {
        Ok(SortedRunId { journal: self.increment_counter(pages, JOURNALS)?, level: 0 })
    }

    /// Writes a sorted run's catalog entry, and records in page 0 that the store has runs.
    pub fn set_run(&self, pages: &mut impl PagesMut, run: &SortedRun) -> Result<(), StoreError> {
        if !Catalog::has_runs(pages)? {
            pages.edit(PageId::ROOT)?[..ROOT_AT].copy_from_slice(RUNS_MARK);
        }
        let mut value = internal_value::<RunFields>(&(run.tree.root.0, run.filters.root.0, run.entries, run.bytes));
        value.extend(run.removed.iter().flat_map(|removed| internal_value::<u64>(&removed.root.0)));
        self.put(pages, &key(run.table, run.id), &value)
    }

    /// Removes runs. Their entries cease to apply, and their pages are freed in the background.
    pub fn remove_runs(&self, pages: &mut impl PagesMut, runs: &[SortedRun]) -> Result<(), StoreError> {
        for run in runs {
            self.tree.remove(pages, &key(run.table, run.id))?;
            for tree in run.all_trees() {
                self.detach(pages, Part::Tree(tree.root))?;
            }
        }
        if !runs.is_empty() && self.entries(RUN).next(pages)?.is_none() {
            pages.edit(PageId::ROOT)?[..ROOT_AT].copy_from_slice(MARK);
        }
        Ok(())
    }
}
