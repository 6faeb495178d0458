//! Loading many entries at once.
//!
//! Entries are collected and sorted in memory, a batch at a time. As long as they come in order, they go straight to a tree
//! that is written ahead of the commit. Other batches wait in a scratch file. In the end all of these are merged, together with
//! the entries that the table has, into the tree that the commit puts in the table's place.

use crate::base::lsn::PageId;
use crate::store::catalog::Part;
use crate::store::error::StoreError;
use crate::store::transaction::scratch::{BLOCK, LoadScratch, RunReader, RunWriter, SpilledRun};
use crate::store::transaction::staged::{PART_BYTES, StagedPages};
use crate::store::tree::batch::EntryBatch;
use crate::store::tree::blocks::Blocks;
use crate::store::tree::builder::Builder;
use crate::store::tree::edit::Edit;
use crate::store::tree::node::CellValue;
use crate::store::tree::pages::{PagesMut, ReadPages};
use crate::store::tree::range::TreeCursor;
use crate::store::tree::{Tree, node};
use crate::volume::Volume;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::io::Read;
use std::ops::Bound;

/// The bytes of entries that are sorted at once, capped at a sixteenth of the memory limit. The value is lower in
/// tests, so that small loads are merged too.
pub(crate) const SORTED_MAX: usize = if cfg!(test) { 1 << 20 } else { 64 << 20 };
/// A bulk load starts a new MTR once the current one has changed this many bytes of pages.
const STEP_BYTES: usize = 1 << 20;

/// Entries that are being loaded.
pub(crate) struct Load<'d> {
    volume: Volume,
    staged: &'d mut StagedPages,
    table: u32,
    batch: EntryBatch,
    /// See [`SORTED_MAX`].
    sorted_max: usize,
    /// Whether the current batch arrived in key order.
    is_ascending: bool,
    /// The tree that is built directly from the first batches of entries, for as long as they arrive in key order.
    ordered: Option<Builder>,
    /// The highest key in `ordered`.
    last: Option<Vec<u8>>,
    scratch: Option<LoadScratch>,
    /// The sorted batches that could not be appended to the tree in `ordered`, oldest first.
    runs: Vec<SpilledRun>,
    /// The pages that the commit must free: the bulk load's temporary pages, and the long values that it has replaced.
    unused: Vec<Part>,
    /// A key that several entries have, if one was found.
    pub repeated: Option<Vec<u8>>,
}

/// The result of a load: the tree with all entries, and the temporary parts to free.
pub(crate) struct Loaded {
    pub tree: Tree,
    pub entries: u64,
    pub unused: Vec<Part>,
    /// A key that was loaded more than once, if any. The table's existing entries do not count as repeats.
    pub repeated: Option<Vec<u8>>,
}

impl<'d> Load<'d> {
    pub fn new(volume: Volume, staged: &'d mut StagedPages, table: u32) -> Load<'d> {
        Load {
            volume,
            staged,
            table,
            batch: EntryBatch::default(),
            sorted_max: crate::base::memory::share(SORTED_MAX as u64, 16) as usize,
            is_ascending: true,
            ordered: None,
            last: None,
            scratch: None,
            runs: Vec::new(),
            unused: Vec::new(),
            repeated: None,
        }
    }

    /// Adds an entry. Of several with the same key, the last one wins.
    pub fn push(&mut self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        // A value that is too long for one MTR is staged separately.
        if value.len() > PART_BYTES {
            self.push_contents(key, value)
        } else {
            self.push_value(key, CellValue::Inline(value))
        }
    }

    /// Adds an entry whose value may be longer than memory.
    pub fn push_contents(&mut self, key: &[u8], value: impl Read) -> Result<(), StoreError> {
        let Blocks { len, root } = self.staged.contents(value)?;
        self.push_value(key, CellValue::Overflow { len, root })
    }

    fn push_value(&mut self, key: &[u8], value: CellValue<'_>) -> Result<(), StoreError> {
        let key_len_max = node::key_max(self.staged.page_size());
        if key.len() > key_len_max {
            return Err(StoreError::KeyTooLong { len: key.len(), most: key_len_max });
        }
        self.is_ascending = self.is_ascending && self.batch.iter().next_back().is_none_or(|(last, _)| last <= key);
        self.batch.push(key, value);
        if self.batch.memory() < self.sorted_max {
            return Ok(());
        }
        self.sort();
        // Start building a tree only if the first batch arrived in key order. Any first batch could be appended to an
        // empty tree. But if the keys arrive in random order, the second batch could not be appended after it.
        if (self.is_ascending || self.ordered.is_some()) && self.follows_tree() {
            self.extend_tree()
        } else {
            self.spill()
        }
    }

    fn sort(&mut self) {
        self.batch.sort(|key, value| {
            self.unused.extend(overflow_of(self.staged.page_size(), value));
            self.repeated.get_or_insert_with(|| key.to_vec());
        });
    }

    /// Whether the sorted batch can be appended to the tree that is being built, because its keys come after that
    /// tree's.
    fn follows_tree(&self) -> bool {
        let first = self.batch.iter().next().map(|(key, _)| key);
        self.runs.is_empty() && first.is_none_or(|first| self.last.as_deref() < Some(first))
    }

    fn extend_tree(&mut self) -> Result<(), StoreError> {
        let builder = match &mut self.ordered {
            Some(builder) => builder,
            none => none.insert(begin_tree(self.staged, self.table)?),
        };
        let mut entries = self.batch.iter().peekable();
        while entries.peek().is_some() {
            self.staged.make(|edit| {
                while edit.changed_bytes() < STEP_BYTES
                    && let Some((key, value)) = entries.next()
                {
                    push(edit, builder, key, value)?;
                }
                Ok(())
            })?;
        }
        drop(entries);
        self.last = self.batch.iter().next_back().map(|(key, _)| key.to_vec());
        self.batch.clear();
        Ok(())
    }

    fn spill(&mut self) -> Result<(), StoreError> {
        let scratch = match &mut self.scratch {
            Some(scratch) => scratch,
            none => none.insert(LoadScratch::new(&self.volume)?),
        };
        let mut run = RunWriter::new(scratch);
        for (key, value) in self.batch.iter() {
            run.push(scratch, self.staged, key, value)?;
        }
        self.runs.push(run.finish(scratch, self.staged)?);
        self.batch.clear();
        Ok(())
    }

    /// Ends the bulk load: merges all loaded entries with the table's existing entries in `old`. `newest` returns the
    /// volume's newest state.
    pub fn finish<P: ReadPages>(
        mut self,
        old: Option<(Tree, &P)>,
        newest: impl Fn() -> P,
    ) -> Result<Loaded, StoreError> {
        self.sort();
        let needs_no_merge = old.is_none() && self.follows_tree();
        if needs_no_merge {
            self.extend_tree()?;
        }
        let ordered = self.ordered.take().map(|builder| self.finish_tree(builder)).transpose()?;
        if let Some((tree, entries)) = ordered
            && needs_no_merge
        {
            return Ok(Loaded { tree, entries, unused: self.unused, repeated: self.repeated });
        }
        // Limit how many sorted batches are merged at once, so that their read buffers take as much memory as one
        // batch.
        let merged_max = (self.sorted_max / (2 * BLOCK)).max(2);
        while self.runs.len() > merged_max {
            self.combine_runs(merged_max, &newest())?;
        }
        let pages = newest();
        let batch = std::mem::take(&mut self.batch);
        let trees = old.into_iter().chain(ordered.map(|(tree, _)| (tree, &pages)));
        let mut sources: Vec<_> = trees.map(|(tree, pages)| LoadSource::of_tree(tree, pages)).collect();
        for run in std::mem::take(&mut self.runs) {
            sources.push(self.source_of(run, &pages));
        }
        sources.push(LoadSource::Batch(Box::new(batch.iter())));
        let mut merge = LoadMerge::new(sources, old.is_some(), self.staged.page_size(), self.scratch.as_mut())?;
        let mut builder = begin_tree(self.staged, self.table)?;
        while merge.first().is_some() {
            self.staged.make(|edit| {
                while edit.changed_bytes() < STEP_BYTES
                    && let Some((key, value)) = merge.first()
                {
                    push(edit, &mut builder, key, value)?;
                    merge.advance(self.scratch.as_mut())?;
                }
                Ok(())
            })?;
        }
        self.note_replaced(merge);
        self.unused.extend(ordered.map(|(tree, _)| Part::TreeAlone(tree.root)));
        let (tree, entries) = self.finish_tree(builder)?;
        Ok(Loaded { tree, entries, unused: self.unused, repeated: self.repeated })
    }

    fn finish_tree(&mut self, builder: Builder) -> Result<(Tree, u64), StoreError> {
        let entries = builder.entries;
        Ok((self.staged.make(|edit| builder.finish(edit))?, entries))
    }

    fn source_of<'p, P>(&mut self, run: SpilledRun, pages: &'p P) -> LoadSource<'p, P> {
        self.unused.extend(run.part(self.staged.page_size()));
        LoadSource::Run(RunReader::new(run), pages)
    }

    fn note_replaced<P>(&mut self, merge: LoadMerge<'_, P>) {
        self.unused.extend(merge.unused);
        self.repeated = self.repeated.take().or(merge.repeated);
    }

    /// Merges each group of `count` adjacent runs into one run.
    fn combine_runs(&mut self, count: usize, pages: &impl ReadPages) -> Result<(), StoreError> {
        let mut runs = std::mem::take(&mut self.runs).into_iter();
        while runs.len() > 0 {
            let sources = runs.by_ref().take(count).map(|run| self.source_of(run, pages)).collect();
            let Some(scratch) = &mut self.scratch else { unreachable!("runs are made with a scratch file") };
            let mut merge = LoadMerge::new(sources, false, self.staged.page_size(), Some(scratch))?;
            let mut combined = RunWriter::new(scratch);
            while let Some((key, value)) = merge.first() {
                combined.push(scratch, self.staged, key, value)?;
                merge.advance(Some(scratch))?;
            }
            self.runs.push(combined.finish(scratch, self.staged)?);
            self.note_replaced(merge);
        }
        Ok(())
    }
}

fn begin_tree(staged: &mut StagedPages, table: u32) -> Result<Builder, StoreError> {
    let tree = staged.make(|edit| {
        let root = edit.alloc()?;
        Tree::format(edit, root, table)
    })?;
    Ok(Builder::new(tree, table))
}

/// Appends an entry to the tree being built, with overflow pages if its value is long.
fn push(edit: &mut Edit, builder: &mut Builder, key: &[u8], value: CellValue<'_>) -> Result<(), StoreError> {
    match value {
        CellValue::Inline(bytes) if bytes.len() > node::inline_max(edit.page_size(), key.len()) => {
            let mut blocks = Blocks::EMPTY;
            blocks.write_at(edit, 0, bytes)?;
            builder.push(edit, key, CellValue::Overflow { len: blocks.len, root: blocks.root })
        }
        _ => builder.push(edit, key, value),
    }
}

fn overflow_of(page_size: usize, value: CellValue<'_>) -> Option<Part> {
    match value {
        CellValue::Overflow { len, root } => Part::overflow(page_size, len, root),
        CellValue::Inline(_) => None,
    }
}

/// Entries in order of their keys, each key at most once.
enum LoadSource<'p, P> {
    Tree(TreeCursor, &'p P),
    Run(RunReader, &'p P),
    Batch(Box<dyn Iterator<Item = (&'p [u8], CellValue<'p>)> + 'p>),
}

impl<'p, P: ReadPages> LoadSource<'p, P> {
    fn of_tree(tree: Tree, pages: &'p P) -> Self {
        LoadSource::Tree(TreeCursor::new(tree, Bound::Unbounded, Bound::Unbounded), pages)
    }

    /// Copies this source's next entry to `head`. Returns false if the source has no more entries.
    fn read(&mut self, head: &mut SourceHead, scratch: Option<&mut LoadScratch>) -> Result<bool, StoreError> {
        match (self, scratch) {
            (LoadSource::Tree(entries, pages), _) => {
                let Some((key, value)) = entries.next(*pages)? else { return Ok(false) };
                head.set(&key, value.as_value());
            }
            (LoadSource::Run(reader, pages), Some(scratch)) => {
                let Some((key, value)) = reader.next(scratch, *pages)? else { return Ok(false) };
                head.set(key, value);
            }
            (LoadSource::Run(..), None) => unreachable!("runs are made with a scratch file"),
            (LoadSource::Batch(entries), _) => {
                let Some((key, value)) = entries.next() else { return Ok(false) };
                head.set(key, value);
            }
        }
        Ok(true)
    }
}

/// The next entry of a source. The greatest `SourceHead` has the lowest key, and among equal keys the latest source.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct SourceHead {
    key: Reverse<Vec<u8>>,
    source: usize,
    inline: Vec<u8>,
    overflow: Option<(u64, PageId)>,
}

impl SourceHead {
    fn set(&mut self, key: &[u8], value: CellValue<'_>) {
        key.clone_into(&mut self.key.0);
        self.overflow = None;
        match value {
            CellValue::Inline(bytes) => bytes.clone_into(&mut self.inline),
            CellValue::Overflow { len, root } => self.overflow = Some((len, root)),
        }
    }

    fn value(&self) -> CellValue<'_> {
        self.overflow.map_or(CellValue::Inline(&self.inline), |(len, root)| CellValue::Overflow { len, root })
    }
}

/// The entries of several sources, in order. Those of later sources replace those of earlier ones.
struct LoadMerge<'p, P> {
    sources: Vec<LoadSource<'p, P>>,
    heads: BinaryHeap<SourceHead>,
    /// Whether the first input of the merge is the table's existing entries. A loaded key that matches one of those
    /// does not count as a duplicate.
    has_old: bool,
    page_size: usize,
    /// The key that was taken last. `advance` skips the older entries with this key in the other sources.
    passed: Vec<u8>,
    /// The overflow values that were replaced.
    unused: Vec<Part>,
    repeated: Option<Vec<u8>>,
}

impl<'p, P: ReadPages> LoadMerge<'p, P> {
    fn new(
        mut sources: Vec<LoadSource<'p, P>>,
        has_old: bool,
        page_size: usize,
        mut scratch: Option<&mut LoadScratch>,
    ) -> Result<Self, StoreError> {
        let mut heads = BinaryHeap::new();
        for (number, source) in sources.iter_mut().enumerate() {
            let mut head = SourceHead { source: number, ..SourceHead::default() };
            if source.read(&mut head, scratch.as_deref_mut())? {
                heads.push(head);
            }
        }
        Ok(LoadMerge { sources, heads, has_old, page_size, passed: Vec::new(), unused: Vec::new(), repeated: None })
    }

    fn first(&self) -> Option<(&[u8], CellValue<'_>)> {
        self.heads.peek().map(|head| (&head.key.0[..], head.value()))
    }

    /// Consumes the entry with the lowest key, and the older entries with that key in other sources.
    fn advance(&mut self, mut scratch: Option<&mut LoadScratch>) -> Result<(), StoreError> {
        let mut is_first = true;
        while let Some(mut head) = self.heads.peek_mut() {
            if std::mem::take(&mut is_first) {
                self.passed.clone_from(&head.key.0);
            } else if head.key.0 == self.passed {
                self.unused.extend(overflow_of(self.page_size, head.value()));
                if head.source > 0 || !self.has_old {
                    self.repeated.get_or_insert_with(|| self.passed.clone());
                }
            } else {
                break;
            }
            if !self.sources[head.source].read(&mut head, scratch.as_deref_mut())? {
                PeekMut::pop(head);
            }
        }
        Ok(())
    }
}
