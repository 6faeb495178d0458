//! The changes of a table that have left memory: a list of sorted runs, which only their transaction reads.
//!
//! Each run is one tree that never changes. It is in the transaction's scratch file, or in staged pages of the volume
//! if that file does not work, or if the run is likely to become its table's tree.

use crate::base::lsn::PageId;
use crate::error::ReadError;
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::buffer::stored_table::NextKey;
use crate::store::collections::bloom::{BYTES_PER_KEY, BloomKey};
use crate::store::collections::ranges::{self, ALL_KEYS, ByteRange, RangeEnd, RangeSet, key_after};
use crate::store::error::StoreError;
use crate::store::transaction::scratch::{FIRST_PAGE, ScratchPages, ScratchWriter};
use crate::store::transaction::staged::{StagedPages, StagedWriter, TxnStager};
use crate::store::tree::blocks::Blocks;
use crate::store::tree::builder::Builder;
use crate::store::tree::edit::Edit;
use crate::store::tree::node::{self, CellValue};
use crate::store::tree::pages::ReadPages;
use crate::store::tree::union::{TreeUnion, UnionTree};
use crate::store::tree::{Stored, Tree};
use bytes::Bytes;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

/// The value of a key that a run removes. No real overflow value is empty.
pub(super) const REMOVED: CellValue<'static> = CellValue::Overflow { len: 0, root: PageId::ROOT };
/// The table number in the pages of a run that cannot become a table's tree.
const NO_TABLE: u32 = u32::MAX;
/// This many runs of one level are merged into one run of the next.
const FAN_IN: usize = if cfg!(test) { 3 } else { 64 };

/// Writes the runs of one transaction.
pub(crate) struct Spiller {
    pub stager: TxnStager,
    /// The scratch file, once a run has needed it. It holds None if no disks can take one.
    scratch: OnceLock<Option<ScratchPages>>,
    /// The bytes of all Bloom filters so far. Beyond a sixteenth of the memory limit, new runs get none.
    filter_bytes: AtomicU64,
}

impl Spiller {
    pub fn new(stager: TxnStager) -> Spiller {
        Spiller { stager, scratch: OnceLock::new(), filter_bytes: AtomicU64::new(0) }
    }

    fn scratch(&self) -> Result<Option<&ScratchPages>, StoreError> {
        if self.scratch.get().is_none() {
            let new = ScratchPages::new(self.stager.volume(), self.stager.share() / 2)?;
            self.scratch.get_or_init(|| new);
        }
        Ok(self.scratch.get().and_then(Option::as_ref).filter(|scratch| !scratch.has_failed()))
    }

    /// Writes a run of at most `keys` keys, which `write` pushes in ascending order. If the scratch file fails, `write`
    /// is called again for staged pages.
    pub(super) fn write_run(
        &self,
        keys: u64,
        mut write: impl FnMut(&mut RunWriter<'_>) -> Result<(), StoreError>,
    ) -> Result<SpilledRun, StoreError> {
        let bytes = keys.saturating_mul(BYTES_PER_KEY as u64).min(256 << 20);
        let has_filter =
            self.filter_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes <= crate::base::memory::limit() / 16;
        let mut write_to = |pages| {
            let mut run = RunWriter::new(pages, NO_TABLE);
            run.filter = vec![0; if has_filter { bytes as usize } else { 0 }];
            write(&mut run)?;
            run.finish()
        };
        if let Some(scratch) = self.scratch()? {
            match write_to(RunPages::Scratch(ScratchWriter::new(scratch))) {
                Err(_) if scratch.has_failed() => (),
                written => return written,
            }
        }
        write_to(RunPages::Staged(self.stager.writer()?.into()))
    }
}

enum RunPages<'s> {
    Scratch(ScratchWriter<'s>),
    Staged(Box<StagedWriter>),
}

/// A run that is being written.
pub(super) struct RunWriter<'s> {
    pages: RunPages<'s>,
    table: u32,
    builder: Builder,
    first: Vec<u8>,
    filter: Vec<u8>,
    bytes: u64,
    has_values: bool,
}

impl<'s> RunWriter<'s> {
    fn new(pages: RunPages<'s>, table: u32) -> RunWriter<'s> {
        let builder = Builder::new(table);
        RunWriter { pages, table, builder, first: Vec::new(), filter: Vec::new(), bytes: 0, has_values: false }
    }

    /// Begins a run in staged pages, whose tree a commit can give to the table with this number.
    pub fn for_table(stager: &TxnStager, table: u32) -> Result<RunWriter<'s>, StoreError> {
        Ok(RunWriter::new(RunPages::Staged(stager.writer()?.into()), table))
    }

    /// The highest key so far.
    pub fn last(&self) -> Option<&[u8]> {
        self.builder.last()
    }

    /// Adds a key above all earlier ones, with its value. None removes the key.
    pub fn push(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), StoreError> {
        if self.builder.entries == 0 {
            self.first = key.to_vec();
        }
        self.bytes += (key.len() + value.map_or(0, <[u8]>::len)) as u64;
        self.has_values |= value.is_some();
        if !self.filter.is_empty() {
            BloomKey::of(key).add_to(&mut self.filter);
        }
        let long = |page_size| value.filter(|bytes| bytes.len() > node::inline_max(page_size, key.len()));
        let mut blocks = Blocks::EMPTY;
        let cell = |Blocks { len, root }| match value {
            Some(_) if len > 0 => CellValue::Overflow { len, root },
            Some(bytes) => CellValue::Inline(bytes),
            None => REMOVED,
        };
        match &mut self.pages {
            RunPages::Scratch(pages) => {
                if let Some(bytes) = long(pages.page_size()) {
                    blocks.write_at(pages, 0, bytes)?;
                }
                self.builder.push(pages, key, cell(blocks))?;
                pages.flush_if_due()
            }
            RunPages::Staged(pages) => {
                if let Some(bytes) = long(pages.page_size()) {
                    blocks = pages.long_value(bytes)?;
                }
                self.builder.push(pages.edit()?, key, cell(blocks))
            }
        }
    }

    pub fn finish(self) -> Result<SpilledRun, StoreError> {
        let keys = (self.first, Some(key_after(self.builder.last().unwrap_or_default())));
        let entries = self.builder.entries;
        let (tree, staged) = match self.pages {
            RunPages::Scratch(mut pages) => {
                let tree = self.builder.finish(&mut pages)?;
                pages.flush()?;
                (tree, None)
            }
            RunPages::Staged(mut pages) => (self.builder.finish(pages.edit()?)?, Some(pages.finish()?)),
        };
        let table = (self.table != NO_TABLE).then_some(self.table);
        let RunWriter { filter, bytes, has_values, .. } = self;
        Ok(SpilledRun { tree, entries, bytes, has_values, keys, table, level: 0, filter, staged })
    }
}

pub(crate) struct SpilledRun {
    pub tree: Tree,
    pub entries: u64,
    /// The length of all keys and values.
    bytes: u64,
    /// Whether any entry is not a removal.
    has_values: bool,
    /// A range that covers the run's keys.
    keys: ByteRange,
    /// The table that can take over the tree, if any.
    pub table: Option<u32>,
    /// 0 for a run that was written from memory. Otherwise one more than the highest level of its sources.
    level: u8,
    /// A Bloom filter of the keys. An empty one may have any key.
    filter: Vec<u8>,
    /// The run's pages, unless they are in the scratch file.
    staged: Option<StagedPages>,
}

impl SpilledRun {
    /// Makes a commit take over the run's pages, which must be staged.
    pub fn hand_over(&self, commit: &mut Edit) -> Result<(), StoreError> {
        self.staged.as_ref().ok_or(ReadError::NoSuchPage(self.tree.root))?.end(commit)
    }
}

/// The spilled changes of one table.
#[derive(Clone)]
pub(crate) struct SpilledRuns {
    spiller: Arc<Spiller>,
    /// The runs, oldest first. Each comes with the ranges that were removed after it was written and before the next
    /// one was. These ranges apply to that run and all older ones.
    runs: Vec<(Arc<SpilledRun>, RangeSet)>,
    /// The state from which staged pages are read, if that is not the newest one.
    pub pinned: Option<TxnSnapshot>,
}

impl ReadPages for SpilledRuns {
    fn page_size(&self) -> usize {
        self.spiller.stager.volume().page_size()
    }

    fn read(&self, page: PageId) -> Result<Bytes, StoreError> {
        match (self.spiller.scratch.get(), &self.pinned) {
            (Some(Some(scratch)), _) if page.0 >= FIRST_PAGE => scratch.read(page),
            (_, Some(pinned)) => pinned.read(page),
            _ => self.spiller.stager.pages().read(page),
        }
    }
}

impl SpilledRuns {
    pub fn new(spiller: Arc<Spiller>) -> SpilledRuns {
        SpilledRuns { spiller, runs: Vec::new(), pinned: None }
    }

    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    pub fn len(&self) -> usize {
        self.runs.len()
    }

    /// The number of entries. A key counts once for each run that has it.
    pub fn entries(&self) -> u64 {
        self.runs.iter().map(|(run, _)| run.entries).sum()
    }

    /// The length of the keys and values of all runs.
    pub fn bytes(&self) -> u64 {
        self.runs.iter().map(|(run, _)| run.bytes).sum()
    }

    /// Whether any entry is not a removal.
    pub fn has_values(&self) -> bool {
        self.runs.iter().any(|(run, _)| run.has_values)
    }

    /// Ranges that together cover all keys.
    pub fn key_ranges(&self) -> impl Iterator<Item = &ByteRange> {
        self.runs.iter().map(|(run, _)| &run.keys)
    }

    pub fn has_staged_pages(&self) -> bool {
        self.runs.iter().any(|(run, _)| run.staged.is_some())
    }

    /// The only run, if there is no other and none of its keys was removed.
    pub fn only_run(&self) -> Option<&Arc<SpilledRun>> {
        match &self.runs[..] {
            [(run, removed)] if removed.is_empty() => Some(run),
            _ => None,
        }
    }

    /// Adds a run, which overrides all earlier ones.
    pub fn push(&mut self, run: SpilledRun) {
        if run.entries > 0 {
            self.runs.push((Arc::new(run), RangeSet::default()));
        }
    }

    /// Adds the runs of `newer`, which override all earlier ones.
    pub fn extend(&mut self, newer: SpilledRuns) {
        self.runs.extend(newer.runs);
    }

    /// Removes all entries of a range.
    pub fn remove_range(&mut self, range: &ByteRange) {
        if self.key_ranges().all(|keys| ranges::covering_range(range.clone(), keys.clone()) == *range) {
            self.runs.clear();
        } else if let Some((_, removed)) = self.runs.last_mut() {
            removed.insert(range);
        }
    }

    fn value_of(&self, stored: Stored) -> Result<Option<Stored>, StoreError> {
        Ok(match stored {
            Stored::Overflow { len: 0, .. } => None,
            Stored::Overflow { len, root } => Some(Stored::Inline(Blocks { len, root }.read_all(self)?)),
            inline => Some(inline),
        })
    }

    /// A key's value, or `Some(None)` if it is removed. None if the runs do not affect the key.
    pub fn get(&self, key: &[u8]) -> Result<Option<Option<Stored>>, StoreError> {
        let hash = BloomKey::of(key);
        for (run, removed) in self.runs.iter().rev() {
            if removed.containing(key).is_some() {
                return Ok(Some(None));
            }
            if hash.may_be_in(&run.filter)
                && ranges::contains(&run.keys, key)
                && let Some(stored) = run.tree.get(self, key)?
            {
                return self.value_of(stored).map(Some);
            }
        }
        Ok(None)
    }

    /// A cursor over a range, for [`next`](Self::next). It is valid until the runs change.
    pub fn cursor(&self, keys: &ByteRange) -> TreeUnion {
        TreeUnion::new(self.runs.iter().map(|(run, _)| UnionTree::Entries(run.tree)), keys)
    }

    /// Takes the next key from one end of a cursor. Its value is inline, or None if the key is removed.
    pub fn next(&self, cursor: &mut TreeUnion, end: RangeEnd) -> NextKey {
        let Some((key, stored)) = cursor.next(end, self)? else { return Ok(None) };
        let is_removed = self.runs[cursor.last_tree()..].iter().any(|(_, removed)| removed.containing(&key).is_some());
        Ok(Some((key, if is_removed { None } else { self.value_of(stored)? })))
    }

    /// Pushes all keys to `run`. Sets `repeated` to a key that several runs have, unless it is set already.
    pub(super) fn copy_to(&self, run: &mut RunWriter<'_>, repeated: &mut Option<Vec<u8>>) -> Result<(), StoreError> {
        let mut cursor = self.cursor(&ALL_KEYS);
        while let Some((key, value)) = self.next(&mut cursor, RangeEnd::Front)? {
            if cursor.was_repeated() {
                repeated.get_or_insert_with(|| key.to_vec());
            }
            run.push(&key, value.as_ref().and_then(Stored::inline))?;
        }
        Ok(())
    }

    /// Merges the newest runs while there are too many of one level, so that n entries are in O(log n) runs.
    pub fn merge_if_due(&mut self, repeated: &mut Option<Vec<u8>>) -> Result<(), StoreError> {
        for level in 0..=self.runs.iter().map(|(run, _)| run.level).max().unwrap_or(0) {
            let from = self.runs.iter().rposition(|(run, _)| run.level > level).map_or(0, |higher| higher + 1);
            if self.runs.len() - from < FAN_IN {
                continue;
            }
            let sources = SpilledRuns { runs: self.runs[from..].to_vec(), ..self.clone() };
            let merged = self.spiller.write_run(sources.entries(), |run| sources.copy_to(run, repeated))?;
            self.runs.truncate(from);
            if let Some((_, older)) = self.runs.last_mut() {
                for (from, to) in sources.runs.iter().flat_map(|(_, removed)| removed.iter()) {
                    older.insert(&(from.clone(), to.clone()));
                }
            }
            self.push(SpilledRun { level: level + 1, ..merged });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Options, Store};

    #[test]
    fn runs_go_to_staged_pages_once_the_scratch_file_fails() {
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let store = Store::create(dir.path(), &Options::default()).unwrap();
        let inner = &store.inner;
        let spiller = Arc::new(Spiller::new(inner.stager.of_txn(inner.catalog().unwrap(), &inner.volume.begin())));
        let mut runs = SpilledRuns::new(spiller.clone());
        let value = |n: u8| vec![n; usize::from(n) * 1001];
        for first in [0, 1] {
            let keys = || (first..30).step_by(2);
            runs.push(spiller.write_run(15, |run| keys().try_for_each(|n| run.push(&[n], Some(&value(n))))).unwrap());
            assert_eq!(runs.has_staged_pages(), first == 1);
            spiller.scratch.get().unwrap().as_ref().unwrap().break_writes();
        }
        for n in 0..30 {
            assert!(runs.get(&[n]).unwrap() == Some(Some(Stored::Inline(value(n).into()))));
        }
    }
}
