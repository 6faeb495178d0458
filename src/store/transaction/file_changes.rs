//! The changes that a transaction makes to a file, before they are in the file's block map.

use crate::store::error::StoreError;
use crate::store::transaction::staged_blocks::{SharedStagedPages, StagedBlocks};
use crate::store::tree::blocks::{Blocks, Detached, LEN_MAX};
use crate::store::tree::pages::{PagesMut, ReadPages};
use std::collections::BTreeMap;

/// A file as its transaction sees it.
pub(crate) struct FileChanges {
    /// The file's contents when the transaction began. Only their first `kept` bytes remain if the transaction has
    /// truncated the file.
    base: Blocks,
    kept: u64,
    len: u64,
    /// The blocks that the transaction has written and still holds in memory. Each is a whole block.
    written: BTreeMap<u64, Vec<u8>>,
    /// Blocks that were written earlier, and were moved from memory to staged pages.
    spill: Option<StagedBlocks>,
    /// Whether the transaction has replaced the whole file. If so, `base` holds the new contents, in staged pages.
    is_new: bool,
    /// Contents that the transaction staged for this file, and then replaced again.
    unused: Vec<Blocks>,
}

impl FileChanges {
    pub fn new(base: Blocks) -> FileChanges {
        FileChanges {
            base,
            kept: base.len,
            len: base.len,
            written: BTreeMap::new(),
            spill: None,
            is_new: false,
            unused: Vec::new(),
        }
    }

    /// Replaces the whole file with staged contents.
    pub fn replace(&mut self, contents: Blocks) {
        let unused = self.staged().collect();
        *self = FileChanges { is_new: true, unused, ..FileChanges::new(contents) };
    }

    /// All contents that the transaction has staged for this file, including replaced ones.
    pub fn staged(&self) -> impl Iterator<Item = Blocks> {
        let blocks = self.spill.iter().flat_map(StagedBlocks::maps);
        self.unused.iter().copied().chain(self.is_new.then_some(self.base)).chain(blocks)
    }

    pub fn len(&self) -> u64 {
        self.len
    }

    /// Whether staged contents have replaced those that the file had when the transaction began.
    pub fn is_new(&self) -> bool {
        self.is_new
    }

    pub fn is_unchanged(&self) -> bool {
        !self.is_new
            && self.written.is_empty()
            && self.spill.is_none()
            && self.len == self.base.len
            && self.kept == self.len
    }

    /// Reads part of one block, including the changes. Bytes beyond the end of the file are zeros.
    fn read_part(&self, pages: &impl ReadPages, at: u64, out: &mut [u8]) -> Result<(), StoreError> {
        let size = pages.page_size() as u64;
        if let Some(written) = self.written.get(&(at / size)) {
            out.copy_from_slice(&written[(at % size) as usize..][..out.len()]);
            return Ok(());
        }
        if let Some(spill) = &self.spill
            && spill.read_part(at, out)?
        {
            return Ok(());
        }
        let (kept, cut) = out.split_at_mut(self.kept.saturating_sub(at).min(out.len() as u64) as usize);
        self.base.read_at(pages, at, kept)?;
        cut.fill(0);
        Ok(())
    }

    fn block(&self, pages: &impl ReadPages, block: u64) -> Result<Vec<u8>, StoreError> {
        let mut bytes = vec![0; pages.page_size()];
        self.read_part(pages, block * pages.page_size() as u64, &mut bytes)?;
        Ok(bytes)
    }

    /// Moves the blocks that are in memory to staged pages. The file reads the same afterwards, even after an error.
    pub fn spill(&mut self, staged: &SharedStagedPages) -> Result<(), StoreError> {
        self.spill.get_or_insert_with(|| StagedBlocks::new(staged.clone())).write(&mut self.written, self.len)
    }

    /// Reads from `offset` on, and returns the number of bytes read.
    pub fn read_at(&self, pages: &impl ReadPages, offset: u64, out: &mut [u8]) -> Result<usize, StoreError> {
        let size = pages.page_size() as u64;
        let len = self.len.saturating_sub(offset).min(out.len() as u64) as usize;
        let mut done = 0;
        while done < len {
            let at = offset + done as u64;
            let within = (at % size) as usize;
            let part = &mut out[done..len.min(done + size as usize - within)];
            self.read_part(pages, at, part)?;
            done += part.len();
        }
        Ok(len)
    }

    /// The memory that the blocks take.
    pub fn memory(&self, page_size: usize) -> usize {
        self.written.len() * page_size
    }

    /// Writes `bytes` at `offset`, either completely or not at all.
    pub fn write_at(&mut self, pages: &impl ReadPages, offset: u64, bytes: &[u8]) -> Result<(), StoreError> {
        let end = offset.saturating_add(bytes.len() as u64);
        if end > LEN_MAX {
            return Err(StoreError::TooLong { len: end, most: LEN_MAX });
        }
        if bytes.is_empty() {
            return Ok(());
        }
        let size = pages.page_size() as u64;
        let first = offset / size;
        let last = (end - 1) / size;
        // Read partly overwritten blocks first, since reading can fail. Only the first and last block can be partial.
        let mut old = BTreeMap::new();
        for block in [first, last] {
            let is_full_block = offset <= block * size && (block + 1) * size <= end;
            if !is_full_block && !self.written.contains_key(&block) && !old.contains_key(&block) {
                old.insert(block, self.block(pages, block)?);
            }
        }
        let mut done = 0;
        while done < bytes.len() {
            let at = offset + done as u64;
            let within = (at % size) as usize;
            let part = &bytes[done..bytes.len().min(done + size as usize - within)];
            let old_block = || old.remove(&(at / size)).unwrap_or_else(|| vec![0; size as usize]);
            let block = self.written.entry(at / size).or_insert_with(old_block);
            block[within..within + part.len()].copy_from_slice(part);
            done += part.len();
        }
        self.len = self.len.max(end);
        Ok(())
    }

    /// Makes the file shorter, or longer by a hole.
    pub fn set_len(&mut self, page_size: usize, len: u64) -> Result<(), StoreError> {
        if len > LEN_MAX {
            return Err(StoreError::TooLong { len, most: LEN_MAX });
        }
        self.written.split_off(&len.div_ceil(page_size as u64));
        let within = (len % page_size as u64) as usize;
        if within > 0
            && let Some(last) = self.written.get_mut(&(len / page_size as u64))
        {
            last[within..].fill(0);
        }
        if let Some(spill) = &mut self.spill {
            spill.cut(len);
        }
        self.kept = self.kept.min(len);
        self.len = len;
        Ok(())
    }

    /// Applies the changes to `blocks`, which must be the contents that they were based on. Returns the parts of the
    /// map that become unused.
    pub fn apply(&self, pages: &mut impl PagesMut, blocks: &mut Blocks) -> Result<Vec<Detached>, StoreError> {
        let mut detached = Vec::new();
        if self.is_new {
            let unused = self.unused.iter().copied().chain([std::mem::replace(blocks, self.base)]);
            detached.extend(unused.filter_map(|unused| unused.detached(pages.page_size())));
        }
        detached.extend(blocks.cut(pages, self.kept)?);
        if let Some(spill) = &self.spill {
            detached.extend(spill.apply(pages, blocks)?);
        }
        let size = pages.page_size() as u64;
        for (block, bytes) in &self.written {
            let len = self.len.saturating_sub(block * size).min(size) as usize;
            blocks.write_at(pages, block * size, &bytes[..len])?;
        }
        blocks.grow(pages, self.len)?;
        Ok(detached)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::tree::pages::memory::MemoryPages;
    use proptest::prelude::*;

    const SIZE: usize = 4096;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn a_file_reads_as_an_array_before_and_after_the_commit(
            steps in prop::collection::vec((0u8..5, 0u64..5 * SIZE as u64, 0usize..2 * SIZE), 1..25),
        ) {
            let mut pages = MemoryPages::new(SIZE);
            let (mut blocks, mut model) = (Blocks::EMPTY, Vec::<u8>::new());
            let mut changes = FileChanges::new(blocks);
            for (i, (kind, at, len)) in steps.into_iter().enumerate() {
                match kind {
                    0 => {
                        changes.apply(&mut pages, &mut blocks).unwrap();
                        changes = FileChanges::new(blocks);
                        prop_assert!(changes.is_unchanged());
                    }
                    1 => {
                        changes.set_len(SIZE, at).unwrap();
                        model.resize(at as usize, 0);
                    }
                    _ => {
                        changes.write_at(&pages, at, &vec![i as u8 + 1; len]).unwrap();
                        if len > 0 {
                            model.resize(model.len().max(at as usize + len), 0);
                            model[at as usize..at as usize + len].fill(i as u8 + 1);
                        }
                    }
                }
                let mut read = vec![77; 8 * SIZE];
                let len = changes.read_at(&pages, 0, &mut read).unwrap();
                prop_assert!(read[..len] == model);
            }
        }
    }
}
