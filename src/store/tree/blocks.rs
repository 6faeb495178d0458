//! Block maps: the contents of files and of large values.
//!
//! The contents are cut into blocks of a page's size. A map page holds the ids of up to `page size / 8` blocks, or of
//! map pages one level below; 0 stands for a hole, which reads as zeros. The level of the top page follows from the
//! length, and at level 0 it is the only block itself. Pages have no header, so a block that is cached is read without
//! a copy.

use crate::base::lsn::PageId;
use crate::store::error::StoreError;
use crate::store::tree::pages::{PagesMut, ReadPages};
use bytes::Bytes;
use std::ops::Range;

/// The least number of blocks that are read at once. Even the smallest cache holds that many.
pub(crate) const READ_BATCH_BLOCKS: u64 = 16;

/// The page id that stands for a hole. Page 0 is never a block.
const HOLE: PageId = PageId(0);

/// The maximum length of a file or value. It is more than any volume can hold.
pub(crate) const LEN_MAX: u64 = 1 << 60;

/// The contents of a file or of a large value: their length, and the top page of their map.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Blocks {
    pub len: u64,
    pub root: PageId,
}

/// A part of a block map that is no longer in use: a map page with everything below it, or at level 0 a single data
/// block.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Detached {
    pub level: u32,
    pub root: PageId,
}

/// The number of page ids in a map page.
fn fanout(page_size: usize) -> u64 {
    page_size as u64 / 8
}

/// The number of blocks below one page of this level of a block map.
fn blocks_below(page_size: usize, level: u32) -> u64 {
    fanout(page_size).saturating_pow(level)
}

/// The level of the top page in the block map of a file or value with this length.
fn levels(page_size: usize, len: u64) -> u32 {
    let blocks = len.div_ceil(page_size as u64);
    (0..).find(|level| blocks_below(page_size, *level) >= blocks).unwrap_or(u32::MAX)
}

/// The number of pages that a file or value of this length takes if it has no holes.
pub(crate) fn pages_of(page_size: usize, len: u64) -> u64 {
    let mut level = len.div_ceil(page_size as u64);
    let mut all = level;
    while level > 1 {
        level = level.div_ceil(fanout(page_size));
        all += level;
    }
    all
}

fn id_at(map: &[u8], i: u64) -> PageId {
    PageId(map.as_chunks().0.get(i as usize).map_or(0, |id| u64::from_le_bytes(*id)))
}

fn set_id(map: &mut [u8], i: u64, id: PageId) {
    map[i as usize * 8..][..8].copy_from_slice(&id.0.to_le_bytes());
}

/// Reads from `offset` on in a file or value of `len` bytes, and returns the number of bytes read. `read` returns a
/// block, or None for a hole.
pub(crate) fn read_blocks(
    page_size: usize,
    len: u64,
    offset: u64,
    out: &mut [u8],
    read: impl Fn(u64) -> Result<Option<Bytes>, StoreError>,
) -> Result<usize, StoreError> {
    let len = len.saturating_sub(offset).min(out.len() as u64) as usize;
    let mut done = 0;
    while done < len {
        let at = offset + done as u64;
        let within = (at % page_size as u64) as usize;
        let part = &mut out[done..len.min(done + page_size - within)];
        match read(at / page_size as u64)? {
            Some(block) => part.copy_from_slice(&block[within..within + part.len()]),
            None => part.fill(0),
        }
        done += part.len();
    }
    Ok(len)
}

/// The number of blocks that are read at once.
pub(crate) fn batch_blocks(pages: &impl ReadPages) -> u64 {
    READ_BATCH_BLOCKS.max(pages.read_ahead_max() as u64)
}

/// Prefetches as many of these values as may be read ahead at once, and returns their number.
pub(super) fn prefetch_values(pages: &impl ReadPages, values: impl Iterator<Item = Blocks>) -> usize {
    let (size, mut left) = (pages.page_size(), pages.read_ahead_max() as u64);
    let fits = |value: &Blocks| left.checked_sub(pages_of(size, value.len)).map(|rest| left = rest).is_some();
    let mut values = Vec::from_iter(values.take_while(fits));
    let count = values.len();
    values.retain(|value| !pages.has_value(value.root));
    pages.prefetch(&Vec::from_iter(values.iter().map(|value| value.root).filter(|root| *root != HOLE)));
    // The read of a value reports a map that cannot be read.
    let mapped = values.iter().filter(|value| value.len > size as u64);
    let blocks = mapped.flat_map(|value| value.ids(pages, 0..value.len.div_ceil(size as u64)).unwrap_or_default());
    prefetch_ids(pages, &Vec::from_iter(blocks));
    count
}

fn prefetch_ids(pages: &impl ReadPages, ids: &[PageId]) {
    if ids.len() > 1 {
        pages.prefetch(&Vec::from_iter(ids.iter().copied().filter(|id| *id != HOLE)));
    }
}

impl Blocks {
    pub const EMPTY: Blocks = Blocks { len: 0, root: HOLE };

    /// The whole block map, as a part to be freed. None if it has no page.
    pub fn detached(self, page_size: usize) -> Option<Detached> {
        (self.root != HOLE).then(|| Detached { level: levels(page_size, self.len), root: self.root })
    }

    /// Returns the page that stores a block of the file or value, or None if the block is a hole.
    pub fn page(self, pages: &impl ReadPages, block: u64) -> Result<Option<PageId>, StoreError> {
        Ok(Some(self.above(pages, block, 0)?).filter(|id| *id != HOLE))
    }

    /// The page at level `lowest` on the path to a block, or a hole.
    fn above(self, pages: &impl ReadPages, block: u64, lowest: u32) -> Result<PageId, StoreError> {
        let size = pages.page_size();
        let mut id = self.root;
        let mut level = levels(size, self.len);
        while id != HOLE && level > lowest {
            level -= 1;
            id = id_at(&pages.read(id)?, block / blocks_below(size, level) % fanout(size));
        }
        Ok(id)
    }

    /// The page or hole of each of these blocks. Reads each of their map pages once.
    pub fn ids(self, pages: &impl ReadPages, blocks: Range<u64>) -> Result<Vec<PageId>, StoreError> {
        let fanout = fanout(pages.page_size());
        if self.len <= pages.page_size() as u64 {
            return Ok(blocks.map(|_| self.root).collect());
        }
        let mut map = Bytes::new();
        let id = |block: u64| {
            if block == blocks.start || block.is_multiple_of(fanout) {
                let page = self.above(pages, block, 1)?;
                map = if page == HOLE { Bytes::new() } else { pages.read(page)? };
            }
            Ok(id_at(&map, block % fanout))
        };
        blocks.clone().map(id).collect()
    }

    /// Reads from `offset` on, and returns the number of bytes read.
    pub fn read_at(self, pages: &impl ReadPages, offset: u64, out: &mut [u8]) -> Result<usize, StoreError> {
        let (size, batch) = (pages.page_size() as u64, batch_blocks(pages));
        let end = offset.saturating_add(out.len() as u64).min(self.len);
        read_blocks(pages.page_size(), self.len, offset, out, |block| {
            if (block - offset / size).is_multiple_of(batch) {
                self.prefetch(pages, block..end.div_ceil(size).min(block + batch))?;
            }
            self.block(pages, block)
        })
    }

    /// Reads a block. Returns None for a hole.
    pub fn block(self, pages: &impl ReadPages, block: u64) -> Result<Option<Bytes>, StoreError> {
        self.page(pages, block)?.map(|page| pages.read(page)).transpose()
    }

    /// Brings blocks into the cache, with reads that are in flight at the same time.
    pub fn prefetch(self, pages: &impl ReadPages, blocks: Range<u64>) -> Result<(), StoreError> {
        if blocks.start + 1 < blocks.end {
            prefetch_ids(pages, &self.ids(pages, blocks)?);
        }
        Ok(())
    }

    /// Reads all bytes. A single block is not copied.
    pub fn read_all(self, pages: &impl ReadPages) -> Result<Bytes, StoreError> {
        let size = pages.page_size() as u64;
        let mut bytes = Vec::new();
        if self.len <= size && self.root != HOLE {
            let mut block = pages.read(self.root)?;
            block.truncate(self.len as usize);
            return Ok(block);
        }
        let len = match usize::try_from(self.len) {
            Ok(len) if bytes.try_reserve_exact(len).is_ok() => len,
            _ => return Err(StoreError::NoMemory { len: self.len }),
        };
        while bytes.len() < len {
            let first = bytes.len() as u64 / size;
            let ids = self.ids(pages, first..self.len.div_ceil(size).min(first + batch_blocks(pages)))?;
            prefetch_ids(pages, &ids);
            for id in ids {
                let part = (len - bytes.len()).min(size as usize);
                match id {
                    HOLE => bytes.resize(bytes.len() + part, 0),
                    page => bytes.extend_from_slice(&pages.read(page)?[..part]),
                }
            }
        }
        Ok(bytes.into())
    }

    /// Writes from `offset` on, and extends the file or value if necessary.
    pub fn write_at(&mut self, pages: &mut impl PagesMut, offset: u64, bytes: &[u8]) -> Result<(), StoreError> {
        self.write_with(pages, offset, bytes, PagesMut::write)
    }

    /// Like `write_at`, but calls `write` with each block's page, the offset in it, and the bytes.
    pub fn write_with<P: PagesMut>(
        &mut self,
        pages: &mut P,
        offset: u64,
        bytes: &[u8],
        write: impl Fn(&mut P, PageId, usize, &[u8]) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let size = pages.page_size() as u64;
        self.grow(pages, offset.saturating_add(bytes.len() as u64))?;
        let mut done = 0;
        while done < bytes.len() {
            let at = offset + done as u64;
            let within = (at % size) as usize;
            let part = &bytes[done..bytes.len().min(done + size as usize - within)];
            let block = self.block_to_write(pages, at / size)?;
            write(pages, block, within, part)?;
            done += part.len();
        }
        Ok(())
    }

    /// Extends the file or value to `len` bytes with a hole, unless it is already that long.
    pub fn grow(&mut self, pages: &mut impl PagesMut, len: u64) -> Result<(), StoreError> {
        if len > LEN_MAX {
            return Err(StoreError::TooLong { len, most: LEN_MAX });
        }
        if len <= self.len {
            return Ok(());
        }
        let size = pages.page_size();
        for _ in levels(size, self.len)..levels(size, len) {
            if self.root != HOLE {
                let top = pages.alloc()?;
                set_id(pages.edit(top)?, 0, self.root);
                self.root = top;
            }
        }
        self.len = len;
        Ok(())
    }

    /// Fills the holes in a file or value with the existing pages `blocks`, starting at the index `block`. The file or
    /// value must already be long enough.
    pub fn link_pages(
        &mut self,
        pages: &mut impl PagesMut,
        mut block: u64,
        mut blocks: &[PageId],
    ) -> Result<(), StoreError> {
        let size = pages.page_size();
        if levels(size, self.len) == 0 {
            self.root = blocks.first().copied().unwrap_or(HOLE);
            return Ok(());
        }
        while !blocks.is_empty() {
            let map = self.page_at_level(pages, block, 1)?;
            let from = block % fanout(size);
            let (now, later) = blocks.split_at(blocks.len().min((fanout(size) - from) as usize));
            let map = pages.edit(map)?;
            for (i, page) in (from..).zip(now) {
                set_id(map, i, *page);
            }
            (block, blocks) = (block + now.len() as u64, later);
        }
        Ok(())
    }

    /// Returns the page at level `lowest` on the path to `block`, ready to be changed. Allocates pages for holes on the
    /// way.
    fn page_at_level(&mut self, pages: &mut impl PagesMut, block: u64, lowest: u32) -> Result<PageId, StoreError> {
        let size = pages.page_size();
        self.root = writable(pages, self.root)?;
        let mut id = self.root;
        for level in (lowest..levels(size, self.len)).rev() {
            let i = block / blocks_below(size, level) % fanout(size);
            let old = id_at(&pages.read(id)?, i);
            let below = writable(pages, old)?;
            if below != old {
                set_id(pages.edit(id)?, i, below);
            }
            id = below;
        }
        Ok(id)
    }

    /// Returns the page to which a block must be written, and allocates one if the block is a hole.
    pub fn block_to_write(&mut self, pages: &mut impl PagesMut, block: u64) -> Result<PageId, StoreError> {
        self.page_at_level(pages, block, 0)
    }

    /// Sets the length of the file or value. Returns the parts of its block map that are no longer in use.
    pub fn set_len(&mut self, pages: &mut impl PagesMut, len: u64) -> Result<Vec<Detached>, StoreError> {
        let detached = self.cut(pages, len)?;
        self.grow(pages, len)?;
        Ok(detached)
    }

    /// Swaps blocks between two files or values: each block of `other` moves to the same position in `self`, and
    /// `other` gets the block that was there. No block is read or copied.
    pub fn swap_in(&mut self, pages: &mut impl PagesMut, other: &mut Blocks) -> Result<(), StoreError> {
        self.grow(pages, other.len)?;
        other.grow(pages, self.len)?;
        [self.root, other.root] = swap(pages, levels(pages.page_size(), self.len), [self.root, other.root])?;
        Ok(())
    }

    /// Shortens the file or value. Returns the parts of its block map that are no longer in use: at most one for each
    /// level.
    pub fn cut(&mut self, pages: &mut impl PagesMut, len: u64) -> Result<Vec<Detached>, StoreError> {
        let size = pages.page_size();
        let mut detached = Vec::new();
        if len >= self.len {
            return Ok(detached);
        }
        let old = levels(size, self.len);
        if len == 0 {
            detached.extend(self.detached(size));
            *self = Blocks::EMPTY;
            return Ok(detached);
        }
        // On each level of the block map, split the page that spans the new end of the file or value. The front part
        // stays, and the rest is detached.
        if self.root != HOLE && pages.must_move(self.root) {
            self.root = moved(pages, self.root)?;
        }
        let mut id = self.root;
        let last = (len - 1) / size as u64;
        for level in (1..=old).rev() {
            if id == HOLE {
                break;
            }
            let map = pages.read(id)?;
            let i = last / blocks_below(size, level - 1) % fanout(size);
            let tail_start = (i as usize + 1) * 8;
            if map[tail_start..].iter().any(|byte| *byte != 0) {
                let other = pages.alloc()?;
                pages.edit(other)?[tail_start..].copy_from_slice(&map[tail_start..]);
                pages.edit(id)?[tail_start..].fill(0);
                detached.push(Detached { level, root: other });
            }
            let parent = std::mem::replace(&mut id, id_at(&map, i));
            if id != HOLE && pages.must_move(id) {
                id = moved(pages, id)?;
                set_id(pages.edit(parent)?, i, id);
            }
        }
        let within = (len % size as u64) as usize;
        if id != HOLE && within > 0 {
            // Zero the rest of the last block, so that the old bytes do not reappear if the contents grow again.
            pages.edit(id)?[within..].fill(0);
        }
        for _ in levels(size, len)..old {
            if self.root != HOLE {
                let below = id_at(&pages.read(self.root)?, 0);
                pages.free(self.root)?;
                self.root = below;
            }
        }
        self.len = len;
        Ok(detached)
    }
}

/// The page that takes the changes to a page of a block map: a new one for a hole, a copy if the page must move, or else
/// the page itself.
fn writable(pages: &mut impl PagesMut, page: PageId) -> Result<PageId, StoreError> {
    match page {
        HOLE => pages.alloc(),
        _ if pages.must_move(page) => moved(pages, page),
        _ => Ok(page),
    }
}

/// Copies a page to a new one, and frees it.
pub(crate) fn moved(pages: &mut impl PagesMut, page: PageId) -> Result<PageId, StoreError> {
    let old = pages.read(page)?;
    let new = pages.alloc()?;
    pages.edit(new)?.copy_from_slice(&old);
    pages.free(page)?;
    Ok(new)
}

/// Performs [`Blocks::swap_in`] on two subtrees at the same position. Returns their new roots.
fn swap(pages: &mut impl PagesMut, level: u32, [mine, other]: [PageId; 2]) -> Result<[PageId; 2], StoreError> {
    if other == HOLE {
        return Ok([mine, other]);
    }
    if mine == HOLE || level == 0 {
        return Ok([other, mine]);
    }
    let mut maps = [pages.read(mine)?.to_vec(), pages.read(other)?.to_vec()];
    for i in 0..fanout(pages.page_size()) {
        let below = swap(pages, level - 1, maps.each_ref().map(|map| id_at(map, i)))?;
        for (map, id) in maps.iter_mut().zip(below) {
            set_id(map, i, id);
        }
    }
    let mut ids = [mine, other];
    for (id, map) in ids.iter_mut().zip(maps) {
        if pages.must_move(*id) {
            pages.free(*id)?;
            *id = pages.alloc()?;
        }
        pages.edit(*id)?.copy_from_slice(&map);
    }
    Ok(ids)
}

impl Detached {
    /// The map pages or data blocks to which this page of a block map points directly.
    pub fn below(self, pages: &impl ReadPages) -> Result<Vec<Detached>, StoreError> {
        if self.level == 0 {
            return Ok(Vec::new());
        }
        let map = pages.read(self.root)?;
        let ids = (0..fanout(map.len())).map(|i| id_at(&map, i)).filter(|id| *id != HOLE);
        Ok(ids.map(|root| Detached { level: self.level - 1, root }).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::tree::pages::memory::MemoryPages;
    use proptest::prelude::*;

    const SIZE: usize = 4096;

    #[derive(Clone, Debug)]
    enum Step {
        Write(u64, usize),
        Cut(u64),
        Grow(u64),
    }

    fn step() -> impl Strategy<Value = Step> {
        // Some offsets lie behind a map page of the first and of the second level.
        let at = prop_oneof![0..3 * SIZE as u64, 511 * SIZE as u64..514 * SIZE as u64, Just((SIZE as u64) << 18)];
        prop_oneof![
            (at.clone(), 0..2 * SIZE).prop_map(|(at, len)| Step::Write(at, len)),
            at.clone().prop_map(Step::Cut),
            at.prop_map(Step::Grow),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]
        #[test]
        fn contents_are_as_in_an_array_and_no_page_is_lost(steps in prop::collection::vec(step(), 1..30)) {
            let mut pages = MemoryPages::new(SIZE);
            let (mut blocks, mut detached) = (Blocks::EMPTY, Vec::<Detached>::new());
            // Only written parts are kept, because the contents can be long.
            let (mut model, mut len) = (std::collections::BTreeMap::<u64, u8>::new(), 0);
            for (i, step) in steps.into_iter().enumerate() {
                match step {
                    Step::Write(at, n) => {
                        blocks.write_at(&mut pages, at, &vec![i as u8 + 1; n]).unwrap();
                        model.extend((at..at + n as u64).map(|at| (at, i as u8 + 1)));
                        len = len.max(at + n as u64);
                    }
                    Step::Cut(to) => {
                        detached.extend(blocks.cut(&mut pages, to).unwrap());
                        model.retain(|at, _| *at < to);
                        len = len.min(to);
                    }
                    Step::Grow(to) => {
                        blocks.grow(&mut pages, to).unwrap();
                        len = len.max(to);
                    }
                }
                prop_assert_eq!(blocks.len, len);
                if len < 1 << 22 {
                    let mut right = vec![99; len as usize];
                    blocks.read_at(&pages, 0, &mut right).unwrap();
                    prop_assert!(blocks.read_all(&pages).unwrap() == right);
                }
                let size = SIZE as u64;
                let ends = [2 * size - 100, 512 * size - 100, size << 18, len.saturating_sub(100)];
                for around in ends.into_iter().chain([i as u64 * 500]) {
                    let mut read = vec![99; 200];
                    let n = blocks.read_at(&pages, around, &mut read).unwrap();
                    prop_assert_eq!(n as u64, len.saturating_sub(around).min(200));
                    let right = (around..).map(|at| model.get(&at).copied().unwrap_or(0));
                    prop_assert!(read[..n].iter().copied().eq(right.take(n)));
                }
            }
            detached.extend(blocks.detached(SIZE));
            let mut seen = 0;
            while let Some(one) = detached.pop() {
                detached.extend(one.below(&pages).unwrap());
                seen += 1;
            }
            prop_assert_eq!(seen, pages.pages.len());
        }
    }

    #[test]
    fn contents_beyond_the_limit_are_refused() {
        let mut pages = MemoryPages::new(SIZE);
        let mut blocks = Blocks::EMPTY;
        assert!(blocks.write_at(&mut pages, u64::MAX, &[1, 2]).is_err());
        assert!(blocks.grow(&mut pages, LEN_MAX + 1).is_err());
        blocks.write_at(&mut pages, LEN_MAX - 1, &[7]).unwrap();
        assert!(matches!(blocks.read_all(&pages), Err(StoreError::NoMemory { len: LEN_MAX })));
        let mut read = [1; 4];
        assert_eq!(blocks.read_at(&pages, LEN_MAX - 1, &mut read).unwrap(), 1);
        assert_eq!(read[0], 7);
    }
}
