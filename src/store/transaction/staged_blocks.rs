//! Changed blocks of a file that are written ahead of their commit, so that a transaction of any size takes little
//! memory.
//!
//! They form a sparse block map of their own. The commit swaps them with the file's blocks, and frees that map.

use crate::base::locks::Mutex;
use crate::store::error::StoreError;
use crate::store::transaction::staged::PART_BYTES;
use crate::store::transaction::staged::StagedPages;
use crate::store::tree::blocks::{Blocks, Detached};
use crate::store::tree::pages::{PagesMut, ReadPages};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Staged pages that all files of a transaction share. Its commit must [end](StagedPages::end) them.
pub(crate) type SharedStagedPages = Arc<Mutex<StagedPages>>;

/// The changed blocks of a file that were written to staged pages.
pub(super) struct StagedBlocks {
    staged: SharedStagedPages,
    /// The staged blocks, as a list of block maps, oldest first. A newer map overrides the older maps. Staged pages
    /// cannot be freed, so truncating the file only marks the end of a map as invalid, and starts a new map.
    layers: Vec<BlockLayer>,
}

/// A block map of which the first `kept` bytes are valid.
struct BlockLayer {
    blocks: Blocks,
    kept: u64,
}

impl StagedBlocks {
    pub fn new(staged: SharedStagedPages) -> StagedBlocks {
        StagedBlocks { staged, layers: Vec::new() }
    }

    /// All block maps, which must be freed if the commit does not apply them.
    pub fn maps(&self) -> impl Iterator<Item = Blocks> {
        self.layers.iter().map(|layer| layer.blocks)
    }

    /// Stages whole blocks of a file that has `len` bytes, and removes them from `written`. After an error, those that
    /// were not staged are still there.
    pub fn write(&mut self, written: &mut BTreeMap<u64, Vec<u8>>, len: u64) -> Result<(), StoreError> {
        let mut staged = self.staged.lock();
        let size = staged.page_size() as u64;
        while !written.is_empty() {
            let untruncated = self.layers.last().filter(|layer| layer.kept == layer.blocks.len);
            let mut blocks = untruncated.map_or(Blocks::EMPTY, |layer| layer.blocks);
            let mut left = written.iter().peekable();
            staged.make(|edit| {
                while let Some((block, bytes)) = left.next_if(|_| edit.changed_bytes() < PART_BYTES) {
                    blocks.write_at(edit, block * size, &bytes[..(len - block * size).min(size) as usize])?;
                }
                Ok(())
            })?;
            *written = match left.next().map(|(block, _)| *block) {
                Some(block) => written.split_off(&block),
                None => BTreeMap::new(),
            };
            self.layers.pop_if(|layer| layer.kept == layer.blocks.len);
            self.layers.push(BlockLayer { blocks, kept: blocks.len });
        }
        Ok(())
    }

    /// Reads part of one block of the file from the staged pages. Returns false if that block was not staged.
    pub fn read_part(&self, at: u64, out: &mut [u8]) -> Result<bool, StoreError> {
        let pages = self.staged.lock().pages();
        let size = pages.page_size() as u64;
        for layer in self.layers.iter().rev().filter(|layer| at / size * size < layer.kept) {
            if let Some(block) = layer.blocks.block(&pages, at / size)? {
                let (kept, cut) = out.split_at_mut(layer.kept.saturating_sub(at).min(out.len() as u64) as usize);
                kept.copy_from_slice(&block[(at % size) as usize..][..kept.len()]);
                cut.fill(0);
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Records that the file was truncated to `len` bytes.
    pub fn cut(&mut self, len: u64) {
        for layer in &mut self.layers {
            layer.kept = layer.kept.min(len);
        }
    }

    /// Puts the staged blocks into the file's block map. Returns the parts of block maps that are unused afterwards.
    pub fn apply(&self, pages: &mut impl PagesMut, file: &mut Blocks) -> Result<Vec<Detached>, StoreError> {
        let mut detached = Vec::new();
        for &BlockLayer { mut blocks, kept } in &self.layers {
            detached.extend(blocks.cut(pages, kept)?);
            file.swap_in(pages, &mut blocks)?;
            detached.extend(blocks.detached(pages.page_size()));
        }
        Ok(detached)
    }
}
