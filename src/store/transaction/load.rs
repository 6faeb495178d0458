//! Collects many entries for a table, which takes them all at once or not at all.
//!
//! Sorting them a batch at a time is faster than keeping them in order. Each batch becomes a spilled run. Batches that
//! arrive in key order for an empty table form one run in staged pages instead, which the commit makes the table's tree.

use crate::store::error::StoreError;
use crate::store::transaction::spilled::{RunWriter, SpilledRuns, Spiller};
use crate::store::tree::batch::EntryBatch;
use crate::store::tree::node::CellValue;
use std::sync::Arc;

/// A batch is compared with its share this many times while it grows to the whole budget.
const CHECKS: usize = 16;

/// The table that a load is for.
#[derive(Clone, Copy)]
pub(crate) enum LoadTarget {
    /// The table is empty. It has this number, unless the transaction creates it.
    Empty(Option<u32>),
    Other,
}

pub(crate) struct Load {
    spiller: Arc<Spiller>,
    target: LoadTarget,
    batch: EntryBatch,
    /// The size of the batch at which it is next compared with the load's share of the budget.
    check_at: usize,
    _sharer: Arc<()>,
    /// Whether all entries so far have arrived in key order.
    is_ascending: bool,
    /// The run that takes the batches as long as they are in key order.
    ordered: Option<RunWriter<'static>>,
    runs: SpilledRuns,
    /// A key that several entries have, if one was found.
    pub repeated: Option<Vec<u8>>,
}

/// The entries of a load. No key is in both parts.
pub(crate) struct Loaded {
    /// The entries of a small load, in order.
    pub batch: EntryBatch,
    pub runs: SpilledRuns,
    pub repeated: Option<Vec<u8>>,
}

fn copy(batch: &EntryBatch, run: &mut RunWriter<'_>) -> Result<(), StoreError> {
    batch.iter().try_for_each(|(key, value)| run.push(key, value.inline()))
}

impl Load {
    pub fn new(spiller: Arc<Spiller>, target: LoadTarget) -> Load {
        Load {
            check_at: 0,
            _sharer: spiller.stager.share_budget(),
            runs: SpilledRuns::new(spiller.clone()),
            spiller,
            target,
            batch: EntryBatch::default(),
            is_ascending: true,
            ordered: None,
            repeated: None,
        }
    }

    /// Adds an entry. Of several with the same key, the last one wins.
    pub fn push(&mut self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.is_ascending = self.is_ascending && self.batch.iter().next_back().is_none_or(|(last, _)| last <= key);
        self.batch.push(key, CellValue::Inline(value));
        if self.batch.memory() < self.check_at {
            return Ok(());
        }
        let step = self.spiller.stager.budget().changes / CHECKS;
        if self.batch.memory() >= self.spiller.stager.share().max(step) {
            self.spill(self.is_ascending)?;
        }
        self.check_at = self.batch.memory() + step;
        Ok(())
    }

    fn sort(&mut self) {
        self.batch.sort(|key| {
            self.repeated.get_or_insert_with(|| key.to_vec());
        });
    }

    /// Begins a run that can become the table's tree. None if the table is not empty.
    fn begin_tree(&self) -> Result<Option<RunWriter<'static>>, StoreError> {
        let LoadTarget::Empty(table) = self.target else { return Ok(None) };
        let stager = &self.spiller.stager;
        RunWriter::for_table(stager, table.map_or_else(|| stager.new_table_number(), Ok)?).map(Some)
    }

    /// Moves the batch to a run. The first batch begins the table's tree if `may_begin_tree` is set.
    fn spill(&mut self, may_begin_tree: bool) -> Result<(), StoreError> {
        self.sort();
        if may_begin_tree && self.runs.is_empty() && self.ordered.is_none() {
            self.ordered = self.begin_tree()?;
        }
        let first = self.batch.iter().next().map(|(key, _)| key);
        match &mut self.ordered {
            Some(ordered) if first.is_none() || ordered.last() < first => copy(&self.batch, ordered)?,
            _ if first.is_none() => (),
            _ => {
                self.end_ordered()?;
                self.runs.push(self.spiller.write_run(self.batch.len() as u64, |run| copy(&self.batch, run))?);
                self.runs.merge_if_due(&mut self.repeated)?;
            }
        }
        self.batch.clear();
        Ok(())
    }

    fn end_ordered(&mut self) -> Result<(), StoreError> {
        if let Some(ordered) = self.ordered.take() {
            self.runs.push(ordered.finish()?);
        }
        Ok(())
    }

    /// Ends the load. With `finds_repeats`, all runs are merged, so that a repeated key is certainly found.
    pub fn finish(mut self, finds_repeats: bool) -> Result<Loaded, StoreError> {
        if self.runs.is_empty()
            && self.ordered.is_none()
            && self.batch.memory() <= self.spiller.stager.budget().changes / 8
        {
            self.sort();
            return Ok(Loaded { batch: self.batch, runs: self.runs, repeated: self.repeated });
        }
        self.spill(true)?;
        self.end_ordered()?;
        self.batch = EntryBatch::default();
        if finds_repeats && self.repeated.is_none() && self.runs.len() > 1 {
            let merged = match self.begin_tree()? {
                Some(mut tree) => self.runs.copy_to(&mut tree, &mut self.repeated).and_then(|()| tree.finish()),
                None => self.spiller.write_run(self.runs.entries(), |run| self.runs.copy_to(run, &mut self.repeated)),
            };
            self.runs = SpilledRuns::new(self.spiller);
            self.runs.push(merged?);
        }
        Ok(Loaded { batch: self.batch, runs: self.runs, repeated: self.repeated })
    }
}
