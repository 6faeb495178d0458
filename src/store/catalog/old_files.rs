//! Files in the layout that predates tables. The next open for writing migrates them into the store's tables.
//!
//! Page 0 is their root. The hash of a file's name selects one of the root's chains of directory pages. A directory
//! entry has the name, the length, and two pages of the file: `top` and `newest`. The contents are the leaves of a tree
//! of index pages below `top`, and all but the last child of an index page are full. All index pages are also chained
//! from `newest` back to the first one.
//!
//! The contents are whole pages, so the migration creates new block maps that refer to the same pages. Everything that
//! it creates is written ahead and listed in index pages on the root's `pending` chain. If the process dies, the next
//! command or migration frees those pages. One final MTR hands page 0 over to the store.

#[cfg(test)]
mod tests;

use crate::base::lsn::PageId;
use crate::store::catalog::TableTypes;
use crate::store::catalog::files::{CONTENTS, NAMES, TOP};
use crate::store::catalog::{Catalog, Part, TableEntry};
use crate::store::error::StoreError;
use crate::store::tree::Stored;
use crate::store::tree::blocks::{Blocks, read_blocks};
use crate::store::tree::edit::{Edit, of_commit};
use crate::store::tree::node::CellValue;
use crate::store::tree::pages::{PagesMut, ReadPages};
use crate::store::tree::rescue::OnLoss;
use crate::store::types::{decode_value, internal_key, internal_value};
use crate::volume::Volume;
use bytes::Bytes;
use std::collections::BTreeMap;

const ROOT: &[u8; 8] = b"QFROOT01";
const DIRECTORY: &[u8; 8] = b"QFDIR-01";
const INDEX: &[u8; 8] = b"QFINDX01";
/// Offsets in page 0, each of which points to a chain of pages. `PENDING_AT` is for the pages of an unfinished import,
/// and `GARBAGE_AT` for the pages of a removed file. The pointers to the chains of directory pages start at
/// `CHAINS_AT`.
const PENDING_AT: usize = 8;
const GARBAGE_AT: usize = 16;
const CHAINS_AT: usize = 64;
/// The offset of the chain link: to the next page in a directory page, and to the previous page in an index page.
const NEXT_AT: usize = 8;
/// The offset of a directory page's used length, and of an index page's level.
const USED_AT: usize = 16;
const LEVEL_AT: usize = 16;
/// The offset of a directory page's entries, or of an index page's ids. A 0 ends the ids.
const ITEMS_AT: usize = 24;
/// The highest level that an index page can have.
const LEVEL_MAX: u32 = 6;

/// The file that a killed `quorate bench` leaves behind. The migration discards it.
const BENCH_FILE: &str = "quorate bench (temporary)";

/// A file's directory entry in the old file layout.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OldFile {
    pub len: u64,
    top: PageId,
    newest: PageId,
}

fn number(page: &[u8], at: usize) -> u64 {
    page.get(at..at + 8).and_then(|bytes| bytes.try_into().ok()).map_or(0, u64::from_le_bytes)
}

fn set_number(page: &mut [u8], at: usize, number: u64) {
    page[at..at + 8].copy_from_slice(&number.to_le_bytes());
}

/// The page id at offset `at`. None marks the end of a chain.
fn page_at(page: &[u8], at: usize) -> Option<PageId> {
    Some(PageId(number(page, at))).filter(|page| *page != PageId::ROOT)
}

fn damaged(page: PageId) -> StoreError {
    StoreError::Damaged { page, what: "it should belong to the files of an earlier release" }
}

fn read(pages: &impl ReadPages, page: PageId, mark: &[u8; 8]) -> Result<Bytes, StoreError> {
    let bytes = pages.read(page)?;
    if bytes.starts_with(mark) { Ok(bytes) } else { Err(damaged(page)) }
}

/// Page 0, if it is the root of files in the old layout.
pub(crate) fn root(pages: &impl ReadPages) -> Result<Option<Bytes>, StoreError> {
    Ok(pages.first_page()?.filter(|first| first.starts_with(ROOT)))
}

/// The ids in an index page.
fn ids(index: &[u8]) -> Vec<PageId> {
    (ITEMS_AT..index.len() - 7).step_by(8).map_while(|at| page_at(index, at)).collect()
}

/// The maximum number of ids in an index page.
fn fanout(page_size: usize) -> u64 {
    (page_size - ITEMS_AT) as u64 / 8
}

/// The offsets of all directory chains in the root.
fn chains(page_size: usize) -> impl Iterator<Item = usize> {
    (CHAINS_AT..page_size - 7).step_by(8)
}

/// The offset in page 0 of the pointer to the chain of directory pages in which `name` belongs.
fn chain_of(name: &str, page_size: usize) -> usize {
    // FNV-1a.
    let hash = name.bytes().fold(0xcbf2_9ce4_8422_2325u64, |h, b| (h ^ u64::from(b)).wrapping_mul(0x100_0000_01b3));
    CHAINS_AT + (hash % chains(page_size).count() as u64) as usize * 8
}

/// A decoded directory page of the old file layout: the id of the next directory page, and the files that this one
/// lists.
type DirectoryPage = (Option<PageId>, Vec<(String, OldFile)>);

fn directory(pages: &impl ReadPages, page: PageId) -> Result<DirectoryPage, StoreError> {
    let bytes = read(pages, page, DIRECTORY)?;
    let damaged = || damaged(page);
    let mut rest = bytes.get(ITEMS_AT..number(&bytes, USED_AT) as usize).ok_or_else(damaged)?;
    let mut entries = Vec::new();
    while let [low, high, body @ ..] = rest {
        let end = 24 + usize::from(u16::from_le_bytes([*low, *high]));
        let name = body.get(24..end).and_then(|name| std::str::from_utf8(name).ok()).ok_or_else(damaged)?;
        let top = PageId(number(body, 8));
        let newest = PageId(number(body, 16));
        entries.push((name.into(), OldFile { len: number(body, 0), top, newest }));
        rest = &body[end..];
    }
    Ok((page_at(&bytes, NEXT_AT), entries))
}

/// Calls `each` with every directory page and its entries, or `lost` with the error if the page cannot be read.
fn each_directory(
    pages: &impl ReadPages,
    lost: OnLoss<'_>,
    mut each: impl FnMut(PageId, Vec<(String, OldFile)>),
) -> Result<(), StoreError> {
    let Some(root) = root(pages)? else { return Ok(()) };
    for chain in chains(root.len()) {
        let mut next = page_at(&root, chain);
        while let Some(page) = next.take() {
            match directory(pages, page) {
                Ok((after, entries)) => {
                    each(page, entries);
                    next = after;
                }
                Err(e) => lost(e)?,
            }
        }
    }
    Ok(())
}

/// All files. `lost` is given the error of each directory page that cannot be read.
pub(crate) fn list(pages: &impl ReadPages, lost: OnLoss<'_>) -> Result<BTreeMap<String, OldFile>, StoreError> {
    let mut files = BTreeMap::new();
    each_directory(pages, lost, |_, entries| files.extend(entries))?;
    files.remove(BENCH_FILE);
    Ok(files)
}

/// Lists all pages except page 0 of a state that still has the old file layout. Returns the directory pages, and
/// `Part`s that cover the rest.
pub(crate) fn all_pages(pages: &impl ReadPages) -> Result<(Vec<PageId>, Vec<Part>), StoreError> {
    let mut directories = Vec::new();
    let mut chains = Vec::new();
    if let Some(root) = root(pages)? {
        chains.extend([PENDING_AT, GARBAGE_AT].into_iter().filter_map(|chain| page_at(&root, chain)));
    }
    each_directory(pages, &mut Err, |page, entries| {
        directories.push(page);
        chains.extend(entries.into_iter().map(|(_, file)| file.newest).filter(|newest| *newest != PageId::ROOT));
    })?;
    Ok((directories, chains.into_iter().map(|page| Part::Old(OldPart::Contents, page)).collect()))
}

/// Looks up a file by name.
pub(crate) fn find(pages: &impl ReadPages, name: &str) -> Result<Option<OldFile>, StoreError> {
    let Some(root) = root(pages)? else { return Ok(None) };
    let mut next = page_at(&root, chain_of(name, root.len()));
    while let Some(page) = next {
        let (after, entries) = directory(pages, page)?;
        if let Some((_, file)) = entries.into_iter().find(|(other, _)| other == name) {
            return Ok(Some(file));
        }
        next = after;
    }
    Ok(None)
}

impl OldFile {
    /// Returns the ids of the file's content pages, from block number `block` to the last one that the same index page
    /// lists.
    fn blocks(self, pages: &impl ReadPages, block: u64) -> Result<Vec<PageId>, StoreError> {
        let mut page = self.top;
        let mut above = LEVEL_MAX + 1;
        let fanout = fanout(pages.page_size());
        loop {
            let index = read(pages, page, INDEX)?;
            let level = number(&index, LEVEL_AT) as u32;
            if level >= above || number(&index, LEVEL_AT) > LEVEL_MAX.into() {
                return Err(damaged(page));
            }
            let child = block / fanout.pow(level) % fanout;
            let below = ids(&index).split_off(ids(&index).len().min(child as usize));
            let first = *below.first().ok_or_else(|| damaged(page))?;
            if level == 0 {
                return Ok(below);
            }
            (page, above) = (first, level);
        }
    }

    /// Reads from `offset` on, and returns the number of bytes read.
    pub fn read_at(self, pages: &impl ReadPages, offset: u64, out: &mut [u8]) -> Result<usize, StoreError> {
        read_blocks(pages.page_size(), self.len, offset, out, |block| {
            self.blocks(pages, block)?.first().map(|page| pages.read(*page)).transpose()
        })
    }
}

/// Unreferenced pages of the old layout.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum OldPart {
    /// A copy of page 0 of the old file layout, made after all files were migrated.
    Root,
    /// In the old file layout: a chain of directory pages, together with the index pages of the files that they list.
    Directories,
    /// In the old file layout: a chain of the index pages that list a file's content pages, without the content pages.
    Index,
    /// In the old file layout: a chain of a file's index pages, together with the content pages that they list.
    Contents,
}

impl OldPart {
    /// Reads the top page of this part of the old file layout. Returns the pages that can be freed now (the top page
    /// and any that it merely lists), and the parts below it.
    pub fn expand(self, pages: &impl ReadPages, page: PageId) -> Result<(Vec<PageId>, Vec<Part>), StoreError> {
        let part = |old| move |page| Part::Old(old, page);
        Ok(match self {
            OldPart::Root => {
                let root = read(pages, page, ROOT)?;
                let directories = chains(root.len()).filter_map(|chain| page_at(&root, chain));
                let pending = page_at(&root, PENDING_AT).map(part(OldPart::Index));
                (vec![page], directories.map(part(OldPart::Directories)).chain(pending).collect())
            }
            OldPart::Directories => {
                let (next, entries) = directory(pages, page)?;
                let files = entries.into_iter().filter(|(_, file)| file.newest != PageId::ROOT).map(|(name, file)| {
                    part(if name == BENCH_FILE { OldPart::Contents } else { OldPart::Index })(file.newest)
                });
                (vec![page], files.chain(next.map(part(self))).collect())
            }
            OldPart::Index | OldPart::Contents => {
                let index = read(pages, page, INDEX)?;
                let has_contents = self == OldPart::Contents && number(&index, LEVEL_AT) == 0;
                let mut page_ids = if has_contents { ids(&index) } else { Vec::new() };
                page_ids.push(page);
                (page_ids, page_at(&index, NEXT_AT).map(part(self)).into_iter().collect())
            }
        })
    }
}

/// Frees the pages that an interrupted command or migration has left behind. `chain` is the offset in page 0 of the
/// pointer to their list.
fn free_chain(volume: &Volume, chain: usize) -> Result<(), StoreError> {
    loop {
        let mut edit = Edit::new(volume, volume.begin());
        let Some(first) = page_at(&edit.read(PageId::ROOT)?, chain) else { return Ok(()) };
        let next = page_at(&read(&edit, first, INDEX)?, NEXT_AT).unwrap_or(PageId::ROOT);
        let (freed, _) = OldPart::Contents.expand(&edit, first)?;
        for page in freed {
            edit.free(page)?;
        }
        set_number(edit.edit(PageId::ROOT)?, chain, next.0);
        drop(edit.finish().commit().map_err(of_commit)?);
    }
}

/// Writes the migration's new pages ahead of the MTR that refers to them.
struct PendingPages<'v> {
    volume: &'v Volume,
    edit: Edit,
    /// Bytes of changed pages that one MTR may have.
    batch: usize,
}

impl PendingPages<'_> {
    /// Commits the migration's changes so far. The new pages are listed in page 0's `pending` chain, so that they can
    /// be freed if the migration is interrupted.
    fn write(&mut self) -> Result<(), StoreError> {
        let edit = &mut self.edit;
        let volume = self.volume;
        let new: Vec<PageId> = edit.new_and_changed().0.into_iter().collect();
        for page_ids in new.chunks(fanout(edit.page_size()) as usize) {
            let before = number(&edit.read(PageId::ROOT)?, PENDING_AT);
            let page = edit.alloc()?;
            let index = edit.edit(page)?;
            index[..8].copy_from_slice(INDEX);
            set_number(index, NEXT_AT, before);
            for (i, page_ids) in page_ids.iter().enumerate() {
                set_number(index, ITEMS_AT + 8 * i, page_ids.0);
            }
            set_number(edit.edit(PageId::ROOT)?, PENDING_AT, page.0);
        }
        let edit = std::mem::replace(edit, Edit::new(volume, volume.begin()));
        // No need to wait until these pages are durable: the MTR that uses them comes later in the log.
        drop(edit.finish().commit().map_err(of_commit)?);
        Ok(())
    }

    /// Calls `write` if the migration's uncommitted page changes have reached the size limit of an MTR.
    fn write_if_large(&mut self) -> Result<(), StoreError> {
        if self.edit.changed_bytes() < self.batch { Ok(()) } else { self.write() }
    }

    /// Builds a block map that refers to the existing pages of an old file.
    fn map(&mut self, file: OldFile) -> Result<Blocks, StoreError> {
        let mut map = Blocks::EMPTY;
        let mut block = 0;
        map.grow(&mut self.edit, file.len)?;
        while block < file.len.div_ceil(self.edit.page_size() as u64) {
            let pages = file.blocks(&self.edit, block)?;
            map.link_pages(&mut self.edit, block, &pages)?;
            block += pages.len() as u64;
            self.write_if_large()?;
        }
        Ok(map)
    }
}

/// Adds each component of a file's path to `names`, and returns the file's number. `last` is the last number that was
/// assigned to a file or directory.
fn name(edit: &mut Edit, names: &TableEntry, path: &str, last: &mut u64) -> Result<u64, StoreError> {
    let mut above = TOP;
    for name in path.split('/') {
        let key = internal_key::<(u64, &str)>(&(above, name));
        above = match names.tree().get(edit, &key)? {
            Some(Stored::Inline(number)) => decode_value::<u64>(&number)?,
            _ => {
                *last += 1;
                names.tree().insert(edit, &key, CellValue::Inline(&internal_value::<u64>(last)))?;
                *last
            }
        };
    }
    Ok(above)
}

/// Atomically migrates all files into the tables of a new store. An MTR has about `batch` bytes of changed pages. The
/// caller holds the tree lock.
pub(crate) fn migrate(volume: &Volume, batch: usize) -> Result<Catalog, StoreError> {
    for chain in [PENDING_AT, GARBAGE_AT] {
        free_chain(volume, chain)?;
    }
    let mut pending_pages = PendingPages { volume, edit: Edit::new(volume, volume.begin()), batch };
    let files = list(&pending_pages.edit, &mut Err)?;
    let catalog = Catalog::make(&mut pending_pages.edit)?;
    let mut make_table = |name, types| {
        let number = catalog.new_number(&mut pending_pages.edit)?;
        catalog.make_table(&mut pending_pages.edit, name, number, types)
    };
    let names = make_table(NAMES.name(), TableTypes::of(&NAMES))?;
    let contents = make_table(CONTENTS.name(), TableTypes::of(&CONTENTS))?;
    let mut last = TOP;
    for (path, file) in files {
        let Blocks { len, root } = pending_pages.map(file)?;
        let number = name(&mut pending_pages.edit, &names, &path, &mut last)?;
        contents.tree().insert(
            &mut pending_pages.edit,
            &internal_key::<u64>(&number),
            CellValue::Overflow { len, root },
        )?;
        pending_pages.write_if_large()?;
    }
    pending_pages.write()?;
    let mut edit = pending_pages.edit;
    let root = edit.read(PageId::ROOT)?;
    let copy = edit.alloc()?;
    edit.edit(copy)?.copy_from_slice(&root);
    catalog.detach(&mut edit, Part::Old(OldPart::Root, copy))?;
    catalog.take_first_page(&mut edit)?;
    drop(edit.finish().commit().map_err(of_commit)?);
    Ok(catalog)
}
