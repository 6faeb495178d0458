//! Loading many entries at once.
//!
//! Entries are collected and sorted in memory, and written as trees of their own, ahead of the commit. Input that comes
//! in order makes one tree. Other input makes several, which are merged, together with the entries that the table has,
//! into the tree that the commit puts in the table's place.

use crate::store::catalogue::Part;
use crate::store::error::StoreError;
use crate::store::transaction::staged::{PART, StagedPages};
use crate::store::tree::batch::EntryBatch;
use crate::store::tree::blocks::Blocks;
use crate::store::tree::build::Builder;
use crate::store::tree::edit::Edit;
use crate::store::tree::node::CellValue;
use crate::store::tree::pages::{PagesMut, ReadPages};
use crate::store::tree::range::Entries;
use crate::store::tree::{Stored, Tree, node};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io::Read;
use std::ops::Bound;

/// Bytes of entries that are sorted at once, or a sixteenth of the memory limit. Fewer in tests, so that small loads are merged, too.
pub(crate) const SORTED_MAX: usize = if cfg!(test) { 1 << 20 } else { 64 << 20 };
/// An MTR ends when it has this many bytes of pages.
const STEP: usize = 1 << 20;
/// Trees that are merged at once. More are merged in several steps.
const MERGED_MAX: usize = 256;

/// A tree that is being written ahead.
struct SortedRun {
    builder: Builder,
    /// The last key.
    last: Vec<u8>,
}

/// Entries that are being loaded.
pub(crate) struct Load<'d> {
    staged: &'d mut StagedPages,
    table: u32,
    entries: EntryBatch,
    /// See [`SORTED_MAX`].
    sorted_max: usize,
    run: Option<SortedRun>,
    done: Vec<Tree>,
    /// The entries of the tree that was finished last.
    count: u64,
    /// Parts that were needed on the way, and values that were replaced.
    unused: Vec<Part>,
    /// A key that several entries have, if one was found.
    pub repeated: Option<Vec<u8>>,
}

/// The tree with all entries, and the parts that were needed on the way.
pub(crate) struct Loaded {
    pub tree: Tree,
    pub entries: u64,
    pub unused: Vec<Part>,
    /// A key that several entries have. Those that the table had before do not count.
    pub repeated: Option<Vec<u8>>,
}

impl<'d> Load<'d> {
    pub fn new(staged: &'d mut StagedPages, table: u32) -> Load<'d> {
        let (entries, done, unused) = (EntryBatch::default(), Vec::new(), Vec::new());
        let sorted_max = crate::base::memory::share(SORTED_MAX as u64, 16) as usize;
        Load { staged, table, entries, sorted_max, run: None, done, count: 0, unused, repeated: None }
    }

    /// Adds an entry. Of several with the same key the last one counts.
    pub fn push(&mut self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        // A value that no MTR holds is written by itself.
        if value.len() > PART { self.push_contents(key, value) } else { self.push_value(key, CellValue::Inline(value)) }
    }

    /// Adds an entry whose value may be longer than memory.
    pub fn push_contents(&mut self, key: &[u8], value: impl Read) -> Result<(), StoreError> {
        let Blocks { len, root } = self.staged.contents(value)?;
        self.push_value(key, CellValue::Overflow { len, root })
    }

    fn push_value(&mut self, key: &[u8], value: CellValue<'_>) -> Result<(), StoreError> {
        self.entries.push(key, value);
        if self.entries.memory() < self.sorted_max { Ok(()) } else { self.write() }
    }

    /// Sorts the entries, and writes them behind the last ones, or to a tree of their own.
    fn write(&mut self) -> Result<(), StoreError> {
        self.entries.sort(|key, value| {
            if let CellValue::Overflow { len, root } = value {
                self.unused.extend(Part::overflow(self.staged.page_size(), len, root));
            }
            self.repeated.get_or_insert_with(|| key.to_vec());
        });
        let Some((first, _)) = self.entries.iter().next() else { return Ok(()) };
        if self.run.as_ref().is_some_and(|run| run.last[..] >= *first) {
            self.end_run()?;
        }
        let mut run = match self.run.take() {
            Some(run) => run,
            None => SortedRun::begin(self.staged, self.table)?,
        };
        let mut entries = self.entries.iter().peekable();
        while entries.peek().is_some() {
            self.staged.make(|edit| {
                while edit.changed_bytes() < STEP
                    && let Some((key, value)) = entries.next()
                {
                    push(edit, &mut run.builder, key, value)?;
                    key.clone_into(&mut run.last);
                }
                Ok(())
            })?;
        }
        drop(entries);
        self.entries.clear();
        self.run = Some(run);
        Ok(())
    }

    fn end_run(&mut self) -> Result<(), StoreError> {
        if let Some(run) = self.run.take() {
            self.count = run.builder.entries;
            self.done.push(self.staged.make(|edit| run.builder.finish(edit))?);
        }
        Ok(())
    }

    /// Merges everything with the entries that the table has in `old`. `newest` gives the newest state.
    pub fn finish<P: ReadPages>(
        mut self,
        old: Option<(Tree, &P)>,
        newest: impl Fn() -> P,
    ) -> Result<Loaded, StoreError> {
        self.write()?;
        self.end_run()?;
        if self.done.is_empty() {
            self.run = Some(SortedRun::begin(self.staged, self.table)?);
            self.end_run()?;
        }
        // Later entries replace earlier ones, so trees are merged in their order.
        while self.done.len() > MERGED_MAX {
            let some: Vec<Tree> = self.done.drain(..MERGED_MAX).collect();
            let merged = self.merge(&some, None::<(Tree, &P)>, &newest())?;
            self.done.insert(0, merged);
        }
        let done = std::mem::take(&mut self.done);
        let tree = match (&done[..], old) {
            ([tree], None) => *tree,
            (all, old) => self.merge(all, old, &newest())?,
        };
        Ok(Loaded { tree, entries: self.count, unused: self.unused, repeated: self.repeated })
    }

    /// Makes one tree of several. Later ones replace the entries of earlier ones, and those of `old`.
    fn merge<P: ReadPages>(&mut self, trees: &[Tree], old: Option<(Tree, &P)>, newest: &P) -> Result<Tree, StoreError> {
        let has_old = old.is_some();
        let sources = old.into_iter().chain(trees.iter().map(|tree| (*tree, newest)));
        let mut merge = Merge::new(sources.collect())?;
        let mut run = SortedRun::begin(self.staged, self.table)?;
        let (unused, repeated, mut last) = (&mut self.unused, &mut self.repeated, None);
        while !merge.is_over() {
            self.staged.make(|edit| {
                while edit.changed_bytes() < STEP
                    && let Some((key, value, tree)) = merge.next()?
                {
                    if last.as_ref() == Some(&key) {
                        // It was replaced.
                        let overflow = |Blocks { len, root }| Part::overflow(edit.page_size(), len, root);
                        unused.extend(value.blocks().and_then(overflow));
                        if tree > 0 || !has_old {
                            repeated.get_or_insert(key);
                        }
                        continue;
                    }
                    run.builder.push(edit, &key, value.as_value())?;
                    last = Some(key);
                }
                Ok(())
            })?;
        }
        unused.extend(trees.iter().map(|tree| Part::TreeAlone(tree.root)));
        self.count = run.builder.entries;
        self.staged.make(|edit| run.builder.finish(edit))
    }
}

impl SortedRun {
    fn begin(staged: &mut StagedPages, table: u32) -> Result<SortedRun, StoreError> {
        let tree = staged.make(|edit| {
            let root = edit.alloc()?;
            Tree::format(edit, root, table)
        })?;
        Ok(SortedRun { builder: Builder::new(tree, table), last: Vec::new() })
    }
}

/// Writes an entry behind the others.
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

/// The entries of several trees, in order. Of equal keys that of the last tree comes first.
struct Merge<'p, P> {
    trees: Vec<(Entries, &'p P)>,
    /// The value of each tree's first entry that is left.
    values: Vec<Option<Stored>>,
    /// The keys of these entries. The lowest one is at the top.
    keys: BinaryHeap<(Reverse<Vec<u8>>, usize)>,
}

impl<P: ReadPages> Merge<'_, P> {
    fn new(trees: Vec<(Tree, &P)>) -> Result<Merge<'_, P>, StoreError> {
        let entries = |tree| Entries::new(tree, Bound::Unbounded, Bound::Unbounded);
        let trees: Vec<_> = trees.into_iter().map(|(tree, pages)| (entries(tree), pages)).collect();
        let values = trees.iter().map(|_| None).collect();
        let mut merge = Merge { trees, values, keys: BinaryHeap::new() };
        (0..merge.trees.len()).try_for_each(|i| merge.read(i))?;
        Ok(merge)
    }

    fn read(&mut self, i: usize) -> Result<(), StoreError> {
        let (entries, pages) = &mut self.trees[i];
        if let Some((key, value)) = entries.next(*pages)? {
            self.keys.push((Reverse(key.to_vec()), i));
            self.values[i] = Some(value);
        }
        Ok(())
    }

    fn is_over(&self) -> bool {
        self.keys.is_empty()
    }

    /// The next entry, and the number of its tree.
    fn next(&mut self) -> Result<Option<(Vec<u8>, Stored, usize)>, StoreError> {
        let Some((Reverse(key), i)) = self.keys.pop() else { return Ok(None) };
        let value = self.values[i].take();
        self.read(i)?;
        Ok(value.map(|value| (key, value, i)))
    }
}
