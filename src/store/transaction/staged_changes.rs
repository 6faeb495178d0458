//! The large changes of one table, written to staged pages before their commit takes a lock.
//!
//! For an empty table they form a whole tree. For any other they form a sorted run, so that the commit reads no leaf
//! and logs little more than the changes. A sorted run holds no long values: these are staged too, and the commit inserts
//! their keys into the table's tree.

use crate::store::buffer::runs;
use crate::store::catalog::runs::{SortedRun, SortedRunId};
use crate::store::collections::ranges::ALL_KEYS;
use crate::store::error::StoreError;
use crate::store::transaction::changes::TableChanges;
use crate::store::transaction::spilled::{REMOVED, RunWriter, SpilledRun};
use crate::store::transaction::staged::{StagedPages, StagedWriter, TxnStager};
use crate::store::tree::Stored;
use crate::store::tree::batch::EntryBatch;
use crate::store::tree::node::{self, CellValue};
use std::sync::Arc;

/// The bytes of entries that are appended to the sorted run at once.
const APPENDED_BYTES: usize = 512 << 10;

pub(crate) struct StagedChanges {
    /// The table number that the pages carry.
    pub table: u32,
    /// Whether `tree` replaces the table's tree, which must be empty. Otherwise its entries are inserted there.
    pub is_whole: bool,
    pub tree: Option<Arc<SpilledRun>>,
    /// The sorted run. The commit gives it its id.
    pub run: Option<(SortedRun, StagedPages)>,
    /// Whether none of the changes in memory was staged. Otherwise all were, except those that
    /// [must stay](TableChanges::stays_in_memory).
    pub leaves_memory: bool,
}

/// A sorted run that is being written.
struct StagedRun {
    run: SortedRun,
    pages: StagedWriter,
    batch: EntryBatch,
}

impl StagedRun {
    fn begin(stager: &TxnStager, table: u32) -> Result<StagedRun, StoreError> {
        let mut pages = stager.writer()?;
        let run = SortedRun::create(pages.edit()?, table, SortedRunId { journal: 0, level: 0 })?;
        Ok(StagedRun { run, pages, batch: EntryBatch::default() })
    }

    fn push(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), StoreError> {
        self.batch.push(key, value.map_or(REMOVED, CellValue::Inline));
        if self.batch.memory() < APPENDED_BYTES { Ok(()) } else { self.append() }
    }

    fn append(&mut self) -> Result<(), StoreError> {
        let changes: Vec<_> = self.batch.iter().map(|(key, value)| (key, value.inline())).collect();
        runs::append_to(self.pages.edit()?, &mut self.run, &changes)?;
        self.batch.clear();
        Ok(())
    }

    fn finish(mut self) -> Result<(SortedRun, StagedPages), StoreError> {
        self.append()?;
        Ok((self.run, self.pages.finish()?))
    }
}

/// The value in `slot`, which is first created if there is none.
fn get_or_try_insert<T>(
    slot: &mut Option<T>,
    new: impl FnOnce() -> Result<T, StoreError>,
) -> Result<&mut T, StoreError> {
    match slot {
        Some(value) => Ok(value),
        none => Ok(none.insert(new()?)),
    }
}

impl StagedChanges {
    /// Stages the changes of a table, which has no number yet if the transaction creates it. The caller holds no lock.
    pub fn write(
        stager: &TxnStager,
        changes: &TableChanges,
        table: Option<u32>,
        is_whole: bool,
    ) -> Result<StagedChanges, StoreError> {
        if is_whole
            && changes.written(&ALL_KEYS).nth(stager.budget().direct_pages).is_none()
            && let Some(run) = changes.spilled().and_then(|spilled| spilled.only_run())
            && let Some(table) = run.table.filter(|own| table.is_none_or(|table| table == *own))
        {
            return Ok(StagedChanges { table, is_whole, tree: Some(run.clone()), run: None, leaves_memory: true });
        }
        let table = table.map_or_else(|| stager.new_table_number(), Ok)?;
        let page_size = stager.volume().page_size();
        let mut tree = None;
        let mut run = None;
        changes.visit(&ALL_KEYS, |key, value| {
            let is_needless = value.is_none() && (is_whole || changes.removed().containing(key).is_some());
            if is_needless || changes.stays_in_memory(key, value) {
                return Ok(true);
            }
            let value = value.and_then(Stored::inline);
            if is_whole || value.is_some_and(|bytes| bytes.len() > node::inline_max(page_size, key.len())) {
                get_or_try_insert(&mut tree, || RunWriter::for_table(stager, table))?.push(key, value)?;
            } else {
                get_or_try_insert(&mut run, || StagedRun::begin(stager, table))?.push(key, value)?;
            }
            Ok(true)
        })?;
        let tree = tree.map(RunWriter::finish).transpose()?.map(Arc::new);
        Ok(StagedChanges { table, is_whole, tree, run: run.map(StagedRun::finish).transpose()?, leaves_memory: false })
    }
}
