//! The catalog: a tree that lists all tables, and the parts of trees that are still to be freed.
//!
//! Page 0 holds the id of its root. Every other page of the volume is reachable from the catalog.

pub(crate) mod attributes;
pub(crate) mod count;
pub(crate) mod debt;
pub(crate) mod files;
pub(crate) mod journals;
pub(crate) mod old_files;
pub(crate) mod page_list;
pub(crate) mod runs;
mod table_types;
mod trees;

pub(crate) use table_types::{StoredShapes, TableTypes};
pub(crate) use trees::TreeEntry;

use crate::base::bugs::seeded_bug;
use crate::base::lsn::PageId;
use crate::error::{Undecodable, WriteError};
use crate::store::catalog::old_files::OldPart;
use crate::store::error::StoreError;
use crate::store::tree::blocks::{Blocks, Detached};
use crate::store::tree::diff::{Diff, KeySpan};
use crate::store::tree::node::{self, CellValue, Damage};
use crate::store::tree::pages::{PagesMut, ReadPages, is_zero};
use crate::store::tree::range::TreeCursor;
use crate::store::tree::{Stored, Tree, check};
use crate::store::types::{
    DecodeError, decode_key, decode_value, internal_key, internal_prefix, internal_value, prefix_end,
};
use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

/// The magic string that starts page 0. The catalog's root follows it.
const MARK: &[u8; 8] = b"QSTORE02";
/// The magic string while a table has a sorted run. Without it, reads need not search the catalog for runs.
const RUNS_MARK: &[u8; 8] = b"QSTORE03";
/// Stored data may have these in place of `MARK` and `RUNS_MARK`.
const OLD_MARK: &[u8; 8] = b"QSTORE01";
const OLD_RUNS_MARK: &[u8; 8] = b"QSTORE04";
const ROOT_AT: usize = 8;
const FIRST_PAGE_USED: usize = 16;

/// The kinds of catalog entries. An entry's kind is the first part of its key.
const COUNTER: u8 = 0;
const TABLE: u8 = 1;
const DETACHED: u8 = 2;
const STAGED: u8 = 3;
const JOURNAL: u8 = 4;
const TREE: u8 = 5;
const COMPRESSION: u8 = 6;
const RUN: u8 = 7;
const SHAPES: u8 = 8;

/// The counter that holds the last table number that was assigned.
const TABLES: u8 = 0;
/// The counter that holds the last journal number that was assigned.
const JOURNALS: u8 = 1;

/// The first character in the names of the store's own tables.
const SYSTEM: char = '\0';

/// Whether page 0 says that a table has a sorted run.
fn marks_runs(first: &[u8]) -> bool {
    first.starts_with(RUNS_MARK) || first.starts_with(OLD_RUNS_MARK)
}

/// Whether `name` belongs to a user table rather than one of the store's own.
pub(crate) fn is_user_table(name: &str) -> bool {
    !name.starts_with(SYSTEM)
}

/// Refuses the names of the store's own tables.
pub(crate) fn check_name(name: &str) -> Result<(), StoreError> {
    if is_user_table(name) { Ok(()) } else { Err(StoreError::TableName(name.into())) }
}

/// A handle to a store's catalog.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Catalog {
    tree: Tree,
}

/// A table's entry in the catalog.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct TableEntry {
    /// The table's number, which each page of its tree carries. It is never given to another table.
    pub number: u32,
    pub root: PageId,
    pub types: TableTypes,
}

/// An unreferenced part of a tree or block map.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Part {
    Tree(PageId),
    /// A subtree of a removed range of keys. The table's entry count includes its entries until it is freed: see
    /// [`TreeEntry`].
    Range {
        series: u32,
        root: PageId,
    },
    Blocks {
        level: u32,
        root: PageId,
    },
    /// A list of page ids, stored in linked pages, together with the pages that it lists. The listed pages are staged
    /// pages, or the pages of a merged journal.
    Listed(PageId),
    /// A list of page ids, stored in linked pages, without the pages that it lists.
    List(PageId),
    /// The pages of a tree, without the pages of its long values. Another tree has taken over those values.
    TreeAlone(PageId),
    /// Pages of files in the layout that predates tables.
    Old(OldPart, PageId),
}

impl Part {
    fn encode(self) -> Vec<u8> {
        internal_value::<(u8, u32, u64)>(&match self {
            Part::Tree(root) => (0, 0, root.0),
            Part::Blocks { level, root } => (1, level, root.0),
            Part::Listed(root) => (2, 0, root.0),
            Part::List(root) => (3, 0, root.0),
            Part::TreeAlone(root) => (4, 0, root.0),
            Part::Old(OldPart::Root, root) => (5, 0, root.0),
            Part::Old(OldPart::Directories, root) => (6, 0, root.0),
            Part::Old(OldPart::Index, root) => (7, 0, root.0),
            Part::Old(OldPart::Contents, root) => (8, 0, root.0),
            Part::Range { series, root } => (9, series, root.0),
        })
    }

    fn decode(bytes: &[u8]) -> Result<Part, StoreError> {
        let (kind, level, root) = decode_value::<(u8, u32, u64)>(bytes)?;
        let root = PageId(root);
        Ok(match kind {
            0 => Part::Tree(root),
            1 => Part::Blocks { level, root },
            2 => Part::Listed(root),
            3 => Part::List(root),
            4 => Part::TreeAlone(root),
            5 => Part::Old(OldPart::Root, root),
            6 => Part::Old(OldPart::Directories, root),
            7 => Part::Old(OldPart::Index, root),
            8 => Part::Old(OldPart::Contents, root),
            9 => Part::Range { series: level, root },
            _ => return Err(DecodeError::new("data from another release is waiting to be freed").into()),
        })
    }

    /// Reads the top page of this unreferenced part. Returns the pages that can be freed now (the top page and any that
    /// it merely lists), and the parts below it.
    pub fn expand(self, pages: &impl ReadPages) -> Result<(Vec<PageId>, Vec<Part>), StoreError> {
        Ok(match self {
            Part::Tree(root) | Part::Range { root, .. } => {
                let below = check::below(root, &pages.read(root)?)?;
                let overflow =
                    below.overflow.into_iter().filter_map(|(len, root)| Part::overflow(pages.page_size(), len, root));
                let part = |root| {
                    if let Part::Range { series, .. } = self { Part::Range { series, root } } else { Part::Tree(root) }
                };
                (vec![root], below.pages.into_iter().map(part).chain(overflow).collect())
            }
            Part::TreeAlone(root) => {
                let below = check::below(root, &pages.read(root)?)?;
                (vec![root], below.pages.into_iter().map(Part::TreeAlone).collect())
            }
            Part::Blocks { level, root } => {
                let below = Detached { level, root }.below(pages)?;
                (
                    vec![root],
                    below.into_iter().map(|part| Part::Blocks { level: part.level, root: part.root }).collect(),
                )
            }
            Part::Listed(root) => {
                let (next, mut page_ids) = page_list::listed(&pages.read(root)?);
                page_ids.push(root);
                (page_ids, next.map(Part::Listed).into_iter().collect())
            }
            Part::List(root) => {
                let (next, _) = page_list::listed(&pages.read(root)?);
                (vec![root], next.map(Part::List).into_iter().collect())
            }
            Part::Old(part, root) => part.expand(pages, root)?,
        })
    }

    /// Describes the pages of a long value or a file as a `Part` that can be freed. None if the contents are one hole,
    /// and so have no pages.
    pub fn overflow(page_size: usize, len: u64, root: PageId) -> Option<Part> {
        let part = Blocks { len, root }.detached(page_size)?;
        Some(Part::Blocks { level: part.level, root: part.root })
    }
}

fn table_key(name: &str) -> Vec<u8> {
    internal_key::<(u8, &str)>(&(TABLE, name))
}

impl Catalog {
    /// The table number of the catalog's own tree.
    pub const NUMBER: u32 = 0;

    pub fn tree(&self) -> Tree {
        self.tree
    }

    /// The catalog of a state. None if the volume is empty, or has only files in the layout that predates tables.
    pub fn find(pages: &impl ReadPages) -> Result<Option<Catalog>, StoreError> {
        Ok(Catalog::find_with_runs(pages)?.map(|(catalog, _)| catalog))
    }

    /// Like `find`, and also returns whether any table has a sorted run.
    pub fn find_with_runs(pages: &impl ReadPages) -> Result<Option<(Catalog, bool)>, StoreError> {
        let Some(first) = pages.first_page()? else { return Ok(None) };
        let has_runs = marks_runs(&first);
        let root = first[ROOT_AT..].first_chunk().map(|root| PageId(u64::from_le_bytes(*root)));
        let is_store =
            (has_runs || first.starts_with(MARK) || first.starts_with(OLD_MARK)) && is_zero(&first[FIRST_PAGE_USED..]);
        match root {
            Some(root) if is_store => Ok(Some((Catalog { tree: Tree { root } }, has_runs))),
            _ if is_zero(&first) || old_files::root(pages)?.is_some() => Ok(None),
            _ => Err(StoreError::NoStore),
        }
    }

    /// Creates an empty catalog. Page 0 does not refer to it yet.
    pub fn make(pages: &mut impl PagesMut) -> Result<Catalog, StoreError> {
        let root = pages.alloc()?;
        Ok(Catalog { tree: Tree::format(pages, root, Catalog::NUMBER)? })
    }

    /// Overwrites page 0, so that it refers only to the catalog.
    pub fn take_first_page(&self, pages: &mut impl PagesMut) -> Result<(), StoreError> {
        let first = pages.edit(PageId::ROOT)?;
        first.fill(0);
        first[..ROOT_AT].copy_from_slice(MARK);
        first[ROOT_AT..FIRST_PAGE_USED].copy_from_slice(&self.tree.root.0.to_le_bytes());
        Ok(())
    }

    /// Records that the store compresses its pages by default.
    pub fn set_compresses(&self, pages: &mut impl PagesMut) -> Result<(), StoreError> {
        self.put(pages, &internal_key::<(u8,)>(&(COMPRESSION,)), &[])
    }

    /// Whether the store compresses its pages by default.
    pub fn compresses(&self, pages: &impl ReadPages) -> Result<bool, StoreError> {
        Ok(self.get(pages, &internal_key::<(u8,)>(&(COMPRESSION,)))?.is_some())
    }

    fn get(&self, pages: &impl ReadPages, key: &[u8]) -> Result<Option<bytes::Bytes>, StoreError> {
        self.tree.get(pages, key)?.map(|stored| self.inline(stored)).transpose()
    }

    fn inline(&self, stored: Stored) -> Result<bytes::Bytes, StoreError> {
        match stored {
            Stored::Inline(bytes) => Ok(bytes),
            Stored::Overflow { .. } | Stored::Staged(_) => {
                Err(StoreError::Damaged { page: self.tree.root, what: "a catalog entry is too long" })
            }
        }
    }

    fn put(&self, pages: &mut impl PagesMut, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        // A table's name and its type names must fit into one catalog entry together, so long type names lower the
        // limit for the table's name.
        let limit = node::inline_max(pages.page_size(), value.len());
        if key.len() > limit {
            return Err(StoreError::KeyTooLong { len: key.len(), most: limit });
        }
        Undecodable::unless(self.decodes(key, value), "a catalog entry").map_err(WriteError::from)?;
        self.tree.insert(pages, key, CellValue::Inline(value)).map(drop)
    }

    /// Whether an entry can be decoded (I83). A new kind of entry cannot be written until it is listed here.
    fn decodes(&self, key: &[u8], value: &[u8]) -> bool {
        match key.first().copied() {
            Some(TABLE) => decode_key::<(u8, String)>(key).is_ok() && TableEntry::decode(value).is_ok(),
            Some(DETACHED) => decode_key::<(u8, u64)>(key).is_ok() && Part::decode(value).is_ok(),
            Some(STAGED) => decode_key::<(u8, u64)>(key).is_ok(),
            Some(COUNTER) => decode_value::<u64>(value).is_ok(),
            Some(JOURNAL) => self.decode_journal(key, value).is_ok(),
            Some(TREE) => TreeEntry::decode(value).is_ok(),
            Some(RUN) => self.decode_run(key, value).is_ok(),
            Some(SHAPES) => decode_key::<(u8, u64, u32)>(key).is_ok(),
            Some(COMPRESSION) => true,
            _ => false,
        }
    }

    /// Increments a counter, and returns its new value.
    fn increment_counter(&self, pages: &mut impl PagesMut, counter: u8) -> Result<u64, StoreError> {
        let key = internal_key::<(u8, u8)>(&(COUNTER, counter));
        let last = match self.get(pages, &key)? {
            Some(last) => decode_value::<u64>(&last)?,
            None => 0,
        };
        let next = last.checked_add(1).ok_or(Damage("a counter has run out of numbers").at(self.tree.root))?;
        self.put(pages, &key, &internal_value::<u64>(&next))?;
        Ok(next)
    }

    /// The entries of one kind, in order of their keys.
    fn entries(&self, kind: u8) -> TreeCursor {
        self.with_prefix(internal_prefix::<(u8,)>(&(kind,)))
    }

    fn with_prefix(&self, from: Vec<u8>) -> TreeCursor {
        let to = prefix_end(from.clone());
        TreeCursor::new(self.tree, Bound::Included(&from), to.as_deref().map_or(Bound::Unbounded, Bound::Excluded))
    }

    pub fn table(&self, pages: &impl ReadPages, name: &str) -> Result<Option<TableEntry>, StoreError> {
        self.get(pages, &table_key(name))?.map(|bytes| TableEntry::decode(&bytes)).transpose()
    }

    /// All tables, in order of their names.
    pub fn tables(&self, pages: &impl ReadPages) -> Result<Vec<(String, TableEntry)>, StoreError> {
        let mut entries = self.entries(TABLE);
        let mut all = Vec::new();
        while let Some((key, value)) = entries.next(pages)? {
            let (_, name) = decode_key::<(u8, String)>(&key)?;
            all.push((name, TableEntry::decode(&self.inline(value)?)?));
        }
        Ok(all)
    }

    /// The table names whose catalog entries differ between two states that share this catalog. `changed` are the pages
    /// that differ.
    pub fn changed_names(
        &self,
        old: &impl ReadPages,
        new: &impl ReadPages,
        changed: Arc<BTreeSet<PageId>>,
    ) -> Result<Vec<String>, StoreError> {
        let from = internal_prefix::<(u8,)>(&(TABLE,));
        let mut diff = Diff::within(self.tree, new, changed, &KeySpan { to: prefix_end(from.clone()), from })?;
        let mut names = Vec::new();
        while let Some(change) = diff.next(old, new)? {
            names.push(decode_key::<(u8, String)>(&change.key)?.1);
        }
        Ok(names)
    }

    /// Allocates a table number that has never been used.
    pub fn new_number(&self, pages: &mut impl PagesMut) -> Result<u32, StoreError> {
        u32::try_from(self.increment_counter(pages, TABLES)?).map_err(|_| StoreError::TooManyTables)
    }

    /// Makes an empty table, with a [new number](Self::new_number).
    pub fn make_table(
        &self,
        pages: &mut impl PagesMut,
        name: &str,
        number: u32,
        types: TableTypes,
    ) -> Result<TableEntry, StoreError> {
        let root = pages.alloc()?;
        Tree::format(pages, root, number)?;
        let entry = TableEntry { number, root, types };
        self.set_table(pages, name, &entry)?;
        Ok(entry)
    }

    pub fn set_table(&self, pages: &mut impl PagesMut, name: &str, entry: &TableEntry) -> Result<(), StoreError> {
        self.put_shapes(pages, &entry.types)?;
        self.put(pages, &table_key(name), &entry.encode())
    }

    /// Removes a table's entry from the catalog, without freeing the table's pages.
    pub fn remove_table(&self, pages: &mut impl PagesMut, name: &str) -> Result<(), StoreError> {
        seeded_bug!(TableEntryStays: return Ok(()));
        self.tree.remove(pages, &table_key(name)).map(drop)
    }

    /// Records in the catalog that a part of a tree, file or value is unreferenced and must be freed.
    pub fn detach(&self, pages: &mut impl PagesMut, part: Part) -> Result<(), StoreError> {
        pages.must_free();
        let last =
            self.entries(DETACHED).next_back(pages)?.map(|(key, _)| decode_key::<(u8, u64)>(&key)).transpose()?;
        let number = last.map_or(0, |(_, last)| last + 1);
        self.put(pages, &internal_key::<(u8, u64)>(&(DETACHED, number)), &part.encode())
    }

    /// Records that the pages of a removed or replaced overflow value must be freed.
    pub fn detach_overflow(&self, pages: &mut impl PagesMut, len: u64, root: PageId) -> Result<(), StoreError> {
        let Some(part) = Part::overflow(pages.page_size(), len, root) else { return Ok(()) };
        self.detach(pages, part)
    }

    /// Returns up to `limit` of the parts that most recently became unreferenced and wait to be freed, with their
    /// catalog keys.
    pub fn detached(&self, pages: &impl ReadPages, limit: usize) -> Result<Vec<(Vec<u8>, Part)>, StoreError> {
        let mut entries = self.entries(DETACHED);
        let mut all = Vec::new();
        while all.len() < limit
            && let Some((key, value)) = entries.next_back(pages)?
        {
            let key = key.to_vec();
            all.push((key, Part::decode(&self.inline(value)?)?));
        }
        Ok(all)
    }

    /// The catalog key of a set of staged pages. `list` is the first page of the set's list of page ids.
    pub fn staged_key(list: PageId) -> Vec<u8> {
        internal_key::<(u8, u64)>(&(STAGED, list.0))
    }

    /// Records a new set of staged pages. `list` is the first page of the set's list of page ids.
    pub fn begin_staging(&self, pages: &mut impl PagesMut, list: PageId) -> Result<(), StoreError> {
        self.put(pages, &Catalog::staged_key(list), &[])
    }

    /// Removes the catalog entry of the staged pages whose list of page ids starts at `list`. Returns whether it
    /// existed.
    pub fn end_staging(&self, pages: &mut impl PagesMut, list: PageId) -> Result<bool, StoreError> {
        Ok(self.tree.remove(pages, &Catalog::staged_key(list))?.is_some())
    }

    /// All sets of staged pages, including those left by a process that died. Each is identified by the first page of
    /// its list of page ids.
    pub fn staged_lists(&self, pages: &impl ReadPages) -> Result<Vec<PageId>, StoreError> {
        let mut entries = self.entries(STAGED);
        let mut all = Vec::new();
        while let Some((key, _)) = entries.next(pages)? {
            all.push(PageId(decode_key::<(u8, u64)>(&key)?.1));
        }
        Ok(all)
    }

    /// All unreferenced parts of trees, files and values that wait to be freed, and all sets of staged pages.
    pub fn unused(&self, pages: &impl ReadPages) -> Result<Vec<Part>, StoreError> {
        let mut all = Vec::new();
        let mut entries = self.entries(DETACHED);
        while let Some((_, value)) = entries.next(pages)? {
            all.push(Part::decode(&self.inline(value)?)?);
        }
        all.extend(self.staged_lists(pages)?.into_iter().map(Part::Listed));
        Ok(all)
    }

    /// Removes the catalog entry that lists a part of a tree, file or value as waiting to be freed.
    pub fn forget(&self, pages: &mut impl PagesMut, key: &[u8]) -> Result<(), StoreError> {
        self.tree.remove(pages, key).map(drop)
    }
}

impl TableEntry {
    pub fn tree(&self) -> Tree {
        Tree { root: self.root }
    }

    fn encode(&self) -> Vec<u8> {
        let (key, value) = (&self.types.names[0], &self.types.encode_value_type());
        internal_value::<(u32, u64, &str, &str)>(&(self.number, self.root.0, key, value))
    }

    fn decode(bytes: &[u8]) -> Result<TableEntry, StoreError> {
        let (number, root, key, value) = decode_value::<(u32, u64, String, String)>(bytes)?;
        Ok(TableEntry { number, root: PageId(root), types: TableTypes::decode(key, value) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_that_an_open_would_refuse_does_not_decode() {
        let catalog = Catalog { tree: Tree { root: PageId(1) } };
        let journal = |entries| internal_value::<(u64, u64, u32, u32)>(&(8, 2, entries, 100));
        let part = |kind| internal_value::<(u8, u32, u64)>(&(kind, 0, 2));
        for (kind, value, decodes) in [
            (JOURNAL, journal(100), true),
            (JOURNAL, journal(u32::MAX), false),
            (DETACHED, part(0), true),
            (DETACHED, part(200), false),
            (TREE, vec![1], false),
            (200, vec![], false),
        ] {
            assert_eq!(catalog.decodes(&internal_key::<(u8, u64)>(&(kind, 1)), &value), decodes, "{kind} {value:?}");
        }
    }
}
