//! Access to a store's files by file number, for the mount and SQLite. The caller passes its changes as data, so none
//! of the caller's code runs under a lock.
//!
//! [`RawFiles`] opens the files of a store, [`RawFile`] reads a file, and a list of [`FileChange`]s makes one commit.
//! The module `inodes` adds names and attributes for the mount. The module `transaction` gives SQLite transactions of
//! any size on one file.

#[cfg(feature = "mount")]
pub(crate) mod inodes;
#[cfg(feature = "sqlite")]
pub(crate) mod transaction;
#[cfg(feature = "sqlite")]
pub(crate) mod weak;

use crate::store::api::Store;
use crate::store::buffer::snapshot::TxnSnapshot;
use crate::store::catalog::{Catalog, files};
use crate::store::error::StoreError;
use crate::store::tree::blocks::{Blocks, Detached, LEN_MAX};
use crate::store::tree::edit::Edit;
use crate::store::tree::pages::{PagesMut, ReadPages};
use crate::volume::Volume;
use crate::volume::commit::PageCommit;
use crate::volume::mtr::Mtr;
use crate::volume::view::View;
use std::collections::BTreeMap;
use std::ops::Range;

/// The files of a store. Commits through this handle fail after a rewind.
pub(crate) struct RawFiles {
    store: Store,
    catalog: Catalog,
    /// An MTR that detects any rewind since the files were opened.
    opened: Mtr,
}

/// A change to the contents of a file.
pub(crate) enum FileChange<'b> {
    /// Writes bytes. Only partly written blocks are read first, and none if the file is a redo log.
    Write {
        offset: u64,
        bytes: &'b [u8],
        is_redo: bool,
    },
    SetLen(u64),
    /// Makes the file at least `len` bytes long, and allocates a page for each of `blocks` that is a hole.
    Allocate {
        len: u64,
        blocks: Range<u64>,
    },
}

impl FileChange<'_> {
    /// Applies the change to a file's block map. Returns the parts of the block map that are no longer in use.
    fn apply(&self, edit: &mut Edit, map: &mut Blocks) -> Result<Vec<Detached>, StoreError> {
        match self {
            FileChange::Write { offset, bytes, is_redo: false } => {
                map.write_with(edit, *offset, bytes, |edit, page, at, part| {
                    if part.len() == edit.page_size() {
                        edit.overwrite(page, at, part)
                    } else {
                        edit.write(page, at, part)
                    }
                })?
            }
            FileChange::Write { offset, bytes, is_redo: true } => {
                map.write_with(edit, *offset, bytes, Edit::overwrite)?;
                let size = edit.page_size() as u64;
                for entered in offset.div_ceil(size).max(1)..(offset + bytes.len() as u64).div_ceil(size) {
                    if let Some(page) = map.page(edit, entered - 1)? {
                        edit.leave_redo_page(page);
                    }
                }
            }
            FileChange::SetLen(len) => return map.set_len(edit, *len),
            FileChange::Allocate { len, blocks } => {
                map.grow(edit, *len)?;
                for block in blocks.clone() {
                    map.block_to_write(edit, block)?;
                }
            }
        }
        Ok(Vec::new())
    }
}

impl RawFiles {
    pub fn open(store: Store) -> Result<RawFiles, StoreError> {
        let opened = store.volume().begin();
        let catalog = store.inner.catalog()?;
        Ok(RawFiles { store, catalog, opened })
    }

    /// A file in the state of a view.
    pub fn file(&self, view: View, number: u64) -> Result<RawFile, StoreError> {
        let state = TxnSnapshot::new(view);
        let (_, blocks) = files::contents_of(&self.catalog, &state, number)?;
        Ok(RawFile { state, blocks })
    }

    /// Appends one commit with changes to files, by their numbers. The write to the disks begins with [`PageCommit::send`], with a
    /// later commit, with a wait, or after 20 ms.
    pub fn append(&self, changes: &[(u64, FileChange<'_>)]) -> Result<PageCommit, StoreError> {
        self.append_like(&self.opened, changes, false)
    }

    /// Like `append`, for queued changes for which log space was set aside. Changes to a file that was removed
    /// meanwhile are dropped.
    pub fn append_queued(&self, changes: &[(u64, FileChange<'_>)]) -> Result<PageCommit, StoreError> {
        let mut mtr = self.opened.again();
        mtr.uses_set_aside();
        self.append_like(&mtr, changes, true)
    }

    fn append_like(
        &self,
        mtr: &Mtr,
        changes: &[(u64, FileChange<'_>)],
        skips_removed: bool,
    ) -> Result<PageCommit, StoreError> {
        self.store.inner.committer.change_files((self.catalog, mtr), &BTreeMap::new(), &mut |edit, _| {
            for of_file in changes.chunk_by(|a, b| a.0 == b.0) {
                let changed = files::change(&self.catalog, edit, of_file[0].0, |edit, map| {
                    let mut detached = Vec::new();
                    for (_, change) in of_file {
                        detached.extend(change.apply(edit, map)?);
                    }
                    Ok(detached)
                });
                match changed {
                    Err(StoreError::FileIsGone) if skips_removed => (),
                    changed => changed?,
                }
            }
            Ok(())
        })
    }

    /// Waits until all commits so far are durable.
    pub fn sync(&self) -> Result<(), StoreError> {
        Ok(self.opened.again().commit()?.only_durable().wait_without_hold()?)
    }

    /// Fails if the volume has ended, or was rewound.
    pub fn check_running(&self) -> Result<(), StoreError> {
        Ok(self.opened.check_running()?)
    }

    /// A number that grows whenever pages of removed files are freed.
    pub fn freeing_steps(&self) -> u64 {
        self.store.inner.freeing.steps()
    }

    /// Frees some pages of removed files. Returns whether there were any.
    pub fn free_some(&self) -> Result<bool, StoreError> {
        self.store.inner.freeing.free_some()
    }

    pub fn volume(&self) -> &Volume {
        self.store.volume()
    }
}

/// The root page and length of a file's contents. They are valid only in the state in which they were found.
#[derive(Clone, Copy)]
pub(crate) struct BlockMap(Blocks);

impl BlockMap {
    /// The maximum length of a file.
    pub const LEN_MAX: u64 = LEN_MAX;

    pub fn len(self) -> u64 {
        self.0.len
    }
}

/// A file in a state that does not change. It is made of blocks of a page's size.
pub(crate) struct RawFile {
    state: TxnSnapshot,
    blocks: Blocks,
}

impl RawFile {
    /// Opens a file in the state of `view`, given its block map in that state.
    pub fn with_map(view: View, map: BlockMap) -> RawFile {
        RawFile { state: TxnSnapshot::new(view), blocks: map.0 }
    }

    pub fn map(&self) -> BlockMap {
        BlockMap(self.blocks)
    }

    /// Reads from `offset` on, and returns the number of bytes read.
    pub fn read_at(&self, offset: u64, out: &mut [u8]) -> Result<usize, StoreError> {
        self.blocks.read_at(&self.state, offset, out)
    }

    /// Clamps a range of blocks to the end of the file.
    fn existing(&self, blocks: &Range<u64>) -> Range<u64> {
        blocks.start..blocks.end.min(self.blocks.len.div_ceil(self.state.page_size() as u64))
    }

    /// Begins to bring blocks into the cache, and does not wait for them.
    pub fn start_prefetch(&self, blocks: Range<u64>) {
        let view = &self.state.view;
        // Skip a block whose map cannot be read. Reading the block reports the error.
        let pages = self.existing(&blocks).filter_map(|block| self.blocks.page(&self.state, block).ok()?);
        view.start_prefetch(&pages.filter(|page| !view.is_cached(*page)).collect::<Vec<_>>());
    }

    /// Reads whole blocks from `first` on, so that overwriting them later logs only what changes. Holes are left as they are.
    #[cfg(feature = "mount")]
    pub fn read_for_overwrite(&self, first: u64, out: &mut [u8]) -> Result<(), StoreError> {
        let size = self.state.page_size();
        let mut wanted = Vec::new();
        for (block, part) in self.existing(&(first..u64::MAX)).zip(out.chunks_exact_mut(size)) {
            wanted.extend(self.blocks.page(&self.state, block)?.map(|page| (page, part)));
        }
        for batch in wanted.chunks_mut(crate::store::tree::blocks::READ_BATCH_BLOCKS as usize) {
            let pages: Vec<_> = batch.iter().map(|(page, _)| *page).collect();
            let read = self.state.view.state().read_for_overwrite(&pages)?;
            for ((_, part), bytes) in batch.iter_mut().zip(read) {
                part.copy_from_slice(&bytes);
            }
        }
        Ok(())
    }

    /// Brings a block into the cache.
    pub fn load(&self, block: u64) -> Result<(), StoreError> {
        if !self.existing(&(block..block + 1)).is_empty() {
            self.blocks.block(&self.state, block)?;
        }
        Ok(())
    }

    /// Counts the `blocks` that have a page. Only the block map is read.
    pub fn count_allocated(&self, blocks: Range<u64>) -> Result<u64, StoreError> {
        self.existing(&blocks).map(|block| Ok(u64::from(self.blocks.page(&self.state, block)?.is_some()))).sum()
    }
}
